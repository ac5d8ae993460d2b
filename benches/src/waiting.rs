//! Benchmarks reads while other programs wait for approvals, and while one agent requests many paths.

use crate::BenchError;
use crate::load::Kind;
use crate::rows::Bench;
use crate::table::Table;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use symbolon_client::{Client, Code, Error, Options, v1};
use symbolon_devcluster::AgentSpec;

use tokio::task::JoinSet;

const PATHS: usize = 10_000;
/// The longest time before a waiting client repeats its request, as with `--wait`.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Requests a secret that needs an approval. A missing approval does not count as an error.
async fn request_guarded_secret(client: &Client, number: usize) -> Result<(), Error> {
    match client.get(&format!("guarded/{number}"), None, "bench").await {
        Err(error) if error.code == Code::ApprovalMissing => Ok(()),
        other => other.map(drop),
    }
}

async fn wait_for_approval(client: Client) -> Result<(), Error> {
    let mut rights = client.rights().await;
    loop {
        request_guarded_secret(&client, 0).await?;
        rights.changed(RETRY_INTERVAL).await;
    }
}

impl Bench<'_> {
    /// Registers a person as approver and returns their client. The operator does not approve, because it owns all
    /// agents here.
    async fn register_approver(&self) -> Result<Client, BenchError> {
        let identity = self
            .cluster
            .register_person(&self.operator, AgentSpec::new("lead", &[]))
            .await?;
        Ok(self.cluster.client(identity, Options::default()).await?)
    }

    pub(crate) async fn waiting(&mut self) -> Result<(), BenchError> {
        let mut sources = self.operator.policies().await?.sources;
        sources.push(v1::PolicySource {
            name: "guarded.cedar".to_owned(),
            text: r#"forbid(principal, action == Action::"read", resource in Folder::"guarded") unless { context.approvals >= 1 };"#.to_owned(),
        });
        self.operator.set_policies(None, sources).await?;
        let clients = self.connect_clients(self.cli.agents + 1).await?;
        let Some((flooder, clients)) = clients.split_first() else {
            return Ok(());
        };

        let mut table = Table::new();
        let mut waiting = JoinSet::new();
        self.measure_row(&mut table, "read, nobody waits", 1, vec![self.operation(Kind::Read)])
            .await?;
        for client in clients {
            request_guarded_secret(client, 0).await?;
            waiting.spawn(wait_for_approval(client.clone()));
        }
        self.measure_row(
            &mut table,
            &format!("read, {} wait", clients.len()),
            1,
            vec![self.operation(Kind::Read)],
        )
        .await?;

        let flood = async {
            for number in 0..PATHS {
                request_guarded_secret(flooder, number).await?;
            }
            Ok(())
        };
        let name = format!("read, and one tries {PATHS} paths");
        tokio::try_join!(
            flood,
            self.measure_row(&mut table, &name, 1, vec![self.operation(Kind::Read)])
        )?;
        // A waiting task exits only if it fails.
        if let Some(result) = waiting.try_join_next() {
            result??;
        }
        table.print();

        let approver = self.register_approver().await?;
        let start = Instant::now();
        let attempts = approver.attempts().await?;
        let requests = attempts
            .iter()
            .map(|attempt| &attempt.holder)
            .collect::<BTreeSet<_>>()
            .len();
        println!(
            "an approver gets {requests} requests with {} paths in {} ms",
            attempts.len(),
            start.elapsed().as_millis()
        );
        Ok(())
    }
}
