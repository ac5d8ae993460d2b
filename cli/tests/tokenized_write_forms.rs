//! Tests that a write in `run --proxy` is checked in each of its forms, against real nodes.

use std::fs;

use serde_json::json;

use crate::on_a_cluster::World;
use crate::tokenized_apis::after;
use crate::tokenized_writes::{JSON_HEAD, start_writer};

#[tokio::test(flavor = "multi_thread")]
async fn a_number_is_written_only_if_it_turns_back_or_its_field_is_listed() {
    let world =
        World::with_rule_set("--key prod/clinic --rule phone=number --rule fax=number --rule contact.digits=number")
            .await;
    world.expect_exit(
        0,
        r#"(echo 'new_numbers = ["fax"]'; symbolon get data/research/rules --reveal) | symbolon put data/research/rules -"#,
    );
    let (api, agent) = start_writer(&world);
    api.respond(
        JSON_HEAD,
        br#"{"id":"7","name":"Smith","dob":"1980-05-15","phone":"1-617-555-0142"}"#,
    );
    let record = agent.curl("$clinic/patients/7");
    let phone = after(&record, r#""phone":""#);
    api.take_requests();
    let patch = |field: &str, number: &str| format!(r#"-X PATCH --json '{{"{field}":"{number}"}}' $clinic/patients/7"#);
    for write in [
        patch("phone", "(617) 555-0177"),
        patch("phone", &format!("{phone}, (617) 555-0177")),
        r#"--json '{"params":{"phone":{"value":"6175550177"}}}' $clinic/rpc"#.to_owned(),
        r#"--json '{"contact":{"digits":"6175550177"}}' $clinic/patients"#.to_owned(),
        "-d phone=6175550177 $clinic/patients".to_owned(),
        r#"--json '{"sql":"UPDATE patients SET phone = 6175550177"}' $clinic/query"#.to_owned(),
        r#"--json '{"sql":"UPDATE patients SET phone = ?","params":["6175550177"]}' $clinic/query"#.to_owned(),
    ] {
        agent.expect(&write, ["403", "new_numbers"]);
    }
    agent.expect(&patch("fax", &phone[2..]), ["400", "symbolon"]);
    assert_eq!(api.take_requests(), "");

    agent.expect(&patch("phone", phone), ["200", "phone"]);
    assert!(api.take_requests().contains("1-617-555-0142"));
    agent.expect(
        r#"--json '{"method":"patients.search","params":{"phone":"6175550177"}}' $clinic/rpc"#,
        ["200", "phone"],
    );
    agent.expect(&patch("fax", "(617) 555-0177"), ["200", "phone"]);
    agent.expect(
        r#"--json '{"phone":"6175550177"}' $clinic/patients/search"#,
        ["200", "phone"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_through_a_link_is_checked_by_the_path_behind_it() {
    let world = World::with_rule_set("--key prod/clinic --rule tags=keep --rule href=link").await;
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, br#"{"id":"7","name":"Smith","href":"/people/7/tags"}"#);
    let record = agent.curl("$clinic/patients");
    let [name, link] = ["name", "href"].map(|field| after(&record, &format!(r#""{field}":""#)));
    agent.expect(
        &format!(r#"--json '["{name}"]' $clinic{link}"#),
        ["403", "show unchanged"],
    );
    agent.expect(&format!(r#"--json '["new"]' $clinic{link}"#), ["200", "name"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_checked_under_other_names_and_forms() {
    let world = World::with_rule_set("--key prod/clinic --rule id=person --rule patient_id=person --rule tags=keep --rule email=id --rule note=text --rule visit_id=id --rule admitted=date").await;
    let (api, agent) = start_writer(&world);
    let patients = json!([
        {"id": "7", "name": "Smith", "email": "a@example.org", "admitted": "2026-03-01", "drugs": [{"tags": "a", "hidden": 1}]},
        {"id": "8", "name": "Jones", "dob": "1980-05-15", "visit_id": "502"},
    ]);
    api.respond(JSON_HEAD, patients.to_string().as_bytes());
    let shown = agent.curl("$clinic/patients");
    let [id, name, email, day, visit] =
        ["id", "name", "email", "admitted", "visit_id"].map(|field| after(&shown, &format!(r#""{field}":""#)));
    let parts: Vec<u16> = day.split('-').map(|part| part.parse().unwrap()).collect();
    api.take_requests();
    for (path, body, reason) in [
        (format!("patients/{id}"), json!({"add_tags": [name]}), "show unchanged"),
        (format!("patients/{id}/tags/{email}"), json!({}), "show unchanged"),
        (
            format!("comments?visit_id={visit}"),
            json!({"patient_id": id, "note": name}),
            "another's note",
        ),
        (
            "comments".to_owned(),
            json!({"visit": visit, "patient_id": id, "note": name}),
            "another's note",
        ),
        (
            "api?action=save".to_owned(),
            json!({"id": id, "drugs": []}),
            "may_replace",
        ),
        (format!("patients/{id}"), json!({"next": parts}), "was moved"),
        (
            format!("patients/{id}"),
            json!({"next": day.replace('-', "") + "1000"}),
            "was moved",
        ),
        (
            format!("patients/{id}"),
            json!({"next": "Tue Aug 19 10:00:00 2025"}),
            "new_dates",
        ),
    ] {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect(&format!("--json @body.json $clinic/{path}"), ["403", reason]);
    }
    assert_eq!(api.take_requests(), "");
    fs::write(world.path("body.json"), json!({"id": id, "drugs": ["a"]}).to_string()).unwrap();
    for path in ["patients/search", "patients/addDrugs"] {
        agent.expect(&format!("--json @body.json $clinic/{path}"), ["200", "drugs"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_visit_neither_moves_through_an_action_or_a_shared_key_nor_loses_its_hidden_note() {
    let world =
        World::with_rule_set("--key prod/clinic --rule id=person --rule patient_id=person --rule note=text").await;
    let (api, agent) = start_writer(&world);
    let fetch = |path: &str, record: &str, field: &str| {
        api.respond(JSON_HEAD, record.as_bytes());
        after(&agent.curl(&format!("$clinic/{path}")), &format!(r#""{field}":""#)).to_owned()
    };
    let other = fetch("patients", r#"{"id":"9","name":"Jones","dob":"1980-05-15"}"#, "id");
    let record = r#"{"id":"7","patient_id":"7","note":"Smith came"}"#;
    let [visit, owner] = ["id", "patient_id"].map(|field| fetch("visits", record, field));
    let write = |method: &str, action: &str, body: serde_json::Value, expected: [&str; 2]| {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect(
            &format!("-X {method} --json @body.json $clinic/visits/{visit}{action}"),
            expected,
        );
    };
    let refusal = ["403", "another person"];
    write("PATCH", "", json!({"patient_id": other}), refusal);
    write(
        "PATCH",
        "",
        json!({"patient@odata.bind": format!("/patients/{other}")}),
        refusal,
    );
    write("POST", "/handover", json!({"patient_id": other}), refusal);
    write("POST", "/close", json!({"patient_id": owner}), ["200", "patient_id"]);
    write("POST", &format!("/move/{other}"), json!({}), refusal);
    write("PATCH", "", json!({"accompanied_by": other}), ["200", "patient_id"]);
    write("PATCH", "", json!({"note": "Called back"}), ["403", "removed a note"]);
    fetch("patients", r#"{"id":"7","name":"Smith","dob":"1980-05-15"}"#, "id");
    fetch("visits", record, "note");
    write("PATCH", "", json!({"note": "Called back"}), ["200", "patient_id"]);

    assert_eq!(fetch("labs", r#"{"id":"7","patient_id":"8"}"#, "id"), visit);
    write("PATCH", "", json!({"patient_id": other}), refusal);
    write("PATCH", "", json!({"patient_id": owner}), ["200", "patient_id"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_selects_by_ids_and_is_checked_in_graphql_and_in_parts_of_sql() {
    let rules = "--rule id=person --rule patient_id=person --rule note=text --rule seen=date --rule status=keep";
    let world = World::with_rule_set(&format!("--key prod/clinic {rules}")).await;
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, br#"{"id":"9","name":"Jones","dob":"1980-05-15"}"#);
    let patient = agent.curl("$clinic/patients");
    let [other, name] = ["id", "name"].map(|field| after(&patient, &format!(r#""{field}":""#)));
    api.respond(
        JSON_HEAD,
        br#"{"id":"11","patient_id":"7","note":"Smith came","room":"4b"}"#,
    );
    let visit = agent.curl("$clinic/visits");
    let visit = after(&visit, r#""id":""#);
    api.take_requests();
    let sql = |text: String| ("$clinic/sql".to_owned(), json!({"sql": text}));
    let mutation = |argument: &str, value: &str| {
        let query = format!(r#"mutation($v: String) {{ updateVisit(id: "{visit}", {argument}) {{ id }} }}"#);
        (
            "$clinic/graphql".to_owned(),
            json!({"query": query, "variables": {"v": value}}),
        )
    };
    let patch = |path: String, body| (format!("-X PATCH $clinic/{path}"), body);
    let send = |(target, body): (String, serde_json::Value), expected: [&str; 2]| {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect(&format!("--json @body.json {target}"), expected);
    };
    let status = || json!({"status": "done"});
    for (write, reason) in [
        (sql(format!("DELETE FROM patients WHERE name = '{name}'")), "by a name"),
        (patch(format!("patients?name=eq.{name}"), status()), "by a name"),
        (sql(format!("DELETE FROM visits WHERE id > '{visit}'")), "range"),
        (patch(format!("visits?id=gt.{visit}"), status()), "range"),
        (
            patch(
                "visits".to_owned(),
                json!({"where": {"id": {"$lt": visit}}, "data": status()}),
            ),
            "range",
        ),
        (
            patch("visits?status=eq.open".to_owned(), json!({"patient_id": other})),
            "another person",
        ),
        (
            patch(format!("clinics/7/patients?name=eq.{name}"), status()),
            "by a name",
        ),
        (
            sql(format!(
                "DELETE FROM visits WHERE patient_id IN (SELECT id FROM patients WHERE name = '{name}')"
            )),
            "by a name",
        ),
        (
            sql(format!(
                "DELETE FROM visits WHERE status = 'order sent' AND '{visit}' < id"
            )),
            "range",
        ),
        (
            patch("visits".to_owned(), json!({"patient_id": other})),
            "another person",
        ),
        (
            patch(format!("visits/{visit}"), json!({"belongs_to": other})),
            "another person",
        ),
        (
            (
                "$clinic/visits/bulk-transfer".to_owned(),
                json!({"id": visit, "to": other}),
            ),
            "another person",
        ),
        (
            patch(format!("visits/{visit}"), json!([{"op": "remove", "path": "/note"}])),
            "'note'",
        ),
        (
            patch(format!("visits/{visit}"), json!({"values": {"note": "called"}})),
            "removed a note",
        ),
        (
            ("$clinic/patients/delete".to_owned(), json!({"name": name})),
            "by a name",
        ),
        (
            (
                "$clinic/visits/delete".to_owned(),
                json!({"domain": [["id", "<", visit]]}),
            ),
            "range",
        ),
        (patch(format!("visits?filter=id=lt={visit}"), status()), "range"),
        (
            sql(format!(
                "INSERT INTO visits (status) SELECT 'a' FROM patients WHERE name = '{name}'"
            )),
            "by a name",
        ),
        (
            sql(format!(
                "INSERT INTO visits (id, note) VALUES ('{visit}', 'a') ON CONFLICT (id) DO UPDATE SET note = excluded.note"
            )),
            "removed a note",
        ),
        (
            patch(format!("visits/{visit}"), json!({"field": "room", "value": null})),
            "'room'",
        ),
        (
            patch(format!("visits/{visit}"), json!({"extra": {name: {"status": "a"}}})),
            "show unchanged",
        ),
        (
            patch(
                format!("visits/{visit}"),
                json!({"plan": "February&nbsp;25,&nbsp;2020"}),
            ),
            "new_dates",
        ),
        (
            (
                "$clinic/update".to_owned(),
                json!({"delete": {"query": format!("id:[* TO {visit}]")}}),
            ),
            "range",
        ),
        (
            sql(format!(
                "DELETE FROM patients WHERE NOT EXISTS (SELECT 1 FROM visits) AND name = '{name}'"
            )),
            "by a name",
        ),
        (
            sql(format!("UPDATE visits SET seen = 'March 2020' WHERE id = '{visit}'")),
            "new_dates",
        ),
        (
            patch(format!("patients/{other}"), json!({"visits": {"add": [visit, visit]}})),
            "another person",
        ),
        (
            (
                "$clinic/rpc".to_owned(),
                json!({"method": "visits.move", "params": {"id": visit, "to": other}}),
            ),
            "another person",
        ),
        (
            sql(format!(
                "UPDATE visits SET patient_id = (SELECT id FROM patients LIMIT 1) WHERE id = '{visit}'"
            )),
            "another person",
        ),
        (
            sql(format!(
                "UPDATE visits SET note = 'for ' || status WHERE id = '{visit}'"
            )),
            "removed a note",
        ),
        (
            sql(format!(
                "WITH p AS (SELECT id FROM patients WHERE name = '{name}') DELETE FROM visits WHERE patient_id IN (SELECT id FROM p)"
            )),
            "by a name",
        ),
        (
            (
                "$clinic/batch".to_owned(),
                json!([{"method": "DELETE", "url": format!("/patients?name={name}")}, {"id": other}]),
            ),
            "by a name",
        ),
        (patch(format!("visits?id__range={visit},{visit}"), status()), "range"),
        (mutation("patientId: $v", other), "another person"),
        (mutation("note: $v", "called"), "removed a note"),
        (mutation("room: null", ""), "'room'"),
        (mutation("seen: $v", "07/30/25"), "new_dates"),
        (
            sql(format!("UPDATE visits SET seen = '07/30/25' WHERE id = '{visit}'")),
            "new_dates",
        ),
        (
            sql(format!("UPDATE visits SET room = NULL WHERE id = '{visit}'")),
            "'room'",
        ),
        (
            patch(format!("visits/{visit}?updateMask=status,room"), status()),
            "'room'",
        ),
        (
            patch(
                format!("visits/{visit}"),
                json!({"set": format!("status = 'by {name}'")}),
            ),
            "show unchanged",
        ),
    ] {
        send(write, ["403", reason]);
    }
    assert_eq!(api.take_requests(), "");
    for write in [
        sql(format!("DELETE FROM patients WHERE id = '{other}' AND name = '{name}'")),
        sql(format!("SELECT id FROM visits WHERE id > '{visit}'")),
        sql(format!(
            "UPDATE visits SET seen = now() + interval '30 days' WHERE id = '{visit}'"
        )),
        sql(format!(
            "UPDATE visits SET note = note || 'unclear where {name} lives' WHERE patient_id = '{other}'"
        )),
        sql(format!(
            "UPDATE patients SET status = 'a' WHERE id = '{other}' AND (name = '{name}' OR name IS NULL)"
        )),
        sql(format!(
            "INSERT INTO visits (id) VALUES ('{visit}') ON CONFLICT (id) DO UPDATE SET status = excluded.status, note = note || 'a'"
        )),
        (
            "$clinic/patients/delete".to_owned(),
            json!({"patient_id": other, "note": format!("{name} <3 days")}),
        ),
        patch(format!("patients/{other}?name={name}"), status()),
    ] {
        send(write, ["200", "OK"]);
    }
}
