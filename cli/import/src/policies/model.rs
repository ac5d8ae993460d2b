//! Runs random changes of two clusters' policies, with imports in between, and compares each result with what operators
//! have last decided.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const POLICIES: [&str; 3] = [
    r#"permit(principal in Group::"a", action, resource);"#,
    r#"permit(principal in Group::"b", action, resource);"#,
    r#"forbid(principal in Group::"c", action, resource);"#,
];

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Puts a policy into a file, and takes it out of any other.
    Place {
        cluster: usize,
        policy: usize,
        file: Option<u8>,
    },
    Import {
        target: usize,
    },
    /// An import that stops once it has written the policies.
    InterruptedImport {
        target: usize,
    },
    LoseRecords,
}

#[derive(Default)]
struct Model {
    /// All versions of each cluster's files, oldest first.
    clusters: [Vec<Files>; 2],
    /// The record of the imports into each cluster.
    records: [LastImport; 2],
    /// For each policy, whether the last decision about it, in either cluster, has taken access away.
    is_restricted: [bool; POLICIES.len()],
}

fn restricts(files: &Files, policy: usize) -> bool {
    files.values().any(|text| text.contains(POLICIES[policy])) == POLICIES[policy].starts_with("forbid")
}

impl Model {
    fn current(&self, cluster: usize) -> Files {
        self.clusters[cluster].last().cloned().unwrap_or_default()
    }

    fn apply(&mut self, cluster: usize, files: Files) {
        if self.clusters[cluster].last() != Some(&files) {
            self.clusters[cluster].push(files);
        }
    }

    fn place(&mut self, cluster: usize, policy: usize, file: Option<u8>) {
        let mut files = self.current(cluster);
        let was_restricted = restricts(&files, policy);
        for text in files.values_mut() {
            *text = text.replace(POLICIES[policy], "");
        }
        if let Some(file) = file {
            *files.entry(format!("{file}.cedar")).or_default() += POLICIES[policy];
        }
        files.retain(|_, text| !text.is_empty());
        if restricts(&files, policy) != was_restricted {
            self.is_restricted[policy] = !was_restricted;
        }
        self.apply(cluster, files);
    }

    /// Returns false if there is a conflict.
    fn import(&mut self, target: usize, is_interrupted: bool) -> bool {
        let histories = [1 - target, target].map(|cluster| PolicyHistory::of_versions(&self.clusters[cluster]));
        let mut record = self.records[target].reread(&self.records[1 - target]);
        let mut differences = Differences::default();
        let merged = plan_files(&histories, &mut record, &mut differences);
        let is_written = !differences.has_outdated_permissions;
        if is_written {
            for policy in (0..POLICIES.len()).filter(|policy| self.is_restricted[*policy]) {
                assert!(
                    restricts(&merged, policy),
                    "a restriction is undone: {}",
                    POLICIES[policy]
                );
            }
            if self.clusters[target].last() != Some(&merged) {
                note_write(&histories, &merged, &mut record);
            }
            self.apply(target, merged);
        } else {
            record.cancel(SUBJECT_PREFIX);
        }
        if !is_interrupted {
            record.complete_plan();
        }
        self.records[target] = record;
        is_written
    }

    /// Returns false if there is a conflict.
    fn run(&mut self, step: Step) -> bool {
        match step {
            Step::Place { cluster, policy, file } => self.place(cluster, policy, file),
            Step::Import { target } => return self.import(target, false),
            Step::InterruptedImport { target } => return self.import(target, true),
            Step::LoseRecords => self.records = Default::default(),
        }
        true
    }

    fn after_first_import(changes: Vec<Step>) -> Self {
        let mut model = Self::default();
        assert!(
            changes
                .into_iter()
                .chain([Step::Import { target: 1 }])
                .all(|step| model.run(step))
        );
        model
    }
}

fn change(cluster: impl Strategy<Value = usize>) -> impl Strategy<Value = Step> {
    (cluster, 0..POLICIES.len(), prop::option::of(0..3u8)).prop_map(|(cluster, policy, file)| Step::Place {
        cluster,
        policy,
        file,
    })
}

fn any_step() -> impl Strategy<Value = Step> {
    let target = || prop::sample::select(&[1, 1, 0][..]);
    prop_oneof![
        18 => change(0..2usize),
        9 => target().prop_map(|target| Step::Import { target }),
        2 => target().prop_map(|target| Step::InterruptedImport { target }),
        1 => Just(Step::LoseRecords),
    ]
}

fn step_of_plain_move() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => change(Just(0)),
        3 => Just(Step::Import { target: 1 }),
        1 => Just(Step::InterruptedImport { target: 1 }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_restriction_is_kept_or_is_a_conflict(
        first_changes in prop::collection::vec(change(Just(0)), 1..4),
        steps in prop::collection::vec(any_step(), 1..16),
    ) {
        let mut model = Model::after_first_import(first_changes);
        for step in steps {
            model.run(step);
        }
    }

    #[test]
    fn a_cluster_that_nobody_changes_follows_without_a_conflict(
        first_changes in prop::collection::vec(change(Just(0)), 1..4),
        steps in prop::collection::vec(step_of_plain_move(), 1..16),
    ) {
        let mut model = Model::after_first_import(first_changes);
        for step in steps.into_iter().chain([Step::Import { target: 1 }]) {
            prop_assert!(model.run(step));
        }
        prop_assert_eq!(model.current(0), model.current(1));
    }

    #[test]
    fn making_the_files_the_same_settles_all_conflicts(
        first_changes in prop::collection::vec(change(Just(0)), 1..4),
        steps in prop::collection::vec(any_step(), 1..10),
        later_steps in prop::collection::vec(step_of_plain_move(), 1..8),
    ) {
        let mut model = Model::after_first_import(first_changes);
        for step in steps {
            model.run(step);
        }
        model.apply(1, model.current(0));
        model.is_restricted = Default::default();
        let import = [Step::Import { target: 1 }];
        for step in [&import[..], &later_steps, &import].concat() {
            prop_assert!(model.run(step));
        }
        prop_assert_eq!(model.current(0), model.current(1));
    }
}
