//! Separates the code of an SQL statement from its strings, comments and parentheses. Offsets stay the same.

use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::statements::compile;

/// The rules for strings and comments. A request does not say which database it is for.
#[derive(Clone, Copy)]
pub(super) enum Dialect {
    Standard,
    /// A backslash escapes a quotation mark, and `#` begins a comment.
    MySql,
}

/// Returns `statement` with spaces in place of its comments, and `_` in place of each string. A quoted name becomes one word.
pub(super) fn without_comments_and_strings(statement: &str, dialect: Dialect) -> String {
    // An unclosed part reaches to the end, so that no text is searched twice.
    const COMMON: &str = r#""[^"]*"?|`[^`]*`?|\[\w[^\[\]]*\]|--[^\n]*|(?s:/\*.*?(?:\*/|\z))"#;
    static STANDARD: LazyLock<Regex> = LazyLock::new(|| compile(&format!("'[^']*'?|{COMMON}")));
    static MYSQL: LazyLock<Regex> = LazyLock::new(|| compile(&format!(r"'(?s:[^'\\]|\\.)*'?|#[^\n]*|{COMMON}")));
    let replace = |captures: &Captures<'_>| {
        let part = &captures[0];
        match part {
            _ if part.starts_with(['"', '`', '[']) => as_one_word(part),
            // An alias can be written as a string.
            _ if part.eq_ignore_ascii_case("'id'") => " id ".to_owned(),
            _ if part.starts_with(['-', '/', '#']) => " ".repeat(part.len()),
            _ => "_".to_owned() + &" ".repeat(part.len() - 1),
        }
    };
    let parts = match dialect {
        Dialect::Standard => &STANDARD,
        Dialect::MySql => &MYSQL,
    };
    parts.replace_all(statement, replace).into_owned()
}

/// Returns a quoted `name` with `_` in place of each byte that could not be in an unquoted one.
fn as_one_word(name: &str) -> String {
    let is_kept = |byte: &u8| byte.is_ascii_alphanumeric() || b".\"`[]".contains(byte);
    name.bytes()
        .map(|byte| if is_kept(&byte) { char::from(byte) } else { '_' })
        .collect()
}

/// Returns `code` with spaces in place of everything between parentheses.
pub(super) fn outermost_level(code: &str) -> String {
    let (mut result, mut depth) = (String::with_capacity(code.len()), 0_usize);
    for sign in code.chars() {
        depth = depth.saturating_sub(usize::from(sign == ')'));
        match depth {
            0 => result.push(sign),
            _ => result.extend(std::iter::repeat_n(' ', sign.len_utf8())),
        }
        depth += usize::from(sign == '(');
    }
    result
}
