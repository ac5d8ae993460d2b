//! Adapts a plan to what the other cluster has done to its policies, issuers and agents since the comparison.

use std::collections::BTreeMap;

use bytes::Bytes;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{printable, say};
use symbolon_client::{Client, v1};
use symbolon_recovery::revocation::{Revocation, active_suspensions, cluster_time_ms};

use crate::access::AccessImport;
use crate::agent_changes::{AgentChange, Timing};
use crate::agent_parts::{Part, with_changes};
use crate::differences::Differences;
use crate::{agents, issuers};

/// What decides about access in one cluster, at one time.
pub(super) struct AccessSnapshot {
    now_ms: u64,
    policies: v1::PoliciesReply,
    issuers: Vec<v1::SetIssuer>,
    agents: BTreeMap<Bytes, v1::Principal>,
}

impl AccessSnapshot {
    pub(super) async fn read(client: &Client) -> Result<Self, Error> {
        Ok(Self {
            policies: client.policies().await?,
            issuers: issuers::issuers_of(client)
                .await?
                .into_iter()
                .map(|(issuer, _)| issuer)
                .collect(),
            agents: agents::agents_of(client).await?,
            now_ms: cluster_time_ms(client).await?,
        })
    }
}

/// The changes of the other cluster that a plan does not know, as far as they concern this one.
pub(super) struct LateChanges {
    source: AccessSnapshot,
    /// The policy files of both clusters.
    policy_files: Vec<v1::PolicySource>,
    /// Whether the other cluster has changed its policies, removed an issuer that this one lacks, or restricted the namesake
    /// of one of this cluster's own agents.
    has_other_permissions: bool,
    /// The names of the issuers that it has changed or removed.
    issuers: Vec<String>,
    /// What repeats its suspensions of imported agents, or stands in for another restriction.
    suspensions: Vec<Revocation>,
    /// The names of the imported agents that now expire earlier there.
    shortened_agents: Vec<String>,
}

impl LateChanges {
    /// Compares `old` with its `planned` state, from which the import has derived `agent_changes`.
    pub(super) async fn find(
        (old, new): (&Client, &Client),
        planned: &AccessSnapshot,
        agent_changes: &[AgentChange],
    ) -> Result<Self, Error> {
        let own = AccessSnapshot::read(new).await?;
        Ok(Self::between(
            (planned, agent_changes),
            AccessSnapshot::read(old).await?,
            &own,
        ))
    }

    fn between(
        (planned, agent_changes): (&AccessSnapshot, &[AgentChange]),
        source: AccessSnapshot,
        own: &AccessSnapshot,
    ) -> Self {
        let is_changed = |issuer: &&v1::SetIssuer| {
            !source.issuers.iter().any(|after| admits_as_much(after, issuer))
                && own.issuers.iter().any(|copy| copy.name == issuer.name)
        };
        // Permits for its jobs would apply to whichever provider takes its name here.
        let is_name_free = |issuer: &v1::SetIssuer| {
            source
                .issuers
                .iter()
                .chain(&own.issuers)
                .all(|other| other.name != issuer.name)
        };
        let mut changes = Self {
            policy_files: [&source.policies.sources[..], &own.policies.sources].concat(),
            has_other_permissions: source.policies.version != planned.policies.version
                || planned.issuers.iter().any(is_name_free),
            issuers: planned
                .issuers
                .iter()
                .filter(is_changed)
                .map(|issuer| issuer.name.clone())
                .collect(),
            suspensions: Vec::new(),
            shortened_agents: Vec::new(),
            source,
        };
        let by_name: BTreeMap<_, _> = own.agents.values().map(|agent| (&agent.name, agent)).collect();
        for (before, copy) in planned
            .agents
            .values()
            .filter_map(|agent| Some((agent, *by_name.get(&agent.name)?)))
        {
            let suspensions = changes.missing_suspensions(before, copy);
            if copy.id != before.id {
                changes.has_other_permissions |= !suspensions.is_empty();
                continue;
            }
            changes.suspensions.extend(suspensions);
            let is_shortened = |after: &v1::Principal| after.expires_ms < before.expires_ms.min(copy.expires_ms);
            changes.shortened_agents.extend(
                changes
                    .source
                    .agents
                    .get(&copy.id)
                    .is_some_and(is_shortened)
                    .then(|| copy.name.clone()),
            );
        }
        for change in agent_changes {
            if changes.is_taken_back(change) {
                changes
                    .suspensions
                    .retain(|suspension| suspension.subject != change.before.name);
                changes.suspensions.extend(change.suspension());
            }
        }
        changes
    }

    /// Returns what keeps `copy` from using anything that the other cluster has taken from `before`.
    fn missing_suspensions(&self, before: &v1::Principal, copy: &v1::Principal) -> Vec<Revocation> {
        let AccessSnapshot { now_ms, agents, .. } = &self.source;
        let is_restricted = |after: &v1::Principal| {
            let restricts =
                |part: &Part| part.may_restrict([copy, &with_changes(copy, [before, after])], &self.policy_files);
            copy.keys
                .iter()
                .any(|key| before.keys.contains(key) && !after.keys.contains(key))
                || [Part::Groups, Part::Description].iter().any(restricts)
                || after.expires_ms <= *now_ms && after.expires_ms < before.expires_ms.min(copy.expires_ms)
        };
        let mut suspensions = match agents.get(&before.id) {
            Some(after) if !is_restricted(after) => active_suspensions(after),
            _ => vec![v1::Suspension::default()],
        };
        suspensions.retain(|suspension| !active_suspensions(before).contains(suspension));
        suspensions
            .iter()
            .filter_map(|suspension| Revocation::suspend(copy, suspension, *now_ms))
            .collect()
    }

    /// Returns whether `change` cannot wait, but may give its agent what the other cluster has just taken back.
    fn is_taken_back(&self, change: &AgentChange) -> bool {
        let Some(after) = self.source.agents.get(&change.before.id) else {
            return true;
        };
        let restricts = |part: Part| part.may_restrict([&change.original, after], &self.policy_files);
        (1..=self.source.now_ms).contains(&change.command.expires_ms)
            || change.command.expires_ms > after.expires_ms.max(change.before.expires_ms)
            || match change.timing {
                Timing::AfterSuspensions => !change.command.keys.is_empty() && restricts(Part::Keys),
                Timing::WithPolicies => restricts(Part::Groups) || restricts(Part::Description),
                Timing::Last => false,
            }
    }

    /// Returns whether these changes concern more than the new agents and issuers, which can simply be left out.
    pub(super) fn need_new_plan(&self, differences: &Differences) -> bool {
        self.has_other_permissions
            || !(self.issuers.is_empty() && self.suspensions.is_empty() && self.shortened_agents.is_empty())
            || differences
                .agent_changes
                .iter()
                .any(|change| change.is_outdated(&self.source.agents))
    }

    /// Takes out of a plan whatever could give somebody access that the other cluster has taken away.
    pub(super) fn restrict_plan(mut self, access: &mut AccessImport, differences: &mut Differences) {
        for suspension in std::mem::take(&mut self.suspensions) {
            let text = format!(
                "the other cluster has just restricted {}, so the import adds: {}. Import again, and if it is then suspended only \
                 here, resume it, and import once more",
                suspension.subject, suspension.action
            );
            report_conflict(text, differences);
            differences.revocations.push(suspension);
        }
        for name in &self.shortened_agents {
            report_conflict(
                format!("the other cluster has just given {name} an earlier expiry"),
                differences,
            );
        }
        access.is_outdated = self.has_other_permissions || !self.issuers.is_empty();
        access
            .permissions
            .issuers_with_new_keys
            .retain(|issuer| !self.issuers.contains(&issuer.name));
        self.skip_changed_agents(access, differences);
        for issuer in access
            .issuers
            .extract_if(.., |planned| !self.source.issuers.contains(planned))
        {
            access.last_import.cancel(&issuers::subject(&issuer));
            let text = format!(
                "issuers/{} is skipped, because the other cluster has just changed or removed it",
                issuer.name
            );
            report_conflict(text, differences);
        }
    }

    /// Leaves out the new agents and keys that the other cluster no longer has as they were planned.
    fn skip_changed_agents(&self, access: &mut AccessImport, differences: &mut Differences) {
        let originals = &self.source.agents;
        for change in access
            .permissions
            .further_keys
            .extract_if(.., |change| change.is_outdated(originals))
        {
            access.last_import.cancel(&Part::Keys.subject(&change.before));
            let text = format!(
                "{} gets no further key, because the other cluster has just changed it",
                change.before.name
            );
            report_conflict(text, differences);
        }
        for planned in std::mem::take(&mut access.agents) {
            let original = originals
                .get(&planned.id)
                .filter(|agent| agents::reason_to_skip(agent, self.source.now_ms).is_none());
            let is_unchanged = |agent: &v1::Principal| {
                access.last_import.source_revision(&Part::Keys.subject(agent)) == Some(agent.revision)
            };
            if original.is_some_and(is_unchanged) {
                access.agents.push(planned);
                continue;
            }
            access
                .last_import
                .cancel(&format!("agents/{}/", hex::encode(&planned.id)));
            let text = format!(
                "{} is skipped, because it has just expired or changed in the other cluster",
                planned.name
            );
            match original {
                Some(_) => report_conflict(text, differences),
                None => say(&format!("warning: {text}")),
            }
        }
    }
}

/// Returns whether an issuer is as it was `before`, apart from further keys.
fn admits_as_much(after: &v1::SetIssuer, before: &v1::SetIssuer) -> bool {
    let mut without_new_keys = after.clone();
    without_new_keys
        .keys
        .retain(|key| before.keys.is_empty() || before.keys.contains(key));
    without_new_keys == *before
}

/// Adds a conflict and prints it, because the plan has been shown already.
pub(super) fn report_conflict(text: String, differences: &mut Differences) {
    say(&format!("warning: {}", printable(&text)));
    differences.conflict(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(change: fn(&mut v1::Principal)) -> AccessSnapshot {
        let mut agent = v1::Principal {
            expires_ms: 9,
            keys: vec![Bytes::from_static(b"first")],
            groups: vec!["bots".to_owned()],
            ..v1::Principal::default()
        };
        change(&mut agent);
        AccessSnapshot {
            now_ms: 5,
            policies: v1::PoliciesReply::default(),
            issuers: Vec::new(),
            agents: [(agent.id.clone(), agent)].into(),
        }
    }

    #[test]
    fn only_a_restriction_that_this_cluster_lacks_needs_a_new_plan() {
        let planned = snapshot(|_| {});
        let check = |change: fn(&mut v1::Principal), is_restriction| {
            let needs_plan = |own: &AccessSnapshot| {
                LateChanges::between((&planned, &[]), snapshot(change), own).need_new_plan(&Differences::default())
            };
            assert_eq!(
                [needs_plan(&planned), needs_plan(&snapshot(change))],
                [is_restriction, false]
            );
        };
        check(|agent| agent.expires_ms = 20, false);
        check(|agent| agent.keys.push(Bytes::from_static(b"second")), false);
        check(|agent| agent.keys = vec![Bytes::from_static(b"second")], true);
        check(|agent| agent.expires_ms = 4, true);
        check(|agent| agent.expires_ms = 7, true);
        check(|agent| agent.groups.push("others".to_owned()), false);
        check(|agent| agent.groups.clear(), true);
        check(|agent| agent.suspended = true, true);
        check(
            |agent| (agent.id, agent.name) = (Bytes::from_static(b"other"), "other".to_owned()),
            true,
        );
    }
}
