//! The successor roster before it becomes active: operators have signed it, and its nodes sign it one after the other.

use crate::client::{Client, Inner};
use crate::dial::DialError;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::failure_summary::{AttemptSummary, as_request_rejection, error_from_failures};
use crate::link;
use crate::query::{ask, encode};
use std::sync::Arc;
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::roster::Roster;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, Message, v1};

impl Client {
    /// Returns the address of the cluster with its current nodes.
    #[must_use]
    pub fn endpoint(&self) -> Endpoint {
        let rosters = &self.inner().net.rosters;
        let hosts = rosters.newest().nodes.iter().map(|node| node.address.clone());
        Endpoint::new(hosts.collect(), rosters.genesis().hash)
    }

    /// Returns the next unused node index, which is one above the highest that any roster has had. An index is never
    /// reused.
    #[must_use]
    pub fn free_index(&self) -> u16 {
        let rosters = &self.inner().net.rosters;
        let highest = rosters.all().flat_map(Roster::indices).max();
        highest.unwrap_or_default().saturating_add(1)
    }

    /// Fetches the proposed next roster, which is not active yet, and checks the operators' signatures on it. Returns
    /// `None` if no roster is proposed.
    ///
    /// # Errors
    /// Node errors as for [`Client::get`].
    pub async fn successor(&self) -> Result<Option<Roster>, Error> {
        let inner = self.inner();
        let rosters = &inner.net.rosters;
        let request = Kind::Rosters(v1::RostersRequest {
            after: rosters.newest().version,
        });
        let verify = |reply: v1::RostersReply| {
            let next = reply.successor.as_ref()?;
            // A node cannot forge a successor roster, because it lacks the operators' signatures.
            rosters.successor(next, &AwsLc).ok()
        };
        inner
            .ask_until_accepted("ask for the next roster", &request, verify)
            .await
    }

    /// Checks that the node answers at this address and proves its identity.
    ///
    /// # Errors
    /// [`Code::Unreachable`] or [`Code::NotTheNode`].
    pub async fn reaches(&self, node: u16, address: &str) -> Result<(), Error> {
        match self.inner().nodes.iter().find(|member| member.index == node) {
            Some(member) => member.dial_host(address).await.map(drop),
            None => Err(Error::new(Code::NotTheNode, format!("the cluster has no node {node}"))),
        }
    }

    /// Checks that a new node, which is waiting to join, answers at the address in its roster `entry` and proves that
    /// it has the entry's identity key.
    ///
    /// # Errors
    /// [`Code::Unreachable`] or [`Code::NotTheNode`]; [`Code::Malformed`] for an invalid entry.
    pub async fn reaches_new_node(&self, entry: &v1::RosterNode) -> Result<(), Error> {
        let invalid = || Error::new(Code::Malformed, format!("the entry of node {} is invalid", entry.index));
        let node = u16::try_from(entry.index).map_err(|_| invalid())?;
        let key = VerifyingKey::parse(&entry.identity_key).map_err(|_| invalid())?;
        let net = &self.inner().net;
        let timeout = net.options.limit_to_deadline(net.options.connect_timeout);
        match link::connect(&net.dialer, &entry.address, node, &net.identity, Some(key), timeout).await {
            // A node that waits to join closes the connection after the handshake.
            Ok(_) | Err(DialError::Sealed { .. }) => Ok(()),
            Err(error) => Err(error.into_error(node)),
        }
    }

    /// Creates an unsigned draft of the next roster, with `nodes` as its members, for operators to sign.
    ///
    /// # Errors
    /// As [`Client::operators`].
    pub async fn draft_successor(&self, nodes: Vec<v1::RosterNode>) -> Result<v1::RosterStep, Error> {
        let (changes, operators) = self.changes_of_operators().await?;
        // Log time lags after an outage, and nodes reject a roster from before their restore. Clocks that disagree must
        // not prevent a replacement, though.
        let now_ms = self.agreed_node_clock_ms().await.unwrap_or_default().max(self.now_ms());
        let inner = self.inner();
        let rosters = &inner.net.rosters;
        let body = rosters.next_body(nodes, &operators, now_ms);
        Ok(v1::RosterStep {
            changes: rosters.later_changes(&changes),
            roster: Some(v1::Roster {
                body: body.encode_to_vec().into(),
                ..v1::Roster::default()
            }),
        })
    }

    /// Submits a joining node's signature over the next roster to the cluster.
    ///
    /// # Errors
    /// As [`Client::successor`]; the node's own refusal.
    pub async fn sign_successor(&self, signed: v1::SuccessorSigned) -> Result<(), Error> {
        let request = Kind::SuccessorSigned(signed);
        let accept = |_: v1::Reported| Some(());
        let inner = self.inner();
        inner
            .ask_until_accepted("sign the next roster", &request, accept)
            .await
            .map(drop)
    }

    /// Submits the next roster, which enough operators have signed. The same one may be submitted again.
    ///
    /// # Errors
    /// The recorded refusal; node errors as for [`Client::get`].
    pub async fn propose_successor(&self, step: v1::RosterStep) -> Result<(), Error> {
        let request = Kind::Successor(step);
        let accept = |_: v1::Submitted| Some(());
        let inner = self.inner();
        inner
            .ask_until_accepted("submit the next roster", &request, accept)
            .await
            .map(drop)
    }
}

impl Inner {
    /// Asks one node after the other until `accept` accepts an answer. Returns `None` if nodes answered but no answer was
    /// accepted.
    async fn ask_until_accepted<R, T>(
        self: &Arc<Self>,
        operation: &str,
        request: &Kind,
        accept: impl Fn(R) -> Option<T>,
    ) -> Result<Option<T>, Error>
    where
        R: crate::query::FromAnswer,
    {
        let (mut failures, mut reply_count) = (Vec::new(), 0);
        for node in self.ranked_nodes(&[]) {
            let index = node.index;
            match ask::<R>(node, encode(request.clone()), self.net.options.request_timeout).await {
                Ok(reply) => {
                    reply_count += 1;
                    if let Some(value) = accept(reply) {
                        return Ok(Some(value));
                    }
                }
                Err(failure) => failures.push((index, failure)),
            }
            // One node may only lack an issuer's new key. If enough reject the request, the others do too.
            let rejections = failures.iter().filter_map(|(_, failure)| as_request_rejection(failure));
            if rejections.count() >= self.refusal_threshold() {
                break;
            }
        }
        if reply_count > 0 {
            return Ok(None);
        }
        let summary = AttemptSummary {
            operation_name: operation,
            required_answers: 1,
            answer_count: reply_count,
            threshold: self.threshold(),
            refusal_threshold: self.refusal_threshold(),
        };
        Err(error_from_failures(&summary, failures, Vec::new()))
    }
}
