//! The parts of a document follow its person, wherever that stands.

use serde_json::json;
use symbolon_tokenizer::{KeyVersion, Rule};

use crate::{Run, rules};

fn stored_run() -> Run {
    let mut rules = rules("id=person; name=name; dob=birthday; diagnosis=keep; type=keep");
    rules.record_forms.person = ["name", "dob", "diagnosis"].into_iter().collect();
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release("3");
    run
}

#[test]
fn the_findings_of_an_erased_patient_are_left_out() {
    let patient = json!({"id": 7, "name": "Ann Lee", "dob": "1980-05-15"});
    let findings = json!([{"diagnosis": "B20"}]);
    for document in [
        json!({"header": {"patient": patient, "author": {"id": 3, "name": "Dr Who"}}, "body": {"findings": findings}}),
        json!({"sections": [{"type": "demographics", "data": patient}, {"type": "problems", "data": findings}]}),
        json!({"id": 3, "dob": "1970-02-03", "index_case": {"id": 7, "name": "Ann Lee", "diagnosis": "B20"}}),
    ] {
        let shown = stored_run().hide(&document.to_string());
        assert!(!shown.contains("B20"), "{shown}");
    }
}

#[test]
fn the_drugs_beside_a_patients_demographics_stay() {
    let chart = json!({"demographics": {"id": 3, "dob": "1980-05-15"}, "medications": [{"id": 5, "type": "statin"}]});
    assert_eq!(stored_run().json(&chart)["medications"][0]["type"], "statin");
}

#[test]
fn a_visits_id_is_no_patients_beside_a_longer_key() {
    let mut run = Run::with_keys(rules("id=person; diagnosis=keep"), true, KeyVersion::Two);
    run.release("3");
    for key in [
        "dim_patient_id",
        "patient_record_id",
        "patienten_id",
        "DIMPATIENTID",
        "patient_reference",
        "related_patient",
        "PatientDurableKey",
        "patient_type_id",
    ] {
        let shown = run.hide(&format!("id,{key},diagnosis\n3,7,B20\n"));
        assert_eq!(shown.contains("B20"), key == "patient_type_id", "{key}");
    }
}

#[test]
fn a_count_of_patient_ids_needs_no_key() {
    let shown = stored_run().json(&json!([{"diagnosis": "B20", "count": {"patient_id": 2}}]));
    assert_eq!(shown, json!([{"diagnosis": "B20"}]));
}

#[test]
fn people_without_a_mother_do_not_share_one() {
    let mut run = Run::with_keys(rules("id=person; mother_id=person other"), false, KeyVersion::Two);
    assert_eq!(run.json(&json!({"id": 7, "mother_id": 0}))["mother_id"], 0);
}

#[test]
fn a_rule_for_an_element_that_its_resource_lacks_is_noticed() {
    let may_apply = |field| Rule::new(field, "remove").unwrap().may_apply_to_fhir();
    assert_eq!(
        ["Observation.value", "Pateint.gender", "Patient.state"].map(may_apply),
        [false; 3]
    );
    assert_eq!(
        ["Condition", "Patient.address.state", "valueQuantity.value"].map(may_apply),
        [true; 3]
    );
}
