//! Reads this node's audit log once after each start, as a verifier would: a damaged entry is noticed now, and not when an
//! auditor needs it.

use crate::machine::ViewAdapter;
use crate::member::Member;
use crate::own_boots;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::merkle::leaf_hash;
use symbolon_store::AuditFault;
use symbolon_wire::audit;

/// The number of audit entries read in one batch, which is one tile of the Merkle tree.
const ENTRIES_PER_BATCH: u64 = 256;
/// The pause between two batches of entries while the node verifies its own audit log. It keeps the check of a long log
/// from slowing down requests.
const BATCH_PAUSE: Duration = Duration::from_millis(2);

/// Verifies all entries that were in this node's audit log at startup. A failure is reported in `status` and in
/// metrics.
pub(crate) async fn check(member: Arc<Member>) {
    if let Err(why) = verify_log(&member).await {
        tracing::error!(why, "this node's audit log does not verify");
        member.audit_witness.set_defect(why);
    }
}

async fn verify_log(member: &Member) -> Result<(), String> {
    let view = member.store.reader();
    let boots = own_boots::all(&member.local, &ViewAdapter::new(&view), member.node);
    let boots = boots.map_err(|fault| fault.to_string())?;
    let boots: BTreeSet<u64> = boots.iter().map(|boot| boot.boot_counter).collect();
    let end = member.audit.durable_size();
    let mut index = member.audit.first_database_index();
    let mut last_boot = 0;
    while index < end {
        // While this runs, old entries may move to the archive, which compares them itself.
        index = index.max(member.audit.first_database_index());
        let page = match member
            .audit
            .database_entries(index, ENTRIES_PER_BATCH.min(end.saturating_sub(index)))
        {
            Err(AuditFault::Forgotten { .. }) => continue,
            page => page,
        };
        let hashes = member.audit.hashes(index, ENTRIES_PER_BATCH);
        let page = page.map_err(|fault| fault.to_string())?;
        let hashes = hashes.map_err(|fault| fault.to_string())?;
        for (offset, leaf) in page.iter().enumerate() {
            last_boot = verify_entry(member.node, leaf, hashes.get(offset), &boots, last_boot)
                .map_err(|reason| format!("entry {index} {reason}"))?;
            index += 1;
        }
        if page.is_empty() && index < end {
            return Err(format!("entry {index} is missing"));
        }
        tokio::time::sleep(BATCH_PAUSE).await;
    }
    Ok(())
}

/// Verifies one audit entry, and returns the counter of the boot that wrote it. `last_boot` is that counter for the
/// previous entry.
fn verify_entry(
    node: u16,
    bytes: &Bytes,
    hash: Option<&Hash>,
    boots: &BTreeSet<u64>,
    last_boot: u64,
) -> Result<u64, &'static str> {
    if hash.is_some_and(|hash| *hash != leaf_hash(bytes)) {
        return Err("was changed");
    }
    let leaf = audit::decode(bytes.clone()).map_err(|_| "is damaged")?;
    if leaf.node != u32::from(node) {
        return Err("is another node's");
    }
    if !boots.contains(&leaf.boot_counter) {
        return Err("is from a boot that left no statement");
    }
    if leaf.boot_counter < last_boot {
        return Err("is from an earlier boot than the entry before it");
    }
    Ok(leaf.boot_counter)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use symbolon_wire::v1::AuditLeaf;

    #[test]
    fn an_entry_must_belong_to_this_node_and_to_one_of_its_boots_in_order() {
        let leaf = |node, boot_counter| {
            audit::encode(&AuditLeaf {
                node,
                boot_counter,
                ..AuditLeaf::default()
            })
        };
        let boots = BTreeSet::from([1, 2, 4]);
        let good = leaf(1, 2);
        assert_eq!(verify_entry(1, &good, Some(&leaf_hash(&good)), &boots, 2), Ok(2));
        for (leaf, hash, last, expected) in [
            (leaf(1, 2), Some([0; 32]), 2, "changed"),
            (leaf(2, 2), None, 2, "another node's"),
            (leaf(1, 3), None, 2, "no statement"),
            (leaf(1, 2), None, 4, "earlier boot"),
            (Bytes::from_static(b"\xff"), None, 0, "damaged"),
        ] {
            let reason = verify_entry(1, &leaf, hash.as_ref(), &boots, last).unwrap_err();
            assert!(reason.contains(expected), "{reason}");
        }
    }
}
