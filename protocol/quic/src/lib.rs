//! One request and its response, on a QUIC stream of their own. Clients and nodes share this code.
#![forbid(unsafe_code)]

use bytes::Bytes;
use quinn::{Connection, ConnectionError, ReadError, ReadToEndError, SendStream, WriteError};
use std::pin::pin;

/// The reason why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum NoAnswer {
    /// Nothing was sent.
    #[error(transparent)]
    NotSent(ConnectionError),
    /// Sending failed, and it is unknown whether the request arrived.
    #[error(transparent)]
    Sending(WriteError),
    /// The request was sent, but reading the response failed.
    #[error(transparent)]
    Waiting(ReadError),
    /// The response has more than this many bytes.
    #[error("an answer of more than {0} bytes")]
    TooLong(usize),
}

/// Sends `request` and returns the response. A response may also arrive before the peer has read the whole request, to
/// explain why the peer stopped reading. If the call is dropped early, the peer sees that the request is incomplete.
///
/// # Errors
/// [`NoAnswer`], which includes a response of more than `bytes_max` bytes.
pub async fn exchange(connection: &Connection, request: Bytes, bytes_max: usize) -> Result<Vec<u8>, NoAnswer> {
    let (stream, mut receive) = connection.open_bi().await.map_err(NoAnswer::NotSent)?;
    let mut request_stream = RequestStream {
        stream,
        is_complete: false,
    };
    let mut response = pin!(receive.read_to_end(bytes_max));
    let result = tokio::select! {
        biased;
        sent = request_stream.send_all(request) => {
            sent.map_err(NoAnswer::Sending)?;
            response.await
        }
        // While a stream waits for room on the connection, quinn does not report that the peer has stopped reading it.
        early = &mut response => early,
    };
    result.map_err(|error| match error {
        ReadToEndError::TooLong => NoAnswer::TooLong(bytes_max),
        ReadToEndError::Read(error) => NoAnswer::Waiting(error),
    })
}

/// The stream of a request that is being sent. It is reset if dropped early, because quinn would otherwise finish it as
/// if everything had been sent.
struct RequestStream {
    stream: SendStream,
    is_complete: bool,
}

impl RequestStream {
    async fn send_all(&mut self, request: Bytes) -> Result<(), WriteError> {
        match self.stream.write_chunk(request).await {
            Ok(()) => {
                self.is_complete = true;
                // This fails only if the stream was already closed.
                let _ = self.stream.finish();
                Ok(())
            }
            Err(WriteError::Stopped(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Drop for RequestStream {
    fn drop(&mut self) {
        if !self.is_complete {
            // This fails only if the stream was already closed.
            let _ = self.stream.reset(0_u32.into());
        }
    }
}
