//! Runs a command on its own terminal. This process is the child of `run`, the command's parent, and the session
//! leader.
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

use super::signals::signals_to_handle;
use super::{exit_code_for_signal, report_start_failure};

/// The internal subcommand with which `symbolon` starts itself as the leader of the command's terminal session.
pub(super) const SUBCOMMAND: &str = "__lead";

/// Runs the command in a new session, whose terminal is standard output. Returns the command's exit code.
pub(super) fn run_session_leader(command_line: &[OsString]) -> Result<u8, Error> {
    supervise(command_line).map_err(|error| local(format!("error on the command's terminal: {error}")))
}

fn supervise(command_line: &[OsString]) -> io::Result<u8> {
    setsid()?;
    rustix::process::ioctl_tiocsctty(io::stdout())?;
    let mut signals = Signals::new(signals_to_handle(&[Signal::SIGCHLD]))?;
    let Some((program, arguments)) = command_line.split_first() else {
        return Ok(1);
    };
    let child = match Command::new(program).args(arguments).process_group(0).spawn() {
        Ok(child) => child,
        Err(error) => return Ok(report_start_failure(program, &error)),
    };
    let command = Pid::from_raw(i32::try_from(child.id()).map_err(io::Error::other)?);
    // Unless SIGTTOU is blocked, the kernel stops this process when it hands over the terminal from the background.
    let mut blocked = SigSet::empty();
    blocked.add(Signal::SIGTTOU);
    blocked.thread_block()?;
    // This fails if the command has already exited, in which case it needs no terminal.
    let set_foreground = |group| {
        let _ = tcsetpgrp(io::stdout(), group);
    };
    set_foreground(command);

    for signal in signals.forever() {
        if signal != Signal::SIGCHLD as i32 {
            // This fails if the command has just exited, which the next iteration notices.
            let _ = kill(command, Signal::try_from(signal)?);
            continue;
        }
        let exit_code = loop {
            match waitpid(command, Some(WaitPidFlag::WNOHANG | WaitPidFlag::WUNTRACED))? {
                WaitStatus::Exited(_, code) => break Some(u8::try_from(code).unwrap_or(1)),
                WaitStatus::Signaled(_, signal, _) => break Some(exit_code_for_signal(signal)),
                WaitStatus::Stopped(_, stop_signal) => {
                    // These two signals mean that the command used the terminal before it got it.
                    if !matches!(stop_signal, Signal::SIGTTIN | Signal::SIGTTOU) {
                        raise(Signal::SIGSTOP)?;
                    }
                    set_foreground(command);
                    killpg(command, Signal::SIGCONT)?;
                }
                _ => break None,
            }
        };
        if let Some(code) = exit_code {
            // When a session leader ends, the system hangs up on the foreground group. Processes that the command left
            // running must survive.
            set_foreground(getpgrp());
            return Ok(code);
        }
    }
    Ok(1)
}
