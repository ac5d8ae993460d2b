//! Finds the operators who would have more access in this cluster than in the other. Imports never change operators, so
//! the same name can stand for another key, another id or another person.

use std::collections::BTreeSet;

use bytes::Bytes;
use symbolon_cli_common::failure::Error;
use symbolon_client::v1::PolicySource;
use symbolon_wire::operators::Operators;

use crate::comparison::Comparison;
use crate::permits::{permits_in, restrictions_in};

/// Adds the conflicts about this cluster's `operators`. `revoked_keys` has the fingerprints that the other has revoked.
pub(super) async fn compare(
    comparison: &mut Comparison<'_>,
    operators: &Operators,
    revoked_keys: &BTreeSet<Bytes>,
) -> Result<(), Error> {
    let (old, new) = (comparison.old, comparison.new);
    let mut removed_names = old.removed_operators().await?;
    removed_names.retain(|name| !comparison.is_accepted(name));
    for operator in &operators.list {
        let name = &operator.name;
        if revoked_keys.contains(&operator.key.fingerprint()[..]) {
            comparison.differences.permission_conflict(format!(
                "the other cluster has revoked the key of the operator {name}: symbolon operator replace, or operator remove"
            ));
        } else if removed_names.contains(name) {
            comparison.differences.permission_conflict(format!(
                "the other cluster has removed the operator {name}; if they are to stay, add --accept {name} each time; \
                 otherwise: symbolon operator remove {name}"
            ));
        }
    }
    let (theirs, ours) = (old.policies().await?.sources, new.policies().await?.sources);
    // A cluster never gives out the name of an operator whom it has removed itself.
    for name in &removed_names - &new.removed_operators().await? {
        let (permits, own_permits) = (
            policies_naming(&theirs, permits_in, &name),
            policies_naming(&ours, permits_in, &name),
        );
        let conflict = format!(
            "the other cluster has permits for the removed operator {name}. Anybody who is added here under that name \
             would get them; remove them there, or add --accept {name} each time"
        );
        if comparison.may_add && !permits.is_subset(&own_permits) {
            comparison.differences.permission_conflict(conflict);
        } else if !permits.is_disjoint(&own_permits) {
            // They are here already, so holding back other changes would protect nothing.
            comparison.differences.conflict(conflict);
        }
    }
    report_changed_ids(comparison, [&old.operators().await?, operators], [&theirs, &ours]);
    Ok(())
}

/// Reports the operators whom the other cluster's policies restrict by an id that they do not have here.
fn report_changed_ids(
    comparison: &mut Comparison<'_>,
    [originals, operators]: [&Operators; 2],
    [theirs, ours]: [&[PolicySource]; 2],
) {
    for original in &originals.list {
        let (name, original_id) = (&original.name, hex::encode(original.id.bytes()));
        let limits = policies_naming(theirs, restrictions_and_exceptions_in, &original_id);
        if limits.is_empty() || comparison.is_accepted(name) || operators.list.iter().any(|own| own.id == original.id) {
            continue;
        }
        let Some(own) = operators.list.iter().find(|own| own.name == *name) else {
            comparison.differences.note(format!(
                "a policy restricts the operator {name} by id, so add them here only with the identity that they have there"
            ));
            continue;
        };
        let id = hex::encode(own.id.bytes());
        let repeated = &policies_naming(theirs, restrictions_in, &id) | &policies_naming(ours, restrictions_in, &id);
        if !limits
            .iter()
            .all(|policy| policy.contains(&id) || repeated.contains(&policy.replace(&original_id, &id)))
        {
            comparison.differences.permission_conflict(format!(
                "a policy restricts the operator {name} by the id {original_id}, but here they have {id}; name both ids in \
                 the other cluster's policy, or add --accept {name} each time"
            ));
        }
    }
}

/// Returns the restrictions of a policy file, and its permits that make an exception.
fn restrictions_and_exceptions_in(text: &str) -> BTreeSet<String> {
    let has_exception = |permit: &String| permit.contains("unless{") || permit.contains('!');
    permits_in(text)
        .into_iter()
        .filter(has_exception)
        .chain(restrictions_in(text))
        .collect()
}

/// Returns the policies that `select` takes from `files`, as far as they have the string `name`.
fn policies_naming(files: &[PolicySource], select: fn(&str) -> BTreeSet<String>, name: &str) -> BTreeSet<String> {
    let quoted = format!("\"{name}\"");
    files
        .iter()
        .flat_map(|file| select(&file.text))
        .filter(|policy| policy.contains(&quoted))
        .collect()
}
