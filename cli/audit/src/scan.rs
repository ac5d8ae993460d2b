//! Reads one node's audit log from a given time on. Entries that the node has archived elsewhere are read from their
//! files; each is compared with its hash in the node's log.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{BufReader, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use symbolon_client::{AuditPage, AuditRange, Client, Error};
use symbolon_crypto::Hash;
use symbolon_crypto::merkle::leaf_hash;
use symbolon_crypto::provider::AwsLc;
use symbolon_settings::errors::{file, local, usage};
use symbolon_wire::audit::LEAF_BYTES_MAX;
use symbolon_wire::framed::read_framed;
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::v1::{AuditGap, AuditLeaf};

use crate::exported_gaps::verify_with_gaps;
use crate::follow::{Entry, decode};

/// The assumed maximum difference between a node's own clock and log time while the node decides requests. A scan of
/// the audit log widens its time range by this much at both ends.
pub const CLOCK_SKEW_MAX_MS: u64 = 60_000;

/// Returns the later of an entry's two times. After an outage of the cluster, nodes serve for up to a minute before log
/// time has caught up, so log time alone would date those entries before the outage.
pub fn latest_time_ms(leaf: &AuditLeaf) -> u64 {
    leaf.local_time_ms.max(leaf.log_time_ms)
}

/// Returns whether log time was ahead of the node's clock at the entry in `page`, because clocks have been set back. Entries
/// with any date may then follow those with a later one.
pub fn is_log_time_ahead(page: &AuditPage) -> Result<bool, Error> {
    let leaf = page
        .leaves
        .first()
        .map(|leaf| decode(page.node, page.from, leaf.clone()));
    Ok(leaf
        .transpose()?
        .is_some_and(|leaf| leaf.log_time_ms > leaf.local_time_ms.saturating_add(CLOCK_SKEW_MAX_MS)))
}

/// The time range of the audit entries to scan.
#[derive(Debug, Clone, Copy)]
pub struct ScanRange {
    /// The start of the range, in Unix milliseconds.
    pub since_ms: u64,
    /// The end of the range, in Unix milliseconds.
    pub until_ms: u64,
}

/// The counts from one pass over a node's audit log: how many entries were read, and how many were skipped because
/// their archive was unavailable.
#[derive(Debug, Default, Clone)]
pub struct ScanCounts {
    /// The number of entries that were read.
    pub entries: u64,
    /// The number of audit entries that were skipped, because they are archived and neither the node nor the given
    /// archive directories have them.
    pub unavailable: u64,
    /// The gaps that restores have left in the log, as far as they overlap the time range.
    pub gaps: Vec<AuditGap>,
    /// For an exported log, the result of [`unrecorded_gap_of_export`].
    pub unrecorded_gap: Option<String>,
    /// For an exported log, the time of its last entry in Unix milliseconds.
    pub last_ms: u64,
}

/// A file with archived audit entries.
#[derive(Debug)]
struct ArchiveFile {
    node: u16,
    indices: std::ops::Range<u64>,
    path: PathBuf,
}

/// The audit archive files. Those of a restored node overlap, because it reuses the indices of its lost entries.
#[derive(Debug, Default)]
pub struct Archives(Vec<ArchiveFile>);

impl Archives {
    /// Finds the files with archived audit log entries in the directories `folders`.
    pub fn open(folders: &[PathBuf]) -> Result<Self, Error> {
        let mut files = Vec::new();
        for folder in folders {
            let count_before = files.len();
            for entry in folder.read_dir().map_err(|error| file(folder, &error))? {
                let path = entry.map_err(|error| file(folder, &error))?.path();
                let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
                let Some(indices) = indices_in_name(name) else {
                    continue;
                };
                if let Some(leaf) = read_archive_file(&path, 1)?.into_iter().next() {
                    let node = u16::try_from(decode(0, indices.start, leaf)?.node).unwrap_or_default();
                    files.push(ArchiveFile { node, indices, path });
                }
            }
            if files.len() == count_before {
                let message = format!("{} has no archived entries", folder.display());
                return Err(
                    usage(message).next("pass the node's [archive] directory, which contains the entries-… files")
                );
            }
        }
        Ok(Self(files))
    }

    /// Reads a node's archived audit entries from one archive file, starting at index `first`. Stops at the first entry
    /// that does not match its hash in `hashes`.
    fn entries(&self, node: u16, first: u64, hashes: &[Hash]) -> Result<Vec<Bytes>, Error> {
        let mut longest = Vec::new();
        let has_entry = |file: &&ArchiveFile| file.node == node && file.indices.contains(&first);
        for file in self.0.iter().filter(has_entry) {
            let skip_count = usize::try_from(first - file.indices.start).unwrap_or(usize::MAX);
            let leaves = read_archive_file(&file.path, skip_count.saturating_add(hashes.len()))?;
            let candidates = leaves.into_iter().skip(skip_count).zip(hashes);
            let verified = candidates.take_while(|(leaf, hash)| leaf_hash(leaf) == **hash);
            longest = std::cmp::max_by_key(longest, verified.map(|(leaf, _)| leaf).collect(), Vec::len);
        }
        Ok(longest)
    }

    /// Returns how many entries from `first` on to skip, up to `limit`. A missing file must not hide the next one.
    fn count_until_next_file(&self, node: u16, first: u64, limit: u64) -> u64 {
        let later_files = self
            .0
            .iter()
            .filter(|file| file.node == node && file.indices.start > first);
        later_files.map(|file| file.indices.start - first).fold(limit, u64::min)
    }

    /// Returns up to a page of entries from index `first` on that match the verified export in `directory`. They are empty
    /// if the files have other ones.
    fn entries_of_export(&self, directory: &Path, node: u16, first: u64) -> Result<Vec<Bytes>, Error> {
        if !self
            .0
            .iter()
            .any(|file| file.node == node && file.indices.contains(&first))
        {
            return Ok(Vec::new());
        }
        let (path, hash_bytes, mut bytes) = (directory.join("hashes"), size_of::<Hash>() as u64, Vec::new());
        let reading = File::open(&path).and_then(|mut hashes| {
            hashes.seek(SeekFrom::Start(first * hash_bytes))?;
            hashes
                .take(u64::from(AUDIT_PAGE_MAX) * hash_bytes)
                .read_to_end(&mut bytes)
        });
        reading.map_err(|error| file(&path, &error))?;
        let leaves = self.entries(node, first, bytes.as_chunks().0)?;
        // A file from a lost history must not be read again for each entry.
        Ok(if leaves.is_empty() {
            (0..self.count_until_next_file(node, first, AUDIT_PAGE_MAX.into()))
                .map(|_| Bytes::new())
                .collect()
        } else {
            leaves
        })
    }
}

/// Returns the indices of the entries in the archive file of this name. It may have the suffix with which a restored
/// node or `mv --backup=numbered` sets a file aside, but not that of an unfinished one.
fn indices_in_name(name: &str) -> Option<std::ops::Range<u64>> {
    let (stem, suffix) = name.split_once('.').unwrap_or((name, ""));
    let (first, end) = stem.strip_prefix("entries-")?.split_once('-')?;
    let is_copy = suffix.starts_with("before-restore-") || suffix.starts_with('~');
    (suffix.is_empty() || is_copy).then_some(first.parse().ok()?..end.parse().ok()?)
}

fn read_archive_file(path: &Path, limit: usize) -> Result<Vec<Bytes>, Error> {
    let to_error = |error| file(path, &error);
    let mut reader = BufReader::new(File::open(path).map_err(to_error)?);
    let mut leaves = Vec::new();
    while leaves.len() < limit {
        match read_framed(&mut reader, LEAF_BYTES_MAX) {
            Ok(Some(leaf)) => leaves.push(leaf),
            // The entries that a truncated file lacks are reported as unavailable.
            Err(error) if error.kind() != std::io::ErrorKind::UnexpectedEof => return Err(to_error(error)),
            _ => break,
        }
    }
    Ok(leaves)
}

/// Returns the nodes that earlier rosters name, and the current one does not.
pub fn replaced_nodes(client: &Client) -> Result<Vec<u16>, Error> {
    Ok(replacements(&known_rosters(client)?).into_keys().collect())
}

/// Returns all rosters that `client` knows.
pub fn known_rosters(client: &Client) -> Result<Rosters, Error> {
    Rosters::known(client.rosters(), client.endpoint().genesis(), &AwsLc).map_err(|error| local(error.to_string()))
}

/// Returns each replaced node with the version of the first roster that no longer names it.
#[must_use]
pub fn replacements(rosters: &Rosters) -> BTreeMap<u16, u64> {
    let mut versions = BTreeMap::new();
    for roster in rosters.all() {
        versions.extend(roster.indices().into_iter().map(|node| (node, roster.version + 1)));
    }
    versions.retain(|node, _| rosters.newest().node(*node).is_none());
    versions
}

/// Returns when operators have proposed the roster that removed `node`, in Unix milliseconds, or 0.
#[must_use]
pub fn replacement_ms(rosters: &Rosters, node: u16) -> u64 {
    let version = replacements(rosters).remove(&node);
    rosters
        .all()
        .find(|roster| Some(roster.version) == version)
        .map_or(0, |roster| roster.created_ms)
}

/// Passes each entry of a node's audit log within the time range `span` to `on_entry`, oldest first.
pub async fn scan(
    client: &Client,
    node: u16,
    span: ScanRange,
    archives: &Archives,
    mut on_entry: impl FnMut(Entry) -> Result<(), Error>,
) -> Result<ScanCounts, Error> {
    let mut counts = ScanCounts::default();
    // Fix the end now: nodes log each page that an auditor who is not an operator reads, so the log grows meanwhile.
    let newest = client.audit_entries(node, AuditRange::Tail { limit: 1 }).await?;
    let end = newest.from + (newest.leaves.len() + newest.archived.len()) as u64;
    let stop_ms = match is_log_time_ahead(&newest)? {
        true => u64::MAX,
        false => span.until_ms.saturating_add(CLOCK_SKEW_MAX_MS),
    };
    counts.gaps = newest.gaps;
    counts.gaps.retain(|gap| gap.overlaps(span.since_ms, span.until_ms));
    let mut next = 0;
    if span.since_ms > 0 {
        next = first_index_since(client, node, end, span.since_ms, archives).await?;
        // If the entry before is archived and not available, earlier entries may belong to the span too.
        if next > 0 && read_page(client, node, next - 1, 1, archives).await?.is_err() {
            // An archive that was put back from an older copy lacks entries in the middle.
            match read_page(client, node, 0, 1, archives).await? {
                Err(_) if archives.0.is_empty() => counts.unavailable = next,
                _ => next = 0,
            }
        }
    }
    while next < end {
        let leaves = match read_page(client, node, next, AUDIT_PAGE_MAX, archives).await? {
            Ok(leaves) => leaves,
            Err(count) => {
                counts.unavailable += count;
                next += count;
                continue;
            }
        };
        if leaves.is_empty() {
            break;
        }
        for leaf in leaves {
            let leaf = decode(node, next, leaf)?;
            if leaf.log_time_ms.min(leaf.local_time_ms) > stop_ms {
                return Ok(counts);
            }
            counts.entries += 1;
            if (span.since_ms..=span.until_ms).contains(&leaf.local_time_ms) {
                let index = next;
                on_entry(Entry { node, index, leaf })?;
            }
            next += 1;
        }
    }
    Ok(counts)
}

/// Verifies the exported log in `directory` against the hash of the genesis roster, and then passes each of its entries
/// within `span` to `on_entry`, oldest first. Returns the log's node too.
pub fn scan_export(
    directory: &Path,
    genesis: &Hash,
    span: ScanRange,
    on_entry: impl FnMut(Entry) -> Result<(), Error>,
) -> Result<(u16, ScanCounts), Error> {
    scan_export_with_archives(directory, genesis, span, &Archives::default(), on_entry)
}

/// Like [`scan_export`], but looks in `archives` for the entries of which the export has only hashes.
pub fn scan_export_with_archives(
    directory: &Path,
    genesis: &Hash,
    span: ScanRange,
    archives: &Archives,
    mut on_entry: impl FnMut(Entry) -> Result<(), Error>,
) -> Result<(u16, ScanCounts), Error> {
    let verified = verify_with_gaps(directory, genesis)?;
    let node = verified.node;
    let gaps = verified.gaps.into_iter().map(|signed| signed.gap);
    let mut counts = ScanCounts {
        gaps: gaps.filter(|gap| gap.overlaps(span.since_ms, span.until_ms)).collect(),
        unrecorded_gap: unrecorded_gap_of_export(directory)?,
        ..ScanCounts::default()
    };
    let path = directory.join("leaves");
    let read_error = |error| file(&path, &error);
    let mut reader = BufReader::new(File::open(&path).map_err(read_error)?);
    let mut archived = VecDeque::new();
    for index in 0.. {
        let Some(leaf) = read_framed(&mut reader, LEAF_BYTES_MAX).map_err(read_error)? else {
            break;
        };
        if leaf.is_empty() && archived.is_empty() {
            archived = archives.entries_of_export(directory, node, index)?.into();
        }
        let leaf = archived.pop_front().filter(|_| leaf.is_empty()).unwrap_or(leaf);
        if leaf.is_empty() {
            counts.unavailable += 1;
            continue;
        }
        counts.entries += 1;
        let leaf = decode(node, index, leaf)?;
        counts.last_ms = latest_time_ms(&leaf);
        if counts.last_ms.saturating_add(CLOCK_SKEW_MAX_MS) < span.since_ms {
            counts.unavailable = 0;
        }
        if (span.since_ms..=span.until_ms).contains(&leaf.local_time_ms) {
            on_entry(Entry { node, index, leaf })?;
        }
    }
    Ok((node, counts))
}

/// The file in which `node replace` notes when it has saved a log, in Unix milliseconds. An idle node's log ends earlier.
pub const SAVED_AT_FILE: &str = "saved-at";
/// The file that marks the exported log of a frozen node.
pub const FROZEN_FILE: &str = "frozen";
/// The file in an exported log that describes a gap which operators had not recorded.
pub const UNRECORDED_GAP_FILE: &str = "unrecorded-gap";

/// Returns the time in [`SAVED_AT_FILE`], or 0, so that the log in `directory` counts only up to its last entry.
#[must_use]
pub fn saved_at_ms(directory: &Path) -> u64 {
    let text = std::fs::read_to_string(directory.join(SAVED_AT_FILE)).unwrap_or_default();
    text.parse().unwrap_or_default()
}

/// Returns the description of the unrecorded gap of the exported log in `directory`, if it has one. Nobody signs that text.
pub fn unrecorded_gap_of_export(directory: &Path) -> Result<Option<String>, Error> {
    let path = directory.join(UNRECORDED_GAP_FILE);
    match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(|error| file(&path, &error)),
    }
}

/// Returns the exported logs that `directory` is or directly contains, or those of the report that it is.
pub fn find_exports(directory: &Path) -> Result<Vec<PathBuf>, Error> {
    let is_export = |path: &Path| path.join("checkpoint").exists() || path.join("leaves").exists();
    if is_export(directory) {
        return Ok(vec![directory.to_owned()]);
    }
    let report_logs = directory.join("logs");
    let parent = if report_logs.is_dir() { &report_logs } else { directory };
    let mut exports = Vec::new();
    for entry in parent.read_dir().map_err(|error| file(parent, &error))? {
        exports.push(entry.map_err(|error| file(parent, &error))?.path());
    }
    exports.retain(|path| is_export(path));
    exports.sort_unstable();
    Ok(exports)
}

/// Reads up to `limit` entries of a node's audit log, starting at index `from`. If those entries are archived and
/// unavailable, the inner `Err` holds the number of unavailable entries.
async fn read_page(
    client: &Client,
    node: u16,
    from: u64,
    limit: u32,
    archives: &Archives,
) -> Result<Result<Vec<Bytes>, u64>, Error> {
    let page = client
        .audit_entries(node, AuditRange::From { index: from, limit })
        .await?;
    if page.archived.is_empty() {
        return Ok(Ok(page.leaves));
    }
    let leaves = archives.entries(node, from, &page.archived)?;
    Ok(match leaves.is_empty() {
        true => Err(archives.count_until_next_file(node, from, page.archived.len() as u64)),
        false => Ok(leaves),
    })
}

/// Finds by binary search the index of the first entry before `end` that may have been written at `since_ms` or later.
/// This works because log time never decreases, and a clock that is ahead only makes the result earlier.
pub async fn first_index_since(
    client: &Client,
    node: u16,
    end: u64,
    since_ms: u64,
    archives: &Archives,
) -> Result<u64, Error> {
    let log = (client, node, archives);
    let is_earlier = |leaf: &AuditLeaf| latest_time_ms(leaf).saturating_add(CLOCK_SKEW_MAX_MS) < since_ms;
    let first = partition_point(log, end, is_earlier).await?;
    include_late_entries(first, is_earlier, |indices| read_entries(log, indices)).await
}

/// Moves `first` back to the first entry that is not earlier. A node that catches up dates the changes by the log, but logs
/// its own events, such as its unsealing, among them. Only an earlier request proves that nothing later precedes it.
async fn include_late_entries<Entries: Future<Output = Result<Vec<Option<Box<AuditLeaf>>>, Error>>>(
    mut first: u64,
    is_earlier: impl Fn(&AuditLeaf) -> bool,
    read: impl Fn(std::ops::Range<u64>) -> Entries,
) -> Result<u64, Error> {
    let (mut position, mut limit) = (first, 4);
    while position > 0 {
        let from = position.saturating_sub(limit);
        let entries = read(from..position).await?;
        for leaf in entries.into_iter().rev() {
            position -= 1;
            match leaf {
                Some(leaf) if !is_earlier(&leaf) => first = position,
                Some(leaf) if leaf.source.is_empty() => {}
                _ => return Ok(first),
            }
        }
        limit = u64::from(AUDIT_PAGE_MAX).min(8 * limit);
    }
    Ok(first)
}

/// Finds by binary search the index of the first entry before `end` whose log time is `time_ms` or later.
pub async fn index_at_log_time(client: &Client, node: u16, end: u64, time_ms: u64) -> Result<u64, Error> {
    partition_point((client, node, &Archives::default()), end, |leaf| {
        leaf.log_time_ms < time_ms
    })
    .await
}

/// A node's audit log, with the client and the archives through which it is read.
type Log<'a> = (&'a Client, u16, &'a Archives);

/// Returns the entry at each of `indices`, or `None` where it is not available.
async fn read_entries(
    (client, node, archives): Log<'_>,
    indices: std::ops::Range<u64>,
) -> Result<Vec<Option<Box<AuditLeaf>>>, Error> {
    let (mut entries, mut next) = (Vec::new(), indices.start);
    while next < indices.end {
        let limit = u32::try_from(indices.end - next).unwrap_or(AUDIT_PAGE_MAX);
        let leaves: Vec<Option<Bytes>> = match read_page(client, node, next, limit, archives).await? {
            Ok(leaves) if !leaves.is_empty() => leaves.into_iter().map(Some).collect(),
            page => (0..page.err().unwrap_or(limit.into())).map(|_| None).collect(),
        };
        for (index, leaf) in (next..indices.end).zip(leaves) {
            entries.push(leaf.map(|leaf| decode(node, index, leaf)).transpose()?);
            next = index + 1;
        }
    }
    Ok(entries)
}

/// Returns the index of the first entry before `end` that is available and for which `is_earlier` does not hold.
async fn partition_point(log: Log<'_>, end: u64, is_earlier: impl Fn(&AuditLeaf) -> bool) -> Result<u64, Error> {
    let (mut low, mut high) = (0, end);
    while low < high {
        let middle = low + (high - low) / 2;
        let leaf = read_entries(log, middle..middle + 1).await?.pop().flatten();
        match leaf.is_none_or(|leaf| is_earlier(&leaf)) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    Ok(low)
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_wire::framed::write_framed;

    #[tokio::test]
    async fn an_event_among_older_changes_is_found_unless_an_earlier_request_follows_it() {
        // Entry 3 is a late event, and the others are earlier changes.
        for (request_index, expected) in [(1, 3), (20, 50)] {
            let leaf = |index| AuditLeaf {
                local_time_ms: u64::from(index == 3),
                source: if index == request_index { "127.0.0.1" } else { "" }.to_owned(),
                ..AuditLeaf::default()
            };
            let read = |indices: std::ops::Range<u64>| {
                std::future::ready(Ok(indices.map(|index| Some(Box::new(leaf(index)))).collect()))
            };
            let first = include_late_entries(50, |leaf| leaf.local_time_ms == 0, read).await;
            assert_eq!(first.unwrap(), expected);
        }
    }

    #[test]
    fn archive_files_from_before_a_restore_hide_no_later_entry() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = Vec::new();
        for (name, leaves) in [
            ("entries-0-4.~1~", &["a", "b", "c", "d"][..]),
            ("entries-0-2", &["a", "lost"]),
            ("entries-2-3", &["lost"]),
        ] {
            let path = directory.path().join(name);
            let mut file = File::create(&path).unwrap();
            leaves
                .iter()
                .for_each(|leaf| write_framed(&mut file, leaf.as_bytes()).unwrap());
            let indices = indices_in_name(name).unwrap();
            files.push(ArchiveFile { node: 1, indices, path });
        }
        let hashes = ["a", "b", "c", "d"].map(|leaf| leaf_hash(leaf.as_bytes()));
        let archives = Archives(files);
        assert_eq!(archives.entries(1, 0, &hashes).unwrap().len(), 4);
        assert_eq!(archives.entries(1, 2, &hashes[2..]).unwrap(), ["c", "d"]);
        std::fs::write(directory.path().join("hashes"), hashes.concat()).unwrap();
        assert_eq!(archives.entries_of_export(directory.path(), 1, 2).unwrap(), ["c", "d"]);
        assert_eq!(indices_in_name("entries-0-4.part"), None);
    }
}
