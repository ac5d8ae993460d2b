//! Finds the person to whom a visit belongs if it has no person field: the one inside it, beside it, or in its request.

use crate::dates::Shift;
use crate::envelopes::{has_things, is_named_thing, is_type_of_patients, is_wrapped_value, stated_type};
use crate::field_names::{
    embedded_subject, is_role_of_subject, is_subject_of_record, is_word_for_person, personal_kind,
};
use crate::json::{Value, is_identifier};
use crate::keys::KeyVersion;
use crate::owners::Owners;
use crate::person_fields::{PersonFields, is_key_of_mongodb, is_named_id, is_own_key, single_id};
use crate::person_ids::{id_in_link, is_person_id};
use crate::place::Place;
use crate::planner::Planner;
use crate::record_forms::{field_names, has_grouped_identity};
use crate::rules::{Kind, Rules, normalize};

/// The person to whom an object with an `id` of its own probably belongs.
#[derive(Clone)]
pub struct ImpliedOwner {
    /// The person's id.
    pub id: String,
    /// What suggests them.
    pub evidence: Evidence,
}

impl ImpliedOwner {
    /// Returns the owner of things that can be anybody's.
    pub(crate) fn unknown() -> Self {
        Self {
            id: String::new(),
            evidence: Evidence::UnknownOwner,
        }
    }

    /// Returns whether the objects are known to be things, even if their owner is unknown.
    pub(crate) fn has_things(&self) -> bool {
        matches!(self.evidence, Evidence::Things | Evidence::UnknownOwner)
    }
}

/// The reason why an object is taken for a part of somebody's record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// The request or the object's parent has this person's visits or drugs, or other things that are not people.
    Things,
    /// The person is in the object's member `patient`.
    NestedPatient,
    /// The person is in a member such as `client`, or the object has an unknown name. The object could be a person.
    Weak,
    /// The object has a name of its own, and so is more likely a person.
    OtherPerson,
    /// The request has asked for things, but of several people or of none, so that the id means nothing.
    UnknownOwner,
    /// The request has asked for people, and names none, so that the id means nothing.
    ListOfPeople,
    /// The request has asked for people whom it names. The id is empty unless that is only one.
    People,
    /// The request has asked for doctors or nurses, so that the id means nothing.
    Staff,
    /// The rules state that the request returns neither people nor their things, so that the id means nothing.
    Nobody,
    /// The request has asked for accounts, which can be the staff's or the people's own, so that the id means nothing.
    Accounts,
    /// The request has SQL whose `id` may be that of another table, so that the id means nothing.
    OtherTable,
    /// The request has SQL whose rows have the columns of two people, so that the id means nothing.
    MixedRows,
    /// Each member of the response's `data` answers a query of its own, as in GraphQL. The id is empty.
    SeparateQueries,
}

impl Evidence {
    /// Returns how certain it is that the objects under this name are not people.
    pub fn of_name(name: &str) -> Self {
        const THINGS: &str = "admission alert allergy allergies appointment assessment attachment bill careplan charge claim condition \
                              consent coverage diagnosis diagnoses discharge document dose drug encounter episode event \
                              exam image immunization invoice lab measurement med medication message note observation order \
                              payment prescription problem procedure reading referral report result sample specimen stay \
                              studies study surgeries surgery symptom task test treatment vaccination vaccine visit vital";
        let name = normalize(name);
        match THINGS
            .split(' ')
            .any(|thing| name == thing || name.strip_suffix('s') == Some(thing))
        {
            true => Self::Things,
            false => Self::Weak,
        }
    }
}

impl Planner<'_> {
    /// Returns whether this is known of a request about people. The sets of earlier releases ignore it.
    pub(crate) fn is_request(&self, evidence: Evidence) -> bool {
        let request = self.requested_people.as_ref();
        self.keys.version() == KeyVersion::Two && request.is_some_and(|request| request.evidence == evidence)
    }

    /// Returns whether the members of the object at `place` have nothing to do with each other.
    pub(crate) fn has_separate_answers(&self, place: Place<'_>) -> bool {
        let request = self.requested_people.as_ref();
        request.is_some_and(|request| request.evidence == Evidence::SeparateQueries)
            && (self.path.depth() == 0 || place.name == "data" && !place.is_item && self.path.depth() <= 2)
            && (self.keys.version() == KeyVersion::Two || self.keys.stores_people())
    }

    /// Returns whether the request, or a member beside the current one, names the one person whose things follow.
    pub(crate) fn has_named_owner(&self) -> bool {
        self.outer_owner.as_ref().is_some_and(|owner| !owner.id.is_empty())
    }

    /// Returns the person to whom a visit belongs, as in `{"id": 12, "patient": {"id": 7}}`, or in JSON:API's form of that.
    /// `is_person` says whether the object has a name such as `patients`.
    pub(crate) fn find_nested_subject(&mut self, members: &[(String, Value)], is_person: bool) -> Option<ImpliedOwner> {
        let is_appendix = |(name, value): &&(String, Value)| {
            value.is_object() && embedded_subject(name).is_some_and(|(_, may_be_appendix)| may_be_appendix)
        };
        let has_outer_owner = self.has_named_owner();
        let appendices = members.iter().filter(|member| !has_outer_owner && is_appendix(member));
        // A patient decides, even after an employee or a client.
        let is_new_set = self.keys.version() == KeyVersion::Two;
        let is_first = |(name, _): &&(String, Value)| is_new_set && name.eq_ignore_ascii_case("patient");
        let others = members
            .iter()
            .filter(|member| !is_first(member) && !is_appendix(member));
        members
            .iter()
            .filter(is_first)
            .chain(others)
            .chain(appendices)
            .find_map(|(name, value)| {
                let Value::Object(fields) = value else {
                    return self.linked_patient(name, value);
                };
                self.path.push(name);
                let subject = match name.as_str() {
                    "_links" | "links" => fields.iter().find_map(|(name, link)| self.linked_patient(name, link)),
                    "associations" if is_new_set => {
                        associated_patients(value)
                            .filter(|ids| ids.len() == 1)
                            .map(|ids| ImpliedOwner {
                                id: ids.concat(),
                                evidence: Evidence::NestedPatient,
                            })
                    }
                    "relationships" => self.find_nested_subject(fields, is_person),
                    // JSON:API states the type of a relationship, whatever its name is.
                    name if self.keys.version() == KeyVersion::Two
                        && !is_word_for_person(name)
                        && value
                            .member("data")
                            .and_then(stated_type)
                            .is_some_and(is_type_of_patients) =>
                    {
                        self.person_id_among(fields, true).map(|id| ImpliedOwner {
                            id,
                            evidence: Evidence::NestedPatient,
                        })
                    }
                    // The envelope of an event has an id of its own.
                    name @ ("data" | "payload" | "body") if is_new_set || name != "body" => {
                        self.person_id_among(fields, false).map(|id| ImpliedOwner {
                            id,
                            evidence: match members.iter().any(|member| names_event(member, is_new_set)) {
                                true => Evidence::NestedPatient,
                                false => Evidence::Weak,
                            },
                        })
                    }
                    // A query has joined a person under the usual alias of their table.
                    name if is_new_set && name == "p" && !is_person && is_join(members, fields) => {
                        self.person_id_among(fields, true).map(|id| ImpliedOwner {
                            id,
                            evidence: Evidence::Weak,
                        })
                    }
                    name => embedded_subject(name).and_then(|(word, may_be_appendix)| {
                        let id = self.person_id_among(fields, true)?;
                        // An order has a customer, but so does a contact with a name of their own.
                        let is_thing = ["customer", "member"].contains(&&*word)
                            && !self.rules.cover_only_patients()
                            && self.may_be_thing(members, is_person);
                        let evidence = match (word == "patient" || is_thing) && !may_be_appendix {
                            true => Evidence::NestedPatient,
                            false => Evidence::Weak,
                        };
                        Some(ImpliedOwner { id, evidence })
                    }),
                };
                self.path.pop();
                subject.or_else(|| self.linked_patient(name, value))
            })
            .or_else(|| (!is_person).then(|| self.deeper_patient(members))?)
            .or_else(|| (!is_person && !has_outer_owner).then(|| self.only_person_among(members))?)
            .or_else(|| (!is_person).then(|| self.person_with_birthday_in(members))?)
    }

    /// Returns the only person with a birthday inside a visit, under a name such as `resident`.
    fn person_with_birthday_in(&mut self, members: &[(String, Value)]) -> Option<ImpliedOwner> {
        let may_be_subject = |(name, value): &&(String, Value)| value.is_object() && is_role_of_subject(name);
        let mut candidates = members.iter().filter(may_be_subject).peekable();
        candidates.peek()?;
        let forms = &self.rules.record_forms;
        let could_be_person = forms.are_known()
            && forms.fit_person(&field_names(members).filter(|name| !is_role_of_subject(name)).collect());
        (members.iter().any(|(name, _)| is_named_id(name)) && self.may_be_thing(members, could_be_person))
            .then_some(())?;
        let mut people = candidates.filter_map(|(name, value)| {
            let fields = self
                .person_fields_in(name, value)
                .filter(|fields| fields.has_birthday)?;
            Some(fields.own_ids.first()?.0).filter(|id| is_person_id(id))
        });
        let id = people.next().filter(|_| people.next().is_none())?;
        Some(ImpliedOwner {
            id: id.to_owned(),
            evidence: Evidence::NestedPatient,
        })
    }

    /// Returns the person in a row of a query such as `{"p": {…}, "v": {…}}`, whose names say nothing, if exactly one of its
    /// records describes one.
    fn only_person_among(&mut self, members: &[(String, Value)]) -> Option<ImpliedOwner> {
        const RECORDS_MAX: usize = 16;
        const ALIAS_BYTES_MAX: usize = 2;
        let has_id = |value: &Value| value.member("id").is_some();
        if self.keys.version() == KeyVersion::One
            || !(2..=RECORDS_MAX).contains(&members.len())
            || members.iter().filter(|(_, value)| has_id(value)).count() < 2
            || members
                .iter()
                .any(|(name, _)| is_named_id(name) || !is_identifier(name))
        {
            return None;
        }
        let mut people = members.iter().filter_map(|(name, value)| {
            let fields = self.person_fields_in(name, value)?;
            let (id, _) = fields.named_ids.first().or(fields.own_ids.first())?;
            (fields.has_birthday || fields.has_personal_name).then_some((name, *id))
        });
        let (name, id) = people.next().filter(|_| people.next().is_none())?;
        (name.len() <= ALIAS_BYTES_MAX && !is_word_for_person(name) && is_person_id(id)).then(|| ImpliedOwner {
            id: id.to_owned(),
            evidence: Evidence::Weak,
        })
    }

    /// Returns whether nothing says that an object with these `members` is a person. The sets of earlier releases always
    /// treat it as a person, and their tokens depend on that.
    fn may_be_thing(&self, members: &[(String, Value)], is_person: bool) -> bool {
        let is_personal = |(name, _): &(String, Value)| {
            personal_kind([name, ""]).is_some_and(|kind| kind != Kind::Alias) && !normalize(name).starts_with("order")
        };
        self.keys.version() == KeyVersion::Two && !is_person && !members.iter().any(is_personal)
    }

    /// Returns the person in a field such as `patient_id` inside a result's `encounter`, `metadata` or `data.object`, or in
    /// its `_embedded.patient`, if the result has another `id`.
    fn deeper_patient(&mut self, members: &[(String, Value)]) -> Option<ImpliedOwner> {
        let is_new_set = self.keys.version() == KeyVersion::Two;
        let (_, own_id) = members.iter().find(|(name, _)| is_new_set && is_named_id(name))?;
        let id = members.iter().find_map(|(name, value)| {
            let Value::Object(fields) = value else { return None };
            let is_embedded = matches!(name.as_str(), "_embedded" | "expand");
            let is_patient = |name: &str| embedded_subject(name).is_some_and(|(word, _)| word == "patient");
            let inner_name = match name.as_str() {
                _ if is_embedded => Some(&*fields.iter().find(|(name, _)| is_patient(name))?.0),
                "data" => Some("object"),
                name if has_things(name) || ["metadata", "meta", "context", "fields"].contains(&name) => None,
                _ => return None,
            };
            let Value::Object(fields) = inner_name.map_or(Some(value), |name| value.member(name))? else {
                return None;
            };
            let names = || [name.as_str()].into_iter().chain(inner_name);
            names().for_each(|name| self.path.push(name));
            let id = self.person_id_among(fields, is_embedded);
            names().for_each(|_| self.path.pop());
            id.filter(|id| is_embedded || single_id(own_id) != Some(id))
        })?;
        let describes_person = |(name, _): &(String, Value)| {
            matches!(personal_kind([name, ""]), Some(Kind::Name | Kind::Date(_))) || name == "demographics"
        };
        (!members.iter().any(describes_person)).then_some(ImpliedOwner {
            id,
            evidence: Evidence::NestedPatient,
        })
    }

    /// Returns the patient in a member such as `"patient": "/patients/7"` or `"patient": {"pk": 7}`, whatever its rule is.
    fn linked_patient(&self, name: &str, value: &Value) -> Option<ImpliedOwner> {
        let (word, ending) = name.split_at_checked("patient".len())?;
        let reference = value.member("reference");
        let is_subject = || {
            word == "subject"
                && reference
                    .and_then(Value::as_text)
                    .is_some_and(|text| text.contains("Patient/"))
        };
        (word.eq_ignore_ascii_case("patient") || is_subject()).then_some(())?;
        // The sets of earlier releases keep the tokens that they give such records.
        let is_new_set = self.keys.version() == KeyVersion::Two;
        let member = |names: &[&str]| names.iter().find_map(|name| value.member(name)).filter(|_| is_new_set);
        let id = match &*normalize(ending) {
            "" if let Some(key) = member(&["pk", "objectId", "_ref", "$id"]) => single_id(key)?,
            "" => id_in_link(
                member(&["href", "url", "uri", "@id", "reference"])
                    .unwrap_or(value)
                    .as_text()?,
            )?,
            "url" | "uri" | "link" | "href" if is_new_set => id_in_link(value.as_text()?)?,
            _ => return None,
        };
        (self.keys.version() == KeyVersion::Two || self.keys.stores_people()).then(|| ImpliedOwner {
            id: id.to_owned(),
            evidence: Evidence::NestedPatient,
        })
    }

    /// Returns the owners of an object whose stated type, such as `prescriptions`, says that its `name` is no person's.
    pub(crate) fn owners_of_typed_thing(
        &mut self,
        type_name: &str,
        members: &[(String, Value)],
        fields: &PersonFields<'_, '_>,
        nested_subject: Option<&ImpliedOwner>,
    ) -> Option<Owners> {
        let may_be_person = fields.has_birthday || fields.has_personal_name || fields.has_unclaimed_patient();
        let is_json_api = members.iter().any(|(name, _)| name == "attributes");
        if !(is_json_api || is_named_thing(type_name))
            || !has_things(type_name)
            || !fields.has_only_plain_id()
            || may_be_person
            || self.has_inner_identity(members)
        {
            return None;
        }
        let owner = nested_subject.or(self.outer_owner.as_ref());
        let id = owner.map(|owner| owner.id.clone()).filter(|id| !id.is_empty());
        // A referral may be a person after all, whose erasure must apply too.
        let is_doubtful =
            id.is_some() && !is_named_thing(type_name) && owner.is_some_and(|owner| owner.evidence == Evidence::Weak);
        let doubtful_ids = fields
            .own_ids
            .iter()
            .map(|(id, _)| *id)
            .filter(|id| is_doubtful && is_person_id(id));
        Some(Owners {
            people: id
                .as_deref()
                .into_iter()
                .chain(doubtful_ids)
                .map(|id| self.add_person(id))
                .collect(),
            has_record_ids: true,
            is_thing: true,
            is_implied: id.is_some() && nested_subject.is_none(),
            is_certain: id.is_some(),
            ..Owners::default()
        })
    }

    /// Corrects the `owner` of an object for the personal values deeper inside it, as in the `attributes` of JSON:API.
    pub(crate) fn check_owner(&mut self, mut owner: ImpliedOwner, members: &[(String, Value)]) -> Option<ImpliedOwner> {
        // JSON:API includes people among their things.
        let is_type_of_people = |value: &Value| {
            value
                .as_text()
                .is_some_and(|name| name == "people" || is_subject_of_record(name.trim_end_matches('s')))
        };
        let is_person = members
            .iter()
            .any(|(name, value)| name == "type" && is_type_of_people(value));
        if is_person && members.iter().any(|(name, _)| name == "attributes") {
            return None;
        }
        let mut kinds = Vec::new();
        for (name, value) in members
            .iter()
            .filter(|(_, value)| value.is_object() || value.is_array())
        {
            self.collect_personal_kinds(name, value, &mut kinds);
            if kinds.contains(&Kind::Date(Shift::Birthday))
                || owner.evidence == Evidence::UnknownOwner && kinds.contains(&Kind::Name)
            {
                return None;
            }
            let is_thing = owner.evidence == Evidence::Things && value.member("name").is_some();
            if name == "attributes" && kinds.contains(&Kind::Name) && !is_thing {
                owner.evidence = Evidence::OtherPerson;
            }
        }
        // The tokens of these sets must not change.
        if self.keys.version() == KeyVersion::One && !kinds.is_empty() && owner.evidence != Evidence::UnknownOwner {
            owner.evidence = Evidence::Weak;
        }
        Some(owner)
    }

    /// Returns whether a surname or a birthday is deeper inside an object with these `members`, outside the people in it.
    pub(crate) fn has_inner_identity(&mut self, members: &[(String, Value)]) -> bool {
        let mut kinds = Vec::new();
        for (name, value) in members
            .iter()
            .filter(|(_, value)| value.is_object() || value.is_array())
        {
            self.collect_personal_kinds(name, value, &mut kinds);
        }
        kinds.contains(&Kind::Date(Shift::Birthday)) || has_grouped_identity(members)
    }

    /// Adds the kinds of names, addresses and birthdays that a member has outside the people in it.
    fn collect_personal_kinds(&mut self, name: &str, value: &Value, kinds: &mut Vec<Kind>) {
        if let Value::Array(items) = value {
            return items
                .iter()
                .for_each(|item| self.collect_personal_kinds(name, item, kinds));
        }
        self.path.push(name);
        match value {
            Value::Object(members) if self.is_other_record(name, members) => {}
            Value::Object(members) => members
                .iter()
                .for_each(|(name, value)| self.collect_personal_kinds(name, value, kinds)),
            _ => {
                let kind = self.rules.for_path(&self.path).map(|rule| rule.kind);
                let is_personal = |kind: &Kind| matches!(kind, Kind::Name | Kind::Alias | Kind::Date(Shift::Birthday));
                kinds.extend(kind.filter(|kind| is_personal(kind) && !kinds.contains(kind)));
            }
        }
        self.path.pop();
    }

    /// Returns whether the personal values in the current member, an object, are those of a person of its own.
    fn is_other_record(&mut self, name: &str, members: &[(String, Value)]) -> bool {
        let is_person = is_word_for_person(name) && members.iter().any(|(name, _)| name == "id")
            || is_subject_of_record(name)
            || self.keys.version() == KeyVersion::Two
                && is_role_of_subject(name)
                && members.iter().any(|(name, _)| is_named_id(name))
            || embedded_subject(name).is_some() && members.iter().any(|(name, _)| is_named_id(name));
        is_person && (self.keys.version() == KeyVersion::Two || self.person_id_among(members, true).is_some())
    }

    /// Marks the fields from `first_field` on if their owner is uncertain, so that notes lose other people's values too.
    pub(crate) fn note_doubts(&mut self, first_field: usize, owners: &Owners) {
        if owners.second.is_none() && !owners.is_implied {
            return;
        }
        for field in self.fields.iter_mut().skip(first_field) {
            field.second_person = field.second_person.or(owners.second);
            field.has_implied_person |= owners.is_implied;
        }
    }

    fn person_id_among(&mut self, members: &[(String, Value)], accepts_plain_id: bool) -> Option<String> {
        let has_plain_id = self.keys.version() == KeyVersion::Two && members.iter().any(|(name, _)| name == "id");
        let prefers_plain_id = || {
            self.rules
                .for_column("id")
                .is_some_and(|rule| rule.names_person() && !is_key_of_mongodb(&rule.field))
        };
        let skips_underscore = has_plain_id && members.iter().any(|(name, _)| name == "_id") && prefers_plain_id();
        members
            .iter()
            .filter(|(name, _)| !skips_underscore || name != "_id")
            .find_map(|(name, value)| {
                self.path.push(name);
                let names_person = || {
                    let rule = self.rules.for_path(&self.path).filter(|rule| rule.names_person());
                    rule.is_some() && (accepts_plain_id || !is_own_key(name, rule, self.keys.version()))
                };
                let id = match value {
                    Value::Scalar(id) if names_person() => Some(id.canonical().to_owned()),
                    Value::Object(fields) if name == "data" => self.person_id_among(fields, accepts_plain_id),
                    // Airtable has a list for each reference.
                    Value::Array(_)
                        if !accepts_plain_id && self.keys.version() == KeyVersion::Two && names_person() =>
                    {
                        single_id(value).map(str::to_owned)
                    }
                    value if is_wrapped_value(value) && names_person() => single_id(value).map(str::to_owned),
                    _ => None,
                };
                self.path.pop();
                id.filter(|id| is_person_id(id))
            })
    }
}

/// Returns whether an object with these `members` has an `id` and no name, unlike the object with `fields` inside it.
fn is_join(members: &[(String, Value)], fields: &[(String, Value)]) -> bool {
    let has_name = |members: &[(String, Value)]| {
        members
            .iter()
            .any(|(name, _)| personal_kind([name, ""]) == Some(Kind::Name))
    };
    has_name(fields) && members.iter().any(|(name, _)| is_named_id(name)) && !has_name(members)
}

/// Returns whether a member is like `event_type`, or in new rule sets like `"type": "visit.created"`.
fn names_event((name, value): &(String, Value), is_new_set: bool) -> bool {
    let is_dotted = || value.as_text().is_some_and(|text| text.contains('.'));
    name.starts_with("event") || is_new_set && ["type", "topic"].contains(&name.as_str()) && is_dotted()
}

/// Returns the ids of the patients in HubSpot's member `associations`.
fn associated_patients(associations: &Value) -> Option<Vec<&str>> {
    let Value::Array(results) = associations.member("patients")?.member("results")? else {
        return None;
    };
    let ids = results.iter().filter_map(|result| single_id(result.member("id")?));
    Some(ids.filter(|id| is_person_id(id)).collect())
}

/// Returns the people whom the framework around a record names, whatever the rules for those members are: in HubSpot's
/// `associations`, in the link to the record itself, or in the `pk` that Django writes beside its `model`.
pub(crate) fn people_in_framework<'v>(members: &'v [(String, Value)], rules: &Rules) -> Vec<&'v str> {
    let member = |wanted: &str| members.iter().find(|(name, _)| name == wanted).map(|(_, value)| value);
    let own_link = member("_links")
        .or(member("links"))
        .and_then(|links| links.member("self"));
    let own_link = own_link.and_then(|link| link.member("href").unwrap_or(link).as_text());
    let is_own_range = |link: &&str| {
        link.trim_end_matches('/')
            .rsplit('/')
            .nth(1)
            .is_some_and(|name| rules.cover_people(name))
    };
    // `/patients/overdue` is a page.
    let linked_id = own_link
        .filter(is_own_range)
        .and_then(id_in_link)
        .filter(|id| id.contains(char::is_numeric));
    let model = member("model").and_then(|model| model.as_text()?.rsplit_once('.'));
    let key =
        member("pk").filter(|_| model.is_some_and(|(_, name)| is_subject_of_record(name) && rules.cover_people(name)));
    let mut ids = member("associations").and_then(associated_patients).unwrap_or_default();
    ids.extend(
        linked_id
            .into_iter()
            .chain(key.and_then(single_id))
            .filter(|id| is_person_id(id)),
    );
    ids
}
