//! Asks other nodes whether a command was applied. The node that answered may lie, or pass on a leader's lie; of t
//! nodes that say the same, at least one is honest.

use crate::client::Inner;
use crate::error::Error;
use crate::node::{Failure, Node};
use crate::query::{ask, encode};
use crate::round::{Event, Round};
use crate::submit::{Level, ReportedOutcome, submit_to_node};
use bytes::Bytes;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use symbolon_wire::command::CommandId;
use symbolon_wire::limits::OUTCOMES_MAX;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, v1};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The outcome that one node has recorded for a command, and the index up to which that node had applied the replicated
/// log.
type NodeOutcome = (v1::RecordedOutcome, u64);

/// The key of a queue of queries that check a command's outcome with a second node. It holds the node that is asked,
/// and the node that first reported the outcome. Each pair has its own queue, so a lying node that invents a log index
/// delays only the checks of its own answers.
type NodePair = (u16, u16);

/// The queues of queries about command outcomes. A query waits until the previous request to the same node is answered,
/// so a client that writes a lot asks about many commands in one request.
#[derive(Default)]
pub(crate) struct OutcomeQueries(Mutex<HashMap<NodePair, Vec<OutcomeQuery>>>);

/// A query about the outcome of one command, with the channel for its answer.
struct OutcomeQuery {
    command: v1::CommandRef,
    index: u64,
    reply_sender: oneshot::Sender<Result<NodeOutcome, Failure>>,
}

impl OutcomeQueries {
    /// Queues a query about a command's outcome. `pair` names the node to ask and the node whose reported outcome is
    /// being checked. Returns `true` if no task is sending the queries for that pair yet.
    fn add(&self, pair: NodePair, query: OutcomeQuery) -> bool {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_idle = !queues.contains_key(&pair);
        queues.entry(pair).or_default().push(query);
        is_idle
    }

    /// Removes and returns the next batch of queries about the outcomes of commands. `pair` selects the queue, by the
    /// node to ask and the node whose report is being checked. If the batch is empty, the task that sends these queries
    /// must exit.
    fn take_batch(&self, pair: NodePair) -> Vec<OutcomeQuery> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(queue) = queues.get_mut(&pair) else {
            return Vec::new();
        };
        let batch: Vec<_> = queue.drain(..queue.len().min(OUTCOMES_MAX)).collect();
        if batch.is_empty() {
            queues.remove(&pair);
        }
        batch
    }
}

impl Inner {
    /// Confirms the outcome that the node `claimant` reported for a command, by asking other nodes until t nodes in
    /// total report it. If too few do, returns the failure or contradicting answer of each other node.
    pub(crate) async fn confirm_outcome(
        self: &Arc<Self>,
        command: &CommandId,
        claimant: u16,
        recorded: &ReportedOutcome,
        deadline: Instant,
    ) -> Result<(), Vec<(u16, Failure)>> {
        let mut needed = self.threshold().saturating_sub(1);
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::OneNodesWord.on() {
            needed = 0;
        }
        let query_node = |node: Arc<Node>| {
            let inner = self.clone();
            let command = command.to_message();
            let index = recorded.index();
            async move { inner.query_outcome(node, claimant, command, index).await }
        };
        let mut round = Round::new(self.ranked_nodes(&[claimant]), &self.hedge_delays.confirmations);
        for _ in 0..needed {
            round.ask(query_node);
        }
        let mut failures = Vec::new();
        while needed > 0 {
            let event = tokio::time::timeout_at(deadline, round.next()).await;
            match event.unwrap_or(Event::Idle) {
                Event::Response(_, Ok((outcome, _))) if recorded.matches_outcome(&outcome) => needed -= 1,
                Event::Response(node, Ok((outcome, state_index))) => {
                    failures.push((node, contradiction_failure(&outcome, state_index)));
                    round.ask(query_node);
                }
                Event::Response(node, Err(failure)) => {
                    failures.push((node, failure));
                    round.ask(query_node);
                }
                Event::Slow => {
                    round.ask(query_node);
                }
                Event::Idle => return Err(failures),
            }
        }
        Ok(())
    }

    /// Checks that t nodes confirm that a write has reached the durability `level`. `claimant`, the node that reported
    /// it first, counts as one of them. The other nodes are sent the same command `bytes`, which are applied only once,
    /// and each waits for that level.
    ///
    /// If a node reports that the written version no longer exists, the error names the first such node.
    pub(crate) async fn confirm_level(
        self: &Arc<Self>,
        level: Level,
        bytes: &Bytes,
        (claimant, recorded): (u16, &ReportedOutcome),
        deadline: Instant,
    ) -> Result<(), Option<u16>> {
        let ReportedOutcome::Applied(done) = recorded else {
            return Ok(());
        };
        let mut needed = match level {
            Level::Committed => 0,
            Level::Verified | Level::Full => self.threshold().saturating_sub(1),
        };
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::OneNodesLevel.on() {
            needed = 0;
        }
        let submit = |node: Arc<Node>| {
            let bytes = bytes.clone();
            async move { submit_to_node(&node, bytes, deadline.saturating_duration_since(Instant::now())).await }
        };
        let mut round = Round::new(self.ranked_nodes(&[claimant]), &self.hedge_delays.confirmations);
        for _ in 0..needed {
            round.ask(submit);
        }
        let mut node_reporting_not_found = None;
        while needed > 0 {
            match round.next().await {
                Event::Response(_, Ok(ReportedOutcome::Applied(other)))
                    if (other.version, other.record_hash) == (done.version, done.record_hash) =>
                {
                    needed -= 1;
                }
                Event::Response(node, result) => {
                    if let Ok(ReportedOutcome::Refused { error, .. }) | Err(Failure::Refused { error, .. }) = result
                        && error.code == Code::NotFound
                    {
                        node_reporting_not_found = node_reporting_not_found.or(Some(node));
                    }
                    round.ask(submit);
                }
                Event::Slow => {
                    round.ask(submit);
                }
                Event::Idle => return Err(node_reporting_not_found),
            }
        }
        Ok(())
    }

    async fn query_outcome(
        self: Arc<Self>,
        node: Arc<Node>,
        claimant: u16,
        command: v1::CommandRef,
        index: u64,
    ) -> Result<NodeOutcome, Failure> {
        let (reply_sender, reply_receiver) = oneshot::channel();
        let pair = (node.index, claimant);
        if self.outcome_queries.add(
            pair,
            OutcomeQuery {
                command,
                index,
                reply_sender,
            },
        ) {
            let inner = self.clone();
            tokio::spawn(async move { inner.send_queued_queries(node, pair).await });
        }
        let aborted = |_| Failure::Unanswered(Error::new(Code::Internal, "the query for the outcome was aborted"));
        reply_receiver.await.map_err(aborted)?
    }

    /// Sends `node` the queries about command outcomes that are queued under `pair`, in batches, until that queue is
    /// empty.
    async fn send_queued_queries(&self, node: Arc<Node>, pair: NodePair) {
        loop {
            let mut queries = self.outcome_queries.take_batch(pair);
            let Some(min_index) = queries.iter().map(|query| query.index).max() else {
                return;
            };
            let request = Kind::Outcomes(v1::OutcomesRequest {
                commands: queries.iter().map(|query| query.command.clone()).collect(),
                min_index,
            });
            let answer = ask::<v1::OutcomesReply>(node.clone(), encode(request), self.net.options.request_timeout);
            let answer = tokio::select! {
                biased;
                answer = answer => answer,
                // Other nodes have confirmed them all. Dropping the request marks this node as slow.
                () = wait_until_abandoned(&mut queries) => continue,
            };
            let mut answer = answer.map(|reply| (reply.outcomes.into_iter(), reply.state_index));
            for query in queries {
                let outcome = match &mut answer {
                    Ok((outcomes, state_index)) => Ok((outcomes.next().unwrap_or_default(), *state_index)),
                    Err(failure) => Err(failure.clone()),
                };
                // The caller may have given up.
                let _ = query.reply_sender.send(outcome);
            }
        }
    }
}

async fn wait_until_abandoned(queries: &mut [OutcomeQuery]) {
    for query in queries {
        query.reply_sender.closed().await;
    }
}

fn contradiction_failure(recorded: &v1::RecordedOutcome, state_index: u64) -> Failure {
    let message = match &recorded.outcome {
        None => format!("has no record of it up to log index {state_index}"),
        Some(outcome) => format!(
            "has recorded a different outcome for it, at log index {}",
            outcome.index
        ),
    };
    Failure::Unanswered(Error::new(Code::OutcomeUnknown, message))
}
