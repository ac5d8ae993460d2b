//! Decides what becomes of the names of members without a rule, which can be values.

use std::collections::HashSet;

use crate::document::{Document, Field, MemberName, Part};
use crate::envelopes::is_container;
use crate::field_words::field_words;
use crate::json::is_identifier;
use crate::keys::KeyVersion;
use crate::known_person::NAME_WORDS_MAX;
use crate::place::Place;
use crate::planner::Planner;
use crate::rules::Kind;
use crate::stand_ins::StandInWriter;
use crate::text::{fold, words};

impl Planner<'_> {
    /// Decides what becomes of the name of a member without a rule, whose fields begin at `first_field`.
    pub(crate) fn unknown_member_name(&self, name: String, first_field: usize, place: Place<'_>) -> MemberName {
        const FIELDS_MAX: usize = 100;
        let is_key = |field: &Field| {
            let is_id = matches!(
                field.kind,
                Kind::Person(_) | Kind::Id | Kind::IntegerId | Kind::Number | Kind::Name
            );
            is_id
                && (!field.is_fhir
                    || matches!(&*field.rule.field, "id" | "Patient.id") && self.keys.version() == KeyVersion::Two)
                && field.value.canonical() == name
                && !is_container(&name)
        };
        let fields = self.fields.get(first_field..).unwrap_or_default();
        match (fields.iter().take(FIELDS_MAX).position(is_key), is_identifier(&name)) {
            // The sets of earlier releases keep the token that such a name has had.
            (Some(offset), is_plain) if is_plain || self.keys.version() == KeyVersion::Two => {
                MemberName::Field(first_field + offset)
            }
            (_, true) if !(place.has_keys_of_people && name.contains(char::is_numeric)) => MemberName::Plain(name),
            _ if self.keys.version() == KeyVersion::Two && self.rules.have_parent(&name) => MemberName::Known(name),
            _ => MemberName::Personal(name),
        }
    }
}

impl Document {
    /// Returns whether the name of a member has several words, one of which is in somebody's name.
    pub(crate) fn may_have_name_as_member(&self) -> bool {
        let mut member_words = HashSet::new();
        collect_member_words(&self.root, &mut member_words);
        let has_word = |field: &Field| words(&fold(field.value.as_str())).any(|word| member_words.contains(word));
        !member_words.is_empty()
            && self
                .fields
                .iter()
                .filter(|field| field.kind == Kind::Name)
                .any(has_word)
    }
}

fn collect_member_words(part: &Part, member_words: &mut HashSet<String>) {
    match part {
        Part::Object(members) => {
            for (name, part) in members.iter().filter(|(_, part)| !matches!(part, Part::Removed)) {
                if let MemberName::Plain(name) = name
                    && let own_words @ [_, _, ..] = &*field_words(name)
                {
                    member_words.extend(own_words.iter().cloned());
                }
                collect_member_words(part, member_words);
            }
        }
        Part::Array { items, .. } => items.iter().for_each(|item| collect_member_words(item, member_words)),
        Part::Record(_, part) | Part::Doubtful(part) | Part::Required(part, _) => {
            collect_member_words(part, member_words)
        }
        _ => {}
    }
}

impl StandInWriter<'_> {
    /// Returns whether the name of a `member`, such as `Ann_Jones.pdf`, has two words of the name of its record's person. One
    /// could be a field such as `ward`.
    pub(crate) fn has_full_name_of_owner(&self, member: &str) -> bool {
        let Some(owner) = self.owners.first() else { return false };
        let known = self
            .tokenizer
            .known_values
            .of_person(self.tokenizer.token_for_values(*owner));
        known.is_some_and(|known| {
            let member_words = field_words(member);
            let is_in_name = |word: &&String| {
                known
                    .names()
                    .flat_map(words)
                    .take(NAME_WORDS_MAX)
                    .any(|own| own == *word)
            };
            let mut own_words = member_words.iter().filter(is_in_name);
            member_words.len() > 1
                && own_words
                    .next()
                    .is_some_and(|first| own_words.any(|other| other != first))
        })
    }
}
