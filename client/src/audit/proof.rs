//! Verifies the proof of one decision offline (docs/specs/audit.md, "A proof"). The proof shows that the decision's
//! leaf is in a tree that t other nodes cosigned, and that t nodes confirm to be anchored in the replicated log. With a
//! receipt, it also shows that this is the leaf that the node signed for when it answered. Only the genesis hash is
//! trusted.

use crate::hello::{BadBoot, Boot};
use crate::limits::PROOFS_MAX;
use crate::read::Receipt;
use crate::reply;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use symbolon_crypto::Hash;
use symbolon_crypto::checkpoint::{BadCheckpoint, Checkpoint};
use symbolon_crypto::cosignature::verify_cosignature;
use symbolon_crypto::merkle::{self, leaf_hash, verify_consistency, verify_inclusion};
use symbolon_crypto::provider::{AwsLc, Verify};
use symbolon_wire::roster::{Roster, RosterError};
use symbolon_wire::rosters::{BadStep, Rosters};
use symbolon_wire::seats::Seats;
use symbolon_wire::v1::AuditLeaf;
use symbolon_wire::{Message, audit, v1};

/// The value of the `format` field in a file of proofs.
pub const PROOF_FORMAT: &str = "symbolon/v1/audit-proof";
/// The value of the `format` field in a file of receipts.
pub const RECEIPT_FORMAT: &str = "symbolon/v1/receipt";

/// A file with the receipts of one read. A receipt is a node's signed reply, which names the audit entry that the node
/// wrote for the read. All bytes are lower-case hex.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReceiptFile {
    /// The name of the file format: [`RECEIPT_FORMAT`].
    pub format: String,
    /// Hash of the genesis roster.
    pub genesis: String,
    /// The path that was read.
    pub path: String,
    /// The version that was read.
    pub version: u64,
    /// One signed reply for each node.
    pub receipts: Vec<SignedReply>,
}

/// A reply that a node signed, and the request that it answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignedReply {
    /// The node that signed the reply.
    pub node: u16,
    /// The index of the entry in which the node's audit log records the read.
    pub entry: u64,
    /// The hash of the audit entry in which the node recorded its decision on the request.
    pub leaf_hash: String,
    /// The encoded [`v1::ReadReply`], without the encrypted value.
    pub reply: String,
    /// SHA-256 of the request.
    pub request_hash: String,
    /// The fingerprint of the client key for which the node signed the reply.
    pub client_key: String,
    /// The encoded statement that certifies the public keys of the boot that signed the reply.
    pub boot: String,
}

impl SignedReply {
    /// Converts the receipt of a read into its saved form. Returns `None` if the node does not issue receipts.
    #[must_use]
    pub fn of(receipt: &Receipt) -> Option<Self> {
        Some(Self {
            node: receipt.node,
            entry: receipt.audit_index,
            leaf_hash: hex::encode(receipt.audit_leaf?),
            reply: hex::encode(&receipt.reply),
            request_hash: hex::encode(receipt.request_hash),
            client_key: hex::encode(receipt.client_key),
            boot: hex::encode(&receipt.boot),
        })
    }

    /// Verifies the reply, and returns the index and hash of the audit leaf that the node signed for.
    ///
    /// # Errors
    /// [`BadProof::Receipt`] if the node did not sign it.
    pub fn signed_for(&self, roster: &Roster) -> Result<(u64, Hash), BadProof> {
        self.verify_under(&Rosters::since(roster.clone()))
    }

    /// Verifies the reply against the roster, among `rosters`, under which the node signed it. Returns the index and
    /// hash of the audit leaf that the node signed for.
    pub(crate) fn verify_under(&self, rosters: &Rosters) -> Result<(u64, Hash), BadProof> {
        let boot = verify_boot(&self.boot, rosters)?;
        let decoded = v1::ReadReply::decode(decode_hex("receipt.reply", &self.reply)?)
            .map_err(|_| BadProof::Field { field: "receipt.reply" })?;
        let signer = boot.signer;
        if signer.node != self.node
            || decoded.node != u32::from(self.node)
            || decoded.boot_counter != signer.boot_counter
        {
            return Err(BadProof::Receipt("it belongs to another node or boot"));
        }
        let client_key = decode_hash("receipt.client_key", &self.client_key)?;
        let request_hash = decode_hash("receipt.request_hash", &self.request_hash)?;
        reply::verify_saved_reply(&boot, &decoded, &client_key, &request_hash)
            .ok_or(BadProof::Receipt("the node did not sign it"))
    }
}

/// A file of audit proofs, with the roster that is needed to verify them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProofFile {
    /// The name of the file format: [`PROOF_FORMAT`].
    pub format: String,
    /// The encoded genesis roster, or all rosters ([`crate::Client::rosters`]) if the nodes have changed. It is
    /// accepted only if the genesis roster has the hash that the verifier knows.
    pub roster: String,
    /// One proof for each access decision, showing that a node's audit log contains it.
    pub proofs: Vec<Proof>,
}

/// A proof that a node's audit log contains one access decision, and that other nodes have confirmed that log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proof {
    /// The node whose audit log holds the decision.
    pub node: u16,
    /// The index of the decision's leaf in the node's audit log.
    pub entry: u64,
    /// The encoded audit leaf, in hex.
    pub leaf: String,
    /// The audit log's checkpoint (its size and Merkle root) as a signed note, which t other nodes have cosigned.
    pub cosigned: String,
    /// The audit log's anchor in the replicated log, with the signed statements of the nodes that confirm it.
    pub anchored: Anchored,
    /// The Merkle proof that the audit entry `leaf` is in the audit log. The checkpoints in `cosigned` and `anchored`
    /// describe that log at two sizes, and this proof refers to the smaller.
    pub inclusion: Vec<String>,
    /// The Merkle consistency proof between the two trees that `cosigned` and `anchored` describe. It shows that the
    /// larger extends the smaller.
    pub consistency: Vec<String>,
    /// The encoded boot statements that certify the signing keys used in this proof.
    pub boots: Vec<String>,
    /// The node's signed reply to the read whose audit entry is being proved, if the proof includes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receipt: Option<SignedReply>,
}

/// An anchor, with the statements of the nodes that confirm it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Anchored {
    /// The checkpoint that the anchor records: the size and Merkle root of the audit log, signed by the node that owns
    /// the log.
    pub checkpoint: String,
    /// The anchor's index in the replicated log.
    pub log_index: u64,
    /// The signed statements in which t nodes each confirm that they have applied the anchor.
    pub statements: Vec<Statement>,
}

/// One node's signed statement that it has applied an anchor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Statement {
    /// The node that signed this statement that it has applied an anchor.
    pub node: u16,
    /// The node's boot counter when it signed this statement about an anchor.
    pub boot: u64,
    /// The node's signature on its statement that it has applied the anchor. It is made with the signing key of the
    /// node's boot.
    pub signature: String,
}

/// The facts that a verified audit proof establishes about one access decision in a node's audit log.
#[derive(Debug, Clone, PartialEq)]
pub struct Proven {
    /// The node whose audit log holds the decision.
    pub node: u16,
    /// The index of the decision's leaf in the node's audit log.
    pub entry: u64,
    /// The decoded audit leaf.
    pub leaf: AuditLeaf,
    /// The size of the audit log that other nodes have cosigned, and the indices of those nodes.
    pub cosigned: (u64, Vec<u16>),
    /// The size of the audit log that its anchor records, and the indices of the nodes that confirm the anchor.
    pub anchored: (u64, Vec<u16>),
    /// Index of the anchor in the replicated log.
    pub log_index: u64,
    /// Whether the proof includes a receipt: a reply in which the node signed for this decision.
    pub receipted: bool,
}

/// The reason why a proof is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadProof {
    /// The file has an unknown format.
    #[error("the file has the format '{found}'; this build reads '{PROOF_FORMAT}'")]
    Format {
        /// The format that the file names.
        found: String,
    },
    /// The file has no proofs, or too many.
    #[error("the file contains {found} proofs; expected 1 to {PROOFS_MAX}")]
    Count {
        /// The number of proofs in the file.
        found: usize,
    },
    /// A field is malformed.
    #[error("'{field}' is malformed")]
    Field {
        /// The name of the field.
        field: &'static str,
    },
    /// The roster in the proof file does not verify against the trusted genesis hash.
    #[error("the roster is invalid: {0}")]
    Roster(RosterError),
    /// The roster has no such node.
    #[error("the roster has no node {0}")]
    NoNode(u16),
    /// A statement that certifies the public keys of a boot does not verify.
    #[error("a boot statement is invalid: {0}")]
    Boot(BadBoot),
    /// The audit entry is malformed, belongs to another node, or comes from a boot whose keys the proof does not
    /// certify.
    #[error("the entry does not belong to node {node}: {why}")]
    Leaf {
        /// The node to which the leaf should belong.
        node: u16,
        /// A description of the defect.
        why: &'static str,
    },
    /// A checkpoint (the audit log's size and Merkle root) is not signed by the node that owns the log.
    #[error("the {which} checkpoint does not verify: {why}")]
    Checkpoint {
        /// The field of the proof that holds the bad checkpoint (a signed log size and Merkle root): "cosigned" or
        /// "anchored".
        which: &'static str,
        /// The reason why the checkpoint does not verify.
        why: BadCheckpoint,
    },
    /// Too few other nodes have cosigned the audit log's checkpoint (its size and Merkle root).
    #[error("{found} other nodes cosigned the checkpoint; {needed} are needed")]
    Cosigners {
        /// The number of other nodes that cosigned.
        found: usize,
        /// The number of other nodes that must cosign the checkpoint: the threshold t.
        needed: u16,
    },
    /// Too few nodes confirm the audit log's anchor.
    #[error("{found} nodes say that the checkpoint is anchored; {needed} are needed")]
    Anchor {
        /// The number of nodes that confirm the anchor.
        found: usize,
        /// The number of nodes that must confirm the anchor, which is the threshold t.
        needed: u16,
    },
    /// The Merkle inclusion proof does not show that the entry is in the audit log.
    #[error("the entry is not in the tree: {0}")]
    Inclusion(merkle::BadProof),
    /// The Merkle tree that other nodes cosigned and the one that the anchor records do not belong to the same audit
    /// log.
    #[error("the cosigned and the anchored tree do not belong to the same log: {0}")]
    Consistency(merkle::BadProof),
    /// The read reply that the proof includes as a receipt is not signed by the node, or is signed for another audit
    /// entry.
    #[error("the receipt does not belong to this decision: {0}")]
    Receipt(&'static str),
}

fn decode_hex(field: &'static str, text: &str) -> Result<Bytes, BadProof> {
    hex::decode(text)
        .map(Bytes::from)
        .map_err(|_| BadProof::Field { field })
}

fn decode_hash(field: &'static str, text: &str) -> Result<Hash, BadProof> {
    Hash::try_from(decode_hex(field, text)?.as_ref()).map_err(|_| BadProof::Field { field })
}

fn decode_hashes(field: &'static str, texts: &[String]) -> Result<Vec<Hash>, BadProof> {
    texts.iter().map(|text| decode_hash(field, text)).collect()
}

/// Verifies a file of proofs that access decisions are in the nodes' audit logs. Only `genesis`, the hash of the
/// genesis roster, is trusted.
///
/// # Errors
/// [`BadProof`] of the first proof that fails.
pub fn verify_proofs(file: &ProofFile, genesis: &Hash) -> Result<Vec<Proven>, BadProof> {
    if file.format != PROOF_FORMAT {
        return Err(BadProof::Format {
            found: crate::error::sanitize(&file.format),
        });
    }
    if file.proofs.is_empty() || file.proofs.len() > PROOFS_MAX {
        return Err(BadProof::Count {
            found: file.proofs.len(),
        });
    }
    let rosters =
        Rosters::known(decode_hex("roster", &file.roster)?, genesis, &AwsLc).map_err(|error| match error {
            BadStep::Roster(error) => BadProof::Roster(error),
            _ => BadProof::Field { field: "roster" },
        })?;
    file.proofs.iter().map(|proof| verify_under(proof, &rosters)).collect()
}

/// Verifies the proof that one access decision is in a node's audit log. The caller must already trust `roster`.
///
/// # Errors
/// [`BadProof`].
pub fn verify_proof(proof: &Proof, roster: &Roster) -> Result<Proven, BadProof> {
    verify_under(proof, &Rosters::since(roster.clone()))
}

/// Verifies a proof that an entry is in a node's audit log. Accepts signatures that were made under any of `rosters`.
pub(super) fn verify_under(proof: &Proof, rosters: &Rosters) -> Result<Proven, BadProof> {
    let (node, roster) = (proof.node, rosters.newest());
    if rosters.all().all(|roster| roster.node(node).is_none()) {
        return Err(BadProof::NoNode(node));
    }
    let seats = Seats::of(rosters);
    // A node and its replacement count as one.
    let seats_of = |nodes: &BTreeSet<u16>| nodes.iter().map(|node| seats.seat(*node)).collect::<BTreeSet<_>>();
    let boots = verify_boots(proof, rosters)?;
    let leaf_bytes = decode_hex("leaf", &proof.leaf)?;
    let hash_of_leaf = leaf_hash(&leaf_bytes);
    let leaf = verify_leaf(leaf_bytes, node, &boots)?;

    let cosigned_note = proof.cosigned.as_bytes();
    let cosigned = verify_checkpoint("cosigned", cosigned_note, roster, node, &boots)?;
    let cosigners = valid_cosigners(cosigned_note, roster, node, &boots);
    let mut cosigner_seats = seats_of(&cosigners);
    cosigner_seats.remove(&seats.seat(node));
    if cosigner_seats.len() < usize::from(roster.threshold) {
        return Err(BadProof::Cosigners {
            found: cosigner_seats.len(),
            needed: roster.threshold,
        });
    }
    let anchored = verify_checkpoint("anchored", proof.anchored.checkpoint.as_bytes(), roster, node, &boots)?;
    let anchored_by = nodes_confirming_anchor(&proof.anchored, &anchored, roster, node, &boots)?;
    let confirming_seat_count = seats_of(&anchored_by).len();
    if confirming_seat_count < usize::from(roster.threshold) {
        return Err(BadProof::Anchor {
            found: confirming_seat_count,
            needed: roster.threshold,
        });
    }

    let (smaller, larger) = match cosigned.size() <= anchored.size() {
        true => (&cosigned, &anchored),
        false => (&anchored, &cosigned),
    };
    let inclusion = decode_hashes("inclusion", &proof.inclusion)?;
    verify_inclusion(&hash_of_leaf, proof.entry, smaller.size(), &inclusion, smaller.root())
        .map_err(BadProof::Inclusion)?;
    let consistency = decode_hashes("consistency", &proof.consistency)?;
    verify_consistency(
        smaller.size(),
        larger.size(),
        smaller.root(),
        larger.root(),
        &consistency,
    )
    .map_err(BadProof::Consistency)?;
    if let Some(receipt) = &proof.receipt {
        check_receipt(receipt, proof, &hash_of_leaf, rosters)?;
    }
    Ok(Proven {
        node,
        entry: proof.entry,
        leaf,
        cosigned: (cosigned.size(), cosigners.into_iter().collect()),
        anchored: (anchored.size(), anchored_by.into_iter().collect()),
        log_index: proof.anchored.log_index,
        receipted: proof.receipt.is_some(),
    })
}

/// Decodes the proof's boot statements, and verifies each against the node's identity key in a roster.
fn verify_boots(proof: &Proof, rosters: &Rosters) -> Result<Vec<Boot>, BadProof> {
    proof.boots.iter().map(|text| verify_boot(text, rosters)).collect()
}

fn verify_boot(text: &str, rosters: &Rosters) -> Result<Boot, BadProof> {
    let statement = v1::BootKeys::decode(decode_hex("boots", text)?).map_err(|_| BadProof::Field { field: "boots" })?;
    let node = u16::try_from(statement.node).map_err(|_| BadProof::Field { field: "boots" })?;
    Boot::verify_under(rosters, node, &statement).map_err(BadProof::Boot)
}

/// Decodes an audit log entry, and checks that `node` wrote it during one of `boots`.
fn verify_leaf(encoded: Bytes, node: u16, boots: &[Boot]) -> Result<AuditLeaf, BadProof> {
    let invalid = |why| BadProof::Leaf { node, why };
    let leaf = audit::decode(encoded).map_err(|_| invalid("it is malformed"))?;
    if leaf.node != u32::from(node) {
        return Err(invalid("it names another node"));
    }
    let is_from_known_boot = boots
        .iter()
        .any(|boot| boot.signer.node == node && boot.signer.boot_counter == leaf.boot_counter);
    is_from_known_boot
        .then_some(leaf)
        .ok_or_else(|| invalid("there is no valid statement for its boot"))
}

/// Verifies that one of `node`'s `boots` signed the checkpoint `note`, which states the size and Merkle root of the
/// node's audit log. Returns the parsed checkpoint.
fn verify_checkpoint(
    checkpoint_kind: &'static str,
    note: &[u8],
    roster: &Roster,
    node: u16,
    boots: &[Boot],
) -> Result<Checkpoint, BadProof> {
    let origin = audit::origin(roster.cluster, node);
    let mut reason = BadCheckpoint::NotSigned;
    for boot in boots.iter().filter(|boot| boot.signer.node == node) {
        match Checkpoint::verify(note, &origin, &boot.checkpoint_key, &AwsLc) {
            Ok(checkpoint) => return Ok(checkpoint),
            Err(BadCheckpoint::NotSigned) => {}
            Err(error) => reason = error,
        }
    }
    Err(BadProof::Checkpoint {
        which: checkpoint_kind,
        why: reason,
    })
}

/// Returns the nodes other than `log_node` that have validly cosigned `note`, the signed size and Merkle root of
/// `log_node`'s audit log.
fn valid_cosigners(note: &[u8], roster: &Roster, log_node: u16, boots: &[Boot]) -> BTreeSet<u16> {
    let has_cosigned = |boot: &&Boot| {
        let name = audit::witness(roster.cluster, boot.signer.node);
        boot.signer.node != log_node && verify_cosignature(note, &name, &boot.checkpoint_key, &AwsLc).is_ok()
    };
    boots.iter().filter(has_cosigned).map(|boot| boot.signer.node).collect()
}

/// Returns the nodes whose statements about the anchor have a valid signature.
fn nodes_confirming_anchor(
    anchored: &Anchored,
    checkpoint: &Checkpoint,
    roster: &Roster,
    log_node: u16,
    boots: &[Boot],
) -> Result<BTreeSet<u16>, BadProof> {
    let field = "anchored.statements";
    let mut nodes = BTreeSet::new();
    if anchored.statements.len() > roster.nodes.len() {
        return Err(BadProof::Field { field });
    }
    for statement in &anchored.statements {
        let signature = decode_hex(field, &statement.signature)?;
        let signature = signature.as_ref().try_into().map_err(|_| BadProof::Field { field })?;
        let is_valid = boots
            .iter()
            .filter(|boot| boot.signer.node == statement.node && boot.signer.boot_counter == statement.boot)
            .any(|boot| {
                let (size, root) = (checkpoint.size(), checkpoint.root());
                let signed_bytes = boot.signer.anchored(log_node, size, root, anchored.log_index);
                AwsLc.p256(&boot.signing_key, &signed_bytes, &signature).is_ok()
            });
        if is_valid {
            nodes.insert(statement.node);
        }
    }
    Ok(nodes)
}

/// Checks that a node's `receipt` for a read names exactly the audit entry that `proof` is about. The signed index must
/// be the same, and the signed hash must be `leaf`.
fn check_receipt(receipt: &SignedReply, proof: &Proof, leaf: &Hash, rosters: &Rosters) -> Result<(), BadProof> {
    let (entry, signed_leaf) = receipt.verify_under(rosters)?;
    if receipt.node != proof.node || entry != proof.entry {
        return Err(BadProof::Receipt("the node signed for another entry"));
    }
    if signed_leaf != *leaf {
        return Err(BadProof::Receipt("the node signed for another leaf"));
    }
    Ok(())
}
