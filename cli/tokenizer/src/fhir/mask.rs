//! What takes the place of an element that cannot be shown, and must not be missing.

use super::definitions::Element;
use crate::free_text::REMOVED;
use crate::json::Value;

/// The code with which FHIR's extension `data-absent-reason` says that a value is withheld.
pub(crate) const MASKED: &str = "masked";

/// The placeholder that says that an element was hidden.
#[derive(Clone, Copy)]
pub(crate) struct Mask(pub(super) &'static Element);

impl Mask {
    /// Returns the word that says what has happened. Text gets one that every client accepts.
    pub(crate) fn word(self, name: &str) -> &'static str {
        // Each choice that allows bytes allows a string too.
        match ["text", "label", "alias"].contains(&self.0.target) || name == "valueBase64Binary" {
            true => REMOVED,
            false => MASKED,
        }
    }

    /// Returns the member that says that the element `name` is masked.
    pub(crate) fn member(self, name: &str) -> (String, Value) {
        let (name, value) = match self.word(name) {
            REMOVED => (name.replace("valueBase64Binary", "valueString"), Value::text(REMOVED)),
            _ if self.0.is_primitive() => (format!("_{name}"), masked_element()),
            _ => (name.to_owned(), masked_element()),
        };
        match self.0.is_repeated {
            true => (name, Value::Array(vec![value])),
            false => (name, value),
        }
    }
}

/// Returns whether a shown `value` is a mask. An element that has its own value never has an extension.
pub(crate) fn is_mask(value: &Value) -> bool {
    match value {
        Value::Array(items) => matches!(&**items, [item] if is_mask(item)),
        Value::Object(members) => members.len() == 1 && value.member("extension").is_some(),
        value => value.as_text() == Some(REMOVED),
    }
}

fn masked_element() -> Value {
    let extension = Value::Object(vec![
        (
            "url".to_owned(),
            Value::text("http://hl7.org/fhir/StructureDefinition/data-absent-reason"),
        ),
        ("valueCode".to_owned(), Value::text(MASKED)),
    ]);
    Value::Object(vec![("extension".to_owned(), Value::Array(vec![extension]))])
}
