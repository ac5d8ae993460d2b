//! What the nodes report about backups and restores.

use symbolon_cli_common::times::now_ms;
use symbolon_wire::v1::{RestoreStatus, StatusReply};

use crate::nodes::{Answer, median};

/// The last restore of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterRestore {
    /// When t nodes, or all that report it, had been restored, in Unix milliseconds.
    pub time_ms: u64,
    /// When the last of the nodes was restored, in Unix milliseconds, according to that node alone.
    pub last_node_ms: u64,
    /// The log index up to which no change was lost. It is the lowest that a node reports, so that a single node cannot
    /// hide a lost change.
    pub surviving_index: u64,
    /// Whether t nodes report it. Otherwise it may be one node's invention.
    pub is_agreed: bool,
    /// Whether an operator has confirmed that the steps after this restore are done.
    pub is_confirmed: bool,
}

impl ClusterRestore {
    /// Returns the restore of the whole cluster, if a node reports one. Only one node knows of it if the other disks
    /// were declared lost or have survived.
    pub fn of(answers: &[Answer]) -> Option<Self> {
        let restores = statuses(answers).filter_map(|(_, status)| status.restore);
        let mut restores: Vec<RestoreStatus> = restores.filter(|restore| restore.with_cluster).collect();
        restores.sort_unstable_by_key(|restore| restore.restored_ms);
        let is_agreed = restores.len() > answers.len() / 2;
        // Nobody could confirm a restore that lies in the future. One slow clock must not make it look so.
        let now_ms = median(answers, |status| status.clock_ms).max(now_ms().ok());
        let now_ms = now_ms.unwrap_or(u64::MAX);
        restores.retain(|restore| is_agreed || restore.restored_ms <= now_ms);
        let time_ms = restores.get(answers.len() / 2).or(restores.last())?.restored_ms;
        let is_confirmed = |time_ms: u64| {
            let is_confirming = |(_, status): &(u16, &StatusReply)| status.restore_confirmed_ms >= time_ms;
            statuses(answers).filter(is_confirming).count() > answers.len() / 2
        };
        // A node whose disk has survived this restore may still report an earlier one.
        let is_same_loss = |restore: &&RestoreStatus| is_confirmed(time_ms) || !is_confirmed(restore.restored_ms);
        let indices = restores
            .iter()
            .filter(is_same_loss)
            .map(|restore| restore.surviving_index);
        Some(Self {
            time_ms,
            is_agreed,
            last_node_ms: restores.last()?.restored_ms,
            surviving_index: indices.filter(|index| *index != 0).min()?,
            is_confirmed: is_confirmed(time_ms),
        })
    }
}

fn statuses(answers: &[Answer]) -> impl Iterator<Item = (u16, &StatusReply)> {
    answers
        .iter()
        .filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)))
}

/// Describes the age of a node's last backup, such as `5 h ago` or `none known`.
pub fn backup_age(status: &StatusReply) -> String {
    match status.clock_ms.saturating_sub(status.backed_up_ms) / 60_000 {
        _ if status.backed_up_ms == 0 => "none known".to_owned(),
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

    #[test]
    fn a_surviving_node_s_earlier_restore_counts_only_while_it_is_unconfirmed() {
        for (restore_confirmed_ms, expected) in [(0, 5), (100, 900)] {
            let answers = [(1, 200, 900), (2, 201, 900), (3, 100, 5)].map(|(node, restored_ms, surviving_index)| {
                let restore = RestoreStatus {
                    restored_ms,
                    surviving_index,
                    with_cluster: true,
                    rejoined: true,
                };
                (
                    node,
                    Ok(StatusReply {
                        restore: Some(restore),
                        restore_confirmed_ms,
                        ..StatusReply::default()
                    }),
                )
            });
            assert_eq!(ClusterRestore::of(&answers).unwrap().surviving_index, expected);
        }
    }
}
