//! Sets up the accounts that rotations need: the managing account, and twins, which alternate with a program's original
//! account.

use std::collections::BTreeMap;

use async_trait::async_trait;

use super::grants::{Grant, difference};
use super::{Mysql, cell, leases, name, named, parse_grant, quoted};
use crate::lease::is_lease;
use crate::password::Password;
use crate::server::{Server, Setup, taken};
use crate::{AccountError, ErrorCategory};

/// The oldest supported versions, which have roles and all statements used here.
const OLDEST_VERSIONS: [(&str, (u32, u32)); 2] = [("MySQL", (8, 0)), ("MariaDB", (10, 4))];
/// The plugins whose passwords can be changed here.
pub(super) const PLUGINS: [&str; 3] = ["mysql_native_password", "caching_sha2_password", "sha256_password"];

#[async_trait]
impl Setup for Mysql {
    async fn version(&mut self) -> Result<String, AccountError> {
        let version = self.text("SELECT version()").await?;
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

    async fn may_create(&mut self) -> Result<(), AccountError> {
        if !self.address.name.is_empty() {
            self.run(&format!("USE {}", name(&self.address.name))).await?;
        }
        let query = "SELECT privilege_type FROM information_schema.user_privileges \
                     WHERE privilege_type = 'CREATE USER' AND is_grantable = 'YES'";
        match self.query_column(query).await?.is_empty() {
            false => Ok(()),
            true => Err(AccountError::new(
                format!("{} may not let others create accounts on {}", self.user, self.address),
                "use another admin, who has CREATE USER ON *.* WITH GRANT OPTION",
            )),
        }
    }

    async fn make_manager(&mut self, manager: &str, password: &Password) -> Result<Vec<String>, AccountError> {
        let account = named(manager, "%");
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
            self.run_if_allowed(&leases::mark(manager, "%").to(&account, true))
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
        self.run(&mark(manager).to(&account, true)).await?;
        let is_user = match self.is_mariadb {
            true => "User <> 'mariadb.sys'",
            // A role is a locked account with an expired, empty password. Other locked accounts can be lent.
            false => {
                "User NOT LIKE 'mysql.%' AND NOT (account_locked = 'Y' AND password_expired = 'Y' AND authentication_string = '')"
            }
        };
        let all = self
            .query_column(&format!(
                "SELECT DISTINCT User FROM mysql.user WHERE User <> '' AND Host <> '' AND {is_user} \
                 AND Super_priv = 'N' AND Create_user_priv = 'N' ORDER BY User"
            ))
            .await?;
        let mut accounts = Vec::new();
        'accounts: for user in all.into_iter().filter(|user| !is_lease(user)) {
            for (host, _) in self.hosts(&user).await? {
                for grant in self.grants(&user, &host).await?.iter().filter(|grant| !grant.is_taken) {
                    // If the admin cannot pass a grant on, somebody else manages this account.
                    if !self.run_if_allowed(&grant.to(&account, true)).await? {
                        continue 'accounts;
                    }
                }
            }
            accounts.push(user);
        }
        Ok(accounts)
    }

    async fn may_change(&mut self, account: &str) -> Result<(), AccountError> {
        let hosts = self.hosts(account).await?;
        if hosts.is_empty() {
            let message = format!("{} has no account {account}", self.address);
            return Err(AccountError::new(
                message,
                "check the user in the secret; or, if somebody has dropped the account, make it again",
            ));
        }
        if let Some((_, plugin)) = hosts.iter().find(|(_, plugin)| !PLUGINS.contains(&plugin.as_str())) {
            let message = format!("{account} logs in by {plugin}, whose passwords cannot be changed here");
            return Err(AccountError::new(
                message,
                "give the program an account with an ordinary password",
            ));
        }
        let count_passwords = format!(
            "SELECT CAST(COUNT(DISTINCT authentication_string) AS CHAR) FROM mysql.user \
             WHERE User = {} AND Host <> '' AND plugin = 'mysql_native_password'",
            quoted(account)
        );
        let other_methods = format!(
            "SELECT User FROM mysql.global_priv WHERE User = {} AND JSON_EXISTS(Priv, '$.auth_or')",
            quoted(account)
        );
        let next = "give the program an account of its own, with one password";
        if !["0", "1"].contains(&self.text(&count_passwords).await?.as_str()) {
            return Err(AccountError::new(
                format!("{account} has another password for each host, and a change would end all but one"),
                next,
            ));
        }
        if self.is_mariadb && !self.query_column(&other_methods).await?.is_empty() {
            return Err(AccountError::new(
                format!("{account} logs in without its password, too, which a change would end"),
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

    async fn is_twin(&mut self, account: &str, _: &str) -> Result<bool, AccountError> {
        // This includes twins that another managing account created. `make_twin` then says what to do.
        Ok(self.all_grants(account).await?.iter().any(is_mark))
    }

    async fn make_twin(&mut self, owner: &str, twin: &str) -> Result<Option<Password>, AccountError> {
        let mark = mark(&self.user);
        if let Some((host, _)) = self.hosts(twin).await?.first() {
            let grant = mark.to(&named(twin, host), false);
            return match self.all_grants(twin).await?.contains(&mark) {
                true => Ok(None),
                false if self.is_incomplete_twin(twin).await? => self.run(&grant).await.map(|()| None),
                false => Err(taken(&self.address, twin, &grant)),
            };
        }
        let password = Password::random();
        for (host, plugin) in self.hosts(owner).await? {
            self.create_marked_twin(&named(twin, &host), &self.identified_clause(&plugin, &password))
                .await?;
        }
        Ok(Some(password))
    }
}

/// Returns the grant that distinguishes a twin from other accounts: a privilege on a nonexistent database that is named
/// after the managing account.
fn mark(manager: &str) -> Grant {
    Grant::on("SHOW VIEW", &format!("{}.*", name(&manager.replace('_', "-"))))
}

fn is_mark(grant: &Grant) -> bool {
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
            quoted(account)
        );
        Ok(self
            .rows(&query)
            .await?
            .iter()
            .map(|row| (cell(row, 0), cell(row, 1)))
            .collect())
    }

    pub(super) async fn is_admin(&mut self, account: &str) -> Result<bool, AccountError> {
        let special = format!(
            "SELECT User FROM mysql.user WHERE User = {} AND (Super_priv = 'Y' OR Create_user_priv = 'Y')",
            quoted(account)
        );
        Ok(!self.query_column(&special).await?.is_empty())
    }

    /// Returns what `SHOW GRANTS` lists for a quoted account or role, each grant with its recipient.
    pub(super) async fn show_grants(&mut self, account: &str) -> Result<Vec<(Grant, String)>, AccountError> {
        let mut grants = Vec::new();
        for (number, line) in (1..).zip(self.query_column(&format!("SHOW GRANTS FOR {account}")).await?) {
            // The line is not quoted, because it may contain a password hash.
            grants.extend(parse_grant(&line).map_err(|unknown| {
                let message = format!("line {number} of SHOW GRANTS FOR {account} cannot be copied: {unknown}");
                AccountError::new(message, "revoke that privilege, or report its form")
            })?);
        }
        Ok(grants)
    }

    async fn grants(&mut self, account: &str, host: &str) -> Result<Vec<Grant>, AccountError> {
        let account = named(account, host);
        let mut grants = self.show_grants(&account).await?;
        // MariaDB also lists what everybody has, as granted to PUBLIC.
        grants.retain(|(_, recipient)| recipient.eq_ignore_ascii_case(&account));
        Ok(grants.into_iter().map(|(grant, _)| grant).collect())
    }

    pub(super) async fn all_grants(&mut self, account: &str) -> Result<Vec<Grant>, AccountError> {
        let mut all = Vec::new();
        for (host, _) in self.hosts(account).await? {
            all.extend(self.grants(account, &host).await?);
        }
        Ok(all)
    }

    /// Creates a twin with its marker grant.
    async fn create_marked_twin(&mut self, account: &str, identified_clause: &str) -> Result<(), AccountError> {
        let grant = mark(&self.user).to(account, false);
        if self.is_mariadb {
            return self.run(&format!("{grant} {identified_clause}")).await;
        }
        // This takes two statements, between which this process can die. Versions before 8.0.21 skip the comment.
        let attribute = format!("/*!80021 ATTRIBUTE '{{\"symbolon\": \"{}\"}}' */", self.user);
        self.run(&format!("CREATE USER {account} {identified_clause} {attribute}"))
            .await?;
        self.run(&grant).await
    }

    /// Returns whether [`Self::create_marked_twin`] was interrupted after creating this account.
    async fn is_incomplete_twin(&mut self, account: &str) -> Result<bool, AccountError> {
        if self.is_mariadb {
            return Ok(false);
        }
        let query = format!(
            "SELECT User FROM mysql.user WHERE User = {} AND User_attributes->>'$.metadata.symbolon' = {}",
            quoted(account),
            quoted(&self.user)
        );
        match self.query_column(&query).await {
            Ok(found) => Ok(!found.is_empty()),
            // Old versions have no attributes.
            Err(error) if error.fault == ErrorCategory::ObjectDropped => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Runs a statement. Returns false if this user lacks the privilege.
    async fn run_if_allowed(&mut self, statement: &str) -> Result<bool, AccountError> {
        match self.run(statement).await {
            Err(error) if error.fault == ErrorCategory::PermissionDenied => Ok(false),
            // The privilege is on an object that has been dropped.
            Err(error) if error.fault == ErrorCategory::ObjectDropped => Ok(true),
            result => result.map(|()| true),
        }
    }

    /// Gives the twin the same hosts as the owner.
    pub(super) async fn copy_hosts(&mut self, owner: &str, twin: &str) -> Result<(), AccountError> {
        let owner_hosts = self.hosts(owner).await?;
        let twin_hosts = self.hosts(twin).await?;
        let Some((known, _)) = twin_hosts.first() else {
            let message = format!("{} lacks the account {twin}", self.address);
            return Err(AccountError::new(
                message,
                "the same symbolon rotation add makes it again",
            ));
        };
        if owner_hosts.is_empty() {
            let message = format!("{} lacks the account {owner}", self.address);
            return Err(AccountError::new(
                message,
                format!("as an admin: make it again, with the rights of {twin}"),
            ));
        }
        for (host, _) in owner_hosts
            .iter()
            .filter(|(host, _)| twin_hosts.iter().all(|(has, _)| has != host))
        {
            let hash = match self.is_mariadb {
                true => "CONCAT('VIA ', plugin, ' USING ', QUOTE(authentication_string))",
                false => "CONCAT('WITH ', plugin, ' AS 0x', HEX(authentication_string))",
            };
            let query = format!(
                "SELECT {hash} FROM mysql.user WHERE User = {} AND Host = {}",
                quoted(twin),
                quoted(known)
            );
            let same = format!("IDENTIFIED {}", self.text(&query).await?);
            self.create_marked_twin(&named(twin, host), &same).await?;
        }
        for (host, _) in twin_hosts
            .iter()
            .filter(|(host, _)| owner_hosts.iter().all(|(has, _)| has != host))
        {
            self.run(&format!("DROP USER {}", named(twin, host))).await?;
        }
        Ok(())
    }

    /// Gives `twin` the privileges of `owner`, and returns those that the managing account may not pass on.
    pub(super) async fn copy_grants(&mut self, owner: &str, twin: &str) -> Result<Vec<AccountError>, AccountError> {
        let mut missing = Vec::new();
        for (host, _) in self.hosts(owner).await? {
            let account = named(twin, &host);
            let mut current = self.grants(twin, &host).await?;
            let wanted = self.grants(owner, &host).await?;
            current.retain(|grant| !is_mark(grant));
            let (to_revoke, to_grant) = difference(&current, &wanted);
            for grant in to_revoke {
                // The twin keeps its privileges on routines that it created. The owner gets them too, if we may pass
                // them on.
                match self.is_creator_grant(twin, &grant).await? {
                    true => drop(self.run_if_allowed(&grant.to(&named(owner, &host), false)).await?),
                    false => self.run(&grant.from(&account)).await?,
                }
            }
            // With `AS`, a global privilege has the owner's partial revokes from the start, and not only a statement later.
            let restricted_as = match wanted.iter().any(|grant| grant.is_taken) {
                true => format!(" AS {}", named(owner, &host)),
                false => String::new(),
            };
            let mut pending: Vec<Grant> = to_grant.into_iter().rev().collect();
            while let Some(grant) = pending.pop() {
                let mut statement = grant.to(&account, false);
                if grant.object.as_deref() == Some("*.*") {
                    statement += &restricted_as;
                }
                let Err(error) = self.run(&statement).await else {
                    continue;
                };
                match error.fault {
                    // One failing privilege must not keep the account from getting the others.
                    ErrorCategory::ObjectDropped | ErrorCategory::PermissionDenied if grant.rights.len() > 1 => {
                        pending.extend(grant.split())
                    }
                    ErrorCategory::ObjectDropped => {}
                    ErrorCategory::PermissionDenied if !grant.is_taken => {
                        missing.push(error.because(format!("{owner} has it: {statement}")));
                    }
                    _ => return Err(error),
                }
            }
        }
        Ok(missing)
    }

    /// Returns whether this is the grant that the server automatically gives to the creator of a routine.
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
            quoted(routine)
        );
        let definer = self.text(&query).await?;
        // We can see only the routines whose privileges we had to pass on.
        Ok(definer.is_empty() || definer.starts_with(&format!("{account}@")))
    }

    /// Gives `twin` the default roles of `owner`.
    pub(super) async fn copy_default_roles(&mut self, owner: &str, twin: &str) -> Result<(), AccountError> {
        let of_owner = self.roles(owner).await?;
        let of_twin = self.roles(twin).await?;
        for (host, roles) in of_owner.iter().filter(|roles| !of_twin.contains(roles)) {
            let account = named(twin, host);
            self.run(&match self.is_mariadb {
                true => format!("SET DEFAULT ROLE {roles} FOR {account}"),
                false => format!("ALTER USER {account} DEFAULT ROLE {roles}"),
            })
            .await?;
        }
        Ok(())
    }

    /// Returns each host with its default roles, as a list of quoted names.
    pub(super) async fn roles(&mut self, account: &str) -> Result<Vec<(String, String)>, AccountError> {
        let account = quoted(account);
        let query = match self.is_mariadb {
            true => format!("SELECT Host, default_role FROM mysql.user WHERE User = {account} AND default_role <> ''"),
            false => format!(
                "SELECT HOST, DEFAULT_ROLE_USER, DEFAULT_ROLE_HOST FROM mysql.default_roles WHERE USER = {account} ORDER BY 2, 3"
            ),
        };
        let mut by_host = BTreeMap::<String, Vec<String>>::new();
        for row in self.rows(&query).await? {
            by_host.entry(cell(&row, 0)).or_default().push(match self.is_mariadb {
                true => name(&cell(&row, 1)),
                false => named(&cell(&row, 1), &cell(&row, 2)),
            });
        }
        let joined = by_host.into_iter().map(|(host, roles)| (host, roles.join(", ")));
        Ok(joined.collect())
    }
}
