//! Puts values in place of the data tokens in a file, which stays valid JSON or CSV and keeps its encoding.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::Error;
use crate::csv::{Row, SEPARATORS, declared_separator, parse_row, write_cell};
use crate::encoding::TextDecoder;
use crate::json::is_identifier;
use crate::keys::{find_tokens, in_original_case};
use crate::numbers::digit_groups;
use crate::text::splice;

/// A file with data tokens.
pub struct TokenizedFile {
    decoder: TextDecoder,
    text: String,
    /// Whether the file is a table, if its name says so.
    pub is_table: Option<bool>,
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
                text,
                is_table: None,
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
            is_json: is_json(&self.text),
            remaining_count: 0,
        };
        let mut output = String::from(if self.decoder.has_byte_order_mark {
            "\u{feff}"
        } else {
            ""
        });
        match find_table(&self.text, self.is_table).filter(|_| !revealer.is_json) {
            Some((separator, start)) => {
                output += &self.text[..start];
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
    parses(text)
        || text.trim_start().starts_with(['{', '[', '\x1e'])
            && parses(&text.replace('\x1e', " ").replace("NaN", "0").replace("Infinity", "0"))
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
        let mut first_width = None;
        for row in rows {
            let (_, row) = row?;
            first_width.get_or_insert(row.cells.len());
            has_header |=
                widths.is_empty() && row.cells.len() > 1 && row.cells.iter().all(|cell| is_identifier(&cell.text));
            *widths.entry(row.cells.len()).or_insert(0_usize) += 1;
            has_token_cell |= row
                .cells
                .iter()
                .any(|cell| find_tokens(&cell.text).next() == Some(0..cell.text.len()));
        }
        let row_count: usize = widths.values().sum();
        let (width, count) = widths.into_iter().max_by_key(|(width, count)| (*count, *width))?;
        // A table in Markdown begins with its separator, and has no quoting.
        let looks_like_table = (has_header || has_token_cell)
            && count >= 2
            && count + usize::from(width > 1) >= row_count
            && !text.starts_with('|');
        // Decimal commas split the rows too, but neither the header nor around a token.
        let rank = (width > 1, first_width == Some(width), has_token_cell, width);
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

struct Revealer<'a> {
    values: &'a BTreeMap<String, String>,
    is_json: bool,
    remaining_count: usize,
}

impl Revealer<'_> {
    fn write_row(&mut self, text: &str, row: &Row, separator: char, output: &mut String) {
        let cells: Vec<String> = row.cells.iter().map(|cell| self.replace(&cell.text)).collect();
        if cells.iter().eq(row.cells.iter().map(|cell| &cell.text)) {
            return output.push_str(text);
        }
        for (position, (text, cell)) in cells.iter().zip(&row.cells).enumerate() {
            output.extend((position > 0).then_some(separator));
            write_cell(text, &cell.text, cell.is_quoted, separator, output);
        }
        output.push_str(row.line_break);
    }

    fn replace(&mut self, text: &str) -> String {
        let (mut replacements, mut position) = (Vec::new(), 0);
        for range in find_tokens(text) {
            self.find_integers(text, position..range.start, &mut replacements);
            position = range.end;
            let token = &text[range.clone()];
            // A name's token whose end is damaged begins with the token of the person's id.
            let is_damaged = token.matches('-').count() == 1
                && text[range.end..]
                    .strip_prefix('-')
                    .is_some_and(|rest| rest.starts_with(char::is_alphanumeric));
            match self.values.get(&in_original_case(token)).filter(|_| !is_damaged) {
                Some(value) if self.is_json => {
                    let quoted = serde_json::Value::from(value.as_str()).to_string();
                    replacements.push((range, quoted[1..quoted.len() - 1].to_owned()));
                }
                Some(value) => replacements.push((range, value.clone())),
                None => self.remaining_count += 1,
            }
        }
        self.find_integers(text, position..text.len(), &mut replacements);
        splice(text, replacements)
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
