//! Roles, and where their gateways are. These records hold no secret: the right to read one is the right to use it.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use symbolon_accounts::address::Address;
use symbolon_accounts::lease::{Options, SetRole};
use symbolon_accounts::records::{find, write};
use symbolon_client::{Code, Error, Opened};
use symbolon_wire::path::Path;

use crate::records::{Cluster, failed};

/// The folder with all roles.
pub const LEASES: &str = "leases";

/// The secret whose readers may list and revoke a database's leases, and the folder with its roles.
#[must_use]
pub fn path_of(database: &str) -> String {
    format!("{LEASES}/{database}")
}

/// `main/orders`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoleName {
    /// The database, as `database add` calls it.
    pub database: String,
    /// The role.
    pub role: String,
}

impl RoleName {
    /// Where its record is.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{LEASES}/{self}")
    }
}

impl FromStr for RoleName {
    type Err = String;

    /// Also takes the path of its record.
    fn from_str(text: &str) -> Result<Self, String> {
        Path::parse(text).map_err(|bad| bad.to_string())?;
        match text.split('/').collect::<Vec<_>>()[..] {
            [database, role] | [LEASES, database, role] => Ok(Self {
                database: database.to_owned(),
                role: role.to_owned(),
            }),
            _ => Err("a role is written DATABASE/ROLE, such as main/orders".to_owned()),
        }
    }
}

impl fmt::Display for RoleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.database, self.role)
    }
}

/// What leases get.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// The account whose rights they have.
    pub like: String,
    /// Their term after each renewal, s.
    pub for_s: u64,
    /// Where programs find the database.
    pub address: Address,
    /// Where they find its gateways.
    pub gateways: Vec<Contact>,
    /// How programs verify the database's certificate. It is missing if the database has no TLS, and in roles of earlier
    /// builds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
    /// When sessions on PostgreSQL act as the account `like`.
    #[serde(default)]
    pub set_role: SetRole,
}

impl Role {
    /// Returns the settings for the accounts of this role.
    #[must_use]
    pub fn options(&self) -> Options {
        Options {
            requires_tls: self.verification.is_some(),
            set_role: self.set_role,
        }
    }
}

/// Programs check the database's certificate chain and host name, as the gateway does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// Whether a program trusts only `ca`, and not the CAs of its own machine too.
    #[serde(default)]
    pub only_ca: bool,
    /// The certificates to trust, as PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// How to reach a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// The last part of its name.
    pub name: String,
    /// `https://HOST:PORT`.
    pub url: String,
    /// Its registered key, as SubjectPublicKeyInfo in hex. Programs accept no other.
    pub key: String,
}

/// The gateways in the record of a database or of a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gateways {
    /// Each has entered itself.
    pub gateways: Vec<Contact>,
    #[serde(flatten)]
    rest: serde_json::Map<String, serde_json::Value>,
}

/// The record that was read at `path`.
pub(crate) fn parse<T: DeserializeOwned>(path: &str, opened: &Opened) -> Result<T, Error> {
    let bad =
        |_| Error::new(Code::Local, format!("{path} holds no record about leases")).next("symbolon lease add --help");
    serde_json::from_slice(opened.value.expose()).map_err(bad)
}

/// Enters a gateway in a record, and takes out those whose keys are not `live`. Returns the term, if it is a role.
///
/// It replaces another address of the same gateway only in records that are not in `entered` yet: two processes with one identity
/// would otherwise write in turn for ever.
pub(crate) async fn enter(
    cluster: &Cluster,
    path: &str,
    own: &Contact,
    live: &BTreeSet<String>,
    entered: &mut BTreeSet<String>,
) -> Result<Option<u64>, Error> {
    for _ in 0..10 {
        let Some((version, before)) = find::<_, Gateways>(cluster, path).await.map_err(failed)? else {
            return Ok(None);
        };
        let twin = before
            .gateways
            .iter()
            .find(|other| other.key == own.key && *other != own);
        if let Some(twin) = twin.filter(|_| entered.contains(path)) {
            let told = format!("another process at {} has the identity of {}", twin.url, own.name);
            return Err(Error::new(Code::Conflict, told).next("give each gateway a name of its own"));
        }
        let mut after = before.clone();
        after
            .gateways
            .retain(|other| other.key != own.key && live.contains(&other.key));
        after.gateways.push(own.clone());
        after.gateways.sort_by(|one, other| one.key.cmp(&other.key));
        if after == before || write(cluster, path, &after, Some(version)).await.map_err(failed)? {
            entered.insert(path.to_owned());
            return Ok(after.rest.get("for_s").and_then(serde_json::Value::as_u64));
        }
    }
    Err(Error::new(Code::Conflict, format!("others change {path} all the time")))
}
