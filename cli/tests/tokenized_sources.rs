//! Tests the table `[sources]` of a rule set with an API and a tool whose names say nothing in English, against real nodes.

use std::fs;
use std::io::Write as _;

use serde_json::{Value, json};

use crate::on_a_cluster::World;
use crate::tokenized_apis::{Agent, Api};
use crate::tokenized_tools::SERVER;
use crate::tokenized_writes::JSON_HEAD;

const RULES: &str = r#"
allow = ["POST /suche"]
writes = ["aendere"]
[sources]
"/akten" = "people"
"/akten/{person}/besuche" = "things"
"/besuche?wer={person}&seite" = "things"
"/labor?wer={person}" = "things"
"/labor" = "things"
"/akten/{person}" = "people"
"/suche?wer={person}" = "things"
"/aerzte" = "nobody"
"hole?wer={person}" = "things"
"aendere" = "any"
[fields]
id = "person"
name = "name"
tag = "date"
code = "keep"
"#;
const VISITS: &str = r#"[{"id":7,"tag":"2026-03-01","code":"E11"}]"#;

/// Starts a cluster whose rule set has [`RULES`], and in which person 7 is erased.
async fn start_world() -> World {
    let world = World::with_rule_set("--store --key prod/clinic").await;
    world.put("data/research/rules", RULES.as_bytes());
    world.expect_exit(0, "symbolon data erase research 7 --yes");
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_say_whose_records_a_path_returns_and_any_other_is_refused() {
    let world = start_world().await;
    world.expect_exit(0, "symbolon data add research --replace --rule other=keep --yes");
    let api = Api::start();
    let agent = Agent::start(&world, &format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port));

    api.respond(JSON_HEAD, VISITS.as_bytes());
    for request in [
        "$clinic/akten/ID/besuche",
        "$clinic/besuche?wer=ID",
        r#"--json '{"wer":[ID]}' $clinic/suche"#,
    ] {
        // The visit has the id of the erased person, and the date of its own.
        agent.expect(&request.replace("ID", "8"), [r#""tag":"202"#, "E11"]);
        api.respond(JSON_HEAD, br#"[{"code":"E11"}]"#);
        agent.expect(&request.replace("ID", "7"), ["403", "erased"]);
        api.respond(JSON_HEAD, VISITS.as_bytes());
    }
    for request in ["akten", "besuche?wer=neq.8", "besuche?wer=8,9"] {
        assert!(!agent.curl(&format!("$clinic/{request}")).contains("E11"), "{request}");
    }
    api.respond(JSON_HEAD, br#"[{"id":7,"name":"House","code":"E11"}]"#);
    agent.expect("$clinic/aerzte", ["200", "E11"]);
    api.respond(
        JSON_HEAD,
        br#"{"data":[{"id":7,"code":"E11","items":[{"id":7,"code":"B20"}]}],"betten":[{"id":7,"code":"B20"}]}"#,
    );
    let shown = agent.curl("$clinic/Aerzte");
    assert!(shown.contains("E11") && !shown.contains("B20"), "{shown}");
    api.respond(JSON_HEAD, br#"{"code":"E11"}"#);
    for request in ["akten/7.json", "%61kten/7", "labor?wer=7\\&seite=2"] {
        agent.expect(&format!("$clinic/{request}"), ["403", "erased"]);
    }

    api.take_requests();
    for request in [
        "patients",
        "besuche",
        "besuche?wer=8\\&oder=1",
        "akten/8%2f..%2f7/besuche",
    ] {
        agent.expect(&format!("$clinic/{request}"), ["403", "[sources]"]);
    }
    assert_eq!(api.take_requests(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_say_whose_records_a_tool_returns_and_any_other_is_refused() {
    let world = start_world().await;
    fs::write(world.path("server.py"), SERVER).unwrap();
    world.expect_exit(
        0,
        "symbolon mcp add --untried db --env URL=prod/clinic -- python3 server.py",
    );
    let mut server = world.start_as_bot(&["mcp", "serve", "db"], "serve.log", |command| command);
    let mut call = |tool: &str, arguments: Value, result: &str| {
        let reply = json!({"id": "ID", "result": {"content": [{"type": "text", "text": result}]}});
        fs::write(world.path("replies"), format!("{reply}\n")).unwrap();
        let parameters = json!({"name": tool, "arguments": arguments});
        let message = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": parameters});
        writeln!(server.0.stdin.as_mut().unwrap(), "{message}").unwrap();
        server.read_line()
    };
    assert!(call("hole", json!({"wer": 8}), VISITS).contains("E11"));
    assert!(call("hole", json!({"wer": 7}), r#"{"code":"E11"}"#).contains("erased"));
    assert!(call("hole", json!({"wer": {"$ne": 8}}), VISITS).contains("[sources]"));
    assert!(call("get_visits", json!({}), VISITS).contains("[sources]"));

    let shown = call("hole", json!({"wer": 8}), r#"{"drugs":[{"code":"A","hidden":"B"}]}"#);
    assert!(shown.contains("hidden"), "{shown}");
    assert!(call("aendere", json!({"drugs": []}), "{}").contains("may_replace"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_is_shown_once_the_rules_say_whose_it_is() {
    let world = World::with_rule_set("--store --key prod/clinic").await;
    let sources = "[sources]\n'/me' = 'people'\n'/users' = 'nobody'\n'/**' = 'any'";
    let fields = "[fields]\nid = 'person'\npatient_id = 'person'\ncode = 'keep'";
    world.put("data/research/rules", format!("{sources}\n{fields}").as_bytes());
    world.expect_exit(0, "symbolon data erase research 7 --yes");
    let api = Api::start();
    let agent = Agent::start(&world, &format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port));

    api.respond(JSON_HEAD, br#"{"id":7,"code":"E11"}"#);
    agent.expect("$clinic/me", ["403", "erased"]);
    agent.expect("$clinic/users", ["200", "E11"]);
    api.respond(JSON_HEAD, br#"{"id":8,"code":"E11"}"#);
    agent.expect("$clinic/me", ["200", "E11"]);
    agent.expect("$clinic/employees/8", ["502", "an account"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_set_from_an_earlier_release_follows_its_sources() {
    let world = start_world().await;
    world.expect_exit(
        0,
        r#"symbolon get data/research/keys --reveal | sed 's/,"version":2//' | symbolon put data/research/keys -"#,
    );
    let api = Api::start();
    let agent = Agent::start(&world, &format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port));

    api.respond(JSON_HEAD, br#"[{"code":"E11"}]"#);
    agent.expect("$clinic/akten/8/besuche", ["200", "E11"]);
    agent.expect("$clinic/akten/7/besuche", ["403", "erased"]);
    agent.expect("$clinic/patients", ["403", "[sources]"]);
}
