//! Keeps the ids and keys that another cluster has revoked from being registered in this one.

use std::collections::BTreeSet;

use bytes::Bytes;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::format_count;
use symbolon_client::v1;
use symbolon_recovery::revocation::Revocation;
use symbolon_wire::BLOCKED_IDS_LEVEL;
use symbolon_wire::limits::REVOKED_IDS_MAX;
use symbolon_wire::v1::command_body::Payload;

use crate::agents::id_and_key_hashes;
use crate::comparison::{Comparison, ids_in_policies, revoked};

/// Adds the revocations for the ids and keys that this cluster has never had.
pub(super) async fn compare(comparison: &mut Comparison<'_>) -> Result<(), Error> {
    let new = comparison.new;
    let mut ids = revoked_there(comparison).await?;
    let operators = new.operators().await?;
    let keys = operators
        .list
        .iter()
        .map(|operator| Bytes::copy_from_slice(&operator.key.fingerprint()));
    ids.extend(revoked(comparison.old, keys.collect()).await?.unwrap_or_default());
    crate::operators::compare(comparison, &operators, &ids).await?;
    let registered = new.principals().await?.principals;
    let revoked_here = revoked(new, ids.iter().cloned().collect()).await?.unwrap_or_default();
    for id in registered.iter().flat_map(id_and_key_hashes).chain(revoked_here) {
        ids.remove(&id);
    }
    if ids.is_empty() {
        return Ok(());
    }
    let describe = |count| format_count(count, "revoked id or key", "revoked ids and keys");
    let obstacle = if comparison.feature_level < BLOCKED_IDS_LEVEL {
        Some("until its nodes are upgraded")
    } else {
        let is_operator = operators
            .list
            .iter()
            .any(|operator| operator.id == new.identity().principal());
        (!is_operator || operators.identity_signatures > 1).then_some("with your signature alone")
    };
    if let Some(obstacle) = obstacle {
        let ids = describe(ids.len());
        comparison.differences.note(format!(
            "this cluster cannot block {ids} {obstacle}, so register no old .pub file"
        ));
        return Ok(());
    }
    let ids: Vec<Bytes> = ids.into_iter().collect();
    for ids in ids.chunks(REVOKED_IDS_MAX) {
        let payload = Payload::BlockIds(v1::BlockIds { ids: ids.to_vec() });
        let revocation = Revocation::command(&describe(ids.len()), "block", payload);
        comparison.differences.revocations.push(revocation);
    }
    Ok(())
}

async fn revoked_there(comparison: &mut Comparison<'_>) -> Result<BTreeSet<Bytes>, Error> {
    let old = comparison.old;
    if let Some(ids) = old.all_revoked().await? {
        return Ok(ids);
    }
    comparison
        .differences
        .note("the other cluster's build cannot list its revoked keys; upgrade it, or register no old .pub file here");
    let ids = ids_in_policies(old).await?;
    Ok(revoked(old, ids.into_iter().collect()).await?.unwrap_or_default())
}
