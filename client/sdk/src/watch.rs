//! A watch that continues across outages and new keys, and keeps the cache consistent with what it reports.

use std::sync::Arc;
use std::time::{Duration, Instant};

use symbolon_client::{Change, Code, Error};

use crate::advice::explain;
use crate::connection::{Connection, Connector};

/// How long a watch waits for its turn. Nodes count the watches of a process for 10 s after it has exited.
const OVERLOAD_PATIENCE: Duration = Duration::from_secs(15);

/// The changes to a secret or below a folder. Dropping it ends the watch.
pub struct Watch {
    pub(crate) changes: symbolon_client::Watch,
    pub(crate) connector: Arc<Connector>,
    /// This keeps the client from counting as idle.
    pub(crate) connection: Arc<Connection>,
}

impl Watch {
    /// Waits for the next change, also across outages. No change is lost if the future is dropped.
    ///
    /// Fails with [`Code::TooFarBehind`] if the nodes no longer know all changes, as after they were restarted.
    pub async fn next(&mut self) -> Result<Change, Error> {
        // When the nodes first and last reported too many watches.
        let mut overloads: Option<(Instant, Instant)> = None;
        loop {
            let used_key = *self.connection.cluster.identity().fingerprint();
            match self.changes.next().await {
                Ok(change) => {
                    // The cache's own watch may be a moment behind, and the caller is about to read the secret.
                    self.connector.invalidate_cached(&change.path);
                    return Ok(change);
                }
                Err(error) if error.code == Code::TooFarBehind => {
                    // Any secret may have changed, and the cache's own watch may not have noticed the gap yet.
                    self.connector.clear_cache();
                    return Err(error.next("start a new watch, and then read the secrets again"));
                }
                Err(error) if error.code == Code::Overloaded => {
                    let recent = overloads.filter(|(_, latest)| latest.elapsed() < OVERLOAD_PATIENCE);
                    let first = recent.map_or_else(Instant::now, |(first, _)| first);
                    if first.elapsed() > OVERLOAD_PATIENCE {
                        return Err(explain(error));
                    }
                    overloads = Some((first, Instant::now()));
                }
                // The watch has already waited, and can continue. It also pauses between its requests.
                Err(error) if error.is_temporary() => {}
                Err(error) => self
                    .connector
                    .recover_from(error, &self.connection, used_key)
                    .await
                    .map_err(explain)?,
            }
        }
    }
}
