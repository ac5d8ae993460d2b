//! Turns the operations of a FHIR patch into parts of a resource, so that they can be checked like one, and
//! recognizes the updates that are no patches.

use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{DEPTH_MAX, find_tokens, unescape, with_usual_prefixes};

/// Returns a resource for each operation of a JSON Patch or a FHIRPath Patch, with only the element that it sets.
/// `request_path` is like `/fhir/Condition/7`.
pub(crate) fn patched_resources(request_path: &str, patch: &Value) -> Vec<Value> {
    let json_operation = |operation: &Value| {
        let mut segments = request_path.split('/');
        let resource_type =
            segments.rfind(|name| name.starts_with(char::is_uppercase) && name.chars().all(char::is_alphabetic))?;
        let path = operation.member("path")?.as_text()?;
        resource(resource_type, path.split('/'), operation.member("value")?)
    };
    if let Some(Value::Array(entries)) = patch.member("entry") {
        let patches = entries.iter().filter_map(|entry| entry.member("resource"));
        return patches.flat_map(|patch| patched_resources("", patch)).collect();
    }
    match (patch, patch.member("parameter")) {
        (Value::Array(operations), _) => operations.iter().filter_map(json_operation).collect(),
        (_, Some(Value::Array(operations))) => operations.iter().filter_map(fhirpath_operation).collect(),
        _ => Vec::new(),
    }
}

/// Returns whether the last `segment` of a path is an operation that stores nothing. Others, such as `$merge`, can.
pub(crate) fn is_reading_operation(segment: &str) -> bool {
    const OPERATIONS: &str = "care-gaps collect-data cql data-requirements docref document evaluate evaluate-measure everything \
                              expand export find find-matches immds-forecast lastn lookup match member-match meta populate \
                              stats subsumes summary translate validate validate-code";
    segment
        .strip_prefix('$')
        .is_some_and(|name| OPERATIONS.split(' ').any(|other| other == name))
}

/// Returns whether a batch or a transaction replaces a resource that the program knows only by its token.
pub(crate) fn replaces_shown_resource(bundle: &Value) -> bool {
    let is_replacement = |entry: &Value| {
        let text = |name: &str| entry.member("request")?.member(name)?.as_text();
        text("method").is_some_and(|method| method.eq_ignore_ascii_case("PUT"))
            && text("url").is_some_and(selects_by_token)
    };
    matches!(bundle.member("entry"), Some(Value::Array(entries)) if entries.iter().any(is_replacement))
}

/// Returns whether a `mutation` in GraphQL writes out a resource, and does not take it from a variable.
pub(crate) fn has_inline_resource(mutation: &str) -> bool {
    let mut values = mutation.split("res:").skip(1);
    mutation.contains("resourceType:") || values.any(|value| value.trim_start().starts_with('{'))
}

/// Returns whether `address` is like `Patient/TKN-…` or `Patient?identifier=TKN-…`.
pub(crate) fn selects_by_token(address: &str) -> bool {
    let (path, query) = address.split_once('?').unwrap_or((address, ""));
    let id = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    [id, query]
        .iter()
        .any(|part| find_tokens(&with_usual_prefixes(&unescape(part))).next().is_some())
}

/// Returns the element that an `operation` of a FHIRPath Patch replaces, or of which it deletes all items.
pub(crate) fn element_replaced_by(operation: &Value) -> Option<&str> {
    let path = part_of(operation, "path")?.as_text()?;
    let name = elements_in(path).last()?;
    match part_of(operation, "type")?.as_text()? {
        "replace" => Some(name),
        "delete" => path.ends_with(name).then_some(name),
        _ => None,
    }
}

fn fhirpath_operation(operation: &Value) -> Option<Value> {
    let mut names = elements_in(part_of(operation, "path")?.as_text()?);
    let resource_type = names.next()?;
    let added_name = part_of(operation, "name").and_then(Value::as_text);
    resource(resource_type, names.chain(added_name), part_of(operation, "value")?)
}

/// Returns the value of the part with this `name` in an `operation` of a FHIRPath Patch.
fn part_of<'v>(operation: &'v Value, name: &str) -> Option<&'v Value> {
    let Value::Array(parts) = operation.member("part")? else {
        return None;
    };
    let part = parts
        .iter()
        .find(|part| part.member("name").and_then(Value::as_text) == Some(name))?;
    let Value::Object(members) = part else { return None };
    members
        .iter()
        .find_map(|(name, value)| name.starts_with("value").then_some(value))
}

/// Returns the names in a FHIRPath. Functions such as `where(…)` and indexes only select among the items of a list.
fn elements_in(path: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut start) = (0, 0);
    let segments = path
        .char_indices()
        .chain([(path.len(), '.')])
        .filter_map(move |(position, sign)| {
            depth += i64::from("([".contains(sign)) - i64::from(")]".contains(sign));
            (depth == 0 && sign == '.').then(|| &path[std::mem::replace(&mut start, position + 1)..position])
        });
    segments.filter_map(|segment| segment.split('[').next().filter(|name| !name.contains('(')))
}

/// Returns a resource that has `value` at `path`. It skips what is no name of an element, such as a position in a list.
fn resource<'a>(resource_type: &str, path: impl Iterator<Item = &'a str>, value: &Value) -> Option<Value> {
    let is_name = |name: &&str| name.starts_with(char::is_alphabetic) && name.chars().all(char::is_alphanumeric);
    let names: Vec<&str> = path.filter(is_name).take(DEPTH_MAX).collect();
    // The text of a code is recognized even if the path does not say which type or which choice it is in.
    let has_unknown_type = names.iter().any(|name| ["contained", "entry", "value"].contains(name));
    let is_code_text = match *names {
        [.., "code" | "value", "text"] | ["text"] => true,
        [.., "note" | "name" | "address", "text"] => false,
        [.., "text" | "code" | "unit"] | [.., "coding", "display"] => has_unknown_type,
        _ => false,
    };
    let (resource_type, names) = match *names {
        _ if is_code_text && value.as_text().is_some() => ("Condition", vec!["code", "text"]),
        [.., name] if has_unknown_type && !["note", "name", "address"].contains(&name) && is_code(value) => {
            ("Condition", vec!["code"])
        }
        _ => (resource_type, names),
    };
    let (first, others) = names.split_first()?;
    let wrap = |inner, name: &&str| Value::Object(vec![((*name).to_owned(), inner)]);
    Some(Value::Object(vec![
        ("resourceType".to_owned(), Value::text(resource_type)),
        ((*first).to_owned(), others.iter().rev().fold(value.clone(), wrap)),
    ]))
}

/// Returns whether `value` has the form of a `CodeableConcept`.
fn is_code(value: &Value) -> bool {
    matches!(value, Value::Object(members) if members.iter().all(|(name, _)| name == "text" || name == "coding"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn both_kinds_of_patch_give_the_element_that_they_set() {
        let parts = json!([{"name": "path", "valueString": "Condition.code.coding.where(code = 'a.b').first()"},
            {"name": "name", "valueString": "display"}, {"name": "value", "valueString": "x"}]);
        for patch in [
            json!([{"op": "add", "path": "/code/coding/0/display", "value": "x"}]),
            json!({"resourceType": "Parameters", "parameter": [{"name": "operation", "part": parts}]}),
        ] {
            let resources = patched_resources("/R4/Condition/TKN-abc", &Value::parse(&patch.to_string()).unwrap());
            let texts: Vec<String> = resources.iter().map(Value::to_json).collect();
            assert_eq!(
                texts,
                [r#"{"resourceType":"Condition","code":{"coding":{"display":"x"}}}"#]
            );
        }
    }

    #[test]
    fn the_text_of_a_code_is_found_under_any_type_and_in_a_bundle() {
        let parts = json!([{"name": "path", "valueString": "Observation.value.ofType(CodeableConcept).text"},
            {"name": "value", "valueString": "x"}]);
        for patch in [
            json!([{"op": "add", "path": "/contained/0/code/text", "value": "x"}]),
            json!([{"op": "add", "path": "/contained/0/reasonCode/0/coding/0/display", "value": "x"}]),
            json!([{"op": "add", "path": "/contained/0/bodySite/-", "value": {"text": "x"}}]),
            json!({"entry": [{"resource": {"parameter": [{"part": parts}]}}]}),
        ] {
            let resources = patched_resources("/Observation/ABC", &Value::parse(&patch.to_string()).unwrap());
            let texts: Vec<String> = resources.iter().map(Value::to_json).collect();
            assert_eq!(texts, [r#"{"resourceType":"Condition","code":{"text":"x"}}"#]);
        }
    }
}
