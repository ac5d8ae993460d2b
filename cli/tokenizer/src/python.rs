//! Parses Python's notation for lists and dictionaries, in which some MCP servers return rows.

use crate::json::{Scalar, Value, is_number};
use crate::{DEPTH_MAX, Error, values_max};

/// Parses the `repr` of a list, tuple or dictionary. Objects of unknown classes become null.
pub fn parse(text: &str) -> Result<Value, Error> {
    let mut parser = Parser {
        rest: text.trim(),
        remaining_values: values_max(text.len()),
    };
    if !parser.rest.starts_with(['[', '{', '(']) {
        return Err(Error::InvalidPython);
    }
    let value = parser.value(0)?;
    parser.rest.is_empty().then_some(value).ok_or(Error::InvalidPython)
}

struct Parser<'a> {
    rest: &'a str,
    remaining_values: usize,
}

impl<'a> Parser<'a> {
    /// Skips `sign` and the spaces before it. Returns whether it was there.
    fn skip(&mut self, sign: char) -> bool {
        let rest = self.rest.trim_start().strip_prefix(sign);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn expect(&mut self, sign: char) -> Result<(), Error> {
        self.skip(sign).then_some(()).ok_or(Error::InvalidPython)
    }

    /// Takes a number, or a name that may have dots.
    fn word(&mut self) -> &'a str {
        let rest = self.rest.trim_start();
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"_.+-".contains(byte);
        let (word, rest) = rest.split_at(rest.bytes().take_while(is_part).count());
        self.rest = rest;
        word
    }

    /// Parses entries that are separated by commas, up to `close`.
    fn entries<T>(&mut self, close: char, entry: impl Fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut entries = Vec::new();
        while !self.skip(close) {
            self.remaining_values = self.remaining_values.checked_sub(1).ok_or(Error::TooManyValues)?;
            entries.push(entry(self)?);
            if !self.skip(',') {
                self.expect(close)?;
                break;
            }
        }
        entries.shrink_to_fit();
        Ok(entries)
    }

    fn value(&mut self, depth: usize) -> Result<Value, Error> {
        if depth > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        for (open, close) in [('[', ']'), ('(', ')')] {
            if self.skip(open) {
                return self.entries(close, |parser| parser.value(depth + 1)).map(Value::Array);
            }
        }
        if self.skip('{') {
            return self.entries('}', |parser| parser.member(depth + 1)).map(Value::Object);
        }
        if self.skip('<') {
            self.rest = self.rest.split_once('>').ok_or(Error::InvalidPython)?.1;
            return Ok(Value::Null);
        }
        let word = self.word();
        if let Some(quote) = ['\'', '"'].into_iter().find(|quote| self.skip(*quote)) {
            let text = self.string(quote)?;
            // A prefix marks bytes.
            return Ok(if word.is_empty() {
                Value::text(text)
            } else {
                Value::Null
            });
        }
        match word {
            "" => Err(Error::InvalidPython),
            _ if self.skip('(') => Ok(object(word, self.entries(')', |parser| parser.argument(depth + 1))?)),
            "True" | "False" => Ok(literal(&word.to_ascii_lowercase())),
            "datetime.timezone.utc" => Ok(Value::text("UTC")),
            _ if is_number(word) => Ok(literal(word)),
            _ => Ok(Value::Null),
        }
    }

    fn member(&mut self, depth: usize) -> Result<(String, Value), Error> {
        let Value::Scalar(name) = self.value(depth)? else {
            return Err(Error::InvalidPython);
        };
        self.expect(':')?;
        Ok((name.as_str().to_owned(), self.value(depth)?))
    }

    /// Parses an argument of a constructor, and drops its keyword.
    fn argument(&mut self, depth: usize) -> Result<Value, Error> {
        let start = self.rest;
        if self.word().is_empty() || !self.skip('=') {
            self.rest = start;
        }
        self.value(depth)
    }

    /// Parses the rest of a string that `quote` has opened.
    fn string(&mut self, quote: char) -> Result<String, Error> {
        let mut text = String::new();
        let mut signs = self.rest.chars();
        loop {
            match signs.next().ok_or(Error::InvalidPython)? {
                '\\' => text.push(unescape(&mut signs).ok_or(Error::InvalidPython)?),
                sign if sign == quote => break,
                sign => text.push(sign),
            }
        }
        self.rest = signs.as_str();
        Ok(text)
    }
}

fn unescape(signs: &mut std::str::Chars<'_>) -> Option<char> {
    let digit_count = match signs.next()? {
        'x' => 2,
        'u' => 4,
        'U' => 8,
        'n' => return Some('\n'),
        'r' => return Some('\r'),
        't' => return Some('\t'),
        sign => return Some(sign),
    };
    let digits: String = signs.take(digit_count).collect();
    Some(char::from_u32(u32::from_str_radix(&digits, 16).ok()?).unwrap_or(char::REPLACEMENT_CHARACTER))
}

fn literal(text: &str) -> Value {
    Value::Scalar(Scalar::Literal(text.to_owned()))
}

/// Returns the JSON form of an object that a database driver returns.
fn object(class: &str, arguments: Vec<Value>) -> Value {
    let number = |position: usize| match arguments.get(position) {
        Some(Value::Scalar(Scalar::Literal(digits))) => digits.as_str(),
        _ => "0",
    };
    let date = || format!("{:0>4}-{:0>2}-{:0>2}", number(0), number(1), number(2));
    let last_text = arguments.last().and_then(Value::as_text);
    match (class, last_text) {
        ("datetime.date", _) => Value::text(date()),
        ("datetime.datetime", zone) => {
            let zone = if matches!(zone, Some("UTC" | "Etc/UTC")) {
                "Z"
            } else {
                ""
            };
            Value::text(format!(
                "{}T{:0>2}:{:0>2}:{:0>2}{zone}",
                date(),
                number(3),
                number(4),
                number(5)
            ))
        }
        ("Decimal", Some(digits)) if is_number(digits) => literal(digits),
        // UUIDs, IP addresses and time zones.
        (_, Some(text)) if arguments.len() == 1 => Value::text(text),
        _ => Value::Null,
    }
}
