//! Tells from the name of a column what it refers to.

use symbolon_tokenizer::field_names::is_shared_by_people;
use symbolon_tokenizer::field_words;

use super::sql_rows::has_things;

/// The last words in the names of keys. Epic calls the number of a visit its CSN.
const KEY_ENDINGS: [&str; 7] = ["csn", "id", "key", "no", "num", "number", "uuid"];

/// Returns the `visit` of `visit_id`, `VisitNo` or `visitid`, if `column` is named like a key.
pub(super) fn stem_of_key(column: &str) -> Option<String> {
    let words = field_words(column);
    let (last, stem) = words.split_last()?;
    match KEY_ENDINGS.contains(&&**last) {
        true => Some(stem.join("_")),
        false => words
            .join("_")
            .strip_suffix("id")
            .filter(|stem| has_things(stem))
            .map(str::to_owned),
    }
}

/// Returns whether `name`, or the key that it is, is called after `table`, as `visit_id` and `visit_details` are after `visits`.
pub(super) fn is_named_after(name: &str, table: &str) -> bool {
    let singular = table.trim_end_matches('s');
    !singular.is_empty()
        && name
            .get(..singular.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(singular))
}

/// Returns whether `column` is like `doctor_id`, `room_no` or `created_by`, which the rows of many people have in common.
pub(super) fn refers_to_staff_or_place(column: &str) -> bool {
    column.to_ascii_lowercase().ends_with("_by")
        || stem_of_key(column).is_some_and(|stem| is_shared_by_people(&stem) && !has_things(&stem))
}
