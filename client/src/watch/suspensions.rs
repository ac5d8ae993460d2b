//! Notices that a watch on a folder has missed changes, because the client was suspended from their secrets. The watch
//! continues with the other secrets while the suspension lasts, since the client could not read these anyway.

use std::collections::BTreeSet;

use symbolon_wire::v1;

/// What the nodes have said about changes that they left out.
#[derive(Debug, Clone, Default)]
pub(super) struct WithheldReports {
    /// The nodes that have left out a change.
    withholding_nodes: BTreeSet<u16>,
    /// Those of them whose last reply says that nothing in the folder is suspended.
    resumed_nodes: BTreeSet<u16>,
}

impl WithheldReports {
    pub(super) fn record(&mut self, node: u16, reply: &v1::WatchReply) {
        if reply.withheld {
            self.withholding_nodes.insert(node);
        }
        match self.withholding_nodes.contains(&node) && !reply.partly_suspended {
            true => self.resumed_nodes.insert(node),
            false => self.resumed_nodes.remove(&node),
        };
    }

    /// Returns how many nodes have left out a change during a suspension that is over.
    pub(super) fn count(&self) -> usize {
        self.resumed_nodes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_counts_once_it_has_withheld_a_change_and_the_suspension_is_over() {
        let mut reports = WithheldReports::default();
        for (node, withheld, partly_suspended, count) in [
            (1, false, true, 0),
            (1, false, false, 0),
            (1, true, true, 0),
            (2, true, true, 0),
            (1, false, false, 1),
            (2, false, false, 2),
        ] {
            let reply = v1::WatchReply {
                withheld,
                partly_suspended,
                ..v1::WatchReply::default()
            };
            reports.record(node, &reply);
            assert_eq!(reports.count(), count);
        }
    }
}
