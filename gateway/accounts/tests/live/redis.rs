//! Starts a Redis server for one test. If `SYMBOLON_REDIS` is set, the server at that path is used.

use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use async_trait::async_trait;
use redis::aio::MultiplexedConnection;
use redis::{Client, FromRedisValue, RedisResult, cmd};
use symbolon_accounts::address::Address;
use tempfile::TempDir;

use super::{Live, Running, Session, free_port, started};

pub(crate) struct Redis {
    running: Option<Running>,
    address: Address,
    folder: TempDir,
}

/// The contents of the ACL file, which is how most installations define accounts.
const ACCOUNTS: &str = "\
user default off
user admin on >admin ~* &* +@all
user shop on >s3cret ~app:* &app:* +@all -@dangerous
";

impl Redis {
    pub(crate) async fn start() -> Self {
        let folder = tempfile::Builder::new().prefix("symbolon-redis").tempdir().unwrap();
        let accounts = folder.path().join("accounts");
        std::fs::write(&accounts, ACCOUNTS).unwrap();
        Self::with(folder, &format!("aclfile {}", accounts.display())).await
    }

    /// Starts a server in `folder` with `lines` added to its configuration.
    pub(crate) async fn with(folder: TempDir, lines: &str) -> Self {
        let port = free_port();
        let config = format!(
            "port {port}\nbind 127.0.0.1\nsave \"\"\ndir {}\n{lines}\n",
            folder.path().display()
        );
        std::fs::write(folder.path().join("redis.conf"), config).unwrap();
        let (address, _) = Address::parse(&format!("redis://admin@127.0.0.1:{port}")).unwrap();
        let mut server = Self {
            running: None,
            address,
            folder,
        };
        server.restart().await;
        server
    }

    pub(crate) async fn restart(&mut self) {
        let file = self.folder.path().join("redis.conf");
        self.run(&[file.to_str().unwrap()]);
        started(&self.address, "admin").await;
    }

    /// Restarts the server without a configuration file, so that its only account is `default`.
    pub(crate) async fn start_without_file(&mut self) {
        let port = self.address.port.to_string();
        self.run(&[
            "--port",
            &port,
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--requirepass",
            "admin",
        ]);
        started(&self.address, "default").await;
    }

    fn run(&mut self, args: &[&str]) {
        self.running = None;
        let mut command = match std::env::var_os("SYMBOLON_REDIS") {
            Some(server) => Command::new(server),
            None => {
                // `redis-check-rdb` is the same program. Debian's `redis-server` package would also start a server at
                // each boot.
                let mut command = Command::new("redis-check-rdb");
                command.arg0("redis-server");
                command
            }
        };
        command.current_dir(self.folder.path()).args(args).stdout(Stdio::null());
        self.running = Some(Running(command.spawn().unwrap()));
    }

    #[allow(dead_code, reason = "for the tests of the command line")]
    pub(crate) fn signal(&self, signal: &str) {
        let id = self.running.as_ref().unwrap().0.id().to_string();
        assert!(Command::new("kill").args([signal, &id]).status().unwrap().success());
    }

    pub(crate) async fn ask<T: FromRedisValue>(&self, words: &str) -> RedisResult<T> {
        let mut admin = self.client("admin", "admin").await?;
        let mut words = words.split(' ');
        let mut command = cmd(words.next().unwrap());
        for word in words {
            command.arg(word);
        }
        command.query_async(&mut admin).await
    }

    pub(crate) async fn client(&self, user: &str, password: &str) -> RedisResult<MultiplexedConnection> {
        let url = format!("redis://{user}:{password}@127.0.0.1:{}", self.address.port);
        Client::open(url)?.get_multiplexed_async_connection().await
    }
}

#[async_trait]
impl Live for Redis {
    fn address(&self) -> &Address {
        &self.address
    }

    fn value(&self) -> &'static str {
        "redis://shop:s3cret@cache"
    }

    async fn session(&self, user: &str, password: &str) -> Option<Box<dyn Session>> {
        Some(Box::new(self.client(user, password).await.ok()?))
    }

    async fn make(&self, account: &str, password: &str) {
        let command = format!("ACL SETUSER {account} on >{password}");
        self.ask::<()>(&command).await.unwrap();
    }

    async fn lock(&self, account: &str) {
        self.ask::<()>(&format!("ACL SETUSER {account} off")).await.unwrap();
    }
}

#[async_trait]
impl Session for MultiplexedConnection {
    async fn works(&mut self) -> bool {
        let written: RedisResult<u64> = cmd("INCR").arg("app:orders").query_async(self).await;
        written.is_ok()
    }
}
