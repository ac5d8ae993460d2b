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
use crate::server::{LOCK_TIMEOUT, POLL_INTERVAL, SERVER_TIMEOUT, Server, Setup, lines, locked, taken, timeout_error};

/// The oldest supported major version. It is the first with selectors, which distinguish twins from other accounts.
const OLDEST_VERSION: u32 = 7;
/// The ACL rules of the managing account.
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
                true => "name the file of its authority in SSL_CERT_FILE",
                false => "check host and port, and whether the server listens there: encrypted for rediss://, else not",
            };
            AccountError::away(address, reason, next)
        };
        let connecting = async {
            let stream = TcpStream::connect((address.host.as_str(), address.port)).await;
            let stream = stream.map_err(|error| unreachable(error.to_string()))?;
            if !address.tls {
                return open(stream, user, password)
                    .await
                    .map_err(|error| to_account_error(address, user, &error));
            }
            let tls = symbolon_http::tls().map_err(&unreachable)?;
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

    async fn ask<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, AccountError> {
        let answer = command.query_async(&mut self.connection).await;
        answer.map_err(|error| to_account_error(&self.address, &self.user, &error))
    }

    async fn info(&mut self) -> Result<BTreeMap<String, String>, AccountError> {
        let text: String = self.ask(&cmd("INFO")).await?;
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
        let lines: Vec<String> = self.ask(cmd("ACL").arg("LIST")).await?;
        let account = |line: String| {
            let mut words = line.split(' ').map(str::to_owned).skip(1);
            Some((words.next()?, words.collect()))
        };
        Ok(lines.into_iter().filter_map(account).collect())
    }

    async fn set(&mut self, account: &str, rules: &[String]) -> Result<(), AccountError> {
        let rules = rules.iter().filter(|rule| !rule.is_empty());
        let rules: Vec<&String> = rules.collect();
        self.ask(cmd("ACL").arg("SETUSER").arg(account).arg("reset").arg(rules))
            .await
    }

    /// Saves the accounts, so that a change survives a restart of the server.
    async fn keep(&mut self) -> Result<(), AccountError> {
        let file: Vec<String> = self.ask(cmd("CONFIG").arg("GET").arg("aclfile")).await?;
        let result = match file.get(1).is_some_and(|file| !file.is_empty()) {
            true => self.ask(cmd("ACL").arg("SAVE")).await,
            false => self.ask(cmd("CONFIG").arg("REWRITE")).await,
        };
        result.map_err(|error| AccountError {
            message: format!("{} would have the old passwords again after a restart", self.address),
            next: "let it keep accounts in a file: `aclfile /etc/redis/users.acl` in redis.conf".to_owned(),
            ..error
        })
    }

    /// Lists the sessions on this server, each as a map of its fields.
    async fn clients(&mut self) -> Result<Vec<BTreeMap<String, String>>, AccountError> {
        let text: String = self.ask(cmd("CLIENT").arg("LIST")).await?;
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
                let opened = Self::log_in(&replica, &self.user, &self.password).await;
                sessions.push(
                    opened.map_err(|error| match error.is_login_failure() {
                        true => AccountError::new(
                            format!("{replica} copies {}, and does not know {}", self.address, self.user),
                            "run the same symbolon database add again",
                        ),
                        false => AccountError {
                            next: "let replicas announce an address at which they are reached: replica-announce-ip"
                                .to_owned(),
                            ..error
                        },
                    })?,
                );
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
                    replica.set(account, rules).await?;
                    // The replica may have been unreachable when the credentials leaked.
                    let mut kill = cmd("CLIENT");
                    kill.arg("KILL").arg("USER").arg(*account);
                    if *account != self.user {
                        let _: u64 = replica.ask(&kill).await?;
                    }
                    has_changed = true;
                }
            }
            if has_changed {
                replica.keep().await?;
            }
        }
        Ok(())
    }

    /// Reconnects to the primary if this server is a replica, as after a failover. Only the primary propagates changes.
    async fn go_to_primary(&mut self) -> Result<(), AccountError> {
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

    /// Returns the rule that distinguishes a twin from other accounts. It names a key that does not exist.
    fn mark(&self) -> String {
        format!("(~{}", self.user)
    }
}

#[async_trait]
impl Server for Redis {
    /// Takes the lock by setting the session's name. A session that sets it later sees the earlier one, and backs off.
    /// A session that has been idle for a minute is considered hung, and is terminated.
    async fn lock(&mut self, owner: &str) -> Result<(), AccountError> {
        self.go_to_primary().await?;
        let mut lock = "symbolon-rotation-".to_owned();
        for byte in sha256(owner.as_bytes()).iter().take(16) {
            let _ = write!(lock, "{byte:02x}");
        }
        let until = Instant::now() + 2 * LOCK_TIMEOUT;
        loop {
            let _: () = self.ask(cmd("CLIENT").arg("SETNAME").arg(&lock)).await?;
            let mut all = self.clients().await?;
            all.retain(|client| client.get("name") == Some(&lock));
            if all.len() == 1 {
                return Ok(());
            }
            let _: () = self.ask(cmd("CLIENT").arg("SETNAME").arg("")).await?;
            for client in all {
                let number = |name: &str| {
                    client
                        .get(name)
                        .and_then(|text| text.parse::<u64>().ok())
                        .unwrap_or_default()
                };
                if number("idle") >= LOCK_TIMEOUT.as_secs() {
                    let _: u64 = self.ask(cmd("CLIENT").arg("KILL").arg("ID").arg(number("id"))).await?;
                }
            }
            if Instant::now() >= until {
                return Err(locked(owner));
            }
            sleep(POLL_INTERVAL.mul_f64(0.5 + rand::random::<f64>())).await;
        }
    }

    async fn align(&mut self, owner: &str, twin: &str) -> Result<(), AccountError> {
        let mut accounts = self.accounts().await?;
        let (Some(owner_rules), Some(current_rules)) = (accounts.remove(owner), accounts.remove(twin)) else {
            let message = format!("{} lacks an account: {owner} or {twin}", self.address);
            return Err(AccountError::new(
                message,
                "the same symbolon rotation add makes it again",
            ));
        };
        let wanted = self.twin_rules(
            &owner_rules,
            current_rules.iter().filter(|rule| rule.starts_with('#')).cloned(),
        );
        if wanted != current_rules {
            self.set(twin, &wanted).await?;
            self.keep().await?;
        }
        let user = self.user.clone();
        self.copy_to_replicas(&[owner, twin, &user]).await
    }

    async fn sessions(&mut self, account: &str) -> Result<Vec<String>, AccountError> {
        let mut all = self.clients().await?;
        for mut replica in self.replicas().await? {
            all.extend(replica.clients().await?);
        }
        all.retain(|client| client.get("user").is_some_and(|user| user == account));
        let program = |client: BTreeMap<String, String>| {
            let text = |name: &str| client.get(name).filter(|text| !text.is_empty()).cloned();
            let host = text("addr").and_then(|addr| Some(addr.rsplit_once(':')?.0.to_owned()));
            (
                text("name").or_else(|| text("lib-name")).unwrap_or_default(),
                host.unwrap_or_default(),
            )
        };
        Ok(lines(all.into_iter().map(program)))
    }

    async fn set_password(&mut self, account: &str, password: &Password) -> Result<(), AccountError> {
        let mut set = cmd("ACL");
        set.arg("SETUSER")
            .arg(account)
            .arg("resetpass")
            .arg(password_rule(password));
        let _: () = self.ask(&set).await?;
        self.keep().await?;
        self.copy_to_replicas(&[account]).await
    }

    async fn ends_within(&mut self, _: &str, _: Duration) -> Result<bool, AccountError> {
        Ok(false)
    }

    async fn lives(&mut self, _: &str, _: &str, _: Duration) -> Result<(), AccountError> {
        Ok(())
    }

    async fn end_sessions(&mut self, account: &str, _: &Password) -> Result<(), AccountError> {
        let mut kill = cmd("CLIENT");
        kill.arg("KILL").arg("USER").arg(account);
        // The primary comes first, in case a replica is unreachable.
        let _: u64 = self.ask(&kill).await?;
        for mut replica in self.replicas().await? {
            let _: u64 = replica.ask(&kill).await?;
        }
        Ok(())
    }

    async fn shut_out(&mut self, account: &str, password: &Password) -> Result<(), AccountError> {
        let everywhere = self.set_password(account, password).await;
        self.end_sessions(account, password).await?;
        everywhere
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
                "{} is part of a Redis Cluster, on which passwords do not rotate yet",
                self.address
            );
            return Err(AccountError::new(
                message,
                "let a program of yours change them: symbolon rotation add --help",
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

    async fn may_create(&mut self) -> Result<(), AccountError> {
        self.go_to_primary().await?;
        self.keep().await
    }

    async fn make_manager(&mut self, name: &str, password: &Password) -> Result<Vec<String>, AccountError> {
        let mut rules = vec!["on".to_owned(), password_rule(password)];
        rules.extend(MANAGER_RULES.map(str::to_owned));
        self.set(name, &rules).await?;
        self.keep().await?;
        self.copy_to_replicas(&[name]).await?;
        let mut all = self.accounts().await?;
        all.retain(|account, rules| {
            account != name && !is_lease(account) && rules.iter().any(|rule| rule.starts_with('#'))
        });
        Ok(all.into_keys().collect())
    }

    async fn may_change(&mut self, account: &str) -> Result<(), AccountError> {
        let next = "check the user in the secret; or, if somebody has dropped the account, make it again";
        match self.rules(account).await? {
            None => Err(AccountError::new(
                format!("{} has no account {account}", self.address),
                next,
            )),
            Some(rules) if rules.iter().any(|rule| rule == "nopass") => Err(AccountError::new(
                format!("anybody may be {account} on {}, with any password", self.address),
                format!("give it the one that programs use: ACL SETUSER {account} resetpass >PASSWORD"),
            )),
            Some(_) => {
                let mut own = self.clients().await?;
                own.retain(|client| client.get("user").is_some_and(|user| user == account));
                let has = |field: &str, is: fn(&str) -> bool| {
                    own.iter().any(|client| client.get(field).is_some_and(|text| is(text)))
                };
                let (who, next) = if has("flags", |flags| flags.contains('S')) {
                    ("replicas", "masteruser, masterauth")
                } else if has("name", |name| name.starts_with("sentinel-")) {
                    ("Sentinels", "sentinel auth-user, sentinel auth-pass")
                } else {
                    return Ok(());
                };
                let message = format!(
                    "{who} of {} log in as {account}, and would not learn of the new password",
                    self.address
                );
                Err(AccountError::new(
                    message,
                    format!("give them an account of their own: {next}"),
                ))
            }
        }
    }

    async fn is_twin(&mut self, account: &str, _: &str) -> Result<bool, AccountError> {
        // This includes twins that another managing account created. `make_twin` then says what to do.
        let rules = self.rules(account).await?.unwrap_or_default();
        Ok(rules.iter().any(|rule| rule.starts_with("(~symbolon_")))
    }

    async fn make_twin(&mut self, owner: &str, twin: &str) -> Result<Option<Password>, AccountError> {
        if let Some(rules) = self.rules(twin).await? {
            return match rules.contains(&self.mark()) {
                true => Ok(None),
                false => Err(taken(
                    &self.address,
                    twin,
                    &format!("ACL SETUSER {twin} {} +ping)", self.mark()),
                )),
            };
        }
        let password = Password::random();
        let owner_rules = self.rules(owner).await?.unwrap_or_default();
        let rules = self.twin_rules(&owner_rules, [password_rule(&password)]);
        self.set(twin, &rules).await?;
        self.keep().await?;
        Ok(Some(password))
    }
}

impl Redis {
    /// Returns the rules of a twin: the owner's rules, with the twin's own password hashes.
    fn twin_rules(&self, owner_rules: &[String], hashes: impl IntoIterator<Item = String>) -> Vec<String> {
        let (flags, rules): (Vec<_>, Vec<_>) = owner_rules
            .iter()
            .filter(|rule| is_permission_rule(rule))
            .cloned()
            .partition(|rule| rule.contains("sanitize"));
        let mark = [
            self.mark(),
            "resetchannels".to_owned(),
            "-@all".to_owned(),
            "+ping)".to_owned(),
        ];
        ["on".to_owned()]
            .into_iter()
            .chain(flags)
            .chain(hashes)
            .chain(rules)
            .chain(mark)
            .collect()
    }
}

/// Returns whether a rule says what an account may do, rather than how it logs in.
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

/// Returns the rule that sets a password by its hash, so that the server never sees a new password.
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
        _ if error.kind() == ErrorKind::AuthenticationFailed => AccountError::refused_login(address, user),
        Some("NOPERM") => AccountError::new(
            format!("{user} may not do that on {address}"),
            "use an account that may change others: +acl +config|get +config|rewrite +client +info",
        )
        .because(reason),
        _ => AccountError::new(format!("{address} refuses"), "see the reason").because(reason),
    }
}
