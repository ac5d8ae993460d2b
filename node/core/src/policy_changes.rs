//! Describes, for an audit entry, how a set of policies differs from the previous one.

use symbolon_policy::PolicySet;
use symbolon_wire::v1::PolicySource;

/// Returns a summary that names the policy files that were added, changed and removed between `before` and `after`.
pub(crate) fn describe(before: &PolicySet, after: &[PolicySource]) -> String {
    let (mut added, mut changed) = (Vec::new(), Vec::new());
    for PolicySource { name, text } in after {
        match before.has_source(name, text) {
            None => added.push(name.as_str()),
            Some(false) => changed.push(name.as_str()),
            Some(true) => {}
        }
    }
    let is_removed = |name: &&str| after.iter().all(|source| source.name != *name);
    let removed = before.source_names().filter(is_removed).collect();
    let parts = [("added", added), ("changed", changed), ("removed", removed)];
    let parts = parts.iter().filter(|(_, names)| !names.is_empty());
    let parts: Vec<String> = parts
        .map(|(verb, names)| format!("{verb} {}", names.join(", ")))
        .collect();
    match parts.is_empty() {
        true => "no file differs".to_owned(),
        false => parts.join("; "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_policy::Source;

    #[test]
    fn only_the_files_that_differ_are_named() {
        let before = ["edited", "gone", "same"].map(|name| Source {
            name: name.into(),
            text: "// before".into(),
        });
        let after = [("edited", "// after"), ("new", ""), ("same", "// before")].map(|(name, text)| PolicySource {
            name: name.into(),
            text: text.into(),
        });
        let before = PolicySet::compile(&before).unwrap();
        assert_eq!(describe(&before, &after), "added new; changed edited; removed gone");
    }
}
