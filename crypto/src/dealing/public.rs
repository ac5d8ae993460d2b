//! The public half of a dealing, which anyone can check: counts, lengths and canonical scalars. This module computes
//! contexts and digests itself and never takes them from the sender.

use p256::Scalar;
use thiserror::Error;

use super::{SealedFragment, Sharing, scalar};
use crate::{
    Hash, Id,
    context::{BadHeader, Origin, Resharing, SharingContext, ValueContext, dealing_digest, parse_header, record_hash},
    enc::sha256,
    limits::{CIPHERTEXT_BYTES_MAX, SEALED_FRAGMENT_BYTES, TAG_BYTES},
    padme,
};

/// The public data of a dealing, which is everything except its fragments, as received and not yet validated.
#[derive(Debug, Clone, Copy)]
pub struct Unchecked<'a, B> {
    /// The encoded header of the encrypted value. It names the cipher suite, the padding rule and the content type.
    pub header: &'a [u8],
    /// The encrypted value, with its tag.
    pub ciphertext: &'a [u8],
    /// The commitment to the data key (KC), against which a reader checks the key before it decrypts.
    pub key_commitment: &'a [u8],
    /// The hash commitments C_i to the fragments, one per node in ascending order of index.
    pub commitments: &'a [B],
    /// The coefficients of the public polynomial z, lowest degree first. Fragments are verified against z. It is
    /// masked, so that it does not reveal the data key.
    pub z: &'a [B],
}

/// The dealing is invalid. The fault is with its author, or with a node that forwarded it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadDealing {
    /// The header that accompanies the encrypted value does not parse.
    #[error(transparent)]
    Header(#[from] BadHeader),
    /// The ciphertext is longer than allowed.
    #[error("the ciphertext has {found} bytes, more than {CIPHERTEXT_BYTES_MAX}")]
    CiphertextTooLong {
        /// The ciphertext's length in bytes.
        found: usize,
    },
    /// The length of the ciphertext is not that of a padded value and a tag.
    #[error("a ciphertext of {found} bytes is no padded size and a tag")]
    CiphertextSize {
        /// The ciphertext's length in bytes.
        found: usize,
    },
    /// The key commitment must have 32 bytes.
    #[error("the key commitment has {found} bytes, not 32")]
    KeyCommitmentLength {
        /// The actual length, in bytes, of the dealing's commitment to its data key.
        found: usize,
    },
    /// The dealing does not have exactly one commitment per node. A commitment is the hash with which a node's fragment
    /// is checked.
    #[error("{found} commitments for {expected} nodes")]
    CommitmentCount {
        /// The required number of commitments (hashes with which fragments are checked), which is one for each node.
        expected: usize,
        /// The number of commitments that were received.
        found: usize,
    },
    /// The commitment (hash) with which one node's fragment is checked is not 32 bytes long.
    #[error("the commitment to node {index}'s fragment has {found} bytes, not 32")]
    CommitmentLength {
        /// The index of the node that the commitment is for.
        index: u16,
        /// The length in bytes of the invalid commitment, which is a hash that the dealing publishes for verification.
        found: usize,
    },
    /// The public polynomial z, with which fragments are verified, does not have t coefficients. With more, it has a
    /// higher degree, and t fragments do not determine it.
    #[error("z has {found} coefficients, not {expected}")]
    CoefficientCount {
        /// The required number of coefficients, which is the threshold t.
        expected: usize,
        /// The actual number of coefficients of z, the dealing's public polynomial with which fragments are verified.
        found: usize,
    },
    /// A coefficient of the public polynomial z, with which fragments are verified, does not have 32 bytes.
    #[error("coefficient {place} of z has {found} bytes, not 32")]
    CoefficientLength {
        /// The position of the coefficient, from 0.
        place: usize,
        /// The length in bytes of the invalid coefficient. It belongs to the public polynomial with which fragments are
        /// verified.
        found: usize,
    },
    /// A coefficient of the public polynomial z, with which fragments are verified, is not below the order of the P-256
    /// group.
    #[error("coefficient {place} of z is not canonical")]
    CoefficientNotCanonical {
        /// The position of the coefficient, from 0.
        place: usize,
    },
    /// The dealing does not have exactly one encrypted fragment per node.
    #[error("{found} sealed fragments for {expected} nodes")]
    SealedCount {
        /// The required number of encrypted fragments, which is one for each node.
        expected: usize,
        /// The number of encrypted fragments that were received.
        found: usize,
    },
    /// An encrypted fragment does not have 80 bytes.
    #[error("the sealed fragment of node {index} has {found} bytes, not {SEALED_FRAGMENT_BYTES}")]
    SealedLength {
        /// The index of the node that the fragment is encrypted to.
        index: u16,
        /// The encrypted fragment's length in bytes.
        found: usize,
    },
}

/// The public data of a dealing with which each fragment can be checked on its own. It proves that the fragment is the
/// one that the secret's writer created.
#[derive(Debug, Clone)]
struct FragmentProof {
    commitments: Vec<Hash>,
    z: Vec<Scalar>,
    challenge: Scalar,
}

/// The validated public data of a dealing, which is everything except its fragments, with the hashes that are computed
/// over it.
#[derive(Debug, Clone)]
pub struct Dealing<'a> {
    sharing: &'a Sharing,
    header: &'a [u8],
    content_type: &'a str,
    ciphertext: &'a [u8],
    key_commitment: Hash,
    /// The public data for verifying single fragments. It is `None` if nodes derived the fragments from those of an
    /// earlier epoch.
    proof: Option<FragmentProof>,
    vctx: Hash,
    sctx: Hash,
    dd: Hash,
    record_hash: Hash,
}

impl<'a> Dealing<'a> {
    /// Parses and validates the public data of a dealing, which is everything except its fragments. `value` identifies
    /// the secret version, and `dealer` the principal that split its data key.
    ///
    /// # Errors
    /// [`BadDealing`], one variant per defect.
    pub fn parse<B: AsRef<[u8]>>(
        value: &ValueContext<'_>,
        dealer: &Id,
        sharing: &'a Sharing,
        unchecked: &Unchecked<'a, B>,
    ) -> Result<Self, BadDealing> {
        let commitments = parse_commitments(sharing, unchecked.commitments)?;
        let (z, z_bytes) = parse_z(sharing, unchecked.z)?;
        let public = (commitments.as_slice(), z_bytes.as_slice());
        let mut dealing = Self::parse_common(value, Origin::Dealer(dealer), sharing, unchecked, public)?;
        dealing.proof = Some(FragmentProof {
            challenge: scalar::challenge(&dealing.sctx, &commitments),
            commitments,
            z,
        });
        Ok(dealing)
    }

    /// Validates the public data of a value whose fragments were reshared, that is, derived by nodes from the fragments
    /// of an earlier epoch. Such fragments cannot be verified one by one, only t of them together.
    ///
    /// # Errors
    /// [`BadDealing`], one variant per defect.
    pub fn reshared<B: AsRef<[u8]>>(
        value: &ValueContext<'_>,
        resharing: Resharing,
        sharing: &'a Sharing,
        unchecked: &Unchecked<'a, B>,
    ) -> Result<Self, BadDealing> {
        let expect_empty = |found: usize| match found {
            0 => Ok(()),
            found => Err(BadDealing::CommitmentCount { expected: 0, found }),
        };
        expect_empty(unchecked.commitments.len())?;
        expect_empty(unchecked.z.len())?;
        Self::parse_common(value, Origin::Resharing(resharing), sharing, unchecked, (&[], &[]))
    }

    fn parse_common<B: AsRef<[u8]>>(
        value: &ValueContext<'_>,
        origin: Origin<'_>,
        sharing: &'a Sharing,
        unchecked: &Unchecked<'a, B>,
        (commitments, z): (&[Hash], &[[u8; 32]]),
    ) -> Result<Self, BadDealing> {
        let content_type = parse_header(unchecked.header)?;
        check_ciphertext_size(unchecked.ciphertext.len())?;
        let commitment_len = unchecked.key_commitment.len();
        let key_commitment: Hash = unchecked
            .key_commitment
            .try_into()
            .map_err(|_| BadDealing::KeyCommitmentLength { found: commitment_len })?;
        let vctx = value.hash();
        let sctx = SharingContext {
            vctx: &vctx,
            epoch: sharing.epoch(),
            roster_hash: sharing.roster_hash(),
            n: sharing.n(),
            t: sharing.t(),
            origin,
        }
        .hash();
        let ciphertext_hash = sha256(unchecked.ciphertext);
        let header_hash = sha256(unchecked.header);
        let dd = dealing_digest(&sctx, &key_commitment, &ciphertext_hash, &header_hash, commitments, z);
        Ok(Self {
            sharing,
            header: unchecked.header,
            content_type,
            ciphertext: unchecked.ciphertext,
            proof: None,
            record_hash: record_hash(&vctx, &sctx, &dd),
            key_commitment,
            vctx,
            sctx,
            dd,
        })
    }

    /// Returns the parameters with which the data key was split: the epoch, its nodes, and the threshold t.
    #[must_use]
    pub fn sharing(&self) -> &'a Sharing {
        self.sharing
    }

    /// Returns the encoded header of the value.
    #[must_use]
    pub fn header(&self) -> &'a [u8] {
        self.header
    }

    /// Returns the content type that the header names.
    #[must_use]
    pub fn content_type(&self) -> &'a str {
        self.content_type
    }

    /// Returns the encrypted value of the secret, with its authentication tag.
    #[must_use]
    pub fn ciphertext(&self) -> &'a [u8] {
        self.ciphertext
    }

    /// Returns the commitment to the data key (KC), against which a reader checks the key before it decrypts.
    #[must_use]
    pub fn key_commitment(&self) -> &Hash {
        &self.key_commitment
    }

    /// Returns the hash of the identifiers to which the value is bound, such as its secret, version and author.
    #[must_use]
    pub fn vctx(&self) -> &Hash {
        &self.vctx
    }

    /// Returns the hash of the parameters to which the fragments are bound, such as their epoch, roster and threshold.
    #[must_use]
    pub fn sctx(&self) -> &Hash {
        &self.sctx
    }

    /// Returns the dealing digest (dd): the hash over all public data of the dealing.
    #[must_use]
    pub fn dd(&self) -> &Hash {
        &self.dd
    }

    /// Returns the hash that identifies this stored version of the secret. It covers the hashes of the value's
    /// identifiers ([`Self::vctx`]), of the sharing context ([`Self::sctx`]), and of the dealing's public data
    /// ([`Self::dd`]).
    #[must_use]
    pub fn record_hash(&self) -> &Hash {
        &self.record_hash
    }

    /// Returns whether nodes derived the fragments from those of an earlier epoch, instead of receiving them from the
    /// value's author.
    #[must_use]
    pub fn is_reshared(&self) -> bool {
        self.proof.is_none()
    }

    /// Returns the public data that verifies the fragment of node `index`: its hash commitment, the coefficients of the
    /// polynomial z, and the proof's challenge.
    pub(super) fn proof_of(&self, index: u16) -> Option<(&Hash, &[Scalar], &Scalar)> {
        let proof = self.proof.as_ref()?;
        let commitment = proof.commitments.get(self.sharing.place(index)?)?;
        Some((commitment, &proof.z, &proof.challenge))
    }
}

fn check_ciphertext_size(ciphertext_len: usize) -> Result<(), BadDealing> {
    if ciphertext_len > CIPHERTEXT_BYTES_MAX {
        return Err(BadDealing::CiphertextTooLong { found: ciphertext_len });
    }
    match ciphertext_len.checked_sub(TAG_BYTES) {
        Some(padded) if padme::is_padme_size(padded) => Ok(()),
        _ => Err(BadDealing::CiphertextSize { found: ciphertext_len }),
    }
}

fn parse_commitments<B: AsRef<[u8]>>(sharing: &Sharing, commitments: &[B]) -> Result<Vec<Hash>, BadDealing> {
    let expected = usize::from(sharing.n());
    let found = commitments.len();
    if found != expected {
        return Err(BadDealing::CommitmentCount { expected, found });
    }
    let parse = |(&index, commitment): (&u16, &B)| {
        let commitment = commitment.as_ref();
        commitment.try_into().map_err(|_| BadDealing::CommitmentLength {
            index,
            found: commitment.len(),
        })
    };
    sharing.indices().iter().zip(commitments).map(parse).collect()
}

type Coefficients = (Vec<Scalar>, Vec<[u8; 32]>);

fn parse_z<B: AsRef<[u8]>>(sharing: &Sharing, z: &[B]) -> Result<Coefficients, BadDealing> {
    let expected = usize::from(sharing.t());
    let found = z.len();
    if found != expected {
        return Err(BadDealing::CoefficientCount { expected, found });
    }
    let parse = |(position, coefficient): (usize, &B)| {
        let bytes = coefficient.as_ref();
        let bytes: [u8; 32] = bytes.try_into().map_err(|_| BadDealing::CoefficientLength {
            place: position,
            found: bytes.len(),
        })?;
        let scalar = scalar::parse(&bytes).ok_or(BadDealing::CoefficientNotCanonical { place: position })?;
        Ok((scalar, bytes))
    };
    z.iter().enumerate().map(parse).collect()
}

/// Checks that a dealing has one encrypted fragment per node, each of 80 bytes, and returns them.
///
/// # Errors
/// [`BadDealing::SealedCount`] or [`BadDealing::SealedLength`].
pub fn parse_sealed<B: AsRef<[u8]>>(sharing: &Sharing, sealed: &[B]) -> Result<Vec<SealedFragment>, BadDealing> {
    let expected = usize::from(sharing.n());
    let found = sealed.len();
    if found != expected {
        return Err(BadDealing::SealedCount { expected, found });
    }
    let parse = |(&index, sealed): (&u16, &B)| {
        let sealed = sealed.as_ref();
        sealed.try_into().map_err(|_| BadDealing::SealedLength {
            index,
            found: sealed.len(),
        })
    };
    sharing.indices().iter().zip(sealed).map(parse).collect()
}
