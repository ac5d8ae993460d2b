//! A scenario in which the clocks of one node or of all nodes jump by an hour or stop. Meanwhile a reader asks every
//! node every second for two secrets, one of which expires.

use crate::check::{self, Violation};
use crate::cluster::Cluster;
use crate::error::RunError;
use crate::grants::SecretRef;
use crate::hardware::Hardware;
use crate::history::EventKind;
use crate::limits::{REQUEST_TIMEOUT, SETUP_TIMEOUT};
use crate::rng::SeededRng;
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
pub const FAULTY_NODE: u16 = 2;

/// The time at which the clock fault begins, in seconds after the writes.
pub const FAULT_START_S: u64 = 5;
/// The time at which the clocks are corrected, in seconds after the writes. It is late enough for a stopped clock to
/// differ from log time by more than the tolerated minute.
pub const FAULT_END_S: u64 = 110;
/// Lifetime of the expiring secret, ms of log time.
pub const EXPIRES_AFTER_MS: u64 = 40_000;
/// The time at which the reader stops, in seconds after the writes.
pub const END_S: u64 = 140;

/// The set of nodes whose clocks are wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultyClocks {
    /// Only the clock of [`FAULTY_NODE`].
    One,
    /// All clocks.
    All,
}

/// The kind of clock fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockFault {
    /// The clocks jump an hour ahead.
    Ahead,
    /// The clocks jump an hour back.
    Back,
    /// The clocks stop.
    Still,
}

/// The requested secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestedSecret {
    /// The secret without an expiry.
    Lasting,
    /// The secret that expires.
    Expiring,
}

/// A node's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAnswer {
    /// The node released its fragment.
    Released,
    /// The node refused the request with this code.
    Refused(Code),
    /// The node gave no answer, or an unexpected one.
    Nothing,
}

/// One request and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestOutcome {
    /// The time of the request, in seconds after the writes, by a correct clock.
    pub at_s: u64,
    /// The node that was asked.
    pub node: u16,
    /// The requested secret.
    pub secret: RequestedSecret,
    /// The node's answer.
    pub answer: NodeAnswer,
}

/// Result of a case.
#[derive(Debug)]
pub struct CaseResult {
    /// Violated invariants.
    pub violations: Vec<Violation>,
    /// All requests, with their answers.
    pub requests: Vec<RequestOutcome>,
}

/// Runs one case. With `jump_again`, the clocks jump an hour ahead once more for the last ten seconds, as if that hour
/// had passed.
///
/// # Errors
/// [`RunError`] if the cluster cannot be set up.
pub fn run_case(seed: u64, clocks: FaultyClocks, fault: ClockFault, jump_again: bool) -> Result<CaseResult, RunError> {
    simulate(seed, None, async {
        let world = World::start(seed, 1, None, None).await?;
        run_in_world(world, clocks, fault, jump_again).await
    })?
}

fn disturb(cluster: &Cluster, clocks: FaultyClocks, disturb: impl Fn(&Hardware)) {
    for (node, machine) in &cluster.machines {
        if clocks == FaultyClocks::All || *node == FAULTY_NODE {
            disturb(machine);
        }
    }
}

async fn run_in_world(
    world: World,
    clocks: FaultyClocks,
    fault: ClockFault,
    jump_again: bool,
) -> Result<CaseResult, RunError> {
    let World {
        environment: site,
        cluster,
        mut agents,
        ..
    } = world;
    let timeout_error = || RunError::Late {
        what: "the writes",
        within_s: SETUP_TIMEOUT.as_secs(),
    };
    let mut agent = agents.pop().ok_or_else(timeout_error)?;
    let lasting = SecretRef { folder: 0, secret: 0 };
    let expiring = SecretRef { folder: 1, secret: 0 };
    let written = agent.put(lasting, Level::Full).await;
    if !written || !agent.put_with_ttl(expiring, Level::Full, EXPIRES_AFTER_MS).await {
        return Err(timeout_error());
    }
    let probe = Probe::new(Arc::clone(&site), agent.agent, &agent.identity);
    let (began, mut requests) = (Instant::now(), Vec::new());
    for at_s in 0..END_S {
        match at_s {
            FAULT_START_S => {
                site.recorder
                    .record(EventKind::Fault(format!("clocks: {clocks:?} {fault:?}")));
                disturb(&cluster, clocks, |machine| match fault {
                    ClockFault::Ahead => machine.clock.set_offset_ms(HOUR_MS),
                    ClockFault::Back => machine.clock.set_offset_ms(-HOUR_MS),
                    ClockFault::Still => machine.clock.stop(),
                });
            }
            FAULT_END_S => disturb(&cluster, clocks, |machine| machine.clock.reset()),
            at_s if jump_again && at_s == END_S - 10 => {
                disturb(&cluster, clocks, |machine| machine.clock.set_offset_ms(HOUR_MS));
            }
            _ => {}
        }
        for node in site.nodes() {
            for (secret, key) in [
                (RequestedSecret::Lasting, lasting),
                (RequestedSecret::Expiring, expiring),
            ] {
                let answer = request_fragment(&probe, node, key, &mut agent.rng).await;
                requests.push(RequestOutcome {
                    at_s,
                    node,
                    secret,
                    answer,
                });
            }
        }
        tokio::time::sleep_until(began + Duration::from_secs(at_s + 1)).await;
    }
    Ok(CaseResult {
        violations: check::partial_run(&site.recorder.events()),
        requests,
    })
}

async fn request_fragment(probe: &Probe, node: u16, key: SecretRef, rng: &mut SeededRng) -> NodeAnswer {
    let request = v1::ReadRequest {
        nonce: Bytes::copy_from_slice(&rng.bytes::<32>()),
        path: key.path(),
        purpose: "clocks".to_owned(),
        ..v1::ReadRequest::default()
    };
    let request = v1::Request::from(request::Kind::Read(request));
    let bytes = Bytes::from(request.encode_to_vec());
    match probe.ask(node, bytes, REQUEST_TIMEOUT).await {
        Ok((response::Result::Read(_), Some(_))) => NodeAnswer::Released,
        Ok((response::Result::Error(error), _)) => {
            NodeAnswer::Refused(Code::from_number(error.code).unwrap_or(Code::Internal))
        }
        Ok(_) | Err(_) => NodeAnswer::Nothing,
    }
}
