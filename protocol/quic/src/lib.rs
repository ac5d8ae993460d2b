//! One request and its answer, on a QUIC stream of their own. Clients and nodes share this code.
#![forbid(unsafe_code)]

use bytes::Bytes;
use quinn::{Connection, ConnectionError, ReadError, ReadToEndError, SendStream, WriteError};
use std::pin::pin;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum NoAnswer {
    /// Nothing was sent.
    #[error(transparent)]
    NotSent(ConnectionError),
    /// It is unknown whether the request arrived.
    #[error(transparent)]
    Sending(WriteError),
    /// The request was sent.
    #[error(transparent)]
    Waiting(ReadError),
    /// The answer has more than this many bytes.
    #[error("an answer of more than {0} bytes")]
    TooLong(usize),
}

/// Sends `request` and returns the answer. An answer may also come before the peer has read the whole request: it says
/// why the peer reads no further. If the call is dropped early, the peer sees that the request is incomplete.
///
/// # Errors
/// [`NoAnswer`], also if the answer has more than `bytes_max`.
pub async fn exchange(connection: &Connection, request: Bytes, bytes_max: usize) -> Result<Vec<u8>, NoAnswer> {
    let (stream, mut receive) = connection.open_bi().await.map_err(NoAnswer::NotSent)?;
    let mut sending = Sending { stream, whole: false };
    let mut answer = pin!(receive.read_to_end(bytes_max));
    let answered = tokio::select! {
        biased;
        sent = sending.all(request) => {
            sent.map_err(NoAnswer::Sending)?;
            answer.await
        }
        // While a stream waits for room on the connection, quinn does not report that the peer has stopped reading it.
        early = &mut answer => early,
    };
    answered.map_err(|error| match error {
        ReadToEndError::TooLong => NoAnswer::TooLong(bytes_max),
        ReadToEndError::Read(error) => NoAnswer::Waiting(error),
    })
}

/// A request that is being sent. When a stream is dropped, quinn ends it as if everything had been sent.
struct Sending {
    stream: SendStream,
    whole: bool,
}

impl Sending {
    async fn all(&mut self, request: Bytes) -> Result<(), WriteError> {
        match self.stream.write_chunk(request).await {
            Ok(()) => {
                self.whole = true;
                // Fails only for a stream that was ended before.
                let _ = self.stream.finish();
                Ok(())
            }
            Err(WriteError::Stopped(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        if !self.whole {
            // Fails only for a stream that was ended before.
            let _ = self.stream.reset(0_u32.into());
        }
    }
}
