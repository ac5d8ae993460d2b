//! Tests the rosters that follow genesis. Nodes and operators can change, but nobody else can appoint new ones.

use crate::common::{RosterFixture, bytes, encoded, rng, sealing_key};
use bytes::Bytes;
use symbolon_crypto::provider::Portable;
use symbolon_crypto::sign::SigningKey;
use symbolon_wire::Message;
use symbolon_wire::command::{encode_body, signing_bytes};
use symbolon_wire::operators::{BadChange, Operators};
use symbolon_wire::roster::{Roster, RosterError};
use symbolon_wire::rosters::{BadStep, Rosters};
use symbolon_wire::statements::{roster_hash, roster_signature};
use symbolon_wire::v1::{self, command_body::Payload};

/// A cluster whose members change. It holds the current members' keys, and the rosters that a client has verified.
struct Cluster {
    members: RosterFixture,
    rosters: Rosters,
    /// The commands that have changed the operators since the newest roster.
    changes: Vec<v1::Command>,
    operators: Operators,
}

impl Cluster {
    fn new() -> Self {
        let members = RosterFixture::with_nodes(3);
        let genesis = Roster::genesis(encoded(&members.signed()), None, &Portable).unwrap();
        let rosters = Rosters::since(genesis);
        Self {
            operators: rosters.operators().clone(),
            members,
            rosters,
            changes: Vec::new(),
        }
    }

    /// Replaces the operator at `position`, with the signatures of the operators from before the change. Returns the
    /// removed operator's key.
    fn replace_operator(&mut self, position: usize, seed: u64) -> SigningKey {
        let key = SigningKey::generate(&mut rng(seed));
        let mut next = self.operators.clone();
        next.list[position].id.0 = [seed as u8; 16];
        next.list[position].key = key.verifying_key().clone();
        next.list[position].name = format!("spiffe://acme/operator/{seed}");
        let change = self.operators.change_to(&next);
        let cluster = self.rosters.newest().cluster;
        let payload = Payload::SetOperators(change.clone());
        let body = encode_body(
            cluster,
            self.operators.list[0].id,
            &[seed as u8; 32],
            1_900_000_000_000,
            payload,
        );
        let signatures = self.members.operators.iter().map(|key| v1::CommandSignature {
            key: bytes(&key.verifying_key().fingerprint()),
            signature: bytes(&key.sign(&signing_bytes(&body))),
        });
        let command = v1::Command {
            signatures: signatures.collect(),
            body: body.clone(),
        };
        self.operators = self
            .operators
            .after(&change, symbolon_crypto::enc::sha256(&body))
            .unwrap();
        self.members.body.operators = change.operators;
        self.changes.push(command);
        std::mem::replace(&mut self.members.operators[position], key)
    }

    /// Replaces the node at `position`. Returns the next roster, signed by all operators and nodes.
    fn replace_node(&mut self, position: usize, seed: u64) -> v1::RosterStep {
        let leaving_index = self.members.body.nodes[position].index;
        let key = SigningKey::generate(&mut rng(seed));
        let mut node = self.members.body.nodes.remove(position);
        node.index = seed as u32;
        node.identity_key = bytes(key.verifying_key().spki());
        node.sealing_key = sealing_key(seed as u8);
        let leaving_key = self.members.nodes.remove(position);
        let insert_at = self
            .members
            .body
            .nodes
            .partition_point(|other| other.index < node.index);
        self.members.nodes.insert(insert_at, key);
        self.members.body.nodes.insert(insert_at, node);
        let newest = self.rosters.newest();
        self.members.body.version = newest.version + 1;
        self.members.body.previous = bytes(&newest.hash);
        self.members.body.operators_head = bytes(&self.operators.head);
        let mut roster = self.members.signed();
        roster.nodes.push(v1::NodeSignature {
            node: leaving_index,
            signature: bytes(&leaving_key.sign(&roster_signature(&roster_hash(&roster.body)))),
        });
        v1::RosterStep {
            changes: std::mem::take(&mut self.changes),
            roster: Some(roster),
        }
    }

    fn refusal(&self, step: &v1::RosterStep) -> BadStep {
        let mut rosters = self.rosters.clone();
        let error = rosters.follow(step, &Portable).unwrap_err();
        assert_eq!(rosters.newest().hash, self.rosters.newest().hash);
        error
    }

    fn follow(&mut self, step: &v1::RosterStep) {
        self.rosters.follow(step, &Portable).unwrap();
    }
}

fn with_changed_roster(step: &v1::RosterStep, change: impl FnOnce(&mut v1::Roster)) -> v1::RosterStep {
    let mut step = step.clone();
    change(step.roster.as_mut().unwrap());
    step
}

#[test]
fn nodes_and_operators_that_change_in_turn_are_followed() {
    let mut cluster = Cluster::new();
    let first = cluster.replace_node(2, 11);
    cluster.follow(&first);
    cluster.replace_operator(0, 21);
    cluster.replace_operator(1, 22);
    let second = cluster.replace_node(0, 12);
    cluster.follow(&second);
    let newest = cluster.rosters.newest();
    assert_eq!((newest.version, newest.indices()), (2, vec![2, 11, 12]));
    assert_eq!(cluster.rosters.operators(), &cluster.operators);
}

#[test]
fn a_roster_without_enough_signatures_is_refused() {
    let mut cluster = Cluster::new();
    let step = cluster.replace_node(2, 11);
    let too_few = |who, found| BadStep::Signatures {
        version: 1,
        who,
        found,
        needed: 2,
    };
    let by_one = with_changed_roster(&step, |roster| roster.operators.truncate(1));
    assert_eq!(cluster.refusal(&by_one), too_few("operators", 1));
    // The new node and one of the earlier ones have signed.
    let by_new = with_changed_roster(&step, |roster| {
        roster
            .nodes
            .retain(|signature| signature.node == 1 || signature.node == 11)
    });
    assert_eq!(cluster.refusal(&by_new), too_few("earlier nodes", 1));
    let without_new = with_changed_roster(&step, |roster| roster.nodes.retain(|signature| signature.node != 11));
    let missing = RosterError::BadSignature {
        whose: "node 11".to_owned(),
    };
    assert_eq!(cluster.refusal(&without_new), BadStep::Roster(missing));
    let twice = with_changed_roster(&step, |roster| {
        roster.operators.truncate(1);
        roster.operators.push(roster.operators[0].clone());
    });
    assert_eq!(cluster.refusal(&twice), too_few("operators", 1));
}

#[test]
fn a_removed_operator_s_signature_does_not_count() {
    let mut cluster = Cluster::new();
    let removed = cluster.replace_operator(0, 21);
    let step = cluster.replace_node(2, 11);
    let by_removed = with_changed_roster(&step, |roster| {
        let signature = removed.sign(&roster_signature(&roster_hash(&roster.body)));
        roster.operators[0].signature = bytes(&signature);
    });
    let error = cluster.refusal(&by_removed);
    assert!(matches!(error, BadStep::Signatures { found: 1, .. }), "{error}");
    // Without the change that removed the operator, the roster names other operators than the active ones.
    let mut without_changes = step.clone();
    without_changes.changes.clear();
    assert_eq!(
        cluster.refusal(&without_changes),
        BadStep::OtherOperators { version: 1 }
    );
    let mut forged = step;
    forged.changes[0].signatures.pop();
    let error = cluster.refusal(&forged);
    assert_eq!(error, BadStep::Change(BadChange::Signatures { found: 1, needed: 2 }));
}

#[test]
fn a_roster_that_is_not_the_next_one_is_refused() {
    let mut cluster = Cluster::new();
    let first = cluster.replace_node(2, 11);
    cluster.follow(&first);
    let not_next = |found| BadStep::NotNext { found, newest: 1 };
    assert_eq!(cluster.refusal(&first), not_next(1), "again");
    let second = cluster.replace_node(1, 12);
    for corrupt in [
        |body: &mut v1::RosterBody| body.previous = bytes(&[1; 32]),
        |body: &mut v1::RosterBody| body.cluster = bytes(&[1; 16]),
        |body: &mut v1::RosterBody| body.first_tenant = bytes(&[1; 16]),
        |body: &mut v1::RosterBody| body.created_ms -= 1,
    ] {
        let corrupted = with_changed_roster(&second, |roster| {
            let mut body = v1::RosterBody::decode(roster.body.clone()).unwrap();
            corrupt(&mut body);
            roster.body = Bytes::from(body.encode_to_vec());
        });
        assert_eq!(cluster.refusal(&corrupted), not_next(2));
    }
    cluster.follow(&second);
    // Node 3 has left. Its index must not come back with another key.
    let reused_index = cluster.replace_node(0, 3);
    assert_eq!(
        cluster.refusal(&reused_index),
        BadStep::IndexGivenAway { version: 3, node: 3 }
    );
}
