//! Hardens a production node's process: it cannot dump core or be traced, and its keys are never swapped out.

use nix::sys::mman::{MlockAllFlags, mlockall};
use nix::sys::prctl;
use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};

/// An error in hardening the process.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HardeningError {
    /// Core dumps cannot be disabled.
    #[error("core dumps cannot be disabled: {0}")]
    CoreDumps(nix::Error),
    /// Memory cannot be locked.
    #[error("memory cannot be locked: {0}; raise LimitMEMLOCK= in the unit, or `ulimit -l`")]
    Memory(nix::Error),
}

/// Disables core dumps, forbids tracing by other processes of the same user, and locks all current and future memory,
/// so that no key reaches swap. Pages are locked when they are first used, so a thread's stack or an arena costs only
/// the memory that it uses, not all that it reserves.
pub(crate) fn harden_process() -> Result<(), HardeningError> {
    forbid_dumps_and_tracing()?;
    lock_memory()
}

/// Lifts the limit on locked memory, and returns whether that was permitted. Call this before giving up root.
pub(crate) fn lift_memory_limit() -> bool {
    setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY).is_ok()
}

/// Returns whether this machine may swap.
pub(crate) fn may_swap() -> bool {
    std::fs::read_to_string("/proc/swaps").map_or(true, |table| table.lines().count() > 1)
}

/// Locks all current and future memory. Allocations beyond the limit then fail, unless the process is root's.
pub(crate) fn lock_memory() -> Result<(), HardeningError> {
    let on_fault = MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);
    mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | on_fault).map_err(HardeningError::Memory)
}

/// Disables core dumps and tracing, but does not lock memory. This is for commands that open keys briefly, because a
/// login session's limit on locked memory may be too low.
pub(crate) fn forbid_dumps_and_tracing() -> Result<(), HardeningError> {
    setrlimit(Resource::RLIMIT_CORE, 0, 0).map_err(HardeningError::CoreDumps)?;
    prctl::set_dumpable(false).map_err(HardeningError::CoreDumps)
}
