//! An agent's usual behaviour, as far as t logs agree on it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::history::History;
use crate::hours::Hours;
use crate::limits::{
    ACTIVE_DAYS_MIN, CHANGING_DAYS_MIN, DAY_MS, FOLDERS_MAX, LEARNING_MS, MEMORY_MS, RECENT_DAYS, SETTLING_MS,
    STEADY_DAYS_MIN,
};
use crate::network::{Network, NetworkNames, Place};
use crate::suspension::NEW_NETWORK_MS;

/// How predictable an agent is. This decides which rules apply to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The agent is too new or too rarely active, so nothing is reported.
    Learning,
    /// The agent often changes its network, so new networks are not reported.
    Roaming,
    /// All rules apply, but the agent is never suspended automatically. It is active on few days, or has recently moved.
    Irregular,
    /// All rules apply, and the agent can be suspended automatically.
    Steady,
}

impl Status {
    /// Says which rules apply to an agent with this status.
    pub fn consequence(self) -> &'static str {
        match self {
            Self::Learning => {
                "Nothing is reported until it is 14 days old and has been active on 3 of the last 35 days."
            }
            Self::Roaming => {
                "It has called from new networks on 3 of the last 35 days, or from 64 in all, so further ones are not reported."
            }
            Self::Irregular => {
                "Anomalies are reported. It is never suspended automatically, because it has recently moved or is active on few days."
            }
            Self::Steady => {
                "Anomalies are reported, and a responder may suspend it if it calls from an unnamed new network."
            }
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Learning => "learning",
            Self::Roaming => "roaming",
            Self::Irregular => "irregular",
            Self::Steady => "steady",
        })
    }
}

/// What is usual for one agent at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Baseline {
    /// How predictable the agent is.
    pub status: Status,
    /// The number of whole days since its first request, at most 90.
    pub known_days: u64,
    /// The number of recent days with a request.
    pub active_days: usize,
    /// The places from which it has called, each with the time of its first call in Unix milliseconds.
    pub places: BTreeMap<Place, u64>,
    /// The networks from which its requests have been allowed.
    pub networks: BTreeSet<Network>,
    /// The folders whose secrets it has used. The top folder is the empty string.
    pub folders: BTreeSet<String>,
    /// Whether it uses new folders so often that they are not reported.
    pub changes_folders: bool,
    /// The hours of the day in which it has recently called.
    pub hours: Hours,
    /// The highest number of different secrets that it has recently read in one hour.
    pub secrets_max: usize,
}

impl Baseline {
    /// Combines an agent's `histories` from different logs. A fact counts if `threshold` of them have it.
    pub(crate) fn new(histories: &[&History], threshold: usize, names: &NetworkNames, now_ms: u64) -> Self {
        let histories = histories.iter().filter(|history| history.span.is_remembered(now_ms));
        let first_ms = confirmed(histories.clone().map(|history| ((), history.span.first_ms)), threshold);
        let first_ms = first_ms.into_values().next().unwrap_or(now_ms);
        let days = histories.clone().flat_map(|history| history.recent_days(now_ms));
        let active_days = confirmed(days.map(|(number, _)| (number, 0)), threshold).len();
        let hours = histories.clone().flat_map(|history| history.hours(now_ms).iter());
        let folders = histories.clone().flat_map(|history| &history.folders);
        let folders = folders.filter(|(_, span)| span.is_remembered(now_ms));
        let folders = confirmed(folders.map(|(folder, span)| (folder, span.first_ms)), threshold);
        let places = histories.clone().flat_map(|history| places(history, names, now_ms));
        let places = confirmed(places, threshold);
        let networks = histories.clone().flat_map(|history| {
            history
                .own_networks(now_ms)
                .filter(|(network, _)| history.was_served_in(*network))
        });
        let networks = confirmed(networks, threshold).into_keys().collect();
        let mut maxima: Vec<usize> = histories.clone().map(|history| history.secrets_max(now_ms)).collect();
        maxima.sort_unstable_by(|a, b| b.cmp(a));

        // Whatever has appeared just now is what the rules are about to judge, so it does not count as a change yet.
        let recent_start_ms = now_ms.saturating_sub(RECENT_DAYS * DAY_MS);
        let period = recent_start_ms.max(first_ms.saturating_add(SETTLING_MS))..now_ms.saturating_sub(NEW_NETWORK_MS);
        let days_with_change = |first_uses: Vec<u64>| {
            let changes = first_uses.into_iter().filter(|first_ms| period.contains(first_ms));
            BTreeSet::from_iter(changes.map(|first_ms| first_ms / DAY_MS)).len()
        };
        let unnamed = places.iter().filter(|(place, _)| matches!(place, Place::Unnamed(_)));
        let days_with_move = days_with_change(unnamed.map(|(_, first_ms)| *first_ms).collect());
        let crowded_logs = histories.filter(|history| history.has_too_many_networks(now_ms));
        let age_ms = now_ms.saturating_sub(first_ms);
        let status = if age_ms < LEARNING_MS || active_days < ACTIVE_DAYS_MIN {
            Status::Learning
        } else if days_with_move >= CHANGING_DAYS_MIN || crowded_logs.count() >= threshold {
            Status::Roaming
        } else if days_with_move > 0 || active_days < STEADY_DAYS_MIN {
            Status::Irregular
        } else {
            Status::Steady
        };
        Self {
            status,
            known_days: age_ms.min(MEMORY_MS) / DAY_MS,
            active_days,
            places,
            networks,
            changes_folders: folders.len() >= FOLDERS_MAX
                || days_with_change(folders.values().copied().collect()) >= CHANGING_DAYS_MIN,
            folders: folders.into_keys().cloned().collect(),
            hours: confirmed(hours.map(|hour| (hour, 0)), threshold).into_keys().collect(),
            secrets_max: maxima.get(threshold.saturating_sub(1)).copied().unwrap_or(0),
        }
    }
}

/// Returns the places in one log's history, each with the time of its first use.
pub(crate) fn places(history: &History, names: &NetworkNames, now_ms: u64) -> BTreeMap<Place, u64> {
    let mut places = BTreeMap::new();
    for (network, network_first_ms) in history.own_networks(now_ms) {
        let first_ms = places.entry(names.place(network)).or_insert(network_first_ms);
        *first_ms = network_first_ms.min(*first_ms);
    }
    places
}

/// Returns the facts that `threshold` logs report, each with the time from which so many did. Each log must report a
/// fact at most once.
fn confirmed<K: Ord>(reports: impl Iterator<Item = (K, u64)>, threshold: usize) -> BTreeMap<K, u64> {
    let mut times_by_fact: BTreeMap<K, Vec<u64>> = BTreeMap::new();
    for (fact, time_ms) in reports {
        times_by_fact.entry(fact).or_default().push(time_ms);
    }
    let confirmation = |(fact, mut times): (K, Vec<u64>)| {
        times.sort_unstable();
        Some((fact, *times.get(threshold.saturating_sub(1))?))
    };
    times_by_fact.into_iter().filter_map(confirmation).collect()
}
