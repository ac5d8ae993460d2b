//! Keeps values in memory for as long as the nodes confirm that they are current, and that this client may read them.
//!
//! One watch serves each folder, because nodes allow only 64 watches for each key.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use symbolon_client::renewal::DENIED_PAUSE;
use symbolon_client::{Client, Code, Error, Rights, Watch};
use symbolon_crypto::secret::SecretBytes;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::config::{NoticeHandler, Setup};
use crate::connection::lock;
use symbolon_client::Moment;

/// The longest time for which a value is kept. Policies that depend on the time change their answer without notice.
const LIFETIME_MAX: Duration = Duration::from_secs(300);
/// How long values are served after their watch has last advanced. An idle watch advances every 20 s.
const UNCONFIRMED_TIME_MAX: Duration = Duration::from_secs(28);
/// The most by which the time that nodes report lags behind, because their log advances it in steps.
const LOG_TIME_LAG_MS: u64 = 2_000;
/// How often the position of a watch is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often expired entries are wiped from memory.
const PURGE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause before a watch that has failed is started again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum total size of a folder's entries. Beyond it, all are dropped.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// The memory in bytes that an entry takes in addition to its value.
const ENTRY_OVERHEAD_BYTES: usize = 1024;

/// The version and the value of a secret.
pub(crate) type VersionedValue = (u64, Arc<SecretBytes>);

struct Entry {
    value: VersionedValue,
    requested: Moment,
    /// The time from the request until the version expires.
    time_to_expiry: Duration,
}

impl Entry {
    /// Returns whether the entry may still be served, if `silence` does not count towards [`LIFETIME_MAX`].
    fn is_alive(&self, silence: Duration) -> bool {
        let age = self.requested.age();
        age < self.time_to_expiry && age.saturating_sub(silence) < LIFETIME_MAX
    }
}

#[derive(Default)]
struct FolderState {
    /// The entries by path, and then by the purpose of their read.
    entries: HashMap<String, HashMap<String, Entry>>,
    /// The size of all entries that were added since the last time that there were none.
    added_bytes: usize,
    /// The paths whose metadata the client may not read. Asking again would only add denials to the audit log.
    uncacheable: HashSet<String>,
    /// A number that grows whenever entries are dropped. A read that overlaps with that is not cached.
    generation: u64,
    /// When the watch last advanced, or `None` while there is no watch.
    confirmed: Option<Moment>,
    /// Whether the cache was stopped. Its watch may still set `confirmed` once, on another thread.
    is_stopped: bool,
}

struct Folder {
    prefix: String,
    /// How long after the last confirmation values are served if the nodes do not answer.
    offline_limit: Duration,
    state: Mutex<FolderState>,
}

impl Folder {
    /// Drops the entries for `path`, or all.
    fn invalidate(&self, path: Option<&str>) {
        let mut state = lock(&self.state);
        state.generation += 1;
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::CacheKeepsInvalidated.on() {
            return;
        }
        match path {
            Some(path) => drop(state.entries.remove(path)),
            None => (state.entries, state.added_bytes, state.uncacheable) = Default::default(),
        }
    }

    fn is_within_offline_limit(&self, state: &FolderState) -> bool {
        state.confirmed.is_some_and(|moment| moment.age() < self.offline_limit)
    }

    async fn start_watch(&self, cluster: &Client) -> Result<Watch, Error> {
        let start = Moment::now();
        let target = if self.prefix.is_empty() { "/" } else { &self.prefix };
        let watch = cluster.watch(target, None).await?;
        self.invalidate(None);
        lock(&self.state).confirmed = Some(start);
        Ok(watch)
    }

    /// Applies the changes that `watch` reports, until it fails.
    async fn follow(&self, mut watch: Watch, on_notice: &NoticeHandler) -> Error {
        let (mut last_purge, mut is_outage_reported) = (Moment::now(), false);
        loop {
            let position = watch.position();
            match timeout(CHECK_INTERVAL, watch.next()).await {
                Ok(Ok(change)) => self.invalidate(Some(&change.path)),
                // Afterwards, the watch reports what has changed meanwhile.
                Ok(Err(error)) if error.is_outage() && self.is_within_offline_limit(&lock(&self.state)) => {
                    if !std::mem::replace(&mut is_outage_reported, true) {
                        let (prefix, seconds) = (&self.prefix, self.offline_limit.as_secs());
                        on_notice(&format!(
                            "the cached values of {prefix} are served for up to {seconds} s of this outage: {}",
                            error.message
                        ));
                    }
                }
                Ok(Err(error)) => return error,
                Err(_) => {}
            }
            let mut state = lock(&self.state);
            if watch.position() != position {
                state.confirmed = Some(Moment::now());
                is_outage_reported = false;
            }
            if last_purge.age() > PURGE_INTERVAL {
                last_purge = Moment::now();
                state.entries.retain(|_, entries| {
                    entries.retain(|_, entry| entry.is_alive(self.offline_limit));
                    !entries.is_empty()
                });
            }
        }
    }

    async fn keep_current(self: Arc<Self>, cluster: Client, mut watch: Result<Watch, Error>, on_notice: NoticeHandler) {
        let mut is_reported = false;
        loop {
            is_reported &= watch.is_err();
            let error = match watch {
                Ok(watch) => self.follow(watch, &on_notice).await,
                Err(error) => error,
            };
            lock(&self.state).confirmed = None;
            self.invalidate(None);
            if !std::mem::replace(&mut is_reported, true) {
                on_notice(&format!(
                    "{} is not cached while it cannot be watched: {}",
                    self.prefix, error.message
                ));
            }
            // Each denied attempt is an entry in the audit log.
            sleep(match error.code {
                Code::UnknownKey => DENIED_PAUSE,
                _ if error.is_denial() => LIFETIME_MAX,
                _ => RETRY_INTERVAL,
            })
            .await;
            watch = self.start_watch(&cluster).await;
        }
    }
}

/// The cached folders of one connection. Dropping it ends their watches.
#[derive(Default)]
pub(crate) struct Cache {
    folders: Vec<Arc<Folder>>,
    tasks: Mutex<JoinSet<()>>,
}

/// The permission to cache the result of a read that has not begun yet.
pub(crate) struct Ticket {
    folder: Arc<Folder>,
    generation: u64,
    requested: Moment,
}

impl Cache {
    /// Starts watching the cached folders, and the client's permissions.
    pub(crate) async fn start(cluster: &Client, setup: &Setup) -> Self {
        let (prefixes, on_notice) = (&setup.cached_folders, &setup.on_notice);
        let mut cache = Self::default();
        if prefixes.is_empty() {
            return cache;
        }
        cache.folders.extend(prefixes.iter().map(|prefix| {
            Arc::new(Folder {
                prefix: prefix.clone(),
                offline_limit: setup.offline_limit,
                state: Mutex::default(),
            })
        }));
        let rights = cluster.rights().await;
        lock(&cache.tasks).spawn(follow_rights(rights, cache.folders.clone()));
        let starts: Vec<_> = cache.folders.iter().map(|folder| folder.start_watch(cluster)).collect();
        for (folder, watch) in cache.folders.iter().zip(join_all(starts).await) {
            let task = Arc::clone(folder).keep_current(cluster.clone(), watch, Arc::clone(on_notice));
            lock(&cache.tasks).spawn(task);
        }
        cache
    }

    /// Ends the watches, and drops all values.
    pub(crate) fn stop(&self) {
        lock(&self.tasks).abort_all();
        for folder in &self.folders {
            lock(&folder.state).is_stopped = true;
            folder.invalidate(None);
        }
    }

    fn folder_of(&self, path: &str) -> Option<&Arc<Folder>> {
        let folders = self.folders.iter().filter(|folder| path.starts_with(&folder.prefix));
        folders.max_by_key(|folder| folder.prefix.len())
    }

    /// Returns whether the secret at `path` is not cached, although the option names that very path as a folder.
    pub(crate) fn is_mistaken_for_folder(&self, path: &str) -> bool {
        let is_named = |folder: &Arc<Folder>| folder.prefix.strip_suffix('/') == Some(path);
        self.folders.iter().any(is_named) && self.folder_of(path).is_none()
    }

    pub(crate) fn get(&self, path: &str, purpose: &str) -> Option<VersionedValue> {
        let state = lock(&self.folder_of(path)?.state);
        let entry = state.entries.get(path)?.get(purpose)?;
        let is_confirmed = state
            .confirmed
            .is_some_and(|moment| moment.age() < UNCONFIRMED_TIME_MAX);
        #[cfg(feature = "sabotage")]
        let is_confirmed = is_confirmed || symbolon_sabotage::Bug::CacheServesUnwatched.on();
        if !is_confirmed {
            drop(state);
            return self.get_during_outage(path, purpose);
        }
        let is_expired = !entry.is_alive(Duration::ZERO);
        #[cfg(feature = "sabotage")]
        let is_expired = is_expired && !symbolon_sabotage::Bug::CacheServesExpired.on();
        (!is_expired).then(|| entry.value.clone())
    }

    /// Returns a value that was cached when the nodes last answered, unless the offline limit has passed since.
    pub(crate) fn get_during_outage(&self, path: &str, purpose: &str) -> Option<VersionedValue> {
        let folder = self.folder_of(path)?;
        let state = lock(&folder.state);
        let entry = state.entries.get(path)?.get(purpose)?;
        (folder.is_within_offline_limit(&state) && entry.is_alive(state.confirmed?.age())).then(|| entry.value.clone())
    }

    /// Returns a ticket for a read of `path`, if that is in a folder which is being watched.
    pub(crate) fn ticket(&self, path: &str) -> Option<Ticket> {
        let folder = self.folder_of(path)?;
        let state = lock(&folder.state);
        state
            .confirmed
            .filter(|_| !state.is_stopped && !state.uncacheable.contains(path))
            .map(|_| Ticket {
                folder: Arc::clone(folder),
                generation: state.generation,
                requested: Moment::now(),
            })
    }

    /// Drops the entries for `path`.
    pub(crate) fn invalidate(&self, path: &str) {
        self.folder_of(path).inspect(|folder| folder.invalidate(Some(path)));
    }

    /// Drops the entries for `path`, if there are any. Otherwise, reads that are under way may still be cached.
    pub(crate) fn forget(&self, path: &str) {
        if self
            .folder_of(path)
            .is_some_and(|folder| lock(&folder.state).entries.contains_key(path))
        {
            self.invalidate(path);
        }
    }

    /// Drops the entries for `path` after a fresh read, and keeps earlier reads from being cached. Returns a ticket for
    /// that read, which is outdated if its own `ticket` was.
    pub(crate) fn supersede(&self, path: &str, ticket: Option<Ticket>) -> Option<Ticket> {
        self.invalidate(path);
        ticket.map(|ticket| Ticket {
            generation: ticket.generation + 1,
            ..ticket
        })
    }

    /// Drops all entries. The watches continue.
    pub(crate) fn clear(&self) {
        self.folders.iter().for_each(|folder| folder.invalidate(None));
    }
}

async fn follow_rights(mut rights: Rights, folders: Vec<Arc<Folder>>) {
    loop {
        rights.next_change().await;
        folders.iter().for_each(|folder| folder.invalidate(None));
    }
}

impl Ticket {
    /// Caches a `value` that was just read. Its expiry causes no change, so that comes from the metadata. Without the
    /// permission to read the metadata, the watch would report no changes either.
    pub(crate) async fn store(
        self,
        cluster: &Client,
        (path, purpose): (&str, &str),
        value: VersionedValue,
    ) -> Result<(), Error> {
        let metadata = cluster.metadata(path).await.inspect_err(|error| {
            if error.is_denial() {
                lock(&self.folder.state).uncacheable.insert(path.to_owned());
            }
        })?;
        let Some(version) = metadata.versions.iter().find(|version| version.version == value.0) else {
            return Ok(());
        };
        let time_to_expiry = match version.expires_ms {
            0 => Duration::MAX,
            expires_ms => {
                Duration::from_millis(expires_ms.saturating_sub(cluster.ask_the_time().await + LOG_TIME_LAG_MS))
            }
        };
        self.insert(path, purpose, value, time_to_expiry);
        Ok(())
    }

    /// Adds the entry, unless something in its folder was invalidated during the read.
    fn insert(self, path: &str, purpose: &str, value: VersionedValue, time_to_expiry: Duration) {
        let mut state = lock(&self.folder.state);
        let is_outdated = state.generation != self.generation;
        #[cfg(feature = "sabotage")]
        let is_outdated = is_outdated && !symbolon_sabotage::Bug::CacheStoresOutdatedRead.on();
        if is_outdated {
            return;
        }
        if state.added_bytes > BYTES_MAX {
            (state.entries, state.added_bytes) = Default::default();
        }
        state.added_bytes += value.1.expose().len() + ENTRY_OVERHEAD_BYTES;
        let entry = Entry {
            value,
            requested: self.requested,
            time_to_expiry,
        };
        state
            .entries
            .entry(path.to_owned())
            .or_default()
            .insert(purpose.to_owned(), entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "prod/key";

    /// Returns a cache with one watched folder, which holds an entry for [`PATH`].
    fn filled_cache(lifetime: Duration) -> Cache {
        filled_offline_cache(lifetime, Duration::ZERO)
    }

    fn filled_offline_cache(lifetime: Duration, offline_limit: Duration) -> Cache {
        let state = FolderState {
            confirmed: Some(Moment::now()),
            ..FolderState::default()
        };
        let folder = Folder {
            prefix: "prod/".to_owned(),
            offline_limit,
            state: Mutex::new(state),
        };
        let cache = Cache {
            folders: vec![Arc::new(folder)],
            tasks: Mutex::default(),
        };
        finish_read(cache.ticket(PATH).unwrap(), lifetime);
        cache
    }

    fn finish_read(ticket: Ticket, lifetime: Duration) {
        ticket.insert(PATH, "why", (1, Arc::new(SecretBytes::copy_from(b"value"))), lifetime);
    }

    #[test]
    fn an_entry_is_served_only_for_its_purpose_and_while_it_is_confirmed() {
        let cache = filled_cache(LIFETIME_MAX);
        assert!(cache.get(PATH, "why").is_some() && cache.get(PATH, "").is_none());
        assert!(cache.ticket("production/key").is_none());
        lock(&cache.folders[0].state).confirmed = None;
        assert!(cache.get(PATH, "why").is_none() && cache.ticket(PATH).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_value_outlasts_an_outage_until_the_offline_limit_or_its_expiry() {
        let seconds = Duration::from_secs;
        for (time_to_expiry, offline_s, last_served_s) in [
            (Duration::MAX, 0, 27),
            (Duration::MAX, 900, 899),
            (seconds(400), 900, 399),
        ] {
            let cache = filled_offline_cache(time_to_expiry, seconds(offline_s));
            sleep(seconds(last_served_s)).await;
            assert!(cache.get(PATH, "why").is_some() && cache.get(PATH, "").is_none());
            sleep(seconds(1)).await;
            assert!(cache.get(PATH, "why").is_none() && cache.get_during_outage(PATH, "why").is_none());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_value_that_was_too_old_before_an_outage_is_not_served_during_it() {
        let cache = filled_offline_cache(Duration::MAX, Duration::from_secs(900));
        sleep(LIFETIME_MAX + Duration::from_secs(1)).await;
        lock(&cache.folders[0].state).confirmed = Some(Moment::now());
        sleep(UNCONFIRMED_TIME_MAX).await;
        assert!(cache.get(PATH, "why").is_none());
    }

    #[test]
    fn a_stopped_cache_stays_empty() {
        let cache = filled_cache(LIFETIME_MAX);
        cache.stop();
        lock(&cache.folders[0].state).confirmed = Some(Moment::now());
        assert!(cache.get(PATH, "why").is_none() && cache.ticket(PATH).is_none());
    }

    #[test]
    fn a_cleared_cache_is_empty_and_fills_again() {
        let cache = filled_cache(LIFETIME_MAX);
        cache.clear();
        assert!(cache.get(PATH, "why").is_none());
        finish_read(cache.ticket(PATH).unwrap(), LIFETIME_MAX);
        assert!(cache.get(PATH, "why").is_some());
    }

    #[test]
    fn an_expired_entry_is_not_served() {
        assert!(filled_cache(Duration::ZERO).get(PATH, "why").is_none());
    }

    #[test]
    fn a_change_drops_the_entry_and_the_reads_in_progress() {
        for changed_path in [Some(PATH), None] {
            let cache = filled_cache(LIFETIME_MAX);
            let ticket = cache.ticket(PATH).unwrap();
            cache.folders[0].invalidate(changed_path);
            finish_read(ticket, LIFETIME_MAX);
            assert!(cache.get(PATH, "why").is_none());
        }
    }

    #[test]
    fn each_seeded_bug_is_found_by_its_test_here() {
        symbolon_sabotage::caught_in(file!());
    }
}
