//! Signed evidence from the nodes: the boot statements seen so far, and the signatures of t other nodes, without which
//! no snapshot is accepted. The simulation uses the same code.

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use symbolon_consensus::{SnapshotGuard, SnapshotMeta, SnapshotRefused};
use symbolon_crypto::provider::Provider;
use symbolon_crypto::sign::{Ed25519VerifyingKey, VerifyingKey};
use symbolon_custody::divergence::{HeadAnnouncement, Heads};
use symbolon_custody::snapshots::{self, Claim, Collected};
use symbolon_state::{BootView, check_boot};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// The number of boot statements kept for each node, those of its latest boots. A node that invents boots evicts only
/// its own statements. Signatures of its older boots count only if their statements come with them.
const BOOTS_KEPT: usize = 64;
/// The number of statements kept for one boot counter, the latest ones. An honest node has one, or two if its disk was
/// restored.
const BOOTS_OF_ONE_COUNTER_KEPT: usize = 4;

/// The maximum number of heads processed from one message. Honest nodes send fewer: the newest and the contested heads
/// of each node.
pub const HEADS_MAX: usize = 128;
/// The maximum number of snapshot signatures processed from one message: enough for seven nodes and the latest marks.
pub const SNAPSHOTS_MAX: usize = 64;
/// The maximum number of boot statements processed from one message.
pub const BOOTS_MAX: usize = 64;

/// Verified boot statements by node. A node may have signed several with one counter: it reuses a counter after its
/// disk was restored, and a malicious node can choose any counter.
#[derive(Debug, Default)]
pub struct Boots(Mutex<BTreeMap<u16, Vec<VerifiedBootStatement>>>);

/// A verified boot statement.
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
    /// Verifies a statement, unless it is already known, and caches it. Returns `None` if it is invalid.
    pub fn keep(
        &self,
        roster: &Roster,
        provider: &dyn Provider,
        statement: &v1::BootKeys,
    ) -> Option<VerifiedBootStatement> {
        let known = u16::try_from(statement.node).ok().and_then(|node| {
            let boots = self.0.lock();
            let mut seen = boots.get(&node)?.iter();
            seen.find(|seen| *seen.statement == *statement).cloned()
        });
        if known.is_some() {
            return known;
        }
        let (node, boot) = check_boot(roster, provider, statement)?;
        let seen = VerifiedBootStatement {
            node,
            boot,
            statement: Arc::new(statement.clone()),
        };
        let counter = seen.boot.counter;
        let key = &seen.boot.signing_key;
        let mut boots = self.0.lock();
        let statements = boots.entry(node).or_default();
        // Signatures over the same keys may differ; only the keys count.
        let same = |known: &VerifiedBootStatement| known.boot.counter == counter && known.boot.signing_key == *key;
        if !statements.iter().any(same) {
            let from = statements.partition_point(|known| known.boot.counter < counter);
            let upto = statements.partition_point(|known| known.boot.counter <= counter);
            statements.insert(upto, seen.clone());
            if upto - from >= BOOTS_OF_ONE_COUNTER_KEPT {
                statements.remove(from);
            }
        }
        if statements.len() > BOOTS_KEPT {
            statements.remove(0);
        }
        Some(seen)
    }

    /// Returns the statements of a boot. An honest node has one.
    pub fn of_boot(&self, node: u16, counter: u64) -> Vec<VerifiedBootStatement> {
        self.map_statements(node, counter, VerifiedBootStatement::clone)
    }

    fn map_statements<T>(&self, node: u16, counter: u64, take: impl Fn(&VerifiedBootStatement) -> T) -> Vec<T> {
        let boots = self.0.lock();
        let seen = boots.get(&node).into_iter().flatten();
        seen.filter(|seen| seen.boot.counter == counter).map(take).collect()
    }

    /// Returns the signing key of a boot.
    pub fn signing_key(&self, node: u16, counter: u64) -> Option<VerifyingKey> {
        self.map_statements(node, counter, |seen| seen.boot.signing_key.clone())
            .pop()
    }

    /// Returns the checkpoint key of a boot.
    pub fn checkpoint_key(&self, node: u16, counter: u64) -> Option<Ed25519VerifyingKey> {
        self.map_statements(node, counter, |seen| seen.boot.checkpoint_key.clone())
            .pop()?
    }
}

/// Returns the heads to forward in a message, and the statements of the boots that signed them. The receiver may not
/// have seen those boots. Without them it could not notice a node that shows a different boot and history to each of
/// the others.
pub fn pass_on(announcements: Vec<HeadAnnouncement>) -> (Vec<v1::Head>, Vec<v1::BootKeys>) {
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

/// Returns the claim that a snapshot signature covers. In place of the bare state root it has the hash of all the
/// snapshot's metadata, including the state root.
pub fn claim(meta: &SnapshotMeta) -> Claim {
    Claim {
        index: meta.index,
        chain: meta.chain,
        state_root: meta.digest(),
    }
}

/// Checks that t other members have signed a snapshot before any of it is accepted.
pub struct Guard {
    /// The current roster.
    pub roster: Arc<Roster>,
    /// This node's index.
    pub node: u16,
    /// The cryptographic provider that verifies signatures.
    pub provider: Arc<dyn Provider>,
    /// Boot statements seen; a node that lags may not have applied the newest.
    pub boots: Arc<Boots>,
    /// The snapshot signatures collected so far.
    pub collected: Arc<Mutex<Collected>>,
    /// The heads of all nodes.
    pub heads: Arc<Mutex<Heads>>,
    /// Set when a member needs a snapshot that too few nodes have signed.
    pub wanted: Arc<AtomicBool>,
}

impl SnapshotGuard for Guard {
    fn accept(&self, meta: &SnapshotMeta, evidence: &[u8]) -> Result<(), SnapshotRefused> {
        let refused = |reason| SnapshotRefused::NotVouchedFor {
            index: meta.index,
            reason,
        };
        let evidence = v1::SnapshotEvidence::decode(evidence).map_err(|_| refused("the evidence does not parse"))?;
        let key_of = |node: u16, counter: u64| self.boots.signing_key(node, counter);
        let checked = snapshots::check(
            &claim(meta),
            &evidence,
            self.node,
            &self.roster,
            key_of,
            self.provider.as_ref(),
        );
        checked.map_err(|_| refused("fewer than t other members signed it"))
    }

    fn evidence(&self, meta: &SnapshotMeta, to: u64) -> Option<Bytes> {
        let evidence = self.collected.lock().evidence(&claim(meta));
        // The receiver's own signature, which it may have forgotten, does not count for it.
        let others = evidence.signatures.iter().filter(|signed| u64::from(signed.node) != to);
        if others.count() < usize::from(self.roster.threshold) {
            self.wanted.store(true, Ordering::Relaxed);
            return None;
        }
        Some(evidence.encode_to_vec().into())
    }

    fn replaceable(&self, applied: u64) -> bool {
        self.heads.lock().replaceable(applied)
    }
}
