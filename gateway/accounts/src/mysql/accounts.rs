//! Sets up the accounts that rotations need: the managing account, and the alternate account, which takes turns with a
//! program's original account (the *owner*).

use std::collections::BTreeMap;

use async_trait::async_trait;

use super::grants::{Grant, difference};
use super::{Mysql, cell, leases, parse_grant, quote_account, quote_identifier, quote_literal};
use crate::lease::is_lease;
use crate::password::Password;
use crate::server::{Server, Setup, name_taken_error};
use crate::{AccountError, ErrorCategory};

/// The oldest supported versions, which have roles and all statements used here.
const OLDEST_VERSIONS: [(&str, (u32, u32)); 2] = [("MySQL", (8, 0)), ("MariaDB", (10, 4))];
/// The authentication plugins whose passwords Symbolon can change.
pub(super) const SUPPORTED_PLUGINS: [&str; 3] = ["mysql_native_password", "caching_sha2_password", "sha256_password"];

#[async_trait]
impl Setup for Mysql {
    async fn version(&mut self) -> Result<String, AccountError> {
        let version = self.query_text("SELECT version()").await?;
        let number = version.split('-').next().unwrap_or_default();
        let mut parts = number.split('.').map(|part| part.parse::<u32>().unwrap_or_default());
        let actual = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let [mysql, mariadb] = OLDEST_VERSIONS;
        let (product, oldest) = if self.is_mariadb { mariadb } else { mysql };
        match actual < oldest {
            true => Err(AccountError::new(
                format!("{} is {product} {number}", self.address),
                format!("rotation needs {product} {}.{} or later", oldest.0, oldest.1),
            )),
            false => Ok(format!("{product} {number}")),
        }
    }

    async fn check_can_create_accounts(&mut self) -> Result<(), AccountError> {
        if !self.address.name.is_empty() {
            self.run(&format!("USE {}", quote_identifier(&self.address.name)))
                .await?;
        }
        let query = "SELECT privilege_type FROM information_schema.user_privileges \
                     WHERE privilege_type = 'CREATE USER' AND is_grantable = 'YES'";
        match self.query_column(query).await?.is_empty() {
            false => Ok(()),
            true => Err(AccountError::new(
                format!(
                    "{} cannot grant the privilege to create accounts on {}",
                    self.user, self.address
                ),
                "use an admin that has CREATE USER ON *.* WITH GRANT OPTION",
            )),
        }
    }

    async fn set_up_manager(&mut self, manager: &str, password: &Password) -> Result<Vec<String>, AccountError> {
        let account = quote_account(manager, "%");
        if self.hosts(manager).await?.is_empty() {
            let identified_clause = self.identified_clause(self.default_plugin(), password);
            self.run(&format!(
                "CREATE USER {account} {identified_clause} PASSWORD EXPIRE NEVER"
            ))
            .await?;
        } else if Self::log_in(&self.address, manager, password).await.is_err() {
            // Some servers refuse the password that an account has already.
            self.set_password(manager, password).await?;
        }
        self.run(&format!("GRANT CREATE USER, PROCESS ON *.* TO {account}"))
            .await?;
        self.run(&format!("GRANT SELECT ON mysql.* TO {account}")).await?;
        if self.is_mariadb {
            // This is needed to set a default role. On managed servers, nobody may grant it.
            self.run_if_allowed(&format!("GRANT UPDATE ON mysql.* TO {account}"))
                .await?;
            self.run_if_allowed(&leases::metadata_grant(manager, "%").grant_statement(&account, true))
                .await?;
        }
        // This is needed to terminate the sessions of leases. MariaDB has this privilege since 10.5.2.
        let kill_privilege = if self.is_mariadb {
            "PROCESS /*M!100502 , CONNECTION ADMIN */"
        } else {
            "CONNECTION_ADMIN"
        };
        self.run_if_allowed(&format!("GRANT {kill_privilege} ON *.* TO {account}"))
            .await?;
        self.run(&marker_grant(manager).grant_statement(&account, true)).await?;
        let is_user = match self.is_mariadb {
            true => "User <> 'mariadb.sys'",
            // A role is a locked account with an expired, empty password. Other locked accounts can be used for leases.
            false => {
                "User NOT LIKE 'mysql.%' AND NOT (account_locked = 'Y' AND password_expired = 'Y' AND authentication_string = '')"
            }
        };
        let users = self
            .query_column(&format!(
                "SELECT DISTINCT User FROM mysql.user WHERE User <> '' AND Host <> '' AND {is_user} \
                 AND Super_priv = 'N' AND Create_user_priv = 'N' ORDER BY User"
            ))
            .await?;
        let mut accounts = Vec::new();
        'accounts: for user in users.into_iter().filter(|user| !is_lease(user)) {
            for (host, _) in self.hosts(&user).await? {
                for grant in self
                    .grants(&user, &host)
                    .await?
                    .iter()
                    .filter(|grant| !grant.is_partial_revoke)
                {
                    // If the admin cannot pass a grant on, somebody else manages this account.
                    if !self.run_if_allowed(&grant.grant_statement(&account, true)).await? {
                        continue 'accounts;
                    }
                }
            }
            accounts.push(user);
        }
        Ok(accounts)
    }

    async fn ensure_can_change(&mut self, account: &str) -> Result<(), AccountError> {
        let hosts = self.hosts(account).await?;
        if hosts.is_empty() {
            let message = format!("{} has no account {account}", self.address);
            return Err(AccountError::new(
                message,
                "check the user in the secret; or, if the account was dropped, recreate it",
            ));
        }
        if let Some((_, plugin)) = hosts
            .iter()
            .find(|(_, plugin)| !SUPPORTED_PLUGINS.contains(&plugin.as_str()))
        {
            let message = format!("{account} authenticates with {plugin}, whose passwords cannot be changed here");
            return Err(AccountError::new(
                message,
                "give the program an account with an ordinary password",
            ));
        }
        let password_count_query = format!(
            "SELECT CAST(COUNT(DISTINCT authentication_string) AS CHAR) FROM mysql.user \
             WHERE User = {} AND Host <> '' AND plugin = 'mysql_native_password'",
            quote_literal(account)
        );
        let other_methods_query = format!(
            "SELECT User FROM mysql.global_priv WHERE User = {} AND JSON_EXISTS(Priv, '$.auth_or')",
            quote_literal(account)
        );
        let next = "give the program its own account, with a single password";
        if !["0", "1"].contains(&self.query_text(&password_count_query).await?.as_str()) {
            return Err(AccountError::new(
                format!("{account} has a different password per host, and rotation would keep only one"),
                next,
            ));
        }
        if self.is_mariadb && !self.query_column(&other_methods_query).await?.is_empty() {
            return Err(AccountError::new(
                format!("{account} can also log in without its password, which rotation would disable"),
                next,
            ));
        }
        match self.is_admin(account).await? {
            false => Ok(()),
            true => Err(AccountError::new(
                format!("{account} is an admin of the server"),
                "give the program an ordinary account",
            )),
        }
    }

    async fn is_alternate(&mut self, account: &str, _: &str) -> Result<bool, AccountError> {
        // This includes alternate accounts that another managing account created. Setting them up then fails with
        // advice.
        Ok(self.all_grants(account).await?.iter().any(is_marker_grant))
    }

    async fn create_alternate(&mut self, owner: &str, alternate: &str) -> Result<Option<Password>, AccountError> {
        let marker = marker_grant(&self.user);
        if let Some((host, _)) = self.hosts(alternate).await?.first() {
            let grant = marker.grant_statement(&quote_account(alternate, host), false);
            return match self.all_grants(alternate).await?.contains(&marker) {
                true => Ok(None),
                false if self.is_incomplete_alternate(alternate).await? => self.run(&grant).await.map(|()| None),
                false => Err(name_taken_error(&self.address, alternate, &grant)),
            };
        }
        let password = Password::random();
        for (host, plugin) in self.hosts(owner).await? {
            self.create_marked_alternate(
                &quote_account(alternate, &host),
                &self.identified_clause(&plugin, &password),
            )
            .await?;
        }
        Ok(Some(password))
    }
}

/// Returns the grant by which Symbolon recognizes the second accounts that it creates for password rotation. It is a
/// privilege on a nonexistent database that is named after `manager`, Symbolon's own account.
fn marker_grant(manager: &str) -> Grant {
    Grant::on(
        "SHOW VIEW",
        &format!("{}.*", quote_identifier(&manager.replace('_', "-"))),
    )
}

fn is_marker_grant(grant: &Grant) -> bool {
    grant
        .object
        .as_ref()
        .is_some_and(|object| object.starts_with("`symbolon-"))
}

impl Mysql {
    /// Returns the hosts from which an account may log in, each with the plugin that checks its password.
    pub(super) async fn hosts(&mut self, account: &str) -> Result<Vec<(String, String)>, AccountError> {
        let query = format!(
            "SELECT Host, plugin FROM mysql.user WHERE User = {} AND Host <> '' ORDER BY Host",
            quote_literal(account)
        );
        Ok(self
            .rows(&query)
            .await?
            .iter()
            .map(|row| (cell(row, 0), cell(row, 1)))
            .collect())
    }

    pub(super) async fn is_admin(&mut self, account: &str) -> Result<bool, AccountError> {
        let query = format!(
            "SELECT User FROM mysql.user WHERE User = {} AND (Super_priv = 'Y' OR Create_user_priv = 'Y')",
            quote_literal(account)
        );
        Ok(!self.query_column(&query).await?.is_empty())
    }

    /// Returns the grants that `SHOW GRANTS` lists for a quoted account or role, each with its recipient.
    pub(super) async fn show_grants(&mut self, account: &str) -> Result<Vec<(Grant, String)>, AccountError> {
        let mut grants = Vec::new();
        for (number, line) in (1..).zip(self.query_column(&format!("SHOW GRANTS FOR {account}")).await?) {
            // The line is not quoted, because it may contain a password hash.
            grants.extend(parse_grant(&line).map_err(|error| {
                let message = format!("line {number} of SHOW GRANTS FOR {account} cannot be copied: {error}");
                AccountError::new(message, "revoke that privilege, or report its form")
            })?);
        }
        Ok(grants)
    }

    async fn grants(&mut self, account: &str, host: &str) -> Result<Vec<Grant>, AccountError> {
        let account = quote_account(account, host);
        let mut grants = self.show_grants(&account).await?;
        // MariaDB also lists the privileges that every account has, as granted to PUBLIC.
        grants.retain(|(_, recipient)| recipient.eq_ignore_ascii_case(&account));
        Ok(grants.into_iter().map(|(grant, _)| grant).collect())
    }

    pub(super) async fn all_grants(&mut self, account: &str) -> Result<Vec<Grant>, AccountError> {
        let mut grants = Vec::new();
        for (host, _) in self.hosts(account).await? {
            grants.extend(self.grants(account, &host).await?);
        }
        Ok(grants)
    }

    /// Creates the second account that a password rotation alternates with, and gives it the grant that marks it as
    /// created by Symbolon.
    async fn create_marked_alternate(&mut self, account: &str, identified_clause: &str) -> Result<(), AccountError> {
        let grant = marker_grant(&self.user).grant_statement(account, false);
        if self.is_mariadb {
            return self.run(&format!("{grant} {identified_clause}")).await;
        }
        // This takes two statements, between which this process can die. Versions before 8.0.21 skip the comment.
        let attribute = format!("/*!80021 ATTRIBUTE '{{\"symbolon\": \"{}\"}}' */", self.user);
        self.run(&format!("CREATE USER {account} {identified_clause} {attribute}"))
            .await?;
        self.run(&grant).await
    }

    /// Returns whether Symbolon created this account for a password rotation, but was interrupted before it marked the
    /// account as its own.
    async fn is_incomplete_alternate(&mut self, account: &str) -> Result<bool, AccountError> {
        if self.is_mariadb {
            return Ok(false);
        }
        let query = format!(
            "SELECT User FROM mysql.user WHERE User = {} AND User_attributes->>'$.metadata.symbolon' = {}",
            quote_literal(account),
            quote_literal(&self.user)
        );
        match self.query_column(&query).await {
            Ok(users) => Ok(!users.is_empty()),
            // Old versions have no attributes.
            Err(error) if error.category == ErrorCategory::ObjectDropped => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Runs a statement. Returns false if this user lacks the privilege.
    async fn run_if_allowed(&mut self, statement: &str) -> Result<bool, AccountError> {
        match self.run(statement).await {
            Err(error) if error.category == ErrorCategory::PermissionDenied => Ok(false),
            // The privilege is on an object that has been dropped.
            Err(error) if error.category == ErrorCategory::ObjectDropped => Ok(true),
            result => result.map(|()| true),
        }
    }

    /// Lets the account `alternate` log in from the same hosts as the account `owner`.
    pub(super) async fn copy_hosts(&mut self, owner: &str, alternate: &str) -> Result<(), AccountError> {
        let owner_hosts = self.hosts(owner).await?;
        let alternate_hosts = self.hosts(alternate).await?;
        let Some((existing_host, _)) = alternate_hosts.first() else {
            let message = format!("{} is missing the account {alternate}", self.address);
            return Err(AccountError::new(
                message,
                "run the same symbolon rotation add again to recreate it",
            ));
        };
        if owner_hosts.is_empty() {
            let message = format!("{} is missing the account {owner}", self.address);
            return Err(AccountError::new(
                message,
                format!("as an admin: recreate it with the privileges of {alternate}"),
            ));
        }
        for (host, _) in owner_hosts
            .iter()
            .filter(|(host, _)| alternate_hosts.iter().all(|(other_host, _)| other_host != host))
        {
            let hash = match self.is_mariadb {
                true => "CONCAT('VIA ', plugin, ' USING ', QUOTE(authentication_string))",
                false => "CONCAT('WITH ', plugin, ' AS 0x', HEX(authentication_string))",
            };
            let query = format!(
                "SELECT {hash} FROM mysql.user WHERE User = {} AND Host = {}",
                quote_literal(alternate),
                quote_literal(existing_host)
            );
            let identified_clause = format!("IDENTIFIED {}", self.query_text(&query).await?);
            self.create_marked_alternate(&quote_account(alternate, host), &identified_clause)
                .await?;
        }
        for (host, _) in alternate_hosts
            .iter()
            .filter(|(host, _)| owner_hosts.iter().all(|(other_host, _)| other_host != host))
        {
            self.run(&format!("DROP USER {}", quote_account(alternate, host)))
                .await?;
        }
        Ok(())
    }

    /// Gives the account `target` the privileges of the account `owner`. Returns an error for each privilege that this
    /// session's user may not grant.
    pub(super) async fn copy_grants(&mut self, owner: &str, target: &str) -> Result<Vec<AccountError>, AccountError> {
        let mut missing = Vec::new();
        for (host, _) in self.hosts(owner).await? {
            let account = quote_account(target, &host);
            let mut current = self.grants(target, &host).await?;
            let wanted = self.grants(owner, &host).await?;
            current.retain(|grant| !is_marker_grant(grant));
            let (to_revoke, to_grant) = difference(&current, &wanted);
            for grant in to_revoke {
                // The target account keeps its privileges on routines that it created. The owner gets them too, if the
                // managing account may grant them.
                match self.is_creator_grant(target, &grant).await? {
                    true => drop(
                        self.run_if_allowed(&grant.grant_statement(&quote_account(owner, &host), false))
                            .await?,
                    ),
                    false => self.run(&grant.revoke_statement(&account)).await?,
                }
            }
            // With `AS`, a global privilege has the owner's partial revokes from the start, and not only a statement later.
            let restricted_as = match wanted.iter().any(|grant| grant.is_partial_revoke) {
                true => format!(" AS {}", quote_account(owner, &host)),
                false => String::new(),
            };
            let mut pending: Vec<Grant> = to_grant.into_iter().rev().collect();
            while let Some(grant) = pending.pop() {
                let mut statement = grant.grant_statement(&account, false);
                if grant.object.as_deref() == Some("*.*") {
                    statement += &restricted_as;
                }
                let Err(error) = self.run(&statement).await else {
                    continue;
                };
                match error.category {
                    // One failing privilege must not keep the account from getting the others.
                    ErrorCategory::ObjectDropped | ErrorCategory::PermissionDenied if grant.privileges.len() > 1 => {
                        pending.extend(grant.split())
                    }
                    ErrorCategory::ObjectDropped => {}
                    ErrorCategory::PermissionDenied if !grant.is_partial_revoke => {
                        missing.push(error.because(format!("{owner} has it: {statement}")));
                    }
                    _ => return Err(error),
                }
            }
        }
        Ok(missing)
    }

    /// Returns whether `grant` is the one that the server automatically gives to the creator of a routine.
    async fn is_creator_grant(&mut self, account: &str, grant: &Grant) -> Result<bool, AccountError> {
        let Some(routine) = grant
            .object
            .as_ref()
            .filter(|object| ["PROCEDURE ", "FUNCTION "].iter().any(|kind| object.starts_with(kind)))
        else {
            return Ok(false);
        };
        let query = format!(
            "SELECT DEFINER FROM information_schema.routines \
             WHERE CONCAT(ROUTINE_TYPE, ' `', REPLACE(ROUTINE_SCHEMA, '`', '``'), '`.`', REPLACE(ROUTINE_NAME, '`', '``'), '`') = {}",
            quote_literal(routine)
        );
        let definer = self.query_text(&query).await?;
        // We can see only the routines whose privileges we had to pass on.
        Ok(definer.is_empty() || definer.starts_with(&format!("{account}@")))
    }

    /// Gives `target` the default roles of `owner`.
    pub(super) async fn copy_default_roles(&mut self, owner: &str, target: &str) -> Result<(), AccountError> {
        let owner_roles = self.default_roles(owner).await?;
        let target_roles = self.default_roles(target).await?;
        for (host, roles) in owner_roles.iter().filter(|roles| !target_roles.contains(roles)) {
            let account = quote_account(target, host);
            self.run(&match self.is_mariadb {
                true => format!("SET DEFAULT ROLE {roles} FOR {account}"),
                false => format!("ALTER USER {account} DEFAULT ROLE {roles}"),
            })
            .await?;
        }
        Ok(())
    }

    /// Returns each host of an account with its default roles, as a comma-separated list of quoted names.
    pub(super) async fn default_roles(&mut self, account: &str) -> Result<Vec<(String, String)>, AccountError> {
        let account = quote_literal(account);
        let query = match self.is_mariadb {
            true => format!("SELECT Host, default_role FROM mysql.user WHERE User = {account} AND default_role <> ''"),
            false => format!(
                "SELECT HOST, DEFAULT_ROLE_USER, DEFAULT_ROLE_HOST FROM mysql.default_roles WHERE USER = {account} ORDER BY 2, 3"
            ),
        };
        let mut by_host = BTreeMap::<String, Vec<String>>::new();
        for row in self.rows(&query).await? {
            by_host.entry(cell(&row, 0)).or_default().push(match self.is_mariadb {
                true => quote_identifier(&cell(&row, 1)),
                false => quote_account(&cell(&row, 1), &cell(&row, 2)),
            });
        }
        let joined = by_host.into_iter().map(|(host, roles)| (host, roles.join(", ")));
        Ok(joined.collect())
    }
}
