//! Stores the signatures over the snapshot that has replaced the start of this node's log. A lagging node accepts the
//! snapshot only with them, and the signers may fail permanently or be restored from older backups.

use crate::evidence::Boots;
use crate::member::Member;
use prost::Message;
use std::sync::atomic::Ordering;
use symbolon_consensus::{SnapshotMeta, StoreFault};
use symbolon_crypto::provider::Provider;
use symbolon_custody::snapshots::SnapshotSignatures;
use symbolon_store::{LocalOp, Store};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// The key of the local record that stores the snapshot signatures and the boot statements of their signers.
const SNAPSHOT_SIGNATURES_KEY: &[u8] = &[0x0e];

/// Returns the boot statements whose keys verify these snapshot signatures. Statements that this node does not know are
/// left out.
pub(crate) fn signer_boots(known: &Boots, signatures: &[v1::SnapshotSignature]) -> Vec<v1::BootKeys> {
    let mut boots: Vec<v1::BootKeys> = Vec::new();
    for signature in signatures {
        let node = u16::try_from(signature.node).unwrap_or_default();
        for boot in known.of_boot(node, signature.boot_counter) {
            if !boots.contains(&boot.statement) {
                boots.push((*boot.statement).clone());
            }
        }
    }
    boots
}

/// Stores the signatures over the current snapshot and the one at `index`, which may replace it only afterwards. Writes
/// reach the disk in order, so no crash or backup has a snapshot without its signatures.
pub(crate) fn store_signatures(
    store: &Store,
    boots: &Boots,
    collected: &mut SnapshotSignatures,
    index: u64,
) -> Result<(), StoreFault> {
    collected.pin(SnapshotMeta::current_index(store)?, index);
    let snapshots = collected.pinned();
    let evidence = v1::Gossip {
        boots: signer_boots(boots, &snapshots),
        snapshots,
        ..v1::Gossip::default()
    };
    let record = LocalOp::Put(SNAPSHOT_SIGNATURES_KEY.to_vec(), evidence.encode_to_vec().into());
    store.local().write_now_from_reserve(vec![record])
}

/// Stores the signatures of this node's current snapshot whenever it has more than `stored`, which is their index and number.
/// A signer that lags does not count its own, and after a change of nodes, all sign again.
pub(crate) fn store_for_current_snapshot(member: &Member, stored: &mut (u64, usize)) {
    let Some(index) = member.consensus.status().snapshot.filter(|index| *index > 0) else {
        return;
    };
    let mut collected = member.snapshots.lock();
    let Some(claim) = collected.agreed_claim(index, member.roster.threshold) else {
        // A backup with this snapshot could not bring older ones up to date.
        return member.snapshot_wanted.store(true, Ordering::Relaxed);
    };
    let available = (index, collected.evidence(&claim).signatures.len());
    if available > *stored {
        match store_signatures(&member.store, &member.boots_seen, &mut collected, index) {
            Ok(()) => *stored = available,
            Err(fault) => tracing::error!(%fault, "failed to store the signatures of a snapshot"),
        }
    }
}

/// Adds those of `signatures` that are valid to `collected`, and keeps newer ones from displacing them.
pub(crate) fn pin_signatures(
    store: &Store,
    (roster, provider): (&Roster, &dyn Provider),
    boots: &Boots,
    collected: &mut SnapshotSignatures,
    signatures: Vec<v1::SnapshotSignature>,
) -> Result<(), StoreFault> {
    let current_index = SnapshotMeta::current_index(store)?;
    for signature in signatures {
        collected.pin(current_index, signature.index);
        let node = u16::try_from(signature.node).unwrap_or_default();
        for key in boots.signing_keys(node, signature.boot_counter) {
            collected.record(signature.clone(), roster, &key, provider);
        }
    }
    Ok(())
}

/// Loads the nodes' signatures on Raft snapshots from this node's store into `collected`. Signatures that were made
/// under an earlier roster no longer count, because the nodes have signed again since.
pub(crate) fn load_signatures(
    store: &Store,
    (roster, provider): (&Roster, &dyn Provider),
    boots: &Boots,
    collected: &mut SnapshotSignatures,
) -> Result<(), StoreFault> {
    let stored = store.local().get(SNAPSHOT_SIGNATURES_KEY)?;
    // `store_signatures` encoded this record, so it is expected to decode.
    let stored = v1::Gossip::decode(stored.unwrap_or_default()).unwrap_or_default();
    for statement in &stored.boots {
        boots.verify_and_cache(roster, provider, statement);
    }
    pin_signatures(store, (roster, provider), boots, collected, stored.snapshots)
}
