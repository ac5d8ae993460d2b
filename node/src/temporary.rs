//! Removes temporary directories if a signal ends the command, because they may hold the PIN or fill the node's disk.

use nix::sys::signal::Signal;
use parking_lot::Mutex;
use signal_hook::iterator::Signals;
use std::io;
use std::path::{Path, PathBuf};

/// The directories to remove. It is `None` until the signals are handled.
static DIRECTORIES: Mutex<Option<Vec<PathBuf>>> = Mutex::new(None);

/// While this value exists, SIGINT, SIGTERM and SIGHUP remove a directory before they end the process.
#[must_use]
pub(crate) struct RemovedOnSignal(PathBuf);

impl RemovedOnSignal {
    /// Protects `directory`, which need not exist yet.
    pub(crate) fn new(directory: &Path) -> io::Result<Self> {
        let mut directories = DIRECTORIES.lock();
        if directories.is_none() {
            let signals = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP].map(|signal| signal as i32);
            let mut signals = Signals::new(signals.into_iter().filter(|signal| !is_ignored(*signal)))?;
            std::thread::spawn(move || signals.forever().for_each(remove_all_and_exit));
        }
        directories.get_or_insert_default().push(directory.to_owned());
        Ok(Self(directory.to_owned()))
    }
}

impl Drop for RemovedOnSignal {
    /// After a signal, this waits for the end of the process, which must not exit before the removal is complete.
    fn drop(&mut self) {
        if let Some(directories) = DIRECTORIES.lock().as_mut() {
            directories.retain(|directory| *directory != self.0);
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

fn remove_all_and_exit(signal: i32) {
    let directories = DIRECTORIES.lock();
    for directory in directories.iter().flatten() {
        // The new name keeps the command from moving a partly removed store into place.
        let discarded = directory.with_added_extension("discarded");
        match std::fs::rename(directory, &discarded).and_then(|()| std::fs::remove_dir_all(&discarded)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                eprintln!("warning: could not remove {}: {error}", discarded.display());
            }
            _ => {}
        }
    }
    // This returns only if it fails.
    let _ = signal_hook::low_level::emulate_default_handler(signal);
    signal_hook::low_level::exit(128 + signal);
}
