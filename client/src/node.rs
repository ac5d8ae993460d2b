//! One node as the client sees it: a connection that is reused and reopened, and a measure of how fast the node
//! answers.

use crate::Options;
use crate::dial::Dialer;
use crate::error::{Error, Misdeed};
use crate::hello::{self, BadHello, Boot};
use crate::identity::Identity;
use crate::limits::{
    ASKED_LAST_FOR, BOOTING_GRACE_PERIOD, LOGIN_LIFETIME_MAX, LOGIN_LIFETIME_MIN, LOGIN_RENEWAL_MARGIN, LOGIN_TIMEOUT,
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
use symbolon_wire::statements::roster_hash;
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
        /// The index up to which the node had applied the replicated log when it decided, or 0 if it did not say.
        state_index: u64,
    },
    /// The request was not sent.
    NotSent(Error),
    /// The request was sent, but no complete answer came: it may have had an effect.
    Unanswered(Error),
    /// The node's answer was invalid.
    AtFault(Error),
}

impl Failure {
    /// Returns the failure for a connection that could not be opened. A node that rejects a job's login has answered,
    /// and must not count as unreachable.
    fn of_connecting(error: Error) -> Self {
        match error.code {
            Code::UnknownKey | Code::Denied => Self::Refused { error, state_index: 0 },
            _ => Self::NotSent(error),
        }
    }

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
    pub(crate) verified_groups: VerifiedGroupCache,
    /// The time until which this connection's login with an OIDC token is valid, if the client logged in that way.
    login_valid_until: Option<Instant>,
    /// Whether a task is checking that the other end is still there.
    is_being_probed: AtomicBool,
}

impl NodeConnection {
    /// Returns whether a request can be sent on this connection.
    fn is_usable(&self) -> bool {
        self.link.is_open() && self.login_valid_until.is_none_or(|deadline| Instant::now() < deadline)
    }

    /// Returns the number of datagrams received so far. Any datagram is a sign of life.
    fn datagrams_received(&self) -> u64 {
        self.link.datagrams_received()
    }
}

/// A snapshot of a connection's activity just before a request, which later shows whether the node has been silent.
pub(crate) struct ActivitySnapshot {
    /// The connection to the node just before the request was sent, or `None` if there was none.
    connection: Option<Arc<NodeConnection>>,
    datagrams_received: u64,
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
    pub(crate) connection: Arc<NodeConnection>,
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
    pub(crate) fallback_hosts: Vec<String>,
    pub(crate) started_at: Instant,
    /// The identity that a node most recently assigned to this client, if the client logs in with an OIDC token.
    pub(crate) login: Mutex<Option<v1::LoginReply>>,
    /// Whether a node has presented a different roster from the one that this client uses.
    pub(crate) roster_changed: AtomicBool,
    /// Whether a node has ever presented another roster, even genesis.
    pub(crate) has_seen_other_roster: AtomicBool,
}

/// The client's handle to one node of the cluster, with the connection to it.
pub(crate) struct Node {
    pub(crate) index: u16,
    member: roster::Node,
    net: Arc<SharedContext>,
    connection: RwLock<Option<Arc<NodeConnection>>>,
    is_reconnecting: AtomicBool,
    /// The lock that is held while connecting. It holds the last failure, so that tasks that waited do not reconnect
    /// immediately.
    connect_lock: tokio::sync::Mutex<Option<(Instant, Error)>>,
    highest_boot_seen: AtomicU64,
    /// The time at which the node last reported that it is still starting.
    booting_reported_at: Mutex<Option<Instant>>,
    /// The address at which other nodes reach this node, if it is not the one in the roster.
    moved_address: Mutex<Option<String>>,
    latency: LatencyEstimate,
}

impl Node {
    pub(crate) fn new(net: Arc<SharedContext>, member: roster::Node) -> Arc<Self> {
        Arc::new(Self {
            index: member.index,
            member,
            net,
            connection: RwLock::new(None),
            is_reconnecting: AtomicBool::new(false),
            connect_lock: tokio::sync::Mutex::new(None),
            highest_boot_seen: AtomicU64::new(0),
            booting_reported_at: Mutex::new(None),
            moved_address: Mutex::new(None),
            latency: LatencyEstimate::default(),
        })
    }

    /// Connects if necessary, sends `request` and reads the answer, all within `timeout`.
    pub(crate) async fn request(self: &Arc<Self>, request: Bytes, timeout: Duration) -> Result<NodeAnswer, Failure> {
        let timeout = self.net.options.limit_to_deadline(timeout);
        let deadline = Instant::now() + timeout;
        match self.request_once(request.clone(), timeout, deadline).await {
            Err(failure) if self.is_login_invalidated(&failure) => self.request_once(request, timeout, deadline).await,
            result => result,
        }
    }

    async fn request_once(
        self: &Arc<Self>,
        request: Bytes,
        timeout: Duration,
        deadline: Instant,
    ) -> Result<NodeAnswer, Failure> {
        let connect_result = match timeout.is_zero() {
            // A request that is sent too late for an answer could have an effect that the caller never learns of.
            true => Err(self.connect_timeout_error(timeout)),
            false => tokio::time::timeout_at(deadline, self.get_or_connect())
                .await
                .unwrap_or_else(|_| Err(self.connect_timeout_error(timeout))),
        };
        let connection = connect_result.map_err(|error| {
            self.latency.record_failure(self.net.started_at);
            Failure::of_connecting(error)
        })?;
        let timer = RequestTimer::new(self.clone(), connection.clone());
        let outcome = tokio::time::timeout_at(deadline, self.exchange(&connection, request)).await;
        match outcome {
            Ok(Ok((response, fragment))) => {
                timer.record_answer();
                self.classify_response(response, fragment, connection)
            }
            Ok(Err(failure)) => {
                timer.record_failure();
                Err(failure)
            }
            Err(_) => {
                timer.record_failure();
                let message = format!("node {} does not answer within {} ms", self.index, timeout.as_millis());
                Err(Failure::Unanswered(Error::new(Code::Timeout, message)))
            }
        }
    }

    /// Sends a request like [`Self::request`], but one that the node answers only when something happens. The wait says
    /// nothing about the node's speed, so it is not measured.
    pub(crate) async fn long_poll(self: &Arc<Self>, request: Bytes, timeout: Duration) -> Result<NodeAnswer, Failure> {
        match self.long_poll_once(request.clone(), timeout).await {
            Err(failure) if self.is_login_invalidated(&failure) => self.long_poll_once(request, timeout).await,
            result => result,
        }
    }

    async fn long_poll_once(self: &Arc<Self>, request: Bytes, timeout: Duration) -> Result<NodeAnswer, Failure> {
        let timeout = self.net.options.limit_to_deadline(timeout);
        let deadline = Instant::now() + timeout;
        let connect_timeout = timeout.min(self.net.options.connect_timeout);
        let connection = match tokio::time::timeout(connect_timeout, self.get_or_connect()).await {
            Ok(connected) => connected.map_err(Failure::of_connecting)?,
            Err(_) => return Err(Failure::NotSent(self.connect_timeout_error(connect_timeout))),
        };
        match tokio::time::timeout_at(deadline, self.exchange(&connection, request)).await {
            Ok(Ok((response, fragment))) => self.classify_response(response, fragment, connection),
            Ok(Err(failure)) => {
                self.discard_connection(&connection);
                Err(failure)
            }
            Err(_) => {
                self.discard_connection(&connection);
                let message = format!("node {} does not answer within {} ms", self.index, timeout.as_millis());
                Err(Failure::Unanswered(Error::new(Code::Timeout, message)))
            }
        }
    }

    /// Returns whether `failure` shows that the client's OIDC login became invalid before its token expired. This
    /// happens, for example, when an operator changes the issuer's settings. A new connection logs in again.
    fn is_login_invalidated(&self, failure: &Failure) -> bool {
        let is_unknown_key = matches!(failure, Failure::Refused { error, .. } if error.code == Code::UnknownKey);
        is_unknown_key && self.net.identity.tokens().is_some()
    }

    fn connect_timeout_error(&self, timeout: Duration) -> Error {
        let message = match timeout.as_millis() {
            0 => format!("no time is left to ask node {}", self.index),
            ms => format!("no connection to node {} could be opened within {ms} ms", self.index),
        };
        Error::new(Code::Timeout, message)
    }

    async fn exchange(
        &self,
        connection: &NodeConnection,
        request: Bytes,
    ) -> Result<(v1::Response, Option<ReleasedFragment>), Failure> {
        let connection_lost = |cause: &dyn std::fmt::Display| {
            let message = format!("the connection to node {} was lost", self.index);
            Error::new(Code::Unreachable, message).because(cause.to_string())
        };
        let result = connection.link.exchange(request, RESPONSE_BYTES_MAX).await;
        if result.is_err() && connection.link.is_closed_for_roster_change() {
            self.net.roster_changed.store(true, Ordering::Release);
        }
        let frame = result.map_err(|error| match error {
            NoAnswer::NotSent(_) => Failure::NotSent(connection_lost(&error)),
            NoAnswer::Lost(_) => Failure::Unanswered(connection_lost(&error)),
            NoAnswer::TooLong(_) => Failure::AtFault(Error::at_fault(self.index, Misdeed::NotAnAnswer)),
        })?;
        decode_response(frame).map_err(|_| Failure::AtFault(Error::at_fault(self.index, Misdeed::NotAnAnswer)))
    }

    /// Converts a response into a [`NodeAnswer`], or into a [`Failure`] if it is an error or is empty.
    fn classify_response(
        &self,
        response: v1::Response,
        fragment: Option<ReleasedFragment>,
        connection: Arc<NodeConnection>,
    ) -> Result<NodeAnswer, Failure> {
        match response.result {
            Some(Answer::Error(error)) => {
                let state_index = error.state_index;
                let failure = Failure::Refused {
                    error: Error::from_node(self.index, error),
                    state_index,
                };
                if self.is_login_invalidated(&failure) {
                    self.discard_connection(&connection);
                }
                if failure.error().code == Code::Booting {
                    *self.booting_reported_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
                }
                Err(failure)
            }
            Some(answer) => Ok(NodeAnswer {
                answer,
                fragment,
                connection,
            }),
            None => Err(Failure::AtFault(Error::at_fault(self.index, Misdeed::NotAnAnswer))),
        }
    }

    /// Returns the open connection, or opens a new one.
    pub(crate) async fn get_or_connect(self: &Arc<Self>) -> Result<Arc<NodeConnection>, Error> {
        if let Some(connection) = self.usable_connection() {
            return Ok(connection);
        }
        // This runs in its own task: if the caller gives up, the connection is still wanted.
        let node = self.clone();
        let join_result = tokio::spawn(async move { node.dial_once().await }).await;
        join_result.unwrap_or_else(|error| Err(Error::new(Code::Internal, format!("dialling was aborted: {error}"))))
    }

    fn usable_connection(&self) -> Option<Arc<NodeConnection>> {
        let slot = self.connection.read().unwrap_or_else(PoisonError::into_inner);
        slot.as_ref().filter(|connection| connection.is_usable()).cloned()
    }

    /// Returns whether the node is still starting, and does not serve yet.
    pub(crate) fn is_booting(&self) -> bool {
        let booting_reported_at = *self.booting_reported_at.lock().unwrap_or_else(PoisonError::into_inner);
        booting_reported_at.is_some_and(|reported_at| reported_at.elapsed() < BOOTING_GRACE_PERIOD)
    }

    /// Returns whether there is an open connection, as far as the client knows.
    pub(crate) fn is_connected(&self) -> bool {
        self.usable_connection().is_some()
    }

    /// Stops using a connection for new requests. Requests that are already running on it may still finish.
    fn discard_connection(&self, connection: &Arc<NodeConnection>) {
        let mut slot = self.connection.write().unwrap_or_else(PoisonError::into_inner);
        if slot.as_ref().is_some_and(|current| Arc::ptr_eq(current, connection)) {
            *slot = None;
        }
    }

    /// Opens a connection, one task at a time. Returns the previous error if the last attempt failed very recently.
    async fn dial_once(self: Arc<Self>) -> Result<Arc<NodeConnection>, Error> {
        let mut last_failure = self.connect_lock.lock().await;
        if let Some(connection) = self.usable_connection() {
            return Ok(connection);
        }
        if let Some((_, error)) = last_failure
            .as_ref()
            .filter(|(failed_at, _)| failed_at.elapsed() < REDIAL_AFTER)
        {
            return Err(error.clone());
        }
        match self.dial().await {
            Ok(connection) => {
                *last_failure = None;
                *self.connection.write().unwrap_or_else(PoisonError::into_inner) = Some(connection.clone());
                Ok(connection)
            }
            Err(error) => {
                *last_failure = Some((Instant::now(), error.clone()));
                Err(error)
            }
        }
    }

    /// Opens a connection to the node. Tries its address in the roster first, then the hosts of the cluster's address
    /// that are not in the roster. The server must prove that it is this node.
    async fn dial(self: &Arc<Self>) -> Result<Arc<NodeConnection>, Error> {
        let mut roster_address_error = match self.dial_host(&self.member.address).await {
            Ok(connection) => return Ok(connection),
            Err(error) => error,
        };
        let is_in_roster = |host: &String| self.net.roster.nodes.iter().any(|node| node.address == *host);
        let mut connect_tasks = JoinSet::new();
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
            .fallback_hosts
            .iter()
            .filter(|host| !is_in_roster(host) || may_be_swapped(host))
            .cloned();
        for host in fallback.chain(moved_address) {
            let node = self.clone();
            connect_tasks.spawn(async move { node.dial_host(&host).await });
        }
        while let Some(joined) = connect_tasks.join_next().await {
            match joined.unwrap_or_else(|join_error| Err(Error::new(Code::Internal, join_error.to_string()))) {
                Ok(connection) => return Ok(connection),
                // The server has proved that it is this node, at another address.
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
            *self.connect_lock.lock().await = None;
        }
        is_new
    }

    pub(crate) async fn dial_host(&self, host: &str) -> Result<Arc<NodeConnection>, Error> {
        let net = &self.net;
        let expected_key = Some(self.member.identity.clone());
        let timeout = net.options.limit_to_deadline(net.options.connect_timeout);
        let unverified = link::connect(&net.dialer, host, self.index, &net.identity, expected_key, timeout).await;
        let unverified = unverified.map_err(|error| error.into_error(self.index))?;
        let highest_boot_seen = self.highest_boot_seen.load(Ordering::Acquire);
        let boot = hello::verify(
            &unverified.hello,
            &net.roster,
            self.index,
            &unverified.tls_key,
            highest_boot_seen,
        )
        .map_err(|reason| {
            let presented = unverified.hello.rosters.last();
            let is_earlier = presented.is_some_and(|roster| net.rosters.of_hash(&roster_hash(&roster.body)).is_some());
            if matches!(reason, BadHello::LaterRosters { .. }) && !is_earlier {
                net.roster_changed.store(true, Ordering::Release);
            }
            if matches!(reason, BadHello::LaterRosters { .. } | BadHello::OtherRoster { .. }) {
                net.has_seen_other_roster.store(true, Ordering::Release);
            }
            hello::to_error(self.index, &reason)
        })?;
        self.highest_boot_seen
            .fetch_max(boot.signer.boot_counter, Ordering::AcqRel);
        let login_valid_until = match net.identity.tokens() {
            Some(tokens) => {
                let login = self.log_in(&unverified.link, tokens.as_ref());
                let login_result = tokio::time::timeout(net.options.limit_to_deadline(LOGIN_TIMEOUT), login).await;
                let timeout_message = format!("node {} does not answer a login in time", self.index);
                Some(login_result.unwrap_or_else(|_| Err(Error::new(Code::Timeout, timeout_message)))?)
            }
            None => None,
        };
        Ok(Arc::new(NodeConnection {
            login_valid_until,
            link: unverified.link,
            boot,
            verified_groups: VerifiedGroupCache::default(),
            is_being_probed: AtomicBool::new(false),
        }))
    }

    /// Logs in to the node with this job's OIDC token. Returns the time until which the connection may be used.
    async fn log_in(&self, link: &Link, tokens: &dyn Tokens) -> Result<Instant, Error> {
        let cluster = self.net.roster.cluster;
        let token_request = Wanted {
            audience: &audience::of_client(cluster, self.net.identity.fingerprint()),
            node: self.index,
        };
        let token = tokens.token(token_request).await?;
        let login = v1::LoginRequest {
            token: token.expose().to_owned(),
        };
        let sent_at = Instant::now();
        let result = link.exchange(encode(Kind::Login(login)), RESPONSE_BYTES_MAX).await;
        let no_answer_error = |reason: String| {
            Error::new(Code::Unreachable, format!("node {} does not answer", self.index)).because(reason)
        };
        let frame = result.map_err(|error| no_answer_error(error.to_string()))?;
        let (response, _) = decode_response(frame).map_err(|error| no_answer_error(error.to_string()))?;
        match response.result {
            Some(Answer::Login(login)) => {
                let now_ms = std::time::UNIX_EPOCH.elapsed().map_or(0, millis);
                let remaining = Duration::from_millis(login.expires_ms.saturating_sub(now_ms));
                *self.net.login.lock().unwrap_or_else(PoisonError::into_inner) = Some(login);
                // Stop using the connection early, because a request in progress may take as long as a watch waits.
                Ok(sent_at
                    + remaining
                        .saturating_sub(LOGIN_RENEWAL_MARGIN)
                        .clamp(LOGIN_LIFETIME_MIN, LOGIN_LIFETIME_MAX))
            }
            Some(Answer::Error(error)) => Err(Error::from_node(self.index, error)),
            _ => Err(Error::at_fault(self.index, Misdeed::NotAnAnswer)),
        }
    }

    /// Makes the client ask this node last for a while, because other nodes did not confirm its answer.
    pub(crate) fn deprioritize(&self) {
        self.latency.record_failure(self.net.started_at);
    }

    /// Returns the sort key that decides in which order nodes are asked, lowest first. It holds whether the node is
    /// failing or has no connection, and then its latency in microseconds.
    pub(crate) fn rank(&self) -> (bool, u64) {
        let (is_failing, latency_us) = self.latency.rank(self.net.started_at);
        (is_failing || self.usable_connection().is_none(), latency_us)
    }

    /// Returns the current state of the connection to this node, including the number of datagrams received.
    /// [`Self::is_silent_since`] later uses it to check whether anything has arrived since.
    pub(crate) fn last_activity(&self) -> ActivitySnapshot {
        let connection = self.usable_connection();
        let (received, rtt) = connection.as_ref().map_or_else(Default::default, |connection| {
            (connection.datagrams_received(), connection.link.rtt())
        });
        ActivitySnapshot {
            connection,
            datagrams_received: received,
            rtt,
        }
    }

    /// Returns whether nothing at all was received from the node since `snapshot`, and no new connection was opened. A live
    /// node acknowledges a request within a round trip, long before it answers.
    pub(crate) fn is_silent_since(&self, snapshot: &ActivitySnapshot) -> bool {
        match (self.usable_connection(), &snapshot.connection) {
            (None, _) => true,
            (Some(current), Some(earlier)) => {
                Arc::ptr_eq(&current, earlier) && current.datagrams_received() == snapshot.datagrams_received
            }
            (Some(_), None) => false,
        }
    }

    /// Connects to this node in the background if there is no connection, so that no request has to wait for one.
    pub(crate) fn reconnect(self: &Arc<Self>) {
        if self.usable_connection().is_some() || self.is_reconnecting.swap(true, Ordering::AcqRel) {
            return;
        }
        let node = self.clone();
        tokio::spawn(async move {
            // The node keeps the failure, and reports it to the next caller that needs the connection.
            let _ = node.clone().dial_once().await;
            node.is_reconnecting.store(false, Ordering::Release);
        });
    }

    /// Checks whether the connection is alive after a request on it was abandoned. If nothing at all is received for a
    /// while, the connection is dead. The node was then killed or cut off, and may be back under the same address.
    fn probe_connection(self: &Arc<Self>, connection: &Arc<NodeConnection>, received: u64) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        if connection.datagrams_received() != received || connection.is_being_probed.swap(true, Ordering::AcqRel) {
            return;
        }
        let (node, connection) = (self.clone(), connection.clone());
        runtime.spawn(async move {
            tokio::time::sleep(SILENT_FOR.max(connection.link.rtt() * 8)).await;
            if connection.datagrams_received() == received {
                node.discard_connection(&connection);
            }
            connection.is_being_probed.store(false, Ordering::Release);
        });
    }
}

/// An estimate of how fast a node answers. It is a moving average that decays, so that a node that was slow once is
/// tried again.
#[derive(Debug, Default)]
struct LatencyEstimate {
    /// The round-trip time of the connection, in µs.
    rtt_us: AtomicU64,
    /// The moving average of the time that the node takes to answer, in µs.
    answer_us: AtomicU64,
    /// The time of the last measurement, in ms since the client started.
    measured_ms: AtomicU64,
    /// The time until which the node is ranked last after a failure, in ms since the client started.
    penalty_until_ms: AtomicU64,
}

impl LatencyEstimate {
    fn record_failure(&self, started: Instant) {
        let until = started.elapsed() + ASKED_LAST_FOR;
        self.penalty_until_ms.store(millis(until), Ordering::Relaxed);
    }

    fn record_answer(&self, started: Instant, elapsed: Duration) {
        let previous = self.decayed_average(started);
        let sample = micros(elapsed);
        let average = if previous == 0 {
            sample
        } else {
            (previous * 7 + sample) / 8
        };
        self.answer_us.store(average, Ordering::Relaxed);
        self.measured_ms.store(millis(started.elapsed()), Ordering::Relaxed);
    }

    /// Updates the latency estimate for a request that was abandoned without an answer after `elapsed`. It has an
    /// effect only if `elapsed` is longer than the current average.
    fn record_abandoned(&self, started: Instant, elapsed: Duration) {
        if micros(elapsed) > self.decayed_average(started) {
            self.record_answer(started, elapsed);
        }
    }

    /// Returns the node's average answer time in µs, halved for each second since it was last measured.
    fn decayed_average(&self, started: Instant) -> u64 {
        let age_s = millis(started.elapsed()).saturating_sub(self.measured_ms.load(Ordering::Relaxed)) / 1000;
        self.answer_us
            .load(Ordering::Relaxed)
            .checked_shr(u32::try_from(age_s).unwrap_or(u32::MAX))
            .unwrap_or(0)
    }

    fn rank(&self, started: Instant) -> (bool, u64) {
        let is_failing = millis(started.elapsed()) < self.penalty_until_ms.load(Ordering::Relaxed);
        (
            is_failing,
            self.decayed_average(started).max(self.rtt_us.load(Ordering::Relaxed)),
        )
    }
}

/// A timer that measures the latency of one request. If it is dropped without an answer, because other nodes were
/// faster, the node counts as at least as slow as the elapsed time.
struct RequestTimer {
    node: Arc<Node>,
    connection: Arc<NodeConnection>,
    datagrams_received: u64,
    started_at: Instant,
    is_finished: bool,
}

impl RequestTimer {
    fn new(node: Arc<Node>, connection: Arc<NodeConnection>) -> Self {
        let received = connection.datagrams_received();
        Self {
            node,
            connection,
            datagrams_received: received,
            started_at: Instant::now(),
            is_finished: false,
        }
    }

    fn record_answer(mut self) {
        self.is_finished = true;
        let Node { latency: pace, net, .. } = &*self.node;
        pace.rtt_us.store(micros(self.connection.link.rtt()), Ordering::Relaxed);
        pace.record_answer(net.started_at, self.started_at.elapsed());
    }

    fn record_failure(mut self) {
        self.is_finished = true;
        self.node.latency.record_failure(self.node.net.started_at);
        self.node.discard_connection(&self.connection);
    }
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        if !self.is_finished {
            self.node
                .latency
                .record_abandoned(self.node.net.started_at, self.started_at.elapsed());
            self.node.probe_connection(&self.connection, self.datagrams_received);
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
        failed.record_failure(started);
        assert!(quick.rank(started) < slow.rank(started));
        assert!(slow.rank(started) < failed.rank(started));
    }

    #[test]
    fn a_request_that_was_given_up_counts_as_slow() {
        let started = Instant::now();
        let latency = LatencyEstimate::default();
        latency.record_abandoned(started, Duration::from_millis(2));
        assert!(latency.rank(started).1 >= 2_000);
        latency.record_abandoned(started, Duration::from_micros(1));
        assert!(
            latency.rank(started).1 >= 2_000,
            "given up early says nothing of a slow node"
        );
    }

    #[test]
    fn slowness_fades() {
        let long_ago = Instant::now().checked_sub(Duration::from_secs(30)).unwrap();
        let latency = LatencyEstimate::default();
        latency.answer_us.store(1_000_000, Ordering::Relaxed);
        assert_eq!(latency.rank(long_ago), (false, 0), "measured at the start, 30 s ago");
    }
}
