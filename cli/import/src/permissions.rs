//! Writes the changes that can give existing agents and jobs more access: policies, groups and the settings of issuers.

use std::collections::BTreeSet;

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, Code, v1};
use symbolon_monitor::access::compile_active;
use symbolon_policy::{AccessChange, AccessState, PolicySet, SecretScope};
use symbolon_recovery::revocation;

use crate::agent_changes::{self, AgentChange, Stage, Timing};
use crate::agent_parts::Part;
use crate::comparison::Comparison;
use crate::issuers::issuers_of;
use crate::last_import::LastImport;
use crate::permits::{forbids_in, permits_in};
use crate::plan::first_error;
use crate::policy_history::{VersionId, files};

/// The changes of what existing agents and jobs may do.
#[derive(Default)]
pub(super) struct PermissionChanges {
    pub(super) policies: Option<v1::SetPolicies>,
    current_policies: Vec<v1::PolicySource>,
    /// The issuers that this cluster already has.
    pub(super) issuers: Vec<v1::SetIssuer>,
    /// Those whose keys are replaced, without their other changes.
    pub(super) issuers_with_new_keys: Vec<v1::SetIssuer>,
    agents: Vec<(AgentChange, Stage)>,
    /// They are written even if a revocation fails.
    pub(super) keys_and_expiries: Vec<AgentChange>,
    /// They are added last, like new agents.
    pub(super) further_keys: Vec<AgentChange>,
    /// Whether the policies let nobody read more, and no agent needs another change to keep its access.
    are_policies_first: bool,
    /// Whether the policies only restrict the jobs of `issuers`, which may admit more jobs afterwards.
    are_issuers_last: bool,
    /// The part of `effect` that agents and issuers cause.
    principal_effect: AccessChange,
    /// What the changes that follow [`Self::write_restrictions`] may do to read access.
    pub(super) effect: AccessChange,
}

impl PermissionChanges {
    /// Orders the changes, including those of agents in `comparison`, and finds their effect.
    pub(super) async fn plan(
        policies: Option<v1::SetPolicies>,
        issuers: Vec<v1::SetIssuer>,
        comparison: &mut Comparison<'_>,
    ) -> Result<Self, Error> {
        let current = comparison.new.policies().await?;
        let before = compile_active(&current)?;
        let after = compile(policies.as_ref().map_or(&current.sources, |policies| &policies.sources))?;
        let mut changes = Self {
            policies,
            current_policies: current.sources,
            issuers,
            ..Self::default()
        };
        for change in comparison.differences.agent_changes.clone() {
            match change.timing {
                Timing::AfterSuspensions => changes.keys_and_expiries.push(change),
                Timing::Last => changes.further_keys.push(change),
                Timing::WithPolicies => changes.plan_agent(change, [&before, &after], comparison),
            }
        }
        let policy_effect = before.access_change_to(&after);
        let may_be_first = policy_effect.gained.is_empty()
            && changes.effect.gained.is_empty()
            && changes.agents.iter().all(|(_, stage)| *stage != Stage::BeforePolicies);
        let mut reconfigured = Vec::new();
        for (issuer, previous) in issuers_of(comparison.new).await? {
            let current = v1::SetIssuer { previous, ..issuer };
            reconfigured.extend(changes.plan_issuer(&current).then_some(current.name));
        }
        let is_for_jobs = |group: &str| reconfigured.iter().any(|name| group.split(':').next() == Some(name));
        let [jobs_before, jobs_after] = [&before, &after].map(|policies| AccessState::of_jobs(policies, is_for_jobs));
        changes.are_issuers_last = !jobs_after.exceeds(&jobs_before);
        // Without policies, nobody has stored a secret.
        changes.are_policies_first =
            current.version == 0 || may_be_first && (reconfigured.is_empty() || changes.are_issuers_last);
        if !changes.are_issuers_last && jobs_before.exceeds(&jobs_after) {
            for name in reconfigured {
                comparison.differences.has_unordered_issuer = true;
                comparison.differences.conflict(format!(
                    "issuers/{name} has changed, and its jobs both gain and lose access, so either order would let a job do \
                     too much; import again, and if this repeats, take the grant back there for one import"
                ));
            }
        }
        changes.principal_effect = changes.effect.clone();
        if !changes.are_policies_first {
            changes.effect.extend(policy_effect);
        }
        Ok(changes)
    }

    fn plan_agent(&mut self, change: AgentChange, policies: [&PolicySet; 2], comparison: &mut Comparison<'_>) {
        let steps = change.into_steps(policies, &mut comparison.differences);
        if let [_, (rest, _)] = &steps[..] {
            // The next import must not take these two changes for a grant that an operator has taken back.
            comparison
                .last_import
                .plan_own_revision(&Part::Groups.subject(&rest.before), rest.before.revision + 2);
            comparison
                .last_import
                .plan_part(&Part::Groups.subject(&rest.before), &Part::Groups.value(&rest.before));
        }
        for (step, _) in steps.iter().filter(|(_, stage)| *stage != Stage::First) {
            policies
                .into_iter()
                .for_each(|policies| self.effect.extend(step.effect_under(policies)));
        }
        self.agents.extend(steps);
    }

    /// Returns whether more than the keys of `current` change.
    fn plan_issuer(&mut self, current: &v1::SetIssuer) -> bool {
        let Some(target) = self.issuers.iter().find(|issuer| issuer.id == current.id) else {
            return false;
        };
        let with_new_keys = v1::SetIssuer {
            keys: target.keys.clone(),
            ..current.clone()
        };
        let is_reconfigured = with_new_keys != *target;
        if is_reconfigured {
            (self.effect.gained, self.effect.lost) = (SecretScope::everything(), SecretScope::everything());
        }
        if with_new_keys != *current && current.url == target.url {
            self.issuers_with_new_keys.push(with_new_keys);
        }
        is_reconfigured
    }

    /// Writes the changes that let nobody read more. The imported policies may name `new_issuers`, which are added later.
    pub(super) async fn write_restrictions(
        &mut self,
        client: &Client,
        new_issuers: &[v1::SetIssuer],
    ) -> Result<(), Error> {
        let has_no_other_change = |issuer: &mut v1::SetIssuer| self.issuers.contains(issuer);
        let rekeyed: Vec<_> = self.issuers_with_new_keys.extract_if(.., has_no_other_change).collect();
        self.issuers.retain(|issuer| !rekeyed.contains(issuer));
        first_error(
            self.change_agents(client, Stage::First).await,
            write_issuers(client, &rekeyed).await,
        )?;
        write_policies(client, self.policies.take_if(|_| self.are_policies_first), new_issuers).await?;
        self.agents.retain(|(_, stage)| *stage != Stage::First);
        Ok(())
    }

    /// Replaces the keys of issuers, and names the changes that wait, after a revocation has failed.
    pub(super) async fn write_only_keys(&self, client: &Client) -> Result<(), Error> {
        if self.policies.is_some() {
            warn_of_waiting("the policies");
        }
        for issuer in self
            .issuers
            .iter()
            .filter(|issuer| !self.issuers_with_new_keys.contains(issuer))
        {
            warn_of_waiting(&format!("the issuer {}", issuer.name));
        }
        write_issuers(client, &self.issuers_with_new_keys).await
    }

    /// Writes the other changes.
    pub(super) async fn write_grants(&self, client: &Client, new_issuers: &[v1::SetIssuer]) -> Result<(), Error> {
        self.change_agents(client, Stage::BeforePolicies).await?;
        let (first, last) = self
            .issuers
            .split_at(if self.are_issuers_last { 0 } else { self.issuers.len() });
        write_issuers(client, first).await?;
        write_policies(client, self.policies.clone(), new_issuers).await?;
        write_issuers(client, last).await?;
        self.change_agents(client, Stage::AfterPolicies).await
    }

    /// Writes as much of the other changes as lets nobody read more, and names the rest. Returns the secrets that
    /// somebody may still read only because of that rest.
    pub(super) async fn hold_back_grants(
        &self,
        client: &Client,
        new_issuers: &[v1::SetIssuer],
        last_import: &mut LastImport,
    ) -> Result<SecretScope, Error> {
        for issuer in &self.issuers {
            warn_of_waiting(&format!("the issuer {}", issuer.name));
        }
        let result = write_issuers(client, &self.issuers_with_new_keys).await;
        let policies = self.policies.as_ref().and_then(|policies| {
            without_grants(
                &self.current_policies,
                policies,
                (&self.agents, !self.issuers.is_empty()),
            )
        });
        first_error(result, write_policies(client, policies.clone(), new_issuers).await)?;
        let Some((written, target)) = policies.zip(self.policies.as_ref()) else {
            return Ok(self.effect.lost.clone());
        };
        let [planned_id, written_id] =
            [target, &written].map(|policies| VersionId::of(policies.previous + 1, &files(&policies.sources)));
        last_import.correct_policy_version(&planned_id, &written_id);
        let mut rest = compile(&written.sources)?.access_change_to(&compile(&target.sources)?);
        rest.extend(self.principal_effect.clone());
        Ok(rest.lost)
    }

    async fn change_agents(&self, client: &Client, stage: Stage) -> Result<(), Error> {
        let changes = self.agents.iter().filter(|(_, other)| *other == stage);
        agent_changes::apply(client, &changes.map(|(change, _)| change.clone()).collect::<Vec<_>>()).await
    }

    /// Handles a failure. An agent may still be in a group, or have joined one that only the new policies restrict.
    pub(super) async fn suspend_restricted_agents(&self, client: &Client) {
        let restrictions = self.agents.iter().filter(|(change, _)| change.may_restrict);
        for suspension in restrictions.filter_map(|(change, _)| change.suspension()) {
            let outcome = match revocation::apply_all(client, std::slice::from_ref(&suspension)).await {
                Ok(()) => "it is suspended; once an import has succeeded, resume it, and then import again".to_owned(),
                Err(error) => format!("suspend it, which has failed here: {}", error.message),
            };
            say(&format!(
                "warning: the import cannot complete the change of {}, so {outcome}",
                suspension.subject
            ));
        }
    }
}

fn warn_of_waiting(subject: &str) {
    let subject = printable(subject);
    say(&format!(
        "warning: the change of {subject} waits; if it also takes access away, do that here yourself now"
    ));
}

pub(super) fn compile(sources: &[v1::PolicySource]) -> Result<PolicySet, Error> {
    compile_active(&v1::PoliciesReply {
        sources: sources.to_vec(),
        ..v1::PoliciesReply::default()
    })
}

/// Reduces `policies` to the changes of files that are safe without the others. Returns `None` if there are none.
fn without_grants(
    current: &[v1::PolicySource],
    policies: &v1::SetPolicies,
    (waiting_agents, has_waiting_issuers): (&[(AgentChange, Stage)], bool),
) -> Option<v1::SetPolicies> {
    let before = compile(current).ok()?;
    let changed = current.iter().filter(|file| !policies.sources.contains(file));
    let added = policies
        .sources
        .iter()
        .filter(|file| current.iter().all(|other| other.name != file.name));
    let mut sources = current.to_vec();
    let all_in = |files: &[v1::PolicySource], policies_in: fn(&str) -> BTreeSet<String>| -> BTreeSet<String> {
        files.iter().flat_map(|file| policies_in(&file.text)).collect()
    };
    let keeps_lasting_policies = |candidate: &[v1::PolicySource]| {
        [permits_in, forbids_in].into_iter().all(|policies_in| {
            let [before, after, between] =
                [current, &policies.sources, candidate].map(|files| all_in(files, policies_in));
            (&before & &after).is_subset(&between)
        })
    };
    // A forbid that disappears may have moved, with an edit, into a file that waits. That must not delay a revocation.
    let keeps_moved_forbids = |previous: &[v1::PolicySource], candidate: &[v1::PolicySource]| {
        let [before, after, between] = [previous, &policies.sources, candidate].map(|files| all_in(files, forbids_in));
        let withdraws_permit = !all_in(previous, permits_in).is_subset(&all_in(candidate, permits_in));
        withdraws_permit || !between.is_subset(&before) || between == before || after.is_subset(&between)
    };
    // A wider permit in a file that waits may replace one in another file.
    let after = compile(&policies.sources).ok()?;
    let final_loss = before.access_change_to(&after).lost;
    let [first, last] = [&before, &after].map(AccessState::of_all);
    let are_principals_outdated = has_waiting_issuers || !waiting_agents.is_empty();
    let only_restricts = |between: PolicySet| {
        let (change, state) = (before.access_change_to(&between), AccessState::of_all(&between));
        // A permit for other actions must not come without its forbids, nor meet a principal whose change waits.
        let is_unsafe = state.exceeds_both(&first, &last) || are_principals_outdated && state.exceeds(&first);
        change.gained.is_empty()
            && final_loss.includes(&change.lost)
            && !is_unsafe
            && !waiting_agents
                .iter()
                .any(|(change, _)| change.is_needed_with(&between, [&before, &after]))
            && !state.restricts_more(&first, &last)
    };
    // New files come first, because a policy may have moved into one.
    for name in added.chain(changed).map(|file| &file.name) {
        let others = sources.iter().filter(|file| file.name != *name);
        let candidate: Vec<_> = others
            .chain(policies.sources.iter().find(|file| file.name == *name))
            .cloned()
            .collect();
        match compile(&candidate).is_ok_and(only_restricts)
            && keeps_lasting_policies(&candidate)
            && keeps_moved_forbids(&sources, &candidate)
        {
            true => sources = candidate,
            false => warn_of_waiting(&format!("the policy file {name}")),
        }
    }
    (sources != current).then_some(v1::SetPolicies {
        previous: policies.previous,
        sources,
    })
}

async fn write_policies(
    client: &Client,
    policies: Option<v1::SetPolicies>,
    new_issuers: &[v1::SetIssuer],
) -> Result<(), Error> {
    let Some(v1::SetPolicies { previous, sources }) = policies else {
        return Ok(());
    };
    require_free_names(client, new_issuers).await?;
    let result = while_waiting("writing the policies", client.set_policies(Some(previous), sources)).await;
    result.map(drop).map_err(with_signature_advice)
}

/// Fails if another operator has taken the name of one of `new_issuers`, whose jobs the imported policies would then mean.
async fn require_free_names(client: &Client, new_issuers: &[v1::SetIssuer]) -> Result<(), Error> {
    if new_issuers.is_empty() {
        return Ok(());
    }
    let current = issuers_of(client).await?;
    match current
        .iter()
        .find(|(issuer, _)| new_issuers.iter().any(|new| new.name == issuer.name))
    {
        Some((issuer, _)) => Err(Error::new(
            Code::Conflict,
            format!("the issuer {} was added during the import", printable(&issuer.name)),
        )
        .next("import again")),
        None => Ok(()),
    }
}

pub(super) async fn write_issuers(client: &Client, issuers: &[v1::SetIssuer]) -> Result<(), Error> {
    for issuer in issuers {
        let name = printable(&issuer.name);
        let result = while_waiting("adding issuers", client.set_issuer(issuer.clone())).await;
        result.map_err(|error| with_signature_advice(error).because(format!("the issuer {name} was not added")))?;
        let action = if issuer.previous == 0 { "added" } else { "changed" };
        say(&format!(
            "{action} the issuer {name}; if its jobs use the cluster as their token audience, change it to this one"
        ));
    }
    Ok(())
}

pub(super) fn with_signature_advice(error: Error) -> Error {
    match error.code {
        Code::TooFewSignatures => error.next(
            "an import has only one signature, so make this change yourself, or create the new cluster with one operator, and \
             add the others afterwards: symbolon operator add FILE.pub --signatures 2",
        ),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::agent_changes::tests::{allowed, file, groups, rules};

    proptest! {
        #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn a_part_of_the_files_allows_nothing_that_neither_whole_does(before in [rules(), rules()], after in [rules(), rules()]) {
            let [current, sources] = [&before, &after].map(|[first, second]| vec![file("a", first), file("b", second)]);
            if let Some(part) = without_grants(&current, &v1::SetPolicies { previous: 1, sources }, (&[], false)) {
                let between = [0, 1].map(|number| match part.sources.contains(&current[number]) {
                    true => before[number].clone(),
                    false => after[number].clone(),
                });
                for groups in (0..8).map(groups) {
                    let [first, between, last] = [&before, &between, &after].map(|files| allowed(&files.concat(), &groups));
                    assert!(between.is_subset(&(&first | &last)));
                }
            }
        }
    }

    #[test]
    fn a_forbid_or_a_widened_permit_stays_while_its_new_file_waits() {
        let file = |name: &str, text: String| v1::PolicySource {
            name: format!("{name}.cedar"),
            text,
        };
        let permit =
            |folder: &str| format!(r#"permit(principal, action == Action::"read", resource in Folder::"{folder}");"#);
        let forbid = r#"forbid(principal, action == Action::"destroy", resource);"#;
        for (before, after) in [
            (forbid.to_owned(), permit("prod") + forbid),
            (
                forbid.to_owned(),
                permit("prod") + &forbid.replace("resource", r#"resource in Folder::"prod""#),
            ),
            (permit("prod/shop"), permit("prod")),
        ] {
            let current = [file("old", before), file("other", permit("removed"))];
            let target = v1::SetPolicies {
                previous: 1,
                sources: vec![file("new", after)],
            };
            assert_eq!(
                without_grants(&current, &target, (&[], false)).unwrap().sources,
                current[..1]
            );
        }
    }

    #[test]
    fn a_permit_that_has_moved_into_a_waiting_file_stays() {
        let file = |name: &str, groups: &[&str]| v1::PolicySource {
            name: format!("{name}.cedar"),
            text: groups
                .iter()
                .map(|group| format!("permit(principal in Group::{group:?}, action, resource);"))
                .collect::<Vec<_>>()
                .concat(),
        };
        let current = [file("old", &["kept"]), file("other", &["removed"])];
        let target = v1::SetPolicies {
            previous: 1,
            sources: vec![file("renamed", &["kept", "added"])],
        };
        assert_eq!(
            without_grants(&current, &target, (&[], false)).unwrap().sources,
            current[..1]
        );
    }
}
