//! The exact bytes of each statement that nodes sign (docs/specs/release.md). Each domain separation label is written
//! where it is used.

use crate::ids::ClusterId;
use crate::v1;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::{enc, sha256};

/// The identity under which a node signs statements: its cluster, its index and its current boot. The methods return
/// the bytes to sign for each type of statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signer {
    /// The id of the node's cluster.
    pub cluster: ClusterId,
    /// The node's roster index.
    pub node: u16,
    /// The node's boot counter.
    pub boot_counter: u64,
}

impl Signer {
    fn fields<'a>(&'a self, node: &'a [u8; 2], boot: &'a [u8; 8]) -> [&'a [u8]; 3] {
        [self.cluster.bytes(), node, boot]
    }

    fn statement(&self, label: &[u8], rest: &[&[u8]]) -> Vec<u8> {
        let node = self.node.to_be_bytes();
        let boot = self.boot_counter.to_be_bytes();
        enc(&[&[label], &self.fields(&node, &boot)[..], rest].concat())
    }

    /// Returns the bytes to sign for the `BootKeys` statement, with which the identity key in the HSM token certifies
    /// this boot's keys. Unlike in other statements, the roster hash comes before the boot counter.
    pub fn boot(&self, roster_hash: &Hash, signing_key: &[u8], tls_key: &[u8], checkpoint_key: &[u8]) -> Vec<u8> {
        enc(&[
            b"symbolon/v1/boot",
            self.cluster.bytes(),
            &self.node.to_be_bytes(),
            roster_hash,
            &self.boot_counter.to_be_bytes(),
            signing_key,
            tls_key,
            checkpoint_key,
        ])
    }

    /// Returns the bytes to sign to state the highest feature level that this build supports.
    pub fn feature(&self, level: u32) -> Vec<u8> {
        self.statement(b"symbolon/v1/feature", &[&level.to_be_bytes()])
    }

    /// Returns the bytes to sign to report a reading of the node's clock. `sequence` numbers the readings of this boot.
    pub fn tick(&self, sequence: u64, time_ms: u64) -> Vec<u8> {
        self.statement(b"symbolon/v1/tick", &[&sequence.to_be_bytes(), &time_ms.to_be_bytes()])
    }

    /// Returns the bytes that a node signs to announce its log head. A head states that the running hash of the
    /// replicated log is `chain` at `index`.
    pub fn head(&self, index: u64, chain: &Hash) -> Vec<u8> {
        self.statement(b"symbolon/v1/head", &[&index.to_be_bytes(), chain])
    }

    /// Returns the bytes to sign to confirm that the node has decrypted and verified its fragments of `dealings`. Each
    /// dealing is identified by its log index and hash chain value, because a different dealing may have that index in
    /// another history.
    pub fn fragment_ok(&self, dealings: &[(u64, Hash)]) -> Vec<u8> {
        let indices: Vec<[u8; 8]> = dealings.iter().map(|(index, _)| index.to_be_bytes()).collect();
        let fields = indices.iter().zip(dealings);
        let rest: Vec<&[u8]> = fields
            .flat_map(|(index, (_, chain))| [index.as_slice(), chain.as_slice()])
            .collect();
        self.statement(b"symbolon/v1/fragment-ok", &rest)
    }

    /// Returns the bytes to sign to report that the node's fragment of a dealing is unusable. The dealing is at log
    /// index `index`, where the log's hash chain has the value `chain`. `fragment_key` is the key that encrypts this
    /// fragment, which is revealed so that every node can check the complaint.
    pub fn complaint(&self, index: u64, chain: &Hash, fragment_key: &[u8]) -> Vec<u8> {
        self.statement(b"symbolon/v1/complaint", &[&index.to_be_bytes(), chain, fragment_key])
    }

    /// Returns the bytes to sign to report the keys that an OIDC issuer publishes, as this node sees them.
    pub fn issuer_keys(&self, issuer: &[u8], revision: u64, keys: &[v1::IssuerKey]) -> Vec<u8> {
        let revision = revision.to_be_bytes();
        let keys = keys.iter().flat_map(|key| [key.id.as_bytes(), key.jwk.as_bytes()]);
        let rest: Vec<&[u8]> = [issuer, &revision[..]].into_iter().chain(keys).collect();
        self.statement(b"symbolon/v1/issuer-keys", &rest)
    }

    /// Returns the bytes that a node signs to certify a snapshot. They state that the replicated state has the root
    /// hash `root` at log index `index`. `chain` is the value of the log's hash chain at that index.
    pub fn snapshot(&self, incarnation: u64, index: u64, chain: &Hash, root: &Hash, roster_hash: &Hash) -> Vec<u8> {
        self.statement(
            b"symbolon/v1/snapshot",
            &[
                &incarnation.to_be_bytes(),
                &index.to_be_bytes(),
                chain,
                root,
                roster_hash,
            ],
        )
    }

    /// Returns the bytes that this node signs to report its Raft term and log position to `requester`. That is a node
    /// that has booted, and needs the report to rejoin the cluster. Each boot generates a new signing key, so the keys
    /// of both nodes also serve as nonces. `last` is the term and index of this node's last log entry.
    pub fn admission(
        &self,
        own_key: &[u8],
        requester: (u16, u64, &[u8]),
        term: u64,
        last: Option<(u64, u64)>,
        admitted: bool,
    ) -> Vec<u8> {
        let (node, counter, key) = requester;
        let last = last.map_or(Vec::new(), |(term, index)| {
            [term.to_be_bytes(), index.to_be_bytes()].concat()
        });
        self.statement(
            b"symbolon/v1/witness",
            &[
                own_key,
                &node.to_be_bytes(),
                &counter.to_be_bytes(),
                key,
                &term.to_be_bytes(),
                &last,
                &[u8::from(admitted)],
            ],
        )
    }

    /// Returns the bytes that this node signs to confirm that it has applied an anchor. The anchor is the replicated
    /// log's entry at `log_index`. It records the `size` and `root` hash of one audit log, and `log` is the index of
    /// the node that owns that audit log.
    pub fn anchored(&self, log: u16, size: u64, root: &Hash, log_index: u64) -> Vec<u8> {
        self.statement(
            b"symbolon/v1/anchored",
            &[&log.to_be_bytes(), &size.to_be_bytes(), root, &log_index.to_be_bytes()],
        )
    }

    /// Encodes the receipt for a request, which states where the audit log records the decision about it. The node
    /// signs a batch of replies as one Merkle tree, in which the receipt is the leaf next to its reply.
    pub fn receipt(&self, request_hash: &Hash, audit_index: u64, audit_leaf: &Hash) -> Vec<u8> {
        self.statement(
            b"symbolon/v1/receipt",
            &[request_hash, &audit_index.to_be_bytes(), audit_leaf],
        )
    }

    /// Returns the bytes to sign for a batch of read replies whose decisions were written to the audit log together.
    /// `root` is the root hash of the Merkle tree over these replies.
    pub fn replies(&self, root: &Hash) -> Vec<u8> {
        self.statement(b"symbolon/v1/replies", &[root])
    }

    /// Encodes one read reply as a leaf of the Merkle tree over a batch of replies. The decisions of a batch are
    /// written to the audit log together, and the node signs the tree's root.
    pub fn reply(&self, reply: &ReplyLeaf<'_>) -> Vec<u8> {
        self.statement(
            b"symbolon/v1/reply",
            &[
                reply.client_key,
                reply.request_hash,
                reply.record_hash,
                &reply.epoch.to_be_bytes(),
                reply.fragment_hash,
                &reply.state_index.to_be_bytes(),
                &reply.record_index.to_be_bytes(),
                reply.record_chain,
                &reply.anchor_index.to_be_bytes(),
                reply.anchor_chain,
            ],
        )
    }
}

/// The fields of a read reply that a node's signature covers, as a leaf of a Merkle tree. They are in the order in
/// which they are encoded.
#[derive(Debug, Clone, Copy)]
pub struct ReplyLeaf<'a> {
    /// SHA-256 of the SubjectPublicKeyInfo of the client's certificate.
    pub client_key: &'a Hash,
    /// SHA-256 of the request as received.
    pub request_hash: &'a Hash,
    /// The hash that identifies the secret version that was read. It covers the hashes of the value's identifiers, of
    /// the secret sharing parameters and of the dealing's public data (vctx, sctx and dd in the specification).
    pub record_hash: &'a Hash,
    /// The epoch of the secret version that was read.
    pub epoch: u64,
    /// The SHA-256 hash of the released fragment, which is the node's Shamir share followed by its blinding value (s_i
    /// ‖ γ_i).
    pub fragment_hash: &'a Hash,
    /// The index up to which the node had applied the replicated log when it decided the request.
    pub state_index: u64,
    /// The log index at which the secret version was written.
    pub record_index: u64,
    /// The value of the replicated log's hash chain at `record_index`, the index at which the secret version was
    /// written.
    pub record_chain: &'a Hash,
    /// The last log index that the node has applied (`state_index`), rounded down to a multiple of 256. The reply
    /// includes the value of the log's hash chain at this index.
    pub anchor_index: u64,
    /// The value of the replicated log's hash chain at `anchor_index`, which is the last applied index rounded down to
    /// a multiple of 256.
    pub anchor_chain: &'a Hash,
}

/// Returns the bytes that each signer of a roster signs.
pub fn roster_signature(roster_hash: &Hash) -> Vec<u8> {
    enc(&[b"symbolon/v1/roster-signature", roster_hash])
}

/// Returns the hash of a roster body. Clients pin the hash of genesis.
pub fn roster_hash(body: &[u8]) -> Hash {
    sha256(&enc(&[b"symbolon/v1/roster", body]))
}
