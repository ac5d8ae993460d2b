//! What the rules know about FHIR R4: its types, its references, and how a resource stays valid and keeps its meaning.

mod definitions;
mod kept_values;
mod mask;
mod planning;
mod primitive_extensions;
mod references;

use std::sync::LazyLock;

pub(crate) use definitions::{Definition, Element};
pub(crate) use kept_values::may_have_id_in_url;
pub(crate) use mask::{MASKED, Mask, is_mask};
pub(crate) use planning::{FhirPlace, imitates_resource, is_conditional_patch, is_not_applicable, new_patient_in};
pub(crate) use references::{Reference, identifier_of_patient, rewrite_query};

use crate::rules::Rules;

/// The built-in rules for FHIR R4, as TOML.
pub const FHIR_RULES: &str = r#"standard = "fhir"
[fields]
"Patient.id" = "person"
"extension" = "remove"
"#;

/// The rules that earlier releases have copied into each rule set for FHIR.
pub const RELEASED_FHIR_RULES: &str = include_str!("released.toml");

/// Returns [`RELEASED_FHIR_RULES`], parsed.
#[expect(clippy::expect_used, reason = "the tests use these rules")]
pub(crate) fn released_rules() -> &'static Rules {
    static RULES: LazyLock<Rules> = LazyLock::new(|| Rules::parse(RELEASED_FHIR_RULES).expect("valid rules"));
    &RULES
}

/// The elements of FHIR that have the version of a resource.
pub(crate) const VERSION_ELEMENTS: [&str; 4] = ["versionId", "etag", "ifMatch", "ifNoneMatch"];
