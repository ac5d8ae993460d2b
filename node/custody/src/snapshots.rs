//! Signed snapshots: a node accepts a state only if t roster members signed it (docs/contributing/design/consensus.md).

use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::Hash;
use symbolon_crypto::provider::Verify;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::roster::Roster;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;

/// The number of each node's latest snapshot signatures that are kept. The limit is per node, so that a node that signs
/// nonexistent snapshots displaces only its own signatures.
const SIGNATURES_PER_NODE: usize = 8;
/// The number of snapshots whose signatures are never displaced: the current one, and those that may replace it.
const PINNED_MAX: usize = 4;

/// The facts about a Raft snapshot that nodes sign: its last log index, the log's hash at that index, and the hash of
/// its contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The index of the snapshot's last entry.
    pub index: u64,
    /// The value of the log's hash chain at the snapshot's last entry.
    pub chain: Hash,
    /// The hash that covers the snapshot's content and description: the root hash of all replicated records, and the
    /// snapshot's Raft term, membership and size.
    pub state_root: Hash,
}

/// The reason why a snapshot is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotRefused {
    /// Too few members have signed the snapshot.
    #[error("{found} of {needed} members vouch for the snapshot at {index}")]
    TooFew {
        /// The index of the snapshot's last entry.
        index: u64,
        /// The number of members that have signed.
        found: usize,
        /// The number of signatures that are required: the threshold t.
        needed: usize,
    },
}

/// Returns the bytes that a node signs to vouch for the snapshot that `claim` describes. They include the log's
/// incarnation: the roster version in which the cluster's log began.
pub fn statement(signer: &Signer, roster: &Roster, claim: &Claim) -> Vec<u8> {
    signer.snapshot(0, claim.index, &claim.chain, &claim.state_root, &roster.hash)
}

/// Returns whether `signed` is a valid signature by `key` over `claim`, the description of a snapshot that nodes sign.
fn is_signed_by(
    signed: &v1::SnapshotSignature,
    signer: &Signer,
    key: &VerifyingKey,
    roster: &Roster,
    claim: &Claim,
    verify: &dyn Verify,
) -> bool {
    let Ok(signature) = <[u8; 64]>::try_from(signed.signature.as_ref()) else {
        return false;
    };
    verify.p256(key, &statement(signer, roster, claim), &signature).is_ok()
}

/// Returns the description of a snapshot that a signature comes with.
pub fn claim_of(signed: &v1::SnapshotSignature) -> Option<Claim> {
    Some(Claim {
        index: signed.index,
        chain: signed.chain.as_ref().try_into().ok()?,
        state_root: signed.state_root.as_ref().try_into().ok()?,
    })
}

/// Checks that t nodes other than `ignored_signer` signed exactly the snapshot description `claim`. `keys_of` returns the
/// signing keys for a node index and boot counter. A restored node may have used a counter twice.
pub fn check<Keys: IntoIterator<Item = VerifyingKey>>(
    claim: &Claim,
    evidence: &v1::SnapshotEvidence,
    ignored_signer: Option<u16>,
    roster: &Roster,
    keys_of: impl Fn(u16, u64) -> Keys,
    verify: &dyn Verify,
) -> Result<(), SnapshotRefused> {
    let mut signers: Vec<u16> = Vec::new();
    for signed in &evidence.signatures {
        let Ok(node) = u16::try_from(signed.node) else { continue };
        if Some(node) == ignored_signer || signers.contains(&node) || roster.node(node).is_none() {
            continue;
        }
        let signer = Signer {
            cluster: roster.cluster,
            node,
            boot_counter: signed.boot_counter,
        };
        // The receiver passes these fields on, and could not prove the snapshot with wrong ones.
        if claim_of(signed).as_ref() != Some(claim) || signed.roster_hash != roster.hash[..] {
            continue;
        }
        let mut keys = keys_of(node, signed.boot_counter).into_iter();
        if keys.any(|key| is_signed_by(signed, &signer, &key, roster, claim, verify)) {
            signers.push(node);
        }
    }
    let needed = usize::from(roster.threshold);
    #[cfg(feature = "sabotage")]
    let needed = if symbolon_sabotage::Bug::SnapshotUnvouched.on() {
        0
    } else {
        needed
    };
    if signers.len() < needed {
        return Err(SnapshotRefused::TooFew {
            index: claim.index,
            found: signers.len(),
            needed,
        });
    }
    Ok(())
}

/// The finding that t other nodes signed a different snapshot than this node did at the same log index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contradiction {
    /// The log index at which the nodes took the differing snapshots.
    pub index: u64,
    /// The nodes that signed the other state, ascending.
    pub against: Vec<u16>,
}

/// The signatures with which nodes have vouched for their latest snapshots.
#[derive(Default)]
pub struct SnapshotSignatures {
    by_node: BTreeMap<u16, BTreeMap<u64, v1::SnapshotSignature>>,
    pinned_indices: BTreeSet<u64>,
}

impl SnapshotSignatures {
    /// Stores a node's snapshot signature if it verifies under `key`, the signing key of that node's boot. One
    /// signature is kept per node and snapshot index.
    pub fn record(&mut self, signed: v1::SnapshotSignature, roster: &Roster, key: &VerifyingKey, verify: &dyn Verify) {
        let (Ok(node), Some(claim)) = (u16::try_from(signed.node), claim_of(&signed)) else {
            return;
        };
        let signer = Signer {
            cluster: roster.cluster,
            node,
            boot_counter: signed.boot_counter,
        };
        // Signatures are passed on unchanged, so the sender must not be able to choose the length of a field that they
        // do not cover.
        if signed.roster_hash != roster.hash[..] || roster.node(node).is_none() {
            return;
        }
        if !is_signed_by(&signed, &signer, key, roster, &claim, verify) {
            return;
        }
        let earlier = self
            .by_node
            .get(&node)
            .and_then(|marks| claim_of(marks.get(&signed.index)?));
        // A signer must not take back its part of a proof.
        if self.pinned_indices.contains(&signed.index)
            && earlier.as_ref().is_some_and(|earlier| *earlier != claim)
            && earlier == self.agreed_claim(signed.index, roster.threshold)
        {
            return;
        }
        let marks = self.by_node.entry(node).or_default();
        marks.insert(signed.index, signed);
        if marks.len() > SIGNATURES_PER_NODE
            && let Some(oldest) = marks.keys().copied().find(|index| !self.pinned_indices.contains(index))
        {
            marks.remove(&oldest);
        }
    }

    /// Keeps the signatures of this node's `current` snapshot and of a possible successor, however many newer ones arrive.
    pub fn pin(&mut self, current: u64, successor: u64) {
        self.pinned_indices
            .retain(|index| *index > current && *index != successor);
        while self.pinned_indices.len() + 2 > PINNED_MAX {
            self.pinned_indices.pop_first();
        }
        self.pinned_indices.extend([current, successor]);
    }

    /// Returns the signatures that [`Self::pin`] keeps.
    pub fn pinned(&self) -> Vec<v1::SnapshotSignature> {
        let mut signatures = self.all();
        signatures.retain(|signed| self.pinned_indices.contains(&signed.index));
        signatures
    }

    /// Returns the nodes' signatures that have been collected for `claim`, the description of one Raft snapshot.
    pub fn evidence(&self, claim: &Claim) -> v1::SnapshotEvidence {
        let signed = self.by_node.values().filter_map(|marks| marks.get(&claim.index));
        let signatures = signed
            .filter(|signed| claim_of(signed).as_ref() == Some(claim))
            .cloned()
            .collect();
        v1::SnapshotEvidence { signatures }
    }

    /// Returns the description of the snapshot at `index` that t nodes have signed.
    pub fn agreed_claim(&self, index: u64, threshold: u16) -> Option<Claim> {
        let mut claims = self.by_node.values().filter_map(|marks| claim_of(marks.get(&index)?));
        claims.find(|claim| self.evidence(claim).signatures.len() >= usize::from(threshold))
    }

    /// Finds the newest log index at which t other nodes signed one snapshot and `own_node` signed a different one. If
    /// all have the same log, this shows that `own_node` computed a different state from it. Fewer than t nodes prove
    /// nothing, because they may be wrong themselves.
    pub fn find_contradiction(&self, own_node: u16, threshold: u16) -> Option<Contradiction> {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::OtherStateIgnored.on() {
            return None;
        }
        let own_signatures = self.by_node.get(&own_node)?.values().rev();
        let mut claims = own_signatures.filter_map(claim_of);
        claims.find_map(|own_claim| {
            let others = self.by_node.iter().filter(|(node, _)| **node != own_node);
            let signed = others.filter_map(|(node, marks)| Some((*node, claim_of(marks.get(&own_claim.index)?)?)));
            let differing: Vec<(u16, Claim)> = signed.filter(|(_, claim)| *claim != own_claim).collect();
            differing.iter().find_map(|(_, candidate)| {
                let matching = differing.iter().filter(|(_, claim)| claim == candidate);
                let against: Vec<u16> = matching.map(|(node, _)| *node).collect();
                (against.len() >= usize::from(threshold)).then_some(Contradiction {
                    index: own_claim.index,
                    against,
                })
            })
        })
    }

    /// Returns all stored signatures, to pass them on to other nodes.
    pub fn all(&self) -> Vec<v1::SnapshotSignature> {
        self.by_node
            .values()
            .flat_map(|marks| marks.values().cloned())
            .collect()
    }
}
