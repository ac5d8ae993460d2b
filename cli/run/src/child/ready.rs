//! Waits for several streams at once.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// Which of the two streams has data or has ended; neither if `patience` runs out first.
pub(super) fn ready(one: &impl AsFd, other: &impl AsFd, patience: Option<Duration>) -> io::Result<(bool, bool)> {
    let patience = patience.map(|patience| Timespec::try_from(patience).map_err(io::Error::other));
    let patience = patience.transpose()?;
    let mut both = [PollFd::new(one, PollFlags::IN), PollFd::new(other, PollFlags::IN)];
    while let Err(error) = poll(&mut both, patience.as_ref()) {
        if error != Errno::INTR {
            return Err(error.into());
        }
    }
    let [one, other] = both;
    Ok((!one.revents().is_empty(), !other.revents().is_empty()))
}
