//! `allow --cert`: checks that the CA can certify the agent or job, tells the operator under which name, and limits the
//! lifetime of its certificates.

use symbolon_cert::CaSettings;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::session::secret_path;
use symbolon_client::Client;
use symbolon_token::trust_domain_of;
use symbolon_wire::certificates::{OWN_PATH, SHORT_LIFETIME_S, paths_for};
use symbolon_wire::signing::job_spiffe_id;
use symbolon_wire::{LIMITED_PERMITS_LEVEL, x509};

use super::scope::Scope;
use super::{Allow, Subject};
use crate::upgrade::explain_outdated_nodes;

const ANNOTATION: &str = "@certificateMinutes";

/// The longest lifetimes in minutes that a policy allows for certificates.
#[derive(Clone, Copy)]
pub(super) struct Lifetimes {
    without_hosts: Option<u64>,
    with_hosts: Option<u64>,
}

impl Lifetimes {
    /// Chooses the lifetimes for the policy that replaces the text `previous`. The default for a certificate without
    /// hosts is an hour, because SPIFFE libraries read no revocation lists.
    pub(super) fn choose(allow: &Allow, previous: &str) -> Self {
        let chosen = allow.lifetime_s.map(|seconds| u64::from(seconds) / 60);
        // A timer may rely on the long certificates of an older permission.
        let default = (allow.is_for_certificates() && !is_unlimited(previous)).then_some(SHORT_LIFETIME_S / 60);
        let without_hosts = match (chosen, allow.cert) {
            // A long lifetime for a server is not meant for its certificates without a host.
            (Some(minutes), false) => Some(minutes.min(SHORT_LIFETIME_S / 60)),
            _ => chosen.or(default),
        };
        Self {
            without_hosts,
            with_hosts: chosen,
        }
    }

    /// Returns the limit of the permit on `resource`, if it has one.
    pub(super) fn minutes(&self, resource: &Scope) -> Option<u64> {
        match resource.sample_path() == OWN_PATH {
            true => self.without_hosts,
            false => self.with_hosts,
        }
    }

    /// Returns the annotation for the permit on `resource`, with a leading space, or an empty string.
    pub(super) fn annotation(&self, resource: &Scope) -> String {
        let minutes = self.minutes(resource);
        minutes.map_or_else(String::new, |minutes| format!(r#" {ANNOTATION}("{minutes}")"#))
    }

    /// Returns a warning if the certificates last longer or shorter than the operator may expect.
    pub(super) fn warning(
        allow: &Allow,
        subject: &Subject,
        previous: &str,
        has_outdated_nodes: bool,
    ) -> Option<String> {
        let was_chosen = previous
            .lines()
            .next()
            .is_some_and(|command| command.contains(" --for "));
        // The nodes limit these certificates to an hour anyway.
        let is_always_short = allow.if_approved_by.is_some() || subject.job_id.is_some();
        if !allow.is_for_certificates() || is_always_short && allow.lifetime_s.is_none() && !was_chosen {
            None
        } else if has_outdated_nodes {
            Some(format!(
                "below feature level {LIMITED_PERMITS_LEVEL}, its certificates last as long as the CA allows"
            ))
        } else if allow.lifetime_s.is_some() {
            None
        } else if is_unlimited(previous) {
            Some(format!(
                "as before, its certificates without a host last as long as the CA allows, and SPIFFE peers accept them even \
                 after a suspension. Unless a timer relies on that, add --for {}",
                if allow.cert {
                    "1h"
                } else {
                    "30d, which limits those to an hour"
                }
            ))
        } else {
            was_chosen.then(|| "this previously chose a lifetime for its certificates; add --for to keep it".to_owned())
        }
    }
}

fn is_unlimited(policy: &str) -> bool {
    !policy.is_empty() && !policy.contains(ANNOTATION)
}

/// Returns the policy's resources for `--cert` and `--host`, and the lines to add to the command's success message.
pub(super) async fn resolve(allow: &Allow, client: &Client, subject: &Subject) -> Result<(Vec<Scope>, String), Error> {
    let ca = explain_outdated_nodes(client, CaSettings::fetch_existing(client).await).await?;
    let (trust_domain, name) = (ca.trust_domain(), &subject.identity.name);
    if name.starts_with("spiffe://") && trust_domain_of(name) != trust_domain {
        let message =
            format!("{name} gets no certificates: the CA certifies only names below spiffe://{trust_domain}/");
        let next = format!("register a new identity from symbolon identity new spiffe://{trust_domain}/…");
        return Err(usage(message).next(next));
    }
    let path = name.strip_prefix(&format!("spiffe://{trust_domain}/"));
    let lacks_name = |path: &&str| x509::common_name(path).is_none() || x509::names_other_host(path, &allow.hosts);
    if let Some(path) = path.filter(lacks_name) {
        say(&format!(
            "warning: its certificates have no CN, because {path} exceeds 64 characters or looks like an address or a host. \
             PostgreSQL and MariaDB need one to identify a client"
        ));
    } else if let Some(path) = path.filter(|path| !path.contains('/') && !allow.hosts.iter().any(|host| host == path)) {
        say(&format!(
            "warning: OpenLDAP's client would accept its certificates for a host that is called {path}. \
             If you have one, register it under a name such as agent/{path}"
        ));
    }
    for warning in ca.chain_warnings(&allow.hosts, client.now_ms()) {
        say(&printable(&format!("warning: {warning}")));
    }
    let notes = subject.job_id.map(|id| {
        format!(
            "\nits certificates name {}, which all jobs of {} share, whatever their branch",
            job_spiffe_id(trust_domain, id.bytes()),
            subject.display_name
        )
    });
    let paths = paths_for(&allow.hosts);
    let scopes = paths.iter().map(|path| secret_path(path).map(Scope::Secret));
    Ok((scopes.collect::<Result<_, _>>()?, notes.unwrap_or_default()))
}
