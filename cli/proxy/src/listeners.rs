//! Accepts the program's connections. A client reaches the proxy through a tunnel (`HTTPS_PROXY`), a plain request
//! (`HTTP_PROXY`) or a base URL. If it supports none of these, it can run in a network namespace in which every address
//! leads to the proxy.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::{HeaderValue, Method, Request, Response, header};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use symbolon_crypto::secret::SecretBytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::absolute_url::handle_absolute_url;
use crate::dns::FakeDns;
use crate::forward::{ForwardRequest, ResponseBody, empty_body, forward, refusal_response};
use crate::host::{HTTP_PORT, HTTPS_PORT, Target};
use crate::limits::{FLUSH_DELAY, HEADER_BYTES_MAX};
use crate::peer;
use crate::proxy::ProxyState;
use crate::refusal::Refusal;
use crate::tunnel::{TunnelEnd, handle_tunneled, serve_direct_tls};

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE_BYTE: [u8; 1] = [0x16];

/// Serves clients that are configured to use the proxy. They need no credentials if the listener is in the program's
/// own network namespace.
pub(crate) async fn serve_proxy_clients(listener: TcpListener, shared: Arc<ProxyState>, in_network_namespace: bool) {
    loop {
        let (stream, client) = accept_next(&listener).await;
        let shared = Arc::clone(&shared);
        let client = (!in_network_namespace).then_some(client);
        tokio::spawn(async move {
            let mut first_byte = [0];
            match stream.peek(&mut first_byte).await {
                Ok(1) if first_byte == TLS_HANDSHAKE_BYTE => serve_direct_tls(shared, stream, client).await,
                _ => serve(stream, false, shared, Source::Client(client)).await,
            }
        });
    }
}

/// Serves connections that a sandboxed program opens directly to another host, ignoring the proxy settings. `dns` maps
/// each connection's destination address back to the host name.
pub(crate) async fn intercept(listener: TcpListener, shared: Arc<ProxyState>, dns: Arc<FakeDns>) {
    loop {
        let (stream, _) = accept_next(&listener).await;
        let destination = stream.local_addr().ok();
        let target = destination.and_then(|destination| {
            Some(Target {
                host: dns.host(destination.ip())?,
                port: destination.port(),
            })
        });
        let Some(target) = target else { continue };
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            // A refusal is logged; the client only sees a closed connection.
            if let Ok(end) = TunnelEnd::open(&shared, &target).await {
                end.serve(shared, target, stream).await;
            }
        });
    }
}

async fn accept_next(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        if let Ok((stream, client)) = listener.accept().await {
            // If this fails, small responses are only delayed.
            let _ = stream.set_nodelay(true);
            return (stream, client);
        }
        // The usual cause is too many open files, so wait until some are closed.
        sleep(FLUSH_DELAY).await;
    }
}

/// How the requests on a connection reach the proxy: directly from the proxied program, or inside a tunnel to one host.
#[derive(Clone)]
pub(crate) enum Source {
    /// A direct connection from the program. The client's address is set only if other users of this machine could
    /// connect too.
    Client(Option<SocketAddr>),
    /// The connection runs inside a tunnel that the program opened through the proxy to this host.
    Tunnel(Target),
}

/// Answers each request on a connection until the client closes it. Connection errors are ignored, since nobody is left
/// to receive them.
pub(crate) fn serve<S>(stream: S, http2: bool, shared: Arc<ProxyState>, source: Source) -> BoxFuture<'static, ()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let handler = service_fn(move |request| {
        let (shared, source) = (Arc::clone(&shared), source.clone());
        async move {
            let result = match source {
                Source::Client(client) => handle_request(&shared, client, request).await,
                Source::Tunnel(target) => handle_tunneled(&shared, target, request).await,
            };
            Ok::<_, Infallible>(result.unwrap_or_else(|refusal| {
                shared.journal.report_failure(&refusal);
                refusal_response(&refusal)
            }))
        }
    });
    // Boxed because it is recursive: a tunnel is served inside a connection that is being served.
    Box::pin(async move {
        if http2 {
            let mut server = http2::Builder::new(TokioExecutor::new());
            server.timer(TokioTimer::new()).max_header_list_size(HEADER_BYTES_MAX);
            let _ = server.serve_connection(TokioIo::new(stream), handler).await;
        } else {
            let mut server = http1::Builder::new();
            server.timer(TokioTimer::new());
            let _ = server
                .serve_connection(TokioIo::new(stream), handler)
                .with_upgrades()
                .await;
        }
    })
}

/// Authenticates and dispatches a request that is addressed to the proxy itself.
async fn handle_request(
    shared: &Arc<ProxyState>,
    client: Option<SocketAddr>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Refusal> {
    // A redirected client may treat the proxy as an API without TLS.
    let destination = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let destination = destination.and_then(|host| Target::parse(host, HTTP_PORT).ok());
    let destination = destination.filter(|target| !shared.candidates(target).is_empty());
    let is_direct = request.method() != Method::CONNECT && request.uri().scheme().is_none();
    if is_direct && destination.is_none() {
        return handle_base_url(shared, request).await;
    }

    let is_authenticated = match request.headers().get(header::PROXY_AUTHORIZATION) {
        Some(credentials) => shared
            .proxy_authorization
            .ct_eq(&SecretBytes::copy_from(credentials.as_bytes())),
        // Java cannot authenticate to a proxy, so a client of the same user is accepted without credentials.
        None => client.is_none_or(|client| peer::is_same_user(client, shared.address)),
    };
    if !is_authenticated {
        return Err(Refusal::Unauthenticated);
    }

    if let Some(target) = destination.filter(|_| is_direct) {
        return handle_tunneled(shared, target, request).await;
    }
    if request.method() == Method::CONNECT {
        handle_connect(shared, request).await
    } else {
        handle_absolute_url(shared, request).await
    }
}

/// Handles a request from a client that uses the proxy as its API's base URL. The path is `/TOKEN/service/path…`, where
/// `TOKEN` is the proxy's random password and `service` names the API.
async fn handle_base_url(
    shared: &Arc<ProxyState>,
    mut request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Refusal> {
    let full_path = request
        .uri()
        .path_and_query()
        .map(|path| path.as_str().to_owned())
        .unwrap_or_default();
    let mut parts = full_path.splitn(4, '/').skip(1);
    let token = parts.next().unwrap_or_default();
    if !shared.token.ct_eq(&SecretBytes::copy_from(token.as_bytes())) {
        return Err(Refusal::Unauthenticated);
    }
    let name = parts.next().unwrap_or_default();
    let bound = shared.bound.iter().find(|bound| bound.service.name == name);
    let bound = bound.ok_or_else(|| Refusal::UnknownService(name.to_owned()))?;
    let target = bound
        .service
        .primary_target()
        .ok_or_else(|| Refusal::UnknownService(name.to_owned()))?;
    let (path, base_path) = (
        format!("/{}", parts.next().unwrap_or_default()),
        format!("/{token}/{name}"),
    );
    // Some programs append the path of a redirect to the base URL themselves.
    let path = path
        .strip_prefix(&base_path)
        .filter(|rest| rest.starts_with('/'))
        .unwrap_or(&path);
    *request.uri_mut() = path
        .parse()
        .map_err(|_| Refusal::Ambiguous("its path cannot be forwarded"))?;
    let forward_request = ForwardRequest {
        candidates: shared.candidates(&target),
        target,
        request,
    };
    let mut response = forward(shared, forward_request).await?;
    prefix_redirect(&mut response, &base_path);
    Ok(response)
}

/// Puts the path of the base URL before a redirect to a path, which a client would otherwise look for at the proxy's root.
fn prefix_redirect(response: &mut Response<ResponseBody>, base_path: &str) {
    let location = response.headers().get(header::LOCATION).map(HeaderValue::as_bytes);
    let path = location
        .filter(|path| response.status().is_redirection() && path.starts_with(b"/") && !path.starts_with(b"//"));
    if let Some(Ok(location)) = path.map(|path| HeaderValue::from_bytes(&[base_path.as_bytes(), path].concat())) {
        response.headers_mut().insert(header::LOCATION, location);
    }
}

/// Handles `CONNECT host:port`.
async fn handle_connect(
    shared: &Arc<ProxyState>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Refusal> {
    let authority = request
        .uri()
        .authority()
        .map(|host| host.as_str().to_owned())
        .unwrap_or_default();
    let target =
        Target::parse(&authority, HTTPS_PORT).map_err(|_| Refusal::Ambiguous("its tunnel has no valid host"))?;
    let end = TunnelEnd::open(shared, &target).await?;
    let shared = Arc::clone(shared);
    let upgrade = hyper::upgrade::on(request);
    tokio::spawn(async move {
        if let Ok(client) = upgrade.await {
            end.serve(shared, target, TokioIo::new(client)).await;
        }
    });
    Ok(Response::new(empty_body()))
}
