//! Serves health checks and metrics over plain HTTP. Nothing here is secret, and no names appear.

use crate::clocks;
use crate::metrics::metrics;
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use symbolon_custody::gate::describe_clock_skew;
use symbolon_http::slots::{SlotGuard, SlotOwner, SlotPool};
use symbolon_node_core::{Member, ServingState, Tasks, status};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};

/// The maximum number of concurrent connections. Each takes a file descriptor and the memory for one request head.
const CONNECTIONS_MAX: usize = 64;
/// How long a connection may last, however many requests it carries. This is longer than a probe waits for its
/// response.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(30);
/// The maximum size of a request head. Bodies are not read at all.
const HEAD_BYTES_MAX: usize = 16 * 1024;
/// The pause after a failed accept, which means that the process has no file descriptor left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Returns the HTTP routes for the health checks and metrics of a node that is running in the cluster.
pub(crate) fn member_routes(member: Arc<Member>) -> Router {
    Router::new()
        .route("/health", get(health))
        .route("/ready", get(ready))
        .route("/metrics", get(metrics))
        .with_state(member)
}

/// Returns the HTTP routes of a node that waits for operators to unseal it or to add it to the cluster. The node
/// reports that it is healthy, because a restart would not help, and would lose what operators have already submitted
/// to unseal it.
pub(crate) fn waiting_routes(node: u16, state: &'static str, wait_reason: watch::Receiver<Option<String>>) -> Router {
    let body = move || {
        let reason = wait_reason.borrow().clone().unwrap_or_default();
        serde_json::json!({ "node": node, "state": state, "reason": reason }).to_string()
    };
    let (health, ready) = (body.clone(), body);
    Router::new()
        .route("/health", get(async move || json(StatusCode::OK, health())))
        .route(
            "/ready",
            get(async move || json(StatusCode::SERVICE_UNAVAILABLE, ready())),
        )
        .route(
            "/metrics",
            get(async || "# TYPE symbolon_serving gauge\nsymbolon_serving 0\n"),
        )
}

/// Serves health checks and metrics over HTTP until the process exits. At the connection limit, a new connection
/// displaces an existing one, so that a health check is answered even while other clients are slow.
pub(crate) async fn serve(routes: Router, listen: SocketAddr) {
    let listener = match TcpListener::bind(listen).await {
        Ok(listener) => listener,
        Err(reason) => return tracing::error!(%reason, %listen, "cannot serve health checks and metrics"),
    };
    let connections = SlotPool::new(CONNECTIONS_MAX, CONNECTIONS_MAX);
    // The connection tasks are aborted together with this task.
    let tasks = Tasks::default();
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let (eviction_sender, evicted) = oneshot::channel();
                // Dropping the displaced sender ends its connection.
                let (slot, _displaced) = connections.admit(SlotOwner::from_address(from.ip()), eviction_sender);
                tasks.spawn(serve_connection_until_evicted(stream, routes.clone(), slot, evicted));
            }
            Err(reason) => {
                tracing::warn!(%reason, "failed to accept a connection on the HTTP port");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Serves one connection until it is evicted or its lifetime is over.
async fn serve_connection_until_evicted(
    stream: TcpStream,
    routes: Router,
    _slot: SlotGuard<oneshot::Sender<()>>,
    evicted: oneshot::Receiver<()>,
) {
    let serving = http1::Builder::new()
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes));
    tokio::select! {
        // A client that leaves early is no error.
        _ = tokio::time::timeout(CONNECTION_LIFETIME, serving) => {}
        _ = evicted => {}
    }
}

fn status_json(member: &Member) -> String {
    let status = status(member);
    serde_json::json!({
        "node": status.node,
        "state": status.state,
        "reason": status.reason,
        "leader": status.leader,
        "term": status.term,
        "applied": status.applied,
        "boot": status.boot_counter,
        "tls_group": status.tls_group,
        "version": status.software,
    })
    .to_string()
}

fn json(code: StatusCode, body: String) -> impl IntoResponse {
    (code, [(header::CONTENT_TYPE, "application/json")], body)
}

/// Answers the HTTP health check. The status is 200 while the process works, even if it does not serve requests yet.
///
/// The status is 503 once the node is sealed, has failed or was removed. It is also 503 if other nodes contradict this
/// node's replicated log, or if a newer boot has replaced this one.
async fn health(State(member): State<Arc<Member>>) -> impl IntoResponse {
    let alive = member.serving_state().stopped_code().is_none() && !member.is_removed();
    json(
        if alive {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        },
        status_json(&member),
    )
}

/// Handles the readiness probe. Responds with 200 if the node is serving, it knows a leader, its replicated log
/// advances, and log time matches its clock. Otherwise responds with 503.
async fn ready(State(member): State<Arc<Member>>) -> impl IntoResponse {
    let is_clock_in_sync = describe_clock_skew(clocks::wall_ms(), member.published.load().clocks_ms).is_none();
    let is_ready = member.serving_state() == ServingState::Serving
        && member.leader().is_some()
        && member.is_log_advancing()
        && is_clock_in_sync;
    json(
        if is_ready {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        },
        status_json(&member),
    )
}
