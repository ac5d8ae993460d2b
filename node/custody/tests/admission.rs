//! Tests which answers a booted node accepts, and when it has enough of them to be admitted.

use symbolon_crypto::provider::Portable;
use symbolon_custody::admission::{Admission, BadAnswer, BootId, LogReport, answer};
use symbolon_state::testing::TestCluster;
use symbolon_wire::v1;

/// The roster position of the node that booted. The other nodes answer it.
const BOOTED: usize = 0;
const TERM_MAX: u64 = 1_000;

struct Fixture {
    world: TestCluster,
    /// The statement of each node's current boot.
    boots: Vec<v1::BootKeys>,
}

impl Fixture {
    fn new(nodes: usize) -> Self {
        let mut world = TestCluster::new(1, nodes, 1);
        let boots = (0..nodes).map(|place| world.boot_statement(place)).collect();
        Self { world, boots }
    }

    fn admission(&self) -> Admission {
        Admission::new(&self.world.roster, self.boots[BOOTED].clone())
    }

    /// Returns the signed answer of the node at `place` to `asker`.
    fn answer_from(&self, place: usize, asker: &v1::BootKeys, raft_state: LogReport) -> v1::AdmissionAnswer {
        let signing = &self.world.nodes[place].signing;
        let signed = answer(
            &self.world.signer(place),
            &self.boots[place],
            asker,
            &raft_state,
            |message| Ok::<_, std::convert::Infallible>(signing.sign(message)),
        );
        signed.unwrap()
    }

    fn submit_answer(
        &self,
        admission: &mut Admission,
        place: usize,
        answer: &v1::AdmissionAnswer,
    ) -> Result<(), BadAnswer> {
        let node = u16::try_from(place).unwrap() + 1;
        admission.record_answer(node, answer, TERM_MAX, &self.world.roster, &Portable)
    }

    fn receive_answer(&self, admission: &mut Admission, place: usize, raft_state: LogReport) {
        let answer = self.answer_from(place, &self.boots[BOOTED], raft_state);
        self.submit_answer(admission, place, &answer).unwrap();
    }
}

fn raft_state(term: u64, last: (u64, u64), admitted: bool) -> LogReport {
    LogReport {
        term,
        last: Some(last),
        admitted,
    }
}

#[test]
fn all_others_suffice_and_the_furthest_answer_counts() {
    let fixture = Fixture::new(3);
    let mut admission = fixture.admission();
    assert_eq!(admission.missing(), [2, 3]);
    fixture.receive_answer(&mut admission, 1, raft_state(7, (2, 40), false));
    assert_eq!((admission.missing(), admission.verdict()), (vec![3], None));
    fixture.receive_answer(&mut admission, 2, raft_state(5, (3, 12), false));
    assert_eq!(admission.verdict(), Some(raft_state(7, (3, 12), true)));
}

#[test]
fn a_node_is_admitted_by_t_participants_but_not_by_fewer() {
    let fixture = Fixture::new(5);
    let mut admission = fixture.admission();
    fixture.receive_answer(&mut admission, 1, raft_state(4, (4, 9), true));
    fixture.receive_answer(&mut admission, 2, raft_state(4, (4, 9), true));
    fixture.receive_answer(&mut admission, 3, raft_state(4, (4, 9), false));
    assert_eq!(admission.verdict(), None, "one of three does not take part itself");
    // The last node answers again, now that it is admitted itself.
    fixture.receive_answer(&mut admission, 3, raft_state(4, (4, 10), true));
    assert_eq!(admission.verdict(), Some(raft_state(4, (4, 10), true)));
}

#[test]
fn an_answer_to_another_boot_by_another_node_or_changed_on_its_way_does_not_count() {
    let mut fixture = Fixture::new(3);
    let earlier = fixture.boots[BOOTED].clone();
    fixture.world.boot(BOOTED);
    fixture.boots[BOOTED] = fixture.world.boot_statement(BOOTED);
    let mut admission = fixture.admission();
    let state = raft_state(4, (4, 9), true);

    let replayed = fixture.answer_from(1, &earlier, state);
    assert_eq!(
        fixture.submit_answer(&mut admission, 1, &replayed),
        Err(BadAnswer::Signature)
    );
    let answer = fixture.answer_from(1, &fixture.boots[BOOTED], state);
    assert_eq!(
        fixture.submit_answer(&mut admission, 2, &answer),
        Err(BadAnswer::Boot),
        "passed on by another"
    );
    let changes: [fn(&mut v1::AdmissionAnswer); 3] = [
        |answer| answer.term -= 1,
        |answer| answer.last = None,
        |answer| answer.admitted = false,
    ];
    for change in changes {
        let mut changed = answer.clone();
        change(&mut changed);
        assert_eq!(
            fixture.submit_answer(&mut admission, 1, &changed),
            Err(BadAnswer::Signature)
        );
    }
    let mut without_boot = answer.clone();
    without_boot.boot = None;
    assert_eq!(
        fixture.submit_answer(&mut admission, 1, &without_boot),
        Err(BadAnswer::Boot)
    );
    assert_eq!((admission.missing(), admission.verdict()), (vec![2, 3], None));
    assert_eq!(fixture.submit_answer(&mut admission, 1, &answer), Ok(()));
}

#[test]
fn a_term_beyond_possible_elections_is_refused() {
    let fixture = Fixture::new(3);
    let mut admission = fixture.admission();
    for impossible_state in [
        raft_state(TERM_MAX + 1, (4, 9), true),
        raft_state(u64::MAX, (4, 9), true),
        raft_state(4, (5, 9), true),
    ] {
        let answer = fixture.answer_from(1, &fixture.boots[BOOTED], impossible_state);
        assert_eq!(
            fixture.submit_answer(&mut admission, 1, &answer),
            Err(BadAnswer::Term),
            "{impossible_state:?}"
        );
    }
    assert_eq!(admission.missing(), [2, 3]);
    fixture.receive_answer(&mut admission, 1, raft_state(TERM_MAX, (4, 9), true));
}

#[test]
fn boots_are_ordered_by_counter_and_then_by_key() {
    let boot = |counter: u64, key: &'static [u8]| BootId {
        counter,
        key: bytes::Bytes::from_static(key),
    };
    assert!(boot(2, b"a") > boot(1, b"z"));
    assert!(boot(2, b"b") > boot(2, b"a"));
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}

#[test]
fn another_history_neither_counts_nor_is_waited_for() {
    let fixture = Fixture::new(3);
    let mut admission = fixture.admission();
    fixture.receive_answer(&mut admission, 1, raft_state(9, (9, 900), true));
    admission.record_difference(2, Some(40));
    admission.record_difference(3, None);
    assert_eq!(admission.contradicted_index(true), Some(40));
    assert_eq!((admission.verdict(), admission.contradicted_index(false)), (None, None));
    admission.record_difference(3, Some(41));
    assert_eq!(
        (admission.verdict(), admission.contradicted_index(false)),
        (None, Some(41))
    );
    fixture.receive_answer(&mut admission, 2, raft_state(5, (3, 41), false));
    assert_eq!(admission.verdict(), Some(raft_state(5, (3, 41), true)));
    assert_eq!(admission.unmatched(), [2].into());
}

#[test]
fn a_fenced_boot_can_contradict_a_node_but_never_admits_it() {
    let fixture = Fixture::new(3);
    let mut admission = fixture.admission();
    admission.record_fenced_difference(2, 40);
    admission.record_fenced_difference(3, 41);
    assert_eq!(admission.contradicted_index(false), Some(41));
    fixture.receive_answer(&mut admission, 2, raft_state(5, (3, 41), true));
    assert_eq!((admission.verdict(), admission.contradicted_index(false)), (None, None));
    assert_eq!(admission.missing(), [2]);
}
