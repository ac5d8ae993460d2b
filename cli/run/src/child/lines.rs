//! Filters the lines between this process and a command, in both directions. Each MCP message is one line.

use std::borrow::Cow;
use std::io::{self, BufRead, Read, Write};
use std::os::fd::AsFd;
use std::process::ChildStdin;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use symbolon_cli_common::limits::MESSAGE_BYTES_MAX;

/// What becomes of a line of input for the command.
pub enum InputAction {
    /// The command gets this line.
    Forward(Vec<u8>),
    /// The command gets nothing, and the sender gets this reply.
    Reply(Vec<u8>),
}

/// A filter for the lines on a child command's standard input and output, such as MCP messages.
pub trait LineFilter: Send + Sync {
    /// Checks one line of input for the command. `line` is `None` if the line is too long.
    fn filter_input(&self, line: Option<&[u8]>) -> InputAction;

    /// Returns the bytes to write to our standard output for one line of the command's output.
    fn filter_output(&self, line: Vec<u8>) -> Vec<u8>;

    /// Returns whether the command's standard error must be discarded.
    fn withholds_stderr(&self) -> bool {
        false
    }
}

/// A writer that passes the output of the command under `symbolon run` through a line filter. It forwards only whole
/// lines, because the filter may write replies of its own between them.
pub(super) struct FilteredWriter<W: Write> {
    filter: Arc<dyn LineFilter>,
    to: W,
    /// The buffered start of an output line whose newline has not arrived yet.
    partial_line: Vec<u8>,
}

impl<W: Write> FilteredWriter<W> {
    pub(super) fn new(filter: Arc<dyn LineFilter>, to: W) -> Self {
        let partial_line = Vec::new();
        Self {
            filter,
            to,
            partial_line,
        }
    }

    fn end_line(&mut self) -> io::Result<()> {
        let line = std::mem::take(&mut self.partial_line);
        self.to.write_all(&escape_line_breaks(&self.filter.filter_output(line)))
    }
}

impl<W: Write> Write for FilteredWriter<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            self.partial_line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                self.end_line()?;
            }
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

impl<W: Write> Drop for FilteredWriter<W> {
    fn drop(&mut self) {
        if !self.partial_line.is_empty() {
            // An error means that the reader is gone.
            let _ = self.end_line().and_then(|()| self.to.flush());
        }
    }
}

/// Replaces the characters within `line` that some programs treat as line breaks. Otherwise such a program would see
/// several messages in a line that was checked as only one.
fn escape_line_breaks(line: &[u8]) -> Cow<'_, [u8]> {
    const SEPARATORS: [(&[u8], &[u8]); 2] = [(b"\xe2\x80\xa8", b"\\u2028"), (b"\xe2\x80\xa9", b"\\u2029")];
    let (message, end) = line.split_at(line.trim_ascii_end().len());
    let is_separator = |part: &[u8]| SEPARATORS.iter().any(|(separator, _)| part == *separator);
    let has_separator = message.contains(&0xe2) && message.windows(3).any(is_separator);
    if !has_separator && !message.contains(&b'\r') {
        return Cow::Borrowed(line);
    }
    let (mut escaped, mut rest) = (Vec::new(), message);
    while let Some((first, after)) = rest.split_first() {
        let matched_separator = SEPARATORS
            .iter()
            .find(|(matched_separator, _)| rest.starts_with(matched_separator));
        match matched_separator {
            Some((separator, escape)) => {
                escaped.extend_from_slice(escape);
                rest = rest.get(separator.len()..).unwrap_or_default();
            }
            None => {
                // In JSON, a carriage return can appear only between tokens.
                escaped.push(if *first == b'\r' { b' ' } else { *first });
                rest = after;
            }
        }
    }
    escaped.extend_from_slice(end);
    Cow::Owned(escaped)
}

/// How long a command, such as an MCP server, may take to exit once the client on our standard input has disconnected.
/// The timeout applies once before SIGTERM, and again before SIGKILL.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Forwards our standard input to the command through `filter`, until the input closes or the command exits. If the
/// client that sends the input is gone, the command is stopped, because it would otherwise keep its secrets forever.
pub(super) fn forward_stdin(filter: Arc<dyn LineFilter>, mut command: ChildStdin, id: Option<Pid>) {
    thread::spawn(move || {
        // An error means that the command or the client is gone; the other notices that its stream ends.
        let _ = forward_lines(
            &mut io::stdin().lock(),
            &mut command,
            filter.as_ref(),
            &mut io::stdout(),
        );
        drop(command);
        let Some(id) = id else { return };
        // A script that has sent all its requests may still wait for responses.
        while !has_no_reader(&io::stdout()) {
            thread::sleep(Duration::from_secs(1));
        }
        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            thread::sleep(EXIT_TIMEOUT);
            // This process exits with its command, so the id is still the command's.
            let _ = kill(id, signal);
        }
    });
}

/// Returns whether the reading end of the stream is closed.
fn has_no_reader(stream: &impl AsFd) -> bool {
    let mut poll_fds = [PollFd::new(stream, PollFlags::empty())];
    let result = poll(&mut poll_fds, Some(&Timespec::default()));
    result.is_ok()
        && poll_fds
            .iter()
            .any(|fd| fd.revents().intersects(PollFlags::ERR | PollFlags::HUP))
}

fn forward_lines(
    from: &mut impl BufRead,
    command: &mut impl Write,
    filter: &dyn LineFilter,
    replies: &mut impl Write,
) -> io::Result<()> {
    let mut line = Vec::new();
    loop {
        line.clear();
        let limit = u64::try_from(MESSAGE_BYTES_MAX).map_err(io::Error::other)?;
        if from.by_ref().take(limit).read_until(b'\n', &mut line)? == 0 {
            return Ok(());
        }
        let is_complete = line.len() < MESSAGE_BYTES_MAX || line.ends_with(b"\n");
        match filter.filter_input(is_complete.then_some(&line)) {
            InputAction::Reply(reply) => replies.write_all(&reply).and_then(|()| replies.flush())?,
            InputAction::Forward(line) => {
                command.write_all(&escape_line_breaks(&line))?;
                command.flush()?;
            }
        }
        if !is_complete {
            from.skip_until(b'\n')?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct RejectingFilter;

    impl LineFilter for RejectingFilter {
        fn filter_input(&self, line: Option<&[u8]>) -> InputAction {
            match line {
                Some(line) if line.starts_with(b"no") => InputAction::Reply(b"refused\n".to_vec()),
                Some(line) => InputAction::Forward(line.to_vec()),
                None => InputAction::Reply(b"too long\n".to_vec()),
            }
        }

        fn filter_output(&self, line: Vec<u8>) -> Vec<u8> {
            [b"> ".as_slice(), &line].concat()
        }
    }

    #[test]
    fn a_refused_line_is_answered_and_the_others_pass() {
        let long_line = vec![b'x'; MESSAGE_BYTES_MAX + 9];
        let input = [b"one\nno\n".as_slice(), &long_line, b"\ntwo\nlast"].concat();
        let mut forwarded = Vec::new();
        let mut replies = Vec::new();
        forward_lines(&mut input.as_slice(), &mut forwarded, &RejectingFilter, &mut replies).unwrap();
        assert_eq!(forwarded, b"one\ntwo\nlast");
        assert_eq!(replies, b"refused\ntoo long\n");
    }

    #[test]
    fn a_message_is_one_line_for_every_program() {
        for (line, expected) in [
            ("{\"a\":\r1}\r\n", "{\"a\": 1}\r\n"),
            ("\"x\u{2028}y\u{2029}\"", "\"x\\u2028y\\u2029\""),
            ("\"\u{2026}\"\n", "\"\u{2026}\"\n"),
        ] {
            assert_eq!(escape_line_breaks(line.as_bytes()), expected.as_bytes(), "{line:?}");
        }
    }

    #[test]
    fn output_appears_in_whole_lines_and_its_end_is_kept() {
        let mut output = Vec::new();
        let mut lines = FilteredWriter::new(Arc::new(RejectingFilter), &mut output);
        lines.write_all(b"one\ntw").unwrap();
        assert_eq!(lines.to.as_slice(), b"> one\n");
        lines.write_all(b"o\nthree").unwrap();
        drop(lines);
        assert_eq!(output, b"> one\n> two\n> three");
    }
}
