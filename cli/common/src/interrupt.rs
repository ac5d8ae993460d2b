//! Records whether Ctrl-C is meant for this process or for a command that it runs.

use std::sync::atomic::{AtomicBool, Ordering};

static FORWARDING: AtomicBool = AtomicBool::new(false);

/// Records that signals are forwarded to a command from now on.
pub fn start_forwarding() {
    FORWARDING.store(true, Ordering::Relaxed);
}

/// Returns whether a command is running, and so decides what Ctrl-C means.
pub(crate) fn signals_are_forwarded() -> bool {
    FORWARDING.load(Ordering::Relaxed)
}
