//! An erasure reaches a person in a map, in an inner member or in a cell, and spares the others around them.

use serde_json::{Value, json};
use symbolon_tokenizer::{EarlierNames, FHIR_RULES, KeyVersion, Rules};

use crate::{Run, rules};

const FIELDS: &str =
    "id=person; patient_id=person; last_name=name; dob=birthday; code=keep; phone=number; export_id=id; mother_id=id";

/// Returns what is shown of `input` if only the people 8 and 9 have keys.
fn shown_without_seven(rules: Rules, version: KeyVersion, input: &str) -> String {
    let mut run = Run::with_keys(rules, true, version);
    run.release("8");
    run.release("9");
    run.hide(input)
}

fn patient(id: u8, code: &str) -> Value {
    json!({"patient_id": id, "last_name": "Kern", "dob": "1980-05-15", "code": code})
}

#[test]
fn an_erasure_removes_its_person_from_a_map_or_a_batch_and_nobody_else() {
    let (erased, other) = (patient(7, "B20"), patient(8, "E11"));
    for document in [
        json!({"last_name": "Kern", "code": "B20", "visits": {"1": {"patient_id": 7}, "2": other}}),
        json!([{"patient_id": {"id": 9, "value": "MRN 7"}, "code": "B20"}, other]),
        json!({"export_id": "e-123456", "patients": {"7": erased, "8": other}}),
        json!({"sender": {"phone": "617-555-0100"}, "messages": [
            {"patient": {"id": 7, "last_name": "Kern"}, "results": [{"code": "B20"}]},
            {"patient": {"id": 8, "last_name": "Lee"}, "results": [{"code": "E11"}]},
        ]}),
        json!({"sender": {"phone": "617-555-0100"}, "batch": [erased, other]}),
        json!({"patients": {"7": {"last_name": "Kern", "code": "B20"}}, "visits": {"-N1": {"patient_id": 8, "code": "E11"}}}),
        json!([{"id": 9, "last_name": "Lee", "mother": {"id": 7, "last_name": "Kern", "code": "B20"}}, other]),
        json!([{"patient_id": [{"id": 7, "value": "Ann Kern"}], "code": "B20"}, other]),
        json!([{"patient_id": [{"id": 7, "value": "KERN, ANN"}], "code": "B20"}, other]),
        json!([{"id": 9, "last_name": "Lee", "roommates": [{"id": 7, "code": "B20"}]}, other]),
        json!([{"patient_id": [{"id": 7, "value": "李明"}], "code": "B20"}, other]),
        json!([{"id": 9, "last_name": "Lee", "donor_details": {"id": 7, "visits": [{"id": 2, "code": "B20"}]}}, other]),
        json!([{"id": 9, "last_name": "Lee", "next_of_kin": {"id": 7, "visits": [{"id": 2, "code": "B20"}]}}, other]),
    ] {
        let shown = shown_without_seven(rules(FIELDS), KeyVersion::Two, &document.to_string());
        assert!(!shown.contains("B20") && shown.contains("E11"), "{document}: {shown}");
    }
    let daughter = json!([{"id": 9, "mother": {"id": 7, "last_name": "Kern", "code": "B20"}}]);
    assert!(!shown_without_seven(rules(FIELDS), KeyVersion::One, &daughter.to_string()).contains("B20"));
}

#[test]
fn an_object_in_a_cell_is_no_id_and_a_row_of_types_is_no_record() {
    let cell = r#"{"reference":"Patient/7"}"#;
    let mut run = Run::with_keys(rules(FIELDS), true, KeyVersion::Two);
    [cell, "UInt64", "8"].into_iter().for_each(|id| run.release(id));
    let shown = run.hide(&format!(
        "patient_id,code\nUInt64,String\n\"{}\",B20\n8,E11\n",
        cell.replace('"', "\"\"")
    ));
    assert!(shown.lines().count() == 2 && shown.contains("E11"), "{shown}");
}

#[test]
fn a_resource_that_may_describe_an_erased_patient_is_left_out() {
    let code = json!({"coding": [{"code": "B20"}]});
    let parameters = |items| json!({"resourceType": "Parameters", "parameter": items});
    let patch = json!({"request": {"method": "PATCH", "url": "Patient?identifier=7"}, "resource": parameters(json!([{"valueCodeableConcept": code}]))});
    for resource in [
        parameters(json!([{"resource": {"resourceType": "Patient", "id": "7"}}, {"valueCodeableConcept": code}])),
        json!({"resourceType": "Task", "reasonCode": code, "input": [{"valueReference": {"reference": "ServiceRequest/1"}}]}),
        json!({"resourceType": "BiologicallyDerivedProduct", "productCode": code, "collection": {"source": {"display": "Ann Kern"}}}),
        json!({"resourceType": "Bundle", "type": "transaction", "entry": [patch]}),
    ] {
        let shown = shown_without_seven(
            Rules::parse(FHIR_RULES).unwrap(),
            KeyVersion::Two,
            &resource.to_string(),
        );
        assert!(!shown.contains("B20"), "{shown}");
    }
}

#[test]
fn a_resource_keeps_its_drug_and_its_validity_and_loses_a_time_stamp() {
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two);
    let (subject, code) = (
        json!({"reference": "Patient/7"}),
        json!({"coding": [{"system": "urn:oid:2.51.1.1", "code": "7680336700282"}]}),
    );
    let drug = json!({"resourceType": "Medication", "id": "7680336700282", "code": code});
    let shown = run.json(&json!({"resourceType": "MedicationRequest", "subject": subject, "contained": [drug]}));
    assert_eq!(shown["contained"][0]["code"], code);
    let shown = run.json(&json!({"resourceType": "ServiceRequest", "subject": subject, "orderDetail": [{"text": "07/13/20 15:13:00 CDT"}]}));
    assert_eq!(shown["orderDetail"][0]["text"], "[removed] 15:13:00 CDT");
    let shown = run
        .json(&json!({"resourceType": "Appointment", "start": "2026-03-01T10:00:00Z", "end": "2026-03-01T10:30:00Z"}));
    assert!(shown["_start"].is_object() && shown["_end"].is_object(), "{shown}");
}

#[test]
fn a_note_loses_its_name_in_other_standard_spellings() {
    for (name, note) in [
        ("Müller", r"M\'fcller"),
        ("Weiß", "WEIẞ"),
        ("Bjørnstad", "Bjoernstad"),
        ("Ågård", "Aagaard"),
        ("Åström", "Astroem"),
        ("Åström", "Aastroem"),
        ("Åström", "Aastrom"),
        ("Astroem", "Åström"),
        ("Søndergård", "Sondergaard"),
        ("Søndergård", "Soendergard"),
        ("Bjoernstad", "Bjørnstad"),
        ("Aagaard", "Ågård"),
        ("كريمي", "کریمی"),
    ] {
        let shown = Run::new("id=person; name=name; note=text").json(&json!({"id": 7, "name": name, "note": note}));
        assert_eq!(crate::blank(shown["note"].as_str().unwrap()), "_", "{name}");
    }
}

#[test]
fn the_notes_of_a_long_table_with_only_surnames_stay() {
    let rows: String = (0..70_000)
        .map(|id| format!("{id},Millerton,1980-05-15,Well\n"))
        .collect();
    let mut run = Run::with_keys(
        rules("patient_id=person; last_name=name; dob=birthday; note=text"),
        false,
        KeyVersion::Two,
    );
    assert_eq!(
        run.hide(&format!("patient_id,last_name,dob,note\n{rows}"))
            .matches(",Well")
            .count(),
        70_000
    );
}

#[test]
fn an_id_beside_the_name_of_its_field_turns_back_as_a_number() {
    let mut run = Run::with_keys(rules(FIELDS), false, KeyVersion::Two);
    let token = run.json(&patient(7, "B20"))["patient_id"].clone();
    for request in [
        r#"{"field":"patient_id","value":ID}"#,
        r#"{"key":"patient_id","match":{"value":ID}}"#,
        r#"[{"path":"/patient_id","value":ID}]"#,
    ] {
        assert_eq!(
            run.issued
                .restore_json(&request.replace("ID", &token.to_string()))
                .unwrap(),
            request.replace("ID", "7")
        );
    }
}

#[test]
fn a_prompt_loses_a_birthday_in_the_turn_after_the_name() {
    let mut run = Run::with_keys(rules("id=person; name=name; dob=birthday"), false, KeyVersion::Two);
    run.json(&json!({"id": 7, "name": "Ann Kern", "dob": "1980-05-15"}));
    run.lookups.is_from_program = true;
    let long_text = "and so on ".repeat(200);
    for (turns, is_replaced) in [
        (["I am Ann Kern", "Born?"], true),
        (["Hello", "Born?"], false),
        (["I am Ann Kern", &long_text], false),
    ] {
        let mut earlier = EarlierNames::default();
        let mut tokenize = |text| {
            run.tokenizer
                .tokenize_next_text(&mut earlier, text, &run.lookups, &mut Vec::new())
                .unwrap()
        };
        let [_, _, date] = [turns[0], turns[1], "1980-05-15"].map(&mut tokenize);
        assert_eq!(date.starts_with("TKN-"), is_replaced, "{turns:?}");
    }
}

#[test]
fn a_household_and_a_map_of_doctors_need_no_key() {
    for document in [
        json!([{"id": 8, "household": {"id": 7, "last_name": "Kern", "code": "E11"}}]),
        json!({"doctors": {"12": {"last_name": "Gray", "code": "E11"}}, "patients": [patient(8, "Z01")]}),
    ] {
        let rules = rules("id=person; patient_id=person; last_name=name; code=keep; household_id=id");
        assert!(
            shown_without_seven(rules, KeyVersion::Two, &document.to_string()).contains("E11"),
            "{document}"
        );
    }
}

#[test]
fn the_rule_for_the_id_in_a_dbref_applies_to_the_records_that_it_refers_to() {
    let id = "65a100000000000000000001";
    let rules = Rules::parse("person_record = ['last_name']\n[fields]\n'$id' = 'person'\nlast_name = 'name'").unwrap();
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release(id);
    assert!(
        run.hide(&json!({"_id": {"$oid": id}, "last_name": "Kern"}).to_string())
            .contains("last_name")
    );
}

#[test]
fn a_map_beside_the_patients_shows_no_real_id_and_loses_only_the_erased_one() {
    let person = |id: &str| json!({"patient_id": id, "last_name": "Kern"});
    let labs = json!({"P007": {"2026-03-15": {"code": "B20"}}, "P008": {"2026-03-15": {"code": "E11"}}});
    for patients in [
        json!([person("P007"), person("P008")]),
        json!({"P007": person("P007"), "P008": person("P008")}),
    ] {
        let document = json!({"patients": patients, "labs": labs}).to_string();
        let mut run = Run::with_keys(rules(FIELDS), true, KeyVersion::Two);
        run.release("P008");
        let shown = run.hide(&document);
        assert!(
            shown.contains("E11") && !shown.contains("B20") && !shown.contains("P00"),
            "{shown}"
        );
        let shown = Run::with_keys(rules(FIELDS), false, KeyVersion::Two).hide(&document);
        assert!(shown.contains("B20") && !shown.contains("P00"), "{shown}");
    }
}

#[test]
fn the_code_of_a_patient_or_an_insurance_is_not_kept_like_any_code() {
    let table = "id,Patient.Code,Insurance.Code,Diagnosis.Code\n7,PC12345,W1234,E11\n";
    let shown = Run::new("id=person; code=keep").hide(table);
    assert!(shown.ends_with(",,,E11\n"), "{shown}");
}

#[test]
fn a_member_loses_the_name_of_its_person_in_a_file_without_notes() {
    let mut run = Run::new("id=person");
    let keys = symbolon_tokenizer::Keys::new(crate::key(0), crate::key(32), false, KeyVersion::Two);
    run.tokenizer = symbolon_tokenizer::Tokenizer::new(rules("id=person; name=name; type=keep"), keys, false);
    let files = json!({"Ann_Jones.pdf": {"type": "pdf"}, "chest_scan": {"type": "dcm"}});
    let shown = run.hide(&json!({"id": 7, "name": "Ann Jones", "files": files}).to_string());
    assert!(!shown.contains("Jones") && shown.contains("chest_scan"), "{shown}");
}

#[test]
fn a_member_with_digits_keeps_its_name_if_a_rule_has_it() {
    let mut run = Run::with_keys(rules("00080060.Value=keep; type=keep"), false, KeyVersion::Two);
    let shown = run.hide(r#"{"00080060":{"Value":["CT"]},"55512345":{"type":"a"}}"#);
    assert!(
        shown.contains(r#""00080060":{"Value":["CT"]}"#) && !shown.contains("55512345"),
        "{shown}"
    );
}
