//! Prints command-line errors: what failed, why, and the next step. They use the client library's error type, whose
//! `Display` defines their format.

use std::io::{self, IsTerminal, Write};

use symbolon_wire::codes::Exit;

use crate::output::printable;
use crate::suggestions::with_cluster_options;

pub use symbolon_client::Error;
pub use symbolon_settings::errors::{ensure_not_empty, file, local, usage};

/// The exit code of a command that succeeded.
pub const DONE: u8 = Exit::Ok as u8;

/// Prints an error to stderr.
pub fn show(error: &Error) {
    // The text may come from nodes.
    let lines: Vec<String> = with_cluster_options(&error.to_string())
        .lines()
        .map(printable)
        .collect();
    let text = lines.join("\n");
    let mut stderr = io::stderr().lock();
    // If stderr is gone, only the exit code can report the error.
    let _ = writeln!(stderr, "{}", paint(&text, should_use_colour(stderr.is_terminal())));
}

/// Returns whether to use colour. `NO_COLOR` (no-color.org) turns it off even on a terminal.
pub fn should_use_colour(is_terminal: bool) -> bool {
    is_terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Colours the leading `error[SY…]` red.
fn paint(text: &str, use_colour: bool) -> String {
    match (use_colour, text.split_once(": ")) {
        (true, Some((head, rest))) => format!("\x1b[1;31m{head}\x1b[0m: {rest}"),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colour_is_only_on_the_head() {
        assert_eq!(
            paint("error[SY0700]: a: b", true),
            "\x1b[1;31merror[SY0700]\x1b[0m: a: b"
        );
        assert_eq!(paint("error[SY0700]: a: b", false), "error[SY0700]: a: b");
    }
}
