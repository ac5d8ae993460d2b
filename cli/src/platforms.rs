//! The OIDC identity providers that a cluster can accept: which claims identify a job, and how a name is resolved to
//! these claims.

use serde::Deserialize;
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_http::{GetRequest, get};
use symbolon_wire::v1;

/// An identity provider for which `issuer add` has a preset.
pub(crate) struct Platform {
    /// The identity provider's name on the command line, such as `github`. It is also the provider's default name in
    /// policies.
    pub(crate) name: &'static str,
    /// The issuer URL, which is the `iss` claim of the provider's tokens. `None` if the URL differs for each customer.
    pub(crate) url: Option<&'static str>,
    /// The claims that identify a job and are never reassigned to another.
    pub(crate) identity_claims: &'static [&'static str],
    /// The claim of the OIDC token that holds the CI job's human-readable name.
    name_claim: &'static str,
    /// Additional claims that audit entries record.
    audited_claims: &'static [&'static str],
    /// The OIDC token claims, each with a value, that mark CI jobs which outside contributors can trigger.
    outsider_claims: &'static [(&'static str, &'static str)],
    /// Whether jobs at this identity provider get a separate OIDC token for each node. That is needed if a job cannot
    /// choose its token's audience.
    has_token_per_node: bool,
    /// The names of the OIDC token's claims that hold a CI job's branch, tag and environment.
    pub(crate) ref_claims: RefClaims,
    /// How builds of forks can be distinguished from the project's own builds.
    pub(crate) fork_identity: ForkIdentity,
    /// A hint that tells users where to find the id that identifies their jobs in the provider's OIDC tokens. It is for
    /// providers at which the CLI cannot look the id up.
    id_hint: Option<&'static str>,
}

/// The OIDC claims that hold a job's branch, tag and environment. Each pair is the claim's name and the prefix that
/// precedes the branch, tag or environment in the claim's value.
#[derive(Clone, Copy)]
pub(crate) struct RefClaims {
    pub(crate) branch: Option<(&'static str, &'static str)>,
    pub(crate) tag: Option<(&'static str, &'static str)>,
    pub(crate) environment: Option<(&'static str, &'static str)>,
}

const NO_REF_CLAIMS: RefClaims = RefClaims {
    branch: None,
    tag: None,
    environment: None,
};
/// GitHub's claims for the branch, tag and environment of a job. Other providers have adopted them.
pub(crate) const GITHUB_REF_CLAIMS: RefClaims = RefClaims {
    branch: Some(("ref", "refs/heads/")),
    tag: Some(("ref", "refs/tags/")),
    environment: Some(("environment", "")),
};

/// The way in which the OIDC token of a fork's build differs from the tokens of the project's own builds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ForkIdentity {
    /// The CI build of a forked repository has a different identity than the project's own builds, or gets no OIDC
    /// token at all.
    Distinct,
    /// A CI build from a forked repository gets the same OIDC identity as the original project. Its OIDC token differs
    /// only in the named claim.
    DiffersInClaim(&'static str),
    /// A CI build from a forked repository gets the same OIDC identity as the original project. No claim in its OIDC
    /// token tells them apart.
    Indistinguishable,
}

/// The preset settings for all known OIDC identity providers, such as GitHub Actions. The claims and pitfalls come from
/// the providers' own documentation.
pub(crate) const PLATFORMS: [Platform; 8] = [
    Platform {
        name: "github",
        url: Some("https://token.actions.githubusercontent.com"),
        identity_claims: &["repository_id", "repository_owner_id"],
        name_claim: "repository",
        audited_claims: &[
            "ref",
            "environment",
            "event_name",
            "workflow_ref",
            "run_id",
            "run_attempt",
            "actor",
        ],
        outsider_claims: &[
            ("event_name", "pull_request_target"),
            ("event_name", "workflow_run"),
            ("event_name", "issues"),
            ("event_name", "issue_comment"),
            ("event_name", "discussion"),
            ("event_name", "discussion_comment"),
            ("event_name", "fork"),
            ("event_name", "watch"),
            ("event_name", "gollum"),
            // Another service triggers these events, even for changes that an outside contributor proposes.
            ("event_name", "check_run"),
            ("event_name", "check_suite"),
            ("event_name", "status"),
            ("event_name", "deployment"),
            ("event_name", "deployment_status"),
            ("event_name", "pull_request_review"),
            ("event_name", "pull_request_review_comment"),
        ],
        has_token_per_node: false,
        ref_claims: GITHUB_REF_CLAIMS,
        fork_identity: ForkIdentity::Distinct,
        id_hint: None,
    },
    Platform {
        name: "gitlab",
        url: Some("https://gitlab.com"),
        identity_claims: &["project_id", "namespace_id"],
        name_claim: "project_path",
        audited_claims: &[
            "ref_path",
            "ref_protected",
            "environment",
            "pipeline_source",
            "job_id",
            "user_login",
        ],
        // A member can run a fork's merge request in the project itself.
        outsider_claims: &[("pipeline_source", "merge_request_event")],
        has_token_per_node: true,
        ref_claims: RefClaims {
            branch: Some(("ref_path", "refs/heads/")),
            tag: Some(("ref_path", "refs/tags/")),
            ..GITHUB_REF_CLAIMS
        },
        fork_identity: ForkIdentity::Distinct,
        id_hint: None,
    },
    Platform {
        name: "kubernetes",
        url: None,
        identity_claims: &["kubernetes.io/serviceaccount/uid"],
        name_claim: "sub",
        audited_claims: &[
            "kubernetes.io/pod/name",
            "kubernetes.io/pod/uid",
            "kubernetes.io/node/name",
        ],
        outsider_claims: &[],
        has_token_per_node: true,
        ref_claims: NO_REF_CLAIMS,
        fork_identity: ForkIdentity::Distinct,
        id_hint: None,
    },
    Platform {
        name: "circleci",
        url: None,
        identity_claims: &["oidc.circleci.com/project-id"],
        name_claim: "oidc.circleci.com/vcs-origin",
        audited_claims: &[
            "oidc.circleci.com/vcs-ref",
            "oidc.circleci.com/workflow-id",
            "oidc.circleci.com/job-id",
        ],
        outsider_claims: &[],
        has_token_per_node: false,
        ref_claims: RefClaims {
            branch: Some(("oidc.circleci.com/vcs-ref", "refs/heads/")),
            tag: Some(("oidc.circleci.com/vcs-ref", "refs/tags/")),
            environment: None,
        },
        fork_identity: ForkIdentity::DiffersInClaim("oidc.circleci.com/vcs-origin"),
        id_hint: Some("its id is shown in Project Settings, Overview"),
    },
    Platform {
        name: "buildkite",
        url: Some("https://agent.buildkite.com"),
        identity_claims: &["organization_id", "pipeline_id"],
        name_claim: "pipeline_slug",
        audited_claims: &["build_branch", "build_number", "job_id"],
        outsider_claims: &[],
        has_token_per_node: false,
        ref_claims: RefClaims {
            branch: Some(("build_branch", "")),
            tag: Some(("build_tag", "")),
            environment: None,
        },
        fork_identity: ForkIdentity::Indistinguishable,
        id_hint: None,
    },
    Platform {
        name: "google",
        url: Some("https://accounts.google.com"),
        identity_claims: &["sub"],
        name_claim: "email",
        audited_claims: &[
            "google/compute_engine/project_id",
            "google/compute_engine/instance_name",
        ],
        outsider_claims: &[],
        has_token_per_node: false,
        ref_claims: NO_REF_CLAIMS,
        fork_identity: ForkIdentity::Distinct,
        id_hint: Some("gcloud iam service-accounts describe EMAIL --format='value(uniqueId)' shows its id"),
    },
    Platform {
        name: "spiffe",
        url: None,
        identity_claims: &["sub"],
        name_claim: "sub",
        audited_claims: &[],
        outsider_claims: &[],
        has_token_per_node: false,
        ref_claims: NO_REF_CLAIMS,
        fork_identity: ForkIdentity::Distinct,
        id_hint: None,
    },
    // Any other OpenID Connect provider.
    Platform {
        name: "oidc",
        url: None,
        identity_claims: &["sub"],
        name_claim: "sub",
        audited_claims: &[],
        outsider_claims: &[],
        has_token_per_node: false,
        ref_claims: NO_REF_CLAIMS,
        fork_identity: ForkIdentity::Distinct,
        id_hint: None,
    },
];

impl Platform {
    /// Returns the preset for the identity provider with this name.
    pub(crate) fn find(name: &str) -> Result<&'static Self, Error> {
        PLATFORMS.iter().find(|platform| platform.name == name).ok_or_else(|| {
            let names: Vec<&str> = PLATFORMS.iter().map(|platform| platform.name).collect();
            usage(format!(
                "unknown platform {}",
                symbolon_cli_common::output::printable(name)
            ))
            .because(format!("the known platforms are {}", names.join(", ")))
            .next("symbolon issuer add oidc --url https://…   (for any other)")
        })
    }

    /// Returns the preset for the identity provider behind an OIDC issuer. It is recognized by the issuer's URL, or by
    /// the claims that identify its jobs.
    pub(crate) fn for_issuer(issuer: &v1::SetIssuer) -> Option<&'static Self> {
        let is_distinctive =
            |claim: &&str| *claim != "sub" && issuer.who.iter().any(|identity_claim| identity_claim == claim);
        let is_match = |platform: &&Self| {
            platform.url == Some(&*issuer.url) || platform.identity_claims.iter().any(is_distinctive)
        };
        PLATFORMS.iter().find(is_match)
    }

    /// Returns the settings that register this identity provider with the cluster as an OIDC issuer.
    pub(crate) fn issuer_settings(&self) -> v1::SetIssuer {
        let to_strings = |to_strings: &[&str]| to_strings.iter().map(|text| (*text).to_owned()).collect();
        let outsider_claims = self.outsider_claims.iter().map(|(claim, value)| v1::ClaimValue {
            claim: (*claim).to_owned(),
            text: (*value).to_owned(),
        });
        v1::SetIssuer {
            name: self.name.to_owned(),
            url: self.url.unwrap_or_default().to_owned(),
            who: to_strings(self.identity_claims),
            named: self.name_claim.to_owned(),
            noted: to_strings(self.audited_claims),
            outside: outsider_claims.collect(),
            for_nodes: self.has_token_per_node,
            ..v1::SetIssuer::default()
        }
    }
}

/// The job or agent to which a policy applies, given by the permanent claims that identify it and by its display name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SubjectClaims {
    /// The human-readable name of the job or agent.
    pub(crate) name: String,
    /// The OIDC token claims that identify the job or agent, as pairs of name and value.
    pub(crate) claims: Vec<(String, String)>,
}

/// The owner of a GitHub repository, or the namespace of a GitLab project.
#[derive(Deserialize)]
struct Owner {
    id: u64,
}

/// A repository, as GitHub's API shows it.
#[derive(Deserialize)]
struct Repository {
    id: u64,
    full_name: String,
    owner: Owner,
}

/// A project, as GitLab's API shows it.
#[derive(Deserialize)]
struct Project {
    id: u64,
    path_with_namespace: String,
    namespace: Owner,
}

/// The maximum size of a response from the GitHub or GitLab API, in bytes.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;

/// Resolves `text` to the claims that identify a job of this issuer. `text` is either `claim=value` pairs, or a name
/// that the provider uses, such as a repository's.
pub(crate) async fn resolve_subject(issuer: &v1::SetIssuer, text: &str) -> Result<SubjectClaims, Error> {
    if text.contains('=') {
        return parse_claims(issuer, text);
    }
    let identifies_by = |claim: &str| issuer.who.iter().any(|identity_claim| identity_claim == claim);
    let ids = |name: String, ids: [(&str, u64); 2]| SubjectClaims {
        name,
        claims: ids.map(|(claim, id)| (claim.to_owned(), id.to_string())).into(),
    };
    if identifies_by("repository_id") {
        let base = std::env::var("GITHUB_API_URL").ok();
        let token = ["GH_TOKEN", "GITHUB_TOKEN"]
            .into_iter()
            .find_map(|name| std::env::var(name).ok());
        let base = base.unwrap_or_else(|| "https://api.github.com".to_owned());
        let next = "check the spelling; a private repository needs your login: GH_TOKEN=$(gh auth token)";
        let repository: Repository = fetch_json(&format!("{base}/repos/{text}"), token, text, next).await?;
        return Ok(ids(
            repository.full_name,
            [
                ("repository_id", repository.id),
                ("repository_owner_id", repository.owner.id),
            ],
        ));
    }
    if identifies_by("project_id") {
        let token = std::env::var("GITLAB_TOKEN").ok();
        // The issuer URL in its tokens may differ from the server's address.
        let base = match std::env::var("GITLAB_HOST") {
            Ok(host) if host.contains("://") => host,
            Ok(host) => format!("https://{host}"),
            Err(_) => issuer.url.clone(),
        };
        let url = format!(
            "{}/api/v4/projects/{}",
            base.trim_end_matches('/'),
            text.replace('/', "%2F")
        );
        let next = "check the spelling; a private project needs your login: GITLAB_TOKEN=…; a server whose address differs from \
                    the one in its tokens needs GITLAB_HOST=…";
        let project: Project = fetch_json(&url, token, text, next).await?;
        return Ok(ids(
            project.path_with_namespace,
            [("project_id", project.id), ("namespace_id", project.namespace.id)],
        ));
    }
    if identifies_by("kubernetes.io/serviceaccount/uid") {
        return resolve_service_account(text).await;
    }
    match issuer.who.as_slice() {
        [_] if text.contains(['/', '@'])
            && let Some(hint) = Platform::for_issuer(issuer).and_then(|platform| platform.id_hint) =>
        {
            let message = format!(
                "tokens of {} have an id in place of {}",
                issuer.name,
                symbolon_cli_common::output::printable(text)
            );
            Err(usage(message)
                .because(hint)
                .next(format!("symbolon allow {}:ID --read PATH --expires 90d", issuer.name)))
        }
        [claim] => Ok(SubjectClaims {
            name: text.to_owned(),
            claims: vec![(claim.clone(), text.to_owned())],
        }),
        claims => Err(usage(format!("cannot look up the id of {text}")).next(format!("name {}=…", claims.join("=…,")))),
    }
}

/// Parses `repository_id=1296269`, or several such claims separated by commas.
fn parse_claims(issuer: &v1::SetIssuer, text: &str) -> Result<SubjectClaims, Error> {
    let mut claims = Vec::new();
    for part in text.split(',') {
        let (claim, value) = part.split_once('=').unwrap_or((part, ""));
        if value.is_empty() || !issuer.who.iter().any(|identity_claim| identity_claim == claim) {
            let message = format!(
                "{} does not identify a job permanently",
                symbolon_cli_common::output::printable(part)
            );
            return Err(usage(message).next(format!("name {}=…", issuer.who.join("=… or "))));
        }
        claims.push((claim.to_owned(), value.to_owned()));
    }
    Ok(SubjectClaims {
        name: text.to_owned(),
        claims,
    })
}

/// Fetches a JSON document from the API of an identity provider such as GitHub, in order to look up the id of `name`.
/// `token` is sent as a bearer token, and `next` is the advice that an error shows.
async fn fetch_json<T: serde::de::DeserializeOwned>(
    url: &str,
    token: Option<String>,
    name: &str,
    next: &'static str,
) -> Result<T, Error> {
    let lookup_error = |reason: String| {
        local(format!("the id of {name} is not known"))
            .because(reason)
            .next(next)
    };
    let authorization = token.map(|token| format!("Bearer {token}"));
    let response = get(GetRequest {
        url,
        authorization: authorization.as_deref(),
        // Companies run their own servers on internal networks.
        allow_internal: true,
        bytes_max: RESPONSE_BYTES_MAX,
    });
    let response = response.await.map_err(|error| lookup_error(error.to_string()))?;
    serde_json::from_slice(&response).map_err(|_| lookup_error(format!("{url} returned an unexpected response")))
}

/// Looks up the UID of the service account `namespace/name` with the operator's `kubectl`.
async fn resolve_service_account(text: &str) -> Result<SubjectClaims, Error> {
    let (namespace, name) = text
        .split_once('/')
        .ok_or_else(|| usage("specify a service account as NAMESPACE/NAME"))?;
    let arguments = ["get", "serviceaccount", name, "--namespace", namespace];
    let uid = kubectl(&[&arguments[..], &["--output", "jsonpath={.metadata.uid}"]].concat()).await?;
    Ok(SubjectClaims {
        name: text.to_owned(),
        claims: vec![("kubernetes.io/serviceaccount/uid".to_owned(), uid)],
    })
}

/// Runs `kubectl` with the operator's configuration, and returns its output.
pub(crate) async fn kubectl(arguments: &[&str]) -> Result<String, Error> {
    let kubectl_error = |reason: String| {
        local("kubectl failed or printed nothing")
            .because(reason)
            .next("kubectl config current-context")
    };
    let output = tokio::process::Command::new("kubectl").args(arguments).output().await;
    let output = output.map_err(|error| kubectl_error(error.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    match output.status.success() && !text.is_empty() {
        true => Ok(text),
        false => Err(kubectl_error(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn whom_a_policy_lets_in_is_named_by_claims_that_last() {
        let github = Platform::find("github").unwrap().issuer_settings();
        let subject = resolve_subject(&github, "repository_id=1296269").await.unwrap();
        assert_eq!(subject.claims, [("repository_id".to_owned(), "1296269".to_owned())]);
        for text in ["ref=refs/heads/main", "repository_id=", "repository_id=1,actor=ada"] {
            assert!(resolve_subject(&github, text).await.is_err(), "{text}");
        }
        let google = Platform::find("google").unwrap().issuer_settings();
        assert!(
            resolve_subject(&google, "deploy@acme.iam.gserviceaccount.com")
                .await
                .is_err()
        );
        assert!(resolve_subject(&google, "113774264463038321964").await.is_ok());
        let spiffe = Platform::find("spiffe").unwrap().issuer_settings();
        let subject = resolve_subject(&spiffe, "spiffe://acme/web").await.unwrap();
        assert_eq!(subject.claims, [("sub".to_owned(), "spiffe://acme/web".to_owned())]);
    }
}
