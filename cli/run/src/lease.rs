//! `--lease`: database accounts that are created when the command starts, and revoked when it exits.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use futures::future::{join_all, pending};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, Rights};
use symbolon_credentials::address::{Address, Kind};
use symbolon_leases::lease::Lease;
use symbolon_leases::roles::RoleName;
use symbolon_leases::tls::{certificates_for, unverified_warning};
use symbolon_proxy::host::ReachRule;
use tokio::sync::mpsc::UnboundedSender;

use super::bindings::Binding;
use super::certificate::Certificate;
use super::files::TempFiles;
use crate::child::print_or_defer;

/// The special `NAME` in `--lease NAME=DATABASE/ROLE` that sets the variables that `psql` reads, such as `PGUSER`.
const LIBPQ: &str = "PG";

/// An argument of `--lease`, written as `NAME=DATABASE/ROLE`.
#[derive(Debug, Clone)]
pub(super) struct LeaseRequest {
    name: String,
    pub(super) role: RoleName,
}

impl FromStr for LeaseRequest {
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

/// Returns the prefix of the environment variables that hold the parts of a lease's credentials. If `name` is
/// `DATABASE_URL`, the prefix is `DATABASE_`.
fn variable_prefix(name: &str) -> String {
    match name {
        LIBPQ => LIBPQ.to_owned(),
        name => format!("{}_", name.strip_suffix("_URL").unwrap_or(name)),
    }
}

/// A lease, with the name of the variable through which the command gets it.
struct NamedLease {
    /// The name of the environment variable that holds the database URL with the lease's credentials.
    name: String,
    lease: Lease,
    /// The file with the certificates that the command should trust for this database.
    ca_file: Option<PathBuf>,
}

impl NamedLease {
    /// Returns the lease's variables. `DB` holds the URL, and `DB_USER` and others hold its parts. For `DATABASE_URL`,
    /// these are `DATABASE_USER` and so on.
    fn variables(&self) -> Vec<(String, OsString)> {
        let name = &self.name;
        let lease = &self.lease;
        let role = self.lease.record();
        let mut parts: Vec<(&str, OsString)> = vec![
            ("USER", lease.user().into()),
            ("PASSWORD", lease.password().expose().into()),
            ("HOST", role.address.host.clone().into()),
            ("PORT", role.address.port.to_string().into()),
            (
                if name == LIBPQ { "DATABASE" } else { "NAME" },
                role.address.name.clone().into(),
            ),
        ];
        let prefix = variable_prefix(name);
        // A role of an earlier build only requires TLS, and must not weaken what the user has set.
        let user_verifies = std::env::var(format!("{prefix}SSLMODE")).is_ok_and(|mode| mode.starts_with("verify"));
        if role.verification.is_some() || !user_verifies {
            parts.extend(role.ssl_mode().map(|mode| ("SSLMODE", mode.into())));
        }
        parts.extend(self.ca_file.iter().map(|file| ("SSLROOTCERT", file.into())));

        let url = OsStr::from_bytes(lease.url(self.ca_file.as_deref()).expose()).to_owned();
        let parts = parts
            .into_iter()
            .map(|(part, value)| (format!("{prefix}{part}"), value));
        parts.chain([(name.clone(), url)]).collect()
    }
}

/// The database leases that `symbolon run` holds for the command that it runs.
pub(super) struct Leases(Vec<NamedLease>);

impl Leases {
    /// Acquires all requested leases. If one fails, those already acquired are revoked. The run's `certificate`
    /// may replace the CAs against which PostgreSQL is verified.
    pub(super) async fn acquire(
        client: &Client,
        requests: &[LeaseRequest],
        purpose: &str,
        files: &mut TempFiles,
        certificate: Option<&Certificate>,
    ) -> Result<Self, Error> {
        if let Some(duplicate) = requests.iter().find(|candidate| {
            requests
                .iter()
                .filter(|other| variable_prefix(&other.name) == variable_prefix(&candidate.name))
                .count()
                > 1
        }) {
            return Err(usage(format!(
                "two leases would both set {}USER",
                variable_prefix(&duplicate.name)
            ))
            .next("give each lease a different name"));
        }
        let mut leases = Self(Vec::new());
        for request in requests {
            if let Err(error) = leases.add(client, request, purpose, files, certificate).await {
                leases.revoke().await;
                return Err(error);
            }
        }
        Ok(leases)
    }

    async fn add(
        &mut self,
        client: &Client,
        request: &LeaseRequest,
        purpose: &str,
        files: &mut TempFiles,
        certificate: Option<&Certificate>,
    ) -> Result<(), Error> {
        let mut lease = while_waiting("requesting an account", Lease::acquire(client, &request.role, purpose)).await?;
        let tls_warning = unverified_warning(&request.role, lease.record());
        for warning in lease.warnings().iter().chain(&tls_warning) {
            say(&format!("warning: {}", printable(warning)));
        }
        let role = lease.record();
        if certificate.is_some() && !role.address.tls {
            say(&format!(
                "warning: {} is reached without TLS, so it gets no certificate",
                request.role
            ));
        }
        let postgres_roots = certificate.and_then(Certificate::postgres_roots);
        let postgres_roots = postgres_roots.filter(|_| role.address.kind == Kind::Postgres);
        let ca_file = match (postgres_roots, &role.verification) {
            (Some(roots), Some(_)) => Ok(Some(roots)),
            (Some(_), None) => Err(usage(format!(
                "--cert=mutual needs verified TLS, which {} does not use",
                request.role
            ))
            .next("an operator can add its database with ?sslmode=verify-full, and then add the role again")),
            (None, Some(verification)) => certificates_for(verification)
                .and_then(|pem| files.write(&format!("{}-ca.pem", request.name), pem.as_bytes()))
                .inspect(|path| lease.maintain_ca_file(path.clone()))
                .map(Some),
            (None, None) => Ok(None),
        };
        // The lease is stored even after an error, so that the caller revokes it.
        self.0.push(NamedLease {
            name: request.name.clone(),
            lease,
            ca_file: ca_file.clone().unwrap_or_default(),
        });
        ca_file.map(drop)
    }

    /// Names the databases that a command under `--lock` cannot reach, because no rule in `reach` covers their host.
    pub(super) fn warn_of_blocked_hosts(&self, reach: &[ReachRule]) {
        for NamedLease { name, lease, .. } in &self.0 {
            let Address { host, port, .. } = &lease.record().address;
            if !host
                .parse()
                .is_ok_and(|host| reach.iter().any(|rule| rule.covers_host(&host)))
            {
                say(&printable(&format!(
                    "warning: --lock blocks the database of {name}; add --reach {host}:{port}"
                )));
            }
        }
    }

    pub(super) fn passwords(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|named| named.lease.password().expose().as_bytes())
    }

    pub(super) fn variables(&self) -> Vec<(String, OsString)> {
        self.0.iter().flat_map(NamedLease::variables).collect()
    }

    /// Renews each lease for as long as access is allowed. When access ends, revokes the lease and sends the path of
    /// its database role to `lost_roles`.
    pub(super) async fn keep_renewed(
        &mut self,
        permissions: Option<&Rights>,
        interval: Duration,
        lost_roles: Option<UnboundedSender<String>>,
    ) -> Infallible {
        let Some(permissions) = permissions else {
            pending::<Infallible>().await
        };
        let renew = async |NamedLease { name, lease, .. }: &mut NamedLease| {
            let reason = lease
                .keep_renewed(permissions.clone(), interval, |line| print_or_defer(&printable(line)))
                .await;
            print_or_defer(&printable(&format!(
                "symbolon ends the account in {name}: {}",
                reason.message
            )));
            if lost_roles.is_none() {
                print_or_defer("note: only with --restart does the command get a new account, once that is allowed");
            }
            while lease.revoke().await.is_err() {
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
            if let Some(lost_roles) = &lost_roles {
                // Nobody listens once the command restarts for another reason.
                let _ = lost_roles.send(lease.role().path());
            }
        };
        join_all(self.0.iter_mut().map(renew)).await;
        pending().await
    }

    /// Revokes all leases. A failure only prints a warning, and does not change the command's exit code.
    pub(super) async fn revoke(self) {
        // As an async closure, this crashes incremental builds with Rust 1.95.
        let revoke = |NamedLease { name, mut lease, .. }: NamedLease| async move {
            if let Err(error) = lease.revoke().await {
                say(&printable(&format!(
                    "warning: the account in {name} remains until its TTL expires: {}",
                    error.in_one_line()
                )));
            }
        };
        while_waiting("revoking the account", join_all(self.0.into_iter().map(revoke))).await;
    }
}
