//! Parses Python's notation for lists and dictionaries, in which some MCP servers return rows.

use crate::json::{Scalar, Value, is_number};
use crate::{DEPTH_MAX, Error, values_max};

/// Parses the `repr` of a list, tuple or dictionary. Objects of unknown classes are unreadable.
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
            return Ok(Value::Unreadable);
        }
        let word = self.word();
        if let Some(quote) = ['\'', '"'].into_iter().find(|quote| self.skip(*quote)) {
            let text = self.string(quote)?;
            // A prefix marks bytes.
            return Ok(if word.is_empty() {
                Value::text(text)
            } else {
                Value::Unreadable
            });
        }
        match word {
            "" => Err(Error::InvalidPython),
            _ if self.skip('(') => Ok(object(word, self.entries(')', |parser| parser.argument(depth + 1))?)),
            "True" | "False" => Ok(literal(&word.to_ascii_lowercase())),
            "datetime.timezone.utc" => Ok(Value::text("UTC")),
            _ if is_number(word) => Ok(literal(word)),
            "None" => Ok(Value::Null),
            "inf" | "-inf" | "nan" => Ok(Value::text(word.replace("inf", "Infinity").replace("nan", "NaN"))),
            _ => Ok(Value::Unreadable),
        }
    }

    fn member(&mut self, depth: usize) -> Result<(String, Value), Error> {
        let Value::Scalar(name) = self.value(depth)? else {
            return Err(Error::InvalidPython);
        };
        self.expect(':')?;
        Ok((name.as_str().to_owned(), self.value(depth)?))
    }

    /// Parses an argument of a constructor, with its keyword.
    fn argument(&mut self, depth: usize) -> Result<(&'a str, Value), Error> {
        let start = self.rest;
        let mut keyword = self.word();
        if keyword.is_empty() || !self.skip('=') {
            (self.rest, keyword) = (start, "");
        }
        Ok((keyword, self.value(depth)?))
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

/// Returns the JSON form of an object that a database driver returns. Each argument comes with its keyword, if it has one.
fn object(class: &str, arguments: Vec<(&str, Value)>) -> Value {
    let number_of = |value: &Value| match value {
        Value::Scalar(Scalar::Literal(digits)) => digits.parse::<i32>().ok().map(i64::from),
        _ => None,
    };
    let number = |position: usize| {
        let argument = arguments.get(position).filter(|(keyword, _)| keyword.is_empty());
        argument.and_then(|(_, value)| number_of(value)).unwrap_or_default()
    };
    let named = |wanted: &str| {
        arguments
            .iter()
            .find(|(keyword, _)| *keyword == wanted)
            .map(|(_, value)| value)
    };
    let date = || format!("{:04}-{:02}-{:02}", number(0), number(1), number(2));
    let time = |first: usize| {
        let fraction = Some(number(first + 3))
            .filter(|micros| *micros > 0)
            .map(|micros| format!(".{micros:06}"));
        let zone = match named("tzinfo").and_then(Value::as_text) {
            Some("UTC" | "Etc/UTC") => "Z".to_owned(),
            Some(offset) if offset.starts_with(['+', '-']) => offset.to_owned(),
            // This is the form of RFC 9557.
            Some(name) if name.contains('/') => format!("[{name}]"),
            _ => String::new(),
        };
        let [hour, minute, second] = [0, 1, 2].map(|position| number(first + position));
        format!(
            "{hour:02}:{minute:02}:{second:02}{}{zone}",
            fraction.unwrap_or_default()
        )
    };
    match (class, arguments.last().and_then(|(_, value)| value.as_text())) {
        ("datetime.date", _) => Value::text(date()),
        ("datetime.time", _) => Value::text(time(0)),
        ("datetime.datetime", _) => Value::text(format!("{}T{}", date(), time(3))),
        ("datetime.timedelta", _) => {
            let [days, seconds, micros] =
                ["days", "seconds", "microseconds"].map(|unit| named(unit).and_then(number_of).unwrap_or_default());
            Value::text(format!("PT{}S", (days * 86_400 + seconds) as f64 + micros as f64 / 1e6))
        }
        ("datetime.timezone", _) => {
            let duration = arguments.first().and_then(|(_, value)| value.as_text());
            let seconds = duration.and_then(|text| text.trim_matches(['P', 'T', 'S']).parse::<i32>().ok());
            seconds.map_or(Value::Unreadable, |seconds| {
                let (sign, minutes) = (if seconds < 0 { '-' } else { '+' }, seconds.unsigned_abs() / 60);
                Value::text(format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60))
            })
        }
        ("Decimal", Some(digits)) if is_number(digits) => literal(digits),
        // UUIDs, IP addresses and time zones.
        (_, Some(text)) if arguments.len() == 1 => Value::text(text),
        _ => Value::Unreadable,
    }
}
