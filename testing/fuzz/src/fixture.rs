//! The cluster state that the fuzz targets start from, and the initial inputs of each corpus. The state is built once
//! per process from a fixed seed.

use bytes::Bytes;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};
use symbolon_client::audit::{Anchored, PROOF_FORMAT, Proof, ProofFile};
use symbolon_crypto::Hash;

use symbolon_crypto::enc::sha256;
use symbolon_crypto::provider::{Aead, Nonce, OpenError, Portable, SealError, Tag, Verify};
use symbolon_crypto::secret::{Secret, SecretBytes};
use symbolon_crypto::sign::{
    BadSignature, Ed25519Signature, Ed25519VerifyingKey, P256Signature, SigningKey, VerifyingKey,
};
use symbolon_state::Machine;
use symbolon_state::testing::{Author, CREATED_MS, MemoryRecords, Put, TestCluster};
use symbolon_wire::epochs::Epochs;
use symbolon_wire::ids::{PrincipalId, SecretId};
use symbolon_wire::roster::Roster;
use symbolon_wire::{Message, peer_secrets, v1};

/// The time at which the cluster was created, in Unix seconds.
pub(crate) const BIRTH_S: u64 = CREATED_MS / 1000;
/// The origin line of the audit log whose checkpoints the targets verify.
pub(crate) const ORIGIN: &str = "symbolon.invalid/fuzz/audit/1";
/// The path of the first secret.
pub(crate) const PATH: &str = "prod/stripe/key";
/// The initial policies.
pub(crate) const POLICIES: &str = r#"@id("agents") permit(principal in Group::"testers", action, resource);
@id("guests") forbid(principal, action == Action::"read", resource)
when { context.sourceAddress.isInRange(ip("192.168.7.0/24")) };
"#;

/// Returns the chain value at `index` in the history that the targets apply.
pub(crate) fn chain(index: u64) -> Hash {
    sha256(&index.to_be_bytes())
}

/// Returns a deterministic random number generator for `seed`.
pub(crate) fn rng(seed: u64) -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(seed)
}

/// Runs a future that never waits for a waker, and returns its output.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut context = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return output;
        }
    }
}

/// A crypto provider that accepts a signature if its first byte is even, because a fuzzer cannot sign but has to reach
/// the code behind the check. Encryption is real.
pub(crate) struct LenientProvider;

fn accept_if_even(signature: &[u8; 64]) -> Result<(), BadSignature> {
    let [first, ..] = signature;
    if first.is_multiple_of(2) {
        Ok(())
    } else {
        Err(BadSignature)
    }
}

impl Verify for LenientProvider {
    fn p256(&self, _: &VerifyingKey, _: &[u8], signature: &P256Signature) -> Result<(), BadSignature> {
        accept_if_even(signature)
    }

    fn ed25519(&self, _: &Ed25519VerifyingKey, _: &[u8], signature: &Ed25519Signature) -> Result<(), BadSignature> {
        accept_if_even(signature)
    }
}

impl Aead for LenientProvider {
    fn seal_detached(&self, key: &Secret<32>, nonce: &Nonce, aad: &[u8], data: &mut [u8]) -> Result<Tag, SealError> {
        Portable.seal_detached(key, nonce, aad, data)
    }

    fn open_detached(
        &self,
        key: &Secret<32>,
        nonce: &Nonce,
        aad: &[u8],
        data: &mut [u8],
        tag: &Tag,
    ) -> Result<(), OpenError> {
        Portable.open_detached(key, nonce, aad, data, tag)
    }
}

/// A principal that issues commands.
pub(crate) struct Principal {
    pub(crate) id: PrincipalId,
    pub(crate) fingerprint: [u8; 32],
    pub(crate) spki: Bytes,
}

impl Principal {
    fn from_author(author: &Author) -> Self {
        Self {
            id: author.id,
            fingerprint: author.fingerprint(),
            spki: Bytes::copy_from_slice(author.key.verifying_key().spki()),
        }
    }
}

/// The cluster state that the fuzz targets start from. It has three nodes, two operators, two agents, an unregistered
/// client, policies, and one secret with one version.
pub(crate) struct BaseCluster {
    pub(crate) roster: Arc<Roster>,
    pub(crate) epochs: Arc<Epochs>,
    pub(crate) records: MemoryRecords,
    /// The state machine's in-memory state. Loading it for each input would take a third of an input's time.
    pub(crate) machine: Machine,
    /// The index of the last applied log entry.
    pub(crate) index: u64,
    /// The operators, then the agents, then an unregistered client.
    pub(crate) principals: Vec<Principal>,
    pub(crate) operator_count: usize,
    pub(crate) secret: SecretId,
    /// Two puts by the first agent. The first opens its sealing session, and the second uses it.
    pub(crate) puts: [v1::PutSecret; 2],
    /// A boot statement for each node, for the boot after the last one that was applied.
    pub(crate) boots: Vec<v1::BootKeys>,
}

static BASE: LazyLock<BaseCluster> = LazyLock::new(BaseCluster::new);

/// Returns the shared initial cluster state, and builds it on first use.
pub(crate) fn base() -> &'static BaseCluster {
    &BASE
}

impl BaseCluster {
    fn new() -> Self {
        let (mut world, agents, puts, secret) = world();
        let boots = (0..3)
            .map(|position| {
                world.nodes.get_mut(position).expect("three nodes").boots += 1;
                world.boot_statement(position)
            })
            .collect();
        let unregistered = world.unregistered_author();
        let [first, second] = &puts;
        let everyone = world.operators.iter().chain(&agents).chain([&unregistered]);
        Self {
            epochs: Arc::clone(&world.epochs),
            roster: Arc::clone(&world.roster),
            machine: Machine::load(&world.records, Arc::clone(&world.epochs), Arc::new(LenientProvider))
                .expect("a whole state"),
            records: world.records.clone(),
            index: world.index,
            principals: everyone.map(Principal::from_author).collect(),
            operator_count: world.operators.len(),
            secret,
            puts: [first.message.clone(), second.message.clone()],
            boots,
        }
    }
}

/// Builds the initial cluster with all private keys. Also returns the two agents, two puts of which only the first is
/// applied, and the secret's ID.
pub(crate) fn world() -> (TestCluster, [Author; 2], [Put; 2], SecretId) {
    let mut world = TestCluster::new(11, 3, 2);
    let outcome = world.set_policies(POLICIES);
    assert_eq!(outcome.code, 0, "{}", outcome.message);
    let mut first = world.agent("first");
    let second = world.agent("second");
    let secret = world.secret_id();
    let opening_put = world.put(&mut first, PATH, secret, 1, b"sk_live_canary_51f0");
    let outcome = world.submit_put(&first, &opening_put);
    assert_eq!(outcome.code, 0, "{}", outcome.message);
    let next_put = world.put(&mut first, PATH, secret, 2, b"another");
    (world, [first, second], [opening_put, next_put], secret)
}

/// Returns the initial inputs of each corpus, with the name of their target. They are messages as honest programs
/// produce them.
#[must_use]
pub fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let (mut world, [agent, _], [opening_put, next_put], _) = world();
    let command = world.put_command(&agent, &next_put);
    let submit = v1::Request::from(v1::request::Kind::Submit(v1::Submit {
        command: Some(command.clone()),
        level: 1,
    }));
    let read = v1::Request::from(v1::request::Kind::Read(v1::ReadRequest {
        nonce: Bytes::from_static(&[4; 32]),
        path: PATH.to_owned(),
        body: true,
        purpose: "billing".to_owned(),
        ..v1::ReadRequest::default()
    }));
    let boot = world.boot_statement(1);
    let tick = world.tick(0, CREATED_MS + 1_000);
    let head = |node: u32| v1::Head {
        node,
        boot_counter: 1,
        index: 9,
        chain: Bytes::from_static(&[2; 32]),
        signature: Bytes::from_static(&[0; 64]),
    };
    let snapshot_signature = |node: u32| v1::SnapshotSignature {
        node,
        boot_counter: 1,
        index: 256,
        chain: Bytes::from_static(&[2; 32]),
        state_root: Bytes::from_static(&[3; 32]),
        roster_hash: Bytes::copy_from_slice(&world.roster.hash),
        signature: Bytes::from_static(&[0; 64]),
        ..v1::SnapshotSignature::default()
    };
    let gossip = v1::PeerRequest {
        kind: Some(v1::peer_request::Kind::Gossip(v1::Gossip {
            loss: None,
            heads: (1..=3).map(head).collect(),
            snapshots: (1..=3).map(snapshot_signature).collect(),
            tick: Some(tick),
            boot: Some(boot.clone()),
            boots: vec![boot.clone()],
            contested: vec![9],
            unkept: vec![8],
        })),
    };
    let mut seeds = vec![
        ("command", command.encode_to_vec()),
        ("request", submit.encode_to_vec()),
        ("request", read.encode_to_vec()),
        ("boot", boot.encode_to_vec()),
        ("dealing", opening_put.message.encode_to_vec()),
        ("dealing", next_put.message.encode_to_vec()),
        ("gossip", gossip.encode_to_vec()),
        ("roster", world.roster.encoded.to_vec()),
        ("checkpoint", crate::notes::note(7)),
        ("policy", POLICIES.as_bytes().to_vec()),
        ("fragment", fragment_seed(&opening_put.message)),
    ];
    if let Ok(message) = v1::Roster::decode(world.roster.encoded.clone()) {
        seeds.push(("roster", message.body.to_vec()));
    }
    seeds.extend(crate::steps::seeds());
    seeds.extend(
        text_seeds()
            .into_iter()
            .map(|(name, text)| (name, text.as_bytes().to_vec())),
    );
    seeds.extend(message_seeds());
    seeds.extend(
        symbolon_consensus::testing::frames()
            .into_iter()
            .map(|frame| ("frame", frame.to_vec())),
    );
    seeds.push(("snapshot", symbolon_consensus::testing::meta().to_vec()));
    seeds.extend(peer_seeds(&boot));
    seeds.push(("proof_file", proof_file(&world.roster, &boot)));
    seeds.push(("identity", crate::files::identity_seed()));
    seeds.extend([0, 1, 3].map(|byte| ("export", vec![byte; 48])));
    let repaired = v1::Repaired { refused: vec![1] };
    let repaired = v1::PeerResponse {
        result: Some(v1::peer_response::Result::Repaired(repaired)),
    };
    let parts = SecretBytes::copy_from(&[7; 64]);
    seeds.push(("peer_secrets", peer_secrets::encode(&repaired, &parts).to_vec()));
    seeds
}

/// Returns seeds for the `answer` and `witness` targets: answers to a booting node, a cosignature, and offers to a
/// witness.
fn peer_seeds(boot: &v1::BootKeys) -> Vec<(&'static str, Vec<u8>)> {
    let answers = [
        v1::peer_response::Result::Admission(v1::AdmissionAnswer {
            log_time_ms: 1,
            boot: Some(boot.clone()),
            term: 7,
            last: Some(v1::LogPlace { term: 6, index: 40 }),
            admitted: true,
            signature: Bytes::from_static(&[0; 64]),
            fences: vec![boot.clone()],
            ..v1::AdmissionAnswer::default()
        }),
        v1::peer_response::Result::Cosigned(v1::Cosigned {
            boot_counter: 1,
            signature: Bytes::from_static("\u{2014} symbolon.invalid/fuzz/node/2 AAAAAAAA".as_bytes()),
            known: Bytes::new(),
        }),
        v1::peer_response::Result::Superseded(boot.clone()),
    ];
    let encoded = |result| v1::PeerResponse { result: Some(result) }.encode_to_vec();
    let mut seeds: Vec<(&str, Vec<u8>)> = answers
        .map(encoded)
        .into_iter()
        .map(|bytes| ("answer", bytes))
        .collect();
    seeds.extend((1..=3).map(|number| ("witness", vec![number; 64])));
    seeds
}

/// Returns a proof file with a well-formed proof of an entry that is not anchored.
fn proof_file(roster: &Roster, boot: &v1::BootKeys) -> Vec<u8> {
    let note = String::from_utf8(crate::notes::note(7)).expect("a note is text");
    let hash = hex::encode([5; 32]);
    let proof = Proof {
        node: 2,
        entry: 3,
        leaf: hex::encode(symbolon_wire::audit::encode(&leaf(2))),
        cosigned: note.clone(),
        anchored: Anchored {
            checkpoint: note,
            log_index: 9,
            statements: vec![],
        },
        inclusion: vec![hash.clone()],
        consistency: vec![hash],
        boots: vec![hex::encode(boot.encode_to_vec())],
        receipt: None,
    };
    let file = ProofFile {
        format: PROOF_FORMAT.to_owned(),
        roster: hex::encode(&roster.encoded),
        proofs: vec![proof],
    };
    serde_json::to_vec(&file).expect("a proof is JSON")
}

/// Returns a seed for the `fragment` target. It has space for the key, digest, index, sealed fragment and fragment,
/// followed by a ciphertext of a sealing session.
fn fragment_seed(put: &v1::PutSecret) -> Vec<u8> {
    let mut seed = vec![0; 32 + 32 + 2];
    seed.extend(put.sealed.first().map(|bytes| bytes.to_vec()).unwrap_or_default());
    seed.extend([0; 64 + 8]);
    let ciphertexts = put
        .open
        .as_ref()
        .map(|open| open.ciphertexts.clone())
        .unwrap_or_default();
    seed.extend(ciphertexts.first().map(|bytes| bytes.to_vec()).unwrap_or_default());
    seed
}

fn text_seeds() -> Vec<(&'static str, &'static str)> {
    vec![
        ("path", "prod/stripe/key"),
        ("path", "a/../b"),
        ("path", "spiffe://acme/billing-bot"),
        (
            "path",
            "symbolon://127.0.0.1:7601,127.0.0.1:7602?genesis=0000000000000000000000000000000000000000000000000000000000000000",
        ),
        ("config", include_str!("../../../node/deploy/node.toml")),
        (
            "config",
            "node = 1\ndata = \"/data\"\nlisten = \"127.0.0.1:7601\"\nregion = \"north\"\ndevelopment = true\n\
             [token]\nkind = \"software\"\nfolder = \"/keys\"\n[http]\nlisten = \"[::1]:80\"\n[log]\nlevel = \"warn\"\n",
        ),
        (
            "policy",
            "@id(\"a\") permit(principal == Agent::\"spiffe://acme/bot\", action == Action::\"read\", resource in \
             Folder::\"prod\") when { context.logTime > datetime(\"2026-01-01\") && resource.path like \"prod/*\" };",
        ),
        (
            "policy",
            "permit(principal, action, resource) unless { 9223372036854775807 + 1 > 0 };",
        ),
    ]
}

fn leaf(node: u32) -> v1::AuditLeaf {
    v1::AuditLeaf {
        salt: Bytes::from_static(&[1; 16]),
        node,
        boot_counter: 2,
        action: "read".to_owned(),
        resource: PATH.to_owned(),
        allowed: true,
        policies: vec!["permit \"agents\" test.cedar:1".to_owned()],
        ..v1::AuditLeaf::default()
    }
}

fn message_seeds() -> Vec<(&'static str, Vec<u8>)> {
    let read = v1::Response {
        result: Some(v1::response::Result::Read(v1::ReadReply {
            node: 1,
            record_hash: Bytes::from_static(&[1; 32]),
            group_path: vec![Bytes::from_static(&[5; 32])],
            ..v1::ReadReply::default()
        })),
    };
    let error_response = v1::Response {
        result: Some(v1::response::Result::Error(v1::Error {
            code: 403,
            message: "no".to_owned(),
            because: vec!["policy".to_owned()],
            ..v1::Error::default()
        })),
    };
    let fragment = symbolon_wire::reply::ReleasedFragment::new(Box::new([6; 64]));
    let encode = symbolon_wire::reply::encode_response;
    vec![
        ("response", encode(&read, Some(&fragment)).as_ref().to_vec()),
        ("response", encode(&error_response, None).as_ref().to_vec()),
        ("audit_leaf", symbolon_wire::audit::encode(&leaf(1)).to_vec()),
        ("certificate", certificate()),
        (
            "certificate",
            base()
                .roster
                .nodes
                .first()
                .map(|node| node.identity.spki().to_vec())
                .unwrap_or_default(),
        ),
    ]
}

fn certificate() -> Vec<u8> {
    let key = SigningKey::generate(&mut rng(7)).to_pkcs8_der().expect("a fresh key");
    let identity = symbolon_wire::tls::self_signed(key.expose(), BIRTH_S - 10, BIRTH_S + 10);
    identity.expect("a certificate").certificate.to_vec()
}
