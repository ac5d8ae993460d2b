//! Reads beside programs that wait for approvals, and beside an agent that tries many paths.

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
/// As `--wait` does.
const AGAIN: Duration = Duration::from_secs(60);

async fn ask(client: &Client, number: usize) -> Result<(), Error> {
    match client.get(&format!("guarded/{number}"), None, "bench").await {
        Err(error) if error.code == Code::ApprovalMissing => Ok(()),
        other => other.map(drop),
    }
}

async fn wait(client: Client) -> Result<(), Error> {
    let mut rights = client.rights().await;
    loop {
        ask(&client, 0).await?;
        rights.changed(AGAIN).await;
    }
}

impl Bench<'_> {
    /// A person who approves: the operator owns all agents here.
    async fn lead(&self) -> Result<Client, BenchError> {
        let identity = self.cluster.person(&self.operator, AgentSpec::new("lead", &[])).await?;
        Ok(self.cluster.client(identity, Options::default()).await?)
    }

    pub(crate) async fn waiting(&mut self) -> Result<(), BenchError> {
        let mut sources = self.operator.policies().await?.sources;
        sources.push(v1::PolicySource {
            name: "guarded.cedar".to_owned(),
            text: r#"forbid(principal, action == Action::"read", resource in Folder::"guarded") unless { context.approvals >= 1 };"#.to_owned(),
        });
        self.operator.set_policies(None, sources).await?;
        let clients = self.connected(self.cli.agents + 1).await?;
        let Some((flooder, clients)) = clients.split_first() else {
            return Ok(());
        };
        let mut table = Table::new();
        let mut waiting = JoinSet::new();
        self.row(&mut table, "read, nobody waits", 1, vec![self.doer(Kind::Read)])
            .await?;
        for client in clients {
            ask(client, 0).await?;
            waiting.spawn(wait(client.clone()));
        }
        self.row(
            &mut table,
            &format!("read, {} wait", clients.len()),
            1,
            vec![self.doer(Kind::Read)],
        )
        .await?;
        let flood = async {
            for number in 0..PATHS {
                ask(flooder, number).await?;
            }
            Ok(())
        };
        let name = format!("read, and one tries {PATHS} paths");
        tokio::try_join!(flood, self.row(&mut table, &name, 1, vec![self.doer(Kind::Read)]))?;
        // Only a failure ends a wait.
        if let Some(ended) = waiting.try_join_next() {
            ended??;
        }
        table.print();
        let lead = self.lead().await?;
        let begun = Instant::now();
        let attempts = lead.attempts().await?;
        let requests = attempts.iter().map(|one| &one.holder).collect::<BTreeSet<_>>().len();
        println!(
            "an approver gets {requests} requests with {} paths in {} ms",
            attempts.len(),
            begun.elapsed().as_millis()
        );
        Ok(())
    }
}
