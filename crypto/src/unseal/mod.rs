//! The operators' contribution to a node's key. It is derived from a joint secret u, of which each operator holds a
//! share and which nobody ever knows (docs/specs/unseal.md).
//!
//! Each holder deals a part of u to all holders ([`Dealing`]); the sum of the numbers that a holder receives is its
//! [`Share`]. Each node has its own point ([`NodePoint`]). A holder multiplies that point by its share and proves that
//! it did so ([`Part`]); from m such parts the node computes its key ([`combine`]). m−1 parts reveal nothing, and a
//! part for one node is useless for another.

mod dealing;
mod part;

pub use dealing::{BadDealing, Dealing, Share, WrongShare, public_key, public_share};
pub use part::{DrawnPoint, NodePoint, Part, WrongPart, combine};

use hash2curve::ExpandMsgXmd;
use p256::{
    AffinePoint, NistP256, ProjectivePoint, Scalar,
    elliptic_curve::{
        consts::U48,
        group::Group,
        sec1::{FromSec1Point, ToSec1Point},
    },
};
use sha2::Sha256;

use crate::{dealing::scalar, enc::enc, secret::Secret};

/// A compressed SEC1 point of P-256.
pub type Point = [u8; 33];

/// A zero-knowledge proof about discrete logarithms, encoded as challenge ‖ response.
pub type Proof = [u8; 64];

/// Encodes a curve point in compressed SEC1 form. The points in this module are at infinity only with a probability of
/// 2^-256.
fn encode_point(point: &ProjectivePoint) -> Point {
    let encoded = point.to_affine().to_sec1_point(true);
    let mut bytes = [0; 33];
    // The point at infinity has an encoding of one byte. It becomes all zeros here, which `parse_point` rejects.
    if encoded.as_bytes().len() == bytes.len() {
        bytes.copy_from_slice(encoded.as_bytes());
    }
    bytes
}

/// Parses a compressed curve point. Returns `None` if it is not on the curve, or is at infinity.
fn parse_point(bytes: &Point) -> Option<ProjectivePoint> {
    let encoded = p256::Sec1Point::from_bytes(bytes).ok()?;
    let point = Option::<AffinePoint>::from(AffinePoint::from_sec1_point(&encoded))?;
    let point = ProjectivePoint::from(point);
    (!bool::from(point.is_identity())).then_some(point)
}

/// Returns the challenge of a proof: a hash over all its public inputs.
fn challenge(label: &[u8], inputs: &[&[u8]]) -> Scalar {
    #[expect(
        clippy::expect_used,
        reason = "expand_message fails only for an empty label or more than 255 blocks"
    )]
    hash2curve::hash_to_scalar::<NistP256, ExpandMsgXmd<Sha256>, U48>(&[&enc(inputs)], &[label])
        .expect("48 bytes under a fixed label")
}

fn encode_proof(challenge: &Scalar, response: &Scalar) -> Proof {
    let mut proof = [0; 64];
    let (challenge_bytes, response_bytes) = proof.split_at_mut(32);
    challenge_bytes.copy_from_slice(scalar::to_bytes(challenge).as_slice());
    response_bytes.copy_from_slice(scalar::to_bytes(response).as_slice());
    proof
}

fn parse_proof(proof: &Proof) -> Option<(Scalar, Scalar)> {
    let challenge = scalar::parse(proof.first_chunk()?)?;
    Some((challenge, scalar::parse(proof.last_chunk()?)?))
}

/// Generates a random secret scalar, from enough bytes to be uniform.
fn random_scalar(rng: &mut (impl rand_core::CryptoRng + ?Sized)) -> zeroize::Zeroizing<Scalar> {
    scalar::reduce_wide(&Secret::random(rng))
}

#[cfg(test)]
mod tests;
