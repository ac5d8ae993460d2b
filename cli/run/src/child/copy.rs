//! Copies a command's output, masked, until the stream or the command ends.

use std::fs::File;
use std::io::{self, PipeReader, Read, Write};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use nix::errno::Errno;
use symbolon_cli_common::limits::{PIPE_BYTES, QUIET};
use symbolon_proxy::mask::{Mask, Masked};

use super::ready::ready;

/// What became of a stream.
pub(super) struct Copied {
    /// Whether anything was masked.
    pub(super) has_masked: bool,
    /// Whether another process still writes there.
    pub(super) is_held: bool,
}

/// Copies until `from` ends, or until `ended` does and nothing is left to read: another process may hold the stream
/// open for longer. If the reader of our output is gone, the command notices at its next write.
///
/// `is_data` says that the output may be no text, such as an archive. It is then copied as it is: masking would break it.
pub(super) fn copy(
    from: OwnedFd,
    mut to: impl Write,
    masked: &Arc<Masked>,
    ended: &PipeReader,
    is_data: bool,
) -> io::Result<Copied> {
    let mut from = File::from(from);
    let mut stream = masked.stream(Mask::Short);
    let mut is_text = (!is_data).then_some(true);
    let (mut chunk, mut shown) = (vec![0; PIPE_BYTES], Vec::new());
    let (mut patience, mut is_held) = (None, false);
    loop {
        shown.clear();
        let more = match ready(&from, ended, patience)? {
            (true, _) => match from.read(&mut chunk) {
                Ok(read) => {
                    patience = Some(QUIET);
                    let data = chunk.get(..read).unwrap_or_default();
                    if *is_text.get_or_insert_with(|| !data.contains(&0)) {
                        stream.push(data, &mut shown);
                    } else {
                        shown.extend_from_slice(data);
                    }
                    read > 0
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => true,
                // A terminal returns this error once all its writers are gone.
                Err(error) if error.raw_os_error() == Some(Errno::EIO as i32) => false,
                Err(error) => return Err(error),
            },
            // The command has ended, and all its output was read.
            (false, true) => {
                is_held = true;
                false
            }
            (false, false) => {
                stream.pause(&mut shown);
                patience = None;
                true
            }
        };
        let has_masked = stream.has_masked();
        if !more {
            stream.finish(&mut shown);
            return written(&mut to, &shown).map(|_| Copied { has_masked, is_held });
        }
        if !written(&mut to, &shown)? {
            return Ok(Copied { has_masked, is_held });
        }
    }
}

/// Writes the output; false if its reader is gone.
fn written(to: &mut impl Write, shown: &[u8]) -> io::Result<bool> {
    match to.write_all(shown).and_then(|()| to.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_masked_and_copying_ends_with_the_command() {
        let masked = Arc::new(Masked::new([b"hunter2hunter2".as_slice()]).0);
        let (from, mut writer) = io::pipe().unwrap();
        let (ended, command) = io::pipe().unwrap();
        writer.write_all(b"a hunter2hunter2 b hunt").unwrap();
        drop(command);
        let mut shown = Vec::new();
        let copied = copy(from.into(), &mut shown, &masked, &ended, true).unwrap();
        assert!(copied.has_masked && copied.is_held);
        assert_eq!(shown, b"a *** b hunt");
        drop(writer);
    }

    #[test]
    fn output_that_is_no_text_stays_as_it_is() {
        let masked = Arc::new(Masked::new([b"hunter2hunter2".as_slice()]).0);
        let (from, mut writer) = io::pipe().unwrap();
        let (ended, _command) = io::pipe().unwrap();
        writer.write_all(b"\0archive hunter2hunter2").unwrap();
        drop(writer);
        let mut shown = Vec::new();
        let copied = copy(from.into(), &mut shown, &masked, &ended, true).unwrap();
        assert!(!copied.has_masked && !copied.is_held);
        assert_eq!(shown, b"\0archive hunter2hunter2");
    }
}
