//! A mock API server that returns the responses that the tests need, and records each request.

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

type ResponseBody = UnsyncBoxBody<Bytes, Infallible>;

/// The content of the file that the API serves gzip-compressed at `/stored`.
pub(crate) const STORED_FILE: &str = "a file that was stored compressed";

pub(crate) fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

/// Handles `/hang-up` and `/once` by closing the connection abruptly, as small servers do. For `/hang-up`, the close
/// marks the end of the response. For `/once`, the connection closes unannounced after the response. Returns the stream
/// for all other requests.
async fn respond_and_close(mut stream: TlsStream<TcpStream>) -> Option<impl AsyncRead + AsyncWrite> {
    let mut head = vec![0; 4096];
    let read = stream.read(&mut head).await.unwrap_or(0);
    head.truncate(read);
    let response = if head.starts_with(b"GET /hang-up ") {
        "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nthe whole answer"
    } else if head.starts_with(b"GET /once ") {
        "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok"
    } else {
        let (read, write) = tokio::io::split(stream);
        return Some(tokio::io::join(Cursor::new(head).chain(read), write));
    };
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    // Close the socket without a TLS `close_notify`.
    let (mut socket, _) = stream.into_inner();
    if head.starts_with(b"GET /once ") {
        // The next request arrives, and is not read.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let _ = socket.shutdown().await;
    None
}

/// A request as the mock API received it.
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
    pub(crate) received: Arc<Mutex<Vec<ReceivedRequest>>>,
    /// The semaphore that paces `/events`, which sends one event for each permit.
    pub(crate) event_permits: Arc<Semaphore>,
    /// The directory of the git repositories that the API serves as github.com.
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
            received: Arc::default(),
            event_permits: Arc::new(Semaphore::new(0)),
            repositories: Arc::new(tempfile::tempdir().unwrap()),
        };
        let shared_api = api.clone();
        tokio::spawn(async move {
            let acceptor = TlsAcceptor::from(Arc::new(config));
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, api) = (acceptor.clone(), shared_api.clone());
                tokio::spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else {
                        return;
                    };
                    let Some(stream) = respond_and_close(stream).await else {
                        return;
                    };
                    let stream = Box::pin(stream);
                    let serve = service_fn(|request| handle_request(api.clone(), request));
                    let server = auto::Builder::new(TokioExecutor::new());
                    let _ = server.serve_connection_with_upgrades(TokioIo::new(stream), serve).await;
                });
            }
        });
        api
    }

    /// Removes and returns the latest request.
    pub(crate) fn last(&self) -> ReceivedRequest {
        self.received.lock().unwrap().pop().expect("a request arrived")
    }

    pub(crate) fn request_count(&self) -> usize {
        self.received.lock().unwrap().len()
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

async fn handle_request(api: Api, mut request: Request<Incoming>) -> Result<Response<ResponseBody>, Infallible> {
    let upgrade = (request.uri().path() == "/socket").then(|| hyper::upgrade::on(&mut request));
    let (parts, body) = request.into_parts();
    if parts.uri.path().contains(".git/") {
        return Ok(git::respond(api.repositories.path(), &parts, body).await);
    }
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let path = parts.uri.path().to_owned();
    let authorization = parts
        .headers
        .get(header::AUTHORIZATION)
        .map(|value| value.to_str().unwrap().to_owned());
    let authorization = authorization.unwrap_or_default();
    let key = authorization.rsplit(' ').next().unwrap_or_default().to_owned();
    let model_response = models::respond(&path, &body);
    api.received.lock().unwrap().push(ReceivedRequest {
        method: parts.method,
        uri: parts.uri,
        headers: parts.headers,
        body,
    });

    if let Some(response) = model_response {
        return Ok(response.map(|text| Full::from(text).boxed_unsync()));
    }

    let full_body = |text: String| Full::from(text).boxed_unsync();
    let response = Response::builder();
    let response = match path.as_str() {
        "/key" => response
            .header("x-echo", &authorization)
            .body(full_body(format!("your key is {key}."))),
        "/forms" => {
            let encoded = STANDARD.encode(&key);
            let hex = hex::encode(&key);
            let url = key.replace('/', "%2F").replace('+', "%2B");
            let json = key.replace('/', "\\/");
            response.body(full_body(format!("<{encoded}> <{hex}> <{url}> <{json}>")))
        }
        "/cut" => {
            let (head, tail) = key.split_at(key.len() / 2);
            let pieces = [format!("<{head}"), format!("{tail}>")];
            let pieces = stream::iter(pieces).then(|piece| async {
                tokio::time::sleep(Duration::from_millis(50)).await;
                Ok(Frame::data(Bytes::from(piece)))
            });
            response.body(StreamBody::new(pieces).boxed_unsync())
        }
        "/gzip" | "/stored" => {
            let text = if path == "/gzip" { &key } else { STORED_FILE };
            let compressed = Full::from(gzip(text.as_bytes())).boxed_unsync();
            response.header(header::CONTENT_ENCODING, "gzip").body(compressed)
        }
        _ if authorization.starts_with("AWS4-HMAC") => {
            let json = authorization.contains("/dynamodb/") || authorization.contains("/lambda/");
            response.body(full_body(if json { "{}" } else { "<Result/>" }.to_owned()))
        }
        "/brotli" => response.header(header::CONTENT_ENCODING, "br").body(full_body(key)),
        "/elsewhere" => {
            let location = "https://other.test/collect";
            response
                .status(StatusCode::FOUND)
                .header(header::LOCATION, location)
                .body(full_body(String::new()))
        }
        "/events" => {
            let events = stream::unfold((api.event_permits, 0), |(permits, number)| async move {
                permits.acquire().await.unwrap().forget();
                let event = Frame::data(Bytes::from(format!("data: {number}\n\n")));
                Some((Ok(event), (permits, number + 1)))
            });
            response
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
            let response = response.status(StatusCode::SWITCHING_PROTOCOLS);
            let response = response
                .header(header::CONNECTION, "upgrade")
                .header(header::UPGRADE, "websocket");
            response.body(full_body(String::new()))
        }
        _ => response.body(full_body("ok".to_owned())),
    };
    Ok(response.unwrap())
}
