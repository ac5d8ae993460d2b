//! Tests a real node that serves other secrets, old versions or old states, or claims a state that it does not have.
//! Clients still read the right value, and blame no other node (docs/evidence.md).

use crate::common::{RunningCluster, serving};
use symbolon_client::Misdeed;

const LIAR: u16 = 3;

/// Returns whether the lying node has logged a lie. Without one, the test proves nothing.
fn has_lied(run: &RunningCluster) -> bool {
    let log = std::fs::read_to_string(run.cluster.paths().log(LIAR)).unwrap();
    log.contains("a lie was told")
}

/// Reads from a cluster in which one node tells `lie`, and checks that clients blame that node for `misdeed` only.
async fn assert_liar_blamed(lie: &str, misdeed: Misdeed) {
    let mut run = serving::start_with_liar(LIAR, lie).await;
    let culprits = serving::read_secrets(&mut run, LIAR, "").await;
    assert!(
        !culprits.is_empty() && has_lied(&run),
        "{lie}: nobody was named\n{}",
        run.logs()
    );
    assert!(
        culprits.iter().all(|culprit| culprit.what == misdeed),
        "{lie}: {culprits:?}"
    );
    assert!(
        culprits.iter().all(|culprit| culprit.evidence.len() == 1),
        "its signed reply"
    );
}

/// Reads as [`assert_liar_blamed`] does, for a lie that cannot be proven. Checks that the value is read and that no
/// node is blamed.
async fn assert_liar_outvoted(lie: &str) {
    let mut run = serving::start_with_liar(LIAR, lie).await;
    let culprits = serving::read_secrets(&mut run, LIAR, "").await;
    assert!(has_lied(&run), "{lie}: the liar was not asked\n{}", run.logs());
    assert_eq!(culprits, Vec::new(), "{lie}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_releases_its_fragment_of_another_secret_is_named() {
    assert_liar_blamed("other-secrets-fragment", Misdeed::WrongFragment).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_serves_another_secret_is_named() {
    assert_liar_blamed("other-secret", Misdeed::OtherHistory).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_claims_another_epoch_is_outvoted() {
    assert_liar_outvoted("other-epoch").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_claims_a_later_state_is_ignored() {
    assert_liar_outvoted("ahead-of-itself").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_version_served_as_the_latest_is_not_accepted() {
    let mut run = serving::start_with_liar(LIAR, "old-version").await;
    // The liar has now answered for every secret, and remembers its answers.
    assert_eq!(serving::read_secrets(&mut run, LIAR, "").await, Vec::new());
    assert!(!has_lied(&run));
    serving::write_secrets(&run, " anew").await;
    let culprits = serving::read_secrets(&mut run, LIAR, " anew").await;
    assert!(has_lied(&run), "the liar was not asked\n{}", run.logs());
    assert_eq!(
        culprits,
        Vec::new(),
        "that a version was hidden meanwhile cannot be excluded"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_goes_on_serving_an_old_state_is_named() {
    let mut run = serving::start_with_liar(LIAR, "old-state").await;
    assert_eq!(serving::read_secrets(&mut run, LIAR, "").await, Vec::new());
    serving::write_secrets(&run, " anew").await;
    let culprits = serving::read_secrets(&mut run, LIAR, " anew").await;
    assert!(
        !culprits.is_empty() && has_lied(&run),
        "nobody was named\n{}",
        run.logs()
    );
    assert!(
        culprits.iter().all(|culprit| culprit.what == Misdeed::StaleReply),
        "{culprits:?}"
    );
}
