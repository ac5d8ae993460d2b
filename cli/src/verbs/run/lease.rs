//! `--lease`: database accounts that begin with the command, and end with it.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::str::FromStr;
use std::time::Duration;

use futures::future::{join_all, pending};
use symbolon_client::{Client, Rights};
use symbolon_gateway::lease::Lease;
use symbolon_gateway::roles::RoleName;
use tokio::sync::mpsc::UnboundedSender;

use super::bindings::Binding;
use crate::child::tell;
use crate::failure::{Error, usage};
use crate::output::{printable, say};
use crate::progress::while_waiting;

/// With this name the parts of a login get the variables that `psql` reads.
const LIBPQ: &str = "PG";

/// `NAME=DATABASE/ROLE`.
#[derive(Debug, Clone)]
pub(super) struct Asked {
    name: String,
    pub(super) role: RoleName,
}

impl FromStr for Asked {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (_, role) = text
            .split_once('=')
            .ok_or("write it as NAME=DATABASE/ROLE, such as DB=main/orders")?;
        Ok(Self {
            role: role.parse()?,
            name: text.parse::<Binding>()?.name,
        })
    }
}

/// How the variables with the parts of a login begin.
fn stem(name: &str) -> String {
    match name {
        LIBPQ => LIBPQ.to_owned(),
        name => format!("{}_", name.strip_suffix("_URL").unwrap_or(name)),
    }
}

/// The leases of a command, by the names of their variables.
pub(super) struct Leases(Vec<(String, Lease)>);

impl Leases {
    /// Gets all, or none.
    pub(super) async fn begin(client: &Client, asked: &[Asked], purpose: &str) -> Result<Self, Error> {
        if let Some(twice) = asked.iter().find(|one| {
            asked
                .iter()
                .filter(|other| stem(&other.name) == stem(&one.name))
                .count()
                > 1
        }) {
            return Err(usage(format!("two leases would both set {}USER", stem(&twice.name)))
                .next("give each a name of its own"));
        }
        let mut leases = Self(Vec::new());
        for Asked { name, role } in asked {
            match while_waiting("asking for an account", Lease::begin(client, role, purpose)).await {
                Ok(lease) => leases.0.push((name.clone(), lease)),
                Err(error) => {
                    leases.end().await;
                    return Err(error);
                }
            }
        }
        Ok(leases)
    }

    pub(super) fn passwords(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|(_, lease)| lease.password().expose().as_bytes())
    }

    /// `DB` holds the URL; `DB_USER` and others hold its parts. For `DATABASE_URL` these are `DATABASE_USER` and so on.
    pub(super) fn variables(&self) -> Vec<(String, OsString)> {
        let mut all = Vec::new();
        for (name, lease) in &self.0 {
            let (address, port) = (lease.address(), lease.address().port.to_string());
            let mut parts = vec![
                ("USER", lease.user()),
                ("PASSWORD", lease.password().expose()),
                ("HOST", &address.host),
                ("PORT", &port),
            ];
            let stem = stem(name);
            parts.push((if name == LIBPQ { "DATABASE" } else { "NAME" }, &address.name));
            all.extend(
                parts
                    .into_iter()
                    .map(|(part, value)| (format!("{stem}{part}"), value.into())),
            );
            all.push((name.clone(), OsStr::from_bytes(lease.url().expose()).to_owned()));
        }
        all
    }

    /// Renews each for as long as its right holds, and then sends the path of its role to `lost`.
    pub(super) async fn keep(
        &mut self,
        rights: Option<&Rights>,
        every: Duration,
        lost: Option<UnboundedSender<String>>,
    ) -> Infallible {
        let Some(rights) = rights else { return pending().await };
        let keep = async |(name, lease): &mut (String, Lease)| {
            let why = lease.keep(rights.clone(), every, |line| tell(&printable(line))).await;
            tell(&printable(&format!(
                "symbolon ends the account in {name}: {}",
                why.message
            )));
            while lease.end().await.is_err() {
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
            if let Some(lost) = &lost {
                // Nobody listens once the command restarts for another reason.
                let _ = lost.send(lease.role().path());
            }
        };
        join_all(self.0.iter_mut().map(keep)).await;
        pending().await
    }

    /// A failure here leaves the command's exit code as it is.
    pub(super) async fn end(self) {
        let end = async |(name, mut lease): (String, Lease)| {
            if let Err(error) = lease.end().await {
                say(&printable(&format!(
                    "warning: the account in {name} stays until its term is over: {}",
                    error.in_one_line()
                )));
            }
        };
        while_waiting("ending the account", join_all(self.0.into_iter().map(end))).await;
    }
}
