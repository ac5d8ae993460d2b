//! The signing keys of the OIDC issuers whose tokens jobs log in with. This node fetches them and reports them through
//! the log. A key is trusted while t nodes report it (`node/state/src/issuers.rs`).

use crate::machine::ViewAdapter;
use crate::member::Member;
use crate::submit;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use symbolon_logins::keys::{self, KeySetError};
use symbolon_state::entry::Kind;
use symbolon_state::issuers::{self, Issuer};
use symbolon_state::levels;
use symbolon_wire::v1;
use tokio::sync::Notify;

/// How often the signing keys of OIDC issuers are fetched, in milliseconds. Issuers publish a new key hours before they
/// use it.
const FETCH_INTERVAL_MS: u64 = 5 * 60 * 1000;
/// The minimum interval between fetches after a failure, or when OIDC tokens name unknown keys. It is shorter than the
/// time that a login waits for a new key.
const REFETCH_INTERVAL_MS: u64 = 5 * 1000;
/// How long an OIDC issuer's signing key stays trusted after the issuer stops publishing it. The last OIDC tokens
/// signed with the key are still valid, and some issuers publish only part of their keys at a time.
const KEY_GRACE_PERIOD_MS: u64 = 10 * 60 * 1000;
/// For how long after its restore a node assumes that the keys which it has reported may be those of its backup.
const RECENT_RESTORE_MS: u64 = 24 * 60 * 60 * 1000;
/// How often the node checks whether it is time to fetch an OIDC issuer's signing keys.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A source of the key sets that OIDC issuers publish. The process that does the fetching holds no fragments.
pub trait IssuerKeySource: Send + Sync + 'static {
    /// Fetches the key set of the issuer at `url`. If `allow_private` is set, its host may be on a private network.
    fn fetch_keys<'a>(&'a self, url: &'a str, allow_private: bool) -> BoxFuture<'a, Result<Bytes, String>>;
}

/// An [`IssuerKeySource`] that fetches nothing, for nodes whose operators supply the OIDC issuers' signing keys.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoIssuerKeySource;

impl IssuerKeySource for NoIssuerKeySource {
    fn fetch_keys<'a>(&'a self, _: &'a str, _: bool) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(std::future::ready(Err("this node fetches no keys".to_owned())))
    }
}

/// The state of the task that fetches the keys of OIDC issuers.
pub(crate) struct IssuerKeyFetcher {
    source: Arc<dyn IssuerKeySource>,
    issuers: Mutex<HashMap<Bytes, IssuerState>>,
    fetch_requested: Notify,
    /// How old the node's state was when it started, in milliseconds.
    downtime_ms: u64,
}

/// The progress of fetching one OIDC issuer's signing keys during this boot. Times are milliseconds since the machine
/// booted.
#[derive(Default)]
struct IssuerState {
    /// Whether a task is fetching the issuer's keys now.
    is_fetching: bool,
    last_fetch_ms: Option<u64>,
    last_success_ms: Option<u64>,
    /// The error of the last fetch, if it failed.
    fault: Option<v1::PlatformFault>,
    /// Whether an early fetch is pending, because an OIDC token named a key that is not trusted yet.
    fetch_requested: bool,
    /// The time of the last fetch that was caused by an OIDC token with an untrusted key.
    last_requested_fetch_ms: Option<u64>,
    /// The OIDC issuer's public signing keys, each with the time at which this node last saw it in the issuer's
    /// published key set.
    keys: Vec<(v1::IssuerKey, u64)>,
}

impl IssuerState {
    fn is_due(&self, now_ms: u64) -> bool {
        let has_elapsed = |then: Option<u64>, every| then.is_none_or(|then| now_ms.saturating_sub(then) >= every);
        has_elapsed(
            self.last_fetch_ms,
            if self.fault.is_some() {
                REFETCH_INTERVAL_MS
            } else {
                FETCH_INTERVAL_MS
            },
        ) || self.fetch_requested && has_elapsed(self.last_requested_fetch_ms, REFETCH_INTERVAL_MS)
    }

    /// Merges the keys that the OIDC issuer currently publishes with those seen earlier. Returns the keys that this
    /// node should report in the replicated log.
    fn merge(&mut self, published: Vec<v1::IssuerKey>, now_ms: u64) -> Vec<v1::IssuerKey> {
        self.last_success_ms = Some(now_ms);
        self.keys
            .retain(|(key, at_ms)| !published.contains(key) && now_ms.saturating_sub(*at_ms) < KEY_GRACE_PERIOD_MS);
        self.keys.extend(published.into_iter().map(|key| (key, now_ms)));
        self.keys
            .sort_unstable_by(|(left, _), (right, _)| (&left.id, &left.jwk).cmp(&(&right.id, &right.jwk)));
        // Keep only the newest keys if an issuer rotates them very often.
        while self.keys.len() > symbolon_wire::limits::ISSUER_KEYS_MAX {
            let oldest = self.keys.iter().enumerate().min_by_key(|(_, (_, at_ms))| *at_ms);
            let Some((oldest, _)) = oldest else { break };
            self.keys.remove(oldest);
        }
        self.keys.iter().map(|(key, _)| key.clone()).collect()
    }

    /// Returns the keys to report after a failed fetch. A key that the issuer was seen to withdraw still expires.
    fn remaining_keys(&self, now_ms: u64) -> Option<Vec<v1::IssuerKey>> {
        let since_ms = self.last_success_ms?.min(now_ms.saturating_sub(KEY_GRACE_PERIOD_MS));
        let remaining = self.keys.iter().filter(|(_, at_ms)| *at_ms >= since_ms);
        Some(remaining.map(|(key, _)| key.clone()).collect())
    }
}

impl IssuerKeyFetcher {
    pub(crate) fn new(source: Arc<dyn IssuerKeySource>, downtime_ms: u64) -> Self {
        Self {
            source,
            downtime_ms,
            issuers: Mutex::default(),
            fetch_requested: Notify::new(),
        }
    }

    /// Returns the errors of the issuers whose keys this node cannot fetch.
    pub(crate) fn faults(&self) -> Vec<v1::PlatformFault> {
        let states = self.issuers.lock();
        let mut faults: Vec<v1::PlatformFault> = states.values().filter_map(|state| state.fault.clone()).collect();
        faults.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        faults
    }

    /// Requests an early fetch of this issuer's signing keys, because an OIDC token names one that is not trusted yet.
    pub(crate) fn request_fetch(&self, issuer: &Bytes) {
        self.issuers.lock().entry(issuer.clone()).or_default().fetch_requested = true;
        self.fetch_requested.notify_one();
    }
}

/// Fetches the signing keys of OIDC issuers and reports them in the replicated log, for as long as the node runs.
pub(crate) async fn work(member: Arc<Member>) {
    loop {
        // Whatever wakes the task, keys are fetched only when they are due.
        let _ = tokio::time::timeout(POLL_INTERVAL, member.key_fetcher.fetch_requested.notified()).await;
        if member.published.load().feature_level < levels::LOGINS || member.serving_state().rejection_code().is_some() {
            continue;
        }
        let all_issuers = {
            let reader = member.store.reader();
            issuers::all(&ViewAdapter::new(&reader))
        };
        let all_issuers = match all_issuers {
            Ok(all_issuers) => all_issuers,
            Err(fault) => {
                tracing::error!(%fault, "failed to read the OIDC issuers");
                continue;
            }
        };
        let fetched_issuers: Vec<Issuer> = all_issuers
            .into_iter()
            .filter(|issuer| !issuer.removed && issuer.config.fetched)
            .collect();
        member
            .key_fetcher
            .issuers
            .lock()
            .retain(|id, _| fetched_issuers.iter().any(|issuer| issuer.config.id == *id));
        for issuer in fetched_issuers {
            // An issuer that does not answer must not delay the others.
            let member = Arc::clone(&member);
            member
                .tasks
                .clone()
                .spawn(async move { refresh_issuer(&member, &issuer).await });
        }
    }
}

/// Fetches the signing keys of one OIDC issuer if a refresh is due. Reports them to the cluster if they differ from the
/// keys that this node last reported.
async fn refresh_issuer(member: &Arc<Member>, issuer: &Issuer) {
    let key_fetcher = &member.key_fetcher;
    let id = &issuer.config.id;
    let was_just_restored = member
        .restore
        .status()
        .is_some_and(|restore| member.host.wall_ms().saturating_sub(restore.restored_ms) < RECENT_RESTORE_MS);
    {
        let mut states = key_fetcher.issuers.lock();
        let state = states.entry(id.clone()).or_insert_with(|| IssuerState {
            // The keys that an earlier boot reported stay trusted for the grace period. For those of a backup or a
            // disk snapshot, that may have ended long ago.
            keys: issuer
                .keys_reported_by(member.node)
                .into_iter()
                .filter(|_| !was_just_restored && key_fetcher.downtime_ms < KEY_GRACE_PERIOD_MS)
                .map(|key| (key, member.host.boot_ms()))
                .collect(),
            ..IssuerState::default()
        });
        if state.is_fetching || !state.is_due(member.host.boot_ms()) {
            return;
        }
        state.is_fetching = true;
        state.last_fetch_ms = Some(member.host.boot_ms());
        if std::mem::take(&mut state.fetch_requested) {
            state.last_requested_fetch_ms = state.last_fetch_ms;
        }
    }
    let published = key_fetcher
        .source
        .fetch_keys(&issuer.config.url, issuer.config.inner)
        .await;
    let published = published.and_then(|set| match keys::parse_key_set(&set) {
        // The issuer has withdrawn all of its keys.
        Err(KeySetError::NoUsableKeys(0)) => Ok(Vec::new()),
        result => result.map_err(|error| error.to_string()),
    });
    let fault = published.as_ref().err().map(|reason| fetch_fault(issuer, reason));
    let keys = {
        let mut states = key_fetcher.issuers.lock();
        let Some(state) = states.get_mut(id) else { return };
        state.is_fetching = false;
        let has_recovered = fault.is_none() && state.fault.is_some();
        state.fault = fault;
        if has_recovered {
            tracing::info!(platform = issuer.config.name, "its keys can be fetched again");
        }
        match published {
            Ok(published) => state.merge(published, member.host.boot_ms()),
            Err(why) => {
                tracing::warn!(
                    platform = issuer.config.name,
                    why,
                    "its keys cannot be fetched; the known keys remain valid"
                );
                let Some(keys) = state.remaining_keys(member.host.boot_ms()) else {
                    return;
                };
                keys
            }
        }
    };
    if keys != issuer.keys_reported_by(member.node) {
        report_keys(member, issuer, keys).await;
    }
}

fn fetch_fault(issuer: &Issuer, reason: &str) -> v1::PlatformFault {
    v1::PlatformFault {
        name: issuer.config.name.clone(),
        why: reason.to_owned(),
    }
}

/// Signs this node's report of the `keys` that an OIDC issuer currently publishes, and proposes the report for the
/// replicated log.
async fn report_keys(member: &Arc<Member>, issuer: &Issuer, keys: Vec<v1::IssuerKey>) {
    let signer = &member.boot.signer;
    let Ok(signature) = member
        .boot
        .signing
        .sign(&signer.issuer_keys(&issuer.config.id, issuer.revision, &keys))
    else {
        return tracing::error!("failed to sign an issuer's keys");
    };
    let message = v1::IssuerKeys {
        node: member.node.into(),
        boot_counter: signer.boot_counter,
        issuer: issuer.config.id.clone(),
        revision: issuer.revision,
        keys,
        signature: Bytes::copy_from_slice(&signature),
    };
    if let Err(rejection) = submit::propose(member, Kind::IssuerKeys, message.encode_to_vec().into()).await {
        tracing::warn!(
            platform = issuer.config.name,
            why = rejection.message,
            "failed to report the issuer's keys"
        );
        // The next fetch reports them.
        if let Some(state) = member.key_fetcher.issuers.lock().get_mut(&issuer.config.id) {
            state.fault = Some(fetch_fault(issuer, &rejection.message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(id: &str) -> v1::IssuerKey {
        v1::IssuerKey {
            id: id.to_owned(),
            jwk: String::new(),
        }
    }

    #[test]
    fn only_a_withdrawn_key_expires_while_its_issuer_is_unreachable() {
        let mut state = IssuerState::default();
        assert_eq!(state.remaining_keys(0), None);
        state.merge(vec![key("a")], 0);
        state.merge(vec![key("b")], 60_000);
        assert_eq!(state.remaining_keys(120_000).unwrap(), [key("a"), key("b")]);
        assert_eq!(state.remaining_keys(10 * KEY_GRACE_PERIOD_MS).unwrap(), [key("b")]);
    }

    #[test]
    fn a_key_that_a_platform_shows_no_more_counts_on_for_ten_minutes() {
        let mut state = IssuerState::default();
        assert_eq!(state.merge(vec![key("a")], 0), [key("a")]);
        assert_eq!(state.merge(vec![key("b")], 60_000), [key("a"), key("b")]);
        assert_eq!(
            state.merge(vec![key("b")], KEY_GRACE_PERIOD_MS - 1),
            [key("a"), key("b")]
        );
        assert_eq!(state.merge(vec![key("b")], KEY_GRACE_PERIOD_MS), [key("b")]);
        // If an issuer publishes its keys alternately, both stay trusted.
        assert_eq!(
            state.merge(vec![key("a")], KEY_GRACE_PERIOD_MS + 1),
            [key("a"), key("b")]
        );
    }

    #[test]
    fn an_unknown_key_is_looked_for_soon_but_not_with_each_token() {
        let mut state = IssuerState {
            last_fetch_ms: Some(1_000),
            ..IssuerState::default()
        };
        assert!(!state.is_due(1_001));
        state.fetch_requested = true;
        assert!(state.is_due(1_001));
        state.last_requested_fetch_ms = Some(1_001);
        assert!(!state.is_due(1_000 + REFETCH_INTERVAL_MS));
        assert!(state.is_due(1_001 + REFETCH_INTERVAL_MS));
        state.fetch_requested = false;
        assert!(!state.is_due(999 + FETCH_INTERVAL_MS));
        assert!(state.is_due(1_000 + FETCH_INTERVAL_MS));
    }
}
