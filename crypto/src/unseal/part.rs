//! The part that a holder sends to one node, and how the node combines such parts into its key.

use hash2curve::ExpandMsgXmd;
use p256::{NistP256, ProjectivePoint, Scalar};
use rand_core::CryptoRng;
use sha2::Sha256;
use thiserror::Error;
use zeroize::Zeroizing;

use super::{Point, Proof, Share, challenge, draw, parse, parse_proof, proof, to_bytes};
use crate::{Hash, Id, dealing::Lagrange, enc::enc, kdf::Prk, secret::Secret};

const POINT_LABEL: &[u8] = b"symbolon/v1/unseal";
const KEY_LABEL: &[u8] = b"symbolon/v1/unseal-key";
const PROOF_LABEL: &[u8] = b"symbolon/v1/unseal/part";
const DRAWN_LABEL: &[u8] = b"symbolon/v1/unseal/drawn";

/// A random point that a node chose, with the proof that the node knows its discrete logarithm.
pub type DrawnPoint = [u8; 97];

/// One node's own point, for one generation of the operators' keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodePoint {
    pub(super) point: ProjectivePoint,
    info: Vec<u8>,
}

impl NodePoint {
    /// Computes the point from the node's entry in the signed roster; `identity` is the hash of the node's identity
    /// key.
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

    /// Draws another random point for the same node, and computes its key immediately from the holders' public key. The
    /// holders' parts for the drawn point later yield the same key. Returns `None` if `public` is not a valid point.
    #[must_use]
    pub fn draw(&self, rng: &mut (impl CryptoRng + ?Sized), public: &Point) -> Option<(DrawnPoint, Secret<32>)> {
        let (secret, nonce) = (draw(rng), draw(rng));
        let point = to_bytes(&(ProjectivePoint::GENERATOR * *secret));
        let proof_challenge = self.drawn_point_challenge(&point, &to_bytes(&(ProjectivePoint::GENERATOR * *nonce)));
        let mut drawn = [0; 97];
        let (first, last) = drawn.split_at_mut(point.len());
        first.copy_from_slice(&point);
        last.copy_from_slice(&proof(&proof_challenge, &(*nonce + proof_challenge * *secret)));
        let shared_point = Zeroizing::new(to_bytes(&(parse(public)? * *secret)));
        Some((drawn, self.key(&shared_point)))
    }

    /// Parses and verifies a point that this node drew. Without the proof that the node knows its logarithm, a node
    /// could ask for parts of another node's key. Returns `None` if the proof is invalid.
    #[must_use]
    pub fn drawn(&self, drawn: &DrawnPoint) -> Option<Self> {
        let encoded = drawn.first_chunk()?;
        let (proof_challenge, response) = parse_proof(drawn.last_chunk()?)?;
        let point = parse(encoded)?;
        let nonce_point = to_bytes(&(ProjectivePoint::GENERATOR * response - point * proof_challenge));
        let is_valid = self.drawn_point_challenge(encoded, &nonce_point) == proof_challenge;
        #[cfg(feature = "sabotage")]
        let is_valid = is_valid || symbolon_sabotage::Bug::DrawnUnproved.on();
        is_valid.then(|| Self {
            point,
            info: self.info.clone(),
        })
    }

    fn drawn_point_challenge(&self, point: &Point, nonce_point: &Point) -> Scalar {
        challenge(DRAWN_LABEL, &[&to_bytes(&self.point), point, nonce_point])
    }

    fn key(&self, shared_point: &Point) -> Secret<32> {
        Prk::extract(KEY_LABEL, &[shared_point]).expand(&[&self.info])
    }
}

/// A holder's part of one node's key, with a proof that it was computed from the holder's share. Only that node may see
/// it.
pub struct Part {
    value: Zeroizing<Point>,
    proof: Proof,
}

/// The part does not match its holder's share, or is for another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the part was not made of its holder's share for this node")]
pub struct WrongPart;

impl Share {
    /// Returns this holder's part of the key of the node with the point `node`.
    #[must_use]
    pub fn part(&self, rng: &mut (impl CryptoRng + ?Sized), node: &NodePoint) -> Part {
        let value = Zeroizing::new(to_bytes(&(node.point * *self.scalar)));
        let public_share = to_bytes(&(ProjectivePoint::GENERATOR * *self.scalar));
        let nonce = draw(rng);
        let nonce_points = [ProjectivePoint::GENERATOR * *nonce, node.point * *nonce].map(|point| to_bytes(&point));
        let proof_challenge = part_challenge(node, &public_share, &value, &nonce_points);
        Part {
            value,
            proof: proof(&proof_challenge, &(*nonce + proof_challenge * *self.scalar)),
        }
    }
}

impl Part {
    /// Returns the bytes that are sent to the node: value ‖ proof.
    #[must_use]
    pub fn to_bytes(&self) -> Secret<97> {
        Secret::fill(|bytes| {
            let (value, proof) = bytes.split_at_mut(33);
            value.copy_from_slice(self.value.as_slice());
            proof.copy_from_slice(&self.proof);
        })
    }

    /// Reads the bytes of a part and checks that the holder of the public share `public_share` made it for this node.
    ///
    /// # Errors
    /// [`WrongPart`].
    pub fn check(bytes: &Secret<97>, node: &NodePoint, public_share: &Point) -> Result<Self, WrongPart> {
        let bytes = bytes.expose();
        let value = Zeroizing::new(*bytes.first_chunk::<33>().ok_or(WrongPart)?);
        let proof = *bytes.last_chunk::<64>().ok_or(WrongPart)?;
        let point = parse(&value).ok_or(WrongPart)?;
        let public = parse(public_share).ok_or(WrongPart)?;
        let (proof_challenge, response) = parse_proof(&proof).ok_or(WrongPart)?;
        let nonce_points = [
            ProjectivePoint::GENERATOR * response - public * proof_challenge,
            node.point * response - point * proof_challenge,
        ];
        let is_valid =
            part_challenge(node, public_share, &value, &nonce_points.map(|point| to_bytes(&point))) == proof_challenge;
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

/// Computes the operators' part of a node's key (Y), from exactly the needed number of checked parts. Each comes with
/// its holder's place; places are ascending and distinct.
#[must_use]
pub fn combine(node: &NodePoint, parts: &[(u16, &Part)]) -> Secret<32> {
    let lagrange = Lagrange::new(parts.iter().map(|(place, _)| *place).collect());
    let values = parts.iter().filter_map(|(_, part)| parse(&part.value));
    let shared_point = Zeroizing::new(to_bytes(&lagrange.combine_points(values)));
    node.key(&shared_point)
}

fn part_challenge(
    node: &NodePoint,
    public_share: &Point,
    value: &Point,
    [of_generator, of_node]: &[Point; 2],
) -> Scalar {
    let node = to_bytes(&node.point);
    challenge(PROOF_LABEL, &[&node, public_share, value, of_generator, of_node])
}
