//! Witnessing of audit logs (docs/specs/audit.md): this node cosigns the other nodes' checkpoints, collects
//! cosignatures for its own, and anchors the size and root of its log in the replicated log, where every node sees
//! them.
//!
//! While no node makes a decision, nothing is written and no node is contacted.

use crate::audit::{CheckpointError, NodeAudit};
use crate::audit_gap;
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
use symbolon_custody::witness::{
    Answer, CosignError, CosignatureCollector, Cosigner, NoteNotStored, Witness, WitnessStorage,
};
use symbolon_state::entry::Kind;
use symbolon_state::records::AnchorRecord;
use symbolon_state::{Fault, levels, query};
use symbolon_store::{AuditFault, LocalOp, LocalRecords, Store, StoreFault};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1::{self, peer_request, peer_response};
use symbolon_wire::{Code, audit};
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// The interval at which the audit log is cosigned and anchored, if it has grown. Including the time that both take,
/// every decision is covered by an anchor within 10 s.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum pause between two rounds in which other nodes cosign this node's checkpoint. It matters because a client
/// that waits for an audit proof makes the next round start early.
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(500);
/// How long to wait for another node's answer to a cosigning request.
const OFFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The first key byte of the local (unreplicated) records that hold the newest checkpoint that this node has cosigned
/// for each node's audit log.
const COSIGNED_RECORD_KIND: u8 = 0x08;
/// The first key byte of the local (unreplicated) records that prove that a node forked its audit log. Each holds two
/// signed checkpoints that contradict each other.
const FORKED_RECORD_KIND: u8 = 0x09;

/// The last key byte of the local record beside a cosigned checkpoint that counts the gaps of that log which were
/// recorded before the checkpoint was stored.
const GAP_COUNT_SUFFIX: u8 = 1;

/// Evidence that contradicts this node's own audit log.
#[derive(Debug, Clone)]
pub(crate) struct Contradiction {
    pub(crate) description: String,
    /// The details if the log has lost entries, or `None` if this node's keys have signed two histories.
    pub(crate) rollback: Option<Rollback>,
}

/// What is known about a checkpoint that this node has signed, and that its audit log no longer begins with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rollback {
    /// The boot that signed the checkpoint.
    pub(crate) boot_counter: u64,
    /// When the last evidence was noticed, by the node's clock or by log time, whichever is later.
    pub(crate) noticed_ms: u64,
    /// The index of the newest anchor in the replicated log at that time.
    anchor_index: u64,
    /// The number of gaps that were recorded when this was noticed. The next one ends the contradiction.
    gap_count: u64,
}

/// What this node knows from cosigning the other nodes' audit logs, and the status of its own audit log.
pub(crate) struct AuditWitnessState {
    witness: tokio::sync::Mutex<Witness>,
    /// The nodes that signed two histories of their audit logs.
    forked: RwLock<BTreeSet<u16>>,
    /// The evidence that contradicts this node's own audit log, if there is any.
    contradiction: Mutex<Option<Contradiction>>,
    /// The reason why this node's own audit log fails verification, or `None` if no failure was found.
    defect: Mutex<Option<String>>,
    /// The number of entries of this node's audit log that t other nodes have cosigned.
    cosigned: AtomicU64,
    /// The signal that makes this node ask the other nodes to cosign its audit log now, instead of waiting for the next
    /// periodic request.
    expedite: Notify,
}

/// The newest checkpoint of an audit log that is recorded in the replicated log.
#[derive(Debug, Clone)]
pub(crate) struct Anchor {
    /// The audit log's size and Merkle root, as the anchor records them.
    pub(crate) head: TreeHead,
    /// The signed checkpoint text, which states the audit log's size and Merkle root.
    pub(crate) note: Bytes,
    /// The index of the anchor in the replicated log.
    pub(crate) log_index: u64,
}

/// An error that ended an attempt to get this node's audit log cosigned by other nodes and anchored in the replicated
/// log.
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
    /// Loads from the store what this node knows about the cosigning of its own and the other nodes' audit logs.
    pub(crate) fn open(store: &Store, roster: &Roster, audit: &NodeAudit) -> Result<Self, StartError> {
        let local = store.local();
        let (mut notes, mut forked) = (Vec::new(), Vec::new());
        let reader = store.reader();
        let view = ViewAdapter::new(&reader);
        let mut forked_in_log = Vec::new();
        for node in roster.indices() {
            notes.extend(
                local
                    .get(&record_key(COSIGNED_RECORD_KIND, node, 0))?
                    .map(|note| (node, note)),
            );
            let fork_notes = (
                local.get(&record_key(FORKED_RECORD_KIND, node, 1))?,
                local.get(&record_key(FORKED_RECORD_KIND, node, 2))?,
            );
            if let (Some(first), Some(second)) = fork_notes {
                forked.push((node, (first, second)));
            }
            let is_forked = |anchor: &AnchorRecord| !anchor.forked.is_empty();
            if query::audit_anchor(&view, node)?.is_some_and(|anchor| is_forked(&anchor)) {
                forked_in_log.push(node);
            }
        }
        let witness = Witness::restore(roster.cluster, notes, forked)?;
        let forked = witness.forked().chain(forked_in_log).collect();
        Ok(Self {
            witness: tokio::sync::Mutex::new(witness),
            forked: RwLock::new(forked),
            contradiction: Mutex::new(None),
            defect: Mutex::new(None),
            cosigned: AtomicU64::new(audit.cosigned()?.map_or(0, |saved| saved.size)),
            expedite: Notify::new(),
        })
    }

    /// Returns the number of entries of this node's audit log that t other nodes have cosigned.
    pub(crate) fn cosigned_size(&self) -> u64 {
        self.cosigned.load(Ordering::Relaxed)
    }

    /// Returns the evidence that contradicts this node's own audit log, if there is any.
    pub(crate) fn contradiction(&self) -> Option<Contradiction> {
        self.contradiction.lock().clone()
    }

    /// Records that this node's own audit log fails verification, and why.
    pub(crate) fn set_defect(&self, reason: String) {
        *self.defect.lock() = Some(reason);
    }

    /// Returns the problem that status reports for this node's own audit log: evidence that contradicts it, or else the
    /// reason why it does not verify.
    pub(crate) fn problem(&self) -> Option<String> {
        let contradiction = self.contradiction().map(|contradiction| contradiction.description);
        contradiction.or_else(|| self.defect.lock().clone())
    }

    /// Returns the nodes that signed two conflicting histories of their audit logs.
    pub(crate) fn forked_nodes(&self) -> BTreeSet<u16> {
        self.forked.read().clone()
    }

    /// Returns whether `node` signed two conflicting histories of its audit log.
    pub(crate) fn is_forked(&self, node: u16) -> bool {
        self.forked.read().contains(&node)
    }

    /// Makes this node ask the others to cosign its audit log before the next round is due, because a client waits for
    /// a proof.
    pub(crate) fn expedite(&self) {
        self.expedite.notify_one();
    }

    /// Records the first evidence that contradicts this node's own audit log, or a fork in any case. The node then signs
    /// no more checkpoints of that log.
    fn record_contradiction(&self, description: String, rollback: Option<Rollback>) {
        let mut contradiction = self.contradiction.lock();
        if contradiction.is_none() || rollback.is_none() {
            tracing::error!(
                what = description,
                "this node's audit log is contradicted; it is not signed unless operators record a gap"
            );
            *contradiction = Some(Contradiction { description, rollback });
        }
    }

    /// Dates a rollback by the anchor at `anchor_index`, if that is new. A node that catches up finds its lost anchors one by
    /// one, and its own clock may be as old as its data.
    fn redate_rollback(&self, anchor_index: u64, now_ms: u64) {
        let mut contradiction = self.contradiction.lock();
        let rollback = contradiction.as_mut().and_then(|known| known.rollback.as_mut());
        if let Some(rollback) = rollback.filter(|rollback| rollback.anchor_index < anchor_index) {
            (rollback.anchor_index, rollback.noticed_ms) = (anchor_index, now_ms.max(rollback.noticed_ms));
        }
    }

    /// Forgets a rollback for which operators have since recorded a gap. The log now has `gap_count` gaps.
    fn forget_recorded_rollback(&self, gap_count: u64) {
        let is_recorded = |contradiction: &mut Contradiction| {
            let rollback = contradiction.rollback;
            rollback.is_some_and(|rollback| rollback.gap_count < gap_count)
        };
        if self.contradiction.lock().take_if(is_recorded).is_some() {
            tracing::info!("operators have recorded the gap in this node's audit log; it continues");
        }
    }
}

fn record_key(kind: u8, log: u16, note_number: u8) -> Vec<u8> {
    let mut key = vec![kind];
    key.extend_from_slice(&log.to_be_bytes());
    if note_number > 0 {
        key.push(note_number);
    }
    key
}

/// The durable storage for the audit log checkpoints that this node has cosigned, and for evidence that a node signed
/// conflicting ones.
struct CosignMemory(LocalRecords);

impl CosignMemory {
    async fn write(&self, batch: Vec<LocalOp>) -> Result<(), NoteNotStored> {
        let result = self.0.write(batch, Durability::Synced).await;
        result.map_err(|fault: StoreFault| NoteNotStored {
            reason: fault.to_string(),
        })
    }
}

/// Makes `witness` forget its checkpoint of the audit log of node `log`, once for each gap that operators have recorded
/// in that log. The checkpoint may cover entries that are lost.
async fn forget_note_before_gap(member: &Member, witness: &mut Witness, log: u16) -> Result<(), RoundError> {
    let gap_count = anchor_record(member, log)?.gap_count;
    let count_key = record_key(COSIGNED_RECORD_KIND, log, GAP_COUNT_SUFFIX);
    let known_count = member.local.get(&count_key).map_err(AuditFault::from)?;
    let known_count = known_count.and_then(|bytes| bytes.as_ref().try_into().ok());
    if gap_count <= known_count.map_or(0, u64::from_be_bytes) {
        return Ok(());
    }
    let batch = vec![
        LocalOp::Delete(record_key(COSIGNED_RECORD_KIND, log, 0)),
        LocalOp::Put(count_key, Bytes::copy_from_slice(&gap_count.to_be_bytes())),
    ];
    let written = member.local.write(batch, Durability::Synced).await;
    written.map_err(AuditFault::from)?;
    witness.forget_note(log);
    Ok(())
}

impl WitnessStorage for CosignMemory {
    async fn store_note(&self, log: u16, note: Bytes) -> Result<(), NoteNotStored> {
        self.write(vec![LocalOp::Put(record_key(COSIGNED_RECORD_KIND, log, 0), note)])
            .await
    }

    async fn store_fork(&self, log: u16, first: Bytes, second: Bytes) -> Result<(), NoteNotStored> {
        let batch = vec![
            LocalOp::Put(record_key(FORKED_RECORD_KIND, log, 1), first),
            LocalOp::Put(record_key(FORKED_RECORD_KIND, log, 2), second),
        ];
        self.write(batch).await
    }
}

fn anchor_record(member: &Member, node: u16) -> Result<AnchorRecord, Fault> {
    let reader = member.store.reader();
    Ok(query::audit_anchor(&ViewAdapter::new(&reader), node)?.unwrap_or_default())
}

/// Returns the newest anchor of the audit log of `node` that this node has applied. After a gap, there may be none
/// until the log is anchored again.
pub(crate) fn newest_anchor(member: &Member, node: u16) -> Result<Option<Anchor>, Fault> {
    let record = anchor_record(member, node)?;
    let head = record.head()?.filter(|_| !record.checkpoint.is_empty());
    Ok(head.map(|head| Anchor {
        head,
        note: record.checkpoint,
        log_index: record.log_index,
    }))
}

/// Returns the last anchored and the last cosigned checkpoint of the audit log of `node`.
pub(crate) fn known_checkpoints(member: &Member, node: u16) -> Result<Vec<Bytes>, RoundError> {
    let anchored = newest_anchor(member, node)?.map(|anchor| anchor.note);
    let cosigned = member.local.get(&record_key(COSIGNED_RECORD_KIND, node, 0));
    Ok(anchored
        .into_iter()
        .chain(cosigned.map_err(AuditFault::from)?)
        .collect())
}

/// Answers a request from node `from` to cosign a checkpoint (size and Merkle root) of its audit log. The connection
/// has already authenticated `from`.
pub(crate) async fn answer(member: &Arc<Member>, from: u16, offer: &v1::Cosign) -> Result<v1::Cosigned, v1::Error> {
    if let Some(code) = member.serving_state().rejection_code() {
        return Err(error(
            code,
            format!("node {} {}", member.node, member.serving_state().reason()),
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
    let forgotten = forget_note_before_gap(member, &mut witness, from).await;
    forgotten.map_err(|failure| error(Code::Internal, failure.to_string(), "see the node's log"))?;
    let result = witness
        .handle_offer(from, &key, offer, cosigner, &memory, member.provider.as_ref())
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
        handle_fork(member, from).await;
    }
    let mut reply = v1::Cosigned {
        boot_counter: member.boot.signer.boot_counter,
        ..v1::Cosigned::default()
    };
    match result {
        Ok(Answer::Cosigned(line)) => reply.signature = line.into(),
        Ok(Answer::Known(note)) => reply.known = note,
        Ok(Answer::Forked { .. }) | Err(CosignError::Forked) => {
            return Err(error(Code::Diverged, "two histories of this audit log were shown", ""));
        }
        Err(rejection @ (CosignError::Note(_) | CosignError::Proof)) => {
            return Err(error(Code::Malformed, rejection.to_string(), ""));
        }
        Err(rejection @ CosignError::Memory(_)) => {
            return Err(error(
                Code::DiskFull,
                rejection.to_string(),
                "free space on the node's disk",
            ));
        }
    }
    Ok(reply)
}

/// Cuts off communication with `node`, because it signed two conflicting histories of its audit log. Nodes that sign
/// conflicting histories of the replicated log are treated the same way. If `node` is this node itself, it stops
/// signing audit checkpoints instead.
pub(crate) async fn handle_fork(member: &Member, node: u16) {
    if node == member.node {
        let reason = "this node's keys signed two histories of it; another node may run with this node's keys";
        member.audit_witness.record_contradiction(reason.to_owned(), None);
        return;
    }
    let is_new = member.audit_witness.forked.write().insert(node);
    if is_new {
        tracing::error!(node, "the audit log of a node is forked; excluded");
    }
    member.peers.exclude(node).await;
}

/// Runs the background task that gets this node's audit log cosigned and anchored whenever it has grown.
pub(crate) async fn collect(member: Arc<Member>) {
    for node in member.audit_witness.forked_nodes() {
        handle_fork(&member, node).await;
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
        if member.serving_state().rejection_code().is_some() || !member.is_announced() {
            continue;
        }
        if let Err(failed) = round(&member).await {
            tracing::warn!(%failed, "the audit log was not cosigned and anchored this time");
        }
        tokio::time::sleep(ROUND_PAUSE_MIN).await;
    }
}

/// Collects the other nodes' signatures on the current size and Merkle root of this node's audit log, and then anchors
/// them in the replicated log.
async fn round(member: &Arc<Member>) -> Result<(), RoundError> {
    let size = member.audit.durable_size();
    let anchor = compare_anchor(member)?;
    if let Some(contradiction) = member.audit_witness.contradiction() {
        if let Some(rollback) = contradiction.rollback {
            audit_gap::note_revert(member, rollback)
                .await
                .map_err(AuditFault::from)?;
        }
        return Ok(());
    }
    let anchored_size = anchor.map_or(0, |head| head.size);
    let anchors_enabled = member.published.load().feature_level >= levels::AUDIT_ANCHORS;
    let is_cosigned = member.audit_witness.cosigned_size() >= size;
    if size == 0 || (is_cosigned && (anchored_size >= size || !anchors_enabled)) {
        return Ok(());
    }
    // Store the checkpoint first, because after a restart the log must still match what other nodes have seen.
    member.audit.checkpoint(&member.boot).await?;
    let (note, head) = member.audit.sign_checkpoint_at(&member.boot, size)?;
    if !is_cosigned {
        cosign(member, &note, head).await?;
    }
    if member.audit_witness.contradiction().is_none() && anchors_enabled && head.size > anchored_size {
        propose_anchor(member, note, head, anchor).await?;
    }
    Ok(())
}

/// Compares this node's audit log with its newest anchor, and returns the tree that the next anchor must extend. This
/// must run before the node signs any checkpoint of that log. A node whose disk was restored has a different log, and a
/// checkpoint of it would contradict the anchor.
pub(crate) fn compare_anchor(member: &Member) -> Result<Option<TreeHead>, RoundError> {
    let record = anchor_record(member, member.node)?;
    member.audit_witness.forget_recorded_rollback(record.gap_count);
    member
        .audit_witness
        .redate_rollback(record.log_index, latest_time_ms(member));
    let anchored_head = record.head()?;
    if let Some(head) = anchored_head
        && member.audit_witness.contradiction().is_none()
        && !member.audit.has_prefix(head)?
    {
        let boot_counter = match verify_own_checkpoint(member, &record.checkpoint)? {
            Some((_, boot_counter)) => boot_counter,
            None => audit_gap::recorded(member)?.last().map_or(0, |gap| gap.boot_counter),
        };
        let rollback = Rollback {
            boot_counter,
            noticed_ms: latest_time_ms(member),
            anchor_index: record.log_index,
            gap_count: record.gap_count,
        };
        contradicted_by(member, "the replicated log holds an anchor", head, rollback);
    }
    Ok(anchored_head)
}

/// Returns the current time. A virtual machine that was reverted may still have the clock of its snapshot.
fn latest_time_ms(member: &Member) -> u64 {
    member.host.wall_ms().max(member.published.load().log_time_ms)
}

/// Records that this node's audit log does not match the size and Merkle root in `head`. `source` says where `head`
/// came from.
fn contradicted_by(member: &Member, source: &str, head: TreeHead, rollback: Rollback) {
    let size = member.audit.durable_size();
    let reason = if head.size > size {
        format!("{source} over {} entries; this log has {size}", head.size)
    } else {
        format!("{source} over {} entries that are not those of this log", head.size)
    };
    member.audit_witness.record_contradiction(reason, Some(rollback));
}

/// Asks the other nodes to cosign `note`, a signed checkpoint of this node's audit log. `head` is the size and Merkle
/// root that the checkpoint states. Stores the checkpoint if at least t nodes cosign it.
async fn cosign(member: &Arc<Member>, note: &Bytes, head: TreeHead) -> Result<(), RoundError> {
    let mut offers = JoinSet::new();
    for node in member
        .peers
        .nodes()
        .into_iter()
        .filter(|node| !member.is_excluded(*node))
    {
        let (member, note) = (Arc::clone(member), note.clone());
        offers.spawn(async move { (node, request_cosignature(&member, node, &note, head).await) });
    }
    let text = String::from_utf8_lossy(note).into_owned();
    let mut collector = CosignatureCollector::new(member.roster.cluster, text);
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
        if let Err(bad) = collector.add(node, &key, &line, member.provider.as_ref()) {
            tracing::warn!(node, %bad, "invalid cosignature");
        }
    }
    if collector.count() >= usize::from(member.roster.threshold) {
        let note = collector.note().to_owned();
        member.audit.save_cosigned(head, note.into()).await?;
        member.audit_witness.cosigned.store(head.size, Ordering::Relaxed);
    } else {
        tracing::debug!(size = head.size, by = collector.count(), "too few nodes have cosigned");
    }
    Ok(())
}

/// Asks `node` to cosign `note`, a signed checkpoint of this node's audit log. `head` is the size and Merkle root that
/// the checkpoint states. Returns the other node's public key and cosignature line, if it cosigned.
///
/// This first fetches the checkpoint that the other node last cosigned, and then proves that `note` extends it.
async fn request_cosignature(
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
    let Some(remembered) = send_cosign_request(member, node, query).await else {
        return Ok(None);
    };
    let mut start = Bytes::new();
    let mut consistency = Vec::new();
    if !remembered.known.is_empty() {
        let Some((known_head, signing_boot)) = verify_own_checkpoint(member, &remembered.known)? else {
            tracing::warn!(
                node,
                "a node remembers a checkpoint of this log that this node has not signed"
            );
            return Ok(None);
        };
        if !member.audit.has_prefix(known_head)? {
            // A node that has not applied the last gap still remembers a checkpoint from before it.
            let gaps = audit_gap::recorded(member)?;
            let is_reverted = audit_gap::was_reverted(member, signing_boot).map_err(AuditFault::from)?;
            let precedes =
                |gap: &v1::AuditGap| signing_boot < gap.boot_counter || signing_boot == gap.boot_counter && is_reverted;
            if !gaps.last().is_some_and(precedes) {
                let rollback = Rollback {
                    boot_counter: signing_boot,
                    noticed_ms: latest_time_ms(member),
                    anchor_index: anchor_record(member, member.node)?.log_index,
                    gap_count: gaps.len() as u64,
                };
                contradicted_by(
                    member,
                    &format!("node {node} cosigned a checkpoint"),
                    known_head,
                    rollback,
                );
            }
            return Ok(None);
        }
        if known_head.size > head.size {
            // The log has grown meanwhile, in another round.
            return Ok(None);
        }
        start = member.audit.sign_earlier_checkpoint(&member.boot, known_head.size)?;
        consistency = member.audit.consistency_proof(known_head.size, head.size)?;
    }
    let request = v1::Cosign {
        boot_counter,
        checkpoint: note.clone(),
        start,
        consistency,
    };
    let Some(reply) = send_cosign_request(member, node, request).await else {
        return Ok(None);
    };
    // Only a logged boot counts: anyone who verifies the proof needs its statement.
    let published = member.published.load();
    let logged_boot = published
        .boots
        .get(&node)
        .filter(|boot| boot.counter == reply.boot_counter);
    let key = logged_boot.and_then(|boot| boot.checkpoint_key.clone());
    let line = String::from_utf8(reply.signature.to_vec()).unwrap_or_default();
    Ok(key.filter(|_| !line.is_empty()).map(|key| (key, line)))
}

async fn send_cosign_request(member: &Member, node: u16, offer: v1::Cosign) -> Option<v1::Cosigned> {
    let response = member
        .peers
        .ask(node, peer_request::Kind::Cosign(offer), OFFER_TIMEOUT)
        .await;
    match response {
        Ok(peer_response::Result::Cosigned(cosigned)) => Some(cosigned),
        Ok(peer_response::Result::Error(rejection)) => {
            tracing::warn!(node, why = rejection.message, "a node did not cosign");
            None
        }
        // The node is down, or its build cannot cosign yet: the next round asks again.
        Ok(_) | Err(_) => None,
    }
}

/// Returns the audit log size and Merkle root that the checkpoint `note` states, and the counter of the boot that signed
/// it. Returns `None` unless that is one of this node's boots.
pub(crate) fn verify_own_checkpoint(member: &Member, note: &[u8]) -> Result<Option<(TreeHead, u64)>, RoundError> {
    let origin = audit::origin(member.roster.cluster, member.node);
    let reader = member.store.reader();
    let statements = own_boots::all(&member.local, &ViewAdapter::new(&reader), member.node)?;
    let verify = |statement: &v1::BootKeys| {
        let key = <[u8; 32]>::try_from(statement.checkpoint_key.as_ref()).ok()?;
        let key = Ed25519VerifyingKey::from_bytes(&key).ok()?;
        let checkpoint = Checkpoint::verify(note, &origin, &key, member.provider.as_ref()).ok()?;
        Some((checkpoint.head(), statement.boot_counter))
    };
    Ok(statements.iter().chain([&member.boot.statement]).rev().find_map(verify))
}

/// Proposes a signed `checkpoint` of this node's audit log as an anchor in the replicated log. `head` is the size and
/// Merkle root that the checkpoint states. `last` holds those of the previous anchor, if there is one.
async fn propose_anchor(
    member: &Arc<Member>,
    checkpoint: Bytes,
    head: TreeHead,
    last: Option<TreeHead>,
) -> Result<(), RoundError> {
    let (start, consistency) = match last {
        Some(last) => (
            member.audit.sign_earlier_checkpoint(&member.boot, last.size)?,
            member.audit.consistency_proof(last.size, head.size)?,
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
    let result = submit::propose(member, Kind::AuditAnchor, anchor.encode_to_vec().into()).await;
    result
        .map(|_| ())
        .map_err(|rejection| RoundError::Anchor(rejection.message))
}
