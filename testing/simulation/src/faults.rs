//! The faults of a run and their times, drawn from the seed before the run begins.

use crate::cluster::Cluster;
use crate::history::EventKind;
use crate::limits::{CLOCK_SKEW_MAX_MS, NODES, SYNC_DELAY};
use crate::net::{Party, Rule};
use crate::rng::SeededRng;
use std::sync::Arc;
use std::time::Duration;

/// How long a node is down while its failed disk is replaced.
const DISK_SWAP_TIME: Duration = Duration::from_millis(100);
/// The size of a clock jump: one hour, in milliseconds.
const HOUR_MS: i64 = 3_600_000;
/// The longest time for which one node's clock is wrong, in milliseconds.
const CLOCK_FAULT_MAX_MS: u64 = 90_000;

/// A fault that the simulation injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// A node loses power, and with it its unsynced data.
    PowerCut(u16),
    /// All nodes lose power at once.
    PowerCutEverywhere,
    /// A node loses power right after its next fragment has left it.
    PowerCutAfterRelease(u16),
    /// A node and the other nodes cannot reach each other; clients still reach it.
    Isolated(u16),
    /// A node gets no messages from the other nodes.
    Deaf(u16),
    /// The other nodes get no messages from a node.
    Mute(u16),
    /// A node cannot reach any other party, nor be reached.
    Unplugged(u16),
    /// No message gets from the first node to the second.
    CutWay(u16, u16),
    /// Every message between a node and the other nodes takes this much longer, ms.
    Slow(u16, u64),
    /// Messages from the first node to the second take this much longer, ms.
    SlowWay(u16, u16, u64),
    /// This percentage of all messages gets lost.
    Lossy(u64),
    /// This percentage of all requests is delivered twice.
    Twice(u64),
    /// A node's disk takes this long for a sync, ms.
    SlowDisk(u16, u64),
    /// A node's disk fails its syncs, until the node restarts with a working one.
    BadDisk(u16),
    /// A node's disk is full except for its reserved space.
    FullDisk(u16),
    /// A node's wall clock is off by this much, ms.
    ClockOff(u16, i64),
    /// A node's wall clock stands still.
    ClockStill(u16),
    /// The wall clocks of all nodes are off by this much, ms. Never ahead: log time would follow them permanently.
    ClocksOff(i64),
    /// The wall clocks of all nodes stand still.
    ClocksStill,
    /// A node starts an election although no node is missing.
    Election(u16),
}

/// A fault, when it begins and how long it lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScheduledFault {
    /// The start of the fault, in virtual milliseconds after the workload began.
    pub at_ms: u64,
    /// The duration of the fault, in milliseconds.
    pub duration_ms: u64,
    /// The fault.
    pub fault: Fault,
}

/// Generates the faults of a run that lasts `run_ms`. All of them end within the run.
pub fn schedule(seed: u64, run_ms: u64) -> Vec<ScheduledFault> {
    let nodes: Vec<u16> = (1..=NODES).collect();
    let mut faults = FaultGenerator::new(seed, run_ms);
    std::iter::from_fn(|| faults.next(&nodes)).collect()
}

/// A seeded generator of the faults of one run.
pub(crate) struct FaultGenerator {
    rng: SeededRng,
    at_ms: u64,
    run_ms: u64,
    clock_fault_end_ms: u64,
}

impl FaultGenerator {
    /// Creates the generator for a run that lasts `run_ms`.
    pub(crate) fn new(seed: u64, run_ms: u64) -> Self {
        let mut rng = SeededRng::new(seed, "faults");
        Self {
            at_ms: rng.between((200, 1_000)),
            run_ms,
            clock_fault_end_ms: 0,
            rng,
        }
    }

    /// Returns the next fault, which affects some of `nodes`, or `None` once the run's time is up.
    pub(crate) fn next(&mut self, nodes: &[u16]) -> Option<ScheduledFault> {
        let Self {
            rng: dice,
            at_ms: next_ms,
            run_ms: for_ms,
            clock_fault_end_ms: clocks_right_from_ms,
        } = self;
        let (at_ms, for_ms) = (*next_ms, *for_ms);
        if at_ms >= for_ms {
            return None;
        }
        // Only one clock fault at a time: if t clocks are ahead by the same amount, log time follows them permanently.
        let fault = loop {
            let fault = random_fault(dice, nodes);
            if !fault.affects_clocks() || at_ms >= *clocks_right_from_ms {
                break fault;
            }
        };
        let duration_ms = match fault {
            // Some outages are long enough to require an election or a snapshot.
            Fault::PowerCut(_) | Fault::PowerCutEverywhere | Fault::PowerCutAfterRelease(_) => {
                dice.between((50, 4_000))
            }
            // Some last until the clock and log time differ by more than is tolerated, if the run is long enough.
            Fault::ClockOff(..) | Fault::ClockStill(_) => dice.between((1_000, CLOCK_FAULT_MAX_MS)),
            _ => dice.between((200, 4_000)),
        };
        if fault.affects_clocks() {
            *clocks_right_from_ms = at_ms + duration_ms;
        }
        *next_ms += dice.between((200, 2_500));
        Some(ScheduledFault {
            at_ms,
            duration_ms: duration_ms.min(for_ms - at_ms),
            fault,
        })
    }
}

fn random_fault(rng: &mut SeededRng, nodes: &[u16]) -> Fault {
    let a = rng.pick(nodes).copied().unwrap_or(1);
    let after = nodes.iter().skip_while(|node| **node != a).nth(1);
    let b = after.or(nodes.first()).copied().unwrap_or(a);
    let (from, to) = if rng.percent(50) { (a, b) } else { (b, a) };
    match rng.between((1, 100)) {
        1..=12 => Fault::PowerCut(a),
        13..=14 => Fault::BadDisk(a),
        15..=18 => Fault::PowerCutEverywhere,
        19..=30 => Fault::PowerCutAfterRelease(a),
        31..=40 => Fault::Isolated(a),
        41..=46 => Fault::Deaf(a),
        47..=52 => Fault::Mute(a),
        53..=54 => Fault::FullDisk(a),
        55..=59 => Fault::Unplugged(a),
        60..=66 => Fault::CutWay(from, to),
        67..=72 => Fault::Slow(a, rng.between((20, 600))),
        73..=79 => Fault::SlowWay(from, to, rng.between((50, 1_800))),
        80..=84 => Fault::Lossy(rng.between((2, 25))),
        85..=88 => Fault::Twice(rng.between((5, 50))),
        89..=93 => Fault::SlowDisk(a, rng.between((10, 400))),
        94..=96 => {
            let offset_ms = match rng.percent(50) {
                true => HOUR_MS,
                false => i64::try_from(rng.between((CLOCK_SKEW_MAX_MS, 90_000))).unwrap_or(0),
            };
            Fault::ClockOff(a, if rng.percent(50) { offset_ms } else { -offset_ms })
        }
        97 => Fault::ClockStill(a),
        98 if rng.percent(50) => Fault::ClocksStill,
        98 => Fault::ClocksOff(-HOUR_MS),
        _ => Fault::Election(a),
    }
}

impl Fault {
    /// Returns whether this fault affects clocks.
    const fn affects_clocks(self) -> bool {
        matches!(
            self,
            Self::ClockOff(..) | Self::ClockStill(_) | Self::ClocksOff(_) | Self::ClocksStill
        )
    }

    /// Returns the network rules that this fault imposes.
    fn rules(self, nodes: &[u16], clients: u16) -> Vec<Rule> {
        let node = Party::Node;
        let others = |a: u16| nodes.iter().copied().filter(move |other| *other != a);
        let deaf = |a: u16| others(a).map(move |other| Rule::Cut(node(other), node(a)));
        let mute = |a: u16| others(a).map(move |other| Rule::Cut(node(a), node(other)));
        let isolate = |a: u16| deaf(a).chain(mute(a));
        match self {
            Self::Isolated(a) => isolate(a).collect(),
            Self::Deaf(a) => deaf(a).collect(),
            Self::Mute(a) => mute(a).collect(),
            Self::Unplugged(a) => {
                let clients = (1..=clients).map(Party::Client);
                let cut = clients.flat_map(|client| [Rule::Cut(client, node(a)), Rule::Cut(node(a), client)]);
                isolate(a).chain(cut).collect()
            }
            Self::CutWay(a, b) => vec![Rule::Cut(node(a), node(b))],
            Self::SlowWay(a, b, ms) => vec![Rule::Slow(node(a), node(b), ms)],
            Self::Slow(a, ms) => {
                let both = |other| {
                    [
                        Rule::Slow(node(a), node(other), ms),
                        Rule::Slow(node(other), node(a), ms),
                    ]
                };
                others(a).flat_map(both).collect()
            }
            Self::Lossy(percent) => vec![Rule::Lossy(percent)],
            Self::Twice(percent) => vec![Rule::Twice(percent)],
            _ => Vec::new(),
        }
    }
}

/// Injects one fault at its scheduled time, and removes it after its duration.
pub(crate) async fn inject(cluster: Arc<Cluster>, scheduled: ScheduledFault, clients: u16) {
    let ScheduledFault {
        at_ms,
        duration_ms: lasts_ms,
        fault,
    } = scheduled;
    tokio::time::sleep(Duration::from_millis(at_ms)).await;
    let net = &cluster.environment.net;
    let duration = Duration::from_millis(lasts_ms);
    cluster
        .environment
        .recorder
        .record(EventKind::Fault(format!("{fault:?} for {lasts_ms} ms")));
    let machine = |node: u16| cluster.machines.get(&node);
    match fault {
        Fault::PowerCut(node) => return cluster.cut_power_for(node, duration),
        Fault::PowerCutEverywhere => {
            for node in cluster.nodes() {
                cluster.cut_power_for(node, duration);
            }
            return;
        }
        Fault::PowerCutAfterRelease(node) => return cluster.cut_power_after_release(node, duration),
        Fault::SlowDisk(node, ms) => {
            if let Some(machine) = machine(node) {
                machine.disk.set_sync_delay(Duration::from_millis(ms));
            }
        }
        Fault::BadDisk(node) => {
            if let Some(machine) = machine(node) {
                machine.disk.set_syncs_fail(true);
            }
        }
        Fault::FullDisk(node) => {
            if let Some(machine) = machine(node) {
                machine.disk.set_only_reserve_left(true);
            }
        }
        Fault::ClockOff(node, off_ms) => {
            if let Some(machine) = machine(node) {
                machine.clock.set_offset_ms(off_ms);
            }
        }
        Fault::ClockStill(node) => {
            if let Some(machine) = machine(node) {
                machine.clock.stop();
            }
        }
        Fault::ClocksOff(off_ms) => {
            for machine in cluster.machines.values() {
                machine.clock.set_offset_ms(off_ms);
            }
        }
        Fault::ClocksStill => {
            for machine in cluster.machines.values() {
                machine.clock.stop();
            }
        }
        Fault::Election(node) => {
            if let Some(member) = cluster.member(node) {
                // This fails if the node has just lost power.
                let _ = member.consensus.stand_for_election().await;
            }
        }
        _ => {}
    }

    // Apply the fault's network rules for its duration.
    let rules = fault.rules(&cluster.nodes(), clients).into_iter();
    let rules: Vec<_> = rules.map(|rule| net.add_rule(rule)).collect();
    tokio::time::sleep(duration).await;
    for rule in rules {
        net.remove_rule(rule);
    }

    // Repair the disks and clocks.
    match fault {
        Fault::SlowDisk(node, _) => {
            if let Some(machine) = machine(node) {
                machine.disk.set_sync_delay(SYNC_DELAY);
            }
        }
        Fault::BadDisk(node) => {
            if let Some(machine) = machine(node) {
                machine.disk.set_syncs_fail(false);
            }
            cluster.cut_power_for(node, DISK_SWAP_TIME);
        }
        Fault::FullDisk(node) => {
            if let Some(machine) = machine(node) {
                machine.disk.set_only_reserve_left(false);
            }
        }
        Fault::ClockOff(node, _) | Fault::ClockStill(node) => {
            if let Some(machine) = machine(node) {
                machine.clock.reset();
            }
        }
        Fault::ClocksOff(_) | Fault::ClocksStill => {
            for machine in cluster.machines.values() {
                machine.clock.reset();
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::mem::discriminant;

    #[test]
    fn a_run_of_20_s_has_at_least_five_faults() {
        for seed in 0..200 {
            let faults = schedule(seed, 20_000);
            assert!(faults.len() >= 5, "seed {seed}: {}", faults.len());
            assert!(
                faults
                    .iter()
                    .all(|scheduled| scheduled.at_ms + scheduled.duration_ms <= 20_000)
            );
        }
    }

    #[test]
    fn clock_faults_never_overlap() {
        for seed in 0..300 {
            let faults = schedule(seed, 300_000);
            let clock_faults: Vec<_> = faults
                .iter()
                .filter(|scheduled| scheduled.fault.affects_clocks())
                .collect();
            for pair in clock_faults.windows(2) {
                assert!(
                    pair[0].at_ms + pair[0].duration_ms <= pair[1].at_ms,
                    "seed {seed}: {pair:?}"
                );
            }
        }
    }

    #[test]
    fn every_kind_of_fault_happens() {
        let faults: Vec<Fault> = (0..600)
            .flat_map(|seed| schedule(seed, 20_000))
            .map(|scheduled| scheduled.fault)
            .collect();
        let mut kinds: Vec<_> = faults.iter().map(discriminant).collect();
        kinds.dedup();
        let mut distinct = Vec::new();
        for kind in kinds {
            if !distinct.contains(&kind) {
                distinct.push(kind);
            }
        }
        assert_eq!(distinct.len(), 20);
    }
}
