//! `explain`, `completions`, `man`: verbs that need no cluster.

use std::path::PathBuf;

use clap::Args;
use clap_complete::Shell;
use symbolon_cli_common::failure::{DONE, Error, file, usage};
use symbolon_cli_common::output::{Output, Record, say, write_all, write_bytes};
use symbolon_wire::Code;

use symbolon_cli_common::error_advice::{advice, document, exit_text};

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  symbolon explain SY0403\n  symbolon explain --all > errors.md")]
pub(crate) struct Explain {
    /// Error code, such as SY0403
    #[arg(required_unless_present = "all")]
    code: Option<String>,
    /// Print all error codes, as Markdown unless -o selects another format
    #[arg(long, conflicts_with = "code")]
    all: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  symbolon completions bash > ~/.local/share/bash-completion/completions/symbolon")]
pub(crate) struct Completions {
    /// Shell to generate completions for
    shell: Shell,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  symbolon man /usr/local/share/man/man1")]
pub(crate) struct Man {
    /// Directory to write the pages to
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// Runs `symbolon explain`, which explains error codes.
pub(crate) fn explain(explain: &Explain, output: &Output) -> Result<u8, Error> {
    let Some(text) = &explain.code else {
        match output.is_human_readable() {
            true => write_all(&document())?,
            false => output.list(&Code::ALL.iter().map(|code| code_record(*code)).collect::<Vec<_>>(), "")?,
        }
        return Ok(DONE);
    };
    let code = parse_code(text).ok_or_else(|| {
        usage(format!(
            "'{}' is not an error code of this version",
            symbolon_cli_common::output::printable(text)
        ))
        .next("symbolon explain --all")
    })?;
    output.one(&code_record(code))?;
    Ok(DONE)
}

/// Returns the output row that explains an error code: its meaning, its exit code and what to do next.
fn code_record(code: Code) -> Record {
    Record::new()
        .with("code", code.to_string())
        .with("what", code.title())
        .with("exit", exit_text(code))
        .with("next", advice(code))
}

/// Parses an error code written as `SY0403`, `sy403` or `403`.
fn parse_code(text: &str) -> Option<Code> {
    let digits = text
        .strip_prefix("SY")
        .or_else(|| text.strip_prefix("sy"))
        .unwrap_or(text);
    let digits = digits
        .strip_prefix("error[SY")
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(digits);
    Code::from_number(digits.parse().ok()?)
}

/// Runs `symbolon completions`, which prints a shell completion script.
pub(crate) fn completions(completions: &Completions, mut command: clap::Command) -> Result<u8, Error> {
    let mut script = Vec::new();
    clap_complete::generate(completions.shell, &mut command, "symbolon", &mut script);
    write_bytes(&script)?;
    Ok(DONE)
}

/// Runs `symbolon man`, which generates the manual pages.
pub(crate) fn man(man: &Man, command: clap::Command) -> Result<u8, Error> {
    let write_error = |error: std::io::Error| file(&man.folder, &error);
    std::fs::create_dir_all(&man.folder).map_err(write_error)?;
    clap_mangen::generate_to(command, &man.folder).map_err(write_error)?;
    say(&format!("wrote the man pages to {}", man.folder.display()));
    Ok(DONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_understood_as_people_write_it() {
        for text in ["SY0403", "sy0403", "403", "0403", "error[SY0403]"] {
            assert_eq!(parse_code(text), Some(Code::Denied), "{text}");
        }
        for text in ["", "SY", "SY9999", "abc", "-1"] {
            assert_eq!(parse_code(text), None, "{text}");
        }
    }
}
