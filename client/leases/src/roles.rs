//! Role records, which also list their gateways. These records hold no secret: permission to read a role is permission
//! to use it.

use std::fmt;
use std::str::FromStr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use symbolon_client::{Code, Error, Identity, Opened};
use symbolon_credentials::address::Address;
use symbolon_credentials::lease::{AccountOptions, SetRole};
use symbolon_wire::path::Path;

/// The folder of the secrets that define lease roles. A role sets the privileges, TTL and connection settings of its
/// leases.
pub const LEASES: &str = "leases";

/// Returns the path of the secret whose readers may list and revoke a database's leases. It is also the folder of the
/// database's roles.
#[must_use]
pub fn database_leases_path(database: &str) -> String {
    format!("{LEASES}/{database}")
}

/// The name of a lease role together with its database, such as `main/orders`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoleName {
    /// The database's name, as given to `database add`.
    pub database: String,
    /// The name of the lease role, without the database's name. A lease role sets the privileges and TTL of its leases.
    pub role: String,
}

impl RoleName {
    /// Returns the path of the secret that stores this role's definition.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{LEASES}/{self}")
    }
}

impl FromStr for RoleName {
    type Err = String;

    /// Parses `DATABASE/ROLE`, or the path of the secret that stores the role's definition.
    fn from_str(text: &str) -> Result<Self, String> {
        Path::parse(text).map_err(|error| error.to_string())?;
        match text.split('/').collect::<Vec<_>>()[..] {
            [database, role] | [LEASES, database, role] => Ok(Self {
                database: database.to_owned(),
                role: role.to_owned(),
            }),
            _ => Err("expected a role in the form DATABASE/ROLE, such as main/orders".to_owned()),
        }
    }
}

impl fmt::Display for RoleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.database, self.role)
    }
}

/// The stored definition of a lease role: the database privileges, TTL and connection settings that its leases get.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// The name of the existing database account whose privileges the role's leases get.
    pub like: String,
    /// The TTL of a lease after each renewal, in seconds.
    pub for_s: u64,
    /// The address at which programs reach the database.
    pub address: Address,
    /// The gateways that serve the database.
    pub gateways: Vec<GatewayContact>,
    /// The settings with which programs that use a lease verify the database's certificate. `None` if the database has
    /// no TLS, or if an earlier build of Symbolon created this role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
    /// The rule for when a lease's PostgreSQL sessions run `SET ROLE` to act as the template account. The field `like`
    /// names that account, whose privileges the lease gets.
    #[serde(default)]
    pub set_role: SetRole,
}

impl Role {
    /// Returns the settings with which database accounts are created for the leases of this role.
    #[must_use]
    pub fn options(&self) -> AccountOptions {
        AccountOptions {
            requires_tls: self.verification.is_some(),
            set_role: self.set_role,
        }
    }
}

/// The settings with which programs verify the database's certificate chain and host name, as the gateway does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// Whether a program that uses a lease trusts only the certificates in the field `ca`. Otherwise it also trusts the
    /// CAs of its own machine.
    #[serde(default)]
    pub only_ca: bool,
    /// The CA certificates against which the database server's certificate is verified, as PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// The address and key of a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayContact {
    /// The last path segment of the name under which the gateway is registered.
    pub name: String,
    /// The gateway's URL, as `https://HOST:PORT`.
    pub url: String,
    /// The gateway's registered key, as SubjectPublicKeyInfo in hex. Programs accept no other key.
    pub key: String,
}

impl GatewayContact {
    /// Returns the contact details of the gateway that has this identity and is reachable at `HOST:PORT`.
    #[must_use]
    pub fn for_identity(identity: &Identity, address: &str) -> Self {
        Self {
            name: identity.name().rsplit('/').next().unwrap_or_default().to_owned(),
            url: format!("https://{address}"),
            key: hex::encode(identity.spki()),
        }
    }
}

/// The list of gateways in the stored JSON record of a database or of a lease role. The record's other fields are
/// preserved, so that it can be written back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gateways {
    /// The gateways that serve the database. Each has added itself to this list.
    pub gateways: Vec<GatewayContact>,
    #[serde(flatten)]
    rest: serde_json::Map<String, serde_json::Value>,
}

impl Gateways {
    /// Returns the TTL in seconds, if the record is that of a role.
    pub fn ttl_s(&self) -> Option<u64> {
        self.rest.get("for_s").and_then(serde_json::Value::as_u64)
    }
}

/// Parses the value of the secret at `path` as the JSON record of a lease role or a database.
pub fn parse_record<T: DeserializeOwned>(path: &str, opened: &Opened) -> Result<T, Error> {
    let invalid =
        |_| Error::new(Code::Local, format!("{path} is not a lease record")).next("symbolon lease add --help");
    serde_json::from_slice(opened.value.expose()).map_err(invalid)
}
