//! Tests jobs that log in with an OIDC token. They are not registered, so only policies that name them give them
//! access.

use crate::common::{TestRequest, compile, source};
use symbolon_policy::{Action, PolicySet, PrincipalKind};

const JOB_GROUP: &str = "github:repository_id=1296269";

fn job(claims: &'static [(&'static str, &'static str)]) -> TestRequest<'static> {
    TestRequest {
        kind: PrincipalKind::Job,
        name: "github:acme/shop",
        groups: &[JOB_GROUP],
        claims,
        ..TestRequest::default()
    }
}

#[test]
fn a_permit_for_everybody_reaches_no_job() {
    for scope in ["principal", "principal in Group::\"billing\"", "principal is Agent"] {
        let set = compile(&format!("permit({scope}, action, resource);"));
        assert!(!job(&[]).decide(&set).allowed(), "{scope}");
    }
    // A permit that names the job only in its condition does not apply either.
    let set = compile(&format!(
        "permit(principal, action, resource) when {{ principal in Group::{JOB_GROUP:?} }};"
    ));
    assert!(!job(&[]).decide(&set).allowed());

    let set = compile(&format!("permit(principal in Group::{JOB_GROUP:?}, action, resource);"));
    assert!(job(&[]).decide(&set).allowed());
    let forbidden =
        format!("permit(principal in Group::{JOB_GROUP:?}, action, resource); forbid(principal, action, resource);");
    assert!(
        !job(&[]).decide(&compile(&forbidden)).allowed(),
        "a forbid reaches everybody"
    );
}

#[test]
fn a_policy_asks_for_the_claims_of_a_token() {
    let set = compile(&format!(
        r#"permit(principal is Job in Group::{JOB_GROUP:?}, action == Action::"read", resource in Folder::"prod/stripe")
        when {{ principal.hasTag("ref") && principal.getTag("ref") like "refs/tags/v*" }};"#
    ));
    assert!(job(&[("ref", "refs/tags/v1.2")]).decide(&set).allowed());
    assert!(!job(&[("ref", "refs/heads/main")]).decide(&set).allowed());
    assert!(!job(&[]).decide(&set).allowed());
}

#[test]
fn a_refusal_names_the_claim_that_does_not_match() {
    let set = compile(&format!(
        r#"@id("main") permit(principal is Job in Group::{JOB_GROUP:?}, action, resource)
        when {{ principal.hasTag("ref") && principal.getTag("ref") == "refs/heads/main" }};"#
    ));
    let explanation_for = |claims| job(claims).decide(&set).explain().join("; ");
    let explanation = explanation_for(&[("ref", "refs/heads/dev")]);
    assert!(
        explanation.contains("the job's ref is refs/heads/dev, not refs/heads/main"),
        "{explanation}"
    );
    assert!(explanation_for(&[]).contains("the job has no ref; refs/heads/main is needed"));

    let set = compile(&format!(
        r#"@id("tags") permit(principal is Job in Group::{JOB_GROUP:?}, action, resource)
        when {{ principal.hasTag("ref") && principal.getTag("ref") like "refs/tags/v*" }};"#
    ));
    let explanation = job(&[("ref", "refs/heads/dev")]).decide(&set).explain().join("; ");
    assert!(
        explanation.contains("the job's ref is refs/heads/dev, not refs/tags/v*"),
        "{explanation}"
    );
}

/// Nodes store these explanations in their replicated state, so any change needs a new feature level.
#[test]
fn a_denial_explains_an_expired_policy_as_released_builds_do() {
    const DAY_MS: u64 = 86_400_000;
    for (condition, log_time_ms, expected) in [
        (
            "when { context.logTime < 1000 }",
            1000,
            "(it has ended, less than a day ago)",
        ),
        ("when { context.logTime < 1000 }", 1000 + DAY_MS, "(it ended a day ago)"),
        (
            "when { context.logTime < 1000 }",
            1000 + 3 * DAY_MS,
            "(it ended 3 days ago)",
        ),
        (
            "when { context.logTime <= 1000 }",
            1000 + DAY_MS,
            "(its condition does not hold)",
        ),
        // This policy will apply again, but released builds say that it has ended.
        (
            "when { context.logTime < 1000 || context.logTime > 900000000 }",
            1000 + DAY_MS,
            "(it ended a day ago)",
        ),
    ] {
        let set = compile(&format!(
            "permit(principal in Group::{JOB_GROUP:?}, action, resource) {condition};"
        ));
        let request = TestRequest {
            log_time_ms,
            ..job(&[])
        };
        let explanation = request.decide(&set).explain().join("; ");
        assert!(explanation.contains(expected), "{condition}: {explanation}");
    }
}

#[test]
fn a_job_only_reads() {
    let set = compile(&format!("permit(principal in Group::{JOB_GROUP:?}, action, resource);"));
    for action in Action::ALL {
        let is_read_action = matches!(
            action,
            Action::Read | Action::List | Action::ReadMetadata | Action::Risk
        );
        let request = TestRequest { action, ..job(&[]) };
        assert_eq!(request.decide(&set).allowed(), is_read_action, "{action:?}");
    }
}

#[test]
fn a_permit_for_all_jobs_is_refused_and_tells_what_to_write() {
    let sources = [source("permit(principal is Job, action, resource);")];
    let message = PolicySet::compile(&sources).unwrap_err().to_string();
    assert!(message.contains("anybody can start one"), "{message}");
    // Earlier feature levels do not have the `Job` type.
    assert!(PolicySet::compile_at(&[source("forbid(principal is Job, action, resource);")], 5).is_err());
    assert!(PolicySet::compile_at(&[source("forbid(principal is Job, action, resource);")], 6).is_ok());
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
