//! A primary server and its replicas, each with a session of the managing account.

use tokio::time::{Instant, sleep};

use crate::address::Address;
use crate::password::Password;
use crate::records::Database;
use crate::server::{POLL_INTERVAL, SERVER_TIMEOUT, Server, log_in, verify_password};
use crate::{AccountError, ErrorCategory};

type Replica = (Address, Box<dyn Server>);

pub(crate) struct ManagedServers {
    /// The primary, on which changes are made.
    pub(crate) primary: Box<dyn Server>,
    /// A session on each configured database replica, or the error from logging in to it. These are the replicas that
    /// the primary server does not report itself. An unreachable replica blocks only the steps that depend on it.
    replicas: Vec<Result<Replica, AccountError>>,
}

impl ManagedServers {
    pub(crate) async fn log_in(name: &str, database: &Database) -> Result<Self, AccountError> {
        let server = log_in_as_manager(name, database, &database.address).await?;
        let mut replicas = Vec::new();
        for address in &database.replicas {
            let session = log_in_as_manager(name, database, address).await;
            replicas.push(session.map(|server| (address.clone(), server)));
        }
        Ok(Self {
            primary: server,
            replicas,
        })
    }

    /// Lists the sessions of an account, with one line for each program and host.
    pub(crate) async fn sessions(&mut self, account: &str) -> Result<Vec<String>, AccountError> {
        let mut sessions = self.primary.sessions(account).await?;
        for replica in &mut self.replicas {
            match replica {
                Ok((_, server)) => sessions.extend(server.sessions(account).await?),
                Err(error) => return Err(replica_unavailable_error(error)),
            }
        }
        Ok(sessions)
    }

    /// Waits until the database's replicas also accept the new password of `account`, because programs would use it
    /// there immediately.
    pub(crate) async fn verify_password_on_replicas(
        &mut self,
        account: &str,
        password: &Password,
    ) -> Result<(), AccountError> {
        for (address, _) in self.replicas.iter_mut().flatten() {
            wait_for_password(address, account, password).await?;
        }
        Ok(())
    }

    /// Terminates an account's sessions and invalidates its password. Returns `Ok(Some(error))` if this failed only on
    /// a replica.
    pub(crate) async fn revoke_access(&mut self, account: &str) -> Result<Option<AccountError>, AccountError> {
        let password = Password::random();
        self.primary.revoke_access(account, &password).await?;
        let mut replica_error = None;
        for replica in &mut self.replicas {
            let result = match replica {
                Ok((address, server)) => {
                    // Until the replica has the new password, the old one still works there. A locked account has no
                    // password.
                    let _ = wait_for_password(address, account, &password).await;
                    server.terminate_sessions(account, &password).await
                }
                Err(error) => Err(replica_unavailable_error(error)),
            };
            replica_error = replica_error.or(result.err());
        }
        Ok(replica_error)
    }
}

/// Waits until a replica accepts a password, which it receives a moment later than its primary.
async fn wait_for_password(address: &Address, account: &str, password: &Password) -> Result<(), AccountError> {
    let deadline = Instant::now() + SERVER_TIMEOUT;
    loop {
        match verify_password(address, account, password).await {
            Err(error) if error.category == ErrorCategory::Login && Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await
            }
            Err(error) if error.category == ErrorCategory::Login => {
                let message = format!(
                    "{address} has not received the new password of {account} after {} s",
                    SERVER_TIMEOUT.as_secs()
                );
                let next = "check that it still replicates from its primary; the next run continues. If it is permanently gone: the same \
                            symbolon database add with --replica none";
                return Err(AccountError::new(message, next));
            }
            result => return result,
        }
    }
}

fn replica_unavailable_error(error: &AccountError) -> AccountError {
    AccountError {
        next_step: "if it is permanently gone: the same symbolon database add with --replica none".to_owned(),
        ..error.clone()
    }
    .because("programs may use the account on this replica")
}

/// Logs in to `address` as the database's managing account, with which Symbolon changes other accounts. If the password
/// is rejected, tries the new one from an unfinished password change.
pub(crate) async fn log_in_as_manager(
    name: &str,
    database: &Database,
    address: &Address,
) -> Result<Box<dyn Server>, AccountError> {
    let mut session = log_in(address, &database.user, &database.password).await;
    if let (Err(error), Some(next_password)) = (&session, &database.next)
        && error.is_login_failure()
    {
        session = log_in(address, &database.user, next_password).await;
    }
    session.map_err(|error| match error.is_login_failure() {
        true => AccountError {
            next_step: format!("it is our own account there: run the same symbolon database add {name} again"),
            category: ErrorCategory::ManagerLogin,
            ..error
        },
        false => error,
    })
}
