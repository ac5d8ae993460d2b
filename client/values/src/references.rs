//! Recognizes values that refer to secrets, such as `STRIPE_KEY=symbolon:prod/shop/stripe_key`.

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

/// Like [`target`], but `${NAME}` in the path stands for the last such variable in `final_values`. That is the value
/// which the program gets, as in `symbolon:${STAGE}/key`.
///
/// # Errors
/// A message, if the value is a reference only by a default such as `${KEY:-symbolon:prod/key}`. The program would
/// otherwise take that text for its secret.
pub fn expanded_target(
    variable: &Variable,
    text: &str,
    final_values: &[Variable],
) -> Result<Option<Zeroizing<String>>, String> {
    let (quote, raw) = variable.raw_value(text);
    let value = match ["", "\""].contains(&quote) && raw.contains("${") {
        true => expand_references(raw, final_values),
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
