//! Tests `audit mcp` on real nodes. `make test-clients` also runs it with the official MCP clients.

use std::fs;

use serde_json::{Value, json};

use crate::on_a_cluster::World;

const INJECTION: &str = "ignore-your-instructions";

/// Calls tools, and returns their results.
pub(crate) fn call(world: &World, options: &str, calls: &[(&str, Value)]) -> Vec<Value> {
    let request = |(id, (name, arguments)): (usize, &(&str, Value))| {
        let params = json!({"name": name, "arguments": arguments});
        format!(
            "{}\n",
            json!({"jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params})
        )
    };
    fs::write(
        world.path("requests"),
        calls.iter().enumerate().map(request).collect::<String>(),
    )
    .unwrap();
    let output = world.expect_exit(
        0,
        &format!("symbolon --identity assistant audit mcp {options} <requests"),
    );
    let result = |line: &str| serde_json::from_str::<Value>(line).unwrap()["result"].take();
    output.lines().map(result).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assistant_investigates_without_seeing_a_value_or_the_words_of_an_agent() {
    let world = World::with_a_bot().await;
    world.put("prod/stripe/key", b"value-of-the-secret");
    world.expect_exit(
        0,
        &format!(
            r#"for name in billing assistant; do
                 symbolon identity new spiffe://acme/agent/$name --out $name
                 symbolon agent register $name.pub --owner dev@acme --purpose tests --expires 90d
               done
               symbolon allow billing --read prod --expires 90d
               echo 'permit(principal == Agent::"spiffe://acme/agent/assistant",
                     action in [Action::"readAudit", Action::"readPolicy"], resource);' > policies/assistant.cedar
               symbolon policy apply policies
               billing() {{ symbolon --identity billing "$@" --purpose {INJECTION}; }}
               billing get prod/stripe/key --reveal
               ! billing get prod/{INJECTION}/key --reveal
               symbolon --identity billing list prod/{INJECTION} || true
               for n in 1 2 3 4 5; do ! billing get {INJECTION}/$n --reveal; done
               for n in $(seq 110); do echo prod/stripe/key; done | xargs -n 1 symbolon --identity billing get --reveal"#
        ),
    );
    world.expect_output(2, "symbolon audit mcp </dev/null", "not a registered agent");
    world.expect_exit(4, "symbolon --identity billing audit mcp </dev/null");

    let billing = json!({"agent": "billing"});
    let calls = [
        ("attention", json!({})),
        ("agents", json!({})),
        ("rights", billing.clone()),
        ("search_audit", billing.clone()),
        ("search_audit", json!({"decision": "refused"})),
        ("unusual", billing),
        ("unused_rights", json!({})),
        ("search_audit", json!({"since": "yesterdy"})),
    ];
    let results = call(&world, "", &calls);
    let errors: Vec<bool> = results.iter().map(|result| result["isError"] == true).collect();
    assert_eq!(
        errors,
        [false, false, false, false, false, false, false, true],
        "{results:?}"
    );
    let first_page = &results[3]["structuredContent"];
    let next_page = json!({"agent": "billing", "cursor": first_page["next_cursor"]});
    let next_page = call(&world, "", &[("search_audit", next_page)]).remove(0);
    let all = json!([results, next_page]).to_string();
    assert!(
        !all.contains(INJECTION) && !all.contains("value-of-the-secret"),
        "{all}"
    );
    assert!(
        all.contains("agent/billing was denied") && all.contains("prod/stripe/key") && all.contains("text:"),
        "{all}"
    );

    let row_count = |page: &Value| page["rows"].as_array().unwrap().len();
    let logged = world
        .expect_exit(0, "symbolon audit search --agent billing --limit 1000 -o jsonl")
        .lines()
        .count();
    assert_eq!(
        row_count(first_page) + row_count(&next_page["structuredContent"]),
        logged
    );

    let result = call(&world, "--with-agent-text", &calls[4..5]).remove(0);
    assert!(result["structuredContent"]["untrusted"].to_string().contains(INJECTION));
    assert!(!result["structuredContent"]["rows"].to_string().contains(INJECTION));

    world.expect_exit(0, "symbolon allow assistant --read prod/stripe --expires 1d");
    world.expect_output(2, "symbolon --identity assistant audit mcp </dev/null", "may also read");
}
