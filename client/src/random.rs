//! The client's source of randomness: the operating system, or the seed of a simulation.

use rand::{CryptoRng, Rng};

/// Returns the calling thread's generator.
pub(crate) fn rng() -> impl CryptoRng {
    #[cfg(feature = "simulation")]
    return crate::simulation::ThreadRandom;
    #[cfg(not(feature = "simulation"))]
    rand::rng()
}

/// Returns `N` random bytes.
pub(crate) fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rng().fill_bytes(&mut bytes);
    bytes
}

/// Returns a random number from 1 to `max`.
pub(crate) fn up_to(max: u64) -> u64 {
    // The modulo bias does not matter for a pause.
    1 + rng().next_u64() % max.max(1)
}
