//! Validates frames from other members, then passes them to openraft.
//!
//! openraft assumes honest peers and stops on input that an honest peer cannot produce. Such input is refused here.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use parking_lot::Mutex;

use crate::frame::{AppendReply, Ballot, Refusal, Reply, Request};
use crate::gate::{AdmissionGate, TermAndLogEnd};
use crate::limits::{TERMS_AHEAD_MAX, VITAL_KIB_BURST, VITAL_KIB_EVERY_MS};
use crate::progress::Progress;
use crate::rate_limit::RateLimit;
use crate::settings::is_vital;
use crate::snapshot::{SnapshotGuard, SnapshotRefused};
use crate::storage::{Storage, WriteKind};
use crate::tail::memory_size;
use crate::takeover::IncomingSnapshot;
use crate::types::{Entry, EntryPayload, LogId, NOBODY, Raft, TypeConfig, Vote, log_id, term_of};

/// The handler for the Raft messages that this member receives from other members.
pub(crate) struct Receiver {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<dyn Storage>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) guard: Arc<dyn SnapshotGuard>,
    pub(crate) gate: Arc<AdmissionGate>,
    pub(crate) incarnation: u64,
    /// The ids of the Raft voters according to the roster. If the set is empty, Raft memberships from other members are
    /// not checked.
    pub(crate) voters: BTreeSet<u64>,
    /// The kinds of log entries that are accepted even when the disk is full, because they are needed to free space.
    pub(crate) vital_kinds: &'static [u16],
    /// The snapshot that is being received. There is at most one; a new offer replaces it.
    pub(crate) incoming: tokio::sync::Mutex<Option<IncomingSnapshot>>,
    /// The reason why the last snapshot was rejected.
    pub(crate) last_refusal: Mutex<Option<SnapshotRefused>>,
    /// The rate limit on how often each other member may raise this member's term.
    pub(crate) term_raise_limit: RateLimit,
    /// For each other member, the last Raft vote (term and candidate) that was counted against `term_raise_limit`, the
    /// rate limit on raising this member's term. This keeps one vote from being counted twice.
    pub(crate) counted_votes: Mutex<BTreeMap<u64, Vote>>,
    /// The rate limit that applies once this Raft member's disk is full. It limits how many KiB of log entries each
    /// other member may still send.
    pub(crate) reserve_limit: RateLimit,
    /// What this member knows about its log from leaders' messages. The lock is held from the check of a message until
    /// openraft has it, so that nothing is committed in between.
    pub(crate) leader_progress: tokio::sync::Mutex<LeaderProgress>,
}

/// Returns the rate limit on how often another member may raise the Raft term.
///
/// Each higher term deposes the current leader. A receiver cannot tell whether the sender was really elected, or really
/// hears no leader. Honest members seldom raise the term. With this limit, a malicious one can depose a leader only
/// once in ten seconds.
pub(crate) fn term_raise_limit() -> RateLimit {
    RateLimit::new(10, Duration::from_secs(10))
}

/// Returns the rate limit on the KiB of log entries that each other member may still send once this member's disk is
/// full.
pub(crate) fn reserve_limit() -> RateLimit {
    RateLimit::new(VITAL_KIB_BURST, Duration::from_millis(VITAL_KIB_EVERY_MS))
}

/// How many times a member checks for the missing earlier message after a leader's message has arrived out of order.
/// After that, the earlier message counts as lost.
const REORDER_POLLS_MAX: u32 = 50;
/// The interval at which a member checks for the missing earlier message after a leader's message has arrived out of
/// order.
const REORDER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// What this member has learned about the Raft log from leaders' messages, such as where the log ends. Later messages
/// are checked against it.
#[derive(Default)]
pub(crate) struct LeaderProgress {
    /// The id of the last log entry received, and the Raft vote (term and leader) of the leader that sent it. Entries
    /// that directly follow that entry cannot conflict with existing ones.
    end: Option<(Vote, LogId)>,
    /// The last of the leader's log entries that is known to be on this member's disk. From the index
    /// `leader_term_start` on, all entries are of that leader's term.
    ///
    /// No commit position beyond this entry is passed to openraft. openraft believes any position that a leader calls
    /// committed, and compares terms before indices, so an invented one would make it skip or change entries.
    last_durable: Option<LogId>,
    /// The lowest log index that is known to hold an entry of the leader's own Raft term, or `u64::MAX` if none is
    /// known.
    leader_term_start: u64,
    /// A counter that changes whenever log entries may have been removed. It keeps the reply to a Raft message from
    /// before that change from updating `last_durable`.
    generation: u64,
    /// The Raft vote that identifies a leader, and the furthest log entry that this leader has sent. A leader that
    /// later sends a different entry for an earlier index is dishonest. Passing that entry on would make openraft
    /// truncate the log, and would stop debug builds.
    furthest_sent: Option<(Vote, LogId)>,
    /// The Raft vote (term and member) of the last leader that contradicted committed entries or its own earlier
    /// entries. All messages of that leader are rejected, because even its heartbeats would keep the others from
    /// electing an honest leader.
    faulty_leader: Option<Vote>,
}

impl LeaderProgress {
    /// Restarts the tracking of this member's log at `end`: the leader's vote and the id of the last entry. This is
    /// needed when messages come from another leader, or repeat earlier entries.
    pub(crate) fn reset(&mut self, end: Option<(Vote, LogId)>) {
        self.end = end;
        self.last_durable = None;
        self.leader_term_start = u64::MAX;
        self.generation += 1;
    }

    /// Returns whether an append request from the leader of `vote` cannot truncate the log, because it follows the last
    /// entry, or has no entries and only refers to an existing one.
    fn extends_log(&self, vote: &Vote, previous: Option<LogId>, has_no_entries: bool) -> bool {
        let Some((_, end)) = self.end.filter(|(leader_vote, _)| leader_vote == vote) else {
            return false;
        };
        let is_existing_entry =
            |id: LogId| term_of(&id) == vote.leader_id.term && (self.leader_term_start..=end.index).contains(&id.index);
        previous == Some(end) || has_no_entries && previous.is_none_or(is_existing_entry)
    }

    /// Returns the id of the furthest log entry that a leader has sent to this member. `vote` identifies the leader and
    /// its term.
    pub(crate) fn furthest_sent(&self, vote: &Vote) -> Option<LogId> {
        self.furthest_sent
            .filter(|(leader_vote, _)| leader_vote == vote)
            .map(|(_, id)| id)
    }

    /// Returns the commit position to pass to openraft. This is the position that the leader claims, but no later than
    /// the last of that leader's entries known to be on this member's disk.
    fn verified_commit(&self, vote: &Vote, claimed: Option<LogId>) -> Option<LogId> {
        let claimed = claimed?;
        let last_durable = self.last_durable?;
        if claimed.index >= last_durable.index {
            Some(last_durable)
        } else if claimed.index >= self.leader_term_start {
            Some(log_id(vote.leader_id.term, claimed.index))
        } else {
            None
        }
    }
}

impl Receiver {
    /// Handles one frame from member `from` and returns the reply frame. `stored_vote` is the vote on this member's
    /// disk.
    pub(crate) async fn receive(&self, from: u64, frame: Bytes, stored_vote: Vote) -> Bytes {
        let reply = match Request::decode(frame) {
            Ok(request) => self
                .handle(from, request, stored_vote)
                .await
                .unwrap_or_else(Reply::Refused),
            Err(malformed) => {
                tracing::warn!(from, %malformed, "a member sent a malformed frame");
                Reply::Refused(Refusal::Malformed)
            }
        };
        reply.encode()
    }

    async fn handle(&self, from: u64, request: Request, stored_vote: Vote) -> Result<Reply, Refusal> {
        let term = stored_vote.leader_id.term;
        if let Some(vote) = request.vote().filter(|vote| clamp_term(**vote, term) != **vote) {
            return Err(self.step_towards_term(from, clamp_term(*vote, term)).await);
        }
        let floor = self.gate.vote_floor().ok_or(Refusal::NotAdmitted)?;
        if let Some(vote) = request.superseding_vote(&stored_vote)
            && !self.may_replace_vote(from, *vote)
        {
            tracing::warn!(from, "a member has raised the term too often recently");
            return Err(Refusal::TooManyTerms);
        }
        match request {
            Request::Append {
                vote,
                previous,
                commit,
                entries,
            } => {
                check_append(from, &vote, previous, &entries)?;
                check_members(&self.voters, &entries)?;
                self.check_disk_space(from, &entries)?;
                let append = AppendEntriesRequest {
                    vote,
                    prev_log_id: previous,
                    entries,
                    leader_commit: commit,
                };
                let response = self.append(append, stored_vote);
                Ok(Reply::Append(match response.await? {
                    Ok(_) => AppendReply::Done,
                    Err(AppendError::Conflict { .. }) => AppendReply::Conflict,
                    Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote(vote),
                }))
            }
            Request::Vote(ballot) => {
                let rpc = check_ballot(from, ballot)?;
                if is_below_floor(&rpc, floor) {
                    return self.deny_vote(floor).await;
                }
                self.check_last_entry(&rpc).await?;
                let response = self.raft.vote(rpc).await.map_err(|_| Refusal::Stopped)?;
                Ok(Reply::Vote {
                    vote: response.vote,
                    granted: response.vote_granted,
                    last: response.last_log_id,
                })
            }
            Request::PreVote(ballot) => {
                let rpc = check_ballot(from, ballot)?;
                if is_below_floor(&rpc, floor) {
                    return self.deny_vote(floor).await;
                }
                self.check_last_entry(&rpc).await?;
                let response = self.raft.pre_vote(rpc).await.map_err(|_| Refusal::Stopped)?;
                Ok(Reply::Vote {
                    vote: response.vote,
                    granted: response.vote_granted,
                    last: response.last_log_id,
                })
            }
            Request::Offer {
                vote,
                transfer,
                meta,
                evidence,
            } => self.handle_offer(from, vote, transfer, *meta, &evidence).await,
            Request::Chunk {
                transfer,
                number,
                last,
                records,
            } => self.handle_chunk(from, transfer, number, last, records).await,
        }
    }

    /// Checks a leader's append request, and passes its entries to openraft. Openraft assumes that the leader never
    /// contradicts a committed entry, and may panic in debug builds if it does.
    async fn append(
        &self,
        mut rpc: AppendEntriesRequest<TypeConfig>,
        stored_vote: Vote,
    ) -> Result<AppendResult<TypeConfig>, Refusal> {
        let vote = rpc.vote;
        let last = rpc.entries.last().map(|entry| entry.log_id);
        self.wait_for_earlier_frames(&vote, rpc.prev_log_id).await;
        let mut leader_progress = self.leader_progress.lock().await;
        if leader_progress.faulty_leader == Some(vote) {
            return Err(Refusal::Contradicts);
        }

        let has_previous = if leader_progress.extends_log(&vote, rpc.prev_log_id, last.is_none()) {
            leader_progress.end = last.map(|id| (vote, id)).or(leader_progress.end);
            leader_progress.furthest_sent.is_some()
                && leader_progress.furthest_sent == rpc.prev_log_id.map(|id| (vote, id))
        } else {
            let mut comparison = self.compare_with_log(&rpc, &mut leader_progress).await?;
            if let Some(higher_vote) = blocking_vote(vote, [comparison.vote, stored_vote]) {
                return Ok(Err(AppendError::HigherVote(higher_vote)));
            }
            if vote > comparison.vote {
                // This member may lead, and may commit entries until it hears of the later leader.
                let heartbeat = self.raft.append_entries(AppendEntriesRequest {
                    vote,
                    prev_log_id: None,
                    entries: Vec::new(),
                    leader_commit: None,
                });
                // The next comparison shows whether openraft has accepted it.
                let _answer = heartbeat.await.map_err(|_| Refusal::Stopped)?;
                comparison = self.compare_with_log(&rpc, &mut leader_progress).await?;
            }
            let new_end = last.filter(|id| comparison.last.is_none_or(|own_last| own_last.index <= id.index));
            let unchanged_end = rpc
                .prev_log_id
                .filter(|id| last.is_none() && comparison.last == Some(*id));
            if last.is_some()
                || !comparison.has_previous
                || leader_progress.end.is_none_or(|(leader_vote, _)| leader_vote != vote)
            {
                leader_progress.reset(new_end.or(unchanged_end).map(|id| (vote, id)));
            }
            comparison.has_previous
        };

        if let Some(reached) = last.or(rpc.prev_log_id).filter(|_| has_previous) {
            leader_progress.furthest_sent = Some((
                vote,
                leader_progress
                    .furthest_sent(&vote)
                    .map_or(reached, |before| before.max(reached)),
            ));
        }
        let mut log_ids = rpc.entries.iter().map(|entry| entry.log_id);
        if let Some(first) = log_ids.find(|id| term_of(id) == vote.leader_id.term) {
            leader_progress.leader_term_start = leader_progress.leader_term_start.min(first.index);
        }
        rpc.leader_commit = leader_progress.verified_commit(&vote, rpc.leader_commit);

        let reached = last.or(rpc.prev_log_id);
        let generation = leader_progress.generation;
        let mut response = pin!(self.raft.append_entries(rpc));
        // One poll puts it into openraft's queue, which has room for all frames that members may have in flight.
        let first_poll = futures::poll!(response.as_mut());
        drop(leader_progress);
        let response = match first_poll {
            Poll::Ready(response) => response,
            Poll::Pending => response.await,
        };
        let response = response.map_err(|_| Refusal::Stopped)?;

        if response.is_ok() {
            let mut leader_progress = self.leader_progress.lock().await;
            if leader_progress.generation == generation && leader_progress.end.is_some() {
                leader_progress.last_durable = leader_progress.last_durable.max(reached);
            }
        }
        Ok(response)
    }

    /// Waits for earlier messages (frames) from the same leader that the current message has overtaken. Without them,
    /// log entries would seem to be missing. Messages can overtake each other because a leader sends some before
    /// earlier ones are answered.
    async fn wait_for_earlier_frames(&self, vote: &Vote, previous: Option<LogId>) {
        for _ in 0..REORDER_POLLS_MAX {
            let is_out_of_order = match (self.leader_progress.lock().await.end, previous) {
                (Some((leader_vote, end)), Some(previous)) => leader_vote == *vote && previous.index > end.index,
                _ => false,
            };
            if !is_out_of_order {
                return;
            }
            tokio::time::sleep(REORDER_POLL_INTERVAL).await;
        }
    }

    /// Rejects a message whose Raft term is higher than elections could have reached. This member still raises its own
    /// term, but only by the largest allowed step, to the term in `clamped`.
    ///
    /// The term rises because the sender may be honest: a malicious member may have raised the sender's term step by
    /// step. The other members then have to catch up.
    async fn step_towards_term(&self, from: u64, clamped: Vote) -> Refusal {
        if !self.may_raise_term(from) {
            return Refusal::TooManyTerms;
        }
        tracing::warn!(from, "a member claims a term that elections could not have reached");
        match enter_term(&self.raft, clamped.leader_id.term).await {
            Ok(_) => Refusal::Inconsistent,
            Err(stopped) => stopped,
        }
    }

    /// Checks that there is disk space for `entries`. If the disk is full, accepts only entries that help to free
    /// space, and no more than an honest leader sends.
    fn check_disk_space(&self, from: u64, entries: &[Entry]) -> Result<(), Refusal> {
        if entries.is_empty() || self.store.check_writable(WriteKind::Replicated).is_ok() {
            return Ok(());
        }
        let bytes: usize = entries.iter().map(memory_size).sum();
        let accepted = entries.iter().all(|entry| self.is_vital(entry))
            && self.reserve_limit.take_many(from, bytes.div_ceil(1024));
        accepted.then_some(()).ok_or(Refusal::NoRoom)
    }

    fn is_vital(&self, entry: &Entry) -> bool {
        match &entry.payload {
            EntryPayload::Normal(payload) => is_vital(self.vital_kinds, payload),
            EntryPayload::Blank | EntryPayload::Membership(_) => true,
        }
    }

    /// Returns whether the rate limit lets the node `from` replace this member's Raft vote with `vote`. Each vote
    /// counts against the limit only once. Until the vote is on disk here, every message that carries it would
    /// otherwise count as another replacement.
    fn may_replace_vote(&self, from: u64, vote: Vote) -> bool {
        let mut counted_votes = self.counted_votes.lock();
        let allowed = counted_votes.get(&from) == Some(&vote) || self.may_raise_term(from);
        if allowed {
            counted_votes.insert(from, vote);
        }
        allowed
    }

    fn may_raise_term(&self, from: u64) -> bool {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::TermsWithoutEnd.on() {
            return true;
        }
        self.term_raise_limit.take(from)
    }

    /// Compares a leader's append request with this member's Raft log. Refuses a request that contradicts a committed
    /// entry, or an entry that the same leader sent earlier. A delayed request from a former leader may differ from the
    /// log, but openraft refuses it because its Raft vote is outdated.
    async fn compare_with_log(
        &self,
        rpc: &AppendEntriesRequest<TypeConfig>,
        leader_progress: &mut LeaderProgress,
    ) -> Result<LogComparison, Refusal> {
        let (vote, previous) = (rpc.vote, rpc.prev_log_id);
        let entries = rpc.entries.iter().map(|entry| entry.log_id);
        let claimed: Vec<LogId> = previous.into_iter().chain(entries).chain(rpc.leader_commit).collect();
        let furthest_sent = leader_progress.furthest_sent(&vote);
        let comparison = self.raft.with_raft_state(move |state| {
            let committed = state.local_committed().copied();
            let immutable_ends = || committed.into_iter().chain(furthest_sent);
            let contradicts = || contradicts_log(&claimed, immutable_ends(), |index| state.log_ids.get(index));
            let has_entry = |id: LogId| {
                committed.is_some_and(|end| id.index <= end.index) || state.log_ids.get(id.index) == Some(id)
            };
            LogComparison {
                vote: *state.vote_ref(),
                contradicts: vote >= *state.vote_ref() && contradicts(),
                has_previous: previous.is_none_or(has_entry),
                last: state.log_ids.last().copied(),
            }
        });
        let comparison = comparison.await.map_err(|_| Refusal::Stopped)?;
        if comparison.contradicts {
            tracing::warn!(
                from = vote.leader_id.voted_for,
                "a leader contradicts entries that are committed here, or its own"
            );
            leader_progress.faulty_leader = Some(vote);
            return Err(Refusal::Contradicts);
        }
        Ok(comparison)
    }

    /// Refuses a vote request if the candidate's last log entry contradicts committed entries. Such a candidate may
    /// have received entries of a later term from a malicious leader. It would then win the election against members
    /// that have all committed entries.
    async fn check_last_entry(&self, ballot: &VoteRequest<TypeConfig>) -> Result<(), Refusal> {
        let claimed = Vec::from_iter(ballot.last_log_id);
        let contradicts = self.raft.with_raft_state(move |state| {
            let committed = state.local_committed().copied();
            contradicts_log(&claimed, committed, |index| state.log_ids.get(index))
        });
        if contradicts.await.map_err(|_| Refusal::Stopped)? {
            return Err(Refusal::Contradicts);
        }
        Ok(())
    }

    /// Returns a reply that denies a vote to a Raft candidate that is behind `floor`. `floor` is the term and log
    /// position that the other members reported when this member booted. The reply tells the candidate what it needs to
    /// succeed later: the term, which openraft adopts, and the log position to reach.
    async fn deny_vote(&self, floor: TermAndLogEnd) -> Result<Reply, Refusal> {
        Ok(Reply::Vote {
            vote: self.current_vote().await?,
            granted: false,
            last: floor.last_id(),
        })
    }

    pub(crate) async fn current_vote(&self) -> Result<Vote, Refusal> {
        self.raft
            .with_raft_state(|state| *state.vote_ref())
            .await
            .map_err(|_| Refusal::Stopped)
    }

    /// Returns this member's node index in the roster.
    pub(crate) fn node(&self) -> u64 {
        self.node
    }
}

/// The result of comparing the log entries in a leader's message with this member's log.
struct LogComparison {
    /// This member's current Raft vote: its term, and whom it voted for.
    vote: Vote,
    contradicts: bool,
    /// Whether this member's log has the entry that precedes the entries in the leader's append request.
    has_previous: bool,
    /// The id of the last entry in this member's Raft log.
    last: Option<LogId>,
}

/// Returns whether a candidate's term or log is too old for `floor`, the highest term and log position that others
/// reported when this member booted. Such a candidate is denied, because this member may have voted or acknowledged
/// entries before it booted.
fn is_below_floor(ballot: &VoteRequest<TypeConfig>, floor: TermAndLogEnd) -> bool {
    ballot.vote.leader_id.term <= floor.term && floor.term > 0 || ballot.last_log_id < floor.last_id()
}

/// Limits the term of another member's `vote` to at most [`TERMS_AHEAD_MAX`] above `term`, this member's term. A higher
/// term cannot come from elections.
pub(crate) fn clamp_term(vote: Vote, term: u64) -> Vote {
    let max_term = term.saturating_add(TERMS_AHEAD_MAX);
    #[cfg(feature = "sabotage")]
    if vote.leader_id.term > max_term && symbolon_sabotage::Bug::FarTermsRefused.on() {
        return Vote::new(term, NOBODY);
    }
    if vote.leader_id.term <= max_term {
        vote
    } else {
        Vote::new(max_term, vote.leader_id.voted_for)
    }
}

/// Moves this Raft member to the later `term` without voting for any candidate. Returns `false` if the member has
/// already reached that term.
pub(crate) async fn enter_term(raft: &Raft, term: u64) -> Result<bool, Refusal> {
    let position = raft.with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied()));
    let (own_vote, last_log_id) = position.await.map_err(|_| Refusal::Stopped)?;
    let vote = Vote::new(term, NOBODY);
    #[cfg(feature = "sabotage")]
    let vote = if symbolon_sabotage::Bug::TermEnteredForItself.on() {
        Vote::new(term, *raft.node_id())
    } else {
        vote
    };
    let vote = VoteRequest {
        vote,
        last_log_id,
        // Otherwise it would be refused while a leader's lease holds.
        leadership_transfer_from: Some(own_vote),
    };
    let response = raft.vote(vote).await.map_err(|_| Refusal::Stopped)?;
    Ok(response.vote_granted)
}

/// Returns the first of `own_votes` that keeps this member from following the leader of `vote`, if any. The messages of
/// such a leader say nothing about this member's log.
///
/// `own_votes` are the member's Raft votes in openraft and on disk. Both are needed: after a restart, only the one on
/// disk shows that the member was the leader.
fn blocking_vote(vote: Vote, own_votes: [Vote; 2]) -> Option<Vote> {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::StaleFramesCount.on() {
        return None;
    }
    own_votes
        .into_iter()
        .find(|own_vote| vote.partial_cmp(own_vote).is_none_or(Ordering::is_lt))
}

/// Returns whether one of the `claimed` log ids contradicts this member's log at or before one of `immutable_ends`, the
/// positions up to which the log must not change. `own_id_at` looks up this member's log id at an index.
fn contradicts_log(
    claimed: &[LogId],
    immutable_ends: impl IntoIterator<Item = LogId>,
    own_id_at: impl Fn(u64) -> Option<LogId>,
) -> bool {
    // Of purged entries only the order is known: terms never decrease.
    let differs = |id: &LogId, end: LogId| *id > end || own_id_at(id.index).is_some_and(|own_id| own_id != *id);
    immutable_ends.into_iter().any(|end| {
        let mut claimed_up_to_end = claimed.iter().filter(|id| id.index <= end.index);
        claimed_up_to_end.any(|id| differs(id, end))
    })
}

/// Checks that `vote` names the sender `from` as the leader, and is marked as granted by a quorum.
pub(crate) fn check_leader(from: u64, vote: &Vote) -> Result<(), Refusal> {
    let is_valid = vote.is_committed() && vote.leader_id.voted_for == from && vote.leader_id.term > 0;
    if is_valid { Ok(()) } else { Err(Refusal::Inconsistent) }
}

/// Checks a leader's request to append `entries` after the log entry `previous`. The indices must be consecutive. The
/// terms must never decrease, and never exceed the leader's term in `vote`.
fn check_append(from: u64, vote: &Vote, previous: Option<LogId>, entries: &[Entry]) -> Result<(), Refusal> {
    check_leader(from, vote)?;
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::AppendUnchecked.on() {
        return Ok(());
    }
    let mut previous_id = previous;
    for entry in entries {
        let next = previous_id.map_or(0, |id| id.index.saturating_add(1));
        let term = term_of(&entry.log_id);
        let previous_term = previous_id.map_or(0, |id| term_of(&id));
        if entry.log_id.index != next || term < previous_term || term > vote.leader_id.term {
            return Err(Refusal::Inconsistent);
        }
        previous_id = Some(entry.log_id);
    }
    if previous.is_some_and(|id| term_of(&id) > vote.leader_id.term) {
        return Err(Refusal::Inconsistent);
    }
    Ok(())
}

/// Rejects `entries` if one of them sets a Raft membership other than the roster's `voters`. A membership takes effect
/// as soon as it is appended. Without this check, a malicious leader could make itself the only voter, and the others
/// could never elect a leader again.
fn check_members(voters: &BTreeSet<u64>, entries: &[Entry]) -> Result<(), Refusal> {
    let is_allowed = |entry: &Entry| match &entry.payload {
        EntryPayload::Membership(membership) => {
            let configs = membership.get_joint_config().as_slice();
            configs == std::slice::from_ref(voters) && membership.non_write_voter_ids().next().is_none()
        }
        EntryPayload::Blank | EntryPayload::Normal(_) => true,
    };
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::MembershipUnchecked.on() {
        return Ok(());
    }
    if voters.is_empty() || entries.iter().all(is_allowed) {
        Ok(())
    } else {
        Err(Refusal::Inconsistent)
    }
}

/// Checks that a candidate asks for a vote for itself, and does not claim to be elected.
fn check_ballot(from: u64, ballot: Ballot) -> Result<VoteRequest<TypeConfig>, Refusal> {
    let Ballot { vote, last } = ballot;
    let is_valid = !vote.is_committed() && vote.leader_id.voted_for == from;
    if !is_valid || last.is_some_and(|id| term_of(&id) > vote.leader_id.term) {
        return Err(Refusal::Inconsistent);
    }
    Ok(VoteRequest {
        vote,
        last_log_id: last,
        // Leaders never transfer leadership. A member that claims a transfer could depose a leader that others follow.
        leadership_transfer_from: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Membership;

    fn blanks(ids: &[(u64, u64)]) -> Vec<Entry> {
        ids.iter()
            .map(|(t, i)| Entry {
                log_id: log_id(*t, *i),
                payload: EntryPayload::Blank,
            })
            .collect()
    }

    #[test]
    fn a_leader_may_append_consecutive_entries_of_its_terms() {
        let vote = Vote::new_committed(3, 1);
        assert_eq!(
            check_append(1, &vote, Some(log_id(2, 4)), &blanks(&[(2, 5), (3, 6)])),
            Ok(())
        );
        assert_eq!(check_append(1, &vote, None, &blanks(&[(0, 0), (1, 1)])), Ok(()));
        assert_eq!(check_append(1, &vote, Some(log_id(3, 4)), &[]), Ok(()));
    }

    #[test]
    fn an_append_under_anothers_vote_is_refused() {
        assert_eq!(
            check_append(2, &Vote::new_committed(3, 1), None, &[]),
            Err(Refusal::Inconsistent)
        );
    }

    #[test]
    fn an_append_under_a_vote_without_quorum_is_refused() {
        assert_eq!(check_append(1, &Vote::new(3, 1), None, &[]), Err(Refusal::Inconsistent));
    }

    #[test]
    fn entries_with_a_gap_a_repeat_or_a_falling_or_future_term_are_refused() {
        let vote = Vote::new_committed(3, 1);
        for ids in [
            &[(3, 6)][..],
            &[(3, 5), (3, 5)],
            &[(3, 5), (2, 6)],
            &[(4, 5)],
            &[(1, 5)],
        ] {
            let checked = check_append(1, &vote, Some(log_id(2, 4)), &blanks(ids));
            assert_eq!(checked, Err(Refusal::Inconsistent), "{ids:?}");
        }
    }

    #[test]
    fn a_membership_other_than_the_rosters_is_refused() {
        let voters = BTreeSet::from([1, 2, 3]);
        let membership_entry = |configs: Vec<BTreeSet<u64>>, nodes: &[u64]| {
            let membership = Membership::new_with_defaults(configs, nodes.iter().copied());
            [Entry {
                log_id: log_id(1, 0),
                payload: EntryPayload::Membership(membership),
            }]
        };
        let same = membership_entry(vec![voters.clone()], &[]);
        assert_eq!(check_members(&voters, &same), Ok(()));
        assert_eq!(check_members(&voters, &blanks(&[(1, 1)])), Ok(()));
        let alone = BTreeSet::from([3]);
        for other in [
            membership_entry(vec![alone.clone()], &[]),
            membership_entry(vec![voters.clone(), alone], &[]),
            membership_entry(vec![voters.clone()], &[4]),
        ] {
            assert_eq!(check_members(&voters, &other), Err(Refusal::Inconsistent), "{other:?}");
        }
    }

    #[test]
    fn a_ballot_for_another_or_already_granted_is_refused() {
        let ballot = |vote| Ballot { vote, last: None };
        assert!(check_ballot(1, ballot(Vote::new(3, 1))).is_ok());
        assert!(check_ballot(1, ballot(Vote::new(3, 2))).is_err());
        assert!(check_ballot(1, ballot(Vote::new_committed(3, 1))).is_err());
    }

    #[test]
    fn only_entries_that_differ_from_committed_ones_contradict() {
        let own_id_at = |index: u64| match index {
            0..=2 => None,
            3..=5 => Some(log_id(2, index)),
            6..=8 => Some(log_id(4, index)),
            _ => None,
        };
        let committed = Some(log_id(4, 6));
        let same = [log_id(1, 2), log_id(2, 3), log_id(4, 6)];
        assert!(!contradicts_log(&same, committed, own_id_at));
        assert!(
            !contradicts_log(&[log_id(5, 7), log_id(5, 8)], committed, own_id_at),
            "not committed"
        );
        for other in [log_id(1, 4), log_id(3, 5), log_id(5, 6), log_id(5, 2)] {
            assert!(contradicts_log(&[other], committed, own_id_at), "{other}");
        }
        let furthest_sent = committed.into_iter().chain([log_id(9, 20)]);
        let purged = |index| own_id_at(index).filter(|id| id.index > 6);
        assert!(
            contradicts_log(&[log_id(6, 3)], furthest_sent, purged),
            "an order that is known stays so"
        );
        assert!(
            !contradicts_log(&[log_id(1, 4)], None, own_id_at),
            "nothing is committed"
        );
    }

    #[test]
    fn a_term_that_elections_can_reach_is_believed() {
        let clamp = |term, own_term| clamp_term(Vote::new_committed(term, 1), own_term);
        let furthest = 9 + TERMS_AHEAD_MAX;
        assert_eq!(clamp(3, 9), Vote::new_committed(3, 1));
        assert_eq!(clamp(furthest, 9), Vote::new_committed(furthest, 1));
        for far in [furthest + 1, u64::MAX] {
            assert_eq!(clamp(far, 9), Vote::new(furthest, 1), "and nobody was elected there");
        }
        assert_eq!(clamp(u64::MAX, u64::MAX - 1), Vote::new_committed(u64::MAX, 1));
    }

    #[test]
    fn each_seeded_bug_is_found_by_its_test_here() {
        symbolon_sabotage::caught_in(file!());
    }
}
