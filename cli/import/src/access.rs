//! Imports the policies, issuers and agents of another cluster. Agents keep their identities, so only the cluster's
//! address changes for them.

use std::collections::BTreeSet;

use bytes::Bytes;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{Record, format_count, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, v1};
use symbolon_recovery::revocation;
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind;

use crate::comparison::{Comparison, revoked};
use crate::differences::Differences;
use crate::last_import::LastImport;
use crate::{agents, authorities, issuers, policies, removed_ids};

/// The policies, OIDC issuers and agents to import: those that the source cluster has and the destination cluster
/// lacks.
pub(super) struct AccessImport {
    pub(super) policies: Option<v1::SetPolicies>,
    issuers: Vec<v1::SetIssuer>,
    agents: Vec<v1::RegisterPrincipal>,
    last_import: LastImport,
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
        let access = Self {
            policies,
            issuers,
            agents: agents.registrations,
            last_import: comparison.last_import,
        };
        Ok((access, comparison.differences))
    }

    pub(super) fn count(&self) -> usize {
        self.agents.len() + self.issuers.len() + usize::from(self.policies.is_some())
    }

    /// Returns whether [`Self::write`] may give an existing agent or job more access.
    pub(super) fn may_widen(&self, differences: &Differences) -> bool {
        self.policies.as_ref().is_some_and(|policies| policies.previous != 0)
            || self.issuers.iter().any(|issuer| issuer.previous != 0)
            || !differences.suspensions_after_failure.is_empty()
    }

    pub(super) fn records(&self) -> Vec<Record> {
        let policies = self.policies.as_ref().map(|policies| {
            let files = format_count(policies.sources.len(), "file", "files");
            Record::new().with("access", "policies").with("name", files)
        });
        let agents = self.agents.iter().map(|agent| {
            let record = Record::new().with("access", "agent");
            record.with("name", agent.name.as_str())
        });
        let issuers = self.issuers.iter().map(|issuer| {
            let record = Record::new().with("access", "issuer");
            record.with("name", issuer.name.as_str())
        });
        policies.into_iter().chain(issuers).chain(agents).collect()
    }

    /// Applies the revocations in `differences`, and writes the policies and the changes of issuers.
    pub(super) async fn write(&mut self, client: &Client, differences: &Differences) -> Result<(), Error> {
        // This records the plan, in case the import is interrupted.
        self.last_import.save();
        // Agents are revoked first, so that a stolen key never meets new policies.
        let writing = async {
            revocation::apply_all(client, &differences.revocations).await?;
            write_permissions(client, &mut self.issuers, self.policies.take()).await
        };
        if let Err(error) = writing.await {
            // An agent may still be in a group, or have joined one that only the new policies restrict.
            suspend_changed_agents(client, differences).await;
            return Err(error);
        }
        Ok(())
    }

    /// Adds the new issuers and agents, and records the import.
    pub(super) async fn finish(self, client: &Client) -> Result<(), Error> {
        write_issuers(client, self.issuers).await?;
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
    let agent_count = agents.len();
    for agent in agents {
        let name = agent.name.clone();
        let result = while_waiting("registering agents", client.register(agent)).await;
        result.map_err(|error| with_signature_advice(error).because(format!("{name} was not registered")))?;
    }
    if agent_count > 0 {
        say(&format!(
            "{} registered with their old identities",
            format_count(agent_count, "agent", "agents")
        ));
    }
    Ok(())
}

async fn suspend_changed_agents(client: &Client, differences: &Differences) {
    for suspension in &differences.suspensions_after_failure {
        let outcome = match revocation::apply_all(client, std::slice::from_ref(suspension)).await {
            Ok(()) => "it is suspended; once an import has succeeded, resume it, and then import again".to_owned(),
            Err(error) => format!("suspend it, which has failed here: {}", error.message),
        };
        let name = &suspension.subject;
        say(&format!(
            "warning: the import has failed while it was changing {name}, so {outcome}"
        ));
    }
}

/// Leaves the new issuers in `issuers`.
async fn write_permissions(
    client: &Client,
    issuers: &mut Vec<v1::SetIssuer>,
    policies: Option<v1::SetPolicies>,
) -> Result<(), Error> {
    // The jobs of a new issuer must not meet the old policies, which may mean another issuer of that name.
    let changed_issuers = issuers.extract_if(.., |issuer| issuer.previous != 0).collect();
    write_issuers(client, changed_issuers).await?;
    if let Some(v1::SetPolicies { previous, sources }) = policies {
        require_free_names(client, issuers).await?;
        let result = while_waiting("writing the policies", client.set_policies(Some(previous), sources)).await;
        result.map_err(with_signature_advice)?;
    }
    Ok(())
}

/// Fails if another operator has taken the name of one of `new_issuers`, whose jobs the imported policies would then mean.
async fn require_free_names(client: &Client, new_issuers: &[v1::SetIssuer]) -> Result<(), Error> {
    if new_issuers.is_empty() {
        return Ok(());
    }
    let current = issuers::issuers_of(client).await?;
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

async fn write_issuers(client: &Client, issuers: Vec<v1::SetIssuer>) -> Result<(), Error> {
    for issuer in issuers {
        let name = printable(&issuer.name);
        let result = while_waiting("adding issuers", client.set_issuer(issuer)).await;
        result.map_err(|error| with_signature_advice(error).because(format!("the issuer {name} was not added")))?;
        say(&format!(
            "added the issuer {name}; if its jobs use the cluster as their token audience, change it to this one"
        ));
    }
    Ok(())
}

fn with_signature_advice(error: Error) -> Error {
    match error.code {
        Code::TooFewSignatures => error.next(
            "an import has only one signature: create the new cluster with one operator, and add the others afterwards: \
             symbolon operator add FILE.pub --signatures 2",
        ),
        _ => error,
    }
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
