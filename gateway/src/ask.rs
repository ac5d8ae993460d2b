//! Sends a request to whichever gateway answers. Each must prove the key that its record names.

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

use crate::limits::{ANSWER_BYTES_MAX, ANSWER_WITHIN, CONNECT_WITHIN};
use crate::messages::{HEALTH, HTTP_1, Refused, TOKEN};
use crate::roles::Contact;

/// How long a gateway may take for its handshake before the next one is tried beside it.
const HEAD_START: Duration = Duration::from_millis(100);

type Broken = Box<dyn std::error::Error + Send + Sync>;

/// A request that may be sent twice.
pub(crate) struct Request<'a, B> {
    pub(crate) method: &'a str,
    pub(crate) path: &'a str,
    pub(crate) voucher: Option<&'a Voucher>,
    pub(crate) body: B,
}

/// The databases that one gateway serves.
///
/// # Errors
/// It does not answer.
pub async fn served_by(identity: &Identity, gateway: &Contact) -> Result<Vec<String>, Error> {
    let request = Request {
        method: "GET",
        path: HEALTH,
        voucher: None,
        body: (),
    };
    request.to_any(identity, std::slice::from_ref(gateway)).await
}

impl<B: Serialize> Request<'_, B> {
    /// The first good answer. Otherwise a gateway's own error says more than another one's silence.
    pub(crate) async fn to_any<T: DeserializeOwned>(
        &self,
        identity: &Identity,
        gateways: &[Contact],
    ) -> Result<T, Error> {
        let mut left: Vec<&Contact> = gateways.iter().collect();
        left.shuffle(&mut rand::rng());
        let (mut silent, mut refused) = (Vec::new(), None);
        while let Some((gateway, stream)) = first(identity, &mut left, &mut silent).await {
            match within(ANSWER_WITHIN, self.on(gateway, stream)).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) if error.code == Code::LeaseOver => return Err(error),
                Ok(Err(error)) => refused = Some(error.because(format!("says the gateway {}", gateway.name))),
                Err(why) => silent.push(gateway.failed(&why)),
            }
        }
        let nobody = match gateways.is_empty() {
            true => Error::new(Code::NoGateway, "no gateway has begun to serve this database")
                .next("symbolon database add … --gateway NAME, then on its machine: sudo symbolon gateway install"),
            false => Error::new(Code::NoGateway, "no gateway answers")
                .next("on its machine: systemctl status symbolon-gateway; if the address is wrong: symbolon gateway install --address"),
        };
        Err(refused.unwrap_or_else(|| silent.into_iter().fold(nobody, Error::because)))
    }

    async fn on<T: DeserializeOwned>(
        &self,
        gateway: &Contact,
        stream: TlsStream<TcpStream>,
    ) -> Result<Result<T, Error>, Broken> {
        let request = http::Request::builder()
            .method(self.method)
            .uri(self.path)
            .header(http::header::HOST, gateway.place())
            .header(TOKEN, self.voucher.map(Voucher::expose).unwrap_or_default())
            .body(Full::new(Bytes::from(serde_json::to_vec(&self.body)?)))?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // It ends with the answer; a failure shows there.
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?.to_bytes();
        Ok(match head.status.is_success() {
            true => Ok(serde_json::from_slice(&body)?),
            false => Err(serde_json::from_slice::<Refused>(&body)?.into()),
        })
    }
}

/// The first gateway that proves its key. It and those that have failed leave the list.
async fn first<'a>(
    identity: &Identity,
    left: &mut Vec<&'a Contact>,
    silent: &mut Vec<String>,
) -> Option<(&'a Contact, TlsStream<TcpStream>)> {
    let mut racing = FuturesUnordered::new();
    for (place, gateway) in (0..).zip(left.clone()) {
        racing.push(async move {
            if place > 0 {
                sleep(HEAD_START * place).await;
            }
            (gateway, within(CONNECT_WITHIN, gateway.connect(identity)).await)
        });
    }
    while let Some((gateway, connected)) = racing.next().await {
        left.retain(|other| *other != gateway);
        match connected {
            Ok(stream) => return Some((gateway, stream)),
            Err(why) => silent.push(gateway.failed(&why)),
        }
    }
    None
}

async fn within<T>(time: Duration, doing: impl Future<Output = Result<T, Broken>>) -> Result<T, Broken> {
    timeout(time, doing)
        .await
        .map_err(|_| format!("no answer within {} s", time.as_secs()))?
}

impl Contact {
    fn place(&self) -> &str {
        self.url.trim_start_matches("https://")
    }

    fn failed(&self, why: &Broken) -> String {
        format!("{} at {}: {why}", self.name, self.url)
    }

    async fn connect(&self, identity: &Identity) -> Result<TlsStream<TcpStream>, Broken> {
        let config = client_config(identity.certificate()?, HTTP_1, None, Arc::new(AwsLc))?;
        let stream = TcpStream::connect(self.place()).await?;
        stream.set_nodelay(true)?;
        let name = stream.peer_addr()?.ip().into();
        let secured = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        // The handshake has proved that the server has the key in its certificate.
        let shown = secured
            .get_ref()
            .1
            .peer_certificates()
            .and_then(|chain| Leaf::parse(chain.first()?).ok());
        match shown.is_some_and(|leaf| hex::encode(leaf.key.spki()) == self.key) {
            true => Ok(secured),
            false => Err("the server there does not have this gateway's key".into()),
        }
    }
}
