//! Finds what the other cluster has revoked while an import was planned, or waited for its confirmation.

use symbolon_cli_common::bulk_write::{Change, ImportItem, fetch_metadata};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, v1};
use symbolon_data::erase::{is_erased, values_folder_of_key};
use symbolon_recovery::revocation::Revocation;

use crate::execution::drop_writes;
use crate::plan::Plan;

/// The number of secrets that are checked at a time. Revocations wait for that many if the cluster does not answer.
const BATCH_SIZE: usize = 16;

/// Takes the values, new agents and new issuers that `old` has revoked out of `plan`. Its revocations stay, whatever happens.
pub(super) async fn check(old: &Client, plan: &mut Plan) {
    let (mut conflicts, mut people) = (Vec::new(), Vec::new());
    let mut result = while_waiting("checking", skip_revoked_values(old, plan, &mut conflicts, &mut people)).await;
    for (key_path, is_erased) in people {
        conflicts.extend(leave_out_person(plan, &key_path, is_erased));
    }
    if let (Ok(()), Some(access)) = (&result, &mut plan.access) {
        result = access.skip_changed_agents(old, &mut plan.access_differences).await;
        result = result.and(access.skip_changed_issuers(old, &mut plan.access_differences).await);
    }
    if let Err(error) = result {
        conflicts.push(format!(
            "the values are written as planned, but the other cluster cannot be checked for new revocations: {}",
            error.message
        ));
    }
    for text in conflicts {
        say(&format!("warning: {text}"));
        plan.secret_differences.conflict(text);
        // Grants may depend on a skipped write.
        plan.secret_differences.is_complete = false;
    }
}

/// Keeps a person hidden whose key is skipped. A rule set would otherwise treat them as new, and show their records.
/// Returns a further conflict, if there is one.
fn leave_out_person(plan: &mut Plan, key_path: &str, is_erased: bool) -> Option<String> {
    if is_erased {
        plan.secret_differences.revocations.push(Revocation::erase(key_path));
        return None;
    }
    let (folder, _) = key_path.rsplit_once("people/")?;
    let creates_keys =
        |item: &ImportItem| item.path.as_str() == format!("{folder}keys") && item.expected_version == Some(0);
    if plan.items.iter().any(creates_keys) {
        drop_writes(plan, |item, _| item.path.as_str().starts_with(folder));
        return Some(format!(
            "{folder} is skipped, because the other cluster has just deleted a person's key"
        ));
    }
    plan.secret_differences.revocations.push(Revocation::hide(key_path));
    Some(format!(
        "{key_path} gets a deleted key of its own here, which no import can replace"
    ))
}

/// Adds each skipped key of a person to `people`, with whether that person is erased.
async fn skip_revoked_values(
    old: &Client,
    plan: &mut Plan,
    conflicts: &mut Vec<String>,
    people: &mut Vec<(String, bool)>,
) -> Result<(), Error> {
    let originals = &plan.secret_differences.originals;
    let writes = plan
        .items
        .iter()
        .zip(&mut plan.changes)
        .filter(|(_, change)| change.writes_value());
    let mut writes: Vec<_> = writes
        .filter_map(|(item, change)| Some((originals.get(item.path.as_str())?, item, change)))
        .collect();
    for batch in writes.chunks_mut(BATCH_SIZE) {
        let paths: Vec<&str> = batch.iter().map(|((path, _), ..)| path.as_str()).collect();
        let results = fetch_metadata(old, &paths).await;
        for ((original, item, change), secret) in batch.iter_mut().zip(results) {
            let (path, version) = *original;
            let secret = secret?;
            let target = item.path.as_str();
            let ends_earlier = |latest: &v1::VersionInfo| {
                latest.version > *version
                    && (latest.deleted || latest.expires_ms != 0 && !(1..=latest.expires_ms).contains(&item.expires_ms))
            };
            if secret.versions.last().is_some_and(ends_earlier)
                || secret
                    .versions
                    .iter()
                    .all(|info| info.version != *version || info.deleted)
            {
                **change = Change::None;
                people.extend(values_folder_of_key(target).map(|_| (target.to_owned(), is_erased(&secret))));
                conflicts.push(format!(
                    "{path} is skipped, because the other cluster has just revoked that value, or shortened its life"
                ));
            }
        }
    }
    Ok(())
}
