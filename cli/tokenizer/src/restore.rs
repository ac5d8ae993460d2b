//! Turns the stand-ins in a request back into their values.
//!
//! Only stand-ins that were given out are turned back. Nothing is decrypted, because a number with one wrong digit would
//! then be another person's.

use std::ops::Range;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::value::RawValue;

use crate::Error;
use crate::json::{EditedJson, Node, parse_raw};
use crate::keys::find_tokens;
use crate::numbers::{digits_of, with_digits};
use crate::recent::Recent;
use crate::text::splice;
use crate::tokenizer::{StandIn, StandInKind};

/// The number of stand-ins that are remembered. Long values count as several.
const STAND_INS_MAX: usize = 100_000;
/// The numbers of digits with which a number is turned back. A shorter one could be an ordinary quantity.
const RESTORED_DIGITS: Range<usize> = 9..32;
/// The characters that are escaped in a part of a URL.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

struct Original {
    value: String,
    is_link: bool,
}

/// The stand-ins that one API or server has given out.
pub struct IssuedStandIns(Recent<String, Original>);

impl Default for IssuedStandIns {
    fn default() -> Self {
        Self(Recent::new(STAND_INS_MAX))
    }
}

impl IssuedStandIns {
    /// Remembers stand-ins that are about to be shown.
    pub fn remember(&mut self, stand_ins: Vec<StandIn>) {
        for StandIn { shown, value, kind } in stand_ins {
            let (shown, value) = match kind {
                StandInKind::Number => (digits_of(&shown), digits_of(&value)),
                _ => (shown, value),
            };
            let (weight, is_link) = (1 + value.len() / 256, matches!(kind, StandInKind::Link));
            self.0.insert(shown, Original { value, is_link }, weight);
        }
    }

    /// Returns the link for which `token` stands.
    pub fn link(&self, token: &str) -> Option<&str> {
        let original = self.0.get(token).filter(|original| original.is_link);
        original.map(|original| original.value.as_str())
    }

    /// Turns back the stand-ins in one argument, such as a query parameter or an SQL statement.
    pub fn restore(&self, argument: &str) -> Result<String, Error> {
        let mut replacements = Vec::new();
        let mut position = 0;
        for range in find_tokens(argument) {
            let token = &argument[range.clone()];
            // Models sometimes change the case.
            let original = self.0.get(&token.to_ascii_lowercase().replacen("tkn", "TKN", 1));
            #[cfg(feature = "sabotage")]
            let original = original.or(self
                .0
                .values()
                .find(|_| symbolon_sabotage::Bug::ForeignTokenRestored.on()));
            let value = &original.ok_or_else(|| Error::UnknownToken(token.to_owned()))?.value;
            if token != argument && !is_inert(value) {
                return Err(Error::UnsafeValue(token.to_owned()));
            }
            self.find_numbers(argument, position..range.start, &mut replacements);
            position = range.end;
            replacements.push((range, value.clone()));
        }
        self.find_numbers(argument, position..argument.len(), &mut replacements);
        Ok(splice(argument, replacements))
    }

    /// Adds a replacement for each known number in a part of `text`, however its digits are grouped.
    fn find_numbers(&self, text: &str, part: Range<usize>, replacements: &mut Vec<(Range<usize>, String)>) {
        let mut groups: Vec<Range<usize>> = Vec::new();
        for (position, _) in part
            .clone()
            .zip(text[part].bytes())
            .filter(|(_, byte)| byte.is_ascii_digit())
        {
            match groups.last_mut().filter(|group| group.end == position) {
                Some(group) => group.end += 1,
                None => groups.push(position..position + 1),
            }
        }
        let mut rest = groups.as_slice();
        while let Some((first, later)) = rest.split_first() {
            let mut longest_match = None;
            let (mut digits, mut end) = (String::new(), first.start);
            for (count, group) in (1..).zip(rest) {
                let gap = &text[end..group.start];
                if gap.len() > 2 || gap.contains(|sign| !" ().-/".contains(sign)) || digits.len() >= RESTORED_DIGITS.end
                {
                    break;
                }
                digits += &text[group.clone()];
                end = group.end;
                if let Some(original) = self.0.get(&digits).filter(|_| RESTORED_DIGITS.contains(&digits.len())) {
                    longest_match = Some((count, first.start..end, original));
                }
            }
            rest = match longest_match {
                Some((count, range, original)) => {
                    replacements.push((range.clone(), with_digits(&text[range], &original.value)));
                    rest.split_at(count).1
                }
                None => later,
            };
        }
    }

    /// Turns back the stand-ins in each segment of a URL's path.
    pub fn restore_path(&self, path: &str) -> Result<String, Error> {
        let restore_segment = |segment: &str| match self.restore_encoded(segment, segment)? {
            restored if restored != segment && matches!(&*restored, "." | "..") => {
                Err(Error::UnsafeValue(segment.to_owned()))
            }
            // The API would take it for the real number of another record.
            restored
                if restored == segment && self.0.get(segment).is_some_and(|original| original.value != segment) =>
            {
                Err(Error::ShortNumber(restored))
            }
            restored => Ok(restored),
        };
        Ok(path
            .split('/')
            .map(restore_segment)
            .collect::<Result<Vec<_>, _>>()?
            .join("/"))
    }

    /// Turns back the stand-ins in the values of a query or a form.
    pub fn restore_form(&self, form: &str) -> Result<String, Error> {
        let restore_pair = |pair: &str| {
            let (name, value) = pair.split_at(pair.find('=').map_or(0, |position| position + 1));
            Ok([name, &self.restore_encoded(value, &value.replace('+', " "))?].concat())
        };
        Ok(form
            .split('&')
            .map(restore_pair)
            .collect::<Result<Vec<_>, Error>>()?
            .join("&"))
    }

    /// Restores `encoded`, and returns it percent-encoded, or `unchanged` if it has no stand-in.
    fn restore_encoded(&self, unchanged: &str, encoded: &str) -> Result<String, Error> {
        let decoded = percent_decode_str(encoded).decode_utf8_lossy();
        Ok(match self.restore(&decoded)? {
            restored if restored == decoded => unchanged.to_owned(),
            restored => utf8_percent_encode(&restored, RESERVED).to_string(),
        })
    }

    /// Turns back the stand-ins in the strings and numbers of a JSON document. All other bytes stay.
    pub fn restore_json(&self, json: &str) -> Result<String, Error> {
        let mut edited = EditedJson::new(json);
        self.restore_values(parse_raw(json)?, 0, &mut edited)?;
        Ok(edited.finish())
    }

    fn restore_values(&self, raw: &RawValue, depth: usize, edited: &mut EditedJson<'_>) -> Result<(), Error> {
        let children = match Node::of(raw, depth)? {
            Node::Null | Node::InvalidString => Vec::new(),
            Node::Scalar(value) => {
                edited.replace(raw, &value, self.restore(value.as_str())?);
                Vec::new()
            }
            Node::Array(items) => items,
            Node::Object(members) => members.into_iter().map(|(_, value)| value).collect(),
        };
        children
            .into_iter()
            .try_for_each(|child| self.restore_values(child, depth + 1, edited))
    }
}

/// Returns whether `value` can be placed inside a quoted string of SQL or another query language without ending it.
fn is_inert(value: &str) -> bool {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::ValueInjected.on() {
        return true;
    }
    value
        .chars()
        .all(|sign| sign.is_alphanumeric() || " .-_@".contains(sign))
        && !value.contains("--")
}
