//! A directory whose certificate files are replaced together.
//!
//! ```text
//! tls.key → current/tls.key       and likewise tls.crt, ca.crt and ca.crl
//! current → .version-1f0c9a3e     renaming this link switches all files
//! current/ca-KEY.crt, .crl        the root and the list of one key
//! ```
//!
//! All writes are relative to open directories. Under `run`, a sandboxed command can write here too, and must not be
//! able to redirect them with a symbolic link.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use nix::unistd::Uid;
use rustix::fs::{AtFlags, Dir, Mode, OFlags, mkdirat, openat, readlinkat, renameat, symlinkat, unlinkat};
use rustix::io::Errno;
use symbolon_cli_common::failure::{Error, file, local};
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::Code;
use zeroize::Zeroizing;

/// The file with the private key.
pub const KEY_FILE: &str = "tls.key";
/// The file with the certificate.
pub const CERTIFICATE_FILE: &str = "tls.crt";
/// The file with the CA's root certificates.
pub const ROOTS_FILE: &str = "ca.crt";
/// The file with one revocation list for each root.
pub const CRLS_FILE: &str = "ca.crl";
/// The beginning of the names of the files with one root, or with its revocation list.
pub(crate) const KEY_FILES_PREFIX: &str = "ca-";
/// The file that describes the others, so that a later process can continue with them.
pub(crate) const STATE_FILE: &str = "state.json";
/// The empty file that says that the server has loaded this version.
const RELOADED_FILE: &str = "reloaded";

const LINKED_FILES: [&str; 4] = [KEY_FILE, CERTIFICATE_FILE, ROOTS_FILE, CRLS_FILE];
const CURRENT_LINK: &str = "current";
const NEXT_LINK: &str = ".next";
const VERSION_PREFIX: &str = ".version-";

/// The user and group that own the private key.
#[derive(Debug, Clone, Copy)]
pub struct KeyOwner {
    pub(crate) user_id: u32,
    pub(crate) group_id: u32,
}

/// A directory of certificate files, which this process has locked.
pub struct Directory {
    path: PathBuf,
    handle: File,
    key_owner: Option<KeyOwner>,
}

impl Directory {
    /// Opens the directory, and creates it if necessary. Fails if another process maintains it, or if it has files of
    /// the same names from elsewhere.
    pub fn open(path: &Path, key_owner: Option<KeyOwner>) -> Result<Self, Error> {
        let handle = create_directories(path).and_then(|()| File::open(path));
        let directory = Self {
            path: path.to_owned(),
            handle: handle.map_err(|error| file(path, &error))?,
            key_owner,
        };
        match directory.handle.try_lock() {
            Ok(()) => {}
            Err(fs::TryLockError::WouldBlock) => {
                let message = format!("another symbolon cert maintains {}", path.display());
                return Err(local(message).next("stop it, or choose another directory"));
            }
            Err(fs::TryLockError::Error(error)) => return Err(file(path, &error)),
        }
        if let Some(name) = directory.foreign_files()?.first() {
            let message = format!(
                "{} exists, and symbolon cert did not write it",
                path.join(name).display()
            );
            return Err(Error::new(Code::Exists, message).next("move it away, or choose another directory"));
        }
        // Root must name the key's owner. If that were inferred from the directory, its owner could choose who gets the key.
        if let Some(user_id) = directory.other_maintainer().filter(|_| key_owner.is_none()) {
            let message = format!(
                "{} belongs to the user {user_id}, who would lose its key",
                path.display()
            );
            return Err(local(message).next("run this as that user, or pass --owner with their name, or with root"));
        }
        Ok(directory)
    }

    /// Returns the user who owns both the directory and its current version, if this process is root and they are not.
    fn other_maintainer(&self) -> Option<u32> {
        let user_id = self.handle.metadata().ok()?.uid();
        let version = self.open_version(&self.current_version().ok()?).ok()?;
        (Uid::effective().is_root() && user_id != 0 && version.metadata().ok()?.uid() == user_id).then_some(user_id)
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the path no longer leads to this directory, because that was deleted or moved away.
    pub(crate) fn is_replaced(&self) -> bool {
        let id = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        fs::metadata(&self.path).map(id).ok() != self.handle.metadata().map(id).ok()
    }

    /// Opens the directory that is at the path now, or creates it again.
    pub(crate) fn reopen(&mut self) -> Result<(), Error> {
        *self = Self::open(&self.path, self.key_owner)?;
        Ok(())
    }

    /// Returns the names at which there is something else than the link that belongs there.
    fn foreign_files(&self) -> Result<Vec<&'static str>, Error> {
        let links = LINKED_FILES.map(|name| (name, format!("{CURRENT_LINK}/{name}")));
        let mut names = Vec::new();
        for (name, target_prefix) in links.into_iter().chain([(CURRENT_LINK, VERSION_PREFIX.to_owned())]) {
            match readlinkat(&self.handle, name, Vec::new()) {
                Err(Errno::NOENT) => {}
                Ok(target) if target.as_bytes().starts_with(target_prefix.as_bytes()) => {}
                Ok(_) | Err(Errno::INVAL) => names.push(name),
                Err(error) => return Err(self.error(error.into())),
            }
        }
        Ok(names)
    }

    /// Renames the files that have replaced a link, as editors and `sed -i` do, and returns their new paths.
    pub(crate) fn move_foreign_files_aside(&self) -> Result<Vec<PathBuf>, Error> {
        let move_aside = |name| {
            let new_name = format!("{name}.foreign-{:08x}", rand::random::<u32>());
            renameat(&self.handle, name, &self.handle, &new_name).map_err(|error| self.error(error.into()))?;
            Ok(self.path.join(new_name))
        };
        self.foreign_files()?.into_iter().map(move_aside).collect()
    }

    /// Reads one file of the current version. Returns `None` if it does not exist.
    pub(crate) fn read(&self, name: &str) -> Result<Option<SecretBytes>, Error> {
        let read = || -> io::Result<SecretBytes> {
            let mut file = self.open_current(name)?;
            // With this capacity, a key leaves no copy behind.
            let mut content = Vec::with_capacity(4096);
            file.read_to_end(&mut content)?;
            Ok(SecretBytes::from_vec(content))
        };
        match read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some).map_err(|error| self.error(error)),
        }
    }

    /// Returns whether the links are in place, `files` have these contents, and the key has the right owner.
    pub(crate) fn is_intact<'a>(&self, mut files: impl Iterator<Item = (String, &'a str)>) -> bool {
        let has_right_owner = |key: fs::Metadata| self.key_owner.is_none_or(|owner| key.uid() == owner.user_id);
        self.foreign_files().is_ok_and(|names| names.is_empty())
            && LINKED_FILES.iter().all(|name| self.path.join(name).exists())
            && files.all(|(name, content)| self.has_content(&name, content))
            && fs::metadata(self.path.join(KEY_FILE)).is_ok_and(has_right_owner)
    }

    fn has_content(&self, name: &str, expected: &str) -> bool {
        let mut content = Zeroizing::new(Vec::with_capacity(expected.len() + 64));
        // A sandboxed command may have put a huge file there.
        let read = |file: File| file.take(expected.len() as u64 + 1).read_to_end(&mut content);
        self.open_current(name).and_then(read).is_ok() && *content == expected.as_bytes()
    }

    /// Writes a new version with these files, and switches to it. If that fails, the previous version stays. If only an
    /// older version cannot be deleted, the switch counts, and that error is returned as a warning.
    pub(crate) fn replace(&self, files: &[(&str, &[u8])]) -> Result<Option<Error>, Error> {
        let previous_version = self.current_version().ok();
        let version = new_version_name();
        let result = self
            .write_version(&version, files)
            .and_then(|()| self.switch_to(&version));
        // A reader may just have followed the link to the previous version, so that one stays until the next switch.
        let kept_versions = [previous_version, self.current_version().ok()];
        let cleanup = self.remove_versions(|name| !kept_versions.iter().flatten().any(|kept| kept == name));
        result.map_err(|error| self.error(error))?;
        Ok(cleanup.err().map(|error| self.error(error)))
    }

    /// Checks that a version with such files can be written, and deletes it again.
    pub(crate) fn check_writable(&self, files: &[(&str, &[u8])]) -> Result<(), Error> {
        let version = new_version_name();
        let result = self
            .write_version(&version, files)
            .and_then(|()| self.prepare_link(&version));
        let link_removal = tolerate(Errno::NOENT, unlinkat(&self.handle, NEXT_LINK, AtFlags::empty()));
        let cleanup = self.remove_versions(|name| name == version);
        result
            .and(link_removal.map_err(io::Error::from))
            .and(cleanup)
            .map_err(|error| self.error(error))
    }

    /// Deletes all versions.
    pub(crate) fn clear(&self) -> Result<(), Error> {
        self.remove_versions(|_| true).map_err(|error| self.error(error))
    }

    /// Returns the name of the current version, if there is one.
    pub(crate) fn version(&self) -> Option<String> {
        self.current_version().ok()
    }

    /// Returns whether the server has loaded the current version.
    pub(crate) fn is_reloaded(&self) -> bool {
        self.open_current(RELOADED_FILE).is_ok()
    }

    /// Notes that the server has loaded the current version.
    pub(crate) fn mark_reloaded(&self) -> Result<(), Error> {
        let version = self.current_version().and_then(|version| self.open_version(&version));
        let result = version.and_then(|version| self.write_file(&version, RELOADED_FILE, &[]));
        result.map_err(|error| self.error(error))
    }

    fn write_version(&self, version: &str, files: &[(&str, &[u8])]) -> io::Result<()> {
        mkdirat(&self.handle, version, Mode::RWXU)?;
        let directory = self.open_version(version)?;
        for (name, content) in files {
            self.write_file(&directory, name, content)?;
        }
        directory.set_permissions(Permissions::from_mode(0o755))?;
        // A user who maintains the directory too must be able to delete this version.
        let user_id = self.handle.metadata()?.uid();
        if self.key_owner.is_some_and(|owner| owner.user_id == user_id) {
            fchown(&directory, Some(user_id), None)?;
        }
        directory.sync_all()
    }

    /// Creates one file. Its permissions do not depend on the umask, because servers run as other users.
    fn write_file(&self, directory: &File, name: &str, content: &[u8]) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut file = File::from(openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?);
        file.write_all(content)?;
        match (name, self.key_owner) {
            (KEY_FILE, Some(owner)) => fchown(&file, Some(owner.user_id), Some(owner.group_id))?,
            (KEY_FILE, None) => {}
            _ => file.set_permissions(Permissions::from_mode(0o644))?,
        }
        file.sync_all()
    }

    fn switch_to(&self, version: &str) -> io::Result<()> {
        for name in LINKED_FILES {
            let result = symlinkat(format!("{CURRENT_LINK}/{name}"), &self.handle, name);
            tolerate(Errno::EXIST, result)?;
        }
        self.prepare_link(version)?;
        renameat(&self.handle, NEXT_LINK, &self.handle, CURRENT_LINK)?;
        self.handle.sync_all()
    }

    fn prepare_link(&self, version: &str) -> io::Result<()> {
        tolerate(Errno::NOENT, unlinkat(&self.handle, NEXT_LINK, AtFlags::empty()))?;
        Ok(symlinkat(version, &self.handle, NEXT_LINK)?)
    }

    /// Deletes the obsolete versions. One that cannot be deleted does not keep the keys in the others.
    fn remove_versions(&self, is_obsolete: impl Fn(&str) -> bool) -> io::Result<()> {
        let mut result = Ok(());
        for entry in Dir::read_from(&self.handle)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name.starts_with(VERSION_PREFIX) && is_obsolete(&name) {
                result = result.and(self.remove_version(&name));
            }
        }
        result
    }

    fn remove_version(&self, name: &str) -> io::Result<()> {
        let version = match self.open_version(name) {
            // Someone else has put a file or a link there.
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOTDIR | Errno::LOOP)) => return Ok(()),
            version => version?,
        };
        for entry in Dir::read_from(&version)? {
            let file = entry?.file_name().to_string_lossy().into_owned();
            if is_own_file(&file) {
                tolerate(Errno::NOENT, unlinkat(&version, &file, AtFlags::empty()))?;
            }
        }
        // Files that someone else has put there stay.
        Ok(tolerate(
            Errno::NOTEMPTY,
            unlinkat(&self.handle, name, AtFlags::REMOVEDIR),
        )?)
    }

    fn current_version(&self) -> io::Result<String> {
        let target = readlinkat(&self.handle, CURRENT_LINK, Vec::new())?;
        let name = target.into_string().ok();
        let name = name.filter(|name| name.starts_with(VERSION_PREFIX) && !name.contains('/'));
        name.ok_or_else(|| io::Error::other(format!("the link {CURRENT_LINK} was changed")))
    }

    fn open_version(&self, version: &str) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(openat(&self.handle, version, flags, Mode::empty())?.into())
    }

    fn open_current(&self, name: &str) -> io::Result<File> {
        let version = self.open_version(&self.current_version()?)?;
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(openat(version, name, flags, Mode::empty())?.into())
    }

    fn error(&self, error: io::Error) -> Error {
        file(&self.path, &error)
    }
}

fn new_version_name() -> String {
    format!("{VERSION_PREFIX}{:08x}", rand::random::<u32>())
}

fn is_own_file(name: &str) -> bool {
    LINKED_FILES.contains(&name)
        || [STATE_FILE, RELOADED_FILE].contains(&name)
        || name.starts_with(KEY_FILES_PREFIX) && [".crt", ".crl"].iter().any(|end| name.ends_with(end))
}

/// Creates `path` and its missing parents so that every user may enter them, whatever the umask.
fn create_directories(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    // The target of a link has been deleted. Another user's link must not make root create directories.
    let path: PathBuf = path.components().collect();
    if let Ok(target) = fs::read_link(&path) {
        if ![0, Uid::effective().as_raw()].contains(&fs::symlink_metadata(&path)?.uid()) {
            return Err(io::Error::other(format!(
                "its link leads to {}, which is no directory",
                target.display()
            )));
        }
        return create_directory(&path.with_file_name("").join(target));
    }
    path.parent().map_or(Ok(()), create_directories)?;
    create_directory(&path)
}

fn create_directory(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o755).create(path) {
        // The program that deleted the directory may be creating it again too.
        Err(_) if path.is_dir() => Ok(()),
        result => result.and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755))),
    }
}

fn tolerate(harmless: Errno, result: Result<(), Errno>) -> Result<(), Errno> {
    result.or_else(|error| if error == harmless { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    fn write_all(directory: &Directory, content: &str) -> Result<Option<Error>, Error> {
        directory.replace(&LINKED_FILES.map(|name| (name, content.as_bytes())))
    }

    #[test]
    fn the_deleted_target_of_a_link_is_created_again() {
        let root = tempfile::tempdir().unwrap();
        symlink("real", root.path().join("tls")).unwrap();
        write_all(&Directory::open(&root.path().join("tls/"), None).unwrap(), "first").unwrap();
        assert!(root.path().join("real/tls.key").exists());
    }

    #[test]
    fn root_must_name_an_owner_in_a_directory_that_another_user_maintains() {
        if !Uid::effective().is_root() {
            return eprintln!("skipped: only root can give a file away");
        }
        let root = tempfile::tempdir().unwrap();
        let (user_id, group_id) = (65534, 65534);
        std::os::unix::fs::chown(root.path(), Some(user_id), None).unwrap();
        for (owner, expected) in [(None, 0), (None, 0), (Some(KeyOwner { user_id, group_id }), user_id)] {
            write_all(&Directory::open(root.path(), owner).unwrap(), "key").unwrap();
            for name in [KEY_FILE, CURRENT_LINK] {
                assert_eq!(fs::metadata(root.path().join(name)).unwrap().uid(), expected, "{name}");
            }
        }
        assert!(Directory::open(root.path(), None).is_err_and(|error| error.message.contains("65534")));
    }

    #[test]
    fn a_switch_replaces_all_files_and_keeps_one_earlier_version() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path(), None).unwrap();
        for content in ["first", "second", "third"] {
            write_all(&directory, content).unwrap();
            assert!(!directory.is_reloaded());
            directory.mark_reloaded().unwrap();
            assert!(directory.is_reloaded());
        }
        for (name, mode) in [(KEY_FILE, 0o600), (CRLS_FILE, 0o644)] {
            let path = root.path().join(name);
            assert_eq!(fs::read_to_string(&path).unwrap(), "third");
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, mode);
        }
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), LINKED_FILES.len() + 3);
    }

    #[test]
    fn a_failed_write_leaves_the_previous_version() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path(), None).unwrap();
        write_all(&directory, "first").unwrap();
        assert!(directory.replace(&[(KEY_FILE, b"new"), (KEY_FILE, b"twice")]).is_err());
        assert_eq!(fs::read_to_string(root.path().join(KEY_FILE)).unwrap(), "first");
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), LINKED_FILES.len() + 2);
    }

    #[test]
    fn foreign_files_and_a_second_process_are_rejected() {
        let root = tempfile::tempdir().unwrap();
        let first = Directory::open(root.path(), None).unwrap();
        assert!(Directory::open(root.path(), None).is_err_and(|error| error.message.contains("another symbolon cert")));
        drop(first);
        let other_root = tempfile::tempdir().unwrap();
        fs::write(other_root.path().join(KEY_FILE), "theirs").unwrap();
        assert!(Directory::open(other_root.path(), None).is_err_and(|error| error.code == Code::Exists));
    }

    #[test]
    fn a_changed_file_is_noticed_and_one_that_replaced_a_link_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path(), None).unwrap();
        let is_intact = || directory.is_intact([(CRLS_FILE.to_owned(), "list")].into_iter());
        let path = root.path().join(CRLS_FILE);
        for is_link in [true, false] {
            write_all(&directory, "list").unwrap();
            assert!(is_intact());
            if !is_link {
                fs::remove_file(&path).unwrap();
            }
            fs::write(&path, if is_link { "" } else { "theirs" }).unwrap();
            assert!(!is_intact());
        }
        let moved = directory.move_foreign_files_aside().unwrap();
        write_all(&directory, "list").unwrap();
        assert!(is_intact());
        assert_eq!(fs::read_to_string(&moved[0]).unwrap(), "theirs");
    }

    #[test]
    fn links_cannot_redirect_writes_or_deletions() {
        let root = tempfile::tempdir().unwrap();
        let [path, moved, victim] = ["certificate", "moved", "victim"].map(|name| root.path().join(name));
        fs::create_dir(&victim).unwrap();
        fs::write(victim.join(KEY_FILE), "theirs").unwrap();
        let directory = Directory::open(&path, None).unwrap();
        fs::rename(&path, &moved).unwrap();
        symlink(&victim, &path).unwrap();
        write_all(&directory, "ours").unwrap();
        symlink(&victim, moved.join(format!("{VERSION_PREFIX}link"))).unwrap();
        directory.clear().unwrap();
        assert!(!moved.join(KEY_FILE).exists());
        assert_eq!(fs::read_dir(&victim).unwrap().count(), 1);
        assert_eq!(fs::read_to_string(victim.join(KEY_FILE)).unwrap(), "theirs");
    }
}
