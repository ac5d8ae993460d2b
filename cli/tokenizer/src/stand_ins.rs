//! The second pass over a record: replaces each value with its stand-in.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use percent_encoding::utf8_percent_encode;

use crate::birthdays::may_be_eastern_midnight;
use crate::dates::{Shift, day_of, has_day_and_month_of, is_swapped_date};
use crate::document::{Field, MemberName, MentionedPatients, Part};
use crate::envelopes::{
    is_cursor, is_type_of_other_range, signals_error, with_fitting_wrapper, withheld_answer, withheld_error,
};
use crate::fhir::{Definition, Reference, VERSION_ELEMENTS, may_have_id_in_url, rewrite_query};
use crate::field_names::is_foreign_key;
use crate::field_words::field_words;
use crate::free_text::KEPT_DIGITS_MAX;
use crate::incomplete_members::have_id;
use crate::json::{Scalar, Value, is_number};
use crate::keys::{KeyVersion, Person, PersonToken, TagKey, find_tokens, is_name_token};
use crate::name_owners::{has_other_owner, is_role_at_work};
use crate::notices::NoticeKind;
use crate::numbers::{digits_of, without_country_code};
use crate::person_fields::is_second_id;
use crate::person_ids::is_plain_id;
use crate::positions::is_page_list;
use crate::restore::RESERVED;
use crate::rules::{Kind, PersonForm};
use crate::tokenizer::{JsonType, Lookups, StandIn, StandInKind, Tokenizer};
use crate::value_classes::name_checksum;

/// The most digits that a version can have without being a time.
pub(crate) const COUNTER_DIGITS_MAX: usize = 7;
/// The most people that one record can be about.
const OWNERS_MAX: usize = 16;
/// The number of fields before and after a date among which those of its record are looked for.
pub(crate) const NEIGHBOURS: usize = 100;

/// The error for a record whose person's key is not available. The nearest enclosing array or map loses its item.
pub(crate) struct MissingKey;

/// Computes the stand-ins for one document.
pub(crate) struct StandInWriter<'a> {
    pub(crate) tokenizer: &'a mut Tokenizer,
    pub(crate) lookups: &'a Lookups,
    pub(crate) stand_ins: &'a mut Vec<StandIn>,
    pub(crate) fields: &'a [Field],
    pub(crate) people: &'a [Option<Arc<Person>>],
    /// The tokens and the ids of the same people.
    pub(crate) ids: &'a [(PersonToken, String)],
    pub(crate) mentioned_patients: Option<&'a MentionedPatients>,
    /// Whether the key of any of these people is missing.
    pub(crate) lacks_key: bool,
    /// The lengths of the lists that lose a record, each with the positions of those records.
    pub(crate) shortened_lists: BTreeMap<usize, BTreeSet<usize>>,
    /// The ids of those records.
    pub(crate) lost_ids: BTreeSet<&'a str>,
    /// The people of the innermost record that encloses the current part.
    pub(crate) owners: Vec<PersonToken>,
    /// The number of values that were replaced inside texts.
    pub(crate) replacement_count: usize,
    /// The prepared key of the person who had the latest name or address.
    pub(crate) alias_key: Option<(PersonToken, TagKey)>,
}

impl<'a> StandInWriter<'a> {
    /// Returns the output for `part`, or `None` if nothing of it remains.
    pub(crate) fn render(&mut self, part: &Part) -> Result<Option<Value>, MissingKey> {
        Ok(match part {
            Part::Removed => None,
            Part::Empty(value) => Some(value.clone()),
            Part::Field(position) => self.render_field(*position),
            Part::Record(people, record) => {
                let token_of = |person: &usize| Some(self.people.get(*person)?.as_ref()?.token());
                let owners: Vec<PersonToken> = people.iter().map(token_of).collect::<Option<_>>().ok_or(MissingKey)?;
                // The envelope of a page needs everybody's key, but its own values are nobody's.
                let owners = if owners.len() > OWNERS_MAX { Vec::new() } else { owners };
                let outer_owners = std::mem::replace(&mut self.owners, owners);
                let value = self.render(record);
                self.owners = outer_owners;
                value?
            }
            Part::LeftOut => return Err(MissingKey),
            Part::Doubtful(part) => self.render_item(part).unwrap_or_default(),
            Part::Required(part, _) => self.render(part)?,
            Part::Row(cells) => {
                let cells = cells.iter().map(|cell| Ok(self.render(cell)?.unwrap_or(Value::Null)));
                Some(Value::Array(cells.collect::<Result<_, _>>()?))
            }
            Part::Array {
                items,
                is_fhir,
                has_answers: true,
            } => {
                let render = |item| match self.render_item(item) {
                    Ok(answer) => answer.unwrap_or_else(|| Value::Object(Vec::new())),
                    Err(MissingKey) => withheld_answer(*is_fhir),
                };
                (!items.is_empty()).then(|| Value::Array(items.iter().map(render).collect()))
            }
            Part::Array { items, is_fhir, .. } => {
                let mut values = Vec::with_capacity(items.len());
                let (mut has_value, mut has_lost_record) = (false, false);
                let lacks_person = self.lacks_key && self.lack_their_person(items);
                let is_lost = |item: &Part| item.is_withheld(self.people) || self.has_lost_owner(item);
                let is_shortened = !self.shortened_lists.is_empty() && items.iter().any(is_lost);
                for item in items {
                    let value = match self.is_unpaired_list(item) {
                        true => Ok(self.render_unpaired_list(item, None)),
                        false if self.is_incomplete_row(item) || lacks_person && self.is_unowned_object(item) => {
                            Err(MissingKey)
                        }
                        false if is_shortened => self.render_with_own_lists(item),
                        false => self.render_item(item),
                    };
                    match value {
                        Ok(Some(value)) => {
                            has_value = true;
                            values.push(value);
                        }
                        // The items may pair with those of another array.
                        Ok(None) => values.extend((!is_fhir).then_some(Value::Null)),
                        Err(MissingKey) if self.tokenizer.keeps_positions() && !is_fhir => {
                            has_value = true;
                            values.push(Value::Object(Vec::new()));
                        }
                        Err(MissingKey) => has_lost_record = true,
                    }
                }
                values.retain(|_| has_value);
                // A page whose records were all left out keeps its list, but FHIR forbids empty arrays.
                (has_lost_record && !is_fhir || !values.is_empty()).then_some(Value::Array(values))
            }
            Part::Object(members) if self.tokenizer.keys.version() == KeyVersion::Two => {
                self.render_object(members)?.map(with_fitting_wrapper)
            }
            Part::Object(members) => self.render_object(members)?,
        })
    }

    fn render_object(&mut self, members: &[(MemberName, Part)]) -> Result<Option<Value>, MissingKey> {
        if self.have_lost_owner(members) {
            return Err(MissingKey);
        }
        let (mut rendered, mut personal_keys) = (Vec::with_capacity(members.len()), HashSet::new());
        let is_record = |part: &Part| matches!(part, Part::Record(..) | Part::LeftOut);
        let is_map_of_records = members.len() > 1
            && members.iter().all(|(_, part)| is_record(part))
            && !self.is_mixed(members.iter().map(|(_, part)| part));
        // A row of a join whose records are all left out is no empty map.
        let is_withheld =
            |(name, part): &(MemberName, Part)| name.printable().is_some() && part.is_withheld(self.people);
        let is_map_of_records =
            is_map_of_records && !members.iter().all(is_withheld) && !self.have_only_staff_left(members);
        // In `{"Patient Info": {…}, "diagnosis": "B20"}`, the diagnosis is that person's.
        let is_known = |(name, _): &(MemberName, Part)| matches!(name, MemberName::Known(_));
        let has_one_owner = members.iter().filter(|(_, part)| is_record(part)).count() == 1
            && (members.iter().any(is_known)
                || self.lacks_key && members.iter().any(|(_, part)| self.is_unowned_object(part)));
        let is_map_by_id = !members.iter().any(is_known);
        let has_id = self.tokenizer.serves_prompts && have_id(members);
        let has_other_records = self.keep_some_records(members);
        for (name, part) in members {
            let is_entry = match name {
                MemberName::Personal(name) => {
                    !has_one_owner || name.contains(|sign: char| sign.is_numeric() || sign == '@')
                }
                name => matches!(name, MemberName::Field(_)),
            };
            let is_unpaired =
                self.is_unpaired_list(part.without_doubt()) && !name.printable().is_some_and(is_page_list);
            let value = match is_map_of_records || is_entry {
                _ if is_map_by_id && self.is_id_of_lost_record(name) && self.is_plain_item(part) => {
                    self.tokenizer.notices.add_removed("(unnamed)");
                    None
                }
                _ if has_other_records && self.has_lost_owner(part) => {
                    self.tokenizer.notices.add_removed("(records)");
                    None
                }
                _ if is_unpaired => self.render_unpaired_list(part.without_doubt(), name.printable()),
                true => self.render_item(part).unwrap_or_default(),
                false => self.render(part)?,
            };
            if let Some(name) = name.printable().filter(|_| self.tokenizer.serves_prompts) {
                self.tokenizer
                    .incomplete_members
                    .remember(name, part, value.as_ref(), has_id);
            }
            if matches!(part, Part::Doubtful(inner) if inner.is_withheld(self.people)) {
                self.note_removal(NoticeKind::DoubtfulMember, name.printable().unwrap_or("(unnamed)"));
            }
            rendered.extend(match (name, value, part) {
                (MemberName::Plain(name), Some(value), _) if self.has_full_name_of_owner(name) => {
                    self.tokenizer.notices.add(NoticeKind::ValueAsName, "(unnamed)");
                    Some((self.identifier(name, StandInKind::Token), value))
                }
                (MemberName::Plain(name), Some(value), _) => {
                    let name = self.hide_echoes(name);
                    name.map_err(|kind| self.note_removal(kind, "(unnamed)"))
                        .ok()
                        .map(|name| (name, value))
                }
                (MemberName::Personal(name), Some(value), _) => {
                    self.tokenizer.notices.add(NoticeKind::ValueAsName, "(unnamed)");
                    let mut key = self.identifier(name, StandInKind::Token);
                    // Two spellings of an email address have the same token, and a parser would lose one member.
                    if !personal_keys.insert(key.clone()) {
                        self.stand_ins.pop_if(|last| last.shown == key);
                        let other = self.tokenizer.keys.identifier(&format!("\0key {:?}", name.as_bytes()));
                        key = self.give_out(other, name, StandInKind::Token);
                    }
                    Some((key, value))
                }
                (MemberName::Field(position), Some(value), _) => self.render_key(*position).map(|name| (name, value)),
                (MemberName::Known(name), Some(value), _) => Some((name.clone(), value)),
                (MemberName::Known(name), None, Part::Required(_, mask)) => {
                    self.tokenizer.moved_dates.remember_mask(mask.word(name));
                    Some(mask.member(name))
                }
                // Without it, a failure would pass for an empty result.
                (MemberName::Known(name) | MemberName::Plain(name), None, part)
                    if signals_error(name)
                        && self.owners.is_empty()
                        && self.tokenizer.serves_prompts
                        && self.tokenizer.keys.version() == KeyVersion::Two =>
                {
                    Some((name.clone(), withheld_error(part)))
                }
                (_, None, _) => None,
            });
        }
        self.remember_notes(members, &rendered);
        Ok((!rendered.is_empty()).then_some(Value::Object(rendered)))
    }

    /// Returns the stand-in for the field at `position`, as the key of its record in a map.
    fn render_key(&mut self, position: usize) -> Option<String> {
        let count_before = self.stand_ins.len();
        let key = self.stand_in(self.fields.get(position)?).ok();
        // If the record has given out the same stand-in, that one has its owners.
        let mut recent = self.stand_ins.iter().take(count_before).rev().take(2 * NEIGHBOURS);
        if recent.any(|other| Some(other.shown.as_str()) == key.as_ref().map(Scalar::as_str)) {
            self.stand_ins.truncate(count_before);
        }
        key.map(|key| key.as_str().to_owned())
    }

    /// Renders an item of an array or a map. If that is left out, its stand-ins are not given out either.
    pub(crate) fn render_item(&mut self, item: &Part) -> Result<Option<Value>, MissingKey> {
        let count_before = self.stand_ins.len();
        self.render(item)
            .inspect_err(|MissingKey| self.stand_ins.truncate(count_before))
    }

    fn render_field(&mut self, position: usize) -> Option<Value> {
        let field = self.fields.get(position)?;
        // The `display` of a FHIR reference can be another person's than the record.
        let lacks_own_key = || {
            field
                .person
                .is_some_and(|person| self.people.get(person).is_none_or(Option::is_none))
        };
        if self.lacks_key && (field.needs_everyone || lacks_own_key()) {
            self.tokenizer.notices.add_removed(&field.rule.field);
            return None;
        }
        let count_before = self.stand_ins.len();
        let result = match self.period_of_ending(position) {
            Some(period) => period,
            None if self.has_host_of_neighbour(position) => Ok(Scalar::Text(
                self.identifier(field.value.canonical(), StandInKind::Token),
            )),
            None => self.stand_in(field).map(|shown| self.not_after_ending(position, shown)),
        };
        // Many records refer to the same doctor or ward.
        if matches!(field.kind, Kind::OtherPerson | Kind::Reference | Kind::Canonical) {
            let stand_ins = self.stand_ins.iter_mut().skip(count_before);
            let references = stand_ins.filter(|stand_in| !matches!(stand_in.kind, StandInKind::Personal(_)));
            references.for_each(|stand_in| (stand_in.owners, stand_in.record_owner) = (Vec::new(), None));
        }
        // FHIR has only one date format, so its rules cannot have the wrong one.
        if matches!(
            field.kind,
            Kind::Date(_) | Kind::Number | Kind::Person(PersonForm::Number)
        ) && !field.is_fhir
        {
            let all_counts = &mut self.tokenizer.form_counts;
            if !all_counts.contains_key(&field.rule.field) {
                all_counts.insert(field.rule.field.clone(), Default::default());
            }
            let (value, format) = (field.value.canonical(), field.rule.date_format.as_deref());
            let is_swapped = || is_swapped_date(value, format.unwrap_or("DD.MM.YYYY"));
            match all_counts.get_mut(&field.rule.field) {
                Some(counts) if matches!(result, Err(NoticeKind::WrongForm)) => {
                    counts.wrong += 1;
                    counts.numbers += usize::from(is_number(value));
                    counts.swapped += usize::from(is_swapped());
                }
                Some(counts) => {
                    counts.fitting += 1;
                    counts.years += usize::from(matches!(field.kind, Kind::Date(_)) && value.len() == "2026".len());
                    let is_moved = result.as_ref().is_ok_and(|stand_in| stand_in.as_str() != value);
                    if !counts.is_confirmed
                        && matches!(field.kind, Kind::Date(_))
                        && is_moved
                        && has_day_and_month_of(value, format)
                    {
                        counts.has_ambiguous |= is_swapped();
                        counts.is_confirmed = !is_swapped();
                    }
                }
                None => {}
            }
        }
        let stand_in = result.map_err(|kind| self.note_removal(kind, &field.rule.field)).ok()?;
        if self.tokenizer.serves_prompts
            && matches!(field.kind, Kind::Keep | Kind::Term | Kind::Label)
            && !field.has_local_code
        {
            self.remember_shown_text(stand_in.as_str());
        }
        if self.tokenizer.serves_prompts
            && matches!(field.kind, Kind::Date(_))
            && stand_in.as_str() != field.value.as_str()
            && let Some((person, _)) = field.person.and_then(|person| self.ids.get(person))
        {
            self.tokenizer
                .shown_dates
                .remember(stand_in.as_str(), field.rule.date_format.as_deref(), *person);
        }
        if self.tokenizer.serves_prompts && !field.is_fhir {
            self.prepare_for_requests(field, &stand_in, count_before);
        }
        Some(Value::Scalar(stand_in))
    }

    /// Notes what matters if a request has `stand_in`. It was given out at `position`, if it can be turned back.
    fn prepare_for_requests(&mut self, field: &Field, stand_in: &Scalar, position: usize) {
        let json_type = match &field.value {
            _ if !matches!(
                field.rule.kind,
                Kind::Person(PersonForm::Token) | Kind::OtherPerson | Kind::Id
            ) =>
            {
                None
            }
            Scalar::Literal(_) => Some(JsonType::Number),
            Scalar::Text(_) if field.is_object_id => Some(JsonType::ObjectId),
            Scalar::Text(_) => Some(JsonType::String),
        };
        match (json_type, self.stand_ins.get_mut(position)) {
            (Some(JsonType::Number), _) if self.tokenizer.keys.version() == KeyVersion::One => {
                self.tokenizer.notices.add(NoticeKind::NumberAsText, &field.rule.field);
            }
            (Some(json_type), Some(given)) => given.json_type = Some((json_type, name_checksum(&field.rule.field))),
            _ => {}
        }
        // The string `12.0` has the token of 12, but an API would not find it under that.
        if let (Kind::Id | Kind::IntegerId, Scalar::Text(text), Some(given)) =
            (field.kind, &field.value, self.stand_ins.get_mut(position))
        {
            text.trim().clone_into(&mut given.value);
        }
        // Many records have the same doctor's address, in any case, and the same doctor or ward.
        let is_shared_id = || {
            let words = field_words(&field.rule.field);
            is_foreign_key(&field.rule.field)
                && (is_role_at_work(&field.rule.field) || words.iter().any(|word| is_type_of_other_range(word)))
        };
        if let Some(given) = self.stand_ins.get_mut(position)
            && (given.value.contains('@') && has_other_owner(&field.rule.field)
                || matches!(field.kind, Kind::Id | Kind::IntegerId) && is_shared_id())
        {
            given.record_owner = None;
        }
        if field.kind == Kind::Id && field.person.is_none() && is_cursor(&field.rule.field) {
            // A cursor that counts records is the same in every list.
            let cursors = &mut self.tokenizer.cursors;
            let request = self.lookups.request.clone().filter(|request| {
                cursors.get(stand_in.as_str()).is_none_or(|earlier| {
                    earlier.as_ref().is_some_and(|earlier| {
                        (&earlier.subject, &earlier.named_people) == (&request.subject, &request.named_people)
                    })
                })
            });
            cursors.insert(stand_in.as_str().to_owned(), request, 1);
        }
        // Only this tells such an id from the word in `/patients/discharged/visits`, or from another spelling.
        if self.tokenizer.serves_prompts && matches!(field.kind, Kind::Person(_)) {
            let id = field.value.canonical();
            if id.contains('@') || id.find('-').is_some_and(|position| position <= 3) || !is_plain_id(id) {
                self.tokenizer.unusual_ids.insert(id.to_owned(), (), 1);
            }
        }
        if matches!(field.kind, Kind::Id | Kind::IntegerId | Kind::Number)
            && field.is_in_own_record
            && is_second_id(&field.rule.field)
            && let Some((_, id)) = field.person.and_then(|person| self.ids.get(person))
        {
            let second_ids = &mut self.tokenizer.second_ids;
            let is_unique = second_ids
                .get(stand_in.as_str())
                .is_none_or(|earlier| earlier.as_ref() == Some(id));
            second_ids.insert(stand_in.as_str().to_owned(), is_unique.then(|| id.clone()), 1);
        }
    }

    fn note_removal(&mut self, reason: NoticeKind, field: &str) {
        self.tokenizer.notices.add(reason, field);
        self.tokenizer.notices.add_removed(field);
    }

    pub(crate) fn stand_in(&mut self, field: &Field) -> Result<Scalar, NoticeKind> {
        let person = field.person.and_then(|person| self.people.get(person)?.as_ref());
        let (original, value) = (field.value.as_str(), field.value.canonical());
        let version = self.tokenizer.keys.version();
        // A long code can look like a card number when it comes back in a prompt.
        if field.kind == Kind::Keep && self.tokenizer.serves_prompts && value.len() > 12 && value.parse::<u64>().is_ok()
        {
            self.tokenizer.shown_numbers.insert(value.to_owned(), (), 1);
        }
        let text = match field.kind {
            Kind::Keep if field.is_fhir && self.is_known_number(field, person) => {
                return Err(NoticeKind::KnownNumber);
            }
            Kind::Keep | Kind::Canonical if field.is_fhir && self.has_id_in_url(field, person) => {
                return Err(NoticeKind::KnownNumber);
            }
            Kind::Keep if person.is_some_and(|person| self.may_be_forgotten_number(field, person)) => {
                return Err(NoticeKind::Forgotten);
            }
            // A parameter can have the name of a file.
            Kind::Keep if field.is_fhir && field.rule.field == "contentType" && value.contains(';') => {
                let is_harmless = |part: &&str| {
                    let name = part.split('=').next().unwrap_or_default().trim().to_ascii_lowercase();
                    [
                        "channels",
                        "charset",
                        "codecs",
                        "fhirversion",
                        "rate",
                        "transfer-syntax",
                        "version",
                    ]
                    .contains(&&*name)
                };
                let mut parts = value.split(';');
                parts
                    .next()
                    .into_iter()
                    .chain(parts.filter(is_harmless))
                    .collect::<Vec<_>>()
                    .join(";")
            }
            Kind::Keep if field.is_fhir && VERSION_ELEMENTS.contains(&&*field.rule.field) => self.version(value),
            // An error has a message where a record has the value.
            Kind::Keep if self.tokenizer.serves_prompts && field.is_message(self.lookups.is_error, version) => {
                self.error_text(original, person).map_err(|error| match error {
                    crate::Error::PossibleEcho => NoticeKind::PossibleEcho,
                    crate::Error::ForgottenPeople => NoticeKind::Forgotten,
                    _ => NoticeKind::TooLong,
                })?
            }
            Kind::Keep | Kind::Person(PersonForm::Keep) if self.tokenizer.echoes.is_empty() => {
                return Ok(field.value.clone());
            }
            Kind::Keep | Kind::Person(PersonForm::Keep) => match self.hide_echoes(original)? {
                text if text == original => return Ok(field.value.clone()),
                // Other digits would pass for a real amount.
                text if value.len() <= KEPT_DIGITS_MAX && is_number(value) && is_number(&text) => {
                    return Err(NoticeKind::PossibleEcho);
                }
                // The patient's town may be a part of somebody else's hospital.
                text if field.kind == Kind::Keep && self.has_name_of_other(&text) => {
                    return Err(NoticeKind::PossibleEcho);
                }
                text => text,
            },
            Kind::Date(shift) => {
                let person = person.ok_or(NoticeKind::NoPerson)?;
                if shift == Shift::Birthday && may_be_eastern_midnight(value, field.rule.date_format.as_deref()) {
                    self.tokenizer
                        .notices
                        .add(NoticeKind::EasternMidnight, &field.rule.field);
                }
                if shift == Shift::Earlier
                    && version == KeyVersion::Two
                    && matches!(value.len(), 4 | 7)
                    && value.starts_with(char::is_numeric)
                    && field.rule.date_format.is_none()
                {
                    self.tokenizer.notices.add(NoticeKind::PartialDate, &field.rule.field);
                }
                let moved = shift.apply_to_text(value, field.rule.date_format.as_deref(), person, version)?;
                if shift == Shift::Earlier
                    && moved != value
                    && let Some(day) = day_of(value, field.rule.date_format.as_deref())
                {
                    self.tokenizer.common_days.add(&field.rule.field, day, person.token());
                }
                moved
            }
            // These had no person in earlier releases, and keep their tokens.
            Kind::Name | Kind::Alias if field.has_inferred_person && version == KeyVersion::One => {
                self.alias(value, None)
            }
            Kind::Id if field.is_public && field.rule.field == "id" => self.identifier(value, StandInKind::PublicId),
            Kind::Id if field.is_fhir => self.fhir_identifier(value),
            // An attachment leads to a resource of the same bundle, or to a contained one.
            Kind::Link
                if field.is_fhir
                    && version == KeyVersion::Two
                    && ["urn:uuid:", "Binary/", "#"]
                        .iter()
                        .any(|start| value.starts_with(start)) =>
            {
                self.reference(field, person).ok_or(NoticeKind::WrongForm)?
            }
            Kind::Link if person.is_some_and(|person| self.has_personal_host(value, person)) => {
                self.identifier(value, StandInKind::Token)
            }
            Kind::Link => self.link(value, field.is_page_link && field.person.is_none()),
            Kind::Canonical if value.contains(':') => {
                match value.split_once('?').filter(|(_, query)| !query.starts_with("fhir_")) {
                    // SNOMED CT defines its value sets in the query, but any other may be about the patient.
                    Some((address, query)) if !field.is_public => {
                        format!(
                            "{}?{}",
                            self.hide_echoes(address)?,
                            self.identifier(query, StandInKind::Token)
                        )
                    }
                    _ => self.hide_echoes(value)?,
                }
            }
            Kind::Reference | Kind::Canonical => self.reference(field, person).ok_or(NoticeKind::WrongForm)?,
            // Many servers accept the type before the query.
            Kind::Query
                if let Some((name, query)) = value.split_once('?')
                    && Definition::of_resource(name).is_some() =>
            {
                format!("{name}?{}", self.query("", query, person).ok_or(NoticeKind::WrongForm)?)
            }
            Kind::Query => self.query("", value, person).ok_or(NoticeKind::WrongForm)?,
            Kind::Uuid => self.tokenizer.keys.uuid(value.trim_start_matches("urn:uuid:")),
            Kind::Oid => self.tokenizer.keys.oid(value.trim_start_matches("urn:oid:")),
            Kind::Text | Kind::Label | Kind::Term => match self.free_text(field, person)? {
                text if text == original => return Ok(field.value.clone()),
                text => return Ok(Scalar::Text(text)),
            },
            kind @ Kind::Person(_) => match self.tokenizer.keys.linked_id(value) {
                // A client may follow it.
                Some(_) if !self.lookups.api_path.is_empty() && !value.starts_with("Patient/") => {
                    self.link(value, false)
                }
                id => self
                    .token_or_number(kind, id.unwrap_or(value), person)
                    .ok_or(NoticeKind::WrongForm)?,
            },
            kind => self.token_or_number(kind, value, person).ok_or(NoticeKind::WrongForm)?,
        };
        Ok(field.value.with_same_type(text))
    }

    /// Returns whether `text` has the token for a name or an address outside the current record.
    fn has_name_of_other(&self, text: &str) -> bool {
        let tokens = find_tokens(text).map(|range| &text[range]);
        let mut people = tokens.filter(|token| is_name_token(token)).flat_map(str::parse);
        !self.owners.is_empty() && people.any(|person| !self.owners.contains(&person))
    }

    /// Returns the stand-in for a name, an id or a number, unless the value does not fit `kind`.
    pub(crate) fn token_or_number(&mut self, kind: Kind, value: &str, person: Option<&Arc<Person>>) -> Option<String> {
        let is_integer = || value.bytes().all(|byte| byte.is_ascii_digit());
        Some(match kind {
            Kind::Number | Kind::Person(PersonForm::Number) => {
                let number = self.tokenizer.keys.number(value)?;
                self.give_out_number(number, value, StandInKind::Number)
            }
            Kind::OtherPerson if self.tokenizer.rules.have_kind(Kind::Person(PersonForm::Integer)) => {
                return self.token_or_number(Kind::Person(PersonForm::Integer), value, person);
            }
            Kind::Person(PersonForm::Integer) if is_integer() => {
                let token = self.tokenizer.keys.person_token(value);
                let person = person.filter(|person| person.token() == token).cloned();
                self.give_out_number(
                    token.integer(),
                    value,
                    person.map_or(StandInKind::Token, StandInKind::Personal),
                )
            }
            Kind::IntegerId if is_integer() => {
                self.give_out_number(self.tokenizer.keys.integer(value), value, StandInKind::Token)
            }
            Kind::Person(_) | Kind::OtherPerson => self.person_token(value, person),
            Kind::Name | Kind::Alias => self.alias(value, person),
            Kind::Id | Kind::IntegerId => self.identifier(value, StandInKind::Token),
            _ => return None,
        })
    }

    fn give_out_number(&mut self, shown: String, value: &str, kind: StandInKind) -> String {
        if self.tokenizer.serves_prompts {
            let digits = digits_of(&shown);
            // Without its country code, it must not be encrypted a second time.
            for national in without_country_code(&digits).filter(|_| shown.starts_with('+')) {
                self.tokenizer.shown_numbers.insert(national.to_owned(), (), 0);
            }
            self.tokenizer.shown_numbers.insert(digits, (), 1);
        }
        self.give_out(shown, value, kind)
    }

    pub(crate) fn give_out(&mut self, shown: String, value: &str, kind: StandInKind) -> String {
        // Outside a run, only the stored values of people are ever turned back.
        let is_stored = self.tokenizer.keys.stores_people() && matches!(kind, StandInKind::Personal(_));
        if !self.tokenizer.serves_prompts && !is_stored {
            return shown;
        }
        self.stand_ins.push(StandIn {
            shown: shown.clone(),
            value: value.to_owned(),
            owners: match &kind {
                _ if !self.tokenizer.tracks_owners() => Vec::new(),
                StandInKind::Personal(person) if self.owners.is_empty() => vec![person.token()],
                _ => self.owners.clone(),
            },
            kind,
            record_owner: self.owners.first().copied(),
            json_type: None,
        });
        shown
    }

    fn person_token(&mut self, id: &str, record_person: Option<&Arc<Person>>) -> String {
        // Most documents are one person's record, whose token the first pass has computed.
        let own_token = self.ids.first().filter(|(_, own_id)| own_id == id);
        let token = own_token.map_or_else(|| self.tokenizer.keys.person_token(id), |(token, _)| *token);
        let person = record_person.filter(|person| person.token() == token).cloned();
        self.give_out(
            token.to_string(),
            id,
            person.map_or(StandInKind::Token, StandInKind::Personal),
        )
    }

    fn alias(&mut self, value: &str, person: Option<&Arc<Person>>) -> String {
        match person {
            Some(person) => {
                let token = person.alias_with(&mut self.alias_key, value);
                self.give_out(token, value, StandInKind::Personal(Arc::clone(person)))
            }
            // Room 305 is not patient 305.
            None if self.tokenizer.keys.version() == KeyVersion::Two
                && value.contains(char::is_numeric)
                && !value.contains(' ') =>
            {
                self.identifier(value, StandInKind::Token)
            }
            None => self.person_token(value, None),
        }
    }

    pub(crate) fn identifier(&mut self, value: &str, kind: StandInKind) -> String {
        self.give_out(self.tokenizer.keys.identifier(value), value, kind)
    }

    /// Returns the stand-in for an identifier in FHIR. One of the system `urn:ietf:rfc:3986` must stay a URI.
    fn fhir_identifier(&mut self, value: &str) -> String {
        let keys = &self.tokenizer.keys;
        let shown = match value.strip_prefix("urn:oid:") {
            _ if keys.version() == KeyVersion::One || !value.starts_with("urn:") => keys.identifier(value),
            Some(oid) => keys.oid(oid),
            None => keys.uuid(value.trim_start_matches("urn:uuid:")),
        };
        self.give_out(shown, value, StandInKind::Token)
    }

    fn reference(&mut self, field: &Field, person: Option<&Arc<Person>>) -> Option<String> {
        let text = field.value.as_str();
        if let Some(reference) = Reference::parse(text) {
            // A personal health record has a server for each person.
            if may_have_id_in_url(reference.prefix)
                && person.is_some_and(|person| self.has_known_value(reference.prefix, person.token()))
            {
                return None;
            }
            let token = match (reference.prefix, &field.referenced_patient) {
                ("urn:uuid:", _) => return Some(self.tokenizer.keys.uuid(reference.id)),
                ("urn:oid:", _) => return Some(self.tokenizer.keys.oid(reference.id)),
                (_, Some(id)) => self.patient_id(id, person)?,
                (_, None) if reference.leads_to_public_type() => self.identifier(reference.id, StandInKind::PublicId),
                (_, None) => self.identifier(reference.id, StandInKind::Token),
            };
            let version = reference
                .version
                .strip_prefix("/_history/")
                .map(|version| format!("/_history/{}", self.version(version)));
            return Some(self.hide_echoes(reference.prefix).ok()? + &token + &version.unwrap_or_default());
        }
        let (resource_type, query) = text.split_once('?').unwrap_or((text, ""));
        let is_type = !resource_type.is_empty() && resource_type.bytes().all(|byte| byte.is_ascii_alphabetic());
        match query {
            // SMART Health Cards number the entries of a bundle.
            _ if text
                .strip_prefix("resource:")
                .is_some_and(|number| number.parse::<u8>().is_ok()) =>
            {
                Some(text.to_owned())
            }
            _ if text == "#" => Some(text.to_owned()),
            _ if field.is_fhir && resource_type.contains("://") => Some(self.link(text, false)),
            _ if !is_type => None,
            // A type alone occurs only in a request's URL. Elsewhere, the word could be a name.
            "" => (field.rule.field.rsplit('.').next() == Some("url")).then(|| resource_type.to_owned()),
            query => {
                let shown = self.query(resource_type, query, person).filter(|_| field.is_fhir);
                let shown = shown.unwrap_or_else(|| self.identifier(query, StandInKind::Token));
                Some(format!("{resource_type}?{shown}"))
            }
        }
    }

    /// Returns the stand-in for a version or an entity tag. Only a counter stays, because others encode a time or a hash.
    pub(crate) fn version(&mut self, tag: &str) -> String {
        let version = tag.trim_start_matches("W/").trim_matches('"');
        match version == "*" || version.len() <= COUNTER_DIGITS_MAX && version.bytes().all(|byte| byte.is_ascii_digit())
        {
            true => tag.to_owned(),
            false => tag.replace(version, &self.identifier(version, StandInKind::Token)),
        }
    }

    /// Returns what the id of a FHIR patient becomes in that patient's own resource.
    fn patient_id(&mut self, id: &str, person: Option<&Arc<Person>>) -> Option<String> {
        match self.tokenizer.rules.for_column("Patient.id").map(|rule| rule.kind) {
            Some(Kind::Person(PersonForm::Keep)) => self.hide_echoes(id).ok(),
            Some(kind @ Kind::Person(_)) => self.token_or_number(kind, id, person),
            _ => Some(self.person_token(id, person)),
        }
    }

    /// Does the same for a conditional reference. The sets of earlier releases keep the token that it has had.
    fn patient_in_query(&mut self, id: &str) -> String {
        let shown = (self.tokenizer.keys.version() == KeyVersion::Two).then(|| self.patient_id(id, None));
        let shown = shown.flatten().unwrap_or_else(|| self.person_token(id, None));
        utf8_percent_encode(&shown, RESERVED).to_string()
    }

    /// Returns whether `text` has no known value, no pattern, and no word of the name of its record's `person`.
    fn is_harmless_label(&mut self, text: &str, person: Option<&Arc<Person>>) -> bool {
        self.error_text(text, person).is_ok_and(|shown| shown == text)
    }

    /// Replaces the values in the query of a conditional reference to a resource of this type.
    fn query(&mut self, resource_type: &str, query: &str, person: Option<&Arc<Person>>) -> Option<String> {
        let is_new_set = self.tokenizer.keys.version() == KeyVersion::Two;
        let is_public = Definition::of_resource(resource_type).is_some_and(|definition| definition.is_public);
        rewrite_query(query, is_new_set, |name, value| match value.strip_prefix("Patient/") {
            // A hospital keeps its name, and a doctor's has a token that is nobody's.
            None if is_new_set && is_public && name == "name" && self.is_harmless_label(value, person) => {
                utf8_percent_encode(value, RESERVED).to_string()
            }
            None if is_new_set && resource_type == "Practitioner" && ["name", "family", "given"].contains(&name) => {
                self.alias(value, None)
            }
            Some(id) => format!("Patient/{}", self.patient_in_query(id)),
            None if name == "patient" || (resource_type, name) == ("Patient", "_id") => self.patient_in_query(value),
            None => match value.split_once('/') {
                Some((type_name, id)) if Definition::of_resource(type_name).is_some() => {
                    format!("{type_name}/{}", self.identifier(id, StandInKind::Token))
                }
                _ => self.fhir_identifier(value),
            },
        })
    }
}
