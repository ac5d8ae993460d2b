//! What needs attention about backups and after restores.

use symbolon_audit::gap::describe_loss;
use symbolon_cli_common::times::format_timestamp;
use symbolon_wire::v1::StatusReply;

use super::{Item, Kind};
use crate::command::Command;
use crate::nodes::Answer;
use crate::restore::{ClusterRestore, STEP_AFTER_CONFIRMATION, backup_age, is_backup_misdated};

/// The age from which a backup is overdue, in milliseconds. A node with daily backups has then missed at least one.
const BACKUP_OVERDUE_MS: u64 = 2 * 24 * 3_600_000;

/// Returns the items that follow from the nodes' status replies.
pub(super) fn items(answers: &[Answer], statuses: &[(u16, &StatusReply)]) -> Vec<Item> {
    let item = |kind, text: String, subcommand| Item::new(kind).report(text).command(Command::new(subcommand));
    let mut items = Vec::new();
    if let Some(restore) = ClusterRestore::of(answers).filter(|restore| !restore.is_confirmed) {
        items.push(item(Kind::Restore, remaining_steps(restore), "status"));
    }
    if let Some(text) = unrecorded_gaps(statuses) {
        items.push(item(Kind::Restore, text, "audit gap list"));
    }
    let lacking = statuses.iter().filter(|(_, status)| status.fragments_missing > 0);
    if lacking.count() > answers.len() / 2 {
        let text = "most nodes lack fragments. A version that they all lack cannot be repaired, and must be stored again; \
                    this names them: symbolon list --lost-fragments";
        items.push(item(Kind::Restore, text.to_owned(), "list --lost-fragments"));
    }
    for (node, status) in statuses {
        if status.counting && status.restored_ms != 0 && status.state == "serving" {
            let text =
                format!("node {node} was restored, and is still counting its fragments; keep the others running");
            items.push(item(Kind::NodeWarning, text, "status"));
        }
        if status.backed_up_ms != 0 && status.clock_ms.saturating_sub(status.backed_up_ms) > BACKUP_OVERDUE_MS
            || is_backup_misdated(status)
        {
            let text = format!(
                "node {node} was last backed up {}; on its machine, see: systemctl status symbolon-node-backup",
                backup_age(status)
            );
            items.push(item(Kind::NodeWarning, text, "status"));
        }
    }
    items
}

fn remaining_steps(restore: ClusterRestore) -> String {
    // Gateways believe only a restore that t nodes report.
    let last_steps = match restore.is_agreed {
        true => format!("confirm: symbolon recover --done\n  5. {STEP_AFTER_CONFIRMATION}"),
        false => "let them back. Rotate each password that programs get from this cluster, on a machine that can \
                  (symbolon rotation run PATH), and restart the programs that kept running\n  \
                  5. confirm: symbolon recover --done"
            .to_owned(),
    };
    format!(
        "the cluster was restored at {}, and has lost the changes that no remaining disk or backup had. \
         Removed agents and operators, and erased people, \
         may be back. Keep clients, gateways and rotation timers away at first:\n  \
         1. repeat the lost revocations and erasures: symbolon recover --from LAST-EXPORT-BEFORE-THE-LOSS\n     \
         Without an export, use your own records, and remove each agent whose used invitation is open again.\n  \
         2. store again what this lists: symbolon list --lost-fragments\n  \
         3. if it issues JWTs or certificates: symbolon token rekey --leaked, and symbolon ca rekey --leaked (under a \
         company's CA: ca rekey, ca chain, and then ca rekey --now --drop-old)\n  \
         4. {last_steps}",
        format_timestamp(restore.time_ms)
    )
}

/// Returns whether the node's audit log has an unrecorded gap that `symbolon-node restore` explains.
pub(super) fn awaits_gap_of_restore(status: &StatusReply) -> bool {
    let gap = status.unrecorded_gap.as_ref();
    gap.is_some_and(|gap| gap.until_ms == status.restored_ms)
}

fn unrecorded_gaps(statuses: &[(u16, &StatusReply)]) -> Option<String> {
    let (mut nodes, mut losses) = (Vec::new(), Vec::new());
    for (node, status) in statuses {
        if let Some(gap) = status
            .unrecorded_gap
            .as_ref()
            .filter(|gap| gap.node == u32::from(*node))
        {
            nodes.push(node.to_string());
            losses.push(format!("\n  {}", describe_loss(gap)));
        }
    }
    (!nodes.is_empty()).then(|| {
        format!(
            "an audit log has a gap that operators have not recorded:{}\n  if you have restored it: symbolon audit gap \
             record {}\n  if nobody has, treat the node as compromised",
            losses.concat(),
            nodes.join(" ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attention::nodes;
    use symbolon_wire::v1::{AuditGap, RestoreStatus};

    const NOW_MS: u64 = 1_800_000_000_000;

    fn items_for(statuses: [StatusReply; 3]) -> Vec<Item> {
        let serving = |status| StatusReply {
            state: "serving".into(),
            clock_ms: NOW_MS,
            ..status
        };
        let answers: Vec<Answer> = (1..).zip(statuses.map(|status| Ok(serving(status)))).collect();
        nodes::items(&answers, 2, NOW_MS)
    }

    #[test]
    fn the_steps_are_listed_until_most_nodes_have_the_confirmation() {
        let node = |with_cluster, restore_confirmed_ms| StatusReply {
            restore: Some(RestoreStatus {
                restored_ms: 5,
                rejoined: true,
                rejoined_ms: 5,
                with_cluster,
                surviving_index: 9,
            }),
            restore_confirmed_ms,
            ..StatusReply::default()
        };
        assert!(items_for([node(false, 0), node(false, 0), node(false, 0)]).is_empty());
        assert_eq!(items_for([node(true, 0), node(false, 0), node(false, 0)]).len(), 1);
        let items = items_for([node(true, 4), node(true, 4), node(true, 5)]);
        assert!(items[0].to_string().contains("symbolon recover --from"));
        assert!(items_for([node(true, 4), node(true, 5), node(true, 5)]).is_empty());
    }

    #[test]
    fn a_shorter_log_is_an_integrity_alarm_unless_a_restore_explains_it() {
        let kinds = |restored_ms| {
            let status = StatusReply {
                audit_fault: "an anchor over 9 entries; this log has 7".into(),
                unrecorded_gap: Some(AuditGap {
                    node: 1,
                    until_ms: 5,
                    ..AuditGap::default()
                }),
                restored_ms,
                ..StatusReply::default()
            };
            let items = items_for([status, StatusReply::default(), StatusReply::default()]);
            items.iter().map(|item| item.kind).collect::<Vec<_>>()
        };
        assert_eq!(kinds(5), [Kind::Restore]);
        assert_eq!(kinds(0), [Kind::Integrity, Kind::Restore]);
    }

    #[test]
    fn a_restored_node_is_not_healthy_until_it_has_counted_its_fragments() {
        let node = |restored_ms, counting| StatusReply {
            restored_ms,
            counting,
            ..StatusReply::default()
        };
        let items = items_for([node(0, true), node(5, true), node(5, false)]);
        assert!(
            items.len() == 1
                && items[0]
                    .to_string()
                    .starts_with("node 2 was restored, and is still counting")
        );
    }

    #[test]
    fn only_a_backup_that_is_days_old_is_overdue() {
        let node = |age_ms| StatusReply {
            backed_up_ms: NOW_MS - age_ms,
            ..StatusReply::default()
        };
        let items = items_for([node(BACKUP_OVERDUE_MS), node(2 * BACKUP_OVERDUE_MS), node(NOW_MS)]);
        let texts: Vec<String> = items.iter().map(Item::to_string).collect();
        assert!(
            texts.len() == 1 && texts[0].starts_with("node 2 was last backed up 4 days ago"),
            "{texts:?}"
        );
    }
}
