//! Finds the operators who would have more access in this cluster than in the other. Imports never change operators, so
//! the same name can stand for another key, another id or another person.

use std::collections::BTreeSet;

use bytes::Bytes;
use symbolon_cli_common::failure::Error;
use symbolon_client::v1::PolicySource;
use symbolon_wire::operators::Operators;
use symbolon_wire::roster::Operator;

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
        let (permits, own_permits) = (permits_naming(&theirs, &name), permits_naming(&ours, &name));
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
    report_changed_identities(comparison, [&old.operators().await?, operators], [&theirs, &ours]);
    Ok(())
}

/// Returns each way in which a policy can refer to `operator`, with its text.
fn identifiers(operator: &Operator) -> [(&'static str, String); 3] {
    [
        ("id", hex::encode(operator.id.bytes())),
        ("key", hex::encode(operator.key.fingerprint())),
        ("name", operator.name.clone()),
    ]
}

/// Reports the operators whom the other cluster's policies restrict by an id, key or name that they do not have here.
fn report_changed_identities(
    comparison: &mut Comparison<'_>,
    [originals, operators]: [&Operators; 2],
    [theirs, ours]: [&[PolicySource]; 2],
) {
    let limits_of = |identifier: &str| policies_matching(theirs, restrictions_and_exceptions_in, identifier);
    for original in &originals.list {
        let (name, original_identifiers) = (&original.name, identifiers(original));
        if comparison.is_accepted(name) {
            continue;
        }
        let mut counterparts: Vec<_> = operators.list.iter().map(identifiers).collect();
        counterparts.retain(|own| own.iter().any(|identifier| original_identifiers.contains(identifier)));
        if counterparts.is_empty()
            && original_identifiers
                .iter()
                .any(|(_, text)| limits_of(text).iter().any(|policy| singles_out(policy, text)))
        {
            comparison.differences.note(format!(
                "a policy restricts the operator {name}, so add them here only with the identity that they have there"
            ));
        }
        for ((kind, before), (_, now)) in counterparts.iter().flat_map(|own| original_identifiers.iter().zip(own)) {
            let repeated =
                &policies_matching(theirs, restrictions_in, now) | &policies_matching(ours, restrictions_in, now);
            let still_applies = |policy: &String| {
                mentions(policy, now).next().is_some() || repeated.contains(&policy.replace(before, now))
            };
            if !limits_of(before).iter().all(still_applies) {
                comparison.differences.permission_conflict(format!(
                    "a policy restricts or exempts the operator {name} by the {kind} {before}, but here they have {now}; name both in \
                     the other cluster's policy, or add --accept {name} each time"
                ));
            }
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

/// Returns the policies that `select` takes from `files`, as far as they can apply by `identifier`.
fn policies_matching(
    files: &[PolicySource],
    select: fn(&str) -> BTreeSet<String>,
    identifier: &str,
) -> BTreeSet<String> {
    files
        .iter()
        .flat_map(|file| select(&file.text))
        .filter(|policy| mentions(policy, identifier).next().is_some())
        .collect()
}

/// Returns the permits that single out `name`. A wider pattern is meant for newcomers too.
fn permits_naming(files: &[PolicySource], name: &str) -> BTreeSet<String> {
    let mut permits = policies_matching(files, permits_in, name);
    permits.retain(|permit| singles_out(permit, name));
    permits
}

fn singles_out(policy: &str, identifier: &str) -> bool {
    let last_part = identifier.rsplit('/').next();
    mentions(policy, identifier).any(|text| text.split(['*', '/']).rfind(|part| !part.is_empty()) == last_part)
}

/// Returns the strings and patterns in `policy`, which has no spacing, that match a principal's `identifier`.
fn mentions<'a>(policy: &'a str, identifier: &'a str) -> impl Iterator<Item = &'a str> {
    let attributes: &[&str] = if identifier.contains('/') {
        &["namelike\""]
    } else {
        &["idlike\"", "clientKeylike\""]
    };
    let patterns = attributes
        .iter()
        .flat_map(|start| policy.split(start).skip(1))
        .filter_map(|rest| rest.split('"').next());
    let exact = policy.contains(&format!("\"{identifier}\"")).then_some(identifier);
    patterns.filter(|pattern| is_like(identifier, pattern)).chain(exact)
}

/// Evaluates Cedar's `like` for a pattern without escapes.
fn is_like(text: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(first), Some(last)) = (parts.next(), parts.next_back()) else {
        return text == pattern;
    };
    let middle = text.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    middle
        .and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_names_an_operator_only_if_it_singles_them_out() {
        for (pattern, is_named) in [
            ("*/operator/sre", true),
            ("*sre*", true),
            ("spiffe://*/sre", true),
            ("*/operator/*", false),
            ("*/agent/sre", false),
            ("*/sre/*", false),
            ("spiffe://acme/operator/*/sre", false),
            ("*", false),
        ] {
            let text = format!("permit(principal, action, resource) when {{ principal.name like \"{pattern}\" }};");
            let permit = permits_in(&text).pop_first().unwrap();
            assert_eq!(
                singles_out(&permit, "spiffe://acme/operator/sre"),
                is_named,
                "{pattern}"
            );
        }
    }
}
