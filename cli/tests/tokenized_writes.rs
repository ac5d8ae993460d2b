//! Tests the checks of writes and statements in `run --proxy`, against real nodes.

use std::fs;

use serde_json::{Value, json};

use crate::on_a_cluster::World;
use crate::tokenized_apis::{Agent, Api, after};

pub(crate) const JSON_HEAD: &str = "200 OK\r\ncontent-type: application/json";

/// Lets the rule set pass every write, and starts an API and an agent behind it.
pub(crate) fn start_writer(world: &World) -> (Api, Agent) {
    world.expect_exit(
        0,
        r#"symbolon get data/research/rules --reveal | sed 's|^allow = .*|allow = ["POST /**", "PATCH /**", "PUT /**"]|' |
            symbolon put data/research/rules -"#,
    );
    let api = Api::start();
    let agent = Agent::start(world, &format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port));
    (api, agent)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_not_written_into_a_kept_field_and_a_header_can_name_a_person() {
    let world =
        World::with_rule_set("--key prod/clinic --rule status=keep --rule patient_id=person --rule client_id=person")
            .await;
    world.expect_exit(
        0,
        r#"symbolon get data/research/rules --reveal | sed 's|^allow = .*|allow = ["POST /notes"]|' |
            symbolon put data/research/rules -"#,
    );
    let api = Api::start();
    let agent = Agent::start(&world, &format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port));
    api.respond(
        "200 OK\r\ncontent-type: application/json\r\nx-has-more: False",
        br#"{"patient_id":"77","name":"Smith"}"#,
    );
    let patient = agent.curl("$clinic/patients/77");
    assert!(patient.contains("x-has-more: False"), "{patient}");
    let [id, name] = ["patient_id", "name"].map(|field| after(&patient, &format!(r#""{field}":""#)));
    for write in [
        format!("-d status={name} $clinic/notes"),
        format!("-d 'sql=update+notes+set+status=:s&s={name}' $clinic/notes"),
        format!("-d 'note[status]={name}' $clinic/notes"),
        format!("-X POST $clinic/notes?status={name}"),
        format!("-d 'fieldname=status&value={id}' $clinic/notes"),
        format!(r#"--json '{{"status":{{"arrayValue":{{"values":[{{"stringValue":"{name}"}}]}}}}}}' $clinic/notes"#),
        format!(r#"--json '{{"field":"status","value":"{name}"}}' $clinic/notes"#),
        format!(r#"--json '{{"status":{{"add":["{name}"]}}}}' $clinic/notes"#),
        format!(r#"--json '{{"status":{{"S":"{id}"}}}}' $clinic/notes"#),
        format!(r#"--json '{{"query":"mutation {{ save(status: \"{name}\") }}"}}' $clinic/notes"#),
        format!(r#"--json '{{"columns":["status"],"values":[["{name}"]]}}' $clinic/notes"#),
        format!(r#"--json '{{"sql":"UPDATE notes SET status = concat(status, \" {name}\")"}}' $clinic/notes"#),
        format!(
            r#"--json '{{"UpdateExpression":"SET status = :a","ExpressionAttributeValues":{{":a":{{"S":"{name}"}}}}}}' $clinic/notes"#
        ),
        format!(r#"--json '[["UPDATE notes SET status = ?","{name}"]]' $clinic/notes"#),
        format!(
            r#"--json '{{"sql":"INSERT INTO notes (status) VALUES (?)","params":[["a"],["{name}"]]}}' $clinic/notes"#
        ),
        format!(
            r#"--json '{{"query":"mutation {{ save(status: [$s]) }}","variables":{{"s":"{name}"}}}}' $clinic/notes"#
        ),
        format!(r#"--json '{{"data":"[{{\"status\":\"{name}\"}}]"}}' $clinic/notes"#),
        format!(r#"--json '[{{"path":"/status","value":"{name}"}}]' $clinic/notes"#),
    ] {
        agent.expect(&write, ["403", "show unchanged"]);
    }
    agent.expect(
        &format!("-H 'clinic-patient-id: {id}' -H 'x-client-id: {id}' -d note={name} $clinic/notes"),
        ["200", name],
    );
    let requests = api.take_requests();
    assert!(requests.contains("clinic-patient-id: 77") && requests.contains("x-client-id: 77"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_date_is_not_written_back_and_a_statement_names_an_erased_person() {
    let world = World::with_rule_set("--store --key prod/clinic --rule note=text").await;
    world.expect_exit(
        0,
        r#"symbolon get data/research/rules --reveal | sed 's|^allow = .*|allow = ["POST /*", "POST /v1/*/*"]|' |
            symbolon put data/research/rules -
        symbolon data hide research patients.csv && symbolon data erase research 12345 --yes"#,
    );
    let api = Api::start();
    let agent = Agent::start(&world, &format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port));
    let head = "200 OK\r\ncontent-type: application/json";
    api.respond(head, br#"{"id":"7","name":"Smith","note":"seen_on=2026-03-01"}"#);
    let record = agent.curl("$clinic/patients/7");
    let note = after(&record, r#""note":""#);
    api.take_requests();
    agent.expect(
        &format!(r#"--json '{{"note":"{note}, well"}}' $clinic/notes"#),
        ["403", "dates were moved"],
    );
    let mutation = format!(r#"--json '{{"query":"mutation {{ save(note: \"{note}\") }}"}}' $clinic/graphql"#);
    agent.expect(&mutation, ["403", "dates were moved"]);
    agent.expect("--json {} $clinic/v1/chat/completions", ["403", "this is a prompt"]);
    assert_eq!(api.take_requests(), "");

    api.respond(head, br#"[{"diagnosis":"E11.9"}]"#);
    let query = |id| format!(r#"--json '{{"sql":"SELECT diagnosis FROM patients WHERE id = {id}"}}' $clinic/query"#);
    agent.expect(&query(7), ["200", "E11.9"]);
    agent.expect(&query(12345), ["403", "was erased"]);
    let projection = r#"--json '{"projection":{"patient_id":12345}}' $clinic/find"#;
    agent.expect(projection, ["200", "E11.9"]);
    for path in ["patients/7/../12345/risk", "%70atients//12345/risk"] {
        agent.expect(&format!("--path-as-is $clinic/{path}"), ["403", "was erased"]);
    }
    let batch = r#"--json '{"requests":[{"url":"patients/12345/risk"}]}' $clinic/batch"#;
    agent.expect(batch, ["403", "was erased"]);
    let name = after(&record, r#""name":""#);
    let update = format!(r#"--json '{{"sql":"UPDATE visits SET diagnosis = ?","params":["{name}"]}}' $clinic/query"#);
    agent.expect(&update, ["403", "show unchanged"]);
    let unparsed =
        format!(r#"--json '{{"sql":"UPDATE visits USING TTL 9 SET note = ?","params":["{name}"]}}' $clinic/query"#);
    agent.expect(&unparsed, ["403", "cannot be checked"]);
    agent.expect("$clinic/visits?patient_id=7+12345", ["403", "was erased"]);
    let prompt = r#"--json '{"model":"m","messages":[]}' $clinic/messages"#;
    agent.expect(prompt, ["403", "this is a prompt"]);
    api.respond(
        "423 Locked\r\ncontent-type: application/json",
        br#"{"diagnosis":"E11.9"}"#,
    );
    agent.expect("$clinic/patients/7/status", ["423", "E11.9"]);
    agent.expect("$clinic/patients/12345/status", ["423", "was erased"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fhir_patch_does_not_put_a_name_into_a_code() {
    let world = World::with_rule_set("--key prod/clinic").await;
    world.expect_exit(0, "symbolon data add research --replace --like fhir --yes");
    let (api, agent) = start_writer(&world);
    api.respond(
        JSON_HEAD,
        br#"{"resourceType":"Condition","id":"c1","subject":{"reference":"Patient/p1"}}"#,
    );
    let token = after(&agent.curl("$clinic/Condition/c1"), r#""id":""#).to_owned();
    let mutation = json!({"query": format!(r#"mutation {{ ConditionUpdate(id: "{token}", res: {{code: {{text: "a"}}}}) {{ id }} }}"#)});
    fs::write(world.path("body.json"), mutation.to_string()).unwrap();
    agent.expect("--json @body.json $clinic/graphql", ["403", "as a variable"]);
    let condition = agent.curl("$clinic/Condition");
    let id = after(&condition, r#""id":""#);
    api.respond(
        JSON_HEAD,
        br#"{"resourceType":"Patient","id":"p1","name":[{"family":"Smith"}]}"#,
    );
    let patient = agent.curl("$clinic/Patient");
    let name = after(&patient, r#""family":""#);
    api.take_requests();
    let patch = |path: &str| {
        format!(r#"-X PATCH --json '[{{"op":"add","path":"{path}","value":"{name}"}}]' $clinic/Condition/{id}"#)
    };
    for path in ["/code/text", "/contained/0/bodySite/0/coding/0/display"] {
        agent.expect(&patch(path), ["403", "show unchanged"]);
    }
    let plan =
        format!(r#"--json '{{"resourceType":"Coverage","class":[{{"name":"Plan of {name}"}}]}}' $clinic/Coverage"#);
    agent.expect(&plan, ["403", "whose record"]);
    agent.expect(&patch("/note/0/text").replace(id, "c2"), ["403", "whose record"]);
    assert_eq!(api.take_requests(), "");
    agent.expect(&patch("/note/0/text"), ["200", name]);
    assert!(api.take_requests().contains("Smith"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_needs_a_known_number_and_the_fields_of_a_graphql_query_share_no_patient() {
    let world = World::with_rule_set("--store --key prod/clinic --rule 'id=person number' --rule code=keep").await;
    let (api, agent) = start_writer(&world);
    api.respond(
        JSON_HEAD,
        br#"{"data":{"patient":{"id":"123456789","name":"Smith"},"visits":[{"id":"222333444","code":"E11"}]}}"#,
    );
    let shown = agent.curl(r#"--json '{"query":"{ patient { id name } visits { id code } }"}' $clinic/graphql"#);
    assert!(shown.contains("TKN-") && !shown.contains("E11"), "{shown}");
    api.take_requests();
    let delete = |id: &str| format!(r#"--json '{{"sql":"DELETE FROM patients WHERE id = {id}"}}' $clinic/query"#);
    agent.expect(&delete("555123456"), ["403", "has not given out"]);
    assert_eq!(api.take_requests(), "");
    agent.curl(&delete(after(&shown, r#""id":""#)));
    assert!(api.take_requests().contains("id = 123456789"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_note_gets_only_its_own_persons_name_and_a_condition_or_a_search_is_no_write() {
    let rules = "--rule patient_id=person --rule note=text --rule status=keep --rule insurance.status=remove --rule visit_id=id --rule doctor_id=id";
    let world = World::with_rule_set(&format!("--key prod/clinic {rules}")).await;
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, br#"{"id":"7","name":"Smith","note":"IMG-2026-03-01.jpg"}"#);
    let record = agent.curl("$clinic/patients/7");
    let name = after(&record, r#""name":""#);
    api.respond(JSON_HEAD, br#"{"patient_id":"7","visit_id":"v54"}"#);
    let own_visit = agent.curl("$clinic/visits");
    api.respond(JSON_HEAD, br#"{"patient_id":"8","visit_id":"v55","doctor_id":"d77"}"#);
    let visits = agent.curl("$clinic/visits");
    let visit = after(&visits, r#""visit_id":""#);
    let visit_path = format!("visits/{visit}");
    let post = |path: &str, body: &str| {
        format!(
            "--json '{}' $clinic/{path}",
            body.replace("NAME", name).replace("VISIT", visit)
        )
    };
    for (path, body, reason) in [
        (
            "visits",
            r#"{"patient_id":"8","note":"Duplicate of NAME"}"#,
            "another's note",
        ),
        ("visits", r#"{"status":"NAME"}"#, "show unchanged"),
        ("patients/7", r#"{"newStatus":"NAME"}"#, "show unchanged"),
        (
            "patients/7/status",
            r#"{"value":"NAME","reason":"call"}"#,
            "show unchanged",
        ),
        (
            "query",
            r#"{"sql":"CALL set_status(7, ?)","params":["NAME"]}"#,
            "which column",
        ),
        (
            visit_path.as_str(),
            r#"{"patient_id":"7","note":"NAME"}"#,
            "another's note",
        ),
        ("patients/7/status.json", r#""NAME""#, "show unchanged"),
        (
            "visits",
            r#"[{"patient_id":"7"},{"patient_id":"8","note":"Sister of NAME"}]"#,
            "another's note",
        ),
        (visit_path.as_str(), r#"{"note":"Sister of NAME"}"#, "another's note"),
        (
            "query",
            r#"{"sql":"UPDATE v SET note = note || ? WHERE patient_id = 8","params":["NAME"]}"#,
            "another's note",
        ),
        (
            "patients/7/labs",
            r#"{"lab_result_id":"VISIT","note":"NAME"}"#,
            "another's note",
        ),
        ("patients/8/notes", r#"{"body":"Sister of NAME"}"#, "another's note"),
        (
            "visits",
            r#"{"patient_id":"8","patient":{"id":"7"},"note":"Exposed to NAME"}"#,
            "another's note",
        ),
        (
            "patients/8",
            r#"{"conditions":[{"description":"Caught from NAME"}]}"#,
            "another's note",
        ),
        (
            "patients/8/notes",
            r#"{"query":"Select a slot","body":"Sister of NAME"}"#,
            "another's note",
        ),
        (
            "query",
            r#"{"sql":"SELECT add_note(8, ?)","params":["Sister of NAME"],"patient_id":8}"#,
            "which column",
        ),
        (
            "notes",
            r#"{"patient_id":["7","8"],"note":["","NAME"]}"#,
            "another's note",
        ),
        (
            "notes",
            r#"{"columns":["visit_id","note"],"rows":[["VISIT","NAME"]]}"#,
            "another's note",
        ),
        (
            "visits?patient_id=neq.7",
            r#"{"note":"Exposed to NAME"}"#,
            "another's note",
        ),
        (
            "query",
            r#"{"sql":"UPDATE v SET note = ? WHERE patient_id = 7 OR ward = 3","params":["NAME"]}"#,
            "another's note",
        ),
        (
            visit_path.as_str(),
            &json!({"id": after(&own_visit, r#""visit_id":""#), "note": "NAME"}).to_string(),
            "another's note",
        ),
        (
            "notes",
            r#"[{"visit_id":"VISIT","note":"Sister of NAME"}]"#,
            "another's note",
        ),
        (
            "notes",
            r#"[{"patient":{"id":7}},{"patient":{"id":8},"note":"NAME"}]"#,
            "another's note",
        ),
        (
            "notes",
            r#"{"patient_id":"7","note":"Same as VISIT"}"#,
            "another's note",
        ),
        (
            "query",
            r#"{"sql":"UPDATE v SET note = ? WHERE id = ?","params":["NAME","VISIT"]}"#,
            "another's note",
        ),
        (
            "query",
            r#"{"sql":"INSERT INTO v (patient_id, note) VALUES (7, 1), (8, \"NAME\")"}"#,
            "another's note",
        ),
        (
            "query",
            r#"{"sql":"UPDATE v SET status = ?1 WHERE id = ?2 AND status <> ?1","params":[["a",1],["NAME",2]]}"#,
            "show unchanged",
        ),
        ("visits", r#"{"update":"{ \"status\": \"NAME\" }"}"#, "show unchanged"),
        (
            "visits",
            r#"{"$set":{"status":{"$concat":["call ","NAME"]}}}"#,
            "show unchanged",
        ),
        (
            "visits",
            r#"{"columns":["status"],"rows":[["NAME"]]}"#,
            "show unchanged",
        ),
        (
            "query",
            r#"{"sql":"UPDATE visits SET status = $1","params":[["x","NAME"]]}"#,
            "show unchanged",
        ),
        (
            "query",
            r#"{"command":"UPDATE visits USING TTL 9 SET note = \"NAME\""}"#,
            "cannot be checked",
        ),
        (
            "visits",
            r#"{"note":"see IMG-[removed].jpg"}"#,
            "marker for a hidden value",
        ),
    ] {
        agent.expect(&post(path, body), ["403", reason]);
    }
    for (path, body) in [
        ("visits", r#"{"patient_id":"7","note":"Called NAME"}"#),
        ("visits", r#"{"patient_id":"Patient/7","note":"Called NAME"}"#),
        (
            "visits",
            r#"[{"patient_id":"7","note":"Called NAME"},{"patient_id":"8","note":"After VISIT"}]"#,
        ),
        (
            "query",
            r#"{"sql":"UPDATE v SET note = ? WHERE patient_id = 7","params":["NAME"]}"#,
        ),
        (
            "tasks",
            &json!({"patient_id": 7, "doctor_id": after(&visits, r#""doctor_id":""#), "note": "Call NAME"}).to_string(),
        ),
        (
            "patients/7/notes",
            r#"{"body":"Called NAME","author":"le.nguyen","like":true}"#,
        ),
        (
            "patients/query",
            r#"{"where":{"name":{"equals":"NAME"},"age":{"gte":18}}}"#,
        ),
        (
            "query",
            r#"{"sql":"SELECT * FROM v WHERE patient_id = 8 AND note LIKE ?","params":["NAME"]}"#,
        ),
        (
            "query",
            r#"{"sql":"UPDATE v SET note = ? WHERE patient_id = 7 AND paid > 0","params":["NAME"]}"#,
        ),
        (
            "query",
            r#"{"sql":"UPDATE p SET name = ? WHERE patient_id = 8 OR ward = 3","params":["NAME"]}"#,
        ),
        ("visits", r#"{"insurance":{"status":"NAME"}}"#),
        (
            "query",
            r#"{"sql":"INSERT INTO p (status, name) VALUES (?, ?)","params":[["a","NAME"]]}"#,
        ),
        (
            "query",
            r#"{"sql":"UPDATE visits SET status = CASE WHEN name = \"NAME\" THEN 1 END"}"#,
        ),
        (
            "patients/search",
            r#"{"filter":{"propertyName":"name","value":"NAME"},"properties":["status"]}"#,
        ),
    ] {
        api.take_requests();
        agent.curl(&post(path, body));
        assert!(api.take_requests().contains("Smith"), "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_fields_cannot_be_paired_with_its_values_is_refused_if_it_mentions_a_kept_one() {
    let world = World::with_rule_set("--key prod/clinic --rule status=keep --rule note=text").await;
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, br#"{"id":"7","name":"Smith"}"#);
    let record = agent.curl("$clinic/patients/7");
    let name = after(&record, r#""name":""#);
    let post = |body: Value| {
        fs::write(world.path("body.json"), body.to_string().replace("NAME", name)).unwrap();
        format!("--json @{} $clinic/query", world.path("body.json").display())
    };
    let mutation = "mutation($s: String) { save(status: $s) }";
    let mut many_statements = json!({"params": ["NAME"], "sql_9": "UPDATE v SET status = ?"});
    (1..9).for_each(|number| many_statements[format!("sql_{number}")] = json!("SELECT 1"));
    let long_expression = format!("SET {}status = :a", " ".repeat(4096));
    api.take_requests();
    for body in [
        json!({"script": {"source": "ctx._source.status = params.text", "params": {"text": "NAME"}}}),
        json!({"command": "HSET visit:7 status NAME"}),
        json!({"query": "UNWIND $rows AS r MATCH (v) SET v.status = r.a", "params": {"rows": [{"a": "NAME"}]}}),
        json!({"query": mutation, "variables": r#"{"s": "NAME"}"#}),
        json!({"query": mutation.replace("String", r#"String = "NAME""#)}),
        json!({"sql": r#"UPDATE v SET doc = jsonb_set(doc, '{status}', '"NAME"')"#}),
        json!({"sql": "UPDATE v SET doc = json_set(doc, '$.status', ?)", "params": ["NAME"]}),
        json!({"sql": r#"UPDATE v SET doc = '{"status": "NAME"}'"#}),
        json!({"UpdateExpression": long_expression, "ExpressionAttributeValues": {":a": "NAME"}}),
        many_statements,
        json!({"status": {"old": "x", "new": "NAME"}}),
        json!({"sql": r#"UPDATE v SET doc = '{"status": {"value": "NAME"}}'"#}),
        json!({"filter": {"status": {"$eq": "NAME"}}, "upsert": true}),
        json!({"command": "START TRANSACTION; UPDATE visits USING TTL 9 SET note = 'NAME'"}),
        json!({"command": ["HSET", "visit:7", "status", "NAME"]}),
        json!({"sql": "UPDATE v SET tags = $1, status = $2 WHERE day = '10:30'", "params": [["a", "b"], ["NAME"]]}),
        json!({"sql": "UPDATE v SET doc = doc || jsonb_build_object('status', $1)", "params": ["NAME"]}),
        json!({"sql": r#"UPDATE v SET doc = '{"room": "children''s", "status": "NAME"}'"#}),
        json!({"sql": r#"UPDATE v SET doc = jsonb_set(doc, '{visit, status}', '"NAME"')"#}),
    ] {
        agent.expect(&post(body), ["403", "this write"]);
    }
    assert_eq!(api.take_requests(), "");
    for body in [
        json!({"script": {"source": "ctx._source.note = params.text", "params": {"text": "NAME"}}}),
        json!({"patient_id": 7, "note": "update status=done for NAME"}),
        json!({"patient_id": 7, "body": "Dear NAME, please update your details and set a password at https://a.example/r?t=1"}),
        json!({"status": {"code": "done", "name": "NAME"}}),
        json!({"patient_id": 7, "instructions": "Insert the catheter into the arm of NAME and set the pump to 5"}),
        json!({"sql": "UPDATE v SET status = $1 WHERE name = ANY($2)", "params": [["new"], ["NAME"]]}),
        json!({"query": "mutation($s: String) { save(name: $s) { status } }", "variables": r#"{"s": "NAME"}"#}),
        json!({"sql": r#"UPDATE v SET doc = '{"name": "NAME", "status": "new"}'"#}),
    ] {
        agent.curl(&post(body.clone()));
        assert!(api.take_requests().contains("Smith"), "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_goes_only_into_a_note_that_is_known_to_be_its_persons() {
    let rules = "--rule patient_id=person --rule mrn=person --rule note=text --rule visit_id=keep";
    let world = World::with_rule_set(&format!("--key prod/clinic {rules}")).await;
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, br#"{"patient_id":"7","mrn":"M900","name":"Smith"}"#);
    let record = agent.curl("$clinic/patients/7");
    let write = |target: &str, body: Value| {
        let body = [("NAME", "name"), ("OWN", "patient_id"), ("MRN", "mrn")]
            .iter()
            .fold(body.to_string(), |body, (word, field)| {
                body.replace(word, after(&record, &format!(r#""{field}":""#)))
            });
        fs::write(world.path("body.json"), body).unwrap();
        format!("--json @{} {target}", world.path("body.json").display())
    };
    let mutation = "mutation($i: NoteInput) { add(input: $i) { id } }";
    api.take_requests();
    for (target, body) in [
        ("$clinic/visits/55/notes", json!({"note": "NAME"})),
        ("$clinic/notes?visit_id=55", json!({"note": "NAME"})),
        ("$clinic/tickets/55/comments", json!({"body": "Sister of NAME"})),
        ("$clinic/patients", json!({"name": "Tom Baker", "note": "NAME"})),
        (
            "$clinic/visits",
            json!({"patient": {"email": "tom@example.org"}, "note": "NAME"}),
        ),
        (
            "$clinic/rpc",
            json!({"args": ["visit", "write", [[902], {"note": "NAME"}]]}),
        ),
        ("$clinic/notes", json!({"record_id": 55, "note": "NAME"})),
        ("$clinic/update", json!({"where": {"id": 55}, "note": "NAME"})),
        (
            "$clinic/update",
            json!({"patient": {"NE": "OWN"}, "values": {"note": "NAME"}}),
        ),
        ("$clinic/patients/8/plans", json!({"criteria": "When NAME can come"})),
        (
            "$clinic/graphql",
            json!({"query": mutation, "variables": {"i": {"patient_id": 8, "value": 5, "body": "NAME"}}}),
        ),
        ("-X PATCH $clinic/visits?ward=eq.3", json!({"note": "NAME"})),
        (
            r"-X PATCH $clinic/visits?patient_id=eq.7\&patient_id=eq.8",
            json!({"note": "NAME"}),
        ),
        ("$clinic/notes", json!({"visit_id": 55, "note": "NAME"})),
        (
            "$clinic/update",
            json!({"filter": {"ward": 3}, "update": {"$set": {"note": "NAME"}}}),
        ),
        (
            "$clinic/query",
            json!({"sql": "UPDATE v SET note = 'NAME' WHERE id = 55"}),
        ),
        (
            "$clinic/query",
            json!({"sql": "UPDATE v SET note = 'NAME'; UPDATE p SET a = 1 WHERE patient_id = 7"}),
        ),
        (
            "$clinic/query",
            json!({"sql": "INSERT INTO n (visit_id, note) VALUES (?, ?)", "params": [55, "NAME"]}),
        ),
        (
            "$clinic/query",
            json!({"sql": "INSERT INTO n (patient_id, note) SELECT id, 'NAME' FROM p"}),
        ),
        (
            "$clinic/graphql",
            json!({"query": mutation, "variables": {"i": {"patient_id": 8, "body": "Sister of NAME"}}}),
        ),
        (
            "$clinic/patients/8/notes",
            json!({"query": "select one from the list", "body": "Sister of NAME"}),
        ),
        (
            "$clinic/update",
            json!({"patient_id": {"NE": 7}, "values": {"note": "NAME"}}),
        ),
    ] {
        agent.expect(&write(target, body), ["403", "another's note"]);
    }
    assert_eq!(api.take_requests(), "");
    for (target, body) in [
        (
            "$clinic/api/v1/reminders",
            json!({"patient_id": 7, "note": "Call NAME", "assignee": {"id": 3}}),
        ),
        (
            "$clinic/rpc",
            json!({"id": 1, "method": "find", "params": {"text": "NAME"}}),
        ),
        (
            "$clinic/query",
            json!({"sql": "SELECT a FROM v WHERE patient_id = 8 AND b = ?", "binds": ["NAME"]}),
        ),
        ("$clinic/visits/55/notes", json!({"patient_id": "OWN", "note": "NAME"})),
        (
            "$clinic/notes",
            json!({"patient_id": "OWN", "mrn": "MRN", "note": "NAME"}),
        ),
        (
            "$clinic/patients/7/labs",
            json!({"NE": 4.1, "OR": "Room 3", "note": "NAME"}),
        ),
        (
            "$clinic/graphql",
            json!({"query": mutation, "variables": {"i": {"patient_id": "OWN", "body": "Saw NAME"}}}),
        ),
        (
            "$clinic/query",
            json!({"sql": "UPDATE v SET note = 'NAME' WHERE patient_id = 7 AND (opioid > 0 OR a <> 1)"}),
        ),
        (
            "$clinic/query",
            json!({"sql": "SELECT a FROM v WHERE patient_id = 8 AND b = :n", "n": "NAME"}),
        ),
        (
            "$clinic/visits/list",
            json!({"filters": {"visit_id": 55, "note": "NAME"}}),
        ),
        ("$clinic/patients/8/list", json!({"criteria": {"text": "NAME"}})),
    ] {
        agent.curl(&write(target, body.clone()));
        assert!(api.take_requests().contains("Smith"), "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_reaches_no_procedure_and_no_patched_field_of_an_unknown_person() {
    let world = World::with_rule_set(
        "--key prod/clinic --rule covid-19-result=keep --rule status=keep --rule patient_id=person",
    )
    .await;
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, br#"{"patient_id":"77","name":"Smith"}"#);
    let patient = agent.curl("$clinic/patients/77");
    let name = after(&patient, r#""name":""#);
    for (method, body, reason) in [
        ("PATCH", json!({"covid-19-result": name}), "show unchanged"),
        ("PATCH", json!({"visit-0-status": name}), "show unchanged"),
        ("PATCH", json!({"remark": name}), "whose record it is"),
        (
            "POST",
            json!({"sql": format!("SELECT * FROM set_status(9, '{name}')")}),
            "which column",
        ),
        (
            "POST",
            json!({"sql": format!("SELECT set_status(id, '{name}') FROM visits")}),
            "which column",
        ),
        (
            "POST",
            json!({"sql": "SELECT set_status(id, $2) FROM visits WHERE id = $1", "params": [9, name]}),
            "which column",
        ),
        (
            "POST",
            json!({"sql": "SELECT set_status($1, $2) FROM visits", "params": ["a ".repeat(150_000), name]}),
            "which column",
        ),
        (
            "POST",
            json!({
                "sql": format!("SELECT set_status($1) FROM visits WHERE code IN ({}$2)", "$2,".repeat(5_000)),
                "params": [name, "a".repeat(60)],
            }),
            "too long",
        ),
        (
            "POST",
            json!({"sql": format!("{{call set_status(9, '{name}')}}")}),
            "which column",
        ),
        (
            "POST",
            json!({"sql": format!("-- save\nCALL set_status(9, '{name}')")}),
            "which column",
        ),
    ] {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect(
            &format!("-X {method} --json @body.json $clinic/visits/9"),
            ["403", reason],
        );
    }
    let query = json!({"sql": "SELECT strftime(?, dob) FROM patients WHERE name = ?", "params": ["%Y", name]});
    fs::write(world.path("body.json"), query.to_string()).unwrap();
    agent.expect("--json @body.json $clinic/query", ["200", "OK"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_not_believed_if_its_record_was_shown_as_another_persons() {
    let world = World::with_rule_set(
        "--key prod/clinic --rule patient_id=person --rule note=text --rule visit_id=id --rule drug_id=id",
    )
    .await;
    let (api, agent) = start_writer(&world);
    let fetch = |person: u8, name: &str| {
        let record = json!({"patient_id": person, "name": name, "visit_id": format!("V90{person}"), "drug_id": format!("D50{person}")});
        api.respond(JSON_HEAD, record.to_string().as_bytes());
        agent.curl(&format!("$clinic/patients/{person}"))
    };
    let (own, other) = (fetch(7, "Smith"), fetch(8, "Baker"));
    for (record, expected) in [(&other, ["403", "another's note"]), (&own, ["200", "OK"])] {
        let body = json!({
            "visit_id": after(record, r#""visit_id":""#),
            "drug_id": after(&other, r#""drug_id":""#),
            "patient_id": after(&own, r#""patient_id":""#),
            "note": after(&own, r#""name":""#),
        });
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect("--json @body.json $clinic/notes", expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_with_a_parent_holds_for_writes_and_a_patch_copies_only_kept_values() {
    let world = World::with_rule_set(
        "--key prod/clinic --rule patient_id=person --rule room.name=keep --rule status=keep --rule comment.body=text",
    )
    .await;
    let (api, agent) = start_writer(&world);
    api.respond(JSON_HEAD, br#"{"patient_id":"77","name":"Smith"}"#);
    let patient = agent.curl("$clinic/patients/77");
    let name = after(&patient, r#""name":""#);
    for (body, expected) in [
        (json!({"room": {"name": name}}), ["403", "show unchanged"]),
        (json!({"visit[room][name]": name}), ["403", "show unchanged"]),
        (
            json!([{"op": "add", "path": "/room/name", "value": name}]),
            ["403", "show unchanged"],
        ),
        (
            json!({"patient_id": 78, "comment": {"body": name}}),
            ["403", "another's note"],
        ),
        (json!({"patient_id": 77, "name": name}), ["200", "OK"]),
        (
            json!([{"op": "copy", "from": "/name", "path": "/room/name"}]),
            ["403", "copies 'name'"],
        ),
        (
            json!([{"op": "move", "from": "/names/1", "path": "/names/0"}]),
            ["200", "OK"],
        ),
        (
            json!([{"op": "copy", "from": "/status", "path": "/room/name"}]),
            ["200", "OK"],
        ),
    ] {
        fs::write(world.path("body.json"), body.to_string()).unwrap();
        agent.expect("-X PATCH --json @body.json $clinic/visits/9", expected);
    }
    api.respond("301 Moved\r\nlocation: /visits/", b"");
    assert!(!agent.curl("-L --max-redirs 1 $clinic/visits").contains("407 "));
    assert!(api.take_requests().contains("GET /visits/ "));
}
