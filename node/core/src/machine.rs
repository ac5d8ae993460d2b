//! The state machine that consensus drives: the `state` crate on top of this node's store. The state is published to
//! readers after each batch.

use crate::audit_outbox;
use crate::changes::Changes;
use crate::host::Host;
use crate::operator_actions;
use crate::replayed_dealings::ReplayedDealings;
use arc_swap::ArcSwap;
use bytes::Bytes;
use prost::Message;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use symbolon_consensus as consensus;
use symbolon_consensus::{Committed, Fatal, Outcome, StateMachine, StoreFault};
use symbolon_crypto::provider::Provider;
use symbolon_policy::PolicySet;
use symbolon_state::entry::{Entry, Kind};
use symbolon_state::rosters::Successor;
use symbolon_state::{BootView, Clock, Effect, Fault, Machine, View, query};
use symbolon_store::LocalRecords;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::epochs::Epochs;
use symbolon_wire::operators::Operators;
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;
use tokio::sync::mpsc;

/// A consistent view of the replicated state for request handlers and background tasks. It is replaced after each batch
/// of applied log entries.
#[derive(Clone)]
pub struct PublishedState {
    /// The index of the last applied entry.
    pub applied: u64,
    /// The log time at the last applied entry, or 0 before the first entry.
    pub log_time_ms: u64,
    /// The time that the clocks of t nodes agree on, according to the newest readings in the log. It equals log time
    /// until this process has applied some readings.
    pub clocks_ms: u64,
    /// The boot counter and sequence number of each node's last applied clock reading.
    pub readings: Arc<BTreeMap<u32, (u64, u64)>>,
    /// The current operators, or `None` before the first entry.
    pub operators: Option<Arc<Operators>>,
    /// The current policies.
    pub policies: Arc<PolicySet>,
    /// The version of the current policies.
    pub policy_version: u64,
    /// The current feature level.
    pub feature_level: u32,
    /// The number of applied entries that can affect an access decision. If it has changed by the time a response is
    /// sent, the request is decided again.
    pub decision_revision: u64,
    /// The counter and public keys of each node's current boot.
    pub boots: Arc<BTreeMap<u16, BootView>>,
    /// The nodes that operators declared lost.
    pub lost: Arc<BTreeSet<u16>>,
    /// The version of the current roster, or `None` before the first entry.
    pub roster_version: Option<u64>,
    /// The proposed next roster, while it still lacks the signatures of some of its nodes.
    pub successor: Option<Arc<Successor>>,
}

impl PublishedState {
    fn set_clock(&mut self, clock: &Clock) {
        let readings = clock.readings().iter();
        self.readings = Arc::new(
            readings
                .map(|last| (last.node, (last.boot_counter, last.sequence)))
                .collect(),
        );
        self.log_time_ms = clock.log_time_ms();
    }

    fn empty() -> Self {
        Self {
            applied: 0,
            log_time_ms: 0,
            clocks_ms: 0,
            readings: Arc::default(),
            operators: None,
            policies: Arc::new(PolicySet::empty()),
            policy_version: 0,
            feature_level: 1,
            decision_revision: 0,
            boots: Arc::default(),
            lost: Arc::default(),
            roster_version: None,
            successor: None,
        }
    }
}

impl PublishedState {
    /// Returns the current operators. Until the first log entry is applied, these are the operators of `roster`.
    pub fn operators(&self, roster: &Roster) -> Arc<Operators> {
        self.operators
            .clone()
            .unwrap_or_else(|| Arc::new(Operators::of_roster(roster)))
    }
}

/// A shared handle to the newest [`PublishedState`].
pub type PublishedHandle = Arc<ArcSwap<PublishedState>>;

/// Returns a handle to an empty placeholder for the state that the state machine publishes to readers. It is used until
/// the first real state is published.
pub fn empty_published_state() -> PublishedHandle {
    Arc::new(ArcSwap::from_pointee(PublishedState::empty()))
}

/// Where the audit entries about applied changes go.
struct AuditSink {
    /// The records in which they wait for the audit log.
    outbox: LocalRecords,
    sender: mpsc::UnboundedSender<v1::AuditLeaf>,
    /// The host whose clock timestamps them.
    host: Arc<dyn Host>,
}

impl AuditSink {
    fn send(&self, entries: Vec<v1::AuditLeaf>) -> Result<(), Fatal> {
        for entry in audit_outbox::store(&self.outbox, entries).map_err(Fatal::Store)? {
            // The recorder runs until the node stops.
            let _ = self.sender.send(entry);
        }
        Ok(())
    }
}

/// The adapter through which the consensus layer applies committed log entries to the replicated state, which the
/// `state` crate implements.
pub struct NodeMachine {
    epochs: Arc<Epochs>,
    provider: Arc<dyn Provider>,
    machine: Option<Machine>,
    /// The state that readers will see once the current batch of log entries is applied.
    next: PublishedState,
    /// The state that readers currently see.
    published: PublishedHandle,
    effects: mpsc::UnboundedSender<Effect>,
    audit_sink: Option<AuditSink>,
    /// The audit entries about the batch of log entries that is being applied.
    batch_audit_entries: Vec<v1::AuditLeaf>,
    /// The signing key of this process's boot, by which it recognizes that boot in the log.
    own_boot_key: Option<symbolon_crypto::sign::VerifyingKey>,
    /// The follow-up work that the current batch of log entries causes. It is sent to the node's tasks once readers can
    /// see the batch.
    pending_effects: Vec<Effect>,
    changes: Arc<Changes>,
    /// The log index up to which the in-memory buffer of recent changes to secrets is complete. It is set only after a
    /// roster change: the node then restarts within the same process, and keeps the buffer.
    changes_until: Option<u64>,
    /// The changes to secrets from the batch of log entries that is being applied.
    batch_changes: Vec<v1::Change>,
    /// Whether the stored state was loaded, so that any further one comes from a snapshot.
    is_loaded: bool,
    /// Where dealings are recorded until this process has caught up.
    replayed_dealings: Option<Arc<ReplayedDealings>>,
}

impl NodeMachine {
    /// Creates the node's state machine, which has not applied any log entry or restored any state yet.
    pub fn new(
        epochs: Arc<Epochs>,
        provider: Arc<dyn Provider>,
        published: PublishedHandle,
        effects: mpsc::UnboundedSender<Effect>,
    ) -> Self {
        Self {
            epochs,
            provider,
            machine: None,
            next: PublishedState::empty(),
            published,
            effects,
            audit_sink: None,
            batch_audit_entries: Vec::new(),
            own_boot_key: None,
            pending_effects: Vec::new(),
            changes: Arc::default(),
            changes_until: None,
            is_loaded: false,
            replayed_dealings: None,
            batch_changes: Vec::new(),
        }
    }

    /// Takes over the buffer of recent changes to secrets, when this process restarts its `Member` for a new roster.
    /// The buffer is complete up to log index `until`.
    pub(crate) fn with_changes(mut self, (changes, until): (Arc<Changes>, u64)) -> Self {
        (self.changes, self.changes_until) = (changes, Some(until));
        self
    }

    /// Makes the state machine send audit entries about the changes that it applies to `sender`, after storing them in `outbox`.
    pub(crate) fn with_audit_sender(
        mut self,
        (sender, outbox): (mpsc::UnboundedSender<v1::AuditLeaf>, LocalRecords),
        host: Arc<dyn Host>,
        boot: &crate::Boot,
    ) -> Self {
        self.audit_sink = Some(AuditSink { outbox, sender, host });
        self.own_boot_key = Some(boot.own_key.clone());
        self
    }

    pub(crate) fn with_replayed_dealings(mut self, dealings: Arc<ReplayedDealings>) -> Self {
        self.replayed_dealings = Some(dealings);
        self
    }

    /// Returns whether this process's boot is in the log. Until then, the node applies earlier changes.
    fn has_caught_up(&self) -> bool {
        let mut logged_keys = self.next.boots.values().map(|boot| &boot.signing_key);
        logged_keys.any(|key| Some(key) == self.own_boot_key.as_ref())
    }

    /// Returns the time for the audit entry of the change that is being applied. An earlier change gets the time of the clock
    /// readings that were logged with it.
    fn change_time_ms(&self, host: &dyn Host) -> u64 {
        match self.has_caught_up() {
            // Readers date a change by its earliest entry, which must not be that of a clock that is behind.
            true => host.wall_ms().max(self.next.clocks_ms),
            false => self.next.clocks_ms.max(self.next.log_time_ms),
        }
    }

    fn change_stamp(&self, index: u64, host: &dyn Host) -> operator_actions::ChangeStamp {
        operator_actions::ChangeStamp {
            index,
            log_time_ms: self.next.log_time_ms,
            local_time_ms: self.change_time_ms(host),
        }
    }

    /// Returns the audit entry of the snapshot at `index`, which stands for the log entries from `first_skipped` on.
    fn snapshot_entry(&self, first_skipped: u64, index: u64, host: &dyn Host) -> v1::AuditLeaf {
        let stamp = operator_actions::ChangeStamp {
            local_time_ms: host.wall_ms(),
            ..self.change_stamp(index, host)
        };
        operator_actions::snapshot_entry(first_skipped, stamp)
    }

    /// Queues an audit entry for the change that `entry` made, if operators signed it.
    fn queue_audit_entry(&mut self, view: &impl View, entry: &Entry, machine: &Machine) -> Result<(), Fault> {
        let Some((AuditSink { host, .. }, operators)) = self.audit_sink.as_ref().zip(self.next.operators.as_ref())
        else {
            return Ok(());
        };
        let stamp = self.change_stamp(entry.index, host.as_ref());
        let leaf = if entry.kind == Kind::Successor.number() {
            let next = machine.successor();
            next.map(|next| operator_actions::next_roster_entry(next, operators, stamp))
        } else {
            let fault = Fault::InvariantViolated {
                rule: "a command that was applied parses",
            };
            let command = ParsedCommand::parse(entry.payload.clone()).map_err(|_| fault)?;
            operator_actions::change_entry(&command, (operators, &self.next.policies), view, stamp)?
        };
        if let Some(mut leaf) = leaf {
            if leaf.action == "applyPolicies" {
                leaf.policy_hash = Bytes::copy_from_slice(&machine.policies().hash());
            }
            self.batch_audit_entries.push(leaf);
        }
        Ok(())
    }

    /// Returns the buffer of recent changes to secrets, which watches read.
    pub(crate) fn changes(&self) -> Arc<Changes> {
        Arc::clone(&self.changes)
    }

    /// Copies operators, policies, boots and roster data from `machine` into the next [`PublishedState`], the view of
    /// the state that the node's other tasks read.
    fn refresh(&mut self, machine: &Machine) {
        self.next.operators = Some(Arc::clone(machine.operators()));
        self.next.policies = Arc::clone(machine.policies());
        self.next.policy_version = machine.policy_version();
        self.next.boots = Arc::new(machine.boots().clone());
        self.next.lost = Arc::new(machine.lost().clone());
        self.next.roster_version = Some(machine.epochs().newest().roster.version);
        self.next.successor = machine.successor().cloned().map(Arc::new);
    }

    /// Advances the applied log index to `entry`. If the entry can affect an access decision, also increments
    /// `decision_revision`, which counts such entries.
    fn track_entry(&mut self, entry: &Entry, effects: &[Effect]) {
        self.next.applied = entry.index;
        // A new version never invalidates a decision on an older one, nor does a confirmation or metadata. Time and
        // everything else may.
        let is_harmless = |effect: &Effect| {
            matches!(
                effect,
                Effect::Dealt { .. }
                    | Effect::Confirmed
                    | Effect::Complained { .. }
                    | Effect::Metadata { .. }
                    | Effect::Changed(_)
                    | Effect::Audited(_)
                    | Effect::SnapshotMark
                    | Effect::AuditAnchored { .. }
            )
        };
        if entry.kind == Kind::Ticks.number() || !effects.iter().all(is_harmless) {
            self.next.decision_revision += 1;
        }
    }
}

impl StateMachine for NodeMachine {
    fn apply(&mut self, records: &mut dyn consensus::RecordsMut, entry: Committed<'_>) -> Result<Outcome, Fatal> {
        #[cfg(feature = "sabotage")]
        crate::sabotage::apply(entry.kind);
        let entry = Entry {
            index: entry.index,
            kind: entry.kind,
            payload: entry.payload.clone(),
            chain: entry.chain,
        };
        let mut adapter = RecordsAdapter {
            records,
            fault: RefCell::new(None),
        };
        let mut machine = match self.machine.take() {
            Some(machine) => machine,
            None => {
                Machine::genesis(&mut adapter, &self.epochs.newest().roster);
                let loaded = Machine::load(&adapter, Arc::clone(&self.epochs), Arc::clone(&self.provider));
                let machine = loaded.map_err(|fault| adapter.fatal(fault))?;
                self.refresh(&machine);
                machine
            }
        };

        let applied = machine
            .apply(&mut adapter, &entry)
            .map_err(|fault| adapter.fatal(fault))?;
        if matches!(Kind::from_number(entry.kind), Some(Kind::Ticks)) || self.next.log_time_ms == 0 {
            self.next
                .set_clock(&Clock::read(&adapter).map_err(|fault| adapter.fatal(fault))?);
            self.next.clocks_ms = machine.clocks_ms().unwrap_or(self.next.log_time_ms);
        }

        // The audit entry is built before a change of operators takes effect, so that the signers' names are found.
        let is_operator_effect = |effect: &Effect| {
            matches!(
                effect,
                Effect::Policies
                    | Effect::Operators
                    | Effect::Principals
                    | Effect::Issuers
                    | Effect::Authorities
                    | Effect::WentOn
                    | Effect::RestoreRecorded
                    | Effect::Lost { .. }
            )
        };
        let is_operator_change = match Kind::from_number(entry.kind) {
            Some(Kind::Successor) => !applied.effects.is_empty(),
            // The nodes sign these entries. The roster that the operators signed was recorded when it was applied.
            Some(Kind::SuccessorSigned) => false,
            _ => applied.effects.iter().any(is_operator_effect),
        };
        if is_operator_change {
            self.queue_audit_entry(&adapter, &entry, &machine)
                .map_err(|fault| adapter.fatal(fault))?;
        }

        for effect in &applied.effects {
            match effect {
                Effect::Operators
                | Effect::Policies
                | Effect::Booted { .. }
                | Effect::Lost { .. }
                | Effect::Successor
                | Effect::Succeeded => {
                    self.refresh(&machine);
                }
                Effect::FeatureLevel { level } => self.next.feature_level = *level,
                _ => {}
            }
        }
        self.machine = Some(machine);
        self.track_entry(&entry, &applied.effects);
        if let Some(dealings) = self.replayed_dealings.as_ref().filter(|_| !self.has_caught_up()) {
            applied.effects.iter().for_each(|effect| dealings.add(effect));
        }

        let mark_snapshot = applied.effects.contains(&Effect::SnapshotMark);
        for effect in applied.effects {
            match effect {
                Effect::Changed(change) => self.batch_changes.push(change),
                Effect::Audited(leaf) => {
                    if let Some(AuditSink { host, .. }) = &self.audit_sink {
                        self.batch_audit_entries.push(v1::AuditLeaf {
                            local_time_ms: self.change_time_ms(host.as_ref()),
                            ..*leaf
                        });
                    }
                }
                other => self.pending_effects.push(other),
            }
        }
        Ok(Outcome {
            reply: applied.outcome.encode_to_vec().into(),
            mark_snapshot,
        })
    }

    fn before_commit(&mut self) -> Result<(), Fatal> {
        let entries = std::mem::take(&mut self.batch_audit_entries);
        self.audit_sink.as_ref().map_or(Ok(()), |sink| sink.send(entries))
    }

    fn published(&mut self, _applied: u64) {
        // Changes are stored before the state is published, so that a reader of the state finds all changes up to it.
        // Watches are notified afterwards.
        let new_changes = self.changes.store_batch(self.batch_changes.drain(..));
        self.published.store(Arc::new(self.next.clone()));
        self.changes.notify(new_changes);
        for effect in self.pending_effects.drain(..) {
            // The receiver is gone only while the node stops.
            let _ = self.effects.send(effect);
        }
    }

    fn before_install(&mut self, index: u64) -> Result<(), Fatal> {
        if let Some(AuditSink { outbox, host, .. }) = &self.audit_sink {
            // Only a restart reads this record. Otherwise `restored` replaces it with one that has the snapshot's log time.
            let entry = self.snapshot_entry(self.next.applied + 1, index, host.as_ref());
            audit_outbox::store(outbox, vec![entry]).map_err(Fatal::Store)?;
        }
        Ok(())
    }

    fn restored(&mut self, records: &dyn consensus::View, index: u64) -> Result<(), Fatal> {
        let view = ViewAdapter {
            view: records,
            fault: RefCell::new(None),
        };
        let first_skipped = self.next.applied + 1;
        self.next = PublishedState::empty();
        self.machine = None;
        let clock_record = symbolon_state::View::get(&view, &symbolon_state::keys::clock());
        if clock_record.map_err(|fault| view.fatal(fault))?.is_some() {
            let load = || -> Result<(Machine, Clock, u32), Fault> {
                let machine = Machine::load(&view, Arc::clone(&self.epochs), Arc::clone(&self.provider))?;
                Ok((machine, Clock::read(&view)?, query::feature_level(&view)?))
            };
            let (machine, clock, feature_level) = load().map_err(|fault| view.fatal(fault))?;
            self.refresh(&machine);
            self.next.set_clock(&clock);
            self.next.clocks_ms = clock.log_time_ms();
            self.next.feature_level = feature_level;
            self.machine = Some(machine);
        }
        self.next.applied = index;
        if std::mem::replace(&mut self.is_loaded, true)
            && let Some(sink @ AuditSink { host, .. }) = &self.audit_sink
        {
            sink.send(vec![self.snapshot_entry(first_skipped, index, host.as_ref())])?;
        }
        self.next.decision_revision = self.published.load().decision_revision + 1;
        self.batch_changes.clear();
        // The entries that led to this state, and what each of them changed, are not known.
        if self.changes_until.take() != Some(index) {
            self.changes.restart(index);
        }
        self.published.store(Arc::new(self.next.clone()));
        self.changes.notify_all();
        Ok(())
    }

    fn names_of(&self, key: &[u8], value: &[u8]) -> Vec<(u8, Vec<u8>, Vec<u8>, Bytes)> {
        // A record that does not decode has no names; loading it fails with a clear error.
        let entries = symbolon_state::names_of(key, &Bytes::copy_from_slice(value)).unwrap_or_default();
        entries
            .into_iter()
            .map(|entry| (entry.kind, entry.parent, entry.name, entry.value))
            .collect()
    }
}

/// A cell that keeps the original storage error of a failed read. It is needed because the `state` crate's error type
/// carries only the message.
type FaultSlot = RefCell<Option<StoreFault>>;

fn fatal(slot: &FaultSlot, fault: Fault) -> Fatal {
    match (slot.borrow_mut().take(), fault) {
        (Some(store), _) => Fatal::Store(store),
        (None, Fault::InvariantViolated { rule }) => Fatal::Inconsistent { what: rule },
        (None, fault @ Fault::NewerLevel { .. }) => Fatal::TooOld {
            what: fault.to_string(),
        },
        (None, _) => Fatal::Inconsistent {
            what: "a record does not decode",
        },
    }
}

/// Converts a storage error in `result` to the `state` crate's [`Fault`], which keeps only its message. The original
/// error is saved in `slot`.
fn stash_fault<T>(slot: &FaultSlot, result: Result<T, StoreFault>) -> Result<T, Fault> {
    result.map_err(|fault| {
        let what = fault.to_string();
        *slot.borrow_mut() = Some(fault);
        Fault::Read { what }
    })
}

/// An adapter through which the `state` crate reads a view of the store.
pub struct ViewAdapter<'a> {
    view: &'a dyn consensus::View,
    fault: FaultSlot,
}

impl<'a> ViewAdapter<'a> {
    /// Wraps the consensus crate's `view` of the replicated records, so that the `state` crate can read them.
    pub fn new(view: &'a dyn consensus::View) -> Self {
        Self {
            view,
            fault: RefCell::new(None),
        }
    }

    fn fatal(&self, fault: Fault) -> Fatal {
        fatal(&self.fault, fault)
    }
}

/// An adapter through which the `state` crate reads and writes the records of the batch that is being applied.
struct RecordsAdapter<'a> {
    records: &'a mut dyn consensus::RecordsMut,
    fault: FaultSlot,
}

impl RecordsAdapter<'_> {
    fn fatal(&self, fault: Fault) -> Fatal {
        fatal(&self.fault, fault)
    }
}

macro_rules! view_through {
    ($adapter:ident, $field:ident) => {
        impl symbolon_state::View for $adapter<'_> {
            fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
                stash_fault(&self.fault, self.$field.get(key))
            }

            fn scan(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Bytes)>, Fault> {
                stash_fault(&self.fault, self.$field.scan(prefix, after, limit))
            }

            fn name_get(&self, kind: u8, parent: &[u8], name: &[u8]) -> Result<Option<Bytes>, Fault> {
                stash_fault(&self.fault, self.$field.name_get(kind, parent, name))
            }

            fn names(
                &self,
                kind: u8,
                parent: &[u8],
                after: Option<&[u8]>,
                limit: usize,
            ) -> Result<Vec<(Vec<u8>, Bytes)>, Fault> {
                stash_fault(&self.fault, self.$field.names(kind, parent, after, limit))
            }
        }
    };
}

view_through!(ViewAdapter, view);
view_through!(RecordsAdapter, records);

impl symbolon_state::Records for RecordsAdapter<'_> {
    fn put(&mut self, key: Vec<u8>, value: Bytes) {
        self.records.put(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.records.delete(key);
    }

    fn name_put(&mut self, kind: u8, parent: &[u8], name: &[u8], value: Bytes) {
        self.records.name_put(kind, parent, name, value);
    }

    fn name_delete(&mut self, kind: u8, parent: &[u8], name: &[u8]) {
        self.records.name_delete(kind, parent, name);
    }
}
