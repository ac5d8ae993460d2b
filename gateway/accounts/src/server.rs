//! The operations that rotations need from every kind of server.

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
/// How long a rotation waits for another rotation of the same account.
pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of programs in a list of sessions.
pub(crate) const PROGRAMS_MAX: usize = 20;

/// A session on a database server that can change accounts. Each error says what is wrong there, and what to do.
#[async_trait]
pub trait Server: Setup + Leases + Send {
    /// Locks this account and its twin against other rotations until this session closes. All changes go through this
    /// session. If this process hangs, the server closes the session after a minute, so a late change cannot arrive.
    async fn lock(&mut self, owner: &str) -> Result<(), AccountError>;

    /// Gives the twin the owner's privileges, and gives the owner access to what the twin has created.
    async fn align(&mut self, owner: &str, twin: &str) -> Result<(), AccountError>;

    /// Lists the sessions of an account, with one line for each program and host.
    async fn sessions(&mut self, account: &str) -> Result<Vec<String>, AccountError>;

    /// Terminates an account's sessions. `password` is that account's password.
    async fn end_sessions(&mut self, account: &str, password: &Password) -> Result<(), AccountError>;

    /// Gives an account a new password.
    async fn set_password(&mut self, account: &str, password: &Password) -> Result<(), AccountError>;

    /// Returns whether an account's password expires within this time.
    async fn ends_within(&mut self, account: &str, time: Duration) -> Result<bool, AccountError>;

    /// Keeps an account's new password valid for at least this long, if the passwords of these two accounts expire. On
    /// other servers, a new password gets a new lifetime automatically.
    async fn lives(&mut self, account: &str, other: &str, time: Duration) -> Result<(), AccountError>;

    /// Sets a new password, so that the old one no longer works, and terminates the account's sessions.
    async fn shut_out(&mut self, account: &str, password: &Password) -> Result<(), AccountError>;
}

/// The one-time setup of the managing account and of twins.
#[async_trait]
pub trait Setup {
    /// Returns the product and version, such as `PostgreSQL 16.4`. Fails if the version is too old.
    async fn version(&mut self) -> Result<String, AccountError>;

    /// Fails unless this user may create accounts.
    async fn may_create(&mut self) -> Result<(), AccountError>;

    /// Creates the managing account, or gives it a new password. Returns the accounts that it may change: those that
    /// can log in and have no special privileges, as far as this user may grant that.
    async fn make_manager(&mut self, name: &str, password: &Password) -> Result<Vec<String>, AccountError>;

    /// Removes the managing account from the logins that it neither rotates nor uses for leases, on servers where
    /// membership affects how it logs in. Earlier builds made it a member of all. Returns the logins that it has left.
    async fn leave_unused(&mut self, _manager: &str, _lent: &[String]) -> Result<Vec<String>, AccountError> {
        Ok(Vec::new())
    }

    /// Fails unless this user may change `account`, and joins it where that is necessary.
    async fn may_change(&mut self, account: &str) -> Result<(), AccountError>;

    /// Returns whether `account` is the twin that alternates with `owner`.
    async fn is_twin(&mut self, account: &str, owner: &str) -> Result<bool, AccountError>;

    /// Creates an account with the privileges of `owner`, and returns its password. Returns `None` if the twin already
    /// exists, because programs may be using it. Fails if somebody else's account has this name.
    async fn make_twin(&mut self, owner: &str, twin: &str) -> Result<Option<Password>, AccountError>;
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
pub(crate) async fn prove(address: &Address, user: &str, password: &Password) -> Result<(), AccountError> {
    let opened = match address.kind {
        // The server may be a pooler, whose other clients would get our settings.
        Kind::Postgres => Postgres::log_in(address, user, password).await.map(drop),
        _ => log_in(address, user, password).await.map(drop),
    };
    match opened {
        Err(error) if error.fault == ErrorCategory::Session => Ok(()),
        result => result,
    }
}

/// Summarizes sessions with one line for each program and host, starting with those that have the most sessions.
pub(crate) fn lines(sessions: impl IntoIterator<Item = (String, String)>) -> Vec<String> {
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
    counts.into_iter().take(PROGRAMS_MAX).map(line).collect()
}

/// Returns the error for an existing account that has the twin's name, but must not be mistaken for the twin.
pub(crate) fn taken(address: &Address, twin: &str, mark: &str) -> AccountError {
    AccountError::new(
        format!("{address} has an account {twin} already, which others may use"),
        format!("rename it; or, if nobody else changes its password: {mark}"),
    )
}

pub(crate) fn timeout_error(address: &Address) -> AccountError {
    let next = match address.tls {
        true => "check the server, and whether it encrypts on this port",
        false => "check the server, and whether it speaks in the clear on this port",
    };
    AccountError::away(
        address,
        format!("no answer within {} s", SERVER_TIMEOUT.as_secs()),
        next,
    )
}

pub(crate) fn locked(owner: &str) -> AccountError {
    let message = format!("another process changes {owner}, and does not finish");
    AccountError::new(message, "see: symbolon rotation list")
}
