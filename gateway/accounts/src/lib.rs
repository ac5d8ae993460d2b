//! Rotates a program's database password without an outage. Two accounts alternate: the idle account gets a new
//! password, which is verified by logging in and then published, while the other account keeps working until the next
//! rotation. [`lease`] creates temporary accounts on the same servers.
//!
//! This crate does not depend on the cluster. The caller provides [`Records`], which holds all state, so a process can
//! die at any moment and another can continue.
#![forbid(unsafe_code)]

pub mod lease;
mod managed;
mod mysql;
mod postgres;
pub mod program;
pub mod records;
mod redis;
pub mod rotation;
pub mod server;
mod tls;

pub use mysql::{Grant, UnknownSyntax, parse_grant};
use symbolon_credentials::InvalidInput;
pub use symbolon_credentials::{address, login, password};

/// An error in managing accounts, with advice for the user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct AccountError {
    /// The description of the error.
    pub message: String,
    /// The causes of the error.
    pub causes: Vec<String>,
    /// The next step that the user should take.
    pub next_step: String,
    /// The category of the error, on which callers base their decisions.
    pub(crate) category: ErrorCategory,
}

/// The category of an [`AccountError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorCategory {
    /// The server rejected the user or the password.
    Login,
    /// The server requires a client certificate from this account, and did not check the password.
    ClientCertificate,
    /// The account is locked.
    Locked,
    /// The server rejected the credentials of the managing account, with which Symbolon changes other accounts.
    ManagerLogin,
    /// The server is unreachable or does not answer.
    Unreachable,
    /// The server accepted the password, but did not open a session.
    Session,
    /// The server rejected a new password.
    NewPassword,
    /// The account lacks a privilege.
    PermissionDenied,
    /// The statement refers to an object that has been dropped.
    ObjectDropped,
    /// The lease has expired or was revoked, or belongs to another principal.
    LeaseOver,
    Other,
}

impl From<InvalidInput> for AccountError {
    fn from(error: InvalidInput) -> Self {
        Self {
            causes: error.causes,
            ..Self::new(error.message, error.next_step)
        }
    }
}

impl AccountError {
    pub(crate) fn new(message: impl Into<String>, next: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            causes: Vec::new(),
            next_step: next.into(),
            category: ErrorCategory::Other,
        }
    }

    pub(crate) fn login_rejected(address: &address::Address, user: &str) -> Self {
        let message = format!("{address} rejected the password of {user}");
        Self {
            category: ErrorCategory::Login,
            ..Self::new(message, "check the user name and password")
        }
    }

    pub(crate) fn locked(address: &address::Address, user: &str, unlock_statement: &str) -> Self {
        Self {
            category: ErrorCategory::Locked,
            ..Self::new(
                format!("{address} has locked {user}"),
                format!("to unlock it: {unlock_statement}"),
            )
        }
    }

    /// Returns whether the server rejected the credentials of the managing account, with which Symbolon changes other
    /// accounts. More attempts might lock that account.
    #[must_use]
    pub fn is_manager_login_rejected(&self) -> bool {
        self.category == ErrorCategory::ManagerLogin
    }

    /// Returns whether the server is unreachable or does not answer, so that each attempt takes long.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        self.category == ErrorCategory::Unreachable
    }

    /// Returns whether no retry can succeed, because the lease has expired, was revoked or belongs to another
    /// principal.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.category == ErrorCategory::LeaseOver
    }

    pub(crate) fn unreachable(address: &address::Address, reason: impl Into<String>, next: &str) -> Self {
        Self {
            category: ErrorCategory::Unreachable,
            ..Self::new(format!("{address} cannot be reached"), next)
        }
        .because(reason)
    }

    /// Returns the error for a certificate that failed verification. Retrying does not help.
    pub(crate) fn untrusted_certificate(address: &address::Address, reason: &str) -> Self {
        let (message, next) = match reason.contains("not valid for") {
            true => (
                format!("the certificate of {address} is for a different host name"),
                "give the server one with this name (openssl req -addext subjectAltName=DNS:HOST), or use its own name in the address",
            ),
            false if reason.to_lowercase().contains("revoked") => (
                format!("the certificate of {address} is revoked"),
                "find out why (symbolon cert list), and give the server a new one",
            ),
            false => (
                format!("the certificate of {address} is not trusted here"),
                "set SSL_CERT_FILE to the file of its certificate authority",
            ),
        };
        Self::new(message, next).because(reason)
    }

    /// Returns whether the server rejected the credentials, or has locked the account.
    #[must_use]
    pub fn is_login_failure(&self) -> bool {
        matches!(self.category, ErrorCategory::Login | ErrorCategory::Locked)
    }

    /// Formats the message and its causes as one line.
    #[must_use]
    pub fn summary(&self) -> String {
        std::iter::once(&self.message)
            .chain(&self.causes)
            .cloned()
            .collect::<Vec<_>>()
            .join("; ")
    }

    /// Adds a cause to the error.
    pub(crate) fn because(mut self, reason: impl Into<String>) -> Self {
        self.causes.push(reason.into());
        self
    }
}
