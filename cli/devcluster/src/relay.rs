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

/// How long a thread waits for a datagram before it checks whether to end.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// More than any datagram.
const DATAGRAM_BYTES_MAX: usize = 65_536;

/// The address at which others reach a node, the address at which it listens, and its region.
#[derive(Debug, Clone)]
pub(crate) struct Stand {
    pub(crate) reached_at: SocketAddr,
    pub(crate) listens_at: SocketAddr,
    pub(crate) region: String,
}

/// How long a datagram travels between two regions, one way.
pub type OneWay = fn(&str, &str) -> Duration;

/// The relays in front of all nodes of a cluster. Dropping this ends them.
#[derive(Debug)]
pub struct Relays {
    ended: Arc<AtomicBool>,
}

impl Drop for Relays {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Relaxed);
    }
}

/// A datagram on its way.
struct Datagram {
    due: Instant,
    /// Of two datagrams that are due at once, the one that arrived first goes first.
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
    /// Starts to relay. Senders that are not nodes are in the region `clients`.
    pub(crate) fn start(stands: Vec<Stand>, clients: &str, one_way: OneWay) -> io::Result<Self> {
        let ended = Arc::new(AtomicBool::new(false));
        let (road, travelling) = mpsc::channel();
        thread::spawn(move || travel(&travelling));
        let regions: BTreeMap<SocketAddr, String> = stands
            .iter()
            .map(|stand| (stand.listens_at, stand.region.clone()))
            .collect();
        for stand in stands {
            let front = Arc::new(UdpSocket::bind(stand.reached_at)?);
            front.set_read_timeout(Some(LOOK_EVERY))?;
            let relay = Relay {
                front,
                stand,
                regions: regions.clone(),
                clients: clients.to_owned(),
                one_way,
                road: road.clone(),
                ended: Arc::clone(&ended),
            };
            thread::spawn(move || relay.run());
        }
        Ok(Self { ended })
    }
}

/// Sends each datagram when it is due.
fn travel(travelling: &mpsc::Receiver<Datagram>) {
    let mut road = BinaryHeap::new();
    let mut number = 0;
    loop {
        let now = Instant::now();
        while let Some(Reverse(next)) = road.peek() {
            let next: &Datagram = next;
            if next.due > now {
                break;
            }
            // A datagram that cannot be sent is lost, as on any network.
            let _ = next.socket.send_to(&next.bytes, next.to);
            road.pop();
        }
        let until = road
            .peek()
            .map_or(LOOK_EVERY, |Reverse(next)| next.due.saturating_duration_since(now));
        match travelling.recv_timeout(until) {
            Ok(datagram) => {
                number += 1;
                road.push(Reverse(Datagram { number, ..datagram }));
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

struct Relay {
    front: Arc<UdpSocket>,
    stand: Stand,
    regions: BTreeMap<SocketAddr, String>,
    clients: String,
    one_way: OneWay,
    road: mpsc::Sender<Datagram>,
    ended: Arc<AtomicBool>,
}

impl Relay {
    /// Receives datagrams for the node. Each sender gets its own socket towards the node, so that answers find their
    /// way back.
    fn run(self) {
        let mut senders: BTreeMap<SocketAddr, Arc<UdpSocket>> = BTreeMap::new();
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        while !self.ended.load(Ordering::Relaxed) {
            let Ok((length, from)) = self.front.recv_from(&mut buffer) else {
                continue;
            };
            let far = (self.one_way)(self.regions.get(&from).unwrap_or(&self.clients), &self.stand.region);
            let socket = match senders.get(&from) {
                Some(socket) => Arc::clone(socket),
                None => {
                    let Ok(socket) = self.answers(from, far) else { continue };
                    senders.insert(from, Arc::clone(&socket));
                    socket
                }
            };
            send(&self.road, far, &socket, self.stand.listens_at, buffer.get(..length));
        }
    }

    /// A socket towards the node whose answers go back to `to`.
    fn answers(&self, to: SocketAddr, far: Duration) -> io::Result<Arc<UdpSocket>> {
        let socket = Arc::new(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?);
        socket.set_read_timeout(Some(LOOK_EVERY))?;
        let (back, front) = (Arc::clone(&socket), Arc::clone(&self.front));
        let (road, ended) = (self.road.clone(), Arc::clone(&self.ended));
        thread::spawn(move || {
            let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
            while !ended.load(Ordering::Relaxed) {
                if let Ok((length, _)) = back.recv_from(&mut buffer) {
                    send(&road, far, &front, to, buffer.get(..length));
                }
            }
        });
        Ok(socket)
    }
}

fn send(road: &mpsc::Sender<Datagram>, far: Duration, socket: &Arc<UdpSocket>, to: SocketAddr, bytes: Option<&[u8]>) {
    // The receiver lives until the last relay has ended.
    let _ = road.send(Datagram {
        due: Instant::now() + far,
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
        let free = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let stand = Stand {
            reached_at: free,
            listens_at: node.local_addr().unwrap(),
            region: "far".to_owned(),
        };
        let apart = |from: &str, to: &str| match (from, to) {
            ("here", "far") => Duration::from_millis(30),
            _ => Duration::ZERO,
        };
        let _relays = Relays::start(vec![stand], "here", apart).unwrap();
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        let since = Instant::now();
        client.send_to(b"ask", free).unwrap();
        let mut buffer = [0; 16];
        let (length, from) = node.recv_from(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"ask");
        node.send_to(b"answer", from).unwrap();
        let (length, from) = client.recv_from(&mut buffer).unwrap();
        assert_eq!((&buffer[..length], from), (&b"answer"[..], free));
        assert!(since.elapsed() >= Duration::from_millis(60));
    }
}
