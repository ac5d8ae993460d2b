//! The machine that a node runs on: its clocks and its randomness.

/// The clocks and the source of randomness of the machine that a node runs on.
pub trait Host: Send + Sync + 'static {
    /// Returns the wall-clock time in Unix milliseconds. It may be wrong, and it may jump.
    fn wall_ms(&self) -> u64;

    /// Returns the milliseconds since the machine booted, including suspend. This clock is monotonic.
    fn boot_ms(&self) -> u64;

    /// Fills `bytes` with random data.
    ///
    /// # Errors
    /// Returns the reason if the machine provides no randomness.
    fn random(&self, bytes: &mut [u8]) -> Result<(), String>;
}
