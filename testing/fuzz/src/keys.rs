//! The fuzz target for the certificates and keys that peers present.

use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::tls::{CERTIFICATE_BYTES_MAX, Leaf};

use crate::fixture::{LenientProvider, base};

/// Fuzzes the parsing of a public key and of a certificate. Only a certificate's key matters, and also its issuer if it
/// belongs to a node.
pub(crate) fn certificate(data: &[u8]) {
    if let Ok(key) = VerifyingKey::parse(data) {
        assert_eq!(key.spki(), data, "a key has one encoding");
    }
    if let Ok(leaf) = Leaf::parse(data) {
        assert!(data.len() <= CERTIFICATE_BYTES_MAX, "size is checked first");
        for node in &base().roster.nodes {
            let _ = leaf.issued_by(&node.identity, &LenientProvider);
        }
    }
}
