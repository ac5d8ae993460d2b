//! Searches free text for known values and for the patterns of personal data.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use regex::Regex;
use unicode_normalization::char::decompose_canonical;

use crate::keys::{Person, find_tokens};
use crate::numbers::check_digit;

/// A part of a text that must be replaced.
pub(crate) struct Finding {
    pub(crate) range: Range<usize>,
    pub(crate) replacement: Replacement,
}

/// The kind of stand-in that replaces a finding.
#[derive(Clone)]
pub(crate) enum Replacement {
    /// A token under this person's key. Without a person, the value counts as its own person.
    Alias(Option<Arc<Person>>),
    Id,
    Number,
}

/// Returns whether `sign` belongs to a script in which names touch other words: Thai, Lao, Japanese, Chinese or Korean.
pub(crate) fn is_unspaced(sign: char) -> bool {
    matches!(sign, '\u{e00}'..='\u{eff}' | '\u{3040}'..='\u{30ff}' | '\u{3400}'..='\u{9fff}' | '\u{ac00}'..='\u{d7af}')
}

/// Returns the words of a name that have at least two characters.
pub(crate) fn words(name: &str) -> impl Iterator<Item = &str> {
    let words = name.split(|sign: char| !sign.is_alphanumeric() && sign != '_');
    words.filter(|word| word.chars().nth(1).is_some())
}

/// Passes `text` to `emit` without case, accents and repeated spaces. Each character comes with its original offset.
fn fold_each(text: &str, mut emit: impl FnMut(char, usize)) {
    let mut follows_space = false;
    for (offset, sign) in text.char_indices() {
        let is_space = sign.is_whitespace();
        match sign {
            _ if is_space && follows_space => {}
            _ if is_space => emit(' ', offset),
            '\0'..='\x7f' => emit(sign.to_ascii_lowercase(), offset),
            '’' | 'ʼ' => emit('\'', offset),
            _ if is_unspaced(sign) => emit(sign, offset),
            _ => decompose_canonical(sign, |part| {
                // Upper case comes first, because it turns ß into SS.
                let letters = part.to_uppercase().flat_map(char::to_lowercase);
                let letters = letters.filter(|letter| !matches!(letter, '\u{300}'..='\u{36f}'));
                letters.for_each(|letter| emit(letter, offset));
            }),
        }
        follows_space = is_space;
    }
}

/// Returns the form of a value in which it is searched for.
pub(crate) fn fold(value: &str) -> String {
    let mut folded = String::with_capacity(value.len());
    fold_each(value, |sign, _| folded.push(sign));
    folded
}

/// A text in the form in which it is searched, with the way back to the original.
pub(crate) struct FoldedText {
    pub(crate) text: String,
    /// The original offset of each byte of `text`, and the original length.
    offsets: Vec<u32>,
}

impl FoldedText {
    pub(crate) fn new(original: &str) -> Self {
        let mut text = String::with_capacity(original.len());
        let mut offsets = Vec::with_capacity(original.len() + 1);
        fold_each(original, |sign, offset| {
            text.push(sign);
            offsets.resize(text.len(), offset as u32);
        });
        offsets.push(original.len() as u32);
        Self { text, offsets }
    }

    /// Returns the original range of a match, unless the match is only a part of a word.
    pub(crate) fn whole_words(&self, range: Range<usize>) -> Option<Range<usize>> {
        let continues_word = |sign: char| sign.is_alphanumeric() && !is_unspaced(sign);
        let is_part =
            self.text[..range.start].ends_with(continues_word) || self.text[range.end..].starts_with(continues_word);
        if is_part && !self.text[range.clone()].contains(is_unspaced) {
            return None;
        }
        let original = *self.offsets.get(range.start)? as usize..*self.offsets.get(range.end)? as usize;
        Some(original).filter(|original| !original.is_empty())
    }
}

/// Finds email addresses, and formatted social security, phone and card numbers.
pub(crate) fn find_patterns(text: &str) -> Vec<Finding> {
    static EMAIL: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(r"[A-Za-z0-9À-ɏ_][A-Za-z0-9À-ɏ_.%+'-]*@[A-Za-z0-9À-ɏ-]+(?:\.[A-Za-z0-9À-ɏ-]+)+")
    });
    static NUMBER: LazyLock<Regex> = LazyLock::new(|| {
        let forms = [
            r"\b\d{4}(?:[ -]\d{4}){3}(?:[ -]\d{3})?",         // card
            r"\b\d{4}[ -]\d{6}[ -]\d{4,5}",                   // American Express, Diners Club
            r"\b[2-6]\d{14,15}",                              // card without spaces
            r"\+\d(?:[ ().-]{0,2}\d){7,14}",                  // international phone
            r"(?:\(\d{3}\) ?|\b\d{3}[ .-])\d{3}[ .-]\d{4}",   // North American phone
            r"\b\d{3}[ -]\d{2}[ -]\d{4}",                     // social security
            r"\b0\d{2,4}[ /-](?:\d{5,8}|\d{3,4}[ -]\d{3,4})", // national phone
        ];
        crate::compile(&format!(r"(?-u:(?:{})\b)", forms.join("|")))
    });
    let is_other_number = |digits: &str| {
        let (body, last_digit) = digits.split_at(digits.len() - 1);
        digits.bytes().all(|byte| byte.is_ascii_digit()) && last_digit.parse() != Ok(check_digit(body))
    };
    let emails = EMAIL.find_iter(text).map(|found| (found.range(), Replacement::Id));
    let numbers = NUMBER.find_iter(text).filter(|found| !is_other_number(found.as_str()));
    let numbers = numbers.map(|found| (found.range(), Replacement::Number));
    emails
        .chain(numbers)
        .map(|(range, replacement)| Finding { range, replacement })
        .collect()
}

/// Sorts the findings in `text`, joins those that overlap, and cuts out the data tokens that the text already has. Of
/// findings with the same range, the first one stays.
pub(crate) fn disjoint(text: &str, mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by_key(|finding| (finding.range.start, std::cmp::Reverse(finding.range.end)));
    findings.dedup_by(|later, earlier| {
        let overlaps = later.range.start < earlier.range.end;
        if overlaps {
            earlier.range.end = earlier.range.end.max(later.range.end);
        }
        overlaps
    });
    let mut tokens = find_tokens(text).peekable();
    let mut pieces = Vec::new();
    for Finding { mut range, replacement } in findings {
        let mut add_piece = |range: Range<usize>| {
            if let Some(piece) = text
                .get(range.clone())
                .filter(|piece| piece.contains(char::is_alphanumeric))
            {
                let range = range.end - piece.trim_start().len()..range.start + piece.trim_end().len();
                let replacement = replacement.clone();
                pieces.push(Finding { range, replacement });
            }
        };
        while let Some(token) = tokens.peek().filter(|token| token.start < range.end).cloned() {
            add_piece(range.start..token.start);
            range.start = range.start.max(token.end);
            if token.end > range.end {
                break;
            }
            tokens.next();
        }
        add_piece(range);
    }
    pieces
}

/// Returns `text` with `replacements`, which must be in order and must not overlap.
pub(crate) fn splice(text: &str, replacements: impl IntoIterator<Item = (Range<usize>, String)>) -> String {
    let mut output = String::with_capacity(text.len());
    let mut position = 0;
    for (range, replacement) in replacements {
        output.extend([&text[position..range.start], &replacement]);
        position = range.end;
    }
    output + &text[position..]
}
