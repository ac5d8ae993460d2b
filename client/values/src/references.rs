//! Recognizes values that refer to secrets, such as `STRIPE_KEY=symbolon:prod/shop/stripe_key`.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use crate::dotenv::{Variable, expand_references};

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

/// Like [`target`], for a path that may depend on variables, as in `symbolon:${STAGE}/key`. `own` holds the variables of
/// the file alone, and `final_values` those that the program gets, of which the last with each name counts. `${NAME}`
/// stands for the nearest definition above, unless the environment or another file overrides that.
///
/// # Errors
/// A message, if the value is a reference only by a default such as `${KEY:-symbolon:prod/key}`. The program would
/// otherwise take that text for its secret.
pub fn expanded_target(
    variable: &Variable,
    text: &str,
    own: &[Variable],
    final_values: &[Variable],
) -> Result<Option<Zeroizing<String>>, String> {
    let (quote, raw) = variable.raw_value(text);
    let value = match ["", "\""].contains(&quote) && raw.contains("${") && raw.contains(PREFIX) {
        true => {
            let above = own
                .iter()
                .filter(|other| other.value_range.start < variable.value_range.start);
            let own_values = by_name(own);
            let mut overrides = by_name(final_values);
            overrides.retain(|name, value| own_values.get(name) != Some(value));
            let visible = above
                .map(|other| (other.name.as_str(), other.value.as_str()))
                .chain(overrides);
            expand_references(
                raw,
                &Vec::from_iter(visible.map(|(name, value)| Variable::new(name, value))),
            )
        }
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

fn by_name(variables: &[Variable]) -> BTreeMap<&str, &str> {
    variables
        .iter()
        .map(|variable| (variable.name.as_str(), variable.value.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_uses_the_definition_above_it_unless_that_is_overridden() {
        let text = "P=a\nKEY=symbolon:${P}/key\nP=b";
        let own = crate::dotenv::parse(text).unwrap();
        for (final_value, expected) in [("b", "a/key"), ("other", "other/key")] {
            let path = expanded_target(&own[1], text, &own, &[Variable::new("P", final_value)]);
            assert_eq!(path.unwrap().unwrap().as_str(), expected);
        }
    }
}
