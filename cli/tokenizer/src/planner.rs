//! The first pass over a record: finds each value's rule, and the person to whom it belongs.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use crate::dates::MONGODB_FORMAT;
use crate::document::{Document, Field, Layout, MemberName, MentionedPatients, Part, has_name_among};
use crate::doubtful_members::UndecidedMember;
use crate::envelopes::{are_answers, has_opaque_records, is_container, is_list_wrapper, is_type_wrapper};
use crate::fhir::{Definition, imitates_resource, is_conditional_patch, new_patient_in};
use crate::implied_owners::{Evidence, ImpliedOwner};
use crate::incomplete_members::RemovedMembers;
use crate::json::{Value, is_identifier};
use crate::keys::{KeyVersion, Keys, PersonToken};
use crate::notices::{Notice, NoticeKind, Notices};
use crate::person_fields::is_labelled_id;
use crate::place::Place;
use crate::rules::{FieldPath, Kind, PersonForm, Rule, Rules};
use crate::value_classes::ValueClass;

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
    pub(crate) list_members: Vec<[PersonToken; 2]>,
    pub(crate) mentioned_patients: MentionedPatients,
    /// The patients to whom the current FHIR resource refers, apart from its subject.
    pub(crate) other_patients: BTreeSet<PersonToken>,
    omission: Option<Notice>,
    /// The person for each time that an id has appeared.
    pub(crate) appearances: Vec<usize>,
    pub(crate) removed_values: Vec<(usize, ValueClass, String)>,
    pub(crate) removed_members: RemovedMembers,
    pub(crate) undecided_members: Vec<UndecidedMember>,
    /// The number of FHIR resources and of other items of lists that have begun.
    pub(crate) resource_count: u32,
    /// The number of values that have a rule of the rule set itself.
    pub(crate) ruled_count: usize,
    /// The ids of the FHIR patients inside this document, by the references that lead to them.
    pub(crate) bundled_patients: HashMap<String, String>,
    /// The same for those that the current resource contains.
    pub(crate) contained_patients: HashMap<String, String>,
    /// The URNs of the resources inside this document that are not people.
    pub(crate) bundled_things: HashSet<String>,
    /// The references to such resources that the current one contains.
    pub(crate) contained_things: HashSet<String>,
    /// The name of a modifier that the current FHIR resource cannot keep.
    pub(crate) lost_modifier: Option<String>,
    /// The person whose things the request has asked for, or who stands beside the current member.
    pub(crate) outer_owner: Option<ImpliedOwner>,
    /// Whether an object has stated that it is a patient.
    pub(crate) has_typed_patient: bool,
    /// What is known of a request that has asked for people.
    pub(crate) requested_people: Option<ImpliedOwner>,
    /// Whether the record is from an API or a tool, and not from a file.
    pub(crate) is_response: bool,
    /// Whether the response has the status of an error.
    pub(crate) is_error: bool,
    /// Whether the record is an event whose texts may be pieces, which can divide a name.
    may_have_pieces: bool,
    /// The stored people whose ids have appeared outside any record. The enclosing object needs their keys.
    pub(crate) mentioned_people: Vec<usize>,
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
            list_members: Vec::new(),
            mentioned_patients: HashMap::new(),
            other_patients: BTreeSet::new(),
            omission: None,
            appearances: Vec::new(),
            removed_values: Vec::new(),
            removed_members: RemovedMembers::new(),
            undecided_members: Vec::new(),
            resource_count: 0,
            ruled_count: 0,
            bundled_patients: HashMap::new(),
            contained_patients: HashMap::new(),
            bundled_things: HashSet::new(),
            contained_things: HashSet::new(),
            lost_modifier: None,
            outer_owner: None,
            requested_people: None,
            is_response: false,
            is_error: false,
            may_have_pieces: false,
            has_typed_patient: false,
            mentioned_people: Vec::new(),
        }
    }

    pub(crate) fn finish(self, root: Part, mut layout: Layout) -> Document {
        if let Layout::Event(head) = &mut layout
            && has_name_among(head, &self.fields)
        {
            head.clear();
        }
        Document {
            root,
            layout,
            people: self.people,
            has_separate_queries: self
                .requested_people
                .is_some_and(|request| request.evidence == Evidence::SeparateQueries),
            has_records: !self.appearances.is_empty(),
            fields: self.fields,
            shared_records: self.shared_records,
            list_members: self.list_members,
            mentioned_patients: self.mentioned_patients,
            omission: self.omission,
            removed_values: self.removed_values,
            removed_members: self.removed_members,
            undecided_members: self.undecided_members,
        }
    }

    pub(crate) fn plan_json(mut self, value: Value, layout: Layout) -> Document {
        self.may_have_pieces = matches!(layout, Layout::Event(_))
            && !self.rules.has_whole_events
            && self.keys.version() == KeyVersion::Two;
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

    pub(crate) fn leave_out(&mut self, reason: NoticeKind, field: &str) -> Part {
        self.notices.add(reason, field);
        self.omission = Some(Notice {
            kind: reason,
            field: field.to_owned(),
        });
        self.notices.add_removed("(records)");
        Part::LeftOut
    }

    pub(crate) fn plan(&mut self, value: Value, place: Place<'_>) -> Part {
        match (value, place.rule) {
            (value, Some(rule)) if rule.kind == Kind::Remove => self.plan_removal(&value, place),
            (Value::Null, Some(_)) if !place.is_fhir => Part::Empty(Value::Null),
            // In GraphQL, this means that nobody was found.
            (Value::Null, None)
                if !place.is_fhir && self.keys.version() == KeyVersion::Two && is_container(place.name) =>
            {
                Part::Empty(Value::Null)
            }
            (Value::Null, _) => Part::Removed,
            (Value::Scalar(_), Some(rule)) if self.may_have_pieces && rule.is_free_text() && !place.is_fhir => {
                self.notices.add(NoticeKind::PossiblePiece, &rule.field);
                self.notices.add_removed(&rule.field);
                Part::Removed
            }
            (Value::Unreadable, _) => {
                self.notices.add(NoticeKind::WrongForm, place.printable_name());
                self.notices
                    .add_removed(place.rule.map_or("(unnamed)", |rule| &rule.field));
                Part::Removed
            }
            (value, Some(rule))
                if rule.kind == Kind::Keep
                    && place.person.is_none()
                    && !place.is_fhir
                    && (self.keys.version() == KeyVersion::Two || self.keys.stores_people())
                    && has_opaque_records(place.name, &value, self.has_named_owner(), self.keys.stores_people()) =>
            {
                self.notices.add(NoticeKind::WrongForm, &rule.field);
                self.notices.add_removed(&rule.field);
                Part::Removed
            }
            (Value::Array(items), Some(rule))
                if rule.kind == Kind::Person(PersonForm::Keep) && is_labelled_id(&items) =>
            {
                let rules = [rule, &Arc::new(Rule::built_in(&rule.field, "name", Kind::Name))];
                let plan = |(item, rule)| {
                    self.plan(
                        item,
                        Place {
                            rule: Some(rule),
                            ..place
                        },
                    )
                };
                Part::Array {
                    items: items.into_iter().zip(rules).map(plan).collect(),
                    is_fhir: place.is_fhir,
                    has_answers: false,
                }
            }
            // It can be a flag, as in `"deleted": {}`.
            (Value::Object(members), Some(rule)) if members.is_empty() && rule.kind == Kind::Keep && !place.is_fhir => {
                Part::Empty(Value::Object(members))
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
                has_answers: match place.is_fhir {
                    true => place.fhir.has_answers && place.name == "entry",
                    false => are_answers(place.name, &items),
                },
                items: items.into_iter().map(|item| self.plan_item(item, place)).collect(),
                is_fhir: place.is_fhir,
            },
            (Value::Object(members), Some(rule))
                if !place.is_fhir
                    && self.keys.version() == KeyVersion::Two
                    && matches!(&*members, [(name, value)] if is_type_wrapper(name) || is_list_wrapper(name, value) && !rule.names_person()) =>
            {
                let plan = |(name, value): (String, Value)| {
                    // MongoDB writes the dates before 1970 as milliseconds.
                    let is_time = name == "$date" && value.member("$numberLong").is_some();
                    let time_rule = is_time.then(|| Arc::new(rule.with_date_format(MONGODB_FORMAT)));
                    let place = Place {
                        is_object_id: name == "$oid",
                        rule: time_rule.as_ref().or(place.rule),
                        ..place
                    };
                    (MemberName::Known(name), self.plan(value, place))
                };
                Part::Object(members.into_iter().map(plan).collect())
            }
            (object, _) => self.plan_object(object, place),
        }
    }

    fn plan_object(&mut self, object: Value, mut place: Place<'_>) -> Part {
        if let Some(part) = self.plan_field_errors(&object, place) {
            return part;
        }
        if place.is_fhir && place.name == "entry" && self.keys.stores_people() && is_conditional_patch(&object) {
            return self.leave_out(NoticeKind::Unidentified, "request");
        }
        let definition = Definition::of(&object, place.fhir.element);
        let is_resource = definition.map_or_else(|| object.member("resourceType").is_some(), |type_| type_.is_resource);
        let is_imitation = is_resource
            && self.keys.version() == KeyVersion::Two
            && !self.rules.writes_fhir()
            && imitates_resource(&object);
        let (definition, is_resource) = (definition.filter(|_| !is_imitation), is_resource && !is_imitation);
        let has_type = type_name(&object).inspect(|name| self.path.push(name)).is_some();
        self.resource_count += u32::from(is_resource);
        let is_whole_record = is_resource || !place.is_fhir || place.name == "entry";
        let (earlier_mentions, earlier_appearances) = (self.mentioned_people.len(), self.appearances.len());
        // Another spelling is meant for an element or a column, as `location` is.
        let removes_type = |rule: &Arc<Rule>| rule.kind == Kind::Remove && type_name(&object) == Some(&rule.field);
        let (is_unknown, field_count) = (
            is_resource && definition.is_none() && self.rules.is_fhir,
            self.fields.len(),
        );
        let is_removed = has_type && self.rules.for_path(&self.path).is_some_and(removes_type);
        // A removed object is planned too, because other texts may repeat its values.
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
        if is_removed {
            self.mentioned_people.truncate(earlier_mentions);
            // Its people must not pass for the owners of the values beside it, but their erasure still applies to those.
            self.appearances.truncate(earlier_appearances);
            self.notices.add_removed("(records)");
            return match part {
                _ if is_resource || place.is_item => Part::LeftOut,
                Part::Record(people, _) => Part::record(people, Part::Removed),
                Part::LeftOut => Part::LeftOut,
                _ => Part::Removed,
            };
        }
        if is_unknown && self.fields.len() == field_count && !matches!(part, Part::LeftOut) {
            return self.leave_out(NoticeKind::UnknownResource, "resourceType");
        }
        let mut people = match is_whole_record {
            true => self.mentioned_people.split_off(earlier_mentions),
            false => Vec::new(),
        };
        people.dedup();
        Part::record(people, part)
    }
}
