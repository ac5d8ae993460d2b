//! Renders the commands that users copy into their terminals.

use maud::{Html, html};
use symbolon_monitor::command::Command;
use symbolon_monitor::text::printable;

use crate::widgets::icon;

/// The maximum length of a command, in bytes.
const BYTES_MAX: usize = 2_000;

/// Returns the command line, with `options` appended. It returns `None` if the user could not see exactly what it does.
pub(crate) fn command_line(command: Command, options: &[(&'static str, String)]) -> Option<String> {
    let command = options
        .iter()
        .fold(command, |command, (name, value)| command.option(name, value));
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::ConsoleUnquotedCommand.on() {
        return Some(command.words().join(" "));
    }
    let line = command.to_string();
    // Shells disagree about backslashes within quotes.
    let has_backslash = command.words().iter().any(|word| word.contains('\\'));
    (line.len() <= BYTES_MAX && printable(&line) == line && !has_backslash).then_some(line)
}

/// Renders a button that copies exactly the command that it shows.
pub(crate) fn copy_button(command: Command, options: &[(&'static str, String)]) -> Html {
    match command_line(command, options) {
        Some(line) => html! {
            button.command type="button" {
                // A line breaks between words if it can, and not after the hyphens of an option.
                code { @for (position, word) in line.split(' ').enumerate() { @if position > 0 { " " } span { (word) } } }
                (icon("copy"))
            }
        },
        None => {
            html! { small { "No command is offered, because a name in it is too long or has unusual characters." } }
        }
    }
}

/// Renders a button that copies the command which prints a subcommand's help.
pub(crate) fn help_button(subcommand: &'static str) -> Html {
    copy_button(Command::new(subcommand).flag("--help"), &[])
}
