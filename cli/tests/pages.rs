//! The commands of the manual run as they are printed.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use symbolon_devcluster::Spec;

use crate::on_a_cluster::{World, text};

/// Pages whose commands build on each other.
const PAGES: [&str; 3] = [
    include_str!("../../docs/quickstart.md"),
    include_str!("../../docs/programs.md"),
    include_str!("../../docs/auditing.md"),
];

/// The commands in blocks that are marked `sh`.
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
        let told = text(&output.stdout);
        let errors = text(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{block}\n{told}\n{errors}");
        if block.contains("audit search") {
            assert!(!told.trim().is_empty(), "{block}\n{errors}");
        }
    }
    snippets(&world);
    readme(&world);
    mcp(&world);
}

/// Programs in the page about programs: the one in Rust is a part of the example that is compiled with the client.
fn snippets(world: &World) {
    let block = |language: &str| {
        let page = include_str!("../../docs/programs.md");
        let begin = format!("```{language}\n");
        page.split(&begin).nth(1).unwrap().split("```").next().unwrap()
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
    let done = world.program(&operator, "python3", &["-c", &script]).output().unwrap();
    assert!(done.status.success(), "{}", text(&done.stderr));
}

/// What a reader types, by a page's prompts.
fn typed(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter_map(|line| line.strip_prefix("$ "))
}

/// The first steps, without those that build the programs and start a cluster.
fn readme(world: &World) {
    let operator = world.cluster.paths().identity("op-1");
    let mut steps = typed(include_str!("../../README.md")).skip_while(|step| !step.contains("symbolon put"));
    let mut told = String::new();
    for step in &mut steps {
        let done = world.program(&operator, "bash", &["-c", step]).output().unwrap();
        assert!(done.status.success(), "{step}: {}", text(&done.stderr));
        told += &text(&done.stdout);
    }
    assert!(
        told.contains("sk_live_123") && told.contains("STRIPE_API_KEY=sk_"),
        "{told}"
    );
}

/// Stands in for each package of npm: a server with two tools.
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

fn mcp(world: &World) {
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
    let mut done = 0;
    for step in typed(page).filter(|step| step.starts_with("symbolon mcp")) {
        // Nobody is there to agree.
        let asks = ["mcp import", "mcp connect"].iter().any(|verb| step.contains(verb));
        let step = match step.split_once(" #") {
            _ if !asks => step.to_owned(),
            Some((words, _)) => format!("{words} --yes"),
            None => format!("{step} --yes"),
        };
        let script = format!("PATH=$PWD/bin:$PATH; {step}");
        let output = world.program(&operator, "bash", &["-c", &script]).output().unwrap();
        let errors = text(&output.stderr);
        // The page shows what is refused.
        let refused = errors.lines().find(|line| line.starts_with("error"));
        assert!(refused.is_none_or(|error| page.contains(error)), "{step}: {errors}");
        assert_eq!(output.status.success(), refused.is_none(), "{step}: {errors}");
        done += 1;
    }
    assert!(done > 5, "the commands were found");
}
