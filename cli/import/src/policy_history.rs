//! The versions of a cluster's policies. Two clusters share no clock, so only an import that has seen both orders their changes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use symbolon_cli_common::failure::Error;
use symbolon_client::{Client, v1};
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;

use crate::permits::{Rule, rules_in};

/// The number of recent versions of a cluster's policies that are compared. A file that has changed more often since
/// its import counts as changed in both clusters.
const VERSIONS_COMPARED_MAX: usize = 1_000;

/// The texts of policy files, by name.
pub(super) type Files = BTreeMap<String, String>;

pub(super) fn files(sources: &[v1::PolicySource]) -> Files {
    let entry = |file: &v1::PolicySource| (file.name.clone(), file.text.clone());
    sources.iter().map(entry).collect()
}

pub(super) fn sources(files: Files) -> Vec<v1::PolicySource> {
    files
        .into_iter()
        .map(|(name, text)| v1::PolicySource { name, text })
        .collect()
}

/// A version of a cluster's policies. It includes their hash, because a restored cluster uses the numbers again.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct VersionId {
    number: u64,
    hash: String,
}

impl VersionId {
    pub(super) fn of(number: u64, files: &Files) -> Self {
        let hashes = files.iter().map(|(name, text)| (name.clone(), sha256(text.as_bytes())));
        Self::of_hashes(number, &hashes.collect())
    }

    fn of_hashes(number: u64, files: &BTreeMap<String, Hash>) -> Self {
        let hashes: Vec<Hash> = files
            .iter()
            .flat_map(|(name, text)| [sha256(name.as_bytes()), *text])
            .collect();
        Self {
            number,
            hash: hex::encode(sha256(hashes.as_flattened())),
        }
    }
}

/// The policy files that a cluster has, and those that it has had.
#[derive(Default)]
pub(super) struct PolicyHistory {
    pub(super) current: Files,
    /// The number of the current version.
    pub(super) version: u64,
    /// The hashes of the files of each version, newest first.
    versions: Vec<BTreeMap<String, Hash>>,
    /// The rules in each text, by its hash.
    rules: BTreeMap<Hash, BTreeSet<Rule>>,
    /// Whether the cluster's build cannot show its earlier policies.
    pub(super) is_unknown: bool,
}

impl PolicyHistory {
    /// Returns a history without the earlier versions.
    pub(super) fn of_current(current: &v1::PoliciesReply) -> Self {
        let mut history = Self {
            current: files(&current.sources),
            version: current.version,
            ..Self::default()
        };
        history.add_earlier_version(&current.sources);
        history
    }

    /// Takes the oldest version first.
    #[cfg(test)]
    pub(super) fn of_versions(versions: &[Files]) -> Self {
        let mut history = Self {
            current: versions.last().cloned().unwrap_or_default(),
            version: versions.len() as u64,
            ..Self::default()
        };
        for files in versions.iter().rev() {
            history.add_earlier_version(&sources(files.clone()));
        }
        history
    }

    pub(super) async fn fetch(client: &Client, current: &v1::PoliciesReply) -> Result<Self, Error> {
        let mut history = Self::of_current(current);
        for version in (1..current.version).rev().take(VERSIONS_COMPARED_MAX) {
            let Some(sources) = client.policies_at(version).await? else {
                history.is_unknown = true;
                break;
            };
            history.add_earlier_version(&sources);
        }
        Ok(history)
    }

    pub(super) fn add_earlier_version(&mut self, sources: &[v1::PolicySource]) {
        let hash = |file: &v1::PolicySource| (file.name.clone(), sha256(file.text.as_bytes()));
        self.versions.push(sources.iter().map(hash).collect());
        for file in sources {
            self.rules
                .entry(sha256(file.text.as_bytes()))
                .or_insert_with(|| rules_in(&file.text));
        }
    }

    /// Returns the hashes of the texts that a file has had since it was first added, oldest first. `None` is a removal.
    pub(super) fn texts_of(&self, name: &str) -> Vec<Option<Hash>> {
        let texts = self.versions.iter().rev().map(|files| files.get(name).copied());
        let mut texts: Vec<_> = texts.skip_while(Option::is_none).collect();
        texts.dedup();
        texts
    }

    /// Returns whether a file has changed and changed back since `version`.
    pub(super) fn has_changed_back(&self, name: &str, version: u64) -> bool {
        let recent = self.versions.iter().zip(version..=self.version);
        let mut texts: Vec<_> = recent.map(|(files, _)| files.get(name)).collect();
        texts.dedup();
        texts
            .split_first()
            .is_some_and(|(current, earlier)| earlier.contains(current))
    }

    /// Returns whether a file has had `text` since `version`. `None` means that it was absent.
    pub(super) fn has_had_since(&self, name: &str, text: Option<Hash>, version: u64) -> bool {
        let mut recent = self.versions.iter().zip(version..=self.version);
        recent.any(|(files, _)| files.get(name).copied() == text)
    }

    /// Returns whether the oldest version has a file with this text.
    pub(super) fn began_with(&self, name: &str, text: &str) -> bool {
        self.versions.last().and_then(|files| files.get(name)) == Some(&sha256(text.as_bytes()))
    }

    pub(super) fn current_id(&self) -> VersionId {
        VersionId::of(self.version, &self.current)
    }

    /// Returns how many versions have followed this one, or `None` if it is not in this history.
    fn age_of(&self, id: &VersionId) -> Option<usize> {
        let age = usize::try_from(self.version.checked_sub(id.number)?).ok()?;
        (VersionId::of_hashes(id.number, self.versions.get(age)?) == *id).then_some(age)
    }

    /// Returns for each version, newest first, whether it has a forbid, or lacks a permit.
    fn restrictions_by(&self, rule: &Rule) -> impl Iterator<Item = bool> {
        let texts = self.rules.iter().filter(|(_, rules)| rules.contains(rule));
        let texts: BTreeSet<&Hash> = texts.map(|(hash, _)| hash).collect();
        self.versions
            .iter()
            .map(move |files| files.values().any(|hash| texts.contains(hash)) != rule.is_permit)
    }

    pub(super) fn shares_a_file_with(&self, other: &Self) -> bool {
        let own_files: BTreeSet<_> = self.versions.iter().flatten().collect();
        other.versions.iter().flatten().any(|file| own_files.contains(&file))
    }
}

/// One of the two clusters of an import.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Old,
    New,
}

impl Side {
    /// Puts this cluster's element of a pair first.
    fn first<T>(self, [old, new]: [T; 2]) -> [T; 2] {
        match self {
            Self::Old => [old, new],
            Self::New => [new, old],
        }
    }
}

/// The histories of two clusters, and the versions of them that imports have seen at the same time.
pub(super) struct Timeline<'a> {
    histories: &'a [PolicyHistory; 2],
    /// The ages of each such pair of versions.
    observations: Vec<[usize; 2]>,
}

impl<'a> Timeline<'a> {
    /// The cluster to import from comes first in each pair.
    pub(super) fn new(histories: &'a [PolicyHistory; 2], observed: &BTreeSet<[VersionId; 2]>) -> Self {
        let ages = |[old, new]: &[VersionId; 2]| Some([histories[0].age_of(old)?, histories[1].age_of(new)?]);
        Self {
            histories,
            observations: observed.iter().filter_map(ages).collect(),
        }
    }

    /// Returns whether a file was once the same in both clusters, or absent from both, and this one has not changed it since.
    pub(super) fn is_untouched_copy(&self, name: &str) -> bool {
        let [old, new] = self.histories;
        let text = new.versions.first().and_then(|files| files.get(name));
        let unchanged_count = new.versions.iter().take_while(|files| files.get(name) == text).count();
        self.observations.iter().any(|&[old_age, new_age]| {
            new_age < unchanged_count && old.versions.get(old_age).is_some_and(|files| files.get(name) == text)
        })
    }

    /// Returns whether the cluster `side` has added a forbid or withdrawn a permit, unless the other one has
    /// certainly lifted that afterwards: an import has seen the restriction in both, and only the other one has changed it since.
    pub(super) fn has_standing_restriction(&self, side: Side, rule: &Rule) -> bool {
        let [history, other] = side.first(self.histories.each_ref());
        let restricted_count = history
            .restrictions_by(rule)
            .take_while(|is_restricted| *is_restricted)
            .count();
        if restricted_count == 0 || rule.is_permit && restricted_count == history.versions.len() {
            return false;
        }
        let is_restricted_there: Vec<bool> = other.restrictions_by(rule).collect();
        let is_shared = |ages: &[usize; 2]| {
            let [age, other_age] = side.first(*ages);
            age < restricted_count && is_restricted_there.get(other_age) == Some(&true)
        };
        is_restricted_there.first() == Some(&true) || !self.observations.iter().any(is_shared)
    }
}
