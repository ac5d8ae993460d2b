//! Support for MySQL 8 and later, and MariaDB 10.4 and later. An account there is a user name with several hosts, each
//! of which has its own password. All of them get the same password.

mod accounts;
mod grants;
mod hashes;
mod leases;
mod limits;
mod revocation;
mod show_grants;

use std::time::Duration;

use async_trait::async_trait;
use sqlx::mysql::{MySqlConnectOptions, MySqlDatabaseError, MySqlRow, MySqlSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions, MySqlConnection, Row};
use symbolon_crypto::enc::sha256;
use tokio::time::{Instant, sleep, timeout};

pub use grants::Grant;
use hashes::hash;
pub use show_grants::{UnknownSyntax, parse as parse_grant};

use crate::address::Address;
use crate::password::Password;
use crate::server::{
    LOCK_TIMEOUT, POLL_INTERVAL, SERVER_TIMEOUT, Server, lock_timeout_error, summarize_sessions, timeout_error,
};
use crate::{AccountError, ErrorCategory};

/// The server's error codes for a rejected login.
const LOGIN_REJECTED_CODES: [u16; 2] = [1045, 1698];
/// The error codes for statements that need more privileges.
const PERMISSION_DENIED_CODES: [u16; 10] = [1044, 1045, 1095, 1142, 1143, 1227, 1370, 1410, 1698, 1787];
/// The error codes for accounts that are locked, or whose password has expired.
const ACCOUNT_LOCKED_CODES: [u16; 4] = [1820, 1862, 3118, ACCOUNT_BLOCKED_CODE];
/// MariaDB's error code for an account with too many failed logins.
const ACCOUNT_BLOCKED_CODE: u16 = 4151;
/// The error codes for accounts that have reached their session limit, or may not use the database.
const NO_SESSION_CODES: [u16; 3] = [1044, 1203, 1226];
/// The error codes for privileges on an object that has since been dropped.
const OBJECT_DROPPED_CODES: [u16; 3] = [1054, 1146, 1305];

/// A session on a MySQL or MariaDB server.
pub(crate) struct Mysql {
    connection: MySqlConnection,
    address: Address,
    user: String,
    is_mariadb: bool,
}

impl Mysql {
    pub(crate) async fn log_in(address: &Address, user: &str, password: &Password) -> Result<Self, AccountError> {
        let probe = revocation::check(address).await?;
        let mode = match address.tls {
            true => MySqlSslMode::VerifyIdentity,
            // MySQL accepts passwords only over encrypted connections, for which it generates its own certificate.
            false => MySqlSslMode::Preferred,
        };
        let options = MySqlConnectOptions::new()
            .host(&address.host)
            .port(address.port)
            .ssl_mode(mode);
        let options = options
            .username(user)
            .password(password.expose())
            .disable_statement_logging();
        let result = timeout(SERVER_TIMEOUT, options.connect())
            .await
            .map_err(|_| timeout_error(address))?;
        if let (Some(probe), Err(_)) = (probe, &result) {
            probe.finish().await;
        }
        let connection = result.map_err(|error| match error_code(&error) {
            Some(code) if LOGIN_REJECTED_CODES.contains(&code) => AccountError::login_rejected(address, user),
            Some(code) if ACCOUNT_LOCKED_CODES.contains(&code) => {
                let statement = match code {
                    ACCOUNT_BLOCKED_CODE => "FLUSH PRIVILEGES".to_owned(),
                    _ => format!("ALTER USER {} ACCOUNT UNLOCK", quote_identifier(user)),
                };
                AccountError::locked(address, user, &statement).because(error.to_string())
            }
            Some(code) if NO_SESSION_CODES.contains(&code) => AccountError {
                category: ErrorCategory::Session,
                message: format!("{address} accepted the password of {user}, but did not open a session"),
                next_step: "raise the account's connection limit, or grant it access to the database".to_owned(),
                ..to_account_error(address, user, &error)
            },
            _ => to_account_error(address, user, &error),
        })?;
        let mut server = Self {
            connection,
            address: address.clone(),
            user: user.to_owned(),
            is_mariadb: false,
        };
        // These settings fix how the session quotes names and strings, and how it parses ours.
        server
            .run("SET SESSION sql_mode = '', sql_quote_show_create = 1, wait_timeout = 60, lock_wait_timeout = 20")
            .await?;
        server.is_mariadb = server.query_text("SELECT version()").await?.contains("MariaDB");
        Ok(server)
    }

    async fn rows(&mut self, statement: &str) -> Result<Vec<MySqlRow>, AccountError> {
        let query = sqlx::raw_sql(AssertSqlSafe(statement)).fetch_all(&mut self.connection);
        let result = timeout(SERVER_TIMEOUT, query)
            .await
            .map_err(|_| timeout_error(&self.address))?;
        result.map_err(|error| to_account_error(&self.address, &self.user, &error))
    }

    async fn run(&mut self, statement: &str) -> Result<(), AccountError> {
        self.rows(statement).await.map(drop)
    }

    /// Runs a query and returns its first cell, or an empty string if there is none.
    async fn query_text(&mut self, statement: &str) -> Result<String, AccountError> {
        Ok(self
            .rows(statement)
            .await?
            .first()
            .map(|row| cell(row, 0))
            .unwrap_or_default())
    }

    /// Runs a query and returns its first column.
    async fn query_column(&mut self, statement: &str) -> Result<Vec<String>, AccountError> {
        Ok(self.rows(statement).await?.iter().map(|row| cell(row, 0)).collect())
    }

    /// Returns the `IDENTIFIED` clause for a password. MariaDB logs statements verbatim, so it is sent only the hash.
    fn identified_clause(&self, plugin: &str, password: &Password) -> String {
        match self.is_mariadb {
            true => format!(
                "IDENTIFIED VIA {plugin} USING {}",
                quote_literal(&hash(plugin, password))
            ),
            false => format!("IDENTIFIED WITH {plugin} BY {}", quote_literal(password.expose())),
        }
    }

    /// Terminates all sessions of an account except this one.
    async fn kill_sessions(&mut self, account: &str) -> Result<(), AccountError> {
        let own_id = self.query_text("SELECT CAST(connection_id() AS CHAR)").await?;
        for (user, _, id) in self.processes().await? {
            if user == account && id != own_id {
                // The session may have closed in the meantime.
                match self.run(&format!("KILL {id}")).await {
                    Err(error) if !error.causes.iter().any(|reason| reason.contains("Unknown thread")) => {
                        return Err(error);
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn default_plugin(&self) -> &'static str {
        if self.is_mariadb {
            "mysql_native_password"
        } else {
            "caching_sha2_password"
        }
    }

    /// Lists the sessions that this user may see, as user, host and id.
    async fn processes(&mut self) -> Result<Vec<(String, String, String)>, AccountError> {
        let rows = self.rows("SHOW PROCESSLIST").await?;
        let process = |row: &MySqlRow| {
            let host = cell(row, 2);
            let host = host.rsplit_once(':').map_or(host.as_str(), |(host, _)| host);
            (cell(row, 1), host.to_owned(), cell(row, 0))
        };
        Ok(rows.iter().map(process).collect())
    }
}

#[async_trait]
impl Server for Mysql {
    async fn lock(&mut self, owner: &str) -> Result<(), AccountError> {
        let hash = sha256(format!("symbolon rotation {owner}").as_bytes());
        let name: String = hash.iter().take(16).map(|byte| format!("{byte:02x}")).collect();
        let deadline = Instant::now() + LOCK_TIMEOUT;
        while self
            .query_text(&format!("SELECT CAST(GET_LOCK('{name}', 0) AS CHAR)"))
            .await?
            != "1"
        {
            if Instant::now() >= deadline {
                return Err(lock_timeout_error(owner));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn sync_alternate(&mut self, owner: &str, alternate: &str) -> Result<(), AccountError> {
        self.copy_hosts(owner, alternate).await?;
        self.copy_limits(owner, alternate, false).await?;
        // Programs would fail with an alternate account that lacks a privilege.
        if let Some(missing) = self.copy_grants(owner, alternate).await?.pop() {
            return Err(missing);
        }
        self.copy_default_roles(owner, alternate).await
    }

    async fn sessions(&mut self, account: &str) -> Result<Vec<String>, AccountError> {
        let processes = self.processes().await?;
        let account_processes = processes.into_iter().filter(|(user, ..)| user == account);
        Ok(summarize_sessions(
            account_processes.map(|(_, host, _)| (String::new(), host)),
        ))
    }

    async fn set_password(&mut self, account: &str, password: &Password) -> Result<(), AccountError> {
        let mut changes = Vec::new();
        for (host, plugin) in self.hosts(account).await? {
            changes.push(format!(
                "{} {}",
                quote_account(account, &host),
                self.identified_clause(&plugin, password)
            ));
        }
        if changes.is_empty() {
            return Err(AccountError::new(
                format!("{} is missing the account {account}", self.address),
                "as an admin: recreate it with the privileges of the other account",
            ));
        }
        self.run(&format!("ALTER USER {}", changes.join(", "))).await
    }

    async fn password_expires_within(&mut self, account: &str, time: Duration) -> Result<bool, AccountError> {
        let (changed, lifetime, table) = match self.is_mariadb {
            true => (
                "JSON_VALUE(Priv, '$.password_last_changed')",
                "NULLIF(CAST(JSON_VALUE(Priv, '$.password_lifetime') AS SIGNED), -1)",
                "global_priv",
            ),
            false => ("UNIX_TIMESTAMP(password_last_changed)", "password_lifetime", "user"),
        };
        let days = format!("COALESCE({lifetime}, @@global.default_password_lifetime)");
        let query = format!(
            "SELECT User FROM mysql.{table} WHERE User = {} AND {days} > 0 AND {changed} + 86400 * {days} < UNIX_TIMESTAMP() + {}",
            quote_literal(account),
            time.as_secs()
        );
        match self.query_column(&query).await {
            // On some managed servers, nobody may read the password's expiry.
            Err(error)
                if matches!(
                    error.category,
                    ErrorCategory::PermissionDenied | ErrorCategory::ObjectDropped
                ) =>
            {
                Ok(false)
            }
            result => Ok(!result?.is_empty()),
        }
    }

    async fn extend_password_validity(&mut self, _: &str, _: &str, _: Duration) -> Result<(), AccountError> {
        Ok(())
    }

    async fn terminate_sessions(&mut self, account: &str, password: &Password) -> Result<(), AccountError> {
        // Every user may terminate its own sessions, whereas many admins cannot grant the privilege to terminate those
        // of others.
        let mut session = Self::log_in(&self.address, account, password).await?;
        session.kill_sessions(account).await
    }

    async fn revoke_access(&mut self, account: &str, password: &Password) -> Result<(), AccountError> {
        self.set_password(account, password).await?;
        let hosts = self.hosts(account).await?;
        let names: Vec<String> = hosts.iter().map(|(host, _)| quote_account(account, host)).collect();
        // The account is unlocked so that it can terminate its sessions. Nobody else knows this password.
        self.run(&format!("ALTER USER {} ACCOUNT UNLOCK", names.join(", ")))
            .await?;
        if !self.is_mariadb {
            self.run(&format!(
                "ALTER USER {}",
                names.join(" DISCARD OLD PASSWORD, ") + " DISCARD OLD PASSWORD"
            ))
            .await?;
        }
        self.terminate_sessions(account, password).await
    }
}

/// Returns a cell of a row as text, or an empty string if there is none.
fn cell(row: &MySqlRow, column: usize) -> String {
    let text = row.try_get_unchecked::<Option<String>, _>(column);
    text.ok().flatten().unwrap_or_default()
}

/// Quotes a user and a host as an account name.
fn quote_account(user: &str, host: &str) -> String {
    format!("{}@{}", quote_identifier(user), quote_identifier(host))
}

fn quote_identifier(text: &str) -> String {
    format!("`{}`", text.replace('`', "``"))
}

fn quote_literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

fn error_code(error: &sqlx::Error) -> Option<u16> {
    let db_error = error.as_database_error()?;
    Some(db_error.try_downcast_ref::<MySqlDatabaseError>()?.number())
}

fn to_account_error(address: &Address, user: &str, error: &sqlx::Error) -> AccountError {
    let reason = match error {
        sqlx::Error::Database(db_error) => db_error.message().to_owned(),
        sqlx::Error::Io(error) => error.to_string(),
        sqlx::Error::Tls(error) => error.to_string(),
        error => error.to_string(),
    };
    let Some(code) = error_code(error) else {
        let next = match reason.as_str() {
            reason if reason.contains("does not support TLS") => {
                "enable TLS on the server (ssl_cert, ssl_key); if the network protects the connection, add ?ssl-mode=disabled to the address"
            }
            reason if reason.contains("certificate") => return AccountError::untrusted_certificate(address, reason),
            _ => "check the host and port, and that the server is listening",
        };
        return AccountError::unreachable(address, reason, next);
    };
    let (message, next, category) = match code {
        1049 => (
            format!("{address}: the database does not exist"),
            "check the database name in the address: mysql://ADMIN@HOST/DATABASE",
            ErrorCategory::Other,
        ),
        1129 | 1130 => (
            format!("{address} does not allow {user} to connect from this host"),
            "check which hosts the account may log in from",
            ErrorCategory::Other,
        ),
        code if PERMISSION_DENIED_CODES.contains(&code) => (
            format!("{user} lacks the required privileges on {address}"),
            "as an admin with these privileges: run the same symbolon database add again",
            ErrorCategory::PermissionDenied,
        ),
        _ if reason.contains("GET_LOCK") => (
            format!("{address} does not allow the locks that prevent concurrent password changes"),
            "on Percona XtraDB Cluster: SET GLOBAL pxc_strict_mode = PERMISSIVE; or rotate with your own program: symbolon rotation add --help",
            ErrorCategory::Other,
        ),
        1290 if reason.contains("strict") => (
            format!("{address} validates passwords, and so rejects a password hash"),
            "SET GLOBAL strict_password_validation = OFF; only the hash is sent, because the server's logs record the statements",
            ErrorCategory::Other,
        ),
        code if OBJECT_DROPPED_CODES.contains(&code) => (
            format!("{address} lacks an object that the statement refers to"),
            "see the reason",
            ErrorCategory::ObjectDropped,
        ),
        // The password is too weak, or was used before: an interrupted call may have set it already.
        1819 | 3638 => (
            format!("{address} rejected the new password"),
            "see the reason",
            ErrorCategory::NewPassword,
        ),
        _ => (
            format!("{address} rejected the request"),
            "see the reason",
            ErrorCategory::Other,
        ),
    };
    AccountError {
        category,
        ..AccountError::new(message, next).because(reason)
    }
}
