//! The writer's side: splits one data key into n fragments and seals them.

use p256::Scalar;
use rand_core::CryptoRng;
use thiserror::Error;
use zeroize::Zeroizing;

use super::{
    Fragment, SealedFragment, Sharing,
    fragment::{commitment, seal_fragment},
    open::{ValueKeys, value_aad},
    scalar::{self, Polynomial},
};
use crate::{
    Hash, Id,
    context::{Origin, SharingContext, ValueContext, dealing_digest, header, record_hash},
    enc::sha256,
    hedge::{Hedge, Seed},
    limits::{CONTENT_TYPE_BYTES_MAX, VALUE_BYTES_MAX},
    padme::{self, ValueTooLong},
    provider::{Aead, NONCE_0, SealError},
    sealing::{SealingSession, fragment_key},
    secret::Secret,
};

/// The target secret version and the author of one write.
#[derive(Debug, Clone, Copy)]
pub struct Write<'a> {
    /// The id of the cluster.
    pub cluster: &'a Id,
    /// The id of the tenant that owns the secret.
    pub tenant: &'a Id,
    /// The id of the secret.
    pub secret: &'a Id,
    /// The version of the secret that this write creates. Versions start at 1.
    pub version: u64,
    /// The id of the principal that writes the value and deals its fragments.
    pub author: &'a Id,
    /// The content type, for readers of the value. It is not encrypted.
    pub content_type: &'a str,
}

/// The result of splitting the data key of one write into encrypted fragments, ready to be signed and sent. None of its
/// fields is secret.
#[derive(Debug, Clone)]
pub struct Dealt {
    /// The random value that makes this write unique. It becomes the nonce of the signed command that carries the
    /// write.
    pub write_nonce: [u8; 32],
    /// The value's header, which names its content type.
    pub header: Vec<u8>,
    /// The encrypted value, with its tag.
    pub ciphertext: Vec<u8>,
    /// The commitment to the data key (KC), against which a reader checks the key before it decrypts.
    pub key_commitment: Hash,
    /// The hash commitments C_i to the fragments, one per node in ascending order of index.
    pub commitments: Vec<Hash>,
    /// The coefficients of the public polynomial z, lowest degree first. z is the polynomial that splits the data key,
    /// hidden by a random one. It proves that the key was split correctly.
    pub z: Vec<[u8; 32]>,
    /// The fragments, each encrypted to its node, in ascending order of node index.
    pub sealed: Vec<SealedFragment>,
    /// The hash of the identifiers to which the value is bound, such as its secret, version and author.
    pub vctx: Hash,
    /// The hash of the parameters to which the fragments are bound, such as their epoch, roster and threshold.
    pub sctx: Hash,
    /// The dealing digest (dd): the hash over all public data of the dealing.
    pub dd: Hash,
    /// The hash that identifies the stored secret version. It covers three other hashes: of the value's identifiers
    /// (`vctx`), of the secret sharing parameters (`sctx`), and of the dealing's public data (`dd`).
    pub record_hash: Hash,
}

/// The reason why a value cannot be encrypted and split into fragments.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DealError {
    /// The value is too long.
    #[error(transparent)]
    ValueTooLong(#[from] ValueTooLong),
    /// The content type is too long.
    #[error("the content type has {found} bytes, more than {CONTENT_TYPE_BYTES_MAX}")]
    ContentTypeTooLong {
        /// The content type's length in bytes.
        found: usize,
    },
    /// The sealing session, which holds the secrets for encrypting fragments to the nodes, belongs to another cluster.
    #[error("the sealing session belongs to another cluster")]
    SessionOfAnotherCluster,
    /// The sealing session, which holds the secrets for encrypting fragments to the nodes, was not created by the
    /// value's author.
    #[error("the sealing session belongs to another dealer")]
    SessionOfAnotherDealer,
    /// The sealing session, which holds the secrets for encrypting fragments to the nodes, belongs to another epoch or
    /// roster.
    #[error("the sealing session is of epoch {session}, the roster of epoch {roster}")]
    SessionOfAnotherEpoch {
        /// The epoch for which the writer's session with the nodes was created.
        session: u64,
        /// The epoch of the roster whose nodes are to receive the fragments.
        roster: u64,
    },
    /// The sealing session, which holds the secrets for encrypting fragments, is for other nodes than those that are to
    /// receive the fragments.
    #[error("the sealing session is for different nodes than those in the roster")]
    SessionOfOtherNodes,
    /// The encryption library failed.
    #[error(transparent)]
    Seal(#[from] SealError),
}

/// Encrypts `value` as one version of a secret, and splits its data key into one fragment for each node of `sharing`.
/// Each fragment is encrypted to its node with a secret from the sealing session `session`. `hedge` adds extra inputs
/// to the random values, as protection against a broken `rng`.
///
/// To retry a write, send the same bytes again. A second call creates a new write.
///
/// # Errors
/// [`DealError`].
pub fn deal(
    aead: &(impl Aead + ?Sized),
    rng: &mut (impl CryptoRng + ?Sized),
    hedge: &Hedge,
    write: &Write<'_>,
    value: &[u8],
    sharing: &Sharing,
    session: &SealingSession,
) -> Result<Dealt, DealError> {
    check_session(write, sharing, session)?;
    let content_type_len = write.content_type.len();
    if content_type_len > CONTENT_TYPE_BYTES_MAX {
        return Err(DealError::ContentTypeTooLong {
            found: content_type_len,
        });
    }
    let seed = hedge.value_seed(rng, value, write.tenant, write.secret, write.version);
    let binding = WriteBinding::new(write, sharing, seed.write_nonce());
    let randomness = DealingRandomness::from_seed(&seed, &binding, sharing);
    deal_with(
        aead,
        &binding,
        value,
        sharing,
        session.id(),
        session.shared_secrets(),
        &randomness,
    )
}

fn check_session(write: &Write<'_>, sharing: &Sharing, session: &SealingSession) -> Result<(), DealError> {
    let scope = session.scope();
    if scope.cluster != *write.cluster {
        return Err(DealError::SessionOfAnotherCluster);
    }
    if scope.dealer != *write.author {
        return Err(DealError::SessionOfAnotherDealer);
    }
    if scope.epoch != sharing.epoch() || scope.roster_hash != *sharing.roster_hash() {
        return Err(DealError::SessionOfAnotherEpoch {
            session: scope.epoch,
            roster: sharing.epoch(),
        });
    }
    if session.indices() != sharing.indices() {
        return Err(DealError::SessionOfOtherNodes);
    }
    Ok(())
}

/// The data to which a write is cryptographically bound: its nonce, the value's header, and the hashes of its
/// `ValueContext` and `SharingContext`.
pub(super) struct WriteBinding {
    write_nonce: [u8; 32],
    header: Vec<u8>,
    vctx: Hash,
    sctx: Hash,
}

impl WriteBinding {
    pub(super) fn new(write: &Write<'_>, sharing: &Sharing, write_nonce: [u8; 32]) -> Self {
        let &Write {
            cluster,
            tenant,
            secret,
            version,
            author,
            content_type,
        } = write;
        let vctx = ValueContext {
            cluster,
            tenant,
            secret,
            version,
            author,
            write_nonce: &write_nonce,
        }
        .hash();
        let sctx = SharingContext {
            vctx: &vctx,
            epoch: sharing.epoch(),
            roster_hash: sharing.roster_hash(),
            n: sharing.n(),
            t: sharing.t(),
            origin: Origin::Dealer(author),
        }
        .hash();
        Self {
            write_nonce,
            header: header(content_type),
            vctx,
            sctx,
        }
    }
}

/// The random values from which one dealing is computed.
pub(super) struct DealingRandomness {
    /// The polynomial f whose values are the nodes' Shamir shares. It has t coefficients, and the data key is derived
    /// from the first.
    pub(super) f: Polynomial,
    /// The random polynomial b, with t coefficients. It hides the secret polynomial f in the public proof that the key
    /// was split correctly.
    pub(super) b: Polynomial,
    /// The blinding value γ_i of each node, which hides the node's share in hashes of its fragment. The values of one
    /// write lie on one polynomial, so that t nodes can compute another node's value.
    pub(super) gamma: Vec<Secret<32>>,
}

impl DealingRandomness {
    fn from_seed(seed: &Seed, binding: &WriteBinding, sharing: &Sharing) -> Self {
        let vctx = &binding.vctx;
        let sctx = &binding.sctx;
        let header_hash = &sha256(&binding.header);
        let t = sharing.t();
        let secret = std::iter::once_with(|| seed.secret(vctx, header_hash));
        let f = secret.chain((1..t).map(|k| seed.coefficient(sctx, header_hash, k)));
        let b = (0..t).map(|k| seed.mask(sctx, header_hash, k));
        let g = (0..t).map(|k| seed.blinding(sctx, header_hash, k));
        let g = Polynomial::collect(usize::from(t), g);
        Self {
            f: Polynomial::collect(usize::from(t), f),
            b: Polynomial::collect(usize::from(t), b),
            gamma: sharing
                .indices()
                .iter()
                .map(|&index| Secret::fill(|gamma| *gamma = *scalar::to_bytes(&blinding(&g, index))))
                .collect(),
        }
    }
}

fn blinding(g: &Polynomial, index: u16) -> Zeroizing<Scalar> {
    let gamma = g.at(index);
    #[cfg(feature = "sabotage")]
    let gamma = match symbolon_sabotage::Bug::OldDealer.on() {
        // The inverted values lie on no polynomial of this degree.
        true => Zeroizing::new(gamma.invert().unwrap_or(Scalar::ONE)),
        false => gamma,
    };
    gamma
}

/// Encrypts `value` and deals its fragments with the given randomness. The test vectors check the output of this
/// function.
pub(super) fn deal_with(
    aead: &(impl Aead + ?Sized),
    binding: &WriteBinding,
    value: &[u8],
    sharing: &Sharing,
    session: &Hash,
    shared_secrets: &[Secret<32>],
    randomness: &DealingRandomness,
) -> Result<Dealt, DealError> {
    let WriteBinding {
        write_nonce,
        header,
        vctx,
        sctx,
    } = binding;

    let s = randomness.f.at(0);
    let keys = ValueKeys::derive(&s, vctx);
    let key_commitment = *keys.commitment.expose();
    let mut ciphertext = padme::pad(value, VALUE_BYTES_MAX)?.into_vec();
    aead.seal_in_place(&keys.encrypt, &NONCE_0, &value_aad(vctx, header), &mut ciphertext)?;

    let fragments: Vec<(u16, Fragment)> = sharing
        .indices()
        .iter()
        .zip(&randomness.gamma)
        .map(|(&index, gamma)| (index, Fragment::from_parts(&randomness.f.at(index), gamma)))
        .collect();
    let commit = |(index, fragment): &(u16, Fragment)| commitment(sctx, *index, fragment, &randomness.b.at(*index));
    let commitments: Vec<Hash> = fragments.iter().map(commit).collect();

    let d = scalar::challenge(sctx, &commitments);
    let masked = |(b_k, f_k): (&Scalar, &Scalar)| -> [u8; 32] { (*b_k + d * f_k).to_bytes().into() };
    let z: Vec<[u8; 32]> = randomness
        .b
        .coefficients()
        .iter()
        .zip(randomness.f.coefficients())
        .map(masked)
        .collect();

    let dd = dealing_digest(
        sctx,
        &key_commitment,
        &sha256(&ciphertext),
        &sha256(header),
        &commitments,
        &z,
    );
    let seal = |((index, fragment), shared_secret): (&(u16, Fragment), &Secret<32>)| {
        seal_fragment(aead, &fragment_key(shared_secret, session, &dd, *index), &dd, fragment)
    };
    let sealed = fragments
        .iter()
        .zip(shared_secrets)
        .map(seal)
        .collect::<Result<Vec<_>, _>>()?;

    Ok(Dealt {
        write_nonce: *write_nonce,
        header: header.clone(),
        ciphertext,
        key_commitment,
        commitments,
        z,
        sealed,
        record_hash: record_hash(vctx, sctx, &dd),
        vctx: *vctx,
        sctx: *sctx,
        dd,
    })
}
