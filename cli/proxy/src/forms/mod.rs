//! Recognizes keys in text, for `scan`, `import --move`, `mcp import` and masking.

mod file_kind;
mod key_formats;
pub mod key_names;
pub(crate) mod ordinary_text;
mod settings;
pub mod variables;
mod vendors;

use std::ops::Range;

pub use file_kind::FileKind;
pub use key_formats::KeyDetector;
pub use ordinary_text::is_ordinary_text;

/// The kind of a [`KeyMatch`] for the private key in a Symbolon identity.
pub const IDENTITY_KIND: &str = "Symbolon identity";
/// The comments that tell the secret scanner to ignore a line as a false positive.
const ALLOW_COMMENTS: [&str; 2] = ["symbolon:allow", "gitleaks:allow"];
/// The minimum length that a detected secret key must have for its last characters to be shown. Those characters would
/// reveal too much of a shorter key.
const TAIL_KEY_BYTES_MIN: usize = 16;

/// A secret key, such as an API key or a password, that was found in a text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyMatch {
    /// The byte range of the API key or password in the scanned text.
    pub range: Range<usize>,
    /// The kind of secret that was found: the API to which it belongs, the scheme of the URL that contains it, or the
    /// name of the setting that holds it.
    pub kind: String,
    /// The key's known prefix and at most its last four characters, for display.
    pub abbreviation: String,
    /// The AWS account number that the key encodes.
    pub account: Option<u64>,
    /// The URL of the web page on which the vendor issues a new key.
    pub renewal_url: Option<String>,
}

impl KeyMatch {
    fn new(kind: &str, start: usize, (prefix, secret): (&str, &str)) -> Self {
        let tail = (secret.len() >= TAIL_KEY_BYTES_MIN)
            .then(|| secret.get(secret.len() - 4..))
            .flatten();
        Self {
            range: start..start + prefix.len() + secret.len(),
            kind: kind.to_owned(),
            abbreviation: tail.map(|tail| format!("{prefix}…{tail}")).unwrap_or_default(),
            ..Self::default()
        }
    }
}

impl KeyDetector {
    /// Returns the secret keys in a text, such as API keys and passwords, in order. `place` is the kind of file that
    /// the text comes from.
    #[must_use]
    pub fn find(&self, text: &str, place: FileKind) -> Vec<KeyMatch> {
        let mut keys = self.find_by_format(text, place);
        // The other fields of an identity file are of no use without its key.
        if text.starts_with("version = ") && text.contains("\nname = \"spiffe://") {
            return keys;
        }
        let mut keys_by_name = settings::find_by_name(text, place);
        keys_by_name.retain(|key| {
            let next = keys.get(keys.partition_point(|other| other.range.end <= key.range.start));
            next.is_none_or(|other| other.range.start >= key.range.end)
        });
        keys.extend(keys_by_name);
        keys.sort_by_key(|key| key.range.start);
        keys.retain(|key| {
            let rest_of_line = slice_from(text, key.range.end, 200).lines().next().unwrap_or_default();
            !ALLOW_COMMENTS.iter().any(|comment| rest_of_line.contains(comment)) && !is_public_browser_key(text, key)
        });
        keys
    }

    /// Abbreviates the API keys of known formats in a text, such as a file name or a program's message.
    #[must_use]
    pub fn abbreviate_keys(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for key in self.find_by_format(&text, FileKind::Credentials).into_iter().rev() {
            text.replace_range(key.range, &key.abbreviation);
        }
        text
    }
}

/// Returns whether `key` is a Google key for Firebase or Maps, which is public because every visitor's browser gets it.
/// Gemini's secret keys have the same format.
fn is_public_browser_key(text: &str, key: &KeyMatch) -> bool {
    if key.kind != "google" {
        return false;
    }
    let before = text.get(text.floor_char_boundary(key.range.start.saturating_sub(80))..key.range.start);
    let name = before
        .unwrap_or_default()
        .rsplit('\n')
        .next()
        .unwrap_or_default()
        .to_ascii_uppercase();
    let is_published = ["PUBLIC_", "VITE_", "REACT_APP_"]
        .iter()
        .any(|prefix| name.contains(prefix));
    is_published && (name.contains("FIREBASE") || name.contains("MAPS"))
        || name.contains("APIKEY") && slice_from(text, key.range.end, 40).contains("authDomain")
}

/// Returns at most `bytes` bytes of the text from an offset. The limit matters because a file may be one long line.
fn slice_from(text: &str, from: usize, bytes: usize) -> &str {
    text.get(from..text.floor_char_boundary(from + bytes))
        .unwrap_or_default()
}

/// Returns whether a text looks randomly generated: it mixes digits, lower-case letters and capitals more than
/// identifiers such as `DBSubnetGroups` do.
fn is_random(text: &str) -> bool {
    let count = |predicate: fn(&u8) -> bool| text.bytes().filter(predicate).count();
    let lowercase = count(u8::is_ascii_lowercase);
    let capitals = count(u8::is_ascii_uppercase);
    let transitions = text.as_bytes().array_windows().filter(|[previous, next]| {
        previous.is_ascii_alphanumeric()
            && next.is_ascii_alphanumeric()
            && previous.is_ascii_digit() != next.is_ascii_digit()
    });
    // Most letters of a name such as `DBSubnetGroups` are part of words.
    let words = text
        .split(|letter: char| !letter.is_ascii_lowercase())
        .filter(|run| run.len() >= 3 && run.contains(['a', 'e', 'i', 'o', 'u']));
    let is_name = count(u8::is_ascii_digit) == 0 && 2 * words.map(str::len).sum::<usize>() >= text.len();
    let is_mixed = transitions.count() >= 3 || 4 * lowercase.min(capitals) >= (lowercase + capitals).max(8) && !is_name;
    is_mixed && !is_ordinary_text(text.as_bytes())
}

/// Returns whether the text is a stand-in for a secret key, and not a real one. Examples are a sample in a manual or
/// template, the proxy's placeholder, and a `symbolon:` reference to a secret.
fn is_placeholder(text: &str) -> bool {
    const PLACEHOLDER_WORDS: [&str; 14] = [
        "exampl",
        "symbolon",
        "xxxxx",
        "***",
        "...",
        "…",
        "changeme",
        "change_me",
        "change-me",
        "placeholder",
        "redacted",
        "your_",
        "your-",
        "{{",
    ];
    // These prefixes mark values that are encrypted or stored elsewhere.
    const REFERENCE_PREFIXES: [&str; 13] = [
        "enc[",
        "enc(",
        "encrypted:",
        "!vault",
        "op://",
        "vault:",
        "arn:",
        "$(",
        "#{",
        "%(",
        "<%",
        "{",
        "`",
    ];
    let lowercase = text.to_ascii_lowercase();
    PLACEHOLDER_WORDS.iter().any(|word| lowercase.contains(word))
        || REFERENCE_PREFIXES.iter().any(|word| lowercase.starts_with(word))
        || variables::is_reference(text)
        || variables::is_sample(text)
        || text
            .strip_prefix('$')
            .is_some_and(|name| is_ordinary_text(name.as_bytes()))
}
