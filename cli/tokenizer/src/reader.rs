//! Splits a stream of bytes into records as it arrives, and writes tokenized records back in the same format.

use std::sync::{Arc, LazyLock};

use regex::Regex;

use crate::csv::{Cell, Columns, HEADER_ROWS_MAX, Table, TableStart, is_word};
use crate::document::{Document, Layout};
use crate::encoding::TextDecoder;
use crate::field_names::{is_word_for_relative, kind_by_name, personal_kind};
use crate::field_words::field_words;
use crate::json::{Value, is_identifier};
use crate::person_ids::is_person_id;
use crate::rules::normalize;
use crate::tokenizer::Outcome;
use crate::{DEPTH_MAX, Error, RECORD_BYTES_MAX};

/// The size in bytes from which an incomplete row or event is parsed again only after it has doubled.
const LONG_RECORD_BYTES: usize = 64 * 1024;
/// The size in bytes up to which a cell without digits may be a heading.
const HEADING_BYTES_MAX: usize = 32;
/// The number of digits that an unknown heading can have, as `icd10` does.
const HEADING_DIGITS_MAX: usize = 2;
/// The size in bytes from which a record leaves the buffer as soon as it is parsed.
const LARGE_RECORD_BYTES: usize = 4 * 1024 * 1024;

/// A format to which rules apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// One or more JSON objects or arrays. This includes NDJSON.
    Json,
    /// A table with a header.
    Csv,
    /// Server-sent events whose data is JSON.
    Events,
}

/// One part of the input.
pub enum Record {
    /// A JSON document, and how it was laid out.
    Json(Value, Layout),
    /// The columns of a table, and the cells of one row.
    Row(Arc<Columns>, Vec<Cell>),
    /// Text without values, such as a table's header.
    Verbatim(String),
}

impl From<Value> for Record {
    fn from(value: Value) -> Self {
        Self::Json(value, Layout::Line)
    }
}

/// Reads the records of one file or response.
#[derive(Default)]
pub struct RecordReader {
    format: Option<Format>,
    decoder: TextDecoder,
    text: String,
    /// The number of bytes of `text` that have been read.
    position: usize,
    /// The number of line breaks before `position`.
    line_count: usize,
    is_complete: bool,
    /// The number of unread bytes that must have arrived before the next attempt to parse them.
    awaited_bytes: usize,
    json_scanner: JsonScanner,
    /// Whether the documents begin with the record separator of RFC 7464.
    has_record_separators: bool,
    table: Option<Table>,
    has_dropped_text: bool,
    /// Whether the latest row of the table had an id with a digit.
    had_numbered_id: bool,
    /// Whether that id was a word such as `ann1`.
    had_word_as_id: bool,
    /// Whether the table has begun with a row without such an id, or has had two in a row.
    has_other_ids: bool,
    follows_empty_row: bool,
    has_one_header: bool,
    expects_unknown_headers: bool,
    /// Whether the latest row ends with a backslash, with which MySQL continues a value in the next line.
    may_continue_row: bool,
    /// Whether any row below the latest header has been read.
    has_read_row: bool,
}

/// Returns whether a last line with one cell is neither a row with another separator, nor an id where the file was cut off,
/// nor the rest of a note in the last of the `columns`.
fn could_be_footer(text: &str, columns: &Columns) -> bool {
    const WORDS: &str = "confidential created downloaded end exported generated page printed record records report row rows source total";
    let follows_note = columns
        .names
        .last()
        .is_some_and(|name| kind_by_name(&normalize(name)) == Some("text"));
    let has_word = || {
        field_words(text)
            .iter()
            .any(|word| WORDS.split(' ').any(|other| other == word))
    };
    !text.contains([',', ';', '\t', '|'])
        && (text.contains(' ') || !text.contains(char::is_numeric))
        && (!follows_note
            || !text.contains(char::is_alphabetic)
            || text.starts_with('(') && text[1..].starts_with(char::is_numeric)
            || has_word())
}

/// Returns whether a cell is like `UInt64` or `Nullable(String)`, as in the second row of some of ClickHouse's formats.
fn is_name_of_column_type(cell: &str) -> bool {
    const TYPES: &str =
        "Array Bool Date DateTime Decimal Enum FixedString Float Int LowCardinality Map Nullable String UInt UUID";
    let name = cell
        .split('(')
        .next()
        .unwrap_or_default()
        .trim_end_matches(char::is_numeric);
    name.len() >= "Int".len() && name.starts_with(char::is_uppercase) && TYPES.split(' ').any(|other| other == name)
}

impl RecordReader {
    /// Creates a reader for `format`. Without one, the input's first character decides between JSON and CSV.
    pub fn new(format: Option<Format>) -> Self {
        Self {
            format,
            ..Self::default()
        }
    }

    /// Reads the input in the encoding with this name, if that is known and cannot be detected.
    pub fn declare_charset(&mut self, name: &str) {
        self.decoder.declare(name);
    }

    /// Reads the input in the encoding that the user has named, unless it is Unicode.
    pub fn choose_encoding(&mut self, name: &str) {
        self.decoder.choose(name);
    }

    /// Takes every row below the header for a record, even if it looks like another header.
    pub fn expect_one_header(&mut self) {
        self.has_one_header = true;
    }

    /// Takes a row of plain words among numbered records for another header, which earlier releases did not.
    pub fn expect_unknown_headers(&mut self) {
        self.expects_unknown_headers = true;
    }

    /// Returns the format, once it is known.
    pub fn format(&self) -> Option<Format> {
        self.format
    }

    /// Returns what the user should know about how the input was read.
    pub fn notes(&self) -> impl Iterator<Item = &'static str> {
        let encoding = "it is not UTF-8, and was read as Windows-1252; if that is wrong, pass --encoding";
        let titles = "titles above the header, or single cells below it, were left out";
        let notes = [
            (self.decoder.is_windows_1252(), encoding),
            (self.has_dropped_text, titles),
        ];
        notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note)
    }

    /// Adds the next bytes of the input.
    pub fn push(&mut self, bytes: &[u8], is_last: bool) -> Result<(), Error> {
        self.text.drain(..std::mem::take(&mut self.position));
        let old_length = self.text.len();
        self.is_complete = is_last;
        self.decoder.push(bytes, is_last, &mut self.text)?;
        if self.format.is_none() {
            self.format = detect_format(&self.text)?;
        }
        if self.text[old_length..].contains('\0') {
            return Err(Error::UnknownFormat("binary data"));
        }
        if self.format == Some(Format::Events) {
            self.unify_line_breaks(old_length);
        }
        // A live stream must not wait for more text when a long record has ended.
        let recent_bytes = self.text.as_bytes().split_at(old_length.saturating_sub(2)).1;
        let may_have_ended = match self.format {
            Some(Format::Json) => true,
            Some(Format::Events) => recent_bytes.windows(2).any(|window| window == b"\n\n"),
            _ => false,
        };
        if may_have_ended {
            self.awaited_bytes = 0;
        }
        Ok(())
    }

    /// Makes each line from `start` on end with a line feed. Events may have carriage returns instead.
    fn unify_line_breaks(&mut self, start: usize) {
        let start = start - usize::from(self.text[..start].ends_with('\r'));
        // A line feed may still follow the last one.
        let end = self.text.len() - usize::from(self.text.ends_with('\r') && !self.is_complete);
        if let Some(recent) = self.text.get(start..end).filter(|recent| recent.contains('\r')) {
            let lines = recent.replace("\r\n", "\n").replace('\r', "\n");
            self.text.replace_range(start..end, &lines);
        }
    }

    /// Returns the next complete record. `score` rates a cell as a column's name, in order to find a table's header.
    pub fn next_record(&mut self, score: &dyn Fn(&str) -> usize) -> Result<Option<Record>, Error> {
        while self.is_complete || self.unread().len() >= self.awaited_bytes {
            let start = self.position;
            let record = match self.format {
                _ if self.unread().is_empty() => None,
                None => None,
                Some(Format::Json) => self.next_json()?,
                Some(Format::Events) => self.next_event()?,
                Some(Format::Csv) if self.table.is_none() => self.header(score)?,
                Some(Format::Csv) => self.next_row(score)?,
            };
            if self.position - start > RECORD_BYTES_MAX {
                return Err(Error::TooLarge);
            }
            if self.position == start {
                let length = self.unread().len();
                self.awaited_bytes = if length < LONG_RECORD_BYTES { 0 } else { 2 * length };
                self.awaited_bytes = self.awaited_bytes.min(RECORD_BYTES_MAX + 1);
                return if length > RECORD_BYTES_MAX {
                    Err(Error::TooLarge)
                } else {
                    Ok(None)
                };
            }
            self.awaited_bytes = 0;
            // The bytes of a large record are not needed while it is tokenized.
            if self.position - start > LARGE_RECORD_BYTES {
                self.text = self.text.split_off(std::mem::take(&mut self.position));
            }
            if record.is_some() {
                return Ok(record);
            }
        }
        Ok(None)
    }

    fn unread(&self) -> &str {
        &self.text[self.position..]
    }

    fn advance(&mut self, length: usize) {
        let text = &self.unread()[..length];
        let line_feeds = memchr::memchr_iter(b'\n', text.as_bytes()).count();
        self.line_count += line_feeds.max(usize::from(text.ends_with('\r')));
        self.position += length;
    }

    fn parse_json(&self, text: &str) -> Result<Value, Error> {
        Value::parse(text).map_err(|error| match error {
            Error::InvalidJson(line) => Error::InvalidJson(self.line_count + line),
            error => error,
        })
    }

    fn next_json(&mut self) -> Result<Option<Record>, Error> {
        let text = &self.text[self.position..];
        let gap = text.len() - text.trim_start_matches([' ', '\t', '\r', '\n', '\x1e']).len();
        if gap > 0 {
            self.has_record_separators |= text[..gap].contains('\x1e');
            self.advance(gap);
            return Ok(None);
        }
        // Some APIs answer so if they find nothing.
        if text.trim_end() == "null" {
            self.advance(text.len());
            return Ok(Some(Record::Verbatim("null\n".to_owned())));
        }
        if "null".starts_with(text) && !self.is_complete {
            return Ok(None);
        }
        if !text.starts_with(['{', '[']) {
            if self.position == 0 && Value::parse(text).is_ok() {
                return Err(Error::SingleValue);
            }
            return Err(Error::InvalidJson(self.line_count + 1));
        }
        let Some(length) = self
            .json_scanner
            .find_end(text)?
            .or(self.is_complete.then_some(text.len()))
        else {
            return Ok(None);
        };
        let text = &text[..length];
        let layout = if text.contains('\n') {
            Layout::Indented
        } else {
            Layout::Line
        };
        let value = self.parse_json(text)?;
        self.advance(length);
        Ok(Some(Record::Json(value, layout)))
    }

    fn next_event(&mut self) -> Result<Option<Record>, Error> {
        let (mut length, mut is_finished) = (0, false);
        let (mut head, mut data) = (String::new(), String::new());
        for line in self.unread().split_inclusive('\n') {
            length += line.len();
            is_finished = line == "\n";
            match line.trim_end().split_once(':') {
                _ if is_finished => break,
                Some(("data", text)) => data.extend([text, "\n"]),
                Some(("event", name)) if is_event_name(name.trim()) => head = format!("event:{name}\n"),
                // An id or a comment could hold a value.
                _ => {}
            }
        }
        if !is_finished && !self.is_complete {
            return Ok(None);
        }
        let record = match data.trim() {
            "" => Record::Verbatim(format!("{head}:\n\n")),
            _ if ["ping", "heartbeat", "keepalive"]
                .iter()
                .any(|name| head.trim_end().ends_with(name))
                && !data.trim().starts_with(['{', '[']) =>
            {
                Record::Verbatim(format!("{head}:\n\n"))
            }
            "[DONE]" => Record::Verbatim(format!("{head}data: [DONE]\n\n")),
            data => Record::Json(self.parse_json(data)?, Layout::Event(head)),
        };
        self.advance(length);
        Ok(Some(record))
    }

    fn header(&mut self, score: &dyn Fn(&str) -> usize) -> Result<Option<Record>, Error> {
        let text = self.unread();
        if !self.is_complete && text.matches(['\r', '\n']).nth(2 * HEADER_ROWS_MAX + 2).is_none() {
            return Ok(None);
        }
        let start = TableStart::find(text, self.is_complete, score)?;
        self.advance(start.length);
        self.has_dropped_text |= start.has_title;
        self.table = Some(start.table);
        let mark = if self.decoder.has_byte_order_mark {
            "\u{feff}"
        } else {
            ""
        };
        Ok(Some(Record::Verbatim([mark, &start.output].concat())))
    }

    fn next_row(&mut self, score: &dyn Fn(&str) -> usize) -> Result<Option<Record>, Error> {
        let Some(table) = &self.table else { return Ok(None) };
        let (columns, line) = (Arc::clone(&table.columns), self.line_count + 1);
        let row = table.parse_row(self.unread(), self.is_complete);
        let Some(row) = row.map_err(|reason| reason.at_line(line))? else {
            return Ok(None);
        };
        // Only the rest of the input tells a footer from a broken row.
        let could_be_last = matches!(&*row.cells, [cell] if !cell.text.trim().is_empty())
            && self.unread()[row.length..].trim_start().is_empty();
        if could_be_last && columns.names.len() > 1 && !self.is_complete {
            return Ok(None);
        }
        self.advance(row.length);
        let texts = || row.cells.iter().map(|cell| &cell.text);
        if texts().all(|text| text.trim().is_empty()) {
            self.follows_empty_row = true;
            return Ok(None);
        }
        if !std::mem::replace(&mut self.has_read_row, true)
            && row.cells.len() > 1
            && texts().all(|text| is_name_of_column_type(text))
        {
            self.has_dropped_text = true;
            return Ok(None);
        }
        let ends_with_backslash = row
            .cells
            .last()
            .is_some_and(|cell| !cell.is_quoted && cell.text.ends_with('\\'));
        let continues_row = std::mem::replace(&mut self.may_continue_row, ends_with_backslash);
        let Some(table) = &mut self.table else { return Ok(None) };
        if table.has_swallowed_rows(&row.cells) {
            return Err(Error::MisplacedQuote(line));
        }
        // A sheet can have a second table below the first, with any headings.
        let has_personal_heading = || {
            let is_personal = |text: &String| {
                let last_word = field_words(text).pop().unwrap_or_default();
                personal_kind([&last_word, ""]).is_some()
                    || personal_kind([text, ""]).is_some()
                    || is_word_for_relative(text)
                    || text.eq_ignore_ascii_case("patient")
            };
            row.cells.len() > 2
                && texts().all(|text| text.len() <= HEADING_BYTES_MAX && text.matches(' ').count() <= 2)
                && texts().any(is_personal)
        };
        // Headings are written alike, in any language.
        let has_one_style = || {
            // An id such as `user12` can be the only cell with a digit.
            let has_digit = |text: &str| text.contains(char::is_numeric);
            let allows_digits =
                texts().filter(|text| has_digit(text)).count() > 1 || !table.ids_in(&row.cells).any(has_digit);
            let is_small = |sign: char| sign.is_lowercase() || allows_digits && sign.is_ascii_digit();
            let is_title = |text: &String| text.starts_with(char::is_uppercase) && text.chars().skip(1).all(is_small);
            let is_plain = |text: &String| text.chars().all(|sign| is_small(sign) || sign == '_');
            self.expects_unknown_headers && row.cells.len() > 2 && (texts().all(is_title) || texts().all(is_plain))
        };
        let follows_empty_row = std::mem::take(&mut self.follows_empty_row);
        let could_be_heading = |text: &String| match text.matches(char::is_numeric).count() {
            0 => text.contains(char::is_alphabetic) && is_person_id(text),
            digit_count => digit_count <= HEADING_DIGITS_MAX && !self.had_word_as_id && is_word(text),
        };
        let begins_table = self.had_numbered_id
            && texts().all(could_be_heading)
            && (follows_empty_row || !self.has_other_ids && (has_personal_heading() || has_one_style()));
        let is_numbered = table.ids_in(&row.cells).any(|id| id.contains(char::is_numeric));
        self.has_other_ids |= !is_numbered && !self.had_numbered_id;
        self.had_numbered_id = is_numbered;
        self.had_word_as_id = table.ids_in(&row.cells).any(is_word);
        if row.cells.len() == columns.names.len()
            && !self.has_one_header
            && (begins_table || table.is_header(&row.cells, score))
        {
            self.has_read_row = false;
            return table
                .follow_header(&row.cells)
                .then_some(None)
                .ok_or(Error::OtherHeader(line));
        }
        match (row.cells.len(), columns.names.len()) {
            (found, expected) if found == expected => Ok(Some(Record::Row(columns, table.in_order(row.cells)))),
            // A footer, such as psql's number of rows, is the last line. Elsewhere, the row has another separator.
            (1, _)
                if !continues_row
                    && self.unread().trim().is_empty()
                    && texts().all(|text| could_be_footer(text, &columns)) =>
            {
                self.has_dropped_text = true;
                Ok(None)
            }
            (found, expected) => Err(Error::WrongCellCount { line, found, expected }),
        }
    }

    /// Appends the `outcome` of tokenizing `document` to `output`, in the format of the input.
    pub fn write(&self, document: &Document, outcome: &Outcome, output: &mut String) {
        match (&document.layout, outcome) {
            (Layout::Verbatim(text), _) => output.push_str(text),
            (_, Outcome::LeftOut) => {}
            (Layout::Row(were_quoted), Outcome::Shown(value)) => {
                if let (Some(table), Value::Array(values)) = (&self.table, value) {
                    table.write_row(values, were_quoted, output);
                }
            }
            (Layout::Event(head), Outcome::Shown(value)) => output.extend([head, "data: ", &value.to_json(), "\n\n"]),
            (layout, Outcome::Shown(value)) => {
                output.extend(self.has_record_separators.then_some('\x1e'));
                value.write(output, matches!(layout, Layout::Indented).then_some(0));
                output.push('\n');
            }
        }
    }

    /// Fails if `output` has a character that its encoding can be read with, but not written.
    pub fn check_encodable(&self, output: &str) -> Result<(), Error> {
        match self.format != Some(Format::Csv) || self.decoder.can_encode(output) {
            true => Ok(()),
            false => Err(Error::Unencodable),
        }
    }

    /// Encodes `output`: a table like its input, and anything else as UTF-8.
    pub fn encode(&self, output: String) -> Vec<u8> {
        match self.format {
            Some(Format::Csv) => self.decoder.encode(output),
            _ => output.into_bytes(),
        }
    }
}

/// Returns whether `name` looks like a type of event, such as `update` or `job/done`, and not like a name or an id.
fn is_event_name(name: &str) -> bool {
    let is_lower_case_phrase = name
        .bytes()
        .all(|byte| byte.is_ascii_lowercase() || b"_-./ ".contains(&byte));
    is_identifier(name) || is_lower_case_phrase && !name.is_empty()
}

fn detect_format(text: &str) -> Result<Option<Format>, Error> {
    // SQL Server writes the names of columns in brackets.
    static BRACKETED_HEADING: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r"^\[[A-Za-z_][A-Za-z0-9_ ]*\][,;\t|]"));
    match text.trim_start() {
        "" => Ok(None),
        text if BRACKETED_HEADING.is_match(text) => Ok(Some(Format::Csv)),
        text if text.starts_with(['{', '[', '\x1e']) => Ok(Some(Format::Json)),
        text if text.starts_with('<') => Err(Error::UnknownFormat("XML or HTML")),
        text if text.starts_with('\x1f') => Err(Error::UnknownFormat("compressed")),
        _ => Ok(Some(Format::Csv)),
    }
}

/// Finds the end of a JSON object or array, and remembers how far it got if that has not arrived yet.
#[derive(Default)]
struct JsonScanner {
    scanned_bytes: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl JsonScanner {
    fn find_end(&mut self, text: &str) -> Result<Option<usize>, Error> {
        for byte in text[self.scanned_bytes..].bytes() {
            self.scanned_bytes += 1;
            match byte {
                // No string has a line break, so the parser reports this line instead of reading on.
                b'\n' if self.is_in_string => self.depth = 0,
                _ if self.is_escaped => self.is_escaped = false,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => self.is_escaped = byte == b'\\',
                b'{' | b'[' if self.depth >= DEPTH_MAX => return Err(Error::TooDeep),
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            if self.depth == 0 {
                return Ok(Some(std::mem::take(self).scanned_bytes));
            }
        }
        Ok(None)
    }
}
