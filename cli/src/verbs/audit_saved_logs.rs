//! The audit logs of replaced nodes. `node replace` saves them beside the user's configuration, and searches read them there.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use symbolon_audit::follow::Entry;
use symbolon_audit::scan::{
    Archives, CLOCK_SKEW_MAX_MS, FROZEN_FILE, SAVED_AT_FILE, ScanCounts, ScanRange, known_rosters, replacement_ms,
    saved_at_ms, scan_export_with_archives,
};
use symbolon_cli_common::failure::{Error, file, local};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::{Client, audit};
use symbolon_wire::Code;

/// Returns whether other nodes contradict the history of `node`.
pub(super) async fn is_frozen(client: &Client, node: u16) -> bool {
    let status = while_waiting("querying the node", client.node_status(node)).await;
    status.is_ok_and(|status| status.state == "frozen" || status.disputed)
}

/// Marks the exported log in `directory` if its node is frozen. Nothing else shows that once the node is replaced.
async fn mark_if_frozen(client: &Client, node: u16, directory: &Path) -> Result<(), Error> {
    let path = directory.join(FROZEN_FILE);
    match is_frozen(client, node).await {
        true => std::fs::write(&path, "").map_err(|error| file(&path, &error)),
        false => Ok(()),
    }
}

/// Returns the error for a frozen node's log that has no confirmed anchor.
pub(super) fn unconfirmed_error(node: u16) -> Error {
    Error::new(
        Code::AuditBroken,
        format!("too few nodes confirm the audit log of node {node}"),
    )
}

/// Exports the log of `node`. A frozen node's log is exported even if the others do not confirm it, because only it has the
/// changes that they lack. It is then returned together with that error.
pub(super) async fn export(client: &Client, node: u16, to: &Path) -> Result<(audit::Audited, Option<Error>), Error> {
    let error = match while_waiting("fetching and verifying", audit::export(client, node, to)).await {
        Err(error) if error.code == Code::AuditBroken && is_frozen(client, node).await => error,
        Ok(log) if log.anchored.is_none() && is_frozen(client, node).await => unconfirmed_error(node),
        Ok(log) => return mark_if_frozen(client, node, to).await.map(|()| (log, None)),
        Err(error) => return Err(error),
    };
    remove_directory(to)?;
    let log = while_waiting("fetching", audit::export_unanchored(client, node, to)).await?;
    super::audit_gap::mark_unconfirmed_export(to, node)?;
    mark_if_frozen(client, node, to).await?;
    let cause = format!(
        "node {node} is frozen; its log was exported, but only that node vouches for it, and it may lack entries"
    );
    Ok((
        log,
        Some(
            error
                .because(cause)
                .next(format!("symbolon recover --frozen {}", to.display())),
        ),
    ))
}

/// Prints a warning if the exported log in `directory` is that of a frozen node.
pub(super) fn warn_if_frozen(node: u16, directory: &Path) {
    if directory.join(FROZEN_FILE).exists() {
        say(&format!(
            "warning: node {node} was frozen, so the cluster may have lost the changes that only its log has, even erasures: \
             symbolon recover --frozen {} --dry-run",
            directory.display()
        ));
    }
}

/// Returns the local directory for the copy of a node's audit log that is saved before the node leaves the cluster.
pub(super) fn log_directory(client: &Client, node: u16, settings: &Settings) -> PathBuf {
    let name = format!("{}-node-{node}", client.roster().cluster);
    settings.user_file.with_file_name("audit-logs").join(name)
}

/// Saves the audit log of a node that is about to leave the cluster. If the node cannot provide a valid log, this only
/// prints a warning, so that the node can still be replaced.
pub(super) async fn save(client: &Client, node: u16, settings: &Settings) -> Result<(), Error> {
    let target = log_directory(client, node, settings);
    let partial_directory = target.with_extension("unfinished");
    if let Some(parent) = target.parent() {
        let result = DirBuilder::new().recursive(true).mode(0o700).create(parent);
        result.map_err(|error| file(parent, &error))?;
    }
    remove_directory(&partial_directory)?;
    let saved_ms = client.ask_the_time().await;
    match export(client, node, &partial_directory).await {
        Ok((log, unconfirmed)) => {
            match unconfirmed {
                Some(error) => say(&format!(
                    "warning: only node {node} vouches for its log: {}",
                    error.message
                )),
                None => symbolon_audit::exported_gaps::save(&partial_directory, &log)?,
            }
            let time_file = partial_directory.join(SAVED_AT_FILE);
            std::fs::write(&time_file, saved_ms.to_string()).map_err(|error| file(&time_file, &error))?;
            // The node may have been restored since, so that only the earlier copy has its lost entries.
            if target.exists() {
                let earlier = target.with_extension(format!("before-{saved_ms}"));
                std::fs::rename(&target, &earlier).map_err(|error| file(&target, &error))?;
                say(&format!(
                    "note: moved an earlier copy of that log to {}",
                    earlier.display()
                ));
            }
            std::fs::rename(&partial_directory, &target).map_err(|error| file(&target, &error))?;
            say(&format!(
                "saved the audit log of node {node} in {}; give your auditors a copy",
                target.display()
            ));
        }
        Err(error) if error.code == Code::Local => {
            return Err(error
                .because(format!(
                    "the audit log of node {node} must be saved before the node leaves"
                ))
                .next("nothing was changed; correct this, and run the same command again"));
        }
        Err(error) => say(&format!(
            "warning: the audit log of node {node} was not saved: {}. What it sent is in {}",
            error.message,
            partial_directory.display()
        )),
    }
    Ok(())
}

/// Removes a directory with its contents, if it exists.
pub(super) fn remove_directory(directory: &Path) -> Result<(), Error> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(file(directory, &error)),
        _ => Ok(()),
    }
}

/// Verifies this machine's saved copy of a replaced node's audit log, and passes each entry in `span` to `visit`.
/// Prints a warning and returns `None` if there is no such copy.
pub(super) fn scan(
    client: &Client,
    node: u16,
    span: ScanRange,
    archives: &Archives,
    settings: &Settings,
    mut visit: impl FnMut(Entry) -> Result<(), Error>,
) -> Result<Option<ScanCounts>, Error> {
    let directory = log_directory(client, node, settings);
    if !directory.exists() {
        say(&format!(
            "warning: the log of node {node} is missing, because that node was replaced. Entries that only it \
                 recorded are not shown, such as requests that it refused. If you have its exported log, copy that \
                 to {}",
            directory.display()
        ));
        return Ok(None);
    }
    warn_if_frozen(node, &directory);
    let (found, mut scanned) = scan_export_with_archives(
        &directory,
        client.endpoint().genesis(),
        span,
        archives,
        |entry| match entry.node == node {
            true => visit(entry),
            false => Ok(()),
        },
    )?;
    if found != node {
        return Err(local(format!("{} holds the log of node {found}", directory.display())));
    }
    let left_ms = replacement_ms(&known_rosters(client)?, node);
    let end_ms = scanned.last_ms.max(saved_at_ms(&directory));
    let ends_early = end_ms.saturating_add(CLOCK_SKEW_MAX_MS) < left_ms.min(span.until_ms);
    if ends_early && span.since_ms < left_ms {
        let (end, left) = (format_timestamp(end_ms), format_timestamp(left_ms));
        let earlier = scanned.unrecorded_gap.map_or_else(String::new, |text| text + "; ");
        scanned.unrecorded_gap = Some(format!(
            "{earlier}the saved log of node {node} ends at {end}, but that node was replaced at {left}"
        ));
    }
    Ok(Some(scanned))
}
