//! Asks one node: clients ask several, and some scenarios are about one.

use crate::environment::Site;
use crate::net::{IncomingRequest, NoAnswer, Party};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use symbolon_client::Identity;
use symbolon_crypto::Hash;
use symbolon_wire::reply::{ReleasedFragment, decode_response};
use symbolon_wire::v1::response;

/// Asks as one client.
#[derive(Clone)]
pub(crate) struct Probe {
    pub(crate) site: Arc<Site>,
    client: u16,
    key: Hash,
}

/// A node's answer: a message, and a fragment if there is one.
type Response = (response::Result, Option<ReleasedFragment>);

impl Probe {
    pub(crate) fn new(site: Arc<Site>, client: u16, identity: &Identity) -> Self {
        let key = *identity.fingerprint();
        Self { site, client, key }
    }

    /// An answer that does not parse counts as [`NoAnswer::Broken`].
    pub(crate) async fn ask(&self, node: u16, bytes: Bytes, within: Duration) -> Result<Response, NoAnswer> {
        let asked = IncomingRequest::Client { key: self.key, bytes };
        let from = Party::Client(self.client);
        let answer = self.site.net.ask(from, node, asked, within).await?;
        let (response, fragment) = decode_response(answer.to_vec()).map_err(|_| NoAnswer::Broken)?;
        Ok((response.result.ok_or(NoAnswer::Broken)?, fragment))
    }
}
