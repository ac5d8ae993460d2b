//! Searches files, core dumps and process environments for secrets, in every form in which they commonly leak.
//!
//! A hit reports the location, the offset, the form and the needle's *name*, never its content. Files that cannot be
//! read are reported, not skipped, since an unread file proves nothing.
//!
//! The automaton holds the needles in plain memory, so run it in a process that knows them anyway.

mod forms;
mod scan;

pub use forms::{BadNeedle, Form, Needle, Needles};
pub use scan::{Hit, Location, Report, scan, scan_process, scan_reader};
