//! Role records, which also list their gateways. These records hold no secret: permission to read a role is permission
//! to use it.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use symbolon_accounts::address::Address;
use symbolon_accounts::lease::{AccountOptions, SetRole};
use symbolon_accounts::records::{find, write};
use symbolon_client::{Code, Error, Opened};
use symbolon_wire::path::Path;

use crate::records::{ClusterRecords, failed};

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

/// The list of gateways in the stored JSON record of a database or of a lease role. The record's other fields are
/// preserved, so that it can be written back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gateways {
    /// The gateways that serve the database. Each has added itself to this list.
    pub gateways: Vec<GatewayContact>,
    #[serde(flatten)]
    rest: serde_json::Map<String, serde_json::Value>,
}

/// Parses the value of the secret at `path` as the JSON record of a lease role or a database.
pub(crate) fn parse_record<T: DeserializeOwned>(path: &str, opened: &Opened) -> Result<T, Error> {
    let invalid =
        |_| Error::new(Code::Local, format!("{path} is not a lease record")).next("symbolon lease add --help");
    serde_json::from_slice(opened.value.expose()).map_err(invalid)
}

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
            return Ok(after.rest.get("for_s").and_then(serde_json::Value::as_u64));
        }
    }
    Err(Error::new(
        Code::Conflict,
        format!("{path} keeps being modified concurrently"),
    ))
}
