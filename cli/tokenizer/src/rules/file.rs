//! Reads and writes rules as TOML.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::Deserialize;

use super::{Kind, Rule, Rules, SourceKind, Sources};
use crate::record_forms::{FieldList, RecordForms};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RulesFile {
    #[serde(default)]
    allow: Vec<String>,
    #[serde(default)]
    plain: Vec<String>,
    #[serde(default)]
    writes: Vec<String>,
    #[serde(default)]
    new_dates: Vec<String>,
    #[serde(default)]
    new_numbers: Vec<String>,
    #[serde(default)]
    may_replace: Vec<String>,
    #[serde(default)]
    finder: bool,
    #[serde(default)]
    keep_positions: bool,
    #[serde(default)]
    whole_events: bool,
    #[serde(default)]
    person_record: Vec<String>,
    #[serde(default)]
    other_records: Vec<Vec<String>>,
    standard: Option<Standard>,
    #[serde(default)]
    sources: BTreeMap<String, SourceKind>,
    fields: BTreeMap<String, FieldEntry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Standard {
    Fhir,
}

/// An entry of `[fields]`. TOML reads a dotted name without quotes as nested tables.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a kind in quotes, such as \"keep\"")]
enum FieldEntry {
    Kind(String),
    Nested(BTreeMap<String, FieldEntry>),
}

impl Rules {
    /// Parses rules from TOML, or says what is wrong with them.
    pub fn parse(text: &str) -> Result<Self, String> {
        let file: RulesFile = toml::from_str(text).map_err(|error| {
            let start = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            format!("line {}: {}", start.matches('\n').count() + 1, error.message())
        })?;
        let mut rules = Self {
            allow: file.allow,
            plain: file.plain,
            writes: file.writes,
            new_dates: file.new_dates,
            new_numbers: file.new_numbers,
            may_replace: file.may_replace,
            sources: Sources::parse(file.sources)?,
            needs_finder: file.finder,
            keeps_positions: file.keep_positions,
            has_whole_events: file.whole_events,
            is_fhir: file.standard.is_some(),
            record_forms: RecordForms {
                person: file.person_record.iter().map(String::as_str).collect(),
                person_has_two_ids: file.person_record.iter().any(|name| name == "_id"),
                others: file
                    .other_records
                    .iter()
                    .map(|names| names.iter().map(String::as_str).collect::<FieldList>().without_people())
                    .collect(),
            },
            ..Self::default()
        };
        if !file.other_records.is_empty() && !rules.record_forms.are_known() {
            return Err(
                "other_records needs person_record, which lists the fields of a person's own record".to_owned(),
            );
        }
        let mut entries: Vec<_> = file.fields.into_iter().collect();
        while let Some((field, entry)) = entries.pop() {
            match entry {
                FieldEntry::Nested(nested) => {
                    entries.extend(
                        nested
                            .into_iter()
                            .map(|(name, entry)| (format!("{field}.{name}"), entry)),
                    );
                }
                FieldEntry::Kind(spelling) => {
                    let earlier = rules.add(Rule::new(&field, &spelling)?);
                    if let Some(earlier) = earlier.filter(|earlier| earlier.spelling != spelling.trim()) {
                        return Err(format!(
                            "'{}' and '{field}' are the same field, with different kinds",
                            earlier.field
                        ));
                    }
                }
            }
        }
        Ok(rules)
    }

    /// Returns the rules as TOML.
    pub fn to_toml(&self) -> String {
        let quote = |text: &str| toml::Value::from(text).to_string();
        let mut text = format!(
            "# Requests that may pass in addition to GET and HEAD, such as \"POST /patient/*/notes\".\nallow = {}\n\
             # MCP tools whose results have no personal data, such as \"list_*\".\nplain = {}\n\
             # Whether free text needs --finder.\nfinder = {}\n{}{}{}\n[fields]\n",
            toml::Value::from(self.allow.clone()),
            toml::Value::from(self.plain.clone()),
            self.needs_finder,
            match self.is_fhir {
                true => "# An element of FHIR R4 without a rule below gets that of its type.\nstandard = \"fhir\"\n",
                false => "",
            },
            self.sources.to_toml(),
            match self.is_fhir {
                true => "",
                false => "\n# A field without a rule is removed.",
            }
        );
        // Earlier releases reject these settings.
        if self.record_forms.are_known() {
            let line = |form: &FieldList| format!("  {},\n", toml::Value::from(form.names()));
            let forms = format!(
                "# In a response, an id beside only these fields is a person's.\nperson_record = {}\n\
                 # Otherwise, an id beside the fields in one of these lists is that of a visit, a drug or the like.\n\
                 other_records = [\n{}]\n",
                toml::Value::from(self.record_forms.names_in_person()),
                self.record_forms.others.iter().map(line).collect::<String>(),
            );
            text.insert_str(0, &forms);
        }
        if self.has_whole_events {
            text.insert_str(0, "whole_events = true\n");
        }
        if self.keeps_positions {
            text.insert_str(0, "keep_positions = true\n");
        }
        for (setting, names) in [
            ("may_replace", &self.may_replace),
            ("new_dates", &self.new_dates),
            ("new_numbers", &self.new_numbers),
            ("writes", &self.writes),
        ] {
            if !names.is_empty() {
                text.insert_str(0, &format!("{setting} = {}\n", toml::Value::from(names.clone())));
            }
        }
        let namesakes: Vec<Rule> = self
            .kept_namesakes
            .iter()
            .map(|field| Rule::built_in(field, "keep", Kind::Keep))
            .collect();
        let mut rules: Vec<&Rule> = self.iter().chain(&namesakes).collect();
        rules.sort_by_key(|rule| &rule.field);
        for rule in rules {
            // Writing to a string cannot fail.
            let _ = writeln!(
                text,
                "{} = {}",
                serde_json::Value::from(&*rule.field),
                quote(&rule.spelling)
            );
        }
        text
    }
}
