//! Starts a PostgreSQL server for one test, on loopback and in its own directory.

use std::net::TcpListener;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use symbolon_accounts::address::Address;
use symbolon_accounts::password::Password;
use symbolon_accounts::server::log_in;
use tempfile::TempDir;

/// The user and group ID of `nobody`. The server uses it because PostgreSQL does not run as root.
pub(crate) const NOBODY: u32 = 65_534;

pub(crate) struct Server {
    child: Child,
    pub(crate) address: Address,
    _folder: TempDir,
}

/// Returns the directory of the PostgreSQL programs: `SYMBOLON_POSTGRES`, or that of the newest installed version.
pub(crate) fn programs() -> PathBuf {
    if let Some(folder) = std::env::var_os("SYMBOLON_POSTGRES") {
        return folder.into();
    }
    let versions = std::fs::read_dir("/usr/lib/postgresql").unwrap();
    let newest = versions.map(|entry| entry.unwrap().path()).max().unwrap();
    newest.join("bin")
}

pub(crate) fn command(program: &Path, folder: &Path, is_root: bool) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(folder)
        .env("LC_ALL", "C")
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    if is_root {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

impl Server {
    /// Starts a server whose superuser is `admin`, with the password `admin`. It has a database `shop` with a table
    /// that the account `shop` owns.
    pub(crate) async fn start() -> Self {
        Self::that_keeps("scram-sha-256").await
    }

    /// Starts a server that stores passwords with the hash `method`, and also accepts accounts whose password is stored
    /// with the other method.
    pub(crate) async fn that_keeps(method: &str) -> Self {
        let folder = tempfile::Builder::new().prefix("symbolon-postgres").tempdir().unwrap();
        let (path, programs) = (folder.path(), programs());
        std::fs::write(path.join("password"), "admin").unwrap();
        let is_root = chown(path, Some(NOBODY), Some(NOBODY)).is_ok();
        if is_root {
            chown(path.join("password"), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let status = command(&programs.join("initdb"), path, is_root)
            .args([
                "-D",
                "data",
                "-U",
                "admin",
                "-A",
                method,
                "--pwfile",
                "password",
                "--no-sync",
            ])
            .status();
        assert!(status.unwrap().success(), "initdb");
        let encryption_setting = format!("password_encryption={method}");
        let server = Self::run_in(folder, is_root, &["-c", "fsync=off", "-c", &encryption_setting]).await;
        server.with_a_shop().await
    }

    /// Starts a server on the data in `folder`, with `args` as extra arguments.
    pub(crate) async fn run_in(folder: TempDir, is_root: bool, args: &[&str]) -> Self {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let child = command(&programs().join("postgres"), folder.path(), is_root)
            .args(["-D", "data", "-p", &port.to_string()])
            .args(["-c", "listen_addresses=127.0.0.1", "-c", "unix_socket_directories="])
            .args(args)
            .spawn()
            .unwrap();
        let (address, _) = Address::parse(&format!("postgres://admin@127.0.0.1:{port}/postgres")).unwrap();
        let server = Self {
            child,
            address,
            _folder: folder,
        };
        for _ in 0..300 {
            if log_in(&server.address, "admin", &Password::new("admin")).await.is_ok() {
                return server;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("PostgreSQL does not start");
    }

    async fn with_a_shop(mut self) -> Self {
        self.run("admin", "admin", "CREATE ROLE shop LOGIN PASSWORD 's3cret'")
            .await;
        self.run("admin", "admin", "CREATE DATABASE shop OWNER shop").await;
        "shop".clone_into(&mut self.address.name);
        let tables = "CREATE SCHEMA shop; CREATE TABLE shop.orders (id int); INSERT INTO shop.orders VALUES (7)";
        self.run("shop", "s3cret", tables).await;
        self
    }

    pub(crate) async fn client(
        &self,
        user: &str,
        password: &str,
    ) -> Result<tokio_postgres::Client, tokio_postgres::Error> {
        let mut config = tokio_postgres::Config::new();
        config
            .host("127.0.0.1")
            .port(self.address.port)
            .dbname(&self.address.name);
        config.user(user).password(password).application_name("worker");
        let (client, connection) = config.connect(tokio_postgres::NoTls).await?;
        tokio::spawn(connection);
        Ok(client)
    }

    pub(crate) async fn run(&self, user: &str, password: &str, statements: &str) {
        self.client(user, password)
            .await
            .unwrap()
            .batch_execute(statements)
            .await
            .unwrap();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // SIGQUIT stops the server and all its processes immediately.
        let stopped = Command::new("kill")
            .args(["-QUIT", &self.child.id().to_string()])
            .status();
        assert!(stopped.is_ok_and(|status| status.success()));
        let _ = self.child.wait();
    }
}
