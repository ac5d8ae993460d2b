//! Support for Redis 7 and later, and Valkey. Replicas have their own accounts, so each change on the primary is copied
//! to them.

mod leases;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use async_trait::async_trait;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, ErrorKind, FromRedisValue, RedisConnectionInfo, RedisError, cmd};
use symbolon_crypto::enc::sha256;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::AccountError;
use crate::address::Address;
use crate::lease::is_lease;
use crate::password::Password;
use crate::server::{
    LOCK_TIMEOUT, POLL_INTERVAL, SERVER_TIMEOUT, Server, Setup, lock_timeout_error, name_taken_error,
    summarize_sessions, timeout_error,
};

/// The oldest supported major version of Redis. It is the first with ACL selectors, which Symbolon uses to mark the
/// accounts that it creates.
const OLDEST_VERSION: u32 = 7;
/// The ACL rules of the managing account, with which Symbolon changes other accounts.
const MANAGER_RULES: [&str; 10] = [
    "-@all",
    "+acl",
    "+client|list",
    "+client|kill",
    "+client|setname",
    "+config|get",
    "+config|rewrite",
    "+info",
    "+ping",
    "+auth",
];

/// A session on a Redis or Valkey server.
pub(crate) struct Redis {
    connection: MultiplexedConnection,
    address: Address,
    user: String,
    password: Password,
}

impl Redis {
    pub(crate) async fn log_in(address: &Address, user: &str, password: &Password) -> Result<Self, AccountError> {
        let unreachable = |reason: String| {
            let next = match reason.contains("certificate") {
                true => "set SSL_CERT_FILE to the file of its certificate authority",
                false => "check the host and port, and that the server is listening (with TLS only for rediss://)",
            };
            AccountError::unreachable(address, reason, next)
        };
        let connecting = async {
            let stream = TcpStream::connect((address.host.as_str(), address.port)).await;
            let stream = stream.map_err(|error| unreachable(error.to_string()))?;
            if !address.tls {
                return open(stream, user, password)
                    .await
                    .map_err(|error| to_account_error(address, user, &error));
            }
            let tls = crate::tls::client_config().map_err(&unreachable)?;
            let name = ServerName::try_from(address.host.clone()).map_err(|error| unreachable(error.to_string()))?;
            let stream = TlsConnector::from(std::sync::Arc::new(tls)).connect(name, stream).await;
            let stream = stream.map_err(|error| unreachable(error.to_string()))?;
            open(stream, user, password)
                .await
                .map_err(|error| to_account_error(address, user, &error))
        };
        Ok(Self {
            connection: timeout(SERVER_TIMEOUT, connecting)
                .await
                .map_err(|_| timeout_error(address))??,
            address: address.clone(),
            user: user.to_owned(),
            password: Password::new(password.expose()),
        })
    }

    async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, AccountError> {
        let result = command.query_async(&mut self.connection).await;
        result.map_err(|error| to_account_error(&self.address, &self.user, &error))
    }

    async fn info(&mut self) -> Result<BTreeMap<String, String>, AccountError> {
        let text: String = self.query(&cmd("INFO")).await?;
        let pairs = text.lines().filter_map(|line| line.split_once(':'));
        Ok(pairs
            .map(|(name, value)| (name.to_owned(), value.trim().to_owned()))
            .collect())
    }

    /// Returns the rules of an account as `ACL SETUSER` takes them, or `None` if there is no such account.
    async fn rules(&mut self, account: &str) -> Result<Option<Vec<String>>, AccountError> {
        Ok(self.accounts().await?.remove(account))
    }

    async fn accounts(&mut self) -> Result<BTreeMap<String, Vec<String>>, AccountError> {
        let lines: Vec<String> = self.query(cmd("ACL").arg("LIST")).await?;
        let account = |line: String| {
            let mut words = line.split(' ').map(str::to_owned).skip(1);
            Some((words.next()?, words.collect()))
        };
        Ok(lines.into_iter().filter_map(account).collect())
    }

    async fn replace_rules(&mut self, account: &str, rules: &[String]) -> Result<(), AccountError> {
        let rules = rules.iter().filter(|rule| !rule.is_empty());
        let rules: Vec<&String> = rules.collect();
        self.query(cmd("ACL").arg("SETUSER").arg(account).arg("reset").arg(rules))
            .await
    }

    /// Saves the accounts, so that a change survives a restart of the server.
    async fn persist_accounts(&mut self) -> Result<(), AccountError> {
        let file: Vec<String> = self.query(cmd("CONFIG").arg("GET").arg("aclfile")).await?;
        let result = match file.get(1).is_some_and(|file| !file.is_empty()) {
            true => self.query(cmd("ACL").arg("SAVE")).await,
            false => self.query(cmd("CONFIG").arg("REWRITE")).await,
        };
        result.map_err(|error| AccountError {
            message: format!("{} would revert to the old passwords after a restart", self.address),
            next_step: "store its accounts in a file: `aclfile /etc/redis/users.acl` in redis.conf".to_owned(),
            ..error
        })
    }

    /// Lists the sessions on this server, each as a map of its fields.
    async fn clients(&mut self) -> Result<Vec<BTreeMap<String, String>>, AccountError> {
        let text: String = self.query(cmd("CLIENT").arg("LIST")).await?;
        let fields = |line: &str| -> BTreeMap<String, String> {
            let fields = line.split(' ').filter_map(|field| field.split_once('='));
            fields
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect()
        };
        Ok(text.lines().map(fields).collect())
    }

    /// Logs in to each replica of this server.
    async fn replicas(&mut self) -> Result<Vec<Self>, AccountError> {
        let mut sessions = Vec::new();
        for (name, value) in self.info().await? {
            let is_replica = name
                .strip_prefix("slave")
                .is_some_and(|number| number.parse::<u32>().is_ok());
            let field = |name: &str| {
                value
                    .split(',')
                    .find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
            };
            if let (true, Some(host), Some(Ok(port))) = (is_replica, field("ip"), field("port").map(str::parse)) {
                let host = host.to_owned();
                let address = self.address.clone();
                let replica = Address { host, port, ..address };
                let session = Self::log_in(&replica, &self.user, &self.password).await;
                sessions.push(session.map_err(|error| match error.is_login_failure() {
                    true => AccountError::new(
                        format!(
                            "{replica} replicates {}, but has no account {}",
                            self.address, self.user
                        ),
                        "run the same symbolon database add again",
                    ),
                    false => AccountError {
                        next_step: "configure replicas to announce a reachable address: replica-announce-ip".to_owned(),
                        ..error
                    },
                })?);
            }
        }
        Ok(sessions)
    }

    /// Copies these accounts to the replicas.
    async fn copy_to_replicas(&mut self, accounts: &[&str]) -> Result<(), AccountError> {
        let on_primary = self.accounts().await?;
        for mut replica in self.replicas().await? {
            let on_replica = replica.accounts().await?;
            let mut has_changed = false;
            for account in accounts {
                if let (Some(rules), true) = (
                    on_primary.get(*account),
                    on_primary.get(*account) != on_replica.get(*account),
                ) {
                    replica.replace_rules(account, rules).await?;
                    // The replica may have been unreachable when the credentials leaked.
                    let mut kill = cmd("CLIENT");
                    kill.arg("KILL").arg("USER").arg(*account);
                    if *account != self.user {
                        let _: u64 = replica.query(&kill).await?;
                    }
                    has_changed = true;
                }
            }
            if has_changed {
                replica.persist_accounts().await?;
            }
        }
        Ok(())
    }

    /// Reconnects to the primary if this server is a replica, as after a failover. Only the primary propagates changes.
    async fn reconnect_to_primary(&mut self) -> Result<(), AccountError> {
        let info = self.info().await?;
        let field = |name: &str| info.get(name).map(String::as_str);
        if let (Some("slave"), Some(host), Some(Ok(port))) = (
            field("role"),
            field("master_host"),
            field("master_port").map(str::parse),
        ) {
            let host = host.to_owned();
            let address = self.address.clone();
            *self = Self::log_in(&Address { host, port, ..address }, &self.user, &self.password).await?;
        }
        Ok(())
    }

    /// Returns the ACL rule that marks an account as one that Symbolon created. The rule names a Redis key that does
    /// not exist.
    fn marker_rule(&self) -> String {
        format!("(~{}", self.user)
    }
}

#[async_trait]
impl Server for Redis {
    /// Locks the account `owner` against other rotations, by setting this session's client name. A session that sets
    /// the name later sees the earlier one, and backs off. A session that has been idle for a minute is considered
    /// hung, and is terminated.
    async fn lock(&mut self, owner: &str) -> Result<(), AccountError> {
        self.reconnect_to_primary().await?;
        let mut lock = "symbolon-rotation-".to_owned();
        for byte in sha256(owner.as_bytes()).iter().take(16) {
            let _ = write!(lock, "{byte:02x}");
        }
        let deadline = Instant::now() + 2 * LOCK_TIMEOUT;
        loop {
            let _: () = self.query(cmd("CLIENT").arg("SETNAME").arg(&lock)).await?;
            let mut contenders = self.clients().await?;
            contenders.retain(|client| client.get("name") == Some(&lock));
            if contenders.len() == 1 {
                return Ok(());
            }
            let _: () = self.query(cmd("CLIENT").arg("SETNAME").arg("")).await?;
            for client in contenders {
                let number = |name: &str| {
                    client
                        .get(name)
                        .and_then(|text| text.parse::<u64>().ok())
                        .unwrap_or_default()
                };
                if number("idle") >= LOCK_TIMEOUT.as_secs() {
                    let _: u64 = self
                        .query(cmd("CLIENT").arg("KILL").arg("ID").arg(number("id")))
                        .await?;
                }
            }
            if Instant::now() >= deadline {
                return Err(lock_timeout_error(owner));
            }
            sleep(POLL_INTERVAL.mul_f64(0.5 + rand::random::<f64>())).await;
        }
    }

    async fn sync_alternate(&mut self, owner: &str, alternate: &str) -> Result<(), AccountError> {
        let mut accounts = self.accounts().await?;
        let (Some(owner_rules), Some(current_rules)) = (accounts.remove(owner), accounts.remove(alternate)) else {
            let message = format!("{} is missing an account: {owner} or {alternate}", self.address);
            return Err(AccountError::new(
                message,
                "run the same symbolon rotation add again to recreate it",
            ));
        };
        let wanted = self.alternate_account_rules(
            &owner_rules,
            current_rules.iter().filter(|rule| rule.starts_with('#')).cloned(),
        );
        if wanted != current_rules {
            self.replace_rules(alternate, &wanted).await?;
            self.persist_accounts().await?;
        }
        let user = self.user.clone();
        self.copy_to_replicas(&[owner, alternate, &user]).await
    }

    async fn sessions(&mut self, account: &str) -> Result<Vec<String>, AccountError> {
        let mut clients = self.clients().await?;
        for mut replica in self.replicas().await? {
            clients.extend(replica.clients().await?);
        }
        clients.retain(|client| client.get("user").is_some_and(|user| user == account));
        let program = |client: BTreeMap<String, String>| {
            let text = |name: &str| client.get(name).filter(|text| !text.is_empty()).cloned();
            let host = text("addr").and_then(|addr| Some(addr.rsplit_once(':')?.0.to_owned()));
            (
                text("name").or_else(|| text("lib-name")).unwrap_or_default(),
                host.unwrap_or_default(),
            )
        };
        Ok(summarize_sessions(clients.into_iter().map(program)))
    }

    async fn set_password(&mut self, account: &str, password: &Password) -> Result<(), AccountError> {
        let mut command = cmd("ACL");
        command
            .arg("SETUSER")
            .arg(account)
            .arg("resetpass")
            .arg(password_rule(password));
        let _: () = self.query(&command).await?;
        self.persist_accounts().await?;
        self.copy_to_replicas(&[account]).await
    }

    async fn password_expires_within(&mut self, _: &str, _: Duration) -> Result<bool, AccountError> {
        Ok(false)
    }

    async fn extend_password_validity(&mut self, _: &str, _: &str, _: Duration) -> Result<(), AccountError> {
        Ok(())
    }

    async fn terminate_sessions(&mut self, account: &str, _: &Password) -> Result<(), AccountError> {
        let mut kill = cmd("CLIENT");
        kill.arg("KILL").arg("USER").arg(account);
        // The primary comes first, in case a replica is unreachable.
        let _: u64 = self.query(&kill).await?;
        for mut replica in self.replicas().await? {
            let _: u64 = replica.query(&kill).await?;
        }
        Ok(())
    }

    async fn revoke_access(&mut self, account: &str, password: &Password) -> Result<(), AccountError> {
        let set_result = self.set_password(account, password).await;
        self.terminate_sessions(account, password).await?;
        set_result
    }
}

#[async_trait]
impl Setup for Redis {
    async fn version(&mut self) -> Result<String, AccountError> {
        let info = self.info().await?;
        let (product, version) = match info.get("valkey_version") {
            Some(version) => ("Valkey", version.as_str()),
            None => (
                "Redis",
                info.get("redis_version").map(String::as_str).unwrap_or_default(),
            ),
        };
        if info.get("cluster_enabled").is_some_and(|enabled| enabled == "1") {
            let message = format!(
                "{} is part of a Redis Cluster, where password rotation is not supported yet",
                self.address
            );
            return Err(AccountError::new(
                message,
                "rotate with your own program: symbolon rotation add --help",
            ));
        }
        match version.split('.').next().and_then(|number| number.parse().ok()) {
            Some(OLDEST_VERSION..) => Ok(format!("{product} {version}")),
            _ => Err(AccountError::new(
                format!("{} is {product} {version}", self.address),
                format!("rotation needs Redis {OLDEST_VERSION} or later, or Valkey"),
            )),
        }
    }

    async fn check_can_create_accounts(&mut self) -> Result<(), AccountError> {
        self.reconnect_to_primary().await?;
        self.persist_accounts().await
    }

    async fn set_up_manager(&mut self, name: &str, password: &Password) -> Result<Vec<String>, AccountError> {
        let mut rules = vec!["on".to_owned(), password_rule(password)];
        rules.extend(MANAGER_RULES.map(str::to_owned));
        self.replace_rules(name, &rules).await?;
        self.persist_accounts().await?;
        self.copy_to_replicas(&[name]).await?;
        let mut accounts = self.accounts().await?;
        accounts.retain(|account, rules| {
            account != name && !is_lease(account) && rules.iter().any(|rule| rule.starts_with('#'))
        });
        Ok(accounts.into_keys().collect())
    }

    async fn ensure_can_change(&mut self, account: &str) -> Result<(), AccountError> {
        let next = "check the user in the secret; or, if the account was dropped, recreate it";
        match self.rules(account).await? {
            None => Err(AccountError::new(
                format!("{} has no account {account}", self.address),
                next,
            )),
            Some(rules) if rules.iter().any(|rule| rule == "nopass") => Err(AccountError::new(
                format!("anyone can log in as {account} on {}, with any password", self.address),
                format!("set the password that programs use: ACL SETUSER {account} resetpass >PASSWORD"),
            )),
            Some(_) => {
                let mut clients = self.clients().await?;
                clients.retain(|client| client.get("user").is_some_and(|user| user == account));
                let any_client = |field: &str, predicate: fn(&str) -> bool| {
                    clients
                        .iter()
                        .any(|client| client.get(field).is_some_and(|text| predicate(text)))
                };
                let (dependents, settings) = if any_client("flags", |flags| flags.contains('S')) {
                    ("replicas", "masteruser, masterauth")
                } else if any_client("name", |name| name.starts_with("sentinel-")) {
                    ("Sentinels", "sentinel auth-user, sentinel auth-pass")
                } else {
                    return Ok(());
                };
                let message = format!(
                    "{dependents} of {} log in as {account}, and would not get the new password",
                    self.address
                );
                Err(AccountError::new(
                    message,
                    format!("give them their own account: {settings}"),
                ))
            }
        }
    }

    async fn is_alternate(&mut self, account: &str, _: &str) -> Result<bool, AccountError> {
        // This includes alternate accounts that another managing account created. Setting them up then fails with
        // advice.
        let rules = self.rules(account).await?.unwrap_or_default();
        Ok(rules.iter().any(|rule| rule.starts_with("(~symbolon_")))
    }

    async fn create_alternate(&mut self, owner: &str, alternate: &str) -> Result<Option<Password>, AccountError> {
        if let Some(rules) = self.rules(alternate).await? {
            return match rules.contains(&self.marker_rule()) {
                true => Ok(None),
                false => Err(name_taken_error(
                    &self.address,
                    alternate,
                    &format!("ACL SETUSER {alternate} {} +ping)", self.marker_rule()),
                )),
            };
        }
        let password = Password::random();
        let owner_rules = self.rules(owner).await?.unwrap_or_default();
        let rules = self.alternate_account_rules(&owner_rules, [password_rule(&password)]);
        self.replace_rules(alternate, &rules).await?;
        self.persist_accounts().await?;
        Ok(Some(password))
    }
}

impl Redis {
    /// Returns the ACL rules of the second account that a rotation alternates with. They are the rules of the original
    /// account, with the second account's own password `hashes`, and the rule that marks it as created by Symbolon.
    fn alternate_account_rules(&self, owner_rules: &[String], hashes: impl IntoIterator<Item = String>) -> Vec<String> {
        let (flags, rules): (Vec<_>, Vec<_>) = owner_rules
            .iter()
            .filter(|rule| is_permission_rule(rule))
            .cloned()
            .partition(|rule| rule.contains("sanitize"));
        let marker = [
            self.marker_rule(),
            "resetchannels".to_owned(),
            "-@all".to_owned(),
            "+ping)".to_owned(),
        ];
        ["on".to_owned()]
            .into_iter()
            .chain(flags)
            .chain(hashes)
            .chain(rules)
            .chain(marker)
            .collect()
    }
}

/// Returns whether an ACL rule concerns an account's permissions, rather than its passwords or whether it is enabled.
fn is_permission_rule(rule: &str) -> bool {
    !(rule.starts_with('#') || ["on", "off", "nopass"].contains(&rule))
}

async fn open<S>(stream: S, user: &str, password: &Password) -> Result<MultiplexedConnection, RedisError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let login = RedisConnectionInfo::default()
        .set_username(user)
        .set_password(password.expose());
    let config = AsyncConnectionConfig::new().set_response_timeout(Some(SERVER_TIMEOUT));
    let (connection, driver) = MultiplexedConnection::new_with_config(&login, stream, config).await?;
    // If the connection breaks, the next command fails.
    tokio::spawn(driver);
    Ok(connection)
}

/// Returns the Redis ACL rule that sets a password by its hash, so that the server never sees a new password.
fn password_rule(password: &Password) -> String {
    let mut text = "#".to_owned();
    for byte in sha256(password.expose().as_bytes()) {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

fn to_account_error(address: &Address, user: &str, error: &RedisError) -> AccountError {
    let reason = error.to_string();
    match error.code() {
        _ if error.kind() == ErrorKind::AuthenticationFailed => AccountError::login_rejected(address, user),
        Some("NOPERM") => AccountError::new(
            format!("{user} lacks the required permissions on {address}"),
            "use an account that can manage users: +acl +config|get +config|rewrite +client +info",
        )
        .because(reason),
        _ => AccountError::new(format!("{address} rejected the request"), "see the reason").because(reason),
    }
}
