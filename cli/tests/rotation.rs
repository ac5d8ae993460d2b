//! Tests that the commands in docs/rotation.md work as printed, on a local PostgreSQL server.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use symbolon_devcluster::Spec;

use crate::on_a_cluster::{World, text};
use crate::server::Server;

const PATH: &str = "prod/shop/db";

#[tokio::test(flavor = "multi_thread")]
async fn a_password_changes_itself_as_the_page_says() {
    let server = Server::start().await;
    let world = World::with(Spec::default()).await;
    let operator = world.cluster.paths().identity("op-1");
    let port = server.address.port;
    world.ok(&["policy", "apply", "policies"]);
    world.put(PATH, format!("postgres://shop:s3cret@127.0.0.1:{port}/shop").as_bytes());
    fs::write(world.path("admin"), "admin\n").unwrap();

    let page = include_str!("../../docs/rotation.md");
    let commands = page
        .split("```sh\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .unwrap();
    let local_database = format!("postgres://admin@127.0.0.1:{port}/shop @admin");
    let commands = commands.replace("postgres://admin@db.acme.example/shop", &local_database);
    // Here the operator does the gateway's work.
    let commands = commands.replace("sudo symbolon gateway install", "symbolon rotation list");
    let shell = |script: &str| {
        let script = format!("set -eu\n{script}");
        world.program(&operator, "bash", &["-c", &script]).output().unwrap()
    };
    let output = shell(&commands);
    assert_eq!(output.status.code(), Some(0), "{commands}\n{}", text(&output.stderr));

    let change = "symbolon get prod/shop/db >taken-up.part && mv taken-up.part taken-up";
    let mut watch = world.command(&operator, &["watch", PATH, "--run", change]);
    let mut watch = watch.stderr(Stdio::piped()).spawn().unwrap();
    let mut watch_stderr = BufReader::new(watch.stderr.take().unwrap()).lines();
    assert!(watch_stderr.next().unwrap().unwrap().starts_with("watching"));
    let line = r#"echo "$DB"; exec sleep 100"#;
    let args = [
        "run",
        "--no-mask",
        "--restart",
        "1s",
        "--env",
        "DB=prod/shop/db",
        "--",
        "sh",
        "-c",
        line,
    ];
    let mut program = world.command(&operator, &args).stdout(Stdio::piped()).spawn().unwrap();
    let mut logins = BufReader::new(program.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(logins.next().unwrap().starts_with("postgres://shop:s3cret@"));
    let old_session = server.client("shop", "s3cret").await.unwrap();
    let scheduled_run = shell("symbolon rotation run");
    assert_eq!(
        (scheduled_run.status.code(), text(&scheduled_run.stderr).as_str()),
        (Some(0), "")
    );
    let forced_run = shell("symbolon rotation run prod/shop/db");
    let stderr = text(&forced_run.stderr);
    assert!(stderr.contains("shop_2 works now, with a new password"), "{stderr}");
    let blocked_run = shell("symbolon rotation run prod/shop/db");
    let stderr = text(&blocked_run.stderr);
    assert_eq!(blocked_run.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("because  worker on 127.0.0.1 (1 session)"), "{stderr}");
    let state = world.ok(&["rotation", "list", "-o", "jsonl", "--field", "state"]);
    assert!(state.contains("shop is still used by worker on 127.0.0.1"), "{state}");
    let warning = "warning: the password at prod/shop/db does not change: shop is still used by worker";
    let status = text(&world.run(&["status"]).stderr);
    assert!(status.contains(warning), "{status}");
    drop(old_session);
    let admin = server.client("admin", "admin").await.unwrap();
    crate::live::eventually("the session has ended", async || {
        let sessions = admin
            .query("SELECT FROM pg_stat_activity WHERE usename = 'shop'", &[])
            .await;
        sessions.unwrap().is_empty()
    })
    .await;
    let run = world.run(&["rotation", "run", "--metrics", "rotation.prom"]);
    assert_eq!(run.status.code(), Some(0), "{}", text(&run.stderr));
    let status = text(&world.run(&["status"]).stderr);
    assert!(!status.contains("password"), "{status}");
    let metrics = fs::read_to_string(world.path("rotation.prom")).unwrap();
    let due_metric = "symbolon_rotation_due_timestamp_seconds{path=\"prod/shop/db\"} 1";
    assert!(
        metrics.contains(due_metric) && !metrics.contains("held_up{"),
        "{metrics}"
    );

    let value = world.ok(&["get", PATH]);
    assert!(
        value.starts_with("postgres://shop:"),
        "it did what had to wait: {value}"
    );
    let login = value.trim_start_matches("postgres://").split('@').next().unwrap();
    let (user, password) = login.split_once(':').unwrap();
    server.client(user, password).await.unwrap();
    assert!(logins.any(|login| login == value), "the program has started anew");
    for _ in 0..300 {
        if fs::read_to_string(world.path("taken-up")).is_ok_and(|taken_up| taken_up == value) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(fs::read_to_string(world.path("taken-up")).unwrap(), value);
    for mut child in [watch, program] {
        // The command gets the signal as well.
        let status = Command::new("kill").arg(child.id().to_string()).status().unwrap();
        assert!(status.success());
        child.wait().unwrap();
    }
    for (verb, state) in [("pause", "paused"), ("resume", "ok")] {
        world.ok(&["rotation", verb, PATH]);
        assert!(world.ok(&["rotation", "list"]).contains(state), "{verb}");
    }
    world.ok(&["rotation", "remove", PATH]);
    assert_eq!(world.ok(&["rotation", "list"]), "");
    assert_eq!(world.ok(&["get", PATH]), value);
}

/// Each failed login brings Symbolon's own database account closer to being locked.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_refuses_our_own_account_is_asked_once_a_run() {
    let server = Server::start().await;
    let world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    let port = server.address.port;
    server.run("admin", "admin", "CREATE ROLE web LOGIN PASSWORD 'w'").await;
    fs::write(world.path("admin"), "admin\n").unwrap();
    let address = format!("postgres://admin@127.0.0.1:{port}/shop");
    world.ok(&["database", "add", "main", &address, "@admin"]);
    for (path, login) in [("prod/shop/db", "shop:s3cret"), ("prod/web/db", "web:w")] {
        world.put(path, format!("postgres://{login}@127.0.0.1:{port}/shop").as_bytes());
        world.ok(&["rotation", "add", path, "--database", "main", "--every", "30d"]);
    }
    let account = world.ok(&["database", "list", "-o", "jsonl", "--field", "account"]);
    let account = account.trim().trim_matches('"');
    server
        .run("admin", "admin", &format!("ALTER ROLE {account} PASSWORD 'other'"))
        .await;
    let run = world.run(&["rotation", "run"]);
    let stderr = text(&run.stderr);
    assert_eq!(run.status.code(), Some(1), "{stderr}");
    assert_eq!(stderr.matches("rejected the password").count(), 1, "{stderr}");
    let status = text(&world.run(&["status"]).stderr);
    assert!(status.contains("prod/web/db does not change: 127.0.0.1"), "{status}");
    world.ok(&["database", "add", "main", &address, "@admin"]);
    world.ok(&["rotation", "run"]);
}

/// A mock of SendGrid's API for keys, written in Python from SendGrid's documentation.
const SENDGRID: &str = r#"
import http.server, itertools, json
keys, number = {"k0": ("shop", "SG.k0.x"), "k9": ("other", "SG.k9.x")}, itertools.count(1)
class Api(http.server.BaseHTTPRequestHandler):
    def answer(self, code, body=None):
        self.send_response(code); self.end_headers(); self.wfile.write(json.dumps(body).encode())
    def do_GET(self):
        if self.headers["Authorization"].removeprefix("Bearer ") not in [key for _, key in keys.values()]:
            return self.answer(401)
        if self.command == "DELETE":
            del keys[self.path.strip("/")]; return self.answer(204)
        if self.command == "POST":
            name = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["name"]
            new = f"k{next(number)}"; keys[new] = (name, f"SG.{new}.x")
            return self.answer(201, {"api_key": keys[new][1], "api_key_id": new, "name": name})
        self.answer(200, {"result": [{"name": name, "api_key_id": key} for key, (name, _) in keys.items()]})
    do_DELETE = do_POST = do_GET
    def log_message(self, *_): pass
server = http.server.HTTPServer(("127.0.0.1", 0), Api)
print(server.server_port, flush=True)
server.serve_forever()
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_program_makes_new_api_keys_as_the_page_says() {
    let world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    let mut mock = Command::new("python3")
        .args(["-c", SENDGRID])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut port = String::new();
    BufReader::new(mock.stdout.take().unwrap())
        .read_line(&mut port)
        .unwrap();
    let api = format!("http://127.0.0.1:{}", port.trim());

    let page = include_str!("../../docs/rotation.md");
    let script = page
        .split("```bash\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .unwrap();
    let script = script.replace("https://api.sendgrid.com/v3/api_keys", &api);
    let directory = world.path(".config/symbolon/rotation");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("sendgrid"), script).unwrap();
    world.put("prod/mail/key", b"SG.k0.x");
    let add = [
        "rotation",
        "add",
        "prod/mail/key",
        "--program",
        "sendgrid",
        "--prints-value",
        "--every",
        "90d",
    ];
    let stderr = text(&world.run(&add).stderr);
    assert!(stderr.contains("next     chmod +x"), "{stderr}");
    fs::set_permissions(directory.join("sendgrid"), Permissions::from_mode(0o755)).unwrap();
    world.ok(&add);

    let keys = || {
        let value = world.ok(&["get", "prod/mail/key"]);
        let header = format!("Authorization: Bearer {value}");
        let output = Command::new("curl")
            .args(["-fsS", "-H", &header, &api])
            .output()
            .unwrap();
        let response: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let ids = response["result"]
            .as_array()
            .unwrap()
            .iter()
            .map(|key| key["api_key_id"].to_string());
        (value, ids.collect::<Vec<_>>().join(" ").replace('"', ""))
    };
    let rotate = ["rotation", "run", "prod/mail/key"];
    for expected in [("SG.k1.x", "k0 k9 k1"), ("SG.k2.x", "k9 k1 k2")] {
        world.ok(&rotate);
        assert_eq!(keys(), (expected.0.to_owned(), expected.1.to_owned()));
    }
    world.ok(&[&rotate[..], &["--leaked"]].concat());
    assert_eq!(keys(), ("SG.k4.x".to_owned(), "k9 k3 k4".to_owned()));
    mock.kill().unwrap();
    mock.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn adding_an_imported_database_again_locks_the_old_cluster_out_only_on_request() {
    let server = Server::start().await;
    let (old, new) = crate::import_guards::old_and_new().await;
    let port = server.address.port;
    let add = format!("echo admin | symbolon database add main postgres://admin@127.0.0.1:{port}/shop -");
    old.put(PATH, format!("postgres://shop:s3cret@127.0.0.1:{port}/shop").as_bytes());
    old.expect_exit(
        0,
        &format!("{add}; symbolon rotation add {PATH} --database main --every 30d"),
    );
    new.expect_exit(0, crate::import_guards::IMPORT);
    old.expect_exit(0, &add);
    new.expect_output(0, &format!("! {add}"), "may have been replaced");
    new.expect_exit(0, crate::import_guards::IMPORT);
    for (options, still_works) in [("", true), ("--new-password", false)] {
        new.expect_exit(0, &format!("{add} {options}"));
        assert_eq!(old.run(&["rotation", "run", PATH]).status.success(), still_works);
    }
    assert!(!new.expect_exit(0, &add).contains("keeps its password"));
}
