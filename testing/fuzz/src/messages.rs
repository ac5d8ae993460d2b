//! Fuzz targets for client and peer messages, and for the leaves of the audit log.

use bytes::Bytes;
use symbolon_custody::freshness::{RequestDependencies, is_harmless};
use symbolon_state::Kind;
use symbolon_wire::command::{ParsedCommand, signing_bytes};
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::REQUEST_BYTES_MAX;
use symbolon_wire::{Message, audit, frame, peer_secrets, reply, v1};

/// Fuzzes the parsing of a signed command. Only the canonical form may be accepted, so that nothing can hide in the
/// signed bytes.
pub(crate) fn command(data: &[u8]) {
    let encoded = Bytes::copy_from_slice(data);
    let parsed = ParsedCommand::parse(encoded.clone());
    // A node also looks at commands that it has not applied, before any check.
    for (principal, secret) in [
        (None, None),
        (parsed.as_ref().ok().map(|p| p.principal), Some(SecretId([7; 16]))),
    ] {
        let interest = RequestDependencies {
            client_key: &[9; 32],
            principal,
            path: "prod/stripe/key",
            secret,
        };
        is_harmless(Kind::Command.number(), &encoded, &interest);
    }
    let Ok(parsed) = parsed else { return };
    let body = v1::CommandBody::decode(parsed.body_bytes.clone()).expect("a parsed body decodes");
    assert_eq!(body.encode_to_vec(), parsed.body_bytes, "a body has one encoding");
    assert!(!parsed.signatures.is_empty(), "an unsigned command is refused");
    assert!(signing_bytes(&parsed.body_bytes).len() > parsed.body_bytes.len());
}

/// Fuzzes the decoding of a client's request, and checks that it round-trips.
pub(crate) fn request(data: &[u8]) {
    let Ok(request) = frame::decode::<v1::Request>(Bytes::copy_from_slice(data), REQUEST_BYTES_MAX) else {
        return;
    };
    let round_tripped = frame::decode::<v1::Request>(request.encode_to_vec().into(), usize::MAX);
    assert_eq!(round_tripped.as_ref(), Ok(&request), "a request survives its encoding");
    if let Some(v1::request::Kind::Submit(submit)) = request.kind
        && let Some(inner) = submit.command
    {
        let _ = ParsedCommand::from_message(inner);
    }
}

/// Fuzzes the decoding of a response between nodes that is followed by secret bytes, and checks that both round-trip.
pub(crate) fn peer_secrets(data: &[u8]) {
    let Ok((message, secret)) = peer_secrets::decode(data.to_vec()) else {
        return;
    };
    let (decoded_message, decoded_secret) =
        peer_secrets::decode(peer_secrets::encode(&message, &secret).to_vec()).expect("what is encoded decodes");
    assert_eq!(decoded_message, message, "an answer survives its encoding");
    assert_eq!(decoded_secret.expose(), secret.expose(), "the secret bytes survive it");
}

/// Fuzzes the decoding of a node's response, with or without a fragment, and checks that it round-trips.
pub(crate) fn response(data: &[u8]) {
    let Ok((message, fragment)) = reply::decode_response(data.to_vec()) else {
        return;
    };
    let frame = reply::encode_response(&message, fragment.as_ref());
    let (decoded_message, decoded_fragment) =
        reply::decode_response(frame.as_ref().to_vec()).expect("what is encoded decodes");
    assert_eq!(decoded_message, message, "a response survives its encoding");
    assert_eq!(
        decoded_fragment.as_ref().map(|decoded| *decoded.expose()),
        fragment.as_ref().map(|fragment| *fragment.expose()),
        "a fragment survives its encoding"
    );
}

/// Fuzzes the decoding of an audit log leaf. A leaf must have only one encoding, so that its hash is unambiguous.
pub(crate) fn audit_leaf(data: &[u8]) {
    let bytes = Bytes::copy_from_slice(data);
    if let Ok(leaf) = audit::decode(bytes.clone()) {
        assert_eq!(audit::encode(&leaf), bytes, "a leaf has one encoding");
    }
}
