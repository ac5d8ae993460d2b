//! Sends a request to whichever gateway answers. Each gateway must prove that it has the key named in its record.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use rand::seq::SliceRandom as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use symbolon_client::voucher::Voucher;
use symbolon_client::{Code, Error, Identity};
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::tls::{Leaf, client_config};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::limits::{CONNECT_TIMEOUT, RESPONSE_BYTES_MAX, RESPONSE_TIMEOUT};
use crate::messages::{ErrorResponse, HEALTH_PATH, HTTP_1, TOKEN_HEADER};
use crate::roles::GatewayContact;

/// How long a gateway may take for its handshake before the next gateway is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(100);

type TransportError = Box<dyn std::error::Error + Send + Sync>;

/// An idempotent request to a gateway.
pub(crate) struct Request<'a, B> {
    pub(crate) method: &'a str,
    pub(crate) path: &'a str,
    pub(crate) voucher: Option<&'a Voucher>,
    pub(crate) body: B,
}

/// Asks a gateway for the names of the databases that it serves.
///
/// # Errors
/// Fails if the gateway does not answer.
pub async fn served_databases(identity: &Identity, gateway: &GatewayContact) -> Result<Vec<String>, Error> {
    let request = Request {
        method: "GET",
        path: HEALTH_PATH,
        voucher: None,
        body: (),
    };
    request.send_to_any(identity, std::slice::from_ref(gateway)).await
}

impl<B: Serialize> Request<'_, B> {
    /// Sends the request to the gateways in random order until one succeeds. If all fail, an error that a gateway
    /// returned is preferred to connection failures, because it is more informative.
    pub(crate) async fn send_to_any<T: DeserializeOwned>(
        &self,
        identity: &Identity,
        gateways: &[GatewayContact],
    ) -> Result<T, Error> {
        let mut untried: Vec<&GatewayContact> = gateways.iter().collect();
        untried.shuffle(&mut rand::rng());
        let (mut failures, mut rejection) = (Vec::new(), None);
        while let Some((gateway, stream)) = connect_to_first(identity, &mut untried, &mut failures).await {
            match with_timeout(RESPONSE_TIMEOUT, self.send_over(gateway, stream)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) if error.code == Code::LeaseOver => return Err(error),
                Ok(Err(error)) => rejection = Some(error.because(format!("reported by the gateway {}", gateway.name))),
                Err(cause) => failures.push(gateway.describe_failure(&cause)),
            }
        }
        let no_gateway = match gateways.is_empty() {
            true => Error::new(Code::NoGateway, "no gateway serves this database yet")
                .next("symbolon database add … --gateway NAME, then on its machine: sudo symbolon gateway install"),
            false => Error::new(Code::NoGateway, "no gateway responded")
                .next("on its machine: systemctl status symbolon-gateway; if the address is wrong: symbolon gateway install --address"),
        };
        Err(rejection.unwrap_or_else(|| failures.into_iter().fold(no_gateway, Error::because)))
    }

    async fn send_over<T: DeserializeOwned>(
        &self,
        gateway: &GatewayContact,
        stream: TlsStream<TcpStream>,
    ) -> Result<Result<T, Error>, TransportError> {
        let request = http::Request::builder()
            .method(self.method)
            .uri(self.path)
            .header(http::header::HOST, gateway.host_and_port())
            .header(TOKEN_HEADER, self.voucher.map(Voucher::expose).unwrap_or_default())
            .body(Full::new(Bytes::from(serde_json::to_vec(&self.body)?)))?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // This task finishes with the response, which also reports any failure.
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes();
        Ok(match head.status.is_success() {
            true => Ok(serde_json::from_slice(&body)?),
            false => Err(serde_json::from_slice::<ErrorResponse>(&body)?.into()),
        })
    }
}

/// Connects to the gateways in `untried`, and returns the first one that completes the TLS handshake with its
/// registered key. That gateway and those that failed are removed from `untried`.
async fn connect_to_first<'a>(
    identity: &Identity,
    untried: &mut Vec<&'a GatewayContact>,
    failures: &mut Vec<String>,
) -> Option<(&'a GatewayContact, TlsStream<TcpStream>)> {
    let mut attempts = FuturesUnordered::new();
    for (index, gateway) in (0..).zip(untried.clone()) {
        attempts.push(async move {
            if index > 0 {
                sleep(HEAD_START * index).await;
            }
            (gateway, with_timeout(CONNECT_TIMEOUT, gateway.connect(identity)).await)
        });
    }
    while let Some((gateway, result)) = attempts.next().await {
        untried.retain(|other| *other != gateway);
        match result {
            Ok(stream) => return Some((gateway, stream)),
            Err(cause) => failures.push(gateway.describe_failure(&cause)),
        }
    }
    None
}

async fn with_timeout<T>(
    limit: Duration,
    future: impl Future<Output = Result<T, TransportError>>,
) -> Result<T, TransportError> {
    timeout(limit, future)
        .await
        .map_err(|_| format!("no answer within {} s", limit.as_secs()))?
}

impl GatewayContact {
    fn host_and_port(&self) -> &str {
        self.url.trim_start_matches("https://")
    }

    fn describe_failure(&self, cause: &TransportError) -> String {
        format!("{} at {}: {cause}", self.name, self.url)
    }

    async fn connect(&self, identity: &Identity) -> Result<TlsStream<TcpStream>, TransportError> {
        let config = client_config(identity.certificate()?, HTTP_1, None, Arc::new(AwsLc))?;
        let stream = TcpStream::connect(self.host_and_port()).await?;
        stream.set_nodelay(true)?;
        let name = stream.peer_addr()?.ip().into();
        let tls_stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        // The handshake has proved that the server has the key in its certificate.
        let certificate = tls_stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(|chain| Leaf::parse(chain.first()?).ok());
        match certificate.is_some_and(|leaf| hex::encode(leaf.key.spki()) == self.key) {
            true => Ok(tls_stream),
            false => Err("the server at that address does not have this gateway's key".into()),
        }
    }
}
