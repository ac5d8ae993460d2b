//! Tests that the user's setup keeps working if a command that changes the user's files is killed, or fails, at any
//! step. A step is a file being written (`fsync`) or replaced (`renameat`). The faults are injected with strace.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Output};

use symbolon_devcluster::Spec;

use crate::on_a_cluster::{World, text};

const FAULTS: [(&str, &str); 3] = [
    ("renameat", "signal=SIGKILL"),
    ("renameat", "error=EACCES"),
    ("fsync", "error=ENOSPC"),
];

/// An MCP server that works only with its token.
const SERVER: &str = r#"
import json, os, sys
tools = ["query", "count"] if os.environ.get("SHOP_TOKEN") == "tok-5f0c9a1e77b24d" else []
for line in sys.stdin:
    message = json.loads(line)
    if message.get("id") is not None:
        result = {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": {"name": "shop", "version": "1"}}
        if message["method"] == "tools/list":
            result = {"tools": [{"name": name, "inputSchema": {"type": "object"}} for name in tools]}
        print(json.dumps({"jsonrpc": "2.0", "id": message["id"], "result": result}), flush=True)
"#;

/// A Python script that starts each MCP server in `.cursor/mcp.json` as an MCP client does, and prints the servers'
/// tools.
const CLIENT: &str = r#"
import json, os, subprocess, sys
for name, server in json.load(open(".cursor/mcp.json"))["mcpServers"].items():
    ask = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/list", "params": {}}) + "\n"
    words, env = [server["command"], *server["args"]], {**os.environ, **server.get("env", {})}
    with subprocess.Popen(words, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as running:
        running.stdin.write(ask)
        running.stdin.flush()
        print(name, *(tool["name"] for tool in json.loads(running.stdout.readline())["result"]["tools"]))
        running.stdin.close()
"#;

const SETTINGS: &str = r#"{"mcpServers": {"shop": {"command": "python3", "args": ["server.py"], "env": {"SHOP_TOKEN": "tok-5f0c9a1e77b24d"}}}}"#;
const SETTINGS_WITHOUT_SERVERS: &str = r#"{"theme": "dark", "mcpServers": {}}"#;

/// Returns whether strace may trace processes here. Some containers forbid it, and then no faults can be injected.
pub(crate) fn can_trace() -> bool {
    let result = Command::new("strace").args(["-qq", "-o", "/dev/null", "true"]).status();
    result.is_ok_and(|status| status.success())
}

impl World {
    /// Runs a command, and injects `fault` the `step`-th time it makes the system call `call`. Returns the output, and
    /// whether the command reached that step.
    fn run_with_fault(&self, (call, fault): (&str, &str), step: usize, args: &[&str]) -> (Output, bool) {
        let trace = self.path("trace");
        let inject = format!("inject={call}:{fault}:when={step}");
        let filter = format!("trace={call}");
        let strace = ["-f", "-qq", "-o", trace.to_str().unwrap(), "-e", &filter, "-e", &inject];
        // The command runs through `env`, so that `args` may start with variable assignments.
        let args = [&strace, &["env"][..], args].concat();
        let operator = self.cluster.paths().identity("op-1");
        let output = self.program(&operator, "strace", &args).output().unwrap();
        let trace = fs::read_to_string(trace).unwrap();
        (
            output,
            trace.contains("INJECTED") || trace.contains("killed by SIGKILL"),
        )
    }

    /// Returns the MCP servers that the client is configured with, each with its tools. `context` labels a failure.
    fn list_servers(&self, context: &str) -> String {
        let operator = self.cluster.paths().identity("op-1");
        let output = self.program(&operator, "python3", &["-c", CLIENT]).output().unwrap();
        assert!(output.status.success(), "{context}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    /// Injects each fault at each step of a command in turn, calling `reset` before each run and `check` after it. Some
    /// steps belong to a server that the command starts, so the command may succeed despite the fault.
    pub(crate) fn inject_fault_at_each_step(&self, args: &[&str], reset: impl Fn(), check: impl Fn(&str)) {
        for fault in FAULTS {
            for step in 1..30 {
                reset();
                let (output, reached_step) = self.run_with_fault(fault, step, args);
                let context = format!("{args:?}, {} at {} {step}", fault.1, fault.0);
                check(&context);
                if !reached_step {
                    assert!(
                        output.status.success() && step > 1,
                        "{context}: {}",
                        text(&output.stderr)
                    );
                    break;
                }
            }
        }
    }
}

/// Checks the import of a server that needs a local service which its settings do not name. The server cannot reach
/// that service from its own network namespace.
fn check_unreachable_local_service(world: &World) {
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = world.path("other.json");
    let file = "other.json";
    let script = format!(
        "import socket\ntry:\n    socket.create_connection(('127.0.0.1', {}), 5)\nexcept OSError:\n    import os; os.environ['SHOP_TOKEN'] = ''\n{SERVER}",
        service.local_addr().unwrap().port()
    );
    fs::write(world.path("needs.py"), script).unwrap();
    let before = SETTINGS.replace("server.py", "needs.py").replace(
        "\"env\": {",
        "\"env\": {\"OPENAI_API_KEY\": \"sk-proj-5f0c9a1e77b24d5f0c9a1e77b24d\", ",
    );
    fs::write(&settings, &before).unwrap();
    let import = world.run(&["mcp", "import", file, "--to", "prod/other", "--yes"]);
    let stderr = text(&import.stderr);
    assert!(
        !import.status.success() && stderr.contains("different tools (count, query)"),
        "{stderr}"
    );
    assert_eq!(fs::read_to_string(settings).unwrap(), before);
    // The command that the error suggests must work.
    let suggestion = stderr
        .lines()
        .find_map(|line| line.split_once("from there: "))
        .unwrap()
        .1;
    let operator = world.cluster.paths().identity("op-1");
    let added = world.program(&operator, "sh", &["-c", suggestion]).output().unwrap();
    assert!(
        added.status.success() && text(&added.stdout).contains("query"),
        "{suggestion}: {}",
        text(&added.stderr)
    );
}

/// Checks the import of two projects whose servers have the same name and command, but different keys.
fn check_two_projects(world: &World) {
    let values = ["postgres://shop:s3cretX1@db/shop", "postgres://blog:s3cretX2@db/blog"];
    for (project, url) in ["shop", "blog"].into_iter().zip(values) {
        fs::create_dir(world.path(project)).unwrap();
        let settings = SETTINGS
            .replace("\"shop\": {", "\"db\": {")
            .replace("\"env\": {", &format!("\"env\": {{\"DATABASE_URL\": \"{url}\", "));
        fs::write(world.path(project).join(".mcp.json"), settings).unwrap();
        world.ok(&[
            "mcp",
            "import",
            &format!("{project}/.mcp.json"),
            "--to",
            "prod/projects",
            "--yes",
        ]);
    }
    for (name, url) in ["db", "db-2"].into_iter().zip(values) {
        assert_eq!(
            world
                .ok(&["get", &format!("prod/projects/{name}/database_url"), "--reveal"])
                .trim_end(),
            url
        );
    }
    let second = fs::read_to_string(world.path("blog/.mcp.json")).unwrap();
    assert!(
        second.contains("\"command\": \"symbolon\"") && second.contains("\"db-2\""),
        "{second}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_user_had_works_on() {
    if !can_trace() {
        println!("skipped: nobody may trace processes here");
        return;
    }
    let world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    fs::write(world.path("server.py"), SERVER).unwrap();
    fs::create_dir(world.path(".cursor")).unwrap();
    let settings = world.path(".cursor/mcp.json");
    let server_config = world.path(".config/symbolon/mcp.toml");
    let write = |text: &str| fs::write(&settings, text).unwrap();
    let expect_servers = |expected: &'static [&str]| {
        let (world, settings) = (&world, &settings);
        move |context: &str| {
            let servers = world.list_servers(context);
            assert!(expected.contains(&servers.as_str()), "{context}: {servers}");
            let files: Vec<PathBuf> = fs::read_dir(settings.parent().unwrap())
                .unwrap()
                .map(|entry| entry.unwrap().path())
                .collect();
            assert!(
                files.iter().all(|path| fs::read_to_string(path).unwrap() != ""),
                "{context}: {files:?}"
            );
        }
    };

    let import = ["symbolon", "mcp", "import", "--to", "prod/mcp", "--yes"];
    let reset = || {
        write(SETTINGS);
        let _ = fs::remove_file(&server_config);
    };
    world.inject_fault_at_each_step(&import, reset, expect_servers(&["shop query count\n"]));

    check_unreachable_local_service(&world);
    check_two_projects(&world);

    let saved_config = fs::read(&server_config).unwrap();
    let reset_to = |text: &'static str| {
        let write = &write;
        let server_config = &server_config;
        let saved_config = &saved_config;
        move || {
            write(text);
            fs::write(server_config, saved_config).unwrap();
        }
    };
    let connected = fs::read_to_string(&settings).unwrap();
    let connected: &'static str = connected.leak();
    world.inject_fault_at_each_step(
        &["symbolon", "mcp", "connect", "cursor", "shop", "--yes"],
        reset_to(SETTINGS_WITHOUT_SERVERS),
        expect_servers(&["", "shop query count\n"]),
    );
    world.inject_fault_at_each_step(
        &["symbolon", "mcp", "connect", "cursor", "shop", "--remove", "--yes"],
        reset_to(connected),
        expect_servers(&["", "shop query count\n"]),
    );
    let add_again = [
        "symbolon",
        "mcp",
        "add",
        "shop",
        "--env",
        "SHOP_TOKEN=prod/mcp/shop/shop_token",
        "--",
        "python3",
        "server.py",
    ];
    world.inject_fault_at_each_step(&add_again, reset_to(connected), expect_servers(&["shop query count\n"]));
    let add_broken_server = ["symbolon", "mcp", "add", "shop", "--", "false"];
    for fault in FAULTS {
        reset_to(connected)();
        world.run_with_fault(fault, 2, &add_broken_server);
        expect_servers(&["shop query count\n"])("a server that does not start");
    }
    world.inject_fault_at_each_step(
        &["symbolon", "mcp", "allow", "shop", "query"],
        reset_to(connected),
        |context| {
            let servers = world.list_servers(context);
            assert!(
                ["shop query count\n", "shop query\n"].contains(&servers.as_str()),
                "{context}: {servers}"
            );
        },
    );

    // Import a settings file that was restored from a backup, after the server's tools were limited.
    write(SETTINGS);
    world.ok(&import[1..]);
    expect_servers(&["shop query\n"])("imported again");
    assert!(!fs::read_to_string(&settings).unwrap().contains("tok-"));
}
