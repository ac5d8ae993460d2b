//! The one thread on which all calls of a process run.

use std::sync::mpsc;

use nix::sys::signal::{SigSet, SigmaskHow};
use symbolon_client::Error;
use symbolon_settings::errors::local;
use tokio::runtime::{Builder, Handle};

use super::fork::ProcessLocal;

static RUNTIME: ProcessLocal<Handle> = ProcessLocal::empty();

/// Returns the runtime, and starts its thread first if this process has none. The thread is never stopped.
pub(super) fn runtime() -> Result<Handle, Error> {
    let start = || {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let thread = std::thread::Builder::new().name("symbolon".to_owned());
        // The thread inherits this mask, so that it takes no signal which the program's own threads block or wait for.
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
        let started = thread.spawn(move || runtime.block_on(std::future::pending::<()>()));
        mask.thread_set_mask()?;
        started.map(|_| handle)
    };
    let handle = RUNTIME.get_or_create(start).map_err(|error: std::io::Error| {
        local(format!("cannot start a thread: {error}")).next("raise the limits on threads and open files")
    })?;
    Ok(Handle::clone(&handle))
}

/// Keeps the runtime's thread waiting until it is dropped.
pub struct Pause {
    _resume: mpsc::Sender<()>,
}

/// Stops the runtime's thread between two tasks, where it holds no lock that a forked child would need. Returns `None`
/// if there is no such thread. Only one pause can exist at a time.
pub fn pause() -> Option<Pause> {
    let ((resume, resumed), (confirm, confirmed)) = (mpsc::channel(), mpsc::channel::<()>());
    RUNTIME.get()?.spawn(async move {
        drop(confirm);
        // Nothing is ever sent. Both calls return when their sender is dropped.
        let _ = resumed.recv();
    });
    let _ = confirmed.recv();
    Some(Pause { _resume: resume })
}
