//! Connects to APIs: checks the address to which a name resolves, dials exactly that address, and goes through a
//! company's proxy if one is set.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use crate::host::{HTTPS_PORT, Host, ReachRule, Target};
use crate::limits::{CONNECT_TIMEOUT, LOCAL_TLS_TIMEOUT, NEXT_ADDRESS_DELAY};
use crate::mutual_tls::MutualTls;
use crate::refusal::Refusal;
use symbolon_http::address::classify_internal;

/// The proxy's interface for resolving host names and opening connections. It exists so that tests can replace both.
pub trait Network: Send + Sync + 'static {
    /// Resolves a name.
    fn resolve<'a>(&'a self, host: &'a Host, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;

    /// Connects to an address.
    fn dial(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<TcpStream>>;
}

/// The real network, which the proxy reaches through this machine's operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemNetwork;

impl Network for SystemNetwork {
    fn resolve<'a>(&'a self, host: &'a Host, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(tokio::net::lookup_host((host.as_str(), port)).await?.collect()) })
    }

    fn dial(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<TcpStream>> {
        Box::pin(TcpStream::connect(address))
    }
}

/// The settings that determine how the proxy reaches hosts, and which hosts it may reach.
pub struct Upstream {
    /// The resolver and dialer with which the proxy reaches hosts.
    pub network: Arc<dyn Network>,
    /// The corporate proxies that this machine uses.
    pub corporate_proxies: Matcher,
    /// The certificate authorities against which the certificates of APIs are verified.
    pub roots: RootCertStore,
    /// Hosts that the user has allowed, even on this machine or in a private network.
    pub allowed_hosts: Vec<ReachRule>,
    /// Whether the proxy blocks hosts for which it has no API key, as with `--lock`. Hosts that the user has allowed
    /// stay reachable.
    pub blocks_other_hosts: bool,
    /// Whether loopback addresses are allowed, because the program could also reach them without the proxy.
    pub allows_loopback: bool,
    /// Addresses that the user has set for hosts. They take precedence over DNS and the company's proxy.
    pub address_overrides: Vec<(Host, SocketAddr)>,
    /// The run's certificate, and the hosts with which it is used.
    pub mutual_tls: Arc<MutualTls>,
}

impl Upstream {
    /// Uses the name resolution and the proxy settings of this machine, and allows no private or local host.
    #[must_use]
    pub fn from_system(roots: RootCertStore) -> Self {
        Self {
            network: Arc::new(SystemNetwork),
            corporate_proxies: Matcher::from_env(),
            roots,
            allowed_hosts: Vec::new(),
            blocks_other_hosts: false,
            allows_loopback: false,
            address_overrides: Vec::new(),
            mutual_tls: Arc::default(),
        }
    }

    /// Connects to a host, directly or through the company's proxy.
    pub(crate) async fn connect(&self, target: &Target) -> Result<TcpStream, Refusal> {
        if let Some(address) = target.host.address() {
            self.check_address(target, address)?;
        }
        let stream = match self.corporate_proxy("https", target) {
            Some(proxy) => self.connect_through(&proxy, target).await?,
            None => self.dial(target).await?,
        };
        let unreachable = |error| Refusal::Unreachable {
            target: target.clone(),
            error: Arc::new(error),
        };
        stream.set_nodelay(true).map_err(unreachable)?;
        Ok(stream)
    }

    /// Returns the corporate proxy that this machine's settings name for a host.
    pub(crate) fn corporate_proxy(&self, scheme: &str, target: &Target) -> Option<Intercept> {
        let uri = format!("{scheme}://{}:{}/", target.host, target.port).parse().ok()?;
        self.corporate_proxies
            .intercept(&uri)
            .filter(|_| self.address_override(&target.host).is_none())
    }

    /// Returns the address that the user has set for a host.
    fn address_override(&self, host: &Host) -> Option<SocketAddr> {
        self.address_overrides
            .iter()
            .find_map(|(overridden_host, address)| (overridden_host == host).then_some(*address))
    }

    /// Connects to a host directly.
    pub(crate) async fn dial(&self, target: &Target) -> Result<TcpStream, Refusal> {
        let unreachable = |error| Refusal::Unreachable {
            target: target.clone(),
            error: Arc::new(error),
        };
        let addresses = match (self.address_override(&target.host), target.host.address()) {
            (Some(address), _) => vec![address],
            (None, Some(address)) => vec![SocketAddr::new(address, target.port)],
            (None, None) => self
                .network
                .resolve(&target.host, target.port)
                .await
                .map_err(unreachable)?,
        };
        let (mut allowed, mut refusal) = (Vec::new(), None);
        for address in addresses {
            match self.check_address(target, address.ip()) {
                Ok(()) => allowed.push(address),
                Err(error) => refusal = Some(error),
            }
        }
        match refusal {
            Some(refusal) if allowed.is_empty() => Err(refusal),
            _ => connect_to_first(&*self.network, &allowed).await.map_err(unreachable),
        }
    }

    /// Rejects a local or private IP address of `target`, unless the program behind the proxy is allowed to reach it.
    fn check_address(&self, target: &Target, address: IpAddr) -> Result<(), Refusal> {
        match classify_internal(address).filter(|_| !(self.allows_loopback && address.is_loopback())) {
            Some(inner) if !(inner.may_be_allowed() && self.is_explicitly_allowed(target)) => {
                Err(Refusal::InternalAddress {
                    target: target.clone(),
                    address,
                    inner,
                })
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the user has allowed the host of `target` by its exact name, without a wildcard, or has
    /// overridden its address.
    fn is_explicitly_allowed(&self, target: &Target) -> bool {
        self.allowed_hosts.iter().any(|reach| reach.covers_explicitly(target))
            || self.address_override(&target.host).is_some()
    }

    /// Checks that the program behind the proxy may connect to `target`, a host for which the proxy has no API key.
    pub(crate) fn check_allowed(&self, target: &Target) -> Result<(), Refusal> {
        match self.blocks_other_hosts && !self.allowed_hosts.iter().any(|reach| reach.covers(target)) {
            true => Err(Refusal::HostNotAllowed(target.clone())),
            false => Ok(()),
        }
    }

    async fn connect_through(&self, proxy: &Intercept, target: &Target) -> Result<TcpStream, Refusal> {
        let unreachable = |error| Refusal::Unreachable {
            target: target.clone(),
            error: Arc::new(error),
        };
        let mut tunnel = Tunnel::new(proxy.uri().clone(), CorporateProxyConnector(Arc::clone(&self.network)));
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        let uri = format!("https://{}:{}/", target.host, target.port).parse();
        let uri: Uri = uri.map_err(|error| unreachable(io::Error::other(error)))?;
        let stream = tunnel.call(uri).await;
        let stream =
            stream.map_err(|error| unreachable(io::Error::other(format!("through {}: {error}", proxy.uri()))))?;
        Ok(stream.into_inner())
    }
}

/// Connects to the first address that answers. While one is slow, the next is tried in parallel.
async fn connect_to_first(network: &dyn Network, addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the name does not resolve to any address");
    let mut addresses = addresses.iter();
    let mut attempts = FuturesUnordered::new();
    loop {
        if let Some(address) = addresses.next() {
            let (dial, address) = (network.dial(*address), *address);
            attempts.push(async move {
                let on_timeout = |_| {
                    Err(io::Error::new(
                        io::ErrorKind::TimedOut,
                        format!("{address} does not answer"),
                    ))
                };
                timeout(CONNECT_TIMEOUT, dial).await.unwrap_or_else(on_timeout)
            });
        }
        let has_more = addresses.len() > 0;
        tokio::select! {
            result = attempts.next() => match result {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => last_error = error,
                None => return Err(last_error),
            },
            () = sleep(NEXT_ADDRESS_DELAY), if has_more => {}
        }
    }
}

/// A connector that opens a TCP connection to the corporate HTTP proxy, through which a [`Tunnel`] then reaches the
/// target host.
#[derive(Clone)]
struct CorporateProxyConnector(Arc<dyn Network>);

impl Service<Uri> for CorporateProxyConnector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<TcpStream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, proxy: Uri) -> Self::Future {
        let network = Arc::clone(&self.0);
        Box::pin(async move { Ok(TokioIo::new(connect_to_proxy(&*network, &proxy).await?)) })
    }
}

/// Opens a TCP connection to the corporate HTTP proxy at `proxy`.
pub(crate) async fn connect_to_proxy(network: &dyn Network, proxy: &Uri) -> io::Result<TcpStream> {
    if proxy.scheme_str() != Some("http") {
        return Err(io::Error::other("the URL of a corporate proxy must start with http://"));
    }
    let port = proxy.port_u16().unwrap_or(80);
    let target = proxy.host().and_then(|host| Target::parse(host, port).ok());
    let host = target
        .ok_or_else(|| io::Error::other("the URL of the corporate proxy has no host"))?
        .host;
    let addresses = match host.address() {
        Some(address) => vec![SocketAddr::new(address, port)],
        None => network.resolve(&host, port).await?,
    };
    connect_to_first(network, &addresses).await
}

/// Opens connections to APIs for the pool of an HTTP client.
#[derive(Clone)]
pub(crate) struct Connector {
    upstream: Arc<Upstream>,
    tls: TlsConnector,
    /// The APIs on this machine that speak HTTP without TLS, as those of local models do.
    plaintext_targets: Arc<Mutex<HashSet<Target>>>,
}

impl Connector {
    /// Creates a connector that offers these ALPN protocols to each API.
    pub(crate) fn new(upstream: &Arc<Upstream>, protocols: &[&[u8]]) -> Result<Self, rustls::Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let mut config = config
            .with_root_certificates(upstream.roots.clone())
            .with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        Ok(Self {
            upstream: Arc::clone(upstream),
            tls: TlsConnector::from(Arc::new(config)),
            plaintext_targets: Arc::default(),
        })
    }

    async fn open(self, uri: Uri) -> Result<ApiConnection, Refusal> {
        let target = uri
            .authority()
            .and_then(|authority| Target::parse(authority.as_str(), HTTPS_PORT).ok());
        let target = target.ok_or(Refusal::Ambiguous("it names no host"))?;
        let unreachable = |error| Refusal::Unreachable {
            target: target.clone(),
            error: Arc::new(error),
        };
        let name = ServerName::try_from(target.host.as_str().to_owned());
        let name = name.map_err(|error| unreachable(io::Error::other(error)))?;
        let stream = self.upstream.connect(&target).await?;
        let plaintext_targets = || self.plaintext_targets.lock();
        // A connection that stays on this machine needs no encryption.
        let is_local = stream.peer_addr().is_ok_and(|peer| peer.ip().is_loopback());
        if is_local && plaintext_targets().contains(&target) {
            return Ok(ApiConnection::without_tls(stream));
        }

        let mutual_config = self.upstream.mutual_tls.config_for(&target);
        let tls = match mutual_config.map_err(|error| unreachable(io::Error::other(error)))? {
            Some(mut config) => {
                config.alpn_protocols.clone_from(&self.tls.config().alpn_protocols);
                TlsConnector::from(Arc::new(config))
            }
            None => self.tls.clone(),
        };
        let time_limit = if is_local { LOCAL_TLS_TIMEOUT } else { CONNECT_TIMEOUT };
        let handshake = timeout(time_limit, tls.connect(name, stream)).await;
        let speaks_no_tls = match &handshake {
            Err(_) => true,
            Ok(Err(error)) => {
                is_not_tls(error)
                    || matches!(
                        error.kind(),
                        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
                    )
            }
            Ok(Ok(_)) => false,
        };
        if is_local && speaks_no_tls {
            let stream = self.upstream.connect(&target).await?;
            // A server that was only slow is tried with TLS again next time.
            if handshake.is_ok() {
                plaintext_targets().insert(target);
            }
            return Ok(ApiConnection::without_tls(stream));
        }

        let on_timeout = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out"));
        let handshake = handshake.unwrap_or_else(on_timeout).map_err(|error| {
            if is_not_tls(&error) {
                return unreachable(io::Error::other(
                    "it speaks no TLS, and a key is never sent to another machine unencrypted",
                ));
            }
            let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref());
            unreachable(match tls_error {
                Some(rustls::Error::InvalidCertificate(
                    rustls::CertificateError::UnknownIssuer | rustls::CertificateError::BadSignature,
                )) => io::Error::other(format!("{error}; to trust it, set SSL_CERT_FILE to its CA certificate")),
                _ => error,
            })
        });
        Ok(ApiConnection::new(handshake?))
    }
}

impl Service<Uri> for Connector {
    type Response = ApiConnection;
    type Error = Refusal;
    type Future = BoxFuture<'static, Result<ApiConnection, Refusal>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().open(uri))
    }
}

/// Returns whether a server has responded in a protocol other than TLS.
fn is_not_tls(error: &io::Error) -> bool {
    let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref());
    matches!(tls_error, Some(rustls::Error::InvalidMessage(_)))
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection to an API, with a flag for whether it negotiated HTTP/2. It uses TLS unless it stays on this machine.
pub(crate) struct ApiConnection(TokioIo<Box<dyn Stream>>, bool);

impl ApiConnection {
    fn new(stream: TlsStream<TcpStream>) -> Self {
        let is_h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Self(TokioIo::new(Box::new(stream)), is_h2)
    }

    fn without_tls(stream: TcpStream) -> Self {
        Self(TokioIo::new(Box::new(stream)), false)
    }
}

impl Connection for ApiConnection {
    fn connected(&self) -> Connected {
        match self.1 {
            true => Connected::new().negotiated_h2(),
            false => Connected::new(),
        }
    }
}

impl Read for ApiConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.0).poll_read(cx, buffer) {
            // Many servers close a connection without a TLS `close_notify`. HTTP itself detects an incomplete response.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => read,
        }
    }
}

impl Write for ApiConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, slices)
    }
}
