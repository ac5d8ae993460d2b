//! Finds the writes that replace or clear a record, a list or an object which the program has not seen whole.

use std::sync::LazyLock;

use http::Method;
use regex::Regex;
use symbolon_proxy::rules::AllowRule;
use symbolon_tokenizer::field_names::{has_conditions, is_word_for_patient, precedes_person};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{FIELD_GROUPS, Loss, Rules, Tokenizer, field_words, find_tokens};

use crate::fhir_patches::element_replaced_by;
use crate::named_people::{compile, has_things, is_mutation};
use crate::written_dates::{only_finds_records, procedure_of};
use crate::written_paths::{field_in_path, last_name_in};

/// The words with which the name of a tool says that it leaves the existing records alone.
const CREATING_WORDS: [&str; 7] = ["add", "append", "book", "create", "insert", "new", "register"];
/// The words that say the opposite.
const UPDATING_WORDS: [&str; 9] = [
    "edit", "modify", "patch", "put", "replace", "save", "set", "update", "upsert",
];

/// Returns whether a POST to a path, or the call of a tool, may change a record that exists.
pub(crate) fn may_update(subject: &str) -> bool {
    let last_segment = subject.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let has_word = |words: &[&str]| field_words(last_segment).iter().any(|word| words.contains(&&**word));
    has_word(&UPDATING_WORDS)
        || match subject.starts_with('/') {
            true => ends_with_id(subject),
            false => !has_word(&CREATING_WORDS),
        }
}

/// Returns whether the name of a `tool` says that it writes. The first verb of each clause decides, as in `get_last_update`.
pub fn has_writing_name(tool: &str) -> bool {
    const READING_WORDS: [&str; 10] = [
        "count", "fetch", "find", "get", "list", "query", "read", "search", "show", "view",
    ];
    const OTHER_WRITING_WORDS: [&str; 5] = ["delete", "overwrite", "remove", "store", "write"];
    /// These are verbs only at the start.
    const NOUNS: [&str; 3] = ["book", "new", "set"];
    let is_writing = |word: &str| {
        CREATING_WORDS.contains(&word) || UPDATING_WORDS.contains(&word) || OTHER_WRITING_WORDS.contains(&word)
    };
    let words = field_words(tool);
    words.split(|word| word == "and" || word == "or").any(|clause| {
        let words = clause
            .iter()
            .map(String::as_str)
            .take_while(|word| !READING_WORDS.contains(word));
        words
            .enumerate()
            .any(|(position, word)| is_writing(word) && (position == 0 || !NOUNS.contains(&word)))
    })
}

/// Returns whether `text` is SQL that deletes a row before it inserts one with the same key.
pub(crate) fn is_replacing_statement(text: &str) -> bool {
    static STATEMENT: LazyLock<Regex> = LazyLock::new(|| {
        compile(concat!(
            r"(?i)(?:^|[;)/\n]|insert\s+or\s)\s*replace\s+(?:(?:delayed|into|low_priority)\s+)*[^\s(]+",
            r"(?:\s*\([^)]*\)\s*|\s+)(?:values?\s*\(|select\s|set\s+[^\s=]+\s*=)"
        ))
    });
    STATEMENT.is_match(text)
}

/// Returns whether a `segment` of a path is like `7`, `P1001`, `Patients(7)` or a token, and not like `R4` or `icd10`.
pub(crate) fn has_id(segment: &str) -> bool {
    const DIGITS_MIN: usize = 3;
    segment.starts_with(char::is_numeric)
        || segment.matches(char::is_numeric).count() >= DIGITS_MIN
        || segment.ends_with(')')
        || find_tokens(segment).next().is_some()
}

fn ends_with_id(path: &str) -> bool {
    path.trim_end_matches('/')
        .rsplit_once('/')
        .is_some_and(|(_, last)| has_id(last))
        || ends_with_id_of_record(path)
}

/// Returns whether `path` is like `/patients/P7`.
fn ends_with_id_of_record(path: &str) -> bool {
    let mut segments = path.trim_end_matches('/').rsplit('/');
    segments.next().is_some_and(|id| id.contains(char::is_numeric))
        && segments
            .next()
            .is_some_and(|name| precedes_person(name) || has_things(name))
}

/// Returns whether `may_replace` in the `rules` lists `subject`, a path or a tool.
pub(crate) fn is_replaceable(subject: &str, rules: &Rules) -> bool {
    let path = format!("/{}", subject.trim_start_matches('/'));
    let covers = |entry: &String| {
        entry == subject
            || entry
                .parse::<AllowRule>()
                .is_ok_and(|pattern| pattern.covers(&Method::PUT, &path, ""))
    };
    rules.may_replace.iter().any(covers)
}

/// Returns whether a request to `subject`, a path or a tool, replaces a whole record although the rules do not
/// permit that. Its name can say so, as `replaceOne` does.
pub(crate) fn is_unlisted_replacement(subject: &str, is_put: bool, rules: &Rules) -> bool {
    let last_segment = subject.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    (is_put
        || field_words(last_segment)
            .iter()
            .any(|word| ["overwrite", "put", "replace"].contains(&&**word)))
        && !is_replaceable(subject, rules)
}

/// Returns whether `object` is such a request inside a batch, or among the arguments of a general tool.
pub(crate) fn is_unlisted_put(object: &Value, rules: &Rules) -> bool {
    has_method(object, &["PUT"]) && path_of(object).is_some_and(|path| !is_replaceable(path, rules))
}

/// Returns the path of such a `request`.
pub(crate) fn path_of(request: &Value) -> Option<&str> {
    let names = ["url", "uri", "path", "relative_url", "relativeUrl", "endpoint"];
    let address = names.into_iter().find_map(|name| request.member(name)?.as_text());
    address?.split('?').next()
}

/// Returns the body of such a `request`.
pub(crate) fn body_of(request: &Value) -> Option<&Value> {
    ["body", "data", "json", "payload"]
        .iter()
        .find_map(|name| request.member(name))
}

/// Returns whether `object` replaces records without a known path: as a PUT, as the defaults of a batch, or as a JSON Patch
/// for its whole document.
pub(crate) fn replaces_without_address(object: &Value) -> bool {
    let text = |name: &str| object.member(name)?.as_text();
    // The settings of a webhook have a method too.
    let has_content = || {
        body_of(object)
            .or(object.member("requests"))
            .or(object.member("resource"))
            .is_some()
    };
    object
        .member("defaults")
        .is_some_and(|defaults| has_method(defaults, &["PUT"]))
        || has_method(object, &["PUT"]) && path_of(object).is_none() && has_content()
        || text("path") == Some("") && matches!(text("op"), Some("add" | "replace"))
}

pub(crate) fn has_method(request: &Value, methods: &[&str]) -> bool {
    let mut own_methods = ["method", "httpMethod"]
        .into_iter()
        .filter_map(|name| request.member(name)?.as_text());
    own_methods.any(|own| methods.iter().any(|method| method.eq_ignore_ascii_case(own)))
}

/// Returns whether `is_wanted` is true for any object in `value`, at any depth.
pub(crate) fn has_record(value: &Value, is_wanted: &impl Fn(&Value) -> bool) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| has_record(item, is_wanted)),
        Value::Object(members) => is_wanted(value) || members.iter().any(|(_, value)| has_record(value, is_wanted)),
        _ => false,
    }
}

/// Returns whether `object` is a FHIR resource with the id that it was shown with.
pub(crate) fn is_shown_resource(object: &Value) -> bool {
    let id = object.member("id").and_then(Value::as_text);
    object.member("resourceType").is_some() && id.is_some_and(|id| find_tokens(id).next().is_some())
}

/// Returns whether `object` is the next revision of a document in CouchDB, which replaces the earlier one.
pub(crate) fn is_revision(object: &Value) -> bool {
    let is_deleted = matches!(object.member("_deleted"), Some(Value::Scalar(flag)) if flag.as_str() == "true");
    object.member("_id").is_some() && object.member("_rev").is_some() && !is_deleted
}

/// Returns the name of anything that was not shown whole, and that an update with this `path` and `body` replaces.
pub(crate) fn find_incomplete<'r>(path: &'r str, body: &'r Value, tokenizer: &Tokenizer) -> Option<&'r str> {
    find_incomplete_list_in(path, body, tokenizer)
        .or_else(|| find_incomplete_member(body, tokenizer))
        .or_else(|| find_incomplete_argument(body.member("query")?.as_text()?, tokenizer))
}

/// Returns the name of an object that was not shown whole, if the `body` for `path` has a new one. Some APIs merge it, and
/// others replace it.
pub(crate) fn find_incomplete_object<'v>(path: &str, body: &'v Value, tokenizer: &Tokenizer) -> Option<&'v str> {
    const ADDING_OPERATORS: [&str; 4] = ["$addToSet", "$push", "_append", "_prepend"];
    let is_merge_patch = |headers: &Value| {
        let media_type = ["content-type", "Content-Type"]
            .iter()
            .find_map(|name| headers.member(name)?.as_text());
        media_type.is_some_and(|media_type| media_type.contains("merge-patch+json"))
    };
    let adds_item = body.member("op").and_then(Value::as_text) == Some("add")
        && path_of(body).is_some_and(|path| path.ends_with(|sign: char| sign == '-' || sign.is_ascii_digit()));
    let members = match body {
        Value::Array(items) => {
            return items
                .iter()
                .find_map(|item| find_incomplete_object(path, item, tokenizer));
        }
        _ if adds_item || body.member("headers").is_some_and(is_merge_patch) => {
            return None;
        }
        Value::Object(members) => members,
        _ => return None,
    };
    let is_operator = |(name, _): &(String, Value)| {
        name.starts_with(['$', '_']) || ["connect", "create", "update"].contains(&&**name)
    };
    // Rails wraps the fields of a record in its type, and JSON:API in `attributes`.
    let has_fields_of_record = |name: &str| {
        let is_in_path = || {
            let words = field_words(path).concat();
            path.is_empty() || words.contains(field_words(name).concat().trim_end_matches('y'))
        };
        // The `contact` for `/patients/7` is one of its fields.
        let may_be_record = || is_word_for_patient(name) || name == "person" || !ends_with_id(path) || is_in_path();
        precedes_person(name) && may_be_record() || FIELD_GROUPS.contains(&name) || has_things(name) && is_in_path()
    };
    let is_incomplete = |name: &str| !has_fields_of_record(name) && loss_of(name, tokenizer) == Some(Loss::Members);
    let mut stored_members = members
        .iter()
        .filter(|(name, _)| !is_condition(name, tokenizer) && !ADDING_OPERATORS.contains(&&**name));
    stored_members.find_map(|(name, value)| match value {
        Value::Object(inner) if !inner.iter().all(is_operator) && is_incomplete(name) => Some(&**name),
        Value::Scalar(_) => parents_in_form(name).find(|parent| is_incomplete(parent)),
        _ => find_incomplete_object(path, value, tokenizer),
    })
}

/// Returns whether `object` has the id of a record that `is_shown`, and a member that was not shown whole. Whatever its request
/// is called, it then changes that record.
pub(crate) fn repeats_incomplete_record(
    object: &Value,
    is_shown: impl Fn(&str) -> bool,
    tokenizer: &Tokenizer,
) -> bool {
    let Value::Object(members) = object else { return false };
    let has_id = |(name, id): &(String, Value)| {
        tokenizer.rules().is_own_key(name) && matches!(id, Value::Scalar(id) if is_shown(id.as_str()))
    };
    members.iter().any(has_id) && members.iter().any(|(name, _)| loss_of(name, tokenizer).is_some())
}

/// Returns the list at the end of a `path` such as `/patients/7/drugs`, if it was not shown whole and `body` takes its place.
fn find_incomplete_list_in<'p>(path: &'p str, body: &Value, tokenizer: &Tokenizer) -> Option<&'p str> {
    let is_patch = matches!(body, Value::Array(items) if items.first().is_some_and(|item| item.member("op").is_some()));
    let (record, _) = path.trim_end_matches('/').rsplit_once('/').unwrap_or_default();
    let is_member = record.split('/').any(has_id) || ends_with_id_of_record(record);
    Some(field_in_path(path))
        .filter(|name| is_member && matches!(body, Value::Array(_)) && !is_patch && loss_of(name, tokenizer).is_some())
}

/// Returns the name of a list or an object that was not shown whole, if the `body` of an update replaces or clears it, replaces one
/// of its items, or selects an item by a position that has moved.
fn find_incomplete_member<'v>(body: &'v Value, tokenizer: &Tokenizer) -> Option<&'v str> {
    let members = match body {
        Value::Array(items) => return items.iter().find_map(|item| find_incomplete_member(item, tokenizer)),
        Value::Object(members) => members,
        _ => return None,
    };
    if let Some(name) = element_replaced_by(body).filter(|name| loss_of(name, tokenizer) > Some(Loss::Unknown)) {
        return Some(name);
    }
    // SCIM's clients write operations in any case.
    let operation = body.member("op").and_then(Value::as_text).map(str::to_ascii_lowercase);
    let (operation, new_value) = (operation.as_deref(), body.member("value"));
    // A hidden single value may get a new one. But typed clients send null for each field that they have not seen.
    let is_lost = |name: &str, new_value: Option<&Value>| match loss_of(name, tokenizer) {
        Some(Loss::Unknown) => match new_value {
            Some(value) => matches!(value, Value::Array(_) | Value::Null) || value.as_text() == Some(""),
            None => tokenizer.rules().have_note_in(name),
        },
        loss => loss.is_some(),
    };
    let member_in = |path: &'v str| {
        let last_segment = path.rsplit('/').next().unwrap_or_default();
        let is_item = last_segment == "-" || last_segment.parse::<usize>().is_ok();
        let is_replaced = match new_value {
            _ if operation == Some("test") => false,
            Some(_) if is_item => operation == Some("replace"),
            Some(Value::Array(_)) => true,
            _ => operation.is_some() && !is_item,
        };
        shortened_list_in(path, tokenizer)
            .or(Some(last_name_in(path)).filter(|name| is_replaced && is_lost(name, new_value)))
    };
    let path = body.member("path").and_then(Value::as_text);
    let is_in_member = matches!(operation, Some("add" | "replace" | "test"))
        && path.is_some_and(|path| path != "/" && find_tokens(path).next().is_none());
    let mut stored_members = members.iter().filter(|(name, _)| !is_condition(name, tokenizer));
    stored_members.find_map(|(name, value)| match (name.as_str(), value) {
        // A FHIRPath Patch has its path in a `valueString`.
        ("from" | "path" | "valueString", Value::Scalar(path)) => member_in(path.as_str()),
        ("attribute" | "column" | "field" | "property", Value::Scalar(field))
            if new_value.is_some_and(replaces_member) =>
        {
            Some(field.as_str()).filter(|name| is_lost(name, new_value))
        }
        // The entries of a transaction are requests, and replace no list.
        ("entry", _)
            if body
                .member("type")
                .and_then(Value::as_text)
                .is_some_and(|kind| ["batch", "transaction"].contains(&kind)) =>
        {
            find_incomplete_member(value, tokenizer)
        }
        // These operators of MongoDB do not merge.
        ("$set" | "$unset", Value::Object(fields)) => fields.iter().find_map(|(path, value)| {
            let name = Some(last_name_in(path)).filter(|name| is_lost(name, Some(value)));
            name.or(shortened_list_in(path, tokenizer))
                .or_else(|| find_incomplete_member(value, tokenizer))
        }),
        ("$push" | "$addToSet" | "$pull", _) => None,
        // The path of the operation says what its value replaces.
        ("value", _) if is_in_member => None,
        (name, value) if replaces_member(value) && is_lost(name, Some(value)) => Some(name),
        // A form repeats the name for each item, and some APIs accept one item as a list. FHIR does neither.
        (name, Value::Scalar(_))
            if !tokenizer.rules().writes_fhir()
                && !name.contains(['.', '/'])
                && !tokenizer.rules().have_note_in(last_name_in(name))
                && loss_of(last_name_in(name), tokenizer) > Some(Loss::Members) =>
        {
            Some(last_name_in(name))
        }
        (name, _) if let Some(list) = list_in_form(name).filter(|list| loss_of(list, tokenizer).is_some()) => {
            Some(list)
        }
        _ => find_incomplete_member(value, tokenizer),
    })
}

/// Returns whether a member, or a parameter such as `where[ward]`, only selects records. A study can have `criteria` too.
fn is_condition(name: &str, tokenizer: &Tokenizer) -> bool {
    let name = name.split_once('[').map_or(name, |(first, _)| first);
    has_conditions(name) && loss_of(name, tokenizer) <= Some(Loss::Unknown)
}

/// Returns the `patient` and the `home` of `patient[home][city]`, with which a form sends an object.
fn parents_in_form(name: &str) -> impl Iterator<Item = &str> {
    name.rsplit('[').skip(1).map(|parent| parent.trim_end_matches(']'))
}

/// Returns the `drugs` of `drugs[0][dose]` or `patient[drugs][]`, with which a form sends a whole list.
fn list_in_form(name: &str) -> Option<&str> {
    let list = name.split_once("[0]").or(name.split_once("[]"))?.0;
    Some(last_name_in(list))
}

/// Returns whether `object` is a PATCH inside a batch, or a mutation in GraphQL that may change a record.
pub(crate) fn is_update(object: &Value) -> bool {
    procedure_of(object).is_some_and(is_updating_procedure)
        || has_method(object, &["PATCH", "MERGE"])
        || object
            .member("query")
            .and_then(Value::as_text)
            .is_some_and(is_updating_mutation)
}

/// Returns whether the `name` of such a call has an updating word, and does not end like `valueSet.search` or `orders.createSet`.
fn is_updating_procedure(name: &str) -> bool {
    let verb = name.rsplit(['.', '/']).next().unwrap_or(name);
    field_words(name).iter().any(|word| UPDATING_WORDS.contains(&&**word))
        && !only_finds_records(verb)
        && (!is_creating_name(verb) || is_updating_field(verb))
}

/// Returns whether the `name` of a mutation's field says that it changes a record. `createOrderSet` and `visit_set` do not.
fn is_updating_field(name: &str) -> bool {
    let (words, creates) = (field_words(name), is_creating_name(name));
    let is_noun =
        |position: usize, word: &str| word == "set" && position > 0 && (creates || position + 1 == words.len());
    let mut words = words.iter().enumerate();
    words.any(|(position, word)| UPDATING_WORDS.contains(&&**word) && !is_noun(position, word))
}

fn is_creating_name(name: &str) -> bool {
    field_words(name)
        .first()
        .is_some_and(|word| CREATING_WORDS.contains(&&**word))
}

/// Returns whether a `name` is like `addDrugs`, which leaves the existing items alone, and not like `addOrChange`.
pub(crate) fn is_adding_name(name: &str) -> bool {
    matches!(&*field_words(name), [verb, noun, ..] if ["add", "append"].contains(&&**verb) && noun != "or")
}

fn is_updating_mutation(text: &str) -> bool {
    fields_of_mutation(text).any(is_updating_field)
}

/// Returns the names that have arguments in `text`, if that is a mutation.
fn fields_of_mutation(text: &str) -> impl Iterator<Item = &str> {
    static FIELD: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)(\w{1,128})\s*\("));
    let fields = FIELD.captures_iter(if text.contains("mutation") { text } else { "" });
    fields.map(|parts| parts.extract::<1>().1[0])
}

/// Returns the procedure of a `body` in JSON-RPC, or the fields of its mutation in GraphQL.
pub(crate) fn operations_of(body: &Value) -> impl Iterator<Item = &str> {
    let query = body
        .member("query")
        .and_then(Value::as_text)
        .filter(|text| is_mutation(text));
    procedure_of(body)
        .into_iter()
        .chain(fields_of_mutation(query.unwrap_or_default()))
}

/// Returns a member that was not shown whole, if the `text` of such a mutation replaces or clears it, as in `drugs: []`
/// or `ward: null`.
fn find_incomplete_argument<'t>(text: &'t str, tokenizer: &Tokenizer) -> Option<&'t str> {
    static ARGUMENT: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)[\s,({](\w{1,128})\s*:\s*([\[$]|null\b)"));
    let arguments = ARGUMENT.captures_iter(text).map(|parts| parts.extract().1);
    let mut lost = arguments
        .filter(|[name, value]| loss_of(name, tokenizer).is_some_and(|loss| loss > Loss::Members || *value == "null"));
    lost.next().map(|[name, _]| name).filter(|_| is_updating_mutation(text))
}

/// Returns whether `value` takes the place of a list or an object, and is not merged into it. Prisma has the operator `set`.
fn replaces_member(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.is_empty() || value.member("set").is_some(),
        Value::Scalar(text) => text.as_str().is_empty() || text.as_str().starts_with('['),
        _ => true,
    }
}

/// Returns what a member of this `name` has lost, unless the rules let a write replace it anyway.
pub(crate) fn loss_of(name: &str, tokenizer: &Tokenizer) -> Option<Loss> {
    let may_be_replaced = tokenizer.rules().may_replace.iter().any(|entry| entry == name);
    tokenizer.loss_of_member(name).filter(|_| !may_be_replaced)
}

/// Returns whether the run has removed a single value of this `name`, which the rules do not let a write replace.
pub(crate) fn has_hidden_value(name: &str, tokenizer: &Tokenizer) -> bool {
    loss_of(name, tokenizer) == Some(Loss::Unknown)
}

/// Returns the `address` of `/address/0` or `Patient.address[0]`, if such a list has lost items.
fn shortened_list_in<'p>(path: &'p str, tokenizer: &Tokenizer) -> Option<&'p str> {
    let names = || path.split(['/', '.', '[', ']']);
    let mut pairs = names().zip(names().skip(1));
    let is_shortened = |(name, position): &(&str, &str)| {
        position.parse::<usize>().is_ok() && loss_of(name, tokenizer) == Some(Loss::Items)
    };
    pairs.find(is_shortened).map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_verb_of_a_tool_says_whether_it_writes() {
        assert_eq!(
            ["patient_update_patients__id__patch", "setStatus", "findOneAndReplace"].map(has_writing_name),
            [true; 3]
        );
        assert_eq!(
            ["get_last_update", "expand_value_set", "visits"].map(has_writing_name),
            [false; 3]
        );
    }

    #[test]
    fn only_some_posts_and_tools_create_a_record() {
        assert!(
            [
                "/patients/7",
                "/patients/P1001",
                "update_chart",
                "chart",
                "add_or_update"
            ]
            .map(may_update)
                == [true; 5]
        );
        assert!(["/patients", "/patients/7/visits", "/fhir/R4", "create_patient"].map(may_update) == [false; 4]);
    }
}
