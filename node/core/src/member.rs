//! The state that all tasks of a running node share: the roster, this boot's keys, the store, and the serving state.

use crate::anchor::ReplyAnchorCache;
use crate::audit::NodeAudit;
use crate::boot_admission::WAITING_FOR_BOOT_KEYS;
use crate::changes::Changes;
use crate::cosign::AuditWitnessState;
use crate::duplicate_processes::DuplicateProcesses;
use crate::evidence::{Boots, VerifiedBootStatement};
use crate::fences::Fences;
use crate::fragment_inventory::FragmentInventory;
use crate::host::Host;
use crate::issuer_keys::IssuerKeyFetcher;
use crate::machine::{PublishedHandle, ViewAdapter};
use crate::message_memory::MemoryBudgets;
use crate::newest_state;
use crate::old_clients::OldClients;
use crate::overrides::Overrides;
use crate::peers::{Peers, SilenceFlag, node_at_seat, raft_id};
use crate::release::{DecisionSender, unreadable_state_error};
use crate::requests::Client;
use crate::restore::RestoreState;
use crate::tasks::Tasks;
use crate::unseal_keys::UnsealKeys;
use crate::watchers::Watchers;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use symbolon_consensus::{Consensus, RateLimit, StoreFault, TermAndLogEnd};
use symbolon_crypto::Hash;
use symbolon_crypto::dealing::MaskSeed;
use symbolon_crypto::provider::{AwsLc, Remembering};
use symbolon_crypto::sign::{Ed25519SigningKey, Ed25519VerifyingKey, Sign, VerifyingKey};
use symbolon_custody::caller::Caller;
use symbolon_custody::divergence::Heads;
use symbolon_custody::fragments::Holder;
use symbolon_custody::gate::{DecisionContext, Refusal, describe_clock_skew};
use symbolon_custody::readings::Readings;
use symbolon_custody::snapshots::SnapshotSignatures;
use symbolon_state::query;
use symbolon_store::{LocalRecords, Store};
use symbolon_wire::Code;
use symbolon_wire::epochs::Epochs;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;
use tokio::sync::{Notify, watch};

/// The time without a new entry after which the replicated log counts as stalled, in milliseconds.
const LOG_STALLED_AFTER_MS: u64 = 5_000;

/// The serving state of a node: either it serves requests, or the variant says why it does not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServingState {
    /// The node has booted and is waiting: first for the other nodes to report their log positions, then for its own
    /// boot keys to appear in the log.
    Booting(String),
    /// The node is booting, and has found that another node's log differs. No majority has decided between them yet.
    /// Or the others have declared it lost, so that the logs cannot be compared.
    Disputed(String),
    /// The node serves requests.
    Serving,
    /// The node's HSM token is unavailable. The node has dropped its keys, releases nothing and has left consensus.
    Sealed(String),
    /// The node has stopped serving, because other nodes contradict its copy of the replicated log at the given index.
    Frozen(u64),
    /// The node has stopped serving, because t other nodes signed a different state for the snapshot at the given log
    /// index.
    Diverged(u64),
    /// The node's store has failed.
    Failed(String),
    /// Another boot of this node, with the given boot counter, has replaced this one.
    Superseded(u64),
}

impl ServingState {
    /// Returns the state as one word, for status displays.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Booting(_) | Self::Disputed(_) => "booting",
            Self::Serving => "serving",
            Self::Sealed(_) => "sealed",
            Self::Frozen(_) | Self::Diverged(_) => "frozen",
            Self::Failed(_) => "failed",
            Self::Superseded(_) => "superseded",
        }
    }

    /// Returns the reason why the node does not serve, or an empty string if it serves.
    pub fn reason(&self) -> String {
        match self {
            Self::Serving => String::new(),
            Self::Booting(reason) | Self::Disputed(reason) | Self::Sealed(reason) | Self::Failed(reason) => {
                reason.clone()
            }
            Self::Frozen(index) => format!("contradicted by other nodes at log index {index}"),
            Self::Superseded(counter) => {
                format!(
                    "boot {counter} of this node counts instead. If its disk was rolled back, restart it once; otherwise two \
                     processes have its keys: stop the wrong one"
                )
            }
            Self::Diverged(index) => format!(
                "its state at log index {index} is not the one that t other nodes signed: keep its disk and compare the builds \
                 of all nodes (`symbolon status --wide`)"
            ),
        }
    }

    /// Returns whether the node may have a history that the cluster has lost. Operators then need its audit log, and its
    /// data is not fit for a backup.
    pub fn is_contradicted(&self) -> bool {
        matches!(self, Self::Disputed(_) | Self::Frozen(_) | Self::Diverged(_))
    }

    /// Returns the error code for requests that depend on the log, or `None` if the node serves them.
    pub fn rejection_code(&self) -> Option<Code> {
        match self {
            Self::Booting(_) | Self::Disputed(_) => Some(Code::Booting),
            other => other.stopped_code(),
        }
    }

    /// Returns the error code with which all requests are answered if this node has stopped serving, and otherwise
    /// `None`. A node stops either permanently, or for as long as other nodes contradict its log.
    pub fn stopped_code(&self) -> Option<Code> {
        match self {
            Self::Serving | Self::Booting(_) | Self::Disputed(_) => None,
            Self::Sealed(_) => Some(Code::Sealed),
            Self::Frozen(_) | Self::Diverged(_) => Some(Code::Frozen),
            Self::Failed(_) => Some(Code::DiskFull),
            Self::Superseded(_) => Some(Code::Superseded),
        }
    }
}

/// The keys of this boot (one run of the node's process), and the signed statement that certifies them.
pub struct Boot {
    /// The builder of the exact bytes that this boot signs, such as for a clock reading. It holds no key.
    pub signer: Signer,
    /// The public key that belongs to the private key `signing`.
    pub own_key: VerifyingKey,
    /// The private key that signs this node's log hashes (heads), clock readings, fragment confirmations, and the
    /// Merkle roots of batches of replies.
    pub signing: Arc<dyn Sign + Send + Sync>,
    /// The private key that signs audit log checkpoints.
    pub checkpoint: Arc<Ed25519SigningKey>,
    /// The boot statement: this boot's counter and public keys, certified by the HSM token.
    pub statement: v1::BootKeys,
}

/// Counters for metrics and status.
#[derive(Default)]
pub struct Counters {
    /// The number of open connections.
    pub connections: AtomicU64,
    /// The number of client requests.
    pub requests: AtomicU64,
    /// The number of released fragments.
    pub releases: AtomicU64,
    /// The number of requests that policy denied.
    pub denials: AtomicU64,
    /// The number of commands submitted to this node.
    pub commands: AtomicU64,
    /// The number of messages that could not be parsed.
    pub malformed: AtomicU64,
    /// The number of groups of access decisions. The decisions in a group share one audit log sync and one signature.
    pub groups: AtomicU64,
    /// The number of reads that failed because this node was too far behind the log.
    pub not_fresh: AtomicU64,
    /// The number of dealings in which this node reported its fragment as invalid.
    pub complaints: AtomicU64,
}

/// Increments a counter.
pub fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// A running cluster member: the state that all tasks of the node share.
pub struct Member {
    /// The current roster.
    pub roster: Arc<Roster>,
    /// All rosters, up to and including the current one.
    pub rosters: Arc<Rosters>,
    /// All epochs up to the current one, with the seat of each node.
    pub(crate) epochs: Arc<Epochs>,
    /// This node's index.
    pub node: u16,
    /// The signer for the node's identity key, which is in the HSM token.
    pub(crate) identity: Arc<dyn Sign + Send + Sync>,
    /// The Raft term and log position that the other nodes reported when they admitted this boot to consensus. It is
    /// set only if this `Member` replaces an earlier one in the same process, after a roster change, and the earlier
    /// one was already admitted.
    pub(crate) admission_position: Option<TermAndLogEnd>,
    /// The cryptographic provider for signatures and encryption.
    pub provider: Arc<Remembering<AwsLc>>,
    /// The rate limit, per node, on signature checks that messages from other nodes cause.
    pub(crate) signature_check_limit: RateLimit,
    /// The limits on signing tokens.
    pub(crate) signing_limits: crate::signing::SigningLimits,
    /// The rate limit on recording denials of unregistered clients.
    pub(crate) unregistered_denial_limit: RateLimit,
    /// The nodes that operators have declared lost. This boot does not wait for them.
    pub(crate) lost: watch::Sender<BTreeSet<u16>>,
    /// The commands that let a booting node continue without others.
    pub(crate) overrides: Mutex<Overrides>,
    /// The keys and the statement of this boot.
    pub boot: Boot,
    /// The node's database.
    pub store: Arc<Store>,
    /// The node's local records, which are not replicated.
    pub(crate) local: LocalRecords,
    /// This node's Raft instance.
    pub consensus: Consensus,
    /// The memory budgets for requests and large replies.
    pub memory_budgets: MemoryBudgets,
    /// The newest known boot of each other node. Messages from older boots are rejected.
    pub fences: Arc<Fences>,
    /// The connections to the other nodes.
    pub(crate) peers: Arc<dyn Peers>,
    /// The recently rejected processes that used the same keys as another running node.
    pub(crate) duplicates: DuplicateProcesses,
    /// The interface to the operators' keys that unseal this node.
    pub(crate) unseal: Arc<dyn UnsealKeys>,
    /// What this node has found out about that restore.
    pub(crate) restore: RestoreState,
    /// Whether another node cannot vouch for snapshots. A lost one never can; a skipped or outvoted one is excused only
    /// until this boot serves.
    pub(crate) is_without_a_node: Arc<AtomicBool>,
    /// See [`crate::evidence::Guard::is_rejoining_with_cluster`].
    pub(crate) is_rejoining_with_cluster: Arc<AtomicBool>,
    /// The nodes that may have another history. No Raft frame is exchanged with them until a comparison shows otherwise.
    pub(crate) unmatched_nodes: Arc<Mutex<BTreeSet<u16>>>,
    /// When the newest complete backup of this node began, in Unix milliseconds, or 0 if none is known.
    pub backed_up_ms: AtomicU64,
    /// The address at which others reach this node, according to its configuration.
    pub(crate) address: String,
    /// A flag that, while it is set, stops this node from sending consensus messages.
    pub(crate) silent: SilenceFlag,
    /// The clocks and randomness of the machine.
    pub(crate) host: Arc<dyn Host>,
    /// The member's background tasks.
    pub tasks: Tasks,
    /// The queue of access decisions that wait to be written to the audit log before their requests are answered.
    pub(crate) releases: DecisionSender,
    /// The misbehavior that this node simulates in tests.
    #[cfg(feature = "sabotage")]
    pub(crate) malice: crate::sabotage::Misbehavior,
    /// This node's audit log.
    pub(crate) audit: Arc<NodeAudit>,
    /// The newest consistent view of the replicated state, for request handlers and background tasks. It is replaced
    /// after each batch of applied log entries.
    pub published: PublishedHandle,
    /// The most recent changes to secrets, for watches.
    pub(crate) changes: Arc<Changes>,
    /// The number of watches that wait on this node, for each client's public key.
    pub(crate) watchers: Arc<Watchers>,
    /// The clients that wait for permission changes or for approvals.
    pub(crate) permission_events: crate::permission_events::PermissionEvents,
    /// The fetcher of the signing keys of OIDC issuers.
    pub(crate) key_fetcher: IssuerKeyFetcher,
    /// The clients that recently connected with an outdated build.
    pub(crate) old_clients: OldClients,
    /// The keys that decrypt this node's fragments. The field is empty while the node is sealed.
    pub(crate) holder: ArcSwapOption<Holder>,
    /// The serving state, which tasks can subscribe to.
    pub serving_state: watch::Sender<ServingState>,
    /// The signal that a log entry was applied in which a node confirms its fragments. It wakes the write requests that
    /// wait for confirmations, in the order in which they began to wait.
    pub(crate) confirmed: Notify,
    /// The hashes that all nodes have signed of their logs, which reveal whether the logs diverge. They are shared with
    /// the guard that checks incoming snapshots.
    pub(crate) heads: Arc<Mutex<Heads>>,
    /// The nodes' signatures on snapshots. They are shared with the guard that checks incoming snapshots.
    pub(crate) snapshots: Arc<Mutex<SnapshotSignatures>>,
    /// Whether a node needs a snapshot that too few nodes have signed. The flag is shared with the guard that checks
    /// incoming snapshots.
    pub(crate) snapshot_wanted: Arc<AtomicBool>,
    /// The verified public keys of the nodes' boots seen so far, including boots whose log entries are not applied yet.
    pub(crate) boots_seen: Arc<Boots>,
    /// What this node knows from cosigning the other nodes' audit logs, and the status of its own audit log.
    pub(crate) audit_witness: AuditWitnessState,
    /// The newest clock readings of all nodes.
    pub(crate) readings: Mutex<Readings>,
    /// The sequence number of this boot's last clock reading. Nodes derive log time from such readings, and ignore one
    /// whose number has not increased.
    pub(crate) reading_sequence: AtomicU64,
    /// The agreed time that newly logged readings have last failed to advance, because the clocks disagree.
    pub(crate) stuck_clocks_ms: AtomicU64,
    /// The counts of the fragments that this node holds and lacks.
    pub(crate) inventory: FragmentInventory,
    /// The seed of the random masks for fragment repair. When this node helps to repair another node's fragments, the
    /// masks hide its own fragments in the data that it sends.
    pub(crate) masks: MaskSeed,
    /// Counters for metrics and status.
    pub counters: Counters,
    /// A description of the HSM token, for status.
    pub token: String,
    /// When the replicated log last advanced on this node, in milliseconds on the boot-time clock.
    pub log_advanced_ms: AtomicU64,
    /// The cached log index and hash of the replicated log that this node includes in its replies. Despite the name, it
    /// is unrelated to the anchors of audit logs.
    pub(crate) anchor: ReplyAnchorCache,
    /// The encoded `Hello` message, which is sent first on every connection.
    pub hello: Bytes,
}

impl Member {
    /// Returns the current leader, as far as this node knows.
    pub fn leader(&self) -> Option<u16> {
        node_at_seat(&self.epochs, self.consensus.leader()?)
    }

    /// Returns whether this node is the leader, as far as it knows.
    pub(crate) fn is_leader(&self) -> bool {
        self.leader() == Some(self.node)
    }

    /// Returns the Raft ID of `node`, which is its seat.
    pub(crate) fn seat(&self, node: u16) -> u64 {
        raft_id(&self.epochs, node)
    }

    /// Drops the keys that decrypt fragments and leaves consensus, because the HSM token is unavailable.
    pub async fn seal(&self, reason: String) {
        self.set_serving_state(ServingState::Sealed(reason));
        self.holder.store(None);
        self.consensus.shutdown().await;
    }

    /// Returns the index of the first audit entry that is still in the database.
    pub fn audit_kept_from(&self) -> u64 {
        self.audit.first_database_index()
    }

    /// Returns the node's serving state.
    pub fn serving_state(&self) -> ServingState {
        self.serving_state.borrow().clone()
    }

    /// Sets whether this node serves requests, or why it does not. The states `Sealed`, `Failed`, `Diverged` and
    /// `Superseded` are final for this process. A node is `Frozen` while others contradict its log, and resumes only
    /// through [`Self::thaw`].
    pub(crate) fn set_serving_state(&self, state: ServingState) {
        self.serving_state.send_if_modified(|current| {
            let is_final = match current {
                ServingState::Sealed(_)
                | ServingState::Failed(_)
                | ServingState::Diverged(_)
                | ServingState::Superseded(_) => true,
                ServingState::Frozen(_) => {
                    matches!(
                        state,
                        ServingState::Serving
                            | ServingState::Booting(_)
                            | ServingState::Disputed(_)
                            | ServingState::Frozen(_)
                    )
                }
                ServingState::Serving | ServingState::Booting(_) | ServingState::Disputed(_) => false,
            };
            if is_final || *current == state {
                return false;
            }
            self.silent.set(matches!(
                state,
                ServingState::Frozen(_) | ServingState::Diverged(_) | ServingState::Superseded(_)
            ));
            *current = state;
            true
        });
    }

    /// Resumes serving once other nodes no longer contradict this node's copy of the replicated log. Does nothing
    /// unless the node had stopped (was frozen) for that reason.
    pub(crate) fn thaw(&self) {
        let state = if self.is_announced() {
            ServingState::Serving
        } else {
            ServingState::Booting(WAITING_FOR_BOOT_KEYS.to_owned())
        };
        self.serving_state.send_if_modified(|current| {
            let is_frozen = matches!(current, ServingState::Frozen(_));
            if is_frozen {
                self.silent.set(false);
                *current = state;
            }
            is_frozen
        });
    }

    /// Returns whether this node lacks a fragment, or `None` while it is counting them and has missed none so far.
    pub fn lacks_fragments(&self) -> Option<bool> {
        let is_counting = self.inventory.is_counting();
        let [_, missing, _] = self.inventory.counts();
        (missing > 0 || !is_counting).then_some(missing > 0)
    }

    /// Returns whether the replicated log is advancing. The nodes append clock readings every second, so a stalled log
    /// means that there is no quorum.
    pub fn is_log_advancing(&self) -> bool {
        self.host
            .boot_ms()
            .saturating_sub(self.log_advanced_ms.load(Ordering::Relaxed))
            < LOG_STALLED_AFTER_MS
    }

    /// Describes how this node's clock differs from the majority's, if the skew is so large that the node releases
    /// nothing. Returns `None` while the log is stalled, because the skew is then unknown.
    pub(crate) fn clock_skew(&self) -> Option<String> {
        let majority_ms = self.published.load().clocks_ms;
        describe_clock_skew(self.host.wall_ms(), majority_ms).filter(|_| self.is_log_advancing())
    }

    /// Returns whether this boot's public keys are recorded in the replicated log. Compares the key as well as the boot
    /// counter, because a node whose disk was restored uses the same counter twice.
    pub(crate) fn is_announced(&self) -> bool {
        let published = self.published.load();
        let boot = published.boots.get(&self.node);
        boot.is_some_and(|boot| boot.signing_key == self.boot.own_key)
    }

    /// Verifies and caches a boot statement, which certifies the public keys of a node's boot. Returns `None` if it is
    /// invalid.
    pub(crate) fn cache_boot(&self, statement: &v1::BootKeys) -> Option<VerifiedBootStatement> {
        self.boots_seen
            .verify_and_cache(&self.roster, self.provider.as_ref(), statement)
    }

    /// Caches the newest boot statement of `node` from the replicated log. This node needs the statement to forward the
    /// log hashes that `node` signs, and may not have received it directly.
    pub(crate) fn cache_logged_boot(&self, node: u16) {
        if let Some(statement) = self.logged_boot(node) {
            self.cache_boot(&statement);
        }
    }

    /// Returns the statement that certifies the keys of the newest boot of `node` that the log records.
    pub(crate) fn logged_boot(&self, node: u16) -> Option<v1::BootKeys> {
        let reader = self.store.reader();
        query::newest_boot(&ViewAdapter::new(&reader), node).unwrap_or_else(|fault| {
            tracing::error!(%fault, node, "failed to read a node's boots");
            None
        })
    }

    /// Returns the signing key of a node's boot, as known from the log, a connection or gossip.
    pub(crate) fn signing_key(&self, node: u16, counter: u64) -> Option<VerifyingKey> {
        let logged = self.logged_key(node, counter);
        logged.or_else(|| self.boots_seen.signing_key(node, counter))
    }

    /// Returns the signing key of the newest boot of `node` in the replicated log. Returns `None` if that boot's
    /// counter differs from `counter`.
    pub(crate) fn logged_key(&self, node: u16, counter: u64) -> Option<VerifyingKey> {
        let published = self.published.load();
        let boot = published.boots.get(&node).filter(|boot| boot.counter == counter);
        boot.map(|boot| boot.signing_key.clone())
    }

    /// Returns the public key that verifies the audit log checkpoints of a node's boot, as known from the log, a
    /// connection or gossip.
    pub(crate) fn checkpoint_key(&self, node: u16, counter: u64) -> Option<Ed25519VerifyingKey> {
        let published = self.published.load();
        let logged_boot = published.boots.get(&node).filter(|boot| boot.counter == counter);
        logged_boot
            .map(|boot| boot.checkpoint_key.clone())
            .unwrap_or_else(|| self.boots_seen.checkpoint_key(node, counter))
    }

    /// Returns the nodes that signed two conflicting histories, of the replicated log or of their audit logs.
    pub(crate) fn excluded(&self) -> BTreeSet<u16> {
        let equivocators: BTreeSet<u16> = self.heads.lock().excluded().collect();
        equivocators
            .into_iter()
            .chain(self.audit_witness.forked_nodes())
            .collect()
    }

    /// Returns whether this node has been removed from the cluster: it has applied the entry that declares it lost or
    /// replaces it.
    pub fn is_removed(&self) -> bool {
        self.is_lost(self.node) || self.is_rejected_as_lost()
    }

    /// Returns whether t nodes say that this one was declared lost. A node that was down has no log entry about that.
    pub(crate) fn is_rejected_as_lost(&self) -> bool {
        let reasons = self.peers.rejections().into_values();
        let declarations = reasons.filter(|reason| *reason == crate::boot_answers::describe_loss(self.node));
        declarations.count() >= usize::from(self.roster.threshold)
    }

    /// Returns whether `node` has signed two conflicting histories, or operators have declared it permanently lost.
    pub fn is_excluded(&self, node: u16) -> bool {
        self.has_misbehaved(node) || self.is_lost(node)
    }

    fn has_misbehaved(&self, node: u16) -> bool {
        self.heads.lock().is_excluded(node) || self.audit_witness.is_forked(node)
    }

    /// Returns whether `node` may connect, if only to compare its history with this node's.
    pub fn accepts_connections_of(&self, node: u16) -> bool {
        !self.has_misbehaved(node) && (!self.is_lost(node) || self.is_loss_disputed(node))
    }

    /// Returns whether `node` is declared lost in a history that other nodes contradict.
    pub(crate) fn is_loss_disputed(&self, node: u16) -> bool {
        self.is_lost(node)
            && matches!(
                self.serving_state(),
                ServingState::Disputed(_) | ServingState::Frozen(_)
            )
    }

    /// Returns whether operators declared `node` lost.
    pub(crate) fn is_lost(&self, node: u16) -> bool {
        self.published.load().lost.contains(&node)
    }

    /// Returns the index and running hash of the replicated log that this node cites in its replies. `applied` is the
    /// index up to which it has applied the log. Despite the name, this is unrelated to the anchors of audit logs.
    pub(crate) fn anchor(&self, applied: u64) -> Result<(u64, Hash), StoreFault> {
        self.anchor.at(applied, |index| self.consensus.chain_at(index))
    }

    /// Looks up the principal as which `client` has authenticated, in the newest replicated state.
    pub(crate) fn caller(&self, client: &Client) -> Result<Option<Caller>, v1::Error> {
        let login = client.login.load();
        let lookup = self.with_context(|context, _| Caller::find(context, &client.key, login.as_deref()));
        lookup?.map_err(unreadable_state_error)
    }

    /// Like [`Self::caller`], but fails with the reason if there is no such principal.
    pub(crate) fn require_caller(&self, client: &Client) -> Result<Caller, v1::Error> {
        let login = client.login.load();
        let lookup = self.with_context(|context, _| Caller::require(context, &client.key, login.as_deref()));
        lookup?
            .map_err(unreadable_state_error)?
            .map_err(unrecorded_refusal_error)
    }

    /// Runs `decide` with a consistent view of the newest replicated state. Its second argument is
    /// [`crate::machine::PublishedState::decision_revision`], the number of applied log entries that can affect an
    /// access decision.
    pub(crate) fn with_context<T>(&self, decide: impl FnOnce(&DecisionContext<'_>, u64) -> T) -> Result<T, v1::Error> {
        let mut salt = [0; 16];
        self.host.random(&mut salt).map_err(|reason| {
            let message = format!("the operating system gives no randomness: {reason}");
            error(Code::Internal, message, "")
        })?;
        let (published, reader) = newest_state::newest(&self.published, &self.store)?;
        let view = ViewAdapter::new(&reader);
        let context = DecisionContext {
            node: self.node,
            boot_counter: self.boot.signer.boot_counter,
            salt,
            local_time_ms: self.host.wall_ms(),
            log_time_ms: published.log_time_ms,
            clocks_ms: published.clocks_ms,
            state_index: published.applied,
            view: &view,
            policies: &published.policies,
        };
        Ok(decide(&context, published.decision_revision))
    }
}

/// Returns the error for a refusal that has no audit entry.
pub(crate) fn unrecorded_refusal_error(refusal: Refusal) -> v1::Error {
    error(refusal.code, refusal.message, refusal.next)
}

/// Builds a protocol error. `next` tells the user what to do next.
pub fn error(code: Code, message: impl Into<String>, next: impl Into<String>) -> v1::Error {
    v1::Error {
        code: code as u32,
        message: message.into(),
        next: next.into(),
        ..v1::Error::default()
    }
}
