//! Tests that a write through `run --proxy` neither deletes nor uncovers a hidden value, against real nodes.

use std::fs;

use serde_json::{Value, json};

use crate::on_a_cluster::World;
use crate::tokenized_apis::after;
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
