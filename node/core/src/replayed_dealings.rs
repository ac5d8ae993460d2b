//! Keeps the dealings that a starting node replays on its disk, until their fragments are stored.
//!
//! The state keeps a sealing session until all nodes have confirmed their fragments, and a restored node did that before it
//! lost its disk. So the replay removes the session again, and a crash must not lose the copy that waits in memory. Every
//! start keeps them, because a node cannot tell that its disk was rolled back.

use crate::fragments::AppliedDealing;
use bytes::Bytes;
use prost::Message;
use std::sync::atomic::{AtomicU64, Ordering};
use symbolon_consensus::{StoreFault, WriteKind};
use symbolon_crypto::Hash;
use symbolon_state::Effect;
use symbolon_store::{LocalOp, LocalRecords};
use symbolon_wire::ids::SecretId;

/// How the keys of the local records begin. The dealing's log index follows.
const KEY_PREFIX: &[u8] = &[0x0f, 5];

#[derive(Message)]
struct DealingRecord {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(bytes = "bytes", tag = "2")]
    secret: Bytes,
    #[prost(uint64, tag = "3")]
    version: u64,
    #[prost(bytes = "bytes", tag = "4")]
    session_id: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    session: Bytes,
}

fn key_of(index: u64) -> Vec<u8> {
    [KEY_PREFIX, &index.to_be_bytes()].concat()
}

fn decode(bytes: Bytes) -> Option<AppliedDealing> {
    let record = DealingRecord::decode(bytes).ok()?;
    Some(AppliedDealing {
        index: record.index,
        secret: SecretId::parse(&record.secret).ok()?,
        version: record.version,
        session: Some((Hash::try_from(&record.session_id[..]).ok()?, record.session)),
    })
}

/// The replayed dealings whose fragments are not stored yet.
pub(crate) struct ReplayedDealings {
    local: LocalRecords,
    /// The highest log index that may have a record, so that later writes cost nothing.
    last_index: AtomicU64,
}

impl ReplayedDealings {
    pub(crate) fn new(local: LocalRecords) -> Self {
        Self {
            local,
            last_index: AtomicU64::new(0),
        }
    }

    /// Records the dealing of `effect`, if it has one. Call this before its batch is committed, so that the write-ahead log
    /// has the record first.
    pub(crate) fn add(&self, effect: &Effect) {
        let Effect::Dealt {
            index,
            secret,
            version,
            session: Some((session_id, session)),
        } = effect
        else {
            return;
        };
        let record = DealingRecord {
            index: *index,
            secret: Bytes::copy_from_slice(secret.bytes()),
            version: *version,
            session_id: Bytes::copy_from_slice(session_id),
            session: session.clone(),
        };
        self.last_index.fetch_max(*index, Ordering::SeqCst);
        if let Err(fault) = self.local.write_now_as(
            WriteKind::Replicated,
            vec![LocalOp::Put(key_of(*index), record.encode_to_vec().into())],
        ) {
            tracing::warn!(%fault, index, "a restart may lose a replayed fragment, which other nodes must then repair");
        }
    }

    /// Returns the recorded dealings up to the index `applied`. Later ones will be applied again.
    pub(crate) fn load(&self, applied: u64) -> Result<Vec<AppliedDealing>, StoreFault> {
        let mut dealings = Vec::new();
        for (_, bytes) in self.local.scan(KEY_PREFIX, None, usize::MAX)? {
            let Some(dealing) = decode(bytes) else {
                tracing::error!(
                    "the record of a replayed fragment is damaged, so other nodes must repair that fragment"
                );
                continue;
            };
            self.last_index.fetch_max(dealing.index, Ordering::SeqCst);
            dealings.push(dealing);
        }
        dealings.retain(|dealing| dealing.index <= applied);
        Ok(dealings)
    }

    /// Returns the key to delete together with storing the fragment of `dealing`, if it may have a record.
    pub(crate) fn key_to_delete(&self, dealing: &AppliedDealing) -> Option<Vec<u8>> {
        let may_have_record = dealing.session.is_some() && dealing.index <= self.last_index.load(Ordering::SeqCst);
        may_have_record.then(|| key_of(dealing.index))
    }
}
