//! Recognizes single permits and forbids in policy files, because operators move them between files.

use std::collections::BTreeSet;

use crate::agents::SAME_RENEWAL_MS;

/// Returns what follows `start` in each policy of a file that has it, without comments and spacing. The result only serves to
/// recognize copies, so it need not be valid Cedar.
fn policies_in(text: &str, start: &str) -> BTreeSet<String> {
    let (mut policies, mut statement) = (BTreeSet::new(), String::new());
    let mut is_in_string = false;
    for line in text.lines() {
        let mut characters = line.chars().peekable();
        while let Some(character) = characters.next() {
            is_in_string ^= character == '"';
            match character {
                '\\' => statement.extend(characters.next()),
                _ if is_in_string => statement.push(character),
                '/' if characters.peek() == Some(&'/') => break,
                ';' => {
                    policies.extend(statement.split_once(start).map(|(_, rest)| rest.to_owned()));
                    statement.clear();
                }
                _ if character.is_whitespace() => {}
                _ => statement.push(character),
            }
        }
    }
    policies
}

/// Returns what follows `forbid(principal` in each forbid of a policy file, without comments and spacing.
pub fn forbids_in(text: &str) -> BTreeSet<String> {
    policies_in(text, "forbid(principal")
}

/// Returns the forbids of a policy file, and its policies that add risk or raise alerts.
pub(super) fn restrictions_in(text: &str) -> BTreeSet<String> {
    ["@points", "@alert"]
        .into_iter()
        .flat_map(|annotation| policies_in(text, annotation))
        .chain(forbids_in(text))
        .collect()
}

pub(super) fn permits_in(text: &str) -> BTreeSet<String> {
    let mut permits = policies_in(text, "permit(principal");
    // The same `symbolon allow` gives another expiry in each cluster.
    let undated: Vec<String> = permits.iter().filter_map(|permit| without_expiry(permit)).collect();
    permits.extend(undated);
    permits
}

fn without_expiry(permit: &str) -> Option<String> {
    let (start, rest) = permit.split_once("context.logTime<")?;
    Some(
        [
            start,
            rest.trim_start_matches(|character: char| character.is_ascii_digit()),
        ]
        .concat(),
    )
}

/// Returns whether the same `symbolon allow` has written both files, so that they differ only a little in their expiry.
pub(super) fn is_same_grant(first: &str, second: &str) -> bool {
    let expiry = |line: &str| {
        line.trim()
            .strip_prefix("context.logTime < ")?
            .split_once(" //")?
            .0
            .parse::<u64>()
            .ok()
    };
    let is_same_line = |(number, (first, second)): (usize, (&str, &str))| match expiry(first).zip(expiry(second)) {
        Some((first_ms, second_ms)) => first_ms.abs_diff(second_ms) < SAME_RENEWAL_MS,
        // The second line is a comment with the expiry.
        None => first == second || number == 1 && first.starts_with("//") && second.starts_with("//"),
    };
    first.starts_with("// Made by: symbolon allow ")
        && first.lines().count() == second.lines().count()
        && first.lines().zip(second.lines()).enumerate().all(is_same_line)
}

/// One policy, in a form that is the same for all its copies.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule {
    /// Whether it grants access. Otherwise it is a forbid, adds risk or raises an alert.
    pub(super) is_permit: bool,
    text: String,
}

pub(super) fn rules_in(text: &str) -> BTreeSet<Rule> {
    let permits = permits_in(text).into_iter().map(|text| Rule { is_permit: true, text });
    let restrictions = restrictions_in(text)
        .into_iter()
        .map(|text| Rule { is_permit: false, text });
    permits.chain(restrictions).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERMIT: &str = r#"permit(principal == Agent::"spiffe://a/b;", action, resource);"#;

    #[test]
    fn a_permit_with_another_expiry_is_a_copy() {
        let [first, second] = [1_000, 1_001]
            .map(|time| format!("permit(principal, action, resource) when {{ context.logTime < {time} }};"));
        assert!(!rules_in(&first).is_disjoint(&rules_in(&second)));
    }

    #[test]
    fn an_edited_copy_is_recognized_but_a_new_grant_is_none() {
        let edited = format!(
            "// moved; \"\nforbid(principal, action, resource); @id(\"x\") {}",
            PERMIT.replace(' ', "\n")
        );
        assert!(!rules_in(PERMIT).is_disjoint(&rules_in(&edited)));
        assert!(rules_in(PERMIT).is_disjoint(&rules_in(&PERMIT.replace("a/b", "a/c"))));
    }
}
