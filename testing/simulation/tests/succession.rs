//! Tests that clients follow the steps from the first roster to the newest, and reject forged rosters. The clients of
//! every run follow those steps, because every simulated cluster has changed twice.

use symbolon_client::Code;
use symbolon_simulation::succession::{Forgery, connect_new_client};

/// Returns the reasons in a client's error when all nodes show it a forged roster.
fn refusal(forgery: Forgery) -> String {
    let error = connect_new_client(1, forgery, &[1, 2, 3]).unwrap().unwrap_err();
    assert_eq!(error.code, Code::NotTheNode, "{error}");
    error.because.join("\n")
}

#[test]
fn a_roster_with_a_signature_too_few_is_refused() {
    let refusal = refusal(Forgery::OneSignature);
    assert!(refusal.contains("1 of 2 operators have signed roster 3"), "{refusal}");
}

#[test]
fn a_removed_operator_names_no_nodes() {
    let refusal = refusal(Forgery::ByRemoved);
    assert!(refusal.contains("1 of 2 operators have signed roster 3"), "{refusal}");
}

#[test]
fn a_node_that_shows_a_forged_roster_keeps_nobody_away() {
    for node in 1..=3 {
        let result = connect_new_client(1, Forgery::OneSignature, &[node]).unwrap();
        assert!(result.is_ok(), "{result:?}");
    }
}
