//! Checks that a server's certificate is not revoked.
//!
//! sqlx cannot be given revocation lists, so the check is a TLS handshake of its own before each login. That keeps the
//! password from a revoked server, but not from an attacker who relays this connection and intercepts the next one.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use symbolon_http::server_verifier::ServerVerifier;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::Error;
use tokio_rustls::rustls::client::danger::ServerCertVerifier as _;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};

use crate::AccountError;
use crate::address::Address;
use crate::server::{SERVER_TIMEOUT, timeout_error};

/// The first byte of a greeting with which the server rejects the connection.
const ERROR_PACKET: u8 = 0xff;
/// The capabilities `CLIENT_PROTOCOL_41`, `CLIENT_SSL` and `CLIENT_SECURE_CONNECTION`.
const CAPABILITIES: u32 = 0x200 | 0x800 | 0x8000;
/// The number of the character set utf8mb4.
const CHARACTER_SET: u8 = 45;
/// A user name that explains itself in the server's log, and an empty password.
const EMPTY_LOGIN: &[u8] = b"symbolon_certificate_check\0\0";
/// How long the server may take to deny that login.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection on which the server has presented its certificate, and waits for a login.
pub(super) struct Probe(TlsStream<TcpStream>);

impl Probe {
    /// Ends the handshake with a login that the server denies. Call it unless a real login has succeeded, because the
    /// server blocks a host after 100 unfinished handshakes without one.
    pub(super) async fn finish(mut self) {
        let log_in = async {
            self.0.write_all(&login_packet(2, EMPTY_LOGIN)).await?;
            self.0.read_u8().await
        };
        // The caller has a more important error to report.
        let _ = timeout(DENIAL_TIMEOUT, log_in).await;
    }

    fn verify(&self, verifier: &ServerVerifier, name: &ServerName<'_>) -> Result<(), Error> {
        let chain = self.0.get_ref().1.peer_certificates().and_then(<[_]>::split_first);
        let (certificate, intermediates) = chain.ok_or(Error::NoCertificatesPresented)?;
        verifier
            .verify_server_cert(certificate, intermediates, name, &[], UnixTime::now())
            .map(drop)
    }
}

/// Fails if this machine has revocation lists, and the server at `address` does not pass them.
pub(super) async fn check(address: &Address) -> Result<Option<Probe>, AccountError> {
    if !address.tls {
        return Ok(None);
    }
    let verifier = crate::tls::revocation_verifier().map_err(|reason| AccountError::new(reason, "see the message"))?;
    let Some(verifier) = verifier else { return Ok(None) };
    let to_error = |reason: String| match reason.contains("certificate") {
        true => AccountError::untrusted_certificate(address, &reason),
        false => AccountError::unreachable(address, reason, "check the host and port, and that the server has TLS"),
    };
    let name = ServerName::try_from(address.host.clone()).map_err(|error| to_error(error.to_string()))?;
    let result = timeout(SERVER_TIMEOUT, connect(address, name.clone())).await;
    let probe = result
        .map_err(|_| timeout_error(address))?
        .map_err(|error| to_error(error.to_string()))?;
    if let Err(error) = probe.verify(&verifier, &name) {
        probe.finish().await;
        return Err(to_error(error.to_string()));
    }
    Ok(Some(probe))
}

async fn connect(address: &Address, name: ServerName<'static>) -> io::Result<Probe> {
    let mut stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
    // A packet begins with its length in three bytes, and its sequence number.
    let length = stream.read_u32_le().await? & 0xff_ffff;
    let mut greeting = vec![0; length as usize];
    stream.read_exact(&mut greeting).await?;
    if let [ERROR_PACKET, _, _, message @ ..] = &greeting[..] {
        return Err(io::Error::other(String::from_utf8_lossy(message)));
    }
    stream.write_all(&login_packet(1, &[])).await?;
    let config = symbolon_http::tls_client_config().map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await
        .map(Probe)
}

/// Returns the client's packet with this sequence number. Without `credentials`, it asks for TLS.
fn login_packet(sequence_number: u8, credentials: &[u8]) -> Vec<u8> {
    let packet_bytes_max = 1024_u32.to_le_bytes();
    let body = [
        &CAPABILITIES.to_le_bytes(),
        &packet_bytes_max,
        &[CHARACTER_SET][..],
        &[0; 23],
        credentials,
    ]
    .concat();
    [&[body.len() as u8, 0, 0, sequence_number], &body[..]].concat()
}
