//! The client side of a lease: how a program obtains, renews and revokes it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use symbolon_client::renewal::{Outcome, RETRY_PAUSE, Renewal, Schedule};
use symbolon_client::voucher::{Voucher, marked};
use symbolon_client::{Client, Code, Error, Moment, Rights};
use symbolon_credentials::lease::Id;
use symbolon_credentials::password::Password;
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::limits::TEXT_BYTES_MAX;
use symbolon_wire::rights::RENEWAL_MARK;
use tokio::time::{sleep, timeout};

use crate::error_line;
use crate::limits::{DEPENDENCY_TIMEOUT, TTL_S_MAX};
use crate::messages::{AccountName, LeaseId, LeaseRequest, LeaseResponse, RENEW_PATH, REVOKE_PATH};
use crate::request::Request;
use crate::roles::{Role, RoleName, parse_record};
use crate::tls::{CaFile, follow_cluster_ca};

/// The delay before the first renewal. A program that exits sooner needs no renewal at all.
const FIRST_RENEWAL_DELAY: Duration = Duration::from_secs(1);
/// The delays before each retry of a request for a new lease, in milliseconds. Gateways restart, and reject requests
/// when they are overloaded.
const RETRY_DELAYS_MS: [u64; 3] = [300, 1_000, 2_000];
/// The number of bytes that a renewal appends as tags to the purpose text, which the audit log records for a read. The
/// caller's own text must leave this much room.
const PURPOSE_TAGS_BYTES: usize = " [renewal] [lease 0123456789]".len();

/// A temporary database account. [`Self::keep_renewed`] renews it and [`Self::revoke`] revokes it. Otherwise it expires
/// after its TTL.
#[derive(Debug)]
pub struct Lease {
    client: Client,
    lease_id: LeaseId,
    purpose: String,
    /// The settings of the database role that was leased. The nodes returned them together with the latest voucher.
    role: Role,
    voucher: Voucher,
    user: String,
    password: Password,
    warnings: Vec<String>,
    ca_file: Option<CaFile>,
    outlasts_gateways: bool,
}

impl Lease {
    /// Asks a gateway to create a database account with the permissions of `role`.
    ///
    /// # Errors
    /// Fails if the nodes deny access to the role, no gateway answers, or the database cannot create the account.
    pub async fn acquire(client: &Client, role: &RoleName, purpose: &str) -> Result<Self, Error> {
        let lease_id = LeaseId {
            role: role.clone(),
            id: Id::random(),
        };
        let (role, voucher) = read_current_role(client, &lease_id, purpose).await?;
        let mut lease = Self {
            client: client.clone(),
            lease_id,
            purpose: purpose.to_owned(),
            role,
            voucher,
            user: String::new(),
            password: Password::random(),
            warnings: Vec::new(),
            ca_file: None,
            outlasts_gateways: true,
        };

        let mut pauses = RETRY_DELAYS_MS.into_iter().map(Duration::from_millis);
        loop {
            let response = lease
                .send_request::<LeaseResponse<AccountName>>(&lease.lease_id.creation_path(), Some(&lease.password))
                .await;
            match (response, pauses.next()) {
                (Ok(response), _) => {
                    return Ok(Self {
                        user: response.data.username,
                        warnings: response.warnings,
                        ..lease
                    });
                }
                // A gateway that hung may have left the account incomplete, or delayed us until the account expired.
                (Err(error), Some(_)) if error.code == Code::LeaseOver => lease.lease_id.id = Id::random(),
                (Err(error), Some(pause)) if matches!(error.code, Code::NoGateway | Code::Overloaded) => {
                    sleep(with_jitter(pause)).await
                }
                (Err(error), _) => return Err(error),
            }
            (lease.role, lease.voucher) = read_current_role(client, &lease.lease_id, purpose).await?;
        }
    }

    /// Returns the name of the lease's role.
    #[must_use]
    pub fn role(&self) -> &RoleName {
        &self.lease_id.role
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

    /// Returns the settings of the lease's role, which say where the database is and how to verify its certificate.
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

    /// Makes [`Self::keep_renewed`] maintain the file at `path`, to which the caller has just written the role's CA
    /// certificates.
    pub fn maintain_ca_file(&mut self, path: PathBuf) {
        self.ca_file = self.role.verification.clone().map(|written| CaFile { path, written });
    }

    /// Makes [`Self::keep_renewed`] return after the TTL even if no gateway answers. By default it keeps waiting, because
    /// open sessions still work, and a restarted program would get no lease.
    pub fn end_with_ttl(&mut self) {
        self.outlasts_gateways = false;
    }

    async fn update_ca_file(&mut self) -> Result<(), Error> {
        let Some((file, verification)) = self.ca_file.as_mut().zip(self.role.verification.as_mut()) else {
            return Ok(());
        };
        let result = timeout(DEPENDENCY_TIMEOUT, follow_cluster_ca(&self.client, verification)).await;
        result.map_err(|_| Error::new(Code::Timeout, "no node answers"))??;
        file.update(verification)
    }

    /// Keeps the lease alive by renewing it after half of each TTL, and checks with the nodes at least every
    /// `check_interval` that access is still allowed. Returns only when the lease cannot continue, with the reason. The
    /// caller must then revoke it.
    pub async fn keep_renewed(&mut self, rights: Rights, check_interval: Duration, log: impl Fn(&str)) -> Error {
        let mut checks = Renewal::new(rights, Schedule::every(check_interval));
        let (mut last_attempt, mut delay) = (Moment::now(), FIRST_RENEWAL_DELAY);
        let (mut last_renewal, mut ttl) = (last_attempt, Duration::from_secs(self.role.for_s));
        let (mut has_failed, mut has_stale_file) = (false, false);
        loop {
            checks.set_pause(with_jitter(check_interval).min(delay.saturating_sub(last_attempt.age())));
            let has_new_voucher = match checks.next(self.refresh_voucher()).await {
                Outcome::Renewed(()) => true,
                // Advising `symbolon allow` here could remove the need for an approval that has just ended.
                Outcome::Denied(denial) if lacks_permit(&denial) => {
                    return denial.next("get a new lease, which also requests any approval that it needs");
                }
                Outcome::Denied(denial) => return denial,
                // The gateway decides how long the previous voucher counts.
                Outcome::Failed(_) | Outcome::Lapsed(_) => false,
            };
            if has_new_voucher {
                let result = self.update_ca_file().await;
                if let (Err(error), false) = (&result, has_stale_file) {
                    log(&format!(
                        "warning: cannot update the CA file of {}: {}",
                        self.role(),
                        error_line(error)
                    ));
                }
                has_stale_file = result.is_err();
            }
            if last_attempt.age() < delay {
                continue;
            }
            let result = self.renew().await;
            let role = self.role();
            let is_final = |error: &Error| match error.code {
                Code::NoGateway => !self.outlasts_gateways,
                // A gateway rejects an old voucher before it looks at the account, which it has locked by now.
                _ => !has_new_voucher,
            };
            match &result {
                Err(error) if error.code == Code::LeaseOver => return error.clone(),
                Err(error) if is_final(error) && last_renewal.age() > ttl => {
                    let expiry = Error::new(Code::LeaseOver, "the lease could not be renewed within its TTL");
                    return expiry.because(error_line(error)).next("get a new one");
                }
                Err(error) if !has_failed => log(&format!(
                    "warning: cannot renew the lease of {role} yet: {}",
                    error_line(error)
                )),
                Ok(_) if has_failed => log(&format!("renewed the lease of {role}")),
                _ => {}
            }
            has_failed = result.is_err();
            last_attempt = Moment::now();
            if let Ok(new_ttl) = result {
                (last_renewal, ttl) = (last_attempt, new_ttl);
            }
            delay = with_jitter(RETRY_PAUSE.max(result.unwrap_or_default() / 2));
        }
    }

    /// Renews the lease once, and returns the new TTL. It sends the latest voucher, the nodes' proof that this client
    /// may use the lease's role.
    ///
    /// # Errors
    /// Fails with [`Code::LeaseOver`] if the lease is over. After any other error, a retry may succeed.
    pub async fn renew(&self) -> Result<Duration, Error> {
        let response: LeaseResponse<()> = self.send_request(RENEW_PATH, None).await?;
        Ok(Duration::from_secs(response.lease_duration.min(TTL_S_MAX)))
    }

    /// Gets a new voucher, the nodes' proof that this client may use the role. After a failure, the previous voucher is
    /// kept.
    async fn refresh_voucher(&mut self) -> Result<(), Error> {
        let purpose_len = self.purpose.floor_char_boundary(TEXT_BYTES_MAX - PURPOSE_TAGS_BYTES);
        let purpose = marked(self.purpose.get(..purpose_len).unwrap_or_default(), RENEWAL_MARK);
        let request = read_role_with_voucher(&self.client, &self.lease_id, &purpose);
        let response = timeout(DEPENDENCY_TIMEOUT, request).await;
        (self.role, self.voucher) = response.map_err(|_| Error::new(Code::Timeout, "no node answers"))??;
        Ok(())
    }

    /// Revokes the lease: locks the account and terminates its sessions.
    ///
    /// # Errors
    /// Fails if no gateway has revoked it. The lease then expires after its TTL.
    pub async fn revoke(&mut self) -> Result<(), Error> {
        match self.send_request(REVOKE_PATH, None).await {
            // Gateways or nodes may have changed since the last read.
            Err(error)
                if matches!(error.code, Code::NoGateway | Code::BadSignature)
                    && !self.refresh_voucher().await.is_err_and(|error| error.is_denial()) =>
            {
                self.send_request(REVOKE_PATH, None).await
            }
            result => result,
        }
    }

    async fn send_request<T: DeserializeOwned>(&self, path: &str, password: Option<&Password>) -> Result<T, Error> {
        let request = Request {
            method: "PUT",
            path,
            voucher: Some(&self.voucher),
            body: LeaseRequest {
                lease_id: self.lease_id.clone(),
                password,
            },
        };
        request.send_to_any(self.client.identity(), &self.role.gateways).await
    }
}

/// Like [`read_role_with_voucher`], but the role has the current roots of the cluster's CA.
async fn read_current_role(client: &Client, lease_id: &LeaseId, purpose: &str) -> Result<(Role, Voucher), Error> {
    let (mut role, voucher) = read_role_with_voucher(client, lease_id, purpose).await?;
    if let Some(verification) = &mut role.verification {
        follow_cluster_ca(client, verification).await?;
    }
    Ok((role, voucher))
}

async fn read_role_with_voucher(client: &Client, lease_id: &LeaseId, purpose: &str) -> Result<(Role, Voucher), Error> {
    let (role, path) = (&lease_id.role, lease_id.role.path());
    let (opened, voucher) = client
        .vouch(&path, purpose, &lease_id.voucher_tag())
        .await
        .map_err(|error| match error.code {
            Code::NotFound => Error::new(Code::NotFound, format!("there is no role {role}")).next(format!(
                "symbolon lease roles; an operator can create one with: symbolon lease add {role} --like ACCOUNT"
            )),
            _ if lacks_permit(&error) => error.next(format!(
                "an operator can grant access: symbolon allow WHO --read {path} --expires 90d"
            )),
            _ => error,
        })?;
    Ok((parse_record(&path, &opened)?, voucher))
}

/// Returns whether `error` is a denial whose advice, if it has any, is to permit the access. A suspension has its own.
fn lacks_permit(error: &Error) -> bool {
    error.code == Code::Denied
        && error
            .next
            .as_ref()
            .is_none_or(|next| next.starts_with("an operator can"))
}

/// Shortens a duration by a random amount, so that programs that started together drift apart.
fn with_jitter(time: Duration) -> Duration {
    time.mul_f64(rand::random_range(0.75..0.95))
}
