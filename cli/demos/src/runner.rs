//! Presents a demo: its steps, commands, outputs and proofs, and the summary table at the end.

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use symbolon_cli_common::failure::{Error, local, should_use_colour};
use symbolon_cli_common::output::{Output, Record, printable, write_all};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

/// The maximum number of lines that are shown of a command's output.
const LINES_SHOWN: usize = 40;

/// The result of one finished step.
struct Step {
    title: &'static str,
    /// A summary of what the step verified, or the reason why it failed.
    outcome: Result<String, String>,
    duration: Duration,
}

/// A runner that executes the steps of a demo, prints them, and records their results.
pub(crate) struct DemoRunner {
    folder: PathBuf,
    config: PathBuf,
    /// Variables for the commands' environment.
    variables: Vec<(&'static str, OsString)>,
    use_colour: bool,
    steps: Vec<Step>,
}

/// The result of a command.
pub(crate) struct CommandOutput {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl DemoRunner {
    /// Creates a runner whose commands run in `folder`, with `config` as the user's configuration.
    pub(crate) fn new(folder: &Path, config: &Path) -> Self {
        let use_colour = should_use_colour(std::io::stdout().is_terminal());
        Self {
            folder: folder.to_path_buf(),
            config: config.to_path_buf(),
            variables: Vec::new(),
            use_colour,
            steps: Vec::new(),
        }
    }

    /// Sets an environment variable for all further commands.
    pub(crate) fn set_env(&mut self, name: &'static str, value: impl Into<OsString>) {
        self.variables.push((name, value.into()));
    }

    fn paint(&self, code: &str, text: &str) -> String {
        if self.use_colour {
            format!("\x1b[{code}m{text}\x1b[0m")
        } else {
            text.to_owned()
        }
    }

    /// Prints the title of a new step, and returns its start time.
    pub(crate) fn begin_step(&self, title: &str) -> Result<Instant, Error> {
        let heading = format!("━━ {} {title}", self.steps.len() + 1);
        write_all(&format!("\n{}\n", self.paint("1", &heading)))?;
        Ok(Instant::now())
    }

    /// Prints and records that a step succeeded. `proof` describes the evidence for that.
    pub(crate) fn record_success(
        &mut self,
        title: &'static str,
        start: Instant,
        proof: impl Into<String>,
    ) -> Result<(), Error> {
        let proof = proof.into();
        write_all(&format!("   {} {proof}\n", self.paint("32", "proof")))?;
        self.steps.push(Step {
            title,
            outcome: Ok(proof),
            duration: start.elapsed(),
        });
        Ok(())
    }

    /// Prints and records that a step failed.
    pub(crate) fn record_failure(&mut self, title: &'static str, start: Instant, error: &Error) -> Result<(), Error> {
        let text = error.to_string().replace('\n', "\n   ");
        write_all(&format!("   {} {text}\n", self.paint("31", "FAILED")))?;
        self.steps.push(Step {
            title,
            outcome: Err(error.message.clone()),
            duration: start.elapsed(),
        });
        Ok(())
    }

    /// Prints and records the result of a step. Returns whether it succeeded, so that the demo can continue.
    pub(crate) fn record_result(
        &mut self,
        title: &'static str,
        start: Instant,
        result: Result<String, Error>,
    ) -> Result<bool, Error> {
        match result {
            Ok(proof) => self.record_success(title, start, proof).map(|()| true),
            Err(error) => self.record_failure(title, start, &error).map(|()| false),
        }
    }

    /// Prints explanatory text, indented below the current step.
    pub(crate) fn narrate(&self, text: &str) -> Result<(), Error> {
        write_all(&text.lines().map(|line| format!("   {line}\n")).collect::<String>())
    }

    /// Prints a command line as if it were typed at a prompt, without running it.
    pub(crate) fn show_command(&self, command: &str) -> Result<(), Error> {
        write_all(&format!("   {} {command}\n", self.paint("36", "$")))
    }

    /// Runs `symbolon` in a new process, as a user would, with `input` on its stdin. Prints the command and its output.
    pub(crate) async fn run_symbolon(&self, arguments: &[&str], input: Option<&[u8]>) -> Result<CommandOutput, Error> {
        let quoted = arguments.iter().map(|word| {
            if word.contains(' ') {
                format!("\"{word}\"")
            } else {
                (*word).to_owned()
            }
        });
        self.show_command(&format!("symbolon {}", quoted.collect::<Vec<_>>().join(" ")))?;
        let output = self.run_quietly(arguments, input).await?;
        let text = format!("{}{}", output.stdout, output.stderr);
        let line_count = text.lines().count();
        for line in text.lines().take(LINES_SHOWN) {
            write_all(&format!("     {}\n", printable(line)))?;
        }
        if line_count > LINES_SHOWN {
            write_all(&format!("     … {} more lines\n", line_count - LINES_SHOWN))?;
        }
        Ok(output)
    }

    /// Runs `symbolon` in a new process, with `input` on its stdin. Prints neither the command nor its output.
    pub(crate) async fn run_quietly(&self, arguments: &[&str], input: Option<&[u8]>) -> Result<CommandOutput, Error> {
        let mut child = self.start(arguments, input.is_some())?;
        if let (Some(mut stdin), Some(input)) = (child.stdin.take(), input) {
            stdin.write_all(input).await.map_err(spawn_error)?;
        }
        let output = child.wait_with_output().await.map_err(spawn_error)?;
        Ok(CommandOutput {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    /// Starts `symbolon` in a new process, with its standard output and error connected to pipes. Standard input is a
    /// pipe only if `has_input` is set.
    pub(crate) fn start(&self, arguments: &[&str], has_input: bool) -> Result<Child, Error> {
        let program = std::env::current_exe().map_err(spawn_error)?;
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("SYMBOLON_") {
                command.env_remove(&name);
            }
        }
        command
            .args(arguments)
            .current_dir(&self.folder)
            .env("SYMBOLON_CONFIG", &self.config)
            .env("NO_COLOR", "1");
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        command.stdin(if has_input { Stdio::piped() } else { Stdio::null() });
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command.spawn().map_err(spawn_error)
    }

    /// Runs `symbolon` in a new process, and prints the command and its output. Fails unless the command succeeds.
    pub(crate) async fn run_checked(&self, arguments: &[&str], input: Option<&[u8]>) -> Result<CommandOutput, Error> {
        let output = self.run_symbolon(arguments, input).await?;
        expect_code(&output, 0, arguments)?;
        Ok(output)
    }

    /// Runs `symbolon` in a new process without printing anything. Fails unless the command succeeds.
    pub(crate) async fn run_checked_quietly(&self, arguments: &[&str]) -> Result<(), Error> {
        expect_code(&self.run_quietly(arguments, None).await?, 0, arguments)
    }

    /// Prints the summary table. Returns whether all `planned` steps ran and succeeded.
    pub(crate) fn finish(&self, planned: usize) -> Result<bool, Error> {
        write_all(&format!("\n{}\n", self.paint("1", "━━ Summary")))?;
        let record = |step: &Step| {
            let (verdict, detail) = match &step.outcome {
                Ok(proof) => ("held", proof),
                Err(detail) => ("FAILED", detail),
            };
            Record::new()
                .with("step", step.title)
                .with("verdict", verdict)
                .with("seconds", format!("{:.1}", step.duration.as_secs_f64()))
                .with("what_shows_it", detail.as_str())
        };
        Output::default().list(&self.steps.iter().map(record).collect::<Vec<_>>(), "")?;
        let missing = planned.saturating_sub(self.steps.len());
        if missing > 0 {
            write_all(&format!("{missing} more steps were not reached\n"))?;
        }
        std::io::stdout()
            .flush()
            .map_err(|error| local(format!("stdout: {error}")))?;
        Ok(missing == 0 && self.steps.iter().all(|step| step.outcome.is_ok()))
    }
}

fn spawn_error(error: std::io::Error) -> Error {
    local(format!("symbolon could not be run: {error}"))
}

/// Fails unless the command had the expected exit code.
pub(crate) fn expect_code(output: &CommandOutput, expected: i32, arguments: &[&str]) -> Result<(), Error> {
    if output.code == Some(expected) {
        return Ok(());
    }
    let status = output
        .code
        .map_or_else(|| "a signal".to_owned(), |code| code.to_string());
    let mut error = local(format!(
        "symbolon {} exited with {status} instead of {expected}",
        arguments.join(" ")
    ));
    for line in output.stderr.lines() {
        error = error.because(line.trim());
    }
    Err(error)
}

/// Fails unless the condition holds.
pub(crate) fn ensure(condition: bool, message: impl Into<String>) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(local(message)) }
}
