//! Follows single permits through the versions of a cluster's policies, because operators move them between files.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::v1;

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

/// The permits that a cluster has had.
#[derive(Default)]
pub(super) struct PermitHistory {
    version_count: usize,
    permits: BTreeMap<String, Occurrences>,
}

#[derive(Default)]
struct Occurrences {
    /// The ages of the versions that have the permit. The current version has the age 0.
    ages: BTreeSet<usize>,
    file_names: BTreeSet<String>,
}

impl PermitHistory {
    pub(super) fn add_earlier_version(&mut self, sources: &[v1::PolicySource]) {
        for file in sources {
            for permit in permits_in(&file.text) {
                let occurrences = self.permits.entry(permit).or_default();
                occurrences.ages.insert(self.version_count);
                occurrences.file_names.insert(file.name.clone());
            }
        }
        self.version_count += 1;
    }

    /// Returns whether this cluster has withdrawn `permit`, which `other` has in the file `name`. It does not count if
    /// `other` has withdrawn it too, and has granted it again in a file that had it here, unless this cluster has added it
    /// in its `new_version_count` versions since the two last agreed on that file.
    pub(super) fn has_withdrawn(&self, permit: &str, (other, name): (&Self, &str), new_version_count: u64) -> bool {
        let (Some(ours), Some(theirs)) = (self.permits.get(permit), other.permits.get(permit)) else {
            return false;
        };
        let is_granted_again = theirs.ages.last() >= Some(&theirs.ages.len()) && ours.file_names.contains(name);
        let is_recent = ours
            .ages
            .iter()
            .any(|age| (*age as u64) < new_version_count && !ours.ages.contains(&(age + 1)));
        !ours.ages.contains(&0) && (is_recent || !is_granted_again)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERMIT: &str = r#"permit(principal == Agent::"spiffe://a/b;", action, resource);"#;

    /// Takes the newest text first.
    fn history(texts: &[&str]) -> PermitHistory {
        let mut history = PermitHistory::default();
        for text in texts {
            history.add_earlier_version(&[v1::PolicySource {
                name: String::new(),
                text: (*text).to_owned(),
            }]);
        }
        history
    }

    #[test]
    fn a_permit_with_another_expiry_is_a_copy() {
        let [first, second] = [1_000, 1_001]
            .map(|time| format!("permit(principal, action, resource) when {{ context.logTime < {time} }};"));
        let (withdrawn, other) = (history(&["", &first]), history(&[&second]));
        assert!(
            permits_in(&second)
                .iter()
                .any(|permit| withdrawn.has_withdrawn(permit, (&other, ""), 0))
        );
    }

    #[test]
    fn an_edited_copy_is_recognized_but_a_new_grant_is_none() {
        let edited = format!(
            "// moved; \"\nforbid(principal, action, resource); @id(\"x\") {}",
            PERMIT.replace(' ', "\n")
        );
        let (permit, withdrawn) = (permits_in(PERMIT).pop_first().unwrap(), history(&["", PERMIT]));
        let is_copy = |texts: &[&str], name| withdrawn.has_withdrawn(&permit, (&history(texts), name), 0);
        assert!(is_copy(&[&edited, PERMIT, ""], ""));
        assert!(is_copy(&[PERMIT, "", PERMIT], "renamed"));
        assert!(!is_copy(&[PERMIT, "", PERMIT], ""));
        assert!(!is_copy(&[&PERMIT.replace("a/b", "a/c")], ""));
    }
}
