//! The tasks of one boot of a member. All of them end when it stops.

use crate::member::lock;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;

/// How long tasks may take to end.
const ENDS_WITHIN: Duration = Duration::from_secs(1);

/// Tasks that end together; clones share them.
#[derive(Debug, Clone)]
pub struct Tasks(Arc<Mutex<Option<JoinSet<()>>>>);

impl Default for Tasks {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Some(JoinSet::new()))))
    }
}

impl Tasks {
    /// Starts a task, unless they have been stopped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(running) = lock(&self.0).as_mut() {
            // Finished tasks take memory until they are joined.
            while running.try_join_next().is_some() {}
            running.spawn(task);
        }
    }

    /// Stops all of them where they are.
    pub fn stop(&self) {
        // Dropped outside the lock: a dropped task may start another one.
        let running = lock(&self.0).take();
        drop(running);
    }

    /// Stops all of them, and waits until they have let go of what they held, such as ports.
    pub(crate) async fn end(&self) {
        let running = lock(&self.0).take();
        if let Some(mut running) = running {
            // One may wait for a stalled token, and nothing depends on it any more.
            let _ = tokio::time::timeout(ENDS_WITHIN, running.shutdown()).await;
        }
    }
}
