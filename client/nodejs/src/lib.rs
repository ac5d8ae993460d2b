//! The native module: passes the calls of the Node.js package to [`symbolon_sdk::host`]. `lib/native.cts` has its types.
#![deny(unsafe_code)]

use std::os::fd::IntoRawFd as _;

use napi::Env;
use napi::bindgen_prelude::{BufferSlice, Result};
use napi_derive::napi;
use symbolon_sdk::{Error, host};

thread_local! {
    /// Holds the thread's fakes. Jest loads the package again after `resetModules`, and each load has its own scope.
    static THREAD_SCOPE: host::Scope = host::Scope::default();
}

/// Converts `error` into an exception whose message is JSON.
fn failure(error: Error) -> napi::Error {
    napi::Error::from_reason(host::describe_error(&error).to_string())
}

/// A value that JavaScript holds without having exposed it.
#[napi]
pub struct Value(host::Value);

#[napi]
impl Value {
    /// Returns a copy of the bytes.
    #[napi]
    pub fn expose<'env>(&self, env: &'env Env) -> Result<BufferSlice<'env>> {
        BufferSlice::copy_from(env, self.0.expose())
    }

    /// Returns this value, a lease's URL, with another scheme.
    #[napi]
    pub fn with_scheme(&self, scheme: String) -> Result<Self> {
        self.0.with_scheme(&scheme).map(Self).map_err(failure)
    }
}

/// One client.
#[napi]
pub struct Session(host::Session);

#[napi]
impl Session {
    /// Returns the version and the value of a secret, if it is cached.
    #[napi]
    pub fn get_cached(&self, path: String, purpose: String) -> Option<(f64, Value)> {
        let (version, value) = self.0.get_cached(&path, &purpose)?;
        Some((version as f64, Value(value)))
    }

    /// Disconnects until the next call.
    #[napi]
    pub fn close(&self) {
        self.0.close();
    }
}

/// A cluster in memory, for tests.
#[napi]
pub struct Fake(host::Fake);

#[napi]
impl Fake {
    /// Makes it answer all calls of its thread.
    #[napi]
    pub fn install(&self) {
        self.0.install();
    }

    /// Undoes that.
    #[napi]
    pub fn uninstall(&self) {
        self.0.uninstall();
    }

    /// Runs a command of the test, and returns its result as JSON.
    #[napi]
    pub fn control(&self, command: String, value: Option<&[u8]>) -> Result<String> {
        self.0.control(&command, value.unwrap_or_default()).map_err(failure)
    }
}

/// The calls, watches and leases of the main thread or of one worker. They end with it.
#[napi]
pub struct Scope {
    scope: host::Scope,
    queue: host::Queue,
    /// The socket that becomes readable when there is something to take. JavaScript owns it.
    #[napi(readonly)]
    pub socket: i32,
}

#[napi]
impl Scope {
    /// Creates the scope of the calling thread.
    #[napi(constructor)]
    pub fn new(env: &Env) -> Result<Self> {
        let (queue, socket) = host::Queue::new().map_err(failure)?;
        let scope = THREAD_SCOPE.with(host::Scope::sharing_fakes);
        scope.listen(&queue);
        env.add_env_cleanup_hook(scope.clone(), |scope| scope.close())?;
        Ok(Self {
            scope,
            queue,
            socket: socket.into_raw_fd(),
        })
    }

    /// Creates a client.
    #[napi]
    pub fn open_session(&self, config: String) -> Result<Session> {
        self.scope.open_session(&config).map(Session).map_err(failure)
    }

    /// Creates a fake cluster.
    #[napi]
    pub fn create_fake(&self) -> Fake {
        Fake(host::Fake::new(&self.scope))
    }

    /// Starts a call, and returns its id.
    #[napi]
    pub fn start(&self, session: &Session, request: String, value: Option<&[u8]>) -> Result<u32> {
        let started = self
            .scope
            .start(&session.0, &self.queue, &request, value.unwrap_or_default());
        started.map_err(failure)
    }

    /// Returns the id, the outcome and the values of each call that has finished.
    #[napi]
    pub fn take(&self) -> Vec<(u32, String, Vec<Value>)> {
        let convert = |done: host::Completion| (done.id, done.json, done.values.into_iter().map(Value).collect());
        self.queue.take().into_iter().map(convert).collect()
    }

    /// Returns the messages to show.
    #[napi]
    pub fn take_notices(&self) -> Vec<String> {
        self.scope.take_notices()
    }

    /// Cancels a call, and closes what it has opened.
    #[napi]
    pub fn cancel(&self, id: u32) {
        self.scope.cancel(id);
    }

    /// Returns the error that has ended a lease.
    #[napi]
    pub fn lease_end(&self, id: u32) -> Option<String> {
        self.scope.lease_end(id)
    }

    /// Cancels all calls, and revokes all leases.
    #[napi]
    pub fn close(&self) {
        self.scope.close();
    }
}
