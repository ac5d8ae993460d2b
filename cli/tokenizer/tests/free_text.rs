//! Names and patterns in notes and prompts.

use serde_json::{Value, json};
use symbolon_tokenizer::{Error, FHIR_RULES, Rules, prompt};

use crate::{Run, blank};

const RULES: &str = "id=person; name=name; ssn=number; dob=birthday; note=text";

#[test]
fn a_note_loses_the_names_of_its_person_however_they_are_written() {
    for (name, note, expected) in [
        (
            "John Smith",
            "SMITH, john: Smithson and John\n Smith's son",
            "_, _: Smithson and _'s son",
        ),
        ("Strauß, René", "STRAUSS (Rene\u{301}, RENE)", "_ (_, _)"),
        ("O'Brien", "Herr O’Brien", "Herr _"),
        ("山田 太郎", "山田さんから", "_さんから"),
        ("김민수", "김민수님 Kim", "_님 Kim"),
        ("Иван Петров", "ПЕТРОВ звонил", "_ звонил"),
        (
            "Ada",
            "file_ada.pdf, born 1980-05-15, mail ada.b@example.org.",
            "file__.pdf, born _, mail _.",
        ),
    ] {
        let output = Run::new(RULES).json(&json!({"note": note, "id": 1, "name": name, "dob": "1980-05-15"}));
        assert_eq!(blank(output["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn formatted_numbers_get_the_stand_ins_of_their_fields() {
    let mut run = Run::new(RULES);
    let note =
        "123-45-6789, (555) 123-4567, 4111 1111 1111 1111, 4111111111111111; 2026-03-01, 120/80, 4111111111111112";
    let expected =
        "771-53-6827, (721) 061-1927, 6029 8084 5191 3461, 6029808451913461; 2026-03-01, 120/80, 4111111111111112";
    assert_eq!(
        run.json(&json!({"id": 1, "name": "Ada", "note": note}))["note"],
        expected
    );
    for phone in ["+49 30 5550123", "030 5550123", "555-123-4567"] {
        let output = run.json(&json!({"id": 1, "note": phone}));
        assert!(
            output["note"]
                .as_str()
                .is_some_and(|note| note != phone && note.len() == phone.len()),
            "{output}"
        );
    }
}

#[test]
fn a_note_is_removed_unless_a_name_of_its_person_is_known_or_a_finder_has_read_it() {
    let mut run = Run::new(RULES);
    run.json(&json!({"id": 1, "name": "Ada"}));
    let record = json!({"id": 2, "note": "Zoë and TKN-vmdinaeltzj6 Bob"});
    assert_eq!(run.json(&record)["note"], Value::Null);
    run.lookups
        .names
        .insert("Zoë and TKN-vmdinaeltzj6 Bob".to_owned(), vec![0..2, 1..4, 9..29]);
    let note = run.json(&record)["note"].as_str().unwrap().to_owned();
    assert_eq!(blank(&note), "_ and _ _");
    assert!(note.contains(" TKN-vmdinaeltzj6 "), "{note}");
}

fn rewrite(run: &mut Run, request: &str) -> Result<String, Error> {
    prompt::rewrite(request, &mut |text| {
        run.tokenizer.tokenize_text(text, &run.lookups, &mut Vec::new())
    })
}

fn run_with_patients() -> Run {
    let mut run = Run::new(RULES);
    run.json(&json!({"id": 12345, "name": "John Smith", "ssn": "123-45-6789"}));
    run.json(
        &json!([{"id": 2, "name": ["Zoë", "Will", "May"]}, {"id": 3, "name": "Ann Lee"}, {"id": 4, "name": "Ann Lee"}]),
    );
    run
}

#[test]
fn a_prompt_loses_full_names_but_keeps_words_and_stand_ins() {
    let mut run = run_with_patients();
    let mut hide = |text| {
        run.tokenizer
            .tokenize_text(text, &run.lookups, &mut Vec::new())
            .unwrap()
    };
    assert_eq!(
        hide("John Smith, 123-45-6789 = 771-53-6827"),
        "TKN-vmdinaeltzj6-fd6deq, 771-53-6827 = 771-53-6827"
    );
    assert_eq!(
        blank(&hide("SMITH, John and zoe will may; John will come in May")),
        "_ and _; John will come in May"
    );
    // Two people have this name, so its token belongs to neither.
    assert_eq!(hide("Ann Lee").len(), "TKN-vmdinaeltzj6".len());
}

#[test]
fn every_place_in_a_prompt_is_covered_except_the_models_own_turns() {
    let name = "John Smith";
    let tool_result = r#"{"name": "Zo\u00eb May", "John Smith": 1}"#;
    let requests = [
        json!({"model": "m", "user": name, "messages": [
            {"role": "system", "content": name},
            {"role": "user", "name": name, "content": [{"type": "text", "text": name}]},
            {"role": "tool", "tool_call_id": "1", "content": tool_result}]}),
        json!({"instructions": name, "input": name, "metadata": {"about": name}}),
        json!({"input": [{"type": "function_call_output", "call_id": "1", "output": tool_result}, {"role": "developer", "content": name}]}),
        json!({"system": [{"type": "text", "text": name}], "messages": [{"role": "user", "content": [
            {"type": "tool_result", "tool_use_id": "1", "content": [{"type": "text", "text": name, "role": "assistant"}]},
            {"type": "document", "source": {"type": "text", "media_type": "text/plain", "data": name}}]}]}),
    ];
    let mut run = run_with_patients();
    for request in requests {
        let rewritten = rewrite(&mut run, &request.to_string()).unwrap();
        let expected = request.to_string().replace(name, "_").replace(r"Zo\\u00eb May", "_");
        assert_eq!(blank(&rewritten), expected);
    }
    let signed = r#"{ "messages": [ {"role":"assistant", "content":[{"type":"thinking","thinking":"John Smith \u00e9"}]} ],
        "input": [{"type":"function_call","arguments":"John Smith"}], "temperature": 1.0 }"#;
    assert_eq!(rewrite(&mut run, signed).unwrap(), signed);
    let image =
        json!({"messages": [{"role": "user", "content": [{"type": "image_url", "image_url": {"url": "data:"}}]}]});
    assert_eq!(rewrite(&mut run, &image.to_string()), Err(Error::UnreadablePrompt));
}

#[test]
fn a_part_of_an_unknown_type_is_refused() {
    for part in [
        json!({"type": "audio_url", "audio_url": {"url": "https://a.example/1"}}),
        json!({"type": "hologram", "source": "1"}),
        json!({"image": "AAAA"}),
        json!({"text": "see", "inlineData": {"data": "AAAA"}}),
        json!({"type": "text", "text": "data:image/png;base64,AAAA"}),
        json!({"type": "document", "source": {"type": "base64", "data": "AAAA"}}),
    ] {
        let request = json!({"messages": [{"role": "user", "content": [part]}]});
        assert_eq!(
            rewrite(&mut run_with_patients(), &request.to_string()),
            Err(Error::UnreadablePrompt),
            "{part}"
        );
    }
}

#[test]
fn only_identifiers_are_replaced_and_their_stand_ins_turn_back() {
    let mut run = Run::new("id=person; name=name; email=id");
    let record = run.json(&json!({"id": "P-12345", "name": "Ada", "email": "ada@example.org"}));
    assert_eq!(
        (json!(run.prompt("ada@example.org")), json!(run.prompt("P-12345"))),
        (record["email"].clone(), record["id"].clone())
    );
    for value in [
        "4111111111111111110",
        "1-555-123-4567",
        "1.123-45-6789",
        "+1.5551234567",
        "2019 4111 1111 1111 1111",
        "bob@example.org",
        "123-45-6789",
    ] {
        let shown = run.prompt(value);
        assert_eq!(
            (shown != value, run.issued.restore(&shown).unwrap()),
            (true, value.to_owned())
        );
    }
    for text in [
        "2019 2020 2021 2022",
        "at 0800 1200 1600",
        "react@18.2.0",
        "+100 000 000",
        "2019-2020-2021-2022",
        "250-500-1000 mg",
        "250 500 1000 2000",
        "10:00:00 +1000 2026",
        "+1.23456789",
    ] {
        assert_eq!(run.prompt(text), text);
    }
}

#[test]
fn a_text_without_a_person_loses_every_known_name_that_the_finder_misses() {
    let mut run = run_with_patients();
    run.lookups.names.insert("John Smith is locked".to_owned(), Vec::new());
    assert_eq!(
        run.json(&json!({"note": "John Smith is locked"}))["note"],
        "TKN-vmdinaeltzj6-fd6deq is locked"
    );
}

#[test]
fn a_text_with_too_many_values_is_removed_whole() {
    let note = "Al \\n".repeat(symbolon_tokenizer::REPLACEMENTS_MAX + 2);
    assert_eq!(
        Run::new(RULES).json(&json!({"id": 1, "name": "Al", "note": note}))["note"],
        Value::Null
    );
}

#[test]
fn a_prompt_loses_a_full_name_in_any_script_and_with_any_separator() {
    for (given, family, prompt) in [
        ("Sean", "O'Brien", "Sean O'Brien"),
        ("鑫", "李", "李鑫"),
        ("आदित्य", "पाटिल", "आदित्य पाटिल"),
        ("Samuel", "Jackson", "Samuel L. Jackson"),
        ("John", "Smith", "SMITH, JOHN"),
    ] {
        for resource_type in ["Patient", "Practitioner"] {
            let mut run = Run::with_rules(Rules::parse(FHIR_RULES).unwrap(), false);
            run.json(
                &json!({"resourceType": resource_type, "id": "order", "name": [{"family": family, "given": [given]}]}),
            );
            assert_eq!(
                blank(&run.prompt(&format!("order for {prompt}, a b"))),
                "order for _, a b"
            );
        }
    }
}

#[test]
fn the_names_of_members_and_the_variables_of_a_prompt_are_text_too() {
    let mut run = run_with_patients();
    run.lookups.names.insert("Ada".to_owned(), vec![0..1, 1..3]);
    let request = json!({"input": r#"{"Ada":"a@example.org"}"#, "prompt": {"variables": {"id": "John Smith"}}});
    let rewritten = rewrite(&mut run, &request.to_string()).unwrap();
    assert!(
        !rewritten.contains("Ada") && !rewritten.contains("Smith"),
        "{rewritten}"
    );
}

#[test]
fn a_note_loses_removed_names_and_names_without_their_accents() {
    let record = json!({"id": 1, "name": "Łukasz", "last_name": "Müller", "drug": {"title": "Aspirin"}, "note": "Lukasz Muller takes Aspirin"});
    assert_eq!(
        blank(Run::new(RULES).json(&record)["note"].as_str().unwrap()),
        "_ _ takes Aspirin"
    );
}

#[test]
fn neither_a_placeholder_nor_a_title_nor_a_relatives_name_counts_as_the_persons_name() {
    let note = |name: &str| Run::new(RULES).json(&json!({"id": 1, "name": name, "note": "MS type II"}))["note"].take();
    assert_eq!(
        (note("NULL"), note("Ms Jane Doe II")),
        (Value::Null, json!("MS type II"))
    );
    let mut run = Run::with_rules(Rules::parse(FHIR_RULES).unwrap(), false);
    let patient = json!({"reference": "Patient/1"});
    run.json(&json!({"resourceType": "RelatedPerson", "patient": patient, "name": [{"family": "Roe"}]}));
    let condition = json!({"resourceType": "Condition", "subject": patient, "note": [{"text": "Jane Doe"}]});
    assert_eq!(run.json(&condition)["note"][0]["text"], "[removed]");
}

#[test]
fn a_name_in_several_fields_of_a_prompt_is_replaced_in_each() {
    let mut run = Run::new("id=person; first=name; last=name");
    let shown = run.json(&json!({"id": 7, "first": "John", "last": "White"}));
    let [first, last] = ["first", "last"].map(|field| shown[field].as_str().unwrap());
    for form in [
        r#"{"first": "<1>", "last": "<2>"}"#,
        r#"{"family":"<2>","given":["<1>"]}"#,
        "('<1>', '<2>')",
        "| <1> | <2> |",
        "7,<1>,<2>",
        "<1>\t<2>",
        "first_name: <1>\nlast_name: <2>",
        "Patient(first_name='<1>' last_name='<2>')",
        "<2>^<1>",
        "<a><1></a> <b><2></b>",
    ] {
        let fill = |first, last| form.replace("<1>", first).replace("<2>", last);
        assert_eq!(run.prompt(&fill("John", "White")), fill(first, last));
    }
    let unknown = r#"{"firstName": "Ada", "ward": "White", "last_name": "string"}"#;
    assert_eq!(blank(&run.prompt(unknown)), unknown.replace("Ada", "_"));
    let guess = run.prompt(unknown);
    assert!(run.issued.restore(&guess).is_err(), "{guess}");
}

#[test]
fn each_person_in_a_list_of_names_keeps_their_own_token() {
    let mut run = Run::new("id=person; name=name");
    let names = ["John Smith", "Jane Doe", "Jane Smith"];
    let [john, jane, _] =
        names.map(|name| run.json(&json!({"id": name.replace(' ', ""), "name": name}))["name"].clone());
    for separator in [", ", "\n", " ", " | "] {
        let expected = [&john, &jane].map(|token| token.as_str().unwrap()).join(separator);
        assert_eq!(run.prompt(&names[..2].join(separator)), expected);
    }
    assert_eq!(blank(&run.prompt("John Smith, Jane")), "_, _");
}

#[test]
fn a_kept_number_in_a_prompt_stays_although_it_equals_an_id() {
    let mut run = Run::new("id=person; name=name; cost=keep");
    run.json(&json!({"id": 10020, "name": "John Smith"}));
    let request = json!({"input": r#"{"id": 10020, "cost": 10020}"#}).to_string();
    let shown = prompt::rewrite(&request, &mut |text| Ok(run.prompt(text))).unwrap();
    assert_eq!(
        blank(&shown),
        json!({"input": r#"{"id": "_", "cost": 10020}"#}).to_string()
    );
}

#[test]
fn a_prompt_is_refused_once_the_run_has_forgotten_somebody() {
    let mut run = Run::new("id=person; address=alias");
    let addresses: Vec<String> = (0..200).map(|number| format!("{number:0>1000}")).collect();
    (0..130).for_each(|id| drop(run.json(&json!({"id": id, "address": addresses}))));
    let result = run.tokenizer.tokenize_text("Hello", &run.lookups, &mut Vec::new());
    assert_eq!(result, Err(Error::ForgottenPeople));
}

#[test]
fn a_placeholder_in_place_of_a_name_removes_no_negation() {
    for placeholder in ["None", "Not provided", "No Middle Name", "Not Stated"] {
        let note = "Allergies: none. Do not crush. No name given.";
        let record = json!({"id": 7, "name": "Ada", "middle": placeholder, "note": note});
        assert_eq!(
            Run::new("id=person; name=name; middle=name; note=text").json(&record)["note"],
            note
        );
    }
}

#[test]
fn neither_a_surname_nor_a_number_passes_for_a_placeholder_or_a_code() {
    let mut run = Run::new("id=person; first=name; last=name; code=keep");
    run.json(&json!({"id": 10020, "first": "Anna", "last": "Last"}));
    assert_eq!(
        blank(&run.prompt("Anna Last, patient code: 10020")),
        "_, patient code: _"
    );
    let mut run = Run::new("id=keep; patient.id=person");
    run.json(&json!({"patient": {"id": 10020}}));
    assert_eq!(blank(&run.prompt(r#"{"id": "10020"}"#)), r#"{"id": "_"}"#);
}
