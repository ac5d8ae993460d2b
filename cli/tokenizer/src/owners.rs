//! The part of the first pass that decides whose record an object or a row is, and what must happen if nobody's.

use std::sync::Arc;

use crate::dates::Shift;
use crate::document::{Field, Part};
use crate::implied_owners::{Evidence, ImpliedOwner};
use crate::json::{Scalar, Value};
use crate::keys::KeyVersion;
use crate::known_values::ValueClass;
use crate::notices::NoticeKind;
use crate::person_ids::{is_person_id, is_rounded};
use crate::planner::{Place, Planner, type_name};
use crate::proposal::{is_subject_of_record, personal_kind, precedes_person};
use crate::rules::{Kind, Rule, normalize};

/// The words in the names of the ids that belong to a response, and not to a record.
const RESPONSE_ID_WORDS: [&str; 11] = [
    "request",
    "trace",
    "correlation",
    "cursor",
    "page",
    "next",
    "query",
    "scroll",
    "continuation",
    "after",
    "marker",
];

/// The name, the rule and the value of a member or a cell.
type Member<'v, 'r> = (&'v str, Option<&'r Arc<Rule>>, &'v Value);

/// The people of an object or a row.
#[derive(Default)]
pub(crate) struct Owners {
    /// The person whose key makes the stand-ins, and then those of any other person fields.
    pub(crate) people: Vec<usize>,
    /// Whether the fields called `id` yield to another person field.
    pub(crate) has_record_ids: bool,
    /// Whether the object is a thing, whose `name` is not its person's.
    pub(crate) is_thing: bool,
    /// The person whose record this may be instead. Its notes must lose their values too.
    pub(crate) second: Option<usize>,
}

impl Planner<'_> {
    pub(crate) fn add_person(&mut self, id: &str) -> usize {
        let id = self.keys.linked_id(id).unwrap_or(id);
        if self.people.last().is_none_or(|(_, last_id)| last_id != id) {
            self.people.push((self.keys.person_token(id), id.to_owned()));
        }
        self.appearances.push(self.people.len() - 1);
        self.people.len() - 1
    }

    /// Finds the people of an object or a row. `is_owned` says whether it belongs to a person anyway, as a visit inside a
    /// patient does. Returns `None` if the record must be left out, because it needs a stored key but an id is damaged.
    pub(crate) fn find_owners<'v, 'r>(
        &mut self,
        members: impl Iterator<Item = Member<'v, 'r>>,
        is_owned: bool,
        implied_owner: Option<ImpliedOwner>,
    ) -> Option<Owners> {
        let (mut named, mut own_ids, mut inner_ids, mut describes_person) = (Vec::new(), Vec::new(), Vec::new(), false);
        let (mut has_id, mut has_name, mut has_alias) = (false, false, false);
        let mut unruled_patient = None;
        for (name, rule, value) in members {
            if rule.is_none_or(|rule| matches!(rule.kind, Kind::Keep | Kind::Remove)) && is_patient_key(name) {
                unruled_patient = value.as_scalar().map(Scalar::canonical).filter(|id| is_person_id(id));
            }
            let Some(rule) = rule else { continue };
            has_id |= is_named_id(name);
            has_name |= rule.kind == Kind::Name && !rule.is_name_of_other;
            has_alias |= matches!(rule.kind, Kind::Name | Kind::Alias);
            // Earlier releases took every object with a name for a person, and its tokens depend on that.
            describes_person |= rule.kind == Kind::Date(Shift::Birthday)
                || rule.kind == Kind::Name && self.keys.version() == KeyVersion::One;
            let id = match value {
                _ if !rule.names_person() => continue,
                Value::Scalar(id) => id.canonical(),
                Value::Null => "",
                _ => continue,
            };
            if is_rounded(id) && self.keys.stores_people() {
                self.leave_out(NoticeKind::Unidentified, &rule.field);
                return None;
            }
            // The plain rule `id` also matches the ids of the things inside a record, and columns such as `room.id`.
            let is_plain = is_named_id(&rule.field);
            match is_named_id(name) {
                true => own_ids.push((id, rule)),
                false if is_plain && !precedes_person(name) => inner_ids.push((id, rule)),
                false => named.push((id, rule)),
            }
        }
        let has_only_plain_id = has_id && named.is_empty() && own_ids.iter().all(|(_, rule)| rule.is_plain_person_id());
        // An erasure must not depend on the rule for `patient_id`.
        let unruled_patient = unruled_patient
            .filter(|_| !is_owned && self.keys.stores_people() && named.is_empty() && !has_name && !describes_person);
        let unruled_owner = unruled_patient.map(|id| ImpliedOwner {
            id: id.to_owned(),
            evidence: Evidence::Weak,
        });
        let implied_owner = implied_owner
            .filter(|owner| {
                has_only_plain_id && !describes_person && !(has_name && own_ids.iter().any(|(id, _)| *id == owner.id))
            })
            .or(unruled_owner);
        if let Some(subject) = &implied_owner {
            let is_thing = subject.evidence == Evidence::Things;
            let is_certain = is_thing || subject.evidence == Evidence::NestedPatient && !has_name;
            let applies = match self.keys.version() {
                // The tokens of these sets must not change.
                KeyVersion::One => is_certain && !has_alias && !own_ids.is_empty(),
                KeyVersion::Two => subject.evidence != Evidence::Weak || !has_name,
            };
            if applies {
                // The object may be a person after all, whose erasure must apply too.
                let own_ids = own_ids.iter().map(|(id, _)| *id);
                let doubtful_ids = own_ids.filter(|id| !is_certain && !is_owned && is_person_id(id));
                let ids = [&*subject.id].into_iter().chain(doubtful_ids);
                return Some(Owners {
                    people: ids.map(|id| self.add_person(id)).collect(),
                    has_record_ids: is_certain && self.keys.version() == KeyVersion::Two,
                    is_thing,
                    second: None,
                });
            }
        }
        let mut owners = Owners {
            people: Vec::new(),
            has_record_ids: !named.is_empty(),
            is_thing: false,
            second: None,
        };
        if named.is_empty() {
            named = if own_ids.is_empty() { inner_ids } else { own_ids };
            named.retain(|(_, rule)| !is_owned || describes_person || !is_named_id(&rule.field));
        }
        named.retain(|(id, _)| is_person_id(id));
        let implied_id = implied_owner.map(|owner| owner.id);
        if named.is_empty() && unruled_patient.is_some() && self.keys.version() == KeyVersion::One && !has_alias {
            owners.people.extend(implied_id.as_ref().map(|id| self.add_person(id)));
        }
        let Some(((first_id, _), others)) = named.split_first() else {
            return Some(owners);
        };
        owners.people.push(self.add_person(first_id));
        // The order of the fields must not decide whether an erasure applies.
        for (id, rule) in others {
            #[cfg(feature = "sabotage")]
            if symbolon_sabotage::Bug::ColumnOrderDecides.on() {
                break;
            }
            if id != first_id && self.keys.stores_people() {
                self.notices.add(NoticeKind::SeveralPeople, &rule.field);
                self.shared_records
                    .push([first_id, id].map(|id| self.keys.person_token(id)));
                owners.people.push(self.add_person(id));
            }
        }
        owners.second = implied_id.map(|id| self.add_person(&id));
        owners.people.extend(owners.second);
        Some(owners)
    }

    /// Returns the stored person of the member that has a name such as `patient`.
    pub(crate) fn find_neighbour<'v>(&mut self, members: &'v [(String, Value)]) -> Option<usize> {
        let is_person = |(name, value): &&(String, Value)| value.is_object() && is_subject_of_record(name);
        let (name, Value::Object(fields)) = members.iter().find(is_person).filter(|_| self.keys.stores_people())?
        else {
            return None;
        };
        self.path.push(name);
        let with_rule = |(name, value): &'v (String, Value)| {
            self.path.push(name);
            let rule = self.rules.for_path(&self.path);
            self.path.pop();
            (&**name, rule, value)
        };
        let fields: Vec<Member<'_, '_>> = fields.iter().map(with_rule).collect();
        self.path.pop();
        self.find_owners(fields.into_iter(), false, None)?
            .people
            .first()
            .copied()
    }

    /// Plans a whole document, or an item of an array.
    pub(crate) fn plan_item(&mut self, value: Value, place: Place<'_>) -> Part {
        self.resource_count += u32::from(!place.is_fhir && value.is_object());
        if place.person.is_some() || place.is_fhir || !value.is_object() {
            return self.plan(value, place);
        }
        let is_other_type = type_name(&value).is_some_and(|name| self.rules.describe_only_other_types(name));
        let start = (self.fields.len(), self.appearances.len());
        let part = self.plan(value, place);
        self.guard_unowned_fields(part, start, place.neighbour, is_other_type)
    }

    /// With stored people, keeps `part` from describing an erased person outside their record. It then needs the keys of
    /// all people inside it, or else of its `neighbour`, and is left out if there are none.
    /// The part began at these positions.
    pub(crate) fn guard_unowned_fields(
        &mut self,
        part: Part,
        (first_field, first_appearance): (usize, usize),
        neighbour: Option<usize>,
        is_other_type: bool,
    ) -> Part {
        let identifies = |field: &&Field| match field.kind {
            _ if field.is_fhir || field.person.is_some() || field.is_guarded => false,
            Kind::Alias | Kind::Number | Kind::Date(Shift::Birthday) => true,
            Kind::Id if field.value.as_str().contains('@') => true,
            // A product has a name and an id too.
            _ if is_other_type => false,
            Kind::Name => true,
            Kind::Id | Kind::IntegerId => !RESPONSE_ID_WORDS
                .iter()
                .any(|word| normalize(&field.rule.field).contains(word)),
            _ => false,
        };
        let fields = self.fields.get(first_field..).filter(|_| self.keys.stores_people());
        let Some(field) = fields.unwrap_or_default().iter().find(identifies) else {
            return part;
        };
        let people = self.appearances.get(first_appearance..).unwrap_or_default();
        let people = if people.is_empty() {
            neighbour.as_slice()
        } else {
            people
        };
        if !people.is_empty() {
            let own_fields = || fields.unwrap_or_default().iter().filter(identifies);
            // The name and the id of a ward must not make its list depend on each of its patients.
            let mut listed = Vec::new();
            let token_of = |person: &usize| self.people.get(*person).map(|(token, _)| *token);
            let is_list = part.collect_listed_people(false, &mut listed)
                && listed
                    .iter()
                    .any(|person| token_of(person) != listed.first().and_then(token_of))
                && own_fields().all(|field| matches!(field.kind, Kind::Name | Kind::Id | Kind::IntegerId));
            for field in self.fields.iter_mut().skip(first_field) {
                field.needs_everyone |= is_list && identifies(&&*field);
                field.is_guarded = true;
            }
            return Part::record(people.iter().copied().filter(|_| !is_list), part);
        }
        let rule = Arc::clone(&field.rule);
        self.fields.truncate(first_field);
        self.leave_out(NoticeKind::NoPersonField, &rule.field)
    }

    /// Notes the personal values in a field that is removed, because free text may repeat them. `names` are those of the
    /// field and of its parent, which is empty for the person's own object.
    pub(crate) fn note_removed_value(&mut self, value: &Value, names: [&str; 2], person: Option<usize>) {
        let (Some(position), [name, _]) = (person, names) else {
            return;
        };
        match value {
            Value::Scalar(scalar) => {
                let kind = personal_kind(names).filter(|_| !matches!(scalar.canonical(), "" | "NA"));
                let class = kind.map(|kind| match kind {
                    Kind::Name => ValueClass::Display,
                    Kind::Number => ValueClass::Number,
                    Kind::Date(_) => ValueClass::Birthday,
                    _ => ValueClass::of_alias(name),
                });
                self.removed_values
                    .extend(class.map(|class| (position, class, scalar.canonical().to_owned())));
            }
            Value::Array(items) => items
                .iter()
                .for_each(|item| self.note_removed_value(item, names, person)),
            Value::Object(members) => {
                members
                    .iter()
                    .for_each(|(member, value)| self.note_removed_value(value, [member, name], person));
            }
            Value::Null | Value::Unreadable => {}
        }
    }
}

fn is_patient_key(name: &str) -> bool {
    name.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("pat"))
        && ["patientid", "patid"].contains(&&*normalize(name))
}

/// Returns whether `name` is `id`, with any punctuation.
pub(crate) fn is_named_id(name: &str) -> bool {
    name.trim_matches(|sign: char| !sign.is_alphanumeric())
        .eq_ignore_ascii_case("id")
}
