//! Approvals, and notifications that a client's permissions have changed. A notification only says when to ask again,
//! so it is enough that one node sends it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use symbolon_wire::path::Path;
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

/// How long a node may hold a request before it answers, in ms.
const WAIT_MS: u32 = 20_000;
/// The average interval between requests to one node after a burst, so that a lying node cannot keep programs busy.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of requests that one node may get in quick succession before they are paced.
const BURST: u32 = 20;
/// Programs act on a notification at a random moment within this time, so that thousands do not read at the same
/// moment.
const JITTER_MAX: Duration = Duration::from_millis(200);

/// A subscription that reports when a client's permissions may have changed. Dropping the last clone stops its
/// requests.
#[derive(Debug, Clone)]
pub struct Rights(watch::Receiver<()>);

impl Rights {
    /// Waits at most `at_most` for a notification since the last call, or since the subscription began. Nodes of
    /// earlier builds send none.
    pub async fn changed(&mut self, at_most: Duration) {
        let until = Instant::now() + at_most;
        match timeout(at_most, self.0.changed()).await {
            Ok(Ok(())) => sleep(JITTER_MAX.mul_f64(rand::random())).await,
            Ok(Err(_)) | Err(_) => sleep_until(until).await,
        }
        self.0.mark_unchanged();
    }
}

impl Client {
    /// Subscribes to changes of this client's permissions: policies, approvals and suspensions, including their expiry.
    pub async fn rights(&self) -> Rights {
        self.listen(false).await
    }

    /// Subscribes like [`Client::rights`], for approvers and auditors, who are also notified of new attempts, flagged
    /// decisions and signed changes.
    pub async fn news(&self) -> Rights {
        self.listen(true).await
    }

    async fn listen(&self, news: bool) -> Rights {
        let positions = 0..self.roster().nodes.len();
        let first = v1::RightsRequest {
            news,
            ..v1::RightsRequest::default()
        };
        let mut requests: FuturesUnordered<_> = positions
            .clone()
            .map(|position| self.fetch_known(position, first.clone()))
            .collect();
        // If this request has failed, the first answer of each node counts as a change.
        let known = requests.next().await.and_then(Result::ok).unwrap_or_default();
        let (notify, receiver) = watch::channel(());
        for position in positions {
            let client = self.clone();
            let notify = notify.clone();
            let request = v1::RightsRequest {
                known: known.clone(),
                wait_ms: WAIT_MS,
                news,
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
            let (known, pause) = match self.fetch_known(position, request.clone()).await {
                Ok(known) => (known, Duration::ZERO),
                Err(error) if error.code == Code::UnknownKey => (Bytes::new(), 2 * POLL_INTERVAL),
                Err(error) if matches!(error.code, Code::Malformed | Code::UnknownVersion | Code::Overloaded) => {
                    (request.known.clone(), POLL_INTERVAL * BURST)
                }
                Err(_) => (request.known.clone(), POLL_INTERVAL),
            };
            if known != request.known {
                request.known = known;
                notify.send_replace(());
            }
            budget_used_until = budget_used_until.max(Instant::now()) + POLL_INTERVAL;
            sleep(pause.max(budget_used_until.saturating_duration_since(Instant::now() + POLL_INTERVAL * BURST))).await;
        }
    }

    /// Asks the node at this position in the newest roster, and returns the `known` value of its reply, which changes
    /// when the permissions do.
    async fn fetch_known(&self, position: usize, request: v1::RightsRequest) -> Result<Bytes, Error> {
        let inner = self.inner();
        let node = inner
            .nodes
            .get(position)
            .ok_or_else(|| Error::new(Code::Unreachable, "the node has left"))?;
        let within = inner.net.options.request_timeout + Duration::from_millis(request.wait_ms.into());
        let reply = ask::<v1::RightsReply>(node.clone(), encode(Kind::Rights(request)), within).await;
        Ok(reply.map_err(Failure::into_error)?.known)
    }

    /// Asks whether this client may change a secret, and changes nothing. Approvers see the purpose.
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

    /// Returns the access attempts that this client may approve, collected from all nodes. A lying node can only add
    /// attempts that any agent could make.
    ///
    /// # Errors
    /// The error of one node, if none answers.
    pub async fn attempts(&self) -> Result<Vec<v1::Attempt>, Error> {
        let inner = self.inner();
        let ask = |node| inner.ask_node::<v1::AttemptsReply>(node, Kind::Attempts(v1::AttemptsRequest {}));
        let mut requests: FuturesUnordered<_> = self.roster().indices().into_iter().map(ask).collect();
        let mut attempts = BTreeMap::new();
        let mut answered = 0;
        let mut first_error = None;
        loop {
            // Any t nodes include one that has refused the attempt.
            let time_limit = if answered < inner.threshold() {
                2 * inner.net.options.request_timeout
            } else {
                OTHERS_WITHIN
            };
            match timeout(time_limit, requests.next()).await {
                Ok(Some(Ok(reply))) => {
                    answered += 1;
                    for attempt in reply.attempts {
                        attempts
                            .entry((attempt.holder.clone(), attempt.action.clone(), attempt.path.clone()))
                            .or_insert(attempt);
                    }
                }
                Ok(Some(Err(error))) => first_error = first_error.or(Some(error)),
                Ok(None) | Err(_) => {
                    return first_error
                        .filter(|_| answered == 0)
                        .map_or_else(|| Ok(attempts.into_values().collect()), Err);
                }
            }
        }
    }

    /// Returns the principals with this name, or whose name has it as its last part. If it is empty, returns all
    /// principals that have approvals.
    ///
    /// # Errors
    /// [`Code::Denied`] if a program asks about others; node errors as for [`Client::get`].
    pub async fn holders(&self, name: &str) -> Result<Vec<v1::Holder>, Error> {
        let ask = |_, min_index| {
            Kind::Holders(v1::HoldersRequest {
                name: name.to_owned(),
                min_index,
            })
        };
        let reply: v1::HoldersReply = self.inner().ask_quorum("show approvals", ask).await?;
        Ok(reply.holders)
    }

    /// Approves or denies access, or withdraws an approval.
    ///
    /// # Errors
    /// The recorded refusal: [`Code::Conflict`] if `previous` is not the holder's revision any more.
    pub async fn approve(&self, decision: v1::ApproveAccess) -> Result<Submitted, Error> {
        self.inner().command("approve", Payload::Approve(decision)).await
    }
}
