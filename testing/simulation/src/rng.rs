//! Seeded random numbers. All randomness of a run comes from one seed. Every component draws from its own stream, so an
//! additional draw in one place changes nothing elsewhere.

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use symbolon_crypto::enc::{enc, sha256};
use symbolon_crypto::secret::Secret;

/// One deterministic stream of random numbers.
#[derive(Debug, Clone)]
pub(crate) struct SeededRng(ChaCha8Rng);

impl SeededRng {
    /// Derives the stream named `label` from `seed`.
    pub(crate) fn new(seed: u64, label: &str) -> Self {
        let key = sha256(&enc(&[b"symbolon/sim/dice", &seed.to_be_bytes(), label.as_bytes()]));
        Self(ChaCha8Rng::from_seed(key))
    }

    /// Returns the underlying generator, for functions that need one.
    pub(crate) fn inner_mut(&mut self) -> &mut ChaCha8Rng {
        &mut self.0
    }

    /// Converts the stream into its underlying generator.
    pub(crate) fn into_inner(self) -> ChaCha8Rng {
        self.0
    }

    /// Returns a random number from `from` to `to`, both included.
    pub(crate) fn between(&mut self, (from, to): (u64, u64)) -> u64 {
        let count = to.saturating_sub(from).saturating_add(1);
        // The modulo bias is far too small to matter in a simulation.
        from + self.0.next_u64() % count.max(1)
    }

    /// Returns true with probability 1/`n`.
    pub(crate) fn one_in(&mut self, n: u64) -> bool {
        self.between((1, n)) == 1
    }

    /// Returns true with a probability of `percent` %.
    pub(crate) fn percent(&mut self, percent: u64) -> bool {
        self.between((1, 100)) <= percent
    }

    /// Picks a random element of `choices`. Returns `None` if there is none.
    pub(crate) fn pick<'a, T>(&mut self, choices: &'a [T]) -> Option<&'a T> {
        let last = choices.len().checked_sub(1)?;
        let index = self.between((0, u64::try_from(last).unwrap_or(0)));
        choices.get(usize::try_from(index).unwrap_or(0))
    }

    /// Returns `N` random bytes.
    pub(crate) fn bytes<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.0.fill_bytes(&mut bytes);
        bytes
    }

    /// Fills `bytes` at random.
    pub(crate) fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill_bytes(bytes);
    }

    /// Returns a random 32-byte key.
    pub(crate) fn secret(&mut self) -> Secret<32> {
        Secret::random(&mut self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_of_one_seed_differ_and_repeat() {
        let draw = |seed, user| SeededRng::new(seed, user).bytes::<16>();
        assert_eq!(draw(1, "a"), draw(1, "a"));
        assert_ne!(draw(1, "a"), draw(1, "b"));
        assert_ne!(draw(1, "a"), draw(2, "a"));
    }

    #[test]
    fn a_draw_stays_within_its_bounds_and_reaches_them() {
        let mut rng = SeededRng::new(3, "bounds");
        let drawn: Vec<u64> = (0..1000).map(|_| rng.between((4, 6))).collect();
        assert!(drawn.iter().all(|n| (4..=6).contains(n)));
        assert!([4, 5, 6].iter().all(|n| drawn.contains(n)));
    }
}
