//! Records whether Ctrl-C is meant for this process or for a command that it runs.

use std::sync::atomic::{AtomicBool, Ordering};

static FORWARDING: AtomicBool = AtomicBool::new(false);

/// Records that this process forwards signals to a child command from now on.
pub fn start_forwarding() {
    FORWARDING.store(true, Ordering::Relaxed);
}

/// Returns whether signals are forwarded to a child command, which then decides what Ctrl-C does.
pub(crate) fn signals_are_forwarded() -> bool {
    FORWARDING.load(Ordering::Relaxed)
}
