//! One round of a read: which node to ask when, which answers to keep, when to stop.

use super::decrypt::Step;
use super::{ReadOperation, Requests, RoundResult, Target};
use crate::client::Inner;
use crate::error::{Error, Misdeed};
use crate::failure_summary::{AttemptSummary, error_from_failures, refusal};
use crate::limits::REPORT_WITHIN;
use crate::node::{Failure, Node};
use crate::query::encode;
use crate::reply::{Reply, SentRequest, divergence, outvoted};
use crate::round::{Agreement, Event, Round, agreement_of};
use std::sync::Arc;
use std::time::Duration;
use symbolon_wire::{Code, v1};
use tokio::task::JoinSet;

/// The replies and failures that one round has collected so far.
#[derive(Default)]
pub(super) struct CollectedReplies {
    pub(super) replies: Vec<Reply>,
    pub(super) failures: Vec<(u16, Failure)>,
    /// The nodes that were asked for the body.
    body_asked: Vec<u16>,
    /// The nodes that were asked for the body and have not answered yet.
    body_due: Vec<u16>,
}

impl ReadOperation<'_> {
    pub(super) async fn round(&mut self, min_index: u64) -> Result<RoundResult, Error> {
        let requests = self.requests(min_index);
        let mut round = Round::new(
            self.client.ranked_nodes(&self.excluded),
            &self.client.hedge_delays.reads,
        );
        let mut collected = CollectedReplies {
            replies: Vec::with_capacity(self.client.threshold()),
            ..CollectedReplies::default()
        };
        for nth in 0..self.client.threshold() {
            self.ask(&mut round, &requests, &mut collected, nth == 0);
        }
        loop {
            // No other node is left to ask, and the last ones may be down. Unproven fragments from the nodes that
            // answer may be enough.
            let within = match round.has_asked_all() && self.should_request_unproven(&collected) {
                true => self.client.hedge_delays.reads.delay(),
                false => Duration::MAX,
            };
            let Ok(event) = tokio::time::timeout(within, round.next()).await else {
                return Ok(RoundResult::Unproven);
            };
            match event {
                Event::From(node, answer) => {
                    collected.body_due.retain(|due| *due != node);
                    self.record_answer(&mut collected, node, answer);
                    if !self.resolve_divergence(&mut collected).await {
                        // Only further nodes can show which history is right.
                        if self.ask(&mut round, &requests, &mut collected, true) || round.has_pending() {
                            continue;
                        }
                        return Err(self.divergence_error(&collected));
                    }
                }
                Event::Slow => {
                    let body = collected.replies.iter().all(|reply| reply.body.is_none());
                    self.ask(&mut round, &requests, &mut collected, body);
                    continue;
                }
                Event::Idle => {}
            }
            if let Some(end) = self.advance(&mut round, &requests, &mut collected)? {
                return Ok(end);
            }
        }
    }

    /// Asks the next node, if one is left.
    fn ask(
        &self,
        round: &mut Round<'_, Reply>,
        requests: &Requests,
        collected: &mut CollectedReplies,
        body: bool,
    ) -> bool {
        let within = self.client.net.options.request_timeout;
        round.ask(|node| {
            if body {
                collected.body_asked.push(node.index);
                collected.body_due.push(node.index);
            }
            ask(node, requests, body, within)
        })
    }

    /// Records one node's answer as a reply, or as a failure with any culprits.
    fn record_answer(&mut self, collected: &mut CollectedReplies, node: u16, answer: Result<Reply, Failure>) {
        match answer {
            Ok(reply) => {
                collected.replies.retain(|earlier| earlier.node != node);
                collected.replies.push(reply);
            }
            Err(failure) => {
                if let Failure::AtFault(error) = &failure {
                    self.accuse(error.culprits.iter().cloned());
                    self.excluded.push(node);
                }
                collected.failures.push((node, failure));
            }
        }
    }

    /// Runs after each answer: opens the value if t nodes agree, asks more nodes if that may help, or ends the round.
    fn advance(
        &mut self,
        round: &mut Round<'_, Reply>,
        requests: &Requests,
        collected: &mut CollectedReplies,
    ) -> Result<Option<RoundResult>, Error> {
        loop {
            let keys: Vec<_> = collected
                .replies
                .iter()
                .map(|reply| ((reply.record_hash, reply.epoch), reply.state_index))
                .collect();
            match agreement_of(&keys, |(_, epoch)| self.needed(*epoch)) {
                Agreement::Agreed(members) => match self.open(collected, &members)? {
                    Step::Opened(opened) => return Ok(Some(RoundResult::Opened(opened))),
                    Step::Again => {}
                    Step::Doubt(_) if self.ask(round, requests, collected, false) || round.has_pending() => {
                        return Ok(None);
                    }
                    Step::Doubt(nodes) => return Err(self.undecidable_fragments_error(&nodes)),
                    Step::NoBody => return self.ask_for_body(round, requests, collected, &members),
                },
                Agreement::Split if self.pin_newest(collected) => return Ok(Some(self.behind(collected))),
                Agreement::Split if round.has_pending() => return Ok(None),
                Agreement::Split => {
                    let highest = highest(collected);
                    let versions_differ = collected
                        .replies
                        .windows(2)
                        .any(|two| matches!(two, [a, b] if a.version != b.version));
                    if versions_differ && self.rounds == 0 && highest > requests.min_index {
                        return Ok(Some(self.behind(collected)));
                    }
                    if self.ask(round, requests, collected, true) {
                        return Ok(None);
                    }
                    return Ok(Some(self.behind(collected)));
                }
                Agreement::Few => {
                    // Ask one more node for each that failed, so that t answers stay possible.
                    let needed = collected.replies.iter().map(|reply| self.needed(reply.epoch)).max();
                    let needed = needed.unwrap_or_else(|| self.client.threshold());
                    let expected = collected.replies.len() + round.pending();
                    let body =
                        collected.body_due.is_empty() && collected.replies.iter().all(|reply| reply.body.is_none());
                    if expected < needed && self.ask(round, requests, collected, body) {
                        return Ok(None);
                    }
                    if round.has_pending() {
                        return Ok(None);
                    }
                    return self.give_up(requests, collected).map(Some);
                }
            }
        }
    }

    /// Pins the newest version shown, if t nodes have answered with different ones; returns whether it did. Any t nodes
    /// include one that has each write which was acknowledged before this read began, so the read stays linearizable.
    fn pin_newest(&mut self, collected: &CollectedReplies) -> bool {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::ReadChasesLatest.on() {
            return false;
        }
        let Some(newest) = collected.replies.iter().max_by_key(|reply| reply.record_index) else {
            return false;
        };
        let should_pin = self.target == Target::Latest
            && collected.replies.len() >= self.client.threshold()
            && collected.replies.iter().all(|reply| reply.version <= newest.version)
            && collected.replies.iter().any(|reply| reply.version < newest.version);
        if should_pin {
            (self.target, self.request.version) = (Target::Pinned, newest.version);
        }
        should_pin
    }

    /// Returns whether a node has no proven fragment, and unproven fragments have not been requested yet.
    fn should_request_unproven(&self, collected: &CollectedReplies) -> bool {
        let lacks = |(_, failure): &(u16, Failure)| failure.error().code == Code::NoValidFragment;
        !self.request.unproven && collected.failures.iter().any(lacks)
    }

    /// Returns how many nodes must agree on a version of this epoch: t of the newest roster, or t of that epoch if it
    /// is higher.
    fn needed(&self, epoch: u64) -> usize {
        let epoch_threshold = self
            .client
            .epochs
            .get(epoch)
            .map(|epoch| usize::from(epoch.sharing.t()));
        epoch_threshold.unwrap_or_default().max(self.client.threshold())
    }

    /// Returns the error for when one of these nodes lies, and no other node is left to show which.
    fn undecidable_fragments_error(&mut self, nodes: &[u16]) -> Error {
        let message = format!("cannot {}: the fragments of nodes {nodes:?} do not open it", self.what);
        let mut error = Error::new(Code::NodeAtFault, message);
        error.culprits = std::mem::take(&mut self.culprits);
        error
            .because("too few other nodes answer to tell whose fragment is wrong")
            .next("symbolon status, then try again once all nodes answer")
    }

    /// Returns the result of a round in which nodes answered from different states.
    fn behind(&self, collected: &CollectedReplies) -> RoundResult {
        let shown = collected.replies.iter().map(|reply| {
            format!(
                "node {} shows version {} at log index {}",
                reply.node, reply.version, reply.state_index
            )
        });
        let refused = collected.failures.iter().filter_map(|(node, failure)| {
            let (code, state_index) = refusal(failure)?;
            Some(format!("node {node} answers {code} at log index {state_index}"))
        });
        let shown = shown.chain(refused).collect::<Vec<_>>().join(", ");
        RoundResult::Behind {
            highest: highest(collected),
            shown,
        }
    }

    /// Ends the round when no node is left to ask and t nodes do not agree.
    fn give_up(&mut self, requests: &Requests, collected: &mut CollectedReplies) -> Result<RoundResult, Error> {
        let highest = highest(collected);
        let refused_behind = collected.failures.iter().filter_map(|(_, failure)| refusal(failure));
        let behind = refused_behind
            .map(|(_, state_index)| state_index)
            .any(|at| at != 0 && at < highest);
        if behind && highest > requests.min_index {
            return Ok(self.behind(collected));
        }
        if self.should_request_unproven(collected) {
            return Ok(RoundResult::Unproven);
        }
        let failures = std::mem::take(&mut collected.failures);
        let if_not_fresh = |(node, failure): &(u16, Failure)| (failure.error().code == Code::NotFresh).then_some(*node);
        let not_fresh: Vec<u16> = failures.iter().filter_map(if_not_fresh).collect();
        let culprits = std::mem::take(&mut self.culprits);
        if requests.min_index > 0 && !not_fresh.is_empty() {
            let message = format!("cannot {}: the cluster is not caught up", self.what);
            let mut error = Error::new(Code::NotFresh, message);
            error.because = not_fresh
                .iter()
                .map(|node| {
                    format!(
                        "node {node} did not reach log index {}, which another shows",
                        requests.min_index
                    )
                })
                .collect();
            // If a node claims a state that it does not have, it is among these.
            if !self.shown.is_empty() {
                error.because.push(self.shown.clone());
            }
            error.culprits = culprits;
            return Err(error.next("symbolon status"));
        }
        let summary = AttemptSummary {
            operation_name: &self.what,
            needed: self.client.threshold(),
            answered: collected.replies.len(),
            threshold: self.client.threshold(),
            blocking_refusals: self.client.blocking_refusals(),
        };
        let mut error = error_from_failures(&summary, failures, culprits);
        if error.code == Code::NoQuorum && !not_fresh.is_empty() {
            // These nodes are up, and wait for a leader.
            error.code = Code::NotFresh;
        }
        Err(error)
    }

    /// Requests the body when t nodes agree but none has sent a valid one. Asks another of these nodes first, then any
    /// other node.
    fn ask_for_body(
        &mut self,
        round: &mut Round<'_, Reply>,
        requests: &Requests,
        collected: &mut CollectedReplies,
        members: &[usize],
    ) -> Result<Option<RoundResult>, Error> {
        if !collected.body_due.is_empty() {
            return Ok(None);
        }
        let within = self.client.net.options.request_timeout;
        let unasked = members
            .iter()
            .filter_map(|place| collected.replies.get(*place))
            .map(|reply| reply.node);
        let next = unasked
            .filter(|node| !collected.body_asked.contains(node))
            .find_map(|node| self.client.node(node));
        if let Some(node) = next {
            collected.body_asked.push(node.index);
            collected.body_due.push(node.index);
            round.ask_node(node, |node| ask(node, requests, true, within));
            return Ok(None);
        }
        if self.ask(round, requests, collected, true) || round.has_pending() {
            return Ok(None);
        }
        if collected
            .failures
            .iter()
            .any(|(_, failure)| !matches!(failure, Failure::AtFault(_)))
        {
            // A node that agreed at first may deny the body, because permissions or the secret changed in between.
            return self.give_up(requests, collected).map(Some);
        }
        let message = format!(
            "cannot {}: no node gives the ciphertext that t of them vouch for",
            self.what
        );
        let mut error = Error::new(Code::NodeAtFault, message);
        error.culprits = std::mem::take(&mut self.culprits);
        Err(error)
    }

    /// Compares chain values, and reports a difference to all nodes. If so many nodes contradict one node that at least
    /// one of them is honest, that node is blamed and excluded. Returns `false` while it is undecided which history is
    /// right.
    async fn resolve_divergence(&mut self, collected: &mut CollectedReplies) -> bool {
        if let (Some((_, first, second)), false) = (divergence(&collected.replies), self.divergence_reported) {
            self.divergence_reported = true;
            let report = v1::HeadReport {
                replies: vec![first.signed.clone(), second.signed.clone()],
            };
            report_divergence(self.client, report).await;
        }
        // Of n − t + 1 nodes at least one is honest, because at most n − t are not.
        let needed = self.client.nodes.len() + 1 - self.client.threshold();
        while let Some(liar) = outvoted(&collected.replies, needed) {
            let node = liar.node;
            let culprit = liar.blame(Misdeed::OtherHistory);
            collected.replies.retain(|reply| reply.node != node);
            let error = Error::at_fault(node, Misdeed::OtherHistory);
            collected.failures.push((node, Failure::AtFault(error)));
            self.accuse([culprit]);
            self.excluded.push(node);
        }
        divergence(&collected.replies).is_none()
    }

    /// Returns the error for when no node is left to show which of two histories is right.
    fn divergence_error(&mut self, collected: &CollectedReplies) -> Error {
        let mut error = Error::new(
            Code::Diverged,
            format!("cannot {}: two nodes show different histories", self.what),
        )
        .next("symbolon status; do not restart any node before an operator has looked");
        error.culprits = std::mem::take(&mut self.culprits);
        let Some((index, first, second)) = divergence(&collected.replies) else {
            return error;
        };
        error
            .culprits
            .extend([first, second].map(|reply| reply.blame(Misdeed::OtherHistory)));
        error.because(format!(
            "at log index {index} node {} and node {} differ",
            first.node, second.node
        ))
    }
}

/// Returns the highest state index that any node showed.
fn highest(collected: &CollectedReplies) -> u64 {
    let shown = collected.replies.iter().map(|reply| reply.state_index);
    let refused = collected
        .failures
        .iter()
        .filter_map(|(_, failure)| refusal(failure))
        .map(|(_, at)| at);
    shown.chain(refused).max().unwrap_or_default()
}

/// Sends one node its form of the request and checks what it signed.
pub(super) fn ask(
    node: Arc<Node>,
    requests: &Requests,
    body: bool,
    within: Duration,
) -> impl Future<Output = Result<Reply, Failure>> + Send + 'static {
    let (bytes, request_hash) = if body {
        requests.with_body.clone()
    } else {
        requests.without_body.clone()
    };
    let client_key = requests.client_key;
    let min_index = requests.min_index;
    async move {
        let answer = node.request(bytes.clone(), within).await?;
        Reply::verify(
            answer,
            SentRequest {
                client_key: &client_key,
                request: &bytes,
                request_hash: &request_hash,
                min_index,
            },
        )
    }
}

/// Reports two contradicting replies to every node. This is best effort: the caller gets the error in any case.
async fn report_divergence(client: &Inner, report: v1::HeadReport) {
    let bytes = encode(v1::request::Kind::Report(report));
    let mut tasks = JoinSet::new();
    for node in &client.nodes {
        let (node, bytes) = (node.clone(), bytes.clone());
        tasks.spawn(async move { node.request(bytes, REPORT_WITHIN).await.map(|_| ()) });
    }
    let all = async { while tasks.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(REPORT_WITHIN, all).await;
}
