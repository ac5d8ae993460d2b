//! Writes data to stdout: tables for people, JSON, JSON lines or YAML for programs, and single fields for shell
//! scripts.

use std::io::{self, IsTerminal, Write};

use comfy_table::{ContentArrangement, Table, presets};
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};
use serde_json::Value;
use similar::TextDiff;
use symbolon_policy::is_deceptive;

use crate::failure::{Error, local, usage};

/// The output format that `--output` selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Aligned columns, for people
    #[default]
    Table,
    /// One document
    Json,
    /// One JSON object on each line
    Jsonl,
    /// One document
    Yaml,
}

/// One object of output, as an ordered list of named fields. By convention, names end with the unit, times are in RFC
/// 3339, and bytes are in hex.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Record(Vec<(&'static str, Value)>);

impl Record {
    /// Creates a record without fields.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a field.
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.0.push((name, value.into()));
        self
    }

    /// Keeps only these fields, in the record's order.
    pub fn only(mut self, names: &[&str]) -> Self {
        self.0.retain(|(name, _)| names.contains(name));
        self
    }

    /// Returns the text of a field, or an empty string if there is none.
    pub fn text(&self, name: &str) -> &str {
        self.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns whether the record has this field.
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    fn get(&self, name: &str) -> Option<&Value> {
        self.0.iter().find(|(field, _)| *field == name).map(|(_, value)| value)
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|(name, _)| *name)
    }
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.0.len()))?;
        for (name, value) in &self.0 {
            map.serialize_entry(name, value)?;
        }
        map.end()
    }
}

/// The output settings, which determine how records are written to stdout.
#[derive(Debug, Clone, Default)]
pub struct Output {
    /// The format that `--output` selects.
    pub format: Format,
    /// The only field to print, from `--field`.
    pub field: Option<String>,
}

impl Output {
    /// Returns whether the output is a table for people, which should be short.
    pub fn is_human_readable(&self) -> bool {
        self.format == Format::Table && self.field.is_none()
    }

    /// Writes a table for people. Each record comes with a line of details that is too wide for a column, and is
    /// printed below its row.
    pub fn list_with_details(&self, rows: &[(Record, String)], empty_message: &str) -> Result<(), Error> {
        if rows.is_empty() {
            say(empty_message);
        }
        write_all(&table_with_details(rows))
    }

    /// Writes a list of records to stdout. For an empty table, prints `empty_message` on stderr instead.
    pub fn list(&self, records: &[Record], empty_message: &str) -> Result<(), Error> {
        if records.is_empty() && self.format == Format::Table {
            say(empty_message);
        }
        write_all(&self.render_list(records)?)
    }

    /// Writes a single record to stdout.
    pub fn one(&self, record: &Record) -> Result<(), Error> {
        write_all(&self.render_one(record)?)
    }

    /// Writes one record of a stream immediately: a JSON line for programs, or a plain line for people.
    pub fn stream(&self, record: &Record, line: &str) -> Result<(), Error> {
        match (&self.field, self.format) {
            (None, Format::Table) => write_all(&format!("{}\n", printable(line))),
            (None, _) => write_all(&json_line(record)?),
            (Some(_), _) => self.one(record),
        }
    }

    /// Writes one result of a continuous output, like [`Self::stream`]. Returns false if the reader has closed the
    /// pipe.
    pub fn stream_until_closed(&self, record: &Record, line: &str) -> Result<bool, Error> {
        let text = match (&self.field, self.format) {
            (Some(field), _) => render_field(record, field)?,
            (None, Format::Table) => format!("{}\n", printable(line)),
            (None, _) => json_line(record)?,
        };
        write_or_closed(text.as_bytes())
    }

    fn render_list(&self, records: &[Record]) -> Result<String, Error> {
        if let Some(field) = &self.field {
            return records.iter().map(|record| render_field(record, field)).collect();
        }
        match self.format {
            Format::Table => Ok(table(records)),
            Format::Json => json(&records),
            Format::Jsonl => records.iter().map(json_line).collect(),
            Format::Yaml => yaml(&records),
        }
    }

    fn render_one(&self, record: &Record) -> Result<String, Error> {
        if let Some(field) = &self.field {
            return render_field(record, field);
        }
        match self.format {
            Format::Table => {
                let width = record.names().map(str::len).max().unwrap_or(0);
                let line = |(name, value): &(&str, Value)| format!("{:width$}  {}\n", heading(name), cell(value));
                Ok(record.0.iter().map(line).collect())
            }
            Format::Json => json(record),
            Format::Jsonl => json_line(record),
            Format::Yaml => yaml(record),
        }
    }
}

fn render_field(record: &Record, field: &str) -> Result<String, Error> {
    let value = record.get(field).ok_or_else(|| {
        let names: Vec<&str> = record.names().collect();
        usage(format!("there is no field '{field}'")).next(format!("one of: {}", names.join(", ")))
    })?;
    Ok(format!("{}\n", cell(value)))
}

fn heading(name: &str) -> String {
    name.replace('_', " ")
}

/// Formats a value for a table. An empty value becomes `-`, and lists are joined with commas.
fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if text.is_empty() => "-".to_owned(),
        Value::String(text) => printable(text),
        Value::Array(items) if items.is_empty() => "-".to_owned(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// Replaces the characters with which untrusted text could control the terminal, or hide or reorder output.
pub fn printable(text: &str) -> String {
    text.chars()
        .map(|c| if is_deceptive(c) { '\u{fffd}' } else { c })
        .collect()
}

/// Returns a line diff of two texts, with one line of context.
pub fn line_diff(before: &str, after: &str) -> String {
    let mut diff = String::new();
    let changes = TextDiff::from_lines(before, after);
    for group in changes.grouped_ops(1) {
        for change in group.iter().flat_map(|part| changes.iter_changes(part)) {
            let line = printable(&change.value().trim_end_matches(['\n', '\r']).replace('\t', "    "));
            diff.push_str(&format!("{} {line}\n", change.tag()));
        }
    }
    diff
}

/// Formats records as a table for people.
pub fn table(records: &[Record]) -> String {
    let Some(first) = records.first() else {
        return String::new();
    };
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(first.names().map(|name| heading(name).to_uppercase()));
    for record in records {
        table.add_row(record.0.iter().map(|(_, value)| cell(value)));
    }
    let lines = table.to_string();
    // Cells are padded on both sides; remove the outer spaces, because people copy lines.
    lines
        .lines()
        .map(|line| format!("{}\n", line.strip_prefix(' ').unwrap_or(line).trim_end()))
        .collect()
}

fn table_with_details(rows: &[(Record, String)]) -> String {
    let records: Vec<Record> = rows.iter().map(|(record, _)| record.clone()).collect();
    let table = table(&records);
    let details = std::iter::once("").chain(rows.iter().map(|(_, details)| details.as_str()));
    let lines = table.lines().zip(details).map(|(line, detail)| match detail {
        "" => format!("{line}\n"),
        detail => format!("{line}\n    {}\n", printable(detail)),
    });
    lines.collect()
}

fn json(value: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string_pretty(value)
        .map(|text| text + "\n")
        .map_err(|error| local(format!("JSON: {error}")))
}

/// Formats a record as one line of JSON.
pub fn json_line(value: &Record) -> Result<String, Error> {
    serde_json::to_string(value)
        .map(|text| text + "\n")
        .map_err(|error| local(format!("JSON: {error}")))
}

/// Formats a value as a YAML document.
pub fn yaml(value: &impl Serialize) -> Result<String, Error> {
    let text = serde_saphyr::to_string(value).map_err(|error| local(format!("YAML: {error}")))?;
    Ok(if text.ends_with('\n') { text } else { text + "\n" })
}

/// Writes to stdout. A closed pipe is not an error, because its reader has seen enough.
pub fn write_all(text: &str) -> Result<(), Error> {
    write_bytes(text.as_bytes())
}

/// Writes raw bytes to stdout. A closed pipe is not an error.
pub fn write_bytes(bytes: &[u8]) -> Result<(), Error> {
    write_or_closed(bytes).map(|_| ())
}

/// Writes to stdout, and returns false if the reader has closed the pipe.
fn write_or_closed(bytes: &[u8]) -> Result<bool, Error> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(local(format!("stdout: {error}"))),
    }
}

/// Prints a message on stderr. The commands in it get the options that have selected the cluster.
pub fn say(text: &str) {
    let text = crate::suggestions::with_cluster_options(text);
    let mut stderr = io::stderr().lock();
    // While a command has the terminal, a new line needs a carriage return.
    let end = if stderr.is_terminal() { "\r\n" } else { "\n" };
    // If stderr is closed, nobody reads the message.
    let _ = write!(stderr, "{text}{end}");
}

/// Prints the suggested next steps on stderr, one per line.
pub fn say_next(steps: &[String]) {
    steps.iter().for_each(|step| say(&format!("  next     {step}")));
}

/// Formats a number with commas as thousands separators.
pub fn with_thousands_separators(number: u64) -> String {
    let digits = number.to_string();
    let groups = digits.as_bytes().rchunks(3).rev();
    let groups: Vec<String> = groups
        .map(|group| String::from_utf8_lossy(group).into_owned())
        .collect();
    groups.join(",")
}

/// Formats a count with its noun, in the singular or plural.
pub fn format_count(count: usize, singular: &str, plural: &str) -> String {
    format!("{count} {}", if count == 1 { singular } else { plural })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn records() -> Vec<Record> {
        vec![
            Record::new()
                .with("name", "stripe")
                .with("version", 3)
                .with("groups", json!(["a", "b"])),
            Record::new()
                .with("name", "db\u{1b}[2J")
                .with("version", Value::Null)
                .with("groups", json!([])),
        ]
    }

    fn output(format: Format) -> Output {
        Output { format, field: None }
    }

    #[test]
    fn a_table_has_headings_and_cannot_steer_the_terminal() {
        insta::assert_snapshot!(output(Format::Table).render_list(&records()).unwrap(), @r"
        NAME    VERSION  GROUPS
        stripe  3        a, b
        db�[2J  -        -
        ");
    }

    #[test]
    fn text_too_wide_for_a_table_follows_below_the_row() {
        let [first, second] = <[Record; 2]>::try_from(records()).unwrap();
        insta::assert_snapshot!(table_with_details(&[(first, "permit \"a\"".into()), (second, String::new())]), @r#"
        NAME    VERSION  GROUPS
        stripe  3        a, b
            permit "a"
        db�[2J  -        -
        "#);
    }

    #[test]
    fn one_object_is_shown_line_by_line() {
        insta::assert_snapshot!(output(Format::Table).render_one(&records()[0]).unwrap(), @r"
        name     stripe
        version  3
        groups   a, b
        ");
    }

    #[test]
    fn fields_keep_their_order_in_every_format() {
        insta::assert_snapshot!(output(Format::Jsonl).render_list(&records()).unwrap(), @r#"
        {"name":"stripe","version":3,"groups":["a","b"]}
        {"name":"db\u001b[2J","version":null,"groups":[]}
        "#);
        insta::assert_snapshot!(output(Format::Yaml).render_one(&records()[0]).unwrap(), @r"
        name: stripe
        version: 3
        groups:
        - a
        - b
        ");
        let parsed: Value = serde_json::from_str(&output(Format::Json).render_list(&records()).unwrap()).unwrap();
        assert_eq!(
            parsed,
            json!([{"name": "stripe", "version": 3, "groups": ["a", "b"]},
            {"name": "db\u{1b}[2J", "version": null, "groups": []}])
        );
    }

    #[test]
    fn a_field_is_given_bare_and_a_wrong_one_names_the_others() {
        let bare = Output {
            format: Format::Json,
            field: Some("name".into()),
        };
        assert_eq!(bare.render_one(&records()[0]).unwrap(), "stripe\n");
        let misspelled = Output {
            format: Format::Json,
            field: Some("nam".into()),
        };
        let error = misspelled.render_one(&records()[0]).unwrap_err().to_string();
        assert!(
            error.contains("'nam'") && error.contains("name, version, groups"),
            "{error}"
        );
    }

    #[test]
    fn large_numbers_are_grouped() {
        for (number, text) in [(0, "0"), (999, "999"), (1_000, "1,000"), (12_345_678, "12,345,678")] {
            assert_eq!(with_thousands_separators(number), text);
        }
    }
}
