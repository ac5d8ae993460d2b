//! Remembers the records whose note was removed. A program would take that for empty, and replace it with its own text.

use std::collections::BTreeSet;

use crate::document::{MemberName, Part};
use crate::envelopes::has_things;
use crate::field_names::is_foreign_key;
use crate::json::Value;
use crate::keys::PersonToken;
use crate::person_fields::{is_general_key, is_named_id, single_id};
use crate::recent::Recent;
use crate::rules::Kind;
use crate::stand_ins::StandInWriter;
use crate::tokenizer::Tokenizer;

/// The number of records of each kind that are remembered.
const RECORDS_MAX: usize = 100_000;

/// The keys of the latest records with notes, as they were shown.
pub(crate) struct HiddenNotes {
    /// Those whose note was removed when they were last shown. A record without a key has an empty one. Two tables can
    /// have the same key, so each comes with the people of its records.
    hidden: Recent<String, BTreeSet<Option<PersonToken>>>,
    shown: Recent<String, ()>,
}

impl HiddenNotes {
    pub(crate) fn new() -> Self {
        Self {
            hidden: Recent::new(RECORDS_MAX),
            shown: Recent::new(RECORDS_MAX),
        }
    }

    fn remember(&mut self, key: &str, owner: Option<PersonToken>, is_hidden: bool) {
        let (weight, key) = (1 + key.len() / 256, key.to_owned());
        let mut owners = self.hidden.remove(&key).unwrap_or_default();
        if is_hidden {
            owners.insert(owner);
            self.shown.remove(&key);
        } else {
            // The record may have been shown without its person before.
            owners.remove(&owner);
            owners.remove(&None);
            self.shown.insert(key.clone(), (), weight);
        }
        if !owners.is_empty() {
            let weight = weight + owners.len();
            self.hidden.insert(key, owners, weight);
        }
    }
}

impl StandInWriter<'_> {
    /// Notes whether the notes among the `members` of an object are among those that are `shown`.
    pub(crate) fn remember_notes(&mut self, members: &[(MemberName, Part)], shown: &[(String, Value)]) {
        if !self.tokenizer.serves_prompts {
            return;
        }
        let is_hidden = |(name, part): &(MemberName, Part)| match part {
            Part::Field(position) => {
                self.fields
                    .get(*position)
                    .filter(|field| field.kind == Kind::Text && !field.is_fhir)?;
                Some(!shown.iter().any(|(other, _)| Some(&**other) == name.printable()))
            }
            Part::Empty(_) => self.tokenizer.rules.have_note_in(name.printable()?).then_some(false),
            _ => None,
        };
        let Some(has_hidden_note) = members.iter().filter_map(is_hidden).max() else {
            return;
        };
        let key_among = |is_key: fn(&str) -> bool| {
            shown
                .iter()
                .find(|(name, _)| is_key(name))
                .and_then(|(_, key)| single_id(key))
        };
        let key = key_among(|name| is_named_id(name) || is_general_key(name)).or_else(|| {
            key_among(|name| is_foreign_key(name) && name.get(..name.len() - "id".len()).is_some_and(has_things))
        });
        if key.is_some() || has_hidden_note {
            self.tokenizer.hidden_notes.remember(
                key.unwrap_or_default(),
                self.owners.first().copied(),
                has_hidden_note,
            );
        }
    }
}

impl Tokenizer {
    /// Returns whether a write that has these `keys` may select a record whose note the program has not seen.
    pub fn may_select_hidden_note(&self, keys: &[&str]) -> bool {
        let HiddenNotes { hidden, shown } = &self.hidden_notes;
        let keys = || keys.iter().filter(|key| !key.is_empty());
        keys().any(|key| hidden.get(*key).is_some())
            || hidden.iter().next().is_some() && !keys().any(|key| shown.get(*key).is_some())
    }
}
