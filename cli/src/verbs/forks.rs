//! Guards against builds of forks that an identity provider treats as the project itself, in which outside contributors
//! could read the project's secrets.

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::say;
use symbolon_logins::job::group;
use symbolon_wire::v1;

use crate::platforms::{Forks, PLATFORMS, Platform};

/// Rejects a policy for an issuer's jobs that would admit builds of forks, or warns if no claim distinguishes such
/// builds.
pub(crate) fn check_excludes_forks(issuer: &v1::SetIssuer, claims: &[String]) -> Result<(), Error> {
    let Some(platform) = Platform::of(issuer) else {
        return Ok(());
    };
    let has_claim = |origin: &str| {
        let names = |claim: &String| claim.split_once('=').is_some_and(|(claim, _)| claim == origin);
        claims.iter().any(names)
    };
    match platform.forks {
        Forks::Claim(origin) if !has_claim(origin) => Err(usage(
            "outside contributors could read these secrets: builds of forks have the project's own id",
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

/// Returns the names of the policies that admit builds of forks, although a claim could exclude them.
pub(crate) fn policies_admitting_forks(sources: &[v1::PolicySource]) -> Vec<&str> {
    let is_open = |policy: &str| {
        PLATFORMS.iter().any(|platform| {
            let Forks::Claim(origin) = platform.forks else {
                return false;
            };
            let names = |claim: &str, by_anyone| policy.contains(&group("", claim, "", by_anyone));
            let admits = |claim: &&str| names(claim, false) && !names(claim, true);
            platform.who.iter().any(admits) && !policy.contains(origin)
        })
    };
    let open = sources.iter().filter(|source| source.text.split("permit").any(is_open));
    open.map(|source| source.name.as_str()).collect()
}

/// Returns the events that outside contributors can trigger but that the issuer's settings do not list, because an
/// earlier build wrote them.
pub(crate) fn missing_outsider_events(issuer: &v1::SetIssuer) -> Option<String> {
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
        assert_eq!(missing_outsider_events(&github), None);
        github.outside.retain(|event| event.text != "check_run");
        assert_eq!(missing_outsider_events(&github).unwrap(), "check_run");
    }

    #[test]
    fn a_build_of_a_fork_gets_no_secrets_of_the_project_unless_a_policy_says_so() {
        let circleci = Platform::find("circleci").unwrap().rules();
        assert!(check_excludes_forks(&circleci, &["oidc.circleci.com/vcs-ref=refs/heads/main".to_owned()]).is_err());
        assert!(
            check_excludes_forks(
                &circleci,
                &["oidc.circleci.com/vcs-origin=github.com/acme/shop".to_owned()]
            )
            .is_ok()
        );
        assert!(check_excludes_forks(&Platform::find("github").unwrap().rules(), &[]).is_ok());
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
        assert_eq!(policies_admitting_forks(&sources), ["open"]);
    }
}
