//! Runs a command as a shell would: streams, terminal, signals and exit code are as if it ran alone. Its output is
//! masked.
//!
//! | its standard output is | it gets |
//! |---|---|
//! | not masked | ours |
//! | our terminal | its own terminal behind ours ([`terminal`]), and a process that manages it ([`leader`]) |
//! | anything else | pipes |
//!
//! [`sandbox`] can hide this program's files and memory from the command.

mod copy;
pub mod descendants;
mod group;
mod leader;
pub mod lines;
pub(crate) mod masks;
mod messages;
mod ready;
pub mod signals;
mod terminal;

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, IsTerminal, PipeReader, PipeWriter, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use nix::sys::signal::{Signal, kill, raise};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use symbolon_cli_common::failure::{Error, local};
use symbolon_cli_common::output::say;
use symbolon_proxy::mask::MaskedValues;

use masks::Masks;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::sandbox;
use crate::sandbox::Isolation;
use copy::CopyOutcome;
use group::GroupSentinel;
use lines::{FilteredWriter, LineFilter};
pub use messages::print_or_defer;
use signals::ReceivedSignal;
use terminal::Terminal;

/// The exit code that shells use for a command that they cannot find.
const NOT_FOUND: u8 = 127;
/// The exit code that shells use for a command that they cannot execute.
const NOT_EXECUTABLE: u8 = 126;

/// The path of the running `symbolon` executable. It works even where the sandbox hides the executable's file.
pub const SELF_EXE: &str = "/proc/self/exe";

/// Runs an internal subcommand, with which this program starts itself as a helper. Returns `None` for other arguments.
pub fn run_helper(args: &[OsString]) -> Option<Result<u8, Error>> {
    let [_, subcommand, rest @ ..] = args else { return None };
    match subcommand.to_str()? {
        leader::SUBCOMMAND => Some(leader::run_session_leader(rest)),
        sandbox::LAUNCH_SUBCOMMAND => Some(sandbox::launch(rest)),
        sandbox::MAP_SUBCOMMAND => Some(sandbox::write_id_maps(rest)),
        sandbox::SOCKETS_SUBCOMMAND => Some(sandbox::make_sockets(rest)),
        _ => None,
    }
}

/// Prints why a command did not start, and returns the exit code that a shell would use.
pub(crate) fn report_start_failure(program: &OsStr, error: &io::Error) -> u8 {
    say(&format!("{}: {error}", program.to_string_lossy()));
    if error.kind() == io::ErrorKind::NotFound {
        NOT_FOUND
    } else {
        NOT_EXECUTABLE
    }
}

/// Returns the exit code that shells use for a command that `signal` terminated. If the signal is SIGINT, also sets
/// `WAS_INTERRUPTED`.
fn exit_code_for_signal(signal: Signal) -> u8 {
    WAS_INTERRUPTED.fetch_or(signal == Signal::SIGINT, Ordering::Relaxed);
    u8::try_from(128 + signal as i32).unwrap_or(1)
}

static WAS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Terminates this process with SIGINT if Ctrl-C terminated the command. Scripts would continue after a mere exit code.
pub fn exit_if_interrupted(code: u8) {
    if code == 128 + Signal::SIGINT as u8 && WAS_INTERRUPTED.load(Ordering::Relaxed) {
        // If this fails, the exit code still shows the interruption.
        let _ = signal_hook::low_level::emulate_default_handler(Signal::SIGINT as i32);
    }
}

/// Runs the command until it exits, even if another process still holds its streams, and returns its exit code.
/// `prepare` sets its environment. With a line filter, the command gets pipes even on a terminal.
pub(crate) async fn run(
    command_line: &[OsString],
    masked: Option<Masks>,
    isolation: Option<&Isolation>,
    filter: Option<Arc<dyn LineFilter>>,
    prepare: impl FnOnce(&mut Command),
) -> Result<u8, Error> {
    let stream_error = |error: io::Error| local(format!("cannot set up the command's streams: {error}"));
    // Begin before the command starts, so that no signal is lost.
    let received_signals = signals::watch(&[Signal::SIGWINCH, Signal::SIGCONT]).map_err(stream_error)?;
    // The filter applies even if there are no values to mask.
    let masked = masked.or_else(|| filter.as_ref().map(|_| Masks::new(MaskedValues::new([]).0, None)));
    let our_terminal = (masked.is_some() && filter.is_none())
        .then(terminal::open_controlling)
        .flatten();

    // Each launcher executes or spawns the program that follows it.
    let mut launchers: Vec<OsString> = Vec::new();
    if let Some(isolation) = isolation {
        launchers.extend(isolation.launcher_args()?);
    }
    if our_terminal.is_some() {
        launchers.extend([SELF_EXE, leader::SUBCOMMAND].map(OsString::from));
    }
    let mut args = launchers.iter().chain(command_line);
    let mut command = args.next().map(Command::new).ok_or_else(|| local("no command"))?;
    command.args(args);

    let mut streams = match (masked, our_terminal) {
        (None, _) => Streams::default(),
        (Some(masked), Some(our_terminal)) => {
            Streams::with_terminal(masked, our_terminal, &mut command).map_err(stream_error)?
        }
        (Some(masked), None) => Streams::with_pipes(masked, filter, &mut command),
    };
    prepare(&mut command);
    let spawn_result = command.spawn();
    // The `Command` holds copies of the secret values and of the child's streams. The child has its own.
    drop(command);
    let mut child = match spawn_result {
        Ok(child) => child,
        Err(error) => {
            return Ok(report_start_failure(
                command_line.first().map_or(OsStr::new(""), OsString::as_os_str),
                &error,
            ));
        }
    };

    // Others may react to the first output with a signal. With a terminal of its own, the command is in another group.
    let sentinel = streams.terminal.is_none().then(GroupSentinel::spawn);
    streams.start_copying(&mut child).map_err(stream_error)?;
    let code = supervise(&child, received_signals, sentinel, streams.terminal.as_mut())
        .await
        .map_err(stream_error)?;
    streams.finish().await?;
    Ok(code)
}

/// The state that connects the command's standard streams with those of this process.
#[derive(Default)]
struct Streams {
    masked: Option<Masks>,
    /// An optional filter that can block lines of the child process's input and rewrite lines of its output.
    filter: Option<Arc<dyn LineFilter>>,
    terminal: Option<Terminal>,
    /// The threads that copy the output streams. Each reports whether it masked output that does not go to a terminal.
    copy_threads: Vec<JoinHandle<io::Result<CopyOutcome>>>,
    /// A pipe that is closed when the command has exited.
    exit_notifier: Option<PipeWriter>,
}

impl Streams {
    fn with_pipes(masked: Masks, filter: Option<Arc<dyn LineFilter>>, command: &mut Command) -> Self {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        if filter.is_some() {
            command.stdin(Stdio::piped());
        }
        if filter.as_ref().is_some_and(|filter| filter.withholds_stderr()) {
            command.stderr(Stdio::null());
        }
        Self {
            masked: Some(masked),
            filter,
            ..Self::default()
        }
    }

    /// Creates a pseudo-terminal for the command, and connects to it each standard stream that is a terminal in this
    /// process. If standard error is not a terminal, it becomes a pipe.
    fn with_terminal(masked: Masks, our_terminal: File, command: &mut Command) -> io::Result<Self> {
        let (terminal, slave) = Terminal::new(our_terminal)?;
        if io::stdin().is_terminal() {
            command.stdin(slave.try_clone()?);
        }
        if io::stderr().is_terminal() {
            command.stderr(slave.try_clone()?);
        } else {
            command.stderr(Stdio::piped());
        }
        command.stdout(slave);
        Ok(Self {
            masked: Some(masked),
            terminal: Some(terminal),
            ..Self::default()
        })
    }

    /// Starts the threads that copy data between the child process's standard streams and those of this process.
    fn start_copying(&mut self, child: &mut Child) -> io::Result<()> {
        let (exit_pipe, exit_notifier) = io::pipe()?;
        self.exit_notifier = Some(exit_notifier);
        if let Some(terminal) = &mut self.terminal {
            let master = terminal.clone_master()?;
            messages::command_started(terminal.clone_master()?);
            terminal.enter_raw_mode()?;
            terminal.forward_input(exit_pipe.try_clone()?)?;
            self.spawn_copy_thread(master, io::stdout(), false, exit_pipe.try_clone()?);
        }
        let id = i32::try_from(child.id()).ok().map(Pid::from_raw);
        match (self.filter.take(), child.stdin.take(), child.stdout.take()) {
            (Some(filter), Some(stdin), Some(stdout)) => {
                lines::forward_stdin(Arc::clone(&filter), stdin, id);
                self.spawn_copy_thread(
                    stdout.into(),
                    FilteredWriter::new(filter, io::stdout()),
                    false,
                    exit_pipe.try_clone()?,
                );
            }
            (_, _, Some(stdout)) => {
                self.spawn_copy_thread(
                    stdout.into(),
                    io::stdout(),
                    !io::stdout().is_terminal(),
                    exit_pipe.try_clone()?,
                );
            }
            _ => {}
        }
        if let Some(stderr) = child.stderr.take() {
            self.spawn_copy_thread(stderr.into(), io::stderr(), !io::stderr().is_terminal(), exit_pipe);
        }
        Ok(())
    }

    /// Starts a thread that copies and masks one output stream. Each stream has its own thread, because a slow reader
    /// of our output must delay neither the other stream nor signals.
    fn spawn_copy_thread(
        &mut self,
        from: OwnedFd,
        to: impl Write + Send + 'static,
        may_be_binary: bool,
        exit_pipe: PipeReader,
    ) {
        if let Some(masked) = self.masked.clone() {
            let copy = move || {
                let outcome = copy::copy_masked(from, to, &masked, &exit_pipe, may_be_binary)?;
                Ok(CopyOutcome {
                    has_masked: outcome.has_masked && may_be_binary,
                    ..outcome
                })
            };
            let handle = thread::spawn(copy);
            self.copy_threads.push(handle);
        }
    }

    /// Copies the rest of the output after the command has exited.
    async fn finish(mut self) -> Result<(), Error> {
        drop(self.exit_notifier.take());
        messages::command_exited();
        let (mut has_masked, mut is_still_open) = (false, false);
        for handle in std::mem::take(&mut self.copy_threads) {
            let result = tokio::task::spawn_blocking(move || handle.join()).await;
            let result = result.map_err(|error| local(error.to_string()))?;
            let outcome = result
                .map_err(|_| local("a thread that copied the command's output panicked"))?
                .map_err(|error| local(format!("cannot copy the command's output: {error}")))?;
            has_masked |= outcome.has_masked;
            is_still_open |= outcome.is_still_open;
        }

        if is_still_open {
            say(
                "warning: the command has left processes running, whose output is lost; some exit at their next write. \
                 Use --no-mask to keep their output",
            );
        }
        if has_masked {
            say("symbolon masked secrets in output that goes to a file or a pipe; --no-mask leaves them there");
        }
        Ok(())
    }
}

/// Forwards signals until the command exits, and returns its exit code. Restores our own terminal whenever the command
/// is stopped.
async fn supervise(
    child: &Child,
    mut received_signals: UnboundedReceiver<ReceivedSignal>,
    mut sentinel: Option<GroupSentinel>,
    mut terminal: Option<&mut Terminal>,
) -> io::Result<u8> {
    let command = Pid::from_raw(i32::try_from(child.id()).map_err(io::Error::other)?);
    let (status_sender, mut statuses) = unbounded_channel();
    // Watch for stops only if there is a leader: a terminal that the command shares with us stops both.
    let flags = terminal.as_ref().map(|_| WaitPidFlag::WUNTRACED);
    thread::spawn(move || {
        loop {
            let status = match waitpid(command, flags) {
                Err(nix::errno::Errno::EINTR) => continue,
                status => status,
            };
            let has_exited = !matches!(status, Ok(WaitStatus::Stopped(..)));
            if status_sender.send(status).is_err() || has_exited {
                return;
            }
        }
    });
    // This fails if the command has just exited, which the next iteration notices.
    let signal_command = |signal| {
        let _ = kill(command, signal);
    };

    loop {
        tokio::select! {
            Some(status) = statuses.recv() => match status? {
                WaitStatus::Exited(_, code) => return Ok(u8::try_from(code).unwrap_or(1)),
                WaitStatus::Signaled(_, signal, _) => return Ok(exit_code_for_signal(signal)),
                _ => {
                    if let Some(terminal) = &mut terminal {
                        terminal.restore_settings();
                        // This returns when the shell resumes this process, or immediately if there is no shell to do
                        // so.
                        raise(Signal::SIGTSTP)?;
                        terminal.resize()?;
                        terminal.enter_raw_mode()?;
                    }
                    signal_command(Signal::SIGCONT);
                }
            },
            Some(ReceivedSignal { signal, sent_to_group }) = received_signals.recv() => match (signal, &mut terminal) {
                (Signal::SIGWINCH, Some(terminal)) => terminal.resize()?,
                (Signal::SIGCONT, Some(terminal)) => terminal.enter_raw_mode()?,
                (Signal::SIGCONT, None) => {}
                (signal, Some(_)) => signal_command(signal),
                (_, None) if sent_to_group => {}
                (signal, None) => {
                    let signal_reached_group = match &mut sentinel {
                        Some(sentinel) => sentinel.signal_reached_group().await,
                        None => false,
                    };
                    if !signal_reached_group {
                        signal_command(signal);
                    }
                }
            },
        }
    }
}
