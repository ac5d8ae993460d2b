//! A text loses a known value in each of its forms, and is shown only if the person's own name is known.

use serde_json::json;
use symbolon_tokenizer::{FHIR_RULES, KeyVersion, Rules};

use crate::{Run, blank, rules};

fn new_set(fields: &str) -> Run {
    Run::with_keys(rules(fields), false, KeyVersion::Two)
}

fn fhir_set() -> Run {
    Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two)
}

#[test]
fn a_note_loses_a_value_that_its_field_writes_in_another_form() {
    for (rule, field, value, note) in [
        ("dob=birthday YY/MM/DD", "dob", "82/05/17", "17 May 1982"),
        ("dob=birthday", "dob", "1982-05-16 22:00:00+00", "17 May 1982"),
        ("birth_dt=remove", "birth_dt", "1982-05-17", "17 May 1982"),
        ("NHS No=remove", "NHS No", "9434765919", "9434765919"),
        ("x=keep", "previous_last_name", "Kowalski", "Kowalski"),
        ("x=keep", "mother_maiden_name", "Kowalski", "Kowalski"),
        ("x=keep", "visit_last_name", "Kowalski", "Kowalski"),
        ("phone=number", "phone", "+44 20 7946 0958", "+44 20 7946 0958 3"),
        ("surname=name", "surname", "M&uuml;ller", "Müller"),
        ("surname=name", "surname", r"Di\nFoxley", "Foxley"),
        ("surname=name", "surname", "O'Brien-Smith", "OBrien"),
        ("surname=name", "surname", "Smithers_John", "Smithers"),
        (
            "address=alias",
            "address",
            r#"{"street": "12 Harbour Road"}"#,
            "12 Harbour Road",
        ),
    ] {
        let mut run = new_set(&format!("id=person; name=name; note=text; {rule}"));
        let shown = run.json(&json!({"id": 1, "name": "Ann Lee", field: value, "note": format!("see {note}")}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), "see _", "{value}");
    }
}

#[test]
fn a_name_beside_a_reference_to_the_patient_does_not_let_their_notes_pass() {
    let fields =
        "patient_id=person; name=name; first_name=name; last_name=name; patient_name=name; dob=birthday; note=text";
    let note = json!({"patient_id": 7, "note": "Ann Meier came"});
    for (rule, record) in [
        (
            "id=person",
            json!({"patient_id": 7, "first_name": "Greg", "last_name": "House"}),
        ),
        (
            "id=id",
            json!({"id": 3, "patient_id": 7, "first_name": "Hugo", "last_name": "Varga"}),
        ),
        (
            "id=id",
            json!({"id": 3, "patient_id": 7, "details": {"name": "Annual Review"}}),
        ),
        (
            "id=id",
            json!({"patient_id": 7, "first_name": "Not", "last_name": "Known", "dob": "1980-05-15"}),
        ),
    ] {
        let mut run = new_set(&format!("{fields}; {rule}"));
        run.json(&record);
        assert_eq!(run.json(&note).get("note"), None, "{record}");
        run.json(&json!({"patient_id": 7, "patient_name": "Ann Meier"}));
        assert_eq!(blank(run.json(&note)["note"].as_str().unwrap()), "_ came", "{record}");
    }
    for (fields, table) in [
        (
            "name=name; dob=birthday",
            "patient_id,name,note\n7,Glucose,Ann Meier came\n",
        ),
        (
            "fname=name; lname=name",
            "patient_id,fname,note\n7,Ann,Ann Meier came\n",
        ),
    ] {
        assert!(
            !new_set(&format!("patient_id=person; note=text; {fields}"))
                .hide(table)
                .contains("Meier"),
            "{table}"
        );
    }
}

#[test]
fn a_prompt_loses_a_full_name_across_any_boundary_of_fields() {
    let mut run = new_set("id=person; first_name=name; last_name=name");
    run.json(&json!([{"id": 1, "first_name": "Alice", "last_name": "Marchetti"}, {"id": 2, "first_name": "Conall", "last_name": "Ó Briain"}]));
    for (text, expected) in [
        ("1,Alice,,Marchetti", "1,_,,_"),
        ("(1, 'Alice', None, 'Marchetti')", "(1, '_', None, '_')"),
        ("| Alice |  | Marchetti |", "| _ |  | _ |"),
        (
            "<td>Alice</td><td></td><td>Marchetti</td>",
            "<td>_</td><td></td><td>_</td>",
        ),
        (
            "<a>\nAlice\n</a>\n\n<b>\nMarchetti\n</b>",
            "<a>\n_\n</a>\n\n<b>\n_\n</b>",
        ),
        (
            "<dd>Alice</dd><dt>Last name</dt><dd>Marchetti</dd>",
            "<dd>_</dd><dt>Last name</dt><dd>_</dd>",
        ),
        (r#""Alice";"Marchetti""#, r#""_";"_""#),
        ("NM1*IL*1*MARCHETTI*ALICE~", "NM1*IL*1*_*_~"),
        ("| Conall | Ó Briain |", "| _ | _ |"),
        (r#"{"last_name": "Ó Briain"}"#, r#"{"last_name": "_"}"#),
    ] {
        assert_eq!(blank(&run.prompt(text)), expected);
    }
}

#[test]
fn a_fhir_resource_loses_the_values_of_each_of_its_patients() {
    let mut run = fhir_set();
    let extension = json!([{"url": "http://h.example/nhs", "valueIdentifier": {"value": "9434765919"}}]);
    run.json(
        &json!({"resourceType": "Patient", "id": "mother", "name": [{"family": "Smithers", "given": ["Annabel"]}]}),
    );
    run.json(
        &json!({"resourceType": "Patient", "id": "baby", "name": [{"family": "Kline"}], "extension": extension,
        "identifier": [{"value": "MR778899"}]}),
    );
    for system in [
        "http://h.example/local",
        "https://fhir.trust.nhs.uk/local",
        "https://wholehealth.example",
    ] {
        let shown = run.json(&json!({"resourceType": "Observation", "subject": {"reference": "Patient/baby"},
            "focus": [{"reference": "Patient/mother"}], "code": {"text": "Status of Annabel Smithers"},
            "note": [{"text": "see 9434765919"}], "valueCodeableConcept": {"coding": [{"system": system, "code": "MR778899"}]}}));
        let shown = blank(&shown.to_string());
        assert!(
            shown.contains("Status of _") && shown.contains("see _") && !shown.contains("MR778899"),
            "{shown}"
        );
    }
}

#[test]
fn a_parameter_whose_date_is_removed_says_so() {
    let shown = fhir_set()
        .json(&json!({"resourceType": "Parameters", "parameter": [{"name": "day", "valueDate": "2021-12-12"}]}));
    assert_eq!(
        shown["parameter"][0]["_valueDate"]["extension"][0]["valueCode"],
        "masked"
    );
}

/// Returns a run that has seen the patients `p0` to `p149`, and has forgotten the first of them.
fn run_with_forgotten_patients() -> Run {
    let mut run = fhir_set();
    let names: Vec<String> = (0..200)
        .map(|number| format!("{number}{}", "a".repeat(1_000)))
        .collect();
    for id in 0..150 {
        run.json(
            &json!({"resourceType": "Patient", "id": format!("p{id}"), "name": [{"family": "Lee", "given": names}]}),
        );
    }
    run
}

#[test]
fn a_note_that_refers_to_a_forgotten_relative_is_removed() {
    let mut run = run_with_forgotten_patients();
    let mut shows_note = |relative: &str| {
        let result = json!({"resourceType": "Observation", "subject": {"reference": "Patient/p149"},
            "performer": [{"reference": relative}], "note": [{"text": "Measured at home"}]});
        run.hide(&result.to_string()).contains("Measured at home")
    };
    assert!(shows_note("Patient/p148") && !shows_note("Patient/p0"));
}

#[test]
fn the_comment_of_a_free_slot_is_removed_once_somebody_is_forgotten() {
    let slot = json!({"resourceType": "Slot", "status": "free", "comment": "Cancelled today"});
    assert_eq!(fhir_set().json(&slot)["comment"], "Cancelled today");
    assert_eq!(run_with_forgotten_patients().json(&slot)["comment"], "[removed]");
}

#[test]
fn the_local_code_of_a_forgotten_patient_is_removed() {
    let mut run = run_with_forgotten_patients();
    let mut shows_tag = |id: &str| {
        let tag = json!([{"system": "http://h.example", "code": "MR0000001"}]);
        let result = json!({"resourceType": "Observation", "meta": {"tag": tag}, "subject": {"reference": id}});
        run.hide(&result.to_string()).contains("MR0000001")
    };
    assert!(shows_tag("Patient/p149") && !shows_tag("Patient/p0"));
}

#[test]
fn neither_initials_nor_a_title_are_a_name() {
    for name in ["Mr. A. S.", "AS", "Mrs", "Patient 4"] {
        let shown =
            new_set("id=person; name=name; note=text").json(&json!({"id": 1, "name": name, "note": "Adam Smith came"}));
        assert_eq!(shown.get("note"), None, "{name}");
    }
}

#[test]
fn a_host_loses_a_name_between_other_letters_and_a_time_may_have_a_narrow_space() {
    let record =
        json!({"id": 1, "name": "Donald Davis", "url": "https://dondavis.example/", "day": "3/14/2026 1:05\u{202f}PM"});
    let shown = new_set("id=person; name=name; url=link; day=date MM/DD/YYYY").json(&record);
    assert_eq!(blank(shown["url"].as_str().unwrap()), "_");
    assert!(shown["day"].as_str().unwrap().ends_with("1:05\u{202f}PM"));
}

#[test]
fn many_values_neither_displace_the_first_nor_let_a_name_pass() {
    let word = |number: u32| format!("Xiaob{}", "b".repeat(number as usize));
    let mut run = new_set("id=person; name=name; address=alias; note=text");
    run.json(&json!({"id": 1, "name": "Ann Lee", "address": "12 Elm Street"}));
    run.json(&json!({"id": 1, "address": (0..300).map(word).collect::<Vec<_>>()}));
    assert_eq!(
        blank(&run.json(&json!({"id": 1, "note": "12 Elm Street"}))["note"].to_string()),
        r#""_""#
    );
    let orders = (0..300).map(|number| json!({"id": 2, "name": word(number), "note": word(number)}));
    assert!(!run.json(&orders.collect()).to_string().contains("Xi"));
}

#[test]
fn a_known_number_is_found_beside_another() {
    let mut run = new_set("id=person; ssn=number");
    run.json(&json!({"id": 1, "ssn": "523-45-6789"}));
    assert!(!run.prompt("523 45 6789 1961-04-12").contains("523 45 6789"));
}

#[test]
fn a_document_that_is_too_large_for_its_notes_does_not_pass_for_complete() {
    let many_people = (0..100_000).map(|id| json!({"id": id, "name": "Ann Lee", "note": "well"}));
    let many_names = (0..6).map(|id| json!({"id": id, "name": "Al", "note": "Al, ".repeat(40_000)}));
    for records in [many_people.collect::<Vec<_>>(), many_names.collect()] {
        let mut run = new_set("id=person; name=name; note=text");
        let shown = run.hide(&json!(records).to_string());
        assert!(shown.matches("note").count() < records.len() && run.tokenizer.has_lost_texts());
    }
}

#[test]
fn a_note_loses_values_in_full_width_beside_a_letter_or_from_a_wrapper() {
    for (field, value, note) in [
        ("phone", json!("090-1234-5678"), "０９０－１２３４－５６７８"),
        ("surname", json!("ﾀﾅｶ"), "タナカ"),
        ("ssn", json!("123-45-6789"), "123456789A"),
        ("last_name", json!({"string": "Ashdown"}), "Ashdown"),
    ] {
        let mut run = new_set("id=person; name=name; surname=name; note=text");
        let shown = run.json(&json!({"id": 1, "name": "Ann Lee", field: value, "note": format!("see {note}")}));
        let shown = shown["note"].as_str().unwrap();
        assert!(shown.starts_with("see ") && !shown.contains(note), "{shown}");
    }
}

#[test]
fn a_label_a_clerk_or_an_error_is_not_the_persons_name() {
    for (field, value) in [
        ("properties", json!([{"name": "blood type", "value": "A"}])),
        ("employee", json!({"name": "Clark Kent"})),
        ("name", json!("b17@example.org")),
        ("name", json!("#REF!")),
        ("name", json!("[object Object]")),
    ] {
        let mut run = new_set("patient_id=person; name=name; note=text");
        let shown = run.json(&json!({"patient_id": 1, field: value, "note": "Ann Lee came"}));
        assert!(shown["note"].is_null(), "{shown}");
    }
    let mut run = new_set("id=person; Name=name; Vorname=name; note=text");
    let shown = run.hide("id,Name,Vorname,note\n1,Müller,Anna,Frau Müller\n");
    assert_eq!(blank(&shown), "id,Name,Vorname,note\n_,_,_,Frau _\n");
}

#[test]
fn a_note_gets_no_other_doses_and_no_other_period() {
    let mut run = new_set("id=person; name=name; note=text");
    for (note, expected) in [
        ("on call: heparin 500-750-1250", "on call: heparin _"),
        ("Mobility 200-250-1001", "Mobility _"),
        ("antibiotics 2026-03-10/14", "antibiotics [removed]/14"),
    ] {
        let shown = run.json(&json!({"id": 1, "name": "Ann Lee", "note": note}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn a_filled_questionnaire_and_a_descriptive_display_neither_show_nor_damage_anything() {
    let mut run = fhir_set();
    let initial = json!([{"valueString": "Chalmers"}, {"valueDate": "1974-12-25"}]);
    let shown = run
        .hide(&json!({"resourceType": "Questionnaire", "item": [{"text": "Surname", "initial": initial}]}).to_string());
    assert!(
        shown.contains("Surname") && !shown.contains("Chalmers") && !shown.contains("12-25"),
        "{shown}"
    );
    let subject = json!({"reference": "Patient/1", "display": "Ann Lee with Breast Cancer"});
    let shown = run.json(&json!({"resourceType": "Condition", "subject": subject, "code": {"text": "Lung Cancer"}}));
    assert_eq!(shown["code"]["text"], "Lung Cancer");
}

#[test]
fn a_name_is_found_in_each_form_of_its_script_and_cuts_no_other_word() {
    for (surname, note, expected) in [
        (
            "\u{1100}\u{1175}\u{11b7}\u{1106}\u{1175}\u{11ab}",
            "김민 환자",
            "_ 환자",
        ),
        ("ｽｽﾞｷ", "スズキ 様", "_ 様"),
        ("ヤマダ", "ﾔﾏﾀﾞ 様", "_ 様"),
        ("वर्मा", "वर्मा 5 वर्ष", "_ 5 वर्ष"),
        ("No", "Ann No came. No fever", "_ _ came. No fever"),
        ("No", "Dr. No saw patient No today", "Dr. _ saw patient _ today"),
        ("Do", "Ann Do not eating", "_ _ not eating"),
        ("குமார்", "குமார்க்கு", "_்க்கு"),
        ("Do", "Mrs Do. Do not resuscitate", "Mrs _. Do not resuscitate"),
    ] {
        let mut run = new_set("id=person; first_name=name; surname=name; note=text");
        let shown = run.json(&json!({"id": 1, "first_name": "Ann", "surname": surname, "note": note}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected);
    }
}
