//! Whose record an object or a row is, if it has several ids.

use serde_json::json;
use symbolon_tokenizer::{Evidence, ImpliedOwner, KeyVersion, NoticeKind, Outcome, json::Value};

use crate::{Run, blank, rules};

#[test]
fn a_new_rule_set_does_not_guess_between_an_id_and_a_field_named_after_a_person() {
    for stores_people in [false, true] {
        let rules = rules("id=person; name=name; dob=birthday; code=keep; pat_id=id; mrn=id");
        let mut run = Run::with_keys(rules, stores_people, KeyVersion::Two);
        run.release("3");
        for field in [
            "patient",
            "person_id",
            "patient_number",
            "PatientID",
            "pat_id",
            "member_id",
        ] {
            assert_eq!(run.hide(&json!({"id": 3, field: 7, "code": "B20"}).to_string()), "");
            let notices = run.tokenizer.take_notices();
            assert!(
                notices
                    .iter()
                    .any(|notice| notice.kind == NoticeKind::TwoIds && notice.field == field)
            );
            let patient = json!({"id": 3, field: 7, "dob": "1980-05-15", "code": "B20"});
            // A foreign key without a rule may be that of a visit to which a join has added the birthday.
            let may_be_join = ["patient", "person_id", "PatientID"].contains(&field);
            assert_eq!(run.hide(&patient.to_string()).contains("B20"), !may_be_join, "{field}");
        }
        assert_eq!(run.hide(r#"{"id":3,"patient_id":7,"name":"Latex"}"#), "");
        for other in [json!({"mrn": 7}), json!({"patient": true}), json!({"subject": "Re:1"})] {
            let mut patient = other.clone();
            (patient["id"], patient["code"]) = (json!(3), json!("B20"));
            assert_eq!(run.json(&patient)["code"], "B20", "{other}");
        }
    }
}

#[test]
fn an_earlier_rule_set_needs_the_keys_for_both_ids() {
    let mut run = Run::with_rules(rules("id=person; code=keep"), true);
    run.release("3");
    run.release("8");
    for field in ["patient", "person_id", "patient_number"] {
        assert_eq!(run.hide(&json!({"id": 3, field: 7, "code": "B20"}).to_string()), "");
        assert_eq!(run.json(&json!({"id": 3, field: 8, "code": "B20"}))["code"], "B20");
    }
}

#[test]
fn a_visit_belongs_to_the_patient_behind_its_link() {
    let mut run = Run::with_keys(rules("id=person; patient=link; day=date"), true, KeyVersion::Two);
    run.release("7");
    let patient = run.json(&json!({"id": 7, "day": "2026-03-01"}));
    let visit = run.json(&json!({"id": 3, "patient": "/patients/7/", "day": "2026-03-01"}));
    assert_eq!(visit["day"], patient["day"]);
    assert_eq!(run.hide(r#"{"id":7,"patient":"/patients/3/","day":"2026-03-01"}"#), "");
}

#[test]
fn the_dose_in_the_name_of_a_drug_is_no_name() {
    for drug in [
        "Heparin 5000 U",
        "Heparin 25000 IE/ml",
        "Heparin 5000",
        "Heparin (25000 units)",
    ] {
        let mut run = Run::new("id=person; name=name; note=text");
        let note = "Gave 5000 U, then 25000 at noon";
        let shown = run.json(&json!({"id": 1, "name": "Ann", "drugs": [{"name": drug}], "note": note}));
        assert_eq!(shown["note"], note, "{drug}");
    }
}

#[test]
fn names_from_a_file_of_their_own_are_not_forgotten_as_soon() {
    let mut run = Run::new("id=person; name=name; note=text");
    run.tokenizer.remember_more_people();
    let patients: String = (0..80_000).map(|id| format!("{id},Smith\n")).collect();
    run.hide(&format!("id,name\n{patients}"));
    assert_eq!(blank(&run.hide("id,note\n0,Mr Smith\n")), "id,note\n_,Mr _\n");
}

#[test]
fn an_erased_person_does_not_return_inside_a_message_or_a_ward() {
    let mut run = Run::with_keys(rules("id=person; name=name; code=keep"), true, KeyVersion::Two);
    run.release("3");
    for shape in [
        r#"{"ward":{"id":W,"patients":{"edges":[{"node":{"id":P,"code":"B20"}}]}}}"#,
        r#"{"id":W,"result":[{"id":P,"name":"Ann","code":"B20"}]}"#,
        r#"{"_id":W,"_source":{"id":P,"code":"B20"}}"#,
    ] {
        let mut is_shown = |patient, wrapper| {
            run.hide(&shape.replace('P', patient).replace('W', wrapper))
                .contains("B20")
        };
        assert!(is_shown("3", "7") && !is_shown("7", "3"), "{shape}");
    }
}

#[test]
fn a_page_keeps_its_cursor_after_an_erasure() {
    let mut run = Run::with_rules(rules("id=person; last_id=id; offset=id"), true);
    run.release("8");
    let page = run.json(&json!({"data": [{"id": 7}, {"id": 8}], "last_id": 8, "offset": "itr1/rec8"}));
    assert!(page["last_id"].is_string() && page["offset"].is_string(), "{page}");
}

#[test]
fn a_row_without_its_person_is_not_shown_below_somebody_else() {
    let table = "code,mrn,day\nJ06,1,\nB20,,\n\"Patient: LOPEZ, MARIA\",,\n";
    for (stores_people, expected) in [(true, "J06,_,\n"), (false, "J06,_,\nB20,,\n")] {
        let mut run = Run::with_rules(rules("mrn=person; code=keep; day=date"), stores_people);
        run.release("1");
        assert_eq!(blank(&run.hide(table)), format!("code,mrn,day\n{expected}"));
    }
}

/// Returns what remains of `response`, which a request for the things of person 7 has got.
fn things_of_seven(run: &mut Run, response: &str) -> String {
    let owner = ImpliedOwner {
        id: "7".to_owned(),
        evidence: Evidence::Things,
    };
    let document = run
        .tokenizer
        .plan_response(Value::parse(response).unwrap().into(), Some(&owner), false);
    match run.tokenizer.tokenize(&document, &run.lookups, &mut Vec::new()) {
        Outcome::Shown(value) => blank(&value.to_json()),
        Outcome::LeftOut => String::new(),
    }
}

#[test]
fn the_things_of_a_requested_person_lose_their_name_and_need_the_keys_of_other_people_in_them() {
    for version in [KeyVersion::One, KeyVersion::Two] {
        let rules = rules("id=person; name=name; last_name=name; note=text; code=keep");
        let mut run = Run::with_keys(rules, true, version);
        run.release("7");
        run.release("8");
        run.json(&json!({"id": 7, "name": "John Smith"}));
        for allergy in [
            r#"{"id":8,"name":"Latex","note":"Smith has a rash"}"#,
            r#"{"id":8,"attributes":{"name":"Latex","note":"Smith has a rash"}}"#,
        ] {
            assert!(things_of_seven(&mut run, allergy).contains("_ has a rash"), "{allergy}");
        }
        for record in [
            r#"{"id":3,"last_name":"Lee","code":"B20"}"#,
            r#"{"id":8,"patient_id":3,"code":"B20"}"#,
        ] {
            assert_eq!(things_of_seven(&mut run, record), "", "{record}");
        }
    }
}

#[test]
fn neither_a_wrapped_doctor_nor_an_empty_ward_nor_a_removed_number_costs_a_record() {
    let mut run = Run::with_keys(
        rules("id=person; name=name; code=keep; mrn=remove"),
        true,
        KeyVersion::Two,
    );
    run.release("7");
    for record in [
        r#"{"id":12,"code":"A","relationships":{"patient":{"data":{"id":7}},"doctor":{"data":{"id":3}}}}"#,
        r#"{"id":3,"name":"East","code":"A","patients":[]}"#,
        r#"{"id":7,"mrn":5,"dob":"1980-05-15","code":"A"}"#,
    ] {
        assert!(run.hide(record).contains(r#""code":"A""#), "{record}");
    }
}

#[test]
fn a_person_in_a_list_or_a_wrapper_is_erased_too() {
    for version in [KeyVersion::One, KeyVersion::Two] {
        let mut run = Run::with_keys(rules("id=person; patient_id=person; code=keep"), true, version);
        run.release("101");
        run.release("8");
        for id in [
            "[P]",
            r#"[P,"John Smith"]"#,
            "[8,P]",
            r#"{"value":"P"}"#,
            r#"{"$oid":"P"}"#,
        ] {
            let record = format!(r#"{{"id":101,"patient_id":{id},"code":"B20"}}"#);
            assert_eq!(run.hide(&record.replace('P', "7")), "", "{id}");
            assert!(run.hide(&record.replace('P', "8")).contains("B20"), "{id}");
        }
    }
}

#[test]
fn a_visit_of_one_of_several_requested_people_is_not_taken_for_a_person() {
    for version in [KeyVersion::One, KeyVersion::Two] {
        let mut run = Run::with_keys(rules("id=person; code=keep"), true, version);
        run.release("101");
        run.release("8");
        let owner = ImpliedOwner {
            id: "8".to_owned(),
            evidence: Evidence::UnknownOwner,
        };
        let visit = Value::parse(r#"{"id":101,"code":"B20"}"#).unwrap();
        let mut document = run.tokenizer.plan_response(visit.into(), Some(&owner), false);
        document.attribute_to(&["8", "7"].map(str::to_owned), true, run.tokenizer.keys());
        assert!(matches!(
            run.tokenizer.tokenize(&document, &run.lookups, &mut Vec::new()),
            Outcome::LeftOut
        ));
    }
}

#[test]
fn the_key_of_a_record_in_a_map_gets_the_stand_in_of_its_id() {
    for id in ["jsmith", "48213"] {
        let mut run = Run::with_keys(rules("id=person"), false, KeyVersion::Two);
        let shown = run.json(&json!({id: {"id": id}}));
        let (key, record) = shown.as_object().unwrap().iter().next().unwrap();
        assert!(record["id"] == **key && blank(key) == "_", "{shown}");
    }
}

#[test]
fn a_value_beside_an_erased_person_is_left_out_whatever_their_member_is_called() {
    let mut run = Run::with_rules(rules("patient_id=person; code=keep"), true);
    run.release("8");
    for member in [r#""Patient Info":{"patient_id":P}"#, r#""patient":[{"patient_id":P}]"#] {
        let record = format!(r#"{{{member},"code":"B20"}}"#);
        assert_eq!(run.hide(&record.replace(":P", ":7")), "", "{member}");
        assert!(run.hide(&record.replace(":P", ":8")).contains("B20"), "{member}");
    }
}

#[test]
fn a_contained_patient_is_not_the_stored_one_with_the_same_short_id() {
    let rules = symbolon_tokenizer::Rules::parse(symbolon_tokenizer::FHIR_RULES).unwrap();
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release("1");
    let result = json!({"resourceType": "Observation", "status": "final", "subject": {"reference": "#1"},
        "contained": [{"resourceType": "Patient", "id": "1"}]});
    assert_eq!(run.hide(&result.to_string()), "");
    assert!(
        run.tokenizer
            .take_notices()
            .iter()
            .any(|notice| notice.field == "contained")
    );
}

#[test]
fn an_address_makes_no_person_of_an_order_but_a_type_or_a_relationship_does() {
    let rules = rules("id=person; name=name; street=alias; code=keep; patient_id=id");
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release("7");
    assert!(things_of_seven(&mut run, r#"{"id":3,"street":"1 Elm Rd","code":"B20"}"#).contains("B20"));
    let included = r#"{"type":"patients","id":"3","attributes":{"name":"Bo","code":"B20"}}"#;
    assert_eq!(things_of_seven(&mut run, included), "");
    for record in [
        r#"{"id":7,"name":"Ann","dependents":{"edges":[{"node":{"id":3,"code":"B20"}}]}}"#,
        r#"{"id":7,"patient_id":3,"patient_name":"Bo","code":"B20"}"#,
        r#"{"id":{"N":"7"},"patient_id":{"N":"3"},"code":{"S":"B20"}}"#,
    ] {
        assert!(!run.hide(record).contains("B20"), "{record}");
    }
}

#[test]
fn a_new_rule_set_does_not_guess_between_the_ids_of_two_joined_tables() {
    for column in ["id", "ID", "id_1", "id.1", "id:1", "id_right"] {
        let mut run = Run::with_keys(rules("id=person; name=name; code=keep"), false, KeyVersion::Two);
        let shown = run.hide(&format!("id,code,{column},name\n12,B20,7,Ann Lee\n8,E11,8,Bo Li\n"));
        assert!(!shown.contains("B20") && shown.contains("E11"), "{shown}");
        let notices = run.tokenizer.take_notices();
        assert!(notices.iter().any(|notice| notice.kind == NoticeKind::JoinedIds));
    }
}

fn new_stored_run(fields: &str, released: &[&str]) -> Run {
    let mut run = Run::with_keys(rules(fields), true, KeyVersion::Two);
    released.iter().for_each(|id| run.release(id));
    run
}

#[test]
fn a_thing_that_could_be_any_requested_person_s_needs_all_their_keys() {
    let mut run = new_stored_run("id=person; patient_id=person; name=name; code=keep", &["101", "8"]);
    for (response, is_shown) in [
        (r#"[{"id":101,"name":"Truvada"}]"#, false),
        (r#"[{"code":"B20","doctor":{"id":101,"name":"House"}}]"#, false),
        (r#"[{"id":5,"patient_id":8,"code":"B20"}]"#, true),
    ] {
        let mut document = run.tokenizer.plan(Value::parse(response).unwrap().into());
        document.attribute_to(&["8", "7"].map(str::to_owned), true, run.tokenizer.keys());
        let outcome = run.tokenizer.tokenize(&document, &run.lookups, &mut Vec::new());
        assert_eq!(matches!(outcome, Outcome::Shown(_)), is_shown, "{response}");
    }
}

#[test]
fn neither_a_hospital_nor_an_author_is_the_erased_patient_with_the_same_id() {
    let mut run = new_stored_run(
        "id=person; patient_id=person; name=name; phone=number; code=keep",
        &["8"],
    );
    for record in [
        r#"{"facility":{"phone":"5551234567"},"patients":[{"id":1},{"id":8,"code":"A"}]}"#,
        r#"{"data":{"phone":"5551234567","Patients":[{"id":1},{"id":8,"code":"A"}]}}"#,
        r#"{"hospital":{"id":1,"name":"East"},"patients":[{"id":8,"code":"A"}]}"#,
        r#"{"patient_id":8,"code":"A","author":{"id":1,"name":"House"},"doctor":{"id":1}}"#,
    ] {
        assert!(run.hide(record).contains(r#""code":"A""#), "{record}");
    }
    let mut run = new_stored_run("id=person; patient_id=person; name=name; note=text", &["8"]);
    assert!(
        !run.hide(r#"{"patient_id":8,"note":"Ann is ill","user":{"id":1,"name":"Bob"}}"#)
            .contains("Ann")
    );
}

#[test]
fn a_placeholder_is_nobody_s_id() {
    let mut run = Run::with_keys(rules("id=person; day=date"), false, KeyVersion::Two);
    for id in ["-1", "000000000", "999-99-9999"] {
        assert_eq!(
            run.hide(&format!("id,day\n{id},2026-03-01\n")),
            format!("id,day\n{id},\n")
        );
    }
    let mut run = new_stored_run("id=person; code=keep", &[]);
    assert_eq!(run.hide(r#"{"id":"7\ud800","code":"B20"}"#), "");
}

#[test]
fn a_renamed_column_still_says_whose_row_it_may_be() {
    let mut run = new_stored_run("id=person", &["3"]);
    assert_eq!(run.hide("id,Patient ID\n3,7\n"), "id,column 2\n");
}

#[test]
fn a_caption_in_the_person_s_column_is_no_id() {
    let mut run = Run::new("mrn=person keep; code=keep; day=date");
    let shown =
        run.hide("mrn,code,day\n\"Patient: LOPEZ, MARIA\",,\n,DOB 1980-05-01,\nDOB 1980-05-01,,\n943 476 5919,,\n");
    assert_eq!(shown, "mrn,code,day\n943 476 5919,,\n");
}

#[test]
fn a_reference_to_a_contained_patient_ends_with_its_resource() {
    let rules = symbolon_tokenizer::Rules::parse(symbolon_tokenizer::FHIR_RULES).unwrap();
    let mut run = Run::with_keys(rules, false, KeyVersion::Two);
    let result = |contained: &str| {
        json!({"resource": {"resourceType": "Observation", "status": "final", "subject": {"reference": "#1"},
            "effectiveDateTime": "2026-03-01", "contained": [{"resourceType": contained, "id": "1"}]}})
    };
    let bundle = run.json(&json!({"resourceType": "Bundle", "entry": [result("Patient"), result("Device")]}));
    let has_date = |entry: usize| bundle["entry"][entry]["resource"]["effectiveDateTime"].is_string();
    assert!(has_date(0) && !has_date(1), "{bundle}");
}

#[test]
fn of_two_ids_the_one_that_is_written_like_the_rule_decides() {
    let mut run = Run::with_keys(rules("id=person; name=name"), false, KeyVersion::Two);
    let with_both = run.hide(r#"{"_id":{"$oid":"5f1d"},"id":7,"name":"Ann"}"#);
    let name = run.json(&json!({"id": 7, "name": "Ann"}))["name"].to_string();
    assert!(with_both.contains(&name), "{with_both}");
}

#[test]
fn neither_a_school_subject_nor_an_account_manager_is_an_erased_person() {
    let mut run = new_stored_run("id=person; name=name; dob=birthday; total=keep", &["7"]);
    for member in ["subject", "account_manager"] {
        let record = json!({"id": 7, "dob": "1980-05-15", "total": 91, member: {"id": 8, "name": "Math"}});
        assert_eq!(run.json(&record)["total"], 91);
    }
    let mut pupils = new_stored_run("id=person; pupil_id=person; name=name; total=keep", &["7"]);
    let grade = json!({"pupil_id": 7, "total": 91, "subject": {"id": 8, "name": "Math"}});
    assert_eq!(pupils.json(&grade)["total"], 91);
    assert_eq!(
        run.hide(r#"{"id":7,"subject":{"id":8,"name":"Ann Lee"},"total":1}"#),
        ""
    );
}

#[test]
fn the_id_of_a_visit_inside_a_record_is_not_another_patient_s_token() {
    let mut run = Run::with_keys(rules("id=person; visit_id=id"), false, KeyVersion::Two);
    let shown = run.json(&json!({"id": "7", "visits": [{"id": "8"}], "visit_id": "8"}));
    assert_eq!(shown["visits"][0]["id"], shown["visit_id"]);
}

#[test]
fn a_marker_for_a_missing_id_is_nobody_s() {
    for marker in ["false", "[NULL]", "#NV", "########", "(blank)"] {
        let mut run = new_stored_run("patient_id=person; name=name", &[marker]);
        assert_eq!(
            run.hide(&format!("patient_id,name\n{marker},Ann\n")),
            "patient_id,name\n"
        );
    }
}

#[test]
fn the_id_of_a_wrapper_yields_to_the_person_among_its_fields() {
    let mut run = new_stored_run("id=person; patient_id=person; code=keep", &["2"]);
    for group in ["_source", "attributes", "fields"] {
        let visit =
            |patient: u8| json!({"id": "1", group: {"patient_id": patient, "code": "A"}, "code": "B"}).to_string();
        assert!(run.hide(&visit(2)).contains(r#""A""#));
        assert_eq!(run.hide(&visit(1)), "");
    }
}

#[test]
fn a_copy_is_not_tokenized_again() {
    let mut run = new_stored_run("id=person; code=keep", &["7"]);
    let copy = run.json(&json!({"id": "7", "code": "B20"}));
    run.release(copy["id"].as_str().unwrap());
    assert_eq!(run.hide(&copy.to_string()), "");
}

#[test]
fn an_erasure_gives_nobody_the_next_value_of_a_parallel_list() {
    let mut run = new_stored_run("patient_id=person; documents=keep", &["7", "8"]);
    let page =
        |first: u8| json!({"documents": [["B20", "S93"]], "metadatas": [[{"patient_id": first}, {"patient_id": 8}]]});
    assert_eq!(run.json(&page(7))["documents"], json!([["B20", "S93"]]));
    assert!(run.json(&page(6))["documents"].is_null());
}

#[test]
fn a_visit_that_json_api_includes_is_no_patient() {
    let mut run = new_stored_run("id=person; code=keep", &["2"]);
    let shown =
        run.hide(r#"{"data":[{"id":"2"}],"included":[{"type":"visits","id":"2","attributes":{"code":"F20"}}]}"#);
    assert!(shown.contains("TKN-") && !shown.contains("F20"), "{shown}");
}

#[test]
fn a_row_needs_the_key_of_the_patient_to_whom_it_refers() {
    let mut run = new_stored_run("subject=reference; code=keep", &["8"]);
    let shown = run.hide("subject,code\nPatient/7,B20\nPatient/8,E11\n");
    assert_eq!(blank(&shown), "subject,code\nPatient/_,E11\n");
}

#[test]
fn a_visit_is_its_patient_s_in_any_order_of_its_people() {
    let mut run = Run::with_keys(rules("id=person; last_name=name; note=text"), false, KeyVersion::Two);
    let visit =
        r#"{"employee":{"id":3,"last_name":"House"},"patient":{"id":7,"last_name":"Lee"},"id":1,"note":"Baby Lee"}"#;
    assert!(blank(&run.hide(visit)).contains("Baby _"));
}

#[test]
fn an_entry_in_a_schedule_is_its_patients_and_a_user_is_nobody() {
    let fields = "id=person; patient_id=person keep; name=name; day=date; note=text; deleted=keep";
    let mut run = Run::with_keys(rules(fields), false, KeyVersion::Two);
    let patient = run.json(&json!({"id": 7, "name": "Ada Lee", "day": "2026-03-01", "deleted": {}}));
    assert_eq!(patient["deleted"], json!({}));
    let entry = json!({"patient": {"id": 7}, "day": "2026-03-01", "note": "Lee and Ray fell"});
    let shown = &run.json(&json!({"id": 9, "name": "Greta Ray", "appointments": [entry]}))["appointments"][0];
    assert_eq!(shown["day"], patient["day"]);
    assert_eq!(blank(shown["note"].as_str().unwrap()), "_ and _ fell");
    assert_ne!(
        run.json(&json!({"patient": {"id": 8}, "created_by": {"id": 7}}))["created_by"]["id"],
        patient["id"]
    );
    assert_eq!(
        blank(&run.hide(r#"{"patient_id":[7,"Ada Lee"]}"#)).trim(),
        r#"{"patient_id":[7,"_"]}"#
    );
}

#[test]
fn an_erased_person_does_not_return_under_the_id_of_their_visit() {
    let mut run = Run::with_keys(rules("id=person; code=keep"), true, KeyVersion::Two);
    run.release("3");
    assert!(run.hide("id,code\n3,B20\n").contains("B20"));
    for input in [
        "id,ptid,code\n3,7,B20\n",
        "id,SUBJID,code\n3,7,B20\n",
        "id,participant.id,code\n3,7,B20\n",
        r#"{"data":{"insert_visits_one":{"id":3,"code":"B20"}}}"#,
        r#"{"data":{"update_visits":{"returning":[{"id":3,"code":"B20"}]}}}"#,
    ] {
        assert!(!run.hide(input).contains("B20"), "{input}");
    }
}

#[test]
fn an_erasure_reaches_a_visit_with_other_lists_but_not_the_other_entries_of_a_map() {
    let rules = rules("id=person; dob=birthday; phone=number; code=keep");
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release("3");
    let patient = |id| json!({"id": id, "dob": "1980-05-15"});
    let visit = |id| json!({"visits": [{"code": "B20", "patients": [patient(id)], "medications": []}]});
    assert!(run.hide(&visit(3).to_string()).contains("B20") && !run.hide(&visit(7).to_string()).contains("B20"));
    let bed = |id, code| json!({"code": code, "phone": "5551234567", "occupant": patient(id)});
    let shown = run.hide(&json!({"Bed 1": bed(7, "B20"), "Bed 2": bed(3, "I10")}).to_string());
    assert!(shown.contains("I10") && !shown.contains("B20"), "{shown}");
    assert!(run.hide("id,dob,insured.id,code\n3,1980-05-15,3,I10\n").contains("I10"));
}

#[test]
fn the_visits_of_a_patients_doctor_are_not_the_patients() {
    let mut run = Run::with_keys(
        rules("id=person; patient_id=person; dob=birthday; code=keep"),
        true,
        KeyVersion::Two,
    );
    run.release("3");
    let visits = json!([{"id": 20, "code": "B20"}, {"id": 21, "patient_id": 3, "code": "I10"}]);
    let shown = run.hide(&json!({"id": 3, "dob": "1980-05-15", "doctor": {"visits": visits}}).to_string());
    assert!(shown.contains("I10") && !shown.contains("B20"), "{shown}");
}
