//! Randomized tests of moving on and back. Each of many secrets or agents has its own history of changes in one cluster or
//! both, so that one import tries many sequences. A restriction must hold afterwards, or be named in a conflict.
//!
//! `SYMBOLON_IMPORT_SEED` selects another seed.

mod agents;
mod secrets;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use symbolon_client::Client;

use crate::import_guards::{IMPORT, old_and_new};
use crate::on_a_cluster::{World, text};

/// The cluster into which each import writes. The old one is 0.
const TARGETS: [usize; 7] = [1, 1, 1, 0, 0, 1, 0];

/// How many subjects are changed or checked at a time.
const CONCURRENCY: usize = 8;

struct Clusters {
    worlds: [World; 2],
    operators: [Client; 2],
}

impl Clusters {
    async fn start() -> Self {
        let (old, new) = old_and_new().await;
        let configuration = new.path(".config/symbolon/config.toml");
        let operators = [
            old.cluster.operator().await.unwrap(),
            new.cluster.operator().await.unwrap(),
        ];
        let (endpoint, identity) = (
            operators[1].endpoint().to_string(),
            new.cluster.paths().identity("op-1"),
        );
        symbolon_settings::contexts::write_context(&configuration, "new", &endpoint, &identity).unwrap();
        Self {
            worlds: [old, new],
            operators,
        }
    }

    /// Returns the import's messages. Each conflict is a warning.
    fn import(&self, target: usize) -> Vec<String> {
        let back =
            "env -u SYMBOLON_ENDPOINT -u SYMBOLON_IDENTITY symbolon --context old import --from new --access --yes";
        let output = self.worlds[1].line([back, IMPORT][target]).output().unwrap();
        let messages = text(&output.stderr);
        assert!(matches!(output.status.code(), Some(0 | 8)), "{messages}");
        messages.lines().map(str::to_owned).collect()
    }
}

/// What has happened to one secret or agent.
struct History {
    subject: String,
    rng: StdRng,
    events: Vec<String>,
    /// The first failure, with the events before it.
    failure: Option<String>,
}

impl History {
    fn new(prefix: &str, number: u64) -> Self {
        let seed: u64 = std::env::var("SYMBOLON_IMPORT_SEED").map_or(1, |text| text.parse().expect("a number"));
        Self {
            subject: format!("{prefix}{number:04}"),
            rng: StdRng::seed_from_u64(seed << 32 | number),
            events: Vec::new(),
            failure: None,
        }
    }

    /// Chooses the clusters in which operators make a change.
    fn choose_clusters(&mut self) -> &'static [usize] {
        [&[0][..], &[1], &[0, 1]][self.rng.random_range(0..3)]
    }

    /// Notes an import, and returns its warnings about this subject.
    fn note_import(&mut self, target: usize, messages: &[String]) -> String {
        let own: String = messages
            .iter()
            .filter(|line| line.starts_with("warning: ") && line.contains(&self.subject))
            .map(|line| format!("{line}\n"))
            .collect();
        self.events.push(format!(
            "IMPORT into {target}{}",
            if own.is_empty() { "" } else { " (conflict)" }
        ));
        own
    }

    fn require(&mut self, condition: bool, failure: &str) {
        if !condition && self.failure.is_none() {
            self.failure = Some(format!("{}: {failure} after: {}", self.subject, self.events.join("; ")));
        }
    }
}

fn assert_no_failure(histories: impl Iterator<Item = History>) {
    let mut failures: Vec<String> = histories.filter_map(|history| history.failure).collect();
    failures.sort_by_key(String::len);
    assert!(
        failures.is_empty(),
        "{} failures:\n{}",
        failures.len(),
        failures.join("\n")
    );
}
