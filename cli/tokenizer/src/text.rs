//! Prepares free text for searches, and replaces what they find.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use regex::Regex;
use unicode_normalization::char::{compose, decompose_canonical, decompose_compatible, is_combining_mark};

use crate::REPLACEMENTS_MAX;
use crate::escapes::{HIGHLIGHTS, UnescapedText};
use crate::keys::{Person, find_tokens};
use crate::name_matches::FIELD_BOUNDARY;
use crate::patterns::is_part_of_other_value;
use crate::rules::Kind;

/// The longest label, and the most zeros, that can touch a number.
const LABEL_BYTES_MAX: usize = 12;

/// The letters that Unicode does not decompose, as people type them without accents.
const STROKED_LETTERS: [(char, &str); 11] = [
    ('ß', "ss"),
    // Persian keyboards have other forms of these two.
    ('\u{6cc}', "\u{64a}"),
    ('\u{6a9}', "\u{643}"),
    ('ł', "l"),
    ('ø', "o"),
    ('đ', "d"),
    ('ð', "d"),
    ('ħ', "h"),
    ('æ', "ae"),
    ('œ', "oe"),
    ('þ', "th"),
];

/// A part of a text that must be replaced.
pub(crate) struct Finding {
    pub(crate) range: Range<usize>,
    pub(crate) replacement: Replacement,
    /// Whether the value was found only after escapes were decoded.
    pub(crate) is_escaped: bool,
}

impl Finding {
    pub(crate) fn new(range: Range<usize>, replacement: Replacement) -> Self {
        Self {
            range,
            replacement,
            is_escaped: false,
        }
    }
}

/// What replaces a finding.
#[derive(Clone)]
pub(crate) enum Replacement {
    /// The stand-in that the value would get in a field of this kind, in this person's record.
    Field(Kind, Option<Arc<Person>>),
    /// This stand-in, which a request had in place of the value.
    StandIn(Arc<str>),
    /// The same for a short value in an open request. Another person's record may have that word or number by chance.
    ShortEcho(Arc<str>),
    /// The same for a short value in an earlier write, which any text may have by chance.
    PossibleEcho(Arc<str>),
}

/// Returns what `search` finds in `text`, as it is written and with its escapes decoded.
pub(crate) fn find_through_escapes(text: &str, mut search: impl FnMut(&str) -> Vec<Finding>) -> Vec<Finding> {
    let Some(unescaped) = UnescapedText::new(text) else {
        return search(text);
    };
    let in_original = |finding: Finding| {
        let range = unescaped.original(finding.range)?;
        let written = &text[range.clone()];
        // The tag after a value stays.
        let written = HIGHLIGHTS
            .iter()
            .find_map(|tag| written.strip_suffix(tag))
            .unwrap_or(written);
        Some(Finding {
            range: range.start..range.start + written.len(),
            is_escaped: true,
            ..finding
        })
    };
    let findings: Vec<Finding> = search(&unescaped.text).into_iter().filter_map(in_original).collect();
    let mut literal_findings = search(text);
    // A search stops at the limit, and the caller must learn that.
    if findings.len().max(literal_findings.len()) > REPLACEMENTS_MAX {
        return findings.into_iter().chain(literal_findings).collect();
    }
    let mut findings = joined(findings);
    // In `C:\nancy`, the backslash begins no escape. But in `\nada@example.org`, the `n` must stay.
    literal_findings.retain(|literal| {
        let next = findings.get(findings.partition_point(|finding| finding.range.end <= literal.range.start));
        next.is_none_or(|next| next.range.start >= literal.range.end)
    });
    findings.append(&mut literal_findings);
    findings
}

/// Returns whether `sign` belongs to a script in which names touch other words: Thai, Lao, Japanese, Chinese or Korean.
pub(crate) fn is_unspaced(sign: char) -> bool {
    matches!(sign, '\u{e00}'..='\u{eff}' | '\u{3040}'..='\u{30ff}' | '\u{3400}'..='\u{9fff}' | '\u{ac00}'..='\u{d7af}')
}

pub(crate) fn continues_word(sign: char) -> bool {
    sign.is_alphanumeric() && !is_unspaced(sign)
}

/// Returns whether `sign` is a letter or a digit, or joins two letters in a script of India, or is a tone mark in Thai or Lao.
fn is_in_word(sign: char) -> bool {
    sign.is_alphanumeric() || matches!(sign, '\u{900}'..='\u{eff}') && is_combining_mark(sign)
}

/// Returns the words of a name that have at least two characters.
pub(crate) fn words(name: &str) -> impl Iterator<Item = &str> {
    let words = name.split(|sign: char| !is_in_word(sign) && sign != '_');
    // A suffix can follow the mark that ends a Tamil name.
    let words = words
        .map(|word| word.trim_end_matches(|sign: char| !sign.is_alphanumeric() && sign != '_' && !is_unspaced(sign)));
    words.filter(|word| word.chars().nth(1).is_some())
}

/// Passes `text` to `emit` without case, accents and repeated spaces. Each character comes with its original offset.
fn fold_each(text: &str, mut emit: impl FnMut(char, usize)) {
    let mut follows_space = false;
    let mut signs = text.char_indices().peekable();
    while let Some((offset, mut sign)) = signs.next() {
        // macOS writes Korean syllables and voiced kana in parts.
        while (is_unspaced(sign) || matches!(sign, '\u{1100}'..='\u{1112}'))
            && let Some(composed) = signs.peek().and_then(|(_, next)| compose(sign, *next))
        {
            (sign, _) = (composed, signs.next());
        }
        let is_space = sign.is_whitespace() || sign == '+' && is_space_in_form(&text[..offset], &text[offset + 1..]);
        match sign {
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{feff}' => continue,
            _ if is_space && follows_space => {}
            _ if is_space => emit(' ', offset),
            '\0'..='\x7f' => emit(sign.to_ascii_lowercase(), offset),
            '’' | 'ʼ' | 'ʻ' => emit('\'', offset),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => emit('-', offset),
            // East Asian keyboards type letters and digits in full width, and older systems have kana in half width.
            'ﾞ' | 'ﾟ' => {}
            '\u{ff01}'..='\u{ff9d}' => decompose_compatible(sign, |part| {
                emit(
                    with_voicing_mark(part, &text[offset + sign.len_utf8()..]).to_ascii_lowercase(),
                    offset,
                )
            }),
            _ if is_unspaced(sign) => emit(sign, offset),
            _ => decompose_canonical(sign, |part| {
                // Upper case comes first, because it turns ß into SS.
                let letters = part.to_uppercase().flat_map(char::to_lowercase);
                let letters = letters.filter(|letter| !matches!(letter, '\u{300}'..='\u{36f}' | '\u{591}'..='\u{5bd}' | '\u{5c1}' | '\u{5c2}' | '\u{64b}'..='\u{65f}'));
                letters.for_each(
                    |letter| match STROKED_LETTERS.iter().find(|(stroked, _)| *stroked == letter) {
                        Some((_, plain)) => plain.chars().for_each(|letter| emit(letter, offset)),
                        None => emit(letter, offset),
                    },
                );
            }),
        }
        follows_space = is_space;
    }
}

/// Returns whether a plus sign between these texts may be how a form writes a space.
fn is_space_in_form(before: &str, after: &str) -> bool {
    before.ends_with(char::is_alphabetic)
        || before.ends_with(|sign: char| sign.is_ascii_digit() || sign == ')')
            && after.starts_with(|sign: char| sign.is_alphanumeric() || sign == '(')
}

/// Returns `kana` with the mark that half-width text has `after` it.
fn with_voicing_mark(kana: char, after: &str) -> char {
    let voiced = match after.chars().next() {
        Some('ﾞ') => compose(kana, '\u{3099}'),
        Some('ﾟ') => compose(kana, '\u{309a}'),
        _ => None,
    };
    voiced.unwrap_or(kana)
}

/// Returns whether folding changes only the case of `text`, which is much faster.
fn folds_in_place(text: &str) -> bool {
    // Without an early end, the compiler examines many bytes at once.
    let is_plain = |byte: u8| matches!(byte, b' '..=b'~') & (byte != b'+');
    text.bytes().fold(true, |all, byte| all & is_plain(byte)) && !text.contains("  ")
}

/// Returns the form of a value in which it is searched for.
pub(crate) fn fold(value: &str) -> String {
    if folds_in_place(value) {
        return value.to_ascii_lowercase();
    }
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
        if folds_in_place(original) {
            return Self {
                text: original.to_ascii_lowercase(),
                offsets: (0..=original.len() as u32).collect(),
            };
        }
        let mut text = String::with_capacity(original.len());
        let mut offsets = Vec::with_capacity(original.len() + 1);
        fold_each(original, |sign, offset| {
            text.push(sign);
            (0..sign.len_utf8()).for_each(|_| offsets.push(offset as u32));
        });
        offsets.push(original.len() as u32);
        Self { text, offsets }
    }

    /// Returns the text without the commas, underscores, initials and boundaries of fields that can separate the parts of
    /// a name, if it has any.
    pub(crate) fn without_name_separators(&self) -> Option<Self> {
        static SEPARATOR: LazyLock<Regex> = LazyLock::new(|| {
            crate::compile(&format!(
                r"{FIELD_BOUNDARY}|, ?(?:mrs?|ms|miss|mx|dr|prof)\.? |,? (?:jr|sr|ii|iii)\.?, |(?: ?, ?| )(?:(?:\p{{Ll}}\.){{0,2}}\p{{Ll}}\.? )+| ?, ?|\\ |[_.-]"
            ))
        });
        let (mut text, mut offsets, mut position) = (String::new(), Vec::new(), 0);
        // A point or a hyphen can be a part of a number.
        let is_between_words = |separator: &regex::Match<'_>| {
            !matches!(separator.as_str(), "." | "-")
                || self.text[..separator.start()].ends_with(char::is_alphabetic)
                    && self.text[separator.end()..].starts_with(char::is_alphabetic)
        };
        for separator in SEPARATOR.find_iter(&self.text).filter(is_between_words) {
            text.extend([&self.text[position..separator.start()], " "]);
            offsets.extend(self.offsets.get(position..=separator.start())?);
            position = separator.end();
        }
        text += self.text.get(position..).filter(|_| position > 0)?;
        offsets.extend(self.offsets.get(position..)?);
        Some(Self { text, offsets })
    }

    /// Returns whether a match is only a part of a word.
    pub(crate) fn is_inside_word(&self, range: Range<usize>) -> bool {
        let touches_word =
            self.text[..range.start].ends_with(continues_word) || self.text[range.end..].starts_with(continues_word);
        touches_word && !self.text[range].contains(is_unspaced)
    }

    /// Returns whether a match has only words, and touches no letter, as in `smith2026.pdf`. It is too long to be a part of
    /// a code or a hash by chance.
    fn is_name_among_digits(&self, range: Range<usize>) -> bool {
        const LETTERS_MIN: usize = 4;
        let value = &self.text[range.clone()];
        value.chars().count() >= LETTERS_MIN
            && value.chars().all(|sign| sign.is_alphabetic() || " '-".contains(sign))
            && !value.chars().all(|sign| sign.is_ascii_hexdigit() || sign == '-')
            && !self.text[..range.start].ends_with(char::is_alphabetic)
            && !self.text[range.end..].starts_with(char::is_alphabetic)
    }

    /// Returns `range` with its leading zeros, if it is a number that touches only a label, as in `mrn600123`, or if it has
    /// punctuation, also a suffix, as in `617-555-0101x22`. The letters of a hash are no label.
    fn labelled_number(&self, range: Range<usize>) -> Option<Range<usize>> {
        let (value, after) = (&self.text[range.clone()], &self.text[range.end..]);
        let is_digit = |sign: char| sign.is_ascii_digit();
        if !value.starts_with(is_digit) || value.contains(char::is_alphabetic) {
            return None;
        }
        let zero_count = self.text[..range.start].bytes().rev().take(LABEL_BYTES_MAX);
        let start = range.start - zero_count.take_while(|byte| *byte == b'0').count();
        let before = self.text[..start].bytes().rev().take(LABEL_BYTES_MAX);
        let (rest, label) = self.text[..start].split_at(start - before.take_while(u8::is_ascii_alphabetic).count());
        let is_label = label.is_empty() || label.len() > 1 && !label.bytes().all(|byte| byte.is_ascii_hexdigit());
        let may_have_suffix = !value.chars().all(is_digit) && !after.starts_with(is_digit);
        let ends_word = may_have_suffix || !after.starts_with(continues_word);
        (is_label && !rest.ends_with(continues_word) && ends_word).then_some(start..range.end)
    }

    /// Returns the original range of a match, unless the match is only a part of a word or of a number.
    pub(crate) fn whole_words(&self, mut range: Range<usize>) -> Option<Range<usize>> {
        if self.is_inside_word(range.clone()) && !self.is_name_among_digits(range.clone()) {
            range = self.labelled_number(range)?;
        }
        let (value, after) = (&self.text[range.clone()], &self.text[range.end..]);
        // With a tone mark, a Thai syllable is another word.
        if after.starts_with(|sign| is_unspaced(sign) && is_combining_mark(sign)) {
            return None;
        }
        // Some programs append `.0` to integers.
        let has_zero = after
            .strip_prefix(".0")
            .is_some_and(|rest| !rest.starts_with(continues_word));
        let number = range.start..range.end + 2 * usize::from(has_zero);
        if value.bytes().all(|byte| byte.is_ascii_digit()) && is_part_of_other_value(&self.text, number) {
            return None;
        }
        self.original(range)
    }

    /// Returns the original range of a match.
    pub(crate) fn original(&self, range: Range<usize>) -> Option<Range<usize>> {
        let original = *self.offsets.get(range.start)? as usize..*self.offsets.get(range.end)? as usize;
        Some(original).filter(|original| !original.is_empty())
    }
}

/// Sorts `findings`, and joins those that overlap. Of findings with the same range, the first one stays.
fn joined(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by_key(|finding| (finding.range.start, std::cmp::Reverse(finding.range.end)));
    findings.dedup_by(|later, earlier| {
        let overlaps = later.range.start < earlier.range.end;
        if overlaps {
            earlier.range.end = earlier.range.end.max(later.range.end);
        }
        overlaps
    });
    findings
}

/// Joins the findings in `text`, and cuts out the data tokens that it already has.
pub(crate) fn disjoint(text: &str, findings: Vec<Finding>) -> Vec<Finding> {
    let mut tokens = find_tokens(text).peekable();
    let mut pieces = Vec::new();
    for Finding {
        mut range,
        replacement,
        is_escaped,
    } in joined(findings)
    {
        let mut add_piece = |range: Range<usize>| {
            if let Some(piece) = text
                .get(range.clone())
                .filter(|piece| piece.contains(char::is_alphanumeric))
            {
                let range = range.end - piece.trim_start().len()..range.start + piece.trim_end().len();
                let replacement = replacement.clone();
                pieces.push(Finding {
                    range,
                    replacement,
                    is_escaped,
                });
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

/// Returns `range` with the adjoining bytes for which `is_part` holds, at most `bytes_max` on each side.
pub(crate) fn widen(text: &str, range: &Range<usize>, bytes_max: usize, is_part: impl Fn(&u8) -> bool) -> Range<usize> {
    let before = text[..range.start].bytes().rev().take(bytes_max).take_while(&is_part);
    let after = text[range.end..].bytes().take(bytes_max).take_while(&is_part);
    range.start - before.count()..range.end + after.count()
}
