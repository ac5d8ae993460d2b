//! Counts repeated decisions instead of exporting each, because SIEMs bill by volume and programs confirm their access
//! every 30 seconds. The first of equal entries is exported immediately, and its repeats once for each quarter hour.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::follow::Entry;
use crate::ocsf::{api_activity, time_ms};
use crate::requests::is_change;

/// The length of the periods within which repeats are counted, in milliseconds.
const PERIOD_MS: u64 = 15 * 60_000;
/// The maximum number of different decisions that are remembered. Further ones are exported one by one.
const SERIES_MAX: usize = 10_000;

/// The equal entries of one node within one period.
#[derive(Debug, Serialize, Deserialize)]
struct Series {
    node: u16,
    period_end_ms: u64,
    /// The entries after the first, which have not been exported.
    repeats: Option<Count>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Count {
    /// The event of the first repeat.
    event: Value,
    count: u64,
    last_index: u64,
    last_ms: u64,
}

impl Count {
    fn into_event(mut self) -> Value {
        let start_ms = self.event.get("time").cloned().unwrap_or_default();
        // After a crash, the same first repeat may begin a longer count, which must not pass for a duplicate.
        if let Some(Value::String(uid)) = self.event.pointer_mut("/metadata/uid") {
            *uid = format!("{uid}:{}", self.last_index);
        }
        if let Some(event) = self.event.as_object_mut() {
            let fields = [
                ("count", self.count.into()),
                ("start_time", start_ms),
                ("end_time", self.last_ms.into()),
            ];
            event.extend(fields.map(|(name, value)| (name.to_owned(), value)));
        }
        self.event
    }
}

/// The decisions of the current periods, by a hash of what makes them equal.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Repeats(BTreeMap<String, Series>);

impl Repeats {
    /// Returns the event for an entry, or `None` if the entry was counted as a repeat.
    pub fn add(&mut self, entry: &Entry, cluster: &str) -> Option<Value> {
        let leaf = &entry.leaf;
        // Each change and each signature is an event of its own.
        if leaf.source.is_empty() || leaf.allowed && (is_change(leaf) || leaf.action == "issue") {
            return Some(api_activity(entry, cluster));
        }
        let period_end_ms = (time_ms(entry) / PERIOD_MS + 1) * PERIOD_MS;
        let key = key(entry, period_end_ms);
        let Some(series) = self.0.get_mut(&key) else {
            if self.0.len() < SERIES_MAX {
                self.0.insert(
                    key,
                    Series {
                        node: entry.node,
                        period_end_ms,
                        repeats: None,
                    },
                );
            }
            return Some(api_activity(entry, cluster));
        };
        let repeats = series.repeats.get_or_insert_with(|| Count {
            event: api_activity(entry, cluster),
            count: 0,
            last_index: 0,
            last_ms: 0,
        });
        repeats.count += 1;
        repeats.last_index = entry.index;
        repeats.last_ms = repeats.last_ms.max(time_ms(entry));
        None
    }

    /// Returns the events for the periods that have ended. `time_of` tells up to which time a node's log has been read.
    pub fn take_finished(&mut self, time_of: impl Fn(u16) -> u64) -> Vec<Value> {
        let finished = self
            .0
            .extract_if(.., |_, series| series.period_end_ms <= time_of(series.node));
        finished
            .filter_map(|(_, series)| Some(series.repeats?.into_event()))
            .collect()
    }
}

/// Returns a hash of everything that the event says about an entry, except for its time and position.
fn key(entry: &Entry, period_end_ms: u64) -> String {
    let leaf = &entry.leaf;
    let ids = [&leaf.principal, &leaf.client_key, &leaf.policy_hash].map(hex::encode);
    let fields = json!([
        (entry.node, period_end_ms, leaf.version, leaf.allowed, leaf.code),
        ids,
        [
            &leaf.principal_name,
            &leaf.source,
            &leaf.action,
            &leaf.resource,
            &leaf.purpose,
            &leaf.outcome
        ],
        leaf.policies,
    ]);
    format!("{:.32}", hex::encode(Sha256::digest(fields.to_string())))
}

#[cfg(test)]
mod tests {
    use symbolon_wire::v1::AuditLeaf;

    use super::*;

    fn read(index: u64, time_ms: u64, change: impl FnOnce(&mut AuditLeaf)) -> Entry {
        let mut leaf = Box::new(AuditLeaf {
            action: "read".into(),
            source: "10.0.0.9".into(),
            allowed: true,
            local_time_ms: time_ms,
            ..AuditLeaf::default()
        });
        change(&mut leaf);
        Entry { node: 1, index, leaf }
    }

    #[test]
    fn repeats_become_one_count_for_each_period_even_across_a_restart() {
        let mut repeats = Repeats::default();
        let is_exported =
            [0, 1_000, 2_000, PERIOD_MS].map(|time_ms| repeats.add(&read(time_ms, time_ms, |_| ()), "c").is_some());
        assert_eq!(is_exported, [true, false, false, true]);
        assert_eq!(repeats.take_finished(|_| PERIOD_MS - 1), [Value::Null; 0]);

        let mut repeats: Repeats = serde_json::from_str(&json!(repeats).to_string()).unwrap();
        let [count] = &repeats.take_finished(|_| PERIOD_MS)[..] else {
            panic!("one period has ended")
        };
        assert_eq!(
            [&count["count"], &count["start_time"], &count["end_time"]],
            [2, 1_000, 2_000]
        );
        assert_eq!(repeats.0.len(), 1);
    }

    #[test]
    fn a_different_decision_or_a_change_is_never_counted() {
        let mut repeats = Repeats::default();
        let differences: [fn(&mut AuditLeaf); 9] = [
            |_| (),
            |leaf| leaf.source = "198.51.100.7".into(),
            |leaf| leaf.client_key = "other".into(),
            |leaf| leaf.purpose = "other".into(),
            |leaf| leaf.resource = "other".into(),
            |leaf| leaf.version = 2,
            |leaf| leaf.allowed = false,
            |leaf| leaf.policies = vec!["other".into()],
            |leaf| leaf.principal_name = "other".into(),
        ];
        let changes: [fn(&mut AuditLeaf); 3] = [
            |leaf| leaf.source.clear(),
            |leaf| leaf.action = "write".into(),
            |leaf| leaf.action = "issue".into(),
        ];
        for change in differences.into_iter().chain(changes).chain(changes) {
            assert!(repeats.add(&read(0, 0, change), "c").is_some());
        }
    }

    #[test]
    fn beyond_the_limit_entries_are_exported_one_by_one() {
        let mut repeats = Repeats::default();
        let version = |version: usize| read(0, 0, |leaf| leaf.version = version as u64);
        (0..SERIES_MAX).for_each(|number| drop(repeats.add(&version(number), "c")));
        assert!((0..2).all(|_| repeats.add(&version(SERIES_MAX), "c").is_some()));
        assert_eq!(repeats.0.len(), SERIES_MAX);
    }
}
