//! A deviation from an agent's baseline, and its explanation in one sentence.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use symbolon_audit::ocsf::{Finding, LOW, MEDIUM};
use symbolon_crypto::enc::sha256;

use crate::hours::Hours;
use crate::limits::{DENIED_PATHS_MIN, HOUR_MS, RECENT_DAYS};
use crate::network::Network;

/// The number of usual places that an explanation lists.
const LISTED_PLACES_MAX: usize = 3;

/// What was unusual, and what would have been usual.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Signal {
    /// The agent called from a new place.
    Network {
        /// The network of its address.
        network: Network,
        /// The team's name for that network.
        name: Option<String>,
        /// The places from which it had called before.
        usual: Vec<String>,
    },
    /// The agent used a secret in a new folder.
    Folder {
        /// The folder. The top folder is the empty string.
        folder: String,
    },
    /// The agent read unusually many different secrets in one hour.
    Volume {
        /// The number of secrets at which this became unusual.
        count: usize,
        /// The highest number in an earlier hour.
        usual_max: usize,
    },
    /// The agent was denied many different paths.
    Denials,
    /// The agent called at an unusual time of day.
    Hour {
        /// The hours in which it had called before.
        usual: Hours,
    },
}

impl Signal {
    /// Returns the name of the rule.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Network { .. } => "network",
            Self::Folder { .. } => "folder",
            Self::Volume { .. } => "volume",
            Self::Denials => "denials",
            Self::Hour { .. } => "hour",
        }
    }

    /// Returns the new place or folder, which tells two anomalies of the same rule apart.
    pub(crate) fn subject(&self) -> String {
        match self {
            Self::Network { network, name, .. } => name.clone().unwrap_or_else(|| network.to_string()),
            Self::Folder { folder } => folder.clone(),
            Self::Volume { .. } | Self::Denials | Self::Hour { .. } => String::new(),
        }
    }
}

/// Something unusual that an agent did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anomaly {
    /// The agent's name.
    pub agent: String,
    /// When it happened, in Unix milliseconds.
    pub time_ms: u64,
    /// What was unusual.
    pub signal: Signal,
    /// The number of days for which the agent had been observed.
    pub known_days: u64,
    /// The action of the request that triggered the rule.
    pub action: String,
    /// The path of that request. If it was denied, the client has chosen this text freely.
    pub resource: String,
    /// Whether that request was allowed.
    pub is_allowed: bool,
    /// The node and the index of that request's audit entry.
    pub entry: (u16, u64),
    /// Whether t logs show the anomaly. Otherwise a malicious node could have invented it.
    pub is_confirmed: bool,
}

impl Anomaly {
    /// Returns an id that stays the same if the logs are read again.
    pub fn id(&self) -> String {
        let subject = self.signal.subject();
        let hour = self.time_ms / HOUR_MS;
        let key = format!(
            "{} {} {hour} {} {subject}",
            self.agent,
            self.signal.name(),
            self.is_confirmed
        );
        format!("{:.16}", hex::encode(sha256(key.as_bytes())))
    }

    /// Returns whether `other` reports the same thing, possibly from another log.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.agent == other.agent
            && self.signal.name() == other.signal.name()
            && self.signal.subject() == other.signal.subject()
    }

    /// Returns whether people should be notified. An unusual hour alone is too common for that.
    pub fn is_alert(&self) -> bool {
        !matches!(self.signal, Signal::Hour { .. })
    }

    /// Returns the OCSF Detection Finding for an anomaly in the cluster with the id `cluster`.
    pub fn to_ocsf(&self, cluster: &str) -> Value {
        let (node, index) = self.entry;
        let finding = Finding {
            uid: format!("{}:{cluster}", self.id()),
            node,
            time_ms: self.time_ms,
            severity: if self.is_confirmed { MEDIUM } else { LOW },
            kind: "Anomaly",
            title: format!("Unusual {} of {}", self.signal.name(), self.agent),
            description: format!("{} {}", self.agent, self.explain(str::to_owned)),
            details: json!({
                "cluster": cluster,
                "agent": self.agent,
                "rule": self.signal.name(),
                "subject": Some(self.signal.subject()).filter(|subject| !subject.is_empty()),
                "entry": format!("{node}:{index}"),
                "confirmed": self.is_confirmed,
            }),
        };
        finding.into_event()
    }

    /// Explains the anomaly, in words that follow the agent's name. `quote` formats text that a client or a node has
    /// chosen.
    pub fn explain(&self, quote: impl Fn(&str) -> String) -> String {
        let request = match self.resource.as_str() {
            "" | "(cluster)" => quote(&self.action),
            resource => format!("{} {}", quote(&self.action), quote(resource)),
        };
        let outcome = if self.is_allowed { "was allowed to" } else { "tried to" };
        let days = self.known_days;
        let sentence = match &self.signal {
            Signal::Network { usual, .. } => format!(
                "called from {}, after {days} days only from {}, and {outcome} {request}.",
                self.signal.subject(),
                list(usual)
            ),
            Signal::Folder { .. } => format!("{outcome} {request}, in a folder that it had not used in {days} days."),
            Signal::Volume { count, usual_max } => format!(
                "has read at least {count} different secrets within an hour, after at most {usual_max} in {} days.",
                days.min(RECENT_DAYS)
            ),
            Signal::Denials => format!(
                "was denied {DENIED_PATHS_MIN} different paths within 15 minutes, last when it tried to {request}."
            ),
            Signal::Hour { usual } => format!("{outcome} {request} outside its usual hours, {usual}."),
        };
        match self.is_confirmed {
            true => sentence,
            false => format!(
                "{sentence} Node {} logged this, and too few others confirm it.",
                self.entry.0
            ),
        }
    }
}

fn list(places: &[String]) -> String {
    match places.split_at_checked(LISTED_PLACES_MAX) {
        Some((listed, rest)) if !rest.is_empty() => format!("{} and {} more", listed.join(", "), rest.len()),
        _ if places.is_empty() => "unknown addresses".to_owned(),
        _ => places.join(", "),
    }
}
