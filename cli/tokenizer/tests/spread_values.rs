//! Values are found in parts, behind markup and among the other fields of a listing.

use serde_json::json;
use symbolon_tokenizer::{Format, KeyVersion};

use crate::{Run, blank, rules};

fn run_with_maria() -> Run {
    let fields = "id=person; first_name=name; last_name=name; dob=birthday; address=alias; note=text";
    let mut run = Run::with_keys(rules(fields), false, KeyVersion::Two);
    run.json(&json!({"id": 7, "first_name": "Maria", "last_name": "Gonzalez", "dob": "1980-05-15"}));
    run
}

#[test]
fn a_prompt_loses_a_name_around_other_fields_and_the_birthday_near_it() {
    let mut run = run_with_maria();
    for (prompt, expected) in [
        (
            "first_name: Maria\nid: 3\nlast_name: Gonzalez",
            "first_name: _\nid: 3\nlast_name: _",
        ),
        ("Maria,3,Gonzalez\nAna,4,Costa", "_,3,_\nAna,4,Costa"),
        ("Maria Gonzalez, born 15 May 1980, 2026-03-01", "_, born _, 2026-03-01"),
        ("Who was born on 1980-05-15?", "Who was born on 1980-05-15?"),
    ] {
        assert_eq!(blank(&run.prompt(prompt)), expected);
    }
}

#[test]
fn a_note_loses_a_street_beside_a_flat_and_a_name_in_bold() {
    for address in [
        "Apt 4, 12 Harbor Street, Dayton",
        "12 Harbor Street Apt 4, Dayton",
        "12 Harbor Street #4",
    ] {
        let note = "Mrs <b>Go</b>nzalez of 12 Harbor Street";
        let shown = run_with_maria().json(&json!({"id": 7, "address": address, "note": note}));
        let note = shown["note"].as_str().unwrap();
        assert!(!note.contains("Harbor") && !note.contains("nzalez"), "{note}");
    }
}

#[test]
fn an_event_is_not_named_after_its_person() {
    let event = |name: &str| format!("event: {name}\ndata: {{\"id\":7,\"last_name\":\"Gonzalez\"}}\n\n");
    let stream = event("user/maria-gonzalez") + &event("patient.updated");
    let shown = run_with_maria().stream(stream.as_bytes(), Some(Format::Events), usize::MAX);
    let shown = String::from_utf8(shown.unwrap()).unwrap();
    assert!(
        !shown.contains("gonzalez") && shown.contains("patient.updated"),
        "{shown}"
    );
}

#[test]
fn a_tool_may_take_the_token_of_any_id() {
    assert!(rules("id=person").give_tokens_to("visit_id") && !rules("id=person keep").give_tokens_to("visit_id"));
}

#[test]
fn a_time_in_a_note_loses_its_summer_offset() {
    for offset in ["-04:00", "+1300", "GMT+1300"] {
        let shown = run_with_maria().json(&json!({"id": 7, "note": format!("2026-07-01 18:15:00 {offset} seen")}));
        let note = shown["note"].as_str().unwrap();
        assert!(
            !note.contains(offset) && note.contains(":15:00") && note.ends_with(" seen"),
            "{note}"
        );
    }
}

#[test]
fn a_highlight_inside_a_name_does_not_hide_it() {
    let mut run = Run::new("id=person; name=name; note=text");
    for note in [
        r#"<span class="hit">Kow</span>alski came"#,
        r#"Kow<span class="hit">alski</span> came"#,
        "**Kow**alski came",
        "Ko<u>wal</u>ski came",
    ] {
        let shown = run.json(&json!({"id": 7, "name": "Ann Kowalski", "note": note}));
        let shown = blank(shown["note"].as_str().unwrap());
        assert!(
            !shown.contains("Ko") && !shown.contains("ski") && shown.ends_with(" came"),
            "{shown}"
        );
    }
    let note = "<i>E. coli</i>s and 2**n stay";
    assert_eq!(
        run.json(&json!({"id": 7, "name": "Ann Kowalski", "note": note}))["note"],
        note
    );
}

#[test]
fn a_name_is_found_under_its_ruled_field_in_python_in_yaml_and_in_columns() {
    let mut run = Run::new("id=person; nachname=name; patient=name; gender=keep");
    for (text, expected) in [
        (
            "Patient(gender='F', nachname='Okafor')",
            "Patient(gender='F', nachname='_')",
        ),
        (
            r#"{"nachname":{"0":"Okafor","1":"Lee"}}"#,
            r#"{"nachname":{"0":"_","1":"_"}}"#,
        ),
        (
            r#"{"patient":{"nachname":"Okafor"}}"#,
            r#"{"patient":{"nachname":"_"}}"#,
        ),
        (
            "- gender: Female\n  nachname: Okafor\n",
            "- gender: Female\n  nachname: _\n",
        ),
        ("Patient: Penicillin", "Patient: Penicillin"),
        ("patient: Okafor", "patient: _"),
        ("{'patient': {0: 'Okafor', 1: nan}}", "{'patient': {0: '_', 1: nan}}"),
        (r#"{"patient":{"S":"Okafor"}}"#, r#"{"patient":{"S":"_"}}"#),
        (
            r#"{"patient":{"gender":"Female"}}"#,
            r#"{"patient":{"gender":"Female"}}"#,
        ),
        ("nachname: String", "nachname: String"),
    ] {
        assert_eq!(crate::blank(&run.prompt(text)), expected);
    }
}
