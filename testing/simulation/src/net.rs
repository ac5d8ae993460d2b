//! The network: messages are delayed, lost, duplicated, reordered or cut off.
//!
//! All messages wait in one queue, ordered by arrival time, receiver, sender and number. So the order in which tasks
//! run at one moment does not affect delivery.

use crate::clock::Epoch;
use crate::limits::{DETOUR_MS, DETOUR_ONE_IN, LOST_MS, WAY_MS};
use crate::rng::Dice;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_node_core::Tasks;
use symbolon_wire::v1;
use tokio::sync::{Notify, oneshot};

/// A sender or receiver of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// A node, by its index.
    Node(u16),
    /// A client, by its number.
    Client(u16),
}

/// A request, by the kind of its sender; channels are authenticated.
#[derive(Debug, Clone)]
pub(crate) enum IncomingRequest {
    /// From another node, whose connection shows this boot.
    Peer { boot: Arc<v1::BootKeys>, bytes: Bytes },
    /// From a client that connects: the node introduces itself.
    Hello,
    /// From a client whose connection shows this key.
    Client { key: Hash, bytes: Bytes },
}

/// A node's answer.
#[derive(Default)]
pub(crate) struct NodeResponse {
    /// The answer; `None` breaks the connection.
    pub(crate) bytes: Option<Bytes>,
    /// Whether it contains a fragment.
    pub(crate) released: bool,
}

/// A future answer.
pub(crate) type Serving = Pin<Box<dyn Future<Output = NodeResponse> + Send>>;

/// A node as the network sees it.
pub(crate) trait Serve: Send + Sync + 'static {
    /// Answers a request.
    fn serve(self: Arc<Self>, from: Party, asked: IncomingRequest) -> Serving;
}

/// Why no answer came.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoAnswer {
    /// The node is down; nothing was delivered.
    Unreachable,
    /// The connection broke; the request may have been delivered.
    Broken,
    /// The time was up; the request may have been delivered.
    Timeout,
}

/// A fault of the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// No message gets from the first party to the second.
    Cut(Party, Party),
    /// Messages from the first party to the second take this many ms longer.
    Slow(Party, Party, u64),
    /// This percentage of all messages gets lost.
    Lossy(u64),
    /// This percentage of all requests is delivered twice.
    Twice(u64),
}

type Sender = oneshot::Sender<Result<Bytes, NoAnswer>>;

enum Parcel {
    Request {
        asked: IncomingRequest,
        sender: Option<Sender>,
    },
    Reply {
        result: Result<Bytes, NoAnswer>,
        sender: Sender,
    },
    /// A lost message; its sender is not told.
    Lost { _sender: Option<Sender> },
}

/// Order of delivery: arrival time, receiver, sender, number.
type Slot = (u64, Party, Party, u64);

struct Way {
    dice: Dice,
    sent: u64,
}

struct Online {
    node: Arc<dyn Serve>,
    tasks: Tasks,
    /// Its TLS key tells its boots apart: an old disk makes the counter repeat.
    boot: v1::BootKeys,
}

struct State {
    seed: u64,
    queue: BTreeMap<Slot, Parcel>,
    ways: BTreeMap<(Party, Party), Way>,
    rules: BTreeMap<u64, Rule>,
    rules_made: u64,
    online: BTreeMap<u16, Online>,
}

/// Called when an answer with a fragment has left a node.
type AfterRelease = Box<dyn Fn(u16) + Send + Sync>;

struct Shared {
    epoch: Epoch,
    state: Mutex<State>,
    more: Notify,
    after_release: Mutex<Option<AfterRelease>>,
}

/// The network; clones share it.
#[derive(Clone)]
pub(crate) struct Net(Arc<Shared>);

/// Identifies an imposed rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RuleId(u64);

impl State {
    fn way(&mut self, from: Party, to: Party) -> &mut Way {
        let seed = self.seed;
        self.ways.entry((from, to)).or_insert_with(|| Way {
            dice: Dice::new(seed, &format!("way {from:?} {to:?}")),
            sent: 0,
        })
    }

    fn cut(&self, from: Party, to: Party) -> bool {
        self.rules.values().any(|rule| *rule == Rule::Cut(from, to))
    }

    /// When a message that leaves now arrives, and its number; `None` if it gets lost.
    fn travel(&mut self, now_ms: u64, from: Party, to: Party) -> (Option<u64>, u64) {
        let (mut extra, mut lossy) = (0, 0);
        for rule in self.rules.values() {
            match *rule {
                Rule::Slow(a, b, ms) if (a, b) == (from, to) => extra += ms,
                Rule::Lossy(percent) => lossy += percent,
                _ => {}
            }
        }
        let cut = self.cut(from, to);
        let way = self.way(from, to);
        way.sent += 1;
        let mut taken = way.dice.between(WAY_MS) + extra;
        if way.dice.one_in(DETOUR_ONE_IN) {
            taken += way.dice.between(DETOUR_MS);
        }
        let lost = way.dice.percent(lossy) || cut;
        ((!lost).then_some(now_ms + taken), way.sent)
    }

    fn twice(&mut self, from: Party, to: Party) -> bool {
        let percent = self.rules.values().map(|rule| match rule {
            Rule::Twice(percent) => *percent,
            _ => 0,
        });
        let percent = percent.sum();
        self.way(from, to).dice.percent(percent)
    }

    fn post(&mut self, now_ms: u64, from: Party, to: Party, parcel: Parcel) {
        let (arrives, number) = self.travel(now_ms, from, to);
        match (arrives, parcel) {
            (Some(at_ms), parcel) => {
                self.queue.insert((at_ms, to, from, number), parcel);
            }
            (None, Parcel::Request { sender, .. }) => self.lose(now_ms, from, to, number, sender),
            (None, Parcel::Reply { sender, .. }) => self.lose(now_ms, from, to, number, Some(sender)),
            (None, Parcel::Lost { .. }) => {}
        }
    }

    fn lose(&mut self, now_ms: u64, from: Party, to: Party, number: u64, sender: Option<Sender>) {
        self.queue
            .insert((now_ms + LOST_MS, to, from, number), Parcel::Lost { _sender: sender });
    }
}

impl Net {
    /// Starts a network with nobody in it.
    pub(crate) fn start(seed: u64, epoch: Epoch) -> Self {
        let state = State {
            seed,
            queue: BTreeMap::new(),
            ways: BTreeMap::new(),
            rules: BTreeMap::new(),
            rules_made: 0,
            online: BTreeMap::new(),
        };
        let net = Self(Arc::new(Shared {
            epoch,
            state: Mutex::new(state),
            more: Notify::new(),
            after_release: Mutex::new(None),
        }));
        tokio::spawn(net.clone().deliver());
        net
    }

    /// Sets what to do when an answer with a fragment has left a node.
    pub(crate) fn after_release(&self, act: impl Fn(u16) + Send + Sync + 'static) {
        *self.0.after_release.lock() = Some(Box::new(act));
    }

    /// Makes a boot of a node reachable.
    pub(crate) fn join(&self, node: u16, boot: &v1::BootKeys, serve: Arc<dyn Serve>, tasks: Tasks) {
        let online = Online {
            node: serve,
            tasks,
            boot: boot.clone(),
        };
        self.0.state.lock().online.insert(node, online);
    }

    /// Makes a node unreachable.
    pub(crate) fn leave(&self, node: u16) {
        // Dropped outside the lock.
        let gone = self.0.state.lock().online.remove(&node);
        drop(gone);
    }

    /// Whether this boot of a node is the one that can be reached.
    pub(crate) fn online(&self, node: u16, boot: &v1::BootKeys) -> bool {
        self.boot_of(node).is_some_and(|now| now.tls_key == boot.tls_key)
    }

    /// Virtual ms since the epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.0.epoch.elapsed_ms()
    }

    /// The boot of a node that can be reached.
    pub(crate) fn boot_of(&self, node: u16) -> Option<v1::BootKeys> {
        self.0.state.lock().online.get(&node).map(|online| online.boot.clone())
    }

    /// Whether messages get from a client to a node and back.
    pub(crate) fn connects(&self, client: u16, node: u16) -> bool {
        let here = Party::Client(client);
        let there = Party::Node(node);
        let state = self.0.state.lock();
        state.online.contains_key(&node) && !state.cut(here, there) && !state.cut(there, here)
    }

    /// Adds a fault.
    pub(crate) fn impose(&self, rule: Rule) -> RuleId {
        let mut state = self.0.state.lock();
        state.rules_made += 1;
        let id = state.rules_made;
        state.rules.insert(id, rule);
        RuleId(id)
    }

    /// Removes a fault.
    pub(crate) fn lift(&self, rule: RuleId) {
        self.0.state.lock().rules.remove(&rule.0);
    }

    /// Removes all faults.
    pub(crate) fn heal(&self) {
        self.0.state.lock().rules.clear();
    }

    /// Asks node `to` and waits for the answer.
    pub(crate) async fn ask(
        &self,
        from: Party,
        to: u16,
        asked: IncomingRequest,
        within: Duration,
    ) -> Result<Bytes, NoAnswer> {
        let (sender, answer) = oneshot::channel();
        {
            let now_ms = self.0.epoch.elapsed_ms();
            let place = Party::Node(to);
            let mut state = self.0.state.lock();
            if state.twice(from, place) {
                let copy = Parcel::Request {
                    asked: asked.clone(),
                    sender: None,
                };
                state.post(now_ms, from, place, copy);
            }
            let parcel = Parcel::Request {
                asked,
                sender: Some(sender),
            };
            state.post(now_ms, from, place, parcel);
        }
        self.0.more.notify_one();
        match tokio::time::timeout(within, answer).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(NoAnswer::Broken),
            Err(_) => Err(NoAnswer::Timeout),
        }
    }

    async fn deliver(self) {
        loop {
            let now_ms = self.0.epoch.elapsed_ms();
            let (next, due) = {
                let mut state = self.0.state.lock();
                match state.queue.first_key_value().map(|(slot, _)| slot.0) {
                    Some(at_ms) if at_ms <= now_ms => (None, state.queue.pop_first()),
                    next => (next, None),
                }
            };
            if let Some((slot, parcel)) = due {
                self.hand_over(slot, parcel);
                continue;
            }
            let until = async {
                match next {
                    Some(at_ms) => tokio::time::sleep_until(self.0.epoch.moment(at_ms)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = until => {}
                () = self.0.more.notified() => {}
            }
        }
    }

    fn hand_over(&self, (_, to, from, _): Slot, parcel: Parcel) {
        let now_ms = self.0.epoch.elapsed_ms();
        match parcel {
            Parcel::Lost { .. } => {}
            Parcel::Reply { result, sender } => {
                // The sender may have given up.
                let _ = sender.send(result);
            }
            Parcel::Request { asked, sender } => {
                let Party::Node(node) = to else { return };
                let mut state = self.0.state.lock();
                if state.cut(from, to) {
                    // The connection was cut while the message was in transit.
                    let way = state.way(from, to);
                    way.sent += 1;
                    let number = way.sent;
                    return state.lose(now_ms, from, to, number, sender);
                }
                let Some(online) = state.online.get(&node) else {
                    if let Some(sender) = sender {
                        let result = Err(NoAnswer::Unreachable);
                        state.post(now_ms, to, from, Parcel::Reply { result, sender });
                    }
                    return;
                };
                let serve = Arc::clone(&online.node);
                let tasks = online.tasks.clone();
                drop(state);
                let net = self.clone();
                let serving = serve.serve(from, asked);
                tasks.spawn(async move {
                    let served = serving.await;
                    net.send_back(node, from, served, sender);
                });
            }
        }
    }

    fn send_back(&self, node: u16, to: Party, served: NodeResponse, sender: Option<Sender>) {
        // Without bytes the sender is dropped, which breaks the connection.
        if let (Some(bytes), Some(sender)) = (served.bytes, sender) {
            let now_ms = self.0.epoch.elapsed_ms();
            let parcel = Parcel::Reply {
                result: Ok(bytes),
                sender,
            };
            self.0.state.lock().post(now_ms, Party::Node(node), to, parcel);
            self.0.more.notify_one();
        }
        if served.released
            && let Some(act) = self.0.after_release.lock().as_ref()
        {
            act(node);
        }
    }
}
