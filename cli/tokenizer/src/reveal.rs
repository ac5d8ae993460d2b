//! Puts values in place of the data tokens in a file, which stays valid JSON or CSV and keeps its encoding.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use crate::Error;
use crate::csv::{HEADER_ROWS_MAX, Row, SEPARATORS, declared_separator, parse_row, write_cell};
use crate::encoding::TextDecoder;
use crate::json::is_identifier;
use crate::keys::{find_tokens, in_original_case, with_plain_hyphens};
use crate::markup::{Markup, declares_other_encoding};
use crate::numbers::digit_groups;
use crate::text::splice;

/// A file with data tokens.
pub struct TokenizedFile {
    decoder: TextDecoder,
    text: String,
    /// Whether the file is a table, if its name says so.
    pub is_table: Option<bool>,
    /// Whether the file's name says that it is JSON. It may have comments, or be cut off.
    pub is_json: bool,
    /// The language in which values must be escaped, if the file's name says so.
    pub markup: Option<Markup>,
}

/// A file with values in place of its tokens.
pub struct RevealedFile {
    /// The content, in the encoding of the input.
    pub bytes: Vec<u8>,
    /// The number of tokens whose values are unknown.
    pub remaining_count: usize,
}

impl TokenizedFile {
    /// Decodes the content of a file.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        Self::decode_with(bytes, None)
    }

    /// Does the same, with the name of the `encoding` that the file has unless it is Unicode.
    pub fn decode_with(bytes: &[u8], encoding: Option<&str>) -> Result<Self, Error> {
        let (mut decoder, mut text) = (TextDecoder::default(), String::new());
        encoding.iter().for_each(|name| decoder.choose(name));
        decoder.push(bytes, true, &mut text)?;
        match text.contains('\0') {
            true => Err(Error::UnknownFormat("binary data")),
            false => Ok(Self {
                decoder,
                text: with_plain_hyphens(&text).into_owned(),
                is_table: None,
                is_json: false,
                markup: None,
            }),
        }
    }

    /// Returns the decoded text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Replaces each token that has one of the `values`.
    pub fn reveal(&self, values: &BTreeMap<String, String>) -> Result<RevealedFile, Error> {
        let mut revealer = Revealer {
            values,
            is_json: self.is_json || is_json(&self.text),
            markup: self.markup,
            needs_ascii: self.markup.is_some() && declares_other_encoding(&self.text),
            is_plain_table: false,
            keys: BTreeMap::new(),
            remaining_count: 0,
        };
        let mut output = String::from(if self.decoder.has_byte_order_mark {
            "\u{feff}"
        } else {
            ""
        });
        if self.is_table == Some(true) && !revealer.is_json {
            check_quotes(&self.text)?;
        }
        match find_table(&self.text, self.is_table).filter(|_| !revealer.is_json) {
            Some((separator, start)) => {
                output += &self.text[..start];
                // Many readers of such a table know no quoting.
                revealer.is_plain_table = separator == '\t' && !self.text.contains('"');
                for (text, row) in rows(&self.text[start..], separator).flatten() {
                    revealer.write_row(text, &row, separator, &mut output);
                }
            }
            None => output += &revealer.replace(&self.text),
        }
        if !self.decoder.can_encode(&output) {
            return Err(Error::Unencodable);
        }
        Ok(RevealedFile {
            bytes: self.decoder.encode(output),
            remaining_count: revealer.remaining_count,
        })
    }
}

/// Returns whether `text` is JSON. It may have the separators of RFC 7464, and the numbers that Python writes.
fn is_json(text: &str) -> bool {
    let parses = |text: &str| {
        let mut documents = serde_json::Deserializer::from_str(text).into_iter::<serde::de::IgnoredAny>();
        documents.all(|document| document.is_ok())
    };
    // Quoted cells between tabs or line breaks would pass for a series of strings.
    parses(text) && !(text.starts_with('"') && text.trim_end().contains(['\t', '\n']))
        || text.trim_start().starts_with(['{', '[', '\x1e'])
            && parses(&text.replace('\x1e', " ").replace("NaN", "0").replace("Infinity", "0"))
}

/// Returns whether `text` is a JSON object or list.
fn has_document(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && is_json(text)
}

/// Returns Markdown's `code` without its backticks or tildes, and without the name of its language.
fn without_fences(code: &str) -> &str {
    code.trim()
        .trim_matches(['`', '~'])
        .trim_start_matches(char::is_alphanumeric)
}

/// Returns each row of `text` with its text, and `None` after the last one that can be parsed, unless that ends `text`.
fn rows(text: &str, separator: char) -> impl Iterator<Item = Option<(&str, Row)>> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let text = Some(std::mem::take(&mut rest)).filter(|text| !text.is_empty())?;
        let row = parse_row(text, separator, true).ok().flatten();
        Some(row.map(|row| {
            rest = &text[row.length..];
            (&text[..row.length], row)
        }))
    })
}

/// Fails if a table cannot be parsed with the separator of its first row. With another one, its columns would move.
fn check_quotes(text: &str) -> Result<(), Error> {
    let width = |separator: &char| {
        rows(text, *separator)
            .next()
            .flatten()
            .map_or(0, |(_, row)| row.cells.len())
    };
    let separator = SEPARATORS
        .into_iter()
        .rev()
        .max_by_key(width)
        .filter(|separator| width(separator) > 1);
    match separator.and_then(|separator| rows(text, separator).position(|row| row.is_none())) {
        Some(position) => Err(Error::MisplacedQuote(position + 1)),
        None => Ok(()),
    }
}

/// Returns the separator and the offset of the first row, if `text` is a table. Unless that is known, all rows but a footer
/// must have the same width, and there must be a header or a token that is a whole cell, which prose rarely has.
fn find_table(text: &str, is_table: Option<bool>) -> Option<(char, usize)> {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::RevealBreaksTable.on() {
        return None;
    }
    let declared = declared_separator(text);
    let start = declared.map_or(0, |(_, length)| length);
    let with_rank = |separator: char| {
        let rows =
            rows(&text[start..], separator).filter(|row| row.as_ref().is_none_or(|(text, _)| !text.trim().is_empty()));
        let (mut widths, mut has_header, mut has_token_cell) = (BTreeMap::new(), false, false);
        let (mut first_width, mut has_titles) = (None, false);
        for row in rows {
            let (_, row) = row?;
            let is_header = || row.cells.len() > 1 && row.cells.iter().all(|cell| is_heading(&cell.text));
            // The narrower lines above a header are its titles.
            let earlier_count: usize = widths.values().sum();
            if !has_header
                && !has_token_cell
                && earlier_count < HEADER_ROWS_MAX
                && widths.keys().all(|width| *width < row.cells.len())
                && is_header()
            {
                (widths, first_width, has_header) = (BTreeMap::new(), None, true);
                has_titles = earlier_count > 0;
            }
            first_width.get_or_insert(row.cells.len());
            *widths.entry(row.cells.len()).or_insert(0_usize) += 1;
            has_token_cell |= row
                .cells
                .iter()
                .any(|cell| find_tokens(&cell.text).next() == Some(0..cell.text.len()));
        }
        let row_count: usize = widths.values().sum();
        let (width, count) = widths.into_iter().max_by_key(|(width, count)| (*count, *width))?;
        // A table in Markdown begins with its separator, and has no quoting.
        let is_single_row = width > 2 && !has_titles && !text.contains(&format!("{separator} "));
        let looks_like_table = (has_header || has_token_cell)
            && (count >= 2 || is_single_row)
            && count + usize::from(width > 1) + usize::from(width > 2 && has_token_cell) >= row_count
            && !text.starts_with('|');
        // Decimal commas split the rows too, but neither the header nor around a token. A list of tokens does not split
        // the header either.
        let fits_first_row = first_width == Some(width);
        let rank = (
            width > 1,
            has_header && fits_first_row,
            has_token_cell,
            fits_first_row,
            width,
        );
        is_table.unwrap_or(looks_like_table).then_some((rank, separator))
    };
    let separators = declared.map_or(SEPARATORS.to_vec(), |(separator, _)| vec![separator]);
    let (_, separator) = separators
        .into_iter()
        .rev()
        .filter_map(with_rank)
        .max_by_key(|(rank, _)| *rank)?;
    Some((separator, start))
}

/// Returns whether `text` is like `total_cost` or `Total cost`. In a sentence, a space would follow the separator.
fn is_heading(text: &str) -> bool {
    text.split(' ').count() <= 4 && text.split(' ').all(is_identifier)
}

/// Returns the ranges of the strings that have JSON themselves, as the arguments of a model's tool call do.
fn strings_with_json(json: &str) -> Vec<Range<usize>> {
    static STRING: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r#""[\[{](?:[\[{ ]|\\[nt])*\\"(?:[^"\\]|\\.)*[\]}](?:\\n)?""#));
    STRING.find_iter(json).map(|string| string.range()).collect()
}

/// Returns what follows a token in the name of a JSON member, if it is that name's last token.
fn rest_of_key(after: &str) -> Option<&str> {
    const KEY_BYTES_MAX: usize = 200;
    let (rest, end) = after[..after.floor_char_boundary(KEY_BYTES_MAX)].split_once('"')?;
    (end.trim_start().starts_with(':') && find_tokens(rest).next().is_none()).then_some(rest)
}

/// Returns `text` without the line break that an email in quoted-printable can have anywhere.
fn without_soft_break(text: &str) -> &str {
    text.strip_prefix("=\n").or(text.strip_prefix("=\r\n")).unwrap_or(text)
}

/// Skips a line break at the start of `text`, and the indentation or the quotation that follows it.
fn without_line_break(text: &str) -> &str {
    match text.starts_with(['\r', '\n']) {
        true => text.trim_start_matches(['\r', '\n', ' ', '\t', '>']),
        false => text,
    }
}

fn escape_json(text: &str) -> String {
    let quoted = serde_json::Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

/// Returns the one of the sorted `parts` that has `offset`.
fn part_at(parts: &[Range<usize>], offset: usize) -> Option<Range<usize>> {
    let part = parts.get(parts.partition_point(|part| part.end <= offset));
    part.filter(|part| part.contains(&offset)).cloned()
}

struct Revealer<'a> {
    values: &'a BTreeMap<String, String>,
    is_json: bool,
    markup: Option<Markup>,
    /// Whether the markup declares an encoding in which the output may not be read as it is written.
    needs_ascii: bool,
    /// Whether the file is a table with tabs in which no cell is quoted.
    is_plain_table: bool,
    /// For each revealed name of a JSON member, the token with which it first ended.
    keys: BTreeMap<String, String>,
    remaining_count: usize,
}

impl Revealer<'_> {
    fn write_row(&mut self, text: &str, row: &Row, separator: char, output: &mut String) {
        let cells: Vec<String> = row.cells.iter().map(|cell| self.replace_in_cell(&cell.text)).collect();
        if cells.iter().eq(row.cells.iter().map(|cell| &cell.text)) {
            return output.push_str(text);
        }
        for (position, (text, cell)) in cells.iter().zip(&row.cells).enumerate() {
            output.extend((position > 0).then_some(separator));
            let keeps_quotes = self.is_plain_table && !text.starts_with('"');
            let original = if keeps_quotes { text } else { &cell.text };
            write_cell(text, original, cell.is_quoted, separator, output);
        }
        output.push_str(row.line_break);
    }

    /// Replaces the tokens in a cell, which can have a JSON document.
    fn replace_in_cell(&mut self, text: &str) -> String {
        self.is_json = has_document(text);
        self.keys.clear();
        let revealed = self.replace(text);
        self.is_json = false;
        revealed
    }

    fn replace(&mut self, text: &str) -> String {
        let (mut replacements, mut position) = (Vec::new(), 0);
        let literal_parts = self.markup.map(|markup| markup.literal_parts(text)).unwrap_or_default();
        let embedded_documents = match (self.is_json, self.markup) {
            (true, _) => strings_with_json(text),
            (false, Some(Markup::Markdown)) => literal_parts
                .iter()
                .filter(|code| has_document(without_fences(&text[(*code).clone()])))
                .cloned()
                .collect(),
            (false, _) => Vec::new(),
        };
        for range in find_tokens(text) {
            self.find_integers(text, position..range.start, &mut replacements);
            position = range.end;
            let token = &text[range.clone()];
            // A name's token whose end is damaged begins with the token of the person's id.
            let is_damaged = token.matches('-').count() == 1
                && without_soft_break(&text[range.end..])
                    .strip_prefix('-')
                    .is_some_and(|rest| {
                        without_line_break(without_soft_break(rest)).starts_with(char::is_alphanumeric)
                            || rest.starts_with('…')
                            || rest.starts_with("..")
                    });
            match self.values.get(&in_original_case(token)).filter(|_| !is_damaged) {
                Some(value) if self.is_json => {
                    let rest_of_key = rest_of_key(&text[range.end..]);
                    let token = in_original_case(token);
                    // A parser would lose one of two members for people with the same name.
                    let key = rest_of_key.map(|rest| self.whole_key(&text[..range.start], value) + rest);
                    let value =
                        match key.is_some_and(|key| *self.keys.entry(key).or_insert_with(|| token.clone()) != token) {
                            true => format!("{value} ({token})"),
                            false => value.clone(),
                        };
                    let value = match part_at(&embedded_documents, range.start) {
                        Some(_) => escape_json(&escape_json(&value)),
                        None => escape_json(&value),
                    };
                    replacements.push((range, value));
                }
                Some(value) => {
                    let part = part_at(&literal_parts, range.start);
                    let value = &part_at(&embedded_documents, range.start)
                        .map_or_else(|| value.clone(), |_| escape_json(value));
                    let escape = |markup: Markup| {
                        let value = match part.clone() {
                            Some(part) => markup.escape_in(text, part, value),
                            None => markup.escape_after(&text[..range.start], value),
                        };
                        if self.needs_ascii {
                            markup.in_ascii(&value, part.is_some())
                        } else {
                            value
                        }
                    };
                    let value = self.markup.map_or_else(|| value.clone(), escape);
                    replacements.push((range, value));
                }
                None => self.remaining_count += 1,
            }
        }
        self.find_integers(text, position..text.len(), &mut replacements);
        splice(text, replacements)
    }

    /// Returns the name of the JSON member that ends with `value`, with the values of its earlier tokens in `before`.
    fn whole_key(&self, before: &str, value: &str) -> String {
        let start = before.rsplit('"').next().unwrap_or_default();
        let value_of = |range: Range<usize>| {
            Some((
                range.clone(),
                self.values.get(&in_original_case(&start[range]))?.clone(),
            ))
        };
        splice(start, find_tokens(start).filter_map(value_of)) + value
    }

    /// Adds the ids for the stand-ins of the kind `person integer` in a part of `text`.
    fn find_integers(&self, text: &str, part: Range<usize>, replacements: &mut Vec<(Range<usize>, String)>) {
        let with_id = |range: Range<usize>| {
            let id = self.values.get(&text[range.clone()])?;
            let is_valid = !self.is_json || crate::json::is_number(id) || text[..range.start].ends_with('"');
            (is_valid && id.bytes().all(|byte| byte.is_ascii_digit())).then(|| (range, id.clone()))
        };
        replacements.extend(digit_groups(text, part).into_iter().filter_map(with_id));
    }
}
