//! Connects when a call needs it, and disconnects when the client is idle or its process was frozen.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use symbolon_client::{Code, Error, Identity};
use symbolon_crypto::Hash;
use symbolon_settings::identity_source::IDENTITY_INTERVAL;
use symbolon_settings::session;

use crate::cache::Cache;
use crate::config::Setup;
use symbolon_client::Moment;

/// How long an unused connection stays open. Nodes allow 64 for each key, which many workers may share.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The gap between heartbeats from which a process counts as frozen. Nodes drop a silent connection after 10 s.
const FROZEN_TIME: Duration = Duration::from_secs(5);

/// Locks `mutex`. The standard locks are used because they survive a fork.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The connections to a cluster's nodes, and the cache that they keep current. Calls, watches and leases hold it.
pub(crate) struct Connection {
    pub(crate) cluster: symbolon_client::Client,
    pub(crate) cache: Cache,
}

struct OpenConnection {
    connection: Arc<Connection>,
    last_use: Moment,
    last_heartbeat: Moment,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        // Watches and leases may keep the connection, but new calls will not use its cache.
        self.connection.cache.stop();
    }
}

type Slot = Mutex<Option<OpenConnection>>;

/// The source of a client's connection.
pub(crate) struct Connector {
    pub(crate) setup: Setup,
    slot: Arc<Slot>,
    /// Held while connecting. It keeps the last failure, which the calls that have waited for the lock share.
    last_failure: tokio::sync::Mutex<Option<(Moment, Error)>>,
}

impl Connector {
    pub(crate) fn new(setup: Setup) -> Self {
        Self {
            setup,
            slot: Arc::default(),
            last_failure: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the connection, if one is open.
    pub(crate) fn current(&self) -> Option<Arc<Connection>> {
        let mut slot = lock(&self.slot);
        let open = slot.as_mut().filter(|open| open.last_heartbeat.age() < FROZEN_TIME)?;
        open.last_use = Moment::now();
        Some(Arc::clone(&open.connection))
    }

    /// Returns the connection, and opens it first if necessary.
    pub(crate) async fn connect(&self) -> Result<Arc<Connection>, Error> {
        if let Some(connection) = self.current() {
            return Ok(connection);
        }
        let start = Moment::now();
        let mut last_failure = self.last_failure.lock().await;
        if let Some(connection) = self.current() {
            return Ok(connection);
        }
        if let Some((_, error)) = last_failure.as_ref().filter(|(moment, _)| moment.age() < start.age()) {
            return Err(error.clone());
        }
        let result = self.open().await;
        *last_failure = result.as_ref().err().map(|error| (Moment::now(), error.clone()));
        result
    }

    /// Drops the cached entries for `path`. This applies to the newest connection, because only its cache is active.
    pub(crate) fn invalidate_cached(&self, path: &str) {
        if let Some(open) = &*lock(&self.slot) {
            open.connection.cache.invalidate(path);
        }
    }

    /// Drops all cached entries.
    pub(crate) fn clear_cache(&self) {
        if let Some(open) = &*lock(&self.slot) {
            open.connection.cache.clear();
        }
    }

    /// Gives up the connection. It closes when its last user drops it.
    pub(crate) fn disconnect(&self) {
        *lock(&self.slot) = None;
    }

    /// Handles the `error` of a request that was made with `used_key`. Returns `Ok` if the request should be repeated,
    /// because the nodes have rejected a key that the identity file has replaced.
    pub(crate) async fn recover_from(
        &self,
        error: Error,
        connection: &Connection,
        used_key: Hash,
    ) -> Result<(), Error> {
        if error.code != Code::UnknownKey {
            return Err(error);
        }
        match self.setup.switch_to_new_key(&connection.cluster).await {
            Ok(()) if connection.cluster.identity().fingerprint() != &used_key => Ok(()),
            Ok(()) => Err(error),
            Err(reason) => Err(error.because(format!("the identity file has no other usable key: {}", reason.message))),
        }
    }

    async fn connect_as(&self, identity: &Arc<Identity>) -> Result<symbolon_client::Client, Error> {
        let (settings, endpoint) = (&self.setup.settings, self.setup.endpoint());
        let connect = || session::connect(settings, endpoint.clone(), Arc::clone(identity), None);
        let opened = session::retry_while_unreachable(settings.timeout, connect).await?;
        // The only warning is that the roster cannot be cached. That is normal in a container, and costs a round trip.
        Ok(opened.client)
    }

    async fn open(&self) -> Result<Arc<Connection>, Error> {
        let (setup, identity) = (&self.setup, self.setup.identity());
        let cluster = match self.connect_as(&identity).await {
            Err(error) if error.code == Code::UnknownKey => {
                let successor = setup.successor_of(&identity)?.ok_or(error)?;
                let cluster = self.connect_as(&successor).await?;
                setup.set_identity(successor);
                cluster
            }
            result => result?,
        };
        // If the old key no longer works either, the call reports why this has failed.
        let _ = setup.switch_to_new_key(&cluster).await;
        let cache = Cache::start(&cluster, setup).await;
        let connection = Arc::new(Connection { cluster, cache });
        *lock(&self.slot) = Some(OpenConnection {
            connection: Arc::clone(&connection),
            last_use: Moment::now(),
            last_heartbeat: Moment::now(),
        });
        // Values that are to outlast an outage need their connection.
        let may_idle_out = setup.offline_limit.is_zero();
        tokio::spawn(supervise(
            Arc::downgrade(&self.slot),
            Arc::downgrade(&connection),
            may_idle_out,
        ));
        tokio::spawn(follow_changes(setup.clone(), Arc::downgrade(&connection)));
        Ok(connection)
    }
}

/// Keeps the watches, leases and caches of `connection` on the newest key, and later connections on the newest nodes.
async fn follow_changes(setup: Setup, connection: Weak<Connection>) {
    loop {
        tokio::time::sleep(IDENTITY_INTERVAL).await;
        let Some(cluster) = connection.upgrade().map(|connection| connection.cluster.clone()) else {
            return;
        };
        setup.remember_nodes(&cluster);
        // The file may be replaced before the nodes know its key. A call that is rejected reports any other failure.
        let _ = setup.switch_to_new_key(&cluster).await;
    }
}

/// Empties `slot` once `connection` is idle or was frozen.
async fn supervise(slot: Weak<Slot>, connection: Weak<Connection>, may_idle_out: bool) {
    loop {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        let Some(slot) = slot.upgrade() else { return };
        let mut slot = lock(&slot);
        let is_own = |open: &&mut OpenConnection| Arc::as_ptr(&open.connection) == connection.as_ptr();
        let Some(open) = slot.as_mut().filter(is_own) else {
            return;
        };
        let is_idle = may_idle_out && connection.strong_count() == 1 && open.last_use.age() > IDLE_TIME_MAX;
        if is_idle || open.last_heartbeat.age() >= FROZEN_TIME {
            *slot = None;
            return;
        }
        open.last_heartbeat = Moment::now();
    }
}
