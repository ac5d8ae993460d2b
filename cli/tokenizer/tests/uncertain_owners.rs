//! A record reveals nothing although another id stands beside its person's, or its person is named indirectly.

use serde_json::json;
use symbolon_tokenizer::{FHIR_RULES, KeyVersion, Rules};

use crate::{Run, blank, rules};

#[test]
fn the_id_of_a_user_or_a_member_does_not_take_the_place_of_the_patients() {
    let fields = "id=person keep; name=name; last_name=name; dob=birthday; code=keep";
    let mut run = Run::with_keys(rules(fields), true, KeyVersion::Two);
    ["8", "31", "W123456789", "bob.lee"]
        .into_iter()
        .for_each(|id| run.release(id));
    let shown = run.hide("id,last_name,code,user.id\n7,Jones,B20,31\n8,Lee,I10,7\n");
    assert_eq!(blank(&shown), "id,last_name,code,user.id\n8,_,I10,_\n");
    let header = "id,name,dob,Member.ID\n";
    assert_eq!(run.hide(&format!("{header}8,Bob Lee,1980-05-15,W123456789\n")), header);
    let shown = run.hide(r#"{"id":8,"name":"Bob Lee","user":{"id":"bob.lee"}}"#);
    assert!(shown.contains('8') && !shown.contains("bob.lee"), "{shown}");
}

#[test]
fn a_code_loses_dates_and_values_however_its_patient_is_named() {
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two);
    run.json(
        &json!({"resourceType": "Patient", "id": "7", "identifier": [{"system": "urn:mrn", "value": "MR-778899"}],
        "name": [{"family": "Jones", "given": ["Ann"]}]}),
    );
    let code = json!({"text": "Biopsy 2026-03-14", "coding": [
        {"system": "urn:local", "code": "MR-778899"},
        {"system": "urn:local", "code": "Ann_Jones.pdf"},
        {"system": "http://snomed.info/sct", "code": "86273004", "display": "Biopsy 2026-03-14"},
    ]});
    for subject in ["Patient/7", "Patient?identifier=urn:mrn|MR-778899"] {
        let procedure = json!({"resourceType": "Procedure", "subject": {"reference": subject}, "code": code});
        let shown = run.json(&procedure).to_string();
        assert!(shown.contains("Biopsy [removed]"), "{shown}");
        assert!(
            !["2026", "778899", "Jones"].iter().any(|value| shown.contains(value)),
            "{shown}"
        );
    }
}

#[test]
fn a_coding_without_a_display_loses_known_values_too() {
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two);
    run.json(&json!({"resourceType": "Patient", "id": "7", "identifier": [{"value": "MR5550001"}], "name": [{"family": "Jones"}]}));
    let class = json!({"system": "urn:local", "code": "MR5550001"});
    let shown = run.json(&json!({"resourceType": "Encounter", "subject": {"reference": "Patient/7"}, "class": class}));
    assert!(
        shown["subject"].is_object() && !shown.to_string().contains("5550001"),
        "{shown}"
    );
}

#[test]
fn a_conditional_create_keeps_its_condition_after_a_type() {
    let request = json!({"method": "POST", "url": "Patient", "ifNoneExist": "Patient?identifier=urn:mrn|MR-778899"});
    let shown = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two)
        .json(&json!({"resourceType": "Bundle", "type": "transaction", "entry": [{"request": request}]}));
    let condition = shown["entry"][0]["request"]["ifNoneExist"].as_str().unwrap();
    assert_eq!(blank(condition), "Patient?identifier=urn:mrn|_");
}

#[test]
fn a_note_loses_the_record_number_without_its_prefix_and_keeps_the_answer_no() {
    let record = json!({"id": "Patient/44556677", "name": "Jiwoo No", "mrn": "MRN-00778899",
        "note": "chart 44556677, file 00778899. Allergies: no"});
    let shown = Run::new("id=person; name=name; mrn=id; note=text").json(&record);
    assert_eq!(blank(shown["note"].as_str().unwrap()), "chart _, file _. Allergies: no");
}

#[test]
fn a_rule_for_any_value_shows_no_part_of_a_name_or_an_address() {
    let record = json!({"id": 7, "name": {"given": {"value": "Annabel"}}, "medical_record_number": {"value": "MR778899"},
        "address": {"line": {"value": "12 Baker Street"}, "postal": {"code": "LS1 4AB"}, "country": {"code": "GB"}}});
    let shown = Run::new("id=person keep; value=keep; code=keep").json(&record);
    assert_eq!(shown, json!({"id": 7, "address": {"country": {"code": "GB"}}}));
}

#[test]
fn a_row_with_a_plain_name_is_not_taken_for_its_users() {
    let table = "id,name,user.id,code\n7,Ann Jones,31,B20\n";
    for version in [KeyVersion::One, KeyVersion::Two] {
        let mut run = Run::with_keys(rules("id=person; name=name; code=keep"), true, version);
        run.release("31");
        assert_eq!(run.hide(table), "id,name,user.id,code\n");
    }
    let rules = rules("id=person; name=name; code=keep; user.id=id");
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release("7");
    assert_eq!(blank(&run.hide(table)), "id,name,user.id,code\n_,_,_,B20\n");
}

#[test]
fn an_id_with_a_label_or_an_authority_needs_the_key_of_the_bare_one() {
    for id in [
        "7^^^HOSP^MR",
        "7^^^A~7^^^B",
        "No. 7",
        "No.7",
        "MRN:7",
        "ID #7",
        "Pt 7",
        "Customer no. 7",
    ] {
        let mut run = Run::with_keys(rules("mrn=person; code=keep"), true, KeyVersion::Two);
        run.release(id);
        let table = format!("mrn,code\n{id},B20\n");
        run.release(&symbolon_tokenizer::usual_spelling(id).unwrap_or_default());
        assert_eq!(run.hide(&table), "mrn,code\n", "{id}");
        run.release("7");
        assert_eq!(blank(&run.hide(&table)), "mrn,code\n_,B20\n", "{id}");
    }
}

#[test]
fn the_values_beside_the_identifiers_of_an_erased_person_are_left_out() {
    for record in [
        json!({"identifiers": [{"mrn": 7}], "status": "HIV positive"}),
        json!({"ids": [{"mrn": 7}, {"mrn": 8}], "code": "HIV positive"}),
    ] {
        let mut run = Run::with_keys(rules("mrn=person; code=keep; status=keep"), true, KeyVersion::Two);
        run.release("8");
        let shown = run.hide(&json!([record]).to_string());
        assert!(!shown.contains("HIV"), "{shown}");
    }
}

#[test]
fn a_note_loses_the_digits_of_a_record_number_with_any_prefix() {
    for number in ["PT-00778899", "MRN00778899", "MRN 00778899", "H00778899"] {
        let record = json!({"id": 1, "name": "Ann Lee", "mrn": number, "note": "file 00778899"});
        let shown = Run::new("id=person; name=name; mrn=id; note=text").json(&record);
        assert_eq!(blank(shown["note"].as_str().unwrap()), "file _", "{number}");
    }
}

#[test]
fn the_dates_of_a_doctors_record_do_not_move_with_each_patient() {
    let record = json!({"id": 7, "dob": "1980-05-15", "doctor": {"doctor_id": 3, "profile": {"created": "2020-02-03"}},
        "visits": [{"id": 3, "created": "2020-02-03"}]});
    let rules = rules("id=person; dob=birthday; created=date");
    let shown = Run::with_keys(rules, false, KeyVersion::Two).json(&record);
    assert!(shown["doctor"]["profile"].get("created").is_none(), "{shown}");
    assert!(shown["visits"][0]["created"].is_string(), "{shown}");
}

#[test]
fn records_without_an_id_of_their_own_do_not_outlive_an_erasure() {
    let mut run = Run::with_keys(rules("id=person; code=keep; status=keep"), true, KeyVersion::Two);
    run.release("7");
    let patient = |id: u32, status: &str| json!({"status": status, "visits": [{"patient": {"id": id}}]});
    let shown = run.hide(&json!({"patients": [patient(7, "active"), patient(9, "hospice")]}).to_string());
    assert!(shown.contains("active") && !shown.contains("hospice"), "{shown}");
    let shown = run.hide(&json!({"id": 7, "status": "active", "doctor": {"visits": [{"code": "B20"}]}}).to_string());
    assert!(shown.contains("active") && !shown.contains("B20"), "{shown}");
}

#[test]
fn a_visit_whose_patient_has_no_id_is_not_taken_for_the_patient_with_its_own() {
    let mut run = Run::with_keys(rules("id=person; last_name=name; code=keep"), true, KeyVersion::Two);
    run.release("2");
    for patient in [
        json!({"last_name": "Lee"}),
        json!([{"last_name": "Lee"}]),
        json!({"$ref": "4"}),
        json!(null),
    ] {
        assert_eq!(
            run.json(&json!([{"id": 2, "code": "B20", "patient": patient}])),
            json!([])
        );
    }
    assert!(!run.hide("id,code,patient.last_name\n2,B20,Lee\n").contains("B20"));
}

#[test]
fn the_counter_of_a_serializer_is_nobodys_id() {
    for rule in ["$id", "Id"] {
        let mut run = Run::with_keys(rules(&format!("{rule}=person keep; code=keep")), true, KeyVersion::Two);
        run.release("3");
        let records = json!([{"$id": "3", "Id": 2, "code": "B20"}, {"$id": "2", "Id": 3, "code": "I10"}]);
        assert_eq!(run.json(&records), json!([{"Id": 3, "code": "I10"}]), "{rule}");
    }
}

#[test]
fn a_note_keeps_its_meaning_beside_a_version_or_an_at_sign() {
    let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, KeyVersion::Two);
    for (note, expected) in [
        ("since version 2024.1.3", "since version [removed]"),
        ("seen@home.no pain", "_.no pain"),
        ("app v 2024.1.3, driver 1.2.2019", "app v [removed], driver [removed]"),
        ("seen@home.not eating", "_.not eating"),
        ("EF 55%@rest.no effusion", "EF 55%@rest.no effusion"),
        ("10u@breakfast.Stop metformin", "10u@breakfast.Stop metformin"),
        ("ola@firma.no and jane100%@example.com wrote", "_ and _ wrote"),
    ] {
        let shown = run.json(&json!({"id": 7, "name": "Ann Lee", "note": note}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected);
    }
    let shown = run.json(&json!({"id": 8, "name": "System.String[]", "note": "Bob came"}));
    assert!(shown.get("note").is_none(), "{shown}");
}

#[test]
fn a_count_of_ids_is_nobodys_id() {
    let mut run = Run::with_keys(rules("id=person; code=keep"), true, KeyVersion::Two);
    assert_eq!(
        run.json(&json!([{"code": "B20", "_count": {"id": 2}}]))[0]["code"],
        "B20"
    );
}

#[test]
fn a_record_under_max_needs_its_persons_key() {
    let mut run = Run::with_keys(rules("id=person; code=keep"), true, KeyVersion::Two);
    for record in [
        r#"{"count":{"id":2,"code":"B20"}}"#,
        r#"{"$id":2,"id":null,"code":"B20"}"#,
    ] {
        assert!(!run.hide(record).contains("B20"), "{record}");
    }
    let record = r#"{"max":{"id":2,"code":"B20"}}"#;
    assert!(!run.hide(record).contains("B20"));
    run.release("2");
    assert!(run.hide(record).contains("B20"));
}

#[test]
fn a_visit_is_left_out_if_its_person_has_no_id_under_any_usual_name() {
    let mut rules = rules("id=person; last_name=name; code=keep");
    for has_forms in [false, true] {
        let mut run = Run::with_keys(rules.clone(), false, KeyVersion::Two);
        for member in ["subject", "customer", "Resident", "patientInfo"] {
            let shown = run.hide(&json!([{"id": 2, "code": "B20", member: {"last_name": "Lee"}}]).to_string());
            assert_eq!(shown.contains("B20"), member == "patientInfo" && !has_forms, "{member}");
        }
        assert!(!run.hide("id,code,subject.last_name\n2,B20,Lee\n").contains("B20"));
        assert!(
            run.hide(r#"{"id":2,"code":"B20","person":{"last_name":"Lee"}}"#)
                .contains("B20")
        );
        rules.record_forms.person = ["code", "person"].into_iter().collect();
    }
}

#[test]
fn a_map_of_visits_or_of_patients_does_not_outlive_an_erasure() {
    let mut run = Run::with_keys(rules("id=person; code=keep; status=keep"), true, KeyVersion::Two);
    run.release("7");
    for visits in [json!({"code": "B20"}), json!({"v1": {"code": "B20"}})] {
        let shown = run.hide(&json!({"id": 7, "status": "active", "doctor": {"visits": visits}}).to_string());
        assert!(shown.contains("active") && !shown.contains("B20"), "{shown}");
    }
    run.release("-NxAbCdEfGhIjKlMnOpQ");
    let patients = json!({"-NxAbCdEfGhIjKlMnOpQ": {"code": "I10"}, "-NxZyXwVuTsRqPoNmLkJ": {"code": "B20"}});
    let shown = run.hide(&json!({"patients": patients}).to_string());
    assert!(shown.contains("I10") && !shown.contains("B20"), "{shown}");
}

#[test]
fn the_dates_in_a_doctors_columns_do_not_move_with_each_patient() {
    let mut run = Run::with_keys(rules("id=person; created=date"), false, KeyVersion::Two);
    let shown = run.hide("id,created,doctor.id,doctor.profile.created\n7,2020-02-03,3,2020-02-03\n");
    assert!(shown.contains(",20") && shown.ends_with(",\n"), "{shown}");
}

#[test]
fn a_mask_or_a_hash_in_place_of_a_name_does_not_let_notes_pass() {
    for (name, is_name) in [
        ("[binary data]", false),
        ("(not given)", false),
        ("missing", false),
        ("CXXXXXXX", false),
        ("**REDACTED**", false),
        ("[binary data (12 bytes)]", false),
        ("Ann K*******", false),
        ("Ko******", false),
        ("5d41402abc4b2a76b9719d911017c592", false),
        ("S293YWxza2kgQW5uYQ==", false),
        ("Abe604 Kowalski123", true),
        ("(Dr) Ann Kowalski (deceased)", true),
        ("Ann Kowalski **VIP**", true),
        ("Ann Kowalski []", true),
    ] {
        let shown =
            Run::new("id=person; name=name; note=text").json(&json!({"id": 8, "name": name, "note": "Kowalski came"}));
        assert_eq!(shown.get("note").is_some(), is_name, "{name}");
    }
}

#[test]
fn a_note_loses_a_postal_code_that_its_field_writes_differently() {
    for zip in ["'01103", "=\"01103\"", "01103-1234"] {
        let record = json!({"id": 1, "name": "Ann Lee", "zip": zip, "note": "lives in 01103"});
        let shown = Run::new("id=person; name=name; zip=alias; note=text").json(&record);
        assert_eq!(blank(shown["note"].as_str().unwrap()), "lives in _", "{zip}");
    }
}

#[test]
fn the_maxima_of_several_rows_are_nobodys_record() {
    let mut run = Run::with_keys(
        rules("id=person; patient_id=person; name=name; note=text; code=keep"),
        false,
        KeyVersion::Two,
    );
    run.json(&json!({"id": 3, "name": "Carla Mendes"}));
    let group = json!({"code": "B20", "_max": {"patient_id": 3, "note": "Bruno Okafor came"}});
    assert_eq!(run.json(&group), json!({"code": "B20"}));
}
