//! Remembers the lists that were not shown whole. A write that relies on what it has seen of one would destroy the rest.

use crate::document::Part;
use crate::json::Value;
use crate::recent::Recent;

/// The number of names that are remembered.
const NAMES_MAX: usize = 10_000;

/// What a list has lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListLoss {
    /// Some values inside its items, which have kept their positions.
    Values,
    /// Some items, so that the others have moved.
    Items,
}

/// The greatest loss of any list with each name.
pub(crate) struct ShownLists(Recent<String, ListLoss>);

impl ShownLists {
    pub(crate) fn new() -> Self {
        Self(Recent::new(NAMES_MAX))
    }

    /// Notes what the member `name` has lost, if its `part` is a list. It is shown as `value`.
    pub(crate) fn remember(&mut self, name: &str, part: &Part, value: Option<&Value>) {
        let loss = match (part, value) {
            (Part::Required(part, _), _) => return self.remember(name, part, value),
            (Part::Array { items, .. }, Some(Value::Array(values))) if values.len() < items.len() => ListLoss::Items,
            (Part::Array { items, .. }, Some(Value::Array(values)))
                if values.contains(&Value::Null) || items.iter().any(has_removed_value) =>
            {
                ListLoss::Values
            }
            _ => return,
        };
        if self.loss_of(name) < Some(loss) {
            self.0.insert(name.to_owned(), loss, 1);
        }
    }

    pub(crate) fn loss_of(&self, name: &str) -> Option<ListLoss> {
        self.0.get(name).copied()
    }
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
