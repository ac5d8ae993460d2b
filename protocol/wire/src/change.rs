//! The changes that a log entry can make to a secret, as reported to watchers.

use crate::v1;

/// The kind of a change to a secret. Its number on the wire never changes its meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ChangeKind {
    /// A new version of the secret was written.
    Put,
    /// Versions were deleted, which hides them from readers.
    Delete,
    /// Deleted versions were made visible again.
    Undelete,
    /// Versions were destroyed.
    Destroy,
    /// Metadata or settings were changed.
    Metadata,
    /// A kind of change to a secret that this version of Symbolon does not know. Holds its number.
    Other(u32),
}

impl ChangeKind {
    /// Returns the kind for a number from the wire.
    #[must_use]
    pub fn from_number(number: u32) -> Self {
        match number {
            1 => Self::Put,
            2 => Self::Delete,
            3 => Self::Undelete,
            4 => Self::Destroy,
            5 => Self::Metadata,
            other => Self::Other(other),
        }
    }

    /// Returns the number that encodes this kind of change in protocol messages.
    #[must_use]
    pub fn number(self) -> u32 {
        match self {
            Self::Put => 1,
            Self::Delete => 2,
            Self::Undelete => 3,
            Self::Destroy => 4,
            Self::Metadata => 5,
            Self::Other(number) => number,
        }
    }

    /// Returns the kind's name, which is the command that makes such a change.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Undelete => "undelete",
            Self::Destroy => "destroy",
            Self::Metadata => "metadata",
            Self::Other(_) => "other",
        }
    }
}

/// The secret or folder whose changes a client watches.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target {
    /// The secret at this path.
    Secret(String),
    /// Everything below this folder. An empty path is the tenant's root.
    Folder(String),
}

impl Target {
    /// Returns the secret or folder that a watch request subscribes to, without validating its path.
    #[must_use]
    pub fn of(request: &v1::WatchRequest) -> Self {
        match request.folder {
            true => Self::Folder(request.path.clone()),
            false => Self::Secret(request.path.clone()),
        }
    }

    /// Returns the path of the watched secret or folder, without a trailing slash.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::Secret(path) | Self::Folder(path) => path,
        }
    }

    /// Returns whether the target is a folder.
    #[must_use]
    pub fn is_folder(&self) -> bool {
        matches!(self, Self::Folder(_))
    }

    /// Returns whether a change to the secret at `path` is reported to watchers of this target.
    #[must_use]
    pub fn covers(&self, path: &str) -> bool {
        match self {
            Self::Secret(secret) => secret == path,
            Self::Folder(folder) if folder.is_empty() => true,
            Self::Folder(folder) => path
                .strip_prefix(folder.as_str())
                .is_some_and(|rest| rest.starts_with('/')),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_survives_as_a_kind_even_an_unknown_one() {
        for number in 0..9 {
            assert_eq!(ChangeKind::from_number(number).number(), number);
        }
        assert_eq!(ChangeKind::from_number(3).name(), "undelete");
    }

    #[test]
    fn a_folder_covers_paths_below_it_but_not_similar_names() {
        let folder = Target::Folder("prod".to_owned());
        assert!(folder.covers("prod/key") && folder.covers("prod/db/key"));
        assert!(!folder.covers("prod") && !folder.covers("production/key"));
        assert!(Target::Folder(String::new()).covers("anything"));
        let secret = Target::Secret("prod/key".to_owned());
        assert!(secret.covers("prod/key") && !secret.covers("prod/key/below"));
    }
}
