//! Notices that the cluster to import from was rolled back with disk snapshots. Its nodes cannot know that, so each import
//! remembers the last entry of their audit logs, and the next one checks that those entries are still there.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::Settings;
use symbolon_client::{AuditRange, Client, Code};
use symbolon_crypto::enc::sha256;
use symbolon_monitor::nodes::Answer;
use symbolon_recovery::revocation::cluster_time_ms;

use crate::record_file::RecordFile;

/// The last entry of one node's audit log.
#[derive(Serialize, Deserialize)]
struct LogEnd {
    index: u64,
    hash: String,
    /// The time of the node's last restore, or 0. A later one explains why the entry is missing.
    restored_ms: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// By node.
    ends: BTreeMap<u16, LogEnd>,
    /// When an import last noticed a rollback, in Unix milliseconds.
    rolled_back_ms: Option<u64>,
}

/// How far the other cluster had come at the last import.
pub(super) struct SourcePosition {
    file: RecordFile,
    record: Record,
    has_new_rollback: bool,
    /// The time of the last restore of each node that answers, or 0.
    restores: BTreeMap<u16, u64>,
}

impl SourcePosition {
    /// Reads the record of the last import, and compares it with `old`, whose nodes have sent `statuses`.
    pub(super) async fn check(
        (old, new): (&Client, &Client),
        statuses: &[Answer],
        settings: &Settings,
    ) -> Result<Self, Error> {
        let file = RecordFile::of(old, new, settings, "position.json");
        let mut record: Record = file.read()?;
        let restore_of =
            |(node, answer): &Answer| Some((*node, answer.as_ref().ok()?.restore.unwrap_or_default().restored_ms));
        let restores: BTreeMap<u16, u64> = statuses.iter().filter_map(restore_of).collect();
        let mut outcomes = Vec::new();
        for (node, end) in &record.ends {
            if restores
                .get(node)
                .is_some_and(|restored_ms| *restored_ms <= end.restored_ms)
            {
                outcomes.extend(has_entry(old, *node, end).await);
            }
        }
        let loss_count = outcomes.iter().filter(|has_entry| !**has_entry).count();
        let has_new_rollback =
            loss_count > 0 && (loss_count == outcomes.len() || loss_count >= usize::from(old.roster().threshold));
        if has_new_rollback {
            record.rolled_back_ms = Some(cluster_time_ms(old).await?);
            record.ends.clear();
        }
        Ok(Self {
            file,
            record,
            restores,
            has_new_rollback,
        })
    }

    /// Fails once for each rollback, so that the operator first repeats the lost revocations. A dry run does not count.
    pub(super) fn require_no_new_rollback(&self, is_dry_run: bool) -> Result<(), Error> {
        if !self.has_new_rollback {
            return Ok(());
        }
        if !is_dry_run {
            self.save();
        }
        Err(Error::new(
            Code::Conflict,
            "the other cluster seems to have been rolled back, so nothing was imported",
        )
        .because("its audit logs have lost entries since the last import")
        .next(
            "repeat its lost revocations (symbolon --context OLD recover --from EXPORT --since TIME), and import again",
        ))
    }

    pub(super) fn rolled_back_ms(&self) -> Option<u64> {
        self.record.rolled_back_ms
    }

    /// Notes where the logs of `old` end now. Call this after reading from it.
    pub(super) async fn advance(&mut self, old: &Client) {
        for (&node, &restored_ms) in &self.restores {
            // Only operators and auditors may read the logs.
            if let Ok(page) = old.audit_entries(node, AuditRange::Tail { limit: 1 }).await
                && let Some(leaf) = page.leaves.first()
            {
                let (index, hash) = (page.from, hex::encode(sha256(leaf)));
                self.record.ends.insert(
                    node,
                    LogEnd {
                        index,
                        hash,
                        restored_ms,
                    },
                );
            }
        }
        if self.record.ends.is_empty() {
            say(
                "note: you cannot read the other cluster's audit logs, so no later import notices a rollback of its disks",
            );
        }
    }

    pub(super) fn save(&self) {
        self.file.save(&self.record);
    }
}

/// Returns `None` if the log cannot be read, or if that entry is archived.
async fn has_entry(old: &Client, node: u16, end: &LogEnd) -> Option<bool> {
    let last = old.audit_entries(node, AuditRange::Tail { limit: 1 }).await.ok()?;
    if last.from < end.index {
        return Some(false);
    }
    let page = old
        .audit_entries(
            node,
            AuditRange::From {
                index: end.index,
                limit: 1,
            },
        )
        .await
        .ok()?;
    Some(hex::encode(sha256(page.leaves.first()?)) == end.hash)
}
