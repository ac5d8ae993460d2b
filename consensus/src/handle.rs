//! The node's handle to its member of the cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, RaftError};
use tokio::sync::{Notify, Semaphore, watch};

use crate::apply::{OpenArgs, StateAdapter};
use crate::chain::{self, ChainValue};
use crate::gate::{AdmissionGate, TermAndLogEnd};
use crate::limits::{PAYLOAD_BYTES_MAX, TERMS_AHEAD_MAX};
use crate::log::{FaultCell, LogAdapter};
use crate::network::Network;
use crate::progress::{Progress, Sample, UnappliedEntry};
use crate::receive::{Receiver, enter_term};
use crate::settings::is_vital;
use crate::snapshot::{SnapshotGuard, SnapshotMeta, SnapshotRefused};
use crate::storage::{Storage, StoreFault, WriteKind};
use crate::transport::Transport;
use crate::types::{KIND_APPLICATION, KIND_MEMBERSHIP, Membership, Payload, Raft, TypeConfig};
use crate::{Fatal, Settings, StateMachine};

/// How often a stopping member checks whether its tasks have ended.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// How long a stopping member waits for its tasks. They finish within one exchange with a peer.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// A handle to this node's running Raft member. It is cheap to clone, and [`Consensus::shutdown`] stops the member.
#[derive(Clone)]
pub struct Consensus {
    inner: Arc<Inner>,
}

/// The state that all clones of a [`Consensus`] share.
struct Inner {
    raft: Raft,
    log: LogAdapter,
    /// A weak reference to the state machine's shared state, to detect when openraft has released it.
    state: Weak<dyn Send + Sync>,
    store: Arc<dyn Storage>,
    progress: Arc<Progress>,
    gate: Arc<AdmissionGate>,
    fault: Arc<FaultCell>,
    receiver: Receiver,
    marks: watch::Receiver<Option<SnapshotMeta>>,
    /// The notification that the leader may have changed. Waiters are woken in the order in which they began to wait.
    leader_changed: Arc<Notify>,
    settings: Settings,
    /// The semaphore that limits the number of proposals in flight. Each proposal takes one permit.
    proposal_count_permits: Semaphore,
    /// The semaphore that limits the total size of proposals in flight. Each KiB of payload takes one permit.
    proposal_kib_permits: Semaphore,
}

impl fmt::Debug for Consensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consensus")
            .field("node", &self.inner.settings.node)
            .finish_non_exhaustive()
    }
}

/// The reason why a member failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The store or the application's state machine failed.
    #[error(transparent)]
    Application(#[from] Fatal),
    /// The timing settings contradict each other.
    #[error("the timing settings contradict each other: {0}")]
    Settings(#[from] openraft::ConfigError),
    /// openraft found that the log and the applied state are inconsistent.
    #[error(
        "the log and the state are inconsistent: {detail}; keep this disk, and restore the node from its backup: symbolon-node restore"
    )]
    Inconsistent {
        /// openraft's error message.
        detail: String,
    },
}

impl From<StoreFault> for StartError {
    fn from(fault: StoreFault) -> Self {
        Self::Application(Fatal::Store(fault))
    }
}

/// The reason why a cluster was not initialized.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InitializeError {
    /// The cluster is already initialized. This is harmless if every node tries to initialize it.
    #[error("the cluster is already initialized")]
    Already,
    /// This node is not among the members.
    #[error("this node is not one of the members")]
    NotAMember,
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
}

/// The reason why a member that has just booted could not be admitted to take part in Raft.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdmitError {
    /// The member has stopped.
    #[error("the node has stopped")]
    Stopped,
    /// The member could not raise its term to the term that the other members reported.
    #[error("cannot adopt term {term} from the other nodes; start the node again")]
    Term {
        /// The term that the other members reported.
        term: u64,
    },
}

/// A committed and applied proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedProposal {
    /// The entry's index in the log.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
    /// The value of the log's hash chain after this entry.
    pub chain: ChainValue,
    /// The state machine's reply.
    pub reply: Bytes,
}

/// The reason why an attempt to add an entry to the replicated log returned no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The entry was not proposed, because this node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<u64>,
    },
    /// The entry was not proposed, because too many proposals are in flight. Try again after a pause.
    #[error("too many proposals are in progress")]
    Overloaded,
    /// The entry was not proposed, because its payload is too large or its kind is reserved for this crate.
    #[error("a payload of kind {kind} with {bytes} bytes cannot be proposed")]
    Unacceptable {
        /// The proposed entry's kind, the number that says how to interpret its payload.
        kind: u16,
        /// The payload's size in bytes.
        bytes: usize,
    },
    /// The entry was not proposed, because the store is full.
    #[error(transparent)]
    NoRoom(StoreFault),
    /// The entry was proposed, but it is unknown whether it will be committed. Only an idempotent retry is safe.
    #[error("the outcome is unknown: the proposal may still be committed")]
    Unknown,
    /// The node has stopped, and the outcome is unknown.
    #[error("the node has stopped{}", .fault.as_ref().map(|f| format!(": {f}")).unwrap_or_default())]
    Fatal {
        /// The storage failure that stopped the node, or `None` if it stopped for another reason.
        fault: Option<StoreFault>,
    },
}

/// A member's view of itself and its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The member's current term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<u64>,
    /// The last index in the member's log.
    pub last: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The index of the last log entry that the Raft member's snapshot covers.
    pub snapshot: Option<u64>,
    /// The last index that was purged from the member's log.
    pub purged: Option<u64>,
    /// The ids of the members that currently have a vote in Raft.
    pub voters: BTreeSet<u64>,
    /// Current learners.
    pub learners: BTreeSet<u64>,
    /// The last log index that each member is known to have, by member index. Only a leader reports these.
    pub replicated: Vec<(u64, Option<u64>)>,
    /// Whether the member is running. A stopped member answers no requests.
    pub running: bool,
}

impl Consensus {
    /// Starts a member on its store. It takes part once the cluster is initialized.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(
        settings: Settings,
        store: Arc<dyn Storage>,
        machine: Box<dyn StateMachine>,
        transport: Arc<dyn Transport>,
        guard: Arc<dyn SnapshotGuard>,
    ) -> Result<Self, StartError> {
        let progress = Arc::new(Progress::default());
        let fault = Arc::new(FaultCell::default());
        let log = LogAdapter::open(Arc::clone(&store), Arc::clone(&progress), Arc::clone(&fault))?;
        let (state, marks) = StateAdapter::open(OpenArgs {
            store: Arc::clone(&store),
            machine,
            progress: Arc::clone(&progress),
            fault: Arc::clone(&fault),
            chain_start: chain::start(&settings.cluster, &settings.genesis_hash),
            incarnation: settings.incarnation,
            log: log.clone(),
        })?;
        let weak_state = state.weak_shared_state();

        let gate = Arc::new(if settings.awaits_admission {
            AdmissionGate::default()
        } else {
            AdmissionGate::new_open()
        });
        let network = Network {
            node: settings.node,
            transport,
            guard: Arc::clone(&guard),
            gate: Arc::clone(&gate),
            call_timeout: settings.call_timeout,
            heartbeat_interval: settings.heartbeat,
            leader_claim_limit: crate::network::leader_claim_limit(),
        };

        let config = Arc::new(settings.raft_config()?);
        let raft_result = Raft::new(settings.node, config, network, log.clone(), state).await;
        let raft = raft_result.map_err(|error| match fault.get() {
            Some(fault) => fault.into(),
            None => StartError::Inconsistent {
                detail: error.to_string(),
            },
        })?;

        let receiver = Receiver {
            node: settings.node,
            raft: raft.clone(),
            store: Arc::clone(&store),
            progress: Arc::clone(&progress),
            guard,
            gate: Arc::clone(&gate),
            incarnation: settings.incarnation,
            voters: settings.voters.clone(),
            vital_kinds: settings.vital_kinds,
            incoming: tokio::sync::Mutex::new(None),
            leader_progress: tokio::sync::Mutex::default(),
            last_refusal: parking_lot::Mutex::new(None),
            term_raise_limit: crate::receive::term_raise_limit(),
            reserve_limit: crate::receive::reserve_limit(),
            counted_votes: parking_lot::Mutex::default(),
        };

        let leader_changed = Arc::new(Notify::new());
        let mut metrics = raft.server_metrics();
        let signal = Arc::clone(&leader_changed);
        // The task exits when openraft stops.
        tokio::spawn(async move {
            let mut last_leadership = None;
            // These metrics also change with each message from the leader.
            while metrics.changed().await.is_ok() {
                let metrics = metrics.borrow_watched();
                let leadership = Some((metrics.vote, metrics.state, metrics.current_leader));
                if std::mem::replace(&mut last_leadership, leadership) != leadership {
                    signal.notify_waiters();
                }
            }
        });

        let proposal_count_permits = Semaphore::new(settings.proposals_max);
        let proposal_kib_permits = Semaphore::new(settings.proposal_bytes_max.div_ceil(1024));
        let inner = Inner {
            raft,
            log,
            state: weak_state,
            store,
            progress,
            gate,
            fault,
            receiver,
            marks,
            leader_changed,
            settings,
            proposal_count_permits,
            proposal_kib_permits,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Initializes a new cluster with `members` as its first voters. Every member may call this, with the same members.
    ///
    /// # Errors
    /// [`InitializeError`].
    pub async fn initialize(&self, members: BTreeSet<u64>) -> Result<(), InitializeError> {
        use openraft::errors::InitializeError as Refused;
        match self.inner.raft.initialize(members).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(Refused::NotAllowed(_))) => Err(InitializeError::Already),
            Err(RaftError::APIError(Refused::NotInMembers(_) | Refused::InvalidMembership(_))) => {
                Err(InitializeError::NotAMember)
            }
            Err(RaftError::Fatal(_)) => Err(InitializeError::Stopped),
        }
    }

    /// Returns this member's Raft term and the end of its own log, to report to a member that has just booted.
    ///
    /// The result ignores the log positions that other members reported during this member's own boot. Otherwise a
    /// position that exists in no log could spread, and block one member after another.
    ///
    /// # Errors
    /// [`AdmitError::Stopped`].
    pub async fn term_and_log_end(&self) -> Result<TermAndLogEnd, AdmitError> {
        let term = self.inner.raft.with_raft_state(|state| state.vote_ref().leader_id.term);
        let term = term.await.map_err(|_| AdmitError::Stopped)?;
        Ok(TermAndLogEnd::of(term, self.inner.log.last()))
    }

    /// Returns the term and index of the last entry that this member has seen committed and applied.
    #[must_use]
    pub fn last_committed(&self) -> Option<(u64, u64)> {
        let applied = self.inner.raft.metrics().borrow_watched().last_applied;
        TermAndLogEnd::of(0, applied).last
    }

    /// Returns the highest term that this member accepts as plausible for another member.
    ///
    /// # Errors
    /// [`AdmitError::Stopped`].
    pub async fn max_plausible_term(&self) -> Result<u64, AdmitError> {
        let own_term = self.term_and_log_end().await?.term;
        Ok(own_term.saturating_add(TERMS_AHEAD_MAX))
    }

    /// Lets this member take part in Raft after a boot. `reported` is the highest term and log position that other
    /// members have reported.
    ///
    /// From now on the member grants no vote in terms up to the reported one, even after a restart. Until it boots
    /// again, it also grants none to a candidate whose log ends before the reported position.
    ///
    /// # Errors
    /// [`AdmitError`].
    pub async fn admit(&self, reported: TermAndLogEnd) -> Result<(), AdmitError> {
        let inner = &self.inner;
        if self.term_and_log_end().await?.term < reported.term {
            let entered = enter_term(&inner.raft, reported.term).await;
            entered.map_err(|_| AdmitError::Stopped)?;
        }
        let own_position = self.term_and_log_end().await?;
        if own_position.term < reported.term {
            return Err(AdmitError::Term { term: reported.term });
        }
        inner.gate.open(reported.max(own_position));
        inner.raft.runtime_config().elect(true);
        Ok(())
    }

    /// Returns the term that a candidate must exceed, and the log position that it must reach, to get this member's
    /// vote. Both are set when the member is admitted to take part in Raft after a boot. Returns `None` before that.
    #[must_use]
    pub fn vote_floor(&self) -> Option<TermAndLogEnd> {
        self.inner.gate.vote_floor()
    }

    /// Returns whether this member takes part in Raft. After a boot, it may first have to wait for
    /// [`Consensus::admit`].
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.inner.gate.vote_floor().is_some()
    }

    /// Returns whether another member, which has just booted, may rely on this member's term and log position to rejoin
    /// Raft. `last` is the term and index of the booting member's last entry.
    ///
    /// Two conditions must hold. This member must already take part in Raft. And its log, or the booting member's, must
    /// have reached the furthest position that others reported when this member booted. Otherwise both may have been
    /// restored from old disks, and lack an entry that they helped to commit.
    #[must_use]
    pub fn counts_for_admission(&self, last: Option<(u64, u64)>) -> bool {
        let own_last = TermAndLogEnd::of(0, self.inner.log.last()).last;
        let floor = self.inner.gate.vote_floor();
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::VouchesBehindTheBar.on() {
            return floor.is_some();
        }
        floor.is_some_and(|floor| own_last.max(last) >= floor.last)
    }

    /// Stops this process from taking part in the cluster, because a newer boot of the same member has replaced it.
    pub fn retire(&self) {
        self.inner.gate.close();
        self.inner.raft.runtime_config().elect(false);
    }

    /// Proposes an entry and waits until it is committed and applied here.
    ///
    /// # Errors
    /// [`ProposeError`], which says whether the entry may still be committed.
    pub async fn propose(&self, payload: Payload) -> Result<AppliedProposal, ProposeError> {
        let inner = &self.inner;
        let (kind, bytes) = (payload.kind, payload.bytes.len());
        if kind < KIND_APPLICATION || bytes > PAYLOAD_BYTES_MAX {
            return Err(ProposeError::Unacceptable { kind, bytes });
        }

        let kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX);
        let _count_permit = inner
            .proposal_count_permits
            .try_acquire()
            .map_err(|_| ProposeError::Overloaded)?;
        let _size_permit = inner
            .proposal_kib_permits
            .try_acquire_many(kib)
            .map_err(|_| ProposeError::Overloaded)?;
        if !is_vital(inner.settings.vital_kinds, &payload) {
            let writable = inner.store.check_writable(WriteKind::New);
            writable.map_err(|fault| match inner.fault.get() {
                Some(fatal_fault) => ProposeError::Fatal {
                    fault: Some(fatal_fault),
                },
                None => ProposeError::NoRoom(fault),
            })?;
        }

        let write = inner.raft.client_write(payload);
        let Ok(result) = tokio::time::timeout(inner.settings.propose_timeout, write).await else {
            return Err(ProposeError::Unknown);
        };
        match result {
            Ok(response) => Ok(AppliedProposal {
                index: response.log_id.index,
                term: crate::types::term_of(&response.log_id),
                chain: response.data.chain,
                reply: response.data.reply,
            }),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => Err(ProposeError::NotLeader {
                leader: forward.leader_id,
            }),
            // Another leader's log replaced the entry in ours. That log may or may not contain it.
            Err(RaftError::APIError(_)) => Err(ProposeError::Unknown),
            Err(RaftError::Fatal(_)) => Err(ProposeError::Fatal {
                fault: inner.fault.get(),
            }),
        }
    }

    /// Handles a frame from member `from`, whom the channel has authenticated, and returns the reply frame.
    pub async fn receive(&self, from: u64, frame: Bytes) -> Bytes {
        let stored_vote = self.inner.log.vote();
        self.inner.receiver.receive(from, frame, stored_vote).await
    }

    /// Returns this member's node index in the roster.
    #[must_use]
    pub fn node(&self) -> u64 {
        self.inner.receiver.node()
    }

    /// Returns the leader, as far as this member knows.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.inner.raft.metrics().borrow_watched().current_leader
    }

    /// Asks a quorum to confirm that this member is still the leader. Returns `true` if the quorum does, and this
    /// member has applied every entry that was committed before.
    pub async fn confirm_leadership(&self) -> bool {
        let confirmation = self.inner.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        let result = tokio::time::timeout(self.inner.settings.call_timeout, confirmation).await;
        matches!(result, Ok(Ok(_)))
    }

    /// Waits until this member no longer follows `leader`. This may never return if the member stops, so callers must
    /// also wait for something else.
    pub async fn wait_for_leader_change(&self, leader: u64) {
        loop {
            // Subscribe before checking, so that no election is missed.
            let leader_changed = self.inner.leader_changed.notified();
            if self.inner.raft.server_metrics().borrow_watched().current_leader != Some(leader) {
                return;
            }
            leader_changed.await;
        }
    }

    /// Returns this member's status.
    #[must_use]
    pub fn status(&self) -> Status {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let replication = metrics.replication.iter().flatten();
        Status {
            term: metrics.current_term,
            leader: metrics.current_leader,
            last: metrics.last_log_index.unwrap_or(0),
            applied: self.inner.progress.applied(),
            snapshot: metrics.snapshot.as_ref().map(|id| id.index),
            purged: metrics.purged.as_ref().map(|id| id.index),
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            replicated: replication
                .map(|(node, id)| (*node, id.as_ref().map(|id| id.index)))
                .collect(),
            running: metrics.running_state.is_ok(),
        }
    }

    /// Waits until [`Consensus::status`] may have changed. Returns `false` once the member has stopped.
    pub async fn status_changed(&self, watch: &mut StatusWatch) -> bool {
        watch.0.changed().await.is_ok()
    }

    /// Begins to watch the status.
    #[must_use]
    pub fn watch_status(&self) -> StatusWatch {
        StatusWatch(self.inner.raft.metrics())
    }

    /// Waits until this member has stopped: by a shutdown, a fault ([`Consensus::fault`]) or a panic.
    pub async fn wait_until_stopped(&self) {
        let mut watch = self.watch_status();
        while self.status_changed(&mut watch).await {}
    }

    /// Returns the tracker of how far this member has accepted and applied the log.
    #[must_use]
    pub fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.inner.progress)
    }

    /// Returns whether `check` holds for every log entry that was accepted when `sample` was taken and is not applied
    /// yet. A reader uses this to skip waiting for those entries (docs/specs/release.md).
    ///
    /// Returns `false` if one of them is no longer in memory, or a snapshot is being installed.
    pub fn check_unapplied_entries(&self, sample: Sample, check: impl FnMut(&UnappliedEntry) -> bool) -> bool {
        !self.inner.progress.is_installing_snapshot() && self.inner.log.check_unapplied_entries(sample, check)
    }

    /// Returns whether `check` holds for the kind and the bytes of every log entry after the index `after`, up to the
    /// applied index `upto`. Returns `false` if one is purged, or if they have more than about `bytes_max` bytes.
    pub fn check_applied_entries(
        &self,
        (after, upto): (u64, u64),
        bytes_max: usize,
        check: impl FnMut(u16, &Bytes) -> bool,
    ) -> bool {
        let range = (after.saturating_add(1), upto.saturating_add(1));
        self.inner.log.check_entries(range, bytes_max, check)
    }

    /// Returns the value of the log's hash chain at `index`, if this member has applied that entry and still keeps the
    /// value.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn chain_at(&self, index: u64) -> Result<Option<ChainValue>, StoreFault> {
        self.inner.store.chain_at(index)
    }

    /// Returns the value of the log's hash chain at index 0. Every log has the initial membership there, so a member
    /// that joined later knows this value too.
    #[must_use]
    pub fn first_chain_value(&self) -> ChainValue {
        let settings = &self.inner.settings;
        let members = Membership::new_with_defaults(vec![settings.voters.clone()], []);
        let start = chain::start(&settings.cluster, &settings.genesis_hash);
        chain::step(&start, 0, 0, KIND_MEMBERSHIP, &chain::membership_bytes(&members))
    }

    /// Returns a channel with the metadata of this member's newest snapshot, which is updated once a new snapshot's
    /// records have been hashed. The node signs the metadata, so that others can accept the snapshot.
    #[must_use]
    pub fn watch_snapshot_marks(&self) -> watch::Receiver<Option<SnapshotMeta>> {
        self.inner.marks.clone()
    }

    /// Makes the snapshot at `index` the one that is sent to lagging members, and purges the log before it, unless a newer
    /// one has been taken. Call this once enough members have signed its metadata. A member that needs a snapshot earlier
    /// has to wait.
    ///
    /// # Errors
    /// [`StoreFault`] if the member has stopped.
    pub async fn adopt_mark(&self, index: u64) -> Result<(), StoreFault> {
        self.progress()
            .signed_mark
            .store(index, std::sync::atomic::Ordering::SeqCst);
        let stopped_error = |_| self.fault().unwrap_or(StoreFault::Stopped);
        let trigger = self.inner.raft.trigger();
        trigger.snapshot().await.map_err(stopped_error)?;
        match self.inner.log.index_followed_by(self.inner.settings.log_bytes_kept) {
            // openraft purges no further than its current snapshot; the next mark purges the rest.
            Some(upto) => trigger.purge_log(upto).await.map_err(stopped_error),
            None => Ok(()),
        }
    }

    /// Returns the number of bytes added to the log since this process started.
    #[must_use]
    pub fn log_bytes_appended(&self) -> u64 {
        self.inner.log.bytes_appended()
    }

    /// Starts an election immediately, with this member as the candidate, without waiting for the election timeout.
    ///
    /// # Errors
    /// [`StoreFault`] if the member has stopped.
    pub async fn stand_for_election(&self) -> Result<(), StoreFault> {
        self.inner
            .raft
            .trigger()
            .elect(true)
            .await
            .map_err(|_| self.fault().unwrap_or(StoreFault::Stopped))
    }

    /// Returns the storage failure that stopped this Raft member, if there was one.
    #[must_use]
    pub fn fault(&self) -> Option<StoreFault> {
        self.inner.fault.get()
    }

    /// Returns the reason why the last offered snapshot was rejected.
    #[must_use]
    pub fn last_snapshot_refusal(&self) -> Option<SnapshotRefused> {
        self.inner.receiver.last_refusal.lock().clone()
    }

    /// Stops the member and waits until it no longer uses its store. The store closes when the last clones of this
    /// handle and of the store are dropped.
    pub async fn shutdown(&self) {
        if let Err(error) = self.inner.raft.try_shutdown().await {
            tracing::error!(%error, "the consensus task panicked");
        }
        // openraft does not wait for its replication tasks, which hold the log and so the store open.
        let idle = async {
            while self.inner.log.in_use() || self.inner.state.strong_count() > 0 {
                tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, idle).await.is_err() {
            tracing::warn!("a Raft task still holds the store open");
        }
    }
}

/// A subscription to changes of a member's status. See [`Consensus::watch_status`].
pub struct StatusWatch(openraft::type_config::alias::WatchReceiverOf<TypeConfig, openraft::RaftMetrics<TypeConfig>>);

impl fmt::Debug for StatusWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StatusWatch")
    }
}
