//! Finds the writes that rely on a list which the program has not seen whole.

use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{ListLoss, Tokenizer};

use crate::write_conditions::has_conditions;
use crate::written_paths::last_name_in;

/// Returns the name of such a list in the body of an update: one that it replaces, or whose items it selects by position.
pub(crate) fn find_incomplete_list<'v>(body: &'v Value, tokenizer: &Tokenizer) -> Option<&'v str> {
    let is_replaced = |name: &str, value: &Value| {
        matches!(value, Value::Array(items) if !items.is_empty()) && tokenizer.loss_of_list(name).is_some()
    };
    match body {
        Value::Array(items) => items.iter().find_map(|item| find_incomplete_list(item, tokenizer)),
        Value::Object(members) => members
            .iter()
            .filter(|(name, _)| !has_conditions(name))
            .find_map(|(name, value)| {
                match (name.as_str(), value.as_text()) {
                    // A FHIRPath Patch has its path in a `valueString`.
                    ("from" | "path" | "valueString", Some(path)) => {
                        let (list, new_value) = (last_name_in(path), body.member("value"));
                        let replaces_item = path
                            .rsplit('/')
                            .next()
                            .is_some_and(|position| position.parse::<usize>().is_ok())
                            && body.member("op").and_then(Value::as_text) == Some("replace")
                            && matches!(new_value, Some(Value::Object(_)))
                            && tokenizer.loss_of_list(list).is_some();
                        let replaces_list = new_value.is_some_and(|value| is_replaced(list, value));
                        shortened_list_in(path, tokenizer).or((replaces_item || replaces_list).then_some(list))
                    }
                    _ if is_replaced(name, value) => Some(&**name),
                    _ => find_incomplete_list(value, tokenizer),
                }
            }),
        _ => None,
    }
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
