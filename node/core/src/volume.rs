//! How many different secrets each key has asked this node for since the full hour: `context.secrets`.

use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;

/// Paths that are remembered, of one key and of all. Beyond that each request counts, so that a count is never too low.
const OF_ONE_MAX: usize = 16_384;
const OF_ALL_MAX: usize = 1 << 20;
/// Keys that are counted. Further ones get the highest count.
const KEYS_MAX: usize = 1 << 18;

#[derive(Default)]
pub(crate) struct Volume {
    hour: u64,
    paths: usize,
    of: BTreeMap<Hash, (u32, BTreeSet<[u8; 16]>)>,
}

impl Volume {
    /// The count of a key, after its request for a path.
    pub(crate) fn count(&mut self, key: &Hash, path: Option<&str>, now_ms: u64) -> u32 {
        let hour = now_ms / 3_600_000;
        if hour > self.hour {
            *self = Self {
                hour,
                ..Self::default()
            };
        }
        if self.of.len() >= KEYS_MAX && !self.of.contains_key(key) {
            return u32::MAX;
        }
        let (count, seen) = self.of.entry(*key).or_default();
        if let Some(path) = path
            .and_then(|path| sha256(path.as_bytes()).first_chunk().copied())
            .filter(|path| !seen.contains(path))
        {
            *count = count.saturating_add(1);
            if seen.len() < OF_ONE_MAX && self.paths < OF_ALL_MAX {
                seen.insert(path);
                self.paths += 1;
            }
        }
        *count
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_secret_counts_once_for_each_key_and_hour() {
        let mut volume = super::Volume::default();
        let asked = [(1, "a", 0), (1, "a", 1), (1, "b", 2), (2, "b", 3), (1, "b", 3_600_000)];
        assert_eq!(
            asked.map(|(key, path, ms)| volume.count(&[key; 32], Some(path), ms)),
            [1, 1, 2, 1, 1]
        );
    }
}
