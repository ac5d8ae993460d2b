//! The logs within a report. Entries outside the period are replaced by their hashes, so that an auditor gets only what
//! was asked for, and can still check the signatures over the whole log.

use std::fs::File;
use std::io::{BufReader, BufWriter};
use std::ops::Range;
use std::path::{Path, PathBuf};

use symbolon_audit::follow::{Entry, decode};
use symbolon_audit::scan::{CLOCK_SKEW_MAX_MS, latest_time_ms, replacement_ms, replacements};
use symbolon_cli_common::failure::{Error, file};
use symbolon_cli_common::output::format_count;
use symbolon_wire::audit::LEAF_BYTES_MAX;
use symbolon_wire::framed::{read_framed, write_framed};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::v1::AuditLeaf;

use crate::changes::is_signed_change;
use crate::manifest::{Period, log_directory};

/// A part of the period for which a log is missing.
#[derive(Debug, Clone)]
pub(crate) struct Gap {
    pub(crate) description: String,
    /// The time that it may affect, in Unix milliseconds.
    pub(crate) span: Range<u64>,
}

/// Reads the entries of one log in a report. Those that are only hashes are left out.
pub(crate) struct LogReader {
    node: u16,
    path: PathBuf,
    reader: BufReader<File>,
    /// The number of entries and hashes that were read.
    length: u64,
}

impl LogReader {
    pub(crate) fn open(report: &Path, node: u16) -> Result<Self, Error> {
        let path = log_directory(report, node).join("leaves");
        let reader = BufReader::new(File::open(&path).map_err(|error| file(&path, &error))?);
        Ok(Self {
            node,
            path,
            reader,
            length: 0,
        })
    }

    pub(crate) fn next(&mut self) -> Result<Option<Entry>, Error> {
        while let Some(leaf) =
            read_framed(&mut self.reader, LEAF_BYTES_MAX).map_err(|error| file(&self.path, &error))?
        {
            let (node, index) = (self.node, self.length);
            self.length += 1;
            if !leaf.is_empty() {
                return Ok(Some(Entry {
                    node,
                    index,
                    leaf: decode(node, index, leaf)?,
                }));
            }
        }
        Ok(None)
    }
}

/// Returns whether this entry, and so each one before it, is earlier than the period.
fn is_before(leaf: &AuditLeaf, period: Period) -> bool {
    latest_time_ms(leaf).saturating_add(CLOCK_SKEW_MAX_MS) < period.since_ms
}

/// Returns whether an entry with this log time, and so each one after it, is later than the period. A node's own clock
/// cannot show that, because it may be set back again.
pub(crate) fn is_after(log_time_ms: u64, period: Period) -> bool {
    log_time_ms > period.until_ms.saturating_add(CLOCK_SKEW_MAX_MS)
}

/// What one log in a report covers.
#[derive(Debug)]
pub(crate) struct Extent {
    pub(crate) node: u16,
    /// The latest log time of a whole entry, in Unix milliseconds.
    pub(crate) last_ms: u64,
    begins_before_period: bool,
    gap: Option<Gap>,
}

/// Returns the gaps of the logs that have these `extents`, in a cluster with these `rosters`.
pub(crate) fn gaps(extents: &[Extent], rosters: &Rosters, period: Period) -> Vec<Gap> {
    let (current, threshold) = (rosters.newest().indices(), usize::from(rosters.newest().threshold));
    let extent_of = |node: &u16| extents.iter().find(|extent| extent.node == *node);
    let mut replaced = replacements(rosters);
    if current
        .iter()
        .all(|node| extent_of(node).is_some_and(|extent| extent.begins_before_period))
    {
        // A new node may have replayed older changes, so its log alone does not show that its predecessor had left.
        replaced.retain(|node, _| replacement_ms(rosters, *node) >= period.since_ms);
    }
    let needed = current.iter().chain(replaced.keys());
    let missing = |node| Gap {
        description: format!("the log of node {node} is missing"),
        span: 0..u64::MAX,
    };
    let mut gaps: Vec<Gap> = needed.filter(|node| extent_of(node).is_none()).map(missing).collect();
    gaps.extend(extents.iter().filter_map(|extent| extent.gap.clone()));

    // Every read is in t logs, so it is in one of any t logs. An idle node's log ends earlier.
    let mut ends: Vec<u64> = current
        .iter()
        .filter_map(extent_of)
        .map(|extent| extent.last_ms)
        .collect();
    ends.sort_unstable_by(|a, b| b.cmp(a));
    let end_ms = ends.get(threshold.saturating_sub(1)).copied().unwrap_or(0);
    gaps.extend(
        (end_ms.saturating_add(CLOCK_SKEW_MAX_MS) < period.until_ms).then(|| Gap {
            description: format!("fewer than {threshold} logs reach the end of the period"),
            span: end_ms..u64::MAX,
        }),
    );
    gaps
}

/// Passes each entry to `visit`, and finds the hashes that stand where entries of the period could be. Hashes are
/// outside the period only if a whole entry after them is before it, or one before them is after it.
pub(crate) fn scan(report: &Path, node: u16, period: Period, mut visit: impl FnMut(&Entry)) -> Result<Extent, Error> {
    let mut reader = LogReader::open(report, node)?;
    let mut gap: Option<(u64, u64, Range<u64>)> = None;
    let (mut next_index, mut previous_ms) = (0, 0);
    let mut extent = Extent {
        node,
        last_ms: 0,
        begins_before_period: false,
        gap: None,
    };
    loop {
        let entry = reader.next()?;
        let (index, time_ms) = entry
            .as_ref()
            .map_or((reader.length, u64::MAX), |entry| (entry.index, entry.leaf.log_time_ms));
        let precedes_period = entry.as_ref().is_some_and(|entry| is_before(&entry.leaf, period));
        if index > next_index && !is_after(extent.last_ms, period) && !precedes_period {
            let (_, count, span) = gap.get_or_insert((next_index, 0, previous_ms..time_ms));
            *count += index - next_index;
            span.end = time_ms;
        }
        let Some(entry) = entry else { break };
        visit(&entry);
        extent.last_ms = extent.last_ms.max(time_ms);
        extent.begins_before_period |= precedes_period;
        (next_index, previous_ms) = (index + 1, time_ms);
    }
    extent.gap = gap.map(|(first_index, count, span)| Gap {
        description: format!(
            "the log of node {node} has only the hashes of {} that may belong to the period, first of entry {first_index}",
            format_count(usize::try_from(count).unwrap_or(usize::MAX), "entry", "entries"),
        ),
        span,
    });
    Ok(extent)
}

/// Removes the entries outside the period from a log. It keeps the nearest one on each side, which shows that nothing
/// between is missing, and the earlier signed changes, which show who granted the permissions that were used.
///
/// Passes all entries to `visit`. Returns the node's clock at the first entry that only its log time puts after the period.
pub(crate) fn trim(
    report: &Path,
    node: u16,
    period: Period,
    mut visit: impl FnMut(&Entry),
) -> Result<Option<u64>, Error> {
    let mut reader = LogReader::open(report, node)?;
    let (mut first_kept, mut last_kept) = (0, u64::MAX);
    let mut postdated_ms = None;
    let (mut changes, mut has_reached_period) = (Vec::new(), false);
    while let Some(entry) = reader.next()? {
        visit(&entry);
        if is_after(entry.leaf.log_time_ms, period) {
            last_kept = last_kept.min(entry.index);
            let clock_ms =
                Some(entry.leaf.local_time_ms).filter(|time_ms| (period.since_ms..period.until_ms).contains(time_ms));
            postdated_ms = postdated_ms.or(clock_ms);
        }
        if entry.index >= last_kept {
            continue;
        }
        has_reached_period |= !is_before(&entry.leaf, period);
        if !has_reached_period {
            first_kept = entry.index;
            changes.extend(is_signed_change(&entry.leaf).then_some(entry.index));
        }
    }

    let (path, trimmed_path) = (&reader.path, reader.path.with_extension("trimmed"));
    let rewrite = || {
        let mut input = BufReader::new(File::open(path)?);
        let mut output = BufWriter::new(File::create_new(&trimmed_path)?);
        let mut index = 0;
        while let Some(leaf) = read_framed(&mut input, LEAF_BYTES_MAX)? {
            let is_kept = (first_kept..=last_kept).contains(&index) || changes.binary_search(&index).is_ok();
            write_framed(&mut output, if is_kept { &leaf } else { &[] })?;
            index += 1;
        }
        output.into_inner()?.sync_all()?;
        std::fs::rename(&trimmed_path, path)
    };
    rewrite().map_err(|error| file(path, &error))?;
    Ok(postdated_ms)
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn trimming_names_an_entry_that_only_log_time_puts_after_the_period() {
        for (last_clock_ms, expected) in [(2_000, Some(2_000)), (900_000, None)] {
            let (report, mut bytes) = (tempfile::tempdir().unwrap(), Vec::new());
            for (log_time_ms, local_time_ms) in [(1_000, 1_000), (900_000, 900_000), (900_000, last_clock_ms)] {
                let leaf = AuditLeaf {
                    log_time_ms,
                    local_time_ms,
                    ..AuditLeaf::default()
                };
                write_framed(&mut bytes, &leaf.encode_to_vec()).unwrap();
            }
            let directory = log_directory(report.path(), 1);
            std::fs::create_dir_all(&directory).unwrap();
            std::fs::write(directory.join("leaves"), bytes).unwrap();
            let period = Period {
                since_ms: 0,
                until_ms: 3_000,
            };
            assert_eq!(trim(report.path(), 1, period, |_| {}).unwrap(), expected);
        }
    }
}
