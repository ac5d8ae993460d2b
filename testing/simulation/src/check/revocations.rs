//! Checks that fewer than t nodes release a fragment to requests that arrive after a revocation was committed.
//!
//! An entry is known to be committed once the first node applies it, before any client gets an answer. A release counts
//! against a revocation if its request arrived later and the node decided from a state in which the right had not been
//! granted again.

use super::{PermissionHistory, with_positions};
use crate::history::{Event, EventKind, Release};
use crate::limits::THRESHOLD;
use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::Hash;

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let permissions = PermissionHistory::from_events(events);
    let mut releases_by_reader: BTreeMap<(u16, u8), Vec<&Release>> = BTreeMap::new();
    for (_, kind) in with_positions(events) {
        if let EventKind::Released(release) = kind {
            let reader = (release.agent, release.key.folder);
            releases_by_reader.entry(reader).or_default().push(release);
        }
    }
    let mut violations = Vec::new();
    for ((agent, folder), releases) in releases_by_reader {
        let transitions = permissions.transitions(agent, folder);
        for (position, turn) in transitions.iter().enumerate().filter(|(_, turn)| !turn.allowed) {
            let granted_again = transitions.get(position + 1).map_or(u64::MAX, |next| next.index);
            let mut nodes: BTreeMap<Hash, BTreeSet<u16>> = BTreeMap::new();
            for release in &releases {
                if release.arrived > turn.committed && release.state_index < granted_again {
                    nodes.entry(release.record).or_default().insert(release.node);
                }
            }
            for (_, nodes) in nodes.into_iter().filter(|(_, nodes)| nodes.len() >= THRESHOLD) {
                let index = turn.index;
                violations.push(format!(
                    "nodes {nodes:?} released one version to agent {agent} for requests that arrived after entry {index} \
                     had revoked its right to folder {folder}"
                ));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{changed, history, release, revoked_at_9};
    use super::*;
    use crate::grants::Grants;
    use crate::history::ChangeKind;

    /// An arrival time after the revocation, which is event 2 of the history.
    const AFTER: usize = 3;
    const BEFORE: usize = 2;

    fn check_releases(releases: Vec<EventKind>) -> Vec<String> {
        let mut events = revoked_at_9();
        events.extend(releases);
        check(&history(events))
    }

    #[test]
    fn one_stale_node_is_not_enough() {
        let releases = vec![release(1, AFTER, 8), release(1, AFTER, 8), release(2, BEFORE, 8)];
        assert_eq!(check_releases(releases), Vec::<String>::new());
    }

    #[test]
    fn releases_to_requests_that_had_arrived_before_are_allowed() {
        let releases = vec![release(1, BEFORE, 8), release(2, BEFORE, 8), release(3, BEFORE, 8)];
        assert_eq!(check_releases(releases), Vec::<String>::new());
    }

    #[test]
    fn t_stale_nodes_are_found() {
        assert_eq!(
            check_releases(vec![release(1, AFTER, 8), release(3, AFTER, 8)]).len(),
            1
        );
    }

    #[test]
    fn t_nodes_that_ignore_the_policy_are_found() {
        assert_eq!(
            check_releases(vec![release(1, AFTER, 9), release(2, AFTER, 11)]).len(),
            1
        );
    }

    #[test]
    fn releases_after_the_right_was_granted_again_are_allowed() {
        let grant = changed(1, 15, ChangeKind::Policies(Grants::everything(1)));
        let fresh = vec![grant.clone(), release(1, AFTER + 1, 15), release(2, AFTER + 1, 16)];
        assert_eq!(check_releases(fresh), Vec::<String>::new());
        let stale = vec![grant, release(1, AFTER + 1, 14), release(2, AFTER + 1, 14)];
        assert_eq!(check_releases(stale).len(), 1);
    }

    #[test]
    fn t_releases_to_a_removed_agent_are_found() {
        let mut events = revoked_at_9();
        events[2] = changed(1, 9, ChangeKind::Removed(1));
        events.extend([release(1, AFTER, 8), release(2, AFTER, 8)]);
        assert_eq!(check(&history(events)).len(), 1);
    }
}
