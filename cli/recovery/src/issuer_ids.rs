//! Chooses the ids of OIDC issuers. The ids of jobs derive from them, and policies name those, so an issuer that a restore
//! has lost must get the same id when it is added again.

use symbolon_cli_common::failure::Error;
use symbolon_client::Client;
use symbolon_crypto::enc::sha256;
use symbolon_wire::v1;

/// Returns the id for a new issuer. It depends on the cluster, the name and the URL, and changes with each removal.
pub async fn next(client: &Client, issuer: &v1::SetIssuer) -> Result<bytes::Bytes, Error> {
    let cluster = hex::encode(client.roster().cluster.bytes());
    let derive = |number: u64| {
        let hash = sha256(format!("issuer {cluster} {number} {} {}", issuer.name, issuer.url).as_bytes());
        hash.into_iter().take(16).collect()
    };
    let mut removal_count = 0;
    loop {
        let id = derive(removal_count);
        match client.revoked(std::slice::from_ref(&id)).await {
            Ok(removed) if removed.contains(&id) => removal_count += 1,
            Ok(_) => return Ok(id),
            // Earlier builds do not tell which ids are used up.
            Err(error) if error.is_unknown_request() => return Ok(derive(client.now_ms())),
            Err(error) => return Err(error),
        }
    }
}
