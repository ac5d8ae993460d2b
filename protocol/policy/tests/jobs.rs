//! Jobs that come with a platform's token: nobody has registered them, so only policies that name them let them in.

use crate::common::{Ask, compile, source};
use symbolon_policy::{Action, PolicySet, PrincipalKind};

const OWN: &str = "github:repository_id=1296269";

fn job(claims: &'static [(&'static str, &'static str)]) -> Ask<'static> {
    Ask {
        kind: PrincipalKind::Job,
        name: "github:acme/shop",
        groups: &[OWN],
        claims,
        ..Ask::default()
    }
}

#[test]
fn a_permit_for_everybody_reaches_no_job() {
    for scope in ["principal", "principal in Group::\"billing\"", "principal is Agent"] {
        let set = compile(&format!("permit({scope}, action, resource);"));
        assert!(!job(&[]).of(&set).allowed(), "{scope}");
    }
    // Nor one that names it only in its condition.
    let set = compile(&format!(
        "permit(principal, action, resource) when {{ principal in Group::{OWN:?} }};"
    ));
    assert!(!job(&[]).of(&set).allowed());

    let set = compile(&format!("permit(principal in Group::{OWN:?}, action, resource);"));
    assert!(job(&[]).of(&set).allowed());
    let forbidden =
        format!("permit(principal in Group::{OWN:?}, action, resource); forbid(principal, action, resource);");
    assert!(
        !job(&[]).of(&compile(&forbidden)).allowed(),
        "a forbid reaches everybody"
    );
}

#[test]
fn a_policy_asks_for_the_claims_of_a_token() {
    let set = compile(&format!(
        r#"permit(principal is Job in Group::{OWN:?}, action == Action::"read", resource in Folder::"prod/stripe")
        when {{ principal.hasTag("ref") && principal.getTag("ref") like "refs/tags/v*" }};"#
    ));
    assert!(job(&[("ref", "refs/tags/v1.2")]).of(&set).allowed());
    assert!(!job(&[("ref", "refs/heads/main")]).of(&set).allowed());
    assert!(!job(&[]).of(&set).allowed());
}

#[test]
fn a_refusal_names_the_claim_that_does_not_match() {
    let set = compile(&format!(
        r#"@id("main") permit(principal is Job in Group::{OWN:?}, action, resource)
        when {{ principal.hasTag("ref") && principal.getTag("ref") == "refs/heads/main" }};"#
    ));
    let told = |claims| job(claims).of(&set).explain().join("; ");
    let other = told(&[("ref", "refs/heads/dev")]);
    assert!(
        other.contains("the job's ref is refs/heads/dev, not refs/heads/main"),
        "{other}"
    );
    assert!(told(&[]).contains("the job has no ref; refs/heads/main is needed"));

    let set = compile(&format!(
        r#"@id("tags") permit(principal is Job in Group::{OWN:?}, action, resource)
        when {{ principal.hasTag("ref") && principal.getTag("ref") like "refs/tags/v*" }};"#
    ));
    let told = job(&[("ref", "refs/heads/dev")]).of(&set).explain().join("; ");
    assert!(
        told.contains("the job's ref is refs/heads/dev, not refs/tags/v*"),
        "{told}"
    );
}

#[test]
fn a_refusal_says_that_a_policy_has_ended() {
    let set = compile(&format!(
        r#"@id("short") permit(principal in Group::{OWN:?}, action, resource) when {{ context.logTime < 1000 }};"#
    ));
    let told = job(&[]).of(&set).explain().join("; ");
    assert!(told.contains("it ended ") && told.contains(" days ago"), "{told}");
}

#[test]
fn a_job_only_reads() {
    let set = compile(&format!("permit(principal in Group::{OWN:?}, action, resource);"));
    for action in Action::ALL {
        let reads = matches!(
            action,
            Action::Read | Action::List | Action::ReadMetadata | Action::Risk
        );
        let asked = Ask { action, ..job(&[]) };
        assert_eq!(asked.of(&set).allowed(), reads, "{action:?}");
    }
}

#[test]
fn a_permit_for_all_jobs_is_refused_and_tells_what_to_write() {
    let all = [source("permit(principal is Job, action, resource);")];
    let refused = PolicySet::compile(&all).unwrap_err().to_string();
    assert!(refused.contains("anybody can start one"), "{refused}");
    // Builds of earlier levels know no jobs.
    assert!(PolicySet::compile_at(&[source("forbid(principal is Job, action, resource);")], 5).is_err());
    assert!(PolicySet::compile_at(&[source("forbid(principal is Job, action, resource);")], 6).is_ok());
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
