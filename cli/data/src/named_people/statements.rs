//! Reads whom a statement in SQL or GraphQL selects, and which fields it writes. It does not parse either language, so it
//! only helps an honest program.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::LazyLock;

use regex::{Captures, Match, Regex};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{Rules, field_words, find_tokens, is_integer_stand_in};

use super::filters::is_syntax;
use super::mutations::written_values;
use super::sql_parser::STATEMENT_BYTES_MAX;
use super::sql_writes::stored_values;
use super::{OTHER_PEOPLE, PEOPLE_MAX, add, add_all, names_people};
use crate::written_statements::is_query;

/// The members and parameters that have a statement.
const STATEMENT_NAMES: [&str; 4] = ["sql", "query", "statement", "stmt"];
/// The number of bytes before a condition in which the GraphQL field that has it is looked for.
const CONTEXT_BYTES: usize = 200;

/// A name, an equality, and a value or a list of values. A list that begins with `s` may be a subquery, whose own conditions count.
static CONDITION: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r#"(?i-u)(\w+)["`\]]?(?:\s*(?:==?|:)\s*(?:\{\s*_?(?:eq|equals|in)\s*:\s*)?|\s+in\b\s*)"#,
        r#"((?u:[(\[]\s*(?:[^s\s()\[\]][^()\[\]]*)?[)\]]|'[^']*'|"[^"]*")|[0-9][\w-]*|[$:@?]\w+|\?|%s|%\(\w+\)s)"#
    ))
});

#[expect(clippy::expect_used, reason = "the tests use every expression")]
pub(crate) fn compile(expression: &str) -> Regex {
    Regex::new(expression).expect("a valid regular expression")
}

/// Returns whether a parameter or a member of this `name` may have a statement, or a list of them.
pub(crate) fn may_have_statement(name: &str) -> bool {
    const NAME_BYTES_MAX: usize = 64;
    let is_known = |word: &String| word == "queries" || STATEMENT_NAMES.contains(&word.trim_end_matches('s'));
    name == "q" || name.len() <= NAME_BYTES_MAX && field_words(name).iter().any(is_known)
}

/// Returns whether a member of this `name` has the values for the placeholders of a statement beside it.
pub fn has_parameters(name: &str) -> bool {
    const NAMES: &str = "args arguments bind bindings binds bindVars ExpressionAttributeValues named_args parameters params \
                         replacements values variables";
    NAMES.split(' ').any(|other| other.eq_ignore_ascii_case(name))
}

/// Returns the number of words in `statement` that are among `wanted`.
fn count_words(statement: &str, wanted: &[&str]) -> usize {
    let words = statement.split(|sign: char| !sign.is_alphanumeric() && sign != '_');
    words
        .filter(|word| wanted.iter().any(|other| word.eq_ignore_ascii_case(other)))
        .count()
}

/// Returns the table of an SQL query that reads no other.
pub(super) fn only_table(statement: &str) -> Option<&str> {
    static TABLE: LazyLock<Regex> = LazyLock::new(|| {
        compile(r#"(?is)^\s*select\b.*?\bfrom\s+(?:\S+\.)?["`\[]?(\w+)["`\]]?(?:\s+(?:as\s+)?\w+)?\s*(,)?"#)
    });
    let parts = TABLE.captures(statement).filter(|parts| parts.get(2).is_none())?;
    (count_words(statement, &["from", "join"]) == 1).then_some(parts.get(1)?.as_str())
}

/// Returns `statement` with a space in place of each comment of SQL.
pub(crate) fn without_comments(statement: &str) -> Cow<'_, str> {
    static PART: LazyLock<Regex> = LazyLock::new(|| {
        compile(concat!(
            r#"(?s)('[^']*'|"[^"]*"|\$\$.*?(?:\$\$|$)|\)<?--[>(])|/\*(?:[^!].*?)??(?:\*/|($))"#,
            // In MySQL, `5--3` is a subtraction, and Cypher has arrows.
            r"|(?m:^)[ \t]*--[^\n]*|--(?:[^0-9(\n][^\n]*|\n|$)"
        ))
    });
    match statement.contains("--") || statement.contains("/*") {
        true => PART.replace_all(statement, |parts: &Captures<'_>| {
            // A comment that does not end may be inside a string with escapes.
            let is_comment = parts.get(1).or(parts.get(2)).is_none();
            if is_comment { " " } else { &parts[0] }.to_owned()
        }),
        false => statement.into(),
    }
}

/// Returns the tables that an SQL statement reads or updates, under their aliases and their own names in lower case.
fn tables_by_alias(statement: &str) -> HashMap<String, &str> {
    static KEYWORD: LazyLock<Regex> = LazyLock::new(|| compile(r"'[^']*'|(?i-u:\b(?:from|join|update)\s)|,"));
    static TABLE: LazyLock<Regex> =
        LazyLock::new(|| compile(r#"(?i-u)^\s{0,64}(?:[\w"`]{1,64}\.)?["`\[]?(\w+)["`\]]?\s+(?:as\s+)?["`\[]?(\w+)"#));
    let keywords = KEYWORD
        .find_iter(statement)
        .filter(|part| !part.as_str().starts_with('\''));
    let rests = keywords.map(|keyword| &statement[keyword.end()..]);
    let pairs = rests.filter_map(|rest| Some(TABLE.captures(rest)?.extract().1));
    let names = pairs.flat_map(|[table, alias]| [table, alias].map(|name| (name.to_lowercase(), table)));
    names.collect()
}

/// Returns the `p` of the `p.` with which the text `before` a column ends, in lower case.
fn qualifier_in(before: &str) -> Option<String> {
    const QUOTES: [char; 4] = ['"', '`', '[', ']'];
    let before = before
        .trim_end_matches(QUOTES)
        .strip_suffix('.')?
        .trim_end_matches(QUOTES);
    let name = before
        .rsplit(|sign: char| !sign.is_alphanumeric() && sign != '_')
        .next();
    name.map(str::to_lowercase)
}

/// Returns whether `statement` has what begins a comment in some dialects. With a backslash or a double quote, a string may end elsewhere.
fn may_have_other_comment(statement: &str) -> bool {
    let has_start = |code: &str| code.replace("#>", "").contains('#') || code.contains("//");
    statement.split('\'').step_by(2).any(has_start) || statement.contains(['\\', '"']) && has_start(statement)
}

/// Returns the table that an SQL statement changes.
fn written_table(statement: &str) -> Option<&str> {
    static TABLE: LazyLock<Regex> = LazyLock::new(|| {
        compile(r#"(?i)(?:^|[;)\n])\s*(?:update|delete\s+from|insert\s+into)\s+(?:\S+\.)?["`\[]?(\w+)"#)
    });
    Some(TABLE.captures(statement)?.get(1)?.as_str())
}

/// Returns whether the parameter or the member of this `name` has a query in GraphQL.
pub(crate) fn is_graphql_request(name: &str, text: &str) -> bool {
    static FIELD_WITH_FIELDS: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)[\w)]\s*\{\s*[\w.#]"));
    name == "query" && text.trim_end().ends_with('}') && FIELD_WITH_FIELDS.is_match(text)
}

/// Returns the `Patient` of `node(id: 7) { ... on PatientNode {`, with which Relay fetches any record. `after` is the text
/// after the name of the argument.
fn type_of_node<'s>(field: &str, after: &'s str) -> Option<&'s str> {
    static FRAGMENT: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)\bon\s+(\w+?)(?:Node|Type)?\s*\{"));
    let after = (field == "node" || field == "nodes").then(|| &after[..after.floor_char_boundary(CONTEXT_BYTES)])?;
    Some(FRAGMENT.captures(after)?.get(1)?.as_str())
}

/// Returns the GraphQL field whose arguments continue after `before`.
fn enclosing_field(before: &str) -> Option<&str> {
    static OPENING: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)(\w+)\s*(?:\(|:\s*\{)"));
    let before = &before[before.ceil_char_boundary(before.len().saturating_sub(CONTEXT_BYTES))..];
    let names = OPENING.captures_iter(before).filter_map(|parts| parts.get(1));
    names.map(|name| name.as_str()).filter(|name| !is_syntax(name)).last()
}

/// Returns the range of the conditions of an SQL statement.
pub(super) fn where_clause(statement: &str) -> Option<Range<usize>> {
    static CLAUSE: LazyLock<Regex> =
        LazyLock::new(|| compile(r"(?is)\bwhere\b(.*?)(?:\b(?:group|order|having|limit|window|returning)\b|$)"));
    Some(CLAUSE.captures(statement)?.get(1)?.range())
}

/// Returns the offsets of the placeholders `?` and `%s` outside the strings of `statement`.
fn placeholder_offsets(statement: &str) -> Vec<usize> {
    static PART: LazyLock<Regex> = LazyLock::new(|| compile(r"'[^']*'|\?|%s"));
    let placeholders = PART
        .find_iter(statement)
        .filter(|part| !part.as_str().starts_with('\''));
    placeholders.map(|part| part.start()).collect()
}

/// Adds the ids in conditions such as `patient_id = 7` and `patient(id: $id)`. `request` has the values of placeholders.
pub(super) fn in_statement(statement: &str, request: &Value, rules: &Rules, ids: &mut Vec<String>) {
    let statement = &*without_comments(statement);
    let (table, written_table, mut named) = (only_table(statement), written_table(statement), Vec::new());
    let is_sql = count_words(statement, &["from", "set"]) > 0 && !statement.trim_end().ends_with('}');
    let (clause, placeholders) = (
        where_clause(statement).unwrap_or_default(),
        placeholder_offsets(statement),
    );
    let mut may_select_others = table.is_none()
        || count_words(statement, &["or", "xor", "not", "when", "false"]) > 0
        || ["--", "/*", "||"].iter().any(|signs| statement.contains(signs))
        || may_have_other_comment(statement);
    let (conditions, aliases) = (CONDITION.captures_iter(statement), tables_by_alias(statement));
    let names_person = |(name, _): &(Match<'_>, Match<'_>)| {
        let subject = if is_sql {
            table
                .or_else(|| aliases.get(&qualifier_in(&statement[..name.start()])?).copied())
                .or(written_table)
        } else {
            enclosing_field(&statement[..name.start()])
                .map(|field| type_of_node(field, &statement[name.end()..]).unwrap_or(field))
        };
        names_people(name.as_str(), subject.unwrap_or_default(), rules)
    };
    let conditions = conditions
        .filter_map(|parts| parts.get(1).zip(parts.get(2)))
        .filter(names_person);
    for (name, values) in conditions.take(PEOPLE_MAX + 1) {
        may_select_others |=
            !clause.contains(&name.start()) || is_sql && is_operand(statement, name.start()..values.end());
        let mut positions = placeholders.partition_point(|offset| *offset < values.start())..;
        let items = values.as_str().trim_matches(['(', ')', '[', ']']).split(',');
        for item in items.map(str::trim).take(PEOPLE_MAX + 1) {
            let literal = Value::text(item);
            let value = match item {
                "?" | "%s" => positions
                    .next()
                    .and_then(|position| positional_value(request, position)),
                _ if let Some(name) = item.strip_prefix("%(") => named_value(request, name.trim_end_matches(")s")),
                _ if item.starts_with(['$', ':', '@', '?']) => value_of_placeholder(request, &item[1..]),
                // In SQL, double quotes are usually around the name of a column.
                _ if item.starts_with('"') && is_sql => item.contains(char::is_numeric).then_some(&literal),
                _ => item
                    .starts_with(|sign: char| sign.is_ascii_digit() || "'\"".contains(sign))
                    .then_some(&literal),
            };
            match value {
                Some(value) => add_values(value, &mut named),
                None => may_select_others = true,
            }
        }
    }
    let has_person = |column: &str| names_people(column, written_table.unwrap_or_default(), rules);
    let stored = stored_values(statement, rules).unwrap_or_default();
    let parsed = stored.iter().filter_map(|value| match &*value.literals {
        [literal] => Some((value.column.as_deref()?, literal.as_str())),
        _ => None,
    });
    for (column, value) in assignments(statement).into_iter().flatten().chain(parsed) {
        let id = value.trim_matches('\'');
        if id.starts_with(char::is_numeric) && has_person(column) {
            add(id, &mut named);
        }
    }
    for (_, value) in bound_values(statement, request, has_person) {
        add_values(value, &mut named);
    }
    // A parameter called `patient_id` restricts nothing, unless a condition that is understood has it.
    let has_person_parameter = || {
        named_values(request).any(|(name, value)| !matches!(value, Value::Object(_)) && names_people(name, "", rules))
    };
    if named.is_empty()
        && (is_sql || statement.trim_end().ends_with('}'))
        && is_query(statement)
        && has_person_parameter()
    {
        add(OTHER_PEOPLE, ids);
    }
    add_all(named, may_select_others, ids);
}

/// Returns whether the `condition` in `sql` is a part of a computation, a call or another comparison, as in `patient_id = 7 + 2`.
fn is_operand(sql: &str, condition: std::ops::Range<usize>) -> bool {
    const OPERATORS: [char; 12] = [',', '+', '-', '*', '/', '%', '=', '<', '>', '!', '&', '^'];
    let before = sql[..condition.start]
        .trim_end_matches(|sign: char| !sign.is_whitespace() && sign != '(' && !OPERATORS.contains(&sign));
    let before = before.trim_end_matches(|sign: char| sign.is_whitespace() || sign == '(');
    let after = sql[condition.end..].trim_start_matches(|sign: char| sign.is_whitespace() || sign == ')');
    before.ends_with(OPERATORS) || after.starts_with(OPERATORS)
}

/// Returns the fields and the values in a statement that writes, or `None` for any other text.
pub(crate) fn assignments(text: &str) -> Option<Vec<(&str, &str)>> {
    static STRING: LazyLock<Regex> = LazyLock::new(|| compile(r"'[^']*'"));
    static WRITE: LazyLock<Regex> = LazyLock::new(|| {
        compile(r"(?is-u)(?:^|[;)}\n])\s*(?:update\s(?u:.*)\bset\b|(?:insert|merge|replace|upsert)\b[\s\w]*\binto\b)")
    });
    static INSERT: LazyLock<Regex> = LazyLock::new(|| compile(r"(?is)\(([^()]*)\)\s*values\b(.*)"));
    if let Some(pairs) = written_values(text) {
        return Some(pairs);
    }
    if !WRITE.is_match(text) {
        return None;
    }
    if let Some((_, [columns, rows])) = INSERT.captures(text).map(|parts| parts.extract()) {
        let columns = columns
            .split(',')
            .map(|name| name.trim_matches(|sign: char| !sign.is_alphanumeric()));
        return Some(columns.cycle().zip(items_of_rows(rows)).collect());
    }
    let code = STRING.replace_all(text, |string: &Captures<'_>| " ".repeat(string[0].len()));
    let end = where_clause(&code);
    let parts = CONDITION.captures_iter(&text[..end.map_or(text.len(), |clause| clause.start)]);
    let mut pairs: Vec<(&str, &str)> = parts.map(|parts| parts.extract().1.into()).collect();
    pairs.extend(assigned_expressions(text, &code));
    Some(pairs)
}

/// Returns the expressions in the `rows` after `VALUES`.
fn items_of_rows(rows: &str) -> Vec<&str> {
    let (mut items, mut start, mut depth, mut is_in_string) = (Vec::new(), 0, 0_usize, false);
    for (position, sign) in rows.char_indices() {
        is_in_string ^= sign == '\'';
        match sign {
            _ if is_in_string => {}
            '(' | '[' => {
                start = if depth == 0 { position + 1 } else { start };
                depth += 1;
            }
            ',' | ')' | ']' if depth == 1 => {
                items.push(rows[start..position].trim());
                (start, depth) = (position + 1, usize::from(sign == ','));
            }
            ')' | ']' => depth = depth.saturating_sub(1),
            // A clause such as `ON CONFLICT` follows.
            _ if depth == 0 && sign.is_alphabetic() => break,
            _ => {}
        }
    }
    items
}

/// Returns each column that an `UPDATE` sets, with its whole expression. `code` is the `statement` without its strings.
fn assigned_expressions<'a>(statement: &'a str, code: &str) -> Vec<(&'a str, &'a str)> {
    static TARGET: LazyLock<Regex> = LazyLock::new(|| compile(r#"(?i-u)(?:\bset\s|,)\s*[\w."`\[]*?(\w+)["`\]]?\s*="#));
    let end = where_clause(code).map_or(code.len(), |clause| clause.start - "where".len());
    let targets: Vec<Captures<'_>> = TARGET.captures_iter(&code[..end]).take(PEOPLE_MAX).collect();
    let starts = targets.iter().skip(1).filter_map(|next| Some(next.get(0)?.start()));
    let with_expression = |(parts, end): (&Captures<'_>, usize)| {
        Some((
            statement.get(parts.get(1)?.range())?,
            statement.get(parts.get(0)?.end()..end)?.trim(),
        ))
    };
    targets
        .iter()
        .zip(starts.chain([end]))
        .filter_map(with_expression)
        .collect()
}

/// Returns the wanted fields that a `statement` writes through placeholders, each with its values in the `request`.
pub(crate) fn bound_values<'a>(
    statement: &'a str,
    request: &'a Value,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<(&'a str, &'a Value)> {
    let Some(pairs) = assignments(statement) else {
        return Vec::new();
    };
    let placeholders = placeholder_offsets(statement);
    let placeholder_count = count_placeholders(statement);
    let mut seen = HashSet::new();
    let pairs = pairs
        .into_iter()
        .filter(|pair @ (field, item)| (["?", "%s"].contains(item) || seen.insert(*pair)) && is_wanted(field));
    let pairs: Vec<_> = pairs.collect();
    // The first of two equal names decides, as in `named_value`.
    let mut named = HashMap::new();
    for (name, value) in named_values(request) {
        named.entry(name).or_insert(value);
    }
    let position_of = |item: &str| match item {
        "?" | "%s" => placeholders
            .binary_search(&(item.as_ptr().addr() - statement.as_ptr().addr()))
            .ok(),
        _ => item
            .strip_prefix(['$', ':', '@', '?'])?
            .parse::<usize>()
            .ok()?
            .checked_sub(1),
    };
    let named_value_of = |item: &str| {
        let name = item.strip_prefix("%(").and_then(|rest| rest.strip_suffix(")s"));
        named.get(name.or(item.strip_prefix(['$', ':', '@', '?']))?).copied()
    };
    let mut positions: Vec<_> = pairs
        .iter()
        .filter_map(|(field, item)| Some((position_of(item)?, *field)))
        .collect();
    positions.sort_unstable();
    let values_in = |request: &'a Value| {
        let count = parameter_list(request).map_or(usize::MAX, <[Value]>::len);
        let present = positions.iter().take_while(move |(position, _)| *position < count);
        present.filter_map(move |(position, field)| Some((*field, positional_value(request, *position)?)))
    };
    // A list of lists can have arrays, or the rows for each of which a driver runs the statement.
    let items = parameter_list(request).unwrap_or_default();
    let may_be_arrays = items.len() == placeholder_count;
    let has_only_lists = items.iter().all(|item| matches!(item, Value::Array(_)));
    let is_row = |item: &&Value| matches!(item, Value::Array(row) if !may_be_arrays || row.len() >= placeholder_count);
    let rows = items.iter().filter(|item| has_only_lists && is_row(item));
    let mut values: Vec<_> = rows.flat_map(values_in).collect();
    if values.is_empty() || may_be_arrays {
        values.extend(values_in(request));
    }
    values.extend(
        pairs
            .iter()
            .filter_map(|(field, item)| Some((*field, named_value_of(item)?))),
    );
    values
}

/// With its values in place, a statement would be too long to be parsed.
#[derive(Debug)]
pub(crate) struct TooLong;

/// Returns an SQL `statement` with the values of its `request` in place of its placeholders, as strings. Of a long one, only
/// its first token remains, unless it may have an integer stand-in. Returns `None` if there is no such value.
pub(crate) fn with_bound_values(statement: &str, request: &Value) -> Result<Option<String>, TooLong> {
    static PART: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)'(?u:[^']*)'|::\w+|[$:@?]\w+|\?|%s|%\(\w+\)s"));
    const BOUND_VALUE_BYTES_MAX: usize = 64;
    let (statement, mut positions) = (without_comments(statement), 0_usize..);
    let mut named = HashMap::new();
    for (name, value) in named_values(request) {
        named.entry(name).or_insert(value);
    }
    let listed = parameter_list(request).unwrap_or_default();
    let (mut result, mut end) = (String::new(), 0);
    for part in PART.find_iter(&statement) {
        let name = part.as_str().trim_start_matches(['$', ':', '@', '?', '%', '(']);
        let value = match part.as_str() {
            "?" | "%s" => positions.next().and_then(|position| listed.get(position)),
            text if text.starts_with('\'') || text.starts_with("::") => None,
            _ if let Ok(number) = name.parse::<usize>() => listed.get(number.wrapping_sub(1)),
            _ => named.get(name.strip_suffix(")s").unwrap_or(name)).copied(),
        };
        // Drivers put a single value into an object that states its type.
        if let Some(Value::Scalar(value)) = value.map(|value| value.member("value").unwrap_or(value)) {
            let value = value.as_str().trim();
            let has_integer = || {
                value
                    .split(|sign: char| !sign.is_ascii_digit())
                    .any(is_integer_stand_in)
            };
            // A long note must not make the statement too long to be checked.
            let value = match value.len() <= BOUND_VALUE_BYTES_MAX || has_integer() {
                true => value,
                false => find_tokens(value).next().map_or("text", |token| &value[token]),
            };
            result.extend([&statement[end..part.start()], "'", &value.replace('\'', "''"), "'"]);
            end = part.end();
            (result.len() <= STATEMENT_BYTES_MAX).then_some(()).ok_or(TooLong)?;
        }
    }
    Ok((end > 0).then(|| result + &statement[end..]))
}

/// Returns the number of values that the placeholders outside the strings of `statement` take by their position.
fn count_placeholders(statement: &str) -> usize {
    static PART: LazyLock<Regex> = LazyLock::new(|| compile(r"'[^']*'|\?[0-9]*|%s|[$:@][0-9]+"));
    let statement = without_comments(statement);
    let parts = PART.find_iter(&statement).map(|part| part.as_str());
    let mut numbered = HashSet::new();
    parts
        .filter(|part| ["?", "%s"].contains(part) || !part.starts_with('\'') && numbered.insert(*part))
        .count()
}

/// Returns the value of a placeholder with this number or `name`.
fn value_of_placeholder<'a>(request: &'a Value, name: &str) -> Option<&'a Value> {
    match name.parse::<usize>() {
        Ok(number) => positional_value(request, number.wrapping_sub(1)),
        Err(_) => named_value(request, name),
    }
}

fn add_values(value: &Value, ids: &mut Vec<String>) {
    match value {
        Value::Scalar(id) => add(id.canonical(), ids),
        Value::Array(items) => items.iter().for_each(|item| add_values(item, ids)),
        _ => {}
    }
}

fn members_of(value: &Value) -> impl Iterator<Item = &(String, Value)> {
    match value {
        Value::Object(members) => members.iter(),
        _ => [].iter(),
    }
}

/// Returns the list of values that stands beside a statement. A `request` can be such a list itself.
fn parameter_list(request: &Value) -> Option<&[Value]> {
    if let Value::Array(items) = request {
        return Some(items);
    }
    members_of(request).find_map(|(name, value)| match value {
        Value::Array(items) if has_parameters(name) => Some(&**items),
        _ => None,
    })
}

fn positional_value(request: &Value, position: usize) -> Option<&Value> {
    parameter_list(request)?.get(position)
}

/// Returns the members that stand in an object such as `variables`, and then those beside a statement.
fn named_values(request: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let members = members_of(request)
        .flat_map(|(_, value)| members_of(value))
        .chain(members_of(request));
    members.map(|(name, value)| (name.trim_start_matches(['$', ':', '@']), value))
}

fn named_value<'a>(request: &'a Value, wanted: &str) -> Option<&'a Value> {
    named_values(request).find_map(|(name, value)| (name == wanted).then_some(value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_fields_that_a_statement_writes_are_found() {
        for statement in [
            "BEGIN; UPDATE visits SET note = 'where it hurts', status = 'x' WHERE ward = 3",
            "INSERT INTO visits (note, day, status) VALUES ('it''s, well', now(), 'x')",
            "# save\nmutation Save { save(status: 'x') { id } }",
        ] {
            assert_eq!(
                assignments(statement).unwrap().last(),
                Some(&("status", "'x'")),
                "{statement}"
            );
        }
        assert_eq!(assignments("SELECT last_update FROM visits WHERE status = 'x'"), None);
    }

    #[test]
    fn placeholders_of_any_style_get_their_values() {
        let request =
            Value::parse(r#"{"params": ["O'Neil", {"type": "text", "value": 2}], "args": {"day": 3}}"#).unwrap();
        let bound = with_bound_values("SELECT ?, '?', %s, $2::day, :day, %(day)s, @other", &request);
        assert_eq!(
            bound.unwrap().unwrap(),
            "SELECT 'O''Neil', '?', '2', '2'::day, '3', '3', @other"
        );
    }

    #[test]
    fn the_usual_conditions_name_their_people() {
        let request = Value::parse(&json!({"params": [3, 7], "variables": {"who": ["7", "8"]}}).to_string()).unwrap();
        for (statement, expected) in [
            ("SELECT code FROM visits WHERE patient_id = 7 AND ward = 3", "7"),
            (r#"select code from public."patients" p where p."id"='P7'"#, "P7"),
            ("SELECT code FROM visits WHERE patient_id IN (7, 8) OR ward = 3", "7 8 "),
            ("SELECT code FROM visits WHERE ward = ? AND patient_id = ?", "7"),
            ("SELECT code FROM visits WHERE ward = $1 AND patient_id = $2", "7"),
            ("SELECT code FROM visits WHERE patient_id = ?2 AND ward = ?1", "7"),
            (
                "SELECT code FROM visits WHERE code LIKE '%sep%' AND ward = %s AND patient_id = %s",
                "7",
            ),
            ("SELECT code FROM visits ORDER BY patient_id = 7", "7 "),
            ("SELECT code FROM visits -- WHERE patient_id = 7", ""),
            ("--chart\n-------\nSELECT code FROM patients WHERE id = 7 --x", "7"),
            ("MATCH (p)-->(v) WHERE p.patient_id = 7 RETURN v.code", "7 "),
            (
                r"SELECT 1 FROM visits WHERE a = 'it\'s' AND b = 'c/*' AND patient_id = 7",
                "7 ",
            ),
            ("--> chart\nSELECT code FROM patients WHERE id = 7", "7"),
            ("-- her chart\nSELECT code FROM patients WHERE id = 7 /* or not */", "7"),
            ("SELECT code FROM visits WHERE patient_id = 7 --\n OR ward = 3", "7 "),
            (
                "SELECT code FROM visits WHERE patient_id = 7 /**/ OR ward = 3 /* x */",
                "7 ",
            ),
            ("BEGIN; DELETE FROM patients WHERE id = %(who)s", "7 8 "),
            (
                "INSERT INTO visits (day, patient_id) VALUES (now() + interval '1 day', $2)",
                "7 ",
            ),
            ("INSERT INTO visits (patient_id) SELECT 7", "7 "),
            ("SELECT code FROM visits WHERE patient_id IN (7, mother_id)", "7 "),
            ("SELECT code FROM visits WHERE id = 7 AND patient_id != 8", ""),
            ("SELECT patient_id, count(*) FROM visits WHERE ward = 3", ""),
            (
                "SELECT 1 FROM patients p JOIN visits v ON v.patient_id = p.id WHERE v.id = 3",
                "",
            ),
            (
                "SELECT 1 FROM patients p, visits v WHERE v.id = 3 AND v.patient_id = 7",
                "7 ",
            ),
            (
                "SELECT v.code FROM patients AS p JOIN visits v ON v.patient_id = p.id WHERE p.id = 7",
                "7 ",
            ),
            (
                r#"SELECT code FROM visits v, patients WHERE v.id = 3 AND "patients"."id" = 7"#,
                "7 ",
            ),
            ("UPDATE patients a SET note = 'fell, had a stroke' WHERE a.id = 7", "7 "),
            ("SELECT code FROM visits # WHERE patient_id = 7", "7 "),
            ("SELECT code FROM visits WHERE coalesce(patient_id = 7, true)", "7 "),
            (
                "SELECT code FROM visits WHERE patient_id = 7 AND system = 'http://loinc.org#a'",
                "7",
            ),
            ("{ Patient(id: 7) { code } }", "7 "),
            ("{ patients_by_pk(id: 7) { code } }", "7 "),
            ("SELECT 1 FROM patients WHERE id IN (SELECT patient_id FROM visits)", ""),
            (r#"{ patient(id: "7") { code } ward(id: 3) { code } }"#, "7 "),
            (
                "query Q($who: [ID]) { visits(where: {patient_id: {_in: $who}}) { code } }",
                "7 8 ",
            ),
            ("{ patients(where: {ward: {id: 3}}) { code } }", ""),
        ] {
            let mut ids = Vec::new();
            in_statement(statement, &request, &Rules::default(), &mut ids);
            assert_eq!(ids.join(" "), expected, "{statement}");
        }
    }
}
