//! Checks that the cluster recovers after the faults end. A write must be acknowledged within 10 s, which shows that
//! there is a leader, and all nodes must serve with the same log within 60 s.

use crate::history::{Event, EventKind};
use crate::limits::{HEALTH_TIMEOUT, LEADER_TIMEOUT};
use std::time::Duration;

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let time_of = |wanted: &EventKind| {
        events
            .iter()
            .find(|event| event.what == *wanted)
            .map(|event| event.at_ms)
    };
    let Some(healed) = time_of(&EventKind::Healed) else {
        return vec!["the cluster was never healed".to_owned()];
    };
    let check_deadline = |kind: &EventKind, name: &str, limit: Duration| {
        let took = time_of(kind).map(|at| at.saturating_sub(healed));
        let in_time = took.is_some_and(|took| u128::from(took) <= limit.as_millis());
        let delay = took.map_or_else(|| "never".to_owned(), |took| format!("only after {took} ms"));
        (!in_time).then(|| format!("{name} {delay}"))
    };
    let leader = check_deadline(&EventKind::Led, "a write was acknowledged", LEADER_TIMEOUT);
    let health = check_deadline(&EventKind::Healthy, "all nodes served with one log", HEALTH_TIMEOUT);
    leader.into_iter().chain(health).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_violations(led_ms: u64, healthy_ms: u64) -> usize {
        let event = |at_ms, what| Event { at_ms, what };
        let events = [
            event(1_000, EventKind::Healed),
            event(1_000 + led_ms, EventKind::Led),
            event(1_000 + healthy_ms, EventKind::Healthy),
        ];
        check(&events).len()
    }

    #[test]
    fn in_time_passes() {
        assert_eq!(count_violations(10_000, 60_000), 0);
    }

    #[test]
    fn a_late_leader_is_found() {
        assert_eq!(count_violations(10_001, 60_000), 1);
    }

    #[test]
    fn late_health_is_found() {
        assert_eq!(count_violations(10, 60_001), 1);
    }

    #[test]
    fn no_leader_at_all_is_found() {
        let event = Event {
            at_ms: 0,
            what: EventKind::Healed,
        };
        assert_eq!(check(&[event]).len(), 2);
        assert_eq!(check(&[]).len(), 1);
    }
}
