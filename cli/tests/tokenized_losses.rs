//! Tests that a write through `run --proxy` neither deletes nor uncovers a hidden value, against real nodes.

use std::fs;

use serde_json::{Value, json};

use crate::on_a_cluster::World;
use crate::tokenized_apis::{Agent, Api, after};
use crate::tokenized_writes::{JSON_HEAD, start_writer};

fn with_body(world: &World, body: &Value, request: &str) -> String {
    fs::write(world.path("body.json"), body.to_string()).unwrap();
    format!("--json @body.json {request}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_not_replaced_whatever_has_hidden_its_values_and_whatever_its_name() {
    let rules =
        "--rule drug=keep --rule comment=text --rule given=date --rule allergies=remove --rule insurance=remove";
    let world = World::with_rule_set(&format!("--key prod/clinic {rules}")).await;
    let (api, agent) = start_writer(&world);
    let item = json!({"drug": "warfarin", "dose": "5 mg"});
    let record = json!({"id": 7, "dob": "1980-05-15", "items": [item], "criteria": [item], "contact": item,
        "drugs": [{"drug": "warfarin", "comment": "never with aspirin"}], "doses": [{"drug": "a", "given": "last spring"}],
        "allergies": ["penicillin"], "insurance": {"plan": "gold"}, "whole": [{"drug": "a", "comment": null}]});
    api.respond(JSON_HEAD, json!({"results": [record]}).to_string().as_bytes());
    agent.expect("$clinic/patients", ["200", "warfarin"]);
    let patch = |body: Value| with_body(&world, &body, "-X PATCH $clinic/patients/7");
    for name in ["items", "criteria", "drugs", "doses"] {
        agent.expect(&patch(json!({name: [{"drug": "new"}]})), ["403", name]);
    }
    for name in ["contact", "insurance"] {
        agent.expect(&patch(json!({name: {"drug": "new"}})), ["403", name]);
    }
    agent.expect(&patch(json!({"allergies": null})), ["403", "allergies"]);
    api.respond(
        JSON_HEAD,
        br#"{"id":7,"dob":"1980-05-15","drug":"warfarin","reaction":"rash"}"#,
    );
    agent.expect("$clinic/patients/7", ["200", "warfarin"]);
    agent.expect(&patch(json!({"reaction": null})), ["403", "reaction"]);
    for name in ["whole", "results"] {
        agent.expect(&patch(json!({name: [{"drug": "new"}]})), ["200", "warfarin"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_not_stored_without_its_escapes() {
    let world = World::with_rule_set("--key prod/clinic --rule note=text").await;
    let (api, agent) = start_writer(&world);
    api.respond(
        JSON_HEAD,
        r#"{"id":7,"name":"Ann Müller","note":"/scans/M%C3%BCller.pdf"}"#.as_bytes(),
    );
    let record = agent.curl("$clinic/patients/7");
    let body = json!({"note": format!("{} ok", after(&record, r#""note":""#))});
    agent.expect(
        &with_body(&world, &body, "-X PATCH $clinic/patients/7"),
        ["403", "repeats"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_column_is_not_copied_into_a_kept_one() {
    let world =
        World::with_rule_set("--key prod/clinic --rule ward=keep --rule visits=keep --rule seen=date --rule note=text")
            .await;
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, b"{}");
    let post = |body: Value| with_body(&world, &body, "$clinic/execute");
    for body in [
        json!({"sql": "UPDATE patients p SET ward = upper(p.name)"}),
        json!({"sql": "INSERT INTO visits (id, ward) SELECT id, 'Recall ' || name FROM patients"}),
        json!({"sql": "UPDATE visits SET note = 'contact of ' || (SELECT name FROM patients WHERE id = 7)"}),
        json!({"update": {"$rename": {"name": "ward"}}}),
        json!({"sql": "INSERT INTO visits (ward) (SELECT ward FROM stays UNION SELECT name FROM patients)"}),
        json!({"update": [{"$addFields": {"ward": {"$toUpper": "$name"}}}]}),
    ] {
        agent.expect(&post(body), ["403", "copies 'name'"]);
    }
    for sql in [
        "UPDATE patients SET ward = CASE WHEN name IS NULL THEN 'A' ELSE ward END",
        "UPDATE patients SET ward = (SELECT ward FROM stays WHERE name = 'x' ORDER BY seen LIMIT 1)",
        "UPDATE patients SET visits = (SELECT count(seen) FROM stays GROUP BY name)",
        "UPDATE patients SET note = 'Called ' || name",
        "UPDATE patients SET ward = CASE seen WHEN NULL THEN 'A' END",
        "UPDATE patients SET visits = (SELECT row_number() OVER (PARTITION BY name) FROM stays)",
    ] {
        agent.expect(&post(json!({"sql": sql})), ["200", "OK"]);
    }
}

/// Returns a cluster whose rules are for visits with notes. The agent has seen one of patient 7 and one of patient 8, and
/// the stand-ins of their ids are returned too.
async fn with_two_visits() -> (World, Api, Agent, [String; 2]) {
    let rules = "--rule patient_id=person --rule seen=date --rule note=text --rule ward=keep --rule ssn=number";
    let world = World::with_rule_set(&format!("--key prod/clinic {rules} --rule visit_id=id")).await;
    let (api, agent) = start_writer(&world);
    let keys = [("v1", 7), ("v2", 8)].map(|(visit, patient)| {
        let record = json!({"visit_id": visit, "patient_id": patient, "name": "Ann Lee", "dob": "1980-05-15"});
        api.respond(JSON_HEAD, record.to_string().as_bytes());
        after(&agent.curl("$clinic/visits"), r#""visit_id":""#).to_owned()
    });
    (world, api, agent, keys)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_or_its_note_is_not_given_to_another_person() {
    let (world, api, agent, [own, other]) = with_two_visits().await;
    api.respond(JSON_HEAD, br#"{"patient_id":7}"#);
    let patient = after(&agent.curl("$clinic/visits"), r#""patient_id":""#).to_owned();
    for (key, expected) in [(&other, ["403", "another person"]), (&own, ["200", "OK"])] {
        let patch = format!("-X PATCH $clinic/visits/{key}");
        agent.expect(&with_body(&world, &json!({"patient_id": 7}), &patch), expected);
        for body in [
            json!([{"op": "replace", "path": "/patient_id", "value": 7}]),
            json!({"patient": {"connect": {"id": 7}}}),
            json!({"subject": {"reference": format!("Patient/{patient}")}}),
        ] {
            agent.expect(&with_body(&world, &body, &patch), expected);
        }
        for body in [
            json!([{"visit_id": key, "patient_id": 7}, {"visit_id": other, "ward": "A"}]),
            json!({"where": format!("visit_id = '{key}'"), "data": {"patient_id": 7}}),
            json!({"sql": format!("INSERT INTO visits (patient_id, note) SELECT 7, note FROM visits WHERE visit_id = '{key}'")}),
            json!({"where": {"patient_id": 7}, "data": {"visits": {"connect": {"id": key}}}}),
            json!({"where": {"visit_id": key}, "data": {"patient_id": 7}}),
            json!({"sql": format!("UPDATE visits SET patient_id = 7 WHERE visit_id = '{key}'")}),
        ] {
            agent.expect(&with_body(&world, &body, "$clinic/visits/update"), expected);
        }
    }
    for (owner, expected) in [("7", ["403", "another person"]), ("patient_id", ["200", "OK"])] {
        let sql = format!("INSERT INTO visits (patient_id, note) SELECT {owner}, note FROM visits WHERE ward = 'A'");
        agent.expect(&with_body(&world, &json!({"sql": sql}), "$clinic/execute"), expected);
    }
    for body in [
        json!({"sql": "UPDATE beds SET patient_id = NULL WHERE ward = 'A'"}),
        json!({"patient_id": 7, "mother": {"patient_id": 8}}),
    ] {
        agent.expect(&with_body(&world, &body, "$clinic/visits/update"), ["200", "OK"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_condition_as_text_is_checked_like_a_statement() {
    let (world, _api, agent, [own, _]) = with_two_visits().await;
    let record = agent.curl("$clinic/visits");
    let note = format!("Shared a room with {}", after(&record, r#""name":""#));
    for (condition, expected) in [
        ("patient_id = 8", ["200", "OK"]),
        ("patient_id = 8 OR ward = 'A'", ["403", "another's note"]),
        ("patient_id = 8 AND seen LIKE '2026-%'", ["403", "seen"]),
    ] {
        let body = json!({"data": {"note": note}, "where": condition});
        agent.expect(&with_body(&world, &body, "$clinic/visits/update"), expected);
    }
    let patch = |body: Value, path: &str| with_body(&world, &body, &format!("-X PATCH $clinic/visits/{path}"));
    agent.expect(&patch(json!({"ward": "A"}), "2025/12/19"), ["403", "date"]);
    agent.expect(&patch(json!({"ssn": "XXX-XX-1234"}), &own), ["403", "ssn"]);
    agent.expect(&patch(json!({"payment": "tkn_abc234def567ghij"}), &own), ["200", "OK"]);
    for damaged in [own.replace('-', " "), own.replace('-', "_").to_lowercase()] {
        let response = agent.curl(&patch(json!({"name": damaged}), &own));
        assert!(response.starts_with("HTTP/1.1 4"), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_spelling_of_an_id_does_not_get_a_date_shift_of_its_own() {
    let (_world, api, agent, _) = with_two_visits().await;
    let has_date = |id: &str| {
        api.respond(JSON_HEAD, br#"[{"id":1,"ward":"A","seen":"2026-01-01"}]"#);
        agent
            .curl(&format!("$clinic/patients/{id}/visits"))
            .contains(r#""seen":"#)
    };
    assert!(has_date("7"));
    assert_eq!(["007", "7e0", "0x7", "7."].map(has_date), [false; 4]);
    api.respond(JSON_HEAD, br#"{"id":"007","name":"Bo Ray","dob":"1980-05-15"}"#);
    agent.expect("$clinic/patients/007", ["200", "007"]);
    assert!(has_date("007"));
}
