//! Old audit entries, moved out of the database into files that may be kept elsewhere (docs/specs/audit.md, "The
//! archive"). Their hashes stay in the database, so the log's tree and all proofs stay the same.

use crate::audit::NodeAudit;
use crate::cosign;
use crate::member::Member;
use bytes::Bytes;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufReader, BufWriter};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::merkle::leaf_hash;
use symbolon_crypto::merkle::tile::TILE_WIDTH;
use symbolon_state::Fault;
use symbolon_store::AuditFault;
use symbolon_wire::audit::{self, LEAF_BYTES_MAX};
use symbolon_wire::framed::{read_framed, write_framed};

/// The number of audit entries in one archive file. They take about two megabytes.
const FILE_ENTRIES: u64 = 4_096;
/// The shortest and longest interval between two scans for audit entries to archive.
const SCAN_INTERVAL_RANGE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(600));

/// An error while archiving audit entries. No entry is lost, because they are deleted from the database last.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// An I/O error on the archive directory or one of its files.
    #[error("{}: {reason}", path.display())]
    File {
        /// The path of the directory or file.
        path: PathBuf,
        /// The underlying error.
        reason: io::Error,
    },
    /// An archive file did not contain the expected entries when it was read back after writing.
    #[error("{}: entry {index} differs when it is read back", path.display())]
    Changed {
        /// The path of the archive file that did not contain the expected audit entries when it was read back.
        path: PathBuf,
        /// The index of the audit entry that was read back from the archive file differently than it was written.
        index: u64,
    },
    /// The audit log failed.
    #[error(transparent)]
    Log(#[from] AuditFault),
    /// The replicated state, which records how much of the audit log is anchored, cannot be read.
    #[error(transparent)]
    State(#[from] Fault),
}

/// The directory that old audit entries are moved to, and the age at which they are moved.
#[derive(Debug, Clone)]
pub struct Archive {
    directory: PathBuf,
    /// How long audit entries stay in the database before they are archived.
    retention: Duration,
}

impl Archive {
    /// Opens the archive, and creates its directory if it is missing.
    ///
    /// # Errors
    /// [`ArchiveError::File`].
    pub fn open(directory: &Path, retention: Duration) -> Result<Self, ArchiveError> {
        let file_error = |reason| ArchiveError::File {
            path: directory.to_owned(),
            reason,
        };
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .map_err(file_error)?;
        Ok(Self {
            directory: directory.to_owned(),
            retention,
        })
    }

    /// Moves the audit entries before index `until` from the database to archive files. Only whole tiles (fixed-size
    /// blocks of the audit log's Merkle tree) are moved. Returns the index of the first entry that stays in the
    /// database.
    async fn move_entries(&self, audit: &NodeAudit, until: u64) -> Result<u64, ArchiveError> {
        let mut first = audit.first_database_index();
        while first < until {
            let end = (first + FILE_ENTRIES).min(until);
            let mut leaves = Vec::new();
            while first + (leaves.len() as u64) < end {
                let next = first + leaves.len() as u64;
                let page = audit.database_entries(next, end - next)?;
                if page.is_empty() {
                    return Err(AuditFault::Gap { index: next }.into());
                }
                leaves.extend(page);
            }
            let hashes = audit.hashes(first, end - first)?;
            let archive = self.clone();
            let write_result = tokio::task::spawn_blocking(move || archive.write(first, &leaves, &hashes)).await;
            write_result.map_err(|join_error| self.file_error(&self.directory, io::Error::other(join_error)))??;
            first = audit.delete_before(end).await?;
        }
        Ok(first)
    }

    fn file_error(&self, path: &Path, reason: io::Error) -> ArchiveError {
        ArchiveError::File {
            path: path.to_owned(),
            reason,
        }
    }

    /// Writes the audit entries `leaves`, which start at index `first`, to an archive file and syncs it. The file gets
    /// its final name only after it has been read back and compared with `hashes`.
    fn write(&self, first: u64, leaves: &[Bytes], hashes: &[Hash]) -> Result<(), ArchiveError> {
        let end = first + hashes.len() as u64;
        let path = self.directory.join(format!("entries-{first:012}-{end:012}"));
        let partial_path = path.with_extension("part");
        let write_and_read_back = || {
            let mut options = OpenOptions::new();
            let file = options
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&partial_path)?;
            let mut out = BufWriter::new(file);
            for leaf in leaves {
                write_framed(&mut out, leaf)?;
            }
            out.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
            read_archive_file(&partial_path)
        };
        let read_back = write_and_read_back().map_err(|reason| self.file_error(&partial_path, reason))?;
        let differs = |offset: usize, hash: &Hash| read_back.get(offset).is_none_or(|leaf| leaf_hash(leaf) != *hash);
        let mismatch = hashes.iter().enumerate().find(|(offset, hash)| differs(*offset, hash));
        if let Some((offset, _)) = mismatch {
            return Err(ArchiveError::Changed {
                path: partial_path,
                index: first + offset as u64,
            });
        }
        self.set_aside_lost_entries(first, leaves)?;
        let renamed = fs::rename(&partial_path, &path).and_then(|()| File::open(&self.directory)?.sync_all());
        renamed.map_err(|reason| self.file_error(&path, reason))
    }

    /// Renames the files that overlap `leaves`, which start at index `first`, unless `leaves` repeats all their entries.
    /// Such files were written before the node was restored, and may hold the only copy of the entries that it has lost.
    /// A file that is repeated is removed, because it would hide the rest of the new one from readers.
    fn set_aside_lost_entries(&self, first: u64, leaves: &[Bytes]) -> Result<(), ArchiveError> {
        let files = self
            .files()
            .map_err(|reason| self.file_error(&self.directory, reason))?;
        let end = first + leaves.len() as u64;
        for (path, range) in files
            .into_iter()
            .filter(|(path, range)| path.extension().is_none() && (first..end).contains(&range.start))
        {
            let set_aside = || {
                let content = fs::read(&path)?;
                let offset = usize::try_from(range.start - first).unwrap_or(usize::MAX);
                let repeated = leaves.get(offset..).unwrap_or_default();
                if read_archive_file(&path).is_ok_and(|earlier| repeated.starts_with(&earlier)) {
                    return fs::remove_file(&path);
                }
                let hash = hex::encode(symbolon_crypto::enc::sha256(&content));
                fs::rename(&path, path.with_extension(format!("before-restore-{hash:.8}")))
            };
            set_aside().map_err(|reason| self.file_error(&path, reason))?;
        }
        Ok(())
    }

    /// Reads archived audit entries from the archive file that contains index `first`. Stops at the end of that file,
    /// or at the first entry that does not match its hash in `hashes`.
    pub(crate) fn entries(&self, first: u64, hashes: &[Hash]) -> Vec<Bytes> {
        let read = |(path, range): (PathBuf, Range<u64>)| {
            let mut leaves = Vec::new();
            // The entries before any damage are still good.
            if let Err(reason) = read_into(&path, &mut leaves) {
                tracing::debug!(%reason, first, "cannot read an archived entry");
            }
            let offset = usize::try_from(first - range.start).unwrap_or(usize::MAX);
            let candidates = leaves.into_iter().skip(offset).zip(hashes);
            let matching = candidates.take_while(|(leaf, hash)| leaf_hash(leaf) == **hash);
            matching.map(|(leaf, _)| leaf).collect::<Vec<_>>()
        };
        // After a restore from a newer backup, a file that was set aside may match the log again.
        let files = self
            .files()
            .inspect_err(|reason| tracing::debug!(%reason, "cannot list the archive"));
        let candidates = files
            .unwrap_or_default()
            .into_iter()
            .filter(|(_, range)| range.contains(&first));
        candidates.map(read).max_by_key(Vec::len).unwrap_or_default()
    }

    /// Returns the index at which the next file after the entry `index` begins, if the archive is readable and has one.
    pub(crate) fn next_file_start(&self, index: u64) -> Option<u64> {
        let starts = self.files().ok()?.into_iter().map(|(_, range)| range.start);
        starts.filter(|start| *start > index).min()
    }

    /// Returns the archive's files, including those that were set aside, each with the indices of its entries.
    fn files(&self) -> io::Result<Vec<(PathBuf, Range<u64>)>> {
        let mut files = Vec::new();
        for file in self.directory.read_dir()? {
            let path = file?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            // `mv --backup=numbered` adds the second suffix.
            let name = [".before-restore-", ".~"]
                .into_iter()
                .find_map(|suffix| name.split_once(suffix))
                .map_or(name, |(name, _)| name);
            let range = name.strip_prefix("entries-").and_then(|range| range.split_once('-'));
            let range = range.and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
            files.extend(range.map(|range| (path, range)));
        }
        Ok(files)
    }
}

fn read_archive_file(path: &Path) -> io::Result<Vec<Bytes>> {
    let mut leaves = Vec::new();
    read_into(path, &mut leaves).map(|()| leaves)
}

fn read_into(path: &Path, leaves: &mut Vec<Bytes>) -> io::Result<()> {
    let mut file = BufReader::new(File::open(path)?);
    while let Some(leaf) = read_framed(&mut file, LEAF_BYTES_MAX)? {
        if leaves.len() as u64 >= FILE_ENTRIES {
            return Err(io::ErrorKind::InvalidData.into());
        }
        leaves.push(leaf);
    }
    Ok(())
}

/// Moves audit entries from the database to the archive as they become old, for as long as the node runs.
pub(crate) async fn work(member: Arc<Member>) {
    let Some(archive) = member.audit.archive() else { return };
    let pause = (archive.retention / 4).clamp(SCAN_INTERVAL_RANGE.0, SCAN_INTERVAL_RANGE.1);
    loop {
        let archiving = async {
            archive
                .move_entries(&member.audit, archivable_until(&member, archive)?)
                .await
        };
        match archiving.await {
            Ok(kept_from) => tracing::debug!(kept_from, "archived old audit entries"),
            Err(why) => tracing::error!(%why, "audit entries were not archived; they stay in the database"),
        }
        tokio::time::sleep(pause).await;
    }
}

/// Returns the index up to which audit entries can be archived. They must be old enough, and covered by an anchor so
/// that other nodes know of them.
fn archivable_until(member: &Member, archive: &Archive) -> Result<u64, ArchiveError> {
    let kept_from = member.audit.first_database_index();
    let retention_ms = u64::try_from(archive.retention.as_millis()).unwrap_or(u64::MAX);
    let Some(cutoff_ms) = member.published.load().log_time_ms.checked_sub(retention_ms) else {
        return Ok(kept_from);
    };
    let anchored_size = match cosign::newest_anchor(member, member.node)? {
        // The anchor of a restored node may be one of the entries that it has lost.
        Some(anchor) if member.audit.has_prefix(anchor.head)? => anchor.head.size,
        _ => 0,
    };
    let mut until = kept_from;
    // The database always keeps the newest entry.
    while until + TILE_WIDTH <= anchored_size && until + TILE_WIDTH < member.audit.durable_size() {
        let last = member.audit.database_entries(until + TILE_WIDTH - 1, 1)?.pop();
        let time_ms = last
            .and_then(|leaf| audit::decode(leaf).ok())
            .map(|leaf| leaf.log_time_ms);
        // An entry without a time was written before log time began.
        if time_ms.is_none_or(|time_ms| time_ms > cutoff_ms) {
            break;
        }
        until += TILE_WIDTH;
    }
    Ok(until)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    fn archive(folder: &Path) -> Archive {
        Archive::open(&folder.join("archive"), Duration::from_secs(1)).unwrap()
    }

    fn entries() -> (Vec<Bytes>, Vec<Hash>) {
        let leaves: Vec<Bytes> = (0..512).map(|n| format!("entry {n}").into()).collect();
        let hashes = leaves.iter().map(|leaf| leaf_hash(leaf)).collect();
        (leaves, hashes)
    }

    #[test]
    fn what_was_moved_is_found_by_its_index_as_long_as_its_file_is_there_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let (archive, (leaves, hashes)) = (archive(folder.path()), entries());
        archive.write(0, &leaves[..256], &hashes[..256]).unwrap();
        archive.write(256, &leaves[256..], &hashes[256..]).unwrap();
        // As after a crash between writing the file and deleting the entries.
        archive.write(256, &leaves[256..], &hashes[256..]).unwrap();
        assert_eq!(
            archive.entries(0, &hashes),
            leaves[..256],
            "as far as one file has them"
        );
        assert_eq!(archive.entries(300, &hashes[300..310]), leaves[300..310]);
        assert_eq!([0, 256].map(|index| archive.next_file_start(index)), [Some(256), None]);
        let second = folder.path().join("archive/entries-000000000256-000000000512");
        std::fs::rename(&second, second.with_extension("~1~")).unwrap();
        assert_eq!(archive.entries(256, &hashes[256..]), leaves[256..]);
        std::fs::rename(second.with_extension("~1~"), &second).unwrap();
        let mut bytes = std::fs::read(&second).unwrap();
        bytes[4] ^= 1;
        std::fs::write(&second, bytes).unwrap();
        assert_eq!(archive.entries(256, &hashes[256..]), Vec::<Bytes>::new());
        std::fs::remove_file(&second).unwrap();
        assert_eq!(archive.entries(300, &hashes[300..]), Vec::<Bytes>::new());
    }

    #[test]
    fn files_from_before_a_restore_are_kept_and_hide_no_new_entries() {
        let folder = tempfile::tempdir().unwrap();
        let (archive, (mut leaves, mut hashes)) = (archive(folder.path()), entries());
        archive.write(0, &leaves[..256], &hashes[..256]).unwrap();
        archive.write(256, &leaves[256..], &hashes[256..]).unwrap();
        let lost_entries = leaves[256..].to_vec();
        leaves[300] = "after the restore".into();
        hashes[300] = leaf_hash(&leaves[300]);
        archive.write(0, &leaves, &hashes).unwrap();
        assert_eq!(archive.entries(0, &hashes), leaves);
        assert_eq!(archive.entries(300, &hashes[300..]), leaves[300..]);
        let paths = folder.path().join("archive").read_dir().unwrap();
        let mut paths: Vec<PathBuf> = paths.map(|file| file.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some());
        assert_eq!(paths.len(), 1, "{paths:?}");
        assert_eq!(read_archive_file(&paths[0]).unwrap(), lost_entries);
        assert_eq!(
            archive.entries(256, &entries().1[256..]),
            lost_entries,
            "a newer backup needs them again"
        );
    }

    #[test]
    fn a_file_that_differs_from_the_tree_gets_no_name() {
        let folder = tempfile::tempdir().unwrap();
        let (archive, (leaves, mut hashes)) = (archive(folder.path()), entries());
        hashes[7] = [0; 32];
        let error = archive.write(0, &leaves, &hashes).unwrap_err();
        assert!(matches!(error, ArchiveError::Changed { index: 7, .. }), "{error}");
        let names = std::fs::read_dir(folder.path().join("archive")).unwrap();
        let names: Vec<_> = names.map(|file| file.unwrap().file_name()).collect();
        assert!(
            names.iter().all(|name| name.to_str().unwrap().ends_with(".part")),
            "{names:?}"
        );
    }
}
