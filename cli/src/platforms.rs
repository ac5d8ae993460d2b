//! The platforms whose tokens a cluster can accept: which claims say who a job is, and how their names are found.

use serde::Deserialize;
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_http::{Get, get};
use symbolon_wire::v1;

/// A platform, as `issuer add` knows it.
pub(crate) struct Platform {
    /// Its name on the command line, and in policies unless another is chosen.
    pub(crate) name: &'static str,
    /// `iss` of its tokens; `None` if each customer has another.
    pub(crate) url: Option<&'static str>,
    /// Claims that say who a job is, and never pass to another.
    pub(crate) who: &'static [&'static str],
    /// The claim with the name that people know.
    named: &'static str,
    /// What audit entries show besides.
    noted: &'static [&'static str],
    /// Claims of jobs that outsiders can start.
    outside: &'static [(&'static str, &'static str)],
    /// Whether jobs get a token for each node, because they cannot choose the audience.
    for_nodes: bool,
    pub(crate) places: Places,
    pub(crate) forks: Forks,
    /// Where people find the ids that its tokens have, if they cannot be looked up.
    ids: Option<&'static str>,
}

/// Claims with a job's branch, tag and environment, each with what stands before the name.
#[derive(Clone, Copy)]
pub(crate) struct Places {
    pub(crate) branch: Option<(&'static str, &'static str)>,
    pub(crate) tag: Option<(&'static str, &'static str)>,
    pub(crate) environment: Option<(&'static str, &'static str)>,
}

const NO_PLACES: Places = Places {
    branch: None,
    tag: None,
    environment: None,
};
/// GitHub's claims, which others have taken over.
pub(crate) const COMMON_PLACES: Places = Places {
    branch: Some(("ref", "refs/heads/")),
    tag: Some(("ref", "refs/tags/")),
    environment: Some(("environment", "")),
};

/// Who a build of a fork is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forks {
    /// Somebody else, or nobody: it gets no token.
    Others,
    /// The project itself, except for this claim.
    Claim(&'static str),
    /// The project itself, in every claim.
    Same,
}

/// Claims and pitfalls are those of the platforms' own pages.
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
            // Another service reports them, also about what an outsider proposes.
            ("event_name", "check_run"),
            ("event_name", "check_suite"),
            ("event_name", "status"),
            ("event_name", "deployment"),
            ("event_name", "deployment_status"),
            ("event_name", "pull_request_review"),
            ("event_name", "pull_request_review_comment"),
        ],
        for_nodes: false,
        places: COMMON_PLACES,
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
        // A member can run what a fork proposes in the project itself.
        outside: &[("pipeline_source", "merge_request_event")],
        for_nodes: true,
        places: Places {
            branch: Some(("ref_path", "refs/heads/")),
            tag: Some(("ref_path", "refs/tags/")),
            ..COMMON_PLACES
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
        places: NO_PLACES,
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
        ids: Some("its id stands in Project Settings, Overview"),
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
        places: NO_PLACES,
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
        places: NO_PLACES,
        forks: Forks::Others,
        ids: None,
    },
    // Whatever else speaks OpenID Connect.
    Platform {
        name: "oidc",
        url: None,
        who: &["sub"],
        named: "sub",
        noted: &[],
        outside: &[],
        for_nodes: false,
        places: NO_PLACES,
        forks: Forks::Others,
        ids: None,
    },
];

impl Platform {
    /// The platform with this name.
    pub(crate) fn find(name: &str) -> Result<&'static Self, Error> {
        PLATFORMS.iter().find(|one| one.name == name).ok_or_else(|| {
            let names: Vec<&str> = PLATFORMS.iter().map(|one| one.name).collect();
            usage(format!(
                "no platform is called {}",
                symbolon_cli_common::output::printable(name)
            ))
            .because(format!("known are {}", names.join(", ")))
            .next("symbolon issuer add oidc --url https://…   (for any other)")
        })
    }

    /// The platform of an issuer, by its address or by the claims that identify its jobs.
    pub(crate) fn of(issuer: &v1::SetIssuer) -> Option<&'static Self> {
        let is_own = |claim: &&str| *claim != "sub" && issuer.who.iter().any(|who| who == claim);
        let is_it = |one: &&Self| one.url == Some(&*issuer.url) || one.who.iter().any(is_own);
        PLATFORMS.iter().find(is_it)
    }

    /// What the cluster needs to know of it.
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

/// Whom a policy lets in: claims that never pass to another, and their name for people.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Whom {
    /// For people.
    pub(crate) name: String,
    /// Claim and value.
    pub(crate) claims: Vec<(String, String)>,
}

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

/// Largest answer of these APIs, bytes.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

/// Finds whom `text` names among the jobs of an issuer: claims as `claim=value`, or the name that its platform uses.
pub(crate) async fn whom(issuer: &v1::SetIssuer, text: &str) -> Result<Whom, Error> {
    if text.contains('=') {
        return given(issuer, text);
    }
    let knows = |claim: &str| issuer.who.iter().any(|who| who == claim);
    let ids = |name: String, ids: [(&str, u64); 2]| Whom {
        name,
        claims: ids.map(|(claim, id)| (claim.to_owned(), id.to_string())).into(),
    };
    if knows("repository_id") {
        let base = std::env::var("GITHUB_API_URL").ok();
        let token = ["GH_TOKEN", "GITHUB_TOKEN"]
            .into_iter()
            .find_map(|name| std::env::var(name).ok());
        let base = base.unwrap_or_else(|| "https://api.github.com".to_owned());
        let next = "check the spelling; a private repository needs your login: GH_TOKEN=$(gh auth token)";
        let found: Repository = asked(&format!("{base}/repos/{text}"), token, text, next).await?;
        return Ok(ids(
            found.full_name,
            [("repository_id", found.id), ("repository_owner_id", found.owner.id)],
        ));
    }
    if knows("project_id") {
        let token = std::env::var("GITLAB_TOKEN").ok();
        // Its tokens may name another address than its own.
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
        let found: Project = asked(&url, token, text, next).await?;
        return Ok(ids(
            found.path_with_namespace,
            [("project_id", found.id), ("namespace_id", found.namespace.id)],
        ));
    }
    if knows("kubernetes.io/serviceaccount/uid") {
        return service_account(text).await;
    }
    match issuer.who.as_slice() {
        [_] if text.contains(['/', '@'])
            && let Some(place) = Platform::of(issuer).and_then(|one| one.ids) =>
        {
            let told = format!(
                "tokens of {} have an id in place of {}",
                issuer.name,
                symbolon_cli_common::output::printable(text)
            );
            Err(usage(told)
                .because(place)
                .next(format!("symbolon allow {}:ID --read PATH --expires 90d", issuer.name)))
        }
        [only] => Ok(Whom {
            name: text.to_owned(),
            claims: vec![(only.clone(), text.to_owned())],
        }),
        several => {
            Err(usage(format!("the id of {text} cannot be looked up")).next(format!("name {}=…", several.join("=…,"))))
        }
    }
}

/// `repository_id=1296269` or several such claims.
fn given(issuer: &v1::SetIssuer, text: &str) -> Result<Whom, Error> {
    let mut claims = Vec::new();
    for part in text.split(',') {
        let (claim, value) = part.split_once('=').unwrap_or((part, ""));
        if value.is_empty() || !issuer.who.iter().any(|who| who == claim) {
            let told = format!(
                "{} does not identify a job permanently",
                symbolon_cli_common::output::printable(part)
            );
            return Err(usage(told).next(format!("name {}=…", issuer.who.join("=… or "))));
        }
        claims.push((claim.to_owned(), value.to_owned()));
    }
    Ok(Whom {
        name: text.to_owned(),
        claims,
    })
}

async fn asked<T: serde::de::DeserializeOwned>(
    url: &str,
    token: Option<String>,
    what: &str,
    next: &'static str,
) -> Result<T, Error> {
    let failed = |why: String| local(format!("the id of {what} is not known")).because(why).next(next);
    let authorization = token.map(|token| format!("Bearer {token}"));
    let answer = get(Get {
        url,
        authorization: authorization.as_deref(),
        // Companies have their own.
        inner: true,
        bytes_max: ANSWER_BYTES_MAX,
    });
    let answer = answer.await.map_err(|error| failed(error.to_string()))?;
    serde_json::from_slice(&answer).map_err(|_| failed(format!("{url} answers something else")))
}

/// `namespace/name`, whose id the operator's `kubectl` knows.
async fn service_account(text: &str) -> Result<Whom, Error> {
    let (namespace, name) = text
        .split_once('/')
        .ok_or_else(|| usage("a service account is named NAMESPACE/NAME"))?;
    let arguments = ["get", "serviceaccount", name, "--namespace", namespace];
    let uid = kubectl(&[&arguments[..], &["--output", "jsonpath={.metadata.uid}"]].concat()).await?;
    Ok(Whom {
        name: text.to_owned(),
        claims: vec![("kubernetes.io/serviceaccount/uid".to_owned(), uid)],
    })
}

/// What `kubectl` prints, as the operator has set it up.
pub(crate) async fn kubectl(arguments: &[&str]) -> Result<String, Error> {
    let failed = |why: String| {
        local("kubectl gives no answer")
            .because(why)
            .next("kubectl config current-context")
    };
    let done = tokio::process::Command::new("kubectl").args(arguments).output().await;
    let done = done.map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8_lossy(&done.stdout).trim().to_owned();
    match done.status.success() && !text.is_empty() {
        true => Ok(text),
        false => Err(failed(String::from_utf8_lossy(&done.stderr).trim().to_owned())),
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
