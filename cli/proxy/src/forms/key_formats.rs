//! Finds keys that are recognizable by their format: a vendor's prefix, a URL with a password, or a private key.

use std::collections::BTreeMap;

use aho_corasick::{AhoCorasick, AhoCorasickKind, BuildError, MatchKind};

use super::vendors::{BodyFormat, VENDORS};
use super::{FileKind, IDENTITY_KIND, KeyMatch, is_ordinary_text, is_placeholder, is_random, slice_from};
use crate::apis::Apis;

const URL_MARKER: &str = "://";
/// The fixed text that Azure's API keys have after 52 of their 84 characters.
const AZURE_MARKER: &str = "JQQJ9";
const PRIVATE_KEY_MARKER: &str = "PRIVATE KEY-----";
/// The maximum size in bytes of an API key that is detected in text.
const KEY_BYTES_MAX: usize = 1_024;
/// The maximum size of a private key in bytes.
const PRIVATE_KEY_BYTES_MAX: usize = 8_192;

#[derive(Debug)]
struct KeyFormat {
    api: String,
    body: BodyFormat,
    renewal_url: Option<String>,
}

/// A detector that finds secret keys in text, such as API keys, private keys and passwords.
#[derive(Debug)]
pub struct KeyDetector {
    prefixes: AhoCorasick,
    /// The key formats by prefix, longest format first.
    formats: BTreeMap<String, Vec<KeyFormat>>,
}

impl KeyDetector {
    /// Builds a detector that finds API keys in text. It knows the key formats of `apis` and of the built-in vendors.
    ///
    /// # Errors
    /// Fails if there are too many formats.
    pub fn new(apis: &Apis) -> Result<Self, BuildError> {
        let api_formats = apis.entries().iter().flat_map(|(api, entry)| {
            entry
                .key_forms
                .iter()
                .map(move |(prefix, length)| (api.as_str(), prefix.as_str(), BodyFormat::AtLeast(*length)))
        });
        let mut formats = BTreeMap::<String, Vec<KeyFormat>>::new();
        for (api, prefix, body) in api_formats
            .chain(VENDORS.iter().copied())
            .filter(|(_, prefix, _)| !prefix.is_empty())
        {
            let renewal_url = apis.entries().get(api).and_then(|entry| entry.renew.clone());
            // Vendors change their key lengths, and a prefix of several words is distinctive enough.
            let is_distinctive = prefix.matches(['-', '_']).count() > 1 || prefix.starts_with("xox");
            let body = if is_distinctive {
                BodyFormat::AtLeast(body.len().min(24))
            } else {
                body
            };
            let same_prefix = formats.entry(prefix.to_owned()).or_default();
            same_prefix.push(KeyFormat {
                api: api.to_owned(),
                body,
                renewal_url,
            });
            same_prefix.sort_by_key(|format| std::cmp::Reverse(format.body.len()));
        }

        let prefixes = AhoCorasick::builder()
            .kind(Some(AhoCorasickKind::DFA))
            .match_kind(MatchKind::LeftmostLongest)
            .build(
                formats
                    .keys()
                    .map(String::as_str)
                    .chain([URL_MARKER, PRIVATE_KEY_MARKER, AZURE_MARKER]),
            )?;
        Ok(Self { prefixes, formats })
    }

    /// Finds the API keys, passwords and private keys in `text` that are recognizable by their format. The matches are
    /// in order and do not overlap. `place` is the kind of file that contains the text.
    pub(super) fn find_by_format(&self, text: &str, place: FileKind) -> Vec<KeyMatch> {
        let mut keys: Vec<KeyMatch> = Vec::new();
        for hit in self.prefixes.find_iter(text) {
            let candidate = match text.get(hit.range()).unwrap_or_default() {
                // Nobody invents an identity for a test.
                PRIVATE_KEY_MARKER if is_in_identity(text, hit.start()) => {
                    private_key(text, hit.end(), FileKind::Credentials).map(|key| KeyMatch {
                        kind: IDENTITY_KIND.to_owned(),
                        ..key
                    })
                }
                URL_MARKER | PRIVATE_KEY_MARKER if place == FileKind::Tests => None,
                URL_MARKER => url_password(text, hit.start(), place),
                PRIVATE_KEY_MARKER => private_key(text, hit.end(), place),
                AZURE_MARKER => azure_key(text, hit.start()),
                prefix => self.prefixed_key(text, hit.start(), prefix),
            };
            let Some(candidate) = candidate else { continue };
            // The password in a URL may also be a key of a known format.
            keys.pop_if(|last| last.range == candidate.range);
            if keys.last().is_none_or(|last| last.range.end <= candidate.range.start) {
                keys.push(candidate);
            }
        }
        keys
    }

    /// Returns the API key that starts at offset `start` with a vendor's `prefix`, if the text after the prefix has
    /// that vendor's format.
    fn prefixed_key(&self, text: &str, start: usize, prefix: &str) -> Option<KeyMatch> {
        let preceding = text.get(..start)?;
        let is_escape = ["\\n", "\\t", "%3D", "%20", ":-"]
            .iter()
            .any(|end| preceding.ends_with(end));
        if preceding.ends_with(|letter: char| letter.is_ascii_alphanumeric() || "-_+".contains(letter)) && !is_escape {
            return None;
        }

        let symbols = match prefix.chars().last()? {
            '.' => "-_.",
            '/' | '=' => "-_/+",
            _ => "-_",
        };
        let rest = slice_from(text, start + prefix.len(), KEY_BYTES_MAX);
        let body = rest
            .split(|letter: char| !letter.is_ascii_alphanumeric() && !symbols.contains(letter))
            .next()?
            .trim_end_matches('.');
        let format = self
            .formats
            .get(prefix)?
            .iter()
            .find(|format| format.body.matches(body))?;

        // Such a short prefix also occurs within base64.
        let is_weak_prefix = prefix.len() <= 4 && prefix.bytes().all(|byte| byte.is_ascii_alphabetic());
        let is_embedded = body.len() > format.body.len()
            || preceding.ends_with('/')
            || rest.get(body.len()..)?.starts_with(['+', '/', '=']);
        let is_words =
            5 * body.matches(['-', '_']).count() > body.len() || body.split(['-', '_']).all(|part| part.len() < 9);
        let is_plausible = match format.api.as_str() {
            "aws" => decode_base32(body).is_some(),
            "github" | "npm" if body.len() == 36 => has_checksum(body),
            _ => is_random(body) && !is_words,
        };
        (is_plausible && !(is_weak_prefix && is_embedded) && !is_placeholder(body)).then(|| KeyMatch {
            // AWS key IDs since 2019 begin with a set bit, which the 40 bits of the account number follow.
            account: decode_base32(body)
                .filter(|bits| format.api == "aws" && bits >> 79 == 1)
                .map(|bits| (bits >> 39) as u64 & 0xff_ffff_ffff),
            renewal_url: format.renewal_url.clone(),
            ..KeyMatch::new(&format.api, start, (prefix, body))
        })
    }
}

/// Returns the Azure API key that surrounds `marker_offset` in `text`, if there is one. The offset is that of `JQQJ9`,
/// a fixed string that such keys contain.
fn azure_key(text: &str, marker_offset: usize) -> Option<KeyMatch> {
    let start = marker_offset.checked_sub(52)?;
    let is_letter = |letter: char| letter.is_ascii_alphanumeric();
    let key = slice_from(text, start, KEY_BYTES_MAX)
        .split(|letter| !is_letter(letter))
        .next()?;
    let has_key_format = (84..=88).contains(&key.len()) && !text.get(..start)?.ends_with(is_letter);
    (has_key_format && is_random(key) && !is_placeholder(key)).then(|| KeyMatch::new("azure", start, ("", key)))
}

fn decode_base32(text: &str) -> Option<u128> {
    text.chars().try_fold(0, |bits, letter| {
        Some(bits << 5 | "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".find(letter)? as u128)
    })
}

/// Returns whether a GitHub or npm API key has a valid checksum. `body` is the key without its prefix. Its last six
/// characters must be the CRC-32 of the others, in base 62.
fn has_checksum(body: &str) -> bool {
    const DIGITS: &str = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let ((random, sum), mut crc) = (body.split_at(body.len() - 6), flate2::Crc::new());
    crc.update(random.as_bytes());
    sum.chars()
        .try_fold(0, |sum, letter| Some(62 * sum + DIGITS.find(letter)? as u64))
        == Some(crc.sum().into())
}

/// Finds the password in a URL such as `postgres://user:password@host`. `offset` is the position of the URL's `://` in
/// `text`, and `place` is the kind of file being scanned.
fn url_password(text: &str, offset: usize, place: FileKind) -> Option<KeyMatch> {
    let scheme = text
        .get(..offset)?
        .rsplit(|letter: char| !letter.is_ascii_lowercase() && !"+2".contains(letter))
        .next()?;
    let start = offset + URL_MARKER.len();
    let authority = slice_from(text, start, KEY_BYTES_MAX)
        .split(|letter: char| letter.is_whitespace() || "/\"'`<>\\".contains(letter))
        .next()?;
    let (userinfo, host) = authority.rsplit_once('@')?;
    let (user, password) = userinfo.split_once(':')?;
    let is_local = host.is_empty()
        || ["localhost", "127.", "0.0.0.0", "[::1]"]
            .iter()
            .any(|prefix| host.starts_with(prefix));
    let is_real = match is_ordinary_text(password.as_bytes()) {
        true => place >= FileKind::Credentials && host.contains('.') && !["", "password", "pass"].contains(&password),
        // Manuals write `user[:password]@host`.
        false => {
            place >= FileKind::Settings
                || password.len() >= 6
                    && password.is_ascii()
                    && user != "username"
                    && !userinfo.contains(['[', ']', '(', '{', '}'])
        }
    };
    let is_remote_url = (2..=20).contains(&scheme.len()) && !is_local;
    (is_remote_url && is_real && !is_placeholder(password))
        .then(|| KeyMatch::new(&format!("{scheme} login"), start + user.len() + 1, ("", password)))
}

/// Returns whether the private key at `offset` in `text` is that of a Symbolon identity.
fn is_in_identity(text: &str, offset: usize) -> bool {
    let preceding = text.get(text.floor_char_boundary(offset.saturating_sub(300))..offset);
    preceding.is_some_and(|preceding| preceding.contains("spiffe://") && preceding.contains("client_secret = "))
}

/// Returns the PEM private key whose `-----BEGIN` line ends at offset `from` in `text`. Returns `None` if the key has a
/// passphrase or is abbreviated.
fn private_key(text: &str, from: usize, place: FileKind) -> Option<KeyMatch> {
    /// The base64 text with which an unencrypted OpenSSH private key begins: the `openssh-key-v1` header with the
    /// cipher `none`.
    const UNENCRYPTED_OPENSSH: &str = "b3BlbnNzaC1rZXktdjEAAAAABG5vbmU";
    let (_, label) = text
        .get(text.floor_char_boundary(from.saturating_sub(40))..from)?
        .rsplit_once("-----BEGIN ")?;
    let (body, _) = slice_from(text, from, PRIVATE_KEY_BYTES_MAX).split_once("-----END ")?;
    let is_file = ["-----BEGIN ", "Bag Attributes"]
        .iter()
        .any(|begin| text.trim_start().starts_with(begin));
    let is_encrypted = label.starts_with("ENCRYPTED")
        || body.contains("ENCRYPTED")
        || label.starts_with("OPENSSH") && !body.contains(UNENCRYPTED_OPENSSH);
    // Code that handles keys has both markers too, but no line of a key between them.
    let mut runs = body.split(|letter: char| !letter.is_ascii_alphanumeric() && !"+/".contains(letter));
    let has_key_line = runs.any(|run| run.len() >= 60 && is_random(run));
    ((is_file || has_key_line || place >= FileKind::Settings)
        && !is_encrypted
        && body.len() >= 64
        && !body.contains("..."))
    .then(|| KeyMatch {
        range: from..from + body.len(),
        kind: "private key".to_owned(),
        ..KeyMatch::default()
    })
}
