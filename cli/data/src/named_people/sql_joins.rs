//! Finds the joins that give a person the visits of somebody else, as `ON v.patient_id = p.mother_id` does.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::ops::ControlFlow;

use sqlparser::ast::{BinaryOperator, Expr, TableFactor, Visit as _, Visitor};
use symbolon_tokenizer::field_names::{is_foreign_key, is_shared_by_people, is_word_for_relative, is_word_for_staff};
use symbolon_tokenizer::{Rules, field_words};

use super::pipeline_joins::may_be_catalogue;
use super::sql_columns::{ALL_COLUMNS, Column, Source, Trace, Usage, column_name};
use super::sql_equalities::Equality;
use super::sql_keys::{is_named_after, refers_to_staff_or_place, stem_of_key};
use super::sql_parser::{last_part, with_statements};
use super::sql_rows::has_things;

/// The number of columns that count as equal to each other because they equal the same constant.
const COLUMNS_PER_CONSTANT_MAX: usize = 16;
/// The words of which the name of a person's own key consists.
const KEY_WORDS: &str = "chart code external guid id key legacy no nr num number oid patient pid pk record rowid uuid";

/// A column in a condition, in lower case.
struct Operand {
    /// The name or the alias of its table. It is empty if the statement does not say.
    relation: String,
    column: String,
}

impl Operand {
    fn of(expr: &Expr) -> Option<Self> {
        let (column, relations) = column_name(expr)?.split_last()?;
        Some(Self {
            relation: relations
                .last()
                .map(|name| name.value.to_lowercase())
                .unwrap_or_default(),
            column: column.value.to_lowercase(),
        })
    }
}

/// The equalities between columns anywhere in a statement, even those that hold for only some rows.
#[derive(Default)]
struct Comparisons {
    tables_by_alias: HashMap<String, String>,
    pairs: Vec<[Operand; 2]>,
}

impl Comparisons {
    fn table_of<'a>(&'a self, operand: &'a Operand) -> &'a str {
        self.tables_by_alias.get(&operand.relation).unwrap_or(&operand.relation)
    }
}

impl Visitor for Comparisons {
    type Break = Infallible;

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Self::Break> {
        if let TableFactor::Table {
            name,
            alias: Some(alias),
            ..
        } = factor
        {
            self.tables_by_alias
                .insert(alias.name.value.to_lowercase(), last_part(name).to_lowercase());
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        if let Expr::BinaryOp {
            left,
            op: BinaryOperator::Eq,
            right,
        }
        | Expr::IsNotDistinctFrom(left, right) = expr
            && let Some(pair) = Operand::of(left).zip(Operand::of(right))
        {
            self.pairs.push(pair.into());
        }
        ControlFlow::Continue(())
    }
}

/// Returns whether `sql` joins two tables through the id of a relative or the like.
pub(super) fn joins_through_other_person(sql: &str, rules: &Rules) -> bool {
    let Some(comparisons) = with_statements(sql, |statements| {
        let mut comparisons = Comparisons::default();
        let ControlFlow::Continue(()) = statements.visit(&mut comparisons);
        Some(comparisons)
    }) else {
        return false;
    };
    let is_crossed = |person: &Operand, other: &Operand| {
        let table = comparisons.table_of(other);
        let has_owner = names_owner(&other.column, rules) && !rules.cover_people(table);
        match (
            rules.cover_people(comparisons.table_of(person)),
            is_key(&person.column, rules),
        ) {
            (true, true) => has_things(table) && has_relative(&other.column, rules),
            (true, false) => has_owner && person.column != other.column,
            // A table such as `births` links two people.
            (false, _) => has_owner && has_relative(&person.column, rules),
        }
    };
    let mut pairs = comparisons
        .pairs
        .iter()
        .filter(|pair| pair.iter().all(|operand| !operand.relation.is_empty()));
    pairs.any(|[left, right]| is_crossed(left, right) || is_crossed(right, left))
}

/// Returns whether a result has the columns of people, or the `patient_id` of a visit, beside those of visits or the like to
/// which no keys lead from them.
pub(super) fn joins_without_key(trace: &Trace, rules: &Rules) -> bool {
    let sources = trace.columns.iter().flat_map(|column| &column.sources);
    let returned_tables: BTreeSet<&str> = sources.map(|source| &*source.table).collect();
    let (people, others): (BTreeSet<&str>, BTreeSet<&str>) =
        returned_tables.into_iter().partition(|table| rules.cover_people(table));
    let mut things: BTreeSet<&str> = others.into_iter().filter(|table| has_things(table)).collect();
    let person_columns = trace
        .columns
        .iter()
        .filter(|column| people.is_empty() && rules.name_person(&column.name) && !rules.is_own_key(&column.name));
    let owners: BTreeSet<&Source> = person_columns.flat_map(|column| &column.sources).collect();
    if people.is_empty() {
        things
            .retain(|table| owners.iter().all(|owner| owner.table != *table) && !is_catalogue_in(trace, table, rules));
    }
    if things.is_empty() {
        return false;
    }
    // Whatever such a statement computes may be a relative's.
    let mentions_relative = trace
        .column_names
        .iter()
        .any(|name| is_foreign_key(name) && has_relative(name, rules));
    let links = links_among(trace.equalities.iter(), !mentions_relative, rules);
    let is_join = |equality: &&Equality| !matches!(equality, Equality::Membership(_));
    let join_links = links_among(trace.equalities.iter().filter(is_join), !mentions_relative, rules);
    let selections = selections_by_person(&trace.equalities, rules);
    let mut mentions_by_table: HashMap<String, BTreeSet<u64>> = HashMap::new();
    let joined_sources = trace.equalities.iter().flat_map(|equality| match equality {
        Equality::Columns(pair) => &pair[..],
        _ => &[],
    });
    for source in joined_sources {
        mentions_by_table
            .entry(source.table.to_lowercase())
            .or_default()
            .insert(source.mention);
    }
    trace.joins.iter().any(|sources| {
        let sources_of = |tables: &BTreeSet<&str>| -> Vec<&Source> {
            sources
                .iter()
                .filter(|source| tables.contains(&*source.table))
                .collect()
        };
        let owners = sources
            .iter()
            .filter(|source| owners.iter().any(|owner| owner.mention == source.mention));
        let own_mentions: BTreeSet<u64> = sources_of(&people)
            .into_iter()
            .chain(owners)
            .map(|source| source.mention)
            .collect();
        if own_mentions.is_empty() {
            return false;
        }
        let linked = reachable(&own_mentions, &links);
        // The subquery that selects a cohort says nothing about another mention of its table.
        let joined = reachable(&own_mentions, &join_links);
        let has_key = |source: &Source| {
            let is_own = |other: &Option<u64>| other.is_none_or(|other| own_mentions.contains(&other));
            let is_personal = || {
                mentions_relative
                    || selections
                        .get(&source.mention)
                        .is_some_and(|others| others.iter().any(is_own))
            };
            let is_table_linked = || {
                let mentions = mentions_by_table.get(&source.table.to_lowercase());
                mentions.is_some_and(|mentions| !mentions.is_disjoint(&joined))
            };
            match source.usage {
                _ if linked.contains(&source.mention) => true,
                Usage::Values => false,
                Usage::Context => !is_personal() && is_table_linked(),
                Usage::Totals => !is_personal(),
            }
        };
        !sources_of(&things).into_iter().all(has_key)
    })
}

/// Returns whether the traced statement only looks up drugs or the like in `table`. Notes and dates show that it has what
/// patients have had instead.
fn is_catalogue_in(trace: &Trace, table: &str, rules: &Rules) -> bool {
    let is_looked_up = |source: &Source| {
        let is_code = |column: &str| !rules.have_date_in(column) && !refers_to_staff_or_place(column);
        source.table == table && source.column.as_deref().is_some_and(is_code)
    };
    let is_personal = |column: &Column| {
        (rules.have_note_in(&column.name) || rules.have_date_in(&column.name))
            && column.sources.iter().any(|source| source.table == table)
    };
    let mut equalities = trace.equalities.iter();
    may_be_catalogue(table)
        && equalities.any(|equality| matches!(equality, Equality::Columns(pair) if pair.iter().any(is_looked_up)))
        && !trace.columns.iter().any(is_personal)
}

/// Returns the mentions to which `links` lead from those of the `people`.
fn reachable(people: &BTreeSet<u64>, links: &BTreeMap<u64, BTreeSet<u64>>) -> BTreeSet<u64> {
    // A function such as `unnest` can list the ids of a person's visits. Its rows have the number 0.
    let mut pending: Vec<u64> = people.iter().copied().chain([0]).collect();
    let mut mentions = BTreeSet::new();
    while let Some(mention) = pending.pop() {
        if mentions.insert(mention) {
            pending.extend(links.get(&mention).into_iter().flatten());
        }
    }
    mentions
}

/// Returns the mentions whose rows are selected by person, so that their totals may be one person's. Each has the mentions
/// that select them, and `None` for a constant.
fn selections_by_person(equalities: &[Equality], rules: &Rules) -> BTreeMap<u64, BTreeSet<Option<u64>>> {
    let names_person = |source: &Source| {
        let column = source.column.as_deref();
        column.is_some_and(|column| names_owner(column, rules) || has_relative(column, rules))
    };
    let mut selections: BTreeMap<u64, BTreeSet<Option<u64>>> = BTreeMap::new();
    let mut add = |source: &Source, other| selections.entry(source.mention).or_default().insert(other);
    for equality in equalities {
        match equality {
            Equality::Columns([left, right]) | Equality::Membership([left, right])
                if names_person(left) || names_person(right) =>
            {
                add(left, Some(right.mention));
                add(right, Some(left.mention));
            }
            Equality::Constant(source, _) if names_person(source) => drop(add(source, None)),
            _ => {}
        }
    }
    selections
}

/// Returns for each mention of a table those whose rows belong to the same person as its own.
fn links_among<'e>(
    equalities: impl Iterator<Item = &'e Equality>,
    accepts_computed_keys: bool,
    rules: &Rules,
) -> BTreeMap<u64, BTreeSet<u64>> {
    let mut links: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
    let mut add_pair = |left: &Source, right: &Source| {
        for (from, to) in [(left, right), (right, left)] {
            let is_plain = from.column.is_some() && to.column.is_some();
            if from.mention != to.mention && (is_plain || accepts_computed_keys) && is_link(from, to, rules) {
                links.entry(from.mention).or_default().insert(to.mention);
            }
        }
    };
    let mut columns_by_constant: HashMap<&str, Vec<&Source>> = HashMap::new();
    for equality in equalities {
        match equality {
            // A subquery often returns a room, a code or the like.
            Equality::Membership(pair) if !pair.iter().any(|source| identifies_record(source, rules)) => {}
            Equality::Columns([left, right]) | Equality::Membership([left, right]) => add_pair(left, right),
            // Patient 7 has nothing to do with visit 7, or with the visits on ward 7.
            Equality::Constant(source, constant) if has_id_of_person(source, rules) => {
                let columns = columns_by_constant.entry(constant).or_default();
                columns.iter().for_each(|other| add_pair(source, other));
                columns.extend((columns.len() < COLUMNS_PER_CONSTANT_MAX).then_some(source));
            }
            Equality::Constant(..) => {}
        }
    }
    links
}

/// Returns whether a column has the id of a person, or of one visit or the like.
fn identifies_record(source: &Source, rules: &Rules) -> bool {
    let is_id = |column: &str| match rules.is_own_key(column) {
        true => has_things(&source.table),
        false => column
            .strip_suffix("_id")
            .is_some_and(|stem| has_things(stem) && !is_shared_by_people(stem)),
    };
    has_id_of_person(source, rules) || source.column.as_deref().is_some_and(is_id)
}

fn has_id_of_person(source: &Source, rules: &Rules) -> bool {
    let is_id = |column: &str| names_owner(column, rules) || rules.cover_people(&source.table) && is_key(column, rules);
    source.column.as_deref().is_some_and(is_id)
}

/// Returns whether the equality of two columns makes the row of `to` belong to the same person as the row of `from`.
fn is_link(from: &Source, to: &Source, rules: &Rules) -> bool {
    let (from_column, to_column) = match (from.column.as_deref(), to.column.as_deref()) {
        (_, Some(column)) if has_relative(column, rules) => return false,
        (Some(from_column), Some(to_column)) => (from_column, to_column),
        // As in `v.id = (SELECT max(id) FROM visits WHERE …)`.
        (None, Some(column)) if rules.is_own_key(column) => return from.table.eq_ignore_ascii_case(&to.table),
        (None, Some(column)) => {
            return column.strip_suffix("_id").is_some_and(|stem| {
                stem.eq_ignore_ascii_case(from.table.trim_end_matches('s'))
                    && has_things(stem)
                    && !is_shared_by_people(stem)
            });
        }
        // A subquery has computed its key, as with `data->>'patient_id'`.
        (Some(column), None) => {
            return rules.cover_people(&from.table) && rules.is_own_key(column) && !to.table.is_empty();
        }
        (None, None) => return false,
    };
    let to_key = rules.is_own_key(to_column);
    let is_reference = to_key
        && (is_foreign_key(from_column) || is_named_after(from_column, &to.table))
        && !is_word_for_staff(&to.table)
        && !(has_things(&to.table) && refers_to_staff_or_place(from_column));
    match rules.cover_people(&from.table) {
        _ if has_relative(from_column, rules) => false,
        // A natural join does not say which columns it compares.
        _ if from_column == ALL_COLUMNS && to_column == ALL_COLUMNS => true,
        _ if from.table.is_empty() => to_key,
        // Visit 7 has nothing to do with patient 7.
        _ if [from_column, to_column] == ["id"; 2] && has_things(&to.table) => {
            !rules.cover_people(&from.table) && is_named_after(&to.table, &from.table)
        }
        true => {
            let refers_to_other =
                refers_to_staff_or_place(to_column) || stem_of_key(to_column).is_some_and(|stem| has_things(&stem));
            is_key(from_column, rules) && !refers_to_other || is_reference && has_things(&to.table)
        }
        false if names_owner(from_column, rules) => names_owner(to_column, rules) || to_key && !has_things(&to.table),
        false => {
            let is_common_key = from_column.eq_ignore_ascii_case(to_column)
                && !rules.have_identity_in(to_column)
                && stem_of_key(to_column).is_some_and(|stem| !is_shared_by_people(&stem));
            rules.is_own_key(from_column) && !refers_to_staff_or_place(to_column) || is_reference || is_common_key
        }
    }
}

/// Returns whether a column such as `patient_id` says whose row it is.
pub(super) fn names_owner(column: &str, rules: &Rules) -> bool {
    (rules.cover_people(column) || rules.name_person(column)) && !rules.is_own_key(column)
}

/// Returns whether a column of the people's table identifies its row.
pub(super) fn is_key(column: &str, rules: &Rules) -> bool {
    let is_word_for_key = |word: &String| KEY_WORDS.split(' ').any(|other| other == word);
    rules.is_own_key(column) || names_owner(column, rules) || field_words(column).iter().all(is_word_for_key)
}

/// Returns whether a column such as `mother_id` has another person than its row's.
pub(super) fn has_relative(column: &str, rules: &Rules) -> bool {
    let is_relative =
        |word: &String| is_word_for_relative(word) || ["baby", "contact", "donor", "related"].contains(&&**word);
    field_words(column).iter().any(is_relative) && !rules.is_only_person_field(column)
}

#[cfg(test)]
mod tests {
    use symbolon_tokenizer::Rule;

    use super::*;
    use crate::named_people::sql_columns::trace;

    fn is_crossed(sql: &str) -> bool {
        let rules = Rules::parse("[fields]\nid = 'person'\npatient_id = 'person'\nnote = 'text'").unwrap();
        joins_through_other_person(sql, &rules) || joins_without_key(&trace(sql, &|_, _| false).unwrap(), &rules)
    }

    #[test]
    fn the_own_ids_of_two_tables_do_not_join_them() {
        let sql = "SELECT p.name, v.code FROM patients p JOIN visits v";
        assert!(is_crossed(&format!("{sql} ON v.id = p.id")) && is_crossed(&format!("{sql} USING (id)")));
        assert!(!is_crossed(&format!("{sql} ON v.patient_id = p.id")));
    }

    #[test]
    fn a_relative_is_the_person_only_without_another_person_field() {
        let sql = "SELECT p.id, v.code FROM patients p JOIN visits v ON v.mother_id = p.id";
        let mut rules = Rules::default();
        for (field, expected) in [("id", true), ("mother_id", false), ("patient_id", true)] {
            rules.set(Rule::new(field, "person").unwrap());
            assert_eq!(joins_through_other_person(sql, &rules), expected, "{field}");
        }
    }

    #[test]
    fn people_and_visits_must_be_joined_through_keys() {
        for (join, expected) in [
            ("JOIN visits v ON v.patient_id = p.id AND v.ward = p.ward", false),
            ("JOIN visits v ON patient_id = p.id", false),
            (", visits WHERE visits.patient_id::text = p.id", false),
            ("JOIN visits v USING (patient_id)", false),
            ("JOIN visits v ON v.id = p.last_visit_id", false),
            (
                "JOIN stays s ON s.patient_id = p.id JOIN visits v ON v.stay_id = s.id",
                false,
            ),
            ("JOIN visits v ON v.patient_id = mother_id", true),
            ("JOIN visits v ON v.ward = p.ward", true),
            ("JOIN visits v ON v.patient_id IN (p.id, p.mother_id)", true),
            (
                "JOIN doctors d ON d.id = p.doctor_id JOIN visits v ON v.doctor_id = d.id",
                true,
            ),
            (
                "JOIN stays s ON s.patient_id = p.id JOIN visits v ON v.room_id = s.room_id",
                true,
            ),
            (
                "JOIN stays s ON s.patient_id = p.id JOIN visits v ON v.attending_doctor_id = s.attending_doctor_id",
                true,
            ),
            (
                "JOIN stays s ON s.patient_id = p.id JOIN visits v ON v.care_plan_id = s.care_plan_id",
                false,
            ),
            ("CROSS JOIN visits v", true),
            ("JOIN visits v ON v.doctor_id = p.id", true),
            ("JOIN labs v ON v.visit_id = p.id", true),
            ("JOIN visits v ON v.user_id = p.id", false),
            ("JOIN visits v USING (ward)", true),
            ("JOIN visits v ON v.patient_id = p.id OR v.ward = p.ward", true),
            ("JOIN visits v ON v.ward = p.ward AND notes LIKE '%using%'", true),
            ("JOIN Visits V ON V.patient_id IS NOT DISTINCT FROM p.id", false),
            (
                ", visits v WHERE p.id = 7 AND v.patient_id = 7 AND (a = 1 OR b = 2)",
                false,
            ),
        ] {
            let sql = format!("SELECT p.id, notes FROM patients p {join}");
            assert_eq!(is_crossed(&sql), expected, "{join}");
        }
    }

    #[test]
    fn visits_and_results_must_be_joined_through_keys() {
        for (join, expected) in [
            ("JOIN labs l ON l.visit_id = v.id", false),
            ("JOIN labs l ON l.patient_id = v.patient_id AND l.day = v.day", false),
            ("JOIN labs l USING (visit_id)", false),
            ("JOIN labs l ON l.id = v.lab_id", false),
            ("JOIN labs l ON l.VisitId = v.visitid", false),
            ("JOIN labs l USING (csn)", false),
            ("JOIN labs l ON l.id = v.lab", false),
            ("JOIN visit_details l ON l.id = v.id", false),
            ("JOIN lab_tests l ON l.code = v.test_code", false),
            ("JOIN drugs l USING (drug_id)", false),
            ("JOIN labs l ON l.doctor_id = v.id", true),
            ("JOIN labs l ON l.id = v.doctor_id", true),
            ("JOIN labs l ON l.id = v.patient_id", true),
            ("JOIN wards l ON l.floor = v.floor", false),
            ("JOIN labs l ON l.day = v.day", true),
            ("JOIN labs l ON l.doctor_id = v.doctor_id", true),
            (", labs l", true),
        ] {
            let sql = format!("SELECT v.patient_id, l.label FROM visits v {join}");
            assert_eq!(is_crossed(&sql), expected, "{join}");
        }
        assert!(is_crossed(
            "SELECT v.patient_id, l.note FROM visits v JOIN diagnoses l USING (code)"
        ));
    }

    #[test]
    fn the_keys_of_a_join_are_traced_through_subqueries() {
        for sql in [
            "SELECT p.id, v.code FROM patients p JOIN (SELECT * FROM visits) v ON v.COLUMN = p.KEY",
            "SELECT p.id, v.code FROM (SELECT id, KEY AS k FROM patients) p JOIN visits v ON v.COLUMN = p.k",
            "WITH v AS (SELECT code, COLUMN AS c FROM visits) SELECT p.id, code FROM patients p, v WHERE c = p.KEY",
            "WITH j AS (SELECT p.id, v.id AS visit FROM patients p JOIN visits v ON v.COLUMN = p.KEY) \
             SELECT j.id, l.code FROM j JOIN labs l ON l.visit_id = j.visit",
            "SELECT p.id, l.code FROM patients p JOIN labs l ON l.patient_id = p.id \
             UNION SELECT p.id, v.code FROM patients p JOIN visits v ON v.COLUMN = p.KEY",
            "SELECT p.id, v.code FROM patients p JOIN (SELECT * FROM visits UNION SELECT * FROM labs) v ON v.COLUMN = p.KEY",
            "SELECT p.id, v.code FROM patients p, LATERAL (SELECT code FROM visits WHERE COLUMN = p.KEY LIMIT 1) v",
            "SELECT p.id, (SELECT code FROM visits v WHERE v.COLUMN = p.KEY LIMIT 1) FROM patients p",
            "SELECT p.id, v.code FROM patients p JOIN visits v ON v.id = (SELECT max(id) FROM visits w WHERE w.COLUMN = p.KEY)",
            "SELECT p.id, v.code FROM patients p JOIN visits v ON v.COLUMN = p.KEY \
             WHERE EXISTS (SELECT 1 FROM visits w WHERE w.patient_id = p.id)",
            "SELECT p.id, v.code FROM patients p JOIN visits v ON trim(v.COLUMN) = lower(p.KEY)",
            "WITH p AS (SELECT * FROM patients WHERE KEY = 7), v AS (SELECT * FROM visits WHERE COLUMN = 7) \
             SELECT p.id, v.code FROM p, v",
            "SELECT p.id, (SELECT c.label FROM visits v JOIN icd c ON c.code = v.code WHERE COLUMN = p.KEY) FROM patients p",
            "SELECT p.id, p.KEY IN (SELECT COLUMN FROM visits WHERE code = 'B20') FROM patients p",
            "SELECT p.id, v.code FROM (SELECT id, KEY AS k FROM patients) p NATURAL JOIN (SELECT COLUMN AS k, code FROM visits) v",
            "SELECT p.id, v.code FROM patients p JOIN visits v ON v.COLUMN = p.KEY JOIN (VALUES (1)) x(i) ON v.id = x.i",
            "SELECT 1; UPDATE visits v SET seen = 1 FROM patients p WHERE v.COLUMN = p.KEY RETURNING p.id, v.code",
        ] {
            for (column, key, expected) in [
                ("patient_id", "id", false),
                ("ward", "ward", true),
                ("patient_id", "mother_id", true),
            ] {
                let sql = sql.replace("COLUMN", column).replace("KEY", key);
                assert_eq!(is_crossed(&sql), expected, "{sql}");
            }
        }
    }

    #[test]
    fn totals_and_separate_rows_need_no_key() {
        for sql in [
            "WITH a AS (SELECT ward, round(avg(cost)) c FROM visits GROUP BY ward) SELECT p.id, a.c FROM patients p JOIN a USING (ward)",
            "WITH a AS (SELECT ward, avg(cost) c FROM visits GROUP BY ward) SELECT p.id, a.ward, a.c FROM patients p JOIN a USING (ward)",
            "SELECT p.id, (SELECT count(*) FROM visits v WHERE v.patient_id = p.id \
             AND NOT EXISTS (SELECT 1 FROM labs l WHERE l.visit_id = v.id)) FROM patients p",
            "SELECT p.id, (SELECT count(*) FROM labs l WHERE l.patient_id = p.id \
             AND l.day > (SELECT max(day) FROM visits v WHERE v.patient_id = p.id)) FROM patients p",
            "SELECT p.id, l.code FROM patients p JOIN (SELECT patient_id, max(id) last FROM visits GROUP BY 1) x \
             ON x.patient_id = p.id JOIN labs l ON l.visit_id = x.last",
            "SELECT * FROM (SELECT id, dob FROM patients UNION ALL SELECT patient_id, day FROM visits) days",
            "SELECT id FROM patients; SELECT code FROM visits",
            "WITH a AS (SELECT avg(result) a FROM labs) SELECT p.id, (SELECT a FROM a) FROM patients p",
            "WITH c AS (SELECT code FROM visits LIMIT 5) SELECT p.id, count(*) FROM patients p JOIN visits v ON v.patient_id = p.id JOIN c USING (code)",
            "WITH s AS (SELECT coalesce(stddev(result), 1) s FROM labs) SELECT p.id, weight / s.s FROM patients p, s",
            "SELECT p.id, (SELECT max(day) FROM visits) - max(v.day) FROM patients p JOIN visits v ON v.patient_id = p.id",
            "WITH o AS (SELECT data->>'patient' AS k, code FROM visits) SELECT p.id, o.code FROM patients p JOIN o ON o.k = p.id",
        ] {
            assert!(!is_crossed(sql), "{sql}");
        }
    }

    #[test]
    fn totals_and_computed_keys_do_not_lead_to_another_person() {
        for sql in [
            "SELECT p.id, (SELECT avg(result) FROM labs WHERE patient_id = p.mother_id) FROM patients p",
            "SELECT p.id, (SELECT max(code) FROM visits WHERE patient_id IN (p.mother_id, p.father_id)) FROM patients p",
            "SELECT p.id, (SELECT max(code) FROM visits WHERE id = 90) FROM patients p \
             WHERE p.id IN (SELECT patient_id FROM visits WHERE code = 'E11')",
            "SELECT p.id, x.code FROM patients p, LATERAL (SELECT code, count(*) FROM visits WHERE patient_id IN (p.mother_id) GROUP BY 1) x",
            "SELECT p.id, l.result FROM patients p JOIN labs l ON l.test_id = (SELECT max(test_id) FROM orders WHERE patient_id = p.id)",
            "SELECT p.id, l.result FROM patients p JOIN labs l ON l.visit_id = (SELECT max(mother_visit_id) FROM visits WHERE patient_id = p.id)",
            "SELECT p.id, v.code FROM patients p, visits v WHERE p.id IN (SELECT patient_id FROM visits w WHERE w.doctor_id = v.doctor_id)",
            "SELECT p.id, count(*) FROM patients p JOIN visits v ON v.patient_id IN (p.mother_id, p.father_id) GROUP BY 1",
            "SELECT p.id, v.code FROM patients p JOIN visits v ON v.room_id IN (SELECT room_id FROM stays WHERE patient_id = p.id)",
            "SELECT p.id, v.code FROM patients p JOIN stays s ON s.patient_id = p.id JOIN visits v ON v.ward_id = s.ward_id",
            "SELECT p.id, l.result FROM patients p JOIN labs l ON l.test_id = (SELECT test_id FROM orders WHERE patient_id = p.id)",
            "SELECT p.id, (SELECT max(code) FROM visits v WHERE v.ward = p.ward) FROM patients p \
             WHERE p.id IN (SELECT w.patient_id FROM visits w JOIN labs l ON l.visit_id = w.id)",
            "SELECT p.id, v.code FROM patients p JOIN visits v ON v.clinic_id = \
             (SELECT max(c.id) FROM clinics c JOIN stays s ON s.clinic_id = c.id WHERE s.patient_id = p.id)",
            "WITH a AS (SELECT avg(result) r FROM labs WHERE patient_id = 8) SELECT p.id, a.r FROM patients p, a",
        ] {
            assert!(is_crossed(sql), "{sql}");
        }
    }
}
