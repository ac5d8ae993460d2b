//! Sends requests to a single node. Real clients ask several nodes, but some scenarios need the answer of one.

use crate::environment::Environment;
use crate::net::{IncomingRequest, NoAnswer, Party};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use symbolon_client::Identity;
use symbolon_crypto::Hash;
use symbolon_wire::reply::{ReleasedFragment, decode_response};
use symbolon_wire::v1::response;

/// A minimal client that sends raw requests to one node at a time, under a given identity.
#[derive(Clone)]
pub(crate) struct Probe {
    pub(crate) environment: Arc<Environment>,
    client: u16,
    key: Hash,
}

/// A node's answer: a message, and a fragment if there is one.
type Response = (response::Result, Option<ReleasedFragment>);

impl Probe {
    pub(crate) fn new(environment: Arc<Environment>, client: u16, identity: &Identity) -> Self {
        let key = *identity.fingerprint();
        Self {
            environment,
            client,
            key,
        }
    }

    /// Sends an encoded request to `node` and decodes the answer. An answer that does not parse counts as
    /// [`NoAnswer::Broken`].
    pub(crate) async fn ask(&self, node: u16, bytes: Bytes, timeout: Duration) -> Result<Response, NoAnswer> {
        let request = IncomingRequest::Client { key: self.key, bytes };
        let from = Party::Client(self.client);
        let answer = self.environment.net.ask(from, node, request, timeout).await?;
        let (response, fragment) = decode_response(answer.to_vec()).map_err(|_| NoAnswer::Broken)?;
        Ok((response.result.ok_or(NoAnswer::Broken)?, fragment))
    }
}
