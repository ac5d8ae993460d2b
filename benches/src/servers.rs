//! Runs the server processes of the products that the benchmark compares with.

use crate::measure::{self, MeasureError};
use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// The processes of one cluster, which are killed when it is dropped.
#[derive(Default)]
pub(crate) struct Servers {
    processes: Vec<Child>,
    log_files: Vec<PathBuf>,
}

impl Servers {
    /// Starts one more process, which writes its output to `log_file`.
    pub(crate) fn start(&mut self, command: &mut Command, log_file: PathBuf) -> io::Result<()> {
        let log = File::create(&log_file)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.processes.push(command.spawn()?);
        self.log_files.push(log_file);
        Ok(())
    }

    /// Returns the output of all processes.
    pub(crate) fn logs(&self) -> io::Result<String> {
        self.log_files.iter().map(std::fs::read_to_string).collect()
    }

    /// Returns the user and system CPU time of all processes together, in µs.
    pub(crate) fn cpu_us(&self) -> Result<f64, MeasureError> {
        self.processes.iter().map(Child::id).map(measure::process_cpu_us).sum()
    }

    /// Returns the resident memory of the largest process, in KiB.
    pub(crate) fn max_resident_kib(&self) -> Result<u64, MeasureError> {
        let mut largest = 0;
        for process in &self.processes {
            largest = largest.max(measure::resident_kib(process.id())?);
        }
        Ok(largest)
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // This fails if the process has already exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// Returns a command that inherits only `PATH`, because other variables may point to the user's real cluster.
pub(crate) fn command(program: &str) -> Command {
    let search_path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into());
    let mut command = Command::new(program);
    command.env_clear().env("PATH", search_path);
    command
}

/// Returns the first line that `program --version` prints, or `None` if the program is not installed.
pub(crate) fn version(program: &str) -> Option<String> {
    let output = command(program).arg("--version").output().ok()?;
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .next()
        .map(str::to_owned)
}

/// Returns `count` free loopback addresses. Each is bound once and released, so another program may take it first.
pub(crate) fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    let listeners: Vec<TcpListener> = (0..count)
        .map(|_| TcpListener::bind(("127.0.0.1", 0)))
        .collect::<io::Result<_>>()?;
    listeners.iter().map(TcpListener::local_addr).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_different_and_on_loopback() {
        let mut addresses = free_addresses(6).unwrap();
        assert!(
            addresses
                .iter()
                .all(|address| address.ip().is_loopback() && address.port() != 0)
        );
        addresses.sort();
        addresses.dedup();
        assert_eq!(addresses.len(), 6);
    }
}
