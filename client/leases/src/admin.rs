//! Lists and revokes other principals' leases. Both need permission to read `leases/<database>`.

use serde::Serialize;
use serde::de::DeserializeOwned;
use symbolon_client::{Client, Code, Error};

use crate::messages::{LIST_MARK, LOOKUP_PATH, LeaseId, LeaseRequest, REVOKE_PATH};
pub use crate::messages::{LeaseListing, LeaseSummary};
use crate::request::Request;
use crate::roles::{Gateways, database_leases_path, parse_record};

/// Lists the leases of a database.
///
/// # Errors
/// Fails if the nodes deny access, or no gateway answers.
pub async fn list(client: &Client, database: &str) -> Result<LeaseListing, Error> {
    send_as_operator(
        client,
        database,
        LIST_MARK,
        ("LIST", &format!("{LOOKUP_PATH}{database}/creds")),
        (),
    )
    .await
}

/// Revokes a lease: locks its account and terminates its sessions.
///
/// # Errors
/// Fails like [`list`], or if the database reports an error.
pub async fn revoke(client: &Client, database: &str, lease: &LeaseSummary) -> Result<(), Error> {
    let lease_id = LeaseId::try_from(format!("{database}/creds/{}/{}", lease.role, lease.id));
    let lease_id = lease_id.map_err(|message| Error::new(Code::Malformed, message))?;
    let mark = lease_id.revocation_mark();
    send_as_operator(
        client,
        database,
        &mark,
        ("PUT", REVOKE_PATH),
        LeaseRequest::<()> {
            lease_id,
            password: None,
        },
    )
    .await
}

async fn send_as_operator<T: DeserializeOwned>(
    client: &Client,
    database: &str,
    mark: &str,
    (method, path): (&str, &str),
    body: impl Serialize,
) -> Result<T, Error> {
    let record_path = database_leases_path(database);
    let (opened, voucher) = client.vouch(&record_path, "", mark).await?;
    let contacts: Gateways = parse_record(&record_path, &opened)?;
    let request = Request {
        method,
        path,
        voucher: Some(&voucher),
        body,
    };
    request.send_to_any(client.identity(), &contacts.gateways).await
}
