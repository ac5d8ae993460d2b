//! The types of FHIR R4 with a rule for each element, as `scripts/fhir_definitions.py` has derived them from the standard.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};

use crate::dates::Shift;
use crate::json::Value;
use crate::rules::{Kind, Rule};

static DEFINITIONS: LazyLock<HashMap<&str, Definition>> = LazyLock::new(|| {
    let lines = include_str!("r4.txt").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(parse_definition).collect()
});

/// A resource, a data type, or a part of one.
pub(crate) struct Definition {
    base: &'static str,
    pub(crate) is_resource: bool,
    /// Whether the type describes no person, so that its dates and texts are not personal data.
    pub(crate) is_public: bool,
    /// Whether a resource of this type names the patient whom it is about.
    pub(crate) has_subject: bool,
    elements: HashMap<&'static str, Element>,
}

/// One JSON member of a type.
pub(crate) struct Element {
    /// The name of the element's type, or for a primitive value, of its kind.
    pub(crate) target: &'static str,
    /// The built-in rule for a primitive value.
    pub(crate) rule: Option<Arc<Rule>>,
    pub(crate) is_required: bool,
    /// Whether the element changes the meaning of its parent, as `doNotPerform` does.
    pub(crate) is_modifier: bool,
    pub(crate) is_repeated: bool,
}

impl Definition {
    /// Returns the definition of `object`, which is a resource or the value of `element`.
    pub(crate) fn of(object: &Value, element: Option<&Element>) -> Option<&'static Self> {
        match element.filter(|element| element.target != "Resource") {
            Some(element) => DEFINITIONS.get(element.target),
            None => Self::of_resource(object.member("resourceType")?.as_text()?),
        }
    }

    pub(crate) fn of_resource(type_name: &str) -> Option<&'static Self> {
        DEFINITIONS.get(type_name).filter(|definition| definition.is_resource)
    }

    /// Returns the name and the kind of each primitive element of each type.
    pub(crate) fn built_in_kinds() -> impl Iterator<Item = (&'static str, Kind)> {
        let elements = DEFINITIONS.values().flat_map(|definition| &definition.elements);
        let primitives = elements.filter(|(_, element)| element.is_primitive());
        primitives.map(|(name, element)| (*name, element.rule.as_ref().map_or(Kind::Remove, |rule| rule.kind)))
    }

    /// Returns whether a resource or an element has this name, in any case.
    pub(crate) fn has_name(name: &str) -> bool {
        let elements = DEFINITIONS.values().flat_map(|definition| definition.elements.keys());
        let mut names = DEFINITIONS.keys().chain(elements).chain([&"resourceType"]);
        names.any(|other| other.eq_ignore_ascii_case(name))
    }

    /// Returns the element with this name, which may be inherited.
    pub(crate) fn element(&'static self, name: &str) -> Option<&'static Element> {
        let mut types = std::iter::successors(Some(self), |definition| DEFINITIONS.get(definition.base));
        types.find_map(|definition| definition.elements.get(name))
    }
}

impl Element {
    pub(crate) fn is_primitive(&self) -> bool {
        self.target.starts_with(char::is_lowercase)
    }

    /// Returns whether the element is a coding, or has a value that the built-in rules keep.
    pub(crate) fn is_code(&self) -> bool {
        self.target == "Coding" || self.rule.as_ref().is_some_and(|rule| rule.kind == Kind::Keep)
    }

    /// Returns whether `rule` is meant for a table's column `text` or `url`, and would only make this element invalid.
    pub(crate) fn is_damaged_by(&self, rule: &Rule) -> bool {
        match rule.kind {
            Kind::Text => self.target == "none" && rule.field.eq_ignore_ascii_case("text"),
            Kind::Link => self.target == "reference" && rule.field.eq_ignore_ascii_case("url"),
            _ => false,
        }
    }

    /// Returns whether `rule` would show this personal element, although its name can also mean a harmless one.
    pub(crate) fn is_exposed_by_accident(&self, rule: &Rule) -> bool {
        static HARMLESS_NAMES: LazyLock<HashSet<&str>> = LazyLock::new(|| {
            let kinds = Definition::built_in_kinds();
            let harmless = kinds.filter(|(_, kind)| matches!(kind, Kind::Keep | Kind::Label | Kind::Term | Kind::Text));
            harmless.map(|(name, _)| name).collect()
        });
        matches!(rule.kind, Kind::Keep | Kind::Text)
            && self.rule.as_ref().is_some_and(|built_in| {
                matches!(built_in.kind, Kind::Id | Kind::Name | Kind::Alias)
                    && rule.field.eq_ignore_ascii_case(&built_in.field)
                    && HARMLESS_NAMES.contains(&*built_in.field)
            })
    }
}

fn parse_definition(line: &'static str) -> Option<(&'static str, Definition)> {
    let mut words = line.split(' ');
    let (name, base, traits) = (words.next()?, words.next()?, words.next()?);
    let definition = Definition {
        base,
        is_resource: traits.contains("resource"),
        is_public: traits.contains("public"),
        has_subject: traits.contains("subject"),
        elements: words.filter_map(parse_element).collect(),
    };
    Some((name, definition))
}

fn parse_element(word: &'static str) -> Option<(&'static str, Element)> {
    let (marked_name, target) = word.split_once('=')?;
    let name = marked_name.trim_end_matches(['!', '?', '*']);
    let element = Element {
        target,
        rule: kind_named(target).map(|kind| Arc::new(Rule::built_in(name, target, kind))),
        is_required: marked_name.contains('!'),
        is_modifier: marked_name.contains('?'),
        is_repeated: marked_name.contains('*'),
    };
    Some((name, element))
}

fn kind_named(name: &str) -> Option<Kind> {
    match name {
        "instant" => Some(Kind::Date(Shift::Earlier)),

        "label" => Some(Kind::Label),
        "term" => Some(Kind::Term),
        "canonical" => Some(Kind::Canonical),
        "query" => Some(Kind::Query),
        "uuid" => Some(Kind::Uuid),
        "oid" => Some(Kind::Oid),
        _ => Kind::named(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_element_has_a_known_kind_or_type() {
        assert_eq!(DEFINITIONS.values().filter(|type_| type_.is_resource).count(), 146);
        for (name, element) in DEFINITIONS.values().flat_map(|definition| &definition.elements) {
            let is_known =
                element.rule.is_some() || element.target == "none" || DEFINITIONS.contains_key(element.target);
            assert!(is_known, "{name}={}", element.target);
        }
    }
}
