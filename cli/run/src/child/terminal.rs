//! A pseudo-terminal for the command, so that its output can be masked while colours, editors and pagers still work.

use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal, PipeReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;

use nix::fcntl::OFlag;
use nix::sys::termios::{self, SetArg, Termios};
use nix::unistd::{getpgrp, tcgetpgrp};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{tcgetwinsize, tcsetwinsize};

use super::ready::wait_readable;

/// How often `symbolon run` checks whether it is in the terminal's foreground again, while it runs in the background.
const FOREGROUND_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Our terminal, and the master side of the command's pseudo-terminal.
pub(super) struct Terminal {
    our_terminal: File,
    master: OwnedFd,
    /// The original settings of our terminal.
    original_settings: Termios,
    is_raw: bool,
}

/// Opens the controlling terminal of this process, if standard output is a terminal. A service may write to a terminal
/// that is not its controlling terminal.
pub(super) fn open_controlling() -> Option<File> {
    let open = || File::options().read(true).write(true).open("/dev/tty").ok();
    io::stdout().is_terminal().then(open).flatten()
}

impl Terminal {
    /// Creates a pseudo-terminal with the settings and size of `our_terminal`, in which `symbolon run` was started.
    /// Also returns the slave side, for the command to use.
    pub(super) fn new(our_terminal: File) -> io::Result<(Self, OwnedFd)> {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        grantpt(&master)?;
        unlockpt(&master)?;
        let name = ptsname(&master, Vec::new())?;
        let name = name.to_str().map_err(io::Error::other)?;
        let slave = OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(OFlag::O_NOCTTY.bits())
            .open(name)?;
        let original_settings = termios::tcgetattr(&our_terminal)?;
        termios::tcsetattr(&slave, SetArg::TCSANOW, &original_settings)?;
        let terminal = Self {
            our_terminal,
            master,
            original_settings,
            is_raw: false,
        };
        terminal.resize()?;
        Ok((terminal, slave.into()))
    }

    /// Returns a handle to the master side, which carries the command's output.
    pub(super) fn clone_master(&self) -> io::Result<OwnedFd> {
        self.master.try_clone()
    }

    /// Gives the command's terminal the size of ours.
    pub(super) fn resize(&self) -> io::Result<()> {
        Ok(tcsetwinsize(&self.master, tcgetwinsize(&self.our_terminal)?)?)
    }

    /// Switches our terminal to raw mode, so that each key reaches the command unchanged. Does nothing in the
    /// background.
    pub(super) fn enter_raw_mode(&mut self) -> io::Result<()> {
        if is_foreground(&self.our_terminal) {
            let mut raw = self.original_settings.clone();
            termios::cfmakeraw(&mut raw);
            termios::tcsetattr(&self.our_terminal, SetArg::TCSADRAIN, &raw)?;
            self.is_raw = true;
        }
        Ok(())
    }

    /// Restores the original settings of the terminal in which `symbolon run` was started.
    pub(super) fn restore_settings(&mut self) {
        if std::mem::take(&mut self.is_raw) {
            // If the terminal is gone, there is nothing to restore.
            let _ = termios::tcsetattr(&self.our_terminal, SetArg::TCSADRAIN, &self.original_settings);
        }
    }

    /// Forwards typed input to the command on a separate thread, until the command exits and `exit_pipe` closes.
    pub(super) fn forward_input(&self, exit_pipe: PipeReader) -> io::Result<()> {
        let mut our_terminal = self.our_terminal.try_clone()?;
        let mut command = File::from(self.master.try_clone()?);
        std::thread::spawn(move || {
            let mut keys = [0; 1024];
            // If our terminal fails, it is gone; the command notices that itself.
            while let Ok(true) = wait_for_input(&our_terminal, &exit_pipe) {
                match our_terminal.read(&mut keys) {
                    Ok(0) | Err(_) => return,
                    Ok(read) => {
                        if command.write_all(keys.get(..read).unwrap_or_default()).is_err() {
                            return;
                        }
                    }
                }
            }
        });
        Ok(())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.restore_settings();
    }
}

/// Returns whether this process may read from the terminal. The kernel stops a process that reads in the background.
fn is_foreground(terminal: &File) -> bool {
    tcgetpgrp(terminal).is_ok_and(|group| group == getpgrp())
}

/// Waits for typed input. Returns false once the command has exited.
fn wait_for_input(our_terminal: &File, exit_pipe: &PipeReader) -> io::Result<bool> {
    loop {
        // The system stops a process that reads in the background.
        if !is_foreground(our_terminal) {
            if wait_readable(exit_pipe, exit_pipe, Some(FOREGROUND_POLL_INTERVAL))?.0 {
                return Ok(false);
            }
            continue;
        }
        match wait_readable(our_terminal, exit_pipe, Some(FOREGROUND_POLL_INTERVAL))? {
            (_, true) => return Ok(false),
            (true, _) => return Ok(true),
            _ => {}
        }
    }
}
