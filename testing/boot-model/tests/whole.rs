//! A model of three nodes that are backed up at different times while they run, and are then all restored.
//!
//! The nodes are symmetric, so they are backed up in the order 0, 1, 2. An entry must survive if it was acknowledged
//! when any one backup that contains it was taken. That includes everything from before the earliest backup, and every
//! revocation that the node of the newest backup had applied.

use super::model::{Bounds, Disk, Fault, Log, NODES, State, Step};
use super::{Model, Variant};

/// The limits of the search before the restore. After it, there is one more term.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WholeRestoreModel {
    pub(crate) term_max: u8,
    pub(crate) log_max: u8,
    pub(crate) variant: Variant,
}

#[derive(Debug, Clone, Copy, Hash)]
pub(crate) struct ClusterWithBackups {
    cluster: State,
    backups: [Option<Disk>; NODES],
    /// The entries that must survive the restore.
    promised: Log,
    restored: bool,
}

impl WholeRestoreModel {
    fn bounds(&self, restored: bool) -> Bounds {
        Bounds {
            term_max: self.term_max + u8::from(restored),
            log_max: self.log_max,
            fault: Fault::Rollback,
            boots_max: 0,
        }
    }

    /// Returns the state in which all nodes have just booted from `backups`.
    fn restore(&self, backups: [Option<Disk>; NODES], promised: Log) -> ClusterWithBackups {
        let mut cluster = self.initial().cluster;
        cluster.acknowledged = promised;
        for (node, disk) in backups.into_iter().enumerate() {
            cluster = cluster.after_boot(node, disk.unwrap(), self.variant);
        }
        ClusterWithBackups {
            cluster,
            backups: [None; NODES],
            promised: Log::default(),
            restored: true,
        }
    }
}

impl Model for WholeRestoreModel {
    type State = ClusterWithBackups;

    fn initial(&self) -> ClusterWithBackups {
        ClusterWithBackups {
            // No single disk fails in this model.
            cluster: State {
                fault_used: true,
                ..State::initial()
            },
            backups: [None; NODES],
            promised: Log::default(),
            restored: false,
        }
    }

    fn next(&self, state: &ClusterWithBackups, next: &mut Vec<(Step, ClusterWithBackups)>) {
        let mut cluster_steps = Vec::new();
        let bounds = self.bounds(state.restored);
        state.cluster.next(bounds, self.variant, &mut cluster_steps);
        for (step, cluster) in cluster_steps {
            next.push((step, ClusterWithBackups { cluster, ..*state }));
        }
        if state.restored {
            return;
        }

        let node = state.backups.iter().position(Option::is_none).unwrap();
        let disk = state.cluster.processes[node].disk;
        let mut backups = state.backups;
        backups[node] = Some(disk);
        let acknowledged_here = state.cluster.acknowledged.common_prefix(&disk.log);
        let promised = match acknowledged_here.starts_with(&state.promised) {
            true => acknowledged_here,
            false => state.promised,
        };
        // Whatever happens after the last backup is lost with the disks, so the restore can follow immediately.
        next.push(match node + 1 == NODES {
            true => (
                Step("{} is backed up, and all are restored", [node, 0]),
                self.restore(backups, promised),
            ),
            false => (
                Step("{} is backed up", [node, 0]),
                ClusterWithBackups {
                    backups,
                    promised,
                    ..*state
                },
            ),
        });
    }

    fn violation(&self, state: &ClusterWithBackups) -> Option<&'static str> {
        state.cluster.violation(self.variant)
    }

    fn reaches_bounds(&self, state: &ClusterWithBackups) -> bool {
        let serves_again = state.cluster.processes.iter().any(|process| process.serving);
        state.restored && serves_again && state.cluster.leaders[usize::from(self.term_max) + 1].is_some()
    }
}
