//! Anchors of the nodes' audit logs (docs/specs/audit.md). Once the state holds the size and root hash of a log, anyone
//! can detect that its node presents a shorter or different log. Every node acts as a witness for every log, and checks
//! that each anchor extends the previous one.

use crate::machine::{Effect, Machine};
use crate::query;
use crate::records::AnchorRecord;
use crate::view::{Fault, Records, store};
use crate::{keys, levels};
use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_crypto::checkpoint::Checkpoint;
use symbolon_crypto::limits::PROOF_HASHES_MAX;
use symbolon_crypto::sign::Ed25519VerifyingKey;
use symbolon_crypto::witness::{Judged, TreeHead, judge};
use symbolon_wire::statements::Signer;
use symbolon_wire::{audit, v1};

/// The maximum size in bytes of a signed checkpoint in an anchor: the audit log's name, size and root hash, and one
/// signature.
const NOTE_BYTES_MAX: usize = 512;

impl AnchorRecord {
    /// Returns the tree that the audit log must begin with: that of the anchored checkpoint, or the one from which the
    /// log continues after a gap. Returns `None` if nothing binds the log yet.
    pub fn head(&self) -> Result<Option<TreeHead>, Fault> {
        const BROKEN: Fault = Fault::InvariantViolated {
            rule: "an anchor is a checkpoint",
        };
        if !self.checkpoint.is_empty() {
            let checkpoint = Checkpoint::read_unverified(&self.checkpoint).map_err(|_| BROKEN)?;
            return Ok(Some(checkpoint.head()));
        }
        if self.continued_size == 0 {
            return Ok(None);
        }
        Ok(Some(TreeHead {
            size: self.continued_size,
            root: Hash::try_from(self.continued_root.as_ref()).map_err(|_| BROKEN)?,
        }))
    }
}

impl Machine {
    /// Applies an anchor of a node's audit log. It is accepted if it extends that log's previous anchor.
    ///
    /// The message may instead prove that the node signed two contradictory checkpoints. Then the one that contradicts
    /// the anchor is stored as evidence, and all later anchors of that log are ignored. Any other message is a no-op.
    pub(crate) fn apply_audit_anchor(
        &mut self,
        records: &mut dyn Records,
        index: u64,
        message: &v1::AuditAnchor,
    ) -> Result<Vec<Effect>, Fault> {
        if query::feature_level(records)? < levels::AUDIT_ANCHORS {
            return Ok(Vec::new());
        }
        let Some(signer) = self.node_signer(message.node, message.boot_counter) else {
            return Ok(Vec::new());
        };
        let Some(key) = self
            .boots
            .get(&signer.node)
            .and_then(|boot| boot.checkpoint_key.clone())
        else {
            return Ok(Vec::new());
        };
        let Some(ParsedAnchor { offered, start, proof }) = self.parse_anchor(&signer, &key, message) else {
            return Ok(Vec::new());
        };
        let mut record = query::audit_anchor(records, signer.node)?.unwrap_or_default();
        if !record.forked.is_empty() || offered.size() == 0 {
            return Ok(Vec::new());
        }
        let anchored_head = record.head()?;
        let key = keys::audit_anchor(signer.node);
        match judge(
            anchored_head,
            start.as_ref().map(Checkpoint::head),
            offered.head(),
            &proof,
        ) {
            Judged::Extends => {
                let record = AnchorRecord {
                    checkpoint: message.checkpoint.clone(),
                    log_index: index,
                    gap_count: record.gap_count,
                    ..AnchorRecord::default()
                };
                store(records, key, &record);
                Ok(vec![Effect::AuditAnchored {
                    node: signer.node,
                    size: offered.size(),
                }])
            }
            Judged::Forked => {
                let offered_contradicts =
                    anchored_head.is_some_and(|anchored_head| anchored_head.size == offered.size());
                record.forked = match offered_contradicts {
                    true => message.checkpoint.clone(),
                    false => message.start.clone(),
                };
                store(records, key, &record);
                Ok(vec![Effect::AuditForked { node: signer.node }])
            }
            Judged::Same | Judged::Behind | Judged::OtherStart | Judged::Unproved => Ok(Vec::new()),
        }
    }

    /// Parses the two checkpoints in an anchor message, and the consistency proof between them. Returns `None` unless
    /// both belong to the audit log of `signer`, and were signed by that node's current boot.
    fn parse_anchor(
        &self,
        signer: &Signer,
        key: &Ed25519VerifyingKey,
        message: &v1::AuditAnchor,
    ) -> Option<ParsedAnchor> {
        let origin = audit::origin(signer.cluster, signer.node);
        let verify_note = |note: &Bytes| {
            if note.len() > NOTE_BYTES_MAX {
                return None;
            }
            Checkpoint::verify(note, &origin, key, self.provider.as_ref()).ok()
        };
        let offered = verify_note(&message.checkpoint)?;
        let start = match message.start.is_empty() {
            true => None,
            false => Some(verify_note(&message.start)?),
        };
        if message.consistency.len() > PROOF_HASHES_MAX {
            return None;
        }
        let hashes = message
            .consistency
            .iter()
            .map(|hash| Hash::try_from(hash.as_ref()).ok());
        let proof = hashes.collect::<Option<_>>()?;
        Some(ParsedAnchor { offered, start, proof })
    }
}

struct ParsedAnchor {
    offered: Checkpoint,
    start: Option<Checkpoint>,
    proof: Vec<Hash>,
}
