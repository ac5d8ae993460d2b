//! Witnessing of audit logs (docs/specs/audit.md): this node cosigns the other nodes' checkpoints, collects
//! cosignatures for its own, and anchors the size and root of its log in the replicated log, where every node sees
//! them.
//!
//! While no node makes a decision, nothing is written and no node is contacted.

use crate::audit::{CheckpointError, NodeAudit};
use crate::machine::ViewAdapter;
use crate::member::{Member, error};
use crate::own_boots;
use crate::start::StartError;
use crate::submit;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use symbolon_consensus::Durability;
use symbolon_crypto::checkpoint::{BadCheckpoint, Checkpoint};
use symbolon_crypto::sign::Ed25519VerifyingKey;
use symbolon_crypto::witness::TreeHead;
use symbolon_custody::witness::{Answer, CosignatureCollector, Cosigner, Memory, NoteNotStored, Refused, Witness};
use symbolon_state::entry::Kind;
use symbolon_state::{Fault, levels, query};
use symbolon_store::{AuditFault, Local, LocalOp, Store, StoreFault};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1::{self, peer_request, peer_response};
use symbolon_wire::{Code, audit};
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// A log that has grown is cosigned and anchored this often. With the time that both take, every decision is under an
/// anchor within 10 s.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// If a client waits for a proof, the next round begins earlier, but never sooner than this after the last.
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(500);
/// How long another node may take to answer.
const OFFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The kind of the local record that holds, for each audit log, the newest note that this node cosigned.
const COSIGNED: u8 = 0x08;
/// The kind of the local records that hold the two contradicting notes of a forked audit log.
const FORKED: u8 = 0x09;

/// This node's state as a witness of the other nodes' audit logs, and the status of its own log.
pub(crate) struct AuditWitnessState {
    witness: tokio::sync::Mutex<Witness>,
    /// The nodes that signed two histories of their audit logs.
    forked: RwLock<BTreeSet<u16>>,
    /// The evidence that contradicts this node's own log, if there is any.
    fault: Mutex<Option<String>>,
    /// The reason why this node's own log does not verify, if it does not.
    defect: Mutex<Option<String>>,
    /// The number of leaves of this node's log that t other nodes have cosigned.
    cosigned: AtomicU64,
    /// Starts the next round early.
    expedite: Notify,
}

/// The newest checkpoint of an audit log that is recorded in the replicated log.
#[derive(Debug, Clone)]
pub(crate) struct Anchor {
    /// The size and root of the anchored tree.
    pub(crate) head: TreeHead,
    /// The checkpoint note.
    pub(crate) note: Bytes,
    /// The index of the anchor in the replicated log.
    pub(crate) log_index: u64,
}

/// An error that ended a round of cosigning and anchoring.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RoundError {
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error(transparent)]
    Log(#[from] AuditFault),
    #[error(transparent)]
    Note(#[from] BadCheckpoint),
    #[error("the state cannot be read: {0}")]
    State(#[from] Fault),
    #[error("the anchor was not logged: {0}")]
    Anchor(String),
}

impl AuditWitnessState {
    /// Loads the witness state from the store.
    pub(crate) fn open(store: &Store, roster: &Roster, audit: &NodeAudit) -> Result<Self, StartError> {
        let local = store.local();
        let (mut notes, mut forked) = (Vec::new(), Vec::new());
        let reader = store.reader();
        let view = ViewAdapter::new(&reader);
        let mut anchored = Vec::new();
        for node in roster.indices() {
            notes.extend(local.get(&key(COSIGNED, node, 0))?.map(|note| (node, note)));
            let both = (local.get(&key(FORKED, node, 1))?, local.get(&key(FORKED, node, 2))?);
            if let (Some(first), Some(second)) = both {
                forked.push((node, (first, second)));
            }
            let contradicted = |anchor: &symbolon_state::records::AnchorRecord| !anchor.forked.is_empty();
            if query::audit_anchor(&view, node)?.is_some_and(|anchor| contradicted(&anchor)) {
                anchored.push(node);
            }
        }
        let witness = Witness::restore(roster.cluster, notes, forked)?;
        let forked = witness.forked().chain(anchored).collect();
        Ok(Self {
            witness: tokio::sync::Mutex::new(witness),
            forked: RwLock::new(forked),
            fault: Mutex::new(None),
            defect: Mutex::new(None),
            cosigned: AtomicU64::new(audit.cosigned()?.map_or(0, |saved| saved.size)),
            expedite: Notify::new(),
        })
    }

    /// Returns the number of leaves of this node's log that t other nodes have cosigned.
    pub(crate) fn cosigned(&self) -> u64 {
        self.cosigned.load(Ordering::Relaxed)
    }

    /// Returns a description of the evidence that contradicts this node's own log, if there is any.
    pub(crate) fn fault(&self) -> Option<String> {
        self.fault.lock().clone()
    }

    /// Records that this node's own log does not verify.
    pub(crate) fn set_defect(&self, reason: String) {
        *self.defect.lock() = Some(reason);
    }

    /// Returns the problem of this node's own log, for status: the contradiction if there is one, or else the defect.
    pub(crate) fn problem(&self) -> Option<String> {
        self.fault().or_else(|| self.defect.lock().clone())
    }

    /// Returns the nodes whose audit logs are forked.
    pub(crate) fn forked(&self) -> BTreeSet<u16> {
        self.forked.read().clone()
    }

    /// Returns whether the audit log of `node` is forked.
    pub(crate) fn is_forked(&self, node: u16) -> bool {
        self.forked.read().contains(&node)
    }

    /// Starts the next round early, because a client waits for a proof.
    pub(crate) fn expedite(&self) {
        self.expedite.notify_one();
    }

    /// Records the first contradiction of this node's own log, after which the node signs no more checkpoints.
    fn contradicted(&self, what: String) {
        let mut fault = self.fault.lock();
        if fault.is_none() {
            tracing::error!(
                what,
                "this node's audit log is contradicted; nothing of it is signed any more"
            );
            *fault = Some(what);
        }
    }
}

fn key(kind: u8, log: u16, which: u8) -> Vec<u8> {
    let mut key = vec![kind];
    key.extend_from_slice(&log.to_be_bytes());
    if which > 0 {
        key.push(which);
    }
    key
}

/// The witness's persistent memory, stored as local records that are written durably.
struct CosignMemory(Local);

impl CosignMemory {
    async fn write(&self, batch: Vec<LocalOp>) -> Result<(), NoteNotStored> {
        let written = self.0.write(batch, Durability::Synced).await;
        written.map_err(|fault: StoreFault| NoteNotStored {
            reason: fault.to_string(),
        })
    }
}

impl Memory for CosignMemory {
    async fn remember(&self, log: u16, note: Bytes) -> Result<(), NoteNotStored> {
        self.write(vec![LocalOp::Put(key(COSIGNED, log, 0), note)]).await
    }

    async fn keep_fork(&self, log: u16, first: Bytes, second: Bytes) -> Result<(), NoteNotStored> {
        let batch = vec![
            LocalOp::Put(key(FORKED, log, 1), first),
            LocalOp::Put(key(FORKED, log, 2), second),
        ];
        self.write(batch).await
    }
}

/// Returns the newest anchor of the audit log of `node` that this node has applied.
pub(crate) fn anchored(member: &Member, node: u16) -> Result<Option<Anchor>, Fault> {
    let reader = member.store.reader();
    let Some(record) = query::audit_anchor(&ViewAdapter::new(&reader), node)? else {
        return Ok(None);
    };
    let checkpoint = Checkpoint::read_unverified(&record.checkpoint).map_err(|_| Fault::Broken {
        rule: "an anchor is a checkpoint",
    })?;
    Ok(Some(Anchor {
        head: checkpoint.head(),
        note: record.checkpoint,
        log_index: record.log_index,
    }))
}

/// Answers a cosigning request from node `from`, whose connection proves its identity.
pub(crate) async fn answer(member: &Arc<Member>, from: u16, offer: &v1::Cosign) -> Result<v1::Cosigned, v1::Error> {
    if let Some(code) = member.standing().refusal() {
        return Err(error(
            code,
            format!("node {} {}", member.node, member.standing().reason()),
            "",
        ));
    }
    let Some(key) = member.checkpoint_key(from, offer.boot_counter) else {
        return Err(error(Code::NotTheNode, "the keys of this boot are not known here", ""));
    };
    let name = audit::witness(member.roster.cluster, member.node);
    let cosigner = Cosigner {
        name: &name,
        key: &member.boot.checkpoint,
        time_s: member.host.wall_ms() / 1000,
    };
    let memory = CosignMemory(member.local.clone());
    let mut witness = member.audit_witness.witness.lock().await;
    let result = witness
        .offered(from, &key, offer, cosigner, &memory, member.provider.as_ref())
        .await;
    // A fork counts even if its evidence could not be stored.
    let is_new_fork = witness.forked().any(|log| log == from) && !member.audit_witness.is_forked(from);
    drop(witness);
    if is_new_fork {
        if let Ok(Answer::Forked { first, second }) = &result {
            tracing::error!(
                node = from,
                first = %String::from_utf8_lossy(first),
                second = %String::from_utf8_lossy(second),
                "a node signed two histories of its audit log"
            );
        }
        forked(member, from).await;
    }
    let mut reply = v1::Cosigned {
        boot_counter: member.boot.signer.boot_counter,
        ..v1::Cosigned::default()
    };
    match result {
        Ok(Answer::Cosigned(line)) => reply.signature = line.into(),
        Ok(Answer::Known(note)) => reply.known = note,
        Ok(Answer::Forked { .. }) | Err(Refused::Forked) => {
            return Err(error(Code::Diverged, "two histories of this audit log were shown", ""));
        }
        Err(refused @ (Refused::Note(_) | Refused::Proof)) => {
            return Err(error(Code::Malformed, refused.to_string(), ""));
        }
        Err(refused @ Refused::Memory(_)) => {
            return Err(error(
                Code::DiskFull,
                refused.to_string(),
                "free space on the node's disk",
            ));
        }
    }
    Ok(reply)
}

/// Excludes `node` because its audit log is forked, as for two heads at one index.
pub(crate) async fn forked(member: &Member, node: u16) {
    if node == member.node {
        let reason = "this node's keys signed two histories of it; another node may run with this node's keys";
        member.audit_witness.contradicted(reason.to_owned());
        return;
    }
    let is_new = member.audit_witness.forked.write().insert(node);
    if is_new {
        tracing::error!(node, "the audit log of a node is forked; excluded");
    }
    member.peers.exclude(node).await;
}

/// Gets this node's log cosigned and anchored whenever it has grown.
pub(crate) async fn collect(member: Arc<Member>) {
    for node in member.audit_witness.forked() {
        forked(&member, node).await;
    }
    let mut interval = tokio::time::interval(ROUND_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = interval.tick() => {}
            () = member.audit_witness.expedite.notified() => {}
        }
        // Until this boot's keys are logged, no node could check its signatures.
        if member.standing().refusal().is_some() || !member.is_announced() || member.audit_witness.fault().is_some() {
            continue;
        }
        if let Err(failed) = round(&member).await {
            tracing::warn!(%failed, "the audit log was not cosigned and anchored this time");
        }
        tokio::time::sleep(ROUND_PAUSE_MIN).await;
    }
}

/// Runs one round: collects cosignatures for the current checkpoint, and then anchors it.
async fn round(member: &Arc<Member>) -> Result<(), RoundError> {
    let size = member.audit.durable();
    let anchor = compare_anchor(member)?;
    if member.audit_witness.fault().is_some() {
        return Ok(());
    }
    let anchored_size = anchor.as_ref().map_or(0, |anchor| anchor.head.size);
    let anchors_enabled = member.shown.load().feature_level >= levels::AUDIT_ANCHORS;
    let cosigned = member.audit_witness.cosigned() >= size;
    if size == 0 || (cosigned && (anchored_size >= size || !anchors_enabled)) {
        return Ok(());
    }
    // Stored first: after a restart the log must still match what it showed to others.
    member.audit.checkpoint(&member.boot).await?;
    let (note, head) = member.audit.sign_checkpoint_at(&member.boot, size)?;
    if !cosigned {
        cosign(member, &note, head).await?;
    }
    if member.audit_witness.fault().is_none() && anchors_enabled && head.size > anchored_size {
        propose(member, note, head, anchor.map(|anchor| anchor.head)).await?;
    }
    Ok(())
}

/// Compares this node's log with its newest anchor. This must run before any checkpoint is signed: a node whose disk
/// was restored has a different log, and a checkpoint over that log would contradict the anchor.
pub(crate) fn compare_anchor(member: &Member) -> Result<Option<Anchor>, RoundError> {
    let anchor = anchored(member, member.node)?;
    if let Some(anchor) = &anchor
        && !member.audit.has(anchor.head)?
    {
        let size = member.audit.durable();
        contradicted_by(member, "the replicated log holds an anchor", anchor.head, size);
    }
    Ok(anchor)
}

fn contradicted_by(member: &Member, who: &str, head: TreeHead, size: u64) {
    let reason = if head.size > size {
        format!("{who} over {} entries; this log has {size}", head.size)
    } else {
        format!("{who} over {} entries that are not those of this log", head.size)
    };
    member.audit_witness.contradicted(reason);
}

/// Offers the checkpoint to all other nodes, and stores it once t have cosigned.
async fn cosign(member: &Arc<Member>, note: &Bytes, head: TreeHead) -> Result<(), RoundError> {
    let mut offers = JoinSet::new();
    for node in member
        .peers
        .nodes()
        .into_iter()
        .filter(|node| !member.is_excluded(*node))
    {
        let (member, note) = (Arc::clone(member), note.clone());
        offers.spawn(async move { (node, offer(&member, node, &note, head).await) });
    }
    let text = String::from_utf8_lossy(note).into_owned();
    let mut collecting = CosignatureCollector::new(member.roster.cluster, text);
    while let Some(joined) = offers.join_next().await {
        let Ok((node, cosignature)) = joined else { continue };
        let (key, line) = match cosignature {
            Ok(Some(cosignature)) => cosignature,
            Ok(None) => continue,
            Err(failed) => {
                tracing::warn!(node, %failed, "a checkpoint was not offered");
                continue;
            }
        };
        if let Err(bad) = collecting.add(node, &key, &line, member.provider.as_ref()) {
            tracing::warn!(node, %bad, "a cosignature does not hold");
        }
    }
    if collecting.count() >= usize::from(member.roster.threshold) {
        let note = collecting.note().to_owned();
        member.audit.save_cosigned(head, note.into()).await?;
        member.audit_witness.cosigned.store(head.size, Ordering::Relaxed);
    } else {
        tracing::debug!(size = head.size, by = collecting.count(), "too few have cosigned");
    }
    Ok(())
}

/// Asks one node for the checkpoint that it remembers of this log, then proves to it that the log extends that
/// checkpoint. Returns the node's key and cosignature line, if it cosigned.
async fn offer(
    member: &Arc<Member>,
    node: u16,
    note: &Bytes,
    head: TreeHead,
) -> Result<Option<(Ed25519VerifyingKey, String)>, RoundError> {
    let boot_counter = member.boot.signer.boot_counter;
    let query = v1::Cosign {
        boot_counter,
        ..v1::Cosign::default()
    };
    let Some(remembered) = ask(member, node, query).await else {
        return Ok(None);
    };
    let mut start = Bytes::new();
    let mut consistency = Vec::new();
    if !remembered.known.is_empty() {
        let Some(known) = verify_own_checkpoint(member, &remembered.known)? else {
            tracing::warn!(
                node,
                "a node remembers a checkpoint of this log that this node has not signed"
            );
            return Ok(None);
        };
        if !member.audit.has(known)? {
            contradicted_by(member, &format!("node {node} cosigned a checkpoint"), known, head.size);
            return Ok(None);
        }
        if known.size > head.size {
            // The log has grown meanwhile, in another round.
            return Ok(None);
        }
        start = member.audit.sign_earlier_checkpoint(&member.boot, known.size)?;
        consistency = member.audit.consistency(known.size, head.size)?;
    }
    let request = v1::Cosign {
        boot_counter,
        checkpoint: note.clone(),
        start,
        consistency,
    };
    let Some(reply) = ask(member, node, request).await else {
        return Ok(None);
    };
    // Only a logged boot counts: anyone who verifies the proof needs its statement.
    let shown = member.shown.load();
    let applied = shown.boots.get(&node).filter(|boot| boot.counter == reply.boot_counter);
    let key = applied.and_then(|boot| boot.checkpoint_key.clone());
    let line = String::from_utf8(reply.signature.to_vec()).unwrap_or_default();
    Ok(key.filter(|_| !line.is_empty()).map(|key| (key, line)))
}

async fn ask(member: &Member, node: u16, offer: v1::Cosign) -> Option<v1::Cosigned> {
    let response = member
        .peers
        .ask(node, peer_request::Kind::Cosign(offer), OFFER_TIMEOUT)
        .await;
    match response {
        Ok(peer_response::Result::Cosigned(cosigned)) => Some(cosigned),
        Ok(peer_response::Result::Error(refused)) => {
            tracing::warn!(node, why = refused.message, "a node does not cosign");
            None
        }
        // The node is down, or its build cannot cosign yet: the next round asks again.
        Ok(_) | Err(_) => None,
    }
}

/// Returns the size and root in a checkpoint note, if one of this node's boots signed it.
fn verify_own_checkpoint(member: &Member, note: &[u8]) -> Result<Option<TreeHead>, RoundError> {
    let origin = audit::origin(member.roster.cluster, member.node);
    let mut keys = vec![member.boot.checkpoint.verifying_key()];
    let reader = member.store.reader();
    for statement in own_boots::all(&member.local, &ViewAdapter::new(&reader), member.node)? {
        let key = <[u8; 32]>::try_from(statement.checkpoint_key.as_ref()).ok();
        keys.extend(key.and_then(|key| Ed25519VerifyingKey::from_bytes(&key).ok()));
    }
    let verified = keys
        .iter()
        .rev()
        .find_map(|key| Checkpoint::verify(note, &origin, key, member.provider.as_ref()).ok());
    Ok(verified.map(|checkpoint| checkpoint.head()))
}

/// Proposes the checkpoint as an anchor in the replicated log.
async fn propose(
    member: &Arc<Member>,
    checkpoint: Bytes,
    head: TreeHead,
    last: Option<TreeHead>,
) -> Result<(), RoundError> {
    let (start, consistency) = match last {
        Some(last) => (
            member.audit.sign_earlier_checkpoint(&member.boot, last.size)?,
            member.audit.consistency(last.size, head.size)?,
        ),
        None => (Bytes::new(), Vec::new()),
    };
    let anchor = v1::AuditAnchor {
        node: member.node.into(),
        boot_counter: member.boot.signer.boot_counter,
        checkpoint,
        start,
        consistency,
    };
    let proposed = submit::propose(member, Kind::AuditAnchor, anchor.encode_to_vec().into()).await;
    proposed
        .map(|_| ())
        .map_err(|refused| RoundError::Anchor(refused.message))
}
