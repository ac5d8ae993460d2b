//! Finds keys that are recognizable only by the name of their setting, such as `DB_PASSWORD=…` or `"apiKey": "…"`.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

use super::key_names::{PASSWORD_WORDS, may_mean_key};
use super::{FileKind, KeyMatch, is_ordinary_text, is_placeholder, is_random, slice_from};

/// Words that show that a setting holds no secret although its name suggests one, such as `public` in `PUBLIC_KEY`.
const NON_SECRET_WORDS: [&str; 21] = [
    "public",
    "pubkey",
    "publishable",
    "sitekey",
    "anonkey",
    "hostkey",
    "gpgkey",
    "signingkey",
    "cachekey",
    "encrypted",
    "hashed",
    "existing",
    "nexttoken",
    "pagetoken",
    "continuation",
    "idempotency",
    "bypass",
    "compass",
    "askpass",
    "proxypass",
    "cgipass",
];
/// The deployment stages that may end a setting's name, as in `API_KEY_PROD`. They are ignored when the name is
/// classified.
const STAGES: [&str; 6] = ["prod", "production", "dev", "staging", "live", "old"];
const NON_SECRET_VALUES: [&str; 10] = [
    "true", "false", "null", "none", "yes", "off", "nil", "password", "secret", "required",
];
const NAME_BYTES_MAX: usize = 64;
const VALUE_BYTES_MAX: usize = 8_192;

/// Finds the secrets in a configuration file by the names of their settings, such as `password`. `place` is the kind of
/// file.
pub(super) fn find_by_name(text: &str, place: FileKind) -> Vec<KeyMatch> {
    let offset_of = |part: &str| part.as_ptr().addr() - text.as_ptr().addr();
    let to_match = |name: &str, value: &str| KeyMatch::new(name, offset_of(value), ("", value));
    match place {
        FileKind::Tests | FileKind::Code => Vec::new(),
        FileKind::Pgpass => {
            let passwords = text
                .lines()
                .filter(|line| !line.starts_with('#'))
                .filter_map(|line| line.splitn(5, ':').nth(4));
            passwords
                .filter(|password| !password.is_empty())
                .map(|password| to_match("postgres login", password))
                .collect()
        }
        FileKind::Settings | FileKind::Credentials => {
            let mut end = 0;
            let names = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_' && letter != '-');
            let match_setting = |name: &str| {
                let at = offset_of(name);
                let is_password = classify_name(name)?;
                let value = value_after_name(
                    text.get(..at).filter(|_| at >= end)?,
                    name,
                    slice_from(text, at + name.len(), VALUE_BYTES_MAX),
                )?;
                let value = default_value(value).unwrap_or(value);
                is_key(value, is_password, place).then(|| {
                    end = offset_of(value) + value.len();
                    // What looks like a name may be the beginning of another key.
                    let is_plain = name.split(['_', '-']).all(|part| !is_random(part));
                    to_match(if is_plain { name.trim_start_matches('-') } else { "key" }, value)
                })
            };
            names
                .filter(|name| (3..=NAME_BYTES_MAX).contains(&name.len()))
                .filter_map(match_setting)
                .collect()
        }
    }
}

/// Decides from a setting's name whether the setting may hold a secret, and returns `None` if not. Otherwise the flag
/// says whether the secret is a password (true) or another credential, such as an API key (false).
fn classify_name(name: &str) -> Option<bool> {
    let (mut letters, mut length) = ([0; NAME_BYTES_MAX], 0);
    for (letter, byte) in letters.iter_mut().zip(name.bytes().filter(u8::is_ascii_alphabetic)) {
        (*letter, length) = (byte.to_ascii_lowercase(), length + 1);
    }
    let normalized = std::str::from_utf8(letters.get(..length)?).ok()?;
    let normalized = STAGES
        .iter()
        .find_map(|stage| normalized.strip_suffix(stage))
        .unwrap_or(normalized);
    let ends_with_any = |words: &[&str]| words.iter().any(|word| normalized.ends_with(word));
    // Maps and caches have a `key` too.
    let is_key_name = may_mean_key(normalized) && (normalized != "key" || name == "KEY");
    (is_key_name && !NON_SECRET_WORDS.iter().any(|word| normalized.contains(word)))
        .then(|| ends_with_any(&PASSWORD_WORDS))
}

/// Returns the value that a text assigns to the setting `name`. `before` and `after` are the text on either side of the
/// name.
///
/// The recognized forms are `a=b`, `a: b`, `"a": "b"`, `<a>b</a>`, `--a b`, and the name-value pairs of `.netrc` and
/// Kubernetes.
fn value_after_name<'a>(before: &str, name: &str, after: &'a str) -> Option<&'a str> {
    if before.ends_with('<') {
        return after
            .lines()
            .next()?
            .split_once('>')?
            .1
            .split_once("</")
            .map(|(value, _)| value);
    }
    let line = before
        .get(before.floor_char_boundary(before.len().saturating_sub(200))..)?
        .rsplit('\n')
        .next()?;
    let rest = after
        .strip_prefix(['"', '\''])
        .unwrap_or(after)
        .trim_start_matches([' ', '\t']);
    let is_netrc = name == "password" && (line.trim().is_empty() || line.contains("login "));
    let rest = match rest.strip_prefix(['=', ':']) {
        // The name is the user in a URL, or the variable in `${NAME:-…}`.
        Some(_) if line.ends_with("://") || line.ends_with("${") => return None,
        Some(rest) => rest,
        None if line.trim_end_matches(['"', '\'']).ends_with("name: ") => rest.trim_start().strip_prefix("value:")?,
        None if after.starts_with([' ', '\t']) && (is_netrc || name == "Bearer" || name.starts_with("--")) => rest,
        None => return None,
    };
    let rest = rest.lines().next()?.trim_start();
    match rest.chars().next()? {
        quote @ ('"' | '\'' | '`') => rest.split(quote).nth(1),
        '#' | '[' | '|' | '>' | '*' | '&' | '=' | ':' => None,
        _ => Some(
            rest.split([' ', '\t', '"', '\'', ';'])
                .next()?
                // Within a JSON string, these end the line.
                .split("\\n")
                .next()?
                .trim_end_matches("\\r")
                .trim_end_matches([',', '\\', '}']),
        ),
    }
}

/// Returns `default` from a setting's value of the form `${NAME:-default}`, because it may be a secret. Returns `None`
/// if it is an ordinary word.
fn default_value(value: &str) -> Option<&str> {
    let (_, default) = value.strip_prefix("${")?.trim_end_matches('}').split_once(":-")?;
    (!is_ordinary_text(default.as_bytes())).then_some(default)
}

fn is_key(value: &str, is_password: bool, place: FileKind) -> bool {
    let is_path = ["./", "../", "~", "--", "$HOME", "^"]
        .iter()
        .any(|prefix| value.starts_with(prefix))
        || value.starts_with('/') && (value.contains('.') || !is_random(value))
        || ["://", ".pem", ".crt", ".key", ".json"]
            .iter()
            .any(|part| value.contains(part));
    let is_hash = [
        "$1$", "$2a$", "$2b$", "$2y$", "$5$", "$6$", "$argon2", "sha256", "sha512",
    ]
    .iter()
    .any(|prefix| value.starts_with(prefix));
    // Bitnami's sealed secrets begin with the length of a 4096-bit RSA block.
    let is_sealed = value.len() >= 600
        && ["AgA", "AgB", "AgC", "AgD"]
            .iter()
            .any(|prefix| value.starts_with(prefix));
    if is_path
        || is_sealed
        || is_hash
        || is_placeholder(value)
        || NON_SECRET_VALUES.contains(&value.to_ascii_lowercase().as_str())
        || has_expired(value)
    {
        return false;
    }

    let has = |predicate: fn(&u8) -> bool| value.bytes().any(|byte| predicate(&byte));
    let is_word = value.bytes().all(|byte| byte.is_ascii_graphic());
    match (is_password, place) {
        (true, FileKind::Credentials) => value.len() >= 4,
        // Translations and versions of packages have such names too.
        (true, _) => {
            is_word
                && value.len() >= 6
                && (is_random(value) || has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic) && !value.contains('.'))
        }
        (false, FileKind::Credentials) => is_word && value.len() >= 8 && !is_ordinary_text(value.as_bytes()),
        (false, _) => is_word && value.len() >= 16 && is_random(value),
    }
}

/// Returns whether the value is a JWT that has expired.
fn has_expired(value: &str) -> bool {
    let expiry_s = || {
        let claims = BASE64_URL_SAFE_NO_PAD
            .decode(value.strip_prefix("eyJ")?.split('.').nth(1)?)
            .ok()?;
        serde_json::from_slice::<serde_json::Value>(&claims)
            .ok()?
            .get("exp")?
            .as_u64()
    };
    expiry_s().is_some_and(|expiry_s| {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .is_ok_and(|now| now.as_secs() > expiry_s)
    })
}
