//! Guesses the format of the dates in a sample's field.

use crate::dates::is_date;
use crate::field_words::field_words;
use crate::proposal::Guess;

/// The date formats that a sample may need. Those of one group can be confused.
const FORMATS: [&[&str]; 6] = [
    &["MM/DD/YYYY", "DD/MM/YYYY", "YY/MM/DD"],
    &["MM-DD-YYYY", "DD-MM-YYYY", "YY-MM-DD"],
    &["DD.MM.YY", "YY.MM.DD"],
    &["DD-MMM-YY"],
    &["DDMMMYYYY"],
    &["YYYYMMDD"],
];

/// The share of the best format's dates that makes another one a rival. A few mistyped dates must not decide between them.
const NEAR_TIE_PERCENT: usize = 95;

/// Returns `kind` with the format of `values`, if most of them are dates. `name` is the field's.
pub(crate) fn guess_date(kind: &str, name: &str, values: &[String]) -> Option<Guess> {
    let count = |is_match: &dyn Fn(&str) -> bool| values.iter().filter(|value| is_match(value)).count();
    let is_majority = |count: usize| 2 * count > values.len();
    // Parsing is slow, and a survey has hundreds of columns with short answers.
    if !is_majority(count(&|value| {
        value.len() >= "2026".len() && value.contains(char::is_numeric)
    })) {
        return None;
    }
    // Whoever knows the version could tell from its stand-in how far a person's dates are moved.
    if field_words(name).last().is_some_and(|word| word == "version") {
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
        let is_unix_time = |value: &str| {
            // A `time` with nine digits is more likely a duration than a day before 2001.
            let is_duration =
                value.len() == *digit_counts.start() && kind == "date" && name.to_lowercase().ends_with("time");
            // A measured `time` can be round, and one such as 2603011230 would be after 2049.
            let is_implausible = name.to_lowercase().ends_with("time")
                && value.len() == *digit_counts.end()
                && (value >= "25" || format == "unix" && value.ends_with("000000"));
            digit_counts.contains(&value.len()) && value.parse::<i64>().is_ok() && !is_duration && !is_implausible
        };
        if names_time && is_majority(count(&is_unix_time)) && !is_majority(count(&begins_with_date)) {
            return Some(Guess::Kind(format!("{kind} {format}")));
        }
    }
    let unambiguous_count = count(&|value| is_date(value, None));
    // A version such as 4.2.10 and a code such as 07.10.00 fit a format too.
    let may_be_code = [
        "version",
        "firmware",
        "software",
        "revision",
        "code",
        "diagnosis",
        "icd",
    ]
    .iter()
    .any(|word| name.to_lowercase().contains(word));
    // The doses 14-8-10 fit a format too. Programs that write dates with hyphens pad them.
    let may_be_doses = count(&|value| value.len() < "01-01-26".len() && value.matches('-').count() == 2) > 0;
    // So does 8/6/10, which only the field's name tells from a date.
    let names_doses = field_words(name)
        .iter()
        .any(|word| ["dosage", "dose", "doses", "insulin", "iu", "mg", "units"].contains(&&**word));
    let is_doubtful = |formats: &[&str]| {
        formats == ["YYYYMMDD"]
            || names_doses && count(&|value| value.len() > "01/01/26".len()) == 0
            || may_be_code && formats.contains(&"DD.MM.YY")
            || may_be_doses && formats.contains(&"YY-MM-DD")
    };
    for formats in FORMATS.iter().filter(|formats| names_time || !is_doubtful(formats)) {
        let counts: Vec<usize> = formats
            .iter()
            .map(|format| count(&|value| is_date(value, Some(format))))
            .collect();
        let highest = counts.iter().max().copied().unwrap_or_default();
        if is_majority(highest) && highest > unambiguous_count {
            let best = formats
                .iter()
                .zip(counts)
                .filter(|(_, count)| 100 * count >= NEAR_TIE_PERCENT * highest);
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
    const FILLERS: &str = "at on ts utc ms unix epoch key";
    const OTHER_WORDS: &str = "candidate mandate lifetime runtime uptime downtime overtime";
    const DURATION_WORDS: &str =
        "total elapsed duration wait waiting avg average mean cpu response processing execution load";
    let has = |words: &str, word: &str| words.split(' ').any(|other| other == word);
    let words = field_words(name);
    let last_word = words
        .iter()
        .rfind(|word| !has(FILLERS, word))
        .map_or("", String::as_str);
    let stem = last_word.strip_suffix("at").unwrap_or(last_word);
    let ends_with_time = ["date", "time", "timestamp", "created", "updated"]
        .iter()
        .any(|end| stem.ends_with(end));
    let is_duration = words.iter().any(|word| has(DURATION_WORDS, word));
    ends_with_time && !has(OTHER_WORDS, stem) && !is_duration
        || words.first().is_some_and(|word| word.starts_with("date"))
}
