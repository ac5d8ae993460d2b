//! The first pass over a row of a table.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::captions::CaptionFilter;
use crate::csv::{Cell, Columns};
use crate::document::{Document, Layout, Part};
use crate::envelopes::has_subjects;
use crate::flattened_columns::{has_name_of_other, has_shared_date};
use crate::json::Value;
use crate::keys::KeyVersion;
use crate::notices::NoticeKind;
use crate::person_fields::{PersonFields, is_general_key, is_own_key};
use crate::place::Place;
use crate::planner::Planner;
use crate::record_forms::FormVerdict;
use crate::rules::{Kind, Rule, Rules};

/// What is known of the table whose rows are being read.
#[derive(Default)]
pub(crate) struct TablePlan {
    pub(crate) columns: Arc<Columns>,
    /// The rule for each column.
    rules: Vec<Option<Arc<Rule>>>,
    /// The positions of the columns whose dates are not those of a row's person.
    shared_dates: BTreeSet<usize>,
    captions: CaptionFilter,
}

impl TablePlan {
    pub(crate) fn new(columns: Arc<Columns>, rules: &Rules, version: KeyVersion) -> Self {
        let rules = rules.for_columns(&columns, version);
        let is_shared = |((name, rule), position): ((&String, &Option<Arc<Rule>>), usize)| {
            has_shared_date(name, rule.as_ref()?, &columns.names).then_some(position)
        };
        Self {
            shared_dates: columns
                .names
                .iter()
                .zip(&rules)
                .zip(0..)
                .filter_map(is_shared)
                .collect(),
            rules,
            columns,
            captions: CaptionFilter::default(),
        }
    }
}

impl Planner<'_> {
    pub(crate) fn plan_row(mut self, table: &mut TablePlan, cells: Vec<Cell>) -> Document {
        let (columns, rules) = (&table.columns, &table.rules);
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
        if let Some(rule) = person_column.filter(|_| table.captions.is_caption(&values, rules)) {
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
                person: owners
                    .people
                    .first()
                    .copied()
                    .filter(|_| !table.shared_dates.contains(&parts.len())),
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
