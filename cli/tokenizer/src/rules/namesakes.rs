//! Tells apart the fields of one record whose names differ only in signs or in case. If `Guardian?` is kept, a `Guardian`
//! beside it is not, and if the column `Employee #` has the person, `Employee` does not.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;

use super::{Kind, Rule, Rules, normalize};
use crate::csv::Columns;
use crate::field_names::{is_foreign_key, is_kept_by_accident};
use crate::json::Value;
use crate::keys::KeyVersion;

impl Rules {
    /// Returns the rule for each column.
    pub(crate) fn for_columns(&self, columns: &Columns, version: KeyVersion) -> Vec<Option<Arc<Rule>>> {
        let exact_names: HashSet<&str> = columns.names.iter().map(|name| name.trim()).collect();
        let rule_for = |(name, heading): (&String, &String)| {
            // A name such as `column 3` only hides a heading, and another one in the next table.
            self.for_column(name).filter(|_| name == heading).filter(|rule| {
                // `_id` and `id` are both ids, and so are `MRN` and `mrn`.
                let may_be_id =
                    rule.is_plain_person_id() || is_foreign_key(name) || name.trim().eq_ignore_ascii_case(&rule.field);
                let is_exact = rule.keeps_values() || rule.names_person() && version == KeyVersion::Two && !may_be_id;
                let is_for_other = is_exact && self.is_namesake(name, rule) && exact_names.contains(&*rule.field);
                !(is_for_other || is_kept_by_accident(name, rule))
            })
        };
        let pairs = columns.names.iter().zip(&columns.headings);
        pairs.map(|pair| rule_for(pair).cloned()).collect()
    }

    /// Removes those `rules` of an object's `members` that are meant to keep another one of them.
    pub(crate) fn remove_for_namesakes<'r, 'a: 'r>(
        &self,
        members: &[(String, Value)],
        rules: impl Iterator<Item = &'r mut Option<&'a Arc<Rule>>>,
    ) {
        let exact_names = LazyCell::new(|| members.iter().map(|(name, _)| name.trim()).collect::<HashSet<_>>());
        for ((name, _), rule) in members.iter().zip(rules) {
            rule.take_if(|rule| {
                rule.kind == Kind::Keep
                    && *name != rule.field
                    && exact_names.contains(&*rule.field)
                    && self.is_namesake(name, rule)
            });
        }
    }

    /// Returns whether `name` is another spelling of the field of `rule`, and is not kept by a rule of its own.
    fn is_namesake(&self, name: &str, rule: &Rule) -> bool {
        name.trim() != rule.field
            && !self.kept_namesakes.contains(name.trim())
            && normalize(name) == normalize(&rule.field)
    }
}
