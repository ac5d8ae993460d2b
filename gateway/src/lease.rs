//! The client side of a lease: how a program obtains, renews and revokes it.

use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use symbolon_accounts::lease::Id;
use symbolon_accounts::password::Password;
use symbolon_client::voucher::{Voucher, marked};
use symbolon_client::{Client, Code, Error, Rights};
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::limits::TEXT_BYTES_MAX;
use symbolon_wire::rights::RENEWAL_MARK;
use tokio::time::{Instant, sleep, timeout};

use crate::limits::{DEPENDENCY_TIMEOUT, TTL_S_MAX};
use crate::messages::{LeaseId, LeaseRequest, LeaseResponse, Login, RENEW_PATH, REVOKE_PATH};
use crate::request::Request;
use crate::roles::{Role, RoleName, parse};
use crate::{Tell, is_refusal, line};

/// The delay before the first renewal, which short-lived programs thereby avoid.
const FIRST_RENEWAL_DELAY: Duration = Duration::from_secs(1);
/// The delay between two attempts at a renewal.
const RENEWAL_RETRY_DELAY: Duration = Duration::from_secs(3);
/// The delays before each retry of a request for a new lease, in milliseconds. Gateways restart, and reject requests
/// when they are overloaded.
const RETRY_DELAYS_MS: [u64; 3] = [300, 1_000, 2_000];
/// The bytes of a purpose that are reserved for the marks of a renewal.
const MARKS_BYTES: usize = " [renewal] [lease 0123456789]".len();

/// A temporary database account. [`Self::keep`] renews it and [`Self::end`] revokes it. Otherwise it expires after its
/// TTL.
#[derive(Debug)]
pub struct Lease {
    client: Client,
    name: LeaseId,
    purpose: String,
    /// The role's record, from the same read as the voucher.
    role: Role,
    voucher: Voucher,
    user: String,
    password: Password,
    warnings: Vec<String>,
}

impl Lease {
    /// Obtains an account with the permissions of a role.
    ///
    /// # Errors
    /// Fails if the nodes deny access to the role, no gateway answers, or the database cannot create the account.
    pub async fn begin(client: &Client, role: &RoleName, purpose: &str) -> Result<Self, Error> {
        let name = LeaseId {
            role: role.clone(),
            id: Id::random(),
        };
        let (role, voucher) = vouch(client, &name, purpose).await?;
        let mut lease = Self {
            client: client.clone(),
            name,
            purpose: purpose.to_owned(),
            role,
            voucher,
            user: String::new(),
            password: Password::random(),
            warnings: Vec::new(),
        };
        let mut pauses = RETRY_DELAYS_MS.into_iter().map(Duration::from_millis);
        loop {
            let response = lease
                .ask::<LeaseResponse<Login>>(&lease.name.creation_path(), Some(&lease.password))
                .await;
            match (response, pauses.next()) {
                (Ok(granted), _) => {
                    return Ok(Self {
                        user: granted.data.username,
                        warnings: granted.warnings,
                        ..lease
                    });
                }
                // A gateway that hung may have left the account incomplete, or delayed us until the account expired.
                (Err(error), Some(_)) if error.code == Code::LeaseOver => lease.name.id = Id::random(),
                (Err(error), Some(pause)) if matches!(error.code, Code::NoGateway | Code::Overloaded) => {
                    sleep(with_jitter(pause)).await
                }
                (Err(error), _) => return Err(error),
            }
            (lease.role, lease.voucher) = vouch(client, &lease.name, purpose).await?;
        }
    }

    /// Returns the name of the lease's role.
    #[must_use]
    pub fn role(&self) -> &RoleName {
        &self.name.role
    }

    /// Returns the account's user name.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Returns the account's password.
    #[must_use]
    pub fn password(&self) -> &Password {
        &self.password
    }

    /// Returns the role's record, which says where the database is and how to verify it.
    #[must_use]
    pub fn record(&self) -> &Role {
        &self.role
    }

    /// Returns the gateway's warnings about this account.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the credentials and the address as a URL. `ca_file` holds the certificates that the program should trust.
    #[must_use]
    pub fn url(&self, ca_file: Option<&Path>) -> SecretBytes {
        self.role.url(&self.user, &self.password, ca_file)
    }

    /// Renews the lease after half of each TTL, and checks with the nodes, at least at the interval `every`, that
    /// access is still allowed. Returns the reason why the lease cannot continue. The caller must then revoke it.
    pub async fn keep(&mut self, mut rights: Rights, every: Duration, tell: Tell) -> Error {
        let mut renew_at = Instant::now() + FIRST_RENEWAL_DELAY;
        let mut has_failed = false;
        loop {
            rights
                .changed(with_jitter(every).min(renew_at.saturating_duration_since(Instant::now())))
                .await;
            if let Err(denial) = self.refresh_voucher().await {
                return denial;
            }
            if Instant::now() < renew_at {
                continue;
            }
            let renewed = self.renew().await;
            let role = self.role();
            match &renewed {
                Err(error) if error.code == Code::LeaseOver => return error.clone(),
                Err(error) if !has_failed => tell(&format!(
                    "warning: the lease of {role} is not renewed yet: {}",
                    line(error)
                )),
                Ok(_) if has_failed => tell(&format!("the lease of {role} is renewed")),
                _ => {}
            }
            has_failed = renewed.is_err();
            renew_at = Instant::now() + with_jitter(RENEWAL_RETRY_DELAY.max(renewed.unwrap_or_default() / 2));
        }
    }

    /// Renews the lease once, with the latest voucher. Returns the new TTL.
    ///
    /// # Errors
    /// Fails with [`Code::LeaseOver`] if the lease is over. After any other error, a retry may succeed.
    pub async fn renew(&self) -> Result<Duration, Error> {
        let granted: LeaseResponse<()> = self.ask(RENEW_PATH, None).await?;
        Ok(Duration::from_secs(granted.lease_duration.min(TTL_S_MAX)))
    }

    /// Gets a new voucher. While the nodes do not answer, the previous voucher is kept.
    async fn refresh_voucher(&mut self) -> Result<(), Error> {
        let purpose_len = self.purpose.floor_char_boundary(TEXT_BYTES_MAX - MARKS_BYTES);
        let purpose = marked(self.purpose.get(..purpose_len).unwrap_or_default(), RENEWAL_MARK);
        match timeout(DEPENDENCY_TIMEOUT, vouch(&self.client, &self.name, &purpose)).await {
            Ok(Ok(read)) => (self.role, self.voucher) = read,
            Ok(Err(error)) if is_refusal(&error) => return Err(error),
            Ok(Err(_)) | Err(_) => {}
        }
        Ok(())
    }

    /// Revokes the lease: locks the account and terminates its sessions.
    ///
    /// # Errors
    /// Fails if no gateway has revoked it. The lease then expires after its TTL.
    pub async fn end(&mut self) -> Result<(), Error> {
        match self.ask(REVOKE_PATH, None).await {
            // Gateways or nodes may have changed since the last read.
            Err(error)
                if matches!(error.code, Code::NoGateway | Code::BadSignature)
                    && self.refresh_voucher().await.is_ok() =>
            {
                self.ask(REVOKE_PATH, None).await
            }
            result => result,
        }
    }

    async fn ask<T: DeserializeOwned>(&self, path: &str, password: Option<&Password>) -> Result<T, Error> {
        let request = Request {
            method: "PUT",
            path,
            voucher: Some(&self.voucher),
            body: LeaseRequest {
                lease_id: self.name.clone(),
                password,
            },
        };
        request.send_to_any(self.client.identity(), &self.role.gateways).await
    }
}

async fn vouch(client: &Client, name: &LeaseId, purpose: &str) -> Result<(Role, Voucher), Error> {
    let (role, path) = (&name.role, name.role.path());
    let (opened, voucher) = client
        .vouch(&path, purpose, &name.mark())
        .await
        .map_err(|error| match error.code {
            Code::NotFound => Error::new(Code::NotFound, format!("there is no role {role}")).next(format!(
                "symbolon lease roles; an operator makes one with: symbolon lease add {role} --like ACCOUNT"
            )),
            Code::Denied => error.next(format!(
                "an operator can permit it: symbolon allow WHO --read {path} --expires 90d"
            )),
            _ => error,
        })?;
    Ok((parse(&path, &opened)?, voucher))
}

/// Shortens a duration by a random amount, so that programs that started together drift apart.
fn with_jitter(time: Duration) -> Duration {
    time.mul_f64(rand::random_range(0.75..0.95))
}
