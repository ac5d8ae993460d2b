//! All nodes and authors are honest here: none may be blamed, and every value that t nodes release must open.

use super::places;
use crate::history::{Answer, Event, EventKind};

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let blamed = places(events).filter_map(|(_, what)| match what {
        EventKind::Blamed { by, what } => Some(format!("node {by} says: {what}")),
        EventKind::Froze { node, index } => Some(format!("node {node} froze over entry {index}")),
        EventKind::Outvoted { node, by } => Some(format!("node {by} says that the log of node {node} differs")),
        EventKind::Answered {
            op,
            answer: Answer::Wrong(why),
        } => Some(format!("operation {op}: {why}")),
        _ => None,
    });
    blamed.collect()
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
