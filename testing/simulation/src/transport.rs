//! The simulated transport between members, and from clients to members. It stands in for QUIC.

use crate::environment::Environment;
use crate::grants::SecretRef;
use crate::history::{EventKind, Moment, Release};
use crate::net::{IncomingRequest, Net, NoAnswer, NodeResponse, Party, RequestHandler, ResponseFuture};
use bytes::Bytes;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_node_core::peer_requests::{self, IntroductionError};
use symbolon_node_core::requests::{self, Client};
use symbolon_node_core::{Member, PeerError, Peers};
use symbolon_wire::Code;
use symbolon_wire::peer_secrets;
use symbolon_wire::reply::{decode_response, encode_response};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1::{self, peer_request, peer_response, request, response};
use tokio::sync::mpsc;

/// Source address of all clients: the simulation has no real ones.
const SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The transport with which one boot of a node reaches the other nodes. Messages of an earlier boot are not sent.
pub(crate) struct PeerTransport {
    net: Net,
    node: u16,
    others: Vec<u16>,
    boot: Arc<v1::BootKeys>,
    excluded: Mutex<BTreeSet<u16>>,
    /// The reasons of the nodes that reject every boot of this node.
    rejections: Mutex<BTreeMap<u16, String>>,
    /// Steps to a later roster that another node has shown.
    received_steps: Mutex<Vec<v1::RosterStep>>,
    /// The channel for the newer boot statements with which other nodes refuse this boot.
    refusal_sender: mpsc::UnboundedSender<v1::BootKeys>,
}

impl PeerTransport {
    pub(crate) fn new(
        environment: &Environment,
        roster: &Roster,
        boot: &v1::BootKeys,
    ) -> (Self, mpsc::UnboundedReceiver<v1::BootKeys>) {
        let (refusal_sender, refusals) = mpsc::unbounded_channel();
        let node = u16::try_from(boot.node).unwrap_or_default();
        let transport = Self {
            net: environment.net.clone(),
            node,
            others: roster.indices().into_iter().filter(|other| *other != node).collect(),
            boot: Arc::new(boot.clone()),
            excluded: Mutex::default(),
            rejections: Mutex::default(),
            received_steps: Mutex::default(),
            refusal_sender,
        };
        (transport, refusals)
    }
}

impl Peers for PeerTransport {
    fn nodes(&self) -> Vec<u16> {
        self.others.clone()
    }

    fn ask(
        &self,
        node: u16,
        kind: peer_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<peer_response::Result, PeerError>> {
        Box::pin(async move {
            let (answer, _) = self.ask_for_secret(node, kind, timeout).await?;
            Ok(answer)
        })
    }

    fn ask_for_secret(
        &self,
        node: u16,
        kind: peer_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<(peer_response::Result, SecretBytes), PeerError>> {
        Box::pin(async move {
            if self.excluded.lock().contains(&node) || !self.net.is_online(self.node, &self.boot) {
                return Err(PeerError::Unreachable(node));
            }
            let request = IncomingRequest::Peer {
                boot: Arc::clone(&self.boot),
                bytes: v1::PeerRequest { kind: Some(kind) }.encode_to_vec().into(),
            };
            let answer = match self.net.ask(Party::Node(self.node), node, request, timeout).await {
                Ok(answer) => answer,
                Err(NoAnswer::Unreachable) => return Err(PeerError::Unreachable(node)),
                Err(NoAnswer::Broken | NoAnswer::Timeout) => return Err(PeerError::NoAnswer(node)),
            };
            let (answer, secret) = peer_secrets::decode(answer.to_vec()).map_err(|_| PeerError::NoAnswer(node))?;
            match answer.result {
                Some(peer_response::Result::Superseded(newer)) => {
                    // The receiver lives as long as the node.
                    let _ = self.refusal_sender.send(newer);
                    Err(PeerError::NoAnswer(node))
                }
                Some(peer_response::Result::Rosters(reply)) => {
                    *self.received_steps.lock() = reply.steps;
                    Err(PeerError::Unreachable(node))
                }
                Some(peer_response::Result::Error(error)) if error.code == Code::Superseded as u32 => {
                    self.rejections.lock().insert(node, error.message);
                    Err(PeerError::Unreachable(node))
                }
                answer => {
                    self.rejections.lock().remove(&node);
                    answer.map(|answer| (answer, secret)).ok_or(PeerError::NoAnswer(node))
                }
            }
        })
    }

    fn is_responding<'a>(&'a self, _: u16, _: &'a VerifyingKey) -> BoxFuture<'a, bool> {
        // A node has one process: the one that asks.
        Box::pin(std::future::ready(false))
    }

    fn disconnect_old_boot(&self, _: u16) -> BoxFuture<'_, ()> {
        // Only the boot that is online answers.
        Box::pin(std::future::ready(()))
    }

    fn exclude(&self, node: u16) -> BoxFuture<'_, ()> {
        self.excluded.lock().insert(node);
        Box::pin(std::future::ready(()))
    }

    fn rejections(&self) -> BTreeMap<u16, String> {
        self.rejections.lock().clone()
    }

    fn take_roster_steps(&self) -> Vec<v1::RosterStep> {
        std::mem::take(&mut self.received_steps.lock())
    }

    fn moved_nodes(&self) -> BTreeMap<u16, SocketAddr> {
        BTreeMap::new()
    }
}

/// The server side of a member, which answers requests from peers and clients.
pub(crate) struct MemberServer {
    member: Arc<Member>,
    environment: Arc<Environment>,
    /// The boots that have introduced themselves.
    introduced: Mutex<BTreeMap<u16, Arc<v1::BootKeys>>>,
}

impl MemberServer {
    pub(crate) fn new(member: Arc<Member>, environment: Arc<Environment>) -> Self {
        Self {
            member,
            environment,
            introduced: Mutex::default(),
        }
    }

    /// Returns whether this node is malicious and drops the commands that it gets.
    fn censors(&self) -> bool {
        let liar = self.environment.liar(self.member.node);
        liar.is_some_and(|liar| liar.censors && liar.lies.is_active())
    }

    async fn answer_peer(&self, node: u16, boot: Arc<v1::BootKeys>, bytes: Bytes) -> Option<Bytes> {
        if self.member.is_excluded(node) {
            return None;
        }
        let known = self.introduced.lock().get(&node).is_some_and(|known| *known == boot);
        if !known {
            let hello = v1::PeerRequest::decode(peer_requests::introduction(&boot)).ok()?;
            let tls_key = VerifyingKey::parse(&boot.tls_key).ok()?;
            match peer_requests::verify_introduction(&self.member, node, &tls_key, &hello) {
                Ok(_) => drop(self.introduced.lock().insert(node, Arc::clone(&boot))),
                Err(IntroductionError::Rejected(refusal)) => return Some(refusal),
                Err(IntroductionError::Untrusted) => return None,
            }
        }
        let is_proposal = |bytes: &Bytes| {
            let kind = v1::PeerRequest::decode(bytes.clone())
                .ok()
                .and_then(|request| request.kind);
            matches!(kind, Some(peer_request::Kind::Propose(_)))
        };
        if self.censors() && is_proposal(&bytes) {
            return None;
        }
        peer_requests::answer(&self.member, (node, &boot), bytes).await
    }

    /// Returns the steps to a forged roster, if this node shows one.
    fn forged_steps(&self) -> Option<Vec<v1::RosterStep>> {
        self.environment.forged_steps.lock().get(&self.member.node).cloned()
    }

    fn forged_hello(&self) -> Option<Bytes> {
        let newest = self.forged_steps()?.pop()?.roster?;
        let mut hello = v1::Hello::decode(self.member.hello.clone()).ok()?;
        *hello.rosters.last_mut()? = newest;
        Some(hello.encode_to_vec().into())
    }

    async fn answer_client(&self, key: Hash, bytes: Bytes) -> NodeResponse {
        // The whole request has arrived.
        let arrived = self.environment.recorder.next_position();
        let kind = v1::Request::decode(bytes.clone()).ok().and_then(|request| request.kind);
        if self.censors() && matches!(kind, Some(request::Kind::Submit(_))) {
            return NodeResponse::default();
        }
        if let (Some(request::Kind::Rosters(query)), Some(steps)) = (&kind, self.forged_steps()) {
            let known = usize::try_from(query.after).unwrap_or(usize::MAX);
            let steps = steps.into_iter().skip(known).collect();
            let result = Some(response::Result::Rosters(v1::RostersReply { steps, successor: None }));
            let frame = encode_response(&v1::Response { result }, None);
            return NodeResponse {
                bytes: Some(Bytes::copy_from_slice(frame.as_ref())),
                released: false,
            };
        }
        let client = Client::new(key, SOURCE);
        let request_hash = sha256(&bytes);
        let is_unregistered = !requests::is_registered(&self.member, &client);
        let waits = std::future::pending::<()>();
        let Some((frame, _)) = requests::answer(&self.member, client, is_unregistered, bytes, waits).await else {
            return NodeResponse::default();
        };
        let bytes = Bytes::copy_from_slice(frame.as_ref());
        let released = match kind {
            Some(request::Kind::Read(read)) => self.record_release(&read, (key, request_hash, arrived), &bytes),
            _ => false,
        };
        NodeResponse {
            bytes: Some(bytes),
            released,
        }
    }

    /// Records the release in the history if `answer` contains a fragment, and returns whether it does.
    fn record_release(
        &self,
        read: &v1::ReadRequest,
        (client_key, request, arrived): (Hash, Hash, Moment),
        answer: &Bytes,
    ) -> bool {
        let Ok((answer, Some(_))) = decode_response(answer.to_vec()) else {
            return false;
        };
        let Some(response::Result::Read(reply)) = answer.result else {
            return false;
        };
        let node = self.member.node;
        let agent = self.environment.agents.get(&client_key).copied();
        let key = SecretRef::all().into_iter().find(|key| key.path() == read.path);
        self.environment.recorder.record(match (agent, key) {
            (Some(agent), Some(key)) => EventKind::Released(Release {
                node,
                agent,
                key,
                version: reply.version,
                record: reply.record_hash.as_ref().try_into().unwrap_or_default(),
                arrived,
                state_index: reply.state_index,
                request,
                client_key,
                audit_index: reply.audit_index,
            }),
            _ => EventKind::Blamed {
                by: node,
                what: format!("a release of {} to a stranger", read.path),
            },
        });
        true
    }
}

impl RequestHandler for MemberServer {
    fn serve(self: Arc<Self>, from: Party, request: IncomingRequest) -> ResponseFuture {
        Box::pin(async move {
            match (request, from) {
                (IncomingRequest::Peer { boot, bytes }, Party::Node(node)) => NodeResponse {
                    bytes: self.answer_peer(node, boot, bytes).await,
                    released: false,
                },
                (IncomingRequest::Client { key, bytes }, Party::Client(_)) => self.answer_client(key, bytes).await,
                (IncomingRequest::Hello, Party::Client(_)) => NodeResponse {
                    bytes: self.forged_hello().or_else(|| Some(self.member.hello.clone())),
                    released: false,
                },
                // Channels are authenticated: a client cannot pose as a node, nor a node as a client.
                _ => NodeResponse::default(),
            }
        })
    }
}
