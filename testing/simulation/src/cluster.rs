//! The three machines: power on, power off.

use crate::clock::Clock;
use crate::environment::Site;
use crate::error::{BootError, RunError};
use crate::hardware::Hardware;
use crate::history::EventKind;
use crate::limits::SYNC;
use crate::rng::Dice;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use symbolon_custody::fragments::HolderError;
use symbolon_node_core::{Member, StartError};
use symbolon_state::testing::NodeKeys;
use symbolon_store::MemoryDisk;

/// Prepares an empty disk: for seeded faults of disks.
pub type PrepareDisk = fn(&MemoryDisk);

/// Delay before a node that failed to start because of its disk is started again.
const RESTART: Duration = Duration::from_millis(500);

/// Machines that stay off until their nodes join.
pub(crate) const SPARES: std::ops::RangeInclusive<u16> = 21..=26;

/// The machines, and what runs on them.
pub(crate) struct Cluster {
    pub(crate) site: Arc<Site>,
    pub(crate) machines: BTreeMap<u16, Hardware>,
    running: Mutex<BTreeMap<u16, Arc<Member>>>,
    /// The nodes that should run.
    nodes: Mutex<BTreeSet<u16>>,
    /// Machines that exist no more.
    burnt: Mutex<BTreeSet<u16>>,
    /// Nodes that lose power right after their next release, and for how long.
    armed: Mutex<BTreeMap<u16, Duration>>,
    /// Nodes that are being started.
    starting: Mutex<BTreeSet<u16>>,
    troubles: Mutex<Vec<RunError>>,
}

impl Cluster {
    /// All machines, powered off.
    pub(crate) fn new(site: Arc<Site>, keys: Vec<NodeKeys>, prepare: Option<PrepareDisk>) -> Arc<Self> {
        let nodes = site.roster.indices();
        let spares = SPARES.map(|node| {
            let mut dice = Dice::new(site.seed, &format!("spare machine {node}"));
            (node, NodeKeys::new(dice.rng()))
        });
        let machines = nodes.iter().copied().zip(keys).chain(spares).map(|(node, keys)| {
            let disk = MemoryDisk::new();
            disk.set_sync_delay(SYNC);
            if let Some(prepare) = prepare {
                prepare(&disk);
            }
            let mut dice = Dice::new(site.seed, &format!("machine {node}"));
            let hardware = Hardware {
                node,
                disk,
                clock: Clock::new(site.epoch),
                identity: Arc::new(keys.identity),
                seed: keys.seed,
                state_key: dice.bytes(),
                storage_key: dice.bytes(),
                dice: Mutex::new(dice),
            };
            (node, hardware)
        });
        let machines = machines.collect();
        let cluster = Arc::new(Self {
            site,
            machines,
            running: Mutex::default(),
            nodes: Mutex::new(nodes.into_iter().collect()),
            burnt: Mutex::default(),
            armed: Mutex::default(),
            starting: Mutex::default(),
            troubles: Mutex::default(),
        });
        let weak = Arc::downgrade(&cluster);
        cluster.site.net.after_release(move |node| {
            let Some(cluster) = weak.upgrade() else { return };
            let armed = cluster.armed.lock().remove(&node);
            if let Some(down) = armed {
                cluster.cut_power_for(node, down);
            }
        });
        cluster
    }

    /// The node that runs on a machine.
    pub(crate) fn member(&self, node: u16) -> Option<Arc<Member>> {
        self.running.lock().get(&node).cloned()
    }

    /// The nodes that should run.
    pub(crate) fn nodes(&self) -> Vec<u16> {
        self.nodes.lock().iter().copied().collect()
    }

    /// Those of them that run.
    pub(crate) fn members(&self) -> Vec<Arc<Member>> {
        self.nodes().into_iter().filter_map(|node| self.member(node)).collect()
    }

    /// From now on, `joining` should run in place of `leaving`.
    pub(crate) fn replace(&self, leaving: &[u16], joining: &[u16]) {
        let mut nodes = self.nodes.lock();
        nodes.retain(|node| !leaving.contains(node));
        nodes.extend(joining);
    }

    /// Burns a machine down, with its disk and its token.
    pub(crate) fn burn(&self, node: u16) {
        self.burnt.lock().insert(node);
        self.cut_power(node);
    }

    /// The machines that burnt down.
    pub(crate) fn burnt(&self) -> BTreeSet<u16> {
        self.burnt.lock().clone()
    }

    /// Takes the errors that occurred while machines were started.
    pub(crate) fn troubles(&self) -> Vec<RunError> {
        std::mem::take(&mut self.troubles.lock())
    }

    /// Cuts a node's power at once: its unsynced data is lost.
    pub(crate) fn cut_power(&self, node: u16) {
        let Some(member) = self.running.lock().remove(&node) else {
            return;
        };
        self.site.net.leave(node);
        member.tasks.stop();
        if let Some(machine) = self.machines.get(&node) {
            machine.disk.crash();
        }
        self.site.recorder.note(EventKind::Stopped { node });
        // The agreement ends by itself, because its store is gone; this only waits for the end.
        tokio::spawn(async move { member.consensus.shutdown().await });
    }

    /// Cuts a node's power and starts the machine again after `down`.
    pub(crate) fn cut_power_for(self: &Arc<Self>, node: u16, down: Duration) {
        self.cut_power(node);
        let cluster = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(down).await;
            // Retries, like a service manager.
            while !cluster.start_unless_disk(node).await {
                tokio::time::sleep(RESTART).await;
            }
        });
    }

    /// Cuts a node's power for `down`, right after its next release.
    pub(crate) fn arm(&self, node: u16, down: Duration) {
        self.armed.lock().insert(node, down);
    }

    /// Cancels the power cuts of [`Cluster::arm`] that have not happened yet.
    pub(crate) fn disarm(&self) {
        self.armed.lock().clear();
    }

    /// Like [`Cluster::start`], but a failed or full disk is not recorded as an error; the result is `false` then.
    async fn start_unless_disk(self: &Arc<Self>, node: u16) -> bool {
        match self.try_start(node).await {
            Ok(()) => true,
            Err(reason) if reason.of_the_disk() => false,
            Err(reason) => {
                self.failed(node, reason);
                true
            }
        }
    }

    /// Starts a node, unless it runs. Errors are kept for [`Cluster::troubles`].
    pub(crate) async fn start(self: &Arc<Self>, node: u16) {
        if let Err(reason) = self.try_start(node).await {
            self.failed(node, reason);
        }
    }

    async fn try_start(self: &Arc<Self>, node: u16) -> Result<(), BootError> {
        let burnt = self.burnt.lock().contains(&node);
        if burnt || self.member(node).is_some() || !self.starting.lock().insert(node) {
            return Ok(());
        }
        let started = self.boot(node, None).await;
        self.starting.lock().remove(&node);
        started
    }

    /// Keeps the reason why a node does not start. One that was replaced need not.
    fn failed(&self, node: u16, reason: BootError) {
        // It may learn of its replacement before the operator does.
        let is_replaced = matches!(
            reason,
            BootError::Start(StartError::Replaced) | BootError::Holder(HolderError::NotInRoster { .. })
        );
        if self.nodes().contains(&node) && !is_replaced {
            self.troubles.lock().push(RunError::Boot { node, reason });
        }
    }

    async fn boot(self: &Arc<Self>, node: u16, before: Option<Arc<Member>>) -> Result<(), BootError> {
        let Some(machine) = self.machines.get(&node) else {
            return Ok(());
        };
        let cluster = Arc::downgrade(self);
        let ended = move |why: &StartError| match (cluster.upgrade(), why) {
            (Some(cluster), StartError::Succeeded) => cluster.go_on(node),
            // The process ends, and its service manager starts it again.
            (Some(cluster), _) => cluster.cut_power_for(node, RESTART),
            (None, _) => {}
        };
        let started = machine.boot(&self.site, before, ended).await?;
        self.running.lock().insert(node, started);
        Ok(())
    }

    /// Goes on with a node's boot under the next roster.
    fn go_on(self: &Arc<Self>, node: u16) {
        let cluster = Arc::clone(self);
        let before = self.member(node);
        tokio::spawn(async move {
            if let Err(reason) = cluster.boot(node, before).await {
                cluster.failed(node, reason);
            }
        });
    }

    /// Starts every node that does not run.
    pub(crate) async fn start_all(self: &Arc<Self>) {
        for node in self.nodes() {
            self.start(node).await;
        }
    }

    /// Whether all nodes run.
    pub(crate) fn complete(&self) -> bool {
        self.members().len() == self.nodes().len()
    }

    /// Polls until `done` returns true; `false` if that takes longer than `within`.
    pub(crate) async fn eventually(&self, within: Duration, mut done: impl FnMut(&Self) -> bool) -> bool {
        let until = tokio::time::Instant::now() + within;
        while !done(self) {
            if tokio::time::Instant::now() >= until {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        true
    }
}
