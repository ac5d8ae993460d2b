//! Connections that a client opens to a host. Either the proxy answers in the host's place, or it connects the client
//! to the host.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use http::{Request, Response};
use hyper::body::Incoming;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;
use tokio_rustls::{Accept, LazyConfigAcceptor, TlsAcceptor};

use crate::apis::KeyPlacement;
use crate::aws;
use crate::bound_service::BoundService;
use crate::exchange::Exchange;
use crate::forward::{ForwardRequest, ResponseBody, forward};
use crate::host::{Host, Target};
use crate::limits::COPY_BYTES;
use crate::listeners::{Source, serve};
use crate::peer;
use crate::proxy::{LOOPBACK, ProxyState};
use crate::refusal::Refusal;
use crate::request;

/// The destination of a client's `CONNECT` tunnel: the proxy itself, or the real host.
pub(crate) enum TunnelEnd {
    /// The tunnel ends at the proxy itself, which holds the API key for the requested host. The proxy terminates TLS in
    /// place of that host.
    Proxy,
    /// A connection to the real host, through which bytes pass unmodified. The `Exchange` counts these bytes for the
    /// request log.
    Host(TcpStream, Arc<Exchange>),
}

impl TunnelEnd {
    /// Opens the far end of a client's `CONNECT` tunnel to `target`. If the proxy has an API key for that host, the
    /// tunnel ends in the proxy itself. Otherwise it ends in a connection to the host.
    pub(crate) async fn open(shared: &Arc<ProxyState>, target: &Target) -> Result<Self, Refusal> {
        if !shared.candidates(target).is_empty() {
            return Ok(Self::Proxy);
        }
        let is_aws = |bound: &Arc<BoundService>| {
            bound
                .service
                .sites
                .iter()
                .any(|site| site.placement == KeyPlacement::Aws)
        };
        if aws::is_eks_cluster(&target.host) && shared.bound.iter().any(is_aws) {
            shared.journal.note(
                "an EKS cluster rejects the tokens of 'aws eks get-token', which hold a placeholder here; \
                 give kubectl its own keys: symbolon run --env",
            );
        }
        let stream = match shared.upstream.check_allowed(target) {
            Ok(()) => shared.upstream.connect(target).await,
            Err(refusal) => Err(refusal),
        };
        let number = shared.log_request(None, "CONNECT", target, "", stream.as_ref().err())?;
        Ok(Self::Host(stream?, Exchange::new(number, Vec::new(), &shared.journal)))
    }

    pub(crate) async fn serve<S>(self, shared: Arc<ProxyState>, target: Target, mut client: S)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        match self {
            Self::Proxy => serve_as_api(shared, target, client).await,
            Self::Host(mut host, exchange) => {
                let copied = copy_bidirectional_with_sizes(&mut client, &mut host, COPY_BYTES, COPY_BYTES).await;
                // An error means that one side dropped the connection; the other side notices.
                if let Ok((sent, received)) = copied {
                    exchange.count_passthrough(sent, received);
                }
            }
        }
    }
}

/// Impersonates the API at `target` inside a client's tunnel: accepts TLS with a certificate for that host, and
/// forwards each request.
async fn serve_as_api<S>(shared: Arc<ProxyState>, target: Target, client: S)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // This does not fail: the authority covers every host that has a key.
    if let Ok(config) = shared.authority.server_config_for(&target.host) {
        serve_tls(shared, target, TlsAcceptor::from(config).accept(client)).await;
    }
}

/// Completes a client's TLS handshake, and then forwards each of its requests to `target`.
async fn serve_tls<S>(shared: Arc<ProxyState>, target: Target, handshake: Accept<S>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    match handshake.await {
        Ok(client) => {
            let http2 = client.get_ref().1.alpn_protocol() == Some(b"h2");
            serve(client, http2, shared, Source::Tunnel(target)).await;
        }
        // Without an alert the client has only closed the connection.
        Err(error) if error.kind() != io::ErrorKind::InvalidData => {}
        Err(error) => {
            let error = Arc::new(error);
            let refusal = Refusal::NotTrusted {
                target: target.clone(),
                error,
            };
            // The connection has ended, so a failure to log it cannot be reported.
            let _ = shared.log_request(None, "CONNECT", &target, "", Some(&refusal));
        }
    }
}

/// Serves a client that starts TLS without first sending `CONNECT`. There are two cases. A module preloaded into the
/// client may have redirected a connection for an API to the proxy. Or the client uses the proxy as its API's base URL,
/// over HTTPS.
pub(crate) async fn serve_direct_tls(shared: Arc<ProxyState>, stream: TcpStream, client: Option<SocketAddr>) {
    let Ok(hello) = LazyConfigAcceptor::new(Acceptor::default(), stream).await else {
        return;
    };
    let server_name = hello.client_hello().server_name().and_then(|name| name.parse().ok());
    let target = server_name.and_then(|host: Host| shared.target_for_host(&host));
    let is_trusted = client.is_none_or(|client| peer::is_same_user(client, shared.address));
    match target {
        Some(target) if is_trusted => {
            if let Ok(config) = shared.authority.server_config_for(&target.host) {
                serve_tls(shared, target, hello.into_stream(config)).await;
            }
        }
        Some(_) => {}
        None => {
            let proxy_config = LOOPBACK
                .parse()
                .ok()
                .and_then(|host| shared.authority.server_config_for(&host).ok());
            let Some(proxy_config) = proxy_config else { return };
            // HTTP/2 requests look the same whether they address the proxy or another host.
            let mut proxy_config = ServerConfig::clone(&proxy_config);
            proxy_config.alpn_protocols = vec![b"http/1.1".to_vec()];
            // A client that does not trust the certificate says so itself.
            if let Ok(stream) = hello.into_stream(Arc::new(proxy_config)).await {
                serve(stream, false, shared, Source::Client(client)).await;
            }
        }
    }
}

/// Forwards a request that the program sent inside a tunnel through the proxy. The API key is looked up for each
/// request, so that revoking access to it takes effect immediately.
pub(crate) async fn handle_tunneled(
    shared: &Arc<ProxyState>,
    target: Target,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Refusal> {
    let (parts, body) = request.into_parts();
    let host_check = request::check_host(&parts, &target);
    if let Err(refusal) = host_check {
        shared.log_request(None, parts.method.as_str(), &target, parts.uri.path(), Some(&refusal))?;
        return Err(refusal);
    }
    let call = ForwardRequest {
        candidates: shared.candidates(&target),
        target,
        request: Request::from_parts(parts, body),
    };
    forward(shared, call).await
}
