//! Parses the references between FHIR resources.

use std::sync::LazyLock;

use percent_encoding::percent_decode_str;
use regex::Regex;

use super::Definition;
use crate::json::is_identifier;
use crate::person_ids::has_id_of_person;

/// The parts of a literal reference.
pub(crate) struct Reference<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) id: &'a str,
    pub(crate) version: &'a str,
}

impl<'a> Reference<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        static PREFIX: LazyLock<Regex> = LazyLock::new(|| {
            // The base of a URL has no user name and no query, which could hold values.
            crate::compile(r"^(?:(?:[A-Za-z0-9:/._~%$-]*/)?[A-Z][A-Za-z]+/|urn:uuid:|urn:oid:|#)$")
        });
        let has_version = |(_, version): &(&str, &str)| {
            !version.is_empty()
                && version
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
        };
        let (target, _) = text.rsplit_once("/_history/").filter(has_version).unwrap_or((text, ""));
        let prefix = target.trim_end_matches(|sign: char| sign.is_ascii_alphanumeric() || ".-".contains(sign));
        let id = &target[prefix.len()..];
        // In `Patient/1/Observation/2`, the prefix has an id too.
        let folders = prefix.trim_end_matches('/');
        let after_patient = folders
            .split_once("/patient")
            .map(|(_, rest)| rest.trim_start_matches('s'));
        let has_two_ids = folders.contains("Patient/")
            || after_patient.is_some_and(|rest| rest.starts_with('/') && rest.matches(char::is_numeric).count() > 2)
                && has_id_of_person(folders);
        // The resource's own id loses this ending too.
        let id = id
            .strip_suffix(".0")
            .filter(|id| id.bytes().all(|byte| byte.is_ascii_digit()))
            .unwrap_or(id);
        (!id.is_empty() && !has_two_ids && PREFIX.is_match(prefix)).then(|| Self {
            prefix,
            id,
            version: &text[target.len()..],
        })
    }

    fn type_name(&self) -> Option<&str> {
        self.prefix.strip_suffix('/')?.rsplit('/').next()
    }

    /// Returns whether the reference names a type of resource that is neither a person nor a place.
    pub(crate) fn leads_to_thing(&self) -> bool {
        self.type_name().is_some_and(is_type_of_things)
    }

    /// Returns whether the reference names a type of resource that is a person or a place.
    pub(crate) fn leads_to_person(&self) -> bool {
        self.type_name().is_some_and(|name| !is_type_of_things(name))
    }

    pub(crate) fn leads_to_public_type(&self) -> bool {
        self.type_name()
            .and_then(Definition::of_resource)
            .is_some_and(|definition| definition.is_public)
    }

    /// Returns whether the reference names a type that is no part of one patient's record, unlike an encounter or a device.
    pub(crate) fn leads_outside_records(&self) -> bool {
        const TYPES: [&str; 4] = ["Group", "Location", "Practitioner", "PractitionerRole"];
        self.leads_to_public_type() || self.type_name().is_some_and(|name| TYPES.contains(&name))
    }

    pub(crate) fn leads_to_patient(&self) -> bool {
        self.prefix == "Patient/" || self.prefix.ends_with("/Patient/")
    }
}

/// Returns the query of a conditional reference with its values replaced. `replace` gets each parameter's name and its
/// decoded value. The system of an identifier stays, so that the reference still finds its resource. For a
/// new rule set, that includes a bare OID.
pub(crate) fn rewrite_query(
    query: &str,
    is_new_set: bool,
    mut replace: impl FnMut(&str, &str) -> String,
) -> Option<String> {
    let rewrite_parameter = |parameter: &str| {
        let (name, value) = parameter.split_once('=').filter(|(name, _)| is_identifier(name))?;
        // A name has no plus sign, unlike a phone number.
        let value = match is_new_set && name == "name" {
            true => value.replace('+', " "),
            false => value.to_owned(),
        };
        let value = percent_decode_str(&value).decode_utf8().ok()?;
        let is_system = |system: &str| {
            let is_oid = is_new_set
                && ["1.", "2."].iter().any(|root| system.starts_with(root))
                && system.matches('.').count() > 1
                && system.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
            name.ends_with("identifier")
                && (system.is_empty() || system.contains(':') || is_oid)
                && !system.contains(['&', ' '])
        };
        Some(match value.split_once('|').filter(|(system, _)| is_system(system)) {
            Some((system, value)) => format!("{name}={system}|{}", replace(name, value)),
            None => format!("{name}={}", replace(name, &value)),
        })
    };
    let parameters: Option<Vec<String>> = query.split('&').map(rewrite_parameter).collect();
    Some(parameters?.join("&"))
}

/// Returns the identifier, without its system, by which a conditional `reference` selects a patient.
pub(crate) fn identifier_of_patient(reference: &str) -> Option<String> {
    let mut parameters = reference.strip_prefix("Patient?")?.split('&');
    let value = parameters.find_map(|parameter| parameter.strip_prefix("identifier="))?;
    let value = percent_decode_str(value).decode_utf8().ok()?;
    value.rsplit('|').next().map(str::to_owned)
}

/// Returns whether the resources of this type are neither people nor their homes.
pub(super) fn is_type_of_things(name: &str) -> bool {
    !["Patient", "Practitioner", "Person", "Location"]
        .iter()
        .any(|word| name.contains(word))
}
