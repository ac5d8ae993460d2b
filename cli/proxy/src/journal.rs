//! The log of requests: one entry before a request is sent, and another when it ends.

use std::io;
use std::time::Duration;

use crate::host::Target;
use crate::refusal::Refusal;

/// The entry in the proxy's request log for an HTTP request that is about to be forwarded or refused.
#[derive(Debug, Clone, Copy)]
pub struct RequestStart<'a> {
    /// The request's sequence number within this `symbolon run`, starting at 1.
    pub number: u64,
    /// The name of the proxied API whose key the request carries, if any.
    pub service: Option<&'a str>,
    /// The HTTP method, or `CONNECT` for a connection that is forwarded unmodified.
    pub method: &'a str,
    /// The destination host and port.
    pub target: &'a Target,
    /// The URL path without its parameters, which may be secret.
    pub path: &'a str,
    /// The reason why the request is refused, if it is.
    pub refusal: Option<&'a Refusal>,
}

/// The outcome of a request that was sent.
#[derive(Debug, Clone, Copy)]
pub struct RequestEnd {
    /// The request's sequence number within this `symbolon run`.
    pub number: u64,
    /// The HTTP status, if a response arrived.
    pub status: Option<u16>,
    /// The size of the request body in bytes.
    pub sent_bytes: u64,
    /// The size of the response body in bytes.
    pub received_bytes: u64,
    /// The time from the request's arrival to the last byte of the response.
    pub duration: Duration,
}

/// A journal that discards everything, for tests of clients.
#[derive(Debug, Clone, Copy, Default)]
pub struct NullJournal;

impl Journal for NullJournal {
    fn log_start(&self, _: &RequestStart<'_>) -> io::Result<()> {
        Ok(())
    }

    fn log_end(&self, _: &RequestEnd) {}
}

/// A log of the HTTP requests that pass through the credential proxy.
pub trait Journal: Send + Sync + 'static {
    /// Logs a request before it is sent.
    ///
    /// # Errors
    /// The entry could not be written; the request is then refused.
    fn log_start(&self, request: &RequestStart<'_>) -> io::Result<()>;

    /// Logs how a request ended.
    fn log_end(&self, end: &RequestEnd);

    /// Shows the user a note from the proxy, about something that the proxied program cannot know. The same note may be
    /// passed several times.
    fn note(&self, _: &str) {}

    /// Reports to the user why a request got no response from its host. The same reason may be passed several times.
    fn report_failure(&self, _: &Refusal) {}
}
