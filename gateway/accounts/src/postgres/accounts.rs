//! Sets up the accounts that rotations need: the managing account, and twins, which alternate with a program's original
//! account.

use std::collections::BTreeMap;

use async_trait::async_trait;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::error::SqlState;

use super::{OLDEST_VERSION, Postgres};
use crate::AccountError;
use crate::password::Password;
use crate::server::{Setup, taken};

/// The maximum length of a role name. PostgreSQL truncates longer names.
const NAME_MAX: usize = 63;

/// The key of an account's setting: the database to which it applies, or `None` for all, and the setting's name.
type Setting = (Option<String>, String);
type Settings = BTreeMap<Setting, String>;

#[async_trait]
impl Setup for Postgres {
    async fn version(&mut self) -> Result<String, AccountError> {
        let query = "SELECT current_setting('server_version_num')::int, current_setting('server_version')";
        let row = self.within(self.client.query_one(query, &[])).await?;
        let version: String = row.get(1);
        match row.get::<_, i32>(0) < OLDEST_VERSION {
            true => Err(AccountError::new(
                format!("{} is PostgreSQL {version}", self.address),
                "rotation needs PostgreSQL 14 or later",
            )),
            false => Ok(format!("PostgreSQL {}", version.split(' ').next().unwrap_or_default())),
        }
    }

    async fn make_manager(&mut self, name: &str, password: &Password) -> Result<Vec<String>, AccountError> {
        self.set_up_login(name, "CREATEROLE", password, name).await?;
        self.offer_logins(name, password).await
    }

    async fn leave_unused(&mut self, manager: &str, lent: &[String]) -> Result<Vec<String>, AccountError> {
        self.leave_unused_logins(manager, lent).await
    }

    async fn may_create(&mut self) -> Result<(), AccountError> {
        let query = "SELECT rolsuper OR rolcreaterole FROM pg_roles WHERE rolname = current_user";
        match self.within(self.client.query_one(query, &[])).await?.get(0) {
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

    async fn may_change(&mut self, account: &str) -> Result<(), AccountError> {
        let query = "SELECT rolsuper, pg_has_role(oid, 'MEMBER'), rolreplication OR rolbypassrls FROM pg_roles WHERE rolname = $1";
        let row = self.within(self.client.query_opt(query, &[&account])).await?;
        let row = row.ok_or_else(|| {
            AccountError::new(
                format!("{} has no account {account}", self.address),
                "check the user in the secret; or, if somebody has dropped the account, make it again",
            )
        })?;
        if !row.get::<_, bool>(0) && row.get(2) {
            let message = format!(
                "{account} may replicate, or read past row security, and only superusers can change its password"
            );
            return Err(AccountError::new(message, "give the program an ordinary account"));
        }
        match (row.get(0), row.get(1)) {
            (false, true) => Ok(()),
            (true, _) => Err(AccountError::new(
                format!("{account} is a superuser, whose password only superusers can change"),
                "give the program an ordinary account",
            )),
            (false, false) if self.join(account).await? => Ok(()),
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

    async fn is_twin(&mut self, account: &str, owner: &str) -> Result<bool, AccountError> {
        // This includes twins that another managing account created. `make_twin` then says what to do.
        let comment = self.comment(account).await?.flatten().unwrap_or_default();
        Ok(comment.starts_with(&format!("takes turns with {owner};")))
    }

    async fn make_twin(&mut self, owner: &str, twin: &str) -> Result<Option<Password>, AccountError> {
        if twin.len() > NAME_MAX {
            let message =
                format!("{owner} takes turns with {twin}, and names have at most {NAME_MAX} bytes on PostgreSQL");
            return Err(AccountError::new(
                message,
                "give the program an account with a shorter name",
            ));
        }
        let mark = self.mark(owner);
        match self.comment(twin).await? {
            None => {}
            Some(found) if found.as_ref() == Some(&mark) => return Ok(None),
            Some(_) => {
                let statement = format!("COMMENT ON ROLE {twin} IS '{mark}'");
                return Err(taken(&self.address, twin, &statement));
            }
        }
        let password = Password::random();
        let account = escape_identifier(twin);
        let quoted_owner = escape_identifier(owner);
        // Sent together, they are one transaction.
        let role = escape_literal(owner);
        let mark = escape_literal(&mark);
        let statements = |hash: &str| {
            format!(
                "CREATE ROLE {account} LOGIN PASSWORD {hash} IN ROLE {quoted_owner}; GRANT {account} TO CURRENT_USER; \
                 ALTER ROLE {account} SET role = {role}; COMMENT ON ROLE {account} IS {mark}"
            )
        };
        self.with_password((twin, &password), owner, statements).await?;
        Ok(Some(password))
    }
}

impl Postgres {
    /// Creates a login with these attributes, or sets them and its password. The password is stored as that of `like` is.
    pub(super) async fn set_up_login(
        &mut self,
        name: &str,
        attributes: &str,
        password: &Password,
        like: &str,
    ) -> Result<(), AccountError> {
        let exists = self.comment(name).await?.is_some();
        let verb = if exists { "ALTER" } else { "CREATE" };
        let role = escape_identifier(name);
        self.with_password((name, password), like, |hash| {
            format!("{verb} ROLE {role} LOGIN {attributes} PASSWORD {hash}")
        })
        .await
    }

    /// Returns the role comment that distinguishes a twin from other accounts.
    fn mark(&self, owner: &str) -> String {
        format!("takes turns with {owner}; {} changes its password", self.user)
    }

    /// Returns an account's comment, or `None` if there is no such account.
    async fn comment(&self, account: &str) -> Result<Option<Option<String>>, AccountError> {
        let query = "SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = $1";
        let row = self.within(self.client.query_opt(query, &[&account])).await?;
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

    /// Gives `twin` the connection limit of `owner`.
    pub(super) async fn copy_limit(&self, owner: &str, twin: &str) -> Result<(), AccountError> {
        let query = "SELECT owner.rolconnlimit, owner.rolconnlimit <> twin.rolconnlimit FROM pg_roles owner, pg_roles twin \
                     WHERE owner.rolname = $1 AND twin.rolname = $2";
        let row = self.within(self.client.query_opt(query, &[&owner, &twin])).await?;
        match row.filter(|row| row.get(1)) {
            Some(row) => {
                let twin = escape_identifier(twin);
                let limit = row.get::<_, i32>(0);
                self.run(&format!("ALTER ROLE {twin} CONNECTION LIMIT {limit}")).await
            }
            None => Ok(()),
        }
    }

    /// Returns the settings with which another account behaves like `owner`, such as its search path. In the path,
    /// `"$user"` is replaced by the role that `owner` acts as, because sessions of the other account may act as a
    /// different role.
    async fn desired_settings(&self, owner: &str, switches_role: bool) -> Result<Settings, AccountError> {
        let mut desired_settings = self.settings(owner).await?;
        let role = (None, "role".to_owned());
        let here = Some(self.address.name.clone());
        let acts_as = desired_settings.get(&role).map_or(owner, String::as_str).to_owned();
        if switches_role {
            desired_settings.insert(role, acts_as.clone());
        }
        let is_here = |of: &Option<String>| of.is_none() || *of == here;
        if !desired_settings
            .keys()
            .any(|(of, name)| name == "search_path" && is_here(of))
        {
            desired_settings.insert((here, "search_path".to_owned()), self.search_path.clone());
        }
        for ((_, name), value) in &mut desired_settings {
            if name == "search_path" {
                *value = value.replace("\"$user\"", &escape_identifier(&acts_as));
            }
        }
        Ok(desired_settings)
    }

    /// Returns the statements that give a new account the settings of `owner`.
    pub(super) async fn settings_like(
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

    /// Gives `twin` the settings of `owner`.
    pub(super) async fn copy_settings(&self, owner: &str, twin: &str) -> Result<(), AccountError> {
        let desired_settings = self.desired_settings(owner, true).await?;
        let of_twin = self.settings(twin).await?;
        for setting in of_twin.keys().filter(|setting| !desired_settings.contains_key(setting)) {
            let (alter_role, name) = alter_role(twin, setting);
            self.run(&format!("{alter_role}RESET {name}")).await?;
        }
        for (setting, value) in desired_settings
            .iter()
            .filter(|(setting, value)| of_twin.get(setting) != Some(value))
        {
            if !self
                .run_unless(&SqlState::INSUFFICIENT_PRIVILEGE, &set_statement(twin, setting, value))
                .await?
            {
                let (alter_role, name) = alter_role(twin, setting);
                let message = format!("only a superuser can give {twin} the setting {name} of {owner}");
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
