//! JSON values that keep the order of their members and the digits of their numbers.

use std::fmt;
use std::ops::Range;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::{DEPTH_MAX, Error, VALUES_MAX, values_max};

/// A value that contains no others.
#[derive(Clone, PartialEq, Eq)]
pub enum Scalar {
    /// A string, or a cell of a table.
    Text(String),
    /// A number, `true` or `false`, as it was written.
    Literal(String),
}

impl Scalar {
    /// Returns the value without quotes.
    pub fn as_str(&self) -> &str {
        let (Self::Text(text) | Self::Literal(text)) = self;
        text
    }

    /// Returns the value without surrounding spaces, and without the `.0` that some programs append to integers.
    pub fn canonical(&self) -> &str {
        let text = trimmed(self.as_str());
        let is_integer = |text: &&str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        text.strip_suffix(".0").filter(is_integer).unwrap_or(text)
    }

    pub(crate) fn is_boolean(&self) -> bool {
        matches!(self, Self::Literal(text) if text == "true" || text == "false")
    }

    /// Returns `text` as a number if this value is one and `text` can be one, and otherwise as a string.
    pub(crate) fn with_same_type(&self, text: String) -> Self {
        match matches!(self, Self::Literal(_)) && is_number(&text) {
            true => Self::Literal(text),
            false => Self::Text(text),
        }
    }

    pub(crate) fn to_json(&self) -> String {
        match self {
            Self::Text(text) => serde_json::Value::from(text.as_str()).to_string(),
            Self::Literal(text) => text.clone(),
        }
    }
}

/// Returns `text` without surrounding spaces. This is faster than [`str::trim`] if there are none.
pub(crate) fn trimmed(text: &str) -> &str {
    match text.as_bytes() {
        [first, .., last] if first.is_ascii_graphic() && last.is_ascii_graphic() => text,
        _ => text.trim(),
    }
}

pub(crate) fn is_number(text: &str) -> bool {
    let has_digits_at_ends = text
        .trim_start_matches('-')
        .starts_with(|sign: char| sign.is_ascii_digit())
        && text.ends_with(|sign: char| sign.is_ascii_digit());
    has_digits_at_ends && serde_json::from_str::<&RawValue>(text).is_ok()
}

/// A JSON value. It has no `Debug`, because it may hold personal data.
#[derive(Clone, PartialEq, Eq)]
pub enum Value {
    /// `null`.
    Null,
    /// A string with half a character, or an object of Python that has no form in JSON.
    Unreadable,
    /// A string, a number or a boolean.
    Scalar(Scalar),
    /// An array.
    Array(Vec<Value>),
    /// An object. Several members may have the same name.
    Object(Vec<(String, Value)>),
}

impl Value {
    /// Parses one JSON document.
    pub fn parse(text: &str) -> Result<Self, Error> {
        Self::from_raw(parse_raw(text)?, 0)
    }

    fn from_raw(raw: &RawValue, depth: usize) -> Result<Self, Error> {
        let child = |raw| Self::from_raw(raw, depth + 1);
        Ok(match Node::of(raw, depth)? {
            Node::Null => Self::Null,
            Node::InvalidString => Self::Unreadable,
            Node::Scalar(scalar) => Self::Scalar(scalar),
            // Exact capacities matter for a document with many small arrays or objects.
            Node::Array(items) => {
                let mut values = Vec::with_capacity(items.len());
                for item in items {
                    values.push(child(item)?);
                }
                Self::Array(values)
            }
            Node::Object(members) => {
                let mut values = Vec::with_capacity(members.len());
                for (name, member) in members {
                    values.push((name, child(member)?));
                }
                Self::Object(values)
            }
        })
    }

    /// Returns a string.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Scalar(Scalar::Text(text.into()))
    }

    /// Returns the text of a string.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Scalar(Scalar::Text(text)) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn is_array(&self) -> bool {
        matches!(self, Self::Array(_))
    }

    pub(crate) fn is_object(&self) -> bool {
        matches!(self, Self::Object(_))
    }

    /// Returns whether the value is null, or an empty string, array or object.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Null => true,
            Self::Unreadable => false,
            Self::Scalar(scalar) => scalar.as_str().is_empty(),
            Self::Array(items) => items.is_empty(),
            Self::Object(members) => members.is_empty(),
        }
    }

    /// Returns the first member of this object that has exactly this name.
    pub fn member(&self, wanted_name: &str) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        members
            .iter()
            .find(|(name, _)| name == wanted_name)
            .map(|(_, value)| value)
    }

    /// Returns the value as JSON on one line.
    pub fn to_json(&self) -> String {
        let mut output = String::new();
        self.write(&mut output, None);
        output
    }

    /// Appends the value as JSON: indented by `depth` levels, or without that, on one line.
    pub(crate) fn write(&self, output: &mut String, depth: Option<usize>) {
        match self {
            Self::Null | Self::Unreadable => output.push_str("null"),
            Self::Scalar(Scalar::Literal(text)) => output.push_str(text),
            Self::Scalar(Scalar::Text(text)) => write_string(output, text),
            Self::Array(items) => write_list(output, ['[', ']'], items.iter().map(|item| (None, item)), depth),
            Self::Object(members) => {
                let members = members.iter().map(|(name, value)| (Some(name.as_str()), value));
                write_list(output, ['{', '}'], members, depth);
            }
        }
    }
}

fn write_string(output: &mut String, text: &str) {
    // Without an early exit, the compiler checks many bytes at once.
    let needs_escape = |byte: u8| (byte == b'"') | (byte == b'\\') | (byte < b' ');
    match text.bytes().fold(false, |has_any, byte| has_any | needs_escape(byte)) {
        true => output.push_str(&serde_json::Value::from(text).to_string()),
        false => output.extend(["\"", text, "\""]),
    }
}

fn write_list<'a>(
    output: &mut String,
    [open, close]: [char; 2],
    entries: impl ExactSizeIterator<Item = (Option<&'a str>, &'a Value)>,
    depth: Option<usize>,
) {
    let break_line = |output: &mut String, depth: Option<usize>| {
        output.extend(depth.map(|depth| format!("\n{}", "  ".repeat(depth))));
    };
    let depth = depth.filter(|_| entries.len() > 0);
    let inner_depth = depth.map(|depth| depth + 1);
    output.push(open);
    for (position, (name, value)) in entries.enumerate() {
        output.extend((position > 0).then_some(','));
        break_line(output, inner_depth);
        if let Some(name) = name {
            write_string(output, name);
            output.push_str(if depth.is_some() { ": " } else { ":" });
        }
        value.write(output, inner_depth);
    }
    break_line(output, depth);
    output.push(close);
}

pub(crate) fn parse_raw(text: &str) -> Result<&RawValue, Error> {
    if text.len() > VALUES_MAX && has_too_many_values(text) {
        return Err(Error::TooManyValues);
    }
    serde_json::from_str(text).map_err(syntax_error)
}

/// Counts the values inside a JSON document without parsing it.
fn has_too_many_values(text: &str) -> bool {
    let (mut count, mut size, mut is_in_string, mut bytes) = (0, text.len(), false, text.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b',' | b'[' | b'{' => count += 1,
            _ => size -= usize::from(byte.is_ascii_whitespace()),
        }
    }
    count > values_max(size)
}

/// Keeps only the line of an error, because the library's message may quote the input.
fn syntax_error(error: serde_json::Error) -> Error {
    Error::InvalidJson(error.line().max(1))
}

/// One level of a JSON document, whose children are not parsed yet.
pub(crate) enum Node<'a> {
    Null,
    /// A string with an unpaired surrogate.
    InvalidString,
    Scalar(Scalar),
    Array(Vec<&'a RawValue>),
    Object(Vec<(String, &'a RawValue)>),
}

impl<'a> Node<'a> {
    pub(crate) fn of(raw: &'a RawValue, depth: usize) -> Result<Self, Error> {
        let text = raw.get();
        Ok(match text.bytes().next() {
            Some(b'[' | b'{') if depth >= DEPTH_MAX => return Err(Error::TooDeep),
            Some(b'[') => Self::Array(serde_json::from_str(text).map_err(syntax_error)?),
            Some(b'{') => Self::Object(
                serde_json::from_str::<Members<'_, String>>(text)
                    .map_err(syntax_error)?
                    .0,
            ),
            Some(b'"') => {
                serde_json::from_str(text).map_or(Self::InvalidString, |text| Self::Scalar(Scalar::Text(text)))
            }
            Some(b'n') => Self::Null,
            _ => Self::Scalar(Scalar::Literal(text.to_owned())),
        })
    }
}

/// Returns the names and the values of an object's members as they are written, in turn.
pub(crate) fn names_and_values(object: &RawValue) -> Result<impl Iterator<Item = &RawValue>, Error> {
    let members = serde_json::from_str::<Members<'_, &RawValue>>(object.get()).map_err(syntax_error)?;
    Ok(members.0.into_iter().flat_map(<[_; 2]>::from))
}

struct Members<'a, Name>(Vec<(Name, &'a RawValue)>);

impl<'de, Name: Deserialize<'de>> Deserialize<'de> for Members<'de, Name> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de, Name: Deserialize<'de>> Visitor<'de> for Members<'de, Name> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// A JSON text in which some values are replaced, while all other bytes stay as they are.
pub(crate) struct EditedJson<'a> {
    original: &'a str,
    /// The replacements, in the order of the text.
    edits: Vec<(Range<usize>, String)>,
}

impl<'a> EditedJson<'a> {
    pub(crate) fn new(original: &'a str) -> Self {
        Self {
            original,
            edits: Vec::new(),
        }
    }

    /// Replaces `raw`, which is a part of the original text and has the value `old`, with `new` if that differs.
    pub(crate) fn replace(&mut self, raw: &RawValue, old: &Scalar, new: String) {
        if new != old.as_str() {
            self.replace_with_json(raw, old.with_same_type(new).to_json());
        }
    }

    pub(crate) fn replace_with_json(&mut self, raw: &RawValue, json: String) {
        let start = raw.get().as_ptr().addr() - self.original.as_ptr().addr();
        self.edits.push((start..start + raw.get().len(), json));
    }

    pub(crate) fn finish(self) -> String {
        crate::text::splice(self.original, self.edits)
    }
}

/// Returns whether `name` looks like the name of a field or a type, and not like a value.
pub(crate) fn is_identifier(name: &str) -> bool {
    let rest = name.strip_prefix(['@', '$']).unwrap_or(name);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.:".contains(&byte);
    rest.starts_with(|sign: char| sign.is_ascii_alphabetic() || sign == '_')
        && rest.len() <= 64
        && rest.bytes().all(is_allowed)
        && rest.bytes().filter(u8::is_ascii_digit).count() < 4
}
