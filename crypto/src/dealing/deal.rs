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
    /// The cluster.
    pub cluster: &'a Id,
    /// The tenant.
    pub tenant: &'a Id,
    /// The secret.
    pub secret: &'a Id,
    /// The version that this write creates, from 1.
    pub version: u64,
    /// The principal that writes and deals.
    pub author: &'a Id,
    /// The content type, for readers of the value; public.
    pub content_type: &'a str,
}

/// The result of dealing one write, ready to be signed and sent. None of its fields is secret.
#[derive(Debug, Clone)]
pub struct Dealt {
    /// The write nonce, which becomes the command's nonce.
    pub write_nonce: [u8; 32],
    /// The value's header, which names its content type.
    pub header: Vec<u8>,
    /// The encrypted value, with its tag.
    pub ciphertext: Vec<u8>,
    /// The key commitment (KC).
    pub key_commitment: Hash,
    /// The commitments C_i, one per node in ascending index.
    pub commitments: Vec<Hash>,
    /// The coefficients of z, lowest first.
    pub z: Vec<[u8; 32]>,
    /// The sealed fragments, one per node in ascending index.
    pub sealed: Vec<SealedFragment>,
    /// The hash of the value context (vctx).
    pub vctx: Hash,
    /// The hash of the sharing context (sctx).
    pub sctx: Hash,
    /// The dealing digest (dd).
    pub dd: Hash,
    /// The record hash.
    pub record_hash: Hash,
}

/// The write cannot be dealt.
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
    /// The sealing session belongs to another cluster.
    #[error("the sealing session is of another cluster")]
    SessionOfAnotherCluster,
    /// The sealing session belongs to another dealer.
    #[error("the sealing session is of another dealer")]
    SessionOfAnotherDealer,
    /// The sealing session belongs to another epoch or roster.
    #[error("the sealing session is of epoch {session}, the roster of epoch {roster}")]
    SessionOfAnotherEpoch {
        /// The session's epoch.
        session: u64,
        /// The epoch of the sharing.
        roster: u64,
    },
    /// The sealing session is for other nodes than those of the sharing.
    #[error("the sealing session reaches other nodes than the roster names")]
    SessionOfOtherNodes,
    /// The encryption library failed.
    #[error(transparent)]
    Seal(#[from] SealError),
}

/// Deals one version of a secret: draws hedged randomness, encrypts `value`, splits its key, and seals the fragments to
/// the nodes of `sharing` under `session`.
///
/// To retry a write, send the same bytes again; a second call creates a new write.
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
    let binding = Binding::new(write, sharing, seed.write_nonce());
    let coins = Coins::from_seed(&seed, &binding, sharing);
    deal_with(aead, &binding, value, sharing, session.id(), session.shared(), &coins)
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

/// The contexts and the header to which a write is bound.
pub(super) struct Binding {
    write_nonce: [u8; 32],
    header: Vec<u8>,
    vctx: Hash,
    sctx: Hash,
}

impl Binding {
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

/// All randomness of a dealing.
pub(super) struct Coins {
    /// The polynomial f: t coefficients, the secret scalar first.
    pub(super) f: Polynomial,
    /// The masking polynomial b: t coefficients.
    pub(super) b: Polynomial,
    /// The blinding value γ_i of each node. The values of one write lie on one polynomial, so that t nodes can compute
    /// another node's value.
    pub(super) gamma: Vec<Secret<32>>,
}

impl Coins {
    fn from_seed(seed: &Seed, binding: &Binding, sharing: &Sharing) -> Self {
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

/// Deals with the given randomness. The test vectors fix its output.
pub(super) fn deal_with(
    aead: &(impl Aead + ?Sized),
    binding: &Binding,
    value: &[u8],
    sharing: &Sharing,
    session: &Hash,
    shared: &[Secret<32>],
    coins: &Coins,
) -> Result<Dealt, DealError> {
    let Binding {
        write_nonce,
        header,
        vctx,
        sctx,
    } = binding;

    let s = coins.f.at(0);
    let keys = ValueKeys::derive(&s, vctx);
    let key_commitment = *keys.commitment.expose();
    let mut ciphertext = padme::pad(value, VALUE_BYTES_MAX)?.into_vec();
    aead.seal_in_place(&keys.encrypt, &NONCE_0, &value_aad(vctx, header), &mut ciphertext)?;

    let fragments: Vec<(u16, Fragment)> = sharing
        .indices()
        .iter()
        .zip(&coins.gamma)
        .map(|(&index, gamma)| (index, Fragment::from_parts(&coins.f.at(index), gamma)))
        .collect();
    let commit = |(index, fragment): &(u16, Fragment)| commitment(sctx, *index, fragment, &coins.b.at(*index));
    let commitments: Vec<Hash> = fragments.iter().map(commit).collect();

    let d = scalar::challenge(sctx, &commitments);
    let masked = |(b_k, f_k): (&Scalar, &Scalar)| -> [u8; 32] { (*b_k + d * f_k).to_bytes().into() };
    let z: Vec<[u8; 32]> = coins
        .b
        .coefficients()
        .iter()
        .zip(coins.f.coefficients())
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
    let seal = |((index, fragment), shared): (&(u16, Fragment), &Secret<32>)| {
        seal_fragment(aead, &fragment_key(shared, session, &dd, *index), &dd, fragment)
    };
    let sealed = fragments.iter().zip(shared).map(seal).collect::<Result<Vec<_>, _>>()?;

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
