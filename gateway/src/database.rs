//! A database that a gateway serves: its session pool and its last known state. Databases share nothing, so none can
//! block another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use symbolon_accounts::AccountError;
use symbolon_accounts::lease::{Account, Id, LeaseSession};
use symbolon_accounts::records::Database;
use symbolon_client::{Code, Error};
use symbolon_leases::messages::{LeaseListing, LeaseSummary};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::error_line;
use crate::limits::{RETRY_INTERVAL, ROLE_WARNING_DURATION, SESSION_IDLE_MAX, SESSIONS_MAX};
use crate::records::from_account_error;

/// A database that this gateway serves, with its pool of sessions.
pub(crate) struct ServedDatabase {
    pub(crate) name: String,
    current: Mutex<CurrentRecord>,
    /// The pool of idle connections to the database server, each with the time of its last use.
    idle_sessions: Mutex<Vec<(Instant, LeaseSession)>>,
    session_permits: Semaphore,
    pub(crate) report: Mutex<DatabaseReport>,
}

/// The latest version of a database's stored settings, which include the credentials with which the gateway logs in.
struct CurrentRecord {
    version: u64,
    record: Arc<Database>,
    /// When and how the database server last rejected the gateway's credentials. Each attempt brings the gateway's
    /// account closer to being locked.
    login_failure: Option<(Instant, AccountError)>,
}

fn is_same_record(first: &Database, second: &Database) -> bool {
    let Database {
        address,
        user,
        password,
        next,
        replicas,
    } = first;
    (address, user, replicas) == (&second.address, &second.user, &second.replicas)
        && password.expose() == second.password.expose()
        && next.as_ref().map(|next| next.expose()) == second.next.as_ref().map(|next| next.expose())
}

impl ServedDatabase {
    pub(crate) fn new(name: &str, version: u64, record: Database) -> Self {
        Self {
            name: name.to_owned(),
            current: Mutex::new(CurrentRecord {
                version,
                record: Arc::new(record),
                login_failure: None,
            }),
            idle_sessions: Mutex::default(),
            session_permits: Semaphore::new(SESSIONS_MAX),
            report: Mutex::default(),
        }
    }

    /// Switches to another version of the database's stored address and credentials. Idle sessions are closed, because
    /// only new sessions have the privileges that were granted with that version.
    pub(crate) fn update(&self, version: u64, record: Database) {
        let mut current = self.current.lock();
        // A restored cluster uses version numbers again.
        if current.version != version || !is_same_record(&current.record, &record) {
            *current = CurrentRecord {
                version,
                record: Arc::new(record),
                login_failure: None,
            };
            self.idle_sessions.lock().clear();
            // `database add` has run again, which is the remedy for missing privileges.
            self.report.lock().role_problems.clear();
        }
    }

    pub(crate) fn record(&self) -> Arc<Database> {
        Arc::clone(&self.current.lock().record)
    }

    /// Waits for a free database session and runs `call` in it. Fails when `deadline` passes.
    pub(crate) async fn run_queued<A: Sync, T>(
        &self,
        deadline: Instant,
        arguments: &A,
        call: impl for<'a> Fn(&'a mut LeaseSession, &'a A) -> BoxFuture<'a, Result<T, AccountError>>,
    ) -> Result<T, Error> {
        let overloaded = |_| {
            Error::new(
                Code::Overloaded,
                format!("too many programs are waiting for {}", self.name),
            )
            .next("try again")
        };
        let _permit = timeout_at(deadline, self.session_permits.acquire())
            .await
            .map_err(overloaded)?;
        self.run_unqueued(deadline, arguments, call).await
    }

    /// Runs `call` in a database session without waiting in the queue of requests. The task that revokes expired leases
    /// calls this directly.
    pub(crate) async fn run_unqueued<A: Sync, T>(
        &self,
        deadline: Instant,
        arguments: &A,
        call: impl for<'a> Fn(&'a mut LeaseSession, &'a A) -> BoxFuture<'a, Result<T, AccountError>>,
    ) -> Result<T, Error> {
        let timed_out = || {
            Error::new(
                Code::Timeout,
                format!("{} does not answer the gateway in time", self.record().address),
            )
            .next("check that server")
        };
        let record = self.record();
        let mut pooled = self.take_idle();
        loop {
            let is_new = pooled.is_none();
            let mut session = match pooled.take() {
                Some(session) => session,
                None => timeout_at(deadline, self.log_in())
                    .await
                    .map_err(|_| timed_out())?
                    .map_err(from_account_error)?,
            };
            // This process may have been stopped since it checked the voucher.
            if Instant::now() >= deadline {
                return Err(timed_out());
            }
            match timeout_at(deadline, call(&mut session, arguments))
                .await
                .map_err(|_| timed_out())?
            {
                // The server may have restarted since the session's last use.
                Err(error) if !error.is_final() && !is_new => {}
                result => {
                    if Arc::ptr_eq(&self.record(), &record) {
                        self.idle_sessions.lock().push((Instant::now(), session));
                    }
                    return result.map_err(from_account_error);
                }
            }
        }
    }

    fn take_idle(&self) -> Option<LeaseSession> {
        let mut idle = self.idle_sessions.lock();
        idle.retain(|(last_used, _)| last_used.elapsed() < SESSION_IDLE_MAX);
        idle.pop().map(|(_, session)| session)
    }

    async fn log_in(&self) -> Result<LeaseSession, AccountError> {
        let login_failure = self.current.lock().login_failure.clone();
        if let Some((_, error)) = login_failure.filter(|(failed_at, _)| failed_at.elapsed() < RETRY_INTERVAL) {
            return Err(error);
        }
        let record = self.record();
        LeaseSession::log_in(&self.name, &record, &record.address)
            .await
            .inspect_err(|error| {
                let mut current = self.current.lock();
                if error.is_manager_login_rejected() && Arc::ptr_eq(&current.record, &record) {
                    current.login_failure = Some((Instant::now(), error.clone()));
                }
            })
    }
}

/// The last known state of a database's leases. It is used only for reports.
#[derive(Default)]
pub(crate) struct DatabaseReport {
    pub(crate) accounts: Vec<Account>,
    listed_at: Option<Instant>,
    /// The reason why the accounts cannot be listed now.
    pub(crate) list_error: Option<String>,
    /// The reason why sessions on a replica cannot be terminated.
    pub(crate) replica_error: Option<String>,
    /// The accounts that could not be locked or dropped, each with the time of the last attempt and the error.
    pub(crate) stuck_accounts: BTreeMap<Id, (Instant, String)>,
    /// For each lease role, the time at which its latest lease failed or lacked privileges, and the reason.
    role_problems: BTreeMap<String, (Instant, String)>,
    /// The number of leases that this process has created.
    pub(crate) leases_created: u64,
}

impl DatabaseReport {
    pub(crate) fn record_listing(&mut self, listing: Result<Vec<Account>, Error>) {
        self.list_error = listing.as_ref().err().map(error_line);
        if let Ok(accounts) = listing {
            let existing: BTreeSet<&Id> = accounts.iter().map(|account| &account.id).collect();
            self.stuck_accounts.retain(|id, _| existing.contains(id));
            (self.accounts, self.listed_at) = (accounts, Some(Instant::now()));
        }
    }

    /// Records the problem with the latest lease of a role, or clears it.
    pub(crate) fn record_role_problem(&mut self, role: &str, problem: Option<String>) {
        match problem {
            Some(problem) => self.role_problems.insert(role.to_owned(), (Instant::now(), problem)),
            None => self.role_problems.remove(role),
        };
    }

    /// Records whether locking or dropping the database account of the lease `id` succeeded.
    pub(crate) fn record_outcome(&mut self, id: &Id, result: &Result<(), Error>) {
        match result {
            Ok(()) => self.stuck_accounts.remove(id),
            Err(error) => self
                .stuck_accounts
                .insert(id.clone(), (Instant::now(), error_line(error))),
        };
    }

    pub(crate) fn listing(&self) -> LeaseListing {
        let age_s = self.listed_at.map_or(0, |listed_at| listed_at.elapsed().as_secs());
        let summarize = |account: &Account| {
            let left_s = account.remaining_s().saturating_sub(age_s);
            let (role, holder) = account.holder().map_or_else(
                || ("unknown".to_owned(), String::new()),
                |holder| (holder.role, holder.name),
            );
            let stuck = self.stuck_accounts.get(&account.id).map(|(_, reason)| reason);
            LeaseSummary {
                id: account.id.to_string(),
                role,
                holder,
                account: account.name.clone(),
                left_s,
                sessions: account.sessions,
                stuck: self.list_error.as_ref().filter(|_| left_s == 0).or(stuck).cloned(),
            }
        };
        LeaseListing {
            leases: self.accounts.iter().map(summarize).collect(),
            trouble: self.list_error.clone(),
        }
    }

    /// Returns the most important warning for operators, if there is one.
    pub(crate) fn warning(&self, database: &str) -> Option<String> {
        let list_error = self
            .list_error
            .as_ref()
            .map(|reason| format!("cannot create or drop lease accounts on {database}: {reason}"));
        let stuck = self.stuck_accounts.first_key_value().map(|(id, (_, reason))| {
            let others = if self.stuck_accounts.len() > 1 {
                " and others"
            } else {
                ""
            };
            format!("cannot drop the account of lease {id}{others} on {database}: {reason}")
        });
        let replicas = self
            .replica_error
            .as_ref()
            .map(|reason| format!("cannot revoke leases on a replica of {database}: {reason}"));
        let mut role_problems = self.role_problems.values();
        let role = role_problems.find(|(recorded_at, _)| recorded_at.elapsed() < ROLE_WARNING_DURATION);
        list_error
            .or(stuck)
            .or(replicas)
            .or(role.map(|(_, problem)| problem.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_version_with_another_address_replaces_the_record() {
        let record = |host: &str| -> Database {
            let address =
                serde_json::json!({"kind": "postgres", "host": host, "port": 5432, "name": "shop", "tls": true});
            serde_json::from_value(serde_json::json!({"address": address, "user": "admin", "password": "same"}))
                .unwrap()
        };
        let database = ServedDatabase::new("main", 2, record("first"));
        database.update(2, record("second"));
        assert_eq!(database.record().address.host, "second");
    }
}
