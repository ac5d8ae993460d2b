//! Carries out an import in an order that keeps secrets from the wrong readers if it stops early:
//!
//! 1. Access is taken away, so that a stolen key meets neither new policies nor new values.
//! 2. The secrets to which somebody gains access are restricted.
//! 3. The other permissions change.
//! 4. The other secrets are revoked and written.
//! 5. New agents and issuers are added.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::bulk_write::{Change, ImportItem, fetch_metadata, write};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{format_count, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, Code, MetadataChange};
use symbolon_data::erase::{is_erased, is_personal};
use symbolon_policy::SecretScope;
use symbolon_recovery::revocation::{self, Revocation};

use crate::access::AccessImport;
use crate::plan::{Plan, first_error};
use crate::restrictions::{defines_rule_set, rule_set_of_new_key};
use crate::{origin, protection};

pub(super) async fn execute(mut plan: Plan, client: &Client) -> Result<(), Error> {
    let [write_count, access_count, revocation_count] = plan.counts();
    let mut access = plan.access.take();
    if write_count + access_count + revocation_count == 0 {
        record_origins(client, &plan.secret_differences.origins).await;
        if let Some(access) = access {
            access.finish(client).await?;
        }
        plan.require_no_conflicts()?;
        say(
            match plan.access_differences.is_empty() && plan.secret_differences.is_empty() {
                true => "nothing to write: the cluster is already up to date",
                false => "nothing to write: the cluster is already up to date, apart from the differences above",
            },
        );
        return Ok(());
    }

    let mut access_result = match &mut access {
        Some(access) => access.restrict(client, &plan.access_differences).await,
        None => Ok(()),
    };
    record_origins(client, &plan.secret_differences.origins).await;
    let effect = access
        .as_ref()
        .map(|access| access.permissions.effect.clone())
        .unwrap_or_default();
    let is_affected = |path: &str| access_result.is_err() || effect.gained.contains(path) || effect.lost.contains(path);
    protection::restrict_metadata(client, &mut plan, is_affected).await;
    if let Some(access) = &mut access {
        access_result = grant(client, &mut plan, access, access_result).await;
        if access_result.is_err() {
            access.permissions.suspend_restricted_agents(client).await;
        }
    }
    let (mut write_result, revocation_result) = write_secrets(client, &mut plan).await;
    if let Some(access) = access {
        let result = match &access_result {
            Ok(()) => add_agents(client, (&plan, access), write_result.is_ok(), &revocation_result).await,
            Err(error) if error.code == Code::ApprovalMissing && effect.lost.is_empty() => {
                access.register_people(client).await
            }
            Err(_) => Ok(()),
        };
        write_result = first_error(write_result, result);
    }
    let write_result = first_error(access_result, write_result);
    let revocation_result = revocation_result.map_err(|error| match write_result.is_ok() && plan.counts()[0] > 0 {
        true => error.because("the other secrets were imported"),
        false => error,
    });
    if let Err(error) = first_error(write_result, revocation_result) {
        return first_error(Err(error), plan.secrets_error.or(plan.denial).map_or(Ok(()), Err));
    }
    let secrets = format_count(write_count, "secret", "secrets");
    let mut summary = format!("{secrets} written, {} unchanged", plan.items.len() - write_count);
    if revocation_count > 0 {
        summary += &format!(
            "; {} repeated",
            format_count(revocation_count, "revocation", "revocations")
        );
    }
    say(&summary);
    plan.require_no_conflicts()
}

/// Stores what later imports cannot find out once the copies are revoked. A failure must not delay those revocations.
async fn record_origins(client: &Client, origins: &[(String, String)]) {
    for (path, text) in origins {
        let set = [(origin::METADATA_KEY.to_owned(), text.clone())].into();
        if let Err(error) = client
            .set_metadata(
                path,
                &MetadataChange {
                    set,
                    ..MetadataChange::default()
                },
            )
            .await
        {
            say(&format!(
                "warning: act now on what this import says about {path}, because it cannot be recorded: {}",
                error.message
            ));
        }
    }
}

/// Completes the change of permissions. If that fails, it drops the writes that would meet outdated ones.
async fn grant(
    client: &Client,
    plan: &mut Plan,
    access: &mut AccessImport,
    mut result: Result<(), Error>,
) -> Result<(), Error> {
    let permissions = &access.permissions;
    let mut outdated = SecretScope::everything();
    if result.is_ok() {
        result = match protection::apply(client, plan, &permissions.effect).await {
            Ok(()) => permissions.write_grants(client, &access.issuers).await,
            Err(error) => {
                let rest = permissions
                    .hold_back_grants(client, &access.issuers, &mut access.last_import)
                    .await;
                let cause = "the changes that let agents read more wait for this; if it needs one of them, \
                             make that one here yourself";
                first_error(Err(error.because(cause)), rest.map(|lost| outdated = lost))
            }
        };
    }
    result.map_err(|error| {
        let is_outdated = protection::covers(&outdated, &plan.secret_differences);
        match drop_writes(plan, |item, _| is_outdated(item.path.as_str())) {
            0 => error,
            count => error.because(format!(
                "{} not written, because of outdated permissions",
                format_count(count, "secret was", "secrets were")
            )),
        }
    })
}

/// Returns how many writes it has dropped.
pub(super) fn drop_writes(plan: &mut Plan, is_unsafe: impl Fn(&ImportItem, &Change) -> bool) -> usize {
    let mut count = 0;
    for (item, change) in plan.items.iter().zip(&mut plan.changes) {
        if *change != Change::None && is_unsafe(item, change) {
            *change = Change::None;
            count += 1;
        }
    }
    count
}

/// Returns the results of the writes and of the revocations. No failure may keep a secret from being revoked, and no such
/// revocation keeps other secrets from being imported.
async fn write_secrets(client: &Client, plan: &mut Plan) -> (Result<(), Error>, Result<(), Error>) {
    let revocations = plan.secret_differences.revocations.iter().cloned();
    let (erasures, mut others): (Vec<_>, Vec<_>) = revocations.partition(Revocation::hides_person);
    let erasure_result = erase_people(client, erasures, plan).await;
    let after_writes = split_off_replaced(&mut others, &plan.items, &plan.changes);
    let revocation_result = first_error(erasure_result, revocation::apply_all(client, &others).await);
    let write_result = write(client, &plan.items, &plan.changes).await;
    let revocation_result = first_error(revocation_result, revocation::apply_all(client, &after_writes).await);
    (
        write_result,
        first_error(revocation_result, complete_erasures(client, plan).await),
    )
}

/// Applies `erasures`. If one fails, this drops the writes for its rule set, with which agents would get that person's records.
async fn erase_people(client: &Client, erasures: Vec<Revocation>, plan: &mut Plan) -> Result<(), Error> {
    let mut by_rule_set: BTreeMap<String, Vec<Revocation>> = BTreeMap::new();
    for erasure in erasures {
        let name = erasure.subject.split('/').nth(1).unwrap_or_default().to_owned();
        by_rule_set.entry(name).or_default().push(erasure);
    }
    let mut result = Ok(());
    for (name, erasures) in by_rule_set {
        if let Err(error) = revocation::apply_all(client, &erasures).await {
            let folder = format!("data/{name}/");
            // Replacing revoked keys shows nobody who is hidden now, and the rule set stops working without any.
            let replaced_keys = protection::replaced_paths(plan).take(&format!("{folder}keys"));
            drop_writes(plan, |item, change| {
                let path = item.path.as_str();
                path.starts_with(&folder) && replaced_keys.as_deref() != Some(path)
                    || rule_set_of_new_key(item, change) == Some(&name)
            });
            let cause = format!("nothing new in the folder {folder} was imported, and no new key with that rule set");
            result = first_error(result, Err(error.because(cause)));
        }
    }
    result
}

/// Destroys the values that were written for a person whom somebody has erased during the import.
async fn complete_erasures(client: &Client, plan: &Plan) -> Result<(), Error> {
    let writes = plan
        .items
        .iter()
        .zip(&plan.changes)
        .filter(|(_, change)| change.writes_value());
    let key_path = |item: &ImportItem| match item.path.as_str().split('/').collect::<Vec<_>>()[..] {
        ["data", rule_set, "values", person, ..] if is_personal(item.path.as_str()) => {
            Some(format!("data/{rule_set}/people/{person}"))
        }
        _ => None,
    };
    let paths: BTreeSet<String> = writes.filter_map(|(item, _)| key_path(item)).collect();
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    let (mut erasures, mut result) = (Vec::new(), Ok(()));
    for (path, key) in paths
        .iter()
        .zip(while_waiting("checking", fetch_metadata(client, &paths)).await)
    {
        match key {
            Ok(key) if is_erased(&key) => erasures.push(Revocation::erase(path)),
            Err(error) if error.code != Code::NotFound => {
                result = Err(error.next("repeat any erasure that was made during the import"));
            }
            _ => {}
        }
    }
    first_error(revocation::apply_all(client, &erasures).await, result)
}

/// Takes the versions that `items` replace out of `revocations`. Programs must find the new value before the old one goes.
pub(super) fn split_off_replaced(
    revocations: &mut [Revocation],
    items: &[ImportItem],
    changes: &[Change],
) -> Vec<Revocation> {
    let writes = items.iter().zip(changes).filter(|(_, change)| change.writes_value());
    let replaced: BTreeMap<&str, u64> = writes
        .filter_map(|(item, _)| Some((item.path.as_str(), item.expected_version?)))
        .collect();
    let split = |revocation: &mut Revocation| revocation.split_off(*replaced.get(revocation.subject.as_str())?);
    revocations.iter_mut().filter_map(split).collect()
}

/// Adds the new agents and issuers, unless they could get a revoked value, or a key without its restrictions.
async fn add_agents(
    client: &Client,
    (plan, access): (&Plan, AccessImport),
    is_written: bool,
    revocation_result: &Result<(), Error>,
) -> Result<(), Error> {
    if !access.has_additions() {
        return access.finish(client).await;
    }
    let has_rules = |item: &ImportItem| item.rule_set().is_some() || defines_rule_set(item.path.as_str());
    let has_restrictions =
        plan.items.iter().any(has_rules) || !plan.secret_differences.metadata_restrictions.is_empty();
    let is_incomplete = !is_written || plan.secrets_error.is_some();
    let failed_write = (is_incomplete && has_restrictions).then(|| "every key has its hosts and rule set".to_owned());
    let failed_role = (is_incomplete && !plan.secret_differences.changed_roles.is_empty())
        .then(|| "the lease roles are imported".to_owned());
    if let Some(obstacle) = protection::find_obstacle(plan, &SecretScope::everything())
        .or(failed_write)
        .or(failed_role)
    {
        say(&format!(
            "warning: further keys, new agents and issuers wait until {obstacle}"
        ));
        return Ok(());
    }
    let Err(error) = revocation_result else {
        return access.finish(client).await;
    };
    say("warning: further keys, new agents and issuers wait until the revoked values are revoked here too");
    match error.code {
        Code::ApprovalMissing => access.register_people(client).await,
        _ => Ok(()),
    }
}
