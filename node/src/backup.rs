//! Backs up and restores the store and the wrapped keys of a running or stopped node. A backup opens only with this
//! node's HSM token, and a restored node has forgotten what it acknowledged after the backup.
//! `docs/operations/backup.md` says when that is safe.

use crate::clocks;
use crate::config::Config;
use crate::key_file::KeyFile;
use crate::live_copy;
use crate::rosters;
use crate::token::{Token, TokenError};
use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use symbolon_store::backup::{self, BackupError, CheckSummary};

/// The name of the store's directory, in a backup and in the data directory.
const STORE_DIR: &str = "db";
/// The name of the key file, in a backup and in the data directory.
const KEY_FILE: &str = "keys";
/// The file that holds the time of the last restore, in milliseconds since 1970.
const RESTORED_AT_FILE: &str = "restored";
/// The name of the temporary directory in which a tar backup is packed or unpacked, inside the data directory.
const STAGING_DIR: &str = "backup";

/// An error in creating or restoring a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupCommandError {
    #[error(transparent)]
    Store(#[from] BackupError),
    #[error("{}: {reason}", path.display())]
    File {
        /// The file that could not be read or written.
        path: PathBuf,
        /// The underlying I/O error.
        reason: io::Error,
    },
    /// The backup file is truncated.
    #[error("{}: the backup is incomplete, because the file ends too early: copy it again, or use another backup", path.display())]
    Truncated {
        /// The backup file.
        path: PathBuf,
    },
    /// The backup's keys belong to another HSM token.
    #[error("this is not a backup of node {node}: its keys do not open with this node's token")]
    OtherNode {
        /// The node to restore.
        node: u16,
    },
    /// The node's data directory already contains data, which a restore never overwrites.
    #[error(
        "{} already holds a node's data, which a restore never overwrites. Move it away, and keep it until the node serves: \
         mv {0} {0}.before", data.display()
    )]
    HasData {
        /// The node's data directory.
        data: PathBuf,
    },
    /// The backup's destination already exists.
    #[error("{} already exists; choose a new path", path.display())]
    Exists {
        /// The destination.
        path: PathBuf,
    },
}

fn file_error(path: &Path) -> impl Fn(io::Error) -> BackupCommandError {
    let path = path.to_owned();
    move |reason| BackupCommandError::File {
        path: path.clone(),
        reason,
    }
}

fn copy(from: &Path, to: &Path) -> Result<(), BackupCommandError> {
    std::fs::copy(from, to).map_err(file_error(from))?;
    File::open(to).and_then(|file| file.sync_all()).map_err(file_error(to))
}

/// Returns whether a backup path names a tar file or a stream, rather than a directory.
fn is_tar(path: &Path) -> bool {
    path == Path::new("-")
        || path
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("tar"))
}

/// Returns a working directory for this process inside the data directory, because two commands may run concurrently.
/// Removes the working directories that killed commands left behind.
pub(crate) fn working_directory(data: &Path, name: &str) -> Result<PathBuf, BackupCommandError> {
    let entries = match std::fs::read_dir(data) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        entries => Some(entries.map_err(file_error(data))?),
    };
    for entry in entries.into_iter().flatten() {
        let directory = entry.map_err(file_error(data))?.path();
        let has_name = directory.file_stem().is_some_and(|stem| stem == name);
        let process = directory.extension().and_then(|id| id.to_str()?.parse().ok());
        if let Some(process) = process.filter(|_| has_name)
            && kill(Pid::from_raw(process), None) == Err(Errno::ESRCH)
            && let Err(error) = remove_working_directory(&directory)
        {
            // The directory may belong to root, and it only wastes space.
            eprintln!("warning: an interrupted command left files behind: {error}");
        }
    }
    let directory = data.join(format!("{name}.{}", std::process::id()));
    remove_working_directory(&directory)?;
    Ok(directory)
}

/// Removes a working directory, if it exists.
pub(crate) fn remove_working_directory(staging: &Path) -> Result<(), BackupCommandError> {
    match std::fs::remove_dir_all(staging) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_error(staging)(error)),
        _ => Ok(()),
    }
}

/// Copies a node's data to `to`, and reads the copy back before it reports success.
pub(crate) fn backup(config: &Config, to: &Path) -> Result<(), BackupCommandError> {
    if is_tar(to) && to.exists() {
        return Err(BackupCommandError::Exists { path: to.to_owned() });
    }
    let started_at = std::time::SystemTime::now();
    let checked = match is_tar(to) {
        false => copy_node_data(config, to)?,
        true => {
            let staging = working_directory(&config.data, STAGING_DIR)?;
            let packed = copy_node_data(config, &staging).and_then(|checked| pack(&staging, to).map(|()| checked));
            remove_working_directory(&staging)?;
            packed?
        }
    };
    let summary = format!(
        "copied node {} to {} at {}\nVerified the checksum of every block: {} records, {} MB.\n\
         It opens only with this node's token. No backup survives the loss of more than n - t tokens.",
        config.node,
        to.display(),
        humantime::format_rfc3339_seconds(started_at),
        checked.records,
        checked.bytes / 1_000_000
    );
    print_summary(to, &summary)
}

/// Prints a summary, to stderr if the backup itself goes to stdout. A closed pipe is not an error.
fn print_summary(backup: &Path, summary: &str) -> Result<(), BackupCommandError> {
    let written = match backup == Path::new("-") {
        true => writeln!(io::stderr(), "{summary}"),
        false => writeln!(io::stdout(), "{summary}"),
    };
    match written {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(file_error(Path::new("standard output"))(error)),
        _ => Ok(()),
    }
}

/// Copies the store and the keys into one directory, and verifies the copy.
fn copy_node_data(config: &Config, to: &Path) -> Result<CheckSummary, BackupCommandError> {
    let store = to.join(STORE_DIR);
    match live_copy::request_copy(&config.data).map_err(file_error(&config.data))? {
        // The running node's copy shares files with its store, and is deleted afterwards; a restore copies them.
        Some(live_copy) => backup::restore(&live_copy.store, &store)?,
        None => backup::backup(&config.data.join(STORE_DIR), &store)?,
    }
    copy(&config.data.join(KEY_FILE), &to.join(KEY_FILE))?;
    copy_rosters(&config.data, to)?;
    Ok(backup::check(&store)?)
}

/// Writes a backup directory as a tar archive.
pub(crate) fn archive(staging: &Path, out: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(io::BufWriter::new(out));
    archive.append_dir_all(".", staging)?;
    archive
        .into_inner()?
        .into_inner()
        .map_err(io::IntoInnerError::into_error)?
        .flush()
}

fn pack(staging: &Path, to: &Path) -> Result<(), BackupCommandError> {
    if to == Path::new("-") {
        return archive(staging, io::stdout().lock()).map_err(file_error(to));
    }
    let mut options = File::options();
    let file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(to)
        .map_err(file_error(to))?;
    let handle = file.try_clone().map_err(file_error(to))?;
    let result = archive(staging, file).and_then(|()| handle.sync_all());
    let result = result
        .and_then(|()| verify_archive(staging, to))
        .map_err(file_error(to));
    if result.is_err() {
        // A broken file must not pass for a backup. If this fails too, the caller still gets the first error.
        let _ = std::fs::remove_file(to);
    }
    result
}

/// Reads the backup archive at `archive_path`, and compares it with the directory `staging` from which it was packed.
fn verify_archive(staging: &Path, archive_path: &Path) -> io::Result<()> {
    let mut archive = tar::Archive::new(io::BufReader::new(File::open(archive_path)?));
    let mismatch_error = || io::Error::other("the backup differs from what was written; the disk may be faulty");
    for entry in archive.entries()? {
        let mut entry = entry?;
        if !entry.header().entry_type().is_file() {
            continue;
        }
        let mut file = io::BufReader::new(File::open(staging.join(entry.path()?))?);
        let mut archived = vec![0; 64 * 1024];
        let mut original = vec![0; 64 * 1024];
        loop {
            let length = entry.read(&mut archived)?;
            let read = archived.get(..length);
            let expected = original.get_mut(..length).ok_or_else(mismatch_error)?;
            file.read_exact(expected)?;
            if read != Some(&*expected) {
                return Err(mismatch_error());
            }
            if length == 0 {
                break;
            }
        }
    }
    Ok(())
}

/// Restores a backup as a stopped node's data.
pub(crate) fn restore(config: &Config, from: &Path) -> Result<(), BackupCommandError> {
    if config.data.join(STORE_DIR).exists() {
        return Err(BackupCommandError::HasData {
            data: config.data.clone(),
        });
    }
    restore_data(config, from)?;
    let path = config.data.join(RESTORED_AT_FILE);
    std::fs::write(&path, clocks::wall_ms().to_string()).map_err(file_error(&path))?;
    let source = match from == Path::new("-") {
        true => String::new(),
        false => format!(" from {}", from.display()),
    };
    let summary = format!(
        "restored node {}{source}\n\
         It has forgotten what it acknowledged since the backup: start it only while the other nodes are up.",
        config.node
    );
    print_summary(Path::new(""), &summary)
}

/// Returns when the node's data was last restored, in milliseconds since 1970, or 0 if never or unknown.
pub(crate) fn restored_ms(data: &Path) -> u64 {
    let text = std::fs::read_to_string(data.join(RESTORED_AT_FILE)).unwrap_or_default();
    text.trim().parse().unwrap_or_default()
}

/// Creates the node's data from a backup.
pub(crate) fn restore_data(config: &Config, from: &Path) -> Result<(), BackupCommandError> {
    crate::token::create_data_directory(&config.data).map_err(file_error(&config.data))?;
    if is_tar(from) {
        let staging = working_directory(&config.data, STAGING_DIR)?;
        let reader: Box<dyn Read> = match from == Path::new("-") {
            true => Box::new(io::stdin().lock()),
            false => Box::new(File::open(from).map_err(file_error(from))?),
        };
        let mut archive = tar::Archive::new(io::BufReader::new(reader));
        let unpacked = archive.unpack(&staging).map_err(|error| {
            let is_full = error.kind() == io::ErrorKind::StorageFull;
            match archive.into_inner().read(&mut [0]) {
                Ok(0) if !is_full => BackupCommandError::Truncated { path: from.to_owned() },
                _ => file_error(from)(error),
            }
        });
        let restored = unpacked.and_then(|()| restore_directory(config, &staging));
        remove_working_directory(&staging)?;
        restored.map_err(|error| match error {
            // The archive is truncated between two of its files.
            BackupCommandError::Store(BackupError::NoStore { .. }) => {
                BackupCommandError::Truncated { path: from.to_owned() }
            }
            error => error,
        })
    } else {
        restore_directory(config, from)
    }
}

fn restore_directory(config: &Config, from: &Path) -> Result<(), BackupCommandError> {
    // Without the token this cannot check whose backup it is; the first start does.
    if let Ok(token) = Token::open(config)
        && let Ok(KeyFile { k_token: Some(key), .. }) = KeyFile::read(from)
        && let Err(TokenError::WrongToken) = token.unwrap_k_token(&key)
    {
        return Err(BackupCommandError::OtherNode { node: config.node });
    }
    backup::check(&from.join(STORE_DIR))?;
    backup::restore(&from.join(STORE_DIR), &config.data.join(STORE_DIR))?;
    copy_rosters(from, &config.data)?;
    copy(&from.join(KEY_FILE), &config.data.join(KEY_FILE))
}

/// Copies the roster file. Without it, a node that has replaced another would have to ask the others for the current
/// roster before it starts.
fn copy_rosters(from: &Path, to: &Path) -> Result<(), BackupCommandError> {
    match rosters::path(from) {
        source if source.exists() => copy(&source, &rosters::path(to)),
        _ => Ok(()),
    }
}
