//! `data add`: proposes rules from samples, and stores them with new keys.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args, ValueEnum};
use symbolon_cli_common::confirmation::confirm;
use symbolon_cli_common::failure::{Error, file, usage};
use symbolon_cli_common::marks::RULE_SET_KEY;
use symbolon_cli_common::output::{Record, printable, say, say_next};
use symbolon_cli_common::session::secret_path;
use symbolon_cli_common::settings::Settings;
use symbolon_client::{Client, MetadataChange, PutOptions};
use symbolon_crypto::secret::Secret;
use symbolon_tokenizer::field_names::{header_score, may_have_other_ids, precedes_person};
use symbolon_tokenizer::proposal::Sample;
use symbolon_tokenizer::{KeyVersion, Lookups, Person, RecordReader, Rule, Rules, Tokenizer};
use symbolon_wire::Code;
use tokio::task::yield_now;

use crate::input::{Input, TableOptions};
use crate::proposed_rules::{add_proposed_rules, add_record_forms, unclear_owner};
use crate::rule_set::{StoredKeys, parse_rules};
use crate::session::refused;
use crate::{RuleSet, read_attached_rule_set};

/// The number of records after which the rest of a sample is not read.
const SAMPLE_RECORDS: usize = 1_000;
/// The number of characters of an example that are shown.
const EXAMPLE_CHARS: usize = 48;

/// The options of `symbolon data add`.
#[derive(Debug, Args)]
pub struct Add {
    /// Name of the rule set
    name: RuleSet,
    /// JSON, NDJSON or CSV files from which to propose rules
    #[arg(value_name = "SAMPLE", required_unless_present_any = ["like", "rules", "replace"])]
    samples: Vec<PathBuf>,
    #[command(flatten)]
    tables: TableOptions,
    /// Start with built-in rules
    #[arg(long, value_enum, value_name = "STANDARD")]
    like: Option<Standard>,
    /// Start with the rules in this TOML file
    #[arg(long, conflicts_with = "like", value_name = "FILE")]
    rules: Option<PathBuf>,
    /// Set the kind of one field, such as ward=keep or 'dob=birthday MM/DD/YYYY' (repeatable)
    #[arg(long, value_parser = parse_rule, value_name = "FIELD=KIND")]
    rule: Vec<Rule>,
    /// Store a key for each person, so that the nodes authorize and log each one, and names can be revealed and erased
    #[arg(long)]
    store: bool,
    /// Apply the rules wherever run --proxy or mcp serve uses this secret (repeatable)
    #[arg(long, value_name = "PATH")]
    key: Vec<String>,
    /// Change an existing rule set; its keys stay, a sample adds rules for further fields, and --rules replaces all
    #[arg(long)]
    replace: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Standard {
    /// HL7 FHIR R4
    Fhir,
}

fn parse_rule(text: &str) -> Result<Rule, String> {
    let (field, kind) = text
        .rsplit_once('=')
        .ok_or("write it as FIELD=KIND, such as ward=keep")?;
    Rule::new(field, kind)
}

/// Runs `symbolon data add`.
pub async fn add(add: &Add, client: &Client, settings: &Settings) -> Result<(), Error> {
    let rule_set = &add.name;
    let purpose = rule_set.purpose("add");
    let rules_path = rule_set.path("rules");
    let existing = match client.get(&rules_path, None, &purpose).await {
        Err(error)
            if error.code == Code::NotFound && add.samples.is_empty() && add.like.is_none() && add.rules.is_none() =>
        {
            return Err(
                Error::new(Code::NotFound, format!("there is no rule set {rule_set} to change"))
                    .next("symbolon list data shows all; to create it, pass a sample, --like or --rules"),
            );
        }
        Err(error) if error.code == Code::NotFound => None,
        Ok(_) if !add.replace => {
            let next = format!("symbolon edit {rules_path}, or add --replace");
            return Err(Error::new(Code::Exists, format!("the rule set {rule_set} exists already")).next(next));
        }
        secret => Some(secret?),
    };
    check_api_keys(add, client).await?;
    let mut sample = Sample::default();
    let mut sample_files = Vec::new();
    for path in &add.samples {
        sample_files.push(read_sample(path, add, &mut sample).await?);
    }
    if sample.lacks_header {
        return Err(usage("a sample has no header")
            .because("its first row has an email address, and rules would store and show such values")
            .next("add a row with the names of the columns"));
    }
    let mut rules = choose_rules(add, &mut sample, existing.as_ref().map(|secret| secret.value.expose()))?;
    let (mut keys, is_new) = match rule_set.read_keys(client, &purpose).await {
        Err(error) if error.code == Code::NotFound => (StoredKeys::generate(), true),
        keys => (keys?, false),
    };
    // The clients of earlier releases would reject these settings.
    if keys.key_version == KeyVersion::Two && add.rules.is_none() && !sample.is_fhir {
        add_record_forms(&sample, &mut rules, rule_set, existing.is_none())?;
    }
    let earlier_rules = existing
        .as_ref()
        .and_then(|secret| parse_rules(secret.value.expose()).ok());
    match earlier_rules {
        _ if !keys.stores_people => {}
        Some(earlier_rules) => check_person_fields(rule_set, &earlier_rules, &rules, keys.key_version)?,
        None => say(&format!(
            "warning: {rule_set} has had other rules, which cannot be read. Unless the person fields are the same as in those, \
             people who were erased are shown again. To restore deleted rules: symbolon undelete {rules_path} --all"
        )),
    }
    let starts_storing = add.store && !keys.stores_people;
    keys.stores_people |= add.store;

    show_rules(&rules, keys.stores_people, &sample, &sample_files, settings).await?;
    warn_about_unused_rules(&add.rule, &rules, &sample);
    warn_about_rules(&rules, keys.stores_people)?;
    let has_new_kinds = rules.is_fhir || rules.iter().any(|rule| rule.spelling.ends_with(" integer"));
    if has_new_kinds && keys.key_version == KeyVersion::One {
        say(
            "warning: this rule set is from an earlier release, whose clients reject these rules. Upgrade them all first",
        );
    }
    if starts_storing && !is_new {
        say("warning: with --store, every person's names and dates get new stand-ins");
    }
    if !add.yes {
        confirm("Store these rules? To change one, answer no and add --rule FIELD=KIND.")?;
    }

    if is_new || starts_storing {
        rule_set
            .write_keys(client, &keys)
            .await
            .map_err(|error| match error.code {
                // With new keys, erased people would get new tokens, and so return.
                Code::Conflict if is_new => Error::new(Code::Conflict, format!("the keys of {rule_set} were deleted"))
                    .next(format!(
                        "symbolon undelete {} --all, or choose another name",
                        rule_set.path("keys")
                    )),
                _ => error,
            })?;
    }
    let options = PutOptions {
        cas: existing.as_ref().map(|secret| secret.version),
        ..PutOptions::default()
    };
    let text = rules.to_toml();
    // An import would take a new version for a change of the rules.
    if !starts_storing || existing.is_none_or(|secret| secret.value.expose() != text.as_bytes()) {
        client.put(&rules_path, text.as_bytes(), options).await?;
    }
    let change = MetadataChange {
        set: [(RULE_SET_KEY.to_owned(), rule_set.to_string())].into(),
        ..MetadataChange::default()
    };
    for path in &add.key {
        client.set_metadata(path, &change).await?;
    }
    say(&format!("stored the rule set {rule_set}"));
    if !add.key.is_empty() {
        say(
            "warning: proxied programs and MCP servers that use the key without these rules are stopped within five minutes. Restart them now",
        );
        say(
            "warning: a run that may not read the key's metadata applies no rules. The policies below prevent that, but only for their group",
        );
    }
    let key_options: String = add.key.iter().map(|path| format!(" --key {path}")).collect();
    say_next(&[
        format!("symbolon data hide {rule_set} FILE"),
        format!("symbolon data policies {rule_set}{key_options}   (prints the policies that let agents use it)"),
        format!("symbolon edit {rules_path}   (changes the rules)"),
    ]);
    Ok(())
}

/// Warns if `rules` lack a person field by which people may have been erased, and fails if none of them remains. The rule
/// sets of earlier releases accepted that.
fn check_person_fields(rule_set: &RuleSet, earlier: &Rules, rules: &Rules, version: KeyVersion) -> Result<(), Error> {
    let is_lost = |rule: &&Rule| rule.names_person() && !rules.name_person(&rule.field);
    // A longer rule decides, but `visit.id` was no person's anyway.
    let overrides = |rule: &&Rule| {
        let parent = rule.field.rsplit('.').nth(1);
        let is_of_person = parent.is_some_and(precedes_person) || !rule.field.to_ascii_lowercase().ends_with(".id");
        !rule.names_person() && earlier.name_person(&rule.field) && is_of_person && parent.is_some()
    };
    for field in rules.iter().filter(overrides).map(|rule| printable(&rule.field)) {
        say(&format!(
            "warning: {field} is no longer a person field, so people who were erased by it may be shown again"
        ));
    }
    // An `id` yields to any other person field.
    let is_second_id = |field: &&str| earlier.name_person("id") && may_have_other_ids("id", field);
    let sampled_fields = rules.record_forms.person.names().into_iter().filter(is_second_id);
    let mut own_fields = earlier.record_forms.person.names().into_iter().chain(sampled_fields);
    if let Some(field) = own_fields.find(|field| rules.name_person(field) && !earlier.name_person(field)) {
        return Err(usage(format!("{} cannot become a person field", printable(field)))
            .because("the people's own records have it, so those who were erased by their id would be shown again")
            .next(format!(
                "use another name for it in one of the tables; or symbolon edit {}, and erase those people again by their new id",
                rule_set.path("rules")
            )));
    }
    let Some(field) = earlier.iter().filter(is_lost).map(|rule| printable(&rule.field)).min() else {
        return Ok(());
    };
    let reason = format!("people who were erased by their {field} would be shown again");
    if version == KeyVersion::One || earlier.iter().any(|rule| rule.names_person() && !is_lost(&rule)) {
        say(&format!("warning: {reason}; erase them again by their new id"));
        return Ok(());
    }
    Err(usage(format!("{field} must stay a person field"))
        .because(reason)
        .next(format!(
            "keep it beside the new one; or symbolon edit {}, and erase those people again by their new id",
            rule_set.path("rules")
        )))
}

/// Checks that each secret of `--key` exists, and does not lose other rules by accident.
async fn check_api_keys(add: &Add, client: &Client) -> Result<(), Error> {
    for path in &add.key {
        if client.metadata(secret_path(path)?.as_str()).await?.latest == 0 {
            return Err(Error::new(Code::NotFound, format!("there is no secret at {path}"))
                .next(format!("symbolon put {path}")));
        }
        match read_attached_rule_set(client, path)
            .await?
            .filter(|other| *other != add.name)
        {
            Some(other) if add.replace => say(&format!(
                "warning: {path} loses the rule set {other}, whose rules and erasures will no longer apply to it"
            )),
            Some(other) => {
                let message = format!("{path} already has the rule set {other}");
                return Err(Error::new(Code::Conflict, message).next("add --replace"));
            }
            None => {}
        }
    }
    Ok(())
}

/// Adds the first records of a file to `sample`, and returns the bytes that were read.
async fn read_sample(path: &Path, add: &Add, sample: &mut Sample) -> Result<SampleFile, Error> {
    let mut input = Input::open(path)?;
    let mut file = SampleFile {
        tables: add.tables.clone(),
        ..SampleFile::default()
    };
    let (mut reader, mut record_count) = (file.tables.new_reader(), 0);
    let mut own_rules = Rules::default();
    add.rule.iter().for_each(|rule| drop(own_rules.set(rule.clone())));
    let score = |cell: &str| header_score(cell).max(own_rules.header_score(cell));
    while !file.is_complete && record_count < SAMPLE_RECORDS {
        let chunk = input.next_chunk().await?;
        file.is_complete = chunk.is_empty();
        let refused = |error| refused(&input.name, &error);
        reader.push(&chunk, file.is_complete).map_err(refused)?;
        while let Some(record) = reader.next_record(&score).map_err(refused)? {
            sample.add(&record);
            record_count += 1;
            // A wide sample takes long, and the connections must stay alive.
            yield_now().await;
        }
        file.bytes.extend(chunk);
    }
    Ok(file)
}

/// The beginning of a sample file.
#[derive(Default)]
struct SampleFile {
    bytes: Vec<u8>,
    is_complete: bool,
    tables: TableOptions,
}

fn choose_rules(add: &Add, sample: &mut Sample, existing: Option<&[u8]>) -> Result<Rules, Error> {
    let parse = |bytes: &[u8]| parse_rules(bytes).map_err(|reason| usage(format!("the rules are not valid: {reason}")));
    // Invalid rules can be replaced with others.
    let keeps_existing = add.rules.is_none() && add.like.is_none() && add.samples.is_empty();
    let existing = match existing.map(parse).transpose() {
        Err(error) if keeps_existing => return Err(error),
        Err(error) => {
            say(&format!(
                "warning: nothing of the stored rules is kept, because {}",
                error.message
            ));
            None
        }
        Ok(existing) => existing,
    };
    let mut rules = match &add.rules {
        Some(path) => parse(&std::fs::read(path).map_err(|error| file(path, &error))?)?,
        // A sample only adds rules, so that it cannot undo an earlier decision.
        None => existing.clone().unwrap_or_default(),
    };
    let starts_fhir = add.like.is_some() || add.rules.is_none() && sample.is_fhir && !rules.writes_fhir();
    if starts_fhir && !rules.is_fhir {
        rules = rules.with_fhir().map_err(usage)?;
        for rule in rules.iter().filter(|rule| rules.conflict_with_fhir(rule)) {
            let is_earlier = existing
                .as_ref()
                .is_some_and(|earlier| earlier.iter().any(|other| other == rule));
            if is_earlier {
                say(&printable(&format!(
                    "warning: the rule for {} now applies to FHIR's elements too, and can damage them; use another rule set for FHIR",
                    rule.field
                )));
            }
        }
    }
    if rules.is_fhir {
        let from_file = rules.iter().filter(|_| add.rules.is_some());
        add.rule.iter().chain(from_file).try_for_each(check_rule_for_fhir)?;
        if add.rule.iter().any(|rule| rule.field == "id" && rule.keeps_values()) {
            say(
                "note: the rule for id does not keep the ids of FHIR's resources; name their type, as in Observation.id=keep",
            );
        }
    }
    for rule in &add.rule {
        let had_rule = rules.iter().any(|other| other.field.eq_ignore_ascii_case(&rule.field));
        let earlier = rules.add(rule.clone());
        if earlier.is_none() && !had_rule && existing.is_some() && add.samples.is_empty() && !rules.is_fhir {
            say(&printable(&format!(
                "note: {} had no rule before; check its spelling",
                rule.field
            )));
        }
        if let Some(earlier) = earlier.filter(|earlier| add.rule.contains(earlier) && earlier.field != rule.field) {
            return Err(usage(printable(&format!(
                "'{}' and '{}' are the same field",
                earlier.field, rule.field
            )))
            .because("only letters and digits count")
            .next("rename one of them in the data"));
        }
    }
    if add.rules.is_none() && add.like.is_none() && !sample.is_fhir {
        add_proposed_rules(sample, &mut rules, &add.rule)?;
    }
    if rules.iter().next().is_none() {
        return Err(usage("no field has a rule").next("pass a sample with a header and records, or --rule FIELD=KIND"));
    }
    let has_own_rule_for_id = add.rules.is_some() || add.rule.iter().any(|rule| rule.field.eq_ignore_ascii_case("id"));
    if let Some(other_id) = sample
        .misleading_id(&rules)
        .filter(|_| !has_own_rule_for_id && !sample.is_fhir)
    {
        return Err(unclear_owner(other_id)
            .next("add the person's id to those records, or name it with --rule FIELD=person, even if that is 'id'"));
    }
    if let Some(existing) = existing.filter(|_| add.rules.is_some()) {
        announce_changes(&existing, &rules);
    }
    Ok(rules)
}

/// Fails for a rule that would not do in FHIR what it seems to, and names one that would do nothing.
fn check_rule_for_fhir(rule: &Rule) -> Result<(), Error> {
    let field = printable(&rule.field);
    if rule.field.contains("[x]") {
        return Err(usage(format!("no element is called {field}"))
            .next("write a rule for each of its types, such as valueQuantity and valueString"));
    }
    if !rule.names_person() && !rule.may_apply_to_fhir() {
        say(&format!("note: FHIR R4 has no element {field}; check its spelling"));
    }
    if rule.keeps_values() && !rule.names_person() && rule.field.ends_with(".id") {
        say(&format!(
            "warning: references keep their tokens, so they no longer lead to the resources of {field}"
        ));
    }
    if rule.names_person() && rule.field.to_ascii_lowercase().ends_with("identifier.value") {
        return Err(usage(format!("{field} cannot say whose record it is"))
            .because("resources refer to their patient by its id, so an erasure by an identifier would leave them all")
            .next("look up the patient's id, and erase that"));
    }
    Ok(())
}

/// Names the rules and settings that a file of rules changes or lacks.
fn announce_changes(existing: &Rules, rules: &Rules) {
    for earlier in existing.iter() {
        let rule = rules.iter().find(|rule| rule.field == earlier.field);
        let spelling = rule.map_or("having no rule", |rule| &rule.spelling);
        if spelling != earlier.spelling {
            say(&printable(&format!(
                "note: {} changes from {} to {spelling}",
                earlier.field, earlier.spelling
            )));
        }
    }
    for (setting, has_changed) in [
        ("allow", existing.allow != rules.allow),
        ("plain", existing.plain != rules.plain),
        ("writes", existing.writes != rules.writes),
        ("new_dates", existing.new_dates != rules.new_dates),
        ("new_numbers", existing.new_numbers != rules.new_numbers),
        ("may_replace", existing.may_replace != rules.may_replace),
        ("[sources]", existing.sources != rules.sources),
        ("whole_events", existing.has_whole_events != rules.has_whole_events),
        ("keep_positions", existing.keeps_positions != rules.keeps_positions),
        (
            "person_record",
            existing.record_forms.names_in_person() != rules.record_forms.names_in_person(),
        ),
        (
            "other_records",
            existing.record_forms.others != rules.record_forms.others,
        ),
        ("finder", existing.needs_finder != rules.needs_finder),
    ] {
        if has_changed {
            say(&format!("note: the setting {setting} changes"));
        }
    }
}

/// Lists the sample's fields with their rules, and with examples that are made with throwaway keys.
async fn show_rules(
    rules: &Rules,
    stores_people: bool,
    sample: &Sample,
    files: &[SampleFile],
    settings: &Settings,
) -> Result<(), Error> {
    let mut keys = StoredKeys::generate();
    keys.stores_people = stores_people;
    let mut tokenizer = Tokenizer::new(rules.clone(), keys.into_keys(), false);
    let mut examples = Sample::default();
    for file in files {
        if let Err(error) = add_examples(&mut tokenizer, file, &mut examples).await {
            say(&format!(
                "warning: with these rules, data hide refuses a sample: {error}"
            ));
        }
    }
    let notices = tokenizer.take_notices().into_iter();
    for notice in notices.filter(|notice| notice.kind.lacks_owner()) {
        let description = notice.kind.description();
        say(&printable(&format!(
            "warning: in the sample, these rules {description}: {}",
            notice.field
        )));
    }
    let row = |field: &str, kind: &str, example: &str| {
        let cut = if example.chars().count() > EXAMPLE_CHARS {
            "…"
        } else {
            ""
        };
        let example = example
            .chars()
            .take(EXAMPLE_CHARS)
            .collect::<String>()
            .replace(char::is_whitespace, " ");
        Record::new()
            .with("field", field)
            .with("kind", kind)
            .with("example", example + cut)
    };
    let mut listed = BTreeSet::new();
    let mut rows = Vec::new();
    for field in sample.fields().iter().filter(|field| field.has_values()) {
        // Of the columns `GENDER` and `gender`, only the one that is written like the rule is kept.
        let is_for_namesake = |rule: &&Rule| {
            rule.keeps_values()
                && rule.field != field.name
                && field.value_in(&examples).is_none()
                && sample.fields().iter().any(|other| other.name == rule.field)
        };
        let removes_parent = |rule: &&Rule| rule.spelling == "remove" && field.is_removed_with_parent(rule, rules);
        let own_rule = || field.rule(rules).filter(|rule| !is_for_namesake(rule));
        let rule_of_parent = rules.iter().find(removes_parent);
        let rule = rule_of_parent.or_else(own_rule);
        let mut name = rule.map_or(&field.name, |rule| &rule.field).clone();
        // The user must see every field that is kept.
        if listed.contains(&name) && !sample.is_fhir && rule.is_some_and(Rule::keeps_values) {
            name = field.qualified_name();
        }
        if listed.insert(name.clone()) {
            let example = field
                .value_in(&examples)
                .filter(|_| rule_of_parent.is_none() && (rule.is_some() || sample.is_fhir));
            let default_kind = if example.is_some() { "(FHIR)" } else { "(no rule)" };
            rows.push(row(
                &name,
                rule.map_or(default_kind, |rule| &rule.spelling),
                example.unwrap_or("(removed)"),
            ));
        }
    }
    let mut other_rules: Vec<&Rule> = rules
        .iter()
        .filter(|rule| !sample.is_fhir && !listed.contains(&rule.field))
        .collect();
    other_rules.sort_by_key(|rule| (&rule.spelling, &rule.field));
    rows.extend(other_rules.into_iter().map(|rule| row(&rule.field, &rule.spelling, "")));
    settings.output.list(&rows, "")
}

async fn add_examples(
    tokenizer: &mut Tokenizer,
    file: &SampleFile,
    examples: &mut Sample,
) -> Result<(), symbolon_tokenizer::Error> {
    let mut reader = file.tables.new_reader();
    reader.push(&file.bytes, file.is_complete)?;
    let (mut output, mut lookups) = (String::new(), Lookups::default());
    while let Some(record) = reader.next_record(&|cell| tokenizer.header_score(cell))? {
        let document = tokenizer.plan(record);
        for token in document.people() {
            let new_person = || Arc::new(Person::new(token, Secret::random(&mut rand::rng())));
            lookups.people.entry(token).or_insert_with(new_person);
        }
        reader.write(
            &document,
            &tokenizer.tokenize(&document, &lookups, &mut Vec::new()),
            &mut output,
        );
        yield_now().await;
    }
    let mut reader = RecordReader::new(None);
    reader.push(output.as_bytes(), true)?;
    while let Some(record) = reader.next_record(&header_score)? {
        examples.add(&record);
        yield_now().await;
    }
    Ok(())
}

/// Names each of the user's `own_rules` that applies to no field of the sample, because it may be misspelled.
fn warn_about_unused_rules(own_rules: &[Rule], rules: &Rules, sample: &Sample) {
    let fields = sample.fields();
    for rule in own_rules.iter().filter(|_| !fields.is_empty()) {
        if !fields.iter().any(|field| {
            field.rule(rules).is_some_and(|other| other.field == rule.field)
                || field.is_removed_with_parent(rule, rules)
        }) {
            say(&format!(
                "warning: the sample has no field {} with a value",
                printable(&rule.field)
            ));
        }
    }
}

fn warn_about_rules(rules: &Rules, stores_people: bool) -> Result<(), Error> {
    let texts: BTreeSet<&str> = rules
        .iter()
        .filter(|rule| rule.is_free_text())
        .map(|rule| &*rule.field)
        .collect();
    if !texts.is_empty() || rules.is_fhir {
        let texts = texts
            .into_iter()
            .chain(rules.is_fhir.then_some("the notes and descriptions of FHIR"));
        let fields = printable(&texts.collect::<Vec<_>>().join(", "));
        say(&format!(
            "note: in free text ({fields}), only the names of the record's own people are replaced"
        ));
    }
    let shows_no_token = |rule: &Rule| ["person keep", "person number"].contains(&&*rule.spelling);
    if let Some(person) = rules.iter().find(|rule| shows_no_token(rule)) {
        for other in rules.iter().filter(|rule| rule.spelling == "person other") {
            say(&printable(&format!(
                "warning: {} gets tokens, which do not join with {}; if both have the same people, give it the kind {}",
                other.field,
                person.field,
                person.spelling.trim_start_matches("person ")
            )));
        }
    }
    let people = || rules.iter().filter(|rule| rule.names_person());
    if let Some(first) = people().min_by_key(|rule| &rule.field) {
        for other in people().filter(|other| other.spelling != first.spelling) {
            say(&printable(&format!(
                "warning: {} has the kind {}, so it does not join with {}; to change that, add --rule '{0}={}'",
                other.field, other.spelling, first.field, first.spelling
            )));
        }
    } else {
        let (problem, next) = ("no field says whose record it is", "add --rule FIELD=person");
        if stores_people {
            return Err(usage(format!("{problem}, so --store would log nobody")).next(next));
        }
        say(&format!(
            "warning: {problem}, so dates and free text are removed. To keep them, {next}"
        ));
    }
    Ok(())
}
