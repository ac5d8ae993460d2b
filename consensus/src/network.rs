//! Carries openraft's calls over a [`Transport`]. openraft trusts its peers, and a wrong reply would stop it, so
//! replies are checked here first.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, Stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};

use crate::frame::{AppendReply, Ballot, Refusal, Reply, Request};
use crate::gate::AdmissionGate;
use crate::limits::{CHUNK_BYTES_MAX, CHUNK_RECORDS_MAX, LINK_BYTES_PER_MS_MIN};
use crate::pipeline::Pipeline;
use crate::rate_limit::RateLimit;
use crate::receive::{clamp_term, term_raise_limit};
use crate::send_window::SendWindow;
use crate::snapshot::{SnapshotData, SnapshotGuard, Source};
use crate::transport::{Transport, TransportError};
use crate::types::{NOBODY, RaftSnapshot, TypeConfig, Vote};

type RpcFailure = RPCError<TypeConfig>;

/// Returns the rate limit on how often a leader believes one member's claim that there is a later leader. Without it, a
/// single malicious follower could depose the leader again and again. A leader that really was replaced also hears of
/// it from its successor.
///
/// The limit equals the one for raising a member's term. Otherwise a malicious member could raise a follower's term,
/// and no leader would believe that follower.
pub(crate) fn leader_claim_limit() -> RateLimit {
    term_raise_limit()
}

/// openraft's network factory, which creates one [`Peer`] for each member.
pub(crate) struct Network {
    pub(crate) node: u64,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) guard: Arc<dyn SnapshotGuard>,
    pub(crate) gate: Arc<AdmissionGate>,
    /// Timeout of one exchange other than a vote; votes have openraft's shorter timeouts.
    pub(crate) call_timeout: Duration,
    /// The time between two heartbeats.
    pub(crate) heartbeat_interval: Duration,
    /// The limit on how often each other member may claim that a leader with a later Raft term exists.
    pub(crate) leader_claim_limit: RateLimit,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &()) -> Peer {
        Peer {
            last_snapshot_error: None,
            window: SendWindow::new(),
            node: self.node,
            target,
            transport: Arc::clone(&self.transport),
            guard: Arc::clone(&self.guard),
            gate: Arc::clone(&self.gate),
            call_timeout: self.call_timeout,
            heartbeat_timeout: None,
            leader_claim_limit: self.leader_claim_limit.clone(),
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &()) -> Peer {
        Peer {
            heartbeat_timeout: Some(self.heartbeat_interval),
            ..self.new_client(target, node).await
        }
    }
}

/// The connection to one other member.
pub(crate) struct Peer {
    /// Why the last attempt to send a snapshot has failed, so that each cause is logged once.
    last_snapshot_error: Option<String>,
    node: u64,
    target: u64,
    transport: Arc<dyn Transport>,
    guard: Arc<dyn SnapshotGuard>,
    gate: Arc<AdmissionGate>,
    pub(crate) call_timeout: Duration,
    /// If this connection carries heartbeats, how long each may take. openraft sends the next one only afterwards.
    heartbeat_timeout: Option<Duration>,
    pub(crate) window: SendWindow,
    leader_claim_limit: RateLimit,
}

impl Peer {
    async fn call(&self, kind: RPCTypes, request: &Request, timeout: Duration) -> Result<Reply, RpcFailure> {
        let frame = request.encode();
        let timeout = timeout + Duration::from_millis(frame.len() as u64 / LINK_BYTES_PER_MS_MIN);
        let reply = self.transport.call(self.target, frame, timeout).await;
        let reply = reply.map_err(|error| self.to_rpc_failure(kind, timeout, &error))?;
        match Reply::decode(reply) {
            Ok(Reply::Refused(refusal)) => {
                tracing::debug!(target = self.target, %refusal, "a peer refused");
                Err(to_unreachable(&refusal))
            }
            Ok(reply) => Ok(reply),
            Err(malformed) => Err(to_unreachable(&malformed)),
        }
    }

    /// Makes a call whose reply is useless after `timeout`. The transport's own timeout would also end its connection.
    async fn urgent_call(&self, kind: RPCTypes, request: &Request, timeout: Duration) -> Result<Reply, RpcFailure> {
        let reply = tokio::time::timeout(timeout, self.call(kind, request, self.call_timeout.max(timeout))).await;
        reply.map_err(|_| self.timed_out(kind, timeout))?
    }

    fn to_rpc_failure(&self, action: RPCTypes, timeout: Duration, error: &TransportError) -> RpcFailure {
        match error {
            TransportError::Unreachable { .. } => to_unreachable(error),
            TransportError::Broken { .. } => RPCError::Network(NetworkError::new(error)),
            TransportError::Timeout { .. } => self.timed_out(action, timeout),
        }
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> RpcFailure {
        RPCError::Timeout(Timeout {
            action,
            id: self.node,
            target: self.target,
            timeout,
        })
    }

    async fn request_vote(
        &self,
        is_pre_vote: bool,
        rpc: VoteRequest<TypeConfig>,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcFailure> {
        // A member whose log is behind what others have reported does not stand for election.
        let may_campaign = self
            .gate
            .vote_floor()
            .is_some_and(|floor| rpc.last_log_id >= floor.last_id());
        if !may_campaign {
            return Err(to_unreachable(&Refusal::NotAdmitted));
        }
        let ballot = Ballot {
            vote: rpc.vote,
            last: rpc.last_log_id,
        };
        let request = if is_pre_vote {
            Request::PreVote(ballot)
        } else {
            Request::Vote(ballot)
        };
        match self.urgent_call(RPCTypes::Vote, &request, option.hard_ttl()).await? {
            Reply::Vote { vote, granted, last } => {
                let granted = granted && (is_pre_vote || vote == rpc.vote);
                // In an election, openraft goes on counting grants after an answer has raised its vote, and if they
                // suffice, it stops the member. In a pre-vote, any answer above its own vote ends the pre-vote. So a
                // candidate hears of later terms only in pre-votes, and from each member only at a limited rate.
                let is_later_term = is_pre_vote && vote.leader_id.term >= rpc.vote.leader_id.term;
                let vote = if granted {
                    rpc.vote
                } else if is_later_term && self.allow_leader_claim() {
                    sanitize_vote(vote, rpc.vote)
                } else {
                    Vote::new(0, NOBODY)
                };
                Ok(VoteResponse {
                    vote,
                    vote_granted: granted,
                    last_log_id: last,
                })
            }
            _ => Err(to_unreachable(&Refusal::Inconsistent)),
        }
    }

    /// Returns the Raft vote that this leader should hold after sending a snapshot: its own `vote`, unless the peer's
    /// `reply_vote` shows a later leader. Fails if the peer has claimed a later leader more often than its rate limit
    /// allows.
    fn vote_to_follow(&self, reply_vote: Vote, vote: Vote) -> Result<Vote, StreamingError<TypeConfig>> {
        match deposing_vote(reply_vote, vote, self.target) {
            None => Ok(vote),
            Some(later) if self.allow_leader_claim() => Ok(later),
            Some(_) => Err(NetworkError::new(&Refusal::Inconsistent).into()),
        }
    }

    fn allow_leader_claim(&self) -> bool {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::LaterLeaderBelieved.on() {
            return true;
        }
        self.leader_claim_limit.take(self.target)
    }

    /// Sends a snapshot to the peer, chunk by chunk. Only one chunk is in memory at a time.
    async fn send_snapshot(&self, vote: Vote, data: &SnapshotData) -> Result<Vote, StreamingError<TypeConfig>> {
        let Source::Frozen(frozen) = &data.source else {
            return Err(Unreachable::from_string("a received snapshot is not forwarded before it is installed").into());
        };
        let Some(evidence) = self.guard.evidence(&data.meta, self.target) else {
            return Err(Unreachable::from_string("too few members have signed this snapshot so far").into());
        };
        // The id differs for each attempt of this node, so that the receiver never mixes two transfers.
        let transfer_id = rand::Rng::next_u64(&mut <crate::Runtime as openraft::AsyncRuntime>::thread_rng());
        let offer = Request::Offer {
            vote,
            transfer: transfer_id,
            meta: Box::new(data.meta.clone()),
            evidence,
        };
        match self.snapshot_call(&offer).await? {
            // The peer no longer needs the snapshot, or has seen a newer leader.
            Reply::Installed { vote: theirs } => return self.vote_to_follow(theirs, vote),
            Reply::Accepted => {}
            _ => return Err(NetworkError::new(&Refusal::Inconsistent).into()),
        }
        let mut after: Option<Vec<u8>> = None;
        let mut number = 0u32;
        loop {
            let records = frozen
                .scan(after.as_deref(), CHUNK_RECORDS_MAX, CHUNK_BYTES_MAX)
                .map_err(|fault| {
                    // A storage error would stop this node, although the peer cannot serve in its place.
                    tracing::error!(%fault, "the snapshot cannot be read, so a new one is taken; if this repeats, restart this node, so that another one leads");
                    self.guard.request_snapshot();
                    Unreachable::from_string("the snapshot cannot be read")
                })?;
            let is_last = records.is_empty();
            after = records.last().map(|(key, _)| key.clone());
            match self
                .snapshot_call(&Request::Chunk {
                    transfer: transfer_id,
                    number,
                    last: is_last,
                    records,
                })
                .await?
            {
                Reply::Installed { vote: theirs } if is_last => return self.vote_to_follow(theirs, vote),
                Reply::Accepted if !is_last => number = number.saturating_add(1),
                _ => return Err(NetworkError::new(&Refusal::Inconsistent).into()),
            }
        }
    }

    async fn snapshot_call(&self, request: &Request) -> Result<Reply, StreamingError<TypeConfig>> {
        Ok(self
            .call(RPCTypes::InstallSnapshot, request, self.call_timeout.saturating_mul(10))
            .await?)
    }
}

/// Sanitizes the vote in a peer's reply for a member whose vote is `own_vote`. A later term is kept, but never the
/// claim that a leader was elected in it. openraft would believe that claim, even about the member itself.
fn sanitize_vote(reply_vote: Vote, own_vote: Vote) -> Vote {
    let vote = clamp_term(reply_vote, own_vote.leader_id.term);
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::ElectedByAnswer.on() {
        return vote;
    }
    let candidate = match vote.leader_id.voted_for {
        itself if itself == own_vote.leader_id.voted_for => NOBODY,
        other => other,
    };
    Vote::new(vote.leader_id.term, candidate)
}

/// Decides whether a leader whose Raft vote is `vote` must step down after the follower `target` has replied with
/// `reply_vote`. Returns the vote to adopt, or `None` if it stays the leader.
///
/// It also steps down if the follower names another leader in the same term. Only a malicious member causes that, and
/// the follower cannot change its leader before the next term.
fn deposing_vote(reply_vote: Vote, vote: Vote, target: u64) -> Option<Vote> {
    let (their_leader, own_leader) = (reply_vote.leader_id, vote.leader_id);
    if reply_vote > vote {
        Some(sanitize_vote(reply_vote, vote))
    } else if their_leader.term == own_leader.term && their_leader.voted_for != own_leader.voted_for {
        Some(Vote::new(own_leader.term.saturating_add(1), target))
    } else {
        None
    }
}

/// Wraps an error as openraft's `Unreachable`, so that openraft pauses before it retries a member that replied wrongly.
fn to_unreachable<E: std::error::Error + 'static>(error: &E) -> RpcFailure {
    RPCError::Unreachable(Unreachable::new(error))
}

impl Peer {
    /// Sends log entries or a heartbeat to the peer. It does not use openraft's own timeout, which is shorter than a
    /// round trip between regions.
    pub(crate) async fn append(
        &self,
        rpc: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, RpcFailure> {
        let (vote, previous) = (rpc.vote, rpc.prev_log_id);
        let last = rpc.entries.last().map(|entry| entry.log_id).or(previous);
        let request = Request::Append {
            vote,
            previous,
            commit: rpc.leader_commit,
            entries: rpc.entries,
        };
        let reply = match self.heartbeat_timeout {
            Some(timeout) => self.urgent_call(RPCTypes::AppendEntries, &request, timeout).await,
            None => self.call(RPCTypes::AppendEntries, &request, self.call_timeout).await,
        };
        match reply? {
            Reply::Append(AppendReply::Done) => Ok(Ok(last)),
            // openraft trusts these replies. It would stop on a conflict before the first entry, or on a 'higher' vote
            // that is not higher.
            Reply::Append(AppendReply::Conflict) if let Some(log_id) = previous => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            Reply::Append(AppendReply::HigherVote(higher)) => match deposing_vote(higher, vote, self.target) {
                Some(later) if self.allow_leader_claim() => Ok(Err(AppendError::HigherVote(later))),
                _ => Err(to_unreachable(&Refusal::Inconsistent)),
            },
            _ => Err(to_unreachable(&Refusal::Inconsistent)),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcFailure> {
        self.append(rpc).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcFailure>>, RpcFailure>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let answers: BoxStream<'s, _> = Box::pin(Pipeline::reply_stream(self, requests));
        Box::pin(std::future::ready(Ok(answers)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcFailure> {
        self.request_vote(false, rpc, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcFailure> {
        self.request_vote(true, rpc, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sent = {
            let sending = self.send_snapshot(vote, &snapshot.snapshot).fuse();
            let cancel = cancel.fuse();
            futures::pin_mut!(sending, cancel);
            match futures::future::select(cancel, sending).await {
                futures::future::Either::Left((closed, _)) => return Err(closed.into()),
                futures::future::Either::Right((sent, _)) => sent,
            }
        };
        // openraft retries silently.
        let error = sent.as_ref().err().map(ToString::to_string);
        if error.is_some() && error != self.last_snapshot_error {
            tracing::warn!(member = self.target, error, "a snapshot could not be sent");
        }
        self.last_snapshot_error = error;
        sent.map(SnapshotResponse::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::TERMS_AHEAD_MAX;
    use crate::snapshot::NoSnapshots;
    use crate::transport::Call;
    use crate::types::{Entry, EntryPayload, KIND_APPLICATION, Payload, log_id};
    use futures::StreamExt;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    const CALL_TIMEOUT: Duration = Duration::from_secs(1);

    /// A transport that gives every call the same reply.
    struct FixedReply(Reply);

    impl Transport for FixedReply {
        fn call(&self, _to: u64, _frame: bytes::Bytes, _timeout: Duration) -> Call<'_> {
            Box::pin(std::future::ready(Ok(self.0.encode())))
        }
    }

    /// Returns member 1's connection to member 2, which answers everything with `reply`.
    fn peer(reply: Reply) -> Peer {
        Peer {
            last_snapshot_error: None,
            window: SendWindow::new(),
            node: 1,
            target: 2,
            transport: Arc::new(FixedReply(reply)),
            guard: Arc::new(NoSnapshots),
            gate: Arc::new(AdmissionGate::new_open()),
            call_timeout: CALL_TIMEOUT,
            heartbeat_timeout: None,
            leader_claim_limit: leader_claim_limit(),
        }
    }

    /// A transport whose concurrent calls share `bytes_per_ms` equally, and then take 100 ms.
    struct SharedLink {
        bytes_per_ms: usize,
        active_calls: AtomicUsize,
        most_calls: AtomicUsize,
    }

    impl Transport for SharedLink {
        fn call(&self, to: u64, frame: bytes::Bytes, timeout: Duration) -> Call<'_> {
            let transfer = async move {
                self.most_calls
                    .fetch_max(self.active_calls.fetch_add(1, Relaxed) + 1, Relaxed);
                let mut sent = 0;
                while sent < frame.len() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    sent += 10 * self.bytes_per_ms / self.active_calls.load(Relaxed);
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
                self.active_calls.fetch_sub(1, Relaxed);
                Reply::Append(AppendReply::Done).encode()
            };
            Box::pin(
                tokio::time::timeout(timeout, transfer)
                    .map(move |reply| reply.map_err(|_| TransportError::Broken { to })),
            )
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_gives_up_before_the_transport_does() {
        let link = || SharedLink {
            bytes_per_ms: 1000,
            active_calls: 0.into(),
            most_calls: 0.into(),
        };
        for heartbeat_timeout in [None, Some(Duration::from_millis(50))] {
            let peer = Peer {
                transport: Arc::new(link()),
                heartbeat_timeout,
                ..peer(Reply::Accepted)
            };
            let heartbeat = AppendEntriesRequest {
                vote: Vote::new_committed(1, 1),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: None,
            };
            let reply = peer.append(heartbeat).await;
            assert_eq!(matches!(reply, Err(RPCError::Timeout(_))), heartbeat_timeout.is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_backlog_crosses_a_slow_link_and_fills_the_pipeline_of_a_fast_one() {
        let payload = EntryPayload::Normal(Payload {
            kind: KIND_APPLICATION,
            bytes: vec![0; 1 << 20].into(),
        });
        for (megabits, expected_calls) in [(5, 1..=1), (50, 2..=8), (10_000, 16..=16)] {
            let link = Arc::new(SharedLink {
                bytes_per_ms: megabits * 125,
                active_calls: 0.into(),
                most_calls: 0.into(),
            });
            let peer = Peer {
                transport: link.clone(),
                ..peer(Reply::Accepted)
            };
            let requests = (1..=50).map(|index| AppendEntriesRequest {
                vote: Vote::new_committed(1, 1),
                prev_log_id: Some(log_id(1, index)),
                entries: vec![Entry {
                    log_id: log_id(1, index + 1),
                    payload: payload.clone(),
                }],
                leader_commit: None,
            });
            let answers: Vec<_> = Pipeline::reply_stream(&peer, futures::stream::iter(requests))
                .collect()
                .await;
            assert_eq!(answers.into_iter().flatten().flatten().count(), 50, "{megabits} Mbit/s");
            let most_calls = link.most_calls.load(Relaxed);
            assert!(expected_calls.contains(&most_calls), "{megabits} Mbit/s: {most_calls}");
        }
    }

    fn voting_peer(vote: Vote, granted: bool) -> Peer {
        peer(Reply::Vote {
            vote,
            granted,
            last: None,
        })
    }

    /// Returns what openraft sees of a reply to the ballot of member 1 in term 5.
    async fn vote_outcome(peer: &Peer, is_pre_vote: bool) -> (Vote, bool) {
        let rpc = VoteRequest::new(Vote::new(5, 1), None);
        let response = peer
            .request_vote(is_pre_vote, rpc, &RPCOption::new(CALL_TIMEOUT))
            .await
            .unwrap();
        (response.vote, response.vote_granted)
    }

    #[tokio::test]
    async fn an_answer_to_a_vote_grants_it_or_changes_nothing() {
        let ignored = (Vote::new(0, NOBODY), false);
        for (vote, granted, expected) in [
            (Vote::new(5, 1), true, (Vote::new(5, 1), true)),
            (Vote::new(6, 1), true, ignored),
            (Vote::new(5, 3), false, ignored),
            (Vote::new(9, 3), false, ignored),
            (Vote::new_committed(9, 1), false, ignored),
        ] {
            assert_eq!(
                vote_outcome(&voting_peer(vote, granted), false).await,
                expected,
                "{vote} {granted}"
            );
        }
    }

    #[tokio::test]
    async fn a_pre_vote_reveals_later_terms_but_never_elects_the_candidate() {
        let far = Vote::new(5 + 2 * TERMS_AHEAD_MAX, 3);
        for (vote, granted, expected) in [
            (Vote::new(9, 1), true, (Vote::new(5, 1), true)),
            (Vote::new(4, 3), false, (Vote::new(0, NOBODY), false)),
            (Vote::new(5, 3), false, (Vote::new(5, 3), false)),
            (Vote::new_committed(9, 3), false, (Vote::new(9, 3), false)),
            (Vote::new_committed(9, 1), false, (Vote::new(9, NOBODY), false)),
            (far, false, (Vote::new(5 + TERMS_AHEAD_MAX, 3), false)),
        ] {
            assert_eq!(
                vote_outcome(&voting_peer(vote, granted), true).await,
                expected,
                "{vote} {granted}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_voter_that_keeps_claiming_later_terms_is_soon_ignored() {
        let liar = voting_peer(Vote::new(9, 3), false);
        let mut accepted_claims = 0;
        for _ in 0..100 {
            accepted_claims += u32::from(vote_outcome(&liar, true).await.0 == Vote::new(9, 3));
        }
        assert_eq!(accepted_claims, 10);
    }

    #[test]
    fn a_leader_is_deposed_by_a_later_one_and_by_another_one_of_its_term() {
        let own_vote = Vote::new_committed(5, 1);
        for (theirs, deposes) in [
            (own_vote, None),
            (Vote::new(5, 1), None),
            (Vote::new_committed(4, 3), None),
            (Vote::new(6, 3), Some(Vote::new(6, 3))),
            (Vote::new_committed(6, 1), Some(Vote::new(6, NOBODY))),
            (Vote::new_committed(5, 3), Some(Vote::new(6, 2))),
            (Vote::new(5, 3), Some(Vote::new(6, 2))),
        ] {
            let later = deposing_vote(theirs, own_vote, 2);
            assert_eq!(later, deposes, "{theirs}");
            // openraft stops on a "later" vote that is not later.
            assert!(later.is_none_or(|later| later > own_vote), "{theirs}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_receiver_that_keeps_naming_later_leaders_is_soon_ignored() {
        let peer = peer(Reply::Accepted);
        let own_vote = Vote::new_committed(5, 1);
        let later = Vote::new_committed(6, 3);
        assert_eq!(peer.vote_to_follow(own_vote, own_vote).unwrap(), own_vote);
        let accepted = (0..100)
            .filter(|_| peer.vote_to_follow(later, own_vote).is_ok())
            .count();
        assert_eq!(accepted, 10);
        assert_eq!(
            peer.vote_to_follow(own_vote, own_vote).unwrap(),
            own_vote,
            "which needs no belief"
        );
    }
}
