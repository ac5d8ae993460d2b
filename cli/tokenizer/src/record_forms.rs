//! Tells a person's `id` from that of a visit or a drug by the fields beside it, which the rules list.
//!
//! The words in a path or in the name of a tool cannot do that, because every API has its own.

use std::collections::{BTreeMap, BTreeSet};

use crate::envelopes::FIELD_GROUPS;
use crate::field_names::{
    is_full_name, is_plain_name, is_word_for_patient, is_word_for_person, names_person, personal_kind,
};
use crate::field_words::field_words;
use crate::implied_owners::{Evidence, ImpliedOwner};
use crate::json::{Value, is_identifier};
use crate::keys::KeyVersion;
use crate::name_owners::has_other_owner;
use crate::notices::NoticeKind;
use crate::owners::Owners;
use crate::person_fields::{PersonFields, is_general_key, is_named_id, key_of_reference, single_id};
use crate::person_ids::is_person_id;
use crate::planner::Planner;
use crate::rules::{Kind, normalize};

/// The maximum number of different forms of records that are noted in a sample.
const FORMS_MAX: usize = 2_000;
/// The maximum number of forms of things that a sample adds to the rules. Any further ones stay unknown.
const OTHER_FORMS_MAX: usize = 200;

/// The names of some fields. Like rules, they are compared by their letters and digits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldList(BTreeMap<String, String>);

impl FieldList {
    /// Returns the names as they were written.
    pub fn names(&self) -> Vec<&str> {
        self.0.values().map(String::as_str).collect()
    }

    fn add<'n>(&mut self, names: impl IntoIterator<Item = &'n str>) {
        for name in names.into_iter().filter(|name| !is_named_id(name)) {
            let letters = normalize(name);
            // A record of any kind can be replaced with its id and such a flag.
            if !["deleted", "isdeleted", "removed"].contains(&&*letters) {
                self.0.entry(letters).or_insert_with(|| name.to_owned());
            }
        }
    }

    /// Returns whether the list has `name`, or a column such as `name.first`.
    pub(crate) fn has_member(&self, name: &str) -> bool {
        let mut parents = self.0.values().filter_map(|column| Some(column.split_once('.')?.0));
        self.0.contains_key(&normalize(name)) || parents.any(|parent| parent.eq_ignore_ascii_case(name))
    }

    /// Returns the first of these names that `other` lacks.
    fn first_outside(&self, other: &Self) -> Option<&str> {
        let (_, name) = self.0.iter().find(|(letters, _)| !other.0.contains_key(*letters))?;
        Some(name)
    }

    fn is_within(&self, other: &Self) -> bool {
        self.first_outside(other).is_none()
    }

    /// Returns the list without names such as `patient_id` and `client`. A response about a single person often lacks them.
    pub(crate) fn without_people(&self) -> Self {
        let mut list = self.clone();
        list.0
            .retain(|letters, _| !names_person(letters) && key_of_reference(letters).is_none());
        list
    }

    fn has_same_fields(&self, other: &Self) -> bool {
        self.0.keys().eq(other.0.keys())
    }
}

impl<'n> FromIterator<&'n str> for FieldList {
    fn from_iter<I: IntoIterator<Item = &'n str>>(names: I) -> Self {
        let mut list = Self::default();
        list.add(names);
        list
    }
}

/// The fields that stand beside an `id`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordForms {
    /// The fields of a person's own record.
    pub person: FieldList,
    /// Whether that has both `id` and an `_id` with another value. The rules then list `_id` among its fields.
    pub person_has_two_ids: bool,
    /// The fields of each other kind of record.
    pub others: Vec<FieldList>,
}

impl RecordForms {
    /// Returns whether the rules say what a person's record looks like.
    pub fn are_known(&self) -> bool {
        !self.person.0.is_empty()
    }

    /// Returns the fields of a person's record as the rules list them.
    pub fn names_in_person(&self) -> Vec<&str> {
        self.person_has_two_ids
            .then_some("_id")
            .into_iter()
            .chain(self.person.names())
            .collect()
    }

    /// Returns whether `fields` are a selection from a person's record, or all of it with further ones.
    pub(crate) fn fit_person(&self, fields: &FieldList) -> bool {
        // Many things have a name and more.
        fields.is_within(&self.person) || self.person.0.len() > 1 && self.person.is_within(fields)
    }

    /// Returns whether `fields` are a selection from a person's record with a field that not any record has.
    pub(crate) fn fit_only_person(&self, fields: &FieldList) -> bool {
        fields.is_within(&self.person) && !fields.names().into_iter().all(is_common_field)
    }

    /// Adds the forms in a sample. Returns a field of each form that is only assumed to be no person's. The sample for a
    /// `new` rule set has its people, even if nothing shows that; a later one may have only things.
    /// `general_key` is a person field such as `uuid`, which the records may have in place of an `id`.
    pub fn learn(&mut self, sample: &SampledForms, general_key: Option<&str>, is_new: bool) -> FieldList {
        let is_key =
            |name: &String| is_named_id(name) || general_key.is_some_and(|key| normalize(key) == normalize(name));
        let forms = || sample.0.iter().filter(|(_, names)| names.iter().any(is_key));
        let strongest = forms().map(|(sign, _)| *sign).max();
        let needed_sign = strongest
            .filter(|_| is_new && !self.are_known())
            .map_or(PersonSign::Certain, |sign| sign.max(PersonSign::None));
        let mut assumed = FieldList::default();
        // The strongest signs come first, so that the other forms are compared with them.
        for (sign, names) in forms().rev() {
            let fields: FieldList = names.iter().map(String::as_str).collect();
            let thing = fields.without_people();
            let is_listed = self.others.iter().any(|other| other.has_same_fields(&thing));
            if *sign >= needed_sign || *sign != PersonSign::Excluded && self.fit_person(&fields) {
                self.person.add(fields.names());
                self.person_has_two_ids |= names.contains("id") && names.contains("_id");
            } else if self.are_known() && !is_listed && !self.fit_person(&thing) && self.others.len() < OTHER_FORMS_MAX
            {
                assumed.add(
                    fields
                        .first_outside(&self.person)
                        .filter(|_| *sign != PersonSign::Excluded),
                );
                self.others.push(thing);
            }
        }
        assumed
    }
}

/// Returns whether records of any kind can have a field of this name.
pub fn is_common_field(name: &str) -> bool {
    const WORDS: &str = "active category code created description modified name note notes status type updated";
    field_words(name)
        .iter()
        .any(|word| WORDS.split(' ').any(|common| common == word))
}

/// How strongly a record in a sample suggests that its `id` is a person's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PersonSign {
    /// It is inside another record, or has a field such as `patient_id`.
    Excluded,
    None,
    Name,
    /// It has a name, and an address or a number, as a ward can too.
    Contact,
    /// It has a `full_name`, as a drug or a repository can too.
    FullName,
    /// It has a birthday, a surname or a `full_name` with an address, or it is in a list of people.
    Certain,
}

/// The names beside each `id` in a sample.
#[derive(Default)]
pub struct SampledForms(BTreeSet<(PersonSign, BTreeSet<String>)>);

impl SampledForms {
    /// Notes the `members` of an object under the name `parent`, or of a row. `is_thing` says whether it is a part of
    /// another record.
    pub(crate) fn add(&mut self, members: &[(String, Value)], parent: &str, is_thing: bool, is_row: bool) {
        if self.0.len() >= FORMS_MAX
            || !members
                .iter()
                .any(|(name, _)| is_named_id(name) || is_general_key(name))
        {
            return;
        }
        let mut fields = Vec::new();
        collect_personal_fields(members, &mut fields);
        let has_name = fields.iter().any(|(name, _)| is_plain_name(name));
        let has_full_name = fields.extract_if(.., |(name, _)| is_full_name(name)).count() > 0;
        let is_contact =
            |(name, kind): &(String, Kind)| matches!(kind, Kind::Alias | Kind::Number) || name.contains("mail");
        let sign = if is_thing {
            PersonSign::Excluded
        } else if fields.iter().any(identifies_person) || is_word_for_person(parent) && !has_other_owner(parent) {
            PersonSign::Certain
        } else if has_full_name
            && !members
                .iter()
                .any(|(name, _)| is_word_for_patient(name) && names_person(&normalize(name)))
        {
            if fields.iter().any(is_contact) {
                PersonSign::Certain
            } else {
                PersonSign::FullName
            }
        } else if members
            .iter()
            .any(|(name, _)| names_person(&normalize(name)) || key_of_reference(name).is_some())
        {
            PersonSign::Excluded
        } else if has_name && fields.iter().any(is_contact) {
            PersonSign::Contact
        } else if has_name {
            PersonSign::Name
        } else {
            PersonSign::None
        };
        // The other names in an object may be values, which must not be stored with the rules.
        let names = field_names(members).map(str::trim);
        let id_in = |wanted: &str| {
            members
                .iter()
                .find(|(name, _)| name == wanted)
                .and_then(|(_, id)| single_id(id))
        };
        let is_copy = |name: &str| name == "_id" && id_in("id") == id_in("_id");
        let names = names.filter(|name| (is_row || is_identifier(name)) && !is_copy(name));
        self.0.insert((sign, names.map(str::to_owned).collect()));
    }
}

/// Returns the names of a record's `members`, and those in a group such as `attributes`. Without the latter, all records
/// of JSON:API or HubSpot would have the same form.
pub(crate) fn field_names(members: &[(String, Value)]) -> impl Iterator<Item = &str> {
    let grouped = members.iter().flat_map(|(name, value)| match value {
        Value::Object(fields) if FIELD_GROUPS.contains(&name.as_str()) => &fields[..],
        _ => &[],
    });
    members.iter().chain(grouped).map(|(name, _)| name.as_str())
}

/// Returns whether a field with this name and kind has a birthday or a surname.
fn identifies_person((name, kind): &(String, Kind)) -> bool {
    matches!(kind, Kind::Date(_)) || *kind == Kind::Name && !is_plain_name(name)
}

/// Returns whether a birthday or a surname is in an object that groups the fields of the record with these `members`.
pub(crate) fn has_grouped_identity(members: &[(String, Value)]) -> bool {
    let mut fields = Vec::new();
    collect_personal_fields(members, &mut fields);
    fields.iter().any(identifies_person)
}

/// Adds the normalized names and the kinds of the personal fields in a record, and in the objects that group its fields.
fn collect_personal_fields(members: &[(String, Value)], fields: &mut Vec<(String, Kind)>) {
    for (name, value) in members {
        fields.extend(personal_kind([name, ""]).map(|kind| (normalize(name), kind)));
        if let Value::Object(inner) = value
            && !is_word_for_person(name)
            && !has_other_owner(name)
            && inner.iter().all(|(name, _)| !is_named_id(name))
        {
            collect_personal_fields(inner, fields);
        }
    }
}

/// What the form of a record says about its `id`.
pub(crate) enum FormVerdict {
    /// Nothing speaks against what its request and its parent suggest.
    Undecided,
    /// The record is a thing with these owners.
    Thing(Owners),
    /// It could be a person or a thing, so it is left out.
    LeftOut,
}

impl Planner<'_> {
    /// Returns whether only its form can say whose `id` a record with these `fields` has. In a file, the user has said
    /// that by choosing the rule set, except for a drug or the like, whose name must not pass for a person's.
    pub(crate) fn needs_form(&self, fields: &PersonFields<'_, '_>) -> bool {
        (self.is_response || fields.has_name)
            && self.keys.version() == KeyVersion::Two
            && self.rules.record_forms.are_known()
            && fields.has_only_plain_id()
            && !fields.own_ids.is_empty()
            && !(fields.has_birthday || fields.has_personal_name || fields.has_unclaimed_patient())
    }

    /// Returns whether a record is an appointment or the like that has its patient's surname, but not their id.
    pub(crate) fn is_thing_with_surname(
        &self,
        members: &[(String, Value)],
        fields: &PersonFields<'_, '_>,
        owner: Option<&ImpliedOwner>,
    ) -> bool {
        let forms = &self.rules.record_forms;
        let has_only_own_id =
            fields.has_only_plain_id() && !fields.own_ids.is_empty() && !fields.has_unclaimed_patient();
        let is_nobodys = owner.is_none_or(|owner| owner.id.is_empty());
        if !(self.is_response && forms.are_known() && has_only_own_id && is_nobodys && fields.has_personal_name) {
            return false;
        }
        let names: FieldList = field_names(members).filter(|name| is_identifier(name)).collect();
        let asks_for_things = owner.is_some_and(|owner| owner.evidence == Evidence::UnknownOwner);
        !forms.fit_person(&names)
            && (asks_for_things
                || !fields.has_birthday && forms.others.iter().any(|other| names.has_same_fields(other)))
    }

    /// Compares the `names` in such a record with those that the rules list. Its request or its parent may imply an `owner`.
    /// If it `may_be_part` of something else, or has a birthday or a surname deeper inside, only the exact form of a thing counts.
    pub(crate) fn judge_form(
        &mut self,
        names: &FieldList,
        fields: &PersonFields<'_, '_>,
        owner: Option<&ImpliedOwner>,
        may_be_part: bool,
    ) -> FormVerdict {
        let forms = &self.rules.record_forms;
        let request = self.requested_people.as_ref().filter(|_| {
            ![Evidence::Staff, Evidence::Nobody, Evidence::SeparateQueries]
                .into_iter()
                .any(|evidence| self.is_request(evidence))
        });
        let owner = owner.or(request).cloned();
        let (owner_id, evidence) = owner.map(|owner| (owner.id, owner.evidence)).unzip();
        let owner_id = owner_id.filter(|id| !id.is_empty());
        let asks_for_people = matches!(evidence, Some(Evidence::ListOfPeople | Evidence::People));
        let is_owner = fields.own_ids.iter().any(|(id, _)| Some(*id) == owner_id.as_deref());
        let thing = &names.without_people();
        // A few columns can be those of any table.
        if self.is_response
            && evidence.is_none()
            && !may_be_part
            && !thing.0.is_empty()
            && names.is_within(&forms.person)
            && !names.has_same_fields(&forms.person)
            && forms.others.iter().any(|other| thing.is_within(other))
        {
            self.leave_out(NoticeKind::UnknownForm, "id");
            return FormVerdict::LeftOut;
        }
        if forms.fit_person(names) || asks_for_people && (fields.has_name || is_owner || owner_id.is_none()) {
            return FormVerdict::Undecided;
        }
        let names = thing;
        let is_exact = forms.others.iter().any(|other| names.has_same_fields(other));
        if !is_exact && (asks_for_people || may_be_part || !self.is_response) {
            return FormVerdict::Undecided;
        }
        if forms.others.iter().any(|other| names.is_within(other)) {
            // A few of a thing's fields may be a selection from a person's record, whose erasure must apply too.
            let is_certain = is_exact && !asks_for_people || evidence == Some(Evidence::Things);
            if !self.is_response {
                self.notices.add(NoticeKind::ListedThing, "id");
            }
            let own_ids = fields.own_ids.iter().map(|(id, _)| *id);
            let doubtful_ids = own_ids.filter(|id| !is_certain && owner_id.is_some() && is_person_id(id));
            let ids = owner_id.as_deref().into_iter().chain(doubtful_ids);
            return FormVerdict::Thing(Owners {
                people: ids.map(|id| self.add_person(id)).collect(),
                has_record_ids: true,
                is_thing: true,
                is_implied: owner_id.is_some(),
                is_certain: owner_id.is_some(),
                ..Owners::default()
            });
        }
        // The request's words make such a record a thing anyway.
        if evidence == Some(Evidence::Things) || evidence.is_some() && (!fields.has_name || is_owner) {
            return FormVerdict::Undecided;
        }
        let name = names.first_outside(&forms.person).unwrap_or_default();
        let name = self.rules.for_column(name).map_or("id", |rule| &rule.field);
        self.leave_out(NoticeKind::UnknownForm, name);
        FormVerdict::LeftOut
    }
}
