//! `allow --cert`: checks that the CA can certify the agent or job, and tells the operator under which name.

use symbolon_cert::CaSettings;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::session::secret_path;
use symbolon_client::Client;
use symbolon_token::trust_domain_of;
use symbolon_wire::certificates::paths_for;
use symbolon_wire::signing::job_spiffe_id;

use super::scope::Scope;
use super::{Allow, Subject};
use crate::upgrade::explain_outdated_nodes;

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
