//! The keys of a rule set and of each person, and the data tokens that derive from them.

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::{LazyLock, OnceLock};

use hmac::{Hmac, KeyInit as _, Mac as _};
use regex::Regex;
use sha2::Sha256;
use symbolon_crypto::secret::Secret;
use unicode_normalization::{UnicodeNormalization as _, is_nfc};

use crate::numbers::NumberCipher;
use crate::person_ids::id_in_own_link;

/// The text with which every data token begins.
const PREFIX: &str = "TKN-";
/// The letters of a token: RFC 4648's base32 alphabet, in lower case.
const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
const PERSON_LETTERS: usize = 12;
const ID_LETTERS: usize = 16;
const ALIAS_LETTERS: usize = 6;

/// A key for HMAC-SHA256, with its first two blocks hashed, which is half the work of a tag. It is wiped when dropped.
pub(crate) struct TagKey(Hmac<Sha256>);

impl TagKey {
    fn new(key: &Secret<32>) -> Self {
        // HMAC pads a short key with zeros.
        let block = Secret::<64>::fill(|block| block.split_at_mut(32).0.copy_from_slice(key.expose()));
        Self(Hmac::new(block.expose().into()))
    }
}

/// Returns HMAC-SHA256 of `label`, a zero byte, and `value` in Unicode's normal form C.
fn tag(key: &TagKey, label: &str, value: &str) -> [u8; 32] {
    let mac = key.0.clone().chain_update(label).chain_update([0]);
    let mac = match value.is_ascii() || is_nfc(value) {
        true => mac.chain_update(value),
        false => mac.chain_update(value.nfc().collect::<String>()),
    };
    mac.finalize().into_bytes().into()
}

pub(crate) fn derive_key(key: &TagKey, label: &str, value: &str) -> Secret<32> {
    Secret::fill(|bytes| *bytes = tag(key, label, value))
}

/// Returns the first letters of `digest` in base32. There are at most 25.
fn letters(digest: [u8; 32]) -> impl Iterator<Item = u8> {
    let bits = u128::from_be_bytes(digest.first_chunk().copied().unwrap_or_default());
    (1..=25).filter_map(move |position| ALPHABET.get((bits >> (128 - 5 * position)) as usize % 32).copied())
}

fn with_letters(mut text: String, digest: [u8; 32], count: usize) -> String {
    text.extend(letters(digest).take(count).map(char::from));
    text
}

/// Returns the ranges of everything in `text` that looks like a data token, including tokens with mistakes.
pub fn find_tokens(text: &str) -> impl Iterator<Item = Range<usize>> {
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| crate::compile(r"TKN-[A-Za-z0-9]{8,24}(?:-[A-Za-z0-9]{6})?"));
    let matches = text.contains(PREFIX).then(|| TOKEN.find_iter(text));
    matches.into_iter().flatten().map(|token| {
        // In `TKN-…-related`, the six letters only begin a word. The token of an id never has them.
        let is_id = token.len() == PREFIX.len() + ID_LETTERS + 1 + ALIAS_LETTERS;
        let is_word = token.as_str().matches('-').count() > 1
            && (is_id || text[token.end()..].starts_with(|sign: char| sign.is_ascii_alphabetic()));
        token.start()..token.end() - (1 + ALIAS_LETTERS) * usize::from(is_word)
    })
}

/// Returns the tokens in `text` that are too short for [`find_tokens`], or have underscores or spaces in place of their hyphens.
pub(crate) fn find_damaged_tokens(text: &str) -> impl Iterator<Item = &str> {
    static TOKEN: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r"(?-u)\b(?:TKN-[a-z2-7]{4,7}\b|(?:TKN|tkn)[_ ][a-z2-7]{12,24}(?:_|\b))"));
    let tokens = (text.contains("TKN") || text.contains("tkn"))
        .then(|| TOKEN.find_iter(text))
        .into_iter()
        .flatten();
    tokens
        .map(|token| token.as_str())
        .filter(|token| token.contains(char::is_lowercase))
}

/// Returns `text` with plain hyphens in its tokens. Editors replace them, and query builders escape them.
pub fn with_plain_hyphens(text: &str) -> Cow<'_, str> {
    const HYPHEN: &str = r"(?:\\?-|[\u{2010}-\u{2013}])";
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(&format!(
            r"TKN{HYPHEN}([A-Za-z0-9]{{8,24}})(?:{HYPHEN}([A-Za-z0-9]{{6}})(?-u:\b))?"
        ))
    });
    TOKEN.replace_all(text, |parts: &regex::Captures<'_>| {
        let letters: Vec<&str> = parts.iter().skip(1).flatten().map(|part| part.as_str()).collect();
        format!("{PREFIX}{}", letters.join("-"))
    })
}

/// Returns `text` with the beginnings of its tokens in capitals. Some programs change the case of their arguments.
pub fn with_usual_prefixes(text: &str) -> Cow<'_, str> {
    static ANY_CASE: LazyLock<Regex> = LazyLock::new(|| crate::compile("(?i-u)tkn-"));
    ANY_CASE.replace_all(text, PREFIX)
}

/// Returns whether `token` is that of a person's name or address.
pub fn is_name_token(token: &str) -> bool {
    token.matches('-').count() > 1 && token.parse::<PersonToken>().is_ok()
}

/// Returns whether `id` has the form of a stand-in of the kind `person integer`.
pub fn is_integer_stand_in(id: &str) -> bool {
    id.len() == 15 && id.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns a number with 15 digits, which every JSON parser reads exactly.
fn integer(bits: u64) -> String {
    const LOWEST: u64 = 100_000_000_000_000;
    (LOWEST + bits % (9 * LOWEST)).to_string()
}

/// The version of a rule set's keys. A set keeps its version, so that its old and new copies join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyVersion {
    /// A birthday becomes another day of its year, independently of the person's other dates.
    One,
    /// A birthday moves together with the person's other dates.
    Two,
}

/// The keys of a rule set.
pub struct Keys {
    people: TagKey,
    identifiers: TagKey,
    numbers: NumberCipher,
    stores_people: bool,
    version: KeyVersion,
}

impl Keys {
    /// Combines the key for people's tokens, which never changes, with the key for the kinds `id` and `number`. If
    /// `stores_people` is set, people's own keys are not derived, and the caller must look them up.
    pub fn new(people: Secret<32>, identifiers: Secret<32>, stores_people: bool, version: KeyVersion) -> Self {
        Self {
            people: TagKey::new(&people),
            numbers: NumberCipher::default(),
            identifiers: TagKey::new(&identifiers),
            stores_people,
            version,
        }
    }

    /// Returns the version of the keys.
    pub fn version(&self) -> KeyVersion {
        self.version
    }

    /// Returns whether each person's key is stored in the cluster.
    pub fn stores_people(&self) -> bool {
        self.stores_people
    }

    /// Returns the token of the person with this id.
    pub fn person_token(&self, id: &str) -> PersonToken {
        let mut letters = letters(tag(&self.people, "person", id));
        PersonToken(std::array::from_fn(|_| letters.next().unwrap_or_default()))
    }

    /// Returns the token under which a run finds the FHIR patient who has this `identifier`. It is never shown.
    pub(crate) fn token_for_identifier(&self, identifier: &str) -> PersonToken {
        self.person_token(&format!("\0identifier {identifier}"))
    }

    /// Returns the id in a person field that has a link. With earlier keys, the link itself is the id.
    pub(crate) fn linked_id<'a>(&self, value: &'a str) -> Option<&'a str> {
        (self.version == KeyVersion::Two).then(|| id_in_own_link(value))?
    }

    /// Returns the person with this id, with the key that they have if none is stored.
    pub(crate) fn derive_person(&self, token: PersonToken, id: &str) -> Person {
        Person::new(token, derive_key(&self.people, "key", id))
    }

    /// Returns the token for a value of the kind `id`. Case matters, except in email addresses.
    pub(crate) fn identifier(&self, value: &str) -> String {
        let digest = match value.contains('@') {
            true => tag(&self.identifiers, "id", &value.to_lowercase()),
            false => tag(&self.identifiers, "id", value),
        };
        with_letters(PREFIX.to_owned(), digest, ID_LETTERS)
    }

    fn bits(&self, label: &str, value: &str) -> u128 {
        u128::from_be_bytes(
            tag(&self.identifiers, label, value)
                .first_chunk()
                .copied()
                .unwrap_or_default(),
        )
    }

    /// Returns the stand-in for a value of the kind `id integer`.
    pub(crate) fn integer(&self, value: &str) -> String {
        integer((self.bits("integer", value) >> 64) as u64)
    }

    /// Returns the URN of a random-looking UUID, version 4, that stands for `uuid`.
    pub(crate) fn uuid(&self, uuid: &str) -> String {
        let digits = format!("{:032x}", self.bits("uuid", &uuid.to_ascii_lowercase()));
        let [first, second, third, fourth, fifth] = [0..8, 8..12, 13..16, 17..20, 20..32].map(|range| &digits[range]);
        format!("urn:uuid:{first}-{second}-4{third}-8{fourth}-{fifth}")
    }

    /// Returns the URN of an object identifier that stands for `oid`. Anybody may use those below 2.25.
    pub(crate) fn oid(&self, oid: &str) -> String {
        format!("urn:oid:2.25.{}", self.bits("oid", oid))
    }

    /// Returns other digits in the format of `text`, or `None` if it has letters, or too few or too many digits.
    pub(crate) fn number(&self, text: &str) -> Option<String> {
        self.numbers.encrypt(&self.identifiers, text)
    }

    /// Returns the person whose id the kind `person number` shows as `stand_in`.
    pub fn person_shown_as(&self, stand_in: &str) -> Option<PersonToken> {
        Some(self.person_token(&self.numbers.decrypt(&self.identifiers, stand_in)?))
    }
}

/// Returns a data token as it was given out. Models sometimes change the case.
pub fn in_original_case(token: &str) -> String {
    token.to_ascii_lowercase().replacen("tkn", "TKN", 1)
}

/// Returns the tokens of names that begin with `token`, and whose letters differ from `suffix` by one more or one less.
pub(crate) fn similar_aliases(token: &str, suffix: &str) -> impl Iterator<Item = String> {
    let mut suffixes = Vec::new();
    for (position, sign) in suffix.char_indices().filter(|_| suffix.len() == ALIAS_LETTERS + 1) {
        suffixes.push([&suffix[..position], &suffix[position + sign.len_utf8()..]].concat());
    }
    if suffix.len() == ALIAS_LETTERS - 1 {
        for (start, end) in (0..ALIAS_LETTERS).filter_map(|position| suffix.split_at_checked(position)) {
            suffixes.extend(ALPHABET.map(|letter| format!("{start}{}{end}", char::from(letter))));
        }
    }
    suffixes
        .into_iter()
        .map(move |suffix| in_original_case(&format!("{token}-{suffix}")))
}

/// The data token that stands for a person.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersonToken([u8; PERSON_LETTERS]);

impl PersonToken {
    /// A value that sorts before all tokens.
    pub(crate) const FIRST: Self = Self([0; PERSON_LETTERS]);

    /// Returns the token without its prefix, as it appears in the paths of secrets.
    pub fn letters(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    /// Returns the stand-in for this person in a field of the kind `person integer`.
    pub fn integer(&self) -> String {
        let digit = |letter| ALPHABET.iter().position(|other| other == letter).unwrap_or_default() as u64;
        integer(self.0.iter().fold(0, |bits, letter| bits << 5 | digit(letter)))
    }
}

impl fmt::Display for PersonToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(PREFIX)?;
        formatter.write_str(self.letters())
    }
}

/// Parses a person's token, or the token of one of their names.
impl FromStr for PersonToken {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let rest = text.strip_prefix(PREFIX).ok_or(())?;
        let letters = rest.split('-').next().unwrap_or_default().to_ascii_lowercase();
        let letters: [u8; PERSON_LETTERS] = letters.as_bytes().try_into().map_err(drop)?;
        let is_valid = letters.iter().all(|letter| ALPHABET.contains(letter));
        is_valid.then_some(Self(letters)).ok_or(())
    }
}

/// A person with their key, from which the stand-ins for their names and dates derive.
pub struct Person {
    token: PersonToken,
    /// A [`TagKey`] would take five times the memory, and a document can have 500,000 people.
    key: Secret<32>,
    shift_days: OnceLock<u16>,
}

impl Person {
    /// Pairs a person's token with their key.
    pub fn new(token: PersonToken, key: Secret<32>) -> Self {
        Self {
            token,
            key,
            shift_days: OnceLock::new(),
        }
    }

    /// Returns the person's token.
    pub fn token(&self) -> PersonToken {
        self.token
    }

    /// Returns the key that encrypts the values that are stored for `symbolon data reveal`.
    pub fn storage_key(&self) -> Secret<32> {
        derive_key(&TagKey::new(&self.key), "storage", "")
    }

    /// Returns the name of the secret that holds the values of these `tokens`.
    pub fn storage_name(&self, tokens: &str) -> String {
        with_letters(String::new(), tag(&TagKey::new(&self.key), "storage-name", tokens), 25)
    }

    /// Returns the token for a value of the kind `name` or `alias`.
    pub fn alias(&self, value: &str) -> String {
        self.alias_with(&mut None, value)
    }

    /// Does the same, and reuses or replaces the `latest` prepared key.
    pub(crate) fn alias_with(&self, latest: &mut Option<(PersonToken, TagKey)>, value: &str) -> String {
        latest.take_if(|(token, _)| *token != self.token);
        let (_, key) = latest.get_or_insert_with(|| (self.token, TagKey::new(&self.key)));
        with_letters(
            [PREFIX, self.token.letters(), "-"].concat(),
            tag(key, "alias", value),
            ALIAS_LETTERS,
        )
    }

    /// Returns the number of days, from 1 to 365, by which the person's dates move back.
    pub(crate) fn shift_days(&self) -> u16 {
        *self.shift_days.get_or_init(|| 1 + self.choose("date", 365))
    }

    /// Returns a number below `limit` that depends only on the person's key and on `label`.
    pub(crate) fn choose(&self, label: &str, limit: u16) -> u16 {
        let digest = tag(&TagKey::new(&self.key), label, "").into_iter();
        digest.fold(0, |rest, byte| (rest * 256 + u32::from(byte)) % u32::from(limit)) as u16
    }
}
