//! The operations that rotations need from every kind of database server.
//!
//! A rotation switches between two accounts: the *owner*, which is the program's original account, and the *alternate*
//! account, which Symbolon creates with the same privileges.

use std::time::Duration;

use async_trait::async_trait;

use crate::address::{Address, Kind};
use crate::lease::Leases;
use crate::mysql::Mysql;
use crate::password::Password;
use crate::postgres::Postgres;
use crate::redis::Redis;
use crate::{AccountError, ErrorCategory};

/// The timeout of each operation, so that a server that hangs does not block the rotations on other servers.
pub(crate) const SERVER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a password rotation waits for another rotation of the same database account to finish.
pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of lines in a summary of an account's open database sessions. The summary has one line for each
/// client program and host.
pub(crate) const SESSION_LINES_MAX: usize = 20;

/// A session on a database server that can change accounts. Each error says what is wrong there, and what to do.
#[async_trait]
pub trait Server: Setup + Leases + Send {
    /// Locks the account `owner`, and the second account that alternates with it, against other rotations until this
    /// session closes. All changes go through this session. If this process hangs, the server closes the session after
    /// a minute, so a late change cannot arrive.
    async fn lock(&mut self, owner: &str) -> Result<(), AccountError>;

    /// Gives the account `alternate` the privileges of `owner`, and gives `owner` access to the objects that
    /// `alternate` has created.
    async fn sync_alternate(&mut self, owner: &str, alternate: &str) -> Result<(), AccountError>;

    /// Lists the sessions of an account, with one line for each program and host.
    async fn sessions(&mut self, account: &str) -> Result<Vec<String>, AccountError>;

    /// Terminates an account's sessions. `password` is that account's password.
    async fn terminate_sessions(&mut self, account: &str, password: &Password) -> Result<(), AccountError>;

    /// Gives an account a new password.
    async fn set_password(&mut self, account: &str, password: &Password) -> Result<(), AccountError>;

    /// Returns whether an account's password expires within this time.
    async fn password_expires_within(&mut self, account: &str, time: Duration) -> Result<bool, AccountError>;

    /// Keeps the new password of `account` valid for at least `time`. `other` is the account with which it alternates
    /// in rotations. Does nothing unless the password of one of the two has an expiry date. On servers other than
    /// PostgreSQL, a new password gets a new lifetime automatically.
    async fn extend_password_validity(
        &mut self,
        account: &str,
        other: &str,
        time: Duration,
    ) -> Result<(), AccountError>;

    /// Sets a new password, so that the old one no longer works, and terminates the account's sessions.
    async fn revoke_access(&mut self, account: &str, password: &Password) -> Result<(), AccountError>;
}

/// The one-time setup of accounts on a database server. It covers the managing account, with which Symbolon changes
/// other accounts. It also covers the second account that each password rotation needs, because it alternates between
/// two.
#[async_trait]
pub trait Setup {
    /// Returns the database server's product name and version, such as `PostgreSQL 16.4`. Fails if the version is too
    /// old.
    async fn version(&mut self) -> Result<String, AccountError>;

    /// Checks that the session's user may create accounts.
    async fn check_can_create_accounts(&mut self) -> Result<(), AccountError>;

    /// Creates the managing account `name`, with which Symbolon changes other accounts, or gives it a new password.
    /// Returns the accounts that it may change: those that can log in and have no special privileges, as far as the
    /// session's user may grant access to them.
    async fn set_up_manager(&mut self, name: &str, password: &Password) -> Result<Vec<String>, AccountError>;

    /// Removes Symbolon's own database account from the login roles that it neither rotates nor uses for leases, and
    /// returns their names. Earlier builds made the account a member of all login roles. This applies only on servers
    /// where role membership affects how an account logs in.
    async fn leave_unused_roles(
        &mut self,
        _manager: &str,
        _lease_templates: &[String],
    ) -> Result<Vec<String>, AccountError> {
        Ok(Vec::new())
    }

    /// Checks that the database user of this session may change `account`. Where necessary, makes that user a member of
    /// the role `account`.
    async fn ensure_can_change(&mut self, account: &str) -> Result<(), AccountError>;

    /// Returns whether Symbolon created `account` to alternate with the account `owner`.
    async fn is_alternate(&mut self, account: &str, owner: &str) -> Result<bool, AccountError>;

    /// Creates the account `alternate` with the privileges of `owner`, and returns its password. Returns `None` if
    /// Symbolon has created it before, because programs may be using it. Fails if somebody else's account has this
    /// name.
    async fn create_alternate(&mut self, owner: &str, alternate: &str) -> Result<Option<Password>, AccountError>;
}

/// Opens a session on a server.
///
/// # Errors
/// The error says whether the host, the encryption, the database or the credentials are wrong.
pub async fn log_in(address: &Address, user: &str, password: &Password) -> Result<Box<dyn Server>, AccountError> {
    Ok(match address.kind {
        Kind::Postgres => Box::new(Postgres::log_in_hardened(address, user, password).await?),
        Kind::Mysql => Box::new(Mysql::log_in(address, user, password).await?),
        Kind::Redis => Box::new(Redis::log_in(address, user, password).await?),
    })
}

/// Verifies a password by logging in.
///
/// # Errors
/// Fails like [`log_in`], except that the server need not have room for another session, nor let this account use the
/// database of `address`.
pub(crate) async fn verify_password(address: &Address, user: &str, password: &Password) -> Result<(), AccountError> {
    let result = match address.kind {
        // The server may be a pooler, whose other clients would get our settings.
        Kind::Postgres => Postgres::log_in(address, user, password).await.map(drop),
        _ => log_in(address, user, password).await.map(drop),
    };
    match result {
        Err(error) if error.category == ErrorCategory::Session => Ok(()),
        result => result,
    }
}

/// Summarizes sessions with one line for each program and host, starting with those that have the most sessions.
pub(crate) fn summarize_sessions(sessions: impl IntoIterator<Item = (String, String)>) -> Vec<String> {
    let mut counts = std::collections::BTreeMap::<_, u32>::new();
    for session in sessions {
        *counts.entry(session).or_default() += 1;
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let line = |((program, host), count): ((String, String), u32)| {
        let program = if program.is_empty() { "a program" } else { &program };
        let from = if host.is_empty() {
            String::new()
        } else {
            format!(" on {host}")
        };
        format!("{program}{from} ({count} session{})", if count == 1 { "" } else { "s" })
    };
    counts.into_iter().take(SESSION_LINES_MAX).map(line).collect()
}

/// Returns the error for a password rotation whose second account, `alternate`, already exists but is not marked as
/// created by Symbolon. `marker_statement` is the database statement with which the user can mark that account.
pub(crate) fn name_taken_error(address: &Address, alternate: &str, marker_statement: &str) -> AccountError {
    AccountError::new(
        format!("{address} already has an account {alternate}, which may be in use"),
        format!("rename it; or, if nobody else changes its password: {marker_statement}"),
    )
}

pub(crate) fn timeout_error(address: &Address) -> AccountError {
    let next = match address.tls {
        true => "check the server, and whether it accepts TLS on this port",
        false => "check the server, and whether it accepts unencrypted connections on this port",
    };
    AccountError::unreachable(
        address,
        format!("no answer within {} s", SERVER_TIMEOUT.as_secs()),
        next,
    )
}

pub(crate) fn lock_timeout_error(owner: &str) -> AccountError {
    let message = format!("another process is changing {owner} and has not finished");
    AccountError::new(message, "see: symbolon rotation list")
}
