//! Remembers the values in people's records, in order to find them in free text.

use std::collections::HashMap;
use std::sync::Arc;

use aho_corasick::AhoCorasick;

use crate::Error;
use crate::keys::{Person, PersonToken};
use crate::recent::Recent;
use crate::text::{Finding, FoldedText, Replacement, fold, is_unspaced, words};

/// The memory in bytes for the latest people. It is enough for about 20,000 of them.
const MEMORY_BYTES: usize = 12 * 1024 * 1024;
/// The memory in bytes that an entry takes in addition to its text.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// The number of values of each class that are remembered for one person.
const VALUES_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 1024;
/// The fewest characters that a value other than a name must have. Shorter ones would match ordinary text.
const VALUE_CHARS_MIN: usize = 5;
/// The number of a person's name words from which full names are formed.
const NAME_WORDS_MAX: usize = 6;

/// The class of a remembered value. Each class has its own limit, so that many ids cannot displace a name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueClass {
    Name,
    Alias,
    Id,
    Number,
    Birthday,
}

struct KnownPerson {
    person: Arc<Person>,
    /// The values, in folded form and oldest first.
    values: Vec<(ValueClass, String)>,
}

impl KnownPerson {
    fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.values.iter().filter(|(class, _)| *class == ValueClass::Name);
        names.map(|(_, name)| name.as_str())
    }

    fn replacement(&self, class: ValueClass) -> Replacement {
        match class {
            ValueClass::Number => Replacement::Number,
            _ => Replacement::Alias(Some(Arc::clone(&self.person))),
        }
    }

    /// Adds a value, and returns whether it is new.
    fn add(&mut self, class: ValueClass, value: &str) -> bool {
        if class != ValueClass::Name && value.chars().nth(VALUE_CHARS_MIN - 1).is_none() {
            return false;
        }
        let entry = (class, fold(&value[..value.floor_char_boundary(VALUE_BYTES_MAX)]));
        if !entry.1.contains(char::is_alphanumeric) || self.values.contains(&entry) {
            return false;
        }
        if self.values.iter().filter(|(other, _)| *other == class).count() >= VALUES_MAX
            && let Some(oldest) = self.values.iter().position(|(other, _)| *other == class)
        {
            self.values.remove(oldest);
        }
        self.values.push(entry);
        true
    }

    /// Returns the values that identify this person even outside their record. A single word of a name does not.
    fn distinctive_values(&self) -> Vec<(ValueClass, String)> {
        let is_distinctive = |(class, value): &&(ValueClass, String)| match class {
            ValueClass::Name => words(value).nth(1).is_some() || words(value).any(|word| word.contains(is_unspaced)),
            // It may be another person's stand-in.
            ValueClass::Birthday => false,
            ValueClass::Alias | ValueClass::Id | ValueClass::Number => true,
        };
        let mut values: Vec<_> = self.values.iter().filter(is_distinctive).cloned().collect();
        let mut name_words: Vec<&str> = Vec::new();
        for word in self.names().flat_map(words) {
            if name_words.len() < NAME_WORDS_MAX && !name_words.contains(&word) {
                name_words.push(word);
            }
        }
        for first in &name_words {
            let gaps: &[&str] = if first.contains(is_unspaced) {
                &["", " "]
            } else {
                &[" ", ", "]
            };
            for second in name_words.iter().filter(|second| *second != first) {
                values.extend(
                    gaps.iter()
                        .map(|gap| (ValueClass::Name, format!("{first}{gap}{second}"))),
                );
            }
        }
        values
    }
}

/// The values of the latest people.
pub(crate) struct KnownValues {
    people: Recent<PersonToken, KnownPerson>,
    /// A searcher for everyone's distinctive values, and the replacement for each. It is built when it is needed.
    searcher: Option<(AhoCorasick, Vec<Replacement>)>,
}

impl KnownValues {
    pub(crate) fn new() -> Self {
        Self {
            people: Recent::new(MEMORY_BYTES),
            searcher: None,
        }
    }

    pub(crate) fn remember<'a>(&mut self, person: &Arc<Person>, values: impl Iterator<Item = (ValueClass, &'a str)>) {
        let values_so_far = self.people.remove(&person.token()).map(|known| known.values);
        let mut known = KnownPerson {
            person: Arc::clone(person),
            values: values_so_far.unwrap_or_default(),
        };
        for (class, value) in values {
            if known.add(class, value) {
                self.searcher = None;
            }
        }
        let value_bytes = known.values.iter().map(|(_, value)| value.len() + ENTRY_OVERHEAD_BYTES);
        let weight = value_bytes.sum::<usize>() + 4 * ENTRY_OVERHEAD_BYTES;
        self.people.insert(person.token(), known, weight);
    }

    /// Finds one person's values, and each word of their names. Returns `None` if no name of theirs is known.
    pub(crate) fn find_for_person(&self, person: PersonToken, text: &str) -> Option<Vec<Finding>> {
        let known = self
            .people
            .get(&person)
            .filter(|known| known.names().next().is_some())?;
        let folded = FoldedText::new(text);
        let values = known.values.iter().map(|(class, value)| (*class, value.as_str()));
        let name_words = known.names().flat_map(words).map(|word| (ValueClass::Name, word));
        let mut findings = Vec::new();
        for (class, value) in values.chain(name_words) {
            let matches = folded.text.match_indices(value);
            let ranges = matches.filter_map(|(start, _)| folded.whole_words(start..start + value.len()));
            findings.extend(ranges.map(|range| Finding {
                range,
                replacement: known.replacement(class),
            }));
        }
        Some(findings)
    }

    /// Finds the full names and the other distinctive values of all people.
    pub(crate) fn find_for_anyone(&mut self, text: &str) -> Result<Vec<Finding>, Error> {
        let (searcher, replacements) = match &mut self.searcher {
            Some(searcher) => searcher,
            unbuilt => unbuilt.insert(build_searcher(self.people.values())?),
        };
        let folded = FoldedText::new(text);
        let findings = searcher.find_overlapping_iter(&folded.text).filter_map(|found| {
            Some(Finding {
                range: folded.whole_words(found.range())?,
                replacement: replacements.get(found.pattern().as_usize())?.clone(),
            })
        });
        Ok(findings.collect())
    }
}

fn build_searcher<'a>(people: impl Iterator<Item = &'a KnownPerson>) -> Result<(AhoCorasick, Vec<Replacement>), Error> {
    let mut replacements: HashMap<String, Replacement> = HashMap::new();
    for known in people {
        for (class, value) in known.distinctive_values() {
            let replacement = replacements.entry(value).or_insert_with(|| known.replacement(class));
            // A name that several people have must not be attributed to one of them.
            if matches!(replacement, Replacement::Alias(Some(other)) if other.token() != known.person.token()) {
                *replacement = Replacement::Alias(None);
            }
        }
    }
    let (values, replacements): (Vec<String>, Vec<Replacement>) = replacements.into_iter().unzip();
    Ok((AhoCorasick::new(values).map_err(|_| Error::TooLarge)?, replacements))
}
