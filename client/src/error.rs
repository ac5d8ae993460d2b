//! The error type of every call. It says what went wrong, why, and what to do next: it has a stable code, the reasons
//! as they were given, and the parties at fault with the evidence.

use crate::limits::{NODE_LINES_MAX, NODE_TEXT_BYTES_MAX};
use bytes::Bytes;
use std::fmt;
use std::ops::{Deref, DerefMut};
use symbolon_crypto::Hash;
use symbolon_wire::codes::Exit;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::{Code, v1};

/// A party that an error blames: a node, or the author of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Who {
    /// A node, by its roster index.
    Node(u16),
    /// The author of a value.
    Author(PrincipalId),
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "node {node}"),
            Self::Author(author) => write!(f, "author {author}"),
        }
    }
}

/// A kind of misbehaviour by a node or by the author of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Misdeed {
    /// The node failed to prove its identity: its TLS certificate, the certified keys of its boot, or its roster is not
    /// the expected one or does not verify.
    #[error("could not prove who it is")]
    NotTheNode,
    /// The response does not decode, or belongs to a different request.
    #[error("sent an invalid answer")]
    NotAnAnswer,
    /// The reply has no fragment, or a malformed field.
    #[error("sent a malformed reply")]
    ReplyForm,
    /// The reply is not signed for this client and this request.
    #[error("sent a reply that it has not signed for this client and this request")]
    ReplySignature,
    /// The fragment is not the one whose hash the node signed.
    #[error("sent a different fragment from the one that it signed")]
    FragmentHash,
    /// The node's fragment does not match the hash that the dealing holds for it.
    #[error("sent a wrong fragment")]
    WrongFragment,
    /// The stored version that the node sent (the encrypted value and its details) does not match the hash that the
    /// node signed for it.
    #[error("sent a ciphertext, header or commitments that do not match the record that it signed")]
    WrongBody,
    /// The node answered before it had applied the replicated log up to the index that the request required.
    #[error("answered from an older state than it was asked for")]
    StaleReply,
    /// The node's copy of the replicated log contradicts another node's.
    #[error("reports a different history from other nodes")]
    OtherHistory,
    /// The node confirmed a different write than the one that was sent.
    #[error("confirmed a different write than the one that was sent")]
    WrongOutcome,
    /// The node's audit log does not verify.
    #[error("keeps an audit log that does not verify")]
    BrokenAudit,
    /// The author of a value split its data key wrongly. Each fragment matches its hash in the dealing, but together
    /// they do not give the data key that the author committed to.
    #[error("dealt fragments that do not reconstruct the committed key")]
    BadDealing,
    /// The ciphertext that the value's author wrote does not decrypt with the data key that the author committed to.
    #[error("encrypted a value that does not decrypt with its committed key")]
    BadCiphertext,
}

/// Evidence of misbehaviour that third parties can verify: a reply that the node signed, and the request that it
/// answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evidence {
    /// The encoded [`v1::ReadReply`], without the encrypted value.
    pub reply: Bytes,
    /// The encoded [`v1::Request`] that the reply answers, or empty if only its hash was kept. The request may allow
    /// repaired fragments that the node cannot check. In that case, a wrong fragment does not prove misbehaviour.
    pub request: Bytes,
    /// SHA-256 of the request.
    pub request_hash: Hash,
    /// The fingerprint of the client key for which the node signed the reply.
    pub client_key: Hash,
}

/// A party at fault, and what it did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Culprit {
    /// The node or author at fault.
    pub who: Who,
    /// The kind of misbehaviour.
    pub what: Misdeed,
    /// The evidence that third parties can verify. It is empty if the misbehaviour was visible only on this connection.
    pub evidence: Vec<Evidence>,
}

impl fmt::Display for Culprit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.who, self.what)
    }
}

/// The content of an [`Error`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The stable code that identifies the kind of error. It determines the exit code.
    pub code: Code,
    /// The description of what went wrong.
    pub message: String,
    /// The reasons for the error, each printed on its own line.
    pub because: Vec<String>,
    /// The advice on what to do next.
    pub next: Option<String>,
    /// The audit entry that records the failed request: the node, and the index in its audit log.
    pub audit: Option<(u16, u64)>,
    /// The nodes or authors whose misbehaviour caused the error.
    pub culprits: Vec<Culprit>,
    /// The encoded command, if the code is [`Code::OutcomeUnknown`]. The same bytes may be sent again.
    pub unknown_outcome_command: Option<Bytes>,
}

/// The error of a failed client call. It displays as a complete message, with lines for the causes (`because`), the
/// suggested next step (`next`) and the evidence (`proof`).
#[derive(Clone, PartialEq, Eq)]
pub struct Error(Box<Report>, Cause);

/// What is known about an error beyond its [`Report`]. Programs can build a report, so it cannot get new fields.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    FragmentsLost,
    Other,
}

/// What an error means for a program that holds access, and asks for it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorClass {
    /// The nodes have decided that the client has no such access, or that the thing does not exist.
    Denial,
    /// Too few nodes answer.
    Outage,
    /// Nodes or gateways cannot serve the request at present, for example because they are overloaded.
    Disruption,
    /// Anything else, such as a wrong answer, invalid input or a problem of this machine.
    Fault,
}

impl Error {
    /// Returns the error's class.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        match (self.code, self.code.exit()) {
            (Code::Denied | Code::ApprovalMissing | Code::UnknownKey | Code::NotFound, _) => ErrorClass::Denial,
            (Code::NoQuorum | Code::Unreachable | Code::Timeout | Code::NotFresh | Code::Sealed, _) => {
                ErrorClass::Outage
            }
            (_, Exit::Unavailable | Exit::Timeout | Exit::OutcomeUnknown) => ErrorClass::Disruption,
            _ => ErrorClass::Fault,
        }
    }

    /// Returns whether the nodes have decided against the request.
    #[must_use]
    pub fn is_denial(&self) -> bool {
        self.class() == ErrorClass::Denial
    }

    /// Returns whether too few nodes have answered.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        self.class() == ErrorClass::Outage
    }

    /// Returns whether the same request may succeed later, without any change by the user.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(self.class(), ErrorClass::Outage | ErrorClass::Disruption)
    }

    /// Creates an error without reasons.
    #[must_use]
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        let report = Report {
            code,
            message: message.into(),
            because: Vec::new(),
            next: None,
            audit: None,
            culprits: Vec::new(),
            unknown_outcome_command: None,
        };
        Self(Box::new(report), Cause::Other)
    }

    /// Returns whether the nodes run a build that does not know the request. The earliest builds call it malformed.
    #[must_use]
    pub fn is_unknown_request(&self) -> bool {
        matches!(self.code, Code::UnknownVersion | Code::Malformed)
    }

    /// Returns whether a read has failed because so many nodes lack their fragments that the version cannot be repaired.
    #[must_use]
    pub fn are_fragments_lost(&self) -> bool {
        self.1 == Cause::FragmentsLost
    }

    pub(crate) fn mark_fragments_lost(&mut self) {
        self.1 = Cause::FragmentsLost;
    }

    /// Adds a line that explains why the error occurred.
    #[must_use]
    pub fn because(mut self, reason: impl Into<String>) -> Self {
        self.0.because.push(reason.into());
        self
    }

    /// Sets the advice on what to do next.
    #[must_use]
    pub fn next(mut self, next: impl Into<String>) -> Self {
        self.0.next = Some(next.into());
        self
    }

    /// Adds a node or author that is to blame for the error.
    #[must_use]
    pub fn culprit(mut self, culprit: Culprit) -> Self {
        self.0.culprits.push(culprit);
        self
    }

    /// Creates an error that blames a node, without evidence that others could check.
    pub(crate) fn at_fault(node: u16, misdeed: Misdeed) -> Self {
        let code = match misdeed {
            Misdeed::NotTheNode => Code::NotTheNode,
            _ => Code::NodeAtFault,
        };
        let culprit = Culprit {
            who: Who::Node(node),
            what: misdeed,
            evidence: Vec::new(),
        };
        Self::new(code, culprit.to_string()).culprit(culprit)
    }

    /// Converts a node's error. The text is cut and stripped of control characters, because it goes to a terminal.
    pub(crate) fn from_node(node: u16, error: v1::Error) -> Self {
        let audit = error.audit_index.checked_sub(1).map(|index| (node, index));
        let is_unapproved = error.code == Code::Denied as u32 && error.approvals_missing > 0;
        let code = if is_unapproved {
            Code::ApprovalMissing as u32
        } else {
            error.code
        };
        Self::from_node_text(code, &error.message, error.because, &error.next, audit)
    }

    /// Creates an error from the outcome that the cluster recorded when it rejected a command in the replicated log.
    pub(crate) fn from_outcome(outcome: v1::Outcome) -> Self {
        Self::from_node_text(outcome.code, &outcome.message, outcome.because, &outcome.next, None)
    }

    /// Returns the message and the reasons in one line, for use as a reason in another error.
    pub fn in_one_line(&self) -> String {
        let lines = std::iter::once(&self.0.message).chain(&self.0.because);
        lines.map(String::as_str).collect::<Vec<_>>().join(": ")
    }

    fn from_node_text(code: u32, message: &str, because: Vec<String>, next: &str, audit: Option<(u16, u64)>) -> Self {
        let mut error = match Code::from_number(code) {
            Some(code) => Self::new(code, sanitize(message)),
            None => {
                Self::new(Code::Internal, sanitize(message)).because(format!("the node gave the unknown code {code}"))
            }
        };
        error
            .0
            .because
            .extend(because.iter().take(NODE_LINES_MAX).map(|line| sanitize(line)));
        error.0.next = (!next.is_empty()).then(|| sanitize(next));
        error.0.audit = audit;
        error
    }
}

/// Makes a node's text safe for a terminal: truncates it, and replaces control characters.
pub(crate) fn sanitize(text: &str) -> String {
    let end = text
        .char_indices()
        .map(|(at, c)| at + c.len_utf8())
        .take_while(|end| *end <= NODE_TEXT_BYTES_MAX)
        .last();
    let truncated = text.get(..end.unwrap_or(0)).unwrap_or_default();
    truncated
        .chars()
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect()
}

impl Deref for Error {
    type Target = Report;

    fn deref(&self) -> &Report {
        &self.0
    }
}

impl DerefMut for Error {
    fn deref_mut(&mut self) -> &mut Report {
        &mut self.0
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error[{}]: {}", self.code, self.message)?;
        for reason in &self.because {
            write!(f, "\n  because  {reason}")?;
        }
        for culprit in self
            .culprits
            .iter()
            .map(ToString::to_string)
            .filter(|culprit| *culprit != self.message)
        {
            write!(f, "\n  because  {culprit}")?;
        }
        if let Some(next) = &self.next {
            // Each further suggestion gets its own line.
            write!(f, "\n  next     {}", next.replace('\n', "\n           "))?;
        }
        if let Some((node, index)) = self.audit {
            match self.code {
                // An entry of a broken log cannot be proved, only looked at.
                Code::AuditBroken => write!(f, "\n  proof    symbolon audit tail --node {node}   (entry {index})")?,
                _ => write!(f, "\n  proof    symbolon audit prove {node}:{index}")?,
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_what_why_what_next_and_where_it_stands() {
        let error = Error::from_node(
            3,
            v1::Error {
                code: 403,
                message: "billing-bot may not read prod/stripe/key".to_owned(),
                because: vec!["forbid \"office-hours\"  policies/billing.cedar:14".to_owned()],
                next: "symbolon grant request prod/stripe/key".to_owned(),
                audit_index: 48_214,
                state_index: 7,
                approvals_missing: 0,
            },
        );
        assert_eq!(
            error.to_string(),
            "error[SY0403]: billing-bot may not read prod/stripe/key\n  \
             because  forbid \"office-hours\"  policies/billing.cedar:14\n  \
             next     symbolon grant request prod/stripe/key\n  \
             proof    symbolon audit prove 3:48213"
        );
    }

    #[test]
    fn a_culprit_is_named_once() {
        let error = Error::at_fault(2, Misdeed::WrongFragment);
        assert_eq!(error.to_string(), "error[SY0601]: node 2 sent a wrong fragment");
    }

    #[test]
    fn a_node_cannot_move_the_cursor_of_a_terminal_or_flood_it() {
        let message = format!("\x1b[2J{}", "ä".repeat(NODE_TEXT_BYTES_MAX));
        let because = vec!["x\ny".to_owned(); NODE_LINES_MAX + 1];
        let error = Error::from_node(
            1,
            v1::Error {
                code: 403,
                message,
                because,
                ..v1::Error::default()
            },
        );
        assert!(error.message.starts_with("\u{fffd}[2J"));
        assert!(error.message.len() <= NODE_TEXT_BYTES_MAX + "\u{fffd}".len());
        assert_eq!(error.because, vec!["x\u{fffd}y"; NODE_LINES_MAX]);
    }

    #[test]
    fn an_unknown_code_is_an_internal_failure_that_says_so() {
        let error = Error::from_node(
            1,
            v1::Error {
                code: 9999,
                ..v1::Error::default()
            },
        );
        assert_eq!(error.code, Code::Internal);
        assert_eq!(error.because, ["the node gave the unknown code 9999"]);
    }
}
