//! The file `report.json`, which says what a report covers, and the names of the other files.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use symbolon_cli_common::failure::{Error, file, local};
use symbolon_cli_common::times::format_timestamp;

pub(crate) const FORMAT: &str = "symbolon/v1/audit-report";
pub(crate) const MANIFEST_FILE: &str = "report.json";
pub(crate) const CHANGES_FILE: &str = "changes.csv";
pub(crate) const USE_FILE: &str = "use.csv";

/// The time that a report covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// The start, in Unix milliseconds.
    pub since_ms: u64,
    /// The end, which is not part of the period.
    pub until_ms: u64,
}

impl Period {
    pub(crate) fn contains(self, time_ms: u64) -> bool {
        (self.since_ms..self.until_ms).contains(&time_ms)
    }
}

impl std::fmt::Display for Period {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let minute = |time_ms| format!("{:.16}", format_timestamp(time_ms)).replace('T', " ");
        write!(f, "{} to {} UTC", minute(self.since_ms), minute(self.until_ms))
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Manifest {
    pub(crate) format: String,
    pub(crate) period: Period,
    /// The signed rosters, in hexadecimal. They say whose logs the report must have.
    pub(crate) rosters: String,
    /// The gaps that the logs themselves do not show, such as a restore. Only the report's author vouches for this list.
    pub(crate) stated_gaps: Vec<String>,
}

impl Manifest {
    pub(crate) fn read(directory: &Path) -> Result<Self, Error> {
        let path = directory.join(MANIFEST_FILE);
        let next = "pass the directory that symbolon audit report --to has written; \
                    symbolon audit verify --dir checks one exported log";
        let bytes = std::fs::read(&path).map_err(|error| file(&path, &error).next(next))?;
        let manifest = serde_json::from_slice::<Self>(&bytes)
            .ok()
            .filter(|manifest| manifest.format == FORMAT);
        manifest.ok_or_else(|| {
            local(format!(
                "{} is damaged, or from a later version of symbolon",
                path.display()
            ))
            .next(next)
        })
    }
}

/// Returns whether a directory looks like a report.
pub fn is_report(directory: &Path) -> bool {
    directory.join(MANIFEST_FILE).exists() && directory.join("logs").is_dir()
}

pub(crate) fn log_directory(report: &Path, node: u16) -> PathBuf {
    report.join(format!("logs/node-{node}"))
}

pub(crate) fn proof_file(report: &Path, node: u16) -> PathBuf {
    report.join(format!("logs/node-{node}.proof"))
}

/// Formats the day of a time, such as `2027-03-14`.
pub(crate) fn format_day(time_ms: u64) -> String {
    format!("{:.10}", format_timestamp(time_ms))
}
