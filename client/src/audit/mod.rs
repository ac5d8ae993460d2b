//! Verifies a node's audit log (docs/specs/audit.md). Every leaf must be valid, and belong to this node and to a boot
//! that its identity key has certified. The leaves must lead to the root of a checkpoint that such a boot signed (RFC
//! 9162, C2SP tlog-checkpoint). Errors name a bad entry by its index.

mod export;
mod gaps;
mod proof;
mod prove;

pub use export::{export, export_unanchored, verify_dir, verify_rosters};
pub use gaps::{SignedGap, gaps};
pub use proof::{
    Anchored, BadProof, PROOF_FORMAT, Proof, ProofFile, Proven, RECEIPT_FORMAT, ReceiptFile, SignedReply, Statement,
    verify_proof, verify_proofs,
};
pub use prove::{Wanted, prove};

use crate::audit_page::{AuditPage, AuditRange};
use crate::client::Client;
use crate::error::{Culprit, Error, Misdeed, Who};
use crate::hello::Boot;
use crate::limits::{ANCHOR_ATTEMPTS, PROOF_PAUSE};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::Hash;
use symbolon_crypto::checkpoint::{BadCheckpoint, Checkpoint};
use symbolon_crypto::merkle::{Frontier, leaf_hash};
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::audit_gaps::GAPS_MAX;
use symbolon_wire::ids::ClusterId;
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use symbolon_wire::{Code, audit};

/// A reason why an audit log fails verification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    /// An entry of the audit log is malformed.
    #[error("entry {index} is malformed")]
    Form {
        /// The index of the leaf.
        index: u64,
    },
    /// An entry of the audit log names a different node than the one that owns the log.
    #[error("entry {index} belongs to node {found}")]
    OtherNode {
        /// The index of the audit entry that names another node.
        index: u64,
        /// The index of the node that the audit entry names.
        found: u32,
    },
    /// An entry of the audit log names a boot for which there are no certified keys.
    #[error("entry {index} belongs to boot {found}, which the node's identity key has not certified")]
    UnknownBoot {
        /// The index of the leaf.
        index: u64,
        /// The boot counter that the audit entry names, for which there are no certified keys.
        found: u64,
    },
    /// An entry of the audit log has a lower boot counter than the previous entry.
    #[error("entry {index} belongs to boot {found} but follows an entry of boot {before}")]
    BootWentBack {
        /// The index of the leaf.
        index: u64,
        /// The boot counter in the rejected audit entry, which is lower than that in the previous entry.
        found: u64,
        /// The boot counter in the previous leaf.
        before: u64,
    },
    /// An entry of the audit log was changed: it does not match the log's Merkle tree.
    #[error("entry {index} was changed")]
    Changed {
        /// The index of the leaf.
        index: u64,
    },
    /// The audit log's checkpoint (its size and Merkle root, signed by the node) does not verify.
    #[error("the checkpoint does not verify: {0}")]
    Checkpoint(BadCheckpoint),
    /// The first entries of the audit log do not match its anchor in the replicated log. At least one was changed, or
    /// the log was truncated.
    #[error(
        "the log does not begin with the {size} entries that are anchored: at least one was changed, or the log was \
         truncated"
    )]
    Anchor {
        /// The number of leaves that the anchor covers.
        size: u64,
    },
    /// The audit log has fewer entries than its checkpoint (the size and Merkle root that the node signed) states.
    #[error("the log ends at entry {found}; its checkpoint covers {size}")]
    CutShort {
        /// The number of leaves in the log.
        found: u64,
        /// The number of entries that the audit log should have, according to the checkpoint that the node signed.
        size: u64,
    },
    /// The audit log's entries hash to a different Merkle root than the one in the checkpoint that the node signed. The
    /// entries alone do not show which of them was changed.
    #[error("the {size} entries do not hash to the root of the checkpoint: at least one was changed")]
    Root {
        /// The number of entries that the audit log has, according to the checkpoint that the node signed.
        size: u64,
    },
}

impl Defect {
    /// Returns the index of the first bad entry, if it is known.
    #[must_use]
    pub fn first_bad(&self) -> Option<u64> {
        match *self {
            Self::Form { index }
            | Self::OtherNode { index, .. }
            | Self::UnknownBoot { index, .. }
            | Self::BootWentBack { index, .. }
            | Self::Changed { index } => Some(index),
            Self::CutShort { found, .. } => Some(found),
            Self::Checkpoint(_) | Self::Anchor { .. } | Self::Root { .. } => None,
        }
    }

    /// Converts the defect into an error that blames `node`.
    pub(crate) fn to_error(&self, node: u16) -> Error {
        let culprit = Culprit {
            who: Who::Node(node),
            what: Misdeed::BrokenAudit,
            evidence: Vec::new(),
        };
        let mut error = Error::new(
            Code::AuditBroken,
            format!("the audit log of node {node} does not verify"),
        )
        .because(self.to_string())
        .culprit(culprit);
        error.audit = self.first_bad().map(|index| (node, index));
        error
    }
}

/// The summary of an audit log that passed verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Audited {
    /// The node that wrote the log.
    pub node: u16,
    /// The number of verified entries, as stated in the node's checkpoint (the signed size and Merkle root of its log).
    pub size: u64,
    /// The Merkle root over the verified entries, which the node has signed.
    pub root: Hash,
    /// The number of the node's boots (runs of its process) that wrote the entries.
    pub boots: usize,
    /// The number of audit entries whose content was unavailable, because the node no longer has their archive files.
    /// Only their hashes were verified against the Merkle root.
    pub archived: u64,
    /// The number of entries that an anchor in the replicated log covers, according to t nodes. `None` if the log was
    /// verified offline, or if fewer than t nodes answered.
    pub anchored: Option<u64>,
    /// The gaps that restores have left in the log, oldest first. Offline, these are the ones that the log itself records.
    pub gaps: Vec<SignedGap>,
}

/// A verifier that checks one node's audit log entry by entry. Each entry is a leaf of the log's Merkle tree.
#[derive(Debug)]
pub struct Verifier {
    cluster: ClusterId,
    node: u16,
    /// The node's verified boots, by boot counter.
    boots: BTreeMap<u64, Boot>,
    last_boot: u64,
    archived: u64,
    gaps: Vec<SignedGap>,
    frontier: Frontier,
}

impl Verifier {
    /// Creates a verifier for the log of `node`, starting at its first leaf.
    #[must_use]
    pub fn new(cluster: ClusterId, node: u16) -> Self {
        Self {
            cluster,
            node,
            boots: BTreeMap::new(),
            last_boot: 0,
            archived: 0,
            gaps: Vec::new(),
            frontier: Frontier::new(),
        }
    }

    /// Trusts `boots`, which are verified boots of the node that wrote the audit log. The verifier rejects entries and
    /// signatures from any other boot.
    pub fn vouch(&mut self, boots: &[Boot]) {
        for boot in boots {
            let counter = boot.signer.boot_counter;
            self.boots.entry(counter).or_insert_with(|| boot.clone());
        }
    }

    /// Returns the number of leaves added so far.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.frontier.size()
    }

    /// Checks and adds the next leaf, and returns its hash.
    ///
    /// # Errors
    /// [`Defect`], which names the leaf.
    pub fn push(&mut self, leaf: Bytes) -> Result<Hash, Defect> {
        let index = self.size();
        let hash = leaf_hash(&leaf);
        let decoded = audit::decode(leaf).map_err(|_| Defect::Form { index })?;
        if decoded.node != u32::from(self.node) {
            return Err(Defect::OtherNode {
                index,
                found: decoded.node,
            });
        }
        let found = decoded.boot_counter;
        if !self.boots.contains_key(&found) {
            return Err(Defect::UnknownBoot { index, found });
        }
        if found < self.last_boot {
            return Err(Defect::BootWentBack {
                index,
                found,
                before: self.last_boot,
            });
        }
        self.last_boot = found;
        for signed in gaps::in_entry(self.node, &decoded) {
            // A node that restarts may record a change twice.
            if self.gaps.last() != Some(&signed) && (self.gaps.len() as u64) < GAPS_MAX {
                self.gaps.push(signed);
            }
        }
        self.frontier.append(hash, |_, _, _| {});
        Ok(hash)
    }

    /// Adds the next leaf by its hash alone, for a leaf that is archived.
    pub fn push_hash(&mut self, hash: Hash) {
        self.archived += 1;
        self.frontier.append(hash, |_, _, _| {});
    }

    /// Verifies and parses the checkpoint in the signed text `note`. It must be signed by one of the node's boots,
    /// whose keys the caller has added with [`Self::vouch`].
    ///
    /// # Errors
    /// [`Defect::Checkpoint`].
    pub fn checkpoint(&self, note: &[u8]) -> Result<Checkpoint, Defect> {
        let origin = audit::origin(self.cluster, self.node);
        let mut reason = BadCheckpoint::NotSigned;
        // Most likely the newest boot signed it.
        for boot in self.boots.values().rev() {
            match Checkpoint::verify(note, &origin, &boot.checkpoint_key, &AwsLc) {
                Ok(checkpoint) => return Ok(checkpoint),
                Err(BadCheckpoint::NotSigned) => {}
                Err(error) => reason = error,
            }
        }
        Err(Defect::Checkpoint(reason))
    }

    /// Finishes the verification: checks that the leaves added so far match the size and root of `checkpoint`.
    ///
    /// # Errors
    /// [`Defect::CutShort`] or [`Defect::Root`].
    pub fn finish(&self, checkpoint: &Checkpoint) -> Result<Audited, Defect> {
        let (found, size) = (self.size(), checkpoint.size());
        if found != size {
            return Err(Defect::CutShort { found, size });
        }
        let root = self.frontier.root();
        if root != *checkpoint.root() {
            return Err(Defect::Root { size });
        }
        Ok(Audited {
            node: self.node,
            size,
            root,
            boots: self.boots.len(),
            archived: self.archived,
            anchored: None,
            gaps: self.gaps.clone(),
        })
    }
}

/// Fetches a node's whole audit log, and verifies it against the size and Merkle root that the node has signed. Also
/// checks the log against its anchor: a node could rewrite its log and sign it again, but the other nodes would not
/// have signed that version.
///
/// # Errors
/// [`Code::AuditBroken`], with the first bad entry if it is known; the node's own errors.
pub async fn verify(client: &Client, node: u16) -> Result<Audited, Error> {
    fetch_and_verify(client, node, fetch_anchor_reports(client, node).await, |_, _| Ok(()))
        .await
        .map(|fetched_log| fetched_log.audited)
}

/// What the nodes report about one node's audit log.
#[derive(Default)]
struct AnchorReports {
    /// The anchored log size, if t nodes agree on it.
    anchored_size: Option<u64>,
    /// Every Merkle root that binds the log, keyed by log size.
    roots: BTreeMap<u64, BTreeSet<Hash>>,
    /// The recorded gaps, or `None` if the nodes were not asked.
    gaps: Option<Vec<SignedGap>>,
}

/// Fetches the anchors of `node`'s audit log from all nodes. They are asked several times, because the anchor may be
/// advancing.
async fn fetch_anchor_reports(client: &Client, node: u16) -> AnchorReports {
    let mut reports = AnchorReports::default();
    for _ in 0..ANCHOR_ATTEMPTS {
        let anchors = prove::fetch_anchors(client, node).await;
        let confirmed_count = |gaps: &[SignedGap]| gaps.iter().filter(|gap| gap.is_confirmed).count();
        if confirmed_count(&anchors.gaps) > confirmed_count(reports.gaps.as_deref().unwrap_or_default()) {
            reports.roots.clear();
        }
        reports.gaps = Some(anchors.gaps);
        // A signed note from any one node is enough to bind the log, so the log's own node cannot revoke the note by
        // staying silent.
        for head in anchors.signed_heads {
            reports.roots.entry(head.size).or_default().insert(head.root);
        }
        match anchors.confirmed {
            Ok(Some(agreed)) => {
                reports.anchored_size = Some(agreed.size);
                break;
            }
            Ok(None) => tokio::time::sleep(PROOF_PAUSE).await,
            // Too few nodes answer for an anchor; the result shows that there was none.
            Err(_) => break,
        }
    }
    reports
}

/// An audit log that was fetched and verified.
struct VerifiedLog {
    audited: Audited,
    /// The first page of entries that the node sent. The whole log was verified against the signed size and Merkle root
    /// in this page.
    first_page: AuditPage,
}

/// One entry of an audit page: a whole leaf, or only the hash of an archived leaf.
enum Entry<'a> {
    Leaf(&'a Bytes),
    Archived(&'a Hash),
}

/// Fetches and verifies `node`'s audit log. `on_leaf` is called with every encoded entry and its hash, or with the hash
/// alone if the entry is archived. `reports` must be fetched first, because the checkpoint must cover their anchors.
async fn fetch_and_verify(
    client: &Client,
    node: u16,
    reports: AnchorReports,
    mut on_leaf: impl FnMut(Option<&Bytes>, &Hash) -> Result<(), Error>,
) -> Result<VerifiedLog, Error> {
    let to_error = |defect: Defect| defect.to_error(node);
    let mut verifier = Verifier::new(client.roster().cluster, node);
    let signed_roots = reports.roots;
    let fetch = |index| {
        client.audit(
            node,
            AuditRange::From {
                index,
                limit: AUDIT_PAGE_MAX,
            },
        )
    };
    let first_page = fetch(0).await?;
    verifier.vouch(&first_page.boots);
    let checkpoint = verifier.checkpoint(&first_page.checkpoint).map_err(to_error)?;
    let mut page = first_page.clone();
    loop {
        let leaves = page.leaves.iter().map(Entry::Leaf);
        for entry in page.archived.iter().map(Entry::Archived).chain(leaves) {
            if verifier.size() == checkpoint.size() {
                break;
            }
            match entry {
                Entry::Leaf(leaf) => {
                    let hash = verifier.push(leaf.clone()).map_err(to_error)?;
                    on_leaf(Some(leaf), &hash)?;
                }
                Entry::Archived(hash) => {
                    verifier.push_hash(*hash);
                    on_leaf(None, hash)?;
                }
            }
            let size = verifier.size();
            let differs = |root: &Hash| *root != verifier.frontier.root();
            if signed_roots.get(&size).is_some_and(|roots| roots.iter().any(differs)) {
                return Err(to_error(Defect::Anchor { size }));
            }
        }
        if verifier.size() >= checkpoint.size() || (page.leaves.is_empty() && page.archived.is_empty()) {
            break;
        }
        page = fetch(verifier.size()).await?;
        verifier.vouch(&page.boots);
    }
    let mut audited = verifier.finish(&checkpoint).map_err(to_error)?;
    if let Some((size, _)) = signed_roots.last_key_value().filter(|(size, _)| **size > audited.size) {
        return Err(to_error(Defect::Anchor { size: *size }));
    }
    audited.anchored = reports.anchored_size;
    // If no node serves, only the log itself names its gaps.
    let is_answered = |gaps: &Vec<SignedGap>| !gaps.is_empty() || reports.anchored_size.is_some();
    audited.gaps = reports.gaps.filter(is_answered).unwrap_or(audited.gaps);
    Ok(VerifiedLog { audited, first_page })
}
