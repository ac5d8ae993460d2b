//! Neither a day that many people share, nor a name in an unusual place or form, gives a person away.

use serde_json::json;
use symbolon_tokenizer::{FHIR_RULES, KeyVersion, Rules};

use crate::{Run, blank, rules};

fn fhir_run(stores_people: bool) -> Run {
    let mut run = Run::with_keys(Rules::parse(FHIR_RULES).unwrap(), stores_people, KeyVersion::Two);
    run.release("7");
    let patient = json!({"resourceType": "Patient", "id": "7", "name": [{"family": "Quigley", "given": ["Zelda"]}],
        "meta": {"lastUpdated": "2026-06-10T08:00:00Z"}});
    assert_eq!(run.json(&patient).get("meta"), None);
    run
}

#[test]
fn a_day_that_most_people_share_is_reported_but_a_busy_one_is_not() {
    let mut run = Run::new("id=person; seen=date; copied=date; ends=date");
    let row = |id: usize| {
        format!(
            "{id},2026-03-0{},2026-06-1{} 08:{:02},9999-12-31\n",
            1 + id / 30,
            id / 110,
            id % 60
        )
    };
    run.hide(&format!(
        "id,seen,copied,ends\n{}",
        (1..120).map(row).collect::<String>()
    ));
    assert_eq!(run.tokenizer.fields_with_common_day().collect::<Vec<_>>(), ["copied"]);
}

#[test]
fn a_relative_in_a_family_history_loses_their_name_but_not_their_description() {
    for (name, text, expected) in [
        ("Aunt Dora Dune", "Aunt Dora, or Mrs Dune", "Aunt _, or Mrs _"),
        ("Dora Dune (aunt)", "Aunt Dora, or Mrs Dune", "Aunt _, or Mrs _"),
        ("Dora Dune, maternal aunt", "Aunt Dora", "Aunt _"),
        ("Mary Parent", "Mary Parent came", "\"_ came"),
        ("Diabetic Mother", "diabetic foot", "diabetic foot"),
        ("Dora Dune mother", "Mrs Dune", "Mrs _"),
        ("Dune, Dora, aunt", "Mrs Dune", "Mrs _"),
        ("ed fox", "Mr Fox came", "Mr _ came"),
        ("family member", "family history", "family history"),
        ("sister with asthma", "child with asthma", "child with asthma"),
        ("Sister With Asthma", "child with asthma", "child with asthma"),
        ("Father (Diabetes)", "no diabetes", "no diabetes"),
        ("Mother's Sister", "mother is well", "mother is well"),
    ] {
        let history = json!({"resourceType": "FamilyMemberHistory", "patient": {"reference": "Patient/7"}, "name": name,
            "relationship": {"text": text}, "note": [{"text": text}]});
        let shown = blank(&fhir_run(false).json(&history).to_string());
        assert_eq!(shown.matches(expected).count(), 2, "{shown}");
    }
}

#[test]
fn a_local_code_with_the_full_name_is_removed() {
    let mut run = fhir_run(false);
    for (code, stays) in [
        ("QUIGLEY^ZELDA", false),
        ("ZeldaQuigley", false),
        ("ZELDAQUIGLEY", false),
        ("ZeldaQuigley2", false),
        ("LetterZeldaQuigley", false),
        ("QuigleyScale", true),
    ] {
        let result = json!({"resourceType": "Observation", "subject": {"reference": "Patient/7"},
            "code": {"coding": [{"system": "urn:local", "code": code}]}});
        assert_eq!(run.json(&result).to_string().contains(code), stays, "{code}");
    }
}

#[test]
fn a_task_for_a_visit_and_a_delivery_to_a_name_may_be_an_erased_patients() {
    for resource in [
        json!({"resourceType": "Task", "status": "ready", "for": {"reference": "Encounter/1"}}),
        json!({"resourceType": "SupplyRequest", "status": "active", "deliverTo": {"display": "Ann Lee"}}),
    ] {
        assert_eq!(fhir_run(true).hide(&resource.to_string()), "");
    }
}

#[test]
fn a_damaged_name_lets_no_note_pass_with_the_real_one() {
    for (name, expected) in [("JosÃ© MuÃ±oz", Some("_ came")), ("Jos? Mu?oz", None)] {
        let shown = Run::new("id=person; name=name; note=text")
            .json(&json!({"id": 1, "name": name, "note": "José Muñoz came"}));
        assert_eq!(shown["note"].as_str().map(blank).as_deref(), expected);
    }
}

#[test]
fn a_long_code_with_the_check_digit_of_a_card_gets_no_other_digits() {
    let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, KeyVersion::Two);
    let shown = run.json(&json!({"id": 1, "name": "Ann Lee", "note": "sct 6607731000000103"}));
    assert_eq!(blank(shown["note"].as_str().unwrap()), "sct _");
}

#[test]
fn an_id_that_a_prompt_spells_differently_keeps_its_owner() {
    let (mut run, mut stand_ins) = (Run::new("id=person; mrn=id"), Vec::new());
    run.json(&json!({"id": 7, "mrn": "MR448812"}));
    let token = run
        .tokenizer
        .tokenize_text("mr448812", &run.lookups, &mut stand_ins)
        .unwrap();
    run.issued.remember_from_prompt(stand_ins);
    assert_eq!(
        run.issued.record_owners_of(&token),
        [run.tokenizer.keys().person_token("7")]
    );
}

#[test]
fn a_note_that_was_cut_off_loses_the_beginning_of_a_known_value() {
    for (note, expected) in [
        ("Mrs Carmen Okafo", "Mrs _ _"),
        ("id is 123-45-67...", "id is _..."),
        ("Carmen: Ok", "_: Ok"),
    ] {
        let record = json!({"id": 1, "name": "Carmen Okafor", "ssn": "123-45-6789", "note": note});
        let shown = Run::new("id=person; name=name; ssn=id; note=text").json(&record);
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn an_integer_turns_back_with_an_exponent_unless_it_stands_for_two_ids() {
    let mut run = Run::with_keys(rules("patient_id=person; ticket=id integer"), false, KeyVersion::Two);
    let shown = run.json(&json!({"patient_id": 1, "ticket": "1"}));
    let ticket = shown["ticket"].as_str().unwrap();
    let with_exponent = format!("{:e}", ticket.parse::<f64>().unwrap());
    assert_eq!(run.issued.restore(&with_exponent).unwrap(), "1");
    run.json(&json!({"patient_id": 2, "ticket": "1.0"}));
    assert!(run.issued.restore(ticket).is_err());
    assert_eq!(run.issued.find_number_in(ticket).as_deref(), Some(ticket));
}

#[test]
fn a_masked_element_is_not_written_back() {
    let mut run = fhir_run(false);
    assert!(!run.tokenizer.has_moved_date_in("masked") && !run.tokenizer.has_moved_date_in("[removed]"));
    run.json(
        &json!({"resourceType": "Observation", "status": "final", "subject": {"reference": "Patient/8"},
        "note": [{"text": "never with aspirin"}], "component": [{"valueDateTime": "1970-01-01"}]}),
    );
    assert!(run.tokenizer.has_moved_date_in("masked") && run.tokenizer.has_moved_date_in("[removed]"));
    for name in ["note", "component"] {
        assert!(run.tokenizer.loss_of_member(name) == Some(symbolon_tokenizer::Loss::Values));
    }
}

#[test]
fn a_marker_in_place_of_the_surname_lets_no_note_pass() {
    let fields = "id=person; first_name=name; last_name=name; note=text";
    for (surname, is_name) in [
        ("#N/A", false),
        ("NaN", false),
        ("12345", false),
        ("a@example.com", false),
        ("Null", true),
    ] {
        let record = json!({"id": 1, "first_name": "Ann", "last_name": surname, "note": "Ann Jones is ill"});
        let shown = Run::with_keys(rules(fields), false, KeyVersion::Two).json(&record);
        assert_eq!(shown.get("note").is_some(), is_name, "{surname}");
    }
}

#[test]
fn a_partly_masked_id_is_not_shown() {
    let mut run = Run::with_keys(rules("id=person; code=keep"), false, KeyVersion::Two);
    assert_eq!(blank(&run.hide("id,code\n###-##-6789,B20\n")), "id,code\n_,B20\n");
}

#[test]
fn a_reference_does_not_lead_to_the_patient_of_an_earlier_bundle() {
    let bundle = |patient: serde_json::Value, note: &str| {
        json!({"resourceType": "Bundle", "entry": [{"fullUrl": "urn:uuid:1", "resource": patient},
            {"resource": {"resourceType": "Condition", "subject": {"reference": "urn:uuid:1"}, "note": [{"text": note}]}}]})
    };
    let first = bundle(json!({"resourceType": "Patient", "id": "7"}), "has a rash");
    let second = bundle(
        json!({"resourceType": "Patient", "name": [{"family": "Miller"}]}),
        "Mr Miller is ill",
    );
    let shown = fhir_run(true).hide(&json!([first, second]).to_string());
    assert!(shown.contains("has a rash") && !shown.contains("Miller"), "{shown}");
}

#[test]
fn a_result_before_a_month_does_not_become_a_day() {
    for (start, expected) in [
        ("HbA1c 7,9", "HbA1c 7,9 [removed]"),
        ("EF of 25", "EF of [removed]"),
        ("raised to 20", "raised to [removed]"),
        ("raised by 20", "raised by [removed]"),
        ("cut from 20", "cut from [removed]"),
        ("as of 25", "as of 201"),
        ("seen, 9", "seen, 201"),
    ] {
        let record = json!({"id": 1, "name": "Ann Lee", "note": format!("{start} March 2019")});
        let shown = Run::with_keys(rules("id=person; name=name; note=text"), false, KeyVersion::Two).json(&record);
        assert!(shown["note"].as_str().unwrap().starts_with(expected), "{shown}");
    }
}

#[test]
fn neither_a_day_nor_a_short_word_passes_for_a_known_value() {
    let record = json!({"id": 1, "name": "Bob Ray", "visit_id": "2026-03-01-0007", "note": "Seen on 2026-03-01"});
    let shown = Run::new("id=person; name=name; visit_id=id; note=text").json(&record);
    assert!(shown["note"].as_str().unwrap().starts_with("Seen on 202"), "{shown}");

    let mut run = fhir_run(false);
    run.json(&json!({"resourceType": "Patient", "id": "8", "name": [{"family": "Ma", "given": ["Li"]}]}));
    let code = json!({"coding": [{"system": "urn:local", "code": "CABG-LIMA"}]});
    let shown = run.json(&json!({"resourceType": "Procedure", "subject": {"reference": "Patient/8"}, "code": code}));
    assert_eq!(shown["code"], code);
}

#[test]
fn the_first_day_of_sas_and_the_last_of_cerner_do_not_reveal_the_shift() {
    let mut run = Run::with_keys(rules("id=person keep; end=date"), false, KeyVersion::Two);
    let shown = run.hide("id,end\n1,1960-01-01\n2,2101-01-01T05:59:59Z\n");
    assert_eq!(shown, "id,end\n1,\n2,\n");
}
