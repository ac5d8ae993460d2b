//! Collects the fields whose values were removed or need attention, so that the user is told about each once.

use std::collections::{BTreeMap, HashSet};

/// The maximum number of notices. Documents that are keyed by ids could have any number of fields.
const NOTICES_MAX: usize = 500;

/// Why the user should know about a field. Except for `Unlogged`, its value was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NoticeKind {
    /// The field has no rule.
    NoRule,
    /// The value does not fit the field's kind.
    WrongForm,
    /// The value is a date outside a person's record.
    NoPerson,
    /// The value is free text, and no name of its person is known.
    NoName,
    /// The element has a FHIR `modifierExtension`, without which it could mean the opposite.
    Modified,
    /// The record needs a stored key, but this field does not say whose.
    Unidentified,
    /// People are stored, but this name was outside a person's record.
    Unlogged,
}

impl NoticeKind {
    /// Returns the words that introduce a list of the affected fields.
    pub fn description(self) -> &'static str {
        match self {
            Self::NoRule => "removed the fields without a rule",
            Self::WrongForm => "removed values that do not fit their kind or date format",
            Self::NoPerson => "removed dates outside a record with a person field",
            Self::NoName => "removed free text whose person has no known name",
            Self::Modified => "removed elements with a modifierExtension",
            Self::Unidentified => "left out records whose person cannot be identified by",
            Self::Unlogged => "found names in data without a person field, which is neither logged nor erased",
        }
    }
}

/// A field that the user should know about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Notice {
    /// The reason.
    pub kind: NoticeKind,
    /// The field's name. It never holds a value.
    pub field: String,
}

#[derive(Default)]
pub(crate) struct Notices {
    seen: BTreeMap<NoticeKind, HashSet<String>>,
    count: usize,
    pub(crate) unreported: Vec<Notice>,
}

impl Notices {
    pub(crate) fn add(&mut self, kind: NoticeKind, field: &str) {
        let fields = self.seen.entry(kind).or_default();
        let field = if self.count < NOTICES_MAX { field } else { "and more" };
        if !fields.contains(field) {
            fields.insert(field.to_owned());
            self.count += 1;
            self.unreported.push(Notice {
                kind,
                field: field.to_owned(),
            });
        }
    }
}
