//! The records of databases and rotations. They are stored as JSON in secrets, because they hold passwords.

use std::fmt;
use std::future::Future;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use symbolon_credentials::InvalidInput;
use symbolon_crypto::secret::SecretBytes;

use crate::AccountError;
use crate::address::Address;
use crate::password::Password;

/// The folder of the secrets that store each database's address and the credentials with which Symbolon manages its
/// accounts.
pub const DATABASES_FOLDER: &str = "rotation/databases";
/// The folder of the secrets that store the settings and progress of rotations. Within this folder, each is stored
/// under the path of the secret that is rotated.
pub const ROTATIONS_FOLDER: &str = "rotation/secrets";

/// A versioned store of secrets. It holds the secrets that are rotated, and the records: JSON secrets that describe
/// databases and rotations.
pub trait Records: Sync {
    /// The store's error type.
    type Error: fmt::Display + Send;

    /// Formats an error of this store as one line, to be saved with a rotation's state.
    fn summarize_error(error: &Self::Error) -> String {
        error.to_string()
    }

    /// Reads the latest version of the secret at `path`, if there is one.
    fn read(&self, path: &str) -> impl Future<Output = Result<Option<SecretVersion>, Self::Error>> + Send;

    /// Writes a new version of the secret at `path`. Returns false if `expected_version` is not the latest version.
    /// With `None`, the write is unconditional.
    fn write(
        &self,
        path: &str,
        value: &SecretBytes,
        content_type: &str,
        expected_version: Option<u64>,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;
}

/// A version of a secret.
#[derive(Debug)]
pub struct SecretVersion {
    /// The version number.
    pub version: u64,
    /// The secret's value.
    pub value: SecretBytes,
    /// The value's media type.
    pub content_type: String,
}

/// An error of the store that holds secrets and rotation settings, or an error in changing an account.
#[derive(Debug, thiserror::Error)]
pub enum OperationError<E> {
    /// The store that holds secrets and rotation settings cannot be read or written.
    #[error("{0}")]
    Records(E),
    /// Any other error, such as an error of a database server.
    #[error("{0}")]
    Account(AccountError),
}

impl<E> From<AccountError> for OperationError<E> {
    fn from(error: AccountError) -> Self {
        Self::Account(error)
    }
}

impl<E> From<InvalidInput> for OperationError<E> {
    fn from(error: InvalidInput) -> Self {
        Self::Account(error.into())
    }
}

/// The record of a database: its address, and the credentials of the managing account that changes other accounts.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Database {
    /// The address of the database's primary server.
    pub address: Address,
    /// The name of the managing account, with which Symbolon changes the database's other accounts.
    pub user: String,
    /// The password of the managing account, with which Symbolon changes the database's other accounts.
    pub password: Password,
    /// The new password of the database account in the field `user`, while a password change is in progress. Until a
    /// login with the new password has succeeded, either the old or the new one may be valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Password>,
    /// The read replicas that the primary does not report itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<Address>,
}

/// The record of a rotation: how a secret's password is changed, and the progress of the current change. Unknown fields
/// are rejected, because rewriting the record would lose them.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rotation {
    /// The database or program that changes the secret.
    pub by: RotationMethod,
    /// The interval between two rotations, in seconds.
    pub every_s: u64,
    /// When the current credentials were written to the secret, in milliseconds since 1970.
    pub since_ms: u64,
    /// Whether rotations happen only on request.
    #[serde(default)]
    pub paused: bool,
    /// Whether a rotation was requested but had to be postponed, so that it is due immediately.
    #[serde(default)]
    pub asked: bool,
    /// The rotation of a database password that has begun but not finished, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<PendingRotation>,
    /// The unfinished call to a user-supplied rotation program, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub call: Option<ProgramCall>,
    /// The last observed use of the inactive database account: the time in milliseconds since 1970, and the database
    /// client. Two accounts take turns, and the secret names only the active one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<(u64, String)>,
    /// The reason why the last rotation attempt changed nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_up: Option<String>,
    /// The version of the secret whose credentials the server rejected, and when, in milliseconds since 1970. Each
    /// further attempt brings the account closer to being locked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<(u64, u64)>,
}

/// The method by which a secret is rotated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum RotationMethod {
    /// Rotation by alternating between two accounts of a database.
    Database {
        /// The database's name.
        name: String,
        /// The two database accounts between which rotations alternate: the one that the secret originally named, and
        /// the one that Symbolon created.
        accounts: [String; 2],
    },
    /// Rotation by a user-supplied program on the machine that runs the rotation.
    Program {
        /// The name of the executable that performs the rotation.
        name: String,
        /// Whether the rotation program generates the new value and prints it, instead of applying a value that it is
        /// given.
        #[serde(default)]
        prints_value: bool,
    },
}

impl fmt::Display for RotationMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Database { name, .. } => f.write_str(name),
            Self::Program { name, .. } => write!(f, "program {name}"),
        }
    }
}

impl RotationMethod {
    /// Returns the name of the database whose credentials are rotated, or `None` if a user-supplied program rotates the
    /// secret.
    #[must_use]
    pub fn database(&self) -> Option<&str> {
        match self {
            Self::Database { name, .. } => Some(name),
            Self::Program { .. } => None,
        }
    }
}

/// The state of an unfinished call to a rotation program, which is a user-supplied program that changes a secret's
/// value. The program either applies `value` or generates its own.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProgramCall {
    /// The new value of the secret that is being rotated.
    pub value: Password,
    /// Whether the rotation program has applied or generated the new value, so that it only remains to be written to
    /// the secret.
    #[serde(default)]
    pub is_taken: bool,
    /// Whether the secret's previous value has leaked. The rotation program is then called a second time, because one
    /// call may leave that value valid.
    #[serde(default)]
    pub leaked: bool,
    /// The random id of the process that has claimed this call to the rotation program and is working on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<u64>,
    /// Whether this call of the rotation program repeats an interrupted one. If so, the service that accepts the secret
    /// may already have the new value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_again: bool,
    /// The new value of a call that a backup has interrupted. It may have leaked since, so it is never set again, but
    /// the service may accept nothing else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_value: Option<Password>,
    /// What `restored_value` was before further restores, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_restored_values: Vec<Password>,
    /// When this call was last tried, in milliseconds since 1970, if the secret's value is older than a restore of the cluster.
    /// It tells the call from one that a backup has interrupted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tried_ms: Option<u64>,
}

impl ProgramCall {
    pub(crate) fn new() -> Self {
        Self {
            value: Password::random(),
            is_taken: false,
            leaked: false,
            claim: None,
            is_again: false,
            restored_value: None,
            earlier_restored_values: Vec::new(),
            tried_ms: None,
        }
    }
}

/// A database rotation in progress. The new password is stored here before the database learns it, so that no crash can
/// lose it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingRotation {
    /// The database account that the secret will name after this rotation.
    pub account: String,
    /// The new password of the database account that the secret will name after this rotation.
    pub password: Password,
    /// Whether the old credentials have leaked, and must be revoked immediately.
    #[serde(default)]
    pub leaked: bool,
}

impl Rotation {
    pub(crate) fn new(by: RotationMethod, every_s: u64, now_ms: u64) -> Self {
        Self {
            by,
            every_s,
            since_ms: now_ms,
            paused: false,
            asked: false,
            turn: None,
            call: None,
            seen: None,
            held_up: None,
            refused: None,
        }
    }

    pub(crate) fn was_used_since(&self, ms: u64) -> bool {
        self.seen.as_ref().is_some_and(|(seen_ms, _)| *seen_ms > ms)
    }

    /// Returns whether a rotation has started and not finished.
    #[must_use]
    pub fn is_in_progress(&self) -> bool {
        self.turn.is_some() || self.call.is_some()
    }

    /// Returns when the next rotation is due, in milliseconds since 1970.
    #[must_use]
    pub fn due_ms(&self) -> u64 {
        if self.asked {
            return self.since_ms;
        }
        self.since_ms.saturating_add(self.every_s.saturating_mul(1000))
    }
}

/// Reads the secret at `path` and parses its JSON as a `T`. Returns it with its version, or `None` if the secret does
/// not exist.
pub async fn find<R: Records, T: DeserializeOwned>(
    records: &R,
    path: &str,
) -> Result<Option<(u64, T)>, OperationError<R::Error>> {
    let Some(stored) = records.read(path).await.map_err(OperationError::Records)? else {
        return Ok(None);
    };
    let record = serde_json::from_slice(stored.value.expose()).map_err(|error| {
        let place = format!("line {}, column {}", error.line(), error.column());
        AccountError::new(
            format!("{path} is not a record that this build can read"),
            "update symbolon",
        )
        .because(place)
    })?;
    Ok(Some((stored.version, record)))
}

/// Writes `record` as JSON to the secret at `path`. Returns false if `expected_version` is not the latest version.
pub async fn write<R: Records>(
    records: &R,
    path: &str,
    record: &impl Serialize,
    expected_version: Option<u64>,
) -> Result<bool, OperationError<R::Error>> {
    let json = serde_json::to_vec(record).map_err(|error| AccountError::new(error.to_string(), "update symbolon"))?;
    let value = SecretBytes::from_vec(json);
    let written = records.write(path, &value, "application/json", expected_version).await;
    written.map_err(OperationError::Records)
}

/// Returns the path at which the rotation settings and progress of the secret at `path` are stored.
#[must_use]
pub fn rotation_path(path: &str) -> String {
    format!("{ROTATIONS_FOLDER}/{path}")
}

/// Reads the rotation settings and progress of the secret at `path`, and the version of that stored state.
pub async fn read_rotation<R: Records>(records: &R, path: &str) -> Result<(u64, Rotation), OperationError<R::Error>> {
    let record = find(records, &rotation_path(path)).await?;
    let next = || format!("symbolon rotation add {path} --database NAME --every 30d");
    Ok(record.ok_or_else(|| AccountError::new(format!("{path} has no rotation"), next()))?)
}

/// Reads the stored address and managing credentials of the database with this name.
pub async fn read_database<R: Records>(records: &R, name: &str) -> Result<Database, OperationError<R::Error>> {
    let record: Option<(u64, Database)> = find(records, &format!("{DATABASES_FOLDER}/{name}")).await?;
    let next = || format!("symbolon database add {name} postgres://ADMIN@HOST/DATABASE");
    let (_, database) = record.ok_or_else(|| AccountError::new(format!("database {name} not found"), next()))?;
    Ok(database)
}

/// Reads the secret at `path`, which must exist.
pub(crate) async fn read_secret<R: Records>(
    records: &R,
    path: &str,
) -> Result<SecretVersion, OperationError<R::Error>> {
    let stored = records.read(path).await.map_err(OperationError::Records)?;
    let next = || format!("symbolon put {path}");
    Ok(stored.ok_or_else(|| AccountError::new(format!("there is no secret at {path}"), next()))?)
}

pub(crate) fn value_as_text(stored: &SecretVersion) -> Result<&str, AccountError> {
    std::str::from_utf8(stored.value.expose())
        .map_err(|_| AccountError::new("the value is not UTF-8 text", "symbolon put PATH @FILE --text"))
}

/// Applies `modify` to the stored rotation settings and progress of the secret at `path`. Retries if others modify them
/// concurrently.
pub async fn update_rotation<R: Records>(
    records: &R,
    path: &str,
    modify: impl Fn(&mut Rotation),
) -> Result<(), OperationError<R::Error>> {
    for _ in 0..10 {
        let (version, mut rotation) = read_rotation(records, path).await?;
        modify(&mut rotation);
        if write(records, &rotation_path(path), &rotation, Some(version)).await? {
            return Ok(());
        }
    }
    Err(contention_error(path).into())
}

pub(crate) fn contention_error(path: &str) -> AccountError {
    AccountError::new(
        format!("other processes keep changing {path} or its rotation"),
        "run the command again",
    )
}
