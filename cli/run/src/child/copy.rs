//! Copies and masks a command's output until the stream closes or the command exits.

use std::fs::File;
use std::io::{self, PipeReader, Read, Write};
use std::os::fd::OwnedFd;

use nix::errno::Errno;
use symbolon_cli_common::limits::{MASK_FLUSH_DELAY, PIPE_BUFFER_BYTES};

use super::masks::Masks;

use super::ready::wait_readable;

/// The outcome of forwarding one of the command's output streams.
pub(super) struct CopyOutcome {
    /// Whether any secret value was masked in the command's output.
    pub(super) has_masked: bool,
    /// Whether another process still holds the command's output stream open for writing, although the command has
    /// exited.
    pub(super) is_still_open: bool,
}

/// Copies a command's output to `to`, and masks the secret values in it.
///
/// Copying stops when `from` closes, or when `exit_pipe` closes and nothing is left to read, because another process
/// may hold the stream open for longer. If the reader of our output is gone, the command notices at its next write.
///
/// If `may_be_binary` is set, binary output such as an archive is copied unchanged, because masking would corrupt it.
pub(super) fn copy_masked(
    from: OwnedFd,
    mut to: impl Write,
    masked: &Masks,
    exit_pipe: &PipeReader,
    may_be_binary: bool,
) -> io::Result<CopyOutcome> {
    let mut from = File::from(from);
    let mut stream = masked.filter();
    let mut is_text = (!may_be_binary).then_some(true);
    let mut chunk = vec![0; PIPE_BUFFER_BYTES];
    let mut output = Vec::new();
    let (mut timeout, mut is_still_open) = (None, false);
    loop {
        output.clear();
        let has_more = match wait_readable(&from, exit_pipe, timeout)? {
            (true, _) => match from.read(&mut chunk) {
                Ok(read) => {
                    timeout = Some(MASK_FLUSH_DELAY);
                    let data = chunk.get(..read).unwrap_or_default();
                    if *is_text.get_or_insert_with(|| !data.contains(&0)) {
                        stream.push(data, &mut output);
                    } else {
                        output.extend_from_slice(data);
                    }
                    read > 0
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => true,
                // A terminal returns this error once all its writers are gone.
                Err(error) if error.raw_os_error() == Some(Errno::EIO as i32) => false,
                Err(error) => return Err(error),
            },
            // The command has exited, and all its output was read.
            (false, true) => {
                is_still_open = true;
                false
            }
            (false, false) => {
                stream.pause(&mut output);
                timeout = None;
                true
            }
        };
        let has_masked = stream.has_masked();
        if !has_more {
            stream.finish(&mut output);
            return write_output(&mut to, &output).map(|_| CopyOutcome {
                has_masked,
                is_still_open,
            });
        }
        if !write_output(&mut to, &output)? {
            return Ok(CopyOutcome {
                has_masked,
                is_still_open,
            });
        }
    }
}

/// Writes and flushes the output. Returns false if its reader is gone.
fn write_output(to: &mut impl Write, output: &[u8]) -> io::Result<bool> {
    match to.write_all(output).and_then(|()| to.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_proxy::mask::MaskedValues;

    #[test]
    fn output_is_masked_and_copying_ends_with_the_command() {
        let masked = Masks::new(MaskedValues::new([b"hunter2hunter2".as_slice()]).0, None);
        let (from, mut writer) = io::pipe().unwrap();
        let (exit_pipe, command) = io::pipe().unwrap();
        writer.write_all(b"a hunter2hunter2 b hunt").unwrap();
        drop(command);
        let mut output = Vec::new();
        let outcome = copy_masked(from.into(), &mut output, &masked, &exit_pipe, true).unwrap();
        assert!(outcome.has_masked && outcome.is_still_open);
        assert_eq!(output, b"a *** b hunt");
        drop(writer);
    }

    #[test]
    fn output_that_is_no_text_stays_as_it_is() {
        let masked = Masks::new(MaskedValues::new([b"hunter2hunter2".as_slice()]).0, None);
        let (from, mut writer) = io::pipe().unwrap();
        let (exit_pipe, _command) = io::pipe().unwrap();
        writer.write_all(b"\0archive hunter2hunter2").unwrap();
        drop(writer);
        let mut output = Vec::new();
        let outcome = copy_masked(from.into(), &mut output, &masked, &exit_pipe, true).unwrap();
        assert!(!outcome.has_masked && !outcome.is_still_open);
        assert_eq!(output, b"\0archive hunter2hunter2");
    }
}
