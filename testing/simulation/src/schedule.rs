//! Holds back one follower at every point of a policy change, while a reader keeps asking all nodes. Requests that
//! arrive after the change was committed must never get t releases.
//!
//! The dangerous moment: the leader and one follower have the change, the other follower does not. The held-back
//! follower releases by the old policy, which cannot be prevented. So the follower that has the change must not, even
//! if it has not heard yet that the change is committed, and whatever happens to the leader then.

use crate::check::{self, Violation};
use crate::cluster::Cluster;
use crate::environment::Site;
use crate::error::RunError;
use crate::grants::Key;
use crate::history::{ChangeKind, Entry, Event, EventKind, Moment};
use crate::limits::{REQUEST_WITHIN, SETUP};
use crate::net::{Party, Rule};
use crate::rng::Dice;
use crate::workload::{ChangeOutcome, Level, Probe};
use crate::world::{World, simulate};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use symbolon_node_core::Standing;
use symbolon_sabotage::Bug;
use symbolon_wire::v1::{self, request};

/// Time from the first read to the proposal of the change, ms.
pub const CHANGE_AT_MS: u64 = 30;
/// How long reading goes on after that, ms: longer than an election, and longer than the 2 s after which a node gives
/// up.
const READ_FOR_MS: u64 = 3_500;
/// The reader asks all nodes at this interval around the change, ms, and less often later.
const OFTEN_MS: u64 = 6;
const OFTEN_FOR_MS: u64 = 150;
const SELDOM_MS: u64 = 80;
/// Delay of the leader's messages in [`Hold::LateFromLeader`], ms: longer than an election.
const LATE_MS: u64 = 1_600;

/// How long a follower that restarts is down.
const RESTART: Duration = Duration::from_millis(10);

/// How the follower is held back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// It does not hear the leader.
    DeafToLeader,
    /// It gets the leader's messages late.
    LateFromLeader,
    /// It and the other nodes cannot reach each other.
    Isolated,
}

/// What happens when the change has been committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowUp {
    /// Nothing.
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

/// What is revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Revoked {
    /// The policy that let the reader read.
    Policy,
    /// The reader's registration.
    Reader,
}

/// One interleaving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scenario {
    /// Which follower is held back: the lower (0) or the higher (1) index.
    pub follower: usize,
    /// How it is held back.
    pub hold: Hold,
    /// When that begins, ms after the first read; the change is proposed at [`CHANGE_AT_MS`].
    pub from_ms: u64,
    /// What happens once the change is committed.
    pub then: FollowUp,
    /// What is revoked.
    pub revoked: Revoked,
}

/// Every follower, every way of holding it, at points before, during and after the change.
pub fn scenarios() -> Vec<Scenario> {
    let mut all = Vec::new();
    for follower in [0, 1] {
        for hold in [Hold::DeafToLeader, Hold::LateFromLeader, Hold::Isolated] {
            for then in [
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
                    all.push(Scenario {
                        follower,
                        hold,
                        from_ms,
                        then,
                        revoked,
                    });
                }
            }
        }
    }
    all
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
    /// Releases to requests that arrived after the commit. Fewer than t nodes may make such releases, but some must:
    /// otherwise the interleaving shows nothing.
    pub stale: usize,
}

/// Plays one interleaving.
///
/// # Errors
/// [`RunError`] if the cluster cannot be set up.
pub fn play(seed: u64, scenario: Scenario, bug: Option<Bug>) -> Result<InterleavingResult, RunError> {
    simulate(seed, bug, async {
        let world = World::start(seed, 2, None, None).await?;
        perform(world, scenario).await
    })?
}

/// The leader, and the followers in ascending order, once all nodes agree on the leader and have one log.
pub(crate) async fn parts(cluster: &Cluster) -> Option<(u16, Vec<u16>)> {
    let mut found = None;
    let settled = |cluster: &Cluster| {
        let members = cluster.members();
        let leader = members.first().and_then(|member| member.leader());
        let applied = members.first().map(|member| member.consensus.progress().applied());
        let same = members.iter().all(|member| {
            let progress = member.consensus.progress();
            let level = Some(progress.applied()) == applied && progress.accepted() == progress.applied();
            member.standing() == Standing::Serving && level && member.leader() == leader
        });
        found = leader.filter(|_| same);
        found.is_some()
    };
    cluster.eventually(SETUP, settled).await;
    found.map(|leader| (leader, cluster.site.others(leader)))
}

async fn perform(world: World, scenario: Scenario) -> Result<InterleavingResult, RunError> {
    let World {
        site,
        cluster,
        mut operator,
        mut agents,
        clients: _clients,
    } = world;
    let late = |what| RunError::Late {
        what,
        within_s: SETUP.as_secs(),
    };
    let key = Key { folder: 0, secret: 0 };
    let (Some(reader), Some(mut writer)) = (agents.pop(), agents.pop()) else {
        return Err(late("two agents"));
    };
    if !writer.put(key, Level::Full).await {
        return Err(late("the write"));
    }
    let (leader, followers) = parts(&cluster).await.ok_or_else(|| late("agreement on a leader"))?;
    let (held, other) = match (followers.as_slice(), scenario.follower) {
        ([low, high], 0) => (*low, *high),
        ([low, high], _) => (*high, *low),
        _ => return Err(late("two followers")),
    };
    operator.first = Some(leader);
    let before = site.recorder.now();
    let reading = tokio::spawn(read_on(
        Probe::new(Arc::clone(&site), reader.agent, &reader.identity),
        key,
        reader.dice.clone(),
    ));
    let holding = tokio::spawn(hold(Arc::clone(&cluster), scenario, leader, held, other, before));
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
    let reads_last = Duration::from_millis(READ_FOR_MS + 2_500);
    let operated = tokio::time::timeout(reads_last, changed).await;
    // These tasks can only fail by a panic, which the history would show.
    let _ = tokio::join!(reading, holding);
    let events = site.recorder.events();
    let committed = commit_of(&events, before);
    Ok(InterleavingResult {
        violations: check::meanwhile(&events),
        committed: committed.is_some(),
        acknowledged: operated == Ok(ChangeOutcome::Done),
        stale: committed.map_or(0, |committed| stale(&events, committed)),
    })
}

/// Whether a node applied the revocation. No other change of rights happens after the world has started.
fn revokes(event: &Event) -> bool {
    let EventKind::Applied {
        entry: Entry::Change(change),
        ..
    } = &event.what
    else {
        return false;
    };
    matches!(change.kind, ChangeKind::Policies(_) | ChangeKind::Removed(_))
}

/// When the revocation was known to be committed.
fn commit_of(events: &[Event], after: Moment) -> Option<Moment> {
    let mut places = events.iter().enumerate().skip(after);
    places.find(|(_, event)| revokes(event)).map(|(place, _)| place)
}

fn stale(events: &[Event], committed: Moment) -> usize {
    let late = |event: &&Event| matches!(&event.what, EventKind::Released(release) if release.arrived > committed);
    events.iter().filter(late).count()
}

fn alone(site: &Site, node: u16) -> Vec<Rule> {
    let ways = |other| {
        let (a, b) = (Party::Node(node), Party::Node(other));
        [Rule::Cut(a, b), Rule::Cut(b, a)]
    };
    site.others(node).into_iter().flat_map(ways).collect()
}

/// Holds the follower back from `from_ms` on, and does what `then` says once the change is committed.
async fn hold(cluster: Arc<Cluster>, scenario: Scenario, leader: u16, held: u16, other: u16, before: Moment) {
    let site = &cluster.site;
    let rules_for = |node: u16| match scenario.hold {
        Hold::DeafToLeader => vec![Rule::Cut(Party::Node(leader), Party::Node(node))],
        Hold::LateFromLeader => vec![Rule::Slow(Party::Node(leader), Party::Node(node), LATE_MS)],
        Hold::Isolated => alone(site, node),
    };
    tokio::time::sleep(Duration::from_millis(scenario.from_ms)).await;
    let imposed: Vec<_> = rules_for(held).into_iter().map(|rule| site.net.impose(rule)).collect();
    for _ in 0..READ_FOR_MS {
        if site.recorder.has(before, revokes) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    match scenario.then {
        FollowUp::Nothing => {}
        FollowUp::LeaderIsolated | FollowUp::OtherRestarts => {
            for rule in alone(site, leader) {
                site.net.impose(rule);
            }
            if scenario.then == FollowUp::OtherRestarts {
                cluster.cut_power_for(other, RESTART);
            }
        }
        FollowUp::LeaderOff => cluster.cut_power(leader),
        FollowUp::Swapped => {
            for rule in imposed {
                site.net.lift(rule);
            }
            for rule in rules_for(other) {
                site.net.impose(rule);
            }
        }
    }
}

/// Keeps asking every node for its fragment.
async fn read_on(probe: Probe, key: Key, mut dice: Dice) {
    let mut asked = tokio::task::JoinSet::new();
    let mut passed_ms = 0;
    while passed_ms < CHANGE_AT_MS + READ_FOR_MS {
        for node in probe.site.nodes() {
            let request = v1::ReadRequest {
                nonce: Bytes::copy_from_slice(&dice.bytes::<32>()),
                path: key.path(),
                purpose: "schedule".to_owned(),
                ..v1::ReadRequest::default()
            };
            let request = v1::Request::from(request::Kind::Read(request));
            let probe = probe.clone();
            let bytes = Bytes::from(request.encode_to_vec());
            asked.spawn(async move {
                // The answer does not matter: the history has what leaves the node.
                let _ = probe.ask(node, bytes, REQUEST_WITHIN).await;
            });
        }
        let pause = if passed_ms < CHANGE_AT_MS + OFTEN_FOR_MS {
            OFTEN_MS
        } else {
            SELDOM_MS
        };
        passed_ms += pause;
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    while asked.join_next().await.is_some() {}
}
