//! The transport to a node: a QUIC connection, or a simulated one.

use crate::dial::{DialError, Dialer};
use crate::identity::Identity;
use crate::stalls::StallDetector;
use bytes::Bytes;
use quinn::{ConnectionError, VarInt};
use std::time::Duration;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::frame::{CLOSED_OTHER_NODES, server_name};
use symbolon_wire::v1;

/// An open connection to a node, over QUIC or in a simulation.
pub(crate) enum Link {
    Quic(quinn::Connection, StallDetector),
    #[cfg(feature = "simulation")]
    Simulated(std::sync::Arc<dyn crate::simulation::Line>),
}

/// The reason why a request got no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoAnswer {
    /// The request was not sent.
    #[error("{0}")]
    NotSent(String),
    /// The connection was lost, and the request may have arrived.
    #[error("{0}")]
    Lost(String),
    /// The answer exceeds the size limit, which is given in bytes.
    #[error("an answer of more than {0} bytes")]
    TooLong(usize),
}

/// A connection after its handshake, with the node's first message, which is not checked yet.
pub(crate) struct UnverifiedLink {
    pub(crate) link: Link,
    pub(crate) tls_key: VerifyingKey,
    pub(crate) hello: v1::Hello,
}

/// Connects to node `index` at `host` as `identity`. `expected_key` is the identity key that must have issued the
/// node's certificate. To accept any node, pass `None` and index 0.
pub(crate) async fn connect(
    dialer: &Dialer,
    host: &str,
    index: u16,
    identity: &Identity,
    expected_key: Option<VerifyingKey>,
    timeout: Duration,
) -> Result<UnverifiedLink, DialError> {
    #[cfg(feature = "simulation")]
    if let Some(connecting) = crate::simulation::connect(host, identity.fingerprint(), timeout) {
        return connecting.await;
    }
    let name = server_name(index);
    let unverified = dialer.connect(host, &name, identity, expected_key, timeout).await?;
    Ok(UnverifiedLink {
        link: Link::Quic(unverified.connection, StallDetector::start()),
        tls_key: unverified.tls_key,
        hello: unverified.hello,
    })
}

impl Link {
    /// Sends a request, and returns the answer if it has at most `bytes_max` bytes.
    pub(crate) async fn exchange(&self, request: Bytes, bytes_max: usize) -> Result<Vec<u8>, NoAnswer> {
        match self {
            Self::Quic(connection, _) => {
                let answer = symbolon_quic::exchange(connection, request, bytes_max).await;
                answer.map_err(|error| match error {
                    symbolon_quic::ExchangeError::NotSent(_) => NoAnswer::NotSent(error.to_string()),
                    symbolon_quic::ExchangeError::SendFailed(_) | symbolon_quic::ExchangeError::ReceiveFailed(_) => {
                        NoAnswer::Lost(error.to_string())
                    }
                    symbolon_quic::ExchangeError::TooLong(bytes) => NoAnswer::TooLong(bytes),
                })
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(line) => line.exchange(request).await.map_err(|lost| match lost {
                crate::simulation::Lost::NotSent => NoAnswer::NotSent("the node is down".to_owned()),
                crate::simulation::Lost::Perhaps => NoAnswer::Lost("the connection broke".to_owned()),
            }),
        }
    }

    /// Returns whether the node has closed the connection because a roster with other nodes has become active.
    pub(crate) fn is_closed_for_roster_change(&self) -> bool {
        match self {
            Self::Quic(connection, _) => {
                let reason = connection.close_reason();
                let close_code = VarInt::from_u32(CLOSED_OTHER_NODES);
                matches!(reason, Some(ConnectionError::ApplicationClosed(close)) if close.error_code == close_code)
            }
            // In a simulation, the change is noticed when the next connection is opened.
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => false,
        }
    }

    /// Returns whether the connection is open, as far as the client knows.
    pub(crate) fn is_open(&self) -> bool {
        match self {
            Self::Quic(connection, detector) => connection.close_reason().is_none() && !detector.has_stalled(),
            #[cfg(feature = "simulation")]
            Self::Simulated(line) => line.is_open(),
        }
    }

    /// Returns the number of datagrams received, which rises with every sign of life.
    pub(crate) fn datagrams_received(&self) -> u64 {
        match self {
            Self::Quic(connection, _) => connection.stats().udp_rx.datagrams,
            #[cfg(feature = "simulation")]
            Self::Simulated(line) => line.received(),
        }
    }

    /// Returns the round-trip time.
    pub(crate) fn rtt(&self) -> Duration {
        match self {
            Self::Quic(connection, _) => connection.rtt(),
            #[cfg(feature = "simulation")]
            Self::Simulated(line) => line.rtt(),
        }
    }
}
