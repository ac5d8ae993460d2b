//! A UDP socket that drops outgoing datagrams according to a rule. Tests use it for handshakes that stop halfway and
//! for streams with gaps, which no QUIC library produces on its own.

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, Endpoint, EndpointConfig, Runtime, TokioRuntime, UdpPoller};
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Creates a QUIC endpoint that drops the outgoing datagrams for which `should_drop` returns true.
pub fn endpoint(address: &str, should_drop: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> Endpoint {
    let socket = std::net::UdpSocket::bind(address).unwrap();
    socket.set_nonblocking(true).unwrap();
    let socket = LossySocket {
        socket: TokioRuntime.wrap_udp_socket(socket).unwrap(),
        should_drop: Box::new(should_drop),
    };
    Endpoint::new_with_abstract_socket(
        EndpointConfig::default(),
        None,
        Arc::new(socket),
        Arc::new(TokioRuntime),
    )
    .unwrap()
}

/// A predicate that returns true for each datagram to drop.
type DropRule = Box<dyn Fn(&[u8]) -> bool + Send + Sync>;

struct LossySocket {
    socket: Arc<dyn AsyncUdpSocket>,
    should_drop: DropRule,
}

impl fmt::Debug for LossySocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.socket.fmt(f)
    }
}

impl AsyncUdpSocket for LossySocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    // Each transmit is one datagram, because `max_transmit_segments` stays 1.
    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if (self.should_drop)(transmit.contents) {
            return Ok(());
        }
        self.socket.try_send(transmit)
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_recv(context, buffers, meta)
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}
