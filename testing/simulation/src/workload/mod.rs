//! What clients do: agents write and read, operators change the agents' rights. All of it goes through `symbolon-client`;
//! here it is drawn from the seed, and recorded.

mod agent;
mod operator;
mod probe;
mod replacing;

pub(crate) use agent::Agent;
pub(crate) use operator::{ChangeOutcome, OPERATORS, Operator};
pub(crate) use probe::Probe;
pub(crate) use symbolon_client::Level;

use crate::environment::Site;
use crate::error::RunError;
use crate::history::Answer;
use crate::limits::{COMMAND_LIFE, SUBMIT_WITHIN};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use symbolon_client::{Client, Code, Endpoint, Error, Identity, Options};

/// Numbers the operations of all clients.
#[derive(Debug, Clone, Default)]
pub(crate) struct OpCounter(Arc<AtomicU64>);

impl OpCounter {
    fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

/// A client of the simulated cluster that has known it since its first roster.
pub(crate) async fn connect(site: &Site, identity: Arc<Identity>) -> Result<Client, RunError> {
    let genesis = site.succession.rosters.genesis().encoded.clone();
    let connected = join(site, identity, Some(genesis)).await;
    connected.map_err(|error| RunError::Client(error.to_string()))
}

/// A client of the simulated cluster, and the rosters that it knows.
pub(crate) async fn join(site: &Site, identity: Arc<Identity>, known: Option<Bytes>) -> Result<Client, Error> {
    let hosts = site.roster.nodes.iter().map(|node| node.address.as_str());
    let hosts: Vec<&str> = hosts.collect();
    let text = format!(
        "symbolon://{}?genesis={}",
        hosts.join(","),
        hex::encode(site.succession.rosters.genesis().hash)
    );
    let endpoint = Endpoint::parse(&text).map_err(|bad| Error::new(Code::Malformed, bad.to_string()))?;
    let options = Options {
        write_within: SUBMIT_WITHIN,
        command_life: COMMAND_LIFE,
        ..Options::default()
    };
    Client::connect(endpoint, known, identity, options).await
}

/// How an operation ended that returned an error.
fn failed(error: &Error) -> Answer {
    match error.code {
        // A write that too few nodes confirmed in time is committed.
        Code::OutcomeUnknown | Code::Timeout => Answer::Unknown,
        Code::NodeAtFault | Code::AuthorAtFault | Code::Diverged | Code::Internal => Answer::Wrong(error.to_string()),
        Code::NoQuorum | Code::NotFresh | Code::Unreachable => Answer::Failed(error.code),
        code => Answer::Refused(code),
    }
}
