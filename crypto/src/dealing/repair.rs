//! Repairs a node's lost fragment (docs/specs/repair.md). The fragment is computed by t other nodes, the helpers, and
//! none of them sees it or another helper's fragment.
//!
//! Both halves of a fragment lie on polynomials of degree t−1, so the lost one is a sum of λ_j·(s_j, γ_j) over t helpers. Each
//! helper hides its term behind masks that it shares with each other helper, and that cancel in the sum.

use std::collections::BTreeMap;
use std::fmt;

use p256::Scalar;
use rand_core::CryptoRng;
use thiserror::Error;
use zeroize::Zeroizing;

use super::{Fragment, Lagrange, Sharing, lagrange::subsets, scalar};
use crate::{Hash, kdf::Prk, secret::Secret};

const KEY_LABEL: &[u8] = b"symbolon/v1/repair";
const MASK_LABEL: &[u8] = b"symbolon/v1/repair-mask";

/// One boot of a node that helps to repair another node's fragments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Helper {
    /// The index of the helping node.
    pub node: u16,
    /// The boot counter of this node, which helps to repair another node's fragments.
    pub boot: u64,
}

/// A session in which t nodes, the helpers, recompute the lost fragments of another node, the receiver. It has a random
/// id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Repair {
    session: Hash,
    receiver: u16,
    helpers: Vec<Helper>,
}

/// The reason why a set of nodes cannot repair a fragment together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadRepair {
    /// The list of nodes that help to repair a fragment has duplicates, or is not in ascending order of node index.
    #[error("the helpers are not in ascending order")]
    Order,
    /// The node to be repaired is itself among the helping nodes. A helper knows keys that mask the other helpers'
    /// contributions, and could remove those masks.
    #[error("node {0} cannot help to repair its own fragment")]
    HelpsItself(u16),
    /// The number of helping nodes is not the threshold t. With fewer, a helper's masked contribution would hide less
    /// than a fragment does.
    #[error("{found} helpers, not {needed}")]
    Count {
        /// The number of nodes that must help to repair a fragment, which is the threshold t.
        needed: u16,
        /// The number of nodes that were named to help with the fragment repair.
        found: usize,
    },
    /// The node holds no fragment of this dealing.
    #[error("node {0} holds no fragment of this dealing")]
    NoHolder(u16),
    /// The key that these two helping nodes share to mask their contributions is missing.
    #[error("the mask key between node {0} and node {1} is missing")]
    NoKey(u16, u16),
}

impl Repair {
    /// Creates a session in which the nodes `helpers` recompute the lost fragments of the node `receiver`. The receiver
    /// chooses the id `session` at random.
    ///
    /// # Errors
    /// [`BadRepair::Order`] or [`BadRepair::HelpsItself`].
    pub fn new(session: Hash, receiver: u16, helpers: Vec<Helper>) -> Result<Self, BadRepair> {
        if !helpers.is_sorted_by(|helper, next| helper.node < next.node) {
            return Err(BadRepair::Order);
        }
        let receiver_helps = helpers.iter().any(|helper| helper.node == receiver);
        #[cfg(feature = "sabotage")]
        let receiver_helps = receiver_helps && !symbolon_sabotage::Bug::ReceiverHelps.on();
        if receiver_helps {
            return Err(BadRepair::HelpsItself(receiver));
        }
        Ok(Self {
            session,
            receiver,
            helpers,
        })
    }

    /// Returns the id of this repair session. The node whose fragment is repaired chose it at random.
    #[must_use]
    pub fn session(&self) -> &Hash {
        &self.session
    }

    /// Returns the node whose fragments are repaired.
    #[must_use]
    pub fn receiver(&self) -> u16 {
        self.receiver
    }

    /// Returns the nodes that help to recompute the lost fragments, in ascending order of index.
    #[must_use]
    pub fn helpers(&self) -> &[Helper] {
        &self.helpers
    }

    /// Returns the boot counter of `node`, or `None` if it is not among the nodes that help with this repair of
    /// fragments.
    #[must_use]
    pub fn boot_of(&self, node: u16) -> Option<u64> {
        let participant = self.helpers.iter().find(|helper| helper.node == node);
        participant.map(|helper| helper.boot)
    }

    fn encoded_helpers(&self) -> Vec<u8> {
        let encoded = |helper: &Helper| [&helper.node.to_be_bytes()[..], &helper.boot.to_be_bytes()].concat();
        self.helpers.iter().flat_map(encoded).collect()
    }

    /// Prepares `node` to help another node recover its lost fragments, for all dealings with the parameters `sharing`.
    /// Each helper computes contributions that are masked, so that they do not reveal its own fragments.
    ///
    /// `point` returns the index at which a node holds its fragment: its own index, or that of the node whose seat it
    /// took. `keys` are the keys for the masks, one shared with each other helper.
    ///
    /// # Errors
    /// [`BadRepair`].
    pub fn helping(
        &self,
        sharing: &Sharing,
        point: impl Fn(u16) -> Option<u16>,
        node: u16,
        keys: &BTreeMap<u16, Secret<32>>,
    ) -> Result<Helping, BadRepair> {
        let (needed, found) = (sharing.t(), self.helpers.len());
        let has_enough_helpers = found == usize::from(needed);
        #[cfg(feature = "sabotage")]
        let has_enough_helpers = has_enough_helpers || symbolon_sabotage::Bug::FewHelpers.on();
        if !has_enough_helpers {
            return Err(BadRepair::Count { needed, found });
        }

        let holder_point = |node: u16| {
            let valid_point = point(node).filter(|point| sharing.place(*point).is_some());
            valid_point.ok_or(BadRepair::NoHolder(node))
        };
        let nodes: Vec<u16> = self.helpers.iter().map(|helper| helper.node).collect();
        let points = nodes.iter().map(|node| holder_point(*node)).collect::<Result<_, _>>()?;
        let weights = Lagrange::at(points, holder_point(self.receiver)?);
        let weight = weights
            .coefficient(holder_point(node)?)
            .ok_or(BadRepair::NoHolder(node))?;

        let others = nodes.into_iter().filter(|other| *other != node);
        let mask_keys = others.map(|other| {
            let key = keys.get(&other).ok_or(BadRepair::NoKey(node, other))?;
            Ok((other, Prk::from_key(key)))
        });
        Ok(Helping {
            node,
            weight,
            keys: mask_keys.collect::<Result<_, _>>()?,
        })
    }
}

/// The secret from which a node derives the keys that mask its contributions to a fragment repair. It shares one such
/// key with each helping node of higher index. The seed is kept only until the node restarts.
#[derive(Debug)]
pub struct MaskSeed(Secret<32>);

impl MaskSeed {
    /// Generates a random seed for the masks that hide a node's own fragments when it helps to repair another node's.
    #[must_use]
    pub fn random(rng: &mut (impl CryptoRng + ?Sized)) -> Self {
        Self(Secret::random(rng))
    }

    /// Wraps `bytes` as the seed from which a node derives the keys that mask its contributions to a fragment repair.
    #[must_use]
    pub fn new(bytes: Secret<32>) -> Self {
        Self(bytes)
    }

    /// Returns the masking key that this node shares with node `other`. Both nodes help to recompute a lost fragment in
    /// `repair`, and use the key to hide their contributions. Nobody else may learn the key.
    #[must_use]
    pub fn key(&self, repair: &Repair, other: u16) -> Secret<32> {
        #[cfg(feature = "sabotage")]
        let other = if symbolon_sabotage::Bug::OneMaskKey.on() {
            0
        } else {
            other
        };
        Prk::from_key(&self.0).expand_enc(&[
            KEY_LABEL,
            &repair.session,
            &repair.receiver.to_be_bytes(),
            &repair.encoded_helpers(),
            &other.to_be_bytes(),
        ])
    }
}

/// The state of a node that helps to repair another node's fragments: its Lagrange weight, and the keys that mask its
/// contributions. It serves any number of dealings with the same nodes and threshold.
pub struct Helping {
    node: u16,
    weight: Scalar,
    keys: Vec<(u16, Prk)>,
}

impl fmt::Debug for Helping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Helping")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl Helping {
    /// Computes this node's masked contribution to the repair of another node's lost fragment. `dd` is the hash of the
    /// dealing's public data, and `fragment` is this node's own fragment of that dealing.
    #[must_use]
    pub fn part(&self, dd: &Hash, fragment: &Fragment) -> RepairPart {
        let mut s = Zeroizing::new(self.weight * *fragment.scalar());
        let mut gamma = Zeroizing::new(self.weight * *fragment.blinding());
        for (other, key) in &self.keys {
            let low = self.node.min(*other);
            let high = self.node.max(*other);
            let mask: Secret<96> = key.expand_enc(&[MASK_LABEL, &low.to_be_bytes(), &high.to_be_bytes(), dd]);
            let scalar =
                |half: &[u8]| scalar::reduce_wide(&Secret::fill(|wide: &mut [u8; 48]| wide.copy_from_slice(half)));
            let (s_mask, gamma_mask) = mask.expose().split_at(48);
            let s_mask = scalar(s_mask);
            let gamma_mask = scalar(gamma_mask);
            if self.node == low {
                *s += *s_mask;
                *gamma += *gamma_mask;
            } else {
                *s -= *s_mask;
                *gamma -= *gamma_mask;
            }
        }
        RepairPart(Secret::fill(|bytes: &mut [u8; 64]| {
            let (s_bytes, gamma_bytes) = bytes.split_at_mut(32);
            s_bytes.copy_from_slice(scalar::to_bytes(&s).as_slice());
            gamma_bytes.copy_from_slice(scalar::to_bytes(&gamma).as_slice());
        }))
    }
}

/// One node's masked contribution to rebuilding another node's lost fragment. The sum of all t contributions is the
/// fragment, and fewer reveal nothing.
#[derive(Debug)]
pub struct RepairPart(Secret<64>);

impl RepairPart {
    /// Parses the masked contribution that another node sent to help recover a lost fragment. Returns `None` unless the
    /// bytes are two scalars below the group order q.
    #[must_use]
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        let part = Self(Secret::copy_from(bytes).ok()?);
        part.scalars().map(|_| ())?;
        Some(part)
    }

    /// Returns the bytes of this contribution, which only the node that is being repaired may see.
    #[must_use]
    pub fn expose(&self) -> &[u8; 64] {
        self.0.expose()
    }

    fn scalars(&self) -> Option<[Zeroizing<Scalar>; 2]> {
        let (s, gamma) = self.0.expose().split_at(32);
        let parse = |half: &[u8]| scalar::parse(half.try_into().ok()?).map(Zeroizing::new);
        Some([parse(s)?, parse(gamma)?])
    }

    /// Computes the repaired fragment by adding up the masked contributions of all helping nodes. The fragment's
    /// commitment shows whether the result is the fragment that was dealt.
    #[must_use]
    pub fn sum<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Fragment {
        let mut s = Zeroizing::new(Scalar::ZERO);
        let mut gamma = Zeroizing::new(Scalar::ZERO);
        for [s_term, gamma_term] in parts.into_iter().filter_map(Self::scalars) {
            *s += *s_term;
            *gamma += *gamma_term;
        }
        let gamma = Secret::fill(|bytes| *bytes = *scalar::to_bytes(&gamma));
        Fragment::from_parts(&s, &gamma)
    }
}

/// Returns every set of `threshold` nodes among `nodes` that could repair a fragment together. `nodes` must be in
/// ascending order.
#[must_use]
pub fn helper_sets(nodes: &[u16], threshold: u16) -> Vec<Vec<u16>> {
    subsets(nodes, usize::from(threshold))
}
