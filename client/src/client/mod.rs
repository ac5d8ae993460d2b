//! The client, which holds a verified roster, one identity, and a connection to each node.

mod roster_choice;

use crate::clock::LogClock;
use crate::confirm::OutcomeQueries;
use crate::dial::Dialer;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::hedging::HedgeDelays;
use crate::identity::Identity;
use crate::limits::{BOOTING_RETRY_PAUSE, COMMANDS_BYTES_MAX, LEADERLESS_WITHIN};
use crate::link;
use crate::node::{Node, SharedContext};
use crate::random;
use crate::roster_chain::fetch_roster_chain;
use crate::session::SessionSlot;
use crate::write::PathCache;
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use symbolon_crypto::Hash;
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::sealing::SealingPublicKey;
use symbolon_wire::Code;
use symbolon_wire::epochs::Epochs;
use symbolon_wire::frame::ALPN_CLIENT;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::v1;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The name of the temporary identity that fetches the roster. Certificates contain no name, so it is never sent.
const THROWAWAY_NAME: &str = "spiffe://symbolon.invalid/throwaway";

/// The time limits of a client.
#[derive(Debug, Clone)]
pub struct Options {
    /// The time limit for opening a connection, including the proof of the node's identity.
    pub connect_timeout: Duration,
    /// The time limit for one answer from one node.
    pub request_timeout: Duration,
    /// The minimum time that a read waits for slow nodes before it asks an additional node. The actual delay adapts,
    /// and is longer while nodes usually take longer to answer.
    pub spare_delay: Duration,
    /// The minimum time that a write waits for an answer before it is also sent to another node. The actual delay
    /// adapts, and is longer while nodes usually take longer to answer. The cluster applies the write only once, even
    /// if several nodes get it.
    pub write_spare_delay: Duration,
    /// The time limit for a whole write. After it, the write has failed or its outcome is unknown.
    pub write_within: Duration,
    /// How long the cluster may still accept a command, by log time; at most 10 min. Longer than `write_within`, so
    /// that a command with an unknown outcome can be sent again.
    pub command_life: Duration,
    /// The deadline for everything that the client does, including connecting. It overrides all other time limits.
    pub until: Option<Instant>,
}

impl Options {
    /// Returns `limit`, or the time left until the deadline if that is shorter.
    pub(crate) fn limit_to_deadline(&self, limit: Duration) -> Duration {
        match self.until {
            Some(until) => limit.min(until.saturating_duration_since(tokio::time::Instant::now().into_std())),
            None => limit,
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(5),
            spare_delay: Duration::from_millis(30),
            write_spare_delay: Duration::from_secs(1),
            write_within: Duration::from_secs(30),
            command_life: Duration::from_secs(120),
            until: None,
        }
    }
}

/// A connection to a cluster. Cheap to clone and to share; every call takes `&self`.
#[derive(Clone)]
pub struct Client {
    /// The connections and caches for the roster with which the client connected. Those for each later roster are
    /// linked from it, as a chain.
    initial_state: Arc<Inner>,
}

/// A client's state for one roster: its connections to the nodes, and its caches.
pub(crate) struct Inner {
    pub(crate) net: Arc<SharedContext>,
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) epochs: Epochs,
    pub(crate) sealing_keys: Vec<(u16, SealingPublicKey)>,
    pub(crate) clock: LogClock,
    /// The index of the leader that t nodes named most recently, or 0 if there is none.
    pub(crate) leader: AtomicU16,
    pub(crate) session_slot: SessionSlot,
    pub(crate) paths: PathCache,
    /// The semaphore that limits the bytes of large commands in flight.
    pub(crate) command_bytes: Semaphore,
    /// The queued queries about the outcomes of commands.
    pub(crate) outcome_queries: OutcomeQueries,
    /// How long to wait for slow nodes before sending the same request to an additional node (a hedged request).
    pub(crate) hedge_delays: HedgeDelays,
    /// The cluster's address, which is used to fetch a newer roster.
    endpoint: Endpoint,
    /// The client's connections and caches for a later roster or identity. The client uses them instead of this struct
    /// once that has changed.
    successor: OnceLock<Arc<Inner>>,
    /// The lock that is held while a later roster is fetched.
    roster_update_lock: tokio::sync::Mutex<()>,
}

impl Client {
    /// Connects to the cluster at `endpoint` as `identity`.
    ///
    /// `cached_roster` is an earlier result of [`Client::rosters`], or the genesis roster's `encoded` bytes. It saves
    /// one connection, and the client rejects nodes that show an older roster than it has seen. Without it, the client
    /// fetches the roster from any node, over a connection with a throwaway key that sends nothing, and verifies it
    /// against the pinned hash before it shows its identity to anyone.
    ///
    /// # Errors
    /// [`Code::Unreachable`] or [`Code::NotTheNode`] if no node can be reached and proves its identity.
    pub async fn connect(
        endpoint: Endpoint,
        cached_roster: Option<Bytes>,
        identity: Arc<Identity>,
        options: Options,
    ) -> Result<Self, Error> {
        // The cache only saves time: a roster that does not verify against the pinned hash is ignored.
        let cached = cached_roster.and_then(|bytes| Rosters::known(bytes, endpoint.genesis(), &AwsLc).ok());
        let is_first_contact = cached.is_none();
        let rosters = match cached {
            Some(rosters) => rosters,
            None => fetch_roster(endpoint.hosts(), endpoint.genesis(), &options, ALPN_CLIENT, |_| true).await?,
        };
        let mut state = Arc::new(Inner::new(rosters, identity, options, endpoint)?);
        let mut connect_result = state.connect_nodes(WaitFor::ThresholdOrNewRoster).await;
        if state.net.roster_changed.swap(false, Ordering::AcqRel) {
            if let Some(next) = state.connect_to_newer_roster().await {
                (state, connect_result) = (next, Ok(()));
            } else {
                // A node claims that there is a later roster, but no node can prove it, so use the other nodes.
                connect_result = state.connect_nodes(WaitFor::Threshold).await;
                // If they are too few, the claim still matters.
                state.net.roster_changed.fetch_or(state.is_disputed(), Ordering::AcqRel);
            }
        }
        // The first node to answer may have a roster that a restore has lost.
        if is_first_contact && let Some(initial_state) = state.resolve_dispute(0, state.endpoint.hosts()).await {
            return Ok(Self { initial_state });
        }
        connect_result?;
        Ok(Self { initial_state: state })
    }

    /// Returns the client's connections and caches for the newest known roster. If the nodes have changed, the new
    /// roster is fetched in the background while the remaining nodes keep serving.
    pub(crate) fn inner(&self) -> &Arc<Inner> {
        self.initial_state.latest()
    }

    /// Returns the newest verified roster. It changes when the cluster's nodes change.
    #[must_use]
    pub fn roster(&self) -> &Roster {
        &self.inner().net.roster
    }

    /// Returns all rosters that the client has verified, encoded for [`Client::connect`].
    #[must_use]
    pub fn rosters(&self) -> Bytes {
        self.inner().net.rosters.encoded()
    }

    /// Returns the cluster's time in ms since 1970, based on the last [`Client::status`]. Before that, it returns this
    /// machine's time.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.inner().clock.now_ms()
    }

    /// Asks the nodes for the cluster's time, without waiting for silent ones, and returns [`Client::now_ms`].
    pub async fn ask_the_time(&self) -> u64 {
        let inner = self.inner();
        inner.refresh_log_time().await;
        inner.clock.now_ms()
    }

    /// Like [`Client::ask_the_time`], but returns the median of the nodes' own clocks, or `None` if no node answers.
    /// After a long outage, the cluster's time lags behind those clocks for up to a minute.
    pub async fn ask_node_clocks(&self) -> Option<u64> {
        self.inner().median_node_clock_ms().await
    }

    /// Returns a time on which the clocks of t nodes agree, in ms since 1970. Unlike with [`Client::ask_node_clocks`], one
    /// node cannot choose it while another is down.
    ///
    /// # Errors
    /// Fails if too few nodes answer or agree.
    pub async fn agreed_node_clock_ms(&self) -> Result<u64, Error> {
        self.inner().agreed_node_clock_ms().await
    }

    /// Returns the identity under which the nodes accepted this client, if it logged in with an OIDC token.
    #[must_use]
    pub fn login(&self) -> Option<v1::LoginReply> {
        let inner = self.inner();
        let login = inner.net.login.lock().unwrap_or_else(PoisonError::into_inner);
        login.clone()
    }

    /// Returns this client's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.inner().net.identity
    }

    /// Makes this client and its clones use `identity` from now on, as after `symbolon agent rekey`. Watches and
    /// subscriptions continue.
    ///
    /// # Errors
    /// [`Code::UnknownKey`] if the nodes do not accept `identity`; node errors as for [`Client::get`]. The client then
    /// keeps its identity.
    pub async fn switch_identity(&self, identity: Arc<Identity>) -> Result<(), Error> {
        let current = self.inner();
        let (rosters, options) = (current.net.rosters.clone(), current.net.options.clone());
        let next = Arc::new(Inner::new(rosters, identity, options, current.endpoint.clone())?);
        next.agreed_node_clock_ms().await?;
        let _guard = current.roster_update_lock.lock().await;
        let result = current.successor.set(next);
        result.map_err(|_| Error::new(Code::EpochChanged, "the cluster's nodes have changed meanwhile"))
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("cluster", &self.initial_state.net.roster.cluster)
            .field("identity", &self.initial_state.net.identity)
            .finish_non_exhaustive()
    }
}

/// The condition under which a client stops waiting for more connections to open.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WaitFor {
    /// Wait until the client is connected to t nodes.
    Threshold,
    /// Wait until t nodes are connected, or until one node shows a later roster. The missing nodes may then have left
    /// the cluster, and would never answer.
    ThresholdOrNewRoster,
}

impl Inner {
    fn new(rosters: Rosters, identity: Arc<Identity>, options: Options, endpoint: Endpoint) -> Result<Self, Error> {
        let roster = rosters.newest().clone();
        let unusable = |reason: String| Error::new(Code::NotTheNode, "the roster cannot be used").because(reason);
        let epochs = Epochs::of(&rosters).map_err(|error| unusable(error.to_string()))?;
        let sealing_key = |node: &symbolon_wire::roster::Node| {
            let key = SealingPublicKey::parse(&node.sealing_key);
            key.map(|key| (node.index, key))
                .map_err(|error| unusable(format!("node {}: {error}", node.index)))
        };
        let sealing_keys = roster.nodes.iter().map(sealing_key).collect::<Result<_, _>>()?;
        let members = roster.nodes.clone();
        let hedge_delays = HedgeDelays::new(&options);
        let net = Arc::new(SharedContext {
            roster,
            rosters,
            identity,
            dialer: Dialer::default(),
            options,
            fallback_hosts: endpoint.hosts().to_vec(),
            started_at: tokio::time::Instant::now(),
            login: Mutex::default(),
            roster_changed: AtomicBool::new(false),
            has_seen_other_roster: AtomicBool::new(false),
        });
        Ok(Self {
            nodes: members
                .into_iter()
                .map(|member| Node::new(net.clone(), member))
                .collect(),
            epochs,
            sealing_keys,
            net,
            clock: LogClock::default(),
            leader: AtomicU16::new(0),
            session_slot: SessionSlot::default(),
            paths: PathCache::default(),
            command_bytes: Semaphore::new(COMMANDS_BYTES_MAX),
            outcome_queries: OutcomeQueries::default(),
            hedge_delays,
            endpoint,
            successor: OnceLock::new(),
            roster_update_lock: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the client's connections and caches for the newest roster that it has fetched. If a node has shown a
    /// later roster, this also starts fetching that roster in the background.
    pub(crate) fn latest(self: &Arc<Self>) -> &Arc<Self> {
        let current = self.last_in_chain();
        if current.net.roster_changed.load(Ordering::Acquire)
            && current.roster_update_lock.try_lock().is_ok()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let current = Arc::clone(current);
            runtime.spawn(async move { current.follow_roster_change().await });
        }
        current
    }

    /// Returns the client's connections and caches for the newest roster that it has fetched. Each roster has its own
    /// `Inner`, which links to the next through `successor`.
    fn last_in_chain(self: &Arc<Self>) -> &Arc<Self> {
        let mut current = self;
        while let Some(next) = current.successor.get() {
            current = next;
        }
        current
    }

    /// Returns the client's connections and caches for a later roster, if a node has shown one. Fetches that roster
    /// first if necessary.
    pub(crate) async fn follow_roster_change(self: &Arc<Self>) -> Option<Arc<Self>> {
        let _guard = self.roster_update_lock.lock().await;
        if self.successor.get().is_none() && self.net.roster_changed.load(Ordering::Acquire) {
            if let Some(next) = self.connect_to_newer_roster().await {
                // Only the task that holds the lock sets it.
                let _ = self.successor.set(next);
            }
            // Ignore the claim of a node that does not prove its roster.
            self.net.roster_changed.store(false, Ordering::Release);
        }
        self.successor.get().map(|next| Arc::clone(next.last_in_chain()))
    }

    /// Returns the connections and caches with which to retry a failed call, or `None` if a retry cannot help. A retry
    /// helps if the cluster's nodes have changed meanwhile, or are just starting.
    pub(crate) async fn state_for_retry(
        self: &Arc<Self>,
        error: &Error,
        deadline: tokio::time::Instant,
    ) -> Option<Arc<Self>> {
        let is_transient = matches!(
            error.code,
            Code::NoQuorum
                | Code::NotFresh
                | Code::Unreachable
                | Code::Timeout
                | Code::Overloaded
                | Code::EpochChanged
                | Code::NodeAtFault
                | Code::NotTheNode
        );
        if !is_transient || tokio::time::Instant::now() >= deadline {
            return None;
        }
        loop {
            if error.code == Code::EpochChanged {
                self.net.roster_changed.store(true, Ordering::Release);
            }
            match self.follow_roster_change().await {
                Some(next) => return Some(next),
                // Nodes show the new roster a moment after it has become active.
                None if error.code == Code::EpochChanged && tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(BOOTING_RETRY_PAUSE).await;
                }
                None => break,
            }
        }
        let is_booting = self.nodes.iter().any(|node| node.is_booting());
        if is_booting {
            tokio::time::sleep(BOOTING_RETRY_PAUSE).await;
        }
        is_booting.then(|| Arc::clone(self))
    }

    /// Runs a request, and retries it while the cluster's nodes are changing or starting.
    pub(crate) async fn with_retries<T, F>(self: &Arc<Self>, request: impl Fn(Arc<Self>) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let deadline = tokio::time::Instant::now() + self.net.options.limit_to_deadline(LEADERLESS_WITHIN);
        let mut inner = Arc::clone(self);
        loop {
            match request(Arc::clone(&inner)).await {
                Err(error) => match inner.state_for_retry(&error, deadline).await {
                    Some(next) => inner = next,
                    None => return Err(error),
                },
                result => return result,
            }
        }
    }

    /// Opens connections to all nodes. Returns as soon as t are open, or with fewer when the others take too long.
    async fn connect_nodes(&self, wait_for: WaitFor) -> Result<(), Error> {
        let deadline =
            tokio::time::Instant::now() + self.net.options.limit_to_deadline(self.net.options.connect_timeout);
        let mut connect_tasks = JoinSet::new();
        for node in &self.nodes {
            let node = node.clone();
            connect_tasks.spawn(async move { node.get_or_connect().await.map(|_| ()) });
        }
        let (mut connected_count, mut errors) = (0, Vec::new());
        loop {
            let joined = match connected_count {
                0 => connect_tasks.join_next().await,
                // The remaining nodes may be down; a caller that needs them waits for them again.
                _ => match tokio::time::timeout_at(deadline, connect_tasks.join_next()).await {
                    Ok(joined) => joined,
                    Err(_) => break,
                },
            };
            let Some(joined) = joined else { break };
            match joined {
                Ok(Ok(())) => connected_count += 1,
                Ok(Err(error)) => errors.push(error),
                Err(join_error) => errors.push(Error::new(Code::Internal, join_error.to_string())),
            }
            let roster_changed = || self.net.roster_changed.load(Ordering::Acquire);
            if connected_count >= self.threshold() || (wait_for == WaitFor::ThresholdOrNewRoster && roster_changed()) {
                break;
            }
        }
        match connected_count {
            0 => Err(no_usable_node_error(errors)),
            _ => Ok(()),
        }
    }

    /// Returns the threshold t.
    pub(crate) fn threshold(&self) -> usize {
        usize::from(self.net.roster.threshold)
    }

    /// Returns how many nodes must refuse a request so that t answers are no longer possible: n − t + 1.
    pub(crate) fn refusal_threshold(&self) -> usize {
        self.nodes.len() - self.threshold() + 1
    }

    /// Returns the nodes to ask, nearest first, without those in `excluded`. Missing connections are opened in the
    /// background.
    pub(crate) fn ranked_nodes(&self, excluded: &[u16]) -> Vec<Arc<Node>> {
        let candidates = self.nodes.iter().filter(|node| !excluded.contains(&node.index));
        let mut ranked_nodes: Vec<_> = candidates.map(|node| (node.rank(), node)).collect();
        ranked_nodes.sort_by_key(|(rank, node)| (*rank, node.index));
        let ranked_nodes = ranked_nodes.into_iter().map(|(_, node)| node);
        ranked_nodes.inspect(|node| node.reconnect()).cloned().collect()
    }

    pub(crate) fn node(&self, index: u16) -> Option<Arc<Node>> {
        self.nodes.iter().find(|node| node.index == index).cloned()
    }
}

/// Asks the hosts of `endpoint` for the cluster's rosters, and verifies them from its genesis hash. If `after` is
/// given, the newest roster must have a higher version than `after`. No identity is needed.
///
/// # Errors
/// [`Code::Unreachable`], [`Code::Sealed`], or [`Code::NotTheNode`] if no host shows such rosters.
pub async fn later_rosters(endpoint: &Endpoint, after: Option<u64>, options: &Options) -> Result<Rosters, Error> {
    let is_later = move |roster: &Roster| Some(roster.version) > after;
    fetch_roster(endpoint.hosts(), endpoint.genesis(), options, ALPN_CLIENT, is_later).await
}

/// Fetches the cluster's roster history from `hosts`, connecting with a temporary identity. Returns the first history
/// that verifies against the trusted hash `genesis`, and whose newest roster is wanted.
pub(crate) async fn fetch_roster(
    hosts: &[String],
    genesis: &Hash,
    options: &Options,
    protocol: &'static [u8],
    is_wanted: impl Fn(&Roster) -> bool + Copy + Send + 'static,
) -> Result<Rosters, Error> {
    let throwaway = Identity::generate(THROWAWAY_NAME, &mut random::rng());
    let throwaway = Arc::new(throwaway.map_err(|error| Error::new(Code::Internal, error.to_string()))?);
    let dialer = Arc::new(Dialer::with_protocol(protocol));
    let mut tasks = JoinSet::new();
    for host in hosts {
        let host = host.clone();
        let throwaway = throwaway.clone();
        let dialer = dialer.clone();
        let (pinned, timeout): (Hash, _) = (*genesis, options.limit_to_deadline(options.connect_timeout));
        tasks.spawn(async move {
            // No node has index 0: any may answer.
            let connection = link::connect(&dialer, &host, 0, &throwaway, None, timeout).await;
            let connection = connection.map_err(|error| Error::new(error.code(), error.to_string()))?;
            let verified_rosters = fetch_roster_chain(&connection, &pinned, timeout).await;
            let wanted_rosters = verified_rosters.and_then(|rosters| match is_wanted(rosters.newest()) {
                true => Ok(rosters),
                false => Err("it knows no other roster".to_owned()),
            });
            wanted_rosters.map_err(|reason| Error::new(Code::NotTheNode, format!("{host}: {reason}")))
        });
    }
    let mut errors = Vec::new();
    while let Some(joined) = tasks.join_next().await {
        match joined {
            Ok(Ok(rosters)) => return Ok(rosters),
            Ok(Err(error)) => errors.push(error),
            Err(join_error) => errors.push(Error::new(Code::Internal, join_error.to_string())),
        }
    }
    Err(no_usable_node_error(errors))
}

/// Returns the error for when no node can be used. A server that could not prove its identity takes precedence over one
/// that is unreachable.
pub(crate) fn no_usable_node_error(mut errors: Vec<Error>) -> Error {
    let find_code = |code: Code| errors.iter().find(|error| error.code == code).map(|error| error.code);
    let other_code = || {
        errors
            .iter()
            .map(|error| error.code)
            .find(|code| *code != Code::Unreachable)
    };
    let code = find_code(Code::NotTheNode)
        .or_else(other_code)
        .unwrap_or(Code::Unreachable);
    // If all nodes give the same error, for example about this client's token or key, return that error.
    if let [first, others @ ..] = errors.as_slice()
        && !matches!(code, Code::NotTheNode | Code::Unreachable)
        && others.iter().all(|other| other.message == first.message)
    {
        return first.clone();
    }
    let (message, next) = match code {
        Code::NotTheNode => (
            "the server at this address could not prove that it is a node of this cluster",
            "stop here, and compare the genesis hash of the address with the one that your operators have",
        ),
        Code::Unreachable => (
            "no node can be reached: the cluster is not running, or there is a network problem",
            "start its nodes, or check the address and the network (QUIC is UDP): symbolon doctor",
        ),
        Code::ClockApart => (
            "this machine's clock and the nodes' clocks are far apart",
            "compare `date -u` with a clock that you trust, and set the one that is wrong",
        ),
        Code::Sealed => (
            "the nodes are sealed: they have been waiting for the operators since they started",
            "each operator: symbolon ceremony unseal",
        ),
        _ => ("no node can be used", "symbolon doctor"),
    };
    let culprits = errors
        .iter_mut()
        .flat_map(|error| std::mem::take(&mut error.culprits))
        .collect();
    let mut summary = Error::new(code, message);
    summary.because = errors.iter().map(|error| error.in_one_line()).collect();
    // Nodes fail in any order; sorted reasons are easier to compare with those of an earlier attempt.
    summary.because.sort_unstable();
    summary.culprits = culprits;
    summary.next(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn no_answer_error(host: &str) -> Error {
        Error::new(Code::Unreachable, format!("{host} does not answer within 2000 ms"))
    }

    #[test]
    fn when_nobody_answers_every_address_is_named_with_its_cause() {
        let error = no_usable_node_error(vec![no_answer_error("b:1"), no_answer_error("a:1")]);
        assert_eq!(error.code, Code::Unreachable);
        assert_eq!(
            error.because,
            [
                "a:1 does not answer within 2000 ms",
                "b:1 does not answer within 2000 ms"
            ]
        );
        assert!(error.message.contains("the cluster is not running"), "{error}");
    }

    #[test]
    fn somebody_who_proves_another_genesis_is_told_apart_from_nobody() {
        let error = no_usable_node_error(vec![
            no_answer_error("a:1"),
            Error::new(Code::NotTheNode, "b:1: another genesis"),
        ]);
        assert_eq!(error.code, Code::NotTheNode);
        assert!(error.message.contains("could not prove"), "{error}");
        assert!(
            error.next.as_deref().is_some_and(|next| next.contains("genesis")),
            "{error}"
        );
    }
}
