//! A prompt loses a birthday or a regrouped identifier near its person, and keeps ordinary words and codes.

use serde_json::json;
use symbolon_tokenizer::KeyVersion;

use crate::{Run, blank, rules};

fn run_with_namesakes(stores_people: bool) -> Run {
    let fields = "id=person keep; name=name; dob=birthday; insurance_id=id; status_id=id; visit_id=id; code=keep";
    let mut run = Run::with_keys(rules(fields), stores_people, KeyVersion::Two);
    run.release("48101");
    run.json(&json!([
        {"id": 48101, "name": "John Smith", "dob": "1980-05-15", "status_id": "never"},
        {"id": 48102, "name": "John Smith", "dob": "1950-01-02"},
        {"id": 48103, "name": "Eve Stone", "dob": "1961-03-04", "insurance_id": "XYZ884210397"},
    ]));
    run
}

#[test]
fn a_birthday_is_replaced_beside_a_shared_name_a_kept_id_and_an_erased_person() {
    for stores_people in [false, true] {
        let mut run = run_with_namesakes(stores_people);
        for (prompt, year) in [
            ("John Smith, born 1950-01-02", "1950"),
            ("John Smith,4711,3,1950-01-02", "1950"),
            ("patient 48101, born May 15, 1980", "1980"),
            ("Eve Stone, born 1961-03-04", "1961"),
            ("Patient(name='Eve Stone', dob=datetime.date(1961, 3, 4))", "1961"),
        ] {
            assert!(!run.prompt(prompt).contains(year), "{prompt}");
        }
        for prompt in ["Who came on 1950-01-02?", "patient 48101 came on 1961-03-04"] {
            assert_eq!(run.prompt(prompt), prompt);
        }
    }
}

#[test]
fn an_identifier_with_other_punctuation_is_replaced_anywhere_but_no_measurement() {
    let mut run = run_with_namesakes(false);
    for prompt in [
        "Eve Stone, policy XYZ-884-210-397 or XYZ 884210397",
        "Is 12 xyz 884/210/397 4 valid?",
        "1.XYZ-884210397",
        "XYZ_884210397",
        "XYZ - 884210397",
    ] {
        let shown = run.prompt(prompt);
        assert!(
            !shown.to_lowercase().contains("xyz") && !shown.contains("884"),
            "{shown}"
        );
    }
    run.json(&json!({"id": 48101, "visit_id": "P1234567", "insurance_id": "2026030110"}));
    run.json(&json!({"id": 48101, "visit_id": "B121000"}));
    for prompt in [
        "p 1234567.5",
        "p 1.234567",
        "on 2026-03-01 10:45",
        "on 2026-03-01 10 came",
        "B12 1000 mcg daily",
        "XYZ 884-210397b",
    ] {
        assert!(!run.prompt(prompt).contains("TKN"), "{prompt}");
    }
}

#[test]
fn a_birthday_that_many_people_have_is_replaced_beside_any_of_them() {
    let mut run = run_with_namesakes(false);
    let people = (1000..1200).map(|id| json!({"id": id, "name": format!("Ann Lee{}", id / 2), "dob": "1990-01-01"}));
    run.json(&people.collect());
    for id in 1000..1200 {
        for prompt in [
            format!("patient {id}, born 1990-01-01"),
            format!("Ann came. Mrs Lee{} was born 1990-01-01", id / 2),
            format!("Ann Lee{}, born 1990-01-01", id / 2),
        ] {
            assert!(!run.prompt(&prompt).contains("1990"), "{prompt}");
        }
    }
}

#[test]
fn a_word_that_is_the_id_of_a_choice_stays() {
    let mut run = Run::with_keys(
        rules("patient_id=person; id=id; username=id; name=name"),
        false,
        KeyVersion::Two,
    );
    run.json(&json!([{"id": "never"}, {"patient_id": 7, "id": "annlee", "username": "sunshine"}]));
    assert_eq!(blank(&run.prompt("never tell annlee or sunshine")), "never tell _ or _");
    run.json(&json!([{"id": "bobray", "name": "Bob Ray"}, {"id": "kXqPzRtLmWv"}]));
    assert_eq!(blank(&run.prompt("bobray has kXqPzRtLmWv")), "_ has _");
}

#[test]
fn the_key_of_a_choice_and_a_kept_code_stay() {
    let mut run = run_with_namesakes(false);
    run.json(&json!({"id": 48101, "visit_id": 12913, "code": "rs12913"}));
    run.json(&json!({"id": 48101, "visit_id": "00001", "code": "HLA00001"}));
    run.lookups.is_from_program = true;
    for prompt in ["Never change a dose", "rs12913", "HLA00001"] {
        assert_eq!(run.prompt(prompt), prompt);
    }
}

#[test]
fn the_name_of_a_place_or_a_condition_leaves_its_ordinary_words_in_notes() {
    let fields = "id=person; patient_id=person; name=name; care_home_name=name; dob=birthday; note=text";
    let note = "Ann needs care at home for her heart, not at Oak Care Home. Oak called.";
    for member in [
        json!({"care_home": {"name": "Oak Care Home"}, "primary_condition": {"name": "Heart Failure"}}),
        json!({"care_home_name": "Oak Care Home"}),
    ] {
        let mut record = json!({"id": 7, "name": "Ann Lee", "dob": "1980-05-15", "note": note});
        record
            .as_object_mut()
            .unwrap()
            .extend(member.as_object().unwrap().clone());
        let shown = Run::with_keys(rules(fields), false, KeyVersion::Two).json(&record);
        assert_eq!(
            blank(shown["note"].as_str().unwrap()),
            "_ needs care at home for her heart, not at _. _ called."
        );
    }
    let shown = Run::with_keys(rules(fields), false, KeyVersion::Two).json(&json!({
        "patients": [{"id": 7, "name": "Ann Lee", "dob": "1980-05-15"}],
        "conditions": [{"patient_id": 7, "name": "Heart Failure", "note": "Ann has a weak heart"}],
    }));
    assert_eq!(
        blank(shown["conditions"][0]["note"].as_str().unwrap()),
        "_ has a weak heart"
    );
}

#[test]
fn a_surname_that_is_a_word_for_a_place_is_replaced() {
    let mut run = Run::with_keys(
        rules("id=person; name=name; dob=birthday; note=text"),
        false,
        KeyVersion::Two,
    );
    let record = json!({"id": 7, "name": "Ann Lee", "dob": "1980-05-15", "ward": {"name": "Tommy Day"}, "note": "Mr Day called"});
    assert_eq!(blank(run.json(&record)["note"].as_str().unwrap()), "Mr _ called");
}

#[test]
fn a_birthday_among_variables_is_replaced_wherever_its_name_is() {
    for members in [
        r#"{"first_name":"Eve","last_name":"Stone","dob":"1961-03-04"}"#,
        r#"{"dob":"1961-03-04","patient":"Eve Stone"}"#,
    ] {
        for request in [
            format!(r#"{{"prompt":{{"variables":{members}}}}}"#),
            format!(r#"{{"metadata":{members}}}"#),
        ] {
            let mut run = run_with_namesakes(false);
            run.lookups.is_from_program = true;
            let shown = symbolon_tokenizer::prompt::rewrite(&request, &mut |text| Ok(run.prompt(text))).unwrap();
            assert!(!shown.contains("1961") && !shown.contains("Stone"), "{shown}");
        }
    }
}
