//! The machine under a member: its clocks and its randomness.

/// See the module.
pub trait Host: Send + Sync + 'static {
    /// The wall clock, ms since 1970. It may be wrong, and jump.
    fn wall_ms(&self) -> u64;

    /// Milliseconds since the machine booted, suspend included. Never goes back.
    fn boot_ms(&self) -> u64;

    /// Fills `bytes` at random.
    ///
    /// # Errors
    /// Why the machine gives no randomness.
    fn random(&self, bytes: &mut [u8]) -> Result<(), String>;
}
