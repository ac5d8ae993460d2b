//! The checks that a request to an API or a tool must pass, so that it neither stores a false value nor gives away a real one.

use std::collections::BTreeSet;

use serde::Deserialize;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::json::Members;
use symbolon_cli_common::output::printable;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{KeyVersion, RestoredValue, Rules, Tokenizer, ids_in_cell, is_integer_stand_in};

use crate::named_people::PEOPLE_MAX;
use crate::prompts::PROMPT_PATHS;
use crate::session::refused;
use crate::stale_integers::IntegerSearch;
use crate::written_dates::only_finds_records;
use crate::written_notes::NoteRisk;
use crate::{Origin, Session, SharedStandIns};

/// What a program can do about a false date. Without it, a PUT would delete the real one.
const PARTIAL_WRITE_ADVICE: &str =
    "select the record by its id and change only the other fields, with PATCH and never with a PUT of the whole record";

impl Session {
    /// Notes a field of `json` that must not be stored, if the request can write.
    pub(crate) fn check_fields(&self, origin: &mut Origin, json: &str) -> Result<(), symbolon_tokenizer::Error> {
        let (path, document) = (origin.written_path.clone(), Value::parse(json)?);
        self.search_integers(origin, |search| search.add_json(json, &document));
        if let Some(mut checker) = origin.field_checker(&self.tokenizer.lock()) {
            checker.check_json(&path, document);
        }
        Ok(())
    }

    /// Does the same for a `form`, which `is_query` if it is in the address, and for the path.
    pub(crate) fn check_parameters(&self, origin: &mut Origin, form: &str, is_query: bool) {
        let path = origin.written_path.clone();
        self.search_integers(origin, |search| search.add_text(&path));
        for (name, value) in form_urlencoded::parse(form.as_bytes()) {
            self.search_integers(origin, |search| search.add_text(&format!("{name} {value}")));
        }
        if let Some(mut checker) = origin.field_checker(&self.tokenizer.lock()) {
            checker.check_path(&path);
            match is_query {
                true => checker.check_query(&path, form),
                false => checker.check_form(&path, form),
            }
        }
    }

    /// Returns the real `path` behind a link, with only the segments that are known as names. A refusal may repeat them.
    pub(crate) fn without_values(&self, path: &str) -> String {
        let tokenizer = self.tokenizer.lock();
        let is_name = |segment: &&str| {
            segment.is_empty()
                || tokenizer.rules().have_rule_for(segment)
                || tokenizer.loss_of_member(segment).is_some()
                || only_finds_records(segment)
        };
        let segments = path
            .split('/')
            .map(|segment| Some(segment).filter(is_name).unwrap_or("0"));
        segments.collect::<Vec<_>>().join("/")
    }

    fn search_integers(&self, origin: &mut Origin, search: impl FnOnce(&mut IntegerSearch<'_>)) {
        let numbers = &mut origin.possible_stand_ins;
        self.with_rules(|rules| search(&mut IntegerSearch { rules, numbers }));
    }

    /// Fails if a request has an integer that another run may have given out. It would select or store a false id.
    fn check_integers(&self, origin: &Origin) -> Result<(), Error> {
        let given_out: BTreeSet<&str> = origin.restored.iter().map(RestoredValue::stand_in).collect();
        let has_person_integers = self.with_rules(Rules::have_person_integers);
        let people = origin.named_people.iter().filter(|id| is_integer_stand_in(id));
        let people: BTreeSet<&String> = people.collect();
        let others = origin
            .possible_stand_ins
            .iter()
            .filter(|number| !people.contains(number));
        let mut numbers = others.chain(people.iter().copied().filter(|_| has_person_integers));
        match numbers.find(|number| !given_out.contains(number.as_str()) && !origin.restored_texts.contains(*number)) {
            Some(number) if self.tokenizer.lock().keys().version() == KeyVersion::Two => Err(usage(format!(
                "{number} may be a stand-in that this run has not given out; fetch the record again, or if it is a real value, \
                 write it after the name of its field"
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if `json`, whose stand-ins are not turned back, repeats a note with a moved date.
    pub fn check_no_moved_dates(&self, issued: &SharedStandIns, json: &str) -> Result<(), Error> {
        let mut origin = Origin::new(issued, true);
        let checked = self.check_fields(&mut origin, json);
        checked.map_err(|error| refused("the call", &error))?;
        self.check_dates(&origin)
    }

    /// Fails if a request could store a moved date. The rule sets of earlier releases move none where they allow writes.
    fn check_dates(&self, origin: &Origin) -> Result<(), Error> {
        match &origin.unsafe_fields.with_moved_date {
            Some(field) if self.tokenizer.lock().keys().version() == KeyVersion::Two => Err(usage(format!(
                "'{}' repeats the marker for a hidden value, or a note whose dates were moved or that has changed around a token, and a write would store it so; send only your own text",
                printable(field)
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if a request that may write has the stand-in of a date of one of its people.
    fn check_shown_dates(&self, origin: &Origin) -> Result<(), Error> {
        let (tokenizer, found) = (self.tokenizer.lock(), &origin.unsafe_fields);
        let mut days = found.dates.days().chain(found.queried_dates.days()).peekable();
        if days.peek().is_none() || tokenizer.keys().version() == KeyVersion::One {
            return Ok(());
        }
        let people = origin.affected_people(&tokenizer);
        let is_moved = |day: &&str| {
            tokenizer
                .people_with_moved_date(day)
                .is_some_and(|owners| !owners.is_disjoint(&people))
        };
        days.find(is_moved).map_or(Ok(()), |day| Err(repeated_date(day)))
    }

    /// Fails if a write has a date in a field that the rules do not list, or a shown one for a person whom it does not name.
    fn check_new_dates(&self, origin: &Origin, tokenizer: &Tokenizer) -> Result<(), Error> {
        let dates = &origin.unsafe_fields.dates;
        if let Some(field) = dates.unlisted_field() {
            let (place, entry) = match &*printable(field) {
                "" => ("a field that it does not name".to_owned(), "*".to_owned()),
                field => (format!("'{field}'"), field.to_owned()),
            };
            return Err(usage(format!(
                "this write has a date in {place}, and one that comes from a shifted date would be false; {PARTIAL_WRITE_ADVICE}, \
                 or if such dates are real, the user can add new_dates = [\"{entry}\"] at the top of the rules of {}",
                self.rule_set()
            )));
        }
        let shown_day = dates.days().find(|day| tokenizer.people_with_moved_date(day).is_some());
        shown_day
            .filter(|_| origin.may_affect_anyone())
            .map_or(Ok(()), |day| Err(repeated_date(day)))
    }

    /// Fails if a request has the values of a person who was erased or denied after the program got their stand-ins, or
    /// if it names more people than can be checked, or has the integer of another run, or could store a moved date.
    pub async fn check_request(&self, origin: &Origin) -> Result<(), Error> {
        self.check_dates(origin)?;
        let people_count: usize = origin.named_people.iter().map(|id| ids_in_cell(id).len().max(1)).sum();
        if people_count > PEOPLE_MAX && self.tokenizer.lock().keys().stores_people() {
            return Err(usage(format!(
                "a request may name at most {PEOPLE_MAX} people; split it"
            )));
        }
        self.check_integers(origin)?;
        self.check_shown_dates(origin)?;
        let refusals = self.refusals_among(origin.owners.clone()).await?;
        refusals.into_values().next().map_or(Ok(()), Err)
    }

    /// Fails if a request replaces a whole record. Earlier releases accepted it.
    fn check_no_replacement(&self, origin: &Origin) -> Result<(), Error> {
        let (tokenizer, found) = (self.tokenizer.lock(), &origin.unsafe_fields);
        match tokenizer.keys().version() {
            KeyVersion::Two if found.replaces_shown_record && tokenizer.rules().writes_fhir() => Err(usage(
                "a PUT replaces the whole resource, so it would delete the real dates and the elements that the rules remove; \
                 change single elements with PATCH",
            )),
            KeyVersion::Two if found.has_unlisted_replacement || found.has_whole_record && !found.is_replaceable => {
                Err(usage(format!(
                    "this write replaces a whole record, so it would delete the real dates and the fields that the rules remove; change \
                     single fields with PATCH or UPDATE, or if it loses nothing, the user can list its path or its tool at the top of the rules of {}, \
                     as in may_replace = [\"/visits/*/status\"]",
                    self.rule_set()
                )))
            }
            _ => Ok(()),
        }
    }

    /// Fails if a write would store a real value in a kept field, or names a person by a number that this run has not given out. That could be a
    /// stand-in from an earlier run, and so another person's real id. The rule sets of earlier releases accepted both.
    pub fn check_write(&self, origin: &Origin) -> Result<(), Error> {
        // These come first, because listing the field would not help.
        self.check_no_replacement(origin)?;
        self.check_dates(origin)?;
        self.check_shown_dates(origin)?;
        let tokenizer = self.tokenizer.lock();
        if let Some(field) = &origin.unsafe_fields.kept_field
            && tokenizer.keys().version() == KeyVersion::Two
        {
            return Err(usage(format!(
                "this write would put the value of a stand-in into '{}', which the rules show unchanged; use a field of the kind text",
                printable(field)
            )));
        }
        if origin.unsafe_fields.has_unknown_column && tokenizer.keys().version() == KeyVersion::Two {
            return Err(usage(
                "this write does not say which column gets the value of a stand-in; write INSERT INTO table (columns) VALUES (…), or UPDATE",
            ));
        }
        if origin.unsafe_fields.has_unparsed_write && tokenizer.keys().version() == KeyVersion::Two {
            return Err(usage(
                "this write has stand-ins, but is too long, has too many statements or is in an unknown dialect of SQL, so its fields cannot be checked; \
                 split it, or write a plain INSERT or UPDATE",
            ));
        }
        if let Some(field) = &origin.unsafe_fields.in_script
            && tokenizer.keys().version() == KeyVersion::Two
        {
            return Err(usage(format!(
                "this write has the stand-in of a name or an address, and code that cannot be checked mentions '{}', which the rules \
                 show unchanged; select the record by its id, and write that field in a request of its own",
                printable(field)
            )));
        }
        if tokenizer.keys().version() == KeyVersion::Two
            && let Some(risk) = origin.risk_in_notes(&tokenizer)
        {
            if origin.named_people.len() > PEOPLE_MAX {
                return Err(usage(format!(
                    "a write with names in its notes may name at most {PEOPLE_MAX} people; split it"
                )));
            }
            return Err(usage(match risk {
                NoteRisk::OtherPerson => {
                    "this write could put one person's name or id into another's note, where a later run would show it; leave it out, \
                     or write each person's note in a request that names only them"
                }
                NoteRisk::UnknownPerson => {
                    "this write has a person's name or id in a note, and does not say whose record it is, so that could be another's \
                     note; leave it out, or add the person's id, as in patient_id"
                }
            }));
        }
        if tokenizer.keys().version() == KeyVersion::Two {
            self.check_new_dates(origin, &tokenizer)?;
            if let Some(field) = &origin.unsafe_fields.with_unlisted_number {
                return Err(usage(format!(
                    "the number in '{0}' is none that this run has given out, and the stand-in of another run would be stored as real; \
                     fetch the record again and send its number unchanged, or if such numbers are real, the user can add \
                     new_numbers = [\"{0}\"] at the top of the rules of {1}",
                    printable(field),
                    self.rule_set()
                )));
            }
            if let Some(name) = &origin.unsafe_fields.incomplete_member
                && !origin.unsafe_fields.is_replaceable
            {
                return Err(usage(format!(
                    "this run has shown '{0}' without some of its values, so this write could delete those or change another item; \
                     add or change single values, as with a JSON Merge Patch, or if the write is safe, the user can add may_replace = [\"{0}\"] at the \
                     top of the rules of {1}",
                    printable(name),
                    self.rule_set()
                )));
            }
            if let Some(field) = origin.hidden_note_that_is_replaced(&tokenizer) {
                return Err(usage(format!(
                    "this run has removed a note in '{0}', which this write could replace; fetch the record's person and then the record \
                     again, and select it by its id, or if the write is safe, the user can add may_replace = [\"{0}\"] at the top of the rules of {1}",
                    printable(field),
                    self.rule_set()
                )));
            }
            if tokenizer.rules().have_free_text()
                && !origin.unsafe_fields.is_replaceable
                && origin.moves_record(&tokenizer)
            {
                return Err(usage(format!(
                    "this write could give a record or its note to another person, and a later run would then show the first one's name; \
                     leave out its person field, or if such records have no notes, the user can list the path or the tool under \
                     may_replace at the top of the rules of {}",
                    self.rule_set()
                )));
            }
            if origin.unsafe_fields.selection.has_range {
                return Err(usage(
                    "this write selects a range of stand-ins, whose real values have another order; select each record by its id",
                ));
            }
            if origin.unsafe_fields.selection.has_only_name() {
                return Err(usage(
                    "this write selects its records by a name or an address, which other people can have under another token; select \
                     each record by its id",
                ));
            }
            if origin.unsafe_fields.has_inline_resource {
                return Err(usage(
                    "this mutation has a FHIR resource in its text, where it cannot be checked; send the whole resource as a variable",
                ));
            }
            if origin.unsafe_fields.has_disguised_stand_in {
                return Err(usage(
                    "this write has a stand-in in base64 or divided among several fields, where it does not turn back; send it whole and as plain text, or leave it out",
                ));
            }
            if let Some(field) = &origin.unsafe_fields.copied_field {
                return Err(usage(format!(
                    "this write copies '{}' to another field, whose rule could show its real value; write the value itself",
                    printable(field)
                )));
            }
        }
        let is_checked = tokenizer.keys().version() == KeyVersion::Two && tokenizer.rules().have_person_numbers();
        let is_unknown =
            |id: &String| tokenizer.keys().person_shown_as(id).is_some() && !origin.restored_texts.contains(id);
        match is_checked && origin.named_people.iter().any(is_unknown) {
            true => Err(usage(
                "this write names a person by a number that this run has not given out, and that could be another person's \
                 real id; fetch the record again",
            )),
            false => Ok(()),
        }
    }

    /// Fails if a request to an API is a prompt, because its model would get the values of its stand-ins. Earlier releases
    /// accepted it.
    pub(crate) fn check_no_prompt(&self, path: &str, body: &[u8]) -> Result<(), Error> {
        // Other APIs have messages and responses too.
        let has_model = || {
            let members = serde_json::from_slice::<Members<'_>>(body);
            members.is_ok_and(|members| members.0.iter().any(|(name, _)| name == "model"))
        };
        let path = path.trim_end_matches('/');
        let is_prompt = ["/chat/completions", "/v1/responses"]
            .iter()
            .any(|end| path.ends_with(end))
            || PROMPT_PATHS.iter().any(|end| path.ends_with(end)) && has_model();
        match is_prompt && self.tokenizer.lock().keys().version() == KeyVersion::Two {
            true => Err(usage(
                "this is a prompt, but its API is not known as a language model's, so the model would get real values; \
                 write --proxy openai=PATH@HOST, or set model = true in the API's description",
            )),
            false => Ok(()),
        }
    }

    /// Fails if a request to an API begins a session of MCP, because its client would wait forever for answers whose ids
    /// the rules have replaced.
    pub(crate) fn check_no_mcp(&self, body: &[u8]) -> Result<(), Error> {
        #[derive(Deserialize)]
        struct Message {
            jsonrpc: String,
            method: String,
        }
        let message = serde_json::from_slice::<Message>(body);
        let is_mcp = message.is_ok_and(|message| message.jsonrpc == "2.0" && message.method == "initialize");
        match is_mcp && !self.with_rules(|rules| rules.have_rule_for("jsonrpc")) {
            true => Err(usage(
                "this API is an MCP server; use a key without a rule set, and name that with symbolon mcp add --data",
            )),
            false => Ok(()),
        }
    }

    /// Fails if `json`, whose stand-ins are not turned back, has one that is a number. Earlier releases accepted it.
    pub fn check_no_numbers(&self, issued: &SharedStandIns, json: &str) -> Result<(), Error> {
        let is_checked = self.tokenizer.lock().keys().version() == KeyVersion::Two;
        match issued.lock().find_number_in(json).filter(|_| is_checked) {
            Some(number) => Err(usage(format!(
                "{number} is a stand-in, which a tool under 'plain' in the rules of {} would take for a real number",
                self.rule_set()
            ))),
            None => Ok(()),
        }
    }

    /// Fails if a whole string of `json` is a data token, which a tool would store in a record in place of its value.
    /// Earlier releases accepted it.
    pub fn check_no_tokens(&self, json: &str) -> Result<(), Error> {
        let is_checked = self.tokenizer.lock().keys().version() == KeyVersion::Two;
        let is_whole = |token: std::ops::Range<usize>| {
            let before = json[..token.start].strip_suffix('"');
            before.is_some_and(|before| !before.ends_with('\\')) && json[token.end..].starts_with('"')
        };
        match is_checked && symbolon_tokenizer::find_tokens(json).any(is_whole) {
            true => Err(usage(format!(
                "it writes, and would store data tokens; if it may get the real values, the user can move it from 'plain' to 'writes' in the rules of {}",
                self.rule_set()
            ))),
            false => Ok(()),
        }
    }
}

fn repeated_date(day: &str) -> Error {
    usage(format!(
        "this write repeats the date {}, which was moved, so it would store a false date or select another day's record; \
         {PARTIAL_WRITE_ADVICE}, or if the date is real, name its person and write it in a run that has not fetched their record",
        printable(day)
    ))
}
