//! An operator's side of unsealing (docs/specs/unseal.md). An operator holds a share of the unseal keys, and derives
//! from it a separate *part* for each node. The part is computed from the signed roster alone, and is sent only to a
//! node that has proved its identity over the same connection.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{join_all, select_ok};
use quinn::Connection;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::{AwsLc, Verify};
use symbolon_crypto::secret::Secret;
use symbolon_crypto::unseal::{NodePoint, Share};
use symbolon_quic::exchange;
use symbolon_wire::frame::{ALPN_UNSEAL, decode, server_name};
use symbolon_wire::limits::UNSEAL_BYTES_MAX;
use symbolon_wire::operators::Operators;
use symbolon_wire::roster::{Node, Roster};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::unseal::{BadKeys, EXPORTER_LABEL, Keys, channel_bytes, encode_request};
use symbolon_wire::{Code, v1};

use crate::client::{Options, fetch_roster};
use crate::dial::{Dialer, UnverifiedConnection, handshake_error};
use crate::endpoint::Endpoint;
use crate::error::{Error, Misdeed};
use crate::identity::Identity;
use crate::random;

/// A client with which an operator unseals nodes, or takes part in generating the unseal keys.
pub struct Unsealer {
    roster: Roster,
    identity: Arc<Identity>,
    dialer: Dialer,
    options: Options,
    /// An operator's share of the unseal keys, read from a paper backup. If set, it is used instead of the share that
    /// belongs to the operator's identity.
    paper_share: Option<Secret<32>>,
    /// The nodes that operators declared lost, which are not contacted.
    lost_nodes: BTreeSet<u16>,
    /// The hosts of the cluster's address. A node that has moved is reachable there before the roster says so.
    hosts: Vec<String>,
}

/// The state of one node's unsealing.
#[derive(Debug, Clone)]
pub struct Unsealing {
    /// Whether the node is unsealed.
    pub open: bool,
    /// Whether the node's configuration requires operators to unseal it.
    pub by_operators: bool,
    /// The sets of operators' unseal keys that the node has, oldest first. Without any, its HSM token alone unseals it.
    pub keys: Vec<KeysSeen>,
}

/// One set of the operators' unseal keys as one node reports it, with the operators who have contributed to unsealing
/// that node so far.
#[derive(Debug, Clone)]
pub struct KeysSeen {
    /// The operators' unseal keys.
    pub keys: Keys,
    /// The operators who have sent the node their contribution to unsealing it. Each is a position in `keys.holders`,
    /// starting at 1.
    pub given: Vec<u16>,
    /// The operators whose shares of the unseal keys the node has tested successfully. Each is a position in
    /// `keys.holders`, starting at 1.
    pub confirmed: Vec<u16>,
    /// Whether these unseal keys are the ones that unseal the node from now on.
    pub opens: bool,
    /// An additional curve point that the node has chosen to test new unseal keys. Operators unseal a node by applying
    /// their shares to a curve point. Until the new keys are tested, a sealed node asks them to apply their shares to
    /// this point too.
    test_point: Option<NodePoint>,
    /// The operators whose shares of these unseal keys the node has already tested. It needs nothing more from them
    /// while it is unsealed. Each is a position in `keys.holders`, starting at 1.
    already_provided: Vec<u16>,
}

impl KeysSeen {
    /// Returns how many more operators must contribute to unseal the node with these keys, or `None` if these keys do
    /// not unseal it.
    #[must_use]
    pub fn missing(&self) -> Option<usize> {
        let opens = self.opens || self.test_point.is_some();
        opens.then(|| usize::from(self.keys.needed).saturating_sub(self.given.len()))
    }
}

/// The inputs from which an operator computes their contribution to unsealing one node: the unseal keys, the operator's
/// share, and the curve point to apply the share to. The point is `None` for the node's regular point, and is set if
/// the node has chosen another one to test new unseal keys.
type RequestedPart<'a> = (&'a Keys, &'a Share, Option<&'a NodePoint>);

impl Unsealer {
    /// Creates an unsealer for the cluster at `endpoint`. It uses `cached_roster` if that is valid for the cluster's
    /// genesis. Otherwise it fetches the roster, which works even if the nodes are sealed.
    ///
    /// # Errors
    /// [`Code::Unreachable`] or [`Code::NotTheNode`] if no node shows the pinned roster.
    pub async fn connect(
        endpoint: &Endpoint,
        cached_roster: Option<Bytes>,
        identity: Arc<Identity>,
        options: Options,
    ) -> Result<Self, Error> {
        let cached = cached_roster.and_then(|bytes| Rosters::known(bytes, endpoint.genesis(), &AwsLc).ok());
        let rosters = match cached {
            Some(rosters) => rosters,
            None => fetch_roster(endpoint.hosts(), endpoint.genesis(), &options, ALPN_UNSEAL, |_| true).await?,
        };
        let roster = rosters.newest().clone();
        Ok(Self {
            roster,
            identity,
            dialer: Dialer::with_protocol(ALPN_UNSEAL),
            options,
            paper_share: None,
            lost_nodes: BTreeSet::new(),
            hosts: endpoint.hosts().to_vec(),
        })
    }

    /// Makes the unsealer use a share of the unseal keys from a paper backup. Sealed nodes accept contributions from
    /// such a share whichever identity sends them.
    #[must_use]
    pub fn with_paper(self, share: Secret<32>) -> Self {
        Self {
            paper_share: Some(share),
            ..self
        }
    }

    /// Returns whether the operator's share of the unseal keys comes from a paper backup.
    #[must_use]
    pub fn has_paper(&self) -> bool {
        self.paper_share.is_some()
    }

    /// Makes the unsealer skip the nodes that operators have declared lost.
    #[must_use]
    pub fn without(self, lost: &BTreeSet<u16>) -> Self {
        let lost = lost.clone();
        Self {
            lost_nodes: lost,
            ..self
        }
    }

    /// Returns this operator's share of the unseal keys `keys`, or `None` if the operator has none.
    ///
    /// # Errors
    /// [`Code::AuthorAtFault`] if another holder cheated when the keys were made.
    pub fn share(&self, keys: &Keys) -> Result<Option<Share>, Error> {
        if let Some(paper_share) = &self.paper_share {
            return Ok(keys.find_share(paper_share));
        }
        keys.share(&AwsLc, self.identity.key()).map_err(|error| {
            let dealer = keys.holder(error.dealer).map_or("a holder", |holder| &holder.name);
            Error::new(
                Code::AuthorAtFault,
                format!("{dealer} gave this operator a wrong share"),
            )
            .next("make new keys without that operator: symbolon ceremony rekey FILE")
        })
    }

    /// Returns the verified roster.
    #[must_use]
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Returns the name of the operator who is unsealing the nodes.
    #[must_use]
    pub fn name(&self) -> &str {
        self.identity.name()
    }

    /// Proposes new unseal keys for all `operators`, of whom any `needed` can together unseal a node. `generation` is
    /// the keys' sequence number, which rises with each key ceremony.
    ///
    /// # Errors
    /// [`Code::Usage`] if the counts are impossible.
    pub fn propose(&self, operators: &Operators, generation: u64, needed: u32) -> Result<Keys, Error> {
        let result = Keys::propose(
            &mut random::rng(),
            self.roster.cluster,
            generation,
            needed,
            &operators.list,
        );
        result.map_err(|error| Error::new(Code::Usage, error.to_string()))
    }

    /// Adds this operator's contribution to `keys`, the new unseal keys that the operators are generating together.
    ///
    /// # Errors
    /// [`Code::BadSignature`] if this operator is not among their holders.
    pub fn take_part(&self, keys: &mut Keys) -> Result<(), Error> {
        let name = self.identity.name();
        let not_a_holder = |_: BadKeys| Error::new(Code::BadSignature, format!("{name} is not a holder of these keys"));
        keys.deal(&mut random::rng(), &AwsLc, self.identity.key())
            .map_err(not_a_holder)
    }

    /// Sends every node this operator's contribution to unsealing it, and the `new` unseal keys if there are any. All
    /// nodes are contacted concurrently. Returns each node's index with its unsealing state or error.
    pub async fn visit_all(&self, new: Option<&Keys>) -> Vec<(u16, Result<Unsealing, Error>)> {
        let nodes = self
            .roster
            .nodes
            .iter()
            .filter(|node| !self.lost_nodes.contains(&node.index));
        join_all(nodes.map(async |node| (node.index, self.contact_node(node, new).await))).await
    }

    async fn contact_node(&self, node: &Node, new_keys: Option<&Keys>) -> Result<Unsealing, Error> {
        self.exchange_with_node(node, node, new_keys).await
    }

    /// Sends node `to` this operator's contribution to unsealing node `made_for`, as an attacker who intercepted it
    /// would. It exists to demonstrate that the node refuses it.
    ///
    /// # Errors
    /// The node's refusal.
    #[cfg(feature = "evidence")]
    pub async fn give_caught_part(&self, to: u16, made_for: u16) -> Result<Unsealing, Error> {
        let node = |index| {
            let member = self.roster.node(index);
            member.ok_or_else(|| Error::new(Code::Usage, "no such node"))
        };
        self.exchange_with_node(node(to)?, node(made_for)?, None).await
    }

    /// Connects to a node at the roster's address, or else at another host. The server must prove that it is this node.
    async fn dial(&self, node: &Node) -> Result<UnverifiedConnection, Error> {
        let timeout = self.options.limit_to_deadline(self.options.connect_timeout);
        let name = server_name(node.index);
        let connect = |host| {
            let expected_key = Some(node.identity.clone());
            Box::pin(self.dialer.connect(host, &name, &self.identity, expected_key, timeout))
        };
        let error = match connect(&node.address).await {
            Ok(connection) => return Ok(connection),
            Err(error) => error.into_error(node.index),
        };
        // If another server answers there, nodes may have swapped their addresses.
        let is_listed = |host: &String| self.roster.nodes.iter().any(|other| other.address == *host);
        let may_be_there = |host: &&String| !is_listed(host) || error.code == Code::NotTheNode;
        let others: Vec<_> = self
            .hosts
            .iter()
            .filter(may_be_there)
            .map(|host| connect(host))
            .collect();
        if others.is_empty() {
            return Err(error);
        }
        select_ok(others)
            .await
            .map(|(connection, _)| connection)
            .map_err(|_| error)
    }

    async fn exchange_with_node(
        &self,
        node: &Node,
        made_for: &Node,
        new_keys: Option<&Keys>,
    ) -> Result<Unsealing, Error> {
        let unverified = self.dial(node).await?;
        let unseal_exchange = UnsealExchange {
            operator: self,
            node,
            parts_for: made_for,
            connection: unverified.connection,
        };
        let timeout = self.options.limit_to_deadline(self.options.request_timeout);
        let result = tokio::time::timeout(timeout, unseal_exchange.run(new_keys)).await;
        unseal_exchange.connection.close(0_u32.into(), b"done");
        result.unwrap_or_else(|_| {
            let message = format!("node {} does not answer in time", node.index);
            Err(Error::new(Code::Timeout, message))
        })
    }
}

/// One operator's connection to one node, over which the operator sends contributions to unseal the node.
struct UnsealExchange<'a> {
    operator: &'a Unsealer,
    node: &'a Node,
    /// The node that the operator's contributions are meant to unseal. This is the node at the other end of the
    /// connection, except in a demonstration of an attack.
    parts_for: &'a Node,
    connection: Connection,
}

impl UnsealExchange<'_> {
    async fn run(&self, new_keys: Option<&Keys>) -> Result<Unsealing, Error> {
        let keys = new_keys.map(|keys| keys.message().clone());
        let state = self.send_request(keys, &[]).await?;
        let mut shares = Vec::new();
        for key_state in &state.keys {
            // A sealed node needs the part itself. An unsealed node only needs to see once that it works.
            let already_provided = if state.open {
                &key_state.already_provided
            } else {
                &key_state.given
            };
            // Computing a share takes many curve operations, and `symbolon ceremony unseal` asks every few seconds.
            let position = key_state.keys.place(self.operator.identity.verifying_key());
            if self.operator.paper_share.is_none() && position.is_some_and(|place| already_provided.contains(&place)) {
                continue;
            }
            if let Some(share) = self.operator.share(&key_state.keys)?
                && !already_provided.contains(&share.place())
            {
                shares.push((key_state, share));
            }
        }
        let requested = shares.iter().flat_map(|(key_state, share)| {
            let test_point = key_state.test_point.as_ref().filter(|_| !state.open);
            let test_part = test_point.map(|point| (&key_state.keys, share, Some(point)));
            std::iter::once((&key_state.keys, share, None)).chain(test_part)
        });
        match requested.collect::<Vec<RequestedPart<'_>>>().as_slice() {
            [] => Ok(state),
            requested => self.send_request(None, requested).await,
        }
    }

    /// Sends the node one unseal request, with any new unseal `keys` and the operator's contributions that the node has
    /// `requested`. Returns the node's unsealing state.
    async fn send_request(
        &self,
        keys: Option<v1::UnsealKeys>,
        requested: &[RequestedPart<'_>],
    ) -> Result<Unsealing, Error> {
        let nonce: [u8; 32] = random::bytes();
        let describe = |(keys, share, test_point): &RequestedPart<'_>| v1::UnsealPart {
            ceremony: Bytes::copy_from_slice(&keys.ceremony),
            place: share.place().into(),
            drawn: test_point.is_some(),
        };
        let request = v1::UnsealRequest {
            nonce: Bytes::copy_from_slice(&nonce),
            keys,
            parts: requested.iter().map(describe).collect(),
        };
        let part = |(keys, share, test_point): &RequestedPart<'_>| {
            let node_point = keys.point(self.parts_for);
            share
                .part(&mut random::rng(), test_point.unwrap_or(&node_point))
                .to_bytes()
        };
        let parts: Vec<_> = requested.iter().map(part).collect();
        let frame = encode_request(&request, &parts);
        // Owned by the stream, so that no unwiped copy of the parts is made.
        let reply = exchange(&self.connection, Bytes::from_owner(frame), UNSEAL_BYTES_MAX).await;
        let reply = reply.map_err(|error| self.connection_error(&error.to_string()))?;
        let reply: v1::UnsealReply =
            decode(reply.into(), UNSEAL_BYTES_MAX).map_err(|error| self.connection_error(&error.to_string()))?;
        if let Some(error) = reply.error {
            return Err(Error::from_node(self.node.index, error));
        }
        self.check_channel_binding(&reply, &nonce)?;
        self.parse_reply(&reply)
    }

    fn connection_error(&self, reason: &str) -> Error {
        match self.connection.close_reason() {
            Some(closed) => handshake_error(&self.node.address, &closed).into_error(self.node.index),
            None => {
                let message = format!("node {} cannot be reached", self.node.index);
                Error::new(Code::Unreachable, message).because(reason)
            }
        }
    }

    /// Checks that `reply` has the node's signature over `nonce` and this TLS connection. The signature proves that the
    /// peer can use the node's HSM token now. An old TLS key alone would not be enough.
    fn check_channel_binding(&self, reply: &v1::UnsealReply, nonce: &[u8]) -> Result<(), Error> {
        let not_the_node = || Error::at_fault(self.node.index, Misdeed::NotTheNode);
        let mut exported: Hash = [0; 32];
        let export_result = self
            .connection
            .export_keying_material(&mut exported, EXPORTER_LABEL, b"");
        export_result.map_err(|_| not_the_node())?;
        let signed_bytes = channel_bytes(self.operator.roster.cluster, self.node.index, nonce, &exported);
        let signature = reply.signature.as_ref().try_into().map_err(|_| not_the_node())?;
        let is_valid = AwsLc.p256(&self.node.identity, &signed_bytes, &signature).is_ok();
        #[cfg(feature = "sabotage")]
        let is_valid = is_valid || symbolon_sabotage::Bug::ChannelUnsigned.on();
        is_valid.then_some(()).ok_or_else(not_the_node)
    }

    fn parse_reply(&self, reply: &v1::UnsealReply) -> Result<Unsealing, Error> {
        let malformed = |reason: String| Error::at_fault(self.node.index, Misdeed::ReplyForm).because(reason);
        let places = |places: &[u32]| places.iter().filter_map(|place| u16::try_from(*place).ok()).collect();
        let keys = reply.keys.iter().map(|key_state| {
            let message = key_state
                .keys
                .as_ref()
                .ok_or_else(|| malformed("it returned no keys".to_owned()))?;
            let keys = Keys::parse(message, &AwsLc).map_err(|error| malformed(error.to_string()))?;
            let drawn = key_state.drawn.as_ref().filter(|_| !key_state.opens);
            let point = |drawn: &v1::UnsealDrawn| {
                let point = drawn.point.as_ref().try_into().ok();
                // Checked with the roster: parts for another node's point would open that node.
                let point = point.and_then(|point| keys.point(self.node).drawn(point));
                point.ok_or_else(|| malformed("the point that it generated has no proof".to_owned()))
            };
            Ok(KeysSeen {
                given: places(drawn.map_or(&key_state.given, |drawn| &drawn.given)),
                confirmed: places(drawn.map_or(&key_state.confirmed, |drawn| &drawn.tested)),
                already_provided: places(&key_state.confirmed),
                opens: key_state.opens,
                test_point: drawn.map(point).transpose()?,
                keys,
            })
        });
        Ok(Unsealing {
            open: reply.state == "open",
            by_operators: reply.mode == "quorum",
            keys: keys.collect::<Result<_, Error>>()?,
        })
    }
}
