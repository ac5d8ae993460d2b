//! Verifies exported audit logs, and reads the changes in them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use symbolon_audit::changes::{Change, Tally, skipped_indices};
use symbolon_audit::gap::describe_loss;
use symbolon_audit::scan::{Archives, CLOCK_SKEW_MAX_MS, ScanCounts, ScanRange, find_exports, scan, scan_export};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{format_count, printable, say};
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::{AuditRange, Client};
use symbolon_monitor::restore::confirmed_ms;
use symbolon_wire::v1::AuditGap;

use crate::secrets::is_about_secret;
use crate::unseal_keys::UnsealKeyHistory;

pub(crate) const WHOLE_LOG: ScanRange = ScanRange {
    since_ms: 0,
    until_ms: u64::MAX,
};

/// What some exported logs contain.
pub(crate) struct Exports {
    pub(crate) changes: Tally,
    /// The same changes, for each exported log.
    pub(crate) changes_by_log: Vec<BTreeSet<Change>>,
    /// The last change that was not wanted.
    pub(crate) last_ignored: Option<Change>,
    /// The indices that each log has skipped with snapshots.
    pub(crate) skipped: Vec<Vec<RangeInclusive<u64>>>,
    /// The earliest log time at which these logs may have parted from the cluster's history.
    pub(crate) parting_ms: Option<u64>,
    /// The recorded gaps of each log, with its directory.
    gaps: Vec<(PathBuf, Vec<AuditGap>)>,
    /// The log time up to which t of the logs reach.
    end_ms: u64,
    /// When the log that ends first got its last entry, by its node's clock.
    pub(crate) earliest_end_ms: u64,
    pub(crate) unseal_keys: UnsealKeyHistory,
}

impl Exports {
    /// Warns unless one of the cluster's logs has the last change before `--since`.
    pub(crate) async fn warn_of_late_start(&self, client: &Client) {
        let Some(change) = &self.last_ignored else { return };
        let range = ScanRange {
            since_ms: change.log_time_ms.saturating_sub(CLOCK_SKEW_MAX_MS),
            until_ms: change.log_time_ms.saturating_add(CLOCK_SKEW_MAX_MS),
        };
        let mut has_survived = false;
        for node in client.roster().indices() {
            // The comparison names a log that cannot be read.
            let _ = scan(client, node, range, &Archives::default(), |entry| {
                has_survived |= Change::of(&entry.leaf).as_ref() == Some(change);
                Ok(())
            })
            .await;
        }
        if !has_survived {
            say(&format!(
                "warning: the cluster's logs also lack a change from {}, so --since may be too late; run this again with \
                 an earlier time",
                format_timestamp(change.log_time_ms)
            ));
        }
    }

    /// Warns if no log has some of the changes after `surviving_index`.
    pub(crate) fn warn_of_skipped_changes(&self, surviving_index: u64) {
        let is_skipped_by_all = |index: &&u64| {
            self.skipped
                .iter()
                .all(|log| log.iter().any(|indices| indices.contains(*index)))
        };
        let ends = self.skipped.iter().flatten().map(RangeInclusive::end);
        if let Some(index) = ends.filter(is_skipped_by_all).find(|index| **index > surviving_index) {
            say(&format!(
                "warning: all of these logs have skipped changes before log entry {index} with snapshots; add an earlier \
                 export with --from, or repeat those revocations from your own records"
            ));
        }
    }

    /// Warns if t logs have gaps at the same time after the last confirmed restore.
    fn warn_of_earlier_restore(&self, confirmed_ms: u64, threshold: usize) {
        let gaps = self
            .gaps
            .iter()
            .flat_map(|(_, gaps)| gaps)
            .filter(|gap| gap.until_ms > confirmed_ms);
        let is_shared = |time_ms: &u64| {
            let overlapping = gaps
                .clone()
                .filter(|gap| (gap.from_ms..=gap.until_ms).contains(time_ms));
            overlapping.map(|gap| gap.node).collect::<BTreeSet<_>>().len() >= threshold
        };
        if let Some(time_ms) = gaps.clone().map(|gap| gap.until_ms).filter(is_shared).min() {
            say(&format!(
                "warning: a log lacks what the restore of {} has lost; unless you had finished its steps, also pass the \
                 last export from before it: --from",
                format_timestamp(time_ms)
            ));
        }
    }

    /// Adds the changes that may belong to another history, so that their indices say nothing about whether they have
    /// survived: those after the oldest restored backup, and those after a gap that the cluster does not know.
    pub(crate) async fn add_changes_of_other_histories(&mut self, client: &Client) -> Result<(), Error> {
        let mut known_gaps = Vec::new();
        for node in client.roster().indices() {
            // The comparison names a node that does not answer.
            if let Ok(page) = client.audit_entries(node, AuditRange::Tail { limit: 1 }).await {
                known_gaps.push((u32::from(node), page.gaps));
            }
        }
        // An export has no hashes of its gaps.
        let is_forgotten = |gap: &&AuditGap| {
            known_gaps.iter().any(|(node, known)| {
                *node == gap.node
                    && known
                        .iter()
                        .all(|known| (known.number, known.until_ms) != (gap.number, gap.until_ms))
            })
        };
        let last_gaps = known_gaps.iter().filter_map(|(_, gaps)| gaps.last());
        let backup_ms = last_gaps
            .filter(|gap| gap.until_ms >= self.end_ms && gap.from_ms != 0)
            .map(|gap| gap.from_ms)
            .min();
        // A gap that was never recorded also covers the earlier restores, whose losses are settled.
        let confirmed_ms = confirmed_ms(&client.status().await);
        self.warn_of_earlier_restore(confirmed_ms.unwrap_or_default(), client.roster().threshold.into());
        let backup_ms = backup_ms.map(|time_ms| time_ms.max(confirmed_ms.unwrap_or_default()));
        let forgotten_gaps = self.gaps.iter().flat_map(|(_, gaps)| gaps).filter(is_forgotten);
        let parting_ms = forgotten_gaps
            .map(|gap| gap.from_ms)
            .filter(|time_ms| *time_ms != 0)
            .chain(backup_ms)
            .min();
        self.parting_ms = parting_ms;
        let may_have_parted = |change: &Change| parting_ms.is_some_and(|time_ms| change.log_time_ms >= time_ms);
        for ((directory, gaps), changes) in self.gaps.iter().zip(&mut self.changes_by_log) {
            let first_index = gaps.iter().filter(is_forgotten).map(|gap| gap.surviving_size).min();
            scan_export(directory, client.endpoint().genesis(), WHOLE_LOG, |entry| {
                let is_wanted = |change: &Change| {
                    first_index.is_some_and(|index| entry.index >= index)
                        || backup_ms.is_some_and(|time_ms| change.log_time_ms >= time_ms)
                };
                self.changes.add(&entry, is_wanted);
                changes.extend(Change::of(&entry.leaf).filter(|change| is_wanted(change) || may_have_parted(change)));
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// Verifies and reads exported logs, and reports up to which time they are complete. Those from after `restored_ms` do
/// not count for that, because they lack what that restore has lost.
pub(crate) fn read(
    client: &Client,
    directories: &[PathBuf],
    restored_ms: Option<u64>,
    is_wanted: impl Fn(&Change) -> bool,
) -> Result<Exports, Error> {
    let threshold = usize::from(client.roster().threshold);
    let (mut tally, mut gaps, mut changes_by_log) = (Tally::default(), Vec::new(), Vec::new());
    let (mut ends, mut ends_before_loss) = (Vec::new(), Vec::new());
    let mut first_damage: Option<Error> = None;
    let (mut has_secret_change, mut last_ignored) = (false, None);
    let mut skipped = Vec::new();
    let (mut unseal_keys, mut earliest_end_ms) = (UnsealKeyHistory::default(), u64::MAX);
    for directory in directories {
        let exports = if directory.is_file() {
            Vec::new()
        } else {
            find_exports(directory)?
        };
        if exports.is_empty() && is_folder_of_exports(directory) {
            return Err(usage(format!("{} is a folder of exports", directory.display()))
                .next("pass the last of them from before the loss"));
        }
        if exports.is_empty() {
            return Err(usage(format!("{} holds no exported audit log", directory.display()))
                .because("exports as JSON lines or for a SIEM have no signatures, so they cannot be verified")
                .next("pass a directory that symbolon audit export --to DIRECTORY has written"));
        }
        for export in exports {
            let (mut end_ms, mut local_end_ms, mut changes) = (0, 0, BTreeSet::new());
            let mut skipped_here = Vec::new();
            let scanned = scan_export(&export, client.endpoint().genesis(), WHOLE_LOG, |entry| {
                skipped_here.extend(skipped_indices(&entry.leaf));
                end_ms = end_ms.max(entry.leaf.log_time_ms);
                local_end_ms = entry.leaf.local_time_ms;
                let ignored = Change::of(&entry.leaf).filter(|change| !is_wanted(change));
                has_secret_change |= ignored.as_ref().is_some_and(is_about_secret);
                last_ignored = ignored.max(last_ignored.take());
                unseal_keys.add(&entry.leaf);
                tally.add(&entry, &is_wanted);
                changes.extend(Change::of(&entry.leaf).filter(&is_wanted));
                Ok(())
            });
            let (node, counts) = match scanned.map_err(|error| error.because(format!("in {}", export.display()))) {
                // A log is verified before any of its entries is counted, and the other logs may be enough.
                Err(error) => {
                    say(&format!("warning: {} is left out: {}", export.display(), error.message));
                    first_damage.get_or_insert(error);
                    continue;
                }
                Ok(scanned) => scanned,
            };
            warn_of_missing_entries(&export.display().to_string(), &counts);
            ends.push((end_ms, node));
            ends_before_loss.extend((Some(local_end_ms) < restored_ms).then_some((end_ms, node)));
            earliest_end_ms = earliest_end_ms.min(local_end_ms);
            gaps.push((export, counts.gaps));
            changes_by_log.push(changes);
            skipped.push(skipped_here);
        }
    }

    if !has_secret_change && !ends.is_empty() {
        say(
            "warning: these logs have no change of any secret from before the loss, and earlier builds did not log those; if \
             one ran during the lost time, repeat its deletions, destructions and erasures from your own records",
        );
    }

    let (ends, ends_before_loss) = (longest_logs(ends), longest_logs(ends_before_loss));
    let Some(end_ms) = ends.get(threshold - 1) else {
        if let Some(error) = first_damage {
            return Err(error.next(
                "check that it is this cluster's (--context), and copy the export again, byte for byte; if the original is \
                 damaged too, add an earlier one with another --from. Nothing was changed",
            ));
        }
        let found = format_count(ends.len(), "node", "nodes");
        return Err(usage(format!(
            "these are the logs of {found}, but {threshold} are needed; nothing was changed"
        ))
        .because("a single node could have invented what its log says")
        .next("add the exports of other nodes with further --from options"));
    };
    say(&format!(
        "the last entry that {threshold} of these logs reach is from {}; changes after the export are unknown, so repeat \
         them from your own records",
        format_timestamp(*ends_before_loss.get(threshold - 1).unwrap_or(end_ms))
    ));
    Ok(Exports {
        changes: tally,
        last_ignored,
        changes_by_log,
        skipped,
        parting_ms: None,
        gaps,
        end_ms: *end_ms,
        earliest_end_ms,
        unseal_keys,
    })
}

fn is_folder_of_exports(directory: &Path) -> bool {
    let mut children = directory.read_dir().into_iter().flatten().flatten();
    children.any(|child| find_exports(&child.path()).is_ok_and(|logs| !logs.is_empty()))
}

/// Takes the end and the node of each log, and returns the last end of each node, latest first.
fn longest_logs(mut ends: Vec<(u64, u16)>) -> Vec<u64> {
    ends.sort_unstable_by(|first, second| second.cmp(first));
    let mut nodes = BTreeSet::new();
    ends.into_iter()
        .filter_map(|(end_ms, node)| nodes.insert(node).then_some(end_ms))
        .collect()
}

pub(crate) fn warn_of_missing_entries(name: &str, counts: &ScanCounts) {
    if counts.unavailable > 0 {
        say(&format!(
            "warning: {name} has only the hashes of {} entries, so changes among them are unknown. If that node \
             still has its disk, put its archive files back, and export it again before you restore it",
            counts.unavailable
        ));
    }
    for gap in counts
        .gaps
        .iter()
        .map(describe_loss)
        .chain(counts.unrecorded_gap.clone())
    {
        say(&printable(&format!("note: in {name}, {gap}")));
    }
}
