//! Applies the table `[sources]` to a request: refuses it unless an entry fits, and notes what that entry says.

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::printable;
use symbolon_proxy::rules::is_ambiguous;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{Parameter, Rules, unescape};

use crate::named_people::{self, OTHER_PEOPLE};
use crate::{Origin, Session};

impl Origin {
    /// Notes the people in the `path` that the API gets.
    pub(crate) fn note_people_in_path(&mut self, path: &str, rules: &Rules) {
        let plain_path = unescape(path);
        let source = rules.sources.find(&plain_path);
        match source.and_then(|source| source.person_in(&plain_path)) {
            Some(id) => self.add_stated_person(id),
            None => named_people::in_path(path, rules, &mut self.named_people),
        }
    }

    /// Adds what is in the place of `{person}`. With unusual signs, it may be a list or a condition such as `neq.7`.
    fn add_stated_person(&mut self, id: &str) {
        if self.restored_texts.contains(id) {
            return named_people::add(id, &mut self.named_people);
        }
        let is_plain = |sign: char| sign.is_alphanumeric() || "-_".contains(sign);
        let id = named_people::without_format(id);
        named_people::add_segment(id, &mut self.named_people);
        if !id.chars().all(is_plain) {
            let parts = id
                .split(|sign| !is_plain(sign))
                .filter(|part| part.contains(char::is_numeric));
            for id in parts.chain([OTHER_PEOPLE]) {
                named_people::add(id, &mut self.named_people);
            }
        }
    }
}

impl Session {
    /// Fails if the rules list their sources, and none fits a `tool` with these `arguments`, whose stand-ins were turned back.
    pub fn apply_source_of_tool(&self, origin: &mut Origin, tool: &str, arguments: &str) -> Result<(), Error> {
        self.apply_source(origin, [tool, tool], || parameters_in_json(arguments))
    }

    /// Fails if the rules list their sources, and none fits `subject`, a path or a tool, with its `parameters`.
    /// The program knows that subject as `shown_subject`.
    pub(crate) fn apply_source(
        &self,
        origin: &mut Origin,
        [subject, shown_subject]: [&str; 2],
        parameters: impl FnOnce() -> Vec<Parameter>,
    ) -> Result<(), Error> {
        self.with_rules(|rules| {
            if rules.sources.is_empty() {
                return Ok(());
            }
            let refusal = |which: &str| {
                usage(format!(
                    "no entry under [sources] in the rules of {} fits {}{which}; the user can add one that says what it returns",
                    self.rule_set(),
                    printable(shown_subject)
                ))
            };
            let source = rules.sources.find(&unescape(subject)).filter(|_| !is_ambiguous(subject));
            let (source, parameters) = (source.ok_or_else(|| refusal(""))?, parameters());
            let stated = source.state(&parameters).ok_or_else(|| refusal(" with these parameters"))?;
            origin.source_kind = stated.kind;
            stated.people.iter().for_each(|id| origin.add_stated_person(id));
            // A looser entry fits, so the response can be about these people and about any others.
            let mentions = parameters.iter().filter(|parameter| stated.people.is_empty() && source.has_person_in(&parameter.name));
            for id in mentions.filter_map(|parameter| parameter.value.as_deref()) {
                origin.add_stated_person(id);
                named_people::add(OTHER_PEOPLE, &mut origin.named_people);
            }
            Ok(())
        })
    }
}

/// Returns the parameters in a query or a form.
pub(crate) fn parameters_in_form(form: &[u8]) -> Vec<Parameter> {
    let parameters = form_urlencoded::parse(form).map(|(name, value)| Parameter {
        name: name.into_owned(),
        value: Some(value.into_owned()),
    });
    parameters.collect()
}

/// Returns the members at the top of a body, or the arguments of a tool. Any other body counts as a parameter without a name.
pub(crate) fn parameters_in_json(json: &str) -> Vec<Parameter> {
    let members = match Value::parse(json) {
        Ok(Value::Object(members)) => members,
        _ => vec![(String::new(), Value::Unreadable)],
    };
    let mut parameters = Vec::new();
    for (name, value) in &members {
        let items = match value {
            Value::Array(items) if !items.is_empty() => items,
            value => std::slice::from_ref(value),
        };
        // A longer list fits no `{person}`.
        let is_too_long = items.len() > named_people::PEOPLE_MAX;
        let values = items.iter().take(named_people::PEOPLE_MAX).map(|item| match item {
            Value::Scalar(value) => Some(value.as_str().to_owned()),
            _ => None,
        });
        parameters.extend(values.chain(is_too_long.then_some(None)).map(|value| Parameter {
            name: name.chars().take(crate::written_paths::NAME_BYTES_MAX).collect(),
            value,
        }));
    }
    parameters
}
