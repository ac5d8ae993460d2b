//! Partial keys for unsealing: how a share holder computes its part for one node, and how the node combines such parts
//! into its key.

use hash2curve::ExpandMsgXmd;
use p256::{NistP256, ProjectivePoint, Scalar};
use rand_core::CryptoRng;
use sha2::Sha256;
use thiserror::Error;
use zeroize::Zeroizing;

use super::{Point, Proof, Share, challenge, encode_point, encode_proof, parse_point, parse_proof, random_scalar};
use crate::{Hash, Id, dealing::Lagrange, enc::enc, kdf::Prk, secret::Secret};

const POINT_LABEL: &[u8] = b"symbolon/v1/unseal";
const KEY_LABEL: &[u8] = b"symbolon/v1/unseal-key";
const PROOF_LABEL: &[u8] = b"symbolon/v1/unseal/part";
const DRAWN_LABEL: &[u8] = b"symbolon/v1/unseal/drawn";

/// A random curve point that a node generated for operators to unseal it with, followed by the proof that the node
/// knows its discrete logarithm.
pub type DrawnPoint = [u8; 97];

/// The curve point that operators multiply by their secret shares to unseal one node. It differs for each node, and
/// changes whenever the operators generate new shares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodePoint {
    pub(super) point: ProjectivePoint,
    info: Vec<u8>,
}

impl NodePoint {
    /// Derives the curve point that identifies a node for unsealing, by hashing the node's roster entry to the curve.
    /// `identity` is the hash of the node's identity key. `generation` rises each time the operators generate new
    /// unseal keys.
    #[must_use]
    pub fn new(cluster: &Id, node: u16, identity: &Hash, generation: u64) -> Self {
        #[cfg(feature = "sabotage")]
        let (node, identity) = match symbolon_sabotage::Bug::OnePointForAllNodes.on() {
            true => (0, &[0; 32]),
            false => (node, identity),
        };
        let node = node.to_be_bytes();
        let generation = generation.to_be_bytes();
        let hash_input = enc(&[cluster, &node, identity, &generation]);
        #[expect(
            clippy::expect_used,
            reason = "expand_message fails only for an empty label or more than 255 blocks"
        )]
        let point = hash2curve::hash_from_bytes::<NistP256, ExpandMsgXmd<Sha256>>(&[&hash_input], &[POINT_LABEL])
            .expect("96 bytes under a fixed label");
        Self {
            point,
            info: enc(&[cluster, &node, &generation]),
        }
    }

    /// Generates a new random point for this node, and derives the unseal key for that point from the operators' joint
    /// public key `public`, without their help. The operators can later reproduce that key by applying their shares to
    /// the new point. Returns `None` if `public` is not a valid point.
    #[must_use]
    pub fn draw(&self, rng: &mut (impl CryptoRng + ?Sized), public: &Point) -> Option<(DrawnPoint, Secret<32>)> {
        let (secret, nonce) = (random_scalar(rng), random_scalar(rng));
        let point = encode_point(&(ProjectivePoint::GENERATOR * *secret));
        let proof_challenge = self.drawn_point_challenge(&point, &encode_point(&(ProjectivePoint::GENERATOR * *nonce)));
        let mut drawn = [0; 97];
        let (point_bytes, proof_bytes) = drawn.split_at_mut(point.len());
        point_bytes.copy_from_slice(&point);
        proof_bytes.copy_from_slice(&encode_proof(&proof_challenge, &(*nonce + proof_challenge * *secret)));
        let shared_point = Zeroizing::new(encode_point(&(parse_point(public)? * *secret)));
        Some((drawn, self.derive_key(&shared_point)))
    }

    /// Parses a random point that this node generated with [`Self::draw`], and verifies the proof that the node knows
    /// its discrete logarithm. Returns `None` if the proof is invalid. Without the proof, a node could get operators to
    /// compute another node's unseal key.
    #[must_use]
    pub fn drawn(&self, drawn: &DrawnPoint) -> Option<Self> {
        let encoded = drawn.first_chunk()?;
        let (proof_challenge, response) = parse_proof(drawn.last_chunk()?)?;
        let point = parse_point(encoded)?;
        let nonce_point = encode_point(&(ProjectivePoint::GENERATOR * response - point * proof_challenge));
        let is_valid = self.drawn_point_challenge(encoded, &nonce_point) == proof_challenge;
        #[cfg(feature = "sabotage")]
        let is_valid = is_valid || symbolon_sabotage::Bug::DrawnUnproved.on();
        is_valid.then(|| Self {
            point,
            info: self.info.clone(),
        })
    }

    fn drawn_point_challenge(&self, point: &Point, nonce_point: &Point) -> Scalar {
        challenge(DRAWN_LABEL, &[&encode_point(&self.point), point, nonce_point])
    }

    fn derive_key(&self, shared_point: &Point) -> Secret<32> {
        Prk::extract(KEY_LABEL, &[shared_point]).expand(&[&self.info])
    }
}

/// One operator's contribution to one node's unseal key: the node's curve point times the operator's secret share, with
/// a proof that it was computed correctly. Only that node may see it.
pub struct Part {
    value: Zeroizing<Point>,
    proof: Proof,
}

/// An operator's contribution to a node's unseal key was not computed from that operator's share, or is for another
/// node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the part was not made of its holder's share for this node")]
pub struct WrongPart;

impl Share {
    /// Computes this operator's contribution to the unseal key of the node whose curve point is `node`.
    #[must_use]
    pub fn part(&self, rng: &mut (impl CryptoRng + ?Sized), node: &NodePoint) -> Part {
        let value = Zeroizing::new(encode_point(&(node.point * *self.scalar)));
        let public_share = encode_point(&(ProjectivePoint::GENERATOR * *self.scalar));
        let nonce = random_scalar(rng);
        let nonce_points = [ProjectivePoint::GENERATOR * *nonce, node.point * *nonce].map(|point| encode_point(&point));
        let proof_challenge = part_challenge(node, &public_share, &value, &nonce_points);
        Part {
            value,
            proof: encode_proof(&proof_challenge, &(*nonce + proof_challenge * *self.scalar)),
        }
    }
}

impl Part {
    /// Returns the bytes that an operator sends to the node to unseal it: the contribution's curve point, followed by
    /// its proof.
    #[must_use]
    pub fn to_bytes(&self) -> Secret<97> {
        Secret::fill(|bytes| {
            let (value, proof) = bytes.split_at_mut(33);
            value.copy_from_slice(self.value.as_slice());
            proof.copy_from_slice(&self.proof);
        })
    }

    /// Parses an operator's contribution to a node's unseal key. Verifies its proof that the operator with
    /// `public_share` computed it for this node.
    ///
    /// # Errors
    /// [`WrongPart`].
    pub fn check(bytes: &Secret<97>, node: &NodePoint, public_share: &Point) -> Result<Self, WrongPart> {
        let bytes = bytes.expose();
        let value = Zeroizing::new(*bytes.first_chunk::<33>().ok_or(WrongPart)?);
        let proof = *bytes.last_chunk::<64>().ok_or(WrongPart)?;
        let point = parse_point(&value).ok_or(WrongPart)?;
        let public = parse_point(public_share).ok_or(WrongPart)?;
        let (proof_challenge, response) = parse_proof(&proof).ok_or(WrongPart)?;
        let nonce_points = [
            ProjectivePoint::GENERATOR * response - public * proof_challenge,
            node.point * response - point * proof_challenge,
        ];
        let is_valid = part_challenge(
            node,
            public_share,
            &value,
            &nonce_points.map(|point| encode_point(&point)),
        ) == proof_challenge;
        #[cfg(feature = "sabotage")]
        let is_valid = is_valid || symbolon_sabotage::Bug::PartUnchecked.on();
        is_valid.then_some(Self { value, proof }).ok_or(WrongPart)
    }
}

impl std::fmt::Debug for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Part(..)")
    }
}

/// Combines the operators' contributions (`parts`) into the key that unseals one node, called Y in the specification.
/// There must be exactly as many verified contributions as are needed to unseal, each with its operator's index. The
/// indices must be distinct and ascending.
#[must_use]
pub fn combine(node: &NodePoint, parts: &[(u16, &Part)]) -> Secret<32> {
    let lagrange = Lagrange::new(parts.iter().map(|(place, _)| *place).collect());
    let values = parts.iter().filter_map(|(_, part)| parse_point(&part.value));
    let shared_point = Zeroizing::new(encode_point(&lagrange.combine_points(values)));
    node.derive_key(&shared_point)
}

fn part_challenge(
    node: &NodePoint,
    public_share: &Point,
    value: &Point,
    [generator_nonce_point, node_nonce_point]: &[Point; 2],
) -> Scalar {
    let node = encode_point(&node.point);
    challenge(
        PROOF_LABEL,
        &[&node, public_share, value, generator_nonce_point, node_nonce_point],
    )
}
