//! Decides whether a booting node tells another one that it knows a later boot of it. That stops the other node, but this
//! node's disk may be from a rehearsal or a lost history, whose boots mean nothing here. So it compares their logs first.
//! Meanwhile the older boot stays fenced.

use crate::histories;
use crate::member::Member;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use symbolon_custody::admission::BootId;
use symbolon_wire::v1;

/// How long an older boot waits for the comparison, in milliseconds. Two nodes may each wait for the other's.
const COMPARISON_TIMEOUT_MS: u64 = 5_000;

#[derive(Clone, Copy)]
enum Comparison {
    /// An older boot has waited since this many milliseconds after the machine booted.
    Pending(u64),
    Finished {
        is_same_history: bool,
    },
}

/// What this boot knows about the history of each other node.
#[derive(Default)]
pub(crate) struct Comparisons(Mutex<BTreeMap<u16, Comparison>>);

impl Comparisons {
    pub(crate) fn record(&self, node: u16, is_same_history: bool) {
        self.0.lock().insert(node, Comparison::Finished { is_same_history });
    }

    /// Forgets a finished comparison, so that the timeout applies again.
    pub(crate) fn reopen(&self, node: u16) {
        self.0
            .lock()
            .retain(|other, comparison| *other != node || matches!(comparison, Comparison::Pending(_)));
    }
}

/// Returns a later boot of `node` than `statement`, if this node has fenced one or has one in its log.
pub(crate) fn successor(member: &Member, node: u16, statement: &v1::BootKeys) -> Option<v1::BootKeys> {
    member.fences.superseding(node, &BootId::of(statement)).or_else(|| {
        let logged_counter = member.published.load().boots.get(&node)?.counter;
        (statement.boot_counter < logged_counter).then(|| member.logged_boot(node))?
    })
}

/// Returns whether an older boot of `node` may learn of its [`successor`].
pub(crate) fn may_supersede(member: &Member, node: u16) -> bool {
    if member.consensus.is_admitted() || member.fences.has_risen(node) {
        return true;
    }
    let now_ms = member.host.boot_ms();
    let comparison = *member
        .restore
        .comparisons
        .0
        .lock()
        .entry(node)
        .or_insert(Comparison::Pending(now_ms));
    match comparison {
        _ if histories::is_outvoted(member) => false,
        Comparison::Pending(since_ms) => now_ms.saturating_sub(since_ms) >= COMPARISON_TIMEOUT_MS,
        Comparison::Finished { is_same_history } => is_same_history,
    }
}
