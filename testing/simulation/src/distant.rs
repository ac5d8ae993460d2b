//! A scenario that reads a constantly rewritten secret from two followers with different latencies to the leader. The
//! followers hardly ever have the same latest version.

use crate::check::{self, Violation};
use crate::error::RunError;
use crate::grants::SecretRef;
use crate::history::{Answer, EventKind};
use crate::limits::SETUP_TIMEOUT;
use crate::net::{Party, Rule};
use crate::schedule::wait_for_roles;
use crate::workload::Level;
use crate::world::{World, simulate};
use std::time::Duration;
use symbolon_sabotage::Bug;

/// How much longer the leader's messages take to the distant follower, ms: the time of several writes.
const EXTRA_LATENCY_MS: u64 = 300;
/// Time for the clients to find out which nodes they cannot reach.
const WARM_UP: Duration = Duration::from_secs(4);
/// How long the reader reads.
const DURATION: Duration = Duration::from_secs(4);

/// The result of the scenario.
#[derive(Debug)]
pub struct ScenarioResult {
    /// Violated invariants, linearizability among them.
    pub violations: Vec<Violation>,
    /// The number of reads that returned a value while the secret was being rewritten.
    pub values: usize,
    /// The number of acknowledged writes.
    pub writes: usize,
}

/// Runs the scenario, with a seeded bug if one is given.
///
/// # Errors
/// [`RunError`] if the cluster cannot be set up.
pub fn run_scenario(seed: u64, bug: Option<Bug>) -> Result<ScenarioResult, RunError> {
    simulate(seed, bug, async {
        run_in_world(World::start(seed, 2, None, None).await?).await
    })?
}

async fn run_in_world(mut world: World) -> Result<ScenarioResult, RunError> {
    let timeout_error = |what| RunError::Late {
        what,
        within_s: SETUP_TIMEOUT.as_secs(),
    };
    let key = SecretRef { folder: 0, secret: 0 };
    let (Some(mut reader), Some(mut writer)) = (world.agents.pop(), world.agents.pop()) else {
        return Err(timeout_error("two agents"));
    };
    if !writer.put(key, Level::Full).await {
        return Err(timeout_error("the first write"));
    }
    let (leader, followers) = wait_for_roles(&world.cluster)
        .await
        .ok_or_else(|| timeout_error("agreement on a leader"))?;
    let distant = *followers.first().ok_or_else(|| timeout_error("a follower"))?;
    let net = &world.environment.net;
    net.add_rule(Rule::Slow(Party::Node(leader), Party::Node(distant), EXTRA_LATENCY_MS));
    // The reader needs both followers, and the writer does not wait for the distant one.
    net.add_rule(Rule::Cut(Party::Client(reader.agent), Party::Node(leader)));
    net.add_rule(Rule::Cut(Party::Client(writer.agent), Party::Node(distant)));

    let mut writes = 0;
    let writing = async {
        loop {
            writes += usize::from(writer.put(key, Level::Committed).await);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let reading = async {
        tokio::time::sleep(WARM_UP).await;
        loop {
            reader.read(key).await;
        }
    };
    tokio::select! {
        biased;
        () = tokio::time::sleep(WARM_UP + DURATION) => {}
        _ = writing => {}
        _ = reading => {}
    }
    let events = world.environment.recorder.events();
    let is_value = |kind: &&EventKind| {
        matches!(
            kind,
            EventKind::Answered {
                answer: Answer::Value { .. },
                ..
            }
        )
    };
    Ok(ScenarioResult {
        violations: check::partial_run(&events),
        values: events.iter().map(|event| &event.what).filter(is_value).count(),
        writes,
    })
}
