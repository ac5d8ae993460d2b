//! Accounts that exist only while a program runs (docs/contributing/design/leases.md).
//!
//! The server stores all state of a lease. Each call here may be interrupted after any statement, run twice, or run
//! concurrently with the same call of another process. No statement unlocks a locked account, however late it arrives.

mod account;

use std::time::Duration;

use async_trait::async_trait;
use tokio::time::sleep;

pub use account::{Account, Holder};
pub(crate) use account::{LeaseMetadata, is_lease};
pub use symbolon_credentials::lease::{AccountOptions, Id, SetRole};

use crate::address::Address;
use crate::managed::log_in_as_manager;
use crate::password::Password;
use crate::records::Database;
use crate::server::{Server, log_in, verify_password};
use crate::{AccountError, ErrorCategory};

/// The maximum skew of a server's clock when a lease is created, in seconds. Correcting the clock shifts the expiry of
/// all leases by as much.
const CLOCK_SKEW_S_MAX: u64 = 300;
/// The maximum number of attempts to lock a lease's database account and terminate its sessions. The pause between
/// attempts grows by [`BACKOFF_STEP`] each time.
const ATTEMPTS_MAX: u32 = 16;
const BACKOFF_STEP: Duration = Duration::from_millis(10);

/// The parameters of a lease that is to be created.
#[derive(Debug)]
pub struct NewLease<'a> {
    /// The lease's id.
    pub id: &'a Id,
    /// The principal that will hold the lease.
    pub holder: &'a Holder,
    /// The name of the existing database account whose privileges the lease gets.
    pub like: &'a str,
    /// The password of the new account.
    pub password: &'a Password,
    /// The initial TTL, in seconds.
    pub ttl_s: u64,
    /// The cluster's time, in seconds since 1970.
    pub now_s: u64,
    /// The settings for TLS and for `SET ROLE` with which the account is created.
    pub options: AccountOptions,
}

/// The result of creating a lease's account.
#[derive(Debug)]
pub struct CreatedLease {
    /// The lease's database account.
    pub account: Account,
    /// One error for each privilege that the lease should have but lacks, because the gateway's own database account
    /// may not grant it.
    pub missing_privileges: Vec<AccountError>,
}

/// The lease operations that each kind of server implements.
#[async_trait]
pub trait Leases {
    /// Prepares a new database session for the other methods of this trait.
    async fn prepare(&mut self) -> Result<(), AccountError>;

    /// Returns whether an account can create other accounts, directly or through a role. A lease with this privilege
    /// could outlive its TTL.
    async fn has_admin_rights(&mut self, account: &str) -> Result<bool, AccountError>;

    /// Checks that lease accounts can get the same privileges as the existing account `like`, and prepares the database
    /// server for such leases. Returns warnings.
    async fn check_leasable(&mut self, like: &str) -> Result<Vec<String>, AccountError>;

    /// Returns the server's time in seconds since 1970, and the account of the lease `id`, or the accounts of all
    /// leases if `id` is `None`.
    async fn leases(&mut self, id: Option<&Id>) -> Result<(u64, Vec<Account>), AccountError>;

    /// Creates a lease's account, and stores with it who holds the lease and that it expires at `end_s`. It never gives
    /// access to an existing account.
    async fn create(&mut self, new: &NewLease<'_>, end_s: u64) -> Result<(), AccountError>;

    /// Grants a new account the privileges that it still lacks. Returns an error for each privilege that could not be
    /// granted. Fails if a restriction cannot be applied.
    async fn grant_privileges(
        &mut self,
        account: &Account,
        new: &NewLease<'_>,
    ) -> Result<Vec<AccountError>, AccountError>;

    /// Sets the account's expiry time to `end_s`, in seconds since 1970.
    async fn extend(&mut self, account: &Account, end_s: u64) -> Result<(), AccountError>;

    /// Locks an account, and records when its lease ended.
    async fn lock_account(&mut self, account: &Account, at_s: u64) -> Result<(), AccountError>;

    /// Obtains the privilege to terminate an account's sessions, on this server and on replicas.
    async fn acquire_terminate_privilege(&mut self, _: &Account) -> Result<(), AccountError> {
        Ok(())
    }

    /// Terminates an account's sessions on this server.
    async fn disconnect(&mut self, account: &Account) -> Result<(), AccountError>;

    /// Transfers the objects that a locked lease account owns to the account whose privileges the lease had.
    async fn transfer_objects(&mut self, _: &Account) -> Result<(), AccountError> {
        Ok(())
    }

    /// Drops an account, but keeps the objects that it created.
    async fn remove(&mut self, account: &Account) -> Result<(), AccountError>;

    /// Copies the account of one lease, or of all leases, to replicas that do not replicate accounts themselves.
    async fn sync_replicas(&mut self, _: Option<&Id>) -> Result<(), AccountError> {
        Ok(())
    }
}

/// A database session that creates, renews and revokes leases. It is logged in as the managing account, with which the
/// gateway changes other accounts.
pub struct LeaseSession {
    server: Box<dyn Server>,
    address: Address,
}

impl LeaseSession {
    /// Logs in to the database `name` as its managing account, with which the gateway changes other accounts. `address`
    /// is the database's own address or that of a replica.
    pub async fn log_in(name: &str, database: &Database, address: &Address) -> Result<Self, AccountError> {
        let mut server = log_in_as_manager(name, database, address).await?;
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

    /// Creates a lease's account. If the same principal has requested this lease before, completes the existing account
    /// instead.
    pub async fn create(&mut self, lease: &NewLease<'_>) -> Result<CreatedLease, AccountError> {
        self.reject_admin(lease.like).await?;
        let (now_s, mut existing) = self.server.leases(Some(lease.id)).await?;
        self.check_clock(now_s, lease.now_s)?;
        let mut existing = existing.pop();
        if existing.is_none() {
            let create_result = self.server.create(lease, now_s + lease.ttl_s).await;
            existing = self.find(lease.id).await?;
            // If the account has a holder, the error only means that another process created it first.
            if existing.as_ref().and_then(Account::holder).is_none() {
                create_result?;
            }
        }

        let account = require_held(existing, lease.id, lease.holder)?;
        let missing = self.server.grant_privileges(&account, lease).await?;
        self.server.sync_replicas(Some(lease.id)).await?;
        Ok(CreatedLease {
            account,
            missing_privileges: missing,
        })
    }

    async fn reject_admin(&mut self, like: &str) -> Result<(), AccountError> {
        match self.server.has_admin_rights(like).await? {
            true => Err(AccountError::new(
                format!("{like} is an admin of the server, so its leases could outlive their TTL"),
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
        Err(AccountError::new(message, "set that server's clock (NTP)")
            .because("leases expire according to that clock"))
    }

    /// Extends the lease to `ttl_s` seconds from now, unless it already expires later. Returns the remaining seconds.
    /// Fails if the lease has expired or was revoked.
    pub async fn renew(&mut self, id: &Id, holder: &Holder, ttl_s: u64) -> Result<u64, AccountError> {
        let account = require_held(self.find(id).await?, id, holder)?;
        // A lease inherits what its role's account, or a role of that account, is granted later.
        if self.server.has_admin_rights(&account.name).await? {
            self.revoke(id, None).await?;
            let message = format!("lease {id} was revoked, because its role has become an admin of the server");
            return Err(AccountError {
                category: ErrorCategory::LeaseOver,
                ..AccountError::new(
                    message,
                    "revoke these rights, and look for accounts that the lease has created",
                )
            });
        }
        let end_s = account.now_s + ttl_s;
        if account.metadata.end < Some(end_s) {
            self.server.extend(&account, end_s).await?;
        }
        Ok(ttl_s.max(account.remaining_s()))
    }

    /// Revokes the lease `id`: locks its account and terminates all its sessions. If `holder` is given, the lease must
    /// belong to that principal.
    pub async fn revoke(&mut self, id: &Id, holder: Option<&Holder>) -> Result<(), AccountError> {
        let mut last_result = Ok(());
        for attempt in 0..ATTEMPTS_MAX {
            let Some(account) = self.find(id).await? else {
                return Ok(());
            };
            holder.map_or(Ok(()), |holder| check_holder(&account, holder))?;
            if account.locked_for_s().is_some() {
                // The next program may need the tables immediately. If this fails, `remove` tries again and reports the
                // error.
                let _ = self.server.transfer_objects(&account).await;
                return self.server.sync_replicas(Some(id)).await;
            }
            // Another process may be doing the same, or a session may block the account's row. The next attempt sees
            // the result.
            last_result = match account.is_unlocked || account.metadata.shut.is_none() {
                true => self.server.lock_account(&account, account.effective_end_s()).await,
                false => Ok(()),
            };
            if account.sessions > 0 {
                last_result = last_result.and(self.server.acquire_terminate_privilege(&account).await);
                last_result = last_result.and(self.server.disconnect(&account).await);
            }
            if attempt > 0 {
                sleep(BACKOFF_STEP * attempt).await;
            }
        }
        last_result?;
        let message = format!("sessions of lease {id} on {} could not be terminated", self.address);
        Err(AccountError::new(
            message,
            "the server may be rolling back their work; the gateway will retry",
        ))
    }

    /// Drops the database account of the lease `id` if it has been locked for `retention_s` seconds. Until then, the
    /// locked account prevents reuse of its name.
    pub async fn remove(&mut self, id: &Id, retention_s: u64) -> Result<(), AccountError> {
        let account = self.find(id).await?;
        let Some(account) = account.filter(|account| account.locked_for_s() >= Some(retention_s)) else {
            return Ok(());
        };
        match self.server.remove(&account).await {
            Err(_) if self.find(id).await?.is_none() => Ok(()),
            result => result,
        }
    }

    /// Copies the accounts of all leases to replicas that do not replicate accounts themselves.
    pub async fn sync_replicas(&mut self) -> Result<(), AccountError> {
        self.server.sync_replicas(None).await
    }

    /// Terminates the sessions that the locked accounts of leases still have on a database replica.
    pub async fn terminate_replica_sessions(&mut self, replica: &mut Self) -> Result<(), AccountError> {
        for replica_account in replica
            .list()
            .await?
            .iter()
            .filter(|replica_account| replica_account.sessions > 0)
        {
            if self
                .find(&replica_account.id)
                .await?
                .is_none_or(|primary_account| primary_account.is_unlocked)
            {
                continue;
            }
            self.server.acquire_terminate_privilege(replica_account).await?;
            // The privilege reaches the replica a moment later.
            let mut attempt = 0;
            while let Err(error) = replica.server.disconnect(replica_account).await {
                attempt += 1;
                if attempt == ATTEMPTS_MAX {
                    return Err(error);
                }
                sleep(BACKOFF_STEP * attempt).await;
            }
        }
        Ok(())
    }

    /// Tests that a lease with these parameters works: creates it, logs in with it at `address` as a program would, and
    /// drops it. Returns warnings.
    pub async fn test_role(&mut self, lease: &NewLease<'_>, address: &Address) -> Result<Vec<String>, AccountError> {
        self.reject_admin(lease.like).await?;
        let mut warnings = self.server.check_leasable(lease.like).await?;
        let login_result = match self.create(lease).await {
            Ok(CreatedLease {
                account,
                missing_privileges: mut missing,
            }) => match missing.pop() {
                Some(privilege) => Err(privilege),
                None if *address == self.address => log_in(address, &account.name, lease.password).await.map(drop),
                None => verify_password(address, &account.name, lease.password).await,
            },
            Err(error) => Err(error),
        };
        let revoke_result = self.revoke(lease.id, None).await;
        let remove_result = self.remove(lease.id, 0).await;
        match login_result {
            // On MySQL, `like` may be tied to the hosts or certificates of its programs.
            Err(error) if error.category == ErrorCategory::Login => warnings.push(format!(
                "{address} rejects logins of leases from this machine: try a machine from which {} may log in. \
                 If the server requires client certificates, this is expected",
                lease.like
            )),
            Err(error) if error.category == ErrorCategory::ClientCertificate => warnings.push(format!(
                "{address} requires a client certificate from these leases, so their password was not tested. \
                 Programs need symbolon run --cert"
            )),
            login_result => login_result?,
        }
        revoke_result.and(remove_result).map(|()| warnings)
    }
}

/// Returns the account of the lease `id`. Fails unless the lease is still active and belongs to the principal `holder`.
fn require_held(account: Option<Account>, id: &Id, holder: &Holder) -> Result<Account, AccountError> {
    let account = account
        .filter(|account| account.remaining_s() > 0)
        .ok_or_else(|| AccountError {
            category: ErrorCategory::LeaseOver,
            ..AccountError::new(format!("lease {id} has ended"), "start the program again")
        })?;
    check_holder(&account, holder)?;
    Ok(account)
}

fn check_holder(account: &Account, holder: &Holder) -> Result<(), AccountError> {
    match account.holder().is_some_and(|actual| actual.is_same_holder(holder)) {
        true => Ok(()),
        false => Err(AccountError {
            category: ErrorCategory::LeaseOver,
            ..AccountError::new(
                format!(
                    "lease {} has a different holder or role, or its holder has another key",
                    account.id
                ),
                "symbolon lease list",
            )
        }),
    }
}

/// Returns the error that the database account `like` does not exist. It is the account whose privileges a lease should
/// get.
pub(crate) fn missing_account_error(address: &Address, like: &str) -> AccountError {
    AccountError::new(
        format!("{address} has no account {like}, whose privileges the leases should get"),
        "name another with symbolon lease add --like; or create it, and run the same symbolon database add again",
    )
}
