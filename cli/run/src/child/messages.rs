//! Prints this program's messages while a command runs. If the command uses the whole screen, as editors and agents do,
//! messages are deferred until it exits, because they would overwrite its prompts.

use std::os::fd::OwnedFd;

use nix::sys::termios::{LocalFlags, tcgetattr};
use parking_lot::Mutex;
use symbolon_cli_common::output::say;

static QUEUE: Mutex<MessageQueue> = Mutex::new(MessageQueue {
    terminal: None,
    deferred: Vec::new(),
});

struct MessageQueue {
    /// The pseudo-terminal of the running command, if it has one.
    terminal: Option<OwnedFd>,
    deferred: Vec<String>,
}

/// Prints a message now, or after the command has exited if the command uses the whole screen.
pub fn print_or_defer(text: &str) {
    let mut queue = QUEUE.lock();
    let settings = queue.terminal.as_ref().and_then(|terminal| tcgetattr(terminal).ok());
    // A program that reads each key draws the screen itself.
    if settings.is_some_and(|settings| !settings.local_flags.contains(LocalFlags::ICANON)) {
        queue.deferred.push(text.to_owned());
    } else {
        say(text);
    }
}

/// Records that the child process has started on `terminal`. This program defers its own messages if the child uses
/// that terminal's whole screen.
pub(super) fn command_started(terminal: OwnedFd) {
    QUEUE.lock().terminal = Some(terminal);
}

/// Records that the child command has exited, and prints the messages that were held back while it used the whole
/// terminal screen.
pub(super) fn command_exited() {
    let mut queue = QUEUE.lock();
    queue.terminal = None;
    std::mem::take(&mut queue.deferred).iter().for_each(|text| say(text));
}
