//! Writes files atomically, with the right permissions.

use std::path::Path;

use symbolon_client::Error;

use crate::errors::file;

/// Who may read a new file.
#[derive(Debug, Clone, Copy)]
pub enum Readers {
    /// Only its owner.
    Owner,
    /// For files that go from person to person.
    All,
    /// Those of the file that it replaces, by its mode.
    Same(u32),
}

/// Replaces a file atomically. A link to it stays one, because people keep their settings elsewhere.
pub fn replace_file(path: &Path, content: &[u8], readers: Readers) -> Result<(), Error> {
    let place = path.canonicalize().unwrap_or_else(|_| path.to_path_buf());
    let new = written(&place, content, readers)?;
    new.persist(&place).map_err(|error| file(path, &error.error))?;
    Ok(())
}

/// Creates a file atomically; fails if it exists.
pub fn new_file(path: &Path, content: &[u8], readers: Readers) -> Result<(), Error> {
    let new = written(path, content, readers)?;
    new.persist_noclobber(path).map_err(|error| file(path, &error.error))?;
    Ok(())
}

/// Writes the content to a temporary file beside `path`.
fn written(path: &Path, content: &[u8], readers: Readers) -> Result<tempfile::NamedTempFile, Error> {
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."));
    let mode = match readers {
        Readers::Owner => 0o600,
        Readers::All => 0o644,
        Readers::Same(mode) => mode,
    };
    let failed = |error: std::io::Error| file(path, &error);
    std::fs::create_dir_all(folder).map_err(failed)?;
    let mut new = tempfile::Builder::new()
        .permissions(std::fs::Permissions::from_mode(mode))
        .tempfile_in(folder)
        .map_err(failed)?;
    new.write_all(content)
        .and_then(|()| new.as_file().sync_all())
        .map_err(failed)?;
    Ok(new)
}
