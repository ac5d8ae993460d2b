//! Finds what the other cluster has revoked while an import was planned, or waited for its confirmation.

use symbolon_cli_common::bulk_write::fetch_metadata;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, Code};

use crate::plan::Plan;

/// Takes the new agents that `old` has revoked out of `plan`. Fails if it has revoked a value that would be written,
/// because the other steps may depend on that write.
pub(super) async fn check(old: &Client, plan: &mut Plan) -> Result<(), Error> {
    let writes = plan
        .items
        .iter()
        .zip(&plan.changes)
        .filter(|(_, change)| change.writes_value());
    let originals = writes.filter_map(|(item, _)| plan.secret_differences.originals.get(item.path.as_str()));
    let (paths, versions): (Vec<&str>, Vec<u64>) = originals.map(|(path, version)| (path.as_str(), *version)).unzip();
    let results = while_waiting("checking", fetch_metadata(old, &paths)).await;
    let mut failure = None;
    for ((path, version), result) in paths.iter().zip(versions).zip(results) {
        match result {
            Ok(secret)
                if secret
                    .versions
                    .iter()
                    .any(|info| info.version == version && !info.deleted) => {}
            Ok(_) => {
                let message = format!("the other cluster has just revoked the value of {path}; nothing was changed");
                return Err(Error::new(Code::Conflict, message).next("import again"));
            }
            Err(error) => failure = Some(error),
        }
    }
    if let Some(access) = &mut plan.access {
        let result = access.skip_changed_agents(old, &mut plan.access_differences).await;
        failure = failure.or(result.err());
    }
    // This must not hold back the revocations that are already known.
    if let Some(error) = failure {
        let text = format!(
            "the other cluster cannot be checked for new revocations: {}",
            error.message
        );
        say(&format!("warning: {text}"));
        plan.secret_differences.conflict(text);
    }
    Ok(())
}
