//! Restricts secrets before an import lets more agents read them. Everything else is written after the permissions, so
//! that no new value reaches an agent that loses access.

use std::collections::BTreeSet;
use std::slice::from_ref;

use symbolon_cli_common::bulk_write::{Change, ImportItem, check_precondition, write};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::say;
use symbolon_client::{Client, Code};
use symbolon_policy::{AccessChange, SecretScope};
use symbolon_recovery::revocation::{self, Revocation};
use symbolon_recovery::secrets::holds_rules;

use crate::differences::Differences;
use crate::execution::split_off_replaced;
use crate::plan::Plan;
use crate::restrictions::defines_rule_set;

/// How the paths of all rule sets begin.
const RULE_SETS: &str = "data/";

/// Returns a test of whether a secret is in `scope`. The rule sets count as a whole, and with each key that names one.
pub(super) fn covers<'a>(scope: &'a SecretScope, differences: &Differences) -> impl Fn(&str) -> bool + use<'a> {
    let has_rule_sets = match &differences.tokenized_paths {
        Some(paths) => paths.iter().any(|path| scope.contains(path)),
        None => !scope.is_empty(),
    };
    move |path| scope.contains(path) || has_rule_sets && path.starts_with(RULE_SETS)
}

/// Returns the paths of the secrets whose latest version the import revokes and replaces.
pub(super) fn replaced_paths(plan: &Plan) -> BTreeSet<String> {
    let mut revocations = plan.secret_differences.revocations.clone();
    let replaced = split_off_replaced(&mut revocations, &plan.items, &plan.changes);
    replaced.into_iter().map(|revocation| revocation.subject).collect()
}

/// Returns the deletions of the rules that the import replaces.
fn outdated_rules(plan: &Plan) -> Vec<Revocation> {
    let deletion = |(item, change): (&ImportItem, &Change)| match (item.path.as_str(), change) {
        (path, Change::Changed { version, .. }) if holds_rules(path) => Revocation::delete(path, vec![*version]),
        _ => None,
    };
    plan.items.iter().zip(&plan.changes).filter_map(deletion).collect()
}

/// Says before the confirmation which secrets will lack a value, and whether grants will wait.
pub(super) fn announce(plan: &Plan, effect: &AccessChange) {
    let [is_gained, is_lost] = [&effect.gained, &effect.lost].map(|scope| covers(scope, &plan.secret_differences));
    let mut paths = replaced_paths(plan);
    let period = if let Some(obstacle) = find_obstacle(plan, &effect.gained) {
        say(&format!("warning: nobody gets more access until {obstacle}"));
        "until then, because the imported one was revoked, and its former readers must not get the new one"
    } else {
        let roles = plan.secret_differences.changed_roles.keys();
        for path in roles.filter(|path| is_gained(path) && is_lost(path)) {
            say(&format!(
                "warning: {path} changes before its former users lose it, so let no gateway serve it here until an import has succeeded"
            ));
        }
        paths.extend(outdated_rules(plan).into_iter().map(|deletion| deletion.subject));
        paths.retain(|path| is_gained(path));
        "while the permissions change, because its new readers must not get the old one, nor its former readers the new one"
    };
    for path in paths.iter().filter(|path| is_lost(path)) {
        say(&format!("warning: {path} will have no value {period}"));
    }
}

/// Returns why this import cannot restrict all secrets in `scope`.
pub(super) fn find_obstacle(plan: &Plan, scope: &SecretScope) -> Option<String> {
    let differences = &plan.secret_differences;
    let is_covered = covers(scope, differences);
    let lacks_rules = differences.has_outdated_rules
        || plan.lacks_rule_set
        || plan.secrets_error.is_some() && !differences.changed_rules.is_empty();
    let mut roles = differences.changed_roles.iter().filter(|(path, _)| is_covered(path));
    if !differences.is_complete && !scope.is_empty() {
        Some("all secrets can be compared".to_owned())
    } else if plan.access_differences.has_unordered_issuer {
        Some("the jobs of the changed issuer have lost their former access".to_owned())
    } else if lacks_rules && is_covered(RULE_SETS) {
        Some("every key has its rule set, with the current rules".to_owned())
    } else if let Some((path, _)) = roles.find(|(_, is_updated)| !**is_updated || plan.secrets_error.is_some()) {
        Some(format!("the change of {path} is imported"))
    } else {
        let path = differences.unprotected_paths.iter().find(|path| is_covered(path))?;
        Some(format!("the conflict about {path} is resolved"))
    }
}

/// Writes the restrictions of metadata that must precede a new value, or a change of access for which `is_affected` holds.
/// The others, and those that fail, stay in `plan`. The secrets' own writes include them.
pub(super) async fn restrict_metadata(client: &Client, plan: &mut Plan, is_affected: impl Fn(&str) -> bool) {
    let writes = plan
        .items
        .iter()
        .zip(&plan.changes)
        .filter(|(_, change)| **change == Change::Metadata);
    let written_later: BTreeSet<&str> = writes.map(|(item, _)| item.path.as_str()).collect();
    let differences = &mut plan.secret_differences;
    let mut written = BTreeSet::new();
    for (path, change) in std::mem::take(&mut differences.metadata_restrictions) {
        if written_later.contains(path.as_str()) && !is_affected(&path) {
            differences.metadata_restrictions.push((path, change));
        } else if let Err(error) = client.set_metadata(&path, &change).await {
            say(&format!(
                "warning: the hosts or the rule set of {path} cannot be changed yet: {}",
                error.message
            ));
            differences.metadata_restrictions.push((path, change));
        } else {
            written.insert(path);
        }
    }
    let items = plan
        .items
        .iter_mut()
        .filter(|item| written.contains(item.path.as_str()));
    for precondition in items.filter_map(|item| item.precondition.as_mut()) {
        precondition.metadata_version += 1;
    }
}

/// Makes sure that `effect` gives nobody a revoked value, an erased person or data under outdated rules. Takes what it
/// does out of `plan`.
pub(super) async fn apply(client: &Client, plan: &mut Plan, effect: &AccessChange) -> Result<(), Error> {
    let differences = &plan.secret_differences;
    let [is_gained, is_lost] = [&effect.gained, &effect.lost].map(|scope| covers(scope, differences));
    // Either of a key's two rule sets may show more.
    let switched = differences
        .changed_rules
        .iter()
        .filter(|path| !defines_rule_set(path) && is_lost(path));
    let mut unrestricted = differences
        .metadata_restrictions
        .iter()
        .map(|(path, _)| path)
        .chain(switched);
    let missing_metadata = unrestricted
        .find(|path| is_gained(path))
        .map(|path| format!("{path} has the other cluster's hosts and rule set (symbolon metadata set)"));
    if let Some(obstacle) = find_obstacle(plan, &effect.gained).or(missing_metadata) {
        let error = Error::new(Code::Conflict, format!("nobody gets more access until {obstacle}"));
        return Err(error.next("resolve that, and import again"));
    }

    let paths = &replaced_paths(plan) | &differences.changed_rules;
    revoke(client, plan, |revocation| {
        revocation.hides_person() && is_gained(&revocation.subject)
    })
    .await?;
    for (item, change) in plan.items.iter().zip(&mut plan.changes) {
        let path = item.path.as_str();
        // A role is no secret, and deleting it for a moment would end its leases.
        let is_role = plan.secret_differences.changed_roles.contains_key(path);
        if is_gained(path) && (is_role || paths.contains(path) && !is_lost(path)) {
            match write(client, from_ref(item), from_ref(change)).await {
                Ok(()) => *change = Change::None,
                Err(error) if is_role || plan.secret_differences.changed_rules.contains(path) => return Err(error),
                // The new policies may allow it.
                Err(error) => say(&format!(
                    "warning: {path} has no value until a second attempt: {}",
                    error.message
                )),
            }
        }
    }
    revoke(client, plan, |revocation| is_gained(&revocation.subject)).await?;
    let mut deletions = outdated_rules(plan);
    deletions.retain(|deletion| is_gained(&deletion.subject));
    for deletion in &deletions {
        let Some(item) = plan
            .items
            .iter_mut()
            .find(|item| item.path.as_str() == deletion.subject)
        else {
            continue;
        };
        // Afterwards, somebody else's deletion would look like the import's own.
        check_precondition(client, item).await?;
        if let Some(precondition) = &mut item.precondition {
            precondition
                .kept_versions
                .retain(|version| !deletion.versions().contains(version));
        }
    }
    revocation::apply_all(client, &deletions).await
}

async fn revoke(client: &Client, plan: &mut Plan, is_wanted: impl Fn(&Revocation) -> bool) -> Result<(), Error> {
    let (wanted, others): (Vec<_>, Vec<_>) = plan.secret_differences.revocations.iter().cloned().partition(is_wanted);
    revocation::apply_all(client, &wanted).await?;
    plan.secret_differences.revocations = others;
    Ok(())
}
