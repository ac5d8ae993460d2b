//! The gaps that operators have recorded in a node's audit log (docs/specs/audit.md, "Gaps").

use symbolon_wire::rights::SIGNED_BY;
use symbolon_wire::v1;

use crate::client::Client;
use crate::error::Error;

/// A gap in an audit log that operators have signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedGap {
    /// Where the log has lost entries.
    pub gap: v1::AuditGap,
    /// The names of the operators who signed.
    pub signers: Vec<String>,
    /// Whether t nodes report the gap. This is false if it was read from an export, or if too few nodes answered.
    pub is_confirmed: bool,
}

/// Returns the recorded gaps of a node's audit log, oldest first.
///
/// # Errors
/// A node's error, if fewer than t nodes answer.
pub async fn gaps(client: &Client, node: u16) -> Result<Vec<SignedGap>, Error> {
    let anchors = super::prove::fetch_anchors(client, node).await;
    anchors.confirmed.map(|_| anchors.gaps)
}

/// Combines the lists of gaps that different nodes report for one log. A gap that too few report is included too, so
/// that the log's own node cannot hide it while another node is down.
pub(super) fn combine(reports: &[&[v1::RecordedAuditGap]], threshold: usize) -> Vec<SignedGap> {
    let mut gaps: Vec<SignedGap> = Vec::new();
    for recorded in reports.iter().copied().flatten() {
        let reporting = reports.iter().filter(|report| report.contains(recorded));
        let signed = SignedGap {
            gap: recorded.gap.clone().unwrap_or_default(),
            signers: recorded.signers.clone(),
            is_confirmed: reporting.count() >= threshold,
        };
        if !gaps.contains(&signed) {
            gaps.push(signed);
        }
    }
    gaps.sort_by_key(|signed| signed.gap.number);
    gaps
}

/// Returns the gaps of the log of `node` that one of its entries records.
pub(super) fn in_entry(node: u16, leaf: &v1::AuditLeaf) -> impl Iterator<Item = SignedGap> {
    let own_gaps = v1::AuditGap::in_entry(leaf).filter(move |gap| gap.node == u32::from(node));
    own_gaps.map(|gap| {
        let signers = leaf.policies.iter().filter_map(|line| line.strip_prefix(SIGNED_BY));
        SignedGap {
            gap,
            signers: signers.map(str::to_owned).collect(),
            is_confirmed: false,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_can_neither_confirm_nor_hide_a_gap() {
        let recorded = |number| v1::RecordedAuditGap {
            gap: Some(v1::AuditGap {
                number,
                ..v1::AuditGap::default()
            }),
            ..v1::RecordedAuditGap::default()
        };
        let combined = combine(&[&[], &[recorded(1)], &[recorded(1), recorded(2), recorded(2)]], 2);
        let verdicts: Vec<_> = combined
            .iter()
            .map(|signed| (signed.gap.number, signed.is_confirmed))
            .collect();
        assert_eq!(verdicts, [(1, true), (2, false)]);
    }
}
