//! A model of one secret as its clients see it, with the policy for its readers: consecutive versions, each visible,
//! hidden or destroyed. Changes name the version that they follow.

use super::Object;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// SHA-256 of a value.
pub type Hash = [u8; 32];

/// The number that identifies a client.
pub type Reader = u16;

/// A change of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionChange {
    /// Hide the version from readers.
    Delete,
    /// Make the version visible again.
    Undelete,
    /// Destroy the version permanently.
    Destroy,
}

/// A request to the modelled secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// Read the latest version, or a given one.
    Read {
        /// The reader.
        reader: Reader,
        /// The version; `None` for the latest.
        version: Option<u64>,
    },
    /// Write version `previous + 1`, if `previous` is the latest.
    Write {
        /// The latest version that the writer saw; 0 for none.
        previous: u64,
        /// SHA-256 of the value.
        value: Hash,
    },
    /// Change a version. If `latest` is given, it must be the latest version.
    Change {
        /// The change.
        change: VersionChange,
        /// The version to change.
        version: u64,
        /// The latest version that the author saw.
        latest: Option<u64>,
    },
    /// Let exactly these clients read, if the permissions are at version `previous`.
    Rights {
        /// The latest version of the permissions that the operators saw.
        previous: u64,
        /// The clients that may read from then on.
        readers: BTreeSet<Reader>,
    },
    /// Remove a client permanently.
    Removed {
        /// The client to remove.
        reader: Reader,
    },
}

/// The modelled secret's answer to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The request was carried out.
    Done,
    /// Refused: the request does not name the latest version.
    Conflict,
    /// There is no such version, or it is hidden.
    NotFound,
    /// The reader is not authorised.
    Denied,
    /// A value was read.
    Value {
        /// The version that was read.
        version: u64,
        /// SHA-256 of the value.
        value: Hash,
    },
}

/// One version of the secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Version {
    value: Hash,
    hidden: bool,
    destroyed: bool,
}

/// A secret and its readers. Parts that seldom change are shared between configurations.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Secret {
    versions: Arc<BTreeMap<u64, Version>>,
    policy_version: u64,
    readers: Arc<BTreeSet<Reader>>,
    removed: Arc<BTreeSet<Reader>>,
}

/// Hashes only what distinguishes most configurations, because a search hashes many of them.
impl std::hash::Hash for Secret {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.versions.last_key_value().hash(state);
        self.policy_version.hash(state);
        self.removed.len().hash(state);
    }
}

impl Secret {
    /// Creates a secret without versions. Its permissions are at `policy_version` and let `readers` read.
    #[must_use]
    pub fn new(policy_version: u64, readers: BTreeSet<Reader>) -> Self {
        Self {
            policy_version,
            readers: Arc::new(readers),
            ..Self::default()
        }
    }

    fn latest(&self) -> u64 {
        self.versions.last_key_value().map_or(0, |(number, _)| *number)
    }

    fn read(&self, reader: Reader, version: Option<u64>) -> Answer {
        if !self.readers.contains(&reader) || self.removed.contains(&reader) {
            return Answer::Denied;
        }
        let number = version.unwrap_or_else(|| self.latest());
        match self.versions.get(&number) {
            Some(stored) if !stored.hidden => Answer::Value {
                version: number,
                value: stored.value,
            },
            _ => Answer::NotFound,
        }
    }

    /// Returns the answer to a call, and the changed secret if the call changes it.
    fn execute(&self, call: &Call) -> (Answer, Option<Self>) {
        let mut updated = self.clone();
        match call {
            Call::Read { reader, version } => (self.read(*reader, *version), None),
            Call::Write { previous, .. } if *previous != self.latest() => (Answer::Conflict, None),
            Call::Write { previous, value } => {
                let version = Version {
                    value: *value,
                    hidden: false,
                    destroyed: false,
                };
                Arc::make_mut(&mut updated.versions).insert(previous + 1, version);
                (Answer::Done, Some(updated))
            }
            Call::Change { .. } if self.versions.is_empty() => (Answer::NotFound, None),
            Call::Change {
                latest: Some(latest), ..
            } if *latest != self.latest() => (Answer::Conflict, None),
            Call::Change { change, version, .. } => {
                let Some(changed) = Arc::make_mut(&mut updated.versions).get_mut(version) else {
                    return (Answer::NotFound, None);
                };
                match change {
                    VersionChange::Delete => changed.hidden = true,
                    VersionChange::Undelete if changed.destroyed => return (Answer::NotFound, None),
                    VersionChange::Undelete => changed.hidden = false,
                    VersionChange::Destroy => (changed.hidden, changed.destroyed) = (true, true),
                }
                (Answer::Done, Some(updated))
            }
            Call::Rights { previous, .. } if *previous != self.policy_version => (Answer::Conflict, None),
            Call::Rights { previous, readers } => {
                updated.policy_version = previous + 1;
                updated.readers = Arc::new(readers.clone());
                (Answer::Done, Some(updated))
            }
            Call::Removed { reader } if self.removed.contains(reader) => (Answer::NotFound, None),
            Call::Removed { reader } => {
                Arc::make_mut(&mut updated.removed).insert(*reader);
                (Answer::Done, Some(updated))
            }
        }
    }
}

impl Object for Secret {
    type Call = Call;
    type Answer = Answer;

    fn apply(&self, call: &Call, answer: Option<&Answer>) -> Option<Self> {
        let (expected, updated) = self.execute(call);
        match answer {
            Some(answer) if *answer != expected => None,
            Some(_) => Some(updated.unwrap_or_else(|| self.clone())),
            None => updated,
        }
    }

    fn is_read_only(_: &Call, answer: &Answer) -> bool {
        *answer != Answer::Done
    }
}
