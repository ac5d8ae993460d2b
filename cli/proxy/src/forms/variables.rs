//! Decides whether a variable may hold a key. Doubtful cases count as keys, because moving a setting into the cluster
//! does no harm.

use std::ops::Range;

use super::is_ordinary_text;
use super::key_names::{PASSWORD_WORDS, means_key};
use crate::apis::Apis;

/// Name suffixes that show that a variable describes a password instead of holding one, as in `PASSWORD_FILE`.
const DESCRIPTIVE_SUFFIXES: [&str; 12] = [
    "file", "path", "url", "name", "length", "policy", "command", "cmd", "field", "column", "store", "hash",
];

/// The minimum length at which an unbroken run of letters and digits counts as an API key. Harmless ids, such as those
/// of teams and channels, are shorter.
pub const KEY_CHARS_MIN: usize = 20;

/// Returns whether a variable may hold a secret, such as an API key or a password, instead of a plain setting.
#[must_use]
pub fn holds_key(name: &str, value: &str, apis: &Apis) -> bool {
    let is_path = value.starts_with(['/', '~', '.']);
    let mut parts = value.split(|letter: char| !letter.is_ascii_alphanumeric());
    let is_long = parts.any(|part| part.len() >= KEY_CHARS_MIN && !is_ordinary_text(part.as_bytes()));
    let mut nested_pairs = name_value_pairs(value).filter_map(|(name, range)| Some((name, value.get(range)?)));
    is_key_by_name(name, value)
        || looks_like_key(value, apis)
        || (is_long && !is_path)
        || nested_pairs.any(|(name, value)| is_key_by_name(name, value))
}

/// Returns whether the value is a sample that only shows where a key belongs, as in manuals.
pub(super) fn is_sample(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    value.starts_with('<') && value.ends_with('>')
        || ["your-", "your_", "your "].iter().any(|word| value.starts_with(word))
}

/// Returns whether the value only refers to another variable, as `${NAME}`, `$NAME`, `{env:NAME}` or `%NAME%`. The
/// program that reads the value expands it, so the value itself holds no secret.
#[must_use]
pub fn is_reference(value: &str) -> bool {
    let is_name = |name: &str| {
        let is_name_byte = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
        name.len() > 1 && name.bytes().all(is_name_byte) && !name.starts_with(|first: char| first.is_ascii_digit())
    };
    // The reference may follow `Bearer `.
    let last = value.rsplit(' ').next().unwrap_or_default();
    let between = |before, after| last.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
    let delimiters = [("$", ""), ("%", "%"), ("$env:", "")];
    ["${", "{env:", "{file:"].iter().any(|marker| value.contains(marker))
        || delimiters
            .iter()
            .any(|(before, after)| between(before, after).is_some_and(is_name))
}

/// Returns whether the name is that of a password, even with a suffix as in `DB_PASSWORD_PROD`.
fn is_password_name(name: &str) -> bool {
    let mut parts = name.split(['_', '-']).rev();
    parts.next().is_some_and(|last| {
        PASSWORD_WORDS.contains(&last)
            || !DESCRIPTIVE_SUFFIXES.contains(&last) && parts.any(|part| PASSWORD_WORDS.contains(&part))
    })
}

/// Returns whether an environment variable's name, such as `API_KEY`, marks its value as a credential. Values that are
/// booleans, paths, references or samples do not count.
#[must_use]
pub fn is_key_by_name(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase();
    if is_password_name(&name) {
        let is_path = ["/", "./", "../", "~/"].iter().any(|prefix| value.starts_with(prefix));
        return !["", "true", "false"].contains(&value) && !is_path && !is_reference(value) && !is_sample(value);
    }
    let last = name
        .trim_matches(['_', '-'])
        .rsplit(['_', '-'])
        .next()
        .unwrap_or_default();
    let is_key_name = means_key(last);
    // Such as NUM_TOKEN=4096, USE_API_KEY=true and SSH_KEY=~/.ssh/id. The client fills in `${…}`, so the file has no key.
    let is_setting = ["", "true", "false"].contains(&value)
        || value.parse::<u32>().is_ok()
        || is_reference(value)
        || is_sample(value);
    is_key_name && !is_setting && !value.starts_with(['/', '~', '.', '-'])
}

/// Finds the name-value pairs in a URL, a shell line or JSON. Returns each name with the byte range of its value.
pub fn name_value_pairs(word: &str) -> impl Iterator<Item = (&str, Range<usize>)> {
    word.char_indices().filter_map(move |(at, separator)| {
        let before = word.get(..at)?;
        let after = word.get(at + 1..)?;
        let (before, after, terminators): (_, _, &[char]) = match separator {
            '=' => match after.chars().next()? {
                quote @ ('"' | '\'') => (before, after.get(1..)?, if quote == '"' { &['"'] } else { &['\''] }),
                _ => (before, after, &['&', '#', ' ', '"', '\'', ';']),
            },
            ':' => (before.strip_suffix('"')?, after.trim_start().strip_prefix('"')?, &['"']),
            _ => return None,
        };
        let start = before.rfind(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter));
        let name = before.get(start.map_or(0, |at| at + 1)..)?;
        let begin = word.len() - after.len();
        let end = begin + after.find(terminators).unwrap_or(after.len());
        (!name.is_empty()).then_some((name, begin..end))
    })
}

/// Returns whether a text looks like the key of a known API, a URL with a password, or a header field with credentials.
#[must_use]
pub fn looks_like_key(text: &str, apis: &Apis) -> bool {
    if is_reference(text) || is_sample(text) {
        return false;
    }
    let is_field = text.split_whitespace().count() <= 3;
    let has_credentials = is_field && ["Bearer ", "Basic "].iter().any(|kind| text.contains(kind));
    let has_password = text.split_once("://").is_some_and(|(_, rest)| {
        let login = rest.split('/').next().and_then(|host| host.rsplit_once('@'));
        login.is_some_and(|(login, _)| login.contains(':'))
    });
    // Go's MySQL driver uses the format `root:PASSWORD@tcp(db)/shop`.
    let has_password = has_password || text.split_once("@tcp(").is_some_and(|(login, _)| login.contains(':'));
    let services = apis
        .names()
        .filter_map(|name| apis.find(&format!("{name}=x").parse().ok()?).ok());
    let mut key_formats = services.flat_map(|service| service.key_forms);
    has_password
        || has_credentials
        || key_formats
            .any(|(prefix, _)| !prefix.is_empty() && text.starts_with(&prefix) && !is_ordinary_text(text.as_bytes()))
}
