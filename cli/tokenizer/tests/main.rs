//! All tests of this crate's public interface. They form one program, which links faster than several.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod divided_values;
mod doubtful_members;
mod erasures;
mod fhir;
mod flattened_columns;
mod formats;
mod frameworks;
mod free_text;
mod kept_values;
mod kinds;
mod known_values;
mod maps_and_members;
mod nearby_values;
mod note_dates;
mod notes;
mod other_owners;
mod owners;
mod prompts;
mod properties;
mod proposals;
mod record_forms;
mod requests;
mod responses;
mod revealed_files;
mod revealing_values;
mod similar_headings;
mod spellings;
mod spread_values;
mod uncertain_owners;
mod whole_documents;

use std::sync::Arc;

use symbolon_crypto::secret::Secret;
use symbolon_tokenizer::{
    Error, Format, IssuedStandIns, KeyVersion, Keys, Lookups, Person, RecordReader, Rules, Tokenizer,
};

/// Returns the 32 bytes from `first` on. The specification's vectors use such keys.
fn key(first: u8) -> Secret<32> {
    Secret::fill(|bytes| *bytes = std::array::from_fn(|position| first + position as u8))
}

/// A tokenizer with everything that its caller keeps.
struct Run {
    tokenizer: Tokenizer,
    lookups: Lookups,
    issued: IssuedStandIns,
}

impl Run {
    /// Creates a run with rules such as `id=person; name=name`.
    fn new(fields: &str) -> Self {
        Self::with_rules(rules(fields), false)
    }

    fn with_rules(rules: Rules, stores_people: bool) -> Self {
        Self::with_keys(rules, stores_people, KeyVersion::One)
    }

    fn with_keys(rules: Rules, stores_people: bool, version: KeyVersion) -> Self {
        Self {
            tokenizer: Tokenizer::new(rules, Keys::new(key(0), key(32), stores_people, version), true),
            lookups: Lookups::default(),
            issued: IssuedStandIns::default(),
        }
    }

    /// Tokenizes `input`, which arrives in chunks of `chunk_bytes`.
    fn stream(&mut self, input: &[u8], format: Option<Format>, chunk_bytes: usize) -> Result<Vec<u8>, Error> {
        let mut reader = RecordReader::new(format);
        if self.tokenizer.keys().version() == KeyVersion::Two {
            reader.expect_unknown_headers();
        }
        let mut output = Vec::new();
        for chunk in input.chunks(chunk_bytes).chain([&[][..]]) {
            reader.push(chunk, chunk.is_empty())?;
            let mut text = String::new();
            while let Some(record) = reader.next_record(&|cell| self.tokenizer.header_score(cell))? {
                let document = self.tokenizer.plan_response(record, None, self.lookups.is_error);
                let mut stand_ins = Vec::new();
                let outcome = self.tokenizer.tokenize(&document, &self.lookups, &mut stand_ins);
                reader.write(&document, &outcome, &mut text);
                self.issued.remember(stand_ins);
            }
            output.extend(reader.encode(text));
        }
        Ok(output)
    }

    fn hide(&mut self, input: &str) -> String {
        String::from_utf8(self.stream(input.as_bytes(), None, usize::MAX).unwrap()).unwrap()
    }

    /// Gives the run the stored key of the person with this id.
    fn release(&mut self, id: &str) {
        let token = self.tokenizer.keys().person_token(id);
        self.lookups.people.insert(token, Arc::new(Person::new(token, key(64))));
    }

    fn prompt(&mut self, text: &str) -> String {
        let mut stand_ins = Vec::new();
        let shown = self
            .tokenizer
            .tokenize_text(text, &self.lookups, &mut stand_ins)
            .unwrap();
        self.issued.remember(stand_ins);
        shown
    }

    fn json(&mut self, input: &serde_json::Value) -> serde_json::Value {
        serde_json::from_str(&self.hide(&input.to_string())).unwrap()
    }
}

fn rules(fields: &str) -> Rules {
    let mut rules = Rules::default();
    for (field, kind) in fields.split(';').map(|rule| rule.trim().split_once('=').unwrap()) {
        rules.set(symbolon_tokenizer::Rule::new(field, kind).unwrap());
    }
    rules
}

/// Replaces each data token with `_`.
fn blank(text: &str) -> String {
    let tokens: Vec<_> = symbolon_tokenizer::find_tokens(text).collect();
    let mut text = text.to_owned();
    tokens
        .into_iter()
        .rev()
        .for_each(|token| text.replace_range(token, "_"));
    text
}
