//! The test fixture: a proxy that holds API keys, and helpers that send requests through it.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use symbolon_crypto::secret::SecretBytes;
use symbolon_proxy::apis::{Apis, Service};
use symbolon_proxy::bound_service::BoundService;
use symbolon_proxy::host::Host;
use symbolon_proxy::journal::{Journal, RequestEnd, RequestStart};
use symbolon_proxy::proxy::Proxy;
use symbolon_proxy::rules::Rules;
use symbolon_proxy::upstream::{Network, Upstream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::api::Api;

/// The real API key, which no client may see.
pub(crate) const KEY: &str = "sk-real/0123456+789abcdef";

/// Timeout for everything that a test waits for.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A fake network: resolves names to the addresses that a test sets, records the addresses dialled, and connects all of
/// them to the API on loopback.
#[derive(Default)]
pub(crate) struct FakeNetwork {
    pub(crate) names: Mutex<HashMap<String, Vec<SocketAddr>>>,
    pub(crate) dialled: Mutex<Vec<SocketAddr>>,
    pub(crate) port: u16,
}

impl Network for FakeNetwork {
    fn resolve<'a>(&'a self, host: &'a Host, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        // A name for which the test has set no address resolves to an address in a range reserved for documentation.
        let configured = self.names.lock().unwrap().get(host.as_str()).cloned();
        let addresses = configured.unwrap_or_else(|| vec![SocketAddr::new(Ipv4Addr::new(203, 0, 113, 7).into(), port)]);
        Box::pin(async { Ok(addresses) })
    }

    fn dial(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<TcpStream>> {
        self.dialled.lock().unwrap().push(address);
        Box::pin(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)))
    }
}

/// A request log that keeps its lines in memory.
#[derive(Default)]
pub(crate) struct MemoryLog(pub Mutex<Vec<String>>);

impl Journal for MemoryLog {
    fn log_start(&self, request: &RequestStart<'_>) -> io::Result<()> {
        let RequestStart {
            number,
            service,
            method,
            target,
            path,
            refusal: refused,
        } = request;
        let decision = refused.map_or("allowed", |refusal| refusal.code());
        let line = format!("{number} {} {method} {target}{path} {decision}", service.unwrap_or("-"));
        self.0.lock().unwrap().push(line);
        Ok(())
    }

    fn log_end(&self, request: &RequestEnd) {
        let RequestEnd {
            number,
            status,
            sent_bytes,
            received_bytes,
            ..
        } = request;
        let line = format!("{number} ended {} {sent_bytes} {received_bytes}", status.unwrap_or(0));
        self.0.lock().unwrap().push(line);
    }
}

/// A running proxy, together with the mock API and the fake network behind it.
pub(crate) struct World {
    pub(crate) api: Api,
    pub(crate) network: Arc<FakeNetwork>,
    pub(crate) lines: Arc<MemoryLog>,
    pub(crate) proxy: Proxy,
}

/// Returns the service that a `--proxy` argument selects.
pub(crate) fn service(argument: &str) -> Service {
    Apis::known().find(&argument.parse().unwrap()).unwrap()
}

/// Returns a builder for a `GET` request to `path`.
pub(crate) fn get(path: &str) -> http::request::Builder {
    Request::get(path)
}

pub(crate) async fn text(response: Response<Incoming>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

impl World {
    /// Starts a proxy with keys for OpenAI, Anthropic, AWS and GitHub.
    pub(crate) async fn new() -> Self {
        Self::with_rules(Rules::default(), &[]).await
    }

    /// Starts a proxy that blocks all hosts without a key, except `allowed_hosts`.
    pub(crate) async fn locked(allowed_hosts: &[&str]) -> Self {
        Self::start(Rules::default(), allowed_hosts, true).await
    }

    pub(crate) async fn with_rules(rules: Rules, allowed_hosts: &[&str]) -> Self {
        Self::start(rules, allowed_hosts, false).await
    }

    async fn start(rules: Rules, allowed_hosts: &[&str], closed: bool) -> Self {
        let hosts = [
            "api.openai.com",
            "api.anthropic.com",
            "*.eu-west-1.amazonaws.com",
            "*.us-east-1.amazonaws.com",
            "s3.eu-west-1.amazonaws.com",
            "api.github.com",
            "github.com",
            "other.test",
            "127.0.0.1",
        ];
        let api = Api::start(&hosts).await;
        let network = Arc::new(FakeNetwork {
            port: api.port,
            ..FakeNetwork::default()
        });
        let mut roots = RootCertStore::empty();
        roots.add(api.root.clone()).unwrap();
        let upstream = Upstream {
            allows_loopback: false,
            network: Arc::clone(&network) as Arc<dyn Network>,
            corporate_proxies: Matcher::builder().build_strict().unwrap(),
            roots,
            allowed_hosts: allowed_hosts.iter().map(|host| host.parse().unwrap()).collect(),
            blocks_other_hosts: closed,
            address_overrides: Vec::new(),
            mutual_tls: Arc::default(),
        };

        let bind_key = |argument: &str, key: &str, rules| {
            Arc::new(BoundService::new(service(argument), &SecretBytes::copy_from(key.as_bytes()), rules).unwrap())
        };
        let bound = vec![
            bind_key("openai=prod/openai", KEY, rules),
            bind_key(
                "second=prod/second@api.openai.com,header=x-second",
                "the-second-key",
                Rules::default(),
            ),
            bind_key("anthropic=prod/anthropic", KEY, Rules::default()),
            bind_key("aws=prod/aws", "AKIAREAL:secret/real+0123456789", Rules::default()),
            bind_key("github=prod/github", "ghp_another0123456789", Rules::default()),
        ];
        let lines = Arc::new(MemoryLog::default());
        let proxy = Proxy::start(bound, upstream, Arc::clone(&lines) as Arc<dyn Journal>)
            .await
            .unwrap();
        Self {
            api,
            network,
            lines,
            proxy,
        }
    }

    pub(crate) fn placeholder(&self) -> &str {
        &self.proxy.bound()[0].placeholder
    }

    pub(crate) fn dialled(&self) -> Vec<SocketAddr> {
        self.network.dialled.lock().unwrap().clone()
    }

    /// Makes `host` resolve to `addresses` in the fake network.
    pub(crate) fn set_addresses(&self, host: &str, addresses: &[&str]) {
        let addresses = addresses
            .iter()
            .map(|address| SocketAddr::new(address.parse().unwrap(), 443));
        self.network
            .names
            .lock()
            .unwrap()
            .insert(host.to_owned(), addresses.collect());
    }

    pub(crate) fn log(&self) -> Vec<String> {
        self.lines.0.lock().unwrap().clone()
    }

    /// Returns the `Proxy-Authorization` value that a client sends to the proxy.
    pub(crate) fn proxy_authorization(&self) -> String {
        let url: http::Uri = self.proxy.url().parse().unwrap();
        let (user, _) = url.authority().unwrap().as_str().split_once('@').unwrap();
        use base64::Engine;
        format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(user))
    }

    /// Opens a `CONNECT` tunnel to `host`. Returns its stream, or the proxy's response if the proxy refuses.
    pub(crate) async fn tunnel(&self, host: &str) -> Result<TcpStream, String> {
        let mut stream = TcpStream::connect(self.proxy.address()).await.unwrap();
        let authorization = self.proxy_authorization();
        let request =
            format!("CONNECT {host} HTTP/1.1\r\nHost: {host}\r\nProxy-Authorization: {authorization}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        let head = String::from_utf8(head).unwrap();
        if head.starts_with("HTTP/1.1 200") {
            return Ok(stream);
        }
        let mut body = String::new();
        let length = head
            .split("content-length: ")
            .nth(1)
            .unwrap()
            .split("\r\n")
            .next()
            .unwrap();
        stream
            .take(length.parse().unwrap())
            .read_to_string(&mut body)
            .await
            .unwrap();
        Err(head + &body)
    }

    /// Starts TLS in a tunnel, as a client that trusts `root` or, if that is `None`, this run's certificates.
    pub(crate) async fn start_tls(
        &self,
        stream: TcpStream,
        name: &str,
        protocol: &str,
        root: Option<&CertificateDer<'static>>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(root.unwrap_or(self.proxy.authority().der()).clone()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap();
        let mut config = config.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        let name = ServerName::try_from(name.to_owned()).unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    /// Sends `request` to `host` through a tunnel.
    pub(crate) async fn send(
        &self,
        host: &str,
        request: http::request::Builder,
        body: &'static str,
    ) -> Response<Incoming> {
        self.try_send(host, request, body).await.unwrap()
    }

    pub(crate) async fn try_send(
        &self,
        host: &str,
        request: http::request::Builder,
        body: &'static str,
    ) -> hyper::Result<Response<Incoming>> {
        let stream = self.tunnel(&format!("{host}:443")).await.unwrap();
        let stream = self.start_tls(stream, host, "http/1.1", None).await.unwrap();
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection.with_upgrades());
        let mut request = request.body(Full::new(Bytes::from_static(body.as_bytes()))).unwrap();
        let host = HeaderValue::from_str(host).unwrap();
        request.headers_mut().entry(header::HOST).or_insert(host);
        sender.send_request(request).await
    }

    /// Sends a `GET` request through a tunnel over HTTP/2.
    pub(crate) async fn send_http2(&self, host: &str, path: &str) -> Response<Incoming> {
        let stream = self.tunnel(&format!("{host}:443")).await.unwrap();
        let stream = self.start_tls(stream, host, "h2", None).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(b"h2".as_slice()));
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
            .await
            .unwrap();
        tokio::spawn(connection);
        let request = get(&format!("https://{host}{path}"))
            .body(Full::new(Bytes::new()))
            .unwrap();
        sender.send_request(request).await.unwrap()
    }
}
