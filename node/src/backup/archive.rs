//! The format of a backup: a tar archive, or the directory that it unpacks to.
//!
//! ```text
//! manifest          the node, the time, and the SHA-256 hash of every other file; earlier builds wrote none
//! keys              the wrapped keys
//! rosters           the roster history, if the node has saved one
//! db/db/…           the database
//! db/marks/INDEX/…  the frozen states for snapshots, which share most files with the database through hard links
//! ```

use super::{BackupCommandError, KEY_FILE, Room, STORE_DIR, file_error, sync};
use aws_lc_rs::digest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};
use symbolon_store::backup::ClosedStore;
use tar::EntryType;

pub(super) const MANIFEST_FILE: &str = "manifest";
/// The size of the buffers through which files are copied.
const BUFFER_BYTES: usize = 256 * 1024;

/// The description of a backup.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) node: u16,
    /// When the backup began, or when its stopped node last ran, in milliseconds since 1970. It has everything that the node had stored by then.
    pub(super) taken_ms: u64,
    /// The SHA-256 hash of each file in hexadecimal, by its name in the backup.
    sha256: BTreeMap<PathBuf, String>,
    /// The node and the time again, because no hash covers them. Earlier builds have not written it.
    label: Option<String>,
}

fn manifest_label(node: u16, taken_ms: u64) -> String {
    format!("node {node} at {taken_ms}")
}

impl Manifest {
    /// Reads the manifest of an unpacked backup. Returns `None` if the backup has none.
    pub(super) fn read(directory: &Path) -> Result<Option<Self>, BackupCommandError> {
        let path = directory.join(MANIFEST_FILE);
        let text = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result.map_err(file_error(&path))?,
        };
        Self::decode(&text[..])
            .map(Some)
            .ok_or_else(|| BackupCommandError::Damaged {
                name: MANIFEST_FILE.to_owned(),
            })
    }

    /// Returns the manifest with which the tar file at `path` begins, if it has one that is readable and intact.
    pub(super) fn of_tar_file(path: &Path) -> Option<Self> {
        let mut archive = tar::Archive::new(BufReader::new(open(path).ok()?));
        Self::decode(archive.entries().ok()?.next()?.ok()?)
    }

    fn decode(json: impl Read) -> Option<Self> {
        let manifest: Self = serde_json::from_reader(json).ok()?;
        let expected = manifest_label(manifest.node, manifest.taken_ms);
        manifest
            .label
            .as_ref()
            .is_none_or(|label| *label == expected)
            .then_some(manifest)
    }

    /// Removes from the temporary copy in `directory` whatever is below `name` and not listed. The database would replay the
    /// log file of another backup that was unpacked in the same place.
    pub(super) fn remove_unlisted(&self, directory: &Path, name: &Path) -> io::Result<()> {
        for entry in directory.join(name).read_dir()? {
            let name = name.join(entry?.file_name());
            if self.sha256.contains_key(&name) || name == Path::new(MANIFEST_FILE) {
                continue;
            }
            if self.sha256.keys().any(|listed| listed.starts_with(&name)) {
                self.remove_unlisted(directory, &name)?;
            } else {
                say!(
                    "warning: {} is left out, because it is not part of this backup",
                    name.display()
                );
                crate::temporary::remove(&directory.join(name))?;
            }
        }
        File::open(directory.join(name))?.sync_all()
    }

    /// Compares the files of an unpacked backup with their hashes.
    pub(super) fn verify(&self, directory: &Path) -> Result<(), BackupCommandError> {
        for (name, expected) in &self.sha256 {
            let path = directory.join(name);
            if !path.exists() {
                return Err(BackupCommandError::Truncated);
            }
            if hash_file(&path)? != *expected {
                let name = name.display().to_string();
                return Err(BackupCommandError::Damaged { name });
            }
        }
        Ok(())
    }
}

/// One file of a backup.
struct Member {
    name: PathBuf,
    path: PathBuf,
    bytes: u64,
    /// The name of an earlier member that is the same file.
    link_target: Option<PathBuf>,
}

/// The files that go into a backup.
pub(super) struct Contents {
    store: ClosedStore,
    members: Vec<Member>,
    /// The hashes of the files beside the store, which a running node may replace at any time.
    live_files: Vec<(PathBuf, String)>,
    /// The encoded manifest.
    manifest: Option<Vec<u8>>,
}

impl Contents {
    /// Lists the keys and the rosters in the directory `data`, and the files of the closed store in `store`.
    pub(super) fn list(data: &Path, store: &Path) -> Result<Self, BackupCommandError> {
        let closed_store = ClosedStore::list(store)?;
        let mut files = vec![(PathBuf::from(KEY_FILE), data.join(KEY_FILE))];
        // Without the rosters, a node that has replaced another would have to ask the others for them before it starts.
        let rosters = (crate::rosters::path(Path::new("")), crate::rosters::path(data));
        files.extend(Some(rosters).filter(|(_, path)| path.exists()));
        let store_files = closed_store.files.iter();
        files.extend(store_files.map(|file| (Path::new(STORE_DIR).join(file), store.join(file))));

        let mut first_names: BTreeMap<(u64, u64), PathBuf> = BTreeMap::new();
        let (mut members, mut live_files) = (Vec::new(), Vec::new());
        for (name, path) in files {
            let metadata = path.symlink_metadata().map_err(file_error(&path))?;
            if metadata.is_symlink() {
                let message = "this is a symbolic link, which is never followed; replace it with its target (cp -rL)";
                return Err(file_error(&path)(io::Error::other(message)));
            }
            if !name.starts_with(STORE_DIR) {
                live_files.push((path.clone(), hash_file(&path)?));
            }
            let first_name = first_names.entry((metadata.dev(), metadata.ino()));
            let first_name = first_name.or_insert_with(|| name.clone());
            let link_target = (*first_name != name).then(|| first_name.clone());
            members.push(Member {
                name,
                path,
                bytes: if link_target.is_some() { 0 } else { metadata.len() },
                link_target,
            });
        }
        Ok(Self {
            store: closed_store,
            members,
            live_files,
            manifest: None,
        })
    }

    /// Lists the files of an unpacked backup, including its manifest.
    pub(super) fn of_backup(directory: &Path) -> Result<Self, BackupCommandError> {
        let mut contents = Self::list(directory, &directory.join(STORE_DIR))?;
        let manifest = Manifest::read(directory)?;
        manifest.map_or(Ok(()), |manifest| contents.set_manifest(&manifest))?;
        Ok(contents)
    }

    /// Hashes all files, and adds a manifest.
    pub(super) fn add_manifest(&mut self, node: u16, taken_ms: u64) -> Result<(), BackupCommandError> {
        let mut sha256: BTreeMap<PathBuf, String> = BTreeMap::new();
        for member in &self.members {
            let hash = match member.link_target.as_ref().and_then(|target| sha256.get(target)) {
                Some(hash) => hash.clone(),
                None => hash_file(&member.path)?,
            };
            sha256.insert(member.name.clone(), hash);
        }
        self.set_manifest(&Manifest {
            node,
            taken_ms,
            sha256,
            label: Some(manifest_label(node, taken_ms)),
        })
    }

    fn set_manifest(&mut self, manifest: &Manifest) -> Result<(), BackupCommandError> {
        let encoded = serde_json::to_vec_pretty(manifest);
        self.manifest = Some(encoded.map_err(|error| file_error(Path::new(MANIFEST_FILE))(error.into()))?);
        Ok(())
    }

    /// Returns the total size of the files.
    pub(super) fn bytes(&self) -> u64 {
        self.members.iter().map(|member| member.bytes).sum()
    }

    /// Fails if a node has opened the store or replaced a file since the files were listed.
    pub(super) fn require_unchanged(&self) -> Result<(), BackupCommandError> {
        for (path, hash) in &self.live_files {
            if hash_file(path)? != *hash {
                return Err(file_error(path)(io::Error::other(
                    "it has changed during the backup; run the command again",
                )));
            }
        }
        Ok(self.store.require_unchanged()?)
    }

    /// Writes the files as a tar archive. `destination` names `out` in errors.
    pub(super) fn write(&self, out: impl Write, destination: &Path) -> Result<(), BackupCommandError> {
        let write_error = file_error(destination);
        let mut archive = tar::Builder::new(BufWriter::with_capacity(BUFFER_BYTES, out));
        if let Some(manifest) = &self.manifest {
            let mut header = header(EntryType::Regular, manifest.len() as u64);
            let appended = archive.append_data(&mut header, MANIFEST_FILE, manifest.as_slice());
            appended.map_err(&write_error)?;
        }
        for member in &self.members {
            let appended = match &member.link_target {
                Some(target) => archive.append_link(&mut header(EntryType::Link, 0), &member.name, target),
                None => {
                    let content = open(&member.path)?.take(member.bytes);
                    archive.append_data(&mut header(EntryType::Regular, member.bytes), &member.name, content)
                }
            };
            appended.map_err(&write_error)?;
        }
        archive
            .into_inner()
            .and_then(|mut out| out.flush())
            .map_err(write_error)
    }
}

fn header(kind: EntryType, bytes: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(bytes);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(crate::clocks::wall_ms() / 1000);
    header
}

/// Opens a file for reading. It follows no symbolic link, because root may be reading a directory of the node's user.
fn open(path: &Path) -> Result<File, BackupCommandError> {
    let mut options = File::options();
    let file = options.read(true).custom_flags(nix::libc::O_NOFOLLOW).open(path);
    file.map_err(file_error(path))
}

/// A writer that hashes what passes through it.
pub(super) struct HashingWriter<W> {
    inner: W,
    context: digest::Context,
}

impl<W> HashingWriter<W> {
    pub(super) fn new(inner: W) -> Self {
        let context = digest::Context::new(&digest::SHA256);
        Self { inner, context }
    }

    /// Returns the SHA-256 hash of everything that was written, in hexadecimal.
    pub(super) fn finish(self) -> String {
        hex::encode(self.context.finish())
    }
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.inner.write(bytes)?;
        self.context.update(bytes.get(..length).unwrap_or(bytes));
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Returns the SHA-256 hash of a file, in hexadecimal.
pub(super) fn hash_file(path: &Path) -> Result<String, BackupCommandError> {
    let mut hasher = HashingWriter::new(io::sink());
    let mut file = BufReader::with_capacity(BUFFER_BYTES, open(path)?);
    io::copy(&mut file, &mut hasher).map_err(file_error(path))?;
    Ok(hasher.finish())
}

/// Unpacks a tar archive durably into the existing directory `to`, and stops before a file for which there is no room.
pub(super) fn unpack(input: impl Read, to: &Path, room: &Room) -> Result<(), BackupCommandError> {
    let mut archive = tar::Archive::new(BufReader::with_capacity(BUFFER_BYTES, input));
    let result = unpack_entries(&mut archive, to, room);
    let mut input = archive.into_inner();
    match result {
        // This also spares the writer of a pipe an error about unread bytes.
        Ok(()) => match input.bytes().find(|byte| !matches!(byte, Ok(0))) {
            None => Ok(()),
            Some(Err(error)) => Err(read_error(error)),
            Some(Ok(_)) => Err(BackupCommandError::NotABackup {
                reason: "more data follows its end; if backups were appended to one file, split it. If a compressor such as \
                         pixz has added an index, unpack it with that program".to_owned(),
            }),
        },
        Err(BackupCommandError::File { reason, .. })
            if reason.kind() != io::ErrorKind::StorageFull && matches!(input.read(&mut [0]), Ok(0)) =>
        {
            Err(BackupCommandError::Truncated)
        }
        Err(error) => Err(error),
    }
}

fn read_error(error: io::Error) -> BackupCommandError {
    let reason = io::Error::new(error.kind(), format!("{error}; try another copy of it"));
    file_error(Path::new("the backup"))(reason)
}

fn unpack_entries(archive: &mut tar::Archive<impl Read>, to: &Path, room: &Room) -> Result<(), BackupCommandError> {
    let not_a_backup = |reason: &str| BackupCommandError::NotABackup {
        reason: reason.to_owned(),
    };
    let (mut directories, mut unpacked) = (BTreeSet::new(), BTreeSet::new());
    for (position, entry) in archive.entries().map_err(file_error(to))?.enumerate() {
        let mut entry = match entry {
            Err(_) if position == 0 => return Err(not_a_backup("it does not begin like a tar archive")),
            entry => entry.map_err(read_error)?,
        };
        match entry.header().entry_type() {
            EntryType::Regular | EntryType::Link | EntryType::GNUSparse => {}
            EntryType::Directory => continue,
            _ => return Err(not_a_backup("it holds something other than files")),
        }
        room.require(entry.size())?;
        let path = to.join(entry.path().map_err(file_error(to))?);
        let link_target = entry.link_name().map_err(file_error(to))?.map(|name| to.join(name));
        let unpacked_target = link_target.filter(|target| unpacked.contains(target));
        let is_plain = |name: &Path| name.components().all(|part| matches!(part, Component::Normal(_)));
        let is_link = entry.header().entry_type() == EntryType::Link;
        if !path.strip_prefix(to).is_ok_and(is_plain) || is_link && unpacked_target.is_none() {
            return Err(not_a_backup("it names a file outside its directory"));
        }
        crate::token::create_data_directory(path.parent().unwrap_or(to)).map_err(file_error(&path))?;
        match unpacked_target.filter(|_| is_link) {
            Some(target) if target == path || std::fs::hard_link(&target, &path).is_ok() => {}
            // Some file systems, such as exFAT, have no hard links.
            Some(target) => {
                let size = target.metadata().map_err(file_error(&target))?.len();
                room.require(size)?;
                write_file(&path, size, open(&target)?)?;
            }
            None => write_file(&path, entry.size(), &mut entry)?,
        }
        sync(&path)?;
        let parents = path.ancestors().skip(1).take_while(|parent| parent.starts_with(to));
        directories.extend(parents.map(Path::to_owned));
        unpacked.insert(path);
    }
    directories.iter().try_for_each(|directory| sync(directory))
}

/// Unlike the tar library, this sets no mode or time afterwards, which some network file systems refuse.
fn write_file(path: &Path, size: u64, mut content: impl Read) -> Result<(), BackupCommandError> {
    let mut options = File::options();
    options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .custom_flags(nix::libc::O_NOFOLLOW);
    let mut file = options.open(path).map_err(file_error(path))?;
    match io::copy(&mut content, &mut file).map_err(file_error(path))? == size {
        true => Ok(()),
        false => Err(BackupCommandError::Truncated),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_change_during_a_backup_make_it_fail() {
        let data = tempfile::tempdir().unwrap();
        let (store, keys) = (data.path().join(STORE_DIR), data.path().join(KEY_FILE));
        std::fs::create_dir_all(store.join("db")).unwrap();
        std::fs::write(store.join("db/CURRENT"), "").unwrap();
        std::fs::write(&keys, "old").unwrap();
        let contents = Contents::list(data.path(), &store).unwrap();
        contents.require_unchanged().unwrap();
        std::fs::write(&keys, "new").unwrap();
        assert!(contents.require_unchanged().is_err());
    }
}
