//! Takes core dumps of running processes with gdb's `gcore`.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;
use tokio::time::timeout;

use crate::limits::STEP_TIMEOUT;

/// An error in taking a core dump.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// gcore could not be started, usually because gdb is not installed.
    #[error("gcore could not be started: {source}; `apt-get install gdb`")]
    Start {
        /// The underlying I/O error.
        source: io::Error,
    },
    /// gcore did not finish in time.
    #[error("gcore did not finish dumping process {pid} within {} s", STEP_TIMEOUT.as_secs())]
    TimedOut {
        /// The id of the process whose core dump timed out.
        pid: u32,
    },
    /// gcore failed, usually because the process or the kernel forbids tracing.
    #[error(
        "gcore could not dump process {pid}: {last_error_line}\n(tracing needs root or kernel.yama.ptrace_scope=0, and a node whose configuration says development = true)"
    )]
    Failed {
        /// The id of the process that could not be dumped.
        pid: u32,
        /// The last line of gcore's standard error.
        last_error_line: String,
    },
}

/// Writes all memory that a process has mapped to `prefix.PID`; the process continues afterwards.
///
/// The dump includes memory that is excluded from normal core dumps (locked keys): it is made to be searched, so it
/// must hold everything that an attacker with a debugger would see.
///
/// # Errors
/// [`DumpError`].
pub async fn core_dump(pid: u32, prefix: &Path) -> Result<PathBuf, DumpError> {
    let mut command = Command::new("gcore");
    command
        .arg("-a")
        .arg("-o")
        .arg(prefix)
        .arg(pid.to_string())
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = match timeout(STEP_TIMEOUT, command.output()).await {
        Ok(output) => output.map_err(|source| DumpError::Start { source })?,
        Err(_) => return Err(DumpError::TimedOut { pid }),
    };
    let mut name = OsString::from(prefix);
    name.push(format!(".{pid}"));
    let path = PathBuf::from(name);
    if output.status.success() && path.is_file() {
        return Ok(path);
    }
    let last_error_line = String::from_utf8_lossy(&output.stderr)
        .lines()
        .last()
        .unwrap_or("(nothing)")
        .to_owned();
    Err(DumpError::Failed { pid, last_error_line })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_that_is_not_there_is_named() {
        let folder = tempfile::tempdir().unwrap();
        // The largest id that Linux gives is 2^22.
        let error = core_dump(4_194_305, &folder.path().join("core")).await.unwrap_err();
        assert!(error.to_string().contains("4194305"), "{error}");
    }
}
