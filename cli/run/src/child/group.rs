//! Detects whether a signal was sent to the whole process group, in which case the command has already received it. The
//! kernel does not report this, so an idle sentinel process runs in the group, and such a signal terminates it too.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::time::sleep;

/// How many times to check whether a received signal was sent to the whole process group. Such a signal also terminates
/// the sentinel, an idle process in that group. If the sentinel survives all checks, the signal is forwarded to the
/// command.
const POLL_ATTEMPTS: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// An idle `cat` process in our process group. A signal to the whole group terminates it, which shows that the command
/// has received that signal too. Holds `None` if the system has no `cat`.
pub(super) struct GroupSentinel(Option<Child>);

impl GroupSentinel {
    pub(super) fn spawn() -> Self {
        // `cat` exits when this process does, because its input closes.
        let mut cat = Command::new("cat");
        cat.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self(cat.spawn().ok())
    }

    /// Returns whether the signal that this process has just received was sent to its whole process group.
    pub(super) async fn signal_reached_group(&mut self) -> bool {
        for _ in 0..POLL_ATTEMPTS {
            let Some(cat) = &mut self.0 else { return false };
            if matches!(cat.try_wait(), Ok(Some(_))) {
                *self = Self::spawn();
                return true;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }
}

impl Drop for GroupSentinel {
    fn drop(&mut self) {
        if let Some(cat) = &mut self.0 {
            drop(cat.stdin.take());
            // Its exit status does not matter.
            let _ = cat.wait();
        }
    }
}
