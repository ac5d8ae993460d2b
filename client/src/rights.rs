//! Approvals, and notifications that a client's permissions have changed. A notification only says when to ask again,
//! so it is enough that one node sends it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use symbolon_wire::path::Path;
use symbolon_wire::rights::ACT_FOR;
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, v1};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::client::Client;
use crate::error::Error;
use crate::limits::OTHERS_WITHIN;
use crate::node::Failure;
use crate::query::{ask, encode};
use crate::resolve::Intent;
use crate::submit::Submitted;

/// How long a node may hold a long-poll request for permission changes before it answers, in ms.
const WAIT_MS: u32 = 20_000;
/// The average interval between polls of one node for permission changes, once [`BURST`] quick polls are used up. The
/// limit prevents a lying node from keeping clients busy.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of polls for permission changes that the client may send one node in quick succession, before it slows
/// down.
const BURST: u32 = 20;
/// The maximum random delay before a client acts on a notification that its permissions have changed. It prevents
/// thousands of clients from reading at the same moment.
const JITTER_MAX: Duration = Duration::from_millis(200);

/// A subscription that reports when a client's permissions may have changed. Dropping the last clone stops its
/// requests.
#[derive(Debug, Clone)]
pub struct Rights(pub(crate) watch::Receiver<()>);

impl Rights {
    /// Waits until the client's permissions may have changed since the last call, or since the subscription began, but
    /// no longer than `at_most`. Nodes of earlier builds send no notifications.
    pub async fn changed(&mut self, at_most: Duration) {
        let deadline = Instant::now() + at_most;
        match timeout(at_most, self.0.changed()).await {
            Ok(Ok(())) => sleep(JITTER_MAX.mul_f64(rand::random())).await,
            Ok(Err(_)) | Err(_) => sleep_until(deadline).await,
        }
        self.0.mark_unchanged();
    }

    /// Waits until the client's permissions may have changed, without a time limit and without a random delay.
    pub async fn next_change(&mut self) {
        if self.0.changed().await.is_err() {
            // The senders run for as long as this subscription exists.
            std::future::pending::<()>().await;
        }
    }
}

impl Client {
    /// Subscribes to changes of this client's permissions: policies, approvals and suspensions, including their expiry.
    pub async fn rights(&self) -> Rights {
        self.subscribe(false).await
    }

    /// Subscribes to changes of this client's permissions, and to the events that concern approvers and auditors:
    /// requests that were denied for lack of an approval, flagged access decisions, and signed changes.
    pub async fn news(&self) -> Rights {
        self.subscribe(true).await
    }

    async fn subscribe(&self, include_news: bool) -> Rights {
        let positions = 0..self.roster().nodes.len();
        let initial_request = v1::RightsRequest {
            news: include_news,
            ..v1::RightsRequest::default()
        };
        let mut requests: FuturesUnordered<_> = positions
            .clone()
            .map(|position| self.fetch_change_marker(position, initial_request.clone()))
            .collect();
        // If this request has failed, the first answer of each node counts as a change.
        let initial_marker = requests.next().await.and_then(Result::ok).unwrap_or_default();
        let (notify, receiver) = watch::channel(());
        for position in positions {
            let client = self.clone();
            let notify = notify.clone();
            let request = v1::RightsRequest {
                known: initial_marker.clone(),
                wait_ms: WAIT_MS,
                news: include_news,
            };
            tokio::spawn(async move {
                tokio::select! { () = notify.closed() => {}, () = client.poll_for_changes(position, request, &notify) => {} }
            });
        }
        Rights(receiver)
    }

    async fn poll_for_changes(&self, position: usize, mut request: v1::RightsRequest, notify: &watch::Sender<()>) {
        let mut budget_used_until = Instant::now();
        loop {
            let (marker, pause) = match self.fetch_change_marker(position, request.clone()).await {
                Ok(marker) => (marker, Duration::ZERO),
                Err(error) if error.code == Code::UnknownKey => (Bytes::new(), 2 * POLL_INTERVAL),
                Err(error) if matches!(error.code, Code::Malformed | Code::UnknownVersion | Code::Overloaded) => {
                    (request.known.clone(), POLL_INTERVAL * BURST)
                }
                Err(_) => (request.known.clone(), POLL_INTERVAL),
            };
            if marker != request.known {
                request.known = marker;
                notify.send_replace(());
            }
            budget_used_until = budget_used_until.max(Instant::now()) + POLL_INTERVAL;
            sleep(pause.max(budget_used_until.saturating_duration_since(Instant::now() + POLL_INTERVAL * BURST))).await;
        }
    }

    /// Fetches an opaque value that changes whenever this client's permissions change. It is the `known` field in the
    /// reply of the node at `position` in the newest roster.
    async fn fetch_change_marker(&self, position: usize, request: v1::RightsRequest) -> Result<Bytes, Error> {
        let inner = self.inner();
        let node = inner
            .nodes
            .get(position)
            .ok_or_else(|| Error::new(Code::Unreachable, "the node has left"))?;
        let time_limit = inner.net.options.request_timeout + Duration::from_millis(request.wait_ms.into());
        let reply = ask::<v1::RightsReply>(node.clone(), encode(Kind::Rights(request)), time_limit).await;
        Ok(reply.map_err(Failure::into_error)?.known)
    }

    /// Checks whether this client is allowed to make `change` to the secret at `path`, without making the change.
    /// `purpose` is the reason that approvers see.
    ///
    /// # Errors
    /// [`Code::ApprovalMissing`], [`Code::Denied`]; node errors as for [`Client::get`].
    pub async fn may(&self, change: Intent, path: &str, purpose: &str) -> Result<(), Error> {
        let path = Path::parse(path).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        self.inner()
            .resolve_with_purpose(&path, change, purpose)
            .await
            .map(drop)
    }

    /// Returns the access requests that were denied for lack of an approval, and that this client may approve. They are
    /// collected from all nodes. A dishonest node can add only requests that any agent could have made anyway.
    ///
    /// # Errors
    /// The error of one node, if none answers.
    pub async fn attempts(&self) -> Result<Vec<v1::Attempt>, Error> {
        let inner = self.inner();
        let ask = |node| inner.ask_node::<v1::AttemptsReply>(node, Kind::Attempts(v1::AttemptsRequest {}));
        let mut requests: FuturesUnordered<_> = self.roster().indices().into_iter().map(ask).collect();
        let mut attempts = BTreeMap::new();
        let mut reply_count = 0;
        let mut first_error = None;
        loop {
            // Any t nodes include one that has refused the attempt.
            let time_limit = if reply_count < inner.threshold() {
                2 * inner.net.options.request_timeout
            } else {
                OTHERS_WITHIN
            };
            match timeout(time_limit, requests.next()).await {
                Ok(Some(Ok(reply))) => {
                    reply_count += 1;
                    // Nobody can request a consent, so only a lying node would report such a request.
                    for attempt in reply.attempts.into_iter().filter(|attempt| attempt.action != ACT_FOR) {
                        attempts
                            .entry((attempt.holder.clone(), attempt.action.clone(), attempt.path.clone()))
                            .or_insert(attempt);
                    }
                }
                Ok(Some(Err(error))) => first_error = first_error.or(Some(error)),
                Ok(None) | Err(_) => {
                    return first_error
                        .filter(|_| reply_count == 0)
                        .map_or_else(|| Ok(attempts.into_values().collect()), Err);
                }
            }
        }
    }

    /// Returns the principals whose name is `name` or has `name` as its last part, with their approvals. If `name` is
    /// empty, returns all principals that have approvals.
    ///
    /// # Errors
    /// [`Code::Denied`] if a program asks about others; node errors as for [`Client::get`].
    pub async fn holders(&self, name: &str) -> Result<Vec<v1::Holder>, Error> {
        let build_request = |_, min_index| {
            Kind::Holders(v1::HoldersRequest {
                name: name.to_owned(),
                min_index,
            })
        };
        let reply: v1::HoldersReply = self.inner().ask_quorum("show approvals", build_request).await?;
        Ok(reply.holders)
    }

    /// Approves or denies access, or withdraws an approval.
    ///
    /// # Errors
    /// The recorded refusal: [`Code::Conflict`] if `previous` is not the holder's revision any more.
    pub async fn approve(&self, decision: v1::ApproveAccess) -> Result<Submitted, Error> {
        self.inner()
            .sign_and_submit("approve", Payload::Approve(decision))
            .await
    }

    /// Suspends the agent with the full name `holder` for at most an hour. The caller needs the policy action `suspend`.
    ///
    /// # Errors
    /// [`Code::Denied`] if no policy permits it, or if the caller has suspended five other agents within an hour.
    pub async fn suspend(&self, holder: &str, minutes: u64, reason: &str) -> Result<Submitted, Error> {
        let suspension = Payload::SuspendByPolicy(v1::SuspendByPolicy {
            holder: holder.to_owned(),
            minutes,
            reason: reason.to_owned(),
        });
        self.inner().sign_and_submit("suspend", suspension).await
    }
}
