//! Turns the stand-ins in a request back into their values.
//!
//! Only stand-ins that were given out are turned back. Nothing is decrypted, because a number with one wrong digit would
//! then be another person's.

use std::collections::BTreeSet;
use std::ops::Range;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::value::RawValue;
use unicode_normalization::char::is_combining_mark;

use crate::Error;
use crate::dates::is_date;
use crate::echoes::RestoredValue;
use crate::json::{EditedJson, Node, names_and_values, parse_raw};
use crate::keys::{PersonToken, find_tokens, in_original_case, similar_aliases};
use crate::numbers::{digit_groups, digits_of, with_digits, without_country_code};
use crate::patterns::is_part_of_other_value;
use crate::recent::Recent;
use crate::text::{continues_word, fold, splice};
use crate::tokenizer::{StandIn, StandInKind};

/// The number of stand-ins that are remembered. Long values count as several.
const STAND_INS_MAX: usize = 100_000;
/// The numbers of digits with which a number is turned back. A shorter one could be an ordinary quantity.
const RESTORED_DIGITS: Range<usize> = 9..32;
/// The characters that are escaped in a part of a URL.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The characters that can be syntax inside a part of a URL, as in `/patients/7:export`.
const DELIMITERS: &str = ":,;()$=|'*!/";
/// The characters that need a backslash in the value of a FHIR search, beginning with the backslash itself.
const FHIR_SEPARATORS: [char; 4] = ['\\', ',', '|', '$'];

#[derive(Default)]
struct Original {
    value: String,
    form: Form,
    owners: Vec<PersonToken>,
    /// Whether the records of different people have had it, so that it has no owners.
    is_shared: bool,
    /// Whether the stand-in has the form of a decimal number.
    has_one_point: bool,
}

#[derive(Default, PartialEq, Eq)]
enum Form {
    /// The value replaces the whole stand-in.
    #[default]
    Token,
    /// Like a token, but the value is not personal data.
    PublicId,
    /// The value is a link that leads to this address.
    Link(String),
    /// The value's digits replace those of the stand-in. Neither has leading zeros.
    Digits,
    /// The number is another API's stand-in.
    Foreign,
}

/// The stand-ins that one API or server has given out, or that the program's prompts have had.
pub struct IssuedStandIns {
    originals: Recent<String, Original>,
    restored: Vec<RestoredValue>,
    /// The people who own the values in `restored`.
    owners: BTreeSet<PersonToken>,
}

impl Default for IssuedStandIns {
    fn default() -> Self {
        Self {
            originals: Recent::new(STAND_INS_MAX),
            restored: Vec::new(),
            owners: BTreeSet::new(),
        }
    }
}

impl IssuedStandIns {
    /// Remembers the stand-ins in a prompt. A token that the API has given out keeps that API's spelling of its value.
    pub fn remember_from_prompt(&mut self, mut stand_ins: Vec<StandIn>) {
        for stand_in in &mut stand_ins {
            if let Some(earlier) = self
                .originals
                .get(&stand_in.shown)
                .filter(|earlier| earlier.form == Form::Token)
            {
                stand_in.value.clone_from(&earlier.value);
            }
        }
        self.remember(stand_ins);
    }

    /// Remembers stand-ins that are about to be shown.
    pub fn remember(&mut self, stand_ins: Vec<StandIn>) {
        let significant_digits = |number: &str| digits_of(number).trim_start_matches('0').to_owned();
        for StandIn {
            shown,
            value,
            kind,
            mut owners,
        } in stand_ins
        {
            let (is_personal, has_one_point) = (
                matches!(kind, StandInKind::Personal(_)),
                shown.matches('.').count() == 1,
            );
            let (shown, value, form) = match kind {
                StandInKind::Number => (significant_digits(&shown), significant_digits(&value), Form::Digits),
                StandInKind::PublicId => (shown, value, Form::PublicId),
                StandInKind::Link(address) => (shown, value, Form::Link(address)),
                StandInKind::Personal(_) | StandInKind::Token => (shown, value, Form::Token),
            };
            let weight = 1 + value.len() / 256;
            let mut is_shared = false;
            match self.originals.get(&shown) {
                // A reference to a person does not say whose token it is, but their own record has.
                Some(earlier) if owners.is_empty() => (owners, is_shared) = (earlier.owners.clone(), earlier.is_shared),
                Some(earlier) if !is_personal => {
                    let is_others = earlier.owners.iter().all(|owner| !owners.contains(owner));
                    is_shared = earlier.is_shared || is_others && !earlier.owners.is_empty();
                    owners.retain(|_| !is_shared);
                }
                _ => {}
            }
            let original = Original {
                value,
                form,
                owners,
                is_shared,
                has_one_point,
            };
            self.originals.insert(shown, original, weight);
        }
    }

    /// Remembers the numbers that another API has given out. They are refused, because this one would take them for real.
    pub fn remember_foreign(&mut self, stand_ins: &[StandIn]) {
        for stand_in in stand_ins
            .iter()
            .filter(|stand_in| !stand_in.shown.contains(char::is_alphabetic))
        {
            let digits = digits_of(&stand_in.shown).trim_start_matches('0').to_owned();
            if self.originals.get(&digits).is_none() {
                self.originals.insert(
                    digits,
                    Original {
                        form: Form::Foreign,
                        ..Original::default()
                    },
                    1,
                );
            }
        }
    }

    /// Returns the values that were turned back since the last call, for
    /// [`Tokenizer::expect_echoes`](crate::Tokenizer::expect_echoes).
    pub fn take_restored(&mut self) -> Vec<RestoredValue> {
        std::mem::take(&mut self.restored)
    }

    /// Returns the people whose values were turned back since the last call.
    pub fn take_owners(&mut self) -> BTreeSet<PersonToken> {
        std::mem::take(&mut self.owners)
    }

    /// Returns the address of the link for which `token` stands.
    pub fn link(&mut self, token: &str) -> Option<&str> {
        Some(self.link_and_address(token)?.1)
    }

    /// Returns that link as it was written, and its address.
    fn link_and_address(&mut self, token: &str) -> Option<(&str, &str)> {
        let original = self.originals.get(token)?;
        let Form::Link(address) = &original.form else {
            return None;
        };
        self.owners.extend(&original.owners);
        Some((&original.value, address))
    }

    /// Turns back the stand-ins in one argument, such as a query parameter or an SQL statement.
    pub fn restore(&mut self, argument: &str) -> Result<String, Error> {
        let is_address = argument.starts_with(['/', 'h']) && !argument.contains(' ');
        let last_token = argument.rsplit(['/', '=']).next().filter(|_| is_address);
        if let Some(link) = last_token.and_then(|token| Some(self.link_and_address(token)?.0.to_owned())) {
            self.restored.push(RestoredValue {
                value: link.clone(),
                stand_in: argument.to_owned(),
            });
            return Ok(link);
        }
        let mut replacements = Vec::new();
        let mut position = 0;
        // Some programs convert their arguments to lower case.
        for range in find_tokens(&argument.replace("tkn-", "TKN-")) {
            let token = &argument[range.clone()];
            if token.starts_with("tkn") && self.originals.get(&in_original_case(token)).is_none() {
                continue;
            }
            let original = self.original_of_token(argument, range.clone())?;
            self.find_numbers(argument, position..range.start, &mut replacements)?;
            position = range.end;
            replacements.push((range, original.value.clone(), original));
        }
        // A FHIR identifier that is a URN stays one.
        let last_part = argument.rsplit('|').next().filter(|part| part.starts_with("urn:"));
        let urn = last_part.and_then(|urn| Some((argument.len() - urn.len(), self.originals.get(urn)?)));
        self.find_numbers(
            argument,
            position..urn.map_or(argument.len(), |(start, _)| start),
            &mut replacements,
        )?;
        replacements.extend(urn.map(|(start, original)| (start..argument.len(), original.value.clone(), original)));

        let (mut restored, mut owners) = (Vec::new(), Vec::new());
        for (range, value, original) in replacements
            .iter()
            .filter(|(.., original)| original.form != Form::PublicId)
        {
            owners.extend_from_slice(&original.owners);
            restored.push(RestoredValue {
                value: value.clone(),
                stand_in: argument[range.clone()].to_owned(),
            });
        }
        let result = splice(
            argument,
            replacements.into_iter().map(|(range, value, _)| (range, value)),
        );
        self.restored.extend(restored);
        self.owners.extend(owners);
        Ok(result)
    }

    /// Returns what the token at `range` stands for. Fails if that cannot take its place in `argument`.
    fn original_of_token(&self, argument: &str, range: Range<usize>) -> Result<&Original, Error> {
        let token = &argument[range.clone()];
        let original = self.originals.get(&in_original_case(token));
        #[cfg(feature = "sabotage")]
        let original = original.or(self
            .originals
            .values()
            .find(|_| symbolon_sabotage::Bug::ForeignTokenRestored.on()));
        let original = original.ok_or_else(|| Error::UnknownToken(token.to_owned()))?;
        if token != argument && !is_inert(&original.value) {
            return Err(Error::UnsafeValue(token.to_owned()));
        }
        // A search skips invisible characters and accents.
        let continues_word = |sign: char| continues_word(sign) || fold(&sign.to_string()).is_empty();
        let after = &argument[range.end..];
        if argument[..range.start].ends_with(continues_word) || after.starts_with(continues_word) {
            return Err(Error::TokenInWord(token.to_owned()));
        }
        // With a letter too few or too many, the token of a name would pass for that of its person.
        let suffix = after
            .strip_prefix('-')
            .and_then(|rest| rest.split(|sign| !continues_word(sign)).next());
        let suffix = suffix.unwrap_or_default();
        match similar_aliases(token, suffix).any(|alias| self.originals.get(&alias).is_some()) {
            true => Err(Error::UnknownToken(format!("{token}-{suffix}"))),
            false => Ok(original),
        }
    }

    /// Adds a replacement for each known number in a part of `text`, however its digits are grouped. Fails for a short one,
    /// which the API would take for the real number of another record.
    fn find_numbers<'a>(
        &'a self,
        text: &str,
        part: Range<usize>,
        replacements: &mut Vec<(Range<usize>, String, &'a Original)>,
    ) -> Result<(), Error> {
        let mut groups = digit_groups(text, part);
        for group in &mut groups {
            let digits = &text[group.clone()];
            let is_phone = text[..group.start].ends_with('+') || digits.len() == 11 && digits.starts_with('1');
            let is_known = |digits: &&str| self.originals.get(*digits).is_some();
            if is_phone && !is_known(&digits) {
                group.start = group.end - without_country_code(digits).find(is_known).unwrap_or(digits).len();
            }
        }
        let mut rest = groups.as_slice();
        while let Some((_, later)) = rest.split_first() {
            let Some((count, range, original)) = self.longest_number(text, rest) else {
                rest = later;
                continue;
            };
            let number = &text[range.clone()];
            let value = match (digits_of(number).len(), &original.form) {
                (length, _) if length < RESTORED_DIGITS.start => return Err(Error::ShortNumber(number.to_owned())),
                (_, Form::Foreign) => return Err(Error::UnknownToken(number.to_owned())),
                (length, Form::Digits) => with_digits(number, &format!("{:0>length$}", original.value)),
                _ => original.value.clone(),
            };
            replacements.push((range, value, original));
            rest = rest.split_at(count).1;
        }
        Ok(())
    }

    /// Returns the longest known number that begins with the first of `groups`: the count of its groups, its range, and
    /// its value.
    fn longest_number(&self, text: &str, groups: &[Range<usize>]) -> Option<(usize, Range<usize>, &Original)> {
        let start = groups.first()?.start;
        let (mut digits, mut end, mut longest) = (String::new(), start, None);
        let mut has_unusual_gap = false;
        for (count, group) in (1..).zip(groups) {
            let gap = &text[end..group.start];
            if gap.chars().count() > 3 || gap.contains(char::is_alphabetic) || digits.len() >= RESTORED_DIGITS.end {
                break;
            }
            has_unusual_gap |= gap.len() > 2 || gap.contains(|sign| !" ().-/".contains(sign));
            digits += &text[group.clone()];
            end = group.end;
            let significant_digits = digits.trim_start_matches('0');
            let Some(original) = self.originals.get(significant_digits) else {
                continue;
            };
            // In `VALUES (0, 123…)`, the zero is a value of its own.
            let begins_with_zeros = text[groups.first()?.clone()].bytes().all(|byte| byte == b'0');
            if count > 1 && begins_with_zeros && (has_unusual_gap || original.form == Form::Token) {
                continue;
            }
            // Some programs append `.0` to integers.
            let has_zero = text[end..]
                .strip_prefix(".0")
                .is_some_and(|rest| !rest.starts_with(char::is_numeric));
            let is_other_value = count == 2 && gap == "." && !original.has_one_point && !text[..start].ends_with('+')
                || is_part_of_other_value(text, start..end + 2 * usize::from(has_zero))
                || digits.len() < RESTORED_DIGITS.start && (has_unusual_gap || is_date(&text[start..end], None));
            if !is_other_value && original.value != significant_digits {
                longest = Some((count, start..end, original));
            }
        }
        longest
    }

    /// Turns back the stand-ins in each segment of a URL's path.
    pub fn restore_path(&mut self, path: &str) -> Result<String, Error> {
        if let Some(token) = path.split('/').find(|segment| {
            self.originals
                .get(*segment)
                .is_some_and(|original| matches!(original.form, Form::Link(_)))
        }) {
            return Err(Error::ExtendedLink(token.to_owned()));
        }
        let restore_segment = |segment: &str| match self.restore_encoded(segment, segment, false)? {
            restored if restored != segment && matches!(&*restored, "." | "..") => {
                Err(Error::UnsafeValue(segment.to_owned()))
            }
            restored => Ok(restored),
        };
        Ok(path
            .split('/')
            .map(restore_segment)
            .collect::<Result<Vec<_>, _>>()?
            .join("/"))
    }

    /// Turns back the stand-ins in the values of a query or a form. `is_fhir` says whether that is a FHIR search.
    pub fn restore_form(&mut self, form: &str, is_fhir: bool) -> Result<String, Error> {
        let restore_pair = |pair: &str| {
            let (name, value) = pair.split_at(pair.find('=').map_or(0, |position| position + 1));
            Ok([name, &self.restore_encoded(value, &value.replace('+', " "), is_fhir)?].concat())
        };
        Ok(form
            .split('&')
            .map(restore_pair)
            .collect::<Result<Vec<_>, Error>>()?
            .join("&"))
    }

    /// Restores `encoded`, and returns it percent-encoded, or `unchanged` if it has no stand-in.
    fn restore_encoded(&mut self, unchanged: &str, encoded: &str, is_fhir_search: bool) -> Result<String, Error> {
        let decoded = percent_decode_str(encoded).decode_utf8_lossy();
        let mut restored = self.restore(&decoded)?;
        if restored == decoded {
            return Ok(unchanged.to_owned());
        }
        // A comma would mean "or". Only a token that is the whole argument can bring one.
        if is_fhir_search && !decoded.contains(FHIR_SEPARATORS) && restored.contains(FHIR_SEPARATORS) {
            restored = FHIR_SEPARATORS
                .iter()
                .fold(restored, |text, sign| text.replace(*sign, &format!("\\{sign}")));
            self.restored.push(RestoredValue {
                value: restored.clone(),
                stand_in: decoded.into_owned(),
            });
        }
        // A value inside a longer argument has no delimiter, so each one is the program's own.
        let mut result = utf8_percent_encode(&restored, RESERVED).to_string();
        for delimiter in DELIMITERS.chars().filter(|delimiter| unchanged.contains(*delimiter)) {
            let escape = format!("%{:02X}", u32::from(delimiter));
            if !unchanged.to_ascii_uppercase().contains(&escape) {
                result = result.replace(&escape, &delimiter.to_string());
            }
        }
        Ok(result)
    }

    /// Turns back the stand-ins in the strings and numbers of a JSON document. All other bytes stay.
    pub fn restore_json(&mut self, json: &str) -> Result<String, Error> {
        let mut edited = EditedJson::new(json);
        self.restore_values(parse_raw(json)?, 0, &mut edited)?;
        Ok(edited.finish())
    }

    fn restore_values(&mut self, raw: &RawValue, depth: usize, edited: &mut EditedJson<'_>) -> Result<(), Error> {
        let children = match Node::of(raw, depth)? {
            Node::Null | Node::InvalidString => Vec::new(),
            Node::Scalar(value) => {
                edited.replace(raw, &value, self.restore(value.as_str())?);
                Vec::new()
            }
            Node::Array(items) => items,
            Node::Object(_) => names_and_values(raw)?.collect(),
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
        .all(|sign| sign.is_alphanumeric() || is_combining_mark(sign) || " .-_@".contains(sign))
        && !value.contains("--")
}
