//! Certificates and keys as peers show them.

use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::tls::{CERTIFICATE_BYTES_MAX, Leaf};

use crate::fixture::{Lenient, base};

/// A certificate: only its key counts, and the issuer if it is a node's.
pub(crate) fn certificate(data: &[u8]) {
    if let Ok(key) = VerifyingKey::parse(data) {
        assert_eq!(key.spki(), data, "a key has one encoding");
    }
    if let Ok(leaf) = Leaf::parse(data) {
        assert!(data.len() <= CERTIFICATE_BYTES_MAX, "size is checked first");
        for node in &base().roster.nodes {
            let _ = leaf.issued_by(&node.identity, &Lenient);
        }
    }
}
