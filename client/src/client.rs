//! A client: a verified roster, one identity, a connection to each node.

use crate::clock::LogClock;
use crate::confirm::Questions;
use crate::dial::Dialer;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::follow::follow;
use crate::identity::Identity;
use crate::limits::{BEGINS_PAUSE, COMMANDS_BYTES_MAX, LEADERLESS_WITHIN};
use crate::link;
use crate::node::{Net, Node};
use crate::random;
use crate::session::Sessions;
use crate::slow_answers::Spares;
use crate::write::Paths;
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

/// The name of a throwaway identity. Certificates show no name, so nobody sees it.
const THROWAWAY: &str = "spiffe://symbolon.invalid/throwaway";

/// Time limits.
#[derive(Debug, Clone)]
pub struct Options {
    /// For a connection, including the proof of the node's identity.
    pub connect_timeout: Duration,
    /// For one answer of one node.
    pub request_timeout: Duration,
    /// Delay before a read asks a spare node; longer while answers usually take longer.
    pub spare_delay: Duration,
    /// Delay before a write goes to one more node; longer while answers usually take longer. The same bytes count once.
    pub write_spare_delay: Duration,
    /// For a whole write; after that it has failed, or its outcome is unknown.
    pub write_within: Duration,
    /// How long the cluster may still accept a command, by log time; at most 10 min. Longer than `write_within`, so
    /// that a command with an unknown outcome can be sent again.
    pub command_life: Duration,
    /// Deadline for everything that the client does, connecting included; it overrides the limits above.
    pub until: Option<Instant>,
}

impl Options {
    /// What is left of `limit` before the deadline.
    pub(crate) fn within(&self, limit: Duration) -> Duration {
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
    /// As it connected.
    first: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) net: Arc<Net>,
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) epochs: Epochs,
    pub(crate) sealing_keys: Vec<(u16, SealingPublicKey)>,
    pub(crate) clock: LogClock,
    /// The leader that t nodes named last; 0: none.
    pub(crate) leader: AtomicU16,
    pub(crate) sessions: Sessions,
    pub(crate) paths: Paths,
    /// Limits the bytes of large commands in flight.
    pub(crate) commands: Semaphore,
    pub(crate) questions: Questions,
    pub(crate) spares: Spares,
    /// How to find a newer roster.
    endpoint: Endpoint,
    /// Takes over once the cluster's nodes have changed.
    next: OnceLock<Arc<Inner>>,
    /// Held while that is being found.
    following: tokio::sync::Mutex<()>,
}

impl Client {
    /// Connects to the cluster at `endpoint` as `identity`.
    ///
    /// `cached_roster` is what [`Client::rosters`] gave earlier, or the genesis roster's `encoded` bytes; it saves one
    /// connection, and the client refuses nodes that show an older roster than it has seen. Without
    /// it the client fetches the roster from any node, over a connection with a throwaway key that sends nothing, and
    /// verifies it against the pinned hash before it shows its identity to anyone.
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
        let rosters = match cached {
            Some(rosters) => rosters,
            None => fetch_roster(endpoint.hosts(), endpoint.genesis(), &options, ALPN_CLIENT, None).await?,
        };
        let first = Arc::new(Inner::new(rosters, identity, options, endpoint)?);
        let mut met = first.meet_nodes(Meet::UntilChanged).await;
        if first.net.has_changed.swap(false, Ordering::AcqRel) {
            if let Some(next) = first.follow().await {
                return Ok(Self { first: next });
            }
            // One node claims a later roster that nobody proves: the others serve.
            met = first.meet_nodes(Meet::Enough).await;
        }
        met?;
        Ok(Self { first })
    }

    /// What speaks to the nodes of the newest roster. If some have changed, it is found while the others serve on.
    pub(crate) fn inner(&self) -> &Arc<Inner> {
        self.first.latest()
    }

    /// The verified roster; a later one once the cluster's nodes have changed.
    #[must_use]
    pub fn roster(&self) -> &Roster {
        &self.inner().net.roster
    }

    /// All rosters that it has verified, for [`Client::connect`].
    #[must_use]
    pub fn rosters(&self) -> Bytes {
        self.inner().net.rosters.encoded()
    }

    /// The cluster's time, ms since 1970, as [`Client::status`] last heard it; before that, this machine's.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.inner().clock.now_ms()
    }

    /// Asks the nodes for the cluster's time, without waiting for silent ones, and returns [`Client::now_ms`].
    pub async fn ask_the_time(&self) -> u64 {
        let inner = self.inner();
        inner.ask_the_time().await;
        inner.clock.now_ms()
    }

    /// As whom the nodes let this job in, if it came with its platform's token.
    #[must_use]
    pub fn login(&self) -> Option<v1::LoginReply> {
        let inner = self.inner();
        let login = inner.net.login.lock().unwrap_or_else(PoisonError::into_inner);
        login.clone()
    }

    /// This client's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.inner().net.identity
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("cluster", &self.first.net.roster.cluster)
            .field("identity", &self.first.net.identity)
            .finish_non_exhaustive()
    }
}

/// When a client has met nodes enough.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meet {
    /// t of them.
    Enough,
    /// The same, or one shows a later roster: nodes that have left would not answer.
    UntilChanged,
}

impl Inner {
    fn new(rosters: Rosters, identity: Arc<Identity>, options: Options, endpoint: Endpoint) -> Result<Self, Error> {
        let roster = rosters.newest().clone();
        let unusable = |what: String| Error::new(Code::NotTheNode, "the roster cannot be used").because(what);
        let epochs = Epochs::of(&rosters).map_err(|bad| unusable(bad.to_string()))?;
        let sealing_key = |node: &symbolon_wire::roster::Node| {
            let key = SealingPublicKey::parse(&node.sealing_key);
            key.map(|key| (node.index, key))
                .map_err(|bad| unusable(format!("node {}: {bad}", node.index)))
        };
        let sealing_keys = roster.nodes.iter().map(sealing_key).collect::<Result<_, _>>()?;
        let members = roster.nodes.clone();
        let spares = Spares::new(&options);
        let net = Arc::new(Net {
            roster,
            rosters,
            identity,
            dialer: Dialer::default(),
            options,
            fallback: endpoint.hosts().to_vec(),
            started: tokio::time::Instant::now(),
            login: Mutex::default(),
            has_changed: AtomicBool::new(false),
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
            sessions: Sessions::default(),
            paths: Paths::default(),
            commands: Semaphore::new(COMMANDS_BYTES_MAX),
            questions: Questions::default(),
            spares,
            endpoint,
            next: OnceLock::new(),
            following: tokio::sync::Mutex::default(),
        })
    }

    /// What speaks to the nodes of the newest roster, as far as that is known. If some have changed, it is found in the background.
    pub(crate) fn latest(self: &Arc<Self>) -> &Arc<Self> {
        let now = self.last();
        if now.net.has_changed.load(Ordering::Acquire)
            && now.following.try_lock().is_ok()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let now = Arc::clone(now);
            runtime.spawn(async move { now.moved_on().await });
        }
        now
    }

    fn last(self: &Arc<Self>) -> &Arc<Self> {
        let mut now = self;
        while let Some(next) = now.next.get() {
            now = next;
        }
        now
    }

    /// What speaks to the nodes of a later roster, once a node has shown one.
    pub(crate) async fn moved_on(self: &Arc<Self>) -> Option<Arc<Self>> {
        let _one_finds_it = self.following.lock().await;
        if self.next.get().is_none() && self.net.has_changed.load(Ordering::Acquire) {
            if let Some(next) = self.follow().await {
                // Only the task that holds the lock sets it.
                let _ = self.next.set(next);
            }
            // A node that does not prove its roster changes nothing.
            self.net.has_changed.store(false, Ordering::Release);
        }
        self.next.get().map(|next| Arc::clone(next.last()))
    }

    /// On what to try a failed call once more: the cluster's nodes have changed meanwhile, or begin anew at this moment.
    pub(crate) async fn once_more(self: &Arc<Self>, error: &Error, until: tokio::time::Instant) -> Option<Arc<Self>> {
        let is_passing = matches!(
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
        if !is_passing || tokio::time::Instant::now() >= until {
            return None;
        }
        loop {
            if error.code == Code::EpochChanged {
                self.net.has_changed.store(true, Ordering::Release);
            }
            match self.moved_on().await {
                Some(next) => return Some(next),
                // Nodes show the new roster a moment after it has come into force.
                None if error.code == Code::EpochChanged && tokio::time::Instant::now() < until => {
                    tokio::time::sleep(BEGINS_PAUSE).await;
                }
                None => break,
            }
        }
        let begins = self.nodes.iter().any(|node| node.begins());
        if begins {
            tokio::time::sleep(BEGINS_PAUSE).await;
        }
        begins.then(|| Arc::clone(self))
    }

    /// Asks again while the cluster's nodes change.
    pub(crate) async fn lasting<T, F>(self: &Arc<Self>, ask: impl Fn(Arc<Self>) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let until = tokio::time::Instant::now() + self.net.options.within(LEADERLESS_WITHIN);
        let mut inner = Arc::clone(self);
        loop {
            match ask(Arc::clone(&inner)).await {
                Err(error) => match inner.once_more(&error, until).await {
                    Some(next) => inner = next,
                    None => return Err(error),
                },
                answered => return answered,
            }
        }
    }

    /// Connects to the nodes of a later roster, if there is one.
    async fn follow(&self) -> Option<Arc<Self>> {
        let options = &self.net.options;
        // The hosts that the address names may have left long ago.
        let members = self.net.roster.nodes.iter().map(|node| node.address.clone());
        let hosts: Vec<String> = self.endpoint.hosts().iter().cloned().chain(members).collect();
        let known = Some(self.net.roster.version);
        let newest = fetch_roster(&hosts, self.endpoint.genesis(), options, ALPN_CLIENT, known)
            .await
            .ok()?;
        let next = Self::new(
            newest,
            Arc::clone(&self.net.identity),
            options.clone(),
            self.endpoint.clone(),
        )
        .ok()?;
        next.meet_nodes(Meet::Enough).await.ok()?;
        Some(Arc::new(next))
    }

    /// Opens connections to all nodes. Returns as soon as t are open, or with fewer when the others take too long.
    async fn meet_nodes(&self, until: Meet) -> Result<(), Error> {
        let patience = tokio::time::Instant::now() + self.net.options.within(self.net.options.connect_timeout);
        let mut dialling = JoinSet::new();
        for node in &self.nodes {
            let node = node.clone();
            dialling.spawn(async move { node.live().await.map(|_| ()) });
        }
        let (mut met, mut errors) = (0, Vec::new());
        loop {
            let joined = match met {
                0 => dialling.join_next().await,
                // The remaining nodes may be down; a caller that needs them waits for them again.
                _ => match tokio::time::timeout_at(patience, dialling.join_next()).await {
                    Ok(joined) => joined,
                    Err(_) => break,
                },
            };
            let Some(joined) = joined else { break };
            match joined {
                Ok(Ok(())) => met += 1,
                Ok(Err(error)) => errors.push(error),
                Err(aborted) => errors.push(Error::new(Code::Internal, aborted.to_string())),
            }
            let has_changed = || self.net.has_changed.load(Ordering::Acquire);
            if met >= self.threshold() || (until == Meet::UntilChanged && has_changed()) {
                break;
            }
        }
        match met {
            0 => Err(nobody(errors)),
            _ => Ok(()),
        }
    }

    /// The threshold t.
    pub(crate) fn threshold(&self) -> usize {
        usize::from(self.net.roster.threshold)
    }

    /// How many refusals make t answers impossible: n − t + 1.
    pub(crate) fn blocking(&self) -> usize {
        self.nodes.len() - self.threshold() + 1
    }

    /// Nodes to ask, nearest first, without those `excluded`. Missing connections are opened in the background.
    pub(crate) fn ranked(&self, excluded: &[u16]) -> Vec<Arc<Node>> {
        let asked = self.nodes.iter().filter(|node| !excluded.contains(&node.index));
        let mut ranked: Vec<_> = asked.map(|node| (node.rank(), node)).collect();
        ranked.sort_by_key(|(rank, node)| (*rank, node.index));
        let ranked = ranked.into_iter().map(|(_, node)| node);
        ranked.inspect(|node| node.reconnect()).cloned().collect()
    }

    pub(crate) fn node(&self, index: u16) -> Option<Arc<Node>> {
        self.nodes.iter().find(|node| node.index == index).cloned()
    }
}

/// Asks the hosts of `endpoint` for the cluster's rosters, and verifies them from its genesis hash. With `after`, only rosters
/// that end with a higher version count. No identity is needed.
///
/// # Errors
/// [`Code::Unreachable`], [`Code::Sealed`], or [`Code::NotTheNode`] if no host shows such rosters.
pub async fn later_rosters(endpoint: &Endpoint, after: Option<u64>, options: &Options) -> Result<Rosters, Error> {
    fetch_roster(endpoint.hosts(), endpoint.genesis(), options, ALPN_CLIENT, after).await
}

/// Fetches the rosters with a throwaway key, from the first host that proves them from the pinned one on, and if one is
/// `known`, a newer one.
pub(crate) async fn fetch_roster(
    hosts: &[String],
    genesis: &Hash,
    options: &Options,
    protocol: &'static [u8],
    known: Option<u64>,
) -> Result<Rosters, Error> {
    let throwaway = Identity::generate(THROWAWAY, &mut random::rng());
    let throwaway = Arc::new(throwaway.map_err(|bad| Error::new(Code::Internal, bad.to_string()))?);
    let dialer = Arc::new(Dialer::speaking(protocol));
    let mut asking = JoinSet::new();
    for host in hosts {
        let (host, throwaway, dialer) = (host.clone(), throwaway.clone(), dialer.clone());
        let (pinned, within): (Hash, _) = (*genesis, options.within(options.connect_timeout));
        asking.spawn(async move {
            // No node has index 0: any may answer.
            let linked = link::connect(&dialer, &host, 0, &throwaway, None, within).await;
            let linked = linked.map_err(|error| Error::new(error.code(), error.to_string()))?;
            let followed = follow(&linked, &pinned, within).await;
            let newer = followed.and_then(|rosters| match known {
                Some(known) if rosters.newest().version <= known => Err("it knows no newer roster".to_owned()),
                _ => Ok(rosters),
            });
            newer.map_err(|why| Error::new(Code::NotTheNode, format!("{host}: {why}")))
        });
    }
    let mut errors = Vec::new();
    while let Some(joined) = asking.join_next().await {
        match joined {
            Ok(Ok(rosters)) => return Ok(rosters),
            Ok(Err(error)) => errors.push(error),
            Err(aborted) => errors.push(Error::new(Code::Internal, aborted.to_string())),
        }
    }
    Err(nobody(errors))
}

/// The error when no node can be used. A server that could not prove its identity outweighs one that is unreachable.
pub(crate) fn nobody(mut errors: Vec<Error>) -> Error {
    let of = |code: Code| errors.iter().find(|error| error.code == code).map(|error| error.code);
    let other = || {
        errors
            .iter()
            .map(|error| error.code)
            .find(|code| *code != Code::Unreachable)
    };
    let code = of(Code::NotTheNode).or_else(other).unwrap_or(Code::Unreachable);
    // All nodes may say the same, about this client's token or key.
    if let [first, others @ ..] = errors.as_slice()
        && !matches!(code, Code::NotTheNode | Code::Unreachable)
        && others.iter().all(|other| other.message == first.message)
    {
        return first.clone();
    }
    let (what, next) = match code {
        Code::NotTheNode => (
            "the server at this address does not prove to be a node of this cluster",
            "stop here, and compare the genesis hash of the address with your operators' one",
        ),
        Code::Unreachable => (
            "no node can be reached: the cluster does not run, or the network does not lead there",
            "start its nodes, or check address and network (QUIC is UDP): symbolon doctor",
        ),
        Code::ClockApart => (
            "the clock of this machine and those of the nodes are far apart",
            "compare `date -u` with a clock that you trust, and set the one that is wrong",
        ),
        Code::Sealed => (
            "the nodes are sealed: since their start they wait for the operators",
            "each operator: symbolon ceremony unseal",
        ),
        _ => ("no node can be used", "symbolon doctor"),
    };
    let culprits = errors
        .iter_mut()
        .flat_map(|error| std::mem::take(&mut error.culprits))
        .collect();
    let mut told = Error::new(code, what);
    told.because = errors.iter().map(|error| error.in_one_line()).collect();
    // Nodes fail in any order; sorted reasons are easier to compare with those of an earlier attempt.
    told.because.sort_unstable();
    told.culprits = culprits;
    told.next(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn silent(host: &str) -> Error {
        Error::new(Code::Unreachable, format!("{host} does not answer within 2000 ms"))
    }

    #[test]
    fn when_nobody_answers_every_address_is_named_with_its_cause() {
        let error = nobody(vec![silent("b:1"), silent("a:1")]);
        assert_eq!(error.code, Code::Unreachable);
        assert_eq!(
            error.because,
            [
                "a:1 does not answer within 2000 ms",
                "b:1 does not answer within 2000 ms"
            ]
        );
        assert!(error.message.contains("the cluster does not run"), "{error}");
    }

    #[test]
    fn somebody_who_proves_another_genesis_is_told_apart_from_nobody() {
        let error = nobody(vec![
            silent("a:1"),
            Error::new(Code::NotTheNode, "b:1: another genesis"),
        ]);
        assert_eq!(error.code, Code::NotTheNode);
        assert!(error.message.contains("does not prove"), "{error}");
        assert!(
            error.next.as_deref().is_some_and(|next| next.contains("genesis")),
            "{error}"
        );
    }
}
