//! Benchmarks JWTs, and their effect on reads.

use crate::BenchError;
use crate::load::{Kind, Operation};
use crate::rows::Bench;
use crate::table::Table;
use bytes::Bytes;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use symbolon_client::v1::{self, command_body::Payload};
use symbolon_client::{Client, Error, Level, Options};
use symbolon_devcluster::AgentSpec;
use symbolon_wire::signing::USAGE_TOKENS;
use tokio::task::JoinSet;

/// The name of the audience for which tokens are requested.
pub(crate) const AUDIENCE: &str = "bench";
/// The number of agents that request tokens. Each has its own rate limit.
const AGENTS: usize = 32;
/// The rate at which tokens are requested beside the reads.
const TOKENS_PER_SECOND: u32 = 50;
/// How long to wait until all nodes have confirmed their shares of the key.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

impl Bench<'_> {
    /// Measures the rate of tokens, and the latency of reads with and without them. Prints the results.
    pub(crate) async fn tokens(&mut self) -> Result<(), BenchError> {
        set_up_tokens(&self.operator).await?;
        let mut clients = Vec::new();
        for number in 0..AGENTS {
            let name = format!("token-holder-{number}");
            let agent = self
                .cluster
                .register_agent(&self.operator, AgentSpec::new(&name, &[]))
                .await?;
            clients.push(self.cluster.client(agent, Options::default()).await?);
        }

        let mut table = Table::new();
        let operations = clients.iter().cloned().map(Operation::Token).collect();
        self.measure_row(&mut table, "JWT", AGENTS, operations).await?;
        self.measure_row(&mut table, "read, no JWTs", 16, vec![self.operation(Kind::Read)])
            .await?;
        let name = format!("read, {TOKENS_PER_SECOND} JWTs a second");
        let reads = vec![self.operation(Kind::Read)];
        tokio::select! {
            result = self.measure_row(&mut table, &name, 16, reads) => { result?; }
            failure = request_steadily(&clients) => match failure? {},
        }
        table.print();
        Ok(())
    }
}

/// Requests [`TOKENS_PER_SECOND`] tokens, with each of `clients` in turn, until a request fails.
async fn request_steadily(clients: &[Client]) -> Result<Infallible, BenchError> {
    let mut interval = tokio::time::interval(Duration::from_secs(1) / TOKENS_PER_SECOND);
    let mut requests = JoinSet::new();
    loop {
        for client in clients {
            interval.tick().await;
            let client = client.clone();
            requests.spawn(async move { client.issue_token(AUDIENCE, "bench").await });
            while let Some(result) = requests.try_join_next() {
                result??;
            }
        }
    }
}

/// Creates a signing key and an audience, and lets every agent get its tokens.
async fn set_up_tokens(operator: &Client) -> Result<(), Error> {
    let key_id = Bytes::copy_from_slice(&operator.deal_token_key().await?);
    let is_confirmed = |tokens: v1::Authority| tokens.key(&key_id).is_some_and(|key| key.confirmed_seats.len() == 3);
    // After the deadline, the command below reports it if too few nodes have confirmed their shares.
    let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
    while !operator.authorities().await?.tokens.is_some_and(is_confirmed) && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let keys = v1::SetSigningKeys {
        usage: USAGE_TOKENS,
        previous: 0,
        issuer: "https://issuer.invalid".to_owned(),
        trust_domain: "bench".to_owned(),
        published: vec![key_id.clone()],
        signing: key_id,
    };
    let audience = v1::SetAudience {
        audience: Some(v1::Audience {
            name: AUDIENCE.to_owned(),
            aud: AUDIENCE.to_owned(),
            lifetime_s: 900,
            ..v1::Audience::default()
        }),
        ..v1::SetAudience::default()
    };
    for payload in [Payload::SetSigningKeys(keys), Payload::SetAudience(audience)] {
        let mut command = operator.build_command(payload, Options::default().command_life);
        operator.sign_command(&mut command)?;
        operator.submit_signed(command, Level::Committed).await?;
    }
    let mut sources = operator.policies().await?.sources;
    sources.push(v1::PolicySource {
        name: "tokens.cedar".to_owned(),
        text: r#"permit(principal, action == Action::"issue", resource);"#.to_owned(),
    });
    operator.set_policies(None, sources).await.map(drop)
}
