//! The calls that programs make.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use symbolon_client::limits::BATCH_IN_FLIGHT;
use symbolon_client::{Code, Error, Intent, IssuedToken, MetadataChange, PutOptions};
use symbolon_leases::roles::RoleName;
use symbolon_settings::errors::usage;
use symbolon_settings::session::retry_while_unreachable;
use symbolon_values::{folder, names};
use tokio::sync::OnceCell;

use crate::advice::explain;
use crate::cache::VersionedValue;
use crate::config::{Config, NoticeHandler, Setup};
use crate::connection::{Connection, Connector};
use crate::secret::{Reference, parse_folder, parse_path};
use crate::{Lease, Metadata, Secret, Watch};

/// The time by which a call may exceed the timeout, so that the more precise errors of its requests come first.
const TIMEOUT_GRACE: Duration = Duration::from_millis(500);

/// Why a call is made, and how long it may wait for an approval.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// The reason, for the audit log and for approvers.
    pub purpose: String,
    /// How long to wait if the call needs an approval. With `None`, it fails instead.
    pub wait: Option<Duration>,
}

/// The options of a read.
#[derive(Debug, Clone, Default)]
pub struct ReadOptions {
    /// The purpose, and the time to wait for an approval.
    pub access: Access,
    /// The version, or `None` for the latest.
    pub version: Option<u64>,
    /// Whether to ask the nodes even if the value is cached.
    pub fresh: bool,
}

/// The options of a write.
#[derive(Debug, Clone, Default)]
pub struct WriteOptions {
    /// The purpose, and the time to wait for an approval.
    pub access: Access,
    /// The version that must still be the latest, or 0 if the secret must not exist.
    pub cas: Option<u64>,
    /// The time after which the new version expires.
    pub ttl: Option<Duration>,
}

impl WriteOptions {
    /// Returns the time to live in milliseconds, or 0 for none.
    pub(crate) fn ttl_ms(&self) -> Result<u64, Error> {
        match self.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)) {
            Some(0) => Err(usage("the ttl is zero").next("leave it out if the version should not expire")),
            ttl_ms => Ok(ttl_ms.unwrap_or_default()),
        }
    }
}

/// A client for one cluster and one identity. It connects when a call needs that. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    connector: Arc<Connector>,
    has_reported_uncached: Arc<AtomicBool>,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "<Client {}>", self.connector.setup.endpoint())
    }
}

impl Client {
    /// Reads the settings and the identity, but does not connect yet.
    pub fn new(config: Config) -> Result<Self, Error> {
        Self::with_offline_limit(config, Duration::ZERO)
    }

    /// Like [`Self::new`], but cached values outlast an outage of the cluster for up to `limit`. A denial still applies
    /// at once.
    pub fn with_offline_limit(config: Config, limit: Duration) -> Result<Self, Error> {
        Setup::load(config, limit).map(Self::with_setup).map_err(explain)
    }

    pub(crate) fn with_setup(setup: Setup) -> Self {
        Self {
            connector: Arc::new(Connector::new(setup)),
            has_reported_uncached: Arc::default(),
        }
    }

    pub(crate) fn setup(&self) -> &Setup {
        &self.connector.setup
    }

    /// Connects now, so that a wrong address or identity is noticed early.
    pub async fn connect(&self) -> Result<(), Error> {
        self.connector.connect().await.map(drop).map_err(explain)
    }

    /// Empties the cache, and disconnects once the open calls, watches and leases have finished. A later call connects
    /// again, and so does one that had not connected yet.
    pub fn close(&self) {
        self.connector.disconnect();
    }

    /// Reads the latest version of a secret. `path` may end with `#PART`, as in `prod/db#password`.
    pub async fn get(&self, path: &str) -> Result<Secret, Error> {
        self.get_with(path, &ReadOptions::default()).await
    }

    /// Like [`Self::get`], with options.
    pub async fn get_with(&self, path: &str, options: &ReadOptions) -> Result<Secret, Error> {
        let reference = &Reference::parse(path).map_err(explain)?;
        self.call(&options.access, move |connection| async move {
            self.read(&connection, reference, options).await
        })
        .await
    }

    /// Returns a secret if it is cached. This never waits, and needs no runtime.
    pub fn get_cached(&self, path: &str, purpose: &str) -> Option<Secret> {
        let reference = Reference::parse(path).ok()?;
        let (version, value) = self.connector.current()?.cache.get(reference.path.as_str(), purpose)?;
        // A read reports what is wrong with the path or the part.
        reference.select(version, value).ok()
    }

    /// Reads several secrets concurrently, and returns them in order. It fails if one of them does. One approval can
    /// cover them all.
    pub async fn get_many(&self, paths: &[String], options: &ReadOptions) -> Result<Vec<Secret>, Error> {
        self.read_many(paths, options, false).await
    }

    /// Like [`Self::get_many`], but leaves out the secrets that are deleted, expired or unknown, each with a notice.
    pub async fn get_existing(&self, paths: &[String], options: &ReadOptions) -> Result<Vec<Secret>, Error> {
        self.read_many(paths, options, true).await
    }

    pub(crate) async fn read_many(
        &self,
        paths: &[String],
        options: &ReadOptions,
        skip_missing: bool,
    ) -> Result<Vec<Secret>, Error> {
        let references: Result<Vec<_>, _> = paths.iter().map(|path| Reference::parse(path)).collect();
        let references = &references.map_err(explain)?;
        self.call(&options.access, move |connection| async move {
            // Each secret is read once, so that a user name and its password come from the same version.
            let paths = references.iter().map(|reference| reference.path.as_str());
            let values: BTreeMap<&str, _> = paths.map(|path| (path, OnceCell::new())).collect();
            let (connection, values) = (&connection, &values);
            let reads: Vec<_> = references
                .iter()
                .filter_map(|reference| Some((reference, values.get(reference.path.as_str())?)))
                .map(|(reference, cell)| async move {
                    let read = || self.read_value(connection, reference.path.as_str(), options);
                    let (version, value) = cell.get_or_init(read).await.clone()?;
                    reference.select(version, value)
                })
                .collect();
            let mut results = stream::iter(reads).buffered(BATCH_IN_FLIGHT);
            let (mut secrets, mut missing_approval) = (Vec::new(), None);
            while let Some(result) = results.next().await {
                match result {
                    Ok(secret) => secrets.push(secret),
                    Err(error) if skip_missing && error.code == Code::NotFound => {
                        (self.setup().on_notice)(&format!("a secret is skipped: {}", error.message));
                    }
                    // The other reads continue, so that approvers see all of them.
                    Err(error) if error.code == Code::ApprovalMissing => drop(missing_approval.get_or_insert(error)),
                    Err(error) => return Err(error),
                }
            }
            missing_approval.map_or(Ok(secrets), Err)
        })
        .await
    }

    /// Returns the path of each secret in `folder`, by the name that `symbolon run --env-from` gives its variable.
    pub async fn variables(&self, folder: &str) -> Result<BTreeMap<String, String>, Error> {
        let folder = &parse_path(folder.trim_end_matches('/')).map_err(explain)?;
        let list = |connection: Arc<Connection>| async move {
            folder::variables(&connection.cluster, folder, |warning| (self.setup().on_notice)(warning)).await
        };
        let variables = self.call(&Access::default(), list).await?;
        Ok(variables
            .into_iter()
            .map(|(name, path)| (name, path.to_string()))
            .collect())
    }

    /// Like [`Self::variables`], but without those that affect how programs are started, such as `PATH`.
    pub async fn settable_variables(&self, folder: &str) -> Result<BTreeMap<String, String>, Error> {
        Ok(without_protected(
            self.variables(folder).await?,
            &self.setup().on_notice,
        ))
    }

    /// Returns the paths of the secrets in `folder`, and those of its subfolders with a trailing slash. With
    /// `recursive`, it returns all secrets below the folder instead.
    pub async fn list(&self, folder: &str, recursive: bool) -> Result<Vec<String>, Error> {
        let prefix = &parse_folder(folder).map_err(explain)?;
        let folder = prefix.trim_end_matches('/');
        self.call(&Access::default(), |connection| async move {
            if recursive {
                let paths = connection.cluster.secrets_below(folder).await?;
                return Ok(paths.iter().map(ToString::to_string).collect());
            }
            let entries = connection.cluster.list_all(folder).await?.into_iter();
            Ok(entries
                .map(|entry| [prefix.as_str(), &entry.name, if entry.folder { "/" } else { "" }].concat())
                .collect())
        })
        .await
    }

    /// Writes a new version of a secret, and returns its number. If the future is dropped, the write may still happen.
    pub async fn put(&self, path: &str, value: &[u8], options: &WriteOptions) -> Result<u64, Error> {
        let put_options = &PutOptions {
            cas: options.cas,
            ttl_ms: options.ttl_ms()?,
            ..PutOptions::default()
        };
        let put =
            |connection: Arc<Connection>| async move { connection.cluster.put(path, value, put_options.clone()).await };
        Ok(self.change(Intent::Write, path, &options.access, put).await?.version)
    }

    /// Deletes all versions of a secret. [`Self::undelete`] restores them.
    pub async fn delete(&self, path: &str, access: &Access) -> Result<(), Error> {
        let delete = |connection: Arc<Connection>| async move { connection.cluster.delete(path, &[]).await };
        self.change(Intent::Delete, path, access, delete).await.map(drop)
    }

    /// Restores these deleted versions of a secret, or all if `versions` is empty.
    pub async fn undelete(&self, path: &str, versions: &[u64], access: &Access) -> Result<(), Error> {
        let undelete = |connection: Arc<Connection>| async move { connection.cluster.undelete(path, versions).await };
        self.change(Intent::Undelete, path, access, undelete).await.map(drop)
    }

    /// Returns a secret's metadata and the history of its versions. It reads no value.
    pub async fn metadata(&self, path: &str) -> Result<Metadata, Error> {
        parse_path(path).map_err(explain)?;
        let read = |connection: Arc<Connection>| async move { connection.cluster.metadata(path).await };
        Ok(Metadata::from_reply(&self.call(&Access::default(), read).await?))
    }

    /// Changes a secret's metadata, which is not encrypted.
    pub async fn set_metadata(&self, path: &str, change: &MetadataChange, access: &Access) -> Result<(), Error> {
        let write = |connection: Arc<Connection>| async move { connection.cluster.set_metadata(path, change).await };
        self.change(Intent::WriteMetadata, path, access, write).await.map(drop)
    }

    /// Starts watching a secret, or with a trailing slash, everything below a folder.
    pub async fn watch(&self, path: &str) -> Result<Watch, Error> {
        self.call(&Access::default(), |connection| async move {
            Ok(Watch {
                changes: connection.cluster.watch(path, None).await?,
                connector: Arc::clone(&self.connector),
                connection,
            })
        })
        .await
    }

    /// Gets a JWT that identifies this client to `audience`.
    pub async fn token(&self, audience: &str, access: &Access) -> Result<IssuedToken, Error> {
        let issue = |connection: Arc<Connection>| async move {
            connection.cluster.issue_token(audience, &access.purpose).await
        };
        let token = self.call(access, issue).await?;
        for node in &token.faulty_nodes {
            (self.setup().on_notice)(&format!(
                "node {node} sent a wrong part of a signature; tell the operators"
            ));
        }
        Ok(token)
    }

    /// Gets a temporary database account for a role such as `main/orders`. It renews itself until it ends.
    pub async fn lease(&self, role: &str, access: &Access) -> Result<Lease, Error> {
        let role: &RoleName = &role
            .parse()
            .map_err(|reason| usage(reason).next("symbolon lease roles"))?;
        let acquire =
            |connection| Lease::acquire(connection, role, &access.purpose, Arc::clone(&self.setup().on_notice));
        self.call(access, acquire).await
    }

    /// Runs `attempt`, and repeats it while it lacks an approval for which `access` wants to wait.
    async fn call<T, F>(&self, access: &Access, attempt: impl Fn(Arc<Connection>) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let connection = self.connector.connect().await.map_err(explain)?;
        let Some(limit) = access.wait else {
            return self.retry(&connection, &attempt).await.map_err(explain);
        };
        let mut approval = connection.cluster.wait_for_approval(limit).await;
        let report = |reason: &str| (self.setup().on_notice)(&format!("{reason}; waiting for the approval"));
        loop {
            match self.retry(&connection, &attempt).await {
                Err(error) => approval.after_failure(error, report).await.map_err(explain)?,
                result => return result,
            }
        }
    }

    /// Repeats `attempt` until the timeout while too few nodes answer, and once if the identity has a new key. Nodes may
    /// be restarting. They also close the oldest connection of a key that has too many, which is usually the one of a
    /// process whose forked workers come and go.
    async fn retry<T, F>(
        &self,
        connection: &Arc<Connection>,
        attempt: &impl Fn(Arc<Connection>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let attempt_patiently =
            || retry_while_unreachable(self.setup().settings.timeout, || attempt(Arc::clone(connection)));
        let first_key = *connection.cluster.identity().fingerprint();
        match attempt_patiently().await {
            Err(error) => self.connector.recover_from(error, connection, first_key).await?,
            result => return result,
        }
        attempt_patiently().await
    }

    /// Makes a change with `attempt`. A change itself cannot state a purpose, so that needs its own request. It is
    /// repeated only if the nodes have rejected the key, because otherwise it may have been applied.
    async fn change<T, F>(
        &self,
        intent: Intent,
        path: &str,
        access: &Access,
        attempt: impl Fn(Arc<Connection>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        parse_path(path).map_err(explain)?;
        let ask = |connection: Arc<Connection>| async move {
            if access.wait.is_some() || !access.purpose.is_empty() {
                connection.cluster.may(intent, path, &access.purpose).await?;
            }
            Ok(connection)
        };
        let connection = self.call(access, ask).await?;
        // This also runs if the call is cancelled.
        let invalidation = scopeguard::guard((), |()| self.connector.invalidate_cached(path));
        let first_key = *connection.cluster.identity().fingerprint();
        let result = match attempt(Arc::clone(&connection)).await {
            Err(error) => match self.connector.recover_from(error, &connection, first_key).await {
                Ok(()) => attempt(connection).await,
                Err(error) => Err(error),
            },
            result => result,
        };
        // A change that may have been applied has another error, so the value can still outlast the outage.
        if result.as_ref().is_err_and(Error::is_outage) {
            scopeguard::ScopeGuard::into_inner(invalidation);
        }
        result.map_err(explain)
    }

    async fn read(
        &self,
        connection: &Connection,
        reference: &Reference<'_>,
        options: &ReadOptions,
    ) -> Result<Secret, Error> {
        let (version, value) = self.read_value(connection, reference.path.as_str(), options).await?;
        reference.select(version, value)
    }

    async fn read_value(
        &self,
        connection: &Connection,
        path: &str,
        options: &ReadOptions,
    ) -> Result<VersionedValue, Error> {
        let (purpose, cache) = (&*options.access.purpose, &connection.cache);
        let is_latest = options.version.is_none();
        let may_be_cached = is_latest && !options.fresh;
        if let Some(cached) = cache.get(path, purpose).filter(|_| may_be_cached) {
            return Ok(cached);
        }
        if cache.is_mistaken_for_folder(path) && !self.has_reported_uncached.swap(true, Ordering::Relaxed) {
            (self.setup().on_notice)(&format!(
                "{path} is not cached, because the option cache takes only folders"
            ));
        }
        let ticket = cache.ticket(path).filter(|_| is_latest);
        let limit = self.setup().settings.timeout;
        let result = tokio::time::timeout(
            limit + TIMEOUT_GRACE,
            connection.cluster.get(path, options.version, purpose),
        )
        .await;
        let timed_out = |_| {
            Err(Error::new(
                Code::Timeout,
                format!("{path} was not read within {limit:?}"),
            ))
        };
        let opened = match result.unwrap_or_else(timed_out) {
            Ok(opened) => opened,
            Err(error) if error.is_outage() => {
                return cache
                    .get_during_outage(path, purpose)
                    .filter(|_| may_be_cached)
                    .ok_or(error);
            }
            Err(error) => {
                cache.forget(path);
                return Err(error);
            }
        };
        let ticket = if options.fresh {
            cache.supersede(path, ticket)
        } else {
            ticket
        };
        for culprit in &opened.culprits {
            (self.setup().on_notice)(&format!("{culprit}; tell the operators"));
        }
        let value = Arc::new(opened.value);
        if let Some(ticket) = ticket
            && let Err(error) = ticket
                .store(
                    &connection.cluster,
                    (path, purpose),
                    (opened.version, Arc::clone(&value)),
                )
                .await
            && !self.has_reported_uncached.swap(true, Ordering::Relaxed)
        {
            (self.setup().on_notice)(&format!("{path} is not cached: {}", error.message));
        }
        Ok((opened.version, value))
    }
}

/// Removes the variables that affect how programs are started, each with a notice.
pub(crate) fn without_protected(
    mut variables: BTreeMap<String, String>,
    on_notice: &NoticeHandler,
) -> BTreeMap<String, String> {
    for (name, path) in variables.extract_if(.., |name, _| names::is_protected(name)) {
        on_notice(&format!(
            "{path} does not replace {name}, which affects how programs are started"
        ));
    }
    variables
}
