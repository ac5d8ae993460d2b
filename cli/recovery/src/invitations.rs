//! Plans what to do about invitations whose use may be lost, so that they admit a second machine.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_audit::changes::Change;
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::{Client, Error};
use symbolon_crypto::enc::sha256;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1;

use crate::agents::{History, histories};
use crate::lost_changes::LostChanges;
use crate::plan::Plan;
use crate::revocation::{Revocation, active_suspensions, describe_suspension};

/// Adds the steps for those of `agents` that have not joined, or that had a key in the lost history which this cluster has
/// never known. Returns the names of those whose invitation was certainly used there.
pub(crate) async fn plan<'a>(
    client: &Client,
    changes: &LostChanges,
    (agents, now_ms): (&'a [v1::Principal], u64),
    plan: &mut Plan,
) -> Result<BTreeSet<&'a str>, Error> {
    let all_histories = [histories(&changes.lost), histories(&changes.later)];
    let unchanged = History::default();
    let joined_keys: BTreeMap<_, _> = changes.lost.iter().filter_map(Change::joined_agent).collect();
    let mut used = BTreeSet::new();
    for agent in agents
        .iter()
        .filter(|agent| agent.kind != PrincipalKind::Operator as u32)
    {
        let [lost, later] = all_histories
            .each_ref()
            .map(|all| all.get(agent.name.as_str()).unwrap_or(&unchanged));
        let is_new = |registration| changes.lost.iter().all(|lost| !lost.is_same_request(registration));
        if lost.is_removed || later.registration.is_some_and(is_new) {
            continue;
        }
        let (has_joined, is_open) = (agent.invited_until_ms == 0, agent.invited_until_ms > now_ms);
        // Below feature level 18, only its requests show the key. An operator who resumes the agent overrules those.
        let requesting_key = changes
            .used_keys
            .get(&agent.id)
            .filter(|_| has_joined && !later.change.is_resumed);
        let lost_key = joined_keys.get(&agent.id).or(requesting_key);
        let finding = match lost_key {
            None if has_joined => continue,
            None if is_open => {
                "its invitation is open, even if it was used since the backup; unless you know that it was not used,"
            }
            None => {
                "its invitation has expired, so it has no access if it joined after the backup; unless you know that it was not used,"
            }
            Some(_) if !has_joined => "it had used its invitation, and its key is lost, so",
            Some(_) if lost.change.has_new_keys || later.change.has_new_keys => continue,
            Some(hash) if agent.keys.iter().any(|key| sha256(key)[..] == *hash) => continue,
            Some(hash) if !client.revoked(std::slice::from_ref(hash)).await?.is_empty() => continue,
            Some(_) => "it had another key, so a second machine may have used its invitation;",
        };
        used.extend(lost_key.map(|_| agent.name.as_str()));
        if lost_key.is_some() && (is_open || has_joined && !later.change.is_resumed) {
            plan.revocations
                .extend(Revocation::suspend(agent, &v1::Suspension::default(), now_ms));
        }
        plan.advise(
            &agent.name,
            format!("{finding} {}", describe_reinvitation(agent, lost, later)),
        );
    }
    Ok(used)
}

/// Says how to replace an agent without losing its restrictions.
fn describe_reinvitation(agent: &v1::Principal, lost: &History<'_>, later: &History<'_>) -> String {
    let mut restored = active_suspensions(agent);
    restored.retain(|suspension| !lost.change.is_resumed || later.suspensions.contains(suspension));
    let describe = |suspension| {
        let may_be_own = later.suspensions.contains(suspension) && !lost.suspensions.contains(suspension);
        let condition = if may_be_own {
            " (unless only this command has done so)"
        } else {
            ""
        };
        format!(", and {}{condition}", describe_suspension(suspension))
    };
    let suspensions: BTreeSet<String> = restored.iter().chain(&lost.suspensions).map(describe).collect();
    let caveat =
        match later.change.groups.is_some() || later.change.has_unknown_groups || lost.change.has_unknown_groups {
            true => " with your later changes of them",
            false => "",
        };
    let expiry = lost.change.expires_ms.into_iter().chain(later.change.expires_ms).min();
    format!(
        "remove the agent, and invite it again. It gets another id, so before it joins, repeat each symbolon allow{}. Give it \
         its former --kind, --owner and --purpose (symbolon agent list), the groups [{}]{caveat}, and no time beyond {}. \
         If it was imported into another cluster, the next import removes it there too",
        suspensions.into_iter().collect::<String>(),
        lost.change.groups.as_ref().unwrap_or(&agent.groups).join(", "),
        format_timestamp(expiry.unwrap_or(agent.expires_ms))
    )
}
