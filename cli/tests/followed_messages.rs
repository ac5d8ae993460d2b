//! Operators join, leave, lose laptops and mistype; nodes go down, fill up, are restored, replaced and moved, and have wrong
//! clocks; keys are made and nodes unsealed in between, in random order. The operators do what `symbolon status` says, and nothing else. Then the power fails:
//! as many of them as are needed must open the nodes and read everything that was acknowledged.
//!
//! `SYMBOLON_TOWNS` sets the number of seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use symbolon_devcluster::Spec;
use symbolon_fault_injection::ClockShim;

use crate::on_a_cluster::{World, text};

/// Events between two power cuts beside the changes of nodes, and power cuts.
const EVENTS: usize = 5;
const CUTS: usize = 2;
const NODES: [u16; 3] = [1, 2, 3];
/// As many operators open a node, and sign changes.
const NEEDED: usize = 2;
const SOON: Duration = Duration::from_secs(60);
const HOUR_MS: i64 = 3_600_000;

/// The node whose disk fills up, and by how much.
const FULL: u16 = 1;
const FILLER_MIB: u64 = 8 * 1024;

fn free_mib(path: &Path) -> u64 {
    let disk = nix::sys::statvfs::statvfs(path).unwrap();
    (disk.blocks_available() * disk.fragment_size()) >> 20
}

/// What ends by itself.
const PASSING: [&str; 7] = [
    "is booting",
    "is catching up",
    "takes over the new ones",
    "releases nothing",
    "entries behind",
    "nothing can be read or written",
    "error",
];

/// What happens to the set of nodes. Each seed has each of these once.
#[derive(Debug, Clone, Copy)]
enum NodeChange {
    /// A node burns. An operator first names the wrong one, and afterwards another node is restored from before the change.
    Burns,
    /// A change for a working node is signed while another node is down.
    StaleFile,
    /// A node comes up sealed at another address.
    Moves,
}

struct Town {
    world: World,
    rng: StdRng,
    clocks: BTreeMap<u16, ClockShim>,
    /// Nodes whose machines are being repaired: nobody can start them yet.
    broken: BTreeSet<u16>,
    /// Nodes with a backup, the newest of each.
    backups: BTreeSet<u16>,
    /// Operators in force, by name, and their identities.
    operators: BTreeMap<String, PathBuf>,
    /// Identities of operators who left. Those who were told to keep them still help.
    former: Vec<PathBuf>,
    /// Everything that was acknowledged.
    written: BTreeMap<String, String>,
    made: usize,
    told: Vec<String>,
}

impl Town {
    async fn found(seed: u64) -> Self {
        let spec = Spec {
            operators: 3,
            signatures_needed: NEEDED as u16,
            unseal: "quorum",
            ..Spec::default()
        };
        let mut world = World::with(spec).await;
        let clocks: BTreeMap<u16, ClockShim> = NODES
            .into_iter()
            .map(|node| (node, ClockShim::new(&world.path(&format!("clock-{node}")))))
            .collect();
        let free_mib = free_mib(&world.cluster.paths().data(FULL));
        for (node, clock) in &clocks {
            world.cluster.stop(*node).await.unwrap();
            if let (&FULL, Some(reserve)) = (node, free_mib.checked_sub(FILLER_MIB / 2)) {
                let path = world.cluster.paths().config(FULL);
                let text = std::fs::read_to_string(&path).unwrap();
                std::fs::write(&path, format!("reserve_mib = {reserve}\n{text}")).unwrap();
            }
            world.cluster.start_with(*node, clock.variables()).unwrap();
        }
        world.cluster.wait_ready(SOON).await.unwrap();
        let identity = |name: &String| {
            (
                format!("spiffe://local/operator/{name}"),
                world.cluster.paths().identity(name),
            )
        };
        let operators = world.cluster.operators().iter().map(identity).collect();
        let mut town = Self {
            world,
            rng: StdRng::seed_from_u64(seed),
            clocks,
            broken: BTreeSet::new(),
            backups: BTreeSet::new(),
            operators,
            former: Vec::new(),
            written: BTreeMap::new(),
            made: 0,
            told: vec![format!("seed {seed}")],
        };
        town.signed(&["policy", "apply", "policies"]);
        town.follow().await;
        town
    }

    fn note(&mut self, what: impl Into<String>) {
        self.told.push(what.into());
    }

    /// A name that no file has had.
    fn fresh(&mut self, what: &str) -> String {
        self.made += 1;
        format!("{what}-{}", self.made)
    }

    fn run(&self, identity: &Path, words: &[&str]) -> Output {
        self.world.command(identity, words).output().unwrap()
    }

    /// Runs it as this operator; it must succeed, or say that a node is away. Returns what it prints.
    #[track_caller]
    fn must(&self, identity: &Path, words: &[&str]) -> String {
        let done = self.run(identity, words);
        let fine = matches!(done.status.code(), Some(0 | 6));
        assert!(fine, "{words:?}: {}\n{}", text(&done.stderr), self.told.join("\n"));
        text(&done.stdout)
    }

    fn some(&mut self, count: usize) -> Vec<PathBuf> {
        let all: Vec<PathBuf> = self.operators.values().cloned().collect();
        all.sample(&mut self.rng, count).cloned().collect()
    }

    /// A change that operators sign.
    fn signed(&mut self, words: &[&str]) {
        let signers = self.some(NEEDED);
        let file = self.fresh("change");
        self.must(&signers[0], &[words, &["--save", &file]].concat());
        let hash = self.must(&signers[0], &["command", "show", &file, "--field", "body_hash"]);
        for signer in &signers[1..] {
            self.must(signer, &["command", "sign", &file, "--body-hash", hash.trim()]);
        }
        self.must(&signers[0], &["command", "submit", &file]);
    }

    fn start(&mut self, node: u16) {
        let clock = self.clocks[&node].variables();
        self.world.cluster.start_with(node, clock).unwrap();
    }

    /// What systemd does: starts nodes that ended with an error.
    fn supervise(&mut self) {
        for node in self.world.cluster.nodes() {
            if !self.broken.contains(&node) && !self.world.cluster.runs(node).unwrap() {
                self.start(node);
            }
        }
    }

    /// All operators make keys together.
    fn ceremony(&mut self, verb: &str) {
        let file = self.fresh("keys") + ".ceremony";
        for identity in self.operators.values() {
            self.must(identity, &["ceremony", verb, &file, "--plain"]);
        }
    }

    /// Everybody whom the nodes may know gives a part; an identity without any share is refused.
    fn unseal(&mut self, all: bool) {
        let former = self.former.iter().filter(|_| all);
        for identity in self.operators.values().chain(former) {
            self.run(identity, &["ceremony", "unseal", "--plain"]);
        }
    }

    /// Does what the messages say until they say nothing more that can be done.
    async fn follow(&mut self) {
        let begun = Instant::now();
        let mut last = String::new();
        loop {
            assert!(
                begun.elapsed() < SOON,
                "no end of it:\n{last}\n{}",
                self.told.join("\n")
            );
            self.supervise();
            // Not a random operator: how often this loop runs depends on timing, and must not change a seed's events.
            let identity = self.operators.values().next().unwrap().clone();
            let told = text(&self.run(&identity, &["status"]).stderr);
            if told != last {
                self.note(format!("  status: {}", told.trim_end()));
                last.clone_from(&told);
            }
            let mut nodes = self.world.cluster.nodes().into_iter();
            if let Some(node) =
                nodes.find(|node| told.contains(&format!("node {node} opens by its token alone, unlike")))
            {
                let path = self.world.cluster.paths().config(node);
                let mut config: toml::Table = std::fs::read_to_string(&path).unwrap().parse().unwrap();
                config.insert("unseal".to_owned(), "quorum".into());
                std::fs::write(&path, config.to_string()).unwrap();
                self.world.cluster.stop(node).await.unwrap();
            } else if let Some(node) = self.must_restart(&told) {
                self.world.cluster.kill(node).unwrap();
            } else if told.contains("symbolon ceremony init") {
                self.ceremony("init");
            } else if told.contains("symbolon ceremony rekey") {
                self.ceremony("rekey");
            } else if told.contains("symbolon ceremony unseal") {
                self.unseal(told.contains("is sealed"));
            } else if told.contains("make room there") {
                std::fs::remove_file(self.world.path("filler")).unwrap();
            } else if told.contains("set it (NTP)") {
                self.clocks.values().for_each(|clock| clock.set_off_ms(0).unwrap());
            } else if told.contains("is booting") && told.contains("start node") {
                // The repair ends: nothing else lets the others go on.
                self.broken.clear();
            } else if !self.awaits_start(&told) && !PASSING.iter().any(|passing| told.contains(passing)) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Returns the node that `status` asks to restart after a restore.
    fn must_restart(&self, status: &str) -> Option<u16> {
        let line = status.lines().find(|line| line.contains("restart it once"))?;
        let mut nodes = self.world.cluster.nodes().into_iter();
        nodes.find(|node| line.contains(&format!("node {node} is superseded")))
    }

    /// Returns whether `status` misses a node that was started and does not listen yet.
    fn awaits_start(&self, status: &str) -> bool {
        let is_starting =
            |node| !self.broken.contains(node) && status.contains(&format!("node {node} gives no answer"));
        self.world.cluster.nodes().iter().any(is_starting)
    }

    /// Puts another operator, or another key of the same one, in an operator's place.
    fn replace(&mut self, same: bool) {
        let names: Vec<String> = self.operators.keys().cloned().collect();
        let leaves = names.choose(&mut self.rng).unwrap().clone();
        let file = self.fresh("operator");
        let name = match same {
            true => leaves.clone(),
            false => format!("spiffe://local/operator/{file}"),
        };
        let other = self
            .operators
            .iter()
            .find(|(other, _)| **other != leaves)
            .unwrap()
            .1
            .clone();
        if same {
            let listed = self.must(&other, &["operator", "list", "-o", "jsonl"]);
            let line = listed
                .lines()
                .find(|line| line.contains(&format!("\"{leaves}\"")))
                .unwrap();
            let record: serde_json::Value = serde_json::from_str(line).unwrap();
            let id = record["principal"].as_str().unwrap();
            self.must(&other, &["identity", "new", &name, "--principal", id, "--out", &file]);
        } else {
            self.must(&other, &["operator", "new", &name, "--out", &file]);
        }
        let old = self.operators.remove(&leaves).unwrap();
        self.signed(&["operator", "replace", &leaves, &format!("{file}.pub")]);
        let identity = self.world.path(&file);
        self.operators.insert(name, identity);
        // A lost laptop helps nobody.
        self.former.extend(Some(old).filter(|_| !same));
    }

    /// Takes room from the node whose reserve is almost the whole disk.
    fn fill(&self) {
        let file = self.world.path("filler");
        let length = format!("{FILLER_MIB}MiB");
        let done = Command::new("fallocate").args(["--length", &length]).arg(file).status();
        assert!(done.unwrap().success());
    }

    fn offline(&self, node: u16, words: &[&str], backup: &PathBuf) {
        let cluster = &self.world.cluster;
        let mut program = Command::new(&cluster.binaries().node);
        program
            .args(words)
            .arg(backup)
            .arg("--config")
            .arg(cluster.paths().config(node));
        let done = program
            .env("SOFTHSM2_CONF", cluster.paths().softhsm_conf(node))
            .output()
            .unwrap();
        assert!(
            done.status.success(),
            "{}\n{}",
            text(&done.stderr),
            self.told.join("\n")
        );
    }

    fn back_up(&mut self, node: u16) {
        self.note(format!("node {node} is backed up"));
        let file = self.world.path(&format!("backup-{node}.tar"));
        let _ = std::fs::remove_file(&file);
        self.offline(node, &["backup", "--to"], &file);
        self.backups.insert(node);
    }

    fn restore(&mut self, node: u16) {
        self.note(format!("node {node} loses its disk, and is restored"));
        self.world.cluster.kill(node).unwrap();
        std::fs::remove_dir_all(self.world.cluster.paths().data(node)).unwrap();
        self.offline(
            node,
            &["restore", "--from"],
            &self.world.path(&format!("backup-{node}.tar")),
        );
    }

    /// Starts a new node for the place of `leaving`, and returns its index and its entry.
    async fn newcomer(&mut self, leaving: u16) -> (u16, String) {
        let node = self.clocks.keys().max().unwrap() + 1;
        self.clocks
            .insert(node, ClockShim::new(&self.world.path(&format!("clock-{node}"))));
        let entry = self
            .world
            .cluster
            .newcomer(node, &format!("after-{leaving}"))
            .await
            .unwrap();
        (node, entry.display().to_string())
    }

    /// The first operator's part of a change of nodes. Returns the file, or `None` if the change is refused.
    fn propose(&mut self, words: &[&str]) -> Option<String> {
        let file = self.fresh("nodes");
        let first = self.operators.values().next().unwrap().clone();
        let done = self.run(&first, &[&["node"], words, &["--yes", "--save", &file]].concat());
        self.note(format!("  node {words:?}: {}", text(&done.stderr)));
        self.world.path(&file).exists().then_some(file)
    }

    /// The second operator signs whatever the command lets through; returns whether the change was made.
    fn cosign(&mut self, file: &str) -> bool {
        let second = self.operators.values().last().unwrap().clone();
        let mut shown = text(&self.run(&second, &["node", "sign", file]).stderr);
        let hash = shown.lines().find_map(|line| line.trim().strip_prefix("hash "));
        let signed = hash.map(|hash| self.run(&second, &["node", "sign", file, "--hash", hash]));
        shown.extend(signed.iter().map(|signed| text(&signed.stderr)));
        self.note(format!("  node sign: {shown}"));
        signed.is_some_and(|signed| signed.status.success())
    }

    #[track_caller]
    fn change_nodes(&mut self, words: &[&str]) {
        let is_done = self.propose(words).is_some_and(|file| self.cosign(&file));
        assert!(is_done, "{}", self.told.join("\n"));
    }

    /// Runs `node move` while the node that has moved is still sealed. It must say so, once that node listens.
    fn move_too_early(&mut self) {
        let begun = Instant::now();
        loop {
            self.supervise();
            assert!(self.propose(&["move"]).is_none(), "{}", self.told.join("\n"));
            if self
                .told
                .last()
                .is_some_and(|output| output.contains("ceremony unseal"))
            {
                return;
            }
            assert!(begun.elapsed() < SOON, "{}", self.told.join("\n"));
        }
    }

    async fn node_change(&mut self, change: NodeChange) {
        self.broken.clear();
        self.follow().await;
        let mut nodes = self.world.cluster.nodes();
        nodes.retain(|node| *node != FULL);
        nodes.shuffle(&mut self.rng);
        let (node, other) = (nodes[0], nodes[1]);
        self.note(format!("{change:?}: node {node}"));
        match change {
            NodeChange::Burns => {
                self.back_up(other);
                self.world.cluster.burn(node).unwrap();
                let (_, entry) = self.newcomer(node).await;
                let mistyped = self.propose(&["replace", &other.to_string(), &entry]);
                assert!(
                    !mistyped.is_some_and(|file| self.cosign(&file)),
                    "{}",
                    self.told.join("\n")
                );
                self.change_nodes(&["replace", &node.to_string(), &entry]);
                self.follow().await;
                self.restore(other);
            }
            NodeChange::StaleFile => {
                let (new, entry) = self.newcomer(node).await;
                let file = self.propose(&["replace", &node.to_string(), &entry]).unwrap();
                self.world.cluster.kill(other).unwrap();
                assert!(!self.cosign(&file), "{}", self.told.join("\n"));
                self.world.cluster.burn(new).unwrap();
            }
            NodeChange::Moves => {
                self.world.cluster.stop(node).await.unwrap();
                self.world.cluster.move_to_new_port(node).unwrap();
                self.move_too_early();
                self.follow().await;
                self.change_nodes(&["move"]);
            }
        }
    }

    async fn event(&mut self) {
        let node = *self.world.cluster.nodes().choose(&mut self.rng).unwrap();
        let there = self.broken.is_empty();
        match self.rng.random_range(0..10) {
            0 => {
                self.note("an operator leaves, and another one comes");
                self.replace(false);
            }
            1 => {
                self.note("an operator loses the laptop");
                self.replace(true);
            }
            2 if there => {
                self.note(format!("node {node} breaks down"));
                self.world.cluster.kill(node).unwrap();
                self.broken.insert(node);
            }
            3 => {
                self.note("what was broken is repaired");
                self.broken.clear();
            }
            4 if there => self.back_up(node),
            5 if there && self.backups.contains(&node) => self.restore(node),
            7 if free_mib(&self.world.path("")) > 2 * FILLER_MIB => {
                self.note(format!("the disk of node {FULL} fills up"));
                self.fill();
            }
            6 if there => {
                self.note(format!("node {node} starts with a wrong clock"));
                self.world.cluster.kill(node).unwrap();
                let hours = self.rng.random_range(-20..20);
                self.clocks[&node].set_off_ms(hours * HOUR_MS).unwrap();
            }
            _ => {
                let path = self.fresh("prod/key");
                let value = self.fresh("value");
                self.note(format!("{path} is written"));
                std::fs::write(self.world.path("value"), &value).unwrap();
                let operator = self.some(1).remove(0);
                self.must(&operator, &["put", &path, "@value"]);
                self.written.insert(path, value);
            }
        }
    }

    async fn power_cut(&mut self) {
        self.note("the power fails");
        for node in self.world.cluster.nodes() {
            if self.world.cluster.runs(node).unwrap() {
                self.world.cluster.kill(node).unwrap();
            }
        }
        self.broken.clear();
        self.supervise();
        let openers = self.some(NEEDED);
        let begun = Instant::now();
        loop {
            let mut ready = 0;
            for node in self.world.cluster.nodes() {
                ready += usize::from(self.world.cluster.ready(node).await.unwrap_or(false));
            }
            if ready == self.world.cluster.nodes().len() {
                break;
            }
            for opener in &openers {
                let told = self.run(opener, &["ceremony", "unseal", "--plain"]);
                self.told.push(text(&told.stdout) + &text(&told.stderr));
            }
            let late = begun.elapsed() > SOON;
            assert!(
                !late,
                "today's operators cannot open the nodes\n{}",
                self.told.join("\n")
            );
            self.supervise();
        }
        for (path, value) in &self.written {
            let read = self.run(&openers[0], &["get", path, "--reveal"]);
            assert_eq!(&text(&read.stdout), value, "{path}\n{}", self.told.join("\n"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_who_follow_the_messages_always_open_the_nodes_and_lose_nothing() {
    let towns = std::env::var("SYMBOLON_TOWNS").map_or(1, |towns| towns.parse().expect("a number of seeds"));
    let first = std::env::var("SYMBOLON_TOWN").map_or(1, |first| first.parse().expect("a seed"));
    for seed in first..first + towns {
        let mut town = Town::found(seed).await;
        let mut changes = vec![None; CUTS * EVENTS];
        changes.extend([NodeChange::Burns, NodeChange::StaleFile, NodeChange::Moves].map(Some));
        changes.shuffle(&mut town.rng);
        for events in changes.chunks(changes.len().div_ceil(CUTS)) {
            for event in events {
                match event {
                    Some(change) => town.node_change(*change).await,
                    None => town.event().await,
                }
                town.follow().await;
            }
            // Whatever is broken is repaired first: a node that is away takes over no keys.
            town.broken.clear();
            town.follow().await;
            town.power_cut().await;
        }
        println!("{}", town.told.join("\n"));
    }
}
