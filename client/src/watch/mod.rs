//! Watches secrets, and returns a change as soon as t nodes report it identically (docs/specs/watch.md). The client
//! asks each node for changes after its last answer, and the node answers when there are some. [`tally`] merges the
//! answers.

mod requests;
mod restores;
mod suspensions;
mod tally;

use self::restores::RestoreReports;
use self::suspensions::SuspensionReports;
use crate::client::{Client, Inner};
use crate::error::Error;
use crate::failure_summary::{AttemptSummary, as_request_rejection, error_from_failures};
use crate::limits::{WATCH_BACKLOG_MAX, WATCH_DOUBT, WATCH_REST, WATCH_STALLED_AFTER, WATCH_WAIT};
use crate::node::{Failure, Node};
use requests::{encode_watch_request, parse_target, poll};
use std::sync::Arc;
use std::time::Duration;
use symbolon_wire::change::{ChangeKind, Target};
use symbolon_wire::{Code, v1};
use tally::{Step, Tally};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How often a waiting watch checks its state.
const WAKE_INTERVAL: Duration = Duration::from_secs(1);

/// The change that one log entry made to one secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The index of the replicated log entry that made this change. A watch from this position continues after this
    /// change.
    pub index: u64,
    /// The secret's path.
    pub path: String,
    /// The kind of change.
    pub kind: ChangeKind,
    /// The affected versions, in ascending order. For [`ChangeKind::Metadata`], this is the version of the metadata.
    pub versions: Vec<u64>,
    /// The versions that this change also destroyed because of the secret's limit on versions, in ascending order.
    pub destroyed: Vec<u64>,
}

impl From<v1::Change> for Change {
    fn from(change: v1::Change) -> Self {
        Self {
            index: change.log_index,
            path: change.path,
            kind: ChangeKind::from_number(change.kind),
            versions: change.versions,
            destroyed: change.destroyed,
        }
    }
}

/// A watch on a secret or folder. Dropping it cancels the watch.
pub struct Watch {
    inner: Arc<Inner>,
    target: Target,
    operation: String,
    tally: Tally,
    restores: RestoreReports,
    suspensions: SuspensionReports,
    nodes: Vec<NodeWatchState>,
    polls: JoinSet<WatchResponse>,
    /// Whether the next requests ask for an immediate answer, even without changes.
    answer_immediately: bool,
    /// The index of the log entry on which the nodes disagree, and the time at which the disagreement began.
    disagreement: Option<(u64, Instant)>,
    /// The time at which the watch last advanced in the log.
    advanced_at: Instant,
    /// The time at which a caller last waited for a change.
    last_waited_at: Instant,
}

/// The state of a watch for one node.
struct NodeWatchState {
    node: Arc<Node>,
    has_pending_request: bool,
    paused_until: Instant,
    /// The failure of the last request, or `None` after an answer.
    failure: Option<Failure>,
    /// Set if the node's history of changes does not reach back far enough. Holds the log index that the watch asked
    /// for, and the node's own position in the log.
    history_gap: Option<(u64, u64)>,
}

/// A node's answer, with the details of the request that it belongs to.
struct WatchResponse {
    node: u16,
    after: u64,
    was_long_poll: bool,
    sent_at: Instant,
    reply: Result<v1::WatchReply, Failure>,
}

impl Client {
    /// Watches a secret (`prod/stripe/key`) or everything below a folder (`prod/`, or `/` for everything). The watch
    /// starts after the position `after`, which is the index of a [`Change`] or the value of [`Watch::position`]. If
    /// `after` is `None`, it starts now.
    ///
    /// To watch a secret, the client needs `readMetadata` on it. To watch a folder, it needs `list`, and is notified
    /// only of secrets whose metadata it may read. The secret need not exist yet.
    ///
    /// # Errors
    /// [`Code::BadPath`]; [`Code::Denied`]; node errors as for [`Client::get`].
    pub async fn watch(&self, path: &str, after: Option<u64>) -> Result<Watch, Error> {
        let target = parse_target(path)?;
        let operation = format!("watch {path}");
        // Ask even if `after` is given, so that an unauthorised client is denied immediately.
        let (current_position, restores) = self.inner().start_position(&operation, &target).await?;
        let position = after.unwrap_or(current_position);
        Ok(Watch::new(
            self.inner().clone(),
            target,
            operation,
            (position, restores),
        ))
    }
}

impl Watch {
    fn new(inner: Arc<Inner>, target: Target, operation: String, (position, restores): (u64, RestoreReports)) -> Self {
        let now = Instant::now();
        let initial_state = |node: &Arc<Node>| NodeWatchState {
            node: node.clone(),
            has_pending_request: false,
            paused_until: now,
            failure: None,
            history_gap: None,
        };
        Self {
            tally: Tally::new(inner.nodes.iter().map(|node| node.index), inner.threshold(), position),
            nodes: inner.nodes.iter().map(initial_state).collect(),
            restores,
            suspensions: SuspensionReports::default(),
            inner,
            target,
            operation,
            polls: JoinSet::new(),
            answer_immediately: false,
            disagreement: None,
            advanced_at: now,
            last_waited_at: now,
        }
    }

    /// Returns the log index up to which all changes have been returned. A watch from this position continues where
    /// this one stops.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.tally.position()
    }

    /// Waits for the next change, even across lost connections, restarts and elections. No change is lost if the future
    /// is dropped.
    ///
    /// # Errors
    /// [`Code::TooFarBehind`] if t nodes do not reach back to the position or were restored, or after a suspension
    /// from part of the folder: start a new watch, and read everything again.
    /// [`Code::Denied`] or [`Code::UnknownKey`] once access is revoked.
    /// [`Code::Overloaded`] if too many watches wait. [`Code::NoQuorum`] or [`Code::NotFresh`] if t nodes have not
    /// agreed on anything for [`WATCH_STALLED_AFTER`]; another call continues the watch.
    pub async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if self.last_waited_at.elapsed() > 5 * WAKE_INTERVAL {
                // No node was asked while no caller waited, or while the process was frozen.
                self.advanced_at = Instant::now();
            }
            self.last_waited_at = Instant::now();
            self.follow_roster();
            self.check_no_gap()?;
            if let Some(change) = self.next_agreed_change() {
                return Ok(change.into());
            }
            if let Err(error) = self.check_can_continue() {
                // Another call continues the watch.
                self.advanced_at = self.last_waited_at;
                for state in &mut self.nodes {
                    (state.failure, state.history_gap) = (None, None);
                }
                return Err(error);
            }
            self.send_requests();
            let wake_time = self.next_wake_time();
            tokio::select! {
                biased;
                Some(joined) = self.polls.join_next(), if !self.polls.is_empty() => {
                    // An aborted request has no answer.
                    if let Ok(response) = joined {
                        self.record_response(response);
                    }
                }
                () = tokio::time::sleep_until(wake_time) => {}
            }
        }
    }

    /// Switches to the nodes of the newest roster, if it has changed, and continues from the same position.
    fn follow_roster(&mut self) {
        let newest = Arc::clone(self.inner.latest());
        if !Arc::ptr_eq(&newest, &self.inner) {
            let progress = (self.position(), self.restores.clone());
            *self = Self {
                suspensions: self.suspensions.clone(),
                ..Self::new(newest, self.target.clone(), self.operation.clone(), progress)
            };
        }
    }

    /// Returns the next change that t nodes report, if there is one.
    fn next_agreed_change(&mut self) -> Option<v1::Change> {
        let previous_position = self.tally.position();
        let step = self.tally.step();
        if self.tally.position() != previous_position {
            self.advanced_at = Instant::now();
        }
        match step {
            Step::Change(change) => {
                self.disagreement = None;
                return Some(change);
            }
            Step::Wait => self.disagreement = None,
            Step::Split(index) => {
                let now = Instant::now();
                let since = self
                    .disagreement
                    .filter(|(at, _)| *at == index)
                    .map_or(now, |(_, since)| since);
                self.disagreement = Some((index, since));
            }
        }
        None
    }

    /// Fails if the position belongs to a history that a restore has lost, or if a suspension may have hidden changes.
    fn check_no_gap(&self) -> Result<(), Error> {
        let has_stalled = self.advanced_at.elapsed() >= WATCH_STALLED_AFTER;
        let reason = if self.restores.count(has_stalled) >= self.inner.refusal_threshold() {
            "the cluster was restored from backups"
        } else if self.suspensions.has_ended(self.inner.threshold()) {
            "secrets may have changed while you were suspended from them"
        } else {
            return Ok(());
        };
        let message = format!("cannot {}: {reason}", self.operation);
        Err(Error::new(Code::TooFarBehind, message).next("start a new watch, and then read everything again"))
    }

    /// Returns an error if the watch cannot continue. That happens if it has stalled, or if too many nodes reject it or
    /// no longer have the past changes that it needs.
    fn check_can_continue(&self) -> Result<(), Error> {
        let summary = |answered| AttemptSummary {
            operation_name: &self.operation,
            required_answers: self.inner.threshold(),
            answer_count: answered,
            threshold: self.inner.threshold(),
            refusal_threshold: self.inner.refusal_threshold(),
        };
        let failures: Vec<(u16, Failure)> = self
            .nodes
            .iter()
            .filter_map(|state| state.failure.clone().map(|failure| (state.node.index, failure)))
            .collect();
        let is_overloaded = |failure: &&(u16, Failure)| failure.1.error().code == Code::Overloaded;
        if failures.iter().filter(is_overloaded).count() >= self.inner.refusal_threshold() {
            let overload_error = Error::new(
                Code::Overloaded,
                format!("cannot {}: the nodes are serving too many watches", self.operation),
            );
            let reasons = failures
                .iter()
                .map(|(node, failure)| format!("node {node}: {}", failure.error().in_one_line()));
            return Err(reasons
                .fold(overload_error, Error::because)
                .next("stop other watches, then try again"));
        }

        let refusal_count = failures
            .iter()
            .filter(|(_, failure)| as_request_rejection(failure).is_some())
            .count();
        if refusal_count >= self.inner.refusal_threshold() {
            return Err(error_from_failures(&summary(0), failures, Vec::new()));
        }

        let position = self.tally.position();
        let history_gaps = self.nodes.iter().filter_map(|state| state.history_gap);
        let mut node_positions: Vec<u64> = history_gaps
            .filter(|(at, _)| *at == position)
            .map(|(_, current_position)| current_position)
            .collect();
        if node_positions.len() >= self.inner.refusal_threshold() {
            // Enough nodes are at this position or beyond that at least one of them is honest.
            node_positions.sort_unstable_by(|left, right| right.cmp(left));
            let rank = self.inner.threshold().min(node_positions.len()).saturating_sub(1);
            let current_position = node_positions.get(rank).copied().unwrap_or_default();
            return Err(too_far_behind_error(&self.operation, position, current_position));
        }

        if self.advanced_at.elapsed() >= WATCH_STALLED_AFTER {
            if let Some((index, _)) = self.disagreement {
                let stalled_error =
                    Error::new(Code::NotFresh, format!("cannot {}: nodes do not agree", self.operation));
                let stalled_error = self
                    .tally
                    .describe_reports(index)
                    .into_iter()
                    .fold(stalled_error, Error::because);
                return Err(stalled_error.next("symbolon status"));
            }
            let answered = self.nodes.len() - failures.len();
            return Err(error_from_failures(&summary(answered), failures, Vec::new()));
        }
        Ok(())
    }

    /// Sends a watch request to each node that has no pending request, is not paused, and has not reported too many
    /// unconfirmed changes.
    fn send_requests(&mut self) {
        let now = Instant::now();
        if self.disagreement.is_some_and(|(_, since)| since + WATCH_DOUBT <= now) {
            self.tally.discard_unsettled();
            self.disagreement = None;
            self.restart_requests();
        }
        let timeout = WATCH_WAIT + self.inner.net.options.request_timeout;
        for state in &mut self.nodes {
            let index = state.node.index;
            if state.has_pending_request || state.paused_until > now || self.tally.backlog(index) >= WATCH_BACKLOG_MAX {
                continue;
            }
            // If nodes restart in turn, no long request may ever complete, and an idle watch would seem to have stalled.
            let was_away = state
                .failure
                .as_ref()
                .is_some_and(|failure| failure.error().code != Code::Overloaded);
            let wait = if self.answer_immediately || was_away {
                Duration::ZERO
            } else {
                WATCH_WAIT
            };
            state.has_pending_request = true;
            let node = state.node.clone();
            let after = self.tally.request_position(index);
            let bytes = encode_watch_request(&self.target, after, wait, false);
            self.polls.spawn(async move {
                WatchResponse {
                    node: index,
                    after,
                    was_long_poll: !wait.is_zero(),
                    sent_at: now,
                    reply: poll(node, bytes, timeout).await,
                }
            });
        }
        self.answer_immediately = false;
    }

    /// Cancels the pending requests, so that all nodes are asked again and answer immediately.
    fn restart_requests(&mut self) {
        self.polls = JoinSet::new();
        self.nodes
            .iter_mut()
            .for_each(|state| state.has_pending_request = false);
        self.answer_immediately = true;
    }

    fn next_wake_time(&self) -> Instant {
        let pause_ends = self
            .nodes
            .iter()
            .filter(|state| !state.has_pending_request)
            .map(|state| state.paused_until);
        let now = Instant::now();
        let disagreement_deadline = self.disagreement.map(|(_, since)| since + WATCH_DOUBT);
        pause_ends
            .chain(disagreement_deadline)
            .filter(|wake| *wake > now)
            .fold(now + WAKE_INTERVAL, Instant::min)
    }

    fn record_response(&mut self, response: WatchResponse) {
        let WatchResponse {
            node,
            after,
            was_long_poll,
            sent_at: since,
            reply,
        } = response;
        let position = self.tally.position();
        let Some(state) = self.nodes.iter_mut().find(|state| state.node.index == node) else {
            return;
        };
        state.has_pending_request = false;
        let now = Instant::now();
        let failure = match reply {
            Ok(reply) => {
                self.restores.record(node, after, &reply);
                self.suspensions.record(node, &reply, self.inner.threshold());
                // A node that answers immediately without changes must not be asked in a loop.
                if was_long_poll && reply.changes.is_empty() && now < since + WATCH_REST {
                    state.paused_until = now + WATCH_REST;
                }
                match self.tally.record(node, &self.target, after, reply) {
                    Ok(()) => {
                        (state.failure, state.history_gap) = (None, None);
                        return;
                    }
                    Err(misdeed) => Failure::AtFault(Error::at_fault(node, misdeed)),
                }
            }
            Err(failure) => failure,
        };
        state.paused_until = now + WATCH_REST;
        let previous_gap = state.history_gap.take();
        let mut answer_immediately = false;
        if let Failure::Refused { error, state_index } = &failure
            && error.code == Code::TooFarBehind
        {
            // Usually the node was restarted, and the other nodes can report the changes up to its position, so ask
            // them immediately.
            answer_immediately = after == position && previous_gap.is_none_or(|(at, _)| at != after);
            state.history_gap = Some((after, *state_index));
        }
        state.failure = Some(failure);
        if answer_immediately {
            self.restart_requests();
        }
    }
}

fn too_far_behind_error(operation: &str, position: u64, current_position: u64) -> Error {
    Error::new(
        Code::TooFarBehind,
        format!("cannot {operation} from position {position}: the nodes' history does not reach back that far"),
    )
    .next(format!(
        "read everything again, then watch from position {current_position}"
    ))
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch")
            .field("target", &self.target)
            .field("position", &self.position())
            .finish_non_exhaustive()
    }
}
