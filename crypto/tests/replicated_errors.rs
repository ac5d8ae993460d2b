//! Nodes store the text of these errors in their replicated state when they reject a write. If it changed, old and new
//! nodes would diverge during an upgrade, so a change needs a new feature level.

use symbolon_crypto::context::BadHeader;
use symbolon_crypto::dealing::BadDealing;
use symbolon_crypto::enc::BadEncoding;

#[test]
fn errors_of_invalid_headers_keep_their_text() {
    let errors = [
        BadHeader::Encoding(BadEncoding::Truncated),
        BadHeader::Encoding(BadEncoding::TrailingBytes { count: 2 }),
        BadHeader::Encoding(BadEncoding::FieldLength { expected: 2, found: 3 }),
        BadHeader::Label,
        BadHeader::UnknownSuite(9),
        BadHeader::UnknownPaddingRule(9),
        BadHeader::ContentTypeNotUtf8,
    ];
    assert_eq!(
        errors.map(|error| BadDealing::Header(error).to_string()),
        [
            "the header is no encoding of its fields: the encoding is cut short",
            "the header is no encoding of its fields: 2 bytes follow the last field of the encoding",
            "the header is no encoding of its fields: a field has 3 bytes where 2 belong",
            "the header does not begin with its label",
            "suite 9 is not known here; a newer version may be needed",
            "padding rule 9 is not known here; a newer version may be needed",
            "the content type is not UTF-8",
        ]
    );
}

#[test]
fn errors_of_invalid_dealings_keep_their_text() {
    let errors = [
        BadDealing::CiphertextSize { found: 3 },
        BadDealing::KeyCommitmentLength { found: 3 },
        BadDealing::CommitmentCount { expected: 3, found: 2 },
        BadDealing::CommitmentLength { index: 1, found: 3 },
        BadDealing::CoefficientCount { expected: 2, found: 3 },
        BadDealing::CoefficientLength { place: 1, found: 3 },
        BadDealing::CoefficientNotCanonical { place: 1 },
        BadDealing::SealedCount { expected: 3, found: 2 },
        BadDealing::SealedLength { index: 1, found: 3 },
    ];
    assert_eq!(
        errors.map(|error| error.to_string()),
        [
            "a ciphertext of 3 bytes is no padded size and a tag",
            "the key commitment has 3 bytes, not 32",
            "2 commitments for 3 nodes",
            "the commitment to node 1's fragment has 3 bytes, not 32",
            "z has 3 coefficients, not 2",
            "coefficient 1 of z has 3 bytes, not 32",
            "coefficient 1 of z is not canonical",
            "2 sealed fragments for 3 nodes",
            "the sealed fragment of node 1 has 3 bytes, not 80",
        ]
    );
}
