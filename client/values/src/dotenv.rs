//! Reads and writes `.env` files, with lines `NAME=value`. `${NAME}` expands to the value of a variable above it,
//! except in single quotes. Any other `$` is literal, because a secret may contain any character.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::path::Path;

use symbolon_client::Error;
use symbolon_settings::errors::{file, local, usage};
use symbolon_settings::settings::CONFIG_BYTES_MAX;
use symbolon_settings::text;
use zeroize::Zeroizing;

/// Returns the text of the `.env` file at `path`.
pub fn read(path: &Path) -> Result<Zeroizing<String>, Error> {
    if std::fs::metadata(path).map_err(|error| file(path, &error))?.len() > CONFIG_BYTES_MAX {
        return Err(local(format!("{} is larger than {CONFIG_BYTES_MAX} bytes", path.display())).next("split it"));
    }
    let content = Zeroizing::new(text::read(path)?);
    text::check_line_ends(content.trim_end(), path)?;
    Ok(content)
}

/// One variable of a `.env` file, with its value unquoted and expanded.
pub struct Variable {
    /// The variable's name.
    pub name: String,
    /// The variable's value, without its quotes.
    pub value: Zeroizing<String>,
    /// Whether the value contains an unquoted `#`, after which some libraries ignore the rest.
    pub has_unquoted_hash: bool,
    /// The first variable that the value refers to with `${NAME}` and that is not set.
    pub unset_reference: Option<String>,
    /// The byte range of the value in the file's text, including its quotes.
    pub value_range: Range<usize>,
}

impl Variable {
    /// Creates a variable that does not come from a file.
    pub fn new(name: &str, value: &str) -> Self {
        Self {
            name: name.to_owned(),
            value: Zeroizing::new(value.to_owned()),
            has_unquoted_hash: false,
            unset_reference: None,
            value_range: 0..0,
        }
    }

    /// Returns the value as it is written in the file's `text`: its quote character (empty if it has none), and the raw
    /// text between the quotes.
    pub fn raw_value<'a>(&self, text: &'a str) -> (&'static str, &'a str) {
        let raw = text.get(self.value_range.clone()).unwrap_or_default();
        let strip_quotes = |quote| Some((quote, raw.strip_prefix(quote)?.strip_suffix(quote)?));
        ["'", "\"", "`"].into_iter().find_map(strip_quotes).unwrap_or(("", raw))
    }
}

/// The variables that are defined so far, of which the last with each name counts.
#[derive(Default)]
pub(crate) struct Definitions {
    variables: Vec<Variable>,
    positions: HashMap<String, usize>,
}

impl Definitions {
    fn push(&mut self, variable: Variable) {
        self.positions.insert(variable.name.clone(), self.variables.len());
        self.variables.push(variable);
    }

    fn value(&self, name: &str) -> Option<&str> {
        Some(&self.variables.get(*self.positions.get(name)?)?.value)
    }
}

impl FromIterator<Variable> for Definitions {
    fn from_iter<I: IntoIterator<Item = Variable>>(variables: I) -> Self {
        let mut definitions = Self::default();
        variables.into_iter().for_each(|variable| definitions.push(variable));
        definitions
    }
}

/// The `proxy API=PATH` lines of a `.env` file: each line's number, and the text after `proxy`.
type ProxyLines<'a> = Vec<(usize, &'a str)>;

/// Parses the text of a `.env` file. Errors give the line number, but never quote the line.
pub fn parse(text: &str) -> Result<Vec<Variable>, Error> {
    let (variables, proxy_lines) = parse_with_preset(text, Vec::new())?;
    match proxy_lines.first() {
        Some((line, _)) => Err(usage(format!("line {line} is not NAME=value"))),
        None => Ok(variables),
    }
}

/// Parses a project's `.env` file, which may have lines `proxy API=PATH`. The variables in `preset` keep their values,
/// and are omitted from the result.
pub fn parse_with_preset(text: &str, preset: Vec<Variable>) -> Result<(Vec<Variable>, ProxyLines<'_>), Error> {
    parse_with_defaults(text, Vec::new(), preset)
}

/// Like [`parse_with_preset`]. The file may also refer to `defaults`, and redefine them, as in `PATH=${PATH}:/opt/bin`.
pub fn parse_with_defaults(
    text: &str,
    defaults: Vec<Variable>,
    preset: Vec<Variable>,
) -> Result<(Vec<Variable>, ProxyLines<'_>), Error> {
    let preset_names: HashSet<String> = preset.iter().map(|variable| variable.name.clone()).collect();
    let given_count = defaults.len() + preset.len();
    let mut variables: Definitions = defaults.into_iter().chain(preset).collect();
    let mut proxy_lines = Vec::new();
    let (mut rest, mut line) = (text, 1);
    while let Some(next_line) = rest.split_inclusive('\n').next() {
        let (parsed, consumed) = match next_line
            .trim()
            .strip_prefix("proxy ")
            .map(str::trim)
            .filter(|api| !api.starts_with('='))
        {
            Some(api) => {
                proxy_lines.push((line, api));
                (None, next_line.len())
            }
            None => parse_variable(rest, &variables).map_err(|problem| usage(format!("line {line} {problem}")))?,
        };
        if let Some(entry) = parsed.filter(|entry| !preset_names.contains(&entry.name)) {
            let offset = text.len() - rest.len();
            variables.push(Variable {
                unset_reference: first_unset_reference(entry.raw_value(rest), &variables),
                value_range: offset + entry.value_range.start..offset + entry.value_range.end,
                ..entry
            });
        }
        let (consumed_text, after) = rest.split_at(consumed);
        line += consumed_text.matches('\n').count();
        rest = after;
    }
    Ok((variables.variables.split_off(given_count), proxy_lines))
}

/// Returns the first variable that a value refers to with `${NAME}` and that is not defined. `above` holds the
/// variables from the earlier lines of the file.
fn first_unset_reference((quote, raw): (&str, &str), above: &Definitions) -> Option<String> {
    let is_name = |name: &&str| {
        name.bytes()
            .all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
    };
    let references = raw
        .split("${")
        .skip(1)
        .filter(|_| ["", "\""].contains(&quote) && !raw.contains("\\$"));
    let mut names = references
        .filter_map(|rest| Some(rest.split_once('}')?.0))
        .filter(is_name);
    names
        .find(|name| !name.is_empty() && above.value(name).is_none())
        .map(str::to_owned)
}

/// Parses the variable that starts on the first line of `text`, if there is one. Also returns the offset of the line
/// after it.
fn parse_variable(text: &str, above: &Definitions) -> Result<(Option<Variable>, usize), &'static str> {
    let end = text.find('\n').map_or(text.len(), |at| at + 1);
    let line = text.get(..end).unwrap_or(text);
    let assignment = line.trim();
    if assignment.is_empty() || assignment.starts_with('#') {
        return Ok((None, end));
    }
    let assignment = assignment.strip_prefix("export ").unwrap_or(assignment);
    let (name, _) = assignment.split_once('=').ok_or("is not NAME=value")?;
    let name = name.trim();
    // Property names, such as Spring's, may also contain dots and dashes.
    let is_property = name.contains('.');
    let is_valid = |character: char| {
        character.is_ascii_alphanumeric() || character == '_' || is_property && ".-".contains(character)
    };
    if name.is_empty() || !name.chars().all(is_valid) || name.starts_with(|first: char| first.is_ascii_digit()) {
        return Err("has an invalid name: use letters, digits and _");
    }

    let build = |value: Zeroizing<String>, has_unquoted_hash, at, end| {
        let name = name.to_owned();
        Ok((
            Some(Variable {
                name,
                value,
                has_unquoted_hash,
                unset_reference: None,
                value_range: at,
            }),
            end,
        ))
    };

    let after_name = line.find('=').unwrap_or_default() + 1;
    let count_leading_blanks = |text: &str| text.len() - text.trim_start_matches([' ', '\t']).len();
    let begin = after_name + count_leading_blanks(text.get(after_name..).unwrap_or_default());
    let value = text.get(begin..).unwrap_or_default();
    let Some(quote) = value.chars().next().filter(|first| matches!(first, '\'' | '"' | '`')) else {
        let value = text.get(after_name..end).unwrap_or_default();
        // A comment needs a space before `#`: otherwise `#` may be part of a password.
        let mut hashes = value
            .match_indices('#')
            .map(|(at, _)| value.get(..at).unwrap_or_default());
        let before = hashes.find(|before| before.ends_with(char::is_whitespace));
        let text = before.unwrap_or(value).trim();
        let begin = if text.is_empty() {
            after_name
        } else {
            end - value.trim_start().len()
        };
        return build(
            expand_references(text, above),
            text.contains('#'),
            begin..begin + text.len(),
            end,
        );
    };

    let (value, length) = parse_quoted(value, quote, above).ok_or("has an unterminated quoted value")?;
    let after = text.get(begin + length..).unwrap_or_default();
    let end = after.find('\n').map_or(after.len(), |at| at + 1);
    let trailing = after.get(..end).unwrap_or_default().trim();
    if !trailing.is_empty() && !trailing.starts_with('#') {
        return Err("has unexpected text after the closing quote");
    }
    build(value, false, begin..begin + length, begin + length + end)
}

/// Parses the quoted `.env` value at the start of `text`, which may span several lines. Returns the value, and the
/// length of its source text including the quotes. `above` holds the file's earlier variables, to which the value may
/// refer.
fn parse_quoted(text: &str, quote: char, above: &Definitions) -> Option<(Zeroizing<String>, usize)> {
    let mut escaped = false;
    let (end, _) = text.char_indices().skip(1).find(|(_, letter)| {
        let is_closing_quote = !escaped && *letter == quote;
        escaped = !escaped && *letter == '\\' && quote == '"';
        is_closing_quote
    })?;
    // Reserve all memory now: a string that grows leaves copies behind.
    let mut value = Zeroizing::new(String::with_capacity(expanded_length_max(text.get(..end)?, above)));
    let has_crlf = text
        .get(end..)?
        .split_once('\n')
        .is_none_or(|(line, _)| line.ends_with('\r'));
    let mut characters = text.char_indices().skip(1);
    while let Some((at, character)) = characters.next() {
        match character {
            '$' if quote == '"' => match resolve_reference(text.get(at..end)?, above) {
                Some((expansion, length)) => {
                    value.push_str(expansion);
                    let character_count = text.get(at..at + length)?.chars().count();
                    characters.nth(character_count.saturating_sub(2));
                }
                None => value.push('$'),
            },
            // In a file with Windows line endings, libraries read CRLF as a plain newline.
            '\r' if has_crlf && text.get(at..)?.starts_with("\r\n") => {}
            _ if character == quote => return Some((value, at + 1)),
            '\\' if quote == '"' => match characters.next()?.1 {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                escaped @ ('\\' | '"' | '$' | '`') => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            _ => value.push(character),
        }
    }
    None
}

/// Returns `text` with each `${NAME}` replaced by that variable's value. `above` holds the variables from the earlier
/// lines of the file.
pub(crate) fn expand_references(text: &str, above: &Definitions) -> Zeroizing<String> {
    let mut value = Zeroizing::new(String::with_capacity(expanded_length_max(text, above)));
    let mut rest = text;
    while let Some((before, from)) = rest.find('$').and_then(|at| rest.split_at_checked(at)) {
        value.push_str(before);
        let (expansion, length) = resolve_reference(from, above).unwrap_or(("$", 1));
        value.push_str(expansion);
        rest = from.get(length..).unwrap_or_default();
    }
    value.push_str(rest);
    value
}

/// Resolves the `${NAME}` or `${NAME:-default}` at the start of the text. Returns its value and the length of the
/// reference.
fn resolve_reference<'a>(text: &'a str, above: &'a Definitions) -> Option<(&'a str, usize)> {
    let (inner, _) = text.strip_prefix("${")?.split_once('}')?;
    let (name, default) = match inner.split_once(":-") {
        Some((_, default)) if default.contains("${") => return nested_reference(text),
        Some((name, default)) => (name, Some(default)),
        None => (inner, None),
    };
    let value = above.value(name);
    let value = value.filter(|value| default.is_none() || !value.is_empty());
    Some((value.or(default)?, inner.len() + 3))
}

/// Returns the nested variable reference, such as `${A:-${B}}`, with which `text` starts, and its length. The reference
/// is not expanded.
fn nested_reference(text: &str) -> Option<(&str, usize)> {
    let mut depth = 0_usize;
    let (last, _) = text.match_indices(['{', '}']).find(|(_, brace)| {
        depth = if *brace == "{" {
            depth + 1
        } else {
            depth.saturating_sub(1)
        };
        depth == 0
    })?;
    Some((text.get(..=last)?, last + 1))
}

/// Returns an upper bound for the length of `text` after each `${NAME}` in it is expanded. `above` holds the variables
/// that earlier lines of the `.env` file define.
fn expanded_length_max(text: &str, above: &Definitions) -> usize {
    let starts = text.match_indices("${").filter_map(|(at, _)| text.get(at..));
    let expansions = starts.filter_map(|rest| resolve_reference(rest, above));
    text.len() + expansions.map(|(expansion, _)| expansion.len()).sum::<usize>()
}

/// Formats a variable as shells and common libraries read it, over several lines if the value has them.
pub fn format_line(name: &str, value: &str) -> Zeroizing<String> {
    let needs_no_quotes = |letter: char| letter.is_ascii_alphanumeric() || "_-./:@%+,=".contains(letter);
    let mut line = Zeroizing::new(String::with_capacity(name.len() + 2 * value.len() + 4));
    line.push_str(name);
    line.push('=');
    if value.chars().all(needs_no_quotes) {
        line.push_str(value);
    } else if !value.contains('\'') {
        line.push('\'');
        line.push_str(value);
        line.push('\'');
    } else {
        line.push('"');
        for letter in value.chars() {
            if matches!(letter, '\\' | '"' | '$' | '`') {
                line.push('\\');
            }
            line.push(letter);
        }
        line.push('"');
    }
    line.push('\n');
    line
}

/// Formats a variable as `docker run --env-file` reads it, where everything after the equals sign belongs to the value.
/// Returns `None` if the value has several lines.
pub fn format_docker_line(name: &str, value: &str) -> Option<Zeroizing<String>> {
    let is_single_line = !value.contains(['\n', '\r', '\0']);
    is_single_line.then(|| Zeroizing::new(format!("{name}={value}\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_put_together_as_libraries_do_it() {
        let text = "A=`it's \"$5\"`\nB=${A:-x}\nC=${NOPE:-else}\nD=${NOPE}\nE=\"${NOPE:-éé}, yes\"";
        let values: Vec<String> = parse(text)
            .unwrap()
            .iter()
            .map(|variable| variable.value.to_string())
            .collect();
        assert_eq!(values, ["it's \"$5\"", "it's \"$5\"", "else", "${NOPE}", "éé, yes"]);
    }

    #[test]
    fn a_reference_that_is_not_read_stays_whole() {
        let text = "A=x\nB=${A:-${C}}\nC=\"${A:-x\"\nD=\"}${A:-${B}}\"\n";
        let values: Vec<String> = parse(text)
            .unwrap()
            .iter()
            .map(|variable| variable.value.to_string())
            .collect();
        assert_eq!(values, ["x", "${A:-${C}}", "${A:-x", "}${A:-${B}}"]);
    }

    #[test]
    fn a_file_is_read_as_its_programs_read_it() {
        let text = "# of the shop\n\nexport STRIPE_KEY=sk_live_1#2 # the key\r\nEMPTY=\nDB_URL = \"postgres://a:p\\$x\\\"@h/db\"   # quoted\n\
                    PEM='-----BEGIN-----\nab$c=\n-----END-----\n'\nTWO=\"a\\nb\"\nTODO= # fill in\nLAST=x y";
        let actual: Vec<(String, String)> = parse(text)
            .unwrap()
            .into_iter()
            .map(|variable| (variable.name, variable.value.as_str().to_owned()))
            .collect();
        let expected = [
            ("STRIPE_KEY", "sk_live_1#2"),
            ("EMPTY", ""),
            ("DB_URL", "postgres://a:p$x\"@h/db"),
            ("PEM", "-----BEGIN-----\nab$c=\n-----END-----\n"),
            ("TWO", "a\nb"),
            ("TODO", ""),
            ("LAST", "x y"),
        ];
        assert_eq!(
            actual,
            expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
        );
    }

    #[test]
    fn a_reference_stands_for_the_value_above_it() {
        let text = "PASSWORD='s3\"c'\nURL=postgres://app:${PASSWORD}@db # ${PASSWORD}\nQUOTED=\"<${PASSWORD}> \\${PASSWORD} ${LATER}\"\n\
                    PLAIN='${PASSWORD}'\nLATER=$PASSWORD ${";
        let values: Vec<String> = parse(text)
            .unwrap()
            .iter()
            .map(|variable| variable.value.to_string())
            .collect();
        let expected = [
            "s3\"c",
            "postgres://app:s3\"c@db",
            "<s3\"c> ${PASSWORD} ${LATER}",
            "${PASSWORD}",
            "$PASSWORD ${",
        ];
        assert_eq!(values, expected);
    }

    #[test]
    fn what_is_written_is_read_back() {
        for value in [
            "",
            "plain/1",
            "a b",
            "it's $5 \\ `x` \"q\"",
            "line\nline\n",
            "schlüssel 🔑",
            "#no",
            " x ",
        ] {
            let text = format_line("NAME", value);
            let parsed = parse(&text).unwrap();
            assert_eq!(
                (parsed.len(), parsed[0].value.as_str()),
                (1, value),
                "{}",
                text.as_str()
            );
        }
    }

    #[test]
    fn a_bad_line_is_named_and_not_repeated() {
        for (text, line) in [
            ("A=1\nhunter2", "line 2"),
            ("\n\nA='hunter2", "line 3"),
            ("A='x\ny'\nhunter-2=1", "line 3"),
            ("A='hunter2' more", "line 1"),
        ] {
            let error = parse(text).err().unwrap().to_string();
            assert!(error.contains(line) && !error.contains("hunter"), "{error}");
        }
    }
}
