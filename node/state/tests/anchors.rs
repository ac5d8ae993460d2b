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
use symbolon_state::{Effect, query};
use symbolon_wire::{audit, v1};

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
