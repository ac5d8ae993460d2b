//! Tests threshold RSA against signatures that OpenSSL made with the whole key.

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;
use serde::Deserialize;
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::threshold_rsa::{
    BadKey, KeyShare, PartialSignature, PublicKey, combine, deal_shares, find_wrong_parts, is_suitable_prime,
};

#[derive(Deserialize)]
struct Vectors {
    keys: Vec<KeyVector>,
}

#[derive(Deserialize)]
struct KeyVector {
    p: String,
    q: String,
    modulus: String,
    message: String,
    signature: String,
    shares: Vec<String>,
    parts: Vec<String>,
}

fn vectors() -> Vec<KeyVector> {
    let vectors: Vectors = serde_json::from_str(include_str!("vectors/threshold_rsa.json")).unwrap();
    vectors.keys
}

fn secret(text: &str) -> SecretBytes {
    SecretBytes::from_vec(hex::decode(text).unwrap())
}

impl KeyVector {
    /// Splits the key into `n` shares, and returns the public key and each share's partial signature of the message.
    fn deal_and_sign(&self, n: u16) -> (PublicKey, Vec<Vec<u8>>) {
        let mut rng = ChaCha20Rng::seed_from_u64(n.into());
        let (key, shares) = deal_shares(&mut rng, [&secret(&self.p), &secret(&self.q)], n, n / 2 + 1).unwrap();
        assert_eq!(hex::encode(key.modulus()), self.modulus);
        let parts = shares.iter().map(|share| share.sign(&key, self.message.as_bytes()));
        let parts = parts.collect();
        (key, parts)
    }

    fn combine(&self, key: &PublicKey, parts: &[PartialSignature<'_>]) -> Option<String> {
        combine(key, self.message.as_bytes(), parts).map(|signature| hex::encode(signature.expose()))
    }
}

/// Returns the parts whose bits are set in `selection`. The lowest bit stands for position 1.
fn select(parts: &[Vec<u8>], selection: u32) -> Vec<PartialSignature<'_>> {
    let parts = (1..)
        .zip(parts)
        .map(|(position, bytes)| PartialSignature { position, bytes });
    parts
        .filter(|part| selection & (1 << (part.position - 1)) != 0)
        .collect()
}

#[test]
fn every_subset_of_t_shares_gives_the_signature_of_openssl_and_fewer_never_do() {
    for vector in vectors() {
        for n in [3, 5, 7] {
            let (key, parts) = vector.deal_and_sign(n);
            let threshold = u32::from(n / 2 + 1);
            for selection in (0_u32..1 << n).filter(|selection| selection.count_ones() <= threshold) {
                let expected = (selection.count_ones() == threshold).then(|| vector.signature.clone());
                assert_eq!(
                    vector.combine(&key, &select(&parts, selection)),
                    expected,
                    "{selection:b} of {n}"
                );
            }
        }
    }
}

#[test]
fn t_minus_one_parts_do_not_sign_by_filling_in_another_position() {
    let vector = &vectors()[0];
    for n in [3, 5, 7] {
        let (key, parts) = vector.deal_and_sign(n);
        let mut known_parts = select(&parts, (1 << (n / 2)) - 1);
        for position in 1..=n {
            known_parts.push(PartialSignature {
                position,
                ..known_parts[0]
            });
        }
        assert_eq!(vector.combine(&key, &known_parts), None);
    }
}

#[test]
fn shares_give_the_parts_that_the_specification_defines() {
    for vector in vectors() {
        let key = PublicKey::new(&hex::decode(&vector.modulus).unwrap(), 3, 2).unwrap();
        for (share, part) in vector.shares.iter().zip(&vector.parts) {
            let share = KeyShare::new(&key, secret(share)).unwrap();
            assert_eq!(hex::encode(share.sign(&key, vector.message.as_bytes())), *part);
        }
    }
}

#[test]
fn wrong_parts_are_found_and_the_others_still_sign() {
    let vector = &vectors()[0];
    let spoilers: [fn(&mut Vec<u8>); 4] = [
        |part| part[100] ^= 1,
        |part| part.fill(0),
        |part| part.fill(0xff),
        |part| part.truncate(255),
    ];
    for (n, liars) in [(3, vec![1]), (3, vec![3]), (5, vec![2, 4]), (7, vec![1, 2, 7])] {
        let (key, correct_parts) = vector.deal_and_sign(n);
        for spoil in spoilers {
            let mut parts = correct_parts.clone();
            liars
                .iter()
                .for_each(|position| spoil(&mut parts[usize::from(*position) - 1]));
            let all_parts = select(&parts, u32::MAX);
            assert_eq!(vector.combine(&key, &all_parts).as_ref(), Some(&vector.signature));
            assert_eq!(find_wrong_parts(&key, vector.message.as_bytes(), &all_parts), liars);
        }
    }
}

#[test]
fn nobody_is_blamed_without_proof() {
    let vector = &vectors()[0];
    let (key, mut parts) = vector.deal_and_sign(5);
    let message = vector.message.as_bytes();
    assert!(find_wrong_parts(&key, message, &select(&parts, u32::MAX)).is_empty());
    assert!(find_wrong_parts(&key, b"another message", &select(&parts, u32::MAX)).is_empty());
    parts[0][0] ^= 1;
    assert!(
        find_wrong_parts(&key, message, &select(&parts, 0b01111)).is_empty(),
        "one part is missing"
    );
}

#[test]
fn a_prime_is_suitable_only_if_half_its_predecessor_has_no_small_factor() {
    let is_suitable = |prime: u8, n| is_suitable_prime(&SecretBytes::from_vec(vec![prime]), n);
    // Half the predecessors are 6, 9, 5, 35 and 11.
    let suitable_up_to = [(13, 0), (19, 0), (11, 3), (71, 3), (23, 7)];
    for (prime, limit) in suitable_up_to {
        for n in [3, 5, 7] {
            assert_eq!(is_suitable(prime, n), n <= limit, "{prime} for {n} shares");
        }
    }
}

#[test]
fn invalid_keys_are_rejected() {
    let vector = &vectors()[0];
    let modulus = hex::decode(&vector.modulus).unwrap();
    let changed = |index: usize, byte: u8| [&modulus[..index], &[byte], &modulus[index + 1..]].concat();
    for invalid in [changed(0, 0x7f), changed(255, 2), modulus[128..].to_vec(), Vec::new()] {
        assert_eq!(PublicKey::new(&invalid, 3, 2).unwrap_err(), BadKey::Modulus);
    }
    for (n, t) in [(3, 1), (3, 3), (4, 3), (9, 5), (0, 1)] {
        assert_eq!(PublicKey::new(&modulus, n, t).unwrap_err(), BadKey::Threshold);
    }
    let p = secret(&vector.p);
    let result = deal_shares(&mut ChaCha20Rng::seed_from_u64(1), [&p, &p], 3, 2);
    assert_eq!(result.unwrap_err(), BadKey::Primes);
}
