//! Tests what `run --proxy` does with values that are spread over several members or records, against real nodes.

use std::fs;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use crate::on_a_cluster::World;
use crate::tokenized_apis::after;
use crate::tokenized_writes::{JSON_HEAD, start_writer};

#[tokio::test(flavor = "multi_thread")]
async fn a_stand_in_is_not_stored_in_base64_or_in_parts() {
    let world = World::with_rule_set("--key prod/clinic --rule patient_id=person --rule phone=number").await;
    let (api, agent) = start_writer(&world);
    api.respond(
        JSON_HEAD,
        br#"{"patient_id":"77","name":"Smith","phone":"415-555-2671"}"#,
    );
    let patient = agent.curl("$clinic/patients/77");
    let [name, phone] = ["name", "phone"].map(|field| after(&patient, &format!(r#""{field}":""#)));
    for (body, expected) in [
        (
            json!({"url": format!("data:text/plain;base64,{}", BASE64_STANDARD.encode(name.as_bytes()))}),
            ["403", "in base64"],
        ),
        (
            json!({"data": BASE64_STANDARD.encode(format!("Ms {name}"))}),
            ["403", "in base64"],
        ),
        (
            json!({"area_code": phone[..3], "number": phone[4..]}),
            ["403", "divided"],
        ),
        (
            json!({"data": BASE64_STANDARD.encode("She may go home"), "area_code": "628", "number": "5550143"}),
            ["200", "OK"],
        ),
    ] {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect("--json @body.json $clinic/documents", expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contact_is_no_patient_and_a_list_of_relatives_needs_its_patients_key() {
    let world = World::with_rule_set(
        "--store --key prod/clinic --rule id=person --rule patient_id=person --rule last_name=name",
    )
    .await;
    world.expect_exit(
        0,
        "symbolon data hide research patients.csv && symbolon data erase research 12345 --yes",
    );
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, br#"[{"id":103,"last_name":"Nowak"}]"#);
    assert!(!agent.curl("$clinic/patients/7/emergency_contacts").contains("TKN-"));
    agent.expect("$clinic/patients/7/children", ["200", "TKN-"]);
    agent.expect("$clinic/patients/12345/children", ["403", "was erased"]);

    // A visit that is nobody's is not the patient's in another field of the query either.
    let answers =
        json!({"visit": {"id": 1, "diagnosis": "B20"}, "patient": {"id": 8, "last_name": "Lee", "diagnosis": "E11"}});
    api.respond(JSON_HEAD, json!({"data": answers}).to_string().as_bytes());
    let query = json!({"query": "{visit(id: 1) {id diagnosis} patient(id: 8) {id last_name diagnosis}}"});
    let shown = agent.curl(&format!("--json '{query}' $clinic/graphql"));
    assert!(shown.contains("E11") && !shown.contains("B20"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_that_was_not_shown_whole_is_neither_replaced_nor_changed_by_position() {
    let world = World::with_rule_set("--store --key prod/clinic --rule patient_id=person --rule drug=keep").await;
    world.expect_exit(
        0,
        "symbolon data hide research patients.csv && symbolon data erase research 12345 --yes",
    );
    let (api, agent) = start_writer(&world);
    let ward = json!({"patients": [{"patient_id": 12345}, {"patient_id": 7, "drugs": [{"drug": "a", "by": "Gray"}], "tags": [{"drug": "b"}]}]});
    api.respond(JSON_HEAD, ward.to_string().as_bytes());
    agent.curl("$clinic/wards/3");
    for (body, expected) in [
        (
            json!([{"op": "remove", "path": "/patients/0"}]),
            ["403", "has shown 'patients'"],
        ),
        (
            json!({"drugs": [{"drug": "a"}, {"drug": "c"}]}),
            ["403", "has shown 'drugs'"],
        ),
        (
            json!([{"op": "add", "path": "/drugs/-", "value": {"drug": "c"}}]),
            ["200", "OK"],
        ),
        (json!([{"op": "remove", "path": "/drugs/0"}]), ["200", "OK"]),
        (
            json!([{"op": "replace", "path": "/drugs/0", "value": {"drug": "c"}}]),
            ["403", "has shown 'drugs'"],
        ),
        (
            json!({"rows": [{"drugs": [{"drug": "c"}]}]}),
            ["403", "has shown 'drugs'"],
        ),
        (json!({"drugs": []}), ["403", "has shown 'drugs'"]),
        (json!({"filter": {"drugs": ["a"]}}), ["200", "OK"]),
        (json!({"tags": [{"drug": "b"}, {"drug": "c"}]}), ["200", "OK"]),
    ] {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect("-X PATCH --json @body.json $clinic/wards/3", expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_is_not_taken_for_the_patient_with_its_id() {
    let world = World::with_rule_set(
        "--key prod/clinic --rule patient_id=person --rule last_name=name --rule note=text --rule code=keep",
    )
    .await;
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, br#"{"id":7,"last_name":"House","dob":"1971-02-03"}"#);
    agent.expect("$clinic/me", ["502", "an account"]);
    api.respond(JSON_HEAD, br#"[{"id":3,"patient_id":7,"last_name":"House"}]"#);
    agent.expect("$clinic/users", ["200", "last_name"]);
    api.respond(JSON_HEAD, br#"[{"patient_id":7,"code":"I10","note":"Leclerc came"}]"#);
    let visits = agent.curl("$clinic/visits");
    assert!(visits.contains("I10") && !visits.contains("Leclerc"), "{visits}");
}
