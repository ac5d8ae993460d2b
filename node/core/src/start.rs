//! Startup of a member: builds it from the parts that the process passes in, and joins it to the cluster.

use crate::anchor::ReplyAnchorCache;
use crate::archive::{self, Archive, ArchiveError};
use crate::audit::{AuditMode, NodeAudit};
use crate::boot_admission;
use crate::cosign::{self, AuditWitnessState};
use crate::duplicate_processes::DuplicateProcesses;
use crate::evidence::{Boots, Guard};
use crate::fences::Fences;
use crate::fragment_inventory::{self, FragmentInventory};
use crate::fragments::{self, AppliedDealing, FragmentEvent};
use crate::full_disk;
use crate::gossip;
use crate::histories;
use crate::host::Host;
use crate::issuer_keys::{self, IssuerKeyFetcher, IssuerKeySource};

use crate::audit_self_check;
use crate::clock_readings;
use crate::feature_level;
use crate::machine::{NodeMachine, ViewAdapter, empty_published_state};
use crate::member::{Boot, Counters, Member, ServingState};
use crate::message_memory::MemoryBudgets;
use crate::newer_boots;
use crate::old_clients::OldClients;
use crate::operator_actions::{self, PendingAuditEntries};
use crate::peers::{Peers, RaftTransport, SilenceFlag, raft_id};
use crate::rate_limits;
use crate::release::{self, DecisionSender};
use crate::restore::RestoreState;
use crate::snapshot_marks;
use crate::snapshot_signatures;
use crate::succession::{self, Handover};
use crate::tasks::Tasks;
use crate::unseal_keys::{self, UnsealKeys};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use symbolon_consensus::{
    AdmitError, Consensus, Durability, InitializeError, Settings, StateMachine, StoreFault, Transport,
};
use symbolon_crypto::dealing::{BadSharing, MaskSeed};
use symbolon_crypto::provider::{AwsLc, Provider, Remembering};
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::Sign;
use symbolon_custody::divergence::Heads;
use symbolon_custody::fragments::Holder;
use symbolon_state::entry::Kind;
use symbolon_state::{Effect, query};
use symbolon_store::{AuditFault, LocalOp, LocalRecords, Store};
use symbolon_wire::epochs::Epochs;
use symbolon_wire::roster::RosterError;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::v1;
use tokio::sync::{Notify, mpsc, watch};

/// How long a node that stops may take to write its last audit entries.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// The key of the local record that counts this node's boots.
const BOOT_COUNTER_KEY: &[u8] = &[0x02];
/// How often a member checks whether its store has failed and whether its log has advanced.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The reason why the node's core service ([`Member`]) fails to start, or stops taking part in the cluster.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Consensus panicked.
    #[error("the consensus task panicked; see the log for the location, then restart the node")]
    ConsensusPanicked,
    /// The roster is invalid.
    #[error(transparent)]
    Roster(#[from] RosterError),
    /// The roster's nodes and threshold are not valid parameters for secret sharing.
    #[error(transparent)]
    Sharing(#[from] BadSharing),
    /// The store failed.
    #[error("cannot open the store: {0}")]
    Store(#[from] StoreFault),
    /// The state in the store cannot be read.
    #[error("the state cannot be read: {0}")]
    State(#[from] symbolon_state::Fault),
    /// The audit log cannot be opened.
    #[error("cannot open the audit log: {0}")]
    Audit(#[from] AuditFault),
    /// The archive directory for old audit entries cannot be opened.
    #[error("archive.folder: {0}")]
    Archive(#[from] ArchiveError),
    /// The stored checkpoints of the other nodes' audit logs cannot be read.
    #[error("the checkpoints that this node cosigned cannot be read: {0}")]
    Cosigned(#[from] symbolon_crypto::checkpoint::BadCheckpoint),
    /// Consensus failed to start.
    #[error("consensus failed to start: {0}")]
    Consensus(#[from] symbolon_consensus::StartError),
    /// The node could not be admitted to consensus.
    #[error("this node is not admitted: {0}")]
    Admit(#[from] AdmitError),
    /// Another boot of this node has replaced this one.
    #[error(
        "another boot of this node counts: number {counter}. If its disk was rolled back, restart it, and its boot counter continues \
         from there; if a second process runs with its keys, stop that one first"
    )]
    Superseded {
        /// The counter of the newer boot.
        counter: u64,
    },
    /// This boot is a second process of the same node: t nodes reject it, because they can still reach an earlier boot.
    #[error(
        "another process with this node's keys takes part already: {message}. If this machine is a copy, delete its data and token; if \
         it is to replace the other one, stop that first"
    )]
    DuplicateProcess {
        /// The message with which another node rejected this process, because an earlier boot of this node still
        /// responds.
        message: String,
    },
    /// A new roster has taken effect, and this member must restart under it.
    #[error("other nodes are in force")]
    RosterChanged,
    /// This node has been replaced: a later roster does not contain it.
    #[error("operators have replaced this node: disable its service, and destroy its disk and its HSM token")]
    Replaced,
    /// The HSM token failed to sign the statement that certifies this boot's keys.
    #[error("the HSM token failed to sign the boot statement")]
    Sign,
    /// The operating system provides no randomness.
    #[error("cannot get random bytes from the operating system: {0}")]
    Randomness(String),
    /// The cluster could not be initialized at its first start.
    #[error("the cluster cannot be initialised: {0}")]
    Initialize(#[from] InitializeError),
}

/// A function that wraps the state machine, so that the caller can observe the entries that it applies.
pub type Observe = Box<dyn FnOnce(NodeMachine) -> Box<dyn StateMachine> + Send>;

/// The components and settings from which a [`Member`], the node's core service, is built.
pub struct MemberParts {
    /// The roster history as it was when the cluster was created, beginning with the genesis roster.
    pub initial_rosters: Arc<Rosters>,
    /// All rosters that this node knows of ([`crate::succession::known_rosters`]). The newest is the current one.
    pub rosters: Arc<Rosters>,
    /// The signer for the node's identity key, which is in the HSM token.
    pub identity: Arc<dyn Sign + Send + Sync>,
    /// The in-memory state that the previous `Member` passed on, if this process is restarting it for a new roster.
    pub handover: Option<Handover>,
    /// The clocks and randomness of the machine.
    pub host: Arc<dyn Host>,
    /// The cryptographic provider for signature checks and encryption.
    pub provider: Arc<Remembering<AwsLc>>,
    /// The opened store.
    pub store: Arc<Store>,
    /// The keys that decrypt this node's fragments.
    pub holder: Holder,
    /// This boot's keys, and the signed statement that certifies them.
    pub boot: Boot,
    /// The newest known boot of each other node. Messages from older boots are rejected.
    pub fences: Arc<Fences>,
    /// The connections to the other nodes.
    pub peers: Arc<dyn Peers>,
    /// The consensus settings: timeouts, and how much of the log is retained.
    pub consensus: Settings,
    /// The number of log entries after which the leader makes every node take a snapshot.
    pub snapshot_entries: u64,
    /// The growth of the log, in bytes, after which the leader makes every node take a snapshot.
    pub snapshot_bytes: u64,
    /// The durability that an audit record must reach before a fragment is released.
    pub audit: AuditMode,
    /// The archive for old audit entries, if one is configured.
    pub archive: Option<Archive>,
    /// Both ends of the queue that carries operators' actions to the audit log.
    pub audit_channel: (mpsc::UnboundedSender<v1::AuditLeaf>, PendingAuditEntries),
    /// A description of the HSM token, for status.
    pub token: String,
    /// The source from which the keys of OIDC issuers are fetched.
    pub issuer_key_source: Arc<dyn IssuerKeySource>,
    /// The interface to the operators' keys that unseal this node.
    pub unseal: Arc<dyn UnsealKeys>,
    /// When the node's data was restored from a backup, in Unix milliseconds, or 0 if it never was.
    pub restored_ms: u64,
    /// The address at which others reach this node, according to its configuration.
    pub address: String,
    /// The function that wraps the state machine, so that the caller can observe the entries that it applies.
    pub observe: Observe,
    /// The misbehavior that this node simulates in tests.
    #[cfg(feature = "sabotage")]
    pub malice: crate::sabotage::Misbehavior,
}

/// Durably increments the boot counter of `node` and returns it. This must happen before anything is signed with the
/// boot's keys. The new counter is also above the one in the log, because a restored disk may have forgotten boots.
///
/// # Errors
/// [`StartError::Store`] or [`StartError::State`].
pub async fn increment_boot_counter(store: &Store, node: u16) -> Result<u64, StartError> {
    let local = store.local();
    let stored = local
        .get(BOOT_COUNTER_KEY)?
        .and_then(|bytes| bytes.as_ref().try_into().ok())
        .map_or(0, u64::from_be_bytes);
    let logged = query::newest_boot(&ViewAdapter::new(&store.reader()), node)?;
    let logged = logged.map_or(0, |statement| statement.boot_counter);
    let counter = stored.max(logged) + 1;
    store_boot_counter(&local, counter).await?;
    Ok(counter)
}

/// Durably stores this node's boot counter.
pub(crate) async fn store_boot_counter(local: &LocalRecords, counter: u64) -> Result<(), StoreFault> {
    let counter = Bytes::copy_from_slice(&counter.to_be_bytes());
    local
        .write_from_reserve(
            vec![LocalOp::Put(BOOT_COUNTER_KEY.to_vec(), counter)],
            Durability::Synced,
        )
        .await
}

impl Member {
    /// Starts the node's core service, which answers requests from now on. Call [`Self::participate`] to make it join
    /// the cluster.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(parts: MemberParts) -> Result<Arc<Self>, StartError> {
        let MemberParts {
            initial_rosters,
            rosters,
            identity,
            handover,
            host,
            provider,
            store,
            holder,
            boot,
            fences,
            peers,
            consensus: mut settings,
            snapshot_entries,
            snapshot_bytes,
            audit,
            archive,
            audit_channel: (audit_sender, audit_queue),
            token,
            issuer_key_source,
            unseal,
            restored_ms,
            address,
            observe,
            #[cfg(feature = "sabotage")]
            malice,
        } = parts;

        // Build the state machine and the state that it shares with the member.
        let epochs = Arc::new(Epochs::of(&rosters)?);
        let roster = Arc::clone(&epochs.newest().roster);
        let node = boot.signer.node;
        let published = empty_published_state();
        let boots_seen = Arc::new(Boots::default());
        let silent = SilenceFlag::default();
        let snapshots = Arc::new(Mutex::default());
        let snapshot_wanted = Arc::default();
        let heads = Arc::new(Mutex::new(Heads::new(node, roster.threshold)));
        let (effects, effect_receiver) = mpsc::unbounded_channel();
        let dyn_provider: Arc<dyn Provider> = Arc::clone(&provider) as _;
        let initial_epochs = Arc::new(Epochs::of(&initial_rosters)?);
        let machine = NodeMachine::new(
            initial_epochs,
            Arc::clone(&dyn_provider),
            Arc::clone(&published),
            effects,
        );
        audit_queue.recover(&store, &audit_sender)?;
        let mut machine = machine.with_audit_sender((audit_sender, store.local()), Arc::clone(&host), &boot);
        let (mut admission_position, mut reading_sequence) = (None, 0);
        let restore = RestoreState::open(&store.local(), restored_ms, host.wall_ms())?;
        if let Some(handover) = handover {
            *restore.serving_since_ms.lock() = handover.serving_since_ms;
            (admission_position, reading_sequence) = (handover.reported_log_position, handover.reading_sequence);
            machine = machine.with_changes(handover.changes);
        }
        machine = machine.with_replayed_dealings(Arc::clone(&restore.replayed_dealings));
        let changes = machine.changes();

        // Start consensus.
        snapshot_signatures::load_signatures(
            &store,
            (&roster, dyn_provider.as_ref()),
            &boots_seen,
            &mut snapshots.lock(),
        )?;
        let is_without_a_node = Arc::new(AtomicBool::new(false));
        let is_rejoining_with_cluster = Arc::new(AtomicBool::new(false));
        let guard = Guard {
            store: Arc::clone(&store),
            epochs: Arc::clone(&epochs),
            roster: Arc::clone(&roster),
            node,
            provider: dyn_provider,
            boots: Arc::clone(&boots_seen),
            collected: Arc::clone(&snapshots),
            heads: Arc::clone(&heads),
            snapshot_wanted: Arc::clone(&snapshot_wanted),
            is_without_a_node: Arc::clone(&is_without_a_node),
            is_rejoining_with_cluster: Arc::clone(&is_rejoining_with_cluster),
        };
        settings.awaits_admission = true;
        settings.vital_kinds = &Kind::VITAL;
        settings.log_bytes_kept = snapshot_bytes;
        settings.node = raft_id(&epochs, node);
        let voters = roster.indices().into_iter();
        settings.voters = voters.map(|node| raft_id(&epochs, node)).collect();
        let unmatched_nodes = Arc::default();
        let transport: Arc<dyn Transport> = Arc::new(RaftTransport {
            peers: Arc::clone(&peers),
            epochs: Arc::clone(&epochs),
            silent: silent.clone(),
            unmatched_nodes: Arc::clone(&unmatched_nodes),
        });
        #[cfg(feature = "sabotage")]
        let transport = malice.transport(transport);
        let log = Arc::clone(&store) as _;
        let consensus = Consensus::start(settings, log, observe(machine), transport, Arc::new(guard)).await?;

        // Assemble the member and start its tasks.
        let anchor = ReplyAnchorCache::new(consensus.first_chain_value());
        boots_seen.verify_and_cache(&roster, &AwsLc, &boot.statement);
        let hello = v1::Hello {
            protocol: symbolon_wire::PROTOCOL,
            rosters: rosters.shown()?,
            boot: Some(boot.statement.clone()),
            software: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let tasks = Tasks::default();
        let audit = Arc::new(NodeAudit::new(store.audit()?, audit, archive, tasks.clone()));
        let audit_witness = AuditWitnessState::open(&store, &roster, &audit)?;
        let downtime_ms = host.wall_ms().saturating_sub(published.load().log_time_ms);
        let (releases, decision_queue) = DecisionSender::new();
        let masks = Secret::try_fill(|seed: &mut [u8; 32]| host.random(seed));
        let masks = MaskSeed::new(masks.map_err(StartError::Randomness)?);
        let member = Arc::new(Self {
            node,
            identity,
            epochs,
            admission_position,
            provider,
            signature_check_limit: rate_limits::signature_checks(),
            signing_limits: crate::signing::SigningLimits::new(),
            unregistered_denial_limit: rate_limits::unregistered_denials(),
            boot,
            local: store.local(),
            audit,
            audit_witness,
            store,
            consensus,
            memory_budgets: MemoryBudgets::new(&roster),
            fences,
            peers,
            duplicates: DuplicateProcesses::default(),
            unseal,
            restore,
            is_without_a_node,
            is_rejoining_with_cluster,
            unmatched_nodes,
            backed_up_ms: AtomicU64::new(0),
            address,
            silent,
            host,
            tasks,
            releases,
            published,
            changes,
            watchers: Arc::default(),
            permission_events: Default::default(),
            key_fetcher: IssuerKeyFetcher::new(issuer_key_source, downtime_ms),
            old_clients: OldClients::default(),
            holder: ArcSwapOption::from_pointee(holder),
            serving_state: watch::Sender::new(ServingState::Booting("opening its store".to_owned())),
            lost: watch::Sender::default(),
            overrides: Mutex::default(),
            confirmed: Notify::new(),
            heads,
            snapshots,
            snapshot_wanted,
            boots_seen,
            readings: Mutex::default(),
            reading_sequence: AtomicU64::new(reading_sequence),
            stuck_clocks_ms: AtomicU64::new(0),
            inventory: FragmentInventory::default(),
            masks,
            counters: Counters::default(),
            anchor,
            log_advanced_ms: AtomicU64::new(0),
            token,
            hello: hello.encode_to_vec().into(),
            roster,
            rosters,
            #[cfg(feature = "sabotage")]
            malice,
        });
        member.spawn_tasks(
            effect_receiver,
            decision_queue,
            audit_queue,
            (snapshot_entries, snapshot_bytes),
        );
        Ok(member)
    }

    /// Spawns all of the member's background tasks.
    fn spawn_tasks(
        self: &Arc<Self>,
        effect_receiver: mpsc::UnboundedReceiver<Effect>,
        decision_queue: release::DecisionReceiver,
        audit_queue: PendingAuditEntries,
        (snapshot_entries, snapshot_bytes): (u64, u64),
    ) {
        let (member, tasks) = (|| Arc::clone(self), &self.tasks);
        let (fragment_events, event_receiver) = mpsc::unbounded_channel();
        tasks.spawn(handle_effects(member(), effect_receiver, fragment_events.clone()));
        tasks.spawn(fragments::work(member(), event_receiver));
        tasks.spawn(fragment_inventory::check_and_repair(member(), fragment_events));
        tasks.spawn(release::work(member(), decision_queue));
        tasks.spawn(full_disk::watch(member()));
        tasks.spawn(operator_actions::work(member(), audit_queue));
        for node in self.roster.indices() {
            self.cache_logged_boot(node);
        }
        tasks.spawn(gossip::exchange_heads(member()));
        tasks.spawn(clock_readings::work(member()));
        #[cfg(feature = "sabotage")]
        tasks.spawn(crate::sabotage::send_oversized_statements(member()));
        tasks.spawn(snapshot_marks::work(member(), snapshot_entries, snapshot_bytes));
        tasks.spawn(cosign::collect(member()));
        tasks.spawn(archive::work(member()));
        tasks.spawn(issuer_keys::work(member()));
        tasks.spawn(unseal_keys::poll_for_newer_keys(member()));
        tasks.spawn(audit_self_check::check(member()));
        tasks.spawn(monitor_health(member()));
    }

    /// Joins consensus once the other nodes have reported their log positions, and records this boot's public keys in
    /// the replicated log. When another node rejects this boot as outdated, `replaced_by` delivers the statement of the
    /// newer boot.
    ///
    /// # Errors
    /// Returns only with an error, which says why the member no longer takes part.
    pub async fn participate(
        self: &Arc<Self>,
        replaced_by: mpsc::UnboundedReceiver<v1::BootKeys>,
    ) -> Result<(), StartError> {
        tokio::select! {
            biased;
            () = wait_for_consensus_panic(self) => Err(StartError::ConsensusPanicked),
            reason = succession::watch(self) => Err(reason),
            result = join(self) => result,
            result = newer_boots::watch(self, replaced_by) => result,
        }
    }

    /// Does what [`Self::stop`] does, and stores what follows from the applied changes, because the next process does not
    /// apply them again.
    pub async fn stop_before_exit(&self, audit_queue: &PendingAuditEntries) {
        self.stop().await;
        let result = tokio::time::timeout(FLUSH_TIMEOUT, audit_queue.flush(self)).await;
        if let Err(reason) = result.unwrap_or_else(|elapsed| Err(elapsed.to_string())) {
            tracing::error!(reason, "the last changes may be missing from the audit log");
        }
        if tokio::time::timeout(FLUSH_TIMEOUT, fragments::finish_replay(self))
            .await
            .is_err()
        {
            tracing::warn!("the next start will store the remaining replayed fragments");
        }
    }

    /// Leaves consensus and stops all background tasks.
    pub async fn stop(&self) {
        self.consensus.shutdown().await;
        self.tasks.shutdown().await;
    }
}

async fn join(member: &Arc<Member>) -> Result<(), StartError> {
    #[cfg(feature = "sabotage")]
    crate::sabotage::ask_without_admission(member).await;
    match member.admission_position {
        Some(position) => member.consensus.admit(position).await?,
        None => boot_admission::run(member).await?,
    }
    let voters = member.roster.indices().into_iter();
    let voters = voters.map(|node| member.seat(node)).collect();
    match member.consensus.initialize(voters).await {
        Ok(()) | Err(InitializeError::Already) => {}
        Err(failure) => return Err(failure.into()),
    }
    gossip::announce_boot_keys(Arc::clone(member)).await;
    std::future::pending().await
}

/// Waits until consensus has ended by a panic. If the node has sealed itself or its store has failed, this never
/// returns: the node stays up and refuses requests with the reason.
async fn wait_for_consensus_panic(member: &Member) {
    member.consensus.wait_until_stopped().await;
    if let Some(fault) = member.consensus.fault() {
        member.set_serving_state(ServingState::Failed(fault.to_string()));
    }
    if member.serving_state().stopped_code().is_some() {
        std::future::pending::<()>().await;
    }
}

/// Periodically checks whether the node's database has failed, and records when the replicated log advances
/// or is outvoted.
async fn monitor_health(member: Arc<Member>) {
    let mut interval = tokio::time::interval(HEALTH_CHECK_INTERVAL);
    let mut applied = 0;
    loop {
        interval.tick().await;
        if std::mem::replace(&mut applied, member.published.load().applied) != applied {
            member.log_advanced_ms.store(member.host.boot_ms(), Ordering::Relaxed);
        }
        if let Some(fault) = member.consensus.fault() {
            member.set_serving_state(ServingState::Failed(fault.to_string()));
        }
        if histories::is_outvoted(&member)
            && let Err(fault) = histories::store_outvoted(&member, true).await
        {
            tracing::error!(%fault, "failed to store that this node is outvoted");
        }
    }
}

/// Closes all connections to nodes that operators declared lost.
async fn disconnect_lost_nodes(member: &Member) {
    for node in member.published.load_full().lost.iter() {
        member.peers.exclude(*node).await;
    }
}

/// Receives the effects of applied log entries, and starts the work that each requires.
async fn handle_effects(
    member: Arc<Member>,
    mut effect_receiver: mpsc::UnboundedReceiver<Effect>,
    fragment_events: mpsc::UnboundedSender<FragmentEvent>,
) {
    disconnect_lost_nodes(&member).await;
    let mut restarts = member.changes.restarts();
    loop {
        let effect = tokio::select! {
            biased;
            effect = effect_receiver.recv() => effect,
            // A snapshot may hold newer boots and lost nodes, but has no effects that report them.
            changed = restarts.changed() => match changed {
                Ok(()) => {
                    // The state was replaced, and this node may lack fragments of some of its versions.
                    member.inventory.request_recount();
                    newer_boots::retire_if_superseded(&member);
                    disconnect_lost_nodes(&member).await;
                    continue;
                }
                Err(_) => None,
            },
        };
        let Some(effect) = effect else { return };
        match effect {
            Effect::Dealt {
                index,
                secret,
                version,
                session,
            } => {
                // The receiver lives as long as the node.
                let _ = fragment_events.send(FragmentEvent::Dealt(AppliedDealing {
                    index,
                    secret,
                    version,
                    session,
                }));
            }
            Effect::Operators => tracing::info!("the set of operators has changed"),
            Effect::Confirmed => member.confirmed.notify_waiters(),
            Effect::FalseComplaint { node, index } => {
                tracing::error!(node, index, "a node complained about a valid fragment");
            }
            Effect::Complained { version, .. } => {
                tracing::warn!(version, "a node complained about a dealing");
                // If the invalid fragment is this node's, the other nodes can repair it.
                member.inventory.request_recount();
            }
            Effect::FeatureLevel { level } => tracing::info!(level, "the feature level was raised"),
            Effect::Booted { node, counter } => {
                tracing::info!(node, counter, "a node booted");
                member.cache_logged_boot(node);
                // That node may have been the last whose build did not support the next feature level.
                if member.is_leader() {
                    feature_level::raise(&member).await;
                }
                if node == member.node {
                    newer_boots::retire_if_superseded(&member);
                }
            }
            Effect::Destroyed { secret, version } => {
                let _ = fragment_events.send(FragmentEvent::Destroyed { secret, version });
                // No node confirms this version any more: wakes the clients that wait for that.
                member.confirmed.notify_waiters();
            }
            Effect::Lost { node } => {
                tracing::warn!(node, "operators declared a node lost");
                disconnect_lost_nodes(&member).await;
            }
            Effect::Policies | Effect::Principals | Effect::Issuers | Effect::Authorities => {
                member.permission_events.notify_changed();
            }
            Effect::Settled { holder, what, refused } => member
                .permission_events
                .attempts
                .lock()
                .apply_decision(&holder, &what, refused),
            Effect::AuditForked { node } => cosign::handle_fork(&member, node).await,
            Effect::AuditAnchored { node, size } => tracing::debug!(node, size, "an audit log was anchored"),
            Effect::Deleted { .. }
            | Effect::Metadata { .. }
            | Effect::Changed(_)
            | Effect::Audited(_)
            | Effect::IssuerKeys
            | Effect::WentOn
            | Effect::RestoreRecorded
            | Effect::Successor
            | Effect::Succeeded
            | Effect::SnapshotMark => {}
        }
    }
}
