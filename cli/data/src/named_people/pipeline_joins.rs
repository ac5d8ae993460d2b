//! Finds the stages of a MongoDB pipeline that put other people's visits into a person's record, or the reverse.

use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::field_names::is_foreign_key;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{Rules, field_words, is_second_id};

use super::sql_joins::{has_relative, is_key, names_owner};
use super::sql_rows::has_things;
use super::statements::compile;

/// The last words in the names of the collections that can list drugs or codes, instead of what patients have had.
const CATALOGUES: &str = "diagnoses drugs medications procedures vaccines";
/// The words in the names of the fields by which such a catalogue is looked up.
const CODE_WORDS: &str = "code cpt icd icd10 loinc name ndc rxnorm";

/// Returns whether a table can list drugs, kinds of tests or codes, instead of what patients have had.
pub(super) fn may_be_catalogue(table: &str) -> bool {
    ends_with_any(table, CATALOGUES) || ends_with_any(table, "tests")
}

/// Returns whether the member `name` is a stage that joins people or visits through anything but keys.
pub(super) fn is_join_without_key(name: &str, stage: &Value, rules: &Rules) -> bool {
    let text = |member: &str| stage.member(member).and_then(Value::as_text);
    let Some(collection) = text("from").filter(|_| name == "$lookup" || name == "$graphLookup") else {
        return false;
    };
    let has_people = rules.cover_people(collection);
    if !has_people && !has_things(collection) {
        return false;
    }
    let mut pairs: Vec<(&str, &str)> = text("localField").zip(text("foreignField")).into_iter().collect();
    pairs.extend(text("startWith").zip(text("connectToField")));
    if let Some((variables, pipeline)) = stage.member("let").zip(stage.member("pipeline")) {
        collect_equalities("pipeline", pipeline, variables, &mut pairs);
    }
    let is_link = |(local, foreign): (&str, &str)| {
        let [local, foreign] = [local, foreign].map(column_of);
        let is_reference = |name: &str| is_foreign_key(name.trim_end_matches('s')) || has_things(name);
        let stem = local.trim_end_matches("_id");
        match has_people {
            // A relative's record has its own id, under a name that says so.
            true if has_relative(&local, rules) => {
                is_key(&foreign, rules) && text("as").is_some_and(|name| has_relative(name, rules))
            }
            true => {
                is_key(&foreign, rules) || rules.is_own_key(&local) || is_second_id(&foreign) || foreign == "nhs_number"
            }
            false if has_relative(&local, rules) || has_relative(&foreign, rules) => false,
            // An earlier stage may have converted the id, as in `idStr`.
            false if names_owner(&foreign, rules) => {
                is_key(&local, rules) || field_words(&local).first().is_some_and(|word| word == "id")
            }
            false
                if ends_with_any(collection, CATALOGUES)
                    && (rules.is_own_key(&foreign) || ends_with_any(&foreign, CODE_WORDS)) =>
            {
                true
            }
            false if rules.is_own_key(&foreign) => is_reference(&local),
            false => rules.is_own_key(&local) || has_things(stem) && is_reference(&foreign),
        }
    };
    !pairs.into_iter().any(is_link)
}

/// Does the same for the stages in a `script` for MongoDB's shell. A stage that cannot be read counts as such a join.
pub(super) fn has_shell_join_without_key(script: &str, rules: &Rules) -> bool {
    const STAGES_MAX: usize = 64;
    static STAGE: LazyLock<Regex> = LazyLock::new(|| compile(r#"(?-u)\$(?:lookup|graphLookup)["']?\s*:\s*\{"#));
    STAGE.find_iter(script).enumerate().any(|(position, start)| {
        position >= STAGES_MAX
            || parse_shell_object(&script[start.end() - 1..])
                .is_none_or(|stage| is_join_without_key("$lookup", &stage, rules))
    })
}

/// Parses the object of JavaScript with which `script` begins. Of any other expression, only the first word remains.
fn parse_shell_object(script: &str) -> Option<Value> {
    const BYTES_MAX: usize = 64 * 1024;
    // A part that is not closed takes the rest, so that no later one searches it again.
    static PART: LazyLock<Regex> = LazyLock::new(|| {
        compile(
            r#"(?sx) '(?:[^'\\]|\\.)*'? | "(?:[^"\\]|\\.)*"? | `[^`]*`? | //[^\n]* | /\*.*?(?:\*/|$)
                | /[^\s/](?:[^/\\\n]|\\.)*/? | [{}\[\](),:] | [^\s{}\[\](),:'"`/]+"#,
        )
    });
    // On a command line, the quotation marks have escapes.
    let script = script[..script.floor_char_boundary(BYTES_MAX)].replace("\\$", "$");
    let is_quoted = script.find('"').is_some_and(|quote| script[..quote].ends_with('\\'));
    let script = if is_quoted {
        script.replace("\\\"", "\"")
    } else {
        script
    };
    let (mut json, mut depth, mut call_depth) = (String::new(), 0_usize, 0_usize);
    for part in PART.find_iter(&script).map(|part| part.as_str()) {
        match part {
            "(" => call_depth += 1,
            ")" => call_depth = call_depth.checked_sub(1)?,
            _ if call_depth > 0 || part.starts_with("//") || part.starts_with("/*") => {}
            "{" | "[" | "," | ":" => {
                depth += usize::from(matches!(part, "{" | "["));
                json += part;
            }
            "}" | "]" => {
                json.truncate(json.trim_end_matches(',').len());
                json += part;
                depth = depth.checked_sub(1)?;
                if depth == 0 {
                    return Value::parse(&json).ok();
                }
            }
            // The script computes the name of the collection.
            text if depth == 1 && has_computed_collection(&json, text) => return None,
            _ if json.ends_with('"') => {}
            text => json += &Value::text(text.trim_matches(['\'', '"', '`'])).to_json(),
        }
    }
    None
}

/// Returns whether `part`, which follows `json`, makes the member `from` anything but one plain string.
fn has_computed_collection(json: &str, part: &str) -> bool {
    let is_string = part.starts_with(['\'', '"', '`']) && !part.contains("${");
    let last_member = json.rsplit([',', '{']).next().unwrap_or_default();
    last_member
        .strip_prefix("\"from\":")
        .is_some_and(|value| !value.is_empty() || !is_string)
}

fn ends_with_any(name: &str, words: &str) -> bool {
    field_words(name)
        .last()
        .is_some_and(|last| words.split(' ').any(|word| word == last))
}

/// Returns the `patient_id` of `$visit.patient_id`, and `mother_id` for `mother._id`.
fn column_of(path: &str) -> String {
    let mut names = path.rsplit('.').map(|name| name.trim_start_matches('$'));
    match (names.next().unwrap_or_default(), names.next()) {
        ("id" | "_id", Some(parent)) => format!("{parent}_id"),
        (name, _) => name.to_owned(),
    }
}

/// Returns the name of the field or the variable in an operand. A conversion such as `$toString` keeps its id.
fn name_in(operand: &Value) -> Option<&str> {
    match operand {
        Value::Object(members)
            if let [(name, inner)] = &**members
                && name.starts_with("$to") =>
        {
            name_in(inner)
        }
        operand => operand.as_text(),
    }
}

/// Adds the local and the foreign field of each condition such as `"$eq": ["$patient_id", "$$id"]` that all documents meet.
fn collect_equalities<'v>(name: &str, value: &'v Value, variables: &'v Value, pairs: &mut Vec<(&'v str, &'v str)>) {
    match (name, value) {
        ("$eq" | "$in", Value::Array(operands)) if let [left, right] = &**operands => {
            let pair = |variable: &'v Value, field: &'v Value| {
                let local = variables.member(name_in(variable)?.strip_prefix("$$")?)?;
                name_in(local).zip(name_in(field))
            };
            pairs.extend(pair(left, right).or(pair(right, left)));
        }
        ("pipeline" | "$and", Value::Array(items)) => {
            items
                .iter()
                .for_each(|item| collect_equalities(name, item, variables, pairs));
        }
        ("pipeline" | "$and" | "$match" | "$expr", Value::Object(members)) => {
            members
                .iter()
                .for_each(|(name, value)| collect_equalities(name, value, variables, pairs));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::named_people::RowIds;

    #[test]
    fn a_stage_in_the_notation_of_the_shell_is_read_as_a_whole() {
        let rules = Rules::parse("[fields]\nid = 'person'\npatient_id = 'person'").unwrap();
        for stage in [
            "from: `visits`, pipeline: [{$lookup: {from: 'doctors', as: 'd'}}], localField: 'KEY', foreignField: 'COLUMN',",
            "pipeline: [{$addFields: {from: 'x', day: new Date('2026-03-01')}}], from: 'visits', // all\n\
             localField: 'KEY', foreignField: \"COLUMN\"",
            r"from: 'visits', /* a */ localField: 'KEY', foreignField: 'COLUMN', pipeline: [{$match: {a: /^[A-C]\d{2}/i}}]",
            "pipeline: [{$match: {a: new Date(Date.now() - 1), b: 24 * 60 / 2}}], from: 'visits', localField: 'KEY', foreignField: 'COLUMN'",
            r#"from: \"visits\", localField: \"KEY\", foreignField: \"COLUMN\""#,
            "from: 'visits', let: {k: '$KEY'}, pipeline: [{$match: {$expr: {$eq: ['$COLUMN', '$$k']}}}, {$limit: 5}]",
        ] {
            for (key, column, expected) in [("_id", "patient_id", false), ("ward", "ward", true)] {
                let stage = stage.replace("KEY", key).replace("COLUMN", column);
                let script = format!("db.patients.aggregate([{{$lookup: {{{stage}}}}}])");
                assert_eq!(has_shell_join_without_key(&script, &rules), expected, "{script}");
            }
        }
    }

    #[test]
    fn a_collection_that_the_script_computes_may_have_anybodys_visits() {
        let rules = Rules::parse("[fields]\nid = 'person'").unwrap();
        for (from, expected) in [
            ("name", true),
            ("`${name}`", true),
            ("'vis' + name", true),
            ("'wards'", false),
        ] {
            let script = format!("{{$lookup: {{from: {from}, localField: 'ward', foreignField: 'ward'}}}}");
            assert_eq!(has_shell_join_without_key(&script, &rules), expected, "{from}");
        }
    }

    #[test]
    fn a_lookup_of_visits_or_people_needs_a_key() {
        let rules = Rules::parse("[fields]\nid = 'person'\npatient_id = 'person'").unwrap();
        for (from, local, foreign, is_mixed) in [
            ("visits", "_id", "patient_id", false),
            ("visits", "visit_ids", "_id", false),
            ("labs", "visits._id", "visit_id", false),
            ("labs", "visit_id", "visit_id", false),
            ("patients", "patient_id", "_id", false),
            ("wards", "ward", "name", false),
            ("patients", "_id", "doctor_id", false),
            ("medications", "drug", "code", false),
            ("visits", "idStr", "patient_id", false),
            ("visits", "mother._id", "patient_id", true),
            ("visits", "ward._id", "ward_id", true),
            ("medications", "rxnorm", "_id", false),
            ("patients", "nhs_number", "nhs_number", false),
            ("vaccines", "code", "code", false),
            ("allergies", "allergy", "name", true),
            ("diagnoses", "ward", "ward", true),
            ("patients", "room_number", "room_number", true),
            ("visits", "code", "code", true),
            ("visits", "ward", "ward", true),
            ("visits", "doctor_id", "doctor_id", true),
            ("visits", "mother_id", "patient_id", true),
            ("patients", "ward", "ward", true),
            ("patients", "mother_id", "_id", true),
        ] {
            let script = format!(
                "db.patients.aggregate([{{$lookup: {{from: '{from}', localField: '{local}', foreignField: '{foreign}', as: 'x'}}}}])"
            );
            assert_eq!(
                RowIds::of_request(&Value::text(&*script), &rules),
                is_mixed.then_some(RowIds::Mixed),
                "{script}"
            );
            let condition = json!({"$and": [{"$eq": [format!("${foreign}"), {"$toString": "$$key"}]}]});
            for stage in [
                json!({"from": from, "localField": local, "foreignField": foreign, "as": from}),
                json!({"from": from, "let": {"key": format!("${local}")}, "pipeline": [{"$match": {"$expr": condition}}]}),
            ] {
                let pipeline = json!([{"$lookup": stage}]);
                for request in [json!({"pipeline": pipeline}), json!({"pipeline": pipeline.to_string()})] {
                    let ids = RowIds::of_request(&Value::parse(&request.to_string()).unwrap(), &rules);
                    assert_eq!(ids, is_mixed.then_some(RowIds::Mixed), "{request}");
                }
            }
        }
    }
}
