//! Remembers the values that requests have had in place of stand-ins, because a response can repeat them in any field.
//!
//! A single word or a short number can also be ordinary text: a patient is called Low, or has the id 10000. So it is looked
//! for only in the response to its request, or if that could store it, also later in its exact spelling. Outside its
//! person's records, such a later match is removed with its whole field, because a stand-in could change the meaning.

use std::cell::LazyCell;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use crate::json::is_number;
use crate::name_matches::joins_two_names;
use crate::numbers::digits_of;
use crate::rules::Kind;
use crate::text::{Finding, FoldedText, Replacement, continues_word, fold, widen};
use crate::value_searcher::ValueSearcher;
use crate::{Error, REPLACEMENTS_MAX};

/// The total length of the values from which the older half is forgotten.
const MEMORY_BYTES: usize = 1024 * 1024;
/// The fewest characters that a value without letters must have. A shorter one would match too many quantities.
const NUMBER_CHARS_MIN: usize = 5;
/// The length from which a value is found even inside a word.
const DISTINCTIVE_BYTES_MIN: usize = 9;

/// A value that was sent to an API, and the stand-in that the program had sent.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RestoredValue {
    pub(crate) value: String,
    pub(crate) stand_in: String,
    pub(crate) is_only_from_prompt: bool,
}

impl RestoredValue {
    /// Returns the value.
    pub fn value(&self) -> &str {
        &self.value
    }

    /// Returns the stand-in.
    pub fn stand_in(&self) -> &str {
        &self.stand_in
    }

    /// Returns whether only a prompt has had the value, and no response.
    pub fn is_only_from_prompt(&self) -> bool {
        self.is_only_from_prompt
    }

    /// Returns the forms in which a response may have the value, each with its stand-in.
    fn spellings(self) -> impl Iterator<Item = Self> {
        let other = match self.value.rsplit_once(' ') {
            _ if !self.stand_in.contains(char::is_alphabetic) => {
                Some((digits_of(&self.value), digits_of(&self.stand_in)))
            }
            Some((given, family)) => Some((format!("{family}, {given}"), self.stand_in.clone())),
            None => None,
        };
        let in_query = self
            .value
            .contains(' ')
            .then(|| (self.value.replace(' ', "+"), self.stand_in.clone()));
        [self]
            .into_iter()
            .chain(other.into_iter().chain(in_query).map(|(value, stand_in)| Self {
                value,
                stand_in,
                is_only_from_prompt: false,
            }))
    }
}

/// The values of one request. They are looked for until this is dropped.
#[must_use]
#[derive(Clone)]
pub struct OpenRequest {
    values: Arc<ValueSearcher<Arc<str>>>,
}

/// Returns whether a text is unlikely to have this folded value by chance.
fn is_distinctive(value: &str) -> bool {
    let digit_count = value.bytes().filter(u8::is_ascii_digit).count();
    value.len() >= DISTINCTIVE_BYTES_MIN && (value.contains([' ', '@']) || digit_count >= 7)
}

/// Returns whether `range` has only the digits on one side of the point of a decimal number. Some programs append `.0` to
/// integers.
pub(crate) fn is_part_of_decimal(text: &str, range: Range<usize>) -> bool {
    const REST_BYTES_MAX: usize = 32;
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'.';
    let word = text[widen(text, &range, REST_BYTES_MAX, is_part)].trim_end_matches('.');
    let has_fraction = word
        .split_once('.')
        .is_some_and(|(_, fraction)| fraction.contains(|sign| sign != '0'));
    range.len() < DISTINCTIVE_BYTES_MIN.min(word.len()) && has_fraction && is_number(word)
}

/// Returns `range` with the letters that continue its first and its last word, or the digits that continue its numbers.
fn with_rest_of_words(text: &str, range: Range<usize>) -> Range<usize> {
    const REST_CHARS_MAX: usize = 32;
    let length_of_rest = |edge: Option<char>, rest: &mut dyn Iterator<Item = char>| {
        let edge = edge.filter(|edge| continues_word(*edge));
        let continues =
            |sign: &char| continues_word(*sign) && edge.is_some_and(|edge| edge.is_numeric() == sign.is_numeric());
        rest.take(REST_CHARS_MAX)
            .take_while(continues)
            .map(char::len_utf8)
            .sum::<usize>()
    };
    let value = &text[range.clone()];
    let before = length_of_rest(value.chars().next(), &mut text[..range.start].chars().rev());
    range.start - before..range.end + length_of_rest(value.chars().next_back(), &mut text[range.end..].chars())
}

/// Corrects the `echoes` such as "Lee, Bob" in "Ann Lee, Bob Lee", which would make one person of two. They are dropped if
/// `others` have found both names, and otherwise get a token that is nobody's.
pub(crate) fn without_joined_names(text: &str, mut echoes: Vec<Finding>, others: &[Finding]) -> Vec<Finding> {
    // The caller must learn that the search has stopped at the limit.
    if echoes.len() > REPLACEMENTS_MAX {
        return echoes;
    }
    let starts_by_end = LazyCell::new(|| {
        others
            .iter()
            .map(|other| (other.range.end, other.range.start))
            .collect::<HashMap<_, _>>()
    });
    let ends_by_start = LazyCell::new(|| {
        others
            .iter()
            .map(|other| (other.range.start, other.range.end))
            .collect::<HashMap<_, _>>()
    });
    echoes.retain_mut(|echo| {
        let Some(comma) = text[echo.range.clone()]
            .find(", ")
            .map(|offset| echo.range.start + offset)
        else {
            return true;
        };
        if joins_two_names(text, echo.range.clone()) {
            echo.replacement = Replacement::Field(Kind::Id, None);
        }
        !(starts_by_end
            .get(&comma)
            .is_some_and(|start| *start <= echo.range.start)
            && ends_by_start
                .get(&(comma + ", ".len()))
                .is_some_and(|end| *end >= echo.range.end))
    });
    echoes
}

/// The stand-in for a value, and for a short value its exact spelling.
type LastingEcho = (Arc<str>, Option<String>);

/// The latest values that were sent in place of stand-ins.
#[derive(Default)]
pub(crate) struct Echoes {
    open_requests: Vec<Weak<ValueSearcher<Arc<str>>>>,
    newer: ValueSearcher<LastingEcho>,
    older: ValueSearcher<LastingEcho>,
}

impl Echoes {
    pub(crate) fn remember(&mut self, restored: Vec<RestoredValue>, may_be_stored: bool) -> Result<OpenRequest, Error> {
        #[cfg(feature = "sabotage")]
        let restored = if symbolon_sabotage::Bug::EchoPasses.on() {
            Vec::new()
        } else {
            restored
        };
        if self.newer.bytes > MEMORY_BYTES {
            self.older = std::mem::take(&mut self.newer);
        }
        let mut values = ValueSearcher::default();
        for RestoredValue { value, stand_in, .. } in restored.into_iter().flat_map(RestoredValue::spellings) {
            let (folded, stand_in) = (fold(&value), Arc::<str>::from(stand_in));
            let chars_min = match folded.contains(char::is_alphabetic) {
                // Most Chinese and Korean surnames have one character.
                true if folded.contains(|sign| sign >= '\u{1100}') => 1,
                true => 2,
                false => NUMBER_CHARS_MIN,
            };
            if folded.chars().count() < chars_min {
                continue;
            }
            values.insert(&folded, Arc::clone(&stand_in));
            let is_distinctive = is_distinctive(&folded);
            if may_be_stored || is_distinctive {
                self.newer
                    .insert(&folded, (stand_in, (!is_distinctive).then_some(value)));
            }
        }
        values.prepare()?;
        self.newer.prepare()?;
        let values = Arc::new(values);
        self.open_requests.retain(|request| request.strong_count() > 0);
        self.open_requests
            .extend((values.bytes > 0).then(|| Arc::downgrade(&values)));
        Ok(OpenRequest { values })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.newer.bytes + self.older.bytes == 0 && self.open_requests.is_empty()
    }

    /// Finds the values in a `text` that answers `request`. If that is empty, the text may answer any open one.
    pub(crate) fn find(&self, text: &str, request: &[OpenRequest]) -> Vec<Finding> {
        if self.is_empty() {
            return Vec::new();
        }
        let folded = FoldedText::new(text);
        let open_requests: Vec<_> = match request {
            [] => self.open_requests.iter().filter_map(Weak::upgrade).collect(),
            parts => parts.iter().map(|part| Arc::clone(&part.values)).collect(),
        };
        let immediate = open_requests.iter().flat_map(|values| values.find(&folded.text));
        let immediate = immediate.map(|(range, stand_in)| (range, stand_in, None));
        let lasting = self.newer.find(&folded.text).chain(self.older.find(&folded.text));
        let lasting = lasting.map(|(range, (stand_in, spelling))| (range, stand_in, spelling.as_deref()));
        let findings = immediate.chain(lasting).filter_map(|(range, stand_in, spelling)| {
            if range.len() < DISTINCTIVE_BYTES_MIN && folded.is_inside_word(range.clone()) {
                return None;
            }
            if is_part_of_decimal(&folded.text, range.clone()) {
                return None;
            }
            // Eric Anderson is not Eric Anders, but would reveal that name.
            let longer_value = with_rest_of_words(&folded.text, range.clone());
            if longer_value != range {
                return Some(Finding::new(
                    folded.original(longer_value)?,
                    Replacement::Field(Kind::Id, None),
                ));
            }
            let range = folded.original(range)?;
            let replacement = match spelling {
                None if is_distinctive(&fold(&text[range.clone()])) => Replacement::StandIn(Arc::clone(stand_in)),
                None => Replacement::ShortEcho(Arc::clone(stand_in)),
                Some(spelling) if text[range.clone()] == *spelling => Replacement::PossibleEcho(Arc::clone(stand_in)),
                Some(_) => return None,
            };
            Some(Finding::new(range, replacement))
        });
        findings.take(REPLACEMENTS_MAX + 1).collect()
    }
}
