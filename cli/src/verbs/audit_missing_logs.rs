//! Names the logs that an export of all nodes lacks.

use std::path::{Path, PathBuf};

use symbolon_cli_common::failure::{Error, file};
use symbolon_cli_common::output::{printable, say};
use symbolon_client::audit::{self, Audited};
use symbolon_crypto::Hash;
use symbolon_wire::Code;

/// The file that names the logs which an export of all nodes lacks.
pub(super) const MISSING_LOGS_FILE: &str = "missing-logs";
/// How a line of that file ends if its log is not expected.
pub(super) const LOST_NODE_SUFFIX: &str = ", which was declared lost";

/// Returns the lines about the logs that an export could not write into `directory`.
pub(super) fn read_missing_logs(directory: &Path) -> Result<String, Error> {
    let path = directory.join(MISSING_LOGS_FILE);
    if !path.is_file() {
        return Ok(String::new());
    }
    let text = std::fs::read(&path).map_err(|error| file(&path, &error))?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Returns an error for each of those lines. The log of a lost node only gets a warning.
pub(super) fn missing_log_errors(missing_text: &str) -> Vec<Error> {
    let mut errors = Vec::new();
    for line in missing_text.lines().map(printable) {
        match line.ends_with(LOST_NODE_SUFFIX) {
            true => say(&format!("warning: {line}")),
            false => errors.push(Error::new(Code::NotFound, line).next("once that is solved, export the logs again")),
        }
    }
    errors
}

/// Names the further nodes that have no log among `exports`, if all of those are valid. `results` are their verifications.
pub(super) fn warn_of_absent_logs(
    (exports, results): (&[PathBuf], &[Result<Audited, Error>]),
    missing_text: &str,
    genesis: &Hash,
) {
    let is_named = |node: u16| {
        [':', ',']
            .iter()
            .any(|end| missing_text.contains(&format!("log of node {node}{end}")))
    };
    let Some(present) = results
        .iter()
        .map(|log| log.as_ref().ok().map(|log| log.node))
        .collect::<Option<Vec<u16>>>()
    else {
        return;
    };
    let rosters = exports
        .iter()
        .filter_map(|export| audit::verify_rosters(export, genesis).ok());
    let newest = rosters.max_by_key(|rosters| rosters.newest().version);
    let nodes = newest.iter().flat_map(|rosters| rosters.newest().indices());
    for node in nodes.filter(|node| !present.contains(node) && !is_named(*node)) {
        say(&format!("warning: this directory has no log of node {node}"));
    }
}
