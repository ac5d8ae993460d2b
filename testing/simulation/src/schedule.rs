//! Holds back one follower at every point of a policy change, while a reader keeps asking all nodes. Requests that
//! arrive after the change was committed must never get t releases.
//!
//! The dangerous moment is when the leader and one follower have the change, but the other follower does not. The
//! held-back follower releases by the old policy, which cannot be prevented. So the follower that has the change must
//! not release, even if it has not heard yet that the change is committed, and whatever happens to the leader then.

use crate::check::{self, Violation};
use crate::cluster::Cluster;
use crate::environment::Environment;
use crate::error::RunError;
use crate::grants::SecretRef;
use crate::history::{ChangeKind, Entry, Event, EventKind, Moment};
use crate::limits::{REQUEST_TIMEOUT, SETUP_TIMEOUT};
use crate::net::{Party, Rule};
use crate::rng::SeededRng;
use crate::workload::{ChangeOutcome, Level, Probe};
use crate::world::{World, simulate};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use symbolon_node_core::ServingState;
use symbolon_sabotage::Bug;
use symbolon_wire::v1::{self, request};

/// Time from the first read to the proposal of the change, ms.
pub const CHANGE_AT_MS: u64 = 30;
/// How long reading continues after the change is proposed, in milliseconds. It is longer than an election, and longer
/// than the 2 s after which a node gives up.
const READ_FOR_MS: u64 = 3_500;
/// The interval at which the reader asks all nodes around the time of the change, in milliseconds.
const FAST_INTERVAL_MS: u64 = 6;
const FAST_PERIOD_MS: u64 = 150;
const SLOW_INTERVAL_MS: u64 = 80;
/// Delay of the leader's messages in [`Hold::LateFromLeader`], ms: longer than an election.
const LEADER_DELAY_MS: u64 = 1_600;

/// How long a follower that restarts is down.
const RESTART_DELAY: Duration = Duration::from_millis(10);

/// The network fault that holds the follower back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// The follower gets no messages from the leader.
    DeafToLeader,
    /// The follower gets the leader's messages late.
    LateFromLeader,
    /// The follower and the other nodes cannot reach each other.
    Isolated,
}

/// The fault that follows once the change has been committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowUp {
    /// No further fault.
    Nothing,
    /// The leader and the other nodes cannot reach each other any more; clients still reach it.
    LeaderIsolated,
    /// The leader loses power.
    LeaderOff,
    /// The held-back follower is reconnected, and the other one is held back instead.
    Swapped,
    /// The leader is isolated, and the follower that has the change restarts: it then has the change only in its log.
    OtherRestarts,
}

/// The target of the revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Revoked {
    /// The policy that let the reader read.
    Policy,
    /// The reader's registration.
    Reader,
}

/// One interleaving of a revocation, reads and faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scenario {
    /// Which follower is held back: the lower (0) or the higher (1) index.
    pub follower: usize,
    /// The network fault that holds the follower back.
    pub hold: Hold,
    /// The time from which the follower is held back, in milliseconds after the first read. The change is proposed at
    /// [`CHANGE_AT_MS`].
    pub from_ms: u64,
    /// The fault that follows once the change is committed.
    pub follow_up: FollowUp,
    /// The target of the revocation.
    pub revoked: Revoked,
}

/// Returns the scenarios that hold back each follower in each way, at points before, during and after the change.
pub fn scenarios() -> Vec<Scenario> {
    let mut scenarios = Vec::new();
    for follower in [0, 1] {
        for hold in [Hold::DeafToLeader, Hold::LateFromLeader, Hold::Isolated] {
            for follow_up in [
                FollowUp::Nothing,
                FollowUp::LeaderIsolated,
                FollowUp::LeaderOff,
                FollowUp::Swapped,
                FollowUp::OtherRestarts,
            ] {
                for (point, from_ms) in [0, 20, 25, 28, 30, 31, 32, 33, 34, 36, 38, 41, 45, 55]
                    .into_iter()
                    .enumerate()
                {
                    let revoked = if point % 3 == 1 {
                        Revoked::Reader
                    } else {
                        Revoked::Policy
                    };
                    scenarios.push(Scenario {
                        follower,
                        hold,
                        from_ms,
                        follow_up,
                        revoked,
                    });
                }
            }
        }
    }
    scenarios
}

/// Result of an interleaving.
#[derive(Debug)]
pub struct InterleavingResult {
    /// Violated invariants.
    pub violations: Vec<Violation>,
    /// Whether the change was committed.
    pub committed: bool,
    /// Whether the change was acknowledged.
    pub acknowledged: bool,
    /// The number of releases to requests that arrived after the commit. Fewer than t nodes may make such releases, but
    /// some must: otherwise the interleaving shows nothing.
    pub stale_releases: usize,
}

/// Runs one interleaving.
///
/// # Errors
/// [`RunError`] if the cluster cannot be set up.
pub fn run_scenario(seed: u64, scenario: Scenario, bug: Option<Bug>) -> Result<InterleavingResult, RunError> {
    simulate(seed, bug, async {
        let world = World::start(seed, 2, None, None).await?;
        run_in_world(world, scenario).await
    })?
}

/// Waits until all nodes agree on the leader and have the same log. Returns the leader and the followers in ascending
/// order, or `None` on timeout.
pub(crate) async fn wait_for_roles(cluster: &Cluster) -> Option<(u16, Vec<u16>)> {
    let mut agreed_leader = None;
    let settled = |cluster: &Cluster| {
        let members = cluster.members();
        let leader = members.first().and_then(|member| member.leader());
        let applied = members.first().map(|member| member.consensus.progress().applied());
        let same = members.iter().all(|member| {
            let progress = member.consensus.progress();
            let is_caught_up = Some(progress.applied()) == applied && progress.accepted() == progress.applied();
            member.serving_state() == ServingState::Serving && is_caught_up && member.leader() == leader
        });
        agreed_leader = leader.filter(|_| same);
        agreed_leader.is_some()
    };
    cluster.eventually(SETUP_TIMEOUT, settled).await;
    agreed_leader.map(|leader| (leader, cluster.environment.others(leader)))
}

async fn run_in_world(world: World, scenario: Scenario) -> Result<InterleavingResult, RunError> {
    let World {
        environment: site,
        cluster,
        mut operator,
        mut agents,
        client_guard: _clients,
    } = world;
    let timeout_error = |what| RunError::Late {
        what,
        within_s: SETUP_TIMEOUT.as_secs(),
    };
    let key = SecretRef { folder: 0, secret: 0 };
    let (Some(reader), Some(mut writer)) = (agents.pop(), agents.pop()) else {
        return Err(timeout_error("two agents"));
    };
    if !writer.put(key, Level::Full).await {
        return Err(timeout_error("the write"));
    }
    let (leader, followers) = wait_for_roles(&cluster)
        .await
        .ok_or_else(|| timeout_error("agreement on a leader"))?;
    let (held, other) = match (followers.as_slice(), scenario.follower) {
        ([low, high], 0) => (*low, *high),
        ([low, high], _) => (*high, *low),
        _ => return Err(timeout_error("two followers")),
    };
    operator.first_node = Some(leader);
    let before = site.recorder.next_position();
    let reading = tokio::spawn(keep_reading(
        Probe::new(Arc::clone(&site), reader.agent, &reader.identity),
        key,
        reader.rng.clone(),
    ));
    let holding = tokio::spawn(hold_back_follower(
        Arc::clone(&cluster),
        scenario,
        leader,
        held,
        other,
        before,
    ));
    tokio::time::sleep(Duration::from_millis(CHANGE_AT_MS)).await;
    let agent = reader.agent;
    let changed = async {
        match scenario.revoked {
            Revoked::Policy => {
                let grants = operator.grants.toggled(agent, key.folder);
                operator.grant(grants).await
            }
            Revoked::Reader => operator.remove(agent).await,
        }
    };
    // If the leader goes down with the change, its outcome stays unknown for a while; the reads do not wait for that.
    let read_duration = Duration::from_millis(READ_FOR_MS + 2_500);
    let outcome = tokio::time::timeout(read_duration, changed).await;
    // These tasks can only fail by a panic, which the history would show.
    let _ = tokio::join!(reading, holding);
    let events = site.recorder.events();
    let committed = commit_position(&events, before);
    Ok(InterleavingResult {
        violations: check::partial_run(&events),
        committed: committed.is_some(),
        acknowledged: outcome == Ok(ChangeOutcome::Done),
        stale_releases: committed.map_or(0, |committed| count_stale_releases(&events, committed)),
    })
}

/// Returns whether the event is a node applying the revocation. No other permission change happens after the world has
/// started.
fn is_revocation(event: &Event) -> bool {
    let EventKind::Applied {
        entry: Entry::Change(change),
        ..
    } = &event.what
    else {
        return false;
    };
    matches!(change.kind, ChangeKind::Policies(_) | ChangeKind::Removed(_))
}

/// Returns the position in the history at which the revocation was first known to be committed.
fn commit_position(events: &[Event], after: Moment) -> Option<Moment> {
    let mut places = events.iter().enumerate().skip(after);
    places.find(|(_, event)| is_revocation(event)).map(|(place, _)| place)
}

fn count_stale_releases(events: &[Event], committed: Moment) -> usize {
    let late = |event: &&Event| matches!(&event.what, EventKind::Released(release) if release.arrived > committed);
    events.iter().filter(late).count()
}

fn isolation_rules(environment: &Environment, node: u16) -> Vec<Rule> {
    let both_directions = |other| {
        let (a, b) = (Party::Node(node), Party::Node(other));
        [Rule::Cut(a, b), Rule::Cut(b, a)]
    };
    environment.others(node).into_iter().flat_map(both_directions).collect()
}

/// Holds the follower back from `from_ms` on, and injects the follow-up fault once the change is committed.
async fn hold_back_follower(
    cluster: Arc<Cluster>,
    scenario: Scenario,
    leader: u16,
    held: u16,
    other: u16,
    before: Moment,
) {
    let environment = &cluster.environment;
    let rules_for = |node: u16| match scenario.hold {
        Hold::DeafToLeader => vec![Rule::Cut(Party::Node(leader), Party::Node(node))],
        Hold::LateFromLeader => vec![Rule::Slow(Party::Node(leader), Party::Node(node), LEADER_DELAY_MS)],
        Hold::Isolated => isolation_rules(environment, node),
    };
    tokio::time::sleep(Duration::from_millis(scenario.from_ms)).await;
    let imposed: Vec<_> = rules_for(held)
        .into_iter()
        .map(|rule| environment.net.add_rule(rule))
        .collect();
    for _ in 0..READ_FOR_MS {
        if environment.recorder.any_since(before, is_revocation) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    match scenario.follow_up {
        FollowUp::Nothing => {}
        FollowUp::LeaderIsolated | FollowUp::OtherRestarts => {
            for rule in isolation_rules(environment, leader) {
                environment.net.add_rule(rule);
            }
            if scenario.follow_up == FollowUp::OtherRestarts {
                cluster.cut_power_for(other, RESTART_DELAY);
            }
        }
        FollowUp::LeaderOff => cluster.cut_power(leader),
        FollowUp::Swapped => {
            for rule in imposed {
                environment.net.remove_rule(rule);
            }
            for rule in rules_for(other) {
                environment.net.add_rule(rule);
            }
        }
    }
}

/// Keeps asking every node for its fragment.
async fn keep_reading(probe: Probe, key: SecretRef, mut rng: SeededRng) {
    let mut requests = tokio::task::JoinSet::new();
    let mut passed_ms = 0;
    while passed_ms < CHANGE_AT_MS + READ_FOR_MS {
        for node in probe.environment.nodes() {
            let request = v1::ReadRequest {
                nonce: Bytes::copy_from_slice(&rng.bytes::<32>()),
                path: key.path(),
                purpose: "schedule".to_owned(),
                ..v1::ReadRequest::default()
            };
            let request = v1::Request::from(request::Kind::Read(request));
            let probe = probe.clone();
            let bytes = Bytes::from(request.encode_to_vec());
            requests.spawn(async move {
                // The answer does not matter: the history has what leaves the node.
                let _ = probe.ask(node, bytes, REQUEST_TIMEOUT).await;
            });
        }
        let pause = if passed_ms < CHANGE_AT_MS + FAST_PERIOD_MS {
            FAST_INTERVAL_MS
        } else {
            SLOW_INTERVAL_MS
        };
        passed_ms += pause;
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    while requests.join_next().await.is_some() {}
}
