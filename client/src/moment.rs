//! Measures ages by two clocks. The monotonic clock stands still while a machine is suspended, and the wall clock can be
//! set back.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

/// A moment in the past.
#[derive(Debug, Clone, Copy)]
pub struct Moment(Instant, SystemTime);

impl Moment {
    /// Returns the current moment.
    #[must_use]
    pub fn now() -> Self {
        Self::at(SystemTime::now())
    }

    /// Returns the time since this moment, by the clock that has advanced more.
    #[must_use]
    pub fn age(self) -> Duration {
        self.age_at(SystemTime::now())
    }

    /// Returns what the wall clock showed at this moment.
    #[must_use]
    pub fn wall_time(self) -> SystemTime {
        self.1
    }

    pub(crate) fn at(wall_time: SystemTime) -> Self {
        Self(Instant::now(), wall_time)
    }

    pub(crate) fn age_at(self, wall_time: SystemTime) -> Duration {
        self.0
            .elapsed()
            .max(wall_time.duration_since(self.1).unwrap_or_default())
    }
}
