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
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::limits::{IDLE_MAX, RETRY_EVERY, ROLE_PROBLEM_REPORTED_FOR, SESSIONS_MAX};
use crate::line;
use crate::messages::{Listed, Listing};
use crate::records::told;

pub(crate) struct ServedDatabase {
    pub(crate) name: String,
    login: Mutex<CurrentRecord>,
    /// The idle sessions, each with the time of its last use.
    idle: Mutex<Vec<(Instant, LeaseSession)>>,
    session_permits: Semaphore,
    pub(crate) last_seen: Mutex<DatabaseReport>,
}

/// The current version of the database's record, which holds the managing account's credentials.
struct CurrentRecord {
    version: u64,
    record: Arc<Database>,
    /// When and how the server last rejected the credentials. Each attempt brings the managing account closer to being
    /// locked.
    login_failure: Option<(Instant, AccountError)>,
}

impl ServedDatabase {
    pub(crate) fn new(name: &str, version: u64, record: Database) -> Self {
        Self {
            name: name.to_owned(),
            login: Mutex::new(CurrentRecord {
                version,
                record: Arc::new(record),
                login_failure: None,
            }),
            idle: Mutex::default(),
            session_permits: Semaphore::new(SESSIONS_MAX),
            last_seen: Mutex::default(),
        }
    }

    /// Switches to another version of the record. Idle sessions are closed, because only new sessions have the
    /// privileges that came with it.
    pub(crate) fn update(&self, version: u64, record: Database) {
        let mut login = self.login.lock();
        if login.version != version {
            *login = CurrentRecord {
                version,
                record: Arc::new(record),
                login_failure: None,
            };
            self.idle.lock().clear();
            // `database add` has run again, which is the remedy for missing privileges.
            self.last_seen.lock().role_problems.clear();
        }
    }

    pub(crate) fn record(&self) -> Arc<Database> {
        Arc::clone(&self.login.lock().record)
    }

    /// Waits for a free session and runs `call` in it. Fails when the deadline `until` passes.
    pub(crate) async fn run_queued<A: Sync, T>(
        &self,
        until: Instant,
        arguments: &A,
        call: impl for<'a> Fn(&'a mut LeaseSession, &'a A) -> BoxFuture<'a, Result<T, AccountError>>,
    ) -> Result<T, Error> {
        let overloaded =
            |_| Error::new(Code::Overloaded, format!("too many programs wait for {}", self.name)).next("try again");
        let _permit = timeout_at(until, self.session_permits.acquire())
            .await
            .map_err(overloaded)?;
        self.run_unqueued(until, arguments, call).await
    }

    /// Runs `call` in a session without waiting behind requests. The sweeper calls this directly.
    pub(crate) async fn run_unqueued<A: Sync, T>(
        &self,
        until: Instant,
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
        let version = self.login.lock().version;
        let mut pooled = self.take_idle();
        loop {
            let is_new = pooled.is_none();
            let mut lender = match pooled.take() {
                Some(lender) => lender,
                None => timeout_at(until, self.log_in())
                    .await
                    .map_err(|_| timed_out())?
                    .map_err(told)?,
            };
            // This process may have been stopped since it checked the voucher.
            if Instant::now() >= until {
                return Err(timed_out());
            }
            match timeout_at(until, call(&mut lender, arguments))
                .await
                .map_err(|_| timed_out())?
            {
                // The server may have restarted since the session's last use.
                Err(error) if !error.is_final() && !is_new => {}
                result => {
                    if self.login.lock().version == version {
                        self.idle.lock().push((Instant::now(), lender));
                    }
                    return result.map_err(told);
                }
            }
        }
    }

    fn take_idle(&self) -> Option<LeaseSession> {
        let mut idle = self.idle.lock();
        idle.retain(|(since, _)| since.elapsed() < IDLE_MAX);
        idle.pop().map(|(_, lender)| lender)
    }

    async fn log_in(&self) -> Result<LeaseSession, AccountError> {
        let login_failure = self.login.lock().login_failure.clone();
        if let Some((_, trouble)) = login_failure.filter(|(since, _)| since.elapsed() < RETRY_EVERY) {
            return Err(trouble);
        }
        let record = self.record();
        LeaseSession::log_in(&self.name, &record, &record.address)
            .await
            .inspect_err(|error| {
                let mut login = self.login.lock();
                if error.is_manager_login_rejected() && Arc::ptr_eq(&login.record, &record) {
                    login.login_failure = Some((Instant::now(), error.clone()));
                }
            })
    }
}

/// The last known state of a database's leases. It is used only for reports.
#[derive(Default)]
pub(crate) struct DatabaseReport {
    pub(crate) accounts: Vec<Account>,
    at: Option<Instant>,
    /// The reason why the accounts cannot be listed now.
    pub(crate) list_error: Option<String>,
    /// The reason why sessions on a replica cannot be terminated.
    pub(crate) replicas: Option<String>,
    /// The accounts that could not be locked or dropped, each with the time of the last attempt and the error.
    pub(crate) stuck: BTreeMap<Id, (Instant, String)>,
    /// For each role, when its latest lease failed or lacked privileges, and why.
    role_problems: BTreeMap<String, (Instant, String)>,
    /// The number of leases that this process has created.
    pub(crate) begun: u64,
}

impl DatabaseReport {
    pub(crate) fn note(&mut self, listing: Result<Vec<Account>, Error>) {
        self.list_error = listing.as_ref().err().map(line);
        if let Ok(accounts) = listing {
            let existing: BTreeSet<&Id> = accounts.iter().map(|account| &account.id).collect();
            self.stuck.retain(|id, _| existing.contains(id));
            (self.accounts, self.at) = (accounts, Some(Instant::now()));
        }
    }

    /// Records the problem with the latest lease of a role, or clears it.
    pub(crate) fn note_role(&mut self, role: &str, problem: Option<String>) {
        match problem {
            Some(problem) => self.role_problems.insert(role.to_owned(), (Instant::now(), problem)),
            None => self.role_problems.remove(role),
        };
    }

    /// Records whether locking or dropping an account succeeded.
    pub(crate) fn record_outcome(&mut self, id: &Id, result: &Result<(), Error>) {
        match result {
            Ok(()) => self.stuck.remove(id),
            Err(error) => self.stuck.insert(id.clone(), (Instant::now(), line(error))),
        };
    }

    pub(crate) fn listing(&self) -> Listing {
        let since_s = self.at.map_or(0, |at| at.elapsed().as_secs());
        let listed = |account: &Account| {
            let left_s = account.left_s().saturating_sub(since_s);
            let (role, holder) = account.holder().map_or_else(
                || ("unknown".to_owned(), String::new()),
                |holder| (holder.role, holder.name),
            );
            let stuck = self.stuck.get(&account.id).map(|(_, reason)| reason);
            Listed {
                id: account.id.to_string(),
                role,
                holder,
                account: account.name.clone(),
                left_s,
                sessions: account.sessions,
                stuck: self.list_error.as_ref().filter(|_| left_s == 0).or(stuck).cloned(),
            }
        };
        Listing {
            leases: self.accounts.iter().map(listed).collect(),
            trouble: self.list_error.clone(),
        }
    }

    /// Returns the most important warning for operators, if there is one.
    pub(crate) fn warning(&self, database: &str) -> Option<String> {
        let list_error = self
            .list_error
            .as_ref()
            .map(|reason| format!("cannot make or drop accounts of leases on {database}: {reason}"));
        let stuck = self.stuck.first_key_value().map(|(id, (_, reason))| {
            let others = if self.stuck.len() > 1 { " and others" } else { "" };
            format!("cannot drop the account of lease {id}{others} on {database}: {reason}")
        });
        let replicas = self
            .replicas
            .as_ref()
            .map(|reason| format!("cannot end leases on a replica of {database}: {reason}"));
        let mut role_problems = self.role_problems.values();
        let role = role_problems.find(|(since, _)| since.elapsed() < ROLE_PROBLEM_REPORTED_FOR);
        list_error
            .or(stuck)
            .or(replicas)
            .or(role.map(|(_, problem)| problem.clone()))
    }
}
