//! Tests clocks that jump by an hour or stop. No node releases a version that has expired by its own clock or by log
//! time. A node that is more than a minute off log time stops releasing and recovers later, while the others keep
//! serving.

use symbolon_simulation::clocks::{
    ClockFault, END_S, EXPIRES_AFTER_MS, FAULT_END_S, FAULT_START_S, FAULTY_NODE, FaultyClocks, NodeAnswer,
    RequestOutcome, RequestedSecret, run_case,
};
use symbolon_wire::Code;

/// From this second on the expiring secret has expired by a correct clock. The margin is for the requests and the ticks
/// of log time.
const EXPIRED_S: u64 = EXPIRES_AFTER_MS / 1000 + 4;
/// The nodes recover within this many seconds.
const RECOVERY_S: u64 = 10;

fn run_seeds(clocks: FaultyClocks, fault: ClockFault, jump_again: bool) -> Vec<Vec<RequestOutcome>> {
    let run_seed = |seed: u64| {
        let result = run_case(seed, clocks, fault, jump_again).unwrap();
        assert_eq!(result.violations, [], "seed {seed}");
        result.requests
    };
    // The leader differs between these seeds.
    (1..=crate::scenario_seed_count(1, 3)).map(run_seed).collect()
}

/// Returns the requests for `secret` that were made from second `from_s` up to, but not including, `until_s`.
fn select(
    requests: &[RequestOutcome],
    secret: RequestedSecret,
    from_s: u64,
    until_s: u64,
) -> impl Iterator<Item = &RequestOutcome> {
    let within = move |request: &&RequestOutcome| request.secret == secret && (from_s..until_s).contains(&request.at_s);
    requests.iter().filter(within)
}

#[track_caller]
fn assert_answers<'a>(requests: impl Iterator<Item = &'a RequestOutcome>, expected: NodeAnswer) {
    let mut any_request = false;
    for request in requests {
        assert_eq!(request.answer, expected, "{request:?}");
        any_request = true;
    }
    assert!(any_request, "nothing was asked");
}

const CLOCK_APART: NodeAnswer = NodeAnswer::Refused(Code::ClockApart);

#[test]
fn a_node_whose_clock_jumps_an_hour_stops_and_recovers_while_the_others_serve_on() {
    for fault in [ClockFault::Ahead, ClockFault::Back] {
        for requests in run_seeds(FaultyClocks::One, fault, false) {
            for secret in [RequestedSecret::Lasting, RequestedSecret::Expiring] {
                assert_answers(select(&requests, secret, 0, FAULT_START_S), NodeAnswer::Released);
                let faulty =
                    select(&requests, secret, FAULT_START_S, FAULT_END_S).filter(|request| request.node == FAULTY_NODE);
                assert_answers(faulty, CLOCK_APART);
            }
            let others = select(&requests, RequestedSecret::Lasting, FAULT_START_S, FAULT_END_S)
                .filter(|request| request.node != FAULTY_NODE);
            assert_answers(others, NodeAnswer::Released);
            assert_answers(
                select(&requests, RequestedSecret::Lasting, FAULT_END_S + RECOVERY_S, u64::MAX),
                NodeAnswer::Released,
            );
            let others = select(&requests, RequestedSecret::Expiring, EXPIRED_S, u64::MAX)
                .filter(|request| request.node != FAULTY_NODE);
            assert_answers(others, NodeAnswer::Refused(Code::NotFound));
        }
    }
}

#[test]
fn a_node_whose_clock_stands_still_releases_nothing_that_expired_by_log_time_and_stops_after_a_minute() {
    for requests in run_seeds(FaultyClocks::One, ClockFault::Still, false) {
        assert_answers(
            select(&requests, RequestedSecret::Lasting, 0, FAULT_START_S + 55),
            NodeAnswer::Released,
        );
        // By the faulty node's own clock, the secret has not expired.
        assert_answers(
            select(&requests, RequestedSecret::Expiring, EXPIRED_S, FAULT_START_S + 55),
            NodeAnswer::Refused(Code::NotFound),
        );
        let is_faulty = |request: &&RequestOutcome| request.node == FAULTY_NODE;
        assert_answers(
            select(&requests, RequestedSecret::Lasting, FAULT_START_S + 65, FAULT_END_S).filter(is_faulty),
            CLOCK_APART,
        );
        let others = select(&requests, RequestedSecret::Lasting, FAULT_START_S + 65, FAULT_END_S)
            .filter(|request| request.node != FAULTY_NODE);
        assert_answers(others, NodeAnswer::Released);
        assert_answers(
            select(&requests, RequestedSecret::Lasting, FAULT_END_S + RECOVERY_S, u64::MAX),
            NodeAnswer::Released,
        );
    }
}

#[test]
fn when_all_clocks_jump_back_the_nodes_serve_on_and_log_time_waits_for_them() {
    for requests in run_seeds(FaultyClocks::All, ClockFault::Back, false) {
        assert_answers(
            select(
                &requests,
                RequestedSecret::Lasting,
                FAULT_START_S + RECOVERY_S,
                FAULT_END_S,
            ),
            NodeAnswer::Released,
        );
        assert_answers(
            select(&requests, RequestedSecret::Lasting, FAULT_END_S + RECOVERY_S, u64::MAX),
            NodeAnswer::Released,
        );
        assert_answers(
            select(&requests, RequestedSecret::Expiring, FAULT_END_S + RECOVERY_S, u64::MAX),
            NodeAnswer::Refused(Code::NotFound),
        );
    }
}

#[test]
fn when_all_clocks_jump_ahead_log_time_follows_and_never_goes_back() {
    for requests in run_seeds(FaultyClocks::All, ClockFault::Ahead, true) {
        assert_answers(
            select(
                &requests,
                RequestedSecret::Lasting,
                FAULT_START_S + RECOVERY_S,
                FAULT_END_S,
            ),
            NodeAnswer::Released,
        );
        let expired = select(&requests, RequestedSecret::Expiring, FAULT_START_S, u64::MAX);
        assert!(
            expired
                .into_iter()
                .all(|request| request.answer != NodeAnswer::Released),
            "by the nodes' clocks its hour has passed"
        );
        // The corrected clocks are an hour behind log time, and the nodes keep serving.
        assert_answers(
            select(
                &requests,
                RequestedSecret::Lasting,
                FAULT_END_S + RECOVERY_S,
                END_S - 10,
            ),
            NodeAnswer::Released,
        );
        // They jump ahead once more, as if that hour had passed.
        assert_answers(
            select(&requests, RequestedSecret::Lasting, END_S - 10 + 4, u64::MAX),
            NodeAnswer::Released,
        );
    }
}

#[test]
fn when_all_clocks_stand_still_log_time_does_too_and_catches_up_afterwards() {
    for requests in run_seeds(FaultyClocks::All, ClockFault::Still, false) {
        // Nothing expires: the cluster knows the time only from its nodes' clocks, and all of them stand still.
        assert_answers(
            select(&requests, RequestedSecret::Lasting, 0, FAULT_END_S),
            NodeAnswer::Released,
        );
        assert_answers(
            select(&requests, RequestedSecret::Lasting, FAULT_END_S + RECOVERY_S, u64::MAX),
            NodeAnswer::Released,
        );
        assert_answers(
            select(&requests, RequestedSecret::Expiring, FAULT_END_S + RECOVERY_S, u64::MAX),
            NodeAnswer::Refused(Code::NotFound),
        );
    }
}
