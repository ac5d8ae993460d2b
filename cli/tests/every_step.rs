//! Commands that change a user's files are killed, and fail, at every step: what the user had works on. Each step is a file that
//! is written (`fsync`) or takes the place of another (`renameat`); strace breaks it.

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

/// Starts each server of a file as its client does, and prints their tools.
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
const WITHOUT: &str = r#"{"theme": "dark", "mcpServers": {}}"#;

/// Where strace is not let, as in some containers, there is nothing to test with.
pub(crate) fn can_trace() -> bool {
    let tried = Command::new("strace").args(["-qq", "-o", "/dev/null", "true"]).status();
    tried.is_ok_and(|status| status.success())
}

impl World {
    /// Runs a command in which one step fails; also returns whether it came that far.
    fn broken(&self, (call, fault): (&str, &str), step: usize, words: &[&str]) -> (Output, bool) {
        let trace = self.path("trace");
        let inject = format!("inject={call}:{fault}:when={step}");
        let what = format!("trace={call}");
        let strace = ["-f", "-qq", "-o", trace.to_str().unwrap(), "-e", &what, "-e", &inject];
        // Variables may stand before the command.
        let words = [&strace, &["env"][..], words].concat();
        let operator = self.cluster.paths().identity("op-1");
        let output = self.program(&operator, "strace", &words).output().unwrap();
        let trace = fs::read_to_string(trace).unwrap();
        (
            output,
            trace.contains("INJECTED") || trace.contains("killed by SIGKILL"),
        )
    }

    /// The servers that a client has, each with its tools.
    fn servers(&self, place: &str) -> String {
        let operator = self.cluster.paths().identity("op-1");
        let listed = self.program(&operator, "python3", &["-c", CLIENT]).output().unwrap();
        assert!(listed.status.success(), "{place}: {}", text(&listed.stderr));
        text(&listed.stdout)
    }

    /// Breaks a command at each of its steps in turn, each time from the same beginning. Some steps are those of a server that
    /// it starts, so that it may succeed all the same.
    pub(crate) fn at_each_step(&self, words: &[&str], begin: impl Fn(), works: impl Fn(&str)) {
        for fault in FAULTS {
            for step in 1..30 {
                begin();
                let (output, came_so_far) = self.broken(fault, step, words);
                let place = format!("{words:?}, {} at {} {step}", fault.1, fault.0);
                works(&place);
                if !came_so_far {
                    assert!(output.status.success() && step > 1, "{place}: {}", text(&output.stderr));
                    break;
                }
            }
        }
    }
}

/// A server that needs a service of this machine, which its settings do not name. In a network of its own it does not reach it.
fn lost_service(world: &World) {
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
    let told = text(&import.stderr);
    assert!(
        !import.status.success() && told.contains("other tools then (count, query)"),
        "{told}"
    );
    assert_eq!(fs::read_to_string(settings).unwrap(), before);
    // What it says to do works.
    let next = told.lines().find_map(|line| line.split_once("from there: ")).unwrap().1;
    let operator = world.cluster.paths().identity("op-1");
    let added = world.program(&operator, "sh", &["-c", next]).output().unwrap();
    assert!(
        added.status.success() && text(&added.stdout).contains("query"),
        "{next}: {}",
        text(&added.stderr)
    );
}

/// Two projects have a server of one name, with the same command and other keys.
fn two_projects(world: &World) {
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
    let own = world.path(".config/symbolon/mcp.toml");
    let write = |text: &str| fs::write(&settings, text).unwrap();
    let lists = |expected: &'static [&str]| {
        let (world, settings) = (&world, &settings);
        move |place: &str| {
            let servers = world.servers(place);
            assert!(expected.contains(&servers.as_str()), "{place}: {servers}");
            let left: Vec<PathBuf> = fs::read_dir(settings.parent().unwrap())
                .unwrap()
                .map(|entry| entry.unwrap().path())
                .collect();
            assert!(
                left.iter().all(|path| fs::read_to_string(path).unwrap() != ""),
                "{place}: {left:?}"
            );
        }
    };

    let import = ["symbolon", "mcp", "import", "--to", "prod/mcp", "--yes"];
    let anew = || {
        write(SETTINGS);
        let _ = fs::remove_file(&own);
    };
    world.at_each_step(&import, anew, lists(&["shop query count\n"]));

    lost_service(&world);
    two_projects(&world);

    let kept = fs::read(&own).unwrap();
    let begin = |text: &'static str| {
        let write = &write;
        let own = &own;
        let kept = &kept;
        move || {
            write(text);
            fs::write(own, kept).unwrap();
        }
    };
    let connected = fs::read_to_string(&settings).unwrap();
    let connected: &'static str = connected.leak();
    world.at_each_step(
        &["symbolon", "mcp", "connect", "cursor", "shop", "--yes"],
        begin(WITHOUT),
        lists(&["", "shop query count\n"]),
    );
    world.at_each_step(
        &["symbolon", "mcp", "connect", "cursor", "shop", "--remove", "--yes"],
        begin(connected),
        lists(&["", "shop query count\n"]),
    );
    let again = [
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
    world.at_each_step(&again, begin(connected), lists(&["shop query count\n"]));
    let worse = ["symbolon", "mcp", "add", "shop", "--", "false"];
    for fault in FAULTS {
        begin(connected)();
        world.broken(fault, 2, &worse);
        lists(&["shop query count\n"])("a server that does not start");
    }
    world.at_each_step(
        &["symbolon", "mcp", "allow", "shop", "query"],
        begin(connected),
        |place| {
            let servers = world.servers(place);
            assert!(
                ["shop query count\n", "shop query\n"].contains(&servers.as_str()),
                "{place}: {servers}"
            );
        },
    );

    // A file that was restored from a backup, of a server whose tools are limited.
    write(SETTINGS);
    world.ok(&import[1..]);
    lists(&["shop query\n"])("imported again");
    assert!(!fs::read_to_string(&settings).unwrap().contains("tok-"));
}
