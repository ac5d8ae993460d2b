//! Parses the audit entries that record changes (docs/specs/audit.md, "Events that are recorded"), and finds the changes
//! on which several logs agree.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use symbolon_wire::rights::SIGNED_BY;
use symbolon_wire::v1::{AuditLeaf, Suspension};

use crate::follow::Entry;

/// The actions of the entries that record changes to secrets.
const SECRET_ACTIONS: [&str; 5] = ["write", "delete", "undelete", "destroy", "writeMetadata"];

/// A change that a node has applied, with everything on which logs must agree. The order is that of the replicated log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// The log time of the change, in Unix milliseconds.
    pub log_time_ms: u64,
    /// The index of the change in the replicated log.
    pub log_index: u64,
    request_hash: Bytes,
    /// The action, such as `removeAgent`.
    pub action: String,
    /// What was changed: a path, or the name of a principal.
    pub subject: String,
    /// The node's description of the change.
    pub details: String,
    /// The name of the principal that made the change.
    pub author: String,
    versions: Versions,
}

/// The versions of a secret that a change has affected. Its entry may name only the first, the last and their number.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Versions {
    first: u64,
    last: u64,
    count: u64,
    /// The first and the last version of each consecutive run, or nothing if they are unknown.
    runs: Vec<(u64, u64)>,
}

impl Versions {
    fn of(leaf: &AuditLeaf) -> Self {
        let last = leaf.version;
        let parse = |line: &String| {
            let (count, range) = line.split_once(" versions from ")?;
            Some((range.split_once(" to ")?.0.parse().ok()?, count.parse().ok()?))
        };
        let several = leaf.policies.iter().find_map(parse);
        let (first, count) = several.unwrap_or((last, u64::from(last > 0)));
        let parse_run = |run: &str| {
            let (first, last) = run.split_once('-').unwrap_or((run, run));
            Some((first.parse().ok()?, last.parse().ok()?))
        };
        let runs = leaf
            .purpose
            .strip_prefix("versions ")
            .and_then(|runs| runs.split(',').map(parse_run).collect());
        Self {
            first,
            last,
            count,
            runs: runs.unwrap_or_default(),
        }
    }

    /// Returns the range in which all affected versions lie.
    #[must_use]
    pub fn range(&self) -> RangeInclusive<u64> {
        self.first..=self.last
    }

    /// Returns whether `version` may have been affected.
    #[must_use]
    pub fn may_include(&self, version: u64) -> bool {
        self.includes(version) || self.runs.is_empty() && self.count > 2 && self.range().contains(&version)
    }

    /// Returns whether `version` was certainly affected.
    #[must_use]
    pub fn includes(&self, version: u64) -> bool {
        let is_contiguous = self.last.checked_sub(self.first) == self.count.checked_sub(1);
        let is_listed = self.runs.iter().any(|(first, last)| (first..=last).contains(&&version));
        self.count > 0
            && self.range().contains(&version)
            && (is_contiguous || is_listed || version == self.first || version == self.last)
    }
}

/// What a `changeAgent` entry says has changed, apart from the owner and the purpose.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AgentChange {
    /// Whether all suspensions were lifted.
    pub is_resumed: bool,
    /// Whether the keys were replaced.
    pub has_new_keys: bool,
    /// Whether the entry was cut off, so that it may have replaced the keys or changed more than it says.
    pub is_cut_off: bool,
    /// Whether the groups were changed, but are too many for the entry.
    pub has_unknown_groups: bool,
    /// The new groups.
    pub groups: Option<Vec<String>>,
    /// The new expiry, in Unix milliseconds.
    pub expires_ms: Option<u64>,
}

/// What a change did to its subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect<'a> {
    /// An agent was registered or invited.
    AgentRegistered,
    /// An agent was removed.
    AgentRemoved,
    /// An agent was suspended.
    AgentSuspended(Suspension),
    /// An agent's registration was changed.
    AgentChanged(AgentChange),
    /// The policies were replaced.
    PoliciesApplied,
    /// The operators were replaced by those with these names. `None` if the entry was cut off.
    OperatorsSet(Option<Vec<&'a str>>),
    /// The issuer with this name was removed.
    IssuerRemoved(&'a str),
    /// The audience with this name was removed.
    AudienceRemoved(&'a str),
    /// The certificate with this serial number was revoked.
    CertificateRevoked(Vec<u8>),
    /// This version of a secret was written.
    Written(u64),
    /// Versions of a secret were deleted.
    Deleted(&'a Versions),
    /// Versions of a secret were undeleted.
    Undeleted(&'a Versions),
    /// Versions of a secret were destroyed.
    Destroyed(&'a Versions),
    /// Any other change, or one whose description cannot be parsed.
    Other,
}

/// Returns whether the change of policies with these `details` has added or changed `file`. If they were cut off, it may have.
#[must_use]
pub fn may_change_policy_file(details: &str, file: &str) -> bool {
    let lists = details
        .split("; ")
        .filter_map(|part| part.strip_prefix("added ").or(part.strip_prefix("changed ")));
    lists.flat_map(|list| list.split(", ")).any(|name| name == file) || details.ends_with('…')
}

impl Change {
    /// Returns the id of the agent that has used its invitation in this change, and the hash of its new key.
    #[must_use]
    pub fn joined_agent(&self) -> Option<(Bytes, Bytes)> {
        let (id, key) = self
            .details
            .strip_prefix("id ")
            .filter(|_| self.action == "joinAgent")?
            .split_once("; key ")?;
        Some((hex::decode(id).ok()?.into(), hex::decode(key).ok()?.into()))
    }

    /// Describes the versions of a secret that this change has affected, if there are any.
    #[must_use]
    pub fn describe_versions(&self) -> Option<String> {
        let Versions { first, last, count, .. } = self.versions;
        match count {
            0 => None,
            1 => Some(format!("version {last}")),
            _ => Some(format!("{count} versions from {first} to {last}")),
        }
    }

    /// Returns the URL of the issuer that this change has added or changed.
    #[must_use]
    pub fn issuer_url(&self) -> Option<&str> {
        let (url, _) = self.details.split_once("; ")?;
        (self.action == "setIssuer").then_some(url)
    }

    /// Returns whether a key of the CA has a chain to another CA after this change, if it has set or removed one.
    #[must_use]
    pub fn leaves_ca_chain(&self) -> Option<bool> {
        let chain = self.details.split("; ").nth(3).filter(|_| self.action == "setCaKeys")?;
        Some(chain.starts_with("gives "))
    }

    /// Returns whether both changes have applied the same signed request.
    pub fn is_same_request(&self, other: &Self) -> bool {
        self.request_hash == other.request_hash
    }

    /// Returns the change that an entry records, or `None` for the entry of a request or of a denied change.
    #[must_use]
    pub fn of(leaf: &AuditLeaf) -> Option<Self> {
        let is_change = SECRET_ACTIONS.contains(&leaf.action.as_str())
            || leaf.action == "revokeCertificate"
            || leaf.policies.iter().any(|line| line.starts_with(SIGNED_BY));
        // An unsealing has signers too, but is not a command.
        let was_applied = leaf.source.is_empty() && leaf.allowed && !leaf.request_hash.is_empty();
        (is_change && was_applied && leaf.action != "unseal").then(|| Self {
            log_time_ms: leaf.log_time_ms,
            log_index: leaf.state_index,
            request_hash: Bytes::copy_from_slice(&leaf.request_hash),
            action: leaf.action.clone(),
            subject: leaf.resource.clone(),
            details: leaf.purpose.clone(),
            author: leaf.principal_name.clone(),
            versions: Versions::of(leaf),
        })
    }

    /// Returns what the change did.
    #[must_use]
    pub fn effect(&self) -> Effect<'_> {
        self.parse_effect().unwrap_or(Effect::Other)
    }

    fn parse_effect(&self) -> Option<Effect<'_>> {
        let details = self.details.as_str();
        Some(match self.action.as_str() {
            "registerAgent" | "inviteAgent" => Effect::AgentRegistered,
            "removeAgent" => Effect::AgentRemoved,
            "suspendAgent" => Effect::AgentSuspended(parse_suspension(details)?),
            "changeAgent" => Effect::AgentChanged(parse_agent_change(details)),
            "applyPolicies" => Effect::PoliciesApplied,
            "setOperators" => {
                Effect::OperatorsSet(details.split_once("; ").map(|(names, _)| names.split(", ").collect()))
            }
            "removeIssuer" => Effect::IssuerRemoved(self.subject.split_once('/')?.1),
            "removeAudience" => Effect::AudienceRemoved(self.subject.split_once('/')?.1),
            "revokeCertificate" => {
                let (serial, _) = details.strip_prefix("serial ")?.split_once(' ')?;
                Effect::CertificateRevoked(hex::decode(serial).ok()?)
            }
            "write" => Effect::Written(self.versions.last),
            "delete" => Effect::Deleted(&self.versions),
            "undelete" => Effect::Undeleted(&self.versions),
            "destroy" => Effect::Destroyed(&self.versions),
            _ => Effect::Other,
        })
    }
}

/// Returns the indices of the changes that a node has not logged, if this entry records that it has installed a snapshot.
#[must_use]
pub fn skipped_indices(leaf: &AuditLeaf) -> Option<RangeInclusive<u64>> {
    let range = leaf
        .purpose
        .strip_prefix("log entries ")
        .filter(|_| leaf.action == "installSnapshot")?;
    let (first, last) = range.split_once(" to ")?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

/// Returns what a suspension covers. A folder called `everything` must not be read as a full suspension.
#[must_use]
pub fn describe_scope(suspension: &Suspension) -> &str {
    match suspension.path.as_str() {
        "everything" => "only the folder everything/",
        _ => suspension.scope(),
    }
}

/// Parses the `purpose` of a `suspendAgent` entry.
#[must_use]
pub fn parse_suspension(text: &str) -> Option<Suspension> {
    if text.is_empty() {
        return Some(Suspension::default());
    }
    let (scope, until) = text.strip_prefix("from ")?.split_once(", until ")?;
    Some(Suspension {
        path: if scope == "everything" {
            ""
        } else {
            scope.trim_end_matches('/')
        }
        .to_owned(),
        until_ms: match until.split("; ").next()? {
            "it is resumed" => 0,
            time => parse_time(time)?,
        },
    })
}

/// The length from which a final `…` shows that a node has cut the text off, and is not part of an agent's purpose.
const CUT_OFF_BYTES_MIN: usize = 1_000;

fn parse_agent_change(text: &str) -> AgentChange {
    // The owner and the purpose are free text, and come after the other parts except for the last.
    let is_structured = |part: &&str| !part.starts_with("owner ") && !part.starts_with("purpose ");
    let is_cut_off = text.ends_with('…') && text.len() >= CUT_OFF_BYTES_MIN;
    let parts = || text.split("; ").take_while(is_structured);
    let groups = parts().find_map(|part| part.strip_prefix("groups "));
    let has_unknown_groups = groups.is_some_and(|groups| groups.ends_with('…'));
    let names = |list: &str| {
        list.split(", ")
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect()
    };
    AgentChange {
        is_resumed: parts().next() == Some("resumed"),
        has_new_keys: text.rsplit("; ").next() == Some("new keys"),
        is_cut_off,
        has_unknown_groups,
        groups: groups.filter(|_| !has_unknown_groups).map(names),
        expires_ms: parts().find_map(|part| parse_time(part.strip_prefix("until ")?)),
    }
}

/// Parses an RFC 3339 time into Unix milliseconds.
#[must_use]
pub fn parse_time(text: &str) -> Option<u64> {
    let time = humantime::parse_rfc3339(text).ok()?;
    time.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
}

/// The changes in several logs, each with the nodes whose logs have it.
#[derive(Debug, Default)]
pub struct Tally {
    holders: BTreeMap<Change, BTreeSet<u16>>,
    /// When they were applied.
    pub clock_times: ClockTimes,
}

/// The earliest time that a node's clock has given to each change. Unlike log time, it can order two histories.
#[derive(Debug, Default)]
pub struct ClockTimes(BTreeMap<(u64, u64), u64>);

impl ClockTimes {
    /// Returns the time of `change` in Unix milliseconds, or 0.
    #[must_use]
    pub fn of(&self, change: &Change) -> u64 {
        self.0
            .get(&(change.log_time_ms, change.log_index))
            .copied()
            .unwrap_or_default()
    }
}

impl Tally {
    /// Counts an entry if it records a change for which `is_wanted` holds. A log counts once, however often it repeats
    /// a change.
    pub fn add(&mut self, entry: &Entry, is_wanted: impl Fn(&Change) -> bool) {
        if let Some(change) = Change::of(&entry.leaf).filter(is_wanted) {
            let time_ms = self
                .clock_times
                .0
                .entry((change.log_time_ms, change.log_index))
                .or_insert(u64::MAX);
            *time_ms = entry.leaf.local_time_ms.min(*time_ms);
            self.holders.entry(change).or_default().insert(entry.node);
        }
    }

    /// Returns all changes, oldest first, each with the nodes whose logs have it.
    pub fn into_changes(self) -> impl DoubleEndedIterator<Item = (Change, BTreeSet<u16>)> {
        self.holders.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaf(action: &str, purpose: &str, lines: &[&str]) -> AuditLeaf {
        AuditLeaf {
            action: action.to_owned(),
            purpose: purpose.to_owned(),
            policies: lines.iter().map(|line| (*line).to_owned()).collect(),
            allowed: true,
            version: 5,
            request_hash: Bytes::from_static(&[1; 32]),
            ..AuditLeaf::default()
        }
    }

    #[test]
    fn requests_and_denied_changes_are_not_changes() {
        let destruction = leaf("destroy", "", &[]);
        assert!(Change::of(&destruction).is_some());
        let lookup = AuditLeaf {
            source: "10.0.0.1".into(),
            ..destruction.clone()
        };
        let denied = AuditLeaf {
            allowed: false,
            ..destruction
        };
        assert_eq!((Change::of(&lookup), Change::of(&denied)), (None, None));
    }

    #[test]
    fn only_versions_that_were_certainly_affected_are_included() {
        let included = |lines: &[&str]| {
            let versions = Versions::of(&leaf("destroy", "", lines));
            (0..8).filter(|version| versions.includes(*version)).collect::<Vec<_>>()
        };
        assert_eq!(included(&[]), [5]);
        assert_eq!(included(&["4 versions from 2 to 5"]), [2, 3, 4, 5]);
        assert_eq!(included(&["3 versions from 2 to 5"]), [2, 5]);
        let may_include = |line| Versions::of(&leaf("destroy", "", &[line])).may_include(3);
        assert!(may_include("3 versions from 2 to 5") && !may_include("2 versions from 2 to 5"));
    }

    #[test]
    fn free_text_neither_resumes_an_agent_nor_hides_a_rekey() {
        let change = parse_agent_change("resumed; groups a, b; until 1970-01-01T00:00:09Z; new keys");
        let expected = AgentChange {
            is_resumed: true,
            has_new_keys: true,
            is_cut_off: false,
            has_unknown_groups: false,
            groups: Some(vec!["a".into(), "b".into()]),
            expires_ms: Some(9_000),
        };
        assert_eq!(change, expected);
        assert_eq!(parse_agent_change("groups ").groups, Some(Vec::new()));
        assert_eq!(
            parse_agent_change("purpose x; resumed; groups admins"),
            AgentChange::default()
        );
        let cut_off = parse_agent_change(&format!("groups {}seco…", "first, ".repeat(150)));
        assert!(cut_off.is_cut_off && !cut_off.has_new_keys && cut_off.groups.is_none());
        let shortened = parse_agent_change("groups first, seco…; same keys");
        assert!(shortened.has_unknown_groups && !shortened.is_cut_off && shortened.groups.is_none());
        assert!(!parse_agent_change("purpose and so on…").is_cut_off);
    }
}
