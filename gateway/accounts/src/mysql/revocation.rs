//! Checks that a server's certificate is not revoked.
//!
//! sqlx cannot be given revocation lists, so the check is a TLS handshake of its own before each login. That keeps the
//! password from a revoked server, but not from an attacker who relays this connection and intercepts the next one.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::AccountError;
use crate::address::Address;
use crate::server::{SERVER_TIMEOUT, timeout_error};

/// The first byte of a greeting with which the server rejects the connection.
const ERROR_PACKET: u8 = 0xff;
/// The capabilities `CLIENT_PROTOCOL_41`, `CLIENT_SSL` and `CLIENT_SECURE_CONNECTION`.
const CAPABILITIES: u32 = 0x200 | 0x800 | 0x8000;
/// The number of the character set utf8mb4.
const CHARACTER_SET: u8 = 45;

/// Fails if this machine has revocation lists, and the server at `address` does not pass them.
pub(super) async fn check(address: &Address) -> Result<(), AccountError> {
    let config = crate::tls::revocation_config().map_err(|reason| AccountError::new(reason, "see the message"))?;
    let Some(config) = config else { return Ok(()) };
    let result = timeout(SERVER_TIMEOUT, shake_hands(address, config)).await;
    result
        .map_err(|_| timeout_error(address))?
        .map_err(|error| match error.to_string() {
            reason if reason.contains("certificate") => AccountError::untrusted_certificate(address, &reason),
            reason => {
                AccountError::unreachable(address, reason, "check the host and port, and that the server has TLS")
            }
        })
}

async fn shake_hands(address: &Address, config: ClientConfig) -> io::Result<()> {
    let mut stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
    // A packet begins with its length in three bytes, and its sequence number.
    let length = stream.read_u32_le().await? & 0xff_ffff;
    let mut greeting = vec![0; length as usize];
    stream.read_exact(&mut greeting).await?;
    if let [ERROR_PACKET, _, _, message @ ..] = &greeting[..] {
        return Err(io::Error::other(String::from_utf8_lossy(message)));
    }
    let (header, packet_bytes_max) = ([32, 0, 0, 1], 1024_u32.to_le_bytes());
    let tls_request = [
        &header[..],
        &CAPABILITIES.to_le_bytes(),
        &packet_bytes_max,
        &[CHARACTER_SET],
        &[0; 23],
    ];
    stream.write_all(&tls_request.concat()).await?;
    let name = ServerName::try_from(address.host.clone()).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await
        .map(drop)
}
