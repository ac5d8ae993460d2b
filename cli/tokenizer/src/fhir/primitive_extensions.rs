//! Handles members such as `_birthDate`, in which FHIR keeps the extensions of primitive values.

use std::collections::BTreeSet;

use super::{Definition, is_not_applicable};
use crate::document::{MemberName, Part};
use crate::json::Value;
use crate::planner::Planner;

impl Planner<'_> {
    /// Removes those members, and returns what must replace them.
    pub(crate) fn take_primitive_extensions(
        &self,
        members: &mut Vec<(String, Value)>,
        definition: Option<&'static Definition>,
    ) -> Vec<(MemberName, Part)> {
        let Some(definition) = definition else {
            return Vec::new();
        };
        let element_of = |name: &str| definition.element(name.strip_prefix('_')?);
        let extended = members.extract_if(.., |(name, _)| element_of(name).is_some());
        let is_missing = |(name, value): &(String, Value)| {
            !is_not_applicable(value) || element_of(name).is_some_and(|element| element.is_required)
        };
        let names: BTreeSet<String> = extended.filter(is_missing).map(|(name, _)| name).collect();
        let mask_if_absent = |name: String| {
            let (element, name) = (element_of(&name)?, name.strip_prefix('_')?);
            let is_absent = members.iter().all(|(other, _)| other != name);
            is_absent.then(|| (MemberName::Known(name.to_owned()), self.plan_absent(element)))
        };
        names.into_iter().filter_map(mask_if_absent).collect()
    }
}
