//! Starts real database servers of each kind. Each has an account `admin` with the password `admin`, and data that the
//! account `shop` uses.

mod mysql;
mod postgres;
mod redis;
mod relay;

use std::net::TcpListener;
use std::process::Child;
use std::time::Duration;

use async_trait::async_trait;
pub(crate) use mysql::Mysql;
pub(crate) use redis::Redis;
pub(crate) use relay::Relay;
use symbolon_accounts::address::Address;
use symbolon_accounts::password::Password;
use symbolon_accounts::server::log_in;

#[async_trait]
pub(crate) trait Live: Send + Sync {
    fn address(&self) -> &Address;

    /// Returns the initial value of the secret, which contains the credentials of `shop`.
    fn value(&self) -> &'static str;

    /// Opens a session as an application would. Returns `None` if the server rejects the credentials.
    async fn session(&self, user: &str, password: &str) -> Option<Box<dyn Session>>;

    /// Creates an account that Symbolon does not own.
    async fn make(&self, account: &str, password: &str);

    /// Locks `account` so that nobody can log in with it, as an admin does after a leak.
    async fn lock(&self, account: &str);
}

#[async_trait]
pub(crate) trait Session: Send {
    /// Reads and writes the shop's data, and returns whether that succeeded.
    async fn works(&mut self) -> bool;
}

/// Generates a test for each listed function and each kind of server.
macro_rules! on_each_server {
    ($($name:ident)*) => {
        crate::on_each_server!(@postgres crate::server::Server, $($name)*);
        crate::on_each_server!(@mysql crate::live::Mysql, $($name)*);
        crate::on_each_server!(@redis crate::live::Redis, $($name)*);
    };
    (@$kind:ident $server:ty, $($name:ident)*) => {
        mod $kind {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $name() {
                super::$name(<$server>::start().await).await;
            })*
        }
    };
}
pub(crate) use on_each_server;

pub(crate) async fn eventually(description: &str, mut condition: impl AsyncFnMut() -> bool) {
    let started = std::time::Instant::now();
    while !condition().await {
        assert!(started.elapsed() < Duration::from_secs(120), "never: {description}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

pub(crate) fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

/// Waits until the account `admin` can log in to the server at `address`.
async fn started(address: &Address, admin: &str) {
    for _ in 0..600 {
        if log_in(address, admin, &Password::new("admin")).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{address} does not start");
}

/// A server process that is killed when this value is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}
