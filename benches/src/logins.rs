//! Benchmarks new connections, both without a login and with a job's OIDC login.

use crate::BenchError;
use crate::load::{Operation, OperationError};
use crate::rows::Bench;
use crate::table::Table;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::fmt;
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use symbolon_client::tokens::{PlatformToken, Tokens, Wanted};
use symbolon_client::v1::{self, command_body::Payload};
use symbolon_client::{Client, Endpoint, Error, Identity, Level, Options};
use symbolon_crypto::sign::SigningKey;
use symbolon_logins::testing::IssuerSigningKey;

const ISSUER_URL: &str = "https://platform.invalid";
/// The number of connections that are opened concurrently.
const IN_FLIGHT: usize = 16;

/// An operation that opens a new connection to each node and then closes them all.
#[derive(Clone)]
pub(crate) struct Connector {
    endpoint: Endpoint,
    rosters: Bytes,
    issuer: Option<Arc<dyn Tokens>>,
}

impl Connector {
    pub(crate) async fn connect_once(&self) -> Result<(), OperationError> {
        let identity = match &self.issuer {
            Some(issuer) => Identity::of_job(Arc::clone(issuer), &mut rand::rng()).map_err(Error::from)?,
            None => Identity::generate("spiffe://bench/stranger", &mut rand::rng())
                .map_err(|error| Error::new(symbolon_client::Code::BadPath, error.to_string()))?,
        };
        let endpoint = self.endpoint.clone();
        let rosters = Some(self.rosters.clone());
        Client::connect(endpoint, rosters, Arc::new(identity), Options::default()).await?;
        Ok(())
    }
}

/// A fake OIDC issuer that signs tokens in this process.
struct Platform(IssuerSigningKey);

impl fmt::Debug for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Platform")
    }
}

impl Tokens for Platform {
    fn token<'a>(&'a self, request: Wanted<'a>) -> BoxFuture<'a, Result<PlatformToken, Error>> {
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let token = self.0.token(&format!(
            r#"{{"iss":"{ISSUER_URL}","aud":"{}","sub":"bench","iat":{now_s},"exp":{}}}"#,
            request.audience,
            now_s + 300
        ));
        Box::pin(std::future::ready(Ok(PlatformToken::new(&token))))
    }

    fn name(&self) -> &'static str {
        "the benchmark"
    }
}

impl Bench<'_> {
    /// Measures new connections with and without an OIDC login, and prints the results.
    pub(crate) async fn logins(&mut self) -> Result<(), BenchError> {
        let key = IssuerSigningKey::new("bench", SigningKey::generate(&mut rand::rng()));
        let issuer = Payload::SetIssuer(v1::SetIssuer {
            id: Bytes::from_static(&[7; 16]),
            name: "bench".to_owned(),
            url: ISSUER_URL.to_owned(),
            keys: vec![key.public_key()],
            who: vec!["sub".to_owned()],
            ..v1::SetIssuer::default()
        });
        let mut command = self.operator.build_command(issuer, Options::default().command_life);
        self.operator.sign_command(&mut command)?;
        self.operator.submit_signed(command, Level::Committed).await?;

        let connect_operation = |issuer| {
            Ok::<_, Error>(Operation::Connect(Connector {
                endpoint: Endpoint::parse(self.cluster.endpoint())?,
                rosters: self.operator.rosters(),
                issuer,
            }))
        };
        let without_login = connect_operation(None)?;
        let with_login = connect_operation(Some(Arc::new(Platform(key))))?;
        let mut table = Table::new();
        self.measure_row(&mut table, "connect to the nodes", IN_FLIGHT, vec![without_login])
            .await?;
        self.measure_row(&mut table, "connect and log in", IN_FLIGHT, vec![with_login])
            .await?;
        table.print();
        Ok(())
    }
}
