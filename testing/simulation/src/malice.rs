//! A node that lies, as leader or follower: how the honest nodes react, and what clients see.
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
use crate::limits::SETUP;
use crate::net::{Party, Rule};
use crate::run::work;
use crate::world::{World, simulate};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use symbolon_consensus::malice::{Lie, Lies};
use symbolon_crypto::Hash;
use symbolon_custody::malice::Lying;
use symbolon_node_core::Standing;
use symbolon_sabotage::Bug;
use symbolon_wire::seats::Seats;

/// The node that lies.
pub const LIAR: u16 = 3;
/// The follower that is lied to if only one is, or that is cut off until it needs a snapshot.
pub const VICTIM: u16 = 2;
/// Honest nodes whose histories differ notice it within this time (SECURITY.md, claim 22).
const NOTICED_WITHIN_MS: u64 = 1_000;

/// What the liar does.
#[derive(Debug, Clone, Default)]
pub struct Scenario {
    /// The lies that it tells the other nodes.
    pub lies: Vec<Lie>,
    /// It signs no heads.
    pub silent: bool,
    /// It shows each other node a different boot, and under it signs that node's own history.
    pub two_faced: bool,
    /// It drops every command that it gets.
    pub censors: bool,
    /// It is a follower, not the leader.
    pub follows: bool,
    /// The lie that it tells clients, one of `symbolon_custody::malice`.
    pub serves: Option<Bug>,
    /// Before the lies begin, the victim is cut off from the other nodes until it needs a snapshot.
    pub starved: bool,
    /// The honest nodes cannot reach each other for the first `for_ms`; the run then goes on for another `for_ms`.
    pub parted: bool,
    /// A seeded bug in all nodes, to show that the checks can fail.
    pub bug: Option<Bug>,
    /// How long it lies, virtual ms.
    pub for_ms: u64,
}

/// Result of a scenario.
#[derive(Debug, Default)]
pub struct ScenarioResult {
    /// Number of lies that were told.
    pub told: u64,
    /// How often clients named the liar.
    pub named: usize,
    /// Honest nodes that froze, and when, ms after the lies began.
    pub froze: BTreeMap<u16, u64>,
    /// Honest nodes that noticed that the liar's log differs from theirs, and when, ms after the lies began.
    pub noticed: BTreeMap<u16, u64>,
    /// How long two honest nodes with different histories both went on, ms: 0 if one froze before the other had applied
    /// its own; `None` if histories never differed.
    pub diverged_ms: Option<u64>,
    /// Honest nodes that serve at the end.
    pub serving: BTreeSet<u16>,
    /// Voting members at the end, according to all honest nodes.
    pub voters: BTreeSet<u16>,
    /// Writes that began and were acknowledged while it lied.
    pub acknowledged: usize,
    /// Writes that were acknowledged while it lied, and that no honest node has.
    pub lost: usize,
    /// Operations with unknown outcome.
    pub unknown: usize,
    /// Reads that returned a value while it lied.
    pub reads: usize,
    /// Snapshots that the victim installed.
    pub snapshots: usize,
    /// Violated invariants.
    pub violations: Vec<Violation>,
}

/// Plays a scenario.
///
/// # Errors
/// [`RunError`] if the cluster cannot be set up with the liar as its leader.
pub fn play(seed: u64, scenario: &Scenario) -> Result<ScenarioResult, RunError> {
    simulate(seed, scenario.bug, async {
        let liar = Liar {
            node: LIAR,
            lies: Lies::new(scenario.lies.clone()),
            silent: scenario.silent,
            two_faced: scenario.two_faced,
            censors: scenario.censors,
            spoils: false,
            serving: scenario.serves.and_then(Lying::telling).map(Arc::new),
        };
        let world = World::start(seed, 4, None, Some(liar.clone())).await?;
        perform(world, &liar.lies, scenario).await
    })?
}

async fn perform(world: World, lies: &Lies, scenario: &Scenario) -> Result<ScenarioResult, RunError> {
    let World {
        site, cluster, agents, ..
    } = world;
    lead_by(&cluster, |leader| (leader == LIAR) != scenario.follows).await?;
    let over = Arc::new(AtomicBool::new(false));
    let working: Vec<_> = agents
        .into_iter()
        .map(|agent| tokio::spawn(work(agent, Arc::clone(&over))))
        .collect();
    // By now there are secrets to read.
    tokio::time::sleep(Duration::from_secs(3)).await;
    if scenario.starved {
        starve(&cluster, VICTIM).await?;
    }
    let from = site.recorder.now();
    let began_ms = site.epoch.elapsed_ms();
    lies.begin();
    if scenario.parted {
        part(&cluster, Duration::from_millis(scenario.for_ms)).await;
    }
    let heard_ms = site.epoch.elapsed_ms();
    tokio::time::sleep(Duration::from_millis(scenario.for_ms)).await;
    over.store(true, Ordering::Relaxed);
    for one in working {
        // A panic shows in the history: that client's operation never ends.
        let _ = one.await;
    }
    let honest: BTreeSet<u16> = site.nodes().into_iter().filter(|node| *node != LIAR).collect();
    let mut played = ScenarioResult {
        told: lies.told(),
        serving: serving(&cluster, &honest),
        voters: voters(&cluster, &honest),
        ..ScenarioResult::default()
    };
    let events = site.recorder.events();
    played.count(&events, from, began_ms, &honest);
    played.judge(&events, &honest, heard_ms);
    Ok(played)
}

/// Waits until all nodes agree on a suitable leader. Any other leader is cut off, so that a new one is elected.
async fn lead_by(cluster: &Arc<Cluster>, will_do: impl Fn(u16) -> bool) -> Result<(), RunError> {
    let until = tokio::time::Instant::now() + SETUP;
    let agreed = |cluster: &Cluster| {
        let members = cluster.members();
        let leader = members.first().and_then(|member| member.leader());
        let same = members
            .iter()
            .all(|member| member.standing() == Standing::Serving && member.leader() == leader);
        leader.filter(|_| same)
    };
    while tokio::time::Instant::now() < until {
        match agreed(cluster) {
            Some(leader) if will_do(leader) => return Ok(()),
            Some(leader) => cut_off(cluster, leader, tokio::time::sleep(Duration::from_secs(2))).await,
            None => {}
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Err(RunError::Late {
        what: "the election that the scenario needs",
        within_s: SETUP.as_secs(),
    })
}

/// Cuts the honest nodes off from each other for `lasts`; the liar still reaches both.
async fn part(cluster: &Cluster, lasts: Duration) {
    let net = &cluster.site.net;
    let honest: Vec<u16> = cluster.site.others(LIAR);
    let ways = honest.iter().flat_map(|from| honest.iter().map(move |to| (*from, *to)));
    let cut = ways.filter(|(from, to)| from != to);
    let rules: Vec<_> = cut
        .map(|(from, to)| net.impose(Rule::Cut(Party::Node(from), Party::Node(to))))
        .collect();
    tokio::time::sleep(lasts).await;
    for rule in rules {
        net.lift(rule);
    }
}

/// Cuts a node off from the other nodes until `until` completes.
async fn cut_off<T>(cluster: &Cluster, node: u16, until: impl Future<Output = T>) -> T {
    let net = &cluster.site.net;
    let alone = cluster.site.others(node).into_iter().flat_map(|other| {
        let here = Party::Node(node);
        let there = Party::Node(other);
        [Rule::Cut(here, there), Rule::Cut(there, here)]
    });
    let rules: Vec<_> = alone.map(|rule| net.impose(rule)).collect();
    let done = until.await;
    for rule in rules {
        net.lift(rule);
    }
    done
}

/// Cuts a node off until the others have purged the entries that it lacks, so that it needs a snapshot.
async fn starve(cluster: &Cluster, node: u16) -> Result<(), RunError> {
    let gone = |cluster: &Cluster| {
        let statuses = cluster
            .members()
            .into_iter()
            .map(|one| (one.node, one.consensus.status()));
        let (own, others): (Vec<_>, Vec<_>) = statuses.partition(|(of, _)| *of == node);
        let last = own.first().map_or(0, |(_, status)| status.last);
        others.iter().all(|(_, status)| status.purged > Some(last))
    };
    if cut_off(cluster, node, cluster.eventually(SETUP, gone)).await {
        return Ok(());
    }
    Err(RunError::Late {
        what: "the snapshot that the scenario needs",
        within_s: SETUP.as_secs(),
    })
}

fn serving(cluster: &Cluster, honest: &BTreeSet<u16>) -> BTreeSet<u16> {
    let members = cluster.members().into_iter();
    let serving = members.filter(|member| honest.contains(&member.node) && member.standing() == Standing::Serving);
    serving.map(|member| member.node).collect()
}

/// Members that all honest nodes list as voters.
fn voters(cluster: &Cluster, honest: &BTreeSet<u16>) -> BTreeSet<u16> {
    let members = cluster.members().into_iter();
    let seen: Vec<BTreeSet<u16>> = members
        .filter(|member| honest.contains(&member.node))
        .map(|member| {
            let seats = Seats::of(&member.rosters);
            let voters = member.consensus.status().voters.into_iter();
            let seated = voters.filter_map(|seat| seats.holder(&member.roster, u16::try_from(seat).ok()?));
            seated.collect()
        })
        .collect();
    let all = seen
        .iter()
        .flatten()
        .filter(|voter| seen.iter().all(|one| one.contains(voter)));
    all.copied().collect()
}

impl ScenarioResult {
    fn count(&mut self, events: &[Event], from: usize, began_ms: u64, honest: &BTreeSet<u16>) {
        let mut acknowledged: BTreeSet<Hash> = BTreeSet::new();
        let mut there: BTreeSet<Hash> = BTreeSet::new();
        let mut writes: BTreeMap<u64, bool> = BTreeMap::new();
        for (place, event) in events.iter().enumerate() {
            let after_ms = event.at_ms.saturating_sub(began_ms);
            match &event.what {
                EventKind::Applied {
                    node,
                    entry: crate::history::Entry::Dealt(record),
                    ..
                } if honest.contains(node) => {
                    there.insert(*record);
                }
                EventKind::Called {
                    op,
                    call: crate::history::Call::Write { .. },
                    ..
                } => {
                    writes.insert(*op, place >= from);
                }
                EventKind::Named { node: LIAR, .. } => {
                    self.named += 1;
                }
                EventKind::Froze { node, .. } => {
                    self.froze.entry(*node).or_insert(after_ms);
                }
                EventKind::Outvoted { node: LIAR, by, .. } => {
                    self.noticed.entry(*by).or_insert(after_ms);
                }
                EventKind::TookOver { node: VICTIM, .. } if place >= from => self.snapshots += 1,
                EventKind::Answered { op, answer } if place >= from => match answer {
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
        self.lost = acknowledged.difference(&there).count();
    }

    /// `heard_ms`: when the honest nodes can reach each other.
    fn judge(&mut self, events: &[Event], honest: &BTreeSet<u16>, heard_ms: u64) {
        let longest = events.last().map_or(0, |event| event.at_ms);
        self.diverged_ms = both_went_on(events, honest, heard_ms, longest);
        if let Some(ms) = self.diverged_ms.filter(|ms| *ms > NOTICED_WITHIN_MS) {
            self.violations.push(Violation {
                invariant: "no two honest nodes with different histories both go on",
                detail: format!("they did for {ms} ms"),
            });
        }
        // Once the liar has parted the histories of two honest nodes, a client is right to say that one of them differs.
        let parted = self.diverged_ms.is_some();
        let differs = symbolon_client::Misdeed::OtherHistory.to_string();
        let found = check::despite_a_liar(events, LIAR).into_iter();
        self.violations
            .extend(found.filter(|one| !(parted && one.detail.ends_with(&differs))));
    }
}

/// The longest time, from `heard_ms` on, for which two honest nodes with different histories both went on, ms; `None`
/// if histories never differed.
fn both_went_on(events: &[Event], honest: &BTreeSet<u16>, heard_ms: u64, end_ms: u64) -> Option<u64> {
    let mut chains: BTreeMap<u64, BTreeMap<u16, Hash>> = BTreeMap::new();
    let mut frozen: BTreeSet<u16> = BTreeSet::new();
    let mut differ = false;
    let mut both_since: Option<u64> = None;
    let mut longest: Option<u64> = None;
    for event in events {
        match &event.what {
            EventKind::Applied { node, index, chain, .. } if honest.contains(node) => {
                let at = chains.entry(*index).or_default();
                at.insert(*node, *chain);
                differ |= at.values().any(|other| other != chain);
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
            longest = longest.max(Some(event.at_ms.saturating_sub(since.max(heard_ms))));
        }
    }
    if let Some(since) = both_since {
        longest = longest.max(Some(end_ms.saturating_sub(since.max(heard_ms))));
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixtures::applied;

    fn timed(whats: Vec<(u64, EventKind)>) -> Vec<Event> {
        whats.into_iter().map(|(at_ms, what)| Event { at_ms, what }).collect()
    }

    #[test]
    fn nodes_that_differ_count_until_one_of_them_freezes() {
        let honest = BTreeSet::from([1, 2]);
        let differ = vec![(10, applied(1, 5, 1)), (20, applied(2, 5, 2))];
        assert_eq!(both_went_on(&timed(differ.clone()), &honest, 0, 90), Some(70));
        assert_eq!(
            both_went_on(&timed(differ.clone()), &honest, 60, 90),
            Some(30),
            "heard later"
        );
        let frozen = [differ.clone(), vec![(50, EventKind::Froze { node: 2, index: 5 })]].concat();
        assert_eq!(both_went_on(&timed(frozen.clone()), &honest, 0, 90), Some(30));
        let thawed = [frozen, vec![(60, EventKind::Thawed { node: 2 })]].concat();
        assert_eq!(both_went_on(&timed(thawed), &honest, 0, 100), Some(40));
        let liar = vec![(10, applied(1, 5, 1)), (20, applied(LIAR, 5, 2))];
        assert_eq!(both_went_on(&timed(liar), &honest, 0, 90), None);
    }
}
