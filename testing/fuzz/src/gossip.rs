//! The fuzz target for gossip between nodes about their histories: heads, snapshot signatures and clock readings.

use bytes::Bytes;
use symbolon_custody::divergence::{Finding, Heads, check};
use symbolon_custody::snapshots::{self, Claim, SnapshotSignatures};
use symbolon_wire::frame;
use symbolon_wire::limits::PEER_FRAME_BYTES_MAX;
use symbolon_wire::statements::Signer;
use symbolon_wire::{Message, v1};

use crate::fixture::{LenientProvider, base};

/// Returns the chain value at `index` in the local node's simulated history, or `None` beyond its end.
fn own_chain(index: u64) -> Option<[u8; 32]> {
    (index < 1_000).then(|| [u8::try_from(index % 7).unwrap_or_default(); 32])
}

/// Fuzzes the decoding of a request from a peer, and handles any gossip in it as a node does.
pub(crate) fn gossip(data: &[u8]) {
    let Ok(request) = frame::decode::<v1::PeerRequest>(Bytes::copy_from_slice(data), PEER_FRAME_BYTES_MAX) else {
        return;
    };
    let round_tripped = frame::decode::<v1::PeerRequest>(request.encode_to_vec().into(), usize::MAX);
    assert_eq!(round_tripped.as_ref(), Ok(&request), "a message survives its encoding");
    let Some(v1::peer_request::Kind::Gossip(gossip)) = request.kind else {
        return;
    };
    let base = base();
    let mut heads = Heads::new(1, base.roster.threshold);
    for head in gossip.heads {
        let Some(node) = u16::try_from(head.node).ok().and_then(|node| base.roster.node(node)) else {
            continue;
        };
        let signer = Signer {
            cluster: base.roster.cluster,
            node: node.index,
            boot_counter: head.boot_counter,
        };
        if !check(&head, &signer, &node.identity, &LenientProvider) {
            continue;
        }
        let (index, signer_node) = (head.index, u32::from(node.index));
        if let Finding::Equivocation { node, first, second } = heads.record(head, own_chain) {
            assert!(signer_node == u32::from(node) && first.chain != second.chain && first.index == second.index);
            assert!(heads.is_excluded(node), "who signs two histories is excluded");
        }
        if let Some(local_chain) = own_chain(index) {
            heads.compare(index, &local_chain);
        }
    }
    for index in heads.take_indices_to_compare(1_000) {
        if let Some(local_chain) = own_chain(index) {
            heads.compare(index, &local_chain);
        }
    }
    assert!(heads.excluded().count() <= base.roster.nodes.len());
    assert!(heads.announcements().len() <= 4 * 1_024, "what is passed on is bounded");
    check_snapshot_signatures(gossip.snapshots);
}

/// Checks that a snapshot is accepted only with the signatures of t members, and that each member counts once.
fn check_snapshot_signatures(signatures: Vec<v1::SnapshotSignature>) {
    let base = base();
    let Some(first) = signatures.first() else { return };
    let (Ok(chain), Ok(state_root)) = (first.chain.as_ref().try_into(), first.state_root.as_ref().try_into()) else {
        return;
    };
    let claim = Claim {
        index: first.index,
        chain,
        state_root,
    };
    let mut collected = SnapshotSignatures::default();
    for signature in &signatures {
        if let Some(node) = u16::try_from(signature.node)
            .ok()
            .and_then(|node| base.roster.node(node))
        {
            collected.record(signature.clone(), &base.roster, &node.identity, &LenientProvider);
        }
    }
    assert!(
        collected.all().len() <= 8 * base.roster.nodes.len(),
        "few marks a node are kept"
    );
    let evidence = v1::SnapshotEvidence { signatures };
    let key = |node, _| base.roster.node(node).map(|node| node.identity.clone());
    if snapshots::check(&claim, &evidence, Some(1), &base.roster, key, &LenientProvider).is_ok() {
        let mut nodes: Vec<u32> = evidence.signatures.iter().map(|signature| signature.node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes.retain(|node| *node != 1);
        assert!(
            nodes.len() >= usize::from(base.roster.threshold),
            "fewer than t members vouched"
        );
    }
}
