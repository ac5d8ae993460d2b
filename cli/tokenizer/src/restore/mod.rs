//! Turns the stand-ins in a request back into their values.
//!
//! Only stand-ins that were given out are turned back. Nothing is decrypted, because a number with one wrong digit would
//! then be another person's.

mod documents;

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

use crate::dates::{find_iso_dates, is_date};
use crate::echoes::{RestoredValue, is_part_of_decimal};
use crate::json::{is_identifier, is_number, parse_raw};
use crate::keys::{
    PersonToken, find_damaged_tokens, find_tokens, in_original_case, is_name_token, similar_aliases,
    with_plain_hyphens, with_usual_prefixes,
};
use crate::links::{Link, page_parameter};
use crate::numbers::{digit_groups, digits_of, ends_with_country_code, with_digits, without_country_code};
use crate::patterns::is_part_of_other_value;
use crate::recent::Recent;
use crate::rules::normalize;
use crate::text::{continues_word, fold, splice};
use crate::tokenizer::{JsonType, StandIn, StandInKind};
use crate::{Error, LINK_PARAMETER};

/// The number of stand-ins that are remembered. Long values count as several.
const STAND_INS_MAX: usize = 100_000;
/// The number of stand-in numbers that are still recognized after their values were forgotten.
const NUMBERS_MAX: usize = 3_000_000;
/// The numbers of digits with which a number is turned back. A shorter one could be an ordinary quantity.
const RESTORED_DIGITS: Range<usize> = 9..32;
/// The number of further people with which a stand-in counts as a doctor's or the like, and not as the key of several tables.
const OTHER_OWNERS_MAX: usize = 8;
/// The characters that are escaped in a part of a URL.
pub(crate) const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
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
    /// The person in whose record it first was.
    record_owner: Option<PersonToken>,
    /// The other people whose records have had it since, up to [`OTHER_OWNERS_MAX`].
    other_owners: Vec<PersonToken>,
    /// Whether it stands for different values, as two people's email addresses that differ only in case do.
    is_ambiguous: bool,
    is_only_from_prompt: bool,
    /// Whether the stand-in has the form of a decimal number.
    has_one_point: bool,
    /// The latest type in JSON, and the one before it that differs, each with a checksum of its field's name.
    json_types: [Option<(JsonType, u16)>; 2],
}

impl Original {
    /// Returns the type that the value has had in the field with this checksum, or else its latest one.
    fn json_type(&self, field: u16) -> Option<JsonType> {
        let mut types = self.json_types.iter().flatten();
        let (json_type, _) = types.clone().find(|(_, other)| *other == field).or(types.next())?;
        Some(*json_type)
    }

    fn foreign() -> Self {
        Self {
            form: Form::Foreign,
            ..Self::default()
        }
    }
}

#[derive(Default)]
enum Form {
    /// The value replaces the whole stand-in.
    #[default]
    Token,
    /// Like a token, but the value is not personal data.
    PublicId,
    /// The value is a link, as it was written.
    Link(Link),
    /// The value's digits replace those of the stand-in. Neither has leading zeros.
    Digits,
    /// The number is another API's stand-in, or only a part of one.
    Foreign,
}

/// The stand-ins that one API or server has given out, or that the program's prompts have had.
pub struct IssuedStandIns {
    originals: Recent<String, Original>,
    /// For the letters and digits of an id, the only person in whose records it was. A prompt can spell it differently.
    owners_of_ids: Recent<String, Option<PersonToken>>,
    /// The long stand-in numbers, including those that `originals` has forgotten. They must not pass for real ones.
    numbers: HashSet<u64>,
    /// The latest tokens of names in order, so that one whose end was cut off is recognized.
    name_tokens: BTreeSet<String>,
    /// What such a forgotten number stands for.
    unknown: Original,
    restored: Vec<RestoredValue>,
    /// The people who own the values in `restored`.
    owners: BTreeSet<PersonToken>,
}

impl Default for IssuedStandIns {
    fn default() -> Self {
        Self {
            originals: Recent::new(STAND_INS_MAX),
            owners_of_ids: Recent::new(STAND_INS_MAX),
            numbers: HashSet::new(),
            name_tokens: BTreeSet::new(),
            unknown: Original::foreign(),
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
                .filter(|earlier| matches!(earlier.form, Form::Token))
            {
                stand_in.value.clone_from(&earlier.value);
            } else if let Some(owner) = self.owners_of_ids.get(&normalize(&stand_in.value)) {
                stand_in.record_owner = *owner;
            }
        }
        self.add(stand_ins, true);
    }

    /// Remembers stand-ins that are about to be shown.
    pub fn remember(&mut self, stand_ins: Vec<StandIn>) {
        let ids = stand_ins
            .iter()
            .filter(|stand_in| matches!(stand_in.kind, StandInKind::Token | StandInKind::Number));
        for (id, owner) in ids.filter_map(|id| Some((normalize(&id.value), id.record_owner?))) {
            let is_only_owner = self
                .owners_of_ids
                .get(&id)
                .is_none_or(|earlier| *earlier == Some(owner));
            let weight = 1 + id.len() / 256;
            self.owners_of_ids.insert(id, is_only_owner.then_some(owner), weight);
        }
        self.add(stand_ins, false);
    }

    fn add(&mut self, stand_ins: Vec<StandIn>, is_from_prompt: bool) {
        let significant_digits = |number: &str| digits_of(number).trim_start_matches('0').to_owned();
        for StandIn {
            shown,
            value,
            kind,
            mut owners,
            record_owner,
            json_type,
        } in stand_ins
        {
            let (is_personal, has_one_point) = (
                matches!(kind, StandInKind::Personal(_)),
                shown.matches('.').count() == 1,
            );
            // Without its country code, the stand-in could be another person's real number.
            if matches!(kind, StandInKind::Number) && (shown.starts_with('+') || shown.find(['-', ' ', '.']) == Some(1))
            {
                without_country_code(&digits_of(&shown)).for_each(|national| self.refuse(national.to_owned(), 0));
            }
            let (shown, value, form) = match kind {
                StandInKind::Number => (significant_digits(&shown), significant_digits(&value), Form::Digits),
                StandInKind::PublicId => (shown, value, Form::PublicId),
                StandInKind::Link(link) => (shown, value, Form::Link(link)),
                StandInKind::Personal(_) | StandInKind::Token => (shown, value, Form::Token),
            };
            if shown.len() >= RESTORED_DIGITS.start && self.numbers.len() < NUMBERS_MAX {
                self.numbers.extend(shown.parse::<u64>());
            }
            if is_personal && is_name_token(&shown) {
                if self.name_tokens.len() >= 4 * STAND_INS_MAX {
                    self.name_tokens.retain(|token| self.originals.get(token).is_some());
                }
                self.name_tokens.insert(shown.clone());
            }
            let weight = 1 + value.len() / 256;
            let mut is_shared = false;
            let earlier = self.originals.get(&shown);
            // A text or a link that has the same id says nothing about its type.
            let [latest, other] = earlier.map(|earlier| earlier.json_types).unwrap_or_default();
            let json_types = match json_type.zip(latest) {
                Some(((new, _), (old, _))) if new != old => [json_type, latest],
                _ => [json_type.or(latest), other],
            };
            let is_ambiguous = earlier.is_some_and(|earlier| {
                let owners = earlier.record_owner.zip(record_owner);
                let differs_in_fraction = earlier.value.ends_with(".0") != value.ends_with(".0");
                let is_other =
                    is_personal || differs_in_fraction || owners.is_some_and(|(first, second)| first != second);
                earlier.is_ambiguous || is_other && matches!(form, Form::Token) && !earlier.value.nfc().eq(value.nfc())
            });
            let is_only_from_prompt = is_from_prompt && earlier.is_none_or(|earlier| earlier.is_only_from_prompt);
            let first_owner = earlier.and_then(|earlier| earlier.record_owner).or(record_owner);
            let mut other_owners = earlier.map(|earlier| earlier.other_owners.clone()).unwrap_or_default();
            let is_new_owner = |owner: &PersonToken| {
                first_owner != Some(*owner) && other_owners.len() < OTHER_OWNERS_MAX && !other_owners.contains(owner)
            };
            let new_owner = record_owner.filter(is_new_owner);
            other_owners.extend(new_owner);
            match earlier {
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
                record_owner: first_owner,
                other_owners,
                is_ambiguous,
                is_only_from_prompt,
                has_one_point,
                json_types,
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
            self.refuse(digits_of(&stand_in.shown).trim_start_matches('0').to_owned(), 1);
        }
    }

    fn refuse(&mut self, digits: String, weight: usize) {
        if self.originals.get(&digits).is_none() {
            self.originals.insert(digits, Original::foreign(), weight);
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

    /// Returns the people in whose records `stand_in` was shown, unless those are many.
    pub fn record_owners_of(&self, stand_in: &str) -> Vec<PersonToken> {
        let key = match stand_in.contains(char::is_alphabetic) {
            // A link ends with its token.
            true => in_original_case(stand_in.rsplit(['/', '=']).next().unwrap_or(stand_in)),
            false => digits_of(stand_in).trim_start_matches('0').to_owned(),
        };
        let original = self
            .originals
            .get(&key)
            .filter(|original| original.other_owners.len() < OTHER_OWNERS_MAX);
        let owners = original
            .into_iter()
            .flat_map(|original| original.record_owner.iter().chain(&original.other_owners));
        owners.copied().collect()
    }

    /// Returns the link for which `token` stands.
    pub fn link(&mut self, token: &str) -> Option<&Link> {
        Some(self.link_as_written(token)?.1)
    }

    fn link_as_written(&mut self, token: &str) -> Option<(&str, &Link)> {
        let original = self.originals.get(token)?;
        let Form::Link(link) = &original.form else {
            return None;
        };
        self.owners.extend(&original.owners);
        // Another page can repeat the values of the first request.
        self.restored
            .extend(link.request.iter().flat_map(|request| request.restored.clone()));
        Some((&original.value, link))
    }

    /// Returns whether `argument` has nothing but the link with `token`, as it was shown or without its host.
    fn is_whole_link(&self, argument: &str, token: &str) -> bool {
        let Some(Form::Link(link)) = self.originals.get(token).map(|original| &original.form) else {
            return false;
        };
        let (start, end) = argument.split_once(token).unwrap_or_default();
        let page = page_parameter(&link.address)
            .map(|page| format!("{page}&"))
            .unwrap_or_default();
        let query = end
            .strip_prefix('?')
            .map(|query| query.strip_prefix(&page).unwrap_or(query));
        let is_repeated = query == Some(&format!("{LINK_PARAMETER}={token}"));
        (end.is_empty() || is_repeated)
            && format!("/{}/", path_of(&link.address)).starts_with(&format!("/{}", path_of(start)))
    }

    /// Returns the first stand-in number in a JSON document. A recipient would take it for a real number.
    pub fn find_number_in(&mut self, json: &str) -> Option<String> {
        let mut without_tokens = json.to_owned();
        for token in find_tokens(json) {
            without_tokens.replace_range(token.clone(), &"x".repeat(token.len()));
        }
        let result = self.restore_json(&without_tokens);
        let (restored, _) = (self.take_restored(), self.take_owners());
        match result {
            Err(
                Error::ShortNumber(number)
                | Error::UnknownToken(number)
                | Error::AmbiguousToken(number)
                | Error::TokenInWord(number)
                | Error::EncodedNumber(number),
            ) => Some(number),
            _ => restored.into_iter().next().map(|number| number.stand_in),
        }
    }

    /// Turns back the stand-ins in one argument, such as a query parameter or an SQL statement.
    pub fn restore(&mut self, argument: &str) -> Result<String, Error> {
        let integer = expanded_integer(argument).filter(|integer| self.originals.get(integer).is_some());
        let argument = &*with_plain_hyphens(integer.as_deref().unwrap_or(argument));
        // A mail program breaks a line after a hyphen.
        if argument.contains("TKN-\n") || argument.contains("TKN-\r\n") {
            return Err(Error::UnknownToken("the token that a line break divides".to_owned()));
        }
        if let Some(fragment) = self.find_cut_token(argument) {
            return Err(Error::UnknownToken(fragment.to_owned()));
        }
        let is_address = argument.starts_with(['/', 'h']) && !argument.contains(' ');
        let last_token = argument.rsplit(['/', '=']).next().filter(|_| is_address);
        let last_token = last_token.filter(|token| self.is_whole_link(argument, token));
        if let Some(link) = last_token.and_then(|token| Some(self.link_as_written(token)?.0.to_owned())) {
            self.restored.push(RestoredValue {
                value: link.clone(),
                stand_in: argument.to_owned(),
                is_only_from_prompt: false,
            });
            return Ok(link);
        }
        let mut replacements = Vec::new();
        let mut position = 0;
        for range in find_tokens(&with_usual_prefixes(argument)) {
            let token = &argument[range.clone()];
            if !token.starts_with("TKN") && self.originals.get(&in_original_case(token)).is_none() {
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

        if argument.contains("%2") && !argument.contains(' ') {
            let (decoded, mut numbers) = (percent_decode_str(argument).decode_utf8_lossy(), Vec::new());
            self.find_numbers(&decoded, 0..decoded.len(), &mut numbers)?;
            let found: HashSet<&str> = replacements.iter().map(|(.., original)| &*original.value).collect();
            if let Some((range, ..)) = numbers.iter().find(|(.., original)| !found.contains(&*original.value)) {
                return Err(Error::EncodedNumber(decoded[range.clone()].to_owned()));
            }
        }

        const CONTEXT_BYTES: usize = 32;
        // An echo of a short value is not looked for inside a decimal number.
        let is_in_decimal = |(range, value, _): &&(Range<usize>, String, &Original)| {
            let (before, after) = (&argument[..range.start], &argument[range.end..]);
            let before = &before[before.ceil_char_boundary(before.len().saturating_sub(CONTEXT_BYTES))..];
            let text = [before, value, &after[..after.floor_char_boundary(CONTEXT_BYTES)]].concat();
            is_number(value) && is_part_of_decimal(&text, before.len()..before.len() + value.len())
        };
        if let Some((range, ..)) = replacements.iter().find(is_in_decimal) {
            return Err(Error::TokenInWord(argument[range.clone()].to_owned()));
        }
        let (mut restored, mut owners) = (Vec::new(), Vec::new());
        for (range, value, original) in replacements
            .iter()
            .filter(|(.., original)| !matches!(original.form, Form::PublicId))
        {
            owners.extend_from_slice(&original.owners);
            restored.push(RestoredValue {
                value: value.clone(),
                stand_in: argument[range.clone()].to_owned(),
                is_only_from_prompt: original.is_only_from_prompt,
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

    /// Returns the first damaged token in `argument`. In `TKN-based`, the letters are a word.
    fn find_cut_token<'t>(&self, argument: &'t str) -> Option<&'t str> {
        const SEARCHES_MAX: usize = 16;
        let is_token = |(position, fragment): &(usize, &str)| {
            // Other services have ids such as `tkn_2a7…`.
            let has_usual_start = fragment.starts_with("TKN") && !fragment.contains(' ');
            let repaired = fragment.replace([' ', '_'], "-");
            let repaired = with_usual_prefixes(&repaired);
            *position >= SEARCHES_MAX
                || has_usual_start && fragment.contains(|sign: char| sign.is_ascii_digit() || sign == '_')
                || self.originals.iter().any(|(token, _)| token.starts_with(&*repaired))
        };
        find_damaged_tokens(argument)
            .enumerate()
            .find(is_token)
            .map(|(_, fragment)| fragment)
    }

    fn begins_name_token(&self, start: &str) -> bool {
        let next = self.name_tokens.range(start.to_owned()..).next();
        next.is_some_and(|name| name.starts_with(start))
    }

    /// Returns what the token at `range` stands for. Fails if that cannot take its place in `argument`.
    fn original_of_token(&self, argument: &str, range: Range<usize>) -> Result<&Original, Error> {
        let token = &argument[range.clone()];
        let original = self.originals.get(&in_original_case(token));
        #[cfg(feature = "sabotage")]
        let original = original.or_else(|| {
            self.originals
                .iter()
                .map(|(_, original)| original)
                .find(|_| symbolon_sabotage::Bug::ForeignTokenRestored.on())
        });
        let original = original.ok_or_else(|| Error::UnknownToken(token.to_owned()))?;
        if original.is_ambiguous {
            return Err(Error::AmbiguousToken(token.to_owned()));
        }
        // The program has taken the end of a link for an id.
        if matches!(original.form, Form::Link(_)) && original.value.contains('/') && !original.value.contains('?') {
            return Err(Error::ExtendedLink(token.to_owned()));
        }
        // In a search such as `name:TKN-…`, a second word would be a condition of its own.
        let is_unquoted = original.value.contains(' ') && follows_field_name(&argument[..range.start]);
        if token != argument && !is_inert(&original.value) || is_unquoted {
            return Err(Error::UnsafeValue(token.to_owned()));
        }
        // A search skips invisible characters and accents.
        let continues_word = |sign: char| continues_word(sign) || fold(&sign.to_string()).is_empty();
        let after = &argument[range.end..];
        let before = &argument[..range.start];
        if before.ends_with(continues_word) && !ends_with_escaped_sign(before) || after.starts_with(continues_word) {
            return Err(Error::TokenInWord(token.to_owned()));
        }
        // With a letter too few or too many, the token of a name would pass for that of its person.
        let suffix = after
            .strip_prefix('-')
            .and_then(|rest| rest.split(|sign| !continues_word(sign)).next());
        let suffix = suffix.unwrap_or_default();
        let start = in_original_case(&format!("{token}-{suffix}"));
        let is_cut = after.starts_with('-') && self.begins_name_token(&start);
        match is_cut || similar_aliases(token, suffix).any(|alias| self.originals.get(&alias).is_some()) {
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
            // A phone number can get a country code, with `+`, with `00` or with neither.
            let is_unix_time = digits.len() == 10 && digits.starts_with('1') && !text[..group.start].ends_with('+');
            let is_known = |digits: &&str| {
                let original = self.originals.get(*digits).filter(|_| !is_unix_time);
                original.is_some_and(|original| matches!(original.form, Form::Digits | Form::Foreign))
            };
            if self.originals.get(digits.trim_start_matches('0')).is_none() && !text[..group.start].ends_with('.') {
                let national = without_country_code(digits.trim_start_matches('0')).find(is_known);
                group.start = group.end - national.unwrap_or(digits).len();
            }
        }
        let mut rest = groups.as_slice();
        while let Some((_, later)) = rest.split_first() {
            let after_escape = || self.longest_number(text, &without_percent_escape(text, rest)?);
            let Some((count, range, original)) = self.longest_number(text, rest).or_else(after_escape) else {
                rest = later;
                continue;
            };
            let number = &text[range.clone()];
            let value = match (digits_of(number).len(), &original.form) {
                (length, _) if length < RESTORED_DIGITS.start => return Err(Error::ShortNumber(number.to_owned())),
                _ if original.is_ambiguous => return Err(Error::AmbiguousToken(number.to_owned())),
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
            // Beyond the limit, any long number may have been given out.
            let may_be_forgotten = self.numbers.len() >= NUMBERS_MAX
                && significant_digits.len() >= RESTORED_DIGITS.start
                && longest.is_none()
                && !has_unusual_gap
                && find_iso_dates(&text[start..end]).next().is_none();
            let was_given_out = || {
                significant_digits
                    .parse()
                    .is_ok_and(|number| may_be_forgotten || self.numbers.contains(&number))
            };
            let original = self.originals.get(significant_digits);
            let Some(original) = original.or_else(|| was_given_out().then_some(&self.unknown)) else {
                continue;
            };
            // In `VALUES (0, 123…)`, the zero is a value of its own.
            let begins_with_zeros = text[groups.first()?.clone()].bytes().all(|byte| byte == b'0');
            if count > 1 && begins_with_zeros && (has_unusual_gap || matches!(original.form, Form::Token)) {
                continue;
            }
            // Some programs append `.0` to integers.
            let has_zero = text[end..]
                .strip_prefix(".0")
                .is_some_and(|rest| !rest.starts_with(char::is_numeric));
            // A long number in a list, or before another number, is a stand-in all the same.
            let may_match_by_chance = digits.len() < RESTORED_DIGITS.start
                || text[..start].ends_with(['.', '-']) && !ends_with_country_code(&text[..start]);
            let is_other_value = count == 2 && gap == "." && !original.has_one_point && !text[..start].ends_with('+')
                || may_match_by_chance && is_part_of_other_value(text, start..end + 2 * usize::from(has_zero))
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
            let name = match name
                .strip_suffix('=')
                .filter(|name| name.contains("TKN") || digits_of(name).len() >= RESTORED_DIGITS.start)
            {
                Some(name) => self.restore_encoded(name, name, false)? + "=",
                None => name.to_owned(),
            };
            let encoded = value.replace('+', " ");
            let decoded = percent_decode_str(&encoded).decode_utf8_lossy();
            if !decoded.starts_with(['{', '[']) || parse_raw(&decoded).is_err() {
                return Ok(name + &self.restore_encoded(value, &encoded, is_fhir)?);
            }
            // In a filter such as `where={"patient_id":7}`, or a list of them, an id needs its type.
            Ok(match self.restore_json(&decoded)? {
                restored if restored == decoded => name + value,
                restored => format!("{name}{}", utf8_percent_encode(&restored, RESERVED)),
            })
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
                is_only_from_prompt: false,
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
}

/// Returns the integer that `text` writes with an exponent, as Java does in `1.23456789E8`.
pub fn expanded_integer(text: &str) -> Option<String> {
    let number: f64 = Some(text).filter(|text| text.contains(['e', 'E']))?.parse().ok()?;
    (number.fract() == 0.0 && (1e8..1e15).contains(&number)).then(|| number.to_string())
}

/// Returns the first of these `groups` of digits without the escape in `%27123-45-6789`, if they begin with one.
fn without_percent_escape(text: &str, groups: &[Range<usize>]) -> Option<Vec<Range<usize>>> {
    let (first, later) = groups.split_first()?;
    let is_escape = first.len() > 2 && text[..first.start].ends_with('%') && text[first.clone()].starts_with('2');
    let later = later.iter().take(RESTORED_DIGITS.end).cloned();
    is_escape.then(|| std::iter::once(first.start + 2..first.end).chain(later).collect())
}

/// Returns whether the text `before` a token ends with the percent escape of a punctuation mark or a space.
fn ends_with_escaped_sign(before: &str) -> bool {
    let digits = before
        .get(before.len().saturating_sub(3)..)
        .and_then(|end| end.strip_prefix('%'));
    let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
    byte.is_some_and(|byte| byte == b' ' || byte.is_ascii_punctuation() && byte != b'%')
}

/// Returns whether the text `before` a token ends with the name of a field and a colon.
fn follows_field_name(before: &str) -> bool {
    const NAME_BYTES_MAX: usize = 64;
    let before = &before[before.ceil_char_boundary(before.len().saturating_sub(NAME_BYTES_MAX))..];
    let field = before
        .strip_suffix(':')
        .and_then(|before| before.rsplit([' ', '(']).next());
    field.is_some_and(|field| field.starts_with(char::is_lowercase) && is_identifier(field))
}

/// Returns the path of an address, without its first slash.
fn path_of(address: &str) -> &str {
    let address = address.split(['?', '#']).next().unwrap_or_default();
    match address.split_once("://") {
        Some((_, rest)) => rest.split_once('/').unwrap_or_default().1,
        None => address.trim_start_matches('/'),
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
