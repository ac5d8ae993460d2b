//! The clocks of one node or of all jump by an hour or stand still. Meanwhile a reader asks every node every second for
//! a lasting secret and for one that expires.

use crate::check::{self, Violation};
use crate::cluster::Cluster;
use crate::error::RunError;
use crate::grants::Key;
use crate::hardware::Hardware;
use crate::history::EventKind;
use crate::limits::{REQUEST_WITHIN, SETUP};
use crate::rng::Dice;
use crate::workload::{Level, Probe};
use crate::world::{World, simulate};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use symbolon_wire::Code;
use symbolon_wire::v1::{self, request, response};
use tokio::time::Instant;

const HOUR_MS: i64 = 3_600_000;
/// The node with the wrong clock, unless all clocks are wrong. Which node leads depends on the seed.
pub const ODD: u16 = 2;

/// The clocks go wrong this many seconds after the writes.
pub const WRONG_FROM_S: u64 = 5;
/// The clocks are right again this many seconds after the writes: late enough for a stopped clock to be more than the
/// tolerated minute off log time.
pub const RIGHT_FROM_S: u64 = 110;
/// Lifetime of the expiring secret, ms of log time.
pub const EXPIRES_AFTER_MS: u64 = 40_000;
/// The reader stops this many seconds after the writes.
pub const UNTIL_S: u64 = 140;

/// Whose clocks are wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultyClocks {
    /// The clock of [`ODD`].
    One,
    /// All clocks.
    All,
}

/// How the clocks are wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockFault {
    /// They jump an hour ahead.
    Ahead,
    /// They jump an hour back.
    Back,
    /// They stand still.
    Still,
}

/// The requested secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestedSecret {
    /// The one without an expiry.
    Lasting,
    /// The one that expires.
    Expiring,
}

/// A node's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAnswer {
    /// It released its fragment.
    Released,
    /// It refused.
    Refused(Code),
    /// It gave no answer, or an unexpected one.
    Nothing,
}

/// One request and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestOutcome {
    /// Seconds after the writes, by a correct clock.
    pub at_s: u64,
    /// The node.
    pub node: u16,
    /// The requested secret.
    pub which: RequestedSecret,
    /// Its answer.
    pub told: NodeAnswer,
}

/// Result of a case.
#[derive(Debug)]
pub struct CaseResult {
    /// Violated invariants.
    pub violations: Vec<Violation>,
    /// All requests, with their answers.
    pub asked: Vec<RequestOutcome>,
}

/// Plays one case. With `again`, the clocks jump an hour ahead once more for the last ten seconds, as if that hour had
/// passed.
///
/// # Errors
/// [`RunError`] if the cluster cannot be set up.
pub fn play(seed: u64, who: FaultyClocks, how: ClockFault, again: bool) -> Result<CaseResult, RunError> {
    simulate(seed, None, async {
        let world = World::start(seed, 1, None, None).await?;
        perform(world, who, how, again).await
    })?
}

fn disturb(cluster: &Cluster, who: FaultyClocks, disturb: impl Fn(&Hardware)) {
    for (node, machine) in &cluster.machines {
        if who == FaultyClocks::All || *node == ODD {
            disturb(machine);
        }
    }
}

async fn perform(world: World, who: FaultyClocks, how: ClockFault, again: bool) -> Result<CaseResult, RunError> {
    let World {
        site,
        cluster,
        mut agents,
        ..
    } = world;
    let late = || RunError::Late {
        what: "the writes",
        within_s: SETUP.as_secs(),
    };
    let mut agent = agents.pop().ok_or_else(late)?;
    let lasting = Key { folder: 0, secret: 0 };
    let expiring = Key { folder: 1, secret: 0 };
    let written = agent.put(lasting, Level::Full).await;
    if !written || !agent.put_for(expiring, Level::Full, EXPIRES_AFTER_MS).await {
        return Err(late());
    }
    let probe = Probe::new(Arc::clone(&site), agent.agent, &agent.identity);
    let (began, mut asked) = (Instant::now(), Vec::new());
    for at_s in 0..UNTIL_S {
        match at_s {
            WRONG_FROM_S => {
                site.recorder.note(EventKind::Fault(format!("clocks: {who:?} {how:?}")));
                disturb(&cluster, who, |machine| match how {
                    ClockFault::Ahead => machine.clock.set_off_ms(HOUR_MS),
                    ClockFault::Back => machine.clock.set_off_ms(-HOUR_MS),
                    ClockFault::Still => machine.clock.stand_still(),
                });
            }
            RIGHT_FROM_S => disturb(&cluster, who, |machine| machine.clock.set_right()),
            at_s if again && at_s == UNTIL_S - 10 => {
                disturb(&cluster, who, |machine| machine.clock.set_off_ms(HOUR_MS));
            }
            _ => {}
        }
        for node in site.nodes() {
            for (which, key) in [
                (RequestedSecret::Lasting, lasting),
                (RequestedSecret::Expiring, expiring),
            ] {
                let told = ask(&probe, node, key, &mut agent.dice).await;
                asked.push(RequestOutcome {
                    at_s,
                    node,
                    which,
                    told,
                });
            }
        }
        tokio::time::sleep_until(began + Duration::from_secs(at_s + 1)).await;
    }
    Ok(CaseResult {
        violations: check::meanwhile(&site.recorder.events()),
        asked,
    })
}

async fn ask(probe: &Probe, node: u16, key: Key, dice: &mut Dice) -> NodeAnswer {
    let request = v1::ReadRequest {
        nonce: Bytes::copy_from_slice(&dice.bytes::<32>()),
        path: key.path(),
        purpose: "clocks".to_owned(),
        ..v1::ReadRequest::default()
    };
    let request = v1::Request::from(request::Kind::Read(request));
    let bytes = Bytes::from(request.encode_to_vec());
    match probe.ask(node, bytes, REQUEST_WITHIN).await {
        Ok((response::Result::Read(_), Some(_))) => NodeAnswer::Released,
        Ok((response::Result::Error(error), _)) => {
            NodeAnswer::Refused(Code::from_number(error.code).unwrap_or(Code::Internal))
        }
        Ok(_) | Err(_) => NodeAnswer::Nothing,
    }
}
