//! Responses keep what a program needs to continue: the fields that an error names, and the parameters of a link.

use serde_json::json;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{Evidence, ImpliedOwner, KeyVersion, Outcome};

use crate::{Run, blank, rules};

#[test]
fn the_errors_of_a_form_name_their_fields_and_are_no_record() {
    let errors = json!({"last_name": ["Smith is too long"], "dob": ["must be in the past"]});
    let expected = json!({"last_name": ["[removed]"], "dob": ["[removed]"]});
    for stores_people in [false, true] {
        let fields = rules("id=person; last_name=name; dob=birthday");
        let mut run = Run::with_keys(fields, stores_people, KeyVersion::Two);
        assert_eq!(run.json(&json!({"errors": errors}))["errors"], expected);
        run.lookups.is_error = true;
        assert_eq!(run.json(&errors), expected);
    }
    let success = json!({"diagnosis": ["type 2 diabetes"], "address": ["12 rue de la paix"]});
    let shown = Run::new("diagnosis=keep; address=alias").json(&success);
    assert_eq!(shown["diagnosis"], success["diagnosis"]);
}

#[test]
fn a_template_keeps_the_names_of_its_parameters() {
    let mut run = Run::with_keys(rules("href=link"), false, KeyVersion::Two);
    run.lookups.request_path = "/".to_owned();
    for (link, expected) in [
        ("/patients{?name,page}", "/_?symbolon-link=_{&name,page}"),
        ("/patients?ward=3{&name}", "/_?symbolon-link=_{&name}"),
        ("/patients{?Ann Lee}", "/_?symbolon-link=_"),
    ] {
        assert_eq!(
            blank(run.json(&json!({"href": link}))["href"].as_str().unwrap()),
            expected
        );
    }
}

#[test]
fn an_id_in_a_filter_inside_a_query_keeps_its_type() {
    let mut run = Run::with_keys(rules("id=person; name=name"), false, KeyVersion::Two);
    let shown = run.json(&json!({"id": 7, "name": "Ann"}));
    let query = format!(r#"where={{"patient_id":{}}}&other={{}}"#, shown["id"]);
    assert_eq!(
        run.issued.restore_form(&query, false).unwrap(),
        "where=%7B%22patient_id%22%3A7%7D&other={}"
    );
    let list = format!(r#"where=[{{"patient_id":{}}}]"#, shown["id"]);
    assert_eq!(
        run.issued.restore_form(&list, false).unwrap(),
        "where=%5B%7B%22patient_id%22%3A7%7D%5D"
    );
}

#[test]
fn a_search_for_a_short_name_affects_only_its_own_response() {
    let mut run = Run::new("id=person; name=name; flag=keep");
    let shown = run.json(&json!({"id": 7, "name": "Low"}));
    run.issued.restore(shown["name"].as_str().unwrap()).unwrap();
    let search = run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap();
    let other = run.tokenizer.expect_echoes(Vec::new(), false).unwrap();
    for (request, expected) in [(other, json!("Low")), (search, json!(null))] {
        run.lookups.echoes = vec![request];
        assert_eq!(run.json(&json!({"id": 8, "flag": "Low"}))["flag"], expected);
    }
}

#[test]
fn the_class_of_an_error_is_not_a_name() {
    let mut run = Run::with_keys(rules("id=person; name=name; code=keep"), true, KeyVersion::Two);
    run.lookups.is_error = true;
    for class in ["NotFound", "ValidationError"] {
        let error = json!({"name": class, "code": 404});
        assert_eq!(run.json(&error), error);
    }
}

#[test]
fn a_token_that_was_cut_is_refused_and_one_after_a_percent_escape_turns_back() {
    let mut run = Run::new("id=person; name=name; query=keep");
    let shown = run.json(&json!({"id": 8, "name": "Lopez"}));
    let (id, name) = (shown["id"].as_str().unwrap(), shown["name"].as_str().unwrap());
    for length in id.len() + 1..name.len() {
        assert!(
            run.issued.restore(&format!("Dear {}, hello", &name[..length])).is_err(),
            "{length}"
        );
    }
    assert_eq!(run.issued.restore(&format!("{id}-2026")).unwrap(), "8-2026");
    assert!(run.issued.restore(&format!("%41{name}")).is_err());

    let query = run.issued.restore(&format!("name=a%7C{name}")).unwrap();
    assert_eq!(query, "name=a%7CLopez");
    let _request = run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap();
    assert!(!run.hide(&json!({"query": query}).to_string()).contains("Lopez"));
}

#[test]
fn the_visits_of_a_separate_query_do_not_belong_to_the_patient_beside_them() {
    let response = json!({"data": {"patient": {"id": 8, "name": "Ann Lee"}, "history": [{"id": 8, "code": "B20"}]}});
    let request = ImpliedOwner {
        id: String::new(),
        evidence: Evidence::SeparateQueries,
    };
    for (request, has_visit) in [(None, true), (Some(&request), false)] {
        let mut run = Run::with_keys(rules("id=person; name=name; code=keep"), true, KeyVersion::Two);
        run.release("8");
        let record = Value::parse(&response.to_string()).unwrap().into();
        let document = run.tokenizer.plan_response(record, request, false);
        let Outcome::Shown(shown) = run.tokenizer.tokenize(&document, &run.lookups, &mut Vec::new()) else {
            panic!("the patient was left out");
        };
        assert_eq!(shown.to_json().contains("B20"), has_visit);
    }
}

#[test]
fn an_error_loses_its_dates_in_any_usual_format() {
    let mut run = Run::new("id=person; message=keep");
    run.lookups.is_error = true;
    for date in ["2026-03-14", "03/14/2026", "March 14, 2026", "14.3.2026"] {
        let shown = run.json(&serde_json::json!({"message": format!("Admitted on {date}")}));
        assert_eq!(shown["message"], "Admitted on [removed]");
    }
}
