//! Asks the user for confirmation, and shows signers what they are about to sign.

use std::io::{BufRead as _, IsTerminal as _, Write as _};

use crate::failure::{Error, local, usage};
use crate::settings::Settings;

/// A description of the content that is about to be signed.
pub struct Signing {
    /// The hash of the content, in hex.
    pub hash: String,
    /// What the hash identifies, for messages: "the command of that body hash".
    pub what: &'static str,
    /// The command that shows the content.
    pub look: String,
    /// The command that signs the content by naming its hash.
    pub named: String,
}

/// Fails unless the caller named the right hash, or the user sees the content now and agrees on a terminal.
pub fn agreed(
    signing: &Signing,
    expected_hash: Option<&str>,
    settings: &Settings,
    show: impl FnOnce() -> Result<(), Error>,
) -> Result<(), Error> {
    if let Some(expected_hash) = expected_hash {
        if expected_hash.eq_ignore_ascii_case(&signing.hash) {
            return Ok(());
        }
        let message = format!("nothing was signed: the file does not hold {}", signing.what);
        return Err(usage(message)
            .because(format!("it is {}", signing.hash))
            .next(signing.look.clone()));
    }
    // With `--field`, or without a terminal, the user would not see everything.
    if !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() || settings.output.field.is_some() {
        let told = "nothing was signed: nobody is there to be shown all of it and asked";
        return Err(usage(told).next(format!("{}, then {}", signing.look, signing.named)));
    }
    show()?;
    match answer("\nSign this? Type yes to agree:")?.as_str() {
        "yes" => Ok(()),
        "y" => Err(usage("nothing was signed: the answer is the whole word yes").next(signing.look.clone())),
        _ => Err(usage("nothing was signed").next(signing.look.clone())),
    }
}

/// Asks whether to continue, and fails unless the user confirms on a terminal.
pub fn to(question: &str) -> Result<(), Error> {
    if !std::io::stdin().is_terminal() {
        return Err(
            usage("nothing was changed: confirmation required, but standard input is not a terminal").next("add --yes"),
        );
    }
    match answer(&format!("\n{question} Type yes to agree:"))?.as_str() {
        "yes" => Ok(()),
        _ => Err(usage("nothing was changed")),
    }
}

/// Asks a question on the terminal, and returns the trimmed answer in lower case.
pub fn answer(question: &str) -> Result<String, Error> {
    let mut output = std::io::stderr();
    let mut answer = String::new();
    write!(output, "{question} ")
        .and_then(|()| output.flush())
        .and_then(|()| std::io::stdin().lock().read_line(&mut answer))
        .map_err(|error| local(format!("the terminal cannot be read: {error}")))?;
    Ok(answer.trim().to_ascii_lowercase())
}
