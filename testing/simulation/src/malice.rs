//! Scenarios with a malicious leader or follower (the liar). They test how the honest nodes react, and what clients
//! see.
//!
//! The liar runs the same code as the others, but its outgoing messages are altered ([`symbolon_consensus::malice`]).
//! It never freezes, and it signs heads of its true log or none, unless it is [two-faced](Scenario::two_faced).
//! Whatever it does, these must hold: two honest nodes with different histories do not both go on for longer than a
//! second once they can reach each other; no client reads a value that nobody wrote, or two values of one version;
//! fewer than t fragments leave without t permits; and reads are linearizable, except that the liar's acknowledgements
//! prove nothing.

use crate::check::{self, Violation};
use crate::cluster::Cluster;
use crate::environment::Liar;
use crate::error::RunError;
use crate::history::{Answer, Event, EventKind};
use crate::limits::SETUP_TIMEOUT;
use crate::net::{Party, Rule};
use crate::run::run_agent;
use crate::world::{World, simulate};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use symbolon_consensus::malice::{Lie, Lies};
use symbolon_crypto::Hash;
use symbolon_custody::malice::LyingNode;
use symbolon_node_core::ServingState;
use symbolon_sabotage::Bug;
use symbolon_wire::seats::Seats;

/// The node that lies.
pub const LIAR: u16 = 3;
/// The follower that is the target of lies aimed at one node, or that is cut off until it needs a snapshot.
pub const VICTIM: u16 = 2;
/// The time within which honest nodes must notice that their histories differ, in milliseconds (SECURITY.md, claim 22).
const DETECTION_LIMIT_MS: u64 = 1_000;

/// The behaviour of the malicious node in one scenario.
#[derive(Debug, Clone, Default)]
pub struct Scenario {
    /// The lies that the malicious node tells the other nodes.
    pub lies: Vec<Lie>,
    /// Whether the malicious node signs no heads.
    pub silent: bool,
    /// Whether the malicious node shows each other node a different boot, and under it signs that node's own history.
    pub two_faced: bool,
    /// Whether the malicious node drops every command that it gets.
    pub censors: bool,
    /// Whether the malicious node is a follower instead of the leader.
    pub is_follower: bool,
    /// The lie that the malicious node tells clients, one of `symbolon_custody::malice`.
    pub lie_to_clients: Option<Bug>,
    /// Whether the victim is cut off from the other nodes, before the lies begin, until it needs a snapshot.
    pub victim_needs_snapshot: bool,
    /// Whether the honest nodes cannot reach each other for the first `duration_ms`. The run then continues for another
    /// `duration_ms`.
    pub partitioned: bool,
    /// A seeded bug in all nodes, to show that the checks can fail.
    pub bug: Option<Bug>,
    /// How long the malicious node lies, in virtual milliseconds.
    pub duration_ms: u64,
}

/// Result of a scenario.
#[derive(Debug, Default)]
pub struct ScenarioResult {
    /// The number of lies that the malicious node told.
    pub lie_count: u64,
    /// How often clients reported the malicious node.
    pub client_reports: usize,
    /// Honest nodes that froze, and when, ms after the lies began.
    pub froze: BTreeMap<u16, u64>,
    /// Honest nodes that noticed that the liar's log differs from theirs, and when, ms after the lies began.
    pub noticed: BTreeMap<u16, u64>,
    /// How long two honest nodes with different histories both kept running, in milliseconds. It is 0 if one froze
    /// before the other had applied its own history, and `None` if histories never differed.
    pub diverged_ms: Option<u64>,
    /// Honest nodes that serve at the end.
    pub serving: BTreeSet<u16>,
    /// Voting members at the end, according to all honest nodes.
    pub voters: BTreeSet<u16>,
    /// The number of writes that began and were acknowledged while the malicious node lied.
    pub acknowledged: usize,
    /// The number of writes that were acknowledged while the malicious node lied, and that no honest node has.
    pub lost: usize,
    /// The number of operations with unknown outcome.
    pub unknown: usize,
    /// The number of reads that returned a value while the malicious node lied.
    pub reads: usize,
    /// The number of snapshots that the victim installed.
    pub snapshots: usize,
    /// Violated invariants.
    pub violations: Vec<Violation>,
}

/// Runs a scenario with one malicious node.
///
/// # Errors
/// [`RunError`] if the cluster cannot be set up with the liar as its leader.
pub fn run_scenario(seed: u64, scenario: &Scenario) -> Result<ScenarioResult, RunError> {
    simulate(seed, scenario.bug, async {
        let liar = Liar {
            node: LIAR,
            lies: Lies::new(scenario.lies.clone()),
            silent: scenario.silent,
            two_faced: scenario.two_faced,
            censors: scenario.censors,
            corrupts_repairs: false,
            lie_to_clients: scenario.lie_to_clients.and_then(LyingNode::for_lie).map(Arc::new),
        };
        let world = World::start(seed, 4, None, Some(liar.clone())).await?;
        run_in_world(world, &liar.lies, scenario).await
    })?
}

async fn run_in_world(world: World, lies: &Lies, scenario: &Scenario) -> Result<ScenarioResult, RunError> {
    let World {
        environment: site,
        cluster,
        agents,
        ..
    } = world;
    elect_leader(&cluster, |leader| (leader == LIAR) != scenario.is_follower).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let workers: Vec<_> = agents
        .into_iter()
        .map(|agent| tokio::spawn(run_agent(agent, Arc::clone(&stop))))
        .collect();
    // By now there are secrets to read.
    tokio::time::sleep(Duration::from_secs(3)).await;
    if scenario.victim_needs_snapshot {
        force_snapshot(&cluster, VICTIM).await?;
    }
    let from = site.recorder.next_position();
    let began_ms = site.start_time.elapsed_ms();
    lies.begin();
    if scenario.partitioned {
        partition_honest_nodes(&cluster, Duration::from_millis(scenario.duration_ms)).await;
    }
    let reconnected_ms = site.start_time.elapsed_ms();
    tokio::time::sleep(Duration::from_millis(scenario.duration_ms)).await;
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        // A panic shows in the history: that client's operation never ends.
        let _ = worker.await;
    }
    let honest: BTreeSet<u16> = site.nodes().into_iter().filter(|node| *node != LIAR).collect();
    let mut result = ScenarioResult {
        lie_count: lies.lie_count(),
        serving: serving(&cluster, &honest),
        voters: voters(&cluster, &honest),
        ..ScenarioResult::default()
    };
    let events = site.recorder.events();
    result.count_events(&events, from, began_ms, &honest);
    result.check_invariants(&events, &honest, reconnected_ms);
    Ok(result)
}

/// Waits until all nodes agree on a suitable leader. Any other leader is cut off, so that a new one is elected.
async fn elect_leader(cluster: &Arc<Cluster>, is_suitable: impl Fn(u16) -> bool) -> Result<(), RunError> {
    let deadline = tokio::time::Instant::now() + SETUP_TIMEOUT;
    let agreed_leader = |cluster: &Cluster| {
        let members = cluster.members();
        let leader = members.first().and_then(|member| member.leader());
        let same = members
            .iter()
            .all(|member| member.serving_state() == ServingState::Serving && member.leader() == leader);
        leader.filter(|_| same)
    };
    while tokio::time::Instant::now() < deadline {
        match agreed_leader(cluster) {
            Some(leader) if is_suitable(leader) => return Ok(()),
            Some(leader) => cut_off(cluster, leader, tokio::time::sleep(Duration::from_secs(2))).await,
            None => {}
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Err(RunError::Late {
        what: "the election that the scenario needs",
        within_s: SETUP_TIMEOUT.as_secs(),
    })
}

/// Cuts the honest nodes off from each other for `duration`. The malicious node still reaches both.
async fn partition_honest_nodes(cluster: &Cluster, duration: Duration) {
    let net = &cluster.environment.net;
    let honest: Vec<u16> = cluster.environment.others(LIAR);
    let pairs = honest.iter().flat_map(|from| honest.iter().map(move |to| (*from, *to)));
    let cut = pairs.filter(|(from, to)| from != to);
    let rules: Vec<_> = cut
        .map(|(from, to)| net.add_rule(Rule::Cut(Party::Node(from), Party::Node(to))))
        .collect();
    tokio::time::sleep(duration).await;
    for rule in rules {
        net.remove_rule(rule);
    }
}

/// Cuts a node off from the other nodes until `until` completes.
async fn cut_off<T>(cluster: &Cluster, node: u16, until: impl Future<Output = T>) -> T {
    let net = &cluster.environment.net;
    let cuts = cluster.environment.others(node).into_iter().flat_map(|other| {
        let here = Party::Node(node);
        let there = Party::Node(other);
        [Rule::Cut(here, there), Rule::Cut(there, here)]
    });
    let rules: Vec<_> = cuts.map(|rule| net.add_rule(rule)).collect();
    let output = until.await;
    for rule in rules {
        net.remove_rule(rule);
    }
    output
}

/// Cuts a node off until the others have purged the entries that it lacks, so that it needs a snapshot.
async fn force_snapshot(cluster: &Cluster, node: u16) -> Result<(), RunError> {
    let entries_purged = |cluster: &Cluster| {
        let statuses = cluster
            .members()
            .into_iter()
            .map(|member| (member.node, member.consensus.status()));
        let (victim, others): (Vec<_>, Vec<_>) = statuses.partition(|(index, _)| *index == node);
        let last = victim.first().map_or(0, |(_, status)| status.last);
        others.iter().all(|(_, status)| status.purged > Some(last))
    };
    if cut_off(cluster, node, cluster.eventually(SETUP_TIMEOUT, entries_purged)).await {
        return Ok(());
    }
    Err(RunError::Late {
        what: "the snapshot that the scenario needs",
        within_s: SETUP_TIMEOUT.as_secs(),
    })
}

fn serving(cluster: &Cluster, honest: &BTreeSet<u16>) -> BTreeSet<u16> {
    let members = cluster.members().into_iter();
    let serving =
        members.filter(|member| honest.contains(&member.node) && member.serving_state() == ServingState::Serving);
    serving.map(|member| member.node).collect()
}

/// Returns the members that all honest nodes list as voters.
fn voters(cluster: &Cluster, honest: &BTreeSet<u16>) -> BTreeSet<u16> {
    let members = cluster.members().into_iter();
    let voter_sets: Vec<BTreeSet<u16>> = members
        .filter(|member| honest.contains(&member.node))
        .map(|member| {
            let seats = Seats::of(&member.rosters);
            let voters = member.consensus.status().voters.into_iter();
            let seated = voters.filter_map(|seat| seats.holder(&member.roster, u16::try_from(seat).ok()?));
            seated.collect()
        })
        .collect();
    let common = voter_sets
        .iter()
        .flatten()
        .filter(|voter| voter_sets.iter().all(|voters| voters.contains(voter)));
    common.copied().collect()
}

impl ScenarioResult {
    fn count_events(&mut self, events: &[Event], from: usize, began_ms: u64, honest: &BTreeSet<u16>) {
        let mut acknowledged: BTreeSet<Hash> = BTreeSet::new();
        let mut applied_records: BTreeSet<Hash> = BTreeSet::new();
        let mut writes: BTreeMap<u64, bool> = BTreeMap::new();
        for (position, event) in events.iter().enumerate() {
            let after_ms = event.at_ms.saturating_sub(began_ms);
            match &event.what {
                EventKind::Applied {
                    node,
                    entry: crate::history::Entry::Dealt(record),
                    ..
                } if honest.contains(node) => {
                    applied_records.insert(*record);
                }
                EventKind::Called {
                    op,
                    call: crate::history::Call::Write { .. },
                    ..
                } => {
                    writes.insert(*op, position >= from);
                }
                EventKind::Named { node: LIAR, .. } => {
                    self.client_reports += 1;
                }
                EventKind::Froze { node, .. } => {
                    self.froze.entry(*node).or_insert(after_ms);
                }
                EventKind::Outvoted { node: LIAR, by, .. } => {
                    self.noticed.entry(*by).or_insert(after_ms);
                }
                EventKind::TookOver { node: VICTIM, .. } if position >= from => self.snapshots += 1,
                EventKind::Answered { op, answer } if position >= from => match answer {
                    Answer::Done { record, .. } => {
                        acknowledged.extend(*record);
                        self.acknowledged += usize::from(writes.get(op) == Some(&true));
                    }
                    Answer::Value { .. } => self.reads += 1,
                    Answer::Unknown => self.unknown += 1,
                    _ => {}
                },
                _ => {}
            }
        }
        self.lost = acknowledged.difference(&applied_records).count();
    }

    /// Checks the invariants and stores the violations. `reconnected_ms` is the time from which the honest nodes can
    /// reach each other.
    fn check_invariants(&mut self, events: &[Event], honest: &BTreeSet<u16>, reconnected_ms: u64) {
        let end_ms = events.last().map_or(0, |event| event.at_ms);
        self.diverged_ms = longest_divergence_ms(events, honest, reconnected_ms, end_ms);
        if let Some(ms) = self.diverged_ms.filter(|ms| *ms > DETECTION_LIMIT_MS) {
            self.violations.push(Violation {
                invariant: "no two honest nodes with different histories both go on",
                detail: format!("they did for {ms} ms"),
            });
        }
        // Once the liar has made the histories of two honest nodes diverge, a client is right to say that one of them
        // differs.
        let diverged = self.diverged_ms.is_some();
        let differs = symbolon_client::Misdeed::OtherHistory.to_string();
        let violations = check::run_with_liar(events, LIAR).into_iter();
        self.violations
            .extend(violations.filter(|violation| !(diverged && violation.detail.ends_with(&differs))));
    }
}

/// Returns the longest time, from `reconnected_ms` on, for which two honest nodes with different histories both kept
/// running, in milliseconds. Returns `None` if histories never differed.
fn longest_divergence_ms(events: &[Event], honest: &BTreeSet<u16>, reconnected_ms: u64, end_ms: u64) -> Option<u64> {
    let mut chains: BTreeMap<u64, BTreeMap<u16, Hash>> = BTreeMap::new();
    let mut frozen: BTreeSet<u16> = BTreeSet::new();
    let mut differ = false;
    let mut both_since: Option<u64> = None;
    let mut longest: Option<u64> = None;
    for event in events {
        match &event.what {
            EventKind::Applied { node, index, chain, .. } if honest.contains(node) => {
                let chains_at_index = chains.entry(*index).or_default();
                chains_at_index.insert(*node, *chain);
                differ |= chains_at_index.values().any(|other| other != chain);
            }
            EventKind::Froze { node, .. } if honest.contains(node) => {
                frozen.insert(*node);
            }
            EventKind::Thawed { node } => {
                frozen.remove(node);
            }
            _ => {}
        }
        if differ {
            longest = longest.max(Some(0));
        }
        let both = differ && honest.difference(&frozen).count() > 1;
        if both {
            both_since.get_or_insert(event.at_ms);
        } else if let Some(since) = both_since.take() {
            longest = longest.max(Some(event.at_ms.saturating_sub(since.max(reconnected_ms))));
        }
    }
    if let Some(since) = both_since {
        longest = longest.max(Some(end_ms.saturating_sub(since.max(reconnected_ms))));
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixtures::applied;

    fn timed(events: Vec<(u64, EventKind)>) -> Vec<Event> {
        events.into_iter().map(|(at_ms, what)| Event { at_ms, what }).collect()
    }

    #[test]
    fn nodes_that_differ_count_until_one_of_them_freezes() {
        let honest = BTreeSet::from([1, 2]);
        let differ = vec![(10, applied(1, 5, 1)), (20, applied(2, 5, 2))];
        assert_eq!(longest_divergence_ms(&timed(differ.clone()), &honest, 0, 90), Some(70));
        assert_eq!(
            longest_divergence_ms(&timed(differ.clone()), &honest, 60, 90),
            Some(30),
            "heard later"
        );
        let frozen = [differ.clone(), vec![(50, EventKind::Froze { node: 2, index: 5 })]].concat();
        assert_eq!(longest_divergence_ms(&timed(frozen.clone()), &honest, 0, 90), Some(30));
        let thawed = [frozen, vec![(60, EventKind::Thawed { node: 2 })]].concat();
        assert_eq!(longest_divergence_ms(&timed(thawed), &honest, 0, 100), Some(40));
        let liar = vec![(10, applied(1, 5, 1)), (20, applied(LIAR, 5, 2))];
        assert_eq!(longest_divergence_ms(&timed(liar), &honest, 0, 90), None);
    }
}
