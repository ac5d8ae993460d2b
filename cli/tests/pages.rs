//! Tests that the commands in the manual work as printed.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use symbolon_devcluster::Spec;

use crate::on_a_cluster::{World, text};

/// The manual pages whose commands build on each other, in the order in which they run.
const PAGES: [&str; 3] = [
    include_str!("../../docs/quickstart.md"),
    include_str!("../../docs/programs.md"),
    include_str!("../../docs/auditing.md"),
];

/// Returns the content of each `sh` code block in `page`.
fn commands(page: &str) -> Vec<&str> {
    let blocks = page.split("```sh\n").skip(1);
    blocks.map(|block| block.split("```").next().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_first_steps_and_of_an_audit_run_as_printed() {
    let world = World::with(Spec::default()).await;
    // `symbolon dev` begins with these policies.
    world.ok(&[
        "policy",
        "apply",
        concat!(env!("CARGO_MANIFEST_DIR"), "/src/verbs/dev.cedar"),
    ]);
    fs::remove_dir_all(world.path("policies")).unwrap();
    let blocks: Vec<&str> = PAGES.into_iter().flat_map(commands).collect();
    assert!(blocks.len() > 8, "the commands were found");
    for block in blocks {
        let operator = world.cluster.paths().identity("op-1");
        let script = format!("set -eu\nset -o pipefail\n{block}");
        let output = world.program(&operator, "bash", &["-c", &script]).output().unwrap();
        let stdout = text(&output.stdout);
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{block}\n{stdout}\n{stderr}");
        if block.contains("audit search") {
            assert!(!stdout.trim().is_empty(), "{block}\n{stderr}");
        }
    }
    check_snippets(&world);
    check_readme(&world);
    check_mcp_page(&world);
}

/// Checks the code in docs/programs.md. The Rust code must be part of the client's compiled example, and the Python
/// code must run.
fn check_snippets(world: &World) {
    let block = |language: &str| {
        let page = include_str!("../../docs/programs.md");
        let fence = format!("```{language}\n");
        page.split(&fence).nth(1).unwrap().split("```").next().unwrap()
    };
    let compiled = include_str!("../../client/src/lib.rs");
    for line in block("rust").lines().filter(|line| !line.starts_with("charge(")) {
        assert!(compiled.contains(&format!("//! {line}\n")), "{line}");
    }
    let operator = world.cluster.paths().identity("op-1");
    let script = format!(
        "import subprocess\n{}assert key == b'sk_live_123', key",
        block("python")
    );
    let output = world.program(&operator, "python3", &["-c", &script]).output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
}

/// Returns the commands that follow a `$` prompt in `page`.
fn prompt_commands(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter_map(|line| line.strip_prefix("$ "))
}

/// Runs the README's commands, except demos, and those that build the programs and start a cluster.
fn check_readme(world: &World) {
    let operator = world.cluster.paths().identity("op-1");
    let steps = prompt_commands(include_str!("../../README.md")).skip_while(|step| !step.contains("symbolon put"));
    let mut stdout = String::new();
    for step in steps.filter(|step| !step.starts_with("make demo")) {
        let output = world.program(&operator, "bash", &["-c", step]).output().unwrap();
        assert!(output.status.success(), "{step}: {}", text(&output.stderr));
        stdout += &text(&output.stdout);
    }
    assert!(
        stdout.contains("sk_live_123") && stdout.contains("STRIPE_API_KEY=sk_"),
        "{stdout}"
    );
}

/// A fake `npx` that acts as an MCP server with two tools, whichever package is requested.
const NPX: &str = r#"#!/usr/bin/env python3
import json, sys
tools = [{"name": name, "description": name, "inputSchema": {"type": "object"}} for name in ["get_issue", "create_issue"]]
for line in sys.stdin:
    message = json.loads(line)
    if "id" in message:
        about = {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": {"name": "x", "version": "1"}}
        result = {"tools": tools} if message["method"] == "tools/list" else about
        print(json.dumps({"jsonrpc": "2.0", "id": message["id"], "result": result}), flush=True)
"#;

fn check_mcp_page(world: &World) {
    fs::create_dir_all(world.path("bin")).unwrap();
    fs::write(world.path("bin/npx"), NPX).unwrap();
    fs::set_permissions(world.path("bin/npx"), fs::Permissions::from_mode(0o755)).unwrap();
    let server = |package: &str, variable: &str, key: &str| {
        format!(r#"{{"command": "npx", "args": ["-y", "{package}"], "env": {{"{variable}": "{key}"}}}}"#)
    };
    let github = server(
        "@modelcontextprotocol/server-github",
        "GITHUB_PERSONAL_ACCESS_TOKEN",
        "ghp_5f0c9a1e77b24d5f0c9a1e77b24d5f0c9a1e",
    );
    let sales = server("sales-mcp", "DATABASE_URL", "postgres://ada:s3cretX9@db/sales");
    let settings = format!(r#"{{"mcpServers": {{"github": {github}, "sales": {sales}}}}}"#);
    fs::write(world.path(".claude.json"), settings).unwrap();
    world.put("prod/github", b"ghp_5f0c9a1e77b24d5f0c9a1e77b24d5f0c9a1e");
    let operator = world.cluster.paths().identity("op-1");
    let page = include_str!("../../docs/mcp.md");
    let mut step_count = 0;
    for step in prompt_commands(page).filter(|step| step.starts_with("symbolon mcp")) {
        // There is no terminal for a confirmation, so pass `--yes`.
        let needs_confirmation = ["mcp import", "mcp connect"].iter().any(|verb| step.contains(verb));
        let step = match step.split_once(" #") {
            _ if !needs_confirmation => step.to_owned(),
            Some((command, _)) => format!("{command} --yes"),
            None => format!("{step} --yes"),
        };
        let script = format!("PATH=$PWD/bin:$PATH; {step}");
        let output = world.program(&operator, "bash", &["-c", &script]).output().unwrap();
        let stderr = text(&output.stderr);
        // A command may fail only with an error that the page shows.
        let error_line = stderr.lines().find(|line| line.starts_with("error"));
        assert!(error_line.is_none_or(|error| page.contains(error)), "{step}: {stderr}");
        assert_eq!(output.status.success(), error_line.is_none(), "{step}: {stderr}");
        step_count += 1;
    }
    assert!(step_count > 5, "the commands were found");
}
