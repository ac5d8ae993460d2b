//! Runs one seed: starts a cluster and its clients, injects faults, and checks the invariants.
//!
//! ```text
//! start ──► workload under faults ──► heal, lead, health ──► power cut everywhere ──► what is left ──► invariants
//! ```

use crate::check::{self, Violation};
use crate::cluster::{Cluster, PrepareDisk};
use crate::environment::Environment;
use crate::error::{BootError, RunError};
use crate::faults;
use crate::grants::{FOLDERS, SecretRef};
use crate::hardware::{Hardware, record_audit_log};
use crate::history::{Answer, Call, Event, EventKind, trace};
use crate::limits::{HEALTH_TIMEOUT, LEADER_TIMEOUT, SYNC_DELAY};
use crate::losses;
use crate::workload::{Agent, Level, Operator};
use crate::world::{World, simulate};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_node_core::machine::ViewAdapter;
use symbolon_node_core::{Member, ServingState};
use symbolon_sabotage::Bug;
use symbolon_state::query;
use symbolon_wire::path::Path;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Extra time for the after-effects of the last fault.
const SETTLE_TIME: Duration = Duration::from_millis(300);
/// The pause between two attempts of a client to write.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The settings of a run.
#[derive(Debug, Clone)]
pub struct Settings {
    /// How long faults and workload last, virtual seconds.
    pub virtual_seconds: u64,
    /// The number of agents that write and read.
    pub agents: u16,
    /// A seeded bug in all nodes.
    pub bug: Option<Bug>,
    /// A function that seeds a fault in each node's disk.
    pub prepare_disk: Option<PrepareDisk>,
    /// If set, the run uses a cluster of this many nodes and loses some of them ([`crate::losses`]).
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
    /// The number of injected faults.
    pub faults: usize,
    /// Power cuts, including those at the end of the run.
    pub power_cuts: usize,
    /// Reads that returned a value.
    pub reads: usize,
    /// Reads that found nothing.
    pub empty: usize,
    /// Acknowledged writes, deletions among them.
    pub writes: usize,
    /// Acknowledged permission changes.
    pub changes: usize,
    /// Refused operations.
    pub refusals: usize,
    /// Operations that failed, or whose outcome stayed unknown.
    pub failures: usize,
    /// Fragments that nodes released.
    pub releases: usize,
    /// Snapshot marks whose state root was signed.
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

    /// Returns the shell command that reruns this seed.
    #[must_use]
    pub fn rerun_command(&self, settings: &Settings) -> String {
        let (seed, after) = (self.seed, self.seed + 1);
        let kind = match settings.losses_of {
            Some(nodes) => format!("--losses-of {nodes}"),
            None => format!("--virtual-seconds {}", settings.virtual_seconds),
        };
        format!("cargo run -p symbolon-simulation -- --seeds {seed}..{after} {kind} --verbose")
    }
}

/// Runs the simulation with one seed.
///
/// # Errors
/// [`RunError`] if the cluster cannot be set up, before any fault.
pub fn run(seed: u64, settings: &Settings) -> Result<Report, RunError> {
    simulate(seed, settings.bug, async {
        if let Some(nodes) = settings.losses_of {
            let world = World::start_with_nodes(nodes, seed, settings.agents, None, None).await?;
            return Ok(losses::run_scenario(world).await);
        }
        let world = World::start(seed, settings.agents, settings.prepare_disk, None).await?;
        Ok(run_with_faults(world, settings).await)
    })?
}

async fn run_with_faults(world: World, settings: &Settings) -> Report {
    let World {
        environment: site,
        cluster,
        operator,
        mut agents,
        client_guard: _clients,
    } = world;
    let seed = site.seed;
    let run_ms = settings.virtual_seconds * 1000;
    let stop = Arc::new(AtomicBool::new(false));
    let mut workers: Vec<JoinHandle<()>> = Vec::new();
    // One agent takes no part in the workload: it finds out when writes work again.
    let mut prober = agents.pop();
    for agent in agents {
        workers.push(tokio::spawn(run_agent(agent, Arc::clone(&stop))));
    }
    let removable = settings.agents.saturating_sub(1);
    workers.push(tokio::spawn(run_operators(operator, removable, Arc::clone(&stop))));

    // Inject the faults, then wait for the cluster to recover.
    let began = Instant::now();
    for fault in faults::schedule(seed, run_ms) {
        tokio::spawn(faults::inject(Arc::clone(&cluster), fault, settings.agents));
    }
    tokio::time::sleep_until(began + Duration::from_millis(run_ms) + SETTLE_TIME).await;
    heal(&cluster).await;
    if let Some(prober) = &mut prober {
        wait_for_recovery(&cluster, prober).await;
    }
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        // A panic shows in the history: that client's operation never ends.
        let _ = worker.await;
    }

    // Restart all nodes from their disks, and check the invariants.
    power_cycle_and_inspect(&cluster).await;
    let mut violations = Vec::new();
    let start_violation = |detail: String| Violation {
        invariant: "a node starts from what its disk holds",
        detail,
    };
    violations.extend(
        cluster
            .take_start_errors()
            .into_iter()
            .map(|error| start_violation(error.to_string())),
    );
    violations.extend(inspect_audit_logs(&cluster).into_iter().map(start_violation));
    let events = site.recorder.events();
    violations.extend(check::complete_run(&events));
    Report {
        seed,
        trace: trace(&events),
        virtual_ms: site.start_time.elapsed_ms(),
        violations,
        events,
    }
}

/// Runs the workload of one agent, which reads and writes random secrets until `stop` is set.
pub(crate) async fn run_agent(mut agent: Agent, stop: Arc<AtomicBool>) {
    let keys = SecretRef::all();
    while !stop.load(Ordering::Relaxed) {
        let pause = agent.rng.between((10, 200));
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let Some(key) = agent.rng.pick(&keys).copied() else {
            return;
        };
        let kind = agent.rng.between((1, 100));
        if kind <= 4 {
            agent.alter(key).await;
        } else if kind <= 34 {
            let level = match agent.rng.between((0, 9)) {
                0 => Level::Verified,
                1 => Level::Full,
                _ => Level::Committed,
            };
            // Reading back its own write is what reveals a node that answers from an old state.
            if agent.put(key, level).await && agent.rng.percent(50) {
                agent.read(key).await;
            }
        } else {
            agent.read(key).await;
        }
    }
}

/// Runs the operators' workload, which changes permissions at random until `stop` is set.
async fn run_operators(mut operator: Operator, agents: u16, stop: Arc<AtomicBool>) {
    let mut removable = agents / 2;
    while !stop.load(Ordering::Relaxed) {
        let pause = operator.pause_ms();
        tokio::time::sleep(Duration::from_millis(pause)).await;
        operator.make_random_change(agents, FOLDERS, &mut removable).await;
    }
}

/// Ends all faults and starts all nodes that are down.
pub(crate) async fn heal(cluster: &Arc<Cluster>) {
    let environment = &cluster.environment;
    environment.net.heal();
    cluster.cancel_power_cuts();
    for machine in cluster.machines.values() {
        machine.clock.reset();
        machine.disk.set_sync_delay(SYNC_DELAY);
        machine.disk.set_syncs_fail(false);
        machine.disk.set_only_reserve_left(false);
    }
    cluster.start_all().await;
    cluster.eventually(LEADER_TIMEOUT, Cluster::all_running).await;
    environment.recorder.record(EventKind::Healed);
}

/// Waits until a write is acknowledged, and until all nodes serve with one log.
pub(crate) async fn wait_for_recovery(cluster: &Arc<Cluster>, prober: &mut Agent) {
    let recorder = &cluster.environment.recorder;
    let deadline = Instant::now() + HEALTH_TIMEOUT;
    let Some(key) = SecretRef::all().into_iter().next() else {
        return;
    };
    while !prober.put(key, Level::Committed).await {
        if Instant::now() >= deadline {
            return;
        }
        // Simulated time passes only while every task waits, and nodes that are gone refuse immediately.
        tokio::time::sleep(RETRY_DELAY).await;
    }
    recorder.record(EventKind::Led);
    let healthy = |cluster: &Cluster| {
        let members = cluster.members();
        let accepted = members
            .iter()
            .map(|member| member.consensus.progress().accepted())
            .max();
        let is_caught_up = |member: &Arc<Member>| {
            let applied = member.consensus.progress().applied();
            member.serving_state() == ServingState::Serving && Some(applied + 8) >= accepted
        };
        cluster.all_running() && members.iter().all(is_caught_up)
    };
    if cluster.eventually(HEALTH_TIMEOUT, healthy).await {
        recorder.record(EventKind::Healthy);
    }
}

/// Cuts the power of all nodes at once, starts them again, and records what they still have of each acknowledged
/// command.
pub(crate) async fn power_cycle_and_inspect(cluster: &Arc<Cluster>) {
    let environment = &cluster.environment;
    for node in cluster.nodes() {
        cluster.cut_power(node);
    }
    cluster.start_all().await;
    let mut acknowledged: Vec<(u64, u64)> = Vec::new();
    let mut writes: BTreeMap<u64, (SecretRef, u64)> = BTreeMap::new();
    for event in environment.recorder.events() {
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
    let all_caught_up = |cluster: &Cluster| {
        let members = cluster.members();
        cluster.all_running()
            && members
                .iter()
                .all(|member| member.consensus.progress().applied() >= last)
    };
    cluster.eventually(HEALTH_TIMEOUT, all_caught_up).await;
    for member in cluster.members() {
        for (op, index) in &acknowledged {
            let written = writes.get(op).copied();
            environment.recorder.record(EventKind::Found {
                node: member.node,
                op: *op,
                applied: member.consensus.progress().applied() >= *index,
                chain: member.consensus.chain_at(*index).ok().flatten(),
                record: written.and_then(|(key, version)| stored_record_hash(&member, key, version)),
            });
        }
    }
}

/// Powers all machines off and records the content of their audit logs. Returns the faults found in the logs.
fn inspect_audit_logs(cluster: &Cluster) -> Vec<String> {
    let mut faults = Vec::new();
    for (node, machine) in &cluster.machines {
        cluster.cut_power(*node);
        if let Err(fault) = inspect_audit_log(machine, &cluster.environment) {
            faults.push(format!("the audit log of node {node}: {fault}"));
        }
    }
    faults
}

fn inspect_audit_log(machine: &Hardware, environment: &Environment) -> Result<(), BootError> {
    let log = machine.open_store(environment)?.audit()?;
    log.verify()?;
    record_audit_log(machine.node, &log, environment)
}

/// Returns the record hash that `member` stores for a version, if any.
fn stored_record_hash(member: &Member, key: SecretRef, version: u64) -> Option<Hash> {
    let reader = member.store.reader();
    let view = ViewAdapter::new(&reader);
    let path = Path::parse(&key.path()).ok()?;
    let (id, _) = query::secret_at(&view, member.roster.first_tenant, &path).ok()??;
    let (record, _) = query::version(&view, id, version).ok()??;
    record.record_hash.as_ref().try_into().ok()
}
