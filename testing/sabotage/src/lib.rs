//! The list of seeded bugs and lies, and the switch that enables them. Each has a name, a source file, the claim or
//! invariant that it breaks, and the test that finds it. A check that cannot fail proves nothing; this crate shows that
//! each one can.
//!
//! Crates depend on this one only with their feature `sabotage`, and their sites are compiled only then. At run time at
//! most one bug is on: for a process, the one that `SYMBOLON_SABOTAGE` names; for code on one thread, the one that its
//! caller passes to [`with`]. The list is [`Bug::ALL`].
//!
//! This crate also has the switch for the next build ([`next_build`]), which is not a bug but the newer side of a
//! rolling upgrade.
#![forbid(unsafe_code)]

mod bugs;
mod caught;
mod next;
mod switch;

pub use bugs::{Bug, Caught};
pub use caught::caught_in;
pub use next::{NEXT_BUILD_VARIABLE, as_build, next_build};
pub use switch::{UnknownBug, VARIABLE, enabled_bug, victim, with};
