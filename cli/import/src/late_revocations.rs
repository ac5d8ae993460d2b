//! Finds what the other cluster has revoked while an import was planned, or waited for its confirmation.

use symbolon_cli_common::bulk_write::{Change, fetch_metadata};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::Client;
use symbolon_data::erase::{is_erased, values_folder_of_key};
use symbolon_recovery::revocation::Revocation;

use crate::plan::Plan;

/// The number of secrets that are checked at a time. Revocations wait for that many if the cluster does not answer.
const BATCH_SIZE: usize = 16;

/// Takes the values, new agents and new issuers that `old` has revoked out of `plan`. Its revocations stay, whatever happens.
pub(super) async fn check(old: &Client, plan: &mut Plan) {
    let mut conflicts = Vec::new();
    let mut result = while_waiting("checking", skip_revoked_values(old, plan, &mut conflicts)).await;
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

async fn skip_revoked_values(old: &Client, plan: &mut Plan, conflicts: &mut Vec<String>) -> Result<(), Error> {
    let originals = &plan.secret_differences.originals;
    let writes = plan
        .items
        .iter()
        .zip(&mut plan.changes)
        .filter(|(_, change)| change.writes_value());
    let mut writes: Vec<_> = writes
        .filter_map(|(item, change)| Some((originals.get(item.path.as_str())?, item.path.as_str(), change)))
        .collect();
    for batch in writes.chunks_mut(BATCH_SIZE) {
        let paths: Vec<&str> = batch.iter().map(|((path, _), ..)| path.as_str()).collect();
        let results = fetch_metadata(old, &paths).await;
        for ((original, target, change), secret) in batch.iter_mut().zip(results) {
            let (path, version) = *original;
            let secret = secret?;
            if secret
                .versions
                .iter()
                .all(|info| info.version != *version || info.deleted)
            {
                **change = Change::None;
                // A rule set shows a person who has no key.
                if values_folder_of_key(target).is_some() {
                    let revoke = if is_erased(&secret) {
                        Revocation::erase
                    } else {
                        Revocation::hide
                    };
                    plan.secret_differences.revocations.push(revoke(target));
                }
                conflicts.push(format!(
                    "{path} is skipped, because the other cluster has just revoked that value"
                ));
            }
        }
    }
    Ok(())
}
