//! Turns a program's request into the one that is sent to the host.

use http::request::Parts;
use http::uri::{PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, Version, header};

use crate::host::{HTTPS_PORT, Target};
use crate::refusal::Refusal;

/// The HTTP methods that are allowed with a key. `TRACE` is not allowed, since its response would contain the key.
const ALLOWED_METHODS: [Method; 7] = [
    Method::GET,
    Method::HEAD,
    Method::POST,
    Method::PUT,
    Method::PATCH,
    Method::DELETE,
    Method::OPTIONS,
];

/// Hop-by-hop header fields (RFC 9110, 7.6.1), and those that the proxy itself handles.
const HOP_BY_HOP_HEADERS: [HeaderName; 10] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::EXPECT,
];

/// Checks that the request names the host to which its connection leads, and no other.
pub(crate) fn check_host(parts: &Parts, target: &Target) -> Result<(), Refusal> {
    let host_headers = parts.headers.get_all(header::HOST).iter();
    let host_headers = host_headers.map(|host| host.to_str().unwrap_or("?"));
    let hosts: Vec<&str> = parts
        .uri
        .authority()
        .map(|host| host.as_str())
        .into_iter()
        .chain(host_headers)
        .collect();
    if hosts.is_empty() {
        return Err(Refusal::Ambiguous("it names no host"));
    }
    match hosts
        .iter()
        .find(|name| Target::parse(name, HTTPS_PORT).as_ref() != Ok(target))
    {
        None => Ok(()),
        Some(other) => Err(Refusal::HostMismatch {
            tunnel: target.clone(),
            named: (*other).to_owned(),
        }),
    }
}

/// Checks that the proxy may add an API key to a request with this HTTP method.
pub(crate) fn check_method(method: &Method) -> Result<(), Refusal> {
    if ALLOWED_METHODS.contains(method) {
        Ok(())
    } else {
        Err(Refusal::MethodNotAllowed(method.clone()))
    }
}

/// Returns whether the client asks to switch to WebSocket.
pub(crate) fn wants_websocket(headers: &HeaderMap) -> bool {
    let upgrade = headers.get(header::UPGRADE);
    upgrade.is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Removes hop-by-hop header fields, including those that `Connection` names.
pub(crate) fn strip_hop_by_hop_headers(headers: &mut HeaderMap) {
    let listed: Vec<HeaderName> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    let trailers = headers.get(header::TE).is_some_and(|value| value == "trailers");
    for name in HOP_BY_HOP_HEADERS.iter().chain(&listed) {
        headers.remove(name);
    }
    // gRPC servers require `TE: trailers`.
    if trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
}

/// Returns the URL with which the proxy forwards a request to `target`. Query parameters that hold an API key, as
/// `is_removed` decides by their names, are left out.
pub(crate) fn upstream_uri(uri: &Uri, target: &Target, is_removed: impl Fn(&str) -> bool) -> Result<Uri, Refusal> {
    let original = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let is_kept = |parameter: &&str| !is_removed(parameter.split('=').next().unwrap_or_default());
    let (path, query) = original.split_once('?').unwrap_or((original, ""));
    let query: Vec<&str> = query.split('&').filter(is_kept).collect();
    let path_and_query = if original.contains('?') && query != [""] {
        format!("{path}?{}", query.join("&"))
    } else {
        path.to_owned()
    };
    let result = Uri::builder()
        .scheme(Scheme::HTTPS)
        .authority(target.to_string())
        .path_and_query(path_and_query)
        .build();
    result.map_err(|_| Refusal::Ambiguous("its path cannot be forwarded"))
}

/// Removes the hop-by-hop header fields, except those that ask for WebSocket.
pub(crate) fn prepare(parts: &mut Parts) {
    let websocket = wants_websocket(&parts.headers);
    strip_hop_by_hop_headers(&mut parts.headers);
    // The HTTP client sets it to the host's name.
    parts.headers.remove(header::HOST);
    if websocket {
        parts
            .headers
            .insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        parts
            .headers
            .insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    }
    // This is only a default, because the connection to the host determines the actual version.
    parts.version = Version::HTTP_11;
}

/// Changes a request's headers to ask for an uncompressed response, so that the proxy can find and mask the API key in
/// it.
pub(crate) fn disable_compression(headers: &mut HeaderMap) {
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    // Extensions of WebSocket compress the data.
    headers.remove(header::SEC_WEBSOCKET_EXTENSIONS);
}

/// Refuses an HTTP request that still holds a placeholder instead of a real API key.
pub(crate) fn check_no_placeholder(parts: &Parts, placeholders: &[String]) -> Result<(), Refusal> {
    let has_placeholder = |text: &str| placeholders.iter().any(|placeholder| text.contains(placeholder));
    if has_placeholder(&parts.uri.to_string()) {
        return Err(Refusal::MisplacedPlaceholder("the address".to_owned()));
    }
    let field = parts
        .headers
        .iter()
        .find(|(_, value)| has_placeholder(&String::from_utf8_lossy(value.as_bytes())));
    match field {
        Some((name, _)) => Err(Refusal::MisplacedPlaceholder(format!("the field '{name}'"))),
        None => Ok(()),
    }
}
