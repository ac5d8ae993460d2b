//! The first pass over a row of a table.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::csv::{Cell, Columns};
use crate::document::{Document, Layout, Part};
use crate::envelopes::has_subjects;
use crate::flattened_columns::has_name_of_other;
use crate::json::Value;
use crate::keys::KeyVersion;
use crate::notices::NoticeKind;
use crate::person_fields::{PersonFields, is_general_key, is_own_key};
use crate::planner::{Place, Planner};
use crate::record_forms::FormVerdict;
use crate::rules::{Kind, PersonForm, Rule};

impl Planner<'_> {
    pub(crate) fn plan_row(mut self, columns: &Columns, rules: &[Option<Arc<Rule>>], cells: Vec<Cell>) -> Document {
        let layout = Layout::Row(cells.iter().map(|cell| cell.is_quoted).collect());
        let values: Vec<Value> = cells.into_iter().map(|cell| Value::text(cell.text)).collect();
        let members = columns.headings.iter().zip(rules).zip(&values);
        let members = members.map(|((name, rule), value)| (&**name, rule.as_ref(), value));
        let person_fields =
            PersonFields::collect(members, self.keys.version()).with_preferred_key(self.rules, self.keys.version());
        let person_column = person_fields.first_rule();
        // The rule for a person's `id` matches `doctor.id` too. The sets of earlier releases keep the token that it had.
        let is_other_id = |name: &str, rule: &Rule| {
            let (parent, _) = name.trim().rsplit_once('.').unwrap_or_default();
            let may_change =
                self.keys.version() == KeyVersion::Two || rule.keeps_values() && !is_general_key(&rule.field);
            may_change && rule.is_plain_person_id() && !parent.is_empty() && !has_subjects(parent)
        };
        let has_other_ids = person_column.is_some() && !person_fields.inner_ids.is_empty();
        let other_ids = columns.names.iter().zip(rules).filter(|_| has_other_ids);
        let other_ids: BTreeSet<&String> = other_ids
            .filter_map(|(name, rule)| is_other_id(name, rule.as_ref()?).then_some(name))
            .collect();
        // A heading or a footer can have a name in any column.
        if let Some(rule) = person_column
            .filter(|_| is_caption(&values, rules) || is_footer(&values, rules) || has_labels(&values, rules))
        {
            self.leave_out(NoticeKind::Unidentified, &rule.field);
            return self.finish(Part::LeftOut, layout);
        }
        let listed_people = self.add_listed_people(&person_fields);
        let implied_owner = self.outer_owner.clone();
        let verdict = self.needs_form(&person_fields).then(|| {
            let names = columns.names.iter().map(|name| name.trim()).collect();
            self.judge_form(&names, &person_fields, implied_owner.as_ref(), false)
        });
        let owners = match verdict.unwrap_or(FormVerdict::Undecided) {
            FormVerdict::Undecided => self.find_owners(person_fields, false, implied_owner),
            FormVerdict::Thing(owners) => Some(owners),
            FormVerdict::LeftOut => None,
        };
        let Some(owners) = owners else {
            return self.finish(Part::LeftOut, layout);
        };
        // The row may continue the one above it, as with merged cells.
        if let Some(rule) = person_column.filter(|_| owners.people.is_empty() && self.keys.stores_people()) {
            self.leave_out(NoticeKind::Unidentified, &rule.field);
            return self.finish(Part::LeftOut, layout);
        }
        let mut parts = Vec::with_capacity(values.len());
        self.fields.reserve_exact(rules.iter().flatten().count());
        let names = columns.names.iter().zip(&columns.headings);
        for (value, ((name, heading), rule)) in values.into_iter().zip(names.zip(rules)) {
            if rule.as_ref().is_none_or(|rule| rule.kind == Kind::Remove) && !name.is_empty() {
                if rule.is_none() {
                    self.notices.add(NoticeKind::NoRule, name);
                }
                self.notices.add_removed(name);
                self.note_removed_value(&value, [heading, ""], owners.people.first().copied());
                parts.push(Part::Removed);
                continue;
            }
            let place = Place {
                name,
                rule: rule.as_ref(),
                person: owners.people.first().copied(),
                is_record_id: owners.has_record_ids && is_own_key(name, rule.as_ref(), self.keys.version())
                    || other_ids.contains(&name),
                has_other_name: rule.as_ref().is_some_and(|rule| {
                    rule.kind == Kind::Name
                        && (owners.may_have_other_name(name, &value)
                            || has_name_of_other(name, rule, self.keys.version()))
                }),
                is_in_own_record: owners.is_own_record,
                ..Place::default()
            };
            parts.push(self.plan(value, place));
        }
        self.note_doubts(0, &owners);
        self.note_related_people(0, owners.people.first().copied());
        let row = self.guard_unowned_fields(Part::record(owners.people, Part::Row(parts)), (0, 0), None, false);
        let row = Part::record(listed_people, row);
        let row = Part::record(std::mem::take(&mut self.mentioned_people), row);
        self.finish(row, layout)
    }
}

/// Returns whether a row of several columns has nothing but words in one cell, as a heading or a footer does.
fn is_caption(values: &[Value], rules: &[Option<Arc<Rule>>]) -> bool {
    let cells = values.iter().zip(rules);
    let mut texts = cells.filter_map(|(value, rule)| Some((value.as_text().filter(|text| !text.is_empty())?, rule)));
    // Some ids have spaces too.
    let has_words = |(text, rule): (&str, &Option<Arc<Rule>>)| {
        let could_be_id = || {
            let letter_count = text.matches(char::is_alphabetic).count();
            // A kept id would show `DOB 1980-05-01`.
            let fits = |rule: &Arc<Rule>| match rule.kind {
                Kind::Person(PersonForm::Keep) => letter_count == 0,
                _ => rule.names_person() && letter_count <= 3,
            };
            text.is_ascii() && rule.as_ref().is_some_and(fits)
        };
        text.contains(' ') && !could_be_id()
    };
    values.len() > 2 && texts.next().is_some_and(has_words) && texts.next().is_none()
}

/// Returns whether a row is like `Total for Ann Smith,,,100` or `"SMITH,ANN",,,`, with words where an id would be kept.
fn is_footer(values: &[Value], rules: &[Option<Arc<Rule>>]) -> bool {
    const CELLS_MAX: usize = 2;
    const LETTERS_MIN: usize = 5;
    let cells = values.iter().zip(rules);
    let cells = || {
        cells
            .clone()
            .filter_map(|(value, rule)| Some((value.as_text().filter(|text| !text.is_empty())?, rule)))
    };
    let has_words = |(text, rule): (&str, &Option<Arc<Rule>>)| {
        rule.as_ref()
            .is_some_and(|rule| rule.kind == Kind::Person(PersonForm::Keep))
            && text.trim().contains([' ', ','])
            && text.matches(char::is_alphabetic).count() >= LETTERS_MIN
    };
    values.len() > CELLS_MAX && cells().nth(CELLS_MAX).is_none() && cells().any(has_words)
}

/// Returns whether a row is like `Patient:,Ann Smith,DOB:,1980-05-15`, the title of a further export.
fn has_labels(values: &[Value], rules: &[Option<Arc<Rule>>]) -> bool {
    const LABEL_BYTES_MAX: usize = 32;
    let is_label = |text: &str| {
        text.len() <= LABEL_BYTES_MAX && text.starts_with(char::is_alphabetic) && text.trim_end().ends_with(':')
    };
    let cells = || {
        values
            .iter()
            .zip(rules)
            .filter_map(|(value, rule)| Some((value.as_text()?, rule)))
    };
    let has_person = |rule: &Option<Arc<Rule>>| rule.as_ref().is_some_and(|rule| rule.names_person());
    let Some(((first, _), (id, _))) = cells()
        .find(|(text, _)| !text.is_empty())
        .zip(cells().find(|(_, rule)| has_person(rule)))
    else {
        return false;
    };
    let is_no_id = || id.is_empty() || is_label(id) || id.contains(' ') && !id.contains(char::is_numeric);
    is_label(first) && is_no_id()
        || ["patient", "patient name"]
            .iter()
            .any(|label| id.eq_ignore_ascii_case(label))
}
