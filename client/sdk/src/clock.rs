//! Measures ages by two clocks. The monotonic clock stands still while a machine is suspended, and the wall clock can be
//! set back.

use std::time::{Duration, Instant, SystemTime};

/// A moment in the past.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment(Instant, SystemTime);

impl Moment {
    pub(crate) fn now() -> Self {
        Self(Instant::now(), SystemTime::now())
    }

    /// Returns the time since this moment, by the clock that has advanced more.
    pub(crate) fn age(self) -> Duration {
        self.0.elapsed().max(self.1.elapsed().unwrap_or_default())
    }
}
