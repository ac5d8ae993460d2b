//! What needs a person's attention, as data: a kind, a sentence, and the command that helps.

pub mod agents;
mod certificates;
pub mod nodes;
mod restores;
pub mod services;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use crate::command::Command;
use crate::snapshot::Snapshot;

/// The number of items in a shortlist.
const SHORTLIST_MAX: usize = 10;
/// The number of items about one principal in a shortlist, so that it cannot push the others out.
const PER_PRINCIPAL_MAX: usize = 2;

/// The kinds of item, from the most urgent to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Too few nodes serve for any read or write.
    NoQuorum,
    /// A log does not verify, or nodes contradict each other.
    Integrity,
    /// A node does not answer, does not serve, or lags behind.
    NodeDown,
    /// Steps remain after a node or the cluster was restored.
    Restore,
    /// A principal waits for an approval.
    Pending,
    /// A principal is suspended for a time, or is suspended and still makes requests.
    Suspended,
    /// A policy with `@alert` has decided a request.
    Alert,
    /// An agent has deviated from its usual behaviour.
    Anomaly,
    /// A principal was denied repeatedly.
    Denied,
    /// A new roster waits for signatures.
    Replacement,
    /// A new or restored node lacks fragments.
    Repair,
    /// Any other warning about nodes, unseal keys or signing keys.
    NodeWarning,
    /// A gateway reports a problem, such as a leased account that it cannot drop.
    Gateway,
    /// A rotation is overdue or blocked.
    Rotation,
    /// A server's certificate has not been renewed in time, or a policy permits long-lived certificates.
    Certificate,
    /// A registration expires soon.
    Expiring,
    /// A node keeps its keys in files instead of an HSM.
    Development,
}

/// A part of an item's sentence. Renderers treat each kind of text differently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Part {
    /// Text that Symbolon has chosen.
    Text(&'static str),
    /// A message that may include text from a node, a gateway or a policy.
    Report(String),
    /// The name of a principal.
    Principal(String),
    /// A path that a client has requested.
    Path(String),
    /// Text that a client has stated.
    Quote(String),
}

/// One thing that needs attention.
#[derive(Debug, Clone)]
pub struct Item {
    /// What kind of thing it is.
    pub kind: Kind,
    /// The description.
    pub parts: Vec<Part>,
    /// When it last happened or when it is due, in Unix milliseconds.
    pub time_ms: Option<u64>,
    /// The command that deals with it or shows more.
    pub command: Option<Command>,
}

impl Item {
    fn new(kind: Kind) -> Self {
        Self {
            kind,
            parts: Vec::new(),
            time_ms: None,
            command: None,
        }
    }

    /// Returns the name of the principal that the item is about.
    pub fn subject(&self) -> Option<&str> {
        self.parts.iter().find_map(|part| match part {
            Part::Principal(name) => Some(name.as_str()),
            _ => None,
        })
    }

    fn part(mut self, part: Part) -> Self {
        self.parts.push(part);
        self
    }

    fn text(self, text: &'static str) -> Self {
        self.part(Part::Text(text))
    }

    fn report(self, text: impl Into<String>) -> Self {
        self.part(Part::Report(text.into()))
    }

    fn principal(self, name: &str) -> Self {
        self.part(Part::Principal(name.to_owned()))
    }

    fn path(self, path: &str) -> Self {
        self.part(Part::Path(path.to_owned()))
    }

    fn time(self, time_ms: u64) -> Self {
        Self {
            time_ms: Some(time_ms),
            ..self
        }
    }

    fn command(self, command: impl Into<Option<Command>>) -> Self {
        Self {
            command: command.into(),
            ..self
        }
    }
}

/// Formats the description as plain text. It may contain control characters.
impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts.iter().try_for_each(|part| match part {
            Part::Text(text) => f.write_str(text),
            Part::Principal(name) if name.is_empty() => f.write_str("an unregistered client"),
            Part::Report(text) | Part::Principal(text) => f.write_str(text),
            Part::Path(path) if symbolon_wire::path::Path::parse(path).is_ok() => f.write_str(path),
            Part::Path(text) | Part::Quote(text) => write!(f, "{text:?}"),
        })
    }
}

/// Returns everything that needs attention, the most urgent kind first.
pub fn items(snapshot: &Snapshot) -> Vec<Item> {
    let mut items = match snapshot.nodes.value() {
        Some(answers) => nodes::items(answers, snapshot.topology.threshold, snapshot.now_ms),
        None => Vec::new(),
    };
    items.extend(agents::items(snapshot));
    items.extend(services::items(snapshot));
    items.sort_by_key(|item| item.kind);
    items
}

/// Splits items into those to show first and the rest, and keeps their order. Every kind gets a place before any kind
/// gets a second one, and no principal gets more than two.
pub fn shortlist(items: Vec<Item>) -> (Vec<Item>, Vec<Item>) {
    let mut per_principal: BTreeMap<&str, usize> = BTreeMap::new();
    let mut per_kind: BTreeMap<Kind, usize> = BTreeMap::new();
    let count_up = |count: &mut usize| std::mem::replace(count, *count + 1);
    // The rank of each candidate within its kind, and its position.
    let mut candidates: Vec<(usize, usize)> = Vec::new();
    for (position, item) in items.iter().enumerate() {
        let earlier = item
            .subject()
            .map(|name| count_up(per_principal.entry(name).or_default()));
        if earlier.is_none_or(|earlier| earlier < PER_PRINCIPAL_MAX) {
            candidates.push((count_up(per_kind.entry(item.kind).or_default()), position));
        }
    }
    candidates.sort_unstable();
    candidates.truncate(SHORTLIST_MAX);

    let (mut shown, mut omitted) = (Vec::new(), Vec::new());
    for (position, item) in items.into_iter().enumerate() {
        match candidates.iter().any(|(_, chosen)| *chosen == position) {
            true => shown.push(item),
            false => omitted.push(item),
        }
    }
    (shown, omitted)
}
