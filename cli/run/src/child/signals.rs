//! The signals that are forwarded to a command.

use std::io;
use std::os::raw::c_int;
use std::thread;

use nix::sys::signal::Signal;
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::origin::WithOrigin;
use signal_hook::low_level::siginfo::Cause;
use symbolon_cli_common::interrupt::is_ignored;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// The signals that are forwarded: those that terminate, notify or wake a program, except those that only a terminal
/// sends.
pub(super) const FORWARDED: [Signal; 6] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
];

/// A signal that this process has received.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReceivedSignal {
    pub(super) signal: Signal,
    /// Whether the kernel sent the signal to the whole process group, including the command, as a terminal does for
    /// Ctrl-C.
    pub(super) sent_to_group: bool,
}

/// Starts catching the signals that are forwarded to the child command, and those in `others`. Returns a channel that
/// receives them.
pub(crate) fn watch(others: &[Signal]) -> io::Result<UnboundedReceiver<ReceivedSignal>> {
    let mut signals = SignalsInfo::<WithOrigin>::new(signals_to_handle(others))?;
    symbolon_cli_common::interrupt::start_forwarding();
    let (sender, receiver) = unbounded_channel();
    thread::spawn(move || {
        for origin in &mut signals {
            let Ok(signal) = Signal::try_from(origin.signal) else {
                continue;
            };
            let sent_to_group = matches!(origin.cause, Cause::Kernel);
            if sender.send(ReceivedSignal { signal, sent_to_group }).is_err() {
                return;
            }
        }
    });
    Ok(receiver)
}

/// Returns the forwarded signals and `others`, except those that this process was started to ignore, as with `nohup`.
/// The command ignores those too.
pub(super) fn signals_to_handle(others: &[Signal]) -> Vec<c_int> {
    let signals = FORWARDED.iter().chain(others).copied();
    signals
        .filter(|signal| !is_ignored(*signal))
        .map(|signal| signal as c_int)
        .collect()
}
