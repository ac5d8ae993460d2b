//! Remembers the records whose note was removed. A program would take that for empty, and replace it with its own text.

use crate::document::{MemberName, Part};
use crate::envelopes::has_things;
use crate::field_names::is_foreign_key;
use crate::json::Value;
use crate::person_fields::{is_general_key, is_named_id, single_id};
use crate::recent::Recent;
use crate::rules::Kind;
use crate::stand_ins::StandInWriter;
use crate::tokenizer::Tokenizer;

/// The number of records of each kind that are remembered.
const RECORDS_MAX: usize = 100_000;

/// The keys of the latest records with notes, as they were shown.
pub(crate) struct HiddenNotes {
    /// Those whose note was removed when they were last shown. A record without a key has an empty one.
    hidden: Recent<String, ()>,
    shown: Recent<String, ()>,
}

impl HiddenNotes {
    pub(crate) fn new() -> Self {
        Self {
            hidden: Recent::new(RECORDS_MAX),
            shown: Recent::new(RECORDS_MAX),
        }
    }

    fn remember(&mut self, key: &str, is_hidden: bool) {
        let (own, other) = match is_hidden {
            true => (&mut self.hidden, &mut self.shown),
            false => (&mut self.shown, &mut self.hidden),
        };
        let (weight, key) = (1 + key.len() / 256, key.to_owned());
        other.remove(&key);
        own.insert(key, (), weight);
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
            self.tokenizer
                .hidden_notes
                .remember(key.unwrap_or_default(), has_hidden_note);
        }
    }
}

impl Tokenizer {
    /// Returns whether a write that has these `keys` may select a record whose note the program has not seen.
    pub fn may_select_hidden_note(&self, keys: &[&str]) -> bool {
        let HiddenNotes { hidden, shown } = &self.hidden_notes;
        let has_any =
            |records: &Recent<String, ()>| keys.iter().any(|key| !key.is_empty() && records.get(*key).is_some());
        has_any(hidden) || !has_any(shown) && hidden.iter().next().is_some()
    }
}
