//! The gateway's listener: HTTP/1.1 over TLS 1.3, one request on each connection.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use serde_json::json;
use symbolon_accounts::password::Password;
use symbolon_client::voucher::VOUCHER_BYTES_MAX;
use symbolon_client::{Code, Error, Identity};
use symbolon_http::slots::{SlotOwner, SlotPool};
use symbolon_leases::messages::{
    ErrorResponse, HEALTH_PATH, HTTP_1, LOOKUP_PATH, LeaseRequest, RENEW_PATH, REVOKE_PATH, TOKEN_HEADER,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::daemon::Gateway;
use crate::limits::{BODY_BYTES_MAX, CONNECTIONS_MAX, RESPONSE_TIMEOUT};
use crate::metrics;

const JSON: &str = "application/json";

/// Builds the TLS acceptor. Symbolon's own clients offer only the key exchange X25519MLKEM768; the other groups are for
/// metrics collectors.
pub(crate) fn acceptor(identity: &Identity) -> Result<TlsAcceptor, Error> {
    let own_certificate = identity.certificate()?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|config| {
            config
                .with_no_client_auth()
                .with_single_cert(vec![own_certificate.certificate], own_certificate.key)
        })
        .map_err(|error| Error::new(Code::Internal, error.to_string()))?;
    config.alpn_protocols = vec![HTTP_1.to_vec()];
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

/// Accepts and serves the gateway's HTTPS connections. At the connection limit, a new connection is still accepted, and
/// another one is closed. A client that floods the gateway thus displaces its own connections.
pub(crate) async fn serve(gateway: &Arc<Gateway>, listener: TcpListener, tls: TlsAcceptor) -> Infallible {
    let connections = SlotPool::new(CONNECTIONS_MAX, CONNECTIONS_MAX);
    loop {
        match listener.accept().await {
            Ok((stream, peer_address)) => {
                let (eviction_sender, evicted) = oneshot::channel::<()>();
                let (slot, _) = connections.admit(SlotOwner::from_address(peer_address.ip()), eviction_sender);
                let serving = timeout(
                    RESPONSE_TIMEOUT,
                    handle_connection(Arc::clone(gateway), stream, tls.clone()),
                );
                tokio::spawn(async move {
                    // If the connection breaks, the client retries.
                    tokio::select! { _ = serving => {}, _ = evicted => {} }
                    drop(slot);
                });
            }
            Err(error) => {
                (gateway.log)(&format!("warning: cannot accept a connection: {error}"));
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

async fn handle_connection(gateway: Arc<Gateway>, stream: TcpStream, tls: TlsAcceptor) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = TokioIo::new(tls.accept(stream).await?);
    let serving = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(VOUCHER_BYTES_MAX + BODY_BYTES_MAX)
        .serve_connection(stream, service_fn(|request| respond(&gateway, request)));
    serving.await.map_err(std::io::Error::other)
}

async fn respond(gateway: &Gateway, request: Request<Incoming>) -> http::Result<Response<Full<Bytes>>> {
    let (status, content_type, text) = match request.uri().path() {
        "/metrics" => (
            StatusCode::OK,
            "text/plain; version=0.0.4",
            metrics::format_gateway_metrics(gateway),
        ),
        _ => match route(gateway, request).await {
            Ok(response) => (StatusCode::OK, JSON, response.to_string()),
            Err(error) => (status(error.code), JSON, json!(ErrorResponse::from(&error)).to_string()),
        },
    };
    Response::builder()
        .status(status)
        .header(CONTENT_TYPE, content_type)
        .body(Full::from(text))
}

async fn route(gateway: &Gateway, request: Request<Incoming>) -> Result<serde_json::Value, Error> {
    let (head, body) = request.into_parts();
    let token = head
        .headers
        .get(TOKEN_HEADER)
        .and_then(|token| token.to_str().ok())
        .unwrap_or_default();
    let unknown_request_error = || {
        Error::new(Code::Malformed, "the gateway does not recognize this request")
            .next("use the same version of symbolon on both sides")
    };
    let body = Limited::new(body, BODY_BYTES_MAX)
        .collect()
        .await
        .map_err(|_| unknown_request_error())?
        .to_bytes();
    let lease_request = serde_json::from_slice::<LeaseRequest<Password>>(&body).ok();
    Ok(match (head.method.as_str(), head.uri.path(), lease_request) {
        ("GET", HEALTH_PATH, _) => json!(Vec::from_iter(gateway.databases.lock().keys())),
        ("LIST", path, _) => {
            let database = path
                .strip_prefix(LOOKUP_PATH)
                .and_then(|rest| rest.strip_suffix("/creds"));
            json!(gateway.list(token, database.ok_or_else(unknown_request_error)?).await?)
        }
        ("PUT", RENEW_PATH, Some(lease_request)) => json!(gateway.renew(token, lease_request.lease_id).await?),
        ("PUT", REVOKE_PATH, Some(lease_request)) => json!(gateway.revoke(token, &lease_request.lease_id).await?),
        (
            "PUT",
            path,
            Some(LeaseRequest {
                lease_id,
                password: Some(password),
            }),
        ) if path == lease_id.creation_path() => {
            json!(gateway.create_lease(token, lease_id, &password).await?)
        }
        _ => return Err(unknown_request_error()),
    })
}

fn status(code: Code) -> StatusCode {
    match code {
        Code::Malformed | Code::LeaseOver => StatusCode::BAD_REQUEST,
        Code::BadSignature | Code::Denied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
