//! Waits until one of two streams is readable.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// Waits until a stream has data or is closed, and returns a flag for each. Both are false if `timeout` passes first.
pub(super) fn wait_readable(
    first: &impl AsFd,
    second: &impl AsFd,
    timeout: Option<Duration>,
) -> io::Result<(bool, bool)> {
    let timeout = timeout.map(|timeout| Timespec::try_from(timeout).map_err(io::Error::other));
    let timeout = timeout.transpose()?;
    let mut poll_fds = [PollFd::new(first, PollFlags::IN), PollFd::new(second, PollFlags::IN)];
    while let Err(error) = poll(&mut poll_fds, timeout.as_ref()) {
        if error != Errno::INTR {
            return Err(error.into());
        }
    }
    let [first, second] = poll_fds;
    Ok((!first.revents().is_empty(), !second.revents().is_empty()))
}
