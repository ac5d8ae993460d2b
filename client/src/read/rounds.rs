//! One round of a read: which node to ask when, which answers to keep, when to stop.

use super::decrypt::DecryptOutcome;
use super::{EncodedRequests, ReadOperation, RoundResult, TargetVersion};
use crate::client::Inner;
use crate::error::{Error, Misdeed};
use crate::failure_summary::{AttemptSummary, as_request_rejection, error_from_failures};
use crate::limits::REPORT_WITHIN;
use crate::node::{Failure, Node};
use crate::query::encode;
use crate::reply::{Reply, SentRequest, find_divergence, find_outvoted};
use crate::round::{Agreement, Event, Round, find_agreement_with};
use std::sync::Arc;
use std::time::Duration;
use symbolon_wire::{Code, v1};
use tokio::task::JoinSet;

/// The replies and failures that a read has collected so far in one round of requests to the nodes.
#[derive(Default)]
pub(super) struct CollectedReplies {
    pub(super) replies: Vec<Reply>,
    pub(super) failures: Vec<(u16, Failure)>,
    /// The nodes that were asked to send the encrypted value along with their fragment.
    nodes_asked_for_body: Vec<u16>,
    /// The nodes that were asked to send the encrypted value and have not answered yet.
    nodes_with_body_pending: Vec<u16>,
}

impl ReadOperation<'_> {
    pub(super) async fn round(&mut self, min_index: u64) -> Result<RoundResult, Error> {
        let requests = self.encode_requests(min_index);
        let mut round = Round::new(
            self.client.ranked_nodes(&self.excluded),
            &self.client.hedge_delays.reads,
        );
        let mut collected = CollectedReplies {
            replies: Vec::with_capacity(self.client.threshold()),
            ..CollectedReplies::default()
        };
        for nth in 0..self.client.threshold() {
            self.ask_next_node(&mut round, &requests, &mut collected, nth == 0);
        }
        loop {
            // No other node is left to ask, and the last ones may be down. Unproven fragments from the nodes that
            // answer may be enough.
            let timeout = match round.has_asked_all() && self.should_request_unproven(&collected) {
                true => self.client.hedge_delays.reads.delay(),
                false => Duration::MAX,
            };
            let Ok(event) = tokio::time::timeout(timeout, round.next()).await else {
                return Ok(RoundResult::Unproven);
            };
            match event {
                Event::Response(node, answer) => {
                    collected
                        .nodes_with_body_pending
                        .retain(|pending_node| *pending_node != node);
                    self.record_answer(&mut collected, node, answer);
                    if !self.resolve_divergence(&mut collected).await {
                        // Only further nodes can show which history is right.
                        if self.ask_next_node(&mut round, &requests, &mut collected, true) || round.has_pending() {
                            continue;
                        }
                        return Err(self.divergence_error(&collected));
                    }
                }
                Event::Slow => {
                    let include_body = collected.replies.iter().all(|reply| reply.body.is_none());
                    self.ask_next_node(&mut round, &requests, &mut collected, include_body);
                    continue;
                }
                Event::Idle => {}
            }
            if let Some(result) = self.advance(&mut round, &requests, &mut collected)? {
                return Ok(result);
            }
        }
    }

    /// Sends the request to the next node. Returns `false` if no node is left to ask.
    fn ask_next_node(
        &self,
        round: &mut Round<'_, Reply>,
        requests: &EncodedRequests,
        collected: &mut CollectedReplies,
        include_body: bool,
    ) -> bool {
        let timeout = self.client.net.options.request_timeout;
        round.ask(|node| {
            if include_body {
                collected.nodes_asked_for_body.push(node.index);
                collected.nodes_with_body_pending.push(node.index);
            }
            request_reply(node, requests, include_body, timeout)
        })
    }

    /// Adds one node's answer to `collected`, either as a reply or as a failure. Also records any parties that the
    /// failure blames.
    fn record_answer(&mut self, collected: &mut CollectedReplies, node: u16, answer: Result<Reply, Failure>) {
        match answer {
            Ok(reply) => {
                collected.replies.retain(|earlier| earlier.node != node);
                collected.replies.push(reply);
            }
            Err(failure) => {
                if let Failure::AtFault(error) = &failure {
                    self.record_culprits(error.culprits.iter().cloned());
                    self.excluded.push(node);
                }
                collected.failures.push((node, failure));
            }
        }
    }

    /// Decides what to do after an answer: decrypts the value if t nodes agree, asks more nodes if that may help, or
    /// finishes the round. Returns `None` while the round continues.
    fn advance(
        &mut self,
        round: &mut Round<'_, Reply>,
        requests: &EncodedRequests,
        collected: &mut CollectedReplies,
    ) -> Result<Option<RoundResult>, Error> {
        loop {
            let keys: Vec<_> = collected
                .replies
                .iter()
                .map(|reply| ((reply.record_hash, reply.epoch), reply.state_index))
                .collect();
            match find_agreement_with(&keys, |(_, epoch)| self.quorum_for_epoch(*epoch)) {
                Agreement::Agreed(members) => match self.decrypt(collected, &members)? {
                    DecryptOutcome::Opened(opened) => return Ok(Some(RoundResult::Opened(opened))),
                    DecryptOutcome::Retry => {}
                    DecryptOutcome::NeedMoreFragments(_)
                        if self.ask_next_node(round, requests, collected, false) || round.has_pending() =>
                    {
                        return Ok(None);
                    }
                    DecryptOutcome::NeedMoreFragments(nodes) => return Err(self.undecidable_fragments_error(&nodes)),
                    DecryptOutcome::NoBody => return self.ask_for_body(round, requests, collected, &members),
                },
                Agreement::Split if self.pin_newest(collected) => return Ok(Some(self.lagging_result(collected))),
                Agreement::Split if round.has_pending() => return Ok(None),
                Agreement::Split => {
                    let highest_index = highest_state_index(collected);
                    let versions_differ = collected
                        .replies
                        .windows(2)
                        .any(|pair| matches!(pair, [a, b] if a.version != b.version));
                    if versions_differ && self.finished_rounds == 0 && highest_index > requests.min_index {
                        return Ok(Some(self.lagging_result(collected)));
                    }
                    if self.ask_next_node(round, requests, collected, true) {
                        return Ok(None);
                    }
                    return Ok(Some(self.lagging_result(collected)));
                }
                Agreement::TooFew => {
                    // Ask one more node for each that failed, so that t answers stay possible.
                    let needed = collected
                        .replies
                        .iter()
                        .map(|reply| self.quorum_for_epoch(reply.epoch))
                        .max();
                    let needed = needed.unwrap_or_else(|| self.client.threshold());
                    let expected = collected.replies.len() + round.pending_count();
                    let include_body = collected.nodes_with_body_pending.is_empty()
                        && collected.replies.iter().all(|reply| reply.body.is_none());
                    if expected < needed && self.ask_next_node(round, requests, collected, include_body) {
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

    /// Restricts the read to the newest secret version that any node reported, and returns whether it did so. This
    /// happens only if t nodes have answered and their versions differ. The read stays linearizable, because every
    /// write that was acknowledged earlier is on at least one of any t nodes.
    fn pin_newest(&mut self, collected: &CollectedReplies) -> bool {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::ReadChasesLatest.on() {
            return false;
        }
        let Some(newest) = collected.replies.iter().max_by_key(|reply| reply.record_index) else {
            return false;
        };
        let should_pin = self.target == TargetVersion::Latest
            && collected.replies.len() >= self.client.threshold()
            && collected.replies.iter().all(|reply| reply.version <= newest.version)
            && collected.replies.iter().any(|reply| reply.version < newest.version);
        if should_pin {
            (self.target, self.request.version) = (TargetVersion::Pinned, newest.version);
        }
        should_pin
    }

    /// Returns whether the read should ask the nodes again, this time also accepting unproven fragments. These are
    /// repaired fragments that nodes cannot check against the dealing. The read does so once, after a node has reported
    /// that it has no valid fragment.
    fn should_request_unproven(&self, collected: &CollectedReplies) -> bool {
        let lacks_fragment = |(_, failure): &(u16, Failure)| failure.error().code == Code::NoValidFragment;
        !self.request.unproven && collected.failures.iter().any(lacks_fragment)
    }

    /// Returns how many nodes must agree on a secret version whose fragments belong to `epoch`. This is the higher of
    /// two thresholds t: that of the newest roster, and that of `epoch`.
    fn quorum_for_epoch(&self, epoch: u64) -> usize {
        let epoch_threshold = self
            .client
            .epochs
            .get(epoch)
            .map(|epoch| usize::from(epoch.sharing.t()));
        epoch_threshold.unwrap_or_default().max(self.client.threshold())
    }

    /// Returns the error for when one of `nodes` sent a wrong fragment, and no other node is left to show which one.
    fn undecidable_fragments_error(&mut self, nodes: &[u16]) -> Error {
        let message = format!(
            "cannot {}: the fragments of nodes {nodes:?} do not decrypt it",
            self.operation_name
        );
        let mut error = Error::new(Code::NodeAtFault, message);
        error.culprits = std::mem::take(&mut self.culprits);
        error
            .because("too few other nodes answer to tell whose fragment is wrong")
            .next("symbolon status, then try again once all nodes answer")
    }

    /// Returns the result for a round of requests in which nodes disagree because some lag behind in the replicated
    /// log. It describes what each node answered.
    fn lagging_result(&self, collected: &CollectedReplies) -> RoundResult {
        let reply_lines = collected.replies.iter().map(|reply| {
            format!(
                "node {} shows version {} at log index {}",
                reply.node, reply.version, reply.state_index
            )
        });
        let refusal_lines = collected.failures.iter().filter_map(|(node, failure)| {
            let (code, state_index) = as_request_rejection(failure)?;
            Some(format!("node {node} answers {code} at log index {state_index}"))
        });
        let description = reply_lines.chain(refusal_lines).collect::<Vec<_>>().join(", ");
        RoundResult::Lagging {
            highest_state_index: highest_state_index(collected),
            disagreement: description,
        }
    }

    /// Returns whether t nodes have reached the log index that `requests` demand, and refuse with the same code.
    fn has_current_refusals(&self, requests: &EncodedRequests, failures: &[(u16, Failure)]) -> bool {
        let rejections = failures.iter().filter_map(|(_, failure)| as_request_rejection(failure));
        let current_codes = rejections
            .filter(|(_, state_index)| *state_index >= requests.min_index)
            .map(|(code, _)| code);
        current_codes
            .clone()
            .any(|code| current_codes.clone().filter(|other| *other == code).count() >= self.client.threshold())
    }

    /// Ends this attempt (round) at reading a secret, when no node is left to ask and fewer than t nodes agree.
    fn give_up(&mut self, requests: &EncodedRequests, collected: &mut CollectedReplies) -> Result<RoundResult, Error> {
        let highest_index = highest_state_index(collected);
        let refusals = collected
            .failures
            .iter()
            .filter_map(|(_, failure)| as_request_rejection(failure));
        let has_stale_refusal = refusals
            .map(|(_, state_index)| state_index)
            .any(|state_index| state_index != 0 && state_index < highest_index);
        let is_decided = self.has_current_refusals(requests, &collected.failures);
        // While other writes continue, the nodes' log indices may never be equal. Any t nodes include one that has each
        // write that was acknowledged before the read began.
        let is_settled = is_decided && requests.min_index > 0 && collected.replies.is_empty();
        if has_stale_refusal && highest_index > requests.min_index && !is_settled {
            return Ok(self.lagging_result(collected));
        }
        if self.should_request_unproven(collected) {
            return Ok(RoundResult::Unproven);
        }
        let failures = std::mem::take(&mut collected.failures);
        let if_not_fresh = |(node, failure): &(u16, Failure)| (failure.error().code == Code::NotFresh).then_some(*node);
        let lagging_nodes: Vec<u16> = failures.iter().filter_map(if_not_fresh).collect();
        let culprits = std::mem::take(&mut self.culprits);
        // A node that is cut off must not outweigh t current ones, any more than one that is down.
        if requests.min_index > 0 && !lagging_nodes.is_empty() && !is_decided {
            let message = format!("cannot {}: the cluster is not caught up", self.operation_name);
            let mut error = Error::new(Code::NotFresh, message);
            error.because = lagging_nodes
                .iter()
                .map(|node| {
                    format!(
                        "node {node} did not reach log index {}, which another node reports",
                        requests.min_index
                    )
                })
                .collect();
            // If a node claims a state that it does not have, it is among these.
            if !self.last_disagreement.is_empty() {
                error.because.push(self.last_disagreement.clone());
            }
            error.culprits = culprits;
            return Err(error.next("symbolon status"));
        }
        let summary = AttemptSummary {
            operation_name: &self.operation_name,
            required_answers: self.client.threshold(),
            answer_count: collected.replies.len(),
            threshold: self.client.threshold(),
            refusal_threshold: self.client.refusal_threshold(),
        };
        let lacking = failures
            .iter()
            .filter(|(_, failure)| failure.error().code == Code::NoValidFragment);
        let are_fragments_lost = lacking.count() >= summary.refusal_threshold;
        let mut error = error_from_failures(&summary, failures, culprits);
        if are_fragments_lost {
            error.mark_fragments_lost();
        }
        if error.code == Code::NoQuorum && !lagging_nodes.is_empty() {
            // These nodes are up, and wait for a leader.
            error.code = Code::NotFresh;
        }
        Err(error)
    }

    /// Requests the body (the encrypted value) when t nodes agree but none has sent a valid one. Asks another of the
    /// agreeing nodes first, then any other node.
    fn ask_for_body(
        &mut self,
        round: &mut Round<'_, Reply>,
        requests: &EncodedRequests,
        collected: &mut CollectedReplies,
        members: &[usize],
    ) -> Result<Option<RoundResult>, Error> {
        if !collected.nodes_with_body_pending.is_empty() {
            return Ok(None);
        }
        let timeout = self.client.net.options.request_timeout;
        let agreeing_nodes = members
            .iter()
            .filter_map(|position| collected.replies.get(*position))
            .map(|reply| reply.node);
        let next = agreeing_nodes
            .filter(|node| !collected.nodes_asked_for_body.contains(node))
            .find_map(|node| self.client.node(node));
        if let Some(node) = next {
            collected.nodes_asked_for_body.push(node.index);
            collected.nodes_with_body_pending.push(node.index);
            round.ask_node(node, |node| request_reply(node, requests, true, timeout));
            return Ok(None);
        }
        if self.ask_next_node(round, requests, collected, true) || round.has_pending() {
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
            "cannot {}: no node sent the ciphertext that t nodes have signed for",
            self.operation_name
        );
        let mut error = Error::new(Code::NodeAtFault, message);
        error.culprits = std::mem::take(&mut self.culprits);
        Err(error)
    }

    /// Compares the hashes of the replicated log in the nodes' replies, and reports a difference to all nodes. If so
    /// many nodes contradict one node that at least one of them is honest, that node is blamed and excluded. Returns
    /// `false` while it is undecided whose log is right.
    async fn resolve_divergence(&mut self, collected: &mut CollectedReplies) -> bool {
        if let (Some((_, first, second)), false) = (find_divergence(&collected.replies), self.divergence_reported) {
            self.divergence_reported = true;
            let report = v1::HeadReport {
                replies: vec![first.signed_reply.clone(), second.signed_reply.clone()],
            };
            report_divergence(self.client, report).await;
        }
        // Of n − t + 1 nodes at least one is honest, because at most n − t are not.
        let needed = self.client.nodes.len() + 1 - self.client.threshold();
        while let Some(liar) = find_outvoted(&collected.replies, needed) {
            let node = liar.node;
            let culprit = liar.blame(Misdeed::OtherHistory);
            collected.replies.retain(|reply| reply.node != node);
            let error = Error::at_fault(node, Misdeed::OtherHistory);
            collected.failures.push((node, Failure::AtFault(error)));
            self.record_culprits([culprit]);
            self.excluded.push(node);
        }
        find_divergence(&collected.replies).is_none()
    }

    /// Returns the error for when nodes have contradicting copies of the replicated log, and no other node is left to
    /// show which is right.
    fn divergence_error(&mut self, collected: &CollectedReplies) -> Error {
        let mut error = Error::new(
            Code::Diverged,
            format!("cannot {}: two nodes show different histories", self.operation_name),
        )
        .next("symbolon status; do not restart any node until an operator has investigated");
        error.culprits = std::mem::take(&mut self.culprits);
        let Some((index, first, second)) = find_divergence(&collected.replies) else {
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

/// Returns the highest index of the replicated log that any answering node has applied.
fn highest_state_index(collected: &CollectedReplies) -> u64 {
    let reply_indices = collected.replies.iter().map(|reply| reply.state_index);
    let refusal_indices = collected
        .failures
        .iter()
        .filter_map(|(_, failure)| as_request_rejection(failure))
        .map(|(_, state_index)| state_index);
    reply_indices.chain(refusal_indices).max().unwrap_or_default()
}

/// Sends one node the read request, and verifies its signed reply. With `include_body`, the node is also asked for the
/// encrypted value.
pub(super) fn request_reply(
    node: Arc<Node>,
    requests: &EncodedRequests,
    include_body: bool,
    timeout: Duration,
) -> impl Future<Output = Result<Reply, Failure>> + Send + 'static {
    let (bytes, request_hash) = if include_body {
        requests.with_body.clone()
    } else {
        requests.without_body.clone()
    };
    let client_key = requests.client_key;
    let min_index = requests.min_index;
    async move {
        let answer = node.request(bytes.clone(), timeout).await?;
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

/// Tells every node that two nodes' replies show contradicting copies of the replicated log. This is best effort: the
/// read returns its error even if no node is reached.
async fn report_divergence(client: &Inner, report: v1::HeadReport) {
    let bytes = encode(v1::request::Kind::Report(report));
    let mut tasks = JoinSet::new();
    for node in &client.nodes {
        let (node, bytes) = (node.clone(), bytes.clone());
        tasks.spawn(async move { node.request(bytes, REPORT_WITHIN).await.map(|_| ()) });
    }
    let wait_for_all = async { while tasks.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(REPORT_WITHIN, wait_for_all).await;
}
