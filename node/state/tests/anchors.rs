//! Tests which anchors of audit logs the state machine accepts, and which it rejects.

use bytes::Bytes;
use prost::Message;
use symbolon_crypto::Hash;
use symbolon_crypto::checkpoint::Checkpoint;
use symbolon_crypto::merkle::{Tree, consistency_proof, leaf_hash};
use symbolon_crypto::witness::TreeHead;
use symbolon_state::entry::Kind;
use symbolon_state::records::AnchorRecord;
use symbolon_state::testing::TestCluster;
use symbolon_state::{Effect, query, restores};
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::{Code, audit, v1};

/// The value of `fork_at` for a log that does not fork.
const HONEST: u64 = u64::MAX;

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

struct Fixture {
    world: TestCluster,
}

impl Fixture {
    /// Creates a cluster of three nodes that all support anchors.
    fn new() -> Self {
        Self {
            world: TestCluster::new(40, 3, 1),
        }
    }

    fn note(&self, position: usize, size: u64, root: Hash) -> Bytes {
        let signer = self.world.signer(position);
        let key = self.world.nodes[position].checkpoint.as_ref().unwrap();
        let origin = audit::origin(signer.cluster, signer.node);
        Checkpoint::new(&origin, size, root).unwrap().sign(key).into()
    }

    /// Builds an anchor for the first node's log, which grew from `old` to `new` leaves. The leaves from index
    /// `fork_at` on differ from those of the honest log.
    fn anchor(&self, old: u64, new: u64, fork_at: u64) -> v1::AuditAnchor {
        let signer = self.world.signer(0);
        let (start, proof) = match old {
            0 => (Bytes::new(), Vec::new()),
            old => (
                self.note(0, old, tree(old, fork_at).root()),
                consistency_proof(&tree(new, fork_at), old, new).unwrap(),
            ),
        };
        v1::AuditAnchor {
            node: signer.node.into(),
            boot_counter: signer.boot_counter,
            checkpoint: self.note(0, new, tree(new, fork_at).root()),
            start,
            consistency: proof.iter().map(|hash| Bytes::copy_from_slice(hash)).collect(),
        }
    }

    fn apply(&mut self, anchor: &v1::AuditAnchor) -> Vec<Effect> {
        let payload = anchor.encode_to_vec().into();
        self.world.apply(Kind::AuditAnchor.number(), payload).effects
    }

    fn record(&self) -> AnchorRecord {
        let node = self.world.signer(0).node;
        query::audit_anchor(&self.world.records, node)
            .unwrap()
            .unwrap_or_default()
    }

    fn head(&self) -> TreeHead {
        Checkpoint::read_unverified(&self.record().checkpoint).unwrap().head()
    }
}

#[test]
fn a_log_is_anchored_forward_and_the_newest_anchor_stands() {
    let mut fixture = Fixture::new();
    for (old, new) in [(0, 5), (5, 6), (6, 300)] {
        let anchor = fixture.anchor(old, new, HONEST);
        let node = fixture.world.signer(0).node;
        assert_eq!(fixture.apply(&anchor), [Effect::AuditAnchored { node, size: new }]);
        let expected = TreeHead {
            size: new,
            root: tree(new, HONEST).root(),
        };
        assert_eq!(fixture.head(), expected);
        assert_eq!(fixture.record().log_index, fixture.world.index);
    }
}

#[test]
fn a_new_boot_goes_on_from_the_anchors_of_the_one_before() {
    let mut fixture = Fixture::new();
    let first = fixture.anchor(0, 5, HONEST);
    fixture.apply(&first);
    let stale = fixture.anchor(5, 9, HONEST);
    fixture.world.boot(0);
    assert_eq!(fixture.apply(&stale), [], "signed by a boot that is over");
    let next = fixture.anchor(5, 9, HONEST);
    assert_eq!(fixture.apply(&next).len(), 1);
    assert_eq!(fixture.head().size, 9);
}

#[test]
fn a_shorter_an_unproved_and_a_foreign_log_do_not_change_the_anchor() {
    let mut fixture = Fixture::new();
    let first = fixture.anchor(0, 9, HONEST);
    fixture.apply(&first);
    let before = fixture.record();
    let mut without_start = fixture.anchor(0, 12, HONEST);
    let mut unproved = fixture.anchor(9, 12, HONEST);
    unproved.consistency.pop();
    let mut other_tail = fixture.anchor(9, 12, HONEST);
    other_tail.checkpoint = fixture.note(0, 12, tree(12, 3).root());
    let cases = [
        ("the same", fixture.anchor(0, 9, HONEST)),
        ("shorter", fixture.anchor(4, 8, HONEST)),
        ("without a start", without_start.clone()),
        ("from another size", fixture.anchor(4, 12, HONEST)),
        ("without its proof", unproved),
        ("another log behind the anchor", other_tail),
        ("empty", fixture.anchor(0, 0, HONEST)),
    ];
    for (case, anchor) in cases {
        assert_eq!(fixture.apply(&anchor), [], "{case}");
        assert_eq!(fixture.record(), before, "{case}");
    }
    without_start.start = fixture.note(0, 9, tree(9, HONEST).root());
    assert_eq!(fixture.apply(&without_start), [], "the proof is for another start");
}

#[test]
fn two_roots_of_one_size_are_evidence_and_end_the_anchors_of_that_log() {
    for by_start in [false, true] {
        let mut fixture = Fixture::new();
        let first = fixture.anchor(0, 9, HONEST);
        fixture.apply(&first);
        let forked = match by_start {
            false => fixture.anchor(0, 9, 3),
            true => fixture.anchor(9, 12, 3),
        };
        let node = fixture.world.signer(0).node;
        assert_eq!(fixture.apply(&forked), [Effect::AuditForked { node }]);
        let record = fixture.record();
        let second = Checkpoint::read_unverified(&record.forked).unwrap();
        assert_eq!(record.checkpoint, first.checkpoint);
        assert_eq!((second.size(), *second.root()), (9, tree(9, 3).root()));
        let honest = fixture.anchor(9, 12, HONEST);
        assert_eq!(fixture.apply(&honest), [], "it has lost its word");
        assert_eq!(fixture.record(), record);
    }
}

#[test]
fn a_node_anchors_only_its_own_log() {
    let mut fixture = Fixture::new();
    let genuine = fixture.anchor(0, 9, HONEST);
    let by_another_key = v1::AuditAnchor {
        checkpoint: {
            let origin = audit::origin(fixture.world.roster.cluster, fixture.world.signer(0).node);
            let key = fixture.world.nodes[1].checkpoint.as_ref().unwrap();
            Bytes::from(Checkpoint::new(&origin, 9, [1; 32]).unwrap().sign(key))
        },
        ..genuine.clone()
    };
    let of_another_log = v1::AuditAnchor {
        checkpoint: fixture.note(1, 9, [1; 32]),
        ..genuine.clone()
    };
    let unknown_node = v1::AuditAnchor {
        node: 9,
        ..genuine.clone()
    };
    let other_boot = v1::AuditAnchor {
        boot_counter: genuine.boot_counter + 1,
        ..genuine.clone()
    };
    let too_long = v1::AuditAnchor {
        consistency: vec![Bytes::copy_from_slice(&[0; 32]); 65],
        ..genuine.clone()
    };
    for anchor in [by_another_key, of_another_log, unknown_node, other_boot, too_long] {
        assert_eq!(fixture.apply(&anchor), []);
        assert_eq!(fixture.record(), AnchorRecord::default());
    }
    assert_eq!(fixture.apply(&genuine).len(), 1);
}

#[test]
fn anchors_do_not_count_before_every_node_supports_them() {
    let mut fixture = Fixture {
        world: TestCluster::at_first_level(40, 3, 1),
    };
    let anchor = fixture.anchor(0, 9, HONEST);
    assert_eq!(fixture.apply(&anchor), []);
    assert_eq!(fixture.record(), AnchorRecord::default());
}

/// Returns a cluster of two operators whose first node has anchored 9 entries, and a gap for that node. Its log has kept 4
/// of those entries, and has 2 new ones.
fn restored_log() -> (Fixture, v1::AuditGap) {
    let mut fixture = Fixture {
        world: TestCluster::new(40, 3, 2),
    };
    let anchor = fixture.anchor(0, 9, HONEST);
    fixture.apply(&anchor);
    let signer = fixture.world.signer(0);
    let gap = v1::AuditGap {
        node: signer.node.into(),
        number: 1,
        surviving_size: 4,
        anchored_size: 9,
        anchored_root: Bytes::copy_from_slice(&tree(9, HONEST).root()),
        size: 6,
        root: Bytes::copy_from_slice(&tree(6, 4).root()),
        boot_counter: signer.boot_counter,
        from_ms: 1,
        until_ms: 2,
    };
    (fixture, gap)
}

fn record_gap(gap: &v1::AuditGap) -> Payload {
    Payload::RecordGaps(v1::RecordAuditGaps {
        gaps: vec![gap.clone()],
    })
}

#[test]
fn a_log_continues_after_a_gap_that_enough_operators_have_signed() {
    let (mut fixture, gap) = restored_log();
    let (continued, old_anchor) = (fixture.anchor(6, 12, 4), fixture.record().checkpoint);
    let world = &mut fixture.world;
    let command = world.command_with(record_gap(&gap), &[&world.operators[0]], &[1; 32]);
    assert_eq!(world.submit(&command).code, Code::TooFewSignatures as u32);
    assert_eq!(fixture.apply(&continued), []);

    assert_eq!(fixture.world.submit_as_operators(record_gap(&gap)).code, 0);
    let old_history = fixture.anchor(9, 12, HONEST);
    assert_eq!(fixture.apply(&old_history), []);
    assert_eq!(fixture.apply(&continued).len(), 1);
    assert_eq!(fixture.head().size, 12);
    let recorded = restores::gaps(&fixture.world.records, fixture.world.signer(0).node).unwrap();
    assert_eq!((recorded.len(), recorded[0].signers.len()), (1, 2));
    assert_eq!(recorded[0].anchor, old_anchor, "the lost anchor remains as evidence");
    let repeated = fixture.world.submit_as_operators(record_gap(&gap));
    assert_eq!(repeated.code, Code::Conflict as u32);
}

#[test]
fn a_gap_must_describe_the_current_state_of_its_log() {
    let (mut fixture, gap) = restored_log();
    let before = fixture.record();
    let changes: [fn(&mut v1::AuditGap); 7] = [
        |gap| gap.node = 9,
        |gap| gap.number = 2,
        |gap| gap.anchored_size = 8,
        |gap| gap.anchored_root = Bytes::from_static(&[0; 32]),
        |gap| gap.surviving_size = 7,
        |gap| gap.boot_counter += 1,
        |gap| gap.root.clear(),
    ];
    for change in changes {
        let mut wrong = gap.clone();
        change(&mut wrong);
        assert_ne!(
            fixture.world.submit_as_operators(record_gap(&wrong)).code,
            0,
            "{wrong:?}"
        );
        assert_eq!(fixture.record(), before);
    }
}

#[test]
fn neither_a_future_nor_an_earlier_restore_can_be_confirmed() {
    let mut world = Fixture::new().world;
    for restored_ms in [5, u64::MAX, 4] {
        world.submit_as_operators(Payload::ConfirmRestore(v1::ConfirmRestore { restored_ms }));
        assert_eq!(restores::confirmed_ms(&world.records).unwrap(), 5);
    }
}

#[test]
fn no_gap_excuses_a_fork() {
    let (mut fixture, gap) = restored_log();
    let fork = fixture.anchor(0, 9, 4);
    fixture.apply(&fork);
    assert!(!fixture.record().forked.is_empty());
    let outcome = fixture.world.submit_as_operators(record_gap(&gap));
    assert_eq!(outcome.code, Code::Conflict as u32);
}

#[test]
fn a_gap_that_names_no_anchor_leaves_the_anchor_in_place() {
    let (mut fixture, gap) = restored_log();
    let gap = v1::AuditGap {
        anchored_size: 0,
        anchored_root: Bytes::new(),
        ..gap
    };
    assert_eq!(fixture.world.submit_as_operators(record_gap(&gap)).code, 0);
    let rewritten = fixture.anchor(6, 12, 4);
    assert_eq!(fixture.apply(&rewritten), []);
    assert_eq!(fixture.head().size, 9);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}

#[test]
fn a_confirmation_invalidates_only_the_commands_that_were_saved_before_a_signed_gap() {
    let (Fixture { mut world, .. }, gap) = restored_log();
    let until_ms = world.log_time_ms();
    let submit_saved = |world: &mut TestCluster, saved_ms: u64| {
        let agent = world.unregistered_author();
        let payload = Payload::Register(world.registration(&agent, &saved_ms.to_string()));
        let nonce = symbolon_wire::command::dated_nonce(saved_ms, [1; 32]);
        let command = world.command_with(payload, &[&world.operators[0], &world.operators[1]], &nonce);
        world.submit(&command).code
    };
    let restored_ms = until_ms + 10;
    assert_eq!(
        world
            .submit_as_operators(Payload::ConfirmRestore(v1::ConfirmRestore { restored_ms }))
            .code,
        0
    );
    assert_eq!(submit_saved(&mut world, until_ms - 2), 0);
    assert_eq!(
        world
            .submit_as_operators(record_gap(&v1::AuditGap { until_ms, ..gap }))
            .code,
        0
    );
    assert_eq!(submit_saved(&mut world, until_ms - 1), Code::Expired as u32);
    assert_eq!(submit_saved(&mut world, until_ms), 0);
}
