//! Finds the writes of an import that the policies will deny, which may be the policies that it imports.

use symbolon_cli_common::bulk_write::{Change, ImportItem};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{format_count, say};
use symbolon_client::{Client, Code, v1};
use symbolon_monitor::access::{TENANT, applicable_rules, compile_active};
use symbolon_policy::{Action, Effect, Resource};

/// Returns the error for the `writes` that will certainly be denied, and removes those that would leave a key without its
/// rule set. Only an operator can find that out.
pub(super) async fn check(
    client: &Client,
    imported_policies: Option<&v1::SetPolicies>,
    writes: &mut Vec<(ImportItem, Change)>,
) -> Result<Option<Error>, Error> {
    let (mut policies, principals) = match (client.policies().await, client.principals().await) {
        (Err(error), _) | (_, Err(error)) if error.code == Code::Denied => return Ok(None),
        (policies, principals) => (policies?, principals?.principals),
    };
    let id = client.identity().principal();
    let Some(importer) = principals.iter().find(|principal| principal.id == id.bytes()[..]) else {
        return Ok(None);
    };
    if let Some(imported) = imported_policies {
        policies.sources.clone_from(&imported.sources);
    }
    let policies = compile_active(&policies)?;
    let is_denied = |action, path: &str| {
        // The nodes decide what cannot be evaluated here.
        applicable_rules(
            &policies,
            importer,
            action,
            Some(Resource::Secret { tenant: TENANT, path }),
        )
        .is_ok_and(|rules| {
            let (forbids, permits): (Vec<_>, Vec<_>) =
                rules.iter().partition(|rule| rule.policy.effect == Effect::Forbid);
            permits.is_empty() || forbids.iter().any(|forbid| !forbid.conditional)
        })
    };
    let needs_approval = |path: &str| {
        let rules = applicable_rules(
            &policies,
            importer,
            Action::Destroy,
            Some(Resource::Secret { tenant: TENANT, path }),
        );
        rules
            .iter()
            .flatten()
            .any(|rule| policies.asking_for_approvals().any(|policy| *policy == rule.policy))
    };
    if let Some((item, _)) = writes
        .iter()
        .find(|(item, _)| limits_versions(item) && needs_approval(item.path.as_str()))
    {
        say(&format!(
            "warning: limiting the versions of a secret, such as {}, counts as destroy, which may need an approval here. Get \
             that first (symbolon approve --action destroy), or later set each limit that this import names",
            item.path
        ));
    }
    let mut denied = Vec::new();
    writes.retain(|(item, change)| {
        let path = item.path.as_str();
        let lacks_metadata = *change != Change::None
            && (is_denied(Action::WriteMetadata, path) || limits_versions(item) && is_denied(Action::Destroy, path));
        if lacks_metadata || change.writes_value() && is_denied(Action::Write, path) {
            denied.push(item.path.clone());
        }
        !(lacks_metadata && item.rule_set().is_some())
    });
    Ok(denied.first().map(|path| {
        let secrets = format_count(denied.len(), "secret", "secrets");
        Error::new(
            Code::Denied,
            format!(
                "this cluster's policies, with the imported ones, keep you from importing {secrets}, such as {path}"
            ),
        )
        .next("allow yourself write and writeMetadata (and destroy, where versions are limited) until the last import, and import again")
    }))
}

fn limits_versions(item: &ImportItem) -> bool {
    item.metadata
        .as_ref()
        .is_some_and(|metadata| metadata.max_versions > Some(0))
}
