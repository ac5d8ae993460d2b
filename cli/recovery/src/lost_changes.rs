//! Finds the changes that a cluster once applied and no longer has, by comparing audit logs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use symbolon_audit::changes::{AgentChange, Change, Effect, Tally, skipped_indices};
use symbolon_audit::scan::{Archives, CLOCK_SKEW_MAX_MS, ScanRange, find_exports, scan, scan_export};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{format_count, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::{Client, Code};
use symbolon_monitor::nodes::frozen_nodes;
use symbolon_wire::v1::AuditGap;

use crate::exports::{self, WHOLE_LOG, warn_of_missing_entries};
use crate::lineage::Lineage;

/// How far back from its last change a frozen node's log is compared with the others at first, in milliseconds.
const FROZEN_HISTORY_MS: u64 = 7 * 24 * 3_600_000;

/// The changes that a cluster has lost, and those that it has applied since. All lists are oldest first.
#[derive(Default)]
pub(crate) struct LostChanges {
    pub(crate) lost: Vec<Change>,
    /// Whether t logs have each change in `lost`, and it followed the history that has survived. Otherwise one node may have
    /// invented it, or it may be about another agent or version.
    pub(crate) is_certain: bool,
    /// The changes for which too few logs show whether they happened, or whether they are lost.
    pub(crate) unconfirmed: Vec<Change>,
    /// The lost resumptions and undeletions that may belong to another history than the revocations in `lost`.
    pub(crate) doubtful_grants: Vec<Change>,
    /// The lost changes whose subject another lost history, which lacked them, has changed too.
    pub(crate) overridden: Vec<Change>,
    /// What an earlier restore has lost about agents whose names were registered again before the last one.
    pub(crate) of_predecessors: Vec<Change>,
    /// The changes that the cluster has applied since the loss.
    pub(crate) later: Vec<Change>,
    /// The indices of the changes that a frozen node has not logged, and that may be lost too.
    pub(crate) skipped: Vec<RangeInclusive<u64>>,
    /// The newest generation of unseal keys before the loss, or 0 if none is known.
    pub(crate) unseal_generation: u64,
    /// The hash of the key that a frozen node has last accepted from each principal, by its id.
    pub(crate) used_keys: BTreeMap<Bytes, Bytes>,
    /// What makes the comparison of exports uncertain or incomplete.
    pub(crate) warnings: Vec<String>,
}

impl LostChanges {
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
        exports.warn_of_late_start(client).await;
    }
    let exported: Vec<_> = exports.changes.into_changes().collect();
    // One node can understate what has survived, so the cluster's logs must cover the same changes.
    let since_ms = exported
        .first()
        .map_or(since_ms, |(first, _)| first.log_time_ms.min(since_ms));
    let (live, omissions) = read_logs(client, since_ms, |_| true).await?;
    let lineage = Lineage(&exports.changes_by_log);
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
        unseal_generation: exports.unseal_generation,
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
    let is_forked = exported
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
    for survivor in lineage.find_survivors(&shared, &mut changes) {
        live.remove(survivor);
    }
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
    gaps: Vec<AuditGap>,
    /// The indices that it has skipped with snapshots.
    skipped: Vec<RangeInclusive<u64>>,
}

impl Omissions {
    fn has_gap_at(&self, change: &Change) -> bool {
        self.gaps
            .iter()
            .any(|gap| gap.overlaps(change.log_time_ms, change.log_time_ms))
    }

    fn may_include(&self, change: &Change) -> bool {
        self.has_gap_at(change) || self.skipped.iter().any(|indices| indices.contains(&change.log_index))
    }
}

/// Reads the changes in the cluster's logs from `since_ms` on, and returns them with the gaps of each node's log. At least t
/// logs must be readable.
async fn read_logs(
    client: &Client,
    since_ms: u64,
    is_wanted: impl Fn(&Change) -> bool,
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

/// Compares the exported log of a frozen node with the cluster's own logs.
///
/// A false leader may have logged a change that it has later undone, so a change counts as lost unless t logs have it.
pub(crate) async fn from_frozen_node(
    client: &Client,
    export: &Path,
    since_ms: Option<u64>,
) -> Result<LostChanges, Error> {
    if export.is_file() || find_exports(export)? != [export] {
        return Err(
            usage(format!("{} is not the exported log of one node", export.display()))
                .next("while the node is frozen: symbolon audit export --node NODE --to DIRECTORY"),
        );
    }
    let (mut exported, mut skipped) = (Tally::default(), Vec::new());
    let mut used_keys = BTreeMap::new();
    let (frozen, counts) = scan_export(export, client.endpoint().genesis(), WHOLE_LOG, |entry| {
        if entry.leaf.allowed && !entry.leaf.source.is_empty() {
            used_keys.insert(entry.leaf.principal.clone(), entry.leaf.client_key.clone());
        }
        exported.add(&entry, |_| true);
        skipped.extend(skipped_indices(&entry.leaf));
        Ok(())
    })?;
    warn_of_missing_entries(&export.display().to_string(), &counts);
    let exported_times = std::mem::take(&mut exported.clock_times);
    let mut exported: BTreeSet<Change> = exported.into_changes().map(|(change, _)| change).collect();
    let end_ms = exported.last().map_or(0, |change| change.log_time_ms);
    let threshold = usize::from(client.roster().threshold);
    let mut start_ms = since_ms.unwrap_or(end_ms.saturating_sub(FROZEN_HISTORY_MS));
    let (mut holders, mut gaps, live_times) = loop {
        let (mut live, gaps) = read_logs(client, start_ms, |change| change.log_time_ms >= start_ms).await?;
        let live_times = std::mem::take(&mut live.clock_times);
        let holders: BTreeMap<Change, BTreeSet<u16>> = live.into_changes().collect();
        let first = exported.iter().find(|change| change.log_time_ms >= start_ms);
        let is_shared = first
            .and_then(|first| holders.get(first))
            .is_some_and(|nodes| nodes.iter().filter(|node| **node != frozen).count() >= threshold);
        if since_ms.is_some() && !is_shared && first != exported.first() {
            say("warning: the histories may have parted before --since; leave it out to compare them further back");
        }
        if since_ms.is_some() || is_shared || first == exported.first() {
            break (holders, gaps, live_times);
        }
        // The histories may have parted earlier.
        start_ms = start_ms.saturating_sub(end_ms - start_ms);
    };
    exported.retain(|change| change.log_time_ms >= start_ms);
    for change in &exported {
        holders.entry(change.clone()).or_default();
    }

    // Until that node is restored, its log is the exported one.
    let status = client.node_status(frozen).await;
    let is_longer = |status: &symbolon_wire::v1::StatusReply| {
        status.state == "frozen" && status.audit_size > counts.entries + counts.unavailable
    };
    if status.as_ref().is_ok_and(is_longer) {
        say(&format!(
            "warning: node {frozen} has logged more since this export; unless it was already frozen then, export it again"
        ));
    }
    if !status.is_ok_and(|status| status.state == "serving") {
        for holders in holders.values_mut() {
            holders.remove(&frozen);
        }
    }
    let statuses = client.status().await;
    let mut also_frozen = frozen_nodes(&statuses);
    also_frozen.retain(|node| *node != frozen);
    for other in &also_frozen {
        say(&format!(
            "warning: this is the log of node {frozen}, but node {other} is frozen; run this with its log too"
        ));
    }
    for (node, status) in statuses {
        let unrecorded_gap = status.ok().and_then(|status| status.unrecorded_gap);
        // A log that was not read shows nothing about what it lacks.
        gaps.entry(node).and_modify(|log| log.gaps.extend(unrecorded_gap));
    }
    gaps.remove(&frozen);
    // They may have the same lost history, so they cannot show what the serving nodes have.
    if gaps.len() >= also_frozen.len() + threshold {
        gaps.retain(|node, _| !also_frozen.contains(node));
        holders
            .values_mut()
            .for_each(|nodes| nodes.retain(|node| !also_frozen.contains(node)));
    }
    let is_lacking = |change: &Change, holders: &BTreeSet<u16>| {
        let mut others = gaps.iter().filter(|(node, _)| !holders.contains(node));
        others.any(|(_, omissions)| !omissions.may_include(change))
    };
    let compared = holders.into_iter().map(|(change, holders)| ComparedChange {
        is_exported: exported.contains(&change),
        is_only_missing_in_gaps: !is_lacking(&change, &holders),
        is_in_a_gap: gaps.values().any(|omissions| omissions.has_gap_at(&change)),
        is_skipped: skipped.iter().any(|indices| indices.contains(&change.log_index)),
        holder_count: holders.len(),
        clock_ms: if holders.len() >= threshold {
            &live_times
        } else {
            &exported_times
        }
        .of(&change),
        change,
    });
    let compared: Vec<_> = compared.collect();
    warn_of_excused_changes(&compared, threshold);
    let common = compared
        .iter()
        .filter(|compared| compared.is_exported && compared.holder_count >= threshold);
    let last_common = common.map(|compared| compared.change.log_index).max();
    skipped.retain(|indices| Some(*indices.end()) > last_common);
    Ok(LostChanges {
        skipped,
        used_keys,
        ..sort_out(compared, threshold)
    })
}

/// Names the changes that do not count as lost only because of a gap, which a malicious node can claim.
fn warn_of_excused_changes(compared: &[ComparedChange], threshold: usize) {
    let is_excused = |compared: &&ComparedChange| {
        compared.is_exported && compared.is_only_missing_in_gaps && (1..threshold).contains(&compared.holder_count)
    };
    let excused: Vec<_> = compared.iter().filter(is_excused).collect();
    if let Some(first) = excused.first() {
        say(&format!(
            "warning: from log entry {} on, a gap in another node's log may hide the loss of {}; make sure that this \
             node was really restored, or had to catch up: symbolon audit gap list; symbolon audit search --action installSnapshot",
            first.change.log_index,
            format_count(excused.len(), "change", "changes")
        ));
    }
}

/// A change in the log of a frozen node or in those of the cluster.
struct ComparedChange {
    change: Change,
    /// Whether the frozen node has applied it.
    is_exported: bool,
    /// Whether the frozen node has skipped its index with a snapshot.
    is_skipped: bool,
    /// The number of the cluster's logs that have it.
    holder_count: usize,
    /// When it was applied, by the nodes' clocks.
    clock_ms: u64,
    /// Whether each of the other logs that lacks it has a gap at that time, or has skipped it.
    is_only_missing_in_gaps: bool,
    /// Whether any other log has a gap at that time.
    is_in_a_gap: bool,
}

/// Decides which of a frozen node's changes are lost. `compared` is oldest first.
fn sort_out(compared: Vec<ComparedChange>, threshold: usize) -> LostChanges {
    let is_common = |compared: &ComparedChange| compared.is_exported && compared.holder_count >= threshold;
    let last_common = compared.iter().rposition(is_common);
    let is_undisputed = |compared: &ComparedChange| {
        is_common(compared) || compared.is_exported && compared.holder_count > 0 && compared.is_only_missing_in_gaps
    };
    let last_undisputed = compared.iter().rposition(is_undisputed);
    let common = compared
        .iter()
        .filter(|compared| is_common(compared) || compared.is_skipped);
    let common: BTreeSet<Change> = common.map(|compared| compared.change.clone()).collect();
    let mut changes = LostChanges::default();
    let mut only_in_cluster = Vec::new();
    let clock_times: BTreeMap<Change, u64> = compared
        .iter()
        .map(|compared| (compared.change.clone(), compared.clock_ms))
        .collect();
    for (position, compared) in compared.into_iter().enumerate() {
        // A node that catches up from a snapshot logs none of its changes. But a false leader can also append its own
        // history to the true one, so a later change that all have does not prove that an earlier one has survived.
        let may_have_survived = match compared.holder_count {
            0 if compared.is_only_missing_in_gaps => Some(position) < last_undisputed,
            0 => Some(position) < last_common && compared.is_in_a_gap,
            _ => Some(position) < last_common || compared.is_only_missing_in_gaps,
        };
        if compared.holder_count >= threshold && changes.lost.is_empty() {
            only_in_cluster.extend((!compared.is_exported).then_some(compared.change));
        } else if compared.holder_count >= threshold {
            changes.later.push(compared.change);
        } else if compared.is_exported && !may_have_survived {
            // What both have applied before this change cannot have superseded it.
            let is_earlier = |other: &Change| other.subject == compared.change.subject && common.contains(other);
            changes.later.retain(|other| !is_earlier(other));
            changes.lost.push(compared.change);
        } else if compared.is_exported
            && (compared.holder_count == 0 && !compared.is_only_missing_in_gaps || !is_addition(&compared.change))
        {
            changes.unconfirmed.push(compared.change);
        }
    }
    // Log time lags after an outage, so a change can be dated before the loss that it follows. The others are those that
    // the frozen node has skipped with a snapshot.
    let written = |change: &Change| match change.effect() {
        Effect::Written(version) => Some((change.subject.clone(), version)),
        _ => None,
    };
    let lost_versions: BTreeSet<_> = changes.lost.iter().filter_map(written).collect();
    only_in_cluster.retain(|change| {
        let follows_loss = changes.lost.first().is_some_and(|first| {
            change.log_index >= first.log_index
                || !common.contains(change) && clock_times.get(change) > clock_times.get(first)
        });
        let changes_groups = matches!(change.effect(), Effect::AgentChanged(update) if update.groups.is_some());
        follows_loss
            || changes_groups && !common.contains(change)
            || written(change).is_some_and(|version| lost_versions.contains(&version))
    });
    changes.later.splice(..0, only_in_cluster);

    // The serving history may be the older one, whose changes were no answer to the lost ones.
    let last_lost: BTreeMap<&str, &Change> = changes
        .lost
        .iter()
        .map(|change| (change.subject.as_str(), change))
        .collect();
    changes.later.retain(|change| {
        let cancels =
            lifts_revocation(change) || matches!(change.effect(), Effect::AgentChanged(update) if update.has_new_keys);
        let is_older = |lost: &&Change| clock_times.get(change) < clock_times.get(*lost);
        !(cancels && last_lost.get(change.subject.as_str()).is_some_and(is_older))
    });
    changes
}

pub(crate) fn lifts_revocation(change: &Change) -> bool {
    let resumption = AgentChange {
        is_resumed: true,
        ..AgentChange::default()
    };
    matches!(change.effect(), Effect::Undeleted(_)) || change.effect() == Effect::AgentChanged(resumption)
}

fn is_addition(change: &Change) -> bool {
    matches!(
        change.effect(),
        Effect::Written(_) | Effect::Undeleted(_) | Effect::AgentRegistered
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_wire::v1::AuditLeaf;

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

    #[test]
    fn a_later_change_that_all_nodes_have_hides_no_lost_revocation() {
        let changes = [
            ("write", 1),
            ("destroy", 1),
            ("write", 2),
            ("delete", 0),
            ("write", 2),
            ("delete", 1),
        ];
        assert_eq!(sorted_indices(&changes, false), [vec![4, 6], vec![2], vec![]]);
    }

    #[test]
    fn a_change_that_only_a_restored_log_lacks_is_not_lost() {
        let changes = [("write", 2), ("delete", 1), ("write", 1), ("delete", 0)];
        assert_eq!(sorted_indices(&changes, true), [vec![4], vec![2], vec![]]);
        let changes = [("delete", 0), ("write", 2), ("delete", 0)];
        assert_eq!(sorted_indices(&changes, true), [vec![3], vec![1], vec![]]);
    }

    #[test]
    fn a_change_that_all_other_logs_have_skipped_has_survived_if_a_later_one_has() {
        let changes = [("write", 0), ("delete", 0), ("undelete", 1), ("destroy", 0)];
        assert_eq!(sorted_indices(&changes, true), [vec![4], vec![2], vec![]]);
    }

    #[test]
    fn a_change_that_the_frozen_node_has_skipped_cancels_no_later_revocation() {
        let mut changes = compared(&[("delete", 0), ("write", 2), ("destroy", 0)], false);
        (changes[1].is_exported, changes[1].is_skipped) = (false, true);
        assert!(sort_out(changes, 2).later.is_empty());
    }

    #[test]
    fn the_clocks_decide_whether_a_change_answers_a_lost_one() {
        for order in [[("undelete", 2), ("delete", 0)], [("delete", 0), ("undelete", 2)]] {
            for (undeletion_ms, expected_count) in [(4, 0), (6, 1)] {
                let mut changes = compared(&order, false);
                for change in &mut changes {
                    change.is_exported = change.holder_count == 0;
                    change.clock_ms = if change.is_exported { 5 } else { undeletion_ms };
                }
                assert_eq!(sort_out(changes, 2).later.len(), expected_count, "{order:?}");
            }
        }
    }

    #[test]
    fn a_version_that_both_histories_have_written_is_later_whatever_its_date() {
        let write = |(state_index, version, is_exported): (u64, u64, bool)| {
            let leaf = AuditLeaf {
                state_index,
                version,
                action: "write".to_owned(),
                allowed: true,
                request_hash: vec![1].into(),
                ..AuditLeaf::default()
            };
            ComparedChange {
                change: Change::of(&leaf).unwrap(),
                is_exported,
                holder_count: if is_exported { 0 } else { 2 },
                is_only_missing_in_gaps: false,
                is_in_a_gap: false,
                is_skipped: false,
                clock_ms: 0,
            }
        };
        let changes = sort_out([(1, 1, false), (2, 2, false), (3, 2, true)].map(write).into(), 2);
        let later: Vec<Effect<'_>> = changes.later.iter().map(Change::effect).collect();
        assert_eq!(later, [Effect::Written(2)]);
    }

    /// Takes actions with the numbers of their holders.
    fn compared(changes: &[(&str, usize)], is_only_missing_in_gaps: bool) -> Vec<ComparedChange> {
        let compared = (1..).zip(changes).map(|(state_index, &(action, holder_count))| {
            let leaf = AuditLeaf {
                state_index,
                action: action.to_owned(),
                allowed: true,
                request_hash: vec![1].into(),
                ..AuditLeaf::default()
            };
            ComparedChange {
                change: Change::of(&leaf).unwrap(),
                is_in_a_gap: is_only_missing_in_gaps,
                is_exported: true,
                is_skipped: false,
                clock_ms: 0,
                holder_count,
                is_only_missing_in_gaps,
            }
        });
        compared.collect()
    }

    /// Returns the positions of the lost, unconfirmed and later changes.
    fn sorted_indices(changes: &[(&str, usize)], is_only_missing_in_gaps: bool) -> [Vec<u64>; 3] {
        let changes = sort_out(compared(changes, is_only_missing_in_gaps), 2);
        let indices = |changes: Vec<Change>| changes.iter().map(|change| change.log_index).collect::<Vec<_>>();
        [changes.lost, changes.unconfirmed, changes.later].map(indices)
    }
}
