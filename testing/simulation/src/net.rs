//! The simulated network, in which messages are delayed, lost, duplicated, reordered or cut off.
//!
//! All messages wait in one queue, ordered by arrival time, receiver, sender and number. So the order in which tasks
//! run at one moment does not affect delivery.

use crate::clock::StartTime;
use crate::limits::{EXTRA_DELAY_MS, EXTRA_DELAY_ONE_IN, LATENCY_MS, LOST_MESSAGE_TIMEOUT_MS};
use crate::rng::SeededRng;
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
    /// A request from another node, whose connection is authenticated as `boot`.
    Peer { boot: Arc<v1::BootKeys>, bytes: Bytes },
    /// A new connection from a client, which the node answers with its hello.
    Hello,
    /// A request from a client, whose connection is authenticated with the key that has the fingerprint `key`.
    Client { key: Hash, bytes: Bytes },
}

/// A node's answer.
#[derive(Default)]
pub(crate) struct NodeResponse {
    /// The answer; `None` breaks the connection.
    pub(crate) bytes: Option<Bytes>,
    /// Whether the answer contains a fragment.
    pub(crate) released: bool,
}

/// A future that resolves to a node's answer.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = NodeResponse> + Send>>;

/// The interface through which the network delivers requests to a node.
pub(crate) trait RequestHandler: Send + Sync + 'static {
    /// Answers a request.
    fn serve(self: Arc<Self>, from: Party, request: IncomingRequest) -> ResponseFuture;
}

/// The reason why a request got no answer.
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

enum Message {
    Request {
        request: IncomingRequest,
        sender: Option<Sender>,
    },
    Reply {
        result: Result<Bytes, NoAnswer>,
        sender: Sender,
    },
    /// A lost message. Its sender is not notified.
    Lost { _sender: Option<Sender> },
}

/// The sort key of a queued message: arrival time, receiver, sender and sequence number.
type DeliveryKey = (u64, Party, Party, u64);

struct Link {
    rng: SeededRng,
    sent: u64,
}

struct OnlineNode {
    node: Arc<dyn RequestHandler>,
    tasks: Tasks,
    /// The node's current boot. Boots are distinguished by their TLS key, because an old disk makes the counter repeat.
    boot: v1::BootKeys,
}

struct State {
    seed: u64,
    queue: BTreeMap<DeliveryKey, Message>,
    links: BTreeMap<(Party, Party), Link>,
    rules: BTreeMap<u64, Rule>,
    last_rule_id: u64,
    online: BTreeMap<u16, OnlineNode>,
}

/// A callback that runs when a node has sent an answer with a fragment.
type AfterRelease = Box<dyn Fn(u16) + Send + Sync>;

struct Shared {
    start_time: StartTime,
    state: Mutex<State>,
    message_queued: Notify,
    after_release: Mutex<Option<AfterRelease>>,
}

/// A handle to the simulated network. Clones share the same network.
#[derive(Clone)]
pub(crate) struct Net(Arc<Shared>);

/// Identifies an imposed rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RuleId(u64);

impl State {
    fn link(&mut self, from: Party, to: Party) -> &mut Link {
        let seed = self.seed;
        self.links.entry((from, to)).or_insert_with(|| Link {
            rng: SeededRng::new(seed, &format!("way {from:?} {to:?}")),
            sent: 0,
        })
    }

    fn is_cut(&self, from: Party, to: Party) -> bool {
        self.rules.values().any(|rule| *rule == Rule::Cut(from, to))
    }

    /// Returns the arrival time of a message that is sent now, or `None` if it gets lost, and the message's sequence
    /// number.
    fn plan_delivery(&mut self, now_ms: u64, from: Party, to: Party) -> (Option<u64>, u64) {
        let (mut extra, mut lossy) = (0, 0);
        for rule in self.rules.values() {
            match *rule {
                Rule::Slow(a, b, ms) if (a, b) == (from, to) => extra += ms,
                Rule::Lossy(percent) => lossy += percent,
                _ => {}
            }
        }
        let cut = self.is_cut(from, to);
        let link = self.link(from, to);
        link.sent += 1;
        let mut latency_ms = link.rng.between(LATENCY_MS) + extra;
        if link.rng.one_in(EXTRA_DELAY_ONE_IN) {
            latency_ms += link.rng.between(EXTRA_DELAY_MS);
        }
        let lost = link.rng.percent(lossy) || cut;
        ((!lost).then_some(now_ms + latency_ms), link.sent)
    }

    fn should_duplicate(&mut self, from: Party, to: Party) -> bool {
        let percent = self.rules.values().map(|rule| match rule {
            Rule::Twice(percent) => *percent,
            _ => 0,
        });
        let percent = percent.sum();
        self.link(from, to).rng.percent(percent)
    }

    fn enqueue(&mut self, now_ms: u64, from: Party, to: Party, message: Message) {
        let (arrives, number) = self.plan_delivery(now_ms, from, to);
        match (arrives, message) {
            (Some(at_ms), message) => {
                self.queue.insert((at_ms, to, from, number), message);
            }
            (None, Message::Request { sender, .. }) => self.lose(now_ms, from, to, number, sender),
            (None, Message::Reply { sender, .. }) => self.lose(now_ms, from, to, number, Some(sender)),
            (None, Message::Lost { .. }) => {}
        }
    }

    fn lose(&mut self, now_ms: u64, from: Party, to: Party, number: u64, sender: Option<Sender>) {
        self.queue.insert(
            (now_ms + LOST_MESSAGE_TIMEOUT_MS, to, from, number),
            Message::Lost { _sender: sender },
        );
    }
}

impl Net {
    /// Starts a network with nobody in it.
    pub(crate) fn start(seed: u64, start_time: StartTime) -> Self {
        let state = State {
            seed,
            queue: BTreeMap::new(),
            links: BTreeMap::new(),
            rules: BTreeMap::new(),
            last_rule_id: 0,
            online: BTreeMap::new(),
        };
        let net = Self(Arc::new(Shared {
            start_time,
            state: Mutex::new(state),
            message_queued: Notify::new(),
            after_release: Mutex::new(None),
        }));
        tokio::spawn(net.clone().deliver());
        net
    }

    /// Sets the callback that runs when a node has sent an answer with a fragment.
    pub(crate) fn after_release(&self, callback: impl Fn(u16) + Send + Sync + 'static) {
        *self.0.after_release.lock() = Some(Box::new(callback));
    }

    /// Makes a boot of a node reachable.
    pub(crate) fn join(&self, node: u16, boot: &v1::BootKeys, serve: Arc<dyn RequestHandler>, tasks: Tasks) {
        let online = OnlineNode {
            node: serve,
            tasks,
            boot: boot.clone(),
        };
        self.0.state.lock().online.insert(node, online);
    }

    /// Makes a node unreachable.
    pub(crate) fn leave(&self, node: u16) {
        // Dropped outside the lock.
        let removed = self.0.state.lock().online.remove(&node);
        drop(removed);
    }

    /// Returns whether `boot` is the boot of `node` that is currently reachable.
    pub(crate) fn is_online(&self, node: u16, boot: &v1::BootKeys) -> bool {
        self.boot_of(node)
            .is_some_and(|current| current.tls_key == boot.tls_key)
    }

    /// Returns the virtual milliseconds since the simulation began.
    pub(crate) fn now_ms(&self) -> u64 {
        self.0.start_time.elapsed_ms()
    }

    /// Returns the current boot of `node`, or `None` if the node is offline.
    pub(crate) fn boot_of(&self, node: u16) -> Option<v1::BootKeys> {
        self.0.state.lock().online.get(&node).map(|online| online.boot.clone())
    }

    /// Returns whether messages get from a client to a node and back.
    pub(crate) fn is_reachable(&self, client: u16, node: u16) -> bool {
        let here = Party::Client(client);
        let there = Party::Node(node);
        let state = self.0.state.lock();
        state.online.contains_key(&node) && !state.is_cut(here, there) && !state.is_cut(there, here)
    }

    /// Adds a network fault, and returns the id with which to remove it.
    pub(crate) fn add_rule(&self, rule: Rule) -> RuleId {
        let mut state = self.0.state.lock();
        state.last_rule_id += 1;
        let id = state.last_rule_id;
        state.rules.insert(id, rule);
        RuleId(id)
    }

    /// Removes a fault.
    pub(crate) fn remove_rule(&self, rule: RuleId) {
        self.0.state.lock().rules.remove(&rule.0);
    }

    /// Removes all faults.
    pub(crate) fn heal(&self) {
        self.0.state.lock().rules.clear();
    }

    /// Sends a request to node `to` and waits for the answer.
    pub(crate) async fn ask(
        &self,
        from: Party,
        to: u16,
        request: IncomingRequest,
        timeout: Duration,
    ) -> Result<Bytes, NoAnswer> {
        let (sender, answer) = oneshot::channel();
        {
            let now_ms = self.0.start_time.elapsed_ms();
            let receiver = Party::Node(to);
            let mut state = self.0.state.lock();
            if state.should_duplicate(from, receiver) {
                let copy = Message::Request {
                    request: request.clone(),
                    sender: None,
                };
                state.enqueue(now_ms, from, receiver, copy);
            }
            let message = Message::Request {
                request,
                sender: Some(sender),
            };
            state.enqueue(now_ms, from, receiver, message);
        }
        self.0.message_queued.notify_one();
        match tokio::time::timeout(timeout, answer).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(NoAnswer::Broken),
            Err(_) => Err(NoAnswer::Timeout),
        }
    }

    async fn deliver(self) {
        loop {
            let now_ms = self.0.start_time.elapsed_ms();
            let (next, due) = {
                let mut state = self.0.state.lock();
                match state.queue.first_key_value().map(|(slot, _)| slot.0) {
                    Some(at_ms) if at_ms <= now_ms => (None, state.queue.pop_first()),
                    next => (next, None),
                }
            };
            if let Some((key, message)) = due {
                self.deliver_message(key, message);
                continue;
            }
            let until = async {
                match next {
                    Some(at_ms) => tokio::time::sleep_until(self.0.start_time.instant_at(at_ms)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = until => {}
                () = self.0.message_queued.notified() => {}
            }
        }
    }

    fn deliver_message(&self, (_, to, from, _): DeliveryKey, message: Message) {
        let now_ms = self.0.start_time.elapsed_ms();
        match message {
            Message::Lost { .. } => {}
            Message::Reply { result, sender } => {
                // The sender may have given up.
                let _ = sender.send(result);
            }
            Message::Request { request: asked, sender } => {
                let Party::Node(node) = to else { return };
                let mut state = self.0.state.lock();
                if state.is_cut(from, to) {
                    // The connection was cut while the message was in transit.
                    let link = state.link(from, to);
                    link.sent += 1;
                    let number = link.sent;
                    return state.lose(now_ms, from, to, number, sender);
                }
                let Some(online) = state.online.get(&node) else {
                    if let Some(sender) = sender {
                        let result = Err(NoAnswer::Unreachable);
                        state.enqueue(now_ms, to, from, Message::Reply { result, sender });
                    }
                    return;
                };
                let serve = Arc::clone(&online.node);
                let tasks = online.tasks.clone();
                drop(state);
                let net = self.clone();
                let serving = serve.serve(from, asked);
                tasks.spawn(async move {
                    let response = serving.await;
                    net.send_back(node, from, response, sender);
                });
            }
        }
    }

    fn send_back(&self, node: u16, to: Party, response: NodeResponse, sender: Option<Sender>) {
        // Without bytes the sender is dropped, which breaks the connection.
        if let (Some(bytes), Some(sender)) = (response.bytes, sender) {
            let now_ms = self.0.start_time.elapsed_ms();
            let message = Message::Reply {
                result: Ok(bytes),
                sender,
            };
            self.0.state.lock().enqueue(now_ms, Party::Node(node), to, message);
            self.0.message_queued.notify_one();
        }
        if response.released
            && let Some(callback) = self.0.after_release.lock().as_ref()
        {
            callback(node);
        }
    }
}
