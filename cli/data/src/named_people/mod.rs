//! Finds the people whom a request names, because its response can lack their ids.

mod filters;
mod mutations;
mod paths;
mod pipeline_joins;
mod restrictions;
mod sql_calls;
mod sql_columns;
mod sql_conditions;
mod sql_equalities;
mod sql_groups;
mod sql_joins;
mod sql_keys;
mod sql_parser;
mod sql_rows;
mod sql_sources;
mod sql_writes;
mod statements;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use symbolon_tokenizer::field_names::{is_word_for_any_record, is_word_for_patient, precedes_person};
use symbolon_tokenizer::json::{Scalar, Value};
use symbolon_tokenizer::{Evidence, Rules, field_words, id_in_link};

use crate::rule_set::without_patient_type;
use filters::{id_in_unknown_syntax, in_filter, is_syntax};
pub(crate) use filters::{is_list_of_alternatives, is_widening};
pub(crate) use mutations::ASSIGNING_OPERATORS;
pub use mutations::is_mutation;
use paths::{FILLER_WORDS, without_extension, without_lookup_words};
pub(crate) use paths::{add_segment, evidence_for_owner, in_path, selects_others, subject_of, without_format};
use restrictions::{adds_results, includes_others, may_restrict};
pub(crate) use sql_calls::is_call;
pub(crate) use sql_conditions::Reach;
pub(crate) use sql_rows::{RowIds, has_things};
pub use sql_writes::is_sql_write;
pub(crate) use sql_writes::{StoredValue, has_syntax_of_storing, resembles_storing, stored_values};
pub use statements::has_parameters;
pub(crate) use statements::{
    assignments, bound_values, compile, is_graphql_request, may_have_statement, with_bound_values, without_comments,
};
use statements::{in_statement, only_table, where_clause};

/// The maximum number of people that one request may name.
pub(crate) const PEOPLE_MAX: usize = 1_000;

/// An entry in the list of named people that says that the request may select others too. No record is then assigned to
/// a named person.
pub(crate) const OTHER_PEOPLE: &str = "";

/// The members whose conditions hold for only a part of the response.
const PARTIAL_QUERIES: [&str; 4] = ["aggs", "aggregations", "anyOf", "facet"];
/// The names of the settings that say how a field is compared with its value.
const OPERATOR_NAMES: [&str; 6] = ["comparator", "comparison", "lookup", "modifier", "op", "operator"];
/// The members that have the requests of a batch.
const BATCH_NAMES: [&str; 4] = ["requests", "batch", "batchRequests", "compositeRequest"];

/// Returns whether a parameter with this name has people's ids. `subject` is the request's path or its tool's name, on
/// which the meaning of a plain `id` depends.
fn names_people(name: &str, subject: &str, rules: &Rules) -> bool {
    // This runs for each item of a list, so a long name must not cost its length each time.
    const NAME_BYTES_MAX: usize = 256;
    if name.len() > NAME_BYTES_MAX {
        return false;
    }
    let name = ["_eq", "_in"]
        .iter()
        .find_map(|end| name.strip_suffix(end))
        .unwrap_or(name);
    // The parameters of a database's functions often begin with `p_`.
    let name = name.strip_prefix("p_").unwrap_or(name);
    let singular = name.strip_suffix('s').unwrap_or(name);
    if matches!(singular, "id" | "_id" | "pk") {
        let subject = without_lookup_words(without_extension(subject));
        const VERBS: [&str; 9] = [
            "search", "find", "bulk", "create", "delete", "edit", "remove", "save", "update",
        ];
        // A segment with a digit is an id itself.
        let segments = subject
            .rsplit('/')
            .take_while(|segment| !segment.starts_with(char::is_numeric));
        let mut words = segments.flat_map(|segment| field_words(&segment.replace("get", "_")).into_iter().rev());
        return words
            .find(|word| !FILLER_WORDS.contains(&&**word) && !VERBS.contains(&&**word) && word != "rows")
            .is_some_and(|word| rules.cover_people(&word));
    }
    [name, singular]
        .iter()
        .any(|name| rules.cover_people(name) || rules.name_person(name))
}

/// Returns whether a parameter has a record number, although the rules know people by another id.
pub(crate) fn is_other_key(name: &str, rules: &Rules) -> bool {
    field_words(name).iter().any(|word| word == "mrn") && !rules.name_person("mrn") && !rules.name_person(name)
}

/// Adds the ids in the query or the form of a request for `path`, as in `patient_id=7`.
pub(crate) fn in_form(form: &str, path: &str, rules: &Rules, ids: &mut Vec<String>) {
    let is_person = |name: &str| names_people(name, path, rules);
    let parameters = || form_urlencoded::parse(form.as_bytes());
    let as_alias =
        |(name, value): (Cow<'_, str>, Cow<'_, str>)| Some((name.strip_prefix('@')?.to_owned(), value.into()));
    let aliases: HashMap<String, String> = parameters().filter_map(as_alias).collect();
    if path.contains("(@") {
        in_path(&without_aliases(path, &aliases), rules, ids);
    }
    let is_statement = |name: &str, value: &str| {
        may_have_statement(name)
            && (only_table(value).is_some() || value.trim_end().ends_with('}') && value.contains('('))
    };
    if let Some((_, statement)) = parameters().find(|(name, value)| is_statement(name, value)) {
        let as_member = |(name, value): (Cow<'_, str>, Cow<'_, str>)| {
            (
                name.into_owned(),
                Value::parse(&value).unwrap_or_else(|_| Value::text(&*value)),
            )
        };
        in_statement(
            &statement,
            &Value::Object(parameters().map(as_member).collect()),
            rules,
            ids,
        );
    }
    let earlier_count = ids.len();
    let embedded_tables = loosely_embedded_tables(form);
    for (name, values) in parameters().filter(|(_, value)| only_table(value).is_none()) {
        let values = without_aliases(&values, &aliases);
        // Lucene searches for the word "and", but in Kibana's language that is an operator too.
        if is_kibana_query(&name, path) && !values.contains('\\') {
            let parts = values.split_inclusive('"').zip([false, true].into_iter().cycle());
            let parts = parts.map(|(part, is_phrase)| {
                if is_phrase {
                    part.to_owned()
                } else {
                    part.replace(" and ", " AND ")
                }
            });
            in_filter(&parts.collect::<String>(), path, rules, ids);
            continue;
        }
        let parts = name.split("__").flat_map(|part| part.split(['[', ']', ':', '.']));
        let (mut named, is_widened) = (Vec::new(), parts.clone().any(is_widening));
        let has_alternatives =
            || name == "where" && Value::parse(&values).is_ok_and(|value| is_list_of_alternatives(&value));
        let is_widened = is_widened || name.starts_with('-') || name.contains(['!', '<', '>']) || has_alternatives();
        // FHIR states a type in `subject:Patient`.
        let is_type = |part: &str| part == "Patient" && name.contains(":Patient");
        let parts: Vec<&str> = parts
            .filter(|part| !is_syntax(part) && !is_type(part) && part.parse::<u32>().is_err())
            .collect();
        match parts.as_slice() {
            [name] if is_about_request(name, &values, rules) => {}
            [name] | [name, "id" | "_id" | "pk"] if is_person(name) => {
                let (operator, list) = values.split_once(['.', ':']).unwrap_or_default();
                match operator {
                    _ if values.starts_with('{') => in_filter(&format!("{{{name}:{values}}}"), path, rules, &mut named),
                    "eq" | "in" | "$eq" | "$in" => list.split(',').for_each(|id| add(id, &mut named)),
                    _ if is_widening(operator) || operator == "is" || operator.starts_with('$') => {
                        add(OTHER_PEOPLE, &mut named)
                    }
                    _ => values.split(',').for_each(|id| add(id, &mut named)),
                }
            }
            [] => in_filter(&values, path, rules, &mut named),
            _ => {}
        }
        let is_embedded = name
            .split_once('.')
            .is_some_and(|(table, _)| embedded_tables.contains(table));
        add_all(named, is_widened || is_embedded, ids);
    }
    if !ids.is_empty() && parameters().any(|(name, value)| is_widening_setting(&name, &value))
        || ids.len() > earlier_count && has_widening_operator(path, rules)
    {
        add(OTHER_PEOPLE, ids);
    }
    if ids.is_empty() {
        let conditions = parameters().filter(|(name, value)| !is_sort_order(name, value));
        let named = conditions.filter_map(|(name, value)| match only_table(&value) {
            Some(_) => id_in_unknown_syntax(&value[where_clause(&value)?], path, rules),
            None => id_in_unknown_syntax(&format!("{name}={value}"), path, rules),
        });
        add_all(named.collect(), true, ids);
    }
}

/// Returns whether the end of a `path` says how its parameters are compared, as `findByPatientIdNot` and `exclude` do.
fn has_widening_operator(path: &str, rules: &Rules) -> bool {
    const OTHER_WORDS: [&str; 8] = [
        "containing",
        "ending",
        "excluding",
        "greater",
        "less",
        "other",
        "others",
        "starting",
    ];
    let words = field_words(path.trim_end_matches('/').rsplit('/').next().unwrap_or_default());
    let has_operator = |clause: &[String]| {
        clause
            .iter()
            .any(|word| is_widening(word) || OTHER_WORDS.contains(&&**word))
    };
    // In `findByPatientIdAndStatusNot`, the operator belongs to another field.
    let is_about_person = |clause: &[String]| {
        clause.len() == words.len()
            || clause.windows(2).any(|pair| rules.name_person(&pair.concat()))
            || clause.iter().any(|word| word != "id" && rules.name_person(word))
            || clause.iter().any(|word| word == "or" || precedes_person(word))
    };
    words
        .split(|word| word == "and")
        .any(|clause| has_operator(clause) && is_about_person(clause))
}

/// Returns whether the parameter `name` of a request for `path` is written in Kibana's query language.
fn is_kibana_query(name: &str, path: &str) -> bool {
    ["kql", "kuery"].contains(&name) || name == "filter" && path.contains("/api/") && path.ends_with("/_find")
}

/// Returns the names of the records that PostgREST's `select` embeds without `!inner`. A parameter such as `patient.id`
/// then only empties that member of the other people's rows.
fn loosely_embedded_tables(form: &str) -> HashSet<String> {
    let mut tables = HashSet::new();
    for (_, columns) in form_urlencoded::parse(form.as_bytes()).filter(|(name, _)| name == "select") {
        let embeddings = columns
            .split([',', ')'])
            .flat_map(|column| column.split('(').rev().skip(1));
        let loose_embeddings = embeddings.filter(|name| !name.contains("!inner"));
        tables.extend(
            loose_embeddings
                .flat_map(|name| name.trim().split([':', '!']))
                .map(str::to_owned),
        );
    }
    tables
}

/// Returns whether a parameter says how to sort. `order[patient_id]=1` may also ask for the orders of patient 1.
fn is_sort_order(name: &str, value: &str) -> bool {
    let (word, field) = name.split_once('[').unwrap_or((name, ""));
    let is_direction = ["-1", "asc", "desc"].contains(&&*value.to_ascii_lowercase());
    is_word_for_order(word) && (field.is_empty() || !word.eq_ignore_ascii_case("order"))
        || is_direction && name.split('[').any(is_word_for_order)
}

/// Returns whether a parameter or a member of this name may say how to sort.
fn is_word_for_order(name: &str) -> bool {
    ["sort", "order", "orderby"].contains(&&*name.trim_matches(['$', '_', ']']).to_ascii_lowercase())
}

/// Returns whether a member of a condition names an operator other than equality, as `"matchMode": "notEquals"` does.
fn is_other_operator((name, value): &(String, Value)) -> bool {
    (["type", "matchMode", "condition"].contains(&name.as_str()) || OPERATOR_NAMES.contains(&name.as_str()))
        && value.as_text().is_some_and(|text| !is_equality(text))
}

fn is_equality(operator: &str) -> bool {
    ["=", "==", "eq", "equal", "equals", "exact", "in", "is"].contains(&&*operator.to_ascii_lowercase())
}

/// Returns `text` with the values of OData's parameter aliases, as in `$filter=patient_id eq @p&@p=7`.
fn without_aliases<'a>(text: &'a str, aliases: &HashMap<String, String>) -> Cow<'a, str> {
    const VALUE_BYTES_MAX: usize = 256;
    let Some((start, rest)) = text.split_once('@').filter(|_| !aliases.is_empty()) else {
        return text.into();
    };
    let mut result = start.to_owned();
    for part in rest.splitn(PEOPLE_MAX, '@') {
        let (alias, after) = part.split_at(part.find(|sign: char| !sign.is_alphanumeric()).unwrap_or(part.len()));
        match aliases.get(alias).filter(|value| value.len() <= VALUE_BYTES_MAX) {
            Some(value) => result.extend([value, after]),
            None => result.extend(["@", part]),
        }
    }
    result.into()
}

/// Returns the table or the path that the `arguments` of a general tool such as `find` ask for, or else the `tool`.
pub(crate) fn subject_of_call<'a>(tool: &'a str, arguments: &'a Value) -> &'a str {
    let (Value::Object(members), Some(Evidence::Weak)) = (arguments, evidence_for_owner(tool, false)) else {
        return tool;
    };
    let subject = members.iter().find_map(|(name, value)| {
        let Value::Scalar(Scalar::Text(text)) = value else {
            return None;
        };
        match name.as_str() {
            "table" | "table_name" | "tableName" | "collection" => Some(text.as_str()),
            "path" | "url" | "endpoint" if text.starts_with('/') => text.split('?').next(),
            _ => None,
        }
    });
    subject.filter(|subject| is_telling(subject)).unwrap_or(tool)
}

/// Returns whether the name of a table or a path says more than `results` or `documents` do.
pub(crate) fn is_telling(subject: &str) -> bool {
    !field_words(subject.trim_end_matches(".json"))
        .last()
        .is_some_and(|word| is_word_for_any_record(word))
}

/// Returns the first path in a batch, if all of them ask for visits or the like. The ids in its answers are then no people's.
pub(crate) fn subject_of_batch(body: &Value) -> Option<&str> {
    let Value::Array(requests) = BATCH_NAMES.iter().find_map(|name| body.member(name))? else {
        return None;
    };
    let mut paths = requests.iter().map(|request| {
        let address = ["url", "relative_url", "path"]
            .iter()
            .find_map(|name| request.member(name))?;
        address.as_text()?.split('?').next()
    });
    let has_things =
        |path: Option<&str>| path.is_some_and(|path| evidence_for_owner(path, true) == Some(Evidence::Things));
    paths.clone().all(has_things).then(|| paths.next())??
}

/// Returns whether a parameter or a member such as `operator=or` makes the conditions beside it select other people too.
fn is_widening_setting(name: &str, value: &str) -> bool {
    const SETTINGS: [&str; 9] = [
        "op",
        "operator",
        "m",
        "match",
        "logic",
        "combinator",
        "conjunction",
        "junction",
        "satisfy",
    ];
    let words = field_words(name);
    let is_setting = |word: &String| SETTINGS.contains(&&**word);
    match &*words {
        // An `or_number` is that of an operating room.
        [word, rest @ ..]
            if word == "or"
                && (rest.is_empty()
                    || name.contains("__")
                    || name.contains('[')
                    || rest.iter().all(|word| is_syntax(word))) =>
        {
            true
        }
        // Unlike `filter[or][0][ward]`, this has no alternatives of its own.
        [first, word, next, ..] if word == "or" && is_syntax(first) && name.contains('[') => {
            !next.contains(char::is_numeric)
        }
        _ if name.starts_with("where[1]") => true,
        [.., word] if (word == "any" || word == "or") && ["1", "true"].contains(&value) => true,
        // Any operator for a person's id that is not known to be equality may select others.
        [field @ .., last]
            if OPERATOR_NAMES.contains(&&**last)
                && field
                    .iter()
                    .rfind(|word| *word != "id")
                    .is_some_and(|word| precedes_person(word)) =>
        {
            !is_equality(value)
        }
        [word] if ["exclude", "invert", "negate", "omit"].contains(&&**word) => ["1", "true"].contains(&value),
        [word] if word == "include" => includes_others(value),
        [word, _, ..] if word == "include" && ["1", "true"].contains(&value) => selects_others(name),
        // `type=OR` can be the theatre too, and is then only too careful.
        [word] if ["combine", "condition", "join", "mode", "relation", "type"].contains(&&**word) => {
            value.eq_ignore_ascii_case("or")
        }
        // In `date_op=>=`, the sign belongs to another field.
        [word] if ["!=", "<>", "<", "<=", ">", ">="].contains(&value) => is_setting(word),
        _ if !(value.eq_ignore_ascii_case("any") || value.len() < 10 && is_widening(value)) => false,
        [.., first, last] if last == "type" || last == "mode" => {
            ["filter", "match", "join", "search"].contains(&&**first)
        }
        words => words.last().is_some_and(is_setting),
    }
}

/// Returns whether a parameter such as `client_id=webapp` or `subject=fever` only seems to name one of the patients.
fn is_about_request(name: &str, value: &str, rules: &Rules) -> bool {
    let is_word = !value.contains(char::is_numeric) || name == "client_id" && value.contains(char::is_alphabetic);
    is_word && precedes_person(name) && !is_word_for_patient(name) && !rules.is_fhir && rules.cover_only_patients()
}

/// Adds the ids that one condition has `named`. If it `is_widened`, it selects other people too.
fn add_all(named: Vec<String>, is_widened: bool, ids: &mut Vec<String>) {
    let others = (is_widened && !named.is_empty()).then_some(OTHER_PEOPLE);
    named
        .iter()
        .map(String::as_str)
        .chain(others)
        .for_each(|id| add(id, ids));
}

/// Adds the ids in the members of a JSON document, as in `{"patient_id": 7}`. It was sent to `subject`, a path or a tool.
pub(crate) fn in_json(json: &Value, subject: &str, rules: &Rules, ids: &mut Vec<String>) {
    fn walk(value: &Value, [parent, name]: [&str; 2], rules: &Rules, ids: &mut Vec<String>) {
        match value {
            // Unlike in a query, a `client_id` with a digit is rarely that of a program here.
            Value::Scalar(id)
                if !id.as_str().contains(char::is_numeric) && is_about_request(name, id.as_str(), rules) => {}
            Value::Scalar(id) if names_people(name, parent, rules) => add(id.canonical(), ids),
            Value::Array(items) => items.iter().for_each(|item| walk(item, [parent, name], rules, ids)),
            Value::Object(members) => {
                let object = value;
                let is_in_batch = BATCH_NAMES.contains(&name);
                // In a body that is sent to a path, a whole URL is more likely a value than an address to fetch.
                let are_arguments = name.is_empty() && !parent.starts_with('/');
                let has_widening_setting = members.iter().any(|(name, value)| match value {
                    Value::Scalar(value) => is_widening_setting(name, value.as_str()),
                    // An `or` has all its choices, but an `orWhere` adds one to its neighbours.
                    _ => matches!(&*field_words(name), [first, second] if first == "or" && is_syntax(second)),
                });
                let is_condition = members
                    .iter()
                    .any(|(member, _)| member == "filter" || member == "value");
                let has_widening_setting = has_widening_setting
                    || is_condition && members.iter().any(is_other_operator) && names_people(name, parent, rules)
                    // This can be a direction, or the patient of an order.
                    || is_word_for_order(name) && are_flags(members);
                for (member, value) in members {
                    // A typed tool has its arguments in one object.
                    let is_wrapper =
                        name.is_empty() && ["input", "payload", "req", "request"].contains(&member.as_str());
                    let names = if is_wrapper || is_syntax(member) || member == "data" && precedes_person(name) {
                        [parent, name]
                    } else if name.is_empty() {
                        [parent, member]
                    } else {
                        [name, member]
                    };
                    let mut named = Vec::new();
                    match (member.trim_start_matches('$'), value) {
                        (name, Value::Scalar(Scalar::Text(filter)))
                            if name.starts_with("filter") || name.starts_with("where") =>
                        {
                            in_filter(filter, parent, rules, &mut named)
                        }
                        (name, Value::Scalar(Scalar::Text(statement))) if name != "q" && may_have_statement(name) => {
                            in_statement(statement, object, rules, &mut named);
                            // Elasticsearch has the value of a field in its `query`.
                            walk(value, names, rules, &mut named);
                        }
                        ("path" | "url" | "relative_url" | "endpoint", Value::Scalar(Scalar::Text(address)))
                            if address.starts_with('/') || is_in_batch || are_arguments =>
                        {
                            let (path, query) = address.split_once('?').unwrap_or((address, ""));
                            in_path(path, rules, &mut named);
                            in_form(query, path, rules, &mut named);
                            // Its other requests can be about anybody.
                            named.extend(is_in_batch.then(|| OTHER_PEOPLE.to_owned()));
                        }
                        ("reference", Value::Scalar(Scalar::Text(reference))) if reference.contains("Patient/") => {
                            add(id_in_link(reference).unwrap_or(reference), &mut named);
                        }
                        // The operations of FHIR take their subject in these forms too.
                        ("valueString" | "valueUri", Value::Scalar(Scalar::Text(reference)))
                            if reference.starts_with("Patient/") =>
                        {
                            add(reference, &mut named);
                        }
                        // A page can begin after a person.
                        ("after" | "before" | "cursor" | "search_after" | "sort" | "orderBy" | "order_by", _) => {}
                        (name, Value::Object(_) | Value::Array(_)) if is_position(name) => {}
                        // The 1 or 0 of a projection names nobody.
                        ("projection" | "select" | "hint" | "project" | "fields" | "unset", Value::Object(flags))
                            if member != "fields" && member != "project" || are_flags(flags) =>
                        {
                            let others = flags.iter().filter(|(_, inner)| matches!(inner, Value::Object(_)));
                            for (field, inner) in others.filter(|(_, inner)| !is_projection(inner)) {
                                walk(inner, [parent, field], rules, &mut named);
                            }
                        }
                        _ => walk_member(member, value, names, rules, &mut named),
                    }
                    let is_unknown = || {
                        !matches!(value, Value::Scalar(_))
                            && !names_people(member, parent, rules)
                            && !may_restrict(member)
                    };
                    let is_widened = has_widening_setting
                        || is_widening(member)
                        || member.contains(['!', '<', '>', '~'])
                        || is_end_of_range(member)
                        || !named.is_empty() && is_unknown();
                    add_all(
                        named,
                        is_widened
                            || PARTIAL_QUERIES
                                .iter()
                                .any(|name| name.eq_ignore_ascii_case(member.trim_start_matches('$'))),
                        ids,
                    );
                }
            }
            _ => {}
        }
    }
    fn walk_member(member: &str, value: &Value, names: [&str; 2], rules: &Rules, ids: &mut Vec<String>) {
        let Some(items) = separate_conditions(member, value) else {
            return walk(value, names, rules, ids);
        };
        let (mut named, mut selects_others) = (Vec::new(), false);
        for item in items {
            let mut own = Vec::new();
            walk(item, names, rules, &mut own);
            selects_others |= own.is_empty() && matches!(item, Value::Object(_));
            add_all(own, false, &mut named);
        }
        add_all(named, selects_others, ids);
    }
    walk_member("", json, [subject, ""], rules, ids);
    let names_person = |part: &Value| {
        let mut named = Vec::new();
        walk_member("knn", part, [subject, "knn"], rules, &mut named);
        !named.is_empty()
    };
    if !ids.is_empty() && adds_results(json, &names_person) {
        add(OTHER_PEOPLE, ids);
    }
}

/// Returns the items of the member `name`, if each may hold for only a part of the response. A list is a batch or a
/// choice, unless its name says that all items apply, or they are the stages of a pipeline.
fn separate_conditions<'v>(name: &str, value: &'v Value) -> Option<&'v [Value]> {
    const CONJUNCTIONS: &str =
        "all allof and conditions constraints criteria filter filters must parameter pipeline stages";
    let Value::Array(items) = value else { return None };
    let name = name.trim_start_matches(['$', '_']);
    let is_stage =
        |item: &Value| matches!(item, Value::Object(members) if members.iter().all(|(name, _)| name.starts_with('$')));
    let is_conjunction = CONJUNCTIONS.split(' ').any(|word| word.eq_ignore_ascii_case(name));
    (!(is_conjunction || name.is_empty() && items.iter().all(is_stage))).then_some(items)
}

/// Returns whether a member such as `ExclusiveStartKey` or `page_token` says where a page begins or ends.
fn is_position(name: &str) -> bool {
    const ENDINGS: [&str; 5] = ["startkey", "startat", "startafter", "endbefore", "pagetoken"];
    let words = field_words(name);
    words.last().is_some_and(|word| word == "cursor") || ENDINGS.iter().any(|ending| words.concat().ends_with(ending))
}

/// Returns whether a member such as `endkey` has the last person of a range, who may be its only one.
fn is_end_of_range(name: &str) -> bool {
    ["endkey", "endat"].contains(&&*name.replace(['_', '-'], "").to_ascii_lowercase())
}

fn is_projection(value: &Value) -> bool {
    matches!(value, Value::Object(members) if are_flags(members))
}

fn are_flags(members: &[(String, Value)]) -> bool {
    let is_flag = |value: &Value| matches!(value, Value::Scalar(Scalar::Literal(flag)) if matches!(&**flag, "0" | "1" | "true" | "false"));
    members.iter().all(|(_, value)| is_flag(value))
}

/// Returns whether `value` is a pattern, a range, a comparison or a placeholder, and so stands for any number of people.
fn selects_many(value: &str) -> bool {
    ["all", "any", "between", "like", "true", "false", "-1"].contains(&value)
        || value.starts_with("not ")
        || value.starts_with(['!', '<', '>'])
        || value.ends_with('%')
        || ["*", "..", " TO "].iter().any(|signs| value.contains(signs))
}

pub(crate) fn add(id: &str, ids: &mut Vec<String>) {
    // OpenAPI has lists with bars, and a segment of a path can have parameters, as in `7;v=2`.
    if id.contains(['|', ';']) && id.starts_with(char::is_numeric) {
        let items = id
            .split(['|', ';'])
            .filter(|item| !item.is_empty() && !item.contains('='));
        items.take(PEOPLE_MAX + 1).for_each(|item| add(item, ids));
        // Otherwise it may be one id with two parts.
        if id.contains('=') {
            return;
        }
    }
    let id = without_patient_type(id).trim_matches(['(', ')', '[', ']', '\'', '"']);
    let id = if selects_many(id) { OTHER_PEOPLE } else { id };
    // A minus can mean "not".
    if id.strip_prefix('-').is_some_and(|digits| digits.parse::<u64>().is_ok()) {
        add(OTHER_PEOPLE, ids);
    }
    // Python reads `+7` and `0_7` as 7.
    let digits = id.trim_start_matches('+').replace('_', "");
    if digits != id
        && (id.starts_with("0_") || id.starts_with('+') && digits.len() < 9)
        && digits.parse::<u64>().is_ok()
    {
        add(&digits, ids);
    }
    let id = Scalar::Text(id_in_link(id).unwrap_or(id).to_owned());
    let id = id.canonical();
    // A sentence is no id, and neither is a reference to another type.
    let is_id = !id.contains(['/', ' ']) || id.contains(char::is_numeric) && !id.contains(char::is_lowercase);
    // One id beyond the limit gets the request refused.
    if is_id && ids.len() <= PEOPLE_MAX && !ids.iter().any(|other| other == id) {
        ids.push(id.to_owned());
    }
}
