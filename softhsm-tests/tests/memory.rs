//! Checks that unwrapping a secret and opening a token leave no copy of the secret or the PIN in this process's memory.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "helpers of tests fail as tests do"
)]

use std::{
    fs::{self, File},
    hint::black_box,
    os::unix::fs::FileExt,
};

use cryptoki::{
    context::Pkcs11,
    mechanism::Mechanism,
    object::{Attribute, AttributeType, KeyType, ObjectClass},
};
use symbolon_crypto::secret::Secret;
use symbolon_hsm::{KeyLabel, Pin, Pkcs11Root, RootOfTrust, TokenSelector, init_token};
use symbolon_softhsm_tests::{SoftHsm, in_own_process};

/// The XOR mask for the secret. The test stores the secret only in masked form, so that the test itself has no copy of
/// it.
const MASK: u8 = 0x5c;

/// Counts the copies of the second half of the secret in the writable memory of this process. It does not search for
/// the first half, because the allocator overwrites the first bytes of freed memory.
fn count_copies(masked: &[u8; 32]) -> usize {
    let needle = &masked[16..];
    let memory = File::open("/proc/self/mem").unwrap();
    let mut count = 0;
    for line in fs::read_to_string("/proc/self/maps").unwrap().lines() {
        let mut words = line.split_whitespace();
        let range = words.next().unwrap();
        let permissions = words.next().unwrap();
        if !permissions.starts_with("rw") {
            continue;
        }
        let (from, to) = range.split_once('-').unwrap();
        let [from, to] = [from, to].map(|address| u64::from_str_radix(address, 16).unwrap());
        let mut bytes = vec![0; usize::try_from(to - from).unwrap()];
        if memory.read_exact_at(&mut bytes, from).is_ok() {
            bytes.iter_mut().for_each(|byte| *byte ^= MASK);
            count += bytes.windows(needle.len()).filter(|window| *window == needle).count();
        }
        // Wipe this buffer: otherwise the search of a later region could find the copy in it.
        black_box(&mut bytes).fill(0);
    }
    count
}

#[test]
fn an_unwrapped_secret_is_wiped_wherever_it_was() {
    in_own_process("an_unwrapped_secret_is_wiped_wherever_it_was", |softhsm| {
        let root = softhsm.create_and_open("node");
        let label = KeyLabel::new("wrapping").unwrap();
        root.generate_wrapping_key(&label).unwrap();
        let mut masked = [0; 32];
        File::open("/dev/urandom")
            .unwrap()
            .read_exact_at(&mut masked, 0)
            .unwrap();
        let secret = Secret::fill(|bytes| bytes.iter_mut().zip(masked).for_each(|(to, byte)| *to = byte ^ MASK));
        assert!(count_copies(&masked) >= 1, "a secret that is held is found");
        let wrapped = root.wrap(&label, &secret).unwrap();
        drop(secret);
        assert_eq!(count_copies(&masked), 0, "wrapping left copies");

        let secret = root.unwrap(&label, &wrapped).unwrap();
        assert!(count_copies(&masked) >= 1, "a secret that is held is found");
        drop(secret);
        assert_eq!(count_copies(&masked), 0, "unwrapping left copies");

        // Reading CKA_VALUE would be shorter, but leaves a copy. This is why the root does not do so.
        read_in_the_clear(softhsm, &wrapped);
        assert!(
            count_copies(&masked) >= 1,
            "reading CKA_VALUE now leaves no copy: unwrapping could be simpler"
        );
    });
}

#[test]
fn a_pin_is_wiped_when_the_token_is_open() {
    in_own_process("a_pin_is_wiped_when_the_token_is_open", |softhsm| {
        let masked = random_bytes(|byte| (b'a' + byte % 26) ^ MASK);
        let pin = || Pin::new(masked.iter().map(|byte| char::from(byte ^ MASK)).collect());
        let live_pin = pin();
        assert!(count_copies(&masked) >= 1, "a PIN that is held is found");
        drop(live_pin);
        init_token(softhsm.module(), "node", &pin(), &pin()).unwrap();
        assert_eq!(count_copies(&masked), 0, "initialising left copies");
        let root = Pkcs11Root::open(softhsm.module(), &TokenSelector::Label("node".to_owned()), pin()).unwrap();
        assert_eq!(count_copies(&masked), 0, "opening left copies");
        drop(root);
    });
}

fn random_bytes(transform: impl Fn(u8) -> u8) -> [u8; 32] {
    let mut bytes = [0; 32];
    File::open("/dev/urandom")
        .unwrap()
        .read_exact_at(&mut bytes, 0)
        .unwrap();
    bytes.map(transform)
}

/// Unwraps into an object that is not sensitive, reads its value, wipes the result and destroys the object.
fn read_in_the_clear(softhsm: &SoftHsm, wrapped: &[u8]) {
    let raw = Pkcs11::new(softhsm.module()).unwrap();
    let session = raw.open_rw_session(raw.get_slots_with_token().unwrap()[0]).unwrap();
    let key = session
        .find_objects(&[Attribute::Class(ObjectClass::SECRET_KEY)])
        .unwrap()[0];
    let template = [
        Attribute::Class(ObjectClass::SECRET_KEY),
        Attribute::KeyType(KeyType::GENERIC_SECRET),
        Attribute::Token(false),
        Attribute::Sensitive(false),
        Attribute::Extractable(true),
    ];
    let object = session
        .unwrap_key(&Mechanism::AesKeyWrap, key, wrapped, &template)
        .unwrap();
    for mut attribute in session.get_attributes(object, &[AttributeType::Value]).unwrap() {
        let Attribute::Value(value) = &mut attribute else {
            continue;
        };
        black_box(value).fill(0);
    }
    session.destroy_object(object).unwrap();
}
