//! The OIDC identity providers that a cluster can accept: which claims identify a job, and how a name is resolved to
//! these claims.

use serde::Deserialize;
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_http::{Get, get};
use symbolon_wire::v1;

/// An identity provider for which `issuer add` has a preset.
pub(crate) struct Platform {
    /// The provider's name on the command line, and its default name in policies.
    pub(crate) name: &'static str,
    /// The `iss` claim of its tokens; `None` if it differs for each customer.
    pub(crate) url: Option<&'static str>,
    /// The claims that identify a job and are never reassigned to another.
    pub(crate) who: &'static [&'static str],
    /// The claim that holds the job's human-readable name.
    named: &'static str,
    /// Additional claims that audit entries record.
    noted: &'static [&'static str],
    /// The claims and values that mark jobs which outside contributors can trigger.
    outside: &'static [(&'static str, &'static str)],
    /// Whether jobs get a token for each node, because they cannot choose the audience.
    for_nodes: bool,
    /// The claims that hold a job's branch, tag and environment.
    pub(crate) places: Places,
    /// How builds of forks can be distinguished from the project's own builds.
    pub(crate) forks: Forks,
    /// A hint on where users find the ids in its tokens, if the CLI cannot look them up.
    ids: Option<&'static str>,
}

/// The claims that hold a job's branch, tag and environment, each with the prefix that precedes the name.
#[derive(Clone, Copy)]
pub(crate) struct Places {
    pub(crate) branch: Option<(&'static str, &'static str)>,
    pub(crate) tag: Option<(&'static str, &'static str)>,
    pub(crate) environment: Option<(&'static str, &'static str)>,
}

const NO_REF_CLAIMS: Places = Places {
    branch: None,
    tag: None,
    environment: None,
};
/// GitHub's claims, which other providers have adopted.
pub(crate) const GITHUB_REF_CLAIMS: Places = Places {
    branch: Some(("ref", "refs/heads/")),
    tag: Some(("ref", "refs/tags/")),
    environment: Some(("environment", "")),
};

/// How the token of a fork's build differs from the project's own tokens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forks {
    /// The build has a different identity, or gets no token at all.
    Others,
    /// The build has the project's identity, and only this claim differs.
    Claim(&'static str),
    /// The build has the project's identity in every claim.
    Same,
}

/// The presets for all known providers. The claims and pitfalls come from the providers' own documentation.
pub(crate) const PLATFORMS: [Platform; 8] = [
    Platform {
        name: "github",
        url: Some("https://token.actions.githubusercontent.com"),
        who: &["repository_id", "repository_owner_id"],
        named: "repository",
        noted: &[
            "ref",
            "environment",
            "event_name",
            "workflow_ref",
            "run_id",
            "run_attempt",
            "actor",
        ],
        outside: &[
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
        for_nodes: false,
        places: GITHUB_REF_CLAIMS,
        forks: Forks::Others,
        ids: None,
    },
    Platform {
        name: "gitlab",
        url: Some("https://gitlab.com"),
        who: &["project_id", "namespace_id"],
        named: "project_path",
        noted: &[
            "ref_path",
            "ref_protected",
            "environment",
            "pipeline_source",
            "job_id",
            "user_login",
        ],
        // A member can run a fork's merge request in the project itself.
        outside: &[("pipeline_source", "merge_request_event")],
        for_nodes: true,
        places: Places {
            branch: Some(("ref_path", "refs/heads/")),
            tag: Some(("ref_path", "refs/tags/")),
            ..GITHUB_REF_CLAIMS
        },
        forks: Forks::Others,
        ids: None,
    },
    Platform {
        name: "kubernetes",
        url: None,
        who: &["kubernetes.io/serviceaccount/uid"],
        named: "sub",
        noted: &[
            "kubernetes.io/pod/name",
            "kubernetes.io/pod/uid",
            "kubernetes.io/node/name",
        ],
        outside: &[],
        for_nodes: true,
        places: NO_REF_CLAIMS,
        forks: Forks::Others,
        ids: None,
    },
    Platform {
        name: "circleci",
        url: None,
        who: &["oidc.circleci.com/project-id"],
        named: "oidc.circleci.com/vcs-origin",
        noted: &[
            "oidc.circleci.com/vcs-ref",
            "oidc.circleci.com/workflow-id",
            "oidc.circleci.com/job-id",
        ],
        outside: &[],
        for_nodes: false,
        places: Places {
            branch: Some(("oidc.circleci.com/vcs-ref", "refs/heads/")),
            tag: Some(("oidc.circleci.com/vcs-ref", "refs/tags/")),
            environment: None,
        },
        forks: Forks::Claim("oidc.circleci.com/vcs-origin"),
        ids: Some("its id is shown in Project Settings, Overview"),
    },
    Platform {
        name: "buildkite",
        url: Some("https://agent.buildkite.com"),
        who: &["organization_id", "pipeline_id"],
        named: "pipeline_slug",
        noted: &["build_branch", "build_number", "job_id"],
        outside: &[],
        for_nodes: false,
        places: Places {
            branch: Some(("build_branch", "")),
            tag: Some(("build_tag", "")),
            environment: None,
        },
        forks: Forks::Same,
        ids: None,
    },
    Platform {
        name: "google",
        url: Some("https://accounts.google.com"),
        who: &["sub"],
        named: "email",
        noted: &[
            "google/compute_engine/project_id",
            "google/compute_engine/instance_name",
        ],
        outside: &[],
        for_nodes: false,
        places: NO_REF_CLAIMS,
        forks: Forks::Others,
        ids: Some("gcloud iam service-accounts describe EMAIL --format='value(uniqueId)' shows its id"),
    },
    Platform {
        name: "spiffe",
        url: None,
        who: &["sub"],
        named: "sub",
        noted: &[],
        outside: &[],
        for_nodes: false,
        places: NO_REF_CLAIMS,
        forks: Forks::Others,
        ids: None,
    },
    // Any other OpenID Connect provider.
    Platform {
        name: "oidc",
        url: None,
        who: &["sub"],
        named: "sub",
        noted: &[],
        outside: &[],
        for_nodes: false,
        places: NO_REF_CLAIMS,
        forks: Forks::Others,
        ids: None,
    },
];

impl Platform {
    /// Returns the platform with this name.
    pub(crate) fn find(name: &str) -> Result<&'static Self, Error> {
        PLATFORMS.iter().find(|platform| platform.name == name).ok_or_else(|| {
            let names: Vec<&str> = PLATFORMS.iter().map(|platform| platform.name).collect();
            usage(format!(
                "no platform is called {}",
                symbolon_cli_common::output::printable(name)
            ))
            .because(format!("the known platforms are {}", names.join(", ")))
            .next("symbolon issuer add oidc --url https://…   (for any other)")
        })
    }

    /// Recognizes the platform of an issuer, by its URL or by the claims that identify its jobs.
    pub(crate) fn of(issuer: &v1::SetIssuer) -> Option<&'static Self> {
        let is_distinctive = |claim: &&str| *claim != "sub" && issuer.who.iter().any(|who| who == claim);
        let is_match = |platform: &&Self| platform.url == Some(&*issuer.url) || platform.who.iter().any(is_distinctive);
        PLATFORMS.iter().find(is_match)
    }

    /// Returns the issuer settings that the cluster needs for this platform.
    pub(crate) fn rules(&self) -> v1::SetIssuer {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let outside = self.outside.iter().map(|(claim, value)| v1::ClaimValue {
            claim: (*claim).to_owned(),
            text: (*value).to_owned(),
        });
        v1::SetIssuer {
            name: self.name.to_owned(),
            url: self.url.unwrap_or_default().to_owned(),
            who: texts(self.who),
            named: self.named.to_owned(),
            noted: texts(self.noted),
            outside: outside.collect(),
            for_nodes: self.for_nodes,
            ..v1::SetIssuer::default()
        }
    }
}

/// The subject of a policy: the permanent claims that identify it, and its display name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SubjectClaims {
    /// The human-readable name.
    pub(crate) name: String,
    /// Pairs of a claim and its value.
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

/// Resolves `text` to the claims that identify a job of this issuer. `text` is either `claim=value` pairs, or the name
/// that the platform uses.
pub(crate) async fn whom(issuer: &v1::SetIssuer, text: &str) -> Result<SubjectClaims, Error> {
    if text.contains('=') {
        return parse_claims(issuer, text);
    }
    let identifies_by = |claim: &str| issuer.who.iter().any(|who| who == claim);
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
        let next = "check the spelling; a private project needs your login: GITLAB_TOKEN=…; a server with another address than \
                    its tokens name: GITLAB_HOST=…";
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
            && let Some(hint) = Platform::of(issuer).and_then(|platform| platform.ids) =>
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
        [only] => Ok(SubjectClaims {
            name: text.to_owned(),
            claims: vec![(only.clone(), text.to_owned())],
        }),
        several => {
            Err(usage(format!("the id of {text} cannot be looked up")).next(format!("name {}=…", several.join("=…,"))))
        }
    }
}

/// Parses `repository_id=1296269`, or several such claims separated by commas.
fn parse_claims(issuer: &v1::SetIssuer, text: &str) -> Result<SubjectClaims, Error> {
    let mut claims = Vec::new();
    for part in text.split(',') {
        let (claim, value) = part.split_once('=').unwrap_or((part, ""));
        if value.is_empty() || !issuer.who.iter().any(|who| who == claim) {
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

/// Fetches a JSON document from a provider's API, in order to look up the id of `name`.
async fn fetch_json<T: serde::de::DeserializeOwned>(
    url: &str,
    token: Option<String>,
    name: &str,
    next: &'static str,
) -> Result<T, Error> {
    let failed = |reason: String| {
        local(format!("the id of {name} is not known"))
            .because(reason)
            .next(next)
    };
    let authorization = token.map(|token| format!("Bearer {token}"));
    let response = get(Get {
        url,
        authorization: authorization.as_deref(),
        // Companies run their own servers on internal networks.
        inner: true,
        bytes_max: RESPONSE_BYTES_MAX,
    });
    let response = response.await.map_err(|error| failed(error.to_string()))?;
    serde_json::from_slice(&response).map_err(|_| failed(format!("{url} returned an unexpected response")))
}

/// Looks up the UID of the service account `namespace/name` with the operator's `kubectl`.
async fn resolve_service_account(text: &str) -> Result<SubjectClaims, Error> {
    let (namespace, name) = text
        .split_once('/')
        .ok_or_else(|| usage("a service account is named NAMESPACE/NAME"))?;
    let arguments = ["get", "serviceaccount", name, "--namespace", namespace];
    let uid = kubectl(&[&arguments[..], &["--output", "jsonpath={.metadata.uid}"]].concat()).await?;
    Ok(SubjectClaims {
        name: text.to_owned(),
        claims: vec![("kubernetes.io/serviceaccount/uid".to_owned(), uid)],
    })
}

/// Runs `kubectl` with the operator's configuration, and returns its output.
pub(crate) async fn kubectl(arguments: &[&str]) -> Result<String, Error> {
    let failed = |reason: String| {
        local("kubectl failed or printed nothing")
            .because(reason)
            .next("kubectl config current-context")
    };
    let output = tokio::process::Command::new("kubectl").args(arguments).output().await;
    let output = output.map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    match output.status.success() && !text.is_empty() {
        true => Ok(text),
        false => Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn whom_a_policy_lets_in_is_named_by_claims_that_last() {
        let github = Platform::find("github").unwrap().rules();
        let own = whom(&github, "repository_id=1296269").await.unwrap();
        assert_eq!(own.claims, [("repository_id".to_owned(), "1296269".to_owned())]);
        for text in ["ref=refs/heads/main", "repository_id=", "repository_id=1,actor=ada"] {
            assert!(whom(&github, text).await.is_err(), "{text}");
        }
        let google = Platform::find("google").unwrap().rules();
        assert!(whom(&google, "deploy@acme.iam.gserviceaccount.com").await.is_err());
        assert!(whom(&google, "113774264463038321964").await.is_ok());
        let spiffe = Platform::find("spiffe").unwrap().rules();
        let own = whom(&spiffe, "spiffe://acme/web").await.unwrap();
        assert_eq!(own.claims, [("sub".to_owned(), "spiffe://acme/web".to_owned())]);
    }
}
