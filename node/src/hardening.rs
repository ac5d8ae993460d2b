//! Hardens a production node's process: it cannot dump core or be traced, and its keys are never swapped out.

use nix::sys::mman::{MlockAllFlags, mlockall};
use nix::sys::prctl;
use nix::sys::resource::{Resource, setrlimit};

/// An error in hardening the process.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LockdownError {
    /// Core dumps cannot be disabled.
    #[error("core dumps cannot be disabled: {0}")]
    CoreDumps(nix::Error),
    /// Memory cannot be locked.
    #[error("memory cannot be locked: {0}; raise LimitMEMLOCK= in the unit, or `ulimit -l`")]
    Memory(nix::Error),
}

/// Switches core dumps off, forbids tracing by others of the same user, and locks all memory, present and future, so
/// that no key reaches swap. Pages are locked as they are first used: a thread's stack or an arena costs what it holds,
/// and not what it reserves.
pub(crate) fn production() -> Result<(), LockdownError> {
    forbid_dumps_and_tracing()?;
    let as_used = MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);
    mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | as_used).map_err(LockdownError::Memory)
}

/// Disables core dumps and tracing, but does not lock memory. This is for commands that open keys briefly, because a
/// login session's limit on locked memory may be too low.
pub(crate) fn forbid_dumps_and_tracing() -> Result<(), LockdownError> {
    setrlimit(Resource::RLIMIT_CORE, 0, 0).map_err(LockdownError::CoreDumps)?;
    prctl::set_dumpable(false).map_err(LockdownError::CoreDumps)
}
