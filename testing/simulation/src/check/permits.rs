//! Checks that no agent gets t fragments without t permits: if an agent obtained t fragments of a version, t nodes must
//! have decided from states in which the policy allowed it. This check derives the policy from the log; it does not ask
//! the gate.

use super::{PermissionHistory, with_positions};
use crate::history::{Event, EventKind};
use crate::limits::THRESHOLD;
use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::Hash;

#[derive(Default)]
struct ReleasingNodes {
    fragments: BTreeSet<u16>,
    permitted: BTreeSet<u16>,
}

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let permissions = PermissionHistory::from_events(events);
    let mut obtained: BTreeMap<(u16, Hash), ReleasingNodes> = BTreeMap::new();
    for (_, kind) in with_positions(events) {
        if let EventKind::Released(release) = kind {
            let nodes = obtained.entry((release.agent, release.record)).or_default();
            nodes.fragments.insert(release.node);
            if permissions.is_allowed(release.agent, release.key.folder, release.state_index) {
                nodes.permitted.insert(release.node);
            }
        }
    }
    let lacks_permits =
        |nodes: &ReleasingNodes| nodes.fragments.len() >= THRESHOLD && nodes.permitted.len() < THRESHOLD;
    let violations = obtained.into_iter().filter(|(_, nodes)| lacks_permits(nodes));
    violations
        .map(|((agent, _), nodes)| {
            format!(
                "agent {agent} obtained the fragments of nodes {:?}; only {:?} had reason to permit it",
                nodes.fragments, nodes.permitted
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{history, release, revoked_at_9};
    use super::*;

    fn check_releases(releases: Vec<EventKind>) -> Vec<String> {
        let mut events = revoked_at_9();
        events.extend(releases);
        check(&history(events))
    }

    #[test]
    fn t_permitted_fragments_pass() {
        assert_eq!(
            check_releases(vec![release(1, 0, 5), release(2, 0, 8)]),
            Vec::<String>::new()
        );
    }

    #[test]
    fn one_fragment_without_a_permit_passes() {
        assert_eq!(check_releases(vec![release(1, 0, 9)]), Vec::<String>::new());
    }

    #[test]
    fn t_fragments_with_one_permit_are_found() {
        assert_eq!(check_releases(vec![release(1, 0, 5), release(2, 0, 9)]).len(), 1);
    }

    #[test]
    fn t_fragments_before_the_agent_was_registered_are_found() {
        assert_eq!(check_releases(vec![release(1, 0, 0), release(2, 0, 0)]).len(), 1);
    }

    #[test]
    fn one_node_that_releases_twice_gives_one_fragment() {
        assert_eq!(
            check_releases(vec![release(1, 0, 9), release(1, 0, 9)]),
            Vec::<String>::new()
        );
    }
}
