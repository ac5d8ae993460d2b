//! Fuzz targets for dealings, sealed fragments and sealing sessions.

use arbitrary::{Arbitrary, Unstructured};
use symbolon_crypto::context::ValueContext;
use symbolon_crypto::dealing::{
    Dealing, Fragment, SealedFragment, Unchecked, check_fragment, judge_complaint, open_fragment, parse_sealed,
};
use symbolon_crypto::own::open_own_fragment;
use symbolon_crypto::provider::Portable;
use symbolon_crypto::sealing::{
    SEALING_CIPHERTEXT_BYTES, SealingKeyPair, SealingPublicKey, SessionScope, fragment_key, session_id,
};
use symbolon_crypto::secret::Secret;
use symbolon_wire::{Message, v1};

use crate::fixture::base;

/// Fuzzes the parsing and checking of the public part of a dealing, as a put carries it.
pub(crate) fn dealing(data: &[u8]) {
    let Ok(put) = v1::PutSecret::decode(data) else { return };
    let base = base();
    let value = ValueContext {
        cluster: base.roster.cluster.bytes(),
        tenant: base.roster.first_tenant.bytes(),
        secret: &[7; 16],
        version: put.version,
        author: &[8; 16],
        write_nonce: &[9; 32],
    };
    let unchecked = Unchecked {
        header: &put.header,
        ciphertext: &put.ciphertext,
        key_commitment: &put.key_commitment,
        commitments: &put.commitments,
        z: &put.z,
    };
    let sealed = parse_sealed(&base.epochs.newest().sharing, &put.sealed);
    let Ok(dealing) = Dealing::parse(&value, &[8; 16], &base.epochs.newest().sharing, &unchecked) else {
        return;
    };
    assert_eq!(dealing.header(), put.header.as_ref());
    let key = Secret::fill(|bytes: &mut [u8; 32]| bytes.copy_from_slice(&put.key_commitment));
    for (index, sealed) in (1..).zip(sealed.unwrap_or_default()) {
        if let Ok(fragment) = open_fragment(&Portable, &key, dealing.dd(), &sealed) {
            let _ = check_fragment(&dealing, index, fragment);
        }
        let _ = judge_complaint(&Portable, &dealing, index, &sealed, &key);
    }
}

#[derive(Arbitrary, Debug)]
struct FragmentInput<'a> {
    key: [u8; 32],
    dd: [u8; 32],
    index: u16,
    sealed: [u8; 80],
    fragment: [u8; 64],
    epoch: u64,
    rest: &'a [u8],
}

/// Fuzzes the parsing and opening of fragments, and the decapsulation of a sealing session's ciphertext.
pub(crate) fn fragment(data: &[u8]) {
    let Ok(input) = FragmentInput::arbitrary_take_rest(Unstructured::new(data)) else {
        return;
    };
    let key = Secret::fill(|bytes: &mut [u8; 32]| *bytes = input.key);
    let sealed: SealedFragment = input.sealed;
    let _ = open_fragment(&Portable, &key, &input.dd, &sealed);
    let _ = open_own_fragment(&Portable, &key, &input.dd, &input.key, &sealed);
    if let Ok(parsed) = Fragment::from_slice(&input.fragment) {
        assert_eq!(parsed.expose(), &input.fragment, "a fragment has one encoding");
    }
    let _ = Fragment::from_slice(input.rest);
    if let Ok(public) = SealingPublicKey::parse(input.rest) {
        assert_eq!(
            public.to_bytes().as_slice(),
            input.rest,
            "a sealing key has one encoding"
        );
    }
    let Some(ciphertext) = input.rest.first_chunk::<SEALING_CIPHERTEXT_BYTES>() else {
        return;
    };
    let scope = SessionScope {
        cluster: [1; 16],
        dealer: [2; 16],
        epoch: input.epoch,
        roster_hash: input.dd,
    };
    let session = session_id(&scope, std::slice::from_ref(ciphertext));
    let pair = SealingKeyPair::from_seed(&key);
    let shared = pair.decapsulate(ciphertext);
    let first_key = fragment_key(&shared, &session, &input.dd, input.index);
    let second_key = fragment_key(&pair.decapsulate(ciphertext), &session, &input.dd, input.index);
    assert_eq!(first_key.expose(), second_key.expose(), "a ciphertext gives one key");
    assert!(
        open_fragment(&Portable, &first_key, &input.dd, &sealed).is_err(),
        "nobody made this tag"
    );
}
