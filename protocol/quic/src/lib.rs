//! Sends one request and receives its response on a separate QUIC stream. Clients and nodes share this code.
#![forbid(unsafe_code)]

use bytes::Bytes;
use quinn::{Connection, ConnectionError, ReadError, ReadToEndError, SendStream, WriteError};
use std::pin::pin;

/// The reason why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// The stream could not be opened, so nothing was sent.
    #[error(transparent)]
    NotSent(ConnectionError),
    /// Sending failed, and it is unknown whether the request arrived.
    #[error(transparent)]
    SendFailed(WriteError),
    /// The request was sent, but reading the response failed.
    #[error(transparent)]
    ReceiveFailed(ReadError),
    /// The response has more than this many bytes.
    #[error("the response is larger than {0} bytes")]
    TooLong(usize),
}

/// Sends `request` and returns the response. A response may also arrive before the peer has read the whole request, to
/// explain why the peer stopped reading. If the call is dropped early, the peer sees that the request is incomplete.
///
/// # Errors
/// [`ExchangeError`], which includes a response of more than `bytes_max` bytes.
pub async fn exchange(connection: &Connection, request: Bytes, bytes_max: usize) -> Result<Vec<u8>, ExchangeError> {
    let (stream, mut receive) = connection.open_bi().await.map_err(ExchangeError::NotSent)?;
    let mut request_stream = RequestStream {
        stream,
        is_complete: false,
    };
    let mut response = pin!(receive.read_to_end(bytes_max));
    let result = tokio::select! {
        biased;
        send_result = request_stream.send_all(request) => {
            send_result.map_err(ExchangeError::SendFailed)?;
            response.await
        }
        // While a stream waits for room on the connection, quinn does not report that the peer has stopped reading it.
        early_response = &mut response => early_response,
    };
    result.map_err(|error| match error {
        ReadToEndError::TooLong => ExchangeError::TooLong(bytes_max),
        ReadToEndError::Read(error) => ExchangeError::ReceiveFailed(error),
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
