//! Asks the user for confirmation, and shows signers what they are about to sign.

use std::io::{BufRead as _, IsTerminal as _, Write as _};

use crate::failure::{Error, local, usage};
use crate::limits::CANCEL_PAUSE;
use crate::output::{printable, say};
use crate::settings::Settings;

/// A description of the content that is about to be signed.
pub struct SigningPrompt {
    /// The hash of the content, in hex.
    pub hash: String,
    /// A phrase that names the expected content in error messages, such as "the command of that body hash".
    pub description: &'static str,
    /// The command line with which the user can review the content to be signed.
    pub show_command: String,
    /// The command line with which the user can sign without a confirmation prompt. It specifies the hash of the
    /// content to be signed.
    pub sign_command: String,
}

/// Confirms that the user wants to sign something. If `expected_hash` is given, it must match the hash in `signing`.
/// Otherwise `show` displays the content on the terminal, and the user must type "yes".
pub fn confirm_signing(
    signing: &SigningPrompt,
    expected_hash: Option<&str>,
    settings: &Settings,
    show: impl FnOnce() -> Result<(), Error>,
) -> Result<(), Error> {
    if let Some(expected_hash) = expected_hash {
        if expected_hash.eq_ignore_ascii_case(&signing.hash) {
            return Ok(());
        }
        let message = format!("nothing was signed: the file does not hold {}", signing.description);
        return Err(usage(message)
            .because(format!("it is {}", signing.hash))
            .next(signing.show_command.clone()));
    }
    // With `--field`, or without a terminal, the user would not see everything.
    if !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() || settings.output.field.is_some() {
        let message = "nothing was signed: confirmation requires a terminal that shows the whole content";
        return Err(usage(message).next(format!("{}, then {}", signing.show_command, signing.sign_command)));
    }
    show()?;
    match read_answer("\nSign this? Type yes to agree:")?.as_str() {
        "yes" => Ok(()),
        "y" => Err(usage("nothing was signed: type the full word yes").next(signing.show_command.clone())),
        _ => Err(usage("nothing was signed").next(signing.show_command.clone())),
    }
}

/// Asks whether to continue, and fails unless the user confirms on a terminal.
pub fn confirm(question: &str) -> Result<(), Error> {
    if !std::io::stdin().is_terminal() {
        return Err(
            usage("nothing was changed: confirmation required, but standard input is not a terminal").next("add --yes"),
        );
    }
    match read_answer(&format!("\n{question} Type yes to agree:"))?.as_str() {
        "yes" => Ok(()),
        _ => Err(usage("nothing was changed")),
    }
}

/// Warns of a step that is usually a mistake, and gives a user at a terminal time to cancel it. It asks no question, because
/// a script that has inherited the terminal would wait forever.
pub fn warn_and_pause(warning: &str) {
    let warning = printable(&format!("warning: {warning}"));
    say(&warning);
    if !std::io::stdin().is_terminal() {
        return;
    }
    let notice = format!("Press Ctrl-C within {} seconds to cancel.", CANCEL_PAUSE.as_secs());
    let is_shown = if std::io::stderr().is_terminal() {
        say(&notice);
        true
    } else {
        let terminal = std::fs::File::options().write(true).open("/dev/tty");
        terminal
            .and_then(|mut terminal| writeln!(terminal, "{warning}\n{notice}"))
            .is_ok()
    };
    if is_shown {
        std::thread::sleep(CANCEL_PAUSE);
    }
}

/// Asks a question on the terminal, and returns the trimmed answer in lower case.
pub fn read_answer(question: &str) -> Result<String, Error> {
    let mut output = std::io::stderr();
    let mut answer = String::new();
    write!(output, "{} ", crate::suggestions::with_cluster_options(question))
        .and_then(|()| output.flush())
        .and_then(|()| std::io::stdin().lock().read_line(&mut answer))
        .map_err(|error| local(format!("cannot read from the terminal: {error}")))?;
    Ok(answer.trim().to_ascii_lowercase())
}
