//! The gateway daemon: it discovers its databases, adds its address to their role records, and runs the rotations.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{DATABASES_FOLDER, Database, ROTATIONS_FOLDER, find, rotation_path};
use symbolon_client::{ChangeKind, Client, Code, Error, v1};
use symbolon_leases::roles::{GatewayContact, LEASES, RoleName, database_leases_path};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::database::ServedDatabase;
use crate::limits::{HOURLY, REFRESH_INTERVAL, RETRY_INTERVAL, SWEEP_INTERVAL};
use crate::records::{ClusterRecords, failed};
use crate::registration::register_gateway;
use crate::sweep::sweep;
use crate::{LogFn, error_line, http, metrics, overdue, rotations};

/// How long before its registration expires a gateway starts to warn, in milliseconds.
const EXPIRY_WARNING_MS: u64 = 30 * 86_400_000;
/// The delay before the gateway rereads its stored configuration after a change. Changes come in bursts, so one read
/// then sees them all.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(200);

/// A database, and the task that revokes its expired leases. The task is aborted when this value is dropped.
type DatabaseWithSweeper = (Arc<ServedDatabase>, JoinSet<Infallible>);

/// The state that all tasks of a gateway share.
pub(crate) struct Gateway {
    pub(crate) cluster: ClusterRecords,
    pub(crate) contact: GatewayContact,
    pub(crate) log: LogFn,
    pub(crate) databases: Mutex<BTreeMap<String, DatabaseWithSweeper>>,
    /// The TTL in seconds that each lease role gives its leases, as last read. Renewals use it while the cluster does
    /// not answer.
    pub(crate) role_ttls: Mutex<BTreeMap<RoleName, u64>>,
    /// The metrics of the last run of rotations.
    pub(crate) rotation_metrics: Mutex<String>,
    /// The log time in milliseconds, and when it was received. This machine's own date is never used.
    clock: Mutex<(u64, Instant)>,
    /// The last warning that was published to `symbolon status` for each topic, and when it was published.
    published_warnings: Mutex<BTreeMap<String, (Option<String>, Instant)>>,
}

/// Runs the gateway daemon for all databases whose stored settings `client` may read. Programs reach the listener at
/// `address`, which is `HOST:PORT`.
///
/// # Errors
/// Fails only at startup, if the cluster does not answer or rejects this identity.
pub async fn serve(
    client: Client,
    listener: TcpListener,
    address: &str,
    programs: &Programs,
    log: LogFn,
) -> Result<Infallible, Error> {
    let tls = http::acceptor(client.identity())?;
    let gateway = Arc::new(Gateway {
        contact: GatewayContact::for_identity(client.identity(), address),
        clock: Mutex::new((client.ask_the_time().await, Instant::now())),
        cluster: ClusterRecords::new(client),
        log,
        databases: Mutex::default(),
        role_ttls: Mutex::default(),
        rotation_metrics: Mutex::default(),
        published_warnings: Mutex::default(),
    });

    gateway.refresh(&mut BTreeSet::new()).await?;
    if gateway.databases.lock().is_empty() {
        log(&format!(
            "{0} has no database yet: symbolon database add … --gateway {0}",
            gateway.contact.name
        ));
    }

    let records_changed = Notify::new();
    let rotation_added = Notify::new();
    let known_rotations = Mutex::new(BTreeSet::new());
    let on_change = |path: &str| match path.starts_with(ROTATIONS_FOLDER) {
        // Only a new rotation matters, because the gateway's own work changes the existing records.
        true if known_rotations.lock().insert(path.to_owned()) => rotation_added.notify_one(),
        true => {}
        false => records_changed.notify_one(),
    };
    tokio::select! {
        never = http::serve(&gateway, listener, tls) => match never {},
        never = gateway.watch(LEASES, &on_change) => match never {},
        never = gateway.watch("rotation", &on_change) => match never {},
        never = gateway.refresh_continuously(&records_changed) => match never {},
        never = gateway.rotate_continuously(programs, &rotation_added, &known_rotations) => match never {},
    }
}

impl Gateway {
    /// Returns the cluster's time, in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        let (log_time_ms, received_at) = *self.clock.lock();
        log_time_ms.saturating_add(u64::try_from(received_at.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// Synchronizes the clock with log time, unless that was done recently. Call this only after the cluster has
    /// answered, because log time stops without a quorum.
    pub(crate) async fn sync_clock(&self) {
        if self.clock.lock().1.elapsed() > SWEEP_INTERVAL {
            let log_time_ms = self.cluster.client.ask_the_time().await;
            *self.clock.lock() = (log_time_ms, Instant::now());
        }
    }

    /// Returns the principals that are neither suspended nor expired.
    pub(crate) async fn active_principals(&self) -> Result<Vec<v1::Principal>, Error> {
        let mut active = self.cluster.client.principals().await?.principals;
        self.sync_clock().await;
        let now_ms = self.now_ms();
        active.retain(|principal| !principal.suspended && (principal.expires_ms == 0 || principal.expires_ms > now_ms));
        Ok(active)
    }

    /// Reports a warning about `topic` in the gateway's log output and in `symbolon status`. If `warning` is `None`,
    /// clears the earlier warning about that topic.
    pub(crate) async fn report_warning(&self, topic: &str, warning: Option<String>) {
        let name = &self.contact.name;
        let warning = warning.map(|warning| format!("the gateway {name} {warning}"));
        let last_published = self.published_warnings.lock().get(topic).cloned();
        match (&last_published, &warning) {
            (Some((previous, published_at)), _) if *previous == warning && published_at.elapsed() < HOURLY => return,
            (_, Some(warning)) => (self.log)(&format!("warning: {warning}")),
            (Some((Some(_), _)), None) => (self.log)(&format!("{topic} is healthy again")),
            _ => {}
        }
        let result = overdue::publish_warning(
            &self.cluster.client,
            &format!("{topic}:{name}"),
            warning.as_deref(),
            self.now_ms(),
        )
        .await;
        if let Err(error) = &result {
            self.warn("symbolon status cannot be updated", error);
        }
        if result.err().is_none_or(|error| error.is_denial()) {
            self.published_warnings
                .lock()
                .insert(topic.to_owned(), (warning, Instant::now()));
        }
    }

    fn warn(&self, context: &str, error: &Error) {
        (self.log)(&format!("warning: {context}: {}", error_line(error)));
    }

    /// Watches the secrets in `folder` forever, and calls `on_change` with the path of each one that changes. If
    /// changes may have been missed, it calls `on_change` with the folder itself.
    async fn watch(&self, folder: &str, on_change: &impl Fn(&str)) -> Infallible {
        loop {
            // If the nodes deny the request or do not answer, `refresh_continuously` reports it.
            let watch = self.cluster.client.watch(&format!("{folder}/"), None).await;
            on_change(folder);
            if let Ok(mut watch) = watch {
                while let Ok(change) = watch.next().await {
                    if change.kind != ChangeKind::Metadata {
                        on_change(&change.path);
                    }
                }
                on_change(folder);
            }
            sleep(SWEEP_INTERVAL).await;
        }
    }

    async fn refresh_continuously(self: &Arc<Self>, records_changed: &Notify) -> Infallible {
        let mut registered_paths = BTreeSet::new();
        let mut last_error_code = None;
        loop {
            tokio::select! {
                () = records_changed.notified() => sleep(DEBOUNCE_DELAY).await,
                () = sleep(if last_error_code.is_some() { SWEEP_INTERVAL } else { REFRESH_INTERVAL }) => registered_paths.clear(),
            }
            let failure = self.refresh(&mut registered_paths).await.err();
            if let Some(error) = failure.as_ref().filter(|error| last_error_code != Some(error.code)) {
                self.warn("the gateway cannot read its records", error);
            }
            last_error_code = failure.map(|error| error.code);
            if matches!(last_error_code, Some(Code::Denied | Code::UnknownKey)) {
                self.databases.lock().clear();
            }
        }
    }

    /// Rereads the stored settings of databases and lease roles, and updates the set of served databases. Adds this
    /// gateway to the lease roles of those databases. One invalid setting does not block the others.
    async fn refresh(self: &Arc<Self>, registered_paths: &mut BTreeSet<String>) -> Result<(), Error> {
        let client = &self.cluster.client;
        let principals = self.active_principals().await?;
        let mut database_names = BTreeSet::new();
        for path in client.secrets_below(DATABASES_FOLDER).await? {
            let (DATABASES_FOLDER, name) = path.split() else {
                continue;
            };
            match find(&self.cluster, path.as_str()).await.map_err(failed) {
                Ok(Some((version, record))) => self.serve_database(name, version, record),
                Ok(None) => continue,
                Err(error) => self.warn(path.as_str(), &error),
            }
            database_names.insert(name.to_owned());
        }
        self.databases.lock().retain(|name, _| database_names.contains(name));

        // Add this gateway to the role records of its databases.
        let active_keys: BTreeSet<String> = principals
            .iter()
            .flat_map(|principal| &principal.keys)
            .map(hex::encode)
            .collect();
        for path in client.secrets_below(LEASES).await? {
            let path = path.as_str();
            if !database_names
                .iter()
                .any(|name| format!("{path}/").starts_with(&format!("{}/", database_leases_path(name))))
            {
                continue;
            }
            match register_gateway(&self.cluster, path, &self.contact, &active_keys, registered_paths).await {
                Ok(Some(ttl_s)) => self
                    .role_ttls
                    .lock()
                    .extend(path.parse().ok().map(|role| (role, ttl_s))),
                Ok(None) => {}
                Err(error) => self.warn(&format!("programs cannot discover this gateway through {path}"), &error),
            }
        }

        // Warn if this gateway's registration expires soon.
        let own_principal = principals
            .iter()
            .find(|principal| principal.name == client.identity().name());
        let expiring = own_principal
            .filter(|principal| principal.expires_ms != 0 && principal.expires_ms < self.now_ms() + EXPIRY_WARNING_MS);
        let warning = expiring.map(|principal| {
            format!(
                "stops within 30 days, when its registration expires (symbolon agent change {} --expires 365d)",
                principal.name
            )
        });
        self.report_warning("Registration", warning).await;
        Ok(())
    }

    fn serve_database(self: &Arc<Self>, name: &str, version: u64, record: Database) {
        let mut databases = self.databases.lock();
        if let Some((served, _)) = databases.get(name) {
            return served.update(version, record);
        }
        let served = Arc::new(ServedDatabase::new(name, version, record));
        let mut sweeper = JoinSet::new();
        sweeper.spawn(sweep(Arc::clone(self), Arc::clone(&served)));
        databases.insert(name.to_owned(), (served, sweeper));
        (self.log)(&format!("{} serves {name} at {}", self.contact.name, self.contact.url));
    }

    /// Runs the rotations that are due: at startup, every hour, and when a rotation is added.
    async fn rotate_continuously(
        &self,
        programs: &Programs,
        rotation_added: &Notify,
        known_rotations: &Mutex<BTreeSet<String>>,
    ) -> Infallible {
        let on_progress = |progress: Result<String, Error>| match progress {
            Ok(progress) => (self.log)(&progress),
            Err(error) => self.warn("rotation", &error),
        };
        loop {
            let pause = match rotations::run_due(
                &self.cluster.client,
                programs,
                overdue::RotationScope::OneGateway,
                &on_progress,
            )
            .await
            {
                Ok(rotations::FinishedRun { checked_paths, records }) => {
                    // A rotation that was added during this run must still start the next one.
                    *known_rotations.lock() = checked_paths.iter().map(|path| rotation_path(path.as_str())).collect();
                    *self.rotation_metrics.lock() = metrics::format_rotation_metrics(&records, self.now_ms());
                    HOURLY.mul_f64(rand::random_range(0.9..1.0))
                }
                Err(error) => {
                    self.warn("no password can be rotated", &error);
                    RETRY_INTERVAL
                }
            };
            // A run reads all records. With this pause, one run handles many new rotations when a script adds hundreds.
            let min_pause = Duration::from_millis(500 * known_rotations.lock().len() as u64);
            let new_rotation = async {
                sleep(min_pause).await;
                rotation_added.notified().await;
            };
            tokio::select! { () = new_rotation => {}, () = sleep(pause) => {} }
        }
    }
}
