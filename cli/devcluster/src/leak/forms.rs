//! Needles, the secrets to search for, and their encodings: raw, hex, base64 at its three alignments, UTF-16 and
//! reversed.

use std::fmt;

use aho_corasick::{AhoCorasick, AhoCorasickKind, MatchKind};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use zeroize::Zeroizing;

use crate::limits::{
    HALF_SEARCH_BYTES_MIN, NEEDLE_BYTES_MIN, NEEDLE_BYTES_SEARCHED, PART_DISTINCT_MIN, PART_SEARCH_BYTES_MIN,
    PARTS_SEARCHED,
};

/// A secret value that the leak scan searches for, with the name that reports use for it.
#[derive(Clone)]
pub struct Needle {
    name: String,
    bytes: Zeroizing<Vec<u8>>,
}

impl Needle {
    /// Creates a secret value for the leak scan to search for. Reports show its name, never its bytes.
    pub fn new(name: impl Into<String>, bytes: &[u8]) -> Self {
        Self {
            name: name.into(),
            bytes: Zeroizing::new(bytes.to_vec()),
        }
    }

    /// Returns the name under which the leak scan reports this secret.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Debug for Needle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Needle({:?}, ..)", self.name)
    }
}

/// The reason why the leak scan cannot search for a set of secrets (needles).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadNeedle {
    /// A secret to search for is so short that it would be found by chance.
    #[error("the needle {name:?} has {bytes} bytes; it needs at least {NEEDLE_BYTES_MIN}, or it could match by chance")]
    TooShort {
        /// The name under which the leak scan reports the secret.
        name: String,
        /// The length of the secret, in bytes.
        bytes: usize,
    },
    /// A secret to search for is all zeros, which occur everywhere.
    #[error("the needle {name:?} is all zeros, which would match every file")]
    Zeros {
        /// The name under which the leak scan reports the secret.
        name: String,
    },
    /// No secrets to search for were given.
    #[error("there is no needle: such a search cannot fail")]
    None,
    /// There are too many secrets to search for: the Aho-Corasick automaton would be too large.
    #[error("the needles do not fit into one automaton: {reason}")]
    TooMany {
        /// The error message of the Aho-Corasick library.
        reason: String,
    },
}

/// The form in which the leak scan found a secret: in a certain encoding, or only a part of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Form {
    /// The raw bytes.
    Raw,
    /// The second half of the raw bytes. It is searched for separately, because the allocator overwrites the first
    /// bytes of freed memory.
    RawHalf,
    /// One excerpt of a long secret, as raw bytes. The number says which excerpt.
    RawPart(u8),
    /// The secret that the leak scan searches for, encoded as lower-case hex.
    HexLower,
    /// Hex, upper case.
    HexUpper,
    /// The secret in base64 with `+/`. The number is the secret's offset within one of base64's three-byte groups.
    Base64(u8),
    /// The secret in base64 with `-_`. The number is the secret's offset within one of base64's three-byte groups.
    Base64Url(u8),
    /// UTF-16, little-endian, one unit for each byte.
    Utf16Le,
    /// UTF-16, big-endian.
    Utf16Be,
    /// The bytes in reverse order, as big numbers are stored in memory.
    Reversed,
    /// The second half of the secret's bytes after their order has been reversed.
    ReversedHalf,
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raw => f.write_str("raw"),
            Self::RawHalf => f.write_str("raw, second half"),
            Self::RawPart(part) => write!(f, "raw, part {part}"),
            Self::HexLower => f.write_str("hex"),
            Self::HexUpper => f.write_str("HEX"),
            Self::Base64(shift) => write!(f, "base64+{shift}"),
            Self::Base64Url(shift) => write!(f, "base64url+{shift}"),
            Self::Utf16Le => f.write_str("UTF-16LE"),
            Self::Utf16Be => f.write_str("UTF-16BE"),
            Self::Reversed => f.write_str("reversed"),
            Self::ReversedHalf => f.write_str("reversed, second half"),
        }
    }
}

/// A set of secrets to search for, compiled in all their encodings into one Aho-Corasick automaton.
pub struct Needles {
    automaton: AhoCorasick,
    /// For each search pattern, the index of the secret that it comes from, and its encoding.
    pattern_origins: Vec<(usize, Form)>,
    names: Vec<String>,
}

impl fmt::Debug for Needles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Needles")
            .field("names", &self.names)
            .finish_non_exhaustive()
    }
}

impl Needles {
    /// Compiles the secrets to search for, in all their encodings, into one Aho-Corasick automaton.
    ///
    /// # Errors
    /// [`BadNeedle`].
    pub fn compile(needles: &[Needle]) -> Result<Self, BadNeedle> {
        if needles.is_empty() {
            return Err(BadNeedle::None);
        }
        let mut patterns: Vec<Zeroizing<Vec<u8>>> = Vec::new();
        let mut pattern_origins = Vec::new();
        for (number, needle) in needles.iter().enumerate() {
            if needle.bytes.len() < NEEDLE_BYTES_MIN {
                return Err(BadNeedle::TooShort {
                    name: needle.name.clone(),
                    bytes: needle.bytes.len(),
                });
            }
            if needle.bytes.iter().all(|byte| *byte == 0) {
                return Err(BadNeedle::Zeros {
                    name: needle.name.clone(),
                });
            }
            for (form, pattern) in forms(&needle.bytes) {
                patterns.push(pattern);
                pattern_origins.push((number, form));
            }
        }
        let automaton = AhoCorasick::builder()
            .match_kind(MatchKind::Standard)
            .kind(Some(AhoCorasickKind::DFA))
            .build(patterns.iter().map(|pattern| pattern.as_slice()))
            .map_err(|error| BadNeedle::TooMany {
                reason: error.to_string(),
            })?;
        Ok(Self {
            automaton,
            pattern_origins,
            names: needles.iter().map(|needle| needle.name.clone()).collect(),
        })
    }

    /// Returns the names of the secrets to search for, in the order in which they were given.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the length of the longest search pattern, in bytes.
    pub(crate) fn max_pattern_len(&self) -> usize {
        self.automaton.max_pattern_len()
    }

    /// Returns every occurrence of a secret in `text`, including overlapping ones. Each has its start, its end, its
    /// encoding and the secret's name.
    pub(crate) fn find<'n, 't>(
        &'n self,
        text: &'t [u8],
    ) -> impl Iterator<Item = (usize, usize, Form, &'n str)> + use<'n, 't> {
        self.automaton.find_overlapping_iter(text).filter_map(|hit| {
            let (number, form) = self.pattern_origins.get(hit.pattern().as_usize())?;
            Some((hit.start(), hit.end(), *form, self.names.get(*number)?.as_str()))
        })
    }
}

/// Returns the byte patterns with which the leak scan searches for one secret, each with the encoding or part that it
/// represents.
fn forms(needle: &[u8]) -> Vec<(Form, Zeroizing<Vec<u8>>)> {
    let head = needle.get(..NEEDLE_BYTES_SEARCHED).unwrap_or(needle);
    let reversed: Zeroizing<Vec<u8>> = Zeroizing::new(head.iter().rev().copied().collect());
    let mut forms = vec![
        (Form::Raw, Zeroizing::new(head.to_vec())),
        (Form::HexLower, Zeroizing::new(hex::encode(head).into_bytes())),
        (Form::HexUpper, Zeroizing::new(hex::encode_upper(head).into_bytes())),
        (
            Form::Utf16Le,
            Zeroizing::new(head.iter().flat_map(|byte| [*byte, 0]).collect()),
        ),
        (
            Form::Utf16Be,
            Zeroizing::new(head.iter().flat_map(|byte| [0, *byte]).collect()),
        ),
    ];
    for shift in 0..3 {
        forms.push((Form::Base64(shift), base64(head, shift, &STANDARD_NO_PAD)));
        forms.push((Form::Base64Url(shift), base64(head, shift, &URL_SAFE_NO_PAD)));
    }
    if needle.len() >= HALF_SEARCH_BYTES_MIN {
        let half = |bytes: &[u8]| Zeroizing::new(bytes.get(bytes.len() / 2..).unwrap_or_default().to_vec());
        forms.push((
            Form::RawHalf,
            half(needle.get(..NEEDLE_BYTES_SEARCHED * 2).unwrap_or(needle)),
        ));
        forms.push((Form::ReversedHalf, half(&reversed)));
    }
    forms.push((Form::Reversed, reversed));
    if needle.len() >= PART_SEARCH_BYTES_MIN {
        forms.extend((1..PARTS_SEARCHED).filter_map(|number| Some((Form::RawPart(number), part(needle, number)?))));
    }
    forms
}

/// Returns sample `number` of a long secret, which the leak scan searches for separately. Returns `None` if the sample
/// has so few distinct bytes that unrelated files are likely to contain it.
fn part(needle: &[u8], number: u8) -> Option<Zeroizing<Vec<u8>>> {
    let from = needle.len() / usize::from(PARTS_SEARCHED) * usize::from(number);
    let part = needle.get(from..from + NEEDLE_BYTES_SEARCHED)?;
    let mut seen = [false; 256];
    let distinct = part
        .iter()
        .filter(|byte| {
            let slot = seen.get_mut(usize::from(**byte));
            slot.is_some_and(|seen| !std::mem::replace(seen, true))
        })
        .count();
    (distinct >= PART_DISTINCT_MIN).then(|| Zeroizing::new(part.to_vec()))
}

/// Encodes the secret `needle` in base64, as if it began `shift` bytes into one of base64's three-byte groups. Returns
/// only the characters that do not depend on the surrounding bytes.
fn base64(needle: &[u8], shift: u8, alphabet: &impl Engine) -> Zeroizing<Vec<u8>> {
    let shift = usize::from(shift);
    let mut bytes = Zeroizing::new(vec![0; shift]);
    bytes.extend_from_slice(needle);
    let text = Zeroizing::new(alphabet.encode(&*bytes));
    // A character holds 6 bits. The slice leaves out characters that also hold bits of the bytes before or after the
    // needle.
    let from = (shift * 8).div_ceil(6);
    let to = bytes.len() * 8 / 6;
    Zeroizing::new(text.as_bytes().get(from..to).unwrap_or_default().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn matching_forms(needles: &Needles, text: &[u8]) -> Vec<Form> {
        let mut matches: Vec<Form> = needles.find(text).map(|(_, _, form, _)| form).collect();
        matches.sort_unstable();
        matches.dedup();
        matches
    }

    #[test]
    fn a_needle_that_chance_would_find_is_refused() {
        let error = Needles::compile(&[Needle::new("pin", b"1234567")]).unwrap_err();
        assert_eq!(
            error,
            BadNeedle::TooShort {
                name: "pin".into(),
                bytes: 7
            }
        );
    }

    #[test]
    fn a_needle_of_zeros_is_refused() {
        let error = Needles::compile(&[Needle::new("key", &[0; 32])]).unwrap_err();
        assert_eq!(error, BadNeedle::Zeros { name: "key".into() });
    }

    #[test]
    fn a_search_without_needles_is_refused_because_it_cannot_fail() {
        assert_eq!(Needles::compile(&[]).unwrap_err(), BadNeedle::None);
    }

    #[test]
    fn a_part_of_a_long_needle_is_found_without_its_beginning() {
        let value: Vec<u8> = (0_u32..256 * 1024)
            .flat_map(|word| (word.wrapping_mul(2_654_435_761)).to_be_bytes())
            .collect();
        let needles = Needles::compile(&[Needle::new("value", &value)]).unwrap();
        let (half, eighth) = (value.len() / 2, value.len() / 8);
        assert!(matching_forms(&needles, &value[half - 1..half + eighth]).contains(&Form::RawPart(8)));
        assert!(
            !matching_forms(&needles, &value[..eighth / 4])
                .iter()
                .any(|form| matches!(form, Form::RawPart(_)))
        );
    }

    #[test]
    fn parts_of_a_long_needle_that_are_in_any_file_are_not_searched() {
        let mut value = vec![0; 64 * 1024];
        for (index, byte) in value.iter_mut().take(1024).enumerate() {
            *byte = (index % 251) as u8 + 1;
        }
        let needles = Needles::compile(&[Needle::new("value", &value)]).unwrap();
        assert_eq!(matching_forms(&needles, &[0; 4096]), []);
    }

    #[test]
    fn a_needle_is_never_shown() {
        let needle = Needle::new("value", b"hunter2-hunter2");
        assert_eq!(format!("{needle:?}"), "Needle(\"value\", ..)");
        let compiled = Needles::compile(&[needle]).unwrap();
        assert!(!format!("{compiled:?}").contains("hunter2"));
    }

    proptest! {
        #[test]
        fn base64_of_any_text_around_a_needle_is_found(
            before in proptest::collection::vec(any::<u8>(), 0..9),
            needle in proptest::collection::vec(1_u8.., 12..100),
            after in proptest::collection::vec(any::<u8>(), 0..9),
        ) {
            let needles = Needles::compile(&[Needle::new("n", &needle)]).unwrap();
            let whole = [before.as_slice(), &needle, &after].concat();
            let shift = u8::try_from(before.len() % 3).unwrap();
            let standard = base64::engine::general_purpose::STANDARD.encode(&whole);
            prop_assert!(matching_forms(&needles, standard.as_bytes()).contains(&Form::Base64(shift)));
            let url = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(&whole);
            prop_assert!(matching_forms(&needles, url.as_bytes()).contains(&Form::Base64Url(shift)));
        }

        #[test]
        fn every_other_form_is_found(needle in proptest::collection::vec(1_u8.., 8..200)) {
            let needles = Needles::compile(&[Needle::new("n", &needle)]).unwrap();
            let reversed: Vec<u8> = needle.iter().rev().copied().collect();
            let utf16 = |wide: fn(u8) -> [u8; 2]| needle.iter().flat_map(|byte| wide(*byte)).collect::<Vec<u8>>();
            prop_assert!(matching_forms(&needles, &needle).contains(&Form::Raw));
            prop_assert!(matching_forms(&needles, hex::encode(&needle).as_bytes()).contains(&Form::HexLower));
            prop_assert!(matching_forms(&needles, hex::encode_upper(&needle).as_bytes()).contains(&Form::HexUpper));
            prop_assert!(matching_forms(&needles, &utf16(|b| [b, 0])).contains(&Form::Utf16Le));
            prop_assert!(matching_forms(&needles, &utf16(|b| [0, b])).contains(&Form::Utf16Be));
            if needle.len() <= NEEDLE_BYTES_SEARCHED {
                prop_assert!(matching_forms(&needles, &reversed).contains(&Form::Reversed));
            }
        }

        #[test]
        fn a_key_whose_first_half_was_overwritten_is_found(key in any::<[u8; 32]>()) {
            let needles = Needles::compile(&[Needle::new("key", &key)]).unwrap();
            let mut freed = key;
            freed[..16].fill(0xee);
            prop_assert!(matching_forms(&needles, &freed).contains(&Form::RawHalf));
            let mut freed: Vec<u8> = key.iter().rev().copied().collect();
            freed[..16].fill(0xee);
            prop_assert!(matching_forms(&needles, &freed).contains(&Form::ReversedHalf));
        }
    }
}
