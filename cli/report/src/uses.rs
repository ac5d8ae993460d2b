//! The table of use: who did what with which secret on each day, for what purpose, and who had allowed it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::BuildHasher as _;
use std::path::Path;

use symbolon_audit::follow::Entry;
use symbolon_audit::labels::parse_permit;
use symbolon_audit::requests::is_lookup;
use symbolon_baseline::limits::DAY_MS;
use symbolon_cli_common::failure::Error;
use symbolon_wire::Code;
use symbolon_wire::v1::AuditLeaf;

use crate::changes::{PolicyHistory, UNKNOWN_SIGNERS, is_replicated, is_signed_change};
use crate::csv;
use crate::entry_times::EntryTimes;
use crate::logs::LogReader;
use crate::manifest::{Period, format_day};

const COLUMNS: [&str; 11] = [
    "day",
    "who",
    "action",
    "secret",
    "decision",
    "requests",
    "stated purpose",
    "policies",
    "policy signed by",
    "approved by",
    "entries by node",
];
/// The number of rows of one principal and day beyond which its further purposes are not told apart.
const PRINCIPAL_ROWS_MAX: usize = 20_000;
/// The size of one day's rows in bytes beyond which further paths and purposes are not told apart. It bounds the memory.
const DAY_BYTES_MAX: usize = 120 << 20;
/// The memory in bytes that a row takes in addition to its text.
const ROW_OVERHEAD_BYTES: usize = 200;
/// The text of a cell that stands for many.
const OTHERS: &str = "(others: see the logs)";
/// The separator of the fields in a row's key. Nodes remove control characters from the text of an entry.
const SEPARATOR: &str = "\0";

/// The requests of one row.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Use<'a> {
    pub(crate) day_ms: u64,
    pub(crate) is_allowed: bool,
    pub(crate) requests: u64,
    /// The row as a line of the table.
    pub(crate) line: &'a str,
}

pub(crate) fn header() -> String {
    csv::header(&COLUMNS)
}

/// The number of a row's day, and its other cells. The day is part of it because a log can go on with entries of an
/// earlier day, for example after its node's clock was set back.
type RowKey = (u64, Box<str>);

/// The rows of one day, each with its number of entries by node.
#[derive(Default)]
struct Day {
    rows: BTreeMap<RowKey, Vec<(u16, u64)>>,
    row_counts: HashMap<String, usize>,
    /// A hash of each entry of a change. A node that restarts or is restored may log its last changes again.
    changes: HashSet<u64>,
    bytes: usize,
}

/// Derives the table from the logs of `nodes`, one day after another.
pub(crate) struct UseTable<'a> {
    pub(crate) report: &'a Path,
    pub(crate) nodes: &'a [u16],
    pub(crate) period: Period,
    pub(crate) threshold: usize,
    pub(crate) policy_history: &'a PolicyHistory<'a>,
    pub(crate) times: &'a EntryTimes,
    /// Whether this verifies the report of an earlier build, which has not noticed missing versions of the policies.
    pub(crate) is_earlier_form: bool,
}

impl UseTable<'_> {
    /// Passes each entry of the period to `on_entry`, and each row to `on_row`.
    pub(crate) fn derive(
        &self,
        mut on_entry: impl FnMut(&Entry) -> Result<(), Error>,
        mut on_row: impl FnMut(Use<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut logs = Vec::new();
        for node in self.nodes {
            let mut reader = LogReader::open(self.report, *node)?;
            logs.push((self.next_entry(&mut reader)?, reader));
        }
        let mut signers = HashMap::new();
        // An unsealing must not hold up the older changes on which its node then catches up.
        let day_of = |Entry { leaf, .. }: &Entry| match leaf.source.is_empty() && !is_replicated(&leaf.action) {
            true => leaf.log_time_ms / DAY_MS,
            false => self.times.time_ms(leaf) / DAY_MS,
        };
        while let Some(number) = logs.iter().filter_map(|(next, _)| next.as_ref()).map(day_of).min() {
            let mut day = Day::default();
            for (next, reader) in &mut logs {
                while let Some(entry) = next.take_if(|entry| day_of(entry) <= number) {
                    on_entry(&entry)?;
                    self.add(&mut day, &entry, &mut signers);
                    *next = self.next_entry(reader)?;
                }
            }
            for ((number, key), counts) in day.rows {
                self.finish_row(number * DAY_MS, &key, &counts, &mut on_row)?;
            }
        }
        Ok(())
    }

    fn next_entry(&self, reader: &mut LogReader) -> Result<Option<Entry>, Error> {
        loop {
            match reader.next()? {
                Some(entry) if !self.period.contains(self.times.time_ms(&entry.leaf)) => {}
                entry => return Ok(entry),
            }
        }
    }

    /// `signers` caches who signed a policy file, by its name and the numbers of changes of policies until then, in all
    /// histories and in that of the entry.
    fn add(&self, day: &mut Day, entry: &Entry, signers: &mut HashMap<(String, usize, Option<usize>), String>) {
        let leaf = &*entry.leaf;
        if is_signed_change(leaf) || leaf.resource == "(cluster)" || leaf.principal_name.is_empty() && leaf.allowed {
            return;
        }
        if leaf.source.is_empty() && symbolon_audit::changes::Change::of(leaf).is_some() && !self.is_earlier_form {
            let change = (
                entry.node,
                leaf.state_index,
                &leaf.request_hash,
                &leaf.action,
                &leaf.resource,
            );
            if !day.changes.insert(day.changes.hasher().hash_one(change)) {
                return;
            }
        }
        let policies: Vec<&str> = leaf
            .policies
            .iter()
            .map(String::as_str)
            .filter(|line| is_policy(line))
            .collect();
        let history_length = self.policy_history.length_at(leaf.state_index);
        let own_length = self
            .policy_history
            .length_of(&leaf.policy_hash, history_length)
            .filter(|_| !self.is_earlier_form);
        let mut signed_by: Vec<String> = Vec::new();
        for (_, file) in policies.iter().filter_map(|line| parse_permit(line)) {
            let text = signers
                .entry((file.to_owned(), history_length, own_length))
                .or_insert_with(|| {
                    let branch = own_length.map(|length| self.policy_history.branch(length));
                    let history = branch.as_ref().unwrap_or(self.policy_history);
                    match !self.is_earlier_form && history.lacks_version_of(file, history_length) {
                        true => UNKNOWN_SIGNERS.to_owned(),
                        false => history.describe_signers(file, history_length, self.period),
                    }
                });
            signed_by.extend((!text.is_empty() && !signed_by.contains(text)).then(|| text.clone()));
        }
        if !signed_by.is_empty()
            && own_length.is_none()
            && self.policy_history.lacks_change_to(&leaf.policy_hash, history_length)
        {
            signed_by = vec![UNKNOWN_SIGNERS.to_owned()];
        }
        let approvers: Vec<&str> = leaf
            .policies
            .iter()
            .filter_map(|line| line.strip_prefix("approved by "))
            .collect();
        let (policies, signed_by, approvers) = (policies.join(" | "), signed_by.join(" | "), approvers.join(", "));
        let who = if leaf.principal_name.is_empty() {
            "(unregistered)"
        } else {
            &leaf.principal_name
        };
        let key = |secret: &str, purpose: &str| -> RowKey {
            let fields = [
                who,
                &leaf.action,
                secret,
                decision(leaf),
                purpose,
                &policies,
                &signed_by,
                &approvers,
            ];
            let text = fields.map(|field| field.replace(SEPARATOR, " ")).join(SEPARATOR);
            (self.times.time_ms(leaf) / DAY_MS, text.into())
        };

        let mut row_key = key(&leaf.resource, &leaf.purpose);
        if !day.rows.contains_key(&row_key) {
            let row_count = day.row_counts.entry(who.to_owned()).or_default();
            *row_count += 1;
            if day.bytes >= DAY_BYTES_MAX {
                row_key = key(OTHERS, OTHERS);
            } else if *row_count > PRINCIPAL_ROWS_MAX {
                row_key = key(if leaf.version > 0 { &leaf.resource } else { OTHERS }, OTHERS);
            }
        }
        let row_bytes = row_key.1.len() + ROW_OVERHEAD_BYTES;
        let counts = day.rows.entry(row_key).or_insert_with(|| {
            day.bytes += row_bytes;
            Vec::new()
        });
        match counts.iter_mut().find(|(node, _)| *node == entry.node) {
            Some((_, count)) => *count += 1,
            None => counts.push((entry.node, 1)),
        }
    }

    fn finish_row(
        &self,
        day_ms: u64,
        key: &str,
        counts: &[(u16, u64)],
        on_row: &mut impl FnMut(Use<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut cells: Vec<&str> = key.split(SEPARATOR).collect();
        let decision = cells.get(3).copied().unwrap_or_default();
        let (total, highest) = counts.iter().fold((0, 0), |(total, highest), (_, count)| {
            (total + count, highest.max(*count))
        });
        // Entries have no request id. An allowed request reaches t nodes, a lookup one, and all else every node.
        let requests = match decision {
            "allowed" => highest.max(total / self.threshold.max(1) as u64),
            "allowed to change" => total,
            _ => highest,
        };
        let counts: Vec<String> = counts
            .iter()
            .map(|(node, count)| format!("node {node}: {count}"))
            .collect();
        let (day, requests_text, counts) = (format_day(day_ms), requests.to_string(), counts.join(", "));
        cells.insert(4.min(cells.len()), &requests_text);
        let line = csv::row(&[&[day.as_str()], &cells[..], &[&counts]].concat());
        on_row(Use {
            day_ms,
            is_allowed: matches!(decision, "allowed" | "allowed to change" | "changed"),
            // A change has a row for its lookup too.
            requests: if decision == "changed" { 0 } else { requests },
            line: &line,
        })
    }
}

fn is_policy(line: &str) -> bool {
    line.starts_with("permit \"") || line.starts_with("forbid \"")
}

fn decision(leaf: &AuditLeaf) -> &'static str {
    match Code::from_number(leaf.code) {
        _ if is_lookup(leaf) => "allowed to change",
        _ if leaf.allowed && leaf.source.is_empty() => "changed",
        _ if leaf.allowed => "allowed",
        Some(Code::Denied | Code::UnknownKey) => "denied",
        Some(Code::ApprovalMissing) => "approval missing",
        _ => "failed",
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use symbolon_wire::framed::write_framed;

    use super::*;
    use crate::changes::Changes;
    use crate::logs;
    use crate::manifest::log_directory;

    /// Returns the day and the purpose of each row for days 10 to 19. Each read has its log time and local time in days.
    fn rows(reads: &[(u64, u64, &str)]) -> Vec<(u64, String)> {
        let lines = lines(reads.iter().map(read)).into_iter();
        let purpose_in = |line: &str| line.split(',').nth(6).unwrap().trim_matches('"').to_owned();
        lines.map(|(day, line)| (day, purpose_in(&line))).collect()
    }

    fn read((log_day, local_day, purpose): &(u64, u64, &str)) -> AuditLeaf {
        AuditLeaf {
            log_time_ms: log_day * DAY_MS,
            local_time_ms: local_day * DAY_MS,
            principal_name: "bot".to_owned(),
            source: "127.0.0.1".to_owned(),
            purpose: (*purpose).to_owned(),
            ..AuditLeaf::default()
        }
    }

    /// Returns the rows for a log of node 1, each with its day.
    fn lines(leaves: impl Iterator<Item = AuditLeaf>) -> Vec<(u64, String)> {
        let report = tempfile::tempdir().unwrap();
        let (report, mut bytes) = (report.path(), Vec::new());
        for leaf in leaves {
            write_framed(&mut bytes, &leaf.encode_to_vec()).unwrap();
        }
        std::fs::create_dir_all(log_directory(report, 1)).unwrap();
        std::fs::write(log_directory(report, 1).join("leaves"), bytes).unwrap();
        let period = Period {
            since_ms: 10 * DAY_MS,
            until_ms: 20 * DAY_MS,
        };
        logs::trim(report, 1, period, |_| {}).unwrap();
        let changes = Changes::default();
        let table = UseTable {
            report,
            nodes: &[1],
            period,
            threshold: 1,
            policy_history: &changes.policy_history(1),
            times: &EntryTimes::new(1),
            is_earlier_form: false,
        };
        let mut rows = Vec::new();
        let on_row = |row: Use<'_>| {
            rows.push((row.day_ms / DAY_MS, row.line.to_owned()));
            Ok(())
        };
        table.derive(|_| Ok(()), on_row).unwrap();
        rows
    }

    #[test]
    fn reads_right_after_an_outage_have_their_real_day() {
        let found = rows(&[(5, 5, "earlier"), (5, 12, "a"), (5, 12, "b"), (12, 25, "later")]);
        assert_eq!(found, [(12, "a".to_owned()), (12, "b".to_owned())]);
    }

    #[test]
    fn a_change_that_a_node_has_logged_again_counts_once() {
        let write = |state_index| AuditLeaf {
            action: "write".to_owned(),
            allowed: true,
            source: String::new(),
            request_hash: vec![1].into(),
            state_index,
            ..read(&(12, 12, ""))
        };
        let found = lines([7, 7, 8].map(write).into_iter());
        assert!(
            matches!(&found[..], [(12, line)] if line.contains("node 1: 2")),
            "{found:?}"
        );
    }

    #[test]
    fn a_clock_that_was_ahead_neither_hides_nor_moves_later_reads() {
        let found = rows(&[(11, 99, "far ahead"), (11, 15, "ahead"), (12, 12, "correct")]);
        assert_eq!(found, [(12, "correct".to_owned()), (15, "ahead".to_owned())]);
    }
}
