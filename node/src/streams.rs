//! Reads messages from QUIC streams, within their senders' memory budgets.

use bytes::Bytes;
use quinn::RecvStream;
use std::time::Duration;
use symbolon_node_core::message_memory::{Budgets, ReceiveError};
use tokio::sync::OwnedSemaphorePermit;

/// The time within which a whole request must arrive.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A message that has been received completely.
pub(crate) struct ReceivedMessage {
    pub(crate) bytes: Bytes,
    /// The message's share of the memory budget, which is held while the message is processed.
    pub(crate) permits: Vec<OwnedSemaphorePermit>,
}

/// Reads a stream to its end as one message. Fails if the message exceeds `bytes_max` or the memory budgets, or arrives
/// too slowly.
pub(crate) async fn read_message(
    receive: &mut RecvStream,
    bytes_max: usize,
    budgets: &Budgets,
) -> Result<ReceivedMessage, ReceiveError> {
    let reading = tokio::time::timeout(REQUEST_TIMEOUT, read(receive, bytes_max, budgets));
    reading.await.unwrap_or(Err(ReceiveError::Late))
}

async fn read(receive: &mut RecvStream, bytes_max: usize, budgets: &Budgets) -> Result<ReceivedMessage, ReceiveError> {
    let (mut bytes, mut permits) = (Vec::new(), Vec::new());
    // Copied, because a chunk of one byte may keep a whole batch of datagrams alive.
    while let Some(chunk) = receive
        .read_chunk(bytes_max + 1, true)
        .await
        .map_err(|_| ReceiveError::Gone)?
    {
        let length = chunk.bytes.len();
        if bytes.len() + length > bytes_max {
            return Err(ReceiveError::TooLarge);
        }
        budgets.reserve(length, &mut permits)?;
        bytes.extend_from_slice(&chunk.bytes);
    }
    Ok(ReceivedMessage {
        bytes: bytes.into(),
        permits,
    })
}
