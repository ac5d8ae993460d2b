//! Opens QUIC connections: sockets, name resolution, TLS with its single key exchange group, the first message.

use crate::error::{Error, sanitize};
use crate::identity::Identity;
use crate::limits::CERTIFICATE_SPAN;
use bytes::Bytes;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ConnectionError, IdleTimeout, TransportConfig, VarInt};
use rustls::pki_types::CertificateDer;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::frame::{ALPN_CLIENT, CLOSED_NO_OPERATOR, CLOSED_SEALED, decode};
use symbolon_wire::limits::HELLO_BYTES_MAX;
use symbolon_wire::tls::{Leaf, client_config, self_signed};
use symbolon_wire::{Code, v1};

/// The idle timeout: a connection is closed when nothing is received for this long, so that a killed node is noticed.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a connection sends a keep-alive.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
/// The number of streams that a node may open to the client. Only its first message needs one.
const NODE_STREAMS_MAX: u32 = 1;

/// The range of QUIC error codes that carry TLS alerts (RFC 9001, 4.8).
const CRYPTO_ERRORS: std::ops::Range<u64> = 0x100..0x200;
/// The TLS alert `certificate_expired` (RFC 8446), which is also sent for a certificate that is not valid yet.
const CERTIFICATE_EXPIRED: u64 = 0x100 + 45;
/// The TLS alert `no_application_protocol` (RFC 7301).
const NO_APPLICATION_PROTOCOL: u64 = 0x100 + 120;

/// The reason why a connection could not be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DialError {
    #[error("{host} does not resolve: {reason}")]
    Resolve { host: String, reason: String },
    #[error("no UDP socket: {reason}")]
    Socket { reason: String },
    #[error("{host} does not answer within {timeout_ms} ms")]
    Timeout { host: String, timeout_ms: u128 },
    #[error("{host}: {reason}")]
    ConnectionLost { host: String, reason: String },
    /// The TLS handshake failed, because this client found that the node's certificate or handshake is not what the
    /// roster requires.
    #[error("{host}: TLS handshake failed: {reason}")]
    Handshake { host: String, reason: String },
    /// A certificate is out of date by the clock of this machine or of the node.
    #[error("{host}: this machine's clock and the node's clock are far apart")]
    ClockSkew { host: String },
    #[error("{host} supports no protocol version that this build supports")]
    Protocol { host: String },
    #[error("{description}")]
    Sealed { description: String },
    #[error("it admits operators only, and this key does not belong to an operator")]
    NotAnOperator,
    #[error("{host}: its first message {reason}")]
    Hello { host: String, reason: String },
    #[error("this client's certificate or TLS configuration was refused: {reason}")]
    Configuration { reason: String },
}

impl DialError {
    pub(crate) fn code(&self) -> Code {
        match self {
            Self::Resolve { .. } | Self::Timeout { .. } | Self::ConnectionLost { .. } => Code::Unreachable,
            Self::Handshake { .. } | Self::Hello { .. } => Code::NotTheNode,
            Self::Protocol { .. } => Code::UnknownVersion,
            Self::ClockSkew { .. } => Code::ClockApart,
            Self::Sealed { .. } => Code::Sealed,
            Self::NotAnOperator => Code::UnknownKey,
            Self::Socket { .. } | Self::Configuration { .. } => Code::Local,
        }
    }

    pub(crate) fn into_error(self, node: u16) -> Error {
        let problem = match self.code() {
            Code::NotTheNode => "could not prove who it is",
            Code::Sealed => "is sealed",
            Code::UnknownKey => "does not know this key",
            _ => "cannot be reached",
        };
        Error::new(self.code(), format!("node {node} {problem}")).because(self.to_string())
    }
}

/// A connection after its handshake, with the node's first message, which is not checked yet.
pub(crate) struct UnverifiedConnection {
    pub(crate) connection: quinn::Connection,
    pub(crate) tls_key: VerifyingKey,
    pub(crate) hello: v1::Hello,
}

/// Opens QUIC connections. It has one UDP socket per address family, which is opened when it is first needed.
#[derive(Debug)]
pub(crate) struct Dialer {
    /// The ALPN protocol of the connections.
    protocol: &'static [u8],
    v4: OnceLock<quinn::Endpoint>,
    v6: OnceLock<quinn::Endpoint>,
}

impl Default for Dialer {
    fn default() -> Self {
        Self::with_protocol(ALPN_CLIENT)
    }
}

impl Dialer {
    pub(crate) fn with_protocol(protocol: &'static [u8]) -> Self {
        Self {
            protocol,
            v4: OnceLock::new(),
            v6: OnceLock::new(),
        }
    }

    /// Connects to `host` as `identity`. `expected_key` is the identity key that must have issued the node's
    /// certificate. It is `None` only when a throwaway identity fetches the roster.
    pub(crate) async fn connect(
        &self,
        host: &str,
        server_name: &str,
        identity: &Identity,
        expected_key: Option<VerifyingKey>,
        timeout: Duration,
    ) -> Result<UnverifiedConnection, DialError> {
        let timeout_error = || DialError::Timeout {
            host: host.to_owned(),
            timeout_ms: timeout.as_millis(),
        };
        let connect = self.connect_any_address(host, server_name, identity, expected_key, timeout);
        tokio::time::timeout(timeout, connect)
            .await
            .map_err(|_| timeout_error())?
    }

    async fn connect_any_address(
        &self,
        host: &str,
        server_name: &str,
        identity: &Identity,
        expected_key: Option<VerifyingKey>,
        timeout: Duration,
    ) -> Result<UnverifiedConnection, DialError> {
        let resolve_error = |reason: String| DialError::Resolve {
            host: host.to_owned(),
            reason,
        };
        let addresses = tokio::net::lookup_host(host)
            .await
            .map_err(|error| resolve_error(error.to_string()))?;
        let addresses: Vec<SocketAddr> = addresses.collect();
        // Split the time, so that an address that does not answer leaves time for the next one.
        let per_address = timeout / u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1);
        let config = quic_config(identity, expected_key, self.protocol)?;
        let mut last_error = resolve_error("it has no address".to_owned());
        for address in addresses {
            let connecting = self.connect_one(host, address, server_name, config.clone());
            last_error = match tokio::time::timeout(per_address, connecting).await {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => error,
                Err(_) => DialError::Timeout {
                    host: host.to_owned(),
                    timeout_ms: timeout.as_millis(),
                },
            };
        }
        Err(last_error)
    }

    async fn connect_one(
        &self,
        host: &str,
        address: SocketAddr,
        server_name: &str,
        config: quinn::ClientConfig,
    ) -> Result<UnverifiedConnection, DialError> {
        let connection_lost = |reason: String| DialError::ConnectionLost {
            host: host.to_owned(),
            reason,
        };
        let connecting = self.endpoint(address)?.connect_with(config, address, server_name);
        let connection = connecting.map_err(|error| connection_lost(error.to_string()))?;
        let connection = connection.await.map_err(|error| handshake_error(host, &error))?;
        let tls_key = leaf_key(&connection).map_err(|reason| DialError::Handshake {
            host: host.to_owned(),
            reason,
        })?;
        let invalid_hello = |reason: String| DialError::Hello {
            host: host.to_owned(),
            reason,
        };
        let mut stream = connection
            .accept_uni()
            .await
            .map_err(|error| handshake_error(host, &error))?;
        let hello = stream.read_to_end(HELLO_BYTES_MAX).await.map_err(|error| match error {
            quinn::ReadToEndError::TooLong => invalid_hello(format!("is longer than {HELLO_BYTES_MAX} bytes")),
            quinn::ReadToEndError::Read(error) => connection_lost(error.to_string()),
        })?;
        let hello = decode(Bytes::from(hello), HELLO_BYTES_MAX).map_err(|error| invalid_hello(error.to_string()))?;
        Ok(UnverifiedConnection {
            connection,
            tls_key,
            hello,
        })
    }

    fn endpoint(&self, to: SocketAddr) -> Result<&quinn::Endpoint, DialError> {
        let (slot, bind_address) = match to {
            SocketAddr::V4(_) => (&self.v4, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))),
            SocketAddr::V6(_) => (&self.v6, SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))),
        };
        if let Some(endpoint) = slot.get() {
            return Ok(endpoint);
        }
        let endpoint = quinn::Endpoint::client(bind_address).map_err(|error| DialError::Socket {
            reason: error.to_string(),
        })?;
        Ok(slot.get_or_init(|| endpoint))
    }
}

/// Classifies the error of a failed connection: TLS failures are kept apart from network failures.
pub(crate) fn handshake_error(host: &str, error: &ConnectionError) -> DialError {
    let host = host.to_owned();
    if let ConnectionError::ApplicationClosed(close) = error {
        let reason = sanitize(&String::from_utf8_lossy(&close.reason));
        match u32::try_from(u64::from(close.error_code)) {
            Ok(CLOSED_SEALED) => return DialError::Sealed { description: reason },
            Ok(CLOSED_NO_OPERATOR) => return DialError::NotAnOperator,
            _ => {}
        }
    }
    let code = match error {
        ConnectionError::TransportError(error) => u64::from(error.code),
        ConnectionError::ConnectionClosed(close) => u64::from(close.error_code),
        _ => 0,
    };
    match code {
        NO_APPLICATION_PROTOCOL => DialError::Protocol { host },
        CERTIFICATE_EXPIRED => DialError::ClockSkew { host },
        code if CRYPTO_ERRORS.contains(&code) => DialError::Handshake {
            host,
            reason: error.to_string(),
        },
        _ => DialError::ConnectionLost {
            host,
            reason: error.to_string(),
        },
    }
}

impl Identity {
    /// Returns a self-signed TLS certificate with this identity's key.
    ///
    /// # Errors
    /// [`Code::Internal`] if the library fails.
    pub fn certificate(&self) -> Result<symbolon_wire::tls::Identity, crate::Error> {
        let (now_s, span) = (now_s(), CERTIFICATE_SPAN.as_secs());
        self_signed(
            self.pkcs8()?.expose(),
            now_s.saturating_sub(span),
            now_s.saturating_add(span),
        )
        .map_err(|error| crate::Error::new(Code::Internal, error.to_string()))
    }
}

/// Returns the current time in seconds since 1970.
fn now_s() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}

/// Returns the public key in the node's TLS certificate. The handshake has checked that the node's identity key in the
/// roster issued the certificate.
fn leaf_key(connection: &quinn::Connection) -> Result<VerifyingKey, String> {
    let chain = connection
        .peer_identity()
        .and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    let leaf = chain
        .as_ref()
        .and_then(|chain| chain.first())
        .ok_or("no certificate was presented")?;
    Leaf::parse(leaf)
        .map(|leaf| leaf.key)
        .map_err(|error| error.to_string())
}

/// Builds the QUIC configuration, with a new certificate for each connection, so that no client runs longer than its
/// certificate is valid.
fn quic_config(
    identity: &Identity,
    expected_key: Option<VerifyingKey>,
    protocol: &[u8],
) -> Result<quinn::ClientConfig, DialError> {
    let config_error = |reason: String| DialError::Configuration { reason };
    let certificate = identity
        .certificate()
        .map_err(|error| config_error(error.message.clone()))?;
    let tls = client_config(certificate, protocol, expected_key, Arc::new(AwsLc))
        .map_err(|error| config_error(error.to_string()))?;
    let quic = QuicClientConfig::try_from(tls).map_err(|error| config_error(error.to_string()))?;
    let mut config = quinn::ClientConfig::new(Arc::new(quic));
    let mut transport = TransportConfig::default();
    let idle = IdleTimeout::try_from(IDLE_TIMEOUT).map_err(|error| config_error(error.to_string()))?;
    transport
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(Some(KEEP_ALIVE_INTERVAL))
        .max_concurrent_uni_streams(VarInt::from_u32(NODE_STREAMS_MAX))
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None);
    config.transport_config(Arc::new(transport));
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Earlier builds of nodes check the dates of a client's certificate.
    #[test]
    fn a_wrong_clock_is_not_reported_as_an_impostor() {
        let closed = ConnectionError::ConnectionClosed(quinn::ConnectionClose {
            error_code: quinn::TransportErrorCode::crypto(45),
            frame_type: None,
            reason: bytes::Bytes::new(),
        });
        assert_eq!(handshake_error("host", &closed).code(), Code::ClockApart);
    }
}
