//! Repeats a request that lacks an approval, until it has one.

use std::time::Duration;

use symbolon_wire::Code;
use symbolon_wire::codes::Exit;
use tokio::time::Instant;

use crate::{Client, Error, Rights};

/// The longest pause before a request that needs approval is repeated. Nodes forget pending requests when they restart,
/// and after an hour.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The pause between attempts while the nodes do not answer.
const UNAVAILABLE_PAUSE: Duration = Duration::from_secs(2);

/// The state of one wait for an approval. Pass the error of each attempt to [`Self::after_failure`].
#[derive(Debug)]
pub struct ApprovalWait {
    rights: Rights,
    started: Instant,
    limit: Duration,
    last_message: String,
}

impl Client {
    /// Begins to wait for an approval, for at most `limit`. Call it before the first attempt.
    pub async fn wait_for_approval(&self, limit: Duration) -> ApprovalWait {
        ApprovalWait {
            started: Instant::now(),
            rights: self.rights().await,
            limit,
            last_message: String::new(),
        }
    }
}

impl ApprovalWait {
    /// Returns when the request that failed with `error` should be repeated. `report` gets each new reason for waiting.
    ///
    /// # Errors
    /// `error`, if no approval can help or the time is over.
    pub async fn after_failure(&mut self, error: Error, report: impl FnOnce(&str)) -> Result<(), Error> {
        let is_waiting = !self.last_message.is_empty();
        let pause = match error.code.exit() {
            _ if error.code == Code::ApprovalMissing => RETRY_INTERVAL.mul_f64(rand::random_range(0.7..1.0)),
            Exit::Unavailable | Exit::Timeout if is_waiting => UNAVAILABLE_PAUSE,
            _ => return Err(error),
        };
        let Some(remaining) = self.limit.checked_sub(self.started.elapsed()) else {
            return Err(error
                .because("the wait timed out")
                .next("ask an approver to look at symbolon approve, and run this again"));
        };
        if error.message != self.last_message {
            report(&error.message);
            self.last_message.clone_from(&error.message);
        }
        self.rights.changed(pause.min(remaining)).await;
        Ok(())
    }
}
