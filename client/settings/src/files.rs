//! Writes files atomically, with the right permissions.

use std::fs::{File, Metadata, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use symbolon_client::Error;

use crate::errors::file;

/// The users who may read a new file.
#[derive(Debug, Clone, Copy)]
pub enum Readers {
    /// Only the file's owner (mode 0600).
    Owner,
    /// All users (mode 0644) that the umask allows, for files that people pass on to each other. A file that exists
    /// keeps its readers.
    All,
    /// The same users as for the file that is replaced, given as that file's mode.
    Same(u32),
}

/// Replaces a file atomically. If `path` is a symbolic link, the link is preserved and its target is replaced, because
/// users may link to settings that they store elsewhere.
pub fn replace_file(path: &Path, content: &[u8], readers: Readers) -> Result<(), Error> {
    let target = path.canonicalize().unwrap_or_else(|_| path.to_path_buf());
    create_parent(&target)?;
    let temporary = write_temporary(&target, content, readers)?;
    if let (Ok(previous), Readers::All | Readers::Same(_)) = (target.metadata(), readers) {
        copy_access(&previous, temporary.as_file()).map_err(|error| file(path, &error))?;
    }
    temporary.persist(&target).map_err(|error| file(path, &error.error))?;
    Ok(())
}

/// Replaces a file atomically with one that only its owner can read. Unlike [`replace_file`], it follows no symbolic
/// link at `path` and creates no directory, so it suits directories in which another program can write.
pub fn replace_private_file(path: &Path, content: &[u8]) -> Result<(), Error> {
    let temporary = write_temporary(path, content, Readers::Owner)?;
    temporary.persist(path).map_err(|error| file(path, &error.error))?;
    Ok(())
}

/// Creates a file atomically; fails if it exists.
pub fn new_file(path: &Path, content: &[u8], readers: Readers) -> Result<(), Error> {
    create_parent(path)?;
    let temporary = write_temporary(path, content, readers)?;
    temporary
        .persist_noclobber(path)
        .map_err(|error| file(path, &error.error))?;
    Ok(())
}

/// Gives `file` the mode of the file that it replaces, and its owner and group as far as this process may. The umask
/// must not lock out a server that reads it.
fn copy_access(previous: &Metadata, file: &File) -> io::Result<()> {
    let result = fchown(file, Some(previous.uid()), Some(previous.gid()));
    let mode = match result.or_else(|_| fchown(file, None, Some(previous.gid()))) {
        Ok(()) => previous.mode(),
        // The file has another group now, which gets no more than all users.
        Err(_) => previous.mode() & (0o707 | (previous.mode() & 0o007) << 3),
    };
    file.set_permissions(Permissions::from_mode(mode & 0o777))
}

fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|directory| !directory.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."))
}

fn create_parent(path: &Path) -> Result<(), Error> {
    std::fs::create_dir_all(parent(path)).map_err(|error| file(path, &error))
}

/// Writes the content to a temporary file beside `path`.
fn write_temporary(path: &Path, content: &[u8], readers: Readers) -> Result<tempfile::NamedTempFile, Error> {
    let mode = match readers {
        Readers::Owner => 0o600,
        Readers::All => 0o644,
        Readers::Same(mode) => mode,
    };
    let to_error = |error: io::Error| file(path, &error);
    let mut temporary = tempfile::Builder::new()
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(parent(path))
        .map_err(to_error)?;
    temporary
        .write_all(content)
        .and_then(|()| temporary.as_file().sync_all())
        .map_err(to_error)?;
    Ok(temporary)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_replaced_file_keeps_its_readers_whatever_the_umask() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("jwks.json");
        fs::write(&path, "old").unwrap();
        for mode in [0o666, 0o640] {
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            replace_file(&path, b"new", Readers::All).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, mode);
        }
    }

    #[test]
    fn a_private_file_replaces_a_link_instead_of_its_target() {
        let directory = tempfile::tempdir().unwrap();
        let [link, target] = ["link", "target"].map(|name| directory.path().join(name));
        fs::write(&target, "old").unwrap();
        symlink(&target, &link).unwrap();
        replace_private_file(&link, b"new").unwrap();
        assert_eq!(fs::read_to_string(&target).unwrap(), "old");
        assert_eq!(fs::read_to_string(&link).unwrap(), "new");
        assert_eq!(fs::metadata(&link).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(replace_private_file(&directory.path().join("missing/file"), b"new").is_err());
    }
}
