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
        document.attribute_to(&["7".to_owned()], false, run.tokenizer.keys());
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
        let patient =
            run.json(&json!({"patient_id": 7, "name": "John Smith", "dob": "1980-05-15", "day": "2026-03-01"}));
        let response = json!([
            {"id": 8, "day": "2026-03-01", "name": "Latex", "note": "Smith has a rash"},
            {"id": 9, "dob": "1980-05-15", "day": "2026-03-01"},
        ]);
        let owner = ImpliedOwner {
            id: "7".to_owned(),
            evidence: Evidence::Things,
        };
        let record = Value::parse(&response.to_string()).unwrap().into();
        let document = run.tokenizer.plan_response(record, Some(&owner), false);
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
        run.issued.link(shown.trim_start_matches('/')).unwrap().address,
        "/api/eyJpZCI6MTB9"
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

#[test]
fn an_error_inside_a_successful_response_loses_known_values() {
    let mut run = Run::new("id=person; name=name; message=keep; error=keep; ok=keep");
    run.json(&json!({"id": 1, "name": "John Smith"}));
    for response in [
        r#"{"errors":[{"message":"John Smith is booked"}]}"#,
        r#"{"error":"John Smith is booked"}"#,
        r#"{"ok":false,"message":"John Smith is booked"}"#,
    ] {
        assert_eq!(
            blank(run.hide(response).trim_end()),
            response.replace("John Smith", "_")
        );
    }
}

#[test]
fn a_query_that_finds_nobody_keeps_its_null() {
    let mut run = Run::with_keys(rules("id=person"), false, KeyVersion::Two);
    let response = json!({"data": {"patient": null}});
    assert_eq!(run.json(&response), response);
}

#[test]
fn a_stand_in_number_is_found_in_arguments_that_are_not_turned_back() {
    let mut run = Run::new("id=person number; name=name");
    let shown = run.json(&json!({"id": "100200300", "name": "Ann"}));
    assert_eq!(
        run.issued.find_number_in(&shown.to_string()).as_deref(),
        shown["id"].as_str()
    );
    assert_eq!(
        run.issued
            .find_number_in(&json!([shown["name"], 100_200_300]).to_string()),
        None
    );
    assert!(run.issued.take_restored().is_empty());
}

#[test]
fn a_token_turns_back_with_other_hyphens_and_in_the_name_of_a_parameter() {
    let mut run = Run::new("id=person; name=name");
    let name = run.json(&json!({"id": 1, "name": "Smith"}))["name"]
        .as_str()
        .unwrap()
        .to_owned();
    for hyphen in ["\\-", "\u{2011}"] {
        assert_eq!(run.issued.restore(&name.replace('-', hyphen)).unwrap(), "Smith");
    }
    assert_eq!(run.issued.restore_form(&format!("{name}=1"), false).unwrap(), "Smith=1");
}

#[test]
fn a_search_puts_no_token_into_other_people_s_kept_values_and_an_error_needs_no_space() {
    let mut run = Run::new("id=person; name=name; city=alias; site=keep");
    let shown = run.json(&json!({"id": 1, "name": "山田太郎", "city": "San Francisco"}));
    run.issued.restore(shown["city"].as_str().unwrap()).unwrap();
    drop(run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap());
    assert!(run.json(&json!({"id": 2, "site": "San Francisco General"}))["site"].is_null());
    run.lookups.is_error = true;
    assert_eq!(
        blank(run.json(&json!({"site": "患者山田太郎は"}))["site"].as_str().unwrap()),
        "患者_は"
    );
}

#[test]
fn a_link_does_not_replace_a_longer_argument() {
    let mut run = Run::new("id=person; url=link");
    let shown = run.json(&json!({"id": 8, "url": "/patients/8"}))["url"].clone();
    for start in ["/watchlist", "https://a.example/x,"] {
        assert!(
            run.issued
                .restore(&format!("{start}{}", shown.as_str().unwrap()))
                .is_err(),
            "{start}"
        );
    }
}

#[test]
fn a_stand_in_with_an_exponent_turns_back() {
    let mut run = Run::new("id=person integer");
    let shown = run.json(&json!({"id": 7}))["id"].as_f64().unwrap();
    assert_eq!(run.issued.restore_json(&format!("[{shown:E},1e9]")).unwrap(), "[7,1e9]");
}

#[test]
fn a_dose_that_equals_an_id_gets_no_other_digits() {
    let mut run = Run::with_keys(rules("id=person integer; name=name; dose=keep"), false, KeyVersion::Two);
    let patient = json!({"id": 50000, "name": "Ann", "dose": "50000 IU"});
    let shown = run.json(&patient)["id"].to_string();
    assert_eq!(blank(&run.prompt("50000")), "_");
    assert!(!run.prompt("Give the patient 50000 U").contains(&shown));
    run.issued.restore(&shown).unwrap();
    let _request = run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap();
    assert!(!run.json(&patient)["dose"].to_string().contains(&shown));
}

#[test]
fn an_id_turns_back_with_its_json_type() {
    let mut run = Run::with_keys(rules("id=person; visit=id"), false, KeyVersion::Two);
    let shown = run.json(&json!({"id": 7, "visit": {"$oid": "5f1d"}}));
    let (id, visit) = (&shown["id"], &shown["visit"]);
    for (request, expected) in [
        (json!({"patient_id": {"$in": [id]}}), r#"{"patient_id":{"$in":[7]}}"#),
        (json!({"q": id}), r#"{"q":"7"}"#),
        (json!({"_id": visit}), r#"{"_id":"5f1d"}"#),
        (
            json!({"filter": {"_id": visit}}),
            r#"{"filter":{"_id":{"$oid":"5f1d"}}}"#,
        ),
        (json!({"_id": {"$oid": visit}}), r#"{"_id":{"$oid":"5f1d"}}"#),
    ] {
        assert_eq!(run.issued.restore_json(&request.to_string()).unwrap(), expected);
    }
    let arguments = json!({"filter": {"id": id}, "id": id}).to_string();
    assert_eq!(
        run.issued.restore_arguments(&arguments).unwrap(),
        r#"{"filter":{"id":7},"id":"7"}"#
    );
}

#[test]
fn the_answers_of_a_batch_keep_their_positions() {
    let mut run = Run::with_rules(rules("id=person; code=keep"), true);
    run.release("8");
    let answer = |id: u8| json!({"result": {"data": {"id": id, "code": "E11"}}});
    let shown = run.json(&json!([answer(7), answer(8)]));
    assert!(shown[0]["error"].is_object() && shown[1]["result"]["data"]["code"] == "E11");
}

#[test]
fn a_note_whose_person_is_a_guess_loses_everybody_s_names() {
    let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, KeyVersion::Two);
    run.hide(r#"[{"id":7,"name":"Ann Lee"},{"id":8,"name":"Omar Khalid"}]"#);
    let shown = run.hide(r#"{"patient":{"id":7},"visits":[{"id":1,"note":"Omar Khalid came in"}]}"#);
    assert!(blank(&shown).contains("_ came in"), "{shown}");
}

#[test]
fn an_error_loses_dates_and_the_values_of_its_person() {
    let mut run = Run::new("patient_id=person; name=name; dob=birthday; message=keep");
    run.hide(r#"{"patient_id":7,"name":"Ann Lee","dob":"1980-05-15"}"#);
    run.lookups.is_error = true;
    let shown = run.json(&json!({"patient_id": 7, "message": "Lee, 5/15/1980, left on 2026-03-01"}));
    assert_eq!(blank(shown["message"].as_str().unwrap()), "_, _, left on [removed]");
}

#[test]
fn a_prompt_loses_joined_names_and_keeps_ordinary_words() {
    let mut run = Run::new("id=person; name=name; created_by=id");
    run.hide(r#"[{"id":7,"name":"Ann Lee","created_by":"system"},{"id":8,"name":"DO NOT USE"}]"#);
    let shown = run.prompt("Ann-Lee.pdf, ann.lee. Do not use the system.");
    assert_eq!(blank(&shown), "_.pdf, _. Do not use the system.");
}

#[test]
fn odd_turns_of_a_conversation_are_searched_or_refused() {
    let rewrite = |turn: serde_json::Value| {
        prompt::rewrite(&json!({"messages": [turn]}).to_string(), &mut |text| {
            Ok(text.replace("Ann", "_"))
        })
    };
    for turn in [
        json!({"role": "assistant", "content": ["Ann", {"type": "refusal", "refusal": "Ann"}]}),
        json!({"role": "tool", "content": r#"{"preview":"Ann \ud83d"}"#}),
    ] {
        assert!(!rewrite(turn).unwrap().contains("Ann"));
    }
    let image =
        json!({"role": "assistant", "content": [{"type": "image_url", "image_url": {"url": "https://a.example"}}]});
    assert_eq!(rewrite(image), Err(Error::UnreadablePrompt));
}

#[test]
fn a_heartbeat_does_not_end_a_stream() {
    let events = b"event: ping\ndata: 12:00\n\ndata: {\"code\":1}\n\n";
    let shown = Run::new("code=keep").stream(events, Some(symbolon_tokenizer::Format::Events), 8);
    assert_eq!(shown.unwrap(), b"event: ping\n:\n\ndata: {\"code\":1}\n\n");
}

#[test]
fn tools_that_a_conversation_adds_stay_as_they_are() {
    let request = json!({"input": [{"type": "additional_tools", "tools": [{"name": "Ann"}]}]}).to_string();
    assert_eq!(prompt::rewrite(&request, &mut |_| Ok(String::new())), Ok(request));
}

#[test]
fn a_field_counts_as_kept_under_its_parent_and_in_fhir() {
    let rules = rules("visits.status=keep; ward.name=keep; name=name");
    assert!(rules.keep_wherever_ruled("status") && !rules.keep_wherever_ruled("name"));
    let fhir = symbolon_tokenizer::Rules::parse(symbolon_tokenizer::FHIR_RULES).unwrap();
    assert!(fhir.keep_wherever_ruled("system") && !fhir.keep_wherever_ruled("value"));
}

#[test]
fn an_id_that_a_patient_and_a_visit_share_gets_the_token_of_its_member_or_of_neither() {
    let mut run = Run::with_keys(rules("patient_id=person; visit_id=id"), false, KeyVersion::Two);
    let shown = run.json(&json!([{"patient_id": "10001", "visit_id": "10002"}, {"patient_id": "10002"}]));
    let (patient, visit) = (&shown[1]["patient_id"], &shown[0]["visit_id"]);
    let prompt = run.prompt(r#"{"patient_id":"10002","visit_id":"10002"}"#);
    assert_eq!(prompt, json!({"patient_id": patient, "visit_id": visit}).to_string());
    let unlabelled = json!(run.prompt("10002"));
    assert!(![patient, visit, &json!("10002")].contains(&&unlabelled));
}

#[test]
fn an_error_with_the_status_200_is_recognized_in_its_usual_forms() {
    let mut run = Run::new("id=person; name=name; message=keep");
    run.hide(r#"{"id":7,"name":"Ann Lee"}"#);
    for flag in [
        r#""Success":false"#,
        r#""status":"fail""#,
        r#""error":true"#,
        r#""status":409"#,
    ] {
        assert!(
            !run.hide(&format!(r#"{{{flag},"message":"Ann Lee exists"}}"#))
                .contains("Ann"),
            "{flag}"
        );
    }
}

#[test]
fn a_token_for_the_addresses_of_two_people_does_not_turn_back() {
    let mut run = Run::new("id=person; email=id");
    let token = run.json(&json!({"id": 1, "email": "Ada@example.org"}))["email"].clone();
    let token = token.as_str().unwrap();
    run.json(&json!({"id": 1, "email": "ada@example.org"}));
    assert_eq!(run.issued.restore(token).unwrap(), "ada@example.org");
    run.json(&json!({"id": 2, "email": "ADA@example.org"}));
    assert_eq!(run.issued.restore(token), Err(Error::AmbiguousToken(token.to_owned())));
}

#[test]
fn a_decimal_number_is_no_echo_of_an_id() {
    let mut run = Run::new("id=person; cost=keep; copy=keep");
    let token = run.json(&json!({"id": "10020"}))["id"].clone();
    run.issued.restore(token.as_str().unwrap()).unwrap();
    let _request = run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap();
    let shown = run.json(&json!({"id": "10020", "cost": [10020.5, 0.10020123, "3.10020"], "copy": ["10020.0", "10020.2026.pdf", "v2.10020"]}));
    assert_eq!(shown["cost"], json!([10020.5, 0.10020123, "3.10020"]));
    assert!(!shown["copy"].to_string().contains("10020"), "{shown}");
}

#[test]
fn the_values_in_a_facet_are_not_named_as_fields() {
    let mut run = Run::new("id=person; last_name=name");
    run.hide(r#"{"facets":{"last_name":{"Smith":3}},"Industry":"x"}"#);
    let fields: Vec<String> = run
        .tokenizer
        .take_notices()
        .into_iter()
        .map(|notice| notice.field)
        .collect();
    assert_eq!(fields, ["(unnamed)", "Industry"]);
}

#[test]
fn a_link_may_lead_upwards() {
    let mut run = Run::new("id=person; next=link");
    run.lookups.api_path = "/v1/wards/3/beds".to_owned();
    let shown = run.json(&json!({"next": "../../beds"}))["next"].clone();
    let link = run.issued.link(&shown.as_str().unwrap()[1..]).unwrap();
    assert_eq!(link.address, "/v1/beds");
}

#[test]
fn an_echo_is_neither_a_part_of_another_name_nor_a_value_of_another_person() {
    let mut run = Run::new("id=person; name=name; clinic=keep");
    let token = run.json(&json!({"id": 1, "name": "Eric Anders"}))["name"].clone();
    run.issued.restore(token.as_str().unwrap()).unwrap();
    let _request = run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap();
    for text in ["Eric Anderson is allergic", "Frederic Anders is allergic"] {
        let shown = run.prompt(text);
        assert_eq!(blank(&shown), "_ is allergic");
        assert_eq!(run.issued.restore(&shown).unwrap(), text);
    }
    assert_eq!(run.json(&json!({"id": 2, "clinic": "Eric Anders"})).get("clinic"), None);
}

#[test]
fn an_error_whose_text_is_removed_is_still_an_error() {
    let mut run = Run::with_keys(rules("id=person; message=text; ok=keep"), false, KeyVersion::Two);
    for (response, expected) in [
        (
            json!({"errors": [{"message": "no"}]}),
            json!({"errors": [{"message": "[removed]"}]}),
        ),
        (
            json!({"ok": false, "error": "locked"}),
            json!({"ok": false, "error": "[removed]"}),
        ),
        (
            json!({"ok": true, "error": {"code": 0}, "errors": "none"}),
            json!({"ok": true}),
        ),
        (
            json!({"ok": true, "error": {}, "errors": []}),
            json!({"ok": true, "errors": []}),
        ),
    ] {
        assert_eq!(run.json(&response), expected);
    }
}

#[test]
fn the_token_of_an_id_turns_back_before_a_word_of_six_letters() {
    let mut run = Run::new("id=person; room=id");
    let token = run.json(&json!({"id": 1, "room": "B12"}))["room"].clone();
    let text = format!("{}-Office", token.as_str().unwrap());
    assert_eq!(run.issued.restore(&text).unwrap(), "B12-Office");
}

#[test]
fn each_number_of_a_list_turns_back_and_a_message_loses_known_names() {
    let mut run = Run::with_keys(
        rules("id=person; name=name; sin=number; message=keep"),
        false,
        KeyVersion::Two,
    );
    let [first, second] = ["246-454-286", "346-454-287"].map(|sin| {
        run.json(&json!({"id": sin, "name": "Ada Lovelace", "sin": sin}))["sin"]
            .as_str()
            .unwrap()
            .to_owned()
    });
    assert_eq!(
        run.issued.restore(&format!("{first},{second} 100")).unwrap(),
        "246-454-286,346-454-287 100"
    );
    let shown = run.json(&json!({"fault": {"message": "Ada Lovelace is a duplicate"}}));
    assert_eq!(blank(shown["fault"]["message"].as_str().unwrap()), "_ is a duplicate");
}

#[test]
fn a_tool_s_group_of_arguments_keeps_its_strings() {
    let mut run = Run::with_keys(rules("patient_id=person"), false, KeyVersion::Two);
    let shown = run.json(&json!({"patient_id": 7}));
    let arguments = json!({"filter": shown, "params": shown}).to_string();
    let restored = run.issued.restore_arguments(&arguments).unwrap();
    assert_eq!(restored, r#"{"filter":{"patient_id":7},"params":{"patient_id":"7"}}"#);
}

#[test]
fn a_result_that_equals_a_restored_id_gets_no_other_digits() {
    let mut run = Run::with_keys(rules("id=person integer"), false, KeyVersion::Two);
    let shown = run.json(&json!({"id": 25000}));
    run.issued.restore_json(&shown.to_string()).unwrap();
    drop(run.tokenizer.expect_echoes(run.issued.take_restored(), true).unwrap());
    assert_eq!(blank(&run.tokenizer.hide_echoes("25000")), "_");
}

#[test]
fn a_stand_in_in_another_form_turns_back_or_is_refused() {
    let mut run = Run::new("id=person; name=name; phone=number; fax=number");
    let shown = run.json(&json!({"id": 1, "name": "Ada", "phone": "1712345678", "fax": "+49 3012345678"}));
    let text = |field: &str| shown[field].as_str().unwrap().to_owned();
    assert_eq!(run.issued.restore(&text("name").replace("TKN", "Tkn")).unwrap(), "Ada");
    for prefix in ["49", "0049"] {
        let restored = run
            .issued
            .restore(&format!("{prefix}{}", text("phone").trim_start_matches('0')));
        assert_eq!(restored.unwrap(), format!("{prefix}1712345678"));
    }
    assert!(run.issued.restore(&text("fax")["+49 ".len()..]).is_err());
}

#[test]
fn a_number_that_the_run_has_forgotten_is_refused() {
    let mut run = Run::new("phone=number; key=id");
    let shown = run.json(&json!({"phone": "1712345678"}));
    run.json(&json!({"key": (0..200_001).collect::<Vec<_>>()}));
    assert!(matches!(
        run.issued.restore(shown["phone"].as_str().unwrap()),
        Err(Error::UnknownToken(_))
    ));
}

#[test]
fn an_id_turns_back_with_the_type_of_its_field_and_into_no_decimal_number() {
    let mut run = Run::with_keys(rules("external_id=id; order_id=id"), false, KeyVersion::Two);
    let record = json!({"external_id": "12345", "order_id": 12345});
    let shown = run.json(&record);
    assert_eq!(run.issued.restore_json(&shown.to_string()).unwrap(), record.to_string());
    let token = shown["order_id"].as_str().unwrap();
    for argument in [format!("0.{token}"), format!("{token}.5")] {
        assert!(matches!(run.issued.restore(&argument), Err(Error::TokenInWord(_))));
    }
}

#[test]
fn a_name_of_one_character_and_an_address_in_a_query_are_echoes_too() {
    let mut run = Run::new("id=person; last_name=name; first_name=name; street=alias; note=text");
    let shown = run
        .json(&json!({"id": 1, "last_name": "王", "first_name": "伟", "street": "14 Elm Street", "note": "王伟来了"}));
    assert_eq!(blank(shown["note"].as_str().unwrap()), "_ _来了");
    run.issued
        .restore_json(&json!([shown["last_name"], shown["street"]]).to_string())
        .unwrap();
    let _request = run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap();
    assert_eq!(blank(&run.tokenizer.hide_echoes("a=王&b=14+Elm+Street")), "a=_&b=_");
}

#[test]
fn a_value_turns_back_as_it_was_written_or_is_refused() {
    let mut run = Run::new("id=person; name=name; ssn=number; protocol=id");
    let shown = run.json(&serde_json::json!({"id": 1, "name": "Ann Lee", "ssn": "123-45-6789", "protocol": "12.0"}));
    let [name, ssn, protocol] = ["name", "ssn", "protocol"].map(|field| shown[field].as_str().unwrap());
    assert_eq!(run.issued.restore(protocol).unwrap(), "12.0");
    assert_eq!(
        run.issued.restore(&format!("%27{ssn}%27")).unwrap(),
        "%27123-45-6789%27"
    );
    run.json(&serde_json::json!({"id": 1, "protocol": "12"}));
    assert!(run.issued.restore(protocol).is_err());
    assert!(run.issued.restore(&format!("name:{name}")).is_err());
    assert_eq!(
        run.issued.restore(&format!("name:\"{name}\"")).unwrap(),
        "name:\"Ann Lee\""
    );
}

#[test]
fn an_id_keeps_its_type_in_a_filter_that_is_a_string() {
    let mut run = Run::with_keys(
        crate::rules("patient_id=person"),
        false,
        symbolon_tokenizer::KeyVersion::Two,
    );
    let filter = run.json(&json!({"patient_id": 7})).to_string();
    let restored = run.issued.restore_arguments(&json!({"filter": filter}).to_string());
    assert_eq!(restored.unwrap(), r#"{"filter":"{\"patient_id\":7}"}"#);
}

#[test]
fn a_number_is_marked_if_only_a_prompt_has_had_it_and_is_refused_with_percent_escapes() {
    let mut run = Run::new("id=person; phone=number");
    let record = run.json(&serde_json::json!({"id": 7, "phone": "+1 617 555 0142"}));
    let known = record["phone"].as_str().unwrap();
    let mut stand_ins = Vec::new();
    let text = "+1 617 555 0142, or else +1 617 555 0199";
    let shown = run.tokenizer.tokenize_text(text, &run.lookups, &mut stand_ins).unwrap();
    run.issued.remember_from_prompt(stand_ins);
    assert_eq!(run.issued.restore(&shown).unwrap(), text);
    let restored = run.issued.take_restored();
    assert!(
        restored
            .iter()
            .map(|value| value.is_only_from_prompt())
            .eq([false, true])
    );
    let path = format!("/patients?phone=eq.{}", known.replace('+', "%2B").replace(' ', "%20"));
    assert!(run.issued.restore(&path).is_err());
}
