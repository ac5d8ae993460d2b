//! The properties of every root of trust, with one function for each. The tests run them on SoftHSM and on the software
//! root.
//!
//! Each function creates its own keys and destroys them again. It panics if the root lacks the property.
#![expect(clippy::expect_used, clippy::panic, reason = "a test suite, exported as code")]

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

use symbolon_crypto::secret::Secret;

use crate::{
    attributes::{KeyAttributes, Purpose, WrongAttribute},
    ecdsa,
    error::RootError,
    label::KeyLabel,
    limits::WRAPPED_BYTES,
    probe::probe,
    root::RootOfTrust,
};

/// A conformance test: the name of a property, which is a sentence, and the function that checks it.
pub type Property = (&'static str, fn(&dyn RootOfTrust));

/// All conformance tests that an implementation of [`RootOfTrust`] must pass.
pub const PROPERTIES: [Property; 16] = [
    (
        "an_identity_key_signs_and_its_public_key_verifies",
        an_identity_key_signs_and_its_public_key_verifies,
    ),
    ("every_signature_has_a_low_s", every_signature_has_a_low_s),
    (
        "a_public_key_is_91_bytes_of_spki_and_stays_the_same",
        a_public_key_is_91_bytes_of_spki_and_stays_the_same,
    ),
    ("a_wrapped_secret_comes_back", a_wrapped_secret_comes_back),
    (
        "a_wrapped_secret_changed_in_any_byte_is_refused",
        a_wrapped_secret_changed_in_any_byte_is_refused,
    ),
    (
        "a_wrapped_secret_of_another_length_is_refused",
        a_wrapped_secret_of_another_length_is_refused,
    ),
    (
        "a_secret_wrapped_by_another_key_is_refused",
        a_secret_wrapped_by_another_key_is_refused,
    ),
    ("a_label_is_given_once", a_label_is_given_once),
    ("a_missing_key_is_named", a_missing_key_is_named),
    ("a_key_serves_its_one_purpose_only", a_key_serves_its_one_purpose_only),
    ("attributes_read_back_are_right", attributes_read_back_are_right),
    ("a_destroyed_identity_key_is_gone", a_destroyed_identity_key_is_gone),
    (
        "a_destroyed_wrapping_key_takes_its_secrets_with_it",
        a_destroyed_wrapping_key_takes_its_secrets_with_it,
    ),
    (
        "a_probe_passes_with_the_right_key_only",
        a_probe_passes_with_the_right_key_only,
    ),
    ("a_root_says_what_it_is", a_root_says_what_it_is),
    (
        "eight_threads_at_once_get_right_answers",
        eight_threads_at_once_get_right_answers,
    ),
];

/// Returns a label that no other key uses.
fn fresh_label(prefix: &str) -> KeyLabel {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let label = format!(
        "{prefix}.{}.{}",
        std::process::id(),
        NEXT.fetch_add(1, Ordering::Relaxed)
    );
    KeyLabel::new(label).expect("a label within the grammar")
}

fn secret(byte: u8) -> Secret<32> {
    Secret::fill(|bytes| {
        for (position, target) in bytes.iter_mut().enumerate() {
            *target = byte.wrapping_add(u8::try_from(position).expect("32 positions"));
        }
    })
}

/// A key that a conformance test creates, and destroys if the test passes.
struct TestKey<'a> {
    root: &'a dyn RootOfTrust,
    label: KeyLabel,
}

impl<'a> TestKey<'a> {
    fn identity(root: &'a dyn RootOfTrust) -> (Self, Vec<u8>) {
        let label = fresh_label("identity");
        let public = root.generate_identity_key(&label).expect("an identity key");
        (Self { root, label }, public)
    }

    fn wrapping(root: &'a dyn RootOfTrust) -> Self {
        let label = fresh_label("wrapping");
        root.generate_wrapping_key(&label).expect("a wrapping key");
        Self { root, label }
    }

    fn destroy(self) {
        self.root.destroy(&self.label).expect("destroying a key");
    }
}

fn check_signature(public: &[u8], message: &[u8], signature: &[u8; 64]) {
    let key = ecdsa::parse_spki(public).expect("a P-256 key in SPKI form");
    assert!(
        ecdsa::is_valid_signature(&key, message, signature),
        "the signature verifies and has a low s"
    );
}

/// Checks that signatures are ECDSA over SHA-256 of the message, of any length.
pub fn an_identity_key_signs_and_its_public_key_verifies(root: &dyn RootOfTrust) {
    let (key, public) = TestKey::identity(root);
    for message in [&b""[..], b"message", &[0xa5; 10_000]] {
        let signature = root.sign(&key.label, message).expect("a signature");
        check_signature(&public, message, &signature);
    }
    key.destroy();
}

/// Checks that every ECDSA signature uses the lower of the two possible values of s. Without normalisation, half of
/// them would not.
pub fn every_signature_has_a_low_s(root: &dyn RootOfTrust) {
    let (key, public) = TestKey::identity(root);
    for count in 0..64_u8 {
        let signature = root.sign(&key.label, &[count]).expect("a signature");
        check_signature(&public, &[count], &signature);
    }
    key.destroy();
}

/// Checks that public keys have the form in which rosters store them: an uncompressed point on a named curve.
pub fn a_public_key_is_91_bytes_of_spki_and_stays_the_same(root: &dyn RootOfTrust) {
    let ((key, public), (other, other_public)) = (TestKey::identity(root), TestKey::identity(root));
    assert_eq!(public.len(), 91, "SubjectPublicKeyInfo of an uncompressed P-256 point");
    assert_eq!(root.public_key(&key.label).expect("its public key"), public);
    assert_ne!(public, other_public, "two keys are different keys");
    key.destroy();
    other.destroy();
}

/// Checks that a wrapped secret unwraps, and that the wrapped form contains no part of the secret in plaintext.
pub fn a_wrapped_secret_comes_back(root: &dyn RootOfTrust) {
    let key = TestKey::wrapping(root);
    for byte in [0, 1, 0x80, 0xff] {
        let wrapped = root.wrap(&key.label, &secret(byte)).expect("a wrapped secret");
        assert!(
            wrapped
                .windows(8)
                .all(|window| !secret(byte).expose().windows(8).any(|plain| plain == window))
        );
        let opened = root.unwrap(&key.label, &wrapped).expect("the secret");
        assert!(opened.ct_eq(&secret(byte)), "what was wrapped comes back");
    }
    key.destroy();
}

/// Checks that a wrapped secret no longer unwraps if any one of its bytes is changed. The integrity check of AES Key
/// Wrap (RFC 3394) must cover every byte.
pub fn a_wrapped_secret_changed_in_any_byte_is_refused(root: &dyn RootOfTrust) {
    let key = TestKey::wrapping(root);
    let wrapped = root.wrap(&key.label, &secret(3)).expect("a wrapped secret");
    for position in 0..WRAPPED_BYTES {
        let mut damaged = wrapped;
        if let Some(byte) = damaged.get_mut(position) {
            *byte ^= 1;
        }
        assert_refused(root, &key.label, &damaged);
    }
    key.destroy();
}

fn assert_refused(root: &dyn RootOfTrust, label: &KeyLabel, wrapped: &[u8]) {
    match root.unwrap(label, wrapped) {
        Err(RootError::WrappedRefused { label: error_label }) => assert_eq!(error_label, *label),
        Err(other) => panic!("refused as {}: {other}", other.code()),
        Ok(_) => panic!("a wrapped secret was opened that must not be"),
    }
}

/// Checks that a wrapped secret of the wrong length is rejected before the HSM token gets the bytes.
pub fn a_wrapped_secret_of_another_length_is_refused(root: &dyn RootOfTrust) {
    let key = TestKey::wrapping(root);
    let wrapped = root.wrap(&key.label, &secret(4)).expect("a wrapped secret").to_vec();
    let longer = [&wrapped[..], &[0; 8]].concat();
    for bytes in [
        wrapped.get(..32).unwrap_or_default(),
        wrapped.get(..39).unwrap_or_default(),
        &longer,
        &[],
    ] {
        match root.unwrap(&key.label, bytes) {
            Err(RootError::WrappedLength { found }) => assert_eq!(found, bytes.len()),
            other => panic!("{} bytes gave {other:?}", bytes.len()),
        }
    }
    key.destroy();
}

/// Checks that a wrapping key cannot unwrap a secret that another key in the same root of trust wrapped.
pub fn a_secret_wrapped_by_another_key_is_refused(root: &dyn RootOfTrust) {
    let key = TestKey::wrapping(root);
    let other = TestKey::wrapping(root);
    let wrapped = root.wrap(&key.label, &secret(5)).expect("a wrapped secret");
    assert_refused(root, &other.label, &wrapped);
    key.destroy();
    other.destroy();
}

/// Checks that a second key under the same label is rejected, no matter which purposes the two keys have.
pub fn a_label_is_given_once(root: &dyn RootOfTrust) {
    let (identity, public) = TestKey::identity(root);
    let wrapping = TestKey::wrapping(root);
    for key in [&identity, &wrapping] {
        let results = [
            root.generate_identity_key(&key.label).map(drop),
            root.generate_wrapping_key(&key.label),
        ];
        for result in results {
            assert!(
                matches!(&result, Err(RootError::KeyExists { label }) if *label == key.label),
                "{result:?}"
            );
        }
    }
    assert_eq!(
        root.public_key(&identity.label).expect("the first key"),
        public,
        "the first key is untouched"
    );
    identity.destroy();
    wrapping.destroy();
}

/// Checks that every method returns [`RootError::KeyMissing`] for a missing key.
pub fn a_missing_key_is_named(root: &dyn RootOfTrust) {
    assert_missing(root, &fresh_label("missing"));
}

fn assert_missing(root: &dyn RootOfTrust, missing_label: &KeyLabel) {
    let results = [
        root.public_key(missing_label).map(drop),
        root.sign(missing_label, b"message").map(drop),
        root.wrap(missing_label, &secret(6)).map(drop),
        root.unwrap(missing_label, &[0; WRAPPED_BYTES]).map(drop),
        root.attributes(missing_label).map(drop),
        root.verify_attributes(missing_label, Purpose::Identity),
        root.destroy(missing_label),
    ];
    for result in results {
        assert!(
            matches!(&result, Err(RootError::KeyMissing { label }) if label == missing_label),
            "{result:?}"
        );
    }
}

/// Checks that a wrapping key does not sign, an identity key does not wrap, and the error names the actual kind of the
/// key.
pub fn a_key_serves_its_one_purpose_only(root: &dyn RootOfTrust) {
    let (identity, _) = TestKey::identity(root);
    let wrapping = TestKey::wrapping(root);
    let wrapped = root.wrap(&wrapping.label, &secret(7)).expect("a wrapped secret");
    let misuses = [
        (
            root.sign(&wrapping.label, b"message").map(drop),
            Purpose::Identity,
            Purpose::Wrapping,
        ),
        (
            root.wrap(&identity.label, &secret(7)).map(drop),
            Purpose::Wrapping,
            Purpose::Identity,
        ),
        (
            root.unwrap(&identity.label, &wrapped).map(drop),
            Purpose::Wrapping,
            Purpose::Identity,
        ),
    ];
    for (result, used_for, created_for) in misuses {
        let expected = WrongAttribute::Class {
            expected: used_for.class(),
            found: created_for.class(),
        };
        match result {
            Err(RootError::WrongAttributes { wrong, .. }) => assert_eq!(wrong, [expected]),
            other => panic!("a key for {created_for:?} used for {used_for:?} gave {other:?}"),
        }
    }
    identity.destroy();
    wrapping.destroy();
}

/// Checks that the root of trust reports the right attributes for a new identity key and a new wrapping key. Each key
/// must pass the attribute check for its own purpose, and fail the check for the other purpose.
pub fn attributes_read_back_are_right(root: &dyn RootOfTrust) {
    let (identity, _) = TestKey::identity(root);
    let wrapping = TestKey::wrapping(root);
    for (key, purpose, other) in [
        (&identity, Purpose::Identity, Purpose::Wrapping),
        (&wrapping, Purpose::Wrapping, Purpose::Identity),
    ] {
        root.verify_attributes(&key.label, purpose).expect("right attributes");
        let reported = root.attributes(&key.label).expect("attributes");
        let required = KeyAttributes::required_for(purpose);
        assert_eq!(reported.class, required.class);
        for (flag, value) in &reported.flags {
            assert_eq!(required.flags.get(flag), Some(value), "{}", flag.name());
        }
        let result = root.verify_attributes(&key.label, other);
        assert!(matches!(result, Err(RootError::WrongAttributes { .. })), "{result:?}");
    }
    identity.destroy();
    wrapping.destroy();
}

/// Checks that a destroyed identity key is gone, including its public key.
pub fn a_destroyed_identity_key_is_gone(root: &dyn RootOfTrust) {
    let (key, public) = TestKey::identity(root);
    root.destroy(&key.label).expect("destroying a key");
    assert_missing(root, &key.label);
    let new_public = root.generate_identity_key(&key.label).expect("the label is free again");
    assert_ne!(new_public, public, "it is another key");
    key.destroy();
}

/// Checks that a new key under the same label cannot unwrap the secrets of the destroyed one.
pub fn a_destroyed_wrapping_key_takes_its_secrets_with_it(root: &dyn RootOfTrust) {
    let key = TestKey::wrapping(root);
    let wrapped = root.wrap(&key.label, &secret(8)).expect("a wrapped secret");
    root.destroy(&key.label).expect("destroying a key");
    assert_missing(root, &key.label);
    root.generate_wrapping_key(&key.label).expect("the label is free again");
    assert_refused(root, &key.label, &wrapped);
    key.destroy();
}

/// Checks that a probe (a test signature that is verified against an expected public key) passes with the correct key.
/// It must fail with another key of the same root of trust, an invalid key, or a missing key.
pub fn a_probe_passes_with_the_right_key_only(root: &dyn RootOfTrust) {
    let ((key, public), (other, other_public)) = (TestKey::identity(root), TestKey::identity(root));
    let nonce = [9; 32];
    probe(root, &key.label, &public, &nonce).expect("a probe");
    let with_other_key = probe(root, &key.label, &other_public, &nonce);
    assert!(
        matches!(with_other_key, Err(RootError::BadSignature { .. })),
        "{with_other_key:?}"
    );
    let with_invalid_key = probe(root, &key.label, b"no key", &nonce);
    assert!(
        matches!(with_invalid_key, Err(RootError::BadExpectedKey { .. })),
        "{with_invalid_key:?}"
    );
    let destroyed_label = key.label.clone();
    key.destroy();
    let with_missing_key = probe(root, &destroyed_label, &public, &nonce);
    assert!(
        matches!(with_missing_key, Err(RootError::KeyMissing { .. })),
        "{with_missing_key:?}"
    );
    other.destroy();
}

/// Checks that the root of trust describes itself completely, and that the description names the same kind of root as
/// [`RootOfTrust::kind`].
pub fn a_root_says_what_it_is(root: &dyn RootOfTrust) {
    let info = root.info().expect("a description");
    assert_eq!(info.kind, root.kind());
    for text in [&info.label, &info.serial, &info.model, &info.manufacturer] {
        assert!(!text.is_empty(), "{info:?}");
    }
}

/// Checks concurrent use. Each thread has its own wrapping key; all threads share one identity key.
pub fn eight_threads_at_once_get_right_answers(root: &dyn RootOfTrust) {
    let (identity, public) = TestKey::identity(root);
    thread::scope(|scope| {
        for number in 0..8_u8 {
            let (identity, public) = (&identity.label, &public);
            scope.spawn(move || {
                let key = TestKey::wrapping(root);
                for round in 0..16_u8 {
                    let message = [number, round];
                    check_signature(public, &message, &root.sign(identity, &message).expect("a signature"));
                    let wrapped = root.wrap(&key.label, &secret(number)).expect("a wrapped secret");
                    assert!(
                        root.unwrap(&key.label, &wrapped)
                            .expect("the secret")
                            .ct_eq(&secret(number))
                    );
                }
                key.destroy();
            });
        }
    });
    identity.destroy();
}
