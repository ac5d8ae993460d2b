//! Imports the policies, issuers and agents of another cluster. Agents keep their identities, so only the cluster's
//! address changes for them.

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{Record, format_count, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::Settings;
use symbolon_client::{Client, v1};
use symbolon_recovery::revocation::Revocation;
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::{Code, Message as _};

use crate::agents;
use crate::differences::Differences;
use crate::last_import::{Changed, LastImport};
use crate::policies::{self, Update};

/// The policies, OIDC issuers and agents to import: those that the source cluster has and the destination cluster
/// lacks.
pub(super) struct AccessImport {
    policies: Option<v1::SetPolicies>,
    issuers: Vec<v1::SetIssuer>,
    agents: Vec<v1::RegisterPrincipal>,
    last_import: LastImport,
}

impl AccessImport {
    /// Compares the source cluster `old` with the destination cluster `new`. Returns the policies, issuers and agents
    /// that `new` lacks, and adds everything else to `differences`. Unless `may_add`, only what was imported before is
    /// compared.
    pub(super) async fn compare(
        (old, new): (&Client, &Client),
        (may_add, now_ms): (bool, u64),
        mut last_import: LastImport,
        differences: &mut Differences,
    ) -> Result<Self, Error> {
        if may_add {
            warn_about_audiences(old).await?;
        }
        let may_change = new.operators().await?.identity_signatures <= 1;
        let agents = agents::compare(old, new, (may_change, now_ms), &mut last_import, differences);
        let mut agents = while_waiting("comparing the agents", agents).await?;
        let update = policies::compare((old, new), (&agents.namesakes, may_add), &mut last_import, differences);
        let update = while_waiting("comparing the policies", update).await?;
        let issuers = compare_issuers(old, new, &mut last_import, differences);
        let mut issuers = while_waiting("comparing the issuers", issuers).await?;
        // Nobody new may meet outdated policies.
        if !may_add || matches!(update, Update::HeldBack) {
            agents.registrations.clear();
            issuers.retain(|issuer| issuer.previous != 0);
        }
        Ok(Self {
            policies: match update {
                Update::Apply(policies) => Some(policies),
                Update::None | Update::HeldBack => None,
            },
            issuers,
            agents: agents.registrations,
            last_import,
        })
    }

    /// Records what the import is about to write, in case it is interrupted. Call this before any revocation.
    pub(super) fn begin(&self) {
        self.last_import.save();
    }

    /// Returns whether the import adds the destination cluster's first policies.
    pub(super) fn adds_first_policies(&self) -> bool {
        self.policies.as_ref().is_some_and(|policies| policies.previous == 0)
    }

    pub(super) fn count(&self) -> usize {
        self.agents.len() + self.issuers.len() + usize::from(self.policies.is_some())
    }

    pub(super) fn show(&self, settings: &Settings) -> Result<(), Error> {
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
        let records: Vec<Record> = policies.into_iter().chain(issuers).chain(agents).collect();
        match records.is_empty() {
            true => Ok(()),
            false => settings.output.list(&records, ""),
        }
    }

    /// Writes the policies, issuers and agents, and records the import. Call this after the revocations have succeeded.
    pub(super) async fn write(self, client: &Client) -> Result<(), Error> {
        let with_signature_advice = |error: Error| {
            match error.code {
            Code::TooFewSignatures => error.next(
                "an import has only one signature: create the new cluster with one operator, and add the others afterwards: \
                 symbolon operator add FILE.pub --signatures 2",
            ),
            _ => error,
        }
        };
        for issuer in self.issuers {
            let name = printable(&issuer.name);
            let result = while_waiting("adding issuers", client.set_issuer(issuer)).await;
            result.map_err(|error| with_signature_advice(error).because(format!("the issuer {name} was not added")))?;
            say(&format!(
                "added the issuer {name}; if its jobs use the cluster as their token audience, change it to this one"
            ));
        }
        if let Some(v1::SetPolicies { previous, sources }) = self.policies {
            let result = while_waiting("writing the policies", client.set_policies(Some(previous), sources)).await;
            result.map_err(with_signature_advice)?;
        }
        let agent_count = self.agents.len();
        for agent in self.agents {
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
        self.last_import.finish();
        Ok(())
    }
}

/// Names the token audiences of the source cluster. They are not migrated, because no signing key can leave a cluster.
async fn warn_about_audiences(old: &Client) -> Result<(), Error> {
    let audiences = match old.authorities().await {
        // Nodes of an earlier build issue no tokens.
        Err(error) if matches!(error.code, Code::UnknownVersion | Code::Malformed) => return Ok(()),
        result => result?.audiences.unwrap_or_default().audiences,
    };
    for audience in audiences.into_iter().filter_map(|stored| stored.audience) {
        say(&format!(
            "warning: the token audience {} is not migrated; after symbolon token setup, add it again ({})",
            audience.name,
            audience.describe()
        ));
    }
    Ok(())
}

async fn issuers_of(client: &Client) -> Result<Vec<(v1::SetIssuer, u64)>, Error> {
    let issuers = match client.issuers().await {
        // Builds without logins do not know this request.
        Err(error) if matches!(error.code, Code::UnknownVersion | Code::Malformed) => Vec::new(),
        result => result?.issuers,
    };
    let with_revision = |issuer: v1::Issuer| {
        Some((
            v1::SetIssuer {
                previous: 0,
                ..issuer.set?
            },
            issuer.revision,
        ))
    };
    Ok(issuers.into_iter().filter_map(with_revision).collect())
}

/// Returns the OIDC issuers to add to or change in the destination cluster `new`, and adds everything else to
/// `differences`. Issuers keep their ids, because the ids of the jobs that log in through an issuer derive from its id.
async fn compare_issuers(
    old: &Client,
    new: &Client,
    last_import: &mut LastImport,
    differences: &mut Differences,
) -> Result<Vec<v1::SetIssuer>, Error> {
    let (originals, issuers) = (issuers_of(old).await?, issuers_of(new).await?);
    let ids = |issuers: &[(v1::SetIssuer, u64)]| issuers.iter().map(|(issuer, _)| issuer.id.clone()).collect();
    let removed_there = agents::revoked(old, ids(&issuers)).await?;
    let removed_here = agents::revoked(new, ids(&originals)).await?.unwrap_or_default();
    let is_removed_there = |issuer: &v1::SetIssuer| removed_there.as_ref().is_some_and(|ids| ids.contains(&issuer.id));
    // The other cluster may have given the name of a removed issuer to a new one.
    let is_only_here = |(issuer, _): &&(v1::SetIssuer, u64)| {
        is_removed_there(issuer) || originals.iter().all(|(other, _)| other.name != issuer.name)
    };
    for (issuer, _) in issuers.iter().filter(is_only_here) {
        let subject = format!("issuers/{}", issuer.name);
        match removed_there.as_ref().map(|ids| ids.contains(&issuer.id)) {
            Some(true) => {
                let payload = Payload::RemoveIssuer(v1::RemoveIssuer { id: issuer.id.clone() });
                differences
                    .revocations
                    .push(Revocation::command(&subject, "remove", payload));
            }
            Some(false) => differences.note(format!("{subject} exists only in this cluster")),
            None => differences.conflict(format!(
                "{subject} exists only in this cluster, and the other one's build cannot tell whether it was removed \
                 there; upgrade its nodes, or remove the issuer if it was imported"
            )),
        }
    }

    let mut to_write = Vec::new();
    for (original, original_revision) in originals {
        let name = original.name.clone();
        let (subject, theirs) = (
            format!("issuers/{}", hex::encode(&original.id)),
            original.encode_to_vec(),
        );
        let counterpart = issuers
            .iter()
            .find(|(issuer, _)| issuer.name == name && !is_removed_there(issuer));
        let copy = counterpart.filter(|(issuer, _)| issuer.id == original.id);
        let changed = copy.map(|(issuer, revision)| {
            // The first revision is the registration.
            match last_import.compare(&subject, &issuer.encode_to_vec(), &theirs) {
                _ if *revision == 1 => Changed::There,
                Changed::Unknown if original_revision == 1 => Changed::Here,
                changed => changed,
            }
        });
        match counterpart {
            None if removed_here.contains(&original.id) => {
                differences.note(format!(
                    "issuers/{name} is skipped because it was removed in this cluster"
                ));
            }
            None => {
                last_import.plan(&subject, &theirs);
                to_write.push(original);
            }
            // The old policies would give access to the jobs of another identity provider.
            Some((issuer, _)) if issuer.url != original.url => {
                let message = format!("both clusters have an issuer {}, with different URLs", printable(&name));
                return Err(usage(message).next("omit --access, and merge the policies: symbolon issuer list"));
            }
            Some((issuer, _)) if *issuer == original => {}
            Some((_, revision)) if changed == Some(Changed::There) => {
                last_import.plan(&subject, &theirs);
                to_write.push(v1::SetIssuer {
                    previous: *revision,
                    ..original
                });
            }
            Some(_) if changed.is_some_and(|changed| changed != Changed::Here) => differences.permission_conflict(format!(
                "issuers/{name} differs, and both clusters may have changed it; make it the same in both: symbolon issuer \
                 add"
            )),
            Some((issuer, _)) if issuer.id != original.id && removed_there.is_none() => differences.conflict(format!(
                "issuers/{name} is another issuer in each cluster; if this one was imported, remove it"
            )),
            Some(_) => differences.note(format!(
                "issuers/{name} has this cluster's own settings, and keeps them"
            )),
        }
    }
    Ok(to_write)
}
