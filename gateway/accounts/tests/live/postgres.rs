use std::os::unix::fs::chown;
use std::time::Duration;

use async_trait::async_trait;
use symbolon_accounts::address::Address;

use super::{Live, Session};
use crate::server::{NOBODY, Server, command, programs};

impl Server {
    /// Starts a read-only replica of this server. Returns `None` if this installation of PostgreSQL lacks what
    /// replication needs.
    pub(crate) async fn copy(&self) -> Option<Self> {
        let program = programs().join("pg_basebackup");
        if !program.exists() {
            println!("skipped: {} is missing", program.display());
            return None;
        }
        let folder = tempfile::Builder::new().prefix("symbolon-postgres").tempdir().unwrap();
        let is_root = chown(folder.path(), Some(NOBODY), Some(NOBODY)).is_ok();
        let port = self.address.port.to_string();
        let status = command(&program, folder.path(), is_root)
            .args([
                "-D",
                "data",
                "-R",
                "-h",
                "127.0.0.1",
                "-p",
                &port,
                "-U",
                "admin",
                "-c",
                "fast",
                "--no-sync",
            ])
            .env("PGPASSWORD", "admin")
            .status();
        assert!(status.unwrap().success(), "pg_basebackup");
        let mut replica = Self::run_in(folder, is_root, &[]).await;
        replica.address.name.clone_from(&self.address.name);
        let streaming_query = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
        let admin = self.client("admin", "admin").await.unwrap();
        for _ in 0..50 {
            if admin.query_one(streaming_query, &[]).await.unwrap().get::<_, i64>(0) > 0 {
                return Some(replica);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        println!("skipped: this version came without what replicas need");
        None
    }
}

#[async_trait]
impl Live for Server {
    fn address(&self) -> &Address {
        &self.address
    }

    fn value(&self) -> &'static str {
        "postgres://shop:s3cret@db/shop"
    }

    async fn session(&self, user: &str, password: &str) -> Option<Box<dyn Session>> {
        Some(Box::new(self.client(user, password).await.ok()?))
    }

    async fn make(&self, account: &str, password: &str) {
        let statement = format!("CREATE ROLE {account} LOGIN PASSWORD '{password}'");
        self.run("admin", "admin", &statement).await;
    }

    async fn lock(&self, account: &str) {
        self.run("admin", "admin", &format!("ALTER ROLE {account} NOLOGIN"))
            .await;
    }
}

#[async_trait]
impl Session for tokio_postgres::Client {
    async fn works(&mut self) -> bool {
        let statements = "INSERT INTO orders VALUES (8); DELETE FROM orders WHERE id = 8";
        self.batch_execute(statements).await.is_ok()
    }
}
