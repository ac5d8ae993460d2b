//! `symbolon._native`: passes the calls of the Python package to [`symbolon_sdk::host`].
//!
//! No function here releases the GIL. So while one thread forks, no other can be holding one of Rust's locks.
#![forbid(unsafe_code)]

use std::os::fd::IntoRawFd as _;
use std::sync::{Mutex, PoisonError};

use pyo3::exceptions::PyException;
use pyo3::prelude::*;
use symbolon_sdk::{Error, host};

pyo3::create_exception!(symbolon._native, Failure, PyException, "An error, as JSON.");

fn failure(error: Error) -> PyErr {
    Failure::new_err(host::describe_error(&error).to_string())
}

#[pyclass(frozen)]
struct Value(host::Value);

#[pymethods]
impl Value {
    fn expose(&self) -> &[u8] {
        self.0.expose()
    }

    fn with_redis_query(&self, query: &str) -> Self {
        Self(self.0.with_redis_query(query))
    }

    fn with_scheme(&self, scheme: &str) -> PyResult<Self> {
        self.0.with_scheme(scheme).map(Self).map_err(failure)
    }
}

#[pyclass(frozen)]
struct Queue(host::Queue);

#[pymethods]
impl Queue {
    /// Returns a queue and the file descriptor of its socket, which the caller must close.
    #[staticmethod]
    fn open() -> PyResult<(Self, i32)> {
        let (queue, socket) = host::Queue::new().map_err(failure)?;
        Ok((Self(queue), socket.into_raw_fd()))
    }

    fn take(&self) -> Vec<(u32, String, Vec<Value>)> {
        let convert = |done: host::Completion| (done.id, done.json, done.values.into_iter().map(Value).collect());
        self.0.take().into_iter().map(convert).collect()
    }
}

#[pyclass(frozen)]
struct Session(host::Session);

#[pymethods]
impl Session {
    fn get_cached(&self, path: &str, purpose: &str) -> Option<(u64, Value)> {
        let (version, value) = self.0.get_cached(path, purpose)?;
        Some((version, Value(value)))
    }

    fn close(&self) {
        self.0.close();
    }
}

#[pyclass(frozen)]
struct Fake(host::Fake);

#[pymethods]
impl Fake {
    fn install(&self) {
        self.0.install();
    }

    fn uninstall(&self) {
        self.0.uninstall();
    }

    fn control(&self, command: &str, value: &[u8]) -> PyResult<String> {
        self.0.control(command, value).map_err(failure)
    }
}

#[pyclass(frozen)]
#[derive(Default)]
struct Scope {
    scope: host::Scope,
    pause: Mutex<Option<host::Pause>>,
}

#[pymethods]
impl Scope {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    fn open_session(&self, config: &str) -> PyResult<Session> {
        self.scope.open_session(config).map(Session).map_err(failure)
    }

    fn create_fake(&self) -> Fake {
        Fake(host::Fake::new(&self.scope))
    }

    fn start(&self, session: &Session, queue: &Queue, request: &str, value: &[u8]) -> PyResult<u32> {
        self.scope.start(&session.0, &queue.0, request, value).map_err(failure)
    }

    fn cancel(&self, id: u32) {
        self.scope.cancel(id);
    }

    fn take_notices(&self) -> Vec<String> {
        self.scope.take_notices()
    }

    fn lease_end(&self, id: u32) -> Option<String> {
        self.scope.lease_end(id)
    }

    fn end_leases(&self) {
        self.scope.end_leases();
    }

    fn before_fork(&self) {
        *self.pause.lock().unwrap_or_else(PoisonError::into_inner) = host::pause();
    }

    fn after_fork(&self, is_child: bool) {
        let pause = self.pause.lock().unwrap_or_else(PoisonError::into_inner).take();
        // The child has no thread that could be woken.
        if is_child {
            std::mem::forget(pause);
        }
    }
}

#[pymodule(gil_used = true)]
mod _native {
    #[pymodule_export]
    use super::{Failure, Fake, Queue, Scope, Session, Value};

    #[pyo3::pyfunction]
    fn is_written_by_contributors(variable: &str) -> bool {
        symbolon_sdk::host::is_written_by_contributors(variable)
    }
}
