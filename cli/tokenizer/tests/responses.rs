//! Responses keep what a program needs to continue: the fields that an error names, and the parameters of a link.

use serde_json::json;
use symbolon_tokenizer::KeyVersion;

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
