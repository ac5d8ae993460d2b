//! Builds the watch request to one node, and finds the position at which a watch begins.

use super::restores::RestoreReports;
use crate::client::Inner;
use crate::error::{Error, Misdeed};
use crate::failure_summary::{AttemptSummary, error_from_failures};
use crate::node::{Failure, Node};
use crate::query::{FromAnswer, ask, encode};
use crate::random;
use crate::round::{Event, Round};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use symbolon_wire::change::Target;
use symbolon_wire::path::Path;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, v1};

/// Parses a path into the target of a watch. A path that ends with a slash names a folder.
pub(super) fn parse_target(path: &str) -> Result<Target, Error> {
    let (name, is_folder) = match path.strip_suffix('/') {
        Some("") => return Ok(Target::Folder(String::new())),
        Some(folder) => (folder, true),
        None => (path, false),
    };
    let name = Path::parse(name).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
    let name = name.as_str().to_owned();
    Ok(if is_folder {
        Target::Folder(name)
    } else {
        Target::Secret(name)
    })
}

/// Builds and encodes a watch request for the changes after the log index `after`. The node may wait up to `wait` for a
/// change, unless `now` asks for an immediate answer.
pub(super) fn encode_watch_request(target: &Target, after: u64, wait: Duration, now: bool) -> Bytes {
    let nonce: [u8; 32] = random::bytes();
    encode(Kind::Watch(v1::WatchRequest {
        nonce: Bytes::copy_from_slice(&nonce),
        path: target.path().to_owned(),
        folder: target.is_folder(),
        after,
        wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
        now,
    }))
}

impl Inner {
    /// Returns the log index at which a new watch begins. It is the lowest of the indices that t nodes report, so at
    /// least one honest node has reached it. Also returns what those nodes say about restores.
    pub(super) async fn start_position(
        self: &Arc<Self>,
        operation: &str,
        target: &Target,
    ) -> Result<(u64, RestoreReports), Error> {
        self.with_retries(|inner| async move { inner.start_position_once(operation, target).await })
            .await
    }

    async fn start_position_once(
        self: &Arc<Self>,
        operation: &str,
        target: &Target,
    ) -> Result<(u64, RestoreReports), Error> {
        let bytes = encode_watch_request(target, 0, Duration::ZERO, true);
        let timeout = self.net.options.request_timeout;
        let send = |node| ask::<v1::WatchReply>(node, bytes.clone(), timeout);
        let mut round = Round::new(self.ranked_nodes(&[]), &self.hedge_delays.queries);
        for _ in 0..self.threshold() {
            round.ask(send);
        }
        let mut positions = Vec::new();
        let mut failures = Vec::new();
        let mut restores = RestoreReports::default();
        loop {
            match round.next().await {
                Event::Response(node, Ok(reply)) => {
                    restores.record_first(node, &reply);
                    positions.push(reply.upto);
                }
                Event::Response(node, Err(failure)) => {
                    failures.push((node, failure));
                    round.ask(send);
                }
                Event::Slow => {
                    round.ask(send);
                }
                Event::Idle => {
                    let summary = AttemptSummary {
                        operation_name: operation,
                        required_answers: self.threshold(),
                        answer_count: positions.len(),
                        threshold: self.threshold(),
                        refusal_threshold: self.refusal_threshold(),
                    };
                    return Err(error_from_failures(&summary, failures, Vec::new()));
                }
            }
            if positions.len() >= self.threshold() {
                return Ok((positions.into_iter().min().unwrap_or_default(), restores));
            }
        }
    }
}

/// Sends an encoded watch request to one node as a long poll, and waits for its reply.
pub(super) async fn poll(node: Arc<Node>, bytes: Bytes, timeout: Duration) -> Result<v1::WatchReply, Failure> {
    let response = node.long_poll(bytes, timeout).await?;
    v1::WatchReply::of(response.answer)
        .ok_or_else(|| Failure::AtFault(Error::at_fault(node.index, Misdeed::NotAnAnswer)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slash_at_the_end_makes_a_folder() {
        assert_eq!(parse_target("prod/key").unwrap(), Target::Secret("prod/key".to_owned()));
        assert_eq!(parse_target("prod/").unwrap(), Target::Folder("prod".to_owned()));
        assert_eq!(parse_target("/").unwrap(), Target::Folder(String::new()));
        for bad in ["", "prod//", "Prod", "/prod"] {
            assert_eq!(parse_target(bad).unwrap_err().code, Code::BadPath, "{bad}");
        }
    }
}
