//! Finds the writes that rely on a list which the program has not seen whole.

use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{ListLoss, Tokenizer};

use crate::write_conditions::has_conditions;
use crate::written_paths::last_name_in;

/// Returns the name of a list that was not shown whole, if the `body` of an update replaces it or one of its items, or
/// selects an item by a position that has moved.
pub(crate) fn find_incomplete_list<'v>(body: &'v Value, tokenizer: &Tokenizer) -> Option<&'v str> {
    let members = match body {
        Value::Array(items) => return items.iter().find_map(|item| find_incomplete_list(item, tokenizer)),
        Value::Object(members) => members,
        _ => return None,
    };
    let (operation, new_value) = (body.member("op").and_then(Value::as_text), body.member("value"));
    let is_incomplete = |name: &str| tokenizer.loss_of_list(name).is_some();
    let list_in = |path: &'v str| {
        let is_item = path
            .rsplit('/')
            .next()
            .is_some_and(|position| position.parse::<usize>().is_ok());
        let is_replaced = match new_value {
            Some(Value::Array(_)) => true,
            Some(Value::Object(_)) => is_item && operation == Some("replace"),
            _ => false,
        };
        shortened_list_in(path, tokenizer)
            .or(Some(last_name_in(path)).filter(|name| is_replaced && is_incomplete(name)))
    };
    let mut stored_members = members.iter().filter(|(name, _)| !has_conditions(name));
    stored_members.find_map(|(name, value)| match (name.as_str(), value) {
        // A FHIRPath Patch has its path in a `valueString`.
        ("from" | "path" | "valueString", Value::Scalar(path)) => list_in(path.as_str()),
        (name, Value::Array(_)) if is_incomplete(name) => Some(name),
        _ => find_incomplete_list(value, tokenizer),
    })
}

/// Returns the `address` of `/address/0` or `Patient.address[0]`, if such a list has lost items.
fn shortened_list_in<'p>(path: &'p str, tokenizer: &Tokenizer) -> Option<&'p str> {
    let names = || path.split(['/', '.', '[', ']']);
    let mut pairs = names().zip(names().skip(1));
    let is_shortened = |(name, position): &(&str, &str)| {
        position.parse::<usize>().is_ok() && tokenizer.loss_of_list(name) == Some(ListLoss::Items)
    };
    pairs.find(is_shortened).map(|(name, _)| name)
}
