//! Revokes expired leases, whichever gateway created them, and drops their accounts.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use symbolon_accounts::lease::{Account, Holder, Id, LeaseSession};
use symbolon_client::Error;
use symbolon_crypto::enc::sha256;
use symbolon_leases::roles::database_leases_path;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use crate::daemon::Gateway;
use crate::database::ServedDatabase;
use crate::error_line;
use crate::handlers::short_fingerprint;
use crate::limits::{ACCOUNT_RETENTION_S, DATABASE_TIMEOUT, DEPENDENCY_TIMEOUT, RETRY_INTERVAL, SWEEP_INTERVAL};

/// Revokes the expired leases of one database and drops their accounts, in an endless loop. Dropping accounts can take
/// long, so it runs concurrently with locking them, which is urgent.
pub(crate) async fn sweep(gateway: Arc<Gateway>, served: Arc<ServedDatabase>) -> Infallible {
    let sweep_finished = Notify::new();
    let lock_loop = async {
        let mut incomplete = BTreeSet::new();
        loop {
            let next_sweep = lock_expired(&gateway, &served, &mut incomplete).await;
            sweep_finished.notify_one();
            sleep_until(next_sweep).await;
        }
    };
    let cleanup_loop = async {
        loop {
            sweep_finished.notified().await;
            if served.report.lock().list_error.is_none() {
                let result = revoke_on_replicas(&served).await;
                served.report.lock().replica_error = result.as_ref().err().map(error_line);
                drop_locked_accounts(&served).await;
            }
            let warning = served.report.lock().warning(&served.name);
            gateway.report_warning(&served.name, warning).await;
        }
    };
    tokio::select! { never = lock_loop => never, never = cleanup_loop => never }
}

/// Locks the database accounts whose leases have expired or whose principals have lost access. Returns the time at
/// which to check again.
async fn lock_expired(gateway: &Gateway, served: &ServedDatabase, incomplete: &mut BTreeSet<Id>) -> Instant {
    let started = Instant::now();
    let listing = served
        .run_unqueued(started + DATABASE_TIMEOUT, &(), |session, ()| Box::pin(session.list()))
        .await;
    let mut open_accounts = listing.clone().unwrap_or_default();
    served.report.lock().record_listing(listing);
    open_accounts.retain(|account| account.locked_for_s().is_none());

    let (expired, active): (Vec<_>, Vec<_>) = open_accounts
        .into_iter()
        .partition(|account| account.remaining_s() == 0 || account.holder().is_none());
    let seen_before = std::mem::take(incomplete);
    for account in expired {
        // Another gateway may be creating the account right now.
        if account.holder().is_some() || seen_before.contains(&account.id) {
            revoke_lease(served, &account.id).await;
        } else {
            incomplete.insert(account.id);
        }
    }

    let remaining_ttls = active.iter().map(|account| Duration::from_secs(account.remaining_s()));
    let next_sweep = started + remaining_ttls.fold(SWEEP_INTERVAL, Duration::min);
    for account in orphaned_accounts(gateway, &served.name, active).await {
        revoke_lease(served, &account.id).await;
    }
    next_sweep
}

async fn revoke_lease(served: &ServedDatabase, id: &Id) {
    let result = served
        .run_unqueued(Instant::now() + DATABASE_TIMEOUT, id, |session, id| {
            Box::pin(session.revoke(id, None))
        })
        .await;
    served.report.lock().record_outcome(id, &result);
}

/// Returns the lease accounts whose principal is suspended, removed or expired, or now has another key. Jobs that log
/// in with OIDC are skipped, because they are not in the list of principals.
async fn orphaned_accounts(gateway: &Gateway, database: &str, mut accounts: Vec<Account>) -> Vec<Account> {
    accounts.retain(|account| {
        account
            .holder()
            .is_some_and(|holder| holder.name.starts_with("spiffe://"))
    });
    if accounts.is_empty() {
        return accounts;
    }
    // This list is fetched after the accounts, so that it includes all their holders. While the cluster is unreachable,
    // leases continue.
    let Ok(Ok(principals)) = timeout(DEPENDENCY_TIMEOUT, gateway.active_principals()).await else {
        return Vec::new();
    };
    let principals_by_id: BTreeMap<_, _> = principals
        .iter()
        .map(|principal| (hex::encode(&principal.id), principal))
        .collect();
    let is_active = |holder: Holder| {
        let role = format!("{}/{}", database_leases_path(database), holder.role);
        principals_by_id.get(&holder.principal).is_some_and(|principal| {
            principal
                .keys
                .iter()
                .any(|key| short_fingerprint(&sha256(key)) == holder.key)
                && !principal.suspensions.iter().any(|suspension| suspension.covers(&role))
        })
    };
    accounts.retain(|account| !account.holder().is_some_and(is_active));
    accounts
}

async fn revoke_on_replicas(served: &ServedDatabase) -> Result<(), Error> {
    let mut result = served
        .run_unqueued(Instant::now() + DATABASE_TIMEOUT, &(), |session, ()| {
            Box::pin(session.sync_replicas())
        })
        .await;
    if served.report.lock().accounts.is_empty() {
        return result;
    }
    let record = served.record();
    for address in &record.replicas {
        let arguments = (&served.name, &record, address);
        let termination = served.run_unqueued(
            Instant::now() + DEPENDENCY_TIMEOUT,
            &arguments,
            |session, (name, record, address)| {
                Box::pin(async move {
                    session
                        .terminate_replica_sessions(&mut LeaseSession::log_in(name, record, address).await?)
                        .await
                })
            },
        );
        result = result.and(
            termination
                .await
                .map_err(|error| error.because(format!("the replica is {address}"))),
        );
    }
    result
}

/// Drops the locked lease accounts whose retention time has passed. Stops when the next check for expired leases is
/// due. Accounts that could not be dropped before come last, starting with the oldest failure.
async fn drop_locked_accounts(served: &ServedDatabase) {
    let mut due: Vec<(Option<Instant>, u32, Id)> = {
        let database_report = served.report.lock();
        let droppable = database_report
            .accounts
            .iter()
            .filter(|account| account.locked_for_s() >= Some(ACCOUNT_RETENTION_S));
        // In random order, so that gateways share the work.
        droppable
            .map(|account| {
                (
                    database_report
                        .stuck_accounts
                        .get(&account.id)
                        .map(|(failed_at, _)| *failed_at),
                    rand::random(),
                    account.id.clone(),
                )
            })
            .collect()
    };
    due.retain(|(failed_at, ..)| failed_at.is_none_or(|at| at.elapsed() >= RETRY_INTERVAL / 2));
    due.sort_unstable();
    let started = Instant::now();
    for (_, _, id) in &due {
        if started.elapsed() >= SWEEP_INTERVAL {
            return;
        }
        let result = served
            .run_unqueued(Instant::now() + RETRY_INTERVAL, id, |session, id| {
                Box::pin(session.remove(id, ACCOUNT_RETENTION_S))
            })
            .await;
        served.report.lock().record_outcome(id, &result);
    }
}
