//! The first pass over a record: finds each value's rule, and the person to whom it belongs.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::csv::Cell;
use crate::document::{Document, Field, Layout, MemberName, Part};
use crate::fhir::{Definition, FhirPlace, Reference, new_patient_in};
use crate::implied_owners::{Evidence, ImpliedOwner};
use crate::json::{Scalar, Value, is_identifier};
use crate::keys::{Keys, PersonToken};
use crate::known_values::ValueClass;
use crate::name_owners::is_nested_name_of_other;
use crate::notices::{NoticeKind, Notices};
use crate::owners::is_named_id;
use crate::person_ids::{id_in_link, is_null_marker, is_person_id};
use crate::proposal::{is_word_for_person, looks_like_field_name};
use crate::rules::{FieldPath, Kind, Rule, Rules};

/// Returns the type that FHIR, Stripe or Salesforce state in an object. It counts as part of its members' paths.
pub(crate) fn type_name(object: &Value) -> Option<&str> {
    let salesforce_type = || object.member("attributes")?.member("type");
    let name = object
        .member("resourceType")
        .or_else(|| object.member("object"))
        .or_else(salesforce_type);
    name?.as_text().filter(|name| is_identifier(name))
}

/// Builds the [`Document`] for one record.
pub(crate) struct Planner<'a> {
    pub(crate) rules: &'a Rules,
    pub(crate) keys: &'a Keys,
    pub(crate) notices: &'a mut Notices,
    pub(crate) path: FieldPath,
    pub(crate) people: Vec<(PersonToken, String)>,
    pub(crate) fields: Vec<Field>,
    pub(crate) shared_records: Vec<[PersonToken; 2]>,
    omission: Option<NoticeKind>,
    /// The person for each time that an id has appeared.
    pub(crate) appearances: Vec<usize>,
    pub(crate) removed_values: Vec<(usize, ValueClass, String)>,
    /// The number of FHIR resources and of other items of lists that have begun.
    pub(crate) resource_count: u32,
    /// The number of values that have a rule of the rule set itself.
    pub(crate) ruled_count: usize,
    /// The ids of the FHIR patients inside this document, by the references that lead to them.
    pub(crate) bundled_patients: HashMap<String, String>,
    /// The name of a modifier that the current FHIR resource cannot keep.
    pub(crate) lost_modifier: Option<String>,
    /// The person whose things the request has asked for, or who stands beside the current member.
    pub(crate) outer_owner: Option<ImpliedOwner>,
    /// The stored people whose ids have appeared outside any record. The enclosing object needs their keys.
    mentioned_people: Vec<usize>,
}

/// The place of a value in its document.
#[derive(Clone, Copy, Default)]
pub(crate) struct Place<'a> {
    pub(crate) name: &'a str,
    pub(crate) rule: Option<&'a Arc<Rule>>,
    pub(crate) person: Option<usize>,
    /// The person who stands beside the value in an enclosing object, as in `{"patient": {…}, "allergies": […]}`.
    pub(crate) neighbour: Option<usize>,
    pub(crate) is_fhir: bool,
    pub(crate) fhir: FhirPlace,
    /// Whether this member is called `id`, and another one says whose record its object is.
    is_record_id: bool,
    /// Whether the value is in a member whose name a program learns if it is removed.
    has_named_parent: bool,
    /// The id of the patient to whom the enclosing FHIR reference leads.
    referenced_patient: Option<&'a str>,
}

impl Place<'_> {
    /// Returns the name of the member, unless that may be a value.
    pub(crate) fn printable_name(&self) -> &str {
        if is_identifier(self.name) {
            self.name
        } else {
            "(unnamed)"
        }
    }
}

impl<'a> Planner<'a> {
    pub(crate) fn new(rules: &'a Rules, keys: &'a Keys, notices: &'a mut Notices) -> Self {
        Self {
            rules,
            keys,
            notices,
            path: FieldPath::default(),
            people: Vec::new(),
            fields: Vec::new(),
            shared_records: Vec::new(),
            omission: None,
            appearances: Vec::new(),
            removed_values: Vec::new(),
            resource_count: 0,
            ruled_count: 0,
            bundled_patients: HashMap::new(),
            lost_modifier: None,
            outer_owner: None,
            mentioned_people: Vec::new(),
        }
    }

    pub(crate) fn finish(self, root: Part, layout: Layout) -> Document {
        Document {
            root,
            layout,
            people: self.people,
            has_records: !self.appearances.is_empty(),
            fields: self.fields,
            shared_records: self.shared_records,
            omission: self.omission,
            removed_values: self.removed_values,
        }
    }

    pub(crate) fn plan_json(mut self, value: Value, layout: Layout) -> Document {
        let fallback = match value {
            Value::Array(_) => Value::Array(Vec::new()),
            _ => Value::Object(Vec::new()),
        };
        let root = match self.plan_item(value, Place::default()) {
            Part::Removed => Part::Empty(fallback),
            root => root,
        };
        self.finish(root, layout)
    }

    pub(crate) fn plan_row(mut self, columns: &[String], rules: &[Option<Arc<Rule>>], cells: Vec<Cell>) -> Document {
        let layout = Layout::Row(cells.iter().map(|cell| cell.is_quoted).collect());
        let values: Vec<Value> = cells.into_iter().map(|cell| Value::text(cell.text)).collect();
        let members = columns.iter().zip(rules).zip(&values);
        let Some(owners) = self.find_owners(
            members.map(|((name, rule), value)| (&**name, rule.as_ref(), value)),
            false,
            self.outer_owner.clone(),
        ) else {
            return self.finish(Part::LeftOut, layout);
        };
        let mut parts = Vec::with_capacity(values.len());
        for (value, (name, rule)) in values.into_iter().zip(columns.iter().zip(rules)) {
            if rule.as_ref().is_none_or(|rule| rule.kind == Kind::Remove) && !name.is_empty() {
                if rule.is_none() {
                    self.notices.add(NoticeKind::NoRule, name);
                }
                self.notices.add_removed(name);
                self.note_removed_value(&value, [name, ""], owners.people.first().copied());
                parts.push(Part::Removed);
                continue;
            }
            let place = Place {
                name,
                rule: rule.as_ref(),
                person: owners.people.first().copied(),
                is_record_id: owners.has_record_ids && is_named_id(name),
                fhir: FhirPlace::about_other(owners.is_thing && name.eq_ignore_ascii_case("name")),
                ..Place::default()
            };
            parts.push(self.plan(value, place));
        }
        self.add_second_person(0, owners.second);
        let row = self.guard_unowned_fields(Part::record(owners.people, Part::Row(parts)), (0, 0), None, false);
        self.finish(row, layout)
    }

    pub(crate) fn leave_out(&mut self, reason: NoticeKind, field: &str) -> Part {
        self.notices.add(reason, field);
        self.omission = Some(reason);
        self.notices.add_removed("(records)");
        Part::LeftOut
    }

    pub(crate) fn plan(&mut self, value: Value, place: Place<'_>) -> Part {
        match (value, place.rule) {
            (_, Some(rule)) if rule.kind == Kind::Remove => Part::Removed,
            (Value::Null, Some(_)) if !place.is_fhir => Part::Empty(Value::Null),
            (Value::Null, _) => Part::Removed,
            (Value::Unreadable, _) => {
                self.notices.add(NoticeKind::WrongForm, place.printable_name());
                self.notices
                    .add_removed(place.rule.map_or("(unnamed)", |rule| &rule.field));
                Part::Removed
            }
            (Value::Scalar(value), Some(rule)) => self.plan_scalar(value, rule, place),
            (Value::Scalar(value), None) if value.as_str().is_empty() => Part::Removed,
            #[cfg(feature = "sabotage")]
            (value @ Value::Scalar(_), None) if symbolon_sabotage::Bug::UnruledValuePasses.on() => Part::Empty(value),
            (Value::Scalar(_), None) => {
                self.notices.add(NoticeKind::NoRule, place.printable_name());
                // No member is left to be named, and an empty list must not pass for the real one.
                if !place.has_named_parent {
                    self.notices.add_removed("(unnamed)");
                }
                Part::Removed
            }
            // Clients rely on an empty page having its list.
            (Value::Array(items), _) if items.is_empty() && !place.is_fhir => Part::Empty(Value::Array(items)),
            (Value::Array(items), _) => Part::Array {
                items: items.into_iter().map(|item| self.plan_item(item, place)).collect(),
                is_fhir: place.is_fhir,
            },
            (object, _) => self.plan_object(object, place),
        }
    }

    fn plan_scalar(&mut self, mut value: Scalar, rule: &Arc<Rule>, place: Place<'_>) -> Part {
        if rule.kind != Kind::Keep && value.canonical().is_empty() {
            return Part::Empty(Value::text(""));
        }
        let kind = match place.is_record_id && rule.names_person() {
            _ if is_null_marker(value.canonical(), rule.kind) => Kind::Keep,
            // A page has the flags `first` and `last`.
            _ if rule.kind == Kind::Name && value.is_boolean() => Kind::Keep,
            true => rule.kind.for_record_id(),
            false => place.fhir.adjust(rule.kind, &mut value, place.person.is_some()),
        };
        if matches!(kind, Kind::Person(_) | Kind::OtherPerson) && !is_person_id(value.canonical()) {
            self.notices.add(NoticeKind::WrongForm, &rule.field);
            return Part::Removed;
        }
        let referenced_patient: Option<Box<str>> = match kind {
            Kind::Reference => self.patient_at(value.as_str()).map(Box::from),
            Kind::Alias => place.referenced_patient.map(Box::from),
            _ => None,
        };
        let mentioned_id = match kind {
            Kind::Person(_) => Some(value.canonical()),

            _ => referenced_patient.as_deref(),
        };
        if let Some(id) = mentioned_id.filter(|_| place.person.is_none() && self.keys.stores_people()) {
            let person = self.add_person(id);
            self.mentioned_people.push(person);
        }
        if kind == Kind::Link && !place.is_fhir && place.person.is_none() && self.keys.stores_people() {
            self.note_linked_person(value.canonical());
        }
        self.ruled_count += usize::from(!place.fhir.is_supplement);
        self.fields.push(Field {
            referenced_patient,
            value,
            rule: Arc::clone(rule),
            kind,
            person: place.person.filter(|_| !place.fhir.is_published_date(place.name)),
            second_person: None,
            resource: self.resource_count,
            is_guarded: false,
            needs_everyone: false,
            is_fhir: place.is_fhir,
            is_public: place.fhir.is_public(),
            names_thing: place.fhir.names_thing,
            is_about_other: place.fhir.is_about_other || rule.is_name_of_other,
            has_inferred_person: place.fhir.has_inferred_person,
        });
        Part::Field(self.fields.len() - 1)
    }

    /// Makes the enclosing object need the key of the person to whom `link` leads. It does not become their record.
    fn note_linked_person(&mut self, link: &str) {
        if let Some(id) = id_in_link(link) {
            self.people.push((self.keys.person_token(id), id.to_owned()));
            self.mentioned_people.push(self.people.len() - 1);
        }
    }

    fn plan_object(&mut self, object: Value, mut place: Place<'_>) -> Part {
        let definition = Definition::of(&object, place.fhir.element);
        let is_resource = definition.map_or_else(|| object.member("resourceType").is_some(), |type_| type_.is_resource);
        let has_type = type_name(&object).inspect(|name| self.path.push(name)).is_some();
        self.resource_count += u32::from(is_resource);
        let is_whole_record = is_resource || !place.is_fhir || place.name == "entry";
        let earlier_mentions = self.mentioned_people.len();
        let part = match is_resource {
            true => self.plan_resource(object, definition, place),
            false => {
                // A patient whom a transaction creates has no id yet.
                let new_patient = new_patient_in(&object)
                    .filter(|_| place.is_fhir && !self.keys.stores_people())
                    .map(str::to_owned);
                place.fhir.has_inferred_person |= new_patient.is_some();
                self.plan_members(object, definition, place, new_patient.as_deref())
            }
        };
        if has_type {
            self.path.pop();
        }
        let mut people = match is_whole_record {
            true => self.mentioned_people.split_off(earlier_mentions),
            false => Vec::new(),
        };
        people.dedup();
        Part::record(people, part)
    }

    /// Plans the members of an object. It has a `definition` if it is a type of FHIR.
    pub(crate) fn plan_members(
        &mut self,
        object: Value,
        definition: Option<&'static Definition>,
        place: Place<'_>,
        subject_id: Option<&str>,
    ) -> Part {
        if object
            .member("modifierExtension")
            .is_some_and(|extensions| *extensions != Value::Array(Vec::new()))
        {
            if !place.is_fhir {
                return self.leave_out(NoticeKind::Modified, "modifierExtension");
            }
            self.lost_modifier = Some("modifierExtension".to_owned());
        }
        let reference = object
            .member("reference")
            .and_then(Value::as_text)
            .filter(|_| place.is_fhir);
        let referenced_patient = reference.and_then(|text| self.patient_at(text)).map(str::to_owned);
        let names_thing = reference
            .and_then(Reference::parse)
            .is_some_and(|reference| reference.leads_to_thing())
            || ["medicationReference", "itemReference", "productReference", "specimen"].contains(&place.name);
        let confirmed_member = definition.and_then(|_| FhirPlace::confirmed_member(&object));
        let Value::Object(mut members) = object else {
            return Part::Removed;
        };
        let mut parts = self.take_primitive_extensions(&mut members, definition);
        let rules: Vec<_> = members
            .iter()
            .map(|(name, _)| self.member_place(name, definition, place))
            .collect();
        let is_owned =
            subject_id.is_some() || place.person.is_some() && (place.is_fhir || !is_word_for_person(place.name));
        let nested_subject = match place.is_fhir {
            true => None,
            false => self.find_nested_subject(&members),
        };
        let outer_owner = self
            .outer_owner
            .as_ref()
            .filter(|_| !place.is_fhir && place.person.is_none() && !is_word_for_person(place.name));
        let implied_owner = nested_subject.as_ref().or(outer_owner).cloned();
        let implied_owner = implied_owner.filter(|_| members.iter().any(|(name, _)| is_named_id(name)));
        let implied_owner = implied_owner.and_then(|owner| self.check_owner(owner, &members));
        let first_field = self.fields.len();
        let with_rules = members.iter().zip(&rules);
        let Some(mut owners) = self.find_owners(
            with_rules.map(|((name, value), (rule, _))| (&**name, *rule, value)),
            is_owned,
            implied_owner,
        ) else {
            return Part::LeftOut;
        };
        if owners.people.is_empty() {
            owners.people.extend(subject_id.map(|id| self.add_person(id)));
        }
        let has_own_id = !owners.people.is_empty() && subject_id.is_none();
        let neighbour = match owners.people.is_empty() && place.person.is_none() && !place.is_fhir {
            true => self.find_neighbour(&members).or(place.neighbour),
            false => None,
        };
        // The names in an object without any rule may be values, as in a map from user names to settings.
        let has_field_names = definition.is_some() || rules.iter().any(|(rule, _)| rule.is_some());

        parts.reserve_exact(members.len());
        for ((name, value), (rule, mut fhir)) in members.into_iter().zip(rules) {
            fhir.has_inferred_person &= !has_own_id;
            fhir.is_about_other |= owners.is_thing && name.eq_ignore_ascii_case("name");
            if !place.is_fhir
                && owners.people.is_empty()
                && let Some(rule) = rule.filter(|rule| rule.kind == Kind::Name)
            {
                fhir.is_about_other |= is_nested_name_of_other(place.name, &rule.field);
            }
            (fhir.is_confirmed, fhir.names_thing) = (confirmed_member == Some(&name), names_thing);
            let member_place = Place {
                name: &name,
                rule,
                person: owners.people.first().copied().or(place.person),
                neighbour,
                is_fhir: place.is_fhir,
                fhir,
                is_record_id: owners.has_record_ids && is_named_id(&name),
                has_named_parent: place.has_named_parent || has_field_names,
                referenced_patient: referenced_patient.as_deref().filter(|_| name == "display"),
            };
            if rule.map_or(!value.is_object() && !value.is_array(), |rule| {
                rule.kind == Kind::Remove
            }) {
                let parent = if owners.people.is_empty() { place.name } else { "" };
                self.note_removed_value(&value, [&name, parent], member_place.person);
            }
            let (field_count, is_empty) = (self.fields.len(), value.is_empty());
            // The visits beside a patient are theirs.
            let subject = nested_subject
                .as_ref()
                .filter(|_| member_place.person.is_none() && (value.is_object() || value.is_array()));
            let owner = subject.map(|subject| ImpliedOwner {
                id: subject.id.clone(),
                evidence: Evidence::of_name(&name),
            });
            let earlier_owner = owner.map(|owner| self.outer_owner.replace(owner));
            self.path.push(&name);
            let part = match definition {
                Some(_) => self.plan_element(value, member_place),
                None => self.plan(value, member_place),
            };
            self.path.pop();
            if let Some(owner) = earlier_owner {
                self.outer_owner = owner;
            }
            let is_known = rule.is_some() || fhir.element.is_some();
            if has_field_names && !is_empty && (self.fields.len() == field_count || matches!(part, Part::Removed)) {
                let is_field_name = is_known || is_identifier(&name) && looks_like_field_name(&name, true);
                self.notices
                    .add_removed(if is_field_name { &name } else { "(unnamed)" });
            }
            match is_known {
                _ if matches!(part, Part::Removed) && place.is_fhir => {}
                true => parts.push((MemberName::Known(name), part)),
                false if is_identifier(&name) => parts.push((MemberName::Plain(name), part)),
                false => parts.push((MemberName::Personal(name), part)),
            }
        }
        self.add_second_person(first_field, owners.second);
        Part::record(owners.people, Part::Object(parts))
    }

    /// Removes the members in which FHIR keeps the extensions of primitive values, and returns what must replace them.
    fn take_primitive_extensions(
        &self,
        members: &mut Vec<(String, Value)>,
        definition: Option<&'static Definition>,
    ) -> Vec<(MemberName, Part)> {
        let Some(definition) = definition else {
            return Vec::new();
        };
        let element_of = |name: &str| definition.element(name.strip_prefix('_')?);
        let extended = members.extract_if(.., |(name, _)| element_of(name).is_some());
        let names: BTreeSet<String> = extended.map(|(name, _)| name).collect();
        let mask_if_absent = |name: String| {
            let (element, name) = (element_of(&name)?, name.strip_prefix('_')?);
            let is_absent = members.iter().all(|(other, _)| other != name);
            is_absent.then(|| (MemberName::Known(name.to_owned()), self.plan_absent(element)))
        };
        names.into_iter().filter_map(mask_if_absent).collect()
    }

    /// Returns the rule of a member of the object at `parent`, and its place in a FHIR resource.
    fn member_place(
        &mut self,
        name: &str,
        definition: Option<&'static Definition>,
        parent: Place<'_>,
    ) -> (Option<&'a Arc<Rule>>, FhirPlace) {
        self.path.push(name);
        let (mut rule, mut fhir) = (self.rules.for_path(&self.path), parent.fhir);
        (fhir.element, fhir.is_supplement) = (None, false);
        if let Some(element) = definition.and_then(|definition| definition.element(name)) {
            rule = self.apply_definition(element, rule, &mut fhir);
        }
        self.path.pop();
        (rule, fhir)
    }
}
