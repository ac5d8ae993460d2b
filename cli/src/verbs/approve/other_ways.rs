//! Policies only add rights. So `allow --if-approved-by` says where others undo what it seems to promise.

use std::collections::BTreeSet;

use symbolon_client::Client;
use symbolon_policy::{Action, Effect, Resource};
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1;

use crate::failure::Error;
use crate::progress::while_waiting;
use crate::verbs::access::{TENANT, rules};
use crate::verbs::policy::in_force;

/// Warnings about a policy in `file` by which `holder` reads these paths if `group` approves.
pub(in crate::verbs) async fn other_ways(
    client: &Client,
    (current, file): (&v1::PoliciesReply, &str),
    (holder, group): (&str, &String),
    paths: &[String],
) -> Result<Vec<String>, Error> {
    let (set, all) = (
        in_force(current)?,
        while_waiting("asking for principals", client.principals())
            .await?
            .principals,
    );
    let Some(holder) = all.iter().find(|one| one.name == holder) else {
        return Ok(Vec::new());
    };
    // Each may be a secret or a folder.
    let secrets = Vec::from_iter(
        paths
            .iter()
            .map(|path| path.trim_end_matches('/'))
            .flat_map(|path| [path.to_owned(), format!("{path}/any")]),
    );
    let permits = |who, action| {
        let mut places = BTreeSet::new();
        for path in &secrets {
            let found = rules(&set, who, action, Some(Resource::Secret { tenant: TENANT, path }))?
                .into_iter()
                .map(|rule| rule.policy);
            let others = found.filter(|one| {
                one.effect == Effect::Permit
                    && !one.file.ends_with(file)
                    && set.asking_for_approvals().all(|asks| asks != one)
            });
            places.extend(others.map(|one| format!("{}:{}", one.file, one.line)));
        }
        Ok::<_, Error>(places)
    };
    let mut warnings = Vec::from_iter(
        permits(holder, Action::Read)?
            .iter()
            .map(|place| format!("{place} lets it read there without an approval")),
    );
    let people = all
        .iter()
        .filter(|one| [PrincipalKind::Person as u32, PrincipalKind::Operator as u32].contains(&one.kind));
    let (within, outside): (Vec<_>, Vec<_>) = people
        .filter(|one| ![&one.owner, &one.name].contains(&&holder.owner))
        .partition(|one| one.groups.contains(group));
    let mut wider = BTreeSet::new();
    for one in outside {
        wider.extend(permits(one, Action::Approve)?);
    }
    warnings.extend(
        wider
            .iter()
            .map(|place| format!("{place} may let people outside {group} approve it too")),
    );
    warnings.extend(within.is_empty().then(|| format!("{group} has no person yet, beside this agent's owner: symbolon agent register FILE.pub --kind person --group {group}")));
    Ok(warnings)
}
