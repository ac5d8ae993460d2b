//! Finds the changes that only a frozen node has applied. Either history may be the newer one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use symbolon_audit::changes::{Change, Effect, Tally, skipped_indices};
use symbolon_audit::follow::Entry;
use symbolon_audit::scan::{find_exports, scan_export};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{format_count, say};
use symbolon_client::Client;
use symbolon_data::erase::is_personal;
use symbolon_monitor::nodes::frozen_nodes;

use crate::cluster_settings::BOOKKEEPING_ACTIONS;
use crate::exports::{WHOLE_LOG, warn_of_missing_entries};
use crate::lineage::subject_of;
use crate::lost_changes::{LostChanges, lifts_revocation, read_logs};
use crate::secrets::is_rotation_record;
use crate::unseal_keys::UnsealKeyHistory;

/// How far back from its last change a frozen node's log is compared with the others at first, in milliseconds.
const FROZEN_HISTORY_MS: u64 = 7 * 24 * 3_600_000;

/// Compares the exported log of a frozen node with the cluster's own logs.
///
/// A false leader may have logged a change that it has later undone, so a change counts as lost unless t logs have it.
pub(crate) async fn find_lost_changes(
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
    let (mut used_keys, mut unseal_keys) = (BTreeMap::new(), UnsealKeyHistory::default());
    let (mut next_entry, mut last_index) = (0, 0);
    let mut progress = SharedProgress::default();
    let (frozen, counts) = scan_export(export, client.endpoint().genesis(), WHOLE_LOG, |entry| {
        if entry.leaf.allowed && !entry.leaf.source.is_empty() {
            used_keys.insert(entry.leaf.principal.clone(), entry.leaf.client_key.clone());
        }
        unseal_keys.add(&entry.leaf);
        progress.frozen_ms = progress.frozen_ms.max(entry.leaf.log_time_ms);
        exported.add(&entry, |_| true);
        skipped.extend(skipped_indices(&entry.leaf));
        // Of entries in missing archive files, the export has only the hashes.
        if entry.index > next_entry && entry.leaf.state_index > last_index {
            skipped.push(last_index + 1..=entry.leaf.state_index);
        }
        (next_entry, last_index) = (entry.index + 1, entry.leaf.state_index);
        Ok(())
    })?;
    warn_of_missing_entries(&export.display().to_string(), &counts);
    let exported_times = std::mem::take(&mut exported.clock_times);
    let mut exported: BTreeSet<Change> = exported.into_changes().map(|(change, _)| change).collect();
    let end_ms = exported.last().map_or(0, |change| change.log_time_ms);
    let threshold = usize::from(client.roster().threshold);
    let mut start_ms = since_ms.unwrap_or(end_ms.saturating_sub(FROZEN_HISTORY_MS));
    let (mut holders, mut gaps, live_times) = loop {
        let (mut live, gaps) = read_logs(
            client,
            start_ms,
            |change| change.log_time_ms >= start_ms,
            |entry| progress.add(entry),
        )
        .await?;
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
    // A gap that stands for missing archives names no node.
    let restores = gaps
        .values()
        .flat_map(|log| &log.gaps)
        .chain(&counts.gaps)
        .filter(|gap| gap.node != 0);
    progress.restores_ms = restores.map(|gap| gap.until_ms).collect();
    gaps.remove(&frozen);
    // They may have the same lost history, so they cannot show what the serving nodes have.
    if gaps.len() >= also_frozen.len() + threshold {
        gaps.retain(|node, _| !also_frozen.contains(node));
        holders
            .values_mut()
            .for_each(|nodes| nodes.retain(|node| !also_frozen.contains(node)));
    }
    progress
        .positions
        .retain(|node, _| *node != frozen && !also_frozen.contains(node));
    holders.retain(|change, nodes| {
        exported.contains(change) || nodes.len() >= threshold || nodes.iter().any(|node| !also_frozen.contains(node))
    });
    let is_lacking = |change: &Change, holders: &BTreeSet<u16>| {
        let mut others = gaps.iter().filter(|(node, _)| !holders.contains(node));
        others.any(|(_, omissions)| !omissions.may_include(change))
    };
    let compared = holders.into_iter().map(|(change, holders)| ComparedChange {
        is_exported: exported.contains(&change),
        is_only_missing_in_gaps: !is_lacking(&change, &holders),
        is_in_a_gap: gaps.values().any(|omissions| omissions.has_gap_at(&change)),
        is_skipped: skipped.iter().any(|indices| indices.contains(&change.log_index)),
        was_reached: progress.includes(change.log_index, exported_times.of(&change)),
        holder_count: holders.len(),
        clock_ms: if holders.len() >= threshold || !exported.contains(&change) {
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
        is_from_frozen_node: true,
        skipped,
        used_keys,
        unseal_keys,
        ..sort_out(compared, threshold)
    })
}

/// How far the other nodes had come while the frozen node's history still advanced. Without a malicious node, only one
/// history advances at a time, so this shows what they share even if their logs lack the changes.
#[derive(Default)]
struct SharedProgress {
    /// The last log time of the frozen node.
    frozen_ms: u64,
    /// The highest log index that each node has logged before then, with the time of that entry.
    positions: BTreeMap<u16, (u64, u64)>,
    /// When nodes were restored. Another history can begin at each of these times.
    restores_ms: Vec<u64>,
}

impl SharedProgress {
    fn add(&mut self, entry: &Entry) {
        // Log time lags after a restore.
        let time_ms = entry.leaf.log_time_ms.max(entry.leaf.local_time_ms);
        if time_ms < self.frozen_ms {
            let position = self.positions.entry(entry.node).or_default();
            *position = (entry.leaf.state_index, time_ms).max(*position);
        }
    }

    /// Returns whether a node was at or beyond `index` after the frozen one had applied it, at `applied_ms`.
    fn includes(&self, index: u64, applied_ms: u64) -> bool {
        let has_restore_until = |time_ms| {
            self.restores_ms
                .iter()
                .any(|restored_ms| (applied_ms..=time_ms).contains(restored_ms))
        };
        self.positions
            .values()
            .any(|(reached, time_ms)| index <= *reached && applied_ms < *time_ms && !has_restore_until(*time_ms))
    }
}

/// Names the changes that do not count as lost only because of a gap, which a malicious node can claim.
fn warn_of_excused_changes(compared: &[ComparedChange], threshold: usize) {
    let is_excused = |compared: &&ComparedChange| {
        let has_witness = compared.holder_count > 0 || compared.was_reached;
        compared.is_exported && compared.is_only_missing_in_gaps && has_witness && compared.holder_count < threshold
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
pub(crate) struct ComparedChange {
    change: Change,
    /// Whether the frozen node has applied it.
    is_exported: bool,
    /// Whether the frozen node has skipped its index with a snapshot.
    is_skipped: bool,
    /// Whether it is part of the [`SharedProgress`].
    was_reached: bool,
    /// The number of the cluster's logs that have it.
    holder_count: usize,
    /// When it was applied, by the nodes' clocks.
    clock_ms: u64,
    /// Whether each of the other logs that lacks it has a gap at that time, or has skipped it.
    is_only_missing_in_gaps: bool,
    /// Whether any other log has a gap at that time.
    is_in_a_gap: bool,
}

impl ComparedChange {
    /// Returns whether the cluster has given a version number or a name to something new, and its other logs have skipped that.
    fn reuses_name_in_one_log(&self) -> bool {
        let reuses_name = matches!(self.change.effect(), Effect::Written(_) | Effect::AgentRegistered);
        reuses_name && !self.is_exported && !self.is_skipped && self.holder_count > 0 && self.is_only_missing_in_gaps
    }
}

/// Decides which of a frozen node's changes are lost. `compared` is oldest first.
pub(crate) fn sort_out(compared: Vec<ComparedChange>, threshold: usize) -> LostChanges {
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
    let unseen = compared
        .iter()
        .filter(|compared| !compared.is_exported && !compared.is_skipped);
    let unseen: Vec<Change> = unseen.map(|compared| compared.change.clone()).collect();
    let mut changes = LostChanges::default();
    let (mut only_in_cluster, mut in_one_log) = (Vec::new(), Vec::new());
    let clock_times: BTreeMap<Change, u64> = compared
        .iter()
        .map(|compared| (compared.change.clone(), compared.clock_ms))
        .collect();
    for (position, compared) in compared.into_iter().enumerate() {
        // A node that catches up from a snapshot logs none of its changes. But a false leader can also append its own
        // history to the true one, so a later change that all have does not prove that an earlier one has survived.
        let may_have_survived = match compared.holder_count {
            0 if compared.is_only_missing_in_gaps => Some(position) < last_undisputed || compared.was_reached,
            0 => Some(position) < last_common && compared.is_in_a_gap,
            _ => Some(position) < last_common || compared.is_only_missing_in_gaps,
        };
        let is_own = compared.holder_count >= threshold || compared.reuses_name_in_one_log();
        if is_own && compared.holder_count < threshold {
            in_one_log.push(compared.change.clone());
        }
        if is_own && changes.lost.is_empty() {
            only_in_cluster.extend((!compared.is_exported).then_some(compared.change));
        } else if is_own {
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

    set_aside_older_changes(&mut changes, &clock_times);
    changes.parallel = endangered_changes(unseen, &changes.lost);
    // That log may have invented them, so the revocations that they can cancel are still listed.
    let subjects: BTreeSet<&String> = in_one_log.iter().map(|change| &change.subject).collect();
    let contested = changes
        .lost
        .iter()
        .filter(|change| !is_addition(change) && subjects.contains(&change.subject));
    changes.unconfirmed.extend(contested.cloned());
    changes
}

/// Returns those of the cluster's `own` changes that may have taken away what repeating a `lost` one would give back.
fn endangered_changes(mut own: Vec<Change>, lost: &[Change]) -> Vec<Change> {
    let may_grant = |change: &&Change| {
        is_addition(change)
            || matches!(
                change.effect(),
                Effect::AgentChanged(_) | Effect::OperatorsSet(_) | Effect::Other
            )
    };
    let subjects: BTreeSet<&str> = lost.iter().filter(may_grant).map(subject_of).collect();
    own.retain(|change| !is_addition(change) && !is_personal(&change.subject) && subjects.contains(subject_of(change)));
    own
}

/// Allows for a serving history that is the older one, so that its changes were no answer to the lost ones.
fn set_aside_older_changes(changes: &mut LostChanges, clock_times: &BTreeMap<Change, u64>) {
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

    let [lost, own] = [&changes.lost, &changes.later].map(|history| {
        let sets_expiry =
            |change: &&Change| matches!(change.effect(), Effect::AgentChanged(update) if update.expires_ms.is_some());
        history
            .iter()
            .filter(sets_expiry)
            .map(|change| (&change.subject, clock_times.get(change)))
            .collect::<BTreeMap<_, _>>()
    });
    let outdated = own
        .into_iter()
        .filter(|(agent, time_ms)| lost.get(agent) > Some(time_ms));
    changes.with_older_expiry = outdated.map(|(agent, _)| agent.clone()).collect();

    // The other changes stay in `later`, because they show which names and versions were reused. Even a newer one may have
    // been made before anybody knew of the loss.
    let [lost, own] = [&changes.lost, &changes.later].map(|history| {
        history
            .iter()
            .map(|change| ((&change.subject, &change.action), change))
            .collect::<BTreeMap<_, _>>()
    });
    for (kind, change) in lost {
        let is_contested = own.get(&kind).is_some_and(|own| !own.is_same_request(change));
        let is_repeated_by_hand = matches!(
            change.effect(),
            Effect::Written(_) | Effect::OperatorsSet(_) | Effect::Other
        ) && !is_personal(&change.subject)
            && !is_rotation_record(&change.subject)
            && !BOOKKEEPING_ACTIONS.contains(&change.action.as_str());
        changes
            .unanswered
            .extend((is_contested && is_repeated_by_hand).then(|| change.clone()));
    }
}

/// Returns whether `change` takes nothing away.
fn is_addition(change: &Change) -> bool {
    matches!(change.effect(), Effect::Written(_) | Effect::AgentRegistered)
        || lifts_revocation(change)
        || BOOKKEEPING_ACTIONS.contains(&change.action.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_wire::v1::AuditLeaf;

    impl ComparedChange {
        pub(crate) fn in_whole_logs(change: &Change, is_exported: bool, holder_count: usize) -> Self {
            Self {
                change: change.clone(),
                is_exported,
                holder_count,
                is_only_missing_in_gaps: false,
                is_in_a_gap: false,
                is_skipped: false,
                was_reached: false,
                clock_ms: change.log_time_ms,
            }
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
    fn a_skipped_change_has_survived_only_if_another_node_passed_it_while_its_history_advanced() {
        for (local_time_ms, expected_lost) in [(5, 2), (15, 1), (18, 2), (25, 2)] {
            let mut progress = SharedProgress {
                frozen_ms: 20,
                restores_ms: vec![17],
                ..SharedProgress::default()
            };
            let leaf = AuditLeaf {
                state_index: 1,
                local_time_ms,
                ..AuditLeaf::default()
            };
            progress.add(&Entry {
                node: 2,
                index: 0,
                leaf: leaf.into(),
            });
            let mut changes = compared(&[("delete", 0), ("delete", 0)], true);
            for compared in &mut changes {
                compared.was_reached = progress.includes(compared.change.log_index, 10);
            }
            let changes = sort_out(changes, 2);
            assert_eq!(
                [changes.lost.len(), changes.unconfirmed.len()],
                [expected_lost, 2 - expected_lost]
            );
        }
    }

    #[test]
    fn a_write_that_the_restored_logs_have_skipped_is_the_cluster_s_own() {
        for (is_skipped_by_others, expected_count) in [(true, 1), (false, 0)] {
            let mut changes = compared(&[("delete", 0), ("write", 1)], is_skipped_by_others);
            changes[1].is_exported = false;
            let changes = sort_out(changes, 2);
            assert_eq!([changes.later.len(), changes.unconfirmed.len()], [expected_count; 2]);
        }
    }

    #[test]
    fn a_change_that_the_frozen_node_has_skipped_cancels_no_later_revocation() {
        let mut changes = compared(&[("delete", 0), ("write", 2), ("destroy", 0)], false);
        (changes[1].is_exported, changes[1].is_skipped) = (false, true);
        assert!(sort_out(changes, 2).later.is_empty());
    }

    #[test]
    fn a_restriction_that_the_frozen_node_lacked_is_named_beside_a_lost_grant() {
        for (lost, expected_count) in [("write", 1), ("delete", 0)] {
            let mut changes = compared(&[("destroy", 2), (lost, 0)], false);
            changes[0].is_exported = false;
            assert_eq!(sort_out(changes, 2).parallel.len(), expected_count);
        }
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
    fn neither_a_write_nor_an_older_renewal_answers_a_lost_one() {
        for (action, lost_ms, expected) in [
            ("write", 5, [1, 0]),
            ("write", 0, [1, 0]),
            ("recordGap", 5, [0, 0]),
            ("changeAgent", 5, [0, 1]),
            ("changeAgent", 0, [0, 0]),
        ] {
            let mut changes = compared(&[("write", 0), ("write", 2)], false);
            (changes[0].clock_ms, changes[1].is_exported) = (lost_ms, false);
            for (request, compared) in (1..).zip(&mut changes) {
                compared.change = crate::secrets::tests::change("write", request.into(), request);
                compared.change.action = action.to_owned();
                compared.change.details = "until 2030-01-01T00:00:00Z".to_owned();
            }
            let changes = sort_out(changes, 2);
            assert_eq!([changes.unanswered.len(), changes.with_older_expiry.len()], expected);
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
            ComparedChange::in_whole_logs(
                &Change::of(&leaf).unwrap(),
                is_exported,
                if is_exported { 0 } else { 2 },
            )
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
                was_reached: false,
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
