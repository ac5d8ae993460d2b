//! Tracks clients whose builds know only older formats, so that operators can see which clients a change of the cluster
//! would leave behind.

use crate::machine::ViewAdapter;
use crate::member::Member;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_state::{Fault, query};
use symbolon_wire::CLIENT_FORMATS;
use tokio::time::Instant;

/// How long a client is remembered after it last connected with an old build.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// The maximum number of client keys that are remembered for using an old build. It is more than anybody would review.
const KEYS_MAX: usize = 4_096;

/// The keys of registered clients that have connected with an outdated build since this node booted. Each has the time
/// of its last such connection.
#[derive(Default)]
pub(crate) struct OldClients(Mutex<BTreeMap<Hash, Instant>>);

impl OldClients {
    /// Records a request from `client_key` if its build is outdated. `formats` is the newest format version that the
    /// build supports.
    pub(crate) fn record(&self, client_key: &Hash, formats: u32) {
        if formats >= CLIENT_FORMATS {
            return;
        }
        let mut keys = self.0.lock();
        if keys.len() < KEYS_MAX || keys.contains_key(client_key) {
            keys.insert(*client_key, Instant::now());
        }
    }

    fn keys(&self) -> Vec<Hash> {
        let mut keys = self.0.lock();
        keys.retain(|_, last| last.elapsed() < RETENTION);
        keys.keys().copied().collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.keys().len()
    }

    /// Returns the names of the principals that recently connected with an old client build, one that knows only older
    /// formats.
    pub(crate) fn names(&self, member: &Member) -> Result<Vec<String>, Fault> {
        let reader = member.store.reader();
        let view = ViewAdapter::new(&reader);
        let now_ms = member.published.load().log_time_ms;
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
        let old_clients = OldClients::default();
        old_clients.record(&[1; 32], CLIENT_FORMATS);
        old_clients.record(&[2; 32], CLIENT_FORMATS - 1);
        old_clients.record(&[3; 32], 0);
        assert_eq!(old_clients.keys(), [[2; 32], [3; 32]]);
        tokio::time::advance(RETENTION / 2).await;
        old_clients.record(&[3; 32], 0);
        tokio::time::advance(RETENTION / 2).await;
        assert_eq!(old_clients.keys(), [[3; 32]]);
    }
}
