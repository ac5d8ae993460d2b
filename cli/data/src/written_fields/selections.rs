//! Notes how a write selects its records. A name's token looks unique and a number's stand-in looks ordered, but their
//! values would select other records than the program means.

use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{field_words, find_tokens, is_name_token};

use super::{FieldChecker, has_name_token};
use crate::named_people::{compile, where_clause, without_comments};
use crate::replaced_members::has_id;
use crate::write_scripts::names_in;

/// The operators that compare by order.
const ORDERINGS: [&str; 9] = ["between", "ge", "greater", "gt", "gte", "le", "less", "lt", "lte"];

/// What the conditions of a write have.
#[derive(Default)]
pub(crate) struct Selection {
    /// Whether its path ends with a word such as `deleteMany`.
    is_deletion: bool,
    has_condition: bool,
    /// Whether the write has the key of a record, or selects by a person field.
    has_key: bool,
    /// Whether a condition has the token of a name or an address.
    has_name: bool,
    /// Whether one compares a stand-in by its order.
    pub(crate) has_range: bool,
}

impl Selection {
    /// Returns whether only other fields than ids select the records, so that those can be anybody's.
    pub(crate) fn lacks_key(&self) -> bool {
        self.has_condition && !self.has_key
    }

    /// Returns whether the write would reach its person's namesakes too.
    pub(crate) fn has_only_name(&self) -> bool {
        self.has_name && !self.has_key
    }

    /// Notes what the `path` of the write says.
    pub(super) fn add_path(&mut self, path: &str) {
        let action = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        self.has_key |= path.split('/').any(has_id);
        self.is_deletion |= field_words(action)
            .iter()
            .any(|word| ["delete", "destroy", "remove"].contains(&&**word));
    }
}

impl FieldChecker<'_> {
    /// Notes a `text` in `field`, which may select records. It `is_condition` if it has names and operators itself.
    pub(super) fn note_selecting_value(&mut self, field: &str, text: &str, is_condition: bool) {
        if !self.changes_selected_records() {
            return;
        }
        if is_condition {
            return self.note_condition(text);
        }
        let selects = self.is_in_condition || self.is_in_query;
        let rules = self.tokenizer.rules();
        let names = || self.path.iter().flat_map(|name| name.split("__")).chain([field]);
        let is_key = |name: &str| self.notes.is_key(name) || selects && rules.name_person(name) || name == "identifier";
        let (has_key, has_rule) = (names().any(is_key), names().any(|name| rules.have_rule_for(name)));
        let selection = &mut self.found.selection;
        selection.has_key |= has_key;
        // A query can also have options.
        selection.has_condition |= self.is_in_condition || self.is_in_query && has_rule;
        if selects {
            selection.has_name |= has_name_token(&Value::text(text));
            self.note_range_in(text);
        }
    }

    /// Notes the `members` that are like `"$gt": STAND-IN` or `id__lt=STAND-IN`.
    pub(super) fn note_ranges(&mut self, members: &[(String, Value)]) {
        let is_range = |(name, value): &(String, Value)| {
            let is_operator = |word: &String| ORDERINGS.contains(&&**word);
            (name.contains(['<', '>']) && name != "<>" || field_words(name).iter().rev().take(2).any(is_operator))
                && self.has_stand_in(&value.to_json())
        };
        let selects = (self.is_in_condition || self.is_in_query) && self.changes_selected_records();
        self.found.selection.has_range |= selects && members.iter().any(is_range);
    }

    /// Notes the conditions of `text`, if that is an `UPDATE` or a `DELETE` in SQL, or a mutation in GraphQL.
    pub(super) fn note_conditions_of_statement(&mut self, text: &str) {
        static WRITE: LazyLock<Regex> =
            LazyLock::new(|| compile(r"(?i-u)(?:^|[;)])\s*(?:delete\s+from|update\s+(?u:\S+)(?:\s+\w+){0,2}\s+set)\s"));
        static ARGUMENT: LazyLock<Regex> =
            LazyLock::new(|| compile(r"(?-u)\b(?:where|filter)\s*:\s*\{((?u:[^{}]|\{[^{}]*\})*)"));
        if self.restored.is_empty() {
            return;
        }
        let code = without_comments(text);
        if let Some(write) = WRITE.find(&code) {
            let rest = &code[write.start()..];
            if let Some(clause) = where_clause(rest) {
                self.note_condition(&rest[clause]);
            }
        } else if text.trim_start().starts_with("mutation") {
            ARGUMENT
                .captures_iter(text)
                .for_each(|parts| self.note_condition(&parts[1]));
        }
    }

    /// Returns whether the request is an update or a deletion. Any other POST with a condition is more likely a search.
    fn changes_selected_records(&self) -> bool {
        (self.found.may_update || self.found.is_certain_write || self.found.selection.is_deletion)
            && !self.is_in_read
            && !self.may_be_search
    }

    fn note_condition(&mut self, condition: &str) {
        if self.is_in_read || self.may_be_search {
            return;
        }
        let has_key =
            names_in(condition).any(|name| self.notes.is_key(name) || self.tokenizer.rules().name_person(name));
        let selection = &mut self.found.selection;
        selection.has_condition = true;
        selection.has_key |= has_key;
        selection.has_name |= find_tokens(condition).any(|range| is_name_token(&condition[range]));
        self.note_range_in(condition);
    }

    fn note_range_in(&mut self, condition: &str) {
        static BOUND: LazyLock<Regex> = LazyLock::new(|| {
            compile(r#"(?i-u)(?:(?:^|(?u:[^<=-]))[<>]=?|\bbetween|(?:\b|_)[gl](?:te?|e)[.:\s])\s*['"]?([\w-]+)"#)
        });
        self.found.selection.has_range |= BOUND.captures_iter(condition).any(|parts| self.has_stand_in(&parts[1]));
    }
}
