//! A name, a word or a record is not taken for the patient's if it is somebody else's, or an ordinary word.

use serde_json::json;
use symbolon_tokenizer::{Error, FHIR_RULES, KeyVersion, Rules};

use crate::{Run, blank, rules};

fn new_run(fields: &str, stores_people: bool) -> Run {
    Run::with_keys(rules(fields), stores_people, KeyVersion::Two)
}

#[test]
fn a_name_under_an_unknown_heading_does_not_let_the_patients_notes_pass() {
    for (heading, is_own) in [
        ("social_worker", false),
        ("rn", false),
        ("contact_name", false),
        ("patient_name", true),
        ("last_name", true),
    ] {
        let mut run = new_run(
            &format!("patient_id=person; dob=birthday; note=text; {heading}=name"),
            false,
        );
        let shown = run.hide(&format!("patient_id,{heading},note\n7,Kern,Mrs Quigley came\n"));
        assert_eq!(shown.contains("came"), is_own, "{heading}");
    }
}

#[test]
fn a_note_loses_the_surnames_and_the_ids_of_removed_columns() {
    for (heading, value) in [
        ("Familienname", "Quigley"),
        ("Last Name (Legal)", "Quigley"),
        ("name_family", "Quigley"),
        ("spouse_name", "Quigley"),
        ("wife_name", "Quigley"),
        ("place_of_birth", "Wolverhampton"),
        ("hospital_no", "H998877"),
        ("national_id", "850515123"),
        ("nino", "QQ123456C"),
        ("drivers_license", "D1234567"),
    ] {
        let mut run = new_run("id=person; name=name; note=text", false);
        let shown = run.hide(&format!("id,name,{heading},note\n7,Ann,{value},See {value} today\n"));
        assert!(blank(&shown).ends_with(",See _ today\n"), "{shown}");
    }
}

#[test]
fn a_name_takes_no_negation_and_no_part_of_a_thai_word() {
    for (name, note, expected) in [
        ("ไม้ ใจดี", "ไม่แพ้ยา", "ไม่แพ้ยา"),
        ("ต้น ใจดี", "คุณต้นมา", "คุณ_มา"),
        ("Lan Khổng", "không dị ứng, bà Khổng đến", "không dị ứng, bà _ đến"),
        (
            "Ana Sin",
            "la señora Sin vino sin alergia",
            "la señora _ vino sin alergia",
        ),
        ("안 지우", "약 안 먹음, 안 교수 내원", "약 안 먹음, _ 교수 내원"),
        ("Ana Non", "non-smoker", "non-smoker"),
    ] {
        let shown =
            new_run("id=person; name=name; note=text", false).json(&json!({"id": 7, "name": name, "note": note}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn the_visits_of_a_patients_ward_are_nobodys() {
    let visits = json!([{"id": 12, "code": "B20"}]);
    for (member, value, is_own) in [
        ("ward", json!({"visits": visits}), false),
        ("household", json!({"visits": visits}), false),
        ("patientByMotherId", json!({"visits": visits}), false),
        ("donor", json!({"visits": visits}), false),
        ("similar_cases", visits.clone(), false),
        ("order_group", json!({"orders": visits}), true),
        ("chart", json!({"visits": visits}), true),
        ("clinical_data", json!({"id": 3, "visits": visits}), true),
        ("mother_profile", json!({"id": 3, "visits": visits}), false),
    ] {
        let mut run = new_run("id=person; last_name=name; code=keep", true);
        run.release("7");
        let shown = run.hide(&json!({"id": 7, "last_name": "Kern", member: value}).to_string());
        assert!(shown.contains("last_name"), "{shown}");
        assert_eq!(shown.contains("B20"), is_own, "{member}");
    }
}

#[test]
fn a_record_is_left_out_if_its_link_or_its_token_may_hide_an_erased_id() {
    let (link, token) = ("/clients/3/patients/7", "TKN-vmdinaeltzj6");
    let mut run = new_run("patient_id=person; code=keep", true);
    run.release(link);
    assert!(!run.hide(&format!("patient_id,code\n{link},B20\n")).contains("B20"));
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), true, KeyVersion::Two);
    run.release(token);
    let condition = json!({"resourceType": "Condition", "code": {"text": "HIV"}, "subject": {"reference": format!("Patient/{token}")}});
    assert!(!run.hide(&condition.to_string()).contains("HIV"));
}

#[test]
fn a_version_in_the_base_of_a_reference_is_no_patient() {
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two);
    let shown = run.json(
        &json!({"resourceType": "Condition", "subject": {"reference": "https://h/patients/fhir/4.0.1/Patient/7"}}),
    );
    assert_eq!(
        blank(shown["subject"]["reference"].as_str().unwrap()),
        "https://h/patients/fhir/4.0.1/Patient/_"
    );
}

#[test]
fn an_invoice_does_not_get_the_number_of_a_patient() {
    let mut run = new_run("id=person number; name=name", false);
    run.json(&json!({"id": 12500, "name": "Ann Kern"}));
    assert_eq!(blank(&run.prompt("Cancel invoice no. 12500")), "Cancel invoice no. _");
    assert!(!run.prompt("Patient no. 12500").contains("TKN"));
}

#[test]
fn the_second_line_of_a_value_is_no_footer_and_more_times_are_read() {
    let table = b"id,note\n7,Seen\\\nNo penicillin\n";
    let result = new_run("id=person; note=keep", false).stream(table, None, usize::MAX);
    assert!(matches!(result, Err(Error::WrongCellCount { line: 3, .. })));
    for time in [" 12:00:00 a.m.", " 0.00.00"] {
        let shown = new_run("id=person; day=date", false).json(&json!({"id": 7, "day": format!("2026-03-01{time}")}));
        assert!(shown["day"].as_str().unwrap().ends_with(time));
    }
}

#[test]
fn a_note_is_removed_if_a_word_can_be_its_surname_or_a_negation() {
    let mut run = new_run("id=person; name=name; note=text", false);
    for (note, expected) in [
        ("Sin alergia a penicilina", None),
        ("Estable. Sin fiebre", None),
        ("PACIENTE SIN ALERGIA", None),
        ("Ana Sin vino", Some("_ vino")),
        ("Mrs. Sin came. Sin, 54", Some("Mrs. _ came. _, 54")),
    ] {
        let shown = run.json(&json!({"id": 7, "name": "Ana Sin", "note": note}));
        assert_eq!(shown["note"].as_str().map(blank).as_deref(), expected, "{note}");
    }
}

#[test]
fn the_name_of_a_relative_or_a_witness_does_not_let_the_patients_notes_pass() {
    for (more_fields, heading) in [
        ("dob=birthday", "kin_id,last_name"),
        ("dob=birthday", "provider_id,last_name"),
        ("witness=name; first_name=name", "day,witness"),
    ] {
        let mut run = new_run(
            &format!("patient_id=person; last_name=name; note=text; {more_fields}"),
            false,
        );
        let shown = run.hide(&format!(
            "patient_id,{heading},note\n7,3,Zebedee,Call if Quill gets worse\n"
        ));
        assert!(!shown.contains("Quill"), "{shown}");
    }
}

#[test]
fn a_note_loses_each_number_of_a_cell_with_an_extension_or_two_phones() {
    for phone in ["608-555-0142 x12", "608-555-0199 / 608-555-0142"] {
        let mut run = new_run("id=person; name=name; phone=number; note=text", false);
        let shown = run.json(&json!({"id": 7, "name": "Ann Lee", "phone": phone, "note": "call 6085550142"}));
        assert!(!shown["note"].as_str().unwrap().contains("0142"), "{shown}");
    }
}

#[test]
fn a_note_keeps_its_series_and_its_negation_and_loses_the_values_of_removed_columns() {
    for (note, expected) in [
        ("weights 3250 3300 3410 3525 g", "weights 3250 3300 3410 3525 g"),
        ("Seen@clinic.No chest pain", "_.No chest pain"),
        (
            "nee Kowalczyk, Wolverhampton, wife Edith. Severe",
            "nee _, _, wife _. Severe",
        ),
    ] {
        let record = json!({"id": 7, "name": "Ann Lee", "name_maiden": "Kowalczyk", "home_city": "Wolverhampton", "spouse": "Edith Lee", "toxicity": "Severe", "note": note});
        let shown = new_run("id=person; name=name; note=text", false).json(&record);
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn a_member_that_is_named_after_its_person_gets_a_token() {
    let file = json!({"code": "pdf"});
    let record = json!({"id": 7, "name": "Ann Ward", "files": {"Ward_Ann_MRI.pdf": file, "ward_round": file}});
    let shown = new_run("id=person; name=name; code=keep", false).hide(&record.to_string());
    assert!(
        !shown.contains("Ann") && shown.contains("ward_round") && shown.matches("pdf").count() == 2,
        "{shown}"
    );
}

#[test]
fn a_death_that_does_not_apply_is_not_masked() {
    for (code, is_masked) in [("NA", false), ("not-asked", false), ("unknown", true)] {
        let reason = json!({"extension": [{"url": "urn:reason", "valueCode": code}]});
        let patient = json!({"resourceType": "Patient", "id": "7", "_deceasedDateTime": reason});
        let shown = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two).json(&patient);
        assert_eq!(shown["_deceasedDateTime"].is_object(), is_masked, "{code}");
    }
}

#[test]
fn a_remark_in_place_of_a_contact_leaves_its_words_in_notes() {
    let note = "Unable to walk. Self harm. Husband passed away. Lives alone. No family history. Never smoked";
    for (field, remark) in [
        ("next_of_kin", "Unable To Obtain"),
        ("guarantor_name", "Self Pay"),
        ("spouse", "Passed Away"),
        ("next_of_kin", "No Family"),
        ("spouse", "Never Partnered"),
        ("next_of_kin", "Unable To Reach"),
        ("emergency_contact", "Lives Alone"),
    ] {
        let record = json!({"id": 7, "name": "Ann Lee", field: remark, "note": note});
        assert_eq!(
            new_run("id=person; name=name; note=text", false).json(&record)["note"],
            note
        );
    }
}

#[test]
fn a_contact_with_a_relationship_is_still_a_name() {
    let record =
        json!({"id": 7, "name": "Ann Lee", "guarantor_name": "Pedro Alvarez (son in law)", "note": "Pedro came in"});
    let shown = new_run("id=person; name=name; note=text", false).json(&record);
    assert_eq!(blank(shown["note"].as_str().unwrap()), "_ came in");
}

#[test]
fn a_member_keeps_its_name_if_a_condition_has_the_same_words() {
    let record = json!({
        "id": 7, "name": "Ann Lee", "conditions": [{"name": "High blood pressure"}], "blood_pressure": {"code": "150"},
    });
    for version in [KeyVersion::One, KeyVersion::Two] {
        let fields = crate::rules("id=person; name=name; conditions.name=name; code=keep");
        let shown = Run::with_keys(fields, false, version).json(&record);
        assert_eq!(shown["blood_pressure"]["code"], "150", "{shown}");
    }
}

#[test]
fn a_note_keeps_a_unit_and_loses_an_abbreviated_street_and_the_date_in_a_file_name() {
    for (note, expected) in [
        ("Mr Ng has <0.04 ng/mL", "Mr _ has <0.04 ng/mL"),
        (
            "from 2026-03-14 to 03-18; March 14 to 2026-03-18",
            "from [removed] to 03-18; March 14 to [removed]",
        ),
        (
            "heparin dec 2 1250 units, in ng/day",
            "heparin dec 2 1250 units, in ng/day",
        ),
        ("2026-03-14 to 03-18 for pneumonia", "[removed] to 03-18 for pneumonia"),
        ("in /home/ng/scans", "in /home/_/scans"),
        (
            "Lives at 12 Elm St. with 12 elm stumps",
            "Lives at _. with 12 elm stumps",
        ),
        (
            "scan_2026-03-01.pdf, lot 2026-03-01A",
            "scan_[removed].pdf, lot [removed]A",
        ),
    ] {
        let record = json!({"id": 7, "name": "Tim Ng", "address": "12 Elm Street", "note": note});
        let shown = new_run("id=person; name=name; address=alias; note=text", false).json(&record);
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn fhir_loses_a_devices_own_name_a_dated_tag_and_the_name_of_a_patient_without_an_id() {
    let name = json!([{"family": "Kimura", "given": ["Annika"]}]);
    let device_names =
        json!([{"name": "Annika’s watch", "type": "user-friendly-name"}, {"name": "Series 9", "type": "model-name"}]);
    let tag = json!({"tag": [{"system": "https://clinic.example/loads", "code": "2026-03-14"}]});
    let search = "Patient?identifier=123456";
    let bundle = json!({"resourceType": "Bundle", "type": "transaction", "entry": [
        {"resource": {"resourceType": "Patient", "identifier": [{"value": "123456"}], "name": name, "meta": tag}, "request": {"method": "PUT", "url": search}},
        {"resource": {"resourceType": "Condition", "code": {"text": "Annika Kimura has asthma"}, "subject": {"reference": search}}},
        {"resource": {"resourceType": "Device", "deviceName": device_names}},
    ]});
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two);
    let shown = run.hide(&bundle.to_string());
    assert!(shown.contains("has asthma") && shown.contains("Series 9"), "{shown}");
    assert!(!shown.contains("Annika") && !shown.contains("2026-03-14"), "{shown}");
    assert_eq!(
        run.hide(r#"{"resourceType":"SubscriptionStatus","type":"heartbeat"}"#),
        ""
    );
}

#[test]
fn the_display_of_a_mother_is_not_stored_under_the_key_of_her_child() {
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), true, KeyVersion::Two);
    run.release("32");
    let child =
        run.json(&json!({"resourceType": "Patient", "id": "32", "name": [{"family": "Lee", "given": ["Tim"]}]}));
    let shown = run.json(&json!({
        "resourceType": "Observation", "subject": {"reference": "Patient/32"}, "note": [{"text": "Annika Kimura came"}],
        "performer": [{"reference": "Patient/31", "display": "Annika Kimura"}],
    }));
    let note = shown["note"][0]["text"].as_str().unwrap();
    assert_eq!(blank(note), "_ came");
    assert!(!note.contains(child["id"].as_str().unwrap()), "{note}");
}

#[test]
fn a_name_in_a_list_of_participants_does_not_let_a_note_pass() {
    let visit =
        json!({"patient_id": 7, "note": "Ann Lee came", "participants": [{"first_name": "Raj", "last_name": "Smith"}]});
    let shown = new_run("patient_id=person; first_name=name; last_name=name; note=text", false).json(&visit);
    assert!(shown["participants"].is_array() && shown["note"].is_null(), "{shown}");
}

#[test]
fn a_note_loses_the_parts_of_a_name_without_spaces_and_a_misread_name() {
    for (name, note, expected) in [
        (
            "山田太郎",
            "山田さんは来院。太郎くんも元気。",
            "_さんは来院。_くんも元気。",
        ),
        ("王小明", "王先生复诊，小明吃王不留行", "_先生复诊，_吃王不留行"),
        ("高明华", "血钾：高", "血钾：高"),
        ("長谷川翔", "長谷川さん、翔くん", "_さん、_くん"),
        ("Lech Wałęsa", "Pan WaÅ‚Ä™sa came", "Pan_came"),
        ("王小明", "王说头痛", "_说头痛"),
        ("김민수", "민수 님이 내원함", "_님이 내원함"),
        ("Jürgen Müller", "Herr MÃ¼ller came", "Herr_came"),
    ] {
        let shown =
            new_run("id=person; name=name; note=text", false).json(&json!({"id": 7, "name": name, "note": note}));
        assert_eq!(
            blank(shown["note"].as_str().unwrap())
                .replace(" _", "_")
                .replace("_ ", "_"),
            expected
        );
    }
}
