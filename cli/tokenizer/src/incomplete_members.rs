//! Remembers the lists and objects that were not shown whole. A write that relies on what it has seen of one would destroy the rest.

use std::collections::BTreeSet;

use crate::document::{MemberName, Part};
use crate::envelopes::{is_wrapped_value, is_wrapper};
use crate::fhir::is_mask;
use crate::field_names::{has_conditions, is_foreign_key, precedes_person};
use crate::json::{Value, is_identifier};
use crate::person_fields::{is_general_key, is_named_id};
use crate::place::Place;
use crate::planner::Planner;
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

/// The names of the lists and objects that a rule removes from a document, each with whether it is in somebody's record.
pub(crate) type RemovedMembers = BTreeSet<(String, Loss, bool)>;

impl Planner<'_> {
    /// Plans a `value` whose rule removes it. FHIR has too many elements of one name to tell by that what a write replaces.
    pub(crate) fn plan_removal(&mut self, value: &Value, place: Place<'_>) -> Part {
        let loss = match value {
            _ if !self.is_response || place.is_fhir || value.is_empty() || is_wrapped_value(value) => None,
            Value::Array(_) => Some(Loss::Items),
            Value::Object(_) => Some(Loss::Members),
            _ => None,
        };
        let member = loss.map(|loss| (place.printable_name().to_owned(), loss, place.person.is_some()));
        self.removed_members.extend(member);
        Part::Removed
    }
}

/// The greatest loss of any member with each name. As for rules, only letters and digits count.
pub(crate) struct IncompleteMembers(Recent<String, Loss>);

impl IncompleteMembers {
    pub(crate) fn new() -> Self {
        Self(Recent::new(NAMES_MAX))
    }

    /// Notes what the member `name` has lost of its `part`. It is shown as `value`, or not at all.
    pub(crate) fn remember(&mut self, name: &str, part: &Part, value: Option<&Value>, is_in_record: bool) {
        let loss = match (part, value) {
            (Part::Required(part, _) | Part::Record(_, part) | Part::Doubtful(part), _) => {
                return self.remember(name, part, value, is_in_record);
            }
            (Part::Array { items, .. }, Some(Value::Array(values))) if values.len() < items.len() => Loss::Items,
            (Part::Array { .. }, Some(value)) if !is_whole(part, value) => Loss::Values,
            (Part::Array { .. }, None) => Loss::Items,
            (Part::Object(_), None) => Loss::Members,
            (Part::Removed | Part::Field(_), None) => Loss::Unknown,
            (Part::Object(_), Some(value)) if !is_whole(part, value) => Loss::Members,
            _ => return,
        };
        self.remember_loss(name, loss, is_in_record);
    }

    /// Notes the `loss` of the member `name`. Outside a record, `items` has those of a page, and `filters` repeats its request.
    pub(crate) fn remember_loss(&mut self, name: &str, loss: Loss, is_in_record: bool) {
        // Such an object has the whole content of a record or a message, even beside its id.
        let has_content = loss <= Loss::Members && ["data", "node", "value"].contains(&name);
        let is_field = is_in_record && !has_content || !is_wrapper(name) && !has_conditions(name);
        if is_field && self.loss_of(name) < Some(loss) {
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
            Part::Array { .. } => self.remember(name, part, value, false),
            Part::Object(members) => {
                for (member, list) in members.iter().filter(|(_, list)| matches!(list, Part::Array { .. })) {
                    if let Some(wrapper) = member.printable().filter(|member| is_wrapper(member)) {
                        self.remember(name, list, value.and_then(|value| value.member(wrapper)), false);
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

/// Returns whether nothing of `part` is missing or masked in the value as which it is `shown`.
fn is_whole(part: &Part, shown: &Value) -> bool {
    match (part, shown) {
        (Part::Removed | Part::LeftOut, _) => false,
        // A null can be the API's own.
        (Part::Empty(_), _) => true,
        (_, Value::Null) => false,
        (Part::Required(part, _), _) => !is_mask(shown) && is_whole(part, shown),
        (Part::Record(_, part) | Part::Doubtful(part), _) => is_whole(part, shown),
        (Part::Array { items, .. }, Value::Array(values)) => {
            items.len() == values.len() && items.iter().zip(values).all(|(item, value)| is_whole(item, value))
        }
        (Part::Object(members), Value::Object(values)) => {
            let mut pairs = members.iter().zip(values);
            members.len() == values.len() && pairs.all(|((_, member), (_, value))| is_whole(member, value))
        }
        _ => true,
    }
}

/// Returns whether `members` are those of a record with its own id or its person's, and not those of a page or a message.
pub(crate) fn have_id(members: &[(MemberName, Part)]) -> bool {
    let mut names = members.iter().filter_map(|(name, _)| name.printable());
    names.any(|name| is_named_id(name) || is_general_key(name) || is_foreign_key(name) && precedes_person(name))
}
