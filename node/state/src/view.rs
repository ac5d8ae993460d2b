//! The storage interface: what the state machine and queries may read, and what the state machine may write. An entry
//! sees the writes of earlier entries in the same batch. Names are passed in plaintext; storage keeps them under a
//! keyed hash.

use bytes::Bytes;
use prost::Message;

/// A fatal error: storage failed, or holds data that the state machine did not write. The node stops serving rather
/// than skip anything.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The replicated state could not be read from storage.
    #[error("state could not be read: {what}")]
    Read {
        /// The error message from storage.
        what: String,
    },
    /// A stored record of the replicated state cannot be decoded.
    #[error("a record of kind {kind:#04x} does not decode")]
    Corrupt {
        /// The record's kind, which is the first byte of its key.
        kind: u8,
    },
    /// An invariant of the state machine does not hold.
    #[error("state breaks its own rule: {rule}")]
    InvariantViolated {
        /// The violated invariant.
        rule: &'static str,
    },
    /// The cluster uses a feature level that this build does not know: it is older than the other nodes' builds.
    #[error(
        "feature level {in_force} is in force, and this build knows levels up to {known}: run a build that knows level {in_force}, \
         as the other nodes do (`symbolon status --wide` shows their builds)"
    )]
    NewerLevel {
        /// The cluster's current feature level.
        in_force: u32,
        /// The highest feature level that this build supports.
        known: u32,
    },
}

/// Read access to the replicated state: its key-value records, and the index that looks up secrets, folders and
/// principals by name.
pub trait View {
    /// Returns the record under `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault>;
    /// Returns at most `limit` records under `prefix`, sorted by key and starting strictly after `after`.
    fn scan(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Bytes)>, Fault>;
    /// Looks up the name of a secret, folder or principal. `kind` selects which of the three, and `parent` is the
    /// tenant or folder in which the name is unique.
    fn name_get(&self, kind: u8, parent: &[u8], name: &[u8]) -> Result<Option<Bytes>, Fault>;
    /// Lists at most `limit` names of secrets, folders or principals, as `kind` selects, within the tenant or folder
    /// `parent`. They are sorted, and start strictly after `after`.
    fn names(
        &self,
        kind: u8,
        parent: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, Fault>;
}

/// Write access to the replicated state while one log entry is applied: its key-value records, and the index that looks
/// them up by name.
pub trait Records: View {
    /// Writes a key-value record of the replicated state.
    fn put(&mut self, key: Vec<u8>, value: Bytes);
    /// Removes a record.
    fn delete(&mut self, key: Vec<u8>);
    /// Stores `value` under the name of a secret, folder or principal. `kind` selects which of the three, and `parent`
    /// is the tenant or folder in which the name is unique.
    fn name_put(&mut self, kind: u8, parent: &[u8], name: &[u8], value: Bytes);
    /// Removes the name of a secret, folder or principal from the index of names.
    fn name_delete(&mut self, kind: u8, parent: &[u8], name: &[u8]);
}

/// Reads and decodes the record under `key`.
pub(crate) fn load<M: Message + Default>(view: &(impl View + ?Sized), key: &[u8]) -> Result<Option<M>, Fault> {
    view.get(key)?.map(|bytes| decode(key, bytes)).transpose()
}

/// Decodes a record. Records that the state machine wrote always decode.
pub(crate) fn decode<M: Message + Default>(key: &[u8], bytes: Bytes) -> Result<M, Fault> {
    M::decode(bytes).map_err(|_| Fault::Corrupt {
        kind: key.first().copied().unwrap_or_default(),
    })
}

/// Encodes `message` as protobuf, and writes it to the replicated state under `key`.
pub(crate) fn store(records: &mut (impl Records + ?Sized), key: Vec<u8>, message: &impl Message) {
    records.put(key, message.encode_to_vec().into());
}
