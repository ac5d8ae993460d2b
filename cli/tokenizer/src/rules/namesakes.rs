//! Keeps a rule from applying to a field that only resembles its own. If `Guardian?` is kept, a `Guardian`
//! beside it is not, and if the column `Employee #` has the person, `Employee` does not.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;

use super::{Rule, Rules, normalize};
use crate::csv::Columns;
use crate::field_names::{is_foreign_key, is_kept_by_accident, stem_of};
use crate::json::{Value, is_number};
use crate::keys::KeyVersion;
use crate::person_fields::{is_counter, is_named_id, single_id};
use crate::person_ids::is_person_id;
use crate::place::Place;

/// The members whose fields have a figure about many records, as Prisma's `_count.id` does. A plain `max` or `min`
/// can have one person's record.
const AGGREGATES: [&str; 10] = [
    "_avg",
    "_count",
    "_max",
    "_min",
    "_sum",
    "avg",
    "count",
    "countDistinct",
    "counts",
    "sum",
];

impl Rules {
    /// Returns the rule for each column.
    pub(crate) fn for_columns(&self, columns: &Columns, version: KeyVersion) -> Vec<Option<Arc<Rule>>> {
        let exact_names: HashSet<&str> = columns.names.iter().map(|name| name.trim()).collect();
        let rule_for = |(name, heading): (&String, &String)| {
            // A name such as `column 3` only hides a heading, and another one in the next table.
            self.for_column(name).filter(|_| name == heading).filter(|rule| {
                let is_for_other = self.is_namesake(name, rule, version) && exact_names.contains(&*rule.field);
                !(is_for_other || is_kept_by_accident(name, rule))
            })
        };
        let pairs = columns.names.iter().zip(&columns.headings);
        pairs.map(|pair| rule_for(pair).cloned()).collect()
    }

    /// Removes those `rules` of an object's `members` that are meant for another field.
    pub(crate) fn remove_for_namesakes<'r, 'a: 'r>(
        &self,
        place: Place<'_>,
        members: &[(String, Value)],
        rules: impl Iterator<Item = &'r mut Option<&'a Arc<Rule>>>,
        version: KeyVersion,
    ) {
        let fields = members.iter().filter(|(name, value)| !is_counter(name, value));
        let exact_names = LazyCell::new(|| fields.map(|(name, _)| name.trim()).collect::<HashSet<_>>());
        let has_own_id = LazyCell::new(|| {
            let mut ids = members.iter().filter(|(name, _)| name.eq_ignore_ascii_case("id"));
            ids.any(|(_, id)| single_id(id).is_some_and(is_person_id))
        });
        let has_figures = LazyCell::new(|| is_aggregate(place, members, version));
        let has_several_people = LazyCell::new(|| {
            members
                .iter()
                .any(|(name, _)| self.name_person(name) && !is_named_id(name))
        });
        for ((name, value), rule) in members.iter().zip(rules) {
            rule.take_if(|rule| match place.person.map(|_| place.name) {
                // Each of its values can be from another row.
                _ if *has_figures && (rule.names_person() || !rule.keeps_values() && *has_several_people) => true,
                _ if is_counter(name, value) => version == KeyVersion::Two && rule.names_person() && *has_own_id,
                // An insurance with an id of its own is a plan, whose code is not the person's.
                Some(parent) if name == "code" && is_kept_by_accident(&format!("{}.code", stem_of(parent)), rule) => {
                    !members.iter().any(|(name, _)| is_named_id(name))
                }
                _ if *name == rule.field => false,
                _ => {
                    self.is_namesake(name, rule, version) && exact_names.contains(&*rule.field)
                        || name.ends_with('#') && is_kept_by_accident(name, rule)
                }
            });
        }
    }

    /// Returns whether `name` is another spelling of the field of a `rule` that must not apply to both.
    fn is_namesake(&self, name: &str, rule: &Rule, version: KeyVersion) -> bool {
        // `_id` and `id` are both ids, and so are `MRN` and `mrn`.
        let may_be_id =
            || rule.is_plain_person_id() || is_foreign_key(name) || name.trim().eq_ignore_ascii_case(&rule.field);
        (rule.keeps_values() || rule.names_person() && version == KeyVersion::Two && !may_be_id())
            && name.trim() != rule.field
            && !self.kept_namesakes.contains(name.trim())
            && normalize(name) == normalize(&rule.field)
    }
}

/// Returns whether the object at `place` is such a member. Without Prisma's underscore, it must have only numbers among
/// its `members`.
pub(crate) fn is_aggregate(place: Place<'_>, members: &[(String, Value)], version: KeyVersion) -> bool {
    let is_figure = |(_, value): &(String, Value)| match value {
        Value::Scalar(figure) => is_number(figure.as_str()),
        value => *value == Value::Null,
    };
    version == KeyVersion::Two
        && !place.is_item
        && AGGREGATES.iter().any(|other| other.eq_ignore_ascii_case(place.name))
        && (place.name.starts_with('_') || members.iter().all(is_figure))
}
