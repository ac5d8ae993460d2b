//! Tests the `symbolon` command against real nodes. The tests need `symbolon-node`: `cargo build -p symbolon-node`.

use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_devcluster::{Cluster, Spec};

const POLICIES: &str = r#"@id("operators")
permit(principal in Group::"operators", action, resource);
@id("bots")
permit(principal in Group::"bots", action == Action::"read", resource in Folder::"prod");
@id("trial")
permit(principal in Group::"trial", action == Action::"readAudit", resource);
"#;

/// The test fixture: a cluster of real nodes, and a temporary directory that serves as the user's home and working
/// directory.
pub(crate) struct World {
    pub(crate) cluster: Cluster,
    home: tempfile::TempDir,
}

/// Returns the directory with the programs and data of released builds. If it is missing, says that the test is skipped.
pub(crate) fn released_builds() -> Option<PathBuf> {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/released");
    if !released.exists() {
        println!("skipped: {} is not there", released.display());
        return None;
    }
    Some(released)
}

impl World {
    /// Starts a cluster with two operators, both of whom must sign changes.
    async fn new() -> Self {
        Self::with(Spec {
            operators: 2,
            signatures_needed: 2,
            ..Spec::default()
        })
        .await
    }

    pub(crate) async fn with(spec: Spec) -> Self {
        let home = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::create(home.path().join("cluster"), spec).await.unwrap();
        cluster.start_all(READY_TIMEOUT).await.unwrap();
        fs::create_dir(home.path().join("policies")).unwrap();
        fs::write(home.path().join("policies/all.cedar"), POLICIES).unwrap();
        Self { cluster, home }
    }

    /// Unpacks the programs of the release `commit` from the directory `released`, and returns its `symbolon-node`.
    pub(crate) fn released_node(&self, released: &Path, commit: &str) -> PathBuf {
        let unpack =
            format!("mkdir old; tar -C old -xf {released:?}/bin-{commit}.tar.zst; find $PWD/old -name symbolon-node");
        self.expect_exit(0, &unpack).trim().into()
    }

    /// Unpacks a cluster from `archive`, which holds the data that a released build stored. The nodes are not started.
    pub(crate) fn from_archive(archive: &Path) -> Self {
        let home = tempfile::tempdir().unwrap();
        let status = Command::new("tar")
            .args(["--zstd", "--strip-components=1", "-xf"])
            .arg(archive)
            .current_dir(home.path())
            .status();
        assert!(status.unwrap().success(), "{}", archive.display());
        let root = home.path().join("cluster");
        // The settings contain the path of the directory in which the cluster was created.
        let old_directory = "/tmp/symbolon-released";
        let new_directory = home.path().to_str().unwrap();
        let settings = [root.join("config"), root.join("tokens")];
        let mut grep = Command::new("grep");
        grep.args(["-rlI", old_directory])
            .args(settings)
            .arg(root.join("cluster.toml"));
        for file in text(&grep.output().unwrap().stdout).lines() {
            let changed = fs::read_to_string(file).unwrap().replace(old_directory, new_directory);
            fs::write(file, changed).unwrap();
        }
        let cluster = Cluster::open(root).unwrap();
        Self { cluster, home }
    }

    /// Waits until every node's log time is within a minute of its clock.
    pub(crate) async fn wait_until_log_time_catches_up(&self) {
        let operator = self.cluster.operator().await.unwrap();
        crate::live::eventually("log time has caught up", async || {
            let mut statuses = operator.status().await.into_iter();
            statuses.all(|(_, status)| status.is_ok_and(|status| status.clock_ms < status.log_time_ms + 60_000))
        })
        .await;
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(crate) fn command(&self, identity: &Path, arguments: &[&str]) -> Command {
        self.program(identity, env!("CARGO_BIN_EXE_symbolon"), arguments)
    }

    /// Returns a command that runs `program` in the test user's environment, with `identity` as the Symbolon identity.
    pub(crate) fn program(&self, identity: &Path, program: &str, arguments: &[&str]) -> Command {
        // A shell makes tests in the background ignore signals, and the programs that they start would inherit this.
        let mut command = Command::new("env");
        command
            .args(["--default-signal", program])
            .args(arguments)
            .current_dir(self.home.path())
            .env_clear();
        command
            .env("HOME", self.home.path())
            .env("PATH", path_with_the_program());
        command
            .env("SYMBOLON_ENDPOINT", self.cluster.endpoint())
            .env("SYMBOLON_IDENTITY", identity);
        command.envs(std::env::var_os(symbolon_sabotage::VARIABLE).map(|bug| (symbolon_sabotage::VARIABLE, bug)));
        command.stdin(Stdio::null());
        command
    }

    /// Runs `symbolon` with `arguments` as the first operator.
    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        self.command(&self.cluster.paths().identity("op-1"), arguments)
            .output()
            .unwrap()
    }

    fn run_as(&self, identity: &str, arguments: &[&str]) -> Output {
        self.command(&self.path(identity), arguments).output().unwrap()
    }

    pub(crate) fn ok(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    pub(crate) fn put(&self, path: &str, value: &[u8]) {
        let mut command = self.command(&self.cluster.paths().identity("op-1"), &["put", path, "-"]);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(value).unwrap();
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    }

    /// Waits until every node has applied what any of them has applied now. A command returns once a majority has its
    /// change, so a node that is killed right after it may never have seen the change.
    pub(crate) fn wait_for_replication(&self) {
        let applied_indexes = || -> Vec<u64> {
            let column = text(&self.run(&["status", "--field", "applied"]).stdout);
            column.lines().filter_map(|index| index.parse().ok()).collect()
        };
        let deadline = Instant::now() + Duration::from_secs(30);
        let mut target = None;
        loop {
            let indexes = applied_indexes();
            if indexes.len() == self.cluster.nodes().len() {
                let target = *target.get_or_insert_with(|| *indexes.iter().max().unwrap());
                if indexes.iter().all(|index| *index >= target) {
                    return;
                }
            }
            assert!(Instant::now() < deadline, "the nodes have applied {indexes:?}");
        }
    }

    /// Saves a change, has the second operator sign it, and submits it. Also checks that one signature is not enough.
    fn sign_with_both_operators(&self, arguments: &[&str]) {
        let with_one_signature = self.run(arguments);
        assert_eq!(
            with_one_signature.status.code(),
            Some(4),
            "one signature must not be enough: {}",
            text(&with_one_signature.stderr)
        );
        let mut save_args = arguments.to_vec();
        save_args.extend(["--save", "change.command"]);
        self.ok(&save_args);
        let submitted_early = self.run(&["command", "submit", "change.command"]);
        assert_eq!(
            submitted_early.status.code(),
            Some(4),
            "{}",
            text(&submitted_early.stderr)
        );
        // The refused command has used up its nonce, so create the change again.
        let without_force = self.run(&save_args);
        assert_eq!(
            without_force.status.code(),
            Some(1),
            "a file with signatures is not replaced"
        );
        assert!(
            text(&without_force.stderr).contains("--force"),
            "{}",
            text(&without_force.stderr)
        );
        save_args.push("--force");
        self.ok(&save_args);
        let second = self.cluster.paths().identity("op-2");
        let sign = |extra_args: &[&str]| {
            let arguments = [&["command", "sign", "change.command"], extra_args].concat();
            self.command(&second, &arguments).output().unwrap()
        };
        let before = fs::read(self.path("change.command")).unwrap();
        for hash_args in [&[][..], &["--body-hash", &"00".repeat(32)]] {
            let output = sign(hash_args);
            assert_eq!(output.status.code(), Some(2), "{}", text(&output.stderr));
            assert!(
                text(&output.stderr).contains("nothing was signed"),
                "{}",
                text(&output.stderr)
            );
        }
        assert_eq!(fs::read(self.path("change.command")).unwrap(), before);
        let hash = self.ok(&["command", "show", "change.command", "--field", "body_hash"]);
        let signed = sign(&["--body-hash", hash.trim()]);
        assert_eq!(signed.status.code(), Some(0), "{}", text(&signed.stderr));
        assert_eq!(
            text(&signed.stderr).contains("also lifts automatic suspensions"),
            arguments.starts_with(&["agent", "resume"])
        );
        self.ok(&["command", "submit", "change.command"]);
        // Submitting the same bytes again has no further effect. A new command for this change would now conflict, or
        // find that the change exists.
        let again = self.ok(&["command", "submit", "change.command", "-o", "jsonl"]);
        assert!(
            again.contains("\"kind\":") && again.contains("\"repeated\":true"),
            "{again}"
        );
        fs::remove_file(self.path("change.command")).unwrap();
    }
}

fn path_with_the_program() -> OsString {
    let directory = Path::new(env!("CARGO_BIN_EXE_symbolon")).parent().unwrap();
    let mut path = directory.as_os_str().to_owned();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    path
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn daily_commands_work_and_return_the_promised_exit_codes() {
    let mut world = World::new().await;

    let denied = world.run(&["get", "prod/db/password"]);
    assert_eq!(
        denied.status.code(),
        Some(4),
        "the empty policy set denies all: {}",
        text(&denied.stderr)
    );
    assert!(
        text(&denied.stderr).starts_with("error[SY0403]: "),
        "{}",
        text(&denied.stderr)
    );

    world.sign_with_both_operators(&["policy", "apply", "policies"]);
    assert_eq!(
        world.ok(&["policy", "show", "--field", "place"]),
        "policies/all.cedar:1\npolicies/all.cedar:3\npolicies/all.cedar:5\n"
    );
    world.ok(&["identity", "new", "spiffe://acme/agent/bot", "--out", "bot"]);
    let unknown = world.run_as("bot", &["get", "prod/db/password"]);
    assert_eq!(unknown.status.code(), Some(3), "{}", text(&unknown.stderr));
    assert!(
        text(&unknown.stderr).contains("symbolon agent register"),
        "{}",
        text(&unknown.stderr)
    );
    check_non_operator_cannot_sign(&world);
    let register = [
        "agent",
        "register",
        "bot.pub",
        "--group",
        "bots",
        "--owner",
        "ada",
        "--purpose",
        "test",
        "--expires",
        "1h",
    ];
    world.sign_with_both_operators(&register);

    secrets(&world);
    check_batches(&world);
    check_explicit_endpoint(&world);
    metadata(&world);
    check_watch(&world);
    crate::commands::check_run_is_transparent(&world);
    crate::agents::work_without_keys(&world).await;
    audit_logs(&world);
    check_agent_changes(&world);
    check_env_file_round_trip(&world);
    check_agent_rekey(&world);
    check_operators(&world);

    assert_eq!(world.ok(&["status", "--field", "state"]), "serving\nserving\nserving\n");
    for node in [1, 2] {
        world.cluster.kill(node).unwrap();
    }
    without_a_quorum(&world);
    world.cluster.kill(3).unwrap();
    without_any_node(&world);
}

/// Checks adding and removing operators. Two signatures are needed, so a third operator joins as a spare and signs when
/// one of the first two has lost their key.
fn check_operators(world: &World) {
    world.ok(&["operator", "new", "spiffe://acme/operator/eve", "--out", "eve"]);
    world.sign_with_both_operators(&["operator", "add", "eve.pub"]);
    let listing = world.ok(&["operator", "list", "--field", "name"]);
    let names: Vec<&str> = listing.lines().collect();
    assert_eq!((names.len(), names[2]), (3, "spiffe://acme/operator/eve"));

    let lost = names[1];
    world.ok(&["operator", "remove", lost, "--save", "lost.command"]);
    let hash = world.ok(&["command", "show", "lost.command", "--field", "body_hash"]);
    let signed = world.run_as("eve", &["command", "sign", "lost.command", "--body-hash", hash.trim()]);
    assert_eq!(signed.status.code(), Some(0), "{}", text(&signed.stderr));
    world.ok(&["command", "submit", "lost.command"]);
    let output = world.run(&["operator", "list"]);
    assert_eq!(text(&output.stdout).lines().count(), 3, "a heading and two operators");
    assert!(
        text(&output.stderr).contains("every operator must sign"),
        "{}",
        text(&output.stderr)
    );

    let lost = world.cluster.paths().identity("op-2");
    let rejected = world.command(&lost, &["agent", "list"]).output().unwrap();
    assert_eq!(rejected.status.code(), Some(3), "{}", text(&rejected.stderr));
    let removal = world.run(&["operator", "remove", "spiffe://acme/operator/eve"]);
    assert_eq!(removal.status.code(), Some(2), "{}", text(&removal.stderr));
    assert!(
        text(&removal.stderr).contains("--signatures M, from 1 to 1"),
        "{}",
        text(&removal.stderr)
    );
}

/// Checks that one operator can suspend an agent immediately, that changing or resuming it takes both, and that
/// `access` and `audit search` show the effect.
fn check_agent_changes(world: &World) {
    let get = ["get", "prod/db/password", "--reveal"];
    world.sign_with_both_operators(&["agent", "change", "bot", "--join", "trial", "--expires", "90d"]);
    assert!(
        world
            .ok(&["agent", "list", "-o", "jsonl"])
            .contains(r#""groups":["bots","trial"]"#)
    );
    let may_read = |path: &str| {
        world
            .ok(&["access", "--path", path, "--field", "name"])
            .contains("agent/bot")
    };
    assert!(may_read("prod/db/password") && !may_read("test/db/password"));
    assert_eq!(world.ok(&["access", "bot", "--field", "policy"]), "bots\n");

    world.ok(&["agent", "suspend", "bot"]);
    let refused = world.run_as("bot", &get);
    assert_eq!(refused.status.code(), Some(3), "{}", text(&refused.stderr));
    world.sign_with_both_operators(&["agent", "resume", "bot"]);
    assert_eq!(world.run_as("bot", &get).status.code(), Some(0));

    let search = |arguments: &[&str]| world.ok(&[&["audit", "search", "-o", "jsonl"], arguments].concat());
    let suspended = search(&["--agent", "bot", "--action", "suspendAgent"]);
    assert!(
        suspended.lines().count() == 1 && suspended.matches("signed by").count() == 1,
        "one record for three nodes: {suspended}"
    );
    let resumed = search(&["--agent", "bot", "--action", "changeAgent", "--since", "1h"]);
    assert_eq!(
        resumed.matches("signed by").count(),
        4,
        "two changes, each by two: {resumed}"
    );
    let refusals = search(&["prod/db", "--agent", "bot", "--decision", "refused"]);
    assert!(
        refusals.contains("SY0401") && refusals.contains("agent/bot"),
        "{refusals}"
    );
    assert_eq!(search(&["--until", "2020-01-01"]), "");
    // Each page that an auditor reads adds an entry, but the search must still terminate.
    let audited = world.run_as("bot", &["audit", "search", "--since", "1h", "--field", "resource"]);
    assert!(
        text(&audited.stdout).contains("prod/db/password"),
        "{}",
        text(&audited.stderr)
    );
    world.ok(&["audit", "export", "--format", "jsonl", "--to", "audit.jsonl"]);
    let lines = fs::read_to_string(world.path("audit.jsonl")).unwrap();
    assert!(lines.lines().count() > 20 && lines.lines().all(|line| line.starts_with(r#"{"node":"#)));
}

/// Checks that a `.env` file is stored and read back unchanged.
fn check_env_file_round_trip(world: &World) {
    world.ok(&["put", "prod/nothing", "--empty"]);
    assert_eq!(world.ok(&["get", "prod/nothing"]), "");
    let text = "DB_URL='postgres://a:p$x@h/db?a b'\nEMPTY=\nPEM='line\nline\n'\n";
    fs::write(world.path(".env"), text).unwrap();
    world.ok(&["put", "prod/shop", "--batch", ".env"]);
    assert_eq!(world.ok(&["get", "prod/shop/", "--format", "env"]), text);
}

/// Checks that `agent rekey` rejects keys that change nothing or that the agent could not use, and that valid keys
/// replace the old ones.
fn check_agent_rekey(world: &World) {
    let name = "spiffe://acme/agent/bot";
    let same_keys = world.run(&["agent", "rekey", name, "bot.pub"]);
    assert_eq!(same_keys.status.code(), Some(2), "{}", text(&same_keys.stderr));
    assert!(
        text(&same_keys.stderr).contains("already has these keys"),
        "{}",
        text(&same_keys.stderr)
    );
    world.ok(&["identity", "new", name, "--out", "stranger"]);
    let other_principal = world.run(&["agent", "rekey", name, "stranger.pub"]);
    assert_eq!(
        other_principal.status.code(),
        Some(2),
        "{}",
        text(&other_principal.stderr)
    );
    assert!(
        text(&other_principal.stderr).contains("was created for principal"),
        "{}",
        text(&other_principal.stderr)
    );

    let id = world.ok(&["identity", "show", "--identity", "bot", "--field", "principal"]);
    world.ok(&["identity", "new", name, "--principal", id.trim(), "--out", "bot-2"]);
    world.sign_with_both_operators(&["agent", "rekey", name, "bot-2.pub"]);
    let get = ["get", "prod/db/password", "--reveal"];
    let new = world.run_as("bot-2", &get);
    assert_eq!(new.status.code(), Some(0), "{}", text(&new.stderr));
    assert_eq!(
        world.run_as("bot", &get).status.code(),
        Some(3),
        "the old key is refused"
    );
    let put = world.run_as("bot-2", &["put", "prod/db/password", "@bot.pub"]);
    assert!(
        text(&put.stderr).contains("may not write"),
        "its id is the registered one: {}",
        text(&put.stderr)
    );
}

fn without_a_quorum(world: &World) {
    fs::write(world.path("value"), "value").unwrap();
    let verbs: [(&[&str], &[i32]); 7] = [
        (&["audit", "verify"], &[6]),
        (&["get", "prod/db/password"], &[6]),
        (&["status"], &[6]),
        (&["list", "prod"], &[6]),
        // Exit code 6 if a node does not know whether the last entry is committed, because the caller may have lost the
        // permission.
        (&["audit", "tail"], &[0, 6]),
        // 11 if it may have been proposed, 6 if no node could propose it.
        (&["put", "prod/db/late", "@value"], &[6, 11]),
        (&["delete", "prod/db/password", "--versions", "2"], &[6, 11]),
    ];
    for (verb, codes) in verbs {
        let start = Instant::now();
        let output = world.run(&[&["--timeout", "5s"], verb].concat());
        let elapsed = start.elapsed();
        let code = output.status.code().unwrap();
        let stderr = text(&output.stderr);
        assert!(codes.contains(&code), "{verb:?}: {code}: {stderr}");
        let is_tail = verb == ["audit", "tail"];
        assert!(!is_tail || code == 0 || stderr.contains("error[SY0504]"), "{stderr}");
        // Without the deadline some take 30 s; a busy machine takes seconds to start a process.
        assert!(elapsed < Duration::from_secs(15), "{verb:?} took {elapsed:?} of 5 s");
    }
    let doctor = text(&world.run(&["--timeout", "3s", "doctor"]).stdout);
    assert!(!doctor.contains("NTP"), "no clock is off: {doctor}");
}

fn without_any_node(world: &World) {
    let start = Instant::now();
    let output = world.run(&["--timeout", "2s", "get", "prod/db/password"]);
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(6), "{stderr}");
    assert!(stderr.starts_with("error[SY0521]: no node can be reached"), "{stderr}");
    assert_eq!(
        stderr.matches("does not answer").count(),
        3,
        "each address with its cause: {stderr}"
    );
    assert!(stderr.contains("symbolon doctor"), "{stderr}");
    // The default timeout is 10 s; a busy machine takes seconds to start a process.
    assert!(start.elapsed() < Duration::from_secs(6), "{:?} of 2 s", start.elapsed());
}

/// Checks that `command sign` does not sign for an identity that is not an operator, because the signature would not
/// count.
fn check_non_operator_cannot_sign(world: &World) {
    world.ok(&["policy", "apply", "policies", "--save", "theirs.command"]);
    let before = fs::read(world.path("theirs.command")).unwrap();
    let refused = world.run_as("bot", &["command", "sign", "theirs.command"]);
    assert_eq!(refused.status.code(), Some(4), "{}", text(&refused.stderr));
    assert_eq!(fs::read(world.path("theirs.command")).unwrap(), before);
}

/// Checks that the client tries the hosts that the user names, even if the cluster's roster is cached.
fn check_explicit_endpoint(world: &World) {
    let (_, genesis) = world.cluster.endpoint().split_once('?').unwrap();
    let endpoint = format!("symbolon://127.0.0.1:9?{genesis}");
    let output = world.run(&["--endpoint", &endpoint, "--timeout", "2s", "list"]);
    assert_eq!(output.status.code(), Some(6), "{}", text(&output.stderr));
    assert!(text(&output.stderr).contains("127.0.0.1:9"), "{}", text(&output.stderr));
}

fn secrets(world: &World) {
    world.put("prod/db/password", b"correct horse battery staple");
    let read = world.run_as("bot", &["get", "prod/db/password", "--purpose", "test"]);
    assert_eq!(
        (read.status.code(), text(&read.stdout).as_str()),
        (Some(0), "correct horse battery staple")
    );
    assert_eq!(
        world.run_as("bot", &["history", "prod/db/password"]).status.code(),
        Some(4)
    );
    assert_eq!(
        world.ok(&["list", "prod", "-o", "jsonl"]),
        "{\"name\":\"db\",\"kind\":\"folder\"}\n"
    );

    fs::write(world.path("new"), "second").unwrap();
    let conflict = world.run(&["put", "prod/db/password", "@new", "--cas", "7"]);
    assert_eq!(conflict.status.code(), Some(8), "{}", text(&conflict.stderr));
    let next = "next     symbolon history prod/db/password";
    assert!(text(&conflict.stderr).contains(next), "{}", text(&conflict.stderr));
    let absent = world.run(&["get", "prod/db/nothing"]);
    assert_eq!(absent.status.code(), Some(7), "{}", text(&absent.stderr));
    let next = "next     symbolon list prod/db ";
    assert!(text(&absent.stderr).contains(next), "{}", text(&absent.stderr));
    assert_eq!(
        world
            .ok(&["history", "prod/db/password", "-o", "jsonl"])
            .matches("\"expires\":null")
            .count(),
        1
    );
    assert_eq!(
        world.ok(&["put", "prod/db/password", "@new", "--cas", "1", "--field", "version"]),
        "2\n"
    );
    world.ok(&["delete", "prod/db/password", "--versions", "1"]);
    assert_eq!(
        world.ok(&["history", "prod/db/password", "--field", "state"]),
        "hidden\nlive\n"
    );
    assert_eq!(
        world.run(&["get", "prod/db/password", "--version", "1"]).status.code(),
        Some(7)
    );
    world.ok(&["undelete", "prod/db/password", "--versions", "1"]);
    world.ok(&["get", "prod/db/password", "--version", "1", "--out", "again"]);
    let unconfirmed = world.run(&["destroy", "prod/db/password", "--versions", "1"]);
    assert_eq!(unconfirmed.status.code(), Some(2), "who cannot be asked must say --yes");
    world.ok(&["destroy", "prod/db/password", "--versions", "1", "--yes"]);
    assert_eq!(
        world.ok(&["history", "prod/db/password", "--field", "state"]),
        "destroyed\nlive\n"
    );
    let undelete = world.run(&["undelete", "prod/db/password", "--versions", "1"]);
    assert_eq!(undelete.status.code(), Some(7), "{}", text(&undelete.stderr));
    assert_eq!(
        world.ok(&["get", "prod/db/password", "-o", "json", "--field", "value"]),
        "second\n"
    );
    world.ok(&["get", "prod/db/password", "--out", "kept"]);
    assert_eq!(fs::read(world.path("kept")).unwrap(), b"second");
    assert_eq!(
        world.run(&["get", "prod/db/password", "--out", "kept"]).status.code(),
        Some(1),
        "never overwritten"
    );
}

/// Checks that `put --batch` accepts what `get` prints for several paths.
fn check_batches(world: &World) {
    world.put("prod/batch/text", "text \u{20ac}\n".as_bytes());
    world.put("prod/batch/bytes", &[0, 255, 7]);
    let get_both = ["get", "prod/batch/text", "prod/batch/bytes"];
    let default_format = world.run(&get_both);
    assert_eq!(
        default_format.status.code(),
        Some(2),
        "{}",
        text(&default_format.stderr)
    );
    assert!(default_format.stdout.is_empty() && text(&default_format.stderr).contains("-o json"));
    for format in ["json", "jsonl"] {
        let read = world.ok(&[&get_both[..], &["-o", format]].concat());
        fs::write(world.path("batch"), read).unwrap();
        world.ok(&["put", "--batch", "batch"]);
    }
    let read = world.run(&["get", "prod/batch/bytes"]);
    assert_eq!(read.stdout, [0, 255, 7]);
    assert_eq!(
        world.ok(&["history", "prod/batch/text", "--field", "version"]),
        "1\n2\n3\n"
    );

    let lines =
        "{\"path\":\"prod/batch/new\",\"value\":\"x\"}\n{\"path\":\"prod/batch/text\",\"value\":\"x\",\"cas\":9}\n";
    fs::write(world.path("batch"), lines).unwrap();
    let partial = world.run(&["put", "--batch", "batch", "-o", "jsonl"]);
    assert_eq!(partial.status.code(), Some(8), "{}", text(&partial.stderr));
    assert!(
        text(&partial.stderr).contains("1 of 2 failed, prod/batch/text first"),
        "{}",
        text(&partial.stderr)
    );
    assert!(text(&partial.stdout).starts_with("{\"path\":\"prod/batch/new\",\"version\":1,"));
    let with_missing_path = world.run(&["get", "prod/batch/new", "prod/batch/none", "-o", "json"]);
    assert_eq!(
        (with_missing_path.status.code(), with_missing_path.stdout.len()),
        (Some(7), 0),
        "all or none"
    );
}

fn metadata(world: &World) {
    world.ok(&["metadata", "set", "prod/db/password", "owner=billing", "rotate=2027-01"]);
    let set = world.ok(&[
        "metadata",
        "set",
        "prod/db/password",
        "--remove",
        "rotate",
        "--cas",
        "1",
        "--field",
        "metadata_version",
    ]);
    assert_eq!(set, "2\n");
    let stale = world.run(&["metadata", "set", "prod/db/password", "owner=mallory", "--cas", "1"]);
    assert_eq!(stale.status.code(), Some(8), "{}", text(&stale.stderr));
    assert!(
        text(&stale.stderr).contains("symbolon metadata get prod/db/password"),
        "{}",
        text(&stale.stderr)
    );
    world.ok(&[
        "metadata",
        "set",
        "prod/db/password",
        "--cas-required",
        "true",
        "--max-versions",
        "2",
    ]);
    assert_eq!(
        world.ok(&["metadata", "get", "prod/db/password", "-o", "jsonl"]),
        "{\"path\":\"prod/db/password\",\"metadata_version\":3,\"max_versions\":2,\"cas_required\":true,\"entries\":{\"owner\":\"billing\"}}\n"
    );
    let without_cas = world.run(&["put", "prod/db/password", "@new"]);
    assert_eq!(without_cas.status.code(), Some(2), "{}", text(&without_cas.stderr));
    assert!(
        text(&without_cas.stderr).contains("--cas 2"),
        "{}",
        text(&without_cas.stderr)
    );
    world.ok(&["put", "prod/db/password", "@new", "--cas", "2"]);
    let history = world.ok(&["history", "prod/db/password", "-o", "jsonl"]);
    assert_eq!(history.matches("\"state\":\"live\"").count(), 2);
    assert!(
        history.contains("\"bytes_at_most\":252") && history.contains("operator"),
        "{history}"
    );
    let empty_change = world.run(&["metadata", "set", "prod/db/password"]);
    assert_eq!(empty_change.status.code(), Some(2), "a change of nothing is a mistake");
}

/// Checks that `watch` prints one JSON line for each change after the position that it reports, and exits successfully
/// on Ctrl-C.
fn check_watch(world: &World) {
    use std::io::{BufRead, BufReader};
    world.put("prod/watched/key", b"one");
    let operator = world.cluster.paths().identity("op-1");
    let mut child = world
        .command(&operator, &["watch", "prod/watched/", "-o", "json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stderr = BufReader::new(child.stderr.take().unwrap());
    let mut start_message = String::new();
    stderr.read_line(&mut start_message).unwrap();
    assert!(
        start_message.starts_with("watching prod/watched/ from position "),
        "{start_message}"
    );
    world.put("prod/watched/key", b"two");
    world.ok(&["delete", "prod/watched/key", "--versions", "1"]);
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut indices = Vec::new();
    for expected in [("put", 2), ("delete", 1)] {
        let line: serde_json::Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
        assert_eq!(line["path"], "prod/watched/key", "{line}");
        assert_eq!(
            (line["change"].as_str(), line["versions"][0].as_u64()),
            (Some(expected.0), Some(expected.1))
        );
        indices.push(line["index"].as_u64().unwrap());
    }
    let pid = nix::unistd::Pid::from_raw(child.id() as i32);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
    let mut stop_message = String::new();
    stderr.read_line(&mut stop_message).unwrap();
    let resume_prefix = "stopped; to resume: symbolon watch prod/watched/ --after ";
    let position: u64 = stop_message
        .trim_end()
        .strip_prefix(resume_prefix)
        .unwrap()
        .parse()
        .unwrap();
    assert!(position >= indices[1], "{stop_message}");
    assert!(lines.next().is_none(), "nothing was told twice");

    // Resume after the first change. The second is printed again, now in the default format. The watch exits when its
    // reader is gone.
    let after = indices[0].to_string();
    let mut child = world
        .command(&operator, &["watch", "prod/watched/key", "--after", &after])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    assert_eq!(
        line,
        format!("{:<8}  delete    prod/watched/key  version 1\n", indices[1])
    );
    world.put("prod/watched/key", b"three");
    assert_eq!(child.wait().unwrap().code(), Some(0));

    assert_eq!(world.run_as("bot", &["watch", "prod/watched/"]).status.code(), Some(4));
    let invalid_path = world.run(&["watch", "prod//"]);
    assert_eq!(invalid_path.status.code(), Some(2), "{}", text(&invalid_path.stderr));
}

fn audit_logs(world: &World) {
    let verified = world.ok(&["audit", "verify", "--field", "verdict"]);
    assert_eq!(verified, "verified\nverified\nverified\n");
    let records = world.ok(&["audit", "tail", "--limit", "1000", "-o", "jsonl"]);
    assert!(
        records.lines().any(|line| line.contains("\"code\":\"SY0403\"")),
        "refusals are recorded"
    );
    assert!(!records.contains("correct horse"), "values are not");
    world.ok(&["audit", "export", "--node", "2", "--to", "log-2"]);
    world.ok(&["audit", "verify", "--dir", "log-2"]);
    fs::rename(world.path("log-2/boots"), world.path("boots")).unwrap();
    let partial = world.run(&["audit", "verify", "--dir", "log-2"]);
    assert_eq!(partial.status.code(), Some(9), "{}", text(&partial.stderr));
    assert!(
        text(&partial.stderr).contains("boots is missing"),
        "{}",
        text(&partial.stderr)
    );
    fs::rename(world.path("boots"), world.path("log-2/boots")).unwrap();
    let leaves = world.path("log-2/leaves");
    let mut bytes = fs::read(&leaves).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    fs::write(&leaves, bytes).unwrap();
    let corrupted = world.run(&["audit", "verify", "--dir", "log-2"]);
    assert_eq!(corrupted.status.code(), Some(9), "{}", text(&corrupted.stderr));
}
