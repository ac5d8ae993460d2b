//! Replaces personal data with stand-ins, by rules for each field (docs/specs/tokenization.md).
//!
//! This crate does no IO. Its caller looks up what a record needs between two passes:
//!
//! ```text
//! bytes ─► RecordReader ─► Tokenizer::plan ─► Document ─► (people's keys, names in text) ─► Tokenizer::tokenize
//! ```
#![forbid(unsafe_code)]

mod birthdays;
mod captions;
mod common_days;
mod csv;
mod date_guess;
mod dates;
mod document;
mod doubtful_members;
mod echoes;
mod encoding;
mod envelopes;
mod error;
mod escapes;
mod fhir;
mod field_errors;
pub mod field_names;
mod field_words;
mod flattened_columns;
mod free_text;
mod groups;
mod hidden_notes;
mod implied_owners;
mod incomplete_members;
pub mod json;
mod keyed_records;
mod keys;
mod known_person;
mod known_values;
mod links;
mod lost_owners;
mod markup;
mod member_names;
mod moved_dates;
mod name_matches;
mod name_owners;
mod nearby_values;
mod note_dates;
mod notices;
mod numbers;
mod object_members;
mod ordinary_words;
mod owners;
mod partial_dates;
mod patterns;
mod person_fields;
mod person_ids;
mod place;
mod planner;
mod positions;
pub mod prompt;
pub mod proposal;
pub mod python;
mod quick_search;
mod reader;
mod recent;
mod record_forms;
mod related_people;
mod removed_values;
mod restore;
mod reveal;
mod rows;
mod rules;
mod scalars;
mod spread_names;
mod stand_ins;
mod text;
mod time_of_day;
mod tokenizer;
mod units;
mod value_classes;
mod value_forms;
mod value_searcher;

pub use csv::Columns;
pub use document::Document;
pub use echoes::{OpenRequest, RestoredValue};
pub use encoding::is_encoding;
pub use envelopes::FIELD_GROUPS;
pub use error::Error;
pub use escapes::unescape;
pub use fhir::{FHIR_RULES, RELEASED_FHIR_RULES};
pub use field_words::field_words;
pub use implied_owners::{Evidence, ImpliedOwner};
pub use incomplete_members::Loss;
pub use keys::{
    KeyVersion, Keys, Person, PersonToken, find_tokens, in_original_case, is_integer_stand_in, is_name_token,
    with_plain_hyphens, with_usual_prefixes,
};
pub use links::{ContinuedRequest, Link, page_parameter};
pub use markup::Markup;
pub use nearby_values::EarlierNames;
pub use notices::{Notice, NoticeKind};
pub use person_fields::{is_general_key, is_second_id};
pub use person_ids::{id_in_link, ids_in_cell, is_plain_id, long_salesforce_id, unpadded_spelling, usual_spelling};
pub use reader::{Format, Record, RecordReader};
pub use record_forms::{FieldList, RecordForms, SampledForms, is_common_field};
pub use restore::{IssuedStandIns, expanded_integer};
pub use reveal::{RevealedFile, TokenizedFile};
pub use rules::{Parameter, Rule, Rules, Source, SourceKind, Sources, StatedRequest, WrittenDate};
pub use tokenizer::{FormCounts, Lookups, Outcome, StandIn, StandInKind, Tokenizer};

/// The query parameter that repeats the token of a link.
pub const LINK_PARAMETER: &str = "symbolon-link";
/// The maximum size in bytes of one record: a JSON document, a CSV row or an event.
pub const RECORD_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum number of values in one JSON document. With the limits below, it keeps the memory for a record under eight
/// times [`RECORD_BYTES_MAX`].
pub const VALUES_MAX: usize = 1_000_000;
/// The maximum number of cells in a row, as in Excel.
pub const COLUMNS_MAX: usize = 16_384;
/// The maximum size in bytes of a text that is searched for values.
pub const TEXT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The maximum number of values that are found in the texts of one record, or in one text of a prompt.
pub const REPLACEMENTS_MAX: usize = 200_000;
/// The maximum nesting of objects and arrays. FHIR bundles need about 15 levels.
pub const DEPTH_MAX: usize = 64;

/// Returns the maximum number of values in a document with this size in bytes, not counting its indentation.
fn values_max(size: usize) -> usize {
    if size > 24 * 1024 * 1024 {
        VALUES_MAX / 4
    } else {
        VALUES_MAX
    }
}

/// Compiles one of this crate's constant regular expressions.
#[expect(clippy::expect_used, reason = "the tests use every expression")]
fn compile(expression: &str) -> regex::Regex {
    regex::Regex::new(expression).expect("a valid regular expression")
}
