//! A scenario in which nodes are destroyed and replaced, are restored from old copies of their disks, or keep running
//! after their replacement. The usual faults are injected meanwhile, and agents write and read. At the end, any t nodes
//! must be enough to decrypt every secret.

use crate::check::{self, Violation};
use crate::cluster::{Cluster, SPARES};
use crate::faults::{self, FaultGenerator, ScheduledFault};
use crate::grants::SecretRef;
use crate::history::{EventKind, trace};
use crate::limits::HEALTH_TIMEOUT;
use crate::net::{Party, Rule};
use crate::rng::SeededRng;
use crate::run::{Report, heal, power_cycle_and_inspect, run_agent, wait_for_recovery};
use crate::workload::{Agent, Operator};
use crate::world::World;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use symbolon_node_core::{Member, status};
use symbolon_store::MemoryDisk;
use tokio::time::Instant;

/// How often nodes are lost in a run.
const ROUNDS: usize = 3;
/// The time by which all faults have ended, in virtual milliseconds.
const FAULT_PERIOD_MS: u64 = 600_000;
/// The range of the time between copying a disk and restoring the copy, in milliseconds.
const BACKUP_AGE_MS: (u64, u64) = (500, 6_000);
/// The time that a client needs to find the other nodes once some are unreachable.
const FAILOVER_TIME: Duration = Duration::from_secs(10);

/// The time limit for replacing nodes. A replacement that takes longer has outlasted all faults, and counts as failed.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_millis(FAULT_PERIOD_MS + 120_000);

/// Runs the scenario in a cluster that has started.
pub(crate) async fn run_scenario(world: World) -> Report {
    let World {
        environment: site,
        cluster,
        operator,
        mut agents,
        client_guard: _client_environment,
    } = world;
    let stop = Arc::new(AtomicBool::new(false));
    let clients = u16::try_from(agents.len()).unwrap_or_default();
    // This agent takes no part in the workload, and reads at the end.
    let mut reader = agents.remove(0);
    let workers = agents
        .into_iter()
        .map(|agent| tokio::spawn(run_agent(agent, Arc::clone(&stop))));
    let workers: Vec<_> = workers.collect();
    let fault_task = tokio::spawn(inject_faults(Arc::clone(&cluster), clients));
    let mut violations = lose_nodes(&cluster, &operator, &reader).await;
    fault_task.abort();
    heal(&cluster).await;
    wait_for_recovery(&cluster, &mut reader).await;
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        // A panic shows in the history: that client's operation never ends.
        let _ = worker.await;
    }

    // Check the invariants.
    violations.extend(wait_for_repair(&cluster).await);
    violations.extend(read_from_every_quorum(&cluster, &reader).await);
    power_cycle_and_inspect(&cluster).await;
    let start_violation = |detail: String| violation("a node starts from what its disk holds", detail);
    let start_errors = cluster.take_start_errors();
    violations.extend(start_errors.iter().map(|error| start_violation(error.to_string())));
    let events = site.recorder.events();
    violations.extend(check::run_with_losses(&events));
    Report {
        seed: site.seed,
        trace: trace(&events),
        virtual_ms: site.start_time.elapsed_ms(),
        violations,
        events,
    }
}

fn violation(invariant: &'static str, detail: String) -> Violation {
    Violation { invariant, detail }
}

/// Injects faults, one after the other, into the current nodes.
async fn inject_faults(cluster: Arc<Cluster>, clients: u16) {
    let began = Instant::now();
    let mut faults = FaultGenerator::new(cluster.environment.seed, FAULT_PERIOD_MS);
    while let Some(next) = faults.next(&cluster.nodes()) {
        tokio::time::sleep_until(began + Duration::from_millis(next.at_ms)).await;
        tokio::spawn(faults::inject(
            Arc::clone(&cluster),
            ScheduledFault { at_ms: 0, ..next },
            clients,
        ));
    }
}

/// Loses up to n − t nodes in each round, and waits each time until every node has its fragments again.
async fn lose_nodes(cluster: &Arc<Cluster>, operator: &Operator, reader: &Agent) -> Vec<Violation> {
    let roster = &cluster.environment.roster;
    let max_lost = roster.nodes.len() - usize::from(roster.threshold);
    let mut rng = SeededRng::new(cluster.environment.seed, "lost nodes");
    let mut spares = SPARES;
    for _ in 0..ROUNDS {
        let violations = wait_for_repair(cluster).await;
        if !violations.is_empty() {
            return violations;
        }
        let disks = cluster.nodes().into_iter().filter_map(|node| {
            let machine = cluster.machines.get(&node)?;
            Some((node, machine.disk.copy()))
        });
        let copies: BTreeMap<u16, MemoryDisk> = disks.collect();
        tokio::time::sleep(Duration::from_millis(rng.between(BACKUP_AGE_MS))).await;

        // Choose the nodes to lose.
        let mut lost = BTreeSet::new();
        let count = rng.between((1, u64::try_from(max_lost).unwrap_or(1)));
        while lost.len() < usize::try_from(count).unwrap_or(1) {
            lost.extend(rng.pick(&cluster.nodes()));
        }

        // Restore each of them from its copy, destroy it, or replace it while it runs.
        let mut replaced = Vec::new();
        for node in lost {
            let fate = rng.between((1, 5));
            let description = match fate {
                1 | 2 => "gets an old copy of its disk back",
                3 | 4 => "burns down",
                _ => "is replaced while it runs",
            };
            cluster
                .environment
                .recorder
                .record(EventKind::Fault(format!("node {node} {description}")));
            match fate {
                1 | 2 => restore_disk(cluster, node, &copies).await,
                3 | 4 => cluster.destroy(node),
                _ => {}
            }
            if fate > 2 {
                replaced.push(node);
            }
        }
        let joining: Vec<u16> = spares.by_ref().take(replaced.len()).collect();
        if !replaced.is_empty() {
            let replacing = replace(cluster, (operator, reader), &replaced, &joining);
            if tokio::time::timeout(REPLACEMENT_TIMEOUT, replacing).await.is_err() {
                let detail = format!("{replaced:?} by {joining:?}: {}", describe(cluster));
                return vec![violation("lost nodes are replaced", detail)];
            }
        }
    }
    wait_for_repair(cluster).await
}

/// Replaces nodes, and waits until the reader knows the new ones.
async fn replace(cluster: &Arc<Cluster>, (operator, reader): (&Operator, &Agent), leaving: &[u16], joining: &[u16]) {
    operator.replace(cluster, leaving, joining).await;
    // A client finds new nodes through those that it knows, before these are gone too.
    let is_unknown = |node: &u16| reader.client().roster().node(*node).is_none();
    while joining.iter().any(is_unknown) {
        // The call makes the client look for new nodes; its result does not matter.
        let _ = reader.client().successor().await;
        tokio::time::sleep(FAILOVER_TIME / 10).await;
    }
}

async fn restore_disk(cluster: &Arc<Cluster>, node: u16, copies: &BTreeMap<u16, MemoryDisk>) {
    cluster.cut_power(node);
    if let (Some(machine), Some(copy)) = (cluster.machines.get(&node), copies.get(&node)) {
        machine.disk.restore_from(copy);
    }
    cluster.start(node).await;
}

/// Waits until each node serves and has a proven fragment of every secret. Returns a violation on timeout.
async fn wait_for_repair(cluster: &Cluster) -> Vec<Violation> {
    let is_repaired = |member: &Arc<Member>| {
        let status = status(member);
        status.state == "serving" && status.fragments > 0 && status.fragments_missing + status.fragments_unproven == 0
    };
    let all_repaired = |cluster: &Cluster| cluster.all_running() && cluster.members().iter().all(is_repaired);
    if cluster.eventually(HEALTH_TIMEOUT * 3, all_repaired).await {
        return Vec::new();
    }
    vec![violation("each node has its fragments again", describe(cluster))]
}

/// Describes the state of each node.
fn describe(cluster: &Cluster) -> String {
    let describe = |member: Arc<Member>| {
        let status = status(&member);
        let missing = status.fragments_missing;
        let unproven = status.fragments_unproven;
        let node = member.node;
        let state = status.state;
        let reason = status.reason;
        let roster = status.roster_version;
        format!("node {node} {state} {reason}: roster {roster}, lacks {missing} fragments, cannot prove {unproven}")
    };
    let members: Vec<String> = cluster.members().into_iter().map(describe).collect();
    format!("of nodes {:?}: {}", cluster.nodes(), members.join("; "))
}

/// Reads all secrets from every subset of t nodes, and returns a violation for each read that fails or blames somebody.
async fn read_from_every_quorum(cluster: &Cluster, reader: &Agent) -> Vec<Violation> {
    let nodes = cluster.nodes();
    let excluded_count = nodes.len() - usize::from(cluster.environment.roster.threshold);
    let net = &cluster.environment.net;
    let client = Party::Client(reader.agent);
    let mut violations = Vec::new();
    for excluded in subsets(&nodes, excluded_count) {
        let cut = excluded.iter().map(|node| Party::Node(*node));
        let cut = cut.flat_map(|node| [Rule::Cut(client, node), Rule::Cut(node, client)]);
        let cut: Vec<_> = cut.map(|rule| net.add_rule(rule)).collect();
        tokio::time::sleep(FAILOVER_TIME).await;
        for key in SecretRef::all() {
            let path = key.path();
            let problem = match reader.client().get(&path, None, "").await {
                Ok(opened) if opened.culprits.is_empty() => continue,
                Err(error) if is_not_found(&error) => continue,
                Ok(opened) => format!("{:?}", opened.culprits),
                Err(error) => error.to_string(),
            };
            let detail = format!("{path} without nodes {excluded:?}: {problem}");
            violations.push(violation("any t nodes open everything", detail));
        }
        cut.into_iter().for_each(|rule| net.remove_rule(rule));
    }
    violations
}

/// Returns whether the error means that the version was deleted or never written.
fn is_not_found(error: &symbolon_client::Error) -> bool {
    error.code == symbolon_client::Code::NotFound
}

/// Returns all subsets of `nodes` that have `size` elements.
fn subsets(nodes: &[u16], size: usize) -> Vec<Vec<u16>> {
    match (size, nodes.split_first()) {
        (0, _) => vec![Vec::new()],
        (_, None) => Vec::new(),
        (_, Some((first, rest))) => {
            let mut result = subsets(rest, size - 1);
            result.iter_mut().for_each(|subset| subset.push(*first));
            result.extend(subsets(rest, size));
            result
        }
    }
}
