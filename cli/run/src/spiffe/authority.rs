//! Removes the `:authority` header from a client's HTTP/2 requests.
//!
//! On a Unix socket, gRPC for Python, C++ and Java puts the socket's path into that header. `h2` rejects such a request,
//! because a path is not a host name. The Workload API has no use for the header.

use std::convert::Infallible;
use std::io;

use loona_hpack::{Decoder, Encoder};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The size in bytes of the text with which a client opens a connection.
const PREFACE_BYTES: usize = 24;
/// HTTP/2's default limit for the payload of a frame. It also serves as the limit for the headers of a request.
pub(super) const PAYLOAD_BYTES_MAX: usize = 16_384;
/// HTTP/2's default limit for the table of headers that later requests may refer to.
const TABLE_BYTES_MAX: usize = 4_096;

// The frame types and flags of RFC 9113, section 6.
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// The size in bytes of the fields that the flag [`PRIORITY`] announces.
const PRIORITY_BYTES: usize = 5;

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

impl Frame {
    async fn read(source: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let [high, middle, low, kind] = source.read_u32().await?.to_be_bytes();
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > PAYLOAD_BYTES_MAX {
            return Err(io::Error::other("a frame is too large"));
        }
        let (flags, stream) = (source.read_u8().await?, source.read_u32().await?);
        let mut payload = vec![0; length];
        source.read_exact(&mut payload).await?;
        Ok(Self {
            kind,
            flags,
            stream,
            payload,
        })
    }

    fn to_bytes(&self) -> Vec<u8> {
        let [.., high, middle, low] = self.payload.len().to_be_bytes();
        let head = [high, middle, low, self.kind, self.flags];
        [&head[..], &self.stream.to_be_bytes(), &self.payload].concat()
    }

    /// Returns the compressed headers in a `HEADERS` frame, or `None` if the frame is malformed.
    fn header_block(&self) -> Option<&[u8]> {
        let mut block = &self.payload[..];
        if self.flags & PADDED != 0 {
            let (padding_bytes, rest) = block.split_first()?;
            block = rest.get(..rest.len().checked_sub(usize::from(*padding_bytes))?)?;
        }
        block.get(if self.flags & PRIORITY != 0 { PRIORITY_BYTES } else { 0 }..)
    }
}

/// Copies what `client` sends to `server`, without `:authority`, until the connection ends or is malformed.
pub(super) async fn copy_without_authority(
    mut client: impl AsyncRead + Unpin,
    mut server: impl AsyncWrite + Unpin,
) -> io::Result<Infallible> {
    let mut preface = [0; PREFACE_BYTES];
    client.read_exact(&mut preface).await?;
    server.write_all(&preface).await?;
    let (mut decoder, mut encoder) = (Decoder::new(), Encoder::new());
    decoder.set_max_allowed_table_size(TABLE_BYTES_MAX);
    loop {
        let mut frame = Frame::read(&mut client).await?;
        if frame.kind == HEADERS {
            let block = read_header_block(&frame, &mut client).await?;
            frame.payload = remove_authority(&block, &mut decoder, &mut encoder)?;
            frame.flags = frame.flags & END_STREAM | END_HEADERS;
        }
        server.write_all(&frame.to_bytes()).await?;
    }
}

/// Returns the compressed headers that begin in the frame `first`, and continue in further frames from `client`.
async fn read_header_block(first: &Frame, client: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let malformed = || io::Error::other("the headers are malformed or too large");
    let mut block = first.header_block().ok_or_else(malformed)?.to_vec();
    let mut flags = first.flags;
    while flags & END_HEADERS == 0 {
        let next = Frame::read(client).await?;
        block.extend(next.payload);
        if next.kind != CONTINUATION || next.stream != first.stream || block.len() > PAYLOAD_BYTES_MAX {
            return Err(malformed());
        }
        flags = next.flags;
    }
    Ok(block)
}

fn remove_authority(block: &[u8], decoder: &mut Decoder<'_>, encoder: &mut Encoder<'_>) -> io::Result<Vec<u8>> {
    let mut new_block = Vec::new();
    let decoded = decoder.decode_with_cb(block, |name, value| {
        if *name != *b":authority" && new_block.len() <= PAYLOAD_BYTES_MAX {
            new_block.extend(encoder.encode([(&*name, &*value)]));
        }
    });
    decoded.map_err(io::Error::other)?;
    match new_block.len() <= PAYLOAD_BYTES_MAX {
        true => Ok(new_block),
        false => Err(io::Error::other("the headers are too large")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    const SETTINGS: u8 = 0x4;

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let payload = payload.to_vec();
        let frame = Frame {
            kind,
            flags,
            stream,
            payload,
        };
        frame.to_bytes()
    }

    /// Returns what the server gets if a client sends `frames`, and the error that ends the copying.
    async fn copy(frames: &[Vec<u8>]) -> (Vec<u8>, io::Error) {
        let sent = [PREFACE, &frame(SETTINGS, 0, 0, &[]), &frames.concat()].concat();
        let mut received = Vec::new();
        let Err(error) = copy_without_authority(&sent[..], &mut received).await;
        (received, error)
    }

    #[tokio::test]
    async fn h2_accepts_requests_whose_authority_is_the_path_of_the_socket() {
        let mut encoder = Encoder::new();
        let mut block = |authority: &str| {
            let headers = [
                (":method", "POST"),
                (":scheme", "http"),
                (":path", "/call"),
                (":authority", authority),
                ("workload.spiffe.io", "true"),
            ];
            encoder.encode(headers.map(|(name, value)| (name.as_bytes(), value.as_bytes())))
        };
        let (python, java) = (block("run%2Fspiffe.sock"), block("/run/spiffe.sock"));
        let padded_start = [&[2][..], &[0; PRIORITY_BYTES], &java[..4], &[0; 2]].concat();
        let (received, _) = copy(&[
            frame(HEADERS, END_HEADERS | END_STREAM, 1, &python),
            frame(HEADERS, PADDED | PRIORITY, 3, &padded_start),
            frame(CONTINUATION, END_HEADERS, 3, &java[4..]),
        ])
        .await;

        let (mut client, server) = tokio::io::duplex(PAYLOAD_BYTES_MAX);
        client.write_all(&received).await.unwrap();
        let mut server = h2::server::handshake(server).await.unwrap();
        for is_complete in [true, false] {
            let (request, _) = server.accept().await.unwrap().unwrap();
            assert_eq!(request.uri(), "/call");
            assert_eq!(request.headers()["workload.spiffe.io"], "true");
            assert_eq!(request.body().is_end_stream(), is_complete);
        }
    }

    #[tokio::test]
    async fn malformed_and_oversized_headers_end_the_connection() {
        let half = [0x82; PAYLOAD_BYTES_MAX / 2 + 1];
        for frames in [
            vec![frame(HEADERS, END_HEADERS | PADDED, 1, &[9, 0x82])],
            vec![frame(HEADERS, END_HEADERS, 1, &[0xff, 0x7f])],
            vec![frame(HEADERS, 0, 1, &[]), frame(CONTINUATION, END_HEADERS, 3, &[])],
            vec![frame(HEADERS, 0, 1, &half), frame(CONTINUATION, 0, 1, &half)],
            vec![frame(0, 0, 1, &[0; PAYLOAD_BYTES_MAX + 1])],
        ] {
            let (received, error) = copy(&frames).await;
            assert_eq!(error.kind(), io::ErrorKind::Other, "{error}");
            assert_eq!(received, copy(&[]).await.0);
        }
    }
}
