//! Recognizes values that refer to secrets, such as `STRIPE_KEY=symbolon:prod/shop/stripe_key`.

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

impl Surroundings {
    /// Returns what `${NAME}` can stand for in the value of `variable`, in ascending precedence.
    fn visible_to(&self, variable: &Variable, text: &str) -> Result<Definitions, String> {
        let copy = |all: &[Variable]| -> Vec<Variable> {
            all.iter().map(|one| Variable::new(&one.name, &one.value)).collect()
        };
        let parsed = parse_with_defaults(text, copy(&self.defaults), copy(&self.overrides));
        let (mut above, _) = parsed.map_err(|error| error.message.clone())?;
        above.retain(|other| other.value_range.start < variable.value_range.start);
        Ok([copy(&self.defaults), above, copy(&self.overrides)]
            .into_iter()
            .flatten()
            .collect())
    }
}

/// Like [`target`], for a path that may depend on variables, as in `symbolon:${STAGE}/key`.
///
/// # Errors
/// A message, if the value is a reference only by a default such as `${KEY:-symbolon:prod/key}`. The program would
/// otherwise take that text for its secret.
pub fn expanded_target(
    variable: &Variable,
    text: &str,
    surroundings: &Surroundings,
) -> Result<Option<Zeroizing<String>>, String> {
    let (quote, raw) = variable.raw_value(text);
    let value = match ["", "\""].contains(&quote) && raw.contains("${") && raw.contains(PREFIX) {
        true => expand_references(raw, &surroundings.visible_to(variable, text)?),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_uses_the_definition_above_it_unless_that_is_overridden() {
        let text = "P=a\nKEY=symbolon:${P}/key\nP=b";
        let own = crate::dotenv::parse(text).unwrap();
        for (overrides, expected) in [(vec![], "a/key"), (vec![Variable::new("P", "b")], "b/key")] {
            let defaults = vec![Variable::new("P", "default")];
            let path = expanded_target(&own[1], text, &Surroundings { defaults, overrides });
            assert_eq!(path.unwrap().unwrap().as_str(), expected);
        }
    }
}
