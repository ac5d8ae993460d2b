//! Handles the shutdown request, SIGTERM or SIGINT, whatever the node is doing when it arrives.

use signal_hook::consts::{SIGINT, SIGTERM};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The interval for polling the flag that the signal handlers set.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the node may take to notice a shutdown request before the process exits anyway. A starting node may be
/// waiting for its HSM token or disk.
const FORCED_EXIT_DELAY: Duration = Duration::from_secs(5);

/// A handle that reports whether shutdown has been requested. Clones share the state.
#[derive(Clone)]
pub(crate) struct Stop {
    requested: Arc<AtomicBool>,
    noticed: Arc<AtomicBool>,
    notifier: watch::Sender<bool>,
}

impl Stop {
    /// Installs the handlers for SIGTERM and SIGINT, which request that the node stop.
    pub(crate) fn listen() -> std::io::Result<Self> {
        crate::temporary::handle_only_hangups()?;
        let requested = Arc::new(AtomicBool::new(false));
        for signal in [SIGTERM, SIGINT] {
            signal_hook::flag::register(signal, Arc::clone(&requested))?;
        }
        Ok(Self {
            requested,
            noticed: Arc::default(),
            notifier: watch::Sender::default(),
        })
    }

    /// Waits for SIGTERM or SIGINT, and wakes the tasks that wait for a shutdown request. Exits the process if no task
    /// notices the request.
    pub(crate) async fn watch(self) {
        while !self.requested.load(Ordering::Relaxed) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.notifier.send_replace(true);
        tokio::time::sleep(FORCED_EXIT_DELAY).await;
        if !self.noticed.load(Ordering::Relaxed) {
            tracing::warn!("stopped while starting");
            std::process::exit(0);
        }
    }

    /// Waits until shutdown is requested.
    pub(crate) async fn requested(&self) {
        // The channel never closes: this holds its sender.
        let _ = self.notifier.subscribe().wait_for(|requested| *requested).await;
        self.noticed.store(true, Ordering::Relaxed);
    }

    /// Returns whether shutdown has been requested.
    pub(crate) fn is_requested(&self) -> bool {
        let requested = self.requested.load(Ordering::Relaxed);
        self.noticed.fetch_or(requested, Ordering::Relaxed);
        requested
    }
}
