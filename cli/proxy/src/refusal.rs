//! The reasons why the proxy does not send a request or return its response. The program gets the reason in a form that
//! its client displays.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use http::{Method, StatusCode};
use thiserror::Error;

use crate::host::Target;
use symbolon_http::address::Inner;

/// Why the proxy refuses a request or an answer.
#[derive(Debug, Clone, Error)]
pub enum Refusal {
    /// The proxy credentials are missing or wrong.
    #[error("this proxy belongs to one run of symbolon, and the request lacks its credentials")]
    NoLogin,
    /// Servers could interpret the request in two ways.
    #[error("the request is ambiguous: {0}")]
    Unclear(&'static str),
    /// The tunnel leads to one host, the request names another.
    #[error("the connection leads to {tunnel}, but the request names {named}")]
    OtherHost {
        /// Where the tunnel leads.
        tunnel: Target,
        /// The host in the request.
        named: String,
    },
    /// An unknown method, or one that echoes the request.
    #[error("the method {0} is not allowed with a key")]
    Method(Method),
    /// No service of this name has a key.
    #[error("this run has no key for '{0}'")]
    NoService(String),
    /// No rule allows the request.
    #[error("no --allow of {service} covers {method} {path}")]
    NotAllowed {
        /// The service.
        service: String,
        /// The request's method.
        method: Method,
        /// The request's path.
        path: String,
    },
    /// The limit of requests is reached.
    #[error("{service} has used all of its {most} requests")]
    Requests {
        /// The service.
        service: String,
        /// The limit.
        most: u64,
    },
    /// The limit of bytes is reached.
    #[error("{service} has used all of its {most} bytes")]
    Bytes {
        /// The service.
        service: String,
        /// The limit.
        most: u64,
    },
    /// The service has no key at the moment.
    #[error("{service} is closed to this command: {why}")]
    Withdrawn {
        /// The service.
        service: String,
        /// The reason, and the time since which it applies.
        why: String,
    },
    /// No node can confirm that the program may still use the key.
    #[error("{service} is closed to this command: {why}")]
    Offline {
        /// The service.
        service: String,
        /// The reason, and the time since which it applies.
        why: String,
    },
    /// AWS would return the key in another form, which works outside of the run.
    #[error("{0} would give the command keys equivalent to yours; it may assume a role (AssumeRole)")]
    SameKey(&'static str),
    /// The request holds a placeholder where the API expects no key.
    #[error(
        "{0} holds a placeholder where the API expects no key; if it takes one there, write ',header=NAME' after its host"
    )]
    Placeholder(String),
    /// The request cannot be signed for AWS.
    #[error("the request cannot be signed: {0}")]
    NotSigned(&'static str),
    /// The program may not reach this host.
    #[error("{0} is closed to this command")]
    Closed(Target),
    /// The name resolves to this machine, a private network or a metadata service.
    #[error("{target} leads to {address}, which is {}", .inner.name())]
    Inside {
        /// The host that the program wanted.
        target: Target,
        /// The address to which it resolves.
        address: IpAddr,
        /// The kind of that address.
        inner: Inner,
    },
    /// The host cannot be reached.
    #[error("{target} cannot be reached: {error}")]
    Unreachable {
        /// Where the request was to go.
        target: Target,
        /// The connection error.
        error: Arc<io::Error>,
    },
    /// The API's answer broke off or was invalid.
    #[error("{target} gave no answer: {error}")]
    NoAnswer {
        /// Where the request went.
        target: Target,
        /// The description of the error.
        error: String,
    },
    /// The program does not trust the run's certificates, or does not use TLS.
    #[error(
        "the program did not accept the certificate of this run for {target} ({error}); \
         let its client read the file that SSL_CERT_FILE names (PHP: curl.cainfo)"
    )]
    NotTrusted {
        /// The host that the program requested.
        target: Target,
        /// The error of the TLS handshake.
        error: Arc<io::Error>,
    },
    /// The proxy cannot search the compressed answer for the key.
    #[error("the answer is compressed by '{0}', and could hide the key")]
    Compressed(String),
    /// A compressed answer holds the key, which the proxy cannot mask there.
    #[error("the answer is compressed, and holds the key")]
    KeyInside,
    /// The request cannot be logged, so it is not sent.
    #[error("the request cannot be recorded: {0}")]
    Unrecorded(Arc<io::Error>),
}

impl Refusal {
    /// Returns the HTTP status of the response. Clients retry after 5xx, but not after 403.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        match self {
            Self::NoLogin => StatusCode::PROXY_AUTHENTICATION_REQUIRED,
            Self::Unclear(_) | Self::NotSigned(_) => StatusCode::BAD_REQUEST,
            Self::OtherHost { .. } => StatusCode::MISDIRECTED_REQUEST,
            Self::NoService(_) => StatusCode::NOT_FOUND,
            Self::Unreachable { .. } | Self::NoAnswer { .. } | Self::Compressed(_) => StatusCode::BAD_GATEWAY,
            Self::Offline { .. } => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unrecorded(_) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::FORBIDDEN,
        }
    }

    /// Returns a stable code for programs.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoLogin => "no_login",
            Self::Unclear(_) => "unclear",
            Self::OtherHost { .. } => "other_host",
            Self::Method(_) => "method",
            Self::NoService(_) => "no_service",
            Self::NotAllowed { .. } => "not_allowed",
            Self::Requests { .. } => "requests_spent",
            Self::Bytes { .. } => "bytes_spent",
            Self::Withdrawn { .. } => "withdrawn",
            Self::Offline { .. } => "offline",
            Self::SameKey(_) => "same_key",
            Self::Placeholder(_) => "placeholder",
            Self::NotSigned(_) => "not_signed",
            Self::Closed(_) => "closed",
            Self::Inside { .. } => "inner_address",
            Self::Unreachable { .. } => "unreachable",
            Self::NoAnswer { .. } => "no_answer",
            Self::NotTrusted { .. } => "not_trusted",
            Self::Compressed(_) => "compressed",
            Self::KeyInside => "key_inside",
            Self::Unrecorded(_) => "unrecorded",
        }
    }

    /// Returns the refusal's code with its host or service. Repeated refusals with the same subject need not be shown.
    #[must_use]
    pub fn subject(&self) -> String {
        let about = match self {
            Self::NotAllowed { service, .. }
            | Self::Requests { service, .. }
            | Self::Bytes { service, .. }
            | Self::Offline { service, .. }
            | Self::Withdrawn { service, .. } => service.clone(),
            Self::Closed(target)
            | Self::Inside { target, .. }
            | Self::Unreachable { target, .. }
            | Self::NoAnswer { target, .. }
            | Self::NotTrusted { target, .. } => target.to_string(),
            _ => String::new(),
        };
        format!("{} {about}", self.code())
    }

    /// Returns the option that would allow the request, if there is one.
    #[must_use]
    pub fn next(&self) -> Option<String> {
        match self {
            Self::NotAllowed { service, method, path } => Some(format!("--allow '{service}={method} {path}'")),
            Self::Inside { target, inner, .. } if inner.may_be_allowed() => Some(format!("--reach {target}")),
            Self::Closed(target) => Some(format!("--reach {target}")),
            _ => None,
        }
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
