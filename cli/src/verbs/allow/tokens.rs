//! `allow --token`: checks the audiences, and tells the operator which subject they must trust.

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::session::secret_path;
use symbolon_client::Client;
use symbolon_logins::job::Job;
use symbolon_token::TokenSettings;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::signing::{job_spiffe_id, token_path};
use symbolon_wire::v1;

use super::scope::Scope;
use super::{Allow, Subject};
use crate::platforms::SubjectClaims;
use crate::upgrade::explain_outdated_nodes;

/// Returns the policy's resources for `--token`, and the lines to add to the command's success message.
pub(super) async fn resolve(allow: &Allow, client: &Client, subject: &Subject) -> Result<(Vec<Scope>, String), Error> {
    if allow.token.is_empty() {
        return Ok((Vec::new(), String::new()));
    }
    let settings = explain_outdated_nodes(client, TokenSettings::fetch_existing(client).await).await?;
    let mut scopes = Vec::new();
    for name in &allow.token {
        settings.audience(name)?;
        if allow.for_people.is_some() {
            settings.audience_for_people(name)?;
        }
        scopes.push(Scope::Secret(secret_path(&token_path(name))?));
    }
    let trusted_subject = match subject.job_id {
        Some(id) => format!(
            "{}, which all jobs of {} share, whatever their branch",
            job_spiffe_id(settings.trust_domain(), id.bytes()),
            subject.display_name
        ),
        None if subject.identity.name.starts_with("spiffe://") => subject.identity.name.clone(),
        None => "of each job, which symbolon token get -o json prints".to_owned(),
    };
    Ok((
        scopes,
        format!("\nthe audience must trust the subject {trusted_subject}"),
    ))
}

/// Returns the principal id of the job with these claims, or `None` if they do not identify exactly one job.
pub(super) fn job_id(issuer: &v1::SetIssuer, identity: &SubjectClaims) -> Option<PrincipalId> {
    let job = Job::from_claims(issuer, identity.claims.iter().cloned().collect());
    job.ok().map(|job| job.id)
}
