//! Remembers the values in people's records, in order to find them in free text.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use crate::birthdays::find_birthday;
use crate::csv::SEPARATORS;
use crate::keys::{Person, PersonToken};
use crate::known_person::{KnownPerson, NAME_WORDS_MAX, VALUE_CHARS_MIN, is_code_or_date, is_initial};
use crate::name_matches::{
    continued_names, divided_forms, find_cut_value, find_single_characters, find_with_other_punctuation,
    find_with_umlauts, has_form_of_address, is_single_character, joins_two_names, last_word_of_preview,
    remove_negations, retain_initials_of, split_at_fields, without_middle_names, without_overlaps,
};
use crate::nearby_values::BirthdayIndex;
use crate::numbers::find_regrouped;
use crate::ordinary_words::{
    CONNECTIVES, PARTICLES, TITLES, has_word_of_name, without_credentials, without_words_for_places,
};
use crate::person_ids::is_person_id;
use crate::quick_search::starts_of;
use crate::recent::Recent;
use crate::rules::Kind;
use crate::spread_names::{neighbouring_values, separated_values, values_in_columns};
use crate::text::{Finding, FoldedText, Replacement, fold, is_unspaced, words};
use crate::units::{is_unit, without_dose};
use crate::value_classes::ValueClass;
use crate::value_forms::{find_street, find_with_other_separators, joined_groups, other_forms};
use crate::value_searcher::ValueSearcher;
use crate::{Error, REPLACEMENTS_MAX};

/// The memory in bytes for the latest people. It is enough for about 20,000 of them.
const MEMORY_BYTES: usize = 12 * 1024 * 1024;
/// The memory in bytes if the names are in another file than the notes. It is enough for about 300,000 people.
const LARGE_MEMORY_BYTES: usize = 16 * MEMORY_BYTES;
/// The most people whose values are looked for outside their records. Only [`LARGE_MEMORY_BYTES`] holds more.
const SEARCHED_PEOPLE_MAX: usize = 2 * MEMORY_BYTES / (4 * ENTRY_OVERHEAD_BYTES);
/// The memory in bytes that an entry takes in addition to its text.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// The number of a person's first values that are also found with other punctuation. They are from their own record.
pub(crate) const REGROUPED_VALUES_MAX: usize = 32;
/// The length from which two words of a name without a space count as two in the text of a code.
const JOINED_BYTES_MIN: usize = 7;
/// The number of changed people from which it is cheaper to start the search for everyone's values again.
const CHANGED_PEOPLE_MAX: usize = 20_000;
/// Stands for the kind of a value that is both a person's id and that of something else.
pub(crate) const AMBIGUOUS_ID: Kind = Kind::Remove;

/// The values of the latest people.
pub(crate) struct KnownValues {
    people: Recent<PersonToken, KnownPerson>,
    /// The ids of people's other FHIR resources, and of things without a person. They are so many that they would displace the names.
    resource_ids: Recent<PersonToken, KnownPerson>,
    /// For the usual spelling of an id, the person whose own record spells it differently, and for a FHIR identifier, its patient.
    spellings: Recent<PersonToken, PersonToken>,
    /// The latest towns and displays of several words, which the name of a diagnosis can have too.
    possible_terms: Recent<String, ()>,
    /// Everyone's distinctive values. Those of `changed_people` are added when they are needed.
    searcher: Option<ValueSearcher<Replacement>>,
    /// The size from which the searcher is rebuilt, because it still has the values of people who were forgotten.
    searcher_bytes_max: usize,
    changed_people: HashSet<PersonToken>,
    /// The values in the searcher that only erased or denied people have.
    withheld_values: HashSet<String>,
    /// The birthdays of the people in the searcher.
    pub(crate) birthdays: BirthdayIndex,
}

impl KnownValues {
    pub(crate) fn new() -> Self {
        Self {
            people: Recent::new(MEMORY_BYTES),
            resource_ids: Recent::new(MEMORY_BYTES / 2),
            spellings: Recent::new(MEMORY_BYTES),
            possible_terms: Recent::new(MEMORY_BYTES / 12),
            searcher: None,
            searcher_bytes_max: MEMORY_BYTES,
            changed_people: HashSet::new(),
            withheld_values: HashSet::new(),
            birthdays: BirthdayIndex::default(),
        }
    }

    pub(crate) fn enlarge(&mut self) {
        self.people.capacity = LARGE_MEMORY_BYTES;
        self.spellings.capacity = LARGE_MEMORY_BYTES;
    }

    pub(crate) fn is_enlarged(&self) -> bool {
        self.people.capacity == LARGE_MEMORY_BYTES
    }

    pub(crate) fn remember<'a>(
        &mut self,
        token: PersonToken,
        person: Option<&Arc<Person>>,
        values: impl Iterator<Item = (ValueClass, &'a str)>,
        are_resource_ids: bool,
    ) {
        let people = match are_resource_ids {
            true => &mut self.resource_ids,
            false => &mut self.people,
        };
        let earlier = people.remove(&token);
        // A person gets a new key if a restore has lost theirs.
        let has_other_key = |(earlier, person): (&Arc<Person>, &Arc<Person>)| {
            !Arc::ptr_eq(earlier, person) && earlier.storage_name("") != person.storage_name("")
        };
        if earlier
            .as_ref()
            .and_then(|known| known.person.as_ref())
            .zip(person)
            .is_some_and(has_other_key)
        {
            self.searcher = None;
        }
        let mut known = KnownPerson {
            person: person.cloned(),
            ..earlier.unwrap_or_default()
        };
        let mut towns = Vec::new();
        for (class, value) in values {
            let unusual_words = (class == ValueClass::Place).then(|| without_words_for_places(value));
            if unusual_words.is_some() && known.add(ValueClass::Term, value) && self.searcher.is_some() {
                self.changed_people.insert(token);
            }
            let (class, value) = unusual_words
                .as_deref()
                .map_or((class, value), |words| (ValueClass::Display, words));
            let is_phrase = class == ValueClass::Display
                && value.starts_with(char::is_uppercase)
                && value
                    .split(' ')
                    .skip(1)
                    .all(|word| word.starts_with(char::is_lowercase))
                && value.contains(' ');
            let (class, part) = match class {
                _ if is_phrase => (ValueClass::Phrase, None),
                // These are initials.
                ValueClass::Name if value.len() <= 3 && value.bytes().all(|byte| byte.is_ascii_uppercase()) => {
                    (ValueClass::Display, None)
                }
                ValueClass::NamePart(part) => (ValueClass::Name, Some(part)),
                class => (class, None),
            };
            // In a patient's own name, these are more likely surnames.
            let has_surname = class == ValueClass::Name
                && person.is_some()
                && [", DO", ", MA"].iter().any(|end| value.ends_with(end));
            let value = if class.is_name() && !has_surname {
                without_credentials(value)
            } else {
                value
            };
            let mut is_new = known.add(class, value);
            match class {
                ValueClass::Name => known.note_name_part(part, value, is_new),
                ValueClass::Town if is_new => towns.push(value.to_owned()),
                _ => {}
            }
            for form in other_forms(class, value) {
                is_new |= known.add(class, &form);
            }
            if is_new && self.searcher.is_some() {
                self.changed_people.insert(token);
            }
        }
        if self.changed_people.len() > CHANGED_PEOPLE_MAX {
            (self.searcher, self.changed_people) = (None, HashSet::new());
        }
        let value_bytes = known.values.iter().map(|(_, value)| value.len() + ENTRY_OVERHEAD_BYTES);
        let weight = value_bytes.sum::<usize>() + 4 * ENTRY_OVERHEAD_BYTES;
        people.insert(token, known, weight);
        towns.iter().for_each(|town| self.remember_possible_term(town));
    }

    /// Notes that `usual` is the token for the usual spelling of the id of `person`.
    pub(crate) fn remember_spelling(&mut self, person: PersonToken, usual: PersonToken) {
        // A person with values weighs more, and so is forgotten first.
        self.spellings.insert(usual, person, 4 * ENTRY_OVERHEAD_BYTES);
    }

    /// Returns the person whose own record spells an id differently, as `001` for `1`. `usual` is the token for `1`.
    pub(crate) fn with_other_spelling(&self, usual: PersonToken) -> Option<PersonToken> {
        self.spellings.get(&usual).copied()
    }

    /// Notes a town or a display that stays in a prompt if it is a part of a kept text.
    pub(crate) fn remember_possible_term(&mut self, value: &str) {
        if value.contains(' ') && !value.contains(char::is_numeric) {
            self.possible_terms
                .insert(fold(value), (), value.len() + ENTRY_OVERHEAD_BYTES);
        }
    }

    /// Notes that the values under `token` are those of a person whose key was not released.
    pub(crate) fn withhold(&mut self, token: PersonToken) {
        if let Some(known) = self.people.get_mut(&token) {
            known.is_withheld = true;
        }
    }

    /// Returns whether only such people have `value`, as of the last [`Self::prepare_for_anyone`].
    pub(crate) fn is_withheld(&self, value: &str) -> bool {
        !self.withheld_values.is_empty() && self.withheld_values.contains(&fold(value))
    }

    /// Gives `person` the values that were remembered under `token` while their key was not released.
    pub(crate) fn assign(&mut self, token: PersonToken, person: &Arc<Person>) {
        if let Some(known) = self.people.remove(&token) {
            self.searcher = None;
            let values = known.values.iter().map(|(class, value)| (*class, value.as_str()));
            self.remember(person.token(), Some(person), values, false);
        }
    }

    /// Returns whether people were forgotten, because there were too many.
    pub(crate) fn has_forgotten(&self) -> bool {
        self.people.has_forgotten
    }

    /// Returns whether people, or the ids of their other resources, were forgotten.
    pub(crate) fn has_forgotten_any_value(&self) -> bool {
        self.has_forgotten() || self.resource_ids.has_forgotten
    }

    fn entries_of(&self, person: PersonToken) -> impl Iterator<Item = &KnownPerson> {
        [&self.people, &self.resource_ids]
            .into_iter()
            .filter_map(move |people| people.get(&person))
    }

    pub(crate) fn has_values(&self, person: PersonToken) -> bool {
        self.people.get(&person).is_some()
    }

    /// Returns whether a name of `person` is known.
    pub(crate) fn has_name(&self, person: PersonToken) -> bool {
        self.people.get(&person).is_some_and(|known| {
            !known.has_lost_name
                && known
                    .names()
                    .any(|name| is_person_id(name) && has_word_of_name(name) && !is_code_or_date(name))
        })
    }

    /// Returns whether both the first name and the surname of `person` are known.
    pub(crate) fn has_full_name(&self, person: PersonToken) -> bool {
        let known = self.people.get(&person);
        known.is_some_and(|known| known.has_given_name && known.has_family_name)
    }

    pub(crate) fn has_surname(&self, person: PersonToken) -> bool {
        self.people.get(&person).is_some_and(|known| known.has_family_name)
    }

    /// Returns whether `host` has a long word of a name of `person`, even between other letters.
    pub(crate) fn has_name_inside(&self, person: PersonToken, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        let mut own_words = self
            .people
            .get(&person)
            .into_iter()
            .flat_map(KnownPerson::names)
            .flat_map(words);
        own_words.any(|word| word.len() >= VALUE_CHARS_MIN && !TITLES.contains(&word) && host.contains(word))
    }

    /// Returns whether `digits` are somebody's number, as of the last [`Self::prepare_for_anyone`].
    pub(crate) fn is_number(&self, digits: &str) -> bool {
        let replacement = self.searcher.as_ref().and_then(|searcher| searcher.get(digits));
        matches!(replacement, Some(Replacement::Field(Kind::Number, _)))
    }

    /// Returns whether `text` was passed to [`Self::remember_possible_term`].
    pub(crate) fn is_possible_term(&self, text: &str) -> bool {
        self.possible_terms.get(&fold(text)).is_some()
    }

    /// Finds one person's values, and each word of their names. In the `kind` of a term, one word alone does not count.
    pub(crate) fn find_for_person(&self, person: PersonToken, text: &str, kind: Kind) -> Vec<Finding> {
        let Some(known) = self.entries_of(person).next() else {
            return Vec::new();
        };
        let folded = FoldedText::new(text);
        let find = |value: &str, class, findings: &mut Vec<Finding>| {
            let ranges =
                starts_of(value, &folded.text).filter_map(|start| folded.whole_words(start..start + value.len()));
            let room = (REPLACEMENTS_MAX + 1).saturating_sub(findings.len());
            findings.extend(
                ranges
                    .take(room)
                    .map(|range| Finding::new(range, known.replacement(class))),
            );
        };
        let (mut names, mut initials, mut others) = (Vec::new(), Vec::new(), Vec::new());
        let values = self.entries_of(person).flat_map(|known| &known.values);
        let values = values.filter(|(class, _)| !matches!(class, ValueClass::NamePart(_)));
        for (class, value) in values.filter(|(_, value)| value.len() <= folded.text.len()) {
            let is_name = class.is_name();
            // A label may have the same words as the `display` or the id of another resource.
            let could_be_words =
                kind != Kind::Text && !value.contains(|sign: char| sign.is_ascii_digit() || sign == '@');
            match is_name {
                true if is_single_character(value) => {}
                true if is_initial(value) => find(value, *class, &mut initials),
                true => find(value, *class, &mut names),
                false
                    if could_be_words
                        && !(kind == Kind::Label && *class == ValueClass::Town && value.contains(' ')) => {}
                false => find(value, *class, &mut others),
            }
        }
        // Where such a name divides is a guess, and one character alone is more often a word such as "high" or "not".
        let whole_names = known.names().filter(|_| !text.is_ascii()).take(NAME_WORDS_MAX);
        for name in whole_names.flat_map(|name| divided_forms(name, text)) {
            name.split(' ')
                .filter(|part| !is_single_character(part))
                .for_each(|part| find(part, ValueClass::Name, &mut names));
            let ranges = find_single_characters(&name, &[], text)
                .filter(|range| has_form_of_address(text, range) || text[range.end..].starts_with(['说', '诉', 'は']));
            names.extend(ranges.map(|range| Finding::new(range, known.replacement(ValueClass::Name))));
        }
        let parts = known
            .names()
            .filter(|_| !text.is_ascii())
            .flat_map(|name| name.split([' ', ',', '^']));
        let unspaced_names: Vec<&str> = parts
            .filter(|part| part.contains(is_unspaced))
            .take(NAME_WORDS_MAX)
            .collect();
        for (class, value) in &known.values {
            let is_name = |word: &&str| {
                let is_amount = word.len() < VALUE_CHARS_MIN && word.bytes().all(|byte| byte.is_ascii_digit());
                !is_amount
                    && !TITLES.contains(word)
                    && !CONNECTIVES.contains(word)
                    && !["no", "not", "none"].contains(word)
            };
            if class.is_name() {
                for word in words(without_dose(value)).filter(is_name) {
                    let mut matches = Vec::new();
                    find(word, *class, &mut matches);
                    // In Dutch or Spanish notes, the small word of "van Dijk" is in every sentence.
                    let is_particle = PARTICLES.contains(&word)
                        && !value.ends_with(word)
                        && (!value.starts_with(word) || value.contains(',') || known.is_surname(value));
                    matches.retain(|found| !is_particle || text[found.range.clone()] != *word);
                    matches.truncate((REPLACEMENTS_MAX + 1).saturating_sub(names.len()));
                    names.append(&mut matches);
                }
            }
            let to_finding = |range| Finding::new(range, known.replacement(*class));
            match class {
                ValueClass::Name => {
                    find_with_other_punctuation(value, &folded, text).for_each(|range| names.push(to_finding(range)));
                    if !text.is_ascii() {
                        let ranges =
                            find_with_umlauts(value, text).chain(find_single_characters(value, &unspaced_names, text));
                        names.extend(ranges.map(to_finding));
                    }
                }
                ValueClass::Display => {
                    names.extend(find_single_characters(value, &unspaced_names, text).map(to_finding))
                }
                ValueClass::Birthday => {
                    let ranges = find_birthday(value, &folded.text).filter_map(|range| folded.original(range));
                    others.extend(ranges.take(REPLACEMENTS_MAX + 1).map(to_finding));
                }
                _ => {}
            }
        }
        let own_words = || known.names().flat_map(words).take(NAME_WORDS_MAX);
        let mut has_joined_name = false;
        // Only a word that touches another one can begin a joined name.
        let is_joined = |word: &&str| {
            let mut rests = starts_of(word, &folded.text).filter_map(|start| folded.text.get(start + word.len()..));
            rests.any(|rest| rest.starts_with(|sign: char| !sign.is_ascii_whitespace()))
        };
        for first in own_words().filter(is_joined) {
            for second in own_words() {
                let (name, count) = ([first, second].concat(), names.len());
                find(&name, ValueClass::Name, &mut names);
                // Li Ma is not in "LIMA graft", nor S. Kinfold in "skinfold".
                let is_distinctive = name.len() >= JOINED_BYTES_MIN && !is_initial(first) && !is_initial(second);
                has_joined_name |= names.len() > count && is_distinctive;
            }
        }
        let cut_name = last_word_of_preview(text, &names).filter(|range| {
            let start = fold(&text[range.clone()]);
            kind == Kind::Text && own_words().any(|word| word.starts_with(&start))
        });
        names.extend(cut_name.map(|range| Finding::new(range, known.replacement(ValueClass::Name))));
        if kind == Kind::Text && folded.text.contains(|sign: char| sign.is_ascii_digit()) {
            let values = known
                .values
                .iter()
                .filter(|(class, _)| !class.is_name() && *class != ValueClass::Birthday);
            for (class, value) in values.take(REGROUPED_VALUES_MAX) {
                let ranges = find_with_other_separators(value, &folded.text)
                    .chain(find_street(value, &folded.text))
                    .chain(find_cut_value(value, &folded.text))
                    .filter_map(|range| folded.whole_words(range));
                let room = (REPLACEMENTS_MAX + 1).saturating_sub(others.len());
                others.extend(
                    ranges
                        .take(room)
                        .map(|range| Finding::new(range, known.replacement(*class))),
                );
            }
        }
        // A search that has reached the limit must still exceed it.
        if names.len() <= REPLACEMENTS_MAX {
            remove_negations(text, &mut names);
            names.retain(|name| !is_unit(text, &name.range));
        }
        let word_of = |name: &Finding| fold(&text[name.range.clone()]);
        let has_two_words = || {
            let first = names.first().map(word_of);
            names.iter().any(|other| Some(word_of(other)) != first)
        };
        if kind != Kind::Term || has_joined_name || has_two_words() {
            if !initials.is_empty() && initials.len() <= REPLACEMENTS_MAX {
                retain_initials_of(text, &names, &mut initials);
            }
            others.extend(names.into_iter().chain(initials));
        }
        others
    }

    /// Finds one person's long numbers, however their digits are grouped.
    pub(crate) fn find_regrouped_numbers(&self, person: PersonToken, text: &str) -> Vec<Finding> {
        let numbers = self.people.get(&person).map(|known| known.long_numbers(text));
        let Some(numbers) = numbers.filter(|numbers| !numbers.is_empty()) else {
            return Vec::new();
        };
        // A claim number has one letter before or after the social security number, unlike a hash.
        let is_whole = |range: &Range<usize>| {
            let before = text[..range.start]
                .bytes()
                .rev()
                .take(2)
                .take_while(u8::is_ascii_alphanumeric);
            let after = text[range.end..].bytes().take(2).take_while(u8::is_ascii_alphanumeric);
            let touches_letter = text[..range.start].ends_with(|sign: char| sign.is_ascii_alphabetic())
                || text[range.end..].starts_with(|sign: char| sign.is_ascii_alphabetic());
            !touches_letter || before.count() + after.count() == 1
        };
        let ranges = find_regrouped(text, &numbers).into_iter().filter(is_whole);
        ranges
            .map(|range| Finding::new(range, Replacement::Field(Kind::Number, None)))
            .collect()
    }

    /// Brings the search for everyone's values up to date.
    pub(crate) fn prepare_for_anyone(&mut self) -> Result<(), Error> {
        self.searcher
            .take_if(|searcher| searcher.bytes > self.searcher_bytes_max);
        let is_new = self.searcher.is_none();
        let changed_people = std::mem::take(&mut self.changed_people);
        let mut searcher = self.searcher.take().unwrap_or_default();
        let mut withheld_values = std::mem::take(&mut self.withheld_values);
        if is_new {
            withheld_values.clear();
            self.birthdays = BirthdayIndex::default();
        }
        let mut birthdays = std::mem::take(&mut self.birthdays);
        let people: Vec<(&PersonToken, &KnownPerson)> = match is_new {
            true => self
                .people
                .iter()
                .take(SEARCHED_PEOPLE_MAX)
                .chain(self.resource_ids.iter())
                .collect(),
            false => changed_people
                .iter()
                .flat_map(|token| self.entries_of(*token).map(move |known| (token, known)))
                .collect(),
        };
        for (token, known) in people {
            birthdays.add(*token, known);
            for (class, value) in known.distinctive_values() {
                let own_replacement = match class {
                    // An identifier gets the stand-in of its field, so that a model can match it with the record.
                    ValueClass::Id(kind, _) => Replacement::Field(kind, known.person.clone()),
                    _ => known.replacement(class),
                };
                if !known.is_withheld {
                    withheld_values.remove(&value);
                } else if searcher.get(&value).is_none() {
                    withheld_values.insert(value.clone());
                }
                // A name that several people have must not be attributed to one of them.
                if let Replacement::Field(kind, person) = searcher.insert(&value, own_replacement) {
                    person.take_if(|other| known.person.as_ref().is_none_or(|own| own.token() != other.token()));
                    // One person's id can be that of another one's visit.
                    let is_person = |kind| matches!(kind, Kind::Person(_));
                    if matches!(class, ValueClass::Id(own, _) if is_person(own) != is_person(*kind)) && person.is_none()
                    {
                        *kind = AMBIGUOUS_ID;
                    }
                }
            }
        }
        (self.withheld_values, self.birthdays) = (withheld_values, birthdays);
        if is_new {
            self.searcher_bytes_max = MEMORY_BYTES.max(2 * searcher.bytes);
        }
        self.searcher.insert(searcher).prepare()
    }

    /// Finds the full names and the other distinctive values of all people, after [`Self::prepare_for_anyone`].
    pub(crate) fn find_for_anyone(&self, text: &str) -> Vec<Finding> {
        let folded = FoldedText::new(text);
        let (mut findings, mut plain_ranges) = (Vec::new(), HashSet::new());
        let without_separators = folded.without_name_separators();
        for (is_plain, folded) in [true, false]
            .into_iter()
            .zip([&folded].into_iter().chain(&without_separators))
        {
            let matches = self.searcher.iter().flat_map(|searcher| searcher.find(&folded.text));
            let whole_matches =
                matches.filter_map(|(range, replacement)| Some((folded.whole_words(range)?, replacement)));
            for (range, replacement) in whole_matches.take(REPLACEMENTS_MAX + 1) {
                plain_ranges.extend(is_plain.then(|| range.clone()));
                findings.push(Finding::new(range, replacement.clone()));
            }
        }
        // The caller must learn that the search has stopped at the limit.
        if findings.len() > REPLACEMENTS_MAX {
            return findings;
        }
        let split = |Finding { range, replacement, .. }| {
            // An address can have several lines, but a name must not join two rows of a table.
            let joins_rows = text[range.clone()].contains('\n')
                && (text[..range.start].ends_with(SEPARATORS) || joins_two_names(text, range.clone()));
            let parts = match plain_ranges.contains(&range) && !text[range.clone()].contains('\t') && !joins_rows {
                true => vec![range],
                false => split_at_fields(text, range),
            };
            parts
                .into_iter()
                .map(move |part| Finding::new(part, replacement.clone()))
        };
        let mut findings = without_overlaps(text, findings);
        let next_starts: Vec<usize> = findings.iter().skip(1).map(|next| next.range.start).collect();
        let continued = continued_names(text, &findings);
        for (finding, next_start) in findings.iter_mut().zip(next_starts.into_iter().chain([text.len()])) {
            let is_alone = !continued.contains(&finding.range.start);
            let (name, gap) = (&text[finding.range.clone()], text.get(finding.range.end..next_start));
            if let Replacement::Field(Kind::Alias, person) = &mut finding.replacement {
                person.take_if(|person| {
                    self.people
                        .get(&person.token())
                        .is_some_and(|known| is_alone && known.is_only_one_part(name))
                        || self.may_begin_other_name(person.token(), name, gap.unwrap_or_default())
                        || self.may_end_other_name(person.token(), name, &text[..finding.range.start])
                        || self.has_other_middle_name(person.token(), name)
                        || joins_two_names(text, finding.range.clone())
                });
            }
        }
        let mut findings: Vec<Finding> = findings.into_iter().flat_map(split).collect();
        let mut longer_names = self.find_with_middle_names(text, &findings);
        for Finding { range, replacement, .. } in &mut longer_names {
            if let Replacement::Field(Kind::Alias, person) = replacement {
                person.take_if(|person| self.has_other_middle_name(person.token(), &text[range.clone()]));
            }
        }
        longer_names.extend(self.find_spread_names(text, &findings));
        longer_names.extend(self.find_regrouped_ids(&folded, &findings));
        findings.extend(longer_names);
        findings
    }

    /// Returns what is known of `person`.
    pub(crate) fn of_person(&self, person: PersonToken) -> Option<&KnownPerson> {
        self.people.get(&person)
    }

    /// Returns whether `name` is only a part of that of `person`, and the text `after` it continues with another surname. Ana
    /// Maria Costa is not Ana Maria Silva.
    fn may_begin_other_name(&self, person: PersonToken, name: &str, after: &str) -> bool {
        let mut next_words = after.strip_prefix(' ').unwrap_or_default().split(' ');
        let next_word = next_words.find(|word| !PARTICLES.contains(word)).unwrap_or_default();
        let is_surname = next_word.starts_with(char::is_uppercase)
            && next_word.contains(char::is_lowercase)
            && !next_word.contains(':');
        let Some(known) = self.people.get(&person).filter(|_| is_surname) else {
            return false;
        };
        let name = fold(name);
        let is_used = |word: &str| words(&name).any(|other| other == word);
        let own_words = || known.names().flat_map(words).filter(|word| !TITLES.contains(word));
        // Ana Silva has only left out her middle name.
        let may_lack_surname = !own_words().last().is_some_and(is_used) || known.names().any(|own| own.contains(&name));
        own_words().any(is_used) && !own_words().all(is_used) && may_lack_surname
    }

    /// Returns whether `name` lacks the first name of `person`, and the text `before` it ends with another one. Ana Garcia
    /// Lopez is not Jose Garcia Lopez.
    fn may_end_other_name(&self, person: PersonToken, name: &str, before: &str) -> bool {
        const WORD_BYTES_MAX: usize = 32;
        let before = &before[before.ceil_char_boundary(before.len().saturating_sub(WORD_BYTES_MAX))..];
        let mut earlier_words = before
            .strip_suffix(' ')
            .unwrap_or_default()
            .rsplit(|sign: char| !sign.is_alphabetic());
        let word = earlier_words.next().filter(|word| word.starts_with(char::is_uppercase));
        let Some((known, word)) = self.people.get(&person).zip(word.map(fold)) else {
            return false;
        };
        let own_words = || known.names().flat_map(words).filter(|own| !TITLES.contains(own));
        let name = fold(name);
        !TITLES.contains(&&*word)
            && own_words().all(|own| own != word)
            && own_words()
                .next()
                .is_some_and(|first| words(&name).all(|used| used != first))
    }

    /// Returns whether `person` has a middle name, and `name` has another. Robert B. Brown is not Robert A. Brown.
    fn has_other_middle_name(&self, person: PersonToken, name: &str) -> bool {
        let is_plain = name.chars().all(|sign| sign.is_alphabetic() || " .".contains(sign));
        let Some(known) = self.people.get(&person).filter(|_| is_plain) else {
            return false;
        };
        let is_name = |word: &&str| !word.is_empty() && !TITLES.contains(word) && !PARTICLES.contains(word);
        let own_words = known.names().flat_map(|name| name.split([' ', '.', ',']));
        let own_words: HashSet<&str> = own_words.filter(is_name).collect();
        let name = fold(name);
        let [first, middle, last] = *name.split([' ', '.']).filter(is_name).collect::<Vec<_>>() else {
            return false;
        };
        let mut own_middle_names = own_words
            .iter()
            .filter(|own| **own != first && **own != last)
            .peekable();
        let agrees = |own: &&str| {
            *own == middle
                || is_initial(middle) && own.starts_with(middle)
                || is_initial(own) && middle.starts_with(own)
        };
        own_words.contains(first)
            && own_words.contains(last)
            && own_middle_names.peek().is_some()
            && !own_middle_names.any(agrees)
    }

    /// Finds the full names that have an unknown middle name, outside the sorted `findings`.
    fn find_with_middle_names(&self, text: &str, findings: &[Finding]) -> Vec<Finding> {
        let to_finding = |(range, name): (Range<usize>, String)| {
            let replacement = self.searcher.as_ref()?.get(&fold(&name))?;
            is_outside(findings, &range).then(|| Finding::new(range, replacement.clone()))
        };
        let names = without_middle_names(text).filter_map(to_finding);
        names.take(REPLACEMENTS_MAX + 1).collect()
    }

    /// Finds the identifiers that have other punctuation than in their records, unless the sorted `findings` have them.
    fn find_regrouped_ids(&self, folded: &FoldedText, findings: &[Finding]) -> Vec<Finding> {
        let to_finding = |(range, id): (Range<usize>, String)| {
            let replacement = self.searcher.as_ref()?.get(&id)?;
            let is_id = matches!(
                replacement,
                Replacement::Field(Kind::Id | Kind::Person(_) | AMBIGUOUS_ID, _)
            );
            let range = folded.original(range).filter(|_| is_id)?;
            (!is_covered(findings, &range)).then(|| Finding::new(range, replacement.clone()))
        };
        let ids = joined_groups(&folded.text).filter_map(to_finding);
        ids.take(REPLACEMENTS_MAX + 1).collect()
    }

    /// Finds the full names whose parts are in two fields of a listing, outside the sorted `findings`.
    fn find_spread_names(&self, text: &str, findings: &[Finding]) -> Vec<Finding> {
        let to_findings = |parts: [Range<usize>; 2]| {
            let name = parts.clone().map(|part| fold(&text[part])).join(" ");
            let replacement = self.searcher.as_ref()?.get(&name)?;
            let new_parts = parts.into_iter().filter(|part| is_outside(findings, part));
            Some(new_parts.map(|part| Finding::new(part, replacement.clone())))
        };
        let pairs = neighbouring_values(text).chain(separated_values(text));
        let pairs = pairs.filter(|parts| parts.iter().all(|part| is_outside(findings, part)));
        // In a column, a surname of several words has been found on its own.
        let names = pairs.chain(values_in_columns(text)).filter_map(to_findings).flatten();
        names.take(REPLACEMENTS_MAX + 1).collect()
    }
}

/// Returns whether none of the sorted `findings` overlaps `range`.
fn is_outside(findings: &[Finding], range: &Range<usize>) -> bool {
    let next = findings.get(findings.partition_point(|finding| finding.range.end <= range.start));
    next.is_none_or(|next| next.range.start >= range.end)
}

/// Returns whether one of the sorted `findings` has all of `range`.
fn is_covered(findings: &[Finding], range: &Range<usize>) -> bool {
    let next = findings.get(findings.partition_point(|finding| finding.range.end <= range.start));
    next.is_some_and(|next| next.range.start <= range.start && range.end <= next.range.end)
}
