//! Gets a token: asks t nodes for their partial signatures, combines them, and verifies the result.

use crate::client::{Client, Inner};
use crate::error::Error;
use crate::failure_summary::{AttemptSummary, as_request_rejection, error_from_failures};
use crate::limits::OTHERS_WITHIN;
use crate::node::Failure;
use crate::query::{ask, encode};
use crate::round::{Event, Round};
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::threshold_rsa::{PartialSignature, PublicKey, combine, find_wrong_parts};
use symbolon_wire::seats::Seats;
use symbolon_wire::signing::check_audience_name;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, jwt, v1};
use tokio::time::Instant;

/// How many seconds a token starts before it is requested. Nodes and verifiers whose clocks are behind accept it then.
const BACKDATE_S: u64 = 60;
/// The pauses before the same request is repeated, after too few nodes have signed the same token.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(500)];

/// A JWT that the cluster has signed.
#[derive(Debug)]
#[non_exhaustive]
pub struct IssuedToken {
    /// The JWT. Anyone who has it can act as its subject until it expires.
    pub jwt: SecretBytes,
    /// The SPIFFE ID in the token's `sub`.
    pub subject: String,
    /// The token's `exp`, in seconds since 1970.
    pub expires_s: u64,
    /// The settings of the token's audience.
    pub audience: v1::Audience,
    /// The nodes that sent a wrong partial signature. The token is valid all the same.
    pub faulty_nodes: Vec<u16>,
}

impl Client {
    /// Gets a JWT that identifies this client to the audience with the name `audience`. `purpose` is recorded in the
    /// audit log.
    ///
    /// # Errors
    /// [`Code::Denied`] or [`Code::ApprovalMissing`] if the policies do not allow it, [`Code::NotFound`] if there is no
    /// such audience, or an error that says why too few nodes signed.
    pub async fn issue_token(&self, audience: &str, purpose: &str) -> Result<IssuedToken, Error> {
        check_audience_name(audience).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        let request_at = |now_ms: u64| v1::IssueRequest {
            audience: audience.to_owned(),
            purpose: purpose.to_owned(),
            start_s: (now_ms / 1000).saturating_sub(BACKDATE_S),
            ..v1::IssueRequest::default()
        };
        let attempt = |inner: Arc<Inner>| async move {
            match inner.issue(request_at(inner.clock.now_ms())).await {
                // This machine's clock is wrong, or the machine was suspended.
                Err(error) if error.code == Code::Expired => {
                    let now_ms = inner.median_node_clock_ms().await.ok_or(error)?;
                    inner.issue(request_at(now_ms)).await
                }
                result => result,
            }
        };
        self.inner().with_retries(attempt).await
    }
}

/// The nodes' answers to one request for a token.
#[derive(Default)]
struct Answers {
    replies: Vec<(u16, v1::IssueReply)>,
    failures: Vec<(u16, Failure)>,
}

/// A token that at least t nodes have built identically, and their partial signatures of it.
struct AgreedToken<'a> {
    token: &'a v1::UnsignedToken,
    key: PublicKey,
    nodes: Vec<u16>,
    parts: Vec<PartialSignature<'a>>,
}

impl Answers {
    /// Returns the token on which `threshold` nodes agree. One of them is honest, so the token's key can be trusted.
    fn agreed_token(&self, threshold: usize, seats: &Seats) -> Option<AgreedToken<'_>> {
        let replies_for = |token| {
            let replies = self.replies.iter();
            replies.filter(move |(_, reply)| reply.token.as_ref() == Some(token))
        };
        let mut tokens = self.replies.iter().filter_map(|(_, reply)| reply.token.as_ref());
        let token = tokens.find(|token| replies_for(token).count() >= threshold)?;
        let key = token.key.as_ref()?;
        let parts = replies_for(token).filter_map(|(node, reply)| {
            let position = key.position(seats.seat(*node)?)?;
            let bytes = &reply.part;
            Some((*node, PartialSignature { position, bytes }))
        });
        let (nodes, parts) = parts.unzip();
        Some(AgreedToken {
            token,
            key: key.parse().ok()?,
            nodes,
            parts,
        })
    }

    /// Returns whether asking again may give a token: some nodes have signed, and fewer than `threshold` have refused.
    fn are_inconclusive(&self, threshold: usize) -> bool {
        let refusals = self
            .failures
            .iter()
            .filter_map(|(_, failure)| as_request_rejection(failure));
        !self.replies.is_empty() && refusals.count() < threshold
    }

    /// Returns the reported ends that `threshold` of the nodes would allow, in ascending order.
    fn common_ends_s(&self, threshold: usize) -> Vec<u64> {
        let tokens = self.replies.iter().filter_map(|(_, reply)| reply.token.as_ref());
        let mut ends: Vec<u64> = tokens.map(|token| token.end_s).collect();
        ends.sort_unstable();
        ends.truncate((ends.len() + 1).saturating_sub(threshold));
        ends.dedup();
        ends
    }
}

/// Decides how to repeat a request that gave no token.
///
/// Honest nodes differ while a change is being applied, which passes, or if only some of them need an approval and end
/// the token earlier. The request is therefore first repeated unchanged, and only then with each earlier end in turn.
/// A lying node can add one end to that list, but cannot keep the client from trying the others.
#[derive(Default)]
struct Retries {
    count: usize,
    ends_to_try: Vec<u64>,
}

impl Retries {
    /// Returns the pause before the next request and its `end_s`, or `None` if the client should give up.
    fn next(&mut self, answers: &Answers, threshold: usize) -> Option<(Duration, u64)> {
        if !answers.are_inconclusive(threshold) && self.ends_to_try.is_empty() {
            return None;
        }
        self.count += 1;
        if let Some(pause) = RETRY_PAUSES.get(self.count - 1) {
            return Some((*pause, 0));
        }
        if self.count == RETRY_PAUSES.len() + 1 {
            self.ends_to_try = answers.common_ends_s(threshold);
        }
        self.ends_to_try.pop().map(|end_s| (Duration::ZERO, end_s))
    }
}

impl AgreedToken<'_> {
    /// Returns the finished token, if t of the parts combine into a valid signature.
    fn finish(&self) -> Option<IssuedToken> {
        let signature = combine(&self.key, self.token.signing_input.as_bytes(), &self.parts)?;
        Some(IssuedToken {
            jwt: jwt::assemble(&self.token.signing_input, &signature),
            subject: self.token.subject.clone(),
            expires_s: self.token.end_s,
            audience: self.token.audience.clone().unwrap_or_default(),
            faulty_nodes: Vec::new(),
        })
    }

    fn faulty_nodes(&self) -> Vec<u16> {
        let positions = find_wrong_parts(&self.key, self.token.signing_input.as_bytes(), &self.parts);
        let senders = self.nodes.iter().zip(&self.parts);
        let faulty_senders = senders.filter(|(_, part)| positions.contains(&part.position));
        faulty_senders.map(|(node, _)| *node).collect()
    }
}

impl Inner {
    /// Asks the nodes until t of them sign the same token.
    async fn issue(self: &Arc<Self>, mut request: v1::IssueRequest) -> Result<IssuedToken, Error> {
        let mut retries = Retries::default();
        loop {
            let answers = match self.collect_parts(&request).await {
                Ok(token) => return Ok(token),
                Err(answers) => answers,
            };
            let Some((pause, end_s)) = retries.next(&answers, self.threshold()) else {
                return Err(self.issue_error(&request.audience, answers));
            };
            request.end_s = end_s;
            tokio::time::sleep(pause).await;
        }
    }

    /// Asks t nodes for their parts, and more nodes if those are not enough. Returns all answers if no token results.
    async fn collect_parts(self: &Arc<Self>, request: &v1::IssueRequest) -> Result<IssuedToken, Answers> {
        let (threshold, seats) = (self.threshold(), self.epochs.seats());
        let bytes = encode(Kind::Issue(request.clone()));
        let send = |node| ask::<v1::IssueReply>(node, bytes.clone(), self.net.options.request_timeout);
        let mut round = Round::new(self.ranked_nodes(&[]), &self.hedge_delays.signatures);
        for _ in 0..threshold {
            round.ask(send);
        }
        let mut answers = Answers::default();
        let mut has_wrong_part = false;
        let mut token = loop {
            match round.next().await {
                Event::Response(node, Ok(reply)) => answers.replies.push((node, reply)),
                Event::Response(node, Err(failure)) => {
                    answers.failures.push((node, failure));
                    round.ask(send);
                    continue;
                }
                Event::Slow => {
                    round.ask(send);
                    continue;
                }
                Event::Idle => return Err(answers),
            }
            if let Some(agreed) = answers.agreed_token(threshold, seats) {
                match agreed.finish() {
                    Some(token) => break token,
                    None => has_wrong_part = true,
                }
            }
            if answers.replies.len() >= threshold {
                while round.ask(send) {}
            }
        };

        // A wrong part can be attributed only with the parts of all nodes.
        if has_wrong_part {
            let deadline = Instant::now() + OTHERS_WITHIN;
            while let Ok(Event::Response(node, Ok(reply))) = tokio::time::timeout_at(deadline, round.next()).await {
                answers.replies.push((node, reply));
            }
            let agreed = answers.agreed_token(threshold, seats);
            token.faulty_nodes = agreed.map(|agreed| agreed.faulty_nodes()).unwrap_or_default();
        }
        Ok(token)
    }

    /// Returns the error for answers from which no token results.
    fn issue_error(&self, audience: &str, answers: Answers) -> Error {
        let operation = format!("get a token for {audience}");
        let threshold = self.threshold();
        if answers.replies.len() < threshold {
            let summary = AttemptSummary {
                operation_name: &operation,
                required_answers: threshold,
                answer_count: answers.replies.len(),
                threshold,
                refusal_threshold: self.refusal_threshold(),
            };
            return error_from_failures(&summary, answers.failures, Vec::new());
        }
        let (code, reason) = match answers.agreed_token(threshold, self.epochs.seats()) {
            Some(_) => (Code::NodeAtFault, "the nodes' parts do not give a valid signature"),
            None => (Code::NotFresh, "the nodes signed different tokens"),
        };
        let nodes: Vec<String> = answers.replies.iter().map(|(node, _)| node.to_string()).collect();
        Error::new(code, format!("cannot {operation}: {reason}"))
            .because(format!("nodes {} answered", nodes.join(", ")))
            .next("symbolon status")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the answers of nodes that signed tokens with these ends, and of `refusals` more that denied the token.
    fn answers(ends_s: &[u64], refusals: u16) -> Answers {
        let reply = |end_s: &u64| v1::IssueReply {
            token: Some(v1::UnsignedToken {
                end_s: *end_s,
                ..v1::UnsignedToken::default()
            }),
            ..v1::IssueReply::default()
        };
        let denial = || Failure::Refused {
            error: Error::new(Code::Denied, "denied"),
            state_index: 1,
        };
        Answers {
            replies: (1..).zip(ends_s.iter().map(reply)).collect(),
            failures: (0..refusals).map(|number| (10 + number, denial())).collect(),
        }
    }

    fn requested_ends(answers: &Answers) -> Vec<u64> {
        let mut retries = Retries::default();
        std::iter::from_fn(|| retries.next(answers, 2))
            .map(|(_, end_s)| end_s)
            .collect()
    }

    #[test]
    fn a_denial_by_t_nodes_is_final_whatever_another_node_says() {
        assert!(requested_ends(&answers(&[900], 2)).is_empty());
    }

    #[test]
    fn an_earlier_end_is_tried_only_after_the_same_request_and_the_latest_one_first() {
        assert_eq!(requested_ends(&answers(&[300, 900, u64::MAX], 0)), [0, 0, 900, 300]);
        assert_eq!(requested_ends(&answers(&[300, 900, 3], 0)), [0, 0, 300, 3]);
        assert_eq!(requested_ends(&answers(&[900], 1)), [0, 0]);
    }
}
