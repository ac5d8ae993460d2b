//! A cluster of fake nodes in this process. It uses real QUIC, TLS and cryptography (a signed roster, sealed fragments,
//! signed replies, an audit log), but has one shared in-memory log and no consensus. Tests can make each node
//! misbehave.

pub mod behaviour;
pub mod log;
pub mod server;
mod socket;

use behaviour::Behaviour;
use bytes::Bytes;
use log::Log;
use server::{NodeKeys, serve};
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use symbolon_client::{Client, Endpoint, Error, Identity, Options};
use symbolon_crypto::enc::sha256;
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::sign::SigningKey;
use symbolon_wire::Message;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::statements::{roster_hash, roster_signature};
use symbolon_wire::v1;

/// A running cluster of fake nodes.
pub struct Cluster {
    pub roster: Arc<Roster>,
    pub log: Arc<Mutex<Log>>,
    pub nodes: Vec<Arc<server::FakeNode>>,
    pub operator: Arc<Identity>,
    /// The identity of an agent that may read and write every secret.
    pub bot: Arc<Identity>,
}

impl Cluster {
    /// Starts a cluster of `n` honest nodes.
    pub async fn start(n: u16) -> Self {
        Self::start_with(n, |_, _| {}).await
    }

    /// Starts a cluster of `n` nodes. `change` may give a node keys that differ from the roster, or make it misbehave
    /// from the start.
    pub async fn start_with(n: u16, change: impl Fn(u16, &mut NodeKeys)) -> Self {
        let sockets: Vec<_> = (0..n)
            .map(|_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap())
            .collect();
        let mut keys: Vec<NodeKeys> = (1..=n).map(NodeKeys::generate).collect();
        let operator = Arc::new(Identity::generate("spiffe://acme/op", &mut rand::rng()).unwrap());
        let roster = make_roster(&keys, &addresses(&sockets), &operator);
        let bot = Arc::new(Identity::generate("spiffe://acme/bot", &mut rand::rng()).unwrap());
        keys.iter_mut().for_each(|key| change(key.index, key));
        Self::start_nodes(sockets, keys, Log::new(Arc::new(roster)), operator, bot)
    }

    fn start_nodes(
        sockets: Vec<UdpSocket>,
        keys: Vec<NodeKeys>,
        mut log: Log,
        operator: Arc<Identity>,
        bot: Arc<Identity>,
    ) -> Self {
        log.register(&operator);
        log.register(&bot);
        let roster = log.roster.clone();
        let log = Arc::new(Mutex::new(log));
        let nodes = sockets.into_iter().zip(keys);
        let nodes = nodes.map(|(socket, keys)| serve(socket, keys, roster.clone(), log.clone()));
        Self {
            nodes: nodes.collect(),
            roster,
            log,
            operator,
            bot,
        }
    }

    /// Starts a successor of this cluster in which a new node replaces the first one, and all nodes have new addresses.
    /// `change` may tamper with the new roster.
    pub fn with_first_node_replaced(&self, change: impl FnOnce(&mut v1::Roster)) -> Self {
        let old_keys: Vec<NodeKeys> = self.nodes.iter().map(|node| node.keys.clone()).collect();
        let last = old_keys.last().unwrap().index;
        let mut keys = old_keys[1..].to_vec();
        keys.push(NodeKeys::generate(last + 1));
        let sockets: Vec<_> = keys
            .iter()
            .map(|_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap())
            .collect();
        let log = self.log.lock().unwrap();
        let newest = v1::Roster::decode(self.roster.encoded.clone()).unwrap();
        let mut body = v1::RosterBody::decode(newest.body.clone()).unwrap();
        let genesis = log.genesis.clone().unwrap_or(newest);
        body.version += 1;
        body.previous = Bytes::copy_from_slice(&self.roster.hash);
        body.operators_head = Bytes::copy_from_slice(&roster_hash(&genesis.body));
        body.nodes = members(&keys, &addresses(&sockets));
        let mut roster = sign_roster(&body, &[&old_keys[..1], &keys].concat(), &self.operator);
        change(&mut roster);
        let step = v1::RosterStep {
            changes: Vec::new(),
            roster: Some(roster),
        };
        let mut rosters = Rosters::since(Roster::genesis(genesis.encode_to_vec().into(), None, &AwsLc).unwrap());
        let steps: Vec<_> = log.steps.iter().cloned().chain([step]).collect();
        // The nodes present the new roster even if it is invalid.
        let followed = steps.iter().try_for_each(|step| rosters.follow(step, &AwsLc));
        let newest = followed.map_or_else(|_| (*self.roster).clone(), |()| rosters.newest().clone());
        let mut next = Log::new(Arc::new(newest));
        (next.genesis, next.steps) = (Some(genesis), steps);
        drop(log);
        Self::start_nodes(sockets, keys, next, self.operator.clone(), self.bot.clone())
    }

    pub fn endpoint(&self) -> Endpoint {
        let hosts: Vec<_> = self.roster.nodes.iter().map(|node| node.address.clone()).collect();
        endpoint(&hosts, &self.roster)
    }

    pub async fn client(&self) -> Client {
        self.client_of(self.bot.clone(), options()).await.unwrap()
    }

    pub async fn client_of(&self, identity: Arc<Identity>, options: Options) -> Result<Client, Error> {
        Client::connect(self.endpoint(), Some(self.roster.encoded.clone()), identity, options).await
    }

    /// Returns the node with the roster index `index`.
    pub fn node(&self, index: u16) -> &server::FakeNode {
        self.nodes.iter().find(|node| node.index() == index).unwrap()
    }

    /// Changes how node `index` behaves.
    pub fn behave(&self, index: u16, change: impl FnOnce(&mut Behaviour)) {
        let node = self.nodes.iter().find(|node| node.index() == index).unwrap();
        change(&mut node.behaviour.lock().unwrap());
    }

    /// Changes how every node behaves.
    pub fn all_behave(&self, change: impl Fn(&mut Behaviour)) {
        self.nodes
            .iter()
            .for_each(|node| change(&mut node.behaviour.lock().unwrap()));
    }

    /// Returns how many requests of type `kind` the node `index` has received.
    pub fn count(&self, index: u16, kind: &str) -> usize {
        let node = self.nodes.iter().find(|node| node.index() == index).unwrap();
        node.received_requests
            .lock()
            .unwrap()
            .iter()
            .filter(|name| **name == kind)
            .count()
    }
}

fn addresses(sockets: &[UdpSocket]) -> Vec<String> {
    let address = |socket: &UdpSocket| socket.local_addr().unwrap().to_string();
    sockets.iter().map(address).collect()
}

pub fn endpoint(hosts: &[String], roster: &Roster) -> Endpoint {
    Endpoint::parse(&format!(
        "symbolon://{}?genesis={}",
        hosts.join(","),
        hex::encode(roster.hash)
    ))
    .unwrap()
}

/// Returns client options with timeouts that even a busy machine does not exceed, because the tests check results and
/// not timing.
pub fn options() -> Options {
    Options {
        connect_timeout: Duration::from_secs(20),
        request_timeout: Duration::from_secs(20),
        spare_delay: Duration::from_millis(150),
        write_spare_delay: Duration::from_secs(10),
        write_within: Duration::from_secs(20),
        ..Options::default()
    }
}

/// Returns client options with short timeouts, for tests in which no node responds.
pub fn short_timeouts() -> Options {
    Options {
        connect_timeout: Duration::from_millis(500),
        request_timeout: Duration::from_millis(1500),
        write_within: Duration::from_secs(3),
        ..options()
    }
}

/// Builds the roster entries for nodes with the given keys and addresses.
fn members(keys: &[NodeKeys], addresses: &[String]) -> Vec<v1::RosterNode> {
    let bytes = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    let member = |(key, address): (&NodeKeys, &String)| v1::RosterNode {
        index: u32::from(key.index),
        region: format!("region-{}", key.index),
        identity_key: bytes(key.identity.verifying_key().spki()),
        sealing_key: bytes(&key.sealing.public_key().to_bytes()),
        address: address.clone(),
    };
    keys.iter().zip(addresses).map(member).collect()
}

/// Returns a roster with `body`, signed by `operator` and by each node in `keys`.
fn sign_roster(body: &v1::RosterBody, keys: &[NodeKeys], operator: &Identity) -> v1::Roster {
    let bytes = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    let body = Bytes::from(body.encode_to_vec());
    let message = roster_signature(&roster_hash(&body));
    let by_node = |key: &NodeKeys| v1::NodeSignature {
        node: u32::from(key.index),
        signature: bytes(&key.identity.sign(&message)),
    };
    v1::Roster {
        operators: vec![v1::OperatorSignature {
            operator: bytes(operator.principal().bytes()),
            signature: bytes(&operator.sign(&message).unwrap()),
        }],
        nodes: keys.iter().map(by_node).collect(),
        body,
    }
}

/// Builds a genesis roster for the given nodes, signed by all of them and by `operator`.
pub fn make_roster(keys: &[NodeKeys], addresses: &[String], operator: &Identity) -> Roster {
    let bytes = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    let body = v1::RosterBody {
        protocol: symbolon_wire::PROTOCOL,
        cluster: bytes(&rand::random::<[u8; 16]>()),
        version: 0,
        previous: Bytes::new(),
        created_ms: 1_700_000_000_000,
        suite: 1,
        threshold: (keys.len() / 2 + 1) as u32,
        operators: vec![v1::Operator {
            id: bytes(operator.principal().bytes()),
            key: bytes(operator.spki()),
            name: operator.name().to_owned(),
        }],
        operators_needed: 1,
        policy_signatures: 1,
        identity_signatures: 1,
        first_tenant: bytes(&rand::random::<[u8; 16]>()),
        nodes: members(keys, addresses),
        operators_head: Bytes::new(),
    };
    let roster = sign_roster(&body, keys, operator);
    Roster::genesis(roster.encode_to_vec().into(), None, &AwsLc).unwrap()
}

/// Generates a signing key that tests can share.
pub fn signing_key() -> Arc<SigningKey> {
    Arc::new(SigningKey::generate(&mut rand::rng()))
}

pub fn hash(text: &str) -> [u8; 32] {
    sha256(text.as_bytes())
}
