//! Clients find the way from the first roster to the newest, and are not led to another one. Each run's clients do the
//! former: every simulated cluster has changed twice.

use symbolon_client::Code;
use symbolon_simulation::succession::{Forgery, newcomer};

/// What a client is told while all nodes show it a forged roster.
fn refusal(forgery: Forgery) -> String {
    let refused = newcomer(1, forgery, &[1, 2, 3]).unwrap().unwrap_err();
    assert_eq!(refused.code, Code::NotTheNode, "{refused}");
    refused.because.join("\n")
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
        let answered = newcomer(1, Forgery::OneSignature, &[node]).unwrap();
        assert!(answered.is_ok(), "{answered:?}");
    }
}
