//! Fuzz targets for responses between nodes, and for requests to cosign another node's audit log.

use arbitrary::{Arbitrary, Unstructured};
use bytes::Bytes;
use std::sync::{LazyLock, Mutex};
use symbolon_crypto::checkpoint::Checkpoint;
use symbolon_crypto::merkle::{Tree, consistency_proof, leaf_hash};
use symbolon_crypto::provider::Portable;
use symbolon_crypto::sign::Ed25519SigningKey;
use symbolon_custody::admission::Admission;
use symbolon_custody::witness::{Answer, CosignatureCollector, Cosigner, NoteNotStored, Witness, WitnessStorage};
use symbolon_wire::limits::PEER_FRAME_BYTES_MAX;
use symbolon_wire::{Message, audit, frame, v1};

use crate::fixture::{LenientProvider, base, block_on, rng};

/// The highest consensus term that the booting node accepts in an answer.
const TERM_MAX: u64 = 1_000;

/// Fuzzes the decoding of a peer's response. Admission answers and cosignatures are then handled as in a node.
pub(crate) fn answer(data: &[u8]) {
    let Ok(response) = frame::decode::<v1::PeerResponse>(Bytes::copy_from_slice(data), PEER_FRAME_BYTES_MAX) else {
        return;
    };
    let round_tripped = frame::decode::<v1::PeerResponse>(response.encode_to_vec().into(), usize::MAX);
    assert_eq!(round_tripped.as_ref(), Ok(&response), "an answer survives its encoding");
    let base = base();
    match response.result {
        Some(v1::peer_response::Result::Admission(answer)) => {
            let own_boot = base.boots.first().expect("three nodes").clone();
            let mut admission = Admission::new(&base.roster, own_boot);
            for from in 1..=3 {
                let missing_before = admission.missing();
                if admission
                    .record_answer(from, &answer, TERM_MAX, &base.roster, &LenientProvider)
                    .is_ok()
                {
                    assert!(missing_before.contains(&from), "no node answers itself");
                    assert!(answer.term <= TERM_MAX, "a term that no elections lead to");
                }
            }
            let verdict = admission.verdict();
            assert!(verdict.is_none(), "one node's word was enough: {verdict:?}");
        }
        Some(v1::peer_response::Result::Cosigned(cosigned)) => {
            let note = String::from_utf8(crate::notes::note(7)).expect("a note is text");
            let mut collector = CosignatureCollector::new(base.roster.cluster, note);
            let key = Ed25519SigningKey::generate(&mut rng(6)).verifying_key();
            if let Ok(line) = std::str::from_utf8(&cosigned.signature) {
                let _ = collector.add(2, &key, line, &LenientProvider);
            }
        }
        _ => {}
    }
}

/// The node whose audit log checkpoints are offered to the witness.
const LOG_NODE: u16 = 2;
/// The number of leaves that the two histories of the forked audit log share.
const SHARED_LEAVES: u64 = 5;
/// The maximum number of leaves in a history.
const LEAVES_MAX: u64 = 24;

static KEY: LazyLock<Ed25519SigningKey> = LazyLock::new(|| Ed25519SigningKey::generate(&mut rng(8)));

fn tree(size: u64, on_fork: bool) -> Tree {
    let mut tree = Tree::new();
    for leaf in 0..size {
        let differs = on_fork && leaf >= SHARED_LEAVES;
        tree.append(leaf_hash(&[&leaf.to_be_bytes()[..], &[u8::from(differs)]].concat()));
    }
    tree
}

/// A position in one of the two histories of the forked audit log.
#[derive(Arbitrary, Debug, Clone, Copy)]
struct LogPosition {
    size: u8,
    /// Whether the position is in the forked history rather than the original one.
    other: bool,
}

impl LogPosition {
    fn size(self) -> u64 {
        u64::from(self.size) % (LEAVES_MAX + 1)
    }

    /// Returns which history the position belongs to, or `None` if it is in the shared prefix.
    fn branch(self) -> Option<bool> {
        (self.size() > SHARED_LEAVES).then_some(self.other)
    }

    fn note(self) -> Bytes {
        let origin = audit::origin(base().roster.cluster, LOG_NODE);
        let checkpoint = Checkpoint::new(&origin, self.size(), tree(self.size(), self.other).root());
        checkpoint.map_or_else(|_| Bytes::new(), |checkpoint| checkpoint.sign(&KEY).into())
    }
}

#[derive(Arbitrary, Debug)]
enum Proof {
    /// The correct consistency proof.
    Honest,
    /// A proof of arbitrary hashes.
    Made(Vec<[u8; 32]>),
    /// A proof of arbitrary byte strings, which may have the wrong length.
    Raw(Vec<Vec<u8>>),
}

#[derive(Arbitrary, Debug)]
struct Offer {
    to: LogPosition,
    from: Option<LogPosition>,
    proof: Proof,
    /// Arbitrary bytes that are sent instead of the checkpoint's note.
    raw: Option<Vec<u8>>,
    /// Whether the witness's disk is full during this offer.
    full: bool,
    /// Whether the witness restarts from its stored state before it receives this offer.
    restarts: bool,
}

impl Offer {
    fn message(&self) -> v1::Cosign {
        let hashes = match &self.proof {
            Proof::Honest => {
                let from = self.from.map_or(0, LogPosition::size);
                let valid_proof = consistency_proof(&tree(self.to.size(), self.to.other), from, self.to.size());
                valid_proof
                    .unwrap_or_default()
                    .iter()
                    .map(|hash| hash.to_vec())
                    .collect()
            }
            Proof::Made(hashes) => hashes.iter().map(|hash| hash.to_vec()).collect(),
            Proof::Raw(raw_hashes) => raw_hashes.clone(),
        };
        v1::Cosign {
            boot_counter: 1,
            checkpoint: self.raw.clone().map_or_else(|| self.to.note(), Bytes::from),
            start: self.from.map(LogPosition::note).unwrap_or_default(),
            consistency: hashes.into_iter().map(Bytes::from).collect(),
        }
    }
}

#[derive(Default)]
struct FakeDisk {
    note: Mutex<Option<Bytes>>,
    fork: Mutex<Option<(Bytes, Bytes)>>,
    full: Mutex<bool>,
}

impl FakeDisk {
    fn store<T>(&self, slot: &Mutex<Option<T>>, value: T) -> Result<(), NoteNotStored> {
        if *self.full.lock().expect("not poisoned") {
            return Err(NoteNotStored {
                reason: "full".to_owned(),
            });
        }
        *slot.lock().expect("not poisoned") = Some(value);
        Ok(())
    }

    fn restore_witness(&self) -> Witness {
        let note = self.note.lock().expect("not poisoned").clone();
        let fork = self.fork.lock().expect("not poisoned").clone();
        let notes = note.map(|note| (LOG_NODE, note));
        let forks = fork.map(|fork| (LOG_NODE, fork));
        Witness::restore(base().roster.cluster, notes, forks).expect("what was remembered is read again")
    }
}

impl WitnessStorage for FakeDisk {
    async fn store_note(&self, _: u16, note: Bytes) -> Result<(), NoteNotStored> {
        self.store(&self.note, note)
    }

    async fn store_fork(&self, _: u16, first: Bytes, second: Bytes) -> Result<(), NoteNotStored> {
        self.store(&self.fork, (first, second))
    }
}

/// Fuzzes a witness with checkpoints of an audit log that has forked into two histories. In whatever order they arrive,
/// the witness must cosign only one history, no smaller tree than before, and nothing that it has not stored.
pub(crate) fn witness(data: &[u8]) {
    let Ok(offers) = Vec::<Offer>::arbitrary(&mut Unstructured::new(data)) else {
        return;
    };
    let disk = FakeDisk::default();
    let cosigner = Ed25519SigningKey::generate(&mut rng(9));
    let mut witness = disk.restore_witness();
    let (mut cosigned_branch, mut size) = (None, 0);
    for offer in offers.iter().take(32) {
        *disk.full.lock().expect("not poisoned") = offer.full;
        if offer.restarts {
            witness = disk.restore_witness();
        }
        let message = offer.message();
        let cosigner = Cosigner {
            name: "symbolon.invalid/fuzz/node/1",
            key: &cosigner,
            time_s: 1_800_000_000,
        };
        let key = KEY.verifying_key();
        let result = block_on(witness.handle_offer(LOG_NODE, &key, &message, cosigner, &disk, &Portable));
        if let Ok(Answer::Cosigned(_)) = result {
            assert!(offer.raw.is_none(), "a note that the log did not sign");
            let stored_note = disk.note.lock().expect("not poisoned").clone();
            assert_eq!(
                stored_note.as_ref(),
                Some(&message.checkpoint),
                "cosigned and not remembered"
            );
            assert!(offer.to.size() >= size, "a smaller tree than before");
            size = offer.to.size();
            assert!(
                cosigned_branch.is_none() || offer.to.branch() == cosigned_branch,
                "two histories were cosigned"
            );
            cosigned_branch = cosigned_branch.or(offer.to.branch());
        }
    }
}
