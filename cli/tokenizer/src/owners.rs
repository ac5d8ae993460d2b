//! The part of the first pass that decides whose record an object or a row is, and what must happen if nobody's.

use std::sync::Arc;

use crate::dates::Shift;
use crate::document::{Field, Part};
use crate::json::Value;
use crate::keys::KeyVersion;
use crate::notices::NoticeKind;
use crate::person_ids::{is_person_id, is_rounded};
use crate::planner::{Place, Planner, type_name};
use crate::proposal::{is_subject_of_record, personal_kind, precedes_person};
use crate::rules::{Kind, Rule, normalize};

/// The words in the names of the ids that belong to a response, and not to a record.
const RESPONSE_ID_WORDS: [&str; 7] = ["request", "trace", "correlation", "cursor", "page", "next", "query"];

/// The name, the rule and the value of a member or a cell.
type Member<'v, 'r> = (&'v str, Option<&'r Arc<Rule>>, &'v Value);

/// The people of an object or a row.
#[derive(Default)]
pub(crate) struct Owners {
    /// The person whose key makes the stand-ins, and then those of any other person fields.
    pub(crate) people: Vec<usize>,
    /// Whether the fields called `id` yield to another person field.
    pub(crate) has_record_ids: bool,
}

impl Planner<'_> {
    pub(crate) fn add_person(&mut self, id: &str) -> usize {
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
    ) -> Option<Owners> {
        let (mut named, mut own_ids, mut inner_ids, mut describes_person) = (Vec::new(), Vec::new(), Vec::new(), false);
        for (name, rule, value) in members {
            let Some(rule) = rule else { continue };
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
        let mut owners = Owners {
            people: Vec::new(),
            has_record_ids: !named.is_empty(),
        };
        if named.is_empty() {
            named = if own_ids.is_empty() { inner_ids } else { own_ids };
            named.retain(|(_, rule)| !is_owned || describes_person || !is_named_id(&rule.field));
        }
        named.retain(|(id, _)| is_person_id(id));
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
        self.find_owners(fields.into_iter(), false)?.people.first().copied()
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
            self.fields
                .iter_mut()
                .skip(first_field)
                .for_each(|field| field.is_guarded = true);
            return Part::record(people.iter().copied(), part);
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
                let kind = personal_kind(names).filter(|_| !scalar.canonical().is_empty());
                self.removed_values
                    .extend(kind.map(|kind| (position, kind, scalar.canonical().to_owned())));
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

/// Returns whether `name` is `id`, with any punctuation.
pub(crate) fn is_named_id(name: &str) -> bool {
    name.trim_matches(|sign: char| !sign.is_alphanumeric())
        .eq_ignore_ascii_case("id")
}
