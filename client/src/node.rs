//! One node as the client sees it: a connection that is reused and reopened, and a measure of how fast the node
//! answers.

use crate::Options;
use crate::dial::Dialer;
use crate::error::{Error, Misdeed};
use crate::hello::{self, BadHello, Boot};
use crate::identity::Identity;
use crate::limits::{
    ASKED_LAST_FOR, BOOTING_FOR, LOGIN_LIFETIME_MAX, LOGIN_LIFETIME_MIN, LOGIN_RENEWAL_MARGIN, LOGIN_TIMEOUT,
    REDIAL_AFTER, SILENT_FOR,
};
use crate::link::{self, Link, NoAnswer};
use crate::query::encode;
use crate::reply::VerifiedGroupCache;
use crate::tokens::{Tokens, Wanted};
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;
use symbolon_wire::limits::RESPONSE_BYTES_MAX;
use symbolon_wire::reply::{ReleasedFragment, decode_response};
use symbolon_wire::roster::{self, Roster};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::v1::response::Result as Answer;
use symbolon_wire::{Code, audience, v1};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The reason why a node gave no usable answer.
#[derive(Debug, Clone)]
pub(crate) enum Failure {
    /// The node answered with an error.
    Refused {
        /// The node's error.
        error: Error,
        /// The index of the state on which the node decided, or 0 if it did not say.
        state_index: u64,
    },
    /// Nothing was sent.
    NotSent(Error),
    /// The request was sent, but no complete answer came: it may have had an effect.
    Unanswered(Error),
    /// The node's answer was invalid.
    AtFault(Error),
}

impl Failure {
    pub(crate) fn error(&self) -> &Error {
        match self {
            Self::Refused { error, .. } | Self::NotSent(error) | Self::Unanswered(error) | Self::AtFault(error) => {
                error
            }
        }
    }

    pub(crate) fn into_error(self) -> Error {
        match self {
            Self::Refused { error, .. } | Self::NotSent(error) | Self::Unanswered(error) | Self::AtFault(error) => {
                error
            }
        }
    }
}

/// An open connection to a node that has proved its identity.
pub(crate) struct NodeConnection {
    link: Link,
    pub(crate) boot: Boot,
    pub(crate) groups: VerifiedGroupCache,
    /// The time until which a job's login is valid on this connection.
    until: Option<Instant>,
    /// Whether a task is checking that the other end is still there.
    is_being_probed: AtomicBool,
}

impl NodeConnection {
    /// Returns whether a request can be sent on this connection.
    fn is_usable(&self) -> bool {
        self.link.is_open() && self.until.is_none_or(|until| Instant::now() < until)
    }

    /// Returns the number of datagrams received so far. Any datagram is a sign of life.
    fn received(&self) -> u64 {
        self.link.received()
    }
}

/// A snapshot of a connection's activity just before a request, which later shows whether the node has been silent.
pub(crate) struct ActivitySnapshot {
    /// The connection, or `None` if there was none.
    live: Option<Arc<NodeConnection>>,
    received: u64,
    rtt: Duration,
}

impl ActivitySnapshot {
    /// Returns how long to wait for another sign of life before the node counts as silent.
    pub(crate) fn silence_timeout(&self) -> Duration {
        SILENT_FOR.max(self.rtt * 8)
    }
}

/// A node's answer, with the connection, and thus the boot, that it came from.
pub(crate) struct NodeAnswer {
    pub(crate) answer: Answer,
    pub(crate) fragment: Option<ReleasedFragment>,
    pub(crate) live: Arc<NodeConnection>,
}

/// The state that a client's connections to all nodes share.
pub(crate) struct SharedContext {
    /// The newest roster.
    pub(crate) roster: Roster,
    /// All rosters since genesis. Older entries of audit logs were made under the earlier ones.
    pub(crate) rosters: Rosters,
    pub(crate) identity: Arc<Identity>,
    pub(crate) dialer: Dialer,
    pub(crate) options: Options,
    /// Hosts to try when the roster's address of a node fails.
    pub(crate) fallback: Vec<String>,
    pub(crate) started: Instant,
    /// The identity under which a node most recently accepted this job's login.
    pub(crate) login: Mutex<Option<v1::LoginReply>>,
    /// Whether a node has shown a different roster than `roster`.
    pub(crate) roster_changed: AtomicBool,
}

/// A node of the roster.
pub(crate) struct Node {
    pub(crate) index: u16,
    member: roster::Node,
    net: Arc<SharedContext>,
    live: RwLock<Option<Arc<NodeConnection>>>,
    reconnecting: AtomicBool,
    /// The lock that is held while connecting. It holds the last failure, so that tasks that waited do not reconnect
    /// immediately.
    dialling: tokio::sync::Mutex<Option<(Instant, Error)>>,
    highest_boot_seen: AtomicU64,
    /// The time at which the node last reported that it is still starting.
    booting_reported_at: Mutex<Option<Instant>>,
    /// The address at which other nodes reach this node, if it is not the one in the roster.
    moved_address: Mutex<Option<String>>,
    pace: LatencyEstimate,
}

impl Node {
    pub(crate) fn new(net: Arc<SharedContext>, member: roster::Node) -> Arc<Self> {
        Arc::new(Self {
            index: member.index,
            member,
            net,
            live: RwLock::new(None),
            reconnecting: AtomicBool::new(false),
            dialling: tokio::sync::Mutex::new(None),
            highest_boot_seen: AtomicU64::new(0),
            booting_reported_at: Mutex::new(None),
            moved_address: Mutex::new(None),
            pace: LatencyEstimate::default(),
        })
    }

    /// Connects if necessary, sends `request` and reads the answer, all within `within`.
    pub(crate) async fn request(self: &Arc<Self>, request: Bytes, within: Duration) -> Result<NodeAnswer, Failure> {
        let within = self.net.options.within(within);
        let deadline = Instant::now() + within;
        match self.request_once(request.clone(), within, deadline).await {
            Err(failure) if self.is_login_invalidated(&failure) => self.request_once(request, within, deadline).await,
            result => result,
        }
    }

    async fn request_once(
        self: &Arc<Self>,
        request: Bytes,
        within: Duration,
        deadline: Instant,
    ) -> Result<NodeAnswer, Failure> {
        let connected = match within.is_zero() {
            // A request that is sent too late for an answer could have an effect that the caller never learns of.
            true => Err(self.connect_timeout_error(within)),
            false => tokio::time::timeout_at(deadline, self.live())
                .await
                .unwrap_or_else(|_| Err(self.connect_timeout_error(within))),
        };
        let live = connected.map_err(|error| {
            self.pace.failed(self.net.started);
            Failure::NotSent(error)
        })?;
        let timer = RequestTimer::new(self.clone(), live.clone());
        let outcome = tokio::time::timeout_at(deadline, self.exchange(&live, request)).await;
        match outcome {
            Ok(Ok((response, fragment))) => {
                timer.answered();
                self.classify_response(response, fragment, live)
            }
            Ok(Err(failure)) => {
                timer.failed();
                Err(failure)
            }
            Err(_) => {
                timer.failed();
                let message = format!("node {} does not answer within {} ms", self.index, within.as_millis());
                Err(Failure::Unanswered(Error::new(Code::Timeout, message)))
            }
        }
    }

    /// Sends a request like [`Self::request`], but one that the node answers only when something happens. The wait says
    /// nothing about the node's speed, so it is not measured.
    pub(crate) async fn long_poll(self: &Arc<Self>, request: Bytes, within: Duration) -> Result<NodeAnswer, Failure> {
        match self.long_poll_once(request.clone(), within).await {
            Err(failure) if self.is_login_invalidated(&failure) => self.long_poll_once(request, within).await,
            result => result,
        }
    }

    async fn long_poll_once(self: &Arc<Self>, request: Bytes, within: Duration) -> Result<NodeAnswer, Failure> {
        let within = self.net.options.within(within);
        let deadline = Instant::now() + within;
        let connect_within = within.min(self.net.options.connect_timeout);
        let live = match tokio::time::timeout(connect_within, self.live()).await {
            Ok(connected) => connected.map_err(Failure::NotSent)?,
            Err(_) => return Err(Failure::NotSent(self.connect_timeout_error(connect_within))),
        };
        match tokio::time::timeout_at(deadline, self.exchange(&live, request)).await {
            Ok(Ok((response, fragment))) => self.classify_response(response, fragment, live),
            Ok(Err(failure)) => {
                self.forget(&live);
                Err(failure)
            }
            Err(_) => {
                self.forget(&live);
                let message = format!("node {} does not answer within {} ms", self.index, within.as_millis());
                Err(Failure::Unanswered(Error::new(Code::Timeout, message)))
            }
        }
    }

    /// Returns whether a job's login became invalid before its token expired, as when an operator changes the issuer's
    /// settings. A new connection logs in again.
    fn is_login_invalidated(&self, failure: &Failure) -> bool {
        let is_unknown_key = matches!(failure, Failure::Refused { error, .. } if error.code == Code::UnknownKey);
        is_unknown_key && self.net.identity.tokens().is_some()
    }

    fn connect_timeout_error(&self, within: Duration) -> Error {
        let message = match within.as_millis() {
            0 => format!("no time is left to ask node {}", self.index),
            ms => format!("no connection to node {} could be opened within {ms} ms", self.index),
        };
        Error::new(Code::Timeout, message)
    }

    async fn exchange(
        &self,
        live: &NodeConnection,
        request: Bytes,
    ) -> Result<(v1::Response, Option<ReleasedFragment>), Failure> {
        let lost = |cause: &dyn std::fmt::Display| {
            let message = format!("the connection to node {} was lost", self.index);
            Error::new(Code::Unreachable, message).because(cause.to_string())
        };
        let result = live.link.exchange(request, RESPONSE_BYTES_MAX).await;
        if result.is_err() && live.link.is_closed_for_roster_change() {
            self.net.roster_changed.store(true, Ordering::Release);
        }
        let frame = result.map_err(|error| match error {
            NoAnswer::NotSent(_) => Failure::NotSent(lost(&error)),
            NoAnswer::Lost(_) => Failure::Unanswered(lost(&error)),
            NoAnswer::TooLong(_) => Failure::AtFault(Error::at_fault(self.index, Misdeed::NotAnAnswer)),
        })?;
        decode_response(frame).map_err(|_| Failure::AtFault(Error::at_fault(self.index, Misdeed::NotAnAnswer)))
    }

    /// Separates errors from answers.
    fn classify_response(
        &self,
        response: v1::Response,
        fragment: Option<ReleasedFragment>,
        live: Arc<NodeConnection>,
    ) -> Result<NodeAnswer, Failure> {
        match response.result {
            Some(Answer::Error(error)) => {
                let state_index = error.state_index;
                let failure = Failure::Refused {
                    error: Error::from_node(self.index, error),
                    state_index,
                };
                if self.is_login_invalidated(&failure) {
                    self.forget(&live);
                }
                if failure.error().code == Code::Booting {
                    *self.booting_reported_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
                }
                Err(failure)
            }
            Some(answer) => Ok(NodeAnswer { answer, fragment, live }),
            None => Err(Failure::AtFault(Error::at_fault(self.index, Misdeed::NotAnAnswer))),
        }
    }

    /// Returns the open connection, or opens a new one.
    pub(crate) async fn live(self: &Arc<Self>) -> Result<Arc<NodeConnection>, Error> {
        if let Some(live) = self.current() {
            return Ok(live);
        }
        // This runs in its own task: if the caller gives up, the connection is still wanted.
        let node = self.clone();
        let dialled = tokio::spawn(async move { node.dial_once().await }).await;
        dialled.unwrap_or_else(|error| Err(Error::new(Code::Internal, format!("dialling was aborted: {error}"))))
    }

    fn current(&self) -> Option<Arc<NodeConnection>> {
        let live = self.live.read().unwrap_or_else(PoisonError::into_inner);
        live.as_ref().filter(|live| live.is_usable()).cloned()
    }

    /// Returns whether the node is still starting, and does not serve yet.
    pub(crate) fn is_booting(&self) -> bool {
        let booting_reported_at = *self.booting_reported_at.lock().unwrap_or_else(PoisonError::into_inner);
        booting_reported_at.is_some_and(|reported_at| reported_at.elapsed() < BOOTING_FOR)
    }

    /// Returns whether there is an open connection, as far as the client knows.
    pub(crate) fn connected(&self) -> bool {
        self.current().is_some()
    }

    /// Takes a connection out of use; requests on it may still finish.
    fn forget(&self, live: &Arc<NodeConnection>) {
        let mut slot = self.live.write().unwrap_or_else(PoisonError::into_inner);
        if slot.as_ref().is_some_and(|current| Arc::ptr_eq(current, live)) {
            *slot = None;
        }
    }

    async fn dial_once(self: Arc<Self>) -> Result<Arc<NodeConnection>, Error> {
        let mut last_failure = self.dialling.lock().await;
        if let Some(live) = self.current() {
            return Ok(live);
        }
        if let Some((_, error)) = last_failure.as_ref().filter(|(when, _)| when.elapsed() < REDIAL_AFTER) {
            return Err(error.clone());
        }
        match self.dial().await {
            Ok(live) => {
                *last_failure = None;
                *self.live.write().unwrap_or_else(PoisonError::into_inner) = Some(live.clone());
                Ok(live)
            }
            Err(error) => {
                *last_failure = Some((Instant::now(), error.clone()));
                Err(error)
            }
        }
    }

    /// Tries the roster's address first, then the hosts of the cluster's address that are not in the roster. The server
    /// there must prove that it is this node.
    async fn dial(self: &Arc<Self>) -> Result<Arc<NodeConnection>, Error> {
        let mut roster_address_error = match self.dial_host(&self.member.address).await {
            Ok(live) => return Ok(live),
            Err(error) => error,
        };
        let is_in_roster = |host: &String| self.net.roster.nodes.iter().any(|node| node.address == *host);
        let mut dialling = JoinSet::new();
        let moved_address = self
            .moved_address
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        // If another node answers there, nodes may have swapped their addresses.
        let may_be_swapped =
            |host: &String| roster_address_error.code == Code::NotTheNode && *host != self.member.address;
        let fallback = self
            .net
            .fallback
            .iter()
            .filter(|host| !is_in_roster(host) || may_be_swapped(host))
            .cloned();
        for host in fallback.chain(moved_address) {
            let node = self.clone();
            dialling.spawn(async move { node.dial_host(&host).await });
        }
        while let Some(joined) = dialling.join_next().await {
            match joined.unwrap_or_else(|aborted| Err(Error::new(Code::Internal, aborted.to_string()))) {
                Ok(live) => return Ok(live),
                // It has proved that it is this node, at another address.
                Err(error) if error.code == Code::Sealed => return Err(error),
                Err(error) if error.code == Code::NotTheNode && roster_address_error.code == error.code => {}
                Err(error) => roster_address_error.because.extend(error.because.iter().cloned()),
            }
        }
        Err(roster_address_error)
    }

    /// Records another address to try for this node. Returns `false` if it was already known.
    pub(crate) async fn add_address(&self, address: &str) -> bool {
        let previous = self
            .moved_address
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .replace(address.to_owned());
        let is_new = previous.as_deref() != Some(address);
        if is_new {
            // The last failure was at the old address.
            *self.dialling.lock().await = None;
        }
        is_new
    }

    pub(crate) async fn dial_host(&self, host: &str) -> Result<Arc<NodeConnection>, Error> {
        let net = &self.net;
        let expected = Some(self.member.identity.clone());
        let within = net.options.within(net.options.connect_timeout);
        let linked = link::connect(&net.dialer, host, self.index, &net.identity, expected, within).await;
        let linked = linked.map_err(|error| error.into_error(self.index))?;
        let seen = self.highest_boot_seen.load(Ordering::Acquire);
        let boot = hello::verify(&linked.hello, &net.roster, self.index, &linked.tls_key, seen).map_err(|reason| {
            if matches!(reason, BadHello::LaterRosters { .. }) {
                net.roster_changed.store(true, Ordering::Release);
            }
            hello::to_error(self.index, &reason)
        })?;
        self.highest_boot_seen
            .fetch_max(boot.signer.boot_counter, Ordering::AcqRel);
        let until = match net.identity.tokens() {
            Some(tokens) => {
                let login = self.log_in(&linked.link, tokens.as_ref());
                let in_time = tokio::time::timeout(net.options.within(LOGIN_TIMEOUT), login).await;
                let timeout_message = format!("node {} does not answer a login in time", self.index);
                Some(in_time.unwrap_or_else(|_| Err(Error::new(Code::Timeout, timeout_message)))?)
            }
            None => None,
        };
        Ok(Arc::new(NodeConnection {
            until,
            link: linked.link,
            boot,
            groups: VerifiedGroupCache::default(),
            is_being_probed: AtomicBool::new(false),
        }))
    }

    /// Logs in to the node with this job's OIDC token. Returns the time until which the connection may be used.
    async fn log_in(&self, link: &Link, tokens: &dyn Tokens) -> Result<Instant, Error> {
        let cluster = self.net.roster.cluster;
        let wanted = Wanted {
            audience: &audience::of_client(cluster, self.net.identity.fingerprint()),
            node: self.index,
        };
        let token = tokens.token(wanted).await?;
        let login = v1::LoginRequest {
            token: token.expose().to_owned(),
        };
        let sent_at = Instant::now();
        let result = link.exchange(encode(Kind::Login(login)), RESPONSE_BYTES_MAX).await;
        let lost = |reason: String| {
            Error::new(Code::Unreachable, format!("node {} does not answer", self.index)).because(reason)
        };
        let frame = result.map_err(|error| lost(error.to_string()))?;
        let (response, _) = decode_response(frame).map_err(|error| lost(error.to_string()))?;
        match response.result {
            Some(Answer::Login(login)) => {
                let now_ms = std::time::UNIX_EPOCH.elapsed().map_or(0, millis);
                let remaining = Duration::from_millis(login.expires_ms.saturating_sub(now_ms));
                *self.net.login.lock().unwrap_or_else(PoisonError::into_inner) = Some(login);
                // A request that is under way may take as long as a watch waits.
                Ok(sent_at
                    + remaining
                        .saturating_sub(LOGIN_RENEWAL_MARGIN)
                        .clamp(LOGIN_LIFETIME_MIN, LOGIN_LIFETIME_MAX))
            }
            Some(Answer::Error(error)) => Err(Error::from_node(self.index, error)),
            _ => Err(Error::at_fault(self.index, Misdeed::NotAnAnswer)),
        }
    }

    /// Asks this node last for a while, because others do not confirm what it said.
    pub(crate) fn deprioritize(&self) {
        self.pace.failed(self.net.started);
    }

    /// Returns the key by which nodes are sorted for asking, lowest first. Nodes without a connection come last.
    pub(crate) fn rank(&self) -> (bool, u64) {
        let (failing, pace) = self.pace.rank(self.net.started);
        (failing || self.current().is_none(), pace)
    }

    /// Returns a snapshot of the connection's activity, for [`Self::is_silent_since`].
    pub(crate) fn last_activity(&self) -> ActivitySnapshot {
        let live = self.current();
        let (received, rtt) = live
            .as_ref()
            .map_or_else(Default::default, |live| (live.received(), live.link.rtt()));
        ActivitySnapshot { live, received, rtt }
    }

    /// Returns whether nothing at all was received from the node since `snapshot`, and no new connection was opened. A live
    /// node acknowledges a request within a round trip, long before it answers.
    pub(crate) fn is_silent_since(&self, snapshot: &ActivitySnapshot) -> bool {
        match (self.current(), &snapshot.live) {
            (None, _) => true,
            (Some(now), Some(then)) => Arc::ptr_eq(&now, then) && now.received() == snapshot.received,
            (Some(_), None) => false,
        }
    }

    /// Opens a missing connection in the background, so that no request has to wait for it.
    pub(crate) fn reconnect(self: &Arc<Self>) {
        if self.current().is_some() || self.reconnecting.swap(true, Ordering::AcqRel) {
            return;
        }
        let node = self.clone();
        tokio::spawn(async move {
            // The node keeps the failure, and reports it to the next caller that needs the connection.
            let _ = node.clone().dial_once().await;
            node.reconnecting.store(false, Ordering::Release);
        });
    }

    /// Checks the connection after a request was abandoned. If nothing at all is received for a while, the connection
    /// is dead: the node was killed or cut off, and may be back under the same address.
    fn probe_connection(self: &Arc<Self>, live: &Arc<NodeConnection>, received: u64) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        if live.received() != received || live.is_being_probed.swap(true, Ordering::AcqRel) {
            return;
        }
        let (node, live) = (self.clone(), live.clone());
        runtime.spawn(async move {
            tokio::time::sleep(SILENT_FOR.max(live.link.rtt() * 8)).await;
            if live.received() == received {
                node.forget(&live);
            }
            live.is_being_probed.store(false, Ordering::Release);
        });
    }
}

/// An estimate of how fast a node answers. It is a moving average that decays, so that a node that was slow once is
/// tried again.
#[derive(Debug, Default)]
struct LatencyEstimate {
    /// The round-trip time of the connection, in µs.
    rtt_us: AtomicU64,
    /// Average time to an answer, µs.
    answer_us: AtomicU64,
    /// The time of the last measurement, in ms since the client started.
    measured_ms: AtomicU64,
    /// The time until which the node is asked last, in ms since the client started.
    penalty_until_ms: AtomicU64,
}

impl LatencyEstimate {
    fn failed(&self, started: Instant) {
        let until = started.elapsed() + ASKED_LAST_FOR;
        self.penalty_until_ms.store(millis(until), Ordering::Relaxed);
    }

    fn record_answer(&self, started: Instant, took: Duration) {
        let previous = self.decayed_average(started);
        let sample = micros(took);
        let average = if previous == 0 {
            sample
        } else {
            (previous * 7 + sample) / 8
        };
        self.answer_us.store(average, Ordering::Relaxed);
        self.measured_ms.store(millis(started.elapsed()), Ordering::Relaxed);
    }

    /// Records that the node had not answered after the time `after`.
    fn record_abandoned(&self, started: Instant, after: Duration) {
        if micros(after) > self.decayed_average(started) {
            self.record_answer(started, after);
        }
    }

    /// Returns the average, halved for each second since it was measured.
    fn decayed_average(&self, started: Instant) -> u64 {
        let age_s = millis(started.elapsed()).saturating_sub(self.measured_ms.load(Ordering::Relaxed)) / 1000;
        self.answer_us
            .load(Ordering::Relaxed)
            .checked_shr(u32::try_from(age_s).unwrap_or(u32::MAX))
            .unwrap_or(0)
    }

    fn rank(&self, started: Instant) -> (bool, u64) {
        let failing = millis(started.elapsed()) < self.penalty_until_ms.load(Ordering::Relaxed);
        (
            failing,
            self.decayed_average(started).max(self.rtt_us.load(Ordering::Relaxed)),
        )
    }
}

/// Measures one request. If it is dropped without an answer (others were faster), the node counts as at least that
/// slow.
struct RequestTimer {
    node: Arc<Node>,
    live: Arc<NodeConnection>,
    received: u64,
    since: Instant,
    done: bool,
}

impl RequestTimer {
    fn new(node: Arc<Node>, live: Arc<NodeConnection>) -> Self {
        let received = live.received();
        Self {
            node,
            live,
            received,
            since: Instant::now(),
            done: false,
        }
    }

    fn answered(mut self) {
        self.done = true;
        let Node { pace, net, .. } = &*self.node;
        pace.rtt_us.store(micros(self.live.link.rtt()), Ordering::Relaxed);
        pace.record_answer(net.started, self.since.elapsed());
    }

    fn failed(mut self) {
        self.done = true;
        self.node.pace.failed(self.node.net.started);
        self.node.forget(&self.live);
    }
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        if !self.done {
            self.node
                .pace
                .record_abandoned(self.node.net.started, self.since.elapsed());
            self.node.probe_connection(&self.live, self.received);
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX / 8)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_failed_is_asked_last_and_a_slow_one_later() {
        let started = Instant::now();
        let quick = LatencyEstimate::default();
        let slow = LatencyEstimate::default();
        let failed = LatencyEstimate::default();
        quick.record_answer(started, Duration::from_millis(1));
        slow.record_answer(started, Duration::from_millis(20));
        failed.record_answer(started, Duration::from_micros(10));
        failed.failed(started);
        assert!(quick.rank(started) < slow.rank(started));
        assert!(slow.rank(started) < failed.rank(started));
    }

    #[test]
    fn a_request_that_was_given_up_counts_as_slow() {
        let started = Instant::now();
        let pace = LatencyEstimate::default();
        pace.record_abandoned(started, Duration::from_millis(2));
        assert!(pace.rank(started).1 >= 2_000);
        pace.record_abandoned(started, Duration::from_micros(1));
        assert!(
            pace.rank(started).1 >= 2_000,
            "given up early says nothing of a slow node"
        );
    }

    #[test]
    fn slowness_fades() {
        let long_ago = Instant::now().checked_sub(Duration::from_secs(30)).unwrap();
        let pace = LatencyEstimate::default();
        pace.answer_us.store(1_000_000, Ordering::Relaxed);
        assert_eq!(pace.rank(long_ago), (false, 0), "measured at the start, 30 s ago");
    }
}
