//! Turns the guesses about a sample into rules, and asks the user where a guess is not good enough.

use std::io::IsTerminal as _;

use symbolon_cli_common::confirmation::read_answer;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{printable, say};
use symbolon_tokenizer::field_names::{is_word_for_patient, may_have_other_ids, precedes_person, refers_to_subject};
use symbolon_tokenizer::proposal::{Guess, PersonQuestion, Sample, SampleField};
use symbolon_tokenizer::{FieldList, Rule, Rules, is_common_field, is_general_key};

use crate::RuleSet;

/// Adds rules for the fields of `sample` that have none. `own_rules` are those of the command line.
pub(crate) fn add_proposed_rules(sample: &mut Sample, rules: &mut Rules, own_rules: &[Rule]) -> Result<(), Error> {
    let has_chosen_person = own_rules.iter().any(Rule::names_person);
    sample.dismiss_empty_people();
    for question in sample.person_questions() {
        let person = match sample
            .reference_to_people(&question, rules)
            .filter(|_| !has_chosen_person || sample.has_table_of_people())
        {
            Some(field) => Some(field.name.clone()),
            None => {
                if !has_chosen_person {
                    check_further_table(sample, &question, rules)?;
                }
                choose_person(sample, &question, rules)?
            }
        };
        sample.answer(&question, person.as_deref());
    }
    if let Some(question) = sample.kinds_of_people_question() {
        let person = choose_person(sample, &question, rules)?;
        sample.answer(&question, person.as_deref());
    }
    sample.mark_references_to_people(rules);
    let earlier_rules = rules.clone();
    let has_rule = |kind: &str| earlier_rules.iter().any(|rule| rule.spelling == kind);
    // Such a rule makes integers of the ids of visits too.
    let has_integer_ids = earlier_rules
        .iter()
        .any(|rule| rule.is_plain_person_id() && rule.spelling == "person integer");
    // An email address has the kind `id` too, but joins with no visit.
    let has_token_keys = earlier_rules
        .iter()
        .any(|rule| rule.spelling == "id" && rule.field.to_ascii_lowercase().ends_with("id"));
    let has_kind = |kind: &str| has_rule(kind) || kind == "id integer" && has_integer_ids && !has_token_keys;
    let mut guesses = sample.guesses();
    let lacks_rule = |field: &SampleField| {
        let rule = field.rule(&earlier_rules);
        rule.is_none_or(|rule| rule.is_plain_person_id() && field.is_id_of_staff() || field.is_kept_by_accident(rule))
    };
    guesses.retain(|(_, field, _)| lacks_rule(field));
    // If two fields have the same name, the later guess replaces the earlier one.
    // So `amount` gets the rule, and not `amount %`.
    let is_plain = |name: &str| name.ends_with(char::is_alphanumeric);
    guesses.sort_by_key(|(name, field, _)| (field.is_person(), field.has_values(), is_plain(name)));
    // Any other rule for a person's `id` makes tokens of the ids of visits, with which their foreign keys must join.
    let is_token_person = |kind: &str| kind.starts_with("person") && kind != "person integer";
    let has_token_ids = earlier_rules
        .iter()
        .any(|rule| rule.is_plain_person_id() && is_token_person(&rule.spelling))
        || guesses.iter().any(|(name, _, guess)| {
            name.eq_ignore_ascii_case("id")
                && matches!(guess, Guess::Kind(kind) if is_token_person(kind) || kind == "id")
        });
    let is_person = |guess: &Guess| matches!(guess, Guess::Kind(kind) if kind.starts_with("person"));
    let has_person_ids = earlier_rules.iter().any(Rule::names_person)
        || guesses
            .iter()
            .any(|(_, field, guess)| is_person(guess) && !field.has_names());
    let mut unknown_fields = Vec::new();
    for (name, field, guess) in guesses {
        let kind = match guess {
            Guess::Unknown => {
                unknown_fields.push(field);
                continue;
            }
            Guess::Kind(kind) if kind.starts_with("person") && has_person_ids && field.has_names() => {
                choose_person_or_name(&name)?
            }
            Guess::Kind(kind) if kind == "id integer" && has_token_ids => "id".to_owned(),
            Guess::Kind(kind) => kind,
            Guess::Ambiguous(kinds) => choose_date_format(&name, &kinds)?,
        };
        // Without a first name beside it, this is the family of a germ or a drug. It must not pass for the person's name.
        let is_family = field.qualified_name().eq_ignore_ascii_case("family");
        let kind = match kind == "name" && is_family && !sample.has_beside(field, &["name", "birthday"]) {
            true => "alias".to_owned(),
            false => kind,
        };
        let name = if field.is_id_of_staff() || field.rule(&earlier_rules).is_some() {
            field.qualified_name()
        } else {
            name
        };
        // Beside a person field, a column `contact` has an address or somebody else.
        let people = || earlier_rules.iter().filter(|rule| rule.names_person());
        let is_other = ["contact", "user"].contains(&&*name.to_lowercase())
            && people().next().is_some()
            && !people().any(|rule| {
                rule.is_plain_person_id() && !sample.has_beside(field, &["birthday"])
                    || rule.field.to_lowercase().starts_with(&name.to_lowercase())
            });
        let kind = match kind.starts_with("person") && (is_other || !has_same_ids(&name, field, sample, rules)?) {
            true => kind.replacen("person", "id", 1),
            false => kind,
        };
        // A new field must join with the earlier ones of its kind.
        let token_kind = kind.trim_end_matches(" integer");
        let forms = [" integer", "", " keep", " number"].map(|form| [token_kind, form].concat());
        let is_text = kind == "id" && field.has_values() && !field.has_only_integers() && has_rule("id");
        let kind = forms.iter().find(|form| has_kind(form) && !is_text).unwrap_or(&kind);
        let rule = Rule::new(&name, kind).map_err(usage)?;
        if kind.starts_with("id") && field.may_refer_to_other_person() {
            say(&printable(&format!(
                "note: {name} will not join with the people's own ids; if it has those, add --rule '{name}=person other'"
            )));
        }
        if kind.starts_with("id") && is_word_for_patient(&name) && precedes_person(&name) {
            say(&printable(&format!(
                "warning: {name} does not say whose record it is, so erasing that patient leaves the record; if it should, add --rule '{name}=person'"
            )));
        }
        if kind.starts_with("id") && refers_to_subject(&name) {
            say(&printable(&format!(
                "note: {name} will not join with the people's own ids; if it says whose record it is, add --rule '{name}=person'"
            )));
        }
        let earlier_person = earlier_rules
            .iter()
            .filter(|rule| rule.names_person())
            .map(|rule| &rule.field)
            .min();
        if let Some(other) =
            earlier_person.filter(|_| rule.names_person() && !name.to_lowercase().starts_with("patient"))
        {
            say(&printable(&format!(
                "warning: each person must have the same value in {name} as in {other}, or an erasure would miss them; if not, add --rule '{name}=id'"
            )));
        }
        if rules.conflict_with_fhir(&rule) {
            say(&printable(&format!(
                "note: {name} gets no rule, which would apply to FHIR's elements too; to accept that, add --rule '{name}={kind}'"
            )));
        } else {
            rules.set(rule);
        }
    }
    // The rule for a column `Code` would also keep `Badge.Code`.
    for field in unknown_fields {
        if field
            .rule(rules)
            .is_some_and(|rule| rule.keeps_values() && !rule.field.eq_ignore_ascii_case(&field.name))
        {
            rules.set(Rule::new(&field.qualified_name(), "remove").map_err(usage)?);
        }
    }
    Ok(())
}

/// Fails if only the rule for the people's `id` would answer `question`, for a table such as orders with a `user_id`.
fn check_further_table(sample: &Sample, question: &PersonQuestion, rules: &Rules) -> Result<(), Error> {
    let candidates = || sample.candidates_of(question);
    let mut person_rules = candidates()
        .filter_map(|field| field.rule(rules).filter(|rule| rule.names_person()))
        .peekable();
    let has_only_id = person_rules.peek().is_some() && person_rules.all(Rule::is_plain_person_id);
    match candidates().find(|field| field.rule(rules).is_none()) {
        Some(other) if has_only_id && !sample.describes_people(question) => {
            let name = printable(&other.name);
            Err(unclear_owner(&other.name).next(format!(
                "add --rule '{name}=person', or if their id is a person's, --rule '{name}=id'"
            )))
        }
        _ => Ok(()),
    }
}

/// Returns the error for records in which either `id` or the field `other_id` could be the person's.
pub(crate) fn unclear_owner(other_id: &str) -> Error {
    let name = printable(other_id);
    usage(format!("it is unclear whose records those with 'id' and '{name}' are"))
        .because("their id would be taken for a person's, so an erasure could remove another person's record")
}

/// Lists the fields beside each `id` of the `sample` in the `rules`, if those take any `id` for a person's.
pub(crate) fn add_record_forms(
    sample: &Sample,
    rules: &mut Rules,
    rule_set: &RuleSet,
    is_new: bool,
) -> Result<(), Error> {
    if !rules.iter().any(Rule::is_plain_person_id) {
        return Ok(());
    }
    let keys = rules
        .iter()
        .filter(|rule| rule.is_plain_person_id() && is_general_key(&rule.field));
    let general_key = keys.map(|rule| rule.field.clone()).min();
    let earlier_count = rules.record_forms.others.len();
    let assumed = rules.record_forms.learn(&sample.forms, general_key.as_deref(), is_new);
    let (assumed, own_fields) = (assumed.names(), rules.record_forms.person.names());
    let path = rule_set.path("rules");
    // Until now, the records of such a file were taken for people, and their copies may be in use.
    let resembles_people = |fields: &Vec<&str>| {
        fields.iter().any(|field| field.eq_ignore_ascii_case("name"))
            && fields
                .iter()
                .any(|field| own_fields.contains(field) && !is_common_field(field))
            && fields.iter().any(|field| assumed.contains(field))
    };
    let mut new_forms = rules
        .record_forms
        .others
        .iter()
        .skip(earlier_count)
        .map(FieldList::names);
    if let Some(fields) = new_forms.find(resembles_people).filter(|_| !is_new) {
        return Err(usage(printable(&format!(
            "it is unclear whether the records with {} are people",
            fields.join(", ")
        )))
        .because("they have a name and other fields of the people, but no birthday")
        .next(format!(
            "symbolon edit {path}; add those fields to person_record, or as a list to other_records, and try again"
        )));
    }
    if !assumed.is_empty() {
        say(&printable(&format!(
            "note: from an API or a tool, or with a name, the id beside {} counts as a thing's. If it is a person's, add the \
             fields of that record to person_record: symbolon edit {path}",
            assumed.join(" or "),
        )));
    }
    Ok(())
}

/// Returns whether the new person field `name` has the ids of the others. It asks if their names or the values in `sample`
/// suggest otherwise, because a person with two ids would be erased under only one.
fn has_same_ids(name: &str, field: &SampleField, sample: &Sample, rules: &Rules) -> Result<bool, Error> {
    let has_other_form = |rule: &Rule| {
        let mut others = sample
            .fields()
            .iter()
            .filter(|other| other.name != field.name && other.is_person());
        others.any(|other| other.rule(rules) == Some(rule) && field.has_other_form_than(other))
    };
    let others = rules
        .iter()
        .filter(|rule| rule.names_person() && (may_have_other_ids(name, &rule.field) || has_other_form(rule)));
    let Some((other, kind)) = others.map(|rule| (printable(&rule.field), &rule.spelling)).min() else {
        return Ok(true);
    };
    let name = printable(name);
    let question = format!("Does each person have the same value in {name} as in {other}");
    if let Some(position) = ask(&question, &["yes".to_owned(), "no".to_owned()])? {
        return Ok(position == 0);
    }
    Err(
        usage(format!("it is unclear whether {name} and {other} have the same ids"))
            .because("a person with two ids would be erased under only one")
            .next(format!(
                "if they do, add --rule '{name}={kind}'; otherwise add {other} to those records, and --rule '{name}=id'"
            )),
    )
}

/// Returns the name of the field that says whose record it is. It asks unless `rules` decide that.
fn choose_person(sample: &Sample, question: &PersonQuestion, rules: &Rules) -> Result<Option<String>, Error> {
    let (ruled, open): (Vec<&SampleField>, Vec<_>) = sample
        .candidates_of(question)
        .partition(|field| field.rule(rules).is_some());
    let names_person = |field: &&&SampleField| field.rule(rules).is_some_and(Rule::names_person);
    if let Some(person) = ruled.iter().find(names_person) {
        return Ok(Some(person.name.clone()));
    }
    let reason = match open.as_slice() {
        [] => return Ok(None),
        [field] if !ruled.is_empty() => return Ok(Some(field.name.clone())),
        [_] => "the only candidate has the same value for people with different names",
        _ => "several fields could say that",
    };
    let names: Vec<String> = open.iter().map(|field| printable(&field.name)).collect();
    if let Some(position) = ask(
        "Which field says whose record it is, and has the id by which you would erase them",
        &names,
    )? {
        return Ok(open.get(position).map(|field| field.name.clone()));
    }
    let options: Vec<String> = names.iter().map(|name| format!("--rule '{name}=person'")).collect();
    let next = match names.as_slice() {
        [name] => format!(
            "add --rule FIELD=person --rule '{name}=id', or if it is right, {}",
            options.concat()
        ),
        _ => format!("add {}", options.join(" or ")),
    };
    Err(usage("it is unclear whose records these are")
        .because(format!("{reason}: {}", names.join(", ")))
        .next(next))
}

/// Returns the kind of a `field` that is named like a person field, but has names, while another one has ids.
fn choose_person_or_name(field: &str) -> Result<String, Error> {
    let (field, kinds) = (printable(field), ["name", "person"].map(str::to_owned));
    let question = format!("Does {field} have a name, or the same id as the other person fields");
    if let Some(kind) = ask(&question, &kinds)?.and_then(|position| kinds.get(position)) {
        return Ok(kind.clone());
    }
    Err(usage(format!("it is unclear whether {field} has people's names or their ids"))
        .because("if it is taken for an id, erasing a person by their real id leaves these records")
        .next(format!(
            "add --rule '{field}=name', and the person's id to these records; or if it has their ids, --rule '{field}=person'"
        )))
}

fn choose_date_format(field: &str, kinds: &[String]) -> Result<String, Error> {
    let field = printable(field);
    if let Some(kind) = ask(&format!("What is {field}"), kinds)?.and_then(|position| kinds.get(position)) {
        return Ok(kind.clone());
    }
    let options: Vec<String> = kinds.iter().map(|kind| format!("--rule '{field}={kind}'")).collect();
    let formats = if kinds.len() == 2 { "two" } else { "several" };
    Err(usage(format!("the dates in {field} fit {formats} formats")).next(format!("add {}", options.join(" or "))))
}

/// Returns the position of the choice that the user makes at a terminal.
fn ask(question: &str, choices: &[String]) -> Result<Option<usize>, Error> {
    if !std::io::stdin().is_terminal() {
        return Ok(None);
    }
    let numbered: Vec<String> = (1..)
        .zip(choices)
        .map(|(number, choice)| format!("{choice} ({number})"))
        .collect();
    let answer = read_answer(&format!("{question}: {}?", numbered.join(", or ")))?;
    Ok((0..choices.len()).find(|position| (position + 1).to_string() == answer))
}
