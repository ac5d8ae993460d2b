//! Forwards a request to its host, adds any keys for that host, and masks them in the response.

use std::sync::Arc;

use aws_credential_types::Credentials;
use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Incoming};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::aws::{self, Scope};
use crate::bound_service::{ActiveKey, BoundService, abort_refusal};
use crate::data_filter::{self, FilteredBody};
use crate::exchange::{Exchange, OutgoingBody};
use crate::host::Target;
use crate::keys::{self, Candidates, SelectedKey};
use crate::limits::POOL_IDLE_TIMEOUT;
use crate::proxy::ProxyState;
use crate::refusal::Refusal;
use crate::request;
use crate::response_body::{Decoder, MaskedBody, mask_headers, wait_for_withdrawal};
use crate::upstream::{Connector, Upstream};
use crate::websocket;

/// The body of a response, from a host or from the proxy itself.
pub(crate) type ResponseBody = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// The pools of connections to upstream hosts.
pub(crate) struct ConnectionPools {
    /// The pool for clients that use HTTP/2.
    any_version: Client<Connector, OutgoingBody>,
    /// The pool for clients that use HTTP/1.
    http1: Client<Connector, OutgoingBody>,
    /// A client that opens a new connection for each request.
    unpooled: Client<Connector, OutgoingBody>,
}

impl ConnectionPools {
    pub(crate) fn new(upstream: &Arc<Upstream>) -> Result<Self, rustls::Error> {
        let client = |protocols: &[&[u8]], max_idle: usize| {
            let mut builder = Client::builder(TokioExecutor::new());
            builder.timer(TokioTimer::new()).pool_timer(TokioTimer::new());
            builder
                .pool_idle_timeout(POOL_IDLE_TIMEOUT)
                .pool_max_idle_per_host(max_idle);
            Ok::<_, rustls::Error>(builder.build(Connector::new(upstream, protocols)?))
        };
        Ok(Self {
            any_version: client(&[b"h2", b"http/1.1"], usize::MAX)?,
            http1: client(&[b"http/1.1"], usize::MAX)?,
            unpooled: client(&[b"http/1.1"], 0)?,
        })
    }

    async fn send(&self, request: Request<OutgoingBody>) -> Result<Response<Incoming>, legacy::Error> {
        let http1 = request.extensions().get::<FromHttp1>().is_some();
        let retry = copy_for_retry(&request);
        let response = if http1 { &self.http1 } else { &self.any_version }
            .request(request)
            .await;
        match (response, retry) {
            // The host may have closed an unused connection just before this request.
            (Err(error), Some(retry)) if !error.is_connect() && Refusal::find_in(&error).is_none() => {
                self.unpooled.request(retry).await
            }
            (response, _) => response,
        }
    }
}

/// A marker for proxied requests whose client does not use HTTP/2.
#[derive(Clone)]
struct FromHttp1;

/// Copies a request if it can be retried, which requires an idempotent method and no body.
fn copy_for_retry(request: &Request<OutgoingBody>) -> Option<Request<OutgoingBody>> {
    if !request.method().is_idempotent() || !request.body().is_end_stream() {
        return None;
    }
    let mut copy = Request::new(request.body().without_body());
    (*copy.method_mut(), *copy.uri_mut()) = (request.method().clone(), request.uri().clone());
    *copy.headers_mut() = request.headers().clone();
    Some(copy)
}

/// A request to forward, with its target host.
pub(crate) struct ForwardRequest {
    /// The API keys that the proxy has for the request's host, if any.
    pub(crate) candidates: Candidates,
    pub(crate) target: Target,
    pub(crate) request: Request<Incoming>,
}

/// Sends a proxied program's request to its host, and returns the response with the real API keys masked.
pub(crate) async fn forward(
    shared: &Arc<ProxyState>,
    forward_request: ForwardRequest,
) -> Result<Response<ResponseBody>, Refusal> {
    let ForwardRequest {
        candidates,
        target,
        request,
    } = forward_request;
    let (mut parts, body) = request.into_parts();
    let method = parts.method.clone();
    let path = parts.uri.path().to_owned();
    if parts.version < http::Version::HTTP_2 {
        parts.extensions.insert(FromHttp1);
    }
    let wants_websocket = request::wants_websocket(&parts.headers);
    let upgrade = parts.extensions.remove::<hyper::upgrade::OnUpgrade>();

    // The filter also applies to a request without a key, which the host may accept because of a client certificate.
    let host_filter = candidates.iter().find_map(|(bound, _)| bound.data_filter.clone());
    let selected = keys::select(candidates, &parts);
    let services: Vec<Arc<BoundService>> = selected.iter().map(|key| Arc::clone(&key.bound)).collect();
    let filter = services
        .iter()
        .find_map(|bound| bound.data_filter.clone())
        .or(host_filter);
    let (is_filtered, mut response_filter) = (filter.is_some(), None);
    let body = match filter {
        Some(filter) => {
            let filtered = data_filter::filter_request(filter, &selected, &target, &mut parts, body).await;
            filtered.map(|filtered| {
                response_filter = filtered.response_filter;
                Either::Right(Full::new(filtered.body))
            })
        }
        None => Ok(Either::Left(body)),
    };
    let prepared = body.and_then(|body| Ok((prepare(shared, &selected, &target, &mut parts, &body)?, body)));
    // The filter may have put personal data into the path.
    let prepared = prepared.map_err(|refusal| refusal.with_path(&path));
    let service = services.first().map(AsRef::as_ref);
    let number = shared.log_request(service, method.as_str(), &target, &path, prepared.as_ref().err())?;
    let (
        PreparedKeys {
            active_keys,
            aws_signing,
        },
        body,
    ) = prepared?;

    let exchange = Exchange::new(number, services.clone(), &shared.journal);
    let is_signed = aws_signing.is_some();
    let body = match (aws_signing, body) {
        (Some((credentials, scope)), Either::Left(body)) => aws::sign(&mut parts, body, &credentials, &scope).await?,
        (Some(_), Either::Right(_)) => return Err(Refusal::NotSigned("its host has rules for personal data")),
        (None, body) => body,
    };
    let outgoing = OutgoingBody {
        body,
        exchange: Arc::clone(&exchange),
    };
    let response = tokio::select! {
        response = shared.pools.send(Request::from_parts(parts, outgoing)) => response,
        () = wait_for_withdrawal(&active_keys) => return Err(abort_refusal(&services)),
    };
    let mut response = response.map_err(|error| shared.no_response_error(&error, &target))?;
    exchange.set_status(response.status());

    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let (true, Some(client)) = (wants_websocket, upgrade) else {
            let error = "it switched protocols although the client did not request an upgrade".to_owned();
            return Err(Refusal::NoResponse { target, error });
        };
        let host = hyper::upgrade::on(&mut response);
        tokio::spawn(websocket::copy(client, host, active_keys, exchange));
        let (head, _) = response.into_parts();
        return Ok(Response::from_parts(head, empty_body()));
    }

    let (mut head, body) = response.into_parts();
    request::strip_hop_by_hop_headers(&mut head.headers);
    // AWS gets a signature instead of the key, and returns files as they were stored.
    let decoder = match !is_filtered && (is_signed || active_keys.is_empty()) {
        true => None,
        false => Decoder::for_response(&head.headers)?,
    };
    mask_headers(&mut head.headers, &active_keys);
    if let Some(mut filter) = response_filter {
        filter.filter_head(&mut head)?;
        let body = FilteredBody {
            body,
            decoder,
            filter,
            services,
            active_keys,
            exchange,
            target,
        };
        return body.into_response(head).await;
    }
    let body = MaskedBody::new(body, decoder, services, active_keys, exchange);
    Ok(Response::from_parts(head, body.boxed_unsync()))
}

/// The API keys that were selected for a request, once the request is ready to be sent upstream.
struct PreparedKeys {
    active_keys: Vec<Arc<ActiveKey>>,
    /// The credentials and scope for the AWS signature, if the request still needs one.
    aws_signing: Option<(Credentials, Scope)>,
}

/// Checks that a proxied request is allowed, rewrites it for the upstream host, and inserts the real API keys in
/// `selected`. A filtered request was checked before the filter has changed it.
fn prepare(
    shared: &ProxyState,
    selected: &[SelectedKey],
    target: &Target,
    parts: &mut Parts,
    body: &Either<Incoming, Full<Bytes>>,
) -> Result<PreparedKeys, Refusal> {
    let active_keys = selected
        .iter()
        .map(SelectedKey::active_key)
        .collect::<Result<Vec<_>, _>>()?;
    let aws_signing = if selected.is_empty() {
        shared.upstream.check_allowed(target)?;
        parts.uri = request::upstream_uri(&parts.uri, target, |_| false)?;
        request::prepare(parts);
        None
    } else {
        request::check_method(&parts.method)?;
        let is_key_parameter = |name: &str| selected.iter().any(|key| key.is_key_parameter_name(name));
        parts.uri = request::upstream_uri(&parts.uri, target, is_key_parameter)?;
        request::prepare(parts);
        request::disable_compression(&mut parts.headers);
        keys::insert_keys(&mut parts.headers, selected, &active_keys)?
    };
    request::check_no_placeholder(parts, &shared.placeholders)?;
    for BoundService { rules, service, .. } in selected.iter().map(|key| &*key.bound) {
        let (method, path) = (&parts.method, parts.uri.path());
        match body {
            Either::Left(body) => {
                let query = data_filter::parameters_of(parts, body.is_end_stream().then_some(&[]));
                rules.admit_request(&service.name, method, path, &query)?;
            }
            Either::Right(_) => rules.admit_filtered_request(&service.name, method, path)?,
        }
    }
    Ok(PreparedKeys {
        active_keys,
        aws_signing,
    })
}

pub(crate) fn empty_body() -> ResponseBody {
    Full::default().map_err(|never| match never {}).boxed_unsync()
}

/// Describes a refusal in the format that clients of most APIs display.
pub(crate) fn refusal_body(refusal: &Refusal) -> String {
    let text = format!("symbolon: {refusal}")
        .replace(['"', '\\'], "'")
        .replace(char::is_control, " ");
    let code = refusal.code();
    format!("{{\"error\":{{\"message\":\"{text}\",\"type\":\"symbolon_refusal\",\"code\":\"{code}\"}}}}\n")
}

/// Builds the response to a refused request.
pub(crate) fn refusal_response(refusal: &Refusal) -> Response<ResponseBody> {
    let body = Full::from(refusal_body(refusal));
    let mut response = Response::new(body.map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = refusal.status();
    let json = http::HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    if matches!(refusal, Refusal::Unauthenticated) {
        let challenge = http::HeaderValue::from_static("Basic realm=\"symbolon run\"");
        response.headers_mut().insert(header::PROXY_AUTHENTICATE, challenge);
    }
    response
}
