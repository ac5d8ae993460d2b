//! Decodes the escapes with which JSON, Python, URLs, HTML, mail and terminals hide a value from a search, wherever they are in a text.

use std::borrow::Cow;
use std::ops::Range;

use pulldown_cmark::{Event, Parser};

/// The number of kinds of escapes that are decoded on top of each other. JSON inside JSON counts as one.
const LAYERS_MAX: usize = 4;
/// The length in bytes of the longest HTML entity that is decoded.
const ENTITY_BYTES_MAX: usize = 12;
/// The spaces and the dashes that editors put between the groups of a number.
const NON_BREAKING: [char; 4] = ['\u{a0}', '\u{202f}', '\u{2011}', '\u{2013}'];
/// What the first byte of a Latin letter becomes if UTF-8 is read as Windows-1252.
const MISREAD_LEADS: [char; 3] = ['Ã', 'Ä', 'Å'];

/// The tags with which search engines mark a match, even inside a word.
pub(crate) const HIGHLIGHTS: [&str; 6] = [
    "<em>",
    "</em>",
    "<mark>",
    "</mark>",
    "__ais-highlight__",
    "__/ais-highlight__",
];
/// The elements that count as such only inside a word, because ordinary markup has them too.
const INLINE_ELEMENTS: [&str; 7] = ["b", "strong", "span", "i", "u", "font", "hit"];
/// The length in bytes of the longest such tag, with its attributes.
const TAG_BYTES_MAX: usize = 200;

/// A text without its escapes, with the way back to the original.
pub(crate) struct UnescapedText {
    pub(crate) text: String,
    /// The original offset of each byte of `text`, and the original length.
    offsets: Vec<u32>,
}

/// Returns `text` with its escapes decoded.
pub fn unescape(text: &str) -> Cow<'_, str> {
    UnescapedText::new(text).map_or(Cow::Borrowed(text), |unescaped| Cow::Owned(unescaped.text))
}

impl UnescapedText {
    /// Returns `None` if `original` has no escape.
    pub(crate) fn new(original: &str) -> Option<Self> {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::EscapesHideValues.on() {
            return None;
        }
        let mut result = Self::decode_layer(original)?;
        for _ in 1..LAYERS_MAX {
            let Some(mut inner) = Self::decode_layer(&result.text) else {
                break;
            };
            for offset in &mut inner.offsets {
                *offset = result.offsets.get(*offset as usize).copied()?;
            }
            result = inner;
        }
        Some(result)
    }

    fn decode_layer(original: &str) -> Option<Self> {
        // Without an early end, the compiler examines many bytes at once.
        let may_begin_escape =
            |byte: u8| matches!(byte, b'\\' | b'%' | b'&' | b'\x1b' | b'<' | b'*' | b'=' | b'_' | 0x80..);
        if !original
            .bytes()
            .fold(false, |found, byte| found | may_begin_escape(byte))
        {
            return None;
        }
        // Searching for each character separately is faster than searching for a set of them.
        let has_any = |signs: &[char]| signs.iter().any(|sign| original.contains(*sign));
        let has_highlight = || {
            original.match_indices(['<', '*']).any(|(start, _)| {
                let (before, rest) = original.split_at(start);
                skip_highlight(before, rest).is_some()
            })
        };
        let may_have_escape = has_any(&['\\', '%', '&', '\x1b'])
            || has_any(&['<', '*']) && has_highlight()
            || original
                .match_indices('=')
                .any(|(start, _)| has_mail_escape(original, start))
            || has_any(&['_']) && original.contains("ais-highlight__")
            || !original.is_ascii() && (has_any(&NON_BREAKING) || has_any(&MISREAD_LEADS));
        if !may_have_escape {
            return None;
        }
        let mut text = String::with_capacity(original.len());
        let mut offsets = Vec::with_capacity(original.len() + 1);
        let mut rest = original;
        while let Some(first) = rest.chars().next() {
            let offset = (original.len() - rest.len()) as u32;
            if let Some(after) = skip_colour(rest)
                .or_else(|| skip_soft_break(&original[..offset as usize], rest))
                .or_else(|| skip_highlight(&text, rest))
            {
                rest = after;
                continue;
            }
            let escape = match first {
                sign if NON_BREAKING.contains(&sign)
                    && text.ends_with(|last: char| last.is_ascii_digit() || last == ')') =>
                {
                    Some((if sign.is_whitespace() { ' ' } else { '-' }, &rest[sign.len_utf8()..]))
                }
                // A run of backslashes is decoded as a whole, so it is examined only once.
                '\\' if !original[..offset as usize].ends_with('\\') => take_backslash_escape(rest),
                '%' => take_encoded_bytes(rest, |text| text.strip_prefix('%')),
                '&' => take_entity(rest),
                '=' => take_mail_letter(rest),
                // In `MÄKELÄ…`, the letter is meant.
                sign if MISREAD_LEADS.contains(&sign) => take_misread_letter(rest).filter(|(_, after)| {
                    sign == 'Ã' || text.ends_with(char::is_lowercase) || after.starts_with(char::is_lowercase)
                }),
                _ => None,
            };
            let (sign, after) = escape.unwrap_or((first, &rest[first.len_utf8()..]));
            text.push(sign);
            offsets.resize(text.len(), offset);
            rest = after;
        }
        offsets.push(original.len() as u32);
        (text.len() < original.len()).then_some(Self { text, offsets })
    }

    /// Returns the original range of a part of `text`.
    pub(crate) fn original(&self, range: Range<usize>) -> Option<Range<usize>> {
        Some(*self.offsets.get(range.start)? as usize..*self.offsets.get(range.end)? as usize)
    }
}

/// Skips the markup at the start of `text` with which a search engine marks a match. It follows the text `before`.
fn skip_highlight<'a>(before: &str, text: &'a str) -> Option<&'a str> {
    let skip_tag = || {
        let tag = text.strip_prefix('<')?;
        let length = tag.bytes().take(TAG_BYTES_MAX).position(|byte| byte == b'>')?;
        let element = tag[..length].trim_start_matches('/').split(' ').next()?;
        INLINE_ELEMENTS.contains(&element).then(|| &tag[length + 1..])
    };
    HIGHLIGHTS.iter().find_map(|tag| text.strip_prefix(tag)).or_else(|| {
        let after = text.strip_prefix("**").or_else(skip_tag)?;
        (before.ends_with(char::is_alphabetic) && after.starts_with(char::is_lowercase)).then_some(after)
    })
}

/// Decodes the `Ã¼` at the start of `text`, which is a misread `ü`.
fn take_misread_letter(text: &str) -> Option<(char, &str)> {
    let (pair, rest) = text.split_at(text.chars().take(2).map(char::len_utf8).sum());
    let (bytes, ..) = encoding_rs::WINDOWS_1252.encode(pair);
    Some((str::from_utf8(&bytes).ok()?.chars().next()?, rest))
}

/// Skips the code with which a terminal changes the colour, or clears the rest of the line.
fn skip_colour(text: &str) -> Option<&str> {
    let parameters = text.strip_prefix("\x1b[")?;
    parameters
        .trim_start_matches(|sign: char| sign.is_ascii_digit() || sign == ';')
        .strip_prefix(['m', 'K'])
}

/// Returns whether an escape of quoted-printable begins at this `offset` of `text`.
fn has_mail_escape(text: &str, offset: usize) -> bool {
    let (before, rest) = text.split_at(offset);
    skip_soft_break(before, rest).is_some() || take_mail_letter(rest).is_some()
}

/// Skips the line break with which quoted-printable divides the long line `before` it, even inside a word.
fn skip_soft_break<'a>(before: &str, text: &'a str) -> Option<&'a str> {
    /// Such lines have 76 characters, but fewer if an outer layer of escapes was decoded.
    const LINE_BYTES_MIN: usize = 50;
    let is_long = || {
        before
            .bytes()
            .rev()
            .take_while(|byte| *byte != b'\n')
            .nth(LINE_BYTES_MIN)
            .is_some()
    };
    without_soft_break(text).filter(|_| is_long())
}

fn without_soft_break(text: &str) -> Option<&str> {
    text.strip_prefix("=\r\n").or_else(|| text.strip_prefix("=\n"))
}

/// Takes a letter outside ASCII in quoted-printable. In `code=E11` and `to=EDWARD`, the sign begins no escape.
fn take_mail_letter(text: &str) -> Option<(char, &str)> {
    let (letter, rest) = take_encoded_bytes(text, |text| without_soft_break(text).unwrap_or(text).strip_prefix('='))?;
    let escape = &text[..text.len() - rest.len()];
    let is_certain = escape.matches('=').count() > 1 || letter.is_alphabetic() && rest.starts_with(char::is_lowercase);
    (is_certain && !letter.is_ascii() && !escape.contains(char::is_lowercase)).then_some((letter, rest))
}

fn take_hex(text: &str, digit_count: usize) -> Option<(u32, &str)> {
    let (digits, rest) = text.split_at_checked(digit_count)?;
    let number = digits
        .chars()
        .try_fold(0, |number, digit| Some(number << 4 | digit.to_digit(16)?))?;
    Some((number, rest))
}

/// Skips one or more backslashes and `letter`. Each level of JSON doubles the backslashes.
fn after_backslashes(text: &str, letter: char) -> Option<&str> {
    text.strip_prefix('\\')?.trim_start_matches('\\').strip_prefix(letter)
}

fn take_backslash_escape(text: &str) -> Option<(char, &str)> {
    let mut signs = text.trim_start_matches('\\').chars();
    let (letter, rest) = (signs.next()?, signs.as_str());
    match letter {
        'n' | 'f' => Some(('\n', rest)),
        // RTF writes the letters of Latin-1 like this.
        '\'' if let Some((code @ 0xc0.., rest)) = take_hex(rest, 2) => Some((char::from_u32(code)?, rest)),
        'r' => Some(('\r', rest)),
        't' | 'b' => Some(('\t', rest)),
        '"' | '\'' | '/' | '.' | '-' | '_' | '@' | '(' | ')' => Some((letter, rest)),
        'x' => take_encoded_bytes(text, |text| after_backslashes(text, 'x')),
        'U' => take_hex(rest, 8).and_then(|(code, rest)| Some((char::from_u32(code)?, rest))),
        'u' => {
            let (high, rest) = take_hex(rest, 4)?;
            if let Some(sign) = char::from_u32(high) {
                return Some((sign, rest));
            }
            let (low, rest) = take_hex(after_backslashes(rest, 'u')?, 4)?;
            Some((char::decode_utf16([high as u16, low as u16]).next()?.ok()?, rest))
        }
        _ => None,
    }
}

/// Takes one character whose bytes each follow a prefix. They are UTF-8, or otherwise the first is Latin-1.
fn take_encoded_bytes(text: &str, skip_prefix: fn(&str) -> Option<&str>) -> Option<(char, &str)> {
    let (first, after_first) = take_hex(skip_prefix(text)?, 2)?;
    let (mut bytes, mut rest) = (vec![first as u8], after_first);
    while bytes.len() < (first as u8).leading_ones().min(4) as usize
        && let Some((byte, after)) = skip_prefix(rest).and_then(|digits| take_hex(digits, 2))
    {
        bytes.push(byte as u8);
        rest = after;
    }
    match std::str::from_utf8(&bytes) {
        Ok(sign) => Some((sign.chars().next()?, rest)),
        Err(_) => Some((char::from(first as u8), after_first)),
    }
}

fn take_entity(text: &str) -> Option<(char, &str)> {
    let end = text.bytes().take(ENTITY_BYTES_MAX).position(|byte| byte == b';')?;
    let sign = match &text[1..end] {
        "amp" => '&',
        "apos" | "rsquo" => '\'',
        "quot" => '"',
        "lt" => '<',
        "gt" => '>',
        "nbsp" => ' ',
        name if name.starts_with("#x") || name.starts_with("#X") => {
            char::from_u32(u32::from_str_radix(&name[2..], 16).ok()?)?
        }
        name if name.starts_with('#') => char::from_u32(name[1..].parse().ok()?)?,
        name if name.bytes().all(|byte| byte.is_ascii_alphanumeric()) => named_entity(&text[..=end])?,
        _ => return None,
    };
    Some((sign, &text[end + 1..]))
}

/// Returns the character for an `entity` such as `&alpha;`. The parser for Markdown has HTML's whole list.
fn named_entity(entity: &str) -> Option<char> {
    let text = Parser::new(entity).find_map(|event| match event {
        Event::Text(text) => Some(text),
        _ => None,
    })?;
    text.parse().ok().filter(|sign| *sign != '&')
}
