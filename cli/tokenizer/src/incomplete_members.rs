//! Remembers the lists and objects that were not shown whole. A write that relies on what it has seen of one would destroy the rest.

use crate::document::Part;
use crate::envelopes::is_wrapper;
use crate::json::{Value, is_identifier};
use crate::recent::Recent;
use crate::rules::normalize;

/// The number of names that are remembered.
const NAMES_MAX: usize = 10_000;

/// What a list or an object has lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// Its whole value, which may have been a list or a single one.
    Unknown,
    /// Some members of an object. A write that merges objects leaves them alone.
    Members,
    /// Some values inside the items of a list, which have kept their positions.
    Values,
    /// Some items, so that the others have moved.
    Items,
}

/// The greatest loss of any member with each name. As for rules, only letters and digits count.
pub(crate) struct IncompleteMembers(Recent<String, Loss>);

impl IncompleteMembers {
    pub(crate) fn new() -> Self {
        Self(Recent::new(NAMES_MAX))
    }

    /// Notes what the member `name` has lost of its `part`. It is shown as `value`, or not at all.
    pub(crate) fn remember(&mut self, name: &str, part: &Part, value: Option<&Value>) {
        let loss = match (part, value) {
            (Part::Required(part, _) | Part::Record(_, part) | Part::Doubtful(part), _) => {
                return self.remember(name, part, value);
            }
            (Part::Array { items, .. }, Some(Value::Array(values))) if values.len() < items.len() => Loss::Items,
            (Part::Array { items, .. }, Some(Value::Array(values))) if items.iter().zip(values).any(has_lost_value) => {
                Loss::Values
            }
            (Part::Array { .. }, None) => Loss::Items,
            (Part::Object(_), None) => Loss::Members,
            (Part::Removed, None) => Loss::Unknown,
            (Part::Object(_), Some(Value::Object(_))) if has_removed_value(part) => Loss::Members,
            _ => return,
        };
        // Such a member has the records of a page, and is no field.
        if self.loss_of(name) < Some(loss) && !is_wrapper(name) {
            self.0.insert(normalize(name), loss, 1);
        }
    }

    /// Does the same for the list in the response to a `path` such as `/patients/7/allergies`, which names it.
    pub(crate) fn remember_list_at(&mut self, path: &str, part: &Part, value: Option<&Value>) {
        // `v1` and `R4` are versions.
        let is_id = |segment: &str| {
            segment.contains(char::is_numeric) && !(segment.len() == 2 && segment.starts_with(['v', 'V', 'r', 'R']))
        };
        let parts = path.trim_end_matches('/').trim_end_matches(".json").rsplit_once('/');
        let Some((_, name)) = parts.filter(|(record, name)| record.split('/').any(is_id) && is_identifier(name)) else {
            return;
        };
        match part {
            Part::Record(_, part) => self.remember_list_at(path, part, value),
            Part::Array { .. } => self.remember(name, part, value),
            Part::Object(members) => {
                for (member, list) in members.iter().filter(|(_, list)| matches!(list, Part::Array { .. })) {
                    if let Some(wrapper) = member.printable().filter(|member| is_wrapper(member)) {
                        self.remember(name, list, value.and_then(|value| value.member(wrapper)));
                    }
                }
            }
            _ => {}
        }
    }

    pub(crate) fn loss_of(&self, name: &str) -> Option<Loss> {
        self.0.get(&normalize(name)).copied()
    }
}

/// Returns whether an item has lost anything. A null can be the API's own.
fn has_lost_value((item, shown): (&Part, &Value)) -> bool {
    *shown == Value::Null && !matches!(item, Part::Empty(_)) || has_removed_value(item)
}

fn has_removed_value(part: &Part) -> bool {
    match part {
        Part::Removed | Part::LeftOut => true,
        Part::Array { items, .. } => items.iter().any(has_removed_value),
        Part::Object(members) => members.iter().any(|(_, part)| has_removed_value(part)),
        Part::Record(_, part) | Part::Doubtful(part) | Part::Required(part, _) => has_removed_value(part),
        _ => false,
    }
}
