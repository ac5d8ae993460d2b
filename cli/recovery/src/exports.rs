//! Verifies exported audit logs, and reads the changes in them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use symbolon_audit::changes::{Change, Tally};
use symbolon_audit::gap::describe_loss;
use symbolon_audit::scan::{ScanCounts, ScanRange, find_exports, scan_export};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{format_count, say};
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::{AuditRange, Client};
use symbolon_wire::v1::AuditGap;

use crate::secrets::is_about_secret;

pub(crate) const WHOLE_LOG: ScanRange = ScanRange {
    since_ms: 0,
    until_ms: u64::MAX,
};

/// What some exported logs contain.
pub(crate) struct Exports {
    pub(crate) changes: Tally,
    /// The recorded gaps of each log, with its directory.
    gaps: Vec<(PathBuf, Vec<AuditGap>)>,
}

impl Exports {
    /// Adds the changes after each gap that the cluster does not know. They may follow a restore from older backups, so
    /// their indices say nothing about whether they have survived.
    pub(crate) async fn add_changes_after_forgotten_gaps(&mut self, client: &Client) -> Result<(), Error> {
        let mut known_gaps = Vec::new();
        for node in client.roster().indices() {
            // The comparison names a node that does not answer.
            if let Ok(page) = client.audit_entries(node, AuditRange::Tail { limit: 1 }).await {
                known_gaps.push((u32::from(node), page.gaps));
            }
        }
        // An export has no hashes of its gaps.
        let is_forgotten = |gap: &&AuditGap| {
            known_gaps.iter().any(|(node, known)| {
                *node == gap.node
                    && known
                        .iter()
                        .all(|known| (known.number, known.until_ms) != (gap.number, gap.until_ms))
            })
        };
        for (directory, gaps) in &self.gaps {
            let Some(first_index) = gaps.iter().filter(is_forgotten).map(|gap| gap.surviving_size).min() else {
                continue;
            };
            scan_export(directory, client.endpoint().genesis(), WHOLE_LOG, |entry| {
                self.changes.add(&entry, |_| entry.index >= first_index);
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// Verifies and reads exported logs, and reports up to which time they are complete.
pub(crate) fn read(
    client: &Client,
    directories: &[PathBuf],
    is_wanted: impl Fn(&Change) -> bool,
) -> Result<Exports, Error> {
    let threshold = usize::from(client.roster().threshold);
    let (mut tally, mut gaps) = (Tally::default(), Vec::new());
    let mut ends: Vec<(u64, u16)> = Vec::new();
    let mut first_damage: Option<Error> = None;
    let mut has_secret_change = false;
    for directory in directories {
        let exports = if directory.is_file() {
            Vec::new()
        } else {
            find_exports(directory)?
        };
        if exports.is_empty() {
            return Err(usage(format!("{} holds no exported audit log", directory.display()))
                .because("exports as JSON lines or for a SIEM have no signatures, so they cannot be verified")
                .next("pass a directory that symbolon audit export --to DIRECTORY has written"));
        }
        for export in exports {
            let mut end_ms = 0;
            let scanned = scan_export(&export, client.endpoint().genesis(), WHOLE_LOG, |entry| {
                end_ms = end_ms.max(entry.leaf.log_time_ms);
                has_secret_change = has_secret_change || Change::of(&entry.leaf).as_ref().is_some_and(is_about_secret);
                tally.add(&entry, &is_wanted);
                Ok(())
            });
            let (node, counts) = match scanned.map_err(|error| error.because(format!("in {}", export.display()))) {
                // A log is verified before any of its entries is counted, and the other logs may be enough.
                Err(error) => {
                    say(&format!("warning: {} is left out: {}", export.display(), error.message));
                    first_damage.get_or_insert(error);
                    continue;
                }
                Ok(scanned) => scanned,
            };
            warn_of_missing_entries(&export.display().to_string(), &counts);
            ends.push((end_ms, node));
            gaps.push((export, counts.gaps));
        }
    }

    if !has_secret_change && !ends.is_empty() {
        say(
            "warning: these logs have no change of any secret, which earlier builds did not log; repeat deletions, \
             destructions and erasures from your own records",
        );
    }

    // Only the longest log of each node counts.
    ends.sort_unstable_by(|first, second| second.cmp(first));
    let mut nodes = BTreeSet::new();
    ends.retain(|(_, node)| nodes.insert(*node));
    let Some((end_ms, _)) = ends.get(threshold - 1) else {
        if let Some(error) = first_damage {
            return Err(error.next("add an earlier export with another --from; nothing was changed"));
        }
        let found = format_count(nodes.len(), "node", "nodes");
        return Err(usage(format!(
            "these are the logs of {found}, but {threshold} are needed; nothing was changed"
        ))
        .because("a single node could have invented what its log says")
        .next("add the exports of other nodes with further --from options"));
    };
    say(&format!(
        "the last entry that {threshold} of these logs reach is from {}; changes after the export are unknown, so repeat \
         them from your own records",
        format_timestamp(*end_ms)
    ));
    Ok(Exports { changes: tally, gaps })
}

pub(crate) fn warn_of_missing_entries(name: &str, counts: &ScanCounts) {
    if counts.unavailable > 0 {
        say(&format!(
            "warning: {name} has only the hashes of {} entries, so changes among them are unknown",
            counts.unavailable
        ));
    }
    for gap in &counts.gaps {
        say(&format!("note: in {name}, {}", describe_loss(gap)));
    }
}
