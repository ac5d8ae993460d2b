//! Detects divergence by comparing the signed heads of the nodes' logs (docs/contributing/design/divergence.md). Two
//! different heads of one node at one index prove that it equivocates, and it is excluded. A node continues while t
//! nodes, including itself, agree with its log up to an index. If it is contradicted there and fewer agree, it freezes.
//! So two honest nodes that differ never both continue.
//!
//! A head covers the whole log before it, so a node that agrees at a later index agrees at every earlier one. A frozen
//! node asks the others for their heads where it is contradicted and where its log ends, and continues once t agree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::Verify;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;

/// The number of signed log heads that are kept per node for comparison. At four heads a second, they cover more than a
/// minute.
const HEADS_PER_NODE: usize = 512;

/// The number of this node's own heads that are kept for states that a snapshot has replaced. Each round of
/// announcements adds at most one, so each is announced this many times.
const REPLACED_HEADS_MAX: usize = 4;

/// The result of recording a head, whether it was received or is this node's own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// The head reveals no new conflict.
    Nothing,
    /// A node signed two different heads at one index. Both are evidence.
    Equivocation {
        /// The node that equivocated.
        node: u16,
        /// The head that it signed first.
        first: v1::Head,
        /// The head that it signed later.
        second: v1::Head,
    },
    /// This node's log is contradicted at an index where fewer than t heads agree with it: it must freeze, and ask the
    /// others.
    Freeze {
        /// The log index at which this node is contradicted.
        index: u64,
        /// The nodes that contradict it.
        against: Vec<u16>,
    },
    /// Another node's log differs from this node's, and t heads support this node. The other node is no longer
    /// followed.
    Outvoted {
        /// The other node.
        node: u16,
        /// The log index at which the two logs differ.
        index: u64,
    },
}

/// A head, and the statement of the boot that signed it: a node that has not seen that boot needs it to check the head.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeadAnnouncement {
    /// The signed head of a node's log.
    pub head: v1::Head,
    /// The boot statement, if this node has it; it may know the key from the log alone.
    pub boot: Option<Arc<v1::BootKeys>>,
}

impl From<v1::Head> for HeadAnnouncement {
    fn from(head: v1::Head) -> Self {
        Self { head, boot: None }
    }
}

/// A received or own log head, and whether it has been compared with this node's chain. The flag is reset when a node's
/// heads stop counting.
struct StoredHead {
    announcement: HeadAnnouncement,
    compared: bool,
}

/// The signed heads of all nodes, including this one, and the results of comparing them with this node's log.
pub struct Heads {
    own_node: u16,
    threshold: usize,
    /// The recent heads, by node and log index.
    signed: BTreeMap<u16, BTreeMap<u64, StoredHead>>,
    /// The nodes that were caught equivocating, each with its two contradicting heads.
    excluded: BTreeMap<u16, (HeadAnnouncement, HeadAnnouncement)>,
    /// Indices where this node is contradicted and fewer than t nodes agree with it.
    contested: BTreeSet<u64>,
    /// For each node, the index of its furthest head that equals this node's log. Nodes that differ anywhere are not
    /// listed.
    agreed: BTreeMap<u16, u64>,
    /// The nodes whose log differs from this node's, each with the index of the head that first showed it. Chains that
    /// differ once differ from then on, so their other heads say nothing new.
    differing: BTreeMap<u16, u64>,
    /// Nodes whose log differs from the one on which t nodes, including this one, agree.
    outvoted: BTreeSet<u16>,
    /// The pending replacement of this node's state by a snapshot, if there is one.
    pending_replacement: Option<PendingReplacement>,
    /// This node's signed heads at the last index of each state that a snapshot replaced recently, by log index.
    replaced_heads: BTreeMap<u64, v1::Head>,
}

/// A pending replacement of this node's state by a snapshot: the state's last index, and the progress of checking that
/// the replacement is safe.
struct PendingReplacement {
    index: u64,
    /// The nodes that keep no chain value at `index`.
    nodes_without_chain: BTreeSet<u16>,
    /// Whether the state is known to be replaceable.
    settled: bool,
}

impl Heads {
    /// Creates an empty set of heads for the node `own_node`, with threshold t.
    pub fn new(own_node: u16, threshold: u16) -> Self {
        Self {
            own_node,
            threshold: threshold.into(),
            signed: BTreeMap::new(),
            excluded: BTreeMap::new(),
            contested: BTreeSet::new(),
            agreed: BTreeMap::new(),
            differing: BTreeMap::new(),
            outvoted: BTreeSet::new(),
            pending_replacement: None,
            replaced_heads: BTreeMap::new(),
        }
    }

    /// Returns whether a snapshot may replace this node's state, which ends at `index`. First, t nodes, including this
    /// one, must agree with its log up to there, and this node must have signed its head there, to announce it to the
    /// others. A head that it signs afterwards says nothing about the log before the snapshot. Until then, the other
    /// nodes are asked.
    ///
    /// Chain values are not kept forever. If t other nodes, one of which is honest, agree or keep no chain value, and
    /// no node contradicts, there is no better evidence to wait for.
    pub fn check_replaceable(&mut self, index: u64) -> bool {
        let pending = self
            .pending_replacement
            .take()
            .filter(|replacement| replacement.index == index);
        let replacement = self
            .pending_replacement
            .insert(pending.unwrap_or_else(|| PendingReplacement {
                index,
                nodes_without_chain: BTreeSet::new(),
                settled: false,
            }));
        let agreeing = self.agreed.iter().filter(|(_, upto)| **upto >= index);
        let agreeing: BTreeSet<u16> = agreeing.map(|(node, _)| *node).collect();
        let nothing_better =
            self.differing.is_empty() && agreeing.union(&replacement.nodes_without_chain).count() >= self.threshold;
        let agreed = 1 + agreeing.len() >= self.threshold || nothing_better;
        replacement.settled = agreed && self.replaced_heads.contains_key(&index);
        replacement.settled
    }

    /// Returns the last index of the state that a snapshot is to replace, if this node still has to sign its head there
    /// and pass it to [`Self::store_replaced_head`].
    pub fn index_to_sign(&self) -> Option<u64> {
        let replacement = self.pending_replacement.as_ref()?;
        Some(replacement.index).filter(|index| !self.replaced_heads.contains_key(index))
    }

    /// Stores this node's head at the end of a state that is to be replaced, so that it is announced with later heads.
    pub fn store_replaced_head(&mut self, head: v1::Head) {
        self.replaced_heads.insert(head.index, head);
        while self.replaced_heads.len() > REPLACED_HEADS_MAX {
            self.replaced_heads.pop_first();
        }
    }

    /// Returns this node's heads at the ends of states that were replaced, or are to be replaced.
    pub fn replaced_heads(&self) -> impl Iterator<Item = &v1::Head> {
        self.replaced_heads.values()
    }

    /// Records that node `from` keeps no chain value at `indices`, which it reported when asked for its heads at
    /// [`Self::indices_to_request`].
    pub fn record_missing_chain(&mut self, from: u16, indices: &[u64]) {
        if self.is_excluded(from) {
            return;
        }
        if let Some(replacement) = &mut self.pending_replacement
            && indices.contains(&replacement.index)
        {
            replacement.nodes_without_chain.insert(from);
        }
    }

    /// Returns the indices at which the other nodes' heads are needed: where this node is contradicted, and where its
    /// state is to be replaced.
    pub fn indices_to_request(&self) -> BTreeSet<u64> {
        let replaced = self.pending_replacement.as_ref().filter(|replaced| !replaced.settled);
        let replaced = replaced.map(|replaced| replaced.index);
        self.contested.iter().copied().chain(replaced).collect()
    }

    /// Returns the nodes that were caught equivocating. Their connections are closed and their heads no longer count.
    pub fn excluded(&self) -> impl Iterator<Item = u16> {
        self.excluded.keys().copied()
    }

    /// Returns whether `node` was caught equivocating.
    pub fn is_excluded(&self, node: u16) -> bool {
        self.excluded.contains_key(&node)
    }

    /// Returns the nodes that this node neither follows nor votes for, because their log is not the one that t nodes
    /// agree on.
    pub fn outvoted(&self) -> impl Iterator<Item = u16> {
        self.outvoted.iter().copied()
    }

    /// Returns whether `node` is one of [`Heads::outvoted`].
    pub fn is_outvoted(&self, node: u16) -> bool {
        self.outvoted.contains(&node)
    }

    /// Returns the indices where this node is contradicted and fewer than t heads support it. While there are any, the
    /// node is frozen.
    pub fn contested(&self) -> impl Iterator<Item = u64> {
        self.contested.iter().copied()
    }

    /// Records a head whose signature [`check`] has accepted, and compares it. `own_chain` returns this node's chain
    /// value at an index, if the node has applied that far and still keeps the value.
    pub fn record(
        &mut self,
        received: impl Into<HeadAnnouncement>,
        own_chain: impl Fn(u64) -> Option<Hash>,
    ) -> Finding {
        let received = received.into();
        let Ok(node) = u16::try_from(received.head.node) else {
            return Finding::Nothing;
        };
        if self.is_excluded(node) {
            return Finding::Nothing;
        }
        let index = received.head.index;
        let node_heads = self.signed.entry(node).or_default();
        if let Some(StoredHead {
            announcement: first, ..
        }) = node_heads.get(&index)
        {
            let same = first.head.chain == received.head.chain;
            #[cfg(feature = "sabotage")]
            let same = same || symbolon_sabotage::Bug::EquivocationIgnored.on();
            if same {
                return Finding::Nothing;
            }
            let first = first.clone();
            let finding = Finding::Equivocation {
                node,
                first: first.head.clone(),
                second: received.head.clone(),
            };
            self.exclude(node, first, received);
            return finding;
        }
        node_heads.insert(
            index,
            StoredHead {
                announcement: received,
                compared: false,
            },
        );
        if node_heads.len() > HEADS_PER_NODE {
            // Keep the heads that show that the logs differ, or that they agree.
            let evidence_indices = [self.differing.get(&node), self.agreed.get(&node)];
            let oldest = node_heads
                .keys()
                .find(|index| !evidence_indices.contains(&Some(*index)))
                .copied();
            oldest.map(|oldest| node_heads.remove(&oldest));
        }
        match own_chain(index) {
            Some(chain) => self.compare(index, &chain),
            None => Finding::Nothing,
        }
    }

    /// Excludes a node. Its heads no longer count, so everything that they supported or contradicted must be compared
    /// again ([`Heads::take_indices_to_compare`]).
    fn exclude(&mut self, node: u16, first: HeadAnnouncement, second: HeadAnnouncement) {
        self.excluded.insert(node, (first, second));
        self.signed.remove(&node);
        self.differing.remove(&node);
        self.agreed.remove(&node);
        if let Some(replacement) = &mut self.pending_replacement {
            replacement.nodes_without_chain.remove(&node);
        }
        self.compare_again();
    }

    /// Marks all heads to be compared again, because a node that helped to outvote others may no longer count.
    fn compare_again(&mut self) {
        self.outvoted.clear();
        for stored in self.signed.values_mut().flat_map(BTreeMap::values_mut) {
            stored.compared = false;
        }
    }

    /// Compares all heads at `index` with this node's chain value there. It is also called for each index that
    /// [`Heads::take_indices_to_compare`] returns.
    pub fn compare(&mut self, index: u64, own_chain: &Hash) -> Finding {
        let mut against = Vec::new();
        for (node, heads) in &mut self.signed {
            let Some(stored) = heads.get_mut(&index) else { continue };
            stored.compared = true;
            if *node == self.own_node || self.differing.get(node).is_some_and(|first| *first != index) {
                continue;
            }
            if stored.announcement.head.chain == own_chain.as_slice() {
                let upto = self.agreed.entry(*node).or_default();
                *upto = index.max(*upto);
            } else {
                against.push(*node);
            }
        }
        let Some(&first) = against.first() else {
            self.contested.remove(&index);
            return Finding::Nothing;
        };
        self.differing.extend(against.iter().map(|node| (*node, index)));
        let lost_supporter = against.iter().any(|node| self.agreed.remove(node).is_some());
        if lost_supporter {
            self.compare_again();
        }
        let supporters = self.agreed.values().filter(|upto| **upto >= index).count();
        let is_too_few = 1 + supporters < self.threshold;
        #[cfg(feature = "sabotage")]
        let is_too_few = is_too_few && !symbolon_sabotage::Bug::ContradictionIgnored.on();
        if is_too_few {
            self.contested.insert(index);
            return Finding::Freeze { index, against };
        }
        self.contested.remove(&index);
        self.outvoted.extend(against);
        Finding::Outvoted { node: first, index }
    }

    /// Returns the indices up to `applied` at which heads wait to be compared, because they arrived before this node
    /// had applied that far, or a node was excluded meanwhile. Each index is returned once, so that an index without a
    /// chain value costs one lookup. Contested indices are returned every time.
    pub fn take_indices_to_compare(&mut self, applied: u64) -> Vec<u64> {
        let mut indices = self.contested.clone();
        for heads in self.signed.values_mut() {
            for (index, stored) in heads.range_mut(..=applied) {
                if !std::mem::replace(&mut stored.compared, true) {
                    indices.insert(*index);
                }
            }
        }
        indices.into_iter().collect()
    }

    /// Returns the heads to pass on to other nodes. For each node, these are its newest head, the newest that this node
    /// has reached (so that a head far ahead does not hide it), the head that supports this node, and the heads where
    /// this node is contested or its state was replaced. For an excluded node, they are the two heads that are the
    /// evidence.
    pub fn announcements(&self) -> Vec<HeadAnnouncement> {
        let required_indices: BTreeSet<u64> = self
            .contested
            .iter()
            .chain(self.replaced_heads.keys())
            .copied()
            .collect();
        let newest = self.signed.iter().flat_map(|(node, heads)| {
            let reached = heads.iter().rev().find(|(_, stored)| stored.compared);
            let ahead = heads.iter().next_back();
            let furthest = [reached, ahead].map(|entry| entry.map(|(index, _)| *index));
            let supporting_index = self.agreed.get(node).copied();
            let selected: BTreeSet<u64> = furthest.into_iter().flatten().chain(supporting_index).collect();
            let selected = selected.union(&required_indices).filter_map(|index| heads.get(index));
            selected.collect::<Vec<_>>()
        });
        let evidence = self
            .excluded
            .values()
            .flat_map(|(first, second)| [first.clone(), second.clone()]);
        newest
            .map(|stored| stored.announcement.clone())
            .chain(evidence)
            .collect()
    }
}

/// Returns whether `head` is signed by `key`, the signing key of that node's boot.
pub fn check(head: &v1::Head, signer: &Signer, key: &VerifyingKey, verify: &dyn Verify) -> bool {
    let (Ok(chain), Ok(signature)) = (
        Hash::try_from(head.chain.as_ref()),
        <[u8; 64]>::try_from(head.signature.as_ref()),
    ) else {
        return false;
    };
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::HeadUnsigned.on() {
        return true;
    }
    head.node == u32::from(signer.node)
        && head.boot_counter == signer.boot_counter
        && verify.p256(key, &signer.head(head.index, &chain), &signature).is_ok()
}
