//! Imports the policies, issuers and agents of another cluster. Agents keep their identities, so only the cluster's
//! address changes for them.

use std::collections::BTreeSet;

use bytes::Bytes;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{Record, format_count, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, v1};
use symbolon_recovery::revocation;
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind;

use crate::comparison::{Comparison, revoked};
use crate::differences::Differences;
use crate::last_import::LastImport;
use crate::late_access_changes::AccessSnapshot;
use crate::permissions::{PermissionChanges, with_signature_advice, write_issuers};
use crate::plan::first_error;
use crate::source_cluster::in_other_cluster;
use crate::{agent_changes, agents, authorities, issuers, policies, removed_ids};

/// The policies, OIDC issuers and agents to import: those that the source cluster has and the destination cluster
/// lacks.
pub(super) struct AccessImport {
    pub(super) permissions: PermissionChanges,
    /// The new issuers. Their jobs must not meet the old policies, which may mean another issuer of that name.
    pub(super) issuers: Vec<v1::SetIssuer>,
    pub(super) agents: Vec<v1::RegisterPrincipal>,
    pub(super) last_import: LastImport,
    /// What the other cluster had when the comparison began.
    pub(super) source: AccessSnapshot,
    /// Whether the other cluster has restricted access since, in a way that only another import can follow.
    pub(super) is_outdated: bool,
}

impl AccessImport {
    /// Returns the policies, issuers and agents to write, and all other differences.
    pub(super) async fn compare(comparison: Comparison<'_>) -> Result<(Self, Differences), Error> {
        if comparison.may_add {
            authorities::warn_of_differences(comparison.old, comparison.new).await?;
        }
        let (access, differences) = Self::compare_once(comparison.clone()).await?;
        if !differences.has_outdated_permissions {
            return Ok((access, differences));
        }
        let is_held_back = true;
        Self::compare_once(Comparison {
            is_held_back,
            ..comparison
        })
        .await
    }

    async fn compare_once(mut comparison: Comparison<'_>) -> Result<(Self, Differences), Error> {
        let source = AccessSnapshot::read(comparison.old).await.map_err(in_other_cluster)?;
        let agents = while_waiting("comparing the agents", agents::compare(&mut comparison)).await?;
        let policies = policies::compare(&mut comparison, &agents.namesakes);
        let policies = while_waiting("comparing the policies", policies).await?;
        let issuers = while_waiting("comparing the issuers", issuers::compare(&mut comparison)).await?;
        while_waiting("comparing the revoked keys", removed_ids::compare(&mut comparison)).await?;
        // Another operator may have resolved the conflict between the two comparisons.
        if comparison.is_held_back && !comparison.differences.has_outdated_permissions {
            comparison
                .differences
                .permission_conflict("a cluster has changed during the comparison");
        }
        // They may be invalid, and the second comparison holds them back anyway.
        let policies = policies.filter(|_| !comparison.differences.has_outdated_permissions);
        let (issuers, changed_issuers) = issuers.into_iter().partition(|issuer| issuer.previous == 0);
        let access = Self {
            permissions: PermissionChanges::plan(policies, changed_issuers, &mut comparison).await?,
            issuers,
            agents: agents.registrations,
            last_import: comparison.last_import,
            source,
            is_outdated: false,
        };
        Ok((access, comparison.differences))
    }

    pub(super) fn count(&self) -> usize {
        self.records().len()
    }

    pub(super) fn has_additions(&self) -> bool {
        !self.agents.is_empty() || !self.issuers.is_empty() || !self.permissions.further_keys.is_empty()
    }

    pub(super) fn may_add_readers(&self) -> bool {
        !self.permissions.effect.gained.is_empty() || self.has_additions()
    }

    pub(super) fn records(&self) -> Vec<Record> {
        let policies = self.permissions.policies.as_ref().map(|policies| {
            let files = format_count(policies.sources.len(), "file", "files");
            Record::new().with("access", "policies").with("name", files)
        });
        let agents = self.agents.iter().map(|agent| {
            let record = Record::new().with("access", "agent");
            record.with("name", agent.name.as_str())
        });
        let issuers = self.permissions.issuers.iter().chain(&self.issuers).map(|issuer| {
            let record = Record::new().with("access", "issuer");
            record.with("name", issuer.name.as_str())
        });
        policies.into_iter().chain(issuers).chain(agents).collect()
    }

    /// Applies the revocations in `differences`, and the changes of permissions that let nobody read more.
    pub(super) async fn restrict(&mut self, client: &Client, differences: &Differences) -> Result<(), Error> {
        // This records the plan, in case the import is interrupted.
        self.last_import.save();
        // Commands expire by log time, which lags after an outage.
        client.ask_node_clocks().await;
        let mut result = revocation::apply_all(client, &differences.revocations).await;
        if self.is_outdated {
            let error = Error::new(
                Code::Conflict,
                "the other cluster has just changed its permissions, so only revocations are applied",
            );
            result = first_error(result, Err(error.next("import again at once")));
        }
        match first_error(
            result,
            agent_changes::apply(client, &self.permissions.keys_and_expiries).await,
        ) {
            Ok(()) => self.permissions.write_restrictions(client, &self.issuers).await,
            failure => first_error(failure, self.permissions.write_only_keys(client).await),
        }
    }

    /// Adds the new issuers and agents, and records the import.
    pub(super) async fn finish(mut self, client: &Client) -> Result<(), Error> {
        write_issuers(client, &self.issuers).await?;
        for issuer in &self.issuers {
            self.last_import.missing_issuers().remove(&issuer.name);
        }
        agent_changes::apply(client, &self.permissions.further_keys).await?;
        register(client, self.agents).await?;
        self.last_import.finish();
        Ok(())
    }

    /// Registers only the people, so that they can approve a revocation.
    pub(super) async fn register_people(mut self, client: &Client) -> Result<(), Error> {
        self.agents.retain(|agent| agent.kind == PrincipalKind::Person as u32);
        register(client, self.agents).await
    }
}

async fn register(client: &Client, agents: Vec<v1::RegisterPrincipal>) -> Result<(), Error> {
    let mut agent_count = 0;
    for agent in agents {
        let (name, expires_ms) = (agent.name.clone(), agent.expires_ms);
        match while_waiting("registering agents", client.register(agent)).await {
            Ok(_) => agent_count += 1,
            Err(_) if (1..=revocation::cluster_time_ms(client).await?).contains(&expires_ms) => {
                say(&format!("note: {name} is skipped, because it has just expired"));
            }
            Err(error) => return Err(with_signature_advice(error).because(format!("{name} was not registered"))),
        }
    }
    if agent_count > 0 {
        say(&format!(
            "{} registered with their old identities",
            format_count(agent_count, "agent", "agents")
        ));
    }
    Ok(())
}

/// Returns whether `new` has an agent or issuer from `old`. It is false if this user may not see them.
pub(super) async fn was_imported(old: &Client, new: &Client) -> Result<bool, Error> {
    async fn ids_of(client: &Client) -> Result<BTreeSet<Bytes>, Error> {
        let issuers = issuers::issuers_of(client)
            .await?
            .into_iter()
            .map(|(issuer, _)| issuer.id);
        Ok(agents::agents_of(client).await?.into_keys().chain(issuers).collect())
    }
    let compare = async {
        let ids = ids_of(new).await?;
        let is_shared = !ids_of(old).await?.is_disjoint(&ids);
        Ok::<_, Error>(
            is_shared
                || revoked(old, ids.into_iter().collect())
                    .await?
                    .is_some_and(|ids| !ids.is_empty()),
        )
    };
    match while_waiting("comparing the agents", compare).await {
        Err(error) if error.code == Code::Denied => {
            say("note: you may not see the agents, so revocations of imported ones are not carried over");
            Ok(false)
        }
        result => result,
    }
}
