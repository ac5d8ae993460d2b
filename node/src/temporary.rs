//! Removes temporary and incomplete files if a signal ends the command. They may hold the PIN, fill the node's disk, or
//! pass for a backup.

use nix::sys::signal::Signal;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use signal_hook::iterator::Signals;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const ENDING_SIGNALS: [Signal; 3] = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP];

/// The files and directories to remove. It is `None` until the signals are handled.
static PATHS: Mutex<Option<Vec<PathBuf>>> = Mutex::new(None);

/// The extension that a path gets while a signal removes it.
pub(crate) const DISCARDED_EXTENSION: &str = "discarded";

/// Locked for reading during each step that a signal must not interrupt.
static CRITICAL_STEPS: RwLock<()> = RwLock::new(());
/// How long a signal waits for those steps, which may hang.
const CRITICAL_STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes SIGINT, SIGTERM and SIGHUP wait until the result is dropped.
pub(crate) fn delay_signals() -> io::Result<RwLockReadGuard<'static, ()>> {
    handle_signals(&ENDING_SIGNALS)?;
    Ok(CRITICAL_STEPS.read())
}

/// Leaves SIGINT and SIGTERM to a process that has its own handlers. Call this before anything else in this module.
pub(crate) fn handle_only_hangups() -> io::Result<()> {
    handle_signals(&[Signal::SIGHUP])
}

/// Installs the handler, unless there is one.
fn handle_signals(signals: &[Signal]) -> io::Result<()> {
    let mut paths = PATHS.lock();
    if paths.is_none() {
        let signals = signals.iter().map(|signal| *signal as i32);
        let mut signals = Signals::new(signals.filter(|signal| !is_ignored(*signal)))?;
        std::thread::spawn(move || signals.forever().for_each(remove_all_and_exit));
        *paths = Some(Vec::new());
    }
    Ok(())
}

/// While this value exists, SIGINT, SIGTERM and SIGHUP remove a file or directory before they end the process.
#[must_use]
pub(crate) struct RemovedOnSignal(PathBuf);

impl RemovedOnSignal {
    /// Protects `path`, which need not exist yet.
    pub(crate) fn new(path: &Path) -> io::Result<Self> {
        handle_signals(&ENDING_SIGNALS)?;
        PATHS.lock().get_or_insert_default().push(path.to_owned());
        Ok(Self(path.to_owned()))
    }
}

impl Drop for RemovedOnSignal {
    /// After a signal, this waits for the end of the process, which must not exit before the removal is complete.
    fn drop(&mut self) {
        if let Some(paths) = PATHS.lock().as_mut() {
            paths.retain(|path| *path != self.0);
        }
    }
}

/// Returns whether the parent has told this process to ignore a signal, as `nohup` does.
fn is_ignored(signal: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

/// Removes a file, or a directory with its contents.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata()?.is_dir() {
        true => std::fs::remove_dir_all(path),
        false => std::fs::remove_file(path),
    }
}

/// Removes all protected paths, and ends the process as `signal` would.
pub(crate) fn remove_all_and_exit(signal: i32) {
    let paths = PATHS.lock();
    let _no_critical_step = CRITICAL_STEPS.try_write_for(CRITICAL_STEP_TIMEOUT);
    for path in paths.iter().flatten() {
        // The new name keeps the command from moving a partly removed store into place.
        let discarded = path.with_added_extension(DISCARDED_EXTENSION);
        match std::fs::rename(path, &discarded).and_then(|()| remove(&discarded)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                say!("warning: could not remove {}: {error}", discarded.display());
            }
            _ => {}
        }
    }
    // This returns only if it fails.
    let _ = signal_hook::low_level::emulate_default_handler(signal);
    signal_hook::low_level::exit(128 + signal);
}
