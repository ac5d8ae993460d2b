//! Notices that one of the two clusters was rolled back with disk snapshots. Its nodes cannot know that, so each import
//! remembers the last entry of their audit logs, and the next one checks that those entries are still there.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::say;
use symbolon_client::{AuditRange, Client, Code};
use symbolon_crypto::enc::sha256;
use symbolon_monitor::nodes::Answer;
use symbolon_monitor::restore::last_loss_ms;
use symbolon_recovery::revocation::cluster_time_ms;

use crate::differences::Differences;
use crate::origin::KnownCopy;
use crate::record_file::RecordFile;
use crate::restrictions::is_personal;
use crate::source_cluster::Source;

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
    /// When the whole cluster had last been restored, or 0. It is `None` before the first import.
    restored_ms: Option<u64>,
    /// The newest expired, deleted or destroyed version of each secret, by its id. It may have no copy that would show it.
    #[serde(default)]
    revoked: BTreeMap<String, RevokedValue>,
    #[serde(default)]
    copies: BTreeMap<String, KnownCopy>,
}

#[derive(Serialize, Deserialize)]
struct RevokedValue {
    created_ms: u64,
    /// Orders the versions that were written within one step of log time. Earlier builds have recorded none.
    version: Option<u64>,
    /// The last restore or rollback before an import saw the revocation.
    restored_ms: Option<u64>,
}

/// How far a cluster had come at the last import.
pub(super) struct Position {
    file: RecordFile,
    record: Record,
    has_new_rollback: bool,
    has_new_restore: bool,
    /// The time of the last restore of each node that answers, or 0.
    restores: BTreeMap<u16, u64>,
}

impl Position {
    /// Reads the record of the last import, and compares it with `client`, whose nodes have sent `statuses`.
    pub(super) async fn check(client: &Client, statuses: &[Answer], file: RecordFile) -> Result<Self, Error> {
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
                outcomes.extend(has_entry(client, *node, end).await);
            }
        }
        let loss_count = outcomes.iter().filter(|has_entry| !**has_entry).count();
        let has_new_rollback =
            loss_count > 0 && (loss_count == outcomes.len() || loss_count >= usize::from(client.roster().threshold));
        if has_new_rollback {
            record.rolled_back_ms = Some(cluster_time_ms(client).await?);
            record.ends.clear();
        }
        let restored_ms = last_loss_ms(statuses).unwrap_or_default();
        // The record may have been lost together with the cluster.
        let has_new_restore = record.restored_ms.unwrap_or_default() < restored_ms;
        record.restored_ms = record.restored_ms.max(Some(restored_ms));
        Ok(Self {
            has_new_restore,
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

    pub(super) fn ignore_restore_before(&mut self, time_ms: u64) {
        self.has_new_restore &= self.record.restored_ms >= Some(time_ms);
    }

    /// Returns whether the cluster was restored or rolled back since the record was saved.
    pub(super) fn has_lost_changes(&self) -> bool {
        self.has_new_rollback || self.has_new_restore
    }

    /// Returns when the cluster was last restored or rolled back, or 0.
    pub(super) fn last_loss_ms(&self) -> u64 {
        self.record
            .restored_ms
            .max(self.record.rolled_back_ms)
            .unwrap_or_default()
    }

    pub(super) fn rolled_back_ms(&self) -> Option<u64> {
        self.record.rolled_back_ms
    }

    /// Returns the copies that imports have made of this cluster's secrets.
    pub(super) fn known_copies(&mut self) -> &mut BTreeMap<String, KnownCopy> {
        &mut self.record.copies
    }

    /// Notes the secrets whose value is revoked, and takes those values out of `source` that a restore has brought back.
    pub(super) fn skip_revived_values(&mut self, source: &mut Source, differences: &mut Differences) {
        // This cluster records each erasure itself.
        for secret in source
            .secrets
            .iter_mut()
            .filter(|secret| !is_personal(secret.path.as_str()))
        {
            let Some(latest) = secret.metadata.versions.last() else {
                continue;
            };
            let (id, created_ms, restored_ms) = (
                hex::encode(&secret.metadata.secret),
                latest.created_ms,
                source.restored_ms,
            );
            let is_undone = |revoked: &RevokedValue| {
                restored_ms > revoked.restored_ms
                    && (created_ms, latest.version) <= (revoked.created_ms, revoked.version.unwrap_or(u64::MAX))
            };
            let has_ended = secret.latest.is_none() && secret.read_error.is_none();
            let newest_revoked = secret
                .metadata
                .versions
                .iter()
                .rfind(|version| has_ended || version.deleted);
            if !self.record.revoked.get(&id).is_some_and(is_undone) {
                self.record.revoked.remove(&id);
                let revoked = newest_revoked.map(|version| RevokedValue {
                    created_ms: version.created_ms,
                    version: Some(version.version),
                    restored_ms,
                });
                self.record.revoked.extend(revoked.map(|revoked| (id, revoked)));
            } else if secret.latest.take().is_some() {
                differences.conflict(format!(
                    "{} is skipped, because the other cluster has lost its expiry, deletion or destruction in a restore; repeat \
                     that there, or store a good value",
                    secret.path
                ));
            }
        }
    }

    /// Notes where the logs of `client` end now. Call this after using it.
    pub(super) async fn advance(&mut self, client: &Client) {
        let mut is_readable = false;
        for (&node, &restored_ms) in &self.restores {
            let page = client.audit_entries(node, AuditRange::Tail { limit: 1 }).await;
            is_readable |= page.is_ok();
            if let Ok(page) = page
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
        if self.record.ends.is_empty() && !is_readable {
            say("note: you cannot read a cluster's audit logs, so no later import notices a rollback of its disks");
        }
    }

    pub(super) fn save(&self) {
        self.file.save(&self.record);
    }
}

/// Returns `None` if the log cannot be read, or if that entry is archived.
async fn has_entry(client: &Client, node: u16, end: &LogEnd) -> Option<bool> {
    let last = client.audit_entries(node, AuditRange::Tail { limit: 1 }).await.ok()?;
    if last.from < end.index {
        return Some(false);
    }
    let page = client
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
