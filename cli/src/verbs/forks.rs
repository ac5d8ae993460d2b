//! Builds of forks that a platform takes for the project itself: strangers could read the project's secrets in them.

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::say;
use symbolon_logins::job::group;
use symbolon_wire::v1;

use crate::platforms::{Forks, PLATFORMS, Platform};

/// Refuses a policy for a platform's jobs that would let in builds of forks, or warns where no claim tells them apart.
pub(crate) fn keep_out(issuer: &v1::SetIssuer, claims: &[String]) -> Result<(), Error> {
    let Some(platform) = Platform::of(issuer) else {
        return Ok(());
    };
    let named = |origin: &str| {
        let names = |claim: &String| claim.split_once('=').is_some_and(|(claim, _)| claim == origin);
        claims.iter().any(names)
    };
    match platform.forks {
        Forks::Claim(origin) if !named(origin) => Err(usage(
            "strangers could read these secrets: builds of forks have the project's own id",
        )
        .because("a project may pass secrets to builds of forks")
        .next(format!(
            "name the repository, too: --claim {origin}=github.com/acme/shop; --also-by-outsiders lets forks in"
        ))),
        Forks::Same => {
            say(&format!(
                "warning: tokens of {} do not tell builds of forks from others: in the pipeline's settings, switch builds of \
                 third-party forks off",
                issuer.name
            ));
            Ok(())
        }
        Forks::Others | Forks::Claim(_) => Ok(()),
    }
}

/// Names of policies that let in builds of forks, though a claim could keep them out.
pub(crate) fn let_in(sources: &[v1::PolicySource]) -> Vec<&str> {
    let is_open = |policy: &str| {
        PLATFORMS.iter().any(|platform| {
            let Forks::Claim(origin) = platform.forks else {
                return false;
            };
            let names = |claim: &str, by_anyone| policy.contains(&group("", claim, "", by_anyone));
            let lets_in = |claim: &&str| names(claim, false) && !names(claim, true);
            platform.who.iter().any(lets_in) && !policy.contains(origin)
        })
    };
    let open = sources.iter().filter(|source| source.text.split("permit").any(is_open));
    open.map(|source| source.name.as_str()).collect()
}

/// The events that outsiders cause and that an earlier build did not know as such.
pub(crate) fn taken_for_own(issuer: &v1::SetIssuer) -> Option<String> {
    let mut missing = Platform::of(issuer)?.rules().outside;
    missing.retain(|event| !issuer.outside.contains(event));
    let names: Vec<String> = missing.into_iter().map(|event| event.text).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_platform_that_an_earlier_build_has_set_lacks_events() {
        let mut github = Platform::find("github").unwrap().rules();
        assert_eq!(taken_for_own(&github), None);
        github.outside.retain(|event| event.text != "check_run");
        assert_eq!(taken_for_own(&github).unwrap(), "check_run");
    }

    #[test]
    fn a_build_of_a_fork_gets_no_secrets_of_the_project_unless_a_policy_says_so() {
        let circleci = Platform::find("circleci").unwrap().rules();
        assert!(keep_out(&circleci, &["oidc.circleci.com/vcs-ref=refs/heads/main".to_owned()]).is_err());
        assert!(
            keep_out(
                &circleci,
                &["oidc.circleci.com/vcs-origin=github.com/acme/shop".to_owned()]
            )
            .is_ok()
        );
        assert!(keep_out(&Platform::find("github").unwrap().rules(), &[]).is_ok());
    }

    #[test]
    fn earlier_policies_that_let_forks_in_are_found() {
        let source = |name: &str, text: &str| v1::PolicySource {
            name: name.to_owned(),
            text: text.to_owned(),
        };
        let permit = |by_anyone| {
            let group = group("ci", "oidc.circleci.com/project-id", "5f2", by_anyone);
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
        assert_eq!(let_in(&sources), ["open"]);
    }
}
