//! Submits commands, and distinguishes failures from unknown outcomes.
//!
//! A command is applied only once, by its nonce, so the same bytes may go to any node, any number of times. If a node
//! may have proposed a command and gave no answer, only the outcome recorded under that nonce shows what happened.
//! Until then, the client reports that the outcome is unknown.

use crate::client::{Client, Inner};
use crate::error::{Error, Misdeed};
use crate::failure_summary::{AttemptSummary, error_from_failures, is_about_request, refusal};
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
    /// Committed: every node can get its fragment.
    #[default]
    Committed = 0,
    /// t+1 nodes have opened and checked their fragments.
    Verified = 1,
    /// All nodes have opened and checked their fragments.
    Full = 2,
}

/// A command that was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Submitted {
    /// The node that answered.
    pub node: u16,
    /// The log index of the command's entry.
    pub index: u64,
    /// The consensus term of that entry.
    pub term: u64,
    /// The chain value at that entry.
    pub chain: Hash,
    /// The version that the command created, or 0 for kinds of command that create none.
    pub version: u64,
    /// The record hash of a write.
    pub record_hash: Option<Hash>,
    /// Whether the same bytes had been applied before. If so, this is the outcome recorded then.
    pub repeated: bool,
}

/// The result of submitting a command.
pub(crate) enum Settled {
    /// The command was applied.
    Done(Submitted),
    /// The command was recorded without effect, for this reason.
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
            Settled::Done(submitted) => Ok(submitted),
            Settled::Refused(error) => Err(error),
        }
    }
}

impl Inner {
    /// Signs a command of this principal and submits it. Retries once if the estimate of log time was wrong.
    pub(crate) async fn command(self: &Arc<Self>, operation: &str, payload: Payload) -> Result<Submitted, Error> {
        let mut may_retry = true;
        loop {
            let command = self.signed_command(random::bytes(), payload.clone())?;
            match self.submit(operation, &command, Level::Committed).await? {
                Settled::Done(submitted) => return Ok(submitted),
                Settled::Refused(error) if error.code == Code::Expired && std::mem::take(&mut may_retry) => {
                    self.ask_the_time().await;
                }
                Settled::Refused(error) => return Err(error),
            }
        }
    }

    /// Builds and signs a command of this principal under `nonce`.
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

    /// Waits until there is room for a large command among those in flight.
    async fn reserve_capacity(&self, bytes: usize) -> Result<Option<SemaphorePermit<'_>>, Error> {
        if bytes <= COMMAND_LARGE_FROM {
            return Ok(None);
        }
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permit = self.commands.acquire_many(permits).await;
        permit
            .map(Some)
            .map_err(|closed| Error::new(Code::Internal, closed.to_string()))
    }

    /// Submits a command until it is settled or `write_within` has passed.
    pub(crate) async fn submit(
        self: &Arc<Self>,
        operation: &str,
        command: &v1::Command,
        level: Level,
    ) -> Result<Settled, Error> {
        let bytes = command.encoded_len();
        if bytes > COMMAND_BYTES_MAX {
            let message = format!("cannot {operation}: {bytes} bytes; at most {COMMAND_BYTES_MAX} are allowed");
            return Err(Error::new(Code::TooLarge, message));
        }
        let malformed = |error: CommandError| Error::new(Code::Malformed, format!("cannot {operation}: {error}"));
        let id = CommandId::of(command).map_err(malformed)?;
        let _room = self.reserve_capacity(bytes).await?;
        let within = self.net.options.within(self.net.options.write_within);
        let until = Instant::now() + within;
        // Reserve time to learn whether the write is committed, in case too few nodes confirm the requested level.
        let confirmed_until = until - TOLD_WITHIN.min(within / 4);
        let mut may_be_proposed = false;
        let mut pause = RETRY_PAUSE;
        let mut requested_level = level;
        let mut inner = Arc::clone(self);
        loop {
            let bytes = encode_submission(command, requested_level);
            let offered_until = if requested_level == Level::Committed {
                until
            } else {
                confirmed_until
            };
            let mut offered = inner.offer(&bytes, requested_level, offered_until).await;
            may_be_proposed |= offered.may_be_proposed;
            if let Some((mut node, mut recorded)) = offered.answer.take() {
                let confirmed = match recorded.leaves_record() {
                    true => inner.confirm_outcome(&id, node, &recorded, until).await,
                    false => match inner.confirm_refusal(&id, &bytes, (node, &mut recorded), until).await {
                        SecondOpinion::Confirmed => Ok(()),
                        SecondOpinion::TooFewAnswers(failures) => Err(failures),
                        SecondOpinion::Overruled(other, answer) => {
                            may_be_proposed = true;
                            inner.deprioritize_node(node);
                            (node, recorded) = (other, answer);
                            Ok(())
                        }
                    },
                };
                let Err(contradictions) = confirmed else {
                    let reached = if requested_level == level {
                        inner
                            .confirm_level(requested_level, &bytes, (node, &recorded), offered_until)
                            .await
                    } else {
                        Err(None)
                    };
                    let settled = settle(operation, command, node, recorded, may_be_proposed)?;
                    return match reached {
                        Ok(()) => Ok(settled),
                        Err(gone) => Err(level_unconfirmed_error(operation, settled, gone)),
                    };
                };
                // The node may have lied and not passed the command on: offer it to the others.
                may_be_proposed = true;
                inner.deprioritize_node(node);
                offered.failures.push((node, unconfirmed_claim(&recorded)));
                offered.failures.extend(contradictions);
            }
            if requested_level != Level::Committed && offered.failures.iter().any(|(_, failure)| is_timeout(failure)) {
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
            let refusals = offered
                .failures
                .iter()
                .filter(|(_, failure)| refusal(failure).is_some())
                .count();
            let is_final = Instant::now() + pause >= until || refusals >= inner.blocking_refusals();
            if is_final && may_be_proposed {
                return Err(unknown_outcome_error(operation, command, &offered.failures));
            }
            if is_final {
                let summary = AttemptSummary {
                    operation_name: operation,
                    needed: 1,
                    answered: 0,
                    threshold: inner.threshold(),
                    blocking_refusals: inner.blocking_refusals(),
                };
                return Err(error_from_failures(&summary, offered.failures, Vec::new()));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    /// Offers the bytes to one node after the other, the leader first; asks one more whenever an answer takes long.
    async fn offer(self: &Arc<Self>, bytes: &Bytes, level: Level, until: Instant) -> OfferResult {
        let (within, spare) = self.timing_for(bytes);
        let ask = |node: Arc<Node>| {
            let bytes = bytes.clone();
            // The time left now: the nodes asked before have used some of it.
            let left = until.saturating_duration_since(Instant::now());
            let within = match level {
                Level::Committed => left.min(within),
                Level::Verified | Level::Full => left,
            };
            async move { submit_to_node(&node, bytes, within).await }
        };
        let mut round = Round::new(self.leader_first(), spare);
        round.ask(ask);
        let mut offered = OfferResult {
            answer: None,
            failures: Vec::new(),
            may_be_proposed: false,
        };
        loop {
            match round.next().await {
                Event::From(node, Ok(submitted)) => {
                    // Other nodes that were offered the command may have proposed it before.
                    offered.may_be_proposed |= round.pending() > 0;
                    offered.answer = Some((node, submitted));
                    return offered;
                }
                Event::From(node, Err(failure)) => {
                    offered.may_be_proposed |= may_have_been_proposed(&failure);
                    offered.failures.push((node, failure));
                    round.ask(ask);
                }
                Event::Slow => {
                    round.ask(ask);
                }
                Event::Idle => return offered,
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

    /// Asks t - 1 other nodes about a refusal that leaves no record. If a node invented the refusal, it could still log
    /// the command later, so the other nodes get the command too, and each reports its outcome. An answer that differs
    /// must be confirmed, because that node may lie as well.
    async fn confirm_refusal(
        self: &Arc<Self>,
        id: &CommandId,
        bytes: &Bytes,
        (claimant, refused): (u16, &mut Recorded),
        until: Instant,
    ) -> SecondOpinion {
        let mut needed = self.threshold().saturating_sub(1);
        let (within, spare) = self.timing_for(bytes);
        let ask = |node: Arc<Node>| {
            let bytes = bytes.clone();
            let left = until.saturating_duration_since(Instant::now());
            async move { submit_to_node(&node, bytes, left.min(within)).await }
        };
        let mut round = Round::new(self.ranked_nodes(&[claimant]), spare);
        for _ in 0..needed {
            round.ask(ask);
        }
        let mut failures = Vec::new();
        while needed > 0 {
            match round.next().await {
                Event::From(_, Ok(answer)) if refused.is_same_refusal(&answer) => {
                    refused.drop_unconfirmed_advice(&answer);
                    needed -= 1;
                }
                Event::From(node, Ok(answer)) => {
                    failures.push((node, unconfirmed_claim(&answer)));
                    if answer.leaves_record() {
                        let Err(contradictions) = self.confirm_outcome(id, node, &answer, until).await else {
                            return SecondOpinion::Overruled(node, answer);
                        };
                        self.deprioritize_node(node);
                        failures.extend(contradictions);
                    }
                    round.ask(ask);
                }
                Event::From(node, Err(failure)) => {
                    failures.push((node, failure));
                    round.ask(ask);
                }
                Event::Slow => {
                    round.ask(ask);
                }
                Event::Idle => return SecondOpinion::TooFewAnswers(failures),
            }
        }
        SecondOpinion::Confirmed
    }

    /// Asks a node last for a while, because others do not confirm its answer.
    fn deprioritize_node(&self, index: u16) {
        if let Some(node) = self.node(index) {
            node.deprioritize();
        }
        let _ = self
            .leader
            .compare_exchange(index, 0, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn leader_first(&self) -> Vec<Arc<Node>> {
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

/// Converts the recorded outcome for the caller.
fn settle(
    operation: &str,
    command: &v1::Command,
    node: u16,
    recorded: Recorded,
    may_be_proposed: bool,
) -> Result<Settled, Error> {
    match recorded {
        Recorded::Done(submitted) => Ok(Settled::Done(submitted)),
        // Apply checks these before it looks up the nonce, so an earlier copy may have been applied all the same.
        Recorded::Refused { error, index }
            if may_be_proposed && matches!(error.code, Code::Expired | Code::UnknownKey | Code::BadSignature) =>
        {
            let refused = Failure::Refused {
                error,
                state_index: index,
            };
            Err(unknown_outcome_error(operation, command, &[(node, refused)]))
        }
        Recorded::Refused { error, .. } => Ok(Settled::Refused(error)),
    }
}

/// Returns the error for a write that is committed, but not confirmed by as many nodes as requested. `gone` is a node
/// that says that the version does not exist any more.
fn level_unconfirmed_error(operation: &str, settled: Settled, gone: Option<u16>) -> Error {
    match settled {
        Settled::Refused(error) => error,
        Settled::Done(done) => {
            let Submitted { version, index, .. } = done;
            Error::new(
                Code::Timeout,
                format!("too few nodes have confirmed in time that they can {operation}"),
            )
            .because(match gone {
                None => format!("it stands all the same, as version {version}, at log index {index}"),
                Some(node) => format!(
                    "it was committed as version {version}, at log index {index}; node {node} says that it is gone since"
                ),
            })
            .next("symbolon status")
        }
    }
}

/// The other nodes' verdict on a command that one node refuses.
enum SecondOpinion {
    /// Enough other nodes refuse the command too.
    Confirmed,
    /// This node has a record of the command, which t nodes confirm.
    Overruled(u16, Recorded),
    /// Too few nodes answer.
    TooFewAnswers(Vec<(u16, Failure)>),
}

/// The result of offering a command to the nodes.
struct OfferResult {
    answer: Option<(u16, Recorded)>,
    failures: Vec<(u16, Failure)>,
    /// Whether a node may have proposed the command without reporting the outcome.
    may_be_proposed: bool,
}

/// The recorded outcome of a command, as one node reports it.
pub(crate) enum Recorded {
    Done(Submitted),
    Refused { error: Error, index: u64 },
}

impl Recorded {
    /// Returns the log index of the record, as the node reports it.
    pub(crate) fn index(&self) -> u64 {
        match self {
            Self::Done(submitted) => submitted.index,
            Self::Refused { index, .. } => *index,
        }
    }

    /// Returns whether this outcome leaves a record that other nodes have too.
    fn leaves_record(&self) -> bool {
        match self {
            Self::Done(_) => true,
            Self::Refused { error, .. } => !may_leave_no_record(error.code),
        }
    }

    /// Returns whether another node refuses the command for the same reason, without a record.
    fn is_same_refusal(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Refused { error, .. }, Self::Refused { error: other_error, .. }) => {
                other_error.code == error.code && may_leave_no_record(other_error.code)
            }
            _ => false,
        }
    }

    /// Removes the error's advice unless both nodes give it, because people follow such advice like a command.
    fn drop_unconfirmed_advice(&mut self, other: &Self) {
        if let (Self::Refused { error, .. }, Self::Refused { error: other_error, .. }) = (self, other)
            && other_error.next != error.next
        {
            error.next = None;
        }
    }

    /// Returns whether another node has recorded the same outcome.
    pub(crate) fn matches_outcome(&self, other: &v1::RecordedOutcome) -> bool {
        let Some(outcome) = &other.outcome else { return false };
        match self {
            Self::Done(done) => {
                let hash = done.record_hash.as_ref().map_or(&[][..], |hash| &hash[..]);
                let is_same_result =
                    outcome.code == 0 && outcome.version == done.version && outcome.record_hash == hash;
                // A repeated command may be reported at its own index, if the node keeps no chain value for the first
                // one.
                let is_same_index = outcome.index == done.index || done.repeated && outcome.index < done.index;
                let forked = outcome.index == done.index && !other.chain.is_empty() && other.chain != done.chain[..];
                is_same_result && is_same_index && !forked
            }
            Self::Refused { error, .. } => {
                let recorded = Error::from_outcome(outcome.clone());
                (error.code, &error.message, &error.because, &error.next)
                    == (recorded.code, &recorded.message, &recorded.because, &recorded.next)
            }
        }
    }
}

/// Returns the failure for an answer that other nodes do not confirm.
fn unconfirmed_claim(recorded: &Recorded) -> Failure {
    let message = match recorded {
        Recorded::Done(_) => "says that it was applied",
        Recorded::Refused { .. } => "says that it was refused",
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
pub(crate) async fn submit_to_node(node: &Arc<Node>, bytes: Bytes, within: Duration) -> Result<Recorded, Failure> {
    let at_fault = || Failure::AtFault(Error::at_fault(node.index, Misdeed::NotAnAnswer));
    match node.request(bytes, within).await {
        Ok(response) => match response.answer {
            Answer::Submitted(reply) => parse_submitted(node.index, reply).ok_or_else(at_fault),
            _ => Err(at_fault()),
        },
        // A refusal with a log index is what apply recorded there; other refusals came before anything was proposed.
        Err(Failure::Refused { error, state_index }) if state_index > 0 && is_about_request(error.code) => {
            Ok(Recorded::Refused {
                error,
                index: state_index,
            })
        }
        Err(failure) => Err(failure),
    }
}

/// Parses a node's answer to a command. Returns `None` if it has no outcome, or a hash of the wrong length.
fn parse_submitted(node: u16, reply: v1::Submitted) -> Option<Recorded> {
    let outcome = reply.outcome?;
    if outcome.code != 0 {
        return Some(Recorded::Refused {
            error: Error::from_outcome(outcome),
            index: reply.index,
        });
    }
    let record_hash = match outcome.record_hash.len() {
        0 => None,
        _ => Some(outcome.record_hash.as_ref().try_into().ok()?),
    };
    Some(Recorded::Done(Submitted {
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
