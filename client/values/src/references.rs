//! Recognizes values that refer to secrets, such as `STRIPE_KEY=symbolon:prod/shop/stripe_key`.

use crate::dotenv::Variable;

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
