//! Adapts the amount of unanswered log entries to the link to a member. Requests share its bandwidth, so too many at once
//! would all time out, and a member that is far behind would never catch up.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits::{SEND_WINDOW_BYTES_MAX, SEND_WINDOW_BYTES_MIN};

/// The number of unanswered bytes at which a leader sends one member no further request.
pub(crate) struct SendWindow(AtomicUsize);

impl SendWindow {
    pub(crate) fn new() -> Self {
        Self(AtomicUsize::new(SEND_WINDOW_BYTES_MIN))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Records that `bytes` were accepted promptly. That doubles a full window with each round trip.
    pub(crate) fn grow(&self, bytes: usize) {
        self.0
            .store((self.bytes() + bytes).min(SEND_WINDOW_BYTES_MAX), Ordering::Relaxed);
    }

    /// Records that a request was slow or has failed.
    pub(crate) fn reset(&self) {
        self.0.store(SEND_WINDOW_BYTES_MIN, Ordering::Relaxed);
    }
}
