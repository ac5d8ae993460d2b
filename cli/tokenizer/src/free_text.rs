//! Replaces the personal data inside a text: a note in a record, a prompt, or a kept value that repeats a request.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use unicode_normalization::UnicodeNormalization as _;

use crate::dates::{Shift, begins_with_last_day, find_all_iso_dates, find_iso_dates, find_time_stamps};
use crate::document::Field;
use crate::echoes::without_joined_names;
use crate::escapes::unescape;
use crate::field_names::personal_kind;
use crate::json::is_number;
use crate::keys::{KeyVersion, Person, PersonToken, is_integer_stand_in};
use crate::known_values::AMBIGUOUS_ID;
use crate::note_dates::{NoteDate, find_note_dates, is_end_of_period, length_of_time_with_offset, touches_word};
use crate::notices::NoticeKind;
use crate::numbers::{digit_groups, digits_of, without_country_code};
use crate::ordinary_words::may_be_negation;
use crate::patterns::{could_be_amount, find_labelled_names, find_patterns, is_number_of_thing};
use crate::related_people::RelatedPerson;
use crate::rules::{Kind, PersonForm};
use crate::stand_ins::StandInWriter;
use crate::text::{Finding, Replacement, disjoint, find_through_escapes, splice, widen};
use crate::tokenizer::{LARGE_DOCUMENT_FIELDS, StandInKind, Tokenizer};
use crate::{Error, REPLACEMENTS_MAX, TEXT_BYTES_MAX};

/// The most digits with which a kept value equals an id by chance.
pub(crate) const KEPT_DIGITS_MAX: usize = 8;

/// The most patients of one FHIR resource whose names are looked for in its texts.
const SEARCHED_PATIENTS_MAX: usize = 100;

/// The length in bytes up to which a kept text is recognized in a prompt.
const SHOWN_TEXT_BYTES_MAX: usize = 200;

/// What takes the place of a date that cannot be moved.
pub(crate) const REMOVED: &str = "[removed]";

const QUOTES: [char; 2] = ['"', '\''];

impl StandInWriter<'_> {
    /// Replaces the known values, the patterns and the finder's names in a field of a record.
    pub(crate) fn free_text(&mut self, field: &Field, person: Option<&Arc<Person>>) -> Result<String, NoticeKind> {
        let original = within_limit(field.value.as_str())?;
        let has_finder = !self.lookups.names.is_empty() && self.lookups.names.contains_key(&*unescape(original));
        let second_person = field.second_person.and_then(|person| self.people.get(person)?.as_ref());
        let known_values = &self.tokenizer.known_values;
        // A part of a name may be all that the run has seen since it forgot the rest.
        let needs_full_name = self.tokenizer.needs_full_names
            || known_values.has_forgotten()
                && field.kind == Kind::Text
                && self.tokenizer.keys.version() == KeyVersion::Two
                && self.tokenizer.rules.have_several_names();
        // A FHIR patient may have only a nickname.
        let needs_surname =
            field.is_fhir && field.kind == Kind::Text && self.tokenizer.keys.version() == KeyVersion::Two;
        let is_named = |person: &Arc<Person>| {
            known_values.has_name(person.token())
                && (!needs_full_name || known_values.has_full_name(person.token()))
                && (!needs_surname || known_values.has_surname(person.token()))
        };
        let (patients, has_all_patients) = self.other_patients(field, person);
        // An erasure must not uncover a mother's name in her child's notes.
        let searched_patients = patients.iter().take(SEARCHED_PATIENTS_MAX);
        let searched_patients: Vec<_> = searched_patients
            .map(|patient| self.tokenizer.token_for_values(*patient))
            .collect();
        let has_name = person.is_some_and(is_named) && second_person.is_none_or(is_named) && has_all_patients;
        let may_be_forgotten = person.is_some() && known_values.has_forgotten();
        // In a stream of notes, the people may never have had a name.
        let is_large_document = self.fields.len() >= LARGE_DOCUMENT_FIELDS.start;
        // A hospital's own codes can have any text.
        let kind = match field.kind {
            Kind::Term if field.has_local_code => Kind::Label,
            kind => kind,
        };
        match kind {
            _ if has_name || has_finder => {}
            Kind::Text
                if may_be_forgotten
                    && !self.tokenizer.needs_full_names
                    && !needs_surname
                    && has_all_patients
                    && person.is_some_and(|person| known_values.has_name(person.token()) && !is_named(person)) =>
            {
                return Err(NoticeKind::Forgotten);
            }
            Kind::Text if !may_be_forgotten || !known_values.is_enlarged() && !is_large_document => {
                return Err(NoticeKind::NoName);
            }
            Kind::Text | Kind::Label if may_be_forgotten => return Err(NoticeKind::Forgotten),
            // The comment of a free slot can say who has cancelled it.
            Kind::Label if field.is_public && known_values.has_forgotten() && field.rule.field == "comment" => {
                return Err(NoticeKind::Forgotten);
            }
            Kind::Label if known_values.has_forgotten() => {
                self.tokenizer.notices.add(NoticeKind::Unsearched, &field.rule.field)
            }
            Kind::Term if !may_be_forgotten => {}
            Kind::Label | Kind::Term
                if person.is_some() || !searched_patients.iter().all(|other| known_values.has_name(*other)) =>
            {
                self.tokenizer.notices.add(NoticeKind::Unsearched, &field.rule.field)
            }
            _ => {}
        }
        // An error, or a record without a person, can be about anybody.
        let is_about_anyone = if field.kind == Kind::Text {
            !has_name || field.has_implied_person
        } else {
            person.is_none() && (!field.is_public || field.kind == Kind::Label)
        };
        // A published code is shown even among more patients than can be looked for.
        if patients.len() > SEARCHED_PATIENTS_MAX && kind != Kind::Term {
            return Err(NoticeKind::TooLong);
        }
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
        // Without a person, the dates of a record cannot move, and are removed.
        let has_private_dates =
            person.is_some() || !field.is_public && (field.is_fhir || self.tokenizer.keys.version() == KeyVersion::Two);
        let moves_dates = has_private_dates && self.moves_dates();
        let known_values = &self.tokenizer.known_values;
        let findings = find_through_escapes(&text, |text| {
            // A code's name can have a word in common with the patient's, as Bell's palsy does.
            let own_values = person.map(|person| known_values.find_for_person(person.token(), text, kind));
            let mut findings = own_values.unwrap_or_default();
            // A person who was erased during the run has values under both tokens.
            let earlier_tokens = patients
                .iter()
                .zip(&searched_patients)
                .filter(|(own, searched)| own != searched);
            let others = searched_patients
                .iter()
                .chain(earlier_tokens.map(|(own, _)| own))
                .copied();
            let undecided = person.and_then(|person| self.tokenizer.token_for_undecided_values(person.token()));
            for other in others
                .chain(second_person.map(|second| second.token()))
                .chain(undecided)
            {
                findings.extend(known_values.find_for_person(other, text, kind));
            }
            if is_about_anyone {
                findings.extend(known_values.find_for_anyone(text));
            }
            if moves_dates {
                self.add_dates(text, &mut findings, person.map(Arc::as_ref), kind);
            }
            let mut findings = self.add_other_findings(text, findings, person);
            // These come last, so that a pattern with the same range decides the stand-in.
            findings.extend(
                person
                    .into_iter()
                    .flat_map(|person| known_values.find_regrouped_numbers(person.token(), text)),
            );
            findings
        });
        if findings
            .iter()
            .any(|finding| may_be_negation(&text, finding.range.clone()))
        {
            return Err(NoticeKind::PossibleNegation);
        }
        let shown = self.replace_findings(&text, findings)?;
        if moves_dates && self.tokenizer.serves_prompts {
            self.tokenizer.moved_dates.remember(&shown);
        }
        Ok(shown)
    }

    /// Returns the other people to whom the record of `field` refers, and whether none of them may have been forgotten.
    pub(crate) fn other_patients(&self, field: &Field, person: Option<&Arc<Person>>) -> (Vec<PersonToken>, bool) {
        let known_values = &self.tokenizer.known_values;
        let is_known = |patient: &PersonToken| {
            !known_values.has_forgotten() || known_values.has_name(self.tokenizer.token_for_values(*patient))
        };
        if let Some(related) = &field.related_people {
            let others = related.beside(person.map(|person| person.token()));
            let spellings_of = |other: &RelatedPerson| {
                let [written, usual] = other.spellings;
                [written, usual, known_values.with_other_spelling(usual).unwrap_or(usual)]
            };
            let are_known = others
                .iter()
                .all(|other| !other.is_relative || spellings_of(other).iter().any(is_known));
            let mut tokens: Vec<_> = others.into_iter().flat_map(spellings_of).collect();
            tokens.dedup();
            return (tokens, are_known);
        }
        let patients = self
            .mentioned_patients
            .and_then(|patients| patients.get(&field.resource));
        let patients = patients.into_iter().flat_map(|patients| patients.iter());
        // A conditional reference names its patient by an identifier, so look up who has it.
        let resolve = |patient: &PersonToken| known_values.with_other_spelling(*patient).unwrap_or(*patient);
        let patients: Vec<_> = patients.take(SEARCHED_PATIENTS_MAX + 1).map(resolve).collect();
        let are_known = patients.iter().take(SEARCHED_PATIENTS_MAX).all(is_known);
        (patients, are_known)
    }

    /// Returns whether the dates in notes move. With the sets of earlier releases, programs may rely on writing a note back,
    /// which any tool may do.
    fn moves_dates(&self) -> bool {
        let is_read_only_api = !self.lookups.api_path.is_empty() && self.tokenizer.rules.allow.is_empty();
        self.tokenizer.keys.version() == KeyVersion::Two || !self.tokenizer.serves_prompts || is_read_only_api
    }

    /// Replaces the known full names, the patterns and the finder's names in a text that belongs to no record.
    pub(crate) fn prompt_text(&mut self, text: &str) -> Result<String, Error> {
        self.text_about_anyone(text, |_, _| Vec::new())
    }

    /// Replaces only the known full names and addresses, in a prompt to which another rule set has been applied.
    pub(crate) fn without_known_names(&mut self, text: &str) -> Result<String, Error> {
        if self.tokenizer.known_values.has_forgotten() && self.lookups.names.is_empty() {
            return Err(Error::ForgottenPeople);
        }
        self.tokenizer.known_values.prepare_for_anyone()?;
        let findings = find_through_escapes(text, |text| {
            let mut findings = self.tokenizer.known_values.find_for_anyone(text);
            // A search that has reached the limit must still exceed it.
            if findings.len() <= REPLACEMENTS_MAX {
                findings.retain(|finding| matches!(finding.replacement, Replacement::Field(Kind::Alias, _)));
            }
            findings
        });
        self.replace_findings(text, findings).map_err(|_| Error::TextTooLong)
    }

    /// Treats the message of an error like a prompt. It also loses its dates and all values of its `person`.
    pub(crate) fn error_text(&mut self, text: &str, person: Option<&Arc<Person>>) -> Result<String, Error> {
        self.text_about_anyone(
            text,
            |Tokenizer {
                 known_values, rules, ..
             },
             text| {
                let own_values = person.map(|person| known_values.find_for_person(person.token(), text, Kind::Text));
                let other_dates = find_note_dates(text, rules, REPLACEMENTS_MAX + 1)
                    .into_iter()
                    .map(|date| date.range);
                let dates = find_iso_dates(text)
                    .chain(other_dates)
                    .map(|range| Finding::new(range, Replacement::StandIn(REMOVED.into())));
                own_values
                    .into_iter()
                    .flatten()
                    .chain(dates.take(REPLACEMENTS_MAX + 1))
                    .collect()
            },
        )
    }

    fn text_about_anyone(
        &mut self,
        text: &str,
        find_more: impl Fn(&Tokenizer, &str) -> Vec<Finding>,
    ) -> Result<String, Error> {
        within_limit(text).map_err(|_| Error::TextTooLong)?;
        if self.tokenizer.known_values.has_forgotten_any_value() && self.lookups.names.is_empty() {
            return Err(Error::ForgottenPeople);
        }
        self.tokenizer.known_values.prepare_for_anyone()?;
        let findings = find_through_escapes(text, |text| {
            let mut findings = self.tokenizer.known_values.find_for_anyone(text);
            findings.extend(self.tokenizer.known_values.find_values_near(
                text,
                &findings,
                &self.tokenizer.earlier_names,
                &self.tokenizer.keys,
            ));
            // A real number that is also a stand-in could mean two people, so its token stands for neither.
            for Finding { range, replacement, .. } in &mut findings {
                let digits =
                    matches!(replacement, Replacement::Field(Kind::Number, _)).then(|| digits_of(&text[range.clone()]));
                if let Some(digits) = digits.filter(|digits| self.tokenizer.shown_numbers.get(digits).is_some()) {
                    *replacement =
                        Replacement::StandIn(self.tokenizer.keys.identifier(&format!("\0number {digits}")).into());
                }
            }
            findings.extend(find_more(self.tokenizer, text));
            let mut findings = self.add_other_findings(text, findings, None);
            // These tokens match no record and never turn back, or a program could get the token for any guess.
            let is_kept = |offset: usize| {
                member_name_before(&text[..offset]).is_some_and(|name| {
                    personal_kind([name, ""]).is_none() && self.tokenizer.rules.keep_everywhere(name)
                })
            };
            findings.extend(
                find_labelled_names(text, |member| self.tokenizer.rules.have_personal_name_in(member))
                    .filter(|(offset, _)| !is_kept(*offset))
                    .map(|(_, range)| {
                        let token = self
                            .tokenizer
                            .keys
                            .identifier(&format!("\0name {}", &text[range.clone()]));
                        Finding::new(range, Replacement::StandIn(token.into()))
                    }),
            );
            let is_stand_in = |finding: &Finding| {
                let value = &text[finding.range.clone()];
                let has_only_digits = match finding.replacement {
                    Replacement::Field(Kind::Id, None) => !value.contains(|sign: char| sign.is_alphabetic()),
                    Replacement::Field(kind, _) => kind == Kind::Number,
                    _ => false,
                };
                // Another process may have given out an integer that is a valid card number by chance.
                let is_integer = || {
                    let rule = member_name_before(&text[..finding.range.start])
                        .and_then(|name| self.tokenizer.rules.for_column(name));
                    rule.is_some_and(|rule| matches!(rule.kind, Kind::Person(PersonForm::Integer) | Kind::IntegerId))
                };
                has_only_digits
                    && (self.is_in_shown_number(text, finding.range.clone())
                        || is_integer_stand_in(value) && is_integer())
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
                findings.retain(|finding| !self.is_part_of_shown_text(text, finding));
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
        if self.lookups.is_from_program {
            self.tokenizer.earlier_names.advance(text.len(), &findings);
        }
        self.replace_findings(text, findings).map_err(|reason| match reason {
            NoticeKind::PossibleEcho => Error::PossibleEcho,
            _ => Error::TextTooLong,
        })
    }

    /// Returns the replacement for an `id` that a person and a thing both have. Unless it is in a JSON member such as
    /// `patient_id`, its token stands for neither.
    fn ambiguous_id(&self, before: &str, id: &str) -> Replacement {
        let rule = member_name_before(before).and_then(|name| self.tokenizer.rules.for_column(name));
        match rule.filter(|rule| !rule.is_plain_person_id()).map(|rule| rule.kind) {
            Some(kind @ (Kind::Person(PersonForm::Token | PersonForm::Integer) | Kind::Id | Kind::IntegerId)) => {
                Replacement::Field(kind, None)
            }
            _ => Replacement::StandIn(self.tokenizer.keys.identifier(&format!("\0id {id}")).into()),
        }
    }

    /// Returns whether `range` is a stand-in of this run, or a part of one, as without the digits of its country code.
    fn is_in_shown_number(&self, text: &str, range: Range<usize>) -> bool {
        const REST_BYTES_MAX: usize = 12;
        let is_part = |byte: &u8| byte.is_ascii_digit() || b" ().-/+".contains(byte);
        let number = widen(text, &range, REST_BYTES_MAX, is_part);
        let starts = digit_groups(text, number.start..range.start);
        let ends = digit_groups(text, range.end..number.end);
        let mut starts = starts.iter().map(|group| group.start).chain([range.start]);
        starts.any(|start| {
            let mut ends = ends.iter().map(|group| group.end).chain([range.end]);
            ends.any(|end| self.is_shown_number(&text[start..end]))
        })
    }

    /// Returns whether `number` is a stand-in of this run, which may have got a country code.
    fn is_shown_number(&self, number: &str) -> bool {
        let is_shown = |digits: &str| self.tokenizer.shown_numbers.get(digits).is_some();
        let digits = digits_of(number);
        let is_national = |digits: &str| is_shown(digits) || is_shown(&format!("0{digits}"));
        is_shown(&digits) || number.starts_with('+') && without_country_code(&digits).any(is_national)
    }

    /// Remembers a kept `text` such as "St. Louis encephalitis", a part of which a prompt would otherwise lose.
    pub(crate) fn remember_shown_text(&mut self, text: &str) {
        let shown_texts = &mut self.tokenizer.shown_texts;
        let has_parts = text.contains([' ', '_', '-', '/'])
            || text.starts_with(char::is_alphabetic) && text.ends_with(char::is_numeric);
        if text.len() <= SHOWN_TEXT_BYTES_MAX && has_parts && shown_texts.get(text).is_none() {
            shown_texts.insert(text.to_owned(), (), text.len() + size_of::<String>());
        }
    }

    /// Returns whether `finding` is somebody's town, ward or id inside such a text, which the program passes on as a string of
    /// JSON. The code `29463-7` has nothing to do with the visit 29463.
    fn is_part_of_shown_text(&self, text: &str, finding: &Finding) -> bool {
        let (range, found) = (&finding.range, &text[finding.range.clone()]);
        let is_id = matches!(
            finding.replacement,
            Replacement::Field(Kind::Id | Kind::IntegerId | Kind::Person(_) | AMBIGUOUS_ID, _)
        ) && (found.len() <= KEPT_DIGITS_MAX && (is_number(found) || digits_of(found) == found)
            || found.chars().all(char::is_alphabetic))
            || found.contains("://");
        if !self.lookups.is_from_program || !is_id && !self.tokenizer.known_values.is_possible_term(found) {
            return false;
        }
        let string = widen(text, range, SHOWN_TEXT_BYTES_MAX, |byte| *byte != b'"');
        let Some((before, value)) = text.get(..string.start).zip(text.get(string.clone())) else {
            return false;
        };
        // Each string comes twice: first alone, and then with the name of its member.
        let is_in_kept_member = || {
            member_name_before(before).is_some_and(|name| personal_kind([name, ""]).is_none())
                && !self.is_ruled_member(before)
        };
        (value == text || is_in_kept_member()) && self.tokenizer.shown_texts.get(value).is_some()
    }

    /// Returns whether `range` is a short integer in a kept member, as in `"cost": 10020`. It can equal a person's id.
    fn is_kept_number(&self, text: &str, range: Range<usize>) -> bool {
        if range.len() > KEPT_DIGITS_MAX || !text[range.clone()].bytes().all(|byte| byte.is_ascii_digit()) {
            return false;
        }
        let before = &text[..range.start];
        let name = member_name_before(before);
        let rules = &self.tokenizer.rules;
        name.is_some_and(|name| {
            // In FHIR, an identifier has a `value` too, but in quotes.
            let is_fhir_fact = name == "code" || name.starts_with("value") && !before.ends_with(QUOTES);
            rules.keep_everywhere(name) || rules.is_fhir && is_fhir_fact
        })
    }

    /// Returns whether the value after `before` is in a JSON member that has a rule, and so is no amount by chance.
    fn is_ruled_member(&self, before: &str) -> bool {
        let has_rule = |name: &str| {
            self.tokenizer
                .rules
                .for_column(name)
                .is_some_and(|rule| !rule.keeps_values() && !rule.is_free_text())
        };
        member_name_before(before).is_some_and(|name| has_rule(name) || has_rule(name.trim_end_matches('s')))
    }

    /// Replaces the values that were sent in place of stand-ins.
    pub(crate) fn hide_echoes(&mut self, text: &str) -> Result<String, NoticeKind> {
        if self.tokenizer.echoes.is_empty() {
            return Ok(text.to_owned());
        }
        let findings = find_through_escapes(within_limit(text)?, |text| {
            self.tokenizer.echoes.find(text, &self.lookups.echoes)
        });
        self.replace_findings(text, findings)
    }

    /// Adds the dates that programs have written into a note. Beside their moved copies, they would reveal the shift.
    fn add_dates(&self, text: &str, findings: &mut Vec<Finding>, person: Option<&Person>, kind: Kind) {
        let mut known_starts = None;
        let version = self.tokenizer.keys.version();
        let dates = find_all_iso_dates(text).filter(|(range, is_joined)| {
            !is_joined || begins_with_last_day(&text[range.end..]) || version == KeyVersion::Two && kind == Kind::Text
        });
        let dates = dates.take(REPLACEMENTS_MAX + 1).filter_map(|(range, is_joined)| {
            let starts: &HashSet<usize> =
                known_starts.get_or_insert_with(|| findings.iter().map(|finding| finding.range.start).collect());
            let moved = person.and_then(|person| {
                Shift::Earlier
                    .apply_to_text(&text[range.clone()], None, person, version)
                    .ok()
            });
            let replacement = match moved {
                // The birthday has a token.
                _ if starts.contains(&range.start) => return None,
                // A label can be published, and then its moved date would reveal the shift too. An id with a moved
                // date could be another thing's.
                Some(date)
                    if kind == Kind::Text
                        && !is_joined
                        && !touches_word(text, &range)
                        && !(version == KeyVersion::Two && is_end_of_period(text, &range)) =>
                {
                    Replacement::StandIn(date.into())
                }
                _ => Replacement::StandIn(REMOVED.into()),
            };
            Some(Finding::new(range, replacement))
        });
        let mut dates: Vec<Finding> = dates.collect();
        if version == KeyVersion::Two && kind != Kind::Term {
            dates.extend(self.find_other_dates(text, findings, person, kind));
        }
        findings.extend(dates);
    }

    /// Returns the dates in other formats than ISO's that are not among the `findings`. Each is removed, or moved and written
    /// as an ISO date, which is the only form that the check for repeated notes recognizes.
    fn find_other_dates(&self, text: &str, findings: &[Finding], person: Option<&Person>, kind: Kind) -> Vec<Finding> {
        let mut dates = find_note_dates(text, &self.tokenizer.rules, REPLACEMENTS_MAX + 1);
        let starts: HashSet<usize> = dates.iter().map(|date| date.range.start).collect();
        // With a short year, the order of the numbers is unknown.
        let stamps = find_time_stamps(text).filter(|range| !starts.contains(&range.start));
        dates.extend(stamps.take(REPLACEMENTS_MAX + 1).map(NoteDate::uncertain));
        // The birthday has a token. A search that has reached the limit must still exceed it.
        if !dates.is_empty() && dates.len() <= REPLACEMENTS_MAX {
            let known: HashSet<_> = findings.iter().map(|finding| &finding.range).collect();
            dates.retain(|date| !known.contains(&date.range));
        }
        let replace = |date: NoteDate| {
            let day = date.day.filter(|_| kind == Kind::Text);
            let after = &text[date.range.end..];
            let time = &after[..day.map_or(0, |_| length_of_time_with_offset(after))];
            let moved = day.and_then(|day| {
                Shift::Earlier
                    .apply_to_text(&format!("{day}{time}"), None, person?, KeyVersion::Two)
                    .ok()
            });
            Finding::new(
                date.range.start..date.range.end + time.len(),
                Replacement::StandIn(moved.as_deref().unwrap_or(REMOVED).into()),
            )
        };
        dates.into_iter().map(replace).collect()
    }

    /// Adds the patterns, the echoes, and the finder's names, which are attributed to `person`.
    fn add_other_findings(&self, text: &str, mut findings: Vec<Finding>, person: Option<&Arc<Person>>) -> Vec<Finding> {
        let are_known = |digits: &str| self.tokenizer.known_values.is_number(digits);
        findings.extend(find_patterns(text, self.tokenizer.keys.version(), are_known));
        let echoes = self.tokenizer.echoes.find(text, &self.lookups.echoes);
        findings.extend(without_joined_names(text, echoes, &findings));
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
        if findings.len() > REPLACEMENTS_MAX {
            return Err(NoticeKind::TooLong);
        }
        if self.replacement_count + findings.len() > REPLACEMENTS_MAX {
            return Err(NoticeKind::TooManyReplacements);
        }
        self.replacement_count += findings.len();
        let findings = disjoint(text, findings);
        if findings.iter().any(|finding| self.may_be_coincidence(finding)) {
            return Err(NoticeKind::PossibleEcho);
        }
        let next_starts: Vec<usize> = findings.iter().skip(1).map(|next| next.range.start).collect();
        let next_starts = next_starts.into_iter().map(Some).chain([None]);
        let replacements = findings.into_iter().zip(next_starts).map(|(finding, next_start)| {
            let written = &text[finding.range.clone()];
            let value = if finding.is_escaped {
                unescape(written)
            } else {
                written.into()
            };
            let replacement = match finding.replacement {
                // With a stand-in that turns back, the model could search for an erased person.
                Replacement::Field(_, None)
                    if self.lookups.is_from_program && self.tokenizer.known_values.is_withheld(&value) =>
                {
                    Replacement::StandIn(self.tokenizer.keys.identifier(&format!("\0withheld {value}")).into())
                }
                Replacement::Field(AMBIGUOUS_ID, _) => self.ambiguous_id(&text[..finding.range.start], &value),
                replacement => replacement,
            };
            let stand_in = match replacement {
                // Other digits would pass for a real amount.
                Replacement::Field(Kind::Number | Kind::IntegerId | Kind::Person(PersonForm::Integer), _)
                    if self.tokenizer.keys.version() == KeyVersion::Two
                        && could_be_amount(text, finding.range.clone())
                        && !self.is_ruled_member(&text[..finding.range.start]) =>
                {
                    None
                }
                // An invoice can have the number of a person by chance.
                Replacement::Field(Kind::Number | Kind::Person(PersonForm::Integer), _)
                    if self.tokenizer.keys.version() == KeyVersion::Two
                        && is_number_of_thing(text, finding.range.clone())
                        && !self.is_ruled_member(&text[..finding.range.start]) =>
                {
                    None
                }
                Replacement::ShortEcho(stand_in) | Replacement::PossibleEcho(stand_in)
                    if self.tokenizer.keys.version() == KeyVersion::Two
                        && is_number(&stand_in)
                        && (written.len() < text.len() || self.fields.is_empty())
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
            // The suffix of a number, or what follows a Chinese or Japanese name without a space, must not become a part of its token.
            let has_suffix = text[finding.range.end..].starts_with(|sign: char| sign.is_ascii_alphanumeric())
                || next_start == Some(finding.range.end);
            let is_token = stand_in.starts_with("TKN-");
            stand_in.extend((has_suffix && is_token).then_some(' '));
            // The token alone would turn back, and not the space, the lost markup or the escapes.
            if is_token
                && (has_suffix || written.contains('<') || value != written)
                && self.tokenizer.serves_prompts
                && !self.fields.is_empty()
            {
                let following = &text[finding.range.end..next_start.unwrap_or(text.len())];
                let following = if following.is_empty() && next_start.is_some() {
                    "TKN-"
                } else {
                    following
                };
                self.tokenizer
                    .moved_dates
                    .remember_changed_passage(&stand_in, following);
            }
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

/// Returns the name of the JSON member whose value, or whose list of numbers, continues after `before`.
fn member_name_before(before: &str) -> Option<&str> {
    const LIST_BYTES_MAX: usize = 2_000;
    let before = &before[before.ceil_char_boundary(before.len().saturating_sub(LIST_BYTES_MAX))..];
    let list =
        before.trim_end_matches(|sign: char| sign.is_ascii_digit() || sign.is_whitespace() || ",.-\"'".contains(sign));
    let label = list.strip_suffix('[').or(before.strip_suffix(QUOTES)).unwrap_or(before);
    label
        .trim_end()
        .strip_suffix(':')?
        .strip_suffix(QUOTES)?
        .rsplit(QUOTES)
        .next()
}
