//! Hedged randomness (docs/specs/sealing.md): a dealer's random values depend on the random number generator, on a
//! secret of the dealer, on the data that it writes and on a counter. A broken generator alone therefore causes no
//! repetition, and a cloned machine repeats random values only for an identical write.
//!
//! ```text
//! seed = HKDF-Extract("symbolon/v1/hedge/write", enc(32 RNG bytes, client secret, SHA-256(value), tenant, secret, version, counter))
//! seed = HKDF-Extract("symbolon/v1/hedge", enc(32 RNG bytes, client secret, cluster, dealer, epoch, roster hash, counter))
//! ```
//!
//! The salt of a write changes whenever commitments are derived in another way. Otherwise two clones of a machine, with an
//! old and a new build, would mask the same f with the same b under two challenges.
//!
//! Each use expands the seed under its own label. All uses except the write nonce also include their context. Otherwise
//! a cloned machine that writes the same value under another epoch, roster or content type would mask the *same*
//! polynomial f with the *same* b under another challenge d, and z − z′ = (d − d′)·f reveals f; or it would encrypt
//! twice under one data key with different associated data.

use std::sync::atomic::{AtomicU64, Ordering};

use p256::Scalar;
use rand_core::CryptoRng;
use zeroize::Zeroizing;

use crate::{Hash, Id, dealing::scalar, enc::sha256, kdf::Prk, sealing::SessionScope, secret::Secret};

const WRITE_LABEL: &[u8] = b"symbolon/v1/hedge/write";
const SESSION_LABEL: &[u8] = b"symbolon/v1/hedge";
const WRITE_NONCE_LABEL: &[u8] = b"symbolon/v1/hedge/write-nonce";
const SECRET_LABEL: &[u8] = b"symbolon/v1/hedge/secret";
const COEFFICIENT_LABEL: &[u8] = b"symbolon/v1/hedge/coefficient";
const MASK_LABEL: &[u8] = b"symbolon/v1/hedge/mask";
const BLINDING_LABEL: &[u8] = b"symbolon/v1/hedge/blinding";
const ENCAPSULATION_LABEL: &[u8] = b"symbolon/v1/hedge/encapsulation";

/// The extra inputs that a writer mixes into its random values, so that a broken random number generator alone causes
/// no repetition. They are a secret that is created and stored with the client's identity, and the number of seeds
/// drawn in this process.
#[derive(Debug)]
pub struct Hedge {
    client_secret: Secret<32>,
    counter: AtomicU64,
}

impl Hedge {
    /// Creates the extra inputs that a writer mixes into its random values, in case its random number generator is
    /// broken. They are `client_secret` and a counter that starts at zero. Each process must create only one `Hedge`
    /// per identity.
    #[must_use]
    pub fn new(client_secret: Secret<32>) -> Self {
        Self {
            client_secret,
            counter: AtomicU64::new(0),
        }
    }

    fn next_counter(&self) -> [u8; 8] {
        self.counter.fetch_add(1, Ordering::Relaxed).to_be_bytes()
    }

    /// Derives the seed for all random values of one write of a secret.
    pub(crate) fn value_seed(
        &self,
        rng: &mut (impl CryptoRng + ?Sized),
        value: &[u8],
        tenant: &Id,
        secret: &Id,
        version: u64,
    ) -> Seed {
        let random = Secret::<32>::random(rng);
        let counter = self.next_counter();
        let value_hash = Zeroizing::new(sha256(value));
        Seed(Prk::extract_enc(
            WRITE_LABEL,
            &[
                random.expose(),
                self.client_secret.expose(),
                value_hash.as_slice(),
                tenant,
                secret,
                &version.to_be_bytes(),
                &counter,
            ],
        ))
    }

    /// Derives the seed for all random values of one sealing session, in which a writer establishes a shared secret
    /// with each node.
    pub(crate) fn session_seed(&self, rng: &mut (impl CryptoRng + ?Sized), scope: &SessionScope) -> Seed {
        let random = Secret::<32>::random(rng);
        let counter = self.next_counter();
        Seed(Prk::extract_enc(
            SESSION_LABEL,
            &[
                random.expose(),
                self.client_secret.expose(),
                &scope.cluster,
                &scope.dealer,
                &scope.epoch.to_be_bytes(),
                &scope.roster_hash,
                &counter,
            ],
        ))
    }
}

/// The seed from which all random values of one write, or of one key exchange with the nodes, are derived. It stays
/// unique even if the random number generator is broken.
pub(crate) struct Seed(Prk);

impl Seed {
    pub(crate) fn write_nonce(&self) -> [u8; 32] {
        *self.0.expand::<32>(&[WRITE_NONCE_LABEL]).expose()
    }

    /// Derives the secret scalar that is split into fragments, and from which the data key is derived. The scalar is
    /// f(0) of the Shamir polynomial f. It depends on the hashes of the value's context (`vctx`) and header, but not on
    /// how the value is shared among nodes.
    pub(crate) fn secret(&self, vctx: &Hash, header_hash: &Hash) -> Zeroizing<Scalar> {
        self.scalar(&[SECRET_LABEL, vctx, header_hash])
    }

    /// Derives the k-th coefficient, for k ≥ 1, of the Shamir polynomial f that splits a data key. It is bound to
    /// `sctx`, the hash of the sharing's parameters, and to the hash of the value's header.
    pub(crate) fn coefficient(&self, sctx: &Hash, header_hash: &Hash, k: u16) -> Zeroizing<Scalar> {
        self.scalar(&[COEFFICIENT_LABEL, sctx, header_hash, &k.to_be_bytes()])
    }

    /// Derives the k-th coefficient, for k ≥ 0, of the random polynomial b that hides the shares in a dealing's public
    /// proof.
    pub(crate) fn mask(&self, sctx: &Hash, header_hash: &Hash, k: u16) -> Zeroizing<Scalar> {
        self.scalar(&[MASK_LABEL, sctx, header_hash, &k.to_be_bytes()])
    }

    /// Derives the k-th coefficient, for k ≥ 0, of the polynomial g whose values are the fragments' blinding values. A
    /// blinding value hides the share in hashes of its fragment.
    pub(crate) fn blinding(&self, sctx: &Hash, header_hash: &Hash, k: u16) -> Zeroizing<Scalar> {
        self.scalar(&[BLINDING_LABEL, sctx, header_hash, &k.to_be_bytes()])
    }

    /// Returns the randomness of one X-Wing encapsulation: 32 bytes for ML-KEM, 32 for X25519.
    pub(crate) fn encapsulation(&self, index: u16, public_key: &[u8]) -> Secret<64> {
        self.0
            .expand_enc(&[ENCAPSULATION_LABEL, &index.to_be_bytes(), &sha256(public_key)])
    }

    /// Derives a scalar by expanding the seed to 48 bytes and reducing them modulo q. Its distribution is within 2^-128
    /// of uniform, and includes zero.
    fn scalar(&self, info: &[&[u8]]) -> Zeroizing<Scalar> {
        scalar::reduce_wide(&self.0.expand_enc(info))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use rand_chacha::{ChaCha20Rng, rand_core::SeedableRng};

    use super::*;

    fn hedge() -> Hedge {
        Hedge::new(Secret::fill(|b| b.fill(1)))
    }

    fn rng() -> ChaCha20Rng {
        ChaCha20Rng::seed_from_u64(1)
    }

    #[test]
    fn a_clone_of_the_whole_machine_repeats_the_same_bytes_for_the_same_write() {
        let nonce = || {
            hedge()
                .value_seed(&mut rng(), b"value", &[1; 16], &[2; 16], 3)
                .write_nonce()
        };
        assert_eq!(nonce(), nonce());
    }

    #[test]
    fn every_input_of_the_seed_changes_it_though_the_generator_repeats() {
        let other_secret = Hedge::new(Secret::fill(|b| b.fill(2)));
        let advanced_hedge = hedge();
        advanced_hedge.next_counter();
        let seeds = [
            hedge().value_seed(&mut rng(), b"value", &[1; 16], &[2; 16], 3),
            other_secret.value_seed(&mut rng(), b"value", &[1; 16], &[2; 16], 3),
            advanced_hedge.value_seed(&mut rng(), b"value", &[1; 16], &[2; 16], 3),
            hedge().value_seed(&mut rng(), b"other", &[1; 16], &[2; 16], 3),
            hedge().value_seed(&mut rng(), b"value", &[9; 16], &[2; 16], 3),
            hedge().value_seed(&mut rng(), b"value", &[1; 16], &[9; 16], 3),
            hedge().value_seed(&mut rng(), b"value", &[1; 16], &[2; 16], 4),
            hedge().value_seed(&mut ChaCha20Rng::seed_from_u64(2), b"value", &[1; 16], &[2; 16], 3),
        ];
        let nonces: HashSet<_> = seeds.iter().map(Seed::write_nonce).collect();
        assert_eq!(nonces.len(), seeds.len());
    }

    #[test]
    fn every_use_place_and_context_gives_other_coefficients() {
        let seed = hedge().value_seed(&mut rng(), b"value", &[1; 16], &[2; 16], 3);
        let (a, b) = ([1; 32], [2; 32]);
        let scalars = [
            seed.secret(&a, &a),
            seed.secret(&b, &a),
            seed.secret(&a, &b),
            seed.coefficient(&a, &a, 1),
            seed.coefficient(&a, &a, 2),
            seed.coefficient(&b, &a, 1),
            seed.coefficient(&a, &b, 1),
            seed.mask(&a, &a, 1),
            seed.mask(&a, &a, 2),
            seed.mask(&b, &a, 1),
            seed.mask(&a, &b, 1),
            seed.blinding(&a, &a, 1),
            seed.blinding(&a, &a, 2),
            seed.blinding(&b, &a, 1),
            seed.blinding(&a, &b, 1),
        ];
        let distinct: HashSet<_> = scalars.iter().map(|s| s.to_bytes().to_vec()).collect();
        assert_eq!(distinct.len(), scalars.len());
    }

    #[test]
    fn a_session_never_shares_its_seed_with_a_value_or_with_another_session() {
        let scope = SessionScope {
            cluster: [1; 16],
            dealer: [2; 16],
            epoch: 0,
            roster_hash: [3; 32],
        };
        let seeds = [
            hedge().session_seed(&mut rng(), &scope),
            hedge().session_seed(
                &mut rng(),
                &SessionScope {
                    cluster: [9; 16],
                    ..scope
                },
            ),
            hedge().session_seed(
                &mut rng(),
                &SessionScope {
                    dealer: [9; 16],
                    ..scope
                },
            ),
            hedge().session_seed(&mut rng(), &SessionScope { epoch: 1, ..scope }),
            hedge().session_seed(
                &mut rng(),
                &SessionScope {
                    roster_hash: [9; 32],
                    ..scope
                },
            ),
            hedge().value_seed(&mut rng(), b"value", &[1; 16], &[2; 16], 0),
        ];
        let mut distinct: HashSet<_> = seeds.iter().map(|s| *s.encapsulation(1, b"key").expose()).collect();
        assert_eq!(distinct.len(), seeds.len());
        distinct.insert(*seeds[0].encapsulation(2, b"key").expose());
        distinct.insert(*seeds[0].encapsulation(1, b"other key").expose());
        assert_eq!(distinct.len(), seeds.len() + 2);
    }
}
