//! The summary of one node's log: the history of each agent, and the operators' changes that explain new behaviour.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use symbolon_audit::labels::parse_permit;
use symbolon_wire::rights::{AUTOMATIC_SUSPENSION, SIGNED_BY};
use symbolon_wire::v1::AuditLeaf;

use crate::history::History;
use crate::limits::{AGENTS_MAX, CHANGED_FILES_MAX, ITEMS_MAX, NEW_PERMISSION_MS};
use crate::suspension::SUSPENSION_REASON;

/// The size of a summary is checked once in this many entries.
const SIZE_CHECK_INTERVAL: usize = 10_000;

/// The summary of one node's log.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LogSummary {
    /// The histories by the agent's name.
    pub(crate) agents: BTreeMap<String, History>,
    /// When each policy file was last added or changed, in Unix milliseconds.
    changed_files: BTreeMap<String, u64>,
    /// When so many policy files were last changed that the entry could not name them all.
    many_files_changed_ms: u64,
    /// The number of entries until the size is checked again.
    #[serde(skip)]
    entries_until_check: usize,
    /// Whether the summary has reached its maximum size.
    #[serde(skip)]
    is_full: bool,
}

impl LogSummary {
    /// Returns whether there is room for an entry about `agent`.
    pub(crate) fn has_room_for(&mut self, agent: &str) -> bool {
        if self.entries_until_check == 0 {
            self.entries_until_check = SIZE_CHECK_INTERVAL;
            self.is_full = self.agents.values().map(History::item_count).sum::<usize>() >= ITEMS_MAX;
        }
        self.entries_until_check -= 1;
        !self.is_full && (self.agents.len() < AGENTS_MAX || self.agents.contains_key(agent))
    }

    /// Returns whether entries are being left out.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full || self.agents.len() >= AGENTS_MAX
    }

    /// Records a signed change of policies or of an agent, and returns whether the entry is one. docs/specs/audit.md has
    /// the forms of their descriptions.
    pub(crate) fn add_change(&mut self, leaf: &AuditLeaf, time_ms: u64) -> bool {
        if !leaf.source.is_empty() || !leaf.policies.iter().any(|line| line.starts_with(SIGNED_BY)) {
            return false;
        }
        let mut parts = leaf.purpose.split("; ");
        let is_incident = leaf.action == "suspendAgent"
            && parts.clone().nth(1) == Some(AUTOMATIC_SUSPENSION)
            && parts
                .clone()
                .nth(2)
                .is_some_and(|reason| reason.starts_with(SUSPENSION_REASON));
        // A node that has never served the agent now denies its thief, and must not learn that network as usual.
        if is_incident && !self.agents.contains_key(&leaf.resource) && self.has_room_for(&leaf.resource) {
            self.agents
                .entry(leaf.resource.clone())
                .or_default()
                .add_activity(time_ms);
        }
        match (leaf.action.as_str(), self.agents.get_mut(&leaf.resource)) {
            ("applyPolicies", _) => self.add_policy_change(&leaf.purpose, time_ms),
            ("removeAgent", _) => drop(self.agents.remove(&leaf.resource)),
            (_, Some(history)) if is_incident => history.open_incident(time_ms),
            ("changeAgent", Some(history)) => {
                if parts.clone().last() == Some("new keys") {
                    history.replace_keys(leaf.log_time_ms);
                }
                if parts.clone().next() == Some("resumed") {
                    history.resume(time_ms, leaf.log_time_ms);
                }
                if parts.any(|part| part.starts_with("groups ")) {
                    history.regrouped_ms = time_ms;
                }
            }
            _ => {}
        }
        true
    }

    fn add_policy_change(&mut self, description: &str, time_ms: u64) {
        if description.ends_with('…') {
            self.many_files_changed_ms = time_ms;
        }
        let lists = description.split("; ");
        let lists = lists.filter_map(|part| part.strip_prefix("added ").or(part.strip_prefix("changed ")));
        for file in lists.flat_map(|list| list.split(", ")) {
            match self.changed_files.len() < CHANGED_FILES_MAX {
                true => drop(self.changed_files.insert(file.to_owned(), time_ms)),
                false => self.many_files_changed_ms = time_ms,
            }
        }
    }

    /// Returns whether a request was allowed by an approval, or by a permission that may be new.
    pub(crate) fn is_newly_permitted(&self, leaf: &AuditLeaf, time_ms: u64) -> bool {
        let is_recent = |changed_ms: u64| changed_ms != 0 && time_ms.saturating_sub(changed_ms) < NEW_PERMISSION_MS;
        let is_new_permit = |line: &String| {
            let changed_ms = parse_permit(line).and_then(|(_, file)| self.changed_files.get(file));
            line.starts_with("approved by ") || changed_ms.is_some_and(|changed_ms| is_recent(*changed_ms))
        };
        let history = self.agents.get(&leaf.principal_name);
        is_recent(self.many_files_changed_ms)
            || history.is_some_and(|history| is_recent(history.regrouped_ms))
            || leaf.policies.iter().any(is_new_permit)
    }

    /// Forgets whatever no rule needs at `now_ms`.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        self.agents.retain(|_, history| history.span.is_remembered(now_ms));
        self.agents.values_mut().for_each(|history| history.expire(now_ms));
        self.changed_files
            .retain(|_, changed_ms| now_ms.saturating_sub(*changed_ms) < NEW_PERMISSION_MS);
    }
}
