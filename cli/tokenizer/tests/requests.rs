//! What a run does with requests and prompts that refer to earlier responses.

use serde_json::json;
use symbolon_tokenizer::{Error, Evidence, ImpliedOwner, KeyVersion, Outcome, json::Value, prompt};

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

#[test]
fn the_things_of_a_named_person_are_theirs_whatever_their_own_ids_are() {
    for id_rule in ["person", "id"] {
        let fields = format!("id={id_rule}; patient_id=person; name=name; dob=birthday; day=date; note=text");
        let mut run = Run::with_keys(rules(&fields), true, KeyVersion::Two);
        run.release("7");
        let patient = run.json(&json!({"patient_id": 7, "name": "John Smith", "day": "2026-03-01"}));
        let response = json!([
            {"id": 8, "day": "2026-03-01", "name": "Latex", "note": "Smith has a rash"},
            {"id": 9, "dob": "1980-05-15", "day": "2026-03-01"},
        ]);
        let owner = ImpliedOwner {
            id: "7".to_owned(),
            evidence: Evidence::Things,
        };
        let record = Value::parse(&response.to_string()).unwrap().into();
        let document = run.tokenizer.plan_response(record, Some(&owner));
        let Outcome::Shown(shown) = run.tokenizer.tokenize(&document, &run.lookups, &mut Vec::new()) else {
            panic!("the allergies were left out");
        };
        let [allergy]: [serde_json::Value; 1] = serde_json::from_str(&shown.to_json()).unwrap();
        assert_eq!(allergy["day"], patient["day"]);
        assert_eq!(blank(allergy["note"].as_str().unwrap()), "_ has a rash");
    }
}

#[test]
fn a_prompt_loses_a_full_name_with_a_middle_name_or_markup_in_it() {
    let mut run = Run::new("id=person; name=name");
    run.json(&json!([{"id": 1, "name": "John Smith"}, {"id": 2, "name": "John Jones"}]));
    for (prompt, expected) in [
        ("Is John Michael Smith due?", "Is _ due?"),
        ("John called Smith", "John called Smith"),
        ("**John** Smith and <b>Jones</b>, John", "**_** _ and <b>_</b>, _"),
        ("John<br/>Smith", "_<br/>_"),
    ] {
        assert_eq!(blank(&run.prompt(prompt)), expected);
    }
}

#[test]
fn a_short_name_that_was_written_stays_a_word_in_the_program_s_prompts() {
    let mut run = Run::new("id=person; name=name");
    let shown = run.json(&json!({"id": 1, "name": "Low"}));
    run.issued.restore(shown["name"].as_str().unwrap()).unwrap();
    drop(run.tokenizer.expect_echoes(run.issued.take_restored(), true).unwrap());
    assert_eq!(blank(&run.prompt("Low sodium")), "_ sodium");
    run.lookups.is_from_program = true;
    assert_eq!(run.prompt("Low sodium"), "Low sodium");
}

#[test]
fn a_visit_belongs_to_the_patient_inside_it() {
    for version in [KeyVersion::One, KeyVersion::Two] {
        let mut run = Run::with_keys(rules("id=person; name=name; day=date; note=text"), false, version);
        let patient = run.json(&json!({"id": 7, "name": "John Smith", "day": "2026-03-01"}));
        run.json(&json!({"id": 8, "name": "Ann Lee"}));
        for (name, subject) in [
            ("patient", json!({"id": 7})),
            ("relationships", json!({"patient": {"data": {"id": "7"}}})),
        ] {
            let visit = run.json(&json!({"id": 8, name: subject, "day": "2026-03-01", "note": "Mr Smith"}));
            assert_eq!(visit["day"], patient["day"]);
            assert_eq!(blank(visit["note"].as_str().unwrap()), "Mr _");
        }
    }
}

#[test]
fn an_erased_person_takes_only_the_names_and_ids_beside_their_list_with_them() {
    let mut run = Run::with_rules(rules("patient_id=person keep; name=name; total=keep"), true);
    run.release("8");
    let page = json!({"name": "Cardiology", "total": 2, "rows": [{"patient_id": 7}, {"patient_id": 8}]});
    assert_eq!(run.json(&page), json!({"total": 2, "rows": [{"patient_id": 8}]}));
    assert_eq!(run.hide(r#"{"name":"Ada","total":1,"rows":[{"patient_id":7}]}"#), "");
    run.release("7");
    assert!(run.json(&page)["name"].is_string());
}

#[test]
fn neither_a_drug_nor_an_error_makes_ordinary_words_a_name() {
    let mut run = Run::new("id=person; name=name; note=text");
    let note = "Metformin 500 mg, and aspirin 100 mg";
    let shown = run.json(&json!({"id": 1, "name": "Ann", "drugs": [{"name": "Metformin 500 mg"}], "note": note}));
    assert_eq!(blank(shown["note"].as_str().unwrap()), "_, and aspirin 100 mg");
    run.lookups.is_error = true;
    run.json(&json!({"name": ["This field may not be blank."]}));
    run.json(&json!({"name": "John Smith"}));
    assert_eq!(blank(&run.prompt("John Smith")), "_");
    let prompt = "Aspirin 500 mg may not be given";
    assert_eq!(run.prompt(prompt), prompt);
}

#[test]
fn a_phone_number_turns_back_after_a_country_code() {
    let mut run = Run::new("id=person; phone=number");
    for (phone, code, real) in [
        ("617-555-0101", "+1", "+16175550101"),
        ("020 7946 0958", "+44", "+442079460958"),
    ] {
        let shown = run.json(&json!({"id": 1, "phone": phone}))["phone"].take();
        let number = code.to_owned() + shown.as_str().unwrap().replace([' ', '-'], "").trim_start_matches('0');
        assert_eq!(run.issued.restore(&number).unwrap(), real);
        assert_eq!(run.prompt(&number), number);
    }
}

#[test]
fn a_relative_link_is_followed_from_its_base_and_turns_back_as_it_was_written() {
    let mut run = Run::new("next=link");
    run.lookups.api_path = "/api/patients".to_owned();
    let shown = run.json(&json!({"next": "eyJpZCI6MTB9"}))["next"].take();
    let shown = shown.as_str().unwrap();
    assert_eq!(run.issued.restore(shown).unwrap(), "eyJpZCI6MTB9");
    assert_eq!(
        run.issued.link(shown.trim_start_matches('/')),
        Some("/api/eyJpZCI6MTB9")
    );
}

#[test]
fn a_prompt_keeps_a_kept_float_and_loses_any_labelled_name() {
    let mut run = Run::new("id=person; cost=keep");
    run.json(&json!({"id": 10020}));
    for (text, expected) in [
        (r#"{"cost":10020.0}"#, r#"{"cost":10020.0}"#),
        (r#"{'last_name': "O'Brien"}"#, r#"{'last_name': "_"}"#),
        (
            r#"{"last-name":"de la Cruz","surname":"王"}"#,
            r#"{"last-name":"_","surname":"_"}"#,
        ),
        ("[{'middle_name': 'J'}, {'x': 5}]", "[{'middle_name': 'J'}, {'x': 5}]"),
        (r#"{"last_name":"string"}"#, r#"{"last_name":"string"}"#),
    ] {
        let request = json!({"input": text}).to_string();
        let rewritten = prompt::rewrite(&request, &mut |text| Ok(run.prompt(text))).unwrap();
        assert_eq!(blank(&rewritten), json!({"input": expected}).to_string());
    }
}

#[test]
fn a_run_without_an_api_gives_a_model_no_digits_that_a_tool_would_take_for_real() {
    let mut run = Run::with_keys(rules("id=person"), false, KeyVersion::Two);
    run.lookups.has_only_prompts = true;
    assert_eq!(blank(&run.prompt("SSN 771-53-6827")), "SSN _");
}

#[test]
fn neither_a_nested_patient_nor_a_doctor_brings_an_erased_person_back() {
    let rules = rules("id=person; patient_id=person; name=name; code=keep");
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release("7");
    for record in [
        json!({"id": 3, "name": "Bo", "patient": {"id": 7}}),
        json!({"id": 3, "attributes": {"name": "Bo"}, "relationships": {"patient": {"data": {"id": 7}}}}),
        json!({"name": "Bo", "code": "E11", "visits": [{"patient_id": 3, "doctor": {"id": 7}}]}),
    ] {
        assert_eq!(run.hide(&record.to_string()), "", "{record}");
    }
    assert_eq!(
        run.json(&json!({"id": 3, "code": "E11", "patient": {"id": 7}}))["code"],
        "E11"
    );
}

#[test]
fn a_prompt_loses_values_in_xml_in_colour_and_of_erased_people_but_gets_no_false_amount() {
    let mut run = Run::with_keys(rules("id=person number; name=name; town=alias"), true, KeyVersion::Two);
    run.release("25000");
    run.json(&json!([{"id": 25000, "name": "John Smith", "town": "Normal"}, {"id": 31234, "name": "Ada Love"}]));
    for (prompt, expected) in [
        (
            "<given>John</given><family>Smith</family>",
            "<given>_</given><family>_</family>",
        ),
        ("\x1b[01;31m\x1b[KJohn Smith, Ada Love", "\x1b[01;31m\x1b[K_, _"),
        ("Normal rhythm; heparin 25000 U", "Normal rhythm; heparin _ U"),
    ] {
        assert_eq!(blank(&run.prompt(prompt)), expected);
    }
    assert!(!run.prompt("SSN 123\u{2011}45\u{2011}6789").contains("6789"));
    let request = json!({"response_format": {"json_schema": {"enum": ["John Smith"]}}}).to_string();
    let rewritten = prompt::rewrite(&request, &mut |text| Ok(run.prompt(text))).unwrap();
    assert_eq!(blank(&rewritten), request.replace("John Smith", "_"));
}

#[test]
fn a_value_in_a_request_changes_neither_a_dose_nor_another_person_s_result() {
    let mut run = Run::new("id=person integer; name=name; dose=keep; risk=keep");
    let shown = run.json(&json!({"id": 10000, "name": "Low"}));
    run.issued.restore_json(&shown.to_string()).unwrap();
    let _request = run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap();
    let rows = run.json(&json!([{"id": 10000, "dose": 10000}, {"id": 10002, "risk": "very low"}]));
    assert!(rows[0]["dose"].is_null() && rows[1]["risk"].is_null(), "{rows}");
    assert_eq!(
        run.tokenizer.take_removed_fields(),
        ["dose", "risk"].map(str::to_owned).into()
    );
}

#[test]
fn a_link_in_a_person_field_means_the_person_with_that_id() {
    let mut run = Run::with_keys(rules("patient=person; day=date"), false, KeyVersion::Two);
    let [plain, linked] =
        ["7", "https://clinic.example/patients/7/"].map(|id| run.json(&json!({"patient": id, "day": "2026-03-01"})));
    assert_eq!(plain, linked);
}

#[test]
fn a_kept_message_of_an_error_loses_known_values() {
    let mut run = Run::new("id=person; name=name; ward=keep");
    run.json(&json!({"id": 1, "name": "John Smith"}));
    run.lookups.is_error = true;
    assert_eq!(
        blank(&run.hide(r#"{"ward":"Taken by John Smith"}"#)),
        "{\"ward\":\"Taken by _\"}\n"
    );
}

#[test]
fn a_visit_is_erased_with_its_patient_wherever_their_id_stands() {
    let shapes = [
        r#"{"patient":{"id":P},"visit":{"id":V,"code":"B20"}}"#,
        r#"{"patient":{"id":P},"visits":[{"id":V,"code":"B20"}]}"#,
        r#"{"id":V,"code":"B20","patient":{"mrn":P}}"#,
        r#"{"id":V,"event":"x","data":{"mrn":P,"code":"B20"}}"#,
    ];
    for version in [KeyVersion::One, KeyVersion::Two] {
        let mut run = Run::with_keys(rules("id=person; mrn=person; pat_id=keep; code=keep"), true, version);
        run.release("7");
        let mut is_shown = |shape: &str, patient, visit| {
            run.hide(&shape.replace('P', patient).replace('V', visit))
                .contains("B20")
        };
        for shape in shapes {
            assert!(is_shown(shape, "7", "3") && !is_shown(shape, "3", "7"), "{shape}");
        }
        for shape in ["id,pat_id,code\nV,P,B20\n", "pat_id,code\nP,B20\n"] {
            assert!(is_shown(shape, "7", "7") && !is_shown(shape, "3", "7"), "{shape}");
        }
    }
}

#[test]
fn a_record_that_may_be_a_person_loses_the_name_of_its_likely_owner_too() {
    let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, KeyVersion::Two);
    run.json(&json!({"id": 7, "name": "John Smith"}));
    let shown =
        run.json(&json!({"client": {"id": 7}, "visitors": [{"id": 3, "name": "Ada", "note": "Ada saw Smith"}]}));
    assert_eq!(blank(shown["visitors"][0]["note"].as_str().unwrap()), "_ saw _");
}
