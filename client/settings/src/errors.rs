//! Errors about this machine's files and settings.

use std::io;

use symbolon_client::Error;
use symbolon_wire::Code;

/// Returns an error about a file or setting of this machine.
pub fn local(message: impl Into<String>) -> Error {
    Error::new(Code::Local, message)
}

/// Returns an error about an invalid command line.
pub fn usage(message: impl Into<String>) -> Error {
    Error::new(Code::Usage, message)
}

/// Returns the error for a file that could not be read or written.
pub fn file(path: &std::path::Path, error: &io::Error) -> Error {
    local(format!("{}: {error}", path.display()))
}

/// Fails if `bytes`, the content of the file at `path`, is empty. A full disk or an interrupted transfer can leave such
/// a file.
pub fn ensure_not_empty(path: &std::path::Path, bytes: &[u8]) -> Result<(), Error> {
    match bytes.is_empty() {
        true => Err(usage(format!("{} is empty", path.display())).next("ask for it to be sent again as a file")),
        false => Ok(()),
    }
}
