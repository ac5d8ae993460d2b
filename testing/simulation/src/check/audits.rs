//! Checks that each release has a durable audit record. When a node's disk is opened after the next power cut, its
//! audit log must have a record of every fragment that the node released, at the index that the client was given.

use super::with_positions;
use crate::history::{Event, EventKind, Leaf, Release};
use std::collections::BTreeMap;

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let mut released: BTreeMap<u16, Vec<&Release>> = BTreeMap::new();
    // Releases not yet compared with a reopened disk, by node.
    let mut unchecked: BTreeMap<u16, usize> = BTreeMap::new();
    let mut violations = Vec::new();
    for (_, kind) in with_positions(events) {
        match kind {
            EventKind::Released(release) => {
                released.entry(release.node).or_default().push(release);
                *unchecked.entry(release.node).or_default() += 1;
            }
            EventKind::Kept { node, leaves } => {
                unchecked.remove(node);
                let node_releases = released.get(node).into_iter().flatten();
                violations.extend(node_releases.filter_map(|release| check_audit_record(release, leaves)));
            }
            _ => {}
        }
    }
    violations.extend(unchecked.into_iter().map(|(node, releases)| {
        format!("{releases} releases of node {node} were never compared with what its disk keeps")
    }));
    violations
}

/// Returns a violation if `leaves` has no matching record at the release's audit index.
fn check_audit_record(release: &Release, leaves: &[Leaf]) -> Option<String> {
    let leaf = usize::try_from(release.audit_index)
        .ok()
        .and_then(|index| leaves.get(index));
    let expected = Leaf {
        request: release.request,
        client_key: release.client_key,
        allowed: true,
        version: release.version,
    };
    let Release {
        node,
        agent,
        key,
        version,
        audit_index,
        ..
    } = release;
    match leaf {
        Some(leaf) if *leaf == expected => None,
        Some(_) => Some(format!(
            "node {node} released version {version} of {} to agent {agent}; its audit record {audit_index} is another",
            key.path()
        )),
        None => Some(format!(
            "node {node} released version {version} of {} to agent {agent}; its audit log has no record {audit_index}",
            key.path()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{history, release};
    use super::*;

    fn leaf() -> Leaf {
        Leaf {
            request: [8; 32],
            client_key: [9; 32],
            allowed: true,
            version: 1,
        }
    }

    fn check_with_leaves(leaves: Vec<Leaf>) -> Vec<String> {
        check(&history(vec![release(1, 0, 5), EventKind::Kept { node: 1, leaves }]))
    }

    #[test]
    fn a_release_whose_record_is_kept_passes() {
        assert_eq!(check_with_leaves(vec![leaf()]), Vec::<String>::new());
    }

    #[test]
    fn a_release_whose_record_is_lost_is_found() {
        assert_eq!(check_with_leaves(Vec::new()).len(), 1);
    }

    #[test]
    fn a_record_of_another_request_client_or_version_does_not_count() {
        let other = [0; 32];
        for wrong in [
            Leaf {
                request: other,
                ..leaf()
            },
            Leaf {
                client_key: other,
                ..leaf()
            },
            Leaf { version: 2, ..leaf() },
        ] {
            assert_eq!(check_with_leaves(vec![wrong]).len(), 1);
        }
    }

    #[test]
    fn a_record_of_a_refusal_does_not_count() {
        let denied = Leaf {
            allowed: false,
            ..leaf()
        };
        assert_eq!(check_with_leaves(vec![denied]).len(), 1);
    }

    #[test]
    fn a_record_lost_by_a_later_crash_is_found() {
        let audit_log = |leaves| EventKind::Kept { node: 1, leaves };
        let events = vec![release(1, 0, 5), audit_log(vec![leaf()]), audit_log(Vec::new())];
        assert_eq!(check(&history(events)).len(), 1);
    }

    #[test]
    fn releases_that_were_never_compared_are_found() {
        assert_eq!(check(&history(vec![release(1, 0, 5)])).len(), 1);
    }
}
