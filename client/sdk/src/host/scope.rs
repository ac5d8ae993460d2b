//! Keeps track of the calls, watches and leases of one interpreter.

use std::collections::HashMap;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, mpsc};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use serde_json::json;
use symbolon_client::{Code, Error};
use symbolon_crypto::secret::SecretBytes;
use symbolon_settings::errors::local;
use tokio::task::AbortHandle;

use super::backend::Backend;
use super::fake::FakeCluster;
use super::fork::ProcessLocal;
use super::requests::{self, Resource, describe_error, parse_config};
use super::runtime::runtime;
use super::{Completion, Queue, Value};
use crate::advice::explain;
use crate::config::Setup;
use crate::connection::lock;
use crate::{Client, Config, NoticeHandler};

/// How long the end of a process waits for the revocation of its leases.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of notices that wait for the host.
const NOTICES_MAX: usize = 100;

/// The variable in which hosts count the installed fakes, so that the programs which a test starts read no real secret.
const FAKE_VARIABLE: &str = "SYMBOLON_FAKE_CLUSTERS";

/// Ids continue after a fork, so that the id of a parent's watch or lease means nothing in the child.
static NEXT_ID: AtomicU32 = AtomicU32::new(0);

/// The state of a scope in one process.
#[derive(Default)]
pub(super) struct Registry {
    calls: Mutex<HashMap<u32, (AbortHandle, Queue)>>,
    /// The watches and leases, by the id of the call that opened them.
    pub(super) resources: Mutex<HashMap<u32, Arc<Resource>>>,
    notices: Mutex<Vec<String>>,
    /// The queue that is woken for a notice even if no call is pending.
    listener: OnceLock<Queue>,
}

impl Registry {
    pub(super) fn add_notice(&self, notice: &str) {
        let mut notices = lock(&self.notices);
        if notices.len() < NOTICES_MAX {
            notices.push(notice.to_owned());
        }
        drop(notices);
        self.listener.get().inspect(|queue| queue.wake());
        lock(&self.calls).values().for_each(|(_, queue)| queue.wake());
    }
}

/// Everything that one interpreter has started. Node.js has one for each worker thread.
#[derive(Clone)]
pub struct Scope {
    registry: Arc<ProcessLocal<Registry>>,
    /// The installed fakes, of which the last one answers. A forked child keeps them, so that it reads no real secret.
    fakes: Arc<Mutex<Vec<FakeCluster>>>,
}

impl Default for Scope {
    fn default() -> Self {
        Self {
            registry: Arc::new(ProcessLocal::empty()),
            fakes: Arc::default(),
        }
    }
}

/// A client that connects anew in a forked child.
pub struct Session {
    scope: Scope,
    /// Whether this process or thread was started by a test that has installed a fake.
    is_under_foreign_fake: bool,
    config: Config,
    offline_limit: Duration,
    /// The settings, which are not read while a fake is installed.
    setup: OnceLock<Setup>,
    client: ProcessLocal<Client>,
}

impl Session {
    fn backend(&self) -> Result<Backend, Error> {
        if let Some(fake) = self.scope.fakes().last() {
            return Ok(Backend::Fake(fake.clone()));
        }
        if self.is_under_foreign_fake {
            let message = "a test has installed a FakeCluster, which this process or worker thread cannot reach";
            let next =
                format!("install another one here; to use the real cluster, remove the variable {FAKE_VARIABLE}");
            return Err(local(message).next(next));
        }
        let create = || match self.setup.get() {
            Some(setup) => setup.for_child().map(Client::with_setup),
            None => Client::with_offline_limit(self.config.clone(), self.offline_limit),
        };
        let client = self.client.get_or_create(create)?;
        self.setup.get_or_init(|| client.setup().clone());
        Ok(Backend::Cluster(client))
    }

    /// Returns the version and the value of a secret, if it is cached.
    pub fn get_cached(&self, path: &str, purpose: &str) -> Option<(u64, Value)> {
        let client = self.client.get().filter(|_| self.scope.fakes().is_empty())?;
        let secret = client.get_cached(path, purpose)?;
        Some((secret.version, Value(secret.value)))
    }

    /// Disconnects until the next call, as [`Client::close`] does.
    pub fn close(&self) {
        self.client.get().inspect(|client| client.close());
    }
}

impl Scope {
    /// Returns a new scope whose calls are answered by the same fakes as this one's.
    #[must_use]
    pub fn sharing_fakes(&self) -> Self {
        Self {
            fakes: Arc::clone(&self.fakes),
            ..Self::default()
        }
    }

    fn registry(&self) -> Arc<Registry> {
        let Ok(registry) = self.registry.get_or_create(|| Ok::<_, Infallible>(Registry::default()));
        registry
    }

    pub(super) fn fakes(&self) -> MutexGuard<'_, Vec<FakeCluster>> {
        lock(&self.fakes)
    }

    pub(super) fn notice_handler(&self) -> NoticeHandler {
        let scope = self.clone();
        Arc::new(move |notice| scope.registry().add_notice(notice))
    }

    /// Wakes `queue` for each notice, also between calls. Only the first queue counts.
    pub fn listen(&self, queue: &Queue) {
        self.registry().listener.get_or_init(|| queue.clone());
    }

    /// Creates a client from its options and the host's environment, which are in the JSON object `config`.
    pub fn open_session(&self, config: &str) -> Result<Session, Error> {
        let (config, offline_limit) = parse_config(config, self.notice_handler())?;
        config.check(offline_limit).map_err(explain)?;
        let fake_count = config
            .environment
            .get(FAKE_VARIABLE)
            .and_then(|count| count.to_str()?.parse().ok());
        let session = Session {
            scope: self.clone(),
            is_under_foreign_fake: fake_count > Some(self.fakes().len()),
            config,
            offline_limit,
            setup: OnceLock::new(),
            client: ProcessLocal::empty(),
        };
        // Wrong settings are reported now.
        session.backend()?;
        Ok(session)
    }

    /// Starts the call that the JSON object `request` describes, and returns its id. `value` is the value of a write.
    pub fn start(&self, session: &Session, queue: &Queue, request: &str, value: &[u8]) -> Result<u32, Error> {
        let (client, request, value) = (
            session.backend()?,
            requests::parse(request)?,
            SecretBytes::copy_from(value),
        );
        let (registry, runtime) = (self.registry(), runtime()?);
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let task_registry = Arc::clone(&registry);
        let task = async move {
            let call = requests::run(&client, &task_registry, id, request, value);
            let result = AssertUnwindSafe(call).catch_unwind().await;
            let result =
                result.unwrap_or_else(|_| Err(Error::new(Code::Internal, "the call panicked").next("report this")));
            let (json, values) = match result {
                Ok((result, values)) => (json!({ "ok": result }), values),
                Err(error) => (json!({ "error": describe_error(&error) }), Vec::new()),
            };
            let call = lock(&task_registry.calls).remove(&id);
            if let Some((_, queue)) = call {
                let json = json.to_string();
                queue.push(Completion { id, json, values });
            }
        };
        // The task cannot remove its entry before that exists, because the lock is held.
        let mut calls = lock(&registry.calls);
        calls.insert(id, (runtime.spawn(task).abort_handle(), queue.clone()));
        Ok(id)
    }

    /// Cancels a call, and closes the watch or the lease that it has opened. Unknown ids are ignored.
    pub fn cancel(&self, id: u32) {
        let Some((registry, runtime)) = self
            .registry
            .get()
            .and_then(|registry| Some((registry, runtime().ok()?)))
        else {
            return;
        };
        // On the runtime's thread, the call cannot be about to open something.
        runtime.spawn(async move {
            let call = lock(&registry.calls).remove(&id);
            call.inspect(|(task, _)| task.abort());
            let resource = lock(&registry.resources).remove(&id);
            resource.inspect(|resource| resource.close());
        });
    }

    /// Returns the messages that the host should log.
    pub fn take_notices(&self) -> Vec<String> {
        let notices = self
            .registry
            .get()
            .map(|registry| std::mem::take(&mut *lock(&registry.notices)));
        notices.unwrap_or_default()
    }

    /// Returns the error that has ended the lease with this id, as JSON.
    pub fn lease_end(&self, id: u32) -> Option<String> {
        let resource = Arc::clone(lock(&self.registry.get()?.resources).get(&id)?);
        Some(describe_error(&resource.as_lease()?.ended()?).to_string())
    }

    /// Revokes all leases. It blocks for at most two seconds. Calls and watches continue, because other threads may be
    /// waiting for them.
    pub fn end_leases(&self) {
        let Some(registry) = self.registry.get() else { return };
        let is_lease = |_: &u32, resource: &mut Arc<Resource>| resource.as_lease().is_some();
        let resources: HashMap<_, _> = lock(&registry.resources).extract_if(is_lease).collect();
        let Some(runtime) = (!resources.is_empty()).then(runtime).and_then(Result::ok) else {
            return;
        };
        let (report, results) = mpsc::channel();
        runtime.spawn(async move {
            let leases = resources.values().filter_map(|resource| resource.as_lease());
            let revocations: Vec<_> = leases.map(crate::Lease::end).collect();
            let results = join_all(revocations).await;
            // This deletes the CA files.
            drop(resources);
            report.send(results.iter().all(Result::is_ok))
        });
        if results.recv_timeout(EXIT_TIMEOUT) != Ok(true) {
            self.registry()
                .add_notice("a lease was not revoked at exit, so its account lasts until its TTL ends");
        }
    }

    /// Cancels all calls, and ends all watches and leases.
    pub fn close(&self) {
        if let Some(registry) = self.registry.get() {
            let calls = std::mem::take(&mut *lock(&registry.calls));
            calls.values().for_each(|(task, _)| task.abort());
            lock(&registry.resources).retain(|_, resource| resource.as_lease().is_some());
        }
        self.end_leases();
    }
}
