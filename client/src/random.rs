//! The client's source of randomness: the operating system, or the seed of a simulation.
//!
//! There is no generator in this process. A fork or a restored snapshot would duplicate it, and two programs could then
//! make the same data key.

use rand::{CryptoRng, Rng};

/// Returns the source of random bytes.
pub(crate) fn rng() -> impl CryptoRng {
    #[cfg(feature = "simulation")]
    return crate::simulation::ThreadRandom;
    #[cfg(not(feature = "simulation"))]
    rand::rand_core::UnwrapErr(rand::rngs::SysRng)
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
