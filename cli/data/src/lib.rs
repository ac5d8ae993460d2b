//! `symbolon data`, and the tokenization in `run` and `mcp serve` (docs/tokenization.md).
//!
//! The crate `symbolon-tokenizer` computes the stand-ins. This one keeps rules and keys in the cluster, where they are
//! ordinary secrets, so nodes know nothing of tokenization.
#![forbid(unsafe_code)]

pub mod add;
mod api;
mod api_response;
mod approval_ends;
mod disguised_stand_ins;
pub mod erase;
mod fhir_patches;
mod finder;
mod general_tools;
pub mod hide;
mod input;
mod named_people;
mod origin;
mod people;
pub mod policies;
mod prompts;
mod proposed_rules;
mod related_ids;
mod replaced_members;
mod request_checks;
pub mod reveal;
mod rule_set;
mod rule_set_folders;
pub mod seen;
mod session;
mod stale_integers;
mod stated_sources;
mod update_expressions;
mod write_conditions;
mod write_scripts;
mod written_dates;
mod written_fields;
mod written_notes;
mod written_numbers;
mod written_paths;
mod written_statements;

pub use api::ApiFilter;
pub use finder::Finder;
pub use general_tools::has_writing_method;
pub use named_people::{has_parameters, is_mutation, is_sql_write};
pub use origin::{Origin, SharedStandIns};
pub use people::read_key;
pub use prompts::PromptFilter;
pub use related_ids::{RELATION_VALUE, is_relation};
pub use replaced_members::has_writing_name;
pub use rule_set::{KeySummary, RuleSet, is_hidden_metadata, read_attached_rule_set, rekey};
pub use rule_set_folders::RuleSetFolders;
pub use session::{Session, SessionOptions, TokenizedValues};
