//! The table of signed changes: policies, identities, approvals and suspensions, each with its signers.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_audit::changes::may_change_policy_file;
use symbolon_audit::follow::Entry;
use symbolon_audit::requests::{CLOCK_READING_AGE_MAX_MS, is_replayed};
use symbolon_audit::scan::latest_time_ms;
use symbolon_cli_common::times::format_timestamp;
use symbolon_wire::rights::SIGNED_BY;
use symbolon_wire::v1::AuditLeaf;

use crate::csv;
use crate::manifest::{Period, format_day};

pub(crate) const COLUMNS: [&str; 7] = [
    "time",
    "action",
    "subject",
    "details",
    "signed by",
    "signatures",
    "entries",
];

/// What the tables show instead of the signers of a policy file.
pub(crate) const UNKNOWN_SIGNERS: &str = "unknown, because the logs lack a change of policies";

pub(crate) fn is_signed_change(leaf: &AuditLeaf) -> bool {
    leaf.source.is_empty() && leaf.policies.iter().any(|line| line.starts_with(SIGNED_BY))
}

/// Returns whether all nodes log a change with this action. Only the node concerned logs an unsealing, the end of its wait,
/// or a snapshot.
pub(crate) fn is_replicated(action: &str) -> bool {
    !matches!(action, "unseal" | "stopWaiting" | "installSnapshot")
}

/// What logs must agree on about a change. The order is that of the replicated log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Change {
    state_index: u64,
    pub(crate) time_ms: u64,
    pub(crate) action: String,
    subject: String,
    details: String,
    pub(crate) signers: Vec<String>,
    /// The hashes that the logs give for the resulting policies. Earlier builds give none, so logs need not agree on them.
    policy_hashes: Vec<Vec<u8>>,
}

impl Change {
    /// Describes who signed this, such as `ada, bob (policies/7 of 2027-03-14)`. Before the period, a later change may be
    /// among the entries that are only hashes.
    fn describe_signers(&self, period: Period) -> String {
        let caveat = if self.time_ms < period.since_ms {
            ", before the period"
        } else {
            ""
        };
        format!(
            "{} ({} of {}{caveat})",
            self.signers.join(", "),
            self.subject,
            format_day(self.time_ms)
        )
    }
}

/// The changes in all logs.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// A key has the log time, on which all logs agree.
    logged: BTreeMap<Change, LoggedChange>,
}

#[derive(Debug, Clone)]
struct LoggedChange {
    /// The change, with the time at which the first node applied it.
    applied: Change,
    /// The index of its entry, by node.
    entries: BTreeMap<u16, u64>,
    /// The earliest time that any log gives.
    earliest_ms: u64,
    /// When each node applied it, except for those that have replayed it, whose times are only estimates.
    clocks: BTreeMap<u16, u64>,
}

impl LoggedChange {
    fn add(&mut self, entry: &Entry) {
        let (leaf, time_ms) = (&entry.leaf, latest_time_ms(&entry.leaf));
        self.applied
            .policy_hashes
            .extend((!leaf.policy_hash.is_empty()).then(|| leaf.policy_hash.to_vec()));
        // A node that restarts may record a change twice.
        self.entries.entry(entry.node).or_insert(entry.index);
        if !is_replayed(leaf) {
            self.clocks.entry(entry.node).or_insert(time_ms);
        }
        self.earliest_ms = self.earliest_ms.min(time_ms);
        // A minority may have been cut off, or may lie.
        let is_credible = |clock_ms: &u64| {
            2 * self.clocks.len() > self.entries.len() || clock_ms - self.earliest_ms <= CLOCK_READING_AGE_MAX_MS
        };
        self.applied.time_ms = self
            .clocks
            .values()
            .copied()
            .min()
            .filter(is_credible)
            .unwrap_or(self.earliest_ms);
    }
}

impl Changes {
    pub(crate) fn add(&mut self, entry: &Entry) {
        let leaf = &entry.leaf;
        if is_signed_change(leaf) {
            let signers = leaf.policies.iter().filter_map(|line| line.strip_prefix(SIGNED_BY));
            let change = Change {
                state_index: leaf.state_index,
                time_ms: leaf.log_time_ms,
                action: leaf.action.clone(),
                subject: leaf.resource.clone(),
                details: leaf.purpose.clone(),
                signers: signers.map(str::to_owned).collect(),
                policy_hashes: Vec::new(),
            };
            let first = |change: &Change| LoggedChange {
                applied: change.clone(),
                entries: BTreeMap::new(),
                earliest_ms: u64::MAX,
                clocks: BTreeMap::new(),
            };
            self.logged.entry(change).or_insert_with_key(first).add(entry);
        }
    }

    /// Returns the same changes, with the times that earlier builds have given them.
    pub(crate) fn with_earliest_times(&self) -> Self {
        let mut logged = self.logged.clone();
        for change in logged.values_mut() {
            change.applied.time_ms = change.earliest_ms;
        }
        Self { logged }
    }

    fn all(&self) -> impl DoubleEndedIterator<Item = (&Change, &BTreeMap<u16, u64>)> {
        self.logged.values().map(|change| (&change.applied, &change.entries))
    }

    pub(crate) fn within(&self, period: Period) -> impl DoubleEndedIterator<Item = (&Change, &BTreeMap<u16, u64>)> {
        self.all().filter(move |(change, _)| period.contains(change.time_ms))
    }

    /// Returns the changes of policies. Those that `threshold` logs have are certain.
    pub(crate) fn policy_history(&self, threshold: usize) -> PolicyHistory<'_> {
        let changes = self.all().filter(|(change, _)| change.action == "applyPolicies");
        PolicyHistory(
            changes
                .map(|(change, entries)| (change, entries.len() >= threshold))
                .collect(),
        )
    }

    pub(crate) fn table(&self, period: Period) -> String {
        let rows = self
            .within(period)
            .map(|(change, entries)| csv::row(&cells(change, entries)));
        csv::header(&COLUMNS) + &rows.collect::<String>()
    }
}

pub(crate) fn cells(change: &Change, entries: &BTreeMap<u16, u64>) -> [String; 7] {
    let entries: Vec<String> = entries.iter().map(|(node, index)| format!("{node}:{index}")).collect();
    [
        format_timestamp(change.time_ms),
        change.action.clone(),
        change.subject.clone(),
        change.details.clone(),
        change.signers.join(", "),
        change.signers.len().to_string(),
        // The prefix keeps spreadsheets from reading `1:48` as a time.
        format!("entry {}", entries.join(" ")),
    ]
}

/// The changes of policies, oldest first, each with whether it is certain.
pub(crate) struct PolicyHistory<'a>(Vec<(&'a Change, bool)>);

impl PolicyHistory<'_> {
    /// Returns the number of changes that had been applied at a position of the replicated log.
    pub(crate) fn length_at(&self, state_index: u64) -> usize {
        self.0.partition_point(|(change, _)| change.state_index <= state_index)
    }

    /// Returns how many of the first `length` changes have led to the policies with this hash, if the others can belong to
    /// another history.
    pub(crate) fn length_of(&self, policy_hash: &[u8], length: usize) -> Option<usize> {
        let changes = self.0.get(..length)?;
        let position = changes
            .iter()
            .rposition(|(change, _)| change.policy_hashes.iter().any(|hash| hash == policy_hash))?;
        let ((last, is_certain), later) = changes.get(position..)?.split_first()?;
        let is_foreign = |(change, is_other_certain): &(&Change, bool)| {
            is_other_certain != is_certain && !change.policy_hashes.is_empty()
        };
        // Without a rival, restores may be the reason why few logs have it.
        let is_rival = |(other, is_certain): &(&Change, bool)| *is_certain && other.subject == last.subject;
        ((*is_certain || self.0.iter().any(is_rival)) && later.iter().all(is_foreign)).then_some(position + 1)
    }

    /// Returns the first `length` changes. Of two with the same version, it keeps the one from the history of the last.
    pub(crate) fn branch(&self, length: usize) -> Self {
        let changes = self.0.iter().copied().take(length);
        let certainty = changes.clone().next_back().is_some_and(|(_, is_certain)| is_certain);
        let own: BTreeSet<_> = changes
            .clone()
            .filter(|(_, is_certain)| *is_certain == certainty)
            .map(|(change, _)| &change.subject)
            .collect();
        Self(
            changes
                .filter(|(change, is_certain)| *is_certain == certainty || !own.contains(&change.subject))
                .collect(),
        )
    }

    /// Returns whether a request was decided by other policies than the first `length` changes have left, because all logs
    /// lack a change.
    pub(crate) fn lacks_change_to(&self, policy_hash: &[u8], length: usize) -> bool {
        let mut changes = self.0.iter().take(length);
        // Two changes have the same version if a frozen node has another history, to which the certain ones do not belong.
        let is_rival = |(change, _): &(&Change, bool)| {
            self.0
                .iter()
                .any(|(other, is_certain)| *is_certain && other.subject == change.subject)
        };
        let last = match changes
            .clone()
            .rev()
            .take_while(|(_, is_certain)| !is_certain)
            .any(is_rival)
        {
            true => changes.rfind(|(_, is_certain)| *is_certain),
            false => changes.next_back(),
        };
        !policy_hash.is_empty()
            && last.is_some_and(|(change, is_certain)| {
                let hashes = &change.policy_hashes;
                *is_certain && !hashes.is_empty() && hashes.iter().all(|hash| hash != policy_hash)
            })
    }

    /// Describes who has signed a policy file, as it was after the first `length` changes. Restored nodes may lack a change,
    /// and a single node can invent one, so this names the last change and the last certain one.
    pub(crate) fn describe_signers(&self, file: &str, length: usize, period: Period) -> String {
        let mut changes = self
            .0
            .iter()
            .take(length)
            .rev()
            .filter(|(change, _)| may_change_policy_file(&change.details, file));
        match changes.next() {
            None => String::new(),
            Some((last, true)) => last.describe_signers(period),
            Some((last, false)) => {
                let certain = changes.find(|(_, is_certain)| *is_certain);
                let certain =
                    certain.map_or_else(|| "unknown".to_owned(), |(change, _)| change.describe_signers(period));
                format!(
                    "{} according to too few logs, otherwise {certain}",
                    last.describe_signers(period)
                )
            }
        }
    }

    /// Returns whether all logs lack a version of the policies, among the first `length` changes, that may have changed `file`
    /// last.
    pub(crate) fn lacks_version_of(&self, file: &str, length: usize) -> bool {
        let version = |(change, _): &(&Change, bool)| change.subject.strip_prefix("policies/")?.parse::<u64>().ok();
        let changes = self.0.iter().take(length);
        let first = changes
            .clone()
            .rfind(|(change, _)| may_change_policy_file(&change.details, file))
            .and_then(version);
        let last = changes.clone().rfind(|(_, is_certain)| *is_certain).and_then(version);
        let known: BTreeSet<u64> = changes.filter_map(version).collect();
        first
            .zip(last)
            .is_some_and(|(first, last)| (first..last).any(|number| !known.contains(&number)))
    }

    /// Returns the history from which earlier builds have made their reports.
    pub(crate) fn only_certain(&self) -> Self {
        Self(self.0.iter().copied().filter(|(_, is_certain)| *is_certain).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_has_replayed_a_change_does_not_backdate_it() {
        for (clocks, expected_ms) in [
            ([1_000, 2_500, 2_600], 2_500),
            ([2_500, 1_000, 1_000], 2_500),
            ([90_000, 1_000, 90_001], 90_000),
            ([1_000, 1_000, 90_000], 1_000),
        ] {
            let mut changes = Changes::default();
            for (node, local_time_ms) in (1..).zip(clocks) {
                let leaf = AuditLeaf {
                    allowed: true,
                    policies: vec![format!("{SIGNED_BY}op-1")],
                    log_time_ms: 1_000,
                    local_time_ms,
                    ..AuditLeaf::default()
                };
                changes.add(&Entry {
                    node,
                    index: 0,
                    leaf: leaf.into(),
                });
            }
            let time_ms = |changes: &Changes| changes.all().next().unwrap().0.time_ms;
            assert_eq!(
                [time_ms(&changes), time_ms(&changes.with_earliest_times())],
                [expected_ms, 1_000]
            );
        }
    }

    #[test]
    fn a_version_that_all_logs_lack_may_have_changed_any_file() {
        let changes = [(1, "a"), (2, "b"), (4, "b")].map(|(version, file)| Change {
            state_index: version,
            time_ms: 0,
            action: "applyPolicies".to_owned(),
            subject: format!("policies/{version}"),
            details: format!("changed {file}"),
            signers: Vec::new(),
            policy_hashes: Vec::new(),
        });
        let history = PolicyHistory(changes.iter().map(|change| (change, true)).collect());
        let results = [("a", 2), ("a", 3), ("b", 3)].map(|(file, length)| history.lacks_version_of(file, length));
        assert_eq!(results, [false, true, false]);
    }

    #[test]
    fn a_change_that_few_logs_have_is_named_beside_the_last_certain_one() {
        let [first, second, third] = ["op-1", "op-2", "op-3"].map(|signer| Change {
            state_index: 0,
            time_ms: 0,
            action: "applyPolicies".to_owned(),
            subject: "policies".to_owned(),
            details: "changed a.cedar".to_owned(),
            signers: vec![signer.to_owned()],
            policy_hashes: vec![signer.into()],
        });
        let history = PolicyHistory(vec![(&first, true), (&second, true), (&third, false)]);
        assert!(history.lacks_change_to(b"op-1", 2) && !history.lacks_change_to(b"op-2", 2));
        assert_eq!(
            [b"op-1", b"op-2", b"op-3"].map(|hash| history.length_of(hash, 3)),
            [None, Some(2), Some(3)]
        );
        assert_eq!(history.branch(3).0, [(&third, false)]);
        let text = history.describe_signers(
            "a.cedar",
            3,
            Period {
                since_ms: 0,
                until_ms: 1,
            },
        );
        assert!(
            text.starts_with("op-3") && text.contains("otherwise op-2") && !text.contains("op-1"),
            "{text}"
        );
    }
}
