//! Merges the nodes' reports of changes. A change counts once t nodes report it identically, and a stretch of the log
//! counts as free of changes once t nodes say so. One node can thus neither invent nor hide a change, and none is
//! missed.

use crate::error::Misdeed;
use std::collections::{BTreeMap, BTreeSet};
use symbolon_wire::change::Target;
use symbolon_wire::limits::PATH_BYTES_MAX;
use symbolon_wire::limits::{DELETE_VERSIONS_MAX, VERSIONS_MAX};
use symbolon_wire::v1;

/// Asserts that a change reported to a watch can list all versions of a secret. `Tally::record` rejects a change that
/// lists more than `DELETE_VERSIONS_MAX` versions.
const _: () = assert!(DELETE_VERSIONS_MAX as u64 >= VERSIONS_MAX);

/// The changes to secrets that one node has reported to a watch.
#[derive(Debug, Default)]
struct NodeReport {
    /// The log index up to which the node has reported all changes.
    reported_up_to: u64,
    /// The changes that the node has reported and that t nodes have not agreed on yet, by log index.
    changes: BTreeMap<u64, v1::Change>,
}

/// A comparison of the changes that each node has reported to one watch. A change counts once t nodes report it
/// identically.
#[derive(Debug)]
pub(crate) struct Tally {
    threshold: usize,
    /// The log index up to which t nodes agree on all changes.
    position: u64,
    reports: BTreeMap<u16, NodeReport>,
}

/// The result of trying to advance a watch by comparing the changes that the nodes have reported.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// The next change, which t nodes report identically.
    Change(v1::Change),
    /// More reports from the nodes are needed before the watch can advance.
    Wait,
    /// The nodes disagree about what the log entry with this index changed. At least t nodes have reported on the entry
    /// to the watch, but no t of them say the same.
    Split(u64),
}

impl Tally {
    /// Creates an empty tally of the changes that `nodes` report to a watch. The watch starts after the log index
    /// `position`, and accepts a change once `threshold` nodes agree on it.
    pub(crate) fn new(nodes: impl Iterator<Item = u16>, threshold: usize, position: u64) -> Self {
        let reports = nodes.map(|node| (node, NodeReport::default())).collect();
        Self {
            threshold,
            position,
            reports,
        }
    }

    /// Returns the index in the replicated log up to which t nodes agree on all changes to the watched secrets.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Returns the log index after which to ask `node` for changes.
    pub(crate) fn request_position(&self, node: u16) -> u64 {
        self.reports
            .get(&node)
            .map_or(self.position, |report| report.reported_up_to.max(self.position))
    }

    /// Returns the number of changes that `node` has reported and that t nodes have not agreed on yet.
    pub(crate) fn backlog(&self, node: u16) -> usize {
        self.reports.get(&node).map_or(0, |report| report.changes.len())
    }

    /// Forgets the changes to secrets that individual nodes have reported but t nodes have not agreed on. The watch can
    /// then ask the nodes again.
    pub(crate) fn discard_unsettled(&mut self) {
        self.reports
            .values_mut()
            .for_each(|report| *report = NodeReport::default());
    }

    /// Records a node's `reply` to a request for the changes to `target` after the log index `after`.
    ///
    /// # Errors
    /// [`Misdeed::NotAnAnswer`] if the answer does not match the request.
    pub(crate) fn record(
        &mut self,
        node: u16,
        target: &Target,
        after: u64,
        reply: v1::WatchReply,
    ) -> Result<(), Misdeed> {
        let is_ascending = reply
            .changes
            .is_sorted_by(|change, next| change.log_index < next.log_index);
        let is_valid = |change: &v1::Change| {
            change.log_index > after
                && change.log_index <= reply.upto
                && target.covers(&change.path)
                // No real change is larger, and changes that no other node confirms are kept for a while.
                && change.path.len() <= PATH_BYTES_MAX
                && change.versions.len().max(change.destroyed.len()) <= DELETE_VERSIONS_MAX
        };
        if !is_ascending || !reply.changes.iter().all(is_valid) {
            return Err(Misdeed::NotAnAnswer);
        }
        // An answer to a request from before `discard_unsettled` leaves a gap.
        if after <= self.request_position(node)
            && let Some(report) = self.reports.get_mut(&node)
        {
            let new_changes = reply.changes.into_iter().map(|change| (change.log_index, change));
            report
                .changes
                .extend(new_changes.filter(|(index, _)| *index > self.position));
            report.reported_up_to = report.reported_up_to.max(reply.upto);
        }
        Ok(())
    }

    /// Advances the watch through the log as far as t nodes agree. Returns the next change, or the reason why there is
    /// none yet.
    pub(crate) fn step(&mut self) -> Step {
        loop {
            let upto = self.reported_by_quorum_up_to();
            if upto <= self.position {
                return Step::Wait;
            }
            let first_index = self
                .reports
                .values()
                .filter_map(|report| report.changes.keys().next())
                .min();
            let Some(index) = first_index.copied().filter(|index| *index <= upto) else {
                self.settle(upto);
                return Step::Wait;
            };
            match self.agreed_change(index) {
                None => return Step::Split(index),
                Some(None) => self.settle(index),
                Some(Some(change)) => {
                    self.settle(index);
                    return Step::Change(change);
                }
            }
        }
    }

    /// Returns the log index up to which t nodes have reported all changes.
    fn reported_by_quorum_up_to(&self) -> u64 {
        let mut positions: Vec<u64> = self.reports.values().map(|report| report.reported_up_to).collect();
        positions.sort_unstable_by(|left, right| right.cmp(left));
        let rank = self.threshold.saturating_sub(1);
        positions.get(rank).copied().unwrap_or_default()
    }

    /// Returns the change on which t nodes agree for the log entry `index`, or `Some(None)` if they agree that it has
    /// no change. Returns `None` if no t nodes agree.
    fn agreed_change(&self, index: u64) -> Option<Option<v1::Change>> {
        let reporters = self.reports.values().filter(|report| report.reported_up_to >= index);
        let reported_changes: Vec<Option<&v1::Change>> = reporters.map(|report| report.changes.get(&index)).collect();
        let has_quorum = |candidate: &&Option<&v1::Change>| {
            reported_changes.iter().filter(|other| other == candidate).count() >= self.threshold
        };
        reported_changes.iter().find(has_quorum).map(|change| change.cloned())
    }

    /// Marks the replicated log up to `index` as processed by this watch. Drops the changes that nodes have reported up
    /// to that index.
    fn settle(&mut self, index: u64) {
        self.position = index;
        for report in self.reports.values_mut() {
            report.changes = report.changes.split_off(&index.saturating_add(1));
        }
    }

    /// Describes which changes each node reported for the replicated log's entry at `index`, for error messages.
    pub(crate) fn describe_reports(&self, index: u64) -> Vec<String> {
        let reporters = self.reports.iter().filter(|(_, report)| report.reported_up_to >= index);
        let reported_changes: BTreeSet<(u16, String)> = reporters
            .map(|(node, report)| match report.changes.get(&index) {
                None => (*node, "nothing".to_owned()),
                Some(change) => (*node, format!("a change at {}", crate::error::sanitize(&change.path))),
            })
            .collect();
        reported_changes
            .into_iter()
            .map(|(node, description)| format!("node {node} reports {description} at log index {index}"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally() -> Tally {
        Tally::new(1..=3, 2, 10)
    }

    fn root_folder() -> Target {
        Target::Folder(String::new())
    }

    fn change(log_index: u64, version: u64) -> v1::Change {
        v1::Change {
            log_index,
            path: "prod/key".to_owned(),
            kind: 1,
            versions: vec![version],
            ..v1::Change::default()
        }
    }

    fn record_report(tally: &mut Tally, node: u16, changes: &[v1::Change], upto: u64) {
        let after = tally.request_position(node);
        let changes = changes
            .iter()
            .filter(|change| change.log_index > after)
            .cloned()
            .collect();
        tally
            .record(
                node,
                &root_folder(),
                after,
                v1::WatchReply {
                    changes,
                    upto,
                    ..v1::WatchReply::default()
                },
            )
            .unwrap();
    }

    #[test]
    fn a_change_counts_once_t_nodes_tell_it_and_is_told_once() {
        let mut tally = tally();
        record_report(&mut tally, 1, &[change(12, 1)], 15);
        assert_eq!(tally.step(), Step::Wait);
        record_report(&mut tally, 2, &[change(12, 1)], 12);
        assert_eq!(tally.step(), Step::Change(change(12, 1)));
        assert_eq!(tally.step(), Step::Wait);
        record_report(&mut tally, 3, &[change(12, 1)], 14);
        assert_eq!((tally.step(), tally.position()), (Step::Wait, 14));
    }

    #[test]
    fn one_node_can_neither_invent_nor_hide_nor_alter_a_change() {
        for lie in [
            vec![],
            vec![change(12, 9)],
            vec![change(11, 1), change(12, 1), change(13, 1)],
        ] {
            for first in 1..=3 {
                let mut tally = tally();
                let mut reported = Vec::new();
                // Node 1 lies, and answers first, second or last.
                for node in [1, 2, 3].into_iter().cycle().skip(first).take(3) {
                    let changes = if node == 1 { lie.clone() } else { vec![change(12, 1)] };
                    record_report(&mut tally, node, &changes, 15);
                    while let Step::Change(change) = tally.step() {
                        reported.push(change);
                    }
                }
                assert_eq!((reported, tally.position()), (vec![change(12, 1)], 15), "{lie:?}");
            }
        }
    }

    #[test]
    fn a_node_that_claims_to_have_told_all_for_ever_hides_nothing() {
        let mut tally = tally();
        record_report(&mut tally, 1, &[], u64::MAX);
        record_report(&mut tally, 2, &[change(12, 1)], 15);
        assert_eq!(tally.step(), Step::Split(12));
        record_report(&mut tally, 3, &[change(12, 1)], 15);
        assert_eq!(tally.step(), Step::Change(change(12, 1)));
        assert_eq!((tally.step(), tally.position()), (Step::Wait, 15));
    }

    #[test]
    fn a_disagreement_waits_for_a_third_node_or_a_new_request() {
        let mut tally = tally();
        record_report(&mut tally, 1, &[change(12, 1)], 15);
        record_report(&mut tally, 2, &[], 15);
        assert_eq!(tally.step(), Step::Split(12));
        assert_eq!(tally.describe_reports(12).len(), 2);
        tally.discard_unsettled();
        assert_eq!((tally.step(), tally.request_position(1)), (Step::Wait, 10));
        record_report(&mut tally, 1, &[], 15);
        record_report(&mut tally, 2, &[], 15);
        assert_eq!((tally.step(), tally.position()), (Step::Wait, 15));
    }

    #[test]
    fn an_answer_that_leaves_a_gap_does_not_count() {
        let mut tally = tally();
        let reply = |upto| v1::WatchReply {
            upto,
            ..v1::WatchReply::default()
        };
        tally.record(1, &root_folder(), 12, reply(20)).unwrap();
        tally.record(2, &root_folder(), 12, reply(20)).unwrap();
        assert_eq!((tally.step(), tally.position()), (Step::Wait, 10));
        assert_eq!(tally.request_position(1), 10, "what lies between was never told");
    }

    #[test]
    fn a_node_that_lags_is_asked_from_where_the_others_are() {
        let mut tally = tally();
        record_report(&mut tally, 1, &[change(12, 1)], 30);
        record_report(&mut tally, 2, &[change(12, 1)], 30);
        while tally.step() != Step::Wait {}
        assert_eq!((tally.position(), tally.request_position(3)), (30, 30));
        // An answer to an earlier request repeats changes that are settled.
        tally
            .record(
                3,
                &root_folder(),
                10,
                v1::WatchReply {
                    changes: vec![change(12, 1), change(31, 2)],
                    upto: 31,
                    ..v1::WatchReply::default()
                },
            )
            .unwrap();
        record_report(&mut tally, 1, &[change(31, 2)], 31);
        assert_eq!(tally.step(), Step::Change(change(31, 2)));
    }

    #[test]
    fn an_invalid_watch_answer_is_refused() {
        let elsewhere = v1::Change {
            path: "other/key".to_owned(),
            ..change(12, 1)
        };
        let folder = Target::Folder("prod".to_owned());
        for changes in [
            vec![change(12, 1), change(12, 2)],
            vec![change(13, 1), change(12, 2)],
            vec![change(10, 1)],
            vec![change(16, 1)],
            vec![elsewhere],
            vec![v1::Change {
                versions: vec![1; DELETE_VERSIONS_MAX + 1],
                ..change(12, 1)
            }],
            vec![v1::Change {
                path: format!("prod/{}", "a".repeat(PATH_BYTES_MAX)),
                ..change(12, 1)
            }],
        ] {
            let result = tally().record(
                1,
                &folder,
                10,
                v1::WatchReply {
                    changes,
                    upto: 15,
                    ..v1::WatchReply::default()
                },
            );
            assert_eq!(result, Err(Misdeed::NotAnAnswer));
        }
    }
}
