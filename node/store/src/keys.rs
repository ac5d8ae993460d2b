//! The layout of database keys on disk. Keys are not encrypted, so they hold ids and indices, but never names.
//!
//! ```text
//! log     index u64
//! state   generation u32 ‖ 1 ‖ record key
//!         generation u32 ‖ 2 ‖ index kind u8 ‖ HMAC(parent)[32] ‖ HMAC(name)[32]
//!         generation u32 ‖ 3                                                        how far it is applied
//! local   0                                                                         header
//!         1 ‖ slot u8
//!         2                                                                         generation of the state in force
//!         3 ‖ key                                                                   the node's own records
//!         4 ‖ key ‖ SHA-256(stored value)                                           their alternatives, after a restore
//! audit   1 ‖ index u64                                                             leaf
//!         2 ‖ tile level u8 ‖ tile index u64                                        full tile: 256 hashes
//!         3                                                                         latest checkpoint
//!         4                                                                         latest with t cosignatures
//!         5                                                                         first leaf that is kept, u64
//! chain   index u64
//! ```
//!
//! An incoming snapshot is written as a new generation of the state, so activating it changes only one value.

use symbolon_consensus::Slot;

/// The database key of the store's header, in the local key space. The header records which encryption keys have been
/// reserved for use.
pub(crate) const HEADER: &[u8] = &[0];
/// The database key, in the local key space, that stores which copy (generation) of the replicated state is active.
/// Each installed snapshot is a new generation.
pub(crate) const GENERATION: &[u8] = &[2];
/// The database key of the audit log's latest checkpoint, in the audit key space.
pub(crate) const CHECKPOINT: &[u8] = &[3];
/// The database key of the latest checkpoint that a threshold of nodes has cosigned, in the audit key space.
pub(crate) const COSIGNED_CHECKPOINT: &[u8] = &[4];
/// The database key that stores the index of the oldest retained audit leaf, in the audit key space.
pub(crate) const FIRST_RETAINED_LEAF: &[u8] = &[5];

const PART_RECORD: u8 = 1;
const PART_NAME: u8 = 2;
const PART_APPLIED: u8 = 3;

/// The length of the prefix before a replicated record's own key in its database key. The prefix is a 4-byte
/// generation, which increases with each installed snapshot, and a 1-byte tag.
pub(crate) const RECORD_PREFIX_BYTES: usize = 5;

/// Returns the prefix of the database keys of a local record's alternatives. They are encrypted under the record's key.
pub(crate) fn alternatives(key: &[u8]) -> Vec<u8> {
    [&[4], key].concat()
}

pub(crate) fn index(index: u64) -> Vec<u8> {
    index.to_be_bytes().to_vec()
}

/// Returns the index in the last 8 bytes of the database key of a Raft log entry ([`index`]) or an audit log entry
/// ([`leaf`]).
pub(crate) fn index_of(key: &[u8]) -> Option<u64> {
    key.last_chunk::<8>().map(|bytes| u64::from_be_bytes(*bytes))
}

/// A database key that sorts after the key of every log index, for use as the end of a range.
pub(crate) const INDEX_END: &[u8] = &[0xff; 9];

pub(crate) fn record(generation: u32, key: &[u8]) -> Vec<u8> {
    state_key(generation, PART_RECORD, &[key])
}

pub(crate) fn name(generation: u32, kind: u8, parent: &[u8; 32], name: &[u8; 32]) -> Vec<u8> {
    state_key(generation, PART_NAME, &[&[kind], parent, name])
}

pub(crate) fn names_prefix(generation: u32, kind: u8, parent: &[u8; 32]) -> Vec<u8> {
    state_key(generation, PART_NAME, &[&[kind], parent])
}

pub(crate) fn applied(generation: u32) -> Vec<u8> {
    state_key(generation, PART_APPLIED, &[])
}

/// Returns the prefix of all database keys in one copy (generation) of the replicated state. Each installed snapshot is
/// a new generation.
pub(crate) fn generation(generation: u32) -> Vec<u8> {
    generation.to_be_bytes().to_vec()
}

/// Builds a database key of the replicated state. `generation` selects the copy of the state, and increases with each
/// installed snapshot. `part` is a `PART_` tag: record, name index or applied position.
fn state_key(generation: u32, part: u8, rest: &[&[u8]]) -> Vec<u8> {
    let rest_bytes: usize = rest.iter().map(|piece| piece.len()).sum();
    let mut key = Vec::with_capacity(rest_bytes.saturating_add(RECORD_PREFIX_BYTES));
    key.extend_from_slice(&generation.to_be_bytes());
    key.push(part);
    for piece in rest {
        key.extend_from_slice(piece);
    }
    key
}

pub(crate) fn slot(slot: Slot) -> Vec<u8> {
    vec![1, slot as u8]
}

pub(crate) fn local(key: &[u8]) -> Vec<u8> {
    [&[3], key].concat()
}

pub(crate) fn leaf(index: u64) -> Vec<u8> {
    [[1].as_slice(), &index.to_be_bytes()].concat()
}

pub(crate) fn tile(level: u8, index: u64) -> Vec<u8> {
    let mut key = vec![2, level];
    key.extend_from_slice(&index.to_be_bytes());
    key
}

/// Returns the smallest database key that sorts after all keys that begin with `prefix`. The prefix must not be empty.
pub(crate) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    // The prefix consists only of 0xff bytes, so it cannot be incremented. Use a longer run of them as the end.
    vec![u8::MAX; prefix.len().saturating_add(1)]
}

/// Returns the smallest database key that sorts after `key`.
pub(crate) fn after(key: &[u8]) -> Vec<u8> {
    let mut next = key.to_vec();
    next.push(0);
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_after_a_prefix_is_the_first_beyond_it() {
        assert_eq!(after_prefix(&[1, 2]), [1, 3]);
        assert_eq!(after_prefix(&[1, 0xff]), [2]);
        assert!(after_prefix(&[0xff]).as_slice() > &[0xff, 0xfe][..]);
    }

    #[test]
    fn parts_of_a_generation_do_not_overlap() {
        let record = record(7, &[0xff; 8]);
        let name = name(7, 0, &[0; 32], &[0; 32]);
        assert!(record < name && name < applied(7) && applied(7) < generation(8));
    }
}
