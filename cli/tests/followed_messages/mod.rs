//! A randomized test of the advice that `symbolon status` gives. Operators join, leave, lose laptops and mistype. Nodes
//! go down, fill their disks, get wrong clocks, and are restored, replaced and moved. Key ceremonies and unsealing
//! happen in between. The operators do what `symbolon status` says, and nothing else. After a power failure, a quorum
//! of operators must be able to unseal the nodes and read every acknowledged write. Nothing that was revoked may work
//! again, and every read must be in a searchable audit log or inside a recorded gap.
//!
//! If the test runs as root, the first three nodes run as another user, so that root takes their backups.
//!
//! `SYMBOLON_TOWNS` sets the number of seeds.

mod revocations;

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
use revocations::{Read, Revocable};

/// The number of random events per power cut, not counting the major ones.
const EVENTS: usize = 5;
/// The number of power cuts for each seed.
const POWER_CUTS: usize = 2;
const NODES: [u16; 3] = [1, 2, 3];
/// The number of operators needed to unseal a node or to sign a change.
const OPERATORS_NEEDED: usize = 2;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const HOUR_MS: i64 = 3_600_000;

/// The node whose disk fills up.
const FULL_DISK_NODE: u16 = 1;
/// The size of the file that fills the disk, in MiB.
const FILLER_MIB: u64 = 8 * 1024;

fn free_mib(path: &Path) -> u64 {
    let disk = nix::sys::statvfs::statvfs(path).unwrap();
    (disk.blocks_available() * disk.fragment_size()) >> 20
}

/// Phrases in the output of `status` that indicate a condition which resolves without any action.
const TRANSIENT_MESSAGES: [&str; 7] = [
    "is booting",
    "is catching up",
    "should get the new ones",
    "releases nothing",
    "entries behind",
    "nothing can be read or written",
    "error",
];

/// An event that needs all nodes. Each kind happens once for each seed.
#[derive(Debug, Clone, Copy)]
enum MajorEvent {
    /// A node is permanently lost and replaced. An operator first names the wrong node, and afterwards another node is
    /// restored from a backup taken before the change.
    Loss,
    /// The replacement of a working node is signed while another node is down.
    StaleFile,
    /// A node comes up sealed at another address.
    Move,
    /// Each node is restored in turn.
    RestoreEach,
    /// All nodes are restored together.
    RestoreAll,
    /// Everything is imported into a new cluster, twice.
    Import,
}

/// The state of one randomized run: the cluster, its operators, and the history of events.
struct Scenario {
    world: World,
    rng: StdRng,
    clocks: BTreeMap<u16, ClockShim>,
    /// The nodes whose machines are being repaired, and which cannot be started yet.
    under_repair: BTreeSet<u16>,
    /// The nodes that have a backup. Only the newest backup of each is kept.
    backups: BTreeSet<u16>,
    /// The identity files of the current operators, by name.
    operators: BTreeMap<String, PathBuf>,
    /// The identity files of operators who have left. They still take part in unsealing if they were told to keep their
    /// identities.
    former_operators: Vec<PathBuf>,
    /// The value of every acknowledged write, by path.
    written: BTreeMap<String, String>,
    revoked: Vec<Revocable>,
    reads: Vec<Read>,
    /// The programs that start nodes as another user, by node.
    launchers: BTreeMap<u16, PathBuf>,
    name_counter: usize,
    history: Vec<String>,
}

impl Scenario {
    async fn set_up(seed: u64) -> Self {
        let spec = Spec {
            operators: 3,
            signatures_needed: OPERATORS_NEEDED as u16,
            unseal: "quorum",
            snapshot_entries: Some(50),
            ..Spec::default()
        };
        let mut world = World::with(spec).await;
        let clocks: BTreeMap<u16, ClockShim> = NODES
            .into_iter()
            .map(|node| (node, ClockShim::new(&world.path(&format!("clock-{node}")))))
            .collect();
        let free_mib = free_mib(&world.cluster.paths().data(FULL_DISK_NODE));
        let mut launchers = BTreeMap::new();
        for (node, clock) in &clocks {
            world.cluster.stop(*node).await.unwrap();
            if let (&FULL_DISK_NODE, Some(reserve)) = (node, free_mib.checked_sub(FILLER_MIB / 2)) {
                let path = world.cluster.paths().config(FULL_DISK_NODE);
                let text = std::fs::read_to_string(&path).unwrap();
                std::fs::write(&path, format!("reserve_mib = {reserve}\n{text}")).unwrap();
            }
            // Another user may be unable to read the library in the build directory.
            let mut variables = clock.variables();
            let library = world.path(&format!("clock-{node}.so"));
            std::fs::copy(&variables[0].1, &library).unwrap();
            variables[0].1 = library;
            launchers.extend(
                world
                    .hand_to_nobody(*node, &variables)
                    .map(|launcher| (*node, launcher)),
            );
        }
        let identity = |name: &String| {
            (
                format!("spiffe://local/operator/{name}"),
                world.cluster.paths().identity(name),
            )
        };
        let operators = world.cluster.operators().iter().map(identity).collect();
        let mut scenario = Self {
            world,
            rng: StdRng::seed_from_u64(seed),
            clocks,
            under_repair: BTreeSet::new(),
            backups: BTreeSet::new(),
            operators,
            former_operators: Vec::new(),
            written: BTreeMap::new(),
            revoked: Vec::new(),
            reads: Vec::new(),
            launchers,
            name_counter: 0,
            history: vec![format!("seed {seed}")],
        };
        scenario.supervise();
        scenario.world.cluster.wait_ready(WAIT_TIMEOUT).await.unwrap();
        scenario.sign_and_submit(&["policy", "apply", "policies"]);
        scenario.follow_status_advice().await;
        scenario.store_shared_secret();
        scenario
    }

    fn note(&mut self, entry: impl Into<String>) {
        self.history.push(entry.into());
    }

    /// Returns a name that starts with `prefix` and has not been used before.
    fn unique_name(&mut self, prefix: &str) -> String {
        self.name_counter += 1;
        format!("{prefix}-{}", self.name_counter)
    }

    fn run(&self, identity: &Path, args: &[&str]) -> Output {
        self.world.command(identity, args).output().unwrap()
    }

    /// Runs a command as `identity` and returns its standard output. The command must succeed, or report that a node is
    /// unavailable.
    #[track_caller]
    fn run_checked(&self, identity: &Path, args: &[&str]) -> String {
        let output = self.run(identity, args);
        let is_acceptable = matches!(output.status.code(), Some(0 | 6));
        assert!(
            is_acceptable,
            "{args:?}: {}\n{}",
            text(&output.stderr),
            self.history.join("\n")
        );
        text(&output.stdout)
    }

    fn random_operators(&mut self, count: usize) -> Vec<PathBuf> {
        let identities: Vec<PathBuf> = self.operators.values().cloned().collect();
        identities.sample(&mut self.rng, count).cloned().collect()
    }

    /// Saves a change, has enough random operators sign it, and submits it.
    fn sign_and_submit(&mut self, args: &[&str]) {
        let signers = self.random_operators(OPERATORS_NEEDED);
        self.sign_and_submit_as(&signers, args);
    }

    fn sign_and_submit_as(&mut self, signers: &[PathBuf], args: &[&str]) {
        let file = self.unique_name("change");
        self.run_checked(&signers[0], &[args, &["--save", &file]].concat());
        let hash = self.run_checked(&signers[0], &["command", "show", &file, "--field", "body_hash"]);
        for signer in &signers[1..] {
            self.run_checked(signer, &["command", "sign", &file, "--body-hash", hash.trim()]);
        }
        self.run_checked(&signers[0], &["command", "submit", &file]);
    }

    fn start(&mut self, node: u16) {
        let cluster = &mut self.world.cluster;
        match self.launchers.get(&node) {
            Some(launcher) => cluster.start_build(node, launcher).unwrap(),
            None => cluster.start_with(node, self.clocks[&node].variables()).unwrap(),
        }
    }

    /// Restarts the nodes that have exited and are not under repair, as systemd would.
    fn supervise(&mut self) {
        for node in self.world.cluster.nodes() {
            if !self.under_repair.contains(&node) && !self.world.cluster.is_running(node).unwrap() {
                self.start(node);
            }
        }
    }

    /// Runs the key ceremony `verb` with all current operators.
    fn ceremony(&mut self, verb: &str) {
        let file = self.unique_name("keys") + ".ceremony";
        for identity in self.operators.values() {
            self.run_checked(identity, &["ceremony", verb, &file, "--plain"]);
        }
    }

    /// Runs `ceremony unseal` as each current operator and, with `include_former`, as each former one. An identity
    /// without a share is rejected.
    fn unseal(&mut self, include_former: bool) {
        let former = self.former_operators.iter().filter(|_| include_former);
        for identity in self.operators.values().chain(former) {
            self.run(identity, &["ceremony", "unseal", "--plain"]);
        }
    }

    /// Follows the advice of `symbolon status` until there is nothing left to do.
    async fn follow_status_advice(&mut self) {
        let start = Instant::now();
        let mut last_status = String::new();
        loop {
            assert!(
                start.elapsed() < WAIT_TIMEOUT,
                "no end of it:\n{last_status}\n{}",
                self.history.join("\n")
            );
            self.supervise();
            // Do not pick a random operator, because the number of iterations depends on timing and must not change a
            // seed's events.
            let identity = self.operators.values().next().unwrap().clone();
            let status = text(&self.run(&identity, &["status"]).stderr);
            if status != last_status {
                self.note(format!("  status: {}", status.trim_end()));
                last_status.clone_from(&status);
            }
            let mut nodes = self.world.cluster.nodes().into_iter();
            if let Some(node) =
                nodes.find(|node| status.contains(&format!("node {node} unseals with its token alone, unlike")))
            {
                let path = self.world.cluster.paths().config(node);
                let mut config: toml::Table = std::fs::read_to_string(&path).unwrap().parse().unwrap();
                config.insert("unseal".to_owned(), "quorum".into());
                std::fs::write(&path, config.to_string()).unwrap();
                self.world.cluster.stop(node).await.unwrap();
            } else if status.contains("symbolon ceremony init") {
                self.ceremony("init");
            } else if status.contains("symbolon ceremony rekey") {
                self.ceremony("rekey");
            } else if status.contains("symbolon ceremony unseal") {
                self.unseal(status.contains("is sealed"));
            } else if status.contains("make room there") || status.contains("once it has disk space") {
                std::fs::remove_file(self.world.path("filler")).unwrap();
            } else if status.contains("set it (NTP)") {
                self.clocks.values().for_each(|clock| clock.set_offset_ms(0).unwrap());
            } else if status.contains("is booting") && status.contains("start node") {
                // Finish the repair, because the other nodes cannot continue otherwise.
                self.under_repair.clear();
            } else if self.awaits_start(&status) || TRANSIENT_MESSAGES.iter().any(|message| status.contains(message)) {
                // This resolves without any action.
            } else if status.contains("symbolon recover --from") {
                self.recover();
            } else if let Some((_, rest)) = status.split_once("symbolon audit gap record ") {
                let nodes = rest.lines().next().unwrap().split(' ');
                let args: Vec<&str> = ["audit", "gap", "record"].into_iter().chain(nodes).collect();
                let signers: Vec<PathBuf> = self.operators.values().take(OPERATORS_NEEDED).cloned().collect();
                self.sign_and_submit_as(&signers, &args);
            } else {
                return;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Returns whether `status` reports no answer from a node that was started but is not listening yet.
    fn awaits_start(&self, status: &str) -> bool {
        let is_starting =
            |node| !self.under_repair.contains(node) && status.contains(&format!("node {node} gives no answer"));
        self.world.cluster.nodes().iter().any(is_starting)
    }

    /// Replaces a random operator with a new one or, with `same_person`, gives that operator a new key.
    fn replace_operator(&mut self, same_person: bool) {
        let names: Vec<String> = self.operators.keys().cloned().collect();
        let leaving = names.choose(&mut self.rng).unwrap().clone();
        let file = self.unique_name("operator");
        let name = match same_person {
            true => leaving.clone(),
            false => format!("spiffe://local/operator/{file}"),
        };
        let other = self
            .operators
            .iter()
            .find(|(other, _)| **other != leaving)
            .unwrap()
            .1
            .clone();
        if same_person {
            let listing = self.run_checked(&other, &["operator", "list", "-o", "jsonl"]);
            let line = listing
                .lines()
                .find(|line| line.contains(&format!("\"{leaving}\"")))
                .unwrap();
            let record: serde_json::Value = serde_json::from_str(line).unwrap();
            let id = record["principal"].as_str().unwrap();
            self.run_checked(&other, &["identity", "new", &name, "--principal", id, "--out", &file]);
        } else {
            self.run_checked(&other, &["operator", "new", &name, "--out", &file]);
        }
        let old = self.operators.remove(&leaving).unwrap();
        self.sign_and_submit(&["operator", "replace", &leaving, &format!("{file}.pub")]);
        let identity = self.world.path(&file);
        self.operators.insert(name, identity);
        // The identity on a lost laptop cannot be used for unsealing.
        self.former_operators.extend((!same_person).then_some(old));
    }

    /// Uses up disk space, which affects the node whose reserve is almost all of the free space.
    fn fill_disk(&self) {
        let file = self.world.path("filler");
        let length = format!("{FILLER_MIB}MiB");
        let status = Command::new("fallocate").args(["--length", &length]).arg(file).status();
        assert!(status.unwrap().success());
    }

    fn back_up(&mut self, node: u16) {
        self.note(format!("node {node} is backed up"));
        self.world.back_up(node);
        self.backups.insert(node);
    }

    fn restore(&mut self, node: u16) {
        self.note(format!("node {node} loses its disk, and is restored"));
        self.world.restore(node);
    }

    /// Starts a new node to replace `leaving`, and returns its index and the path of its roster entry.
    async fn start_replacement_node(&mut self, leaving: u16) -> (u16, String) {
        let node = self.clocks.keys().max().unwrap() + 1;
        self.clocks
            .insert(node, ClockShim::new(&self.world.path(&format!("clock-{node}"))));
        let entry = self
            .world
            .cluster
            .start_joining_node(node, &format!("after-{leaving}"))
            .await
            .unwrap();
        (node, entry.display().to_string())
    }

    /// Proposes a change of nodes as the first operator. Returns the saved file, or `None` if the change is rejected.
    fn propose(&mut self, args: &[&str]) -> Option<String> {
        let file = self.unique_name("nodes");
        let first = self.operators.values().next().unwrap().clone();
        let output = self.run(&first, &[&["node"], args, &["--yes", "--save", &file]].concat());
        self.note(format!("  node {args:?}: {}", text(&output.stderr)));
        self.world.path(&file).exists().then_some(file)
    }

    /// Signs `file` as a second operator, who accepts whatever `node sign` offers. Returns whether the change was made.
    fn cosign(&mut self, file: &str) -> bool {
        let second = self.operators.values().last().unwrap().clone();
        let mut stderr = text(&self.run(&second, &["node", "sign", file]).stderr);
        let hash = stderr.lines().find_map(|line| line.trim().strip_prefix("hash "));
        let signed = hash.map(|hash| self.run(&second, &["node", "sign", file, "--hash", hash]));
        stderr.extend(signed.iter().map(|signed| text(&signed.stderr)));
        self.note(format!("  node sign: {stderr}"));
        signed.is_some_and(|signed| signed.status.success())
    }

    #[track_caller]
    fn change_nodes(&mut self, args: &[&str]) {
        let is_done = self.propose(args).is_some_and(|file| self.cosign(&file));
        assert!(is_done, "{}", self.history.join("\n"));
    }

    /// Runs `node move` while the moved node is still sealed. The command must report this once that node is listening.
    fn move_too_early(&mut self) {
        let start = Instant::now();
        loop {
            self.supervise();
            assert!(self.propose(&["move"]).is_none(), "{}", self.history.join("\n"));
            if self
                .history
                .last()
                .is_some_and(|output| output.contains("ceremony unseal"))
            {
                return;
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "{}", self.history.join("\n"));
        }
    }

    async fn major_event(&mut self, event: MajorEvent) {
        self.under_repair.clear();
        self.follow_status_advice().await;
        let mut nodes = self.world.cluster.nodes();
        nodes.retain(|node| *node != FULL_DISK_NODE);
        nodes.shuffle(&mut self.rng);
        let (node, other) = (nodes[0], nodes[1]);
        self.note(format!("{event:?}: node {node}"));
        match event {
            MajorEvent::Loss => {
                self.back_up(other);
                self.world.cluster.destroy_node(node).unwrap();
                let (_, entry) = self.start_replacement_node(node).await;
                let mistyped = self.propose(&["replace", &other.to_string(), &entry]);
                assert!(
                    !mistyped.is_some_and(|file| self.cosign(&file)),
                    "{}",
                    self.history.join("\n")
                );
                self.change_nodes(&["replace", &node.to_string(), &entry]);
                self.follow_status_advice().await;
                self.restore(other);
            }
            MajorEvent::StaleFile => {
                let (new, entry) = self.start_replacement_node(node).await;
                let file = self.propose(&["replace", &node.to_string(), &entry]).unwrap();
                self.world.cluster.kill(other).unwrap();
                assert!(!self.cosign(&file), "{}", self.history.join("\n"));
                self.world.cluster.destroy_node(new).unwrap();
            }
            MajorEvent::Move => {
                self.world.cluster.stop(node).await.unwrap();
                self.world.cluster.move_to_new_port(node).unwrap();
                self.move_too_early();
                self.follow_status_advice().await;
                self.change_nodes(&["move"]);
            }
            MajorEvent::RestoreEach => self.restore_each_node().await,
            MajorEvent::RestoreAll => self.restore_the_cluster().await,
            MajorEvent::Import => self.import_twice().await,
        }
    }

    async fn random_event(&mut self) {
        let node = *self.world.cluster.nodes().choose(&mut self.rng).unwrap();
        let all_nodes_up = self.under_repair.is_empty();
        match self.rng.random_range(0..10) {
            0 => {
                self.note("an operator leaves, and another one comes");
                self.replace_operator(false);
            }
            1 => {
                self.note("an operator loses the laptop");
                self.replace_operator(true);
            }
            2 if all_nodes_up => {
                self.note(format!("node {node} breaks down"));
                self.world.cluster.kill(node).unwrap();
                self.under_repair.insert(node);
            }
            3 => {
                self.note("what was broken is repaired");
                self.under_repair.clear();
            }
            4 if all_nodes_up => self.back_up(node),
            5 if all_nodes_up && self.backups.contains(&node) => self.restore(node),
            7 if free_mib(&self.world.path("")) > 2 * FILLER_MIB => {
                self.note(format!("the disk of node {FULL_DISK_NODE} fills up"));
                self.fill_disk();
            }
            6 if all_nodes_up => {
                self.note(format!("node {node} starts with a wrong clock"));
                self.world.cluster.kill(node).unwrap();
                let hours = self.rng.random_range(-20..20);
                self.clocks[&node].set_offset_ms(hours * HOUR_MS).unwrap();
            }
            _ => {
                let path = self.unique_name("prod/key");
                let value = self.unique_name("value");
                self.note(format!("{path} is written"));
                std::fs::write(self.world.path("value"), &value).unwrap();
                let operator = self.random_operators(1).remove(0);
                self.run_checked(&operator, &["put", &path, "@value"]);
                self.written.insert(path, value);
            }
        }
    }

    async fn power_cut(&mut self) {
        self.note("the power fails");
        for node in self.world.cluster.nodes() {
            if self.world.cluster.is_running(node).unwrap() {
                self.world.cluster.kill(node).unwrap();
            }
        }
        self.under_repair.clear();
        self.supervise();
        let unsealers = self.random_operators(OPERATORS_NEEDED);
        let start = Instant::now();
        loop {
            let mut ready = 0;
            for node in self.world.cluster.nodes() {
                ready += usize::from(self.world.cluster.is_ready(node).await.unwrap_or(false));
            }
            if ready == self.world.cluster.nodes().len() {
                break;
            }
            for unsealer in &unsealers {
                let output = self.run(unsealer, &["ceremony", "unseal", "--plain"]);
                self.history.push(text(&output.stdout) + &text(&output.stderr));
            }
            let timed_out = start.elapsed() > WAIT_TIMEOUT;
            assert!(
                !timed_out,
                "today's operators cannot open the nodes\n{}",
                self.history.join("\n")
            );
            self.supervise();
        }
        for (path, value) in &self.written {
            let read = self.run(&unsealers[0], &["get", path, "--reveal"]);
            assert_eq!(&text(&read.stdout), value, "{path}\n{}", self.history.join("\n"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_who_follow_the_messages_always_open_the_nodes_and_lose_nothing() {
    let seed_count =
        std::env::var("SYMBOLON_TOWNS").map_or(1, |seed_count| seed_count.parse().expect("a number of seeds"));
    let first = std::env::var("SYMBOLON_TOWN").map_or(1, |first| first.parse().expect("a seed"));
    for seed in first..first + seed_count {
        let mut scenario = Scenario::set_up(seed).await;
        let mut changes = vec![None; POWER_CUTS * EVENTS];
        changes.extend([MajorEvent::Loss, MajorEvent::StaleFile, MajorEvent::Move].map(Some));
        changes.extend([MajorEvent::RestoreEach, MajorEvent::RestoreAll, MajorEvent::Import].map(Some));
        changes.shuffle(&mut scenario.rng);
        for events in changes.chunks(changes.len().div_ceil(POWER_CUTS)) {
            for event in events {
                match event {
                    Some(event) => scenario.major_event(*event).await,
                    None => scenario.random_event().await,
                }
                scenario.follow_status_advice().await;
                scenario.read();
            }
            // Repair all nodes first, because a node that is down cannot take over new keys.
            scenario.under_repair.clear();
            scenario.follow_status_advice().await;
            scenario.power_cut().await;
            scenario.follow_status_advice().await;
            scenario.check_revocations_and_reads();
        }
        println!("{}", scenario.history.join("\n"));
    }
}
