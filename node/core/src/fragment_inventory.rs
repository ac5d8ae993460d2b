//! Checks whether this node holds its own fragment of every version. After its disk was restored, or a snapshot
//! replaced log entries, some fragments no longer belong to any version and are erased. Others are missing. Those are
//! decrypted and stored if their sealing sessions still exist, and the other nodes repair the rest.

use crate::fragments::{
    CheckFault, Dealt, FragmentEvent, OWN, UNPROVEN, own_key_prefix, session_of, unproven_key_prefix, version_of,
};
use crate::machine::ViewAdapter;
use crate::member::{Member, Standing};
use crate::repair::{MissingFragment, RepairRun};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_state::records::VersionState;
use symbolon_state::{Fault, query};
use symbolon_store::{Local, LocalOp, Store};
use symbolon_wire::ids::SecretId;
use symbolon_wire::v1;
use tokio::sync::{Notify, mpsc};

/// The number of versions that are checked in one batch.
const VERSIONS_PER_BATCH: usize = 256;
/// The pause after each batch, so that the scan does not slow down a node that is starting.
const BATCH_PAUSE: Duration = Duration::from_millis(50);
/// While fragments are missing or unproven, they are counted again this often: their versions may have been destroyed meanwhile.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(600);
/// The initial delay before a failed repair is retried. It doubles with each retry.
const REPAIR_RETRY_MIN: Duration = Duration::from_secs(5);
/// The maximum delay before a failed repair is retried.
const REPAIR_RETRY_MAX: Duration = Duration::from_secs(60);

/// The maximum number of fragments that are requested before all are counted again. This bounds the memory of the list.
const REPAIR_LIST_MAX: usize = 65_536;

/// The maximum number of versions that are reported by name. They fit in one response, however long their paths are.
const NAMED_MAX: usize = 3_000;

/// The result of the last finished count of affected versions.
#[derive(Default)]
struct LatestCount {
    count: AtomicU64,
    /// The first [`NAMED_MAX`] of the counted versions.
    named: Mutex<Vec<(SecretId, u64)>>,
}

impl LatestCount {
    fn set(&self, found: CountInProgress) {
        self.count.store(found.count, Ordering::Relaxed);
        *self.named.lock() = found.named;
    }

    fn get(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}

/// The affected versions that a running count has found so far.
#[derive(Default)]
struct CountInProgress {
    count: u64,
    named: Vec<(SecretId, u64)>,
}

impl CountInProgress {
    fn add(&mut self, secret: SecretId, version: u64) {
        self.count += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push((secret, version));
        }
    }
}

/// Counts of the fragments that this node holds and lacks.
#[derive(Default)]
pub(crate) struct Holdings {
    /// The number of versions that can be read.
    all: AtomicU64,
    /// Versions whose fragment this node lacks.
    missing: LatestCount,
    /// Versions for which this node has a fragment that no commitment proves.
    unproven: LatestCount,
    /// Nodes that sent wrong parts during a repair. 0 stands for a node that could not be identified.
    liars: Mutex<BTreeSet<u16>>,
    /// Wakes the background task for a new count.
    recount: Notify,
    /// How many times a new count was requested.
    requested: AtomicU64,
    /// One more than the value of `requested` when the last finished count began.
    counted: AtomicU64,
}

impl Holdings {
    /// Returns how many fragments this node should have, how many it lacks, and how many are unproven.
    pub(crate) fn counts(&self) -> [u64; 3] {
        [
            self.all.load(Ordering::Relaxed),
            self.missing.get(),
            self.unproven.get(),
        ]
    }

    /// Returns the paths of the first versions whose fragment is missing (or, with `unproven`, unproven), and the total
    /// number of such versions.
    pub(crate) fn named(&self, member: &Member, unproven: bool) -> Result<v1::LostFragmentsReply, Fault> {
        let counted = if unproven { &self.unproven } else { &self.missing };
        let reader = member.store.reader();
        let view = ViewAdapter::new(&reader);
        let named = counted.named.lock().clone();
        let mut versions = Vec::with_capacity(named.len());
        for (id, version) in named {
            // A version that was destroyed since the count no longer needs a fragment.
            if let Some(secret) = query::secret(&view, member.roster.first_tenant, id)?
                && query::version(&view, id, version)?.is_some_and(|(_, state)| !state.destroyed)
            {
                let path = secret.path;
                versions.push(v1::LostFragment { path, version });
            }
        }
        Ok(v1::LostFragmentsReply {
            count: counted.get(),
            versions,
            unproven,
        })
    }

    /// Updates the counts for a repaired fragment, which was missing before or, if `unproven`, unproven.
    pub(crate) fn regained(&self, unproven: bool, proven: bool) {
        let before = if unproven { &self.unproven } else { &self.missing };
        before.count.fetch_sub(1, Ordering::Relaxed);
        if !proven {
            self.unproven.count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records that a node sent wrong parts, and which node if that is known.
    pub(crate) fn blame(&self, node: Option<u16>) {
        self.liars.lock().insert(node.unwrap_or_default());
    }

    /// Returns the nodes that sent wrong parts during a repair.
    pub(crate) fn liars(&self) -> BTreeSet<u16> {
        self.liars.lock().clone()
    }

    /// Requests a new count, because a fragment could not be decrypted.
    pub(crate) fn request_recount(&self) {
        self.requested.fetch_add(1, Ordering::SeqCst);
        self.recount.notify_one();
    }

    /// Returns whether a count is due or in progress.
    pub(crate) fn is_counting(&self) -> bool {
        self.counted.load(Ordering::SeqCst) <= self.requested.load(Ordering::SeqCst)
    }
}

/// Checks this node's fragments at startup, after a snapshot was installed, and when a fragment could not be decrypted.
/// Asks the other nodes to repair the missing ones.
pub(crate) async fn compare(member: Arc<Member>, events: mpsc::UnboundedSender<FragmentEvent>) {
    let mut standing = member.standing.subscribe();
    let mut pause = REPAIR_RETRY_MIN;
    // Unproven fragments may come from a helper that lied and no longer does: each start tries them once more.
    let mut prove = true;
    // The number of missing fragments when the other nodes last repaired some.
    let mut missing_before = u64::MAX;
    loop {
        if let Err(fault) = erase_orphans(&member.store, &member.local).await {
            tracing::error!(%fault, "own fragments of versions that are gone cannot be erased");
        }
        let requested = member.holdings.requested.load(Ordering::SeqCst);
        let to_repair = count(&member, &events, prove).await.unwrap_or_else(|fault| {
            tracing::error!(%fault, "own fragments cannot be compared with the versions that there are");
            Vec::new()
        });
        member.holdings.counted.store(requested + 1, Ordering::SeqCst);
        let [_, missing, unproven] = member.holdings.counts();
        let serves = *standing.borrow() == Standing::Serving;
        // If the repaired fragments were not stored, the disk is full, and asking again immediately would not help.
        if serves && !to_repair.is_empty() && missing < missing_before {
            tracing::info!(missing, unproven, "asking the other nodes for lost fragments");
            let mut search = RepairRun::new(&member);
            let mut regained = 0;
            for page in to_repair.chunks(VERSIONS_PER_BATCH) {
                regained += search.regain(&member, page, &events).await;
            }
            prove &= !search.answered;
            if regained > 0 {
                (pause, missing_before) = (REPAIR_RETRY_MIN, missing);
                tracing::info!(regained, "the other nodes gave fragments back");
                // They are on the disk soon, and then the count is right.
                tokio::time::sleep(BATCH_PAUSE * 4).await;
                continue;
            }
        }
        missing_before = u64::MAX;
        let mut delay = RECOUNT_INTERVAL;
        if serves && missing > 0 {
            delay = pause;
            pause = (pause * 2).min(REPAIR_RETRY_MAX);
        }
        tokio::select! {
            biased;
            () = member.holdings.recount.notified() => pause = REPAIR_RETRY_MIN,
            _ = standing.wait_for(|standing| *standing == Standing::Serving), if !serves && missing + unproven > 0 => {}
            () = tokio::time::sleep(delay), if missing + unproven > 0 => {}
        }
    }
}

/// Counts the fragments that this node holds and lacks. Fragments whose sealing sessions still exist are decrypted and
/// stored. Returns the other missing ones, and with `prove` also the unproven ones.
async fn count(
    member: &Member,
    events: &mpsc::UnboundedSender<FragmentEvent>,
    prove: bool,
) -> Result<Vec<MissingFragment>, CheckFault> {
    let mut after = None;
    let mut all = 0;
    let mut to_repair = Vec::new();
    let mut missing = CountInProgress::default();
    let mut unproven = CountInProgress::default();
    loop {
        let page = {
            let reader = member.store.reader();
            query::all_versions(&ViewAdapter::new(&reader), after, VERSIONS_PER_BATCH)?
        };
        let Some((last, ..)) = page.last() else {
            member.holdings.all.store(all, Ordering::Relaxed);
            member.holdings.missing.set(missing);
            member.holdings.unproven.set(unproven);
            return Ok(to_repair);
        };
        after = Some(*last);
        let now_ms = member.shown.load().log_time_ms;
        for ((secret, version), state) in page {
            if !is_readable(&state, now_ms) {
                continue;
            }
            all += 1;
            if has_fragment(&member.local, secret, version)? {
                continue;
            }
            let lookup = {
                let reader = member.store.reader();
                query::version(&ViewAdapter::new(&reader), secret, version)?
            };
            let Some((record, _)) = lookup else { continue };
            let epoch = member.epochs.get(record.epoch);
            let sealed_to_it = epoch.is_some_and(|epoch| epoch.roster.node(member.node).is_some());
            let opens = sealed_to_it && !state.unopenable.contains(&member.node.into());
            if opens && session_of(member, &record)?.is_some() {
                let index = record.log_index;
                // The receiver is gone only while the node stops.
                let _ = events.send(FragmentEvent::Dealt(Dealt { index, secret, version }));
                continue;
            }
            let unproved = !member
                .local
                .scan(&unproven_key_prefix(secret.bytes(), version), None, 1)?
                .is_empty();
            if unproved {
                unproven.add(secret, version);
            } else if has_fragment(&member.local, secret, version)? {
                // Checked again: a session ends once all nodes have confirmed, and this node stores its fragment before
                // it confirms.
                continue;
            } else {
                missing.add(secret, version);
            }
            if to_repair.len() < REPAIR_LIST_MAX && (prove || !unproved) {
                to_repair.extend(MissingFragment::of(secret, &record, unproved));
            }
        }
        tokio::time::sleep(BATCH_PAUSE).await;
    }
}

/// Returns whether a version can still be read, so that this node should hold its fragment.
pub fn is_readable(state: &VersionState, now_ms: u64) -> bool {
    let is_expired = state.expires_ms != 0 && state.expires_ms <= now_ms;
    !(state.destroyed || state.author_at_fault || is_expired)
}

fn has_fragment(local: &Local, secret: SecretId, version: u64) -> Result<bool, StoreFault> {
    Ok(!local
        .scan(&own_key_prefix(secret.bytes(), version), None, 1)?
        .is_empty())
}

/// Erases fragments of versions that no longer exist. The node may have stopped before it erased them, or have
/// installed a snapshot in place of the entries that removed the versions.
async fn erase_orphans(store: &Store, local: &Local) -> Result<(), StoreFault> {
    for kind in [OWN, UNPROVEN] {
        erase_orphans_of_kind(kind, store, local).await?;
    }
    Ok(())
}

async fn erase_orphans_of_kind(kind: u8, store: &Store, local: &Local) -> Result<(), StoreFault> {
    let mut after: Option<Vec<u8>> = None;
    loop {
        let page = local.scan(&[kind], after.as_deref(), VERSIONS_PER_BATCH)?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        after = Some(last.clone());
        let deletions: Vec<LocalOp> = {
            let reader = store.reader();
            let view = ViewAdapter::new(&reader);
            let is_orphan = |key: &Vec<u8>| {
                let version_id = version_of(key);
                version_id.is_some_and(|(secret, version)| matches!(query::version(&view, secret, version), Ok(None)))
            };
            let keys = page.into_iter().map(|(key, _)| key);
            keys.filter(is_orphan).map(LocalOp::Delete).collect()
        };
        if !deletions.is_empty() {
            local.write(deletions, Durability::Synced).await?;
        }
        tokio::time::sleep(BATCH_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fragments::{own_key, unproven_key};
    use bytes::Bytes;
    use prost::Message;
    use rand_core::SeedableRng;
    use symbolon_consensus::{Changes, Storage};
    use symbolon_crypto::provider::AwsLc;
    use symbolon_crypto::secret::Secret;
    use symbolon_state::keys;
    use symbolon_state::records::VersionRecord;
    use symbolon_store::{MemoryDisk, Options};

    fn record(version: u64) -> VersionRecord {
        VersionRecord {
            secret: vec![1; 16].into(),
            version,
            ..VersionRecord::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn fragments_of_versions_that_the_state_does_not_have_are_erased_and_no_other() {
        let rng = Box::new(rand_chacha::ChaCha20Rng::from_seed([1; 32]));
        let options = Options::new(Secret::fill(|bytes: &mut [u8; 32]| bytes.fill(7)), Arc::new(AwsLc), rng);
        let store = Store::open_in_memory(&MemoryDisk::default(), options).unwrap();
        let local = store.local();
        let (there, gone) = (record(2), record(3));
        for kept in [&there, &gone] {
            for key in [own_key(kept), unproven_key(kept)] {
                let fragment = LocalOp::Put(key, Bytes::from_static(b"fragment"));
                local.write_now(vec![fragment]).unwrap();
            }
        }
        let id = SecretId([1; 16]);
        let records = [
            (keys::version(id, 2), there.encode_to_vec()),
            (keys::version_state(id, 2), VersionState::default().encode_to_vec()),
        ];
        let changes = Changes {
            records: records
                .into_iter()
                .map(|(key, value)| (key, Some(value.into())))
                .collect(),
            ..Changes::default()
        };
        store.commit(changes, &[], Bytes::from_static(b"applied")).unwrap();
        erase_orphans(&store, &local).await.unwrap();
        for key in [own_key, unproven_key] {
            assert!(local.get(&key(&there)).unwrap().is_some());
            assert!(local.get(&key(&gone)).unwrap().is_none());
        }
    }
}
