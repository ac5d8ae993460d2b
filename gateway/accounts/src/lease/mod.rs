//! Accounts that exist only while a program runs (docs/contributing/design/leases.md).
//!
//! The server stores all state of a lease. Each call here may be interrupted after any statement, run twice, or run
//! concurrently with the same call of another process. No statement unlocks a locked account, however late it arrives.

mod account;

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub use account::{Account, Holder, Id};
pub(crate) use account::{LeaseMetadata, is_lease};

use crate::address::Address;
use crate::managed::manager;
use crate::password::Password;
use crate::records::Database;
use crate::server::{Server, log_in, prove};
use crate::{AccountError, ErrorCategory};

/// The maximum skew of a server's clock when a lease is created, in seconds. Correcting the clock shifts the expiry of
/// all leases by as much.
const CLOCK_SKEW_S_MAX: u64 = 300;
/// The maximum number of attempts to lock an account and terminate its sessions. The pause grows by [`BACKOFF_STEP`] with each
/// attempt.
const ATTEMPTS_MAX: u32 = 16;
const BACKOFF_STEP: Duration = Duration::from_millis(10);

/// The parameters of a lease that is to be created.
#[derive(Debug)]
pub struct New<'a> {
    /// The lease's id.
    pub id: &'a Id,
    /// The principal that will hold the lease.
    pub holder: &'a Holder,
    /// The existing account whose privileges the lease gets.
    pub like: &'a str,
    /// The password of the new account.
    pub password: &'a Password,
    /// The initial TTL, in seconds.
    pub term_s: u64,
    /// The cluster's time, in seconds since 1970.
    pub now_s: u64,
    /// The role's other settings.
    pub options: Options,
}

/// Settings of a role that affect its accounts.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Whether the account rejects unencrypted connections, on servers where an account can.
    pub requires_tls: bool,
    /// When the lease's sessions on PostgreSQL switch to the role's account.
    pub set_role: SetRole,
}

/// When the sessions of a lease on PostgreSQL switch to the role's account. New objects then belong to that account
/// immediately, but a session can no longer see or cancel the other queries of its lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SetRole {
    /// In each session. Roles of earlier builds do this.
    #[default]
    Always,
    /// If the account can create or owns objects, or the database uses row security.
    Auto,
    /// In no session. New objects go to the account when the lease is revoked.
    Never,
}

/// The result of creating a lease's account.
#[derive(Debug)]
pub struct Created {
    /// The account.
    pub account: Account,
    /// The privileges of its role that it lacks, because the managing account may not pass them on.
    pub missing: Vec<AccountError>,
}

/// The lease operations that each kind of server implements.
#[async_trait]
pub trait Leases {
    /// Sets up a session for the calls below.
    async fn prepare(&mut self) -> Result<(), AccountError>;

    /// Returns whether an account can create others, directly or through a role. Such a lease could outlive its TTL.
    async fn has_admin_rights(&mut self, account: &str) -> Result<bool, AccountError>;

    /// Prepares for leases with the privileges of this account, or fails if that is impossible. Returns warnings.
    async fn check_leasable(&mut self, like: &str) -> Result<Vec<String>, AccountError>;

    /// Returns the server's time, and the account of one lease or of all leases.
    async fn leases(&mut self, id: Option<&Id>) -> Result<(u64, Vec<Account>), AccountError>;

    /// Creates an account with its holder and expiry time. It never gives access to an existing account.
    async fn create(&mut self, new: &New<'_>, end_s: u64) -> Result<(), AccountError>;

    /// Grants a new account the privileges that it still lacks. Returns those that could not be granted. A restriction
    /// that cannot be applied is an error.
    async fn equip(&mut self, account: &Account, new: &New<'_>) -> Result<Vec<AccountError>, AccountError>;

    /// Sets a new expiry time.
    async fn extend(&mut self, account: &Account, end_s: u64) -> Result<(), AccountError>;

    /// Locks an account, and records when its lease ended.
    async fn shut(&mut self, account: &Account, at_s: u64) -> Result<(), AccountError>;

    /// Obtains the privilege to terminate an account's sessions, on this server and on replicas.
    async fn take_over(&mut self, _: &Account) -> Result<(), AccountError> {
        Ok(())
    }

    /// Terminates an account's sessions on this server.
    async fn kill(&mut self, account: &Account) -> Result<(), AccountError>;

    /// Transfers the objects that a locked account owns to the role's account.
    async fn hand_over(&mut self, _: &Account) -> Result<(), AccountError> {
        Ok(())
    }

    /// Drops an account, but keeps the objects that it created.
    async fn remove(&mut self, account: &Account) -> Result<(), AccountError>;

    /// Copies the account of one lease, or of all, to replicas that do not copy accounts themselves.
    async fn mirror(&mut self, _: Option<&Id>) -> Result<(), AccountError> {
        Ok(())
    }
}

/// A session of the managing account that creates, renews and revokes leases.
pub struct LeaseSession {
    server: Box<dyn Server>,
    address: Address,
}

impl LeaseSession {
    /// Logs in to the database with this name, or to its replica.
    pub async fn log_in(name: &str, database: &Database, address: &Address) -> Result<Self, AccountError> {
        let mut server = manager(name, database, address).await?;
        server.prepare().await?;
        let address = address.clone();
        Ok(Self { server, address })
    }

    /// Lists the accounts of all leases.
    pub async fn list(&mut self) -> Result<Vec<Account>, AccountError> {
        Ok(self.server.leases(None).await?.1)
    }

    async fn find(&mut self, id: &Id) -> Result<Option<Account>, AccountError> {
        Ok(self.server.leases(Some(id)).await?.1.pop())
    }

    /// Creates the account, or completes it if the same holder has requested it before.
    pub async fn make(&mut self, new: &New<'_>) -> Result<Created, AccountError> {
        self.reject_admin(new.like).await?;
        let (now_s, mut existing) = self.server.leases(Some(new.id)).await?;
        self.check_clock(now_s, new.now_s)?;
        let mut existing = existing.pop();
        if existing.is_none() {
            let created = self.server.create(new, now_s + new.term_s).await;
            existing = self.find(new.id).await?;
            // If the account has a holder, the error only means that another process created it first.
            if existing.as_ref().and_then(Account::holder).is_none() {
                created?;
            }
        }
        let account = require_held(existing, new.id, new.holder)?;
        let missing = self.server.equip(&account, new).await?;
        self.server.mirror(Some(new.id)).await?;
        Ok(Created { account, missing })
    }

    async fn reject_admin(&mut self, like: &str) -> Result<(), AccountError> {
        match self.server.has_admin_rights(like).await? {
            true => Err(AccountError::new(
                format!("{like} is an admin of the server, so its leases could outlive their end"),
                "revoke its admin rights, or name an ordinary account with symbolon lease add --like",
            )),
            false => Ok(()),
        }
    }

    fn check_clock(&self, server_s: u64, now_s: u64) -> Result<(), AccountError> {
        let skew_s = server_s.abs_diff(now_s);
        if skew_s <= CLOCK_SKEW_S_MAX {
            return Ok(());
        }
        let direction = if server_s > now_s { "ahead of" } else { "behind" };
        let message = format!(
            "the clock of {} is {} min {direction} the cluster's",
            self.address,
            (skew_s + 30) / 60
        );
        Err(AccountError::new(message, "set that server's clock (NTP)").because("leases end by that clock"))
    }

    /// Extends the lease to `term_s` from now, unless it is over or expires later. Returns the remaining seconds.
    pub async fn renew(&mut self, id: &Id, holder: &Holder, term_s: u64) -> Result<u64, AccountError> {
        let account = require_held(self.find(id).await?, id, holder)?;
        // A lease inherits what its role's account, or a role of that account, is granted later.
        if self.server.has_admin_rights(&account.name).await? {
            self.end(id, None).await?;
            let message = format!("lease {id} was revoked, because its role has become an admin of the server");
            return Err(AccountError {
                fault: ErrorCategory::LeaseOver,
                ..AccountError::new(
                    message,
                    "revoke these rights, and look for accounts that the lease has created",
                )
            });
        }
        let end_s = account.now_s + term_s;
        if account.marks.end < Some(end_s) {
            self.server.extend(&account, end_s).await?;
        }
        Ok(term_s.max(account.left_s()))
    }

    /// Locks the account and terminates all its sessions. If a holder is given, the lease must belong to that holder.
    pub async fn end(&mut self, id: &Id, holder: Option<&Holder>) -> Result<(), AccountError> {
        let mut last_result = Ok(());
        for round in 0..ATTEMPTS_MAX {
            let Some(account) = self.find(id).await? else {
                return Ok(());
            };
            holder.map_or(Ok(()), |holder| check_holder(&account, holder))?;
            if account.closed_for_s().is_some() {
                // The next program may need the tables immediately. If this fails, `remove` tries again and reports the
                // error.
                let _ = self.server.hand_over(&account).await;
                return self.server.mirror(Some(id)).await;
            }
            // Another process may do the same just now, or a session may block the account's row. The next round sees it.
            last_result = match account.is_open || account.marks.shut.is_none() {
                true => self.server.shut(&account, account.effective_end_s()).await,
                false => Ok(()),
            };
            if account.sessions > 0 {
                last_result = last_result.and(self.server.take_over(&account).await);
                last_result = last_result.and(self.server.kill(&account).await);
            }
            if round > 0 {
                sleep(BACKOFF_STEP * round).await;
            }
        }
        last_result?;
        let message = format!("sessions of lease {id} on {} do not end", self.address);
        Err(AccountError::new(
            message,
            "the server may be rolling back their work; the gateway tries again",
        ))
    }

    /// Drops the account if it has been locked for `retention_s` seconds. Until then, the account prevents reuse of its
    /// name.
    pub async fn remove(&mut self, id: &Id, retention_s: u64) -> Result<(), AccountError> {
        let found = self.find(id).await?;
        let Some(account) = found.filter(|account| account.closed_for_s() >= Some(retention_s)) else {
            return Ok(());
        };
        match self.server.remove(&account).await {
            Err(_) if self.find(id).await?.is_none() => Ok(()),
            result => result,
        }
    }

    /// Brings replicas that keep accounts of their own up to date.
    pub async fn mirror(&mut self) -> Result<(), AccountError> {
        self.server.mirror(None).await
    }

    /// Terminates the sessions that locked accounts still have on a replica.
    pub async fn clear(&mut self, replica: &mut Self) -> Result<(), AccountError> {
        for on_replica in replica
            .list()
            .await?
            .iter()
            .filter(|on_replica| on_replica.sessions > 0)
        {
            if self
                .find(&on_replica.id)
                .await?
                .is_none_or(|on_primary| on_primary.is_open)
            {
                continue;
            }
            self.server.take_over(on_replica).await?;
            // The privilege reaches the replica a moment later.
            let mut round = 0;
            while let Err(error) = replica.server.kill(on_replica).await {
                round += 1;
                if round == ATTEMPTS_MAX {
                    return Err(error);
                }
                sleep(BACKOFF_STEP * round).await;
            }
        }
        Ok(())
    }

    /// Tests a role: creates a lease, logs in with it at `address` as a program would, and drops it. Returns warnings.
    pub async fn try_out(&mut self, new: &New<'_>, address: &Address) -> Result<Vec<String>, AccountError> {
        self.reject_admin(new.like).await?;
        let mut warnings = self.server.check_leasable(new.like).await?;
        let login_result = match self.make(new).await {
            Ok(Created { account, mut missing }) => match missing.pop() {
                Some(privilege) => Err(privilege),
                None if *address == self.address => log_in(address, &account.name, new.password).await.map(drop),
                None => prove(address, &account.name, new.password).await,
            },
            Err(error) => Err(error),
        };
        let ended = self.end(new.id, None).await;
        let removed = self.remove(new.id, 0).await;
        match login_result {
            // On MySQL, `like` may be tied to the hosts or certificates of its programs.
            Err(error) if error.fault == ErrorCategory::Login => warnings.push(format!(
                "{address} does not let leases in from this machine: try one where {} may log in",
                new.like
            )),
            login_result => login_result?,
        }
        ended.and(removed).map(|()| warnings)
    }
}

/// Returns the account if the lease is still active and belongs to this holder.
fn require_held(found: Option<Account>, id: &Id, holder: &Holder) -> Result<Account, AccountError> {
    let account = found
        .filter(|account| account.left_s() > 0)
        .ok_or_else(|| AccountError {
            fault: ErrorCategory::LeaseOver,
            ..AccountError::new(format!("lease {id} is over"), "start the program again")
        })?;
    check_holder(&account, holder)?;
    Ok(account)
}

fn check_holder(account: &Account, holder: &Holder) -> Result<(), AccountError> {
    match account.holder().is_some_and(|actual| actual.is(holder)) {
        true => Ok(()),
        false => Err(AccountError {
            fault: ErrorCategory::LeaseOver,
            ..AccountError::new(
                format!("lease {} has another holder or role", account.id),
                "symbolon lease list",
            )
        }),
    }
}

/// Returns the error for a role that names a nonexistent account.
pub(crate) fn no_account(address: &Address, like: &str) -> AccountError {
    AccountError::new(
        format!("{address} has no account {like}, whose rights leases are to get"),
        "name another with symbolon lease add --like; or make it, and run the same symbolon database add again",
    )
}
