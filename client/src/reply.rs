//! Checks read replies: what a node signed for this client and this request (docs/specs/release.md).
//!
//! One RFC 9162 tree covers the replies of an audit group, and the node signs its root once. The client remembers
//! verified roots for each connection, so a group costs one signature check, however many of its replies arrive.

use crate::error::{Culprit, Error, Evidence, Misdeed, Who};
use crate::hello::Boot;
use crate::limits::GROUPS_KNOWN_MAX;
use crate::node::{Failure, NodeAnswer};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use symbolon_crypto::Hash;
use symbolon_crypto::dealing::Fragment;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::limits::PROOF_HASHES_MAX;
use symbolon_crypto::merkle::{inclusion_root, leaf_hash};
use symbolon_crypto::provider::{AwsLc, Verify};
use symbolon_crypto::sign::{BadSignature, P256Signature};
use symbolon_wire::command::{CommandError, fixed};
use symbolon_wire::statements::{ReplyLeaf, Signer};
use symbolon_wire::v1::response::Result as Answer;
use symbolon_wire::{Message, v1};

/// The interval between the indices of the replicated log at which clients compare the nodes' logs. A read reply
/// includes the log's running hash at a recent multiple of this number (docs/specs/release.md). This is unrelated to
/// the anchors of audit logs.
const ANCHOR_INTERVAL: u64 = 256;

/// A cache of the signatures of one boot that have already been verified. A node signs a group of read replies at once,
/// by signing the root of their Merkle tree, so one verification covers the whole group.
#[derive(Debug, Default)]
pub(crate) struct VerifiedGroupCache(Mutex<VecDeque<(Hash, P256Signature)>>);

impl VerifiedGroupCache {
    /// Verifies a node's signature over `root`, the Merkle root of a batch of replies, unless the cache shows that it
    /// is valid. The cache stays locked during the verification. Replies of one batch arrive together, so the later
    /// ones then save the 50 µs.
    fn check(&self, boot: &Boot, root: Hash, signature: P256Signature) -> Result<(), BadSignature> {
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.contains(&(root, signature)) {
            return Ok(());
        }
        AwsLc.p256(&boot.signing_key, &boot.signer.replies(&root), &signature)?;
        if cache.len() >= GROUPS_KNOWN_MAX {
            cache.pop_front();
        }
        cache.push_back((root, signature));
        Ok(())
    }
}

/// A read request as it was sent to one node, with the fingerprint of the client's key. The node's reply is verified
/// against both.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SentRequest<'a> {
    pub(crate) client_key: &'a Hash,
    pub(crate) request: &'a Bytes,
    pub(crate) request_hash: &'a Hash,
    pub(crate) min_index: u64,
}

/// A node's reply to a read, with a valid signature. Its fragment and encrypted value are not checked yet.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) node: u16,
    pub(crate) boot_counter: u64,
    pub(crate) record_hash: Hash,
    pub(crate) epoch: u64,
    pub(crate) version: u64,
    pub(crate) state_index: u64,
    pub(crate) record_index: u64,
    pub(crate) audit_index: u64,
    /// The hash of the audit entry in which the node logged this read, if the node signed that hash with its reply.
    pub(crate) audit_leaf: Option<Hash>,
    /// Two indices of the replicated log, each with the log's running hash there, for comparison between nodes. The
    /// first is where the secret's version was written, and the second is a recent multiple of [`ANCHOR_INTERVAL`].
    pub(crate) chain: [(u64, Hash); 2],
    pub(crate) fragment: Fragment,
    pub(crate) body: Option<v1::StoredVersion>,
    /// The reply as the node signed it, without the encrypted value.
    pub(crate) signed_reply: v1::ReadReply,
    pub(crate) request: Bytes,
    pub(crate) request_hash: Hash,
    pub(crate) client_key: Hash,
    /// The encoded statement that certifies the public keys of the boot that signed the reply.
    pub(crate) boot: Bytes,
}

impl Reply {
    /// Verifies the form and signature of a node's answer to a read, and converts it into a reply.
    pub(crate) fn verify(response: NodeAnswer, request: SentRequest<'_>) -> Result<Self, Failure> {
        let boot = &response.connection.boot;
        let node = boot.signer.node;
        let fault = |misdeed| Failure::AtFault(Error::at_fault(node, misdeed));
        let Answer::Read(mut reply) = response.answer else {
            return Err(fault(Misdeed::NotAnAnswer));
        };
        let body = reply.body.take();
        let released_fragment = response.fragment.ok_or_else(|| fault(Misdeed::ReplyForm))?;
        let fields = ReplyFields::parse(&reply).map_err(|_| fault(Misdeed::ReplyForm))?;
        let is_from_this_boot = reply.node == u32::from(node) && reply.boot_counter == boot.signer.boot_counter;
        // Any anchor is good enough for the comparison; it need not be the latest.
        let has_valid_indices = reply.record_index <= reply.state_index
            && reply.anchor_index <= reply.state_index
            && reply.anchor_index.is_multiple_of(ANCHOR_INTERVAL);
        if !is_from_this_boot || !has_valid_indices {
            return Err(fault(Misdeed::ReplyForm));
        }
        if sha256(released_fragment.expose()) != fields.fragment_hash {
            return Err(fault(Misdeed::FragmentHash));
        }
        let leaf = boot
            .signer
            .reply(&fields.leaf(&reply, request.client_key, request.request_hash));
        inclusion_root(&leaf_hash(&leaf), reply.group_index, reply.group_size, &fields.path)
            .ok()
            .and_then(|root| {
                #[cfg(feature = "sabotage")]
                if symbolon_sabotage::Bug::ReplyUnsigned.on() {
                    return Some(());
                }
                response
                    .connection
                    .verified_groups
                    .check(boot, root, fields.signature)
                    .ok()
            })
            .ok_or_else(|| fault(Misdeed::ReplySignature))?;
        let audit_leaf = receipted_leaf_hash(&boot.signer, request.request_hash, &reply, &fields)
            .map_err(|BadReceipt| fault(Misdeed::ReplySignature))?;
        let fragment = Fragment::from_slice(released_fragment.expose());
        let evidence = Evidence {
            reply: reply.encode_to_vec().into(),
            request: request.request.clone(),
            request_hash: *request.request_hash,
            client_key: *request.client_key,
        };
        let fault_with_evidence = |misdeed| {
            let culprit = Culprit {
                who: Who::Node(node),
                what: misdeed,
                evidence: vec![evidence.clone()],
            };
            Failure::AtFault(Error::new(symbolon_wire::Code::NodeAtFault, culprit.to_string()).culprit(culprit))
        };
        if reply.state_index < request.min_index {
            return Err(fault_with_evidence(Misdeed::StaleReply));
        }
        Ok(Self {
            node,
            boot_counter: reply.boot_counter,
            record_hash: fields.record_hash,
            epoch: reply.epoch,
            version: reply.version,
            state_index: reply.state_index,
            record_index: reply.record_index,
            audit_index: reply.audit_index,
            audit_leaf,
            chain: [
                (reply.record_index, fields.record_chain),
                (reply.anchor_index, fields.anchor_chain),
            ],
            // A node checks its fragment before it releases it, so an invalid scalar is the node's fault.
            fragment: fragment.map_err(|_| fault_with_evidence(Misdeed::WrongFragment))?,
            body,
            signed_reply: reply,
            request: request.request.clone(),
            request_hash: *request.request_hash,
            client_key: *request.client_key,
            boot: boot.statement.clone(),
        })
    }

    /// Returns the signed reply as evidence for third parties.
    pub(crate) fn evidence(&self) -> Evidence {
        Evidence {
            reply: self.encoded(),
            request: self.request.clone(),
            request_hash: self.request_hash,
            client_key: self.client_key,
        }
    }

    /// Returns the signed reply, encoded, without the encrypted value.
    pub(crate) fn encoded(&self) -> Bytes {
        self.signed_reply.encode_to_vec().into()
    }

    /// Returns a [`Culprit`] that blames the node for `misdeed`, with its signed reply as evidence.
    pub(crate) fn blame(&self, misdeed: Misdeed) -> Culprit {
        Culprit {
            who: Who::Node(self.node),
            what: misdeed,
            evidence: vec![self.evidence()],
        }
    }
}

/// The error for a read reply that names an audit entry which the node's signature does not cover. The node signs a
/// Merkle tree, in which the receipt for that entry must be the leaf next to the reply.
#[derive(Debug)]
pub(crate) struct BadReceipt;

/// Returns the hash of the audit entry that the node signed together with `reply`, or `None` if the reply names none.
///
/// A node signs a batch of replies as one Merkle tree. The receipt that names the audit entry must be the leaf next to
/// the reply. The caller must already have verified the reply's inclusion proof in that tree.
fn receipted_leaf_hash(
    signer: &Signer,
    request_hash: &Hash,
    reply: &v1::ReadReply,
    fields: &ReplyFields,
) -> Result<Option<Hash>, BadReceipt> {
    if reply.audit_leaf.is_empty() {
        return Ok(None);
    }
    let leaf = Hash::try_from(reply.audit_leaf.as_ref()).map_err(|_| BadReceipt)?;
    let receipt = leaf_hash(&signer.receipt(request_hash, reply.audit_index, &leaf));
    let is_neighbour = reply.group_index.is_multiple_of(2) && fields.path.first() == Some(&receipt);
    is_neighbour.then_some(Some(leaf)).ok_or(BadReceipt)
}

/// Verifies a read reply that was saved as a receipt. If `boot` signed it for this client and request, returns the
/// index and hash of the audit entry in which the node logged the read.
pub(crate) fn verify_saved_reply(
    boot: &Boot,
    reply: &v1::ReadReply,
    client_key: &Hash,
    request_hash: &Hash,
) -> Option<(u64, Hash)> {
    let fields = ReplyFields::parse(reply).ok()?;
    let leaf = boot.signer.reply(&fields.leaf(reply, client_key, request_hash));
    let root = inclusion_root(&leaf_hash(&leaf), reply.group_index, reply.group_size, &fields.path).ok()?;
    AwsLc
        .p256(&boot.signing_key, &boot.signer.replies(&root), &fields.signature)
        .ok()?;
    let leaf = receipted_leaf_hash(&boot.signer, request_hash, reply, &fields).ok()??;
    Some((reply.audit_index, leaf))
}

/// The hashes and the signature from a node's reply to a read, parsed into fixed-length types.
struct ReplyFields {
    record_hash: Hash,
    fragment_hash: Hash,
    record_chain: Hash,
    anchor_chain: Hash,
    signature: P256Signature,
    path: Vec<Hash>,
}

impl ReplyFields {
    fn leaf<'a>(&'a self, reply: &v1::ReadReply, client_key: &'a Hash, request_hash: &'a Hash) -> ReplyLeaf<'a> {
        ReplyLeaf {
            client_key,
            request_hash,
            record_hash: &self.record_hash,
            epoch: reply.epoch,
            fragment_hash: &self.fragment_hash,
            state_index: reply.state_index,
            record_index: reply.record_index,
            record_chain: &self.record_chain,
            anchor_index: reply.anchor_index,
            anchor_chain: &self.anchor_chain,
        }
    }

    fn parse(reply: &v1::ReadReply) -> Result<Self, CommandError> {
        if reply.group_path.len() > PROOF_HASHES_MAX {
            let found = reply.group_path.len();
            return Err(CommandError::FieldLength {
                field: "group_path",
                expected: PROOF_HASHES_MAX,
                found,
            });
        }
        Ok(Self {
            record_hash: fixed("record_hash", &reply.record_hash)?,
            fragment_hash: fixed("fragment_hash", &reply.fragment_hash)?,
            record_chain: fixed("record_chain", &reply.record_chain)?,
            anchor_chain: fixed("anchor_chain", &reply.anchor_chain)?,
            signature: fixed("group_signature", &reply.group_signature)?,
            path: reply
                .group_path
                .iter()
                .map(|hash| fixed("group_path", hash))
                .collect::<Result<_, _>>()?,
        })
    }
}

/// Returns the lowest index of the replicated log for which the two replies report different running hashes of the log.
fn first_contradiction(reply: &Reply, other: &Reply) -> Option<u64> {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::HistoriesNotCompared.on() {
        return None;
    }
    let differs = |(index, chain): &(u64, Hash)| {
        other
            .chain
            .iter()
            .any(|(other_index, value)| other_index == index && value != chain)
    };
    let differing = reply.chain.iter().filter(|entry| differs(entry));
    differing.map(|(index, _)| *index).min()
}

/// Finds two replies that report different running hashes of the replicated log at the same index. Returns that index
/// with both replies.
pub(crate) fn find_divergence(replies: &[Reply]) -> Option<(u64, &Reply, &Reply)> {
    replies.iter().enumerate().find_map(|(position, later)| {
        let earlier = replies.iter().take(position);
        earlier
            .filter_map(|reply| first_contradiction(reply, later).map(|index| (index, reply, later)))
            .next()
    })
}

/// Finds a reply whose hashes of the replicated log contradict those of at least `needed` other replies.
pub(crate) fn find_outvoted(replies: &[Reply], needed: usize) -> Option<&Reply> {
    let contradictions = |reply: &Reply| {
        replies
            .iter()
            .filter(|other| first_contradiction(reply, other).is_some())
            .count()
    };
    replies.iter().find(|reply| contradictions(reply) >= needed)
}
