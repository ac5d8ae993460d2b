//! Finds out whether an SQL query returns another table's `id` beside the columns of its people.

use std::collections::HashSet;
use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{DEPTH_MAX, Rules};

use super::sql_code::{Dialect, without_comments_and_strings};
use super::statements::{STATEMENT_NAMES, compile, outer_table_of_things};

/// The words that combine the rows of two queries.
pub(super) const SET_OPERATORS: [&str; 3] = ["union", "intersect", "except"];

static TABLE: LazyLock<Regex> = LazyLock::new(|| compile(r"\bfrom\s+([\w.]+)"));

/// Returns whether a `request` has a query that joins the people with another table, and selects the `id` of that.
pub(crate) fn selects_other_id(request: &Value, rules: &Rules) -> bool {
    codes_in(request).any(|code| {
        let queries = queries_with_rows(&code);
        let mut selects = queries.iter().flat_map(|query| words_of(query));
        selects.any(|words| source_of_id(&words, rules) == Some(IdSource::OtherTable))
            || adds_column_of_people(&code, rules)
    })
}

/// Returns whether a `request` has a single query that joins the people with another table, and selects their own `id`.
pub(crate) fn selects_own_id(request: &Value, rules: &Rules) -> bool {
    codes_in(request).next().is_some_and(|code| {
        let queries = queries_with_rows(&code);
        let selects = queries.last().map(|query| words_of(query)).unwrap_or_default();
        matches!(&*selects, [words] if source_of_id(words, rules) == Some(IdSource::People))
    })
}

/// The table whose `id` a join returns.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum IdSource {
    People,
    OtherTable,
}

/// Returns the code of the statements in `request` as each dialect reads it, in lower case and without quoted names.
fn codes_in(request: &Value) -> impl Iterator<Item = String> {
    static QUOTED_KEYWORD: LazyLock<Regex> = LazyLock::new(|| compile(r#"["`\[](order|group|where|from)["`\]]"#));
    static COMPARISON: LazyLock<Regex> = LazyLock::new(|| compile(r"\bdistinct\s+from\b"));
    static CONVERTED_ID: LazyLock<Regex> =
        LazyLock::new(|| compile(r"\bcast\(\s*(\w+\.id)\s+as\s[\w\s]+(?:\([\d,\s]*\))?\s*\)|(\w+\.id)::\w+"));
    static ID_IN_PARENTHESES: LazyLock<Regex> =
        LazyLock::new(|| compile(r"(\b(?:select|distinct|all)|,)\s*\(\s*(\w+\.id)\s*\)"));
    let statements = STATEMENT_NAMES
        .iter()
        .filter_map(|name| request.member(name)?.as_text());
    statements.flat_map(|statement| {
        [Dialect::Standard, Dialect::MySql].map(|dialect| {
            let code = without_comments_and_strings(statement, dialect).to_ascii_lowercase();
            let code = QUOTED_KEYWORD
                .replace_all(&code, "${1}_")
                .replace(['"', '`', '[', ']'], "");
            let code = CONVERTED_ID.replace_all(&code, "$1$2");
            let code = ID_IN_PARENTHESES.replace_all(&code, "$1 $2");
            COMPARISON.replace_all(&code, "=").into_owned()
        })
    })
}

/// Returns whether `code` reads a table of things, and a subquery among its columns reads that of the people.
fn adds_column_of_people(code: &str, rules: &Rules) -> bool {
    let Some(table) = outer_table_of_things(code) else {
        return false;
    };
    let columns = &code[..table.start];
    TABLE
        .captures_iter(columns)
        .any(|parts| rules.cover_people(last_part(&parts[1])))
}

/// Returns the query in `code`, and the subqueries whose rows it may return. In each, a subquery is replaced with its first
/// table, and anything else in parentheses with nothing.
fn queries_with_rows(code: &str) -> Vec<String> {
    const KEYWORD_BYTES_MAX: usize = 16;
    let (mut queries, mut outer, mut current) = (Vec::new(), Vec::<String>::new(), String::new());
    for sign in code.chars() {
        match sign {
            '(' if outer.len() < DEPTH_MAX => outer.push(std::mem::take(&mut current)),
            ')' if let Some(before) = outer.pop() => {
                let inner = std::mem::replace(&mut current, before);
                current.truncate(current.trim_end().len());
                let before = &current[current.ceil_char_boundary(current.len().saturating_sub(KEYWORD_BYTES_MAX))..];
                let word = before
                    .rsplit(|sign: char| !sign.is_alphanumeric() && sign != '_')
                    .next();
                let introduces_rows = before.is_empty()
                    || before.ends_with(',')
                    || word.is_some_and(|word| {
                        ["from", "join", "lateral", "as", "materialized", "all"].contains(&word)
                            || SET_OPERATORS.contains(&word)
                    });
                current.push(' ');
                if introduces_rows {
                    // Tables can be joined inside parentheses.
                    let table = TABLE.captures(&inner).and_then(|parts| parts.get(1));
                    current += table.map_or(&*inner, |table| table.as_str());
                    current.push(' ');
                    queries.push(inner);
                }
            }
            sign => current.push(sign),
        }
    }
    queries.push(current);
    queries
}

/// Returns the words and commas of each `SELECT` in `query`, without `AS` and `DISTINCT`.
fn words_of(query: &str) -> Vec<Vec<&str>> {
    static WORD: LazyLock<Regex> = LazyLock::new(|| compile(r"[\w.*]+|[,=+|]"));
    let words = WORD.find_iter(query).map(|word| word.as_str());
    let words: Vec<&str> = words.filter(|word| !["as", "distinct"].contains(word)).collect();
    words
        .split(|word| *word == "select")
        .skip(1)
        .map(<[&str]>::to_vec)
        .collect()
}

/// Returns where the `id` comes from that the `words` after a `SELECT` return, if they join the people's table. Of several
/// such columns, a driver may keep any.
fn source_of_id(words: &[&str], rules: &Rules) -> Option<IdSource> {
    let (columns, rest) = words.split_at(words.iter().position(|word| *word == "from").unwrap_or_default());
    let clause = rest
        .iter()
        .take_while(|word| !["where", "group", "order"].contains(word));
    let clause: Vec<&str> = clause.copied().chain([""]).collect();
    let (mut own_names, mut other_names, mut table_count) = (HashSet::new(), HashSet::new(), 0);
    for words in clause.windows(3) {
        if let ["from" | "join" | ",", table, alias] = *words {
            let names = if rules.cover_people(last_part(table)) {
                &mut own_names
            } else {
                &mut other_names
            };
            names.extend([last_part(table), alias]);
            table_count += 1;
        }
    }
    let source_of = |column: &[&str]| match *without_modifiers(column) {
        [name] | [name, "id"] if let Some(table) = name.strip_suffix(".id").or(name.strip_suffix(".*")) => {
            match own_names.contains(last_part(table)) {
                true => Some(IdSource::People),
                false => other_names.contains(last_part(table)).then_some(IdSource::OtherTable),
            }
        }
        // A computed id can be anything, unlike `v.patient_id AS id`.
        [first, .., "id"] if !rules.cover_people(last_part(first)) => Some(IdSource::OtherTable),
        _ => None,
    };
    let sources = columns.split(|word| *word == ",").filter_map(source_of);
    sources.max().filter(|_| table_count > 1 && !own_names.is_empty())
}

/// Returns the words of a `column` without those of `DISTINCT ON (…)` or `TOP 10 PERCENT`.
fn without_modifiers<'a, 'w>(column: &'a [&'w str]) -> &'a [&'w str] {
    let is_modifier = |(index, word): &(usize, &&str)| {
        let is_limit = column[..*index].ends_with(&["top"]) && word.parse::<u64>().is_ok();
        is_limit || ["all", "on", "top", "percent", "with", "ties"].contains(word)
    };
    &column[column.iter().enumerate().take_while(is_modifier).count()..]
}

/// Returns the `patients` of `clinic.patients`.
fn last_part(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_join_is_known_to_select_the_id_of_the_people() {
        let rules = Rules::parse("[fields]\nid = 'person'").unwrap();
        for (column, expected) in [
            ("p.id", true),
            ("cast(p.id as text) as id", true),
            ("p.id::text id", true),
            ("cast(p.id as varchar(20)) as id", true),
            ("top 10 p.id as id", true),
            ("max(p.id) as id", false),
            ("v.id", false),
            ("p.id, v.*", false),
            ("p.id + 1 as id", false),
        ] {
            let sql = format!("select {column}, sum(v.amount) amount from patients p join visits v on true");
            let request = Value::parse(&json!({"sql": sql}).to_string()).unwrap();
            assert_eq!(selects_own_id(&request, &rules), expected);
        }
    }

    #[test]
    fn a_join_is_known_to_select_the_id_of_another_table() {
        let rules = Rules::parse("[fields]\nid = 'person'").unwrap();
        for (sql, expected) in [
            (
                "select v.id, p.last_name from visits v join patients p on p.id = v.patient_id",
                true,
            ),
            (
                "select p.last_name, v.* from patients as p join visits v using (ward)",
                true,
            ),
            (
                "select p.id, v.day from visits v join patients as p on p.id = v.patient_id",
                false,
            ),
            ("select v.id as id, p.last_name from visits v, patients p;", true),
            (
                "select v.id from visits v join patients p on true where v.day = (select max(day) from visits)",
                true,
            ),
            (
                "select p.id from patients p union all select v.id from visits v, patients p",
                true,
            ),
            (
                "-- rows from last week, in order\nselect v.id, 'Select' from visits v, patients p",
                true,
            ),
            (
                r#"select v.id from visits v join "order" o on true join patients p on true"#,
                true,
            ),
            (
                "select extract(year from v.day), rank() over (order by 1), v.id from visits v, patients p",
                true,
            ),
            (
                "with x as (select v.id, p.dob from visits v, patients p) select * from x",
                true,
            ),
            (
                "select v.id, p.dob from (select * from visits) v join patients p on true",
                true,
            ),
            (
                "select p.id from (select * from patients) p join patients q on true",
                false,
            ),
            (
                "select * from patients where id in (select v.id from visits v, patients p)",
                false,
            ),
            (
                r#"select p.ward as "patient's ward", v.id from visits v, patients p where kind = 'er'"#,
                true,
            ),
            (
                "# each patient's visits\nselect v.id from visits v, patients p where kind = 'er'",
                true,
            ),
            (
                r"select 'it\'s', v.id from visits v, patients p where kind = 'er'",
                true,
            ),
            (r"select 'C:\', v.id from visits v, patients p where kind = 'er'", true),
            ("select p.id as 'patient', v.id as 'id' from visits v, patients p", true),
            (
                "select v.ward is distinct from p.ward as moved, v.id from visits v, patients p",
                true,
            ),
            (
                "select id, (select dob from patients p where p.id = v.patient) dob from visits v",
                true,
            ),
            (
                "select id, (select count(*) from visits v where v.patient = p.id) from patients p",
                false,
            ),
            (
                "select v.id from `my-app.clinic.visits` v join `my-app.clinic.patients` p on true",
                true,
            ),
            (
                "select max(v.id) as id, p.dob from patients p join visits v on true",
                true,
            ),
            (
                "select v.patient_id as id, p.dob from patients p join visits v on true",
                false,
            ),
            ("select distinct(v.id), p.dob from visits v, patients p", true),
            ("select distinct on (p.id) v.id as id from visits v, patients p", true),
            ("select top 10 percent v.id as id from visits v, patients p", true),
            ("select 1 as id, p.dob from visits v, patients p", true),
            ("select p.* from patients p;", false),
            ("select * from patients where id in (select v.id from visits v)", false),
            ("select patients.id from patients join visits on true", false),
            ("select r.id, v.day from residents r join visits v on true", false),
        ] {
            let request = Value::parse(&json!({"sql": sql}).to_string()).unwrap();
            assert_eq!(selects_other_id(&request, &rules), expected, "{sql}");
        }
    }
}
