//! New connections: bare ones, and those on which a job logs in with its platform's token.

use crate::BenchError;
use crate::load::{Doer, Failure};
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
use symbolon_logins::testing::PlatformKey;

const URL: &str = "https://platform.invalid";
/// Connections that are opened at once.
const IN_FLIGHT: usize = 16;

/// Opens a connection to each node, and closes them.
#[derive(Clone)]
pub(crate) struct Newcomer {
    endpoint: Endpoint,
    rosters: Bytes,
    platform: Option<Arc<dyn Tokens>>,
}

impl Newcomer {
    pub(crate) async fn once(&self) -> Result<(), Failure> {
        let identity = match &self.platform {
            Some(platform) => Identity::of_job(Arc::clone(platform), &mut rand::rng()).map_err(Error::from)?,
            None => Identity::generate("spiffe://bench/stranger", &mut rand::rng())
                .map_err(|bad| Error::new(symbolon_client::Code::BadPath, bad.to_string()))?,
        };
        let endpoint = self.endpoint.clone();
        let rosters = Some(self.rosters.clone());
        Client::connect(endpoint, rosters, Arc::new(identity), Options::default()).await?;
        Ok(())
    }
}

/// A platform that signs tokens in this process.
struct Platform(PlatformKey);

impl fmt::Debug for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Platform")
    }
}

impl Tokens for Platform {
    fn token<'a>(&'a self, wanted: Wanted<'a>) -> BoxFuture<'a, Result<PlatformToken, Error>> {
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let token = self.0.token(&format!(
            r#"{{"iss":"{URL}","aud":"{}","sub":"bench","iat":{now_s},"exp":{}}}"#,
            wanted.audience,
            now_s + 300
        ));
        Box::pin(std::future::ready(Ok(PlatformToken::new(&token))))
    }

    fn name(&self) -> &'static str {
        "the benchmark"
    }
}

impl Bench<'_> {
    /// Bare connections, and logins on new ones.
    pub(crate) async fn logins(&mut self) -> Result<(), BenchError> {
        let key = PlatformKey::new("bench", SigningKey::generate(&mut rand::rng()));
        let issuer = Payload::SetIssuer(v1::SetIssuer {
            id: Bytes::from_static(&[7; 16]),
            name: "bench".to_owned(),
            url: URL.to_owned(),
            keys: vec![key.public()],
            who: vec!["sub".to_owned()],
            ..v1::SetIssuer::default()
        });
        let mut command = self.operator.build_command(issuer, Options::default().command_life);
        self.operator.sign_command(&mut command)?;
        self.operator.submit_signed(command, Level::Committed).await?;
        let newcomer = |platform| {
            Ok::<_, Error>(Doer::Newcomer(Newcomer {
                endpoint: Endpoint::parse(self.cluster.endpoint())?,
                rosters: self.operator.rosters(),
                platform,
            }))
        };
        let bare = newcomer(None)?;
        let job = newcomer(Some(Arc::new(Platform(key))))?;
        let mut table = Table::new();
        self.row(&mut table, "connect to the nodes", IN_FLIGHT, vec![bare])
            .await?;
        self.row(&mut table, "connect and log in", IN_FLIGHT, vec![job]).await?;
        table.print();
        Ok(())
    }
}
