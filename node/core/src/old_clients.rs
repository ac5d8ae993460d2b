//! Clients whose builds know older formats than this one: operators see whom a change of the cluster would leave old.

use crate::machine::ViewAdapter;
use crate::member::{Member, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_state::{Fault, query};
use symbolon_wire::CLIENT_FORMATS;
use tokio::time::Instant;

/// A client that has not come with an old build for this long does not count any more.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Keys that are remembered: more than anybody looks through.
const KEYS_MAX: usize = 4_096;

/// Registered keys that came with an old build since this node booted, and when each did last.
#[derive(Default)]
pub(crate) struct OldClients(Mutex<BTreeMap<Hash, Instant>>);

impl OldClients {
    /// Notes a request of this key from a build that knows `formats`.
    pub(crate) fn note(&self, client_key: &Hash, formats: u32) {
        if formats >= CLIENT_FORMATS {
            return;
        }
        let mut keys = lock(&self.0);
        if keys.len() < KEYS_MAX || keys.contains_key(client_key) {
            keys.insert(*client_key, Instant::now());
        }
    }

    fn keys(&self) -> Vec<Hash> {
        let mut keys = lock(&self.0);
        keys.retain(|_, last| last.elapsed() < FORGOTTEN_AFTER);
        keys.keys().copied().collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.keys().len()
    }

    /// The principals that have these keys now.
    pub(crate) fn names(&self, member: &Member) -> Result<Vec<String>, Fault> {
        let reader = member.store.reader();
        let view = ViewAdapter::new(&reader);
        let now_ms = member.shown.load().log_time_ms;
        let mut names = BTreeSet::new();
        for key in self.keys() {
            let subject = query::principal_by_key(&view, &key, now_ms)?;
            names.extend(subject.map(|subject| subject.record.name));
        }
        Ok(names.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn old_builds_count_for_a_week_and_new_ones_never() {
        let old = OldClients::default();
        old.note(&[1; 32], CLIENT_FORMATS);
        old.note(&[2; 32], CLIENT_FORMATS - 1);
        old.note(&[3; 32], 0);
        assert_eq!(old.keys(), [[2; 32], [3; 32]]);
        tokio::time::advance(FORGOTTEN_AFTER / 2).await;
        old.note(&[3; 32], 0);
        tokio::time::advance(FORGOTTEN_AFTER / 2).await;
        assert_eq!(old.keys(), [[3; 32]]);
    }
}
