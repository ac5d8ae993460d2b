//! Reads from a cluster's audit logs what its state no longer shows: a grant that was made and taken back.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use symbolon_audit::changes::{Change, Tally};
use symbolon_audit::scan::{Archives, CLOCK_SKEW_MAX_MS, ScanRange, scan};
use symbolon_client::{Client, v1};

use crate::agent_parts::Part;
use crate::last_import::LastImport;

/// Returns the changes with this action from `since_ms` on, or `None` if fewer than t logs are readable and complete. The
/// result includes changes that only one node has logged.
pub(super) async fn read(client: &Client, action: &str, since_ms: u64) -> Option<Vec<Change>> {
    let range = ScanRange {
        since_ms: since_ms.saturating_sub(CLOCK_SKEW_MAX_MS),
        until_ms: u64::MAX,
    };
    let (mut tally, mut complete_logs, archives) = (Tally::default(), 0, Archives::default());
    for node in client.roster().indices() {
        let scanning = scan(client, node, range, &archives, |entry| {
            tally.add(&entry, |change| change.action == action);
            Ok(())
        });
        let is_complete = scanning
            .await
            .is_ok_and(|counts| counts.unavailable == 0 && counts.gaps.is_empty());
        complete_logs += u16::from(is_complete);
    }
    (complete_logs >= client.roster().threshold).then(|| tally.into_changes().map(|(change, _)| change).collect())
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
            let changes = changes.iter().rev().filter(|change| change.subject == agent.name);
            changes
                .zip(0..change_count(part, agent))
                .any(|(change, _)| part.was_shared_by(change, agent, other))
        });
    }
    suspects
        .into_iter()
        .map(|(part, agent, _)| part.subject(agent))
        .collect()
}
