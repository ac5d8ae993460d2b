//! Checks that nobody is blamed in a run in which all nodes and authors are honest, and that every value that t nodes
//! release can be decrypted.

use super::with_positions;
use crate::history::{Answer, Event, EventKind};

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let violations = with_positions(events).filter_map(|(_, kind)| match kind {
        EventKind::Blamed { by, what } => Some(format!("node {by} says: {what}")),
        EventKind::Froze { node, index } => Some(format!("node {node} froze over entry {index}")),
        EventKind::Outvoted { node, by } => Some(format!("node {by} says that the log of node {node} differs")),
        EventKind::Answered {
            op,
            answer: Answer::Wrong(reason),
        } => Some(format!("operation {op}: {reason}")),
        _ => None,
    });
    violations.collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{applied, history};
    use super::*;

    #[test]
    fn a_history_without_blame_passes() {
        assert_eq!(check(&history(vec![applied(1, 1, 1)])), Vec::<String>::new());
    }

    #[test]
    fn a_node_that_is_blamed_is_found() {
        let blamed = EventKind::Blamed {
            by: 1,
            what: "node 2 signed two heads at 7".to_owned(),
        };
        assert_eq!(check(&history(vec![blamed])).len(), 1);
    }

    #[test]
    fn a_node_that_freezes_or_is_outvoted_is_found() {
        let froze = EventKind::Froze { node: 1, index: 7 };
        let outvoted = EventKind::Outvoted { node: 2, by: 1 };
        assert_eq!(check(&history(vec![froze, outvoted])).len(), 2);
    }

    #[test]
    fn a_value_that_does_not_open_is_found() {
        let answer = Answer::Wrong("the fragments do not combine".to_owned());
        assert_eq!(check(&history(vec![EventKind::Answered { op: 1, answer }])).len(), 1);
    }
}
