//! Approvals, and news of changed rights. Such news only says when to ask again, so one node's word is enough.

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

/// How long a node may keep a request, ms.
const WAIT_MS: u32 = 20_000;
/// A node is asked once in this time on average, after a burst: one that lies must not keep programs busy.
const PACE: Duration = Duration::from_secs(1);
const BURST: u32 = 20;
/// Programs act on news at a random moment in this time, so that thousands do not read at once.
const SPREAD: Duration = Duration::from_millis(200);

/// Hears that a client's rights may have changed. The last clone that is dropped ends the requests.
#[derive(Debug, Clone)]
pub struct Rights(watch::Receiver<()>);

impl Rights {
    /// Waits for news since the last call, or since this was made; at most for this long. Nodes of earlier builds send none.
    pub async fn changed(&mut self, at_most: Duration) {
        let until = Instant::now() + at_most;
        match timeout(at_most, self.0.changed()).await {
            Ok(Ok(())) => sleep(SPREAD.mul_f64(rand::random())).await,
            Ok(Err(_)) | Err(_) => sleep_until(until).await,
        }
        self.0.mark_unchanged();
    }
}

impl Client {
    /// Begins to listen for changes of this client's rights: policies, approvals and suspensions, also when they end.
    pub async fn rights(&self) -> Rights {
        self.listen(false).await
    }

    /// The same for approvers and auditors, who also hear of new attempts, flagged decisions and signed changes.
    pub async fn news(&self) -> Rights {
        self.listen(true).await
    }

    async fn listen(&self, news: bool) -> Rights {
        let places = 0..self.roster().nodes.len();
        let first = v1::RightsRequest {
            news,
            ..v1::RightsRequest::default()
        };
        let mut asking: FuturesUnordered<_> = places.clone().map(|place| self.known(place, first.clone())).collect();
        // If this one has failed, the first answer of each node is news.
        let known = asking.next().await.and_then(Result::ok).unwrap_or_default();
        let (tell, heard) = watch::channel(());
        for place in places {
            let (client, tell, request) = (
                self.clone(),
                tell.clone(),
                v1::RightsRequest {
                    known: known.clone(),
                    wait_ms: WAIT_MS,
                    news,
                },
            );
            tokio::spawn(async move {
                tokio::select! { () = tell.closed() => {}, () = client.hear(place, request, &tell) => {} }
            });
        }
        Rights(heard)
    }

    async fn hear(&self, place: usize, mut request: v1::RightsRequest, tell: &watch::Sender<()>) {
        let mut paid_until = Instant::now();
        loop {
            let (known, pause) = match self.known(place, request.clone()).await {
                Ok(known) => (known, Duration::ZERO),
                Err(error) if error.code == Code::UnknownKey => (Bytes::new(), 2 * PACE),
                Err(error) if matches!(error.code, Code::Malformed | Code::UnknownVersion | Code::Overloaded) => {
                    (request.known.clone(), PACE * BURST)
                }
                Err(_) => (request.known.clone(), PACE),
            };
            if known != request.known {
                request.known = known;
                tell.send_replace(());
            }
            paid_until = paid_until.max(Instant::now()) + PACE;
            sleep(pause.max(paid_until.saturating_duration_since(Instant::now() + PACE * BURST))).await;
        }
    }

    /// Asks the node at this place in the newest roster.
    async fn known(&self, place: usize, request: v1::RightsRequest) -> Result<Bytes, Error> {
        let inner = self.inner();
        let node = inner
            .nodes
            .get(place)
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
        let path = Path::parse(path).map_err(|bad| Error::new(Code::BadPath, bad.to_string()))?;
        self.inner().resolve_for(&path, change, purpose).await.map(drop)
    }

    /// The attempts that this client may approve, of all nodes. A lying node can only add some that any agent could make.
    ///
    /// # Errors
    /// That of a node, if none answers.
    pub async fn attempts(&self) -> Result<Vec<v1::Attempt>, Error> {
        let inner = self.inner();
        let ask = |node| inner.ask_node::<v1::AttemptsReply>(node, Kind::Attempts(v1::AttemptsRequest {}));
        let mut asking: FuturesUnordered<_> = self.roster().indices().into_iter().map(ask).collect();
        let (mut all, mut answered, mut failed) = (BTreeMap::new(), 0, None);
        loop {
            // Any t nodes include one that has refused the attempt.
            let patience = if answered < inner.threshold() {
                2 * inner.net.options.request_timeout
            } else {
                OTHERS_WITHIN
            };
            match timeout(patience, asking.next()).await {
                Ok(Some(Ok(reply))) => {
                    answered += 1;
                    for one in reply.attempts {
                        all.entry((one.holder.clone(), one.action.clone(), one.path.clone()))
                            .or_insert(one);
                    }
                }
                Ok(Some(Err(error))) => failed = failed.or(Some(error)),
                Ok(None) | Err(_) => {
                    return failed
                        .filter(|_| answered == 0)
                        .map_or_else(|| Ok(all.into_values().collect()), Err);
                }
            }
        }
    }

    /// The principals with this name, or with this last part of it; if it is empty, all that have approvals.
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
        let reply: v1::HoldersReply = self.inner().agreed("show approvals", ask).await?;
        Ok(reply.holders)
    }

    /// Approves, refuses or withdraws.
    ///
    /// # Errors
    /// The recorded refusal: [`Code::Conflict`] if `previous` is not the holder's revision any more.
    pub async fn approve(&self, said: v1::ApproveAccess) -> Result<Submitted, Error> {
        self.inner().command("approve", Payload::Approve(said)).await
    }
}
