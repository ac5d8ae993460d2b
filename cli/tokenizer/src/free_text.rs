//! Replaces the personal data inside a text: a note in a record, a prompt, or a kept value that repeats a request.

use std::ops::Range;
use std::sync::Arc;

use unicode_normalization::UnicodeNormalization as _;

use crate::document::Field;
use crate::escapes::unescape;
use crate::keys::{KeyVersion, Person, PersonToken};
use crate::notices::NoticeKind;
use crate::numbers::{digits_of, without_country_code};
use crate::patterns::{could_be_amount, could_be_measurements, find_labelled_names, find_patterns};
use crate::rules::Kind;
use crate::stand_ins::StandInWriter;
use crate::text::{Finding, Replacement, disjoint, find_through_escapes, splice};
use crate::tokenizer::StandInKind;
use crate::{Error, REPLACEMENTS_MAX, TEXT_BYTES_MAX};

/// The most digits with which a kept value equals an id by chance.
pub(crate) const KEPT_DIGITS_MAX: usize = 8;

impl StandInWriter<'_> {
    /// Replaces the known values, the patterns and the finder's names in a field of a record.
    pub(crate) fn free_text(&mut self, field: &Field, person: Option<&Arc<Person>>) -> Result<String, NoticeKind> {
        let original = within_limit(field.value.as_str())?;
        let has_finder = !self.lookups.names.is_empty() && self.lookups.names.contains_key(&*unescape(original));
        let second_person = field.second_person.and_then(|person| self.people.get(person)?.as_ref());
        let is_named = |person: &Arc<Person>| self.tokenizer.known_values.has_name(person.token());
        let has_name = person.is_some_and(is_named) && second_person.is_none_or(is_named);
        match field.kind {
            _ if has_name || has_finder => {}
            Kind::Text => return Err(NoticeKind::NoName),
            Kind::Label if person.is_some() && self.tokenizer.known_values.has_forgotten() => {
                return Err(NoticeKind::Forgotten);
            }
            Kind::Label if person.is_some() => self.tokenizer.notices.add(NoticeKind::Unsearched, &field.rule.field),
            _ => {}
        }
        // An error, or a record without a person, can be about anybody.
        let is_about_anyone = if field.kind == Kind::Text {
            !has_name
        } else {
            person.is_none() && !field.is_public
        };
        if is_about_anyone {
            self.tokenizer
                .known_values
                .prepare_for_anyone()
                .map_err(|_| NoticeKind::TooLong)?;
        }
        // The finder's ranges refer to the original.
        let text: String = match has_finder || original.is_ascii() {
            true => original.to_owned(),
            false => original.nfc().collect(),
        };
        let known_values = &self.tokenizer.known_values;
        let findings = find_through_escapes(&text, |text| {
            // A code's name can have a word in common with the patient's, as Bell's palsy does.
            let own_values = person.map(|person| known_values.find_for_person(person.token(), text, field.kind));
            let mut findings = own_values.unwrap_or_default();
            if let Some(second) = second_person {
                findings.extend(known_values.find_for_person(second.token(), text, field.kind));
            }
            if is_about_anyone {
                findings.extend(known_values.find_for_anyone(text));
            }
            self.add_other_findings(text, findings, person)
        });
        self.replace_findings(&text, findings)
    }

    /// Replaces the known full names, the patterns and the finder's names in a text that belongs to no record.
    pub(crate) fn prompt_text(&mut self, text: &str) -> Result<String, Error> {
        within_limit(text).map_err(|_| Error::TextTooLong)?;
        if self.tokenizer.known_values.has_forgotten_any_value() && self.lookups.names.is_empty() {
            return Err(Error::ForgottenPeople);
        }
        self.tokenizer.known_values.prepare_for_anyone()?;
        let findings = find_through_escapes(text, |text| {
            let mut findings = self.tokenizer.known_values.find_for_anyone(text);
            // A real number that is also a stand-in could mean two people, so its token stands for neither.
            for Finding { range, replacement, .. } in &mut findings {
                let digits =
                    matches!(replacement, Replacement::Field(Kind::Number, _)).then(|| digits_of(&text[range.clone()]));
                if let Some(digits) = digits.filter(|digits| self.tokenizer.shown_numbers.get(digits).is_some()) {
                    *replacement =
                        Replacement::StandIn(self.tokenizer.keys.identifier(&format!("\0number {digits}")).into());
                }
            }
            let mut findings = self.add_other_findings(text, findings, None);
            // These tokens match no record and never turn back, or a program could get the token for any guess.
            findings.extend(find_labelled_names(text).map(|range| {
                let token = self
                    .tokenizer
                    .keys
                    .identifier(&format!("\0name {}", &text[range.clone()]));
                Finding::new(range, Replacement::StandIn(token.into()))
            }));
            let is_stand_in = |finding: &Finding| {
                let value = &text[finding.range.clone()];
                let is_number = match finding.replacement {
                    Replacement::Field(Kind::Id, None) => could_be_measurements(value),
                    Replacement::Field(kind, _) => kind == Kind::Number,
                    _ => false,
                };
                is_number && self.is_shown_number(value)
            };
            // A search that has reached the limit must still exceed it.
            if findings.len() <= REPLACEMENTS_MAX {
                findings.retain(|finding| {
                    !(self.lookups.is_from_program
                        && matches!(
                            finding.replacement,
                            Replacement::ShortEcho(_) | Replacement::PossibleEcho(_)
                        ))
                });
                findings.retain(|finding| !is_stand_in(finding) && !self.is_kept_number(text, finding.range.clone()));
            }
            // The number may be a stand-in of another process, which would take new digits for real, but refuses a token.
            if self.lookups.has_only_prompts && self.tokenizer.keys.version() == KeyVersion::Two {
                for finding in &mut findings {
                    if let Replacement::Field(kind @ Kind::Number, _) = &mut finding.replacement {
                        *kind = Kind::Id;
                    }
                }
            }
            findings
        });
        self.replace_findings(text, findings).map_err(|_| Error::TextTooLong)
    }

    /// Returns whether `number` is a stand-in of this run, which may have got a country code.
    fn is_shown_number(&self, number: &str) -> bool {
        let is_shown = |digits: &str| self.tokenizer.shown_numbers.get(digits).is_some();
        let digits = digits_of(number);
        let is_national = |digits: &str| is_shown(digits) || is_shown(&format!("0{digits}"));
        is_shown(&digits) || number.starts_with('+') && without_country_code(&digits).any(is_national)
    }

    /// Returns whether `range` is a short integer in a kept member, as in `"cost": 10020`. It can equal a person's id.
    fn is_kept_number(&self, text: &str, range: Range<usize>) -> bool {
        const QUOTES: [char; 2] = ['"', '\''];
        if range.len() > KEPT_DIGITS_MAX || !text[range.clone()].bytes().all(|byte| byte.is_ascii_digit()) {
            return false;
        }
        let before = &text[..range.start];
        let label = before
            .strip_suffix(QUOTES)
            .unwrap_or(before)
            .trim_end()
            .strip_suffix(':');
        let name = label.and_then(|label| label.strip_suffix(QUOTES)?.rsplit(QUOTES).next());
        let rules = &self.tokenizer.rules;
        name.is_some_and(|name| {
            // In FHIR, an identifier has a `value` too, but in quotes.
            let is_fhir_fact = name == "code" || name.starts_with("value") && !before.ends_with(QUOTES);
            rules.keep_everywhere(name) || rules.is_fhir && is_fhir_fact
        })
    }

    /// Replaces the values that were sent in place of stand-ins.
    pub(crate) fn hide_echoes(&mut self, text: &str) -> Result<String, NoticeKind> {
        if self.tokenizer.echoes.is_empty() {
            return Ok(text.to_owned());
        }
        let findings = find_through_escapes(within_limit(text)?, |text| self.tokenizer.echoes.find(text));
        self.replace_findings(text, findings)
    }

    /// Adds the patterns, the echoes, and the finder's names, which are attributed to `person`.
    fn add_other_findings(&self, text: &str, mut findings: Vec<Finding>, person: Option<&Arc<Person>>) -> Vec<Finding> {
        findings.extend(find_patterns(text));
        findings.extend(self.tokenizer.echoes.find(text));
        let names = self.lookups.names.get(text).into_iter().flatten();
        findings
            .extend(names.map(|range| Finding::new(range.clone(), Replacement::Field(Kind::Alias, person.cloned()))));
        findings
    }

    /// Returns whether `finding` is a short value of somebody else than the people of the current record.
    fn may_be_coincidence(&self, finding: &Finding) -> bool {
        let stand_in = match &finding.replacement {
            Replacement::ShortEcho(stand_in) if !self.owners.is_empty() => stand_in,
            Replacement::PossibleEcho(stand_in) => stand_in,
            _ => return false,
        };
        let is_own = |owner: &PersonToken| stand_in.starts_with(&owner.to_string()) || **stand_in == owner.integer();
        !self.fields.is_empty() && !self.owners.iter().any(is_own)
    }

    fn replace_findings(&mut self, text: &str, findings: Vec<Finding>) -> Result<String, NoticeKind> {
        // Each search stops just beyond the limit, so a text with more findings may still have values.
        if self.replacement_count + findings.len() > REPLACEMENTS_MAX {
            return Err(NoticeKind::TooLong);
        }
        self.replacement_count += findings.len();
        let findings = disjoint(text, findings);
        if findings.iter().any(|finding| self.may_be_coincidence(finding)) {
            return Err(NoticeKind::PossibleEcho);
        }
        let replacements = findings.into_iter().map(|finding| {
            let written = &text[finding.range.clone()];
            let value = if finding.is_escaped {
                unescape(written)
            } else {
                written.into()
            };
            let stand_in = match finding.replacement {
                // Other digits would pass for a real amount.
                Replacement::Field(Kind::Number, _)
                    if self.tokenizer.keys.version() == KeyVersion::Two
                        && could_be_amount(text, finding.range.clone()) =>
                {
                    None
                }
                Replacement::Field(kind, person) => self.token_or_number(kind, &value, person.as_ref()),
                Replacement::StandIn(stand_in)
                | Replacement::ShortEcho(stand_in)
                | Replacement::PossibleEcho(stand_in) => Some(stand_in.to_string()),
            };
            let mut stand_in = stand_in.unwrap_or_else(|| self.identifier(&value, StandInKind::Token));
            // The suffix of a number must not become a part of its token.
            let has_suffix = written.ends_with(|sign: char| sign.is_ascii_digit())
                && text[finding.range.end..].starts_with(|sign: char| sign.is_ascii_alphabetic());
            stand_in.extend((has_suffix && stand_in.starts_with("TKN-")).then_some(' '));
            (finding.range, stand_in)
        });
        Ok(splice(text, replacements))
    }
}

fn within_limit(text: &str) -> Result<&str, NoticeKind> {
    Some(text)
        .filter(|text| text.len() <= TEXT_BYTES_MAX)
        .ok_or(NoticeKind::TooLong)
}
