//! Guards against CI builds of forks to which an identity provider gives the project's own identity. Outside
//! contributors could read the project's secrets in such builds.

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::say;
use symbolon_logins::job::group_name;
use symbolon_wire::v1;

use crate::platforms::{ForkIdentity, PLATFORMS, Platform};

/// Checks that a policy with these `claims` excludes CI builds of forked repositories. Fails if it lacks the claim that
/// would exclude them. Only warns if the OIDC issuer has no such claim.
pub(crate) fn check_excludes_forks(issuer: &v1::SetIssuer, claims: &[String]) -> Result<(), Error> {
    let Some(platform) = Platform::for_issuer(issuer) else {
        return Ok(());
    };
    let has_claim = |origin: &str| {
        let is_origin_claim = |claim: &String| claim.split_once('=').is_some_and(|(claim, _)| claim == origin);
        claims.iter().any(is_origin_claim)
    };
    match platform.fork_identity {
        ForkIdentity::DiffersInClaim(origin) if !has_claim(origin) => Err(usage(
            "outside contributors could read these secrets: builds of forks have the project's own id",
        )
        .because("a project may pass secrets to builds of forks")
        .next(format!(
            "name the repository, too: --claim {origin}=github.com/acme/shop; --also-by-outsiders allows forks"
        ))),
        ForkIdentity::Indistinguishable => {
            say(&format!(
                "warning: tokens of {} do not distinguish builds of forks from others: in the pipeline's settings, disable builds of \
                 third-party forks",
                issuer.name
            ));
            Ok(())
        }
        ForkIdentity::Distinct | ForkIdentity::DiffersInClaim(_) => Ok(()),
    }
}

/// Returns the names of the policy files that also grant access to CI builds of a repository's forks. Only cases in
/// which a condition on an OIDC claim could exclude those builds are reported.
pub(crate) fn policies_admitting_forks(sources: &[v1::PolicySource]) -> Vec<&str> {
    let admits_forks = |policy: &str| {
        PLATFORMS.iter().any(|platform| {
            let ForkIdentity::DiffersInClaim(origin) = platform.fork_identity else {
                return false;
            };
            let names_group = |claim: &str, by_anyone| policy.contains(&group_name("", claim, "", by_anyone));
            let admits = |claim: &&str| names_group(claim, false) && !names_group(claim, true);
            platform.identity_claims.iter().any(admits) && !policy.contains(origin)
        })
    };
    let admitting_sources = sources
        .iter()
        .filter(|source| source.text.split("permit").any(admits_forks));
    admitting_sources.map(|source| source.name.as_str()).collect()
}

/// Returns the CI events that outside contributors can trigger, but that the OIDC issuer's stored settings do not list,
/// separated by commas. Events are missing if an earlier version of Symbolon wrote the settings. Returns `None` if none
/// is missing.
pub(crate) fn missing_outsider_events(issuer: &v1::SetIssuer) -> Option<String> {
    let mut missing = Platform::for_issuer(issuer)?.issuer_settings().outside;
    missing.retain(|event| !issuer.outside.contains(event));
    let names: Vec<String> = missing.into_iter().map(|event| event.text).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_platform_that_an_earlier_build_has_set_lacks_events() {
        let mut github = Platform::find("github").unwrap().issuer_settings();
        assert_eq!(missing_outsider_events(&github), None);
        github.outside.retain(|event| event.text != "check_run");
        assert_eq!(missing_outsider_events(&github).unwrap(), "check_run");
    }

    #[test]
    fn a_build_of_a_fork_gets_no_secrets_of_the_project_unless_a_policy_says_so() {
        let circleci = Platform::find("circleci").unwrap().issuer_settings();
        assert!(check_excludes_forks(&circleci, &["oidc.circleci.com/vcs-ref=refs/heads/main".to_owned()]).is_err());
        assert!(
            check_excludes_forks(
                &circleci,
                &["oidc.circleci.com/vcs-origin=github.com/acme/shop".to_owned()]
            )
            .is_ok()
        );
        assert!(check_excludes_forks(&Platform::find("github").unwrap().issuer_settings(), &[]).is_ok());
    }

    #[test]
    fn earlier_policies_that_let_forks_in_are_found() {
        let source = |name: &str, text: &str| v1::PolicySource {
            name: name.to_owned(),
            text: text.to_owned(),
        };
        let permit = |by_anyone| {
            let group = group_name("ci", "oidc.circleci.com/project-id", "5f2", by_anyone);
            format!("permit(principal in Group::\"{group}\", action, resource)")
        };
        let origin = " when { principal.getTag(\"oidc.circleci.com/vcs-origin\") == \"github.com/acme/shop\" };";
        let sources = [
            source("open", &format!("{}{origin}\n{};", permit(false), permit(false))),
            source("closed", &format!("{}{origin}", permit(false))),
            source("chosen", &format!("{};", permit(true))),
            source(
                "other",
                "permit(principal in Group::\"github:repository_id=7\", action, resource);",
            ),
        ];
        assert_eq!(policies_admitting_forks(&sources), ["open"]);
    }
}
