//! Lists a gateway in the records of its databases and roles, so that programs find it.

use std::collections::BTreeSet;

use symbolon_accounts::records::{find, write};
use symbolon_client::{Code, Error};
use symbolon_leases::roles::{GatewayContact, Gateways};

use crate::records::{ClusterRecords, failed};

/// Adds this gateway's contact details to the record of a lease role or database, which is stored as the secret at
/// `path`. Also removes gateways whose keys are not in `active_keys`. Returns the TTL if the record is a role.
///
/// If the record lists another address for this gateway, that address is replaced only if `path` is not in
/// `registered_paths` yet. Otherwise two processes with one identity would overwrite each other forever.
pub(crate) async fn register_gateway(
    cluster: &ClusterRecords,
    path: &str,
    own_contact: &GatewayContact,
    active_keys: &BTreeSet<String>,
    registered_paths: &mut BTreeSet<String>,
) -> Result<Option<u64>, Error> {
    for _ in 0..10 {
        let Some((version, before)) = find::<_, Gateways>(cluster, path).await.map_err(failed)? else {
            return Ok(None);
        };
        let duplicate = before
            .gateways
            .iter()
            .find(|other| other.key == own_contact.key && *other != own_contact);
        if let Some(duplicate) = duplicate.filter(|_| registered_paths.contains(path)) {
            let message = format!(
                "another process at {} has the identity of {}",
                duplicate.url, own_contact.name
            );
            return Err(Error::new(Code::Conflict, message).next("give each gateway a unique name"));
        }

        let mut after = before.clone();
        after
            .gateways
            .retain(|other| other.key != own_contact.key && active_keys.contains(&other.key));
        after.gateways.push(own_contact.clone());
        after.gateways.sort_by(|gateway, other| gateway.key.cmp(&other.key));
        if after == before || write(cluster, path, &after, Some(version)).await.map_err(failed)? {
            registered_paths.insert(path.to_owned());
            return Ok(after.ttl_s());
        }
    }
    Err(Error::new(
        Code::Conflict,
        format!("{path} keeps being modified concurrently"),
    ))
}
