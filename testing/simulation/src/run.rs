//! One run: a cluster, its clients, the faults, and the verdict.
//!
//! ```text
//! start ──► workload under faults ──► heal, lead, health ──► power cut everywhere ──► what is left ──► invariants
//! ```

use crate::check::{self, Violation};
use crate::cluster::{Cluster, PrepareDisk};
use crate::environment::Site;
use crate::error::{BootError, RunError};
use crate::faults;
use crate::grants::{FOLDERS, Key};
use crate::hardware::{Hardware, note_audit};
use crate::history::{Answer, Call, Event, EventKind, trace};
use crate::limits::{HEALTH_WITHIN, LEADER_WITHIN, SYNC};
use crate::losses;
use crate::workload::{Agent, Level, Operator};
use crate::world::{World, simulate};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_node_core::machine::ViewAdapter;
use symbolon_node_core::{Member, Standing};
use symbolon_sabotage::Bug;
use symbolon_state::query;
use symbolon_wire::path::Path;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Extra time for the after-effects of the last fault.
const LAST_ENDS: Duration = Duration::from_millis(300);
/// Between two attempts of a client to write.
const RETRY: Duration = Duration::from_millis(100);

/// How to run a seed.
#[derive(Debug, Clone)]
pub struct Settings {
    /// How long faults and workload last, virtual seconds.
    pub virtual_seconds: u64,
    /// Agents that write and read.
    pub agents: u16,
    /// A seeded bug in all nodes.
    pub bug: Option<Bug>,
    /// A seeded fault of disks.
    pub prepare_disk: Option<PrepareDisk>,
    /// A cluster of this many nodes also loses some of them ([`crate::losses`]).
    pub losses_of: Option<u16>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            virtual_seconds: 20,
            agents: 6,
            bug: None,
            prepare_disk: None,
            losses_of: None,
        }
    }
}

/// Result of a seed.
#[derive(Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// All events.
    pub events: Vec<Event>,
    /// A digest of all events.
    pub trace: Hash,
    /// Violated invariants.
    pub violations: Vec<Violation>,
    /// Virtual time that passed, ms.
    pub virtual_ms: u64,
}

/// Counts of what happened in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tally {
    /// Faults.
    pub faults: usize,
    /// Power cuts, including those at the end of the run.
    pub power_cuts: usize,
    /// Reads that returned a value.
    pub reads: usize,
    /// Reads that found nothing.
    pub empty: usize,
    /// Acknowledged writes, deletions among them.
    pub writes: usize,
    /// Acknowledged changes of rights.
    pub changes: usize,
    /// Refused operations.
    pub refusals: usize,
    /// Operations that failed, or whose outcome stayed unknown.
    pub failures: usize,
    /// Fragments that left nodes.
    pub releases: usize,
    /// Marks whose state root was signed.
    pub marks: usize,
    /// Snapshots that nodes installed.
    pub snapshots: usize,
    /// Time from healing to the first acknowledged write, ms; the longest of several runs.
    pub led_after_ms: u64,
    /// Time from healing until all nodes served with one log, ms; the longest of several runs.
    pub healthy_after_ms: u64,
}

impl Tally {
    /// Adds another run's counts.
    pub fn add(&mut self, other: Self) {
        self.faults += other.faults;
        self.power_cuts += other.power_cuts;
        self.reads += other.reads;
        self.empty += other.empty;
        self.writes += other.writes;
        self.changes += other.changes;
        self.refusals += other.refusals;
        self.failures += other.failures;
        self.releases += other.releases;
        self.marks += other.marks;
        self.snapshots += other.snapshots;
        self.led_after_ms = self.led_after_ms.max(other.led_after_ms);
        self.healthy_after_ms = self.healthy_after_ms.max(other.healthy_after_ms);
    }
}

impl Report {
    /// Counts what happened.
    #[must_use]
    pub fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        let mut calls: BTreeMap<u64, &Call> = BTreeMap::new();
        let mut healed_ms = 0;
        for event in &self.events {
            match &event.what {
                EventKind::Fault(_) => tally.faults += 1,
                EventKind::Stopped { .. } => tally.power_cuts += 1,
                EventKind::Released(_) => tally.releases += 1,
                EventKind::Healed => healed_ms = event.at_ms,
                EventKind::Led => tally.led_after_ms = event.at_ms.saturating_sub(healed_ms),
                EventKind::Healthy => tally.healthy_after_ms = event.at_ms.saturating_sub(healed_ms),
                EventKind::Marked { .. } => tally.marks += 1,
                EventKind::TookOver { .. } => tally.snapshots += 1,
                EventKind::Called { op, call, .. } => {
                    calls.insert(*op, call);
                }
                EventKind::Answered { op, answer } => match (answer, calls.get(op)) {
                    (Answer::Value { .. }, _) => tally.reads += 1,
                    (Answer::Nothing, _) => tally.empty += 1,
                    (Answer::Done { .. }, Some(Call::Change { .. })) => tally.changes += 1,
                    (Answer::Done { .. }, _) => tally.writes += 1,
                    (Answer::Refused(_), _) => tally.refusals += 1,
                    (Answer::Failed(_) | Answer::Unknown | Answer::Wrong(_), _) => tally.failures += 1,
                },
                _ => {}
            }
        }
        tally
    }

    /// The command that plays this seed again.
    #[must_use]
    pub fn command(&self, settings: &Settings) -> String {
        let (seed, after) = (self.seed, self.seed + 1);
        let kind = match settings.losses_of {
            Some(nodes) => format!("--losses-of {nodes}"),
            None => format!("--virtual-seconds {}", settings.virtual_seconds),
        };
        format!("cargo run -p symbolon-simulation -- --seeds {seed}..{after} {kind} --verbose")
    }
}

/// Plays one seed.
///
/// # Errors
/// [`RunError`] if the cluster cannot be set up, before any fault.
pub fn run(seed: u64, settings: &Settings) -> Result<Report, RunError> {
    simulate(seed, settings.bug, async {
        if let Some(nodes) = settings.losses_of {
            let world = World::of_nodes(nodes, seed, settings.agents, None, None).await?;
            return Ok(losses::play(world).await);
        }
        let world = World::start(seed, settings.agents, settings.prepare_disk, None).await?;
        Ok(play(world, settings).await)
    })?
}

async fn play(world: World, settings: &Settings) -> Report {
    let World {
        site,
        cluster,
        operator,
        mut agents,
        clients: _clients,
    } = world;
    let seed = site.seed;
    let for_ms = settings.virtual_seconds * 1000;
    let over = Arc::new(AtomicBool::new(false));
    let mut working: Vec<JoinHandle<()>> = Vec::new();
    // One agent takes no part in the workload: it finds out when writes work again.
    let mut prober = agents.pop();
    for agent in agents {
        working.push(tokio::spawn(work(agent, Arc::clone(&over))));
    }
    let removable = settings.agents.saturating_sub(1);
    working.push(tokio::spawn(operate(operator, removable, Arc::clone(&over))));
    let began = Instant::now();
    for fault in faults::schedule(seed, for_ms) {
        tokio::spawn(faults::play(Arc::clone(&cluster), fault, settings.agents));
    }
    tokio::time::sleep_until(began + Duration::from_millis(for_ms) + LAST_ENDS).await;
    heal(&cluster).await;
    if let Some(prober) = &mut prober {
        recover(&cluster, prober).await;
    }
    over.store(true, Ordering::Relaxed);
    for one in working {
        // A panic shows in the history: that client's operation never ends.
        let _ = one.await;
    }
    lose_power(&cluster).await;
    let mut violations = Vec::new();
    let broken = |detail: String| Violation {
        invariant: "a node starts from what its disk holds",
        detail,
    };
    violations.extend(
        cluster
            .troubles()
            .into_iter()
            .map(|trouble| broken(trouble.to_string())),
    );
    violations.extend(keep(&cluster).into_iter().map(broken));
    let events = site.recorder.events();
    violations.extend(check::all(&events));
    Report {
        seed,
        trace: trace(&events),
        virtual_ms: site.epoch.elapsed_ms(),
        violations,
        events,
    }
}

/// The workload of one agent: reads and writes, one after the other.
pub(crate) async fn work(mut agent: Agent, over: Arc<AtomicBool>) {
    let keys = Key::all();
    while !over.load(Ordering::Relaxed) {
        let pause = agent.dice.between((10, 200));
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let Some(key) = agent.dice.pick(&keys).copied() else {
            return;
        };
        let kind = agent.dice.between((1, 100));
        if kind <= 4 {
            agent.alter(key).await;
        } else if kind <= 34 {
            let level = match agent.dice.between((0, 9)) {
                0 => Level::Verified,
                1 => Level::Full,
                _ => Level::Committed,
            };
            // Reading back its own write is what reveals a node that answers from an old state.
            if agent.put(key, level).await && agent.dice.percent(50) {
                agent.read(key).await;
            }
        } else {
            agent.read(key).await;
        }
    }
}

/// The operators' workload.
async fn operate(mut operator: Operator, agents: u16, over: Arc<AtomicBool>) {
    let mut removable = agents / 2;
    while !over.load(Ordering::Relaxed) {
        let pause = operator.pause_ms();
        tokio::time::sleep(Duration::from_millis(pause)).await;
        operator.operate(agents, FOLDERS, &mut removable).await;
    }
}

/// Ends all faults and starts all nodes that are down.
pub(crate) async fn heal(cluster: &Arc<Cluster>) {
    let site = &cluster.site;
    site.net.heal();
    cluster.disarm();
    for machine in cluster.machines.values() {
        machine.clock.set_right();
        machine.disk.set_sync_delay(SYNC);
        machine.disk.set_syncs_fail(false);
        machine.disk.set_reserve_used(false);
    }
    cluster.start_all().await;
    cluster.eventually(LEADER_WITHIN, Cluster::complete).await;
    site.recorder.note(EventKind::Healed);
}

/// Waits until a write is acknowledged, and until all nodes serve with one log.
pub(crate) async fn recover(cluster: &Arc<Cluster>, prober: &mut Agent) {
    let recorder = &cluster.site.recorder;
    let until = Instant::now() + HEALTH_WITHIN;
    let Some(key) = Key::all().into_iter().next() else {
        return;
    };
    while !prober.put(key, Level::Committed).await {
        if Instant::now() >= until {
            return;
        }
        // Simulated time passes only while everybody waits, and nodes that are gone refuse at once.
        tokio::time::sleep(RETRY).await;
    }
    recorder.note(EventKind::Led);
    let healthy = |cluster: &Cluster| {
        let members = cluster.members();
        let accepted = members
            .iter()
            .map(|member| member.consensus.progress().accepted())
            .max();
        let level = |member: &Arc<Member>| {
            let applied = member.consensus.progress().applied();
            member.standing() == Standing::Serving && Some(applied + 8) >= accepted
        };
        cluster.complete() && members.iter().all(level)
    };
    if cluster.eventually(HEALTH_WITHIN, healthy).await {
        recorder.note(EventKind::Healthy);
    }
}

/// Cuts the power of all nodes at once, starts them again, and records what they still have of each acknowledged
/// command.
pub(crate) async fn lose_power(cluster: &Arc<Cluster>) {
    let site = &cluster.site;
    for node in cluster.nodes() {
        cluster.cut_power(node);
    }
    cluster.start_all().await;
    let mut acknowledged: Vec<(u64, u64)> = Vec::new();
    let mut writes: BTreeMap<u64, (Key, u64)> = BTreeMap::new();
    for event in site.recorder.events() {
        match event.what {
            EventKind::Called {
                op,
                call: Call::Write { key, version, .. },
                ..
            } => {
                writes.insert(op, (key, version));
            }
            EventKind::Answered {
                op,
                answer: Answer::Done { index, .. },
            } => acknowledged.push((op, index)),
            _ => {}
        }
    }
    let last = acknowledged.iter().map(|(_, index)| *index).max().unwrap_or(0);
    let all_there = |cluster: &Cluster| {
        let members = cluster.members();
        cluster.complete()
            && members
                .iter()
                .all(|member| member.consensus.progress().applied() >= last)
    };
    cluster.eventually(HEALTH_WITHIN, all_there).await;
    for member in cluster.members() {
        for (op, index) in &acknowledged {
            let written = writes.get(op).copied();
            site.recorder.note(EventKind::Found {
                node: member.node,
                op: *op,
                applied: member.consensus.progress().applied() >= *index,
                chain: member.consensus.chain_at(*index).ok().flatten(),
                record: written.and_then(|(key, version)| record_of(&member, key, version)),
            });
        }
    }
}

/// Cuts the power for good and records the content of the audit logs. Returns the faults found in them.
fn keep(cluster: &Cluster) -> Vec<String> {
    let mut wrong = Vec::new();
    for (node, machine) in &cluster.machines {
        cluster.cut_power(*node);
        if let Err(fault) = look(machine, &cluster.site) {
            wrong.push(format!("the audit log of node {node}: {fault}"));
        }
    }
    wrong
}

fn look(machine: &Hardware, site: &Site) -> Result<(), BootError> {
    let log = machine.open(site)?.audit()?;
    log.verify()?;
    note_audit(machine.node, &log, site)
}

/// The record hash of a version, as a member has it.
fn record_of(member: &Member, key: Key, version: u64) -> Option<Hash> {
    let reader = member.store.reader();
    let view = ViewAdapter::new(&reader);
    let path = Path::parse(&key.path()).ok()?;
    let (id, _) = query::secret_at(&view, member.roster.first_tenant, &path).ok()??;
    let (record, _) = query::version(&view, id, version).ok()??;
    record.record_hash.as_ref().try_into().ok()
}
