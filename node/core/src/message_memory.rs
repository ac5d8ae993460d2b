//! Bounds the memory used by partially received messages, and by large responses that clients have not read yet. Each
//! kind of sender has a budget of bytes. A message that exceeds it is rejected, or waits if it has cost nothing so far.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use symbolon_wire::limits::PEER_FRAME_BYTES_MAX;
use symbolon_wire::roster::Roster;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory budget for the requests of all unregistered clients together.
const UNREGISTERED_REQUEST_BYTES: usize = 8 * 1024 * 1024;
/// The memory budget for the requests of all registered clients together.
const ALL_CLIENTS_REQUEST_BYTES: usize = 64 * 1024 * 1024;
/// The memory budget for requests on one connection of a registered client. It fits 14 writes of the largest value, and
/// keeps one client from using up the budget that all share.
const CONNECTION_REQUEST_BYTES: usize = 16 * 1024 * 1024;
/// The ciphertext size in bytes above which a reply counts as large.
const LARGE_REPLY_THRESHOLD: usize = 128 * 1024;
/// The memory budget for large replies on one connection. A reply counts from its access decision until the client has
/// read it.
const CONNECTION_LARGE_REPLY_BYTES: usize = 8 * 1024 * 1024;
/// The memory budget for large replies that clients have not read yet, on all connections together.
const ALL_LARGE_REPLY_BYTES: usize = 64 * 1024 * 1024;
/// The longest time that a read of a large value waits for memory to become available.
const LARGE_REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The memory budget for partially received messages from one other node.
const PEER_BYTES: usize = 8 * PEER_FRAME_BYTES_MAX;

/// The node's memory budgets for incoming messages and large replies.
pub struct MemoryBudgets {
    unregistered: Arc<Semaphore>,
    clients: Arc<Semaphore>,
    peers: BTreeMap<u16, Arc<Semaphore>>,
    large_replies: Arc<Semaphore>,
}

/// The reason why a message was not received, or memory was not reserved for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReceiveError {
    /// The message exceeds the maximum size.
    TooLarge,
    /// The message did not arrive completely in time.
    Late,
    /// The memory budget is exhausted.
    Full,
    /// The sender disconnected.
    Gone,
}

impl MemoryBudgets {
    /// Creates a node's memory budgets for messages, including one budget for each node in `roster`.
    pub fn new(roster: &Roster) -> Self {
        let budget = |bytes| Arc::new(Semaphore::new(bytes));
        Self {
            unregistered: budget(UNREGISTERED_REQUEST_BYTES),
            clients: budget(ALL_CLIENTS_REQUEST_BYTES),
            peers: roster
                .nodes
                .iter()
                .map(|node| (node.index, budget(PEER_BYTES)))
                .collect(),
            large_replies: budget(ALL_LARGE_REPLY_BYTES),
        }
    }

    /// Returns the budgets that requests on a registered client's connection count against.
    pub fn of_client(&self, connection: &ConnectionBudgets) -> Budgets {
        Budgets(vec![Arc::clone(&connection.requests), Arc::clone(&self.clients)])
    }

    /// Returns the memory budget that the messages of all unregistered clients share.
    pub fn of_unregistered(&self) -> Budgets {
        Budgets(vec![Arc::clone(&self.unregistered)])
    }

    /// Returns the memory budget for partially received messages from the peer `node`.
    pub fn of_peer(&self, node: u16) -> Option<Budgets> {
        self.peers.get(&node).map(|budget| Budgets(vec![Arc::clone(budget)]))
    }

    /// Reserves memory for a reply with a ciphertext of `bytes` bytes. Waits until clients have read enough other
    /// replies, both on this connection and overall.
    pub async fn reserve_for_reply(
        &self,
        connection: &ConnectionBudgets,
        bytes: usize,
    ) -> Result<ReplyReservation, ReceiveError> {
        let permits = u32::try_from(bytes).map_err(|_| ReceiveError::TooLarge)?;
        // Acquire the connection's budget first, so that a reply that waits for it holds none of the shared budget.
        let acquire = async {
            let connection_permit = Arc::clone(&connection.replies).acquire_many_owned(permits).await.ok()?;
            let shared_permit = Arc::clone(&self.large_replies).acquire_many_owned(permits).await.ok()?;
            Some(ReplyReservation {
                bytes,
                _held: [connection_permit, shared_permit],
            })
        };
        match tokio::time::timeout(LARGE_REPLY_TIMEOUT, acquire).await {
            Ok(reservation) => reservation.ok_or(ReceiveError::Gone),
            Err(_) => Err(ReceiveError::Full),
        }
    }
}

/// The limits on the memory that one client connection may use for partially received requests and for unread replies.
#[derive(Debug)]
pub struct ConnectionBudgets {
    requests: Arc<Semaphore>,
    replies: Arc<Semaphore>,
}

impl Default for ConnectionBudgets {
    fn default() -> Self {
        Self {
            requests: Arc::new(Semaphore::new(CONNECTION_REQUEST_BYTES)),
            replies: Arc::new(Semaphore::new(CONNECTION_LARGE_REPLY_BYTES)),
        }
    }
}

/// Returns whether a reply with a ciphertext of `bytes` bytes must reserve memory. Shorter replies need not, because
/// the limit on concurrent streams already bounds their memory.
pub fn is_large(bytes: usize) -> bool {
    bytes > LARGE_REPLY_THRESHOLD
}

/// The memory reservation of one large reply, which is released on drop.
#[derive(Debug)]
pub struct ReplyReservation {
    /// The size of the reply's ciphertext in bytes.
    pub bytes: usize,
    _held: [OwnedSemaphorePermit; 2],
}

/// The memory budgets that an incoming message counts against. Its full size is charged to each of them.
#[derive(Debug, Clone)]
pub struct Budgets(Vec<Arc<Semaphore>>);

impl Budgets {
    /// Reserves `bytes` more bytes of memory from each of these budgets. The semaphore permits that represent the
    /// reservation are added to `permits_held`.
    ///
    /// # Errors
    /// [`ReceiveError::Full`].
    pub fn reserve(&self, bytes: usize, permits_held: &mut Vec<OwnedSemaphorePermit>) -> Result<(), ReceiveError> {
        let permits = u32::try_from(bytes).map_err(|_| ReceiveError::TooLarge)?;
        for (position, budget) in self.0.iter().enumerate() {
            let permit = Arc::clone(budget).try_acquire_many_owned(permits);
            let permit = permit.map_err(|_| ReceiveError::Full)?;
            match permits_held.get_mut(position) {
                Some(held) => held.merge(permit),
                None => permits_held.push(permit),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_crypto::limits::CIPHERTEXT_BYTES_MAX;
    use symbolon_wire::limits::REQUEST_BYTES_MAX;

    // A reply of the largest value fits, on one connection and on all.
    const _: () = assert!(
        CIPHERTEXT_BYTES_MAX < CONNECTION_LARGE_REPLY_BYTES && CONNECTION_LARGE_REPLY_BYTES < ALL_LARGE_REPLY_BYTES
    );
    // So does a request. The budget of unregistered clients does not grow with the largest value.
    const _: () =
        assert!(REQUEST_BYTES_MAX < CONNECTION_REQUEST_BYTES && UNREGISTERED_REQUEST_BYTES == 8 * 1024 * 1024);

    fn memory_budgets() -> MemoryBudgets {
        MemoryBudgets {
            unregistered: Arc::new(Semaphore::new(1)),
            clients: Arc::new(Semaphore::new(ALL_CLIENTS_REQUEST_BYTES)),
            peers: BTreeMap::new(),
            large_replies: Arc::new(Semaphore::new(ALL_LARGE_REPLY_BYTES)),
        }
    }

    /// Sends a never-ending request in network-sized chunks, and returns how many bytes the budgets accept.
    fn send_until_full(budgets: &Budgets, held: &mut Vec<OwnedSemaphorePermit>) -> usize {
        const CHUNK: usize = 1024;
        let mut sent = 0;
        while budgets.reserve(CHUNK, held).is_ok() {
            sent += CHUNK;
            assert!(
                sent <= 2 * ALL_CLIENTS_REQUEST_BYTES,
                "a connection may send any number of bytes"
            );
        }
        sent
    }

    #[test]
    fn requests_that_never_end_bound_their_connection_alone() {
        let memory = memory_budgets();
        let slow = ConnectionBudgets::default();
        let other = ConnectionBudgets::default();
        let (mut first, mut second) = (Vec::new(), Vec::new());
        let budgets = memory.of_client(&slow);
        assert_eq!(send_until_full(&budgets, &mut first), CONNECTION_REQUEST_BYTES);
        assert_eq!(
            budgets.reserve(1, &mut second),
            Err(ReceiveError::Full),
            "in another request"
        );
        assert_eq!(
            memory.of_client(&other).reserve(REQUEST_BYTES_MAX, &mut Vec::new()),
            Ok(())
        );
        drop(first);
        assert_eq!(
            budgets.reserve(REQUEST_BYTES_MAX, &mut second),
            Ok(()),
            "room comes back"
        );
    }

    #[test]
    fn requests_that_never_end_are_bounded_for_all_connections_together() {
        let memory = memory_budgets();
        let connections: Vec<ConnectionBudgets> = (0..100).map(|_| ConnectionBudgets::default()).collect();
        let mut held: Vec<_> = connections.iter().map(|_| Vec::new()).collect();
        let sent = connections
            .iter()
            .zip(&mut held)
            .map(|(connection, held)| send_until_full(&memory.of_client(connection), held));
        assert_eq!(sent.sum::<usize>(), ALL_CLIENTS_REQUEST_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn large_replies_that_nobody_takes_bound_their_connection_alone() {
        let memory = memory_budgets();
        let slow = ConnectionBudgets::default();
        let other = ConnectionBudgets::default();
        let mut held = Vec::new();
        let error = loop {
            match memory.reserve_for_reply(&slow, CIPHERTEXT_BYTES_MAX).await {
                Ok(reply) => held.push(reply),
                Err(error) => break error,
            }
            assert!(held.len() < 100, "a connection may hold any number of large replies");
        };
        assert_eq!(error, ReceiveError::Full);
        assert_eq!(held.len(), CONNECTION_LARGE_REPLY_BYTES / CIPHERTEXT_BYTES_MAX);
        assert!(memory.reserve_for_reply(&other, CIPHERTEXT_BYTES_MAX).await.is_ok());
        assert!(!is_large(LARGE_REPLY_THRESHOLD) && is_large(CIPHERTEXT_BYTES_MAX));
        held.pop();
        assert!(memory.reserve_for_reply(&slow, CIPHERTEXT_BYTES_MAX).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn large_replies_of_all_connections_together_are_bounded() {
        let memory = memory_budgets();
        let connections: Vec<ConnectionBudgets> = (0..100).map(|_| ConnectionBudgets::default()).collect();
        let mut held = Vec::new();
        for connection in &connections {
            match memory.reserve_for_reply(connection, CIPHERTEXT_BYTES_MAX).await {
                Ok(reply) => held.push(reply),
                Err(error) => assert_eq!(error, ReceiveError::Full),
            }
        }
        assert_eq!(held.len(), ALL_LARGE_REPLY_BYTES / CIPHERTEXT_BYTES_MAX);
    }
}
