//! Finds the fields that a statement in GraphQL or Cypher writes. Both have values in nested `name: value` pairs.

use std::sync::LazyLock;

use regex::Regex;

use super::filters::is_syntax;
use super::statements::compile;

/// The arguments that only select records.
const CONDITIONS: [&str; 3] = ["where", "filter", "pk_columns"];
/// The members that only say how their parent gets its value.
pub(crate) const ASSIGNING_OPERATORS: [&str; 5] = ["set", "add", "append", "push", "each"];

/// Returns whether `statement` is such a write. A sentence about genes, or a string in Cypher, can have the same words.
pub fn is_mutation(statement: &str) -> bool {
    written_values(statement).is_some_and(|values| match statement.contains("mutation") {
        true if statement.contains('{') => true,
        true if statement.trim_start().starts_with("mutation") => false,
        _ => !values.is_empty(),
    })
}

/// Returns each string, number and variable that `statement` stores, with its field, or `None` if it is no such write.
pub(super) fn written_values(statement: &str) -> Option<Vec<(&str, &str)>> {
    static GRAPHQL: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)(?:^|[;)}\n])\s*mutation\b[\s\w]*[({@]"));
    static CYPHER: LazyLock<Regex> = LazyLock::new(|| {
        compile(
            r"(?is-u)(?:^|\n|\bas\s+\w+\s)\s*(?:(?:create|merge)\s*\(\s*\w*\s*[:){]|(?:optional\s+)?match\s*(?:\w+\s*=\s*)?\((?u:.*)\b(?:set\s|create\b|merge\b))",
        )
    });
    static PART: LazyLock<Regex> = LazyLock::new(|| {
        compile(
            r#"(?s)""".*?"""|"(?:[^"\\]|\\.)*"|'(?:[^'\\\n]|\\.)*'|\#[^\n]*|[$]?[\w-]+`?(?:\s*(?::|\+?=))?|[(){}\[\]]"#,
        )
    });
    let is_cypher = CYPHER.is_match(statement);
    (is_cypher || GRAPHQL.is_match(statement)).then_some(())?;
    let (mut pairs, mut field, mut outer_fields) = (Vec::new(), "", Vec::new());
    // For each outer field, the nearest one that is not called `value`.
    let mut parents: Vec<&str> = Vec::new();
    // The depth of the argument that is a condition.
    let mut condition_depth = None;
    let mut is_in_write = !is_cypher;
    for part in PART.find_iter(statement).map(|part| part.as_str()) {
        let is_among = |words: &[&str]| words.iter().any(|word| part.eq_ignore_ascii_case(word));
        match part {
            "(" | "{" | "[" => {
                outer_fields.push(field);
                parents.push(parents.last().copied().filter(|_| field == "value").unwrap_or(field));
            }
            ")" | "}" | "]" => {
                field = outer_fields.pop().unwrap_or_default();
                parents.pop();
                condition_depth.take_if(|depth| *depth >= outer_fields.len());
            }
            _ if part.starts_with('#') => {}
            _ if let Some(name) = part.strip_suffix([':', '=']) => {
                let name = name.trim_end_matches(['+', ' ', '\n', '\t', '`']);
                condition_depth.take_if(|depth| *depth >= outer_fields.len());
                if CONDITIONS.contains(&name) {
                    condition_depth.get_or_insert(outer_fields.len());
                }
                let is_operator = ASSIGNING_OPERATORS.contains(&name) || name.starts_with('_') && is_syntax(name);
                field = outer_fields
                    .last()
                    .filter(|outer| is_operator && !outer.is_empty())
                    .unwrap_or(&name);
            }
            _ if is_cypher && is_among(&["set", "create", "merge"]) => is_in_write = true,
            _ if is_cypher && is_among(&["match", "where", "return"]) => is_in_write = false,
            _ if part.starts_with(['"', '\'', '$']) || part.starts_with(char::is_numeric) => {
                // A `value` can be a field of its own, or only hold that of its parent.
                let parent = parents.last().filter(|_| field == "value");
                let fields = [field].into_iter().chain(parent.copied());
                pairs.extend(
                    fields
                        .filter(|_| is_in_write && condition_depth.is_none())
                        .map(|field| (field, part)),
                );
            }
            _ => {}
        }
    }
    Some(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stored_value_has_its_field_and_conditions_are_left_out() {
        for (statement, expected) in [
            (
                r#"mutation { save(data: {status: {set: "x"}}) { id } }"#,
                r#"status "x""#,
            ),
            (r#"mutation { save(status: """a "x" b""") }"#, r#"status """a "x" b""""#),
            ("mutation($t: String!) { save(tags: [$t, 7]) }", "tags $t, tags 7"),
            (
                r#"mutation { save(where: {status: {_eq: "a"}}, _set: {code: "x"}) }"#,
                r#"code "x""#,
            ),
            (
                "MATCH (v:Visit {code: 'a'}) WHERE v.day = 3 SET v.status = 'x'",
                "status 'x'",
            ),
            ("// flag\nWITH 1 AS n MATCH p = (v) SET v.`status` = 'x'", "status 'x'"),
            (
                r#"mutation { patient(where: {id: 5}) { add(status: "x") } }"#,
                r#"status "x""#,
            ),
            (r#"mutation { add(result: {value: "x"}) }"#, r#"value "x", result "x""#),
            ("CREATE ( v {status: 'x'})", "status 'x'"),
            ("CREATE (v:Visit {status: $s})", "status $s"),
        ] {
            let pairs = written_values(statement).unwrap();
            let pairs: Vec<String> = pairs.iter().map(|(field, value)| format!("{field} {value}")).collect();
            assert_eq!(pairs.join(", "), expected, "{statement}");
        }
        assert_eq!(written_values("MATCH (v:Visit) RETURN v"), None);
    }
}
