//! Finds the values in a prompt that count only near their person's name or id: birthdays, and identifiers with other
//! punctuation. Elsewhere, such a date may be another person's stand-in.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;

use crate::REPLACEMENTS_MAX;
use crate::birthdays::{Day, find_birthday, find_days, find_unix_birthday};
use crate::keys::{Keys, PersonToken};
use crate::known_person::{KnownPerson, NAME_WORDS_MAX};
use crate::known_values::{KnownValues, REGROUPED_VALUES_MAX};
use crate::text::{Finding, FoldedText, Replacement, words};
use crate::value_classes::{ValueClass, name_checksum};
use crate::value_forms::find_with_other_separators;

/// The length of the blocks into which a text is divided. A value is near a name in its own block or in a neighbouring one.
const BLOCK_BYTES: usize = 500;
/// The length from which a word with digits may be a kept id, and is no day or dose.
const KEPT_ID_BYTES_MIN: usize = 3;
/// The most people with the same birthday and the same word in their names who are checked.
const NAMESAKES_MAX: usize = 64;

/// The birthdays of the known people, by which a date leads to the few people whom the text around it may name.
#[derive(Default)]
pub(crate) struct BirthdayIndex {
    people: HashMap<Day, HashSet<PersonToken>>,
    /// For each of those, the checksums of the words of their names.
    name_words: BTreeSet<(Day, u16, PersonToken)>,
}

impl BirthdayIndex {
    pub(crate) fn add(&mut self, token: PersonToken, known: &KnownPerson) {
        for (_, day) in known.birthdays().flat_map(find_days) {
            self.people.entry(day).or_default().insert(token);
            let own_words = known.names().flat_map(words).take(NAME_WORDS_MAX);
            self.name_words
                .extend(own_words.map(|word| (day, name_checksum(word), token)));
        }
    }

    /// Returns the people born on `day` who may have `word` in their names.
    fn with_word(&self, day: Day, word: &str) -> impl Iterator<Item = PersonToken> {
        let checksum = name_checksum(word);
        let entries = self
            .name_words
            .range((day, checksum, PersonToken::FIRST)..)
            .take(NAMESAKES_MAX);
        entries.map_while(move |(other_day, other, token)| ((*other_day, *other) == (day, checksum)).then_some(*token))
    }
}

/// The people whom the end of the latest texts has named. A prompt can have a name in one turn, and the birthday in the next.
#[derive(Default)]
pub struct EarlierNames {
    /// Each person, with the number of bytes since their name.
    distances: BTreeMap<PersonToken, usize>,
}

impl EarlierNames {
    /// Continues after a text of this `length`, which has these `findings`.
    pub(crate) fn advance(&mut self, length: usize, findings: &[Finding]) {
        self.distances.values_mut().for_each(|distance| *distance += length);
        // A birthday that many people share must not keep all of them near.
        let mut ranges = HashSet::new();
        let named = findings.iter().filter_map(|finding| match &finding.replacement {
            Replacement::Field(_, Some(person)) if ranges.insert(&finding.range) => {
                Some((person.token(), length.saturating_sub(finding.range.end)))
            }
            _ => None,
        });
        self.distances
            .extend(named.filter(|(_, distance)| *distance <= 2 * BLOCK_BYTES));
        // Some texts are searched twice.
        self.distances.retain(|_, distance| *distance <= 2 * BLOCK_BYTES);
    }
}

impl KnownValues {
    /// Finds such values, near the `findings` for names and ids, and at the beginning near the `earlier` ones.
    pub(crate) fn find_values_near(
        &self,
        text: &str,
        findings: &[Finding],
        earlier: &EarlierNames,
        keys: &Keys,
    ) -> Vec<Finding> {
        let named_people = findings.iter().filter_map(|finding| match &finding.replacement {
            Replacement::Field(_, Some(person)) => Some((finding.range.start / BLOCK_BYTES, person.token())),
            _ => None,
        });
        let mut places: BTreeSet<(usize, PersonToken)> = named_people.collect();
        places.extend(earlier.distances.keys().map(|person| (0, *person)));
        places.extend(self.people_beside_their_birthdays(text, keys));
        let mut values = Vec::new();
        for (block, person) in places {
            let Some(known) = self.of_person(person) else { continue };
            let window = around(text, block);
            let in_text = |(range, class): (Range<usize>, ValueClass)| {
                Finding::new(
                    window.start + range.start..window.start + range.end,
                    known.replacement(class),
                )
            };
            values.extend(find_values(known, &text[window.clone()]).into_iter().map(in_text));
            if values.len() > REPLACEMENTS_MAX {
                break;
            }
        }
        values
    }

    /// Returns the people whose birthday is near their name or their id, each with its block. No finding says whose that is
    /// if they have a namesake, were erased, or keep their id.
    fn people_beside_their_birthdays(&self, text: &str, keys: &Keys) -> Vec<(usize, PersonToken)> {
        let folded = FoldedText::new(text);
        let days = find_days(&folded.text).filter_map(|(range, day)| Some((folded.original(range)?.start, day)));
        let days = days
            .map(|(start, day)| (start / BLOCK_BYTES, day))
            .filter(|(_, day)| self.birthdays.people.contains_key(day));
        let mut days: Vec<_> = days.collect();
        days.sort_unstable();
        days.dedup();
        let mut people = Vec::new();
        for days in days.chunk_by(|first, second| first.0 == second.0) {
            let Some((block, _)) = days.first() else { continue };
            let window = &text[around(text, *block)];
            let folded = FoldedText::new(window);
            let nearby_words: HashSet<&str> = words(&folded.text).collect();
            let ids = window.split(|sign: char| !sign.is_alphanumeric() && sign != '-');
            let ids: HashSet<&str> = ids
                .filter(|id| id.len() >= KEPT_ID_BYTES_MIN && id.contains(char::is_numeric))
                .collect();
            let nearby_people: HashSet<PersonToken> = ids.into_iter().map(|id| keys.person_token(id)).collect();
            let has_name = |known: &KnownPerson| {
                let own_words: HashSet<&str> = known.names().flat_map(words).collect();
                own_words.intersection(&nearby_words).nth(1).is_some()
            };
            for (_, day) in days {
                let Some(born) = self.birthdays.people.get(day) else {
                    continue;
                };
                let candidates: BTreeSet<PersonToken> = match born.len() <= NAMESAKES_MAX {
                    true => born.iter().copied().collect(),
                    false => nearby_words
                        .iter()
                        .flat_map(|word| self.birthdays.with_word(*day, word))
                        .collect(),
                };
                let by_name = candidates
                    .into_iter()
                    .filter(|person| self.of_person(*person).is_some_and(has_name));
                let by_id = nearby_people.intersection(born).copied();
                people.extend(by_name.chain(by_id).map(|person| (*block, person)));
            }
        }
        people
    }
}

/// Returns the range of `block` and its neighbours in `text`.
fn around(text: &str, block: usize) -> Range<usize> {
    text.floor_char_boundary(block.saturating_sub(1) * BLOCK_BYTES)..text.floor_char_boundary((block + 2) * BLOCK_BYTES)
}

/// Finds the birthdays of one person in `text`, and their identifiers with other punctuation.
fn find_values(known: &KnownPerson, text: &str) -> Vec<(Range<usize>, ValueClass)> {
    let folded = FoldedText::new(text);
    let birthdays = known
        .birthdays()
        .flat_map(|birthday| find_birthday(birthday, &folded.text).chain(find_unix_birthday(birthday, &folded.text)));
    let birthdays = birthdays.filter_map(|range| Some((folded.original(range)?, ValueClass::Birthday)));
    let identifiers = known
        .values
        .iter()
        .filter(|(class, _)| matches!(class, ValueClass::Id(..)));
    let identifiers = identifiers.take(REGROUPED_VALUES_MAX).flat_map(|(class, value)| {
        let ranges = find_with_other_separators(value, &folded.text);
        ranges.filter_map(|range| Some((folded.whole_words(range)?, *class)))
    });
    birthdays.chain(identifiers).collect()
}
