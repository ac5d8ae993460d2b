//! Computes what the store must contain after a crash, from the steps that the run acknowledged.

use std::collections::BTreeMap;

use symbolon_fault_injection::Event;

use crate::script::{Node, Step, is_durable, steps};

/// The expected contents of the store after each step, taken from a run on an in-memory store.
pub(crate) struct Oracle {
    /// The expected contents, indexed by the number of steps performed.
    contents: Vec<Vec<String>>,
    /// The expected frozen states, by log index.
    frozen_states: BTreeMap<u64, String>,
}

/// How far a run of the script got.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RunProgress {
    /// The number of steps that must survive a crash: all steps up to the last durable one that was acknowledged.
    pub(crate) acknowledged: usize,
    /// The number of steps that were started, and so may survive a crash.
    pub(crate) begun: usize,
    /// The number of steps that were reported as done or refused.
    pub(crate) done: usize,
    /// The positions in the script of the steps that were refused.
    pub(crate) refused: Vec<usize>,
}

impl RunProgress {
    /// Updates the progress from one note that the run wrote, such as `done 3`.
    pub(crate) fn note(&mut self, record_note: &str) {
        let Some((word, rest)) = record_note.trim().split_once(' ') else {
            return;
        };
        let position: usize = rest.split(' ').next().unwrap().parse().unwrap();
        match word {
            "begin" => self.begun = position + 1,
            "done" => {
                self.done = position + 1;
                if is_durable(steps()[position]) {
                    self.acknowledged = position + 1;
                }
            }
            "refused" => {
                self.done = position + 1;
                self.refused.push(position);
            }
            other => panic!("the run says {other}"),
        }
    }

    pub(crate) fn from_events(events: &[Event]) -> Self {
        let mut progress = Self::default();
        for event in events {
            if let Event::Note(note) = event {
                progress.note(note);
            }
        }
        progress
    }
}

impl Oracle {
    pub(crate) async fn new() -> Self {
        let node = Node::in_memory();
        let mut contents = vec![node.dump().unwrap()];
        let mut frozen_states = BTreeMap::new();
        for (position, step) in steps().into_iter().enumerate() {
            if step != Step::Reopen {
                node.perform(position, step).await.unwrap();
            }
            if let Step::Freeze(index) = step {
                frozen_states.insert(
                    index,
                    node.dump_frozen_states()
                        .unwrap()
                        .into_iter()
                        .find(|(frozen_index, _)| *frozen_index == index)
                        .unwrap()
                        .1,
                );
            }
            contents.push(node.dump().unwrap());
        }
        Self {
            contents,
            frozen_states,
        }
    }

    /// Checks that the store's contents are the result of some prefix of the script. No acknowledged step may be
    /// missing, and no step that was not started may be present.
    pub(crate) fn check(&self, node: &Node, progress: &RunProgress) -> Result<(), String> {
        let actual = node.dump().map_err(|fault| format!("cannot be read: {fault}"))?;
        let allowed = &self.contents[progress.acknowledged..=progress.begun];
        if !allowed.contains(&actual) {
            let minimum = &self.contents[progress.acknowledged];
            let missing: Vec<_> = minimum.iter().filter(|line| !actual.contains(line)).collect();
            let unexpected: Vec<_> = actual.iter().filter(|line| !minimum.contains(line)).collect();
            return Err(format!(
                "is left by no {} to {} steps; against the first: missing {missing:#?}, besides {unexpected:#?}",
                progress.acknowledged, progress.begun
            ));
        }
        self.check_frozen_states(node, progress)
    }

    fn check_frozen_states(&self, node: &Node, progress: &RunProgress) -> Result<(), String> {
        let actual = node
            .dump_frozen_states()
            .map_err(|fault| format!("a kept state cannot be read: {fault}"))?;
        for (index, state) in &actual {
            if self.frozen_states.get(index) != Some(state) {
                return Err(format!("the state kept under {index} is another"));
            }
        }
        // A frozen state must be present unless a step has started to drop it.
        let steps = steps();
        let begun = &steps[..progress.begun];
        for (position, step) in steps[..progress.done].iter().enumerate() {
            let Step::Freeze(index) = step else { continue };
            if progress.refused.contains(&position) {
                continue;
            }
            let must_exist = begun
                .iter()
                .all(|step| !matches!(step, Step::KeepFrozen(only) if only != index));
            if must_exist && !actual.iter().any(|(frozen_index, _)| frozen_index == index) {
                return Err(format!("the state kept under {index} is gone"));
            }
        }
        Ok(())
    }
}
