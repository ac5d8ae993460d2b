//! Replies are signed once per audit group: one RFC 9162 tree over the group's reply leaves, one signature over its
//! root, and a path for each reply. So each group costs a signature, not each read.
//!
//! Next to each reply's leaf is the leaf of its receipt, which says where the decision is in the node's audit log. It
//! costs no signature of its own, and a client that checks only the reply can ignore it.

use crate::gate::{Receipt, Refusal};
use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_crypto::merkle::{Tree, leaf_hash};
use symbolon_state::records::VersionRecord;
use symbolon_wire::statements::{ReplyLeaf, Signer};
use symbolon_wire::v1;

/// Converts a refusal into the error that the client sees. The error says where the refusal is in the audit log, and at
/// which index of the replicated log it was decided.
pub fn refusal_error(refusal: Refusal, receipt: &Receipt) -> v1::Error {
    v1::Error {
        // Clients of earlier releases know only the code for a denial.
        code: if refusal.approvals_missing > 0 {
            symbolon_wire::Code::Denied
        } else {
            refusal.code
        } as u32,
        approvals_missing: refusal.approvals_missing,
        message: refusal.message,
        because: refusal.because,
        next: refusal.next,
        audit_index: receipt.index() + 1,
        state_index: receipt.state_index(),
    }
}

/// The Merkle tree over the replies to a batch of requests whose decisions were written to the audit log together. The
/// node signs only its root, instead of each reply.
pub struct ReplyTree {
    tree: Tree,
}

impl ReplyTree {
    /// Builds the Merkle tree from the leaf hashes of a batch of replies, in order.
    pub fn new(leaves: &[Hash]) -> Self {
        let mut tree = Tree::new();
        for leaf in leaves {
            tree.append(*leaf);
        }
        Self { tree }
    }

    /// Builds the Merkle tree from pairs of leaf hashes: a reply, and its receipt, which says where the decision is in
    /// the audit log. Reply i becomes leaf 2i.
    pub fn with_receipts(leaves: &[(Hash, Hash)]) -> Self {
        let pairs: Vec<Hash> = leaves.iter().flat_map(|(reply, receipt)| [*reply, *receipt]).collect();
        Self::new(&pairs)
    }

    /// Returns the bytes that the node signs to authenticate all replies in this tree. They contain the tree's root.
    pub fn statement(&self, signer: &Signer) -> Vec<u8> {
        signer.replies(&self.tree.root())
    }

    /// Returns the inclusion proof of the leaf at `index` in this Merkle tree over a batch of read replies. Returns
    /// `None` if the tree has no such leaf.
    pub fn path(&self, index: u64) -> Option<Vec<Hash>> {
        self.tree.path(index).ok()
    }
}

/// Returns the hash of one read reply as a Merkle leaf. A node signs a batch of replies at once, by signing the root of
/// the tree over these leaves.
pub fn leaf(signer: &Signer, reply: &ReplyLeaf<'_>) -> Hash {
    leaf_hash(&signer.reply(reply))
}

/// Returns the Merkle leaf hash of `reply`, which binds it to the client's key and request. Returns `None` if a field
/// of the reply has the wrong length.
pub fn leaf_of(signer: &Signer, client_key: &Hash, request_hash: &Hash, reply: &v1::ReadReply) -> Option<Hash> {
    let hash = |bytes: &Bytes| Hash::try_from(bytes.as_ref()).ok();
    let fields = ReplyLeaf {
        client_key,
        request_hash,
        record_hash: &hash(&reply.record_hash)?,
        epoch: reply.epoch,
        fragment_hash: &hash(&reply.fragment_hash)?,
        state_index: reply.state_index,
        record_index: reply.record_index,
        record_chain: &hash(&reply.record_chain)?,
        anchor_index: reply.anchor_index,
        anchor_chain: &hash(&reply.anchor_chain)?,
    };
    Some(leaf(signer, &fields))
}

/// Returns the Merkle leaf hash of a receipt. A receipt states that the decision about a request is entry `audit_index`
/// of the signer's audit log, and that this entry has the hash `audit_leaf`.
pub fn receipt_leaf(signer: &Signer, request_hash: &Hash, audit_index: u64, audit_leaf: &Hash) -> Hash {
    leaf_hash(&signer.receipt(request_hash, audit_index, audit_leaf))
}

/// Returns the fields of a stored secret version that a client needs, besides fragments, to decrypt the value.
pub fn body(record: &VersionRecord) -> v1::StoredVersion {
    v1::StoredVersion {
        suite: record.suite,
        tenant: record.tenant.clone(),
        secret: record.secret.clone(),
        version: record.version,
        author: record.author.clone(),
        write_nonce: record.write_nonce.clone(),
        epoch: record.epoch,
        roster_hash: record.roster_hash.clone(),
        n: record.n,
        t: record.t,
        header: record.header.clone(),
        key_commitment: record.key_commitment.clone(),
        ciphertext: record.ciphertext.clone(),
        commitments: record.commitments.clone(),
        z: record.z.clone(),
        resharing: None,
    }
}
