//! FHIR resources stay valid and keep their meaning, with today's rules and with copies of the released ones.

use serde_json::{Value, json};
use symbolon_tokenizer::{FHIR_RULES, KeyVersion, RELEASED_FHIR_RULES, Rule, Rules};

use crate::{Run, blank};

/// Returns a run with a new rule set, and one with a set from an earlier release.
fn both_runs(stores_people: bool) -> [Run; 2] {
    [(FHIR_RULES, KeyVersion::Two), (RELEASED_FHIR_RULES, KeyVersion::One)]
        .map(|(rules, version)| Run::with_keys(Rules::parse(rules).unwrap(), stores_people, version))
}

fn about_patient(resource_type: &str, members: Value) -> Value {
    let mut resource = json!({"resourceType": resource_type, "subject": {"reference": "Patient/12345"}});
    resource
        .as_object_mut()
        .unwrap()
        .extend(members.as_object().unwrap().clone());
    resource
}

fn masked() -> Value {
    json!({"extension": [{"url": "http://hl7.org/fhir/StructureDefinition/data-absent-reason", "valueCode": "masked"}]})
}

#[test]
fn a_modifier_stays_or_its_resource_is_left_out() {
    let dosage = json!([{"timing": {"repeat": {"frequency": 1, "frequencyMax": 3, "when": ["HS"]}}}]);
    let with_modifiers = [
        (
            "MedicationRequest",
            json!({"doNotPerform": true, "dosageInstruction": dosage}),
        ),
        ("Observation", json!({"valueQuantity": {"value": 5, "comparator": "<"}})),
        ("Condition", json!({"verificationStatus": {"text": "refuted"}})),
    ];
    let extension = json!([{"url": "not"}]);
    let left_out = [
        json!({"modifierExtension": extension}),
        json!({"dosageInstruction": [{"modifierExtension": extension}]}),
        json!({"contained": [{"resourceType": "Medication", "modifierExtension": extension}]}),
        json!({"notGiven": true}),
    ];
    for mut run in both_runs(false) {
        for (resource_type, members) in &with_modifiers {
            let output = run.json(&about_patient(resource_type, members.clone()));
            assert!(
                members
                    .as_object()
                    .unwrap()
                    .iter()
                    .all(|(name, value)| output[name] == *value),
                "{output}"
            );
        }
        for members in &left_out {
            assert_eq!(
                run.hide(&about_patient("MedicationRequest", members.clone()).to_string()),
                ""
            );
        }
        let mut rules = run.tokenizer.rules().clone();
        rules.set(Rule::new("doNotPerform", "remove").unwrap());
        let order = about_patient("MedicationRequest", json!({"doNotPerform": true}));
        assert_eq!(Run::with_rules(rules, false).hide(&order.to_string()), "");
    }
}

#[test]
fn required_elements_stay_or_are_masked_and_no_real_date_does() {
    let signature = json!([{"when": "2026-03-01T10:57:34Z"}]);
    let appointment = json!({"resourceType": "Appointment", "start": "2026-03-01T10:00:00Z",
        "participant": [{"actor": {"reference": "Patient/12345"}, "status": "accepted"}]});
    for mut run in both_runs(false) {
        let mut provenance = |target: &str| {
            run.json(&json!({"resourceType": "Provenance", "target": [{"reference": target}], "signature": signature}))
        };
        assert_eq!(
            provenance("Patient/12345")["signature"][0],
            json!({"when": "2025-05-27T10:57:34Z"})
        );
        assert_eq!(provenance("Procedure/1")["signature"][0], json!({"_when": masked()}));
        assert_eq!(run.json(&appointment)["start"], "2025-05-27T10:00:00Z");
        assert_eq!(
            run.json(&json!({"resourceType": "PaymentNotice", "created": "2026-03-01"}))["created"],
            "2026"
        );
        let capabilities = json!({"resourceType": "CapabilityStatement", "date": "2026-03-01", "fhirVersion": "4.0.1"});
        assert_eq!(run.json(&capabilities), capabilities);
    }
}

#[test]
fn the_texts_of_codes_lose_their_persons_values() {
    let text = "Call John Bell at 555-123-4567";
    let members = json!({"reasonCode": [{"text": text}], "type": [{"text": text, "coding": [{"system": "http://snomed.info/sct", "display": "Bell's palsy"}]}]});
    for mut run in both_runs(false) {
        let mut encounter = about_patient("Encounter", members.clone());
        encounter["subject"]["display"] = json!("John Bell");
        let output = run.json(&encounter);
        assert_eq!(output["type"][0]["coding"][0]["display"], "Bell's palsy");
        assert!(
            !output.to_string().contains("John") && !output.to_string().contains("4567"),
            "{output}"
        );
        run.json(&json!({"resourceType": "Patient", "id": "12345", "name": [{"family": "Bell", "given": ["John"]}]}));
        assert_eq!(
            blank(run.json(&encounter)["reasonCode"][0]["text"].as_str().unwrap()),
            "Call _ at 721-061-1927"
        );
    }
}

#[test]
fn a_set_from_an_earlier_release_shows_no_more_than_its_user_has_allowed() {
    let rules = RELEASED_FHIR_RULES.replace("\"valueQuantity.value\" = \"keep\"", "");
    let mut run = Run::with_rules(Rules::parse(&rules).unwrap(), false);
    let members = json!({"valueQuantity": {"value": 5, "unit": "g"}, "method": {"text": "x"}});
    let output = run.json(&about_patient("Observation", members));
    assert_eq!(
        (&output["valueQuantity"], &output["method"]),
        (&json!({"unit": "g"}), &Value::Null)
    );
    let own_rules = run.tokenizer.rules().own_rules();
    assert_eq!(own_rules, [Rule::new("valueQuantity.value", "remove").unwrap()]);
}

#[test]
fn references_lead_to_their_resources() {
    let condition = |subject: &str| json!({"resourceType": "Condition", "subject": {"reference": subject}, "recordedDate": "2026-03-01"});
    let patient = json!({"resourceType": "Patient", "id": "12345", "text": {"status": "generated", "div": "Smith"}});
    let mut with_contained = condition("#12345");
    with_contained["contained"] = json!([patient]);
    with_contained["recorder"] = json!({"reference": "Practitioner?identifier=http://npi.example|99%201"});
    let practitioner = json!({"resourceType": "Practitioner", "identifier": [{"value": "99 1"}]});
    let resources = [
        condition("urn:uuid:0a-1"),
        condition("https://fhir.example/r4_x/Patient/12345/_history/2"),
        with_contained,
        condition("Patient/12345/Observation/7"),
        practitioner,
    ];
    let mut entries: Vec<Value> = resources
        .iter()
        .map(|resource| json!({ "resource": resource }))
        .collect();
    entries.push(json!({"fullUrl": "urn:uuid:0a-1", "resource": patient}));
    for mut run in both_runs(false) {
        let entries = run.json(&json!({"resourceType": "Bundle", "entry": entries}))["entry"].take();
        let (token, uuid) = ("TKN-vmdinaeltzj6", entries[5]["fullUrl"].as_str().unwrap());
        assert!(uuid.split('-').map(str::len).eq([17, 4, 4, 4, 12]), "{uuid}");
        let references = [
            uuid.to_owned(),
            format!("https://fhir.example/r4_x/Patient/{token}/_history/2"),
            format!("#{token}"),
        ];
        for (position, reference) in references.iter().enumerate() {
            let resource = &entries[position]["resource"];
            assert_eq!(
                (&resource["subject"]["reference"], &resource["recordedDate"]),
                (&json!(reference), &json!("2025-05-27"))
            );
        }
        let identifier = entries[4]["resource"]["identifier"][0]["value"].as_str().unwrap();
        let expected = format!("Practitioner?identifier=http://npi.example|{identifier}");
        assert_eq!(entries[2]["resource"]["recorder"]["reference"], expected);
        assert_eq!(
            entries[3]["resource"],
            json!({"resourceType": "Condition", "subject": masked()})
        );
        assert_eq!(entries[5]["resource"], json!({"resourceType": "Patient", "id": token}));
    }
}

#[test]
fn with_stored_people_a_resource_whose_patient_is_missing_is_left_out() {
    let subset = json!({"tag": [{"code": "SUBSETTED"}]});
    for mut run in both_runs(true) {
        for (resource, is_shown) in [
            (json!({"resourceType": "Condition", "code": {"text": "Sepsis"}}), false),
            (
                json!({"resourceType": "Appointment", "status": "booked", "meta": subset}),
                false,
            ),
            (
                json!({"resourceType": "Task", "for": {"identifier": {"value": "2"}}}),
                false,
            ),
            (json!({"resourceType": "Patient", "gender": "male"}), false),
            (
                json!({"resourceType": "Task", "for": {"reference": "Patient/2"}}),
                false,
            ),
            (
                json!({"resourceType": "Medication", "status": "active", "meta": subset}),
                true,
            ),
        ] {
            assert_eq!(!run.hide(&resource.to_string()).is_empty(), is_shown, "{resource}");
        }
    }
}

#[test]
fn a_clinical_term_is_not_taken_for_a_name() {
    let concept = |text: &str| json!({"code": {"text": text, "coding": [{"system": "http://loinc.org", "display": text}]}, "note": [{"text": "on Penicillin"}]});
    for mut run in both_runs(false) {
        run.json(&json!({"resourceType": "Patient", "id": "12345", "name": [{"family": "White"}]}));
        let medication = json!({"medicationReference": {"reference": "Medication/1", "display": "Penicillin"}});
        run.json(&about_patient("MedicationRequest", medication));
        for members in ["White blood cell count", "Penicillin"].map(concept) {
            let output = run.json(&about_patient("Observation", members.clone()));
            assert_eq!((&output["code"], &output["note"]), (&members["code"], &members["note"]));
        }
    }
}

#[test]
fn a_version_reveals_no_time_and_a_restored_comma_separates_no_alternatives() {
    let [mut run, _] = both_runs(false);
    let mut patient = |version: &str| {
        run.json(&json!({"resourceType": "Patient", "id": "7", "meta": {"versionId": version}, "name": [{"text": "Doe, Jo"}]}))
    };
    assert_eq!(patient("12")["meta"]["versionId"], "12");
    let shown = patient("MTU0MDU4NTcxOTI2MTUxNDAwMA");
    assert_eq!(blank(shown["meta"]["versionId"].as_str().unwrap()), "_");
    let search = format!("name={}", shown["name"][0]["text"].as_str().unwrap());
    assert_eq!(run.issued.restore_form(&search, true).unwrap(), "name=Doe%5C%2C%20Jo");
}

#[test]
fn a_document_keeps_a_uri_as_its_identifier_and_goes_with_its_erased_subject() {
    let [mut run, _] = both_runs(true);
    let document = json!({"resourceType": "Bundle", "type": "document", "identifier": {"value": "urn:oid:1.2.3"},
        "entry": [{"resource": about_patient("Composition", json!({}))}]});
    assert_eq!(run.hide(&document.to_string()), "");
    run.release("12345");
    let shown = run.json(&document)["identifier"]["value"].as_str().unwrap().to_owned();
    assert!(shown.starts_with("urn:oid:2.25."), "{shown}");
    assert_eq!(
        run.issued.restore(&format!("uri|{shown}")).unwrap(),
        "uri|urn:oid:1.2.3"
    );
}

#[test]
fn an_event_on_an_unknown_day_has_still_happened() {
    for mut run in both_runs(false) {
        let dead = run.json(&json!({"resourceType": "Patient", "id": "1", "_deceasedDateTime": masked()}));
        assert_eq!(dead["_deceasedDateTime"], masked());
        let cured = run.json(&about_patient("Condition", json!({"_abatementDateTime": masked()})));
        assert_eq!(cured["_abatementDateTime"], masked());
    }
}

#[test]
fn references_lead_to_their_resources_even_with_the_rules_of_a_table() {
    let mut rules = Rules::parse(FHIR_RULES).unwrap();
    assert!(rules.conflict_with_fhir(&Rule::new("CITY", "alias").unwrap()));
    assert!(!rules.conflict_with_fhir(&Rule::new("dob", "birthday").unwrap()));
    rules.set(Rule::new("id", "person").unwrap());
    let mut run = Run::with_keys(rules, false, KeyVersion::Two);
    let urn = "urn:uuid:3155007d-6761-4275-bbad-31fba2b09d62";
    let visit = run.json(&about_patient(
        "Encounter",
        json!({"id": "55", "identifier": [{"value": urn}]}),
    ));
    let [id, shown_urn] = [&visit["id"], &visit["identifier"][0]["value"]].map(|text| text.as_str().unwrap());
    for (reference, expected) in [
        ("Encounter/55".to_owned(), format!("Encounter/{id}")),
        (
            "Encounter?part-of=Encounter/55".to_owned(),
            format!("Encounter?part-of=Encounter/{id}"),
        ),
        (
            format!("Encounter?identifier={urn}"),
            format!("Encounter?identifier={shown_urn}"),
        ),
    ] {
        let result = run.json(&about_patient(
            "Observation",
            json!({"encounter": {"reference": reference}}),
        ));
        assert_eq!(result["encounter"]["reference"], expected);
    }
}

#[test]
fn many_resources_do_not_displace_the_names_of_their_patients() {
    let [mut run, _] = both_runs(false);
    let subject = |patient: usize| json!({"reference": format!("Patient/{patient}")});
    for patient in 0..120 {
        run.json(&json!({"resourceType": "Patient", "id": patient.to_string(), "name": [{"family": "Smith"}]}));
        let entry = |number| json!({"resource": {"resourceType": "Observation", "subject": subject(patient), "id": format!("{number:01000}")}});
        run.json(&json!({"resourceType": "Bundle", "entry": (0..256).map(entry).collect::<Vec<_>>()}));
    }
    let allergy = json!({"resourceType": "Condition", "subject": subject(0), "code": {"text": "Smith: penicillin"}});
    assert_eq!(
        blank(run.json(&allergy)["code"]["text"].as_str().unwrap()),
        "_: penicillin"
    );
    assert!(!run.tokenizer.has_lost_texts());
}

#[test]
fn a_rule_for_a_column_shows_no_identifier_or_name() {
    let mut rules = Rules::parse(FHIR_RULES).unwrap();
    for (field, kind) in [("VALUE", "keep"), ("text", "text"), ("telecom.value", "keep")] {
        rules.set(Rule::new(field, kind).unwrap());
    }
    let patient = json!({"resourceType": "Patient", "id": "1", "name": [{"family": "Doe"}],
        "identifier": [{"value": "MR-1"}], "telecom": [{"value": "555"}], "contact": [{"name": {"text": "Ann Roe"}}]});
    let shown = Run::with_keys(rules, false, KeyVersion::Two).json(&patient).to_string();
    assert!(
        !shown.contains("MR-1") && !shown.contains("Roe") && shown.contains(r#""555""#),
        "{shown}"
    );
}

#[test]
fn a_published_date_does_not_reveal_the_shift() {
    let [mut run, _] = both_runs(false);
    let members = json!({"education": [{"publicationDate": "2021-08-06"}],
        "contained": [{"resourceType": "Questionnaire", "status": "active", "date": "2021-08-06"}]});
    let shown = run.json(&about_patient("Immunization", members)).to_string();
    assert!(shown.contains("Questionnaire") && !shown.contains("\"202"), "{shown}");
}

#[test]
fn the_time_at_which_a_drug_was_stored_does_not_reveal_the_shift() {
    let drug = json!({"resourceType": "Medication", "id": "1", "meta": {"lastUpdated": "2023-09-14T20:30:19Z"}});
    for mut run in both_runs(false) {
        assert!(!run.json(&drug).to_string().contains("2023"));
    }
}

#[test]
fn a_task_for_somebody_who_is_only_named_is_left_out() {
    let task = json!({"resourceType": "Task", "for": {"display": "Ann Bell"}, "code": {"text": "Call Bell"}});
    for mut run in both_runs(true) {
        assert_eq!(run.hide(&task.to_string()), "");
    }
}

#[test]
fn a_surname_stays_only_in_the_name_of_a_published_code() {
    let [mut run, _] = both_runs(false);
    run.json(&json!({"resourceType": "Patient", "id": "12345", "name": [{"family": "Bell", "given": ["Ann"]}]}));
    for (system, count) in [("http://snomed.info/sct", 2), ("urn:oid:1.2.840.114350", 0)] {
        let code = json!({"text": "Bell palsy", "coding": [{"system": system, "display": "Bell palsy"}]});
        let shown = run.json(&about_patient("Condition", json!({"code": code}))).to_string();
        assert_eq!(shown.matches("Bell").count(), count, "{shown}");
    }
}

#[test]
fn a_rule_for_a_column_keeps_no_part_of_a_narrative() {
    let mut rules = Rules::parse(FHIR_RULES).unwrap();
    rules.set(Rule::new("status", "keep").unwrap());
    let patient = json!({"resourceType": "Patient", "id": "1", "text": {"status": "generated", "div": "<div/>"}});
    assert!(Run::with_keys(rules, false, KeyVersion::Two).json(&patient)["text"].is_null());
}

#[test]
fn the_answers_to_a_batch_keep_their_positions() {
    let entry = |id: &str| json!({"resource": {"resourceType": "Patient", "id": id, "gender": "male"}});
    let batch = json!({"resourceType": "Bundle", "type": "batch-response", "entry": [entry("1"), entry("2")]});
    for mut run in both_runs(true) {
        run.release("2");
        let entries = &run.json(&batch)["entry"];
        assert_eq!(entries[0]["response"]["status"], "403 Forbidden");
        assert_eq!(entries[1]["resource"]["gender"], "male");
    }
}

#[test]
fn a_recovery_stays_without_its_date_and_an_attachment_finds_its_binary() {
    let [mut run, _] = both_runs(false);
    let condition = json!({"resourceType": "Condition", "abatementDateTime": "2026-03-01"});
    assert_eq!(run.json(&condition)["_abatementDateTime"], masked());

    let url = "urn:uuid:0a1b2c3d-0000-4000-8000-00000000abcd";
    let document = about_patient("DocumentReference", json!({"content": [{"attachment": {"url": url}}]}));
    let shown = run.json(&json!({"resourceType": "Bundle", "entry": [{"fullUrl": url}, {"resource": document}]}));
    let attachment = &shown["entry"][1]["resource"]["content"][0]["attachment"];
    assert_eq!(attachment["url"], shown["entry"][0]["fullUrl"]);
}

#[test]
fn a_note_loses_an_identifier_with_few_digits() {
    let [mut run, _] = both_runs(false);
    run.json(&json!({"resourceType": "Patient", "id": "12345", "name": [{"family": "Lee"}], "identifier": [{"value": "AB12CD"}]}));
    let shown = run.json(&about_patient("Observation", json!({"valueString": "see AB12CD"})));
    assert_eq!(blank(shown["valueString"].as_str().unwrap()), "see _");
}

#[test]
fn the_text_of_a_code_shows_no_real_date_and_no_erased_name() {
    let [mut run, _] = both_runs(false);
    let procedure = about_patient("Procedure", json!({"followUp": [{"text": "ROS 2013-04-10"}]}));
    assert!(!run.json(&procedure).to_string().contains("2013-04-10"));

    let keys = symbolon_tokenizer::Keys::new(crate::key(0), crate::key(32), true, KeyVersion::Two);
    run.tokenizer = symbolon_tokenizer::Tokenizer::new(Rules::parse(FHIR_RULES).unwrap(), keys, false);
    let erased = json!({"resourceType": "Patient", "id": "7", "name": [{"family": "Vance", "given": ["Ulla"]}]});
    let task = json!({"resourceType": "Task", "code": {"text": "Call Ulla Vance"}});
    assert!(blank(&run.hide(&format!("{erased}\n{task}"))).contains(r#""Call _""#));
}

#[test]
fn a_resource_without_one_patient_loses_known_names_in_the_texts_of_codes() {
    let [mut run, _] = both_runs(false);
    for (id, family) in [("1", "Chalmers"), ("2", "Okafor")] {
        run.json(&json!({"resourceType": "Patient", "id": id, "name": [{"family": family, "given": ["Peter"]}]}));
    }
    let participants = ["Patient/1", "Patient/2"].map(|id| json!({"actor": {"reference": id}, "status": "accepted"}));
    let appointment = run.json(&json!({"resourceType": "Appointment", "status": "booked",
        "appointmentType": {"text": "Therapy for Chalmers and Okafor"}, "participant": participants}));
    let text = appointment["appointmentType"]["text"].as_str().unwrap();
    assert_eq!(crate::blank(text), "Therapy for _ and _");
    let slot = run.json(&json!({"resourceType": "Slot", "status": "free", "comment": "Cancelled by Peter Chalmers"}));
    assert_eq!(crate::blank(slot["comment"].as_str().unwrap()), "Cancelled by _");
}

#[test]
fn a_consent_of_a_later_version_is_not_shown_without_its_decision() {
    let [mut run, _] = both_runs(false);
    let consent = json!({"resourceType": "Consent", "status": "active", "decision": "deny"});
    assert_eq!(run.hide(&consent.to_string()), "");
}

#[test]
fn a_resource_that_may_be_an_erased_patient_s_is_left_out_even_without_its_references() {
    let mut rules = Rules::parse(FHIR_RULES).unwrap();
    rules.set(symbolon_tokenizer::Rule::new("participant", "remove").unwrap());
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release("1");
    let participants = ["Patient/1", "Patient/2"].map(|id| json!({"actor": {"reference": id}}));
    let appointment = json!({"resourceType": "Appointment", "status": "booked", "participant": participants});
    assert_eq!(run.hide(&appointment.to_string()), "");
    assert_eq!(
        run.hide(r#"{"resourceType":"Person","name":[{"family":"Lee"}],"gender":"male"}"#),
        ""
    );
    for reference in ["Patient/pat_2", "patient/2", "2", "Patient/2/"] {
        let task = json!({"resourceType": "Task", "status": "ready", "for": {"reference": reference}});
        assert_eq!(run.hide(&task.to_string()), "", "{reference}");
    }
    run.release("2");
    assert_eq!(run.json(&appointment)["status"], "booked");
}

#[test]
fn a_reference_leads_to_an_id_with_a_zero_and_no_url_keeps_a_value() {
    let [mut run, _] = both_runs(false);
    let id = run.json(&json!({"resourceType": "Patient", "id": "1001.0"}))["id"].clone();
    let response = run.json(&json!({"resourceType": "QuestionnaireResponse", "subject": {"reference": "Patient/1001.0"},
        "questionnaire": "https://x.example/form?name=Miller", "encounter": {"reference": "https://x.example/patient/MR-998877/Encounter/3"}}));
    assert_eq!(
        response["subject"]["reference"],
        format!("Patient/{}", id.as_str().unwrap())
    );
    assert!(
        !["Miller", "998877"]
            .iter()
            .any(|value| response.to_string().contains(value)),
        "{response}"
    );
}

#[test]
fn a_rule_for_any_code_does_not_reach_into_a_modifier() {
    let status = json!({"coding": [{"code": "refuted"}]});
    for (field, kind) in [("code", "id"), ("coding.code", "remove"), ("coding", "remove")] {
        for (text, version) in [(FHIR_RULES, KeyVersion::Two), (RELEASED_FHIR_RULES, KeyVersion::One)] {
            let mut rules = Rules::parse(text).unwrap();
            rules.set(Rule::new(field, kind).unwrap());
            let condition = about_patient("Condition", json!({"verificationStatus": status}));
            let shown = Run::with_keys(rules, false, version).json(&condition);
            assert_eq!(shown["verificationStatus"], status, "{field}={kind}");
        }
    }
}

#[test]
fn the_display_of_a_bundled_diagnosis_is_no_identifying_value() {
    let [mut run, _] = both_runs(false);
    let condition = about_patient("Condition", json!({"code": {"text": "Penicillin allergy"}}));
    let reference = json!({"reference": "urn:uuid:1", "display": "Penicillin allergy"});
    let encounter = about_patient("Encounter", json!({"diagnosis": [{"condition": reference}]}));
    let entries = json!([{"fullUrl": "urn:uuid:1", "resource": condition}, {"resource": encounter}]);
    let shown = run.json(&json!({"resourceType": "Bundle", "entry": entries}));
    assert_eq!(shown["entry"][0]["resource"]["code"]["text"], "Penicillin allergy");
}

#[test]
fn the_kept_elements_of_a_write_are_found_by_their_types() {
    let [run, _] = both_runs(true);
    let resource = json!({"resourceType": "Observation", "meta": {"versionId": "3", "tag": [{"code": "a"}]},
        "identifier": [{"value": "b"}], "note": [{"text": "c"}]});
    let resource = symbolon_tokenizer::json::Value::parse(&resource.to_string()).unwrap();
    let kept: Vec<String> = run
        .tokenizer
        .kept_elements(resource)
        .into_iter()
        .map(|(_, text)| text)
        .collect();
    assert_eq!(kept, ["Observation", "a"]);
}

#[test]
fn neither_a_published_period_nor_a_short_id_stays() {
    let [mut run, _] = both_runs(false);
    let report = about_patient("MeasureReport", json!({"period": {"start": "2020-01-01"}}));
    assert!(!run.json(&report).to_string().contains("2019"));
    run.json(&json!({"resourceType": "Patient", "id": "jsmith42", "name": [{"family": "Smith"}]}));
    let composition =
        json!({"resourceType": "Composition", "subject": {"reference": "Patient/jsmith42"}, "title": "For jsmith42"});
    assert_eq!(blank(run.json(&composition)["title"].as_str().unwrap()), "For _");
}

#[test]
fn a_subject_that_is_no_reference_identifies_nobody() {
    for subject in [json!("Patient/7"), Value::Null] {
        for mut run in both_runs(true) {
            let observation = json!({"resourceType": "Observation", "status": "final", "subject": subject});
            assert_eq!(run.hide(&observation.to_string()), "");
        }
    }
}

#[test]
fn a_questionnaire_that_was_filled_in_is_its_patient_s() {
    let [mut run, _] = both_runs(false);
    let shown = run.json(&json!({"resourceType": "Questionnaire", "status": "active",
        "extension": [{"url": "subject", "valueReference": {"reference": "Patient/7"}}],
        "item": [{"linkId": "1", "type": "date", "initial": [{"valueDate": "1974-12-25"}]}]}));
    assert!(shown["item"][0]["initial"][0]["valueDate"].as_str().unwrap() < "1974-12-25");
}

#[test]
fn a_map_of_resources_shows_no_id_as_a_key() {
    let [mut run, _] = both_runs(false);
    let shown = run.json(&json!({"p101": {"resourceType": "Patient", "id": "p101"}}));
    assert_eq!(
        blank(&shown.to_string()),
        r#"{"_":{"resourceType":"Patient","id":"_"}}"#
    );
}

#[test]
fn nothing_reveals_the_shift_or_ties_a_name_to_an_erased_patient() {
    let [mut run, _] = both_runs(true);
    run.release("12345");
    let coverage = json!({"resourceType": "Coverage", "beneficiary": {"reference": "Patient/12345"},
        "subscriber": {"reference": "Patient/7", "display": "Ada Lee"}, "period": {"start": "2026-01-01", "end": "2026-12-31"}});
    let shown = run.json(&coverage);
    assert_eq!(shown["period"], json!({"_end": masked()}));
    assert_eq!(shown["subscriber"]["display"], Value::Null);
    run.release("7");
    let (shown, subscriber) = (run.json(&coverage), run.tokenizer.keys().person_token("7").to_string());
    let display = shown["subscriber"]["display"].as_str().unwrap();
    assert!(blank(display) == "_" && display.starts_with(&subscriber), "{display}");

    let appointment = json!({"resourceType": "Appointment", "slot": [{"reference": "Slot/7"}],
        "participant": [{"actor": {"reference": "Patient/12345"}}]});
    assert_eq!(run.json(&appointment)["slot"], Value::Null);
    let role = json!({"resourceType": "PractitionerRole", "period": {"end": "2021-01-01"}});
    assert_eq!(run.json(&role)["period"], json!({"_end": masked()}));
}

#[test]
fn a_known_value_does_not_pass_as_an_answer_and_a_task_needs_its_patient() {
    let [mut run, _] = both_runs(true);
    run.release("12345");
    run.json(
        &json!({"resourceType": "Patient", "id": "12345", "name": [{"family": "Lee"}],
        "identifier": [{"value": "6001234"}], "address": [{"line": ["Rose Cottage"]}]}),
    );
    for value in [
        json!({"valueInteger": 6_001_234}),
        json!({"valueCodeableConcept": {"text": "Rose Cottage"}}),
    ] {
        let shown = run.hide(&about_patient("Observation", value).to_string());
        assert!(
            shown.contains("Observation") && !shown.contains("6001234") && !shown.contains("Rose"),
            "{shown}"
        );
    }
    let benefit = about_patient(
        "ExplanationOfBenefit",
        json!({"benefitPeriod": {"start": "2026-01-01"}}),
    );
    assert_eq!(run.json(&benefit)["benefitPeriod"], Value::Null);
    assert_eq!(
        run.hide(r#"{"resourceType":"Task","encounter":{"reference":"Encounter/1"}}"#),
        ""
    );
}

#[test]
fn a_conditional_reference_and_an_attachment_lead_to_their_resources() {
    let [mut run, _] = both_runs(false);
    let identifier = json!([{"system": "2.16.840.1.113883.4.6", "value": "999"}]);
    let doctor =
        run.json(&json!({"resourceType": "Practitioner", "identifier": identifier, "name": [{"family": "Roe"}]}));
    let doctors = ["identifier=2.16.840.1.113883.4.6|999", "family=Roe"]
        .map(|query| json!({"reference": format!("Practitioner?{query}")}));
    let shown = run.json(&json!({
        "resourceType": "Patient", "id": "1", "generalPractitioner": doctors,
        "managingOrganization": {"reference": "Organization?name=General%20Hospital"},
        "contained": [{"resourceType": "Binary", "id": "b", "contentType": "image/png"}], "photo": [{"url": "#b"}],
    }));
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    for (reference, expected) in [
        (
            &shown["managingOrganization"]["reference"],
            "Organization?name=General%20Hospital".to_owned(),
        ),
        (
            &shown["generalPractitioner"][0]["reference"],
            format!(
                "Practitioner?identifier=2.16.840.1.113883.4.6|{}",
                text(&doctor["identifier"][0]["value"])
            ),
        ),
        (
            &shown["generalPractitioner"][1]["reference"],
            format!("Practitioner?family={}", text(&doctor["name"][0]["family"])),
        ),
        (
            &shown["photo"][0]["url"],
            format!("#{}", text(&shown["contained"][0]["id"])),
        ),
    ] {
        assert_eq!(text(reference), expected);
    }
}

#[test]
fn the_display_of_a_finding_is_no_personal_value() {
    let [mut run, _] = both_runs(false);
    run.json(&json!({"resourceType": "Patient", "id": "12345", "name": [{"family": "Smith"}]}));
    run.json(&about_patient(
        "Encounter",
        json!({"diagnosis": [{"condition": {"display": "Chest pain"}}]}),
    ));
    let conclusion = "Blood panel is normal, no chest pain";
    let report = json!({"contained": [{"resourceType": "ServiceRequest", "id": "o1"}], "conclusion": conclusion,
        "basedOn": [{"reference": "#o1", "display": "Blood panel"}]});
    assert_eq!(
        run.json(&about_patient("DiagnosticReport", report))["conclusion"],
        conclusion
    );
}

#[test]
fn the_name_in_a_removed_patient_is_still_replaced_elsewhere() {
    let mut rules = Rules::parse(FHIR_RULES).unwrap();
    rules.set(Rule::new("Patient", "remove").unwrap());
    let mut run = Run::with_keys(rules, false, KeyVersion::Two);
    let patient = json!({"resourceType": "Patient", "id": "12345", "name": [{"family": "Smith"}]});
    let condition = about_patient("Condition", json!({"code": {"text": "HIV of Smith"}}));
    let shown = run.json(&json!({"resourceType": "Bundle", "entry": [{"resource": patient}, {"resource": condition}]}));
    assert_eq!(
        blank(shown["entry"][0]["resource"]["code"]["text"].as_str().unwrap()),
        "HIV of _"
    );
}

#[test]
fn a_conditional_reference_keeps_a_hospitals_name_but_not_the_patients() {
    let [mut run, _] = both_runs(false);
    for (name, expected) in [
        ("General+Hospital", "General%20Hospital"),
        ("Quux%20Family%20Trust", "_"),
    ] {
        let shown = run.json(
            &json!({"resourceType": "Patient", "id": "1", "name": [{"family": "Quux"}],
            "managingOrganization": {"reference": format!("Organization?name={name}")}}),
        );
        let reference = shown["managingOrganization"]["reference"].as_str().unwrap();
        assert_eq!(blank(reference), format!("Organization?name={expected}"));
    }
}

#[test]
fn tags_and_media_types_lose_the_patients_values_and_a_task_needs_its_patient() {
    let [mut run, _] = both_runs(false);
    run.json(&json!({"resourceType": "Patient", "id": "12345", "identifier": [{"value": "MR778899"}]}));
    let attachment = json!({"contentType": "text/plain; name=Quux.txt; charset=utf-8"});
    let document = json!({"meta": {"tag": [{"code": "MR778899"}]}, "content": [{"attachment": attachment}]});
    let shown = run.json(&about_patient("DocumentReference", document)).to_string();
    assert!(
        shown.contains("utf-8") && !shown.contains("Quux") && !shown.contains("MR778899"),
        "{shown}"
    );

    run.json(&about_patient(
        "ServiceRequest",
        json!({"supportingInfo": [{"display": "Penicillin allergy"}, {"display": "Mary Roe"}]}),
    ));
    assert_eq!(
        blank(&run.prompt("Penicillin allergy, Mary Roe")),
        "Penicillin allergy, _"
    );

    let [mut run, _] = both_runs(true);
    let task = json!({"resourceType": "Task", "focus": {"reference": "ServiceRequest/s1"}, "code": {"text": "HIV"}});
    assert_eq!(run.hide(&task.to_string()), "");
}

#[test]
fn an_extension_turns_neither_into_an_allergy_nor_into_a_death() {
    let [mut run, _] = both_runs(false);
    let url = "http://hl7.org/fhir/StructureDefinition/allergyintolerance-substanceExposureRisk";
    let allergy = about_patient("AllergyIntolerance", json!({"extension": [{"url": url}]}));
    assert_eq!(run.hide(&allergy.to_string()), "");
    let absent = json!({"extension": [{"valueCode": "not-applicable"}]});
    let shown = run.json(&json!({"resourceType": "Patient", "id": "1", "_deceasedDateTime": absent}));
    assert!(!shown.to_string().contains("deceased"), "{shown}");
}

#[test]
fn the_identifiers_of_results_do_not_displace_the_record_number() {
    let [mut run, _] = both_runs(false);
    run.json(
        &json!({"resourceType": "Patient", "id": "12345", "name": [{"family": "Smith"}],
        "identifier": [{"value": "MR874512"}]}),
    );
    for number in 0..300 {
        run.json(&about_patient(
            "Observation",
            json!({"identifier": [{"value": format!("ACC000{number}")}]}),
        ));
    }
    let shown = run.json(&about_patient(
        "Observation",
        json!({"note": [{"text": "of MR874512"}]}),
    ));
    assert_eq!(blank(shown["note"][0]["text"].as_str().unwrap()), "of _");
}

#[test]
fn a_nickname_alone_does_not_let_a_note_pass() {
    let [mut run, _] = both_runs(false);
    let patient = |name: Value| json!({"resourceType": "Patient", "id": "12345", "name": [name]}).to_string();
    let note = about_patient("Condition", json!({"note": [{"text": "Mr Miller has a rash"}]})).to_string();
    run.hide(&patient(json!({"use": "nickname", "given": ["Bob"]})));
    assert!(!run.hide(&note).contains("rash"));
    run.hide(&patient(json!({"family": "Miller"})));
    let shown = run.hide(&note);
    assert!(shown.contains("rash") && !shown.contains("Miller"), "{shown}");
}

#[test]
fn a_question_keeps_the_name_of_a_ward_but_not_of_a_person() {
    let [mut run, _] = both_runs(false);
    let locations = ["Intensive Care", "Home of Ann Lee"]
        .map(|name| json!({"location": {"reference": "Location/1", "display": name}}));
    run.json(&about_patient("Encounter", json!({"location": locations})));
    run.json(&json!({"resourceType": "Patient", "id": "12345", "name": [{"family": "Lee", "given": ["Ann"]}]}));
    let item =
        json!({"linkId": "1", "type": "boolean", "text": "Was it at the home of Ann Lee, or in intensive care?"});
    let shown = run.json(&json!({"resourceType": "Questionnaire", "status": "active", "item": [item]}));
    assert_eq!(
        blank(shown["item"][0]["text"].as_str().unwrap()),
        "Was it at the _, or in intensive care?"
    );
}
