//! A secret's value that cannot be printed by accident, and the names by which callers ask for one.

use std::fmt;
use std::sync::Arc;

use symbolon_client::{Code, Error};
use symbolon_crypto::secret::SecretBytes;
use symbolon_settings::errors::usage;
use symbolon_values::parts::extract_part;
use symbolon_wire::path::Path;

/// One version of a secret. Its debug output has only the path and the version. Its memory is wiped when the last
/// user, which may be the cache, drops it.
pub struct Secret {
    /// The secret's path, followed by `#PART` if this is only a part of the value.
    pub path: String,
    /// The version that was read.
    pub version: u64,
    pub(crate) value: Arc<SecretBytes>,
}

impl Secret {
    /// Returns the value as text. Fails if it is not UTF-8.
    pub fn expose(&self) -> Result<&str, Error> {
        std::str::from_utf8(self.expose_bytes())
            .map_err(|_| usage(format!("the value of {} is not UTF-8 text", self.path)).next("call expose_bytes()"))
    }

    /// Returns the value.
    pub fn expose_bytes(&self) -> &[u8] {
        self.value.expose()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<Secret {} v{}>", self.path, self.version)
    }
}

/// `PATH`, or `PATH#PART`.
pub(crate) struct Reference<'a> {
    text: &'a str,
    pub(crate) path: Path,
    part: Option<&'a str>,
}

impl<'a> Reference<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, Error> {
        let (path, part) = text
            .split_once('#')
            .map_or((text, None), |(path, part)| (path, Some(part)));
        Ok(Self {
            text,
            path: parse_path(path)?,
            part,
        })
    }

    /// Returns what this reference selects of a secret's whole `value`.
    pub(crate) fn select(&self, version: u64, value: Arc<SecretBytes>) -> Result<Secret, Error> {
        let value = match self.part {
            Some(part) => Arc::new(extract_part(&self.path, value.expose(), part).map_err(|mut error| {
                error.code = Code::NotFound;
                error
            })?),
            None => value,
        };
        Ok(Secret {
            path: self.text.to_owned(),
            version,
            value,
        })
    }
}

/// Parses a path. The error does not quote it, because a caller may have passed a value in its place.
pub(crate) fn parse_path(text: &str) -> Result<Path, Error> {
    Path::parse(text).map_err(|error| Error::new(Code::BadPath, format!("the path is not valid: {error}")))
}

/// Returns the text with which all paths below `folder` begin.
pub(crate) fn parse_folder(folder: &str) -> Result<String, Error> {
    match folder.trim_end_matches('/') {
        "" => Ok(String::new()),
        folder => Ok(format!("{}/", parse_path(folder)?)),
    }
}
