//! Fuzz targets for checkpoints, which are signed notes, and for proofs over their Merkle trees.

use arbitrary::{Arbitrary, Unstructured};
use std::sync::LazyLock;
use symbolon_client::audit::{ProofFile, verify_proof, verify_proofs};
use symbolon_crypto::checkpoint::Checkpoint;
use symbolon_crypto::merkle::{Frontier, Tree, inclusion_root, leaf_hash, verify_consistency, verify_inclusion};
use symbolon_crypto::sign::{Ed25519SigningKey, Ed25519VerifyingKey};

use crate::fixture::{LenientProvider, ORIGIN, base, rng};

static LOG_KEY: LazyLock<Ed25519VerifyingKey> =
    LazyLock::new(|| Ed25519SigningKey::generate(&mut rng(5)).verifying_key());

/// Returns the signed note of a checkpoint with `size` leaves, under the key that the `checkpoint` target verifies.
pub(crate) fn note(size: u64) -> Vec<u8> {
    let key = Ed25519SigningKey::generate(&mut rng(5));
    Checkpoint::new(ORIGIN, size, leaf_hash(b"leaf"))
        .map_or_else(|_| Vec::new(), |checkpoint| checkpoint.sign(&key).into_bytes())
}

/// Fuzzes the verification of a checkpoint's signed note. A signature counts as valid if its first byte is even, so
/// that inputs get past the check.
pub(crate) fn checkpoint(data: &[u8]) {
    let Ok(verified) = Checkpoint::verify(data, ORIGIN, &LOG_KEY, &LenientProvider) else {
        return;
    };
    assert_eq!(verified.origin(), ORIGIN, "another log's checkpoint is refused");
    let text = verified.text();
    assert!(data.starts_with(text.as_bytes()), "what was read is what was signed");
}

#[derive(Arbitrary, Debug)]
struct ProofInput {
    index: u64,
    old: u64,
    size: u64,
    roots: [[u8; 32]; 2],
    path: Vec<[u8; 32]>,
    leaves: u8,
    at: u8,
    flip: Option<(u8, u8)>,
}

/// Fuzzes the Merkle proofs of RFC 9162. Arbitrary proofs must be checked in bounded time, valid proofs must verify,
/// and modified ones must not.
pub(crate) fn proof(data: &[u8]) {
    let Ok(input) = ProofInput::arbitrary(&mut Unstructured::new(data)) else {
        return;
    };
    let [first, second] = &input.roots;
    let _ = verify_inclusion(first, input.index, input.size, &input.path, second);
    let _ = verify_consistency(input.old, input.size, first, second, &input.path);
    if let Ok(frontier) = Frontier::restore(input.size, input.path.clone()) {
        assert_eq!(frontier.size(), input.size);
        let _ = frontier.root();
    }
    check_valid_proof(&input);
}

fn check_valid_proof(input: &ProofInput) {
    let mut tree = Tree::new();
    let leaves: Vec<[u8; 32]> = (0..=input.leaves).map(|number| leaf_hash(&[number])).collect();
    for leaf in &leaves {
        tree.append(*leaf);
    }
    let leaf_index = u64::from(input.at) % tree.size();
    let leaf = leaf_hash(&[u8::try_from(leaf_index).expect("below 256")]);
    let mut path = tree.path(leaf_index).expect("a leaf of the tree");
    assert_eq!(
        inclusion_root(&leaf, leaf_index, tree.size(), &path),
        Ok(tree.root()),
        "an honest proof holds"
    );
    if let Some((hash_choice, bit)) = input.flip
        && !path.is_empty()
    {
        let hash_index = usize::from(hash_choice) % path.len();
        if let Some(byte) = path
            .get_mut(hash_index)
            .and_then(|hash| hash.get_mut(usize::from(bit / 8)))
        {
            *byte ^= 1 << (bit % 8);
        }
        assert!(
            verify_inclusion(&leaf, leaf_index, tree.size(), &path, &tree.root()).is_err(),
            "a changed proof does not"
        );
    }
}

/// Fuzzes the verification of an untrusted proof file, both by the pinned roster hash and by a known roster. Signatures
/// are checked, so a fabricated proof must never verify.
pub(crate) fn proof_file(data: &[u8]) {
    let Ok(file) = serde_json::from_slice::<ProofFile>(data) else {
        return;
    };
    let encoded = serde_json::to_vec(&file).ok();
    let round_tripped = encoded.and_then(|text| serde_json::from_slice(&text).ok());
    assert_eq!(round_tripped.as_ref(), Some(&file), "a file survives its encoding");
    let roster = &base().roster;
    assert!(verify_proofs(&file, &roster.hash).is_err(), "nobody anchored anything");
    for proof in &file.proofs {
        assert!(verify_proof(proof, roster).is_err(), "nobody anchored anything");
        if let Some(receipt) = &proof.receipt {
            let _ = receipt.signed_for(roster);
        }
    }
}
