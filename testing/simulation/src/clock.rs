//! Clocks that read the simulation's time. A node's wall clock may be wrong or stand still; its boot-time clock is
//! always right.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use symbolon_state::testing::CREATED_MS;
use tokio::time::Instant;

/// The instant at which the simulation began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StartTime(Instant);

impl StartTime {
    /// Returns a start time of now.
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    /// Returns the virtual milliseconds since the simulation began.
    pub(crate) fn elapsed_ms(self) -> u64 {
        u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the instant `at_ms` milliseconds after the simulation began.
    pub(crate) fn instant_at(self, at_ms: u64) -> Instant {
        self.0 + std::time::Duration::from_millis(at_ms)
    }

    /// Returns the correct wall-clock time, in milliseconds since 1970.
    pub(crate) fn wall_ms(self) -> u64 {
        CREATED_MS.saturating_add(self.elapsed_ms())
    }
}

/// The value of `Clock::stopped_at_ms` while the clock runs.
const NOT_STOPPED: u64 = u64::MAX;

/// One node's wall clock and boot-time clock. They persist across the node's boots.
#[derive(Debug, Clone)]
pub(crate) struct Clock {
    start_time: StartTime,
    offset_ms: Arc<AtomicI64>,
    /// The time that the wall clock shows while it is stopped, or [`NOT_STOPPED`] if it runs.
    stopped_at_ms: Arc<AtomicU64>,
}

impl Clock {
    /// Creates a clock that shows the correct time.
    pub(crate) fn new(start_time: StartTime) -> Self {
        Self {
            start_time,
            offset_ms: Arc::default(),
            stopped_at_ms: Arc::new(AtomicU64::new(NOT_STOPPED)),
        }
    }

    /// Sets the wall clock's offset from the correct time, in milliseconds.
    pub(crate) fn set_offset_ms(&self, offset_ms: i64) {
        self.offset_ms.store(offset_ms, Ordering::Relaxed);
    }

    /// Stops the wall clock.
    pub(crate) fn stop(&self) {
        self.stopped_at_ms.store(self.wall_ms(), Ordering::Relaxed);
    }

    /// Corrects the wall clock and lets it run again.
    pub(crate) fn reset(&self) {
        self.set_offset_ms(0);
        self.stopped_at_ms.store(NOT_STOPPED, Ordering::Relaxed);
    }

    /// Returns the time that the wall clock shows, in milliseconds since 1970.
    pub(crate) fn wall_ms(&self) -> u64 {
        let stopped_at_ms = self.stopped_at_ms.load(Ordering::Relaxed);
        if stopped_at_ms != NOT_STOPPED {
            return stopped_at_ms;
        }
        self.start_time
            .wall_ms()
            .saturating_add_signed(self.offset_ms.load(Ordering::Relaxed))
    }

    /// Returns the time of the boot-time clock, in milliseconds.
    pub(crate) fn boot_ms(&self) -> u64 {
        self.start_time.elapsed_ms()
    }
}
