//! What one node's log says about one agent. Its size is bounded, and adding the same entry again changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::hours::Hours;
use crate::limits::{
    DAY_MS, DENIALS_WINDOW_MS, DENIED_PATHS_MIN, FOLDERS_MAX, HOUR_MS, HOURLY_SECRETS_MAX, LATE_REKEY_MS, MEMORY_MS,
    NETWORKS_MAX, RECENT_DAYS,
};
use crate::network::Network;
use crate::suspension::NEW_NETWORK_MS;

/// The first and the last use of something, in Unix milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
}

impl Span {
    /// Returns whether the last use is recent enough to be remembered at `now_ms`.
    pub(crate) fn is_remembered(self, now_ms: u64) -> bool {
        self.last_ms != 0 && now_ms.saturating_sub(self.last_ms) < MEMORY_MS
    }

    /// Records a use. After a long pause, it counts as the first.
    fn extend(&mut self, time_ms: u64) {
        self.first_ms = match self.is_remembered(time_ms) {
            true => self.first_ms.min(time_ms),
            false => time_ms,
        };
        self.last_ms = self.last_ms.max(time_ms);
    }
}

/// An agent's activity on one day.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Day {
    pub(crate) hours: Hours,
    /// The highest number of different secrets in one of the day's finished hours.
    pub(crate) secrets_max: usize,
}

/// The summary of one agent's entries in one log.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    pub(crate) span: Span,
    /// The recent days with a request, by their number since 1970.
    days: BTreeMap<u64, Day>,
    pub(crate) networks: BTreeMap<Network, Span>,
    /// When a new network was last added while there was still room for it.
    had_room_ms: u64,
    /// The networks from which every request so far was refused.
    refused_networks: BTreeSet<Network>,
    pub(crate) folders: BTreeMap<String, Span>,
    /// The number since 1970 of the latest hour with a read, and the hashes of the paths that were read in it.
    current_hour: u64,
    current_secrets: BTreeSet<u32>,
    /// The hashes of the most recently denied paths, each with the time of its last denial.
    denied_paths: BTreeMap<u32, u64>,
    /// The number of the last hour in which the agent read unusually many secrets.
    pub(crate) high_volume_hour: u64,
    /// When the agent was last found to be denied many different paths.
    pub(crate) many_denials_ms: u64,
    /// When operators last changed the agent's groups.
    pub(crate) regrouped_ms: u64,
    /// When operators last resumed the agent.
    pub(crate) resumed_ms: u64,
    /// Whether the agent was suspended automatically, and operators have not dealt with that yet.
    has_open_incident: bool,
    /// The networks for which the agent was suspended automatically, until operators resume it or replace its key.
    pub(crate) suspect_networks: BTreeSet<Network>,
    /// The period from the first suspect network of the last incident until operators resumed the agent. Its end is in
    /// log time, because a node that was down applies changes late by its own clock.
    accepted_incident: Option<Span>,
}

impl History {
    /// Returns the recent days with a request, up to that of `now_ms`.
    pub(crate) fn recent_days(&self, now_ms: u64) -> impl Iterator<Item = (u64, &Day)> {
        let today = now_ms / DAY_MS;
        let days = self.days.range(today.saturating_sub(RECENT_DAYS)..=today);
        days.map(|(number, day)| (*number, day))
    }

    pub(crate) fn hours(&self, now_ms: u64) -> Hours {
        self.recent_days(now_ms).flat_map(|(_, day)| day.hours.iter()).collect()
    }

    /// Returns whether there was a request in the hour that contains `time_ms`.
    pub(crate) fn was_active_at(&self, time_ms: u64) -> bool {
        let day = self.days.get(&(time_ms / DAY_MS));
        day.is_some_and(|day| day.hours.contains(time_ms / HOUR_MS))
    }

    /// Returns the highest number of different secrets in one recent hour, apart from the hour of `now_ms`.
    pub(crate) fn secrets_max(&self, now_ms: u64) -> usize {
        let age_hours = (now_ms / HOUR_MS).saturating_sub(self.current_hour);
        let last = (1..=RECENT_DAYS * 24)
            .contains(&age_hours)
            .then_some(self.current_secrets.len());
        let earlier = self.recent_days(now_ms).map(|(_, day)| day.secrets_max);
        earlier.chain(last).max().unwrap_or(0)
    }

    /// Returns the remembered networks that are not suspect, each with the time of its first use.
    pub(crate) fn own_networks(&self, now_ms: u64) -> impl Iterator<Item = (Network, u64)> {
        let networks = self.networks.iter().filter(move |(_, span)| span.is_remembered(now_ms));
        let networks = networks.filter(|(network, _)| !self.suspect_networks.contains(network));
        networks.map(|(network, span)| (*network, span.first_ms))
    }

    /// Returns whether the agent has more networks than can be remembered. That counts only after an hour, because a thief
    /// with many networks could otherwise make the agent look roaming before it is suspended.
    pub(crate) fn has_too_many_networks(&self, now_ms: u64) -> bool {
        self.own_networks(now_ms).count() >= NETWORKS_MAX && now_ms.saturating_sub(self.had_room_ms) >= NEW_NETWORK_MS
    }

    pub(crate) fn knows_network(&self, network: Network, now_ms: u64) -> bool {
        self.networks
            .get(&network)
            .is_some_and(|span| span.is_remembered(now_ms))
    }

    pub(crate) fn knows_folder(&self, folder: &str, now_ms: u64) -> bool {
        self.folders.get(folder).is_some_and(|span| span.is_remembered(now_ms))
    }

    pub(crate) fn add_activity(&mut self, time_ms: u64) {
        self.span.extend(time_ms);
        let day = self.days.entry(time_ms / DAY_MS).or_default();
        day.hours.insert(time_ms / HOUR_MS);
        if self.days.len() as u64 > RECENT_DAYS + 1 {
            self.days.pop_first();
        }
    }

    pub(crate) fn add_network(&mut self, network: Network, is_allowed: bool, time_ms: u64) {
        if is_allowed {
            self.refused_networks.remove(&network);
        } else if !self.knows_network(network, time_ms) {
            self.refused_networks.insert(network);
        }
        if !self.knows_network(network, time_ms) {
            self.make_room_for_network(time_ms);
            if self.has_open_incident {
                self.suspect_networks.insert(network);
            }
        }
        self.networks.entry(network).or_default().extend(time_ms);
        if self.networks.len() == NETWORKS_MAX {
            self.forget_marks();
        }
    }

    /// Forgets one network if no further one fits. Suspect and new networks go first, so that a thief who tries many
    /// networks does not displace the agent's own.
    fn make_room_for_network(&mut self, time_ms: u64) {
        if self.own_networks(time_ms).count() < NETWORKS_MAX {
            self.had_room_ms = time_ms.max(self.had_room_ms);
        }
        if self.networks.len() < NETWORKS_MAX {
            return;
        }
        // If a roaming agent kept its oldest networks, it would look steady once they expire.
        let is_roaming = self.has_too_many_networks(time_ms);
        // New keys may still take back the networks of a recently accepted incident.
        let incident = self.recently_accepted_incident(time_ms);
        let least_needed = self.networks.iter().min_by_key(|(network, span)| {
            let is_established = is_roaming || span.first_ms.abs_diff(time_ms) >= NEW_NETWORK_MS;
            (
                span.is_remembered(time_ms),
                !self.is_from_incident(**network, **span, incident),
                is_established,
                span.last_ms,
            )
        });
        if let Some((&network, _)) = least_needed {
            self.networks.remove(&network);
        }
    }

    /// Returns whether a request from this network has been allowed.
    pub(crate) fn was_served_in(&self, network: Network) -> bool {
        !self.refused_networks.contains(&network)
    }

    /// Removes the marks of networks that are no longer remembered.
    fn forget_marks(&mut self) {
        for marked in [&mut self.suspect_networks, &mut self.refused_networks] {
            marked.retain(|network| self.networks.contains_key(network));
        }
    }

    /// Records an automatic suspension, which makes the agent's newest networks suspect.
    pub(crate) fn open_incident(&mut self, time_ms: u64) {
        let new_since_ms = time_ms.saturating_sub(2 * NEW_NETWORK_MS).max(self.resumed_ms);
        let new = self.networks.iter().filter(|(_, span)| span.first_ms > new_since_ms);
        self.suspect_networks.extend(new.map(|(network, _)| *network));
        self.has_open_incident = true;
    }

    /// Records that operators have resumed the agent, which accepts its suspect networks.
    pub(crate) fn resume(&mut self, time_ms: u64, log_time_ms: u64) {
        if std::mem::take(&mut self.has_open_incident) {
            let suspects = self
                .suspect_networks
                .iter()
                .filter_map(|network| self.networks.get(network));
            let incidents = suspects.copied().chain(self.recently_accepted_incident(log_time_ms));
            self.accepted_incident = Some(Span {
                first_ms: incidents.map(|span| span.first_ms).min().unwrap_or(time_ms),
                last_ms: log_time_ms,
            });
        }
        self.suspect_networks.clear();
        self.resumed_ms = time_ms;
        // If operators accept too many networks, the agent is roaming at once.
        self.had_room_ms = 0;
    }

    /// Records that operators have replaced the agent's keys, and forgets the thief's networks. This includes those that
    /// were accepted only because operators resumed the agent first.
    pub(crate) fn replace_keys(&mut self, log_time_ms: u64) {
        let incident = self.recently_accepted_incident(log_time_ms);
        let mut networks = std::mem::take(&mut self.networks);
        networks.retain(|network, span| !self.is_from_incident(*network, *span, incident));
        self.networks = networks;
        self.forget_marks();
        self.has_open_incident = false;
        self.accepted_incident = None;
    }

    /// Returns whether a network is suspect, or was first used after the start of an `accepted` incident.
    fn is_from_incident(&self, network: Network, span: Span, accepted: Option<Span>) -> bool {
        self.suspect_networks.contains(&network) || accepted.is_some_and(|incident| span.first_ms >= incident.first_ms)
    }

    fn recently_accepted_incident(&self, now_ms: u64) -> Option<Span> {
        self.accepted_incident
            .filter(|incident| now_ms.saturating_sub(incident.last_ms) < LATE_REKEY_MS)
    }

    pub(crate) fn add_folder(&mut self, folder: &str, time_ms: u64) {
        match self.folders.get_mut(folder) {
            Some(span) => span.extend(time_ms),
            None => self.folders.entry(folder.to_owned()).or_default().extend(time_ms),
        }
        forget_oldest(&mut self.folders, FOLDERS_MAX, |span| span.last_ms);
    }

    /// Records a read. If it is the hour's first read of that path, this returns the hour's number of different paths.
    pub(crate) fn add_read(&mut self, path: &str, time_ms: u64) -> Option<usize> {
        let hour = time_ms / HOUR_MS;
        if hour > self.current_hour {
            let count = std::mem::take(&mut self.current_secrets).len();
            if let Some(day) = self.days.get_mut(&(self.current_hour / 24)) {
                day.secrets_max = day.secrets_max.max(count);
            }
            self.current_hour = hour;
        }
        let is_counted = hour == self.current_hour && self.current_secrets.len() < HOURLY_SECRETS_MAX;
        (is_counted && self.current_secrets.insert(hash(path))).then_some(self.current_secrets.len())
    }

    /// Records a denial, and returns whether many different paths were denied recently.
    pub(crate) fn add_denial(&mut self, path: &str, time_ms: u64) -> bool {
        self.denied_paths.insert(hash(path), time_ms);
        self.denied_paths
            .retain(|_, denied_ms| time_ms.abs_diff(*denied_ms) <= DENIALS_WINDOW_MS);
        forget_oldest(&mut self.denied_paths, DENIED_PATHS_MIN, |denied_ms| *denied_ms);
        self.denied_paths.len() == DENIED_PATHS_MIN
    }

    /// Returns the number of items that this holds.
    pub(crate) fn item_count(&self) -> usize {
        self.days.len() + self.networks.len() + self.folders.len() + self.current_secrets.len()
    }

    /// Forgets networks and folders that have not been used for long.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        self.networks.retain(|_, span| span.is_remembered(now_ms));
        self.folders.retain(|_, span| span.is_remembered(now_ms));
        self.forget_marks();
    }
}

/// Removes the entry with the earliest time if the map has more than `length_max` entries.
fn forget_oldest<K: Ord + Clone, V>(map: &mut BTreeMap<K, V>, length_max: usize, time_of: impl Fn(&V) -> u64) {
    if map.len() > length_max
        && let Some((oldest, _)) = map.iter().min_by_key(|(_, value)| time_of(value))
    {
        map.remove(&oldest.clone());
    }
}

/// Returns the FNV-1a hash of a path. A collision only makes a count too low by one.
fn hash(path: &str) -> u32 {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    path.bytes().fold(0x811c_9dc5, step)
}
