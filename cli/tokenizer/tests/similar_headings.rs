//! A value gets the rule of its own heading, although another one resembles it or has taken its place.

use serde_json::json;
use symbolon_tokenizer::{Error, KeyVersion, Rule};

use crate::{Run, rules};

const FIELDS: &str = "id=person keep; name=remove; code=keep; Guardian?=keep";

#[test]
fn a_second_header_is_noticed_although_a_heading_has_a_digit() {
    for header in [
        "patient_id,hba1c,surname",
        "spo2,patient_id,surname",
        "mrn,q101,2025 visits",
        "key2,hba1c,Nachname",
    ] {
        let table = format!("id,name,code\n1,Ann,B20\n{header}\n2,6.5,Lee\n");
        let result = Run::new(FIELDS).stream(table.as_bytes(), None, 64);
        assert!(matches!(result, Err(Error::OtherHeader(3))), "{header}");
    }
    let table = b"id,name,code\n1,Ann,B20\nKode,Navn1,Felt1\n2,6.5,Lee\n";
    let result = Run::with_keys(rules(FIELDS), false, KeyVersion::Two).stream(table, None, 64);
    assert!(matches!(result, Err(Error::OtherHeader(3))));
    for record in [
        "P2,Main Street,ID",
        "bray,Ismail10,ID",
        "P2,email,patient_id",
        "user12,flu,active",
    ] {
        let table = format!("id,name,code\nP1,Ann,B20\n{record}\n");
        assert_eq!(
            Run::new("id=person; name=name; code=keep").hide(&table).lines().count(),
            3,
            "{record}"
        );
    }
}

#[test]
fn a_later_header_is_followed_if_only_signs_tell_its_columns_apart() {
    let mut rules = rules("id=person keep; NEUT#=keep");
    rules.add(Rule::new("NEUT%", "keep").unwrap());
    let shown = Run::with_rules(rules, false).hide("id,NEUT#,NEUT%\n1,0.4,60\nid,NEUT%,NEUT#\n2,55,0.3\n");
    assert_eq!(shown, "id,NEUT#,NEUT%\n1,0.4,60\n2,0.3,55\n");
}

#[test]
fn a_rule_does_not_match_the_name_that_hides_a_heading() {
    let shown = Run::new(&format!("{FIELDS}; Column3=keep")).hide("id,code,Ann Smith\n1,B20,Tom Miller\n");
    assert_eq!(shown, "id,code,column 3\n1,B20,\n");
}

#[test]
fn a_member_is_not_kept_by_the_rule_for_its_neighbour() {
    let shown = Run::new(FIELDS).json(&json!({"id": 1, "Guardian?": "yes", "Guardian": "Tom Miller", "Code": "B20"}));
    assert_eq!(shown, json!({"id": 1, "Guardian?": "yes", "Code": "B20"}));
}

#[test]
fn a_record_above_the_header_is_an_error_under_any_person_field() {
    for field in ["USUBJID", "NHS Number", "Patientennummer"] {
        let table = format!("1001,Ann Jones,B20\n{field},name,code\n1003,Cy Young,I11\n");
        let result = Run::new(&format!("{field}=person; name=name; code=keep")).stream(table.as_bytes(), None, 64);
        assert!(matches!(result, Err(Error::RecordAboveHeader)), "{field}");
    }
}

#[test]
fn a_map_beside_the_patients_has_their_ids_in_any_spelling_and_not_their_row_numbers() {
    let mut run = Run::with_keys(rules("patient_id=person; code=keep"), true, KeyVersion::Two);
    run.release("1002");
    for key in ["1001", "001001"] {
        let document = json!({"patients": {"1": {"patient_id": 1001}, "2": {"patient_id": 1002}},
            "labs": {key: {"code": "B20"}, "1002": {"code": "I10"}}, "drugs": {"1": {"code": "A10"}}});
        let shown = run.hide(&document.to_string());
        assert!(
            !shown.contains("B20") && shown.contains("I10") && shown.contains("A10"),
            "{shown}"
        );
    }
}

#[test]
fn a_name_or_a_record_number_is_not_kept_by_the_rule_for_a_similar_field() {
    let fields = "Patient #=person keep; unit=keep; code=keep";
    let mut run = Run::with_keys(rules(fields), false, KeyVersion::Two);
    let record = json!({"Patient #": 7, "Patient": "Ann", "Unit #": "U7654321", "insurance": {"code": "W123"}});
    assert_eq!(run.json(&record), json!({"Patient #": 7}));
    assert!(!run.hide("Patient,code\nAnn Lee,B20\n").contains("Lee"));
    let mut run = Run::with_keys(rules(fields), true, KeyVersion::Two);
    run.release("Ann Lee");
    run.release("ANN LEE");
    assert_eq!(run.hide("Patient,code\nAnn Lee,B20\n"), "Patient,code\n");
}

#[test]
fn the_second_line_of_the_last_note_is_no_footer() {
    let hide = |line: &str| {
        Run::new("id=person; note=text").stream(format!("id\tnote\n1\tNo allergies\n{line}\n").as_bytes(), None, 64)
    };
    assert!(matches!(hide("Except penicillin"), Err(Error::WrongCellCount { .. })));
    assert!(hide("(1 row)").is_ok());
}
