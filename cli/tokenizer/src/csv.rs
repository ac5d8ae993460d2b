//! Reads and writes the rows of a CSV table.
//!
//! The parser is strict where CSV libraries guess: after a stray quotation mark, they would move other people's rows into
//! a cell that may be kept. It also tells an empty cell from an empty quoted one, which PostgreSQL reads differently.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use crate::dates::is_date;
use crate::field_names::{header_score, is_foreign_key, looks_like_field_name, personal_kind};
use crate::field_words::field_words;
use crate::json::{Value, is_identifier};
use crate::numbers::digits_of;
use crate::person_fields::is_named_id;
use crate::rules::normalize;
use crate::units::is_dose;
use crate::{COLUMNS_MAX, Error};

/// The score of a cell that is the name of a known field.
pub(crate) const KNOWN_COLUMN_SCORE: usize = 10;
/// The score of a cell that is the name of a person field.
pub(crate) const PERSON_COLUMN_SCORE: usize = KNOWN_COLUMN_SCORE + 1;
pub(crate) const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// The number of rows among which the header is looked for.
pub(crate) const HEADER_ROWS_MAX: usize = 20;

/// One cell of a row.
#[derive(Clone, PartialEq, Eq)]
pub struct Cell {
    pub(crate) text: String,
    pub(crate) is_quoted: bool,
}

/// A parsed row, with its size in bytes and the line break that ends it.
pub(crate) struct Row {
    pub(crate) cells: Vec<Cell>,
    pub(crate) length: usize,
    pub(crate) line_break: &'static str,
}

/// The reason why a row cannot be parsed.
pub(crate) enum BadRow {
    /// A quoted cell is not closed, or is followed by more text.
    MisplacedQuote,
    TooManyCells,
}

impl BadRow {
    pub(crate) fn at_line(self, line: usize) -> Error {
        match self {
            Self::MisplacedQuote => Error::MisplacedQuote(line),
            Self::TooManyCells => Error::TooManyCells(line),
        }
    }
}

/// Parses the first row of `text`. Returns `None` if more text must arrive first.
pub(crate) fn parse_row(text: &str, separator: char, is_last: bool) -> Result<Option<Row>, BadRow> {
    parse_row_with(text, separator, is_last, false)
}

/// Does the same. If a cell `may_have_return`, only a line feed ends the row.
fn parse_row_with(text: &str, separator: char, is_last: bool, may_have_return: bool) -> Result<Option<Row>, BadRow> {
    const USUAL_COLUMNS: usize = 16;
    let mut cells = Vec::with_capacity(USUAL_COLUMNS);
    let mut rest = text;
    loop {
        if cells.len() >= COLUMNS_MAX {
            return Err(BadRow::TooManyCells);
        }
        let quoted = rest.trim_start_matches(' ').strip_prefix('"');
        if let Some(quoted) = quoted.filter(|quoted| !begins_with_quotation(quoted, separator)) {
            let Some((content, after)) = split_quoted(quoted) else {
                return if is_last { Err(BadRow::MisplacedQuote) } else { Ok(None) };
            };
            cells.push(Cell {
                text: content.replace("\"\"", "\""),
                is_quoted: true,
            });
            rest = after.trim_start_matches(' ');
        } else {
            // All separators are ASCII.
            let mut ends = memchr::memchr3_iter(separator as u8, b'\r', b'\n', rest.as_bytes());
            let is_inside_cell = |after: &str| {
                may_have_return && after.len() > 1 && after.starts_with('\r') && !after.starts_with("\r\n")
            };
            let (content, after) = rest.split_at(ends.find(|end| !is_inside_cell(&rest[*end..])).unwrap_or(rest.len()));
            cells.push(Cell {
                text: content.to_owned(),
                is_quoted: false,
            });
            rest = after;
        }
        if let Some(after) = rest.strip_prefix(separator) {
            rest = after;
            continue;
        }
        if !is_last && matches!(rest, "" | "\r" | "\r\r") {
            return Ok(None);
        }
        // On Windows, Python's module csv can double the carriage return.
        let line_break = ["\r\n", "\n", "\r\r\n", "\r"]
            .into_iter()
            .find(|line_break| rest.starts_with(line_break));
        let line_break = line_break
            .or(rest.is_empty().then_some(""))
            .ok_or(BadRow::MisplacedQuote)?;
        return Ok(Some(Row {
            cells,
            length: text.len() - rest.len() + line_break.len(),
            line_break,
        }));
    }
}

/// Returns whether a cell is like `"I feel dizzy" per patient`, which databases write between tabs or bars. `quoted` follows
/// its first quotation mark.
fn begins_with_quotation(quoted: &str, separator: char) -> bool {
    let ends = [separator, '\r', '\n'];
    matches!(separator, '\t' | '|')
        && split_quoted(quoted).is_some_and(|(content, after)| {
            !content.contains(ends) && after.trim_start_matches(' ').starts_with(|sign| !ends.contains(&sign))
        })
}

/// Splits `text` at the quotation mark that closes a cell.
fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let mut end = 0;
    loop {
        end += text[end..].find('"')?;
        if !text[end + 1..].starts_with('"') {
            return Some((&text[..end], &text[end + 1..]));
        }
        end += 2;
    }
}

/// The columns of a table.
#[derive(Default)]
pub struct Columns {
    /// Their names in the output and in messages.
    pub(crate) names: Vec<String>,
    /// Their headings as they are written, which may be values.
    pub(crate) headings: Vec<String>,
}

/// The columns of a table, and how its rows are written.
pub(crate) struct Table {
    pub(crate) columns: Arc<Columns>,
    pub(crate) separator: char,
    line_break: &'static str,
    /// The cells of the header, normalized.
    headings: Vec<String>,
    columns_by_heading: HashMap<String, usize>,
    /// The positions of the columns that have ids.
    id_columns: Vec<usize>,
    /// The length up to which a cell can be one of the headings, with other punctuation.
    heading_bytes_max: usize,
    /// Below a header with another order, the position in the output of each cell.
    positions: Option<Vec<usize>>,
}

/// The beginning of a table, up to and including its header.
pub(crate) struct TableStart {
    pub(crate) table: Table,
    /// The text to write back: the `sep=` line and the header.
    pub(crate) output: String,
    pub(crate) length: usize,
    /// Whether there is text above the header. It is dropped, because titles often hold names.
    pub(crate) has_title: bool,
}

impl Table {
    /// Returns whether a line of `titles` has a cell for each column, and an id like those of the `records` below the header.
    fn has_record_in(&self, titles: &str, records: &str) -> bool {
        const RANDOM_ID_BYTES_MIN: usize = 16;
        let first_record = parse_row(records.lines().next().unwrap_or_default(), self.separator, true)
            .ok()
            .flatten();
        let first_id = first_record.as_ref().and_then(|row| self.ids_in(&row.cells).next());
        let letters = |id: &str| id.replace(char::is_numeric, "");
        // These are like `Column1` and `int64`.
        let is_heading = |id: &str| id.bytes().take(3).all(|byte| byte.is_ascii_alphabetic());
        let is_alike = |id: &str| {
            first_id.is_none_or(|first| {
                letters(first) == letters(id)
                    || first.len() == id.len() && (id.len() >= RANDOM_ID_BYTES_MIN || !is_heading(id))
            })
        };
        let rows = titles
            .lines()
            .filter_map(|line| parse_row(line, self.separator, true).ok()?);
        let mut rows = rows.filter(|row| row.cells.len() == self.columns.names.len() && row.cells.len() > 1);
        rows.any(|Row { cells, .. }| {
            let texts = || cells.iter().map(|cell| cell.text.trim());
            let is_id = |id: &str| {
                id.contains(char::is_numeric) && !id.contains([' ', ':']) && !is_date(id, None) && is_alike(id)
            };
            // With two columns, a title such as `Version,2` fills its row too.
            let has_same_length = |id: &str| cells.len() > 2 || first_id.is_some_and(|first| first.len() == id.len());
            // Spreadsheets number their columns, and titles have labels.
            self.ids_in(&cells).any(|id| is_id(id) && has_same_length(id))
                && 2 * texts().filter(|text| !text.is_empty()).count() > cells.len()
                && !texts().any(|text| text.ends_with(':'))
                && !texts().all(|text| text.len() <= 3)
        })
    }
}

impl TableStart {
    /// Finds the separator and the row whose cells have the highest total `score`, and among those the most cells.
    pub(crate) fn find(text: &str, is_last: bool, score: &dyn Fn(&str) -> usize) -> Result<Self, Error> {
        let declared = declared_separator(text);
        let (separators, first_row) = match &declared {
            Some((separator, length)) => (std::slice::from_ref(separator), *length),
            None => (&SEPARATORS[..], 0),
        };
        let mut best = None;
        let mut best_rank = (0, usize::MAX);
        // Below a certain header, another separator would read the lines of a quoted note as rows.
        let mut certain_start = usize::MAX;
        for &separator in separators {
            let (mut start, mut header_width) = (first_row, None);
            for _ in 0..HEADER_ROWS_MAX {
                if start > certain_start {
                    break;
                }
                let row = match parse_row(&text[start..], separator, is_last) {
                    Ok(Some(row)) => row,
                    // A title may have quotation marks anywhere.
                    Ok(None) | Err(_) => {
                        let Some(position) = text[start..].find(['\r', '\n']) else {
                            break;
                        };
                        start += position + 1;
                        continue;
                    }
                };
                let row_score = row.cells.iter().map(|cell| score(&cell.text)).sum();
                let (row_start, rank) = (start, (row_score, row.cells.len()));
                start += row.length;
                // A later header belongs to another export, and must not turn these rows into titles.
                let known_count = row
                    .cells
                    .iter()
                    .filter(|cell| score(&cell.text) >= KNOWN_COLUMN_SCORE)
                    .count();
                let has_only_field_names = || {
                    let is_field_name = |cell: &Cell| is_identifier(&cell.text) && !cell.text.contains(':');
                    row.cells
                        .iter()
                        .all(|cell| is_field_name(cell) && looks_like_field_name(&cell.text, true))
                };
                let is_certain = known_count >= 2
                    && (2 * known_count > row.cells.len() || has_only_field_names())
                    && matches!(parse_row(&text[start..], separator, is_last), Ok(Some(next)) if next.cells.len() == row.cells.len());
                // The words in a record can be the names of fields, as `patient` and `email` are.
                let has_number = |row: &Row| {
                    row.cells.iter().any(|cell| {
                        cell.text.len() > 4 && (cell.text.parse::<f64>().is_ok() || is_numbered(&cell.text))
                    })
                };
                let follows_header = best.as_ref().is_some_and(|(_, _, header): &(char, usize, Row)| {
                    header.cells.len() == row.cells.len()
                        && best_rank.0 >= KNOWN_COLUMN_SCORE
                        && (has_number(&row) || has_ids_below(header, &row))
                        && !has_number(header)
                });
                // Below a row that could be a header, `Ismail` and `Baker Street` are values, although they end like fields.
                let has_heading_of_id = row
                    .cells
                    .iter()
                    .any(|cell| is_named_id(&cell.text) || is_foreign_key(&cell.text));
                let is_value = |cell: &Cell| cell.text.starts_with(char::is_numeric) || cell.text.contains('@');
                let is_record = header_width == Some(row.cells.len())
                    && (has_number(&row) || !has_heading_of_id && (known_count < 2 || row.cells.iter().any(is_value)));
                if is_plain_header(&row.cells) {
                    header_width = Some(row.cells.len());
                }
                let is_above_best =
                    is_certain && best.as_ref().is_some_and(|(_, best_start, _)| row_start < *best_start);
                if (rank > best_rank || is_above_best) && !follows_header && !is_record {
                    (best, best_rank) = (Some((separator, row_start, row)), rank);
                }
                if is_certain {
                    certain_start = row_start;
                    break;
                }
            }
        }
        let (separator, start, row) = best.ok_or(Error::NoHeader)?;
        let length = start + row.length;
        if row.cells.len() == 1 && !is_single_column(&text[first_row..start], &row, &text[length..]) {
            return Err(Error::NoHeader);
        }
        let headings = || row.cells.iter().map(|cell| normalize(&cell.text));
        let id_columns = row.cells.iter().zip(0..).filter(|(cell, _)| has_ids(&cell.text, score));
        let table = Table {
            id_columns: id_columns.map(|(_, position)| position).collect(),
            columns: Arc::new(Columns {
                names: column_names(&row.cells, score),
                headings: row.cells.iter().map(|cell| cell.text.clone()).collect(),
            }),
            separator,
            headings: headings().collect(),
            columns_by_heading: headings().zip(0..).collect(),
            heading_bytes_max: 8 + row.cells.iter().map(|cell| cell.text.len()).max().unwrap_or_default(),
            positions: None,
            line_break: if row.line_break.is_empty() {
                "\n"
            } else {
                row.line_break
            },
        };
        if matches!(*table.id_columns, [] | [0]) && has_fields_in_first_column(&text[first_row..], separator, score) {
            return Err(Error::TransposedTable);
        }
        if table.has_record_in(&text[first_row..start], &text[length..]) {
            return Err(Error::RecordAboveHeader);
        }
        let mut output = text[..first_row].to_owned();
        let names: Vec<Value> = table.columns.names.iter().map(Value::text).collect();
        let were_quoted: Vec<bool> = row.cells.iter().map(|cell| cell.is_quoted).collect();
        table.write_row(&names, &were_quoted, &mut output);
        Ok(Self {
            table,
            output,
            length,
            has_title: text[first_row..start].contains(char::is_alphanumeric),
        })
    }
}

/// Returns the names in a header. In a table without one, a row of values can match a rule by chance. So if `cells`
/// could be such a row, those that match no rule are named by their position. So is a heading that could be a person's
/// name, as in a pivot table.
fn column_names(cells: &[Cell], score: &dyn Fn(&str) -> usize) -> Vec<String> {
    let is_known = |cell: &Cell| score(&cell.text) > 0;
    let is_value = |cell: &Cell| cell.text.contains('@') || cell.text.bytes().filter(u8::is_ascii_digit).count() > 4;
    let has_capitals = cells
        .iter()
        .filter(|cell| is_known(cell))
        .any(|cell| cell.text.len() > 3 && !cell.text.contains(char::is_lowercase));
    let is_header = cells.iter().filter(|cell| is_known(cell)).count() > 1
        && !cells.iter().any(|cell| !is_known(cell) && is_value(cell));
    let name = |(cell, number): (&Cell, usize)| match is_header
        && looks_like_field_name(&cell.text, has_capitals)
        && !has_joined_name(&cell.text)
        || is_known(cell)
        || cell.text.is_empty()
    {
        true => cell.text.clone(),
        false => format!("column {number}"),
    };
    cells.iter().zip(1..).map(name).collect()
}

/// Returns whether `text` has a field on each line, as in `name,Ann Smith`. A line such as `status,active` would pass for its header.
fn has_fields_in_first_column(text: &str, separator: char, score: &dyn Fn(&str) -> usize) -> bool {
    const FIGURE_BYTES_MAX: usize = 5;
    let rows = text
        .lines()
        .take(2 * HEADER_ROWS_MAX)
        .filter_map(|line| parse_row(line, separator, true).ok()?);
    let (mut fields, mut has_personal_value) = (HashSet::new(), false);
    for row in rows {
        if let [field, value, ..] = &*row.cells
            && score(&field.text) >= KNOWN_COLUMN_SCORE
        {
            // A summary can have a figure for each field, and a header has another field there.
            let is_figure = value
                .text
                .parse::<f64>()
                .is_ok_and(|figure| value.text.len() <= FIGURE_BYTES_MAX || figure.fract() != 0.0);
            has_personal_value |= personal_kind([&field.text, ""]).is_some() && !is_figure && score(&value.text) == 0;
            fields.insert(normalize(&field.text));
        }
    }
    fields.len() > 2 && has_personal_value
}

/// Returns whether a heading is like `Ann_Jones`, or like the `name_Smith` that one-hot encoding makes of a value.
fn has_joined_name(heading: &str) -> bool {
    let is_capitalized =
        |word: &str| word.starts_with(char::is_uppercase) && word.chars().skip(1).all(char::is_lowercase);
    let is_unknown = |word: &str| is_capitalized(word) && !looks_like_field_name(word, false);
    heading
        .rsplit_once('_')
        .is_some_and(|(start, end)| is_unknown(end) && (is_unknown(start) || personal_kind([start, ""]).is_some()))
}

/// Returns whether `header`, which has one cell, begins a table. In YAML, Markdown or a letter, such a line can match a
/// rule too, and all later lines would be kept.
fn is_single_column(before: &str, header: &Row, after: &str) -> bool {
    let is_name = |cell: &Cell| {
        cell.text
            .starts_with(|sign: char| sign.is_alphanumeric() || sign == '_')
            && !cell.text.contains([':', '=', '"', '{'])
    };
    let begins_wider_table = |separator: char| {
        let mut counts = after.lines().take(2).map(|line| line.matches(separator).count());
        !after.starts_with('"')
            && counts
                .next()
                .is_some_and(|count| count > 0 && counts.next() == Some(count))
    };
    before.trim().is_empty() && header.cells.iter().all(is_name) && !SEPARATORS.into_iter().any(begins_wider_table)
}

/// Returns whether a column with this `heading` has ids.
fn has_ids(heading: &str, score: &dyn Fn(&str) -> usize) -> bool {
    is_named_id(heading)
        || is_foreign_key(heading)
        || normalize(heading) == "mrn"
        || score(heading) == PERSON_COLUMN_SCORE
}

/// Returns whether a row has several cells, which all differ and begin with a letter.
fn is_plain_header(cells: &[Cell]) -> bool {
    let texts: HashSet<&str> = cells.iter().map(|cell| cell.text.trim()).collect();
    let is_heading =
        |text: &&str| text.starts_with(char::is_alphabetic) && !text.contains([':', '@']) && digits_of(text).len() <= 2;
    cells.len() > 2 && texts.len() == cells.len() && texts.iter().all(is_heading)
}

/// Returns whether `header` is complete, and `row` has a digit in one of its columns of ids.
fn has_ids_below(header: &Row, row: &Row) -> bool {
    let has_id = |(heading, cell): (&Cell, &Cell)| {
        (is_named_id(&heading.text) || is_foreign_key(&heading.text)) && cell.text.contains(char::is_numeric)
    };
    header.cells.iter().all(|cell| !cell.text.is_empty()) && header.cells.iter().zip(&row.cells).any(has_id)
}

/// Returns whether `text` is like `surname` or `hba1c`, and unlike `P12`.
pub(crate) fn is_word(text: &str) -> bool {
    text.starts_with(char::is_alphabetic)
        && text.matches(char::is_alphabetic).count() > text.matches(char::is_numeric).count()
        && !text.contains('@')
}

/// Returns whether `text` is an id such as `P0002`.
fn is_numbered(text: &str) -> bool {
    let digits = text.trim_start_matches(|sign: char| sign.is_ascii_uppercase() || sign == '-');
    digits.len() >= 4 && digits.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns the separator that Excel's first line `sep=;` declares, and the length of that line.
pub(crate) fn declared_separator(text: &str) -> Option<(char, usize)> {
    let mut signs = text.strip_prefix("sep=")?.chars();
    let separator = signs
        .next()
        .filter(|sign| sign.is_ascii() && !"\"\r\n".contains(*sign))?;
    let rest = ["\r\n", "\n", "\r"]
        .into_iter()
        .find_map(|line_break| signs.as_str().strip_prefix(line_break))?;
    Some((separator, text.len() - rest.len()))
}

impl Table {
    /// Parses the first row of `text`. MySQL writes a carriage return between tabs as it is.
    pub(crate) fn parse_row(&self, text: &str, is_last: bool) -> Result<Option<Row>, BadRow> {
        parse_row_with(
            text,
            self.separator,
            is_last,
            self.separator == '\t' && self.line_break == "\n",
        )
    }

    /// Returns whether `cells` are a header, as in exports that were concatenated.
    pub(crate) fn is_header(&self, cells: &[Cell], score: &dyn Fn(&str) -> usize) -> bool {
        // A long cell is no heading, and one such as `1` can be a value too.
        let is_heading = |cell: &&Cell| {
            cell.text.len() <= self.heading_bytes_max
                && cell.text.contains(char::is_alphabetic)
                && self.columns_by_heading.contains_key(&normalize(&cell.text))
        };
        let heading_count = cells.iter().filter(is_heading).count();
        let is_value = |cell: &Cell| {
            cell.text.starts_with(char::is_numeric)
                || cell.text.contains('@')
                || cell.text.contains(char::is_numeric)
                    && score(&cell.text).max(header_score(&cell.text)) < KNOWN_COLUMN_SCORE
        };
        // No person has the heading of their column as their id.
        let repeats_id_heading = |position: &usize| {
            let pair = cells.get(*position).zip(self.headings.get(*position));
            pair.is_some_and(|(cell, heading)| is_heading(&cell) && normalize(&cell.text) == *heading)
        };
        if heading_count > 0 && self.id_columns.iter().any(repeats_id_heading) {
            return true;
        }
        let has_values = cells.iter().any(is_value);
        // The digits in `phone1` do not make it a value.
        let has_values = has_values && !self.has_numbered_headings(cells);
        if has_values && self.has_heading_of_person(cells, score) {
            return true;
        }
        if heading_count == 0 && has_values {
            return false;
        }
        if cells
            .iter()
            .all(|cell| self.columns_by_heading.contains_key(&normalize(&cell.text)))
        {
            return heading_count > 0;
        }
        if !has_values && self.has_heading_of_id(cells) {
            return true;
        }
        let is_known =
            |cell: &&Cell| is_heading(cell) || score(&cell.text).max(header_score(&cell.text)) >= KNOWN_COLUMN_SCORE;
        let known_count = cells.iter().filter(is_known).count();
        // Values can equal headings, as `status` does in a column that names a changed field, or a ticked box in a survey.
        match has_values {
            true => {
                let is_heading_of_id = |cell: &Cell| {
                    is_heading(&cell) && ["id", "mrn"].iter().any(|end| normalize(&cell.text).ends_with(end))
                };
                let could_be_headings =
                    || cells.iter().all(|cell| is_identifier(cell.text.trim())) && cells.iter().any(is_heading_of_id);
                heading_count >= 2
                    && (2 * known_count > cells.len() || could_be_headings())
                    && !cells
                        .first()
                        .is_some_and(|cell| cell.text.starts_with(char::is_numeric))
            }
            false => {
                let repeats_heading =
                    |(cell, heading): (&Cell, &String)| is_heading(&cell) && normalize(&cell.text) == *heading;
                // `employee` and `active` are the names of fields, but more often values.
                let names_personal_field = |cell: &Cell| {
                    score(&cell.text) > 0 && known_count == cells.len()
                        || normalize(&cell.text).starts_with("patient")
                        || cell.text.contains('_')
                        || personal_kind([&cell.text, ""]).is_some()
                };
                known_count >= 2
                    && (2 * known_count > cells.len() && cells.iter().any(names_personal_field) || heading_count >= 2)
                    || cells.iter().zip(&self.headings).any(repeats_heading)
            }
        }
    }

    /// Returns whether `cells` have a heading such as `patient_id` in a column of ids, or elsewhere while that column has a
    /// word such as `hba1c`.
    fn has_heading_of_person(&self, cells: &[Cell], score: &dyn Fn(&str) -> usize) -> bool {
        let is_known = |text: &str| score(text).max(header_score(text)) >= KNOWN_COLUMN_SCORE;
        let is_heading = |text: &str| !text.contains(char::is_numeric) && has_ids(text, score) && is_known(text);
        let texts = || cells.iter().map(|cell| cell.text.as_str());
        // Outside a column of ids, `ID` can be the state of Idaho.
        self.ids_in(cells).any(is_heading)
            || texts().all(is_word)
                && texts().any(|text| !is_named_id(text) && is_heading(text))
                && texts().filter(|text| is_known(text)).count() > 1
    }

    /// Returns whether each cell with a digit is a known heading with a number, as `phone1` and `Street 2` are.
    fn has_numbered_headings(&self, cells: &[Cell]) -> bool {
        let is_heading = |cell: &Cell| {
            let stem = cell.text.strip_suffix(char::is_numeric).unwrap_or(&cell.text);
            let has_digit = stem.len() < cell.text.len();
            !stem.contains(|sign: char| sign.is_numeric() || sign == '@')
                && (!has_digit || header_score(stem) >= KNOWN_COLUMN_SCORE)
        };
        cells.iter().all(is_heading) && self.has_heading_of_id(cells)
    }

    /// Returns the cells of a row that are in columns of ids.
    pub(crate) fn ids_in<'c>(&self, cells: &'c [Cell]) -> impl Iterator<Item = &'c str> {
        let cells = self.id_columns.iter().filter_map(|position| cells.get(*position));
        cells.map(|cell| cell.text.as_str())
    }

    /// Returns whether a word such as `id` or `emp_no` stands in a column of ids, or among names like those of fields.
    fn has_heading_of_id(&self, cells: &[Cell]) -> bool {
        const WORDS: [&str; 9] = ["id", "pid", "ref", "key", "mrn", "uuid", "number", "nr", "no"];
        let is_heading_of_id = |cell: &Cell| {
            let words = field_words(&cell.text[..cell.text.floor_char_boundary(64)]);
            let is_value = words
                .first()
                .is_some_and(|word| ["no", "missing", "unknown"].contains(&&**word));
            words.len() <= 3 && !is_value && words.last().is_some_and(|word| WORDS.contains(&&**word))
        };
        let has_field_names = || 2 * cells.iter().filter(|cell| cell.text.contains('_')).count() > cells.len();
        let mut columns = cells.iter().zip(0..);
        cells.iter().all(|cell| !cell.text.is_empty())
            && columns.any(|(cell, position)| {
                is_heading_of_id(cell)
                    && (self.id_columns.binary_search(&position).is_ok() || cell.text == "id" && has_field_names())
            })
    }

    /// Returns whether a quoted cell seems to hold whole rows. Some exports have no quoting, so that their
    /// quotation marks are ordinary characters.
    pub(crate) fn has_swallowed_rows(&self, cells: &[Cell]) -> bool {
        let has_rows = |(position, cell): (usize, &Cell)| {
            let count = |text: &str| text.matches(self.separator).count();
            let lines = cell.text.split_once('\n').filter(|_| cell.is_quoted);
            // Its first line would complete this row, and its last one would begin another.
            lines.is_some_and(|(first, rest)| {
                position + count(first) + 1 == cells.len() && rest.rsplit('\n').next().map(count) == Some(position)
            })
        };
        let is_id = |id: &str| id.contains(char::is_numeric) && !id.contains(' ') && !is_dose(id);
        let form = |text: &str| (text.contains(char::is_numeric), text.contains(char::is_alphabetic));
        let has_capital = |text: &str| text.contains(|sign: char| sign.is_alphabetic() && !sign.is_lowercase());
        // With a name in the first column, the cells before `position` must be like those of this row.
        let is_like_this_row = |line: &str, position: usize| {
            let pairs = || {
                line.split(self.separator)
                    .zip(cells)
                    .take(position)
                    .filter(|(value, cell)| !value.is_empty() && !cell.text.is_empty())
            };
            let has_id = pairs().count() > 1
                && line
                    .split(self.separator)
                    .zip(0..position)
                    .any(|(id, column)| self.id_columns.binary_search(&column).is_ok() && is_id(id));
            has_id
                && pairs().all(|(value, cell)| form(value) == form(&cell.text))
                && pairs().any(|(value, cell)| {
                    value.contains(char::is_alphabetic) && (has_capital(value) || !has_capital(&cell.text))
                })
        };
        // Notes have commas too, but with a space after them, and their last line has no id.
        let has_row_with_id = |(position, cell): &(usize, &Cell)| {
            let last_line = cell.text.rsplit('\n').next().unwrap_or_default();
            let mut values = last_line.split(self.separator);
            *position >= 2
                && values.clone().all(|value| !value.starts_with(' '))
                && (values.next().is_some_and(is_id) && values.any(|value| value.starts_with(char::is_alphabetic))
                    || is_like_this_row(last_line, *position))
        };
        let mut swallowing = cells.iter().enumerate().filter(|cell| has_rows(*cell));
        swallowing.any(|cell| matches!(self.separator, '\t' | '|') || has_row_with_id(&cell))
    }

    /// Continues below the header `cells`. Returns false unless it has the table's columns, in any order.
    pub(crate) fn follow_header(&mut self, cells: &[Cell]) -> bool {
        let headings: Vec<String> = cells.iter().map(|cell| normalize(&cell.text)).collect();
        let earlier = &self.columns.headings;
        let mut columns_by_text = HashMap::new();
        let mut namesakes = HashSet::new();
        for ((text, heading), position) in earlier.iter().zip(&self.headings).zip(0..) {
            columns_by_text.insert(text.trim(), position);
            namesakes.extend((self.columns_by_heading.get(heading) != Some(&position)).then_some(heading));
        }
        // Only their signs tell `NEUT#` from `NEUT%`.
        let position_of = |((cell, heading), position): ((&Cell, &String), usize)| {
            let text = cell.text.trim_start_matches('\u{feff}').trim();
            match namesakes.contains(heading) {
                true if earlier.get(position).is_some_and(|other| other.trim() == text) => Some(position),
                true => columns_by_text.get(text).copied(),
                false => self.columns_by_heading.get(heading).copied(),
            }
        };
        self.positions = cells.iter().zip(&headings).zip(0..).map(position_of).collect();
        let distinct_positions: HashSet<&usize> = self.positions.iter().flatten().collect();
        let has_same_columns = distinct_positions.len() == self.headings.len() && headings.len() == self.headings.len();
        self.positions.take_if(|positions| positions.is_sorted());
        has_same_columns
    }

    /// Returns the cells of a row in the order of the first header.
    pub(crate) fn in_order(&self, cells: Vec<Cell>) -> Vec<Cell> {
        let Some(positions) = &self.positions else { return cells };
        let mut pairs: Vec<(&usize, Cell)> = positions.iter().zip(cells).collect();
        pairs.sort_by_key(|(position, _)| **position);
        pairs.into_iter().map(|(_, cell)| cell).collect()
    }

    /// Appends a row. A null value becomes an empty cell without quotes.
    pub(crate) fn write_row(&self, values: &[Value], were_quoted: &[bool], output: &mut String) {
        let start = output.len();
        for (position, (value, was_quoted)) in values.iter().zip(were_quoted).enumerate() {
            output.extend((position > 0).then_some(self.separator));
            let Value::Scalar(scalar) = value else { continue };
            let text = scalar.as_str();
            write_cell(text, text, *was_quoted, self.separator, output);
        }
        // Readers skip an empty line.
        if output.len() == start {
            output.push_str("\"\"");
        }
        output.push_str(self.line_break);
    }
}

/// Appends `text`, which replaces `original`. Where that has a quotation mark as an ordinary character, its reader expects
/// the same of the output.
pub(crate) fn write_cell(text: &str, original: &str, was_quoted: bool, separator: char, output: &mut String) {
    // All separators are ASCII. Without an early exit, the compiler checks many bytes at once.
    let (has_delimiter, has_quote) = text.bytes().fold((false, false), |(has_delimiter, has_quote), byte| {
        let is_delimiter = (byte == separator as u8) | (byte == b'\r') | (byte == b'\n');
        (has_delimiter | is_delimiter, has_quote | (byte == b'"'))
    });
    match was_quoted || has_delimiter || has_quote && !original.contains('"') {
        true => output.extend(["\"", &text.replace('"', "\"\""), "\""]),
        false => output.push_str(text),
    }
}
