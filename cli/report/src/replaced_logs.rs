//! Finds what the saved log of a replaced node lacks. It may be any earlier export, and that node can no longer be asked.

use std::collections::BTreeMap;
use std::path::Path;

use symbolon_audit::scan::{CLOCK_SKEW_MAX_MS, FROZEN_FILE, latest_time_ms, saved_at_ms, unrecorded_gap_of_export};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::printable;
use symbolon_cli_common::times::format_timestamp;

use crate::changes::is_signed_change;
use crate::logs::{self, Gap};
use crate::manifest::{Period, log_directory};

/// When operators have proposed a roster.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Proposal {
    time_ms: u64,
    /// The cluster was idle from this log time until the proposal.
    previous_entry_ms: u64,
}

/// Returns the gaps that no entry of those logs records. `nodes` have logs in `report`. `replacements` has the
/// version of the roster that removed each replaced node.
pub(crate) fn gaps(
    report: &Path,
    nodes: &[u16],
    replacements: &BTreeMap<u16, u64>,
    period: Period,
) -> Result<Vec<Gap>, Error> {
    if !nodes.iter().any(|node| replacements.contains_key(node)) {
        return Ok(Vec::new());
    }
    let (mut proposals, mut extents) = (BTreeMap::<String, Proposal>::new(), Vec::new());
    for node in nodes {
        let mut previous_entry_ms = 0;
        extents.push(logs::scan(report, *node, period, |entry| {
            let time_ms = latest_time_ms(&entry.leaf);
            if entry.leaf.action == "changeNodes" && is_signed_change(&entry.leaf) {
                // An earlier proposal with this version was withdrawn.
                let latest = proposals.entry(entry.leaf.resource.clone()).or_default();
                *latest = Proposal {
                    time_ms,
                    previous_entry_ms,
                }
                .max(*latest);
            }
            previous_entry_ms = entry.leaf.log_time_ms;
        })?);
    }

    let mut gaps = Vec::new();
    for extent in extents {
        let (node, directory) = (extent.node, log_directory(report, extent.node));
        let Some(version) = replacements.get(&node) else {
            continue;
        };
        let end_ms = extent.last_ms.max(saved_at_ms(&directory));
        let proposal = proposals
            .get(&format!("rosters/{version}"))
            .copied()
            .unwrap_or_default();
        let left_ms = proposal.time_ms.max(end_ms);
        if left_ms < period.since_ms {
            continue;
        }
        // A frozen node's log time stands still soon after the histories have parted.
        let froze_in_period = directory.join(FROZEN_FILE).exists() && !logs::is_after(extent.last_ms, period);
        gaps.extend(froze_in_period.then(|| Gap {
            description: format!("node {node} was frozen, so the cluster may lack the changes that only its log has"),
            span: 0..0,
        }));
        gaps.extend(unrecorded_gap_of_export(&directory)?.map(|text| Gap {
            description: printable(&text),
            span: 0..left_ms,
        }));
        if end_ms.saturating_add(CLOCK_SKEW_MAX_MS) < proposal.previous_entry_ms.min(period.until_ms) {
            let (end, left) = (format_timestamp(end_ms), format_timestamp(left_ms));
            gaps.push(Gap {
                description: format!(
                    "the saved log of node {node} ends at {end}, but that node was replaced at {left}"
                ),
                span: end_ms..left_ms,
            });
        }
    }
    Ok(gaps)
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use symbolon_wire::framed::write_framed;
    use symbolon_wire::v1::AuditLeaf;

    use super::*;

    fn write_log(report: &Path, node: u16, action: &str, log_time_ms: u64) {
        let leaf = AuditLeaf {
            action: action.to_owned(),
            resource: "rosters/2".to_owned(),
            policies: vec!["signed by ada".to_owned()],
            log_time_ms,
            ..AuditLeaf::default()
        };
        let (directory, mut bytes) = (log_directory(report, node), Vec::new());
        write_framed(&mut bytes, &leaf.encode_to_vec()).unwrap();
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("leaves"), bytes.repeat(2)).unwrap();
    }

    #[test]
    fn the_saved_log_of_a_frozen_node_is_named() {
        let report = tempfile::tempdir().unwrap();
        write_log(report.path(), 3, "destroy", 1_000);
        std::fs::write(log_directory(report.path(), 3).join(FROZEN_FILE), "").unwrap();
        let found = gaps(
            report.path(),
            &[3],
            &[(3, 2)].into(),
            Period {
                since_ms: 0,
                until_ms: 2_000,
            },
        );
        assert!(found.unwrap().pop().unwrap().description.contains("was frozen"));
    }

    #[test]
    fn a_log_that_was_saved_long_before_the_replacement_has_a_gap_until_then() {
        for (saved_ms, since_ms, until_ms, expected) in [
            (1_000, 0, u64::MAX, Some(1_000..900_000)),
            (899_000, 0, u64::MAX, None),
            (1_000, 0, 900, None),
            (1_000, 900_001, u64::MAX, None),
        ] {
            let report = tempfile::tempdir().unwrap();
            write_log(report.path(), 1, "changeNodes", 900_000);
            write_log(report.path(), 3, "read", saved_ms);
            let found = gaps(report.path(), &[1, 3], &[(3, 2)].into(), Period { since_ms, until_ms });
            assert_eq!(found.unwrap().pop().map(|gap| gap.span), expected);
        }
    }
}
