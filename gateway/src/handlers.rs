//! Handles the requests that create, renew, revoke and list leases, and checks their authorization.

use std::sync::Arc;

use symbolon_accounts::lease::{CreatedLease, Holder, NewLease};
use symbolon_accounts::password::Password;
use symbolon_client::voucher::{Vouched, Voucher};
use symbolon_client::{Code, Error};
use symbolon_leases::messages::{AccountName, LIST_MARK, LeaseId, LeaseListing, LeaseResponse};
use symbolon_leases::roles::{Role, RoleName, database_leases_path, parse_record};
use tokio::time::{Instant, timeout};

use crate::daemon::Gateway;
use crate::database::ServedDatabase;
use crate::error_line;
use crate::limits::{
    DATABASE_TIMEOUT, DEPENDENCY_TIMEOUT, INITIAL_TTL_S, OUTAGE_GRACE_S, TTL_S_MAX, TTL_S_MIN, VOUCHER_AGE_S_MAX,
};
use crate::records::from_account_error;

/// The allowed length of a lease's password. The program that requests the lease chooses the password, and must not
/// open the account to others with a weak one.
const PASSWORD_LENGTH: std::ops::RangeInclusive<usize> = 32..=128;

impl Gateway {
    /// Creates a lease's account with the password that the requesting program chose. `token` must be a recent voucher:
    /// the nodes' proof that the caller may use the requested lease role.
    pub(crate) async fn create_lease(
        &self,
        token: &str,
        lease_id: LeaseId,
        password: &Password,
    ) -> Result<LeaseResponse<AccountName>, Error> {
        let grant = self.verify_voucher(token, &lease_id.role.path(), &lease_id.voucher_tag())?;
        let text = password.expose();
        if !PASSWORD_LENGTH.contains(&text.len())
            || !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        {
            return Err(Error::new(
                Code::Malformed,
                "a password must have 32 to 128 letters, digits and hyphens",
            ));
        }

        let database = self.served_database(&lease_id.role.database)?;
        let role = self.read_role(&lease_id.role).await?;
        self.sync_clock().await;
        let deadline = Instant::now() + DATABASE_TIMEOUT;
        check_voucher_age(self.voucher_age_s(&grant))?;
        let new_lease = NewLease {
            id: &lease_id.id,
            holder: &lease_holder(&grant, &lease_id.role),
            like: &role.like,
            password,
            ttl_s: role.for_s.min(INITIAL_TTL_S),
            now_s: self.now_ms() / 1000,
            options: role.options(),
        };
        let result = database
            .run_queued(deadline, &new_lease, |session, new_lease| {
                Box::pin(session.create(new_lease))
            })
            .await;

        // Record any problem with the role, so that operators see it.
        let problem = match &result {
            Ok(CreatedLease {
                missing_privileges: missing,
                ..
            }) => missing.first().map(|first_error| {
                let count = missing.len();
                let first_message = error_line(&from_account_error(first_error.clone()));
                format!(
                    "creates leases of {} without {count} of its privileges: {first_message}",
                    lease_id.role
                )
            }),
            // Other errors are about this request or the whole database, and not about the role.
            Err(error) if error.code != Code::Local => return Err(error.clone()),
            Err(error) => Some(format!(
                "cannot create leases of {}: {}",
                lease_id.role,
                error_line(error)
            )),
        };
        let mut report = database.report.lock();
        report.record_role_problem(&lease_id.role.role, problem.clone());
        let account = result?.account;
        report.leases_created += 1;
        Ok(LeaseResponse {
            lease_id,
            lease_duration: account.remaining_s(),
            data: AccountName { username: account.name },
            warnings: problem.iter().map(|problem| format!("the gateway {problem}")).collect(),
        })
    }

    /// Extends a lease by the TTL that its lease role sets. `token` is a voucher: the nodes' proof that the caller may
    /// use that role. While the cluster does not answer, the last known TTL is used for a limited time.
    pub(crate) async fn renew(&self, token: &str, lease_id: LeaseId) -> Result<LeaseResponse<()>, Error> {
        let grant = self.verify_voucher(token, &lease_id.role.path(), &lease_id.voucher_tag())?;
        let database = self.served_database(&lease_id.role.database)?;
        let ttl_s = match self.read_role(&lease_id.role).await {
            Ok(role) => {
                self.sync_clock().await;
                check_voucher_age(self.voucher_age_s(&grant)).map(|()| role.for_s)?
            }
            Err(error) if !error.is_outage() => {
                // A later outage must not bring back a role that was removed or cannot be read.
                self.role_ttls.lock().remove(&lease_id.role);
                return Err(error);
            }
            // During an outage, the program cannot get a new voucher either.
            Err(error) => {
                let last_ttl_s = self.role_ttls.lock().get(&lease_id.role).copied();
                last_ttl_s
                    .and_then(|ttl_s| ttl_during_outage(ttl_s, self.voucher_age_s(&grant)))
                    .ok_or(error)?
            }
        };

        let arguments = (&lease_id.id, lease_holder(&grant, &lease_id.role));
        let deadline = Instant::now() + DATABASE_TIMEOUT;
        let lease_duration = database
            .run_queued(deadline, &arguments, |session, (id, holder)| {
                Box::pin(session.renew(id, holder, ttl_s))
            })
            .await?;
        Ok(LeaseResponse {
            lease_id,
            lease_duration,
            data: (),
            warnings: Vec::new(),
        })
    }

    pub(crate) async fn revoke(&self, token: &str, lease_id: &LeaseId) -> Result<(), Error> {
        let database = &lease_id.role.database;
        let holder = match self.verify_voucher(token, &lease_id.role.path(), &lease_id.voucher_tag()) {
            // A voucher of any age is accepted here, because the holder may have lost access.
            Ok(grant) => Some(lease_holder(&grant, &lease_id.role)),
            Err(_) => self
                .authorize_operator(token, database, &lease_id.revocation_mark())
                .map(|()| None)?,
        };
        let served = self.served_database(database)?;
        let arguments = (&lease_id.id, holder);
        let deadline = Instant::now() + DATABASE_TIMEOUT;
        served
            .run_queued(deadline, &arguments, |session, (id, holder)| {
                Box::pin(session.revoke(id, holder.as_ref()))
            })
            .await
    }

    pub(crate) async fn list(&self, token: &str, database: &str) -> Result<LeaseListing, Error> {
        self.authorize_operator(token, database, LIST_MARK)?;
        let served = self.served_database(database)?;
        let accounts = served
            .run_queued(Instant::now() + DEPENDENCY_TIMEOUT, &(), |session, ()| {
                Box::pin(session.list())
            })
            .await;
        let mut report = served.report.lock();
        report.record_listing(accounts);
        Ok(report.listing())
    }

    /// Verifies that `token` is a voucher, the nodes' proof that a principal may read the secret at `path`. It must
    /// carry the tag `mark`, which binds it to one use, such as one lease. The caller must check its age.
    fn verify_voucher(&self, token: &str, path: &str, mark: &str) -> Result<Vouched, Error> {
        let result = Voucher::parse(token).and_then(|voucher| self.cluster.client.check(&voucher, path, mark));
        result.map_err(|error| voucher_rejected_error(&error.to_string()))
    }

    /// Checks that the caller may list and revoke the leases of `database`. `token` must be a recent voucher for that
    /// permission. The voucher must carry the tag `mark`, which binds it to this request.
    fn authorize_operator(&self, token: &str, database: &str, mark: &str) -> Result<(), Error> {
        let grant = self.verify_voucher(token, &database_leases_path(database), mark)?;
        check_voucher_age(self.voucher_age_s(&grant))
    }

    fn voucher_age_s(&self, grant: &Vouched) -> u64 {
        self.now_ms().saturating_sub(grant.at_ms).div_ceil(1000)
    }

    fn served_database(&self, database: &str) -> Result<Arc<ServedDatabase>, Error> {
        let served = self
            .databases
            .lock()
            .get(database)
            .map(|(served, _)| Arc::clone(served));
        served.ok_or_else(|| {
            Error::new(
                Code::NoGateway,
                format!("{} does not serve {database}", self.contact.name),
            )
            .next(format!(
                "symbolon database add {database} … --gateway {}",
                self.contact.name
            ))
        })
    }

    /// Reads the latest settings of the lease role `name` from the cluster, regardless of which version the requesting
    /// program has read.
    async fn read_role(&self, name: &RoleName) -> Result<Role, Error> {
        let path = name.path();
        let timed_out =
            |_| Error::new(Code::NoQuorum, "the cluster does not answer the gateway").next("symbolon status");
        let opened = timeout(DEPENDENCY_TIMEOUT, self.cluster.client.get(&path, None, "gateway"))
            .await
            .map_err(timed_out)??;
        let mut role: Role = parse_record(&path, &opened)?;
        role.for_s = role.for_s.clamp(TTL_S_MIN, TTL_S_MAX);
        self.role_ttls.lock().insert(name.clone(), role.for_s);
        Ok(role)
    }
}

fn lease_holder(grant: &Vouched, role: &RoleName) -> Holder {
    Holder {
        principal: hex::encode(&grant.principal),
        key: short_fingerprint(&grant.key),
        role: role.role.clone(),
        name: grant.name.clone(),
    }
}

/// Shortens a key fingerprint to the form that is stored with accounts. It only has to distinguish the keys of one
/// principal.
pub(crate) fn short_fingerprint(fingerprint: &[u8]) -> String {
    hex::encode(fingerprint.get(..8).unwrap_or(fingerprint))
}

fn voucher_rejected_error(reason: &str) -> Error {
    Error::new(Code::BadSignature, "the gateway rejected the proof of this permission")
        .because(reason)
        .next("run the command again; if it fails again: symbolon doctor")
}

fn check_voucher_age(age_s: u64) -> Result<(), Error> {
    let is_fresh = age_s <= VOUCHER_AGE_S_MAX;
    #[cfg(feature = "sabotage")]
    let is_fresh = is_fresh || symbolon_sabotage::Bug::VoucherOfAnyAge.on();
    match is_fresh {
        true => Ok(()),
        false => Err(voucher_rejected_error(&format!(
            "it is {age_s} s old, and is valid for only {VOUCHER_AGE_S_MAX} s"
        ))),
    }
}

/// Returns the TTL, in seconds, for a lease that is renewed while the cluster does not answer. Such renewals are
/// allowed only for a grace period after the lease's latest voucher, whose age is `age_s`. The TTL is `ttl_s`, but at
/// most the rest of that period. Returns `None` if the period has passed.
fn ttl_during_outage(ttl_s: u64, age_s: u64) -> Option<u64> {
    Some(ttl_s.min(OUTAGE_GRACE_S.checked_sub(age_s)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voucher_counts_for_a_minute() {
        check_voucher_age(60).unwrap();
        assert_eq!(check_voucher_age(61).unwrap_err().code, Code::BadSignature);
    }

    #[test]
    fn without_the_cluster_no_term_ends_later_than_an_hour_after_its_voucher() {
        assert_eq!(
            [100, 3_000, 3_601].map(|age_s| ttl_during_outage(900, age_s)),
            [Some(900), Some(600), None]
        );
    }

    #[test]
    fn only_missing_nodes_count_as_an_outage() {
        let counts_as_outage = |code| Error::new(code, "").is_outage();
        assert!(counts_as_outage(Code::NoQuorum) && counts_as_outage(Code::Unreachable));
        let others = [
            Code::Local,
            Code::Internal,
            Code::NodeAtFault,
            Code::AuthorAtFault,
            Code::Diverged,
            Code::Denied,
        ];
        assert!(!others.into_iter().any(counts_as_outage));
    }

    #[test]
    fn seeded_bugs_are_found() {
        symbolon_sabotage::caught_in(file!());
    }
}
