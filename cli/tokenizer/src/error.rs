//! The reasons why input is refused.

use crate::{COLUMNS_MAX, DEPTH_MAX, RECORD_BYTES_MAX, REPLACEMENTS_MAX, TEXT_BYTES_MAX, VALUES_MAX};

/// The reason why input cannot be tokenized, or a data token cannot be turned back. No message quotes the input's values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The input is in none of the supported formats.
    #[error("it is {0}, but rules apply only to JSON, NDJSON, CSV and server-sent events")]
    UnknownFormat(&'static str),
    /// The input begins in this encoding, and later violates it.
    #[error("it begins as {0}, but has bytes that are not valid in that encoding; save it as UTF-8")]
    MixedEncodings(&'static str),
    /// The input is a string, a number or a boolean.
    #[error("it is a single value, and rules apply only to the fields of objects")]
    SingleValue,
    /// The input is neither Unicode nor Windows-1252.
    #[error("its encoding is neither Unicode nor Windows-1252; save it as UTF-8, for example with iconv")]
    UnknownEncoding,
    /// A record exceeds [`RECORD_BYTES_MAX`].
    #[error("a record is larger than {} MiB; split it, for example with jq -c '.[]'", RECORD_BYTES_MAX >> 20)]
    TooLarge,
    /// A document exceeds [`VALUES_MAX`].
    #[error(
        "a document has more than {VALUES_MAX} values, or a quarter of that above 24 MiB; split it, for example with jq -c '.[]'"
    )]
    TooManyValues,
    /// The row at this line exceeds [`COLUMNS_MAX`].
    #[error("the row at line {0} has more than {COLUMNS_MAX} cells; check the file's line breaks")]
    TooManyCells(usize),
    /// A text in a prompt exceeds [`TEXT_BYTES_MAX`] or [`REPLACEMENTS_MAX`].
    #[error("a text has more than {} MiB, or {REPLACEMENTS_MAX} values to replace; split it", TEXT_BYTES_MAX >> 20)]
    TextTooLong,
    /// A text has a word that a write has had in place of a stand-in, and that could also be ordinary text.
    #[error("it may repeat a name or an id that the program has written")]
    PossibleEcho,
    /// The row at this line is a header, and does not have the columns of the first one.
    #[error(
        "the row at line {0} is another header, with other columns; pass each table on its own, delete the rows that only describe its columns, or if it is a record, pass --one-header"
    )]
    OtherHeader(usize),
    /// A row above the header is a record, and no title.
    #[error("it has records above its header, as after sorting; move the header to the first line")]
    RecordAboveHeader,
    /// The fields of a table are in its first column.
    #[error("it has a field on each line, instead of in each column; export it with one row for each record")]
    TransposedTable,
    /// A value has a character that the file's encoding lacks.
    #[error("a value cannot be written in the file's encoding; save the file as UTF-8")]
    Unencodable,
    /// A record exceeds [`DEPTH_MAX`].
    #[error("it is nested more than {DEPTH_MAX} levels deep")]
    TooDeep,
    /// The JSON at this line is malformed or incomplete.
    #[error("line {0} is not valid JSON")]
    InvalidJson(usize),
    /// A text is not in Python's notation for lists and dictionaries.
    #[error("it is neither JSON nor a Python list or dictionary")]
    InvalidPython,
    /// None of the first rows of a table names a field with a rule.
    #[error("it is not JSON, and none of its first 20 rows is a CSV header with a field that has a rule")]
    NoHeader,
    /// A quoted cell in the row at this line is not closed, or is followed by more text.
    #[error("the row at line {0} has a misplaced quotation mark; inside a quoted cell, write it twice")]
    MisplacedQuote(usize),
    /// A row's cells do not line up with the header, so a value could be in the column of another rule.
    #[error("the row at line {line} has {found} cells, but the header has {expected}; quote cells with a separator")]
    WrongCellCount {
        /// The line at which the row begins.
        line: usize,
        /// The number of cells in the row.
        found: usize,
        /// The number of cells in the header.
        expected: usize,
    },
    /// A prompt could have the name of a person whom the run no longer remembers.
    #[error("this run has seen too many people to find all their names; start a new one, or add --finder")]
    ForgottenPeople,
    /// A prompt has a part that cannot be searched for names.
    #[error(
        "the prompt has a part that is not text, such as an image, a file or audio, or has invalid Unicode, in which names cannot be replaced"
    )]
    UnreadablePrompt,
    /// A request has a data token that its API has not returned during this run.
    #[error("this run did not get {0} from here, or has forgotten it; fetch the record again")]
    UnknownToken(String),
    /// A request has a data token that this run has given out for different values.
    #[error("{0} stands for two values, such as email addresses that differ only in case; use the record's id")]
    AmbiguousToken(String),
    /// A path continues after the token of a link.
    #[error("{0} stands for a whole link, so it is neither an id nor a part of another path; use the record's id")]
    ExtendedLink(String),
    /// A data token is part of a longer argument, whose meaning its value could change.
    #[error(
        "{0} stands for a value with special characters, or with a space outside quotes, so it must be a whole argument"
    )]
    UnsafeValue(String),
    /// A data token directly follows a letter or a digit, so an echo of its value would not be recognized.
    #[error("{0} must not be a part of a word or of a decimal number")]
    TokenInWord(String),
    /// A stand-in number has percent escapes between its digits, inside a longer argument.
    #[error("the stand-in {0} does not turn back with percent escapes between its digits; write it as it was shown")]
    EncodedNumber(String),
    /// A request has a stand-in number that is too short to be told from a real one.
    #[error(
        "{0} could be a stand-in, but has too few digits to be turned back; give its field the kind 'person integer' or 'id integer'"
    )]
    ShortNumber(String),
}
