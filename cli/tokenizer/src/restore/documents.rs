//! Turns back the stand-ins in a JSON document, and gives each id the type that it has had.

use serde_json::value::RawValue;

use super::{IssuedStandIns, expanded_integer};
use crate::Error;
use crate::field_names::{is_foreign_key, precedes_person};
use crate::json::{EditedJson, Node, Scalar, Value, is_number, names_and_values, parse_raw};
use crate::person_fields::is_named_id;
use crate::tokenizer::JsonType;
use crate::value_classes::name_checksum;

/// The names under which a tool takes an object with its arguments.
const ARGUMENT_GROUPS: [&str; 7] = ["params", "input", "args", "arguments", "request", "req", "options"];

/// The place of a value in the JSON of a request.
#[derive(Clone, Copy, Default)]
struct JsonPlace {
    /// The number of objects and arrays around it.
    depth: usize,
    /// The number of objects among them.
    level: usize,
    /// The number of levels whose types a schema has fixed.
    typed_levels: usize,
    /// A checksum of the name of its member, if that is named like an id.
    id_field: Option<u16>,
    /// Whether a neighbour of its member names that field.
    has_named_field: bool,
    /// Whether its document is inside a string.
    is_embedded: bool,
}

impl IssuedStandIns {
    /// Turns back the stand-ins in the strings and numbers of a JSON document. All other bytes stay.
    pub fn restore_json(&mut self, json: &str) -> Result<String, Error> {
        self.restore_document(json, JsonPlace::default())
    }

    /// Does the same for the arguments of a tool. Its schema has fixed their own types, but not those in a filter.
    pub fn restore_arguments(&mut self, json: &str) -> Result<String, Error> {
        let place = JsonPlace {
            typed_levels: 1,
            ..JsonPlace::default()
        };
        self.restore_document(json, place)
    }

    fn restore_document(&mut self, json: &str, place: JsonPlace) -> Result<String, Error> {
        let mut edited = EditedJson::new(json);
        self.restore_values(parse_raw(json)?, place, &mut edited)?;
        Ok(edited.finish())
    }

    fn restore_values(&mut self, raw: &RawValue, place: JsonPlace, edited: &mut EditedJson<'_>) -> Result<(), Error> {
        let inner = JsonPlace {
            depth: place.depth + 1,
            ..place
        };
        match Node::of(raw, place.depth)? {
            Node::Null | Node::InvalidString => {}
            // Many tools take their filter as a string of JSON, in which an id needs its type too.
            Node::Scalar(value) if !place.is_embedded && is_document_with_token(value.as_str()) => {
                let place = JsonPlace {
                    is_embedded: true,
                    ..JsonPlace::default()
                };
                let restored = self.restore_document(value.as_str(), place)?;
                edited.replace(raw, &value, restored);
            }
            Node::Scalar(value) => {
                let integer = expanded_integer(value.as_str()).filter(|_| matches!(value, Scalar::Literal(_)));
                let text = integer.as_deref().unwrap_or(value.as_str());
                let restored = self.restore(text)?;
                let field = place.id_field.filter(|_| place.level > place.typed_levels);
                // A database such as MongoDB finds nothing for an id of another type.
                match field.and_then(|field| self.originals.get(text)?.json_type(field)) {
                    _ if restored == text => {}
                    Some(JsonType::Number) if is_number(&restored) => edited.replace_with_json(raw, restored),
                    // Outside a filter, even APIs that show this form expect a string.
                    Some(JsonType::ObjectId) if place.level > 1 => {
                        edited.replace_with_json(raw, serde_json::json!({"$oid": restored}).to_string());
                    }
                    _ => edited.replace(raw, &value, restored),
                }
            }
            Node::Array(items) => {
                for item in items {
                    self.restore_values(item, inner, edited)?;
                }
            }
            Node::Object(members) => {
                let raw_names = names_and_values(raw)?.step_by(2);
                let named_field = named_id_field(&members);
                for (raw_name, (name, member)) in raw_names.zip(members) {
                    let is_operator = ["eq", "equals", "ne", "neq", "not", "in", "nin", "notIn"]
                        .contains(&name.trim_start_matches(['$', '_']));
                    let has_operand = ["any", "match", "value", "values"].contains(&name.as_str());
                    self.restore_values(
                        raw_name,
                        JsonPlace {
                            id_field: None,
                            ..inner
                        },
                        edited,
                    )?;
                    let id_field = has_ids(&name)
                        .then(|| name_checksum(&name))
                        .or(named_field.filter(|_| has_operand))
                        .or(place
                            .id_field
                            .filter(|_| is_operator || has_operand && place.has_named_field));
                    let level = place.level + 1;
                    // Some SDKs put all arguments into one object, which has a schema too.
                    let has_arguments = level == place.typed_levels && ARGUMENT_GROUPS.contains(&name.as_str());
                    self.restore_values(
                        member,
                        JsonPlace {
                            id_field,
                            has_named_field: named_field.is_some(),
                            level,
                            typed_levels: place.typed_levels + usize::from(has_arguments),
                            ..inner
                        },
                        edited,
                    )?;
                }
            }
        }
        Ok(())
    }
}

fn is_document_with_token(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && text.contains("TKN-") && Value::parse(text).is_ok()
}

/// Returns whether a member of this `name` has ids.
fn has_ids(name: &str) -> bool {
    is_named_id(name) || is_foreign_key(name.trim_end_matches('s')) || precedes_person(name)
}

/// Returns a checksum of the field of ids that one of the `members` names, as in `{"field": "patient_id", "value": …}`.
fn named_id_field(members: &[(String, &RawValue)]) -> Option<u16> {
    let (_, path) = members
        .iter()
        .find(|(name, _)| ["field", "key", "path"].contains(&&**name))?;
    let name = path
        .get()
        .strip_prefix('"')?
        .trim_end_matches('"')
        .rsplit(['/', '.'])
        .next()?;
    has_ids(name).then(|| name_checksum(name))
}
