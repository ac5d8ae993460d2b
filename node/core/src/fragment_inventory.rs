//! Checks whether this node holds its own fragment of every version. After its disk was restored, or a snapshot
//! replaced log entries, some fragments no longer belong to any version and are erased. Others are missing. Those are
//! decrypted and stored if their sealing sessions still exist, and the other nodes repair the rest.

use crate::fragments::{
    AppliedDealing, CheckFault, FragmentEvent, OWN_RECORD_KIND, UNPROVEN_RECORD_KIND, own_key, own_key_prefix,
    session_of, unproven_key_prefix, version_of,
};
use crate::machine::ViewAdapter;
use crate::member::{Member, ServingState};
use crate::repair::{MissingFragment, RepairRun};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_state::records::{VersionRecord, VersionState};
use symbolon_state::{Fault, query};
use symbolon_store::{LocalOp, LocalRecords, Store};
use symbolon_wire::ids::SecretId;
use symbolon_wire::v1;
use tokio::sync::{Notify, mpsc};

/// The number of secret versions whose fragments are checked in one batch.
const VERSIONS_PER_BATCH: usize = 256;
/// The pause after each batch of secret versions whose fragments are checked, so that the check does not slow down a
/// node that is starting.
const BATCH_PAUSE: Duration = Duration::from_millis(50);
/// How often missing fragments, and repaired ones that could not be verified, are counted again. Their secret versions
/// may have been destroyed in the meantime.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(600);
/// The initial delay before a failed repair is retried. It doubles with each retry.
const REPAIR_RETRY_MIN: Duration = Duration::from_secs(5);
/// The maximum delay before a failed repair is retried.
const REPAIR_RETRY_MAX: Duration = Duration::from_secs(60);

/// The maximum number of fragments whose repair is requested before all fragments are counted again. This bounds the
/// memory of the list.
const REPAIR_LIST_MAX: usize = 65_536;

/// The maximum number of secret versions that a report of lost fragments lists. They fit in one response, however long
/// their paths are.
const LISTED_MAX: usize = 3_000;

/// The result of this node's last complete check of its fragments. It counts the secret versions whose fragment is
/// missing, or was repaired but could not be verified.
#[derive(Default)]
struct LatestCount {
    count: AtomicU64,
    /// The secret ID and version number of the first [`LISTED_MAX`] secret versions that were counted as having a
    /// missing or unverified fragment.
    listed: Mutex<Vec<(SecretId, u64)>>,
}

impl LatestCount {
    fn set(&self, result: CountInProgress) {
        self.count.store(result.count, Ordering::Relaxed);
        *self.listed.lock() = result.listed;
    }

    fn get(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}

/// The interim results while a node checks that it holds a fragment of every secret version. It lists the versions
/// found so far whose fragment is missing, or was repaired but could not be verified.
#[derive(Default)]
struct CountInProgress {
    count: u64,
    listed: Vec<(SecretId, u64)>,
}

impl CountInProgress {
    fn add(&mut self, secret: SecretId, version: u64) {
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            self.listed.push((secret, version));
        }
    }
}

/// Counts of the fragments that this node holds and lacks.
#[derive(Default)]
pub(crate) struct FragmentInventory {
    /// The number of readable secret versions, for each of which this node should hold a fragment.
    readable_versions: AtomicU64,
    /// The secret versions whose fragment this node lacks.
    missing: LatestCount,
    /// The secret versions for which this node has only a repaired fragment that it could not verify against the
    /// dealing.
    unproven: LatestCount,
    /// The nodes that sent wrong data while helping to repair this node's fragments. 0 stands for a node that could not
    /// be identified.
    faulty_helpers: Mutex<BTreeSet<u16>>,
    /// The signal that wakes the background task to count the fragments again.
    recount: Notify,
    /// How many times the background task has been asked to count this node's fragments again.
    recounts_requested: AtomicU64,
    /// A marker of which recount requests have been served. When a count of the fragments finishes, this is set to one
    /// more than the value that `recounts_requested` had when that count began.
    counts_completed: AtomicU64,
}

impl FragmentInventory {
    /// Returns how many fragments this node should have, how many it lacks, and how many were repaired but could not be
    /// verified.
    pub(crate) fn counts(&self) -> [u64; 3] {
        [
            self.readable_versions.load(Ordering::Relaxed),
            self.missing.get(),
            self.unproven.get(),
        ]
    }

    /// Reports the secret versions whose fragment this node lacks: their total number, and the paths of the first few.
    /// If `unproven` is set, reports instead those whose fragment was repaired but could not be verified.
    pub(crate) fn lost_fragments(&self, member: &Member, unproven: bool) -> Result<v1::LostFragmentsReply, Fault> {
        let latest = if unproven { &self.unproven } else { &self.missing };
        let reader = member.store.reader();
        let view = ViewAdapter::new(&reader);
        let listed = latest.listed.lock().clone();
        let (mut versions, mut count) = (Vec::with_capacity(listed.len()), latest.get());
        for (id, version) in listed {
            // It may have been repaired since the count. If that cannot be checked, it stays listed.
            if has_usable_fragment(member, id, version).is_ok_and(|is_repaired| is_repaired) {
                continue;
            }
            // A version that was destroyed since the count no longer needs a fragment.
            if query::version(&view, id, version)?.is_some_and(|(_, state)| !state.destroyed) {
                // A version without a secret is the carrier of a signing key.
                let secret = query::secret(&view, member.roster.first_tenant, id)?;
                let path = secret.map_or_else(
                    || {
                        format!(
                            "(a key for tokens or certificates, {})",
                            hex::encode(id.bytes()).trim_start_matches('0')
                        )
                    },
                    |secret| secret.path,
                );
                versions.push(v1::LostFragment { path, version });
            } else {
                count = count.saturating_sub(1);
            }
        }
        Ok(v1::LostFragmentsReply {
            count: count.max(versions.len() as u64),
            versions,
            unproven,
        })
    }

    /// Updates the counts after a fragment was repaired. `was_unproven` says whether the node had an unverified
    /// fragment before or none at all, and `is_proven` whether the new one is verified.
    pub(crate) fn record_repair(&self, was_unproven: bool, is_proven: bool) {
        let before = if was_unproven { &self.unproven } else { &self.missing };
        // A count may have seen the fragment while it was still being synced, and then has left nothing to subtract.
        before
            .count
            .update(Ordering::Relaxed, Ordering::Relaxed, |count| count.saturating_sub(1));
        if !is_proven {
            self.unproven.count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records that `node` sent wrong data while helping to repair this node's fragments. `node` is `None` if the
    /// sender could not be identified.
    pub(crate) fn record_faulty_helper(&self, node: Option<u16>) {
        self.faulty_helpers.lock().insert(node.unwrap_or_default());
    }

    /// Returns the nodes that sent wrong data while helping to repair this node's fragments.
    pub(crate) fn faulty_helpers(&self) -> BTreeSet<u16> {
        self.faulty_helpers.lock().clone()
    }

    /// Asks the background task to count this node's fragments again, because one could not be decrypted.
    pub(crate) fn request_recount(&self) {
        self.recounts_requested.fetch_add(1, Ordering::SeqCst);
        self.recount.notify_one();
    }

    /// Returns whether a count of this node's fragments is due or in progress.
    pub(crate) fn is_counting(&self) -> bool {
        self.counts_completed.load(Ordering::SeqCst) <= self.recounts_requested.load(Ordering::SeqCst)
    }
}

/// Checks this node's fragments at startup, after a snapshot was installed, and when a fragment could not be decrypted.
/// Asks the other nodes to repair the missing ones.
pub(crate) async fn check_and_repair(member: Arc<Member>, events: mpsc::UnboundedSender<FragmentEvent>) {
    let mut serving_state = member.serving_state.subscribe();
    let mut pause = REPAIR_RETRY_MIN;
    // Unproven fragments may come from a helper that lied and no longer does: each start tries them once more.
    let mut retry_unproven = true;
    // The number of missing fragments when the other nodes last repaired some.
    let mut missing_before = u64::MAX;
    // A restored node may have fragments from its old disk, for versions that it does not know until it has caught up.
    // The first count reports it if the store cannot be read.
    if member.is_rejoining() || matches!(member.local.has_alternatives(), Ok(true)) {
        // The member holds the sender, so this never fails.
        let _ = serving_state.wait_for(|state| *state == ServingState::Serving).await;
    }
    loop {
        if let Err(fault) = erase_orphans(&member.store, &member.local).await {
            tracing::error!(%fault, "failed to erase local fragments of removed versions");
        }
        let requested = member.inventory.recounts_requested.load(Ordering::SeqCst);
        let to_repair = match count_fragments(&member, &events, retry_unproven).await {
            Ok(to_repair) => to_repair,
            Err(fault) => {
                tracing::error!(%fault, "failed to compare local fragments with the existing versions; will retry");
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(REPAIR_RETRY_MAX);
                continue;
            }
        };
        member.inventory.counts_completed.store(requested + 1, Ordering::SeqCst);
        let [_, missing, unproven] = member.inventory.counts();
        let is_serving = *serving_state.borrow() == ServingState::Serving;
        // If the repaired fragments were not stored, the disk is full, and asking again immediately would not help.
        if is_serving && !to_repair.is_empty() && missing < missing_before {
            tracing::info!(missing, unproven, "asking the other nodes for lost fragments");
            let mut repair_run = RepairRun::new(&member);
            let mut regained = 0;
            for page in to_repair.chunks(VERSIONS_PER_BATCH) {
                regained += repair_run.repair_fragments(&member, page, &events).await;
            }
            retry_unproven &= !repair_run.any_set_answered;
            if regained > 0 {
                (pause, missing_before) = (REPAIR_RETRY_MIN, missing);
                tracing::info!(regained, "recovered fragments from the other nodes");
                // Wait until they are on disk, so that the next count is correct.
                tokio::time::sleep(BATCH_PAUSE * 4).await;
                continue;
            }
        }
        missing_before = u64::MAX;
        let mut delay = RECOUNT_INTERVAL;
        if is_serving && missing > 0 {
            delay = pause;
            pause = (pause * 2).min(REPAIR_RETRY_MAX);
        }
        tokio::select! {
            biased;
            () = member.inventory.recount.notified() => pause = REPAIR_RETRY_MIN,
            _ = serving_state.wait_for(|state| *state == ServingState::Serving), if !is_serving && missing + unproven > 0 => {}
            () = tokio::time::sleep(delay), if missing + unproven > 0 => {}
        }
    }
}

/// Counts the fragments that this node holds and lacks, and returns those that other nodes must repair.
///
/// A missing fragment needs no repair while the writer's sealing session still exists. It is then decrypted from its
/// dealing and stored. If `include_unproven` is set, the result also lists repaired fragments that could not be
/// verified.
async fn count_fragments(
    member: &Member,
    events: &mpsc::UnboundedSender<FragmentEvent>,
    include_unproven: bool,
) -> Result<Vec<MissingFragment>, CheckFault> {
    let mut after = None;
    let mut readable_versions = 0;
    let mut to_repair = Vec::new();
    let mut missing = CountInProgress::default();
    let mut unproven = CountInProgress::default();
    loop {
        let page = {
            let reader = member.store.reader();
            query::all_versions(&ViewAdapter::new(&reader), after, VERSIONS_PER_BATCH)?
        };
        let Some((last, ..)) = page.last() else {
            member
                .inventory
                .readable_versions
                .store(readable_versions, Ordering::Relaxed);
            member.inventory.missing.set(missing);
            member.inventory.unproven.set(unproven);
            if member.holder.load().is_some() {
                member.local.remove_alternatives()?;
            }
            return Ok(to_repair);
        };
        after = Some(*last);
        let now_ms = member.published.load().log_time_ms;
        for ((secret, version), state) in page {
            if !is_readable(&state, now_ms) {
                continue;
            }
            readable_versions += 1;
            if has_usable_fragment(member, secret, version)? {
                continue;
            }
            let lookup = {
                let reader = member.store.reader();
                query::version(&ViewAdapter::new(&reader), secret, version)?
            };
            let Some((record, _)) = lookup else { continue };
            if adopt_alternative(member, &record)? {
                continue;
            }
            let epoch = member.epochs.get(record.epoch);
            let is_sealed_to_node = epoch.is_some_and(|epoch| epoch.roster.node(member.node).is_some());
            let can_decrypt = is_sealed_to_node && !state.unopenable.contains(&member.node.into());
            if can_decrypt && session_of(member, &record)?.is_some() {
                let index = record.log_index;
                // The receiver is gone only while the node stops.
                let _ = events.send(FragmentEvent::Dealt(AppliedDealing {
                    session: None,
                    index,
                    secret,
                    version,
                }));
                continue;
            }
            let is_unproven = !member
                .local
                .scan(&unproven_key_prefix(secret.bytes(), version), None, 1)?
                .is_empty();
            if is_unproven {
                unproven.add(secret, version);
            } else if has_usable_fragment(member, secret, version)? {
                // Checked again: a session ends once all nodes have confirmed, and this node stores its fragment before
                // it confirms.
                continue;
            } else {
                missing.add(secret, version);
            }
            if to_repair.len() < REPAIR_LIST_MAX && (include_unproven || !is_unproven) {
                to_repair.extend(MissingFragment::of(secret, &record, is_unproven));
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

/// Returns whether this node has its fragment of a version. A restored node also decrypts it, because it may be from an
/// abandoned history, in which that version had another value.
fn has_usable_fragment(member: &Member, secret: SecretId, version: u64) -> Result<bool, CheckFault> {
    let Some(holder) = member.holder.load_full().filter(|_| member.restore.time_ms() != 0) else {
        return Ok(has_fragment(&member.local, secret, version)?);
    };
    let reader = member.store.reader();
    let Some((record, _)) = query::version(&ViewAdapter::new(&reader), secret, version)? else {
        return Ok(false);
    };
    let at_rest = member.local.get(&own_key(&record))?;
    Ok(at_rest.is_some_and(|at_rest| holder.try_open(&record, &at_rest).is_ok()))
}

/// Stores the fragment of a version that a restore has kept beside one from another history. Returns whether there is one.
fn adopt_alternative(member: &Member, record: &VersionRecord) -> Result<bool, StoreFault> {
    let (key, holder) = (own_key(record), member.holder.load_full());
    for at_rest in member.local.alternatives(&key)? {
        if holder
            .as_ref()
            .is_some_and(|holder| holder.try_open(record, &at_rest).is_ok())
        {
            member.local.write_now(vec![LocalOp::Put(key, at_rest)])?;
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_fragment(local: &LocalRecords, secret: SecretId, version: u64) -> Result<bool, StoreFault> {
    Ok(!local
        .scan(&own_key_prefix(secret.bytes(), version), None, 1)?
        .is_empty())
}

/// Erases fragments of versions that no longer exist. The node may have stopped before it erased them, or have
/// installed a snapshot in place of the entries that removed the versions.
async fn erase_orphans(store: &Store, local: &LocalRecords) -> Result<(), StoreFault> {
    for kind in [OWN_RECORD_KIND, UNPROVEN_RECORD_KIND] {
        erase_orphans_of_kind(kind, store, local).await?;
    }
    Ok(())
}

async fn erase_orphans_of_kind(kind: u8, store: &Store, local: &LocalRecords) -> Result<(), StoreFault> {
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
    use crate::fragments::unproven_key;
    use bytes::Bytes;
    use prost::Message;
    use rand_core::SeedableRng;
    use symbolon_consensus::{Changes, Storage};
    use symbolon_crypto::provider::AwsLc;
    use symbolon_crypto::secret::Secret;
    use symbolon_state::keys;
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
        let (existing, removed) = (record(2), record(3));
        for record in [&existing, &removed] {
            for key in [own_key(record), unproven_key(record)] {
                let fragment = LocalOp::Put(key, Bytes::from_static(b"fragment"));
                local.write_now(vec![fragment]).unwrap();
            }
        }
        let id = SecretId([1; 16]);
        let records = [
            (keys::version(id, 2), existing.encode_to_vec()),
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
            assert!(local.get(&key(&existing)).unwrap().is_some());
            assert!(local.get(&key(&removed)).unwrap().is_none());
        }
    }

    #[test]
    fn a_repair_that_a_count_has_already_seen_leaves_nothing_missing() {
        let inventory = FragmentInventory::default();
        inventory.missing.set(CountInProgress::default());
        inventory.record_repair(false, true);
        assert_eq!(inventory.counts(), [0, 0, 0]);
    }
}
