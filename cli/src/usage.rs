//! Turns the argument parser's messages into errors with a cause and a next step.

use std::error::Error as _;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::CommandFactory;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use symbolon_cli_common::failure::{Error, show, usage};
use symbolon_cli_common::output::printable;
use symbolon_wire::Code;
use symbolon_wire::codes::Exit;

use crate::args::Arguments;
use crate::foreign_commands;

/// Prints the outcome of a failed argument parse and returns the exit code. Help and version go to standard output; all
/// other messages are printed in Symbolon's error format.
pub(crate) fn report_clap_error(error: &clap::Error, words: &[OsString]) -> ExitCode {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => match error.print() {
            Ok(()) => ExitCode::SUCCESS,
            Err(_) => ExitCode::from(Exit::Failure as u8),
        },
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let _ = error.print();
            ExitCode::from(Exit::Usage as u8)
        }
        _ => {
            show(&usage_error(error, words));
            ExitCode::from(Exit::Usage as u8)
        }
    }
}

/// Replaces the nodes' advice to wait for an approval, if the command in `words` has no option for that.
pub(crate) fn without_unusable_advice(error: Error, words: &[OsString]) -> Error {
    if error.code != Code::ApprovalMissing || !error.next.as_ref().is_some_and(|next| next.contains("--wait")) {
        return error;
    }
    let root = Arguments::command();
    let command = split_verbs(words)
        .0
        .iter()
        .try_fold(&root, clap::Command::find_subcommand);
    match command.is_some_and(|command| takes_value(command, "--wait")) {
        true => error,
        false => {
            error.next("approvers see the request in symbolon approve; repeat this command once they have approved it")
        }
    }
}

/// Converts a clap error into a usage error. The first paragraph of clap's text becomes the message, its tips become
/// the reasons, and the next step is the subcommand's `--help`.
fn usage_error(error: &clap::Error, words: &[OsString]) -> Error {
    let (verbs, rest) = split_verbs(words);
    let help = format!(
        "symbolon {}",
        [verbs.as_slice(), &["--help".to_owned()]].concat().join(" ")
    );
    if error.kind() == ErrorKind::InvalidSubcommand && verbs.is_empty() {
        let rest: Vec<&str> = rest.iter().map(String::as_str).collect();
        if let (Some((explanation, next)), Some(word)) = (foreign_commands::suggest_equivalent(&rest), rest.first()) {
            return usage(format!("unknown command '{}'", printable(word)))
                .because(explanation)
                .next(next);
        }
    }
    if error.kind() == ErrorKind::UnknownArgument
        && let Some((option, value)) = find_detached_value(&verbs, words)
    {
        return usage(format!("unexpected argument '{value}'")).next(format!("write --{option}={value}"));
    }
    if let Some(verb @ ("put" | "run")) = verbs.first().map(String::as_str)
        && quotes_input(error.kind())
    {
        return error_without_input(error, verb).next(help);
    }
    let text = error.render().to_string();
    let text = text.strip_prefix("error: ").unwrap_or(&text);
    let (message, rest) = text.split_once("\n\n").unwrap_or((text, ""));
    let message: Vec<&str> = message.lines().map(str::trim).collect();
    let tips = rest.lines().filter_map(|line| line.trim().strip_prefix("tip: "));
    tips.fold(usage(message.join(" ")), Error::because).next(help)
}

/// Finds an option that needs `=` before its value, but is followed by one of its possible values as a separate word.
fn find_detached_value(verbs: &[String], words: &[OsString]) -> Option<(String, String)> {
    let root = Arguments::command();
    let command = verbs.iter().try_fold(&root, clap::Command::find_subcommand)?;
    let mut options = command.get_arguments().filter(|option| option.is_require_equals_set());
    options.find_map(|option| {
        let name = option.get_long()?;
        let values = option.get_possible_values();
        let mut values = values.iter().map(clap::builder::PossibleValue::get_name);
        let value = values.find(|value| words.windows(2).any(|pair| pair == [&format!("--{name}"), *value]))?;
        Some((name.to_owned(), value.to_owned()))
    })
}

/// Splits the command line into the leading subcommand names and the remaining words.
fn split_verbs(words: &[OsString]) -> (Vec<String>, Vec<String>) {
    let mut root = Arguments::command();
    root.build();
    let (mut command, mut verbs) = (&root, Vec::new());
    let mut words = words.iter().skip(1).map(|word| word.to_string_lossy().into_owned());
    while let Some(word) = words.next() {
        if word.starts_with('-') {
            if takes_value(command, &word) {
                words.next();
            }
            continue;
        }
        match command.find_subcommand(&word) {
            Some(subcommand) => {
                command = subcommand;
                verbs.push(word);
            }
            None => return (verbs, std::iter::once(word).chain(words).collect()),
        }
    }
    (verbs, Vec::new())
}

/// Returns whether the word after this option is its value.
fn takes_value(command: &clap::Command, option: &str) -> bool {
    let matches_option = |arg: &&clap::Arg| match option.strip_prefix("--") {
        Some(long) => arg.get_long() == Some(long),
        None => arg.get_short().is_some_and(|short| option == format!("-{short}")),
    };
    let argument = command.get_arguments().find(matches_option);
    argument.is_some_and(|arg| arg.get_action().takes_values())
}

/// Returns whether the parser's message for this kind of error quotes the user's input.
fn quotes_input(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::UnknownArgument
            | ErrorKind::InvalidValue
            | ErrorKind::ValueValidation
            | ErrorKind::TooManyValues
            | ErrorKind::InvalidSubcommand
    )
}

/// Describes a command-line parsing error without quoting the arguments, because one may be a secret value that must
/// not reach a log.
fn error_without_input(error: &clap::Error, verb: &str) -> Error {
    let text = |kind: ContextKind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let report = match (error.kind(), text(ContextKind::InvalidArg)) {
        (ErrorKind::UnknownArgument, _) | (_, None) if verb == "run" => {
            usage("unexpected argument").because("the command and its arguments must come after '--'")
        }
        (ErrorKind::UnknownArgument, _) | (_, None) => usage("unexpected argument"),
        (_, Some(argument)) => {
            let report = usage(format!("invalid value for '{argument}'"));
            // Our own parsers' messages are safe: they name a place or a format, never the input.
            error
                .source()
                .into_iter()
                .fold(report, |report, cause| report.because(cause.to_string()))
        }
    };
    let report = match text(ContextKind::SuggestedArg) {
        Some(similar) => report.because(format!("a similar one exists: '{similar}'")),
        None => report,
    };
    let advice = match verb {
        "run" => "store a key first, with symbolon put PATH",
        _ => "values come from @file, - or a prompt",
    };
    report.because(format!("it is not shown because it may be a secret; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn error_text(arguments: &[&str]) -> String {
        let words: Vec<OsString> = arguments.iter().map(OsString::from).collect();
        usage_error(&Arguments::try_parse_from(arguments).unwrap_err(), &words).to_string()
    }

    #[test]
    fn usage_errors_have_the_common_format_and_name_the_help() {
        insta::assert_snapshot!(error_text(&["symbolon", "put"]), @r"
        error[SY0701]: the following required arguments were not provided: <PATH>
          next     symbolon put --help
        ");
        insta::assert_snapshot!(error_text(&["symbolon", "agent", "regster"]), @r"
        error[SY0701]: unrecognized subcommand 'regster'
          because  some similar subcommands exist: 'resume', 'register'
          next     symbolon agent --help
        ");
    }

    #[test]
    fn a_usage_error_leads_to_the_help_of_its_verb() {
        for (arguments, help) in [
            (
                ["symbolon", "--context", "dev", "agent", "register"].as_slice(),
                "symbolon agent register --help",
            ),
            (&["symbolon", "get", "a", "--version", "x"], "symbolon get --help"),
            (&["symbolon", "-o", "xml", "status"], "symbolon status --help"),
            (&["symbolon", "--nonsense"], "symbolon --help"),
        ] {
            let message = error_text(arguments);
            assert!(
                message.ends_with(&format!("next     {help}")),
                "{arguments:?}: {message}"
            );
        }
    }

    #[test]
    fn only_a_command_that_can_wait_is_advised_to() {
        let advises_waiting = |verb: &str| {
            let error = Error::new(Code::ApprovalMissing, "approval missing").next("add --wait 10m");
            let words = ["symbolon", verb, "prod/key"].map(OsString::from);
            without_unusable_advice(error, &words).to_string().contains("--wait")
        };
        assert_eq!(["get", "import"].map(advises_waiting), [true, false]);
    }

    #[test]
    fn a_word_of_another_tool_leads_to_our_verb() {
        insta::assert_snapshot!(error_text(&["symbolon", "kv", "get", "prod/key"]), @r"
        error[SY0701]: unknown command 'kv'
          because  the equivalent of 'kv get' in symbolon is 'get'
          next     symbolon get --help
        ");
    }

    #[test]
    fn errors_do_not_quote_possible_values() {
        for arguments in [
            ["symbolon", "put", "prod/key", "-hunter2"].as_slice(),
            &["symbolon", "put", "prod/key", "--hunter2"],
            &["symbolon", "put", "--hunter2", "prod/key"],
            &["symbolon", "put", "prod/key", "--hunter2=hunter3"],
            &["symbolon", "put", "prod/key", "--ttl", "5hunter2"],
            &["symbolon", "put", "prod/key", "--cas", "hunter2"],
            &["symbolon", "put", "prod/key", "--wait", "hunter2"],
            &["symbolon", "put", "prod/key", "--trim-newline=hunter2"],
            &["symbolon", "run", "--env", "KEY=Hunter2", "--", "true"],
            &["symbolon", "run", "--env", "hunter2", "--", "true"],
        ] {
            let message = error_text(arguments);
            assert!(!message.to_lowercase().contains("hunter"), "{arguments:?}: {message}");
        }
        let message = error_text(&["symbolon", "put", "prod/key", "--tll", "5m"]);
        assert!(message.contains("a similar one exists: '--ttl'"), "{message}");
    }
}
