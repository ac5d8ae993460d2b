//! Clients that wait for changes: the limits on their number, and which changes wake them.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_wire::change::Target;
use tokio::sync::watch;

/// The maximum number of watches that may wait for changes under one client's public key. It is more than an agent
/// needs for its secrets, and less than the number of streams that a connection allows.
const WATCHERS_PER_KEY_MAX: usize = 64;
/// The maximum number of watches that wait on this node, for all clients together. Each takes about 10 KiB.
const WATCHERS_MAX: usize = 8_192;

/// One notification channel for each watched path or folder, so that a change wakes only the watches that it affects.
#[derive(Default)]
pub(crate) struct WatchNotifiers(Mutex<BTreeMap<String, watch::Sender<()>>>);

/// Returns the key under which the notification channel of a watched secret or folder is stored. A folder's key ends
/// with a slash, which no secret's path does.
fn key(target: &Target) -> String {
    match target {
        Target::Secret(path) => path.clone(),
        Target::Folder(path) => format!("{path}/"),
    }
}

impl WatchNotifiers {
    /// Subscribes to changes at `target`.
    pub(crate) fn subscribe(&self, target: &Target) -> watch::Receiver<()> {
        let mut notifiers = self.0.lock();
        notifiers.entry(key(target)).or_default().subscribe()
    }

    /// Unsubscribes from `target`. The last watch of a target removes its channel.
    pub(crate) fn unsubscribe(&self, target: &Target, receiver: watch::Receiver<()>) {
        let mut notifiers = self.0.lock();
        drop(receiver);
        let key = key(target);
        if notifiers.get(&key).is_some_and(|sender| sender.receiver_count() == 0) {
            notifiers.remove(&key);
        }
    }

    /// Wakes the watches of `path` and of all folders above it.
    pub(crate) fn wake(&self, path: &str) {
        let notifiers = self.0.lock();
        if notifiers.is_empty() {
            return;
        }
        let wake_key = |key: &str| {
            if let Some(sender) = notifiers.get(key) {
                sender.send_replace(());
            }
        };
        wake_key(path);
        wake_key("/");
        for (slash, _) in path.match_indices('/') {
            if let Some(folder) = path.get(..=slash) {
                wake_key(folder);
            }
        }
    }

    /// Wakes all watches, because anything may have changed.
    pub(crate) fn wake_all(&self) {
        self.0.lock().values().for_each(|sender| {
            sender.send_replace(());
        });
    }
}

/// Counts waiting watches, by client key.
#[derive(Default)]
pub(crate) struct Watchers(Mutex<BTreeMap<Hash, usize>>);

/// A guard that counts one waiting watch against the node's limits on concurrent watches, until it is dropped.
pub(crate) struct WatchSlot {
    watchers: Arc<Watchers>,
    key: Hash,
}

/// The limit that prevents another watch from waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WatchLimitReached {
    /// The client's key already has the maximum number of waiting watches.
    #[error("{WATCHERS_PER_KEY_MAX} watches of this key are already waiting")]
    PerKey,
    /// The node already has the maximum number of waiting watches for all clients together.
    #[error("{WATCHERS_MAX} watches are already waiting")]
    Total,
}

impl Watchers {
    /// Reserves a slot for a waiting watch of `client_key`. Fails if a limit is reached.
    pub(crate) fn acquire(self: &Arc<Self>, client_key: &Hash) -> Result<WatchSlot, WatchLimitReached> {
        self.acquire_with_limit(client_key, WATCHERS_PER_KEY_MAX)
    }

    /// Counts one more waiting watch for the client with `client_key`, until the returned slot is dropped. The client
    /// may have at most `per_key_max` waiting watches.
    pub(crate) fn acquire_with_limit(
        self: &Arc<Self>,
        client_key: &Hash,
        per_key_max: usize,
    ) -> Result<WatchSlot, WatchLimitReached> {
        let mut counts = self.0.lock();
        if counts.values().sum::<usize>() >= WATCHERS_MAX {
            return Err(WatchLimitReached::Total);
        }
        let key_count = counts.entry(*client_key).or_default();
        if *key_count >= per_key_max {
            return Err(WatchLimitReached::PerKey);
        }
        *key_count += 1;
        Ok(WatchSlot {
            watchers: Arc::clone(self),
            key: *client_key,
        })
    }
}

impl Drop for WatchSlot {
    fn drop(&mut self) {
        let mut counts = self.watchers.0.lock();
        if let Some(key_count) = counts.get_mut(&self.key) {
            *key_count = key_count.saturating_sub(1);
            if *key_count == 0 {
                counts.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(path: &str) -> Target {
        Target::Folder(path.to_owned())
    }

    #[test]
    fn a_change_wakes_who_watches_its_path_or_a_folder_above_it_and_nobody_else() {
        let notifiers = WatchNotifiers::default();
        let watched = [
            (Target::Secret("a/b/c".to_owned()), true),
            (folder("a/b"), true),
            (folder("a"), true),
            (folder(""), true),
            (Target::Secret("a/b".to_owned()), false),
            (folder("a/b/c"), false),
            (folder("b"), false),
        ];
        let receiver: Vec<_> = watched.iter().map(|(target, _)| notifiers.subscribe(target)).collect();
        notifiers.wake("a/b/c");
        for ((target, woken), receiver) in watched.iter().zip(&receiver) {
            assert_eq!(receiver.has_changed().unwrap(), *woken, "{target:?}");
        }
        for ((target, _), receiver) in watched.iter().zip(receiver) {
            notifiers.unsubscribe(target, receiver);
        }
        assert!(
            notifiers.0.lock().is_empty(),
            "a channel without receivers was not removed"
        );
    }

    #[test]
    fn places_are_bounded_for_one_key_and_for_all_and_come_back() {
        let watchers = Arc::new(Watchers::default());
        let key = |number: usize| {
            let mut key = [0; 32];
            key[..8].copy_from_slice(&number.to_be_bytes());
            key
        };
        let mut own_slots: Vec<WatchSlot> = (0..WATCHERS_PER_KEY_MAX)
            .map(|_| watchers.acquire(&key(0)).ok().unwrap())
            .collect();
        assert_eq!(watchers.acquire(&key(0)).err(), Some(WatchLimitReached::PerKey));
        own_slots.pop();
        own_slots.push(watchers.acquire(&key(0)).ok().unwrap());
        let others: Vec<WatchSlot> = (0..10_000)
            .filter_map(|number| watchers.acquire(&key(number)).ok())
            .collect();
        assert_eq!(own_slots.len() + others.len(), WATCHERS_MAX);
        assert_eq!(watchers.acquire(&key(20_000)).err(), Some(WatchLimitReached::Total));
        drop((own_slots, others));
        assert!(watchers.0.lock().is_empty());
    }
}
