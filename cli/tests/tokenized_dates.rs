//! Tests that writes through `run --proxy` store no shifted date, against real nodes.

use std::fs;

use serde_json::{Value, json};

use crate::on_a_cluster::World;
use crate::tokenized_apis::after;
use crate::tokenized_writes::{JSON_HEAD, start_writer};

fn list_new_dates(world: &World, fields: &str) {
    world.expect_exit(
        0,
        &format!(
            "symbolon get data/research/rules --reveal | sed '1i new_dates = {fields}' | symbolon put data/research/rules -"
        ),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_date_is_stored_only_in_a_listed_field() {
    let world =
        World::with_rule_set("--key prod/clinic --rule patient_id=person --rule admitted=date --rule start=date").await;
    list_new_dates(&world, r#"["start"]\nmay_replace = ["/visits/list"]"#);
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, b"{}");
    let mutation = "mutation ($visit: Visit) { add(input: $visit) { id } }";
    for body in [
        json!({"patient_id": 7, "FIELD": "2026-03-15"}),
        json!({"visit": {"FIELD": {"$date": "2026-03-15T09:30:00Z"}}}),
        json!([{"op": "replace", "path": "/FIELD", "value": "2026-03-15"}]),
        json!({"FIELD": {"dateTime": "03/15/2026"}}),
        json!({"where": {"FIELD": {"gte": "2026-03-15"}}}),
        json!({"sql": "DELETE FROM visits WHERE FIELD = '2026-03-15'"}),
        json!({"sql": "WITH d AS (DELETE FROM visits WHERE FIELD >= ? RETURNING id) SELECT * FROM d", "params": ["2026-03-15"]}),
        json!({"FIELD": "Seen on March 15, 2026"}),
        json!({"field": "FIELD", "value": "15.03.2026"}),
        json!({"sql": "UPDATE visits SET FIELD = DATE '2026-03-01' + 14 WHERE id = 9"}),
        json!({"sql": "UPDATE visits SET FIELD = ? WHERE id = ?", "params": ["2026-03-15", 9]}),
        json!({"sql": "INSERT INTO visits (FIELD) VALUES (:day)", "params": {"day": "2026-03-15"}}),
        json!({"query": "mutation { add(FIELD: \"2026-03-15\") { id } }"}),
        json!({"query": mutation, "variables": {"visit": {"FIELD": "2026-03-15"}}}),
    ] {
        for (field, expected) in [
            ("admitted", ["403", "new_dates = ["]),
            ("follow_up", ["403", "new_dates = ["]),
            ("start", ["200", "OK"]),
        ] {
            fs::write(world.path("body.json"), body.to_string().replace("FIELD", field)).unwrap();
            let response = agent.curl("--json @body.json $clinic/visits");
            assert!(
                expected.iter().all(|part| response.contains(part)),
                "{body} {field}: {response}"
            );
        }
    }
    for (path, body, status) in [
        (
            "visits",
            json!({"sql": "INSERT INTO visits VALUES (7, '2026-03-15')"}),
            "403",
        ),
        (
            "visits",
            json!({"sql": "UPDATE visits SET admitted = admitted + 7"}),
            "200",
        ),
        (
            "visits",
            json!({"sql": "SELECT 1 FROM visits WHERE admitted > ?", "params": ["2026-03-15"]}),
            "200",
        ),
        ("visits/list", json!({"filter": {"admitted": "2026-03-15"}}), "200"),
        ("waiting/list", json!({"admitted": "2026-03-15"}), "403"),
        ("visits", json!({"note": "seen 2026\u{2011}03\u{2011}15"}), "403"),
        (
            "db",
            json!({"sql": "DELETE FROM visits WHERE EXTRACT(MONTH FROM admitted) = 7"}),
            "403",
        ),
        (
            "db",
            json!({"sql": "UPDATE visits SET ward = 3 WHERE DAY(admitted) = 7"}),
            "403",
        ),
        ("visits/2026-03-15", json!({}), "403"),
        ("visits?admitted_lt=180000000", json!({}), "403"),
        ("visits?admitted__isnull=1", json!({}), "200"),
        (
            "db",
            json!({"sql": "DELETE FROM visits WHERE admitted BETWEEN 20250101 AND 20250301"}),
            "403",
        ),
        ("visits", json!({"readings": {"2026-03-15": 5}}), "403"),
        ("visits", json!({"due": "20260315T090000Z"}), "403"),
        ("visits", json!({"due": {"year": 2026, "month": 3, "day": 15}}), "403"),
        ("visits", json!({"start": {"year": 2026, "month": 3, "day": 15}}), "200"),
        ("visits?dueYear=2026\\&dueMonth=3\\&dueDay=15", json!({}), "403"),
        (
            "visits?start_year=2026\\&start_month=3\\&start_day=15",
            json!({}),
            "200",
        ),
        ("visits?admitted__startswith=2026-03", json!({}), "403"),
        (
            "db",
            json!({"sql": "DELETE FROM visits WHERE admitted LIKE '2026-03%'"}),
            "403",
        ),
        (
            "db",
            json!({"sql": "DELETE FROM visits WHERE start LIKE '2026-03%' AND id = 2026"}),
            "200",
        ),
        ("visits", json!({"admitted": "May 2026"}), "403"),
        (
            "db",
            json!({"sql": "BEGIN move_visits(7, DATE '2026-03-15'); END;"}),
            "403",
        ),
        (
            "query",
            json!({"action": "delete", "where": {"admitted": "2026-03-15"}}),
            "403",
        ),
        (
            "visits/_search",
            json!({"reason": "BRCA1 mutation", "admitted": "2026-03-15"}),
            "200",
        ),
        ("db", json!({"find": "visits", "sort": {"admitted": 1}}), "200"),
        (
            "visits",
            json!({"admitted": {"$date": {"$numberLong": "-367113600000"}}}),
            "403",
        ),
        (
            "visits",
            json!({"admitted": {"year": 2026, "month": 3, "day": 15}}),
            "403",
        ),
        ("visits", json!({"visit[admitted(2i)]": "3"}), "403"),
        (
            "visits",
            json!({"start": {"year": 2026}, "admitted": "9999-12-31"}),
            "200",
        ),
        (
            "visits",
            json!({"start": "2026-03-15", "admitted": "2026-03-15"}),
            "403",
        ),
        ("visits/list -X PUT", json!({"admitted": "2026-03-15"}), "403"),
        ("visits/list -X PUT", json!({"start": "2026-03-15"}), "200"),
        (
            "query",
            json!({"sql": "UPDATE visits SET admitted = '2026-03-15'"}),
            "403",
        ),
        (
            "db",
            json!([["SELECT 1 FROM visits WHERE admitted > ?", "2026-03-15"]]),
            "200",
        ),
        ("visits?admitted__lte=eq.2026-03-15", json!({}), "403"),
        ("2010-04-01/visits?api-version=2024-02-01", json!({}), "200"),
        ("visits/search", json!({"admitted": "2026-03-15"}), "200"),
    ] {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect(&format!("--json @body.json $clinic/{path}"), ["HTTP", status]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shown_date_and_the_integer_of_another_run_are_not_stored() {
    let world = World::with_rule_set(
        "--key prod/clinic --rule 'doctor_id=id integer' --rule code=keep --rule dob=birthday --rule id=person \
         --rule admitted=date",
    )
    .await;
    list_new_dates(&world, r#"["*"]"#);
    let (api, agent) = start_writer(&world);
    api.respond(
        JSON_HEAD,
        br#"{"id":77,"dob":"1980-05-15","doctor_id":8,"admitted":"2026-03-01T09:30:00Z"}"#,
    );
    let shown = agent.curl("$clinic/patients/77");
    let patient: Value = serde_json::from_str(&shown[shown.find('{').unwrap()..=shown.rfind('}').unwrap()]).unwrap();
    let birthday = patient["dob"].as_str().unwrap();
    let admission = patient["admitted"].as_str().unwrap();
    let stale_id = 428_191_000_124_101_u64;
    let id = patient["id"].to_string().replace('"', "'");
    for (body, expected) in [
        (
            json!({"id": patient["id"], "dob": birthday}),
            ["403", "repeats the date"],
        ),
        (
            json!({"sql": format!("UPDATE patients SET dob = '{birthday}' WHERE id = {id}")}),
            ["403", "repeats the date"],
        ),
        (
            json!({"id": patient["id"], "admitted": admission.replace('Z', "+00:00")}),
            ["403", "repeats the date"],
        ),
        (
            json!({"sql": "UPDATE patients SET dob = ? WHERE id = ?", "params": [birthday, 77]}),
            ["403", "repeats the date"],
        ),
        (
            json!({"id": patient["id"], "admitted": admission.replace("09:30", "14:00")}),
            ["403", "repeats the date"],
        ),
        (json!({"patient_id": 78, "admitted": admission}), ["200", "OK"]),
        (
            json!({"sql": "INSERT INTO visits VALUES ($1, $2::date)", "params": [77, admission], "patient_id": 77}),
            ["403", "repeats the date"],
        ),
        (
            json!({"id": patient["id"], "dob": format!("{birthday}+01:00")}),
            ["403", "repeats the date"],
        ),
        (
            json!({"sql": "WITH p AS (SELECT * FROM patients WHERE id = :id AND admitted >= :admitted) SELECT * FROM p", "params": {"id": 77, "admitted": admission}}),
            ["200", "OK"],
        ),
        (
            json!({"pipeline": [{"$match": {"patient_id": 77, "admitted": {"$gte": admission}}}]}),
            ["200", "OK"],
        ),
        (
            json!({"sql": "SELECT set_dob(id, :dob) FROM patients WHERE id = :id", "params": {"id": 77, "dob": birthday}}),
            ["403", "repeats the date"],
        ),
        (json!({"dob": birthday}), ["403", "repeats the date"]),
        (
            json!({"patient_id": 77, "note": format!("Born {birthday}")}),
            ["403", "repeats the date"],
        ),
        (
            json!({"code": "E11", "referrer": stale_id}),
            ["403", "has not given out"],
        ),
        (json!({"doctor_id": stale_id}), ["403", "has not given out"]),
        (
            json!({"sql": format!("DELETE FROM visits WHERE doctor_id <> {stale_id}")}),
            ["403", "has not given out"],
        ),
        (
            json!({"dob": "1990-01-02", "doctor_id": patient["doctor_id"], "code": stale_id}),
            ["200", "OK"],
        ),
    ] {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect("--json @body.json $clinic/patients", expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fhir_resource_is_not_written_back_with_its_moved_dates() {
    let world = World::with_rule_set("--key prod/clinic").await;
    world.expect_exit(0, "symbolon data add research --replace --like fhir --yes");
    list_new_dates(&world, r#"["onsetDateTime"]\nmay_replace = ["/Condition/new-*"]"#);
    let (api, agent) = start_writer(&world);
    api.respond(
        JSON_HEAD,
        br#"{"resourceType":"Condition","id":"c1","subject":{"reference":"Patient/p1"},"onsetDateTime":"2026-03-01"}"#,
    );
    let shown = agent.curl("$clinic/Condition");
    let mut condition: Value =
        serde_json::from_str(&shown[shown.find('{').unwrap()..=shown.rfind('}').unwrap()]).unwrap();
    fs::write(world.path("body.json"), condition.to_string()).unwrap();
    agent.expect("--json @body.json $clinic/Condition", ["403", "repeats the date"]);
    condition["onsetDateTime"] = json!("2026-03-01");
    fs::write(world.path("body.json"), condition.to_string()).unwrap();
    agent.expect("--json @body.json $clinic/Condition", ["200", "OK"]);
    let address = format!("Condition/{}", condition["id"].as_str().unwrap());
    agent.expect(
        &format!("-X PUT --json @body.json $clinic/{address}"),
        ["403", "with PATCH"],
    );
    agent.expect("-X PUT --json @body.json $clinic/Condition/new-one", ["200", "OK"]);
    agent.expect("-X PUT --json @body.json $clinic/Condition/c1", ["403", "may_replace"]);
    agent.expect("--json @body.json $clinic/update", ["403", "may_replace"]);
    let search = address.replace('/', "?_id=");
    agent.expect(
        &format!("-X PUT --json @body.json $clinic/{search}"),
        ["403", "with PATCH"],
    );
    let entry = json!({"resource": condition, "request": {"method": "PUT", "url": address}});
    fs::write(
        world.path("body.json"),
        json!({"resourceType": "Bundle", "entry": [entry]}).to_string(),
    )
    .unwrap();
    agent.expect("--json @body.json $clinic/fhir", ["403", "with PATCH"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_replaces_nothing_that_was_shown_in_part_unless_the_rules_permit_it() {
    let world = World::with_rule_set("--key prod/clinic --rule code=keep").await;
    list_new_dates(&world, r#"[]\nmay_replace = ["/patients/*/code", "tags"]"#);
    let (api, agent) = start_writer(&world);
    let item = json!({"code": "A", "hidden": "B"});
    let patient = json!({"id": 7, "name": "Smith", "drugs": [item], "tags": [item], "home": item, "secrets": [{"hidden": 1}], "allergies": ["latex"], "ward": 3});
    api.respond(JSON_HEAD, patient.to_string().as_bytes());
    agent.expect("$clinic/patients/7", ["200", "drugs"]);
    api.respond(JSON_HEAD, json!({"data": [item]}).to_string().as_bytes());
    agent.expect("$clinic/patients/7/implants", ["200", "code"]);
    api.respond(JSON_HEAD, patient.to_string().as_bytes());
    let patch = |operation: &str, path: &str, value: Value| json!([{"op": operation, "path": path, "value": value}]);
    for (request, body, is_refused) in [
        ("PUT $clinic/patients/7", json!({"code": "A"}), true),
        ("PUT $clinic/patients/7/code", json!("A"), false),
        ("PATCH $clinic/patients/7", json!({"drugs": []}), true),
        ("PATCH $clinic/patients/7", json!({"drugs": null}), true),
        ("PATCH $clinic/patients/7", json!({"home": null}), true),
        ("PATCH $clinic/patients/7", json!({"tags": []}), false),
        ("PATCH $clinic/patients/7", json!({"home": {"code": "C"}}), true),
        (
            "PATCH -H content-type:application/merge-patch+json $clinic/patients/7",
            json!({"home": {"code": "C"}}),
            false,
        ),
        (
            "POST $clinic/rpc",
            json!({"method": "patient.update", "params": {"drugs": []}}),
            true,
        ),
        (
            "PATCH $clinic/patients/7",
            json!([{"op": "remove", "path": "/drugs"}]),
            true,
        ),
        (
            "PATCH $clinic/patients/7",
            patch("replace", "/home", json!({"code": "C"})),
            true,
        ),
        (
            "PATCH $clinic/patients/7",
            patch("replace", "/home/code", json!("C")),
            false,
        ),
        (
            "PATCH $clinic/patients/7",
            patch("add", "/drugs/-", json!({"code": "C"})),
            false,
        ),
        ("PATCH $clinic/patients/7", json!({"drugs": {"set": []}}), true),
        ("PATCH $clinic/patients/7", json!({"secrets": [{"code": "C"}]}), true),
        ("PATCH $clinic/patients/7", patch("replace", "", json!({})), true),
        ("PATCH $clinic/patients/7/drugs", json!([]), true),
        ("PATCH $clinic/patients/7", json!({"allergies": ["nuts"]}), true),
        ("PATCH $clinic/patients/7", json!({"allergies": "nuts"}), true),
        ("PATCH $clinic/patients/7?patient%5Ballergies%5D=nuts", json!({}), true),
        ("PATCH $clinic/patients/7?home%5Bcode%5D=C", json!({}), true),
        ("PATCH $clinic/patients/7?where%5Ballergies%5D=nuts", json!({}), false),
        (
            "POST $clinic/db",
            json!({"sql": "INSERT OR REPLACE INTO patients (id) VALUES (7)"}),
            true,
        ),
        (
            "POST $clinic/db",
            json!({"sql": "REPLACE patients (id) VALUES (7)"}),
            true,
        ),
        (
            "POST $clinic/db",
            json!({"sql": "INSERT INTO patients (code) VALUES (replace('a', 'a', 'b'))"}),
            false,
        ),
        ("PATCH $clinic/patients/7", json!({"ward": null}), true),
        ("PATCH $clinic/patients/7", json!({"drugs[0][code]": "C"}), true),
        ("PATCH $clinic/patients/7", json!({"json": r#"{"drugs":[]}"#}), true),
        (
            "POST $clinic/batch",
            json!([{"method": "PATCH", "url": "/patients/7", "body": {"drugs": []}}]),
            true,
        ),
        (
            "POST $clinic/graphql",
            json!({"query": "mutation { updatePatient(id: 7, drugs: []) { id } }"}),
            true,
        ),
        (
            "POST $clinic/graphql",
            json!({"query": "mutation { createPatient(drugs: []) { id } }"}),
            false,
        ),
        ("PATCH $clinic/patients/7/code", json!({"drugs": []}), false),
        (
            "POST $clinic/graphql",
            json!({"query": "mutation { createOrderSet(drugs: []) { id } }"}),
            false,
        ),
        (
            "POST $clinic/batch",
            json!({"defaults": {"method": "PUT"}, "requests": []}),
            true,
        ),
        (
            "POST $clinic/_bulk_docs",
            json!({"docs": [{"_id": "a", "_rev": "1-b"}]}),
            true,
        ),
        ("POST $clinic/patients?on_conflict=id", json!({"drugs": []}), true),
        ("POST $clinic/replaceOne", json!({"code": "C"}), true),
        (
            "POST $clinic/batch",
            json!([{"method": "PUT", "url": "/patients/7"}]),
            true,
        ),
        (
            "POST $clinic/batch",
            json!([{"method": "PUT", "url": "/patients/7/code"}]),
            false,
        ),
        (
            "POST $clinic/patients/7/code",
            json!([{"method": "PUT", "url": "/patients/7"}]),
            true,
        ),
        ("POST $clinic/patients/P7", json!({"drugs": []}), true),
        ("PATCH $clinic/patients/P7/drugs", json!([]), true),
        (
            "POST $clinic/graphql",
            json!({"query": "mutation { patientUpdateById(drugs: []) { id } }"}),
            true,
        ),
        (
            "PATCH $clinic/patients/7",
            json!([{"op": "replace", "path": "/", "value": {"drugs": []}}]),
            true,
        ),
        (
            "POST $clinic/_bulk_docs",
            json!({"docs": [{"_id": "a", "_rev": "1-b", "_deleted": false}]}),
            true,
        ),
        (
            "PATCH $clinic/patients/7",
            patch("Replace", "/Drugs/0", json!({"code": "C"})),
            true,
        ),
        ("PATCH $clinic/patients/7", json!({"drugs": "[]"}), true),
        ("PATCH $clinic/patients/7", json!({"implants": []}), true),
        (
            "PATCH $clinic/patients/7",
            json!({"part": [{"name": "type", "valueCode": "replace"}, {"name": "path", "valueString": "Patient.drugs.where(code='A.1')"}]}),
            true,
        ),
        (
            "POST $clinic/batch",
            json!([{"method": "PUT", "href": "/patients/7", "body": {}}]),
            true,
        ),
        (
            "POST $clinic/rpc",
            json!({"method": "patient.update.v2", "params": {"drugs": []}}),
            true,
        ),
        (
            "PATCH $clinic/patients/7",
            patch("add", "/", json!({"home": {"code": "C"}})),
            true,
        ),
        ("POST $clinic/webhooks", json!({"method": "PUT", "target": "y"}), false),
        (
            "POST $clinic/updateOne",
            json!({"update": {"$set": {"home": {"code": "C"}}}}),
            true,
        ),
        (
            "POST $clinic/updateOne",
            json!({"update": {"$set": {"home.code": "C"}}}),
            false,
        ),
        ("POST $clinic/patients", json!({"drugs": []}), false),
    ] {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        api.take_requests();
        let response = agent.curl(&format!("--json @body.json -X {request}"));
        assert_eq!(
            (response.contains("may_replace = ["), api.take_requests().is_empty()),
            (is_refused, is_refused),
            "{request} {body}: {response}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_patch_or_operation_of_fhir_deletes_a_removed_element_or_stores_a_shown_date() {
    let world = World::with_rule_set("").await;
    world.expect_exit(
        0,
        "symbolon data add research --replace --like fhir --key prod/clinic --yes",
    );
    let (api, agent) = start_writer(&world);
    let patient = json!({"resourceType": "Patient", "id": "p1", "birthDate": "1980-05-15",
        "address": [{"city": "Leeds", "state": "NY"}], "extension": [{"url": "urn:a", "valueCode": "b"}]});
    api.respond(JSON_HEAD, patient.to_string().as_bytes());
    let birthday = after(&agent.curl("$clinic/Patient/p1"), r#""birthDate":""#).to_owned();
    let operation = json!({"resourceType": "Parameters", "parameter": [{"name": "day", "valueDate": "2026-03-15"}]});
    // [{"op":"add","path":"/address","value":[]}]
    let binary =
        json!({"resourceType": "Binary", "data": "W3sib3AiOiJhZGQiLCJwYXRoIjoiL2FkZHJlc3MiLCJ2YWx1ZSI6W119XQ=="});
    let patch = |path: &str, value: Value| json!([{"op": "add", "path": path, "value": value}]);
    for (request, body, expected) in [
        (
            "PATCH $clinic/Patient/p1",
            patch("/address", json!([])),
            "shown 'address'",
        ),
        (
            "PATCH $clinic/Patient/p1",
            patch("/extension", json!([])),
            "shown 'extension'",
        ),
        (
            "PATCH $clinic/Patient/p1",
            patch("/address/0/city", json!("York")),
            "200 OK",
        ),
        (
            "POST $clinic/fhir",
            json!({"entry": [{"resource": binary}]}),
            "shown 'address'",
        ),
        ("POST $clinic/Appointment/\\$book", operation.clone(), "new_dates"),
        ("POST $clinic/Patient/\\$everything", operation, "200 OK"),
        (
            "POST $clinic/notes",
            json!({"born": birthday.replace('-', "")}),
            "repeats the date",
        ),
    ] {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect(&format!("--json @body.json -X {request}"), ["HTTP", expected]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_says_whose_record_a_write_changes_and_a_shared_id_does_not() {
    let world = World::with_rule_set(
        "--key prod/clinic --rule patient_id=person --rule visit_id=id --rule url=link --rule 'day=date MM/DD/YYYY' --rule note=text",
    )
    .await;
    list_new_dates(&world, r#"["day"]"#);
    let (api, agent) = start_writer(&world);
    let fetch = |person: u8, name: &str, day: &str| {
        let record = json!({"patient_id": person, "name": name, "visit_id": "V501", "url": format!("/visits/{person}0/"), "day": day});
        api.respond(JSON_HEAD, record.to_string().as_bytes());
        agent.curl("$clinic/visits/")
    };
    let (own, other) = (fetch(7, "Smith", "03/01/2026"), fetch(8, "Baker", "03/01/2020"));
    let [link, visit, day] = ["url", "visit_id", "day"].map(|field| after(&own, &format!(r#""{field}":""#)));
    let iso_day = format!("{}-{}-{}", &day[6..], &day[..2], &day[3..5]);
    let name_in = |record| after(record, r#""name":""#);
    for (path, body, expected) in [
        (link.to_string(), json!({"day": iso_day}), ["403", "repeats the date"]),
        (
            format!("/visits/{visit}"),
            json!({"day": day}),
            ["403", "repeats the date"],
        ),
        (link.to_string(), json!({"day": "2010-03-01"}), ["200", "OK"]),
        (link.to_string(), json!({"note": name_in(&own)}), ["200", "OK"]),
        (
            link.to_string(),
            json!({"note": name_in(&other)}),
            ["403", "another's note"],
        ),
    ] {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect(&format!("-g -X PATCH --json @body.json $clinic{path}"), expected);
    }
}
