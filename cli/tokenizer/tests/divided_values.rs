//! A value is replaced, or nothing is shown, if its layout differs from that of a plain record.

use serde_json::json;
use symbolon_tokenizer::{Error, FHIR_RULES, Format, KeyVersion, Rules};

use crate::{Run, blank, rules};

const PATIENTS: &str = r#"[{"id":7,"first_name":"Marta","last_name":"Kowalczyk","dob":"1980-05-15","phone":"(415) 555-2671"},
    {"id":8,"first_name":"Tobias","last_name":"van Lind"},{"id":9,"first_name":"Baby","last_name":"Girl","address":"Nursing home"}]"#;

fn run_with_patients() -> Run {
    let fields = "id=person; first_name=name; last_name=name; dob=birthday; phone=number; address=alias; note=text";
    let mut run = Run::with_keys(rules(fields), false, KeyVersion::Two);
    run.hide(PATIENTS);
    run
}

fn run_with_fhir() -> Run {
    Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), false, KeyVersion::Two)
}

#[test]
fn a_prompt_with_a_column_for_each_person_loses_their_names() {
    let mut run = run_with_patients();
    for (text, expected) in [
        (
            "| first_name | Marta | Tobias |\n| last_name | Kowalczyk | van Lind |",
            "| first_name | _ | _ |\n| last_name | _ | _ |",
        ),
        (
            "last_name:\n- Kowalczyk\n- van Lind\nfirst_name:\n- Marta\n- Tobias",
            "last_name:\n- _\n- _\nfirst_name:\n- _\n- _",
        ),
        ("Marta Kowalczyk, 327196800000, 327283200000", "_, _, 327283200000"),
        (
            "First name: Marta has no allergy\nLast name: Kowalczyk",
            "First name: _ has no allergy\nLast name: _",
        ),
        (
            "first_name  Mary Ann  Marta\nlast_name  Lee  Kowalczyk",
            "first_name  Mary Ann  _\nlast_name  Lee  _",
        ),
        ("A baby girl, a nursing home", "A baby girl, a nursing home"),
    ] {
        assert_eq!(blank(&run.prompt(text)), expected);
    }
}

#[test]
fn a_phone_number_ends_before_a_date() {
    for number in ["+15103041234", "+1 510 304 1234", "+44 20 7946 0958", "510 304 1234"] {
        for date in ["2026-03-01", "(2026-03-01)", "01.03.2026"] {
            let shown = run_with_patients().prompt(&format!("Daughter {number} {date}"));
            assert!(!shown.contains(number) && shown.ends_with(date), "{shown}");
        }
    }
}

#[test]
fn free_text_in_events_is_shown_only_if_the_rules_say_that_it_is_whole() {
    let events = b"data: {\"id\":7,\"name\":\"Ann Smith\",\"note\":\"Mrs Smi\"}\n\n";
    for has_whole_events in [false, true] {
        let mut rules = rules("id=person; name=name; note=text");
        rules.has_whole_events = has_whole_events;
        let mut run = Run::with_keys(Rules::parse(&rules.to_toml()).unwrap(), false, KeyVersion::Two);
        let shown = run.stream(events, Some(Format::Events), usize::MAX).unwrap();
        assert_eq!(String::from_utf8(shown).unwrap().contains("Mrs Smi"), has_whole_events);
    }
}

#[test]
fn a_record_with_a_field_on_each_line_is_refused() {
    let fields = "patient_id=person; status=keep; active=keep; name=name; ssn=number; field=keep; count=keep";
    for start in ["", "Field,Value\npatient_id,7\n"] {
        let record = format!("{start}status,active\nname,Ann Smith\nssn,123-45-6789\n");
        assert_eq!(
            Run::new(fields).stream(record.as_bytes(), None, usize::MAX),
            Err(Error::TransposedTable)
        );
    }
    let summary = "field,count\nname,3\nssn,12\nstatus,0\n";
    assert_eq!(Run::new(fields).hide(summary), summary);
}

#[test]
fn the_text_of_a_code_loses_the_name_of_a_subject_without_an_id() {
    let mut run = run_with_fhir();
    run.json(
        &json!({"resourceType": "Patient", "id": "p1", "name": [{"family": "Okafor", "given": ["Grace"]}],
        "identifier": [{"value": "9434765919"}]}),
    );
    for (subject, text, expected) in [
        (
            json!({"identifier": {"value": "9434765919"}}),
            "BP, Mrs Okafor",
            "BP, Mrs _",
        ),
        (json!({"display": "Tom Lindqvist"}), "BP, Mr Lindqvist", "[removed]"),
        (json!({"display": "Tom Lindqvist"}), "BP at home", "BP at home"),
        (
            json!({"type": "Device", "display": "Home monitor"}),
            "BP at home",
            "BP at home",
        ),
    ] {
        let shown = run.json(
            &json!({"resourceType": "Observation", "status": "final", "subject": subject, "code": {"text": text}}),
        );
        let text = shown["code"]["text"].as_str().unwrap_or("[removed]");
        assert_eq!(blank(text), expected, "{shown}");
    }
}

#[test]
fn a_month_moves_with_no_other_date_than_an_ending_in_its_resource() {
    for patient in 0..40 {
        let subject = json!({"reference": format!("Patient/p{patient}")});
        let condition = json!({"resourceType": "Condition", "subject": subject, "onsetDateTime": "2026-04"});
        let mut recorded = condition.clone();
        recorded["recordedDate"] = json!("2026-04-02");
        let other = json!({"resourceType": "Condition", "subject": subject, "abatementDateTime": "2026-04-01"});
        let mut run = run_with_fhir();
        let bundle = run.json(&json!({"resourceType": "Bundle", "type": "collection", "entry": [{"resource": recorded}, {"resource": other}]}));
        assert_eq!(
            bundle["entry"][0]["resource"]["onsetDateTime"],
            run.json(&condition)["onsetDateTime"]
        );
    }
}

#[test]
fn a_stand_in_that_has_changed_its_form_turns_back_or_is_refused() {
    let mut run = run_with_patients();
    let shown = run.json(&json!({"id": 7, "last_name": "Kowalczyk", "phone": "(415) 555-2671"}));
    let digits: String = shown["phone"].as_str().unwrap().matches(char::is_numeric).collect();
    assert_eq!(run.issued.restore(&format!("+1.{digits}")).unwrap(), "+1.4155552671");
    let token = shown["last_name"].as_str().unwrap();
    for damaged in [&token[..10], &token.replace('-', "_")] {
        assert!(
            matches!(run.issued.restore(damaged), Err(Error::UnknownToken(_))),
            "{damaged}"
        );
    }
    assert!(run.issued.restore("TKN-2345, TKN-based and TKN_STATUS").is_ok());
}

#[test]
fn a_note_that_would_not_turn_back_as_it_was_is_recognized() {
    for (note, is_changed) in [
        ("see Kowalczyk2.pdf", true),
        ("Mrs <em>Kowal</em>czyk", true),
        ("Mrs Kowalczyk came", false),
    ] {
        let mut run = run_with_patients();
        let shown = run.json(&json!({"id": 7, "last_name": "Kowalczyk", "note": note}));
        assert_eq!(
            run.tokenizer.has_moved_date_in(shown["note"].as_str().unwrap()),
            is_changed,
            "{shown}"
        );
        assert!(!run.tokenizer.has_moved_date_in(shown["last_name"].as_str().unwrap()));
    }
}

#[test]
fn the_tags_of_instantsearch_do_not_hide_a_name() {
    let note = "__ais-highlight__Kow__/ais-highlight__alczyk wheezes";
    let shown = run_with_patients().json(&json!({"id": 7, "last_name": "Kowalczyk", "note": note}));
    assert!(
        !shown.to_string().contains("alczyk") && shown.to_string().contains("wheezes"),
        "{shown}"
    );
}

#[test]
fn a_newborn_without_a_first_name_keeps_its_notes() {
    let shown = run_with_patients()
        .json(&json!({"id": 10, "first_name": "Baby Girl", "last_name": "Okafor", "note": "Feeds well."}));
    assert_eq!(shown["note"], "Feeds well.");
}
