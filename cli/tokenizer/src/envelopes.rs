//! Recognizes what APIs put around their records: wrappers, cursors and errors.

use serde_json::json;

use crate::dates::Shift;
use crate::document::Part;
use crate::field_names::{has_only_staff, has_own_ids, is_word_for_any_record, is_word_for_person, is_word_for_staff};
use crate::field_words::field_words;
use crate::implied_owners::Evidence;
use crate::json::{Scalar, Value};
use crate::keys::KeyVersion;
use crate::links::leads_to_page;
use crate::name_owners::is_actor;
use crate::person_fields::{PersonFields, RuledId};
use crate::place::Place;
use crate::planner::Planner;
use crate::rules::{Kind, normalize};

/// The length beyond which the name of a member says nothing about its content.
pub(crate) const NAME_BYTES_MAX: usize = 64;
/// The members that have the items of a list, or the content of an item.
const WRAPPERS: [&str; 11] = [
    "edges",
    "node",
    "nodes",
    "items",
    "data",
    "results",
    "value",
    "content",
    "records",
    "rows",
    "returning",
];
/// The members that have the content of a message.
const CONTENTS: [&str; 7] = ["result", "_source", "body", "data", "payload", "doc", "response"];
/// The members in which some APIs keep all fields of a record but its id.
pub const FIELD_GROUPS: [&str; 5] = ["_source", "attributes", "fields", "properties", "doc"];
/// The words for the institutions that can stand beside their patients.
const INSTITUTIONS: [&str; 8] = [
    "hospital",
    "clinic",
    "facility",
    "organization",
    "practice",
    "ward",
    "department",
    "site",
];
/// The members in which a ward or a doctor has people.
const GROUPS: [&str; 3] = ["patients", "people", "persons"];
/// The words in the names of the ids that belong to a response, and not to a record.
const RESPONSE_ID_WORDS: &str = "request trace correlation cursor page next query scroll continu after before marker offset \
                                 bookmark lastid firstid sinceid synctoken";

/// What says that a value belongs to an error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// It stands beside a flag such as `"ok": false`, which a record about a person can have too.
    Status,
    /// It is in a member such as `errors`.
    Details,
}

/// Returns whether an object under this name is of the kind that its parent's name says.
pub(crate) fn is_wrapper(name: &str) -> bool {
    WRAPPERS.contains(&name)
}

/// Returns whether the only member of an object just states the type of its value, as in MongoDB and DynamoDB.
pub(crate) fn is_type_wrapper(name: &str) -> bool {
    ["$oid", "$uuid", "$date", "S", "N", "BOOL"].contains(&name) || name.starts_with("$number")
}

/// Returns whether such a member has a list or a set of DynamoDB.
pub(crate) fn is_list_wrapper(name: &str, value: &Value) -> bool {
    ["L", "SS", "NS"].contains(&name) && value.is_array()
}

/// Returns whether `value` is an object that only states the type of a single value.
pub(crate) fn is_wrapped_value(value: &Value) -> bool {
    matches!(value, Value::Object(members) if matches!(&**members, [(name, _)] if is_type_wrapper(name)))
}

/// Returns whether `value` is a single value, even in such an object, or a list of those.
pub(crate) fn has_only_scalars(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().all(|item| !item.is_array() && has_only_scalars(item)),
        value => !value.is_object() || is_wrapped_value(value),
    }
}

/// Returns what is inside any such objects.
pub(crate) fn unwrapped(value: &Value) -> &Value {
    match value {
        Value::Object(members) if is_wrapped_value(value) => {
            members.first().map_or(value, |(_, inner)| unwrapped(inner))
        }
        _ => value,
    }
}

/// Returns `value` as a string, if it is a token in the wrapper for another type, and a birthday in `$date` with a time.
/// MongoDB and DynamoDB would otherwise reject them.
pub(crate) fn with_fitting_wrapper(mut value: Value) -> Value {
    if let Value::Object(members) = &mut value
        && let [(name, Value::Array(items))] = &mut **members
        && name == "NS"
        && items
            .iter()
            .filter_map(Value::as_text)
            .any(|text| text.starts_with("TKN-"))
    {
        "SS".clone_into(name);
    }
    if let Value::Object(members) = &mut value
        && let [(name, content)] = &mut **members
        && let Some(text) = content.as_text().filter(|_| is_type_wrapper(name))
    {
        match (text.starts_with("TKN-"), name.as_str()) {
            (true, name) if name.starts_with('$') => return std::mem::replace(content, Value::Null),
            (true, _) => "S".clone_into(name),
            (false, "$date") if text.len() == "1980-05-15".len() && text.contains('-') => {
                *content = Value::text(format!("{text}T00:00:00Z"));
            }
            (false, _) => {}
        }
    }
    value
}

/// Returns whether a member of this name has patients or their relatives, and not staff.
pub(crate) fn has_subjects(name: &str) -> bool {
    !name.is_empty() && is_word_for_person(name) && !has_own_ids(name)
}

/// Returns the type that JSON:API or GraphQL state in an object.
pub(crate) fn stated_type(object: &Value) -> Option<&str> {
    let Value::Object(members) = object else { return None };
    type_among(members)
}

/// Does the same for the members of an object.
pub(crate) fn type_among(members: &[(String, Value)]) -> Option<&str> {
    // Elsewhere, a `type` can be that of a visit or a subscription.
    let is_json_api = |(name, _): &(String, Value)| {
        ["id", "type", "attributes", "relationships", "links", "meta"].contains(&name.as_str())
    };
    let label = if members.iter().all(is_json_api) {
        "type"
    } else {
        "__typename"
    };
    members.iter().find(|(name, _)| name == label)?.1.as_text()
}

/// Returns whether the objects of this stated type are patients.
pub(crate) fn is_type_of_patients(name: &str) -> bool {
    name.trim_end_matches('s').eq_ignore_ascii_case("patient")
}

/// Returns whether the objects of this stated type are staff or institutions, whose ids are from another range.
pub(crate) fn is_type_of_other_range(name: &str) -> bool {
    let singular = normalize(name);
    let singular = singular.trim_end_matches('s');
    is_word_for_staff(name)
        || ["practitioner", "provider"]
            .iter()
            .chain(&INSTITUTIONS)
            .any(|word| *word == singular)
}

/// Returns whether a member of this name has visits or the like.
pub(crate) fn has_things(name: &str) -> bool {
    // The keys of a map can be long, and there can be very many.
    if name.len() > NAME_BYTES_MAX || name.starts_with(char::is_numeric) {
        return false;
    }
    // GraphQL has `allVisits`, `visitsConnection`, `visitsByPatientId` and `insert_visits_one`.
    let mut words = field_words(name);
    words.truncate(
        words
            .iter()
            .position(|word| ["by", "via", "with", "without"].contains(&&**word))
            .unwrap_or(words.len()),
    );
    words.retain(|word| !["all", "connection", "collection", "list", "many", "one"].contains(&&**word));
    let is_thing = |noun: &String| Evidence::of_name(noun) == Evidence::Things && !is_word_for_any_record(noun);
    words.last().is_some_and(is_thing) || is_thing(&words.concat())
}

/// Returns whether `name` is a word for things that have names of their own, and are never people, unlike visits or referrals.
pub(crate) fn is_named_thing(name: &str) -> bool {
    const WORDS: &str = "allergies allergy condition diagnoses diagnosis drug exam immunization lab med medication prescription \
                         problem procedure product surgeries surgery symptom test treatment vaccination vaccine";
    let name = normalize(name);
    WORDS
        .split(' ')
        .any(|word| word == name || name.strip_suffix('s') == Some(word))
}

/// Returns whether `name` is a word for drugs. Unlike that of a prescription or a test, their `name` is never a patient's.
pub(crate) fn is_word_for_drugs(name: &str) -> bool {
    ["drug", "med", "medication", "medicine", "vaccine"].contains(&normalize(name).trim_end_matches('s'))
}

/// Returns whether an object has a dose, and no other member than its `name` for the drug.
pub(crate) fn is_named_after_drug(members: &[(String, Value)]) -> bool {
    const DOSES: [&str; 6] = ["dosage", "dose", "frequency", "route", "sig", "strength"];
    let is_dose = |(name, value): &(String, Value)| {
        DOSES.iter().any(|word| name.eq_ignore_ascii_case(word)) && matches!(value, Value::Scalar(_))
    };
    let is_drug = |(name, _): &(String, Value)| field_words(name).iter().any(|word| is_word_for_drugs(word));
    members.iter().any(is_dose) && !members.iter().any(is_drug)
}

/// Returns whether an object has a list such as `items` or `visits`.
pub(crate) fn has_list_of_records(members: &[(String, Value)]) -> bool {
    members
        .iter()
        .any(|(name, value)| value.is_array() && (is_wrapper(name) || has_things(name)))
}

/// Returns whether a member of this name may only say whether a request has succeeded.
pub(crate) fn is_field_of_outcome(name: &str) -> bool {
    ["ok", "status", "success"].contains(&name)
}

/// Returns whether all `members` are objects with the same fields, as the entries of a map are.
pub(crate) fn are_alike(members: &[(String, Value)]) -> bool {
    members.windows(2).all(|pair| match pair {
        [(_, Value::Object(first)), (_, Value::Object(second))] => first
            .iter()
            .map(|(name, _)| name)
            .eq(second.iter().map(|(name, _)| name)),
        _ => false,
    })
}

/// Returns whether a ward or a doctor has people in a member of this name.
pub(crate) fn is_group_of_people(name: &str) -> bool {
    GROUPS.iter().any(|group| name.eq_ignore_ascii_case(group))
}

/// Returns whether the `items` of the list `name` each answer one request of a batch, as in tRPC and GraphQL.
pub(crate) fn are_answers(name: &str, items: &[Value]) -> bool {
    const CONTENTS: [&str; 6] = ["result", "data", "body", "error", "errors", "extensions"];
    const OTHERS: &str = "code status statusCode httpStatusCode headers httpHeaders referenceId";
    let is_content =
        |(name, value): &(String, Value)| CONTENTS.contains(&&**name) && !matches!(value, Value::Scalar(_));
    let is_part = |member: &(String, Value)| {
        is_content(member)
            || OTHERS.split(' ').any(|other| other == member.0)
            || name == "responses" && member.0 == "id"
    };
    let is_answer = |item: &Value| matches!(item, Value::Object(members) if members.iter().any(is_content) && members.iter().all(is_part));
    ["", "results", "responses", "compositeResponse"].contains(&name) && items.iter().all(is_answer)
}

/// Returns what takes the place of such an answer if it is left out. Clients match answers with requests by position.
pub(crate) fn withheld_answer(is_fhir: bool) -> Value {
    const REASON: &str = "the API has answered, but symbolon withheld the record";
    let answer = match is_fhir {
        true => json!({"response": {"status": "403 Forbidden", "outcome": {"resourceType": "OperationOutcome",
            "issue": [{"severity": "error", "code": "suppressed", "diagnostics": REASON}]}}}),
        false => json!({"error": {"code": -32003, "message": REASON}, "errors": [{"message": REASON}]}),
    };
    Value::parse(&answer.to_string()).unwrap_or(Value::Null)
}

/// Returns whether an object is a link to a page, as in `{"rel": "next", "url": …}`.
pub(crate) fn is_page_link(members: &[(String, Value)]) -> bool {
    let is_relation = |name: &str| name == "rel" || name == "relation";
    members
        .iter()
        .any(|(name, value)| is_relation(name) && value.as_text().is_some_and(leads_to_page))
}

/// Returns whether a member of this name has records, and no single value.
pub(crate) fn is_container(name: &str) -> bool {
    is_wrapper(name) || is_word_for_person(name) || Evidence::of_name(name) == Evidence::Things
}

/// Returns whether the member `name` has whole records without the names of their fields: as a string of JSON, or as rows.
/// A rule that keeps a laboratory's `result` is not meant for those. If the request `is_for_one_person`, rows are
/// probably their results.
pub(crate) fn has_opaque_records(name: &str, value: &Value, is_for_one_person: bool, stores_people: bool) -> bool {
    let is_row =
        |item: &Value| matches!(item, Value::Array(cells) if cells.iter().any(|cell| cell.as_text().is_some()));
    let is_json = |text: &str| text.trim_start().starts_with(['[', '{']) && text.contains(['"', '\'']);
    match value {
        Value::Array(items) => {
            (name == "result" || is_wrapper(name) && stores_people) && !is_for_one_person && items.iter().any(is_row)
        }
        value => (name == "result" || is_wrapper(name)) && value.as_text().is_some_and(is_json),
    }
}

/// Returns whether the id in this field is that of a request or a page.
pub(crate) fn is_id_of_response(field: &str) -> bool {
    let field = normalize(field);
    RESPONSE_ID_WORDS.split(' ').any(|word| field.contains(word))
}

/// Returns whether this field has an opaque position in one list, which no other request can use.
pub(crate) fn is_cursor(field: &str) -> bool {
    let field = normalize(field);
    ["cursor", "token", "scroll"].iter().any(|word| field.contains(word))
}

/// Returns whether a member of this name describes an error. GraphQL and MCP have no status that would say so.
pub(crate) fn is_error_member(name: &str) -> bool {
    let is_error = |part: Option<&str>| part.is_some_and(|part| part.eq_ignore_ascii_case("error"));
    let name = name.trim_end_matches('s');
    is_error(name.get(..5)) || is_error(name.get(name.len().saturating_sub(5)..))
}

/// Returns whether `name` is like `ValidationError`.
pub(crate) fn is_class_of_error(name: &str) -> bool {
    const STATUSES: &str =
        "BadRequest Conflict Forbidden MethodNotAllowed NotAuthenticated NotFound TooManyRequests Unprocessable";
    STATUSES.split(' ').any(|status| status == name)
        || (name.ends_with("Error") || name.ends_with("Exception"))
            && name.bytes().all(|byte| byte.is_ascii_alphabetic())
}

/// Returns whether a client takes a response with this member for a failure.
pub(crate) fn signals_error(name: &str) -> bool {
    name == "error" || name == "errors"
}

/// Returns whether the `value` of such a member says that nothing has failed.
pub(crate) fn is_no_error(value: &Value) -> bool {
    match value {
        Value::Scalar(flag) => ["", "0", "false", "no", "none", "ok"]
            .iter()
            .any(|word| flag.as_str().eq_ignore_ascii_case(word)),
        value => {
            value.is_empty()
                || value
                    .member("code")
                    .is_some_and(|code| *code != Value::Null && is_no_error(code))
        }
    }
}

/// Returns what takes the place of such a member if nothing of its `part` can be shown.
pub(crate) fn withheld_error(part: &Part) -> Value {
    match part {
        Part::Array { items, .. } => Value::Array(items.iter().take(1).map(withheld_error).collect()),
        Part::Object(_) => Value::Object(vec![("message".to_owned(), Value::text("[removed]"))]),
        _ => Value::text("[removed]"),
    }
}

/// Returns whether an object says that a request has failed, as in `{"ok": false}`.
pub(crate) fn reports_failure(members: &[(String, Value)]) -> bool {
    let is = |text: &str, words: &[&str]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    members.iter().any(|(name, value)| match value {
        Value::Scalar(Scalar::Literal(flag)) if flag == "false" => is(name, &["ok", "success"]),
        Value::Scalar(Scalar::Literal(flag)) if flag == "true" => is(name, &["error"]),
        Value::Scalar(Scalar::Literal(status)) => is(name, &["status"]) && matches!(status.parse(), Ok(400..600_u16)),
        Value::Scalar(Scalar::Text(status)) => is(name, &["status"]) && is(status, &["error", "fail"]),
        _ => false,
    })
}

impl Planner<'_> {
    /// Returns whether the `id` of the object at `place` is that of a hospital beside its patients, or of the staff or a
    /// school subject in a person's record. The sets of earlier releases take it for a person's. `has_subject` says
    /// whether a person is inside the object.
    pub(crate) fn has_id_of_other_range(
        &self,
        fields: &PersonFields<'_, '_>,
        place: Place<'_>,
        has_subject: bool,
    ) -> bool {
        let is_staff = || is_word_for_staff(place.name) || has_own_ids(place.name) && self.rules.cover_only_patients();
        let is_topic = || {
            place.has_certain_person
                && normalize(place.name).trim_end_matches('s') == "subject"
                && !fields.has_personal_name
        };
        // DynamoDB continues a list after this key, even if its person was erased.
        let is_position = || {
            !fields.has_kept_value
                && ["lastevaluatedkey", "cursor", "nextcursor", "nextkey"].contains(&&*normalize(place.name))
        };
        let is_beside_person = || {
            let is_metadata = ["meta", "metadata"].contains(&place.name) && !fields.has_name && !fields.has_kept_value;
            (is_metadata || is_actor(place.name)) && self.has_named_owner()
        };
        // The rule set may be for the staff themselves, unless its people have what this record lacks.
        let is_listed_staff = || {
            let is_requested = self.is_request(Evidence::Staff) && (place.name.is_empty() || is_wrapper(place.name));
            (is_requested || has_only_staff(place.name))
                && (self.is_response || place.is_beside_people)
                && (self.rules.have_kind(Kind::Date(Shift::Birthday)) || self.rules.cover_only_patients())
        };
        let is_listed_thing = || {
            is_named_thing(place.name)
                && !has_subject
                && fields.has_name
                && !fields.has_personal_name
                && !self.has_named_owner()
        };
        let is_author = || {
            const AUTHORS: [&str; 5] = ["createdby", "exportedby", "generatedby", "printedby", "updatedby"];
            AUTHORS.contains(&&*normalize(place.name))
        };
        let is_institution = || INSTITUTIONS.contains(&&*normalize(place.name));
        // The records inside a ward, under any name, may be its patients.
        let is_stated = self.is_request(Evidence::Nobody)
            && (self.path.depth() == 0 || self.path.depth() == 1 && is_wrapper(place.name) && !place.is_in_envelope);
        self.keys.version() == KeyVersion::Two
            && fields.has_only_plain_id()
            && !fields.has_birthday
            && !fields.has_unclaimed_patient()
            && (place.person.is_some() && (is_staff() || is_topic())
                || place.is_beside_people && (is_institution() || is_listed_thing() || is_author())
                || is_beside_person()
                || is_listed_staff()
                || is_stated
                || is_position())
    }

    /// Returns whether the `id` of an object is that of a message or a ward, because the people are inside it. The sets
    /// of earlier releases take it for a person's, and their tokens depend on that.
    pub(crate) fn is_envelope(
        &mut self,
        fields: &PersonFields<'_, '_>,
        members: &[(String, Value)],
        has_implied_owner: bool,
    ) -> bool {
        let may_be_record = !fields.has_only_plain_id() || fields.has_birthday || fields.has_unclaimed_patient();
        if self.keys.version() == KeyVersion::One || may_be_record {
            return false;
        }
        let is_feature = members.iter().any(|(name, _)| name == "geometry");
        let is_message = members.iter().any(|(name, _)| name == "jsonrpc" || name == "_source");
        members.iter().any(|(name, value)| {
            // Among those who have a surname, only doctors have patients, but anybody has `people`.
            if is_group_of_people(name) && (!fields.has_personal_name || name.eq_ignore_ascii_case("patients")) {
                // PostgREST embeds a visit's patient under the name of their table.
                return value.is_array() || value.is_object() && !has_implied_owner;
            }
            if !fields.has_alias && FIELD_GROUPS.contains(&name.as_str()) {
                let inner = self.person_fields_in(name, value);
                // The `id` of a person's own record may be theirs too.
                let is_foreign_key = |(id, rule): &RuledId<'_, '_>| {
                    !id.is_empty() && ["patientid", "patient"].contains(&&*normalize(&rule.field))
                };
                // GeoJSON numbers its features, whatever the ids in their `properties` are.
                let is_other_id = |(id, _): &RuledId<'_, '_>| fields.own_ids.iter().all(|(own_id, _)| own_id != id);
                if inner.is_some_and(|inner| match inner.has_birthday || inner.has_name {
                    true => {
                        (inner.has_birthday || inner.has_personal_name || is_feature)
                            && inner.own_ids.iter().any(is_other_id)
                    }
                    // Airtable has the time at which a visit was created beside its `fields`.
                    false => inner.named_ids.iter().any(is_foreign_key) && !(name == "fields" && has_implied_owner),
                }) {
                    return true;
                }
            }
            if fields.has_alias || has_implied_owner && !is_message || !CONTENTS.contains(&name.as_str()) {
                return false;
            }
            let first_item = match value {
                Value::Array(items) => items.first().unwrap_or(value),
                value => value,
            };
            let inner = self.person_fields_in(name, first_item);
            inner.is_some_and(|inner| {
                !inner.own_ids.is_empty() && (is_message || inner.has_name || inner.describes_person)
            }) || name == "result" && is_message
        })
    }
}
