//! Simulates the distance between regions: a relay in front of each node, on the loopback, delays every datagram by its
//! travel time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// How long a thread waits for a datagram before it checks whether to stop.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The size of the receive buffers, which is larger than any datagram.
const DATAGRAM_BYTES_MAX: usize = 65_536;

/// A node behind a relay: the address at which others reach it, the address at which it listens, and its region.
#[derive(Debug, Clone)]
pub(crate) struct RelayedNode {
    pub(crate) relay_address: SocketAddr,
    pub(crate) listen_address: SocketAddr,
    pub(crate) region: String,
}

/// A function that returns the one-way delay between two regions.
pub type OneWayDelay = fn(&str, &str) -> Duration;

/// The UDP relays in front of all nodes of a cluster, which delay traffic to simulate distant regions. Dropping this
/// stops them.
#[derive(Debug)]
pub struct Relays {
    stopped: Arc<AtomicBool>,
}

impl Drop for Relays {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
    }
}

/// A datagram that is queued until its delivery is due.
struct Datagram {
    due: Instant,
    /// The arrival order, which breaks ties between datagrams that are due at the same time.
    number: u64,
    socket: Arc<UdpSocket>,
    to: SocketAddr,
    bytes: Vec<u8>,
}

impl PartialEq for Datagram {
    fn eq(&self, other: &Self) -> bool {
        (self.due, self.number) == (other.due, other.number)
    }
}

impl Eq for Datagram {}

impl PartialOrd for Datagram {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Datagram {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.due, self.number).cmp(&(other.due, other.number))
    }
}

impl Relays {
    /// Starts one UDP relay in front of each node, to simulate the network delay between regions. Senders that are not
    /// nodes count as being in `client_region`.
    pub(crate) fn start(
        relayed_nodes: Vec<RelayedNode>,
        client_region: &str,
        one_way: OneWayDelay,
    ) -> io::Result<Self> {
        let stopped = Arc::new(AtomicBool::new(false));
        let (queue, incoming) = mpsc::channel();
        thread::spawn(move || deliver_when_due(&incoming));
        let regions: BTreeMap<SocketAddr, String> = relayed_nodes
            .iter()
            .map(|relayed_node| (relayed_node.listen_address, relayed_node.region.clone()))
            .collect();
        for relayed_node in relayed_nodes {
            let front = Arc::new(UdpSocket::bind(relayed_node.relay_address)?);
            front.set_read_timeout(Some(STOP_CHECK_INTERVAL))?;
            let relay = Relay {
                front,
                relayed_node,
                regions: regions.clone(),
                client_region: client_region.to_owned(),
                one_way,
                queue: queue.clone(),
                stopped: Arc::clone(&stopped),
            };
            thread::spawn(move || relay.run());
        }
        Ok(Self { stopped })
    }
}

/// Queues the UDP datagrams from `incoming`, and forwards each one once its simulated network delay has passed.
fn deliver_when_due(incoming: &mpsc::Receiver<Datagram>) {
    let mut queue = BinaryHeap::new();
    let mut number = 0;
    loop {
        let now = Instant::now();
        while let Some(Reverse(next)) = queue.peek() {
            let next: &Datagram = next;
            if next.due > now {
                break;
            }
            // A datagram that cannot be sent is lost, as on any network.
            let _ = next.socket.send_to(&next.bytes, next.to);
            queue.pop();
        }
        let wait = queue.peek().map_or(STOP_CHECK_INTERVAL, |Reverse(next)| {
            next.due.saturating_duration_since(now)
        });
        match incoming.recv_timeout(wait) {
            Ok(datagram) => {
                number += 1;
                queue.push(Reverse(Datagram { number, ..datagram }));
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

struct Relay {
    front: Arc<UdpSocket>,
    relayed_node: RelayedNode,
    regions: BTreeMap<SocketAddr, String>,
    client_region: String,
    one_way: OneWayDelay,
    queue: mpsc::Sender<Datagram>,
    stopped: Arc<AtomicBool>,
}

impl Relay {
    /// Receives datagrams and forwards them to the node. Each sender gets its own socket towards the node, so that
    /// responses can be routed back to it.
    fn run(self) {
        let mut senders: BTreeMap<SocketAddr, Arc<UdpSocket>> = BTreeMap::new();
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        while !self.stopped.load(Ordering::Relaxed) {
            let Ok((length, from)) = self.front.recv_from(&mut buffer) else {
                continue;
            };
            let delay = (self.one_way)(
                self.regions.get(&from).unwrap_or(&self.client_region),
                &self.relayed_node.region,
            );
            let socket = match senders.get(&from) {
                Some(socket) => Arc::clone(socket),
                None => {
                    let Ok(socket) = self.open_return_path(from, delay) else {
                        continue;
                    };
                    senders.insert(from, Arc::clone(&socket));
                    socket
                }
            };
            enqueue(
                &self.queue,
                delay,
                &socket,
                self.relayed_node.listen_address,
                buffer.get(..length),
            );
        }
    }

    /// Opens a socket towards the node, and forwards the responses that arrive on it to `to`.
    fn open_return_path(&self, to: SocketAddr, delay: Duration) -> io::Result<Arc<UdpSocket>> {
        let socket = Arc::new(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?);
        socket.set_read_timeout(Some(STOP_CHECK_INTERVAL))?;
        let back = Arc::clone(&socket);
        let front = Arc::clone(&self.front);
        let queue = self.queue.clone();
        let stopped = Arc::clone(&self.stopped);
        thread::spawn(move || {
            let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
            while !stopped.load(Ordering::Relaxed) {
                if let Ok((length, _)) = back.recv_from(&mut buffer) {
                    enqueue(&queue, delay, &front, to, buffer.get(..length));
                }
            }
        });
        Ok(socket)
    }
}

fn enqueue(
    queue: &mpsc::Sender<Datagram>,
    delay: Duration,
    socket: &Arc<UdpSocket>,
    to: SocketAddr,
    bytes: Option<&[u8]>,
) {
    // The receiver lives until the last relay has ended.
    let _ = queue.send(Datagram {
        due: Instant::now() + delay,
        number: 0,
        socket: Arc::clone(socket),
        to,
        bytes: bytes.unwrap_or_default().to_vec(),
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_and_answers_are_delayed_by_the_distance() {
        let node = UdpSocket::bind("127.0.0.1:0").unwrap();
        let relay_address = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let relayed_node = RelayedNode {
            relay_address,
            listen_address: node.local_addr().unwrap(),
            region: "far".to_owned(),
        };
        let delay = |from: &str, to: &str| match (from, to) {
            ("here", "far") => Duration::from_millis(30),
            _ => Duration::ZERO,
        };
        let _relays = Relays::start(vec![relayed_node], "here", delay).unwrap();
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        let started_at = Instant::now();
        client.send_to(b"ask", relay_address).unwrap();
        let mut buffer = [0; 16];
        let (length, from) = node.recv_from(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"ask");
        node.send_to(b"answer", from).unwrap();
        let (length, from) = client.recv_from(&mut buffer).unwrap();
        assert_eq!((&buffer[..length], from), (&b"answer"[..], relay_address));
        assert!(started_at.elapsed() >= Duration::from_millis(60));
    }
}
