//! Keeps the audit entries of applied changes on disk until the audit log has them. A node does not apply a change again after
//! a crash, so entries that waited only in memory would be lost.
//!
//! They are written before the state, to the same write-ahead log, so they need no sync of their own.

use prost::Message;
use symbolon_store::{LocalOp, LocalRecords, StoreFault};
use symbolon_wire::v1;

/// How the key of each record begins. The log index of its last change follows.
const KEY_PREFIX: &[u8] = &[0x0f, 6];
/// The number of records that are read at a time.
const PAGE_SIZE: usize = 64;

#[derive(Message)]
struct OutboxRecord {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<v1::AuditLeaf>,
}

fn key(index: u64) -> Vec<u8> {
    [KEY_PREFIX, &index.to_be_bytes()].concat()
}

/// Stores the entries of one batch of changes, and returns them.
pub(crate) fn store(local: &LocalRecords, entries: Vec<v1::AuditLeaf>) -> Result<Vec<v1::AuditLeaf>, StoreFault> {
    let record = OutboxRecord { entries };
    if let Some(last) = record.entries.last() {
        local.write_now_from_reserve(vec![LocalOp::Put(key(last.state_index), record.encode_to_vec().into())])?;
    }
    Ok(record.entries)
}

/// Returns the entries that an earlier process has left. Those after the log index `applied` are dropped, because their
/// changes will be applied again.
pub(crate) fn recover(local: &LocalRecords, applied: u64) -> Result<Vec<v1::AuditLeaf>, StoreFault> {
    remove(local, applied, u64::MAX)?;
    let mut entries = Vec::new();
    for (_, value) in local.scan(KEY_PREFIX, None, usize::MAX)? {
        entries.extend(
            OutboxRecord::decode(value)
                .map_err(|_| StoreFault::Corrupt {
                    what: "record of waiting audit entries",
                    kind: 0x0f,
                })?
                .entries,
        );
    }
    Ok(entries)
}

/// Removes the batches that end after the log index `after`, and at or before `until`.
pub(crate) fn remove(local: &LocalRecords, after: u64, until: u64) -> Result<(), StoreFault> {
    let (mut after, until) = (key(after), key(until));
    loop {
        let page = local.scan(KEY_PREFIX, Some(&after), PAGE_SIZE)?;
        let keys: Vec<_> = page
            .into_iter()
            .map(|(key, _)| key)
            .filter(|key| *key <= until)
            .collect();
        let Some(last) = keys.last() else { return Ok(()) };
        after.clone_from(last);
        local.write_now_from_reserve(keys.into_iter().map(LocalOp::Delete).collect())?;
    }
}
