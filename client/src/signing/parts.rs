//! Asks t nodes for their partial signatures of one document, combines them, and verifies the result.

use crate::client::Inner;
use crate::error::Error;
use crate::failure_summary::{AttemptSummary, as_request_rejection, error_from_failures};
use crate::limits::OTHERS_WITHIN;
use crate::node::Failure;
use crate::query::{FromAnswer, ask, encode};
use crate::round::{Event, Round};
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::threshold_rsa::{PartialSignature, PublicKey, combine, find_wrong_parts};
use symbolon_wire::seats::Seats;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, v1};
use tokio::time::Instant;

/// The pauses before the same request is repeated, after too few nodes have signed the same document.
pub(super) const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(500)];

/// A node's reply with a document that it has built, and its partial signature of that document.
pub(super) trait PartReply: FromAnswer {
    /// The part of the reply on which t nodes must agree.
    type Document: Clone + PartialEq;

    fn document(&self) -> Option<&Self::Document>;
    fn part(&self) -> &[u8];
    /// Returns the key that signs `document`, and the bytes that it signs.
    fn key_and_message(document: &Self::Document) -> Option<(&v1::ThresholdKey, &[u8])>;
}

/// A document with a valid signature.
pub(super) struct SignedDocument<D> {
    pub(super) document: D,
    pub(super) signature: SecretBytes,
    /// The nodes that sent a wrong partial signature.
    pub(super) faulty_nodes: Vec<u16>,
}

/// The nodes' answers to one request for a signature.
#[derive(Default)]
pub(super) struct Answers<R> {
    pub(super) replies: Vec<(u16, R)>,
    pub(super) failures: Vec<(u16, Failure)>,
}

/// A document that at least t nodes have built identically, and their partial signatures of it.
struct AgreedDocument<'a, D> {
    document: &'a D,
    message: &'a [u8],
    key: PublicKey,
    nodes: Vec<u16>,
    parts: Vec<PartialSignature<'a>>,
}

impl<R: PartReply> Answers<R> {
    /// Returns the document on which `threshold` nodes agree. One of them is honest, so its key can be trusted.
    fn agreed_document(&self, threshold: usize, seats: &Seats) -> Option<AgreedDocument<'_, R::Document>> {
        let replies_for = |document| {
            let replies = self.replies.iter();
            replies.filter(move |(_, reply)| reply.document() == Some(document))
        };
        let mut documents = self.replies.iter().filter_map(|(_, reply)| reply.document());
        let document = documents.find(|document| replies_for(document).count() >= threshold)?;
        let (key, message) = R::key_and_message(document)?;
        let parts = replies_for(document).filter_map(|(node, reply)| {
            let position = key.position(seats.seat(*node)?)?;
            let bytes = reply.part();
            Some((*node, PartialSignature { position, bytes }))
        });
        let (nodes, parts) = parts.unzip();
        Some(AgreedDocument {
            document,
            message,
            key: key.parse().ok()?,
            nodes,
            parts,
        })
    }

    /// Returns whether asking again may succeed: some nodes have signed, and fewer than `threshold` have refused.
    pub(super) fn are_inconclusive(&self, threshold: usize) -> bool {
        let refusals = self
            .failures
            .iter()
            .filter_map(|(_, failure)| as_request_rejection(failure));
        !self.replies.is_empty() && refusals.count() < threshold
    }
}

impl<D: Clone> AgreedDocument<'_, D> {
    /// Returns the signed document, if t of the parts combine into a valid signature.
    fn finish(&self) -> Option<SignedDocument<D>> {
        Some(SignedDocument {
            signature: combine(&self.key, self.message, &self.parts)?,
            document: self.document.clone(),
            faulty_nodes: Vec::new(),
        })
    }

    fn faulty_nodes(&self) -> Vec<u16> {
        let positions = find_wrong_parts(&self.key, self.message, &self.parts);
        let senders = self.nodes.iter().zip(&self.parts);
        let faulty_senders = senders.filter(|(_, part)| positions.contains(&part.position));
        faulty_senders.map(|(node, _)| *node).collect()
    }
}

impl Inner {
    /// Asks t nodes for their parts, and more nodes if those are not enough. Returns all answers if no signature
    /// results.
    pub(super) async fn collect_parts<R: PartReply>(
        self: &Arc<Self>,
        request: Kind,
    ) -> Result<SignedDocument<R::Document>, Answers<R>> {
        let (threshold, seats) = (self.threshold(), self.epochs.seats());
        let bytes = encode(request);
        let send = |node| ask::<R>(node, bytes.clone(), self.net.options.request_timeout);
        let mut round = Round::new(self.ranked_nodes(&[]), &self.hedge_delays.signatures);
        for _ in 0..threshold {
            round.ask(send);
        }
        let mut answers = Answers::default();
        let mut has_wrong_part = false;
        let mut signed = loop {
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
            if let Some(agreed) = answers.agreed_document(threshold, seats) {
                match agreed.finish() {
                    Some(signed) => break signed,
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
            let agreed = answers.agreed_document(threshold, seats);
            signed.faulty_nodes = agreed.map(|agreed| agreed.faulty_nodes()).unwrap_or_default();
        }
        Ok(signed)
    }

    /// Returns the error for answers from which no signature results.
    pub(super) fn signing_error<R: PartReply>(&self, operation: &str, answers: Answers<R>) -> Error {
        let threshold = self.threshold();
        if answers.replies.len() < threshold {
            let summary = AttemptSummary {
                operation_name: operation,
                required_answers: threshold,
                answer_count: answers.replies.len(),
                threshold,
                refusal_threshold: self.refusal_threshold(),
            };
            return error_from_failures(&summary, answers.failures, Vec::new());
        }
        let (code, reason) = match answers.agreed_document(threshold, self.epochs.seats()) {
            Some(_) => (Code::NodeAtFault, "the nodes' parts do not give a valid signature"),
            None => (Code::NotFresh, "the nodes signed different contents"),
        };
        let nodes: Vec<String> = answers.replies.iter().map(|(node, _)| node.to_string()).collect();
        Error::new(code, format!("cannot {operation}: {reason}"))
            .because(format!("nodes {} answered", nodes.join(", ")))
            .next("symbolon status")
    }
}
