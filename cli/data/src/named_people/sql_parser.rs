//! Parses the SQL in a request, within limits.

use std::sync::LazyLock;
use std::thread;

use regex::Regex;
use sqlparser::ast::{ObjectName, Statement};
use sqlparser::dialect::{Dialect, GenericDialect, MsSqlDialect, MySqlDialect, PostgreSqlDialect, SQLiteDialect};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, Tokenizer};

use super::statements::compile;

pub(super) const STATEMENT_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of names and operators, which limits the depth of the syntax tree.
const CODE_TOKENS_MAX: usize = 4_000;
/// The stack that suffices to visit and to drop the deepest such tree.
const STACK_BYTES: usize = 64 * 1024 * 1024;

/// Returns what `read` makes of the statements in `sql`, or `None` if they cannot be parsed.
pub(super) fn with_statements<T: Send>(sql: &str, read: impl FnOnce(Vec<Statement>) -> Option<T> + Send) -> Option<T> {
    (sql.len() <= STATEMENT_BYTES_MAX).then_some(())?;
    thread::scope(|scope| {
        let builder = thread::Builder::new().stack_size(STACK_BYTES);
        builder.spawn_scoped(scope, || read(parse(sql)?)).ok()?.join().ok()?
    })
}

/// Parses `sql` in the first dialect that accepts it, because a request does not say which database it is for.
fn parse(sql: &str) -> Option<Vec<Statement>> {
    // Python's drivers have placeholders that no database knows.
    static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)%(?:\(\w+\))?s\b"));
    // SQLite is first, because the others could take its `[id]` for an array, or its `"id"` for a string.
    let dialects: [&dyn Dialect; 5] = [
        &SQLiteDialect {},
        &PostgreSqlDialect {},
        &MySqlDialect {},
        &MsSqlDialect {},
        &GenericDialect,
    ];
    let sql = PLACEHOLDER.replace_all(sql, ":value");
    let is_code = |token: &&Token| {
        !matches!(
            token,
            Token::Whitespace(_) | Token::Comma | Token::Number(..) | Token::SingleQuotedString(_)
        )
    };
    dialects.into_iter().find_map(|dialect| {
        let tokens = Tokenizer::new(dialect, &sql).tokenize().ok()?;
        (tokens.iter().filter(is_code).count() <= CODE_TOKENS_MAX).then_some(())?;
        Parser::new(dialect).with_tokens(tokens).parse_statements().ok()
    })
}

/// Returns the `patients` of `clinic.patients`. BigQuery quotes such a name as a whole.
pub(super) fn last_part(name: &ObjectName) -> &str {
    let part = name.0.last().and_then(|part| part.as_ident());
    part.and_then(|part| part.value.rsplit('.').next()).unwrap_or_default()
}
