//! The server's side of a gRPC call that has one request message, and one or more responses.

use std::future::poll_fn;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Response};
use prost::Message;
use zeroize::Zeroizing;

/// The maximum size in bytes of a request.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// The status with which a call fails.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// The client has cancelled the call, or closed its connection.
    Cancelled,
    InvalidArgument(String),
    PermissionDenied(String),
    Unimplemented,
    Unavailable(&'static str),
}

impl From<h2::Error> for Status {
    fn from(_: h2::Error) -> Self {
        Self::Cancelled
    }
}

impl Status {
    fn code_and_message(&self) -> (u16, &str) {
        match self {
            Self::Cancelled => (1, ""),
            Self::InvalidArgument(message) => (3, message),
            Self::PermissionDenied(message) => (7, message),
            Self::Unimplemented => (12, "symbolon run does not implement this method"),
            Self::Unavailable(message) => (14, message),
        }
    }
}

/// Reads the only message of a request.
pub(super) async fn read_request<M: Message + Default>(mut body: RecvStream) -> Result<M, Status> {
    let invalid = |reason: &str| Status::InvalidArgument(format!("the request {reason}"));
    let mut bytes = Vec::new();
    while let Some(chunk) = body.data().await.transpose()? {
        body.flow_control().release_capacity(chunk.len())?;
        bytes.extend_from_slice(&chunk);
        if bytes.len() > REQUEST_BYTES_MAX {
            return Err(invalid("is too large"));
        }
    }
    match bytes.split_first_chunk::<5>() {
        Some(([0, length @ ..], message)) if u32::from_be_bytes(*length) as usize == message.len() => {
            M::decode(message).map_err(|_| invalid("cannot be decoded"))
        }
        _ => Err(invalid("must be one uncompressed message")),
    }
}

/// The responses of one call.
pub(super) struct Responses {
    head: SendResponse<Bytes>,
    body: Option<SendStream<Bytes>>,
}

impl Responses {
    pub(super) fn new(head: SendResponse<Bytes>) -> Self {
        Self { head, body: None }
    }

    /// Sends one message. Its memory is wiped afterwards, because it may hold a key.
    pub(super) fn send(&mut self, message: &impl Message) -> Result<(), Status> {
        let length = message.encoded_len();
        let mut frame = Zeroizing::new(Vec::with_capacity(5 + length));
        frame.push(0);
        frame.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
        let encoded = message.encode(&mut *frame);
        encoded.map_err(|_| Status::Unavailable("the response is too large"))?;
        let body = match &mut self.body {
            Some(body) => body,
            None => self
                .body
                .insert(self.head.send_response(head(HeaderMap::new()), false)?),
        };
        Ok(body.send_data(Bytes::from_owner(frame), false)?)
    }

    /// Waits until the client cancels the call.
    pub(super) async fn cancelled(&mut self) -> Status {
        // An error means that the connection is closed, which cancels the call too.
        let _ = match &mut self.body {
            Some(body) => poll_fn(|context| body.poll_reset(context)).await,
            None => poll_fn(|context| self.head.poll_reset(context)).await,
        };
        Status::Cancelled
    }

    /// Ends the call with its `result`.
    pub(super) fn finish(mut self, result: &Result<(), Status>) {
        let (code, message) = result.as_ref().err().map_or((0, ""), Status::code_and_message);
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", code.into());
        let is_plain = |letter: char| matches!(letter, ' '..='~') && letter != '%';
        if let Ok(message) = HeaderValue::from_str(&message.replace(|letter| !is_plain(letter), "?")) {
            trailers.insert("grpc-message", message);
        }
        // This fails only if the client is gone, so nobody could be told.
        let _ = match self.body {
            Some(mut body) => body.send_trailers(trailers),
            None => self.head.send_response(head(trailers), true).map(drop),
        };
    }
}

fn head(mut headers: HeaderMap) -> Response<()> {
    headers.insert("content-type", HeaderValue::from_static("application/grpc"));
    let mut response = Response::new(());
    *response.headers_mut() = headers;
    response
}
