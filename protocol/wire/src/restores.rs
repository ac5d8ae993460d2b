//! What a node's restore means for the whole cluster.

use crate::v1::{ClusterLoss, RestoreStatus};

impl RestoreStatus {
    /// Returns the cluster's loss, unless this node was restored while enough others kept the log.
    #[must_use]
    pub fn cluster_loss(self) -> Option<ClusterLoss> {
        self.with_cluster.then_some(ClusterLoss {
            time_ms: match self.rejoined_ms {
                0 => self.restored_ms,
                time_ms => time_ms,
            },
            surviving_index: self.surviving_index,
        })
    }
}

impl ClusterLoss {
    /// Returns the loss that covers both `self` and `other`.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self {
            time_ms: self.time_ms.max(other.time_ms),
            surviving_index: self.surviving_index.min(other.surviving_index),
        }
    }
}
