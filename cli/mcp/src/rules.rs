//! Rules for which tools of a server may be called, and with which arguments.
//!
//! ```toml
//! [servers.github.tools]
//! "get_*" = {}                                          # with any arguments
//! create_issue = { owner = "acme", repo = ["web", "docs-*"] }
//! ```

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};

/// The allowed tools, each with the patterns that its arguments must match. A `*` matches any characters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub(crate) struct Rules(pub(crate) BTreeMap<String, BTreeMap<String, Patterns>>);

/// The allowed patterns for one argument of a tool. The argument's value must match at least one of them.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) struct Patterns(pub(crate) Vec<String>);

impl TryFrom<toml::Value> for Patterns {
    type Error = &'static str;

    fn try_from(value: toml::Value) -> Result<Self, Self::Error> {
        let text = |value: toml::Value| match value {
            toml::Value::String(text) => Ok(text),
            toml::Value::Integer(_) | toml::Value::Boolean(_) | toml::Value::Float(_) => Ok(value.to_string()),
            _ => Err("an argument takes a string or a list of strings: repo = [\"web\", \"docs-*\"]"),
        };
        match value {
            toml::Value::Array(values) => values.into_iter().map(text).collect::<Result<_, _>>().map(Self),
            single => Ok(Self(vec![text(single)?])),
        }
    }
}

impl Rules {
    /// Returns the names of the allowed tools, separated by spaces, for `symbolon mcp list`.
    pub(super) fn summary(&self) -> String {
        let names: Vec<&str> = self.0.keys().map(String::as_str).collect();
        names.join(" ")
    }

    /// Returns the rule that applies to a tool: the one with its exact name, or else the matching one with the most
    /// literal characters.
    pub(super) fn rule(&self, tool: &str) -> Option<(&str, &BTreeMap<String, Patterns>)> {
        let literal_len = |name: &str| name.bytes().filter(|byte| *byte != b'*').count();
        let rules = self.0.iter().filter(|(name, _)| matches_pattern(name, tool));
        let closest = rules.max_by_key(|(name, _)| (*name == tool, literal_len(name)))?;
        Some((closest.0, closest.1))
    }

    /// Checks whether an agent may call the MCP `tool` with these arguments. The error says why the call is denied, and
    /// what would be allowed.
    pub(crate) fn check(&self, tool: &str, arguments: &Map<String, Value>) -> Result<(), String> {
        let Some((name, restrictions)) = self.rule(tool) else {
            let names: Vec<&str> = self.0.keys().map(String::as_str).collect();
            return Err(format!("no rule allows this tool; allowed tools: {}", names.join(", ")));
        };
        let mut restrictions = restrictions.iter();
        let violation = restrictions.find_map(|(argument, patterns)| violation(argument, patterns, arguments));
        violation.map_or(Ok(()), |violation| {
            Err(format!("the rule '{name}' allows only {violation}"))
        })
    }
}

/// Checks the argument `name` of a tool call against `patterns`. Returns a description of the allowed values if it does
/// not match, and otherwise `None`.
fn violation<'a>(name: &str, patterns: &Patterns, arguments: &'a Map<String, Value>) -> Option<String> {
    let is_allowed = |value: &Value| {
        let text = match value {
            Value::String(text) => text.clone(),
            Value::Number(_) | Value::Bool(_) => value.to_string(),
            Value::Null | Value::Array(_) | Value::Object(_) => return false,
        };
        patterns.0.iter().any(|pattern| {
            matches_pattern(pattern, &text)
                && (!pattern.contains('*') || is_safe_for_wildcard(&text) && is_single_statement(name, pattern, &text))
        })
    };
    // Some servers read `Owner` as `owner`, so the object must not have both.
    let member = |object: &'a Map<String, Value>, step: &str| {
        let mut case_variants = object.keys().filter(|key| fold_case(key) == fold_case(step));
        object
            .get(step)
            .filter(|_| case_variants.next().is_some() && case_variants.next().is_none())
    };
    let mut steps = name.split('.');
    let value = member(arguments, steps.next().unwrap_or_default());
    let value = steps.fold(value, |value, step| member(value?.as_object()?, step));
    let allowed = match value {
        Some(Value::Array(items)) => !items.is_empty() && items.iter().all(is_allowed),
        Some(value) => is_allowed(value),
        None => false,
    };
    let text = value.and_then(Value::as_str).unwrap_or_default();
    let note = match patterns.0.iter().find(|pattern| matches_pattern(pattern, text)) {
        Some(_) if !is_safe_for_wildcard(text) => ", where * does not match '..' or a leading '-'",
        Some(_) => ", where * does not match a second statement or command",
        None => "",
    };
    (!allowed).then(|| format!("{}{note}", format_restriction(name, patterns)))
}

/// Formats the values that are allowed for an MCP tool's argument as readable text, such as `repo=web or docs-*`.
pub(super) fn format_restriction(name: &str, patterns: &Patterns) -> String {
    format!("{name}={}", patterns.0.join(" or "))
}

/// Returns whether a `*` in a rule for a tool's argument may match `text`. A wildcard must not let a path leave its
/// directory, or let a value become a command-line option.
fn is_safe_for_wildcard(text: &str) -> bool {
    let text = ["%2e", "%2E"]
        .iter()
        .fold(text.to_owned(), |text, dot| text.replace(dot, "."));
    let text = ["%2f", "%2F", "%5c", "%5C"]
        .iter()
        .fold(text, |text, slash| text.replace(slash, "/"));
    !text.starts_with('-') && !text.split(['/', '\\']).any(|part| part == "..")
}

/// The keywords with which SQL statements begin.
const SQL_KEYWORDS: [&str; 12] = [
    "SELECT", "WITH", "SHOW", "EXPLAIN", "DESCRIBE", "DESC", "TABLE", "VALUES", "INSERT", "UPDATE", "DELETE", "PRAGMA",
];
/// The names of MCP tool arguments whose values are treated as shell commands.
const SHELL_ARGUMENTS: [&str; 6] = ["command", "cmd", "script", "shell", "bash", "commands"];

/// Returns whether the pattern for a tool's argument is the start of an SQL statement. If its first word is not in
/// upper case, as in `title='Update *'`, it counts as SQL only if the argument's name ends in `sql`, `query` or
/// `statement`.
pub(super) fn is_sql(argument: &str, pattern: &str) -> bool {
    let first = pattern.split([' ', '*', '\t', '\n']).next().unwrap_or_default();
    let argument = argument.to_lowercase();
    let has_sql_name = ["sql", "query", "statement"].iter().any(|end| argument.ends_with(end));
    let is_first_word = |word: &&str| *word == first || has_sql_name && word.eq_ignore_ascii_case(first);
    pattern != first && SQL_KEYWORDS.iter().any(is_first_word)
}

/// Returns whether `text` is at most one SQL statement or shell command, so that a `*` in `pattern` cannot match a
/// second one. Always true for arguments that are neither.
fn is_single_statement(argument: &str, pattern: &str, text: &str) -> bool {
    if is_sql(argument, pattern) {
        return !text.trim_end().trim_end_matches(';').contains(';');
    }
    let last = argument.rsplit('.').next().unwrap_or_default().to_lowercase();
    let is_command = pattern != "*" && SHELL_ARGUMENTS.contains(&last.as_str());
    !is_command || !text.contains([';', '|', '&', '`', '\n', '<', '>']) && !text.contains("$(")
}

/// Folds the case of a name, as case-insensitive servers do.
pub(super) fn fold_case(name: &str) -> String {
    name.to_uppercase().to_lowercase()
}

/// Returns whether a text matches a pattern, in which `*` matches any characters.
pub(super) fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((before, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let Some(text) = text.strip_prefix(before) else {
        return false;
    };
    let Some((middle, after)) = rest.rsplit_once('*') else {
        return text.ends_with(rest);
    };
    let Some(mut text) = text.strip_suffix(after) else {
        return false;
    };
    // The first match is as good as any later one.
    middle.split('*').all(|part| match text.find(part) {
        Some(offset) => {
            text = text.get(offset + part.len()..).unwrap_or_default();
            true
        }
        None => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_letters() {
        for (pattern, text, expected) in [
            ("a", "a", true),
            ("a", "ab", false),
            ("*", "", true),
            ("get_*", "get_issue", true),
            ("get_*", "forget_issue", false),
            ("*_issue", "get_issue", true),
            ("a*a", "a", false),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "a-c", false),
            ("*b*b*", "b", false),
        ] {
            assert_eq!(matches_pattern(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn a_call_is_decided_by_its_tool_and_arguments() {
        let rules = "\"get_*\" = {}\n\"c*\" = {}\n\"get_secret*\" = { n = 7 }\ncreate = { owner = 'acme', repo = ['web', 'docs-*'], 'target.n' = '7' }\nread = { path = '/notes/*' }\nclose = { ids = ['1', '2'] }\nquery = { sql = 'SELECT *' }\nrun = { command = 'git log*' }\nany = { command = '*' }\nname = { title = 'Update *' }";
        let rules: Rules = toml::from_str(rules).unwrap();
        let check = |tool: &str, arguments: &str| rules.check(tool, &serde_json::from_str(arguments).unwrap());
        for (tool, arguments) in [
            ("get_issue", "{}"),
            (
                "create",
                r#"{"owner": "acme", "repo": "docs-x", "target": {"n": 7}, "title": "t"}"#,
            ),
            ("read", r#"{"path": "/notes/a/b"}"#),
            ("close", r#"{"ids": [1, 2, 2]}"#),
            ("query", r#"{"sql": "SELECT a FROM b WHERE c > 1;\n"}"#),
            ("run", r#"{"command": "git log -n 3"}"#),
            ("any", r#"{"command": "make | tee log"}"#),
            ("name", r#"{"title": "Update docs; then tests"}"#),
        ] {
            assert_eq!(check(tool, arguments), Ok(()), "{tool} {arguments}");
        }
        for (tool, arguments, expected_reason) in [
            (
                "delete",
                "{}",
                "allowed tools: any, c*, close, create, get_*, get_secret*, name, query, read, run",
            ),
            ("get_secrets", r#"{"n": 8}"#, "'get_secret*' allows only n=7"),
            (
                "create",
                r#"{"owner": "evil", "repo": "web", "target": {"n": 7}}"#,
                "'create' allows only owner=acme",
            ),
            (
                "create",
                r#"{"owner": "acme", "target": {"n": 7}}"#,
                "repo=web or docs-*",
            ),
            (
                "create",
                r#"{"owner": "acme", "Owner": "evil", "repo": "web", "target": {"n": 7}}"#,
                "owner=acme",
            ),
            (
                "create",
                r#"{"owner": "acme", "repo": {"x": "web"}, "target": {"n": 7}}"#,
                "repo=",
            ),
            (
                "read",
                r#"{"path": "/notes/../etc/passwd"}"#,
                "path=/notes/*, where * does not match '..'",
            ),
            ("close", r#"{"ids": [1, 3]}"#, "ids=1 or 2"),
            ("close", r#"{"ids": []}"#, "ids=1 or 2"),
            (
                "query",
                r#"{"sql": "SELECT 1; DROP TABLE b"}"#,
                "not match a second statement",
            ),
            (
                "run",
                r#"{"command": "git log; rm -rf ."}"#,
                "not match a second statement or command",
            ),
            ("run", r#"{"command": "git log $(id)"}"#, "command=git log*"),
        ] {
            let reason = check(tool, arguments).unwrap_err();
            assert!(reason.contains(expected_reason), "{tool} {arguments}: {reason}");
        }
    }
}
