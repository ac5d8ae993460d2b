//! A mock API on loopback that responds like OpenAI's, for testing clients, for the demo and for benchmarks. Nothing
//! leaves the machine.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use http::{Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use symbolon_crypto::secret::SecretBytes;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

use crate::authority::Authority;
use crate::host::Host;
use crate::limits::MOCK_EVENT_INTERVAL;
use crate::proxy::StartError;

type ResponseBody = UnsyncBoxBody<Bytes, Infallible>;

/// The number of events in a streamed response of the mock API, unless the request's `max_tokens` sets another number.
const DEFAULT_EVENT_COUNT: u64 = 5;

/// Maximum size of the chunks in which the mock API sends its response to `/bytes/COUNT`.
const CHUNK_BYTES: usize = 64 * 1024;

/// A request that the mock API has received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedRequest {
    /// The URL path.
    pub path: String,
    /// Whether the request carried the API key that the mock API expects.
    pub has_key: bool,
}

/// A local HTTP server that responds like OpenAI's API, for tests, demos and benchmarks. It listens until it is
/// dropped.
pub struct MockApi {
    authority: Authority,
    address: SocketAddr,
    received_requests: Arc<Mutex<Vec<ReceivedRequest>>>,
    accept_task: JoinHandle<()>,
}

struct MockState {
    expected_authorization: SecretBytes,
    received_requests: Arc<Mutex<Vec<ReceivedRequest>>>,
}

impl MockApi {
    /// Starts an API that answers as this host and expects this key as a bearer token.
    ///
    /// # Errors
    /// Fails if no certificate can be generated for the host, or no port on loopback is free.
    pub async fn start(host: &Host, key: &[u8]) -> Result<Self, StartError> {
        let authority = Authority::new([host.as_str()].into_iter())?;
        let config = authority.server_config_for(host)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .map_err(StartError::Listen)?;
        let address = listener.local_addr().map_err(StartError::Listen)?;
        let received_requests = Arc::<Mutex<Vec<ReceivedRequest>>>::default();
        let api = Arc::new(MockState {
            expected_authorization: SecretBytes::from_vec([b"Bearer ", key].concat()),
            received_requests: Arc::clone(&received_requests),
        });
        let accept_task = tokio::spawn(accept(listener, config, api));
        Ok(Self {
            authority,
            address,
            received_requests,
            accept_task,
        })
    }

    /// Returns the address on which the API listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the CA certificate that a client must trust.
    #[must_use]
    pub fn root(&self) -> &CertificateDer<'static> {
        self.authority.der()
    }

    /// Returns the CA certificate as PEM.
    #[must_use]
    pub fn root_pem(&self) -> &str {
        self.authority.pem()
    }

    /// Returns all requests received so far.
    #[must_use]
    pub fn received_requests(&self) -> Vec<ReceivedRequest> {
        self.received_requests.lock().clone()
    }
}

impl Drop for MockApi {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

async fn accept(listener: TcpListener, config: Arc<ServerConfig>, api: Arc<MockState>) {
    let acceptor = TlsAcceptor::from(config);
    while let Ok((stream, _)) = listener.accept().await {
        let (acceptor, api) = (acceptor.clone(), Arc::clone(&api));
        // Errors are ignored: they mean that the client has disconnected.
        tokio::spawn(async move { serve(stream, acceptor, api).await.ok() });
    }
}

async fn serve(stream: TcpStream, acceptor: TlsAcceptor, api: Arc<MockState>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = acceptor.accept(stream).await?;
    let http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    let stream = TokioIo::new(stream);
    let handler = service_fn(move |request| handle_request(Arc::clone(&api), request));
    let result = if http2 {
        http2::Builder::new(TokioExecutor::new())
            .serve_connection(stream, handler)
            .await
    } else {
        http1::Builder::new().serve_connection(stream, handler).await
    };
    result.map_err(io::Error::other)
}

async fn handle_request(api: Arc<MockState>, request: Request<Incoming>) -> Result<Response<ResponseBody>, Infallible> {
    let authorization = request
        .headers()
        .get(header::AUTHORIZATION)
        .map(|value| SecretBytes::copy_from(value.as_bytes()));
    let has_key = authorization.is_some_and(|authorization| authorization.ct_eq(&api.expected_authorization));
    let path = request.uri().path().to_owned();
    // An incomplete body counts as empty.
    let body = request
        .into_body()
        .collect()
        .await
        .map(|body| body.to_bytes())
        .unwrap_or_default();

    let mut status = StatusCode::OK;
    let mut content_type = "application/json";
    let body = if !has_key {
        status = StatusCode::UNAUTHORIZED;
        full_body(json!({"error": {"message": "Incorrect API key provided", "code": "invalid_api_key"}}).to_string())
    } else if let Some(count) = path.strip_prefix("/bytes/").and_then(|count| count.parse().ok()) {
        content_type = "application/octet-stream";
        body_of_zeros(count)
    } else {
        let parameters: Value = serde_json::from_slice(&body).unwrap_or_default();
        if parameters.get("stream").and_then(Value::as_bool) == Some(true) {
            content_type = "text/event-stream";
            event_stream(
                parameters
                    .get("max_tokens")
                    .and_then(Value::as_u64)
                    .unwrap_or(DEFAULT_EVENT_COUNT),
            )
        } else {
            full_body(completion("message", "Hello from the API").to_string())
        }
    };
    api.received_requests.lock().push(ReceivedRequest { path, has_key });

    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, header::HeaderValue::from_static(content_type));
    Ok(response)
}

fn full_body(text: String) -> ResponseBody {
    Full::from(text + "\n").boxed_unsync()
}

/// Returns a body that consists of the digit `0`, repeated `count` times.
fn body_of_zeros(count: usize) -> ResponseBody {
    let pieces = (0..count.div_ceil(CHUNK_BYTES)).map(move |piece| {
        let remaining = count - piece * CHUNK_BYTES;
        Ok(Frame::data(
            Bytes::from_static(&[b'0'; CHUNK_BYTES]).slice(..remaining.min(CHUNK_BYTES)),
        ))
    });
    StreamBody::new(stream::iter(pieces)).boxed_unsync()
}

/// Returns a body of `count` server-sent events with one word each, as a language model streams them.
fn event_stream(count: u64) -> ResponseBody {
    let words = stream::iter(0..count).then(|number| async move {
        if number > 0 {
            sleep(MOCK_EVENT_INTERVAL).await;
        }
        format!("data: {}\n\n", completion("delta", &format!("word{number} ")))
    });
    let end = stream::once(async { "data: [DONE]\n\n".to_owned() });
    StreamBody::new(words.chain(end).map(|event| Ok(Frame::data(event.into())))).boxed_unsync()
}

fn completion(part: &str, text: &str) -> Value {
    let object = if part == "delta" {
        "chat.completion.chunk"
    } else {
        "chat.completion"
    };
    json!({
        "id": "chatcmpl-1", "object": object, "created": 0, "model": "trial",
        "choices": [{"index": 0, "finish_reason": null, part: {"role": "assistant", "content": text}}],
    })
}
