//! Chooses the error when too few nodes give a usable answer. A refusal counts as the cluster's only if so many nodes
//! refuse that t can no longer agree; otherwise the error names the nodes, each with its reason.

use crate::error::{Culprit, Error};
use crate::node::Failure;
use symbolon_wire::Code;

/// Returns whether an error code means that the request itself is rejected. All other codes report a problem of the
/// node.
pub(crate) fn is_request_rejection(code: Code) -> bool {
    use Code::{
        ApprovalMissing, BadDealing, BadPath, BadPolicy, BadSession, BadSignature, CasRequired, Conflict, Denied,
        EpochChanged, Exists, Expired, Malformed, NonceReused, NotFound, TooFewSignatures, TooLarge, TooManyCommands,
        UnknownKey, UnknownVersion, WrongCluster,
    };
    matches!(
        code,
        Malformed
            | UnknownKey
            | BadPath
            | Denied
            | ApprovalMissing
            | NotFound
            | TooLarge
            | WrongCluster
            | UnknownVersion
            | Conflict
            | NonceReused
            | Expired
            | BadSignature
            | TooFewSignatures
            | EpochChanged
            | BadDealing
            | BadSession
            | Exists
            | BadPolicy
            | CasRequired
            | TooManyCommands
    )
}

/// Returns the error code, and the log index up to which the node had applied the log, if the node rejected the request
/// itself. Returns `None` if the failure is a problem of the node.
pub(crate) fn as_request_rejection(failure: &Failure) -> Option<(Code, u64)> {
    match failure {
        Failure::Refused { error, state_index } if is_request_rejection(error.code) => Some((error.code, *state_index)),
        _ => None,
    }
}

/// A summary of a failed call, from which its error is built.
pub(crate) struct AttemptSummary<'a> {
    /// The name of the operation in the message, such as "read prod/stripe/key".
    pub(crate) operation_name: &'a str,
    /// The number of nodes that had to answer for the request to succeed.
    pub(crate) required_answers: usize,
    /// The number of usable answers.
    pub(crate) answer_count: usize,
    /// The number of nodes that must give the same answer before it counts as the cluster's answer.
    pub(crate) threshold: usize,
    /// The number of nodes that must refuse the request for the refusal to be final.
    pub(crate) refusal_threshold: usize,
}

/// Builds the error for a failed call from the failures of the individual nodes, and attaches `culprits`.
pub(crate) fn error_from_failures(
    summary: &AttemptSummary<'_>,
    failures: Vec<(u16, Failure)>,
    culprits: Vec<Culprit>,
) -> Error {
    let mut error = match cluster_refusal(summary, &failures).or_else(|| local_failure(summary, &failures)) {
        Some(error) => error,
        None => too_few_answers_error(summary, &failures, &culprits),
    };
    for culprit in culprits {
        if !error.culprits.contains(&culprit) {
            error.culprits.push(culprit);
        }
    }
    error
}

/// Returns the error with which the cluster rejects a request, if so many nodes reject it that no other outcome is
/// possible.
///
/// The nodes' errors differ if some of them lag behind in the replicated log. The error of the most advanced node is
/// then used, because any t nodes include one with the newest committed state.
fn cluster_refusal(summary: &AttemptSummary<'_>, failures: &[(u16, Failure)]) -> Option<Error> {
    let refusals: Vec<(Code, u64, &Failure)> = failures
        .iter()
        .filter_map(|(_, failure)| {
            as_request_rejection(failure).map(|(code, state_index)| (code, state_index, failure))
        })
        .collect();
    if refusals.len() < summary.refusal_threshold {
        return None;
    }
    let has_quorum = |code: Code| refusals.iter().filter(|(other, ..)| *other == code).count() >= summary.threshold;
    // If the refusals are otherwise equal, prefer a denial, because it includes reasons.
    let (.., failure) = refusals
        .iter()
        .max_by_key(|(code, state_index, _)| (has_quorum(*code), *state_index, *code == Code::Denied))?;
    let mut error = failure.error().clone();
    // People follow this advice like a command, so one node alone cannot give it.
    let has_same_advice = |(.., other): &&(Code, u64, &Failure)| other.error().next == error.next;
    if refusals.iter().filter(has_same_advice).count() < summary.threshold {
        error.next = None;
    }
    Some(error)
}

/// Returns the problem of this machine, such as a missing OIDC token, if that alone keeps it from asking t nodes. It is
/// no outage of the cluster.
fn local_failure(summary: &AttemptSummary<'_>, failures: &[(u16, Failure)]) -> Option<Error> {
    let mut errors = failures.iter().filter_map(|(_, failure)| match failure {
        Failure::NotSent(error) if error.code == Code::Local => Some(error),
        _ => None,
    });
    errors.nth(summary.refusal_threshold.saturating_sub(1)).cloned()
}

fn too_few_answers_error(summary: &AttemptSummary<'_>, failures: &[(u16, Failure)], culprits: &[Culprit]) -> Error {
    let is_unreachable = |failure: &Failure| matches!(failure, Failure::NotSent(error) if matches!(error.code, Code::Unreachable | Code::Timeout));
    let code = if !culprits.is_empty() {
        Code::NodeAtFault
    } else if summary.answer_count == 0 && failures.iter().all(|(_, failure)| is_unreachable(failure)) {
        Code::Unreachable
    } else {
        Code::NoQuorum
    };
    let AttemptSummary {
        operation_name,
        required_answers: needed,
        answer_count: answered,
        ..
    } = summary;
    let mut error = Error::new(
        code,
        format!("cannot {operation_name}: {answered} of {needed} nodes needed gave a usable answer"),
    );
    for (node, failure) in failures {
        let node_error = failure.error();
        error
            .because
            .push(format!("node {node}: {} {}", node_error.code, node_error.in_one_line()));
    }
    error.next("symbolon status")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUMMARY: AttemptSummary<'_> = AttemptSummary {
        operation_name: "read a/b",
        required_answers: 2,
        answer_count: 0,
        threshold: 2,
        refusal_threshold: 2,
    };

    fn refused(code: Code) -> Failure {
        refused_at(1, code)
    }

    fn refused_at(state_index: u64, code: Code) -> Failure {
        Failure::Refused {
            error: Error::new(code, "refused").because("a reason"),
            state_index,
        }
    }

    #[test]
    fn a_denial_that_rules_out_t_answers_is_returned_with_reasons() {
        let error = error_from_failures(
            &SUMMARY,
            vec![(1, refused(Code::Denied)), (3, refused(Code::Denied))],
            vec![],
        );
        assert_eq!(
            (error.code, error.because.as_slice()),
            (Code::Denied, &["a reason".to_owned()][..])
        );
    }

    #[test]
    fn one_denial_of_three_decides_nothing() {
        let down = Failure::NotSent(Error::new(Code::Unreachable, "node 2 cannot be reached"));
        let error = error_from_failures(&SUMMARY, vec![(1, refused(Code::Denied)), (2, down)], vec![]);
        assert_eq!(error.code, Code::NoQuorum);
        assert_eq!(error.because.len(), 2);
        assert!(error.because[0].starts_with("node 1: SY0403"));
    }

    #[test]
    fn a_missing_token_is_no_outage() {
        let no_token = || Failure::NotSent(Error::new(Code::Local, "no token"));
        let down = Failure::NotSent(Error::new(Code::Unreachable, "down"));
        assert!(!error_from_failures(&SUMMARY, vec![(1, no_token()), (2, no_token())], vec![]).is_outage());
        assert!(error_from_failures(&SUMMARY, vec![(1, no_token()), (2, down)], vec![]).is_outage());
    }

    #[test]
    fn a_sealed_node_is_no_refusal_of_the_request() {
        let failures = vec![(1, refused(Code::Sealed)), (2, refused(Code::Sealed))];
        assert_eq!(error_from_failures(&SUMMARY, failures, vec![]).code, Code::NoQuorum);
    }

    #[test]
    fn between_a_denial_and_an_absence_the_denial_is_told() {
        for order in [[Code::NotFound, Code::Denied], [Code::Denied, Code::NotFound]] {
            let failures = order.iter().map(|code| (1, refused(*code))).collect();
            assert_eq!(error_from_failures(&SUMMARY, failures, vec![]).code, Code::Denied);
        }
    }

    #[test]
    fn of_two_refusals_the_one_decided_on_the_later_state_is_told() {
        let final_code = |first, second| error_from_failures(&SUMMARY, vec![(1, first), (2, second)], vec![]).code;
        let denied = |at| refused_at(at, Code::Denied);
        let absent = |at| refused_at(at, Code::NotFound);
        assert_eq!(
            final_code(denied(5), absent(9)),
            Code::NotFound,
            "the right was granted in between"
        );
        assert_eq!(final_code(absent(9), denied(5)), Code::NotFound);
        assert_eq!(final_code(absent(5), denied(9)), Code::Denied);
        let failures = vec![(1, absent(5)), (2, denied(9)), (3, absent(5))];
        assert_eq!(
            error_from_failures(&SUMMARY, failures, vec![]).code,
            Code::NotFound,
            "t nodes say so"
        );
    }

    #[test]
    fn when_nobody_can_be_reached_it_says_so() {
        let down = || Failure::NotSent(Error::new(Code::Unreachable, "cannot be reached"));
        let failures = vec![(1, down()), (2, down()), (3, down())];
        assert_eq!(error_from_failures(&SUMMARY, failures, vec![]).code, Code::Unreachable);
    }
}
