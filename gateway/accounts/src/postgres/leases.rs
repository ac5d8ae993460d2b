//! Leases on PostgreSQL. The expiry time is the role's `VALID UNTIL`, and the other metadata is the role's comment.

use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;

use super::Postgres;
use crate::AccountError;
use crate::address::Address;
use crate::lease::{Account, Id, LeaseMetadata, Leases, NewLease, missing_account_error};

#[async_trait]
impl Leases for Postgres {
    async fn prepare(&mut self) -> Result<(), AccountError> {
        // The second line undoes what the owner of the database may have set for all sessions.
        self.run(
            "SET idle_session_timeout = '60s'; SET lock_timeout = '300ms'; SET jit = off; \
             SET ROLE NONE; SET default_transaction_read_only = off; SET statement_timeout = 0",
        )
        .await
    }

    async fn has_admin_rights(&mut self, account: &str) -> Result<bool, AccountError> {
        // An account that can run programs or write files as the server can become a superuser.
        let query = format!(
            "SELECT FROM pg_roles a WHERE (a.rolsuper OR a.rolcreaterole \
             OR a.rolname IN ('pg_execute_server_program', 'pg_write_server_files')) \
             AND pg_has_role(to_regrole({}), a.oid, 'MEMBER') LIMIT 1",
            escape_literal(&escape_identifier(account))
        );
        Ok(!self.rows(&query).await?.is_empty())
    }

    async fn check_leasable(&mut self, template: &str) -> Result<Vec<String>, AccountError> {
        let query = format!(
            "SELECT pg_has_role(oid, 'MEMBER WITH ADMIN OPTION'), rolcanlogin, rolreplication FROM pg_roles WHERE rolname = {}",
            escape_literal(template)
        );
        let row = self
            .rows(&query)
            .await?
            .pop()
            .ok_or_else(|| missing_account_error(&self.address, template))?;
        let quoted = escape_identifier(template);
        if !row.get::<_, bool>(0) && !self.join_role(template).await? {
            let message = format!("{} may not grant the privileges of {template}", self.user);
            return Err(AccountError::new(
                message,
                format!("as an admin: GRANT {quoted} TO {} WITH ADMIN OPTION", self.user),
            ));
        }
        let login_warning = row.get::<_, bool>(1).then(|| {
            format!(
                "{template} can log in, and PostgreSQL lets its leases change its password. Once no program needs that login: \
                 ALTER ROLE {quoted} NOLOGIN"
            )
        });
        let replication_warning = row.get::<_, bool>(2).then(|| {
            format!("{template} has REPLICATION, which PostgreSQL does not pass on, so its leases cannot replicate")
        });
        Ok(login_warning.into_iter().chain(replication_warning).collect())
    }

    async fn leases(&mut self, id: Option<&Id>) -> Result<(u64, Vec<Account>), AccountError> {
        let condition = match id {
            Some(id) => format!("rolname = {}", escape_literal(&id.account_name(&self.user))),
            None => format!("starts_with(rolname, {})", escape_literal(&self.user)),
        };
        // The query returns at least one row, for the server's time.
        let query = format!(
            "SELECT floor(extract(epoch FROM now()))::int8, rolname, rolcanlogin, shobj_description(r.oid, 'pg_authid'), \
             CASE WHEN isfinite(rolvaliduntil) THEN extract(epoch FROM rolvaliduntil)::int8 END, sessions \
             FROM (SELECT) clock LEFT JOIN pg_roles r ON {condition} \
             LEFT JOIN (SELECT usesysid, count(*) sessions FROM pg_stat_get_activity(NULL) GROUP BY 1) s ON usesysid = r.oid"
        );
        let rows = self.rows(&query).await?;
        let number = |row: &Row, column| u64::try_from(row.get::<usize, Option<i64>>(column)?).ok();
        let now_s = rows.first().and_then(|row| number(row, 0)).unwrap_or_default();
        let account = |row: &Row| {
            let name = row.get::<_, Option<String>>(1)?;
            Some(Account {
                id: Id::from_account_name(&name, &self.user)?,
                name,
                sessions: number(row, 5).unwrap_or_default() as usize,
                is_unlocked: row.get(2),
                metadata: LeaseMetadata {
                    end: number(row, 4),
                    ..LeaseMetadata::from_json(row.get::<_, Option<&str>>(3).unwrap_or_default())
                },
                now_s,
            })
        };
        Ok((now_s, rows.iter().filter_map(account).collect()))
    }

    async fn create(&mut self, new: &NewLease<'_>, end_s: u64) -> Result<(), AccountError> {
        let name = new.id.account_name(&self.user);
        let metadata = LeaseMetadata {
            holder: Some(new.holder.encode()),
            like: Some(new.like.to_owned()),
            ..LeaseMetadata::default()
        };
        let query = format!(
            "SELECT rolconnlimit FROM pg_roles WHERE rolname = {}",
            escape_literal(new.like)
        );
        let limit = self.rows(&query).await?.pop();
        let limit: i32 = limit
            .ok_or_else(|| missing_account_error(&self.address, new.like))?
            .get(0);
        let switches_role = self.should_switch_role(new.like, new.options.set_role).await?;
        let settings = self.copy_settings_statements(new.like, &name, switches_role).await?;
        let default_privileges = self.default_privilege_statements(new.like, &name).await?;
        let account = escape_identifier(&name);
        let template = escape_identifier(new.like);
        let end = timestamp_literal(end_s);
        let metadata = escape_literal(&metadata.to_json());
        // Sent together, the statements are one transaction. They grant nothing on tables, whose ACLs have a size
        // limit.
        let statements = |hash: &str| {
            format!(
                "CREATE ROLE {account} LOGIN PASSWORD {hash} VALID UNTIL {end} CONNECTION LIMIT {limit} IN ROLE {template}; \
                 COMMENT ON ROLE {account} IS {metadata}; {default_privileges}; {settings}"
            )
        };
        self.run_with_password((&name, new.password), new.like, statements)
            .await
    }

    async fn grant_privileges(&mut self, _: &Account, _: &NewLease<'_>) -> Result<Vec<AccountError>, AccountError> {
        Ok(Vec::new())
    }

    async fn extend(&mut self, account: &Account, end_s: u64) -> Result<(), AccountError> {
        let name = escape_identifier(&account.name);
        self.run(&format!("ALTER ROLE {name} VALID UNTIL {}", timestamp_literal(end_s)))
            .await
    }

    async fn lock_account(&mut self, account: &Account, at_s: u64) -> Result<(), AccountError> {
        let metadata = LeaseMetadata {
            end: None,
            shut: Some(at_s),
            ..account.metadata.clone()
        };
        let name = escape_identifier(&account.name);
        let metadata = escape_literal(&metadata.to_json());
        let end = timestamp_literal(at_s);
        // Without a password and past its expiry, the account is also rejected by poolers that query the server.
        self.run(&format!(
            "ALTER ROLE {name} NOLOGIN PASSWORD NULL VALID UNTIL {end}; COMMENT ON ROLE {name} IS {metadata}"
        ))
        .await
    }

    /// Makes the gateway's own account a member of the lease's account, so that it may terminate the lease's sessions.
    /// This is done only when needed, because each membership slows all later statements of the gateway's account.
    async fn acquire_terminate_privilege(&mut self, account: &Account) -> Result<(), AccountError> {
        self.run(&format!("GRANT {} TO CURRENT_USER", escape_identifier(&account.name)))
            .await
    }

    async fn disconnect(&mut self, account: &Account) -> Result<(), AccountError> {
        self.terminate_backends(&account.name).await
    }

    async fn remove(&mut self, account: &Account) -> Result<(), AccountError> {
        let name = escape_identifier(&account.name);
        let drop = format!("DROP ROLE IF EXISTS {name}");
        if self.run_unless(&SqlState::DEPENDENT_OBJECTS_STILL_EXIST, &drop).await? {
            return Ok(());
        }
        let cleanup = async {
            self.transfer_objects(account).await?;
            self.run(&drop).await
        };
        let Err(error) = cleanup.await else { return Ok(()) };
        // A prepared transaction outlives its session, and keeps its locks.
        let query = format!(
            "SELECT gid, database FROM pg_prepared_xacts WHERE owner = {}",
            escape_literal(&account.name)
        );
        let next = match self.rows(&query).await?.first() {
            Some(row) => format!(
                "as a superuser, in {}: ROLLBACK PREPARED {}",
                row.get::<_, &str>(1),
                escape_literal(row.get(0))
            ),
            None => format!(
                "as a superuser, in each database: REASSIGN OWNED BY {0} TO …; DROP OWNED BY {0}",
                account.name
            ),
        };
        Err(AccountError {
            next_step: next,
            ..error
        })
    }

    async fn transfer_objects(&mut self, account: &Account) -> Result<(), AccountError> {
        let query = format!(
            "SELECT FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND refobjid = to_regrole({}) LIMIT 1",
            escape_literal(&escape_identifier(&account.name))
        );
        if let Some(template) = &account.metadata.like
            && !self.rows(&query).await?.is_empty()
        {
            self.acquire_terminate_privilege(account).await?;
            self.reassign_owned(&account.name, template).await?;
        }
        Ok(())
    }
}

impl Postgres {
    /// Reassigns everything that an account owns to another account, and revokes its privileges, in each database where
    /// it has any.
    async fn reassign_owned(&self, account: &str, new_owner: &str) -> Result<(), AccountError> {
        let name = escape_identifier(account);
        let new_owner = escape_identifier(new_owner);
        // This is one transaction, so nothing is dropped that was not reassigned.
        let statements = format!("REASSIGN OWNED BY {name} TO {new_owner}; DROP OWNED BY {name}");
        let other_databases_query = format!(
            "SELECT DISTINCT datname FROM pg_shdepend JOIN pg_database ON pg_database.oid = dbid \
             WHERE refclassid = 'pg_authid'::regclass AND refobjid = {}::regrole AND datname <> current_database()",
            escape_literal(&name)
        );
        for row in self.rows(&other_databases_query).await? {
            let address = Address {
                name: row.get(0),
                ..self.address.clone()
            };
            let mut session = Self::log_in_hardened(&address, &self.user, &self.password).await?;
            session.prepare().await?;
            session.run(&statements).await?;
        }
        self.run(&statements).await
    }
}

/// Formats seconds since 1970 as a literal for `VALID UNTIL`.
fn timestamp_literal(seconds: u64) -> String {
    format!(
        "'{}'",
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds))
    )
}
