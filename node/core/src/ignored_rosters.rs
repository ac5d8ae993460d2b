//! Notices that other nodes keep an earlier roster although this one has sent them its own. A restore has then lost that
//! change of nodes. Nodes with different rosters never compare their logs, so nothing else would show that.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a node may take to adopt a roster.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The nodes whose last connection had an earlier roster.
#[derive(Default)]
pub(crate) struct OutdatedPeers(Mutex<BTreeMap<u16, OutdatedBoot>>);

struct OutdatedBoot {
    counter: u64,
    first_seen: Instant,
    is_ignoring: bool,
}

impl OutdatedPeers {
    pub(crate) fn record(&self, node: u16, counter: u64) {
        let mut peers = self.0.lock();
        match peers.get_mut(&node).filter(|boot| boot.counter == counter) {
            Some(boot) => boot.is_ignoring = boot.first_seen.elapsed() >= ADOPTION_TIMEOUT,
            None => {
                peers.insert(
                    node,
                    OutdatedBoot {
                        counter,
                        first_seen: Instant::now(),
                        is_ignoring: false,
                    },
                );
            }
        }
    }

    /// Notes that `node` has this node's roster.
    pub(crate) fn remove(&self, node: u16) {
        self.0.lock().remove(&node);
    }

    /// Returns a node that ignores this node's roster.
    pub(crate) fn find_ignoring(&self) -> Option<u16> {
        self.0
            .lock()
            .iter()
            .find_map(|(node, boot)| boot.is_ignoring.then_some(*node))
    }
}
