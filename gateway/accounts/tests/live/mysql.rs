//! Starts a MariaDB or MySQL server for one test. The default is MariaDB, and `SYMBOLON_MARIADB` selects the directory
//! of its installation. If `SYMBOLON_MYSQL` is set, the MySQL `mysqld` at that path is used instead.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use async_trait::async_trait;
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, MySqlConnection, Row};
use symbolon_accounts::address::Address;
use tempfile::TempDir;

use super::{Live, Running, Session, free_port, started};

pub(crate) struct Mysql {
    _running: Running,
    address: Address,
    folder: TempDir,
}

/// Prints the server's log if the test fails.
impl Drop for Mysql {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = std::fs::read(self.folder.path().join("log")).unwrap_or_default();
            eprintln!("--- the server's log ---\n{}", String::from_utf8_lossy(&log));
        }
    }
}

const SETUP: &str = "\
CREATE USER admin@'%' IDENTIFIED BY 'admin';
GRANT ALL ON *.* TO admin@'%' WITH GRANT OPTION;
CREATE DATABASE shop;
CREATE TABLE shop.orders (id int);
INSERT INTO shop.orders VALUES (7);
CREATE USER shop@'%' IDENTIFIED BY 's3cret';
CREATE USER shop@'10.0.0.%' IDENTIFIED BY 's3cret';
GRANT INSERT, DELETE ON shop.* TO shop@'%';
";
/// The SQL that gives `shop` read access through a role only.
const ROLE: &str =
    "CREATE ROLE reader; GRANT SELECT ON shop.* TO reader; GRANT reader TO shop@'%'; SET DEFAULT ROLE reader";

impl Mysql {
    pub(crate) async fn start() -> Self {
        let folder = tempfile::Builder::new().prefix("symbolon-mysql").tempdir().unwrap();
        let data = format!("--datadir={}", folder.path().join("data").display());
        let mysqld = std::env::var_os("SYMBOLON_MYSQL").map(PathBuf::from);
        let mariadb = PathBuf::from(std::env::var_os("SYMBOLON_MARIADB").unwrap_or_else(|| "/usr".into()));
        let (mut init_command, server, role_keyword) = match &mysqld {
            Some(server) => {
                let mut init_command = Command::new(server);
                init_command.arg("--initialize-insecure");
                (init_command, server.clone(), "TO")
            }
            None => {
                let mut init_command = Command::new(mariadb.join("bin/mariadb-install-db"));
                init_command.args([
                    "--no-defaults",
                    "--auth-root-authentication-method=normal",
                    "--skip-test-db",
                ]);
                init_command.arg(format!("--basedir={}", mariadb.display()));
                (init_command, mariadb.join("sbin/mariadbd"), "FOR")
            }
        };
        // A starting MariaDB deletes all temporary tables in its tmpdir, even those of other servers. A server that
        // loses one during a query crashes in `ha_maria::drop_table`.
        let tmpdir = format!("--tmpdir={}", folder.path().display());
        let common = [data.as_str(), tmpdir.as_str(), "--user=root"];
        let redirect_output = |command: &mut Command| {
            command
                .args(common)
                .stdout(Stdio::null())
                .stderr(std::fs::File::create(folder.path().join("log")).unwrap());
        };
        let output = init_command.args(common).output().unwrap();
        let init_output = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{init_command:?}: {init_output}");

        // Start the server.
        let setup = folder.path().join("setup.sql");
        std::fs::write(&setup, SETUP).unwrap();
        let port = free_port();
        let mut command = Command::new(server);
        match mysqld {
            None => command
                .arg("--no-defaults")
                .arg(format!("--basedir={}", mariadb.display())),
            // A rotation that was killed would set the same password again, which the password history rejects.
            Some(_) => command.arg("--password-history=5"),
        };
        redirect_output(&mut command);
        command.args([
            format!("--init-file={}", setup.display()),
            format!("--socket={}", folder.path().join("socket").display()),
            format!("--port={port}"),
            "--bind-address=127.0.0.1".to_owned(),
        ]);
        let running = Running(command.spawn().unwrap());
        let (address, _) = Address::parse(&format!("mysql://admin@127.0.0.1:{port}/shop")).unwrap();
        started(&address, "admin").await;
        let server = Self {
            _running: running,
            address,
            folder,
        };
        server.run(&format!("{ROLE} {role_keyword} shop@'%'")).await;
        server
    }

    pub(crate) async fn client(&self, user: &str, password: &str) -> Result<MySqlConnection, sqlx::Error> {
        let options = MySqlConnectOptions::new()
            .host("127.0.0.1")
            .port(self.address.port)
            .database("shop");
        let options = options
            .username(user)
            .password(password)
            .ssl_mode(MySqlSslMode::Preferred);
        options.disable_statement_logging().connect().await
    }

    pub(crate) async fn run(&self, statements: &str) {
        let mut admin = self.client("admin", "admin").await.unwrap();
        sqlx::raw_sql(AssertSqlSafe(statements))
            .execute(&mut admin)
            .await
            .unwrap();
        admin.close().await.unwrap();
    }

    /// Executes `statement` as the admin, and returns whether the server accepts it.
    pub(crate) async fn takes(&self, statement: &str) -> bool {
        let mut admin = self.client("admin", "admin").await.unwrap();
        sqlx::raw_sql(AssertSqlSafe(statement))
            .execute(&mut admin)
            .await
            .is_ok()
    }

    /// Runs a query as the admin, and returns the single number in its result.
    pub(crate) async fn number(&self, statement: &str) -> i64 {
        let mut admin = self.client("admin", "admin").await.unwrap();
        let row = sqlx::raw_sql(AssertSqlSafe(statement))
            .fetch_one(&mut admin)
            .await
            .unwrap();
        row.try_get_unchecked::<String, _>(0).unwrap().parse().unwrap()
    }

    pub(crate) async fn is_mariadb(&self) -> bool {
        self.number("SELECT version() LIKE '%MariaDB%'").await == 1
    }
}

#[async_trait]
impl Live for Mysql {
    fn address(&self) -> &Address {
        &self.address
    }

    fn value(&self) -> &'static str {
        "mysql://shop:s3cret@db/shop"
    }

    async fn session(&self, user: &str, password: &str) -> Option<Box<dyn Session>> {
        Some(Box::new(self.client(user, password).await.ok()?))
    }

    async fn make(&self, account: &str, password: &str) {
        let statements =
            format!("CREATE USER {account} IDENTIFIED BY '{password}'; GRANT SELECT ON shop.* TO {account}");
        self.run(&statements).await;
    }

    async fn lock(&self, account: &str) {
        self.run(&format!("ALTER USER {account}@'%' ACCOUNT LOCK")).await;
    }
}

#[async_trait]
impl Session for MySqlConnection {
    async fn works(&mut self) -> bool {
        let statements = "INSERT INTO orders VALUES (8); SELECT * FROM orders; DELETE FROM orders WHERE id = 8";
        sqlx::raw_sql(statements).execute(self).await.is_ok()
    }
}
