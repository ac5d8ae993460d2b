//! A small HTTPS client that fetches documents such as an OIDC issuer's keys or a token. It guards against SSRF: a name
//! that resolves to this machine or to a private network is rejected unless the caller allows that, and one that
//! resolves to a cloud's metadata service is always rejected. For servers, [`slots`] limits the number of connections.
#![forbid(unsafe_code)]

pub mod address;
pub mod server_verifier;
pub mod slots;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, HOST, LOCATION, USER_AGENT};
use http::{HeaderValue, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower_service::Service;

use crate::address::classify_internal;

/// The timeout for connecting to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the whole request, including the response body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout for reading the body of the response to a POST.
const POST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum size of the body of the response to a POST, in bytes.
const POST_RESPONSE_BYTES_MAX: usize = 4_096;

/// A GET request for a document.
#[derive(Debug, Clone, Copy)]
pub struct GetRequest<'a> {
    /// The document's URL. Plain HTTP is accepted only if `allow_internal` is set.
    pub url: &'a str,
    /// The value of the `Authorization` header, if the server requires one.
    pub authorization: Option<&'a str>,
    /// Whether the host may be this machine, or on a private network.
    pub allow_internal: bool,
    /// The maximum size of the document, in bytes.
    pub bytes_max: usize,
}

/// The reason why a request failed. Each message names the host or URL.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The URL is invalid, or its scheme is not allowed.
    #[error("{0} is not a valid https:// URL")]
    InvalidUrl(String),
    /// The name resolves to an internal address that the caller did not allow.
    #[error("{host} leads to {address}, which is {kind}")]
    ForbiddenAddress {
        /// The host name.
        host: String,
        /// The internal address that the host name resolves to.
        address: IpAddr,
        /// The kind of internal address.
        kind: &'static str,
    },
    /// The connection could not be established.
    #[error("{host} cannot be reached: {why}")]
    Unreachable {
        /// The host that could not be reached.
        host: String,
        /// The description of the underlying error.
        why: String,
    },
    /// The server responded with an unexpected status. Redirects are not followed.
    #[error("{host} answers {status}{to}")]
    Status {
        /// The host that responded.
        host: String,
        /// The HTTP status.
        status: StatusCode,
        /// The suffix of the error message that names the redirect target. It is empty if the response is not a
        /// redirect.
        to: String,
        /// The delay that the response's `Retry-After` header asks for.
        retry_after: Option<Duration>,
    },
    /// The connection broke, or the document is too large.
    #[error("the response from {host} is incomplete: {why}")]
    IncompleteResponse {
        /// The host whose response is incomplete.
        host: String,
        /// The description of the underlying error.
        why: String,
    },
    /// The request to this host timed out.
    #[error("{0} did not answer in time")]
    TimedOut(String),
}

/// Parses `Retry-After`, which holds seconds or a date (RFC 9110, 10.2.3).
fn parse_retry_after(header: &HeaderValue) -> Option<Duration> {
    let text = header.to_str().ok()?.trim();
    let until_date = || {
        httpdate::parse_http_date(text)
            .ok()?
            .duration_since(std::time::SystemTime::now())
            .ok()
    };
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Fetches a document, through the proxy in `HTTPS_PROXY` if one is set.
///
/// # Errors
/// [`RequestError`].
pub async fn get(get: GetRequest<'_>) -> Result<Bytes, RequestError> {
    fetch_with_timeout(get, None).await
}

/// The JSON body of a POST, and its additional headers.
type JsonBody<'a> = (String, &'a [(&'a str, String)]);

/// Sends JSON to a webhook, which may be on this machine or in a private network. Any status from 200 to 299 is a
/// success. Returns the body of the response if it is short.
///
/// # Errors
/// [`RequestError`].
pub async fn post(url: &str, json: String, headers: &[(&str, String)]) -> Result<Bytes, RequestError> {
    let target = GetRequest {
        url,
        authorization: None,
        allow_internal: true,
        bytes_max: 0,
    };
    fetch_with_timeout(target, Some((json, headers))).await
}

async fn fetch_with_timeout(get: GetRequest<'_>, post_body: Option<JsonBody<'_>>) -> Result<Bytes, RequestError> {
    let uri: Uri = get
        .url
        .parse()
        .map_err(|_| RequestError::InvalidUrl(get.url.to_owned()))?;
    let host = uri.host().unwrap_or_default().to_owned();
    let use_tls = match uri.scheme_str() {
        Some("https") => true,
        Some("http") if get.allow_internal => false,
        _ => return Err(RequestError::InvalidUrl(get.url.to_owned())),
    };
    match tokio::time::timeout(REQUEST_TIMEOUT, fetch(get, post_body, &uri, &host, use_tls)).await {
        Ok(result) => result,
        Err(_) => Err(RequestError::TimedOut(host)),
    }
}

async fn fetch(
    get: GetRequest<'_>,
    post_body: Option<JsonBody<'_>>,
    uri: &Uri,
    host: &str,
    use_tls: bool,
) -> Result<Bytes, RequestError> {
    let unreachable = |cause: String| RequestError::Unreachable {
        host: host.to_owned(),
        why: cause,
    };
    let stream = connect(uri, host, use_tls, get.allow_internal).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|error| unreachable(error.to_string()))?;
    // The task finishes with the response, which also reports any failure.
    tokio::spawn(async move { drop(connection.await) });

    let authority = uri.authority().map_or(host, |authority| authority.as_str());
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let mut request = Request::get(path)
        .header(HOST, authority)
        // Kubernetes serves its keys only with the media type of a key set.
        .header(ACCEPT, "application/json, application/jwk-set+json")
        .header(USER_AGENT, "symbolon");
    if let Some(authorization) = get.authorization {
        let mut value = HeaderValue::from_str(authorization).map_err(|error| unreachable(error.to_string()))?;
        value.set_sensitive(true);
        request = request.header(http::header::AUTHORIZATION, value);
    }
    let is_post = post_body.is_some();
    let (json, headers) = post_body.unwrap_or_default();
    if is_post {
        request = request
            .method("POST")
            .header(http::header::CONTENT_TYPE, "application/json");
    }
    let request = headers
        .iter()
        .fold(request, |request, (name, value)| request.header(*name, value))
        .body(Full::<Bytes>::from(json))
        .map_err(|error| unreachable(error.to_string()))?;

    let truncated = |cause: String| RequestError::IncompleteResponse {
        host: host.to_owned(),
        why: cause,
    };
    let response = sender
        .send_request(request)
        .await
        .map_err(|error| truncated(error.to_string()))?;
    if is_post && response.status().is_success() {
        // The request was accepted, so a failure to read the response body is ignored.
        let body = tokio::time::timeout(
            POST_RESPONSE_TIMEOUT,
            Limited::new(response.into_body(), POST_RESPONSE_BYTES_MAX).collect(),
        );
        return Ok(body
            .await
            .ok()
            .and_then(Result::ok)
            .map(|body| body.to_bytes())
            .unwrap_or_default());
    }

    if response.status() != StatusCode::OK {
        let location = response
            .headers()
            .get(LOCATION)
            .and_then(|location| location.to_str().ok());
        return Err(RequestError::Status {
            host: host.to_owned(),
            status: response.status(),
            retry_after: response
                .headers()
                .get(http::header::RETRY_AFTER)
                .and_then(parse_retry_after),
            to: location.map_or_else(String::new, |location| format!(", and points to {location}")),
        });
    }
    let body = Limited::new(response.into_body(), get.bytes_max).collect().await;
    Ok(body.map_err(|error| truncated(error.to_string()))?.to_bytes())
}

async fn connect(uri: &Uri, host: &str, use_tls: bool, allow_internal: bool) -> Result<Box<dyn Stream>, RequestError> {
    let unreachable = |cause: String| RequestError::Unreachable {
        host: host.to_owned(),
        why: cause,
    };
    let bare_host = host.trim_start_matches('[').trim_end_matches(']');
    let port = uri.port_u16().unwrap_or(if use_tls { 443 } else { 80 });
    let stream = match Matcher::from_env().intercept(uri).filter(|_| use_tls) {
        Some(proxy) => {
            // The proxy resolves names, but a literal IP address is still checked here.
            if let Ok(address) = bare_host.parse() {
                filter_addresses(host, vec![SocketAddr::new(address, port)], allow_internal)?;
            }
            let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
            if let Some(credentials) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(credentials.clone());
            }
            let target: Uri = format!("https://{host}:{port}/")
                .parse()
                .map_err(|_| RequestError::InvalidUrl(uri.to_string()))?;
            let tunneled = tunnel.call(target).await;
            tunneled
                .map_err(|error| unreachable(format!("through {}: {error}", proxy.uri())))?
                .into_inner()
        }
        None => {
            let resolved = tokio::net::lookup_host((bare_host, port)).await;
            let resolved = resolved.map_err(|error| unreachable(error.to_string()))?.collect();
            dial(&filter_addresses(host, resolved, allow_internal)?)
                .await
                .map_err(unreachable)?
        }
    };

    if !use_tls {
        return Ok(Box::new(stream));
    }
    let name = ServerName::try_from(bare_host.to_owned()).map_err(|error| unreachable(error.to_string()))?;
    let tls_stream = TlsConnector::from(Arc::new(tls_client_config().map_err(unreachable)?))
        .connect(name, stream)
        .await;
    let tls_stream = tls_stream.map_err(|error| {
        unreachable(match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(_)) => {
                format!("{error}; to trust it, name its authority's file in SSL_CERT_FILE")
            }
            _ => error.to_string(),
        })
    })?;
    Ok(Box::new(tls_stream))
}

/// Returns the resolved addresses of `host` that may be dialled, or an error if all are forbidden.
fn filter_addresses(
    host: &str,
    resolved: Vec<SocketAddr>,
    allow_internal: bool,
) -> Result<Vec<SocketAddr>, RequestError> {
    let (mut allowed, mut rejection) = (Vec::new(), None);
    for address in resolved {
        match classify_internal(address.ip()) {
            Some(kind) if !(allow_internal && kind.may_be_allowed()) => {
                rejection = Some(RequestError::ForbiddenAddress {
                    host: host.to_owned(),
                    address: address.ip(),
                    kind: kind.description(),
                });
            }
            _ => allowed.push(address),
        }
    }
    match rejection {
        Some(rejection) if allowed.is_empty() => Err(rejection),
        _ => Ok(allowed),
    }
}

async fn dial(addresses: &[SocketAddr]) -> Result<TcpStream, String> {
    let mut last_error = "the name has no address".to_owned();
    for address in addresses {
        match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last_error = error.to_string(),
            Err(_) => last_error = format!("{address} does not answer"),
        }
    }
    Err(last_error)
}

/// Returns the certificates that this machine trusts, as DER: those in `SSL_CERT_FILE` and `SSL_CERT_DIR` if one of them is
/// set, and otherwise the system's.
#[must_use]
pub fn trusted_certificates() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// Returns the directory that has the revocation lists for the file `roots`, if `symbolon cert` wrote that. Links are
/// resolved, so the files in it belong together.
#[must_use]
pub fn directory_with_crls(roots: &std::path::Path) -> Option<std::path::PathBuf> {
    let roots = roots.canonicalize().ok()?;
    let is_from_cluster = roots.ends_with("ca.crt") && roots.with_file_name("state.json").exists();
    roots.parent().filter(|_| is_from_cluster).map(ToOwned::to_owned)
}

/// Returns the certificates in the operating system's own bundle, whatever `SSL_CERT_FILE` and `SSL_CERT_DIR` say.
#[must_use]
pub fn system_certificates() -> Vec<CertificateDer<'static>> {
    let bundles = [
        "/etc/ssl/certs/ca-certificates.crt",
        "/etc/pki/tls/certs/ca-bundle.crt",
        "/etc/ssl/cert.pem",
    ];
    let bundle = bundles.into_iter().map(std::path::Path::new).find(|path| path.exists());
    rustls_native_certs::load_certs_from_paths(bundle, None).certs
}

/// Returns a TLS client configuration that verifies servers against the certificate authorities that this machine
/// trusts.
///
/// # Errors
/// A message, if the crypto provider cannot be used.
pub fn tls_client_config() -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted_certificates());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// This test opens no connection: it only classifies addresses.
    #[test]
    fn a_name_that_leads_inside_is_refused_unless_that_was_meant() {
        let count_allowed = |addresses: &[&str], allow_internal| {
            let resolved = addresses.iter().map(|text| SocketAddr::new(text.parse().unwrap(), 443));
            filter_addresses("issuer.example", resolved.collect(), allow_internal).map(|allowed| allowed.len())
        };
        for (addresses, allowed_by_default, allowed_if_internal) in [
            (&["203.0.113.7"][..], true, true),
            (&["127.0.0.1"], false, true),
            (&["10.0.0.7"], false, true),
            (&["::ffff:192.168.1.1"], false, true),
            (&["169.254.169.254"], false, false),
            (&["fd00:ec2::254"], false, false),
            (&["224.0.0.1"], false, false),
        ] {
            assert_eq!(
                count_allowed(addresses, false).is_ok(),
                allowed_by_default,
                "{addresses:?}"
            );
            assert_eq!(
                count_allowed(addresses, true).is_ok(),
                allowed_if_internal,
                "{addresses:?}"
            );
        }
        // Of several addresses, only the public ones are dialled.
        assert_eq!(count_allowed(&["10.0.0.7", "203.0.113.7"], false).unwrap(), 1);
        let message = count_allowed(&["10.0.0.7"], false).unwrap_err().to_string();
        assert_eq!(message, "issuer.example leads to 10.0.0.7, which is a private network");
    }

    #[tokio::test]
    async fn only_secure_addresses_are_asked_unless_the_host_may_be_inner() {
        for url in ["http://issuer.example/keys", "ftp://issuer.example/", "issuer"] {
            let get = GetRequest {
                url,
                authorization: None,
                allow_internal: false,
                bytes_max: 1,
            };
            assert!(
                matches!(super::get(get).await, Err(RequestError::InvalidUrl(_))),
                "{url}"
            );
        }
    }

    /// Fetches from a local server that sends `response` verbatim.
    async fn fetch_from_stub(response: &'static str) -> Result<Bytes, RequestError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            assert_ne!(stream.read(&mut request).await.unwrap(), 0);
            stream.write_all(response.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        };
        let get = super::get(GetRequest {
            url: &url,
            authorization: None,
            allow_internal: true,
            bytes_max: 4,
        });
        tokio::join!(get, server).0
    }

    #[tokio::test]
    async fn a_document_arrives_whole_or_not_at_all_and_from_nowhere_else() {
        let complete = fetch_from_stub("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nkeys").await;
        assert_eq!(complete.unwrap(), "keys");
        for response in [
            "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nkeys!",
            "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nkey",
        ] {
            assert!(
                matches!(
                    fetch_from_stub(response).await,
                    Err(RequestError::IncompleteResponse { .. })
                ),
                "{response}"
            );
        }
        let redirect = "HTTP/1.1 302 Found\r\nlocation: http://elsewhere.invalid/\r\ncontent-length: 0\r\n\r\n";
        let message = fetch_from_stub(redirect).await.unwrap_err().to_string();
        assert!(
            message.ends_with("answers 302 Found, and points to http://elsewhere.invalid/"),
            "{message}"
        );
    }
}
