//! Distinguishes settings from secrets. A `.env` file holds both, and masking `true` or `postgres` would damage any
//! output.

/// The maximum length in bytes of an ordinary word, such as `postgres`. Anything longer is treated as a secret.
const WORD_BYTES_MAX: usize = 15;

/// The maximum length of a number that counts as an ordinary setting, such as a port or an amount, and not as a secret.
const NUMBER_BYTES_MAX: usize = 9;

/// The maximum length in bytes of a number within an ordinary word (`18` in `node18`), and of a unit after a number
/// (`Mi` in `512Mi`).
const AFFIX_BYTES_MAX: usize = 3;

/// Returns whether a text consists of ordinary words and numbers, as the names of users, hosts, regions and files do.
/// Keys and good passwords mix letters and digits.
#[must_use]
pub fn is_ordinary_text(text: &[u8]) -> bool {
    text.split(|byte| b"-_./:@,+=*?&~% ".contains(byte))
        .all(is_ordinary_word)
}

/// Returns whether a line of a longer text, such as `"type": "service_account",`, consists of ordinary words and
/// numbers. Unlike [`is_ordinary_text`], it accepts almost any punctuation between them.
pub(crate) fn is_ordinary_line(text: &[u8]) -> bool {
    text.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'+' && *byte < 0x80)
        .all(is_ordinary_word)
}

/// Returns whether this is an ordinary word such as `postgres`, `createdAt`, `node18` or `512Mi`. That is a number, or
/// letters with few inner capitals, optionally next to a short number or unit.
fn is_ordinary_word(word: &[u8]) -> bool {
    let is_digit = |byte: &u8| byte.is_ascii_digit();
    let parts: Vec<&[u8]> = word.chunk_by(|first, next| is_digit(first) == is_digit(next)).collect();
    let is_number = |part: &[u8]| part.iter().all(is_digit) && part.len() <= NUMBER_BYTES_MAX;
    let is_name = |part: &[u8]| {
        let capitals = part.iter().skip(1).filter(|byte| byte.is_ascii_uppercase()).count();
        part.iter().all(u8::is_ascii_alphabetic) && (capitals + 1 == part.len() || capitals <= part.len() / 4)
    };
    let is_short = |part: &[u8]| part.len() <= AFFIX_BYTES_MAX && (is_number(part) || is_name(part));
    word.len() <= WORD_BYTES_MAX
        && match *parts {
            [] => true,
            [first] => is_number(first) || is_name(first),
            [first, second] => (is_name(first) && is_short(second)) || (is_number(first) && is_short(second)),
            // Such as `Xmx512m`.
            [first, second, third] => is_name(first) && is_short(first) && is_short(second) && third.len() == 1,
            _ => false,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_told_from_secrets() {
        let settings = [
            "true",
            "3000",
            "postgres",
            "eu-west-1",
            "db.internal:5432",
            "https://shop.example/v1",
            "Production",
            "app@db/shop",
            "DEBUG",
            "en_US.utf8",
            "1.5",
            "2026-12-21",
            "us-east-1a",
            "512Mi",
            "3600s",
            "createdAt",
            "-Xmx512m",
            "**/*.js",
            "",
        ];
        for text in settings {
            assert!(is_ordinary_text(text.as_bytes()), "{text}");
        }
        let secrets = [
            "hunter2222",
            "sk_live_4eC39HqLyjWD",
            "hunter\"2@correct-horse",
            "xK9vPq",
            "0123456789012",
            "d41d8cd98f00b204e980",
            "qwertzuiopasdfghjk",
            "p4ssw0rd",
            "caf\u{e9}!",
        ];
        for text in secrets {
            assert!(!is_ordinary_text(text.as_bytes()), "{text}");
        }
        assert!(is_ordinary_line(br#"  "type": "service_account","#) && !is_ordinary_line(b"MHcCAQEEIB"));
    }
}
