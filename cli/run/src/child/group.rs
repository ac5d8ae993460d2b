//! Detects whether a signal was sent to the whole process group, in which case the command has already received it. The
//! kernel does not report this, so an idle sentinel process runs in the group, and such a signal terminates it too.

use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use tokio::time::sleep;

/// How many times to check whether the sentinel has received a signal too. A service manager signals one process at a time.
const SIGNAL_POLLS: u32 = 10;
/// How many times to check whether the sentinel has exited after its input was closed. Only a stopped one does not.
const EXIT_POLLS: u32 = 1_000;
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
        let mut status = self.wait(SIGNAL_POLLS).await;
        let mut previous = std::mem::replace(self, Self::spawn());
        // On a busy machine it may not have run yet. A pending signal takes effect before it sees the end of its input.
        if let (None, Some(cat)) = (status, &mut previous.0) {
            drop(cat.stdin.take());
            status = previous.wait(EXIT_POLLS).await;
        }
        status.is_some_and(|status| status.signal().is_some())
    }

    async fn wait(&mut self, polls: u32) -> Option<ExitStatus> {
        for _ in 0..polls {
            if let Ok(Some(status)) = self.0.as_mut()?.try_wait() {
                return Some(status);
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }
}

impl Drop for GroupSentinel {
    fn drop(&mut self) {
        if let Some(cat) = &mut self.0 {
            // It may be stopped, and its exit status does not matter.
            let _ = cat.kill().and_then(|()| cat.wait());
        }
    }
}
