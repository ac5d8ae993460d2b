//! Remembers what the last import has left in this cluster, so that the next one can tell its own changes from an
//! operator's. The record is a file of the importing operator, which no agent can change. Without it, an import follows
//! only what the two clusters' histories prove, and reports the rest as conflicts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::settings::Settings;
use symbolon_client::{Client, v1};
use symbolon_crypto::enc::sha256;

use crate::agent_parts::Part;
use crate::policy_history::VersionId;
use crate::record_file::RecordFile;

/// In which cluster a value has changed since the last import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Changed {
    /// Both clusters have the same value.
    Nowhere,
    /// Only in the cluster to import from.
    There,
    /// Only in this cluster.
    Here,
    /// Only in this cluster, but back to the value of an earlier import, as a restore would do.
    BackHere,
    /// In the cluster to import from, whose restore may have taken a revocation back.
    MaybeRestored,
    Both,
    /// No import has recorded it.
    Unknown,
}

impl Changed {
    /// Says why a difference is a conflict.
    pub(super) fn describe_conflict(self) -> &'static str {
        match self {
            Self::MaybeRestored => "the other cluster may have lost a change in its restore",
            _ => "both clusters may have changed it",
        }
    }

    /// Says how to settle the conflict with `subcommand`. In the wrong cluster, that would undo a revocation.
    pub(super) fn describe_remedy(self, subcommand: &str) -> String {
        match self {
            Self::MaybeRestored => format!(
                "if so, repeat it there: symbolon --context OLD {subcommand}; only if it was changed there since: symbolon {subcommand}"
            ),
            _ => format!("make it the same in both: symbolon {subcommand}"),
        }
    }

    /// Adds what the revisions of an agent or issuer show. The registration is the first revision, and a cluster that
    /// does not count them reports 0. What remains uncertain becomes [`Self::Both`].
    pub(super) fn refined_by(self, revision_here: u64, revision_there: u64) -> Self {
        match self {
            Self::Nowhere | Self::MaybeRestored => self,
            _ if revision_here == 1 => Self::There,
            Self::Unknown if revision_there == 1 => Self::Here,
            Self::Unknown | Self::BackHere => Self::Both,
            _ => self,
        }
    }
}

/// The content of the file: hashes in hexadecimal, by subject. A subject is a policy file, an issuer or one part of an agent.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Record {
    /// The values that both clusters have had, oldest first.
    shared: BTreeMap<String, Vec<String>>,
    /// The values that an import is about to write.
    planned: BTreeMap<String, String>,
    /// The values that it writes instead if it must hold the rest back.
    #[serde(default)]
    planned_parts: BTreeMap<String, String>,
    /// The revision of each subject's agent or issuer in the other cluster.
    #[serde(default)]
    revisions: BTreeMap<String, u64>,
    /// The revision of each subject in this cluster when it last agreed with the other one or followed it, and that time.
    #[serde(default)]
    own_revisions: BTreeMap<String, (u64, u64)>,
    /// The subjects of the issuers that imports have removed, with their names.
    #[serde(default)]
    removed_issuers: BTreeMap<String, String>,
    /// The names of the other cluster's issuers that no import has seen here, although their permits may have arrived.
    #[serde(default)]
    missing_issuers: BTreeSet<String>,
    /// The subjects of the agents and issuers whose names both clusters have had, with different ids.
    #[serde(default)]
    counterparts: BTreeSet<String>,
    /// When the other cluster was last restored, in Unix milliseconds.
    #[serde(default)]
    restored_ms: u64,
    /// The subjects that have not been the same in both clusters since that restore.
    #[serde(default)]
    unchecked: BTreeSet<String>,
    /// The values that an import has seen only in this cluster.
    #[serde(default)]
    own_values: BTreeMap<String, String>,
    /// The subjects that a restore of this cluster may have set back to a value which no import has seen.
    #[serde(default)]
    maybe_lost: BTreeSet<String>,
    /// The time of that restore, in Unix milliseconds, or 0. Earlier builds have recorded none.
    own_restored_ms: Option<u64>,
    /// The lists of groups that agents of the other cluster have had, by their hashes.
    #[serde(default)]
    group_lists: BTreeMap<String, Vec<String>>,
    /// The versions of the other cluster's policies and of this one's that an import has seen together, or was to leave.
    #[serde(default)]
    policy_versions: BTreeSet<[VersionId; 2]>,
}

/// The values that were the same in both clusters after the last import.
#[derive(Clone, Default)]
pub(super) struct LastImport {
    /// Whether an earlier import has left a record.
    pub(super) exists: bool,
    /// Whether only imports in the other direction have left a record.
    pub(super) is_first_move_back: bool,
    /// When this import began, by this cluster's clocks.
    now_ms: u64,
    file: RecordFile,
    record: Record,
    /// The record of the imports in the other direction.
    reverse: Record,
    /// The values that an import which did not finish may have written.
    unfinished: BTreeMap<String, String>,
    /// The revisions that are dealt with once this import has finished.
    planned_revisions: BTreeMap<String, u64>,
    /// The same for this cluster.
    planned_own_revisions: BTreeMap<String, u64>,
    /// Whether the other cluster was restored after an import, and no import has compared the clusters since.
    is_first_after_restore: bool,
}

fn hash(value: &[u8]) -> String {
    hex::encode(sha256(value))
}

impl LastImport {
    /// Reads the record of the imports from `old` into `new`, which is empty before the first one.
    pub(super) fn read(old: &Client, new: &Client, settings: &Settings, now_ms: u64) -> Result<Self, Error> {
        let file = RecordFile::of(old, new, settings, "json");
        let records = Self::from_records(file.read()?, RecordFile::of(new, old, settings, "json").read()?);
        Ok(Self {
            now_ms,
            file,
            ..records
        })
    }

    /// `reverse` is the record of the imports in the other direction.
    fn from_records(mut record: Record, reverse: Record) -> Self {
        let exists = !(record.shared.is_empty() && record.planned.is_empty());
        record.policy_versions.extend(
            reverse
                .policy_versions
                .iter()
                .cloned()
                .map(|[ours, theirs]| [theirs, ours]),
        );
        if !exists {
            // Agents of the same name are recorded under both ids, so this holds in either direction.
            record.counterparts.extend(reverse.counterparts.iter().cloned());
        }
        Self {
            exists,
            is_first_move_back: !exists && !reverse.shared.is_empty(),
            unfinished: std::mem::take(&mut record.planned),
            record,
            reverse,
            ..Self::default()
        }
    }

    /// Returns what the next import would read.
    #[cfg(test)]
    pub(super) fn reread(&self, reverse: &Self) -> Self {
        Self::from_records(self.record.clone(), reverse.record.clone())
    }

    /// Notes that the other cluster was restored at this time. `was_imported` says whether this is a repeated import.
    pub(super) fn note_restore(&mut self, restored_ms: u64, was_imported: bool) {
        if restored_ms > self.record.restored_ms {
            self.record
                .unchecked
                .extend(self.subjects("").cloned().collect::<Vec<_>>());
            self.record.restored_ms = restored_ms;
            self.is_first_after_restore = was_imported;
        }
    }

    /// Notes when this cluster last lost changes. A difference after that need not be an operator's choice.
    /// `is_new` says that no import has followed it yet.
    pub(super) fn note_own_restore(&mut self, restored_ms: u64, is_new: bool) {
        if self
            .record
            .own_restored_ms
            .map_or(is_new, |known_ms| restored_ms > known_ms)
        {
            self.record.maybe_lost = self.subjects("").chain(&self.record.counterparts).cloned().collect();
        }
        self.record.own_restored_ms = self.record.own_restored_ms.max(Some(restored_ms));
    }

    /// Returns whether a restore of this cluster may have set `subject` back.
    pub(super) fn may_be_lost(&self, subject: &str) -> bool {
        self.record.maybe_lost.contains(subject)
    }

    /// Corrects the result of [`Self::compare`] for a subject without a record, which a restore may have brought back.
    pub(super) fn allow_for_restore(&mut self, subject: &str, changed: Changed) -> Changed {
        if changed != Changed::Unknown || !self.is_first_after_restore && !self.record.unchecked.contains(subject) {
            return changed;
        }
        self.note_unchecked(subject);
        Changed::MaybeRestored
    }

    /// Notes that a restore of the other cluster may have lost a revocation of `subject`.
    pub(super) fn note_unchecked(&mut self, subject: &str) {
        self.record.unchecked.insert(subject.to_owned());
    }

    /// Notes an agent or issuer that only the other cluster has, even if this import skips it.
    pub(super) fn note_missing(&mut self, subject: &str) {
        self.allow_for_restore(subject, Changed::Unknown);
    }

    /// Returns whether a restore may have brought back a missing agent or issuer.
    pub(super) fn may_be_restored(&self, subject: &str) -> bool {
        self.record.unchecked.contains(subject)
    }

    /// Notes that the operator wants `subject` although it may have been revoked.
    pub(super) fn accept(&mut self, subject: &str) {
        self.record.counterparts.remove(subject);
        self.record.maybe_lost.remove(subject);
        self.record.unchecked.remove(subject);
    }

    /// Returns what [`Self::note_revision`] has noted.
    pub(super) fn source_revision(&self, subject: &str) -> Option<u64> {
        self.record.revisions.get(subject).copied()
    }

    /// Notes the revision in the other cluster up to which the changes of `subject` are dealt with.
    pub(super) fn note_revision(&mut self, subject: &str, revision: u64) {
        self.record.revisions.insert(subject.to_owned(), revision);
    }

    /// Returns the revision that `subject` had in this cluster when it last agreed with the other one or followed it.
    pub(super) fn own_revision(&self, subject: &str) -> Option<u64> {
        self.record.own_revisions.get(subject).map(|(revision, _)| *revision)
    }

    /// Returns the time of [`Self::own_revision`], or 0.
    pub(super) fn agreed_ms(&self, subject: &str) -> u64 {
        self.record
            .own_revisions
            .get(subject)
            .map_or(0, |(_, time_ms)| *time_ms)
    }

    pub(super) fn note_own_revision(&mut self, subject: &str, revision: u64) {
        self.record
            .own_revisions
            .insert(subject.to_owned(), (revision, self.now_ms));
    }

    /// Keeps the time of the last agreement, because the other cluster's change since then may not be applied.
    pub(super) fn advance_own_revision(&mut self, subject: &str, revision: u64) {
        self.record
            .own_revisions
            .entry(subject.to_owned())
            .or_insert((revision, self.now_ms))
            .0 = revision;
    }

    pub(super) fn note_counterpart(&mut self, subject: String) {
        self.record.counterparts.insert(subject);
    }

    /// Forgets the counterparts that begin with `prefix`, unless `is_current` holds for the rest of their subject.
    pub(super) fn retain_counterparts(&mut self, prefix: &str, is_current: impl Fn(&str) -> bool) {
        self.record
            .counterparts
            .retain(|subject| subject.strip_prefix(prefix).is_none_or(&is_current));
    }

    pub(super) fn has_had_counterpart(&self, subject: &str) -> bool {
        self.record.counterparts.contains(subject)
    }

    pub(super) fn policy_versions(&mut self) -> &mut BTreeSet<[VersionId; 2]> {
        &mut self.record.policy_versions
    }

    /// Stores that this import has written only a part of the `planned` policies.
    pub(super) fn correct_policy_version(&mut self, planned: &VersionId, written: &VersionId) {
        let correct = |[theirs, ours]: &[VersionId; 2]| {
            [theirs, if ours == planned { written } else { ours }].map(VersionId::clone)
        };
        self.record.policy_versions = self.record.policy_versions.iter().map(correct).collect();
        self.save();
    }

    pub(super) fn missing_issuers(&mut self) -> &mut BTreeSet<String> {
        &mut self.record.missing_issuers
    }

    pub(super) fn note_issuer_removal(&mut self, subject: String, name: &str) {
        self.record.removed_issuers.insert(subject, name.to_owned());
    }

    /// Returns how many issuers of this name imports have removed.
    pub(super) fn issuer_removal_count(&self, name: &str) -> usize {
        self.record
            .removed_issuers
            .values()
            .filter(|other| *other == name)
            .count()
    }

    /// Notes the revision that is dealt with if this import finishes.
    pub(super) fn plan_revision(&mut self, subject: &str, revision: u64) {
        self.planned_revisions.insert(subject.to_owned(), revision);
    }

    /// Notes the revision that `subject` has in this cluster if this import finishes.
    pub(super) fn plan_own_revision(&mut self, subject: &str, revision: u64) {
        self.planned_own_revisions.insert(subject.to_owned(), revision);
    }

    /// Returns the subjects that an import has recorded and that begin with `prefix`.
    pub(super) fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a String> {
        let subjects = self.record.shared.keys().chain(self.unfinished.keys());
        subjects.filter(move |subject| subject.starts_with(prefix))
    }

    /// Returns whether an import has recorded a subject that begins with `prefix`.
    pub(super) fn has_any(&self, prefix: &str) -> bool {
        self.subjects(prefix).next().is_some()
    }

    /// Returns whether both clusters have had `value`, or `None` if no import has recorded `subject`.
    pub(super) fn has_had(&self, subject: &str, value: &[u8]) -> Option<bool> {
        Some(self.record.shared.get(subject)?.contains(&hash(value)))
    }

    /// Compares this cluster's value, `ours`, and the other one's with the record.
    pub(super) fn compare(&mut self, subject: &str, ours: &[u8], theirs: &[u8]) -> Changed {
        let (ours, theirs) = (hash(ours), hash(theirs));
        let part = self.record.planned_parts.remove(subject);
        if ours == theirs || [self.unfinished.get(subject), part.as_ref()].contains(&Some(&ours)) {
            self.note_shared(subject, ours.clone());
        }
        if ours == theirs {
            self.record.unchecked.remove(subject);
        }
        let changed = match self.record.shared.get(subject).and_then(|values| values.split_last()) {
            None => Changed::Unknown,
            Some(_) if ours == theirs => Changed::Nowhere,
            Some((last, _)) if *last != theirs && self.record.unchecked.contains(subject) => Changed::MaybeRestored,
            Some((last, _)) if *last == ours => Changed::There,
            Some((last, earlier)) if *last == theirs && earlier.contains(&ours) => Changed::BackHere,
            Some((last, _)) if *last == theirs => Changed::Here,
            Some(_) => Changed::Both,
        };
        let Record {
            own_values, maybe_lost, ..
        } = &mut self.record;
        match changed {
            Changed::Here if maybe_lost.contains(subject) && own_values.get(subject) != Some(&ours) => {
                return Changed::Both;
            }
            Changed::Here => own_values.insert(subject.to_owned(), ours),
            Changed::Nowhere | Changed::There => own_values.remove(subject),
            _ => return changed,
        };
        maybe_lost.remove(subject);
        changed
    }

    /// Returns whether an import in the other direction has found that only the other cluster has changed `part`, and
    /// neither has changed it since.
    pub(super) fn was_changed_only_there(&self, part: Part, agent: &v1::Principal, original: &v1::Principal) -> bool {
        let (subject, reverse) = (part.subject(agent), &self.reverse);
        reverse.revisions.get(&subject) == Some(&agent.revision)
            && agent.revision != 0
            && !reverse.unchecked.contains(&subject)
            && reverse.shared.get(&subject).and_then(|hashes| hashes.last()) == Some(&hash(&part.value(agent)))
            && reverse.own_values.get(&subject) == Some(&hash(&part.value(original)))
    }

    /// Remembers the groups of an agent of the other cluster, so that a later import can tell what has changed.
    pub(super) fn note_groups(&mut self, original: &v1::Principal) {
        self.record
            .group_lists
            .insert(hash(&Part::Groups.value(original)), original.groups.clone());
    }

    /// Counts the groups of `original` as imported if operators have repeated each of their changes for `agent`.
    pub(super) fn note_repeated_groups(&mut self, agent: &v1::Principal, original: &v1::Principal) {
        let subject = Part::Groups.subject(agent);
        let last_hash = self.record.shared.get(&subject).and_then(|hashes| hashes.last());
        let Some(shared) = last_hash.and_then(|hash| self.record.group_lists.get(hash)) else {
            return;
        };
        let is_settled = |group: &String| {
            let is_member = original.groups.contains(group);
            shared.contains(group) == is_member || agent.groups.contains(group) == is_member
        };
        let is_certain =
            !self.may_be_restored(&subject) && !self.may_be_lost(&subject) && !self.unfinished.contains_key(&subject);
        if is_certain && shared.iter().chain(&original.groups).all(is_settled) {
            self.note_shared(&subject, hash(&Part::Groups.value(original)));
        }
    }

    /// Returns `agent` with the `part` that both clusters last had, if that is known.
    pub(super) fn last_shared(
        &self,
        part: Part,
        agent: &v1::Principal,
        original: &v1::Principal,
    ) -> Option<v1::Principal> {
        let subject = part.subject(agent);
        let last = self.record.shared.get(&subject)?.last()?;
        if self.may_be_restored(&subject) || self.may_be_lost(&subject) {
            return None;
        }
        let candidates = [(agent, original), (original, agent)].map(|(first, second)| v1::Principal {
            groups: self.record.group_lists.get(last).unwrap_or(&agent.groups).clone(),
            owner: first.owner.clone(),
            purpose: second.purpose.clone(),
            ..agent.clone()
        });
        candidates
            .into_iter()
            .find(|candidate| hash(&part.value(candidate)) == *last)
    }

    fn note_shared(&mut self, subject: &str, hash: String) {
        let values = self.record.shared.entry(subject.to_owned()).or_default();
        values.retain(|value| *value != hash);
        values.push(hash);
    }

    /// Notes that this import will write `value`.
    pub(super) fn plan(&mut self, subject: &str, value: &[u8]) {
        self.record.planned.insert(subject.to_owned(), hash(value));
    }

    /// Notes that this import may write `value` instead of the planned one.
    pub(super) fn plan_part(&mut self, subject: &str, value: &[u8]) {
        self.record.planned_parts.insert(subject.to_owned(), hash(value));
    }

    /// Notes that this import will not write the subjects that begin with `prefix` after all.
    pub(super) fn cancel(&mut self, prefix: &str) {
        self.record.planned.retain(|subject, _| !subject.starts_with(prefix));
        for revisions in [&mut self.planned_revisions, &mut self.planned_own_revisions] {
            revisions.retain(|subject, _| !subject.starts_with(prefix));
        }
    }

    /// Stores the record with its plan. Call this before writing.
    pub(super) fn save(&self) {
        self.file.save(&self.record);
    }

    /// Stores that everything that was planned is written.
    pub(super) fn finish(mut self) {
        self.complete_plan();
        self.save();
    }

    /// Counts everything that was planned as written.
    pub(super) fn complete_plan(&mut self) {
        for (subject, hash) in std::mem::take(&mut self.record.planned) {
            self.note_shared(&subject, hash);
        }
        for (subject, revision) in std::mem::take(&mut self.planned_own_revisions) {
            self.note_own_revision(&subject, revision);
        }
        self.record.planned_parts.clear();
        self.record.revisions.append(&mut self.planned_revisions);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_an_unfinished_import_nor_a_restore_passes_for_an_operator_s_change() {
        let mut last_import = LastImport::default();
        assert_eq!(last_import.compare("groups", b"a", b"b"), Changed::Unknown);
        assert_eq!(last_import.compare("groups", b"a", b"a"), Changed::Nowhere);
        assert_eq!(last_import.compare("groups", b"b", b"a"), Changed::Here);
        last_import.unfinished.insert("groups".to_owned(), hash(b"b"));
        assert_eq!(last_import.compare("groups", b"b", b"a"), Changed::There);
        assert_eq!(last_import.compare("groups", b"a", b"b"), Changed::BackHere);
        assert_eq!(last_import.compare("groups", b"c", b"d"), Changed::Both);
    }

    #[test]
    fn after_a_restore_of_this_cluster_only_a_difference_that_was_known_is_its_own() {
        let mut last_import = LastImport::default();
        for subject in ["own", "lost"] {
            last_import.compare(subject, b"a", b"a");
        }
        // An earlier build has dealt with this restore.
        last_import.note_own_restore(500, false);
        assert_eq!(last_import.compare("own", b"b", b"a"), Changed::Here);
        last_import.note_own_restore(1_000, false);
        for _ in 0..2 {
            assert_eq!(last_import.compare("own", b"b", b"a"), Changed::Here);
            assert_eq!(last_import.compare("lost", b"b", b"a"), Changed::Both);
        }
        last_import.compare("lost", b"a", b"a");
        assert_eq!(last_import.compare("lost", b"b", b"a"), Changed::Here);
    }

    #[test]
    fn after_a_restore_of_the_other_cluster_nothing_follows_it_until_both_agree_again() {
        let mut last_import = LastImport::default();
        last_import.compare("groups", b"a", b"a");
        last_import.note_restore(1_000, true);
        assert_eq!(
            last_import.compare("groups", b"a", b"b").refined_by(1, 1),
            Changed::MaybeRestored
        );
        last_import.compare("groups", b"a", b"a");
        last_import.note_restore(1_000, true);
        assert_eq!(last_import.compare("groups", b"a", b"b"), Changed::There);
    }

    #[test]
    fn a_subject_that_a_restore_may_have_brought_back_stays_in_doubt_although_it_has_no_record() {
        let compare = |last_import: &mut LastImport, subject| {
            let changed = last_import.compare(subject, b"", b"permit");
            last_import.allow_for_restore(subject, changed)
        };
        let mut last_import = LastImport::default();
        last_import.note_restore(1_000, true);
        assert_eq!(compare(&mut last_import, "restored"), Changed::MaybeRestored);
        last_import.is_first_after_restore = false;
        assert_eq!(compare(&mut last_import, "restored"), Changed::MaybeRestored);
        assert_eq!(compare(&mut last_import, "added later"), Changed::Unknown);
    }
}
