//! Leases on MySQL and MariaDB. MySQL stores a lease's metadata as the account's attributes. MariaDB has no attributes,
//! so each item there is stored as a *marker grant*: a privilege on a nonexistent database, such as
//! `symbolon-7f3a12bc-end-1798166604`.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;

use super::accounts::SUPPORTED_PLUGINS;
use super::grants::Grant;
use super::{Mysql, cell, quote_account, quote_identifier, quote_literal};
use crate::lease::{Account, Id, LeaseMetadata, Leases, NewLease, missing_account_error};
use crate::password::Password;
use crate::server::Server;
use crate::{AccountError, ErrorCategory};

/// How many characters of the text that says who holds a lease fit in one grant. On MariaDB, this text is stored in the
/// database names of dummy grants, and such a name has at most 64 characters.
const HOLDER_CHUNK_CHARS: usize = 42;

/// Global privileges with which a lease can create an account, give itself any role, or run code as another account.
const ADMIN_PRIVILEGES: [&str; 6] = [
    "SUPER",
    "CREATE USER",
    "ROLE_ADMIN",
    "SET USER",
    "SET_USER_ID",
    "SET_ANY_DEFINER",
];

/// Returns the prefix of the database names in the dummy grants that store lease metadata on MariaDB. It is derived
/// from `manager`, the gateway's own account.
fn marker_prefix(manager: &str) -> String {
    format!("{}-", manager.replace('_', "-"))
}

/// Returns a dummy grant that stores `text`, a lease's metadata, on MariaDB. The text is part of the database name in
/// the grant. The gateway's own account, `manager`, holds the same grant for the wildcard `%`, so it may grant it for
/// any text.
pub(super) fn metadata_grant(manager: &str, text: &str) -> Grant {
    Grant::on(
        "SHOW VIEW",
        &format!("{}.*", quote_identifier(&(marker_prefix(manager) + text))),
    )
}

#[async_trait]
impl Leases for Mysql {
    async fn prepare(&mut self) -> Result<(), AccountError> {
        match self.is_mariadb {
            // Otherwise a late GRANT recreates a dropped account, without a password.
            true => self.run("SET SESSION sql_mode = 'NO_AUTO_CREATE_USER'").await,
            false => Ok(()),
        }
    }

    async fn has_admin_rights(&mut self, account: &str) -> Result<bool, AccountError> {
        let grants = self.grants_with_roles(account).await?;
        Ok(grants.iter().any(|grant| grant.gives_any(&ADMIN_PRIVILEGES, "*.*")))
    }

    async fn check_leasable(&mut self, template: &str) -> Result<Vec<String>, AccountError> {
        if !self.is_mariadb && self.query_text("SELECT 0 /*!80021 + 1 */").await? != "1" {
            let message = format!("{} cannot store the expiry time of a lease", self.address);
            return Err(AccountError::new(message, "leases need MySQL 8.0.21 or later"));
        }
        let mut warnings = self.limit_warnings(template).await?;
        let grants = self.grants_with_roles(template).await?;
        if grants.iter().any(|grant| grant.is_grantable) {
            warnings.push(format!(
                "{template} may grant its privileges to others, so its leases can give them to permanent accounts"
            ));
        }
        let changes_accounts = |grant: &Grant| {
            let objects = ["*.*", "`mysql`.*"];
            objects
                .iter()
                .any(|object| grant.gives_any(&["INSERT", "UPDATE"], object))
        };
        if grants.iter().any(changes_accounts) {
            warnings.push(format!(
                "{template} may write to the database mysql, so its leases can create permanent accounts"
            ));
        }
        Ok(warnings)
    }

    async fn leases(&mut self, id: Option<&Id>) -> Result<(u64, Vec<Account>), AccountError> {
        let condition = match id {
            Some(id) => format!("User = {}", quote_literal(&id.account_name(&self.user))),
            None => format!("User LIKE {}", quote_literal(&format!("{}%", self.user))),
        };
        let accounts = match self.is_mariadb {
            true => format!(
                "SELECT 'account', User, IF(JSON_EXTRACT(Priv, '$.account_locked') LIKE 'true', 'Y', 'N') FROM mysql.global_priv WHERE {condition}; \
                 SELECT DISTINCT 'mark', User, Db FROM mysql.db WHERE {condition} ORDER BY Db"
            ),
            false => format!(
                "SELECT 'account', User, account_locked, User_attributes->>'$.metadata' FROM mysql.user WHERE {condition}"
            ),
        };
        let query = format!(
            "SELECT 'clock', UNIX_TIMESTAMP(); {accounts}; SELECT 'session', User FROM information_schema.processlist WHERE {condition}"
        );
        let mut now_s = 0;
        let mut by_name = BTreeMap::<String, Account>::new();
        let prefix = marker_prefix(&self.user);
        for row in self.rows(&query).await? {
            let (user, text) = (cell(&row, 1), cell(&row, 2));
            match (cell(&row, 0).as_str(), by_name.get_mut(&user)) {
                ("clock", _) => now_s = user.parse().unwrap_or_default(),
                // This row is another host of the same account.
                ("account", Some(account)) => account.is_unlocked |= text == "N",
                ("account", None) => {
                    let account = Id::from_account_name(&user, &self.user).map(|id| Account {
                        id,
                        name: user.clone(),
                        sessions: 0,
                        is_unlocked: text == "N",
                        metadata: LeaseMetadata::from_json(&cell(&row, 3)),
                        now_s,
                    });
                    by_name.extend(account.map(|account| (user, account)));
                }
                ("mark", Some(Account { metadata: marks, .. })) => {
                    match text.strip_prefix(&prefix).and_then(|mark| mark.split_once('-')) {
                        Some(("end", at)) => marks.end = at.parse().ok(),
                        Some(("shut", at)) => marks.shut = marks.shut.or(at.parse().ok()),
                        Some((_, piece)) => marks.holder.get_or_insert_default().push_str(piece),
                        None => {}
                    }
                }
                ("session", Some(account)) => account.sessions += 1,
                _ => {}
            }
        }
        Ok((now_s, by_name.into_values().collect()))
    }

    async fn create(&mut self, new: &NewLease<'_>, end_s: u64) -> Result<(), AccountError> {
        let user = new.id.account_name(&self.user);
        let holder = new.holder.encode();
        let hosts = self.hosts(new.like).await?;
        let (first_host, _) = hosts
            .first()
            .ok_or_else(|| missing_account_error(&self.address, new.like))?;
        let user_clauses = hosts.iter().map(|(host, plugin)| {
            let plugin = SUPPORTED_PLUGINS
                .into_iter()
                .find(|supported| supported == plugin)
                .unwrap_or(self.default_plugin());
            format!(
                "{} {}",
                quote_account(&user, host),
                self.identified_clause(plugin, new.password)
            )
        });
        // The program knows its password already. No certificate has this issuer, so the program cannot log in until
        // the account has been given its real restrictions.
        let create = format!(
            "CREATE USER {} REQUIRE ISSUER 'not ready' PASSWORD EXPIRE NEVER",
            Vec::from_iter(user_clauses).join(", ")
        );
        if !self.is_mariadb {
            let metadata = LeaseMetadata {
                holder: Some(holder),
                end: Some(end_s),
                ..LeaseMetadata::default()
            };
            return self
                .run(&format!("{create} ATTRIBUTE {}", quote_literal(&metadata.to_json())))
                .await;
        }
        let pieces = holder.as_bytes().chunks(HOLDER_CHUNK_CHARS).enumerate();
        let pieces = pieces.map(|(number, piece)| format!("{number}-{}", String::from_utf8_lossy(piece)));
        let marker_texts = pieces.chain([format!("end-{end_s}")]);
        let marker_statements = marker_texts
            .map(|text| metadata_grant(&self.user, &text).grant_statement(&quote_account(&user, first_host), false));
        // The server runs a block to its end, even if this process dies.
        self.run(&format!(
            "BEGIN NOT ATOMIC {create}; {}; END",
            Vec::from_iter(marker_statements).join("; ")
        ))
        .await
    }

    async fn grant_privileges(
        &mut self,
        account: &Account,
        new: &NewLease<'_>,
    ) -> Result<Vec<AccountError>, AccountError> {
        self.copy_limits(new.like, &account.name, new.options.requires_tls)
            .await?;
        let mut missing = self.copy_grants(new.like, &account.name).await?;
        match self.copy_default_roles(new.like, &account.name).await {
            // The default role may be among the missing privileges.
            Err(error) if !missing.is_empty() && !error.is_unreachable() => missing.push(error),
            result => result?,
        }
        Ok(missing)
    }

    async fn extend(&mut self, account: &Account, end_s: u64) -> Result<(), AccountError> {
        let (first_account, all_accounts) = self.quoted_account_names(account).await?;
        if !self.is_mariadb {
            let metadata = LeaseMetadata {
                end: Some(end_s),
                ..LeaseMetadata::default()
            };
            return self
                .run(&format!(
                    "ALTER USER {all_accounts} ATTRIBUTE {}",
                    quote_literal(&metadata.to_json())
                ))
                .await;
        }
        let [new, old] = [end_s, account.metadata.end.unwrap_or_default()]
            .map(|end| metadata_grant(&self.user, &format!("end-{end}")));
        self.run(&format!(
            "BEGIN NOT ATOMIC {}; {}; END",
            new.grant_statement(&first_account, false),
            old.revoke_statement(&first_account)
        ))
        .await
    }

    async fn lock_account(&mut self, account: &Account, at_s: u64) -> Result<(), AccountError> {
        let (first_account, all_accounts) = self.quoted_account_names(account).await?;
        let lock = format!("ALTER USER {all_accounts} ACCOUNT LOCK");
        let metadata = LeaseMetadata {
            shut: Some(at_s),
            ..LeaseMetadata::default()
        };
        self.run(&match self.is_mariadb {
            true => format!(
                "BEGIN NOT ATOMIC {lock}; {}; END",
                metadata_grant(&self.user, &format!("shut-{at_s}")).grant_statement(&first_account, false)
            ),
            false => format!("{lock} ATTRIBUTE {}", quote_literal(&metadata.to_json())),
        })
        .await
    }

    async fn disconnect(&mut self, account: &Account) -> Result<(), AccountError> {
        match self.kill_sessions(&account.name).await {
            // On managed servers, nobody may grant that privilege. So the account terminates its own sessions, with a
            // password that only we know.
            Err(error)
                if error.category == ErrorCategory::PermissionDenied
                    && self.query_text("SELECT @@read_only + 0").await? == "0" =>
            {
                let (_, all_accounts) = self.quoted_account_names(account).await?;
                let unlimited = "MAX_USER_CONNECTIONS 0 MAX_CONNECTIONS_PER_HOUR 0 MAX_QUERIES_PER_HOUR 0";
                self.run(&format!("ALTER USER {all_accounts} REQUIRE NONE WITH {unlimited}"))
                    .await?;
                let result = self.revoke_access(&account.name, &Password::random()).await;
                self.run(&format!("ALTER USER {all_accounts} ACCOUNT LOCK"))
                    .await
                    .and(result)
            }
            result => result,
        }
    }

    async fn remove(&mut self, account: &Account) -> Result<(), AccountError> {
        let (_, all_accounts) = self.quoted_account_names(account).await?;
        if let Some(object) = self.objects_defined_by(&account.name).await?.first() {
            let message = format!("{object} runs as {}, and would fail without it", account.name);
            return Err(AccountError::new(
                message,
                "drop it, or recreate it with another DEFINER",
            ));
        }
        self.run(&format!("DROP USER IF EXISTS {all_accounts}")).await
    }
}

impl Mysql {
    /// Returns the grants of an account, including those of all roles that it can activate.
    async fn grants_with_roles(&mut self, account: &str) -> Result<Vec<Grant>, AccountError> {
        let hosts = self.hosts(account).await?;
        let mut pending: Vec<String> = hosts.iter().map(|(host, _)| quote_account(account, host)).collect();
        let mut visited = BTreeSet::new();
        let mut grants = Vec::new();
        while let Some(grantee) = pending.pop() {
            for (grant, _) in self.show_grants(&grantee).await? {
                if grant.object.is_none() {
                    let roles = grant.privileges.iter().cloned();
                    pending.extend(roles.filter(|role| visited.insert(role.clone())));
                }
                grants.push(grant);
            }
        }
        Ok(grants)
    }

    /// Returns two forms of an account's quoted `user@host` names: the name for its first host, and a comma-separated
    /// list for all its hosts. On MariaDB, the first holds the grants that store lease metadata.
    async fn quoted_account_names(&mut self, account: &Account) -> Result<(String, String), AccountError> {
        let hosts = self.hosts(&account.name).await?;
        let names: Vec<String> = hosts
            .iter()
            .map(|(host, _)| quote_account(&account.name, host))
            .collect();
        let missing_error = || {
            AccountError::new(
                format!("{} is missing the account {}", self.address, account.name),
                "symbolon lease list",
            )
        };
        Ok((names.first().ok_or_else(missing_error)?.clone(), names.join(", ")))
    }

    /// Lists the views, routines, triggers and events that run with an account's privileges.
    async fn objects_defined_by(&mut self, account: &str) -> Result<Vec<String>, AccountError> {
        // They are visible with the roles that were used to create them.
        if let Some((_, roles)) = self.default_roles(account).await?.first() {
            self.run(&format!("SET ROLE {roles}")).await?;
        }
        let definer = quote_literal(&format!("{account}@%"));
        let as_definer = "AND SECURITY_TYPE = 'DEFINER'";
        let kinds = [
            ("view", "TABLE", as_definer),
            ("routine", "ROUTINE", as_definer),
            ("trigger", "TRIGGER", ""),
            ("event", "EVENT", ""),
        ];
        let query = kinds.map(|(kind, column, condition)| {
            format!(
                "SELECT CONCAT('the {kind} ', {column}_SCHEMA, '.', {column}_NAME) FROM information_schema.{kind}s \
                 WHERE DEFINER LIKE {definer} {condition}"
            )
        });
        self.query_column(&query.join("; ")).await
    }
}
