//! The forms in which frameworks and services say whose record it is.

use serde_json::json;
use symbolon_tokenizer::{Evidence, ImpliedOwner, KeyVersion, Outcome, Rules, json::Value};

use crate::{Run, rules};

/// Returns a run that has the key of patient 7 and that of 77, which is also the id of a visit.
fn run_with(fields: &str) -> Run {
    let mut run = Run::with_keys(rules(fields), true, KeyVersion::Two);
    run.release("7");
    run.release("77");
    run
}

#[test]
fn a_record_needs_the_key_of_the_patient_whom_its_framework_names() {
    for record in [
        r#"{"id":"77","associations":{"patients":{"results":[{"id":"ID"}]}},"code":"B20"}"#,
        r#"{"id":"77","associations":{"patients":{"results":[{"id":"7"},{"id":"ID"}]}},"code":"B20"}"#,
        r#"{"id":"77","patient":{"_type":"reference","_ref":"ID"},"code":"B20"}"#,
        r#"{"_new_patient_value":"ID","code":"B20"}"#,
        r#"{"_embedded":{"patients":[{"code":"B20","_links":{"self":{"href":"http://x/patients/ID"}}}]}}"#,
        r#"{"code":"B20","_links":{"patient":{"href":"http://x/patients/ID"}}}"#,
        r#"[{"model":"clinic.patient","pk":"ID","fields":{"code":"B20"}}]"#,
    ] {
        let mut run = run_with("id=person; code=keep");
        assert!(run.hide(&record.replace("ID", "7")).contains("B20"), "{record}");
        assert!(!run.hide(&record.replace("ID", "8")).contains("B20"), "{record}");
    }
    assert_eq!(
        run_with("id=person; code=keep").hide(r#"{"id":"77","_patient_value":"8","code":"B20"}"#),
        ""
    );
}

#[test]
fn the_time_beside_airtables_fields_moves_with_their_patient() {
    let mut run = run_with("id=person; Patient=person; createdTime=date");
    let patient = run.json(&json!({"id": "7", "createdTime": "2026-03-01"}));
    let visit = |id: &str| json!({"id": "rec1", "createdTime": "2026-03-01", "fields": {"Patient": [id]}});
    assert_eq!(run.json(&visit("7"))["createdTime"], patient["createdTime"]);
    assert_eq!(run.hide(&visit("8").to_string()), "");
}

#[test]
fn the_lines_of_an_invoice_need_the_key_of_its_contact() {
    let invoice =
        |id: &str| json!({"Contact": {"ContactID": id}, "Lines": [{"LineID": "l1", "Quantity": 2}]}).to_string();
    let mut run = run_with("ContactID=person; LineID=id; Quantity=keep");
    assert!(run.hide(&invoice("7")).contains("Quantity"));
    assert!(!run.hide(&invoice("8")).contains("Quantity"));
}

#[test]
fn the_time_of_a_response_does_not_move_with_the_person_inside_it() {
    let mut run = run_with("id=id; employeeID=person; dob=birthday; time=date");
    let now = time::OffsetDateTime::now_utc();
    let now = format!("{}T{:02}:{:02}:00", now.date(), now.hour(), now.minute());
    for (time, is_shown) in [(now.as_str(), false), ("2026-03-01T10:00:00", true)] {
        let shown = run.json(&json!({"id": "r1", "time": time, "employee": {"employeeID": "7", "dob": "1985-03-24"}}));
        assert_eq!(shown["time"].is_string(), is_shown, "{shown}");
    }
}

#[test]
fn a_birthday_as_php_writes_it_makes_the_record_its_persons_own() {
    let mut run = run_with("patient_id=person; name=name; dob.date=birthday; notes=text");
    let record = json!({"patient_id": 7, "name": "Ann Quill", "dob": {"date": "1980-05-15 00:00:00.000000"}, "notes": "Quill came"});
    assert_eq!(crate::blank(run.json(&record)["notes"].as_str().unwrap()), "_ came");
}

#[test]
fn an_amount_is_no_reference_to_a_patient() {
    let record = r#"{"id":7,"dob":"1980-05-15","lifetime_patient_value":8,"code":"B20"}"#;
    assert!(
        run_with("id=person; dob=birthday; code=keep")
            .hide(record)
            .contains("B20")
    );
}

#[test]
fn only_the_answers_of_a_batch_that_may_be_an_erased_persons_are_withheld() {
    let mut run = run_with("patient_id=person; name=name; code=keep");
    for unowned in [
        r#"{"code":"B20"}"#,
        r#"{"code":"B20","mother":{"patient_id":77,"name":"Eve"}}"#,
    ] {
        let batch =
            format!(r#"[{{"data":{unowned}}},{{"code":200,"data":{{"patient_id":7,"name":"Ann","code":"E11"}}}}]"#);
        let mut document = run.tokenizer.plan(Value::parse(&batch).unwrap().into());
        document.attribute_to(&["8".into(), "7".into()], false, run.tokenizer.keys());
        let Outcome::Shown(shown) = run.tokenizer.tokenize(&document, &run.lookups, &mut Vec::new()) else {
            panic!("the batch is left out");
        };
        assert!(
            shown.to_json().contains("E11") && !shown.to_json().contains("B20"),
            "{unowned}"
        );
    }
}

#[test]
fn two_stray_quotation_marks_are_told_from_a_note_with_commas() {
    for (name, note, is_valid) in [
        ("Ann Quill", "sore\nBob Ray,8,cut 5", false),
        ("Ann Quill", "sore\nRay,8,cut 5", false),
        ("ann quill", "sore\nbob ray,8,cut 5", false),
        ("Ann Quill", "Labs\nglucose,95,normal", true),
    ] {
        let table = format!("name,patient_id,code\n{name},7,\"{note}\"\n");
        let result = run_with("patient_id=person; name=name; code=keep").stream(table.as_bytes(), None, usize::MAX);
        assert_eq!(result.is_ok(), is_valid, "{note}");
    }
}

/// Returns what `run` shows of the `response` to a request with this `evidence` that has `named` some people.
fn shown_of(run: &mut Run, response: &str, evidence: Evidence, named: &[String]) -> String {
    let request = ImpliedOwner {
        id: String::new(),
        evidence,
    };
    let mut document = run
        .tokenizer
        .plan_response(Value::parse(response).unwrap().into(), Some(&request), false);
    document.attribute_to(named, false, run.tokenizer.keys());
    match run.tokenizer.tokenize(&document, &run.lookups, &mut Vec::new()) {
        Outcome::Shown(shown) => shown.to_json(),
        Outcome::LeftOut => String::new(),
    }
}

#[test]
fn a_wrapper_an_alias_or_a_relative_does_not_show_an_erased_person() {
    let mut run = run_with("id=person; dob=birthday; code=keep");
    let map = shown_of(
        &mut run,
        r#"{"results":{"7":{"code":"E11"},"8":{"code":"B20"}}}"#,
        Evidence::ListOfPeople,
        &[],
    );
    assert!(map.contains("E11") && !map.contains("B20"), "{map}");
    let aliases = r#"{"data":{"a":{"id":"7","dob":"1980-05-15"},"b":{"code":"B20"}}}"#;
    for (second, is_shown) in [("77", true), ("8", false)] {
        let shown = shown_of(
            &mut run,
            aliases,
            Evidence::SeparateQueries,
            &["7".into(), second.into()],
        );
        assert_eq!(shown.contains("B20"), is_shown);
    }
    for relative in [
        r#""mother":{"visits":[{"id":108,"code":"B20"}]}"#,
        r#""siblings":[{"id":8,"code":"B20"}]"#,
    ] {
        let shown = run.hide(&format!(r#"{{"id":7,"dob":"1980-05-15","code":"E11",{relative}}}"#));
        assert!(shown.contains("E11") && !shown.contains("B20"), "{shown}");
    }
}

#[test]
fn a_guardians_name_does_not_let_the_patients_note_pass() {
    let mut run = run_with("id=person; patient_id=person; last_name=name; dob=birthday; note=text");
    let guardian = json!({"patient_id": 7, "last_name": "Berg", "dob": "1950-01-02"});
    let shown = run.json(&json!({"id": 7, "dob": "1990-11-21", "guardians": [guardian], "note": "Delgado came"}));
    assert!(shown["note"].is_null(), "{shown}");
}

#[test]
fn a_ditto_mark_or_a_contained_patient_identifies_nobody() {
    let mut run = run_with("patient_id=person; code=keep");
    run.release("〃");
    assert!(!run.hide("patient_id,code\n7,E11\n〃,B20\n").contains("B20"));
    let mut run = Run::with_keys(Rules::default().with_fhir().unwrap(), true, KeyVersion::Two);
    run.release("pat-1");
    let patient = json!({"resourceType": "Patient", "id": "pat-1"});
    let condition = json!({"resourceType": "Condition", "contained": [patient], "subject": {"reference": "#pat-1"}});
    assert_eq!(run.hide(&condition.to_string()), "");
}

#[test]
fn a_conditional_reference_has_the_same_stand_in_as_its_patient() {
    let mut run = Run::with_keys(
        rules("Patient.id=person integer").with_fhir().unwrap(),
        false,
        KeyVersion::Two,
    );
    let patient = run.json(&json!({"resourceType": "Patient", "id": "1234567"}));
    let condition = run.json(&json!({"resourceType": "Condition", "subject": {"reference": "Patient?_id=1234567"}}));
    assert_eq!(
        condition["subject"]["reference"],
        format!("Patient?_id={}", patient["id"].as_str().unwrap())
    );
}

#[test]
fn mongodb_has_birthdays_around_1970_too() {
    let shown =
        run_with("id=person; dob=birthday").json(&json!({"id": 7, "dob": {"$date": {"$numberLong": "6351231000"}}}));
    assert!(shown["dob"].is_object(), "{shown}");
}

#[test]
fn two_columns_that_differ_only_in_a_sign_can_both_be_kept() {
    let rules = Rules::parse("[fields]\nid = 'person'\n'NEUT%' = 'keep'\n'NEUT#' = 'keep'").unwrap();
    let mut run = Run::with_keys(Rules::parse(&rules.to_toml()).unwrap(), false, KeyVersion::Two);
    assert!(
        run.hide("id,NEUT%,NEUT#,NEUT?\n7,55.5,4.1,x\n")
            .ends_with(",55.5,4.1,\n")
    );
}

#[test]
fn an_erasure_does_not_uncover_a_mothers_values_in_her_childs_note() {
    let mut run = Run::with_keys(Rules::default().with_fhir().unwrap(), true, KeyVersion::Two);
    run.release("2");
    for (id, family, city) in [("1", "Quimby", "Hameln"), ("2", "Ng", "Bath")] {
        run.hide(
            &json!({"resourceType": "Patient", "id": id, "name": [{"family": family}], "address": [{"city": city}]})
                .to_string(),
        );
    }
    let shown = run.json(
        &json!({"resourceType": "Observation", "subject": {"reference": "Patient/2"},
        "performer": [{"reference": "Patient/1"}], "note": [{"text": "Mrs Quimby from Hameln"}]}),
    );
    assert_eq!(crate::blank(shown["note"][0]["text"].as_str().unwrap()), "Mrs _ from _");
}

#[test]
fn a_paired_value_is_removed_on_a_page_with_one_record() {
    let page = r#"{"results":[{"id":8,"dob":"1980-05-15"}],"code":["B20"],"total":1}"#;
    assert_eq!(
        run_with("id=person; dob=birthday; code=keep; total=keep")
            .hide(page)
            .trim(),
        r#"{"results":[],"total":1}"#
    );
}

#[test]
fn a_removed_list_of_mongodb_is_named_by_its_field() {
    let mut run = run_with("id=person");
    run.hide(r#"{"id":7,"accounts":[{"$numberInt":"371138"}]}"#);
    assert!(
        run.tokenizer
            .take_notices()
            .iter()
            .any(|notice| notice.field == "accounts")
    );
}

#[test]
fn a_copy_with_integers_for_ids_is_not_tokenized_again() {
    let mut run = run_with("id=person integer; name=name; code=keep");
    let copy = run.json(&json!([{"id": 7, "name": "Ann Lee", "code": "B20"}]));
    run.release(&copy[0]["id"].to_string());
    assert_eq!(copy[0]["code"], "B20");
    assert_eq!(run.json(&copy), json!([]));
}

#[test]
fn a_visit_at_the_top_of_a_file_needs_the_keys_of_its_patients() {
    let mut run = run_with("id=person; name=name; dob=birthday; code=keep");
    let patient = |id: u8| json!({"id": id, "name": "Ann Lee", "dob": "1980-05-15"});
    let shown = run.json(&json!([
        {"id": 77, "code": "B20", "patients": [patient(8)]},
        {"id": 77, "code": "B20", "type": "visit", "patients": [patient(7), patient(8)]},
        {"id": 77, "code": "I10", "patients": [patient(7)]},
    ]));
    assert!(
        !shown.to_string().contains("B20") && shown[0]["code"] == "I10",
        "{shown}"
    );
}

#[test]
fn a_visit_with_several_patient_ids_needs_the_key_of_each() {
    let mut run = run_with("id=person; code=keep");
    let shown = run.json(&json!([
        {"id": 77, "patient_ids": [8, 9], "code": "B20"},
        {"patient_ids": [7, 8], "code": "B20"},
        {"patient_ids": [7, 77], "code": "I10"},
    ]));
    assert_eq!(shown, json!([{"code": "I10"}]));
}
