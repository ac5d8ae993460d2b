//! A terminal for the command, behind ours: its output can be masked, and colours, editors and pagers still work.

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

use super::ready::ready;

/// How often a command in the background checks whether it is in the foreground again.
const FOREGROUND_EVERY: Duration = Duration::from_millis(200);

/// Our terminal, and the side of the command's terminal that carries its output.
pub(super) struct Terminal {
    ours: File,
    shown: OwnedFd,
    /// The original settings of our terminal.
    before: Termios,
    raw: bool,
}

/// The terminal that controls this process, if standard output is a terminal. A service may write to a terminal that
/// does not control it.
pub(super) fn ours() -> Option<File> {
    let open = || File::options().read(true).write(true).open("/dev/tty").ok();
    io::stdout().is_terminal().then(open).flatten()
}

impl Terminal {
    /// Creates a terminal like ours; also returns the side for the command.
    pub(super) fn like(ours: File) -> io::Result<(Self, OwnedFd)> {
        let shown = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        grantpt(&shown)?;
        unlockpt(&shown)?;
        let name = ptsname(&shown, Vec::new())?;
        let name = name.to_str().map_err(io::Error::other)?;
        let commands = OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(OFlag::O_NOCTTY.bits())
            .open(name)?;
        let before = termios::tcgetattr(&ours)?;
        termios::tcsetattr(&commands, SetArg::TCSANOW, &before)?;
        let terminal = Self {
            ours,
            shown,
            before,
            raw: false,
        };
        terminal.resize()?;
        Ok((terminal, commands.into()))
    }

    /// The side that carries the command's output.
    pub(super) fn shown(&self) -> io::Result<OwnedFd> {
        self.shown.try_clone()
    }

    /// Gives the command's terminal the size of ours.
    pub(super) fn resize(&self) -> io::Result<()> {
        Ok(tcsetwinsize(&self.shown, tcgetwinsize(&self.ours)?)?)
    }

    /// From now on each key goes to the command unchanged, unless this process is in the background.
    pub(super) fn take(&mut self) -> io::Result<()> {
        if is_foreground(&self.ours) {
            let mut raw = self.before.clone();
            termios::cfmakeraw(&mut raw);
            termios::tcsetattr(&self.ours, SetArg::TCSADRAIN, &raw)?;
            self.raw = true;
        }
        Ok(())
    }

    /// Restores the settings of our terminal.
    pub(super) fn give_back(&mut self) {
        if std::mem::take(&mut self.raw) {
            // If the terminal is gone, there is nothing to restore.
            let _ = termios::tcsetattr(&self.ours, SetArg::TCSADRAIN, &self.before);
        }
    }

    /// Forwards typed input on its own thread, until the command ends.
    pub(super) fn type_on(&self, ended: PipeReader) -> io::Result<()> {
        let (mut ours, mut command) = (self.ours.try_clone()?, File::from(self.shown.try_clone()?));
        std::thread::spawn(move || {
            let mut keys = [0; 1024];
            // If our terminal fails, it is gone; the command notices that itself.
            while let Ok(true) = wait(&ours, &ended) {
                match ours.read(&mut keys) {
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
        self.give_back();
    }
}

/// Whether this process may read from the terminal; the system stops a process that reads in the background.
fn is_foreground(terminal: &File) -> bool {
    tcgetpgrp(terminal).is_ok_and(|group| group == getpgrp())
}

/// Waits for typed input; false once the command has ended.
fn wait(ours: &File, ended: &PipeReader) -> io::Result<bool> {
    loop {
        // The system stops a process that reads in the background.
        if !is_foreground(ours) {
            if ready(ended, ended, Some(FOREGROUND_EVERY))?.0 {
                return Ok(false);
            }
            continue;
        }
        match ready(ours, ended, Some(FOREGROUND_EVERY))? {
            (_, true) => return Ok(false),
            (true, _) => return Ok(true),
            _ => {}
        }
    }
}
