//! The background tasks of a member. All of them are cancelled when it stops.

use parking_lot::Mutex;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long to wait for cancelled tasks to finish.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// A set of tasks that are cancelled together. Clones share the set.
#[derive(Debug, Clone)]
pub struct Tasks(Arc<Mutex<Option<JoinSet<()>>>>);

impl Default for Tasks {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Some(JoinSet::new()))))
    }
}

impl Tasks {
    /// Spawns a background task, unless these `Tasks` have already been stopped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(running) = self.0.lock().as_mut() {
            // Finished tasks take memory until they are joined.
            while running.try_join_next().is_some() {}
            running.spawn(task);
        }
    }

    /// Cancels all tasks without waiting for them.
    pub fn stop(&self) {
        // Drop the tasks outside the lock, because a dropped task may start another one.
        let running = self.0.lock().take();
        drop(running);
    }

    /// Cancels all tasks, and waits until they have released their resources, such as ports.
    pub(crate) async fn shutdown(&self) {
        let running = self.0.lock().take();
        if let Some(mut running) = running {
            // A task may be stuck on a stalled HSM token, and nothing depends on it any more.
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, running.shutdown()).await;
        }
    }
}
