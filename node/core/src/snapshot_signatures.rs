//! Stores the signatures over the snapshot that has replaced the start of this node's log. A lagging node accepts the
//! snapshot only with them, and one of the signers may fail permanently while this node restarts.

use crate::evidence::Boots;
use crate::member::Member;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_crypto::provider::Provider;
use symbolon_custody::snapshots::{Claim, SnapshotSignatures};
use symbolon_store::{LocalOp, Store};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// The key of the local record that stores the snapshot signatures and the boot statements of their signers.
const SNAPSHOT_SIGNATURES_KEY: &[u8] = &[0x0e];

/// Returns the boot statements whose keys verify these snapshot signatures. Statements that this node does not know are
/// left out.
pub(crate) fn signer_boots(member: &Member, signatures: &[v1::SnapshotSignature]) -> Vec<v1::BootKeys> {
    let mut boots: Vec<v1::BootKeys> = Vec::new();
    for signature in signatures {
        let node = u16::try_from(signature.node).unwrap_or_default();
        for boot in member.boots_seen.of_boot(node, signature.boot_counter) {
            if !boots.contains(&boot.statement) {
                boots.push((*boot.statement).clone());
            }
        }
    }
    boots
}

/// Durably stores the nodes' signatures over the snapshot that `claim` describes. Only afterwards may the snapshot
/// replace the start of the replicated log.
pub(crate) async fn store_signatures(member: &Member, claim: &Claim) -> Result<(), StoreFault> {
    let snapshots = member.snapshots.lock().evidence(claim).signatures;
    let evidence = v1::Gossip {
        boots: signer_boots(member, &snapshots),
        snapshots,
        ..v1::Gossip::default()
    };
    let record = vec![LocalOp::Put(
        SNAPSHOT_SIGNATURES_KEY.to_vec(),
        evidence.encode_to_vec().into(),
    )];
    member
        .store
        .local()
        .write_from_reserve(record, Durability::Synced)
        .await
}

/// Stores the signatures of this node's snapshot if it is newer than `stored_index`, as one from another node is. Returns the
/// index of the snapshot whose signatures are stored now.
pub(crate) async fn store_for_received_snapshot(member: &Member, stored_index: u64) -> u64 {
    let index = member.consensus.status().snapshot.filter(|index| *index > stored_index);
    let Some(claim) = index.and_then(|index| member.snapshots.lock().agreed_claim(index, member.roster.threshold))
    else {
        return stored_index;
    };
    match store_signatures(member, &claim).await {
        Ok(()) => claim.index,
        Err(fault) => {
            tracing::error!(%fault, "failed to store the signatures of a snapshot");
            stored_index
        }
    }
}

/// Loads the nodes' signatures on a Raft snapshot from this node's store into `collected`. Signatures that were made
/// under an earlier roster no longer count, because the nodes have signed again since.
pub(crate) fn load_signatures(
    store: &Store,
    (roster, provider): (&Roster, &dyn Provider),
    boots: &Boots,
    collected: &Mutex<SnapshotSignatures>,
) -> Result<(), StoreFault> {
    let stored = store.local().get(SNAPSHOT_SIGNATURES_KEY)?;
    // `store_signatures` encoded this record, so it is expected to decode.
    let stored = v1::Gossip::decode(stored.unwrap_or(Bytes::new())).unwrap_or_default();
    for statement in &stored.boots {
        boots.verify_and_cache(roster, provider, statement);
    }
    for signature in stored.snapshots {
        let node = u16::try_from(signature.node).unwrap_or_default();
        for key in boots.signing_keys(node, signature.boot_counter) {
            collected.lock().record(signature.clone(), roster, &key, provider);
        }
    }
    Ok(())
}
