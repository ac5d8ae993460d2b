//! Finds the writes that rely on a list which the program has not seen whole.

use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{ListLoss, Tokenizer};

use crate::written_paths::last_name_in;

/// Returns the name of such a list in the body of an update: one that it replaces, or whose items it selects by position.
pub(crate) fn find_incomplete_list<'v>(body: &'v Value, tokenizer: &Tokenizer) -> Option<&'v str> {
    let is_replaced = |name: &str, value: &Value| {
        matches!(value, Value::Array(items) if !items.is_empty()) && tokenizer.loss_of_list(name).is_some()
    };
    match body {
        Value::Array(operations) => operations.iter().find_map(|operation| {
            let paths = ["path", "from"]
                .into_iter()
                .filter_map(|name| operation.member(name)?.as_text());
            paths.into_iter().find_map(|path| {
                let name = last_name_in(path);
                let replaces_list = operation.member("value").is_some_and(|value| is_replaced(name, value));
                shortened_list_in(path, tokenizer).or(replaces_list.then_some(name))
            })
        }),
        Value::Object(members) => members.iter().find_map(|(name, value)| match value {
            // A FHIRPath Patch has its path in such a member.
            _ if name == "valueString" => shortened_list_in(value.as_text()?, tokenizer),
            Value::Array(items) if name == "parameter" || name == "part" => {
                items.iter().find_map(|item| find_incomplete_list(item, tokenizer))
            }
            Value::Object(_) => find_incomplete_list(value, tokenizer),
            _ => is_replaced(name, value).then_some(&**name),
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
