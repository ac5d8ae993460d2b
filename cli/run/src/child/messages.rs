//! Messages of this program while a command runs. If the command has the whole screen, as editors and agents do, they wait
//! until it ends: they would cover what it asks.

use std::os::fd::OwnedFd;
use std::sync::{Mutex, PoisonError};

use nix::sys::termios::{LocalFlags, tcgetattr};
use symbolon_cli_common::output::say;

static BESIDE: Mutex<Beside> = Mutex::new(Beside {
    terminal: None,
    waiting: Vec::new(),
});

struct Beside {
    /// The command's own terminal.
    terminal: Option<OwnedFd>,
    waiting: Vec<String>,
}

/// Shows a message now, or when the command has ended.
pub fn tell(text: &str) {
    let mut beside = BESIDE.lock().unwrap_or_else(PoisonError::into_inner);
    let settings = beside.terminal.as_ref().and_then(|terminal| tcgetattr(terminal).ok());
    // A program that reads each key draws the screen itself.
    if settings.is_some_and(|settings| !settings.local_flags.contains(LocalFlags::ICANON)) {
        beside.waiting.push(text.to_owned());
    } else {
        say(text);
    }
}

/// The command begins on this terminal.
pub(super) fn begin(terminal: OwnedFd) {
    BESIDE.lock().unwrap_or_else(PoisonError::into_inner).terminal = Some(terminal);
}

/// The command has ended, and gave the screen back.
pub(super) fn end() {
    let mut beside = BESIDE.lock().unwrap_or_else(PoisonError::into_inner);
    beside.terminal = None;
    std::mem::take(&mut beside.waiting).iter().for_each(|text| say(text));
}
