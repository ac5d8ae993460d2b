//! The clients' workload: agents write and read, and operators change the agents' permissions. All operations go
//! through `symbolon-client`. This module generates them from the seed and records them.

mod agent;
mod operator;
mod probe;
mod replacing;

pub(crate) use agent::Agent;
pub(crate) use operator::{ChangeOutcome, OPERATOR_CLIENT, Operator};
pub(crate) use probe::Probe;
pub(crate) use symbolon_client::Level;

use crate::environment::Environment;
use crate::error::RunError;
use crate::history::Answer;
use crate::limits::{COMMAND_TTL, SUBMIT_TIMEOUT};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use symbolon_client::{Client, Code, Endpoint, Error, Identity, Options};

/// A shared counter that numbers the operations of all clients.
#[derive(Debug, Clone, Default)]
pub(crate) struct OpCounter(Arc<AtomicU64>);

impl OpCounter {
    fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

/// Connects a client that already has the cluster's genesis roster.
pub(crate) async fn connect(environment: &Environment, identity: Arc<Identity>) -> Result<Client, RunError> {
    let genesis = environment.succession.rosters.genesis().encoded.clone();
    let connected = connect_with_rosters(environment, identity, Some(genesis)).await;
    connected.map_err(|error| RunError::Client(error.to_string()))
}

/// Connects a client to the simulated cluster. `known_rosters` holds the encoded rosters that the client already has,
/// if any.
pub(crate) async fn connect_with_rosters(
    environment: &Environment,
    identity: Arc<Identity>,
    known_rosters: Option<Bytes>,
) -> Result<Client, Error> {
    let hosts = environment.roster.nodes.iter().map(|node| node.address.as_str());
    let hosts: Vec<&str> = hosts.collect();
    let text = format!(
        "symbolon://{}?genesis={}",
        hosts.join(","),
        hex::encode(environment.succession.rosters.genesis().hash)
    );
    let endpoint = Endpoint::parse(&text).map_err(|error| Error::new(Code::Malformed, error.to_string()))?;
    let options = Options {
        write_within: SUBMIT_TIMEOUT,
        command_life: COMMAND_TTL,
        ..Options::default()
    };
    Client::connect(endpoint, known_rosters, identity, options).await
}

/// Converts a client error to the outcome that is recorded in the history.
fn error_answer(error: &Error) -> Answer {
    match error.code {
        // A write that too few nodes confirmed in time is committed.
        Code::OutcomeUnknown | Code::Timeout => Answer::Unknown,
        Code::NodeAtFault | Code::AuthorAtFault | Code::Diverged | Code::Internal => Answer::Wrong(error.to_string()),
        Code::NoQuorum | Code::NotFresh | Code::Unreachable => Answer::Failed(error.code),
        code => Answer::Refused(code),
    }
}
