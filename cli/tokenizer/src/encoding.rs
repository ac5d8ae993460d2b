//! Detects the encoding of a stream of text, and converts from and to it.

use std::borrow::Cow;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252, X_USER_DEFINED};
use oem_cp::code_table::{DECODING_TABLE_CP437, DECODING_TABLE_CP850, DECODING_TABLE_CP852};

use crate::Error;

/// The number of bytes that are needed to recognize a byte order mark or UTF-16.
const SIGNATURE_BYTES: usize = 4;
/// The first bytes of the files that users may take for text.
const BINARY_FORMATS: [(&[u8], &str); 4] = [
    (b"\x1f\x8b", "compressed with gzip"),
    (b"PK\x03\x04", "a ZIP archive or a workbook"),
    (b"\xd0\xcf\x11\xe0", "a workbook or another file of Microsoft Office"),
    (b"%PDF", "a PDF"),
];

/// Returns whether a stream can be declared to have the encoding with this name.
pub fn is_encoding(name: &str) -> bool {
    Encoding::for_label_no_replacement(name.as_bytes()).is_some() || code_page(name).is_some()
}

/// The characters for the bytes from 128 on.
type CodePage = &'static [char; 128];

/// The character that [`X_USER_DEFINED`] has for the first of those bytes. The others follow it.
const FIRST_PRIVATE_CHARACTER: u32 = 0xf780;

/// Returns the code page of MS-DOS that has a `name` such as `cp850`. Excel still writes those.
fn code_page(name: &str) -> Option<CodePage> {
    match name
        .to_ascii_lowercase()
        .trim_start_matches("cp")
        .trim_start_matches("ibm")
        .trim_start_matches('-')
    {
        "437" => Some(&DECODING_TABLE_CP437),
        "850" => Some(&DECODING_TABLE_CP850),
        "852" => Some(&DECODING_TABLE_CP852),
        _ => None,
    }
}

/// Decodes UTF-8, UTF-16 or Windows-1252. Without a byte order mark, the first character outside ASCII decides.
#[derive(Default)]
pub(crate) struct TextDecoder {
    decoder: Option<Decoder>,
    /// The bytes that wait until the encoding is known.
    undecoded: Vec<u8>,
    has_checked_signature: bool,
    pub(crate) has_byte_order_mark: bool,
    /// The encoding that the user has named for text that is not Unicode.
    chosen: Option<&'static Encoding>,
    /// The code page that the user has named. Its bytes are then read as [`X_USER_DEFINED`] first.
    code_page: Option<CodePage>,
}

impl TextDecoder {
    /// Uses the encoding with this name. Servers often declare the detectable ones wrongly, so those are still detected.
    pub(crate) fn declare(&mut self, name: &str) {
        let encoding = Encoding::for_label_no_replacement(name.as_bytes());
        let encoding = encoding.filter(|encoding| ![UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252].contains(encoding));
        self.decoder = encoding.map(Encoding::new_decoder_without_bom_handling);
    }

    /// Uses the encoding that the user has named, unless the text is Unicode.
    pub(crate) fn choose(&mut self, name: &str) {
        self.code_page = code_page(name);
        match Encoding::for_label_no_replacement(name.as_bytes()).or(self.code_page.and(Some(X_USER_DEFINED))) {
            Some(encoding) if encoding.is_ascii_compatible() => self.chosen = Some(encoding),
            _ => self.declare(name),
        }
    }

    /// Appends the text in `bytes` to `output`.
    pub(crate) fn push(&mut self, bytes: &[u8], is_last: bool, output: &mut String) -> Result<(), Error> {
        self.undecoded.extend_from_slice(bytes);
        let is_binary =
            |(signature, _): &&(&[u8], _)| !self.has_checked_signature && self.undecoded.starts_with(signature);
        if let Some((_, format)) = BINARY_FORMATS.iter().find(is_binary) {
            return Err(Error::UnknownFormat(format));
        }
        if self.decoder.is_none() {
            self.decoder = self
                .detect(is_last, output)
                .map(Encoding::new_decoder_without_bom_handling);
        }
        let Some(decoder) = &mut self.decoder else {
            return Ok(());
        };
        let room = decoder.max_utf8_buffer_length_without_replacement(self.undecoded.len());
        output.reserve(room.ok_or(Error::TooLarge)?);
        let old_length = output.len();
        let (result, _) = decoder.decode_to_string_without_replacement(&self.undecoded, output, is_last);
        self.undecoded.clear();
        if let Some(code_page) = self.code_page.filter(|_| decoder.encoding() == X_USER_DEFINED) {
            let translate = |sign: char| {
                let position = u32::from(sign).checked_sub(FIRST_PRIVATE_CHARACTER);
                *position
                    .and_then(|position| code_page.get(position as usize))
                    .unwrap_or(&sign)
            };
            let text = output.split_off(old_length);
            output.extend(text.chars().map(translate));
        }
        match result {
            _ if decoder.encoding() == WINDOWS_1252
                && self.chosen.is_none()
                && is_other_script(&output[old_length..]) =>
            {
                Err(Error::UnknownEncoding)
            }
            _ if decoder.encoding() == WINDOWS_1252 && self.chosen.is_none() && has_utf_8(&output[old_length..]) => {
                Err(Error::MixedEncodings(WINDOWS_1252.name()))
            }
            DecoderResult::InputEmpty => Ok(()),
            _ => Err(Error::MixedEncodings(decoder.encoding().name())),
        }
    }

    /// Returns the encoding if it is known by now, and moves leading ASCII text to `output`.
    fn detect(&mut self, is_last: bool, output: &mut String) -> Option<&'static Encoding> {
        if !self.has_checked_signature {
            if self.undecoded.len() < SIGNATURE_BYTES && !is_last {
                return None;
            }
            self.has_checked_signature = true;
            if let Some((encoding, length)) = Encoding::for_bom(&self.undecoded) {
                self.has_byte_order_mark = true;
                self.undecoded.drain(..length);
                return Some(encoding);
            }
            match self.undecoded.as_slice() {
                [1..=255, 0, 1..=255, 0, ..] => return Some(UTF_16LE),
                [0, 1..=255, 0, 1..=255, ..] => return Some(UTF_16BE),
                _ => {}
            }
        }
        let (ascii, rest) = self.undecoded.split_at(Encoding::ascii_valid_up_to(&self.undecoded));
        output.push_str(&String::from_utf8_lossy(ascii));
        self.undecoded = rest.to_vec();
        match std::str::from_utf8(&self.undecoded) {
            Ok("") => None,
            Err(error) if error.valid_up_to() == 0 => {
                (error.error_len().is_some() || is_last).then_some(self.chosen.unwrap_or(WINDOWS_1252))
            }
            // Some characters of other encodings are valid UTF-8 by chance.
            Err(error) if error.error_len().is_some() => self.chosen.or(Some(UTF_8)),
            Ok(text) if is_inside_latin_word(output, text) => Some(UTF_8),
            // In UTF-8, East Asian characters have three bytes.
            Ok(text) if text.chars().all(|sign| sign.len_utf8() < 3) => self
                .chosen
                .filter(|encoding| !encoding.is_single_byte())
                .or(Some(UTF_8)),
            _ => Some(UTF_8),
        }
    }

    fn encoding(&self) -> &'static Encoding {
        self.decoder
            .as_ref()
            .map_or(self.chosen.unwrap_or(UTF_8), Decoder::encoding)
    }

    /// Returns whether the encoding was only guessed, because the text is not Unicode.
    pub(crate) fn is_windows_1252(&self) -> bool {
        self.encoding() == WINDOWS_1252
    }

    /// Returns whether the encoding of the input has all characters of `text`.
    pub(crate) fn can_encode(&self, text: &str) -> bool {
        !self.encoding().encode(&self.with_private_characters(text)).2
    }

    /// Returns `text` with the characters that [`X_USER_DEFINED`] writes as the bytes of the code page, if there is one.
    fn with_private_characters<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let Some(code_page) = self.code_page.filter(|_| self.encoding() == X_USER_DEFINED) else {
            return text.into();
        };
        let translate = |sign: char| {
            let position = code_page
                .iter()
                .take_while(|_| !sign.is_ascii())
                .position(|other| *other == sign);
            position
                .and_then(|position| char::from_u32(FIRST_PRIVATE_CHARACTER + position as u32))
                .unwrap_or(sign)
        };
        text.chars().map(translate).collect()
    }

    /// Converts `text` into the encoding of the input.
    pub(crate) fn encode(&self, text: String) -> Vec<u8> {
        match self.encoding() {
            encoding if encoding == UTF_8 => text.into_bytes(),
            encoding if encoding == UTF_16LE => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            encoding if encoding == UTF_16BE => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            encoding => encoding.encode(&self.with_private_characters(&text)).0.into_owned(),
        }
    }
}

/// Returns whether text that was read as Windows-1252 must have another encoding, such as GBK, Shift JIS or Windows-1251.
/// Western words have few accented letters in a row.
fn is_other_script(text: &str) -> bool {
    let is_long = |run: &str| run.chars().nth(3).is_some() && run.chars().any(|sign| !run.starts_with(sign));
    // Polish letters become signs that no word has inside it.
    let is_inside_word = |(start, sign): (usize, &str)| {
        text[..start].ends_with(char::is_alphabetic) && text[start + sign.len()..].starts_with(char::is_lowercase)
    };
    text.contains(|sign| ('\u{80}'..='\u{9f}').contains(&sign))
        || text.match_indices(['³', '¹', '¿', 'Ÿ']).any(is_inside_word)
        || text
            .split(|sign: char| sign.is_ascii() || "\u{a0}«»…’".contains(sign))
            .any(is_long)
}

/// Returns whether text that was read as Windows-1252 has a letter in UTF-8, as `JosÃ©` does.
fn has_utf_8(text: &str) -> bool {
    let mut rests = text.split('Ã').skip(1);
    rests.any(|rest| rest.starts_with(|sign| ('¡'..='¿').contains(&sign) && !"«»®°".contains(sign)))
}

/// Returns whether `text` begins with an accented letter of a Latin word, and has no other script.
fn is_inside_latin_word(before: &str, text: &str) -> bool {
    let is_letter = |sign: char| sign.is_ascii_alphabetic();
    (before.ends_with(is_letter) || text.chars().nth(1).is_some_and(is_letter)) && text.chars().all(|sign| sign <= 'ɏ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_page_of_ms_dos_is_read_and_written() {
        let (mut decoder, mut text, bytes) = (TextDecoder::default(), String::new(), b"J\x94rg M\x81ller");
        decoder.choose("CP850");
        decoder.push(bytes, true, &mut text).unwrap();
        assert_eq!(text, "Jörg Müller");
        assert!(decoder.can_encode(&text) && !decoder.can_encode("Łukasz"));
        assert_eq!(decoder.encode(text), bytes);
    }
}
