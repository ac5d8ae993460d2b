//! The roster: the signed list of the cluster's nodes and operators (docs/specs/roster.md).
//!
//! A [`Roster`] can only be obtained by verifying its form, its sizes, the order and regions of its nodes, and every
//! signature that a genesis roster needs.

use crate::command::{CommandError, fixed};
use crate::ids::{ClusterId, PrincipalId, TenantId};
use crate::limits::{OPERATORS_MAX, ROSTER_BYTES_MAX, TEXT_BYTES_MAX};
use crate::path::{BadPath, SpiffeId};
use crate::statements::{roster_hash, roster_signature};
use crate::v1;
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::Verify;
use symbolon_crypto::sealing::SealingPublicKey;
use symbolon_crypto::sign::VerifyingKey;

/// The size in bytes of a node's sealing key: the X-Wing (X25519 + ML-KEM-768) public key to which its fragments are
/// encrypted.
pub const SEALING_KEY_BYTES: usize = 1216;

/// The reason why a roster is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RosterError {
    /// The roster exceeds the size limit.
    #[error("the roster has {bytes} bytes; at most {ROSTER_BYTES_MAX} are allowed")]
    TooLarge {
        /// The roster's size in bytes.
        bytes: usize,
    },
    /// The roster is not protobuf, or is not in canonical form.
    #[error("the roster is cut short, not protobuf, or not in canonical form")]
    NotCanonical,
    /// The roster uses a protocol version or cryptographic suite that this build does not know.
    #[error(
        "the roster is of protocol {protocol}, suite {suite}; this build knows protocol {} and suite {}",
        crate::PROTOCOL,
        symbolon_crypto::limits::SUITE
    )]
    Unknown {
        /// The roster's protocol version.
        protocol: u32,
        /// The roster's cryptographic suite.
        suite: u32,
    },
    /// A field of the roster has the wrong length.
    #[error(transparent)]
    Field(#[from] CommandError),
    /// The key of an operator or node is not a valid P-256 key.
    #[error("the key of {whose} is not a P-256 key")]
    BadKey {
        /// The operator or node that the key belongs to.
        whose: String,
    },
    /// A node's sealing key, to which its fragments are encrypted, is not a valid X-Wing public key.
    #[error("the sealing key of node {node} is not an X-Wing public key")]
    BadSealingKey {
        /// The node's index.
        node: u16,
    },
    /// Two nodes have the same identity key, or the same key for encrypting their fragments (sealing key). This would
    /// give one party two fragments.
    #[error("node {node} has the identity or sealing key of another node")]
    SharedKey {
        /// The index of the second of the two nodes that have the same public key.
        node: u16,
    },
    /// The number of nodes is not 3, 5 or 7.
    #[error("the roster has {found} nodes; 3, 5 or 7 are possible")]
    BadSize {
        /// The number of nodes.
        found: usize,
    },
    /// The threshold is not the smallest majority of the n nodes, ⌊n/2⌋+1.
    #[error("the threshold is {found}; with these nodes it is {expected}")]
    BadThreshold {
        /// The invalid threshold t that the roster states.
        found: u32,
        /// The required threshold.
        expected: u16,
    },
    /// A node's index is out of range or out of order. Indices must be at least 1, and must ascend.
    #[error("node indices must ascend and start at 1 or above; {found} does not")]
    BadIndex {
        /// The invalid node index.
        found: u32,
    },
    /// The roster has no operators or too many, or lists one twice.
    #[error("the operators are absent, too many, or one stands twice")]
    BadOperators,
    /// An operator's name is not a valid SPIFFE ID.
    #[error("the operator's name '{name}' is not a SPIFFE ID: {reason}")]
    BadOperatorName {
        /// The operator's invalid name.
        name: String,
        /// The reason why the name is invalid.
        reason: BadPath,
    },
    /// A node has no region, so the placement of nodes across regions cannot be checked.
    #[error("node {node} has no region")]
    NoRegion {
        /// The node's index.
        node: u16,
    },
    /// A node's region or address exceeds the length limit.
    #[error("the {field} of node {node} has {bytes} bytes; at most {TEXT_BYTES_MAX} are allowed")]
    TextTooLong {
        /// The field's name: `region` or `address`.
        field: &'static str,
        /// The node's index.
        node: u16,
        /// The field's length in bytes.
        bytes: usize,
    },
    /// A required number of operator signatures is zero, or larger than the number of operators.
    #[error("{count} operator signatures are asked for; there are {operators} operators, and zero is no rule")]
    BadCount {
        /// The required number of signatures.
        count: u32,
        /// The number of operators in the roster.
        operators: usize,
    },
    /// A region has too many nodes: it would hold a threshold of fragments, or losing it would leave fewer than the
    /// threshold.
    #[error("region '{region}' holds {nodes} of {n} nodes: a region may hold at most {max}")]
    BadPlacement {
        /// The region that has too many nodes.
        region: String,
        /// The number of nodes in the region.
        nodes: usize,
        /// The total number of nodes.
        n: usize,
        /// The maximum number of nodes in one region.
        max: usize,
    },
    /// The roster is not a valid genesis roster.
    #[error("this is roster {version}; a cluster starts from roster 0 without a predecessor")]
    NotGenesis {
        /// The roster's version.
        version: u64,
    },
    /// The roster's hash differs from the genesis hash that the caller trusts (the pinned hash).
    #[error("the roster's hash is {found}, but {expected} is pinned")]
    WrongHash {
        /// The computed hash, in hex.
        found: String,
        /// The pinned hash, in hex.
        expected: String,
    },
    /// A signature is missing or wrong.
    #[error("the signature of {whose} is missing or wrong")]
    BadSignature {
        /// The operator or node whose signature is missing or wrong.
        whose: String,
    },
}

/// An operator, as listed in a roster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operator {
    /// The operator's principal id.
    pub id: PrincipalId,
    /// The operator's public key.
    pub key: VerifyingKey,
    /// The operator's name, a SPIFFE ID.
    pub name: String,
}

impl Operator {
    pub(crate) fn to_message(&self) -> v1::Operator {
        v1::Operator {
            id: Bytes::copy_from_slice(self.id.bytes()),
            key: Bytes::copy_from_slice(self.key.spki()),
            name: self.name.clone(),
        }
    }
}

/// A node, as listed in a roster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// The node's index in the roster, which also identifies it in Raft.
    pub index: u16,
    /// The node's region.
    pub region: String,
    /// The public identity key, whose private half is in the node's HSM token.
    pub identity: VerifyingKey,
    /// The node's X-Wing public key (1216 bytes), to which its fragments are encrypted in this epoch.
    pub sealing_key: Bytes,
    /// The network address to try first when connecting to the node.
    pub address: String,
}

impl Node {
    /// Returns the node's entry for a roster message.
    #[must_use]
    pub fn to_message(&self) -> v1::RosterNode {
        v1::RosterNode {
            index: self.index.into(),
            region: self.region.clone(),
            identity_key: Bytes::copy_from_slice(self.identity.spki()),
            sealing_key: self.sealing_key.clone(),
            address: self.address.clone(),
        }
    }
}

/// A verified roster.
#[derive(Debug, Clone)]
pub struct Roster {
    /// The encoded message, signatures included.
    pub encoded: Bytes,
    /// The hash of the roster's body, which its signatures cover.
    pub hash: Hash,
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The roster's version, which is also the number of its epoch.
    pub version: u64,
    /// The roster's creation time in ms, at which log time starts.
    pub created_ms: u64,
    /// The threshold t: the number of fragments that a read needs.
    pub threshold: u16,
    /// The cluster's operators.
    pub operators: Vec<Operator>,
    /// The number of signatures that a change of operators needs (m).
    pub operators_needed: u32,
    /// The number of signatures that a policy change needs.
    pub policy_signatures: u32,
    /// The number of operator signatures that are needed to register, change or remove a principal or an OIDC issuer.
    pub identity_signatures: u32,
    /// The id of the tenant that is created with the cluster.
    pub first_tenant: TenantId,
    /// The cluster's nodes, sorted by index.
    pub nodes: Vec<Node>,
}

impl Roster {
    /// Parses and verifies a genesis roster. All operators and every node must have signed it. If `pinned` is given,
    /// the roster must have that hash.
    pub fn genesis(encoded: Bytes, pinned: Option<&Hash>, verify: &dyn Verify) -> Result<Self, RosterError> {
        let (message, roster) = decode_genesis(encoded)?;
        if let Some(pinned) = pinned
            && *pinned != roster.hash
        {
            return Err(RosterError::WrongHash {
                found: hex::encode(roster.hash),
                expected: hex::encode(pinned),
            });
        }
        roster.verify_operator_signatures(&message, verify)?;
        roster.verify_node_signatures(&message, verify)?;
        Ok(roster)
    }

    fn parse_body(bytes: Bytes, encoded: Bytes) -> Result<Self, RosterError> {
        let body = v1::RosterBody::decode(bytes.clone()).map_err(|_| RosterError::NotCanonical)?;
        if body.encode_to_vec() != bytes {
            return Err(RosterError::NotCanonical);
        }
        if body.protocol != crate::PROTOCOL || body.suite != u32::from(symbolon_crypto::limits::SUITE) {
            return Err(RosterError::Unknown {
                protocol: body.protocol,
                suite: body.suite,
            });
        }
        if body.version == 0 && !(body.previous.is_empty() && body.operators_head.is_empty()) {
            return Err(RosterError::NotGenesis { version: body.version });
        }
        let nodes = parse_nodes(&body.nodes)?;
        let threshold = check_threshold_and_placement(&nodes, body.threshold)?;
        let operators = parse_operators(&body.operators)?;
        let counts = [body.operators_needed, body.policy_signatures, body.identity_signatures];
        check_signature_counts(counts, operators.len())?;
        Ok(Self {
            encoded,
            hash: roster_hash(&bytes),
            cluster: ClusterId(fixed("cluster", &body.cluster)?),
            version: body.version,
            created_ms: body.created_ms,
            threshold,
            operators,
            operators_needed: body.operators_needed,
            policy_signatures: body.policy_signatures,
            identity_signatures: body.identity_signatures,
            first_tenant: TenantId(fixed("first_tenant", &body.first_tenant)?),
            nodes,
        })
    }

    /// Validates an unsigned roster body, and returns its hash. `symbolon init` does this before it asks for
    /// signatures.
    pub fn check_body(bytes: Bytes) -> Result<Hash, RosterError> {
        Self::parse_body(bytes, Bytes::new()).map(|roster| roster.hash)
    }

    fn verify_operator_signatures(&self, message: &v1::Roster, verify: &dyn Verify) -> Result<(), RosterError> {
        let signed_bytes = roster_signature(&self.hash);
        for operator in &self.operators {
            let bad_signature = || RosterError::BadSignature {
                whose: operator.name.clone(),
            };
            let entry = message
                .operators
                .iter()
                .find(|entry| entry.operator == operator.id.0.as_slice())
                .ok_or_else(bad_signature)?;
            verify_signature(verify, &operator.key, &signed_bytes, &entry.signature).ok_or_else(bad_signature)?;
        }
        Ok(())
    }

    /// Verifies that every node of this roster has signed it.
    pub(crate) fn verify_node_signatures(&self, message: &v1::Roster, verify: &dyn Verify) -> Result<(), RosterError> {
        let signed_bytes = roster_signature(&self.hash);
        for node in &self.nodes {
            let bad_signature = || RosterError::BadSignature {
                whose: format!("node {}", node.index),
            };
            let entry = message
                .nodes
                .iter()
                .find(|entry| entry.node == u32::from(node.index))
                .ok_or_else(bad_signature)?;
            verify_signature(verify, &node.identity, &signed_bytes, &entry.signature).ok_or_else(bad_signature)?;
        }
        Ok(())
    }

    /// Returns the number of nodes.
    pub fn n(&self) -> u16 {
        // Checked to be 3, 5 or 7.
        self.nodes.len() as u16
    }

    /// Returns the node with this index.
    pub fn node(&self, index: u16) -> Option<&Node> {
        self.nodes.iter().find(|node| node.index == index)
    }

    /// Returns the zero-based position of a node in the roster, which is also the position of its fragment in a
    /// dealing.
    pub fn position(&self, index: u16) -> Option<usize> {
        self.nodes.iter().position(|node| node.index == index)
    }

    /// Returns the node indices, in ascending order.
    pub fn indices(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.index).collect()
    }
}

/// Decodes a roster without verifying its signatures. The size is checked before parsing.
pub(crate) fn decode(encoded: Bytes) -> Result<(v1::Roster, Roster), RosterError> {
    if encoded.len() > ROSTER_BYTES_MAX {
        return Err(RosterError::TooLarge { bytes: encoded.len() });
    }
    let message = v1::Roster::decode(encoded.clone()).map_err(|_| RosterError::NotCanonical)?;
    if message.encode_to_vec() != encoded {
        return Err(RosterError::NotCanonical);
    }
    let roster = Roster::parse_body(message.body.clone(), encoded)?;
    Ok((message, roster))
}

fn decode_genesis(encoded: Bytes) -> Result<(v1::Roster, Roster), RosterError> {
    let (message, roster) = decode(encoded)?;
    if roster.version != 0 {
        return Err(RosterError::NotGenesis {
            version: roster.version,
        });
    }
    Ok((message, roster))
}

/// A genesis roster that all operators have signed, but perhaps not yet all nodes. A node checks it before it signs.
#[derive(Debug, Clone)]
pub struct RosterDraft {
    roster: Roster,
    message: v1::Roster,
}

impl RosterDraft {
    /// Parses a draft of the genesis roster, and verifies the operators' signatures on it.
    pub fn parse(encoded: Bytes, verify: &dyn Verify) -> Result<Self, RosterError> {
        let (message, roster) = decode_genesis(encoded)?;
        roster.verify_operator_signatures(&message, verify)?;
        Ok(Self { roster, message })
    }

    /// Returns the hash of the body, which the signatures cover.
    pub fn hash(&self) -> Hash {
        self.roster.hash
    }

    /// Returns the node with this index.
    pub fn node(&self, index: u16) -> Option<&Node> {
        self.roster.node(index)
    }

    /// Returns the roster with a node's signature added, replacing any earlier signature of that node.
    pub fn with_node(mut self, signature: v1::NodeSignature) -> v1::Roster {
        self.message.nodes.retain(|other| other.node != signature.node);
        self.message.nodes.push(signature);
        self.message.nodes.sort_by_key(|entry| entry.node);
        self.message
    }
}

pub(crate) fn verify_signature(
    verify: &dyn Verify,
    key: &VerifyingKey,
    message: &[u8],
    signature: &[u8],
) -> Option<()> {
    verify.p256(key, message, signature.try_into().ok()?).ok()
}

/// Checks that each required number of signatures is at least 1 and at most the number of operators.
pub(crate) fn check_signature_counts(counts: [u32; 3], operators: usize) -> Result<(), RosterError> {
    let is_possible = |count: &u32| *count > 0 && usize::try_from(*count).is_ok_and(|count| count <= operators);
    match counts.into_iter().find(|count| !is_possible(count)) {
        Some(count) => Err(RosterError::BadCount { count, operators }),
        None => Ok(()),
    }
}

pub(crate) fn parse_operators(entries: &[v1::Operator]) -> Result<Vec<Operator>, RosterError> {
    if entries.is_empty() || entries.len() > OPERATORS_MAX {
        return Err(RosterError::BadOperators);
    }
    let mut operators: Vec<Operator> = Vec::with_capacity(entries.len());
    for entry in entries {
        let key = VerifyingKey::parse(&entry.key).map_err(|_| RosterError::BadKey {
            whose: entry.name.clone(),
        })?;
        let id = PrincipalId(fixed("operator", &entry.id)?);
        let is_duplicate = operators
            .iter()
            .any(|other| other.id == id || other.key == key || other.name == entry.name);
        if is_duplicate {
            return Err(RosterError::BadOperators);
        }
        SpiffeId::parse(&entry.name).map_err(|reason| RosterError::BadOperatorName {
            name: entry.name.clone(),
            reason,
        })?;
        operators.push(Operator {
            id,
            key,
            name: entry.name.clone(),
        });
    }
    Ok(operators)
}

fn parse_nodes(entries: &[v1::RosterNode]) -> Result<Vec<Node>, RosterError> {
    if !matches!(entries.len(), 3 | 5 | 7) {
        return Err(RosterError::BadSize { found: entries.len() });
    }
    let mut nodes: Vec<Node> = Vec::with_capacity(entries.len());
    for entry in entries {
        let index = u16::try_from(entry.index).map_err(|_| RosterError::BadIndex { found: entry.index })?;
        if index == 0 || nodes.last().is_some_and(|last| last.index >= index) {
            return Err(RosterError::BadIndex { found: entry.index });
        }
        let identity = VerifyingKey::parse(&entry.identity_key).map_err(|_| RosterError::BadKey {
            whose: format!("node {index}"),
        })?;
        fixed::<SEALING_KEY_BYTES>("sealing_key", &entry.sealing_key)?;
        SealingPublicKey::parse(&entry.sealing_key).map_err(|_| RosterError::BadSealingKey { node: index })?;
        let shares_key = |other: &Node| other.identity == identity || other.sealing_key == entry.sealing_key;
        if nodes.iter().any(shares_key) {
            return Err(RosterError::SharedKey { node: index });
        }
        if entry.region.is_empty() {
            return Err(RosterError::NoRegion { node: index });
        }
        for (field, text) in [("region", &entry.region), ("address", &entry.address)] {
            if text.len() > TEXT_BYTES_MAX {
                return Err(RosterError::TextTooLong {
                    field,
                    node: index,
                    bytes: text.len(),
                });
            }
        }
        nodes.push(Node {
            index,
            region: entry.region.clone(),
            identity,
            sealing_key: entry.sealing_key.clone(),
            address: entry.address.clone(),
        });
    }
    Ok(nodes)
}

/// Checks that the threshold t is the smallest majority of the nodes, that no region holds t fragments, and that losing
/// any region leaves at least t. Returns t.
fn check_threshold_and_placement(nodes: &[Node], threshold: u32) -> Result<u16, RosterError> {
    let n = nodes.len();
    let t = n / 2 + 1;
    let expected = t as u16;
    if threshold != u32::from(expected) {
        return Err(RosterError::BadThreshold {
            found: threshold,
            expected,
        });
    }
    let mut regions: BTreeMap<&str, usize> = BTreeMap::new();
    for node in nodes {
        *regions.entry(&node.region).or_default() += 1;
    }
    let max = (n - t).min(t - 1);
    for (region, count) in regions {
        if count > max {
            return Err(RosterError::BadPlacement {
                region: region.to_owned(),
                nodes: count,
                n,
                max,
            });
        }
    }
    Ok(expected)
}
