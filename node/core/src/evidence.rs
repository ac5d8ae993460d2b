//! Signed evidence from the nodes: the boot statements seen so far, and the signatures of t other nodes, without which
//! no snapshot is accepted. The simulation uses the same code.

use crate::peers::raft_id;
use crate::snapshot_signatures;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use symbolon_consensus::{SnapshotGuard, SnapshotMeta, SnapshotRefused, StoreFault};
use symbolon_crypto::provider::Provider;
use symbolon_crypto::sign::{Ed25519VerifyingKey, VerifyingKey};
use symbolon_custody::divergence::{HeadAnnouncement, Heads};
use symbolon_custody::snapshots::{self, Claim, SnapshotSignatures};
use symbolon_state::{BootView, check_boot};
use symbolon_store::Store;
use symbolon_wire::epochs::Epochs;
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// The number of boot statements (a boot's certified public keys) that are cached for each node. The latest are kept,
/// so a node that invents boots evicts only its own statements. A signature by an evicted boot is accepted only if it
/// arrives with that boot's statement.
const BOOTS_KEPT: usize = 64;
/// The number of boot statements (a boot's certified public keys) that are cached for one boot counter of a node. The
/// latest are kept. An honest node has one, or two if its disk was restored.
const BOOTS_OF_ONE_COUNTER_KEPT: usize = 4;

/// The maximum number of log heads (a node's signed hash of its log up to an index) processed from one gossip message.
/// Honest nodes send fewer: each node's newest head, and its heads at indices where logs disagree.
pub const HEADS_MAX: usize = 128;
/// The maximum number of nodes' signatures on Raft snapshots that are processed from one message. This is enough for
/// seven nodes and their latest snapshots.
pub const SNAPSHOTS_MAX: usize = 64;
/// The maximum number of boot statements (a boot's certified public keys) processed from one message.
pub const BOOTS_MAX: usize = 64;

/// A cache of verified boot statements (a boot's certified public keys), by node. A node may have signed several with
/// one boot counter: it reuses a counter after its disk was restored, and a malicious node can choose any counter.
#[derive(Debug, Default)]
pub struct Boots(Mutex<BTreeMap<u16, Vec<VerifiedBootStatement>>>);

/// A boot statement whose signatures have been verified. The statement certifies the counter and public keys of one
/// boot of a node.
#[derive(Debug, Clone)]
pub struct VerifiedBootStatement {
    /// The node that signed the statement.
    pub node: u16,
    /// The boot counter and public keys in the statement.
    pub boot: BootView,
    /// The statement as it was signed.
    pub statement: Arc<v1::BootKeys>,
}

impl Boots {
    /// Verifies and caches a boot statement, which certifies a boot's public keys. A statement that is already cached
    /// is not verified again. Returns `None` if it is invalid.
    pub fn verify_and_cache(
        &self,
        roster: &Roster,
        provider: &dyn Provider,
        statement: &v1::BootKeys,
    ) -> Option<VerifiedBootStatement> {
        let cached = u16::try_from(statement.node).ok().and_then(|node| {
            let boots = self.0.lock();
            let mut statements = boots.get(&node)?.iter();
            statements.find(|cached| *cached.statement == *statement).cloned()
        });
        if cached.is_some() {
            return cached;
        }
        let (node, boot) = check_boot(roster, provider, statement)?;
        let verified = VerifiedBootStatement {
            node,
            boot,
            statement: Arc::new(statement.clone()),
        };
        let counter = verified.boot.counter;
        let key = &verified.boot.signing_key;
        let mut boots = self.0.lock();
        let statements = boots.entry(node).or_default();
        // Signatures over the same keys may differ; only the keys count.
        let has_same_keys =
            |cached: &VerifiedBootStatement| cached.boot.counter == counter && cached.boot.signing_key == *key;
        if !statements.iter().any(has_same_keys) {
            let from = statements.partition_point(|cached| cached.boot.counter < counter);
            let upto = statements.partition_point(|cached| cached.boot.counter <= counter);
            statements.insert(upto, verified.clone());
            if upto - from >= BOOTS_OF_ONE_COUNTER_KEPT {
                statements.remove(from);
            }
        }
        if statements.len() > BOOTS_KEPT {
            statements.remove(0);
        }
        Some(verified)
    }

    /// Returns the cached statements that certify public keys for boot number `counter` of `node`. An honest node has
    /// only one.
    pub fn of_boot(&self, node: u16, counter: u64) -> Vec<VerifiedBootStatement> {
        self.map_statements(node, counter, VerifiedBootStatement::clone)
    }

    fn map_statements<T>(&self, node: u16, counter: u64, map: impl Fn(&VerifiedBootStatement) -> T) -> Vec<T> {
        let boots = self.0.lock();
        let statements = boots.get(&node).into_iter().flatten();
        statements
            .filter(|statement| statement.boot.counter == counter)
            .map(map)
            .collect()
    }

    /// Returns the signing key of a boot.
    pub fn signing_key(&self, node: u16, counter: u64) -> Option<VerifyingKey> {
        self.signing_keys(node, counter).pop()
    }

    /// Returns the signing keys of all boots with this counter. A snapshot may be signed by one that a restore has lost.
    pub fn signing_keys(&self, node: u16, counter: u64) -> Vec<VerifyingKey> {
        self.map_statements(node, counter, |statement| statement.boot.signing_key.clone())
    }

    /// Returns the public key that verifies the audit log checkpoints of boot number `counter` of `node`.
    pub fn checkpoint_key(&self, node: u16, counter: u64) -> Option<Ed25519VerifyingKey> {
        self.map_statements(node, counter, |statement| statement.boot.checkpoint_key.clone())
            .pop()?
    }
}

/// Splits `announcements` into the two lists of a gossip message: the nodes' signed log hashes (heads), and the
/// certified keys of the boots that signed them.
///
/// The receiver may not have seen those boots. Without their keys, it could not notice a node that shows a different
/// boot and history to each of the others.
pub fn heads_to_forward(announcements: Vec<HeadAnnouncement>) -> (Vec<v1::Head>, Vec<v1::BootKeys>) {
    let mut boots: Vec<Arc<v1::BootKeys>> = Vec::new();
    for boot in announcements
        .iter()
        .filter_map(|announcement| announcement.boot.as_ref())
    {
        if !boots.contains(boot) {
            boots.push(Arc::clone(boot));
        }
    }
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::BootsNotPassedOn.on() {
        boots.clear();
    }
    let boots = boots.into_iter().take(BOOTS_MAX).map(Arc::unwrap_or_clone).collect();
    (
        announcements
            .into_iter()
            .map(|announcement| announcement.head)
            .collect(),
        boots,
    )
}

/// Returns the description of a Raft snapshot that nodes sign to vouch for it. Despite its name, the field `state_root`
/// holds the hash of all the snapshot's metadata, which includes the root hash of the state.
pub fn claim(meta: &SnapshotMeta) -> Claim {
    Claim {
        index: meta.index,
        chain: meta.chain,
        state_root: meta.digest(),
    }
}

/// A guard that accepts a snapshot only if t other nodes have signed it. While a node is lost, and after a restore of the
/// whole cluster, there may be fewer others, so a signature that this node made before its restore counts too.
/// Any t signers still include an honest one.
pub struct Guard {
    /// The store that keeps the signatures of an accepted snapshot.
    pub store: Arc<Store>,
    /// The current roster.
    pub roster: Arc<Roster>,
    /// The epochs, which assign the seats by which Raft names nodes.
    pub epochs: Arc<Epochs>,
    /// This node's index.
    pub node: u16,
    /// The cryptographic provider that verifies signatures.
    pub provider: Arc<dyn Provider>,
    /// The verified boot statements seen so far. A node that lags may not have applied the newest ones from the log.
    pub boots: Arc<Boots>,
    /// The signatures collected so far with which nodes confirm the content of Raft snapshots.
    pub collected: Arc<Mutex<SnapshotSignatures>>,
    /// The signed hashes of the replicated log (heads) that the nodes have announced.
    pub heads: Arc<Mutex<Heads>>,
    /// Whether another node needs a snapshot, but too few nodes have signed the available one. The leader then proposes
    /// a new snapshot.
    pub snapshot_wanted: Arc<AtomicBool>,
    /// Whether another node cannot vouch for snapshots, because it is lost, skipped by operators, or outvoted.
    pub is_without_a_node: Arc<AtomicBool>,
    /// Whether t nodes, including this one, were restored, and this one has not served since.
    pub is_rejoining_with_cluster: Arc<AtomicBool>,
}

impl Guard {
    /// Stores the signatures of an accepted snapshot, so that this node can pass it on.
    fn keep_signatures(&self, claim: &Claim, mut signatures: Vec<v1::SnapshotSignature>) -> Result<(), StoreFault> {
        signatures.retain(|signature| snapshots::claim_of(signature).as_ref() == Some(claim));
        let verifier = (self.roster.as_ref(), self.provider.as_ref());
        let mut collected = self.collected.lock();
        snapshot_signatures::pin_signatures(&self.store, verifier, &self.boots, &mut collected, signatures)?;
        snapshot_signatures::store_signatures(&self.store, &self.boots, &mut collected, claim.index)
    }
}

impl SnapshotGuard for Guard {
    fn accept(&self, meta: &SnapshotMeta, evidence: &[u8]) -> Result<(), SnapshotRefused> {
        let rejection = |reason| SnapshotRefused::NotVouchedFor {
            index: meta.index,
            reason,
        };
        let evidence = v1::SnapshotEvidence::decode(evidence).map_err(|_| rejection("the evidence does not parse"))?;
        if evidence.signatures.len() > self.roster.nodes.len() {
            return Err(rejection("it has more signatures than the cluster has nodes"));
        }
        let keys_of = |node: u16, counter: u64| self.boots.signing_keys(node, counter);
        let counts_own_signature =
            self.is_without_a_node.load(Ordering::Relaxed) || self.is_rejoining_with_cluster.load(Ordering::Relaxed);
        let ignored_signer = (!counts_own_signature).then_some(self.node);
        let checked = snapshots::check(
            &claim(meta),
            &evidence,
            ignored_signer,
            &self.roster,
            keys_of,
            self.provider.as_ref(),
        );
        checked.map_err(|_| rejection("fewer than t other members signed it"))?;
        self.keep_signatures(&claim(meta), evidence.signatures)
            .map_err(|fault| {
                tracing::error!(%fault, "failed to store the signatures of a snapshot");
                rejection("its signatures cannot be stored")
            })
    }

    fn evidence(&self, meta: &SnapshotMeta, to: u64) -> Option<Bytes> {
        let evidence = self.collected.lock().evidence(&claim(meta));
        // The receiver normally ignores its own signature, so it may need another mark.
        let other_signatures = evidence
            .signatures
            .iter()
            .filter(|signature| u16::try_from(signature.node).is_ok_and(|node| raft_id(&self.epochs, node) != to));
        if other_signatures.count() < usize::from(self.roster.threshold) {
            self.request_snapshot();
        }
        (evidence.signatures.len() >= usize::from(self.roster.threshold)).then(|| evidence.encode_to_vec().into())
    }

    fn request_snapshot(&self) {
        self.snapshot_wanted.store(true, Ordering::Relaxed);
    }

    fn may_replace_state(&self, applied: u64) -> bool {
        self.heads
            .lock()
            .check_replaceable(applied, self.is_without_a_node.load(Ordering::Relaxed))
    }
}
