//! Imports the policies, issuers and agents of another cluster. Agents keep their identities, so only the cluster's
//! address changes for them.

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{Record, format_count, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::Settings;
use symbolon_client::{Client, v1};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind;

/// The policies, OIDC issuers and agents to import: those that the source cluster has and the destination cluster
/// lacks.
pub(super) struct AccessImport {
    policies: Vec<v1::PolicySource>,
    issuers: Vec<v1::SetIssuer>,
    agents: Vec<v1::RegisterPrincipal>,
}

impl AccessImport {
    /// Compares the source cluster `old` with the destination cluster `new`, and returns the policies, issuers and
    /// agents that `new` lacks.
    pub(super) async fn compare(old: &Client, new: &Client, now_ms: u64) -> Result<Self, Error> {
        warn_about_audiences(old).await?;
        let (old_policies, new_policies) = while_waiting("comparing the policies", async {
            Ok::<_, Error>((old.policies().await?, new.policies().await?))
        })
        .await?;
        if new_policies.version != 0 && new_policies.sources != old_policies.sources && !old_policies.sources.is_empty()
        {
            return Err(
                usage("this cluster has policies of its own, which differ from the other cluster's")
                    .next("omit --access, and merge them: symbolon --context OLD policy show --text"),
            );
        }
        let (new_principals, old_principals) = while_waiting("comparing the agents", async {
            Ok::<_, Error>((new.principals().await?.principals, old.principals().await?.principals))
        })
        .await?;
        let tenant = &new.roster().first_tenant;
        let missing = old_principals.into_iter().filter(|principal| {
            let is_operator_or_node =
                [PrincipalKind::Operator as u32, PrincipalKind::Node as u32].contains(&principal.kind);
            !is_operator_or_node && !new_principals.iter().any(|existing| existing.id == principal.id)
        });
        let missing = missing.filter(|principal| {
            let reason = reason_to_skip(principal, now_ms);
            if let Some(reason) = reason {
                say(&format!(
                    "note: {} is skipped because it {reason}",
                    printable(&principal.name)
                ));
            }
            reason.is_none()
        });
        let agents = missing.map(|principal| v1::RegisterPrincipal {
            id: principal.id,
            tenant: tenant.bytes().to_vec().into(),
            kind: principal.kind,
            name: principal.name,
            owner: principal.owner,
            purpose: principal.purpose,
            expires_ms: principal.expires_ms,
            groups: principal.groups,
            keys: principal.keys,
        });
        Ok(Self {
            policies: if new_policies.sources == old_policies.sources {
                Vec::new()
            } else {
                old_policies.sources
            },
            agents: agents.collect(),
            issuers: missing_issuers(old, new).await?,
        })
    }

    /// Returns whether the import adds policies, which means that the destination cluster has none yet.
    pub(super) fn adds_policies(&self) -> bool {
        !self.policies.is_empty()
    }

    pub(super) fn count(&self) -> usize {
        self.agents.len() + self.issuers.len() + usize::from(!self.policies.is_empty())
    }

    pub(super) fn show(&self, settings: &Settings) -> Result<(), Error> {
        let policies = (!self.policies.is_empty()).then(|| {
            let files = format_count(self.policies.len(), "file", "files");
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
        if !self.policies.is_empty() {
            let result = while_waiting("writing the policies", client.set_policies(None, self.policies)).await;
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
        Ok(())
    }
}

/// Returns the reason not to import an agent, if there is one. Registering an expired, suspended or merely invited
/// agent would give it more access than it has now.
fn reason_to_skip(agent: &v1::Principal, now_ms: u64) -> Option<&'static str> {
    if agent.expires_ms != 0 && agent.expires_ms <= now_ms {
        Some("has expired")
    } else if agent.suspended || agent.suspensions.iter().any(|suspension| suspension.lasts(now_ms)) {
        Some("is suspended; resume it, and import again")
    } else if agent.invited_until_ms != 0 {
        Some("was invited and has not joined; invite it again")
    } else {
        None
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

/// Returns the OIDC issuers that the source cluster `old` has and the destination cluster `new` lacks. They keep their
/// ids, because the ids of the jobs that log in through an issuer derive from its id.
async fn missing_issuers(old: &Client, new: &Client) -> Result<Vec<v1::SetIssuer>, Error> {
    let issuers = async |client: &Client| match while_waiting("comparing the issuers", client.issuers()).await {
        Ok(reply) => Ok(reply
            .issuers
            .into_iter()
            .filter_map(|issuer| issuer.set)
            .collect::<Vec<_>>()),
        // Builds without logins do not know this request.
        Err(error) if matches!(error.code, Code::UnknownVersion | Code::Malformed) => Ok(Vec::new()),
        Err(error) => Err(error),
    };
    let existing_issuers = issuers(new).await?;
    let mut missing = Vec::new();
    for issuer in issuers(old).await? {
        match existing_issuers.iter().find(|existing| existing.name == issuer.name) {
            None => missing.push(v1::SetIssuer { previous: 0, ..issuer }),
            Some(existing) if existing.url == issuer.url => {}
            // The old policies would give access to the jobs of another identity provider.
            Some(_) => {
                let message = format!(
                    "both clusters have an issuer {}, with different URLs",
                    printable(&issuer.name)
                );
                return Err(usage(message).next("omit --access, and merge the policies: symbolon issuer list"));
            }
        }
    }
    Ok(missing)
}
