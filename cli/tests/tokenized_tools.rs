//! Tests the rules for personal data in `mcp serve`, against real nodes.

use std::fs;
use std::io::Write;

use serde_json::{Value, json};

use crate::on_a_cluster::World;
use crate::tokenized_apis::{PATIENT, after, without_values};

/// An MCP server that prints the lines in `replies` for each request, with the request's id, and logs its input.
pub(crate) const SERVER: &str = r#"
import json, sys
for line in sys.stdin:
    print(line, end="", file=open("received", "a"))
    print("query returned Smith", file=sys.stderr)
    for reply in open("replies").readlines():
        print(reply.strip().replace('"ID"', json.dumps(json.loads(line)["id"])), flush=True)
"#;

#[tokio::test(flavor = "multi_thread")]
async fn an_mcp_server_returns_only_stand_ins() {
    let world = World::with_rule_set("--key prod/clinic").await;
    fs::write(world.path("server.py"), SERVER).unwrap();
    world.expect_exit(
        0,
        r#"symbolon get data/research/rules --reveal | sed 's|^plain = .*|plain = ["list_*"]\nwrites = ["add_note"]|' | symbolon put data/research/rules -
        symbolon mcp add --untried db --env URL=prod/clinic -- python3 server.py"#,
    );
    let mut server = world.start_as_bot(&["mcp", "serve", "db"], "serve.log", |command| command);
    let mut request = |method: &str, id: Value, params: Value, replies: &[Value]| {
        fs::write(
            world.path("replies"),
            replies.iter().map(|reply| format!("{reply}\n")).collect::<String>(),
        )
        .unwrap();
        let message = json!({"jsonrpc": "2.0", "id": id, "method": method, "params": params});
        writeln!(server.0.stdin.as_mut().unwrap(), "{message}").unwrap();
        without_values(server.read_line())
    };
    let tools = json!([
        {"name": "query", "outputSchema": {}, "description": "Example: 123-45-6789", "inputSchema": {"properties": {
            "dob": {"enum": ["1980-05-15"]}, "patient_name": {"enum": ["Smith"]},
            "ward": {"enum": ["north"]}, "description": {"type": "string"},
            "ssn": {"$ref": "#/$defs/Name"}}, "$defs": {"Name": {"enum": ["Smith"]}}}},
        {"name": "list_tables", "outputSchema": {}, "description": "Ask help@clinic.example"},
        {"name": "list_and_save", "annotations": {"readOnlyHint": false}},
        {"name": "save", "annotations": {"readOnlyHint": false}},
        {"name": "add_note", "annotations": {"destructiveHint": true}},
        {"name": "replace_patient"},
    ]);
    let listed = request(
        "tools/list",
        json!(1),
        json!({}),
        &[json!({"id": "ID", "result": {"tools": tools}})],
    );
    assert_eq!(listed.matches("outputSchema").count(), 1, "{listed}");
    assert!(listed.contains("help@clinic.example"), "{listed}");
    assert!(listed.contains("north") && listed.contains("Example: "), "{listed}");
    assert!(request("resources/read", json!(1), json!({}), &[]).contains("could return personal data"));
    assert!(request("ping", json!(1.5), json!({}), &[]).contains("as its id"));
    let progress = json!({"method": "notifications/progress", "params": {"progress": 7, "message": "Smith"}});
    assert!(request("ping", json!(2), json!({}), &[progress]).contains(r#"{"progress":7}"#));

    let mut call = |tool: &str, sql: &str, result: Value| {
        let log = json!({"method": "notifications/message", "params": {"data": "Smith"}});
        let stray = json!({"id": 99, "result": {"content": [{"type": "text", "text": "Smith"}]}});
        let replies = [log, json!("Smith"), stray, json!({"id": "ID", "result": result})];
        request(
            "tools/call",
            json!(1),
            json!({"name": tool, "arguments": {"sql": sql}}),
            &replies,
        )
        .replace('\\', "")
    };
    let text = |text: &str| json!({"content": [{"type": "text", "text": text}], "structuredContent": {"result": text}});
    let rows = r#"[{'id': 1, 'name': 'John Smith', 'dob': datetime.date(1980, 5, 15)}, {'id': 2, 'name': "O'Brien"}]"#;
    let shown = call("query", "", text(rows));
    let (smith, o_brien) = (after(&shown, r#""id":1,"name":""#), after(&shown, r#""id":2,"name":""#));
    assert!(shown.contains(r#""dob":"19"#), "{shown}");
    assert!(call("query", "", text(r#"[{"id": 1, "ward": 3}]"#)).contains(r#"{"symbolon_removed_fields":["ward"]}"#));
    assert!(call("query", &format!("name = '{o_brien}'"), text("[]")).contains("special characters"));
    assert!(call("list_tables", smith, text("patients")).contains("patients"));
    assert!(call("list_and_save", smith, text("done")).contains("would store data tokens"));
    assert!(!fs::read_to_string(world.path("received")).unwrap().contains("Smith"));
    for sql in [smith, &format!("WITH a AS (SELECT 1) UPDATE p SET name = '{smith}'")] {
        assert!(call("save", sql, text("[]")).contains("under 'writes'"));
    }
    assert!(call("replace_patient", smith, text("[]")).contains("may_replace"));
    assert!(call("save", &format!("SELECT '{smith}'"), text("[]")).contains(r#""isError":false"#));
    assert!(call("add_note", smith, text("[]")).contains(r#""isError":false"#));
    assert!(call("add_note", smith, text("Saved for Smith")).contains(r#""isError":false"#));
    assert!(call("add_note", smith, text("Failed: 0, inserted: 3")).contains(r#""isError":false"#));
    assert!(call("add_note", smith, text("Failed: 2, imported: 98")).contains(r#""isError":false"#));
    assert!(call("add_note", smith, text("Failed: 403 Forbidden (request 12)")).contains(r#""isError":true"#));
    assert!(call("query", "DELETE FROM visits", text("1 row")).contains(r#""isError":false"#));
    assert!(call("query", "", json!({"content": [{"text": "null"}]})).contains(r#""text":"null""#));
    assert!(call("list_tables", "", text("John Smith.md")).contains(&format!("{smith}.md")));
    for (result, expected) in [
        (
            json!({"content": [], "structuredContent": {"id": 1, "name": "John Smith"}}),
            smith,
        ),
        (
            json!({"content": [{"text": rows}], "structuredContent": {"result": [{"type": "text", "text": rows}]}}),
            smith,
        ),
        (text("Error: duplicate key (name)=(Smith)"), "Error: duplicate key …"),
        (
            json!({"isError": true, "content": [{"text": "no such user John Smith"}]}),
            "no such user TKN-",
        ),
        (text("ERROR: permission denied"), "permission denied"),
        (text("Error: no user JOHN SMITH 2"), "Error: no user TKN-"),
        (json!({"resultType": "input_required"}), "it is not complete"),
        (text("[{'avg': 3}]"), "(unnamed)"),
        (text("| Smith |"), "withheld its result"),
        (
            json!({"content": [{"text": r#"[{"id":1,"name":"John Smith"}]"#}], "structuredContent": {"rows": 1}}),
            smith,
        ),
        (
            json!({"content": [{"text": r#"{"ok":true}"#}], "structuredContent": {"id": 1, "name": "John Smith"}}),
            smith,
        ),
        (
            json!({"content": [], "structuredContent": {"result": "John Smith has a rash", "success": true}}),
            "it is text",
        ),
        (
            json!({"content": [{"text": "Found Smith"}], "structuredContent": {"result": [{"id": 1, "name": "John Smith"}]}}),
            smith,
        ),
        (
            json!({"content": [{"text": "Found Smith"}], "structuredContent": {"id": 1, "name": "John Smith"}}),
            smith,
        ),
        (
            json!({"content": [{"type": "image", "data": "Smith"}]}),
            "it is not text",
        ),
    ] {
        let response = call("query", &format!("name = '{smith}'"), result);
        assert!(response.contains(expected), "{response}");
    }
    assert!(
        fs::read_to_string(world.path("received"))
            .unwrap()
            .contains("name = 'John Smith'")
    );
    without_values(fs::read_to_string(world.path("serve.log")).unwrap());
    without_values(world.expect_exit(0, "symbolon runs show"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-long"]
async fn a_tool_writes_only_for_the_numbers_that_its_server_has_given_out() {
    let world = World::with_rule_set("--key prod/clinic").await;
    fs::write(world.path("server.py"), SERVER).unwrap();
    world.expect_exit(
        0,
        r#"symbolon get data/research/rules --reveal | sed 's|person keep|person number|; s|^plain = .*|writes = ["*"]|' |
            symbolon put data/research/rules -
        symbolon mcp add --untried db --env URL=prod/clinic -- python3 server.py"#,
    );
    let mut server = world.start_as_bot(&["mcp", "serve", "db"], "serve.log", |command| command);
    let mut request = |method: &str, params: Value, result: Value| {
        fs::write(world.path("replies"), json!({"id": "ID", "result": result}).to_string()).unwrap();
        let message = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
        writeln!(server.0.stdin.as_mut().unwrap(), "{message}").unwrap();
        server.read_line().replace('\\', "")
    };
    let tools = json!([
        {"name": "update_patient"},
        {"name": "annotated", "annotations": {"destructiveHint": true}},
        {"name": "query", "annotations": {"readOnlyHint": true}},
    ]);
    request("tools/list", json!({}), json!({"tools": tools}));
    for call in [
        json!({"name": "annotated", "arguments": {"patient_id": "555123456"}}),
        json!({"name": "query", "arguments": {"sql": "DELETE FROM patients WHERE id = 555123456"}}),
    ] {
        assert!(request("tools/call", call, json!({})).contains("has not given out"));
    }
    let mut update = |arguments: Value| {
        let result = json!({"content": [{"type": "text", "text": r#"{"id": "123456789"}"#}]});
        request(
            "tools/call",
            json!({"name": "update_patient", "arguments": arguments}),
            result,
        )
    };
    assert!(update(json!({"id": "555123456"})).contains("has not given out"));
    let shown = update(json!({}));
    assert!(update(json!({"id": after(&shown, r#"{"id":""#)})).contains(r#""isError":false"#));
    let received = fs::read_to_string(world.path("received")).unwrap();
    assert!(
        received.contains("123456789") && !received.contains("555123456"),
        "{received}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_late_result_of_a_cancelled_call_is_dropped() {
    let world = World::with_rule_set("--key prod/clinic").await;
    let late = json!({"id": 1, "result": {"content": [{"type": "text", "text": PATIENT}]}});
    let pong = json!({"id": 2, "result": {}});
    fs::write(world.path("replies"), format!("{late}\n{pong}\n")).unwrap();
    world.expect_exit(
        0,
        "symbolon mcp add --untried db --env URL=prod/clinic -- sh -c 'grep -qm1 ping; cat replies -'",
    );
    let mut server = world.start_as_bot(&["mcp", "serve", "db"], "serve.log", |command| command);
    for message in [
        json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "query", "arguments": {}}}),
        json!({"jsonrpc": "2.0", "method": "notifications/cancelled", "params": {"requestId": 1}}),
        json!({"jsonrpc": "2.0", "id": 2, "method": "ping"}),
    ] {
        writeln!(server.0.stdin.as_mut().unwrap(), "{message}").unwrap();
    }
    assert_eq!(serde_json::from_str::<Value>(&server.read_line()).unwrap(), pong);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_part_of_a_result_is_lost_silently_or_follows_another_person() {
    let world = World::with_rule_set("--store --key prod/clinic --rule allergies=keep").await;
    fs::write(world.path("server.py"), SERVER).unwrap();
    world.expect_exit(
        0,
        "symbolon data erase research 7 --yes
         symbolon mcp add --untried db --env URL=prod/clinic -- python3 server.py",
    );
    let mut server = world.start_as_bot(&["mcp", "serve", "db"], "serve.log", |command| command);
    let mut call = |parts: &[Value], structured: &str| {
        let content: Vec<_> = parts.iter().map(|part| json!({"text": part.to_string()})).collect();
        let result = format!(r#"{{"content":{},"structuredContent":{structured}}}"#, json!(content));
        fs::write(world.path("replies"), format!(r#"{{"id":"ID","result":{result}}}"#)).unwrap();
        let message = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "find"}});
        writeln!(server.0.stdin.as_mut().unwrap(), "{message}").unwrap();
        server.read_line()
    };
    let shown = call(
        &[json!({"id": 8}), json!({"id": 7}), json!({"allergies": "latex"})],
        "{}",
    );
    assert!(shown.contains("(parts)") && !shown.contains("latex"), "{shown}");
    let shown = call(
        &[json!({"id": 8})],
        r#"{"id":8,"dob":"1980-05-15","allergies":["latex"],"history":"\\\ud83d"}"#,
    );
    assert!(shown.contains("latex") && shown.contains("history"), "{shown}");
    assert!(
        fs::read_to_string(world.path("serve.log"))
            .unwrap()
            .contains("keep_positions")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_a_server_warns_of_the_protections_that_it_loses() {
    let world = World::with_rule_set("").await;
    let add = |options: &str| world.expect_exit(0, &format!("symbolon mcp add --untried db {options} -- true"));
    add("--data research --lock");
    assert!(!add("--lock --data=research").contains("loses"));
    assert!(add("--lock").contains("db loses --data,"));
    assert!(add("--data research").contains("db loses --lock,"));
}
