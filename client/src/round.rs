//! Asks several nodes concurrently, nearest first. Another node is asked when answers take unusually long, when a node
//! fails, and when nothing at all is received from one.

use crate::hedging::HedgeDelay;
use crate::node::{ActivitySnapshot, Failure, Node};
use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// An event that occurs while the client waits for the answers of several nodes to one request.
pub(crate) enum Event<T> {
    /// The answer or failure of the node with this index.
    Response(u16, Result<T, Failure>),
    /// No answer has arrived for a while, or nothing at all is received from one node. The caller may ask another node.
    Slow,
    /// The client is not waiting for an answer from any node.
    Idle,
}

/// One round of requests: the nodes that are still to be asked, and the pending answers.
pub(crate) struct Round<'a, T> {
    remaining_nodes: VecDeque<Arc<Node>>,
    pending: JoinSet<(u16, Result<T, Failure>, Duration)>,
    hedge_delay: &'a HedgeDelay,
    /// The time at which a further node may be asked, because the answers so far are slow (request hedging).
    hedge_at: Instant,
    /// The times at which to check each asked node for a sign of life, in the order of asking. The client waits less
    /// long for a dead node than for a slow one.
    liveness_checks: VecDeque<(Instant, Arc<Node>, ActivitySnapshot)>,
    has_first_answer: bool,
}

impl<'a, T: Send + 'static> Round<'a, T> {
    /// Creates a round, which is one attempt to collect answers from the nodes. No node is asked yet. `nodes` are in
    /// the order in which to ask them, and `hedge_delay` says how long to wait before asking an additional node.
    pub(crate) fn new(nodes: Vec<Arc<Node>>, hedge_delay: &'a HedgeDelay) -> Self {
        Self {
            remaining_nodes: nodes.into(),
            pending: JoinSet::new(),
            hedge_delay,
            hedge_at: Instant::now() + hedge_delay.delay(),
            liveness_checks: VecDeque::new(),
            has_first_answer: false,
        }
    }

    /// Sends a request to the next node, by calling `send`. Returns `false` if no node is left to ask.
    pub(crate) fn ask<F>(&mut self, send: impl FnOnce(Arc<Node>) -> F) -> bool
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let Some(node) = self.remaining_nodes.pop_front() else {
            return false;
        };
        self.ask_node(node, send);
        true
    }

    /// Sends a request to `node`, by calling `send`, even if the node has been asked before.
    pub(crate) fn ask_node<F>(&mut self, node: Arc<Node>, send: impl FnOnce(Arc<Node>) -> F)
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let index = node.index;
        let sent_at = Instant::now();
        let snapshot = node.last_activity();
        self.liveness_checks
            .push_back((sent_at + snapshot.silence_timeout(), node.clone(), snapshot));
        let answer = send(node);
        self.pending
            .spawn(async move { (index, answer.await, sent_at.elapsed()) });
    }

    /// Returns whether no node is left to ask.
    pub(crate) fn has_asked_all(&self) -> bool {
        self.remaining_nodes.is_empty()
    }

    /// Returns the number of nodes that were asked and have yet to answer.
    pub(crate) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Returns whether any node that was asked has yet to answer.
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Waits until a node responds, until it is time to ask another node, or until no request is pending.
    pub(crate) async fn next(&mut self) -> Event<T> {
        loop {
            let next_check = self.liveness_checks.front().map(|(at, ..)| *at);
            let wake_at = next_check.map_or(self.hedge_at, |at| at.min(self.hedge_at));
            let timer = async {
                match self.remaining_nodes.is_empty() {
                    true => std::future::pending().await,
                    false => tokio::time::sleep_until(wake_at).await,
                }
            };
            tokio::select! {
                biased;
                joined = self.pending.join_next() => match joined {
                    Some(Ok((node, answer, elapsed))) => {
                        // A connection that was lost with the answer would count as silent, but the caller already
                        // knows of the failure.
                        self.liveness_checks.retain(|(_, asked_node, _)| asked_node.index != node);
                        if answer.is_ok() && !std::mem::replace(&mut self.has_first_answer, true) {
                            self.hedge_delay.record_first_answer(elapsed);
                        }
                        return Event::Response(node, answer);
                    }
                    // A task that was aborted or panicked gives no answer. The other tasks continue.
                    Some(Err(_)) => {}
                    None => return Event::Idle,
                },
                () = timer => {
                    let now = Instant::now();
                    if self.hedge_at <= now {
                        self.hedge_at = now + self.hedge_delay.delay();
                        return Event::Slow;
                    }
                    if let Some((_, node, snapshot)) = self.liveness_checks.pop_front()
                        && node.is_silent_since(&snapshot)
                    {
                        return Event::Slow;
                    }
                }
            }
        }
    }
}

/// The result of checking whether t nodes gave the same answer to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Agreement {
    /// t answers are equal, and no node that has applied more of the log answered differently. Holds the positions of
    /// these answers in the compared list, the most up-to-date first.
    Agreed(Vec<usize>),
    /// The nodes' answers differ. No t nodes that agree have applied as much of the replicated log as the nodes that
    /// contradict them.
    Split,
    /// More answers are needed.
    TooFew,
}

/// Checks whether t of the nodes' answers are equal and recent enough. Each element of `answers` holds an answer's
/// content and the log index that its node had applied.
///
/// A group of equal answers counts only if t of them have an index at least as high as that of every differing answer.
/// Then at least one honest node of the t has seen all that the differing nodes saw.
pub(crate) fn find_agreement<K: PartialEq>(answers: &[(K, u64)], t: usize) -> Agreement {
    find_agreement_with(answers, |_| t)
}

/// Checks whether enough nodes gave the same answer, and no node that has applied more of the log answered differently.
/// Unlike in [`find_agreement`], the required number depends on the answer: `needed` returns it.
pub(crate) fn find_agreement_with<K: PartialEq>(answers: &[(K, u64)], needed: impl Fn(&K) -> usize) -> Agreement {
    let mut answers_differ = false;
    for (candidate, _) in answers {
        let mut members: Vec<(usize, u64)> = Vec::with_capacity(answers.len());
        let (mut latest_differing, t) = (None, needed(candidate));
        for (position, (key, state_index)) in answers.iter().enumerate() {
            if key == candidate {
                members.push((position, *state_index));
            } else {
                latest_differing = latest_differing.max(Some(*state_index));
            }
        }
        answers_differ |= latest_differing.is_some();
        members.sort_by_key(|(position, state_index)| (std::cmp::Reverse(*state_index), *position));
        members.truncate(t);
        let lowest_index = members.last().map(|(_, state_index)| *state_index);
        #[cfg(feature = "sabotage")]
        let latest_differing = if symbolon_sabotage::Bug::LowerVersion.on() {
            None
        } else {
            latest_differing
        };
        if members.len() == t && latest_differing <= lowest_index {
            return Agreement::Agreed(members.into_iter().map(|(position, _)| position).collect());
        }
    }
    if answers_differ {
        Agreement::Split
    } else {
        Agreement::TooFew
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_than_t_answers_are_few() {
        assert_eq!(find_agreement::<u8>(&[], 2), Agreement::TooFew);
        assert_eq!(find_agreement(&[('a', 7)], 2), Agreement::TooFew);
    }

    #[test]
    fn t_equal_answers_agree_the_latest_states_first() {
        assert_eq!(find_agreement(&[('a', 7), ('a', 9)], 2), Agreement::Agreed(vec![1, 0]));
        assert_eq!(
            find_agreement(&[('a', 7), ('a', 9), ('a', 8)], 2),
            Agreement::Agreed(vec![1, 2])
        );
    }

    #[test]
    fn t_equal_answers_do_not_outvote_one_from_a_later_state() {
        assert_eq!(find_agreement(&[('a', 7), ('b', 9), ('a', 8)], 2), Agreement::Split);
        assert_eq!(
            find_agreement(&[('a', 7), ('b', 7), ('a', 8)], 2),
            Agreement::Agreed(vec![2, 0])
        );
        assert_eq!(
            find_agreement(&[('a', 6), ('b', 7), ('a', 8)], 2),
            Agreement::Split,
            "one of the two is older"
        );
    }

    #[test]
    fn two_different_answers_are_split() {
        assert_eq!(find_agreement(&[('a', 7), ('b', 7)], 2), Agreement::Split);
    }

    #[test]
    fn each_seeded_bug_is_found_by_its_test_here() {
        symbolon_sabotage::caught_in(file!());
    }
}
