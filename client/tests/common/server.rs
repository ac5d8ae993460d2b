//! A fake node: its keys, its QUIC server and its request handlers.

use super::behaviour::{self, Behaviour};
use super::log::{Log, Version};
use super::signing_key;
use super::socket::CuttableSocket;
use bytes::Bytes;
use quinn::Runtime;
use quinn::crypto::rustls::QuicServerConfig;
use rustls::pki_types::CertificateDer;
use std::net::UdpSocket;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use symbolon_crypto::Hash;
use symbolon_crypto::checkpoint::Checkpoint;
use symbolon_crypto::dealing::open_fragment;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::merkle::{Tree, leaf_hash};
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::sealing::{SealingKeyPair, fragment_key};
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::{Ed25519SigningKey, SigningKey};
use symbolon_wire::change::{ChangeKind, Target};
use symbolon_wire::limits::REQUEST_BYTES_MAX;
use symbolon_wire::reply::{ReleasedFragment, encode_response};
use symbolon_wire::roster::Roster;
use symbolon_wire::statements::{ReplyLeaf, Signer};
use symbolon_wire::tls::{GROUP, Leaf, node_leaf, server_config};
use symbolon_wire::v1::request::Kind;
use symbolon_wire::v1::response::Result as Answer;
use symbolon_wire::{Code, Message, v1};

/// The flow control window of a connection and of a stream, in bytes.
const WINDOW: u32 = 64 * 1024;

/// A function that modifies the `Hello` message, which a node sends first on each connection.
pub type ChangeHello = Arc<dyn Fn(&mut v1::Hello) + Send + Sync>;

/// A function that modifies a node's TLS configuration.
pub type ChangeTls = Arc<dyn Fn(rustls::ServerConfig) -> rustls::ServerConfig + Send + Sync>;

/// A node's keys. If they differ from the roster, the node is an impostor.
#[derive(Clone)]
pub struct NodeKeys {
    pub index: u16,
    pub identity: Arc<SigningKey>,
    /// The key that issues the TLS leaf certificate. It is the identity key, unless the node is an impostor.
    pub issuer: Arc<SigningKey>,
    pub sealing: Arc<SealingKeyPair>,
    pub signing: Arc<SigningKey>,
    pub tls: Arc<SigningKey>,
    pub checkpoint: Arc<Ed25519SigningKey>,
    pub boot_counter: u64,
    /// A function that modifies the node's `Hello` message.
    pub hello: Option<ChangeHello>,
    /// A function that replaces the node's TLS configuration.
    pub tls_config: Option<ChangeTls>,
}

impl NodeKeys {
    pub fn generate(index: u16) -> Self {
        let identity = signing_key();
        Self {
            index,
            issuer: identity.clone(),
            identity,
            sealing: Arc::new(SealingKeyPair::from_seed(&Secret::random(&mut rand::rng()))),
            signing: signing_key(),
            tls: signing_key(),
            checkpoint: Arc::new(Ed25519SigningKey::generate(&mut rand::rng())),
            boot_counter: 3,
            hello: None,
            tls_config: None,
        }
    }

    pub fn boot(&self, roster: &Roster) -> v1::BootKeys {
        let signer = self.signer(roster);
        let bytes = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
        let signing = self.signing.verifying_key().spki();
        let tls = self.tls.verifying_key().spki();
        let checkpoint = *self.checkpoint.verifying_key().as_bytes();
        v1::BootKeys {
            node: u32::from(self.index),
            roster_hash: bytes(&roster.hash),
            boot_counter: self.boot_counter,
            signing_key: bytes(signing),
            tls_key: bytes(tls),
            checkpoint_key: bytes(&checkpoint),
            signature: bytes(
                &self
                    .identity
                    .sign(&signer.boot(&roster.hash, signing, tls, &checkpoint)),
            ),
            feature_level: 1,
            feature_signature: bytes(&self.signing.sign(&signer.feature(1))),
        }
    }

    pub fn signer(&self, roster: &Roster) -> Signer {
        Signer {
            cluster: roster.cluster,
            node: self.index,
            boot_counter: self.boot_counter,
        }
    }
}

/// The state of a fake node, which its server and the test share.
pub struct FakeNode {
    pub keys: NodeKeys,
    pub roster: Arc<Roster>,
    pub log: Arc<Mutex<Log>>,
    pub behaviour: Mutex<Behaviour>,
    /// The type of each request that the node has received.
    pub received_requests: Mutex<Vec<&'static str>>,
    pub audit: Mutex<Vec<Bytes>>,
    pub reports: Mutex<Vec<v1::HeadReport>>,
    /// The OIDC tokens that jobs have presented to the node.
    pub tokens: Mutex<Vec<String>>,
    pub endpoint: quinn::Endpoint,
    socket: Arc<CuttableSocket>,
}

impl FakeNode {
    /// Drops all packets from and to the node, as if its machine had failed.
    pub fn drop_all_packets(&self) {
        self.socket.is_cut.store(true, Ordering::Relaxed);
    }

    pub fn index(&self) -> u16 {
        self.keys.index
    }
}

impl Drop for FakeNode {
    fn drop(&mut self) {
        self.endpoint.close(0u32.into(), b"");
    }
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Starts a node on `socket`.
pub fn serve(socket: UdpSocket, keys: NodeKeys, roster: Arc<Roster>, log: Arc<Mutex<Log>>) -> Arc<FakeNode> {
    let issuer = keys.issuer.clone();
    let leaf = node_leaf(
        keys.tls.to_pkcs8_der().unwrap().expose(),
        keys.issuer.verifying_key(),
        &|message| Some(issuer.sign(message)),
        now_s() - 3600,
        now_s() + 3600,
    );
    let mut tls = server_config(leaf.unwrap()).unwrap();
    if let Some(change) = &keys.tls_config {
        tls = change(tls);
    }
    let mut quic = quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).unwrap()));
    // The windows are smaller than a large value, as on a real node.
    let mut transport = quinn::TransportConfig::default();
    transport
        .receive_window(WINDOW.into())
        .stream_receive_window(WINDOW.into());
    quic.transport_config(Arc::new(transport));
    let runtime = Arc::new(quinn::TokioRuntime);
    let cuttable_socket = Arc::new(CuttableSocket {
        socket: runtime.wrap_udp_socket(socket).unwrap(),
        is_cut: AtomicBool::new(false),
    });
    let config = quinn::EndpointConfig::default();
    let endpoint =
        quinn::Endpoint::new_with_abstract_socket(config, Some(quic), cuttable_socket.clone(), runtime).unwrap();
    let shared = Arc::new(FakeNode {
        keys,
        roster,
        log,
        behaviour: Mutex::default(),
        received_requests: Mutex::default(),
        audit: Mutex::default(),
        reports: Mutex::default(),
        tokens: Mutex::default(),
        endpoint: endpoint.clone(),
        socket: cuttable_socket,
    });
    let weak = Arc::downgrade(&shared);
    tokio::spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            let Some(node) = weak.upgrade() else { return };
            tokio::spawn(async move {
                if let Ok(connection) = incoming.await {
                    node.connection(connection).await;
                }
            });
        }
    });
    shared
}

impl FakeNode {
    async fn connection(self: Arc<Self>, handle_connection: quinn::Connection) {
        let rosters = {
            let log = self.log.lock().unwrap();
            let later = log.steps.last().and_then(|step| step.roster.clone());
            let genesis = log.genesis.clone();
            let first = genesis.unwrap_or_else(|| v1::Roster::decode(self.roster.encoded.clone()).unwrap());
            [first].into_iter().chain(later).collect()
        };
        let mut hello = v1::Hello {
            protocol: symbolon_wire::PROTOCOL,
            rosters,
            boot: Some(self.keys.boot(&self.roster)),
            software: "fake".to_owned(),
        };
        if let Some(change) = &self.keys.hello {
            change(&mut hello);
        }
        let Ok(mut uni) = handle_connection.open_uni().await else {
            return;
        };
        if uni.write_all(&hello.encode_to_vec()).await.is_err() || uni.finish().is_err() {
            return;
        }
        let chain = handle_connection
            .peer_identity()
            .unwrap()
            .downcast::<Vec<CertificateDer<'static>>>()
            .unwrap();
        let client_key = Leaf::parse(&chain[0]).unwrap().key.fingerprint();
        while let Ok((send, recv)) = handle_connection.accept_bi().await {
            let node = self.clone();
            let connection = handle_connection.clone();
            tokio::spawn(async move { node.handle_stream(connection, send, recv, client_key).await });
        }
    }

    async fn handle_stream(
        self: Arc<Self>,
        connection: quinn::Connection,
        mut send: quinn::SendStream,
        recv: quinn::RecvStream,
        client_key: Hash,
    ) {
        let Some(bytes) = self.read_request(&mut send, recv).await else {
            return;
        };
        let behaviour = self.behaviour.lock().unwrap().clone();
        if behaviour.silent {
            let _held = (send, connection.closed().await);
            return;
        }
        tokio::time::sleep(behaviour.delay).await;
        if behaviour.loses_connection {
            connection.close(1u32.into(), b"lost");
            return;
        }
        if behaviour.garbage {
            let _ = send.write_all(b"\xff\xff\xff\xffgarbage").await;
            let _ = send.finish();
            return;
        }
        self.wait_for_changes(&bytes).await;
        // The test may have changed the behaviour during the wait.
        let behaviour = self.behaviour.lock().unwrap().clone();
        let Some((answer, fragment)) = self.answer(&bytes, client_key, &behaviour) else {
            connection.close(1u32.into(), b"lost");
            return;
        };
        let waits_for_confirmation = |kind| matches!(kind, Some(Kind::Submit(submit)) if submit.level > 0);
        if behaviour.withholds_confirmations
            && waits_for_confirmation(v1::Request::decode(bytes.as_slice()).unwrap().kind)
        {
            let _held = (send, connection.closed().await);
            return;
        }
        let response = v1::Response { result: Some(answer) };
        let frame = encode_response(&response, fragment.as_ref());
        if send.write_all(frame.as_ref()).await.is_ok() {
            let _ = send.finish();
            let _ = send.stopped().await;
        }
    }

    /// Reads a whole request. Returns `None` if the request does not arrive, or is refused before its end.
    async fn read_request(&self, send: &mut quinn::SendStream, mut recv: quinn::RecvStream) -> Option<Vec<u8>> {
        let refuses_after_bytes = self.behaviour.lock().unwrap().refuses_after_bytes.clone();
        let mut bytes = Vec::new();
        while let Some(chunk) = recv.read_chunk(REQUEST_BYTES_MAX, true).await.ok()? {
            bytes.extend_from_slice(&chunk.bytes);
            if let Some((limit, refusal)) = &refuses_after_bytes
                && bytes.len() >= *limit
            {
                drop(recv);
                let result = Some(Answer::Error(refusal.clone()));
                let frame = encode_response(&v1::Response { result }, None);
                send.write_all(frame.as_ref()).await.ok()?;
                send.finish().ok()?;
                send.stopped().await.ok()?;
                return None;
            }
        }
        (bytes.len() <= REQUEST_BYTES_MAX).then_some(bytes)
    }

    /// Computes the response to a request. Returns `None` if the connection must be closed instead.
    fn answer(
        &self,
        bytes: &[u8],
        client_key: Hash,
        behaviour: &Behaviour,
    ) -> Option<(Answer, Option<ReleasedFragment>)> {
        let kind = v1::Request::decode(bytes).unwrap().kind.unwrap();
        let (name, min_index) = describe(&kind);
        self.received_requests.lock().unwrap().push(name);
        if let Some(error) = &behaviour.refuse {
            return Some((Answer::Error(error.clone()), None));
        }
        if let Kind::Rosters(request) = &kind {
            let steps = self.log.lock().unwrap().steps.clone().into_iter();
            // Send one roster step at a time.
            let steps = steps.skip(request.after as usize).take(1).collect();
            return Some((Answer::Rosters(v1::RostersReply { steps, successor: None }), None));
        }
        if behaviour.is_booting {
            return Some((refusal(Code::Booting, "waiting for the other nodes", 0), None));
        }
        if let Some(error) = &behaviour.refuse_logins {
            return Some((Answer::Error(error.clone()), None));
        }
        if let Kind::Login(login) = kind {
            self.tokens.lock().unwrap().push(login.token);
            return Some((Answer::Login(behaviour::login()), None));
        }
        if !self.log.lock().unwrap().principals.contains_key(&client_key) {
            return Some((refusal(Code::UnknownKey, "the key is not registered", 0), None));
        }
        if matches!(kind, Kind::Status(_)) && behaviour.lookup_time_ms.is_some() {
            return None;
        }
        if behaviour.grows_log && matches!(kind, Kind::Read(_)) {
            self.log.lock().unwrap().index += 1;
        }
        let Some(upto) = self.catch_up(min_index, behaviour) else {
            return Some((refusal(Code::NotFresh, "not caught up", 0), None));
        };
        if let Kind::Read(read) = &kind {
            if let Some(error) = behaviour.refuse_bodies.as_ref().filter(|_| read.body) {
                return Some((Answer::Error(error.clone()), None));
            }
            return Some(self.read(read, bytes, client_key, upto, behaviour));
        }
        if let Kind::Watch(watch) = &kind {
            return Some((self.watch(watch, upto, behaviour), None));
        }
        if let Kind::Submit(submit) = &kind {
            return self.submit(submit, behaviour).map(|answer| (answer, None));
        }
        if let (Kind::Outcomes(request), Some(code)) = (&kind, behaviour.lies_about_writes) {
            let answer = Answer::Outcomes(v1::OutcomesReply {
                state_index: upto,
                outcomes: request.commands.iter().map(|_| fake_outcome(code)).collect(),
            });
            return Some((answer, None));
        }
        Some((self.query(kind, client_key, upto, behaviour), None))
    }

    /// Returns the log index from which the node responds, or `None` if it cannot reach `min_index`.
    fn catch_up(&self, min_index: u64, behaviour: &Behaviour) -> Option<u64> {
        let applied = self.log.lock().unwrap().index;
        match behaviour.lag_at {
            None if behaviour.ignores_min_index => Some(applied),
            None => (applied >= min_index).then_some(applied),
            Some(lag) if lag >= min_index || behaviour.ignores_min_index => Some(lag),
            Some(_) if behaviour.catches_up => (applied >= min_index).then_some(applied),
            Some(_) => None,
        }
    }

    /// Delays the response to a watch request until there is a change or the request's wait time has passed.
    async fn wait_for_changes(&self, bytes: &[u8]) {
        let Some(Kind::Watch(watch)) = v1::Request::decode(bytes).unwrap().kind else {
            return;
        };
        let deadline = tokio::time::Instant::now() + Duration::from_millis(watch.wait_ms.into());
        let has_no_changes = || {
            let behaviour = self.behaviour.lock().unwrap().clone();
            let upto = self.catch_up(0, &behaviour).unwrap();
            match self.watch(&watch, upto, &behaviour) {
                Answer::Watch(reply) => reply.changes.is_empty(),
                _ => false,
            }
        };
        while !watch.now && tokio::time::Instant::now() < deadline && has_no_changes() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Responds to a watch request. Only writes count as changes.
    fn watch(&self, watch: &v1::WatchRequest, upto: u64, behaviour: &Behaviour) -> Answer {
        if !watch.now && watch.after < behaviour.forgot_until {
            return refusal(Code::TooFarBehind, "forgotten", upto);
        }
        let target = Target::of(watch);
        let log = self.log.lock().unwrap();
        let is_in_range = |version: &&Version| version.log_index > watch.after && version.log_index <= upto;
        let versions = log
            .versions
            .iter()
            .filter(is_in_range)
            .filter(|version| target.covers(&version.path));
        let changes = versions.map(|version| v1::Change {
            log_index: version.log_index,
            path: version.path.clone(),
            kind: ChangeKind::Put.number(),
            versions: vec![version.stored.version],
            destroyed: Vec::new(),
        });
        let mut reply = v1::WatchReply {
            changes: if watch.now { Vec::new() } else { changes.collect() },
            upto,
            ..v1::WatchReply::default()
        };
        if let Some(change) = behaviour.change_watch_reply.as_ref().filter(|_| !watch.now) {
            change(&mut reply);
        }
        Answer::Watch(reply)
    }

    fn submit(&self, submit: &v1::Submit, behaviour: &Behaviour) -> Option<Answer> {
        if behaviour.loses_commands {
            return None;
        }
        let mut log = self.log.lock().unwrap();
        if let Some(code) = behaviour.lies_about_writes {
            let lie = fake_outcome(code);
            return Some(Answer::Submitted(v1::Submitted {
                index: 1,
                chain: lie.chain,
                outcome: lie.outcome,
                ..v1::Submitted::default()
            }));
        }
        let mut submitted = log.submit(submit.command.clone().unwrap());
        if behaviour.never_confirms && submit.level > 0 {
            return Some(refusal(Code::Timeout, "committed, but 1 of 3 have confirmed", 0));
        }
        if behaviour.destroyed_before_confirmation && submit.level > 0 {
            return Some(refusal(Code::NotFound, "committed, but destroyed meanwhile", 0));
        }
        let outcome = submitted.outcome.as_mut().unwrap();
        if behaviour.confirms_another && submit.level > 0 {
            outcome.record_hash = vec![9; 32].into();
        }
        let code = Code::from_number(outcome.code);
        if let Some(code) = code.filter(|_| behaviour.refuses_as_errors) {
            return Some(refusal(code, &outcome.message, submitted.index));
        }
        (!behaviour.loses_answers).then_some(Answer::Submitted(submitted))
    }

    fn query(&self, kind: Kind, client_key: Hash, upto: u64, behaviour: &Behaviour) -> Answer {
        let log = self.log.lock().unwrap();
        match kind {
            Kind::Resolve(resolve) => {
                let principal = &log.principals[&client_key];
                let latest_version = log.latest(&resolve.path, upto);
                Answer::Resolve(v1::ResolveReply {
                    tenant: Bytes::copy_from_slice(log.roster.first_tenant.bytes()),
                    principal: Bytes::copy_from_slice(&principal.id),
                    secret: latest_version.map(|v| v.stored.secret.clone()).unwrap_or_default(),
                    latest: behaviour
                        .latest
                        .unwrap_or_else(|| latest_version.map_or(0, |v| v.stored.version)),
                    settings: behaviour.settings,
                    log_time_ms: behaviour.lookup_time_ms.unwrap_or(log.now_ms),
                    name: principal.name.clone(),
                    state_index: upto,
                    ..v1::ResolveReply::default()
                })
            }
            Kind::Outcomes(request) => Answer::Outcomes(v1::OutcomesReply {
                state_index: upto,
                outcomes: request
                    .commands
                    .iter()
                    .map(|command| log.recorded_outcome(command, upto))
                    .collect(),
            }),
            Kind::List(_) => {
                let mut names: Vec<_> = log
                    .versions
                    .iter()
                    .filter(|version| version.log_index <= upto)
                    .map(|version| version.path.clone())
                    .collect();
                names.sort();
                names.dedup();
                let entries = names
                    .into_iter()
                    .map(|name| v1::ListEntry { name, folder: false })
                    .collect();
                Answer::List(v1::ListReply {
                    withheld: Vec::new(),
                    entries,
                    more: false,
                    state_index: upto,
                })
            }
            Kind::Metadata(metadata) => match log.latest(&metadata.path, upto) {
                Some(version) => Answer::Metadata(v1::MetadataReply {
                    secret: version.stored.secret.clone(),
                    latest: version.stored.version,
                    state_index: upto,
                    ..v1::MetadataReply::default()
                }),
                None => refusal(Code::NotFound, "no such secret", upto),
            },
            Kind::GoOn(_) => Answer::Reported(v1::Reported {}),
            Kind::Operators(_) => Answer::Operators(v1::OperatorsReply {
                state_index: upto,
                ..v1::OperatorsReply::default()
            }),
            Kind::Policies(_) => Answer::Policies(v1::PoliciesReply {
                version: log.policies.0,
                sources: log.policies.1.clone(),
                state_index: upto,
                ..v1::PoliciesReply::default()
            }),
            Kind::Principals(_) => Answer::Principals(v1::PrincipalsReply {
                principals: Vec::new(),
                state_index: upto,
                ..v1::PrincipalsReply::default()
            }),
            Kind::Status(_) => Answer::Status(v1::StatusReply {
                node: u32::from(self.index()),
                state: "serving".to_owned(),
                leader: 2,
                term: 1,
                applied: upto,
                log_time_ms: behaviour.status_ms.unwrap_or(log.now_ms),
                tls_group: GROUP.to_owned(),
                ..v1::StatusReply::default()
            }),
            Kind::Audit(audit) => {
                drop(log);
                self.audit_page(&audit)
            }
            Kind::Report(report) => {
                self.reports.lock().unwrap().push(report);
                Answer::Reported(v1::Reported {})
            }
            Kind::Anchor(_) if behaviour.anchor.is_some() => Answer::Anchor(behaviour.anchor.clone().unwrap()),
            Kind::Anchor(_) | Kind::Proof(_) | Kind::LostFragments(_) | Kind::Issuers(_) => {
                refusal(Code::UnknownVersion, "an older build", 0)
            }
            other => unreachable!("{other:?} was answered before"),
        }
    }

    fn audit_page(&self, audit: &v1::AuditRequest) -> Answer {
        let leaves = self.audit.lock().unwrap();
        let mut tree = Tree::new();
        leaves.iter().for_each(|leaf| tree.append(leaf_hash(leaf)));
        let origin = symbolon_wire::audit::origin(self.roster.cluster, self.index());
        let note = Checkpoint::new(&origin, tree.size(), tree.root())
            .unwrap()
            .sign(&self.keys.checkpoint);
        let from = if audit.tail {
            leaves.len().saturating_sub(audit.limit as usize)
        } else {
            audit.from as usize
        };
        // Keep the page small, so that the client needs several.
        let page = leaves
            .iter()
            .skip(from)
            .take((audit.limit as usize).min(4))
            .cloned()
            .collect();
        Answer::Audit(v1::AuditReply {
            gaps: Vec::new(),
            from: from as u64,
            leaves: page,
            checkpoint: note.into(),
            boots: vec![self.keys.boot(&self.roster)],
            archived: Vec::new(),
        })
    }

    fn log_decision(&self, client_key: Hash, read: &v1::ReadRequest, upto: u64) -> u64 {
        let leaf = v1::AuditLeaf {
            salt: Bytes::copy_from_slice(&rand::random::<[u8; 16]>()),
            node: u32::from(self.index()),
            boot_counter: self.keys.boot_counter,
            client_key: Bytes::copy_from_slice(&client_key),
            action: "read".to_owned(),
            resource: read.path.clone(),
            purpose: read.purpose.clone(),
            allowed: true,
            state_index: upto,
            tls_group: GROUP.to_owned(),
            ..v1::AuditLeaf::default()
        };
        let mut leaves = self.audit.lock().unwrap();
        leaves.push(symbolon_wire::audit::encode(&leaf));
        leaves.len() as u64 - 1
    }

    /// Decrypts this node's fragment of `version` with the node's real sealing key.
    pub fn fragment(&self, log: &Log, version: &Version) -> ReleasedFragment {
        let position = self.roster.position(self.index()).unwrap();
        let shared = self.keys.sealing.decapsulate(&log.sessions[&version.session][position]);
        let key = fragment_key(&shared, &version.session, &version.dd, self.index());
        let sealed = version.sealed[position].as_ref().try_into().unwrap();
        let fragment = open_fragment(&AwsLc, &key, &version.dd, sealed).unwrap();
        if version.has_valid_fragments {
            log.with_dealing(&version.stored, |dealing| {
                dealing.verify_fragment(self.index(), &fragment)
            })
            .unwrap();
        }
        ReleasedFragment::new(Box::new(*fragment.expose()))
    }

    fn read(
        &self,
        read: &v1::ReadRequest,
        bytes: &[u8],
        client_key: Hash,
        upto: u64,
        behaviour: &Behaviour,
    ) -> (Answer, Option<ReleasedFragment>) {
        let log = self.log.lock().unwrap();
        // A node that ignores `min_index` also ignores the requested version.
        let version = match if behaviour.ignores_min_index { 0 } else { read.version } {
            0 => log.latest(&read.path, upto),
            number => log.versions.iter().find(|version| {
                version.path == read.path && version.stored.version == number && version.log_index <= upto
            }),
        };
        let Some(version) = version else {
            return (refusal(Code::NotFound, "no such version", upto), None);
        };
        let mut fragment = match &version.fragments {
            None => self.fragment(&log, version),
            Some(fragments) => match fragments.get(&self.index()) {
                Some(fragment) => ReleasedFragment::new(Box::new(*fragment)),
                None => return (refusal(Code::NoValidFragment, "no fragment here", upto), None),
            },
        };
        if behaviour.wrong_fragment {
            fragment = ReleasedFragment::new(Box::new([7; 64]));
        }
        let audit_index = self.log_decision(client_key, read, upto);
        let anchor = upto - upto % 256;
        let mut anchor_chain = log.chain(anchor);
        if behaviour.other_history {
            anchor_chain[0] ^= 1;
        }
        let mut record_hash = version.record_hash;
        if behaviour.other_record {
            record_hash[0] ^= 1;
        }
        let record_chain = log.chain(version.log_index);
        let fragment_hash = sha256(fragment.expose());
        let request_hash = behaviour.for_request.unwrap_or_else(|| sha256(bytes));
        let signer = self.keys.signer(&self.roster);
        let leaf = signer.reply(&ReplyLeaf {
            client_key: &behaviour.for_client.unwrap_or(client_key),
            request_hash: &request_hash,
            record_hash: &record_hash,
            epoch: version.stored.epoch,
            fragment_hash: &fragment_hash,
            state_index: upto,
            record_index: version.log_index,
            record_chain: &record_chain,
            anchor_index: anchor,
            anchor_chain: &anchor_chain,
        });
        // The reply is the middle one in a group of three, each followed by its receipt.
        let mut audit_leaf = leaf_hash(&self.audit.lock().unwrap()[audit_index as usize]);
        let receipt = signer.receipt(&request_hash, audit_index, &audit_leaf);
        let mut tree = Tree::new();
        [b"before".as_slice(), b"its", &leaf, &receipt, b"after", b"its"]
            .iter()
            .for_each(|leaf| tree.append(leaf_hash(leaf)));
        if behaviour.other_receipt {
            audit_leaf[0] ^= 1;
        }
        let key = if behaviour.forged_signature {
            &self.keys.tls
        } else {
            &self.keys.signing
        };
        let copy = |hash: &[u8]| Bytes::copy_from_slice(hash);
        let mut body = (read.body && !behaviour.no_body).then(|| version.stored.clone());
        if let Some(body) = body.as_mut().filter(|_| behaviour.wrong_body) {
            let mut ciphertext = body.ciphertext.to_vec();
            ciphertext[0] ^= 1;
            body.ciphertext = ciphertext.into();
        }
        let reply = v1::ReadReply {
            node: u32::from(self.index()),
            boot_counter: self.keys.boot_counter,
            record_hash: copy(&record_hash),
            epoch: version.stored.epoch,
            fragment_hash: copy(&fragment_hash),
            state_index: upto,
            record_index: version.log_index,
            record_chain: copy(&record_chain),
            anchor_index: anchor,
            anchor_chain: copy(&anchor_chain),
            version: version.stored.version,
            group_size: 6,
            group_index: 2,
            group_path: tree.path(2).unwrap().iter().map(|hash| copy(hash)).collect(),
            group_signature: copy(&key.sign(&signer.replies(&tree.root()))),
            audit_index,
            audit_leaf: copy(&audit_leaf),
            body,
        };
        if behaviour.swapped_fragment {
            fragment = ReleasedFragment::new(Box::new([7; 64]));
        }
        (Answer::Read(reply), Some(fragment))
    }
}

/// Returns the name under which a request is counted, and the request's `min_index`.
fn describe(kind: &Kind) -> (&'static str, u64) {
    match kind {
        Kind::Submit(_) => ("submit", 0),
        Kind::Read(read) => ("read", read.min_index),
        Kind::List(list) => ("list", list.min_index),
        Kind::Metadata(metadata) => ("metadata", metadata.min_index),
        Kind::Resolve(resolve) => ("resolve", resolve.min_index),
        Kind::Status(_) => ("status", 0),
        Kind::Audit(_) => ("audit", 0),
        Kind::Policies(policies) => ("policies", policies.min_index),
        Kind::Principals(principals) => ("principals", principals.min_index),
        Kind::Report(_) => ("report", 0),
        Kind::Revoked(_) => ("revoked", 0),
        Kind::Anchor(anchor) => ("anchor", anchor.min_index),
        Kind::Proof(_) => ("proof", 0),
        Kind::Watch(_) => ("watch", 0),
        Kind::Outcomes(outcomes) => ("outcomes", outcomes.min_index),
        Kind::Operators(operators) => ("operators", operators.min_index),
        Kind::GoOn(_) => ("go on", 0),
        Kind::LostFragments(_) => ("lost fragments", 0),
        Kind::Rosters(_) => ("rosters", 0),
        Kind::Login(_) => ("login", 0),
        Kind::Rights(_) | Kind::Attempts(_) | Kind::Holders(_) => ("rights", 0),
        Kind::Issuers(issuers) => ("issuers", issuers.min_index),
        Kind::Authorities(_) | Kind::Issue(_) => ("tokens", 0),
        Kind::Ca(_)
        | Kind::Certificates(_)
        | Kind::CertificateTerms(_)
        | Kind::SignCertificate(_)
        | Kind::SignCrl(_) => ("certificates", 0),
        Kind::Successor(_) | Kind::SuccessorSigned(_) => ("next roster", 0),
    }
}

fn fake_outcome(code: u32) -> v1::RecordedOutcome {
    let outcome = v1::Outcome {
        code,
        version: 1,
        record_hash: Bytes::from_static(&[7; 32]),
        index: 1,
        ..v1::Outcome::default()
    };
    v1::RecordedOutcome {
        outcome: Some(outcome),
        chain: Bytes::from_static(&[7; 32]),
    }
}

fn refusal(code: Code, message: &str, state_index: u64) -> Answer {
    Answer::Error(v1::Error {
        code: code as u32,
        message: message.to_owned(),
        state_index,
        ..v1::Error::default()
    })
}
