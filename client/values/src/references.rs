//! Recognizes values that refer to secrets, such as `STRIPE_KEY=symbolon:prod/shop/stripe_key`.

use std::collections::HashMap;

use symbolon_client::Error;
use zeroize::Zeroizing;

use crate::dotenv::{Definitions, Variable, expand_references, parse_with_defaults};

/// The prefix of a value that refers to a secret.
pub const PREFIX: &str = "symbolon:";

/// The text after `symbolon:` in a `.env` value that sends an API key only to the credential proxy, and not to the
/// program. Example: `OPENAI_API_KEY=symbolon:proxy:openai=prod/shop/key`.
pub const PROXY: &str = "proxy:";

/// Returns the path in a `symbolon:PATH` value, or `None` for any other value. A value that starts with `symbolon://`
/// is a cluster address, not a reference.
pub fn path_in(value: &str) -> Option<&str> {
    value.strip_prefix(PREFIX).filter(|path| !path.starts_with("//"))
}

/// Like [`path_in`], for a variable of the `.env` file with this `text`. A value that only expands to a reference is
/// none.
pub fn target<'a>(variable: &'a Variable, text: &str) -> Option<&'a str> {
    path_in(&variable.value).filter(|_| variable.raw_value(text).1.starts_with(PREFIX))
}

/// The variables that a `.env` file gets from the environment and from other files.
#[derive(Default)]
pub struct Surroundings {
    /// Those that the file may redefine.
    pub defaults: Vec<Variable>,
    /// Those that take precedence over the file's own.
    pub overrides: Vec<Variable>,
}

/// Expands the variables in the paths of one `.env` file.
pub struct PathExpander<'a> {
    text: &'a str,
    /// The definitions of each name, in ascending precedence. Those from outside the file have the position 0.
    definitions: HashMap<String, Vec<Variable>>,
}

impl<'a> PathExpander<'a> {
    /// Parses the `text` of a file.
    pub fn new(text: &'a str, surroundings: &Surroundings) -> Result<Self, Error> {
        let defaults = || surroundings.defaults.iter().map(copy);
        let overrides = || surroundings.overrides.iter().map(copy);
        let (own, _) = parse_with_defaults(text, defaults().collect(), overrides().collect())?;
        let mut definitions: HashMap<String, Vec<Variable>> = HashMap::new();
        for variable in defaults().chain(own).chain(overrides()) {
            definitions.entry(variable.name.clone()).or_default().push(variable);
        }
        Ok(Self { text, definitions })
    }

    /// Like [`target`], for a path that may depend on variables, as in `symbolon:${STAGE}/key`.
    ///
    /// # Errors
    /// A message, if the value is a reference only by a default such as `${KEY:-symbolon:prod/key}`. The program would
    /// otherwise take that text for its secret.
    pub fn target(&self, variable: &Variable) -> Result<Option<Zeroizing<String>>, String> {
        let (quote, raw) = variable.raw_value(self.text);
        let value = match ["", "\""].contains(&quote) && raw.contains("${") && raw.contains(PREFIX) {
            true => expand_references(raw, &self.visible_to(variable, raw)),
            false => variable.value.clone(),
        };
        match path_in(&value) {
            Some(path) if raw.starts_with(PREFIX) => Ok(Some(Zeroizing::new(path.to_owned()))),
            Some(path) if raw.contains(&format!(":-{PREFIX}{path}")) => Err(format!(
                "{} has a reference as its default, which is not resolved; a variable that is set takes precedence anyway",
                variable.name
            )),
            _ => Ok(None),
        }
    }

    /// Returns what each `${NAME}` stands for in the `raw` value of `variable`.
    fn visible_to(&self, variable: &Variable, raw: &str) -> Definitions {
        let names = raw.split("${").skip(1).filter_map(|rest| rest.split([':', '}']).next());
        let is_above = |other: &&Variable| other.value_range.start < variable.value_range.start;
        names
            .filter_map(|name| self.definitions.get(name)?.iter().rfind(is_above))
            .map(copy)
            .collect()
    }
}

fn copy(variable: &Variable) -> Variable {
    Variable::new(&variable.name, &variable.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_uses_the_definition_above_it_unless_that_is_overridden() {
        let text = "P=a\nKEY=symbolon:${P}/key\nP=b";
        let own = crate::dotenv::parse(text).unwrap();
        for (overrides, expected) in [(vec![], "a/key"), (vec![Variable::new("P", "b")], "b/key")] {
            let defaults = vec![Variable::new("P", "default")];
            let path = PathExpander::new(text, &Surroundings { defaults, overrides })
                .unwrap()
                .target(&own[1]);
            assert_eq!(path.unwrap().unwrap().as_str(), expected);
        }
    }
}
