//! Splits connection strings, such as `host=db password='a b'` or `Server=db;Password="a;b"`.

use std::iter::from_fn;
use std::str::Chars;

use zeroize::Zeroizing;

/// A name and its value.
pub(crate) type Pair = (String, Zeroizing<String>);

/// The most common names in connection strings.
const KEYWORDS: [&str; 16] = [
    "DRIVER", "DSN", "PROVIDER", "SERVER", "HOST", "HOSTNAME", "PORT", "DATABASE", "DBNAME", "DBQ", "UID", "USER",
    "USERNAME", "PWD", "PASSWORD", "ENDPOINT",
];

/// Returns the pairs in `line`, which are separated either by semicolons or by spaces. Returns `None` if there are
/// fewer than two, and no pairs if the line could be read in both ways.
pub(crate) fn parse(line: &str) -> Option<Vec<Pair>> {
    let [by_semicolon, by_space] = [';', ' '].map(|separator| split(line, separator).filter(|pairs| pairs.len() > 1));
    let first_length = |pairs: &[Pair]| pairs.first().map(|(_, value)| value.len());
    match (by_semicolon, by_space) {
        // Names and values between semicolons may contain spaces, as in `Server=db;User Id=app`.
        (Some(pairs), Some(others)) if first_length(&pairs) <= first_length(&others) => Some(pairs),
        (Some(_), Some(_)) => Some(Vec::new()),
        (by_semicolon, by_space) => by_semicolon.or(by_space),
    }
}

/// Returns whether the first pair of a line is a variable whose value is the whole connection string, as in
/// `DSN=host=db user=app`.
pub(crate) fn starts_with_enclosing_variable(pairs: &[Pair]) -> bool {
    let Some(((name, value), others)) = pairs.split_first() else {
        return false;
    };
    // Names that belong to one list are written in one style, unless they are keywords, whose case does not matter.
    let is_keyword = |name: &String| KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(name));
    let starts_with_scheme = value.contains("://") || value.contains(':') && value.contains('=');
    let is_unlike =
        |(other, _): &Pair| other.contains(char::is_lowercase) && (starts_with_scheme || !is_keyword(other));
    let has_own_style = !is_keyword(name) && others.iter().all(is_unlike);
    let starts_with_pair = split_name(value, ';').is_some_and(|(_, rest)| !["", "="].contains(&rest));
    let is_credential = ["PASS", "PASSWORD", "PWD", "SECRET", "KEY", "TOKEN"]
        .iter()
        .any(|word| name.ends_with(word));
    !name.contains(char::is_lowercase)
        && (has_own_style || !is_credential && (starts_with_pair || value.starts_with("jdbc:")))
}

fn split(line: &str, separator: char) -> Option<Vec<Pair>> {
    let (mut pairs, mut rest) = (Vec::new(), line.trim_end_matches(separator));
    if separator == ';' && split_name(rest, separator).is_none() {
        // Such as `sqlserver://db:1433;database=shop`.
        rest = rest.split_once(separator)?.1;
    }
    while !rest.is_empty() {
        let (name, text) = split_name(rest.trim_start_matches([separator, ' ']), separator)?;
        let starts_field = |at: &usize| {
            let field = text.get(at + 1..).and_then(|field| split_name(field, separator));
            // `AUTH=Basic dXNlcg==` is a single variable.
            let may_be_padded = separator == ' ' && pairs.is_empty();
            field.is_some_and(|(_, value)| !(may_be_padded && ["", "="].contains(&value)))
        };
        let (value, after) = unquote(text.trim_start(), separator).unwrap_or_else(|| {
            let end = text.match_indices(separator).map(|(at, _)| at).find(starts_field);
            let (value, after) = text.split_at(end.unwrap_or(text.len()));
            let value = value.trim_start().trim_end_matches([separator, ' ']);
            (Zeroizing::new(value.to_owned()), after)
        });
        pairs.push((name.to_owned(), value));
        rest = after;
    }
    Some(pairs)
}

/// Splits `field` into the name at its start, and the text after the equals sign.
fn split_name(field: &str, separator: char) -> Option<(&str, &str)> {
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || "_.- ".contains(letter) && letter != separator;
    let (name, rest) = field.split_at(field.find(|letter| !is_in_name(letter))?);
    Some((name.trim(), rest.strip_prefix('=')?)).filter(|(name, _)| !name.is_empty())
}

/// Returns the quoted value at the start of `text`, and what follows it. Between semicolons, a quote is escaped by
/// doubling it, and otherwise with a backslash.
fn unquote(text: &str, separator: char) -> Option<(Zeroizing<String>, &str)> {
    let quote = match text.chars().next()? {
        '{' if separator == ';' => '}',
        quote @ ('"' | '\'') => quote,
        _ => return None,
    };
    let inner = text.get(1..)?;
    let is_escape = |letter: char, rest: &str| match separator {
        ';' => letter == quote && rest.starts_with(quote),
        _ => letter == '\\' && rest.starts_with([quote, '\\']),
    };
    // Returns the next letter of the value, or `None` at the closing quote or at the end.
    let next_letter = |letters: &mut Chars<'_>| match letters.next()? {
        letter if is_escape(letter, letters.as_str()) => letters.next(),
        letter => Some(letter).filter(|letter| *letter != quote),
    };
    let mut letters = inner.chars();
    let length = from_fn(|| next_letter(&mut letters)).map(char::len_utf8).sum();
    let rest = letters.as_str();
    let is_closed = inner.strip_suffix(rest)?.ends_with(quote);
    if !is_closed || !(rest.is_empty() || rest.starts_with(separator) || rest.trim_start().starts_with(separator)) {
        return None;
    }
    // A string that grows leaves copies behind.
    let mut value = Zeroizing::new(String::with_capacity(length));
    let mut letters = inner.chars();
    value.extend(from_fn(|| next_letter(&mut letters)));
    Some((value, rest))
}
