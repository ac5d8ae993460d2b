//! Options for opening a store.

use std::fmt;
use std::sync::Arc;

use rand_core::CryptoRng;
use symbolon_crypto::provider::Aead;
use symbolon_crypto::secret::Secret;

use crate::limits::RESERVE_BYTES;

/// Options for opening a store.
pub struct Options {
    /// The node's master storage key, from which the keys that encrypt everything on its disk are derived. The node's
    /// root of trust unwraps it.
    pub state_key: Secret<32>,
    /// The implementation of AES-256-GCM.
    pub aead: Arc<dyn Aead + Send + Sync>,
    /// The random generator for the nonces with which stored values are encrypted.
    pub rng: Box<dyn CryptoRng + Send>,
    /// The disk space to keep in reserve, in bytes. Writes are rejected when less space is free.
    pub reserve_bytes: u64,
    /// Whether the database merges its tables in the background, which can take as much space again.
    pub may_compact: bool,
}

impl Options {
    /// Creates options that keep the default amount of disk space free. `state_key` is the master key for encrypting
    /// the store.
    #[must_use]
    pub fn new(state_key: Secret<32>, aead: Arc<dyn Aead + Send + Sync>, rng: Box<dyn CryptoRng + Send>) -> Self {
        Self {
            state_key,
            aead,
            rng,
            reserve_bytes: RESERVE_BYTES,
            may_compact: true,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("reserve_bytes", &self.reserve_bytes)
            .finish_non_exhaustive()
    }
}
