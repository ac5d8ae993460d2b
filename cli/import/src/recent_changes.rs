//! Reads from a cluster's audit logs what its state no longer shows: a grant that was made and taken back.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use symbolon_audit::changes::{Change, Effect, Tally};
use symbolon_audit::scan::{Archives, CLOCK_SKEW_MAX_MS, ScanRange, scan};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, v1};

use crate::agent_parts::Part;
use crate::last_import::LastImport;

/// A change in at least one log. The others may have lost it in a crash.
pub(super) struct LoggedChange {
    pub(super) change: Change,
    /// Whether t logs have it. Otherwise, a node may have made it up.
    is_confirmed: bool,
}

/// What a cluster's logs show about one action.
struct Logs {
    changes: Vec<LoggedChange>,
    /// The gaps of each log whose other entries could all be read.
    gaps: Vec<Vec<v1::AuditGap>>,
    threshold: usize,
}

impl Logs {
    async fn read(client: &Client, action: &str, since_ms: u64) -> Self {
        let range = ScanRange {
            since_ms: since_ms.saturating_sub(CLOCK_SKEW_MAX_MS),
            until_ms: u64::MAX,
        };
        let (mut tally, mut gaps, archives) = (Tally::default(), Vec::new(), Archives::default());
        for node in client.roster().indices() {
            let scanning = scan(client, node, range, &archives, |entry| {
                tally.add(&entry, |change| change.action == action);
                Ok(())
            });
            let counts = scanning.await.ok().filter(|counts| counts.unavailable == 0);
            gaps.extend(counts.map(|counts| counts.gaps));
        }
        let threshold = usize::from(client.roster().threshold);
        let to_logged = |(change, nodes): (Change, BTreeSet<u16>)| LoggedChange {
            change,
            is_confirmed: nodes.len() >= threshold,
        };
        Self {
            changes: tally.into_changes().map(to_logged).collect(),
            gaps,
            threshold,
        }
    }

    /// Returns whether t logs are readable and complete from `since_ms` on.
    fn are_complete_since(&self, since_ms: u64) -> bool {
        let is_relevant = |gap: &v1::AuditGap| gap.overlaps(since_ms.saturating_sub(CLOCK_SKEW_MAX_MS), u64::MAX);
        self.gaps.iter().filter(|gaps| !gaps.iter().any(is_relevant)).count() >= self.threshold
    }
}

/// Returns the changes with this action from `since_ms` on, or `None` if fewer than t logs are readable and complete.
pub(super) async fn read(client: &Client, action: &str, since_ms: u64) -> Option<Vec<LoggedChange>> {
    let logs = Logs::read(client, action, since_ms).await;
    logs.are_complete_since(since_ms).then_some(logs.changes)
}

/// The undeletions in a cluster's logs, which are read when they are first needed.
pub(super) struct Undeletions {
    since_ms: u64,
    logs: Option<Logs>,
}

impl Undeletions {
    /// Covers the versions that were created from `since_ms` on.
    pub(super) fn since(since_ms: u64) -> Self {
        Self { since_ms, logs: None }
    }

    /// Returns whether somebody has undeleted `version` of `path`, or `None` if the logs cannot show that.
    pub(super) async fn include(&mut self, client: &Client, path: &str, version: &v1::VersionInfo) -> Option<bool> {
        let logs = match &mut self.logs {
            Some(logs) => logs,
            unread => unread
                .insert(while_waiting("reading the audit logs", Logs::read(client, "undelete", self.since_ms)).await),
        };
        let is_undeleted = logs.changes.iter().any(|LoggedChange { change, .. }| {
            change.subject == path
                && matches!(change.effect(), Effect::Undeleted(versions) if versions.may_include(version.version))
        });
        (is_undeleted || logs.are_complete_since(version.created_ms)).then_some(is_undeleted)
    }
}

/// Returns the changes of `subject`, newest first, up to the `count`th confirmed one.
fn newest<'a>(changes: &'a [LoggedChange], subject: &'a str, mut count: u64) -> impl Iterator<Item = &'a Change> {
    let changes = changes
        .iter()
        .rev()
        .filter(move |logged| logged.change.subject == subject);
    changes.map_while(move |logged| {
        (count > 0).then(|| {
            count -= u64::from(logged.is_confirmed);
            &logged.change
        })
    })
}

/// Returns the subjects of the parts in which the `agents` of `client` may have lost something that their counterparts in
/// `others` have. It reads the logs only if such an agent has changed twice since its `recorded_revision`.
pub(super) async fn undone_parts(
    client: &Client,
    [agents, others]: [&BTreeMap<Bytes, v1::Principal>; 2],
    last_import: &LastImport,
    recorded_revision: fn(&LastImport, &str) -> Option<u64>,
) -> BTreeSet<String> {
    let change_count = |part: &Part, agent: &v1::Principal| {
        recorded_revision(last_import, &part.subject(agent))
            .map_or(0, |recorded| agent.revision.saturating_sub(recorded))
    };
    let pairs = agents
        .values()
        .filter_map(|agent| Some((agent, others.get(&agent.id)?)));
    let mut suspects: Vec<_> = pairs
        .flat_map(|(agent, other)| Part::ATTRIBUTES.map(|part| (part, agent, other)))
        .collect();
    suspects.retain(|(part, agent, other)| part.value(agent) != part.value(other) && change_count(part, agent) >= 2);
    let times = suspects
        .iter()
        .map(|(part, agent, _)| last_import.agreed_ms(&part.subject(agent)));
    if let Some(since_ms) = times.min()
        && let Some(changes) = read(client, "changeAgent", since_ms).await
    {
        suspects.retain(|(part, agent, other)| {
            // Each change has raised the revision, so this leaves out those that an import has already seen.
            newest(&changes, &agent.name, change_count(part, agent))
                .any(|change| part.was_shared_by(change, agent, other))
        });
    }
    suspects
        .into_iter()
        .map(|(part, agent, _)| part.subject(agent))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_that_one_node_makes_up_displace_no_real_one() {
        let leaf = v1::AuditLeaf {
            action: "destroy".to_owned(),
            allowed: true,
            request_hash: Bytes::from_static(&[1; 32]),
            ..v1::AuditLeaf::default()
        };
        let changes = [true, false, true, true, false, false].map(|is_confirmed| LoggedChange {
            change: Change::of(&leaf).unwrap(),
            is_confirmed,
        });
        assert_eq!(newest(&changes, "", 2).count(), 4);
    }
}
