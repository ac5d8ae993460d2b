//! Counts how many different secrets each key has requested from this node in the current clock hour. Policies see the
//! count as `context.secrets`.

use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;

/// The maximum number of requested secret paths that are remembered for one client key. Beyond this limit, each request
/// for another path counts as a new secret, so that the hourly count is never too low.
const PATHS_PER_KEY_MAX: usize = 16_384;
/// The maximum number of requested secret paths that this node remembers, for all clients together. It needs them to
/// count how many different secrets each client requests in an hour.
const PATHS_MAX: usize = 1 << 20;
/// The maximum number of client keys for which the node counts the different secrets requested in the current hour. For
/// any further key, policies see the highest possible count.
const KEYS_MAX: usize = 1 << 18;

/// The number of different secrets that each client key has requested in the current hour.
#[derive(Default)]
pub(crate) struct SecretsPerHour {
    hour: u64,
    stored_paths: usize,
    by_key: BTreeMap<Hash, (u32, BTreeSet<[u8; 16]>)>,
}

impl SecretsPerHour {
    /// Counts a request for the secret at `path`, if a path is given. Returns the number of different secrets that the
    /// client with the key fingerprint `key` has requested in this hour.
    pub(crate) fn count(&mut self, key: &Hash, path: Option<&str>, now_ms: u64) -> u32 {
        let hour = now_ms / 3_600_000;
        if hour > self.hour {
            *self = Self {
                hour,
                ..Self::default()
            };
        }
        if self.by_key.len() >= KEYS_MAX && !self.by_key.contains_key(key) {
            return u32::MAX;
        }
        let (count, seen) = self.by_key.entry(*key).or_default();
        if let Some(path) = path
            .and_then(|path| sha256(path.as_bytes()).first_chunk().copied())
            .filter(|path| !seen.contains(path))
        {
            *count = count.saturating_add(1);
            if seen.len() < PATHS_PER_KEY_MAX && self.stored_paths < PATHS_MAX {
                seen.insert(path);
                self.stored_paths += 1;
            }
        }
        *count
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_secret_counts_once_for_each_key_and_hour() {
        let mut volume = super::SecretsPerHour::default();
        let requests = [(1, "a", 0), (1, "a", 1), (1, "b", 2), (2, "b", 3), (1, "b", 3_600_000)];
        assert_eq!(
            requests.map(|(key, path, ms)| volume.count(&[key; 32], Some(path), ms)),
            [1, 1, 2, 1, 1]
        );
    }
}
