//! The machines of the simulated cluster, and the functions that start them and cut their power.

use crate::clock::Clock;
use crate::environment::Environment;
use crate::error::{BootError, RunError};
use crate::hardware::Hardware;
use crate::history::EventKind;
use crate::limits::SYNC_DELAY;
use crate::rng::SeededRng;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use symbolon_custody::fragments::HolderError;
use symbolon_node_core::{Member, StartError};
use symbolon_state::testing::NodeKeys;
use symbolon_store::MemoryDisk;

/// A function that configures an empty disk, to seed a disk fault.
pub type PrepareDisk = fn(&MemoryDisk);

/// Delay before a node that failed to start because of its disk is started again.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// The node indices of the spare machines, which stay off until they join the cluster.
pub(crate) const SPARES: std::ops::RangeInclusive<u16> = 21..=26;

/// The simulated machines and the nodes that run on them.
pub(crate) struct Cluster {
    pub(crate) environment: Arc<Environment>,
    pub(crate) machines: BTreeMap<u16, Hardware>,
    running: Mutex<BTreeMap<u16, Arc<Member>>>,
    /// The nodes that should run.
    nodes: Mutex<BTreeSet<u16>>,
    /// The machines that were permanently destroyed.
    destroyed: Mutex<BTreeSet<u16>>,
    /// Nodes that lose power right after their next release, and for how long.
    pending_power_cuts: Mutex<BTreeMap<u16, Duration>>,
    /// Nodes that are being started.
    starting: Mutex<BTreeSet<u16>>,
    start_errors: Mutex<Vec<RunError>>,
}

impl Cluster {
    /// Creates all machines, powered off.
    pub(crate) fn new(environment: Arc<Environment>, keys: Vec<NodeKeys>, prepare: Option<PrepareDisk>) -> Arc<Self> {
        let nodes = environment.roster.indices();
        let spares = SPARES.map(|node| {
            let mut rng = SeededRng::new(environment.seed, &format!("spare machine {node}"));
            (node, NodeKeys::new(rng.inner_mut()))
        });
        let machines = nodes.iter().copied().zip(keys).chain(spares).map(|(node, keys)| {
            let disk = MemoryDisk::new();
            disk.set_sync_delay(SYNC_DELAY);
            if let Some(prepare) = prepare {
                prepare(&disk);
            }
            let mut rng = SeededRng::new(environment.seed, &format!("machine {node}"));
            let hardware = Hardware {
                node,
                disk,
                clock: Clock::new(environment.start_time),
                identity: Arc::new(keys.identity),
                seed: keys.seed,
                state_key: rng.bytes(),
                storage_key: rng.bytes(),
                rng: Mutex::new(rng),
            };
            (node, hardware)
        });
        let machines = machines.collect();
        let cluster = Arc::new(Self {
            environment,
            machines,
            running: Mutex::default(),
            nodes: Mutex::new(nodes.into_iter().collect()),
            destroyed: Mutex::default(),
            pending_power_cuts: Mutex::default(),
            starting: Mutex::default(),
            start_errors: Mutex::default(),
        });
        let weak = Arc::downgrade(&cluster);
        cluster.environment.net.after_release(move |node| {
            let Some(cluster) = weak.upgrade() else { return };
            let pending_cut = cluster.pending_power_cuts.lock().remove(&node);
            if let Some(downtime) = pending_cut {
                cluster.cut_power_for(node, downtime);
            }
        });
        cluster
    }

    /// Returns the running member of `node`, or `None` if the node is down.
    pub(crate) fn member(&self, node: u16) -> Option<Arc<Member>> {
        self.running.lock().get(&node).cloned()
    }

    /// Returns the nodes that should be running.
    pub(crate) fn nodes(&self) -> Vec<u16> {
        self.nodes.lock().iter().copied().collect()
    }

    /// Returns the members of the nodes that should be running and are.
    pub(crate) fn members(&self) -> Vec<Arc<Member>> {
        self.nodes().into_iter().filter_map(|node| self.member(node)).collect()
    }

    /// Replaces `leaving` with `joining` in the set of nodes that should be running.
    pub(crate) fn replace(&self, leaving: &[u16], joining: &[u16]) {
        let mut nodes = self.nodes.lock();
        nodes.retain(|node| !leaving.contains(node));
        nodes.extend(joining);
    }

    /// Permanently destroys a machine, with its disk and its HSM token.
    pub(crate) fn destroy(&self, node: u16) {
        self.destroyed.lock().insert(node);
        self.cut_power(node);
    }

    /// Returns the machines that were permanently destroyed.
    pub(crate) fn destroyed(&self) -> BTreeSet<u16> {
        self.destroyed.lock().clone()
    }

    /// Takes the errors that occurred while machines were started.
    pub(crate) fn take_start_errors(&self) -> Vec<RunError> {
        std::mem::take(&mut self.start_errors.lock())
    }

    /// Cuts a node's power immediately. Its unsynced data is lost.
    pub(crate) fn cut_power(&self, node: u16) {
        let Some(member) = self.running.lock().remove(&node) else {
            return;
        };
        self.environment.net.leave(node);
        member.tasks.stop();
        if let Some(machine) = self.machines.get(&node) {
            machine.disk.crash();
        }
        self.environment.recorder.record(EventKind::Stopped { node });
        // Consensus stops automatically, because its store is gone; this only waits for it to stop.
        tokio::spawn(async move { member.consensus.shutdown().await });
    }

    /// Cuts a node's power and starts the machine again after `downtime`.
    pub(crate) fn cut_power_for(self: &Arc<Self>, node: u16, downtime: Duration) {
        self.cut_power(node);
        let cluster = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(downtime).await;
            // Retries, like a service manager.
            while !cluster.start_if_disk_works(node).await {
                tokio::time::sleep(RESTART_DELAY).await;
            }
        });
    }

    /// Schedules a power cut of length `downtime` for right after the node's next release.
    pub(crate) fn cut_power_after_release(&self, node: u16, downtime: Duration) {
        self.pending_power_cuts.lock().insert(node, downtime);
    }

    /// Cancels the power cuts of [`Cluster::cut_power_after_release`] that have not happened yet.
    pub(crate) fn cancel_power_cuts(&self) {
        self.pending_power_cuts.lock().clear();
    }

    /// Starts a node like [`Cluster::start`], but returns `false` instead of recording an error if its disk has failed
    /// or is full.
    async fn start_if_disk_works(self: &Arc<Self>, node: u16) -> bool {
        match self.try_start(node).await {
            Ok(()) => true,
            Err(reason) if reason.is_disk_error() => false,
            Err(reason) => {
                self.record_start_error(node, reason);
                true
            }
        }
    }

    /// Starts a node, unless it is already running. Errors are stored for [`Cluster::take_start_errors`].
    pub(crate) async fn start(self: &Arc<Self>, node: u16) {
        if let Err(reason) = self.try_start(node).await {
            self.record_start_error(node, reason);
        }
    }

    async fn try_start(self: &Arc<Self>, node: u16) -> Result<(), BootError> {
        let is_destroyed = self.destroyed.lock().contains(&node);
        if is_destroyed || self.member(node).is_some() || !self.starting.lock().insert(node) {
            return Ok(());
        }
        let result = self.boot(node, None).await;
        self.starting.lock().remove(&node);
        result
    }

    /// Records why a node failed to start, unless the node has been replaced.
    fn record_start_error(&self, node: u16, reason: BootError) {
        // A node may learn of its replacement before the operator does.
        let is_replaced = matches!(
            reason,
            BootError::Start(StartError::Replaced) | BootError::Holder(HolderError::NotInRoster { .. })
        );
        if self.nodes().contains(&node) && !is_replaced {
            self.start_errors.lock().push(RunError::Boot { node, reason });
        }
    }

    async fn boot(self: &Arc<Self>, node: u16, previous: Option<Arc<Member>>) -> Result<(), BootError> {
        let Some(machine) = self.machines.get(&node) else {
            return Ok(());
        };
        let cluster = Arc::downgrade(self);
        let on_exit = move |error: &StartError| match (cluster.upgrade(), error) {
            (Some(cluster), StartError::RosterChanged) => cluster.switch_to_next_roster(node),
            // The process ends, and its service manager starts it again.
            (Some(cluster), _) => cluster.cut_power_for(node, RESTART_DELAY),
            (None, _) => {}
        };
        let member = machine.boot(&self.environment, previous, on_exit).await?;
        self.running.lock().insert(node, member);
        Ok(())
    }

    /// Continues a node's current boot under the next roster.
    fn switch_to_next_roster(self: &Arc<Self>, node: u16) {
        let cluster = Arc::clone(self);
        let previous = self.member(node);
        tokio::spawn(async move {
            if let Err(reason) = cluster.boot(node, previous).await {
                cluster.record_start_error(node, reason);
            }
        });
    }

    /// Starts every node that does not run.
    pub(crate) async fn start_all(self: &Arc<Self>) {
        for node in self.nodes() {
            self.start(node).await;
        }
    }

    /// Returns whether every node that should be running is running.
    pub(crate) fn all_running(&self) -> bool {
        self.members().len() == self.nodes().len()
    }

    /// Polls until `done` returns true. Returns `false` if that takes longer than `timeout`.
    pub(crate) async fn eventually(&self, timeout: Duration, mut done: impl FnMut(&Self) -> bool) -> bool {
        let deadline = tokio::time::Instant::now() + timeout;
        while !done(self) {
            if tokio::time::Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        true
    }
}
