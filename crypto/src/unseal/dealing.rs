//! Distributed key generation, by which holders get their shares: each holder deals to all holders, and nobody ever
//! knows the whole secret number.

use p256::{ProjectivePoint, Scalar};
use rand_core::CryptoRng;
use thiserror::Error;
use zeroize::Zeroizing;

use super::{Point, Proof, challenge, draw, parse, parse_proof, proof, to_bytes};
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

/// One holder's dealing to all holders. It is public; the number for each holder is sealed to that holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dealing {
    /// The coefficients of the dealer's polynomial, times the generator. Their number is the number of parts needed.
    pub commitments: Vec<Point>,
    /// The proof that the dealer knows the first coefficient. Without it, a dealer could choose that coefficient to
    /// cancel those of others.
    pub knowledge: Proof,
    /// For each holder: a point, and the sealed value of the polynomial at the holder's place.
    pub sealed: Vec<(Point, Vec<u8>)>,
}

/// The dealing is invalid and must not be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadDealing {
    /// The number of commitments or of sealed shares is wrong for this ceremony.
    #[error("it has another size than this ceremony asks for")]
    Size,
    /// A commitment is not a point of the curve.
    #[error("it holds something that is no point of the curve")]
    Point,
    /// The proof of knowledge fails.
    #[error("its dealer does not prove to know what was dealt")]
    Knowledge,
}

/// A dealer gave this holder a number that does not match the dealer's commitments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("holder {dealer} dealt a wrong number to this one")]
pub struct WrongShare {
    /// The dealer's position among the holders, from 1.
    pub dealer: u16,
}

impl Dealing {
    /// Deals to `holders`, in the order of their places, so that any `needed` of them suffice. `ceremony` is the hash
    /// of the parameters that all holders agreed on, `dealer` the dealer's own place.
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
        let polynomial = Polynomial::collect(count, (0..count).map(|_| draw(rng)));
        let commitments: Vec<Point> = polynomial
            .coefficients()
            .iter()
            .map(|coefficient| to_bytes(&(ProjectivePoint::GENERATOR * coefficient)))
            .collect();
        let nonce = draw(rng);
        let nonce_point = to_bytes(&(ProjectivePoint::GENERATOR * *nonce));
        let first = polynomial.coefficients().first().copied().map(Zeroizing::new);
        let first = first.unwrap_or_default();
        let proof_challenge =
            knowledge_challenge(ceremony, dealer, commitments.first().unwrap_or(&[0; 33]), &nonce_point);
        let mut sealed = Vec::with_capacity(holders.len());
        for (place, holder) in (1..).zip(holders) {
            let ephemeral = draw(rng);
            let point = to_bytes(&(ProjectivePoint::GENERATOR * *ephemeral));
            let shared = Zeroizing::new(holder_point(holder) * *ephemeral);
            let key = sealing_key(&shared, ceremony, (dealer, place), &point);
            let mut value = scalar::to_bytes(&polynomial.at(place)).to_vec();
            aead.seal_in_place(&key, &NONCE_0, ceremony, &mut value)?;
            sealed.push((point, value));
        }
        Ok(Self {
            commitments,
            knowledge: proof(&proof_challenge, &(*nonce + proof_challenge * *first)),
            sealed,
        })
    }

    /// Checks the public parts of the dealing.
    ///
    /// # Errors
    /// [`BadDealing`].
    pub fn check(&self, ceremony: &Hash, dealer: u16, needed: u16, holders: usize) -> Result<(), BadDealing> {
        if self.commitments.len() != usize::from(needed) || self.sealed.len() != holders {
            return Err(BadDealing::Size);
        }
        if self.commitments.iter().any(|commitment| parse(commitment).is_none()) {
            return Err(BadDealing::Point);
        }
        let first = self.commitments.first().ok_or(BadDealing::Size)?;
        let point = parse(first).ok_or(BadDealing::Point)?;
        let (proof_challenge, response) = parse_proof(&self.knowledge).ok_or(BadDealing::Knowledge)?;
        let nonce_point = to_bytes(&(ProjectivePoint::GENERATOR * response - point * proof_challenge));
        let is_valid = knowledge_challenge(ceremony, dealer, first, &nonce_point) == proof_challenge;
        #[cfg(feature = "sabotage")]
        let is_valid = is_valid || symbolon_sabotage::Bug::KnowledgeUnproved.on();
        is_valid.then_some(()).ok_or(BadDealing::Knowledge)
    }

    /// Returns the polynomial's value at `place`, times the generator.
    fn at(&self, place: u16) -> Option<ProjectivePoint> {
        let x = Scalar::from(u64::from(place));
        self.commitments
            .iter()
            .rev()
            .try_fold(ProjectivePoint::IDENTITY, |sum, commitment| {
                Some(sum * x + parse(commitment)?)
            })
    }
}

/// Returns the public share of a holder: the secret share times the generator.
#[must_use]
pub fn public_share(dealings: &[Dealing], place: u16) -> Option<Point> {
    let sum = dealings
        .iter()
        .try_fold(ProjectivePoint::IDENTITY, |sum, dealing| Some(sum + dealing.at(place)?))?;
    Some(to_bytes(&sum))
}

/// Returns the holders' public key: u times the generator.
#[must_use]
pub fn public_key(dealings: &[Dealing]) -> Option<Point> {
    public_share(dealings, 0)
}

/// One holder's share of u, the number that all holders share.
pub struct Share {
    pub(super) place: u16,
    pub(super) scalar: Zeroizing<Scalar>,
}

impl Share {
    /// Opens the numbers that all dealers sealed to the holder at `place`, whose key is `key`, and checks them against
    /// the dealers' commitments.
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
            let value = value.filter(|value| dealing.at(place) == Some(ProjectivePoint::GENERATOR * **value));
            *sum += *value.ok_or(WrongShare { dealer })?;
        }
        Ok(Self { place, scalar: sum })
    }

    /// Returns the share as 32 bytes, for its holder to keep on paper.
    #[must_use]
    pub fn to_bytes(&self) -> Secret<32> {
        Secret::fill(|bytes| bytes.copy_from_slice(scalar::to_bytes(&self.scalar).as_slice()))
    }

    /// Restores a share from `bytes`. `None` if it does not belong to any holder of these dealings.
    #[must_use]
    pub fn find(bytes: &Secret<32>, dealings: &[Dealing], holders: u16) -> Option<Self> {
        let scalar = Zeroizing::new(scalar::parse(bytes.expose())?);
        let public = to_bytes(&(ProjectivePoint::GENERATOR * *scalar));
        let place = (1..=holders).find(|place| public_share(dealings, *place) == Some(public))?;
        Some(Self { place, scalar })
    }

    /// Returns the holder's position among the holders, from 1.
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
    let shared = Zeroizing::new(parse(point)? * *key.private_scalar());
    let key = sealing_key(&shared, ceremony, (dealer, place), point);
    let mut value = sealed.clone();
    let opened = aead.open_in_place(&key, &NONCE_0, ceremony, &mut value);
    let value = SecretBytes::from_vec(value);
    opened.ok()?;
    scalar::parse(Secret::copy_from(value.expose()).ok()?.expose()).map(Zeroizing::new)
}

fn holder_point(holder: &VerifyingKey) -> ProjectivePoint {
    ProjectivePoint::from(*holder.point().as_affine())
}

fn knowledge_challenge(ceremony: &Hash, dealer: u16, first: &Point, nonce_point: &Point) -> Scalar {
    challenge(KNOWLEDGE_LABEL, &[ceremony, &dealer.to_be_bytes(), first, nonce_point])
}

/// Returns the key that seals one number. It encrypts nothing else, as `point` is drawn for this number only.
fn sealing_key(shared: &ProjectivePoint, ceremony: &Hash, (dealer, place): (u16, u16), point: &Point) -> Secret<32> {
    let shared = Zeroizing::new(to_bytes(shared));
    Prk::extract(SEALED_LABEL, &[&*shared]).expand_enc(&[ceremony, &dealer.to_be_bytes(), &place.to_be_bytes(), point])
}
