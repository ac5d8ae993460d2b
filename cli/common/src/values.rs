//! Reads secret values from a file, from stdin, or from a prompt without echo. Values are never taken from the command
//! line, which other users can see.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, tcgetattr, tcsetattr};
use symbolon_crypto::limits::VALUE_BYTES_MAX;
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::Code;
use zeroize::Zeroizing;

use crate::failure::{Error, local, usage};
use crate::settings::expand_home;

/// The exit code that shells report for a program that SIGINT terminated.
const EXIT_INTERRUPTED: i32 = 130;

/// The source of a secret value: `@file` or `-`. If neither is given, the user is prompted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The content of a file.
    File(PathBuf),
    /// Standard input.
    Stdin,
}

impl Source {
    /// Parses the command-line arguments after the secret's path. Errors never quote them, because they may be the
    /// value itself.
    pub fn parse(arguments: &[String]) -> Result<Option<Self>, Error> {
        match arguments {
            [] => Ok(None),
            [word] if word == "-" => Ok(Some(Self::Stdin)),
            [word] => match word.strip_prefix('@') {
                Some(path) if !path.is_empty() => Ok(Some(Self::File(expand_home(Path::new(path))))),
                Some(_) => Err(usage("expected a file name after '@'")),
                None if word.is_empty() => Err(usage("the value is empty").next("use @file, or - for stdin")),
                // A file has this name. Its name is not the value, but its content may be.
                None if Path::new(word).is_file() => Err(usage(
                    "a file with that name exists; prefix the name with @ to read the value from it",
                )),
                None => Err(command_line_value_error()),
            },
            _ => Err(command_line_value_error()),
        }
    }
}

fn command_line_value_error() -> Error {
    usage("a value on the command line is visible to others")
        .because("other users of this machine can list it, and the shell keeps it in its history")
        .next("use @file, - for stdin, or leave it out for a prompt; if it was the real one, change it")
}

/// Reads a secret value unmodified from `source`, or from a prompt if there is no source.
pub fn read(source: Option<&Source>) -> Result<SecretBytes, Error> {
    match source {
        Some(Source::File(path)) => {
            // Do not quote the path: if the user took '@' for a part of the value, this is the value.
            let file = File::open(path).map_err(|error| {
                local(format!("cannot read the file named after '@': {error}"))
                    .because("the name is not shown, because it may be a secret value")
            })?;
            read_limited(file, "the file named after '@'", VALUE_BYTES_MAX).map_err(explain_size_limit)
        }
        Some(Source::Stdin) => read_limited(io::stdin().lock(), "stdin", VALUE_BYTES_MAX).map_err(explain_size_limit),
        None if io::stdin().is_terminal() => prompt(),
        None => {
            Err(usage("no value: stdin is not a terminal, so there is no prompt").next("use @file, or - for stdin"))
        }
    }
}

fn explain_size_limit(error: Error) -> Error {
    match error.code {
        Code::TooLarge => error.because("that is the maximum size of a value"),
        _ => error,
    }
}

/// The initial size of the read buffer, in bytes. Most inputs are smaller.
const INITIAL_BUFFER_BYTES: usize = 64 * 1024;

/// Reads all of `reader`; fails if it has more than `bytes_max` bytes.
pub fn read_limited(mut reader: impl Read, name: &str, bytes_max: usize) -> Result<SecretBytes, Error> {
    let mut bytes = Zeroizing::new(vec![0; INITIAL_BUFFER_BYTES.min(bytes_max + 1)]);
    let mut filled = 0;
    loop {
        if filled == bytes.len() && filled <= bytes_max {
            // Grow the buffer by hand, because a reallocating vector would leave copies of the secret behind.
            let mut larger = Zeroizing::new(vec![0; (2 * filled).min(bytes_max + 1)]);
            larger.iter_mut().zip(bytes.iter()).for_each(|(new, old)| *new = *old);
            bytes = larger;
        }
        let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) else {
            let message = format!("{name} has more than {bytes_max} bytes");
            return Err(Error::new(Code::TooLarge, message));
        };
        match reader.read(rest) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(local(format!("{name}: {error}"))),
        }
    }
    Ok(SecretBytes::copy_from(bytes.get(..filled).unwrap_or_default()))
}

/// Restores the terminal's echo, which the prompt turns off, if Ctrl-C terminates the program.
fn restore_echo_on_interrupt() {
    let Ok(original_mode) = tcgetattr(io::stdin()) else {
        return;
    };
    // This needs its own thread, because the prompt blocks the program's runtime.
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let interrupted = runtime.is_ok_and(|runtime| runtime.block_on(tokio::signal::ctrl_c()).is_ok());
        if interrupted && !crate::interrupt::signals_are_handled() {
            // The program exits now, so an error has no consequence.
            let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &original_mode);
            eprintln!();
            std::process::exit(EXIT_INTERRUPTED);
        }
    });
}

/// A prompt that reads from the terminal without echo.
pub struct HiddenPrompt;

impl HiddenPrompt {
    /// Prepares hidden input, so that Ctrl-C turns the terminal's echo back on.
    pub fn begin() -> Self {
        restore_echo_on_interrupt();
        Self
    }

    /// Shows a prompt, and reads one line without echo.
    pub fn ask(&self, text: &str) -> Result<Zeroizing<String>, Error> {
        let read_line = || -> io::Result<_> {
            // The library prints the prompt before it turns the echo off, so a password manager's fast reply would be
            // visible.
            let terminal = File::open("/dev/tty")?;
            let original_mode = tcgetattr(&terminal)?;
            let mut no_echo_mode = original_mode.clone();
            no_echo_mode.local_flags.remove(LocalFlags::ECHO);
            tcsetattr(&terminal, SetArg::TCSANOW, &no_echo_mode)?;
            let input = rpassword::prompt_password(text).map(Zeroizing::new);
            tcsetattr(&terminal, SetArg::TCSANOW, &original_mode)?;
            input
        };
        read_line().map_err(|error| local(format!("the prompt: {error}")))
    }
}

fn prompt() -> Result<SecretBytes, Error> {
    let hidden = HiddenPrompt::begin();
    let first = hidden.ask("Value (not shown): ")?;
    let repeated = hidden.ask("Again: ");
    // The shell would run any further pasted lines as commands.
    let has_more_lines = discard_pending_input();
    if has_more_lines {
        let next = "symbolon put PATH -, paste it, then Ctrl-D; or @file";
        return Err(usage("several lines were pasted, but the prompt accepts only one; nothing was stored").next(next));
    }
    if *first != *repeated? {
        return Err(usage("the two values do not match; nothing was stored"));
    }
    Ok(SecretBytes::copy_from(first.as_bytes()))
}

/// Discards pending terminal input until none arrives for a tenth of a second, and returns whether there was any.
fn discard_pending_input() -> bool {
    let Ok(mut terminal) = File::open("/dev/tty") else {
        return false;
    };
    let Ok(original_mode) = tcgetattr(&terminal) else {
        return false;
    };
    let mut no_echo_mode = original_mode.clone();
    no_echo_mode.local_flags.remove(LocalFlags::ECHO | LocalFlags::ICANON);
    for (setting, value) in [(SpecialCharacterIndices::VMIN, 0), (SpecialCharacterIndices::VTIME, 1)] {
        if let Some(character) = no_echo_mode.control_chars.get_mut(setting as usize) {
            *character = value;
        }
    }
    if tcsetattr(&terminal, SetArg::TCSANOW, &no_echo_mode).is_err() {
        return false;
    }
    let mut buffer = Zeroizing::new([0; 4096]);
    let mut had_input = false;
    while terminal.read(buffer.as_mut_slice()).is_ok_and(|count| count > 0) {
        had_input = true;
    }
    // Restore the settings that the prompt left.
    let _ = tcsetattr(&terminal, SetArg::TCSANOW, &original_mode);
    had_input
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &[&str]) -> Result<Option<Source>, Error> {
        Source::parse(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn a_value_on_the_command_line_is_refused_and_not_repeated() {
        for words in [["hunter2"].as_slice(), &["hunter2", "hunter3"]] {
            let error = parse(words).unwrap_err().to_string();
            assert!(error.contains("@file") && !error.contains("hunter"), "{error}");
        }
    }

    #[test]
    fn a_value_that_begins_with_an_at_sign_is_not_repeated() {
        let error = read(parse(&["@dmin_hunter2"]).unwrap().as_ref())
            .unwrap_err()
            .to_string();
        assert!(error.contains("after '@'") && !error.contains("hunter2"), "{error}");
    }

    #[test]
    fn files_and_stdin_are_told_apart() {
        assert_eq!(parse(&["@-"]).unwrap(), Some(Source::File("-".into())));
        assert_eq!(parse(&["-"]).unwrap(), Some(Source::Stdin));
        assert_eq!(parse(&[]).unwrap(), None);
        assert!(parse(&["@"]).is_err());
    }

    #[test]
    fn a_value_is_read_byte_for_byte_up_to_the_limit() {
        let bytes = vec![b'\n'; VALUE_BYTES_MAX];
        assert_eq!(
            read_limited(bytes.as_slice(), "x", VALUE_BYTES_MAX).unwrap().expose(),
            bytes
        );
        let error = read_limited(vec![0; VALUE_BYTES_MAX + 1].as_slice(), "x", VALUE_BYTES_MAX).unwrap_err();
        assert_eq!(error.code, Code::TooLarge);
    }
}
