//! The fields beside an `id` say whether it is a person's, whatever the words of the request are.

use serde_json::json;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::proposal::Sample;
use symbolon_tokenizer::{Evidence, FieldList, ImpliedOwner, KeyVersion, NoticeKind, Outcome, Rules};

use crate::{Run, rules};

/// Returns rules that have learned the forms of these `records`.
fn rules_for(records: serde_json::Value) -> Rules {
    let (mut rules, mut sample) = (
        rules("id=person; name=name; dob=birthday; code=keep; dose=keep; day=date"),
        Sample::default(),
    );
    sample.add(&Value::parse(&records.to_string()).unwrap().into());
    rules.record_forms.learn(&sample.forms, None, true);
    rules
}

/// Returns a run that knows patients and drugs, and has the keys of the people with these ids.
fn clinic(released: &[&str]) -> Run {
    let patient = json!({"id": 1, "name": "Ann Lee", "dob": "1980-05-15", "code": "B20"});
    let drug = json!({"id": 1, "name": "Aspirin", "dose": 5, "day": "2026-03-01"});
    let mut run = Run::with_keys(rules_for(json!([patient, drug])), true, KeyVersion::Two);
    released.iter().for_each(|id| run.release(id));
    run
}

/// Returns what remains of a `record` whose request has named the person `id`.
fn answer(run: &mut Run, (id, evidence): (&str, Evidence), record: &serde_json::Value) -> Option<serde_json::Value> {
    let (record, id) = (Value::parse(&record.to_string()).unwrap(), id.to_owned());
    let document = run
        .tokenizer
        .plan_response(record.into(), Some(&ImpliedOwner { id, evidence }), false);
    match run.tokenizer.tokenize(&document, &run.lookups, &mut Vec::new()) {
        Outcome::Shown(value) => Some(serde_json::from_str(&value.to_json()).unwrap()),
        Outcome::LeftOut => None,
    }
}

#[test]
fn a_sample_says_which_fields_are_a_persons() {
    let rules = rules_for(json!([
        {"id": 1, "name": {"last_name": "Lee"}, "ward": 3, "insurer": {"id": 9, "plan": "A"}},
        {"id": 1, "name": "Lee", "ward": 3, "floor": 2},
        {"id": 4, "patient_id": 1, "day": "2026-03-01", "Ann Lee": 1},
    ]));
    assert_eq!(rules.record_forms.person.names(), ["insurer", "name", "ward"]);
    let others: Vec<_> = rules.record_forms.others.iter().map(FieldList::names).collect();
    assert_eq!(others, [vec!["floor", "name", "ward"], vec!["plan"], vec!["day"]]);
    assert_eq!(Rules::parse(&rules.to_toml()).unwrap(), rules);
    assert!(Rules::parse("other_records = [['dose']]\n[fields]").is_err());
    // Without any better sign, the sample's only form is the people's.
    let rules = rules_for(json!({"id": 1, "code": "B20"}));
    assert_eq!(rules.record_forms.person.names(), ["code"]);
}

#[test]
fn a_thing_belongs_to_the_requested_person_and_not_to_the_one_with_its_id() {
    let drug = json!({"id": 3, "name": "Aspirin", "dose": 5, "day": "2026-03-01"});
    let request = ("8", Evidence::Weak);
    let shown = answer(&mut clinic(&["8"]), request, &drug).unwrap();
    assert_ne!(shown["id"], clinic(&["3"]).json(&json!({"id": 3}))["id"]);
    let patient = clinic(&["8"]).json(&json!({"id": 8, "dob": "1980-05-15", "day": "2026-03-01"}));
    assert_eq!(shown["day"], patient["day"]);
    assert_eq!(answer(&mut clinic(&["3"]), request, &drug), None);
    for document in [json!(drug), json!({"first": drug})] {
        assert_eq!(clinic(&["3"]).hide(&document.to_string()), "");
    }
    assert_eq!(clinic(&["3"]).hide("id,dose\n3,5\n"), "id,dose\n");
}

#[test]
fn a_record_of_an_unknown_form_is_left_out_unless_something_shows_that_it_is_a_person() {
    let mut run = clinic(&["3", "8"]);
    let unknown = json!({"id": 3, "name": "East Wing", "floor": 2});
    assert_eq!(run.hide(&unknown.to_string()), "");
    let notices = run.tokenizer.take_notices();
    assert!(notices.iter().any(|notice| notice.kind == NoticeKind::UnknownForm));
    assert_eq!(answer(&mut run, ("8", Evidence::Weak), &unknown), None);

    let token = run.json(&json!({"id": 3}))["id"].clone();
    let listed = answer(&mut run, ("", Evidence::ListOfPeople), &unknown);
    assert_eq!(listed.unwrap()["id"], token);
    assert_eq!(run.json(&json!({"patients": [unknown]}))["patients"][0]["id"], token);
    for person in [
        json!({"id": 3, "code": "B20"}),
        json!({"id": 3, "dob": "1980-05-15", "floor": 2}),
        json!({"id": 3, "profile": {"dob": "1980-05-15"}}),
    ] {
        assert_eq!(run.json(&person)["id"], token, "{person}");
    }
}

#[test]
fn a_few_fields_of_a_thing_do_not_hide_that_a_record_may_be_a_person() {
    let record = json!({"id": 7, "dose": 5});
    for evidence in [Evidence::Weak, Evidence::People] {
        assert_eq!(answer(&mut clinic(&["8"]), ("8", evidence), &record), None);
        assert!(answer(&mut clinic(&["7", "8"]), ("8", evidence), &record).is_some());
    }
    assert!(answer(&mut clinic(&["7"]), ("", Evidence::ListOfPeople), &record).is_some());
}

#[test]
fn a_name_inside_a_thing_does_not_make_it_a_person_and_a_deletion_keeps_the_token() {
    let drug = json!({"id": 3, "dose": [{"name": "Morning"}]});
    assert_eq!(clinic(&["3"]).hide(&drug.to_string()), "");
    let rules = rules_for(json!([{"id": 1, "dob": "1980-05-15"}, {"id": 2, "deleted": true}]));
    assert_eq!(rules.record_forms.others, []);
}

#[test]
fn a_booking_a_doctor_and_a_joined_visit_are_not_the_person_with_their_id() {
    let booking = json!({"id": 7, "day": "2026-03-01", "client": {"id": 9, "dob": "1980-05-15"}});
    let mut run = Run::with_keys(rules_for(booking.clone()), true, KeyVersion::Two);
    run.release("9");
    assert!(run.json(&booking)["day"].is_string());

    let mut run = Run::with_keys(rules("id=person; last_name=name; dob=birthday"), false, KeyVersion::Two);
    let record = json!({"id": 7, "last_name": "Lee"});
    let token = run.json(&record)["id"].clone();
    assert_ne!(answer(&mut run, ("", Evidence::Staff), &record).unwrap()["id"], token);
    assert_ne!(run.json(&json!({"doctors": [record]}))["doctors"][0]["id"], token);
    assert_eq!(answer(&mut run, ("", Evidence::OtherTable), &record), None);
}

#[test]
fn a_result_and_an_appointment_do_not_get_the_token_of_the_patient_with_their_id() {
    let mut run = Run::with_keys(rules("id=person; patient_name=name"), false, KeyVersion::Two);
    let token = run.json(&json!({"id": 9}))["id"].clone();
    assert_ne!(
        answer(&mut run, ("7", Evidence::Weak), &json!({"id": 9})).unwrap()["id"],
        token
    );
    let appointment = json!({"id": 9, "patient_name": "Ann Lee"});
    assert_eq!(answer(&mut run, ("", Evidence::UnknownOwner), &appointment), None);
}

#[test]
fn the_fields_in_a_group_belong_to_the_form() {
    let contact = json!({"id": 1, "properties": {"name": "Ann Lee", "dob": "1980-05-15"}});
    let ticket = json!({"id": 1, "properties": {"name": "Refill", "code": "B20"}});
    let mut run = Run::with_keys(rules_for(json!([contact, ticket])), true, KeyVersion::Two);
    run.release("1");
    assert!(answer(&mut run, ("", Evidence::Weak), &contact).is_some());
    assert!(answer(&mut run, ("", Evidence::Weak), &ticket).is_none());
}

#[test]
fn a_drug_with_a_name_belongs_only_to_the_patient_inside_it() {
    let patient = json!({"data": {"type": "patients", "id": 7}});
    for drug in [
        json!({"id": 8, "name": "Aspirin", "dose": 5, "day": "2026-03-01", "patient": {"id": 7}}),
        json!({"__typename": "Prescription", "id": 8, "name": "Aspirin", "patient": {"id": 7}}),
        json!({"type": "drugs", "id": 8, "attributes": {"name": "Aspirin"}, "relationships": {"patient": patient}}),
    ] {
        assert!(
            answer(&mut clinic(&["7"]), ("", Evidence::Weak), &drug).is_some(),
            "{drug}"
        );
        assert!(
            answer(&mut clinic(&["8"]), ("", Evidence::Weak), &drug).is_none(),
            "{drug}"
        );
    }
}

#[test]
fn an_appointment_with_a_surname_is_not_the_patient_with_its_id() {
    let mut rules = rules_for(json!({"id": 1, "last_name": "Lee", "dob": "1980-05-15"}));
    rules.set(symbolon_tokenizer::Rule::new("last_name", "name").unwrap());
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release("8");
    let request = ("", Evidence::UnknownOwner);
    assert!(
        answer(
            &mut run,
            request,
            &json!({"id": 8, "last_name": "Roe", "day": "2026-03-01"})
        )
        .is_none()
    );
    assert!(answer(&mut run, request, &json!({"id": 8, "last_name": "Roe"})).is_some());
}

#[test]
fn a_record_that_could_be_from_either_table_is_left_out() {
    let patient = json!({"id": 1, "name": "Ann Lee", "dob": "1980-05-15", "code": "B20"});
    let visit = json!({"id": 1, "patient_id": 2, "code": "B20", "day": "2026-03-01"});
    let mut run = Run::with_keys(rules_for(json!([patient, visit])), true, KeyVersion::Two);
    run.release("1");
    let selection = json!({"id": 1, "code": "B20"});
    assert_eq!(run.hide(&selection.to_string()), "");
    assert!(answer(&mut run, ("", Evidence::ListOfPeople), &selection).is_some());

    let mut run = Run::with_keys(
        rules("id=person; patient_name=name; dob=birthday"),
        true,
        KeyVersion::Two,
    );
    run.release("1");
    let appointment = json!({"id": 1, "patient_name": "Bo Ray", "dob": "1975-11-02"});
    assert_eq!(answer(&mut run, ("", Evidence::UnknownOwner), &appointment), None);
}

#[test]
fn a_listed_drug_is_no_person_in_a_file_either() {
    let patient = json!({"id": 1, "name": "Ann Lee", "dob": "1980-05-15"});
    let drug = json!({"id": 1, "name": "Aspirin", "dose": 5});
    let mut run = Run::with_keys(rules_for(json!([patient, drug])), false, KeyVersion::Two);
    let keys = symbolon_tokenizer::Keys::new(crate::key(0), crate::key(32), false, KeyVersion::Two);
    run.tokenizer = symbolon_tokenizer::Tokenizer::new(run.tokenizer.rules().clone(), keys, false);
    assert_ne!(run.json(&drug)["id"], run.json(&patient)["id"]);
    assert_eq!(run.json(&json!({"id": 1, "dose": 5}))["id"], run.json(&patient)["id"]);
}

#[test]
fn mongodbs_key_does_not_take_the_place_of_the_persons_id() {
    let patient = json!({"_id": "6b3cea17e9ecbeea1d52d079", "id": 1, "name": "Ann Lee", "dob": "1980-05-15"});
    let mut rules = Rules::parse(&rules_for(patient.clone()).to_toml()).unwrap();
    rules.set(symbolon_tokenizer::Rule::new("patient_id", "person").unwrap());
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    ["1", "6b3cea17e9ecbeea1d52d079"].iter().for_each(|id| run.release(id));
    let visit = run.json(&json!({"id": 5, "patient_id": 1, "patient": patient}));
    assert_eq!(visit["patient"]["name"], run.json(&patient)["name"]);
    assert_eq!(
        run.hide(r#"{"_id": "6b3cea17e9ecbeea1d52d079", "dob": "1980-05-15"}"#),
        ""
    );
}

#[test]
fn a_generated_key_does_not_take_the_place_of_the_id_in_the_sample() {
    let key = "65a1b2c3d4e5f60718293a4b";
    let mut run = clinic(&[key, "3"]);
    assert_eq!(run.hide(&json!({"_id": key, "code": "B20"}).to_string()), "");
    assert_eq!(run.json(&json!({"_id": key, "id": 3, "code": "B20"}))["code"], "B20");
    let patient = json!({"id": 3, "dob": "1980-05-15", "insurance": {"_id": key, "code": "A"}});
    assert_eq!(run.json(&patient)["insurance"]["code"], "A");
    assert_eq!(
        run.json(&json!({"_id": key, "code": "A", "patient": patient}))["code"],
        "A"
    );
    assert_eq!(run.json(&json!({"_id": 3, "code": "B20"}))["code"], "B20");
}

#[test]
fn the_contacts_in_a_sample_do_not_shape_a_persons_record() {
    let rules = rules_for(json!([
        {"id": 1, "name": "Ann Lee", "dob": "1980-05-15"},
        {"id": 4, "patient_id": 1, "full_name": "Bob Lee", "phone": "617-555-0142"},
    ]));
    assert_eq!(rules.record_forms.person.names(), ["dob", "name"]);
}
