//! Stores the signatures over the snapshot that has replaced the start of this node's log. A lagging node accepts the
//! snapshot only with them, and one of the signers may fail permanently while this node restarts.

use crate::evidence::Boots;
use crate::member::Member;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_crypto::provider::Provider;
use symbolon_custody::snapshots::{Claim, Collected};
use symbolon_store::{LocalOp, Store};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// The key of the local record with the snapshot signatures and the boots that made them.
const SNAPSHOT_SIGNATURES_KEY: &[u8] = &[0x0e];

/// Returns the statements of the boots that made these signatures, as far as this node knows them.
pub(crate) fn signers(member: &Member, signed: &[v1::SnapshotSignature]) -> Vec<v1::BootKeys> {
    let mut boots: Vec<v1::BootKeys> = Vec::new();
    for signed in signed {
        let node = u16::try_from(signed.node).unwrap_or_default();
        for seen in member.boots_seen.of_boot(node, signed.boot_counter) {
            if !boots.contains(&seen.statement) {
                boots.push((*seen.statement).clone());
            }
        }
    }
    boots
}

/// Stores the signatures over a snapshot. Only then may it replace the log.
pub(crate) async fn keep(member: &Member, claim: &Claim) -> Result<(), StoreFault> {
    let snapshots = member.snapshots.lock().evidence(claim).signatures;
    let evidence = v1::Gossip {
        boots: signers(member, &snapshots),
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

/// Loads the stored signatures. Signatures for an earlier roster no longer count, because the nodes have signed again.
pub(crate) fn load(
    store: &Store,
    (roster, provider): (&Roster, &dyn Provider),
    boots: &Boots,
    collected: &Mutex<Collected>,
) -> Result<(), StoreFault> {
    let stored = store.local().get(SNAPSHOT_SIGNATURES_KEY)?;
    // It was encoded above.
    let stored = v1::Gossip::decode(stored.unwrap_or(Bytes::new())).unwrap_or_default();
    for statement in &stored.boots {
        boots.keep(roster, provider, statement);
    }
    for signed in stored.snapshots {
        let node = u16::try_from(signed.node).unwrap_or_default();
        if let Some(key) = boots.signing_key(node, signed.boot_counter) {
            collected.lock().take(signed, roster, &key, provider);
        }
    }
    Ok(())
}
