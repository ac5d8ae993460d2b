use super::*;
use rand_chacha::ChaCha20Rng;
use rand_chacha::rand_core::SeedableRng;
use std::path::Path;
use symbolon_crypto::sign::SigningKey;
use symbolon_wire::ids::{ClusterId, PrincipalId, TenantId};
use symbolon_wire::roster::Operator;
use symbolon_wire::roster::Roster;

/// A test fixture with a prepared node that has a software token, and the operators of its cluster.
struct Fixture {
    folder: tempfile::TempDir,
    rng: ChaCha20Rng,
    keys: Vec<SigningKey>,
    roster: Arc<Roster>,
}

fn config(folder: &Path, unseal: &str) -> Config {
    let text = format!(
        "node = 1\ndata = \"data\"\nlisten = \"127.0.0.1:7601\"\nregion = \"north\"\ndevelopment = true\nunseal = \"{unseal}\"\n\
         [token]\nkind = \"software\"\nfolder = \"token\"\n"
    );
    let file = folder.join("node.toml");
    std::fs::write(&file, text).unwrap();
    Config::read(&file).unwrap()
}

impl Fixture {
    fn new(operators: u8) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut rng = ChaCha20Rng::seed_from_u64(u64::from(operators));
        let config = config(folder.path(), "quorum");
        let (identity, sealing_key) = Token::open(&config).unwrap().prepare(&config.data).unwrap();
        let keys: Vec<SigningKey> = (0..operators).map(|_| SigningKey::generate(&mut rng)).collect();
        let operators = (1..).zip(&keys).map(|(id, key)| Operator {
            id: PrincipalId([id; 16]),
            key: key.verifying_key().clone(),
            name: format!("spiffe://acme/operator-{id}"),
        });
        let roster = Roster {
            encoded: Bytes::new(),
            hash: [1; 32],
            cluster: ClusterId([1; 16]),
            version: 0,
            created_ms: 0,
            threshold: 2,
            operators: operators.collect(),
            operators_needed: 2,
            policy_signatures: 2,
            identity_signatures: 2,
            first_tenant: TenantId([1; 16]),
            nodes: vec![Node {
                index: 1,
                region: "north".to_owned(),
                identity: VerifyingKey::parse(&identity).unwrap(),
                sealing_key: sealing_key.into(),
                address: String::new(),
            }],
        };
        Self {
            folder,
            rng,
            keys,
            roster: Arc::new(roster),
        }
    }

    /// Starts the node, as after a power cut.
    fn start(&self, unseal: &str) -> Unsealing {
        let config = config(self.folder.path(), unseal);
        let token = Arc::new(Token::open(&config).unwrap());
        Unsealing::start(&config, self.roster.cluster, self.roster.nodes[0].clone(), token).unwrap()
    }

    /// Runs a key ceremony among the operators with the indices in `holders`, and returns the resulting unseal keys.
    fn ceremony(&mut self, generation: u64, needed: u32, holders: &[usize]) -> Keys {
        let operators: Vec<Operator> = holders
            .iter()
            .map(|&index| self.roster.operators[index].clone())
            .collect();
        let mut keys = Keys::propose(&mut self.rng, self.roster.cluster, generation, needed, &operators).unwrap();
        for &index in holders {
            keys.deal(&mut self.rng, &AwsLc, &self.keys[index]).unwrap();
        }
        keys
    }

    /// Submits to `node` the part that `operator` computes from its share of `keys`.
    fn submit_part(&mut self, node: &Unsealing, keys: &Keys, operator: usize) -> v1::UnsealReply {
        let point = keys.point(&self.roster.nodes[0]);
        self.submit_part_for_point(&point, false, node, keys, operator)
    }

    /// Submits to `node` the part that `operator` computes for the random point that the node chose.
    fn submit_random_point_part(&mut self, node: &Unsealing, keys: &Keys, operator: usize) -> v1::UnsealReply {
        let reply = node.answer(&[0; 32], (v1::UnsealRequest::default(), Vec::new()), None);
        let has_same_keys = |state: &&v1::UnsealStanding| state.keys.as_ref() == Some(keys.message());
        let drawn = reply.keys.iter().find(has_same_keys).unwrap().drawn.clone().unwrap();
        assert!(drawn.state_key.is_empty(), "it stays on the node");
        let node_point = keys.point(&self.roster.nodes[0]);
        let point = node_point.drawn(drawn.point.as_ref().try_into().unwrap()).unwrap();
        self.submit_part_for_point(&point, true, node, keys, operator)
    }

    fn submit_part_for_point(
        &mut self,
        point: &NodePoint,
        drawn: bool,
        node: &Unsealing,
        keys: &Keys,
        operator: usize,
    ) -> v1::UnsealReply {
        let share = keys.share(&AwsLc, &self.keys[operator]).unwrap().unwrap();
        let part = share.part(&mut self.rng, point).to_bytes();
        let request = v1::UnsealRequest {
            parts: vec![v1::UnsealPart {
                ceremony: Bytes::copy_from_slice(&keys.ceremony),
                place: share.place().into(),
                drawn,
            }],
            ..v1::UnsealRequest::default()
        };
        node.answer(
            &[0; 32],
            (request, vec![part]),
            Some(&Operators::of_roster(&self.roster)),
        )
    }
}

fn adopt(node: &Unsealing, keys: &Keys, operators: &Operators) -> Option<v1::Error> {
    let request = v1::UnsealRequest {
        keys: Some(keys.message().clone()),
        ..v1::UnsealRequest::default()
    };
    node.answer(&[0; 32], (request, Vec::new()), Some(operators)).error
}

#[test]
fn once_all_operators_have_confirmed_the_token_alone_opens_nothing_and_two_of_three_do() {
    let mut fixture = Fixture::new(3);
    let operators = Operators::of_roster(&fixture.roster);
    let node = fixture.start("quorum");
    let state_key = node.state_key().unwrap();
    let keys = fixture.ceremony(1, 2, &[0, 1, 2]);
    assert_eq!(adopt(&node, &keys, &operators), None);
    for operator in 0..3 {
        // Until the last has confirmed, a restart needs no operator.
        assert!(fixture.start("quorum").state_key().is_some());
        assert_eq!(fixture.submit_part(&node, &keys, operator).error, None);
    }

    let node = fixture.start("quorum");
    assert!(node.state_key().is_none());
    assert_eq!(fixture.submit_part(&node, &keys, 2).state, "sealed");
    assert_eq!(
        fixture.submit_part(&node, &keys, 2).state,
        "sealed",
        "one operator counts once"
    );
    let wait_reason = node.sealed.borrow().clone().unwrap();
    assert!(wait_reason.starts_with("1 of 2 operators"), "{wait_reason}");
    let reply = fixture.submit_part(&node, &keys, 0);
    assert_eq!((reply.state.as_str(), reply.error), ("open", None));
    assert!(node.state_key().unwrap().ct_eq(&state_key));
    assert_eq!(*node.sealed.borrow(), None);
}

#[test]
fn old_keys_open_the_node_until_every_holder_of_the_new_ones_has_confirmed() {
    let mut fixture = Fixture::new(5);
    let operators = Operators::of_roster(&fixture.roster);
    let node = fixture.start("quorum");
    let old = fixture.ceremony(1, 2, &[0, 1, 2]);
    assert_eq!(adopt(&node, &old, &operators), None);
    (0..3).for_each(|operator| assert_eq!(fixture.submit_part(&node, &old, operator).error, None));
    let new = fixture.ceremony(2, 3, &[0, 1, 2, 3, 4]);
    assert_eq!(adopt(&node, &new, &operators), None);
    (0..4).for_each(|operator| assert_eq!(fixture.submit_part(&node, &new, operator).error, None));

    // Either set of keys opens the node now, and the last confirmation may come to a node that was sealed in between.
    for (keys, holders) in [(&old, vec![1, 2]), (&new, vec![1, 2, 3])] {
        let node = fixture.start("quorum");
        assert!(node.state_key().is_none());
        holders
            .iter()
            .for_each(|&operator| assert_eq!(fixture.submit_part(&node, keys, operator).error, None));
        assert!(node.state_key().is_some());
    }
    let node = fixture.start("quorum");
    for operator in [4, 3, 2] {
        assert_eq!(fixture.submit_part(&node, &new, operator).error, None);
    }
    assert!(node.state_key().is_some());
    let error = fixture.submit_part(&node, &old, 0).error.unwrap();
    assert_eq!(
        error.code,
        Code::Conflict as u32,
        "the old keys are gone: {}",
        error.message
    );
}

#[test]
fn new_keys_open_the_node_before_anybody_has_tested_them_and_so_do_the_old_ones() {
    let mut fixture = Fixture::new(3);
    let operators = Operators::of_roster(&fixture.roster);
    let node = fixture.start("quorum");
    let state_key = node.state_key().unwrap();
    let old = fixture.ceremony(1, 2, &[0, 1]);
    assert_eq!(adopt(&node, &old, &operators), None);
    (0..2).for_each(|operator| assert_eq!(fixture.submit_part(&node, &old, operator).error, None));
    let new = fixture.ceremony(2, 2, &[0, 1, 2]);
    assert_eq!(adopt(&node, &new, &operators), None);

    for holders in [[0, 2], [1, 2], [0, 1]] {
        let node = fixture.start("quorum");
        assert_eq!(
            fixture.submit_random_point_part(&node, &new, holders[0]).state,
            "sealed"
        );
        assert_eq!(fixture.submit_random_point_part(&node, &new, holders[1]).state, "open");
        assert!(node.state_key().unwrap().ct_eq(&state_key));
    }
    let node = fixture.start("quorum");
    assert_eq!(fixture.submit_part(&node, &old, 0).state, "sealed");
    assert_eq!(
        fixture.submit_random_point_part(&node, &new, 1).state,
        "sealed",
        "one part of each"
    );
    assert_eq!(fixture.submit_part(&node, &old, 1).state, "open");
}

#[test]
fn after_a_restart_during_a_ceremony_the_operators_give_their_parts_again() {
    let mut fixture = Fixture::new(2);
    let operators = Operators::of_roster(&fixture.roster);
    let node = fixture.start("quorum");
    let keys = fixture.ceremony(1, 2, &[0, 1]);
    assert_eq!(adopt(&node, &keys, &operators), None);
    assert_eq!(fixture.submit_part(&node, &keys, 0).keys[0].confirmed, [1]);
    let node = fixture.start("quorum");
    let reply = fixture.submit_part(&node, &keys, 1);
    assert_eq!(
        (reply.keys[0].confirmed.as_slice(), reply.keys[0].opens),
        (&[2][..], false)
    );
    let reply = fixture.submit_part(&node, &keys, 0);
    assert!(reply.keys[0].opens && reply.keys[0].confirmed.len() == 2);
    assert!(fixture.start("quorum").state_key().is_none());
}

#[test]
fn a_ceremony_that_was_given_up_makes_room_for_the_next() {
    let mut fixture = Fixture::new(3);
    let operators = Operators::of_roster(&fixture.roster);
    let node = fixture.start("quorum");
    let abandoned_keys = fixture.ceremony(1, 2, &[0, 1, 2]);
    assert_eq!(adopt(&node, &abandoned_keys, &operators), None);
    assert_eq!(fixture.submit_part(&node, &abandoned_keys, 0).error, None);
    let repeated = fixture.ceremony(1, 2, &[0, 1]);
    assert_eq!(adopt(&node, &repeated, &operators).unwrap().code, Code::Conflict as u32);
    let next = fixture.ceremony(2, 2, &[0, 1]);
    assert_eq!(adopt(&node, &next, &operators), None);
    (0..2).for_each(|operator| assert_eq!(fixture.submit_part(&node, &next, operator).error, None));
    assert!(fixture.start("quorum").state_key().is_none());
}

#[test]
fn only_operators_in_force_and_enough_of_them_make_keys() {
    let mut fixture = Fixture::new(3);
    let mut operators = Operators::of_roster(&fixture.roster);
    let node = fixture.start("quorum");
    let single_holder_keys = fixture.ceremony(1, 1, &[0]);
    assert_eq!(
        adopt(&node, &single_holder_keys, &operators).unwrap().code,
        Code::TooFewSignatures as u32
    );
    let three_holder_keys = fixture.ceremony(1, 2, &[0, 1, 2]);
    operators.list.pop();
    let error = adopt(&node, &three_holder_keys, &operators).unwrap();
    assert_eq!(error.code, Code::BadSignature as u32);
    assert!(error.message.contains("operator-3 is no operator"), "{}", error.message);
}

#[test]
fn a_wrong_part_is_refused_by_its_holder_s_name_and_counts_nothing() {
    let mut fixture = Fixture::new(2);
    let operators = Operators::of_roster(&fixture.roster);
    let node = fixture.start("quorum");
    let keys = fixture.ceremony(1, 2, &[0, 1]);
    let other_keys = fixture.ceremony(2, 2, &[0, 1]);
    assert_eq!(adopt(&node, &keys, &operators), None);
    let share = other_keys.share(&AwsLc, &fixture.keys[1]).unwrap().unwrap();
    let part = share
        .part(&mut fixture.rng, &keys.point(&fixture.roster.nodes[0]))
        .to_bytes();
    let request = v1::UnsealRequest {
        parts: vec![v1::UnsealPart {
            ceremony: Bytes::copy_from_slice(&keys.ceremony),
            place: 2,
            drawn: false,
        }],
        ..v1::UnsealRequest::default()
    };
    let reply = node.answer(&[0; 32], (request, vec![part]), Some(&operators));
    let error = reply.error.unwrap();
    assert!(error.message.contains("operator-2 is wrong"), "{}", error.message);
    assert!(reply.keys[0].confirmed.is_empty());
}

#[test]
fn a_node_that_is_set_back_to_its_token_opens_by_it_after_the_operators_have_opened_it_once() {
    let mut fixture = Fixture::new(2);
    let operators = Operators::of_roster(&fixture.roster);
    let node = fixture.start("token");
    let keys = fixture.ceremony(1, 2, &[0, 1]);
    let error = adopt(&node, &keys, &operators).unwrap();
    assert!(error.next.contains("unseal = \"quorum\""), "{}", error.next);
    let node = fixture.start("quorum");
    assert_eq!(adopt(&node, &keys, &operators), None);
    (0..2).for_each(|operator| assert_eq!(fixture.submit_part(&node, &keys, operator).error, None));

    let node = fixture.start("token");
    assert!(node.state_key().is_none(), "the configuration alone opens nothing");
    (0..2).for_each(|operator| assert_eq!(fixture.submit_part(&node, &keys, operator).error, None));
    assert!(fixture.start("token").state_key().is_some());
}

#[test]
fn a_sealed_node_tells_rosters_to_anybody_who_asks_for_them_and_for_nothing_else() {
    let fixture = Fixture::new(2);
    let node = fixture.start("quorum");
    let rosters_request = symbolon_wire::v1::Request::from(v1::request::Kind::Rosters(v1::RostersRequest { after: 0 }));
    assert!(
        node.answer_rosters_request(&rosters_request.encode_to_vec()).is_none(),
        "it knows none yet"
    );
    node.set_rosters(&Arc::new(Rosters::since(Roster::clone(&fixture.roster))));
    let answer = node.answer_rosters_request(&rosters_request.encode_to_vec()).unwrap();
    let (answer, _) = symbolon_wire::reply::decode_response(answer.as_ref().to_vec()).unwrap();
    assert!(matches!(answer.result, Some(v1::response::Result::Rosters(_))));
    let unseal_request = v1::UnsealRequest {
        nonce: Bytes::from_static(&[7; 32]),
        ..v1::UnsealRequest::default()
    };
    assert!(node.answer_rosters_request(&unseal_request.encode_to_vec()).is_none());
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
