//! Tests a node as the witness of other nodes' audit logs. A witness accepts only checkpoints that extend the log,
//! stores each one before it cosigns, and keeps the evidence of a fork.

use crate::common::block_on;
use bytes::Bytes;
use std::sync::Mutex;
use symbolon_crypto::checkpoint::Checkpoint;
use symbolon_crypto::cosignature::verify_cosignature;
use symbolon_crypto::merkle::{Tree, consistency_proof, leaf_hash};
use symbolon_crypto::provider::Portable;
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::Ed25519SigningKey;
use symbolon_custody::witness::{
    Answer, CosignError, CosignatureCollector, Cosigner, NoteNotStored, Witness, WitnessStorage,
};
use symbolon_wire::ids::ClusterId;
use symbolon_wire::{audit, v1};

const CLUSTER: ClusterId = ClusterId([7; 16]);
/// The index of the node whose audit log is witnessed.
const LOG: u16 = 2;
/// The value of `fork_at` for a log that does not fork.
const HONEST: u64 = u64::MAX;

fn key(byte: u8) -> Ed25519SigningKey {
    Ed25519SigningKey::from_seed(&Secret::fill(|bytes: &mut [u8; 32]| bytes.fill(byte)))
}

/// Builds a tree of `size` leaves. The leaves from index `fork_at` on differ from those of the honest log.
fn tree(size: u64, fork_at: u64) -> Tree {
    let mut tree = Tree::new();
    for leaf in 0..size {
        tree.append(leaf_hash(
            &[leaf.to_be_bytes().as_slice(), &[u8::from(leaf >= fork_at)]].concat(),
        ));
    }
    tree
}

/// Returns the signed checkpoint of `tree(size, fork_at)`.
fn note(size: u64, fork_at: u64) -> Bytes {
    let origin = audit::origin(CLUSTER, LOG);
    let checkpoint = Checkpoint::new(&origin, size, tree(size, fork_at).root()).unwrap();
    checkpoint.sign(&key(LOG as u8)).into()
}

/// Builds a request to cosign a log that grew from `old` to `new` leaves. The leaves from index `fork_at` on differ
/// from those of the honest log.
fn offer(old: u64, new: u64, fork_at: u64) -> v1::Cosign {
    let (start, proof) = match old {
        0 => (Bytes::new(), Vec::new()),
        old => (
            note(old, fork_at),
            consistency_proof(&tree(new, fork_at), old, new).unwrap(),
        ),
    };
    v1::Cosign {
        boot_counter: 1,
        checkpoint: note(new, fork_at),
        start,
        consistency: proof.iter().map(|hash| Bytes::copy_from_slice(hash)).collect(),
    }
}

/// In-memory storage for a witness, which can simulate a full disk.
#[derive(Default)]
struct Disk {
    notes: Mutex<Vec<(u16, Bytes)>>,
    forks: Mutex<Vec<(u16, (Bytes, Bytes))>>,
    full: bool,
}

impl Disk {
    fn check_space(&self) -> Result<(), NoteNotStored> {
        match self.full {
            true => Err(NoteNotStored {
                reason: "full".to_owned(),
            }),
            false => Ok(()),
        }
    }
}

impl WitnessStorage for Disk {
    async fn store_note(&self, log: u16, note: Bytes) -> Result<(), NoteNotStored> {
        self.check_space()?;
        let mut notes = self.notes.lock().unwrap();
        notes.retain(|(stored_log, _)| *stored_log != log);
        notes.push((log, note));
        Ok(())
    }

    async fn store_fork(&self, log: u16, first: Bytes, second: Bytes) -> Result<(), NoteNotStored> {
        self.check_space()?;
        self.forks.lock().unwrap().push((log, (first, second)));
        Ok(())
    }
}

fn new_witness() -> Witness {
    Witness::restore(CLUSTER, [], []).unwrap()
}

fn submit_offer(witness: &mut Witness, disk: &Disk, offer: &v1::Cosign) -> Result<Answer, CosignError> {
    let cosigner = Cosigner {
        name: &audit::witness(CLUSTER, 1),
        key: &key(1),
        time_s: 5,
    };
    let logs_key = key(LOG as u8).verifying_key();
    block_on(witness.handle_offer(LOG, &logs_key, offer, cosigner, disk, &Portable))
}

fn is_cosigned(answer: &Result<Answer, CosignError>) -> bool {
    matches!(answer, Ok(Answer::Cosigned(_)))
}

#[test]
fn a_log_is_cosigned_forward_and_the_cosignature_holds() {
    let (mut witness, disk) = (new_witness(), Disk::default());
    for (old, new) in [(0, 5), (5, 9), (9, 9), (9, 600)] {
        let offer = offer(old, new, HONEST);
        let Ok(Answer::Cosigned(line)) = submit_offer(&mut witness, &disk, &offer) else {
            panic!("{old} to {new} was not cosigned");
        };
        let mut collector = CosignatureCollector::new(CLUSTER, String::from_utf8(offer.checkpoint.to_vec()).unwrap());
        collector.add(1, &key(1).verifying_key(), &line, &Portable).unwrap();
        collector.add(1, &key(1).verifying_key(), &line, &Portable).unwrap();
        assert_eq!(collector.count(), 1, "a node counts once");
        let name = audit::witness(CLUSTER, 1);
        let verified = verify_cosignature(collector.note().as_bytes(), &name, &key(1).verifying_key(), &Portable);
        assert_eq!(verified.unwrap().time_s, 5);
        assert_eq!(*disk.notes.lock().unwrap(), [(LOG, offer.checkpoint)], "one note a log");
    }
}

#[test]
fn a_note_that_is_not_remembered_is_not_cosigned() {
    let (mut witness, mut disk) = (new_witness(), Disk::default());
    disk.full = true;
    let result = submit_offer(&mut witness, &disk, &offer(0, 5, HONEST));
    assert!(matches!(result, Err(CosignError::Memory(_))), "{result:?}");
    assert!(witness.stored_note(LOG).is_empty());
}

#[test]
fn a_smaller_or_unproved_tree_is_not_cosigned_and_what_is_known_is_told() {
    let (mut witness, disk) = (new_witness(), Disk::default());
    assert!(is_cosigned(&submit_offer(&mut witness, &disk, &offer(0, 9, HONEST))));
    let expected = Ok(Answer::Known(note(9, HONEST)));
    let mut unproved = offer(9, 12, HONEST);
    unproved.consistency.pop();
    let mut forked_behind = offer(9, 12, HONEST);
    forked_behind.checkpoint = note(12, 3);
    for (case, offer) in [
        ("smaller", offer(0, 8, HONEST)),
        ("smaller and another", offer(0, 8, 3)),
        ("without a start", offer(0, 12, HONEST)),
        ("from another size", offer(4, 12, HONEST)),
        ("without its proof", unproved),
        ("another log behind what is known", forked_behind),
        ("a question", v1::Cosign::default()),
    ] {
        assert_eq!(submit_offer(&mut witness, &disk, &offer), expected, "{case}");
    }
    assert!(disk.forks.lock().unwrap().is_empty());
    assert_eq!(*disk.notes.lock().unwrap(), [(LOG, note(9, HONEST))]);
}

#[test]
fn a_fork_is_kept_as_evidence_and_nothing_of_that_log_is_cosigned_again() {
    for (case, forked_offer, second) in [
        ("of the checkpoint", offer(0, 9, 3), note(9, 3)),
        ("of the start", offer(9, 12, 3), note(9, 3)),
    ] {
        let (mut witness, disk) = (new_witness(), Disk::default());
        assert!(is_cosigned(&submit_offer(&mut witness, &disk, &offer(0, 9, HONEST))));
        let first = note(9, HONEST);
        let fork_result = submit_offer(&mut witness, &disk, &forked_offer);
        assert_eq!(
            fork_result,
            Ok(Answer::Forked {
                first: first.clone(),
                second: second.clone()
            }),
            "{case}"
        );
        let evidence = disk.forks.lock().unwrap().clone();
        assert_eq!(evidence, [(LOG, (first, second))], "{case}");
        let honest_result = submit_offer(&mut witness, &disk, &offer(9, 12, HONEST));
        assert_eq!(honest_result, Err(CosignError::Forked), "{case}");
        let mut restarted = Witness::restore(CLUSTER, disk.notes.lock().unwrap().clone(), evidence).unwrap();
        assert_eq!(restarted.forked().collect::<Vec<_>>(), [LOG], "{case}");
        let result_after_restart = submit_offer(&mut restarted, &disk, &offer(9, 12, HONEST));
        assert_eq!(result_after_restart, Err(CosignError::Forked), "{case}");
    }
}

#[test]
fn after_a_restart_the_witness_goes_on_from_what_it_remembers() {
    let (mut witness, disk) = (new_witness(), Disk::default());
    assert!(is_cosigned(&submit_offer(&mut witness, &disk, &offer(0, 9, HONEST))));
    let mut restarted = Witness::restore(CLUSTER, disk.notes.lock().unwrap().clone(), []).unwrap();
    assert_eq!(
        submit_offer(&mut restarted, &disk, &offer(0, 5, 3)),
        Ok(Answer::Known(note(9, HONEST)))
    );
    assert!(is_cosigned(&submit_offer(&mut restarted, &disk, &offer(9, 12, HONEST))));
    assert!(Witness::restore(CLUSTER, [(LOG, Bytes::from_static(b"damaged"))], []).is_err());
}

#[test]
fn notes_of_another_log_key_or_length_are_refused() {
    let (mut witness, disk) = (new_witness(), Disk::default());
    let root = tree(9, HONEST).root();
    let other_log = Checkpoint::new(&audit::origin(CLUSTER, 3), 9, root).unwrap();
    let own_log = Checkpoint::new(&audit::origin(CLUSTER, LOG), 9, root).unwrap();
    let long = vec!["x".repeat(600)];
    let long = Checkpoint::with_extensions(&audit::origin(CLUSTER, LOG), 9, root, long).unwrap();
    for note in [
        other_log.sign(&key(LOG as u8)),
        own_log.sign(&key(9)),
        long.sign(&key(LOG as u8)),
        "no note".to_owned(),
    ] {
        let offer = v1::Cosign {
            checkpoint: note.clone().into(),
            ..v1::Cosign::default()
        };
        let result = submit_offer(&mut witness, &disk, &offer);
        assert!(matches!(result, Err(CosignError::Note(_))), "{note}: {result:?}");
    }
    let mut long_proof = offer(0, 9, HONEST);
    long_proof.consistency = vec![Bytes::from(vec![0; 32]); 65];
    assert_eq!(submit_offer(&mut witness, &disk, &long_proof), Err(CosignError::Proof));
    assert!(disk.notes.lock().unwrap().is_empty());
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
