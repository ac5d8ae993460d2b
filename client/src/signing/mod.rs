//! The cluster's signing keys, and the tokens and certificates that t nodes sign with them (docs/specs/signing.md).

mod certificates;
mod deal;
mod issue;
mod parts;

use crate::client::Client;
use crate::error::Error;
use symbolon_wire::v1::{self, request::Kind};

pub use certificates::{CertificateRequest, IssuedCertificate, IssuedCrl};
pub use issue::IssuedToken;

impl Client {
    /// Returns the seat of `node`. A node that replaces another takes over its seat, and with it its key shares.
    #[must_use]
    pub fn seat(&self, node: u16) -> Option<u16> {
        self.inner().epochs.seats().seat(node)
    }

    /// Returns the signing keys and the token audiences, once t nodes agree on them. The caller must be an operator, or
    /// be allowed to read the policies.
    ///
    /// # Errors
    /// [`Code::Denied`](crate::Code::Denied), or an error that says why too few nodes answered.
    pub async fn authorities(&self) -> Result<v1::AuthoritiesReply, Error> {
        self.query_authorities(false).await
    }

    /// Returns the part of [`Client::authorities`] that needs no permission: the published keys, and the names of the
    /// audiences at which agents may act for people.
    ///
    /// # Errors
    /// An error that says why too few nodes answered.
    pub async fn public_authorities(&self) -> Result<v1::AuthoritiesReply, Error> {
        self.query_authorities(true).await
    }

    async fn query_authorities(&self, public: bool) -> Result<v1::AuthoritiesReply, Error> {
        let build_request = |_, min_index| Kind::Authorities(v1::AuthoritiesRequest { min_index, public });
        self.inner().ask_quorum("show the signing keys", build_request).await
    }
}
