//! Distributed key generation for unsealing. Each share holder deals a random secret to all holders, and nobody ever
//! knows the joint secret, which is their sum.

use p256::{ProjectivePoint, Scalar};
use rand_core::CryptoRng;
use thiserror::Error;
use zeroize::Zeroizing;

use super::{Point, Proof, challenge, encode_point, encode_proof, parse_point, parse_proof, random_scalar};
use crate::{
    Hash,
    dealing::scalar::{self, Polynomial},
    kdf::Prk,
    provider::{Aead, NONCE_0, SealError},
    secret::{Secret, SecretBytes},
    sign::{SigningKey, VerifyingKey},
};

const KNOWLEDGE_LABEL: &[u8] = b"symbolon/v1/unseal/knowledge";
const SEALED_LABEL: &[u8] = b"symbolon/v1/unseal/share";

/// One operator's contribution to generating the joint secret that unseals nodes. The operator splits a random secret
/// among all share holders, the operators who will be able to unseal. The contribution is public, because each holder's
/// value is encrypted to that holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dealing {
    /// The commitments to the secret polynomial that one operator contributes to the unseal keys. Each is a coefficient
    /// times the curve's generator. Their number equals the number of operators needed to unseal a node.
    pub commitments: Vec<Point>,
    /// The proof that the operator who made this dealing knows the constant term of its polynomial. Without it, an
    /// operator could choose that term to cancel those of the others.
    pub knowledge: Proof,
    /// For each operator who receives a share: an ephemeral public key, and the encrypted value of the polynomial at
    /// that operator's index.
    pub sealed: Vec<(Point, Vec<u8>)>,
}

/// The reason why an operator's contribution to generating the joint unseal secret is invalid. It must not be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadDealing {
    /// The number of commitments is not the threshold, or the number of encrypted shares is not the number of operators
    /// who hold shares.
    #[error("it has another size than this ceremony asks for")]
    Size,
    /// A commitment in an operator's contribution to the unseal keys is not a point of the elliptic curve.
    #[error("it holds something that is no point of the curve")]
    Point,
    /// The proof that the contributing operator knows the constant term of its polynomial is invalid.
    #[error("its dealer does not prove to know what was dealt")]
    Knowledge,
}

/// While generating the joint unseal secret, one operator sent a value that does not match that operator's own
/// commitments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("holder {dealer} dealt an invalid share to this holder")]
pub struct WrongShare {
    /// The position of the operator at fault among the share holders, counted from 1.
    pub dealer: u16,
}

impl Dealing {
    /// Creates one operator's contribution to the joint unseal secret: splits a new random secret so that any `needed`
    /// operators can use it.
    ///
    /// `holders` are the public keys of the operators who receive shares, in the order of their indices. `ceremony` is
    /// the hash of the parameters that they all agreed on, and `dealer` is the contributing operator's own index.
    ///
    /// # Errors
    /// [`SealError`] if the library fails.
    pub fn deal(
        rng: &mut (impl CryptoRng + ?Sized),
        aead: &(impl Aead + ?Sized),
        ceremony: &Hash,
        dealer: u16,
        needed: u16,
        holders: &[VerifyingKey],
    ) -> Result<Self, SealError> {
        let count = usize::from(needed);
        let polynomial = Polynomial::collect(count, (0..count).map(|_| random_scalar(rng)));
        let commitments: Vec<Point> = polynomial
            .coefficients()
            .iter()
            .map(|coefficient| encode_point(&(ProjectivePoint::GENERATOR * coefficient)))
            .collect();

        // Prove knowledge of the constant term.
        let nonce = random_scalar(rng);
        let nonce_point = encode_point(&(ProjectivePoint::GENERATOR * *nonce));
        let constant_term = polynomial.coefficients().first().copied().map(Zeroizing::new);
        let constant_term = constant_term.unwrap_or_default();
        let proof_challenge =
            knowledge_challenge(ceremony, dealer, commitments.first().unwrap_or(&[0; 33]), &nonce_point);

        // Encrypt each holder's share to that holder.
        let mut sealed = Vec::with_capacity(holders.len());
        for (holder_index, holder) in (1..).zip(holders) {
            let ephemeral = random_scalar(rng);
            let point = encode_point(&(ProjectivePoint::GENERATOR * *ephemeral));
            let shared = Zeroizing::new(holder_point(holder) * *ephemeral);
            let key = sealing_key(&shared, ceremony, (dealer, holder_index), &point);
            let mut value = scalar::to_bytes(&polynomial.at(holder_index)).to_vec();
            aead.seal_in_place(&key, &NONCE_0, ceremony, &mut value)?;
            sealed.push((point, value));
        }
        Ok(Self {
            commitments,
            knowledge: encode_proof(&proof_challenge, &(*nonce + proof_challenge * *constant_term)),
            sealed,
        })
    }

    /// Checks what anyone can verify about an operator's contribution to the joint unseal secret: its sizes, its
    /// commitments and its proof of knowledge.
    ///
    /// # Errors
    /// [`BadDealing`].
    pub fn check(&self, ceremony: &Hash, dealer: u16, needed: u16, holders: usize) -> Result<(), BadDealing> {
        if self.commitments.len() != usize::from(needed) || self.sealed.len() != holders {
            return Err(BadDealing::Size);
        }
        if self
            .commitments
            .iter()
            .any(|commitment| parse_point(commitment).is_none())
        {
            return Err(BadDealing::Point);
        }
        let first_commitment = self.commitments.first().ok_or(BadDealing::Size)?;
        let point = parse_point(first_commitment).ok_or(BadDealing::Point)?;
        let (proof_challenge, response) = parse_proof(&self.knowledge).ok_or(BadDealing::Knowledge)?;
        let nonce_point = encode_point(&(ProjectivePoint::GENERATOR * response - point * proof_challenge));
        let is_valid = knowledge_challenge(ceremony, dealer, first_commitment, &nonce_point) == proof_challenge;
        #[cfg(feature = "sabotage")]
        let is_valid = is_valid || symbolon_sabotage::Bug::KnowledgeUnproved.on();
        is_valid.then_some(()).ok_or(BadDealing::Knowledge)
    }

    /// Returns f(`place`) times the curve's generator, where f is this dealing's secret polynomial and `place` is the
    /// index of a receiving operator. It is computed from the public commitments alone.
    fn evaluate_commitments(&self, place: u16) -> Option<ProjectivePoint> {
        let x = Scalar::from(u64::from(place));
        self.commitments
            .iter()
            .rev()
            .try_fold(ProjectivePoint::IDENTITY, |sum, commitment| {
                Some(sum * x + parse_point(commitment)?)
            })
    }
}

/// Returns the public share of the operator with the index `place`: its share of the joint unseal secret, times the
/// generator.
#[must_use]
pub fn public_share(dealings: &[Dealing], place: u16) -> Option<Point> {
    let sum = dealings.iter().try_fold(ProjectivePoint::IDENTITY, |sum, dealing| {
        Some(sum + dealing.evaluate_commitments(place)?)
    })?;
    Some(encode_point(&sum))
}

/// Returns the operators' joint public key: the joint secret with which they unseal nodes, times the generator.
#[must_use]
pub fn public_key(dealings: &[Dealing]) -> Option<Point> {
    public_share(dealings, 0)
}

/// One operator's Shamir share of the joint secret u, with which operators unseal nodes.
pub struct Share {
    pub(super) place: u16,
    pub(super) scalar: Zeroizing<Scalar>,
}

impl Share {
    /// Computes an operator's share of the joint unseal secret. It decrypts the operator's value in each of `dealings`,
    /// checks it against that dealing's commitments, and adds the values up. `place` is the operator's index and `key`
    /// its private key.
    ///
    /// # Errors
    /// [`WrongShare`] names the dealer at fault.
    pub fn collect(
        aead: &(impl Aead + ?Sized),
        key: &SigningKey,
        ceremony: &Hash,
        place: u16,
        dealings: &[Dealing],
    ) -> Result<Self, WrongShare> {
        let mut sum = Zeroizing::new(Scalar::ZERO);
        for (dealer, dealing) in (1..).zip(dealings) {
            let value = open_dealt_value(aead, key, ceremony, (dealer, place), dealing);
            let value =
                value.filter(|value| dealing.evaluate_commitments(place) == Some(ProjectivePoint::GENERATOR * **value));
            *sum += *value.ok_or(WrongShare { dealer })?;
        }
        Ok(Self { place, scalar: sum })
    }

    /// Returns the share as 32 bytes, for the operator to keep on paper.
    #[must_use]
    pub fn to_bytes(&self) -> Secret<32> {
        Secret::fill(|bytes| bytes.copy_from_slice(scalar::to_bytes(&self.scalar).as_slice()))
    }

    /// Restores an operator's unseal share from `bytes`, and finds that operator's index. Returns `None` if `dealings`
    /// give this share to none of the `holders` operators.
    #[must_use]
    pub fn find(bytes: &Secret<32>, dealings: &[Dealing], holders: u16) -> Option<Self> {
        let scalar = Zeroizing::new(scalar::parse(bytes.expose())?);
        let public = encode_point(&(ProjectivePoint::GENERATOR * *scalar));
        let place = (1..=holders).find(|place| public_share(dealings, *place) == Some(public))?;
        Some(Self { place, scalar })
    }

    /// Returns the position of this share's operator among all operators who hold shares, counted from 1.
    #[must_use]
    pub fn place(&self) -> u16 {
        self.place
    }
}

impl std::fmt::Debug for Share {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Share({}, ..)", self.place)
    }
}

fn open_dealt_value(
    aead: &(impl Aead + ?Sized),
    key: &SigningKey,
    ceremony: &Hash,
    (dealer, place): (u16, u16),
    dealing: &Dealing,
) -> Option<Zeroizing<Scalar>> {
    let (point, sealed) = dealing.sealed.get(usize::from(place).checked_sub(1)?)?;
    let shared = Zeroizing::new(parse_point(point)? * *key.private_scalar());
    let key = sealing_key(&shared, ceremony, (dealer, place), point);
    let mut value = sealed.clone();
    let result = aead.open_in_place(&key, &NONCE_0, ceremony, &mut value);
    let value = SecretBytes::from_vec(value);
    result.ok()?;
    scalar::parse(Secret::copy_from(value.expose()).ok()?.expose()).map(Zeroizing::new)
}

fn holder_point(holder: &VerifyingKey) -> ProjectivePoint {
    ProjectivePoint::from(*holder.point().as_affine())
}

fn knowledge_challenge(ceremony: &Hash, dealer: u16, first_commitment: &Point, nonce_point: &Point) -> Scalar {
    challenge(
        KNOWLEDGE_LABEL,
        &[ceremony, &dealer.to_be_bytes(), first_commitment, nonce_point],
    )
}

/// Derives the key that encrypts one value in the joint generation of unseal keys. The operator with index `dealer`
/// sends that value to the operator with index `place`. The key encrypts nothing else, because the ephemeral key
/// `point` is generated for this value only.
fn sealing_key(shared: &ProjectivePoint, ceremony: &Hash, (dealer, place): (u16, u16), point: &Point) -> Secret<32> {
    let shared = Zeroizing::new(encode_point(shared));
    Prk::extract(SEALED_LABEL, &[&*shared]).expand_enc(&[ceremony, &dealer.to_be_bytes(), &place.to_be_bytes(), point])
}
