//! A minimal gRPC client for etcd puts. It makes unary calls over a persistent HTTP/2 connection.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use http::Request;
use prost::Message;
use std::net::SocketAddr;
use tokio::net::TcpStream;

/// The maximum size of a response, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug, thiserror::Error)]
pub(crate) enum GrpcError {
    #[error("the connection: {0}")]
    Io(#[from] std::io::Error),
    #[error("HTTP/2: {0}")]
    Http2(#[from] h2::Error),
    #[error("the request: {0}")]
    Request(#[from] http::Error),
    #[error("the call was answered with grpc-status {0}")]
    Status(String),
    #[error("the answer is too long, cut short or does not decode")]
    InvalidResponse,
}

/// The protobuf message `etcdserverpb.PutRequest`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
}

/// The protobuf message `etcdserverpb.PutResponse`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PutResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<Header>,
}

/// The protobuf message `etcdserverpb.ResponseHeader`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Header {
    #[prost(uint64, tag = "2")]
    pub(crate) member_id: u64,
    #[prost(int64, tag = "3")]
    pub(crate) revision: i64,
}

/// The protobuf message `etcdserverpb.StatusRequest`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct StatusRequest {}

/// The protobuf message `etcdserverpb.StatusResponse`, with only the fields needed to find the leader.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<Header>,
    #[prost(uint64, tag = "4")]
    pub(crate) leader: u64,
}

/// An HTTP/2 connection to a gRPC server. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Connection {
    sender: SendRequest<Bytes>,
    authority: String,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> Result<Self, GrpcError> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (send, connection) = h2::client::handshake(stream).await?;
        // The task exits when the last handle is dropped. A failed connection also fails every call, so the error is
        // not needed here.
        tokio::spawn(async move { connection.await.ok() });
        Ok(Self {
            sender: send,
            authority: address.to_string(),
        })
    }

    /// Calls the gRPC method at `path` with `message`, and returns the decoded response.
    pub(crate) async fn call<A: Message + Default>(&self, path: &str, message: &impl Message) -> Result<A, GrpcError> {
        let request = Request::post(format!("http://{}{path}", self.authority))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut body) = sender.send_request(request, false)?;
        body.send_data(encode_frame(message), true)?;
        let response = response.await?;
        check_status(response.headers())?;

        let mut stream = response.into_body();
        let mut bytes = BytesMut::new();
        while let Some(chunk) = stream.data().await {
            let chunk = chunk?;
            stream.flow_control().release_capacity(chunk.len())?;
            if bytes.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(GrpcError::InvalidResponse);
            }
            bytes.extend_from_slice(&chunk);
        }
        if let Some(trailers) = stream.trailers().await? {
            check_status(&trailers)?;
        }
        decode_frame(bytes.freeze())
    }
}

/// Returns an error if `headers` contain a `grpc-status` other than 0.
fn check_status(headers: &http::HeaderMap) -> Result<(), GrpcError> {
    match headers.get("grpc-status").map(|status| status.as_bytes()) {
        None | Some(b"0") => Ok(()),
        Some(other) => Err(GrpcError::Status(String::from_utf8_lossy(other).into_owned())),
    }
}

/// Encodes `message` as a gRPC frame: a compression flag of 0, the length, and the message.
fn encode_frame(message: &impl Message) -> Bytes {
    let encoded = message.encode_to_vec();
    let mut frame = BytesMut::with_capacity(5 + encoded.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(encoded.len()).unwrap_or(u32::MAX));
    frame.extend_from_slice(&encoded);
    frame.freeze()
}

fn decode_frame<A: Message + Default>(mut frame: Bytes) -> Result<A, GrpcError> {
    let (Ok(0), Ok(length)) = (frame.try_get_u8(), frame.try_get_u32()) else {
        return Err(GrpcError::InvalidResponse);
    };
    if usize::try_from(length) != Ok(frame.remaining()) {
        return Err(GrpcError::InvalidResponse);
    }
    A::decode(frame).map_err(|_| GrpcError::InvalidResponse)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put() -> PutRequest {
        PutRequest {
            key: Bytes::from_static(b"k"),
            value: Bytes::from_static(b"v"),
        }
    }

    #[test]
    fn a_put_is_encoded_as_the_protocol_says() {
        assert_eq!(encode_frame(&put()).as_ref(), b"\x00\x00\x00\x00\x06\x0a\x01k\x12\x01v");
    }

    #[test]
    fn an_answer_that_is_cut_short_is_refused() {
        let frame = encode_frame(&put());
        assert_eq!(decode_frame::<PutRequest>(frame.clone()).unwrap(), put());
        for length in 0..frame.len() {
            assert!(decode_frame::<PutRequest>(frame.slice(..length)).is_err(), "{length}");
        }
    }

    #[test]
    fn a_refused_call_is_no_success() {
        let mut headers = http::HeaderMap::new();
        assert!(check_status(&headers).is_ok());
        headers.insert("grpc-status", http::HeaderValue::from_static("14"));
        assert!(check_status(&headers).is_err());
    }
}
