//! Checks the statements in a request, in SQL, GraphQL or another language, and the values for their placeholders.

use std::collections::BTreeSet;

use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{RestoredValue, Rules, is_name_token};

use super::{FieldChecker, SEARCH_FIELDS};
use crate::fhir_patches::has_inline_resource;
use crate::named_people::{
    StoredValue, assignments, bound_values, has_parameters, has_syntax_of_storing, is_call, is_mutation,
    may_have_statement, resembles_storing, stored_values, with_bound_values,
};
use crate::replaced_members::is_replacing_statement;
use crate::write_conditions::reach_of_mutation;
use crate::write_scripts::{defines_variables, is_write_script, names_in};

/// The number of members of one object that are read as statements with placeholders.
const STATEMENTS_MAX: usize = 8;

impl FieldChecker<'_> {
    /// Checks the values for the placeholders of the statements among the members of a `request`.
    pub(super) fn check_statements(&mut self, request: &Value) {
        let Value::Object(members) = request else { return };
        if let Some(statement) =
            assembled_statement(request, self.tokenizer.rules()).filter(|_| !self.is_in_read && !self.may_be_search)
        {
            self.check_text("sql", &statement);
            self.check_bound_values(&statement, request);
        }
        let statements = members.iter().filter(|(name, _)| may_have_statement(name));
        let mut statements = statements.filter_map(|(_, statement)| statement.as_text()).peekable();
        if statements.peek().is_none() {
            return;
        }
        let request = with_parsed_members(members);
        for statement in statements.by_ref().take(STATEMENTS_MAX) {
            self.check_bound_values(statement, &request);
        }
        self.found.has_unparsed_write |=
            !self.restored.is_empty() && statements.any(|text| resembles_storing(text) || assignments(text).is_some());
    }

    /// Checks the values that a `request` has for the placeholders of `statement`.
    pub(super) fn check_bound_values(&mut self, statement: &str, request: &Value) {
        if self.is_in_stored_document {
            return;
        }
        let has_arguments = is_mutation(statement);
        for (field, value) in bound_values(statement, request, |_| true) {
            self.note_bound_value(field, value);
            match value {
                Value::Scalar(text) if has_arguments => self.note_argument(field, text.as_str()),
                Value::Null if has_arguments && self.found.may_update => self.note_cleared_field(field),
                _ => {}
            }
        }
        let filled_statement = with_bound_values(statement, request);
        self.found.has_unparsed_write |= filled_statement.is_err()
            && (self.personal_stand_in.is_some() || !self.restored.is_empty() && resembles_storing(statement));
        if let Ok(Some(statement)) = filled_statement {
            self.note_stored_values(&stored_values(&statement, self.tokenizer.rules()).unwrap_or_default());
            self.note_value("", &statement);
            self.note_conditions_of_statement(&statement);
            self.found.has_unknown_column |= self.personal_stand_in.is_some() && is_call(&statement);
        }
        if self.restored.is_empty() {
            return;
        }
        let bound = bound_values(statement, request, |field| {
            !self.is_replaced(field) || self.has_note(field)
        });
        let mut checked_documents = BTreeSet::new();
        for (field, value) in &bound {
            // The members of GraphQL's input objects are fields themselves.
            if checked_documents.insert(std::ptr::from_ref(*value)) && has_object(value) {
                self.check_stored_document(value);
            }
            match value.member("value").unwrap_or(value) {
                Value::Scalar(text) => self.check_kept(field, text.as_str()),
                list @ Value::Array(_) => self.check_kept(field, &list.to_json()),
                _ => {}
            }
        }
        // A placeholder whose value is not known, as in `lower(?)`, may have a name or an email address.
        let Some(name) = self.personal_stand_in else {
            return;
        };
        let stored = stored_values(statement, self.tokenizer.rules()).into_iter().flatten();
        let bound_fields: BTreeSet<&str> = bound.iter().map(|(field, _)| *field).collect();
        for column in stored.filter_map(|value| value.column.filter(|_| value.has_placeholder)) {
            if !bound_fields.contains(&*column) && self.is_kept(&column) {
                self.check_kept(&column, name);
            }
            if !bound_fields.contains(&*column) && !self.has_checked_all_names && self.has_note(&column) {
                (self.has_checked_all_names, self.found.notes.are_stored) = (true, true);
                for name in self
                    .restored
                    .iter()
                    .map(RestoredValue::stand_in)
                    .filter(|token| is_name_token(token))
                {
                    self.notes.check(name, &BTreeSet::new(), &mut self.found.notes);
                }
            }
        }
    }

    pub(super) fn check_text(&mut self, field: &str, text: &str) {
        if self.is_in_stored_document {
            return self.check_kept(field, text);
        }
        let (stored, has_values) = (stored_values(text, self.tokenizer.rules()), !self.restored.is_empty());
        self.note_stored_values(stored.as_deref().unwrap_or_default());
        self.check_copied_columns(stored.as_deref().unwrap_or_default());
        self.check_replaced_columns(text, stored.as_deref().unwrap_or_default());
        self.note_owners_in_sql(stored.as_deref().unwrap_or_default());
        self.found.has_whole_record |= is_replacing_statement(text);
        if stored.is_some() || may_have_statement(field) {
            self.note_conditions_of_statement(text);
        }
        for value in stored.iter().flatten().filter(|_| has_values) {
            let text = value.literals.join(" ");
            if value.has_placeholder || self.has_stand_in(&text) {
                self.found.notes.extend_reach(value.reach);
            }
            match &value.column {
                Some(column) => {
                    self.check_kept(column, &text);
                    self.check_document_in_column(column, value);
                }
                // A placeholder can have any of the request's values.
                None => self.found.has_unknown_column |= value.has_placeholder || self.has_stand_in(&text),
            }
        }
        self.found.has_unparsed_write |= has_values
            && stored.is_none()
            && resembles_storing(text)
            && (may_have_statement(field) || has_syntax_of_storing(text) && !self.has_note(field));
        self.found.has_unknown_column |= self.personal_stand_in.is_some() && may_have_statement(field) && is_call(text);
        let pairs = assignments(text).filter(|_| stored.is_none());
        if has_values && pairs.is_some() {
            self.found.notes.extend_reach(reach_of_mutation(text));
            self.found.has_inline_resource |= self.tokenizer.rules().writes_fhir() && has_inline_resource(text);
        }
        if has_values && stored.is_none() {
            self.check_script(field, text, pairs.is_some());
        }
        match pairs {
            Some(pairs) => {
                for (field, value) in pairs {
                    self.note_value(field, value);
                    self.note_argument(field, value);
                    self.check_kept(field, value);
                }
            }
            None if stored.is_none() && SEARCH_FIELDS.contains(&field) => return,
            None => {}
        }
        self.check_kept(field, text);
        if self.found.with_moved_date.is_none() && self.tokenizer.has_moved_date_in(text) {
            self.found.with_moved_date = Some(field.to_owned());
        }
    }

    /// Notes a kept field that `text` mentions, if that is code in which any value of the request could reach the field.
    /// `has_pairs` says whether its fields were paired with their values.
    fn check_script(&mut self, field: &str, text: &str, has_pairs: bool) {
        let may_be_code =
            may_have_statement(field) || !self.tokenizer.rules().have_rule_for(field) && !self.has_note(field);
        let is_unchecked = || match has_pairs {
            true => defines_variables(text),
            false => is_write_script(text) && Value::parse(text).is_err(),
        };
        if self.found.in_script.is_none() && may_be_code && is_unchecked() {
            self.note_kept_among(names_in(text));
        }
    }

    /// Checks an SQL expression that may build or change a document, as `jsonb_set` does.
    fn check_document_in_column(&mut self, column: &str, value: &StoredValue) {
        if self.tokenizer.rules().have_rule_for(column) {
            return;
        }
        // One string on its own is a value, and no path.
        let may_have_paths = value.literals.len() > 1 || value.has_placeholder;
        for literal in &value.literals {
            match Value::parse(literal) {
                Ok(document) if !matches!(document, Value::Scalar(_)) => self.check_stored_document(&document),
                _ if may_have_paths && (literal.starts_with('{') || !literal.contains(' ')) => {
                    self.note_kept_among(names_in(literal).last().into_iter());
                }
                _ => {}
            }
        }
    }

    /// Notes a `text` that a mutation gives to `field`.
    fn note_argument(&mut self, field: &str, text: &str) {
        self.note_owner(field, text);
        self.note_replaced_note(field);
        self.note_unreadable_date(field, text);
    }

    fn check_stored_document(&mut self, document: &Value) {
        self.is_in_stored_document = true;
        self.check_member("", document, true);
        self.is_in_stored_document = false;
    }

    pub(super) fn note_kept_among<'n>(&mut self, mut names: impl Iterator<Item = &'n str>) {
        let kept = names.find(|name| self.is_kept(name));
        if self.found.in_script.is_none() && kept.is_some() && self.personal_stand_in.is_some() {
            self.found.in_script = kept.map(str::to_owned);
        }
    }
}

/// Returns the statement that a tool makes of arguments such as `set` and `where`, or `columns` and `values`.
fn assembled_statement(arguments: &Value, rules: &Rules) -> Option<String> {
    let text = |names: &[&str]| names.iter().find_map(|name| arguments.member(name)?.as_text());
    // A note can be called `updates` too, and a pivot table has columns and values.
    let has_field = |code: &str| names_in(code).any(|name| rules.have_rule_for(name));
    let assigns_field = |code: &&str| {
        code.split(',')
            .filter_map(|part| part.split_once('='))
            .any(|(column, _)| has_field(column))
    };
    if let Some(assignments) = text(&["set", "set_clause", "setClause", "updates", "assignments"]).filter(assigns_field)
    {
        let condition = text(&["where", "where_clause", "whereClause", "condition"]).filter(|text| !text.is_empty());
        let clause = condition
            .map(|condition| format!(" WHERE {condition}"))
            .unwrap_or_default();
        return Some(format!("UPDATE records SET {assignments}{clause}"));
    }
    let columns = text(&["columns"])
        .filter(|columns| has_field(columns))?
        .trim_matches(['(', ')']);
    let values = text(&["values"])
        .filter(|values| values.contains(|sign: char| sign.is_numeric() || "'\"?:%".contains(sign)))?;
    Some(match values.starts_with('(') {
        true => format!("INSERT INTO records ({columns}) VALUES {values}"),
        false => format!("INSERT INTO records ({columns}) VALUES ({values})"),
    })
}

fn has_object(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_object),
        // Drivers put a single value into an object that states its type.
        Value::Object(members) => members
            .iter()
            .any(|(name, inner)| !["value", "type", "name"].contains(&name.as_str()) || has_object(inner)),
        _ => false,
    }
}

/// Returns an object with these `members`. Strings of JSON are parsed, because GraphQL accepts its `variables` as one.
fn with_parsed_members(members: &[(String, Value)]) -> Value {
    let parse = |(name, value): &(String, Value)| {
        let json = value.as_text().filter(|text| text.trim_start().starts_with(['{', '[']));
        let json = json.filter(|_| has_parameters(name));
        let parsed = json.and_then(|json| Value::parse(json).ok());
        (name.clone(), parsed.unwrap_or_else(|| value.clone()))
    };
    Value::Object(members.iter().map(parse).collect())
}
