//! The events that must not undo a revocation or hide a read: restores of every kind, and repeated imports.

use std::path::PathBuf;
use std::time::SystemTime;

use rand::RngExt as _;
use serde_json::Value;
use symbolon_devcluster::Spec;

use super::Scenario;
use crate::live::eventually;
use crate::on_a_cluster::{World, text};

/// A secret that all agents may read.
const SHARED_SECRET: &str = "prod/shared";

/// Something that can be used until it is revoked.
#[derive(Debug, Clone)]
pub(super) enum Revocable {
    /// An agent with this name and identity file.
    Agent(String),
    /// The secret at this path.
    Secret(String),
    /// The only person in the rule set of this name. The file `NAME.copy.csv` has the person's tokens.
    Person(String),
}

/// A read that a client has completed.
pub(super) struct Read {
    purpose: String,
    started: SystemTime,
    finished: SystemTime,
}

impl Scenario {
    fn first_operator(&self) -> PathBuf {
        self.operators.values().next().unwrap().clone()
    }

    fn run_as_operator(&self, args: &[&str]) -> String {
        self.run_checked(&self.first_operator(), args)
    }

    fn records(&self, args: &[&str]) -> Vec<Value> {
        let lines = self.run_as_operator(&[args, &["-o", "jsonl"]].concat());
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub(super) fn store_shared_secret(&self) {
        std::fs::write(self.world.path("value"), "shared").unwrap();
        self.run_as_operator(&["put", SHARED_SECRET, "@value"]);
    }

    /// Reads a secret with a unique purpose, and remembers the read if it succeeds.
    pub(super) fn read(&mut self) {
        let purpose = self.unique_name("read") + ".";
        let started = SystemTime::now();
        let args = ["get", SHARED_SECRET, "--reveal", "--purpose", &purpose];
        if self.run(&self.first_operator(), &args).status.success() {
            self.reads.push(Read {
                purpose,
                started,
                finished: SystemTime::now(),
            });
        }
    }

    /// Creates one revocable thing of each kind.
    fn create_revocables(&mut self) -> Vec<Revocable> {
        let agent = self.unique_name("agent");
        self.run_as_operator(&["identity", "new", &format!("spiffe://acme/{agent}"), "--out", &agent]);
        let details = ["--group=bots", "--owner=me", "--purpose=test", "--expires=30d"];
        self.sign_and_submit(&[&["agent", "register", &format!("{agent}.pub")], &details[..]].concat());

        let path = self.unique_name("prod/doomed");
        self.run_as_operator(&["put", &path, "@value"]);

        let rule_set = self.unique_name("clinic");
        std::fs::write(self.world.path("people.csv"), "id,name\n7,Second Patient\n").unwrap();
        let rules = ["--rule=id=person", "--rule=name=name", "--store", "--yes"];
        self.run_as_operator(&[&["data", "add", &rule_set, "people.csv"], &rules[..]].concat());
        let copy = self.run_as_operator(&["data", "hide", &rule_set, "people.csv"]);
        std::fs::write(self.world.path(&format!("{rule_set}.copy.csv")), copy).unwrap();
        vec![
            Revocable::Agent(agent),
            Revocable::Secret(path),
            Revocable::Person(rule_set),
        ]
    }

    fn revoke(&mut self, revocables: Vec<Revocable>) {
        for revocable in revocables {
            self.note(format!("  {revocable:?} is revoked"));
            match &revocable {
                Revocable::Agent(name) if self.rng.random() => self.sign_and_submit(&["agent", "remove", name]),
                Revocable::Agent(name) => drop(self.run_as_operator(&["agent", "suspend", name])),
                Revocable::Secret(path) => drop(self.run_as_operator(&["destroy", path, "--all", "--yes"])),
                Revocable::Person(rule_set) => drop(self.run_as_operator(&["data", "erase", rule_set, "7", "--yes"])),
            }
            self.revoked.push(revocable);
        }
    }

    /// Returns whether `revocable` can be used in the cluster of `world`, whose operator has the identity `operator`.
    fn is_usable(&self, revocable: &Revocable, world: &World, operator: &std::path::Path) -> bool {
        match revocable {
            Revocable::Agent(name) => world.can_read(&self.world.path(name), SHARED_SECRET),
            Revocable::Secret(path) => world.can_read(operator, path),
            Revocable::Person(rule_set) => {
                let copy = self.world.path(&format!("{rule_set}.copy.csv"));
                let args = ["data", "reveal", rule_set, copy.to_str().unwrap()];
                text(&world.command(operator, &args).output().unwrap().stdout).contains("Second Patient")
            }
        }
    }

    #[track_caller]
    fn assert_usable(&self, revocables: &[Revocable], (world, operator): (&World, &std::path::Path), expected: bool) {
        for revocable in revocables {
            let is_usable = self.is_usable(revocable, world, operator);
            assert_eq!(is_usable, expected, "{revocable:?}\n{}", self.history.join("\n"));
        }
    }

    /// Backs up each node while it is stopped, and then restores one after another.
    pub(super) async fn restore_each_node(&mut self) {
        let revocables = self.create_revocables();
        for node in self.world.cluster.nodes() {
            self.world.cluster.stop(node).await.unwrap();
            self.back_up(node);
            self.follow_status_advice().await;
        }
        self.revoke(revocables);
        for node in self.world.cluster.nodes() {
            self.read();
            self.restore(node);
            self.follow_status_advice().await;
        }
    }

    /// Backs up the running nodes, revokes, exports the audit logs, and then loses all disks.
    pub(super) async fn restore_the_cluster(&mut self) {
        let revocables = self.create_revocables();
        for node in self.world.cluster.nodes() {
            self.back_up(node);
            self.read();
        }
        self.assert_usable(&revocables, (&self.world, &self.first_operator()), true);
        self.revoke(revocables);
        // Nodes log a change just after they have applied it.
        let marker = self.unique_name("prod/marker");
        self.run_as_operator(&["put", &marker, "@value"]);
        eventually("all nodes have logged the revocations", async || {
            let writes = self.records(&["audit", "search", &marker, "--action", "write"]);
            let has_all_entries = |write: &Value| write["entries"].as_array().unwrap().len() > 3;
            writes.iter().any(has_all_entries)
        })
        .await;
        self.run_as_operator(&["audit", "export", "--to", "last-export"]);
        for node in self.world.cluster.nodes() {
            self.restore(node);
        }
    }

    /// Does what `status` asks for after a restore of the whole cluster.
    pub(super) fn recover(&mut self) {
        let output = self.run(&self.first_operator(), &["recover", "--from", "last-export", "--yes"]);
        self.note(format!("  recover: {}{}", text(&output.stdout), text(&output.stderr)));
        if output.status.success() {
            self.run_as_operator(&["recover", "--done"]);
        }
    }

    /// Imports everything into a new cluster, revokes, and imports again.
    pub(super) async fn import_twice(&mut self) {
        let revocables = self.create_revocables();
        let new = World::with(Spec::default()).await;
        let operator = new.cluster.paths().identity("op-1");
        new.add_old_context(&self.world, &self.first_operator());
        let import = "symbolon import --from old --access --yes";
        new.expect_exit(0, import);
        self.assert_usable(&revocables, (&new, &operator), true);
        self.revoke(revocables);
        new.expect_exit(0, import);
        self.assert_usable(&self.revoked, (&new, &operator), false);
    }

    /// Checks that nothing revoked can be used, and that each read is in a searchable log or inside a recorded gap.
    pub(super) fn check_revocations_and_reads(&self) {
        self.assert_usable(&self.revoked, (&self.world, &self.first_operator()), false);
        let logged = self.records(&["audit", "search", SHARED_SECRET, "--action", "read"]);
        let gaps = self.records(&["audit", "gap", "list"]);
        let time = |value: &Value| {
            let time = value.as_str().map(humantime::parse_rfc3339);
            time.map_or(SystemTime::UNIX_EPOCH, Result::unwrap)
        };
        for read in &self.reads {
            let covers_read = |gap: &Value| {
                gap["state"] == "recorded" && time(&gap["from"]) <= read.finished && read.started <= time(&gap["until"])
            };
            assert!(
                logged.iter().any(|entry| entry["purpose"] == read.purpose) || gaps.iter().any(covers_read),
                "{} is nowhere; the gaps are {gaps:?}\n{}",
                read.purpose,
                self.history.join("\n")
            );
        }
        let verification = self.run(&self.first_operator(), &["audit", "verify"]);
        assert!(verification.status.success(), "{}", text(&verification.stderr));
    }
}
