//! A rule that keeps a value does not show a personal one that has got into its place.

use serde_json::json;
use symbolon_tokenizer::{FHIR_RULES, KeyVersion, Rules};

use crate::{Run, rules};

#[test]
fn a_heading_or_a_total_is_no_kept_id() {
    let mut run = Run::new("id=person keep; ward=keep; amount=keep");
    let shown = run.hide(
        "id,ward,amount\n\"JONES,ANN\",,\nAB 1001,,7\n1001 Total,,157\nTotal for Ann Jones,,100\nDora Lee (DOB 1980-05-15),3,\n",
    );
    assert_eq!(shown, "id,ward,amount\nAB 1001,,7\n");
}

#[test]
fn a_kept_id_that_is_unlike_those_of_its_table_is_a_caption() {
    let (header, record) = ("id,ward,count,amount\n", "1001,ICU,1,7\n");
    for caption in [
        "Total for Ann Jones,,2,100",
        "JONES,,,",
        "\"LI,BO\",,,",
        "Jones,,2,100",
        "jones,,2,100",
        "Jones-1001,,2,100",
        "Abe1001,,2,100",
        "JONES-1001,,2,100",
        "1001/McKay,all,2,100",
        "jones,all,2,100",
        "Ann Jones,ICU,2,100",
    ] {
        let mut run = Run::new("id=person keep; ward=keep; count=keep; amount=keep");
        assert_eq!(
            run.hide(&format!("{header}{record}{caption}\n{record}")),
            [header, record, record].concat()
        );
    }
    for records in [
        "ada,ICU,,7\nbob,,,\n",
        "jd1,ICU,1,7\nalice,,1,7\nControl 12,ICU,1,7\n",
        "Subject A,ICU,,7\nSubject B,ICU,,7\n",
        "Subject 1,,1,7\nSubject 2,ICU,,7\n",
        "79D67F,ICU,1,7\n42C6C6,,1,7\nBECBDE,,1,7\n",
        "1A00,ICU,1,7\n1001,,1,7\n1002,,1,7\nBEEF,,1,7\n",
        "1A2345,ICU,1,7\n2B3456,ICU,1,7\nKXQZPM,ICU,1,7\n",
        "a4f0c9e1,ICU,1,7\nabcdefab,,1,7\n",
        "1001,ICU,1,7\nTEMP-1002,,1,7\npt-1003,,1,7\nx@y.org,,1,7\nTemp-1004,ICU,,7\nabcdefab,ICU,,7\n",
    ] {
        let table = [header, records].concat();
        assert_eq!(
            Run::new("id=person keep; ward=keep; count=keep; amount=keep").hide(&table),
            table
        );
    }
}

#[test]
fn one_unusual_id_does_not_let_later_captions_pass() {
    for (records, caption) in [
        ("1001,ICU,1,7\nabcdefab,ICU,2,100\n", "SMITH ,,,"),
        ("Subject 1,ICU,1,7\n", "Total for Ann Jones (2 visits),,2,14"),
        ("10A001,ICU,1,7\n", "Jones,,2,7"),
        ("P1003,ICU,1,7\n", "Jones-1003,all,2,7"),
        ("1003,ICU,1,7\n", "DeeDee,,2,7"),
        ("Subject A,ICU,1,7\n", "\"JONES,ANN\",,,"),
    ] {
        let table = format!("id,ward,count,amount\n{records}");
        let mut run = Run::new("id=person keep; ward=keep; count=keep; amount=keep");
        assert_eq!(run.hide(&format!("{table}{caption}\n")), table);
    }
}

#[test]
fn a_measurement_without_an_id_is_no_heading() {
    for table in [
        "id,test,value\n,Body Height,170\n,Total Protein,7\n",
        "test,id,value\nBody Height,,170\nTotal Protein,,7\n",
    ] {
        assert_eq!(Run::new("id=person; test=keep; value=keep").hide(table), table);
    }
}

#[test]
fn a_heading_or_a_total_without_an_id_shows_no_name_in_a_kept_column() {
    let mut run = Run::new("ward=keep; id=person; count=keep; amount=keep");
    let shown = run
        .hide("ward,id,count,amount\nJONES,,,\nJones total,,,7\nAnn Jones,-,,\nJones,Subtotal,,7\nTotal for Ann Jones,,,100\n\"Li,Bo\",,,7\nICU,,,7\nNorth Wing,,1,7\n");
    assert_eq!(shown, "ward,id,count,amount\nICU,,,7\nNorth Wing,,1,7\n");
}

#[test]
fn a_kept_id_is_not_that_of_an_account_or_an_insurance() {
    let mut run = Run::with_keys(rules("id=person keep; dob=birthday"), false, KeyVersion::Two);
    let shown = run.json(&json!({
        "id": 78, "dob": "1981-05-15", "user": {"id": "bob@example.org"}, "insurance": {"member": {"id": "W123456789"}},
    }));
    assert_eq!(shown["id"], 78);
    assert!(
        !shown.to_string().contains("bob@") && !shown.to_string().contains("W123456789"),
        "{shown}"
    );
}

#[test]
fn a_contact_or_a_referrer_can_still_be_an_erased_person() {
    let mut run = Run::with_keys(
        rules("id=person keep; dob=birthday; last_name=name; code=keep"),
        true,
        KeyVersion::Two,
    );
    run.release("1001");
    let erased = json!({"id": 1002, "last_name": "Ray", "code": "B20"});
    let patient = json!({"id": 1001, "dob": "1981-05-15", "contacts": [erased]});
    for document in [patient.clone(), json!({"patients": [patient], "referred_by": erased})] {
        assert!(!run.hide(&document.to_string()).contains("B20"), "{document}");
    }
}

#[test]
fn a_column_with_a_number_sign_is_not_kept_like_its_word() {
    let table = "patient_id,Unit #\n7,M000123456\n";
    assert!(!Run::new("patient_id=person; unit=keep").hide(table).contains("M000"));
    assert!(Run::new("patient_id=person; Unit #=keep").hide(table).contains("M000"));
}

#[test]
fn a_tag_a_system_and_the_base_of_a_reference_lose_the_patients_values() {
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two);
    let tags = ["Ann_Jones.pdf", "ann.jones@example.org", "follow_up"];
    let tags = tags.map(|code| json!({"system": "https://clinic.example/tags", "code": code}));
    let patient = run.json(&json!({
        "resourceType": "Patient", "id": "778812345", "name": [{"family": "Jones", "given": ["Ann"]}],
        "telecom": [{"system": "email", "value": "ann.jones@example.org"}], "meta": {"tag": tags},
    }));
    let condition = run.json(&json!({
        "resourceType": "Condition", "subject": {"reference": "Patient/778812345", "display": "Ann Jones, the patient"},
        "identifier": [{"system": "https://hub.example/summary?pid=778812345", "value": "4"}],
        "encounter": {"reference": "https://phr.example/members/778812345/fhir/Encounter/4"},
        "note": [{"text": "in the morning"}],
    }));
    let shown = format!("{patient} {condition}").to_lowercase();
    assert!(!shown.contains("jones") && !shown.contains("778812345"), "{shown}");
    assert!(
        shown.contains("follow_up") && shown.contains("in the morning"),
        "{shown}"
    );
}

#[test]
fn a_second_map_by_patient_loses_an_erased_one_and_the_author_of_an_export_is_nobody() {
    let fields = "id=person; patient_id=person; name=name; last_name=name; diagnosis=keep";
    let mut run = Run::with_keys(rules(fields), true, KeyVersion::Two);
    run.release("1002");
    let shown = run.json(&json!({
        "patients": {"1001": {"patient_id": 1001, "name": "Ann Jones"}, "1002": {"patient_id": 1002, "name": "Bob Ray"}},
        "diagnoses": {"1001": {"diagnosis": "B20"}, "1002": {"diagnosis": "I10"}},
    }));
    assert!(
        !shown.to_string().contains("B20") && shown.to_string().contains("I10"),
        "{shown}"
    );
    let patients = [1001, 1002].map(|id| json!({"id": id, "last_name": "Ray", "diagnosis": "I10"}));
    let shown = run.json(&json!({"created_by": {"id": 1, "last_name": "Admin"}, "patients": patients}));
    assert_eq!(shown["patients"].as_array().unwrap().len(), 1);
}

#[test]
fn the_text_of_a_code_loses_the_surname_of_a_conditional_subject() {
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two);
    run.json(&json!({
        "resourceType": "Patient", "id": "p1", "name": [{"family": "Jones", "given": ["Ann"]}],
        "identifier": [{"system": "urn:clinic", "value": "M-77"}],
    }));
    let condition = run.json(&json!({
        "resourceType": "Condition", "subject": {"reference": "Patient?identifier=urn:clinic%7CM-77"},
        "code": {"text": "rash of Mrs Jones"},
    }));
    assert_eq!(
        crate::blank(condition["code"]["text"].as_str().unwrap()),
        "rash of Mrs _"
    );
    run.json(&json!({
        "resourceType": "Patient", "id": "p2", "name": [{"family": "Rash"}], "identifier": [{"system": "urn:lab", "value": "M-77"}],
    }));
    let subject = json!({"reference": "Patient?identifier=urn:clinic|M-77"});
    let condition = run.json(&json!({"resourceType": "Condition", "subject": subject, "code": {"text": "Rash"}}));
    assert_eq!(condition["code"]["text"], "Rash");
}

#[test]
fn fhir_loses_an_id_in_any_url_and_an_address_without_spaces() {
    let (id, address) = ("erXuFYUfucBZaryVksYEcMg3", "臺北市大安區和平東路二段96號");
    let resources = [
        json!({"resourceType": "Patient", "id": id, "name": [{"family": "Lee", "given": ["Ann"]}], "address": [{"text": address}]}),
        json!({
            "resourceType": "CarePlan", "subject": {"reference": format!("Patient/{id}")}, "note": [{"text": format!("home: {address}")}],
            "identifier": [{"system": format!("urn:ehr:patient:{id}")}, {"system": "urn:oid:2.16.840.1"}],
            "instantiatesUri": [format!("https://ehr.example/patients/{id}/plan")],
            "instantiatesCanonical": [format!("https://ehr.example/{id}/plan"), "https://ehr.example/plans/20451"],
        }),
        json!({"resourceType": "Medication", "identifier": [{"system": format!("https://ehr.example/summary?pid={id}")}]}),
    ];
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two);
    let shown = resources.map(|resource| run.hide(&resource.to_string())).concat();
    assert!(!shown.contains(id) && !shown.contains(address), "{shown}");
    assert!(
        ["home: ", "2.16.840.1", "plans/20451"]
            .iter()
            .all(|kept| shown.contains(kept)),
        "{shown}"
    );
}
