//! The contexts to which a value and its sharing are bound (docs/specs/fragment.md).
//!
//! The value's context never changes; the sharing's context changes with every dealing. Both go into key derivation and
//! associated data, so a ciphertext or fragment that is moved to another place does not open there.

use thiserror::Error;

use crate::{
    Hash, Id,
    enc::{self, BadEncoding, enc, hash_enc},
    limits::{CONTENT_TYPE_BYTES_MAX, HEADER_BYTES_MAX, PADDING_RULE},
};

pub use crate::limits::SUITE;

const VALUE_LABEL: &[u8] = b"symbolon/v1/value";
const SHARING_LABEL: &[u8] = b"symbolon/v1/sharing";
const HEADER_LABEL: &[u8] = b"symbolon/v1/header";
const DEALING_LABEL: &[u8] = b"symbolon/v1/dealing";
const RECORD_LABEL: &[u8] = b"symbolon/v1/record";

/// The byte that encodes the [`Origin`] of fragments that the value's writer (the dealer) created. The next constant
/// encodes the other variant.
const ORIGIN_DEALER: u8 = 0x00;
const ORIGIN_RESHARING: u8 = 0x01;

/// The identifiers to which an encrypted value is cryptographically bound. They never change after the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueContext<'a> {
    /// The id of the cluster.
    pub cluster: &'a Id,
    /// The id of the tenant that owns the secret.
    pub tenant: &'a Id,
    /// The id of the secret.
    pub secret: &'a Id,
    /// The version of the secret that this write creates. Versions start at 1.
    pub version: u64,
    /// The principal that wrote the value.
    pub author: &'a Id,
    /// The random value that makes this write unique. It is also the nonce of the signed command that carries the
    /// write.
    pub write_nonce: &'a [u8; 32],
}

impl ValueContext<'_> {
    /// Returns the hash of these identifiers, which is called `vctx`. It binds the ciphertext to this version of this
    /// secret.
    #[must_use]
    pub fn hash(&self) -> Hash {
        hash_enc(&[
            VALUE_LABEL,
            &SUITE.to_be_bytes(),
            self.cluster,
            self.tenant,
            self.secret,
            &self.version.to_be_bytes(),
            self.author,
            self.write_nonce,
        ])
    }
}

/// The way in which the fragments of one epoch were created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin<'a> {
    /// The secret's writer created the fragments when it wrote the value. The field is the writer's principal id.
    Dealer(&'a Id),
    /// The fragments come from a resharing: the nodes of an earlier epoch derived them from their own fragments, in one
    /// batch for many values.
    Resharing(Resharing),
}

/// The identifier of one batch of a resharing. In a resharing, the nodes of an earlier epoch use their fragments to
/// derive fragments of the same data keys for a new epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resharing {
    /// The log index that identifies one batch of a resharing, in which nodes derive the fragments of a new epoch from
    /// their own. The batch was formed at this index.
    pub batch: u64,
    /// The number of the attempt in which the nodes succeeded in deriving the new epoch's fragments for this batch of
    /// values.
    pub attempt: u32,
}

impl Origin<'_> {
    fn encoded(self) -> Vec<u8> {
        match self {
            Self::Dealer(dealer) => [&[ORIGIN_DEALER][..], dealer].concat(),
            Self::Resharing(Resharing { batch, attempt }) => {
                [&[ORIGIN_RESHARING][..], &batch.to_be_bytes(), &attempt.to_be_bytes()].concat()
            }
        }
    }
}

/// The parameters to which one set of fragments of a value's data key is cryptographically bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharingContext<'a> {
    /// The hash of the identifiers to which the encrypted value is bound, such as its secret, version and author
    /// ([`ValueContext`]).
    pub vctx: &'a Hash,
    /// The epoch whose nodes hold the fragments.
    pub epoch: u64,
    /// The hash of the roster of `epoch`.
    pub roster_hash: &'a Hash,
    /// The number of fragments.
    pub n: u16,
    /// The threshold: the number of fragments that are needed to decrypt the value.
    pub t: u16,
    /// Who created the fragments: the value's writer, or the nodes of an earlier epoch.
    pub origin: Origin<'a>,
}

impl SharingContext<'_> {
    /// Returns the hash of this sharing context, which the specification calls `sctx`. It binds the fragments of a data
    /// key to one secret value, epoch and roster.
    #[must_use]
    pub fn hash(&self) -> Hash {
        hash_enc(&[
            SHARING_LABEL,
            &SUITE.to_be_bytes(),
            self.vctx,
            &self.epoch.to_be_bytes(),
            self.roster_hash,
            &self.n.to_be_bytes(),
            &self.t.to_be_bytes(),
            &self.origin.encoded(),
        ])
    }
}

/// Encodes the header of a value: the data that a reader needs before decryption. It is authenticated with the
/// ciphertext.
#[must_use]
pub fn header(content_type: &str) -> Vec<u8> {
    enc(&[
        HEADER_LABEL,
        &SUITE.to_be_bytes(),
        &PADDING_RULE.to_be_bytes(),
        content_type.as_bytes(),
    ])
}

/// The reason why the header of an encrypted value is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadHeader {
    /// The header of the encrypted value is longer than allowed.
    #[error("the header has {found} bytes, more than {HEADER_BYTES_MAX}")]
    TooLong {
        /// The header's length in bytes.
        found: usize,
    },
    /// The header is not a sequence of encoded fields.
    #[error("the header is no encoding of its fields: {0}")]
    Encoding(#[from] BadEncoding),
    /// The header does not begin with the domain separation label for headers.
    #[error("the header does not begin with its label")]
    Label,
    /// The cipher suite is unknown: a later version wrote the header, or it is damaged.
    #[error("suite {0} is not known here; a newer version may be needed")]
    UnknownSuite(u16),
    /// The padding rule is unknown: a later version wrote the header, or it is damaged.
    #[error("padding rule {0} is not known here; a newer version may be needed")]
    UnknownPaddingRule(u16),
    /// The content type is not UTF-8.
    #[error("the content type is not UTF-8")]
    ContentTypeNotUtf8,
    /// The content type is longer than allowed.
    #[error("the content type has {found} bytes, more than {CONTENT_TYPE_BYTES_MAX}")]
    ContentTypeTooLong {
        /// The content type's length in bytes.
        found: usize,
    },
}

/// Parses the header that accompanies an encrypted secret value, and returns the value's content type.
///
/// # Errors
/// [`BadHeader`], for any bytes that [`header`] cannot produce.
pub fn parse_header(bytes: &[u8]) -> Result<&str, BadHeader> {
    if bytes.len() > HEADER_BYTES_MAX {
        return Err(BadHeader::TooLong { found: bytes.len() });
    }
    let mut reader = enc::Reader::new(bytes);
    if reader.field()? != HEADER_LABEL {
        return Err(BadHeader::Label);
    }
    match reader.u16()? {
        SUITE => {}
        other => return Err(BadHeader::UnknownSuite(other)),
    }
    match reader.u16()? {
        PADDING_RULE => {}
        other => return Err(BadHeader::UnknownPaddingRule(other)),
    }
    let content_type = reader.field()?;
    reader.finish()?;
    if content_type.len() > CONTENT_TYPE_BYTES_MAX {
        return Err(BadHeader::ContentTypeTooLong {
            found: content_type.len(),
        });
    }
    std::str::from_utf8(content_type).map_err(|_| BadHeader::ContentTypeNotUtf8)
}

/// Returns the dealing digest (`dd`): the hash over all public data of a dealing. The key that encrypts each node's
/// fragment is derived from this digest.
///
/// `sctx` is the hash of the sharing parameters, such as epoch and threshold. `z` holds the coefficients of the public
/// polynomial with which fragments are verified.
#[must_use]
pub fn dealing_digest(
    sctx: &Hash,
    key_commitment: &Hash,
    ciphertext_hash: &Hash,
    header_hash: &Hash,
    commitments: &[Hash],
    z: &[[u8; 32]],
) -> Hash {
    hash_enc(&[
        DEALING_LABEL,
        sctx,
        key_commitment,
        ciphertext_hash,
        header_hash,
        commitments.as_flattened(),
        z.as_flattened(),
    ])
}

/// Returns the hash that identifies a stored version of a secret. It covers the hashes of the [`ValueContext`]
/// (`vctx`), the [`SharingContext`] (`sctx`) and the dealing's public data (`dd`). Nodes sign it when they release a
/// fragment.
#[must_use]
pub fn record_hash(vctx: &Hash, sctx: &Hash, dd: &Hash) -> Hash {
    hash_enc(&[RECORD_LABEL, vctx, sctx, dd])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_gives_back_its_content_type() {
        let longest = "x".repeat(CONTENT_TYPE_BYTES_MAX);
        for content_type in ["", "text/plain", "text/plain; charset=ü", &longest] {
            assert_eq!(parse_header(&header(content_type)), Ok(content_type));
        }
        assert_eq!(header(&longest).len(), HEADER_BYTES_MAX);
    }

    #[test]
    fn bad_headers_are_refused_by_defect() {
        let encode_header = |encode_header: u16, rule: u16, content_type: &[u8]| {
            enc(&[
                HEADER_LABEL,
                &encode_header.to_be_bytes(),
                &rule.to_be_bytes(),
                content_type,
            ])
        };
        let too_long = header(&"x".repeat(CONTENT_TYPE_BYTES_MAX + 1));
        let mut trailing = header("text/plain");
        trailing.push(0);
        let cases: [(&str, Vec<u8>, BadHeader); 8] = [
            (
                "too long",
                too_long,
                BadHeader::TooLong {
                    found: HEADER_BYTES_MAX + 1,
                },
            ),
            ("empty", vec![], BadHeader::Encoding(BadEncoding::Truncated)),
            (
                "trailing byte",
                trailing,
                BadHeader::Encoding(BadEncoding::TrailingBytes { count: 1 }),
            ),
            ("other label", enc(&[b"symbolon/v1/value"]), BadHeader::Label),
            ("suite 2", encode_header(2, 1, b""), BadHeader::UnknownSuite(2)),
            (
                "padding rule 0",
                encode_header(1, 0, b""),
                BadHeader::UnknownPaddingRule(0),
            ),
            ("not UTF-8", encode_header(1, 1, b"\xff"), BadHeader::ContentTypeNotUtf8),
            (
                "wide suite",
                enc(&[HEADER_LABEL, &1u32.to_be_bytes()]),
                BadHeader::Encoding(BadEncoding::FieldLength { expected: 2, found: 4 }),
            ),
        ];
        for (name, bytes, defect) in cases {
            assert_eq!(parse_header(&bytes), Err(defect), "{name}");
        }
    }

    #[test]
    fn every_field_of_the_value_context_changes_its_hash() {
        let a = [1; 16];
        let b = [2; 16];
        let c = [3; 16];
        let d = [4; 16];
        let nonce = [5; 32];
        let base = ValueContext {
            cluster: &a,
            tenant: &b,
            secret: &c,
            version: 1,
            author: &d,
            write_nonce: &nonce,
        };
        let (other, other_nonce) = ([9; 16], [9; 32]);
        let changed = [
            ValueContext {
                cluster: &other,
                ..base
            },
            ValueContext { tenant: &other, ..base },
            ValueContext { secret: &other, ..base },
            ValueContext { version: 2, ..base },
            ValueContext { author: &other, ..base },
            ValueContext {
                write_nonce: &other_nonce,
                ..base
            },
        ];
        for changed in changed {
            assert_ne!(changed.hash(), base.hash(), "{changed:?}");
        }
    }

    #[test]
    fn every_field_of_the_sharing_context_changes_its_hash() {
        let vctx = [1; 32];
        let roster_hash = [2; 32];
        let dealer = [3; 16];
        let base = SharingContext {
            vctx: &vctx,
            epoch: 0,
            roster_hash: &roster_hash,
            n: 5,
            t: 3,
            origin: Origin::Dealer(&dealer),
        };
        let (other, other_dealer) = ([9; 32], [9; 16]);
        let changed = [
            SharingContext { vctx: &other, ..base },
            SharingContext { epoch: 1, ..base },
            SharingContext {
                roster_hash: &other,
                ..base
            },
            SharingContext { n: 7, ..base },
            SharingContext { t: 4, ..base },
            SharingContext {
                origin: Origin::Dealer(&other_dealer),
                ..base
            },
            SharingContext {
                origin: Origin::Resharing(Resharing { batch: 1, attempt: 1 }),
                ..base
            },
        ];
        for changed in changed {
            assert_ne!(changed.hash(), base.hash(), "{changed:?}");
        }
    }
}
