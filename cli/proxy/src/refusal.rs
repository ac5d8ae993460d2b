//! The reasons why the proxy does not send a request or return its response. The program gets the reason in a form that
//! its client displays.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use http::{Method, StatusCode};
use thiserror::Error;

use crate::host::Target;
use symbolon_http::address::InternalAddress;

/// The reason why the proxy refuses a request or a response.
#[derive(Debug, Clone, Error)]
pub enum Refusal {
    /// The proxy credentials are missing or wrong.
    #[error("this proxy belongs to one run of symbolon, and the request lacks its credentials")]
    Unauthenticated,
    /// The HTTP request is ambiguous: servers could interpret it in two ways. The text says what is ambiguous.
    #[error("the request is ambiguous: {0}")]
    Ambiguous(&'static str),
    /// The proxied program opened a tunnel to one host, but a request inside that tunnel names another host.
    #[error("the connection is to {tunnel}, but the request is for {named}")]
    HostMismatch {
        /// The host and port to which the tunnel leads.
        tunnel: Target,
        /// The host that the request names, which differs from the host that its connection leads to.
        named: String,
    },
    /// The HTTP method is unknown, or would make the host echo the request, including its API key.
    #[error("the method {0} is not allowed with a key")]
    MethodNotAllowed(Method),
    /// The proxy has no key for an API of this name.
    #[error("this run has no key for '{0}'")]
    UnknownService(String),
    /// No `--allow` rule permits the request's method and path.
    #[error("no --allow of {service} covers {method} {path}")]
    NotAllowed {
        /// The name of the proxied API whose rules do not allow the request.
        service: String,
        /// The request's method.
        method: Method,
        /// The request's path.
        path: String,
    },
    /// The `--allow` rules for the request's path do not permit one of its parameters.
    #[error("no --allow of {service} covers this value of the parameter '{name}'")]
    ParameterNotAllowed {
        /// The name of the proxied API whose rules do not allow the request.
        service: String,
        /// The parameter's name.
        name: String,
    },
    /// The program has reached the limit on the number of requests to this proxied API.
    #[error("{service} has used all of its {limit} requests")]
    RequestLimit {
        /// The name of the proxied API that has reached its request limit.
        service: String,
        /// The maximum number of requests.
        limit: u64,
    },
    /// The proxied API has reached its limit on the number of bytes transferred.
    #[error("{service} has used all of its {limit} bytes")]
    ByteLimit {
        /// The name of the proxied API that has reached its byte limit.
        service: String,
        /// The maximum number of bytes that the program may exchange with the API.
        limit: u64,
    },
    /// The API's key has been withdrawn from the program, so the API is blocked for now.
    #[error("the proxy blocks {service}: {reason}")]
    Withdrawn {
        /// The name of the proxied API whose key the proxy may no longer use.
        service: String,
        /// The reason why the proxy no longer uses the API key, and since when.
        reason: String,
    },
    /// The proxy blocks the API, because no node can confirm that the program behind the proxy may still use the API
    /// key.
    #[error("the proxy blocks {service}: {reason}")]
    Offline {
        /// The name of the proxied API that is blocked.
        service: String,
        /// The reason why the key is unavailable, and since when.
        reason: String,
    },
    /// The named AWS action would return credentials that are equivalent to the real key, and would work outside this
    /// `symbolon run`.
    #[error("{0} would give the command keys equivalent to yours; it may assume a role (AssumeRole)")]
    EquivalentCredentials(&'static str),
    /// The request holds a placeholder where the API expects no key.
    #[error(
        "{0} holds a placeholder where the API expects no key; if it takes one there, write ',header=NAME' after its host"
    )]
    MisplacedPlaceholder(String),
    /// The request cannot be signed for AWS.
    #[error("the request cannot be signed: {0}")]
    NotSigned(&'static str),
    /// The program that runs behind the proxy is not allowed to connect to this host.
    #[error("the proxy blocks {0}")]
    HostNotAllowed(Target),
    /// The requested host name resolves to this machine, a private network or a cloud metadata service.
    #[error("{target} resolves to {address}, which is {}", .inner.description())]
    InternalAddress {
        /// The host that the program behind the proxy tried to reach.
        target: Target,
        /// The IP address to which the host resolves.
        address: IpAddr,
        /// The kind of internal address.
        inner: InternalAddress,
    },
    /// The host cannot be reached.
    #[error("{target} cannot be reached: {error}")]
    Unreachable {
        /// The host and port that could not be reached.
        target: Target,
        /// The connection error.
        error: Arc<io::Error>,
    },
    /// The API's response was cut off or was invalid.
    #[error("{target} did not respond: {error}")]
    NoResponse {
        /// The host and port to which the request was sent.
        target: Target,
        /// The description of the error.
        error: String,
    },
    /// The program does not trust the certificates that the proxy has created, or does not use TLS.
    #[error(
        "the program did not accept the certificate of this run for {target} ({error}); \
         configure its client to trust the file in SSL_CERT_FILE (PHP: curl.cainfo)"
    )]
    NotTrusted {
        /// The host that the program requested.
        target: Target,
        /// The error of the TLS handshake.
        error: Arc<io::Error>,
    },
    /// The API's response uses an unsupported compression method, so the proxy cannot check whether it contains the API
    /// key.
    #[error("the response is compressed with '{0}' and could hide the key")]
    UnsupportedCompression(String),
    /// A compressed response contains the real API key, and the proxy cannot mask it in compressed data.
    #[error("the response is compressed and contains the key")]
    KeyInCompressedResponse,
    /// The rules for personal data do not let the request or its response pass.
    #[error("{reason}")]
    Data {
        /// The HTTP status for the program.
        status: StatusCode,
        /// The explanation, which holds no personal data.
        reason: String,
    },
    /// The request cannot be logged, so it is not sent.
    #[error("the request cannot be recorded: {0}")]
    LogFailed(Arc<io::Error>),
}

impl Refusal {
    /// Returns the HTTP status of the response. Clients retry after 5xx, but not after 403.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Unauthenticated => StatusCode::PROXY_AUTHENTICATION_REQUIRED,
            Self::Ambiguous(_) | Self::NotSigned(_) => StatusCode::BAD_REQUEST,
            Self::HostMismatch { .. } => StatusCode::MISDIRECTED_REQUEST,
            Self::UnknownService(_) => StatusCode::NOT_FOUND,
            Self::Unreachable { .. } | Self::NoResponse { .. } | Self::UnsupportedCompression(_) => {
                StatusCode::BAD_GATEWAY
            }
            Self::Offline { .. } => StatusCode::SERVICE_UNAVAILABLE,
            Self::LogFailed(_) => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Data { status, .. } => *status,
            _ => StatusCode::FORBIDDEN,
        }
    }

    /// Returns a stable, machine-readable code for the reason why the proxy refused the request.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unauthenticated => "no_login",
            Self::Ambiguous(_) => "unclear",
            Self::HostMismatch { .. } => "other_host",
            Self::MethodNotAllowed(_) => "method",
            Self::UnknownService(_) => "no_service",
            Self::NotAllowed { .. } | Self::ParameterNotAllowed { .. } => "not_allowed",
            Self::RequestLimit { .. } => "requests_spent",
            Self::ByteLimit { .. } => "bytes_spent",
            Self::Withdrawn { .. } => "withdrawn",
            Self::Offline { .. } => "offline",
            Self::EquivalentCredentials(_) => "same_key",
            Self::MisplacedPlaceholder(_) => "placeholder",
            Self::NotSigned(_) => "not_signed",
            Self::HostNotAllowed(_) => "closed",
            Self::InternalAddress { .. } => "inner_address",
            Self::Unreachable { .. } => "unreachable",
            Self::NoResponse { .. } => "no_answer",
            Self::NotTrusted { .. } => "not_trusted",
            Self::UnsupportedCompression(_) => "compressed",
            Self::KeyInCompressedResponse => "key_inside",
            Self::Data { .. } => "personal_data",
            Self::LogFailed(_) => "unrecorded",
        }
    }

    /// Returns the refusal's code with its host or service. Repeated refusals with the same subject need not be shown.
    #[must_use]
    pub fn subject(&self) -> String {
        let host_or_service = match self {
            Self::NotAllowed { service, .. }
            | Self::ParameterNotAllowed { service, .. }
            | Self::RequestLimit { service, .. }
            | Self::ByteLimit { service, .. }
            | Self::Offline { service, .. }
            | Self::Withdrawn { service, .. } => service.clone(),
            Self::HostNotAllowed(target)
            | Self::InternalAddress { target, .. }
            | Self::Unreachable { target, .. }
            | Self::NoResponse { target, .. }
            | Self::NotTrusted { target, .. } => target.to_string(),
            Self::Data { status, .. } => status.to_string(),
            _ => String::new(),
        };
        format!("{} {host_or_service}", self.code())
    }

    /// Returns the command-line option that would allow the refused request, if there is one.
    #[must_use]
    pub fn suggested_option(&self) -> Option<String> {
        match self {
            Self::NotAllowed { service, method, path } => Some(format!("--allow '{service}={method} {path}'")),
            Self::InternalAddress { target, inner, .. } if inner.may_be_allowed() => Some(format!("--reach {target}")),
            Self::HostNotAllowed(target) => Some(format!("--reach {target}")),
            _ => None,
        }
    }

    /// Makes the refusal quote `own_path`, the path that the program sent, if it quotes a path.
    pub(crate) fn with_path(mut self, own_path: &str) -> Self {
        if let Self::NotAllowed { path, .. } = &mut self {
            own_path.clone_into(path);
        }
        self
    }

    /// Returns the refusal in the source chain of another library's error, if there is one.
    pub(crate) fn find_in<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Self> {
        let mut current = Some(error);
        while let Some(error) = current {
            if let Some(refusal) = error.downcast_ref() {
                return Some(refusal);
            }
            current = error.source();
        }
        None
    }
}
