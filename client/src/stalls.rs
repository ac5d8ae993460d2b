//! Notices that a program has not run its connection for a while, for example because it has waited at a prompt. The node
//! has dropped such a connection, but QUIC finds that out only by losing the next request.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::dial::{IDLE_TIMEOUT, KEEP_ALIVE_INTERVAL};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// The longest pause after which a keep-alive still reaches the node in time.
const PAUSE_MAX: Duration = IDLE_TIMEOUT
    .saturating_sub(KEEP_ALIVE_INTERVAL)
    .saturating_sub(Duration::from_millis(500));

/// Watches the runtime on which it was started, until it is dropped.
pub(crate) struct StallDetector {
    last_heartbeat: Arc<Mutex<Instant>>,
}

impl StallDetector {
    pub(crate) fn start() -> Self {
        let last_heartbeat = Arc::new(Mutex::new(Instant::now()));
        let shared = Arc::downgrade(&last_heartbeat);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
                let Some(shared) = shared.upgrade() else { return };
                let mut last_heartbeat = shared.lock().unwrap_or_else(PoisonError::into_inner);
                if last_heartbeat.elapsed() > PAUSE_MAX {
                    return;
                }
                *last_heartbeat = Instant::now();
            }
        });
        Self { last_heartbeat }
    }

    /// Returns whether the runtime has ever paused for too long.
    pub(crate) fn has_stalled(&self) -> bool {
        self.last_heartbeat
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .elapsed()
            > PAUSE_MAX
    }
}
