//! Reads whom a path names, and whether it returns people or their things.

use std::borrow::Cow;

use symbolon_tokenizer::field_names::{
    is_word_for_any_record, is_word_for_patient, is_word_for_person, is_word_for_relative, is_word_for_staff,
    precedes_person,
};
use symbolon_tokenizer::{Evidence, Rules, field_words, unescape};

use super::{OTHER_PEOPLE, add};

/// The words that stand between `/patients/` and an id, or in place of it, and say nothing.
const LOOKUP_WORDS: &str = "_doc _source detail details fetch get getbyid info item items lookup profile read record records rows show v1 v2 v3 view";
/// The words under which a person has groups of their own things. A case or a program can be shared.
const CONTAINERS: &str = "billing care chart charts clinical current cycle cycles data dental ehr emergency emr folder folders health \
    histories history imaging inpatient laboratory nursing outpatient radiology surgical \
    latest medical past pregnancies pregnancy relationships timeline upcoming";
/// The words with which a path leads from one person to others.
const COMPARING_WORDS: &str = "cohort comparable duplicate duplicates linked matches matching nearby peer peers related roommate \
    same shared sibling siblings similar twin";
/// The other words that follow `/patients/` in a path without being an id.
const OPERATIONS: [&str; 14] = [
    "active", "recent", "all", "bulk", "count", "export", "find", "list", "me", "new", "query", "search", "stats",
    "summary",
];

/// The words that select some of the things whose name they follow.
const SELECTING_WORDS: &str = "current filter get history last latest lookup many open overdue past pending rows \
 select set today tool upcoming v1 v2 v3 view";
/// The extensions that say in which format, or by which program, a path is answered.
const EXTENSIONS: [&str; 7] = [".csv", ".tsv", ".ndjson", ".jsonl", ".php", ".aspx", ".jsp"];
/// The words that can follow the name of what a path or a tool returns.
pub(super) const FILLER_WORDS: [&str; 8] = ["", "by", "id", "pk", "json", "details", "info", "record"];

/// Returns how certain it is that `subject`, a path or a tool, returns somebody's things, unless it returns people.
/// `names_people` says whether the request names anybody.
pub(crate) fn evidence_for_owner(subject: &str, names_people: bool) -> Option<Evidence> {
    // `hba1c` is no id.
    let could_be_word = |segment: &str| {
        segment.matches(char::is_numeric).count() <= 2
            && segment.chars().all(char::is_alphanumeric)
            && segment.chars().take(3).all(char::is_alphabetic)
    };
    let segments = without_extension(subject)
        .split(['/', '('])
        .filter(|segment| !segment.contains(char::is_numeric) || could_be_word(segment));
    // `list_visits_for_patient` returns visits.
    let words = segments
        .flat_map(field_words)
        .take_while(|word| !["by", "for", "of"].contains(&&**word));
    let (mut evidence, mut is_general, mut is_study) = (Some(Evidence::Weak), false, false);
    for word in words {
        let has_things = evidence == Some(Evidence::Things);
        if Evidence::of_name(&word) == Evidence::Things {
            (is_general, is_study) = (is_word_for_any_record(&word), word == "study");
        }
        evidence = match &*word {
            // `/visits/latest` and `/visits/patient/7` return visits.
            word if has_things && SELECTING_WORDS.split(' ').any(|other| other == word) => evidence,
            // So does `/visits/records`, but `/study/records` may return people.
            "items" | "records" if has_things && !is_study && !is_general => evidence,
            "patient" if has_things && names_people => evidence,
            // So does `/visits/overdue`. If it returns people after all, those with a name stay people.
            word if has_things && !is_general && !names_people && !is_word_for_person(word) => evidence,
            // So does `/patients/8/medications/discontinued`.
            word if has_things && !is_general && is_state(word) => evidence,
            // Neither `/patients/7/summary` nor `/patients/7/hba1c` returns only people.
            // `/reports/top10` may.
            word if word == "summary" || word.contains(char::is_numeric) => {
                evidence.filter(|_| names_people).or(Some(Evidence::Weak))
            }
            word if FILLER_WORDS.contains(&word) || OPERATIONS.contains(&word) => evidence,
            word if is_word_for_person(word) => None,
            word => Some(Evidence::of_name(word)),
        };
    }
    evidence
}

pub(super) fn without_extension(path: &str) -> &str {
    EXTENSIONS
        .iter()
        .find_map(|extension| path.strip_suffix(extension))
        .unwrap_or(path)
}

/// Returns whether `word` says in which state things are, and so is no word for a person.
fn is_state(word: &str) -> bool {
    const STATES: &str = "abnormal acute archive chronic critical draft due final future inactive next normal old ongoing \
                          outstanding previous prior unpaid unread paid urgent";
    STATES.split(' ').any(|state| state == word) || word.ends_with("ed") && !["insured", "deceased"].contains(&word)
}

/// Returns `path` as a server reads it, without needless escapes, doubled slashes and the segments `.` and `..`.
fn resolved(path: &str) -> String {
    let mut segments: Vec<Cow<'_, str>> = Vec::new();
    for (position, segment) in path.split('/').enumerate() {
        let is_plain = |text: &Cow<'_, str>| {
            text.chars()
                .all(|sign| sign.is_ascii_alphanumeric() || "._-".contains(sign))
        };
        let segment = Some(unescape(segment)).filter(is_plain).unwrap_or(segment.into());
        match &*segment {
            "" | "." if position > 0 => {}
            ".." => segments.truncate(segments.len().saturating_sub(1).max(1)),
            _ => segments.push(segment),
        }
    }
    segments.join("/")
}

/// Returns the resolved `path` without the word in `/patients/view/7` or `/patients/show`.
pub(super) fn without_lookup_words(path: &str) -> String {
    let path = resolved(path);
    let previous_segments = [""].into_iter().chain(path.split('/'));
    let is_lookup = |(segment, previous): &(&str, &str)| {
        LOOKUP_WORDS.split(' ').any(|word| word.eq_ignore_ascii_case(segment)) && precedes_person(previous)
    };
    let segments = path.split('/').zip(previous_segments).filter(|pair| !is_lookup(pair));
    segments.map(|(segment, _)| segment).collect::<Vec<_>>().join("/")
}

/// Returns the words of a path that say what it returns. `/patients/records` may return a patient's things.
pub(crate) fn subject_of(path: &str) -> String {
    match path.trim_end_matches('/').rsplit_once('/') {
        Some((folder, list @ ("records" | "items" | "rows"))) => format!("{}/{list}", without_lookup_words(folder)),
        _ => without_lookup_words(path),
    }
}

/// Adds the ids in a path, as in `/patients/7.json`.
pub(crate) fn in_path(path: &str, rules: &Rules, ids: &mut Vec<String>) {
    let path = &without_lookup_words(path);
    // These say the same as `/patients/7`: `/patients/by-id/7` and `/visits/by-patient/7`.
    let segments = || {
        path.split('/')
            .filter(|segment| !["id", "by-id", "by_id", "byId"].contains(segment))
    };
    let names = segments().map(|name| {
        ["by", "for", "get", "Get"]
            .iter()
            .find_map(|word| name.strip_prefix(word))
            .unwrap_or(name)
    });
    let names = names.map(|name| {
        ["-records", "_records"]
            .iter()
            .find_map(|end| name.strip_suffix(end))
            .unwrap_or(name)
    });
    let pairs: Vec<_> = names.zip(segments().skip(1)).collect();
    // In `/customers/4/patients/7`, the customer is a hospital.
    let has_patient = pairs
        .iter()
        .any(|(name, _)| precedes_person(name) && is_word_for_patient(name));
    let is_person = |name: &str| {
        rules.cover_people(name) && (is_word_for_patient(name) || !has_patient || !rules.cover_only_patients())
    };
    for (position, &(name, id)) in pairs.iter().enumerate() {
        // In `/patients/ward/3`, the word is the name of a filter.
        let is_filter = id.chars().all(char::is_alphabetic)
            && pairs
                .get(position + 1)
                .is_some_and(|(_, next)| next.starts_with(char::is_numeric));
        // In `/patients/documents/7`, the id may be the document's too.
        if is_person(name)
            && Evidence::of_name(id) == Evidence::Things
            && let Some((_, next)) = pairs
                .get(position + 1)
                .filter(|(_, next)| next.contains(char::is_numeric))
        {
            add(&unescape(next), ids);
            add(OTHER_PEOPLE, ids);
        }
        if !is_person(name) || id.starts_with(['$', '_']) || is_filter {
            continue;
        }
        let id = without_format(id);
        if !OPERATIONS.contains(&id)
            && Evidence::of_name(id) != Evidence::Things
            && !id.starts_with("by-")
            && !id.starts_with("by_")
        {
            add_segment(&unescape(id), ids);
        }
    }
    // In `/patients/7/children/8/visits`, the visits are not those of 7.
    let has_key = |name: &str| name.split_once('(').is_some_and(|(name, _)| is_person(name));
    let after_person = pairs
        .iter()
        .skip_while(|(name, _)| !is_person(name) && !has_key(name))
        .skip(1);
    // No list has all words for such people, as in `/patients/7/twin/visits`.
    let are_things = |name: &str| evidence_for_owner(name, true) == Some(Evidence::Things);
    let may_be_group = |name: &str| {
        let mut own_words = LOOKUP_WORDS.split(' ').chain(CONTAINERS.split(' '));
        name.contains(char::is_alphabetic)
            && !name.contains(char::is_numeric)
            && !are_things(name)
            && !is_state(name)
            && !OPERATIONS.contains(&name)
            && !own_words.any(|word| word == name)
    };
    let mut later_segments = after_person.clone();
    let mut later_pairs = after_person.clone().skip(1).skip_while(|(name, _)| !may_be_group(name));
    for (name, next) in after_person.filter(|(name, _)| is_somebody_else(name)) {
        if next.contains(char::is_numeric) && !is_staff(name) {
            add(&unescape(next), ids);
        }
        add(OTHER_PEOPLE, ids);
    }
    if later_pairs.any(|(_, next)| are_things(next)) || later_segments.any(|(_, next)| selects_others(next)) {
        add(OTHER_PEOPLE, ids);
    }
    // OData writes `/Patients(7)`.
    let path = unescape(path);
    let keys = path.split('/').filter_map(|segment| segment.split_once('('));
    let has_people = |name: &str| rules.cover_people(name.strip_suffix("Set").unwrap_or(name));
    for (_, key) in keys.filter(|(name, key)| has_people(name) && !key.starts_with('@')) {
        // A key can have several parts, as in `(ID=7,IsActiveEntity=true)`.
        let id = key
            .split(',')
            .find(|part| part.to_ascii_lowercase().starts_with("id="))
            .unwrap_or(key);
        add(id.rsplit('=').next().unwrap_or(id), ids);
    }
}

/// Returns the id in the segments `7.json` and, as Google's APIs write it, `7:export`.
pub(crate) fn without_format(segment: &str) -> &str {
    let has_verb = |(id, verb): &(&str, &str)| {
        id.contains(char::is_numeric) && verb.starts_with(char::is_lowercase) && verb.chars().all(char::is_alphabetic)
    };
    let id = segment.rsplit_once(':').filter(has_verb).map_or(segment, |(id, _)| id);
    [".json", ".csv"]
        .iter()
        .find_map(|end| id.strip_suffix(end))
        .unwrap_or(id)
}

/// Adds the ids in a `segment` of a path.
pub(crate) fn add_segment(segment: &str, ids: &mut Vec<String>) {
    // Rails appends a name to the id, as in `/patients/7-ann-lee`.
    if let Some((number, slug)) = segment.split_once('-')
        && number.parse::<u32>().is_ok()
        && (slug.contains('-') || slug.len() > 3 && !slug.bytes().all(|byte| byte.is_ascii_hexdigit()))
        && slug.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')
    {
        add(number, ids);
    }
    segment.split(',').for_each(|id| add(id, ids));
}

fn is_among(name: &str, words: &[&str]) -> bool {
    words.contains(&name.to_lowercase().trim_end_matches('s'))
}

fn is_staff(name: &str) -> bool {
    is_word_for_staff(name) || is_among(name, &["practitioner", "provider"])
}

fn is_somebody_else(name: &str) -> bool {
    is_word_for_relative(name) || is_staff(name) || is_among(name, &["household", "family", "baby", "donor"])
}

/// Returns whether a tool, a flag or a segment of a path leads from one person to others, as `household-visits` and `similar`
/// do, but not `family-history`.
pub(crate) fn selects_others(segment: &str) -> bool {
    let words = field_words(without_extension(segment));
    let has_group = words.len() > 1
        && words.last().is_some_and(|word| word != "history")
        && words.iter().any(|word| is_somebody_else(word) && !is_staff(word));
    // Nobody else's documents are linked or shared in that sense.
    let has_papers = words
        .last()
        .is_some_and(|word| ["attachments", "documents", "files", "notes"].contains(&&**word));
    let is_comparing = |word: &String| {
        COMPARING_WORDS.split(' ').any(|other| other == word) && !(has_papers && (word == "linked" || word == "shared"))
    };
    has_group || words.iter().any(is_comparing)
}
