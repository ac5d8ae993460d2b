//! Recognizes the members of a person's record that lead to other people's visits.

use crate::envelopes::{NAME_BYTES_MAX, has_things, is_named_thing, is_type_of_other_range, is_wrapper};
use crate::field_names::{has_only_staff, is_shared_by_people, is_word_for_any_record, is_word_for_relative};
use crate::field_words::field_words;
use crate::name_owners::is_actor;
use crate::person_fields::is_named_id;
use crate::rules::normalize;

/// Returns whether an object of this `name` is a ward, a household or the like, which several people have in common.
pub(crate) fn is_group(name: &str) -> bool {
    const GROUPS: &str = "cohort families family group household studies study trial";
    let is_listed = |word: &str| {
        GROUPS
            .split(' ')
            .any(|other| other == word || word.strip_suffix('s') == Some(other))
    };
    // The results of a test, and the orders in an `order_group`, are that person's.
    name.len() <= NAME_BYTES_MAX
        && !is_named_thing(name)
        && !matches!(&*field_words(name), [first, _, ..] if has_things(first) && first != "study")
        && field_words(name).last().is_some_and(|word| {
            is_listed(word) || is_shared_by_people(word.strip_suffix('s').unwrap_or(word)) && !is_named_thing(word)
        })
}

/// Returns whether an object of this `name`, which has an id of its own inside a record, may be another person. No list has
/// all words for those, so only the usual parts of a record are exempt.
pub(crate) fn may_be_other_person(name: &str) -> bool {
    const PARTS: &str = "account case cases chart clinical course courses cycle cycles ehr enrollment group health history \
                         hospitalization insurance medical plan plans pregnancies pregnancy profile record registration \
                         summary therapy timeline";
    /// These say nothing, as in `mother_details`.
    const FILLERS: [&str; 4] = ["care", "data", "details", "info"];
    let is_part = || {
        let words = field_words(name);
        let last_word = words.iter().rfind(|word| !FILLERS.contains(&word.as_str()));
        !words
            .iter()
            .any(|word| is_word_for_relative(word) || ["index", "linked", "related"].contains(&&**word))
            && last_word.is_none_or(|word| PARTS.split(' ').any(|other| other == word) || has_things(word))
    };
    !(name.is_empty() || is_wrapper(name) || has_things(name) || is_named_thing(name) || is_word_for_any_record(name))
        && (name.len() > NAME_BYTES_MAX || !name.contains(char::is_numeric) && !is_part())
}

/// Returns whether a member is like `donor` or `patientByMotherId`, even if it has no id. A `family_history` is the patient's.
pub(crate) fn is_other_person(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && !name.is_empty()
        && !field_words(name)
            .last()
            .is_some_and(|word| word == "history" || word == "health" || has_things(word))
        && field_words(name).iter().any(|word| {
            is_word_for_relative(word)
                || [
                    "donor",
                    "duplicate",
                    "duplicates",
                    "merged",
                    "recipient",
                    "roommate",
                    "roommates",
                    "twin",
                ]
                .contains(&word.as_str())
        })
}

/// Returns whether an object is like `doctor`, `created_by` or `hospital`, and has its own id among its `fields`.
pub(crate) fn is_record_of_staff_or_institution<'f>(name: &str, mut fields: impl Iterator<Item = &'f str>) -> bool {
    let is_own_id = |field: &str| {
        is_named_id(field)
            || field.len() > name.len()
                && normalize(field).strip_suffix("id") == Some(normalize(name).trim_end_matches('s'))
    };
    name.len() <= NAME_BYTES_MAX
        && (has_only_staff(name) || is_actor(name) || is_type_of_other_range(name))
        && fields.any(is_own_id)
}

/// Returns whether a member is certainly a doctor, a ward, a relative or the like, and no part of its person's record.
pub(crate) fn is_known_other(name: &str) -> bool {
    has_only_staff(name) || is_group(name) || is_other_person(name)
}

/// Returns whether a member is like `similar_cases`.
pub(crate) fn has_similar_cases(name: &str) -> bool {
    ["similar", "comparable"].iter().any(|word| name.starts_with(word))
}
