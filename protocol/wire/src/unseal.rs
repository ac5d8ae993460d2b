//! The keys with which operators unseal nodes, and the wire format of each operator's part of a node's key
//! (docs/specs/unseal.md).

use std::fmt;

use bytes::Bytes;
use prost::Message;
use rand_core::CryptoRng;
use symbolon_crypto::enc::enc;
use symbolon_crypto::provider::{Aead, Verify};
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::{P256Signature, SigningKey, VerifyingKey};
use symbolon_crypto::unseal::{BadDealing, Dealing, NodePoint, Point, Share, WrongShare, public_key, public_share};
use symbolon_crypto::{Hash, enc};
use zeroize::{Zeroize, ZeroizeOnDrop};

use crate::command::{CommandError, fixed};
use crate::frame::{FrameError, decode};
use crate::ids::ClusterId;
use crate::limits::{UNSEAL_BYTES_MAX, UNSEAL_HOLDERS_MAX};
use crate::roster::{Node, Operator, RosterError, parse_operators};
use crate::v1;

const TERMS_LABEL: &[u8] = b"symbolon/v1/unseal/terms";
const DEALING_LABEL: &[u8] = b"symbolon/v1/unseal/dealing";
const CHANNEL_LABEL: &[u8] = b"symbolon/v1/unseal/channel";

/// The TLS exporter label for channel binding, which ties an operator's unseal request to one connection. RFC 9266 has
/// the reasons.
pub const EXPORTER_LABEL: &[u8] = b"EXPORTER-symbolon-unseal";

/// The encoded size, in bytes, of one operator's contribution to unsealing a node (a "part").
const PART_BYTES: usize = 97;
/// Maximum size of an encoded request to unseal a node. The operator sends at most one contribution to the node's key
/// for each of the few sets of unseal keys that the node has.
pub const REQUEST_BYTES_MAX: usize = UNSEAL_BYTES_MAX + 4 + 8 * PART_BYTES;

/// The reason why a set of unseal keys is invalid. These are the keys that operators generate together, and use to
/// unseal nodes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadKeys {
    /// The unseal keys are malformed.
    #[error("the keys do not parse")]
    Form,
    /// A field of the keys has the wrong length.
    #[error(transparent)]
    Field(#[from] CommandError),
    /// The list of operators who hold a share of the unseal keys is invalid.
    #[error(transparent)]
    Holders(#[from] RosterError),
    /// Too many operators hold a share of the unseal keys, or the number of shares needed to unseal is zero or exceeds
    /// the number of those operators.
    #[error("{needed} of {holders} holders: at least 1 and at most all of 1 to {UNSEAL_HOLDERS_MAX} can be needed")]
    Counts {
        /// The number of operators needed to unseal a node.
        needed: u32,
        /// The number of operators who hold a share of the unseal keys.
        holders: usize,
    },
    /// An operator's contribution (dealing) to the joint generation of the unseal keys is invalid.
    #[error("what {holder} dealt is refused: {why}")]
    Dealing {
        /// The name of the operator whose contribution to the key generation is invalid.
        holder: String,
        /// The defect in the operator's contribution to the key generation.
        why: BadDealing,
    },
    /// A contribution to the generation of the unseal keys lacks a valid signature of the operator that it names as its
    /// author.
    #[error("what {holder} dealt is not signed by that key")]
    Signature {
        /// The name of the operator whose signature is missing or invalid.
        holder: String,
    },
}

/// A validated set of the keys with which operators unseal nodes. The operators generate them together in a ceremony,
/// and each gets a secret share. Some operators may not have contributed to the ceremony yet.
#[derive(Debug, Clone, PartialEq)]
pub struct Keys {
    message: v1::UnsealKeys,
    /// The hash that identifies the ceremony in which the operators generated these unseal keys.
    pub ceremony: Hash,
    /// The cluster whose nodes these keys unseal.
    pub cluster: ClusterId,
    /// The version number of the unseal keys, which increases each time that operators generate new ones.
    pub generation: u64,
    /// The number of operators who must use their share of these keys to unseal a node.
    pub needed: u16,
    /// The operators who hold a share of the unseal keys. An operator's position in this list, starting at 1, is called
    /// their place.
    pub holders: Vec<Operator>,
    /// The contributions that operators have made so far to generating the unseal keys. Each comes with its operator's
    /// position in `holders`, starting at 1.
    dealings: Vec<(u16, Dealing)>,
}

impl Keys {
    /// Starts a ceremony in which the operators in `holders` generate unseal keys together. Returns keys to which none
    /// of them has contributed yet.
    ///
    /// # Errors
    /// [`BadKeys::Counts`].
    pub fn propose(
        rng: &mut (impl CryptoRng + ?Sized),
        cluster: ClusterId,
        generation: u64,
        needed: u32,
        holders: &[Operator],
    ) -> Result<Self, BadKeys> {
        let mut nonce = [0; 32];
        rng.fill_bytes(&mut nonce);
        let terms = v1::UnsealTerms {
            cluster: Bytes::copy_from_slice(cluster.bytes()),
            generation,
            needed,
            holders: holders.iter().map(Operator::to_message).collect(),
            nonce: Bytes::copy_from_slice(&nonce),
        };
        Self::from_terms(terms.encode_to_vec().into())
    }

    fn from_terms(encoded: Bytes) -> Result<Self, BadKeys> {
        let terms = v1::UnsealTerms::decode(encoded.clone()).map_err(|_| BadKeys::Form)?;
        fixed::<32>("nonce", &terms.nonce)?;
        let holders = parse_operators(&terms.holders)?;
        let counts_error = BadKeys::Counts {
            needed: terms.needed,
            holders: holders.len(),
        };
        let needed = u16::try_from(terms.needed).map_err(|_| counts_error.clone())?;
        if needed == 0 || usize::from(needed) > holders.len() || holders.len() > UNSEAL_HOLDERS_MAX {
            return Err(counts_error);
        }
        Ok(Self {
            ceremony: enc::hash_enc(&[TERMS_LABEL, &encoded]),
            cluster: ClusterId(fixed("cluster", &terms.cluster)?),
            generation: terms.generation,
            needed,
            holders,
            message: v1::UnsealKeys {
                terms: encoded,
                dealings: Vec::new(),
            },
            dealings: Vec::new(),
        })
    }

    /// Parses a set of unseal keys. Verifies each operator's contribution to the key generation, and that operator's
    /// signature on it.
    ///
    /// # Errors
    /// [`BadKeys`], which names the defect.
    pub fn parse(message: &v1::UnsealKeys, verify: &(impl Verify + ?Sized)) -> Result<Self, BadKeys> {
        let mut keys = Self::from_terms(message.terms.clone())?;
        for signed_dealing in &message.dealings {
            let place = u16::try_from(signed_dealing.place).map_err(|_| BadKeys::Form)?;
            let previous_place = keys.dealings.last().map_or(0, |(previous_place, _)| *previous_place);
            let holder = keys
                .holder(place)
                .filter(|_| place > previous_place)
                .ok_or(BadKeys::Form)?;
            let name = holder.name.clone();
            let dealing = from_message(signed_dealing)?;
            let signed_bytes = dealing_bytes(&keys.ceremony, place, &dealing);
            if verify
                .p256(
                    &holder.key,
                    &signed_bytes,
                    &fixed("signature", &signed_dealing.signature)?,
                )
                .is_err()
            {
                return Err(BadKeys::Signature { holder: name });
            }
            dealing
                .check(&keys.ceremony, place, keys.needed, keys.holders.len())
                .map_err(|why| BadKeys::Dealing { holder: name, why })?;
            keys.dealings.push((place, dealing));
            keys.message.dealings.push(signed_dealing.clone());
        }
        Ok(keys)
    }

    /// Returns these keys as a protobuf message, to send to the other operators who take part in generating them.
    #[must_use]
    pub fn message(&self) -> &v1::UnsealKeys {
        &self.message
    }

    /// Returns the operator at position `place`, starting at 1, among those who hold a share of the unseal keys.
    #[must_use]
    pub fn holder(&self, place: u16) -> Option<&Operator> {
        self.holders.get(usize::from(place).checked_sub(1)?)
    }

    /// Returns an operator's position, starting at 1, in the list of those who hold a share of the unseal keys. `key`
    /// is the operator's public key.
    #[must_use]
    pub fn place(&self, key: &VerifyingKey) -> Option<u16> {
        let position = self.holders.iter().position(|holder| holder.key == *key)?;
        u16::try_from(position + 1).ok()
    }

    /// Returns the operators who have not yet contributed to generating the unseal keys. The keys cannot be used until
    /// all have.
    pub fn missing(&self) -> impl Iterator<Item = &Operator> {
        let has_dealt = |place: usize| self.dealings.iter().any(|(other, _)| usize::from(*other) == place);
        (1..)
            .zip(&self.holders)
            .filter(move |(place, _)| !has_dealt(*place))
            .map(|(_, holder)| holder)
    }

    /// Adds the signed contribution (dealing) of the operator who owns `key` to the generation of the unseal keys. It
    /// splits a random secret into one encrypted share for each participating operator. Does nothing if this operator
    /// has already contributed.
    ///
    /// # Errors
    /// [`BadKeys::Form`] if `key` belongs to no participating operator, or if the cryptographic library fails.
    pub fn deal(
        &mut self,
        rng: &mut (impl CryptoRng + ?Sized),
        aead: &(impl Aead + ?Sized),
        key: &SigningKey,
    ) -> Result<(), BadKeys> {
        let place = self.place(key.verifying_key()).ok_or(BadKeys::Form)?;
        let position = self.dealings.partition_point(|(other, _)| *other < place);
        if self.dealings.get(position).is_some_and(|(other, _)| *other == place) {
            return Ok(());
        }
        let holders: Vec<VerifyingKey> = self.holders.iter().map(|holder| holder.key.clone()).collect();
        let dealing =
            Dealing::deal(rng, aead, &self.ceremony, place, self.needed, &holders).map_err(|_| BadKeys::Form)?;
        let signature = key.sign(&dealing_bytes(&self.ceremony, place, &dealing));
        self.message
            .dealings
            .insert(position, to_message(place, &dealing, &signature));
        self.dealings.insert(position, (place, dealing));
        Ok(())
    }

    /// Returns every operator's contribution (dealing) to generating the unseal keys, or `None` if one is still
    /// missing.
    fn complete_dealings(&self) -> Option<Vec<Dealing>> {
        let is_complete = self.dealings.len() == self.holders.len();
        is_complete.then(|| self.dealings.iter().map(|(_, dealing)| dealing.clone()).collect())
    }

    /// Computes the secret share of the unseal keys for the operator who owns `key`. Returns `None` if that operator
    /// does not take part in generating the keys, or if a participant has not contributed yet.
    ///
    /// # Errors
    /// [`WrongShare`] names the dealer who cheated.
    pub fn share(&self, aead: &(impl Aead + ?Sized), key: &SigningKey) -> Result<Option<Share>, WrongShare> {
        match (self.place(key.verifying_key()), self.complete_dealings()) {
            (Some(place), Some(dealings)) => Share::collect(aead, key, &self.ceremony, place, &dealings).map(Some),
            _ => Ok(None),
        }
    }

    /// Restores an operator's secret share of the unseal keys from its stored `bytes`. Returns `None` if it does not
    /// belong to these keys.
    #[must_use]
    pub fn find_share(&self, bytes: &Secret<32>) -> Option<Share> {
        Share::find(
            bytes,
            &self.complete_dealings()?,
            u16::try_from(self.holders.len()).ok()?,
        )
    }

    /// Returns the public key for the secret share of the operator at position `place`, starting at 1. Returns `None`
    /// if there is no such operator, or if one has not yet contributed to generating the unseal keys.
    #[must_use]
    pub fn public_share(&self, place: u16) -> Option<Point> {
        self.holder(place)?;
        public_share(&self.complete_dealings()?, place)
    }

    /// Returns the joint public key of all operators' shares, or `None` until every operator has contributed to
    /// generating the unseal keys.
    #[must_use]
    pub fn public_key(&self) -> Option<Point> {
        public_key(&self.complete_dealings()?)
    }

    /// Returns the elliptic curve point that operators combine with their secret shares to unseal `node`. It is derived
    /// from the node's identity, the cluster and the version (generation) of these keys.
    #[must_use]
    pub fn point(&self, node: &Node) -> NodePoint {
        NodePoint::new(
            self.cluster.bytes(),
            node.index,
            &node.identity.fingerprint(),
            self.generation,
        )
    }
}

fn from_message(message: &v1::UnsealDealing) -> Result<Dealing, BadKeys> {
    let commitments = message.commitments.iter().map(|point| fixed("commitment", point));
    let sealed = message.sealed.iter().map(|sealed| {
        let value = fixed::<48>("sealed share", &sealed.sealed)?;
        Ok((fixed("point", &sealed.point)?, value.to_vec()))
    });
    Ok(Dealing {
        commitments: commitments.collect::<Result<_, _>>()?,
        knowledge: fixed("knowledge", &message.knowledge)?,
        sealed: sealed.collect::<Result<_, CommandError>>()?,
    })
}

fn to_message(place: u16, dealing: &Dealing, signature: &P256Signature) -> v1::UnsealDealing {
    let bytes = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    v1::UnsealDealing {
        place: place.into(),
        commitments: dealing.commitments.iter().map(|point| bytes(point)).collect(),
        knowledge: bytes(&dealing.knowledge),
        sealed: dealing
            .sealed
            .iter()
            .map(|(point, value)| v1::SealedShare {
                point: bytes(point),
                sealed: bytes(value),
            })
            .collect(),
        signature: bytes(signature),
    }
}

/// Returns the bytes that an operator signs for their contribution (dealing) to generating the unseal keys. `place` is
/// the operator's position among the participants.
fn dealing_bytes(ceremony: &Hash, place: u16, dealing: &Dealing) -> Vec<u8> {
    let sealed = dealing.sealed.iter().flat_map(|(point, value)| [&point[..], value]);
    enc(&[
        DEALING_LABEL,
        ceremony,
        &place.to_be_bytes(),
        dealing.commitments.as_flattened(),
        &dealing.knowledge,
        &enc(&sealed.collect::<Vec<_>>()),
    ])
}

/// Returns the bytes that a node's HSM token signs to prove to an operator that the node is at the other end of a
/// connection. `exported` is keying material from that connection's TLS session.
#[must_use]
pub fn channel_bytes(cluster: ClusterId, node: u16, nonce: &[u8], exported: &[u8; 32]) -> Vec<u8> {
    enc(&[CHANNEL_LABEL, cluster.bytes(), &node.to_be_bytes(), nonce, exported])
}

/// An encoded unseal request. It is wiped when dropped, because it may hold parts of a node's key.
#[derive(Zeroize, ZeroizeOnDrop)]
pub struct RequestFrame(Vec<u8>);

impl AsRef<[u8]> for RequestFrame {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for RequestFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RequestFrame(..)")
    }
}

/// Encodes an unseal request as `u32be(length) ‖ message ‖ parts`. `parts` are the operator's secret contributions to
/// the node's key, and must be in the same order as `message.parts`.
#[must_use]
pub fn encode_request(message: &v1::UnsealRequest, parts: &[Secret<PART_BYTES>]) -> RequestFrame {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(4 + length + parts.len() * PART_BYTES);
    frame.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    message.encode_raw(&mut frame);
    parts.iter().for_each(|part| frame.extend_from_slice(part.expose()));
    RequestFrame(frame)
}

/// Decodes an unseal request into its message and the operator's secret contributions to the node's key, and wipes the
/// caller's buffer. It reverses [`encode_request`].
///
/// # Errors
/// [`FrameError`].
pub fn decode_request(frame: Vec<u8>) -> Result<(v1::UnsealRequest, Vec<Secret<PART_BYTES>>), FrameError> {
    let frame = RequestFrame(frame);
    let (length, rest) = frame.0.split_first_chunk::<4>().ok_or(FrameError::NotProtobuf)?;
    let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_| FrameError::NotProtobuf)?;
    let (message, parts) = rest.split_at_checked(length).ok_or(FrameError::NotProtobuf)?;
    let message: v1::UnsealRequest = decode(Bytes::copy_from_slice(message), UNSEAL_BYTES_MAX)?;
    if parts.len() != message.parts.len() * PART_BYTES {
        return Err(FrameError::NotProtobuf);
    }
    let parts = parts
        .as_chunks::<PART_BYTES>()
        .0
        .iter()
        .map(|part| Secret::copy_from(part));
    let parts = parts.collect::<Result<_, _>>().map_err(|_| FrameError::NotProtobuf)?;
    Ok((message, parts))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::PrincipalId;
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;
    use symbolon_crypto::provider::Portable;

    fn operators(rng: &mut ChaCha20Rng, count: u8) -> (Vec<SigningKey>, Vec<Operator>) {
        (1..=count)
            .map(|id| {
                let key = SigningKey::generate(rng);
                let operator = Operator {
                    id: PrincipalId([id; 16]),
                    key: key.verifying_key().clone(),
                    name: format!("spiffe://acme/operator-{id}"),
                };
                (key, operator)
            })
            .unzip()
    }

    #[test]
    fn keys_are_whole_once_all_have_dealt_and_survive_the_wire() {
        let mut rng = ChaCha20Rng::seed_from_u64(1);
        let (signing_keys, holders) = operators(&mut rng, 3);
        let mut keys = Keys::propose(&mut rng, ClusterId([9; 16]), 1, 2, &holders).unwrap();
        for place in [2, 0, 1] {
            assert!(keys.share(&Portable, &signing_keys[0]).unwrap().is_none());
            keys.deal(&mut rng, &Portable, &signing_keys[place]).unwrap();
            // Dealing again changes nothing.
            let before = keys.clone();
            keys.deal(&mut rng, &Portable, &signing_keys[place]).unwrap();
            assert_eq!(keys, before);
            keys = Keys::parse(keys.message(), &Portable).unwrap();
            assert_eq!(keys, before);
        }
        assert_eq!(keys.missing().count(), 0);
        assert_eq!(keys.share(&Portable, &signing_keys[1]).unwrap().unwrap().place(), 2);
    }

    #[test]
    fn a_dealing_counts_only_with_its_dealer_s_signature() {
        let mut rng = ChaCha20Rng::seed_from_u64(2);
        let (signing_keys, holders) = operators(&mut rng, 2);
        let mut keys = Keys::propose(&mut rng, ClusterId([9; 16]), 1, 2, &holders).unwrap();
        keys.deal(&mut rng, &Portable, &signing_keys[0]).unwrap();
        let mut message = keys.message().clone();
        message.dealings[0].place = 2;
        let error = Keys::parse(&message, &Portable).unwrap_err();
        assert_eq!(
            error,
            BadKeys::Signature {
                holder: "spiffe://acme/operator-2".to_owned()
            }
        );
    }

    #[test]
    fn more_needed_than_there_are_is_refused() {
        let mut rng = ChaCha20Rng::seed_from_u64(3);
        let (_, holders) = operators(&mut rng, 2);
        for needed in [0, 3] {
            let error = Keys::propose(&mut rng, ClusterId([9; 16]), 1, needed, &holders).unwrap_err();
            assert_eq!(error, BadKeys::Counts { needed, holders: 2 });
        }
    }

    #[test]
    fn parts_follow_their_message() {
        let message = v1::UnsealRequest {
            parts: vec![v1::UnsealPart::default(); 2],
            ..v1::UnsealRequest::default()
        };
        let parts = [1, 2].map(|byte| Secret::fill(|bytes: &mut [u8; 97]| bytes.fill(byte)));
        let frame = encode_request(&message, &parts);
        let (decoded, decoded_parts) = decode_request(frame.as_ref().to_vec()).unwrap();
        assert_eq!(decoded, message);
        assert!(
            decoded_parts
                .iter()
                .zip(&parts)
                .all(|(decoded_part, part)| decoded_part.ct_eq(part))
        );
        let short = frame.as_ref()[..frame.as_ref().len() - 1].to_vec();
        assert_eq!(decode_request(short).unwrap_err(), FrameError::NotProtobuf);
    }
}
