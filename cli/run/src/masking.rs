//! Decides which of a command's values are masked in its output.

use symbolon_proxy::forms::is_ordinary_text;
use symbolon_proxy::mask::{MASKED_BYTES_MIN, MaskedValues};
use symbolon_wire::path::Path;

use symbolon_cli_common::output::say;
use symbolon_proxy::forms::key_names::may_need_masking;

use super::guard::KeyGuard;
use super::values::Value;

/// Returns the values to hide in a command's output: the `passwords` of its leases, and the secrets among `values`.
pub(super) fn values_to_mask<'a>(
    values: &'a [Value],
    passwords: impl Iterator<Item = &'a [u8]>,
    guard: &KeyGuard,
) -> MaskedValues {
    let mut secrets: Vec<&[u8]> = passwords.collect();
    for value in values {
        secrets.extend(secrets_in(&value.name, &value.path, value.bytes.expose()));
    }
    // Anybody may see a placeholder.
    let secrets = secrets.into_iter().filter(|value| !guard.is_placeholder(value));
    let (masked, is_masked) = MaskedValues::new(secrets);
    if is_masked.contains(&false) {
        say(&format!(
            "warning: values shorter than {MASKED_BYTES_MIN} bytes are not masked in the output"
        ));
    }
    masked
}

/// Returns the parts of a variable's value that must be hidden in the command's output: the whole value, and any
/// password in it. Returns nothing if the value is an ordinary setting.
pub fn secrets_in<'a>(name: &str, path: &Path, value: &'a [u8]) -> Vec<&'a [u8]> {
    let value = value.trim_ascii();
    if value.is_empty() {
        return Vec::new();
    }
    let password = url_password(value);
    let looks_secret = name_suggests_secret(name, path);
    if password.is_some() || !is_ordinary_text(value) || (looks_secret && !is_too_common(value)) {
        let password = password.filter(|password| !is_too_common(password));
        return std::iter::once(value).chain(password).collect();
    }
    if looks_secret {
        say(&format!(
            "warning: the value of {name} is a common word, so it is not masked in the output"
        ));
    }
    Vec::new()
}

/// Returns whether a value's names suggest that it must be masked. It checks `name`, the environment variable, and the
/// last segment of `path`, the secret that provides the value.
fn name_suggests_secret(name: &str, path: &Path) -> bool {
    let last = path.as_str().rsplit('/').next().unwrap_or_default();
    let words = [name, last].into_iter().flat_map(|name| name.split(['_', '-', '.']));
    let mut words = words.map(str::to_ascii_lowercase);
    words.any(|word| may_need_masking(&word))
}

/// Returns whether a value is too common to mask in output, whatever its variable is called. Such a value is ordinary
/// text of one or two words or numbers, and does not mix letters and digits.
fn is_too_common(value: &[u8]) -> bool {
    let has_letters = value.iter().any(u8::is_ascii_alphabetic);
    let has_digits = value.iter().any(u8::is_ascii_digit);
    let words = value.split(|byte| !byte.is_ascii_alphanumeric()).count();
    is_ordinary_text(value) && !(has_letters && has_digits) && words < 3
}

/// Returns the password in a URL such as `postgres://app:PASSWORD@host/shop`.
fn url_password(value: &[u8]) -> Option<&[u8]> {
    let (_, rest) = std::str::from_utf8(value).ok()?.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let (_, password) = authority.rsplit_once('@')?.0.split_once(':')?;
    (!password.is_empty()).then_some(password.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use symbolon_crypto::secret::SecretBytes;
    use symbolon_proxy::mask::Mask;

    #[test]
    fn secrets_are_masked_and_settings_are_not() {
        let mask_text = |name: &str, value: &str, text: &str| {
            let path = Path::parse("prod/value").unwrap();
            let masked = Arc::new(values_to_mask(
                &[Value {
                    name: name.to_owned(),
                    path,
                    bytes: SecretBytes::copy_from(value.as_bytes()),
                    file: None,
                }],
                std::iter::empty(),
                &KeyGuard::new(&[]),
            ));
            String::from_utf8(masked.mask_text(text.as_bytes(), Mask::Short)).unwrap()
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
            assert_eq!(mask_text(name, value, data), data);
        }
        assert_eq!(mask_text("STRIPE_KEY", "sk_live_123", "key=sk_live_123"), "key=***");
        assert_eq!(mask_text("K", "hunter2222", "hunter2222"), "***");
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
            assert_eq!(mask_text("DATABASE_URL", url, text), expected);
        }
    }
}
