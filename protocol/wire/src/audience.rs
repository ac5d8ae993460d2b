//! Whom a token is for. A node could replay a token that it was shown, so a token is bound to the key of its client's
//! connection or, where a platform lets nobody choose the audience while the job runs, to one node.

use crate::ids::ClusterId;
use symbolon_crypto::Hash;

/// The audience of a token for all nodes: it is worth nothing without the private half of the client's key.
#[must_use]
pub fn of_client(cluster: ClusterId, client_key: &Hash) -> String {
    format!("symbolon:{cluster}:{}", hex::encode(client_key))
}

/// The audience of a token for one node, which can use it nowhere else.
#[must_use]
pub fn of_node(cluster: ClusterId, node: u16) -> String {
    format!("symbolon:{cluster}:node-{node}")
}
