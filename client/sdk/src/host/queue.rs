//! Hands finished calls to the host, and wakes it through a socket.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};

use rustix::net::SendFlags;
use symbolon_client::Error;
use symbolon_settings::errors::local;

use super::Value;
use crate::connection::lock;

/// The end of a call.
pub struct Completion {
    /// The call's id.
    pub id: u32,
    /// `{"ok": RESULT}`, or `{"error": ERROR}`.
    pub json: String,
    /// The values that belong to the result.
    pub values: Vec<Value>,
}

/// The finished calls of one waiting thread or event loop.
#[derive(Clone)]
pub struct Queue(Arc<(UnixStream, Mutex<Vec<Completion>>)>);

impl Queue {
    /// Returns a queue, and a non-blocking socket that becomes readable when there is something to take. The host
    /// reads the socket before it calls [`Self::take`], and closes it in the end.
    pub fn new() -> Result<(Self, OwnedFd), Error> {
        let sockets =
            UnixStream::pair().and_then(|(reader, writer)| reader.set_nonblocking(true).map(|()| (reader, writer)));
        let (reader, writer) = sockets
            .map_err(|error| local(format!("cannot create a socket: {error}")).next("raise the limit on open files"))?;
        Ok((Self(Arc::new((writer, Mutex::default()))), reader.into()))
    }

    /// Returns the calls that have finished since the last time.
    pub fn take(&self) -> Vec<Completion> {
        std::mem::take(&mut lock(&self.0.1))
    }

    pub(super) fn push(&self, completion: Completion) {
        let mut completions = lock(&self.0.1);
        completions.push(completion);
        let is_first = completions.len() == 1;
        drop(completions);
        if is_first {
            self.wake();
        }
    }

    pub(super) fn wake(&self) {
        // This fails only if the socket is full, and so readable, or if the host has stopped waiting.
        let _ = rustix::net::send(&self.0.0, &[0], SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }
}
