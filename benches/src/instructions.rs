//! Counts the instructions that processes execute, with `perf stat`, if the processor and the kernel support it;
//! virtual machines often do not.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::process::{Child, Command, Stdio};

/// Checks that instructions can be counted on this machine. The error gives the reason if they cannot.
pub(crate) fn check_support() -> Result<(), &'static str> {
    let output = Command::new("perf")
        .args(["stat", "-x,", "-e", "instructions:u", "true"])
        .output();
    let Ok(output) = output else {
        return Err("`perf` is not installed (Debian: linux-perf)");
    };
    match parse(&String::from_utf8_lossy(&output.stderr)) {
        Some(_) => Ok(()),
        None => Err("`perf stat` counts no instructions on this machine"),
    }
}

/// A running `perf stat` process that counts instructions.
pub(crate) struct Counter(Child);

impl Counter {
    /// Starts counting the instructions of the processes `pids`. Returns `None` if `perf` does not start.
    pub(crate) fn start(pids: &[u32]) -> Option<Self> {
        let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
        let perf = Command::new("perf")
            .args(["stat", "-x,", "-e", "instructions", "-p", &pids.join(",")])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn();
        perf.ok().map(Self)
    }

    /// Stops counting and returns the number of instructions.
    pub(crate) fn stop(self) -> Option<u64> {
        let pid = Pid::from_raw(i32::try_from(self.0.id()).ok()?);
        // On SIGINT, `perf` prints the count and exits.
        kill(pid, Signal::SIGINT).ok()?;
        let output = self.0.wait_with_output().ok()?;
        parse(&String::from_utf8_lossy(&output.stderr))
    }
}

/// Parses the instruction count from the `count,unit,event,…` output of `perf stat`. Returns `None` if the event was
/// not counted.
fn parse(text: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.contains(",instructions"))?;
    line.split(',').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_count_is_not_read_as_zero() {
        assert_eq!(parse("123456,,instructions:u,1001,100.00,,\n"), Some(123_456));
        assert_eq!(parse("<not supported>,,instructions:u,0,100.00,,\n"), None);
        assert_eq!(parse("perf: command not found"), None);
    }
}
