//! Benchmarks leases on a local PostgreSQL server through a real gateway, first with no other accounts and then with
//! many live ones.

use crate::BenchError;
use crate::load::Operation;
use crate::rows::Bench;
use crate::table::Table;
use futures::{StreamExt as _, TryStreamExt as _};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io;
use std::net::TcpListener;
use std::process::{Child, Command};
use symbolon_client::{Client, Error};
use symbolon_leases::lease::Lease;
use symbolon_leases::roles::RoleName;

/// The number of leases that are requested concurrently.
const IN_FLIGHT: usize = 16;

/// A server process that is terminated when this guard is dropped.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

/// Requests a lease for the role `main/orders`.
pub(crate) async fn begin(client: &Client) -> Result<Lease, Error> {
    let role = RoleName {
        database: "main".to_owned(),
        role: "orders".to_owned(),
    };
    Lease::acquire(client, &role, "bench").await
}

impl Bench<'_> {
    /// Measures how fast leases are created and revoked, and prints the results.
    pub(crate) async fn leases(&mut self) -> Result<(), BenchError> {
        let data = tempfile::tempdir()?;
        let home = tempfile::tempdir()?;
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let postgres = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/third-party/postgres");
        let _server = Server(Command::new(postgres).arg(data.path()).arg(port.to_string()).spawn()?);

        // Register the database and the role, and start a gateway.
        let endpoint = self.cluster.endpoint().to_owned();
        let operator = self.cluster.paths().identity("op-1");
        let program = std::env::current_exe()?.with_file_name("symbolon");
        let shell = |line: &str| {
            let mut command = Command::new("bash");
            command.args(["-euc", line]).arg(&program).current_dir(home.path());
            command
                .env("HOME", home.path())
                .env("XDG_CONFIG_HOME", home.path())
                .env("SYMBOLON_ENDPOINT", &endpoint)
                .env("SYMBOLON_IDENTITY", &operator);
            command
                .env("ADMIN", format!("postgres://admin@127.0.0.1:{port}/shop"))
                .env("PGPASSWORD", "admin");
            command
        };
        let run = |line: &str| match shell(line).output()? {
            output if output.status.success() => Ok(()),
            output => Err(io::Error::other(String::from_utf8_lossy(&output.stderr))),
        };
        run(
            r#"for _ in $(seq 100); do psql "$ADMIN" -c '' 2>/dev/null && break; sleep 0.2; done
               echo admin | "$0" database add main "$ADMIN" - --gateway gw-1 --field invitation | "$0" join --out gw-1
               "$0" lease add main/orders --like shop --for 1h --yes"#,
        )?;
        let _gateway = Server(shell(r#"exec "$0" --identity gw-1 gateway --listen 127.0.0.1:0"#).spawn()?);
        begin(&self.client).await?.revoke().await?;

        let mut table = Table::new();
        for live_accounts in [0, self.cli.accounts] {
            eprintln!("making {live_accounts} live accounts …");
            let client = &self.client;
            let create_account = async |_| begin(client).await?.renew().await.map(drop);
            futures::stream::iter(0..live_accounts)
                .map(Ok)
                .try_for_each_concurrent(IN_FLIGHT, create_account)
                .await?;
            for in_flight in [1, IN_FLIGHT] {
                let name = format!("lease made and ended, beside {live_accounts}");
                let operations = vec![Operation::Lease(self.client.clone())];
                self.measure_row(&mut table, &name, in_flight, operations).await?;
            }
        }
        table.print();
        Ok(())
    }
}
