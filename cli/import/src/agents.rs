//! Compares the agents of another cluster with those of this one. An imported agent keeps its id, which tells it from one
//! that was registered here, even under the same name.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::json;
use symbolon_cli_common::failure::Error;
use symbolon_client::{Client, v1};
use symbolon_crypto::enc::sha256;
use symbolon_recovery::revocation::{Revocation, active_suspensions};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1::command_body::Payload;

use crate::differences::Differences;
use crate::last_import::LastImport;

/// What the comparison of all agents shares.
struct Comparison<'a> {
    /// The ids and key hashes of this cluster's agents that the other cluster has revoked, or `None` if it cannot tell.
    revoked_there: Option<BTreeSet<Bytes>>,
    /// Whether one signature is enough to change an agent.
    may_change: bool,
    now_ms: u64,
    last_import: &'a mut LastImport,
    differences: &'a mut Differences,
}

/// A part of an agent's registration that changes independently of the others.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Groups,
    Expiry,
    Description,
    Keys,
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Groups => "groups",
            Self::Expiry => "expiry",
            Self::Description => "description",
            Self::Keys => "keys",
        }
    }

    /// Returns the subject under which [`LastImport`] records this part.
    fn subject(self, agent: &v1::Principal) -> String {
        format!("agents/{}/{}", hex::encode(&agent.id), self.name())
    }

    /// Encodes this part, so that equal ones have the same bytes.
    fn value(self, agent: &v1::Principal) -> Vec<u8> {
        let value = match self {
            Self::Groups => json!(BTreeSet::from_iter(&agent.groups)),
            Self::Expiry => json!(agent.expires_ms),
            Self::Description => json!([agent.owner, agent.purpose]),
            Self::Keys => json!(agent.keys.iter().map(hex::encode).collect::<BTreeSet<_>>()),
        };
        value.to_string().into_bytes()
    }
}

/// Returns the agents of `old` that `new` lacks, and adds everything else to `differences`.
pub(super) async fn compare(
    old: &Client,
    new: &Client,
    (may_change, now_ms): (bool, u64),
    last_import: &mut LastImport,
    differences: &mut Differences,
) -> Result<Vec<v1::RegisterPrincipal>, Error> {
    let (originals, agents) = (agents_of(old).await?, agents_of(new).await?);
    let ids_and_keys = |agent: &v1::Principal| {
        agent
            .keys
            .iter()
            .map(key_hash)
            .chain([agent.id.clone()])
            .collect::<Vec<_>>()
    };
    let mut comparison = Comparison {
        revoked_there: revoked(old, agents.values().flat_map(ids_and_keys).collect()).await?,
        may_change,
        now_ms,
        last_import,
        differences,
    };
    let mut taken_names = BTreeSet::new();
    for agent in agents.values() {
        let stays = match originals.get(&agent.id) {
            Some(original) => {
                comparison.follow(agent, original);
                true
            }
            None => !comparison.remove_if_revoked(agent),
        };
        taken_names.extend(stays.then_some(&agent.name));
    }

    let missing: Vec<v1::Principal> = originals
        .into_values()
        .filter(|agent| !agents.contains_key(&agent.id))
        .collect();
    let removed_here = revoked(new, missing.iter().map(|agent| agent.id.clone()).collect()).await?;
    let mut registrations = Vec::new();
    for gateway in missing
        .iter()
        .filter(|agent| agent.kind == PrincipalKind::Gateway as u32)
    {
        differences.note(format!(
            "{} serves only one cluster, so move it together with the programs that use its leases (docs/operations/move.md)",
            gateway.name
        ));
    }
    for agent in missing {
        let reason = match reason_to_skip(&agent, now_ms) {
            _ if removed_here.as_ref().is_some_and(|ids| ids.contains(&agent.id)) => {
                Some("was removed in this cluster")
            }
            _ if taken_names.contains(&agent.name) => Some("has the name of another agent of this cluster"),
            reason => reason,
        };
        match reason {
            Some(reason) => differences.note(format!("{} is skipped because it {reason}", agent.name)),
            None => {
                for part in [Part::Groups, Part::Expiry, Part::Description, Part::Keys] {
                    last_import.plan(&part.subject(&agent), &part.value(&agent));
                }
                registrations.push(registration(agent, new));
            }
        }
    }
    Ok(registrations)
}

/// Returns a cluster's principals by id, except for operators and nodes.
async fn agents_of(client: &Client) -> Result<BTreeMap<Bytes, v1::Principal>, Error> {
    let other_kinds = [PrincipalKind::Operator as u32, PrincipalKind::Node as u32];
    let principals = client.principals().await?.principals.into_iter();
    let agents = principals.filter(|principal| !other_kinds.contains(&principal.kind));
    Ok(agents.map(|agent| (agent.id.clone(), agent)).collect())
}

/// Returns those of `ids` that a cluster has revoked, or `None` if its nodes run a build that cannot tell.
pub(super) async fn revoked(client: &Client, ids: Vec<Bytes>) -> Result<Option<BTreeSet<Bytes>>, Error> {
    match client.revoked(&ids).await {
        Err(error) if matches!(error.code, Code::UnknownVersion | Code::Malformed) => Ok(None),
        result => result.map(Some),
    }
}

fn key_hash(key: &Bytes) -> Bytes {
    Bytes::copy_from_slice(&sha256(key))
}

fn registration(agent: v1::Principal, new: &Client) -> v1::RegisterPrincipal {
    v1::RegisterPrincipal {
        id: agent.id,
        tenant: new.roster().first_tenant.bytes().to_vec().into(),
        kind: agent.kind,
        name: agent.name,
        owner: agent.owner,
        purpose: agent.purpose,
        expires_ms: agent.expires_ms,
        groups: agent.groups,
        keys: agent.keys,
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

impl Comparison<'_> {
    /// Handles an agent that the other cluster does not list. Returns whether it will be removed.
    fn remove_if_revoked(&mut self, agent: &v1::Principal) -> bool {
        let name = &agent.name;
        match self.revoked_there.as_ref().map(|revoked| revoked.contains(&agent.id)) {
            Some(true) if self.may_change => {
                self.differences.revocations.push(Revocation::remove(agent));
                return true;
            }
            Some(true) => {
                self.suspend(agent, &v1::Suspension::default());
                let text = format!("{name} was removed in the other cluster: symbolon agent remove {name} --save FILE");
                self.differences.conflict(text);
            }
            Some(false) => self.differences.note(format!("{name} exists only in this cluster")),
            None => self.differences.conflict(format!(
                "{name} exists only in this cluster, and the other one's build cannot tell whether it was removed there; \
                 upgrade its nodes, or remove the agent if it was imported"
            )),
        }
        false
    }

    fn suspend(&mut self, agent: &v1::Principal, suspension: &v1::Suspension) {
        let revocation = Revocation::suspend(agent, suspension, self.now_ms);
        self.differences.revocations.extend(revocation);
    }

    /// Carries the changes of `original` over to `agent`, its imported copy.
    fn follow(&mut self, agent: &v1::Principal, original: &v1::Principal) {
        let name = &agent.name;
        let (change, parts) = self.change_to_follow(agent, original);
        let has_expired_there = original.expires_ms <= self.now_ms && agent.expires_ms > self.now_ms;
        let mut suspensions = active_suspensions(original);
        // Earlier builds show only the temporary one of two suspensions from everything.
        if has_expired_there || original.suspended && self.revoked_there.is_none() {
            suspensions = vec![v1::Suspension::default()];
        }
        if !parts.is_empty() && self.may_change {
            // This comes before any suspension, because it names the agent's current revision.
            let action = format!("change its {}", parts.join(" and "));
            let revocation = Revocation::command(name, action, Payload::Change(change));
            self.differences.revocations.push(revocation);
        } else if !parts.is_empty() {
            if !change.keys.is_empty() {
                suspensions = vec![v1::Suspension::default()];
            }
            self.differences.conflict(format!(
                "the other cluster has changed the {} of {name}, and an import has only one signature; repeat that with \
                 symbolon agent rekey or symbolon agent change",
                parts.join(" and ")
            ));
        }
        suspensions
            .iter()
            .for_each(|suspension| self.suspend(agent, suspension));
        if suspensions.is_empty() && !active_suspensions(agent).is_empty() {
            let text = format!("{name} is suspended only in this cluster, and stays so: symbolon agent resume {name}");
            self.differences.note(text);
        }
    }

    /// Returns the command that makes `agent` follow `original`, and the names of the parts that it changes.
    fn change_to_follow(
        &mut self,
        agent: &v1::Principal,
        original: &v1::Principal,
    ) -> (v1::ChangePrincipal, Vec<&'static str>) {
        let name = &agent.name;
        let mut change = v1::ChangePrincipal {
            id: agent.id.clone(),
            previous: agent.revision,
            ..v1::ChangePrincipal::default()
        };
        // The registration itself is the first revision. A cluster that does not count revisions reports 0.
        let (is_unchanged_here, is_unchanged_there) = (agent.revision == 1, original.revision == 1);
        let mut should_follow = |part: Part| {
            let values = (&part.value(agent)[..], &part.value(original)[..]);
            self.last_import
                .should_follow(&part.subject(agent), values, is_unchanged_here)
        };

        let (mut parts, mut own_parts) = (Vec::new(), Vec::new());
        // An agent that has expired there is suspended instead.
        let is_compared = |part: &Part| *part != Part::Expiry || original.expires_ms > self.now_ms;
        for part in [Part::Groups, Part::Expiry, Part::Description]
            .into_iter()
            .filter(is_compared)
        {
            if should_follow(part) {
                parts.push(part.name());
                match part {
                    Part::Groups => {
                        change.groups = Some(v1::Groups {
                            names: original.groups.clone(),
                        })
                    }
                    Part::Expiry => change.expires_ms = original.expires_ms,
                    _ => (change.owner, change.purpose) = (original.owner.clone(), original.purpose.clone()),
                }
            } else if part.value(agent) != part.value(original) {
                own_parts.push(part.name());
            }
        }
        if !own_parts.is_empty() {
            let text = format!("{name} differs in its {}", own_parts.join(" and "));
            match is_unchanged_there {
                true => self.differences.note(text + ", which was changed in this cluster"),
                false => self.differences.conflict(
                    text + ", and both clusters may have changed it; make it the same in both: symbolon agent change",
                ),
            }
        }

        let has_imported_keys = should_follow(Part::Keys);
        let is_revoked = |key: &&Bytes| match &self.revoked_there {
            Some(revoked) => revoked.contains(&key_hash(key)),
            None => has_imported_keys && !original.keys.contains(key),
        };
        let own_keys = agent
            .keys
            .iter()
            .filter(|key| !original.keys.contains(key) && !is_revoked(key));
        let own_keys: Vec<Bytes> = own_keys.cloned().collect();
        let lacks_keys = original.keys.iter().any(|key| !agent.keys.contains(key));
        if agent.keys.iter().any(|key| is_revoked(&key)) || has_imported_keys && lacks_keys {
            change.keys = original.keys.iter().chain(&own_keys).cloned().collect();
        } else if !own_keys.is_empty() || lacks_keys {
            let text = format!("{name} has other keys in this cluster, and keeps them");
            match self.revoked_there.is_some() || is_unchanged_there {
                true => self.differences.note(text),
                false => self
                    .differences
                    .conflict(text + "; if they were replaced there: symbolon agent rekey"),
            }
        }
        parts.extend((!change.keys.is_empty()).then_some(Part::Keys.name()));
        (change, parts)
    }
}
