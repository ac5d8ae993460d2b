//! What a restored node finds out while it rejoins: whether it was restored alone or with the whole cluster, and how far
//! the replicated log has survived. `symbolon status` and `symbolon recover` use it, and it makes saved commands invalid.

use crate::ignored_rosters::OutdatedPeers;
use crate::machine::ViewAdapter;
use crate::member::Member;
use crate::older_boots::Comparisons;
use crate::replayed_dealings::ReplayedDealings;
use crate::{audit_gap, cosign};
use parking_lot::Mutex;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_custody::gate::describe_clock_skew;
use symbolon_state::Fault;
use symbolon_store::{LocalOp, LocalRecords, Store};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// The key of the local record that describes the last restore of this node's data.
const RESTORE_KEY: &[u8] = &[0x0f];

/// The key of the local record of what that restore has left.
const REMAINS_KEY: &[u8] = &[0x0f, 1];

/// What a node found when it first opened its store after a restore.
#[derive(Clone, Copy, Message)]
struct Remains {
    /// The time that the restore command has noted, which identifies the restore.
    #[prost(uint64, tag = "1")]
    noted_ms: u64,
    #[prost(uint64, tag = "2")]
    audit_size: u64,
    /// The time of the restore before this one, if the backup has that, and the audit size that it has left.
    #[prost(uint64, optional, tag = "3")]
    earlier_restored_ms: Option<u64>,
    #[prost(uint64, tag = "4")]
    earlier_audit_size: u64,
    /// The last loss of the cluster that the node had seen itself when it was backed up.
    #[prost(message, optional, tag = "6")]
    earlier_loss: Option<v1::ClusterLoss>,
}

impl Remains {
    /// Returns the number of audit entries before the first loss that none of the `recorded` gaps covers.
    fn surviving_entries(self, recorded: &[v1::AuditGap]) -> u64 {
        let is_unrecorded = |restored_ms: u64| recorded.iter().all(|gap| gap.until_ms != restored_ms);
        match self.earlier_restored_ms.is_some_and(is_unrecorded) {
            true => self.earlier_audit_size.min(self.audit_size),
            false => self.audit_size,
        }
    }
}

fn stored<M: Message + Default>(store: &Store, key: &[u8]) -> Result<Option<M>, StoreFault> {
    Ok(store.local().get(key)?.and_then(|bytes| M::decode(bytes).ok()))
}

/// Returns the time of the last restore that the store knows, and the number of audit entries that have survived it.
fn earlier_restore(store: &Store, node: u16) -> Result<Option<(u64, u64)>, StoreFault> {
    let status: Option<v1::RestoreStatus> = stored(store, RESTORE_KEY)?;
    let remains: Option<Remains> = stored(store, REMAINS_KEY)?;
    // If the gaps are unreadable, the earlier size is the safe choice.
    let gaps = symbolon_state::restores::gaps(&ViewAdapter::new(&store.reader()), node).unwrap_or_default();
    let recorded: Vec<v1::AuditGap> = gaps.into_iter().filter_map(|recorded| recorded.gap).collect();
    Ok(status
        .zip(remains)
        .map(|(status, remains)| (status.restored_ms, remains.surviving_entries(&recorded))))
}

/// Records that the store of `node` was restored from a backup at `restored_ms`, with an audit log of `audit_size`
/// entries. Call this when it is first opened afterwards.
///
/// # Errors
/// [`StoreFault`].
pub async fn record_restore(store: &Store, node: u16, restored_ms: u64, audit_size: u64) -> Result<(), StoreFault> {
    let (earlier_restored_ms, earlier_audit_size) = earlier_restore(store, node)?.unzip();
    let inherited_loss = stored::<Remains>(store, REMAINS_KEY)?.and_then(|remains| remains.earlier_loss);
    let earlier_loss = stored(store, RESTORE_KEY)?
        .and_then(v1::RestoreStatus::cluster_loss)
        .or(inherited_loss);
    let status = v1::RestoreStatus {
        restored_ms,
        ..v1::RestoreStatus::default()
    };
    let remains = Remains {
        noted_ms: restored_ms,
        audit_size,
        earlier_restored_ms,
        earlier_audit_size: earlier_audit_size.unwrap_or_default(),
        // A clock that was ahead must not invalidate future commands.
        earlier_loss: earlier_loss.filter(|loss| loss.time_ms <= restored_ms),
    };
    let records = vec![
        LocalOp::Put(RESTORE_KEY.to_vec(), status.encode_to_vec().into()),
        LocalOp::Put(REMAINS_KEY.to_vec(), remains.encode_to_vec().into()),
    ];
    store.local().write_from_reserve(records, Durability::Synced).await
}

/// Returns whether [`record_restore`] has recorded the restore at `restored_ms` in `store`.
///
/// # Errors
/// [`StoreFault`].
pub fn has_restore_record(store: &Store, restored_ms: u64) -> Result<bool, StoreFault> {
    let remains: Option<Remains> = stored(store, REMAINS_KEY)?;
    Ok(remains.is_some_and(|remains| remains.noted_ms == restored_ms))
}

async fn save(local: &LocalRecords, status: &v1::RestoreStatus) -> Result<(), StoreFault> {
    let record = LocalOp::Put(RESTORE_KEY.to_vec(), status.encode_to_vec().into());
    local.write_from_reserve(vec![record], Durability::Synced).await
}

/// A running node's knowledge about the last restore of its data.
pub(crate) struct RestoreState {
    status: Mutex<Option<v1::RestoreStatus>>,
    /// The time that the restore command has noted, or 0. Earlier builds have recorded nothing else.
    noted_ms: u64,
    remains: Option<Remains>,
    /// When this process began to take part, in Unix milliseconds.
    pub(crate) started_ms: u64,
    /// When this boot began to serve, under any roster. Unlike `started_ms`, this is checked against the other nodes'
    /// clocks.
    pub(crate) serving_since_ms: Mutex<Option<u64>>,
    pub(crate) replayed_dealings: Arc<ReplayedDealings>,
    /// The other nodes that were rejoining at the same time. It is locked during updates, to keep them in order.
    rejoining_peers: tokio::sync::Mutex<BTreeSet<u16>>,
    /// What each other node has reported since [`crate::known_loss::exchange`] last ran.
    pub(crate) reported_losses: Mutex<BTreeMap<u16, v1::ClusterLoss>>,
    /// Whether this process has ever known of a loss of the cluster, confirmed or not.
    pub(crate) has_heard_of_loss: AtomicBool,
    pub(crate) comparisons: Comparisons,
    pub(crate) outdated_peers: OutdatedPeers,
}

impl RestoreState {
    /// Loads the record of the restore at `restored_ms`. A record of another restore came with the backup.
    pub(crate) fn open(local: &LocalRecords, restored_ms: u64, started_ms: u64) -> Result<Self, StoreFault> {
        let corrupt = |_| StoreFault::Corrupt {
            what: "restore record",
            kind: 0x0f,
        };
        let status = local.get(RESTORE_KEY)?.map(v1::RestoreStatus::decode);
        let status = status.transpose().map_err(corrupt)?;
        let remains = local
            .get(REMAINS_KEY)?
            .map(Remains::decode)
            .transpose()
            .map_err(corrupt)?;
        let remains = remains.filter(|remains| remains.noted_ms == restored_ms);
        Ok(Self {
            status: Mutex::new(remains.and(status)),
            noted_ms: restored_ms,
            remains,
            started_ms,
            serving_since_ms: Mutex::default(),
            replayed_dealings: Arc::new(ReplayedDealings::new(local.clone())),
            rejoining_peers: tokio::sync::Mutex::default(),
            reported_losses: Mutex::default(),
            has_heard_of_loss: AtomicBool::new(false),
            comparisons: Comparisons::default(),
            outdated_peers: OutdatedPeers::default(),
        })
    }

    /// Returns the number of audit entries before the first loss that none of the `recorded` gaps covers, if it is known.
    pub(crate) fn surviving_entries(&self, recorded: &[v1::AuditGap]) -> Option<u64> {
        self.remains.map(|remains| remains.surviving_entries(recorded))
    }

    pub(crate) fn status(&self) -> Option<v1::RestoreStatus> {
        *self.status.lock()
    }

    pub(crate) fn is_rejoining(&self) -> bool {
        self.status().is_some_and(|status| !status.rejoined)
    }

    /// Returns the losses of the cluster that this node has seen itself, newest first.
    pub(crate) fn cluster_losses(&self) -> impl Iterator<Item = v1::ClusterLoss> {
        let last = self.status().and_then(v1::RestoreStatus::cluster_loss);
        last.into_iter()
            .chain(self.remains.and_then(|remains| remains.earlier_loss))
    }

    /// Returns the time of the last restore in Unix milliseconds, or 0 if there was none.
    pub(crate) fn time_ms(&self) -> u64 {
        self.status().map_or(self.noted_ms, |status| status.restored_ms)
    }
}

impl Member {
    /// Returns whether this node was restored from a backup, and has not served since.
    pub fn is_rejoining(&self) -> bool {
        self.restore.is_rejoining()
    }

    /// Returns when this node's disk had the histories that rollbacks have lost since its last restore, as far as operators
    /// have recorded their gaps. The times are in Unix milliseconds.
    ///
    /// # Errors
    /// [`Fault`].
    pub fn rolled_back_times_ms(&self) -> Result<Vec<Range<u64>>, Fault> {
        let gaps = audit_gap::recorded(self)?.into_iter();
        let rollbacks = gaps.filter(|gap| gap.until_ms > self.restore.time_ms());
        Ok(rollbacks.map(|gap| gap.from_ms..gap.until_ms).collect())
    }

    /// Returns whether another node may know boots of this one from a history that was lost: this node was restored, or
    /// operators have let it continue without another one.
    pub fn may_have_forgotten_boots(&self) -> bool {
        self.restore.status().is_some() || !self.lost.borrow().is_empty()
    }

    /// Notes that `node` is rejoining too, or is lost. Once that holds for t nodes, no majority has the log as it was.
    pub(crate) async fn note_rejoining_peer(&self, node: u16) {
        self.update_restore(|status, peers| {
            peers.insert(node);
            status.with_cluster |= peers.len() + 1 >= usize::from(self.roster.threshold);
        })
        .await;
    }

    /// Forgets the rejoining nodes that turn out to have been replaced before this one was admitted.
    pub(crate) async fn forget_replaced_peers(&self, roster: &Roster) {
        self.update_restore(|status, peers| {
            let replaced_count = peers.extract_if(.., |node| roster.node(*node).is_none()).count();
            if replaced_count > 0 && status.surviving_index == 0 {
                status.with_cluster = peers.len() + 1 >= usize::from(roster.threshold);
            }
        })
        .await;
    }

    /// Notes the highest log index that any node had applied, unless an earlier admission has.
    pub(crate) async fn note_surviving_index(&self, index: u64) {
        self.update_restore(|status, _| {
            if status.surviving_index == 0 {
                status.surviving_index = index;
            }
        })
        .await;
    }

    /// Notes that this node serves again. The restore is dated now, because a new machine may have had a wrong clock, and
    /// a date that is too early would hide a part of the gap.
    pub(crate) async fn note_rejoined(&self) {
        let now_ms = self.host.wall_ms().max(self.published.load().clocks_ms);
        self.restore.serving_since_ms.lock().get_or_insert(now_ms);
        if self.is_rejoining() || self.may_hide_rollback() {
            self.store_restore(|status, _| {
                if !status.rejoined {
                    (status.rejoined, status.rejoined_ms) = (true, now_ms);
                }
                status.restored_ms = now_ms;
            })
            .await;
        }
    }

    /// Returns whether this node has restarted while its log awaits a gap. Nothing anchors that log, so the gap must also
    /// cover a rollback at the restart.
    fn may_hide_rollback(&self) -> bool {
        let is_roster_change = self.admission_position.is_some();
        self.restore.status().is_some()
            && !is_roster_change
            && self.is_restore_unrecorded()
            && cosign::compare_anchor(self).is_ok()
            && self.audit_witness.contradiction().is_some()
    }

    pub(crate) fn is_restore_unrecorded(&self) -> bool {
        let restored_ms = self.restore.time_ms();
        audit_gap::recorded(self).is_ok_and(|gaps| gaps.iter().all(|gap| gap.until_ms != restored_ms))
    }

    /// Dates the restore again if this node's clock was ahead when it rejoined, unless the gap is recorded with that date.
    /// Call this while the clock agrees with those of the other nodes.
    pub(crate) async fn correct_restore_time(&self) {
        let restored_ms = self.restore.time_ms();
        let now_ms = self.host.wall_ms().max(self.published.load().clocks_ms);
        let is_in_future = |time_ms| time_ms > now_ms && describe_clock_skew(time_ms, now_ms).is_some();
        if self.restore.serving_since_ms.lock().is_some_and(is_in_future) {
            *self.restore.serving_since_ms.lock() = Some(now_ms);
        }
        if is_in_future(restored_ms) && self.is_restore_unrecorded() {
            self.store_restore(|status, _| status.restored_ms = now_ms).await;
        }
        if self
            .restore
            .status()
            .is_some_and(|status| is_in_future(status.rejoined_ms))
        {
            self.store_restore(|status, _| status.rejoined_ms = now_ms).await;
        }
    }

    /// Changes and stores the record of the restore, but only while this node is rejoining.
    async fn update_restore(&self, change: impl FnOnce(&mut v1::RestoreStatus, &mut BTreeSet<u16>)) {
        if self.is_rejoining() {
            self.store_restore(change).await;
        }
    }

    async fn store_restore(&self, change: impl FnOnce(&mut v1::RestoreStatus, &mut BTreeSet<u16>)) {
        let mut peers = self.restore.rejoining_peers.lock().await;
        let Some(before) = self.restore.status() else { return };
        let mut status = before;
        change(&mut status, &mut peers);
        *self.restore.status.lock() = Some(status);
        if status != before
            && let Err(fault) = save(&self.local, &status).await
        {
            tracing::error!(%fault, "failed to store what this node knows about its restore");
        }
    }
}
