//! Sets up the accounts that rotations need: the managing account, and the alternate account, which takes turns with a
//! program's original account (the *owner*).

use std::collections::BTreeMap;

use async_trait::async_trait;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::error::SqlState;

use super::{OLDEST_VERSION, Postgres};
use crate::AccountError;
use crate::password::Password;
use crate::server::{Setup, name_taken_error};

/// The maximum length of a role name. PostgreSQL truncates longer names.
const NAME_MAX: usize = 63;

/// The key of an account's setting: the database to which it applies, or `None` for all, and the setting's name.
type Setting = (Option<String>, String);
type Settings = BTreeMap<Setting, String>;

#[async_trait]
impl Setup for Postgres {
    async fn version(&mut self) -> Result<String, AccountError> {
        let query = "SELECT current_setting('server_version_num')::int, current_setting('server_version')";
        let row = self.with_timeout(self.client.query_one(query, &[])).await?;
        let version: String = row.get(1);
        match row.get::<_, i32>(0) < OLDEST_VERSION {
            true => Err(AccountError::new(
                format!("{} is PostgreSQL {version}", self.address),
                "rotation needs PostgreSQL 14 or later",
            )),
            false => Ok(format!("PostgreSQL {}", version.split(' ').next().unwrap_or_default())),
        }
    }

    async fn set_up_manager(&mut self, name: &str, password: &Password) -> Result<Vec<String>, AccountError> {
        self.set_up_login(name, "CREATEROLE", password, name).await?;
        self.make_logins_joinable(name, password).await
    }

    async fn leave_unused_roles(
        &mut self,
        manager: &str,
        lease_templates: &[String],
    ) -> Result<Vec<String>, AccountError> {
        self.leave_unused_logins(manager, lease_templates).await
    }

    async fn check_can_create_accounts(&mut self) -> Result<(), AccountError> {
        let query = "SELECT rolsuper OR rolcreaterole FROM pg_roles WHERE rolname = current_user";
        match self.with_timeout(self.client.query_one(query, &[])).await?.get(0) {
            true => Ok(()),
            false => Err(AccountError::new(
                format!("{} may not create accounts on {}", self.user, self.address),
                format!(
                    "use another admin, or as a superuser: ALTER ROLE {} CREATEROLE",
                    self.user
                ),
            )),
        }
    }

    async fn ensure_can_change(&mut self, account: &str) -> Result<(), AccountError> {
        let query = "SELECT rolsuper, pg_has_role(oid, 'MEMBER'), rolreplication OR rolbypassrls FROM pg_roles WHERE rolname = $1";
        let row = self.with_timeout(self.client.query_opt(query, &[&account])).await?;
        let row = row.ok_or_else(|| {
            AccountError::new(
                format!("{} has no account {account}", self.address),
                "check the user in the secret; or, if the account was dropped, recreate it",
            )
        })?;
        if !row.get::<_, bool>(0) && row.get(2) {
            let message = format!("{account} has REPLICATION or BYPASSRLS, so only superusers can change its password");
            return Err(AccountError::new(message, "give the program an ordinary account"));
        }
        match (row.get(0), row.get(1)) {
            (false, true) => Ok(()),
            (true, _) => Err(AccountError::new(
                format!("{account} is a superuser, whose password only superusers can change"),
                "give the program an ordinary account",
            )),
            (false, false) if self.join_role(account).await? => Ok(()),
            (false, false) => Err(AccountError::new(
                format!("{} may not change {account}", self.user),
                format!(
                    "run the same symbolon database add again; or, as an admin: GRANT {} TO {} WITH ADMIN OPTION",
                    escape_identifier(account),
                    self.user
                ),
            )),
        }
    }

    async fn is_alternate(&mut self, account: &str, owner: &str) -> Result<bool, AccountError> {
        // This includes alternate accounts that another managing account created. Setting them up then fails with
        // advice.
        let comment = self.comment(account).await?.flatten().unwrap_or_default();
        Ok(comment.starts_with(&format!("takes turns with {owner};")))
    }

    async fn create_alternate(&mut self, owner: &str, alternate: &str) -> Result<Option<Password>, AccountError> {
        if alternate.len() > NAME_MAX {
            let message =
                format!("{owner} alternates with {alternate}, but PostgreSQL limits names to {NAME_MAX} bytes");
            return Err(AccountError::new(
                message,
                "give the program an account with a shorter name",
            ));
        }
        let marker = self.marker_comment(owner);
        match self.comment(alternate).await? {
            None => {}
            Some(comment) if comment.as_ref() == Some(&marker) => return Ok(None),
            Some(_) => {
                let statement = format!("COMMENT ON ROLE {alternate} IS '{marker}'");
                return Err(name_taken_error(&self.address, alternate, &statement));
            }
        }
        let password = Password::random();
        let account = escape_identifier(alternate);
        let quoted_owner = escape_identifier(owner);
        // The statements are sent together, so they run as one transaction.
        let role = escape_literal(owner);
        let marker = escape_literal(&marker);
        let statements = |hash: &str| {
            format!(
                "CREATE ROLE {account} LOGIN PASSWORD {hash} IN ROLE {quoted_owner}; GRANT {account} TO CURRENT_USER; \
                 ALTER ROLE {account} SET role = {role}; COMMENT ON ROLE {account} IS {marker}"
            )
        };
        self.run_with_password((alternate, &password), owner, statements)
            .await?;
        Ok(Some(password))
    }
}

impl Postgres {
    /// Creates a login role with these attributes and password, or updates the role if it exists. The password is
    /// hashed in the same format as the password of the account `template`.
    pub(super) async fn set_up_login(
        &mut self,
        name: &str,
        attributes: &str,
        password: &Password,
        template: &str,
    ) -> Result<(), AccountError> {
        let exists = self.comment(name).await?.is_some();
        let verb = if exists { "ALTER" } else { "CREATE" };
        let role = escape_identifier(name);
        self.run_with_password((name, password), template, |hash| {
            format!("{verb} ROLE {role} LOGIN {attributes} PASSWORD {hash}")
        })
        .await
    }

    /// Returns the role comment that marks an account as the one that Symbolon created to alternate with the account
    /// `owner` in password rotations.
    fn marker_comment(&self, owner: &str) -> String {
        format!("takes turns with {owner}; {} changes its password", self.user)
    }

    /// Returns the comment on an account's role: `None` if there is no such account, and `Some(None)` if it has no
    /// comment.
    async fn comment(&self, account: &str) -> Result<Option<Option<String>>, AccountError> {
        let query = "SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = $1";
        let row = self.with_timeout(self.client.query_opt(query, &[&account])).await?;
        Ok(row.map(|row| row.get(0)))
    }

    async fn settings(&self, account: &str) -> Result<Settings, AccountError> {
        // The query goes through the databases in turn, because the index starts with the database and thousands of
        // leases have settings.
        let query = format!(
            "SELECT datname, unnest((SELECT setconfig FROM pg_db_role_setting WHERE setdatabase = d.oid AND setrole = to_regrole({}))) \
             FROM (SELECT oid, datname FROM pg_database UNION ALL SELECT 0, NULL) d",
            escape_literal(&escape_identifier(account))
        );
        let rows = self.rows(&query).await?;
        let setting = |row: &tokio_postgres::Row| {
            let (name, value) = row.get::<_, &str>(1).split_once('=')?;
            Some(((row.get(0), name.to_owned()), value.to_owned()))
        };
        Ok(rows.iter().filter_map(setting).collect())
    }

    /// Copies the connection limit of the database account `owner` to the account `alternate`. The two accounts take
    /// turns when a password is rotated.
    pub(super) async fn copy_connection_limit(&self, owner: &str, alternate: &str) -> Result<(), AccountError> {
        let query = "SELECT owner.rolconnlimit, owner.rolconnlimit <> twin.rolconnlimit FROM pg_roles owner, pg_roles twin \
                     WHERE owner.rolname = $1 AND twin.rolname = $2";
        let row = self
            .with_timeout(self.client.query_opt(query, &[&owner, &alternate]))
            .await?;
        match row.filter(|row| row.get(1)) {
            Some(row) => {
                let alternate = escape_identifier(alternate);
                let limit = row.get::<_, i32>(0);
                self.run(&format!("ALTER ROLE {alternate} CONNECTION LIMIT {limit}"))
                    .await
            }
            None => Ok(()),
        }
    }

    /// Returns the PostgreSQL settings, such as the search path, that make another account behave like the account
    /// `owner`. In the search path, `"$user"` is replaced by the role that `owner` acts as, because the other account
    /// may act as a different role. If `switches_role` is set, the settings also switch sessions to the role of
    /// `owner`.
    async fn desired_settings(&self, owner: &str, switches_role: bool) -> Result<Settings, AccountError> {
        let mut desired_settings = self.settings(owner).await?;
        let role = (None, "role".to_owned());
        let current_database = Some(self.address.name.clone());
        let effective_role = desired_settings.get(&role).map_or(owner, String::as_str).to_owned();
        if switches_role {
            desired_settings.insert(role, effective_role.clone());
        }
        let applies_here = |database: &Option<String>| database.is_none() || *database == current_database;
        if !desired_settings
            .keys()
            .any(|(database, name)| name == "search_path" && applies_here(database))
        {
            desired_settings.insert((current_database, "search_path".to_owned()), self.search_path.clone());
        }
        for ((_, name), value) in &mut desired_settings {
            if name == "search_path" {
                *value = value.replace("\"$user\"", &escape_identifier(&effective_role));
            }
        }
        Ok(desired_settings)
    }

    /// Returns the SQL statements that copy the session settings of the PostgreSQL role `owner` to the new `account`.
    pub(super) async fn copy_settings_statements(
        &self,
        owner: &str,
        account: &str,
        switches_role: bool,
    ) -> Result<String, AccountError> {
        let desired_settings = self.desired_settings(owner, switches_role).await?;
        Ok(desired_settings
            .iter()
            .map(|(setting, value)| set_statement(account, setting, value))
            .collect::<Vec<_>>()
            .join("; "))
    }

    /// Copies the PostgreSQL settings (`ALTER ROLE … SET`) of the account `owner` to `alternate`, and resets any
    /// others. `alternate` is the second account, which takes turns with `owner` in password rotations.
    pub(super) async fn copy_settings(&self, owner: &str, alternate: &str) -> Result<(), AccountError> {
        let desired_settings = self.desired_settings(owner, true).await?;
        let current_settings = self.settings(alternate).await?;
        for setting in current_settings
            .keys()
            .filter(|setting| !desired_settings.contains_key(setting))
        {
            let (alter_role, name) = alter_role(alternate, setting);
            self.run(&format!("{alter_role}RESET {name}")).await?;
        }
        for (setting, value) in desired_settings
            .iter()
            .filter(|(setting, value)| current_settings.get(setting) != Some(value))
        {
            if !self
                .run_unless(
                    &SqlState::INSUFFICIENT_PRIVILEGE,
                    &set_statement(alternate, setting, value),
                )
                .await?
            {
                let (alter_role, name) = alter_role(alternate, setting);
                let message = format!("only a superuser can give {alternate} the setting {name} of {owner}");
                return Err(AccountError::new(
                    message,
                    format!("as a superuser: {alter_role}SET {name} = …"),
                ));
            }
        }
        Ok(())
    }
}

/// Returns the `ALTER ROLE` prefix of a statement that changes an account's setting, and the setting's quoted name.
fn alter_role(account: &str, (database_name, name): &Setting) -> (String, String) {
    let scope = match database_name {
        Some(database) => format!("IN DATABASE {} ", escape_identifier(database)),
        None => String::new(),
    };
    let name = name.split('.').map(escape_identifier).collect::<Vec<_>>().join(".");
    (format!("ALTER ROLE {} {scope}", escape_identifier(account)), name)
}

fn set_statement(account: &str, setting: &Setting, value: &str) -> String {
    let ((alter_role, name), value) = (alter_role(account, setting), escape_literal(value));
    match setting.1.as_str() {
        // These are lists of names, which only the server can quote.
        list @ ("search_path" | "temp_tablespaces" | "local_preload_libraries" | "session_preload_libraries") => {
            format!("SELECT pg_catalog.set_config('{list}', {value}, true); {alter_role}SET {name} FROM CURRENT")
        }
        _ => format!("{alter_role}SET {name} = {value}"),
    }
}
