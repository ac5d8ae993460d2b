//! Submits commands, and distinguishes failures from unknown outcomes.
//!
//! A command is applied only once, by its nonce, so the same bytes may go to any node, any number of times. If a node
//! may have proposed a command and gave no answer, only the outcome recorded under that nonce shows what happened.
//! Until then, the client reports that the outcome is unknown.

use crate::client::{Client, Inner};
use crate::error::{Error, Misdeed};
use crate::failure_summary::{AttemptSummary, as_request_rejection, error_from_failures, is_request_rejection};
use crate::hedging::HedgeDelay;
use crate::limits::{COMMAND_LARGE_FROM, LARGE_WITHIN, RETRY_PAUSE, RETRY_PAUSE_MAX, TOLD_WITHIN};
use crate::node::{Failure, Node};
use crate::random;
use crate::round::{Event, Round};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_wire::command::{CommandError, CommandId, may_leave_no_record};
use symbolon_wire::limits::COMMAND_BYTES_MAX;
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::v1::response::Result as Answer;
use symbolon_wire::{Code, Message, v1};
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

/// The level of confirmation that a write must reach before it is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u32)]
pub enum Level {
    /// The write is committed to the replicated log, so every node can get its fragment.
    #[default]
    Committed = 0,
    /// The write is answered once t+1 nodes have decrypted and checked their fragments.
    Verified = 1,
    /// All nodes have decrypted and verified their fragments of the written secret.
    Full = 2,
}

/// The result of a command (a signed request to change the cluster's state) that the cluster has applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Submitted {
    /// The node that answered.
    pub node: u16,
    /// The log index of the command's entry.
    pub index: u64,
    /// The consensus term of the command's log entry.
    pub term: u64,
    /// The value of the replicated log's hash chain at the command's entry. It is a hash over the log up to that entry.
    pub chain: Hash,
    /// The number of the secret version that the command created, or 0 if the command creates none.
    pub version: u64,
    /// The hash that identifies the stored version, if the command wrote a secret.
    pub record_hash: Option<Hash>,
    /// Whether the same command had been applied before. If so, the other fields describe the outcome that was recorded
    /// then.
    pub repeated: bool,
}

/// The final outcome of a submitted command.
pub(crate) enum CommandOutcome {
    /// The command was applied.
    Applied(Submitted),
    /// The command was recorded without effect. The error gives the reason.
    Refused(Error),
}

impl Client {
    /// Submits a command that already carries its signatures, such as those of several operators. The same bytes may be
    /// submitted again.
    ///
    /// # Errors
    /// The recorded refusal; [`Code::OutcomeUnknown`] with the command; node errors as for [`Client::get`].
    pub async fn submit_signed(&self, command: v1::Command, level: Level) -> Result<Submitted, Error> {
        match self.inner().submit("submit the command", &command, level).await? {
            CommandOutcome::Applied(submitted) => Ok(submitted),
            CommandOutcome::Refused(error) => Err(error),
        }
    }
}

impl Inner {
    /// Builds a command from `payload`, signs it as this client and submits it. Retries once if the estimate of log
    /// time was wrong.
    pub(crate) async fn sign_and_submit(
        self: &Arc<Self>,
        operation: &str,
        payload: Payload,
    ) -> Result<Submitted, Error> {
        let mut may_retry = true;
        loop {
            let command = self.signed_command(random::bytes(), payload.clone())?;
            match self.submit(operation, &command, Level::Committed).await? {
                CommandOutcome::Applied(submitted) => return Ok(submitted),
                CommandOutcome::Refused(error) if error.code == Code::Expired && std::mem::take(&mut may_retry) => {
                    self.refresh_log_time().await;
                }
                CommandOutcome::Refused(error) => return Err(error),
            }
        }
    }

    /// Builds a command from `payload` and signs it with this client's identity. Nodes recognize a repeated command by
    /// its `nonce`.
    pub(crate) fn signed_command(&self, nonce: [u8; 32], payload: Payload) -> Result<v1::Command, Error> {
        let roster = &self.net.roster;
        let identity = &self.net.identity;
        let life_ms = u64::try_from(self.net.options.command_life.as_millis()).unwrap_or(u64::MAX);
        let expires_ms = self.clock.now_ms().saturating_add(life_ms);
        let body =
            symbolon_wire::command::encode_body(roster.cluster, identity.principal(), &nonce, expires_ms, payload);
        let mut command = v1::Command {
            body,
            signatures: Vec::with_capacity(1),
        };
        crate::command::sign_command(&mut command, identity)?;
        Ok(command)
    }

    /// Waits until a large command of `bytes` bytes fits within the client's limit on bytes in flight, and reserves
    /// them. Returns `None` immediately for a small command.
    async fn reserve_capacity(&self, bytes: usize) -> Result<Option<SemaphorePermit<'_>>, Error> {
        if bytes <= COMMAND_LARGE_FROM {
            return Ok(None);
        }
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permit = self.command_bytes.acquire_many(permits).await;
        permit
            .map(Some)
            .map_err(|error| Error::new(Code::Internal, error.to_string()))
    }

    /// Submits a command, and retries until its outcome is confirmed or the client's `write_within` timeout has passed.
    pub(crate) async fn submit(
        self: &Arc<Self>,
        operation: &str,
        command: &v1::Command,
        level: Level,
    ) -> Result<CommandOutcome, Error> {
        let size = command.encoded_len();
        if size > COMMAND_BYTES_MAX {
            let message = format!("cannot {operation}: {size} bytes; at most {COMMAND_BYTES_MAX} are allowed");
            return Err(Error::new(Code::TooLarge, message));
        }
        let malformed = |error: CommandError| Error::new(Code::Malformed, format!("cannot {operation}: {error}"));
        let id = CommandId::of(command).map_err(malformed)?;
        let _permit = self.reserve_capacity(size).await?;
        let timeout = self.net.options.limit_to_deadline(self.net.options.write_within);
        let deadline = Instant::now() + timeout;
        // Reserve time to learn whether the write is committed, in case too few nodes confirm the requested level.
        let level_deadline = deadline - TOLD_WITHIN.min(timeout / 4);
        let mut may_be_proposed = false;
        let mut pause = RETRY_PAUSE;
        let mut requested_level = level;
        let mut inner = Arc::clone(self);
        loop {
            let bytes = encode_submission(command, requested_level);
            let offer_deadline = if requested_level == Level::Committed {
                deadline
            } else {
                level_deadline
            };
            let mut offer_result = inner.offer(&bytes, requested_level, offer_deadline).await;
            may_be_proposed |= offer_result.may_be_proposed;
            if let Some((mut node, mut recorded)) = offer_result.answer.take() {
                let confirmation = match recorded.leaves_record() {
                    true => inner.confirm_outcome(&id, node, &recorded, deadline).await,
                    false => match inner
                        .confirm_refusal(&id, &bytes, (node, &mut recorded), deadline)
                        .await
                    {
                        RefusalCheck::Confirmed => Ok(()),
                        RefusalCheck::TooFewAnswers(failures) => Err(failures),
                        RefusalCheck::Overruled(other, answer) => {
                            may_be_proposed = true;
                            inner.deprioritize_node(node);
                            (node, recorded) = (other, answer);
                            Ok(())
                        }
                    },
                };
                let Err(contradictions) = confirmation else {
                    let level_result = if requested_level == level {
                        inner
                            .confirm_level(requested_level, &bytes, (node, &recorded), offer_deadline)
                            .await
                    } else {
                        Err(None)
                    };
                    let outcome = final_outcome(operation, command, node, recorded, may_be_proposed)?;
                    return match level_result {
                        Ok(()) => Ok(outcome),
                        Err(node_reporting_not_found) => {
                            Err(level_unconfirmed_error(operation, outcome, node_reporting_not_found))
                        }
                    };
                };
                // The node may have lied and not passed the command on: offer it to the others.
                may_be_proposed = true;
                inner.deprioritize_node(node);
                offer_result.failures.push((node, unconfirmed_claim(&recorded)));
                offer_result.failures.extend(contradictions);
            }
            if requested_level != Level::Committed
                && offer_result.failures.iter().any(|(_, failure)| is_timeout(failure))
            {
                // The level was not confirmed in time. Sending the same bytes again shows whether the write is
                // committed.
                requested_level = Level::Committed;
                continue;
            }
            // The same bytes may go to any node, even to one that has joined since.
            if let Some(next) = inner.follow_roster_change().await {
                inner = next;
                continue;
            }

            // Give up if no time is left or too many nodes refuse. Otherwise pause and retry.
            let refusals = offer_result
                .failures
                .iter()
                .filter(|(_, failure)| as_request_rejection(failure).is_some())
                .count();
            let is_final = Instant::now() + pause >= deadline || refusals >= inner.refusal_threshold();
            if is_final && may_be_proposed {
                return Err(unknown_outcome_error(operation, command, &offer_result.failures));
            }
            if is_final {
                let summary = AttemptSummary {
                    operation_name: operation,
                    required_answers: 1,
                    answer_count: 0,
                    threshold: inner.threshold(),
                    refusal_threshold: inner.refusal_threshold(),
                };
                return Err(error_from_failures(&summary, offer_result.failures, Vec::new()));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    /// Sends an encoded command to the nodes in turn, starting with the leader, until one reports an outcome. If an
    /// answer is slow, the next node is asked in parallel. `level` says how many nodes must have checked their
    /// fragments of a write.
    async fn offer(self: &Arc<Self>, bytes: &Bytes, level: Level, deadline: Instant) -> OfferResult {
        let (node_timeout, hedge_delay) = self.timing_for(bytes);
        let send = |node: Arc<Node>| {
            let bytes = bytes.clone();
            // The time left now: the nodes asked before have used some of it.
            let remaining = deadline.saturating_duration_since(Instant::now());
            let timeout = match level {
                Level::Committed => remaining.min(node_timeout),
                Level::Verified | Level::Full => remaining,
            };
            async move { submit_to_node(&node, bytes, timeout).await }
        };
        let mut round = Round::new(self.nodes_leader_first(), hedge_delay);
        round.ask(send);
        let mut result = OfferResult {
            answer: None,
            failures: Vec::new(),
            may_be_proposed: false,
        };
        loop {
            match round.next().await {
                Event::Response(node, Ok(submitted)) => {
                    // Such a refusal is final only if no other node has got the command applied first.
                    while submitted.may_hide_earlier_copy() && !result.may_be_proposed && round.pending_count() > 0 {
                        result.may_be_proposed = match round.next().await {
                            Event::Response(_, Ok(answer)) => !submitted.is_same_refusal(&answer),
                            Event::Response(_, Err(failure)) => may_have_been_proposed(&failure),
                            Event::Slow | Event::Idle => false,
                        };
                    }
                    // Other nodes that were offered the command may have proposed it before.
                    result.may_be_proposed |= round.pending_count() > 0;
                    result.answer = Some((node, submitted));
                    return result;
                }
                Event::Response(node, Err(failure)) => {
                    result.may_be_proposed |= may_have_been_proposed(&failure);
                    result.failures.push((node, failure));
                    round.ask(send);
                }
                Event::Slow => {
                    round.ask(send);
                }
                Event::Idle => return result,
            }
        }
    }

    /// Returns how long a node may take to answer a command of this size, and the delay before another node is asked as
    /// well.
    fn timing_for(&self, bytes: &Bytes) -> (Duration, &HedgeDelay) {
        let options = &self.net.options;
        match bytes.len() > COMMAND_LARGE_FROM {
            true => (
                options.request_timeout.max(LARGE_WITHIN),
                &self.hedge_delays.large_commands,
            ),
            false => (options.request_timeout, &self.hedge_delays.commands),
        }
    }

    /// Checks one node's claim that a command was refused and that no outcome was recorded, by sending the command to t
    /// - 1 other nodes.
    ///
    /// They get the command itself, because a node that invented the refusal could still add the command to the
    /// replicated log later. If one of them answers differently, that answer must be confirmed too, because any node
    /// may lie.
    async fn confirm_refusal(
        self: &Arc<Self>,
        id: &CommandId,
        bytes: &Bytes,
        (claimant, claimed_refusal): (u16, &mut ReportedOutcome),
        deadline: Instant,
    ) -> RefusalCheck {
        let mut needed = self.threshold().saturating_sub(1);
        let (timeout, hedge_delay) = self.timing_for(bytes);
        let send = |node: Arc<Node>| {
            let bytes = bytes.clone();
            let remaining = deadline.saturating_duration_since(Instant::now());
            async move { submit_to_node(&node, bytes, remaining.min(timeout)).await }
        };
        let mut round = Round::new(self.ranked_nodes(&[claimant]), hedge_delay);
        for _ in 0..needed {
            round.ask(send);
        }
        let mut failures = Vec::new();
        while needed > 0 {
            match round.next().await {
                Event::Response(_, Ok(answer)) if claimed_refusal.is_same_refusal(&answer) => {
                    claimed_refusal.drop_unconfirmed_advice(&answer);
                    needed -= 1;
                }
                Event::Response(node, Ok(answer)) => {
                    failures.push((node, unconfirmed_claim(&answer)));
                    if answer.leaves_record() {
                        let Err(contradictions) = self.confirm_outcome(id, node, &answer, deadline).await else {
                            return RefusalCheck::Overruled(node, answer);
                        };
                        self.deprioritize_node(node);
                        failures.extend(contradictions);
                    }
                    round.ask(send);
                }
                Event::Response(node, Err(failure)) => {
                    failures.push((node, failure));
                    round.ask(send);
                }
                Event::Slow => {
                    round.ask(send);
                }
                Event::Idle if claimed_refusal.is_confirmed_by_rejections(&failures, needed) => break,
                Event::Idle => return RefusalCheck::TooFewAnswers(failures),
            }
        }
        RefusalCheck::Confirmed
    }

    /// Makes the client try node `index` last for a while, because other nodes did not confirm that node's answer.
    fn deprioritize_node(&self, index: u16) {
        if let Some(node) = self.node(index) {
            node.deprioritize();
        }
        let _ = self
            .leader
            .compare_exchange(index, 0, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn nodes_leader_first(&self) -> Vec<Arc<Node>> {
        let leader = self.leader.load(Ordering::Relaxed);
        let mut nodes = self.ranked_nodes(&[]);
        nodes.sort_by_key(|node| (node.rank().0, node.index != leader));
        nodes
    }
}

fn encode_submission(command: &v1::Command, level: Level) -> Bytes {
    let submit = v1::Submit {
        command: Some(command.clone()),
        level: level as u32,
    };
    crate::query::encode(v1::request::Kind::Submit(submit))
}

/// Converts the outcome that `node` recorded for a command into the result for the caller.
///
/// `may_be_proposed` says that an earlier copy of the command may have reached the replicated log. Some refusals then
/// leave the outcome unknown, and this function returns an error.
fn final_outcome(
    operation: &str,
    command: &v1::Command,
    node: u16,
    recorded: ReportedOutcome,
    may_be_proposed: bool,
) -> Result<CommandOutcome, Error> {
    let is_unknown = may_be_proposed && recorded.may_hide_earlier_copy();
    match recorded {
        ReportedOutcome::Applied(submitted) => Ok(CommandOutcome::Applied(submitted)),
        ReportedOutcome::Refused { error, index } if is_unknown => {
            let failure = Failure::Refused {
                error,
                state_index: index,
            };
            Err(unknown_outcome_error(operation, command, &[(node, failure)]))
        }
        ReportedOutcome::Refused { error, .. } => Ok(CommandOutcome::Refused(error)),
    }
}

/// Returns the error for a write that is committed, but not confirmed by as many nodes as requested.
/// `node_reporting_not_found` is the node, if any, that says that the written version no longer exists.
fn level_unconfirmed_error(operation: &str, outcome: CommandOutcome, node_reporting_not_found: Option<u16>) -> Error {
    match outcome {
        CommandOutcome::Refused(error) => error,
        CommandOutcome::Applied(submitted) => {
            let Submitted { version, index, .. } = submitted;
            Error::new(
                Code::Timeout,
                format!("too few nodes have confirmed in time that they can {operation}"),
            )
            .because(match node_reporting_not_found {
                None => format!("it is committed anyway, as version {version}, at log index {index}"),
                Some(node) => format!(
                    "it was committed as version {version}, at log index {index}; node {node} says that it no longer exists"
                ),
            })
            .next("symbolon status")
        }
    }
}

/// The result of checking one node's refusal of a command, by asking other nodes about that command.
enum RefusalCheck {
    /// Enough other nodes refuse the command too.
    Confirmed,
    /// One node refused the command, but t nodes confirm that it has a recorded outcome. Holds the index of a node that
    /// reported this outcome, and the outcome.
    Overruled(u16, ReportedOutcome),
    /// Too few other nodes answered to confirm one node's refusal of the command. Holds the index and the error of each
    /// node that failed.
    TooFewAnswers(Vec<(u16, Failure)>),
}

/// The result of sending a command to one node after the other, until one reports an outcome.
struct OfferResult {
    answer: Option<(u16, ReportedOutcome)>,
    failures: Vec<(u16, Failure)>,
    /// Whether a node may have proposed the command to the replicated log without reporting the outcome.
    may_be_proposed: bool,
}

/// The recorded outcome of a command, as one node reports it.
pub(crate) enum ReportedOutcome {
    Applied(Submitted),
    Refused { error: Error, index: u64 },
}

impl ReportedOutcome {
    /// Returns the log index at which the command was applied or refused, as the node reports it.
    pub(crate) fn index(&self) -> u64 {
        match self {
            Self::Applied(submitted) => submitted.index,
            Self::Refused { index, .. } => *index,
        }
    }

    /// Returns whether this outcome is stored in the replicated state, so that other nodes can confirm it. Some
    /// refusals are not.
    fn leaves_record(&self) -> bool {
        match self {
            Self::Applied(_) => true,
            Self::Refused { error, .. } => !may_leave_no_record(error.code),
        }
    }

    /// Returns whether both outcomes are refusals with the same error code, of a kind that nodes might not record in
    /// the replicated state.
    fn is_same_refusal(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Refused { error, .. }, Self::Refused { error: other_error, .. }) => {
                other_error.code == error.code && may_leave_no_record(other_error.code)
            }
            _ => false,
        }
    }

    /// Returns whether an earlier copy of the command may have been applied, because nodes check for this error before
    /// they look up the nonce.
    fn may_hide_earlier_copy(&self) -> bool {
        matches!(self, Self::Refused { error, .. } if matches!(error.code, Code::Expired | Code::UnknownKey | Code::BadSignature))
    }

    /// Returns whether `needed` nodes have rejected the command for the same reason without proposing it, and no node may
    /// have proposed it. That happens if the signer's key is replaced meanwhile. If so, it drops unconfirmed advice.
    fn is_confirmed_by_rejections(&mut self, failures: &[(u16, Failure)], needed: usize) -> bool {
        let Self::Refused { error, .. } = self else {
            return false;
        };
        let failures = failures.iter().map(|(_, failure)| failure);
        let is_same = |failure: &&Failure| as_request_rejection(failure).is_some_and(|(code, _)| code == error.code);
        let rejections: Vec<&Failure> = failures.clone().filter(is_same).collect();
        error
            .next
            .take_if(|next| rejections.iter().any(|other| other.error().next.as_ref() != Some(next)));
        rejections.len() >= needed && !failures.clone().any(may_have_been_proposed)
    }

    /// Removes the suggested next step from this refusal, unless `other` suggests the same. People follow such advice,
    /// so one node's word is not enough.
    fn drop_unconfirmed_advice(&mut self, other: &Self) {
        if let (Self::Refused { error, .. }, Self::Refused { error: other_error, .. }) = (self, other)
            && other_error.next != error.next
        {
            error.next = None;
        }
    }

    /// Returns whether `other`, the outcome that another node has recorded for the same command, agrees with this one.
    pub(crate) fn matches_outcome(&self, other: &v1::RecordedOutcome) -> bool {
        let Some(outcome) = &other.outcome else { return false };
        match self {
            Self::Applied(submitted) => {
                let hash = submitted.record_hash.as_ref().map_or(&[][..], |hash| &hash[..]);
                let is_same_result =
                    outcome.code == 0 && outcome.version == submitted.version && outcome.record_hash == hash;
                // A repeated command may be reported at its own index, if the node keeps no chain value for the first
                // one.
                let is_same_index =
                    outcome.index == submitted.index || submitted.repeated && outcome.index < submitted.index;
                let is_forked =
                    outcome.index == submitted.index && !other.chain.is_empty() && other.chain != submitted.chain[..];
                is_same_result && is_same_index && !is_forked
            }
            Self::Refused { error, .. } => {
                let recorded = Error::from_outcome(outcome.clone());
                (error.code, &error.message, &error.because, &error.next)
                    == (recorded.code, &recorded.message, &recorded.because, &recorded.next)
            }
        }
    }
}

/// Returns the "outcome unknown" failure for a command whose outcome one node reported, but too few other nodes
/// confirmed.
fn unconfirmed_claim(recorded: &ReportedOutcome) -> Failure {
    let message = match recorded {
        ReportedOutcome::Applied(_) => "says that it was applied",
        ReportedOutcome::Refused { .. } => "says that it was refused",
    };
    let message = format!(
        "{message} at log index {}, which too few others confirm",
        recorded.index()
    );
    Failure::Unanswered(Error::new(Code::OutcomeUnknown, message))
}

fn is_timeout(failure: &Failure) -> bool {
    failure.error().code == Code::Timeout
}

/// Sends the bytes of a command to one node.
pub(crate) async fn submit_to_node(
    node: &Arc<Node>,
    bytes: Bytes,
    timeout: Duration,
) -> Result<ReportedOutcome, Failure> {
    let at_fault = || Failure::AtFault(Error::at_fault(node.index, Misdeed::NotAnAnswer));
    match node.request(bytes, timeout).await {
        Ok(response) => match response.answer {
            Answer::Submitted(reply) => parse_submitted(node.index, reply).ok_or_else(at_fault),
            _ => Err(at_fault()),
        },
        // A refusal with a log index was recorded when the command was applied. Other refusals came before anything was
        // proposed.
        Err(Failure::Refused { error, state_index }) if state_index > 0 && is_request_rejection(error.code) => {
            Ok(ReportedOutcome::Refused {
                error,
                index: state_index,
            })
        }
        Err(failure) => Err(failure),
    }
}

/// Parses a node's answer to a command. Returns `None` if it has no outcome, or a hash of the wrong length.
fn parse_submitted(node: u16, reply: v1::Submitted) -> Option<ReportedOutcome> {
    let outcome = reply.outcome?;
    if outcome.code != 0 {
        return Some(ReportedOutcome::Refused {
            error: Error::from_outcome(outcome),
            index: reply.index,
        });
    }
    let record_hash = match outcome.record_hash.len() {
        0 => None,
        _ => Some(outcome.record_hash.as_ref().try_into().ok()?),
    };
    Some(ReportedOutcome::Applied(Submitted {
        node,
        index: reply.index,
        term: reply.term,
        chain: reply.chain.as_ref().try_into().ok()?,
        version: outcome.version,
        record_hash,
        repeated: reply.repeated,
    }))
}

/// Returns whether the node may have proposed the command although it reported a failure or did not answer.
fn may_have_been_proposed(failure: &Failure) -> bool {
    match failure {
        Failure::NotSent(_) => false,
        Failure::Unanswered(_) | Failure::AtFault(_) => true,
        Failure::Refused { error, .. } => {
            matches!(error.code, Code::Timeout | Code::Internal | Code::OutcomeUnknown)
        }
    }
}

fn unknown_outcome_error(operation: &str, command: &v1::Command, failures: &[(u16, Failure)]) -> Error {
    let mut error = Error::new(
        Code::OutcomeUnknown,
        format!("cannot tell whether the request to {operation} was applied"),
    )
    .next("send the same bytes again: they are applied only once");
    for (node, failure) in failures {
        let node_error = failure.error();
        error
            .because
            .push(format!("node {node}: {} {}", node_error.code, node_error.message));
    }
    error.unknown_outcome_command = Some(command.encode_to_vec().into());
    error
}
