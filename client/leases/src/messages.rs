//! A gateway's requests and responses. The paths and fields match Vault's lease API.

use serde::{Deserialize, Serialize};
use symbolon_client::{Code, Error};
use symbolon_credentials::lease::Id;

use crate::roles::RoleName;

/// The HTTP header that carries the voucher, which is the nodes' proof of the caller's permission.
pub const TOKEN_HEADER: &str = "x-vault-token";
/// The protocol name for TLS.
pub const HTTP_1: &[u8] = b"http/1.1";
/// The path for renewing a lease.
pub const RENEW_PATH: &str = "/v1/sys/leases/renew";
/// The path for revoking a lease.
pub const REVOKE_PATH: &str = "/v1/sys/leases/revoke";
/// The path prefix for listing leases. `DATABASE/creds` follows it.
pub const LOOKUP_PATH: &str = "/v1/sys/leases/lookup/";
/// The path at which a gateway lists its databases.
pub const HEALTH_PATH: &str = "/health";

/// The tag that an operator's voucher must carry to list leases. A voucher is the nodes' proof of the caller's
/// permission.
pub const LIST_MARK: &str = "lease list";

/// The full name of a lease, such as `main/creds/orders/k3v7xw2mqa`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LeaseId {
    /// The lease's role.
    pub role: RoleName,
    /// The id that the program chose.
    pub id: Id,
}

impl LeaseId {
    /// Returns the tag that binds a voucher (the nodes' proof of a caller's permission) to this lease. The principal
    /// that holds the lease must present vouchers with this tag.
    pub fn voucher_tag(&self) -> String {
        format!("lease {}", self.id)
    }

    /// Returns the tag that authorizes the revocation of this lease. An operator who revokes the lease must present a
    /// voucher (the nodes' proof of permission) that carries this tag.
    pub fn revocation_mark(&self) -> String {
        format!("lease revoke {}", self.id)
    }

    /// Returns the path of the request that creates the lease.
    pub fn creation_path(&self) -> String {
        format!("/v1/{}/creds/{}", self.role.database, self.role.role)
    }
}

impl From<LeaseId> for String {
    fn from(LeaseId { role, id }: LeaseId) -> Self {
        format!("{}/creds/{}/{id}", role.database, role.role)
    }
}

impl TryFrom<String> for LeaseId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let [database, "creds", role, id] = text.split('/').collect::<Vec<_>>()[..] else {
            return Err("expected a lease in the form DATABASE/creds/ROLE/NAME".to_owned());
        };
        Ok(Self {
            role: format!("{database}/{role}").parse()?,
            id: id.parse::<Id>().map_err(|error| error.message)?,
        })
    }
}

/// The body of a request to create, renew or revoke a lease. `P` is a password, or a reference to one.
#[derive(Debug, Serialize, Deserialize)]
pub struct LeaseRequest<P> {
    /// The lease's full name.
    pub lease_id: LeaseId,
    /// The password for a new account.
    pub password: Option<P>,
}

/// The response when a lease has been created or renewed.
#[derive(Debug, Serialize, Deserialize)]
pub struct LeaseResponse<D> {
    /// The lease's full name.
    pub lease_id: LeaseId,
    /// The lease's TTL, in seconds.
    pub lease_duration: u64,
    /// What the request has created.
    pub data: D,
    /// Warnings for the program's user. Gateways of earlier builds send none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The data in the response for a new lease.
#[derive(Debug, Serialize, Deserialize)]
pub struct AccountName {
    /// The name of the database account.
    pub username: String,
}

/// One lease in the list that operators see.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LeaseSummary {
    /// The lease's id.
    pub id: String,
    /// The name of the role that the lease was created for, such as `orders`, without the database's name.
    pub role: String,
    /// The name of the principal that holds the lease.
    pub holder: String,
    /// The name of the lease's account on the database server.
    pub account: String,
    /// The seconds until the lease expires, or 0 if it has expired or was revoked.
    pub left_s: u64,
    /// The number of open database sessions of the lease's account.
    pub sessions: usize,
    /// The reason why the account cannot be locked or dropped.
    pub stuck: Option<String>,
}

/// The leases of a database.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LeaseListing {
    /// The leases as the gateway last saw them.
    pub leases: Vec<LeaseSummary>,
    /// The reason why the gateway cannot list the leases now.
    pub trouble: Option<String>,
}

/// The body of an error response. `errors` holds the message, followed by its causes.
#[derive(Debug, Serialize, Deserialize)]
pub struct ErrorResponse {
    errors: Vec<String>,
    code: u32,
    next: Option<String>,
}

impl From<&Error> for ErrorResponse {
    fn from(error: &Error) -> Self {
        Self {
            errors: std::iter::once(&error.message).chain(&error.because).cloned().collect(),
            code: error.code as u32,
            next: error.next.clone(),
        }
    }
}

impl From<ErrorResponse> for Error {
    fn from(response: ErrorResponse) -> Self {
        let mut lines = response.errors.into_iter();
        let code = Code::from_number(response.code).unwrap_or(Code::Internal);
        let error = Self::new(code, lines.next().unwrap_or_default());
        response
            .next
            .into_iter()
            .fold(lines.fold(error, Self::because), Self::next)
    }
}
