//! How a witness checks a log's new tree head against the last one that it stored (C2SP tlog-witness,
//! "add-checkpoint"). A witness accepts only heads that extend the stored one. The code does no IO, and nodes, the
//! replicated log and auditors share it.

use crate::{Hash, merkle::verify_consistency};

/// The size and Merkle root of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TreeHead {
    /// The number of leaves.
    pub size: u64,
    /// The Merkle root of the leaves.
    pub root: Hash,
}

/// A witness's verdict on whether a log has only grown. The witness compares the log's new size and Merkle root with
/// those that it has stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Judged {
    /// The log's new Merkle tree extends the one that the witness has stored, or the witness has stored none yet.
    Extends,
    /// The offered checkpoint has the same size and Merkle root as the one that the witness has stored for this audit
    /// log.
    Same,
    /// The log's new Merkle tree is smaller than the one that the witness has stored. Either the report is old, or the
    /// log was truncated.
    Behind,
    /// The consistency proof does not start at the size and Merkle root that the witness has stored for this audit log.
    /// The log's node must send a proof that starts there.
    OtherStart,
    /// The consistency proof does not show that the audit log's new Merkle tree extends the tree that the witness last
    /// stored.
    Unproved,
    /// The log reports the same size that the witness has stored, but a different Merkle root. If the log signed both
    /// roots, they prove that it has two conflicting histories.
    Forked,
}

/// Checks, for a witness, whether an audit log has only grown. `known` is the size and Merkle root that the witness has
/// stored, and `offered` is the new pair. `proof` is a Merkle consistency proof, which is claimed to lead from `start`
/// to `offered`.
#[must_use]
pub fn judge(known: Option<TreeHead>, start: Option<TreeHead>, offered: TreeHead, proof: &[Hash]) -> Judged {
    let Some(known) = known else {
        return Judged::Extends;
    };
    let is_fork = |head: TreeHead| head.size == known.size && head.root != known.root;
    if is_fork(offered) || start.is_some_and(is_fork) {
        return Judged::Forked;
    }
    if offered == known {
        return Judged::Same;
    }
    if offered.size < known.size {
        return Judged::Behind;
    }
    if start != Some(known) {
        return Judged::OtherStart;
    }
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::ConsistencyUnproved.on() {
        return Judged::Extends;
    }
    match verify_consistency(known.size, offered.size, &known.root, &offered.root, proof) {
        Ok(()) => Judged::Extends,
        Err(_) => Judged::Unproved,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merkle::{Frontier, Tree, consistency_proof, leaf_hash};

    /// Returns a log of `size` leaves. The leaves from index `fork_at` on differ from those of the honest log.
    fn tree(size: u8, fork_at: u8) -> Tree {
        let mut tree = Tree::new();
        for leaf in 0..size {
            tree.append(leaf_hash(&[leaf, u8::from(leaf >= fork_at)]));
        }
        tree
    }

    fn head(size: u8, fork_at: u8) -> TreeHead {
        let mut frontier = Frontier::new();
        for leaf in 0..size {
            frontier.append(leaf_hash(&[leaf, u8::from(leaf >= fork_at)]), |_, _, _| {});
        }
        TreeHead {
            size: size.into(),
            root: frontier.root(),
        }
    }

    const HONEST: u8 = u8::MAX;

    fn proof(old: u8, new: u8, fork_at: u8) -> Vec<Hash> {
        consistency_proof(&tree(new, fork_at), old.into(), new.into()).unwrap()
    }

    #[test]
    fn a_log_is_followed_forward_through_every_pair_of_sizes() {
        for old in 1..20 {
            for new in old + 1..24 {
                let known = head(old, HONEST);
                let offered = head(new, HONEST);
                let honest = judge(Some(known), Some(known), offered, &proof(old, new, HONEST));
                assert_eq!(honest, Judged::Extends, "{old} to {new}");
                // The same sizes, but one leaf below the old size differs.
                let forked = head(new, old - 1);
                let with_false_start = judge(Some(known), Some(known), forked, &proof(old, new, old - 1));
                assert_eq!(with_false_start, Judged::Unproved, "{old} to {new}");
                let with_forked_start = judge(Some(known), Some(head(old, old - 1)), forked, &proof(old, new, old - 1));
                assert_eq!(with_forked_start, Judged::Forked, "{old} to {new}");
            }
        }
    }

    #[test]
    fn the_first_head_of_a_log_is_taken_as_it_is() {
        assert_eq!(judge(None, None, head(5, HONEST), &[]), Judged::Extends);
    }

    #[test]
    fn a_smaller_tree_is_behind_and_the_same_size_is_the_same_or_a_fork() {
        let known = Some(head(9, HONEST));
        assert_eq!(judge(known, None, head(8, HONEST), &[]), Judged::Behind);
        assert_eq!(judge(known, None, head(0, HONEST), &[]), Judged::Behind);
        assert_eq!(judge(known, None, head(9, HONEST), &[]), Judged::Same);
        assert_eq!(judge(known, None, head(9, 3), &[]), Judged::Forked);
    }

    #[test]
    fn a_proof_from_another_head_is_not_accepted() {
        let known = Some(head(9, HONEST));
        let offered = head(12, HONEST);
        assert_eq!(judge(known, None, offered, &proof(9, 12, HONEST)), Judged::OtherStart);
        let start = Some(head(8, HONEST));
        assert_eq!(judge(known, start, offered, &proof(8, 12, HONEST)), Judged::OtherStart);
        assert_eq!(judge(known, known, offered, &[]), Judged::Unproved);
    }
}
