//! Replaces personal data with stand-ins, by rules for each field (docs/specs/tokenization.md).
//!
//! This crate does no IO. Its caller looks up what a record needs between two passes:
//!
//! ```text
//! bytes ─► RecordReader ─► Tokenizer::plan ─► Document ─► (people's keys, names in text) ─► Tokenizer::tokenize
//! ```
#![forbid(unsafe_code)]

mod csv;
mod dates;
mod document;
mod encoding;
mod error;
pub mod json;
mod keys;
mod known_values;
mod notices;
mod numbers;
pub mod prompt;
pub mod proposal;
pub mod python;
mod reader;
mod recent;
mod restore;
mod rules;
mod text;
mod tokenizer;

pub use document::Document;
pub use error::Error;
pub use keys::{Keys, Person, PersonToken, find_tokens};
pub use notices::{Notice, NoticeKind};
pub use reader::{Format, Record, RecordReader};
pub use restore::IssuedStandIns;
pub use rules::{FHIR_RULES, Rule, Rules};
pub use tokenizer::{Lookups, Outcome, StandIn, StandInKind, Tokenizer};

/// The maximum size in bytes of one record: a JSON document, a CSV row or an event.
pub const RECORD_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum nesting of objects and arrays. FHIR bundles need about 15 levels.
pub const DEPTH_MAX: usize = 64;

/// Compiles one of this crate's constant regular expressions.
#[expect(clippy::expect_used, reason = "the tests use every expression")]
fn compile(expression: &str) -> regex::Regex {
    regex::Regex::new(expression).expect("a valid regular expression")
}
