//! Keeps the files in the data directory with the node's user, even if root runs a command.
//!
//! A table that belongs to root can be read, so a node would start with it. But Linux then refuses to link it
//! (`fs.protected_hardlinks`), so the node would fail at the next snapshot mark, at the same moment as all other nodes
//! with such files.

use crate::backup::STORE_DIR;
use crate::config::{Config, TokenConfig};
use crate::key_file::KeyFile;
use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::unistd::{AccessFlags, Gid, Uid, User, faccessat, geteuid, getgroups, initgroups, setfsgid, setfsuid};
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The name of the copy that replaces a file of another user, in the data directory.
const REPLACEMENT_FILE: &str = "replacement.new";

/// The error for a file in the data directory that the node can neither use nor replace.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} belongs to another user ({reason}), so this node would fail later. Run this as root, and start the node again: \
     chown -R {user} {}", path.display(), data.display()
)]
pub(crate) struct ForeignFile {
    path: PathBuf,
    reason: io::Error,
    user: String,
    data: PathBuf,
}

/// Returns the user and group for whom root must create the node's files. Returns `None` if this process is not root,
/// or if the node itself runs as root.
pub(crate) fn unprivileged_owner(config: &Config) -> Option<(Uid, Gid)> {
    let has_root_keys = KeyFile::path(&config.data)
        .symlink_metadata()
        .is_ok_and(|keys| keys.uid() == 0);
    // Root may have copied the keys back, but only the node replaces this file, at each start.
    let was_run_by_user = config
        .data
        .join(STORE_DIR)
        .join("db/CURRENT")
        .metadata()
        .is_ok_and(|file| file.uid() != 0);
    if !geteuid().is_root() || has_root_keys && !was_run_by_user {
        return None;
    }
    let pin_file = match &config.token {
        TokenConfig::Pkcs11 { pin_file, .. } => pin_file.as_deref(),
        TokenConfig::Software { .. } => None,
    };
    // On a new machine, the data directory is missing or empty, but the node's user already owns the PIN.
    let nearest_directory = config.data.ancestors().find(|ancestor| ancestor.exists());
    let candidates = nearest_directory.into_iter().chain(pin_file);
    let owned = candidates
        .filter_map(|path| path.metadata().ok())
        .find(|file| file.uid() != 0)?;
    Some((owned.uid().into(), owned.gid().into()))
}

/// Returns `parent`, or a subdirectory for the node's user if only root may write to it.
pub(crate) fn scratch_directory(config: &Config, parent: &Path) -> io::Result<PathBuf> {
    let mode_for_others =
        |directory: &std::fs::Metadata| directory.mode() & if directory.gid() == 0 { 0o007 } else { 0o077 };
    let is_for_root = parent
        .metadata()
        .is_ok_and(|directory| directory.uid() == 0 && mode_for_others(&directory) & 0o022 == 0);
    let Some(owner) = unprivileged_owner(config).filter(|_| is_for_root) else {
        return Ok(parent.to_owned());
    };
    if mode_for_others(&parent.metadata()?) & 0o011 == 0 {
        let parent = parent.display();
        return Err(io::Error::other(format!(
            "the node's user cannot enter {parent}; use another directory, or: chmod o+x {parent}"
        )));
    }
    let directory = parent.join("symbolon-drill");
    crate::service::create_owned_directory(&directory, owner).map_err(io::Error::other)?;
    Ok(directory)
}

/// While this value exists, the current thread, and each thread that it starts, accesses files as the node's user.
#[must_use]
pub(crate) struct ActingAsOwner(Option<RootCredentials>);

struct RootCredentials {
    group: Gid,
    groups: Vec<Gid>,
}

/// Makes root access files as the node's user, and gives that user the data directory. Root keeps its other privileges,
/// such as locking memory. For any other user, this does nothing.
pub(crate) fn act_as_owner(config: &Config) -> io::Result<ActingAsOwner> {
    let Some((user, group)) = unprivileged_owner(config) else {
        return Ok(ActingAsOwner(None));
    };
    crate::service::create_owned_directory(&config.data, (user, group)).map_err(io::Error::other)?;
    let groups = getgroups()?;
    // An HSM's device or library may be accessible only to a group of that user.
    if let Some(account) = User::from_uid(user)? {
        initgroups(&CString::new(account.name)?, group)?;
    }
    let root_group = setfsgid(group);
    setfsuid(user);
    Ok(ActingAsOwner(Some(RootCredentials {
        group: root_group,
        groups,
    })))
}

impl Drop for ActingAsOwner {
    fn drop(&mut self) {
        if let Some(root) = &self.0 {
            setfsuid(Uid::from_raw(0));
            setfsgid(root.group);
            // Root needs no group to access files.
            let _ = nix::unistd::setgroups(&root.groups);
        }
    }
}

/// Replaces each file that the node needs but cannot write with a copy that belongs to the node's user. A backup that
/// root made with an earlier build has left such files.
pub(crate) fn repair(config: &Config) -> Result<(), ForeignFile> {
    let data = &config.data;
    let store = data.join(STORE_DIR);
    let foreign_file = |path: &Path, reason| {
        let user = unprivileged_owner(config).map_or_else(geteuid, |(user, _)| user);
        let account = User::from_uid(user).ok().flatten();
        ForeignFile {
            path: path.to_owned(),
            reason,
            user: account.map_or_else(|| user.to_string(), |account| format!("{}:", account.name)),
            data: data.clone(),
        }
    };
    // Another process of this node may be writing these files. Opening the store reports that.
    if matches!(symbolon_store::backup::is_in_use(&store), Ok(true)) {
        return Ok(());
    }
    let mut pending = vec![KeyFile::path(data), crate::rosters::path(data), store];
    while let Some(path) = pending.pop() {
        let is_denied = |access| faccessat(AT_FDCWD, &path, access, AtFlags::AT_EACCESS) == Err(nix::Error::EACCES);
        let result = match (path.is_dir(), is_denied(AccessFlags::R_OK | AccessFlags::W_OK)) {
            (true, true) => Err(io::ErrorKind::PermissionDenied.into()),
            (true, false) => list(&path).map(|entries| pending.extend(entries)),
            (false, true) => replace_with_copy(&path, &data.join(REPLACEMENT_FILE)),
            (false, false) => Ok(()),
        };
        result.map_err(|reason| foreign_file(&path, reason))?;
    }
    Ok(())
}

/// Fails if the node's user cannot read a file of its store only because another user owns it.
pub(crate) fn require_own_store(data: &Path) -> io::Result<()> {
    let owner = data.metadata()?.uid();
    let mut pending = vec![data.join(STORE_DIR)];
    while let Some(path) = pending.pop() {
        let Ok(file) = path.symlink_metadata() else { continue };
        if file.uid() != owner && File::open(&path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
        {
            let (path, data) = (path.display(), data.display());
            return Err(io::Error::other(format!(
                "nothing was restored, because {path} belongs to another user, so fragments would be lost: chown -R {owner} {data}"
            )));
        }
        // Copying the fragments reports other damage.
        pending.extend(list(&path).into_iter().flatten().filter(|_| file.is_dir()));
    }
    Ok(())
}

/// Returns a warning if the owner of the node's data has no account, as after the operating system was reinstalled.
pub(crate) fn unknown_owner_warning(config: &Config) -> Option<String> {
    let (owner, _) = unprivileged_owner(config)?;
    let (account, data) = (User::from_name(crate::service::USER).ok()??.name, config.data.display());
    matches!(User::from_uid(owner), Ok(None)).then(|| format!("the node's files belong to user {owner}, who has no account; if it runs as {account}: chown -R {account}: {data}"))
}

/// Returns a warning if the archive was put back with another owner than the node's data has.
pub(crate) fn archive_warning(config: &Config) -> Option<String> {
    let folder = &config.archive.as_ref()?.folder;
    let owner = config
        .data
        .metadata()
        .ok()
        .map(|data| data.uid())
        .filter(|owner| *owner != 0)?;
    let is_entries = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with("entries-"))
    };
    // If it cannot be listed, its own owner is the cause.
    let files = list(folder).unwrap_or_default().into_iter().filter(is_entries);
    let foreign = files
        .chain([folder.clone()])
        .find(|path| path.metadata().is_ok_and(|file| file.uid() != owner))?;
    Some(format!(
        "{} belongs to another user than the node: chown -R {owner} {}",
        foreign.display(),
        folder.display()
    ))
}

/// Returns a warning if SoftHSM's token was put back with an owner who keeps it from the node's user.
pub(crate) fn token_warning(config: &Config, config_path: &Path) -> Option<String> {
    let TokenConfig::Pkcs11 { module, .. } = &config.token else {
        return None;
    };
    let owner = config.data.metadata().ok()?.uid();
    let directory = crate::token_disk::directory_of_service(module, config_path)?;
    (owner != 0 && hides_tokens_from(&directory, owner)).then(|| {
        format!(
            "the node's user cannot open the HSM token: chown -R {owner} {}",
            directory.display()
        )
    })
}

/// Returns whether `directory`, or each token in it, is private to another user than `owner`.
fn hides_tokens_from(directory: &Path, owner: u32) -> bool {
    let is_closed = |path: &Path| {
        path.metadata()
            .is_ok_and(|file| file.uid() != owner && file.mode() & 0o066 == 0)
    };
    let mut tokens = list(directory).unwrap_or_default();
    tokens.retain(|token| token.is_dir());
    is_closed(directory) || !tokens.is_empty() && tokens.iter().all(|token| is_closed(token))
}

fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    directory.read_dir()?.map(|entry| Ok(entry?.path())).collect()
}

fn replace_with_copy(path: &Path, replacement: &Path) -> io::Result<()> {
    let mut original = File::open(path)?;
    let mut options = File::options();
    let mut copy = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(replacement)?;
    let replaced = io::copy(&mut original, &mut copy)
        .and_then(|_| copy.sync_all())
        .and_then(|()| std::fs::rename(replacement, path));
    // The incomplete copy only wastes space, so the first error matters more.
    replaced.inspect_err(|_| drop(std::fs::remove_file(replacement)))?;
    tracing::warn!(path = %path.display(), "replaced a file of another user with a copy");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_token_is_hidden_only_from_another_user_without_group_access() {
        let directory = tempfile::tempdir().unwrap();
        let token = directory.path().join("token");
        std::fs::create_dir(&token).unwrap();
        let user = geteuid().as_raw();
        for (modes, expected) in [([0o700, 0o770], true), ([0o770, 0o700], true), ([0o770, 0o770], false)] {
            for (path, mode) in [directory.path(), &token].into_iter().zip(modes) {
                std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
            }
            assert_eq!(hides_tokens_from(directory.path(), user + 1), expected);
            assert!(!hides_tokens_from(directory.path(), user));
        }
    }
}
