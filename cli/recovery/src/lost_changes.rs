//! Finds the changes that a cluster once applied and no longer has, by comparing audit logs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use bytes::Bytes;
use symbolon_audit::changes::{AgentChange, Change, Effect, Tally, skipped_indices};
use symbolon_audit::follow::Entry;
use symbolon_audit::scan::{Archives, CLOCK_SKEW_MAX_MS, ScanRange, scan};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::{Client, Code};
use symbolon_wire::v1::AuditGap;

use crate::exports;
use crate::lineage::Lineage;
use crate::unseal_keys::UnsealKeyHistory;

/// The changes that a cluster has lost, and those that it has applied since. All lists are oldest first.
#[derive(Default)]
pub(crate) struct LostChanges {
    pub(crate) lost: Vec<Change>,
    /// Whether t logs have each change in `lost`, and it followed the history that has survived. Otherwise one node may have
    /// invented it, or it may be about another agent or version.
    pub(crate) is_certain: bool,
    /// Whether they are from a frozen node's log, so that programs may be using the cluster.
    pub(crate) is_from_frozen_node: bool,
    /// Whether no single log has all of `lost`, so that one of them may have lacked or repeated another.
    pub(crate) may_mix_histories: bool,
    /// The changes for which too few logs show whether they happened, or whether they are lost.
    pub(crate) unconfirmed: Vec<Change>,
    /// The lost resumptions and undeletions that may belong to another history than the revocations in `lost`.
    pub(crate) doubtful_grants: Vec<Change>,
    /// The lost changes whose subject another lost history, which lacked them, has changed too.
    pub(crate) overridden: Vec<Change>,
    /// The lost changes of a frozen node for which `later` has one of the same kind, which need not have repeated them.
    pub(crate) unanswered: Vec<Change>,
    /// The agents whose expiry in `later` was set before the one that a frozen node has.
    pub(crate) with_older_expiry: BTreeSet<String>,
    /// What an earlier restore has lost about agents whose names were registered again before the last one.
    pub(crate) of_predecessors: Vec<Change>,
    /// The surviving changes that a lost history lacked when it changed the same subject.
    pub(crate) parallel: Vec<Change>,
    /// The changes that the cluster has applied since the loss.
    pub(crate) later: Vec<Change>,
    /// The indices of the changes that a frozen node has not logged, and that may be lost too.
    pub(crate) skipped: Vec<RangeInclusive<u64>>,
    /// The unseal keys that the logs name.
    pub(crate) unseal_keys: UnsealKeyHistory,
    /// The hash of the key that a frozen node has last accepted from each principal, by its id.
    pub(crate) used_keys: BTreeMap<Bytes, Bytes>,
    /// What makes the comparison of exports uncertain or incomplete.
    pub(crate) warnings: Vec<String>,
}

impl LostChanges {
    /// Returns whether the cluster has every change in the exported logs.
    pub(crate) fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.unconfirmed.is_empty() && self.doubtful_grants.is_empty()
    }

    /// Rules out removals and destructions, and says why.
    pub(crate) fn doubt(&mut self, reason: &str) {
        self.is_certain = false;
        self.warnings.push(format!(
            "{reason}. This command therefore only suspends and deletes, and lists the rest"
        ));
    }
}

/// Where the search for lost changes begins.
#[derive(Clone, Copy)]
pub(crate) enum Loss {
    /// The nodes know that the cluster was restored at this time, and that its log has survived up to this index.
    Restore { time_ms: u64, surviving_index: u64 },
    /// The operator knows that nothing before this time was lost.
    Since(u64),
}

impl Loss {
    fn may_include(self, change: &Change) -> bool {
        match self {
            Self::Restore { surviving_index, .. } => change.log_index > surviving_index,
            Self::Since(since_ms) => change.log_time_ms.saturating_add(CLOCK_SKEW_MAX_MS) >= since_ms,
        }
    }
}

fn from_time(since_ms: u64) -> ScanRange {
    ScanRange {
        since_ms: since_ms.saturating_sub(CLOCK_SKEW_MAX_MS),
        until_ms: u64::MAX,
    }
}

/// Compares verified exports with the cluster's own logs.
pub(crate) async fn from_exports(client: &Client, directories: &[PathBuf], loss: Loss) -> Result<LostChanges, Error> {
    let threshold = usize::from(client.roster().threshold);
    let (Loss::Restore { time_ms: since_ms, .. } | Loss::Since(since_ms)) = loss;
    let restored_ms = matches!(loss, Loss::Restore { .. }).then_some(since_ms);
    let mut exports = exports::read(client, directories, restored_ms, |change| loss.may_include(change))?;
    if let Loss::Restore { surviving_index, .. } = loss {
        exports.warn_of_skipped_changes(surviving_index);
        exports.add_changes_of_other_histories(client).await?;
    } else {
        exports.warn_of_skipped_changes(exports.last_ignored.as_ref().map_or(0, |change| change.log_index));
        exports.warn_of_late_start(client).await;
    }
    let exported: Vec<_> = exports.changes.into_changes().collect();
    // One node can understate what has survived, so the cluster's logs must cover the same changes.
    let since_ms = exported
        .first()
        .map_or(since_ms, |(first, _)| first.log_time_ms.min(since_ms));
    let parting_ms = exports.parting_ms.unwrap_or(u64::MAX);
    let (live, omissions) = read_logs(client, since_ms.min(parting_ms), |_| true, |_| {}).await?;
    let lineage = Lineage {
        logs: &exports.changes_by_log,
        skipped: &exports.skipped,
        parting_ms,
    };
    let changes = compare_histories(
        (exported, lineage),
        (live.into_changes().collect(), &omissions),
        loss,
        threshold,
    );
    for warning in &changes.warnings {
        say(&printable(&format!("warning: {warning}")));
    }
    if let Loss::Restore { time_ms, .. } = loss
        && changes.lost.is_empty()
        && exports.earliest_end_ms > time_ms
    {
        return Err(usage("these logs were exported after the restore, so they cannot show what it has lost").next(
            "pass the last export from before the loss; if there is none, repeat the revocations from your own records",
        ));
    }
    Ok(LostChanges {
        unseal_keys: exports.unseal_keys,
        ..changes
    })
}

/// Compares the `exported` changes, oldest first, with the cluster's. Each comes with the nodes whose logs have it.
pub(crate) fn compare_histories(
    (mut exported, lineage): (Vec<(Change, BTreeSet<u16>)>, Lineage<'_>),
    (live, omissions): (BTreeMap<Change, BTreeSet<u16>>, &BTreeMap<u16, Omissions>),
    loss: Loss,
    threshold: usize,
) -> LostChanges {
    let is_wanted = |change: &Change| loss.may_include(change);
    let mut changes = LostChanges {
        is_certain: true,
        ..LostChanges::default()
    };
    // Only the log of the newest backup has all changes that have survived.
    exported.retain(|(change, _)| is_wanted(change) || !live.contains_key(change));
    let lost = exported
        .iter()
        .filter(|(change, nodes)| nodes.len() >= threshold && !live.contains_key(change));
    let earlier: Vec<Change> = live.keys().filter(|change| !is_wanted(change)).cloned().collect();
    // What an earlier restore has lost is older than the changes that have followed that restore.
    let is_forked = lineage
        .find_parallel(&earlier, lost.map(|(change, _)| change))
        .iter()
        .any(|(change, lost)| change < lost)
        || exported
            .iter()
            .any(|(change, nodes)| !is_wanted(change) && nodes.len() >= threshold);
    // A node that has caught up from a snapshot has not logged the changes in it.
    let may_have_survived = exported.iter().any(|(change, nodes)| {
        nodes.len() >= threshold && live.get(change).is_some_and(|holders| holders.len() < threshold)
    });
    if may_have_survived {
        changes.doubt("some of these changes may have survived, but too few of the cluster's logs show it");
    }
    if may_have_reused_name(&exported, (&live, omissions), threshold) {
        changes.doubt(
            "a name may have been used again since the loss, but too few of the cluster's logs show it (if a node is \
            down, start it first)",
        );
    }
    let live = live.into_iter().filter(|(_, nodes)| nodes.len() >= threshold);
    let (mut live, surviving): (BTreeSet<Change>, BTreeSet<Change>) =
        live.map(|(change, _)| change).partition(is_wanted);
    if is_forked {
        changes.doubt(
            "some of these changes followed a restore from older backups, so their names and versions may mean \
             something else now",
        );
    } else if let (Loss::Restore { .. }, Some(last)) = (loss, surviving.last()) {
        changes
            .warnings
            .extend(leave_out_earlier_loss(&mut exported, last.log_time_ms));
    }

    let mut shared = Vec::new();
    for (change, nodes) in exported {
        match (live.contains(&change), nodes.len() >= threshold) {
            (true, _) => shared.push(change),
            (false, true) if is_forked && lifts_revocation(&change) => changes.doubtful_grants.push(change),
            (false, true) => changes.lost.push(change),
            (false, false) => changes.unconfirmed.push(change),
        }
    }
    changes.parallel = lineage
        .find_parallel(&earlier, &changes.lost)
        .into_iter()
        .map(|(change, _)| change.clone())
        .collect();
    for survivor in lineage.find_survivors(&shared, &mut changes) {
        live.remove(survivor);
    }
    changes.may_mix_histories = !lineage
        .logs
        .iter()
        .any(|log| changes.lost.iter().all(|change| log.contains(change)));
    lineage.note_overridden(&mut changes);
    changes.later = live.into_iter().collect();
    changes
}

/// Returns whether the subject of an `exported` change may have been registered again without t of the cluster's logs
/// showing that, because nodes have skipped it with snapshots.
fn may_have_reused_name(
    exported: &[(Change, BTreeSet<u16>)],
    (live, omissions): (&BTreeMap<Change, BTreeSet<u16>>, &BTreeMap<u16, Omissions>),
    threshold: usize,
) -> bool {
    let subjects: BTreeSet<&str> = exported.iter().map(|(change, _)| change.subject.as_str()).collect();
    let first_index = exported
        .iter()
        .map(|(change, _)| change.log_index)
        .min()
        .unwrap_or(u64::MAX);
    let is_skipped_by_all = |index| {
        omissions
            .values()
            .all(|log| log.skipped.iter().any(|indices| indices.contains(index)))
    };
    let mut snapshots = omissions.values().flat_map(|log| &log.skipped).map(RangeInclusive::end);
    snapshots.any(|index| *index >= first_index && is_skipped_by_all(index))
        || live.iter().any(|(change, nodes)| {
            let registers =
                change.effect() == Effect::AgentRegistered || ["setIssuer", "setAudience"].contains(&&*change.action);
            registers
                && nodes.len() < threshold
                && subjects.contains(&*change.subject)
                && exported
                    .first()
                    .is_some_and(|(first, _)| first.log_time_ms < change.log_time_ms)
        })
}

/// Removes the changes that an earlier restore has lost, whose steps were confirmed. They have later indices than the
/// changes that have survived this restore, but earlier times, and their names may have been reused since. Returns
/// a warning if there are any.
fn leave_out_earlier_loss(exported: &mut Vec<(Change, BTreeSet<u16>)>, last_surviving_ms: u64) -> Option<String> {
    let first_ms = exported.first().map(|(change, _)| change.log_time_ms);
    exported.retain(|(change, _)| change.log_time_ms >= last_surviving_ms);
    let time = format_timestamp(first_ms.filter(|first_ms| *first_ms < last_surviving_ms)?);
    Some(format!(
        "these logs also have changes that an earlier restore has lost, which are left out; to list them: --since {time} --dry-run"
    ))
}

/// What one node's log lacks.
#[derive(Default)]
pub(crate) struct Omissions {
    pub(crate) gaps: Vec<AuditGap>,
    /// The indices that it has skipped with snapshots.
    skipped: Vec<RangeInclusive<u64>>,
}

impl Omissions {
    pub(crate) fn has_gap_at(&self, change: &Change) -> bool {
        self.gaps
            .iter()
            .any(|gap| gap.overlaps(change.log_time_ms, change.log_time_ms))
    }

    pub(crate) fn may_include(&self, change: &Change) -> bool {
        self.has_gap_at(change) || self.skipped.iter().any(|indices| indices.contains(&change.log_index))
    }
}

/// Reads the changes in the cluster's logs from `since_ms` on, and returns them with the gaps of each node's log. At least t
/// logs must be readable.
pub(crate) async fn read_logs(
    client: &Client,
    since_ms: u64,
    is_wanted: impl Fn(&Change) -> bool,
    mut on_entry: impl FnMut(&Entry),
) -> Result<(Tally, BTreeMap<u16, Omissions>), Error> {
    let (mut tally, mut gaps) = (Tally::default(), BTreeMap::new());
    let archives = Archives::default();
    for node in client.roster().indices() {
        // The time from which the readable entries are consecutive.
        let (mut complete_from_ms, mut next_index) = (u64::MAX, None);
        let mut skipped = Vec::new();
        let scanning = scan(client, node, from_time(since_ms), &archives, |entry| {
            skipped.extend(skipped_indices(&entry.leaf));
            if next_index.replace(entry.index + 1) != Some(entry.index) {
                complete_from_ms = entry.leaf.log_time_ms.max(entry.leaf.local_time_ms);
            }
            on_entry(&entry);
            tally.add(&entry, &is_wanted);
            Ok(())
        });
        match while_waiting("reading the audit logs", scanning).await {
            Ok(mut counts) => {
                if counts.unavailable > 0 {
                    say(&format!(
                        "warning: node {node} lacks archived entries; put its archive files back, and run this again"
                    ));
                    counts.gaps.push(AuditGap {
                        until_ms: complete_from_ms,
                        ..AuditGap::default()
                    });
                }
                gaps.insert(
                    node,
                    Omissions {
                        gaps: counts.gaps,
                        skipped,
                    },
                );
            }
            Err(error) if matches!(error.code, Code::Denied | Code::UnknownKey) => return Err(error),
            Err(error) => say(&format!(
                "warning: cannot read the log of node {node}: {}",
                error.message
            )),
        }
    }
    let threshold = usize::from(client.roster().threshold);
    if gaps.len() < threshold {
        let message = format!("fewer than {threshold} of the cluster's audit logs can be read; nothing was changed");
        return Err(Error::new(Code::NoQuorum, message).next("symbolon status"));
    }
    Ok((tally, gaps))
}

pub(crate) fn lifts_revocation(change: &Change) -> bool {
    let resumption = AgentChange {
        is_resumed: true,
        ..AgentChange::default()
    };
    matches!(change.effect(), Effect::Undeleted(_)) || change.effect() == Effect::AgentChanged(resumption)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_that_snapshots_hide_may_have_reused_a_name() {
        let change = |action: &str, state_index| {
            let leaf = symbolon_wire::v1::AuditLeaf {
                state_index,
                log_time_ms: state_index,
                action: action.to_owned(),
                allowed: true,
                policies: vec!["signed by op-1".to_owned()],
                request_hash: vec![1].into(),
                ..Default::default()
            };
            Change::of(&leaf).unwrap()
        };
        let exported = [(change("removeAgent", 5), [1, 2].into())];
        for (holders, expected) in [(&[1, 2][..], false), (&[1], true), (&[], true)] {
            let registration = (change("registerAgent", 9), holders.iter().copied().collect());
            let live = BTreeMap::from_iter((!holders.is_empty()).then_some(registration));
            let omissions = [1, 2].map(|node| {
                let skipped = Vec::from_iter((!holders.contains(&node)).then_some(7..=20));
                (
                    node,
                    Omissions {
                        skipped,
                        gaps: Vec::new(),
                    },
                )
            });
            assert_eq!(may_have_reused_name(&exported, (&live, &omissions.into()), 2), expected);
        }
    }
}
