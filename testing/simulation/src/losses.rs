//! Nodes die for good and are replaced, others get old copies of their disks back, and replaced ones run on: all under the
//! faults of every run, while agents write and read. At the end, any t nodes open everything.

use crate::check::{self, Violation};
use crate::cluster::{Cluster, SPARES};
use crate::faults::{self, Faults, Scheduled};
use crate::grants::Key;
use crate::history::{EventKind, trace};
use crate::limits::HEALTH_WITHIN;
use crate::net::{Party, Rule};
use crate::rng::Dice;
use crate::run::{Report, heal, lose_power, recover, work};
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
/// Faults end by then at the latest, virtual ms.
const FAULTS_MS: u64 = 600_000;
/// Time between a copy of a disk and its return, ms.
const COPIED_MS: (u64, u64) = (500, 6_000);
/// A client finds the other nodes within this time once some cannot be reached.
const FOUND_WITHIN: Duration = Duration::from_secs(10);

/// A replacement that takes longer has failed: it has outlasted all faults.
const REPLACED_WITHIN: Duration = Duration::from_millis(FAULTS_MS + 120_000);

/// Plays one run in a cluster that has started.
pub(crate) async fn play(world: World) -> Report {
    let World {
        site,
        cluster,
        operator,
        mut agents,
        clients: _surroundings,
    } = world;
    let over = Arc::new(AtomicBool::new(false));
    let clients = u16::try_from(agents.len()).unwrap_or_default();
    // It takes no part in the workload, and reads at the end.
    let mut reader = agents.remove(0);
    let working = agents
        .into_iter()
        .map(|agent| tokio::spawn(work(agent, Arc::clone(&over))));
    let working: Vec<_> = working.collect();
    let striking = tokio::spawn(strike(Arc::clone(&cluster), clients));
    let mut violations = lose_nodes(&cluster, &operator, &reader).await;
    striking.abort();
    heal(&cluster).await;
    recover(&cluster, &mut reader).await;
    over.store(true, Ordering::Relaxed);
    for one in working {
        // A panic shows in the history: that client's operation never ends.
        let _ = one.await;
    }
    violations.extend(whole(&cluster).await);
    violations.extend(open_everything(&cluster, &reader).await);
    lose_power(&cluster).await;
    let broken = |detail: String| violation("a node starts from what its disk holds", detail);
    let troubles = cluster.troubles();
    violations.extend(troubles.iter().map(|trouble| broken(trouble.to_string())));
    let events = site.recorder.events();
    violations.extend(check::despite_losses(&events));
    Report {
        seed: site.seed,
        trace: trace(&events),
        virtual_ms: site.epoch.elapsed_ms(),
        violations,
        events,
    }
}

fn violation(invariant: &'static str, detail: String) -> Violation {
    Violation { invariant, detail }
}

/// Faults, one after the other, at nodes that are there.
async fn strike(cluster: Arc<Cluster>, clients: u16) {
    let began = Instant::now();
    let mut faults = Faults::new(cluster.site.seed, FAULTS_MS);
    while let Some(next) = faults.next(&cluster.nodes()) {
        tokio::time::sleep_until(began + Duration::from_millis(next.at_ms)).await;
        tokio::spawn(faults::play(
            Arc::clone(&cluster),
            Scheduled { at_ms: 0, ..next },
            clients,
        ));
    }
}

/// Loses up to n − t nodes at a time, and waits each time until the cluster is whole.
async fn lose_nodes(cluster: &Arc<Cluster>, operator: &Operator, reader: &Agent) -> Vec<Violation> {
    let roster = &cluster.site.roster;
    let most = roster.nodes.len() - usize::from(roster.threshold);
    let mut dice = Dice::new(cluster.site.seed, "lost nodes");
    let mut spares = SPARES;
    for _ in 0..ROUNDS {
        let late = whole(cluster).await;
        if !late.is_empty() {
            return late;
        }
        let disks = cluster.nodes().into_iter().filter_map(|node| {
            let machine = cluster.machines.get(&node)?;
            Some((node, machine.disk.copy()))
        });
        let copies: BTreeMap<u16, MemoryDisk> = disks.collect();
        tokio::time::sleep(Duration::from_millis(dice.between(COPIED_MS))).await;
        let mut lost = BTreeSet::new();
        let count = dice.between((1, u64::try_from(most).unwrap_or(1)));
        while lost.len() < usize::try_from(count).unwrap_or(1) {
            lost.extend(dice.pick(&cluster.nodes()));
        }
        let mut replaced = Vec::new();
        for node in lost {
            let fate = dice.between((1, 5));
            let what = match fate {
                1 | 2 => "gets an old copy of its disk back",
                3 | 4 => "burns down",
                _ => "is replaced while it runs",
            };
            cluster
                .site
                .recorder
                .note(EventKind::Fault(format!("node {node} {what}")));
            match fate {
                1 | 2 => put_back(cluster, node, &copies).await,
                3 | 4 => cluster.burn(node),
                _ => {}
            }
            if fate > 2 {
                replaced.push(node);
            }
        }
        let joining: Vec<u16> = spares.by_ref().take(replaced.len()).collect();
        if !replaced.is_empty() {
            let replacing = replace(cluster, (operator, reader), &replaced, &joining);
            if tokio::time::timeout(REPLACED_WITHIN, replacing).await.is_err() {
                let detail = format!("{replaced:?} by {joining:?}: {}", describe(cluster));
                return vec![violation("lost nodes are replaced", detail)];
            }
        }
    }
    whole(cluster).await
}

/// Replaces nodes, and waits until the reader knows the new ones.
async fn replace(cluster: &Arc<Cluster>, (operator, reader): (&Operator, &Agent), leaving: &[u16], joining: &[u16]) {
    operator.replace(cluster, leaving, joining).await;
    // A client finds new nodes through those that it knows, before these are gone too.
    let is_unknown = |node: &u16| reader.client().roster().node(*node).is_none();
    while joining.iter().any(is_unknown) {
        // The call makes the client look for new nodes; its result does not matter.
        let _ = reader.client().successor().await;
        tokio::time::sleep(FOUND_WITHIN / 10).await;
    }
}

async fn put_back(cluster: &Arc<Cluster>, node: u16, copies: &BTreeMap<u16, MemoryDisk>) {
    cluster.cut_power(node);
    if let (Some(machine), Some(copy)) = (cluster.machines.get(&node), copies.get(&node)) {
        machine.disk.put_back(copy);
    }
    cluster.start(node).await;
}

/// Waits until each node serves and has a proven fragment of everything.
async fn whole(cluster: &Cluster) -> Vec<Violation> {
    let is_whole = |member: &Arc<Member>| {
        let status = status(member);
        status.state == "serving" && status.fragments > 0 && status.fragments_missing + status.fragments_unproven == 0
    };
    let all = |cluster: &Cluster| cluster.complete() && cluster.members().iter().all(is_whole);
    if cluster.eventually(HEALTH_WITHIN * 3, all).await {
        return Vec::new();
    }
    vec![violation("each node has its fragments again", describe(cluster))]
}

/// Says how each node stands.
fn describe(cluster: &Cluster) -> String {
    let describe = |member: Arc<Member>| {
        let status = status(&member);
        let missing = status.fragments_missing;
        let unproven = status.fragments_unproven;
        let node = member.node;
        let state = status.state;
        let waits = status.reason;
        let roster = status.roster_version;
        format!("node {node} {state} {waits}: roster {roster}, lacks {missing} fragments, cannot prove {unproven}")
    };
    let members: Vec<String> = cluster.members().into_iter().map(describe).collect();
    format!("of nodes {:?}: {}", cluster.nodes(), members.join("; "))
}

/// Reads all secrets from each t nodes alone.
async fn open_everything(cluster: &Cluster, reader: &Agent) -> Vec<Violation> {
    let nodes = cluster.nodes();
    let away = nodes.len() - usize::from(cluster.site.roster.threshold);
    let net = &cluster.site.net;
    let client = Party::Client(reader.agent);
    let mut found = Vec::new();
    for away in subsets(&nodes, away) {
        let cut = away.iter().map(|node| Party::Node(*node));
        let cut = cut.flat_map(|node| [Rule::Cut(client, node), Rule::Cut(node, client)]);
        let cut: Vec<_> = cut.map(|rule| net.impose(rule)).collect();
        tokio::time::sleep(FOUND_WITHIN).await;
        for key in Key::all() {
            let path = key.path();
            let told = match reader.client().get(&path, None, "").await {
                Ok(opened) if opened.culprits.is_empty() => continue,
                Err(error) if is_gone(&error) => continue,
                Ok(opened) => format!("{:?}", opened.culprits),
                Err(error) => error.to_string(),
            };
            let detail = format!("{path} without nodes {away:?}: {told}");
            found.push(violation("any t nodes open everything", detail));
        }
        cut.into_iter().for_each(|rule| net.lift(rule));
    }
    found
}

/// Whether somebody has deleted the version, or never written one.
fn is_gone(error: &symbolon_client::Error) -> bool {
    error.code == symbolon_client::Code::NotFound
}

/// All subsets of this size.
fn subsets(of: &[u16], size: usize) -> Vec<Vec<u16>> {
    match (size, of.split_first()) {
        (0, _) => vec![Vec::new()],
        (_, None) => Vec::new(),
        (_, Some((first, rest))) => {
            let mut with = subsets(rest, size - 1);
            with.iter_mut().for_each(|subset| subset.push(*first));
            with.extend(subsets(rest, size));
            with
        }
    }
}
