//! What the nodes report about backups and restores.

use symbolon_cli_common::times::now_ms;
use symbolon_wire::v1::{ClusterLoss, StatusReply};

use crate::nodes::{Answer, median};

/// The last step after a restore. A password that is rotated earlier would lock out programs that cannot fetch it yet.
pub const STEP_AFTER_CONFIRMATION: &str = "let clients and timers back, and restart gateways, symbolon cert and notify. \
    Each password is then rotated again \
    (by hand, and only in the cluster that programs use: symbolon rotation run). As soon as symbolon rotation list shows \
    none as stale, restart the programs that kept running";

/// The last restore of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterRestore {
    /// When the last of the restored nodes served again, in Unix milliseconds.
    pub time_ms: u64,
    /// The log index up to which no change was lost. It is the lowest that a node reports, so that a single node cannot
    /// hide a lost change.
    pub surviving_index: u64,
    /// Whether t nodes have seen it themselves. Otherwise it may be one node's invention.
    pub is_agreed: bool,
    /// Whether an operator has confirmed that the steps after this restore are done.
    pub is_confirmed: bool,
}

impl ClusterRestore {
    /// Returns the restore of the whole cluster, if a node reports one. Only one node has seen it if the other disks
    /// were declared lost or have survived. The others then repeat what that node has told them.
    pub fn of(answers: &[Answer]) -> Option<Self> {
        let majority = answers.len() / 2 + 1;
        let is_confirmed = |loss: &ClusterLoss| {
            let confirming = statuses(answers).filter(|(_, status)| status.restore_confirmed_ms >= loss.time_ms);
            confirming.count() >= majority.min(statuses(answers).count())
        };
        // Nobody could confirm a restore that lies in the future. One slow clock must not make it look so.
        let now_ms = median(answers, |status| status.clock_ms).max(now_ms().ok());
        let is_valid =
            |loss: &ClusterLoss| loss.surviving_index != 0 && now_ms.is_none_or(|now_ms| loss.time_ms <= now_ms);
        let seen: Vec<_> = statuses(answers)
            .filter_map(|(_, status)| status.restore?.cluster_loss())
            .collect();
        let heard = statuses(answers).filter_map(|(_, status)| status.known_loss);
        let losses: Vec<_> = seen.iter().copied().chain(heard).filter(is_valid).collect();

        let unconfirmed = losses.iter().copied().filter(|loss| !is_confirmed(loss));
        let last_ms = losses.iter().map(|loss| loss.time_ms).max()?;
        let last = losses.iter().copied().filter(|loss| loss.time_ms == last_ms);
        let loss = unconfirmed.chain(last).reduce(ClusterLoss::union)?;
        let witnesses = seen.iter().filter(|other| is_confirmed(other) == is_confirmed(&loss));
        Some(Self {
            time_ms: loss.time_ms,
            surviving_index: loss.surviving_index,
            is_agreed: witnesses.count() >= majority,
            is_confirmed: is_confirmed(&loss),
        })
    }
}

/// Returns when the cluster last lost changes, in Unix milliseconds. Of a frozen node's lost history, the nodes know only
/// through an operator's confirmation.
pub fn last_loss_ms(answers: &[Answer]) -> Option<u64> {
    let reported_ms = ClusterRestore::of(answers).map(|restore| restore.time_ms);
    reported_ms.max(confirmed_ms(answers))
}

/// Returns the time of the last loss that operators have confirmed, according to most of the nodes that answer.
pub fn confirmed_ms(answers: &[Answer]) -> Option<u64> {
    let mut times: Vec<u64> = statuses(answers)
        .map(|(_, status)| status.restore_confirmed_ms)
        .collect();
    times.sort_unstable();
    times
        .get(times.len().checked_sub(1)? / 2)
        .copied()
        .filter(|time_ms| *time_ms != 0)
}

fn statuses(answers: &[Answer]) -> impl Iterator<Item = (u16, &StatusReply)> {
    answers
        .iter()
        .filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)))
}

/// Returns whether the node's clock was ahead at its last backup.
pub(crate) fn is_backup_misdated(status: &StatusReply) -> bool {
    status.backed_up_ms > status.clock_ms.saturating_add(symbolon_audit::scan::CLOCK_SKEW_MAX_MS)
}

/// Describes the age of a node's last backup, such as `5 h ago` or `none known`.
pub fn backup_age(status: &StatusReply) -> String {
    match status.clock_ms.saturating_sub(status.backed_up_ms) / 60_000 {
        _ if status.backed_up_ms == 0 => "none known".to_owned(),
        _ if is_backup_misdated(status) => "at an unknown time".to_owned(),
        minutes @ 0..120 => format!("{minutes} min ago"),
        minutes @ 120..2_880 => format!("{} h ago", minutes / 60),
        minutes => format!("{} days ago", minutes / 1_440),
    }
}

/// Lists the age of each node's last backup in one line. Returns `None` if no node answers.
pub fn describe_backups(answers: &[Answer]) -> Option<String> {
    statuses(answers).next()?;
    let ages = statuses(answers).map(|(node, status)| format!("node {node} {}", backup_age(status)));
    Some(match median(answers, |status| status.backed_up_ms) {
        None => "last backups: none known".to_owned(),
        Some(_) => format!("last backups: {}", ages.collect::<Vec<_>>().join(", ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    use symbolon_wire::v1::RestoreStatus;

    /// Takes each node's time of restore and surviving index.
    fn restore_of(nodes: [(u64, u64); 3], restore_confirmed_ms: u64) -> ClusterRestore {
        let statuses = nodes.map(|(rejoined_ms, surviving_index)| {
            let restore = RestoreStatus {
                // A restart has dated it again.
                restored_ms: 1_000,
                rejoined_ms,
                surviving_index,
                with_cluster: true,
                rejoined: true,
            };
            Ok(StatusReply {
                restore: Some(restore),
                restore_confirmed_ms,
                ..StatusReply::default()
            })
        });
        let answers: Vec<Answer> = (1..).zip(statuses).collect();
        ClusterRestore::of(&answers).unwrap()
    }

    #[test]
    fn a_surviving_node_s_earlier_restore_counts_only_while_it_is_unconfirmed() {
        for (confirmed_ms, expected) in [(0, 5), (100, 900), (201, 900)] {
            let restore = restore_of([(200, 900), (201, 900), (100, 5)], confirmed_ms);
            assert_eq!(
                (restore.surviving_index, restore.is_confirmed),
                (expected, confirmed_ms == 201)
            );
        }
    }

    #[test]
    fn a_confirmation_shows_a_loss_unless_only_one_node_claims_it() {
        for (times, expected) in [([0, 7, 7], Some(7)), ([0, 0, u64::MAX], None)] {
            let statuses = times.map(|restore_confirmed_ms| {
                Ok(StatusReply {
                    restore_confirmed_ms,
                    ..StatusReply::default()
                })
            });
            assert_eq!(last_loss_ms(&(1..).zip(statuses).collect::<Vec<_>>()), expected);
        }
    }

    #[test]
    fn an_earlier_restore_of_all_nodes_does_not_hide_a_loss_that_one_has_seen() {
        let restore = restore_of([(100, 5), (100, 5), (200, 900)], 100);
        assert_eq!(
            (restore.time_ms, restore.is_confirmed, restore.is_agreed),
            (200, false, false)
        );
    }
}
