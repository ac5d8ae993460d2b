//! Tells whether a signal was sent to the whole group of processes, so that the command has it already. The system does not say
//! so: a small process in the group, which does nothing, ends by such a signal as well.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::time::sleep;

/// How long the small process may take to end. A signal for us alone reaches the command this much later.
const LOOKS: u32 = 10;
const BETWEEN_LOOKS: Duration = Duration::from_millis(2);

/// The small process; none where the system has no `cat`.
pub(super) struct Group(Option<Child>);

impl Group {
    pub(super) fn watch() -> Self {
        // It ends with us, because its input does.
        let mut cat = Command::new("cat");
        cat.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self(cat.spawn().ok())
    }

    /// Whether the signal that has just come to us went to all.
    pub(super) async fn has_it(&mut self) -> bool {
        for _ in 0..LOOKS {
            let Some(cat) = &mut self.0 else { return false };
            if matches!(cat.try_wait(), Ok(Some(_))) {
                *self = Self::watch();
                return true;
            }
            sleep(BETWEEN_LOOKS).await;
        }
        false
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(cat) = &mut self.0 {
            drop(cat.stdin.take());
            // It has nothing to tell.
            let _ = cat.wait();
        }
    }
}
