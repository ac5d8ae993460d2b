//! Finds the fields of a request that must not be stored as they are.

mod copies;
mod false_values;
mod owner_changes;
mod replacements;
mod selections;
mod statements;

use std::collections::BTreeSet;

use symbolon_tokenizer::field_names::{has_conditions, is_word_for_person};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{
    PersonToken, RestoredValue, Tokenizer, find_tokens, is_integer_stand_in, is_name_token, with_plain_hyphens,
    with_usual_prefixes,
};

use self::owner_changes::{Action, OwnerChanges, is_move};
use self::selections::Selection;
use crate::disguised_stand_ins::{decoded_bytes, has_divided_number};
use crate::fhir_patches::{is_reading_operation, patched_resources, replaces_shown_resource};
use crate::named_people::{
    ASSIGNING_OPERATORS, PEOPLE_MAX, Reach, has_parameters, may_have_statement, resembles_storing,
};
use crate::replaced_members::operations_of;
use crate::update_expressions::updated_attributes;
use crate::write_conditions::{is_condition, may_be_abbreviation, reach_of_condition, widens_selection};
use crate::write_scripts::{is_write_command, names_in};
use crate::written_dates::{DatePlace, WrittenDates, date_in_items, is_searching_call, only_finds_records};
use crate::written_notes::{NoteChecker, RecordOwners, WrittenNotes};
use crate::written_numbers::NumberChecker;
use crate::written_paths::{
    NAME_BYTES_MAX, field_in_path, is_search, last_name_in, names_in_path, path_in_patch, without_form_prefix,
    without_verb,
};
use crate::written_statements::{
    has_write_statement, is_query, is_query_with_values, is_statement, only_reads, placeholder_names,
};

/// The fields that have what a search looks for.
const SEARCH_FIELDS: [&str; 4] = ["q", "query", "search", "filter"];
/// The members that only state the type of their parent's value.
const TYPE_WRAPPERS: [&str; 6] = ["S", "N", "SS", "NS", "L", "stringValue"];
/// The operators of MongoDB that select records. An upsert stores the value of `$eq`.
const COMPARISONS: [&str; 5] = ["$eq", "$ne", "$in", "$nin", "$regex"];
/// The members that say to which field the `value` beside them goes, as `path` does in a JSON Patch.
const TARGET_NAMES: [&str; 7] = ["path", "field", "column", "attribute", "property", "key", "name"];

/// The number of fields that one `value` is paired with.
const TARGETS_MAX: usize = 16;

/// The first fields of a request that must not be stored.
#[derive(Default)]
pub(crate) struct UnsafeFields {
    /// A kept field that would get a real value. A later run would show that, because only this one knows that it was
    /// turned back.
    pub(crate) kept_field: Option<String>,
    /// Whether SQL would store a real value without naming its column, which may be a kept one.
    pub(crate) has_unknown_column: bool,
    /// Whether a statement that cannot be parsed, or is beyond the limits, may store a real value.
    pub(crate) has_unparsed_write: bool,
    /// Whether a mutation in GraphQL writes out a FHIR resource, whose elements cannot be checked there.
    pub(crate) has_inline_resource: bool,
    /// Whether the request is a JSON Merge Patch, whose objects never replace the stored ones.
    pub(crate) merges_objects: bool,
    /// A kept field that a script mentions, whose request has a name or an email address.
    pub(crate) in_script: Option<String>,
    /// Whether a stand-in is in base64 or in several members, where it does not turn back.
    pub(crate) has_disguised_stand_in: bool,
    /// Whether the request replaces a whole record, of which the program has seen only a part.
    pub(crate) replaces_shown_record: bool,
    /// Whether it replaces any record, and `may_replace` in the rules does not list it.
    pub(crate) has_unlisted_replacement: bool,
    /// Whether its body takes the place of a record, which `may_replace` must permit for its path or its tool.
    pub(crate) has_whole_record: bool,
    /// Whether `may_replace` lists its path or its tool.
    pub(crate) is_replaceable: bool,
    /// Whether the request may change a record that exists.
    pub(crate) may_update: bool,
    /// A list or an object that the request replaces, although it was not shown whole.
    pub(crate) incomplete_member: Option<String>,
    /// A note that the request replaces, although the run has removed one of that name.
    pub(crate) replaced_note: Option<String>,
    /// A field with hidden values that the request copies to another one.
    pub(crate) copied_field: Option<String>,
    pub(crate) notes: WrittenNotes,
    pub(crate) owner_changes: OwnerChanges,
    pub(crate) selection: Selection,
    /// A field that repeats a passage of a note in which a date was moved.
    pub(crate) with_moved_date: Option<String>,
    /// A field that gets a number which may be another run's stand-in.
    pub(crate) with_unlisted_number: Option<String>,
    pub(crate) dates: WrittenDates,
    /// The dates in a request that may be a search, and the birthdays in a query.
    pub(crate) queried_dates: WrittenDates,
    /// Whether the request's method is one that never searches, as all but POST are.
    pub(crate) is_certain_write: bool,
    /// Whether its tool, its mutation or its procedure is called like `transferVisit`.
    has_moving_operation: bool,
}

impl UnsafeFields {
    /// Notes what the `name` of the request's tool, mutation or procedure says.
    pub(crate) fn add_operation(&mut self, name: &str) {
        self.has_moving_operation |= is_move(name);
        self.selection.add_path(name, false);
    }
}

/// Searches the parts of a request, as the program has written them.
pub(crate) struct FieldChecker<'a> {
    tokenizer: &'a Tokenizer,
    /// The values that the request has in place of stand-ins.
    restored: &'a [RestoredValue],
    /// The first stand-in of a name, an address or an email address among them. An id may only select a record.
    personal_stand_in: Option<&'a str>,
    notes: NoteChecker<'a>,
    numbers: NumberChecker<'a>,
    /// The people of the innermost record around the current value that says whose it is.
    record_people: BTreeSet<PersonToken>,
    /// The names of the members around the current value, and its own.
    path: Vec<String>,
    /// Whether the current value is in a document that a statement stores, whose strings are no statements.
    is_in_stored_document: bool,
    /// Whether the current value is for a placeholder of a statement, which says where it goes.
    is_parameter: bool,
    /// Whether the current value only selects records.
    is_in_condition: bool,
    /// Whether it is in the address of a request that can only write.
    is_in_query: bool,
    /// Whether the current value is in a part of the request that stores nothing, such as the parameters of a query.
    is_in_read: bool,
    /// Whether the current value is in one of several items of a list, which can be about different people.
    is_in_bulk: bool,
    /// Whether all names of the request count as being in a note, because a placeholder may have any of them.
    has_checked_all_names: bool,
    /// Whether the request only looks for records.
    is_search: bool,
    /// Whether its path suggests that, and neither its method nor a statement contradicts it.
    may_be_search: bool,
    /// What its path does with a record.
    action: Action,
    /// Whether its path has a person's id.
    is_for_person: bool,
    found: &'a mut UnsafeFields,
}

impl<'a> FieldChecker<'a> {
    pub(crate) fn new(
        tokenizer: &'a Tokenizer,
        restored: &'a [RestoredValue],
        owners: &'a RecordOwners,
        found: &'a mut UnsafeFields,
    ) -> Self {
        let is_personal =
            |restored: &&RestoredValue| is_name_token(restored.stand_in()) || restored.value().contains('@');
        Self {
            tokenizer,
            restored,
            notes: NoteChecker::new(tokenizer, restored, owners),
            numbers: NumberChecker::new(restored),
            record_people: BTreeSet::new(),
            personal_stand_in: restored.iter().find(is_personal).map(RestoredValue::stand_in),
            path: Vec::new(),
            is_in_stored_document: false,
            is_parameter: false,
            is_in_condition: false,
            is_in_query: false,
            is_in_read: false,
            is_in_bulk: false,
            has_checked_all_names: false,
            is_search: false,
            may_be_search: false,
            action: Action::None,
            is_for_person: false,
            found,
        }
    }

    /// Checks a path such as `/tags/TKN-…`. With the token of an id, it would only select a record.
    pub(crate) fn check_path(&mut self, path: &str) {
        if self.found.is_certain_write || !only_finds_records(path) {
            self.found.dates.add_path(self.tokenizer.rules(), path);
        }
        self.found.selection.add_path(path, self.found.is_certain_write);
        self.note_owners_in_path(path);
        let pairs = path.split('/').zip(path.split('/').skip(1));
        let is_personal = |restored: &&RestoredValue| {
            let stand_in = restored.stand_in();
            restored.value().contains('@') || !stand_in.starts_with("TKN") && !is_integer_stand_in(stand_in)
        };
        let others: BTreeSet<&str> = self
            .restored
            .iter()
            .filter(is_personal)
            .map(RestoredValue::stand_in)
            .collect();
        pairs
            .filter(|(_, token)| is_name_token(token) || others.contains(token))
            .for_each(|(field, token)| self.check_kept(field, token));
    }

    /// Checks the `query` of an address, whose parameters can select the records of a PATCH or a DELETE.
    pub(crate) fn check_query(&mut self, path: &str, query: &str) {
        self.is_in_query = self.found.is_certain_write;
        self.check_form(path, query);
    }

    pub(crate) fn check_form(&mut self, path: &str, form: &str) {
        let parameters =
            form_urlencoded::parse(form.as_bytes()).map(|(path, text)| (path.into_owned(), Value::text(&*text)));
        let parameters: Vec<_> = parameters.collect();
        self.check_json(path, Value::Object(parameters));
    }

    /// Checks a document. A single value or a list goes to the field that ends its `path`.
    pub(crate) fn check_json(&mut self, path: &str, document: Value) {
        let field = match &document {
            _ if self.is_kept(field_in_path(path)) && has_name_token(&document) => field_in_path(path),
            Value::Object(members) if !matches!(&**members, [(name, _)] if name == "value") => "",
            _ => field_in_path(path),
        };
        (self.is_search, self.action) = (is_search(path), Action::of_path(path));
        self.is_for_person = path.split('/').any(|segment| self.notes.stands_for_person(segment));
        operations_of(&document).for_each(|name| self.found.add_operation(name));
        if self.found.has_moving_operation {
            self.action = Action::Move;
        }
        self.may_be_search = (only_finds_records(path) || !self.found.may_update && is_searching_call(path, &document))
            && !self.found.is_certain_write
            && !has_write_statement(&document);
        // The parameters of an operation such as `$everything` are no resource.
        self.is_in_read = self.tokenizer.rules().writes_fhir()
            && is_reading_operation(field_in_path(path))
            && document
                .member("resourceType")
                .is_none_or(|name| name.as_text() == Some("Parameters"));
        self.found.replaces_shown_record |= replaces_shown_resource(&document);
        self.check_replacements(path, &document);
        if let Value::Object(members) = &document {
            self.notes.note_selected_records(members, &mut self.found.notes);
        }
        self.check_member(field, &document, false);
        if let Some(field) = self
            .kept_field_among_values(&document)
            .filter(|_| !self.is_search && self.has_unruled_name("", &document))
        {
            self.found.kept_field.get_or_insert_with(|| field.to_owned());
        }
        // In FHIR, an element's type says whether it is kept, and not its name.
        if !self.restored.is_empty() && self.tokenizer.rules().writes_fhir() {
            let resources = patched_resources(path, &document).into_iter().chain([document]);
            let mut elements = resources.flat_map(|resource| self.tokenizer.kept_elements(resource));
            let element = elements.find(|(_, text)| self.has_stand_in(text));
            self.found.kept_field = self.found.kept_field.take().or(element.map(|(name, _)| name));
        }
    }

    /// Returns a string in a document that is the name of a kept field. APIs have many ways to pair it with its new value.
    fn kept_field_among_values<'v>(&self, value: &'v Value) -> Option<&'v str> {
        match value {
            _ if self.restored.is_empty() => None,
            Value::Array(items) => items.iter().find_map(|item| self.kept_field_among_values(item)),
            Value::Object(members) => members
                .iter()
                // A JSON Patch names its operation, and FHIR has an element called `add`.
                .filter(|(name, _)| name != "op")
                .find_map(|(_, value)| self.kept_field_among_values(value)),
            value => value.as_text().filter(|text| {
                text.len() <= NAME_BYTES_MAX
                    && text.starts_with(char::is_alphabetic)
                    && self.tokenizer.rules().keep_wherever_ruled(text)
            }),
        }
    }

    /// Returns whether the member `field`, or one inside it, has the token of a name and is called like `newValue`.
    fn has_unruled_name(&self, field: &str, value: &Value) -> bool {
        match value {
            Value::Array(items) => items.iter().any(|item| self.has_unruled_name(field, item)),
            // In `{"field": "last_name", "value": …}`, the value has its field.
            Value::Object(members) => {
                let has_target = self.targets_among(members).any(|target| self.is_replaced(target));
                let mut others = members.iter().filter(|(name, _)| !has_target || name != "value");
                others.any(|(name, value)| self.has_unruled_name(name, value))
            }
            value => value.as_text().is_some_and(|text| {
                (field.to_ascii_lowercase().contains("value") || ["row", "rows", "records", "data"].contains(&field))
                    && !self.tokenizer.rules().have_rule_for(field)
                    && find_tokens(text).any(|range| is_name_token(&text[range]))
            }),
        }
    }

    /// Checks the `value` of a member. It `is_embedded` if it was inside a string.
    fn check_member(&mut self, field: &str, value: &Value, is_embedded: bool) {
        match value {
            Value::Scalar(text) => {
                self.check_text(field, text.as_str());
                if !is_embedded
                    && text.as_str().trim_start().starts_with(['{', '['])
                    && let Ok(document) = Value::parse(text.as_str())
                {
                    self.check_replacements("", &document);
                    self.check_member(field, &document, true);
                } else if !(may_have_statement(field) && is_query(text.as_str())) {
                    let is_paired = !self.is_parameter
                        && !self.path.iter().any(|name| has_parameters(name))
                        && !may_have_statement(field)
                        && self.path.last().is_some_and(|name| name != "value");
                    self.note_text(field, text.as_str(), is_paired);
                    if is_paired {
                        self.check_update_mask(text.as_str());
                    }
                    if !self.is_parameter && !may_have_statement(field) {
                        self.note_replaced_note(field);
                        // JSON-RPC has its fields in `params`.
                        if is_paired || self.path.first().is_some_and(|name| name == "params") {
                            self.note_owner(field, text.as_str());
                        }
                    }
                    if is_paired && !self.is_in_read && !self.may_be_search {
                        let place = DatePlace {
                            parents: &self.path,
                            field,
                            is_paired,
                        };
                        self.found
                            .dates
                            .add_unreadable(self.tokenizer.rules(), &place, text.as_str());
                    }
                    let is_condition =
                        is_condition(field, text.as_str()) && !self.tokenizer.rules().have_rule_for(field);
                    self.note_selecting_value(field, text.as_str(), is_condition);
                    if is_condition {
                        self.found.notes.extend_reach(reach_of_condition(text.as_str()));
                    }
                    if (is_condition || may_have_statement(field)) && !self.is_in_read && !self.may_be_search {
                        self.found.dates.add_conditions(self.tokenizer.rules(), text.as_str());
                    }
                    self.check_encoded_text(field, text.as_str());
                }
            }
            Value::Array(items) => {
                if items.first().and_then(Value::as_text).is_some_and(is_write_command) {
                    self.note_kept_among(items.iter().filter_map(Value::as_text).flat_map(names_in));
                }
                if let Some(day) = date_in_items(items).filter(|_| !self.is_in_read && !self.may_be_search) {
                    self.found.dates.add_possible_day(day);
                }
                // rqlite has the values of a statement after it.
                if let [first, values @ ..] = &**items
                    && let Some(statement) = first
                        .as_text()
                        .filter(|text| !values.is_empty() && resembles_storing(text))
                {
                    self.check_bound_values(statement, &Value::Array(values.to_vec()));
                }
                self.note_operator_among(items.iter());
                let outer_place = (self.is_parameter, self.is_in_read, self.is_in_bulk);
                // All operations of a patch change the same record.
                let is_patch =
                    ["parameter", "part"].contains(&field) || items.iter().any(|item| item.member("op").is_some());
                self.is_in_bulk |= items.len() > 1 && !is_patch;
                self.is_in_read |= is_query_with_values(items);
                self.is_parameter |= items.first().and_then(Value::as_text).is_some_and(resembles_storing);
                items
                    .iter()
                    .for_each(|item| self.check_member(field, item, is_embedded));
                (self.is_parameter, self.is_in_read, self.is_in_bulk) = outer_place;
            }
            Value::Object(members) => {
                let targets: Vec<&str> = self.targets_among(members).take(TARGETS_MAX).collect();
                self.found.has_unparsed_write |=
                    !self.restored.is_empty() && self.targets_among(members).nth(TARGETS_MAX).is_some();
                let was_in_read = self.is_in_read;
                self.is_in_read |= only_reads(members);
                let people = Some(self.notes.people_of_record(members)).filter(|people| !people.is_empty());
                let outer_people = people.map(|people| std::mem::replace(&mut self.record_people, people));
                self.check_owner_of_record(members);
                self.check_statements(value);
                self.check_inner_query(value);
                let attributes = updated_attributes(value);
                self.found.has_unparsed_write |= attributes.is_none() && !self.restored.is_empty();
                for (attribute, value) in attributes.into_iter().flatten() {
                    self.note_bound_value(attribute, value);
                    if !self.is_replaced(attribute) || self.has_note(attribute) {
                        self.check_kept(attribute, &value.to_json());
                    }
                }
                let is_wrapper = members.iter().filter(|(name, _)| !name.starts_with("__")).count() == 1;
                let is_in_kept_field = !self.tokenizer.rules().writes_fhir() && self.is_kept(field);
                let statement = members.iter().find_map(|(name, text)| {
                    text.as_text()
                        .filter(|text| may_have_statement(name) && is_statement(text) || name == "UpdateExpression")
                });
                let placeholders = statement.map(placeholder_names);
                self.note_conditions(field, members);
                self.note_operators(members);
                let (is_patch, patched_path) = (members.iter().any(|(name, _)| name == "path"), path_in_patch(members));
                self.check_copies(members);
                self.note_dates_in_parts(field, members);
                self.found.has_disguised_stand_in |= has_divided_number(members, self.tokenizer);
                for (name, value) in members {
                    self.note_text(field, name, false);
                    // A later run would show a surname as the name of a member.
                    if self.is_in_stored_value()
                        && !field.is_empty()
                        && find_tokens(name).any(|range| is_name_token(&name[range]))
                    {
                        self.found.kept_field.get_or_insert_with(|| field.to_owned());
                    }
                    // OData sets a relation in this way.
                    let name = name.strip_suffix("@odata.bind").unwrap_or(name);
                    let outer_depth = self.enter(name);
                    let name = Some(last_name_in(name))
                        .filter(|name| name.len() <= NAME_BYTES_MAX)
                        .unwrap_or_default();
                    if name == "value" {
                        let texts = if let Value::Array(items) = value {
                            &**items
                        } else {
                            std::slice::from_ref(value)
                        };
                        for text in texts {
                            let Value::Scalar(text) = text else { continue };
                            for target in &targets {
                                self.note_value(target, text.as_str());
                                self.note_owner(target, text.as_str());
                                self.note_replaced_note(target);
                                self.check_kept(target, text.as_str());
                            }
                        }
                    }
                    if name == "value"
                        && let Some(target) = patched_path
                    {
                        self.path.pop();
                        self.enter(target);
                    }
                    let inner_field = match name {
                        _ if let Some(field) = self.tokenizer.rules().field_with_parent(&self.path) => field,
                        "value" if is_patch => targets.first().copied().unwrap_or(name),
                        "value" if !self.tokenizer.rules().have_rule_for(name) => field,
                        name if name.starts_with('$')
                            && (name == "$eq" && !self.is_search || !COMPARISONS.contains(&name)) =>
                        {
                            field
                        }
                        name if TYPE_WRAPPERS.contains(&name) || ASSIGNING_OPERATORS.contains(&name) => field,
                        name if self.tokenizer.rules().replace_only_under(field, name) => "",
                        // APIs have many ways to wrap a value, as Firestore's `arrayValue`. Among several members, an id
                        // is more likely that of a nested record's person.
                        name if is_in_kept_field
                            && (is_wrapper || has_name_token(value))
                            && !self.tokenizer.rules().have_rule_for(name)
                            && !COMPARISONS.contains(&name) =>
                        {
                            field
                        }
                        name => name,
                    };
                    let outer_place = (self.is_parameter, self.is_in_condition);
                    self.is_parameter |= placeholders.as_ref().is_some_and(|placeholders| {
                        has_parameters(name) || placeholders.contains(name.trim_start_matches(['$', ':', '@']))
                    });
                    // A plan can have `criteria` in prose.
                    self.is_in_condition |= has_conditions(name) && (name == "where" || value.as_text().is_none());
                    self.check_member(inner_field, value, is_embedded);
                    (self.is_parameter, self.is_in_condition) = outer_place;
                    self.path.truncate(outer_depth);
                }
                self.is_in_read = was_in_read;
                if let Some(people) = outer_people {
                    self.record_people = people;
                }
            }
            Value::Null | Value::Unreadable => {}
        }
    }

    /// Adds the names in a member's `name`, such as `room[name]`, to the path, and returns its earlier length.
    fn enter(&mut self, name: &str) -> usize {
        let depth = self.path.len();
        self.path.extend(names_in_path(name));
        depth
    }

    /// Checks a `text` that may be in base64, as the notes of FHIR are.
    fn check_encoded_text(&mut self, field: &str, text: &str) {
        let Some(bytes) = decoded_bytes(text) else { return };
        self.found.has_disguised_stand_in |= find_tokens(&String::from_utf8_lossy(&bytes)).next().is_some();
        // An image has dates of its own.
        if self.tokenizer.rules().writes_fhir()
            && let Ok(text) = std::str::from_utf8(&bytes)
        {
            self.note_value(field, text);
            // A transaction has a JSON Patch in this form.
            if let Ok(patch @ Value::Array(_)) = Value::parse(text) {
                self.found.may_update = true;
                self.check_replacements("", &patch);
                self.check_member("", &patch, true);
            }
        }
    }

    /// Notes which records the `members` of `field` select.
    fn note_conditions(&mut self, field: &str, members: &[(String, Value)]) {
        let may_be_operand =
            self.is_in_condition || self.is_replaced(field) || self.notes.is_key(field) || is_word_for_person(field);
        let is_wide = |member| widens_selection(member) && (may_be_operand || !may_be_abbreviation(member));
        if members.iter().any(is_wide) {
            self.found.notes.extend_reach(Reach::Any);
        }
    }

    /// Returns the fields to which the `value` among `members` may go.
    fn targets_among<'v>(&self, members: &'v [(String, Value)]) -> impl Iterator<Item = &'v str> {
        let has_value = members.iter().any(|(name, _)| name == "value");
        let is_target = |name: &str| {
            let name = name.to_ascii_lowercase();
            let stem = ["_name", "name"]
                .iter()
                .find_map(|end| name.strip_suffix(end))
                .filter(|stem| !stem.is_empty());
            TARGET_NAMES.contains(&stem.unwrap_or(&name))
        };
        let targets = members.iter().filter(move |(name, _)| has_value && is_target(name));
        targets.filter_map(|(_, path)| path.as_text().map(last_name_in))
    }

    fn has_stand_in(&self, text: &str) -> bool {
        let mut numbers = self.restored.iter().take(PEOPLE_MAX).map(RestoredValue::stand_in);
        find_tokens(&with_usual_prefixes(&with_plain_hyphens(text)))
            .next()
            .is_some()
            || text.contains(char::is_numeric) && numbers.any(|number| text.contains(number))
    }

    fn has_note(&self, field: &str) -> bool {
        !may_have_statement(field) && self.tokenizer.rules().have_note_in(field)
    }

    /// Returns whether a later run may show `text` as a note. A write can call a field otherwise than a response does, so any
    /// field without a rule counts if it has a name or a sentence.
    fn may_become_note(&self, field: &str, text: &str) -> bool {
        /// The elements of FHIR that lose any name.
        const REPLACED_ELEMENTS: [&str; 7] = ["display", "family", "given", "line", "prefix", "reference", "suffix"];
        let rules = self.tokenizer.rules();
        // A person's name has parts in FHIR, so a string is that of a plan or the like, which is free text.
        let is_replaced = match rules.writes_fhir() {
            true => field != "name" && (rules.have_rule_for(field) || REPLACED_ELEMENTS.contains(&field)),
            false => rules.have_rule_for(field),
        };
        let only_selects = self.is_search || may_have_statement(field) || SEARCH_FIELDS.contains(&field);
        // The parts of a statement and of a document are checked on their own.
        let has_parts =
            || text.trim_start().starts_with(['{', '[']) && Value::parse(text).is_ok() || resembles_storing(text);
        let has_words = || text.contains(' ') || find_tokens(text).any(|range| is_name_token(&text[range]));
        self.has_note(field)
            || !is_replaced
                && !only_selects
                && !self.is_parameter
                && !self.is_in_condition
                && has_words()
                && !has_parts()
    }

    fn is_replaced(&self, field: &str) -> bool {
        self.tokenizer.rules().have_rule_for(field) && !self.is_kept(field)
    }

    fn is_kept(&self, field: &str) -> bool {
        let rules = self.tokenizer.rules();
        let field = without_form_prefix(field)
            .filter(|_| !rules.have_rule_for(field))
            .unwrap_or(field);
        let field = without_verb(field)
            .filter(|_| !rules.have_rule_for(field))
            .unwrap_or(field);
        !SEARCH_FIELDS.contains(&field) && (rules.keep_wherever_ruled(field) || field == "code" && rules.is_fhir)
    }

    /// Notes a `text` that `field` must not store.
    fn check_kept(&mut self, field: &str, text: &str) {
        if self.restored.is_empty() {
            return;
        }
        if self.has_stand_in(text) && self.may_become_note(field, text) {
            self.notes.check(text, &self.record_people, &mut self.found.notes);
            // A search sends its terms in fields without a rule too.
            let is_stored = !self.is_search && !self.is_in_condition && (self.has_note(field) || has_prose(text));
            self.found.notes.are_stored |= is_stored;
        }
        if self.found.kept_field.is_none() && self.is_kept(field) && self.has_stand_in(text) {
            self.found.kept_field = Some(field.to_owned());
        }
    }
}

/// Returns whether `text` has other words than tokens.
fn has_prose(text: &str) -> bool {
    let token_letters: usize = find_tokens(text)
        .map(|range| text[range].matches(char::is_alphabetic).count())
        .sum();
    text.matches(char::is_alphabetic).count() > token_letters
}

fn has_name_token(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_name_token),
        Value::Object(members) => members.iter().any(|(_, value)| has_name_token(value)),
        value => value
            .as_text()
            .is_some_and(|text| find_tokens(text).any(|range| is_name_token(&text[range]))),
    }
}
