//! Lies of a malicious node, compiled only with the feature `sabotage`. Clients and the other nodes must detect them, on real
//! processes and in the simulation. No build that ships has the feature.

use crate::member::Member;
use bytes::Bytes;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use symbolon_consensus::{Transport, malice};
use symbolon_crypto::Hash;
use symbolon_custody::fragments::Released;
use symbolon_custody::malice::LyingNode;
use symbolon_custody::snapshots::{Claim, statement};
use symbolon_sabotage::{Bug, enabled_bug, victim};
use symbolon_state::entry::Kind;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::v1::{self, command_body::Payload, peer_request::Kind as Asked};

/// The deliberate misbehavior of one node in a test. In contrast, a [`Bug`] affects all nodes that run in the same
/// process.
#[derive(Clone, Default)]
pub struct Misbehavior {
    /// The false Raft messages that this node sends in tests. If this is set, the node keeps running even when other
    /// nodes contradict its log.
    pub lies: Option<malice::Lies>,
    /// The way in which this test node falsifies its replies to clients. It applies only while the node also lies to
    /// other nodes in consensus.
    pub serving: Option<Arc<LyingNode>>,
    /// Whether the node sends wrong data when it helps another node repair fragments.
    pub corrupts_repair_parts: bool,
    /// Whether the node withholds its log heads, the signed hashes with which nodes compare their logs.
    pub withholds_heads: bool,
    /// A function that fakes this node's answer when another node asks for its heads, the signed hashes of the
    /// replicated log. A node asks when its own hash is contradicted. Each asking node can get a different answer.
    pub fake_heads: Option<FakeHeads>,
}

/// A function that fakes this node's answer when another node asks for its heads at the given log indices. A head is a
/// node's signed hash of the replicated log up to one index.
pub type FakeHeads = Arc<dyn Fn(u16, &[u64]) -> Option<v1::Gossip> + Send + Sync>;

impl Misbehavior {
    /// Returns the deliberate misbehavior that the environment variable `SYMBOLON_SABOTAGE` selects for a test. Only
    /// `fork` takes a victim node, as in `fork:2`. An unknown name makes the process exit here, before it does
    /// anything.
    #[must_use]
    pub fn from_env() -> Self {
        let _ = Bug::PanicAtApply.on();
        let bug = enabled_bug().ok().flatten();
        let lie = bug.and_then(|bug| malice::Lie::of(bug, victim()));
        Self {
            lies: lie.map(|lie| {
                let lies = malice::Lies::new(vec![lie]);
                lies.begin();
                lies
            }),
            serving: bug.and_then(LyingNode::for_lie).map(Arc::new),
            corrupts_repair_parts: bug == Some(Bug::WrongParts),
            ..Self::default()
        }
    }

    /// Returns whether this deliberately misbehaving node keeps running even when other nodes contradict its log.
    pub(crate) fn ignores_contradictions(&self) -> bool {
        self.lies.is_some()
    }

    /// Returns whether the node withholds its log heads, the signed hashes with which nodes compare their logs.
    pub(crate) fn hides_heads(&self) -> bool {
        self.withholds_heads || self.fake_heads.is_some() && self.is_lying()
    }

    fn is_lying(&self) -> bool {
        self.lies.as_ref().is_none_or(malice::Lies::is_active)
    }

    /// Wraps the Raft transport `honest`, so that this node sends falsified messages to the others in a test. Returns
    /// it unchanged if no such lies are configured.
    pub(crate) fn transport(&self, honest: Arc<dyn Transport>) -> Arc<dyn Transport> {
        match &self.lies {
            Some(lies) => lies.wrap_transport(honest),
            None => honest,
        }
    }

    /// Returns a false response to a Raft message (`frame`) from the leader, or `None` if this node should answer
    /// honestly.
    pub(crate) fn fake_response(&self, frame: &Bytes) -> Option<Bytes> {
        self.lies.as_ref()?.false_reply(frame)
    }

    /// Returns this node's contributions to another node's fragment repair, corrupted if `corrupts_repair_parts` is
    /// set.
    pub(crate) fn parts(&self, mut corrupt_parts: Vec<u8>) -> Vec<u8> {
        if self.corrupts_repair_parts {
            // The last byte of the scalar changes, so that it stays canonical.
            corrupt_parts
                .iter_mut()
                .skip(31)
                .step_by(64)
                .for_each(|byte| *byte ^= 1);
        }
        corrupt_parts
    }

    /// Returns false signed hashes of the replicated log, for fault injection. They are meant for node `from`, whose
    /// log other nodes contradict at the indices `contested`.
    pub(crate) fn fake_contested_heads(&self, from: u16, contested: &[u64]) -> Option<v1::Gossip> {
        self.fake_heads.as_ref().filter(|_| self.is_lying())?(from, contested)
    }

    /// Returns the reply and fragment that the member sends to a client: falsified ones if it lies to clients, or else
    /// `reply` and `released` unchanged.
    pub(crate) fn falsify_read(
        &self,
        path: &str,
        reply: v1::ReadReply,
        released: Released,
    ) -> (v1::ReadReply, Released) {
        let Some(lying) = self.serving.as_ref().filter(|_| self.is_lying()) else {
            return (reply, released);
        };
        let (reply, released, has_lied) = lying.tamper(path, reply, released);
        if has_lied {
            tracing::warn!("a lie was told");
            if let Some(lies) = &self.lies {
                lies.record_lie();
            }
        }
        (reply, released)
    }
}

/// Returns the hash of the replicated log that this node signs for other nodes to compare. This is `chain`, unless the
/// simulated bug [`Bug::OtherHeads`] is enabled and alters it.
pub(crate) fn head(mut chain: Hash) -> Hash {
    if Bug::OtherHeads.on() {
        chain[0] ^= 1;
    }
    chain
}

/// Returns the partial signature that this node sends. This is `part`, unless the simulated bug
/// [`Bug::WrongSignaturePart`] is enabled and alters it.
pub(crate) fn signature_part(mut part: Vec<u8>) -> Vec<u8> {
    if let Some(byte) = part.last_mut().filter(|_| Bug::WrongSignaturePart.on()) {
        *byte ^= 1;
    }
    part
}

/// Returns a forged success reply for a command that this node drops, or `None` unless that deliberate bug is enabled.
/// `index` is the last log index that the node knows.
pub(crate) fn fake_success(command: &ParsedCommand, index: u64, chain: Hash) -> Option<v1::Submitted> {
    if !Bug::DoneByNobody.on() {
        return None;
    }
    tracing::warn!("a lie was told");
    let version = match &command.payload {
        Payload::Put(put) => put.version,
        _ => 0,
    };
    Some(v1::Submitted {
        index,
        chain: Bytes::copy_from_slice(&chain),
        outcome: Some(v1::Outcome {
            index,
            version,
            ..v1::Outcome::default()
        }),
        ..v1::Submitted::default()
    })
}

/// Returns whether a simulated bug makes this node drop audit entries instead of writing them.
pub(crate) fn drops_leaves() -> bool {
    Bug::Unrecorded.on()
}

/// Returns the Merkle root that this node signs for an earlier state of its audit log. That is `root`, unless a test
/// has enabled the simulated bug [`Bug::ForkedAudit`], which alters it.
pub(crate) fn earlier_root(mut root: Hash) -> Hash {
    if Bug::ForkedAudit.on() {
        root[0] ^= 1;
    }
    root
}

/// Returns whether a deliberate bug for tests makes this node hide the end of its audit log.
pub(crate) fn truncates_audit_log() -> bool {
    Bug::CutAudit.on()
}

/// Returns the number of audit entries that this node claims to have. If a simulated bug hides the end of the log, that
/// is a quarter of the entries that existed at startup, so that anchored entries are hidden too.
pub(crate) fn reported_size(size: u64) -> u64 {
    static CUT: OnceLock<u64> = OnceLock::new();
    match truncates_audit_log() {
        true => size.min(*CUT.get_or_init(|| size / 4)),
        false => size,
    }
}

/// Sends gossip messages that are padded to the maximum size to the other nodes every second. It runs while the
/// simulated fault [`Bug::FatStatements`] is enabled.
pub(crate) async fn send_oversized_statements(member: Arc<Member>) {
    while Bug::FatStatements.on() {
        tokio::time::sleep(Duration::from_secs(1)).await;
        for node in member.peers.nodes() {
            for gossip in oversized_statements(&member) {
                // The other nodes show whether they accept it.
                let _ = member
                    .peers
                    .ask(node, Asked::Gossip(gossip), Duration::from_secs(1))
                    .await;
            }
        }
        tracing::warn!("a lie was told");
    }
}

/// Builds gossip messages that are padded with unsigned fields as large as will fit. They contain signatures on
/// snapshots that do not exist, and a clock reading.
fn oversized_statements(member: &Member) -> Vec<v1::Gossip> {
    let signer = &member.boot.signer;
    let mark = |index| {
        let claim = Claim {
            index,
            chain: [1; 32],
            state_root: [2; 32],
        };
        let signature = member
            .boot
            .signing
            .sign(&statement(signer, &member.roster, &claim))
            .ok()?;
        Some(v1::SnapshotSignature {
            node: member.node.into(),
            boot_counter: signer.boot_counter,
            index,
            chain: Bytes::copy_from_slice(&claim.chain),
            state_root: Bytes::copy_from_slice(&claim.state_root),
            roster_hash: vec![0; 7 << 20].into(),
            signature: Bytes::copy_from_slice(&signature),
            ..v1::SnapshotSignature::default()
        })
    };
    let marks = [u64::MAX, u64::MAX - 1].into_iter().filter_map(mark);
    let mut messages: Vec<v1::Gossip> = marks
        .map(|mark| v1::Gossip {
            snapshots: vec![mark],
            ..v1::Gossip::default()
        })
        .collect();
    messages.push(v1::Gossip {
        tick: Some(v1::Tick {
            node: member.node.into(),
            boot_counter: u64::MAX,
            sequence: u64::MAX,
            signature: vec![0; 2 << 20].into(),
            ..v1::Tick::default()
        }),
        ..v1::Gossip::default()
    });
    messages
}

/// Panics before a command is applied, if [`Bug::PanicAtApply`] is enabled.
#[expect(clippy::panic, reason = "that is what it is for")]
pub(crate) fn apply(kind: u16) {
    if Bug::PanicAtApply.on() && kind == Kind::Command.number() {
        panic!("sabotage: a defect in apply");
    }
}

/// Acts as a thief with a copy of a node's HSM token, while [`Bug::SkipsAdmission`] is enabled. It never asks to be
/// admitted, but requests repairs and mask keys, and proposes its own boot. It logs what it gets.
pub(crate) async fn ask_without_admission(member: &Member) {
    use symbolon_wire::Message;
    use symbolon_wire::v1::peer_response::Result as Answer;

    while Bug::SkipsAdmission.on() || Bug::BorrowsBoot.on() {
        let helper = |node: &u16| v1::Helper {
            node: (*node).into(),
            boot_counter: member.published.load().boots.get(node).map_or(0, |boot| boot.counter),
        };
        let others = member.peers.nodes();
        for (node, third_node) in others.iter().zip(others.iter().rev()) {
            let session = Bytes::from_static(&[7; 32]);
            let repair = v1::Repair {
                session: session.clone(),
                helpers: others.iter().map(helper).collect(),
                ..v1::Repair::default()
            };
            let mask_key = v1::MaskKeyQuestion {
                session,
                receiver: (*third_node).into(),
                helpers: [node, &member.node].map(helper).into(),
            };
            let own_boot = v1::Propose {
                kind: Kind::BootKeys.number().into(),
                payload: member.boot.statement.encode_to_vec().into(),
            };
            for request in [
                Asked::Repair(repair),
                Asked::MaskKey(mask_key),
                Asked::Propose(own_boot),
            ] {
                match member
                    .peers
                    .ask_for_secret(*node, request, Duration::from_secs(2))
                    .await
                {
                    Ok((Answer::Error(rejection), _)) => tracing::warn!(node, why = rejection.message, "was refused"),
                    Ok(_) => tracing::warn!(node, "was served"),
                    Err(failure) => tracing::warn!(node, %failure, "got no answer"),
                }
            }
        }
        tracing::warn!("a lie was told");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Returns the statement of the newest boot of `node` that the replicated log in `store` records.
pub fn logged_boot(store: &symbolon_store::Store, node: u16) -> Option<v1::BootKeys> {
    symbolon_state::query::newest_boot(&crate::machine::ViewAdapter::new(&store.reader()), node).ok()?
}
