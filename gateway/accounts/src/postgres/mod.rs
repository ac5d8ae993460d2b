//! Support for PostgreSQL 14 and later. One managing account, which is not a superuser, changes the other accounts.

mod accounts;
mod defaults;
mod leases;
mod membership;
mod password_hash;

use std::collections::BTreeMap;
use std::error::Error as _;
use std::future::Future;
use std::time::Duration;

use async_trait::async_trait;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use symbolon_crypto::enc::sha256;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config, NoTls, Row, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::address::Address;
use crate::password::Password;
use crate::server::{
    LOCK_TIMEOUT, POLL_INTERVAL, SERVER_TIMEOUT, Server, lock_timeout_error, summarize_sessions, timeout_error,
};
use crate::{AccountError, ErrorCategory};

/// The oldest supported version of PostgreSQL, which is 14. It is the first that can close idle sessions, which
/// [`Postgres::lock`] depends on.
const OLDEST_VERSION: i32 = 140_000;

/// A session on a PostgreSQL server.
pub(crate) struct Postgres {
    client: Client,
    address: Address,
    user: String,
    password: Password,
    /// The search path of accounts that have none of their own.
    search_path: String,
    /// A cache of whether the server stores each account's password as MD5.
    uses_md5: BTreeMap<String, bool>,
}

impl Postgres {
    pub(crate) async fn log_in(address: &Address, user: &str, password: &Password) -> Result<Self, AccountError> {
        let mut config = Config::new();
        config.host(&address.host).port(address.port).dbname(&address.name);
        config
            .user(user)
            .password(password.expose())
            .application_name("symbolon");
        let connecting = async {
            match address.tls {
                true => {
                    config.ssl_mode(SslMode::Require);
                    let tls =
                        crate::tls::client_config().map_err(|reason| AccountError::new(reason, "see the message"))?;
                    Ok::<_, AccountError>(open(&config, MakeRustlsConnect::new(tls)).await)
                }
                false => {
                    config.ssl_mode(SslMode::Disable);
                    Ok(open(&config, NoTls).await)
                }
            }
        };
        let result = timeout(SERVER_TIMEOUT, connecting)
            .await
            .map_err(|_| timeout_error(address))??;
        let client = result.map_err(|error| {
            // The server reports these errors only after it has checked the password.
            let password_accepted = error.as_db_error().is_some_and(|db_error| {
                let code = db_error.code();
                *code == SqlState::INSUFFICIENT_PRIVILEGE
                    || *code == SqlState::TOO_MANY_CONNECTIONS && db_error.routine() != Some("InitProcess")
            });
            match (to_account_error(address, user, &error), password_accepted) {
                (converted, true) => AccountError {
                    category: ErrorCategory::Session,
                    message: format!("{address} accepted the password of {user}, but did not open a session"),
                    next_step: match error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS) {
                        true => "raise its connection limit: ALTER ROLE … CONNECTION LIMIT",
                        false => "GRANT CONNECT ON DATABASE … to it, or to the account whose privileges it has",
                    }
                    .to_owned(),
                    ..converted
                },
                (converted, false) => converted,
            }
        });
        Ok(Self {
            client: client?,
            search_path: String::new(),
            uses_md5: BTreeMap::new(),
            address: address.clone(),
            user: user.to_owned(),
            password: Password::new(password.expose()),
        })
    }

    /// Logs in, and pins the search path so that the session can safely run statements.
    ///
    /// The owner of a database chooses the settings of its sessions, and a lease may have the owner's privileges. By
    /// putting its own tables and functions first in the search path, such a lease could act as `user`.
    pub(crate) async fn log_in_hardened(
        address: &Address,
        user: &str,
        password: &Password,
    ) -> Result<Self, AccountError> {
        let mut session = Self::log_in(address, user, password).await?;
        let default_path = session.rows("SHOW search_path").await?.pop();
        session.search_path = default_path.map(|row| row.get(0)).unwrap_or_default();
        session.run("SET search_path = pg_catalog, pg_temp").await?;
        Ok(session)
    }

    /// Runs a query in one round trip, and returns its rows.
    async fn rows(&self, query: &str) -> Result<Vec<Row>, AccountError> {
        self.with_timeout(self.client.query_typed(query, &[])).await
    }

    async fn terminate_backends(&self, account: &str) -> Result<(), AccountError> {
        let account = escape_literal(account);
        self.run(&format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = {account}"
        ))
        .await
    }

    /// Awaits a query with the server timeout, and converts its error.
    async fn with_timeout<T>(
        &self,
        future: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, AccountError> {
        let result = timeout(SERVER_TIMEOUT, future)
            .await
            .map_err(|_| timeout_error(&self.address))?;
        result.map_err(|error| to_account_error(&self.address, &self.user, &error))
    }

    async fn run(&self, statements: &str) -> Result<(), AccountError> {
        self.with_timeout(self.client.batch_execute(statements)).await
    }

    /// Runs SQL statements. Returns false, instead of failing, if the server rejects them with the SQLSTATE
    /// `tolerated_code`.
    async fn run_unless(&self, tolerated_code: &SqlState, statements: &str) -> Result<bool, AccountError> {
        self.run_unless_any(std::slice::from_ref(tolerated_code), statements)
            .await
    }

    async fn run_unless_any(&self, tolerated_codes: &[SqlState], statements: &str) -> Result<bool, AccountError> {
        match timeout(SERVER_TIMEOUT, self.client.batch_execute(statements)).await {
            Ok(Err(error)) if error.code().is_some_and(|code| tolerated_codes.contains(code)) => Ok(false),
            Ok(result) => result
                .map(|()| true)
                .map_err(|error| to_account_error(&self.address, &self.user, &error)),
            Err(_) => Err(timeout_error(&self.address)),
        }
    }
}

#[async_trait]
impl Server for Postgres {
    async fn lock(&mut self, owner: &str) -> Result<(), AccountError> {
        // A table that is in use is not worth waiting for, because others would queue behind us.
        self.run("SET idle_session_timeout = '60s'; SET lock_timeout = '2s'")
            .await?;
        let hash = sha256(format!("symbolon rotation {owner}").as_bytes());
        let key = i64::from_be_bytes(*hash.first_chunk().unwrap_or(&[0; 8]));
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            let query = "SELECT pg_try_advisory_lock($1)";
            if self.with_timeout(self.client.query_one(query, &[&key])).await?.get(0) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(lock_timeout_error(owner));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn set_password(&mut self, account: &str, password: &Password) -> Result<(), AccountError> {
        let alter = format!("ALTER ROLE {}", escape_identifier(account));
        self.run_with_password((account, password), account, |hash| format!("{alter} PASSWORD {hash}"))
            .await
    }

    async fn sessions(&mut self, account: &str) -> Result<Vec<String>, AccountError> {
        let query = "SELECT coalesce(application_name, ''), coalesce(host(client_addr), '') FROM pg_stat_activity WHERE usename = $1";
        let rows = self.with_timeout(self.client.query(query, &[&account])).await?;
        Ok(summarize_sessions(rows.iter().map(|row| (row.get(0), row.get(1)))))
    }

    async fn sync_alternate(&mut self, owner: &str, alternate: &str) -> Result<(), AccountError> {
        self.copy_settings(owner, alternate).await?;
        self.copy_connection_limit(owner, alternate).await?;
        // The alternate account owns objects only if a program has reset its session's role.
        let other_databases_query = "SELECT DISTINCT datname FROM pg_shdepend JOIN pg_database ON pg_database.oid = dbid \
                         WHERE refclassid = 'pg_authid'::regclass AND deptype = 'o' AND datname <> current_database() \
                         AND refobjid = (SELECT oid FROM pg_roles WHERE rolname = $1)";
        let other_databases = self
            .with_timeout(self.client.query(other_databases_query, &[&alternate]))
            .await?;
        let owner = escape_identifier(owner);
        let alternate = escape_identifier(alternate);
        let reassign = format!("REASSIGN OWNED BY {alternate} TO {owner}");
        for row in other_databases {
            let address = Address {
                name: row.get(0),
                ..self.address.clone()
            };
            // We may be unable to log in there. The owner's privileges then stay as they were.
            if let Ok(session) = Self::log_in_hardened(&address, &self.user, &self.password).await {
                session.run("SET lock_timeout = '2s'").await?;
                session.run_unless(&SqlState::LOCK_NOT_AVAILABLE, &reassign).await?;
            }
        }
        // A table is in use: the next run tries again.
        self.run_unless(&SqlState::LOCK_NOT_AVAILABLE, &reassign)
            .await
            .map(drop)
    }

    async fn password_expires_within(&mut self, account: &str, time: Duration) -> Result<bool, AccountError> {
        let query = "SELECT coalesce(rolvaliduntil < now() + make_interval(secs => $2), false) FROM pg_roles WHERE rolname = $1";
        let row = self
            .with_timeout(self.client.query_opt(query, &[&account, &time.as_secs_f64()]))
            .await?;
        Ok(row.is_some_and(|row| row.get(0)))
    }

    async fn extend_password_validity(
        &mut self,
        account: &str,
        other: &str,
        time: Duration,
    ) -> Result<(), AccountError> {
        let query = "SELECT to_char(greatest(now() + make_interval(secs => $3), max(rolvaliduntil) FILTER (WHERE isfinite(rolvaliduntil))) \
                     AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS\"+00\"') \
                     FROM pg_roles WHERE rolname IN ($1, $2) HAVING bool_or(isfinite(rolvaliduntil))";
        let seconds = time.as_secs_f64();
        let row = self
            .with_timeout(self.client.query_opt(query, &[&account, &other, &seconds]))
            .await?;
        let Some(row) = row else {
            return Ok(());
        };
        let account = escape_identifier(account);
        let expiry = escape_literal(row.get(0));
        self.run(&format!("ALTER ROLE {account} VALID UNTIL {expiry}")).await
    }

    async fn terminate_sessions(&mut self, account: &str, _: &Password) -> Result<(), AccountError> {
        self.terminate_backends(account).await
    }

    async fn revoke_access(&mut self, account: &str, password: &Password) -> Result<(), AccountError> {
        self.set_password(account, password).await?;
        self.terminate_sessions(account, password).await
    }
}

async fn open<T>(config: &Config, tls: T) -> Result<Client, tokio_postgres::Error>
where
    T: MakeTlsConnect<Socket>,
    T::Stream: Send + 'static,
{
    let (client, connection) = config.connect(tls).await?;
    // If the connection breaks, the next statement fails.
    tokio::spawn(connection);
    Ok(client)
}

fn to_account_error(address: &Address, user: &str, error: &tokio_postgres::Error) -> AccountError {
    let host_and_port = format!("{}:{}", address.host, address.port);
    let Some(db_error) = error.as_db_error() else {
        let reason = error.source().map_or_else(|| error.to_string(), ToString::to_string);
        let next = match reason.as_str() {
            reason if reason.contains("does not support TLS") => {
                "enable `ssl` in postgresql.conf; if the network protects the connection, add ?sslmode=disable to the address"
            }
            reason if reason.contains("certificate") => return AccountError::untrusted_certificate(address, reason),
            _ => "check the host and port, and that the server is listening",
        };
        return AccountError::unreachable(address, reason, next);
    };
    let (message, next) = match db_error.code() {
        code if *code == SqlState::INVALID_PASSWORD => return AccountError::login_rejected(address, user),
        code if *code == SqlState::INVALID_AUTHORIZATION_SPECIFICATION
            && db_error.routine() == Some("InitializeSessionUserId") =>
        {
            return AccountError::locked(address, user, &format!("ALTER ROLE {user} LOGIN")).because(db_error.message());
        }
        code if *code == SqlState::INVALID_AUTHORIZATION_SPECIFICATION
            && db_error.message().contains("client certificate") =>
        {
            let message = format!("{host_and_port} requires a client certificate from {user}");
            let next = format!("in pg_hba.conf, admit {user} from this machine without clientcert, before other lines");
            return AccountError {
                category: ErrorCategory::ClientCertificate,
                ..AccountError::new(message, next).because(db_error.message())
            };
        }
        code if *code == SqlState::INVALID_AUTHORIZATION_SPECIFICATION => (
            format!("{host_and_port} does not allow {user} to connect"),
            "pg_hba.conf on the server controls who may log in from where; `+ACCOUNT` also matches the accounts with its privileges".to_owned(),
        ),
        code if *code == SqlState::INVALID_CATALOG_NAME => (
            format!("{host_and_port} has no database {}", address.name),
            "check the database name in the address: postgres://ADMIN@HOST/DATABASE".to_owned(),
        ),
        code if *code == SqlState::INSUFFICIENT_PRIVILEGE && db_error.file() == Some("guc.c") => (
            format!("{user} may not copy a setting of that account on {host_and_port}"),
            format!("as a superuser: GRANT SET ON PARAMETER … TO {user}"),
        ),
        code if *code == SqlState::INSUFFICIENT_PRIVILEGE => (
            format!("{user} lacks the required privileges on {host_and_port}"),
            "use an account that can create roles: ALTER ROLE … CREATEROLE".to_owned(),
        ),
        code if *code == SqlState::UNDEFINED_OBJECT => (
            format!("{host_and_port} is missing an account"),
            "run the same symbolon rotation add again to recreate it".to_owned(),
        ),
        _ => (format!("{host_and_port} rejected the request"), "see the reason".to_owned()),
    };
    let detail = db_error.detail().and_then(|detail| detail.lines().next());
    detail.into_iter().fold(
        AccountError::new(message, next).because(db_error.message()),
        AccountError::because,
    )
}
