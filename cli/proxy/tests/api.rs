//! An API with the answers that tests need. It records each request.

use std::convert::Infallible;
use std::io::{Cursor, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::{git, models};

type Answer = UnsyncBoxBody<Bytes, Infallible>;

/// A file that is stored compressed.
pub(crate) const STORED: &str = "a file that was stored compressed";

pub(crate) fn gzip(text: &[u8]) -> Vec<u8> {
    let mut coder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    coder.write_all(text).unwrap();
    coder.finish().unwrap()
}

/// Answers some requests as small servers do: the end of the connection is the end of the answer, or the connection closes
/// without a word after it. Returns the stream for all others.
async fn as_small_servers_do(mut stream: TlsStream<TcpStream>) -> Option<impl AsyncRead + AsyncWrite> {
    let mut head = vec![0; 4096];
    let read = stream.read(&mut head).await.unwrap_or(0);
    head.truncate(read);
    let answer = if head.starts_with(b"GET /hang-up ") {
        "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nthe whole answer"
    } else if head.starts_with(b"GET /once ") {
        "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok"
    } else {
        let (read, write) = tokio::io::split(stream);
        return Some(tokio::io::join(Cursor::new(head).chain(read), write));
    };
    stream.write_all(answer.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    // Without the goodbye of TLS.
    let (mut socket, _) = stream.into_inner();
    if head.starts_with(b"GET /once ") {
        // The next request arrives, and is not read.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let _ = socket.shutdown().await;
    None
}

/// A request as it arrived.
pub(crate) struct ReceivedRequest {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) port: u16,
    pub(crate) root: CertificateDer<'static>,
    pub(crate) seen: Arc<Mutex<Vec<ReceivedRequest>>>,
    /// `/events` sends one event for each permit.
    pub(crate) more: Arc<Semaphore>,
    /// The git repositories that it serves as github.com.
    pub(crate) repositories: Arc<TempDir>,
}

impl Api {
    pub(crate) async fn start(hosts: &[&str]) -> Self {
        let (config, root) = certificates(hosts);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let api = Self {
            port,
            root,
            seen: Arc::default(),
            more: Arc::new(Semaphore::new(0)),
            repositories: Arc::new(tempfile::tempdir().unwrap()),
        };
        let served = api.clone();
        tokio::spawn(async move {
            let acceptor = TlsAcceptor::from(Arc::new(config));
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, api) = (acceptor.clone(), served.clone());
                tokio::spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else {
                        return;
                    };
                    let Some(stream) = as_small_servers_do(stream).await else {
                        return;
                    };
                    let stream = Box::pin(stream);
                    let serve = service_fn(|request| answer(api.clone(), request));
                    let server = auto::Builder::new(TokioExecutor::new());
                    let _ = server.serve_connection_with_upgrades(TokioIo::new(stream), serve).await;
                });
            }
        });
        api
    }

    /// Removes and returns the latest request.
    pub(crate) fn last(&self) -> ReceivedRequest {
        self.seen.lock().unwrap().pop().expect("a request arrived")
    }

    pub(crate) fn requests(&self) -> usize {
        self.seen.lock().unwrap().len()
    }
}

fn certificates(hosts: &[&str]) -> (ServerConfig, CertificateDer<'static>) {
    let ca_key = KeyPair::generate().unwrap();
    let key = KeyPair::generate().unwrap();
    let mut ca = CertificateParams::new([]).unwrap();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let root = ca.self_signed(&ca_key).unwrap();
    let names: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
    let certificate = CertificateParams::new(names).unwrap();
    let certificate = certificate.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let config = config
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let mut config = config.with_single_cert(vec![certificate.into()], key).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    (config, root.into())
}

async fn answer(api: Api, mut request: Request<Incoming>) -> Result<Response<Answer>, Infallible> {
    let upgrade = (request.uri().path() == "/socket").then(|| hyper::upgrade::on(&mut request));
    let (parts, body) = request.into_parts();
    if parts.uri.path().contains(".git/") {
        return Ok(git::answer(api.repositories.path(), &parts, body).await);
    }
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let path = parts.uri.path().to_owned();
    let login = parts
        .headers
        .get(header::AUTHORIZATION)
        .map(|value| value.to_str().unwrap().to_owned());
    let login = login.unwrap_or_default();
    let key = login.rsplit(' ').next().unwrap_or_default().to_owned();
    let model = models::answer(&path, &body);
    api.seen.lock().unwrap().push(ReceivedRequest {
        method: parts.method,
        uri: parts.uri,
        headers: parts.headers,
        body,
    });

    if let Some(answer) = model {
        return Ok(answer.map(|text| Full::from(text).boxed_unsync()));
    }
    let whole = |text: String| Full::from(text).boxed_unsync();
    let answer = Response::builder();
    let answer = match path.as_str() {
        "/key" => answer
            .header("x-echo", &login)
            .body(whole(format!("your key is {key}."))),
        "/forms" => {
            let coded = STANDARD.encode(&key);
            let hex = hex::encode(&key);
            let url = key.replace('/', "%2F").replace('+', "%2B");
            let json = key.replace('/', "\\/");
            answer.body(whole(format!("<{coded}> <{hex}> <{url}> <{json}>")))
        }
        "/cut" => {
            let (head, tail) = key.split_at(key.len() / 2);
            let pieces = [format!("<{head}"), format!("{tail}>")];
            let pieces = stream::iter(pieces).then(|piece| async {
                tokio::time::sleep(Duration::from_millis(50)).await;
                Ok(Frame::data(Bytes::from(piece)))
            });
            answer.body(StreamBody::new(pieces).boxed_unsync())
        }
        "/gzip" | "/stored" => {
            let text = if path == "/gzip" { &key } else { STORED };
            let coded = Full::from(gzip(text.as_bytes())).boxed_unsync();
            answer.header(header::CONTENT_ENCODING, "gzip").body(coded)
        }
        _ if login.starts_with("AWS4-HMAC") => {
            let json = login.contains("/dynamodb/") || login.contains("/lambda/");
            answer.body(whole(if json { "{}" } else { "<Result/>" }.to_owned()))
        }
        "/brotli" => answer.header(header::CONTENT_ENCODING, "br").body(whole(key)),
        "/elsewhere" => {
            let to = "https://other.test/collect";
            answer
                .status(StatusCode::FOUND)
                .header(header::LOCATION, to)
                .body(whole(String::new()))
        }
        "/events" => {
            let events = stream::unfold((api.more, 0), |(more, number)| async move {
                more.acquire().await.unwrap().forget();
                let event = Frame::data(Bytes::from(format!("data: {number}\n\n")));
                Some((Ok(event), (more, number + 1)))
            });
            answer
                .header(header::CONTENT_TYPE, "text/event-stream")
                .body(StreamBody::new(events).boxed_unsync())
        }
        "/socket" => {
            tokio::spawn(async move {
                let mut socket = TokioIo::new(upgrade.unwrap().await.unwrap());
                let mut message = [0; 5];
                socket.read_exact(&mut message).await.unwrap();
                socket.write_all(&[&message, key.as_bytes()].concat()).await.unwrap();
            });
            let answer = answer.status(StatusCode::SWITCHING_PROTOCOLS);
            let answer = answer
                .header(header::CONNECTION, "upgrade")
                .header(header::UPGRADE, "websocket");
            answer.body(whole(String::new()))
        }
        _ => answer.body(whole("ok".to_owned())),
    };
    Ok(answer.unwrap())
}
