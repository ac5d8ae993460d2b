//! The parts of an agent's registration, which an import compares and changes separately.

use std::collections::BTreeSet;

use serde_json::json;
use symbolon_audit::changes::{Change, Effect};
use symbolon_client::v1;

/// A part of an agent's registration that changes independently of the others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Groups,
    Expiry,
    Description,
    Keys,
}

impl Part {
    /// The parts that can return to an earlier value, which keys never do.
    pub(super) const ATTRIBUTES: [Self; 3] = [Self::Groups, Self::Expiry, Self::Description];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Groups => "groups",
            Self::Expiry => "expiry",
            Self::Description => "description",
            Self::Keys => "keys",
        }
    }

    /// Returns the subject under which an import records this part.
    pub(super) fn subject(self, agent: &v1::Principal) -> String {
        format!("agents/{}/{}", hex::encode(&agent.id), self.name())
    }

    /// Returns whether `change` may once have given `agent` something of this part that now only `other` has.
    pub(super) fn was_shared_by(self, change: &Change, agent: &v1::Principal, other: &v1::Principal) -> bool {
        let Effect::AgentChanged(logged) = change.effect() else {
            return false;
        };
        let is_shared = |groups: Vec<String>| {
            agent.groups.iter().chain(&other.groups).any(|group| {
                let is_member = other.groups.contains(group);
                groups.contains(group) == is_member && agent.groups.contains(group) != is_member
            })
        };
        let names = |ours: &String, theirs: &String| ours != theirs && change.details.contains(theirs);
        logged.is_cut_off
            || match self {
                Self::Groups => logged.has_unknown_groups || logged.groups.is_some_and(is_shared),
                Self::Expiry => other.expires_ms > agent.expires_ms && logged.expires_ms > Some(agent.expires_ms),
                Self::Description => names(&agent.owner, &other.owner) || names(&agent.purpose, &other.purpose),
                Self::Keys => false,
            }
    }

    /// Returns whether this part of `original` may take access from `agent`. This searches the policies' texts, so it may
    /// find a restriction that does not exist.
    pub(super) fn may_restrict(
        self,
        [agent, original]: [&v1::Principal; 2],
        policy_files: &[v1::PolicySource],
    ) -> bool {
        let is_in_a_file = |words: &[&str]| {
            let has_all = |file: &v1::PolicySource| words.iter().all(|word| file.text.contains(word));
            policy_files.iter().any(has_all)
        };
        match self {
            Self::Keys => agent.keys.iter().any(|key| !original.keys.contains(key)),
            Self::Expiry => original.expires_ms < agent.expires_ms,
            Self::Description => {
                // An owner cannot approve for their own agent.
                agent.owner != original.owner
                    && [".owner", "\"owner\"]", "approvals"]
                        .iter()
                        .any(|word| is_in_a_file(&[word]))
                    || agent.purpose != original.purpose
                        && (is_in_a_file(&[".purpose"]) || is_in_a_file(&["\"purpose\"]"]))
            }
            Self::Groups => {
                let mut joined = original.groups.iter().filter(|group| !agent.groups.contains(group));
                let is_excluded = |group: &String| {
                    let quoted = format!("\"{group}\"");
                    ["forbid", "unless", "!", "else", "risk"]
                        .iter()
                        .any(|negation| is_in_a_file(&[negation, &quoted]))
                };
                agent.groups.iter().any(|group| !original.groups.contains(group)) || joined.any(is_excluded)
            }
        }
    }

    /// Encodes this part, so that equal ones have the same bytes.
    pub(super) fn value(self, agent: &v1::Principal) -> Vec<u8> {
        let value = match self {
            Self::Groups => json!(BTreeSet::from_iter(&agent.groups)),
            Self::Expiry => json!(agent.expires_ms),
            Self::Description => json!([agent.owner, agent.purpose]),
            Self::Keys => json!(agent.keys.iter().map(hex::encode).collect::<BTreeSet<_>>()),
        };
        value.to_string().into_bytes()
    }
}

pub(super) fn names_of(parts: &[Part]) -> String {
    parts.iter().map(|part| part.name()).collect::<Vec<_>>().join(" and ")
}

/// Returns the command that gives an agent these `parts` of `target`.
pub(super) fn change_command(target: v1::Principal, parts: &[Part]) -> v1::ChangePrincipal {
    let mut change = v1::ChangePrincipal {
        id: target.id,
        previous: target.revision,
        groups: parts
            .contains(&Part::Groups)
            .then_some(v1::Groups { names: target.groups }),
        ..v1::ChangePrincipal::default()
    };
    if parts.contains(&Part::Expiry) {
        change.expires_ms = target.expires_ms;
    }
    if parts.contains(&Part::Description) {
        (change.owner, change.purpose) = (target.owner, target.purpose);
    }
    if parts.contains(&Part::Keys) {
        change.keys = target.keys;
    }
    change
}

/// Returns `agent` with the changes of groups and description that have led from `before` to `after`.
pub(super) fn with_changes(agent: &v1::Principal, [before, after]: [&v1::Principal; 2]) -> v1::Principal {
    let remaining_groups = agent
        .groups
        .iter()
        .filter(|group| after.groups.contains(group) || !before.groups.contains(group));
    let joined = after
        .groups
        .iter()
        .filter(|group| !before.groups.contains(group) && !agent.groups.contains(group));
    let source = |is_changed| if is_changed { after } else { agent };
    v1::Principal {
        groups: remaining_groups.chain(joined).cloned().collect(),
        owner: source(before.owner != after.owner).owner.clone(),
        purpose: source(before.purpose != after.purpose).purpose.clone(),
        ..after.clone()
    }
}
