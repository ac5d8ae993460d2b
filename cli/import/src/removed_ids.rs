//! Keeps the ids of removed agents from being registered in this cluster, if the imported policies still grant them access.
//! Nodes reject an id that has existed, so each one is registered with a key that nobody has, and removed at once.

use bytes::Bytes;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_client::{Identity, v1};
use symbolon_recovery::revocation::Revocation;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1::command_body::Payload;

use crate::agents::agents_of;
use crate::comparison::{Comparison, ids_in_policies, revoked};

/// How long such a registration lasts if the import is interrupted. It must outlast the wait for a confirmation.
const LIFETIME_MS: u64 = 24 * 3_600_000;

/// Adds the revocations for the ids that this cluster has never had.
pub(super) async fn compare(comparison: &mut Comparison<'_>) -> Result<(), Error> {
    let (old, new) = (comparison.old, comparison.new);
    let ids = ids_in_policies(old).await?;
    let removed_there = revoked(old, ids.into_iter().collect()).await?.unwrap_or_default();
    let Some(removed_here) = revoked(new, removed_there.iter().cloned().collect()).await? else {
        return Ok(());
    };
    let (agents, signatures) = (agents_of(new).await?, new.operators().await?.identity_signatures);
    for id in removed_there
        .difference(&removed_here)
        .filter(|id| !agents.contains_key(*id))
    {
        if signatures > 1 {
            let id = hex::encode(id);
            comparison.differences.note(format!(
                "a policy names the removed agent {id}, so never register its file here"
            ));
            continue;
        }
        let domain = new.identity().name().split('/').nth(2).unwrap_or_default();
        let name = format!("spiffe://{domain}/removed/{}", hex::encode(id));
        let identity = Identity::generate(&name, &mut rand::rng()).map_err(|error| usage(error.to_string()))?;
        let registration = v1::RegisterPrincipal {
            id: id.clone(),
            tenant: Bytes::copy_from_slice(new.roster().first_tenant.bytes()),
            kind: PrincipalKind::Agent as u32,
            name: name.clone(),
            owner: "symbolon import".to_owned(),
            purpose: "reserves the id of an agent that another cluster has removed".to_owned(),
            expires_ms: comparison.now_ms + LIFETIME_MS,
            groups: Vec::new(),
            keys: vec![Bytes::copy_from_slice(identity.spki())],
        };
        comparison.differences.revocations.extend([
            Revocation::command(
                &name,
                "reserve the id of a removed agent",
                Payload::Register(registration),
            ),
            Revocation::command(&name, "remove", Payload::Remove(v1::RemovePrincipal { id: id.clone() })),
        ]);
    }
    Ok(())
}
