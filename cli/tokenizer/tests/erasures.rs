//! What remains of a document if the key of one of its people is missing.

use serde_json::json;
use symbolon_tokenizer::{KeyVersion, Rules, ids_in_cell, long_salesforce_id, unpadded_spelling, usual_spelling};

use crate::{Run, blank, rules};

/// Returns a run that has the keys of the people with these ids, and of nobody else.
fn run_with(fields: &str, released: &[&str]) -> Run {
    let mut run = Run::with_keys(rules(fields), true, KeyVersion::Two);
    released.iter().for_each(|id| run.release(id));
    run
}

#[test]
fn a_link_names_a_person_whose_id_has_no_digit() {
    let mut run = run_with("patient=person; code=keep", &["bob"]);
    let output = run.hide("patient,code\n/patients/ada/,B20\nhttps://clinic.example/patients/bob,E11\n");
    assert_eq!(blank(&output), "patient,code\n_,E11\n");
}

#[test]
fn a_cell_with_several_ids_needs_the_key_of_each() {
    for cell in ["7;8", "8, 7", "[7]", "{7,8}", "{7}", "{7,NULL}", "7;8;", "8\n7", "8 7"] {
        let mut run = run_with("patient_id=person keep; code=keep", &[cell, "8"]);
        let table = format!("patient_id,code\n\"{cell}\",B20\n");
        assert_eq!(run.hide(&table), "patient_id,code\n", "{cell}");
        assert_eq!(
            run.hide(&json!({"patient_id": cell, "code": "B20"}).to_string()),
            "",
            "{cell}"
        );
        run.release("7");
        assert_eq!(run.hide(&table), table);
    }
}

#[test]
fn a_visit_is_not_the_patient_with_the_same_id() {
    let mut run = run_with("id=person; code=keep", &["3"]);
    for visits in [
        json!([{"id": 3, "code": "B20"}]),
        json!({"edges": [{"node": {"id": 3, "code": "B20"}}]}),
    ] {
        let output = run.hide(&json!({"data": {"visits": visits}}).to_string());
        assert!(!output.contains("B20"), "{output}");
    }
    let merged = run.hide("id,patient_id_x,code\n3,7,B20\n");
    assert!(!merged.contains("B20"), "{merged}");
    assert!(run.hide(r#"{"results":[{"id":3,"code":"B20"}]}"#).contains("B20"));
}

#[test]
fn a_list_of_objects_does_not_shift_against_the_records_beside_it() {
    let mut run = run_with("patient_id=person keep; code=keep; rel=keep; href=link", &["8"]);
    let shown = run.json(&json!({
        "people": [{"patient_id": 7}, {"patient_id": 8}],
        "findings": [{"code": "B20"}, {"code": "E11"}],
        "paging": [{"rel": "self", "href": "/page/1"}, {"rel": "next", "href": "/page/2"}],
    }));
    assert_eq!(shown["people"], json!([{"patient_id": 8}]));
    assert_eq!(shown.get("findings"), None);
    assert_eq!(shown["paging"][1]["rel"], "next");
}

#[test]
fn a_thing_belongs_to_the_person_whom_an_api_has_embedded_in_it() {
    for name in [
        "patientByPatientId",
        "Patient__r",
        "patients",
        "patient_id",
        "patientInfo",
        "customer",
    ] {
        let response = json!({"allVisits": {"nodes": [
            {"id": 8, "day": "2026-03-01", "code": "B20", name: {"id": 7, "name": "Bob Brandt"}},
            {"id": 7, "day": "2026-03-01", "code": "E11", name: {"id": 8, "name": "Ann Abbott"}},
        ]}});
        let shown = run_with("id=person; name=name; day=date; code=keep", &["8"]).json(&response);
        let visits = shown["allVisits"]["nodes"].as_array().unwrap();
        assert!(
            matches!(&**visits, [visit] if visit["code"] == "E11" && visit["day"].is_string()),
            "{shown}"
        );
    }
}

#[test]
fn a_record_needs_the_key_of_its_own_person_and_of_no_other() {
    let fields = "id=person; patient_id=person; customer_id=person; patient=remove; last_name=name; code=keep";
    for record in [
        r#"{"id":8,"code":"B20","customer":{"id":7,"last_name":"Lee"}}"#,
        r#"{"id":"8","properties":{"id":7,"last_name":"Lee","code":"B20"}}"#,
        r#"{"patient":{"id":7},"code":"B20"}"#,
        r#"{"patient_id":{"string":"7"},"code":"B20"}"#,
        r#"{"patient_id":{"Int64":7,"Valid":true},"code":"B20"}"#,
        r#"{"id":7,"last_name":"Lee","code":"B20","people":[{"code":"x"}]}"#,
    ] {
        assert!(!run_with(fields, &["8"]).hide(record).contains("B20"), "{record}");
        assert!(run_with(fields, &["7"]).hide(record).contains("B20"), "{record}");
    }
}

#[test]
fn a_column_that_only_resembles_the_person_field_is_not_one() {
    let mut run = run_with("id=person keep", &["7"]);
    assert_eq!(
        blank(&run.hide("id,National.ID\n7,123-45-6789\n")),
        "id,National.ID\n7,_\n"
    );
    let mut run = run_with("Employee #=person; code=keep", &["1003"]);
    assert_eq!(
        blank(&run.hide("Employee,Employee #,code\nAnn Lee,1003,B20\n")),
        "Employee,Employee #,code\n,_,B20\n"
    );
}

#[test]
fn a_person_is_recognized_inside_an_unknown_wrapper_with_an_id() {
    let record = r#"{"id":8,"after":{"id":7,"last_name":"Lee","code":"B20"}}"#;
    assert_eq!(
        run_with("id=person; last_name=name; code=keep", &["8"]).hide(record),
        ""
    );
}

#[test]
fn a_nurse_in_a_visit_is_not_the_patient_with_her_id() {
    let visit = r#"{"id":9,"code":"B20","patient":{"id":2},"assigned_to":{"id":1,"last_name":"Lee"}}"#;
    assert!(
        run_with("id=person; last_name=name; code=keep", &["2"])
            .hide(visit)
            .contains("B20")
    );
}

#[test]
fn an_erasure_reaches_an_id_that_is_padded_or_percent_encoded() {
    assert_eq!(unpadded_spelling("000A1234").as_deref(), Some("A1234"));
    for id in [
        "0a3f5c0de0a3f5c0de0a3f5c",
        "0a@x.org",
        "007bond@x.org",
        "0035g00000AbCdE",
    ] {
        assert_eq!(unpadded_spelling(id), None, "{id}");
    }
    for id in ["bob%40example.org", "/patients/bob%40example.org"] {
        assert_eq!(usual_spelling(id).as_deref(), Some("bob@example.org"));
    }
    assert_eq!(usual_spelling("{007}").as_deref(), Some("7"));
    assert_eq!(ids_in_cell("10020 10021"), ["10020", "10021"]);
    for id in ["943 476 5919", "1 003", "AB 123456", "Ann Lee"] {
        assert!(ids_in_cell(id).is_empty(), "{id}");
    }
}

#[test]
fn a_list_does_not_shift_against_records_anywhere_in_its_document() {
    let mut run = run_with("patient_id=person keep; score=keep; code=keep; scores=keep", &["8"]);
    let people = json!([{"patient_id": 7}, {"patient_id": 8, "scores": [1, 2]}]);
    let remaining = json!([{"patient_id": 8, "scores": [1, 2]}]);
    let shown = run.json(&json!({"results": people, "meta": {"score": [0.9, 0.5]}}));
    assert_eq!(shown, json!({"results": remaining}));
    assert_eq!(
        run.json(&json!({"score": [people, [0.9, 0.5]]})),
        json!({"score": [remaining, null]})
    );
    let batch = run.json(&json!([{"code": 200, "body": people[0]}, {"code": 200, "body": people[1]}]));
    assert!(
        batch[0]["error"].is_object() && batch[1]["body"] == people[1],
        "{batch}"
    );
}

#[test]
fn a_page_can_keep_its_length() {
    let rules = Rules::parse("keep_positions = true\n[fields]\npatient_id = 'person keep'\nscore = 'keep'").unwrap();
    assert_eq!(Rules::parse(&rules.to_toml()).unwrap(), rules);
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release("8");
    let shown = run.json(&json!({"results": [{"patient_id": 7}, {"patient_id": 8}], "score": [0.9, 0.5]}));
    assert_eq!(shown, json!({"results": [{}, {"patient_id": 8}], "score": [null, 0.5]}));
}

#[test]
fn a_result_belongs_to_the_patient_of_its_encounter() {
    let fields = "id=person; patient_id=person; code=keep";
    for parent in ["encounter", "metadata"] {
        let result = json!({"id": 1, "code": "B20", parent: {"patient_id": 2}}).to_string();
        assert!(run_with(fields, &["2"]).hide(&result).contains("B20"));
        assert_eq!(run_with(fields, &["1"]).hide(&result), "");
    }
    let patient = json!({"id": 1, "code": "B20", "guarantor": {"patient_id": 2}}).to_string();
    assert_eq!(run_with(fields, &["2"]).hide(&patient), "");
    for field in ["pid", "Patient__c", "id_patient", "fkPatient"] {
        let result = json!({"id": 1, "code": "B20", field: 2}).to_string();
        assert_eq!(run_with(fields, &["1"]).hide(&result), "", "{field}");
    }
}

#[test]
fn an_event_with_a_resource_type_is_not_taken_for_fhir() {
    let event = json!({"resourceType": "Invoice", "patient_id": "7", "code": "paid"}).to_string();
    assert!(
        run_with("patient_id=person; code=keep", &["7"])
            .hide(&event)
            .contains("paid")
    );
    assert_eq!(run_with("patient_id=person; code=keep", &[]).hide(&event), "");
}

#[test]
fn a_list_is_told_from_an_id_with_parts() {
    for list in [
        "ann;bob",
        "{ann,bob}",
        "ann|bob",
        "7;bob",
        "(7, 8)",
        "c(7, 8)",
        "urn:uuid:1;urn:uuid:2",
        "P7|P18",
    ] {
        assert_eq!(ids_in_cell(list).len(), 2, "{list}");
    }
    for id in [
        "auth0|5f7c12",
        "S1|1001",
        "S1 1001",
        "Smith, Ann",
        "https://x.example|7",
    ] {
        assert!(ids_in_cell(id).is_empty(), "{id}");
    }
}

#[test]
fn a_visit_leaves_with_its_patient_under_any_name() {
    let fields = "id=person; dob=birthday; code=keep; type=keep";
    let (patient, visit) = (json!({"id": 7, "dob": "1980-05-15"}), json!({"id": 101, "code": "B20"}));
    let relationships = json!({"attendee": {"data": {"type": "patients", "id": 7}}});
    for document in [
        json!([{"p": patient, "v": visit}]),
        json!([[visit, patient]]),
        json!({"id": 101, "code": "B20", "relationships": relationships}),
        json!({"patients": {"7": {"code": "B20"}, "8": {"code": "E11"}}}),
        json!({"id": 101, "code": "B20", "_links": {"patient": {"href": "/patients/7"}}}),
        json!({"id": 101, "code": "B20", "patient": {"pk": 7}}),
        json!({"patients": {"ward3": [{"id": 7, "code": "B20"}]}}),
        json!({"subject": patient, "finding": visit}),
        json!({"patients": {"ward3": {"results": [{"id": 7, "code": "B20"}]}}}),
        json!({"id": 101, "code": "B20", "p": {"id": 7, "name": "Ann"}}),
        json!({"patients": {"7": {"code": "B20", "insurer": {"id": 101}}}}),
        json!({"visitsByPatient": {"7": [visit]}}),
    ] {
        let document = document.to_string();
        assert!(
            run_with(fields, &["7", "101"]).hide(&document).contains("B20"),
            "{document}"
        );
        assert!(
            !run_with(fields, &["8", "101"]).hide(&document).contains("B20"),
            "{document}"
        );
    }
    let mut run = run_with(fields, &["7", "101"]);
    assert_eq!(run.hide(r#"{"id":101,"p.id":7,"dob":"1980-05-15"}"#), "");
    let token = run.json(&patient)["id"].clone();
    let map = run.json(&json!({"patients": {"7": {"code": "B20"}, "8": {"code": "E11"}}}));
    assert_eq!(map, json!({"patients": {token.as_str().unwrap(): {"code": "B20"}}}));
    let people = json!([[{"id": 8, "dob": "1980-05-15"}, {"id": 7, "dob": null}]]);
    assert_eq!(run.json(&people), json!([[{"id": token, "dob": null}]]));
}

#[test]
fn neither_an_included_doctor_nor_an_error_needs_a_patient_s_key() {
    let mut run = run_with("id=person; patient_id=person; name=name; type=keep; message=keep", &[]);
    let doctor = json!({"included": [{"type": "doctors", "id": "1", "attributes": {"name": "House"}}]});
    let expected = doctor.to_string().replace("House", "_").replace('1', "_");
    assert_eq!(blank(&run.json(&doctor).to_string()), expected);
    let error = json!({"error": {"name": "ValidationError", "message": "too long"}});
    assert_eq!(run.json(&error), error);
}

#[test]
fn neither_a_cursor_nor_an_entry_of_a_history_is_a_patient() {
    let mut run = run_with("id=person; name=name; code=keep; next_cursor=id", &["8"]);
    let page = run.json(&json!({"Items": [{"id": 8}], "LastEvaluatedKey": {"id": 7}, "next_cursor": 0}));
    assert_eq!(
        blank(&page.to_string()),
        r#"{"Items":[{"id":"_"}],"LastEvaluatedKey":{"id":"_"},"next_cursor":0}"#
    );
    let patients = json!({"patients": [{"name": "Ann", "history": [{"id": 8, "code": "B20"}]}]});
    assert_eq!(run.json(&patients), json!({"patients": []}));
}

#[test]
fn a_doubt_about_whose_record_it_is_does_not_show_an_erased_person() {
    let fields = "id=person; patient_id=person; last_name=name; dob=birthday; code=keep; result=keep";
    let relative = json!({"id": 7, "last_name": "Lee", "code": "B20"});
    let visit = |field: &str| json!({"id": 8, field: 7, "code": "B20"}).to_string();
    for input in [
        json!({"id": 8, "wife": relative}).to_string(),
        json!({"id": 8, "authorized_contact": relative}).to_string(),
        json!({"assigned_patient": {"id": 7, "code": "B20"}}).to_string(),
        json!({"patients_by_doctor": [{"id": 7, "code": "B20"}]}).to_string(),
        json!({"meta": {"id": 7}, "code": "B20"}).to_string(),
        json!({"id": 8, "siblings": [relative]}).to_string(),
        "id,spouse.id,spouse.code\n8,7,B20\n".to_owned(),
        json!({"visitsByPatient": {"7": [{"code": "B20", "user": {"id": 3}}]}}).to_string(),
        json!({"patients": {"0": {}, "7": {"code": "B20", "implants": [{"id": 3}]}}}).to_string(),
        json!({"patient_id": [8, "7"], "code": "B20"}).to_string(),
        json!({"patient_id": "https://a.example/patients/7, https://a.example/patients/8", "code": "B20"}).to_string(),
        json!({"id": 8, "subject": {"reference": "Patient/7"}, "code": "B20"}).to_string(),
        json!({"visits": [{"id": 3, "code": "B20", "patients": [{"id": 7}]}]}).to_string(),
        json!({"row": [relative, {"code": "B20"}]}).to_string(),
    ]
    .into_iter()
    .chain(
        [
            "pt_id",
            "patient_uid",
            "patients_id",
            "v_patient_id",
            "visit_patient_id",
            "patient_sk",
            "patient_ids",
            "_patientid_value",
            "student",
            "employee_id",
            "patient_code",
        ]
        .map(visit),
    ) {
        assert!(!run_with(fields, &["8", "0"]).hide(&input).contains("B20"), "{input}");
    }
    for input in [
        json!({"patient_id": {"low": 7, "high": 0}, "code": "B20"}),
        json!({"result": json!([relative]).to_string()}),
        json!({"result": [[7, "Lee", "B20"]]}),
    ] {
        assert!(
            !run_with(fields, &["7"]).hide(&input.to_string()).contains("B20"),
            "{input}"
        );
    }
    for spelling in ["'7'", "\"7\"", "b'7'"] {
        assert_eq!(usual_spelling(spelling).as_deref(), Some("7"));
    }
    for column in ["visit__patient_id", "lab__visit__patient__id"] {
        let row = json!({column: 7, "code": "B20"}).to_string();
        assert!(
            !run_with(fields, &["8"]).hide(&row).contains("B20") && run_with(fields, &["7"]).hide(&row).contains("B20")
        );
    }
    assert_eq!(unpadded_spelling("=\"00A1017\"").as_deref(), Some("A1017"));
}

#[test]
fn a_map_beside_a_list_loses_the_entries_of_its_missing_records() {
    let page = json!({"docs": [{"id": "a", "patient_id": 7}, {"id": "b", "patient_id": 8}],
        "highlighting": {"a": {"code": "B20"}, "b": {"code": "E11"}}});
    let shown = run_with("id=id; patient_id=person; code=keep", &["8"]).hide(&page.to_string());
    assert!(shown.contains("E11") && !shown.contains("B20"), "{shown}");
}

#[test]
fn the_other_tables_of_a_dump_stay_and_a_removed_type_goes() {
    let mut run = run_with(
        "id=person; name=name; dob=birthday; room_id=id; dispute=remove; code=keep",
        &[],
    );
    let item = json!([{"id": 1, "name": "Aspirin", "room_id": 0}]);
    let shown = run.json(&json!({"patients": [{"id": 1}], "doctors": item, "drugs": item}));
    assert_eq!([&shown["doctors"][0]["room_id"], &shown["drugs"][0]["room_id"]], [0, 0]);
    assert_eq!(run.hide(r#"[{"object":"dispute","code":"B20"}]"#).trim(), "[]");
}

#[test]
fn nothing_beside_a_list_keeps_the_values_of_the_patient_whom_it_loses() {
    let patients = json!([{"id": 7, "dob": "1980-05-15"}, {"id": 8, "dob": "1980-05-16"}]);
    let visits = json!([{"id": 6, "patient_id": 7}, {"id": 7, "patient_id": 8}]);
    for (name, beside) in [
        (
            "highlighting",
            json!({"7": {"code": "B20"}, "8": {"code": "E11"}, "9": {"code": "E11"}}),
        ),
        (
            "drugs",
            json!([{"id": 100, "name": "Aspirin", "patient": {"pk": 7}, "code": "B20"}]),
        ),
        ("referrals", json!([{"id": 7, "name": "Ann Lee", "code": "B20"}])),
    ] {
        let mut run = run_with(
            "id=person; patient_id=person; name=name; dob=birthday; code=keep",
            &["8"],
        );
        let shown = run.hide(&json!({"patients": patients, "visits": visits, name: beside}).to_string());
        assert!(!shown.contains("B20") && shown.contains("dob"), "{shown}");
    }
}

#[test]
fn a_key_called_uuid_yields_to_the_patient_as_an_id_does() {
    let fields = "uuid=person; patient_uuid=person; dob=birthday; day=date; code=keep";
    for (name, patient) in [("patient_uuid", json!("p7")), ("patient", json!({"uuid": "p7"}))] {
        let visits = ["v1", "v2"].map(|uuid| json!({"uuid": uuid, "day": "2026-03-01", "code": "B20", name: patient}));
        let mut run = run_with(fields, &["p7"]);
        let own = run.json(&json!({"uuid": "p7", "dob": "1980-05-15", "day": "2026-03-01"}));
        let shown = run.json(&json!(visits));
        assert!(
            shown[0]["day"] == own["day"] && shown[1]["day"] == own["day"],
            "{shown}"
        );
        assert_eq!(run_with(fields, &["v1", "v2"]).json(&json!(visits)), json!([]));
    }
}

#[test]
fn a_removed_object_neither_ends_an_erasure_nor_lends_its_key() {
    let mut run = run_with("id=person; name=name; code=keep; Patient=remove; Doctor=remove", &["5"]);
    for record in [
        json!({"code": "B20", "about": {"object": "Patient", "id": 7, "name": "Ann Lee"}}),
        json!({"code": "B20", "name": "Ann Lee", "team": [{"object": "Doctor", "id": 5}]}),
    ] {
        assert_eq!(run.hide(&record.to_string()), "", "{record}");
    }
}

#[test]
fn a_uuid_that_may_be_a_persons_needs_their_key() {
    let mut run = run_with("uuid=person; id=id; name=name; dob=birthday; code=keep", &["v"]);
    for inner in [
        json!({"uuid": "u", "name": "Ann Lee", "code": "B20"}),
        json!({"id": 1, "uuid": "u", "code": "B20"}),
    ] {
        let shown = run.hide(&json!({"uuid": "v", "dob": "1980-05-15", "matches": [inner]}).to_string());
        assert!(shown.contains("dob") && !shown.contains("B20"), "{shown}");
    }
}

#[test]
fn an_erasure_covers_the_spellings_of_mongodb_salesforce_and_odata() {
    for (spelling, id) in [
        ("ObjectId(65a1b2c3d4e5f60718293a4b)", "65a1b2c3d4e5f60718293a4b"),
        ("https://clinic.example/odata/Patients(7)", "7"),
        ("/patients/7/versions/2", "7"),
        ("/patients?id=7&tab=visits", "7"),
        ("/patients/7/chart?page=2", "7"),
    ] {
        assert_eq!(usual_spelling(spelling), usual_spelling(id).or(Some(id.to_owned())));
    }
    assert_eq!(long_salesforce_id("001A0000006Vm9r").unwrap(), "001A0000006Vm9rIAC");
    for [first, second] in [
        ["/patients/7/children/8", "/patients/7/children/9"],
        ["/patients/v2/7", "/patients/v2/8"],
    ] {
        assert_ne!(usual_spelling(first), usual_spelling(second));
    }
    for link in [
        "/visits/1/patient",
        "/patients?mrn=7",
        "/patients/7/guardian",
        "/patient/v2/chart?id=7",
    ] {
        let mut run = run_with("patient=person; code=keep", &[link]);
        assert_eq!(run.hide(&json!({"patient": link, "code": "B20"}).to_string()), "");
    }
}

#[test]
fn the_key_of_a_visit_in_a_django_fixture_is_no_persons() {
    let mut run = run_with("pk=person; patient=person; code=keep", &["1"]);
    let shown = run.json(&json!([{"pk": 2, "fields": {"patient": 1, "code": "E11"}}]));
    assert_eq!(shown[0]["fields"]["code"], "E11");
}

#[test]
fn a_join_with_a_birthday_is_not_the_patient_with_the_visits_id() {
    let mut run = run_with("id=person; dob=birthday; code=keep", &["11"]);
    assert!(
        !run.hide("id,patient_id,dob,code\n11,2,1970-03-02,F20\n")
            .contains("F20")
    );
}

#[test]
fn a_visit_belongs_to_the_patient_whom_hal_or_a_webhook_embeds() {
    for (name, content) in [
        ("_embedded", json!({"patient": {"id": 1}})),
        ("expand", json!({"Patient": {"id": 1}})),
        ("data", json!({"object": {"patient_id": 1}})),
    ] {
        let mut run = run_with("id=person; name=name; patient_id=person", &["1", "2"]);
        let (visit, person) = (
            json!({"id": 2, name: content}),
            json!({"id": 2, "name": "Bob", name: content}),
        );
        let own_token = run.tokenizer.keys().person_token("2").to_string();
        assert_ne!(run.json(&visit)["id"], own_token);
        assert!(run.json(&person)["name"].as_str().unwrap().starts_with(&own_token));

        let mut run = run_with("id=person; patient_id=person; code=keep", &["2"]);
        assert_eq!(
            run.hide(&json!({"id": 2, "code": "B20", name: content}).to_string()),
            ""
        );
    }
}

#[test]
fn a_name_gets_its_persons_token_again_after_a_denial() {
    let mut run = run_with("id=person; name=name", &[]);
    let patient = json!({"id": 1, "name": "Maria Lopez"});
    run.hide(&patient.to_string());
    assert_eq!(blank(&run.prompt("Maria Lopez")), "_");
    run.release("1");
    assert_eq!(run.json(&patient)["name"], run.prompt("Maria Lopez"));
}

#[test]
fn the_title_of_a_further_export_is_no_record() {
    for (header, row) in [
        ("id,code,status,ward", "1,B20,open,3"),
        ("code,id,status,ward", "B20,1,open,3"),
    ] {
        let table = format!("{header}\n{row}\nPatient:,Bob Jones,DOB:,1970-06-15\n{header}\n{row}\n");
        let shown = Run::new("id=person; code=keep; status=keep; ward=keep").hide(&table);
        assert_eq!(shown.lines().count(), 3, "{shown}");
    }
}

#[test]
fn a_link_or_an_exponent_does_not_make_a_new_person() {
    for link in [
        "/odata/Customers(7)",
        "/customers/7/profile",
        "/customers?id=7",
        "/Patients(7L)",
        "/Patients(Id=7)",
    ] {
        assert_eq!(symbolon_tokenizer::usual_spelling(link).as_deref(), Some("7"), "{link}");
    }
    let mut run = run_with("patient=person; code=keep", &["1e5", "/customers?mrn=7", "3"]);
    for id in ["1e5", r#""/customers?mrn=7""#, r#""/Patients(2)/Contacts(3)""#] {
        assert!(
            !run.hide(&format!(r#"{{"patient":{id},"code":"B20"}}"#)).contains("B20"),
            "{id}"
        );
    }
    assert!(run.hide(r#"{"patient":"1e5","code":"B20"}"#).contains("B20"));
}

#[test]
fn an_erasure_removes_its_persons_record_in_any_envelope_and_nobody_elses() {
    let fields =
        "id=person; patient_id=person; name=name; dob=birthday; address=alias; code=keep; type=keep; allergies=keep";
    let person = |id: u32| json!({"patient_id": id, "name": "Ann Lee"});
    let resident = |id: u32| json!({"id": id, "name": "Ann Lee", "dob": "1980-05-15"});
    let both = |record: &dyn Fn(u32, &str) -> serde_json::Value| json!([record(7, "B20"), record(8, "E11")]);
    let entry = |id: u32, code: &str| json!({"patient": person(id), "doctor": {"name": "Greg"}, "code": code});
    for input in [
        both(&|id, code| json!({"Patient Details": person(id), "Lab Results": {"code": code}})),
        both(&|id, code| json!({"code": code, "participants": [person(id)]})),
        both(&|id, code| json!({"patient": person(id), "allergies": [code, "nuts"]})),
        both(&|id, code| json!({"id": 15 - id, "type": "visit.created", "payload": {"patient_id": id, "code": code}})),
        both(&|id, code| json!({"id": 15 - id, "code": code, "resident": resident(id)})),
        json!({"clinic": {"address": "1 Main St"}, "visits": both(&|id, code| json!({"patient_id": id, "code": code}))}),
        json!({"visits": both(&|id, code| json!({"code": code, "patients": [person(id), person(8)]}))}),
        json!({"address": "1 Main St", "code": "B20", "results": both(&|id, code| json!({"patient_id": id, "code": code}))}),
        json!({"7": entry(7, "B20"), "8": entry(8, "E11")}),
    ] {
        let shown = run_with(fields, &["8"]).hide(&input.to_string());
        assert!(shown.contains("E11") && !shown.contains("B20"), "{input}: {shown}");
    }
}

#[test]
fn an_id_with_national_separators_is_the_same_person() {
    for id in ["1.234.567", "1’234’567", "12,34,567"] {
        assert_eq!(usual_spelling(id).as_deref(), Some("1234567"), "{id}");
    }
    assert_eq!(usual_spelling("1.001"), None);
}

#[test]
fn a_column_that_names_its_table_needs_the_key_of_its_patient() {
    for heading in [
        "Visits::patient_id",
        "Visits[patient_id]",
        "patient_id[value]",
        "ï»¿patient_id",
    ] {
        let shown = run_with("patient_id=person; code=keep", &["8"]).hide(&format!("{heading},code\n7,B20\n8,I10\n"));
        assert!(shown.contains("I10") && !shown.contains("B20"), "{heading}: {shown}");
    }
}

#[test]
fn a_record_whose_person_is_in_a_list_goes_with_them_and_takes_nobody_elses_values() {
    for record in [
        r#"{"identifiers":[{"mrn":"ID"},{"mrn":"8"}],"code":"CODE"}"#,
        r#"{"code":"CODE","patientInfo":[{"mrn":ID,"name":"Ann Jones"}]}"#,
        r#"{"identifiers":[{"mrn":ID}],"code":"CODE","visits":[{"mrn":ID}],"contacts":[{"mrn":8}]}"#,
        r#"{"code":"CODE","patient_docs":[{"mrn":ID}]}"#,
        r#"{"code":"CODE","patientConnection":{"edges":[{"node":{"mrn":ID}}]}}"#,
        r#"{"Patient":{"Identifiers":[{"mrn":"ID"}]},"Orders":[{"Results":[{"code":"CODE"}]}]}"#,
        r#"{"demographics":[{"mrn":["ID"],"name":["Ann Jones"]}],"code":["CODE"]}"#,
        r#"[{"mrn":ID,"name":"Ann Jones"},[{"code":"CODE"}]]"#,
    ] {
        let [erased, other] =
            [("7", "B20"), ("8", "E11")].map(|(id, code)| record.replace("ID", id).replace("CODE", code));
        for input in [format!("[{erased},{other}]"), format!("{erased}\n{other}\n")] {
            let shown = run_with("mrn=person; name=name; code=keep", &["8"]).hide(&input);
            assert!(!shown.contains("B20") && shown.contains("E11"), "{input}: {shown}");
        }
    }
    for input in [
        r#"{"a":{"code":"B20","identifiers":[{"mrn":7}]},"b":{"code":"E11","identifiers":[{"mrn":8}]}}"#,
        r#"{"patients":[{"mrn":7},{"mrn":8,"code":"E11"}],"series":[{"author":{"mrn":8},"code":["B20","J45"]}]}"#,
    ] {
        let shown = run_with("mrn=person; code=keep", &["8"]).hide(input);
        assert!(!shown.contains("B20") && shown.contains("E11"), "{shown}");
    }
    let page = json!({"code": "OK", "results": [{"mrn": 7}]});
    let shown = run_with("mrn=person; code=keep", &[]).json(&page);
    assert_eq!(shown, json!({"code": "OK", "results": []}));
}

#[test]
fn a_name_in_place_of_an_id_does_not_pass_for_another_person() {
    for id in ["Boris Erasmus", "8;#Boris Erasmus"] {
        let mut run = run_with("patient_id=person keep; code=keep", &[id]);
        assert_eq!(run.hide(&json!({"patient_id": id, "code": "B20"}).to_string()), "");
    }
}

#[test]
fn the_id_of_a_patients_inner_person_is_not_another_patients() {
    let record = json!({"id": 7, "dob": "1980-05-15", "code": "E11", "person": {"id": 8, "last_name": "Lindqvist"}});
    let shown = run_with("id=person; dob=birthday; last_name=name; code=keep", &["7"]).json(&record);
    assert!(shown["code"] == "E11" && shown.get("person").is_none(), "{shown}");
}
