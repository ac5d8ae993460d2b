//! Reads the heading of a column that is the path of a nested field, such as `ward.name` or `subject.reference`.

use crate::dates::Shift;
use crate::envelopes::{has_subjects, has_things, is_named_thing, is_type_of_other_range, is_wrapper};
use crate::field_names::{
    has_own_ids, is_foreign_key, is_role_of_subject, is_subject_of_record, is_word_for_patient, is_word_for_relative,
    precedes_person,
};
use crate::field_words::field_words;
use crate::groups::is_record_of_staff_or_institution;
use crate::keys::KeyVersion;
use crate::name_owners::{is_name_of_other, is_nested_name_of_other, is_unknown_parent};
use crate::rules::{Kind, Rule, normalize};

/// Returns the name before the last dot of `column`.
fn parent_of(column: &str) -> Option<&str> {
    let mut parents = column.trim().rsplit('.').skip(1);
    parents.find(|parent| parent.contains(char::is_alphabetic))
}

/// Returns the `patient_id` of `patient_id.value`, and the `relationships.patient` of `relationships.patient.data.id`.
pub(crate) fn without_wrapper(column: &str) -> &str {
    const WRAPPERS: [&str; 4] = [".data.id", ".reference", ".value", ".$oid"];
    WRAPPERS
        .iter()
        .find_map(|wrapper| column.strip_suffix(wrapper))
        .or_else(|| column.strip_suffix(".id").filter(|key| is_foreign_key(key)))
        .unwrap_or(column)
}

/// Returns whether an id is like `visit.id` or `doctor.id`, and so is from another range than the people's.
pub(crate) fn is_id_of_other_range(column: &str) -> bool {
    parent_of(column)
        .is_some_and(|parent| has_things(parent) || is_named_thing(parent) || is_type_of_other_range(parent))
}

/// Returns whether an id is like `user.id` or `member.id`. In a person's own row, that may be somebody else's.
pub(crate) fn is_id_of_role(column: &str) -> bool {
    parent_of(column).is_some_and(|parent| precedes_person(parent) && !is_word_for_patient(parent))
}

/// Returns whether that role is a user or a contact, whose ids are not the people's.
pub(crate) fn is_id_of_user(column: &str) -> bool {
    parent_of(column).is_some_and(has_own_ids)
}

/// Returns whether an id is like `participant.id`, and so may say whom its row is about.
pub(crate) fn is_id_of_subject(column: &str) -> bool {
    parent_of(column).is_some_and(|role| is_role_of_subject(role) && !has_own_ids(role) && !precedes_person(role))
}

/// Returns whether an id is like `spouse.id` or `children.0.id`.
pub(crate) fn is_id_of_relative(column: &str) -> bool {
    parent_of(column).is_some_and(is_word_for_relative)
}

/// Returns whether a column has one id of a list of people, as `patients[0].id`, `MEMBERS.0.ID`, `patient_ids.0`,
/// `patient2_id` and `patients[0]` do.
pub(crate) fn is_id_of_listed_person(column: &str) -> bool {
    const POSITION: &str = "0";
    if !column.bytes().any(|byte| byte.is_ascii_digit()) {
        return false;
    }
    if has_position_after_patient(column) {
        return true;
    }
    let mut words = field_words(&column.replace(|sign: char| sign.is_ascii_digit(), " 0 "));
    words.dedup();
    words.retain(|word| !is_wrapper(word));
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let is_path = column.contains(['.', '/', '[']);
    let (parents, noun) = match *words {
        [ref parents @ .., noun, POSITION, "id" | "ids"] | [ref parents @ .., noun, "ids", POSITION] => (parents, noun),
        // In `patient_id2`, the digit is no position.
        [ref parents @ .., noun, "id", POSITION]
            if !column.trim_end_matches(char::is_numeric).ends_with(['d', 'D']) =>
        {
            (parents, noun)
        }
        [ref parents @ .., noun, POSITION] if column.ends_with(']') && noun.ends_with('s') => (parents, noun),
        // In `hl7_patient_id`, it is none either.
        [.., POSITION, "patient", "id"] => {
            return column
                .split(|sign: char| !sign.is_alphanumeric())
                .any(|word| word.parse::<u32>().is_ok());
        }
        _ => return false,
    };
    let singular = noun.trim_end_matches('s');
    // The members of a `care_team` are not among the people, and `parent1_id` is more often a key into another table.
    singular == "patient" || parents.is_empty() && (is_subject_of_record(singular) || is_path && has_subjects(noun))
}

/// Returns whether a column ends with a patient's id, and has a position anywhere after the first such word.
fn has_position_after_patient(column: &str) -> bool {
    let (_, rest) = column.split_once("atient").unwrap_or_default();
    if !rest.contains(char::is_numeric)
        || rest.trim_end_matches(char::is_numeric).ends_with(['d', 'D']) && rest.ends_with(char::is_numeric)
    {
        return false;
    }
    let words = field_words(&column.replace(char::is_numeric, " "));
    matches!(&*words, [.., noun, last] if (last == "id" || last == "ids") && ["patient", "patients"].contains(&&**noun))
}

/// Returns whether a column with this `rule` has a date of a doctor's or an institution's record, whose id is among the
/// `columns`. Many patients' rows have a copy of that, so its stand-in would reveal their shifts.
pub(crate) fn has_shared_date(column: &str, rule: &Rule, columns: &[String]) -> bool {
    let is_shared = |(end, _): (usize, &str)| {
        let (parent, prefix) = (column[..end].rsplit('.').next().unwrap_or_default(), &column[..=end]);
        let fields = columns
            .iter()
            .filter_map(|other| other.strip_prefix(prefix).or(is_foreign_key(other).then_some(other)));
        is_record_of_staff_or_institution(parent, fields)
    };
    rule.kind == Kind::Date(Shift::Earlier)
        && !rule.field.contains('.')
        && normalize(&rule.field) != normalize(column)
        && column.match_indices('.').any(is_shared)
}

/// Returns whether a column with the `rule` for a name may have another one than that of its row's person.
pub(crate) fn has_name_of_other(column: &str, rule: &Rule, version: KeyVersion) -> bool {
    parent_of(column).is_some_and(|parent| {
        let is_rule_for_any_parent = !rule.field.contains('.')
            && column
                .to_lowercase()
                .ends_with(&format!(".{}", rule.field.to_lowercase()));
        is_name_of_other(column)
            || is_rule_for_any_parent
                && (is_nested_name_of_other(parent, &rule.field)
                    || version == KeyVersion::Two && is_unknown_parent(parent))
    })
}
