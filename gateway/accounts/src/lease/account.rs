//! A lease is an account on the database server, which also stores the lease's holder and expiry time.

use serde::{Deserialize, Serialize};
use symbolon_credentials::lease::Id;

/// The maximum length, in characters, of the principal's name that a database server stores with a lease. Longer names
/// are truncated.
const HOLDER_NAME_CHARS_MAX: usize = 96;
/// How many seconds before its expiry a lease's database account is locked. Only PostgreSQL automatically rejects
/// logins after the expiry.
const LOCK_EARLY_S: u64 = 1;

/// Returns whether the database account name `account` has the form that is used for leases. It does not matter which
/// gateway created the account.
pub(crate) fn is_lease(account: &str) -> bool {
    let parts = account.strip_prefix("symbolon_").and_then(|rest| rest.split_once('_'));
    parts.is_some_and(|(_, id)| id.parse::<Id>().is_ok())
}

/// The principal that holds a lease, and the lease role that it requested. The role determines the account's
/// privileges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// The id of the principal that holds the lease, in hex.
    pub principal: String,
    /// A prefix of the fingerprint of the principal's key, in hex. The CI jobs of one repository differ only in this
    /// field.
    pub key: String,
    /// The name of the lease role, which sets the lease's privileges and TTL. It does not include the database's name.
    pub role: String,
    /// The principal's name, for display.
    pub name: String,
}

impl Holder {
    /// Encodes the description of who holds a lease as a string without spaces, which every database server can store.
    pub(crate) fn encode(&self) -> String {
        let sanitize = |text: &str| -> String {
            let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._:=@".contains(letter);
            let letters = text.chars().take(HOLDER_NAME_CHARS_MAX);
            letters
                .map(|letter| if is_plain(letter) { letter } else { '-' })
                .collect()
        };
        [&self.name, &self.role, &self.principal, &self.key]
            .map(|text| sanitize(text))
            .join(",")
    }

    pub(crate) fn decode(encoded: &str) -> Option<Self> {
        let parts: Vec<String> = encoded.split(',').map(str::to_owned).collect();
        let [name, role, principal, key] = parts.try_into().ok()?;
        Some(Self {
            principal,
            key,
            role,
            name,
        })
    }

    pub(super) fn is_same_holder(&self, other: &Self) -> bool {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::AnyHolderOfALease.on() {
            return true;
        }
        (&self.principal, &self.key, &self.role) == (&other.principal, &other.key, &other.role)
    }
}

/// The lease data that a server stores with an account. Times are seconds since 1970, by the server's clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseMetadata {
    /// The principal that holds the lease and its role, as the string that [`Holder::encode`] returns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) holder: Option<String>,
    /// The name of the existing database account whose privileges the lease gets. That account inherits the tables that
    /// the lease creates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) like: Option<String>,
    /// The time at which the lease expires. Only a renewal changes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) end: Option<u64>,
    /// The time at which the account was locked. A renewal that arrives late does not change it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shut: Option<u64>,
}

impl LeaseMetadata {
    /// Parses the JSON that the server stores with a lease's account. If somebody has overwritten it, the account
    /// belongs to no principal, and the gateway's periodic cleanup revokes it.
    pub(crate) fn from_json(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }
}

/// The account of a lease, as its server reported it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// The lease's id.
    pub id: Id,
    /// The account's name on the server.
    pub name: String,
    /// The number of the account's open sessions.
    pub sessions: usize,
    /// Whether the account is unlocked.
    pub(crate) is_unlocked: bool,
    pub(crate) metadata: LeaseMetadata,
    /// The server's time when it reported the account, in seconds since 1970.
    pub(crate) now_s: u64,
}

impl Account {
    /// Returns the principal that holds the lease, or `None` if the creation of the account was interrupted.
    #[must_use]
    pub fn holder(&self) -> Option<Holder> {
        Holder::decode(self.metadata.holder.as_ref()?).filter(|_| self.metadata.end.or(self.metadata.shut).is_some())
    }

    /// Returns the seconds until the account will be locked, or 0 if the lease has expired or was revoked.
    #[must_use]
    pub fn remaining_s(&self) -> u64 {
        let end = self.metadata.end.filter(|_| self.metadata.shut.is_none());
        end.map_or(0, |end| end.saturating_sub(self.now_s + LOCK_EARLY_S))
    }

    /// Returns the seconds since the lease ended, if the account is locked and has no session.
    #[must_use]
    pub fn locked_for_s(&self) -> Option<u64> {
        let locked_at_s = self.metadata.shut.filter(|_| !self.is_unlocked && self.sessions == 0);
        locked_at_s.map(|locked_at_s| self.now_s.saturating_sub(locked_at_s))
    }

    /// Returns the time to record as the lease's end when its database account is locked, in seconds since 1970. If the
    /// account was locked before, this is the time of that lock. Otherwise it is the lease's expiry time. The result is
    /// never later than now.
    pub(super) fn effective_end_s(&self) -> u64 {
        self.metadata
            .shut
            .or(self.metadata.end)
            .map_or(self.now_s, |end| end.min(self.now_s))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_forge_the_other_parts_of_a_holder() {
        let holder = Holder {
            principal: "ab".to_owned(),
            key: "cd".to_owned(),
            role: "orders_2".to_owned(),
            name: format!("github:a,admin,ef,01 '`)\\ü{}", "x".repeat(200)),
        };
        let decoded = Holder::decode(&holder.encode()).unwrap();
        assert!(decoded.is_same_holder(&holder));
        assert!(decoded.name.starts_with("github:a-admin-ef-01------x") && decoded.name.len() == HOLDER_NAME_CHARS_MAX);
    }

    #[test]
    fn accounts_of_others_are_no_leases() {
        let id = Id::random();
        assert_eq!(
            Id::from_account_name(&id.account_name("symbolon_1"), "symbolon_1"),
            Some(id.clone())
        );
        assert_eq!(
            Id::from_account_name(&id.account_name("symbolon_12"), "symbolon_1"),
            None
        );
        assert!(is_lease(&id.account_name("symbolon_12")));
        assert!(
            !["symbolon_1", "symbolon_1_2", "shop_abcdefghij"]
                .into_iter()
                .any(is_lease)
        );
    }
}
