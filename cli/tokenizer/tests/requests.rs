//! What a run does with requests and prompts that refer to earlier responses.

use serde_json::json;
use symbolon_tokenizer::{Error, Outcome, json::Value, prompt};

use crate::{Run, blank, rules};

#[test]
fn rows_with_their_own_ids_need_the_key_of_the_one_person_in_the_request() {
    let mut run = Run::with_rules(rules("id=person; name=name; code=keep"), true);
    run.release("501");
    for (response, is_shown) in [
        (r#"[{"id":501,"code":"B20"}]"#, false),
        (r#"{"code":"B20","mother":{"id":501,"name":"Ann"}}"#, false),
        (r#"[{"id":501,"name":"Ann"}]"#, true),
    ] {
        let mut document = run.tokenizer.plan(Value::parse(response).unwrap().into());
        document.attribute_to(&["7".to_owned()], run.tokenizer.keys());
        let outcome = run.tokenizer.tokenize(&document, &run.lookups, &mut Vec::new());
        assert_eq!(matches!(outcome, Outcome::Shown(_)), is_shown, "{response}");
    }
}

#[test]
fn a_summary_in_the_model_s_turn_is_searched_too() {
    let mut run = Run::new("id=person; name=name");
    run.json(&json!({"id": 1, "name": "John Smith"}));
    for content in [
        json!("John Smith"),
        json!([{"type": "output_text", "text": "John Smith"}]),
    ] {
        let request = json!({"input": [{"role": "assistant", "content": content}]}).to_string();
        let rewritten = prompt::rewrite(&request, &mut |text| Ok(run.prompt(text))).unwrap();
        assert_eq!(blank(&rewritten), request.replace("John Smith", "_"));
    }
}

#[test]
fn a_real_number_that_is_also_a_stand_in_reaches_no_model() {
    let mut run = Run::new("id=person; mrn=number");
    let shown = run.json(&json!({"id": 1, "mrn": "100001"}))["mrn"].clone();
    let prompt = format!("MRN {}", shown.as_str().unwrap());
    assert_eq!(run.prompt(&prompt), prompt);
    assert_eq!(blank(&run.prompt("0é0-x@example.com")), "_");
    run.json(&json!({"id": 2, "mrn": shown}));
    assert_eq!(blank(&run.prompt(&prompt)), "MRN _");
}

#[test]
fn a_link_turns_back_as_a_whole() {
    let (mut run, link) = (Run::new("id=person; url=link"), "https://clinic.example/patients/8");
    let shown = run.json(&json!({"id": 8, "url": link}))["url"].clone();
    let shown = shown.as_str().unwrap();
    assert_eq!(run.issued.restore(shown).unwrap(), link);
    let path = format!("/{}/notes", shown.rsplit('/').next().unwrap());
    assert!(matches!(run.issued.restore_path(&path), Err(Error::ExtendedLink(_))));
}
