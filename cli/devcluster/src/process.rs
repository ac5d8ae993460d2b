//! Starts, signals and stops the process of one node.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Instant;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::limits::{LOG_LINES_SHOWN, LOG_TAIL_BYTES, POLL_INTERVAL, STOP_TIMEOUT};

/// An error in controlling a node's process.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// The process could not be started.
    #[error("node {node}: {} could not be started: {source}", program.display())]
    Start {
        /// The index of the node whose process could not be started.
        node: u16,
        /// The path of the executable that could not be started.
        program: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The log file or the pid file could not be opened.
    #[error("node {node}: {}: {source}", path.display())]
    File {
        /// The index of the node whose log file or pid file could not be opened.
        node: u16,
        /// The path of the log file or pid file that could not be opened.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The node is already running.
    #[error("node {node} is already running")]
    Running {
        /// The index of the node that is already running.
        node: u16,
    },
    /// The node is not running.
    #[error("node {node} is not running")]
    NotRunning {
        /// The index of the node that is not running.
        node: u16,
    },
    /// A signal could not be sent.
    #[error("node {node}: {signal} could not be sent: {source}")]
    Signal {
        /// The node whose process could not be signalled.
        node: u16,
        /// The signal that could not be sent to the node's process.
        signal: Signal,
        /// The operating system's error.
        source: nix::Error,
    },
    /// Waiting for the process to exit failed.
    #[error("node {node}: waiting for its process to exit failed: {source}")]
    Wait {
        /// The index of the node whose process could not be waited for.
        node: u16,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The process did not exit in time after SIGTERM, and had to be killed.
    #[error("node {node} did not stop within {} s of SIGTERM and was killed", STOP_TIMEOUT.as_secs())]
    StopTimedOut {
        /// The node.
        node: u16,
    },
}

/// Sends a signal to one process by its id.
///
/// # Errors
/// The operating system's error.
pub fn signal_process(pid: u32, signal: Signal) -> Result<(), nix::Error> {
    let pid = i32::try_from(pid).map_err(|_| nix::Error::ESRCH)?;
    // 0 and negative numbers would address process groups.
    if pid <= 0 {
        return Err(nix::Error::ESRCH);
    }
    kill(Pid::from_raw(pid), signal)
}

/// The process of a running node. It is killed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Process {
    node: u16,
    child: Child,
    pid_file: PathBuf,
}

impl Process {
    /// Starts `program run --config CONFIG`, with stdout and stderr appended to `log`.
    pub(crate) fn start(
        node: u16,
        program: &Path,
        config: &Path,
        log: &Path,
        pid_file: &Path,
        variables: &[(&'static str, PathBuf)],
    ) -> Result<Self, ProcessError> {
        let file_error = |path: &Path| {
            let path = path.to_path_buf();
            move |source| ProcessError::File { node, path, source }
        };
        let out = OpenOptions::new()
            .create(true)
            .append(true)
            .open(log)
            .map_err(file_error(log))?;
        let err = out.try_clone().map_err(file_error(log))?;
        let mut command = Command::new(program);
        command
            .arg("run")
            .arg("--config")
            .arg(config)
            // The pipe closes when this process exits, for whatever reason, and the node then stops as well.
            .stdin(Stdio::piped())
            .env("SYMBOLON_ENDS_WITH_STDIN", "1")
            .stdout(out)
            .stderr(err);
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        let program = program.to_path_buf();
        let child = command
            .spawn()
            .map_err(|source| ProcessError::Start { node, program, source })?;
        // `Process` is built before anything else can fail, so that an error does not leave the child running.
        let process = Self {
            node,
            child,
            pid_file: pid_file.to_path_buf(),
        };
        fs::write(pid_file, process.pid().to_string()).map_err(file_error(pid_file))?;
        Ok(process)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status, if the process has exited.
    pub(crate) fn exit_status(&mut self) -> Result<Option<ExitStatus>, ProcessError> {
        self.child.try_wait().map_err(|source| ProcessError::Wait {
            node: self.node,
            source,
        })
    }

    pub(crate) fn signal(&mut self, signal: Signal) -> Result<(), ProcessError> {
        // After the process has exited, its id may belong to another process.
        if self.exit_status()?.is_some() {
            return Err(ProcessError::NotRunning { node: self.node });
        }
        signal_process(self.pid(), signal).map_err(|source| ProcessError::Signal {
            node: self.node,
            signal,
            source,
        })
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub(crate) async fn stop(mut self) -> Result<ExitStatus, ProcessError> {
        if let Some(status) = self.exit_status()? {
            return Ok(status);
        }
        self.signal(Signal::SIGTERM)?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(status) = self.exit_status()? {
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // Dropping kills it.
        Err(ProcessError::StopTimedOut { node: self.node })
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(crate) fn kill(mut self) -> Result<ExitStatus, ProcessError> {
        let wait_error = |source| ProcessError::Wait {
            node: self.node,
            source,
        };
        self.child.kill().map_err(wait_error)?;
        self.child.wait().map_err(wait_error)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // SIGKILL also kills a process that SIGSTOP has suspended. If the process has exited already, both calls fail
        // harmlessly.
        let _ = self.child.kill();
        let _ = self.child.wait();
        // A new process of the same node may have written its own id.
        if fs::read_to_string(&self.pid_file).is_ok_and(|id| id == self.pid().to_string()) {
            let _ = fs::remove_file(&self.pid_file);
        }
    }
}

/// Returns the process id in a pid file, if it still belongs to a running node.
pub(crate) fn running_node_pid(pid_file: &Path) -> Option<u32> {
    let pid: u32 = fs::read_to_string(pid_file).ok()?.trim().parse().ok()?;
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    // The kernel cuts names at 15 bytes.
    name.trim().starts_with("symbolon-node").then_some(pid)
}

/// Returns the last lines of a log, for an error message.
pub(crate) fn last_lines(log: &Path) -> String {
    let read = || -> io::Result<String> {
        let mut file = File::open(log)?;
        let from = file.metadata()?.len().saturating_sub(LOG_TAIL_BYTES);
        file.seek(SeekFrom::Start(from))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    match read() {
        Ok(text) => {
            let lines: Vec<&str> = text.lines().collect();
            let tail = lines
                .get(lines.len().saturating_sub(LOG_LINES_SHOWN)..)
                .unwrap_or_default();
            tail.iter()
                .map(|line| format!("  {}\n", without_colour(line)))
                .collect()
        }
        Err(error) => format!("  ({}: {error})\n", log.display()),
    }
}

/// Removes the terminal colour sequences (ECMA-48, CSI … m) from a line.
fn without_colour(line: &str) -> String {
    let mut parts = line.split("\x1b[");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        text + part.split_once('m').map_or(part, |(_, rest)| rest)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(folder: &Path, text: &str) -> PathBuf {
        use std::os::unix::fs::PermissionsExt;
        let path = folder.join("symbolon-node");
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    fn start(folder: &Path, text: &str) -> Process {
        let program = script(folder, text);
        Process::start(
            1,
            &program,
            Path::new("c"),
            &folder.join("log"),
            &folder.join("pid"),
            &[],
        )
        .unwrap()
    }

    #[tokio::test]
    async fn a_process_that_obeys_sigterm_stops_and_its_pid_file_goes() {
        let folder = tempfile::tempdir().unwrap();
        let mut process = start(folder.path(), "exec sleep 60");
        assert!(process.exit_status().unwrap().is_none());
        assert!(folder.path().join("pid").exists());
        process.stop().await.unwrap();
        assert!(!folder.path().join("pid").exists());
    }

    #[test]
    fn dropping_kills_even_a_stopped_process() {
        let folder = tempfile::tempdir().unwrap();
        let mut process = start(folder.path(), "exec sleep 60");
        let pid = process.pid();
        process.signal(Signal::SIGSTOP).unwrap();
        drop(process);
        assert_eq!(signal_process(pid, Signal::SIGCONT), Err(nix::Error::ESRCH));
    }

    #[test]
    fn a_signal_is_never_sent_to_a_group() {
        assert_eq!(signal_process(0, Signal::SIGCONT), Err(nix::Error::ESRCH));
        assert_eq!(signal_process(u32::MAX, Signal::SIGCONT), Err(nix::Error::ESRCH));
    }

    #[test]
    fn a_signal_after_the_end_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let mut process = start(folder.path(), "exit 0");
        process.child.wait().unwrap();
        assert!(matches!(
            process.signal(Signal::SIGCONT),
            Err(ProcessError::NotRunning { node: 1 })
        ));
    }

    #[test]
    fn colour_is_taken_out_of_a_log_line() {
        assert_eq!(
            without_colour("\x1b[2m12:00\x1b[0m \x1b[32m INFO\x1b[0m up"),
            "12:00  INFO up"
        );
        assert_eq!(without_colour("plain [m] text"), "plain [m] text");
    }

    #[test]
    fn the_last_lines_of_a_log_are_shown() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        fs::write(&log, (0..100).map(|n| format!("line {n}\n")).collect::<String>()).unwrap();
        let tail = last_lines(&log);
        assert_eq!(tail.lines().count(), LOG_LINES_SHOWN);
        assert!(tail.ends_with("  line 99\n"), "{tail}");
    }
}
