//! Decides what Ctrl-C does: it ends this process, at once or after a step, or is meant for a command that it runs.

use std::io;
use std::os::raw::c_int;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use nix::sys::signal::Signal;
use signal_hook::{flag, low_level};

use crate::failure::{Error, local};

static FORWARDING: AtomicBool = AtomicBool::new(false);
static DEFERRAL: OnceLock<io::Result<Deferral>> = OnceLock::new();

/// Records that this process forwards signals to a child command from now on.
pub fn start_forwarding() {
    FORWARDING.store(true, Ordering::Relaxed);
}

/// Returns whether a child command or [`defer_during`] decides what Ctrl-C does.
pub(crate) fn signals_are_handled() -> bool {
    FORWARDING.load(Ordering::Relaxed) || DEFERRAL.get().is_some()
}

/// Returns whether this process ignores a signal.
pub fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.unwrap_or(0) >> (signal as c_int - 1) & 1 == 1
}

/// The state that the handlers of [`defer_during`] share.
struct Deferral {
    /// Whether the next signal ends the process.
    is_immediate: Arc<AtomicBool>,
    /// The signal that has arrived during a step, or 0.
    pending: Arc<AtomicUsize>,
}

impl Deferral {
    fn install() -> io::Result<Self> {
        let (is_immediate, pending) = (Arc::new(AtomicBool::new(true)), Arc::default());
        for signal in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM] {
            if is_ignored(signal) {
                continue;
            }
            // They run in this order.
            flag::register_conditional_default(signal as c_int, Arc::clone(&is_immediate))?;
            flag::register_usize(signal as c_int, Arc::clone(&pending), signal as usize)?;
            // Only a second Ctrl-C ends the wait, because `timeout` and a closing terminal send their signals twice.
            if signal == Signal::SIGINT {
                flag::register(signal as c_int, Arc::clone(&is_immediate))?;
            }
        }
        Ok(Self { is_immediate, pending })
    }
}

/// Completes `step` before a signal ends this process. A second Ctrl-C does not wait.
pub(crate) async fn defer_during<T>(step: impl Future<Output = T>) -> Result<T, Error> {
    let to_error = |error: &io::Error| local(format!("cannot handle signals: {error}"));
    let deferral = DEFERRAL.get_or_init(Deferral::install).as_ref().map_err(to_error)?;
    deferral.is_immediate.store(false, Ordering::SeqCst);
    let output = step.await;
    deferral.is_immediate.store(true, Ordering::SeqCst);
    if let Ok(signal @ 1..) = c_int::try_from(deferral.pending.load(Ordering::SeqCst)) {
        low_level::emulate_default_handler(signal).map_err(|error| to_error(&error))?;
    }
    Ok(output)
}

/// Returns whether a signal waits for the end of a step, which should then start nothing new.
pub(crate) fn is_pending() -> bool {
    matches!(DEFERRAL.get(), Some(Ok(deferral)) if deferral.pending.load(Ordering::SeqCst) != 0)
}
