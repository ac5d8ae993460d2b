//! Decides whose ids the rows of an SQL statement have, so that a visit is not taken for the person with the same id.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::field_names::{has_only_staff, is_word_for_patient, is_word_for_person};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{Evidence, Rules, field_words};

use super::evidence_for_owner;
use super::pipeline_joins::{has_shell_join_without_key, is_join_without_key};
use super::sql_columns::{ALL_COLUMNS, Column, Source, Trace, trace};
use super::sql_groups::mixes_notes;
use super::sql_joins::{joins_through_other_person, joins_without_key};
use super::statements::{compile, may_have_statement, only_table};

/// What the ids in the rows of a statement identify.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RowIds {
    People,
    /// The people, beside names from the table of their doctors, their relatives or their drugs.
    PeopleBesideOtherNames,
    /// The rows of another table.
    Table(String),
    /// The ids are computed, come from several tables, or stand beside the personal values of another table.
    Unclear,
    /// The same, beside names from another table than the people's.
    UnclearBesideOtherNames,
    /// A row has the columns of two people.
    Mixed,
}

impl RowIds {
    /// Returns what the statements among the members of a `request` return, if it has any that return rows.
    pub(crate) fn of_request(request: &Value, rules: &Rules) -> Option<Self> {
        Self::of_member("sql", request, rules)
    }

    fn of_member(name: &str, value: &Value, rules: &Rules) -> Option<Self> {
        match value {
            _ if is_join_without_key(name, value, rules) => Some(Self::Mixed),
            Value::Array(items) => Self::merge(items.iter().filter_map(|item| Self::of_member(name, item, rules))),
            Value::Object(members) => Self::merge(
                members
                    .iter()
                    .filter_map(|(name, value)| Self::of_member(name, value, rules)),
            ),
            value => Self::of_parameter(name, value.as_text()?, rules),
        }
    }

    /// Does the same for the parameters of a query or a form.
    pub(crate) fn of_form(form: &str, rules: &Rules) -> Option<Self> {
        let parameters = form_urlencoded::parse(form.as_bytes());
        Self::merge(parameters.filter_map(|(name, text)| Self::of_parameter(&name, &text, rules)))
    }

    fn of_parameter(name: &str, sql: &str, rules: &Rules) -> Option<Self> {
        static READS_ROWS: LazyLock<Regex> = LazyLock::new(|| {
            compile(
                r"(?is-u)\bselect\b(?u:.*)\bfrom\b|^\s*from\s(?u:.*)\b(?:select|join)\b|\b(?:update|into|delete)\b(?u:.*)\b(?:returning|output)\b",
            )
        });
        static JOINS: LazyLock<Regex> = LazyLock::new(|| compile(r"(?is-u)\bfrom\b(?u:.*)(?:\bjoin\b|\bunion\b|=)"));
        // A sentence can be like "Select one from the list".
        static CODE: LazyLock<Regex> = LazyLock::new(|| compile(r"(?is-u)^\s*(?:select|with)\s(?u:.*)(?:[=*]|\w\.\w)"));
        // Some tools take MongoDB's pipeline as a string.
        if (sql.contains("\"$lookup\"") || sql.contains("\"$graphLookup\""))
            && let Ok(pipeline @ (Value::Array(_) | Value::Object(_))) = Value::parse(sql)
        {
            return Self::of_member(name, &pipeline, rules);
        }
        // With this parameter of pREST, a row has the `id` of either table.
        if name == "_join" {
            return Some(Self::Unclear);
        }
        if has_shell_join_without_key(sql, rules) {
            return Some(Self::Mixed);
        }
        let is_named = may_have_statement(name);
        if !(is_named || CODE.is_match(sql)) || !READS_ROWS.is_match(sql) {
            return None;
        }
        let has_column = |table: &str, column: &str| rules.cover_people(table) && rules.is_own_key(column);
        match trace(sql, &has_column) {
            Some(trace) if joins_people_twice(sql, rules) || mixes_notes(sql, &trace.columns, rules) => {
                Some(Self::Mixed)
            }
            Some(trace) if mix_things(&trace.columns, rules) || joins_without_key(&trace, rules) => Some(Self::Mixed),
            Some(trace) if tables_of(&trace.columns).len() > 1 && joins_through_other_person(sql, rules) => {
                Some(Self::Mixed)
            }
            Some(Trace { columns, .. }) => match Self::of_columns(&columns, rules)? {
                Self::Unclear if columns.iter().any(|column| has_other_name(column, rules)) => {
                    Some(Self::UnclearBesideOtherNames)
                }
                ids => Some(ids),
            },
            None if !is_named => None,
            // This is GraphQL, or a search in plain words.
            None if sql.trim_end().ends_with('}')
                || !name.to_ascii_lowercase().contains("sql") && only_table(sql).is_none() && !JOINS.is_match(sql) =>
            {
                None
            }
            // Other query languages, such as Salesforce's, only resemble SQL.
            None => Some(only_table(sql).map_or(Self::Unclear, |table| Self::of_table(table, rules))),
        }
    }

    fn of_columns(columns: &[Column], rules: &Rules) -> Option<Self> {
        if mix_people(columns, rules) {
            return Some(Self::Mixed);
        }
        let is_key = |column: &&Column| column.name == ALL_COLUMNS || rules.is_own_key(&column.name);
        let keys = columns.iter().filter(is_key).flat_map(|column| &column.sources);
        let Some(ids) = Self::merge(keys.map(|source| Self::of_key(source, rules))) else {
            // A column can have whole rows in JSON.
            let sources = columns.iter().flat_map(|column| &column.sources);
            return Self::merge(sources.map(|source| Self::of_table(&source.table, rules)));
        };
        let Self::Table(table) = &ids else {
            let has_other_names = ids == Self::People && columns.iter().any(|column| has_other_name(column, rules));
            return Some(if has_other_names {
                Self::PeopleBesideOtherNames
            } else {
                ids
            });
        };
        let describes_others = |column: &Column| {
            let mut others = column.sources.iter().filter(|source| source.table != *table);
            others.any(|source| {
                rules.cover_people(&source.table) || !is_key(&column) && rules.have_identity_in(&column.name)
            })
        };
        Some(if columns.iter().any(describes_others) {
            Self::Unclear
        } else {
            ids
        })
    }

    fn of_key(source: &Source, rules: &Rules) -> Self {
        match source.column.as_deref() {
            Some(name) if name == ALL_COLUMNS || rules.is_own_key(name) => Self::of_table(&source.table, rules),
            // As in `v.patient_id AS id`.
            Some(name) if rules.cover_people(name) || rules.name_person(name) => Self::People,
            _ if has_things(&source.table) => Self::Table(source.table.clone()),
            _ => Self::Unclear,
        }
    }

    fn of_table(table: &str, rules: &Rules) -> Self {
        match rules.cover_people(table) {
            true => Self::People,
            false => Self::Table(table.to_owned()),
        }
    }

    /// Returns whether the names in the rows may be those of doctors, contacts or things.
    pub(crate) fn have_other_names(&self) -> bool {
        let has_other_people = |table: &str| {
            has_only_staff(table)
                || field_words(table)
                    .last()
                    .is_some_and(|word| is_word_for_person(word) && !is_word_for_patient(word))
        };
        matches!(self, Self::PeopleBesideOtherNames | Self::UnclearBesideOtherNames)
            || matches!(self, Self::Table(table) if has_other_people(table))
    }

    /// Returns what all `parts` have in common. The ids of visits and of results are alike in being no people's.
    pub(crate) fn merge(parts: impl Iterator<Item = Self>) -> Option<Self> {
        let mut parts: BTreeSet<Self> = parts.collect();
        let are_alike = parts.len() <= 1
            || parts
                .iter()
                .all(|part| matches!(part, Self::Table(table) if has_things(table)));
        if are_alike {
            parts.pop_first()
        } else if parts.contains(&Self::Mixed) {
            Some(Self::Mixed)
        } else if parts.iter().any(Self::have_other_names) {
            Some(Self::UnclearBesideOtherNames)
        } else {
            Some(Self::Unclear)
        }
    }
}

/// Returns whether `column` would pass for a person's name, although it is from another table than the people's.
fn has_other_name(column: &Column, rules: &Rules) -> bool {
    let is_other = |source: &Source| !rules.cover_people(&source.table) && !is_word_for_patient(&source.table);
    let is_name =
        column.name == "name" || rules.have_personal_name_in(&column.name) && !is_word_for_patient(&column.name);
    is_name
        && column.sources.iter().any(is_other)
        && !column.sources.iter().any(|source| rules.cover_people(&source.table))
}

/// Returns whether `sql` joins the people twice, so that its columns may be those of a relative.
fn joins_people_twice(sql: &str, rules: &Rules) -> bool {
    static JOIN: LazyLock<Regex> = LazyLock::new(|| compile(r#"(?i-u)\bjoin\s+(?:\w+\.)?["`\[]?(\w+)|\bselect\b"#));
    let mut count = 0;
    JOIN.captures_iter(sql).any(|parts| {
        count = parts
            .get(1)
            .map_or(0, |table| count + usize::from(rules.cover_people(table.as_str())));
        count > 1
    })
}

fn tables_of(columns: &[Column]) -> BTreeSet<&str> {
    let sources = columns.iter().flat_map(|column| &column.sources);
    sources.map(|source| &*source.table).collect()
}

/// Returns whether a row has the `columns` of two people, because their table is joined with itself.
fn mix_people(columns: &[Column], rules: &Rules) -> bool {
    let mentions_in = |column: &Column| -> BTreeSet<u64> {
        let sources = column.sources.iter().filter(|source| rules.cover_people(&source.table));
        sources.map(|source| source.mention).collect()
    };
    let mut mentions = columns.iter().map(mentions_in).filter(|mentions| !mentions.is_empty());
    mentions
        .next()
        .is_some_and(|first| mentions.any(|other| other != first))
}

/// Returns whether a column such as `patient_id` has a visit's own id, or stands beside the columns of another visit.
fn mix_things(columns: &[Column], rules: &Rules) -> bool {
    let names_person = |column: &&Column| rules.name_person(&column.name) && !rules.is_own_key(&column.name);
    let is_from_thing = |source: &&Source| source.column.is_some() && has_things(&source.table);
    let owners: BTreeSet<&Source> = columns
        .iter()
        .filter(names_person)
        .flat_map(|column| &column.sources)
        .filter(is_from_thing)
        .collect();
    let is_of_other_row = |source: &Source| {
        let mut namesakes = owners.iter().filter(|owner| owner.table == source.table).peekable();
        namesakes.peek().is_some() && namesakes.all(|owner| owner.mention != source.mention)
    };
    owners
        .iter()
        .any(|owner| owner.column.as_deref().is_some_and(|name| rules.is_own_key(name)))
        || columns
            .iter()
            .flat_map(|column| &column.sources)
            .filter(is_from_thing)
            .any(is_of_other_row)
        // A subquery can compute a note from any row.
        || columns.iter().filter(|column| rules.have_note_in(&column.name)).flat_map(|column| &column.sources).any(is_of_other_row)
}

/// Returns whether a table of this name has visits or the like.
pub(crate) fn has_things(table: &str) -> bool {
    evidence_for_owner(table, false) == Some(Evidence::Things)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn row_ids(sql: &str) -> Option<RowIds> {
        let rules = Rules::parse("[fields]\nid = 'person'\ndob = 'birthday'").unwrap();
        RowIds::of_request(&Value::parse(&json!({"sql": sql}).to_string()).unwrap(), &rules)
    }

    #[test]
    fn the_ids_of_visits_are_traced_through_any_statement() {
        for sql in [
            "SELECT id FROM visits WHERE EXTRACT(YEAR FROM day) = 2026",
            "WITH patients AS (SELECT * FROM visits) SELECT * FROM patients",
            "select id, (select name from wards where wards.id = visits.ward_id) from visits",
            "select id from visits where patient_id in (select id from patients) and day > %s",
            "select v.id, w.floor from visits v join wards w on w.id = v.ward_id",
            "select v.id, v.day from visits v join patients p on p.id = v.patient_id",
            "set search_path = clinic; select [id] from visits;",
            "select id from visits union all select id from visits_archive",
            "update visits set seen = 1 returning id, day",
            "select v.id from visits v join (values (8)) w(x) on true where day > %(day)s",
            "select json_agg(v) from visits v join patients p on true",
        ] {
            assert_eq!(row_ids(sql), Some(RowIds::Table("visits".into())), "{sql}");
        }
        assert_eq!(row_ids("insert into visits (day) select day from patients"), None);
        assert_eq!(row_ids("{ visits { id } }"), None);
        for name in ["sql_query", "sqlStatements", "command"] {
            let ids = RowIds::of_parameter(name, "select v.id from visits v", &Rules::default());
            assert_eq!(ids, Some(RowIds::Table("visits".into())), "{name}");
        }
        assert_eq!(
            RowIds::of_parameter("note", "select one from patients", &Rules::default()),
            None
        );
        let request = Value::parse(r#"{"batch": {"Statements": ["select id from visits"]}}"#).unwrap();
        assert_eq!(
            RowIds::of_request(&request, &Rules::default()),
            Some(RowIds::Table("visits".into()))
        );
    }

    #[test]
    fn ids_that_cannot_be_traced_to_one_table_are_unclear() {
        let doubled = (1..30).map(|level| format!(", t{level} as (select *, * from t{})", level - 1));
        for sql in [
            "select * from patients join wards on wards.id = ward_id".to_owned(),
            "select id from visits; select id from patients".to_owned(),
            "select id from patients union select id from visits".to_owned(),
            "select v.id, r.dob from visits v join residents r on true".to_owned(),
            "create view t as select v.id, p.dob from visits v, patients p; select * from t".to_owned(),
            "select v.id, l.* from visits v, patients p, lateral (select p.dob) l where v.patient_id = p.id".to_owned(),
            "select v.id, l.* from visits v, patients p cross apply (select p.*) l where v.patient_id = p.id"
                .to_owned(),
            format!(
                "with t as (select * from {}a) select a from {}t",
                "b,".repeat(200),
                "t,".repeat(200)
            ),
            "select doctor_id as id, dob from patients".to_owned(),
            "from visits v join patients p on p.id = v.patient_id select v.id, p.dob".to_owned(),
            "select v.id from visits v !! patients p join wards".to_owned(),
            format!(
                "with t0 as (select * from visits) {} select * from t29",
                doubled.collect::<String>()
            ),
            format!("select {}p.id as id from patients p join visits v", "1+".repeat(1_950)),
            format!(
                "select {}p.id as id from patients p join visits v",
                "1+".repeat(100_000)
            ),
            format!("select {}p.id as id from patients p join visits v", "(".repeat(1_000)),
        ] {
            assert_eq!(row_ids(&sql), Some(RowIds::Unclear), "{sql:.100}");
        }
    }

    #[test]
    fn a_join_of_the_people_with_themselves_mixes_them() {
        for sql in [
            "select a.id as patient_id, b.dob from patients a join patients b on b.id = a.mother_id",
            "select p.id, (select w.label from patients m join wards w on w.id = m.ward where m.id = p.mother_id) from patients p",
            "select v.patient_id, m.dob from visits v join patients a on true join patients m on true",
            "with p as (select * from patients) select a.id, coalesce(b.status, a.status) from p a, p b",
        ] {
            assert_eq!(row_ids(sql), Some(RowIds::Mixed), "{sql}");
        }
    }

    #[test]
    fn a_visit_does_not_get_the_patient_of_another() {
        let rules = Rules::parse("[fields]\nid = 'person'\npatient_id = 'person'").unwrap();
        let is_mixed = |sql| RowIds::of_parameter("sql", sql, &rules) == Some(RowIds::Mixed);
        assert!(is_mixed(
            "select a.patient_id, b.code from visits a join visits b on a.ward = b.ward"
        ));
        assert!(is_mixed("select id as patient_id, code from visits"));
        for (statement, expected) in [
            (
                "select b.child_id as patient_id, v.code from births b join visits v on v.patient_id = b.mother_id",
                true,
            ),
            (
                "select p.id, v.code from patients p join visits v on v.patient_id = p.mother_id",
                true,
            ),
            (
                "select p.id, v.code from visits v, patients p where p.twin = v.patient_id",
                true,
            ),
            (
                "select p.id, v.code from patients p join visits v on v.mother_id = p.id",
                true,
            ),
            (
                "select v.patient_id, v.code from patients p join visits v on v.patient_id = p.mother_id",
                false,
            ),
            (
                "select p.id, v.code from patients p join visits v on v.patient_id = p.id",
                false,
            ),
            (
                "select p.id, g.phone from patients p join guardians g on g.id = p.guardian_id",
                false,
            ),
        ] {
            assert_eq!(is_mixed(statement), expected, "{statement}");
        }
        assert!(!is_mixed(
            "select a.patient_id, a.code, count(b.id) from visits a join visits b on true"
        ));
        assert!(!is_mixed(
            "select patient_id, code from visits union select patient_id, code from visits"
        ));
    }

    #[test]
    fn a_row_does_not_get_the_note_of_another() {
        let rules = Rules::parse("[fields]\npatient_id = 'person'\nnote = 'text'").unwrap();
        for (column, ending, expected) in [
            ("lag(note) over (order by day)", "", true),
            ("group_concat(note)", "", true),
            ("json_group_array(trim(\"note\"))", "group by ward", true),
            (
                "lag(note) over (order by day), count(*) over (partition by patient_id)",
                "",
                true,
            ),
            ("lag(note) over (order by day)", "group by id", true),
            ("count(*) as patient_id, code", "group by code", true),
            ("cast(count(*) as integer) as patient_id, code", "group by code", true),
            ("max(length(note))", "", false),
            ("max(note)", "where patient_id = 1 or ward = 2", true),
            ("max(note)", "where patient_id = 1 and ward = 2", false),
            ("max(note)", "group by substr(day, 1, 4), \"patient_id\"", false),
            ("lag(note) over w", "window w as (partition by patient_id)", false),
            ("(select w.note from visits w limit 1)", "", true),
            ("lag(note) over (partition by patient_id order by day)", "", false),
            ("group_concat(v.note)", "group by v.patient_id", false),
            ("substr(note, 1, 50)", "", false),
        ] {
            let sql = format!("select patient_id, {column} as note from visits v {ending}");
            assert_eq!(
                RowIds::of_parameter("sql", &sql, &rules) == Some(RowIds::Mixed),
                expected,
                "{sql}"
            );
        }
    }

    #[test]
    fn a_joined_doctors_name_is_not_the_patients() {
        let ids = |column: &str| row_ids(&format!("select p.id, {column} from patients p join doctors d on true"));
        assert!(
            row_ids("select id, name from emergency_contacts")
                .unwrap()
                .have_other_names()
        );
        let join = "select v.patient_id, p.dob, d.name from visits v join patients p on p.id = v.patient_id join doctors d on true";
        assert_eq!(row_ids(join), Some(RowIds::UnclearBesideOtherNames));
        assert_eq!(ids("d.name"), Some(RowIds::PeopleBesideOtherNames));
        assert_eq!(ids("p.name, d.name as doctor_name"), Some(RowIds::People));
    }

    #[test]
    fn a_search_parameter_can_have_plain_words_or_a_join_that_cannot_be_parsed() {
        let in_query = |text: &str| RowIds::of_parameter("search_query", text, &Rules::default());
        assert_eq!(in_query("how to select a plan from those from last year"), None);
        assert_eq!(
            in_query("select v.id from visits v !! join patients p"),
            Some(RowIds::Unclear)
        );
    }

    #[test]
    fn a_join_is_known_to_select_the_id_of_the_people() {
        for (column, expected) in [
            ("p.id", true),
            ("cast(p.id as text) as id", true),
            ("p.id::text id", true),
            ("cast(p.id as varchar(20)) as id", true),
            ("top 10 p.id as id", true),
            ("max(p.id) as id", false),
            ("distinct on (v.day) p.id", true),
            ("v.id", false),
            ("p.id, v.*", false),
            ("p.id + 1 as id", false),
        ] {
            let sql =
                format!("select {column}, sum(v.amount) amount from patients p join visits v on v.patient_id = p.id");
            assert_eq!(row_ids(&sql) == Some(RowIds::People), expected, "{sql}");
        }
    }

    #[test]
    fn a_join_is_known_to_select_the_id_of_another_table() {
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
                "select v.patient_id as id, p.dob from patients p join visits v on v.patient_id = p.id",
                false,
            ),
            ("select distinct(v.id), p.dob from visits v, patients p", true),
            ("select distinct on (p.id) v.id as id from visits v, patients p", true),
            ("select top 10 percent v.id as id from visits v, patients p", true),
            ("select 1 as id, p.dob from visits v, patients p", true),
            ("analyze patients; select p.* from patients p;", false),
            (
                "select l.* from visits v, lateral (select id from patients p where p.id = v.patient_id) l",
                false,
            ),
            ("insert into patients as p (dob) values (null) returning p.*", false),
            ("select * from patients where id in (select v.id from visits v)", false),
            ("select patients.id from patients join visits on true", false),
            ("select id, tag from patients, unnest(tags) tag", false),
        ] {
            assert_eq!(row_ids(sql) != Some(RowIds::People), expected, "{sql}");
        }
    }
}
