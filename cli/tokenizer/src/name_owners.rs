//! Decides whether a name in a person's record is their own. Only that makes it safe to show their free text.

use crate::proposal::{is_word_for_related_person, precedes_person};
use crate::rules::normalize;

/// The words for the things and the other people that have names in a record.
const OTHER_OWNERS: [&str; 22] = [
    "drug",
    "medication",
    "product",
    "item",
    "test",
    "procedure",
    "diagnosis",
    "plan",
    "insurer",
    "payer",
    "company",
    "hospital",
    "clinic",
    "facility",
    "organization",
    "provider",
    "practitioner",
    "surgeon",
    "kin",
    "nextofkin",
    "emergencycontact",
    "file",
];
/// The ends of the names of objects that only group a person's own fields.
const GROUPS: [&str; 12] = [
    "name",
    "names",
    "demographics",
    "profile",
    "personal",
    "identity",
    "attributes",
    "properties",
    "fields",
    "data",
    "details",
    "info",
];

fn is_other_owner(word: &str) -> bool {
    OTHER_OWNERS.contains(&word.trim_end_matches('s'))
        || OTHER_OWNERS.contains(&word)
        || is_word_for_related_person(word)
}

/// Returns whether a field such as `doctor_name` says that it has another name than that of its record's person.
pub(crate) fn is_name_of_other(field: &str) -> bool {
    let field = normalize(field);
    let owner = field.strip_suffix("name").unwrap_or_default();
    let mut parts = ["first", "last", "full", "given", "family", "display"].into_iter();
    is_other_owner(parts.find_map(|part| owner.strip_suffix(part)).unwrap_or(owner))
}

/// Returns whether an object under `parent`, inside a person's record, may have somebody else's name under the rule for `field`.
pub(crate) fn is_nested_name_of_other(parent: &str, field: &str) -> bool {
    let parent = normalize(parent);
    let is_group = parent.is_empty() || precedes_person(&parent) || GROUPS.iter().any(|end| parent.ends_with(end));
    is_other_owner(&parent) || field.eq_ignore_ascii_case("name") && !is_group
}
