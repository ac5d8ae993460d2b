//! Runs a command on its own terminal. This process stands between `run` and the command, and leads their session.
//!
//! It makes Ctrl-Z work: a terminal cannot stop a command without a parent in the same session. When the command is
//! stopped, the leader stops itself. `run` notices, stops too, and gives the terminal back to the shell.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::signal::{SigSet, Signal, kill, killpg, raise};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgrp, setsid, tcsetpgrp};
use signal_hook::iterator::Signals;
use symbolon_cli_common::failure::{Error, local};

use super::signals::wanted;
use super::{code_of_signal, not_started};

/// First argument that makes this program a leader.
pub(super) const WORD: &str = "__lead";

/// Runs the command; its standard output is the terminal. Returns its exit code.
pub(super) fn lead(words: &[OsString]) -> Result<u8, Error> {
    follow(words).map_err(|error| local(format!("the command's terminal: {error}")))
}

fn follow(words: &[OsString]) -> io::Result<u8> {
    setsid()?;
    rustix::process::ioctl_tiocsctty(io::stdout())?;
    let mut signals = Signals::new(wanted(&[Signal::SIGCHLD]))?;
    let Some((program, arguments)) = words.split_first() else {
        return Ok(1);
    };
    let child = match Command::new(program).args(arguments).process_group(0).spawn() {
        Ok(child) => child,
        Err(error) => return Ok(not_started(program, &error)),
    };
    let command = Pid::from_raw(i32::try_from(child.id()).map_err(io::Error::other)?);
    // Without this, the system stops this process when it hands over the terminal from the background.
    let mut quiet = SigSet::empty();
    quiet.add(Signal::SIGTTOU);
    quiet.thread_block()?;
    // This fails if the command has already ended; then it needs no terminal.
    let to_front = |group| {
        let _ = tcsetpgrp(io::stdout(), group);
    };
    to_front(command);
    for signal in signals.forever() {
        if signal != Signal::SIGCHLD as i32 {
            // This fails if the command has just ended; the next iteration notices.
            let _ = kill(command, Signal::try_from(signal)?);
            continue;
        }
        let ended = loop {
            match waitpid(command, Some(WaitPidFlag::WNOHANG | WaitPidFlag::WUNTRACED))? {
                WaitStatus::Exited(_, code) => break Some(u8::try_from(code).unwrap_or(1)),
                WaitStatus::Signaled(_, signal, _) => break Some(code_of_signal(signal)),
                WaitStatus::Stopped(_, why) => {
                    // These two signals mean that the command used the terminal before it got it.
                    if !matches!(why, Signal::SIGTTIN | Signal::SIGTTOU) {
                        raise(Signal::SIGSTOP)?;
                    }
                    to_front(command);
                    killpg(command, Signal::SIGCONT)?;
                }
                _ => break None,
            }
        };
        if let Some(code) = ended {
            // When a session leader ends, the system hangs up on the foreground group. Processes that the command left
            // running must survive.
            to_front(getpgrp());
            return Ok(code);
        }
    }
    Ok(1)
}
