//! Tracks the processes that a command leaves running when it exits, such as a server that a script does not wait for.
//! They are stopped before the command restarts, because they hold its port and the old secret.

use std::collections::BTreeMap;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The descendants of a process, by process id. Each has its start time, because the kernel may reuse an id.
pub struct Descendants(BTreeMap<i32, String>);

impl Descendants {
    /// Lists the current descendants of this process.
    pub(crate) fn of_this_process() -> Self {
        Self::of(getpid().as_raw())
    }

    /// Lists the descendants of the process with the id `parent`.
    pub fn of(parent: i32) -> Self {
        let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let processes: Vec<(i32, i32, String)> = processes
            .filter_map(|entry| {
                let id = entry.file_name().to_str()?.parse().ok()?;
                let (parent, start_time) = parent_and_start_time(id)?;
                Some((id, parent, start_time))
            })
            .collect();
        let mut descendants = BTreeMap::new();
        let mut parents = vec![parent];
        while let Some(parent) = parents.pop() {
            for (id, _, start_time) in processes.iter().filter(|(_, parent_id, _)| *parent_id == parent) {
                descendants.insert(*id, start_time.clone());
                parents.push(*id);
            }
        }
        Self(descendants)
    }

    /// Sends a signal to the command's descendant processes that still run, and returns whether there are any. With
    /// `None`, it only checks for them.
    fn send_signal(&self, signal: Option<Signal>) -> bool {
        let mut any_running = false;
        for (id, start_time) in &self.0 {
            if parent_and_start_time(*id).is_some_and(|(_, current)| current == *start_time) {
                // The process may have exited in the meantime.
                let _ = kill(Pid::from_raw(*id), signal);
                any_running = true;
            }
        }
        any_running
    }

    /// Sends SIGTERM to the descendants, and kills those that still run after `grace_period`.
    pub async fn terminate(&self, grace_period: Duration) {
        let deadline = Instant::now() + grace_period;
        let mut any_running = self.send_signal(Some(Signal::SIGTERM));
        while any_running && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            any_running = self.send_signal(None);
        }
        self.send_signal(Some(Signal::SIGKILL));
    }
}

/// Returns the parent's id and the start time of a process, or `None` if it has exited.
fn parent_and_start_time(id: i32) -> Option<(i32, String)> {
    let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The name of its program comes first, in parentheses, and may hold anything.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?;
    let parent = fields.next()?.parse().ok()?;
    (state != "Z").then_some((parent, fields.nth(17)?.to_owned()))
}
