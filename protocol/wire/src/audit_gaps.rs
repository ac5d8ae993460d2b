//! Gaps in audit logs (docs/specs/audit.md, "Gaps"), and the audit entry that records them.

use crate::v1::{AuditGap, AuditLeaf};

/// The action of the audit entry that records gaps.
pub const RECORD_GAP_ACTION: &str = "recordGap";
/// The maximum number of gaps in one audit log. They all fit in one reply.
pub const GAPS_MAX: u64 = 256;

impl AuditGap {
    /// Returns whether the lost entries may include some from the given period, in Unix milliseconds.
    #[must_use]
    pub fn overlaps(&self, since_ms: u64, until_ms: u64) -> bool {
        self.from_ms <= until_ms && since_ms <= self.until_ms
    }

    /// Returns the description of `gaps` for the `purpose` of their audit entry.
    #[must_use]
    pub fn to_purpose(gaps: &[Self]) -> String {
        let describe = |gap: &Self| {
            format!(
                "node {} gap {} surviving {} anchored {} from {} until {}",
                gap.node, gap.number, gap.surviving_size, gap.anchored_size, gap.from_ms, gap.until_ms
            )
        };
        gaps.iter().map(describe).collect::<Vec<_>>().join("; ")
    }

    /// Returns the gaps that an audit entry records, without their hashes. There are none in other kinds of entry.
    pub fn in_entry(leaf: &AuditLeaf) -> impl Iterator<Item = Self> {
        let parse = |description: &str| {
            let mut numbers = description
                .split(' ')
                .skip(1)
                .step_by(2)
                .map(|number| number.parse().ok());
            let mut next = || -> Option<u64> { numbers.next()? };
            Some(Self {
                node: next()?.try_into().ok()?,
                number: next()?,
                surviving_size: next()?,
                anchored_size: next()?,
                from_ms: next()?,
                until_ms: next()?,
                ..Self::default()
            })
        };
        let purpose = (leaf.action == RECORD_GAP_ACTION).then_some(&leaf.purpose);
        purpose.into_iter().flat_map(|text| text.split("; ")).filter_map(parse)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_read_back_from_their_entry_and_from_no_other() {
        let gap = |node| AuditGap {
            node,
            number: 2,
            surviving_size: 120,
            anchored_size: 150,
            from_ms: 1_800_000_000_000,
            until_ms: 1_800_000_060_000,
            ..AuditGap::default()
        };
        let gaps = [gap(1), gap(3)];
        let entry = |action: &str| AuditLeaf {
            action: action.to_owned(),
            purpose: AuditGap::to_purpose(&gaps),
            ..AuditLeaf::default()
        };
        assert_eq!(AuditGap::in_entry(&entry(RECORD_GAP_ACTION)).collect::<Vec<_>>(), gaps);
        assert_eq!(
            AuditGap::in_entry(&entry("read")).count(),
            0,
            "a reader chooses its purpose"
        );
    }
}
