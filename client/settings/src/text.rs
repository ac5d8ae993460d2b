//! Reads text as editors save it: with a byte-order mark, in UTF-16, with Windows line ends.

use std::path::Path;

use symbolon_client::Error;
use zeroize::Zeroizing;

use crate::errors::{file, local, usage};

const UTF8_BOM: &[u8] = &[0xef, 0xbb, 0xbf];
const UTF16_LE_BOM: &[u8] = &[0xff, 0xfe];
const UTF16_BE_BOM: &[u8] = &[0xfe, 0xff];

/// Reads a text file in UTF-8 or UTF-16.
pub fn read(path: &Path) -> Result<String, Error> {
    let bytes = std::fs::read(path).map_err(|error| file(path, &error))?;
    decode(&bytes)
        .map(|text| text.as_str().to_owned())
        .ok_or_else(|| not_text_error(path))
}

/// Fails if lines end with a carriage return alone. They would be read as one line, which may be a comment.
pub fn check_line_ends(text: &str, path: &Path) -> Result<(), Error> {
    if text.matches('\r').count() > text.matches("\r\n").count() {
        return Err(
            usage(format!("lines of {} end with a bare carriage return", path.display()))
                .next("save it with Unix or Windows line endings"),
        );
    }
    Ok(())
}

/// Returns the error for a file that is not text.
pub fn not_text_error(path: &Path) -> Error {
    local(format!("{} is not UTF-8 or UTF-16 text", path.display())).next("save it as UTF-8")
}

/// Returns whether the bytes begin with a byte-order mark, as Windows editors write it.
pub fn has_byte_order_mark(bytes: &[u8]) -> bool {
    [UTF8_BOM, UTF16_LE_BOM, UTF16_BE_BOM]
        .iter()
        .any(|mark| bytes.starts_with(mark))
}

/// Decodes UTF-8 or UTF-16 text, without its byte-order mark. The text may hold a secret, so it is wiped when dropped.
pub fn decode(bytes: &[u8]) -> Option<Zeroizing<String>> {
    let decode_utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, remainder) = bytes.as_chunks();
        let units: Zeroizing<Vec<u16>> = Zeroizing::new(pairs.iter().copied().map(unit).collect());
        remainder.is_empty().then(|| String::from_utf16(&units).ok()).flatten()
    };
    let text = if let Some(rest) = bytes.strip_prefix(UTF16_LE_BOM) {
        decode_utf16(rest, u16::from_le_bytes)
    } else if let Some(rest) = bytes.strip_prefix(UTF16_BE_BOM) {
        decode_utf16(rest, u16::from_be_bytes)
    } else {
        let rest = bytes.strip_prefix(UTF8_BOM).unwrap_or(bytes);
        std::str::from_utf8(rest).ok().map(str::to_owned)
    };
    text.map(Zeroizing::new)
}

/// Encodes `text` with the same encoding and byte-order mark as `bytes`.
pub fn encode_like(bytes: &[u8], text: &str) -> Zeroizing<Vec<u8>> {
    let units = || [0xfeff].into_iter().chain(text.encode_utf16());
    Zeroizing::new(
        match [UTF8_BOM, UTF16_LE_BOM, UTF16_BE_BOM]
            .into_iter()
            .find(|mark| bytes.starts_with(mark))
        {
            Some(UTF16_LE_BOM) => units().flat_map(u16::to_le_bytes).collect(),
            Some(UTF16_BE_BOM) => units().flat_map(u16::to_be_bytes).collect(),
            mark => [mark.unwrap_or_default(), text.as_bytes()].concat(),
        },
    )
}

/// Quotes a word for a shell, if it needs quoting.
pub fn shell_quote(word: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:@=,+%".contains(&byte);
    match !word.is_empty() && word.bytes().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

/// Joins words into a command line that can be copied into a shell.
pub fn shell_join(words: &[String]) -> String {
    let words: Vec<String> = words.iter().map(|word| shell_quote(word)).collect();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_the_same_however_it_was_saved() {
        let text = "schlüssel = \"🔑\"\r\n";
        let to_utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        for saved in [
            text.as_bytes().to_vec(),
            [UTF8_BOM, text.as_bytes()].concat(),
            [UTF16_LE_BOM, &to_utf16(u16::to_le_bytes)].concat(),
            [UTF16_BE_BOM, &to_utf16(u16::to_be_bytes)].concat(),
        ] {
            assert_eq!(decode(&saved).unwrap().as_str(), text);
        }
        assert!(decode(&[0xff, 0xfe, 0]).is_none() && decode(&[0x80]).is_none());
    }
}
