//! A small cluster without nodes, for tests: a roster with software keys, principals, real dealings, and records in
//! memory. Everything derives from one seed.

use crate::commands::outcome_without_record;
use crate::entry::{Entry, Kind};
use crate::keys;
use crate::machine::{Applied, Machine};
use crate::view::{Fault, Records, View};
use bytes::Bytes;
use prost::Message;
use rand_chacha::ChaCha20Rng;
use rand_core::{CryptoRng, SeedableRng};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use symbolon_crypto::Hash;
use symbolon_crypto::dealing::{Dealt, Write, deal};
use symbolon_crypto::enc::sha256;
use symbolon_crypto::hedge::Hedge;
use symbolon_crypto::limits::SUITE;
use symbolon_crypto::provider::{Portable, Provider};
use symbolon_crypto::sealing::{SealingKeyPair, SealingPublicKey, SealingSession, SessionScope};
use symbolon_crypto::seat_secret::{DealtCarrier, SeatSecrets, deal_carrier};
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::{Ed25519SigningKey, SigningKey};
use symbolon_wire::command::{encode_body, signing_bytes};
use symbolon_wire::epochs::Epochs;
use symbolon_wire::ids::{PrincipalId, PrincipalKind, SecretId};
use symbolon_wire::roster::{Node, Roster};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::statements::{Signer, roster_hash, roster_signature};
use symbolon_wire::v1::{self, command_body::Payload};

/// The cluster's creation time, in ms since 1970.
pub const CREATED_MS: u64 = 1_800_000_000_000;

/// An in-memory record store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemoryRecords {
    records: BTreeMap<Vec<u8>, Bytes>,
    names: BTreeMap<(u8, Vec<u8>, Vec<u8>), Bytes>,
}

impl MemoryRecords {
    /// Returns all records, sorted by key.
    pub fn all(&self) -> impl Iterator<Item = (&Vec<u8>, &Bytes)> {
        self.records.iter()
    }

    /// Returns a copy with the name index rebuilt, as after a snapshot.
    pub fn reindexed(&self) -> Result<Self, Fault> {
        let mut rebuilt = Self {
            records: self.records.clone(),
            names: BTreeMap::new(),
        };
        for (key, value) in &self.records {
            for entry in crate::names_of(key, value)? {
                rebuilt
                    .names
                    .insert((entry.kind, entry.parent, entry.name), entry.value);
            }
        }
        Ok(rebuilt)
    }
}

impl View for MemoryRecords {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(self.records.get(key).cloned())
    }

    fn scan(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Bytes)>, Fault> {
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let rows = self.records.range::<[u8], _>((start, Bound::Unbounded));
        let rows = rows.take_while(|(key, _)| key.starts_with(prefix)).take(limit);
        Ok(rows.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn name_get(&self, kind: u8, parent: &[u8], name: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(self.names.get(&(kind, parent.to_vec(), name.to_vec())).cloned())
    }

    fn names(
        &self,
        kind: u8,
        parent: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, Fault> {
        let matching = self
            .names
            .iter()
            .filter(|((k, p, n), _)| *k == kind && p == parent && after.is_none_or(|after| n.as_slice() > after));
        Ok(matching
            .take(limit)
            .map(|((_, _, name), value)| (name.clone(), value.clone()))
            .collect())
    }
}

impl Records for MemoryRecords {
    fn put(&mut self, key: Vec<u8>, value: Bytes) {
        self.records.insert(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.records.remove(&key);
    }

    fn name_put(&mut self, kind: u8, parent: &[u8], name: &[u8], value: Bytes) {
        self.names.insert((kind, parent.to_vec(), name.to_vec()), value);
    }

    fn name_delete(&mut self, kind: u8, parent: &[u8], name: &[u8]) {
        self.names.remove(&(kind, parent.to_vec(), name.to_vec()));
    }
}

/// A principal that can sign commands.
pub struct Author {
    /// The principal's id.
    pub id: PrincipalId,
    /// The principal's signing key.
    pub key: SigningKey,
    hedge: Hedge,
    session: Option<SealingSession>,
}

impl Author {
    fn new(rng: &mut ChaCha20Rng) -> Self {
        Self {
            id: PrincipalId(random(rng)),
            key: SigningKey::generate(rng),
            hedge: Hedge::new(Secret::random(rng)),
            session: None,
        }
    }

    /// Returns the SHA-256 hash of the key's SubjectPublicKeyInfo.
    pub fn fingerprint(&self) -> [u8; 32] {
        self.key.verifying_key().fingerprint()
    }
}

/// A node's keys.
pub struct NodeKeys {
    /// The identity key. Real nodes keep it in the HSM token.
    pub identity: SigningKey,
    /// The signing key of the current boot.
    pub signing: SigningKey,
    /// The checkpoint key of the current boot; `None` before the first.
    pub checkpoint: Option<Ed25519SigningKey>,
    /// The X-Wing seed of the node's sealing key for the epoch.
    pub seed: [u8; 32],
    /// The number of boots so far.
    pub boots: u64,
}

impl NodeKeys {
    /// Generates the keys of a new node.
    pub fn new(rng: &mut impl CryptoRng) -> Self {
        Self {
            identity: SigningKey::generate(rng),
            signing: SigningKey::generate(rng),
            checkpoint: None,
            seed: random(rng),
            boots: 0,
        }
    }

    /// Returns the node's entry for a roster.
    pub fn entry(&self, index: u32, region: &str) -> v1::RosterNode {
        let sealing = SealingKeyPair::from_seed(&Secret::fill(|seed: &mut [u8; 32]| *seed = self.seed));
        v1::RosterNode {
            index,
            region: region.to_owned(),
            identity_key: copy(self.identity.verifying_key().spki()),
            sealing_key: copy(&sealing.public_key().to_bytes()),
            address: format!("127.0.0.1:{}", 7600 + index),
        }
    }
}

/// A simulated cluster: its state machine and records, and the keys of all its nodes and operators.
pub struct TestCluster {
    /// The source of all randomness.
    pub rng: ChaCha20Rng,
    /// The cluster's roster.
    pub roster: Arc<Roster>,
    /// The cluster's epochs at genesis.
    pub epochs: Arc<Epochs>,
    /// Node keys by roster position.
    pub nodes: Vec<NodeKeys>,
    /// The cluster's operators.
    pub operators: Vec<Author>,
    /// The replicated records.
    pub records: MemoryRecords,
    /// The state machine.
    pub machine: Machine,
    /// Index of the last entry.
    pub index: u64,
    /// The current time in ms since 1970, from which the expiry of new commands is computed.
    pub now_ms: u64,
    /// The number of clock readings that each node has taken.
    ticks: Vec<AtomicU64>,
}

fn random<const N: usize>(rng: &mut impl CryptoRng) -> [u8; N] {
    let mut bytes = [0; N];
    rng.fill_bytes(&mut bytes);
    bytes
}

fn copy(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// Returns a step to the roster with this body, signed by these operators.
pub fn signed_step(body: v1::RosterBody, operators: &[Author]) -> v1::RosterStep {
    let body = Bytes::from(body.encode_to_vec());
    let statement = roster_signature(&roster_hash(&body));
    let signed = operators.iter().map(|operator| v1::OperatorSignature {
        operator: copy(operator.id.bytes()),
        signature: copy(&operator.key.sign(&statement)),
    });
    let roster = v1::Roster {
        operators: signed.collect(),
        nodes: Vec::new(),
        body,
    };
    v1::RosterStep {
        changes: Vec::new(),
        roster: Some(roster),
    }
}

/// Creates and signs a genesis roster for `nodes`, each in its own region. Changes need the signatures of `needed`
/// operators.
pub fn genesis(rng: &mut ChaCha20Rng, nodes: &[NodeKeys], operators: &[Author], needed: u32) -> Roster {
    let entries = (1..).zip(nodes);
    let entries = entries.map(|(index, node)| node.entry(index, &format!("region-{index}")));
    let body = v1::RosterBody {
        protocol: symbolon_wire::PROTOCOL,
        cluster: copy(&random::<16>(rng)),
        version: 0,
        previous: Bytes::new(),
        created_ms: CREATED_MS,
        suite: SUITE.into(),
        threshold: (nodes.len() / 2 + 1) as u32,
        operators: (1..)
            .zip(operators)
            .map(|(number, operator)| v1::Operator {
                id: copy(operator.id.bytes()),
                key: copy(operator.key.verifying_key().spki()),
                name: format!("spiffe://test/operator/{number}"),
            })
            .collect(),
        operators_needed: needed,
        policy_signatures: needed,
        identity_signatures: needed,
        first_tenant: copy(&random::<16>(rng)),
        nodes: entries.collect(),
        operators_head: Bytes::new(),
    };
    let body: Bytes = body.encode_to_vec().into();
    let signed = roster_signature(&roster_hash(&body));
    let message = v1::Roster {
        body,
        operators: operators
            .iter()
            .map(|operator| v1::OperatorSignature {
                operator: copy(operator.id.bytes()),
                signature: copy(&operator.key.sign(&signed)),
            })
            .collect(),
        nodes: (1..)
            .zip(nodes)
            .map(|(node, keys)| v1::NodeSignature {
                node,
                signature: copy(&keys.identity.sign(&signed)),
            })
            .collect(),
    };
    Roster::genesis(message.encode_to_vec().into(), None, &Portable).expect("a roster made by the rules")
}

impl TestCluster {
    /// Creates a cluster of `n` nodes at the highest feature level, with `operators` operators who must all sign.
    pub fn new(seed: u64, n: usize, operators: usize) -> Self {
        let mut world = Self::at_first_level(seed, n, operators);
        world.raise_level(symbolon_wire::FEATURE_LEVEL);
        world
    }

    /// Creates a cluster like [`TestCluster::new`], but at feature level 1, where every cluster starts.
    pub fn at_first_level(seed: u64, n: usize, operators: usize) -> Self {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let nodes: Vec<NodeKeys> = (0..n).map(|_| NodeKeys::new(&mut rng)).collect();
        let operators: Vec<Author> = (0..operators).map(|_| Author::new(&mut rng)).collect();
        let needed = operators.len() as u32;
        let roster = Arc::new(genesis(&mut rng, &nodes, &operators, needed));
        let mut records = MemoryRecords::default();
        Machine::genesis(&mut records, &roster);
        let provider: Arc<dyn Provider> = Arc::new(Portable);
        let epochs = Epochs::of(&Rosters::since(Roster::clone(&roster))).expect("a checked roster");
        let epochs = Arc::new(epochs);
        let machine = Machine::load(&records, Arc::clone(&epochs), provider).expect("genesis loads");
        let mut world = Self {
            rng,
            roster,
            epochs,
            nodes,
            operators,
            records,
            machine,
            index: 0,
            now_ms: CREATED_MS,
            ticks: (0..n).map(|_| AtomicU64::new(0)).collect(),
        };
        for position in 0..n {
            world.boot(position);
        }
        world
    }

    /// Raises the feature level, as the leader does once all builds support it.
    pub fn raise_level(&mut self, level: u32) -> Applied {
        let payload = v1::FeatureLevel { level }.encode_to_vec().into();
        self.apply(Kind::FeatureLevel.number(), payload)
    }

    /// Applies an entry.
    pub fn apply(&mut self, kind: u16, payload: Bytes) -> Applied {
        self.try_apply(kind, payload).expect("state is whole")
    }

    /// Applies an entry and returns any fault, for entries that this build may not support.
    pub fn try_apply(&mut self, kind: u16, payload: Bytes) -> Result<Applied, Fault> {
        self.index += 1;
        let chain = sha256(&self.index.to_be_bytes());
        let entry = Entry {
            index: self.index,
            kind,
            payload,
            chain,
        };
        self.machine.apply(&mut self.records, &entry)
    }

    /// Returns the signer of a node's current boot.
    pub fn signer(&self, position: usize) -> Signer {
        Signer {
            cluster: self.roster.cluster,
            node: self.roster.nodes[position].index,
            boot_counter: self.nodes[position].boots,
        }
    }

    /// Boots a node: generates new keys and logs them.
    pub fn boot(&mut self, position: usize) -> Applied {
        let signing = SigningKey::generate(&mut self.rng);
        self.nodes[position].signing = signing;
        self.nodes[position].boots += 1;
        let statement = self.boot_statement(position);
        self.apply(Kind::BootKeys.number(), statement.encode_to_vec().into())
    }

    /// Creates a signed statement for a node's current boot.
    pub fn boot_statement(&mut self, position: usize) -> v1::BootKeys {
        let signer = self.signer(position);
        let tls = SigningKey::generate(&mut self.rng);
        let checkpoint_key = Ed25519SigningKey::generate(&mut self.rng);
        let checkpoint = checkpoint_key.verifying_key();
        self.nodes[position].checkpoint = Some(checkpoint_key);
        let node = &self.nodes[position];
        let signing_key = node.signing.verifying_key().spki();
        let signed = signer.boot(
            &self.roster.hash,
            signing_key,
            tls.verifying_key().spki(),
            checkpoint.as_bytes(),
        );
        v1::BootKeys {
            node: signer.node.into(),
            roster_hash: copy(&self.roster.hash),
            boot_counter: signer.boot_counter,
            signing_key: copy(signing_key),
            tls_key: copy(tls.verifying_key().spki()),
            checkpoint_key: copy(checkpoint.as_bytes()),
            signature: copy(&node.identity.sign(&signed)),
            feature_level: crate::levels::max_supported(),
            feature_signature: copy(&node.signing.sign(&signer.feature(crate::levels::max_supported()))),
        }
    }

    /// Returns the step to the next roster, in which `joining` replace `leaving`. All operators have signed it, but no
    /// node has.
    pub fn successor(&mut self, leaving: &[u16], joining: Vec<v1::RosterNode>) -> v1::RosterStep {
        let rosters = self.machine.epochs().rosters();
        let staying = rosters
            .newest()
            .nodes
            .iter()
            .filter(|node| !leaving.contains(&node.index));
        let nodes = staying.map(Node::to_message).chain(joining).collect();
        let body = rosters.next_body(nodes, self.machine.operators(), self.now_ms);
        signed_step(body, &self.operators)
    }

    /// Returns a node's signature of the next roster, made with its identity key.
    pub fn successor_signed(&self, node: u16, identity: &SigningKey) -> v1::SuccessorSigned {
        let next = self.machine.successor().expect("operators signed one");
        v1::SuccessorSigned {
            build_level: symbolon_wire::FEATURE_LEVEL,
            version: next.roster.version,
            signature: Some(v1::NodeSignature {
                node: node.into(),
                signature: copy(&identity.sign(&roster_signature(&next.roster.hash))),
            }),
        }
    }

    /// Returns a signed clock reading of a node.
    pub fn tick(&self, position: usize, time_ms: u64) -> v1::Tick {
        let signer = self.signer(position);
        let sequence = self.ticks[position].fetch_add(1, Ordering::Relaxed) + 1;
        let signature = self.nodes[position].signing.sign(&signer.tick(sequence, time_ms));
        v1::Tick {
            node: signer.node.into(),
            boot_counter: signer.boot_counter,
            sequence,
            time_ms,
            signature: copy(&signature),
        }
    }

    /// Sets every clock to `time_ms`, which moves log time as far as its rule allows.
    pub fn tick_all(&mut self, time_ms: u64) -> Applied {
        let ticks = (0..self.nodes.len())
            .map(|position| self.tick(position, time_ms))
            .collect();
        self.now_ms = self.now_ms.max(time_ms);
        self.apply(Kind::Ticks.number(), v1::Ticks { ticks }.encode_to_vec().into())
    }

    /// Returns log time.
    pub fn log_time_ms(&self) -> u64 {
        crate::Clock::read(&self.records)
            .expect("state has a clock")
            .log_time_ms()
    }

    /// Builds a command that is signed by `signers`, of whom the first is its author.
    pub fn command(&mut self, payload: Payload, signers: &[&Author]) -> v1::Command {
        let nonce = random(&mut self.rng);
        self.command_with(payload, signers, &nonce)
    }

    /// Builds a command like [`TestCluster::command`], but with the given nonce.
    pub fn command_with(&self, payload: Payload, signers: &[&Author], nonce: &[u8; 32]) -> v1::Command {
        let author = signers.first().expect("a command has an author");
        let body = encode_body(self.roster.cluster, author.id, nonce, self.now_ms + 60_000, payload);
        sign(body, signers)
    }

    /// Applies a command.
    ///
    /// # Panics
    /// If [`TestCluster::unlogged_outcome`] returns another outcome than applying the command does, or is wrong about
    /// whether that leaves a record.
    pub fn submit(&mut self, command: &v1::Command) -> v1::Outcome {
        let predicted = self.unlogged_outcome(command);
        let before = self.count(keys::COMMAND_OUTCOME);
        let outcome = self
            .apply(Kind::Command.number(), command.encode_to_vec().into())
            .outcome;
        assert_eq!(
            self.count(keys::COMMAND_OUTCOME) - before,
            usize::from(predicted.is_none()),
            "{predicted:?}"
        );
        if let Some(mut predicted) = predicted {
            // The log index is known beforehand only if the command was applied before.
            predicted.index = if predicted.repeated {
                predicted.index
            } else {
                outcome.index
            };
            assert_eq!(predicted, outcome);
        }
        outcome
    }

    /// Returns the outcome that a node gives without logging the command, if it would leave no record.
    ///
    /// # Panics
    /// If the records cannot be read.
    pub fn unlogged_outcome(&self, command: &v1::Command) -> Option<v1::Outcome> {
        let rules = self.machine.rules();
        let payload = command.encode_to_vec().into();
        outcome_without_record(&self.records, rules, self.log_time_ms(), payload).expect("memory")
    }

    /// Sets the policies with all operators' signatures.
    pub fn set_policies(&mut self, text: &str) -> v1::Outcome {
        let previous = self.machine.policy_version();
        let sources = vec![v1::PolicySource {
            name: "test.cedar".to_owned(),
            text: text.to_owned(),
        }];
        self.submit_as_operators(Payload::Policies(v1::SetPolicies { previous, sources }))
    }

    /// Applies a command that all operators sign.
    pub fn submit_as_operators(&mut self, payload: Payload) -> v1::Outcome {
        let nonce = random(&mut self.rng);
        let signers: Vec<&Author> = self.operators.iter().collect();
        let command = self.command_with(payload, &signers, &nonce);
        self.submit(&command)
    }

    /// Builds the payload of a command that registers the key of `author` as the agent `spiffe://test/NAME`.
    pub fn registration(&self, author: &Author, name: &str) -> v1::RegisterPrincipal {
        v1::RegisterPrincipal {
            id: copy(author.id.bytes()),
            tenant: copy(self.roster.first_tenant.bytes()),
            kind: PrincipalKind::Agent as u32,
            name: format!("spiffe://test/{name}"),
            owner: "owner@test".to_owned(),
            purpose: "testing".to_owned(),
            expires_ms: CREATED_MS + 365 * 24 * 60 * 60 * 1000,
            groups: vec!["testers".to_owned()],
            keys: vec![copy(author.key.verifying_key().spki())],
        }
    }

    /// Registers a new agent.
    pub fn agent(&mut self, name: &str) -> Author {
        let author = Author::new(&mut self.rng);
        let registration = self.registration(&author, name);
        let outcome = self.submit_as_operators(Payload::Register(registration));
        assert_eq!(outcome.code, 0, "{}", outcome.message);
        author
    }

    /// Returns a new author that is not registered.
    pub fn unregistered_author(&mut self) -> Author {
        Author::new(&mut self.rng)
    }

    /// Makes a sealing session for `author`, which its next put carries inside.
    pub fn open_session(&mut self, author: &mut Author) -> v1::OpenSession {
        let keys: Vec<(u16, SealingPublicKey)> = self
            .roster
            .nodes
            .iter()
            .map(|node| {
                (
                    node.index,
                    SealingPublicKey::parse(&node.sealing_key).expect("a checked roster"),
                )
            })
            .collect();
        let keys: Vec<(u16, &SealingPublicKey)> = keys.iter().map(|(index, key)| (*index, key)).collect();
        let scope = SessionScope {
            cluster: self.roster.cluster.0,
            dealer: author.id.0,
            epoch: self.roster.version,
            roster_hash: self.roster.hash,
        };
        let session = SealingSession::create(&mut self.rng, &author.hedge, scope, &keys).expect("ascending indices");
        let open = v1::OpenSession {
            epoch: self.roster.version,
            roster_hash: copy(&self.roster.hash),
            ciphertexts: session
                .ciphertexts()
                .iter()
                .map(|ciphertext| copy(ciphertext))
                .collect(),
        };
        author.session = Some(session);
        open
    }

    /// Builds an unsigned write of `value`, whose fragments are sealed under the author's sealing session. If the
    /// author has no session, the write opens one.
    pub fn put(&mut self, author: &mut Author, path: &str, secret: SecretId, version: u64, value: &[u8]) -> Put {
        let open = author.session.is_none().then(|| self.open_session(author));
        let session = author.session.as_ref().expect("just opened");
        let write = Write {
            cluster: self.roster.cluster.bytes(),
            tenant: self.roster.first_tenant.bytes(),
            secret: secret.bytes(),
            version,
            author: author.id.bytes(),
            content_type: "text/plain",
        };
        let dealt = deal(
            &Portable,
            &mut self.rng,
            &author.hedge,
            &write,
            value,
            &self.epochs.newest().sharing,
            session,
        )
        .expect("a deal");
        let message = v1::PutSecret {
            path: path.to_owned(),
            open,
            ..self.put_message(&write, &dealt, session)
        };
        Put { message, dealt }
    }

    /// Builds an unsigned carrier with the id `secret`, as the first operator deals it. Also returns the wrapped secrets.
    pub fn carrier(&mut self, secret: SecretId, seat_secrets: SeatSecrets<'_>) -> (Put, Vec<Bytes>) {
        let mut dealer = self.operators.remove(0);
        let open = Some(self.open_session(&mut dealer));
        let session = dealer.session.take().expect("just opened");
        let write = Write {
            cluster: self.roster.cluster.bytes(),
            tenant: self.roster.first_tenant.bytes(),
            secret: secret.bytes(),
            version: 1,
            author: dealer.id.bytes(),
            content_type: "",
        };
        let sharing = &self.epochs.newest().sharing;
        let carrier = deal_carrier(
            &Portable,
            &mut self.rng,
            &dealer.hedge,
            &write,
            seat_secrets,
            sharing,
            &session,
        );
        let DealtCarrier {
            dealing: dealt,
            wrapped,
        } = carrier.expect("a deal");
        let message = v1::PutSecret {
            open,
            ..self.put_message(&write, &dealt, &session)
        };
        self.operators.insert(0, dealer);
        (Put { message, dealt }, wrapped.into_iter().map(Bytes::from).collect())
    }

    /// Returns the message for a dealing, without a path and without the opening of its session.
    fn put_message(&self, write: &Write<'_>, dealt: &Dealt, session: &SealingSession) -> v1::PutSecret {
        v1::PutSecret {
            suite: SUITE.into(),
            tenant: copy(self.roster.first_tenant.bytes()),
            secret: copy(write.secret),
            version: write.version,
            previous: write.version - 1,
            epoch: self.roster.version,
            roster_hash: copy(&self.roster.hash),
            n: self.roster.n().into(),
            t: self.roster.threshold.into(),
            header: dealt.header.clone().into(),
            key_commitment: copy(&dealt.key_commitment),
            ciphertext: dealt.ciphertext.clone().into(),
            commitments: dealt.commitments.iter().map(|c| copy(c)).collect(),
            z: dealt.z.iter().map(|z| copy(z)).collect(),
            session: copy(session.id()),
            sealed: dealt.sealed.iter().map(|sealed| copy(sealed)).collect(),
            ..v1::PutSecret::default()
        }
    }

    /// Signs and applies a put.
    pub fn submit_put(&mut self, author: &Author, put: &Put) -> v1::Outcome {
        let command = self.put_command(author, put);
        self.submit(&command)
    }

    /// Signs a put: its command nonce is the write nonce.
    pub fn put_command(&self, author: &Author, put: &Put) -> v1::Command {
        self.command_with(Payload::Put(put.message.clone()), &[author], &put.dealt.write_nonce)
    }

    /// Writes the next version at `path`, which must succeed.
    pub fn write(
        &mut self,
        author: &mut Author,
        path: &str,
        secret: SecretId,
        version: u64,
        value: &[u8],
    ) -> v1::Outcome {
        let put = self.put(author, path, secret, version, value);
        let outcome = self.submit_put(author, &put);
        assert_eq!(outcome.code, 0, "{}", outcome.message);
        outcome
    }

    /// Returns a new random secret id.
    pub fn secret_id(&mut self) -> SecretId {
        SecretId(random(&mut self.rng))
    }

    /// Makes a node confirm the dealings at `indices`.
    pub fn confirm(&mut self, position: usize, indices: &[u64]) -> Applied {
        let signer = self.signer(position);
        let chain = |index| {
            let chain = crate::query::pending_chain(&self.records, index);
            chain.ok().flatten().unwrap_or_default()
        };
        let dealings: Vec<(u64, Hash)> = indices.iter().map(|index| (*index, chain(*index))).collect();
        let signature = self.nodes[position].signing.sign(&signer.fragment_ok(&dealings));
        let message = v1::FragmentOk {
            node: signer.node.into(),
            boot_counter: signer.boot_counter,
            indices: indices.to_vec(),
            signature: copy(&signature),
            chains: dealings.iter().map(|(_, chain)| copy(chain)).collect(),
        };
        self.apply(Kind::FragmentOk.number(), message.encode_to_vec().into())
    }

    /// Returns whether any record of this kind is left.
    pub fn has_kind(&self, kind: u8) -> bool {
        self.count(kind) > 0
    }

    fn count(&self, kind: u8) -> usize {
        self.records.all().filter(|(key, _)| key.first() == Some(&kind)).count()
    }

    /// Returns whether the session with this id is still stored.
    pub fn has_session(&self, id: &[u8]) -> bool {
        let id = id.try_into().expect("32 bytes");
        self.records.get(&keys::session(&id)).expect("memory").is_some()
    }
}

/// A write of a secret whose fragments are dealt, but whose command is not yet signed.
pub struct Put {
    /// The payload of the write command.
    pub message: v1::PutSecret,
    /// The result of encrypting the value and splitting its data key.
    pub dealt: Dealt,
}

/// Signs an encoded command body with the keys of `signers`, and returns the command.
pub fn sign(body: Bytes, signers: &[&Author]) -> v1::Command {
    let signed = signing_bytes(&body);
    let signatures = signers
        .iter()
        .map(|author| v1::CommandSignature {
            key: copy(&author.fingerprint()),
            signature: copy(&author.key.sign(&signed)),
        })
        .collect();
    v1::Command { body, signatures }
}
