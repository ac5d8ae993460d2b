//! Collects the fields whose values were removed or need attention, so that the user is told about each once.

use std::collections::{BTreeMap, BTreeSet, HashSet};

/// The maximum number of notices. Documents that are keyed by ids could have any number of fields.
const NOTICES_MAX: usize = 500;

/// The maximum number of removed fields that a program is told about in one response.
const REMOVED_FIELDS_MAX: usize = 50;

/// Why the user should know about a field. For most kinds, its value or its record was removed.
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
    /// The value is free text or the text of a code, and its person's name may have been forgotten.
    Forgotten,
    /// The value is the text of a code, and no name of its person is known.
    Unsearched,
    /// The value is free text beyond the limits.
    TooLong,
    /// The value is free text, and the earlier texts of its document have used up the replacements.
    TooManyReplacements,
    /// The value is free text in a server-sent event, and may continue in the next one.
    PossiblePiece,
    /// The value is free text with a word that can be its person's name or a negation.
    PossibleNegation,
    /// The value is a date that may be a placeholder, which would reveal how far its person's dates are moved.
    Placeholder,
    /// The value is a birthday in UTC whose local day may be the next one, which cannot be seen without its time.
    EasternMidnight,
    /// The value is only a year or a month, so it can change places with an exact date in another record.
    PartialDate,
    /// The value may repeat another person's short value that the program has written, or equal it by chance.
    PossibleEcho,
    /// The value is a kept number, code or URL that has a known value of its person.
    KnownNumber,
    /// The value is a list that is as long as one that has lost a record.
    Unpaired,
    /// The field is a FHIR modifier that cannot be kept. Without it, its resource could mean the opposite.
    Modified,
    /// The resource has a type that FHIR R4 lacks.
    UnknownResource,
    /// The record needs a stored key, but this field does not say whose.
    Unidentified,
    /// The record needs a stored key, but this field has a number in scientific notation.
    Rounded,
    /// The record needs a stored key and has this personal value, but no field says whose it is.
    NoPersonField,
    /// The record's `id` would be taken for a person's, but the name of this field says that it has the person's id.
    TwoIds,
    /// The record has the `id` of two tables, and either could be the person's.
    JoinedIds,
    /// The record is an account, whose `id` may be a patient's or an employee's.
    Account,
    /// The record has an `id` beside this field, and the rules do not say whether such a record is a person's.
    UnknownForm,
    /// The `id` in this member was taken for a person's, although the rules do not say so.
    DoubtfulId,
    /// The rules do not say whether an inner `id` is a stored person's, so its object was removed.
    UndecidedId,
    /// The member may describe a person whose key is missing.
    DoubtfulMember,
    /// The record in a file has this field, and counts as a thing because the rules list its form.
    ListedThing,
    /// The value is a JSON number, and its token is a string.
    NumberAsText,
    /// The name of a JSON member may be a value, and has become a token.
    ValueAsName,
    /// The field says whose record it is, and so does an earlier one.
    SeveralPeople,
}

impl NoticeKind {
    /// Returns whether whole records are left out, because it is unknown whose they are.
    pub fn lacks_owner(self) -> bool {
        matches!(
            self,
            Self::Unidentified
                | Self::Rounded
                | Self::NoPersonField
                | Self::TwoIds
                | Self::JoinedIds
                | Self::Account
                | Self::UnknownForm
        )
    }

    /// Returns the words that introduce a list of the affected fields.
    pub fn description(self) -> &'static str {
        match self {
            Self::NoRule => "removed the fields without a rule",
            Self::WrongForm => "removed values that do not fit their kind or date format",
            Self::NoPerson => "removed dates outside a record with a person field",
            Self::NoName => "removed free text whose person has no known name, or only a part of it",
            Self::Forgotten => "removed texts, because there are too many people to remember their names",
            Self::Unsearched => "kept the texts of codes without knowing their patient's name, which they may contain",
            Self::ListedThing => {
                "did not take some records for people, because 'other_records' in the rules lists their fields"
            }
            Self::DoubtfulId => {
                "took some inner ids for those of its own people, and logs their use; confirm that with the kind person, or \
                 give the kind id to"
            }
            Self::UndecidedId => {
                "removed members whose id may or may not be one of its own people's; to show them, give the kind person or id to"
            }
            Self::DoubtfulMember => "removed members that may describe an erased or denied person",
            Self::TooLong => "removed text with more than 8 MiB, or more than 200,000 values to replace",
            Self::TooManyReplacements => "removed the texts beyond 200,000 replacements in one JSON document",
            Self::PossibleNegation => "removed free text with a word that can be its person's name or mean \"not\"",
            Self::PossiblePiece => {
                "removed free text from events, because a name may be divided between two; if each event has whole texts, \
                 add whole_events = true at the top of the rules to show"
            }
            Self::Placeholder => "removed dates that may be placeholders",
            Self::EasternMidnight => {
                "took birthdays at their day in UTC, although their time is midnight further east, so ages may be a day too \
                 high; export as plain dates the field"
            }
            Self::PartialDate => {
                "moved years or months from their last day, so they can seem to follow a death or another date within them"
            }
            Self::PossibleEcho => "removed values that may repeat a name or an id that the program has written",
            Self::KnownNumber => {
                "removed numbers, codes and systems that have a date or a known value of their patient"
            }
            Self::Unpaired => "removed lists that may pair by position with records that were left out",
            Self::UnknownResource => "left out resources whose type is not in FHIR R4",
            Self::Modified => "left out resources that could mean something else without",
            Self::Unidentified => "left out records whose person cannot be identified by",
            Self::Rounded => {
                "left out records whose id may be rounded, because it is written like 1e+05; export as text the field"
            }
            Self::NoPersonField => {
                "left out records that may be an erased person's, because they have no person field, but"
            }
            Self::TwoIds => {
                "left out records whose 'id' may not be a person's; if the person's id is in one of these fields, give it the \
                 kind person"
            }
            Self::JoinedIds => {
                "left out records that have the ids of two tables, because it is unclear which is the person's; select \
                 that as patient_id, beside"
            }
            Self::Account => {
                "left out accounts, which may be the patients' or the staff's; state \"people\" or \"nobody\" for their path or \
                 tool under [sources] in the rules. They have"
            }
            Self::UnknownForm => {
                "left out records whose 'id' may be a person's or a thing's, because neither person_record nor other_records \
                 in the rules has all their fields; pass one as a sample to data add --replace. They have"
            }
            Self::NumberAsText => {
                "turned JSON numbers into tokens, which turn back as strings; to keep numbers, use 'person integer' or \
                 'id integer' for"
            }
            Self::ValueAsName => {
                "replaced the names of members that may be ids or dates with tokens, which join only with the kind id"
            }
            Self::SeveralPeople => {
                "found several person fields in one record, which is left out if any of them is erased; give the kind id or \
                 'person other' to"
            }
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
    /// The fields that have lost a value since they were last taken, if anybody wants to know.
    removed: Option<BTreeSet<String>>,
}

impl Notices {
    pub(crate) fn new(lists_removed_fields: bool) -> Self {
        Self {
            removed: lists_removed_fields.then(BTreeSet::new),
            ..Self::default()
        }
    }

    pub(crate) fn add_removed(&mut self, field: &str) {
        if let Some(removed) = &mut self.removed
            && removed.len() < REMOVED_FIELDS_MAX
            && !removed.contains(field)
        {
            removed.insert(field.to_owned());
        }
    }

    pub(crate) fn has(&self, kind: NoticeKind) -> bool {
        self.seen.contains_key(&kind)
    }

    pub(crate) fn forget(&mut self, kind: NoticeKind) {
        self.count -= self.seen.remove(&kind).map_or(0, |fields| fields.len());
        self.unreported.retain(|notice| notice.kind != kind);
    }

    pub(crate) fn take_removed(&mut self) -> BTreeSet<String> {
        self.removed.as_mut().map(std::mem::take).unwrap_or_default()
    }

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
