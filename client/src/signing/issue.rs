//! Gets a JWT that t nodes sign together.

use super::parts::{Answers, PartReply, RETRY_PAUSES, SignedDocument};
use crate::client::{Client, Inner};
use crate::error::Error;
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::signing::check_audience_name;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, jwt, v1};

/// How many seconds a token starts before it is requested. Nodes and verifiers whose clocks are behind accept it then.
const BACKDATE_S: u64 = 60;

/// A JWT that the cluster has signed.
#[derive(Debug)]
#[non_exhaustive]
pub struct IssuedToken {
    /// The JWT. Anyone who has it can act as its subject until it expires.
    pub jwt: SecretBytes,
    /// The SPIFFE ID in the token's `sub`.
    pub subject: String,
    /// The SPIFFE ID in the token's `act.sub`, if this client acts for a person.
    pub actor: Option<String>,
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
        self.issue_token_for(None, audience, purpose).await
    }

    /// Like [`Client::issue_token`], but with a `person`, the token describes that person and names this client as the
    /// actor. `person` is a SPIFFE ID or its last segment.
    ///
    /// # Errors
    /// As [`Client::issue_token`], and [`Code::Denied`] if the person has not consented.
    pub async fn issue_token_for(
        &self,
        person: Option<&str>,
        audience: &str,
        purpose: &str,
    ) -> Result<IssuedToken, Error> {
        if person == Some("") {
            return Err(Error::new(Code::BadPath, "the person's name is empty"));
        }
        check_audience_name(audience).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        let request_at = |now_ms: u64| v1::IssueRequest {
            audience: audience.to_owned(),
            purpose: purpose.to_owned(),
            person: person.unwrap_or_default().to_owned(),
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
        let token = self.inner().with_retries(attempt).await?;
        if token.actor.is_some() != person.is_some() {
            let message = "these nodes cannot issue tokens for a person";
            return Err(Error::new(Code::UnknownVersion, message).next("upgrade the nodes"));
        }
        Ok(token)
    }
}

impl From<SignedDocument<v1::UnsignedToken>> for IssuedToken {
    fn from(signed: SignedDocument<v1::UnsignedToken>) -> Self {
        let token = signed.document;
        Self {
            jwt: jwt::assemble(&token.signing_input, &signed.signature),
            subject: token.subject,
            actor: Some(token.actor).filter(|actor| !actor.is_empty()),
            expires_s: token.end_s,
            audience: token.audience.unwrap_or_default(),
            faulty_nodes: signed.faulty_nodes,
        }
    }
}

impl PartReply for v1::IssueReply {
    type Document = v1::UnsignedToken;

    fn document(&self) -> Option<&Self::Document> {
        self.token.as_ref()
    }

    fn part(&self) -> &[u8] {
        &self.part
    }

    fn key_and_message(token: &Self::Document) -> Option<(&v1::ThresholdKey, &[u8])> {
        Some((token.key.as_ref()?, token.signing_input.as_bytes()))
    }
}

impl Answers<v1::IssueReply> {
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
    fn next(&mut self, answers: &Answers<v1::IssueReply>, threshold: usize) -> Option<(Duration, u64)> {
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

impl Inner {
    /// Asks the nodes until t of them sign the same token.
    async fn issue(self: &Arc<Self>, mut request: v1::IssueRequest) -> Result<IssuedToken, Error> {
        let mut retries = Retries::default();
        loop {
            let answers = match self.collect_parts::<v1::IssueReply>(Kind::Issue(request.clone())).await {
                Ok(signed) => return Ok(signed.into()),
                Err(answers) => answers,
            };
            let Some((pause, end_s)) = retries.next(&answers, self.threshold()) else {
                return Err(self.signing_error(&format!("get a token for {}", request.audience), answers));
            };
            request.end_s = end_s;
            tokio::time::sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Failure;

    /// Returns the answers of nodes that signed tokens with these ends, and of `refusals` more that denied the token.
    fn answers(ends_s: &[u64], refusals: u16) -> Answers<v1::IssueReply> {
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

    fn requested_ends(answers: &Answers<v1::IssueReply>) -> Vec<u64> {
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
