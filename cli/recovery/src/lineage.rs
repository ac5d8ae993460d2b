//! Orders the changes in exports from before and between several restores. A restored cluster reuses indices, and its log
//! time lags at first, so one change precedes another only within one log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use symbolon_audit::changes::{Change, Effect};

use crate::cluster_settings::BOOKKEEPING_ACTIONS;
use crate::lost_changes::{LostChanges, lifts_revocation};

/// What the exported logs contain.
pub(crate) struct Lineage<'a> {
    /// The changes of each log.
    pub(crate) logs: &'a [BTreeSet<Change>],
    /// The indices that each log has skipped with snapshots.
    pub(crate) skipped: &'a [Vec<RangeInclusive<u64>>],
    /// The log time from which `logs` also has the changes that have survived.
    pub(crate) parting_ms: u64,
}

pub(crate) fn subject_of(change: &Change) -> &str {
    match change.effect() {
        Effect::OperatorsSet(_) => &change.action,
        _ => &change.subject,
    }
}

fn by_subject<'a>(changes: impl IntoIterator<Item = &'a Change>) -> BTreeMap<&'a str, Vec<&'a Change>> {
    let mut subjects: BTreeMap<&str, Vec<&Change>> = BTreeMap::new();
    for change in changes {
        subjects.entry(subject_of(change)).or_default().push(change);
    }
    subjects
}

fn may_replace_keys(change: &Change) -> bool {
    matches!(change.effect(), Effect::AgentChanged(update) if update.has_new_keys || update.is_cut_off)
}

impl Lineage<'_> {
    fn precedes(&self, first: &Change, second: &Change) -> bool {
        first < second && self.logs.iter().any(|log| log.contains(first) && log.contains(second))
    }

    /// Pairs each `surviving` change with the last `lost` change of its subject whose history lacked it.
    pub(crate) fn find_parallel<'a>(
        &self,
        surviving: &'a [Change],
        lost: impl IntoIterator<Item = &'a Change>,
    ) -> Vec<(&'a Change, &'a Change)> {
        let lost = by_subject(lost);
        let is_parallel = |(change, lost): &(&Change, &Change)| {
            let logs = || self.logs.iter().zip(self.skipped).filter(|(log, _)| log.contains(lost));
            logs().all(|(log, _)| !log.contains(change))
                && logs().any(|(_, skipped)| skipped.iter().all(|indices| !indices.contains(&change.log_index)))
        };
        surviving
            .iter()
            .filter(|change| {
                change.log_time_ms >= self.parting_ms && !BOOKKEEPING_ACTIONS.contains(&change.action.as_str())
            })
            .filter(|change| !self.logs.iter().all(|log| log.contains(change)))
            .filter_map(|change| {
                lost.get(subject_of(change))?
                    .iter()
                    .map(|lost| (change, *lost))
                    .rfind(is_parallel)
            })
            .collect()
    }

    /// Returns those of the changes that both the exports and the cluster have which came before a loss, and so are no answer
    /// to it. One that lies between two losses may have reused a name or a version number of the first.
    pub(crate) fn find_survivors<'a>(&self, shared: &'a [Change], changes: &mut LostChanges) -> Vec<&'a Change> {
        let lost = by_subject(&changes.lost);
        let (mut survivors, mut of_predecessors) = (Vec::new(), BTreeSet::new());
        for change in shared {
            let related = lost.get(subject_of(change)).into_iter().flatten();
            let (following, others): (Vec<&Change>, Vec<&Change>) =
                related.partition(|lost| self.precedes(change, lost));
            let is_first = changes.lost.first().is_none_or(|first| self.precedes(change, first));
            let is_answer =
                following.is_empty() || may_replace_keys(change) && !following.iter().copied().any(may_replace_keys);
            if is_answer && !is_first {
                continue;
            }
            survivors.push(change);
            changes.parallel.extend((!others.is_empty()).then(|| change.clone()));
            let is_final = |lost: &&Change| {
                matches!(
                    lost.effect(),
                    Effect::Destroyed(_) | Effect::AgentRemoved | Effect::IssuerRemoved(_) | Effect::AudienceRemoved(_)
                )
            };
            match change.effect() {
                Effect::AgentRegistered if !is_first => of_predecessors.extend(others.into_iter().cloned()),
                Effect::AgentRegistered | Effect::Written(_) | Effect::Other
                    if changes.is_certain && others.iter().any(is_final) =>
                {
                    changes.is_certain = false;
                    changes.warnings.push(format!(
                        "{} may mean something else since an earlier restore. This command therefore only suspends and \
                         deletes, and lists the rest; afterwards, run it with only the last export",
                        change.subject
                    ));
                }
                _ => {}
            }
        }
        changes.of_predecessors = changes
            .lost
            .extract_if(.., |change| of_predecessors.contains(change))
            .collect();
        survivors
    }

    /// Finds the [`LostChanges::overridden`] changes.
    pub(crate) fn note_overridden(&self, changes: &mut LostChanges) {
        let replaces_state =
            |change: &Change| ["changeAgent", "setOperators", "setIssuer"].contains(&change.action.as_str());
        let may_restrict = |change: &Change| {
            replaces_state(change) && !lifts_revocation(change)
                || matches!(change.effect(), Effect::AgentSuspended(_) | Effect::Deleted(_))
        };
        let may_override = |change: &Change| replaces_state(change) || lifts_revocation(change);
        // The steps for an agent that was removed or replaced leave its other changes out.
        let replaces_agent =
            |change: &Change| matches!(change.effect(), Effect::AgentRegistered | Effect::AgentRemoved);
        for related in by_subject(&changes.lost).values() {
            let (updates, replacements) = (
                self.last_of_each_log(related, may_override),
                self.last_of_each_log(related, replaces_agent),
            );
            let is_overridden = |change: &&Change| {
                let mut others = updates.iter().filter(|update| change < *update).chain(&replacements);
                may_restrict(change)
                    && others.any(|other| !self.precedes(change, other) && !self.precedes(other, change))
            };
            changes
                .overridden
                .extend(related.iter().copied().filter(is_overridden).cloned());
        }
    }

    fn last_of_each_log<'a>(&self, changes: &[&'a Change], is_wanted: impl Fn(&Change) -> bool) -> Vec<&'a Change> {
        let last_in = |log: &BTreeSet<Change>| {
            changes
                .iter()
                .copied()
                .rfind(|change| is_wanted(change) && log.contains(change))
        };
        self.logs.iter().filter_map(last_in).collect()
    }
}
