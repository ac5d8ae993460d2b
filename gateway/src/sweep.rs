//! Revokes expired leases, whichever gateway created them, and drops their accounts.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use symbolon_accounts::lease::{Account, Holder, Id, LeaseSession};
use symbolon_client::Error;
use symbolon_crypto::enc::sha256;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use crate::daemon::Gateway;
use crate::database::ServedDatabase;
use crate::handlers::short_fingerprint;
use crate::limits::{ACCOUNT_RETENTION_S, DATABASE_TIMEOUT, DEPENDENCY_TIMEOUT, RETRY_EVERY, SWEEP_EVERY};
use crate::line;
use crate::roles::path_of;

/// Sweeps one database forever. Dropping accounts can take long, so it runs concurrently with locking them, which is
/// urgent.
pub(crate) async fn sweep(gateway: Arc<Gateway>, served: Arc<ServedDatabase>) -> Infallible {
    let swept = Notify::new();
    let urgent = async {
        let mut half_made = BTreeSet::new();
        loop {
            let next = lock_expired(&gateway, &served, &mut half_made).await;
            swept.notify_one();
            sleep_until(next).await;
        }
    };
    let slow = async {
        loop {
            swept.notified().await;
            if served.last_seen.lock().list_error.is_none() {
                let cleared = clear_replicas(&served).await;
                served.last_seen.lock().replicas = cleared.as_ref().err().map(line);
                remove(&served).await;
            }
            let warning = served.last_seen.lock().warning(&served.name);
            gateway.report(&served.name, warning).await;
        }
    };
    tokio::select! { never = urgent => never, never = slow => never }
}

/// Locks the accounts whose leases are over. Returns the time of the next sweep.
async fn lock_expired(gateway: &Gateway, served: &ServedDatabase, incomplete: &mut BTreeSet<Id>) -> Instant {
    let started = Instant::now();
    let listing = served
        .run_unqueued(started + DATABASE_TIMEOUT, &(), |lender, ()| Box::pin(lender.list()))
        .await;
    let mut open = listing.clone().unwrap_or_default();
    served.last_seen.lock().note(listing);
    open.retain(|account| account.closed_for_s().is_none());
    let (over, held): (Vec<_>, Vec<_>) = open
        .into_iter()
        .partition(|account| account.left_s() == 0 || account.holder().is_none());
    let seen_before = std::mem::take(incomplete);
    for account in over {
        // Another gateway may be creating the account right now.
        if account.holder().is_some() || seen_before.contains(&account.id) {
            end(served, &account.id).await;
        } else {
            incomplete.insert(account.id);
        }
    }
    let ends = held.iter().map(|account| Duration::from_secs(account.left_s()));
    let next = started + ends.fold(SWEEP_EVERY, Duration::min);
    for account in orphaned_accounts(gateway, &served.name, held).await {
        end(served, &account.id).await;
    }
    next
}

async fn end(served: &ServedDatabase, id: &Id) {
    let result = served
        .run_unqueued(Instant::now() + DATABASE_TIMEOUT, id, |lender, id| {
            Box::pin(lender.end(id, None))
        })
        .await;
    served.last_seen.lock().record_outcome(id, &result);
}

/// Returns the accounts whose holder is suspended, removed or expired, or has another key. Jobs are skipped, because
/// they are not in the list of principals.
async fn orphaned_accounts(gateway: &Gateway, database: &str, mut held: Vec<Account>) -> Vec<Account> {
    held.retain(|account| {
        account
            .holder()
            .is_some_and(|holder| holder.name.starts_with("spiffe://"))
    });
    if held.is_empty() {
        return held;
    }
    // This list is fetched after the accounts, so that it includes all their holders. While the cluster is unreachable,
    // leases continue.
    let Ok(Ok(live)) = timeout(DEPENDENCY_TIMEOUT, gateway.live_principals()).await else {
        return Vec::new();
    };
    let live: BTreeMap<_, _> = live
        .iter()
        .map(|principal| (hex::encode(&principal.id), principal))
        .collect();
    let is_active = |holder: Holder| {
        let role = format!("{}/{}", path_of(database), holder.role);
        live.get(&holder.principal).is_some_and(|principal| {
            principal
                .keys
                .iter()
                .any(|key| short_fingerprint(&sha256(key)) == holder.key)
                && !principal.suspensions.iter().any(|part| part.covers(&role))
        })
    };
    held.retain(|account| !account.holder().is_some_and(is_active));
    held
}

async fn clear_replicas(served: &ServedDatabase) -> Result<(), Error> {
    let mut result = served
        .run_unqueued(Instant::now() + DATABASE_TIMEOUT, &(), |lender, ()| {
            Box::pin(lender.mirror())
        })
        .await;
    if served.last_seen.lock().accounts.is_empty() {
        return result;
    }
    let record = served.record();
    for address in &record.replicas {
        let arguments = (&served.name, &record, address);
        let cleared = served.run_unqueued(
            Instant::now() + DEPENDENCY_TIMEOUT,
            &arguments,
            |lender, (name, record, address)| {
                Box::pin(async move {
                    lender
                        .clear(&mut LeaseSession::log_in(name, record, address).await?)
                        .await
                })
            },
        );
        result = result.and(
            cleared
                .await
                .map_err(|error| error.because(format!("the replica is {address}"))),
        );
    }
    result
}

/// Drops accounts until the next sweep is due. Accounts that failed before come last, starting with the oldest failure.
async fn remove(served: &ServedDatabase) {
    let mut due: Vec<(Option<Instant>, u32, Id)> = {
        let database_report = served.last_seen.lock();
        let old = database_report
            .accounts
            .iter()
            .filter(|account| account.closed_for_s() >= Some(ACCOUNT_RETENTION_S));
        // In random order, so that gateways share the work.
        old.map(|account| {
            (
                database_report.stuck.get(&account.id).map(|(at, _)| *at),
                rand::random(),
                account.id.clone(),
            )
        })
        .collect()
    };
    due.retain(|(failed_at, ..)| failed_at.is_none_or(|at| at.elapsed() >= RETRY_EVERY / 2));
    due.sort_unstable();
    let started = Instant::now();
    for (_, _, id) in &due {
        if started.elapsed() >= SWEEP_EVERY {
            return;
        }
        let result = served
            .run_unqueued(Instant::now() + RETRY_EVERY, id, |lender, id| {
                Box::pin(lender.remove(id, ACCOUNT_RETENTION_S))
            })
            .await;
        served.last_seen.lock().record_outcome(id, &result);
    }
}
