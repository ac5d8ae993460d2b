//! Collects the dates in a write. A program sees only shifted ones, so any of them may store a false date or select
//! another day's record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::{Captures, Regex};
use symbolon_tokenizer::field_names::is_word_for_person;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{Rules, field_words};

use crate::named_people::{compile, has_things, may_have_statement};

/// The number of bytes before a date in which the name of its column is looked for.
const LABEL_BYTES_MAX: usize = 96;
/// The words that can stand between a column and its date in a condition.
const OPERATOR_WORDS: &str =
    "and between date datetime eq ge gt gte in le like lt lte ne not t timestamp timestamptz to to_date year z";
/// The words at the end of a path that only looks for records.
const SEARCH_WORDS: &str = "aggregate find lookup scroll search";
/// The words that say so only after the name of some records. `/waiting/list` and `/blood/count` can store one.
const AMBIGUOUS_WORDS: &str = "count filter group list";

/// The dates that one request has.
#[derive(Default)]
pub(crate) struct WrittenDates {
    /// Each day, with the field that has it.
    fields_by_day: BTreeMap<String, String>,
    /// The days among them that are in a field that `new_dates` lists.
    accepted_days: BTreeSet<String>,
    /// The first field that is known to get a date although `new_dates` does not list it.
    unlisted_field: Option<String>,
    /// The days in statements and their parameters, which another part of the request may pair with a field.
    unpaired_days: BTreeSet<String>,
    /// The readings of numbers such as `20260301` in other fields. They count only if they were shown.
    possible_days: BTreeSet<String>,
}

/// The place of a text in a request.
pub(crate) struct DatePlace<'a> {
    /// The names of the members around it.
    pub(crate) parents: &'a [String],
    pub(crate) field: &'a str,
    /// Whether that is the field that gets or is compared with the text, and not a statement or its parameter.
    pub(crate) is_paired: bool,
}

impl WrittenDates {
    /// Adds the dates in `text`.
    pub(crate) fn add(&mut self, rules: &Rules, place: &DatePlace<'_>, text: &str) {
        let DatePlace {
            parents,
            field,
            is_paired,
        } = *place;
        // Models write dates with the hyphens and the spaces that prevent a line break, with emphasis or escapes, and in Korean.
        let text = &*symbolon_tokenizer::unescape(text)
            .replace(['\u{2010}', '\u{2011}', '\u{2012}', '\u{2013}'], "-")
            .replace(['\u{a0}', '\u{2009}', '\u{202f}'], " ")
            .replace('년', "年")
            .replace('월', "月")
            .replace('일', "日")
            .replace(['*', '\\'], "");
        // The versions of APIs, of code systems and of models are dates.
        let is_version = || {
            field_words(field)
                .last()
                .is_some_and(|word| word == "version" || word == "model")
        };
        // HL7 appends the time of day.
        let digit_count = text.bytes().take_while(u8::is_ascii_digit).count();
        if digit_count == "YYYYMMDD".len() && text.len() == digit_count || [12, 14].contains(&digit_count) {
            self.possible_days
                .insert(format!("{}-{}-{}", &text[..4], &text[4..6], &text[6..8]));
        }
        for date in rules.dates_in(field, text).into_iter().filter(|_| !is_version()) {
            let label = label_at_end_of(&text[..date.start]).filter(|_| field.is_empty() || may_have_statement(field));
            let name = label.unwrap_or(field);
            if date.is_today
                || parents
                    .iter()
                    .map(String::as_str)
                    .chain([field, name])
                    .any(|name| is_listed(name, rules))
            {
                self.accepted_days.insert(date.day.clone());
            } else if is_paired {
                self.unlisted_field.get_or_insert_with(|| name.to_owned());
            } else {
                self.unpaired_days.insert(date.day.clone());
            }
            self.fields_by_day.entry(date.day).or_insert_with(|| name.to_owned());
        }
    }

    /// Adds a `day` that may be something else, and so counts only if it was shown.
    pub(crate) fn add_possible_day(&mut self, day: String) {
        self.possible_days.insert(day);
    }

    /// Notes a `text` in or below a field for dates that is in no known format, or is only a part of a date.
    pub(crate) fn add_unreadable(&mut self, rules: &Rules, place: &DatePlace<'_>, text: &str) {
        let names = || {
            place
                .parents
                .iter()
                .rev()
                .take(2)
                .map(String::as_str)
                .chain([place.field])
        };
        // Placeholders have these years. A Unix time can begin with the same digits, but is longer.
        let is_placeholder = ["0", "-1", "99991231235959"].contains(&text)
            || ["0000", "0001", "1800", "9999"]
                .iter()
                .any(|year| text.starts_with(year))
                && text.bytes().take_while(u8::is_ascii_digit).count() <= "YYYYMMDD".len();
        let name = place.parents.last().map_or(place.field, String::as_str);
        // In MongoDB, a 1 sorts, selects or removes a field.
        let is_flag = text == "1"
            && !name.contains('(')
            && [name, without_operator(name)]
                .iter()
                .any(|name| rules.have_date_in(name));
        if self.unlisted_field.is_none()
            && !is_flag
            && !name.to_ascii_lowercase().ends_with("zone")
            && text.contains(char::is_numeric)
            && !is_placeholder
            && let Some(field) = names()
                .flat_map(|name| [name, without_operator(name)])
                .find(|name| rules.have_date_in(name))
            && rules.dates_in(field, text).iter().all(|date| !date.is_today)
            && !rules.accept_dates_in(field)
            && !place
                .parents
                .iter()
                .map(String::as_str)
                .chain([place.field])
                .any(|name| is_listed(name, rules))
        {
            self.unlisted_field = Some(field.split('(').next().unwrap_or(field).to_owned());
        }
    }

    /// Notes the numbers in a `statement` that follow a field for dates, as in `day LIKE '2026-03%'`, and the functions
    /// that take a part of such a field.
    pub(crate) fn add_conditions(&mut self, rules: &Rules, statement: &str) {
        static NUMBER: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)\b\d{4}[\w:.+-]*"));
        static PART_OF_DATE: LazyLock<Regex> = LazyLock::new(|| {
            compile(
                r"(?i-u)\b(?:date_?format|date_?part|date_trunc|day|dayofweek|extract|month|quarter|strftime|to_char|week|year)\s*\(((?u:[^)]){0,100})\)|(\w{1,64})::(?:text|varchar)",
            )
        });
        let arguments = PART_OF_DATE
            .captures_iter(statement)
            .filter_map(|parts| parts.get(1).or(parts.get(2)));
        let mut names =
            arguments.flat_map(|text| text.as_str().split(|sign: char| !sign.is_alphanumeric() && sign != '_'));
        if let Some(field) = names.find(|name| rules.have_date_in(name) && !rules.accept_dates_in(name)) {
            self.unlisted_field.get_or_insert_with(|| field.to_owned());
        }
        for number in NUMBER.find_iter(statement) {
            let before = &statement[..number.start()];
            // The end of a date such as 03/15/2026 is no number of its own.
            let field = label_at_end_of(before).filter(|_| !before.ends_with(['/', '.', '-']));
            if let Some(field) = field {
                self.add_unreadable(
                    rules,
                    &DatePlace {
                        parents: &[],
                        field,
                        is_paired: true,
                    },
                    number.as_str(),
                );
            }
        }
    }

    /// Adds the dates in a path such as `/visits/2026-03-01` or `/visits/2026/3/1`.
    pub(crate) fn add_path(&mut self, rules: &Rules, path: &str) {
        static DIVIDED_DATE: LazyLock<Regex> =
            LazyLock::new(|| compile(r"(?-u)/((?:19|20)\d\d)/([01]?\d)/([0-3]?\d)(/|$)"));
        let path = DIVIDED_DATE.replace_all(path, |parts: &Captures<'_>| {
            format!("/{}-{:0>2}-{:0>2}{}", &parts[1], &parts[2], &parts[3], &parts[4])
        });
        for (folder, segment) in path.split('/').zip(path.split('/').skip(1)) {
            // Some APIs begin their paths with the date of their version.
            let may_be_version = ["", "api", "v"].contains(&folder.trim_end_matches(char::is_numeric))
                && !segment.contains(char::is_alphabetic);
            if !may_be_version {
                let place = DatePlace {
                    parents: &[],
                    field: folder,
                    is_paired: true,
                };
                self.add(rules, &place, &symbolon_tokenizer::unescape(segment));
            }
        }
    }

    pub(crate) fn days(&self) -> impl Iterator<Item = &str> {
        self.fields_by_day.keys().chain(&self.possible_days).map(String::as_str)
    }

    /// Returns a field that has a date although `new_dates` does not list it. It is empty if the write does not name it.
    pub(crate) fn unlisted_field(&self) -> Option<&str> {
        let unpaired_day = self.unpaired_days.difference(&self.accepted_days).next();
        let field = self
            .unlisted_field
            .as_ref()
            .or_else(|| self.fields_by_day.get(unpaired_day?));
        field.map(String::as_str)
    }
}

/// Returns the `day` of `day__startswith` and `day_lt`.
fn without_operator(name: &str) -> &str {
    let is_operator = |(_, word): &(&str, &str)| ["after", "before", "eq", "gt", "gte", "lt", "lte"].contains(word);
    name.split_once("__")
        .or(name.rsplit_once('_').filter(is_operator))
        .map_or(name, |(field, _)| field)
}

/// Returns the dates in members such as `year`, `month` and `day`, each with the rest of those names, as the `dob` of `dob_year`.
pub(crate) fn dates_in_parts(members: &[(String, Value)]) -> Vec<(String, String)> {
    const PARTS: [&str; 3] = ["year", "month", "day"];
    let mut parts_by_field: BTreeMap<String, [Option<&Value>; 3]> = BTreeMap::new();
    for (name, value) in members {
        let words = field_words(name);
        let (own_words, others): (Vec<&str>, Vec<&str>) =
            words.iter().map(String::as_str).partition(|word| PARTS.contains(word));
        if let [word] = *own_words {
            let parts = parts_by_field.entry(others.join("_")).or_default();
            for (part, _) in parts.iter_mut().zip(PARTS).filter(|(_, part)| *part == word) {
                *part = Some(value);
            }
        }
    }
    let dates = parts_by_field
        .into_iter()
        .filter_map(|(field, parts)| Some((field, date_of(parts)?)));
    dates.collect()
}

/// Returns the date of a list such as `[2026, 3, 1]`, as Jackson writes it. A time of day can follow.
pub(crate) fn date_in_items(items: &[Value]) -> Option<String> {
    date_of([0, 1, 2].map(|position| items.get(position))).filter(|_| items.len() <= 7)
}

fn date_of(parts: [Option<&Value>; 3]) -> Option<String> {
    let [year, month, day] = parts.map(|part| match part? {
        Value::Scalar(number) => number.as_str().parse::<u16>().ok(),
        _ => None,
    });
    Some(format!("{}-{:02}-{:02}", year?, month?, day?))
}

/// Returns whether `new_dates` has the field in a `name` such as `day`, `day__gte` or `day(1i)`.
fn is_listed(name: &str, rules: &Rules) -> bool {
    let mut parts = name.split("__").flat_map(|part| part.split('('));
    rules.accept_dates_in(name) || parts.any(|part| rules.accept_dates_in(part))
}

/// Returns the `day` at the end of `WHERE day >= '` and of `day:`.
fn label_at_end_of(text: &str) -> Option<&str> {
    let text = &text[text.ceil_char_boundary(text.len().saturating_sub(LABEL_BYTES_MAX))..];
    let is_name = |word: &&str| {
        word.starts_with(char::is_alphabetic)
            && !OPERATOR_WORDS.split(' ').any(|other| other.eq_ignore_ascii_case(word))
    };
    let label = text
        .rsplit(|sign: char| !sign.is_alphanumeric() && sign != '_')
        .find(is_name)?;
    // In a sentence, a date follows any word.
    let (_, operator) = text.rsplit_once(label)?;
    (operator.contains(['=', '<', '>', ':', '\'', '"']) || operator.to_ascii_lowercase().contains("between"))
        .then_some(label)
}

/// Returns the name of the procedure, if `object` is a call of JSON-RPC.
pub(crate) fn procedure_of(object: &Value) -> Option<&str> {
    object.member("params").and(object.member("method"))?.as_text()
}

/// Returns whether `body` is a call of JSON-RPC whose method only finds records, and its `path` is not that of some records.
pub(crate) fn is_searching_call(path: &str, body: &Value) -> bool {
    let Value::Object(members) = body else { return false };
    procedure_of(body).is_some_and(|name| only_finds_records(&name.replace('.', "/")))
        && members
            .iter()
            .all(|(name, _)| ["id", "jsonrpc", "method", "params"].contains(&&**name))
        && (path.ends_with("rpc") || !path.split('/').any(|name| has_things(name) || is_word_for_person(name)))
}

/// Returns whether a POST to a path such as `/visits/list` or `/visit/findMany` changes nothing.
pub(crate) fn only_finds_records(path: &str) -> bool {
    let mut segments = path.trim_end_matches('/').rsplit('/');
    let words = field_words(segments.next().unwrap_or_default());
    let follows_records = segments
        .next()
        .is_some_and(|name| has_things(name) || is_word_for_person(name));
    let is_search = |word: &String| {
        let is_among = |words: &str| words.split(' ').any(|other| other == word);
        is_among(SEARCH_WORDS) || is_among(AMBIGUOUS_WORDS) && (follows_records || words.len() > 1)
    };
    let is_quantity = |word: &String| ["all", "by", "first", "many", "one", "unique"].contains(&word.as_str());
    words != ["group"] && words.first().is_some_and(is_search) && words.iter().skip(1).all(is_quantity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_in_a_condition_belongs_to_the_column_before_it() {
        for (text, expected) in [
            ("DELETE FROM visits WHERE v.day >= DATE '", Some("day")),
            ("WHERE day BETWEEN '2026-03-01' AND '", Some("day")),
            ("start_at:[", Some("start_at")),
            ("She was seen on day ", None),
            ("eq.", None),
        ] {
            assert_eq!(label_at_end_of(text), expected, "{text}");
        }
    }

    #[test]
    fn only_some_paths_are_searches() {
        assert!(["/visits/_search", "/visit/findMany", "/visits/list/"].map(only_finds_records) == [true; 3]);
        assert!(
            ["/findOneAndUpdate", "/waiting-list", "/waiting/list", "/group", ""].map(only_finds_records) == [false; 5]
        );
    }
}
