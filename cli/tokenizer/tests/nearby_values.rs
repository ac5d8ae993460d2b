//! A prompt loses a birthday or a regrouped identifier near its person, and keeps ordinary words and codes.

use serde_json::json;
use symbolon_tokenizer::KeyVersion;

use crate::{Run, rules};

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
fn an_identifier_with_other_punctuation_is_replaced_beside_its_person() {
    let shown = run_with_namesakes(false).prompt("Eve Stone, policy XYZ-884-210-397 or XYZ 884210397");
    assert!(!shown.contains("XYZ"), "{shown}");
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
