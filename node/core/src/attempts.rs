//! The requests that this node has denied for lack of an approval. They are kept only in memory, because waiting
//! programs retry.

use bytes::Bytes;
use std::collections::BTreeMap;
use symbolon_wire::rights::APPROVED_MAX;
use symbolon_wire::v1;

/// The maximum number of denied requests that the node remembers as waiting for approval, for all principals together.
/// The limit for one principal is the number of items that one approval can cover.
const ATTEMPTS_MAX: usize = 4_096;
/// How long a denied request is listed as waiting for approval after its last retry, in milliseconds.
const LISTED_FOR_MS: u64 = 3_600_000;

/// The access attempts that wait for approval, grouped by principal. In each group the most recent attempt comes last.
#[derive(Default)]
pub(crate) struct Attempts {
    by_holder: BTreeMap<Bytes, Vec<v1::Attempt>>,
    count: usize,
}

impl Attempts {
    /// Records an access attempt that was denied because it needs `missing` more approvals. `leaf` is its audit entry.
    /// Returns whether the attempt is new. A principal that floods the node evicts only its own attempts.
    pub(crate) fn record(&mut self, leaf: v1::AuditLeaf, missing: u32) -> bool {
        let holder_attempts = self.by_holder.entry(leaf.principal.clone()).or_default();
        self.count -= holder_attempts.len();
        holder_attempts.retain(|attempt| attempt.last_ms + LISTED_FOR_MS > leaf.log_time_ms);
        let position = holder_attempts
            .iter()
            .position(|attempt| (&attempt.action, &attempt.path) == (&leaf.action, &leaf.resource));
        let first_ms = position.map_or(leaf.log_time_ms, |index| holder_attempts.remove(index).first_ms);
        if holder_attempts.len() == APPROVED_MAX {
            holder_attempts.remove(0);
        }
        holder_attempts.push(v1::Attempt {
            holder: leaf.principal,
            holder_name: leaf.principal_name,
            owner: String::new(),
            action: leaf.action,
            path: leaf.resource,
            purpose: leaf.purpose,
            source: leaf.source,
            first_ms,
            last_ms: leaf.log_time_ms,
            missing,
        });
        self.count += holder_attempts.len();
        if self.count > ATTEMPTS_MAX {
            self.make_room(leaf.log_time_ms);
        }
        position.is_none()
    }

    /// Evicts a quarter of the remembered access attempts in one step, so that evictions are rare even during a flood.
    fn make_room(&mut self, now_ms: u64) {
        let ranked = self.list(now_ms);
        *self = Self::default();
        for attempt in ranked.into_iter().take(ATTEMPTS_MAX * 3 / 4).rev() {
            self.by_holder.entry(attempt.holder.clone()).or_default().push(attempt);
            self.count += 1;
        }
    }

    /// Applies an approver's decision on `items` to the waiting access attempts of the principal `holder`. Removes the
    /// attempts that are denied or need no further approval.
    pub(crate) fn apply_decision(&mut self, holder: &Bytes, items: &[v1::Approved], is_denied: bool) {
        let Some(holder_attempts) = self.by_holder.get_mut(holder) else {
            return;
        };
        self.count -= holder_attempts.len();
        holder_attempts.retain_mut(|attempt| {
            if items
                .iter()
                .any(|item| item.covers(&attempt.action, &attempt.path, false))
            {
                attempt.missing = if is_denied {
                    0
                } else {
                    attempt.missing.saturating_sub(1)
                };
            }
            attempt.missing > 0
        });
        self.count += holder_attempts.len();
        if holder_attempts.is_empty() {
            self.by_holder.remove(holder);
        }
    }

    /// Returns the unexpired access attempts that wait for approval: the newest of each principal first, then the
    /// second newest, and so on.
    pub(crate) fn list(&self, now_ms: u64) -> Vec<v1::Attempt> {
        let ranked = self
            .by_holder
            .values()
            .flat_map(|attempts| attempts.iter().rev().enumerate());
        let mut ranked = Vec::from_iter(ranked.filter(|(_, attempt)| attempt.last_ms + LISTED_FOR_MS > now_ms));
        ranked.sort_by_key(|(rank, attempt)| (*rank, std::cmp::Reverse(attempt.last_ms)));
        ranked.into_iter().map(|(_, attempt)| attempt.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floods_displace_no_other_attempt() {
        let mut attempts = Attempts::default();
        let mut note = |holder: u32, path: u32| {
            let principal = Bytes::copy_from_slice(&holder.to_be_bytes());
            attempts.record(
                v1::AuditLeaf {
                    principal,
                    resource: format!("prod/{path}"),
                    ..v1::AuditLeaf::default()
                },
                1,
            )
        };
        assert!((0..1_000).all(|holder| note(holder, 0)) && !note(7, 0));
        assert!((1..=10_000).all(|path| note(5_000 + path % 100, path)));
        let listed = attempts.list(0);
        assert!(listed.len() <= ATTEMPTS_MAX && listed.len() == attempts.count);
        assert_eq!(
            listed
                .iter()
                .take(1_100)
                .filter(|attempt| attempt.path == "prod/0")
                .count(),
            1_000
        );
        assert_eq!(attempts.list(LISTED_FOR_MS), []);
    }
}
