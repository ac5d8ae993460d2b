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

/// The number of log heads that are kept per node for comparison. A head is a node's signed hash of its log up to an
/// index. At four heads a second, they cover more than a minute.
const HEADS_PER_NODE: usize = 512;

/// How many signed hashes of its own log ("heads") this node keeps from just before snapshots replaced its state.
///
/// Each round of announcements to the other nodes adds at most one such hash, so each is announced this many times.
const REPLACED_HEADS_MAX: usize = 4;

/// The result of recording a log head, which is a node's signed hash of its log up to an index. The head may be this
/// node's or another's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// The signed log hash reveals no new conflict between the nodes' logs.
    Nothing,
    /// A node signed two different hashes of its replicated log at the same index. The two signed hashes (heads) are
    /// the evidence.
    Equivocation {
        /// The node that signed two conflicting hashes of the replicated log.
        node: u16,
        /// The first of the two conflicting log hashes that the node signed.
        first: v1::Head,
        /// The second of two conflicting hashes that the node signed for one index of the replicated log.
        second: v1::Head,
    },
    /// Another node contradicts this node's log, at an index where fewer than t nodes agree with this node. This node
    /// must stop serving, and ask the others for their signed log hashes.
    Freeze {
        /// The log index at which this node is contradicted.
        index: u64,
        /// The nodes whose signed hashes of the replicated log contradict this node's log.
        against: Vec<u16>,
    },
    /// Another node's replicated log differs from this node's, and t nodes agree with this node. This node no longer
    /// accepts the other node as leader.
    Outvoted {
        /// The node whose log differs from this node's, and from those of the t nodes that agree with this node.
        node: u16,
        /// The index at which the other node's copy of the replicated log differs from this node's.
        index: u64,
    },
}

/// A log head (a node's signed hash of its log up to an index) to pass on, with the certified keys of the boot that
/// signed it. A node that has not seen that boot needs the keys to verify the head.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeadAnnouncement {
    /// A node's signed hash of its log up to an index.
    pub head: v1::Head,
    /// The boot statement that certifies the key with which `head`, a node's log hash, was signed. It is `None` if this
    /// node knows that key only from the replicated log.
    pub boot: Option<Arc<v1::BootKeys>>,
}

impl From<v1::Head> for HeadAnnouncement {
    fn from(head: v1::Head) -> Self {
        Self { head, boot: None }
    }
}

/// A node's signed hash of its replicated log, and whether the hash has been compared with this node's log. The flag is
/// reset whenever a misbehaving node is excluded, because that node's signatures stop counting.
struct StoredHead {
    announcement: HeadAnnouncement,
    compared: bool,
}

impl StoredHead {
    /// Returns whether the signed hash equals `chain`.
    fn matches(&self, chain: &Hash) -> bool {
        self.announcement.head.chain == chain.as_slice()
    }
}

/// The log heads of all nodes, including this one, and the results of comparing them with this node's log. A head is a
/// node's signed hash of its log up to an index.
pub struct Heads {
    own_node: u16,
    threshold: usize,
    /// The hashes of the replicated log that nodes have recently signed, by node and log index.
    signed: BTreeMap<u16, BTreeMap<u64, StoredHead>>,
    /// The nodes that signed two different hashes of their log at one index, each with those two as evidence.
    excluded: BTreeMap<u16, (HeadAnnouncement, HeadAnnouncement)>,
    /// The log indices at which another node's signed log hash contradicts this node's log, and fewer than t nodes
    /// agree with this node.
    contested: BTreeSet<u64>,
    /// For each node, the highest log index at which its signed log hash matches this node's log. Nodes that differ
    /// anywhere are not listed.
    agreed: BTreeMap<u16, u64>,
    /// The nodes whose replicated log differs from this node's, each with the log index at which the difference was
    /// first seen. Once two logs differ, all their later hashes differ too, so further signed hashes from these nodes
    /// say nothing new.
    differing: BTreeMap<u16, u64>,
    /// The nodes whose copy of the replicated log differs from the majority's. The majority is t nodes that agree,
    /// including this one.
    outvoted: BTreeSet<u16>,
    /// For each node that helped to outvote another, the index of the head with which it did so. Unlike the index in
    /// `agreed`, this one stays in place as the log grows, so the outvoted node can catch up with it and compare it.
    deciding_support: BTreeMap<u16, u64>,
    /// The pending replacement of this node's state by a snapshot, if there is one.
    pending_replacement: Option<PendingReplacement>,
    /// This node's own signed log hashes from just before a snapshot replaced its state, by log index. Only recent ones
    /// are kept.
    replaced_heads: BTreeMap<u64, v1::Head>,
}

/// The progress of checking that a snapshot may safely replace this node's state. The check compares this node's hash
/// of the replicated log, at its last applied index, with those of the other nodes.
struct PendingReplacement {
    index: u64,
    /// The nodes that no longer keep their log's hash chain value at `index`, and so can neither confirm nor contradict
    /// this node's value.
    nodes_without_chain: BTreeSet<u16>,
    /// Whether the comparison with other nodes' log hashes has finished, and found that the received snapshot may
    /// replace this node's state.
    settled: bool,
}

impl Heads {
    /// Creates an empty collection of the nodes' signed log hashes, for the node `own_node` in a cluster with threshold
    /// t.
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
            deciding_support: BTreeMap::new(),
            pending_replacement: None,
            replaced_heads: BTreeMap::new(),
        }
    }

    /// Returns whether a snapshot may replace this node's state, which ends at log index `index`.
    ///
    /// Two conditions must hold. First, t nodes, including this one, must agree with its log up to there. Second, this
    /// node must have signed its log's hash there, to announce it to the others. A hash that it signs afterwards says
    /// nothing about the log before the snapshot. Until both hold, the other nodes are asked for their hashes.
    ///
    /// Nodes do not keep log hashes forever. It is therefore also enough if no node contradicts, and t other nodes
    /// either agree or no longer have the hash. One of those t is honest, so there is no better evidence to wait for.
    /// If this node `is_without_a_node`, it needs one fewer, because the cluster could otherwise never serve again.
    pub fn check_replaceable(&mut self, index: u64, is_without_a_node: bool) -> bool {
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
        let nothing_better = self.differing.is_empty()
            && agreeing.union(&replacement.nodes_without_chain).count() + usize::from(is_without_a_node)
                >= self.threshold;
        let agreed = 1 + agreeing.len() >= self.threshold || nothing_better;
        replacement.settled = agreed && self.replaced_heads.contains_key(&index);
        replacement.settled
    }

    /// Returns the log index at which this node must still sign its log's hash before a snapshot may replace its state.
    /// Pass the signed hash to [`Self::store_replaced_head`].
    pub fn index_to_sign(&self) -> Option<u64> {
        let replacement = self.pending_replacement.as_ref()?;
        Some(replacement.index).filter(|index| !self.replaced_heads.contains_key(index))
    }

    /// Stores `head`, the hash of the replicated log that this node signed before a Raft snapshot replaced its state.
    /// The hash is then announced to the other nodes along with later ones.
    pub fn store_replaced_head(&mut self, head: v1::Head) {
        self.replaced_heads.insert(head.index, head);
        while self.replaced_heads.len() > REPLACED_HEADS_MAX {
            self.replaced_heads.pop_first();
        }
    }

    /// Returns this node's signed hashes of its replicated log from just before a snapshot replaced its state. They
    /// cover both recent and pending replacements.
    pub fn replaced_heads(&self) -> impl Iterator<Item = &v1::Head> {
        self.replaced_heads.values()
    }

    /// Records that node `from` no longer keeps the hashes of its replicated log at `indices`. A node reports this when
    /// it is asked for the signed hashes at [`Self::indices_to_request`].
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

    /// Returns the indices at which this node needs the other nodes' signed hashes of the replicated log. It needs them
    /// where another node contradicts its log, and where a snapshot is about to replace its state.
    pub fn indices_to_request(&self) -> BTreeSet<u64> {
        let replaced = self.pending_replacement.as_ref().filter(|replaced| !replaced.settled);
        let replaced = replaced.map(|replaced| replaced.index);
        self.contested.iter().copied().chain(replaced).collect()
    }

    /// Returns the indices at which other nodes' logs were first seen to differ from this node's. This node must keep
    /// announcing its own heads there: a node that stays behind can compare no later head, and would never notice.
    pub fn differing_indices(&self) -> BTreeSet<u64> {
        self.differing.values().copied().collect()
    }

    /// Returns the nodes that signed two different hashes of their log at one index. Their connections are closed and
    /// their signed hashes no longer count.
    pub fn excluded(&self) -> impl Iterator<Item = u16> {
        self.excluded.keys().copied()
    }

    /// Returns whether `node` is excluded because it signed two different hashes for the same index of the replicated
    /// log.
    pub fn is_excluded(&self, node: u16) -> bool {
        self.excluded.contains_key(&node)
    }

    /// Returns the nodes whose replicated log differs from the one that t nodes agree on. This node neither follows
    /// them as Raft leaders nor votes for them.
    pub fn outvoted(&self) -> impl Iterator<Item = u16> {
        self.outvoted.iter().copied()
    }

    /// Returns whether the replicated log of `node` differs from the log on which this node and enough others agree (t
    /// in total).
    pub fn is_outvoted(&self, node: u16) -> bool {
        self.outvoted.contains(&node)
    }

    /// Returns whether t other nodes contradict this node's log, so that it can never have the support of t.
    pub fn is_own_log_outvoted(&self) -> bool {
        self.differing.len() >= self.threshold
    }

    /// Returns the indices at which another node's signed hash contradicts this node's replicated log, and fewer than t
    /// nodes agree with this node. While there are any, the node does not serve.
    pub fn contested(&self) -> impl Iterator<Item = u64> {
        self.contested.iter().copied()
    }

    /// Records a node's signed log hash, and compares it with this node's log. [`check`] must have accepted the
    /// signature. `own_chain` returns this node's log hash at an index, if the node has applied that far and still
    /// keeps the hash.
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
        // The head is compared before any is discarded. Otherwise a node could fill its quota with heads far ahead,
        // and the head that shows that it contradicts this log would be discarded unread.
        let finding = self.compare_new_head(index, own_chain);
        self.discard_excess_head(node);
        finding
    }

    /// Discards the heads of `node` after the index `applied`, because operators have accepted that it has lost those entries.
    pub fn discard_heads_after(&mut self, node: u16, applied: u64) {
        if let Some(heads) = self.signed.get_mut(&node) {
            heads.retain(|index, _| *index <= applied);
        }
    }

    /// Discards the oldest head of `node` if more than [`HEADS_PER_NODE`] are stored. Keeps the heads that show that the
    /// logs differ, or that they agree.
    fn discard_excess_head(&mut self, node: u16) {
        let Some(node_heads) = self.signed.get_mut(&node).filter(|heads| heads.len() > HEADS_PER_NODE) else {
            return;
        };
        let evidence_indices =
            [&self.differing, &self.agreed, &self.deciding_support].map(|indices| indices.get(&node));
        let oldest = node_heads
            .keys()
            .find(|index| !evidence_indices.contains(&Some(*index)));
        if let Some(&oldest) = oldest {
            node_heads.remove(&oldest);
        }
    }

    /// Compares the heads at `index`, where one has just arrived, with this node's log. Does nothing if `own_chain` has
    /// no hash there.
    fn compare_new_head(&mut self, index: u64, own_chain: impl Fn(u64) -> Option<Hash>) -> Finding {
        let Some(chain) = own_chain(index) else {
            return Finding::Nothing;
        };
        // A matching head at this index also supports this node at the earlier indices that are compared next.
        self.record_support(index, &chain);
        // Only a node's first contradiction counts, so an earlier head that is still pending must be compared first.
        // Otherwise this node could wait for support at an index that no honest node can reach while it is frozen.
        // Each comparison adds a node to `differing`, so the loop ends.
        let mut findings = Vec::new();
        while let Some((earlier_index, earlier_chain)) = self.earlier_contradiction(index, &chain, &own_chain) {
            findings.push(self.compare(earlier_index, &earlier_chain));
        }
        findings.push(self.compare(index, &chain));
        most_urgent(findings)
    }

    /// Counts each node whose head at `index` matches `own_chain` as a supporter of this node's log up to there. A node
    /// that has contradicted the log at another index does not count.
    fn record_support(&mut self, index: u64, own_chain: &Hash) {
        for (node, heads) in &self.signed {
            if *node == self.own_node || self.differing.get(node).is_some_and(|first| *first != index) {
                continue;
            }
            if heads.get(&index).is_some_and(|stored| stored.matches(own_chain)) {
                let upto = self.agreed.entry(*node).or_default();
                *upto = index.max(*upto);
            }
        }
    }

    /// Looks at the nodes that newly contradict this node's hash `chain` at `index`. Returns the lowest index at which
    /// a pending head of one of them contradicts this node's log too, with this node's hash there.
    fn earlier_contradiction(
        &self,
        index: u64,
        chain: &Hash,
        own_chain: impl Fn(u64) -> Option<Hash>,
    ) -> Option<(u64, Hash)> {
        self.signed
            .iter()
            .filter(|(node, _)| **node != self.own_node && !self.differing.contains_key(node))
            .filter(|(_, heads)| heads.get(&index).is_some_and(|stored| !stored.matches(chain)))
            .flat_map(|(_, heads)| heads.range(..index))
            .filter(|(_, stored)| !stored.compared)
            .filter_map(|(earlier, stored)| {
                let chain = own_chain(*earlier)?;
                (!stored.matches(&chain)).then_some((*earlier, chain))
            })
            .min()
    }

    /// Excludes a node that signed the two conflicting log hashes `first` and `second`. Its signed hashes no longer
    /// count, so everything that they supported or contradicted must be compared again
    /// ([`Heads::take_indices_to_compare`]).
    fn exclude(&mut self, node: u16, first: HeadAnnouncement, second: HeadAnnouncement) {
        self.excluded.insert(node, (first, second));
        self.signed.remove(&node);
        self.differing.remove(&node);
        self.agreed.remove(&node);
        self.deciding_support.remove(&node);
        if let Some(replacement) = &mut self.pending_replacement {
            replacement.nodes_without_chain.remove(&node);
        }
        self.compare_again();
    }

    /// Marks all signed log hashes to be compared again. This is needed when a node's hashes may no longer count,
    /// because that node may have helped to outvote others.
    fn compare_again(&mut self) {
        self.outvoted.clear();
        for stored in self.signed.values_mut().flat_map(BTreeMap::values_mut) {
            stored.compared = false;
        }
    }

    /// Compares all nodes' signed log hashes at `index` with this node's hash there, `own_chain`. Also call it for each
    /// index that [`Heads::take_indices_to_compare`] returns.
    pub fn compare(&mut self, index: u64, own_chain: &Hash) -> Finding {
        self.record_support(index, own_chain);
        let mut against = Vec::new();
        for (node, heads) in &mut self.signed {
            let Some(stored) = heads.get_mut(&index) else { continue };
            stored.compared = true;
            if *node == self.own_node || self.differing.get(node).is_some_and(|first| *first != index) {
                continue;
            }
            if !stored.matches(own_chain) {
                against.push(*node);
            }
        }
        let Some(&first) = against.first() else {
            self.contested.remove(&index);
            return Finding::Nothing;
        };
        self.differing.extend(against.iter().map(|node| (*node, index)));
        let supporters_before = self.agreed.len();
        self.agreed.retain(|node, _| !against.contains(node));
        if self.agreed.len() < supporters_before {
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
        self.keep_deciding_support(index);
        Finding::Outvoted { node: first, index }
    }

    /// Notes the heads that support this node's log at `index`, where it outvotes another node. A head that was noted
    /// earlier stays, if it covers `index`.
    fn keep_deciding_support(&mut self, index: u64) {
        for (node, upto) in self.agreed.iter().filter(|(_, upto)| **upto >= index) {
            if self.deciding_support.get(node).is_none_or(|kept| *kept < index) {
                self.deciding_support.insert(*node, *upto);
            }
        }
    }

    /// Returns the indices up to `applied` at which other nodes' signed hashes of the replicated log must still be
    /// compared with this node's hash. They arrived before this node had applied that far, or a node was excluded
    /// meanwhile.
    ///
    /// Each index is returned once, so that one for which this node has no hash costs only one lookup. Indices where
    /// this node's log is contradicted are returned every time.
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

    /// Returns the log heads to pass on to other nodes. A head is a node's signed hash of its log up to an index.
    ///
    /// For each node, the result includes its newest head, and its newest head at an index that this node has reached.
    /// That way, a head far ahead does not hide one that can be compared. The result also includes that node's
    /// newest head that agrees with this node, the head with which it helped to outvote another node, and its heads at
    /// indices where this node's log is contradicted or a snapshot replaced this node's state.
    ///
    /// For a node that is excluded because it signed two conflicting heads, the result holds those two.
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
            let supporting = [&self.agreed, &self.deciding_support].map(|indices| indices.get(node).copied());
            let selected: BTreeSet<u64> = furthest.into_iter().chain(supporting).flatten().collect();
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

/// Returns the first of `findings` that makes this node freeze. If there is none, returns the first that reports
/// anything.
fn most_urgent(findings: Vec<Finding>) -> Finding {
    let priority = |finding: &Finding| match finding {
        Finding::Freeze { .. } => 0,
        Finding::Equivocation { .. } | Finding::Outvoted { .. } => 1,
        Finding::Nothing => 2,
    };
    findings.into_iter().min_by_key(priority).unwrap_or(Finding::Nothing)
}

/// Returns whether `head`, a node's signed hash of the replicated log, has a valid signature. `key` is the signing key
/// of that node's boot.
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
