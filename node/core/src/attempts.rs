//! The requests that this node has refused for lack of an approval. They are only in memory: programs that wait try again.

use bytes::Bytes;
use std::collections::BTreeMap;
use symbolon_wire::rights::APPROVED_MAX;
use symbolon_wire::v1;

/// Attempts of all principals. One principal has at most as many as one approval names.
const ALL_MAX: usize = 4_096;
/// How long an attempt is shown after its last try, ms.
const SHOWN_MS: u64 = 3_600_000;

/// By holder; of each, the one that was tried last comes last.
#[derive(Default)]
pub(crate) struct Attempts {
    of: BTreeMap<Bytes, Vec<v1::Attempt>>,
    count: usize,
}

impl Attempts {
    /// Notes a refusal; whether it is new. A flood displaces only its own attempts.
    pub(crate) fn note(&mut self, leaf: v1::AuditLeaf, missing: u32) -> bool {
        let own = self.of.entry(leaf.principal.clone()).or_default();
        self.count -= own.len();
        own.retain(|one| one.last_ms + SHOWN_MS > leaf.log_time_ms);
        let known = own
            .iter()
            .position(|one| (&one.action, &one.path) == (&leaf.action, &leaf.resource));
        let first_ms = known.map_or(leaf.log_time_ms, |place| own.remove(place).first_ms);
        if own.len() == APPROVED_MAX {
            own.remove(0);
        }
        own.push(v1::Attempt {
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
        self.count += own.len();
        if self.count > ALL_MAX {
            self.make_room(leaf.log_time_ms);
        }
        known.is_none()
    }

    /// Drops a quarter at once, so that a flood seldom causes this work.
    fn make_room(&mut self, now_ms: u64) {
        let kept = self.shown(now_ms);
        *self = Self::default();
        for one in kept.into_iter().take(ALL_MAX * 3 / 4).rev() {
            self.of.entry(one.holder.clone()).or_default().push(one);
            self.count += 1;
        }
    }

    /// Forgets the attempts that an approver has settled.
    pub(crate) fn settle(&mut self, holder: &Bytes, named: &[v1::Approved], refused: bool) {
        let Some(own) = self.of.get_mut(holder) else { return };
        self.count -= own.len();
        own.retain_mut(|one| {
            if named.iter().any(|what| what.covers(&one.action, &one.path, false)) {
                one.missing = if refused { 0 } else { one.missing.saturating_sub(1) };
            }
            one.missing > 0
        });
        self.count += own.len();
        if own.is_empty() {
            self.of.remove(holder);
        }
    }

    /// The newest of each holder first, then the second newest, and so on.
    pub(crate) fn shown(&self, now_ms: u64) -> Vec<v1::Attempt> {
        let ranked = self.of.values().flat_map(|own| own.iter().rev().enumerate());
        let mut ranked = Vec::from_iter(ranked.filter(|(_, one)| one.last_ms + SHOWN_MS > now_ms));
        ranked.sort_by_key(|(rank, one)| (*rank, std::cmp::Reverse(one.last_ms)));
        ranked.into_iter().map(|(_, one)| one.clone()).collect()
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
            attempts.note(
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
        let shown = attempts.shown(0);
        assert!(shown.len() <= ALL_MAX && shown.len() == attempts.count);
        assert_eq!(
            shown.iter().take(1_100).filter(|one| one.path == "prod/0").count(),
            1_000
        );
        assert_eq!(attempts.shown(SHOWN_MS), []);
    }
}
