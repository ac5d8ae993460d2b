//! Queries a node's HTTP port for health, readiness and metrics. One request with one short response on the loopback
//! needs no HTTP library.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::{HTTP_BYTES_MAX, HTTP_TIMEOUT};

/// The reason why an HTTP request failed.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The connection failed, which it does until the node listens.
    #[error("http://{address}{path}: {source}")]
    Io {
        /// The address to which the request was sent.
        address: SocketAddr,
        /// The URL path of the request.
        path: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The request timed out.
    #[error("http://{address}{path}: no answer within {} s", HTTP_TIMEOUT.as_secs())]
    TimedOut {
        /// The address to which the request was sent.
        address: SocketAddr,
        /// The URL path of the request.
        path: String,
    },
    /// The response is not HTTP.
    #[error("http://{address}{path}: the response is not valid HTTP")]
    NotHttp {
        /// The address to which the request was sent.
        address: SocketAddr,
        /// The URL path of the request.
        path: String,
    },
}

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body, truncated if the response exceeds [`HTTP_BYTES_MAX`].
    pub body: String,
}

/// Sends `GET path` to this address, and returns the response.
///
/// # Errors
/// [`HttpError`].
pub async fn get(address: SocketAddr, path: &str) -> Result<Response, HttpError> {
    let path = path.to_owned();
    let bytes = match timeout(HTTP_TIMEOUT, exchange(address, &path)).await {
        Ok(Ok(bytes)) => bytes,
        Ok(Err(source)) => return Err(HttpError::Io { address, path, source }),
        Err(_) => return Err(HttpError::TimedOut { address, path }),
    };
    parse(&String::from_utf8_lossy(&bytes)).ok_or(HttpError::NotHttp { address, path })
}

async fn exchange(address: SocketAddr, path: &str) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(address).await?;
    // HTTP/1.0: the body ends with the connection, so there is nothing to decode.
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut bytes = Vec::new();
    stream.take(HTTP_BYTES_MAX).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

fn parse(response: &str) -> Option<Response> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head
        .lines()
        .next()?
        .strip_prefix("HTTP/1.")?
        .split(' ')
        .nth(1)?
        .parse()
        .ok()?;
    Some(Response {
        status,
        body: body.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_and_body_are_taken_apart() {
        let response = parse("HTTP/1.1 503 Service Unavailable\r\nx: y\r\n\r\n{\"state\":\"sealed\"}\r\n\r\n");
        assert_eq!(
            response,
            Some(Response {
                status: 503,
                body: "{\"state\":\"sealed\"}\r\n\r\n".into()
            })
        );
    }

    #[test]
    fn what_is_not_http_is_refused() {
        for invalid_response in ["", "SSH-2.0-x\r\n\r\n", "HTTP/1.1 abc\r\n\r\n", "HTTP/1.1 200 OK\r\n"] {
            assert_eq!(parse(invalid_response), None, "{invalid_response:?}");
        }
    }

    #[tokio::test]
    async fn nobody_listening_is_an_error_that_names_the_address() {
        let unused_address = std::net::TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let error = get(unused_address, "/ready").await.unwrap_err().to_string();
        assert!(
            error.contains(&unused_address.to_string()) && error.contains("/ready"),
            "{error}"
        );
    }
}
