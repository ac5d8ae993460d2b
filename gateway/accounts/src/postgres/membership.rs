//! Manages the role memberships of the managing account.
//!
//! `pg_hba.conf` and RDS choose the authentication method by group, even through indirect membership. A member of every
//! login would therefore be locked out as soon as any of them joins a group such as `rds_iam`. So the managing account
//! joins only the accounts that it rotates or uses for leases, when they are added.
//!
//! Up to PostgreSQL 15, `CREATEROLE` lets it join without help. From 16 on, only a member with the admin option can let it in, and
//! the admin's password is not stored. A second account, the *grantor*, holds that option for all ordinary logins. It is used
//! only to join, so if it is locked out, rotations and leases continue.

use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::error::SqlState;

use super::Postgres;
use crate::AccountError;
use crate::lease::is_lease;
use crate::password::Password;

/// The first PostgreSQL version in which granting a role needs the admin option, and `CREATEROLE` alone is not enough.
const FIRST_VERSION_REQUIRING_ADMIN_OPTION: i32 = 160_000;
const GRANTOR_PREFIX: &str = "grantor_of_";
/// The SQL condition that selects the roles in `pg_roles` that can log in and have no administrative attributes.
/// Symbolon's own account may make itself a member of these automatically.
const ORDINARY_LOGIN: &str = "rolcanlogin AND NOT (rolsuper OR rolcreaterole OR rolreplication OR rolbypassrls)";

impl Postgres {
    async fn needs_grantor(&self) -> Result<bool, AccountError> {
        let rows = self.rows("SELECT current_setting('server_version_num')::int").await?;
        Ok(rows
            .iter()
            .any(|row| row.get::<_, i32>(0) >= FIRST_VERSION_REQUIRING_ADMIN_OPTION))
    }

    /// Makes sure that Symbolon's own database account, `manager`, can later become a member of other accounts. This
    /// covers the login roles that have no administrative attributes. Returns the names of the roles that `manager` can
    /// join. The session must belong to an administrator.
    pub(super) async fn make_logins_joinable(
        &mut self,
        manager: &str,
        password: &Password,
    ) -> Result<Vec<String>, AccountError> {
        let grantor = format!("{GRANTOR_PREFIX}{manager}");
        let needs_grantor = self.needs_grantor().await?;
        if needs_grantor {
            self.set_up_login(&grantor, "", password, manager).await?;
        }
        let query = format!(
            "SELECT rolname, pg_has_role({}, oid, 'MEMBER WITH ADMIN OPTION') FROM pg_roles WHERE {ORDINARY_LOGIN} ORDER BY 1",
            escape_literal(manager)
        );
        let mut accounts = Vec::new();
        for row in self.rows(&query).await? {
            let (account, is_joined): (String, bool) = (row.get(0), row.get(1));
            if is_lease(&account) || account.starts_with(GRANTOR_PREFIX) {
                continue;
            }
            let grant = format!(
                "GRANT {} TO {} WITH ADMIN TRUE, INHERIT FALSE, SET FALSE",
                escape_identifier(&account),
                escape_identifier(&grantor)
            );
            // If this admin may not grant it, somebody else manages this account.
            if !needs_grantor || self.run_unless(&SqlState::INSUFFICIENT_PRIVILEGE, &grant).await? || is_joined {
                accounts.push(account);
            }
        }
        Ok(accounts)
    }

    /// Makes Symbolon's own account a member of the login role `account`, with the admin option. Returns false if only
    /// an admin can grant the membership. The session must be logged in as Symbolon's account, and `account` must have
    /// no administrative attributes.
    pub(super) async fn join_role(&self, account: &str) -> Result<bool, AccountError> {
        let query = format!(
            "SELECT FROM pg_roles WHERE rolname = {} AND {ORDINARY_LOGIN}",
            escape_literal(account)
        );
        if self.rows(&query).await?.is_empty() {
            return Ok(false);
        }
        let grantor = match self.needs_grantor().await? {
            true => {
                match Self::log_in_hardened(&self.address, &format!("{GRANTOR_PREFIX}{}", self.user), &self.password)
                    .await
                {
                    Ok(session) => Some(session),
                    Err(error) if error.is_unreachable() => return Err(error),
                    // An earlier build created no grantor, or the server does not let it in.
                    Err(_) => return Ok(false),
                }
            }
            false => None,
        };
        let session = grantor.as_ref().unwrap_or(self);
        let role = escape_identifier(account);
        let manager = escape_identifier(&self.user);
        let grant = format!("GRANT {role} TO {manager} WITH ADMIN OPTION");
        if !session.run_unless(&SqlState::INSUFFICIENT_PRIVILEGE, &grant).await? {
            return Ok(false);
        }

        let Err(login_error) = Self::log_in(&self.address, &self.user, &self.password).await else {
            return Ok(true);
        };
        session.run(&format!("REVOKE {role} FROM {manager}")).await?;
        Err(login_error.because(format!(
            "this happens once {} is a member of {account}, so the membership was revoked",
            self.user
        )))
    }

    /// Removes `manager`, Symbolon's own database account, from the login roles that it neither rotates nor uses as
    /// templates for leases. Returns the names of those roles. The session must be an admin's.
    pub(super) async fn leave_unused_logins(
        &self,
        manager: &str,
        lease_templates: &[String],
    ) -> Result<Vec<String>, AccountError> {
        let query = format!(
            "SELECT r.rolname, pg_get_userbyid(m.grantor) FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.roleid \
             WHERE m.member = to_regrole({}) AND {ORDINARY_LOGIN} AND NOT EXISTS (\
               SELECT FROM pg_roles twin WHERE twin.rolname IN (r.rolname, r.rolname || '_2') \
               AND shobj_description(twin.oid, 'pg_authid') LIKE 'takes turns with %') \
             ORDER BY 1",
            escape_literal(&escape_identifier(manager))
        );
        let tracks_grantors = self.needs_grantor().await?;
        let mut revoked_roles = Vec::new();
        for row in self.rows(&query).await? {
            let account: String = row.get(0);
            if is_lease(&account) || lease_templates.contains(&account) {
                continue;
            }
            let mut revoke = format!(
                "REVOKE {} FROM {}",
                escape_identifier(&account),
                escape_identifier(manager)
            );
            if tracks_grantors {
                revoke += &format!(" GRANTED BY {}", escape_identifier(row.get(1)));
            }
            // Another admin has granted it, or the last leases of a removed role still depend on it.
            let tolerated = [
                SqlState::INSUFFICIENT_PRIVILEGE,
                SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
            ];
            if self.run_unless_any(&tolerated, &revoke).await? {
                revoked_roles.push(account);
            }
        }
        Ok(revoked_roles)
    }
}
