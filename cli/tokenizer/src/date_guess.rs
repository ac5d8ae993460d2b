//! Guesses the format of the dates in a sample's field.

use crate::dates::is_date;
use crate::proposal::Guess;

/// The date formats that a sample may need. Those of one group can be confused.
const FORMATS: [&[&str]; 5] = [
    &["MM/DD/YYYY", "DD/MM/YYYY", "YY/MM/DD"],
    &["MM-DD-YYYY", "DD-MM-YYYY", "YY-MM-DD"],
    &["DD.MM.YY", "YY.MM.DD"],
    &["DD-MMM-YY"],
    &["YYYYMMDD"],
];

/// Returns `kind` with the format of `values`, if most of them are dates. `name` is the field's, normalized.
pub(crate) fn guess_date(kind: &str, name: &str, values: &[String]) -> Option<Guess> {
    let count = |is_match: &dyn Fn(&str) -> bool| values.iter().filter(|value| is_match(value)).count();
    let is_majority = |count: usize| 2 * count > values.len();
    // Parsing is slow, and a survey has hundreds of columns with short answers.
    if !is_majority(count(&|value| {
        value.len() >= "2026".len() && value.contains(char::is_numeric)
    })) {
        return None;
    }
    let names_time = kind == "birthday" || names_time(name);
    // HL7 version 2 writes 202603011230.
    let begins_with_date = |value: &str| {
        let day = value
            .get(..8)
            .filter(|day| day.starts_with("19") || day.starts_with("20"));
        day.is_some_and(|day| is_date(day, Some("YYYYMMDD")))
    };
    for (format, digit_counts) in [("unix", 9..=10), ("unix-ms", 12..=13)] {
        let is_unix_time = |value: &str| digit_counts.contains(&value.len()) && value.parse::<i64>().is_ok();
        if names_time && is_majority(count(&is_unix_time)) {
            return (!is_majority(count(&begins_with_date))).then(|| Guess::Kind(format!("{kind} {format}")));
        }
    }
    let unambiguous_count = count(&|value| is_date(value, None));
    for formats in FORMATS.iter().filter(|formats| names_time || **formats != ["YYYYMMDD"]) {
        let counts: Vec<usize> = formats
            .iter()
            .map(|format| count(&|value| is_date(value, Some(format))))
            .collect();
        let highest = counts.iter().max().copied().unwrap_or_default();
        if is_majority(highest) && highest > unambiguous_count {
            let best = formats.iter().zip(counts).filter(|(_, count)| *count == highest);
            let kinds: Vec<String> = best.map(|(format, _)| format!("{kind} {format}")).collect();
            return Some(if let [kind] = &*kinds {
                Guess::Kind(kind.clone())
            } else {
                Guess::Ambiguous(kinds)
            });
        }
    }
    is_majority(unambiguous_count).then(|| Guess::Kind(kind.to_owned()))
}

/// Returns whether a field of this name can have a time as a bare number.
fn names_time(name: &str) -> bool {
    let name = name.replace("candidate", "").replace("mandate", "");
    ["date", "time", "created", "updated"]
        .iter()
        .any(|word| name.contains(word))
        && !name.ends_with("by")
}
