//! A decision, the policies behind it, and its explanation for people.

use std::fmt;
use std::sync::Arc;

use crate::limits::RISK_MAX;
use crate::request::InputDefect;

/// Whether a policy permits or forbids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Effect {
    /// The policy allows a request, unless another policy forbids it.
    Permit,
    /// The policy denies a request, even if another policy permits it.
    Forbid,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Permit => "permit",
            Self::Forbid => "forbid",
        })
    }
}

/// A reference that tells people where to find a policy. It is cheap to clone, and is displayed as
/// `forbid "office-hours"  policies/billing.cedar:14`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyRef {
    /// The policy's `@id`, or `<file>#<number in the file, from 1>`. It is unique in its set.
    pub id: Arc<str>,
    /// The name of the policy's source file.
    pub file: Arc<str>,
    /// The line on which the policy begins, starting at 1.
    pub line: u32,
    /// Whether the policy permits or forbids.
    pub effect: Effect,
    /// The policy's `@note`: a text from its author for the people whom it affects.
    pub note: Option<Arc<str>>,
}

impl fmt::Display for PolicyRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}  {}:{}", self.effect, &*self.id, self.file, self.line)
    }
}

/// The reason for a decision. All variants except [`Reason::Allowed`] are denials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    /// At least one policy permits the request, none forbids it, and none failed to evaluate.
    Allowed,
    /// At least one policy forbids the request.
    Forbid,
    /// No policy forbids, but at least one that may apply could not be evaluated, or the request is malformed.
    EvaluationError,
    /// No policy permits the request, so it is denied by default.
    NoPolicy,
}

/// An error that occurred while a request was decided.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecisionError {
    /// A policy whose scope matches could not be evaluated.
    #[error("{policy}   (evaluation failed: {message})")]
    Policy {
        /// The policy that could not be evaluated.
        policy: PolicyRef,
        /// Cedar's error message.
        message: String,
    },
    /// An operator has suspended the principal's access, so no policy was evaluated. The text describes the suspension.
    #[error("{0}")]
    Suspended(String),
    /// The request is malformed; no policy was evaluated.
    #[error("the request is malformed: {0}")]
    Input(#[from] InputDefect),
    /// Cedar rejected the request. This is a bug in this crate.
    #[error("the request could not be put to Cedar: {message}")]
    Build {
        /// Cedar's error message.
        message: String,
    },
}

/// A policy that would have permitted the request, except for one mismatch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NearMiss {
    /// The policy that almost permitted the request.
    pub policy: PolicyRef,
    /// The reason why the policy did not apply.
    pub miss: Miss,
}

/// The reason why a policy did not match an access request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Miss {
    /// The scope matches, but the `when` or `unless` condition is not met.
    Condition,
    /// The policy's condition is not met for a known reason, which the string describes: the policy has expired, or a
    /// claim of a job's OIDC token does not match.
    Because(String),
    /// The policy matches the principal and the action, but is for another resource, which the text describes.
    Resource(String),
}

/// The authorization decision for one request. Only [`PolicySet::decide`](crate::PolicySet::decide) creates one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a decision that nobody looks at protects nothing"]
pub struct Decision {
    pub(crate) reason: Reason,
    pub(crate) determining: Vec<PolicyRef>,
    pub(crate) errors: Vec<DecisionError>,
    pub(crate) nearest: Vec<NearMiss>,
    pub(crate) risks: Option<Vec<(u32, PolicyRef)>>,
    pub(crate) alerts: Vec<Arc<str>>,
    pub(crate) depends_on_approvals: bool,
    pub(crate) set_hash: [u8; 32],
    pub(crate) inputs_digest: [u8; 32],
}

impl Decision {
    /// Returns whether the request is allowed.
    #[must_use]
    pub fn allowed(&self) -> bool {
        self.reason == Reason::Allowed
    }

    /// Returns the reason for the decision.
    #[must_use]
    pub fn reason(&self) -> Reason {
        self.reason
    }

    /// Returns the policies that determined the decision, in the order of files and lines: the forbidding ones if there
    /// are any, the permitting ones if the request is allowed, and otherwise none.
    #[must_use]
    pub fn determining(&self) -> &[PolicyRef] {
        &self.determining
    }

    /// Returns the matching policies that add points to the request's risk score (risk rules), each with its points.
    #[must_use]
    pub fn risks(&self) -> &[(u32, PolicyRef)] {
        self.risks.as_deref().unwrap_or_default()
    }

    /// Returns the request's risk score (`context.risk`), if a policy has used it.
    #[must_use]
    pub fn risk(&self) -> Option<u32> {
        Some(RISK_MAX.min(self.risks.as_ref()?.iter().map(|(points, _)| points).sum()))
    }

    /// Describes the risk, such as `risk 35 of 100: night +15, new-data +20`, if it is above zero.
    #[must_use]
    pub fn risk_in_words(&self) -> Option<String> {
        let risk = self.risk().filter(|risk| *risk > 0)?;
        let rules = self
            .risks()
            .iter()
            .take(8)
            .map(|(points, rule)| format!("{} +{points}", rule.id));
        Some(format!(
            "risk {risk} of {RISK_MAX}: {}",
            rules.collect::<Vec<_>>().join(", ")
        ))
    }

    /// Returns the `@alert` texts of the policies that determined the decision, and of those that added to the
    /// request's risk score.
    #[must_use]
    pub fn alerts(&self) -> &[Arc<str>] {
        &self.alerts
    }

    /// Returns whether the decision might change if other people approved the request.
    #[must_use]
    pub fn heeds_approvals(&self) -> bool {
        self.depends_on_approvals
    }

    /// Returns the errors that occurred. Any error denies the request.
    #[must_use]
    pub fn errors(&self) -> &[DecisionError] {
        &self.errors
    }

    /// Returns a few policies that nearly permitted the request, in a fixed order. It is set only for
    /// [`Reason::NoPolicy`].
    #[must_use]
    pub fn nearest(&self) -> &[NearMiss] {
        &self.nearest
    }

    /// Returns the [`PolicySet::hash`](crate::PolicySet::hash) of the policy set that made the decision.
    #[must_use]
    pub fn set_hash(&self) -> &[u8; 32] {
        &self.set_hash
    }

    /// Returns the SHA-256 hash of everything in the request that can affect the decision.
    #[must_use]
    pub fn inputs_digest(&self) -> &[u8; 32] {
        &self.inputs_digest
    }

    /// Returns a human-readable explanation of the decision, with one line per policy. It never contains a secret's
    /// value. For example:
    ///
    /// ```text
    /// forbid "office-hours"  policies/billing.cedar:14   (allowed 07:00-19:00 UTC)
    /// ```
    #[must_use]
    pub fn explain(&self) -> Vec<String> {
        let determining = self.determining.iter().map(|policy| match &policy.note {
            Some(note) => format!("{policy}   ({note})"),
            None => policy.to_string(),
        });
        let errors = self.errors.iter().map(ToString::to_string);
        let no_policy = (self.reason == Reason::NoPolicy).then(|| "no policy permits it".to_owned());
        let near_misses = self
            .nearest
            .iter()
            .map(|NearMiss { policy, miss }| match (miss, &policy.note) {
                (Miss::Resource(resource), _) => format!("nearest: {policy}   (it is for {resource})"),
                (Miss::Because(reason), _) => format!("nearest: {policy}   ({reason})"),
                (Miss::Condition, Some(note)) => format!("nearest: {policy}   (its condition does not hold: {note})"),
                (Miss::Condition, None) => format!("nearest: {policy}   (its condition does not hold)"),
            });
        determining
            .chain(errors)
            .chain(no_policy)
            .chain(self.risk_in_words())
            .chain(near_misses)
            .collect()
    }
}
