//! Wraps another provider and caches the P-256 signatures that it found valid.

use std::collections::{HashSet, VecDeque};
use std::sync::{Mutex, PoisonError};

use super::{Aead, Nonce, OpenError, SealError, Tag, Verify};
use crate::{
    Hash,
    enc::hash_enc,
    secret::Secret,
    sign::{BadSignature, Ed25519Signature, Ed25519VerifyingKey, P256Signature, VerifyingKey},
};

/// A wrapper around a cryptography provider that caches valid signatures, so that they are not verified twice within a
/// short time. A signed command is checked before it is logged, when it is applied, and whenever another node forwards
/// it. The cache holds hashes of key, message and signature.
#[derive(Debug)]
pub struct Remembering<P> {
    inner: P,
    capacity: usize,
    cache: Mutex<SignatureCache>,
}

#[derive(Debug, Default)]
struct SignatureCache {
    hashes: HashSet<Hash>,
    insertion_order: VecDeque<Hash>,
}

impl<P> Remembering<P> {
    /// Wraps the provider `inner` with a cache of the last `capacity` valid signatures.
    pub fn new(inner: P, capacity: usize) -> Self {
        Self {
            inner,
            capacity,
            cache: Mutex::default(),
        }
    }

    fn cache(&self) -> std::sync::MutexGuard<'_, SignatureCache> {
        // A panic cannot leave the cache half changed, so a poisoned lock is still usable.
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<P: Verify> Verify for Remembering<P> {
    fn p256(&self, key: &VerifyingKey, message: &[u8], signature: &P256Signature) -> Result<(), BadSignature> {
        let cache_key = hash_enc(&[key.spki(), message, signature]);
        if self.cache().hashes.contains(&cache_key) {
            return Ok(());
        }
        self.inner.p256(key, message, signature)?;
        let mut cache = self.cache();
        if cache.hashes.insert(cache_key) {
            cache.insertion_order.push_back(cache_key);
        }
        if cache.insertion_order.len() > self.capacity
            && let Some(oldest) = cache.insertion_order.pop_front()
        {
            cache.hashes.remove(&oldest);
        }
        Ok(())
    }

    fn ed25519(
        &self,
        key: &Ed25519VerifyingKey,
        message: &[u8],
        signature: &Ed25519Signature,
    ) -> Result<(), BadSignature> {
        self.inner.ed25519(key, message, signature)
    }
}

impl<P: Aead> Aead for Remembering<P> {
    fn seal_detached(&self, key: &Secret<32>, nonce: &Nonce, aad: &[u8], data: &mut [u8]) -> Result<Tag, SealError> {
        self.inner.seal_detached(key, nonce, aad, data)
    }

    fn open_detached(
        &self,
        key: &Secret<32>,
        nonce: &Nonce,
        aad: &[u8],
        data: &mut [u8],
        tag: &Tag,
    ) -> Result<(), OpenError> {
        self.inner.open_detached(key, nonce, aad, data, tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::provider::Portable;
    use crate::sign::SigningKey;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[derive(Default)]
    struct CountingVerifier(AtomicUsize);

    impl Verify for CountingVerifier {
        fn p256(&self, key: &VerifyingKey, message: &[u8], signature: &P256Signature) -> Result<(), BadSignature> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Portable.p256(key, message, signature)
        }

        fn ed25519(&self, _: &Ed25519VerifyingKey, _: &[u8], _: &Ed25519Signature) -> Result<(), BadSignature> {
            Err(BadSignature)
        }
    }

    fn key(seed: u8) -> SigningKey {
        use rand_core::SeedableRng;
        SigningKey::generate(&mut rand_chacha::ChaCha20Rng::from_seed([seed; 32]))
    }

    #[test]
    fn a_cached_signature_does_not_validate_others() {
        let (key, other, provider) = (key(1), key(2), Remembering::new(CountingVerifier::default(), 8));
        let signature = key.sign(b"message");
        let check = |key: &SigningKey, message: &[u8], signature: &P256Signature| {
            provider.p256(key.verifying_key(), message, signature).is_ok()
        };
        assert!(check(&key, b"message", &signature));
        assert!(check(&key, b"message", &signature));
        assert_eq!(provider.inner.0.load(Ordering::Relaxed), 1, "checked once");
        assert!(!check(&key, b"another", &signature));
        assert!(!check(&other, b"message", &signature));
        for _ in 0..2 {
            assert!(
                !check(&key, b"message", &other.sign(b"message")),
                "what is wrong is never remembered"
            );
        }
    }

    #[test]
    fn signature_cache_is_bounded() {
        let key = key(1);
        let provider = Remembering::new(Portable, 4);
        for message in 0..10_u8 {
            provider
                .p256(key.verifying_key(), &[message], &key.sign(&[message]))
                .unwrap();
        }
        let cache = provider.cache();
        assert_eq!((cache.hashes.len(), cache.insertion_order.len()), (4, 4));
    }
}
