//! Pairs the attributes of an `UpdateExpression` in DynamoDB's notation with their new values.

use std::collections::HashMap;

use symbolon_tokenizer::json::Value;

/// DynamoDB rejects a longer expression.
const EXPRESSION_BYTES_MAX: usize = 4096;

/// Returns each attribute that `request` sets or adds to, with a value that it gets, or `None` if it is too long.
pub(crate) fn updated_attributes(request: &Value) -> Option<Vec<(&str, &Value)>> {
    let expression = request.member("UpdateExpression").and_then(Value::as_text);
    let Some(expression) = expression else {
        return Some(Vec::new());
    };
    (expression.len() <= EXPRESSION_BYTES_MAX).then_some(())?;
    let members_of = |name: &str| match request.member(name) {
        Some(Value::Object(members)) => members.iter().map(|(name, value)| (name.as_str(), value)).collect(),
        _ => HashMap::new(),
    };
    let (names, values) = (
        members_of("ExpressionAttributeNames"),
        members_of("ExpressionAttributeValues"),
    );
    let is_keyword = |word: &str| {
        ["set", "add", "delete", "remove"]
            .iter()
            .any(|keyword| word.eq_ignore_ascii_case(keyword))
    };
    let (mut pairs, mut target, mut depth) = (Vec::new(), None, 0);
    for part in expression.split_inclusive(|sign: char| sign.is_whitespace() || "=,()+".contains(sign)) {
        let word = part.trim_end_matches(|sign: char| sign.is_whitespace() || "=,()+".contains(sign));
        match target {
            _ if word.is_empty() => {}
            _ if is_keyword(word) => target = None,
            None => {
                let name = word.rsplit('.').next().and_then(|name| name.split('[').next());
                target = name.map(|name| names.get(name).and_then(|name| name.as_text()).unwrap_or(name));
            }
            Some(attribute) => pairs.extend(values.get(word).map(|value| (attribute, *value))),
        }
        depth += i64::from(part.ends_with('(')) - i64::from(part.ends_with(')'));
        target.take_if(|_| depth == 0 && part.ends_with(','));
    }
    Some(pairs)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_value_goes_to_the_attribute_of_its_clause() {
        let request = json!({
            "UpdateExpression": "SET visit.#s=:a, tags = list_append(if_not_exists(tags, :b), :c) , codes[0] = :a ADD seen :b",
            "ExpressionAttributeNames": {"#s": "status"},
            "ExpressionAttributeValues": {":a": "A", ":b": "B", ":c": "C", ":unused": "D"},
        });
        let request = Value::parse(&request.to_string()).unwrap();
        let pairs = updated_attributes(&request).unwrap().into_iter();
        let pairs: Vec<_> = pairs.map(|(name, value)| (name, value.as_text().unwrap())).collect();
        assert_eq!(
            pairs,
            [
                ("status", "A"),
                ("tags", "B"),
                ("tags", "C"),
                ("codes", "A"),
                ("seen", "B")
            ]
        );
    }
}
