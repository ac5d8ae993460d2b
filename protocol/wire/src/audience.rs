//! The audience (`aud`) of OIDC tokens. A node could replay a token that was presented to it, so a token is bound to
//! the key of its client's connection. Where the issuer does not let a running job choose the audience, it is bound to
//! one node instead.

use crate::ids::ClusterId;
use symbolon_crypto::Hash;

/// Returns the audience (`aud`) of an OIDC token that a client can present to all nodes. Such a token is useless
/// without the client's private key.
#[must_use]
pub fn of_client(cluster: ClusterId, client_key: &Hash) -> String {
    format!("symbolon:{cluster}:{}", hex::encode(client_key))
}

/// Returns the audience (`aud`) of an OIDC token that only one node accepts, so that this node cannot replay it to
/// another.
#[must_use]
pub fn of_node(cluster: ClusterId, node: u16) -> String {
    format!("symbolon:{cluster}:node-{node}")
}
