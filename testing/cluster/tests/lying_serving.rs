//! A real node that serves other secrets, old versions or old states, or claims a state that it does not have: clients
//! still read the right value, and blame no other node (docs/evidence.md).

use crate::common::{Running, serving};
use symbolon_client::Misdeed;

const LIAR: u16 = 3;

/// Whether the liar has told its lie: without one the test proves nothing.
fn told(run: &Running) -> bool {
    let log = std::fs::read_to_string(run.cluster.paths().log(LIAR)).unwrap();
    log.contains("a lie was told")
}

/// Reads from a cluster with this liar, and checks that clients name it, for this misdeed only.
async fn named(lie: &str, misdeed: Misdeed) {
    let mut run = serving::lying(LIAR, lie).await;
    let caught = serving::read(&mut run, LIAR, "").await;
    assert!(
        !caught.is_empty() && told(&run),
        "{lie}: nobody was named\n{}",
        run.logs()
    );
    assert!(
        caught.iter().all(|culprit| culprit.what == misdeed),
        "{lie}: {caught:?}"
    );
    assert!(
        caught.iter().all(|culprit| culprit.evidence.len() == 1),
        "its signed reply"
    );
}

/// Like [`named`], for a lie that cannot be proven: the value is read, and no node is blamed.
async fn outvoted(lie: &str) {
    let mut run = serving::lying(LIAR, lie).await;
    let caught = serving::read(&mut run, LIAR, "").await;
    assert!(told(&run), "{lie}: the liar was not asked\n{}", run.logs());
    assert_eq!(caught, Vec::new(), "{lie}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_releases_its_fragment_of_another_secret_is_named() {
    named("other-secrets-fragment", Misdeed::WrongFragment).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_serves_another_secret_is_named() {
    named("other-secret", Misdeed::OtherHistory).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_claims_another_epoch_is_outvoted() {
    outvoted("other-epoch").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_claims_a_later_state_is_ignored() {
    outvoted("ahead-of-itself").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_version_served_as_the_latest_is_not_accepted() {
    let mut run = serving::lying(LIAR, "old-version").await;
    // The liar has now answered for every secret, and remembers its answers.
    assert_eq!(serving::read(&mut run, LIAR, "").await, Vec::new());
    assert!(!told(&run));
    serving::write(&run, " anew").await;
    let caught = serving::read(&mut run, LIAR, " anew").await;
    assert!(told(&run), "the liar was not asked\n{}", run.logs());
    assert_eq!(
        caught,
        Vec::new(),
        "that a version was hidden meanwhile cannot be excluded"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_goes_on_serving_an_old_state_is_named() {
    let mut run = serving::lying(LIAR, "old-state").await;
    assert_eq!(serving::read(&mut run, LIAR, "").await, Vec::new());
    serving::write(&run, " anew").await;
    let caught = serving::read(&mut run, LIAR, " anew").await;
    assert!(!caught.is_empty() && told(&run), "nobody was named\n{}", run.logs());
    assert!(
        caught.iter().all(|culprit| culprit.what == Misdeed::StaleReply),
        "{caught:?}"
    );
}
