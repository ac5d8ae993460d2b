//! Reads a period of all audit logs, for conclusions that depend on nothing being missing.

use symbolon_audit::follow::Entry;
use symbolon_audit::gap::describe_loss;
use symbolon_audit::scan::{
    Archives, ScanRange, first_index_since, known_rosters, replaced_nodes, replacement_ms, scan,
};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{printable, with_thousands_separators};
use symbolon_cli_common::progress::StepProgress;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::{Client, Code};

use super::audit_saved_logs;

/// The progress line changes after this many entries.
const PROGRESS_STEP: u64 = 100_000;

/// Passes each entry within `span` to `visit`, one log after another. Returns a description of each gap.
pub(super) async fn scan_all(
    client: &Client,
    span: ScanRange,
    archives: &Archives,
    settings: &Settings,
    mut visit: impl FnMut(Entry) -> Result<(), Error>,
) -> Result<Vec<String>, Error> {
    let progress_line = StepProgress::new("Ctrl-C stops it.");
    let (mut entry_count, mut visit_error) = (0, None);
    let (mut gaps, mut nodes_with_gaps) = (Vec::new(), Vec::new());
    let mut replaced = replaced_nodes(client)?;
    if !replaced.is_empty() && all_served_before(client, span.since_ms).await {
        // A new node may have replayed older changes.
        let rosters = known_rosters(client)?;
        replaced.retain(|node| replacement_ms(&rosters, *node) >= span.since_ms);
    }
    for node in client.roster().indices().into_iter().chain(replaced.iter().copied()) {
        let count_and_visit = |entry: Entry| {
            entry_count += 1;
            if entry_count % PROGRESS_STEP == 0 {
                progress_line.show_step(&format!(
                    "read {} audit entries",
                    with_thousands_separators(entry_count)
                ));
            }
            visit(entry).inspect_err(|error| visit_error = Some(error.clone()))
        };
        let result = match replaced.contains(&node) {
            true => audit_saved_logs::scan(client, node, span, archives, settings, count_and_visit),
            false => scan(client, node, span, archives, count_and_visit).await.map(Some),
        };
        if let Some(error) = visit_error.take() {
            return Err(error);
        }
        if let Ok(Some(counts)) = &result {
            gaps.extend(counts.gaps.iter().map(describe_loss));
            gaps.extend(counts.unrecorded_gap.as_deref().map(printable));
            nodes_with_gaps.extend((!counts.gaps.is_empty()).then_some(node));
        }
        match result {
            Err(error) if matches!(error.code, Code::Denied | Code::UnknownKey) => return Err(error),
            Err(error) => gaps.push(format!("the log of node {node} cannot be read: {}", error.message)),
            Ok(None) => gaps.push(format!(
                "node {node} was replaced, and this machine has no copy of its log"
            )),
            Ok(Some(counts)) if counts.unavailable > 0 => gaps.push(format!(
                "{} entries of node {node} are in an archive that it no longer has; pass --archive DIR",
                with_thousands_separators(counts.unavailable)
            )),
            Ok(Some(_)) => {}
        }
    }
    for (node, status) in client.status().await {
        let Ok(status) = status else { continue };
        if let Some(gap) = status
            .unrecorded_gap
            .filter(|gap| gap.overlaps(span.since_ms, span.until_ms))
        {
            // The scan has usually found it too.
            let loss = describe_loss(&gap);
            gaps.extend((!gaps.contains(&loss)).then_some(loss));
        } else if (!nodes_with_gaps.contains(&node) || status.frozen_with_gap) && status.restored_ms > span.since_ms {
            // Earlier builds report only the time of their last restore, and so does a frozen node.
            let time = format_timestamp(status.restored_ms);
            gaps.push(format!(
                "node {node} was restored from a backup at {time}, and has lost the entries after that backup"
            ));
        }
    }
    progress_line.finish();
    Ok(gaps)
}

/// Returns whether the logs of all current nodes begin before `time_ms`.
async fn all_served_before(client: &Client, time_ms: u64) -> bool {
    for node in client.roster().indices() {
        if first_index_since(client, node, 1, time_ms, &Archives::default())
            .await
            .unwrap_or(0)
            == 0
        {
            return false;
        }
    }
    true
}
