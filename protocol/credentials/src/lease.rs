//! The id of a lease, and the settings of its account.

use std::fmt;
use std::str::FromStr;

use rand::RngExt as _;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use serde::{Deserialize, Serialize};

use crate::InvalidInput;

const ID_ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
const ID_LENGTH: usize = 10;

/// The id of a lease, chosen by the program that requests it. It is appended to the name of the lease's account, and to
/// the purpose text that the audit logs record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(String);

impl Id {
    /// Generates an id from 50 random bits.
    #[must_use]
    pub fn random() -> Self {
        let letter = |byte: u8| {
            ID_ALPHABET
                .get(usize::from(byte) % ID_ALPHABET.len())
                .copied()
                .map(char::from)
        };
        Self(
            UnwrapErr(SysRng)
                .random::<[u8; ID_LENGTH]>()
                .into_iter()
                .filter_map(letter)
                .collect(),
        )
    }

    /// Returns the name of the lease's database account. It starts with `manager`, the name of the account with which
    /// the gateway creates other accounts.
    pub fn account_name(&self, manager: &str) -> String {
        format!("{manager}_{self}")
    }

    /// Returns the lease id in an account's name, or `None` unless the name is that of a lease that the gateway's
    /// account `manager` created.
    pub fn from_account_name(account: &str, manager: &str) -> Option<Self> {
        account.strip_prefix(manager)?.strip_prefix('_')?.parse().ok()
    }
}

impl FromStr for Id {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, InvalidInput> {
        match text.len() == ID_LENGTH && text.bytes().all(|letter| ID_ALPHABET.contains(&letter)) {
            true => Ok(Self(text.to_owned())),
            false => Err(InvalidInput::new(
                "a lease name must consist of ten letters and digits",
                "symbolon lease list",
            )),
        }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The settings with which the database accounts of leases are created. They come from the requested lease role.
#[derive(Debug, Clone, Copy, Default)]
pub struct AccountOptions {
    /// Whether the account rejects unencrypted connections, if the server supports this setting for an account.
    pub requires_tls: bool,
    /// Whether a leased PostgreSQL account runs `SET ROLE` at login, and so acts as the account that `--like` names.
    pub set_role: SetRole,
}

/// The rule for when the sessions of a lease on PostgreSQL switch, with `SET ROLE`, to the existing account whose
/// privileges the lease gets. New objects then belong to that account immediately, but a session can no longer see or
/// cancel the other queries of its lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SetRole {
    /// Every database session of a lease switches, with `SET ROLE`, to the existing account whose privileges the lease
    /// gets. Lease roles that earlier builds of Symbolon created behave this way.
    #[default]
    Always,
    /// A lease takes its privileges from an existing account. Its sessions switch to that account (`SET ROLE`) only if
    /// the account owns or can create objects, or if the database uses row security.
    Auto,
    /// Database sessions stay in the lease's own account, without `SET ROLE`. When the lease is revoked, the objects
    /// that it created are transferred to the account from which it took its privileges.
    Never,
}
