//! Which of a command's values are masked in its output.

use symbolon_crypto::secret::SecretBytes;
use symbolon_proxy::forms::is_everyday;
use symbolon_proxy::mask::{MASKED_BYTES_MIN, Masked};
use symbolon_wire::path::Path;

use symbolon_cli_common::output::say;
use symbolon_proxy::forms::key_names::may_mean_key;

use super::guard::Guard;

/// Masks the secrets among these values, each with the variable and the path that it has, and these passwords.
pub(super) fn masked<'a>(
    values: &'a [(&str, &Path, SecretBytes)],
    passwords: impl Iterator<Item = &'a [u8]>,
    guard: &Guard,
) -> Masked {
    let mut wanted: Vec<&[u8]> = passwords.collect();
    for (name, path, value) in values {
        wanted.extend(secrets_in(name, path, value.expose()));
    }
    // Anybody may see a placeholder.
    let wanted = wanted.into_iter().filter(|value| !guard.is_placeholder(value));
    let (masked, told) = Masked::new(wanted);
    if told.contains(&false) {
        say(&format!(
            "warning: values shorter than {MASKED_BYTES_MIN} bytes are not masked in the output"
        ));
    }
    masked
}

/// What to mask of a value: all of it and the password in it, or nothing if it is a plain setting.
pub fn secrets_in<'a>(name: &str, path: &Path, value: &'a [u8]) -> Vec<&'a [u8]> {
    let value = value.trim_ascii();
    if value.is_empty() {
        return Vec::new();
    }
    let password = password(value);
    let is_called = is_called_secret(name, path);
    if password.is_some() || !is_everyday(value) || (is_called && !is_weak(value)) {
        let password = password.filter(|password| !is_weak(password));
        return std::iter::once(value).chain(password).collect();
    }
    if is_called {
        say(&format!(
            "warning: the value of {name} is an everyday word, and is not masked in the output"
        ));
    }
    Vec::new()
}

/// Whether a variable or the last part of its path says that the value is secret.
fn is_called_secret(name: &str, path: &Path) -> bool {
    let last = path.as_str().rsplit('/').next().unwrap_or_default();
    let words = [name, last].into_iter().flat_map(|name| name.split(['_', '-', '.']));
    let mut words = words.map(str::to_ascii_lowercase);
    words.any(|word| may_mean_key(&word) || word.ends_with("pin"))
}

/// Whether an everyday value is too common to be masked, whatever its name: it has one or two words, or is a number.
fn is_weak(value: &[u8]) -> bool {
    let letters = value.iter().any(u8::is_ascii_alphabetic);
    let digits = value.iter().any(u8::is_ascii_digit);
    let words = value.split(|byte| !byte.is_ascii_alphanumeric()).count();
    is_everyday(value) && !(letters && digits) && words < 3
}

/// The password in an address such as `postgres://app:PASSWORD@host/shop`.
fn password(value: &[u8]) -> Option<&[u8]> {
    let (_, rest) = std::str::from_utf8(value).ok()?.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let (_, password) = authority.rsplit_once('@')?.0.split_once(':')?;
    (!password.is_empty()).then_some(password.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use symbolon_proxy::mask::Mask;

    #[test]
    fn secrets_are_masked_and_settings_are_not() {
        let shown = |name: &str, value: &str, text: &str| {
            let path = Path::parse("prod/value").unwrap();
            let masked = Arc::new(masked(
                &[(name, &path, SecretBytes::copy_from(value.as_bytes()))],
                std::iter::empty(),
                &Guard::new(&[]),
            ));
            String::from_utf8(masked.whole(text.as_bytes(), Mask::Short)).unwrap()
        };
        let data = r#"{"ok":true,"url":"http://localhost:3000","user":"postgres"}"#;
        for (name, value) in [
            ("DEBUG", "true"),
            ("PORT", "3000"),
            ("PGUSER", "postgres"),
            ("PGPASSWORD", "postgres"),
            ("SORT_KEY", "created_at"),
            ("BASE", "http://localhost:3000/@scope/pkg"),
        ] {
            assert_eq!(shown(name, value, data), data);
        }
        assert_eq!(shown("STRIPE_KEY", "sk_live_123", "key=sk_live_123"), "key=***");
        assert_eq!(shown("K", "hunter2222", "hunter2222"), "***");
        for (url, text, expected) in [
            (
                "postgres://app:s3cret99@db/shop",
                "no user with password s3cret99",
                "no user with password ***",
            ),
            (
                "postgres://app:secret@db/shop",
                "postgres://app:secret@db/shop is a secret",
                "*** is a secret",
            ),
        ] {
            assert_eq!(shown("DATABASE_URL", url, text), expected);
        }
    }
}
