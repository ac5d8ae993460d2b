//! The encryption barrier: everything that reaches the disk goes through it (docs/contributing/architecture.md).
//!
//! ```text
//! PRK          = HKDF-Extract(salt "symbolon/v1/barrier", ikm state key)
//! segment key  = HKDF-Expand(PRK, enc("segment", segment u32), 32)
//! header key   = HKDF-Expand(PRK, "header", 32)           K_name = HKDF-Expand(PRK, "names", 32)
//! sealed value = segment u32 ‖ nonce[12] ‖ AES-256-GCM(segment key, nonce, AAD = space u8 ‖ database key ‖ segment, value)
//! parent       = HMAC-SHA-256(K_name, enc("parent", kind u8, parent))
//! name         = HMAC-SHA-256(K_name, enc("name", kind u8, parent, name))
//! ```
//!
//! To seal a value means to encrypt and authenticate it. A segment is a number from which one encryption key is
//! derived. Nonces are random, so each segment's key seals fewer than 2^32 values. Each time the store is opened, it
//! durably reserves fresh segments before it seals anything, so it need not know how many values were sealed before. A
//! name is hashed together with its parent, so that equal names under two parents have different hashes.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use parking_lot::{Mutex, RwLock};
use rand_core::CryptoRng;
use sha2::Sha256;
use symbolon_consensus::StoreFault;
use symbolon_crypto::enc::enc;
use symbolon_crypto::provider::{Aead, Nonce};
use symbolon_crypto::secret::Secret;
use zeroize::Zeroize;

use crate::engine::Space;
use crate::limits::{CACHED_SEGMENT_KEYS_MAX, SEALS_PER_SEGMENT, SEGMENTS_PER_OPENING};
use crate::options::Options;

/// The HKDF-Extract salt with which the store's encryption keys are derived from the node's master storage key (the
/// state key).
const SALT: &[u8] = b"symbolon/v1/barrier";
const INFO_SEGMENT: &[u8] = b"segment";
const INFO_HEADER: &[u8] = b"header";
const INFO_NAMES: &[u8] = b"names";

/// The format version of the store's header. The store's encryption keys are numbered, and the header records the first
/// number (segment) that has not been reserved for use yet.
const HEADER_VERSION: u8 = 1;

/// The number of bytes that encryption adds to a stored value: the segment number, which identifies the encryption key,
/// the nonce and the authentication tag.
pub const OVERHEAD_BYTES: usize = SEGMENT_BYTES + NONCE_BYTES + 16;

const SEGMENT_BYTES: usize = 4;
const NONCE_BYTES: usize = 12;

/// The store's encryption layer. It encrypts values and hashes names before they reach the disk. Its keys are derived
/// from the node's master storage key (the state key).
pub struct Barrier {
    prk: Hkdf<Sha256>,
    /// The HMAC key that hashes names, so that records can be looked up by name although no name appears on disk.
    name_hmac_key: Secret<32>,
    aead: Arc<dyn Aead + Send + Sync>,
    rng: Mutex<Box<dyn CryptoRng + Send>>,
    /// The cache of the keys that encrypt stored values, by segment. A segment is the number from which one such key is
    /// derived.
    segment_keys: RwLock<HashMap<u32, Arc<Secret<32>>>>,
    /// The first segment number in the range that was reserved when the store was opened. Each segment number selects
    /// one derived key for encrypting data on disk.
    first_segment: u32,
    /// The number of values encrypted since the store was opened.
    seal_count: AtomicU64,
}

impl fmt::Debug for Barrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Barrier")
            .field("first_segment", &self.first_segment)
            .finish_non_exhaustive()
    }
}

impl Barrier {
    /// Creates the store's encryption layer from the stored `header`, which records the encryption keys that are
    /// already reserved (`None` for an empty store). Also returns a new header that reserves fresh keys. Write it
    /// durably before any value is encrypted.
    ///
    /// # Errors
    /// [`StoreFault::WrongStateKey`] if the header cannot be decrypted, or [`StoreFault::Corrupt`] if it has a later
    /// version.
    pub(crate) fn from_header(options: Options, header: Option<&[u8]>) -> Result<(Self, Vec<u8>), StoreFault> {
        let Options {
            state_key, aead, rng, ..
        } = options;
        let (mut prk_bytes, prk) = Hkdf::<Sha256>::extract(Some(SALT), state_key.expose());
        prk_bytes.as_mut_slice().zeroize();
        let name_hmac_key = expand(&prk, INFO_NAMES)?;
        let header_key = expand(&prk, INFO_HEADER)?;
        let mut barrier = Self {
            prk,
            name_hmac_key,
            aead,
            rng: Mutex::new(rng),
            segment_keys: RwLock::new(HashMap::new()),
            first_segment: 0,
            seal_count: AtomicU64::new(0),
        };
        if let Some(header) = header {
            barrier.first_segment = barrier.open_header(&header_key, header)?;
        }
        let next_free_segment = barrier
            .first_segment
            .checked_add(SEGMENTS_PER_OPENING)
            .ok_or(StoreFault::Corrupt {
                what: "header",
                kind: 0,
            })?;
        let header = barrier.seal_header(&header_key, next_free_segment)?;
        Ok((barrier, header))
    }

    fn open_header(&self, key: &Secret<32>, header: &[u8]) -> Result<u32, StoreFault> {
        let corrupt = StoreFault::Corrupt {
            what: "header",
            kind: 0,
        };
        let (version, rest) = header.split_first().ok_or(corrupt.clone())?;
        if *version != HEADER_VERSION {
            return Err(corrupt);
        }
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(corrupt.clone())?;
        let mut buffer = sealed.to_vec();
        let result = self.aead.open_in_place(key, nonce, &[HEADER_VERSION], &mut buffer);
        result.map_err(|_| StoreFault::WrongStateKey)?;
        let segment = buffer.as_array::<SEGMENT_BYTES>().ok_or(corrupt)?;
        Ok(u32::from_be_bytes(*segment))
    }

    fn seal_header(&self, key: &Secret<32>, next_free_segment: u32) -> Result<Vec<u8>, StoreFault> {
        let nonce = self.nonce();
        let mut buffer = next_free_segment.to_be_bytes().to_vec();
        self.aead
            .seal_in_place(key, &nonce, &[HEADER_VERSION], &mut buffer)
            .map_err(|_| crypto_error())?;
        let mut header = vec![HEADER_VERSION];
        header.extend_from_slice(&nonce);
        header.extend_from_slice(&buffer);
        Ok(header)
    }

    fn nonce(&self) -> Nonce {
        let mut nonce = [0; NONCE_BYTES];
        self.rng.lock().fill_bytes(&mut nonce);
        nonce
    }

    fn segment_key(&self, segment: u32) -> Result<Arc<Secret<32>>, StoreFault> {
        if let Some(key) = self.segment_keys.read().get(&segment) {
            return Ok(Arc::clone(key));
        }
        let key = Arc::new(expand(&self.prk, &enc(&[INFO_SEGMENT, &segment.to_be_bytes()]))?);
        let mut keys = self.segment_keys.write();
        if keys.len() >= CACHED_SEGMENT_KEYS_MAX {
            keys.clear();
        }
        keys.insert(segment, Arc::clone(&key));
        Ok(key)
    }

    /// Counts one more encryption, and returns its segment: the number from which its encryption key is derived. The
    /// segment advances so that no key encrypts too many values.
    fn next_segment(&self) -> Result<u32, StoreFault> {
        let seal_count = self.seal_count.fetch_add(1, Ordering::Relaxed);
        let offset = u32::try_from(seal_count / SEALS_PER_SEGMENT)
            .ok()
            .filter(|offset| *offset < SEGMENTS_PER_OPENING);
        offset
            .and_then(|offset| self.first_segment.checked_add(offset))
            .ok_or(StoreFault::Io {
                operation: "sealing",
                detail: "all segments of this opening are used up".into(),
            })
    }

    /// Encrypts `plaintext`, and binds it to the key space and database key under which it is stored.
    pub(crate) fn seal(&self, space: Space, key: &[u8], plaintext: &[u8]) -> Result<Vec<u8>, StoreFault> {
        let segment = self.next_segment()?;
        let nonce = self.nonce();
        let mut out = Vec::with_capacity(plaintext.len().saturating_add(OVERHEAD_BYTES));
        out.extend_from_slice(&segment.to_be_bytes());
        out.extend_from_slice(&nonce);
        out.extend_from_slice(plaintext);
        let (_, data) = out.split_at_mut(SEGMENT_BYTES + NONCE_BYTES);
        let segment_key = self.segment_key(segment)?;
        let tag = self
            .aead
            .seal_detached(&segment_key, &nonce, &aad(space, key, segment), data);
        out.extend_from_slice(&tag.map_err(|_| crypto_error())?);
        Ok(out)
    }

    /// Decrypts a value that [`Barrier::seal`] encrypted for the same key space and database key.
    pub(crate) fn open(&self, space: Space, key: &[u8], sealed: &[u8]) -> Result<Vec<u8>, StoreFault> {
        let corrupt = || StoreFault::Corrupt {
            what: space.name(),
            kind: key.first().copied().unwrap_or(0),
        };
        let (segment, rest) = sealed.split_first_chunk::<SEGMENT_BYTES>().ok_or_else(corrupt)?;
        let (nonce, rest) = rest.split_first_chunk::<NONCE_BYTES>().ok_or_else(corrupt)?;
        let segment = u32::from_be_bytes(*segment);
        let mut buffer = rest.to_vec();
        let segment_key = self.segment_key(segment)?;
        let result = self
            .aead
            .open_in_place(&segment_key, nonce, &aad(space, key, segment), &mut buffer);
        result.map_err(|_| corrupt())?;
        Ok(buffer)
    }

    /// Returns the keyed hash that stands for `parent` in database keys, so that names do not appear on disk. These
    /// keys form the name indexes, which list the names under a parent such as a folder. `kind` selects one of the
    /// indexes.
    pub(crate) fn parent(&self, kind: u8, parent: &[u8]) -> Result<[u8; 32], StoreFault> {
        self.mac(&[b"parent", &[kind], parent])
    }

    /// Returns the keyed hash that replaces `name` in the database keys of the name index, so that names do not appear
    /// on disk. The hash includes `parent`, so equal names under two parents have different hashes.
    pub(crate) fn name(&self, kind: u8, parent: &[u8], name: &[u8]) -> Result<[u8; 32], StoreFault> {
        self.mac(&[b"name", &[kind], parent, name])
    }

    fn mac(&self, fields: &[&[u8]]) -> Result<[u8; 32], StoreFault> {
        let mut mac = Hmac::<Sha256>::new_from_slice(self.name_hmac_key.expose()).map_err(|_| crypto_error())?;
        mac.update(&enc(fields));
        Ok(mac.finalize().into_bytes().into())
    }
}

fn expand(prk: &Hkdf<Sha256>, info: &[u8]) -> Result<Secret<32>, StoreFault> {
    Secret::try_fill(|out| prk.expand(info, out).map_err(|_| crypto_error()))
}

fn aad(space: Space, key: &[u8], segment: u32) -> Vec<u8> {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::SealedForAnyPlace.on() {
        return Vec::new();
    }
    let mut aad = Vec::with_capacity(key.len().saturating_add(1 + SEGMENT_BYTES));
    aad.push(space as u8);
    aad.extend_from_slice(key);
    aad.extend_from_slice(&segment.to_be_bytes());
    aad
}

/// Returns the error for a failure of the cryptographic library. Its operations cannot fail for the sizes used here, so
/// if it reports a failure, nothing may be written.
fn crypto_error() -> StoreFault {
    StoreFault::Io {
        operation: "sealing",
        detail: "the cryptographic library returned an error".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_chacha::rand_core::SeedableRng;
    use symbolon_crypto::provider::Portable;

    fn options(key: u8) -> Options {
        let rng = rand_chacha::ChaCha20Rng::seed_from_u64(u64::from(key));
        Options::new(Secret::fill(|bytes| bytes.fill(key)), Arc::new(Portable), Box::new(rng))
    }

    #[test]
    fn a_sealed_value_opens_only_at_its_key() {
        let (barrier, _) = Barrier::from_header(options(1), None).unwrap();
        let sealed = barrier.seal(Space::State, b"key", b"value").unwrap();
        assert_eq!(sealed.len(), 5 + OVERHEAD_BYTES);
        assert_eq!(barrier.open(Space::State, b"key", &sealed).unwrap(), b"value");
        let corrupt = StoreFault::Corrupt {
            what: "state",
            kind: b'k',
        };
        assert_eq!(barrier.open(Space::State, b"kez", &sealed), Err(corrupt));
        assert!(barrier.open(Space::Local, b"key", &sealed).is_err());
    }

    #[test]
    fn every_changed_byte_is_noticed() {
        let (barrier, _) = Barrier::from_header(options(1), None).unwrap();
        let sealed = barrier.seal(Space::Log, b"k", b"v").unwrap();
        for offset in 0..sealed.len() {
            let mut corrupted = sealed.clone();
            corrupted[offset] ^= 1;
            assert!(barrier.open(Space::Log, b"k", &corrupted).is_err(), "byte {offset}");
            assert!(
                barrier.open(Space::Log, b"k", &sealed[..offset]).is_err(),
                "cut at {offset}"
            );
        }
    }

    #[test]
    fn another_state_key_is_refused_by_name() {
        let (_, header) = Barrier::from_header(options(1), None).unwrap();
        assert_eq!(
            Barrier::from_header(options(2), Some(&header)).unwrap_err(),
            StoreFault::WrongStateKey
        );
    }

    #[test]
    fn every_opening_seals_under_segments_of_its_own() {
        let (first, header) = Barrier::from_header(options(1), None).unwrap();
        let sealed = first.seal(Space::Log, b"k", b"v").unwrap();
        let (second, header_2) = Barrier::from_header(options(1), Some(&header)).unwrap();
        assert_eq!(second.first_segment, first.first_segment + SEGMENTS_PER_OPENING);
        assert_eq!(
            second.open(Space::Log, b"k", &sealed).unwrap(),
            b"v",
            "old values still open"
        );
        assert_ne!(header, header_2);
    }

    #[test]
    fn seals_move_to_the_next_segment_and_fail_after_the_last() {
        let (barrier, _) = Barrier::from_header(options(1), None).unwrap();
        barrier.seal_count.store(SEALS_PER_SEGMENT - 1, Ordering::Relaxed);
        assert_eq!(barrier.next_segment().unwrap(), 0);
        assert_eq!(barrier.next_segment().unwrap(), 1);
        barrier
            .seal_count
            .store(SEALS_PER_SEGMENT * u64::from(SEGMENTS_PER_OPENING), Ordering::Relaxed);
        assert!(barrier.next_segment().is_err());
    }

    #[test]
    fn equal_names_under_two_parents_hash_apart() {
        let (barrier, _) = Barrier::from_header(options(1), None).unwrap();
        assert_ne!(
            barrier.name(1, b"p", b"n").unwrap(),
            barrier.name(1, b"q", b"n").unwrap()
        );
        assert_ne!(
            barrier.name(1, b"pn", b"").unwrap(),
            barrier.name(1, b"p", b"n").unwrap()
        );
    }

    #[test]
    fn each_seeded_bug_is_found_by_its_test_here() {
        symbolon_sabotage::caught_in(file!());
    }
}
