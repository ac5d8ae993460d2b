//! Keeps one person's values out of the notes of another. A later run looks only for those of a note's own person.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::field_names::is_word_for_patient;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{
    PersonToken, RestoredValue, Tokenizer, find_tokens, id_in_link, in_original_case, is_name_token,
    with_plain_hyphens, with_usual_prefixes,
};

use crate::named_people::{PEOPLE_MAX, compile, has_things, is_widening};

/// For each stand-in of a request that the run has shown in the records of only one person, that person.
#[derive(Default)]
pub(crate) struct RecordOwners(BTreeMap<String, PersonToken>);

impl RecordOwners {
    pub(crate) fn insert(&mut self, stand_in: &str, owner: PersonToken) {
        self.0.insert(in_original_case(stand_in), owner);
    }

    fn get(&self, stand_in: &str) -> Option<PersonToken> {
        self.0.get(&in_original_case(stand_in)).copied()
    }
}

/// What the notes of a request would get.
#[derive(Default)]
pub(crate) struct WrittenNotes {
    /// The people whose values they have.
    people: BTreeSet<PersonToken>,
    /// The same for the notes whose own record does not say whose it is.
    unpaired_people: BTreeSet<PersonToken>,
    /// The stand-ins of those values. They select no record.
    stand_ins: BTreeSet<String>,
    /// Whether a record says whose it is, and its note has somebody else's value.
    has_mismatch: bool,
    /// Whether a condition may select other records than those of the people whom it names.
    pub(crate) may_reach_others: bool,
}

impl WrittenNotes {
    pub(crate) fn are_empty(&self) -> bool {
        self.people.is_empty()
    }

    /// Returns whether a note may get a value of somebody else than its person. The request has `named` some people, and
    /// has this `path`.
    pub(crate) fn may_have_value_of_other(
        &self,
        named: BTreeSet<PersonToken>,
        path: &str,
        owners: &RecordOwners,
    ) -> bool {
        let named = match named.is_empty() {
            true => path.split('/').filter_map(|segment| owners.get(segment)).collect(),
            false => named,
        };
        if self.has_mismatch || !named.is_empty() && !self.people.is_subset(&named) {
            return true;
        }
        let others = owners
            .0
            .iter()
            .filter(|(stand_in, _)| !self.stand_ins.contains(*stand_in));
        let candidates = [named, others.map(|(_, owner)| *owner).collect()];
        let selected = candidates.into_iter().find(|people| !people.is_empty());
        // Among several people, any of them may get the note.
        !self.unpaired_people.is_empty()
            && (self.may_reach_others
                || selected.is_some_and(|people| people.len() > 1 || !self.unpaired_people.is_subset(&people)))
    }
}

/// Pairs the notes of a request with the people of their records.
pub(crate) struct NoteChecker<'a> {
    tokenizer: &'a Tokenizer,
    /// The values that the request has in place of stand-ins, by those.
    values: HashMap<&'a str, &'a str>,
    owners: &'a RecordOwners,
}

impl<'a> NoteChecker<'a> {
    pub(crate) fn new(tokenizer: &'a Tokenizer, restored: &'a [RestoredValue], owners: &'a RecordOwners) -> Self {
        let values = restored.iter().map(|restored| (restored.stand_in(), restored.value()));
        Self {
            tokenizer,
            values: values.collect(),
            owners,
        }
    }

    /// Returns the people whose record an object with these `members` is: those in its person fields, or else those in
    /// whose records the run has shown its `id` or its `visit_id`.
    pub(crate) fn people_of_record(&self, members: &[(String, Value)]) -> BTreeSet<PersonToken> {
        let rules = self.tokenizer.rules();
        let has_person = |(name, value): &&(String, Value)| {
            let is_reference = !matches!(value, Value::Scalar(_))
                && (name == "subject" || is_word_for_patient(name) && rules.cover_people(name));
            is_reference || rules.name_person(name) && !rules.is_own_key(name)
        };
        let members = || members.iter().filter(|_| !self.values.is_empty());
        let ids = members().filter(has_person).flat_map(|(_, value)| ids_in(value));
        let people: BTreeSet<PersonToken> = ids.map(|id| self.person_with_id(id)).collect();
        if !people.is_empty() {
            return people;
        }
        let is_key =
            |name: &str| rules.is_own_key(name) || name.to_ascii_lowercase().ends_with("id") && has_things(name);
        let keys = members()
            .filter(|(name, _)| is_key(name))
            .flat_map(|(_, key)| ids_in(key));
        keys.filter_map(|key| self.owners.get(key)).collect()
    }

    fn person_with_id(&self, id: &str) -> PersonToken {
        let own_id = self.tokenizer.person_with(id).or(self.values.get(id).copied());
        self.tokenizer.keys().person_token(own_id.unwrap_or(id))
    }

    /// Adds what a `note` has to `notes`. It is in a record of these people, unless there are none.
    pub(crate) fn check(&self, note: &str, record_people: &BTreeSet<PersonToken>, notes: &mut WrittenNotes) {
        let note = with_plain_hyphens(note);
        let note = with_usual_prefixes(&note);
        let tokens = find_tokens(&note).map(|range| in_original_case(&note[range]));
        let has_digits = note.contains(char::is_numeric);
        // Numbers precede tokens in this order.
        let numbers = self
            .owners
            .0
            .keys()
            .take_while(|stand_in| has_digits && !stand_in.starts_with("TKN"));
        let numbers = numbers.take(PEOPLE_MAX).filter(|number| note.contains(*number));
        for stand_in in tokens.chain(numbers.cloned()) {
            let person = match self.tokenizer.person_with(&stand_in) {
                _ if is_name_token(&stand_in) => stand_in.parse().ok(),
                Some(id) => Some(self.tokenizer.keys().person_token(id)),
                None => self.owners.get(&stand_in),
            };
            let Some(person) = person else { continue };
            notes.people.insert(person);
            notes.stand_ins.insert(stand_in);
            notes.unpaired_people.extend(record_people.is_empty().then_some(person));
            notes.has_mismatch |= record_people.iter().any(|owner| *owner != person);
        }
    }
}

/// Returns the ids in a value such as `7`, `[7, 8]`, `{"id": 7}` or `{"reference": "Patient/7"}`.
fn ids_in(value: &Value) -> Vec<&str> {
    let id = match value {
        Value::Scalar(id) => Some(id_in_link(id.canonical()).unwrap_or(id.canonical())),
        Value::Array(items) => return items.iter().flat_map(ids_in).collect(),
        value if let Some(reference) = value.member("reference") => reference.as_text().and_then(id_in_link),
        value => {
            return value
                .member("id")
                .or(value.member("data"))
                .map(ids_in)
                .unwrap_or_default();
        }
    };
    id.into_iter().filter(|id| !["", "0", "-1"].contains(id)).collect()
}

/// Returns whether a member of this name only selects records. A patient's `conditions` are stored.
pub(crate) fn has_conditions(name: &str) -> bool {
    ["where", "filter", "filters", "criteria", "selector", "query"].contains(&name.trim_start_matches('$'))
}

/// Returns whether a member or a parameter is a condition such as `"$ne": …`, `id__gt=…` or `id=neq.7`.
pub(crate) fn widens_selection((name, value): &(String, Value)) -> bool {
    let is_flag = name == "like" && matches!(value, Value::Scalar(flag) if ["true", "false"].contains(&flag.as_str()));
    let mut words = name.split("__").flat_map(|part| part.split(['[', ']', ':', '.']));
    // `le.nguyen` is a user.
    let is_condition = |(word, rest): (&str, &str)| {
        let may_be_name = ["le", "ge"].contains(&word) && rest.starts_with(char::is_lowercase);
        is_widening(word) && rest.starts_with(|sign: char| !sign.is_whitespace()) && !may_be_name
    };
    !is_flag && words.any(is_widening)
        || value
            .as_text()
            .and_then(|text| text.split_once('.'))
            .is_some_and(is_condition)
}

/// Returns whether the condition of a statement that writes has an alternative, a negation or a subquery.
pub(crate) fn has_wide_condition(statement: &str) -> bool {
    // Strings, comments, and the words that only end like an id.
    static IGNORED: LazyLock<Regex> = LazyLock::new(|| {
        compile(r#"'(?:[^']|'')*'|"[^"]*"|-- [^\n]*|/\*(?s:.*?)\*/|(?i-u:(?:\b|_)(?:acid|fluid|lipid|paid|valid)\b)"#)
    });
    static CONDITION: LazyLock<Regex> =
        LazyLock::new(|| compile(r"(?i-u)\bwhere\b(?u:[^;]*)(?:<>|!=|id\s*[<>]|\b_?(?:or|not|neq|nin|select)\b)"));
    // MySQL and MariaDB run what such a comment has.
    statement.contains("/*!") || statement.contains("/*M!") || CONDITION.is_match(&IGNORED.replace_all(statement, " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_with_an_operator_widens_a_write() {
        for (json, expected) in [
            (r#"{"ward":"neq.icu"}"#, true),
            (r#"{"patient_id":"not.is.null"}"#, true),
            (r#"{"ward":"like.A*"}"#, true),
            (r#"{"NOT":{"visit_id":3}}"#, true),
            (r#"{"exclude":"v3"}"#, true),
            (
                r#"{"like":true,"author":"le.nguyen","answer":"not. Later","side":"Lt."}"#,
                false,
            ),
        ] {
            let Ok(Value::Object(members)) = Value::parse(json) else {
                panic!("{json}")
            };
            assert_eq!(members.iter().any(widens_selection), expected, "{json}");
        }
    }

    #[test]
    fn a_range_of_ids_or_an_alternative_widens_a_statement() {
        for (condition, expected) in [
            ("patientId > 7", true),
            ("patient_id = 7 /* a; b */ OR ward = 3", true),
            ("patient_id = 7 /**/ OR ward = 3 /* a */", true),
            ("patient_id = 7 /*M! OR ward = 3 */", true),
            ("patient_id = 7 AND amount_paid > 0 /* or not */", false),
        ] {
            assert_eq!(
                has_wide_condition(&format!("UPDATE v SET note = ? WHERE {condition}")),
                expected,
                "{condition}"
            );
        }
    }
}
