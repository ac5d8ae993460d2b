//! Decodes, byte by byte, the encodings in which programs print a value.

/// An encoding in which a value may appear. The whole stream is searched once per encoding, as if all of it were
/// encoded that way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// No encoding.
    Plain,
    /// Backslash escapes, as in JSON, Python's `repr`, or a shell's `printf %q`.
    Escaped,
    /// Percent-encoding, as in URLs and forms. A space and `+` count as the same.
    Percent,
    /// Base64 in either alphabet, with or without line breaks.
    Base64,
    /// Hex in either case, with or without line breaks.
    Hex,
}

impl Encoding {
    pub(super) const ALL: [Self; 5] = [Self::Plain, Self::Escaped, Self::Percent, Self::Base64, Self::Hex];

    /// Maps equivalent bytes of this encoding to one form, such as upper-case hex digits to lower case. Returns `None`
    /// for a byte to skip, such as a line break in base64. The byte must not be part of an escape sequence.
    pub(super) fn normalize(self, byte: u8) -> Option<u8> {
        match (self, byte) {
            (Self::Percent, b' ') => Some(b'+'),
            (Self::Base64 | Self::Hex, b'\r' | b'\n') => None,
            (Self::Base64, b'-') => Some(b'+'),
            (Self::Base64, b'_') => Some(b'/'),
            (Self::Hex, _) => Some(byte.to_ascii_lowercase()),
            _ => Some(byte),
        }
    }

    /// Returns whether `byte` starts an escape sequence in this encoding.
    pub(super) fn starts_escape(self, byte: u8) -> bool {
        matches!((self, byte), (Self::Escaped, b'\\') | (Self::Percent, b'%'))
    }
}

/// The maximum length in bytes of an escape sequence, such as those in JSON strings and URLs.
const ESCAPE_BYTES_MAX: usize = 12;

/// The result of parsing bytes that may be an escape sequence, such as `%2F`.
enum Escape {
    /// The bytes so far begin an escape sequence, but more are needed to complete it.
    Incomplete,
    /// The escape sequence is complete. Holds a buffer with the decoded bytes, and the number of bytes in that buffer.
    Bytes([u8; 4], usize),
    /// The bytes are not a valid escape.
    Invalid,
}

/// A decoder that reads a stream in one encoding.
#[derive(Debug)]
pub(super) struct Reader {
    encoding: Encoding,
    /// The bytes read so far of an incomplete escape sequence, such as `%2` of `%2F`.
    pending: Vec<u8>,
}

impl Reader {
    pub(super) fn new(encoding: Encoding) -> Self {
        Self {
            encoding,
            pending: Vec::with_capacity(ESCAPE_BYTES_MAX),
        }
    }

    /// Returns whether the decoder has read the start of an escape sequence, and is waiting for the rest.
    pub(super) fn is_waiting(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Feeds the decoder one byte of encoded text, such as percent-encoded text. `at` is the byte's position in the
    /// stream. Calls `emit` with each decoded byte and the position at which its encoding begins.
    pub(super) fn read(&mut self, byte: u8, at: u64, emit: &mut impl FnMut(u8, u64)) {
        if self.pending.is_empty() && !self.encoding.starts_escape(byte) {
            if let Some(byte) = self.encoding.normalize(byte) {
                emit(byte, at);
            }
            return;
        }
        self.pending.push(byte);
        let from = (at + 1).saturating_sub(self.pending.len() as u64);
        let escape = match self.encoding {
            Encoding::Percent => parse_percent_escape(&self.pending),
            _ => parse_backslash_escape(&self.pending),
        };
        match escape {
            Escape::Incomplete => {}
            Escape::Bytes(bytes, length) => {
                self.pending.clear();
                for byte in bytes.iter().take(length) {
                    emit(self.encoding.normalize(*byte).unwrap_or(*byte), from);
                }
            }
            Escape::Invalid => {
                // The first byte is literal; another escape may begin in the rest.
                let pending = std::mem::take(&mut self.pending);
                let mut rest = pending.iter().zip(from..);
                if let Some((first, from)) = rest.next() {
                    emit(*first, from);
                }
                for (byte, at) in rest {
                    self.read(*byte, at, emit);
                }
            }
        }
    }
}

fn parse_percent_escape(escape: &[u8]) -> Escape {
    match escape {
        [_] => Escape::Incomplete,
        [_, digits @ ..] => parse_hex_escape(digits, 2, 0),
        [] => Escape::Invalid,
    }
}

fn parse_backslash_escape(escape: &[u8]) -> Escape {
    let single_byte = |byte| Escape::Bytes([byte, 0, 0, 0], 1);
    match escape {
        [_] => Escape::Incomplete,
        [_, b'x', digits @ ..] => parse_hex_escape(digits, 2, 0),
        [_, b'u', digits @ ..] if digits.len() <= 4 => match parse_hex_escape(digits, 4, 0) {
            // This may be the first half of a character beyond U+FFFF; the second half decides.
            Escape::Invalid if digits.len() == 4 && digits.iter().all(u8::is_ascii_hexdigit) => Escape::Incomplete,
            other => other,
        },
        [_, b'u', first @ .., b'\\'] if first.len() == 4 => Escape::Incomplete,
        [_, b'u', first @ .., b'\\', b'u'] if first.len() == 4 => Escape::Incomplete,
        [_, b'u', a, b, c, d, b'\\', b'u', digits @ ..] => {
            let high = parse_hex_number(&[*a, *b, *c, *d]).unwrap_or(0);
            match (digits.len(), parse_hex_number(digits)) {
                (4, Some(low)) if (0xD800..0xDC00).contains(&high) && (0xDC00..0xE000).contains(&low) => {
                    encode_code_point(0x1_0000 + ((high - 0xD800) << 10) + (low - 0xDC00))
                }
                (0..=3, Some(_)) => Escape::Incomplete,
                _ => Escape::Invalid,
            }
        }
        [_, b'u', ..] => Escape::Invalid,
        [_, b'U', digits @ ..] => parse_hex_escape(digits, 8, 0),
        [_, b'0'..=b'3'] | [_, b'0'..=b'3', b'0'..=b'7'] => Escape::Incomplete,
        [_, digits @ ..] if digits.len() == 3 => {
            let octal = digits.iter().try_fold(0_u32, |sum, digit| {
                (b'0'..=b'7').contains(digit).then(|| sum * 8 + u32::from(digit - b'0'))
            });
            octal
                .and_then(|byte| u8::try_from(byte).ok())
                .map_or(Escape::Invalid, single_byte)
        }
        [_, b'n'] => single_byte(b'\n'),
        [_, b'r'] => single_byte(b'\r'),
        [_, b't'] => single_byte(b'\t'),
        [_, b'b'] => single_byte(8),
        [_, b'f'] => single_byte(12),
        [_, b'a'] => single_byte(7),
        [_, b'v'] => single_byte(11),
        [_, b'e' | b'E'] => single_byte(27),
        [_, byte] => single_byte(*byte),
        _ => Escape::Invalid,
    }
}

/// Decodes an escape sequence that needs `digit_count` hex digits. `digits` holds those that have arrived so far. Two
/// digits encode a byte, and more encode a Unicode character.
fn parse_hex_escape(digits: &[u8], digit_count: usize, value_if_empty: u32) -> Escape {
    let number = if digits.is_empty() {
        Some(value_if_empty)
    } else {
        parse_hex_number(digits)
    };
    match number {
        None => Escape::Invalid,
        Some(_) if digits.len() < digit_count => Escape::Incomplete,
        Some(byte) if digit_count == 2 => Escape::Bytes([u8::try_from(byte).unwrap_or(0), 0, 0, 0], 1),
        Some(code) => encode_code_point(code),
    }
}

fn parse_hex_number(digits: &[u8]) -> Option<u32> {
    digits.iter().try_fold(0_u32, |sum, digit| {
        let digit = char::from(*digit).to_digit(16)?;
        sum.checked_mul(16)?.checked_add(digit)
    })
}

fn encode_code_point(code: u32) -> Escape {
    let Some(character) = char::from_u32(code) else {
        return Escape::Invalid;
    };
    let mut bytes = [0; 4];
    let length = character.encode_utf8(&mut bytes).len();
    Escape::Bytes(bytes, length)
}
