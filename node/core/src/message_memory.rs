//! Bounds the memory used by partially received messages, and by large responses that clients have not read yet. Each
//! kind of sender has a budget of bytes. A message that exceeds it is rejected, or waits if it has cost nothing so far.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use symbolon_wire::limits::PEER_FRAME_BYTES_MAX;
use symbolon_wire::roster::Roster;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The budget for requests from all unregistered keys together.
const STRANGERS_BYTES: usize = 8 * 1024 * 1024;
/// The budget for requests from all registered keys together.
const CLIENTS_BYTES: usize = 64 * 1024 * 1024;
/// The budget for requests on one connection of a registered key: 14 writes of the largest value, so that one client
/// cannot use up the shared budget.
const CLIENT_BYTES: usize = 16 * 1024 * 1024;
/// Replies with longer ciphertexts count as large.
const LARGE_REPLY_THRESHOLD: usize = 128 * 1024;
/// The budget for large replies on one connection, from the decision until the client has read them.
const LARGE_CLIENT_BYTES: usize = 8 * 1024 * 1024;
/// The budget for large replies on all connections together.
const LARGE_BYTES: usize = 64 * 1024 * 1024;
/// The longest time that a read of a large value waits for budget.
const LARGE_WAIT: Duration = Duration::from_secs(5);
/// The budget for messages from one other node.
const PEER_BYTES: usize = 8 * PEER_FRAME_BYTES_MAX;

/// The node's memory budgets for incoming messages and large replies.
pub struct MemoryBudgets {
    strangers: Arc<Semaphore>,
    clients: Arc<Semaphore>,
    peers: BTreeMap<u16, Arc<Semaphore>>,
    large: Arc<Semaphore>,
}

/// The reason why a message was not received, or memory was not reserved for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReceiveError {
    /// The message exceeds the maximum size.
    TooLarge,
    /// The message did not arrive completely in time.
    Late,
    /// The budget is used up.
    Full,
    /// The sender disconnected.
    Gone,
}

impl MemoryBudgets {
    /// Creates the budgets for a member of this roster.
    pub fn new(roster: &Roster) -> Self {
        let budget = |bytes| Arc::new(Semaphore::new(bytes));
        Self {
            strangers: budget(STRANGERS_BYTES),
            clients: budget(CLIENTS_BYTES),
            peers: roster
                .nodes
                .iter()
                .map(|node| (node.index, budget(PEER_BYTES)))
                .collect(),
            large: budget(LARGE_BYTES),
        }
    }

    /// Returns the budgets of a registered client's connection.
    pub fn of_client(&self, room: &Room) -> Budgets {
        Budgets(vec![Arc::clone(&room.requests), Arc::clone(&self.clients)])
    }

    /// Returns the budget that all unregistered clients share.
    pub fn of_strangers(&self) -> Budgets {
        Budgets(vec![Arc::clone(&self.strangers)])
    }

    /// Returns the budget of another node.
    pub fn of_peer(&self, node: u16) -> Option<Budgets> {
        self.peers.get(&node).map(|budget| Budgets(vec![Arc::clone(budget)]))
    }

    /// Reserves memory for a reply with a ciphertext of `bytes` bytes. Waits until clients have read enough other
    /// replies, both on this connection and overall.
    pub async fn room_for_reply(&self, room: &Room, bytes: usize) -> Result<LargeReply, ReceiveError> {
        let permits = u32::try_from(bytes).map_err(|_| ReceiveError::TooLarge)?;
        // The connection's budget first: a reply that waits for it holds nothing of the shared one.
        let waiting = async {
            let connection_permit = Arc::clone(&room.replies).acquire_many_owned(permits).await.ok()?;
            let shared_permit = Arc::clone(&self.large).acquire_many_owned(permits).await.ok()?;
            Some(LargeReply {
                bytes,
                _held: [connection_permit, shared_permit],
            })
        };
        match tokio::time::timeout(LARGE_WAIT, waiting).await {
            Ok(held) => held.ok_or(ReceiveError::Gone),
            Err(_) => Err(ReceiveError::Full),
        }
    }
}

/// The memory budgets of one client connection.
#[derive(Debug)]
pub struct Room {
    requests: Arc<Semaphore>,
    replies: Arc<Semaphore>,
}

impl Default for Room {
    fn default() -> Self {
        Self {
            requests: Arc::new(Semaphore::new(CLIENT_BYTES)),
            replies: Arc::new(Semaphore::new(LARGE_CLIENT_BYTES)),
        }
    }
}

/// Returns whether a reply with a ciphertext of `bytes` bytes must reserve memory. Shorter replies are bounded by the
/// number of streams.
pub fn is_large(bytes: usize) -> bool {
    bytes > LARGE_REPLY_THRESHOLD
}

/// The memory reservation of one large reply, which is released on drop.
#[derive(Debug)]
pub struct LargeReply {
    /// Size of the ciphertext.
    pub bytes: usize,
    _held: [OwnedSemaphorePermit; 2],
}

/// The budgets that the bytes of a message count against, each in full.
#[derive(Debug, Clone)]
pub struct Budgets(Vec<Arc<Semaphore>>);

impl Budgets {
    /// Reserves `bytes` more from each budget, and adds the permits to `held`.
    ///
    /// # Errors
    /// [`ReceiveError::Full`].
    pub fn take(&self, bytes: usize, held: &mut Vec<OwnedSemaphorePermit>) -> Result<(), ReceiveError> {
        let permits = u32::try_from(bytes).map_err(|_| ReceiveError::TooLarge)?;
        for (position, budget) in self.0.iter().enumerate() {
            let permit = Arc::clone(budget).try_acquire_many_owned(permits);
            let permit = permit.map_err(|_| ReceiveError::Full)?;
            match held.get_mut(position) {
                Some(held) => held.merge(permit),
                None => held.push(permit),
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
    const _: () = assert!(CIPHERTEXT_BYTES_MAX < LARGE_CLIENT_BYTES && LARGE_CLIENT_BYTES < LARGE_BYTES);
    // So does a request. The strangers' budget does not grow with the largest value.
    const _: () = assert!(REQUEST_BYTES_MAX < CLIENT_BYTES && STRANGERS_BYTES == 8 * 1024 * 1024);

    fn intake() -> MemoryBudgets {
        MemoryBudgets {
            strangers: Arc::new(Semaphore::new(1)),
            clients: Arc::new(Semaphore::new(CLIENTS_BYTES)),
            peers: BTreeMap::new(),
            large: Arc::new(Semaphore::new(LARGE_BYTES)),
        }
    }

    /// Returns how many bytes of never-ending requests a connection may send, in chunks as they come from the network.
    fn endless(budgets: &Budgets, held: &mut Vec<OwnedSemaphorePermit>) -> usize {
        const CHUNK: usize = 1024;
        let mut sent = 0;
        while budgets.take(CHUNK, held).is_ok() {
            sent += CHUNK;
            assert!(sent <= 2 * CLIENTS_BYTES, "a connection may send any number of bytes");
        }
        sent
    }

    #[test]
    fn requests_that_never_end_bound_their_connection_alone() {
        let intake = intake();
        let slow = Room::default();
        let other = Room::default();
        let (mut first, mut second) = (Vec::new(), Vec::new());
        let budgets = intake.of_client(&slow);
        assert_eq!(endless(&budgets, &mut first), CLIENT_BYTES);
        assert_eq!(
            budgets.take(1, &mut second),
            Err(ReceiveError::Full),
            "in another request"
        );
        assert_eq!(
            intake.of_client(&other).take(REQUEST_BYTES_MAX, &mut Vec::new()),
            Ok(())
        );
        drop(first);
        assert_eq!(budgets.take(REQUEST_BYTES_MAX, &mut second), Ok(()), "room comes back");
    }

    #[test]
    fn requests_that_never_end_are_bounded_for_all_connections_together() {
        let intake = intake();
        let rooms: Vec<Room> = (0..100).map(|_| Room::default()).collect();
        let mut held: Vec<_> = rooms.iter().map(|_| Vec::new()).collect();
        let sent = rooms
            .iter()
            .zip(&mut held)
            .map(|(room, held)| endless(&intake.of_client(room), held));
        assert_eq!(sent.sum::<usize>(), CLIENTS_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn large_replies_that_nobody_takes_bound_their_connection_alone() {
        let intake = intake();
        let slow = Room::default();
        let other = Room::default();
        let mut held = Vec::new();
        let refused = loop {
            match intake.room_for_reply(&slow, CIPHERTEXT_BYTES_MAX).await {
                Ok(reply) => held.push(reply),
                Err(refused) => break refused,
            }
            assert!(held.len() < 100, "a connection may hold any number of large replies");
        };
        assert_eq!(refused, ReceiveError::Full);
        assert_eq!(held.len(), LARGE_CLIENT_BYTES / CIPHERTEXT_BYTES_MAX);
        assert!(intake.room_for_reply(&other, CIPHERTEXT_BYTES_MAX).await.is_ok());
        assert!(!is_large(LARGE_REPLY_THRESHOLD) && is_large(CIPHERTEXT_BYTES_MAX));
        held.pop();
        assert!(intake.room_for_reply(&slow, CIPHERTEXT_BYTES_MAX).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn large_replies_of_all_connections_together_are_bounded() {
        let intake = intake();
        let rooms: Vec<Room> = (0..100).map(|_| Room::default()).collect();
        let mut held = Vec::new();
        for room in &rooms {
            match intake.room_for_reply(room, CIPHERTEXT_BYTES_MAX).await {
                Ok(reply) => held.push(reply),
                Err(refused) => assert_eq!(refused, ReceiveError::Full),
            }
        }
        assert_eq!(held.len(), LARGE_BYTES / CIPHERTEXT_BYTES_MAX);
    }
}
