//! Benchmarks JWTs and certificates, and their effect on reads.

use crate::BenchError;
use crate::load::{Kind, Operation};
use crate::rows::Bench;
use crate::table::Table;
use bytes::Bytes;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use symbolon_client::v1::{self, command_body::Payload};
use symbolon_client::{CertificateRequest, Client, Error, Level, Options};
use symbolon_crypto::sign::SigningKey;
use symbolon_devcluster::AgentSpec;
use symbolon_wire::signing::USAGE_TOKENS;
use tokio::task::JoinSet;

/// The name of the audience for which tokens are requested.
pub(crate) const AUDIENCE: &str = "bench";
/// The number of agents that request tokens. Each has its own rate limit.
const AGENTS: usize = 32;
/// The rate at which tokens are requested beside the reads.
const TOKENS_PER_SECOND: u32 = 50;
/// The rate at which certificates are requested beside the reads.
const CERTIFICATES_PER_SECOND: u32 = 20;
/// How long to wait until all nodes have confirmed their shares of the key.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

impl Bench<'_> {
    /// Measures the rates of tokens and certificates, and the latency of reads with and without them. Prints the results.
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
        set_up_ca(&self.operator).await?;
        let operations = clients.iter().cloned().map(Operation::Certificate).collect();
        self.measure_row(&mut table, "certificate", 16, operations).await?;
        self.measure_row(&mut table, "read, no JWTs", 16, vec![self.operation(Kind::Read)])
            .await?;
        self.measure_reads_beside(&mut table, &clients, (TOKENS_PER_SECOND, "JWTs"), get_token)
            .await?;
        let get_certificate = |client: Client| async move { get_certificate(&client).await };
        self.measure_reads_beside(
            &mut table,
            &clients,
            (CERTIFICATES_PER_SECOND, "certificates"),
            get_certificate,
        )
        .await?;
        table.print();
        Ok(())
    }

    /// Measures reads while `clients` make other requests at a fixed rate. Also prints how many of those were answered,
    /// because signing has a low priority and can fall behind.
    async fn measure_reads_beside<F: Future<Output = Result<(), Error>> + Send + 'static>(
        &mut self,
        table: &mut Table,
        clients: &[Client],
        (per_second, credentials): (u32, &str),
        request: impl Fn(Client) -> F,
    ) -> Result<(), BenchError> {
        let name = format!("read, {per_second} {credentials} a second");
        let reads = vec![self.operation(Kind::Read)];
        let mut answered = 0;
        let result = tokio::select! {
            result = self.measure_row(table, &name, 16, reads) => result?,
            failure = request_steadily(clients, per_second, request, &mut answered) => match failure? {},
        };
        println!(
            "{name}: {:.1} a second were issued",
            f64::from(answered) / result.seconds
        );
        Ok(())
    }
}

async fn get_token(client: Client) -> Result<(), Error> {
    client.issue_token(AUDIENCE, "bench").await.map(drop)
}

/// Gets a certificate for a new key.
pub(crate) async fn get_certificate(client: &Client) -> Result<(), Error> {
    let key = SigningKey::generate(&mut rand::rng());
    let request = CertificateRequest::default();
    let certificate = client.issue_certificate(key.verifying_key(), request, client.now_ms() / 1000);
    certificate.await.map(drop)
}

/// Makes `per_second` requests, with each of `clients` in turn, until one fails. Counts successes in `answered`.
async fn request_steadily<F: Future<Output = Result<(), Error>> + Send + 'static>(
    clients: &[Client],
    per_second: u32,
    request: impl Fn(Client) -> F,
    answered: &mut u32,
) -> Result<Infallible, BenchError> {
    let mut interval = tokio::time::interval(Duration::from_secs(1) / per_second);
    let mut requests = JoinSet::new();
    loop {
        for client in clients {
            interval.tick().await;
            requests.spawn(request(client.clone()));
            while let Some(result) = requests.try_join_next() {
                result??;
                *answered += 1;
            }
        }
    }
}

/// Creates a CA for the trust domain of the operator and the agents.
async fn set_up_ca(operator: &Client) -> Result<(), Error> {
    let trust_domain = operator.identity().name().split('/').nth(2).unwrap_or_default();
    let key_id = Bytes::copy_from_slice(&operator.deal_ca_key(trust_domain).await?);
    wait_for_confirmations(&key_id, async || Ok(operator.ca().await?.authority)).await?;
    let keys = v1::SetCaKeys {
        previous: 0,
        published: vec![key_id.clone()],
        signing: key_id,
        lifetime_s: 3_600,
        chain: None,
    };
    submit(operator, Payload::SetCaKeys(keys)).await
}

/// Waits until all nodes have confirmed their shares of a key. After the deadline, the command that publishes the key
/// reports it if too few have.
async fn wait_for_confirmations(
    key_id: &[u8],
    fetch: impl AsyncFn() -> Result<Option<v1::Authority>, Error>,
) -> Result<(), Error> {
    let is_confirmed = |keys: v1::Authority| keys.key(key_id).is_some_and(|key| key.confirmed_seats.len() == 3);
    let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
    while !fetch().await?.is_some_and(is_confirmed) && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn submit(operator: &Client, payload: Payload) -> Result<(), Error> {
    let mut command = operator.build_command(payload, Options::default().command_life);
    operator.sign_command(&mut command)?;
    operator.submit_signed(command, Level::Committed).await.map(drop)
}

/// Creates a signing key and an audience, and lets every agent get its tokens.
async fn set_up_tokens(operator: &Client) -> Result<(), Error> {
    let key_id = Bytes::copy_from_slice(&operator.deal_token_key().await?);
    wait_for_confirmations(&key_id, async || Ok(operator.authorities().await?.tokens)).await?;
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
        submit(operator, payload).await?;
    }
    let mut sources = operator.policies().await?.sources;
    sources.push(v1::PolicySource {
        name: "tokens.cedar".to_owned(),
        text: r#"permit(principal, action == Action::"issue", resource);"#.to_owned(),
    });
    operator.set_policies(None, sources).await.map(drop)
}
