//! Computes the password hashes that MariaDB stores.

use std::fmt::Write as _;

use rand::distr::{Alphanumeric, SampleString};
use sha1::{Digest, Sha1};
use symbolon_crypto::enc::sha256;
use zeroize::Zeroizing;

use crate::password::Password;

/// The number of SHA-crypt rounds, the same as MariaDB and MySQL use.
const ROUNDS: u32 = 5000;
/// The length of the salt, the same as MariaDB and MySQL use.
const SALT_LENGTH: usize = 20;

/// Hashes a password for this authentication plugin.
pub(super) fn hash(plugin: &str, password: &Password) -> String {
    let password = password.expose().as_bytes();
    if plugin == "caching_sha2_password" {
        let salt = Alphanumeric.sample_string(&mut rand::rng(), SALT_LENGTH);
        return format!(
            "$A${:03X}${salt}{}",
            ROUNDS / 1000,
            sha_crypt(password, salt.as_bytes())
        );
    }
    Sha1::digest(Sha1::digest(password))
        .iter()
        .fold("*".to_owned(), |mut text, byte| {
            let _ = write!(text, "{byte:02X}");
            text
        })
}

/// Computes SHA-crypt with SHA-256, as <https://www.akkadia.org/drepper/SHA-crypt.txt> specifies it. The numbers below
/// refer to its steps. Libraries truncate the salt to 16 characters, but these servers do not.
fn sha_crypt(password: &[u8], salt: &[u8]) -> String {
    let hash = |parts: &[&[u8]]| sha256(&Zeroizing::new(parts.concat()));
    let repeat_to_length =
        |hash: [u8; 32], length| Zeroizing::new(hash.into_iter().cycle().take(length).collect::<Vec<_>>());
    // 4 to 12
    let inner = hash(&[password, salt, password]);
    let repeated_inner = repeat_to_length(inner, password.len());
    let mut parts = vec![password, salt, &repeated_inner];
    let mut rest = password.len();
    while rest > 0 {
        parts.push(if rest % 2 == 1 { &inner } else { password });
        rest /= 2;
    }
    let mut digest = hash(&parts);
    // 13 to 20
    let password_sequence = repeat_to_length(hash(&vec![password; password.len()]), password.len());
    let first = digest.first().copied().unwrap_or_default();
    let salt_sequence = repeat_to_length(hash(&vec![salt; 16 + usize::from(first)]), salt.len());
    // 21
    for round in 0..ROUNDS {
        let (from, to): (&[u8], &[u8]) = match round % 2 {
            0 => (&digest, &password_sequence),
            _ => (&password_sequence, &digest),
        };
        let mut parts = vec![from];
        if round % 3 != 0 {
            parts.push(&salt_sequence);
        }
        if round % 7 != 0 {
            parts.push(&password_sequence);
        }
        parts.push(to);
        digest = hash(&parts);
    }
    // 22: groups of three bytes, whose positions rotate.
    let byte = |at: usize| digest.get(at).copied().map_or(0, u32::from);
    let (mut text, mut positions) = (String::new(), [0, 10, 20]);
    for _ in 0..10 {
        let [high, middle, low] = positions;
        push_base64(byte(high) << 16 | byte(middle) << 8 | byte(low), 4, &mut text);
        positions = [low + 1, high + 1, middle + 1];
    }
    push_base64(byte(31) << 8 | byte(30), 3, &mut text);
    text
}

fn push_base64(mut bits: u32, count: usize, text: &mut String) {
    const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    for _ in 0..count {
        text.extend(ALPHABET.get(bits as usize % 64).copied().map(char::from));
        bits /= 64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected hash is the output of `openssl passwd -5 -salt saltstring 'Hello world!'`.
    #[test]
    fn sha_crypt_is_that_of_other_programs() {
        let expected = "5B8vYYiY.CVt1RlTTf8KbXBH3hsxY/GNooZaBBGWEc5";
        assert_eq!(sha_crypt(b"Hello world!", b"saltstring"), expected);
    }

    #[test]
    fn an_ordinary_hash_is_that_of_the_manual() {
        let hash = hash("mysql_native_password", &Password::new("mariadb"));
        assert_eq!(hash, "*54958E764CE10E50764C2EECBB71D01F08549980");
    }
}
