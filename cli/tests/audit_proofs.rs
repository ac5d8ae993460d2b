//! Tests receipts and proofs against real nodes. Both this build and `docs/verify_audit.py` verify them; the script was
//! written only from the formats in `docs/specs/`. The tests need `symbolon-node`.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_devcluster::{Cluster, Spec};

const POLICIES: &str = r#"@id("operators")
permit(principal in Group::"operators", action, resource);
@id("bots")
permit(principal in Group::"bots", action == Action::"read", resource in Folder::"prod");
"#;

/// The time within which the design promises that a decision is anchored.
const ANCHOR_DEADLINE: Duration = Duration::from_secs(10);

/// The verifier of proofs that shares no code with this build.
pub(crate) const VERIFIER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/verify_audit.py");

/// Returns the path of a Python interpreter that has the package which [`VERIFIER`] needs.
pub(crate) fn verifier_python() -> String {
    let mut installer = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/python-clients"));
    let output = installer.arg("cryptography").output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout).trim().to_owned()
}

struct World {
    cluster: Cluster,
    folder: tempfile::TempDir,
}

impl World {
    /// Starts a cluster with one secret and two agents: `bot` may read the secret, and `other` may not.
    async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::create(folder.path().join("cluster"), Spec::default())
            .await
            .unwrap();
        cluster.start_all(READY_TIMEOUT).await.unwrap();
        let world = Self { cluster, folder };
        fs::write(world.path("all.cedar"), POLICIES).unwrap();
        fs::write(world.path("value"), "a value").unwrap();
        world.ok(&["policy", "apply", "all.cedar"]);
        for (agent, group) in [("bot", "bots"), ("other", "others")] {
            world.ok(&[
                "identity",
                "new",
                &format!("spiffe://acme/agent/{agent}"),
                "--out",
                agent,
            ]);
            let key = format!("{agent}.pub");
            let register = ["agent", "register", &key, "--group", group, "--owner", "ada"];
            world.ok(&[&register[..], &["--purpose", "test", "--expires", "1h"]].concat());
        }
        world.ok(&["put", "prod/key", "@value", "--wait", "full"]);
        // Create some records on every node, so that every path has hashes.
        for node in ["1", "2", "3"].repeat(2) {
            let output = world.run_as("other", &["audit", "tail", "--node", node]);
            assert_ne!(output.status.code(), Some(0), "node {node} shows its log to everyone");
        }
        world
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn run_as(&self, identity: &str, arguments: &[&str]) -> Output {
        let identity = match identity {
            "op-1" => self.cluster.paths().identity("op-1"),
            agent => self.path(agent),
        };
        let mut command = Command::new(env!("CARGO_BIN_EXE_symbolon"));
        command.args(arguments).current_dir(self.folder.path()).env_clear();
        command
            .env("HOME", self.folder.path())
            .env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command
            .env("SYMBOLON_ENDPOINT", self.cluster.endpoint())
            .env("SYMBOLON_IDENTITY", identity);
        command.stdin(Stdio::null()).output().unwrap()
    }

    fn ok_as(&self, identity: &str, arguments: &[&str]) -> String {
        let output = self.run_as(identity, arguments);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    fn ok(&self, arguments: &[&str]) -> String {
        self.ok_as("op-1", arguments)
    }

    /// Checks a file with `docs/verify_audit.py`.
    fn verify_with_python(&self, name: &str) -> Output {
        let (_, genesis) = self.cluster.endpoint().split_once("?genesis=").unwrap();
        self.verify_with_python_and_genesis(genesis, name)
    }

    /// Checks a file with `docs/verify_audit.py` against the genesis hash `genesis`.
    fn verify_with_python_and_genesis(&self, genesis: &str, name: &str) -> Output {
        let mut command = Command::new(verifier_python());
        command.args(["-B", VERIFIER]).arg(self.path(name)).arg(genesis);
        command.output().unwrap()
    }

    /// Asserts that both verifiers reject the proof file and report the rejection.
    fn assert_both_reject(&self, case: &str, file: &Value) {
        fs::write(self.path("forged.proof"), file.to_string()).unwrap();
        let cli_output = self.run_as("bot", &["audit", "verify", "--proof", "forged.proof"]);
        assert_eq!(
            cli_output.status.code(),
            Some(9),
            "{case}: {}",
            text(&cli_output.stdout)
        );
        let python_output = self.verify_with_python("forged.proof");
        assert_eq!(
            python_output.status.code(),
            Some(1),
            "{case}: {}",
            text(&python_output.stdout)
        );
        let stderr = text(&python_output.stderr);
        assert!(
            stderr.starts_with("refused: ") && !stderr.contains("Traceback"),
            "{case}: {stderr}"
        );
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns a copy of the proof file with `change` applied to its first proof.
fn with_changed_proof(file: &Value, change: impl FnOnce(&mut Value)) -> Value {
    let mut file = file.clone();
    change(&mut file["proofs"][0]);
    file
}

/// Returns a copy of the hex string with one bit of its middle byte flipped.
fn flip_middle_byte(hex_text: &Value) -> Value {
    let mut bytes = hex::decode(hex_text.as_str().unwrap()).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    Value::String(hex::encode(bytes))
}

/// Returns a copy of the checkpoint note with the tree size, on its second line, increased by one.
fn increment_tree_size(note: &Value) -> Value {
    let mut lines: Vec<String> = note.as_str().unwrap().split('\n').map(str::to_owned).collect();
    let size: u64 = lines[1].parse().unwrap();
    lines[1] = (size + 1).to_string();
    Value::String(lines.join("\n"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_is_proven_to_anyone_and_every_forged_proof_is_refused_by_both_verifiers() {
    let world = World::new().await;
    let read = [
        "get",
        "prod/key",
        "--out",
        "copy",
        "--receipt",
        "key.receipt",
        "--purpose",
        "a test",
    ];
    world.ok_as("bot", &read);
    let start = Instant::now();
    let table = world.ok_as(
        "bot",
        &["audit", "prove", "key.receipt", "--to", "key.proof", "-o", "jsonl"],
    );
    assert!(start.elapsed() < ANCHOR_DEADLINE, "{:?}", start.elapsed());
    let records: Vec<Value> = table.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(records.len(), 2, "one for each of the t nodes: {table}");
    for record in &records {
        assert_eq!(record["verdict"], "proven");
        assert_eq!(record["signed_reply"], true);
        assert_eq!(
            (&record["action"], &record["resource"]),
            (&"read".into(), &"prod/key".into())
        );
        assert_eq!(record["decision"], "allowed");
        let node = record["entry"].as_str().unwrap().split(':').next().unwrap();
        let cosigners = record["cosigned_by"].as_str().unwrap();
        assert_eq!(cosigners.split(',').count(), 2, "t others: {cosigners}");
        assert!(
            !cosigners.contains(node),
            "a node does not cosign its own log: {cosigners}"
        );
    }

    world.ok_as("other", &["audit", "verify", "--proof", "key.proof"]);
    check_offline_verification(&world);
    let genuine = world.verify_with_python("key.proof");
    assert_eq!(genuine.status.code(), Some(0), "{}", text(&genuine.stderr));
    assert_eq!(
        text(&genuine.stdout).matches("as the node signed").count(),
        2,
        "{}",
        text(&genuine.stdout)
    );

    let file: Value = serde_json::from_slice(&fs::read(world.path("key.proof")).unwrap()).unwrap();
    check_forgeries_are_rejected(&world, &file);
    check_proof_access(&world, &file);
    a_refusal_is_proven(&world);
}

fn check_forgeries_are_rejected(world: &World, file: &Value) {
    let assert_rejected =
        |case: &str, change: &dyn Fn(&mut Value)| world.assert_both_reject(case, &with_changed_proof(file, change));
    assert_rejected("another leaf", &|proof| {
        proof["leaf"] = flip_middle_byte(&proof["leaf"])
    });
    assert_rejected("another entry", &|proof| {
        proof["entry"] = (proof["entry"].as_u64().unwrap() + 1).into()
    });
    assert_rejected("another node", &|proof| {
        proof["node"] = (proof["node"].as_u64().unwrap() % 3 + 1).into()
    });
    assert_rejected("another path", &|proof| {
        proof["inclusion"][0] = flip_middle_byte(&proof["inclusion"][0]);
    });
    assert_rejected("a path cut short", &|proof| {
        proof["inclusion"].as_array_mut().unwrap().pop();
    });
    assert_rejected("a longer path", &|proof| {
        let extra_hash = proof["leaf"].as_str().unwrap()[..64].to_owned();
        proof["inclusion"].as_array_mut().unwrap().push(extra_hash.into());
    });
    assert_rejected("a proof of consistency for nothing", &|proof| {
        let extra_hash = proof["leaf"].as_str().unwrap()[..64].to_owned();
        proof["consistency"].as_array_mut().unwrap().push(extra_hash.into());
    });
    assert_rejected("another size of the cosigned tree", &|proof| {
        proof["cosigned"] = increment_tree_size(&proof["cosigned"])
    });
    assert_rejected("another size of the anchored tree", &|proof| {
        proof["anchored"]["checkpoint"] = increment_tree_size(&proof["anchored"]["checkpoint"]);
    });
    assert_rejected("one cosigner too few", &|proof| {
        let note = proof["cosigned"].as_str().unwrap().trim_end();
        proof["cosigned"] = format!("{}\n", note.rsplit_once('\n').unwrap().0).into();
    });
    assert_rejected("one cosigner twice", &|proof| {
        let note = proof["cosigned"].as_str().unwrap().trim_end();
        let (rest, _) = note.rsplit_once('\n').unwrap();
        let (_, line) = rest.rsplit_once('\n').unwrap();
        proof["cosigned"] = format!("{rest}\n{line}\n").into();
    });
    assert_rejected("too few who say that it is anchored", &|proof| {
        proof["anchored"]["statements"].as_array_mut().unwrap().truncate(1);
    });
    assert_rejected("one of them more than once", &|proof| {
        let statements = proof["anchored"]["statements"].as_array_mut().unwrap();
        let first = statements[0].clone();
        statements.iter_mut().for_each(|statement| *statement = first.clone());
    });
    assert_rejected("another place in the replicated log", &|proof| {
        let index = proof["anchored"]["log_index"].as_u64().unwrap();
        proof["anchored"]["log_index"] = (index + 1).into();
    });
    assert_rejected("boots that nobody vouches for", &|proof| {
        for boot in proof["boots"].as_array_mut().unwrap() {
            *boot = flip_middle_byte(boot);
        }
    });
    assert_rejected("no boots", &|proof| proof["boots"] = Value::Array(Vec::new()));
    assert_rejected("another signed reply", &|proof| {
        proof["receipt"]["reply"] = flip_middle_byte(&proof["receipt"]["reply"]);
    });
    assert_rejected("a reply to another request", &|proof| {
        proof["receipt"]["request_hash"] = flip_middle_byte(&proof["receipt"]["request_hash"]);
    });
    let other_receipt = file["proofs"][1]["receipt"].clone();
    assert_rejected("the reply of another node", &|proof| {
        proof["receipt"] = other_receipt.clone()
    });

    check_swapped_receipt_is_rejected(world, file);
    let mut other_roster = file.clone();
    other_roster["roster"] = flip_middle_byte(&file["roster"]);
    world.assert_both_reject("another roster", &other_roster);
    let other_genesis = "0".repeat(64);
    let endpoint = format!("symbolon://127.0.0.1:9?genesis={other_genesis}");
    let cli_output = world.run_as(
        "bot",
        &["--endpoint", &endpoint, "audit", "verify", "--proof", "key.proof"],
    );
    assert_eq!(cli_output.status.code(), Some(9), "{}", text(&cli_output.stdout));
    let python_output = world.verify_with_python_and_genesis(&other_genesis, "key.proof");
    assert_eq!(python_output.status.code(), Some(1), "{}", text(&python_output.stdout));
    let mut without_proofs = file.clone();
    without_proofs["proofs"] = Value::Array(Vec::new());
    world.assert_both_reject("no proofs", &without_proofs);
}

/// Checks that a proof can be verified with only the file and the genesis hash, without a cluster or configuration.
fn check_offline_verification(world: &World) {
    let (_, genesis) = world.cluster.endpoint().split_once("?genesis=").unwrap();
    let verify = |file: &str, genesis: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_symbolon"));
        command.args(["audit", "verify", "--proof", file]).args(genesis);
        let command = command.current_dir(world.folder.path()).env_clear();
        command.env("HOME", "/nowhere").output().unwrap()
    };
    let genuine = verify("key.proof", &["--genesis", genesis]);
    assert_eq!(genuine.status.code(), Some(0), "{}", text(&genuine.stderr));
    let other = verify("key.proof", &["--genesis", &"0".repeat(64)]);
    assert_eq!(other.status.code(), Some(9), "{}", text(&other.stderr));
    let unpinned = verify("key.proof", &[]);
    assert!(
        text(&unpinned.stderr).contains("--genesis HASH"),
        "{}",
        text(&unpinned.stderr)
    );
    let receipt = verify("key.receipt", &["--genesis", genesis]);
    assert!(
        text(&receipt.stderr).contains("symbolon audit prove key.receipt --to FILE"),
        "{}",
        text(&receipt.stderr)
    );
}

/// Checks that a proof is rejected if it carries a receipt that the same node signed correctly, but for another entry.
/// Such a receipt exists because any two reads share a node.
fn check_swapped_receipt_is_rejected(world: &World, file: &Value) {
    world.ok_as(
        "bot",
        &["get", "prod/key", "--out", "again", "--receipt", "again.receipt"],
    );
    let second_read: Value = serde_json::from_slice(&fs::read(world.path("again.receipt")).unwrap()).unwrap();
    let mut forged = file.clone();
    let mut swapped = 0;
    for proof in forged["proofs"].as_array_mut().unwrap() {
        let receipts = second_read["receipts"].as_array().unwrap();
        if let Some(other) = receipts.iter().find(|other| other["node"] == proof["node"]) {
            proof["receipt"] = other.clone();
            proof["receipt"]["entry"] = proof["entry"].clone();
            swapped += 1;
        }
    }
    assert!(swapped > 0);
    world.assert_both_reject("the receipt of another read", &forged);
}

/// Checks that only the client that requested a decision, and readers of the audit log, may see the decision.
fn check_proof_access(world: &World, file: &Value) {
    let entry = format!("{}:{}", file["proofs"][0]["node"], file["proofs"][0]["entry"]);
    let denied = world.run_as("other", &["audit", "prove", &entry]);
    assert_eq!(denied.status.code(), Some(4), "{}", text(&denied.stderr));
    world.ok(&["audit", "prove", &entry]);
    let out_of_range = world.run_as("op-1", &["audit", "prove", "1:1000000"]);
    assert_eq!(out_of_range.status.code(), Some(7), "{}", text(&out_of_range.stderr));
    // A receipt that was tampered with must blame nobody.
    let mut receipt: Value = serde_json::from_slice(&fs::read(world.path("key.receipt")).unwrap()).unwrap();
    for reply in receipt["receipts"].as_array_mut().unwrap() {
        reply["entry"] = 1_000_000.into();
        reply["reply"] = flip_middle_byte(&reply["reply"]);
    }
    fs::write(world.path("forged.receipt"), receipt.to_string()).unwrap();
    let forged = world.run_as("op-1", &["audit", "prove", "forged.receipt"]);
    assert_eq!(forged.status.code(), Some(9), "{}", text(&forged.stderr));
    let stderr = text(&forged.stderr);
    assert!(
        stderr.contains("the receipt does not verify") && !stderr.contains("dropped"),
        "{stderr}"
    );
}

fn a_refusal_is_proven(world: &World) {
    let denied = world.run_as("other", &["get", "prod/key", "--out", "nothing"]);
    assert_eq!(denied.status.code(), Some(4), "{}", text(&denied.stderr));
    let stderr = text(&denied.stderr);
    let proof = stderr
        .lines()
        .find_map(|line| line.trim().strip_prefix("proof    symbolon audit prove "));
    let entry = proof.unwrap_or_else(|| panic!("no proof is named: {stderr}"));
    let stdout = world.ok_as(
        "other",
        &["audit", "prove", entry, "--to", "refusal.proof", "-o", "jsonl"],
    );
    assert!(stdout.contains("\"decision\":\"refused SY0403\""), "{stdout}");
    let python_output = world.verify_with_python("refusal.proof");
    assert_eq!(python_output.status.code(), Some(0), "{}", text(&python_output.stderr));
    assert!(text(&python_output.stdout).contains("REFUSED"));
}
